//! The checks of the nodes' disks, connections, settings and data.

use super::state::{ClusterState, Fault};
use super::{Finding, Level, list_nodes, recovery, worst};
use raft_kv_protocol::api::{BackupRecord, Backups};
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::raft::Hold;
use raft_kv_protocol::request::{FullDisk, StateCheckResult, Status, Wait};
use raft_kv_protocol::telemetry::bundle::Diagnostics;
use raft_kv_protocol::telemetry::mass_delete::MassDelete;
use raft_kv_protocol::telemetry::node_history::{
    CRASH_LOOP_MIN, FAILOVER_WINDOW, FSYNC_SAMPLES_MIN, Latency,
};
use raft_kv_protocol::text::size;
use raft_kv_protocol::time::UnixTime;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Clocks that differ by more than this make logs and histories hard to compare.
const CLOCK_SKEW_MAX_US: u64 = 1_000_000;

/// More failovers than this in [`FAILOVER_WINDOW`] are no accident. The alert has the same limit.
const FAILOVERS_MAX: usize = 5;

const DAY_US: u64 = 86_400_000_000;

/// An archiver reports every minute, and backups are expected daily. The alerts have these limits.
pub const ARCHIVE_AGE_MAX: Duration = Duration::from_mins(5);
const BACKUP_AGE_MAX: Duration = Duration::from_hours(26);

/// Runs the checks for which the source has data, and returns each with its name.
pub(super) fn run(state: &ClusterState, now: UnixTime) -> Vec<(&'static str, Finding)> {
    let has_diagnostics = state.diagnostics().next().is_some();
    let silent = state.members.iter().filter(|member| member.status.is_none());
    let unchecked = list_nodes(silent.map(|member| member.id));
    // A check of each node must not pass for one that it has not seen.
    let of_each = |mut finding: Finding| {
        if let Some(nodes) = unchecked.as_ref().filter(|_| finding.level == Level::Ok) {
            finding.found += &format!(" (without {nodes})");
        }
        finding
    };
    let if_diagnosed =
        |finding| (has_diagnostics && state.expects_diagnostics).then(|| of_each(finding));
    let checks = [
        ("disk", Some(of_each(disk(state)))),
        ("network", if_diagnosed(network(state))),
        ("elections", if_diagnosed(elections(state))),
        ("incidents", if_diagnosed(incidents(state))),
        ("timeouts", if_diagnosed(timeouts(state))),
        ("versions", if_diagnosed(versions(state))),
        ("writes", Some(of_each(writes(state)))),
        ("values", Some(of_each(values(state)))),
        ("quota", Some(quota(state))),
        ("history", Some(history(state))),
        ("backup", state.expects_diagnostics.then(|| backup(state, now))),
        ("connections", Some(of_each(connections(state)))),
        ("certificates", if_diagnosed(certificates(state))),
        ("ports", if_diagnosed(ports(state))),
        ("divergence", Some(divergence(state))),
        ("clocks", if_diagnosed(clocks(state))),
    ];
    checks.into_iter().filter_map(|(name, finding)| Some((name, finding?))).collect()
}

