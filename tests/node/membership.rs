//! Membership changes, leadership transfer and graceful shutdown.

use crate::harness::{Cluster, CommandOutput, cli_command, join_command, wait_until};
use crate::load::{Load, block_on, write_enough_for_snapshot};
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::id::NodeId;
use serde_json::{Value, json};
use std::time::{Duration, Instant};

#[test]
fn joining_node_is_added_catches_up_and_becomes_a_voter() {
    let mut cluster = Cluster::start_with_size(3, 1);
    for number in 0..50 {
        assert_eq!(cluster.cli(["set", &format!("key-{number}"), "value"]).code, 0);
    }
    start_joining(&mut cluster, 4);
    let list = cluster.addresses()[..3].join(", ");
    let begin =
        ["Node 4 starting...", &format!("Cluster: [{list}]"), "[LEARNER] Waiting to be added..."];
    assert_eq!(cluster.lines(4).all(), begin);
    let address = cluster.address(4).to_owned();
    // kubeadm would take a list without the new member for proof that it needs no promotion.
    let (status, _, body) = crate::http::call(&address, "POST /v3/cluster/member/list", "", "{}");
    assert!(status == 503 && body.contains("has not joined yet"), "{status} {body}");

    let dry_run = cluster.cli(["member", "add", &address, "--dry-run"]);
    let after = "  3 voters -> 4 voters: quorum 3, can lose 1\n  All nodes are up\n";
    let dry_run_output =
        format!("Dry run (node 4 at {address}: learner, becomes a voter once caught up)\n{after}");
    let named = format!("This is the cluster at {}.\n", cluster.list());
    assert_eq!(dry_run.all(), (0, dry_run_output.as_str(), named.as_str()));
    assert_eq!(members(&cluster).len(), 3);
    let add = cluster.cli(["member", "add", &address]);
    let done = dry_run_output.replace("Dry run", "OK");
    assert_eq!(add.all(), (0, done.as_str(), ""));

    cluster.lines(4).wait_for("the promotion", |line| line == "[FOLLOWER] Promoted to voter");
    let lines = cluster.lines(4).all();
    let index = |wanted: &str| lines.iter().position(|line| line.starts_with(wanted)).unwrap();
    assert!(index("[LEARNER] Catching up... (") < index("[LEARNER] Caught up! Leader is node "));
    assert!(index("[LEARNER] Caught up!") < index("[FOLLOWER] Promoted"));
    cluster.leader();
    let set = cluster.cli(["set", "name", "Alice"]);
    assert_eq!(set.all(), (0, "OK (committed to 4/4 nodes)\n", ""));
    // The node restarts from its own data, even while its --join addresses are down.
    cluster.kill(4);
    (1..=3).for_each(|id| cluster.kill(id));
    (1..=4).rev().for_each(|id| cluster.start_node(id));
    cluster.leader();
    let get = cluster.cli(["--cluster", &address, "get", "name"]);
    assert_eq!(get.all(), (0, "Alice\n", ""));
}

