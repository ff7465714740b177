//! `raft-cli bench`: the reported operations really reached the cluster.

use crate::harness::{Cluster, CommandOutput, cli_command, wait_until};
use crate::http::call_json;
use std::thread::{self, JoinHandle};

#[test]
fn reported_puts_are_in_the_store() {
    let cluster = Cluster::start();
    let load =
        ["bench", "put", "--clients", "20", "--keys", "50", "--value-bytes", "7", "--seconds", "1"];
    let report = cluster.cli(["--json"].into_iter().chain(load)).json();
    let operations = report["operations"].as_u64().unwrap();
    assert!(operations > 0 && report["failed"] == serde_json::json!({}), "{report}");
    assert_eq!((&report["clients"], &report["connections"]), (&20.into(), &2.into()));
    assert!(report["latency_us"]["p50"].as_u64() > Some(0), "{report}");
    // The store also has the warm-up's writes, which the report excludes.
    let status = call_json(cluster.address(cluster.leader()), "GET /v1/status", "");
    assert!(status["store"]["revision"].as_u64().unwrap() > operations);
    let keys = cluster.cli(["list", "--keys-only"]);
    assert!(keys.stdout.lines().all(|key| key.starts_with("bench/00000000")), "{keys:?}");
    let some = cluster.cli(["--raw", "get", keys.stdout.lines().next().unwrap()]);
    assert_eq!(some.code, 0);
}

#[test]
fn read_workloads_fill_the_keys_and_run_on_all_nodes() {
    let cluster = Cluster::start();
    for load in [["bench", "get"], ["bench", "mixed"], ["bench", "local-get"]] {
        let flags = ["--clients", "3", "--keys", "10", "--seconds", "0.2", "--all-nodes", "--json"];
        let ran = cluster.cli(load.into_iter().chain(flags));
        assert_eq!(ran.code, 0, "{ran:?}");
        assert!(ran.json()["operations"].as_u64() > Some(0), "{ran:?}");
    }
    assert_eq!(cluster.cli(["list", "--keys-only"]).stdout.lines().count(), 10);
}

#[test]
fn bench_fails_without_a_reachable_node() {
    let cluster = Cluster::prepare();
    let ran = cluster.cli(["bench", "--seconds", "0.1"]);
    assert_eq!((ran.code, ran.stdout.as_str()), (5, ""));
}

/// Starts a run that is given only the address of `node`, and waits until it is writing.
fn start_bench(cluster: &Cluster, node: u64, seconds: &str) -> JoinHandle<CommandOutput> {
    let mut command = cli_command();
    command.args(["--json", "--cluster", cluster.address(node), "bench", "--seconds", seconds]);
    command.args(["--clients", "1", "--keys", "1"]);
    let bench = thread::spawn(move || CommandOutput::run(&mut command));
    wait_until("the run has started", || cluster.cli(["get", "bench/0000000000"]).code == 0);
    bench
}

#[test]
fn bench_follows_a_new_leader_and_reports_the_gap() {
    let mut cluster = Cluster::prepare();
    cluster.add_flags(["--lease-reads", "10"]);
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.leader();
    cluster.wait_until_ready();
    let leader = cluster.leader();
    let bench = start_bench(&cluster, leader, "5");
    cluster.kill(leader);
    wait_until("a new leader deletes the key", || {
        cluster.cli(["delete", "bench/0000000000"]).code == 0
    });
    let revision = || cluster.report()["commit_index"].as_u64().unwrap();
    let before = revision();
    let ran = bench.join().unwrap();
    assert_eq!(ran.code, 0, "{ran:?}");
    assert!(revision() > before + 2, "more than the final probe was written: {ran:?}");
    assert!(ran.json()["failed"]["connection_lost"].as_u64() > Some(0), "{ran:?}");
    // With read leases, no election can end before the followers' timeouts have expired.
    assert!(ran.json()["longest_gap_us"].as_u64() > Some(200_000), "{ran:?}");
}

#[test]
fn bench_fails_if_the_cluster_does_not_recover() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let bench = start_bench(&cluster, 1, "2");
    cluster.kill(1);
    let ran = bench.join().unwrap();
    assert_eq!(ran.code, 5, "{ran:?}");
    assert!(format!("{ran:?}").contains("no node is reachable"), "{ran:?}");
}
