//! Wiped, corrupt, rolled-back and duplicated data directories. A node that lost state never acts
//! as its old incarnation. It rejoins as a new one and catches up from the leader automatically.

use crate::connections::{greet_as_peer, next_message, peer_id, start_of};
use crate::files::{copy, files, flip_a_bit, segments, write_a_few};
use crate::harness::{Cluster, CommandOutput, is_committed, join_command, wait_until};
use crate::http::call;
use crate::load::{Load, block_on, write_enough_for_snapshot};
use crate::membership::start_joining;
use crate::startup::assert_startup_error;
use futures_util::SinkExt;
use raft_kv_protocol::id::{ClusterId, Incarnation};
use raft_kv_replica::link::{Packet, PeerFrame};
use raft_kv_server::testing::Identity;
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::channel;
use std::time::Duration;
use tokio_tungstenite::tungstenite::Message;

const WAITING_LINE: &str = "[LEARNER] Waiting to be added...";
const VOTER_LINE: &str = "[FOLLOWER] Promoted to voter";

#[test]
fn joined_node_that_lost_its_data_rejoins() {
    let mut cluster = start_admitted(1);
    start_joining(&mut cluster, 4);
    write_a_few(&cluster);
    let address = cluster.address(4).to_owned();
    assert_eq!(cluster.cli(["member", "add", &address]).code, 0);
    cluster.lines(4).wait_for("the promotion", |line| line == VOTER_LINE);
    for fault in ["wiped", "corrupted"] {
        let before = incarnation_of(&cluster, 4);
        cluster.kill(4);
        match fault {
            "wiped" => fs::remove_dir_all(cluster.data_dir(4)).unwrap(),
            _ => flip_a_bit(&segments(&cluster.data_dir(4))[0]),
        }
        cluster.start_node(4);
        wait_for_readmission(&cluster, 4, before);
    }
}

#[test]
fn node_with_corrupt_log_rejoins_and_no_acknowledged_write_is_lost() {
    let mut cluster = start_admitted(0);
    let load = Load::start(cluster.addresses());
    for id in 1..=3 {
        load.wait_for_requests(300);
        let before = incarnation_of(&cluster, id);
        cluster.kill(id);
        flip_a_bit(&segments(&cluster.data_dir(id))[0]);
        cluster.start_node(id);
        cluster.diagnostics(id).wait_for("the corruption report", |line| {
            line.contains("has a corrupt record at byte")
                && line.contains("quarantined as corrupt-*")
        });
        cluster.lines(id).wait_for("the waiting line", |line| line == WAITING_LINE);
        cluster.lines(id).wait_for("the promotion", |line| line == VOTER_LINE);
        wait_for_readmission(&cluster, id, before);
        wait_until("the quarantined files are deleted", || {
            files(&cluster.data_dir(id), "corrupt-").is_empty()
        });
    }
    load.stop_and_check();
    assert_replicas_agree(&cluster);
}

#[test]
fn corruption_of_the_last_record_of_an_idle_log_is_detected() {
    let mut cluster = start_admitted(0);
    write_a_few(&cluster);
    let dir = cluster.data_dir(1);
    let is_value = |bytes: &[u8]| bytes.iter().all(|byte| *byte == b'x');
    let mut last = 0;
    wait_until("a sync marker follows the last write", || {
        let bytes = fs::read(&segments(&dir)[0]).unwrap();
        last = bytes.windows(1_000).rposition(is_value).unwrap() + 999;
        // The record ends within 32 bytes of the value, and a sync marker extends past that.
        bytes[last + 32..].iter().any(|byte| *byte != 0)
    });
    let before = incarnation_of(&cluster, 1);
    cluster.kill(1);
    let mut bytes = fs::read(&segments(&dir)[0]).unwrap();
    bytes[last] ^= 1;
    fs::write(&segments(&dir)[0], bytes).unwrap();
    cluster.start_node(1);
    cluster
        .diagnostics(1)
        .wait_for("the corruption report", |line| line.contains("has a corrupt record at byte"));
    wait_for_readmission(&cluster, 1, before);
}

#[test]
fn node_with_corrupt_or_missing_identity_file_is_identified_by_its_log_and_rejoins() {
    let mut cluster = start_admitted(1);
    write_a_few(&cluster);
    for (id, fault) in [(1, "flip"), (2, "remove")] {
        let before = incarnation_of(&cluster, id);
        cluster.kill(id);
        let identity = cluster.data_dir(id).join("member/identity");
        match fault {
            "flip" => flip_a_bit(&identity),
            _ => fs::remove_file(&identity).unwrap(),
        }
        // The log's header still prevents another node from using the directory.
        let (join, own) = (cluster.address(3), cluster.address(4));
        let other = &mut join_command(4, join, own, &cluster.data_dir(id));
        assert_startup_error(
            &CommandOutput::run(other),
            9,
            &format!("belongs to node {id}, not node 4"),
        );
        cluster.start_node(id);
        cluster
            .diagnostics(id)
            .wait_for("the corruption report", |line| line.contains("identity file"));
        wait_for_readmission(&cluster, id, before);
    }
    assert_replicas_agree(&cluster);
}

