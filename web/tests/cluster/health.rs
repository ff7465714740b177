//! The banner reports every outage, and no false alarm.

use crate::cluster::support::{health_of, record, run, statuses};
use raft_kv_admin::health::{Failure, Health, Level, Observer};
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Term};
use raft_kv_protocol::request::{StateCheckResult, Status};
use raft_kv_protocol::telemetry::bundle::{Diagnostics, NodeSettings};
use raft_kv_protocol::time::UnixTime;
use std::time::Duration;

/// Repeats the same statuses for `seconds`.
fn listen(observer: &mut Observer, statuses: &[Status], seconds: u32) {
    for _ in 0..4 * seconds {
        observer.advance(Duration::from_millis(250));
        statuses.iter().for_each(|status| observer.add(status.clone()));
    }
}

fn title(observer: &Observer) -> Option<String> {
    Some(Health::of(&observer.state()?, UnixTime(0))?.title)
}

fn healthy() -> (Observer, Vec<Status>) {
    let (mut observer, statuses) = (Observer::of_statuses(), statuses(&run("", 6)));
    listen(&mut observer, &statuses, 3);
    assert_eq!(title(&observer).unwrap(), "Healthy");
    (observer, statuses)
}

#[test]
fn banner_is_red_exactly_if_writes_fail_and_invents_no_fault() {
    // Restarting a running node does nothing.
    const FAULTS: [&str; 5] = ["restart-N", "crash-N", "split-N", "slowdisk-N-60000000", "full-N"];
    let mut wrong = Vec::new();
    for number in 0..FAULTS.len().pow(3) {
        let faults = [1, 2, 3].map(|node| {
            let fault = FAULTS[number / FAULTS.len().pow(node - 1) % FAULTS.len()];
            format!("6000000-{}", fault.replace('N', &node.to_string()))
        });
        let faults = faults.join("~");
        let run = run(&format!("{faults}~6000000-set-x-1~20000000-set-x-2"), 45);
        if statuses(&run).is_empty() {
            continue;
        }
        let is_written = run.sim().history().iter().filter(|it| it.result.is_some()).count() == 2;
        let expected = match number {
            0 => Level::Ok,
            _ if is_written => Level::Fail,
            _ => Level::Critical,
        };
        let health = health_of(&record(&run));
        let invents = |text, fault| health.detail.contains(text) && !faults.contains(fault);
        if health.level != expected || invents("network", "split") || invents("unreach", "crash") {
            wrong.push(format!("{faults}: {health:?}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn each_fault_is_named() {
    const DEGRADED: &str = "Degraded: cannot lose another node";
    let crash_and_wipe = "6000000-crash-1~6000000-wipe-2~7000000-restart-2";
    for (commands, title, detail) in [
        ("6000000-crash-1", DEGRADED, "Node 1 is unreachable;"),
        ("6000000-cut-2-1", DEGRADED, "Node 2 is running but cut off"),
        ("6000000-full-3~7000000-set-x-1", DEGRADED, "The disk is full on node 3"),
        ("6000000-crash-1~6000000-crash-3", "No quorum", "Nodes 1 and 3 are unreachable;"),
        (crash_and_wipe, "No quorum", "node 2 is running without this cluster's data"),
        ("6000000-wipe-2~7000000-restart-2", "Healthy", "can lose 1 node"),
        ("6000000-remove-3~12000000-crash-3", "Healthy", "needs 3 voters"),
    ] {
        let health = health_of(&record(&run(commands, 30)));
        assert!(health.title == title && health.detail.contains(detail), "{commands}: {health:?}");
    }
}

#[test]
fn nodes_that_only_the_page_has_lost_are_neither_healthy_nor_failed() {
    for reachable in 0..3 {
        let (mut observer, statuses) = healthy();
        listen(&mut observer, &statuses[reachable..=reachable], 20);
        assert_eq!(title(&observer).unwrap(), "Health unknown");
    }
}

#[test]
fn follower_reveals_a_failed_peer_if_the_page_cannot_reach_the_leader() {
    let (mut observer, statuses) = healthy();
    listen(&mut observer, &statuses[1..2], 5);
    observer.disconnect(NodeId(3), Some(Failure::Unreachable("refused".to_owned())));
    let health = Health::of(&observer.state().unwrap(), UnixTime(0)).unwrap();
    assert!(health.detail.starts_with("Node 3 is unreachable;"), "{health:?}");
}

#[test]
fn sleep_blames_no_node_and_silence_is_not_a_lost_quorum() {
    let (mut observer, _) = healthy();
    observer.advance(Duration::from_secs(3_600));
    assert_eq!(title(&observer).unwrap(), "Healthy");
    listen(&mut observer, &[], 3);
    assert_eq!(title(&observer), None);
}

#[test]
fn short_election_seen_from_one_node_is_not_a_lost_quorum() {
    let (mut observer, mut statuses) = healthy();
    [1, 3].into_iter().for_each(|id| observer.disconnect(NodeId(id), None));
    statuses[1].leader = None;
    listen(&mut observer, &statuses[1..2], 1);
    assert_eq!(title(&observer).unwrap(), "No leader");
    listen(&mut observer, &statuses[1..2], 1);
    assert_eq!(title(&observer).unwrap(), "No quorum");
}

#[test]
fn new_leader_that_the_page_sees_alone_has_time_to_contact_its_followers() {
    let (mut observer, mut statuses) = healthy();
    [2, 3].into_iter().for_each(|id| observer.disconnect(NodeId(id), None));
    statuses[0].term = Term(2);
    statuses[0].followers.iter_mut().for_each(|follower| follower.last_contact_ms = None);
    listen(&mut observer, &statuses[..1], 1);
    assert_eq!(title(&observer).unwrap(), "No leader");
    listen(&mut observer, &statuses[..1], 1);
    assert_eq!(title(&observer).unwrap(), "No quorum");
}

#[test]
fn slow_heartbeats_are_judged_by_the_election_timeout() {
    let (mut observer, mut statuses) = healthy();
    statuses[0].followers[0].last_contact_ms = Some(3_000);
    listen(&mut observer, &statuses, 20);
    assert!(title(&observer).unwrap().starts_with("Degraded"));
    let settings = NodeSettings { election_timeout_ms: 10_000, ..NodeSettings::default() };
    let diagnostics = Diagnostics { settings, ..Diagnostics::default() };
    observer.set_diagnostics(NodeId(1), Some((diagnostics, Default::default())));
    assert_eq!(title(&observer).unwrap(), "Healthy");
}

#[test]
fn alarms_and_stalls_replace_the_title() {
    let title_after = |change: fn(&mut Status)| {
        let (mut observer, mut statuses) = healthy();
        statuses[0].store.quota_bytes = Some(100);
        statuses[0].store.nearest_limit = Limit::Quota;
        change(&mut statuses[0]);
        listen(&mut observer, &statuses, 10);
        title(&observer).unwrap()
    };
    assert_eq!(title_after(|it| it.store.used_bytes = 81), "The store is nearly full");
    assert_eq!(title_after(|it| it.store.used_bytes = 100), "Alarm: the store is full");
    assert_eq!(title_after(|it| it.last_index = Index(9)), "Writes are stalled");
    let differs = title_after(|it| {
        it.state_check.result = StateCheckResult::NoMajority;
        it.state_check.suspects = vec![NodeId(1), NodeId(2)];
    });
    assert_eq!(differs, "Alarm: the nodes' data differs");
}

#[test]
fn restored_cluster_replaces_one_with_a_higher_term() {
    let (mut observer, mut restored) = healthy();
    listen(&mut observer, &statuses(&run("6000000-transfer-3", 12)), 1);
    restored.iter_mut().for_each(|it| it.configuration.cluster_incarnation = Incarnation(77));
    listen(&mut observer, &restored[..2], 3);
    assert_eq!(observer.state().unwrap().leader, Some(NodeId(1)));
}

#[test]
fn lag_counts_committed_entries_that_are_not_on_disk() {
    let recording = record(&run("6000000-slowdisk-2-60000000~6500000-set-x-1", 12));
    let members = recording.observer.state().unwrap().members;
    assert_eq!(members.iter().map(|it| it.lag.unwrap()).collect::<Vec<_>>(), [0, 1, 0]);
}