#[test]
fn learner_replicates_writes_and_votes_once_promoted() {
    let mut cluster = Cluster::start_with_size(3, 1);
    start_joining(&mut cluster, 4);
    let address = cluster.address(4).to_owned();
    let add = cluster.cli(["--json", "member", "add", &address, "--learner"]);
    let add: Value = serde_json::from_str(&add.stdout).unwrap_or_else(|_| panic!("{add:?}"));
    assert_eq!((&add["quorum"], &add["can_lose"]), (&json!(2), &json!(1)));
    assert_eq!(add["after"]["learners"], json!({ "4": "stay" }));
    wait_until("all three voters have a write", || {
        cluster.cli(["set", "name", "Alice"]).stdout == "OK (committed to 3/3 nodes)\n"
    });
    wait_until("the leader sees that the learner has caught up", || {
        let leader = cluster.address(cluster.leader());
        let (_, status) = block_on(raft_kv_client::status(
            leader,
            &raft_kv_client::ConnectOptions::default(),
            Duration::from_secs(5),
        ))
        .unwrap();
        let mut followers = status.followers.iter();
        followers
            .any(|follower| follower.node == NodeId(4) && follower.match_index == status.last_index)
    });
    let status = cluster.cli(["status"]).stdout;
    assert!(status.contains("\n  Node 4: LEARNER   (log: "), "{status}");
    let list = cluster.cli(["member", "list"]).stdout;
    assert!(list.contains(&format!("  Node 4: LEARNER   {address}\n")), "{list}");
    assert!(list.ends_with("  3 voters and 1 learner: quorum 2, can lose 1\n"), "{list}");

    let promote = cluster.cli(["member", "promote", "4"]);
    let expected = "OK (node 4: voter)\n  \
                    3 voters and 1 learner -> 4 voters: quorum 3, can lose 1\n  \
                    All nodes are up\n";
    assert_eq!(promote.all(), (0, expected, ""));
    assert_eq!(cluster.cli(["set", "name", "Bob"]).stdout, "OK (committed to 4/4 nodes)\n");
    assert_rejected(&cluster, &["member", "promote", "4"], "node 4 is already a voter");
}

#[test]
fn removed_leader_steps_down_and_the_cluster_continues() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let load = Load::start(cluster.addresses());
    let remove = cluster.cli(["member", "remove", &leader.to_string()]);
    let expected = format!(
        "OK (node {leader}: removed)\n  3 voters -> 2 voters: quorum 2, can lose 0\n  \
         All nodes are up\n"
    );
    assert_eq!(remove.all(), (0, expected.as_str(), ""));
    let gone = "[LEARNER] Not a member. Waiting to be added...";
    cluster.lines(leader).wait_for("the removal", |line| line == gone);
    let status = || cluster.cli(["status"]).stdout;
    wait_until("another node is the leader", || status().contains("LEADER"));
    let line = format!("  Node {leader}: OUTSIDE   (log: ");
    assert!(status().contains(&line) && status().contains(", not a member)"), "{}", status());
    assert_eq!(members(&cluster).len(), 2);
    // The removed node is still running and must not disrupt the cluster.
    load.wait_for_requests(300);
    cluster.kill(leader);
    load.stop_and_check();
}

#[test]
fn a_voter_is_replaced_in_one_step() {
    let mut cluster = Cluster::start_with_size(3, 1);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    let leader = cluster.leader();
    let old = leader % 3 + 1;
    // The usual reason for a replacement: the node is permanently down.
    cluster.kill(old);
    start_joining(&mut cluster, 4);
    let (address, old) = (cluster.address(4).to_owned(), old.to_string());
    let replace = cluster.cli(["member", "replace", &old, &address]);
    assert_eq!((replace.code, replace.stderr.as_str()), (0, ""), "{replace:?}");
    let expected = format!("replaces node {old} once caught up)\n");
    assert!(replace.stdout.contains(&expected), "{replace:?}");
    assert!(
        replace.stdout.contains("  3 voters -> 3 voters: quorum 2, can lose 1\n"),
        "{replace:?}"
    );
    cluster.lines(4).wait_for("the promotion", |line| line == "[FOLLOWER] Promoted to voter");
    wait_until("the old voter is removed", || {
        let members = members(&cluster);
        members.len() == 3 && !members.contains(&old)
    });
    wait_until("all three voters have a write", || {
        cluster.cli(["set", "name", "Bob"]).stdout == "OK (committed to 3/3 nodes)\n"
    });
    // A client that knows only the initial members discovers the new one.
    let status = cluster.cli(["status"]).stdout;
    assert!(status.contains("  Node 4: FOLLOWER  (log: "), "{status}");
}

#[test]
fn node_started_at_a_different_address_reports_its_configured_address() {
    let mut cluster = Cluster::start_with_size(3, 1);
    cluster.leader();
    cluster.terminate(3);
    let (known, other) = (cluster.address(3).to_owned(), cluster.address(4).to_owned());
    let moved = join_command(3, cluster.address(1), &other, &cluster.data_dir(3));
    cluster.start_as(3, moved);
    let line = cluster.diagnostics(3).wait_for("the address", |line| line.contains(&known));
    assert!(line.contains(&other), "{line}");
}

