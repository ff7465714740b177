//! `cargo xtask soak`: runs the simulator on consecutive seeds for a given time.

use crate::run::{self, cargo};

pub(crate) const HELP: &str = "\
usage: cargo xtask soak --minutes M [--seed-from S] [--focus TOPIC] [--points] [--beyond]

Simulates clusters under random faults on all cores and checks every property
after every event. Stops at the first failing seed, shrinks it, and exits 1.
Also exits 1 if a coverage point is clearly below its required rate.
M is a whole number.

  --focus    only seeds for membership, store, coordination, recovery or links
  --points   print how many seeds reached each coverage point
  --beyond   allow data loss on a majority; the cluster must then halt safely

  cargo xtask soak --minutes 5
  cargo xtask soak --minutes 480 --seed-from 1000000
";

pub(crate) fn run(arguments: &[&str]) -> run::Result {
    if !arguments.contains(&"--minutes") {
        return Err(
            "a duration is required: `cargo xtask soak --minutes M [--seed-from S]`".to_owned()
        );
    }
    let mut command =
        cargo(["run", "--release", "-q", "-p", "raft-kv-sim", "--bin", "raft-sim", "--"]);
    run::run(command.args(arguments))
}
