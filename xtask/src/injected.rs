//! `cargo xtask injected-bugs`: checks that the simulator catches bugs of other Raft libraries.

use crate::run::{self, cargo};
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask injected-bugs [--seeds COUNT] [--only NUMBER]... [--at-least N]

Builds the simulator with bugs that other Raft implementations have shipped
(consensus/src/injected.rs), enables them one at a time, and prints which check
caught each bug and after how many seeds. Exits 1 if a bug is not caught, or
with --at-least N if fewer than N are.

  cargo xtask injected-bugs                    up to 100,000 seeds per bug
  cargo xtask injected-bugs --only B01 --seeds 5000
";

pub(crate) fn run(arguments: &[&str]) -> run::Result {
    let binary = ["run", "--release", "-q", "-p", "raft-kv-sim", "--bin", "injected-bugs", "--"];
    run_with_bugs(cargo(binary).args(arguments))
}

/// Tests the page's what-if scenarios, lessons and challenges with their bugs enabled.
pub(crate) fn in_page() -> run::Result {
    let tests = ["--test=web", "--", "whatif::", "lessons::", "challenges::", "simulation::"];
    run_with_bugs(cargo(["test", "--release", "-q", "-p", "raft-kv-web"]).args(tests))
}

/// Uses a separate target directory, because changing `RUSTFLAGS` rebuilds everything.
fn run_with_bugs(command: &mut Command) -> run::Result {
    run::run(
        command
            .env("RAFT_FULL_SWEEPS", "1")
            .env("RUSTFLAGS", "--cfg injected_bugs")
            .env("CARGO_TARGET_DIR", run::target_dir()?.join("injected")),
    )
}
