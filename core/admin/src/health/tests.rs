use super::*;
use raft_kv_protocol::announcement::{ForeignNode, LastWrite, Relation};
use raft_kv_protocol::api::{Alarm, BackupRecord, Backups};
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::id::{ClusterId, Incarnation, Index, Revision, Term};
use raft_kv_protocol::raft::{Configuration, DiskHealth, Member, NotReady, RoleName};
use raft_kv_protocol::request::{FollowerStatus, Status, StoreStatus};
use raft_kv_protocol::telemetry::bundle::{
    CertificateStatus, ClockOffset, Diagnostics, NodeReport, NodeSettings, PeerStatus,
};
use raft_kv_protocol::telemetry::mass_delete::MassDelete;
use raft_kv_protocol::telemetry::node_history::Latency;
use std::time::Duration;

const DAY_US: u64 = 86_400_000_000;
const NOW: UnixTime = UnixTime(9 * DAY_US);

fn backup_of_age(minutes: u64) -> Option<BackupRecord> {
    let time = NOW - Duration::from_mins(minutes);
    Some(BackupRecord { index: Index(9), revision: Default::default(), time, is_continuous: true })
}

/// The report of a healthy node with TLS, in a cluster of `size` voters.
fn healthy(id: u64, size: u64) -> NodeReport {
    let member =
        |id| Member { id: NodeId(id), address: format!("db{id}:1"), incarnation: Incarnation(id) };
    let follower =
        |id| FollowerStatus { node: NodeId(id), match_index: Index(9), last_contact_ms: Some(10) };
    let status = Status {
        full_disk: None,
        node: NodeId(id),
        role: if id == 1 { RoleName::Leader } else { RoleName::Follower },
        term: Term(1),
        leader: Some(NodeId(1)),
        last_index: Index(9),
        durable_index: Index(9),
        commit_index: Index(9),
        applied_index: Index(9),
        snapshot_index: Index(0),
        keys: 1,
        store: StoreStatus { used_bytes: 80, quota_bytes: Some(100), ..StoreStatus::default() },
        disk: DiskHealth::Healthy,
        configuration: Configuration::initial(&(1..=size).map(member).collect::<Vec<_>>()),
        followers: (2..=size).filter(|_| id == 1).map(follower).collect(),
        configuration_index: Index(1),
        not_ready: Vec::new(),
        state_check: Default::default(),
        alarms: Vec::new(),
        backups: Backups { single: None, continuous: backup_of_age(1) },
        txn_limits: Default::default(),
        first_cluster: Default::default(),
        wall_time_lead_seconds: 0,
        undo: None,
        waits: Default::default(),
        resources: Default::default(),
    };
    let (name, expires_at) = ("node".to_owned(), UnixTime(90 * DAY_US));
    let diagnostics = Diagnostics {
        settings: NodeSettings {
            has_tls: true,
            election_timeout_ms: 300,
            heartbeat_interval_ms: 50,
            ..NodeSettings::default()
        },
        peers: vec![PeerStatus { node: NodeId(id % 2 + 1), is_up: true, round_trip_us: Some(900) }],
        certificates: vec![CertificateStatus { name, expires_at, is_due_for_renewal: false }],
        ..Diagnostics::default()
    };
    NodeReport {
        node: NodeId(id),
        status: Some(status),
        diagnostics: Some(diagnostics),
        clock: Some(ClockOffset::default()),
        ..NodeReport::default()
    }
}

fn fsyncs(count: u64, p50_ms: u64, p99_ms: u64) -> Option<Latency> {
    Some(Latency { count, p50_us: p50_ms * 1_000, p99_us: p99_ms * 1_000 })
}

fn cluster(size: u64) -> Vec<NodeReport> {
    (1..=size).map(|id| healthy(id, size)).collect()
}

/// Repeats the reports until the verdict is settled, as `raft-cli` does. Returns the verdict and
/// the number of repeats. A node without a status is unreachable, or has refused with its error.
fn judge(nodes: &[NodeReport]) -> (Health, usize) {
    let mut observer = Observer::default();
    for repeats in 0..100 {
        for NodeReport { node, error, status, diagnostics, clock, .. } in nodes.iter().cloned() {
            observer.set_diagnostics(node, diagnostics.zip(clock));
            let failure = error.map_or(Failure::Unreachable(String::new()), Failure::Refused);
            match status {
                Some(status) => observer.add(status),
                None => observer.disconnect(node, Some(failure)),
            }
        }
        let state = observer.state().unwrap();
        if state.is_settled {
            return (Health::of(&state, NOW).unwrap(), repeats);
        }
        observer.advance(Duration::from_millis(100));
    }
    panic!("the verdict does not settle");
}

