//! `cargo xtask chaos`: real nodes under real faults. The program itself is in tests/long/chaos.

use crate::run::{self, Result, cargo};
use crate::tools;
use std::process::Command;

pub(crate) const HELP: &str = "\
usage: cargo xtask chaos --minutes M [--seed S] [--nodes 3|5] [--tls yes|no] [--only TEXT]
                         [--network] [--stale-reads]
       cargo xtask chaos --overload --minutes M [--seed S] [--tls yes|no] [--only TEXT]
                         [--attack FLOOD,...] [--memory MIB] [--cache-size SIZE]
                         [--binary FILE] [--keep-going]

Runs clusters of release-built nodes under client load and injects faults:
kill -9, SIGSTOP, cut, lossy, slow and reset links, full, slow and failing disks,
power loss, lost and corrupted data, clock skew, and membership changes. Most
calls go through gRPC. It checks that

  - the reads and writes are linearizable, by our checker and by the crate
    todc-utils, and that no acknowledged write is lost;
  - transactions of several keys are atomic;
  - watches get every change once and in order, and leases do not end early;
  - a lock has one holder, although calls time out and are retried;
  - no call succeeds without the permission, or with an ended token;
  - raft-cli backup --follow, which is killed at times, archives the final state.

A cluster with TLS also has users. Without --tls, every other one does. The
summary counts what was checked, and the histories on which todc-utils gave up.
With --stale-reads, reads through gRPC are local, so the run should fail.

As root it runs in private namespaces and leaves nothing behind. Each node has
a network namespace of its own, and faults apply to its IP packets. With fewer
privileges it skips some faults and lists them, or fails if the variable CI is
set. On a failure it exits 1 and names the directory with the histories and the
nodes' output.

  cargo xtask chaos --minutes 10
  cargo xtask chaos --minutes 2 --seed 7                repeat a fault sequence
  cargo xtask chaos --minutes 15 --network              only faults of the network
  cargo xtask chaos --minutes 0.5 --only 'power cut'    only faults with this name

With --overload, hostile clients attack three nodes of 256 MiB or 1 GiB instead.
It fails if a node dies, if its heap exceeds its own estimates by 40 MiB, if a
well-behaved bystander loses a lease or an event or waits for 5 seconds, or if
the cluster cannot restart and rebuild a member afterwards.
It needs Linux, but no privileges.

An attack is a few floods at once. Its line gives for each flood
  CALLER API METHOD CONNECTIONSxSTREAMSxMESSAGESxSIZE MANNER (SENT > RECEIVED)
and then the most memory that a node has held, the most that it could not account
for, whether it has refused work, and the bystander's latency.

  --seed S             start with the cluster that was printed with this seed
  --attack FLOOD,...   run only these floods on it; omit some to find the cause
  --only TEXT          only methods with this name, such as 'grpc KV', ws-json
                       or cold
  --memory MIB         give every node this much memory
  --cache-size SIZE    give every node this cache; with 64KiB, most values are cold
  --binary FILE        attack another build of raft-kv
  --keep-going         continue with a new cluster after a failure
";

pub(crate) fn run(arguments: &[&str]) -> Result {
    if !arguments.contains(&"--overload") {
        tools::fault_injection()?;
    }
    let packages = ["--package", "raft-kv", "--package", "raft-kv-chaos"];
    let programs = ["--bin=raft-kv", "--bin=raft-cli", "--bin=chaos"];
    run::run(cargo(["build", "--release"]).args(packages).args(programs))?;
    run::run(Command::new(run::target_dir()?.join("release/chaos")).args(arguments))
}