#[test]
fn empty_node_with_no_bootstrap_serves_nothing_until_it_is_resynced() {
    let mut cluster = Cluster::start_with_size(1, 2);
    assert_eq!(cluster.cli(["set", "name", "Alice"]).code, 0);
    for id in [2, 3] {
        start_joining(&mut cluster, id);
        assert_eq!(cluster.cli(["member", "add", cluster.address(id)]).code, 0);
        wait_until("the new node is ready", || readiness(&cluster, id).0 == 200);
    }
    wait_until("node 2 knows of node 3's vote", || {
        let list = cluster.cli(["--cluster", cluster.address(2), "member", "list"]);
        list.stdout.matches("VOTER").count() == 3
    });
    (1..=3).for_each(|id| cluster.kill(id));
    fs::remove_dir_all(cluster.data_dir(1)).unwrap();
    cluster.add_flags(["--no-bootstrap"]);
    cluster.start_node(1);
    cluster.lines(1).wait_for("the waiting line", |line| line == WAITING_LINE);
    let local = cluster.cli(["--timeout", "1", "get", "name", "--local"]);
    assert_eq!((local.code, local.stdout.as_str()), (5, ""), "{local:?}");
    let unready = readiness(&cluster, 1);
    assert!(unready.0 == 503 && unready.1.contains("not_admitted"), "{unready:?}");

    [2, 3].into_iter().for_each(|id| cluster.start_node(id));
    wait_until("node 1 is ready", || readiness(&cluster, 1).0 == 200);
    // Ready means that another node can go.
    cluster.kill(2);
    assert_eq!(cluster.cli(["get", "name", "--local"]).stdout, "Alice\n");
    assert_eq!(cluster.cli(["--timeout", "60", "set", "name", "Bob"]).code, 0);
}

fn readiness(cluster: &Cluster, id: u64) -> (u16, String) {
    let (status, _, body) = call(cluster.address(id), "GET /readyz", "", "");
    (status, body)
}

/// Returns a cluster in which node 1 is down and its data directory was restored from a backup
/// taken before its last start. Also returns node 1's incarnation.
fn cluster_with_stale_directory() -> (Cluster, Incarnation) {
    let mut cluster = start_admitted(0);
    write_a_few(&cluster);
    let (dir, backup) = (cluster.data_dir(1), cluster.dir().join("backup"));
    cluster.kill(1);
    copy(&dir, &backup);
    cluster.start_node(1);
    // The other nodes can detect the stale copy only if they have seen this later start.
    cluster.leader();
    write_a_few(&cluster);
    let before = incarnation_of(&cluster, 1);
    cluster.kill(1);
    fs::remove_dir_all(&dir).unwrap();
    fs::rename(&backup, &dir).unwrap();
    (cluster, before)
}

#[test]
fn originals_that_return_after_a_move_keep_serving_and_report_the_lost_writes() {
    let mut cluster = start_admitted(0);
    wait_until("the alarm is available", || {
        cluster.report()["nodes"][0]["status"]["store"]["cluster_version"].as_u64() >= Some(4)
    });
    let originals = [1, 2, 3].map(|id| cluster.data_dir(id));
    (1..=3).for_each(|id| cluster.kill(id));
    for (id, original) in (1..).zip(&originals) {
        let moved = cluster.dir().join(format!("moved-{id}"));
        copy(original, &moved);
        cluster.set_data_dir(id, moved);
        cluster.start_node(id);
    }
    cluster.wait_until_ready();
    assert!(is_committed(&cluster.cli(["set", "precious", "1"])));
    write_a_few(&cluster);
    (1..=3).for_each(|id| cluster.kill(id));
    for id in [2, 3] {
        cluster.set_data_dir(id, originals[id as usize - 1].clone());
        cluster.start_node(id);
    }
    cluster.wait_until_ready();
    assert!(is_committed(&cluster.cli(["set", "later", "1"])));

    cluster.start_node(1);
    wait_until("the alarm", || cluster.cli(["alarm", "list"]).stdout == "LOST_WRITES for node 1\n");
}

/// Waits until node 1 has reported its old copy and is confirmed, as the same incarnation.
fn wait_for_confirmation(cluster: &Cluster, before: Incarnation) {
    cluster.diagnostics(1).wait_for("the report", |line| line.contains("unconfirmed"));
    cluster.diagnostics(1).wait_for("the confirmation", |line| line.contains("is confirmed"));
    assert_eq!(incarnation_of(cluster, 1), before);
}

