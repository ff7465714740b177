//! `raft-cli events`: text and JSON output while nodes fail, restart and join.

use crate::harness::{Cluster, Node, cli_command};
use crate::membership::start_joining;

#[test]
fn failover_is_shown_with_reasons_and_without_keys_or_values() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let events =
        Node::spawn(cli_command().env("RAFT_CLUSTER", cluster.list()).args(["events", "--all"]));
    let leads = format!("node {leader}  leader in term ");
    let is_leader = |line: &str| line.contains(&leads) && line.contains("; last index ");
    events.lines.wait_for("the leader's status", is_leader);
    assert_eq!(cluster.cli(["set", "secret-key", "secret-value"]).code, 0);
    events.lines.wait_for("a commit", |line| line.contains("commits up to "));
    cluster.kill(leader);
    let is_gone = format!("node {leader}  unreachable: ");
    events.lines.wait_for("the disconnect", |line| line.contains(&is_gone));
    events.lines.wait_for("a campaign", |line| line.contains("starts an election for term "));
    let leads = |line: &str| line.contains("leads term ") && line.ends_with(" (§5.2)");
    events.lines.wait_for("the next leader", leads);
    cluster.start_node(leader);
    // The observer may reconnect before or after the node has heard from the new leader.
    let is_back = ["follower of node", "follows leader"].map(|it| format!("node {leader}  {it} "));
    events.lines.wait_for("the restarted node", |line| is_back.iter().any(|it| line.contains(it)));
    let lines = events.lines.all().join("\n");
    assert!(!lines.contains("secret"), "{lines}");
}

#[test]
fn added_member_is_observed_too() {
    let mut cluster = Cluster::start_with_size(3, 1);
    let leader = cluster.address(cluster.leader()).to_owned();
    let events = Node::spawn(cli_command().env("RAFT_CLUSTER", leader).arg("events"));
    events.lines.wait_for("the leader's status", |line| line.contains("leader in term "));
    start_joining(&mut cluster, 4);
    assert_eq!(cluster.cli(["member", "add", cluster.address(4)]).code, 0);
    events.lines.wait_for("the new member", |line| line.contains("  node 4  "));
    let lines = events.lines.all();
    let is_observed = |id: &u64| lines.iter().any(|line| line.contains(&format!("  node {id}  ")));
    assert_eq!((1..=3).filter(is_observed).count(), 1, "only the listed node: {lines:#?}");
}

#[test]
fn json_timestamps_are_monotonic_across_a_node_restart() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let events =
        Node::spawn(cli_command().env("RAFT_CLUSTER", cluster.list()).args(["--json", "events"]));
    let parse = |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
    let first = events.lines.wait_for("the leader", |line| parse(line)["status"]["node"] == leader);
    assert_eq!(parse(&first)["missed"], 0, "{first}");
    cluster.kill(leader);
    cluster.start_node(leader);
    events.lines.wait_for("the restarted node", |line| {
        let status = &parse(line)["status"];
        status["node"] == leader
            && status["term"].as_u64() > parse(&first)["status"]["term"].as_u64()
    });
    let times: Vec<u64> =
        events.lines.all().iter().filter_map(|line| parse(line)["at"].as_u64()).collect();
    assert!(times.len() > 1 && times.is_sorted(), "{times:?}");
}

#[test]
fn json_timestamps_continue_while_no_node_reports() {
    let mut cluster = Cluster::start();
    let events =
        Node::spawn(cli_command().env("RAFT_CLUSTER", cluster.list()).args(["--json", "events"]));
    events.lines.wait_for("a status report", |line| line.contains("\"leader\""));
    (1..=3).for_each(|id| cluster.kill(id));
    let is_time = |at: &str| at.strip_suffix('}').is_some_and(|at| at.parse::<u64>().is_ok());
    events
        .lines
        .wait_for("a bare timestamp", |line| line.strip_prefix("{\"at\":").is_some_and(is_time));
}
