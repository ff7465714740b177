//! The README's three-terminal transcript, checked line by line.

use crate::harness::{Cluster, WAIT_TIMEOUT, wait_until};
use crate::load::{block_on, set};
use raft_kv_client::Client;
use std::collections::HashSet;

#[test]
fn three_nodes_elect_serve_survive_kill_9_and_catch_up() {
    let mut cluster = Cluster::prepare();
    for id in 1..=3 {
        cluster.start_node(id);
    }
    for id in 1..=3 {
        cluster.lines(id).wait_for("the third line", |line| line.starts_with("[FOLLOWER]"));
        let lines = cluster.lines(id).all();
        assert_eq!(lines[0], format!("Node {id} starting..."));
        assert_eq!(lines[1], format!("Cluster: [{}]", cluster.addresses().join(", ")));
        assert_eq!(lines[2], "[FOLLOWER] Waiting for leader...");
    }
    cluster.wait_until_ready();
    let first = cluster.leader();
    let term = wait_for_elected_line(&cluster, first);
    wait_for_leader_lines(&cluster, first);

    let set_name = cluster.cli(["set", "name", "Alice"]);
    assert_eq!(set_name.all(), (0, "OK (committed to 3/3 nodes)\n", ""));
    let get_name = cluster.cli(["get", "name"]);
    assert_eq!(get_name.all(), (0, "Alice\n", ""));

    cluster.kill(first);
    let second = cluster.leader();
    assert_ne!(second, first);
    assert!(wait_for_elected_line(&cluster, second) > term);
    wait_for_leader_lines(&cluster, second);

    // The first address is the dead node's, so the client reports which node responded instead.
    let mut ids = vec![first];
    ids.extend(cluster.running());
    let list: Vec<&str> = ids.iter().map(|id| cluster.address(*id)).collect();
    let get_name = cluster.cli(["--cluster", &list.join(","), "get", "name"]);
    assert_eq!(get_name.all(), (0, "Alice\n", format!(" (from node {})\n", ids[1]).as_str()));
    let set_name = cluster.cli(["set", "name", "Bob"]);
    assert_eq!(set_name.all(), (0, "OK (committed to 2/3 nodes)\n", ""));
    cluster.wait_until_ready();
    let status = cluster.cli(["status"]);
    assert!(status.code == 0 && status.stderr.contains("cannot lose another node"), "{status:?}");
    let down = format!("  Node {first}: DOWN      (unreachable)\n");
    assert!(status.stdout.contains(&down), "{status:?}");

    block_on(async {
        let client = Client::new(cluster.running_addresses(), WAIT_TIMEOUT);
        for number in 0..100 {
            set(&client, &format!("key-{number}"), "value").await.unwrap();
        }
    });
    cluster.start_node(first);
    let behind = cluster.lines(first).wait_for("the start of the catch-up", |line| {
        line.starts_with("[FOLLOWER] Catching up... (")
    });
    let entries = behind.strip_prefix("[FOLLOWER] Catching up... (").unwrap();
    let entries: u64 = entries.strip_suffix(" log entries)").unwrap().parse().unwrap();
    assert!(entries >= 100, "{behind}");
    let leader = cluster.leader();
    cluster.lines(first).wait_for("the end of the catch-up", |line| {
        line == format!("[FOLLOWER] Caught up! Leader is node {leader}")
    });

    // A failure shows each distinct output.
    let mut seen = HashSet::new();
    // Every node learns the commit index with the leader's next message.
    wait_until("all nodes show the same log", || {
        let report = cluster.report();
        let index = report["commit_index"].as_u64().unwrap();
        let roles = (1..=3).map(|id| {
            if id == leader {
                format!("  Node {id}: LEADER    (log: {index} entries) *\n")
            } else {
                format!("  Node {id}: FOLLOWER  (log: {index} entries)\n")
            }
        });
        let roles: String = roles.collect();
        let expected =
            format!("Cluster Status:\n{roles}  Commit index: {index}\n  Last applied: {index}\n");
        let status = cluster.cli(["status"]);
        let printed = format!("{status:?}");
        if seen.insert(printed.clone()) {
            println!("{printed}");
        }
        // On a busy machine, fsyncs can really be slow, and that warning outlasts this wait.
        let is_healthy = status.stderr.is_empty() || status.stderr.starts_with("  Slow disk on ");
        status.code == 0 && status.stdout == expected && is_healthy
    });
}

fn wait_for_elected_line(cluster: &Cluster, leader: u64) -> u64 {
    let line = cluster
        .lines(leader)
        .wait_for("the election", |line| line.starts_with("[LEADER] Elected! Term: "));
    let term: u64 = line.strip_prefix("[LEADER] Elected! Term: ").unwrap().parse().unwrap();
    let candidate = format!("[CANDIDATE] Starting election for term {term}");
    assert!(cluster.lines(leader).all().contains(&candidate), "{}", cluster.transcript());
    term
}

fn wait_for_leader_lines(cluster: &Cluster, leader: u64) {
    let expected = format!("[FOLLOWER] Leader is node {leader}");
    for id in cluster.running().into_iter().filter(|id| *id != leader) {
        cluster.lines(id).wait_for("the new leader", |line| line == expected);
    }
}
