//! The command lines of `raft-kv` and `raft-cli`.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Returns the flags of an initial member. `list` has all their addresses, separated by commas.
pub fn member_flags(id: u64, list: &str, data_dir: &Path) -> Vec<OsString> {
    flags(id, &["--cluster", list], data_dir)
}

/// Returns the flags of a node that joins the cluster at the addresses in `join`.
pub fn join_flags(id: u64, join: &str, listen: &str, data_dir: &Path) -> Vec<OsString> {
    flags(id, &["--join", join, "--listen", listen], data_dir)
}

fn flags(id: u64, addresses: &[&str], data_dir: &Path) -> Vec<OsString> {
    let mut flags = vec!["--id".into(), id.to_string().into()];
    flags.extend(addresses.iter().map(OsString::from));
    flags.extend(["--data-dir".into(), data_dir.into()]);
    flags
}

/// Returns the `raft-kv` command for an initial member.
pub fn node_command(id: u64, list: &str, data_dir: &Path) -> Command {
    let mut command = Command::new(binary("raft-kv"));
    command.args(member_flags(id, list, data_dir));
    command
}

/// Returns the `raft-kv` command for a node that joins an existing cluster.
pub fn join_command(id: u64, join: &str, listen: &str, data_dir: &Path) -> Command {
    let mut command = Command::new(binary("raft-kv"));
    command.args(join_flags(id, join, listen, data_dir));
    command
}

/// Wraps `command` in a shell that limits its data segment.
pub fn with_memory(command: &Command, kibibytes: u64) -> Command {
    let mut shell = Command::new("sh");
    shell.args(["-c", &format!("ulimit -d {kibibytes} && exec \"$0\" \"$@\"")]);
    shell.arg(command.get_program()).args(command.get_args());
    shell
}

/// Returns a `raft-cli` command with no flags.
pub fn cli_command() -> Command {
    let mut command = Command::new(binary("raft-cli"));
    for name in ["CLUSTER", "CERTS_DIR", "CA_FILE", "CERT_FILE", "KEY_FILE", "USER", "PASSWORD"] {
        command.env_remove(format!("RAFT_{name}"));
    }
    // The settings of whoever runs the tests must not apply.
    command.env("RAFT_CONFIG", "/dev/null");
    command.env("RAFT_PLAN_DIR", binary("raft-cli").with_file_name("plans"));
    command
}

/// Returns the path of a workspace binary. Cargo sets `CARGO_BIN_EXE_*` only within the binary's
/// own package, so the path is derived from the shared target directory.
pub fn binary(name: &str) -> PathBuf {
    let path = profile_dir().join(name).with_extension(std::env::consts::EXE_EXTENSION);
    let build = "cargo build -p raft-kv --bins --examples";
    assert!(path.exists(), "{} is missing; run `{build}` first", path.display());
    path
}

/// Returns `target/PROFILE`. Programs are in that directory, and tests somewhere below its `build`.
pub fn profile_dir() -> PathBuf {
    let this = std::env::current_exe().expect("the path of this program");
    let with_lock = this.ancestors().find(|dir| dir.join(".cargo-lock").exists());
    with_lock.or(this.parent()).expect("a parent directory").to_owned()
}
