//! Rolling upgrades. A hidden flag makes a process act as an older build, which supports only
//! cluster version 1. Two slow tests instead run real builds: release 0.5, and a later one.

use crate::files::contents;
use crate::harness::{Cluster, CommandOutput, wait_until};
use crate::http::call_json;
use crate::load::Load;
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use serde_json::Value;
use std::process::Command;

/// A build of `raft-kv`.
#[derive(Clone, Copy)]
struct Build {
    /// The highest cluster version that it supports.
    version: u32,
    /// Returns the command that starts a node.
    command: fn(&Cluster, u64) -> Command,
}

const OLDER: Build = Build { version: 1, command: older_command };
const RELEASED: Build = Build { version: 6, command: released_command };
const CURRENT: Build = Build { version: CLUSTER_VERSION_MAX, command: Cluster::command };
const NEXT: Build = Build { version: CLUSTER_VERSION_MAX + 1, command: next_command };

fn older_command(cluster: &Cluster, id: u64) -> Command {
    let mut command = cluster.command(id);
    command.args(["--test-cluster-version", "1"]);
    command
}

fn released_command(cluster: &Cluster, id: u64) -> Command {
    command_of("RAFT_RELEASED_BUILD", cluster, id)
}

fn next_command(cluster: &Cluster, id: u64) -> Command {
    command_of("RAFT_NEXT_BUILD", cluster, id)
}

/// The command for the program that the environment `variable` names.
fn command_of(variable: &str, cluster: &Cluster, id: u64) -> Command {
    let program = std::env::var_os(variable).unwrap_or_else(|| panic!("{variable} is not set"));
    let mut command = Command::new(program);
    command.args(cluster.command(id).get_args());
    command
}

fn start(cluster: &mut Cluster, id: u64, build: Build) {
    cluster.start_as(id, (build.command)(cluster, id));
    cluster.lines(id).wait_for("the start", |line| line.contains("Waiting"));
}

fn status(cluster: &Cluster, id: u64) -> Value {
    call_json(cluster.address(id), "GET /v1/status", "")
}

fn cluster_version(cluster: &Cluster, id: u64) -> u32 {
    status(cluster, id)["store"]["cluster_version"].as_u64().unwrap() as u32
}

fn upgrade_state(cluster: &Cluster) -> Value {
    let output = cluster.cli(["--json", "upgrade", "status"]);
    serde_json::from_str::<Value>(&output.stdout).unwrap()["state"].take()
}

/// Replaces the binary of node `id`, and waits until the cluster is whole again.
fn restart(cluster: &mut Cluster, id: u64, build: Build) {
    cluster.terminate(id);
    start(cluster, id, build);
    cluster.wait_until_ready();
    cluster.leader();
}

fn finalize(cluster: &Cluster, old: Build, new: Build) {
    let output = cluster.cli(["--timeout", "50", "upgrade", "finalize"]);
    let expected =
        format!("OK (raised the cluster version from {} to {})\n", old.version, new.version);
    assert_eq!(output.stdout, expected, "{output:?}");
}

fn assert_too_old(output: &CommandOutput, old: Build, new: Build) {
    let expected = format!(
        "supports cluster version {}, but the cluster is at version {}; upgrade",
        old.version, new.version
    );
    assert!(output.stderr.contains(&expected), "{}", output.stderr);
}

/// Runs the `old` build as node `id`, which must be refused and leave the directory as it is.
fn assert_downgrade_is_refused(cluster: &Cluster, id: u64, old: Build, new: Build) {
    let before = contents(&cluster.data_dir(id));
    let downgraded = CommandOutput::run(&mut (old.command)(cluster, id));
    assert_eq!(downgraded.code, 9);
    assert_too_old(&downgraded, old, new);
    assert!(contents(&cluster.data_dir(id)) == before, "the data directory has changed");
}

#[test]
fn upgrade_under_load_can_be_rolled_back_until_it_is_finalized() {
    upgrade_under_load(OLDER, CURRENT);
}

