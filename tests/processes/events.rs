//! `raft-cli events`: who watches sees a failover, with reasons and without values.

use crate::harness::{Cluster, Node, cli_command};
use crate::membership::start_waiting;

#[test]
fn who_watches_sees_a_leader_fail_and_the_next_and_never_a_value() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let watch =
        Node::spawn(cli_command().env("RAFT_CLUSTER", cluster.list()).args(["events", "--all"]));
    let leads = format!("node {leader}  leads term ");
    let is_that = |line: &str| line.contains(&leads) && line.contains("; its log goes to entry");
    watch.lines.wait_for("who leads", is_that);
    assert_eq!(cluster.cli(["set", "secret-key", "secret-value"]).code, 0);
    watch.lines.wait_for("a commit", |line| line.contains("commits up to "));
    cluster.kill(leader);
    let is_gone = format!("node {leader}  does not answer: ");
    watch.lines.wait_for("that it is gone", |line| line.contains(&is_gone));
    watch
        .lines
        .wait_for("why another stands", |line| line.contains("stands for election in term "));
    let leads = |line: &str| line.contains("leads term ") && line.ends_with(" (§5.2)");
    watch.lines.wait_for("the next leader", leads);
    cluster.start_node(leader);
    let is_back = format!("node {leader}  follows leader");
    watch.lines.wait_for("that it is back", |line| line.contains(&is_back));
    let lines = watch.lines.all().join("\n");
    assert!(!lines.contains("secret"), "{lines}");
}

#[test]
fn member_that_is_added_is_watched_too() {
    let mut cluster = Cluster::start_of(3, 1);
    let leader = cluster.address(cluster.leader()).to_owned();
    let watch = Node::spawn(cli_command().env("RAFT_CLUSTER", leader).arg("events"));
    watch.lines.wait_for("who leads", |line| line.contains("leads term "));
    start_waiting(&mut cluster, 4);
    assert_eq!(cluster.cli(["member", "add", cluster.address(4)]).code, 0);
    watch.lines.wait_for("the new member", |line| line.contains("  node 4  "));
    let lines = watch.lines.all();
    let is_watched = |id: &u64| lines.iter().any(|line| line.contains(&format!("  node {id}  ")));
    assert_eq!((1..=3).filter(is_watched).count(), 1, "only who was asked for: {lines:#?}");
}

#[test]
fn in_json_all_lines_have_one_clock_also_after_a_node_has_started_again() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let watch =
        Node::spawn(cli_command().env("RAFT_CLUSTER", cluster.list()).args(["--json", "events"]));
    let parse = |line: &str| serde_json::from_str::<serde_json::Value>(line).unwrap_or_default();
    let first = watch.lines.wait_for("the leader", |line| parse(line)["status"]["node"] == leader);
    cluster.kill(leader);
    cluster.start_node(leader);
    watch.lines.wait_for("that it is back", |line| {
        let status = &parse(line)["status"];
        status["node"] == leader
            && status["term"].as_u64() > parse(&first)["status"]["term"].as_u64()
    });
    let times: Vec<u64> =
        watch.lines.all().iter().filter_map(|line| parse(line)["at"].as_u64()).collect();
    assert!(times.len() > 1 && times.is_sorted(), "{times:?}");
}

#[test]
fn in_json_time_goes_on_while_no_node_is_heard_from() {
    let mut cluster = Cluster::start();
    let watch =
        Node::spawn(cli_command().env("RAFT_CLUSTER", cluster.list()).args(["--json", "events"]));
    watch.lines.wait_for("a sighting", |line| line.contains("\"leader\""));
    (1..=3).for_each(|id| cluster.kill(id));
    let is_time = |at: &str| at.strip_suffix('}').is_some_and(|at| at.parse::<u64>().is_ok());
    watch.lines.wait_for("a time alone", |line| line.strip_prefix("{\"at\":").is_some_and(is_time));
}

#[test]
fn in_json_a_sighting_is_a_line() {
    let cluster = Cluster::start();
    let watch =
        Node::spawn(cli_command().env("RAFT_CLUSTER", cluster.list()).args(["--json", "events"]));
    let line = watch.lines.wait_for("a sighting", |line| line.contains("\"leader\""));
    let sighting: serde_json::Value = serde_json::from_str(&line).unwrap();
    assert!(sighting["status"]["term"].as_u64() >= Some(1), "{line}");
    assert_eq!(sighting["missed"], 0, "{line}");
}