/// Each disk's state, and its fsync latency against its node's election timeout.
fn disk(state: &ClusterState) -> Finding {
    let (mut problems, mut slowest) = (Vec::new(), None);
    for (fault, condition, advice) in [
        (Fault::DiskFull, "full", "free some space"),
        (Fault::DiskHung, "hung", "check the device"),
    ] {
        if let Some(nodes) = list_nodes(state.with_fault(fault)) {
            let title = format!("Degraded: {condition} disk on {nodes}");
            let found = format!("the disk is {condition} on {nodes}");
            problems.push(Level::Fail.because(&title, found, advice));
        }
    }
    for Status { node, resources, store, full_disk, .. } in state.statuses() {
        if let Some(full_disk) = full_disk {
            let name = match full_disk {
                // The finding above has said so already.
                FullDisk::Data if state.with_fault(Fault::DiskFull).any(|full| full == *node) => {
                    continue;
                }
                FullDisk::Data => "the data directory",
                FullDisk::Log => "--wal-dir",
            };
            let title = format!("Degraded: full disk on node {node}");
            let found = format!("the disk of {name} has no space left on node {node}");
            let advice = "free some space, or enlarge it; the node's log names any old copies";
            problems.push(Level::Fail.because(&title, found, advice));
        } else if let Some(free) =
            resources.disk_free_bytes.filter(|free| *free < store.stored_bytes)
        {
            // A node keeps its old state until it has all of a leader's snapshot.
            let title = format!("Little disk space on node {node}");
            let found = format!(
                "node {node} has {} free, less than its data takes, so it has to be emptied if it \
                 ever needs a snapshot",
                size(free)
            );
            problems.push(Level::Warn.because(&title, found, "free some space"));
        }
    }
    for (node, Diagnostics { settings, recent, .. }) in state.diagnostics() {
        let Some(Latency { count, p50_us, p99_us }) = recent.fsync else { continue };
        let timeout = settings.election_timeout_ms.saturating_mul(1_000);
        let found = format!(
            "fsync on node {node} takes {} (p99 {}), with an election timeout of {}",
            ms(p50_us),
            ms(p99_us),
            ms(timeout)
        );
        if p99_us > timeout / 2 && count >= FSYNC_SAMPLES_MIN {
            let level = if p50_us > timeout { Level::Fail } else { Level::Warn };
            // The median spans a minute or more, so it says little about a disk that has just
            // become slow.
            let found = format!(
                "fsync on node {node} takes up to {}, with an election timeout of {}",
                ms(p99_us),
                ms(timeout)
            );
            let advice = "writes wait that long whenever their majority needs this node, so give \
                          its data directory a faster disk or one of its own";
            problems.push(level.because(&format!("Slow disk on node {node}"), &found, advice));
        }
        slowest = slowest.max(Some((p99_us, found)));
    }
    let summary = slowest.map(|(_, found)| format!("at worst, {found}"));
    worst(
        problems,
        summary.as_deref().unwrap_or("none is full or hung, or has had to fsync lately"),
    )
}

/// Whether leaders keep failing. Leadership transfers do not count.
fn elections(state: &ClusterState) -> Finding {
    // No node sees its own failure.
    let terms = state.diagnostics().flat_map(|(_, it)| &it.recent.failovers);
    let count = terms.collect::<BTreeSet<_>>().len();
    let (plural, minutes) = (if count == 1 { "" } else { "s" }, FAILOVER_WINDOW.as_secs() / 60);
    let found = format!("{count} failover{plural} in the last {minutes} minutes");
    if count <= FAILOVERS_MAX {
        return Finding::ok(found);
    }
    let advice = "look for restarts, swapping, a starved CPU or a slow link";
    Level::Warn.because("The leader keeps failing", found, advice)
}

/// What has happened lately, and may not show in the present state.
fn incidents(state: &ClusterState) -> Finding {
    let (mut problems, mut restored) = (Vec::new(), None);
    for (node, Diagnostics { now, recent, .. }) in state.diagnostics() {
        if recent.crashes >= CRASH_LOOP_MIN {
            let (count, minutes) = (recent.crashes, FAILOVER_WINDOW.as_secs() / 60);
            problems.push(Level::Warn.because(
                &format!("Node {node} keeps crashing"),
                format!("node {node} has crashed {count} times in the last {minutes} minutes"),
                "read its log, and look for a lack of memory or a failing liveness probe",
            ));
        }
        if let Some((at, delete)) = recent.mass_delete {
            let found = format!("{delete}, {} ago", span(*now - at));
            let advice = format!("if that was a mistake, find it with {}", MassDelete::COMMAND);
            problems.push(Level::Advice.because("", found, &advice));
        }
        restored = restored.max(recent.restored_at.map(|at| *now - at));
    }
    problems.extend(restored.map(|age| {
        let found = format!("the cluster was restored from a backup or survivor {} ago", span(age));
        Level::Advice.because("", found, "repeat any writes that its source did not have")
    }));
    // A crash loop must not hide the others.
    problems.order_by(|finding| Reverse(finding.level));
    let level = problems.first().map_or(Level::Ok, |finding| finding.level);
    let problems = problems.into_iter().map(|finding| Finding { level, ..finding });
    worst(problems, "no crash loop, mass delete or restore lately")
}

