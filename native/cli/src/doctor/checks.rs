//! The checks of `raft-cli doctor`. Each is a function of what the nodes have reported.

use crate::output::{list_nodes, quota_use, size};
use raft_core::id::{Index, NodeId};
use raft_core::raft::disk::DiskHealth;
use raft_core::request::Status;
use raft_core::store::backups::{BackupRecord, Backups};
use raft_core::telemetry::bundle::{Diagnostics, NodeReport};
use raft_core::telemetry::history::{Latency, NodeHistory};
use raft_core::time::UnixTime;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// The number of recent samples with fsyncs by which a disk is judged.
const DISK_SAMPLES: usize = 60;

/// Clocks that differ by more than this make logs and histories hard to compare.
const CLOCK_SKEW_MAX_US: u64 = 1_000_000;

const DAY_US: u64 = 86_400_000_000;

/// An archiver reports every minute, and backups are expected daily. The alerts have these limits.
const ARCHIVE_AGE_MAX: Duration = Duration::from_mins(5);
const BACKUP_AGE_MAX: Duration = Duration::from_hours(26);

/// What the nodes have reported.
pub(super) struct Cluster<'a> {
    /// The status of the leader, or else of the most up-to-date node.
    pub(super) most_recent: &'a Status,
    pub(super) nodes: Vec<NodeReport>,
    /// The nodes that did not apply their committed entries in time, and so cannot serve reads.
    pub(super) stalled: Vec<NodeId>,
    /// Why the cluster cannot serve requests, if that is so.
    pub(super) outage: Option<String>,
    /// Which nodes have another state than the others, if any have.
    pub(super) divergence: Option<String>,
    /// This machine's clock.
    pub(super) now: UnixTime,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Level {
    Ok,
    Warn,
    Fail,
}

/// The result of a check.
#[derive(Debug)]
pub(super) struct Finding {
    pub(super) level: Level,
    pub(super) found: String,
    /// What to do. `None` if the level is [`Level::Ok`].
    pub(super) advice: Option<String>,
}

/// Runs all checks, and returns each with its name.
pub(super) fn run(cluster: &Cluster<'_>) -> Vec<(&'static str, Finding)> {
    vec![
        ("quorum", quorum(cluster)),
        ("nodes", nodes(cluster)),
        ("disk", disk(cluster)),
        ("network", network(cluster)),
        ("timeouts", timeouts(cluster)),
        ("versions", versions(cluster)),
        ("quota", quota(cluster)),
        ("history", history(cluster)),
        ("backup", backup(cluster)),
        ("connections", connections(cluster)),
        ("certificates", certificates(cluster)),
        ("ports", ports(cluster)),
        ("divergence", divergence(cluster)),
        ("clocks", clocks(cluster)),
    ]
}

/// How many more voters the cluster can lose.
fn quorum(cluster: &Cluster<'_>) -> Finding {
    if let Some(outage) = &cluster.outage {
        return failure(outage);
    }
    let configuration = &cluster.most_recent.configuration;
    let is_working = |id: &&NodeId| {
        !cluster.stalled.contains(id)
            && cluster.statuses().any(|status| status.node == **id && status.not_ready.is_empty())
    };
    // During a replacement, the old and the new voters each need a majority.
    let groups = [&configuration.voters, &configuration.outgoing];
    let counts = groups.into_iter().filter(|group| !group.is_empty()).map(|group| {
        let working = group.iter().filter(is_working).count();
        (working.saturating_sub(group.len() / 2 + 1), working, group.len())
    });
    let (margin, working, voters) = counts.min().unwrap_or_default();
    let found = format!("{working} of {voters} voters are ready, so the cluster");
    let repair = "bring the others back, or replace them with raft-cli member replace";
    let none = || format!("{found} cannot lose another");
    match (margin, working < voters) {
        (0, true) => Level::Fail.because(none(), repair),
        (0, false) => Level::Warn.because(none(), "use at least 3 voters in production"),
        (_, true) => Level::Warn.because(format!("{found} can lose {margin} more"), repair),
        (_, false) => ok(format!("{found} can lose {margin}")),
    }
}

