//! Counts instructions with valgrind's tool callgrind.
//!
//! Valgrind emulates the processor, and presents the same model on every x86-64 machine with AVX2.
//! Libraries therefore choose the same code everywhere, and the load of the machine has no effect.

use std::ffi::OsString;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Valgrind counts each byte of `rep movsb` and `rep stosb` as an instruction, which would make a
/// large copy seem many times dearer than it is. These settings keep glibc from using the two.
const GLIBC_TUNABLES: &str = "glibc.cpu.x86_rep_movsb_threshold=0x7fffffff:\
                              glibc.cpu.x86_rep_stosb_threshold=0x7fffffff";

/// Returns the command that writes its counts to `profile`. Further options, the program and its
/// arguments must follow.
pub(crate) fn command(profile: &Path) -> Command {
    let mut output = OsString::from("--callgrind-out-file=");
    output.push(profile);
    let mut command = Command::new("valgrind");
    command.args(["--tool=callgrind", "--quiet"]).arg(output);
    command.env("GLIBC_TUNABLES", GLIBC_TUNABLES);
    command
}

/// Makes `prctl(PR_GET_AUXV)` fail in this thread and its future children, as before Linux 6.4.
///
/// Valgrind unmaps the vDSO and hides it from the program, but does not know this call. rustix
/// would get the old address from it, and the node would crash when it first reads a clock.
#[cfg(target_os = "linux")]
pub(crate) fn hide_the_vdso() -> Result<(), seccompiler::Error> {
    use seccompiler::{
        BpfProgram, SeccompAction, SeccompCmpArgLen, SeccompCmpOp, SeccompCondition, SeccompFilter,
        SeccompRule,
    };
    const PR_GET_AUXV: u64 = 0x4155_5856;

    let option = SeccompCondition::new(0, SeccompCmpArgLen::Dword, SeccompCmpOp::Eq, PR_GET_AUXV)?;
    let rules = [(libc::SYS_prctl, vec![SeccompRule::new(vec![option])?])];
    let refuse = SeccompAction::Errno(libc::EINVAL.cast_unsigned());
    let architecture = std::env::consts::ARCH.try_into()?;
    let filter = SeccompFilter::new(rules.into(), SeccompAction::Allow, refuse, architecture)?;
    seccompiler::apply_filter(&BpfProgram::try_from(filter)?)
}

/// Runs a command to its end, and returns its standard output.
pub(crate) fn output(command: &mut Command) -> Result<String, String> {
    let output = command.output().map_err(|error| format!("cannot start {command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?} failed: {}", String::from_utf8_lossy(&output.stderr)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns the number of instructions in a profile.
pub(crate) fn instructions(profile: &Path) -> Result<f64, String> {
    let path = profile.display();
    let text =
        fs::read_to_string(profile).map_err(|error| format!("cannot read {path}: {error}"))?;
    let total = text.lines().find_map(|line| line.strip_prefix("totals: ")?.parse::<f64>().ok());
    total.ok_or(format!("the profile {path} has no total"))
}