/// The connections between the nodes, and their round trips against the election timeout.
fn network(state: &ClusterState) -> Finding {
    let (mut problems, mut slowest, mut slow) = (Vec::new(), None, Vec::new());
    for (node, diagnostics) in state.diagnostics() {
        let timeout = diagnostics.settings.election_timeout_ms.saturating_mul(1_000);
        // A node that is down is another check's finding.
        let peers = diagnostics.peers.iter();
        for peer in peers.filter(|peer| state.statuses().any(|it| it.node == peer.node)) {
            if !peer.is_up {
                let found = format!("node {node} is not in contact with node {}", peer.node);
                let advice = "check the firewall, the addresses and the node's log";
                problems.push(Level::Warn.because("A connection is down", found, advice));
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
                slow.push((level, round_trip, found.clone(), [node, peer.node]));
            }
            slowest = slowest.max(Some((round_trip, found)));
        }
    }
    if let Some((level, round_trip, found, ends)) = slow.iter().max() {
        // A node that is short of CPU is slow on all of its connections.
        let shared = ends.iter().filter(|end| slow.iter().all(|(.., ends)| ends.contains(end)));
        let (title, advice) = match Vec::from_iter(shared)[..] {
            [&node] => {
                let is_leader = state.leader == Some(node);
                let transfer = if is_leader { "run raft-cli transfer, and " } else { "" };
                let advice = format!("{transfer}check the CPU load and the network of node {node}");
                (format!("Node {node} responds slowly"), advice)
            }
            _ => ("Slow network".to_owned(), "check the network and the CPU load".to_owned()),
        };
        let advice = format!("{advice}, or set --election-timeout to {}", round_trip.div_ceil(100));
        problems.push(level.because(&title, found, &advice));
    }
    let summary = slowest.map(|(_, found)| format!("at worst, {found}"));
    worst(problems, summary.as_deref().unwrap_or("no round trip has been measured"))
}

/// Whether any node could lead any other without being deposed.
fn timeouts(state: &ClusterState) -> Finding {
    let settings = || state.diagnostics().map(|(node, it)| (node, &it.settings));
    let slowest = settings().map(|(node, it)| (it.heartbeat_interval_ms, node)).max();
    let shortest = settings().map(|(node, it)| (it.election_timeout_ms, node)).min();
    let ((heartbeat, sender), (timeout, receiver)) = slowest.zip(shortest).unwrap_or_default();
    if heartbeat > timeout / 3 {
        let found = format!(
            "node {sender} sends heartbeats every {heartbeat} ms, but node {receiver} starts an \
             election after {timeout} ms"
        );
        let advice = "give all nodes the same --heartbeat-interval and --election-timeout";
        return Level::Fail.because("The timeouts do not match", found, advice);
    }
    Finding::ok(format!("heartbeats every {heartbeat} ms fit the election timeout of {timeout} ms"))
}

/// Whether an upgrade was left unfinished, or has yet to be finalized.
fn versions(state: &ClusterState) -> Finding {
    let mut builds = BTreeMap::<_, Vec<NodeId>>::new();
    for (node, Diagnostics { settings, .. }) in state.diagnostics() {
        builds.entry((&settings.version, settings.cluster_version_max)).or_default().push(node);
    }
    let is_mixed = builds.len() > 1;
    let supported = builds.keys().map(|(_, supported)| *supported).min().unwrap_or(0);
    let builds = builds.into_iter().map(|((version, supported), nodes)| match list_nodes(nodes) {
        Some(nodes) if is_mixed => format!("{version} (cluster version {supported}) on {nodes}"),
        _ => format!("{version} on every node"),
    });
    let found = format!("version {}", builds.collect::<Vec<_>>().join(", "));
    if is_mixed {
        let advice = "finish the upgrade, one node at a time";
        return Level::Warn.because("An upgrade is unfinished", found, advice);
    }
    let current = state.reference.store.cluster_version;
    let found = format!("{found}, at cluster version {current}");
    if (1..supported).contains(&current) {
        let advice = "once you no longer need to roll back, run raft-cli upgrade finalize";
        return Level::Advice.because("An upgrade is not finalized", found, advice);
    }
    Finding::ok(found)
}

