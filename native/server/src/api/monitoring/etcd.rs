//! The node's measurements under etcd's names and labels, for etcd's alerts and dashboards.
//!
//! docs/reference/metrics.md says where a meaning differs from etcd's.

use super::{Labels, Output};
use crate::api::methods::BLOCKING_CALLS;
use crate::api::{Api, etcd};
use crate::metrics::Metrics;
use crate::metrics::requests::{CLIENT_VERSIONS, CODES};
use raft_kv_consensus::RoleName;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::Status;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

/// gRPC's status codes in order, as Go spells them.
const CODE_NAMES: [&str; CODES] = [
    "OK",
    "Canceled",
    "Unknown",
    "InvalidArgument",
    "DeadlineExceeded",
    "NotFound",
    "AlreadyExists",
    "PermissionDenied",
    "ResourceExhausted",
    "FailedPrecondition",
    "Aborted",
    "OutOfRange",
    "Unimplemented",
    "Internal",
    "Unavailable",
    "DataLoss",
    "Unauthenticated",
];

/// Encodes all series. `status` is `None` if the driver does not respond.
pub(super) fn encode(out: &mut Output<'_>, api: &Api, status: Option<&Status>) -> fmt::Result {
    let id = member("server_id", api.settings.identity.node);
    out.gauges("etcd_server_id", "The ID of this member.", [(id, 1)])?;
    let version = vec![("server_version", api.settings.options.etcd_version.clone())];
    out.gauges("etcd_server_version", "The version that the etcd API reports.", [(version, 1)])?;
    // A stuck driver follows no leader, and a missing series would raise no alert.
    let has_leader = u64::from(status.is_some_and(|status| status.leader.is_some()));
    out.gauge("etcd_server_has_leader", "Whether the node knows a leader.", has_leader)?;
    if let Some(status) = status {
        state(out, status)?;
    }
    activity(out, &api.metrics)?;
    peers(out, &api.metrics)?;
    calls(out, api)
}

fn state(out: &mut Output<'_>, status: &Status) -> fmt::Result {
    let Status { store, commit_index, applied_index, .. } = status;
    let is_leader = status.role == RoleName::Leader;
    let is_learner = status.configuration.learners.contains_key(&status.node);
    let (size, size_help) = (store.database_bytes(), "The size of the store, with its history.");
    for (name, help, value) in [
        ("etcd_server_is_leader", "Whether the node leads.", is_leader.into()),
        ("etcd_server_is_learner", "Whether the node is a learner.", is_learner.into()),
        ("etcd_server_proposals_committed_total", "The commit index.", commit_index.0),
        ("etcd_server_proposals_applied_total", "The applied index.", applied_index.0),
        ("etcd_mvcc_db_total_size_in_bytes", size_help, size),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", size_help, size),
        ("etcd_debugging_mvcc_db_total_size_in_bytes", size_help, size),
        ("etcd_debugging_mvcc_keys_total", "The number of keys.", status.keys),
        ("etcd_debugging_mvcc_watcher_total", "The number of watches here.", store.watches),
        ("etcd_debugging_mvcc_current_revision", "The current revision.", store.revision.0),
        ("etcd_debugging_mvcc_compact_revision", "The oldest revision.", store.compact_revision.0),
    ] {
        out.gauge(name, help, value)?;
    }
    let quota = store.quota_bytes.map(|bytes| (Vec::new(), bytes as f64));
    out.gauges("etcd_server_quota_backend_bytes", "The cluster's quota.", quota)
}

fn activity(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let Metrics { leader_changes, writes_failed, health_checks: [failed, passed], .. } = metrics;
    for (name, help, counter) in [
        ("etcd_server_leader_changes_seen_total", "New leaders seen.", leader_changes),
        ("etcd_server_proposals_failed_total", "Writes not seen to commit.", writes_failed),
        ("etcd_server_health_success", "Requests for /health that passed.", passed),
        ("etcd_server_health_failures", "Requests for /health that failed.", failed),
    ] {
        out.counters(name, help, [(Vec::new(), read(counter))])?;
    }
    let pending = read(&metrics.writes_pending);
    out.gauge("etcd_server_proposals_pending", "Writes that await their result.", pending)?;
    for (name, file, fsyncs) in [
        ("etcd_disk_wal_fsync_duration_seconds", "the log", &metrics.fsyncs.log),
        ("etcd_disk_backend_commit_duration_seconds", "a snapshot", &metrics.fsyncs.snapshot),
    ] {
        let help = format!("The duration of an fsync of {file}.");
        out.histograms(name, &help, [(Vec::new(), fsyncs)])?;
    }
    Ok(())
}