fn names(health: &Health) -> String {
    let problems = health.checks.iter().filter(|(_, finding)| finding.level != Level::Ok);
    let names = problems.map(|(check, it)| format!("{:?} {check}", it.level).to_lowercase());
    names.collect::<Vec<_>>().join(", ")
}

/// The checks that do not pass after `change` is made to node 1 of `size`.
fn problems(size: u64, change: impl FnOnce(&mut NodeReport)) -> String {
    let mut nodes = cluster(size);
    change(&mut nodes[0]);
    names(&judge(&nodes).0)
}

/// The verdict when node 2 of `size` does not report, and was last heard by its leader `ms` ago.
fn without_node_2(size: u64, error: Option<&str>, ms: u64) -> Health {
    let mut nodes = cluster(size);
    nodes[0].status.as_mut().unwrap().followers[0].last_contact_ms = Some(ms);
    nodes[1] = NodeReport { node: NodeId(2), error: error.map(Into::into), ..Default::default() };
    judge(&nodes).0
}

#[test]
fn healthy_cluster_is_judged_at_once() {
    let (health, repeats) = judge(&cluster(3));
    assert_eq!((health.level, &*health.title, repeats), (Level::Ok, "Healthy", 0));
    assert_eq!(health.detail, "Node 1 is the leader of term 1. The cluster can lose 1 node.");
    let (single, _) = judge(&cluster(1));
    assert_eq!((single.level, &*names(&single)), (Level::Ok, "advice quorum"));
}

#[test]
fn lost_voter_fails_only_if_it_was_the_last_spare() {
    assert_eq!(names(&without_node_2(3, None, 400)), "fail quorum, warn nodes");
    assert_eq!(names(&without_node_2(5, None, 400)), "warn quorum, warn nodes");
    assert_eq!(without_node_2(5, None, 400).title, "Degraded: can lose 1 more node");
}

#[test]
fn member_that_only_its_leader_hears_is_unknown() {
    for error in [None, Some("overloaded")] {
        let health = without_node_2(3, error, 10);
        assert_eq!((health.level, &*health.title), (Level::Unknown, "Health unknown"));
        assert!(health.detail.starts_with("Node 2 is not reporting"), "{health:?}");
        let (_, disk) = health.checks.iter().find(|(name, _)| *name == "disk").unwrap();
        assert!(disk.found.ends_with("(without node 2)"), "{disk:?}");
    }
    assert_eq!(problems(3, |it| it.diagnostics = None), "unknown nodes");
}

#[test]
fn verdict_has_the_level_of_the_worst_check_and_names_the_node() {
    let mut nodes = cluster(5);
    nodes[2].diagnostics.as_mut().unwrap().recent.fsync = fsyncs(9, 450, 450);
    nodes[0].status.as_mut().unwrap().store.used_bytes = 81;
    let (health, _) = judge(&nodes);
    assert_eq!((health.level, &*health.title), (Level::Fail, "Slow disk on node 3"));
    assert!(health.detail.contains("The store uses 81 %"), "{health:?}");
}

#[test]
fn voter_that_is_not_ready_takes_the_margin_but_not_the_quorum() {
    let mut nodes = cluster(3);
    for node in &mut nodes[1..] {
        node.status.as_mut().unwrap().not_ready = vec![NotReady::CatchingUp];
    }
    assert_eq!(names(&judge(&nodes).0), "fail quorum, warn nodes");
}

#[test]
fn commit_that_outlasts_the_observer_is_not_healthy() {
    let mut status = healthy(1, 1).status.unwrap();
    status.last_index = Index(10);
    let mut observer = Observer::of_statuses();
    observer.add(status);
    observer.time_out();
    let health = Health::of(&observer.state().unwrap(), NOW).unwrap();
    assert_eq!((health.level, &*health.title), (Level::Fail, "Writes may be stalled"));
}

#[test]
fn follower_that_its_leader_does_not_hear_is_cut_off() {
    let silence = |it: &mut NodeReport| {
        it.status.as_mut().unwrap().followers[0].last_contact_ms = Some(9_000);
    };
    assert_eq!(problems(3, silence), "fail quorum, warn nodes");
}