/// The store's size against its nearest limit, and any alarm that stops writes before that is
/// reached.
fn quota(state: &ClusterState) -> Finding {
    if let Some(alarm) = state.reference.alarms.iter().find(|alarm| alarm.stops_writes()) {
        let advice = "once its cause is gone, run raft-cli alarm disarm";
        let found = format!("alarm {alarm} stops writes");
        return Level::Critical.because("Alarm: writes are stopped", found, advice);
    }
    let store = &state.reference.store;
    let Some((quota, used)) = store.quota_bytes.zip(store.quota_use()) else {
        return Finding::ok("no leader has set a quota yet");
    };
    let limit = store.nearest_limit;
    let unit = if limit == Limit::Disk { " before compression" } else { "" };
    let found = format!("the store uses {used}, its {limit}{unit}");
    let advice = &format!("delete keys, or {}", limit.remedy());
    if store.is_full() {
        let found = format!("{found}, and rejects writes that add to it");
        Level::Critical.because("Alarm: the store is full", found, advice)
    } else if is_nearly_used(store.used_bytes, quota) {
        Level::Warn.because("The store is nearly full", found, advice)
    } else {
        Finding::ok(found)
    }
}

/// Whether writes have recently waited so long that a node has refused them, or has stalled
/// for as long, and why.
fn writes(state: &ClusterState) -> Finding {
    let problems = state.statuses().filter_map(|Status { node, waits, .. }| {
        // The finding about a faulty member names the cause of slow commits better.
        let has_fault = state.members.iter().any(|member| member.fault.is_some());
        let reason = waits.refused_for.filter(|it| *it != Wait::Congestion || !has_fault)?;
        let (cause, advice) = reason.explain();
        let found = format!("node {node} has refused writes in the last minute, because {cause}");
        Some(Level::Warn.because("Writes wait too long", found, advice))
    });
    let stalls = state.statuses().filter_map(|Status { node, waits, .. }| {
        let (cause, advice) = waits.stalled_for?.explain();
        let found = format!("node {node} has stalled in the last minute, waiting for {cause}");
        Some(Level::Warn.because("Writes wait too long", found, advice))
    });
    let total = |reason: Wait| {
        let each = state.statuses().map(|status| status.waits.waited_us[reason as usize]);
        each.fold(0, u64::saturating_add)
    };
    let summary =
        match Wait::ALL.into_iter().max_by_key(|it| total(*it)).filter(|it| total(*it) > 0) {
            Some(reason) => format!(
                "no write has waited too long; most waits were because {}",
                reason.explain().0
            ),
            None => "no write has had to wait".to_owned(),
        };
    // A stall is the cause of the refusals that it comes with.
    worst(stalls.chain(problems), &summary)
}

/// Whether a node has a corrupt value file or journal file.
fn values(state: &ClusterState) -> Finding {
    let problems = state.statuses().filter_map(|Status { node, store, .. }| {
        if store.values.has_corrupt_journal {
            let found = format!("node {node} has a corrupt journal file");
            let advice = "do not restart the node before it has written the file again from \
                          memory; if this persists, take a backup and check the node's disk";
            return Some(Level::Fail.because("A journal is corrupt", found, advice));
        }
        let count = Some(store.values.corrupt_files).filter(|count| *count > 0)?;
        let found = format!("node {node} has corruption in {count} of its value files");
        let advice = "check its disk; the node repairs the files from the other members, so \
                      start any that are down, or restore a backup if this persists";
        Some(Level::Fail.because("Values are corrupt", found, advice))
    });
    worst(problems, "no node knows of a corrupt file")
}

/// Whether the capacity has recently forced out history, or the undo history is incomplete.
fn history(state: &ClusterState) -> Finding {
    let reach = undo_reach(state);
    let limit = state.reference.store.evicting_limit();
    let evicted = state.reference.store.history_cut_to_seconds.map(|seconds| {
        Level::Warn.because(
            "The history is cut short",
            format!("the {limit} has forced out history older than {seconds} s; {reach}"),
            &format!(
                "paged lists and resumed watches may fail as compacted, so {}",
                limit.remedy()
            ),
        )
    });
    worst(evicted.into_iter().chain(state.statuses().filter_map(undo_problem)), &reach)
}

/// Why the undo history of a node does not span its retention, if that is a fault.
fn undo_problem(Status { node, undo, store, .. }: &Status) -> Option<Finding> {
    let undo = undo.as_ref()?;
    let [reach, retention] =
        [undo.reach_seconds, undo.retention_seconds].map(|it| span(Duration::from_secs(it)));
    let found = format!(
        "undo on node {node} reaches back {reach} instead of {retention}, to revision {}",
        store.oldest_revision
    );
    if undo.is_backfilling {
        let advice = "the node is getting the rest from the others, so replace or wipe no other \
                      node until it has finished";
        return Some(Level::Advice.because("", found, advice));
    }
    let advice = "the node has no room for more, so give it a larger disk, raise --undo-size or \
                  the quota if it has one, or lower --undo-retention";
    undo.is_cut_short.then(|| Level::Warn.because("The undo history is cut short", found, advice))
}

