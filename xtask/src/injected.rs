//! The table of mistakes that the simulator has to catch.

use crate::run::{self, cargo};
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask injected-bugs [--slice]
       cargo xtask injected-bugs [--seeds COUNT] [--only NUMBER]... [--at-least N]

Builds the simulator with mistakes that other implementations of Raft have
shipped (core/src/injected.rs), makes them one by one, and prints a table: what
caught each, and how many seeds that took. Exits 1 if one is not caught, or
fewer than --at-least says.

  cargo xtask injected-bugs                    at most 100,000 seeds for each
  cargo xtask injected-bugs --slice            60 seeds for each (`test` does it)
  cargo xtask injected-bugs --only B01 --seeds 5000
";

/// What every test run does: so many seeds for each mistake take a quarter of a minute and catch most of
/// them, always the same ones.
const SLICE: &[&str] = &["--seeds", "60", "--at-least", "35"];

/// Builds the simulator with the mistakes inside, in a place of its own, and runs the table. A slice ends with
/// the mistakes that the page offers, in their scenarios and lessons.
pub(crate) fn run(arguments: &[&str]) -> run::Result {
    let is_slice = arguments == ["--slice"];
    let arguments = if is_slice { SLICE } else { arguments };
    let target = run::target_dir()?.join("injected");
    let made = |command: &mut Command| {
        run::run(
            command
                .env("RUSTFLAGS", "--cfg injected_bugs")
                .env("CARGO_TARGET_DIR", &target)
                // It runs for less time than that would take.
                .env("CARGO_PROFILE_RELEASE_LTO", "off"),
        )
    };
    // Without default features, as the page has the simulator, so that it is compiled once for both.
    let table = ["run", "--release", "-q", "-p", "raft-sim", "--no-default-features"];
    made(cargo(table).args(["--bin", "injected-bugs", "--"]).args(arguments))?;
    if !is_slice {
        return Ok(());
    }
    let page =
        ["test", "--release", "-q", "-p", "raft-web", "--test", "whatif", "--test", "lessons"];
    made(&mut cargo(page))
}
