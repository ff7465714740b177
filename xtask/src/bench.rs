//! `cargo xtask bench`: compares raft-kv with etcd. The program itself is in bench/.

use crate::run::{self, Result, cargo};
use crate::{dist, tools};
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask bench [--repetitions N] [--seconds N] [--keys N]
                         [--value-bytes N] [--only TEXT]... [--no-etcd]
                         [--ours FILE] [--dir DIR]
       cargo xtask bench --matrix [--only WORDS]... [--no-etcd] [--ours FILE]
                         [--dir DIR]
       cargo xtask bench --steady MINUTES [--rate N] [--values recorded|random]
                         [--keys N] [--ours FILE] [--dir DIR]
       cargo xtask bench --large GIB [--ours FILE] [--dir DIR]

Measures raft-kv and etcd in alternation: three nodes each on localhost, fresh
data directories on a real disk, and the same load generator. Writes
DIR/bench.md, DIR/bench.json and the chart DIR/bench.svg. Keep the machine
otherwise idle. `--only` selects by name, and measures once by default:

  mix        The main benchmark, `mix without TLS` and `mix with TLS`: 100
             writers update 100,000 objects with conditional transactions,
             while each node is watched and a client lists them.
  fixed work CPU time, heap, disk, bytes written and restart time of a single
             node that gets 50,000 objects and 100,000 updates.
  failover   The pause of writes after kill -9 of the leader.
  put, get   Small requests. A row names raft-kv's protocol; etcd gets gRPC.
  aims       The mix without TLS, the fixed work, failover, watchers, leases,
             gRPC puts and gets, and WebSocket puts.

The mix and the fixed work run twice: on `recorded objects`, which are pods of
Kubernetes, and on `random values` of 4 KiB, which cannot be compressed.

The others are `watchers`, `leases`, `catching up`, `many keys` and
`many writes`. `--no-etcd` measures only raft-kv, and `--ours` another build.

`--matrix` times each feature through each interface that offers it, at a small
and a large size. It prints etcd's CPU time divided by ours, the worst first, and
writes DIR/matrix.md. It fails if any answer is wrong. `--only` selects the rows
whose name, such as `lease/grant gRPC`, contains each of its words.

`--steady` runs the mix on raft-kv alone, at 500 updates per second or `--rate`,
and on recorded objects unless `--values random` is given.
It lists and compacts every 5 minutes, or 12 times in a run of less than an hour.
The undo history keeps three such periods, and is searched in each.
It writes each node's memory, disk and descriptors and the latency to
DIR/steady.csv and DIR/steady.svg, and compares the last third of the run with
the middle third. It fails on an error or a lost watch event.

`--large` stores GIB of pods on three nodes with 2 GiB of memory and TLS. It then
restarts them, resyncs one, makes a backup and restores that with raft-cli, and
compares every value after each step. It needs six times GIB on the disk.

Needs etcd 3.5.13 or later: the one in ETCD or on PATH, or else apt's, which it
unpacks into target/tools. Counts fsyncs with perf if it is available.

  cargo xtask bench                          about 50 minutes
  cargo xtask bench --only aims              about 8 minutes
  cargo xtask bench --only 'mix without TLS' --no-etcd
  cargo xtask bench --only failover --only leases
  cargo xtask bench --matrix                 about 6 minutes
  cargo xtask bench --matrix --only 'range/ CLI' --only watch/
  cargo xtask bench --steady 60
  cargo xtask bench --large 6
  ETCD=/opt/etcd/etcd cargo xtask bench --dir /mnt/ssd
";

pub(crate) fn run(arguments: &[&str]) -> Result {
    let is_matrix = arguments.contains(&"--matrix");
    if !is_matrix && let Err(error) = tools::perf() {
        eprintln!("fsyncs will not be counted: {error}");
    }
    let etcd = tools::etcd()?;
    let ours = dist::build_for_measuring("raft-kv")?;
    if is_matrix || arguments.contains(&"--large") {
        dist::build_for_measuring("raft-cli")?;
    }
    run::run(&mut cargo(["build", "--release", "--package=raft-kv-bench"]))?;
    let target = run::target_dir()?;
    let mut command = Command::new(target.join("release/raft-bench"));
    if is_matrix {
        command.arg("--etcdctl").arg(tools::etcdctl()?).arg("--etcdutl").arg(tools::etcdutl()?);
    }
    run::run(
        command
            .arg("--ours")
            .arg(ours)
            .arg("--etcd")
            .arg(etcd)
            .arg("--dir")
            .arg(target.join("bench"))
            .args(arguments),
    )
}
