//! `cargo xtask bench`: how fast it is, beside etcd. The program is `bench`.

use crate::run::{self, Result, cargo};
use crate::tools;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask bench [--repetitions N] [--seconds N] [--keys N]
                         [--value-bytes N] [--only WORDS] [--dir DIR]

Builds the node and the generator (release) and measures raft-kv and etcd in
turn: three nodes each on this machine, fresh directories on a real disk, the
same load from the same generator. Prints requests per second, latencies,
processor time, syncs, and the ratios with their spread; then how long a killed
leader is missed, how a node catches up, what many keys take, and what many
writes leave behind; and last, which of the project's targets hold. Leaves the
tables in DIR/bench.md, the figures in DIR/bench.json, and the curve of writes
over clients in DIR/puts.svg. Uses the etcd that ETCD names, or the machine's,
or Debian's package, unpacked into target/tools. Syncs are counted by perf, which
is installed where that may be done. Leave the machine alone meanwhile.

  cargo xtask bench                          about a quarter of an hour
  cargo xtask bench --only put --repetitions 1
  cargo xtask bench --only failover
  ETCD=/opt/etcd/etcd cargo xtask bench --dir /mnt/ssd
";

pub(crate) fn run(arguments: &[&str]) -> Result {
    if let Err(error) = tools::perf() {
        eprintln!("syncs are not counted: {error}");
    }
    let etcd = tools::etcd()?;
    let packages = ["--package", "raft-native", "--package", "raft-bench"];
    run::run(cargo(["build", "--release"]).args(packages).args([
        "--bin",
        "raft-kv",
        "--bin",
        "raft-bench",
    ]))?;
    let target = run::target_dir()?;
    run::run(
        Command::new(target.join("release/raft-bench"))
            .arg("--ours")
            .arg(target.join("release/raft-kv"))
            .arg("--etcd")
            .arg(etcd)
            .arg("--dir")
            .arg(target.join("bench"))
            .args(arguments),
    )
}