/// Whether every member responds and is ready.
fn nodes(cluster: &Cluster<'_>) -> Finding {
    let problems =
        cluster.nodes.iter().filter_map(|NodeReport { node, address, error, status, .. }| {
            if let Some(error) = error {
                let found = format!("node {node} at {address} did not respond ({error})");
                return Some(
                    Level::Warn.because(found, "check its process, its log and the network"),
                );
            }
            let Status { not_ready, applied_index, commit_index, .. } = status.as_ref()?;
            if not_ready.is_empty() && cluster.stalled.contains(node) {
                let found = format!(
                    "node {node} is not ready: it has committed entry {commit_index}, but is slow \
                     or stuck in applying the entries after {applied_index}"
                );
                let advice = "check its CPU load and its log, and look for very large transactions";
                return Some(Level::Fail.because(found, advice));
            }
            let reason = not_ready.first()?.to_string();
            let (found, advice) = reason.split_once("; ").unwrap_or((&reason, "see its log"));
            Some(Level::Warn.because(format!("node {node} is not ready: {found}"), advice))
        });
    worst(problems, "every member responds and is ready".to_owned())
}

/// Each disk's fsync latency against its node's election timeout.
fn disk(cluster: &Cluster<'_>) -> Finding {
    let (mut problems, mut slowest) = (Vec::new(), None);
    for NodeReport { node, status, diagnostics, history, .. } in &cluster.nodes {
        let mut fail = |state, advice| {
            problems.push(Level::Fail.because(format!("node {node}'s disk is {state}"), advice));
        };
        match status.as_ref().map(|status| status.disk) {
            Some(DiskHealth::Full) => fail("full", "free some space"),
            Some(DiskHealth::Hung) => fail("hung", "check the device"),
            Some(DiskHealth::Healthy) | None => {}
        }
        // A new snapshot is written before the old one is deleted.
        if let Some(Status { resources, store, .. }) = status
            && let Some(free) = resources.disk_free_bytes.filter(|free| *free < store.bytes)
        {
            let found = format!("node {node} has {} free, less than a snapshot needs", size(free));
            problems.push(Level::Warn.because(found, "free some space"));
        }
        let Some((diagnostics, (p50, p99))) =
            diagnostics.as_ref().zip(history.as_ref().and_then(recent_fsyncs))
        else {
            continue;
        };
        let timeout = diagnostics.settings.election_timeout_ms.saturating_mul(1_000);
        let found = format!(
            "fsync on node {node} takes {} (p99 {}), with an election timeout of {}",
            ms(p50),
            ms(p99),
            ms(timeout)
        );
        if p99 > timeout / 2 {
            let level = if p50 > timeout { Level::Fail } else { Level::Warn };
            let advice = "writes wait that long, so give the data directory a faster disk or one \
                          of its own";
            problems.push(level.because(found.clone(), advice));
        }
        slowest = slowest.max(Some((p99, found)));
    }
    let summary = slowest.map(|(_, found)| format!("at worst, {found}"));
    worst(problems, summary.unwrap_or_else(|| "no fsync has been measured yet".to_owned()))
}

/// The typical median and the highest 99th percentile of the latest fsyncs, in microseconds.
fn recent_fsyncs(history: &NodeHistory) -> Option<(u64, u64)> {
    let mut latencies: Vec<Latency> = [&history.seconds, &history.minutes]
        .into_iter()
        .map(|samples| samples.iter().rev().filter_map(|it| it.fsync).take(DISK_SAMPLES).collect())
        .find(|latencies: &Vec<Latency>| !latencies.is_empty())?;
    latencies.sort_by_key(|latency| latency.p50_us);
    let p99 = latencies.iter().map(|latency| latency.p99_us).max()?;
    Some((latencies[(latencies.len() - 1) / 2].p50_us, p99))
}