/// The wiped node knows only the initial member list, which has the leader's old address.
#[test]
fn wiped_node_catches_up_from_a_leader_that_changed_address() {
    let mut cluster = Cluster::start_with_size(3, 1);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    assert_eq!(cluster.cli(["member", "remove", "3"]).code, 0);
    cluster.kill(3);
    let (new, dir) = (cluster.address(4).to_owned(), cluster.dir().join("moved"));
    cluster.start_as(3, join_command(3, cluster.address(1), &new, &dir));
    cluster.lines(3).wait_for("the waiting line", |line| line.ends_with("Waiting to be added..."));
    assert_eq!(cluster.cli(["member", "add", &new]).code, 0);
    let votes = |line: &str| line == "[FOLLOWER] Promoted to voter";
    cluster.lines(3).wait_for("the promotion", votes);
    assert_eq!(cluster.cli(["--cluster", &new, "transfer", "3"]).code, 0);

    cluster.wipe(1).unwrap();
    cluster.start_node(1);
    cluster.lines(1).wait_for("the readmission", votes);
}

#[test]
fn invalid_or_unsafe_changes_are_rejected_with_a_reason() {
    let mut cluster = Cluster::start_with_size(3, 1);
    let leader = cluster.leader();
    let (down, up) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let own = cluster.address(up).to_owned();
    assert_rejected(&cluster, &["member", "add", &own], &format!("node {up} is already a member"));
    assert_rejected(&cluster, &["member", "remove", "9"], "node 9 is not a member");
    assert_rejected(&cluster, &["transfer", "9"], "node 9 is not a voter");
    assert_rejected(&cluster, &["transfer", &leader.to_string()], "is already the leader");
    let offline = cluster.cli(["--timeout", "2", "member", "add", cluster.address(4)]);
    assert_eq!(offline.code, 5, "{offline:?}");
    assert!(offline.stderr.contains("start it first"), "{offline:?}");
    let other_cluster = Cluster::start_with_size(1, 0);
    let foreign = cluster.cli(["member", "add", other_cluster.address(1)]);
    assert_eq!(foreign.code, 9, "{foreign:?}");
    assert!(foreign.stderr.contains("wrong cluster"), "{foreign:?}");

    cluster.kill(down);
    let expected = "of 2 remaining voters only 1 would be up";
    wait_until("the leader notices that the node is down", || {
        let remove = cluster.cli(["member", "remove", &up.to_string(), "--dry-run"]);
        remove.code == 1 && remove.stderr.contains(expected)
    });
    assert_rejected(&cluster, &["member", "remove", &up.to_string()], expected);
    assert_eq!(members(&cluster).len(), 3);
    let json = cluster.cli(["--json", "member", "remove", &up.to_string()]);
    let error: Value = serde_json::from_str(&json.stderr).unwrap();
    assert_eq!(error["code"], "refused");
    assert_eq!(error["reason"], json!({ "loses_quorum": { "voters": 2, "up": 1 } }));
}

#[test]
fn address_of_another_cluster_or_member_is_refused() {
    let (cluster, other_cluster) = (Cluster::start(), Cluster::start_with_size(1, 0));
    assert_eq!(other_cluster.cli(["set", "name", "Bob"]).code, 0);
    let foreign = other_cluster.address(1);
    let voters = format!("{},{foreign}", cluster.list());
    for change in [
        &["add", foreign][..],
        &["update", "3", foreign],
        &["replace", "3", foreign],
        &["set", &voters],
    ] {
        for dry_run in [&["--dry-run"][..], &[]] {
            // A command that retried until this timeout would fail the test.
            let ran = cluster.cli([&["--timeout", "10m", "member"], change, dry_run].concat());
            assert!(ran.code == 9 && ran.stderr.contains(foreign), "{change:?}: {ran:?}");
        }
    }
    let body = json!({ "ID": 3, "peerURLs": [format!("http://{foreign}")] }).to_string();
    for call in ["add", "update"] {
        let request = format!("POST /v3/cluster/member/{call}");
        let (_, _, body) = crate::http::call(cluster.address(1), &request, "", &body);
        assert!(body.contains("wrong cluster"), "{call}: {body}");
    }
    let (_, port) = cluster.address(2).rsplit_once(':').unwrap();
    let host = if cluster.address(2).starts_with("localhost") { "127.0.0.1" } else { "localhost" };
    assert_rejected(&cluster, &["member", "update", "3", &format!("{host}:{port}")], "node 2");
    assert_eq!(members(&cluster).len(), 3);
}