#[test]
#[ignore = "needs a second build; `cargo xtask verify upgrade` runs it"]
fn previous_release_can_be_upgraded_to_this_build() {
    upgrade_under_load(RELEASED, CURRENT);
}

#[test]
#[ignore = "needs a second build; `cargo xtask verify upgrade` runs it"]
fn this_build_can_be_upgraded_to_one_with_the_next_cluster_version() {
    upgrade_under_load(CURRENT, NEXT);
}

/// Replaces the nodes one by one, takes one back, finalizes, and then tries to take one back again.
fn upgrade_under_load(old: Build, new: Build) {
    let mut cluster = Cluster::with_size(3, 1);
    (1..=3).for_each(|id| start(&mut cluster, id, old));
    cluster.leader();
    wait_until("the version is chosen", || cluster_version(&cluster, 1) == old.version);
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
        restart(&mut cluster, id, new);
    }
    assert_eq!(upgrade_state(&cluster), "finalizable");
    assert!(cluster.cli(["doctor"]).stdout.contains("run raft-cli upgrade finalize"));
    load.wait_for_requests(100);

    cluster.terminate(2);
    let refused = cluster.cli(["--timeout", "50", "upgrade", "finalize"]);
    assert!(refused.stderr.contains("node 2 is not responding"), "{refused:?}");
    start(&mut cluster, 2, old);
    cluster.wait_until_ready();
    cluster.leader();
    assert_eq!(upgrade_state(&cluster), "in_progress");
    let refused = cluster.cli(["--timeout", "50", "upgrade", "finalize"]);
    let reason = format!("node 2 supports cluster version {}, not {}", old.version, new.version);
    assert!(refused.stderr.contains(&reason), "{refused:?}");
    assert_eq!(cluster_version(&cluster, 1), old.version);

    restart(&mut cluster, 2, new);
    finalize(&cluster, old, new);
    assert_eq!(upgrade_state(&cluster), "finalized");
    for id in 1..=3 {
        wait_until("the version rises", || cluster_version(&cluster, id) == new.version);
        wait_until("state checks run", || {
            status(&cluster, id)["state_check"]["result"] == "verified"
        });
    }

    let joining = CommandOutput::run(&mut (old.command)(&cluster, 4));
    assert_eq!(joining.code, 9);
    assert_too_old(&joining, old, new);
    assert!(!cluster.data_dir(4).exists());
    cluster.terminate(2);
    assert_downgrade_is_refused(&cluster, 2, old, new);
    load.wait_for_requests(100);
    start(&mut cluster, 2, new);
    assert_eq!(load.failures(), 0, "a client that waits for a new leader has had an error");
    load.stop_and_check();
}

#[test]
fn old_node_that_connected_before_the_upgrade_is_not_added() {
    let mut cluster = Cluster::with_size(2, 1);
    start(&mut cluster, 1, CURRENT);
    start(&mut cluster, 2, OLDER);
    cluster.leader();
    start(&mut cluster, 3, OLDER);
    wait_until("the version is chosen", || cluster_version(&cluster, 1) == OLDER.version);
    cluster.terminate(2);
    start(&mut cluster, 2, CURRENT);
    wait_until("node 2 is back", || cluster.cli(["upgrade", "finalize"]).code == 0);
    // Only node 1 has been running since node 3 reported its version.
    cluster.cli(["transfer", "1"]);
    assert_too_old(&cluster.cli(["member", "add", cluster.address(3)]), OLDER, CURRENT);
}

#[test]
fn downgrade_is_refused_without_a_peer_to_ask() {
    let mut cluster = Cluster::start_with_size(1, 0);
    call_json(cluster.address(1), "PUT /v1/kv/key", "");
    wait_until("the version is chosen", || cluster_version(&cluster, 1) == CURRENT.version);
    cluster.terminate(1);
    assert_downgrade_is_refused(&cluster, 1, OLDER, CURRENT);
    cluster.start_node(1);
    assert_eq!(cluster.cli(["get", "key"]).code, 0);
}