/// How far back the nodes can undo changes.
fn undo_reach(state: &ClusterState) -> String {
    let reaches = state.statuses().map(|status| {
        let seconds = status.undo.map(|undo| undo.reach_seconds);
        (status.store.oldest_revision.0.max(1), status.node, seconds)
    });
    let reaches = Vec::from_iter(reaches);
    let Some((&(furthest, _, seconds), &(nearest, node, _))) =
        reaches.iter().min().zip(reaches.iter().max())
    else {
        return "no node reports".to_owned();
    };
    let mut text = format!("undo reaches back to revision {furthest}");
    if let Some(seconds) = seconds.filter(|_| furthest > 1) {
        text += &format!(" ({})", span(Duration::from_secs(seconds)));
    }
    if furthest < nearest {
        text += &format!(", but node {node} only to {nearest}");
    }
    text
}

/// Each node's client connections against its limit.
fn connections(state: &ClusterState) -> Finding {
    let problems = state.statuses().filter_map(|Status { node, resources, .. }| {
        let (used, limit) = (resources.connections, resources.connections_max);
        let found = format!("node {node} has {used} of {limit} client connections");
        let advice = "find the client that leaks them, or raise --max-connections";
        is_nearly_used(used, limit).then(|| Level::Warn.because("Many connections", found, advice))
    });
    worst(problems, "no node is near its limit on client connections")
}

/// Whether more than 80 % of a limit is used.
fn is_nearly_used(used: u64, limit: u64) -> bool {
    used > limit - limit / 5
}

/// When the nodes' certificates and CAs expire, by each node's own clock.
fn certificates(state: &ClusterState) -> Finding {
    let (mut problems, mut first) = (Vec::new(), None);
    for (node, Diagnostics { now, certificates, .. }) in state.diagnostics() {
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
                problems.push(Level::Fail.because("A certificate has expired", found, advice));
                continue;
            };
            let found = format!("node {node}'s {what} expires in {} days", left / DAY_US);
            if certificate.is_due_for_renewal {
                problems.push(Level::Warn.because("A certificate expires soon", &found, advice));
            }
            first = first.max(Some((Reverse(left), found)));
        }
    }
    let summary = first.map(|(_, found)| format!("{found}, and no node's sooner"));
    worst(problems, summary.as_deref().unwrap_or("no node uses TLS"))
}

/// Whether a node that other machines can reach accepts plaintext or unidentified clients.
fn ports(state: &ClusterState) -> Finding {
    let exposed = || state.diagnostics().filter(|(_, it)| !it.settings.is_loopback_only);
    let problems = exposed().filter_map(|(node, Diagnostics { settings, is_auth_enabled, .. })| {
        let (problem, advice) = if !settings.has_tls {
            ("without TLS", "run raft-cli certs init, and replace --insecure with --certs-dir")
        } else if settings.allow_anonymous && !is_auth_enabled {
            ("and serves anyone", "run raft-cli auth enable, or remove --allow-anonymous")
        } else {
            return None;
        };
        let found = format!("node {node} listens on {} {problem}", settings.bind);
        Some(Level::Fail.because("The data is unprotected", found, advice))
    });
    let summary = match exposed().next() {
        Some(_) => "every port beyond loopback requires TLS and identifies its clients",
        None => "no node listens beyond loopback",
    };
    worst(problems, summary)
}