#[test]
fn leadership_transfer_is_transparent_to_clients() {
    let cluster = Cluster::start();
    let load = Load::start(cluster.addresses());
    for round in 0..6 {
        load.wait_for_requests(100);
        let leader = cluster.leader();
        let to = leader % 3 + 1;
        // Any node will do, because the client follows the redirect to the leader.
        let contact = cluster.address(round % 3 + 1);
        let command = ["--cluster", contact, "transfer", &to.to_string()].map(str::to_owned);
        let transfer = cluster.cli(&command[..if round < 4 { 4 } else { 3 }]);
        assert_eq!((transfer.code, transfer.stderr.as_str()), (0, ""), "{transfer:?}");
        let next = cluster.leader();
        assert_ne!(next, leader);
        assert_eq!(transfer.stdout, format!("OK (node {next} is the leader)\n"));
        assert!(round >= 4 || next == to, "{transfer:?}");
    }
    load.stop_and_check();
}

#[test]
fn leader_transfers_leadership_on_sigterm() {
    let mut cluster = Cluster::start();
    let mut transfers = 0;
    for _ in 0..20 {
        let leader = cluster.leader();
        let signalled_at = Instant::now();
        let (code, lines) = cluster.terminate(leader);
        assert_eq!(code, 0);
        let is_transfer =
            |line: &String| line.starts_with("[LEADER] Transferring leadership to node ");
        let is_new_leader = |line: &String| line.starts_with("[FOLLOWER] Leader is node ");
        match lines.iter().position(is_transfer) {
            // It exits after hearing from its successor, so no election timeout is needed.
            Some(index) if lines[index..].iter().any(is_new_leader) => transfers += 1,
            // On a busy machine the successor may be too slow. The leader must have waited for it.
            Some(_) => {
                assert!(
                    signalled_at.elapsed() >= Timing::default().election_timeout_max,
                    "{lines:?}"
                );
            }
            // It lost leadership before the signal arrived.
            None => assert!(!lines.last().unwrap().starts_with("[LEADER] "), "{lines:?}"),
        }
        if transfers == 3 {
            return;
        }
        cluster.start_node(leader);
    }
    panic!("only {transfers} of 20 leaders transferred leadership");
}

#[test]
fn follower_and_single_node_exit_on_sigterm_without_a_transfer() {
    let mut alone = Cluster::start_with_size(1, 0);
    assert_eq!(alone.terminate(1).0, 0);
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    let (code, lines) = cluster.terminate(leader % 3 + 1);
    assert_eq!(code, 0);
    assert!(!lines.iter().any(|line| line.contains("Transferring leadership")), "{lines:?}");
    assert_eq!(cluster.leader(), leader);
}

#[test]
fn read_lease_is_linearizable_when_leaders_pause_or_crash() {
    let mut cluster = Cluster::prepare();
    cluster.add_flags(["--lease-reads", "5"]);
    (1..=3).for_each(|id| cluster.start_node(id));
    cluster.leader();
    let load = Load::start(cluster.addresses());
    for _ in 0..3 {
        load.wait_for_requests(300);
        let leader = cluster.leader();
        cluster.node(leader).pause();
        wait_until("another node is the leader", || {
            cluster.report()["leader"].as_u64().is_some_and(|id| id != leader)
        });
        cluster.node(leader).resume();
        let leader = cluster.leader();
        cluster.kill(leader);
        load.wait_for_requests(300);
        cluster.start_node(leader);
    }
    load.stop_and_check();
}