/// The connections between the nodes, and their round trips against the election timeout.
fn network(cluster: &Cluster<'_>) -> Finding {
    let (mut problems, mut slowest) = (Vec::new(), None);
    for (node, diagnostics) in cluster.diagnostics() {
        let timeout = diagnostics.settings.election_timeout_ms.saturating_mul(1_000);
        // A node that is down is another check's finding.
        let peers = diagnostics.peers.iter();
        for peer in peers.filter(|peer| cluster.statuses().any(|it| it.node == peer.node)) {
            if !peer.is_up {
                let found = format!("node {node} is not in contact with node {}", peer.node);
                let advice = "check the firewall, the addresses and the node's log";
                problems.push(Level::Warn.because(found, advice));
            }
            let Some(round_trip) = peer.round_trip_us else { continue };
            let found = format!(
                "a round trip from node {node} to node {} takes {}, with an election timeout of {}",
                peer.node,
                ms(round_trip),
                ms(timeout)
            );
            if round_trip > timeout / 5 {
                let level = if round_trip > timeout / 2 { Level::Fail } else { Level::Warn };
                let advice = format!(
                    "check the network and the CPU load, or set --election-timeout to {}",
                    round_trip.div_ceil(100)
                );
                problems.push(level.because(found.clone(), &advice));
            }
            slowest = slowest.max(Some((round_trip, found)));
        }
    }
    let summary = slowest.map(|(_, found)| format!("at worst, {found}"));
    worst(problems, summary.unwrap_or_else(|| "no round trip has been measured".to_owned()))
}

/// Whether any node could lead any other without being deposed.
fn timeouts(cluster: &Cluster<'_>) -> Finding {
    let settings = || cluster.diagnostics().map(|(node, it)| (node, &it.settings));
    let slowest = settings().map(|(node, it)| (it.heartbeat_interval_ms, node)).max();
    let shortest = settings().map(|(node, it)| (it.election_timeout_ms, node)).min();
    let Some(((heartbeat, sender), (timeout, receiver))) = slowest.zip(shortest) else {
        return ok("no node reported its timeouts".to_owned());
    };
    if heartbeat > timeout / 3 {
        let found = format!(
            "node {sender} sends heartbeats every {heartbeat} ms, but node {receiver} starts an \
             election after {timeout} ms"
        );
        let advice = "give all nodes the same --heartbeat-interval and --election-timeout";
        return Level::Fail.because(found, advice);
    }
    ok(format!("heartbeats every {heartbeat} ms fit the election timeout of {timeout} ms"))
}

/// Whether an upgrade was left unfinished.
fn versions(cluster: &Cluster<'_>) -> Finding {
    let mut builds = BTreeMap::<_, Vec<NodeId>>::new();
    for (node, Diagnostics { settings, .. }) in cluster.diagnostics() {
        builds.entry((&settings.version, settings.cluster_version_max)).or_default().push(node);
    }
    let is_mixed = builds.len() > 1;
    let builds = builds.into_iter().map(|((version, supported), nodes)| match list_nodes(nodes) {
        Some(nodes) if is_mixed => format!("{version} (cluster version {supported}) on {nodes}"),
        _ => format!("{version} on every node that responded"),
    });
    let found = format!("raft-kv {}", builds.collect::<Vec<_>>().join(", "));
    if is_mixed {
        return Level::Warn.because(found, "finish the upgrade, one node at a time");
    }
    ok(format!("{found}, at cluster version {}", cluster.most_recent.store.cluster_version))
}

/// The store's size against its quota, and any alarm that stops writes before that is reached.
fn quota(cluster: &Cluster<'_>) -> Finding {
    if let Some(alarm) = cluster.most_recent.alarms.first() {
        let advice = "once its cause is gone, run raft-cli alarm disarm";
        return Level::Fail.because(format!("alarm {alarm} stops writes"), advice);
    }
    let store = &cluster.most_recent.store;
    let Some((quota, used)) = store.quota_bytes.zip(quota_use(store)) else {
        return ok("no leader has set a quota yet".to_owned());
    };
    let found = format!("the store uses {used}");
    let advice = "delete keys, or raise --quota on every node";
    if store.is_full() {
        Level::Fail.because(format!("{found}, and rejects writes that add to it"), advice)
    } else if is_nearly_used(store.used_bytes, quota) {
        Level::Warn.because(found, advice)
    } else {
        ok(found)
    }
}