fn peers(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let peers = metrics.peers.traffic_of_members();
    let sent = peers.iter().map(|(id, it)| (member("To", *id), read(&it.sent_bytes)));
    out.counters("etcd_network_peer_sent_bytes_total", "Bytes sent to a member.", sent)?;
    let received = peers.iter().map(|(id, it)| (member("From", *id), read(&it.received_bytes)));
    out.counters("etcd_network_peer_received_bytes_total", "Bytes from a member.", received)?;
    let failures = peers.iter().map(|(id, it)| (member("To", *id), read(&it.failures)));
    let help = "Connections to a member that broke or could not be opened.";
    out.counters("etcd_network_peer_sent_failures_total", help, failures)?;
    let round_trips = peers.iter().map(|(id, it)| (member("To", *id), &it.round_trips));
    let help = "The round trip of a ping to a member.";
    out.histograms("etcd_network_peer_round_trip_time_seconds", help, round_trips)
}

fn calls(out: &mut Output<'_>, api: &Api) -> fmt::Result {
    let (mut started, mut handled, mut durations) = (Vec::new(), Vec::new(), Vec::new());
    let (mut received, mut sent, mut by_version) = (0, 0, BTreeMap::<Labels, u64>::new());
    for method in etcd::methods() {
        let name = etcd::method_name(&method);
        let rpc = api.methods.requests.rpc(&name).expect("every method is registered");
        let (grpc_type, kind) = match (method.is_client_streaming(), method.is_server_streaming()) {
            (false, false) => ("unary", "unary"),
            (false, true) => ("server_stream", "stream"),
            (true, _) => ("bidi_stream", "stream"),
        };
        let labels = vec![
            ("grpc_method", method.name().to_owned()),
            ("grpc_service", method.parent_service().full_name().to_owned()),
            ("grpc_type", grpc_type.to_owned()),
        ];
        // In this order, no call seems to have ended without having started.
        let (ends, starts) = (rpc.handled.each_ref().map(read), rpc.started.each_ref().map(read));
        let total: u64 = starts.iter().sum();
        // `rate` sees a first failure only if its series was 0 before. Unused methods leave these
        // series out, because they would make up most of a scrape.
        for (code, count) in
            CODE_NAMES.into_iter().zip(ends).take(if total > 0 { CODES } else { 1 })
        {
            handled.push(([&[("grpc_code", code.to_owned())], &labels[..]].concat(), count));
        }
        for (version, count) in CLIENT_VERSIONS.into_iter().zip(starts).filter(|it| it.1 > 0) {
            let labels = vec![("client_api_version", version.into()), ("type", kind.into())];
            *by_version.entry(labels).or_default() += count;
        }
        // Waiting for a lock must not raise the alert on slow requests.
        if total > 0 && kind == "unary" && !BLOCKING_CALLS.contains(&name.as_str()) {
            durations.push((labels.clone(), &rpc.durations));
        }
        started.push((labels, total));
        received += read(&rpc.received_bytes);
        sent += read(&rpc.sent_bytes);
    }
    out.counters("grpc_server_started_total", "Calls that have begun.", started)?;
    out.counters("grpc_server_handled_total", "Calls that have ended.", handled)?;
    out.histograms("grpc_server_handling_seconds", "The duration of a unary call.", durations)?;
    out.counters("etcd_server_client_requests_total", "Calls by client version.", by_version)?;
    let (received, sent) = ([(Vec::new(), received)], [(Vec::new(), sent)]);
    out.counters("etcd_network_client_grpc_received_bytes_total", "Bytes of requests.", received)?;
    out.counters("etcd_network_client_grpc_sent_bytes_total", "Bytes of responses.", sent)
}

/// A label with a member's ID, as `etcdctl member list` prints it.
fn member(label: &'static str, node: NodeId) -> Labels {
    vec![(label, format!("{:x}", node.0))]
}

fn read(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}
