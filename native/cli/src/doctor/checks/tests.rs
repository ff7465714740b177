use super::*;
use crate::doctor::find_stalled;
use raft_core::id::{Incarnation, Term};
use raft_core::raft::event::RoleName;
use raft_core::raft::membership::{Configuration, Member};
use raft_core::request::StoreStatus;
use raft_core::telemetry::bundle::{CertificateStatus, ClockOffset, NodeSettings, PeerStatus};
use raft_core::telemetry::history::Sample;

const NOW: UnixTime = UnixTime(9 * DAY_US);

fn backup_of_age(minutes: u64) -> Option<BackupRecord> {
    let time = NOW - Duration::from_mins(minutes);
    Some(BackupRecord { index: Index(9), revision: Default::default(), time, is_continuous: true })
}

/// The report of a healthy node with TLS, in a cluster of `size` voters.
fn healthy(id: u64, size: u64) -> NodeReport {
    let member =
        |id| Member { id: NodeId(id), address: format!("db{id}:1"), incarnation: Incarnation(id) };
    let status = Status {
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
        followers: Vec::new(),
        configuration_index: Index(1),
        not_ready: Vec::new(),
        state_check: Default::default(),
        alarms: Vec::new(),
        backups: Backups { single: None, continuous: backup_of_age(1) },
        txn_limits: Default::default(),
        first_cluster: Default::default(),
        wall_time_lead_seconds: 0,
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
        history: Some(fsyncs(2, 20)),
        ..NodeReport::default()
    }
}

fn fsyncs(p50_ms: u64, p99_ms: u64) -> NodeHistory {
    let fsync = Some(Latency { count: 9, p50_us: p50_ms * 1_000, p99_us: p99_ms * 1_000 });
    NodeHistory { minutes: vec![Sample { fsync, ..Sample::default() }], ..NodeHistory::default() }
}

/// The checks that do not pass after `change` is made to node 1 of `size`.
fn problems(size: u64, change: impl FnOnce(&mut NodeReport)) -> String {
    let mut nodes: Vec<NodeReport> = (1..=size).map(|id| healthy(id, size)).collect();
    change(&mut nodes[0]);
    let most_recent = &nodes.iter().find_map(|node| node.status.clone()).unwrap();
    let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let stalled = nodes.iter().filter_map(|it| find_stalled(it, statuses.clone())).collect();
    let mut findings =
        run(&Cluster { most_recent, nodes, stalled, outage: None, divergence: None, now: NOW });
    findings.retain(|(_, finding)| finding.level != Level::Ok);
    let names = findings.iter().map(|(check, it)| format!("{} {check}", it.level.name()));
    names.collect::<Vec<_>>().join(", ")
}

#[test]
fn lost_voter_fails_only_if_it_was_the_last_spare() {
    let down = |node: &mut NodeReport| {
        *node = NodeReport { error: Some("refused".to_owned()), ..NodeReport::default() };
    };
    assert_eq!(problems(3, |_| {}), "");
    assert_eq!(problems(1, |_| {}), "warn quorum");
    assert_eq!(problems(3, down), "fail quorum, warn nodes");
    assert_eq!(problems(5, down), "warn quorum, warn nodes");
}

#[test]
fn each_problem_is_found_by_its_own_check() {
    let status = |change: fn(&mut Status)| problems(3, |it| change(it.status.as_mut().unwrap()));
    assert_eq!(status(|it| it.store.used_bytes = 81), "warn quota");
    assert_eq!(status(|it| it.store.used_bytes = 100), "fail quota");
    assert_eq!(status(|it| it.store.history_cut_to_seconds = Some(9)), "warn history");
    assert_eq!(status(|it| it.applied_index = Index(8)), "fail quorum, fail nodes");
    assert_eq!(status(|it| it.wall_time_lead_seconds = 99), "warn clocks");
    assert_eq!(status(|it| it.disk = DiskHealth::Hung), "fail disk");
    assert_eq!(status(|it| it.resources.connections = 1), "warn connections");
    assert_eq!(problems(3, |it| it.history = Some(fsyncs(2, 200))), "warn disk");
    assert_eq!(problems(3, |it| it.history = Some(fsyncs(400, 400))), "fail disk");

    let node =
        |change: fn(&mut Diagnostics)| problems(3, |it| change(it.diagnostics.as_mut().unwrap()));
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
        (None, None, "warn backup"),
        (Some(600), None, ""),
        (Some(WEEK), None, "warn backup"),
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
