//! `cargo xtask explore`: runs the large explorations of the model checker in tests/long/explore.

use crate::run::{self, cargo};

pub(crate) const HELP: &str = "\
usage: cargo xtask explore [--states N] [--minutes M]

Model-checks one to four nodes running the real core: every interleaving of
messages, losses, timeouts, crashes, writes, reads and membership changes within
a set of bounds. Checks every property after every step. On a violation it
prints the shortest trace to it and exits 1. M is a whole number.

  cargo xtask explore                     up to 10,000,000 states per set of bounds
  cargo xtask explore --states 100000000
  cargo xtask explore --minutes 10        the time is shared among the sets
";

/// The name of the ignored test that runs the large explorations.
const TEST: &str = "large_bounds";

pub(crate) fn run(arguments: &[&str]) -> run::Result {
    let mut command = cargo(["test", "--release", "-q", "-p", "raft-kv-long-tests", "--"]);
    command.args([TEST, "--ignored", "--nocapture"]);
    for pair in arguments.chunks(2) {
        match pair {
            ["--states", number] => command.env("RAFT_EXPLORE_STATES", number),
            ["--minutes", number] => command.env("RAFT_EXPLORE_MINUTES", number),
            _ => return Err(run::bad_arguments(pair)),
        };
    }
    run::run(&mut command)
}