#[test]
fn new_node_receives_a_snapshot_while_writes_continue() {
    let mut cluster = Cluster::start_with_size(1, 1);
    write_enough_for_snapshot(&cluster.addresses()[..1]);
    wait_until("a snapshot is taken", || {
        let report = cluster.report();
        report["nodes"][0]["status"]["snapshot_index"].as_u64().is_some_and(|index| index > 500)
    });
    let load = Load::start(&cluster.addresses()[..1]);
    start_joining(&mut cluster, 2);
    let address = cluster.address(2).to_owned();
    assert_eq!(cluster.cli(["member", "add", &address]).code, 0);
    cluster.lines(2).wait_for("the promotion", |line| line == "[FOLLOWER] Promoted to voter");
    let report = cluster.report();
    let status = &report["nodes"][1]["status"];
    assert!(status["snapshot_index"].as_u64().is_some_and(|index| index > 500), "{status}");
    load.wait_for_requests(300);
    load.stop_and_check();
}

#[test]
fn member_commands_have_examples_and_validate_arguments() {
    let offline = Cluster::prepare();
    for command in ["list", "add", "promote", "remove", "replace"] {
        let help = offline.cli(["member", command, "--help"]);
        assert_eq!((help.code, help.stderr.as_str()), (0, ""));
        assert!(help.stdout.contains("Examples:"), "{}", help.stdout);
    }
    for wrong in
        [vec!["member", "add", "localhost"], vec!["member", "remove", "0"], vec!["transfer", "x"]]
    {
        let ran = offline.cli(&wrong);
        assert_eq!((ran.code, ran.stdout.as_str()), (2, ""), "{ran:?}");
    }
    let list =
        cli_command().args(["--cluster", &offline.list(), "member", "list"]).output().unwrap();
    assert_eq!(list.status.code(), Some(5));
}

/// Starts a joining node and waits until it is ready to be added.
pub(crate) fn start_joining(cluster: &mut Cluster, id: u64) {
    cluster.start_node(id);
    cluster
        .lines(id)
        .wait_for("the waiting line", |line| line == "[LEARNER] Waiting to be added...");
}

/// The member IDs that `member list` prints.
fn members(cluster: &Cluster) -> Vec<String> {
    let list = cluster.cli(["member", "list"]);
    let lines = list.stdout.lines().filter_map(|line| line.strip_prefix("  Node "));
    lines.filter_map(|line| line.split_once(':')).map(|(id, _)| id.to_owned()).collect()
}

/// Asserts that a change is rejected with exit code 1 and a message that contains `expected`.
fn assert_rejected(cluster: &Cluster, arguments: &[&str], expected: &str) {
    let ran = cluster.cli(arguments);
    assert_eq!((ran.code, ran.stdout.as_str()), (1, ""), "{arguments:?}: {ran:?}");
    assert!(ran.stderr.starts_with("error: rejected: "), "{ran:?}");
    assert!(ran.stderr.contains(expected) && ran.stderr.contains("; "), "{ran:?}");
}

#[test]
fn member_add_waits_for_a_node_that_is_starting() {
    let mut cluster = Cluster::start_with_size(1, 1);
    let mut add = cli_command();
    add.args([
        "--cluster",
        &cluster.list(),
        "--timeout",
        "30",
        "member",
        "add",
        cluster.address(2),
    ]);
    // Make the first attempt fail for certain, before the node starts.
    let placeholder = std::net::TcpListener::bind(cluster.address(2)).unwrap();
    let add = std::thread::spawn(move || CommandOutput::run(&mut add));
    drop((placeholder.accept().unwrap(), placeholder));
    cluster.start_node(2);
    let added = add.join().unwrap();
    assert_eq!(added.code, 0, "{added:?}");
}
