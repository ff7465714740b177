//! `cargo xtask deny`: checks the dependencies against deny.toml.

use crate::run::{self, Result};
use crate::tools;

pub(crate) const HELP: &str = "\
usage: cargo xtask deny

Runs cargo-deny: licences, duplicates, sources and security advisories.
If the advisory database cannot be downloaded, that check prints SKIPPED, or fails
if the variable CI is set.
";

pub(crate) fn run(arguments: &[&str]) -> Result {
    if !arguments.is_empty() {
        return Err(run::bad_arguments(arguments));
    }
    check(&["licenses", "bans", "sources"])?;
    // Downloading first tells a missing network from an advisory.
    if run::run(tools::cargo_deny()?.args(["fetch", "db"])).is_err() {
        return run::skipped("the security advisories, whose database is out of reach");
    }
    check(&["--disable-fetch", "advisories"])
}

fn check(checks: &[&str]) -> Result {
    run::run(tools::cargo_deny()?.args(["check", "--hide-inclusion-graph"]).args(checks))
}
