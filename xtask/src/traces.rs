//! Shows that the checker of traces finds planted bugs and raises no false alarm, and that each
//! tracer works.

use crate::run::{self, Result, cargo};
use crate::tools;

pub(crate) fn run() -> Result {
    let go = tools::from_conda("GO", "go", "go-nocgo")?;
    let javac = tools::from_conda("JAVAC", "javac", "openjdk")?;
    run::run(cargo(["test", "-p", "raft-kv-check", "--test", "example"]).env("TRACE_SEEDS", "30"))?;
    run::run(
        cargo(["run", "--locked", "--manifest-path", "tests/traces/Cargo.toml", "--target-dir"])
            .arg(run::target_dir()?.join("traces"))
            .envs([("GO", &go), ("JAVAC", &javac), ("JAVA", &javac.with_file_name("java"))]),
    )
}