#[test]
fn stale_data_directory_is_detected_at_startup() {
    let (mut cluster, before) = cluster_with_stale_directory();
    cluster.start_node(1);
    wait_for_confirmation(&cluster, before);
    assert_replicas_agree(&cluster);
}

#[test]
fn duplicate_node_id_is_rejected_without_writing_while_the_original_is_alive() {
    let mut cluster = Cluster::prepare();
    for id in [1, 3] {
        cluster.permit_bootstrap(id);
        cluster.start_node(id);
    }
    cluster.leader();
    // Another node 2 is already connected.
    let first = DuplicateNode::start(&cluster);
    assert_startup_error(
        &CommandOutput::run(&mut cluster.command(2)),
        9,
        "another process is already connected as node 2",
    );
    assert!(!cluster.data_dir(2).exists());
    // It hangs: its connections stay open but carry no traffic.
    first.hang();
    cluster.start_node(2);
    cluster.leader();
    assert!(is_committed(&cluster.cli(["set", "a", "b"])));
}

#[test]
fn corruption_on_a_majority_stops_the_cluster_and_is_reported() {
    let mut cluster = start_admitted(0);
    write_a_few(&cluster);
    (1..=3).for_each(|id| cluster.kill(id));
    for id in [1, 2] {
        flip_a_bit(&segments(&cluster.data_dir(id))[0]);
    }
    // Start the intact node first, so that the others learn at once that a cluster existed.
    [3, 1, 2].into_iter().for_each(|id| cluster.start_node(id));
    let line =
        cluster.diagnostics(3).wait_for("the lost quorum", |line| line.contains("Z error: "));
    assert!(line.contains("nodes 1 and 2 lost their data"), "{line}");
    assert!(line.contains("; "), "{line}");
    let set = cluster.cli(["--timeout", "1", "set", "name", "Alice"]);
    // On a busy machine the rejection may not arrive in time, leaving the outcome unknown (6).
    assert!(matches!(set.code, 5 | 6) && set.stdout.is_empty(), "{set:?}");
    assert!(cluster.report()["leader"].is_null(), "{}", cluster.transcript());
    let status = cluster.cli(["status"]).stdout;
    assert!(status.contains("No quorum. 1 of 3 voters works"), "{status}");
    assert!(status.contains("Nodes 1 and 2 are running without this cluster's data"), "{status}");
    let list = cluster.cli(["--cluster", cluster.address(3), "list", "--local", "--keys-only"]);
    assert_eq!(list.all(), (0, "key\n", ""));
    assert_eq!(files(&cluster.data_dir(1), "corrupt-").len(), 2);
}

#[test]
fn sole_initial_member_with_corrupt_log_needs_join_to_recover() {
    let mut cluster = Cluster::start_with_size(1, 2);
    write_a_few(&cluster);
    for id in [2, 3] {
        start_joining(&mut cluster, id);
        let address = cluster.address(id).to_owned();
        assert_eq!(cluster.cli(["member", "add", &address]).code, 0);
        cluster.lines(id).wait_for("the promotion", |line| line == VOTER_LINE);
    }
    let before = incarnation_of(&cluster, 1);
    cluster.kill(1);
    flip_a_bit(&segments(&cluster.data_dir(1))[0]);
    assert_startup_error(
        &CommandOutput::run(&mut cluster.command(1)),
        1,
        "start it with --join and the address of one",
    );
    let command = join_command(1, cluster.address(2), cluster.address(1), &cluster.data_dir(1));
    cluster.start_as(1, command);
    wait_for_readmission(&cluster, 1, before);
    assert_replicas_agree(&cluster);
}

/// The snapshot loads in the background, so the node is already running when it finds corruption.
#[test]
fn node_with_corrupt_snapshot_rejoins_unless_it_is_the_sole_initial_member() {
    let mut cluster = Cluster::start_with_size(1, 2);
    write_enough_for_snapshot(&cluster.addresses()[..1]);
    let snapshot = |cluster: &Cluster, id| files(&cluster.data_dir(id), "snapshot-").pop();
    let is_stored = |cluster: &Cluster, id| {
        snapshot(cluster, id).is_some_and(|file| file.extension().is_some_and(|end| end == "snap"))
    };
    wait_until("a snapshot is stored", || is_stored(&cluster, 1));
    // A graceful stop logs the snapshot. After a kill the node might not depend on the file yet.
    cluster.terminate(1);
    let file = snapshot(&cluster, 1).unwrap();
    flip_a_bit(&file);
    let ran = CommandOutput::run(&mut cluster.command(1));
    let suggests_join = ran.stderr.contains("start it with --join and the address of one");
    assert!(ran.code == 1 && suggests_join, "{ran:?}");
    flip_a_bit(&file);
    cluster.start_node(1);
    cluster.wait_until_ready();
    for id in [2, 3] {
        start_joining(&mut cluster, id);
        let address = cluster.address(id).to_owned();
        assert_eq!(cluster.cli(["member", "add", &address]).code, 0);
        cluster.lines(id).wait_for("the promotion", |line| line == VOTER_LINE);
    }
    wait_until("a snapshot is stored", || is_stored(&cluster, 3));
    let before = incarnation_of(&cluster, 3);
    cluster.terminate(3);
    flip_a_bit(&snapshot(&cluster, 3).unwrap());
    cluster.start_node(3);
    cluster
        .diagnostics(3)
        .wait_for("the corruption report", |line| line.contains("corrupt snapshot"));
    wait_for_readmission(&cluster, 3, before);
}

