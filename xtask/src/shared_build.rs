//! The one build that all checks of the workspace share.
//!
//! Cargo builds a crate again whenever its features differ, and those depend on the packages that a
//! command selects. So every command here selects the whole workspace, with its tests' features.
//!
//! Clippy is the compiler of our own crates. `cargo clippy` would instead check all of them and
//! their dependencies a second time.

use crate::run::{self, Result, cargo};
use serde_json::Value;
use std::env;
use std::path::PathBuf;
use std::process::{Command, Stdio};

/// Makes a command of cargo lint our crates while it compiles them, and fail on a warning.
pub(crate) fn with_clippy(mut command: Command) -> Command {
    let cargo = env::var_os("CARGO").map(PathBuf::from).unwrap_or_default();
    command.env("RUSTC_WORKSPACE_WRAPPER", cargo.with_file_name("clippy-driver"));
    command.env("CARGO_BUILD_WARNINGS", "deny");
    command
}

/// Builds every library, program, example and test, except for the tests in web/e2e.
pub(crate) fn everything() -> Command {
    with_clippy(cargo(["build", "--workspace", "--bins", "--examples", "--tests"]))
}

/// Builds `raft-kv` and `raft-cli` into target/debug.
pub(crate) fn binaries() -> Command {
    with_clippy(binaries_without_lints())
}

/// The same for the demo, which shares only the dependencies.
pub(crate) fn binaries_without_lints() -> Command {
    cargo(["build", "--workspace", "--test=binaries"])
}

/// Builds the program `name` into target/debug.
/// Add [`with_clippy`] to share the build of the tests.
pub(crate) fn program(name: &str) -> Command {
    // Cargo enables the features of the tests only if a test is among the targets. This is the one
    // that needs the fewest crates.
    let mut command = cargo(["build", "--workspace", "--test=tidy", "--bin"]);
    command.arg(name);
    command
}

/// Runs the test program `name`. Further arguments go to that program.
pub(crate) fn test(name: &str) -> Command {
    with_clippy(cargo(["test", "--workspace", "--test", name, "--"]))
}

/// Runs a build, and returns what cargo reports about each target.
pub(crate) fn messages(mut build: Command) -> Result<Vec<Value>> {
    let failed = format!("`{}` failed; see its output above", run::command_line(&build));
    build.arg("--message-format=json-render-diagnostics").stderr(Stdio::inherit());
    let lines = run::output(&mut build).ok_or(failed)?;
    Ok(lines.lines().filter_map(|line| serde_json::from_str(line).ok()).collect())
}

/// Checks that the smallest selections with the core need nothing but the build of [`everything`].
/// A test in tests/tidy finds the usual cause of a difference.
pub(crate) fn check_that_it_is_shared() -> Result {
    let libraries = |mut build: Command| -> Result<Vec<Value>> {
        build.arg("--quiet");
        let messages = messages(build)?.into_iter();
        let libraries = messages.filter(|it| it["target"]["kind"][0] == "lib");
        // A selected library is also linked into the profile's directory, under a fixed name.
        let files = libraries.filter_map(|it| it["filenames"].as_array()?.last().cloned());
        Ok(files.collect())
    };
    let library = |package| with_clippy(cargo(["build", "--lib", "--package", package]));
    let shared = libraries(everything())?;
    for build in [binaries(), library("raft-kv-replica"), library("raft-kv-sim")] {
        let line = run::command_line(&build);
        if let Some(file) = libraries(build)?.iter().find(|file| !shared.contains(file)) {
            return Err(format!(
                "`{line}` builds {file}, which the tests do not use; see the comments in \
                 core/protocol/Cargo.toml and on the profiles in Cargo.toml"
            ));
        }
    }
    Ok(())
}
