//! `cargo xtask deny`: checks the dependencies against deny.toml.

use crate::run::{self, Result};
use crate::tools;

pub(crate) const HELP: &str = "\
usage: cargo xtask deny

Runs cargo-deny: licences, duplicates, sources and security advisories.
Downloads the advisory database. `cargo xtask verify` runs all but the advisories.
";

pub(crate) fn run(arguments: &[&str]) -> Result {
    match arguments {
        [] => check(&[]),
        other => Err(run::bad_arguments(other)),
    }
}

/// Runs the checks whose result depends only on the lock file, and so needs no network.
pub(crate) fn without_advisories() -> Result {
    check(&["licenses", "bans", "sources"])
}

fn check(checks: &[&str]) -> Result {
    run::run(tools::cargo_deny()?.args(["check", "--hide-inclusion-graph"]).args(checks))
}