/// The results of the nodes' state checks.
fn divergence(state: &ClusterState) -> Finding {
    if let Some(finding) = recovery::lost_writes(state) {
        return finding;
    }
    let checks = state.statuses().map(|status| &status.state_check);
    let check = checks
        .filter(|check| !check.suspects.is_empty())
        .min_by_key(|check| check.result == StateCheckResult::NoMajority);
    let suspects = check.and_then(|check| list_nodes(check.suspects.iter().copied()));
    if let Some(nodes) =
        suspects.or_else(|| list_nodes(state.with_fault(Fault::Held(Hold::Diverged))))
    {
        return if check.is_some_and(|check| check.result == StateCheckResult::NoMajority) {
            Level::Critical.because(
                "Alarm: the nodes' data differs",
                format!("the states of {nodes} differ, and none has a majority"),
                "stop the writers, and start the voters that are down, or restore the cluster \
                 from a backup of the node that you trust",
            )
        } else {
            Level::Fail.because(
                &format!("Degraded: diverged state on {nodes}"),
                format!("the state on {nodes} differs from the majority's"),
                "see the log there, and run raft-cli recover to empty the node",
            )
        };
    }
    match state.reference.state_check.verified_index {
        Index(0) => Finding::ok("no states have been compared since the nodes started"),
        index => Finding::ok(format!(
            "a quorum had the same state at entry {index}, and no node differs"
        )),
    }
}

/// The age of the last backup that `raft-cli` has reported as stored.
fn backup(state: &ClusterState, now: UnixTime) -> Finding {
    let Backups { single, continuous } = state.reference.backups;
    let age = |record: &BackupRecord| now - record.time;
    let describe = |what: &str, record: BackupRecord| {
        format!("{what} has revision {}, and is {} old", record.revision, span(age(&record)))
    };
    let is_recent = |record: &BackupRecord| age(record) <= BACKUP_AGE_MAX;
    if let (Some(url), None) = (state.archive, continuous) {
        let url = raft_kv_protocol::text::shell::word(url);
        return Level::Warn.because(
            "The cluster is not archived",
            format!("no archiver has reported a backup to {url}"),
            &format!("start raft-cli backup --follow {url}, or read its log"),
        );
    }
    // An archiver that has been gone for a day may have been replaced by single backups.
    let is_expected = single.is_none() || state.archive.is_some();
    match (continuous.filter(|it| is_recent(it) || is_expected), single) {
        (Some(record), _) if age(&record) <= ARCHIVE_AGE_MAX => {
            Finding::ok(describe("the archive", record))
        }
        (Some(record), _) => Level::Warn.because(
            "The archive is behind",
            describe("the archive", record),
            "start raft-cli backup --follow, or read its log",
        ),
        (None, Some(record)) if is_recent(&record) => {
            Finding::ok(describe("the last backup", record))
        }
        (None, Some(record)) => Level::Advice.because(
            "",
            describe("the last backup", record),
            "check the job that runs raft-cli backup",
        ),
        (None, None) => Level::Advice.because(
            "",
            "no backup by raft-cli has been reported",
            "run raft-cli backup --follow URL",
        ),
    }
}

/// The difference between the nodes' wall clocks, less the error of the measurement.
fn clocks(state: &ClusterState) -> Finding {
    let offsets = || state.members.iter().filter_map(|member| Some((member.clock?, member.id)));
    let ahead =
        offsets().map(|(it, node)| (it.ahead_us.saturating_sub_unsigned(it.error_us), node));
    let behind =
        offsets().map(|(it, node)| (it.ahead_us.saturating_add_unsigned(it.error_us), node));
    let lead_seconds = state.reference.wall_time_lead_seconds;
    match ahead.max().zip(behind.min()) {
        Some(((high, fast), (low, slow)))
            if high > low.saturating_add_unsigned(CLOCK_SKEW_MAX_US) =>
        {
            let skew = high.abs_diff(low) as f64 / 1e6;
            let found = format!("node {fast}'s clock is {skew:.1} s ahead of node {slow}'s");
            let advice = "run NTP, because logs, certificates and the times of revisions depend on \
                          the time";
            Level::Warn.because("The clocks differ", found, advice)
        }
        _ if lead_seconds > CLOCK_SKEW_MAX_US / 1_000_000 => Level::Warn.because(
            "The clocks were ahead",
            format!("the times of new revisions are unknown for another {lead_seconds} s"),
            "the clocks were that far ahead, so select recent moments by --revision",
        ),
        _ => Finding::ok("no two clocks were found more than 1 s apart"),
    }
}

fn span(duration: Duration) -> String {
    match duration.as_secs() {
        seconds @ ..120 => format!("{seconds} s"),
        seconds @ 120..7_200 => format!("{} min", seconds / 60),
        seconds => format!("{} h", seconds / 3_600),
    }
}

fn ms(microseconds: u64) -> String {
    let decimals = usize::from(microseconds < 10_000);
    format!("{:.decimals$} ms", microseconds as f64 / 1e3)
}
