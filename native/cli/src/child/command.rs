//! Builds commands, and reports their end as a shell does.

use crate::error::CliError;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::{Command, ExitStatus};

/// Builds the command that runs a line of the user's in the shell.
pub(crate) fn shell(script: &OsStr) -> Command {
    let mut command = Command::new("/bin/sh");
    command.arg("-c").arg(script);
    command
}

/// Builds the command for the arguments after `--`, or returns `None` if there are none.
pub(crate) fn command(arguments: &[OsString]) -> Option<Command> {
    let (program, arguments) = arguments.split_first()?;
    let mut command = Command::new(program);
    command.args(arguments);
    Some(command)
}

/// Builds the command that runs this program under another `name`, which selects a helper. It has
/// a process group of its own, so that a terminal's signals do not reach it.
pub(crate) fn helper(name: &str) -> io::Result<Command> {
    // The link leads to the running program even after an upgrade has replaced its file.
    #[cfg(target_os = "linux")]
    let mut command = Command::new("/proc/self/exe");
    #[cfg(not(target_os = "linux"))]
    let mut command = Command::new(std::env::current_exe()?);
    command.arg0(name).process_group(0);
    Ok(command)
}

/// The exit code as a shell reports it.
pub(crate) fn exit_code(status: ExitStatus) -> u8 {
    status.code().map_or_else(|| killed_by(status.signal().unwrap_or(0)), |code| code as u8)
}

/// The exit code that a shell reports for a process that this signal has ended.
pub(crate) fn killed_by(signal: i32) -> u8 {
    128 | signal as u8
}

/// The error for a program that cannot be started, with a shell's exit code.
pub(crate) fn cannot_run(program: &OsStr, error: &io::Error) -> CliError {
    let message = format!("cannot run {program:?} ({error}); check the command after --");
    let exit_code = if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 };
    CliError::Other { code: "cannot_run", message, exit_code }
}
