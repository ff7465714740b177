//! Shows that the checker of traces and the hunt find planted bugs and raise no false alarm, and
//! that each tracer works.

use crate::run::{self, Result, cargo};
use crate::tools;
use std::env;
use std::process::Command;

/// The hunt on a few labs, for `cargo xtask test`.
pub(crate) fn hunt() -> Result {
    run::run(labs()?.arg("quick::"))
}

/// The tests that need Go. A hunt uses all cores, so they run one at a time.
fn labs() -> Result<Command> {
    let others = env::var_os("PATH").unwrap_or_default();
    let dirs = [tools::go_root()?.join("bin")].into_iter().chain(env::split_paths(&others));
    let path = env::join_paths(dirs).map_err(|error| error.to_string())?;
    let mut command = cargo(["test", "-p", "raft-kv-check", "--test", "labs", "--", "--ignored"]);
    command.args(["--nocapture", "--test-threads=1"]).env("PATH", path);
    Ok(command)
}

pub(crate) fn run() -> Result {
    let go = tools::from_conda("GO", "go", "go-nocgo=1.26.3")?;
    let javac = tools::from_conda("JAVAC", "javac", "openjdk=25.0.2")?;
    run::run(cargo(["test", "-p", "raft-kv-check", "--test", "example"]).env("TRACE_SEEDS", "30"))?;
    run::run(labs()?.args(["--skip", "measure"]))?;
    run::run(
        cargo([
            "run",
            "--locked",
            "--manifest-path",
            "check/tests/traces/Cargo.toml",
            "--target-dir",
        ])
        .arg(run::target_dir()?.join("traces"))
        .envs([("GO", &go), ("JAVAC", &javac), ("JAVA", &javac.with_file_name("java"))]),
    )
}
