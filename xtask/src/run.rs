//! Helpers for running other programs.

use serde_json::Value;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::panic::resume_unwind;
use std::path::{self, Path, PathBuf};
use std::process::Command;
use std::{env, thread};

/// The packages of a node that do no I/O.
pub(crate) const CORE_PACKAGES: [&str; 5] =
    ["raft-kv-consensus", "raft-kv-protocol", "raft-kv-store", "raft-kv-log", "raft-kv-replica"];

/// Gives a release build of the binaries a placeholder for the page. See native/build.rs.
pub(crate) const WITHOUT_PAGE: &str = "BUILD_RAFT_KV_WITHOUT_PAGE";

/// Errors are messages for the user.
pub(crate) type Result<T = ()> = std::result::Result<T, String>;

/// Returns a command for the same cargo that started this program.
pub(crate) fn cargo<const N: usize>(arguments: [&str; N]) -> Command {
    let mut command = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    command.args(arguments);
    // These variables would override the per-target flags in .cargo/config.toml.
    command.env_remove("RUSTFLAGS").env_remove("CARGO_ENCODED_RUSTFLAGS");
    // Most release builds need no page, and should not wait for it.
    command.env(WITHOUT_PAGE, "1");
    // `cargo run` sets these for xtask. The build script of AWS-LC watches them, so passing them on
    // would rebuild the node whenever xtask and plain cargo take turns.
    for name in env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(name);
        }
    }
    command
}

/// The value of `PATH` with `dirs` in front.
pub(crate) fn path_with(dirs: &[PathBuf]) -> Result<OsString> {
    let mut all = Vec::new();
    for dir in dirs {
        all.push(path::absolute(dir).map_err(file_error(dir))?);
    }
    all.extend(env::split_paths(&env::var_os("PATH").unwrap_or_default()));
    env::join_paths(all).map_err(|error| format!("cannot extend PATH: {error}"))
}

/// Runs two tasks at the same time and waits for both. One build alone leaves cores idle while it
/// compiles its last crates, which depend on each other.
pub(crate) fn both(
    first: impl FnOnce() -> Result + Send,
    second: impl FnOnce() -> Result,
) -> Result {
    thread::scope(|scope| {
        let first = scope.spawn(first);
        let second = second();
        first.join().unwrap_or_else(|panic| resume_unwind(panic)).and(second)
    })
}

/// Runs a command to completion, with its output going to the terminal.
pub(crate) fn run(command: &mut Command) -> Result {
    let line = command_line(command);
    match command.status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("`{line}` failed ({status}); see its output above")),
        Err(error) => Err(spawn_error(&line, &error)),
    }
}

/// Returns a command's standard output, or `None` if it cannot be started or fails.
pub(crate) fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Returns what `cargo metadata` says about the workspace and its own packages.
pub(crate) fn workspace_metadata() -> Result<Value> {
    let text = output(&mut cargo(["metadata", "--no-deps", "--format-version", "1"]));
    let metadata = text.and_then(|text| serde_json::from_str(&text).ok());
    Ok(metadata.ok_or("`cargo metadata` failed; run it to see why")?)
}

/// Reports that a check cannot run on this machine.
///
/// # Errors
/// The variable `CI` is set and not empty, because nobody reads the output of a passing run.
pub(crate) fn skipped(what: &str) -> Result {
    if env::var_os("CI").is_some_and(|value| !value.is_empty()) {
        return Err(format!("with CI set, no check may be skipped: {what}"));
    }
    println!("SKIPPED: {what}");
    Ok(())
}

/// Returns cargo's target directory, relative to the repository root if it is inside it.
pub(crate) fn target_dir() -> Result<PathBuf> {
    if let Some(dir) = env::var_os("CARGO_TARGET_DIR").map(PathBuf::from)
        && dir.is_absolute()
    {
        return Ok(dir);
    }
    // This program is TARGET/debug/xtask.
    let exe = env::current_exe().map_err(|error| format!("cannot locate xtask: {error}"))?;
    let dir = exe.ancestors().nth(2).ok_or("xtask is not inside a target directory")?;
    let root = env::current_dir().map_err(|error| format!("no current directory: {error}"))?;
    Ok(dir.strip_prefix(root).unwrap_or(dir).to_owned())
}

/// The error message for a command that could not be started.
pub(crate) fn spawn_error(line: &str, error: &io::Error) -> String {
    let program = line.split(' ').next().unwrap_or(line);
    match error.kind() {
        ErrorKind::NotFound => format!("`{program}` is not installed; install it and try again"),
        _ => format!("cannot start `{line}`: {error}"),
    }
}

/// Returns a function for `map_err` that names the file on which an I/O operation failed.
pub(crate) fn file_error(path: &Path) -> impl Fn(io::Error) -> String + use<> {
    let path = path.display().to_string();
    move |error| format!("cannot access {path}: {error}")
}

/// Formats a command as a user would type it.
pub(crate) fn command_line(command: &Command) -> String {
    let program = Path::new(command.get_program());
    // $CARGO is an absolute path.
    let name = match program.file_name() {
        Some(name) if name == "cargo" => name.to_string_lossy(),
        _ => program.to_string_lossy(),
    };
    let mut line = name.into_owned();
    for argument in command.get_args() {
        line.push(' ');
        line.push_str(&argument.to_string_lossy());
    }
    line
}

/// The error message for arguments that a command does not accept.
pub(crate) fn bad_arguments(arguments: &[&str]) -> String {
    format!("unexpected arguments `{}`; see --help", arguments.join(" "))
}