/// Imitates another node 2 by keeping peer connections to nodes 1 and 3 alive.
struct DuplicateNode {
    is_silent: Arc<AtomicBool>,
}

impl DuplicateNode {
    fn start(cluster: &Cluster) -> Self {
        let is_silent = Arc::new(AtomicBool::new(false));
        let silent = is_silent.clone();
        let cluster_id = ClusterId::of(cluster.addresses());
        let addresses = [1, 3].map(|id| (id, cluster.address(id).to_owned()));
        // At any other address it would be a namesake, which yields to the member.
        let own = cluster.address(2).to_owned();
        let (connected, is_connected) = channel();
        std::thread::spawn(move || {
            block_on(async {
                let packet = |parts| {
                    Message::Binary(
                        PeerFrame::Packet(Packet { parts, ..Packet::default() }).encode().into(),
                    )
                };
                let mut sockets = Vec::new();
                for (id, address) in addresses {
                    let mut process = peer_id(2, id);
                    process.address.clone_from(&own);
                    let mut socket = greet_as_peer(cluster_id, &address, process.clone()).await;
                    let start = start_of(process);
                    socket.send(packet(vec![start])).await.unwrap();
                    let offer = next_message(&mut socket).await.unwrap().into_data();
                    assert!(matches!(PeerFrame::decode(&offer), Ok(PeerFrame::Packet(_))));
                    sockets.push(socket);
                }
                connected.send(()).unwrap();
                // Ping more often than a real node does, for longer than the test runs.
                for _ in 0..6_000 {
                    for socket in &mut sockets {
                        if !silent.load(Ordering::Relaxed) {
                            socket.send(packet(Vec::new())).await.unwrap();
                        }
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            });
        });
        is_connected.recv().unwrap();
        Self { is_silent }
    }

    fn hang(&self) {
        self.is_silent.store(true, Ordering::Relaxed);
    }
}

/// Starts three nodes, with addresses for `joiners` more, and waits until the configuration records
/// every incarnation. Only then can a node that lost its data be told from one that never ran.
fn start_admitted(joiners: usize) -> Cluster {
    let cluster = Cluster::start_with_size(3, joiners);
    wait_until("every node knows all incarnations", || {
        let report = cluster.report();
        let mut nodes = report["nodes"].as_array().unwrap().iter();
        nodes.all(|node| {
            let members = node["status"]["configuration"]["members"].as_object();
            members.is_some_and(|members| {
                members.values().all(|member| member["incarnation"] != Incarnation(0).to_string())
            })
        })
    });
    cluster
}

/// The incarnation in a node's identity file.
fn incarnation_of(cluster: &Cluster, id: u64) -> Incarnation {
    let file = cluster.data_dir(id).join("member/identity");
    wait_until("the directory has an identity", || file.exists());
    Identity::decode(&fs::read_to_string(file).unwrap()).unwrap().incarnation
}

/// Waits until every node lists `id` as a voter with an incarnation other than `before`.
fn wait_for_readmission(cluster: &Cluster, id: u64, before: Incarnation) {
    wait_until("the new incarnation is a voter on all nodes", || {
        let report = cluster.report();
        let now = incarnation_of(cluster, id);
        if now == before {
            return false;
        }
        let nodes = report["nodes"].as_array().unwrap();
        nodes.iter().all(|node| {
            let configuration = &node["status"]["configuration"];
            let member = &configuration["members"][id.to_string()];
            let voters = configuration["voters"].as_array();
            voters.is_some_and(|voters| voters.iter().any(|voter| *voter == id))
                && member["incarnation"] == now.to_string()
        })
    });
    cluster.leader();
}

/// Asserts that a write reaches all three nodes and that they list the same keys and values.
fn assert_replicas_agree(cluster: &Cluster) {
    wait_until("all three have a write", || {
        cluster.cli(["set", "name", "Alice"]).stdout == "OK (committed to 3/3 nodes)\n"
    });
    let list = cluster.cli(["list"]);
    for id in 1..=3 {
        let actual = cluster.cli(["--cluster", cluster.address(id), "list"]);
        assert_eq!(actual.all(), list.all(), "node {id}");
    }
}