#[test]
fn each_problem_is_found_by_its_own_check() {
    let status = |change: fn(&mut Status)| problems(3, |it| change(it.status.as_mut().unwrap()));
    assert_eq!(status(|it| it.store.used_bytes = 81), "warn quota");
    assert_eq!(status(|it| it.store.used_bytes = 100), "critical writes, critical quota");
    assert_eq!(status(|it| it.store.history_cut_to_seconds = Some(9)), "warn history");
    assert_eq!(status(|it| it.applied_index = Index(8)), "fail quorum, fail nodes");
    assert_eq!(status(|it| it.wall_time_lead_seconds = 99), "warn clocks");
    assert_eq!(status(|it| it.disk = DiskHealth::Hung), "fail quorum, fail disk");
    assert_eq!(status(|it| it.last_index = Index(10)), "critical quorum, critical writes");
    assert_eq!(status(|it| it.resources.connections = 1), "warn connections");
    assert_eq!(status(|it| it.store.values.corrupt_files = 1), "fail values");
    assert_eq!(status(|it| it.store.values.has_corrupt_journal = true), "fail values");

    let node =
        |change: fn(&mut Diagnostics)| problems(3, |it| change(it.diagnostics.as_mut().unwrap()));
    assert_eq!(node(|it| it.recent.fsync = fsyncs(9, 2, 200)), "warn disk");
    assert_eq!(node(|it| it.recent.fsync = fsyncs(9, 400, 400)), "fail disk");
    assert_eq!(node(|it| it.recent.fsync = fsyncs(1, 400, 400)), "");
    assert_eq!(node(|it| it.recent.failovers = (1..=5).map(Term).collect()), "");
    assert_eq!(node(|it| it.recent.failovers = (1..=6).map(Term).collect()), "warn elections");
    assert_eq!(node(|it| it.peers[0].is_up = false), "warn network");
    assert_eq!(node(|it| it.peers[0].round_trip_us = Some(80_000)), "warn network");
    assert_eq!(node(|it| it.peers[0].round_trip_us = Some(200_000)), "fail network");
    assert_eq!(node(|it| it.settings.heartbeat_interval_ms = 200), "fail timeouts");
    assert_eq!(node(|it| it.settings.version = "9".to_owned()), "warn versions");
    assert_eq!(node(|it| it.certificates[0].is_due_for_renewal = true), "warn certificates");
    assert_eq!(node(|it| it.now = UnixTime(91 * DAY_US)), "fail certificates");
    assert_eq!(node(|it| it.settings.has_tls = false), "fail ports");
    assert_eq!(node(|it| (it.settings.has_tls, it.settings.is_loopback_only) = (false, true)), "");
    assert_eq!(node(|it| it.settings.allow_anonymous = true), "fail ports");
    assert_eq!(node(|it| (it.settings.allow_anonymous, it.is_auth_enabled) = (true, true)), "");
}

#[test]
fn single_backups_excuse_only_an_archiver_that_is_long_gone() {
    const WEEK: u64 = 7 * 24 * 60;
    for (single, continuous, expected) in [
        (None, None, "advice backup"),
        (Some(600), None, ""),
        (Some(WEEK), None, "advice backup"),
        (Some(WEEK), Some(2), ""),
        (Some(1), Some(6), "warn backup"),
        (Some(1), Some(WEEK), ""),
    ] {
        let [single, continuous] = [single, continuous].map(|age| age.and_then(backup_of_age));
        let change = |it: &mut NodeReport| {
            it.status.as_mut().unwrap().backups = Backups { single, continuous };
        };
        assert_eq!(problems(3, change), expected);
    }
}

#[test]
fn slow_response_is_not_taken_for_clock_skew() {
    let offset = |error_us| {
        problems(3, |it| it.clock = Some(ClockOffset { ahead_us: -3_000_000, error_us }))
    };
    assert_eq!(offset(1_000), "warn clocks");
    assert_eq!(offset(2_500_000), "");
}

#[test]
fn only_a_crash_loop_among_the_incidents_changes_the_verdict() {
    let mut nodes = cluster(3);
    let recent = &mut nodes[0].diagnostics.as_mut().unwrap().recent;
    let delete = MassDelete { since: Default::default(), before: 301, lost: 300 };
    (recent.mass_delete, recent.restored_at, recent.crashes) = (Some((NOW, delete)), Some(NOW), 1);
    let (health, _) = judge(&nodes);
    assert_eq!((&*health.title, &*names(&health)), ("Healthy", "advice incidents"));
    nodes[2].diagnostics.as_mut().unwrap().recent.crashes = 6;
    let (health, _) = judge(&nodes);
    assert_eq!(health.title, "Node 3 keeps crashing");
    for words in ["crashed 6 times", "300 of 301 keys", "restored from a backup"] {
        assert!(health.detail.contains(words), "{health:?}");
    }
}

#[test]
fn leader_that_is_slow_for_all_followers_is_named_with_one_remedy() {
    let mut nodes = cluster(3);
    for (node, round_trip_us) in nodes[1..].iter_mut().zip([Some(170_000), Some(190_000)]) {
        let leader = PeerStatus { node: NodeId(1), is_up: true, round_trip_us };
        node.diagnostics.as_mut().unwrap().peers = vec![leader];
    }
    let (Health { title, detail, .. }, _) = judge(&nodes);
    assert_eq!(title, "Node 1 responds slowly");
    assert_eq!(["transfer", "--election-timeout"].map(|it| detail.matches(it).count()), [1, 1]);
}