/// Whether the quota has recently forced out history.
fn history(cluster: &Cluster<'_>) -> Finding {
    match cluster.most_recent.store.history_cut_to_seconds {
        Some(seconds) => Level::Warn.because(
            format!("the quota has forced out history older than {seconds} s"),
            "raise --quota on every node, or paged lists and resumed watches may fail as compacted",
        ),
        None => ok("the quota has room for the retained history".to_owned()),
    }
}

/// Each node's client connections against its limit.
fn connections(cluster: &Cluster<'_>) -> Finding {
    let problems = cluster.statuses().filter_map(|Status { node, resources, .. }| {
        let (used, limit) = (resources.connections, resources.connections_max);
        let found = format!("node {node} has {used} of {limit} client connections");
        let advice = "find the client that leaks them, or raise --max-connections";
        is_nearly_used(used, limit).then(|| Level::Warn.because(found, advice))
    });
    worst(problems, "no node is near its limit on client connections".to_owned())
}

/// Whether more than 80 % of a limit is used.
fn is_nearly_used(used: u64, limit: u64) -> bool {
    used > limit - limit / 5
}

/// When the nodes' certificates and CAs expire, by each node's own clock.
fn certificates(cluster: &Cluster<'_>) -> Finding {
    let (mut problems, mut first) = (Vec::new(), None);
    for (node, Diagnostics { now, certificates, .. }) in cluster.diagnostics() {
        for certificate in certificates {
            let (what, advice) = if certificate.name == "ca" {
                ("CA", "add a new CA to ca.crt, and then reissue all certificates")
            } else {
                (
                    "certificate",
                    "issue a new one with raft-cli certs node, and copy it over the old",
                )
            };
            let Some(left) = certificate.expires_at.0.checked_sub(now.0) else {
                let found = format!("node {node}'s {what} has expired");
                problems.push(Level::Fail.because(found, advice));
                continue;
            };
            let found = format!("node {node}'s {what} expires in {} days", left / DAY_US);
            if certificate.is_due_for_renewal {
                problems.push(Level::Warn.because(found.clone(), advice));
            }
            first = first.max(Some((Reverse(left), found)));
        }
    }
    let summary = first.map(|(_, found)| format!("{found}, and no other sooner"));
    worst(problems, summary.unwrap_or_else(|| "no node uses TLS".to_owned()))
}

/// Whether a node that other machines can reach accepts plaintext or unidentified clients.
fn ports(cluster: &Cluster<'_>) -> Finding {
    let exposed = || cluster.diagnostics().filter(|(_, it)| !it.settings.is_loopback_only);
    let problems = exposed().filter_map(|(node, Diagnostics { settings, is_auth_enabled, .. })| {
        let (problem, advice) = if !settings.has_tls {
            ("without TLS", "run raft-cli certs init, and replace --insecure with --certs-dir")
        } else if settings.allow_anonymous && !is_auth_enabled {
            ("and serves anyone", "run raft-cli auth enable, or remove --allow-anonymous")
        } else {
            return None;
        };
        let found = format!("node {node} listens on {} {problem}", settings.bind);
        Some(Level::Fail.because(found, advice))
    });
    let summary = match exposed().next() {
        Some(_) => "every port beyond loopback requires TLS and identifies its clients",
        None => "no node listens beyond loopback",
    };
    worst(problems, summary.to_owned())
}

/// The results of the nodes' state checks.
fn divergence(cluster: &Cluster<'_>) -> Finding {
    if let Some(divergence) = &cluster.divergence {
        return failure(divergence);
    }
    match cluster.most_recent.state_check.verified_index {
        Index(0) => ok("no states have been compared since the nodes started".to_owned()),
        index => ok(format!("a quorum had the same state at entry {index}, and no node differs")),
    }
}

