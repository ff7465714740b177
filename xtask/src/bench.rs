//! `cargo xtask bench`: compares raft-kv with etcd. The program itself is in bench/.

use crate::run::{self, Result, cargo};
use crate::tools;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask bench [--repetitions N] [--seconds N] [--keys N]
                         [--value-bytes N] [--only TEXT] [--dir DIR]

Measures raft-kv and etcd in alternation: three nodes each on localhost, fresh
data directories on a real disk, and the same load generator. Reports
throughput, latency, CPU time and fsyncs with their ratios, then watches, a
large range, leases, failover time, catch-up time, and memory and disk use.
Writes DIR/bench.md, DIR/bench.json and DIR/puts.svg. Keep the machine otherwise
idle. A row names raft-kv's protocol; etcd always gets gRPC.

`--only aims` runs the main comparisons once: gRPC puts and gets, WebSocket
puts, watchers, the range and leases. Any other TEXT selects by name.

Needs etcd 3.5.13 or later: the one in ETCD or on PATH, or else apt's, which it
unpacks into target/tools. Counts fsyncs with perf if it is available.

  cargo xtask bench                          about 20 minutes
  cargo xtask bench --only aims              about 2 minutes
  cargo xtask bench --only put --repetitions 1
  cargo xtask bench --only failover
  ETCD=/opt/etcd/etcd cargo xtask bench --dir /mnt/ssd
";

pub(crate) fn run(arguments: &[&str]) -> Result {
    if let Err(error) = tools::perf() {
        eprintln!("fsyncs will not be counted: {error}");
    }
    let etcd = tools::etcd()?;
    let packages = ["--package", "raft-native", "--package", "raft-bench"];
    run::run(cargo(["build", "--profile=dist"]).args(packages).args([
        "--bin",
        "raft-kv",
        "--bin",
        "raft-bench",
    ]))?;
    let target = run::target_dir()?;
    run::run(
        Command::new(target.join("dist/raft-bench"))
            .arg("--ours")
            .arg(target.join("dist/raft-kv"))
            .arg("--etcd")
            .arg(etcd)
            .arg("--dir")
            .arg(target.join("bench"))
            .args(arguments),
    )
}
