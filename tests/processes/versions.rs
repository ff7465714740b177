//! Rolling upgrades, between processes that pretend to support different cluster versions.

use crate::harness::{Cluster, CommandOutput, wait_until};
use crate::http::call_json;

fn restart_at_version_2(cluster: &mut Cluster, id: u64) {
    cluster.terminate(id);
    start_at_version_2(cluster, id);
}

fn start_at_version_2(cluster: &mut Cluster, id: u64) {
    let mut command = cluster.command(id);
    command.args(["--test-cluster-version", "2"]);
    cluster.start_as(id, command);
    cluster.lines(id).wait_for("the start", |line| line.contains("Waiting for leader"));
}

/// The cluster version after a write, which follows any raise that the leader could make before.
fn cluster_version(cluster: &Cluster) -> u64 {
    let address = cluster.address(cluster.leader());
    call_json(address, "PUT /v1/kv/barrier", "");
    call_json(address, "GET /v1/status", "")["store"]["cluster_version"].as_u64().unwrap()
}

fn assert_too_old(output: &CommandOutput) {
    let expected = "supports cluster version 1, but the cluster is at version 2; upgrade";
    assert!(output.stderr.contains(expected), "{}", output.stderr);
}

#[test]
fn version_rises_with_the_last_member_and_then_keeps_old_nodes_out() {
    let mut cluster = Cluster::start_with_size(3, 1);
    for id in 1..=3 {
        assert_eq!(cluster_version(&cluster), 1, "before node {id} is upgraded");
        restart_at_version_2(&mut cluster, id);
    }
    wait_until("the version rises", || cluster_version(&cluster) == 2);
    let joining = CommandOutput::run(&mut cluster.command(4));
    assert_eq!(joining.code, 9);
    assert_too_old(&joining);
}

#[test]
fn old_node_that_connected_before_the_upgrade_is_not_added() {
    let mut cluster = Cluster::with_size(2, 1);
    start_at_version_2(&mut cluster, 1);
    cluster.start_node(2);
    cluster.leader();
    cluster.start_node(3);
    cluster.lines(3).wait_for("the start", |line| line.contains("Waiting to be added"));
    restart_at_version_2(&mut cluster, 2);
    let version = || call_json(cluster.address(1), "GET /v1/status", "")["store"].take();
    wait_until("the version rises", || version()["cluster_version"] == 2);
    // Only node 1 has been running since node 3 reported its version.
    cluster.cli(["transfer", "1"]);
    assert_too_old(&cluster.cli(["member", "add", cluster.address(3)]));
}

#[test]
fn downgraded_node_stops_with_a_reason_and_keeps_its_data() {
    let mut cluster = Cluster::start_with_size(1, 0);
    restart_at_version_2(&mut cluster, 1);
    wait_until("the version rises", || cluster_version(&cluster) == 2);
    cluster.terminate(1);
    let downgraded = CommandOutput::run(&mut cluster.command(1));
    assert_eq!(downgraded.code, 9);
    assert_too_old(&downgraded);
    cluster.add_flags(["--test-cluster-version", "2"]);
    cluster.start_node(1);
    assert_eq!(cluster.cli(["get", "barrier"]).code, 0);
}
