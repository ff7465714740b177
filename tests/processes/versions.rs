//! Rolling upgrades. A hidden flag makes a process act as an older build, which supports only
//! cluster version 1.

use crate::files::contents;
use crate::harness::{Cluster, CommandOutput, wait_until};
use crate::http::call_json;
use crate::load::Load;
use serde_json::Value;
use std::process::Command;

fn old_build(cluster: &Cluster, id: u64) -> Command {
    let mut command = cluster.command(id);
    command.args(["--test-cluster-version", "1"]);
    command
}

fn start(cluster: &mut Cluster, id: u64, command: Command) {
    cluster.start_as(id, command);
    cluster.lines(id).wait_for("the start", |line| line.contains("Waiting"));
}

fn start_old(cluster: &mut Cluster, id: u64) {
    start(cluster, id, old_build(cluster, id));
}

fn start_new(cluster: &mut Cluster, id: u64) {
    start(cluster, id, cluster.command(id));
}

fn status(cluster: &Cluster, id: u64) -> Value {
    call_json(cluster.address(id), "GET /v1/status", "")
}

fn cluster_version(cluster: &Cluster, id: u64) -> u64 {
    status(cluster, id)["store"]["cluster_version"].as_u64().unwrap()
}

fn upgrade_state(cluster: &Cluster) -> Value {
    let output = cluster.cli(["--json", "upgrade", "status"]);
    serde_json::from_str::<Value>(&output.stdout).unwrap()["state"].take()
}

/// Replaces the binary of node `id`, and waits until the cluster is whole again.
fn restart(cluster: &mut Cluster, id: u64, start: fn(&mut Cluster, u64)) {
    cluster.terminate(id);
    start(cluster, id);
    cluster.wait_until_ready();
    cluster.leader();
}

fn finalize(cluster: &Cluster) {
    let output = cluster.cli(["--timeout", "50", "upgrade", "finalize"]);
    assert_eq!(output.stdout, "OK (raised the cluster version from 1 to 3)\n", "{output:?}");
}

fn assert_too_old(output: &CommandOutput) {
    let expected = "supports cluster version 1, but the cluster is at version 3; upgrade";
    assert!(output.stderr.contains(expected), "{}", output.stderr);
}

/// Runs the old build as node `id`, which must be refused and leave the directory as it is.
fn assert_downgrade_is_refused(cluster: &Cluster, id: u64) {
    let before = contents(&cluster.data_dir(id));
    let downgraded = CommandOutput::run(&mut old_build(cluster, id));
    assert_eq!(downgraded.code, 9);
    assert_too_old(&downgraded);
    assert!(contents(&cluster.data_dir(id)) == before, "the data directory has changed");
}

#[test]
fn upgrade_under_load_can_be_rolled_back_until_it_is_finalized() {
    let mut cluster = Cluster::with_size(3, 1);
    (1..=3).for_each(|id| start_old(&mut cluster, id));
    cluster.leader();
    wait_until("the version is chosen", || cluster_version(&cluster, 1) == 1);
    let load = Load::start(&cluster.running_addresses());
    for id in 1..=3 {
        // Each mix of versions runs under an old leader and under a new one, if it has both.
        for leader in [3, 1] {
            wait_until("the leadership has moved", || {
                cluster.cli(["transfer", &leader.to_string()]);
                status(&cluster, leader)["role"] == "leader"
            });
            load.wait_for_requests(100);
        }
        restart(&mut cluster, id, start_new);
    }
    assert_eq!(upgrade_state(&cluster), "finalizable");
    assert!(cluster.cli(["doctor"]).stdout.contains("run raft-cli upgrade finalize"));
    load.wait_for_requests(100);

    cluster.terminate(2);
    let refused = cluster.cli(["--timeout", "50", "upgrade", "finalize"]);
    assert!(refused.stderr.contains("node 2 is not responding"), "{refused:?}");
    start_old(&mut cluster, 2);
    cluster.wait_until_ready();
    cluster.leader();
    assert_eq!(upgrade_state(&cluster), "in_progress");
    let refused = cluster.cli(["--timeout", "50", "upgrade", "finalize"]);
    assert!(refused.stderr.contains("node 2 supports cluster version 1, not 3"), "{refused:?}");
    assert_eq!(cluster_version(&cluster, 1), 1);

    restart(&mut cluster, 2, start_new);
    finalize(&cluster);
    assert_eq!(upgrade_state(&cluster), "finalized");
    for id in 1..=3 {
        wait_until("the version rises", || cluster_version(&cluster, id) == 3);
        wait_until("state checks run", || {
            status(&cluster, id)["state_check"]["result"] == "verified"
        });
    }

    let joining = CommandOutput::run(&mut old_build(&cluster, 4));
    assert_eq!(joining.code, 9);
    assert_too_old(&joining);
    assert!(!cluster.data_dir(4).exists());
    cluster.terminate(2);
    assert_downgrade_is_refused(&cluster, 2);
    load.wait_for_requests(100);
    start_new(&mut cluster, 2);
    load.stop_and_check();
}

#[test]
fn old_node_that_connected_before_the_upgrade_is_not_added() {
    let mut cluster = Cluster::with_size(2, 1);
    start_new(&mut cluster, 1);
    start_old(&mut cluster, 2);
    cluster.leader();
    start_old(&mut cluster, 3);
    wait_until("the version is chosen", || cluster_version(&cluster, 1) == 1);
    cluster.terminate(2);
    start_new(&mut cluster, 2);
    wait_until("node 2 is back", || cluster.cli(["upgrade", "finalize"]).code == 0);
    // Only node 1 has been running since node 3 reported its version.
    cluster.cli(["transfer", "1"]);
    assert_too_old(&cluster.cli(["member", "add", cluster.address(3)]));
}

#[test]
fn downgrade_is_refused_without_a_peer_to_ask() {
    let mut cluster = Cluster::start_with_size(1, 0);
    call_json(cluster.address(1), "PUT /v1/kv/key", "");
    wait_until("the version is chosen", || cluster_version(&cluster, 1) == 3);
    cluster.terminate(1);
    assert_downgrade_is_refused(&cluster, 1);
    cluster.start_node(1);
    assert_eq!(cluster.cli(["get", "key"]).code, 0);
}
