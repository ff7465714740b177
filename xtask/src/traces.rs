//! Shows that the checker of traces and the hunt find planted bugs and raise no false alarm, and
//! that each tracer works.

use crate::run::{self, Result, cargo};
use crate::{shared_build, tools};
use std::process::Command;

/// The hunt on a few labs, for `cargo xtask test`.
pub(crate) fn hunt() -> Result {
    run::run(labs()?.arg("quick::"))
}

/// The tests that need Go. A hunt uses all cores, so they run one at a time.
fn labs() -> Result<Command> {
    let mut command = shared_build::test("check");
    command.args(["--ignored", "--nocapture", "--test-threads=1"]);
    command.env("PATH", run::path_with(&[tools::go_root()?.join("bin")])?);
    Ok(command)
}

pub(crate) fn run() -> Result {
    let go = tools::go_root()?.join("bin/go");
    let javac = tools::from_conda("JAVAC", "javac", "openjdk=25.0.2")?;
    run::run(shared_build::test("check").arg("example::").env("TRACE_SEEDS", "30"))?;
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