/// The age of the last backup that `raft-cli` has reported as stored.
fn backup(cluster: &Cluster<'_>) -> Finding {
    let Backups { single, continuous } = cluster.most_recent.backups;
    let age = |record: &BackupRecord| Duration::from_secs((cluster.now - record.time).as_secs());
    let describe = |what: &str, record: BackupRecord| {
        let age = humantime::format_duration(age(&record));
        format!("{what} has revision {}, and is {age} old", record.revision)
    };
    let is_recent = |record: &BackupRecord| age(record) <= BACKUP_AGE_MAX;
    // An archiver that has been gone for a day may have been replaced by single backups.
    match (continuous.filter(|it| is_recent(it) || single.is_none()), single) {
        (Some(record), _) if age(&record) <= ARCHIVE_AGE_MAX => ok(describe("the archive", record)),
        (Some(record), _) => Level::Warn.because(
            describe("the archive", record),
            "start raft-cli backup --follow, or read its log",
        ),
        (None, Some(record)) if is_recent(&record) => ok(describe("the last backup", record)),
        (None, Some(record)) => Level::Warn.because(
            describe("the last backup", record),
            "check the job that runs raft-cli backup",
        ),
        (None, None) => Level::Warn.because(
            "raft-cli has not reported any backup of this cluster".to_owned(),
            "run raft-cli backup --follow URL",
        ),
    }
}

/// The difference between the nodes' wall clocks, less the error of the measurement.
fn clocks(cluster: &Cluster<'_>) -> Finding {
    let offsets = || cluster.nodes.iter().filter_map(|report| Some((report.clock?, report.node)));
    let ahead =
        offsets().map(|(it, node)| (it.ahead_us.saturating_sub_unsigned(it.error_us), node));
    let behind =
        offsets().map(|(it, node)| (it.ahead_us.saturating_add_unsigned(it.error_us), node));
    let lead_seconds = cluster.most_recent.wall_time_lead_seconds;
    match ahead.max().zip(behind.min()) {
        Some(((high, fast), (low, slow)))
            if high > low.saturating_add_unsigned(CLOCK_SKEW_MAX_US) =>
        {
            let skew = high.abs_diff(low) as f64 / 1e6;
            let found = format!("node {fast}'s clock is {skew:.1} s ahead of node {slow}'s");
            let advice = "run NTP, because logs and certificates depend on the time";
            Level::Warn.because(found, advice)
        }
        _ if lead_seconds > CLOCK_SKEW_MAX_US / 1_000_000 => Level::Warn.because(
            format!(
                "new revisions get a time that is {lead_seconds} s ahead of the leader's clock"
            ),
            "a clock was ahead, so select recent moments by --revision and not by --time",
        ),
        _ => ok("no two clocks were found more than 1 s apart".to_owned()),
    }
}

/// Merges the problems of the highest level into one finding. Without any, the check passes with
/// `summary`.
fn worst(problems: impl IntoIterator<Item = Finding>, summary: String) -> Finding {
    let merge = |mut all: Finding, next: Finding| {
        if next.level > all.level {
            return next;
        }
        if next.level == all.level {
            all.found = format!("{}, and {}", all.found, next.found);
            if let (Some(advice), Some(more)) = (&mut all.advice, next.advice)
                && !advice.contains(&more)
            {
                *advice = format!("{advice}; {more}");
            }
        }
        all
    };
    problems.into_iter().reduce(merge).unwrap_or_else(|| ok(summary))
}

/// A failure, from a sentence of the form `what happened; what to do`.
fn failure(sentence: &str) -> Finding {
    let (found, advice) = sentence.split_once("; ").unwrap_or((sentence, "see raft-cli status"));
    Level::Fail.because(found.to_owned(), advice)
}

fn ok(found: String) -> Finding {
    Finding { level: Level::Ok, found, advice: None }
}

fn ms(microseconds: u64) -> String {
    let decimals = usize::from(microseconds < 10_000);
    format!("{:.decimals$} ms", microseconds as f64 / 1e3)
}

impl Level {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warn => "warn",
            Self::Fail => "fail",
        }
    }

    fn because(self, found: String, advice: &str) -> Finding {
        Finding { level: self, found, advice: Some(advice.to_owned()) }
    }
}

impl Cluster<'_> {
    fn statuses(&self) -> impl Iterator<Item = &Status> {
        self.nodes.iter().filter_map(|report| report.status.as_ref())
    }

    fn diagnostics(&self) -> impl Iterator<Item = (NodeId, &Diagnostics)> {
        self.nodes.iter().filter_map(|report| Some((report.node, report.diagnostics.as_ref()?)))
    }
}

#[cfg(test)]
mod tests;