fn foreign_node_4() -> ForeignNode {
    ForeignNode {
        node: NodeId(4),
        address: "db4:1".to_owned(),
        cluster: ClusterId(1),
        has_leader: true,
        relation: Relation::Copy,
        last_write: LastWrite { revision: Revision(70), time: NOW },
    }
}

#[test]
fn second_cluster_is_reported_first() {
    let mut nodes = cluster(3);
    nodes[1].diagnostics.as_mut().unwrap().foreign_nodes.push(foreign_node_4());
    let (health, _) = judge(&nodes);
    assert_eq!(health.title, "Two clusters");
    assert_eq!(health.checks[0].0, "clusters");
    let found = "a restored copy of this cluster runs on node 4 at db4:1; it is at revision 70, \
                 and this one is at revision 0";
    assert_eq!((health.level, &*health.checks[0].1.found), (Level::Critical, found));
}

#[test]
fn rival_replacement_goes_before_other_clusters_and_asks_for_a_choice() {
    let rival = ForeignNode {
        node: NodeId(5),
        cluster: ClusterId(2),
        relation: Relation::RivalReplacement,
        last_write: LastWrite::default(),
        ..foreign_node_4()
    };
    let mut nodes = cluster(3);
    nodes[1].diagnostics.as_mut().unwrap().foreign_nodes = vec![foreign_node_4(), rival];
    let (Health { title, detail, .. }, _) = judge(&nodes);
    assert_eq!(title, "Two clusters");
    assert!(detail.contains("node 5") && !detail.contains("node 4"), "{detail}");
    assert!(detail.contains("choose one") && detail.contains("raft-cli recover"), "{detail}");
}

#[test]
fn lost_writes_are_reported_by_the_alarm_or_by_the_witness_and_never_blamed_on_it() {
    let changes: [fn(&mut Status); 3] = [
        |status| status.alarms = vec![Alarm { kind: AlarmKind::LostWrites, node: NodeId(3) }],
        |status| status.not_ready.extend((status.node.0 == 3).then_some(NotReady::LostWrites)),
        |status| {
            if status.node == NodeId(3) {
                status.not_ready = vec![NotReady::LostWrites, NotReady::Slow];
            }
        },
    ];
    for (case, change) in changes.into_iter().enumerate() {
        let mut nodes = cluster(3);
        nodes.iter_mut().for_each(|node| change(node.status.as_mut().unwrap()));
        let (health, _) = judge(&nodes);
        assert_eq!((health.level, &*health.title), (Level::Critical, "Alarm: writes were lost"));
        assert!(health.detail.contains("still on node 3"), "{health:?}");
        assert_eq!(names(&health).contains("fail quorum"), case > 0, "{health:?}");
        let advice = String::from_iter(health.checks.iter().map(|(_, it)| it.sentence()));
        assert!(!advice.contains("empty the node") && !advice.contains("stops writes"), "{advice}");
    }
}

#[test]
fn unconfirmed_node_is_named_as_the_reason_for_a_missing_leader() {
    let mut nodes = cluster(3);
    nodes[2] = NodeReport { node: NodeId(3), ..NodeReport::default() };
    for status in nodes.iter_mut().filter_map(|node| node.status.as_mut()) {
        (status.role, status.leader, status.followers) = (RoleName::Follower, None, Vec::new());
        status.not_ready = vec![NotReady::NoLeader];
        status.not_ready.extend((status.node == NodeId(2)).then_some(NotReady::Unconfirmed));
    }
    let (health, _) = judge(&nodes);
    assert_eq!((health.level, &*health.title), (Level::Critical, "No leader"));
    assert!(health.detail.contains("on node 2 may be an old copy"), "{health:?}");
}

#[test]
fn empty_nodes_name_other_copies_of_the_data_before_a_restore() {
    let advice = |change: fn(&mut Diagnostics)| {
        let mut nodes = cluster(1);
        let status = nodes[0].status.as_mut().unwrap();
        status.configuration = Configuration::default();
        status.leader = None;
        status.last_index = Index(0);
        change(nodes[0].diagnostics.as_mut().unwrap());
        judge(&nodes).0.checks[0].1.sentence()
    };
    let survivor = advice(|diagnostics| diagnostics.foreign_nodes.push(foreign_node_4()));
    assert!(survivor.contains("node 4 at db4:1") && !survivor.contains("raft-cli restore"));
    let corrupt = advice(|diagnostics| diagnostics.has_quarantined_data = true);
    assert!(corrupt.find("--salvage").unwrap() < corrupt.find("raft-cli restore").unwrap());
    assert!(!advice(|_| {}).contains("--salvage"));
}
