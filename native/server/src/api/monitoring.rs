//! Serves what a node has measured: `/metrics` for Prometheus, and its diagnostics and history for
//! WebSocket clients. None of them needs a quorum, or contains keys, values or user names.
//!
//! Label values come from fixed lists, except for the IDs of the current members.

mod etcd;

use crate::api::Api;
use crate::budget::{Account, Charge};
use crate::inbox::CallContext;
use crate::memory::Memory;
use crate::memory::steps::Step;
use crate::metrics::Metrics;
use crate::metrics::requests::{Outcome, Requests};
use crate::settings::Tls;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{
    DescriptorEncoder, EncodeGaugeValue, MetricEncoder, NoLabelSet, text,
};
use prometheus_client::metrics::MetricType;
use prometheus_client::registry::Registry;
use raft_kv_consensus::{NotReady, RoleName};
use raft_kv_disk::old_copies;
use raft_kv_net::clock::{cpu_time, wall_time};
use raft_kv_net::tls::{Expiry, NodeTls, Validity};
use raft_kv_net::websocket::Dialect;
use raft_kv_protocol::api::{Backups, Caller};
use raft_kv_protocol::error::{Error, Limit};
use raft_kv_protocol::request::{Reply, Request, Stall, Status, Wait};
use raft_kv_protocol::telemetry::Load;
use raft_kv_protocol::telemetry::bundle::{CertificateStatus, Diagnostics};
use raft_kv_protocol::telemetry::node_history::{Alarm, Cursor};
use raft_kv_protocol::time::UnixTime;
use raft_kv_protocol::wire::Frame;
use raft_kv_store::fair::Purpose;
use raft_kv_system::histogram::Histogram;
use raft_kv_system::process;
use rustix::process::{Resource, getrlimit};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::Message;

/// Prometheus's text format, which more tools read than OpenMetrics.
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// How long a scrape waits for the driver. After that it leaves out what only the driver knows.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// The body of `/metrics`.
pub(crate) async fn metrics(api: Arc<Api>, context: &CallContext) -> Result<String, Error> {
    let status = status(&api).await;
    let (text, charge) = build(context.account(), move || render(api, status), String::len).await?;
    *context.reply() = Some(charge);
    Ok(text)
}

/// Builds a report on another thread. Its size is known only then, but a client builds only one at
/// a time, and it is dropped there if it has no room.
async fn build<T: Send + 'static>(
    account: &Account,
    report: impl FnOnce() -> T + Send + 'static,
    size: fn(&T) -> usize,
) -> Result<(T, Charge), Error> {
    let payer = account.clone();
    let charged = move || {
        let report = report();
        payer.charge(Purpose::Control, 2 * size(&report)).map(|charge| (report, charge))
    };
    account.convert(usize::MAX, charged).await?
}

/// What a WebSocket client can ask about the node.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Query {
    /// The history since a cursor.
    History(Option<Cursor>),
    /// The settings and measurements.
    Diagnostics,
    /// The text of `/metrics`.
    Metrics,
    /// What the clients use, without the load by prefix.
    Clients,
    /// The load by client and by prefix.
    Load,
}

/// Builds the response to `query`, with its charge.
pub(crate) async fn answer(
    api: &Arc<Api>,
    account: &Account,
    query: Query,
    dialect: Dialect,
) -> Result<(Message, Charge), Error> {
    let status = if matches!(query, Query::Metrics) { status(api).await } else { None };
    let api = api.clone();
    let report = move || {
        let frame = match query {
            Query::History(since) => Frame::History(Box::new(api.metrics.history.since(since))),
            Query::Clients => {
                let clients = api.budget.clients().into_iter().filter(|client| !client.is_console);
                Frame::Clients(Ok(clients.map(|client| client.usage).collect()))
            }
            Query::Load => {
                let load = api.inbox.prefixes().report();
                Frame::Load(Ok(Load { clients: api.budget.clients(), ..load }))
            }
            Query::Diagnostics => Frame::Diagnostics(Box::new(diagnostics(&api))),
            Query::Metrics => Frame::Metrics(render(api, status)),
        };
        dialect.encode(frame)
    };
    build(account, report, Message::len).await
}

/// The node's status, or `None` if the driver does not respond in time.
async fn status(api: &Api) -> Option<Box<Status>> {
    match timeout(STATUS_TIMEOUT, api.inbox.call(Caller::Node, Request::Status)).await {
        Ok(Ok(Reply::Status(status))) => Some(status),
        _ => None,
    }
}

/// The paths of the old copies of the node's data, for an administrator.
pub(crate) async fn old_copies(api: &Api, caller: &Caller) -> Result<Vec<String>, Error> {
    api.auth.require_root(caller).await?;
    let data_dir = api.settings.options.data_dir.clone();
    let listed = spawn_blocking(move || old_copies::paths(&data_dir)).await;
    let paths = listed.ok().and_then(Result::ok).ok_or(Error::Unavailable)?;
    Ok(paths.iter().map(|path| path.display().to_string()).collect())
}

fn diagnostics(api: &Api) -> Diagnostics {
    let Metrics { settings, peers, history, .. } = &*api.metrics;
    let (now, series) = (wall_time(), api.methods.requests.used());
    let count = |outcome| series.iter().map(|series| series.count(outcome)).sum();
    Diagnostics {
        now,
        settings: settings.clone(),
        peers: peers.statuses(),
        certificates: certificates(api),
        is_auth_enabled: api.view.auth().is_enabled(),
        started_at: history.started_at(),
        resident_bytes: process::resident_bytes(),
        requests: Outcome::ALL.into_iter().map(count).sum(),
        failed_requests: count(Outcome::Failed),
        recent: history.recent(now),
        foreign_nodes: api.transport.life.foreign_nodes(),
        // Once a leader has made contact, the files are no longer the last copy.
        has_quarantined_data: api.settings.has_quarantined_data && api.view.known_commit().0 == 0,
    }
}

fn certificates(api: &Api) -> Vec<CertificateStatus> {
    let status = |name: &str, validity: Validity| CertificateStatus {
        name: name.to_owned(),
        expires_at: UnixTime(u64::try_from(validity.not_after).unwrap_or(0) * 1_000_000),
        is_due_for_renewal: validity.is_due_for_renewal(),
    };
    let Tls { clients, peers, .. } = &api.settings.tls;
    let peers = peers.as_deref().filter(|_| api.settings.options.has_peer_port());
    let mut all = Vec::new();
    for (tls, names) in [(clients.as_deref(), ["node", "ca"]), (peers, ["peer", "peer-ca"])] {
        if let Some(Expiry { certificate, ca }) = tls.map(NodeTls::expiry) {
            all.push(status(names[0], certificate));
            all.extend(ca.map(|ca| status(names[1], ca)));
        }
    }
    all
}

fn render(api: Arc<Api>, status: Option<Box<Status>>) -> String {
    let (mut registry, mut output) = (Registry::default(), String::new());
    registry.register_collector(Box::new(Scrape { api, status }));
    text::encode_registry(&mut output, &registry).expect("writing to a string cannot fail");
    output
}

/// One reading of all metrics.
#[derive(Debug)]
struct Scrape {
    api: Arc<Api>,
    status: Option<Box<Status>>,
}

impl Collector for Scrape {
    fn encode(&self, encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let out = &mut Output(encoder);
        node(out, &self.api)?;
        let is_ready = self.status.as_ref().is_some_and(|status| status.not_ready.is_empty());
        out.gauge("raft_kv_ready", "Whether the node is ready.", u64::from(is_ready))?;
        if let Some(status) = &self.status {
            consensus(out, status)?;
            store(out, status, self.api.settings.options.archive.is_some())?;
        }
        activity(out, &self.api.metrics)?;
        requests(out, &self.api.methods.requests)?;
        resources(out, &self.api)?;
        memory(out, &self.api.memory)?;
        etcd::encode(out, &self.api, self.status.as_deref())
    }
}

fn node(out: &mut Output<'_>, api: &Api) -> fmt::Result {
    let (identity, settings) = (&api.settings.identity, &api.metrics.settings);
    let version = vec![("version", settings.version.clone())];
    out.gauges("raft_kv_build_info", "The version of raft-kv.", [(version, 1)])?;
    let ids =
        vec![("node_id", identity.node.to_string()), ("cluster_id", identity.cluster.to_string())];
    out.gauges("raft_kv_node_info", "The IDs of the node and its cluster.", [(ids, 1)])?;
    let expiries = certificates(api).into_iter();
    let expiries = expiries.map(|it| (vec![("certificate", it.name)], it.expires_at.0 / 1_000_000));
    let help = "When a certificate of the node or a CA expires, since 1970.";
    out.gauges("raft_kv_certificate_expiry_timestamp_seconds", help, expiries)?;
    let timeout = settings.election_timeout_ms as f64 / 1e3;
    out.gauge("raft_kv_election_timeout_seconds", "The minimum election timeout.", timeout)
}

fn consensus(out: &mut Output<'_>, status: &Status) -> fmt::Result {
    let Status { configuration, store, state_check, .. } = status;
    let (verified, suspects) = (state_check.verified_index.0, state_check.suspects.len() as u64);
    let is_voter = configuration.is_voter(status.node);
    for (name, help, value) in [
        ("raft_kv_has_leader", "Whether the node knows a leader.", status.leader.is_some().into()),
        ("raft_kv_is_leader", "Whether the node leads.", (status.role == RoleName::Leader).into()),
        ("raft_kv_is_voter", "Whether the node has a vote.", is_voter.into()),
        ("raft_kv_voters", "The number of voters.", configuration.voters.len() as u64),
        ("raft_kv_term", "The current term.", status.term.0),
        ("raft_kv_last_index", "The index of the last log entry.", status.last_index.0),
        ("raft_kv_commit_index", "The index of the last committed entry.", status.commit_index.0),
        ("raft_kv_applied_index", "The index of the last applied entry.", status.applied_index.0),
        ("raft_kv_verified_index", "The last entry at which a quorum had this state.", verified),
        ("raft_kv_divergence_suspects", "The number of members whose state differs.", suspects),
        ("raft_kv_cluster_version", "The cluster version.", store.cluster_version.into()),
    ] {
        out.gauge(name, help, value)?;
    }
    let lags = status.followers.iter().map(|follower| {
        let lag = status.last_index.0.saturating_sub(follower.match_index.0);
        (vec![("peer", follower.node.to_string())], lag)
    });
    let help = "On a leader, the entries that a follower has not stored yet.";
    out.gauges("raft_kv_follower_lag_entries", help, lags)?;
    let contacts = status.followers.iter().filter_map(|follower| {
        Some((vec![("peer", follower.node.to_string())], follower.last_contact_ms? as f64 / 1e3))
    });
    let help = "On a leader, the time since a follower's last response.";
    out.gauges("raft_kv_follower_last_contact_seconds", help, contacts)?;
    let waits = Wait::ALL.into_iter().zip(status.waits.waited_us);
    let waits = waits.map(|(it, us)| (vec![("reason", it.code().to_owned())], us as f64 / 1e6));
    let help = "The time for which writes have waited before the log, by reason.";
    out.counters("raft_kv_write_wait_seconds_total", help, waits)?;
    let stalls = Stall::ALL.into_iter().zip(status.waits.stalled_us);
    let stalls =
        stalls.map(|(stall, us)| (vec![("reason", stall.code().to_owned())], us as f64 / 1e6));
    let help = "The time for which the node has not written its log or applied entries, by reason.";
    out.counters("raft_kv_stall_seconds_total", help, stalls)?;
    let help = "The number of nodes known to hold committed writes that the majority lacks.";
    out.gauge("raft_kv_lost_writes", help, status.nodes_with_lost_writes().count() as u64)?;
    let help = "Whether this node may have forgotten something, and has no leader to confirm it.";
    let is_unconfirmed = status.not_ready.contains(&NotReady::Unconfirmed);
    out.gauge("raft_kv_unconfirmed", help, u64::from(is_unconfirmed))?;
    let help = "Whether this node is held, and serves no key.";
    out.gauge("raft_kv_held", help, u64::from(status.hold().is_some()))?;
    let alarms = Alarm::ALL.map(|alarm| {
        (vec![("alarm", alarm.code().to_owned())], u64::from(alarm.is_raised(status)))
    });
    out.gauges("raft_kv_alarm", "Whether a condition holds that needs an operator.", alarms)
}

fn store(out: &mut Output<'_>, status: &Status, has_archive: bool) -> fmt::Result {
    let (store, values) = (&status.store, status.store.values);
    for (name, help, value) in [
        ("raft_kv_keys", "The number of keys.", status.keys),
        ("raft_kv_store_bytes", "The size of the store, with its history.", store.bytes),
        ("raft_kv_store_used_bytes", "The size that counts against the quota.", store.used_bytes),
        ("raft_kv_store_file_bytes", "What the current data needs of files.", store.stored_bytes),
        ("raft_kv_revision", "The current revision.", store.revision.0),
        ("raft_kv_compact_revision", "The oldest readable revision.", store.compact_revision.0),
        ("raft_kv_undo_oldest_revision", "How far back undo reaches.", store.oldest_revision.0),
        ("raft_kv_undo_bytes", "The approximate disk space of the undo history.", store.undo_bytes),
        (
            "raft_kv_store_memory_used_bytes",
            "What its keys take of memory.",
            store.memory_used_bytes,
        ),
        ("raft_kv_cache_bytes", "The memory of large values.", values.cache_bytes),
        ("raft_kv_cache_limit_bytes", "The size of the cache.", values.cache_bytes_max),
        ("raft_kv_dirty_bytes", "The memory of values not yet in files.", values.dirty_bytes),
        ("raft_kv_value_file_bytes", "The size of the value files.", values.file_bytes),
        ("raft_kv_corrupt_value_files", "Value files that await a repair.", values.corrupt_files),
        (
            "raft_kv_corrupt_journal",
            "1 while a journal file that a restart needs is corrupt.",
            values.has_corrupt_journal.into(),
        ),
        ("raft_kv_leases", "The number of leases.", store.leases),
        ("raft_kv_watches", "The number of watches at this node.", store.watches),
    ] {
        out.gauge(name, help, value)?;
    }
    if let Some(undo) = status.undo {
        let help = "The node has every change of this many seconds.";
        out.gauge("raft_kv_undo_reach_seconds", help, undo.reach_seconds)?;
        let help = "For how long it should keep a change.";
        out.gauge("raft_kv_undo_retention_seconds", help, undo.retention_seconds)?;
        let help = "1 while the lack of room makes the reach shorter than the retention.";
        out.gauge("raft_kv_undo_cut_short", help, u32::from(undo.is_cut_short))?;
        let help = "1 while the node gets earlier changes from other members.";
        out.gauge("raft_kv_undo_backfilling", help, u32::from(undo.is_backfilling))?;
    }
    let oldest_time = store.oldest_time.known().map(|time| (Vec::new(), time.0 as f64 / 1e6));
    let help = "The time of the revision to which undo reaches back.";
    out.gauges("raft_kv_undo_oldest_timestamp_seconds", help, oldest_time)?;
    let limits = [("quota", Limit::Quota), ("memory", Limit::Memory), ("disk", Limit::Disk)];
    let limits = limits.map(|(name, limit)| {
        (vec![("limit", name.to_owned())], f64::from(limit == store.nearest_limit))
    });
    out.gauges("raft_kv_store_nearest_limit", "1 for the limit that is used most.", limits)?;
    let help = "Times that the capacity forced out history before its retention ended.";
    out.counters("raft_kv_history_evictions_total", help, [(Vec::new(), store.history_evictions)])?;
    let help = "Values that were read from a file for clients.";
    out.counters("raft_kv_cache_misses_total", help, [(Vec::new(), values.misses)])?;
    let help = "Reads that have found a value file corrupt.";
    out.counters("raft_kv_corrupt_reads_total", help, [(Vec::new(), values.failed_reads)])?;
    let memory = store.memory_limit_bytes.map(|bytes| (Vec::new(), bytes as f64));
    out.gauges("raft_kv_store_memory_limit_bytes", "What the nodes' memory can hold.", memory)?;
    let Backups { single, continuous } = status.backups;
    let ages =
        [("single", single), ("continuous", continuous)].into_iter().filter_map(|(kind, it)| {
            Some((vec![("kind", kind.to_owned())], (wall_time() - it?.time).as_secs_f64()))
        });
    let help = "The time since the last backup that raft-cli has reported as stored.";
    out.gauges("raft_kv_backup_age_seconds", help, ages)?;
    let help = "1 if the node has --archive, and no archiver has reported a backup.";
    out.gauge("raft_kv_archive_missing", help, u32::from(has_archive && continuous.is_none()))?;
    let quota = store.quota_bytes.map(|bytes| (Vec::new(), bytes as f64));
    out.gauges("raft_kv_store_quota_bytes", "The smaller of the quota and the capacity.", quota)?;
    let capacity = store.capacity_bytes.map(|bytes| (Vec::new(), bytes as f64));
    out.gauges("raft_kv_store_capacity_bytes", "What the nodes' disks can hold.", capacity)
}

fn activity(out: &mut Output<'_>, metrics: &Metrics) -> fmt::Result {
    let mut counter = |name, help, counter: &AtomicU64| {
        out.counters(name, help, [(Vec::new(), counter.load(Ordering::Relaxed))])
    };
    counter("raft_kv_elections_total", "Elections that the node started.", &metrics.elections)?;
    counter("raft_kv_leader_changes_total", "New leaders seen.", &metrics.leader_changes)?;
    counter("raft_kv_snapshots_taken_total", "Snapshots taken.", &metrics.snapshots_taken)?;
    let help = "Snapshots received from a leader.";
    counter("raft_kv_snapshots_installed_total", help, &metrics.snapshots_installed)?;
    let help = "On a leader, the time from appending an entry to committing it.";
    out.histograms("raft_kv_commit_duration_seconds", help, [(Vec::new(), &metrics.commits)])?;
    let help = "The duration of an fsync of the log.";
    out.histograms("raft_kv_fsync_duration_seconds", help, [(Vec::new(), &metrics.fsyncs.log)])?;
    let peers = metrics.peers.statuses();
    let up = peers.iter().map(|it| (vec![("peer", it.node.to_string())], u64::from(it.is_up)));
    out.gauges("raft_kv_peer_up", "Whether the node is in contact with a member.", up)?;
    let round_trips = peers.iter().filter_map(|peer| {
        Some((vec![("peer", peer.node.to_string())], peer.round_trip_us? as f64 / 1e6))
    });
    let help = "The median round trip of the last pings to a member.";
    out.gauges("raft_kv_peer_round_trip_seconds", help, round_trips)
}

fn requests(out: &mut Output<'_>, requests: &Requests) -> fmt::Result {
    let (mut counts, mut durations) = (Vec::new(), Vec::new());
    let used = requests.used();
    for series in &used {
        let labels = vec![("api", series.api.to_owned()), ("method", series.method.clone())];
        for outcome in Outcome::ALL {
            let mut labels = labels.clone();
            labels.push(("outcome", outcome.label().to_owned()));
            counts.push((labels, series.count(outcome)));
        }
        durations.push((labels, &series.durations));
    }
    out.counters("raft_kv_requests_total", "Client requests that have ended.", counts)?;
    let help = "The time from reading a request to the start of its response.";
    out.histograms("raft_kv_request_duration_seconds", help, durations)?;
    let slow = [(Vec::new(), requests.slow_count())];
    out.counters("raft_kv_slow_requests_total", "Requests slower than --slow-request.", slow)
}

/// The process's resources. `process_*` are the names that Prometheus's client libraries use.
fn resources(out: &mut Output<'_>, api: &Api) -> fmt::Result {
    let used = api.resources();
    for (name, help, value) in [
        ("raft_kv_client_connections", "Open client connections.", used.connections),
        ("raft_kv_client_connections_max", "The limit on clients.", used.connections_max),
        ("raft_kv_pending_connections", "Connections not yet admitted.", used.pending_connections),
        ("raft_kv_buffer_bytes", "Memory reserved for clients.", used.buffer_bytes),
        ("raft_kv_buffer_max_bytes", "The limit on that memory.", used.buffer_bytes_max),
    ] {
        out.gauge(name, help, value as f64)?;
    }
    let cpu = [(Vec::new(), cpu_time().as_secs_f64())];
    out.counters("process_cpu_seconds_total", "User and system CPU time.", cpu)?;
    let started = api.metrics.history.started_at().0 as f64 / 1e6;
    out.gauge("process_start_time_seconds", "The time of the start, since 1970.", started)?;
    for (name, help, value) in [
        ("raft_kv_disk_free_bytes", "Free space for the data directory.", used.disk_free_bytes),
        ("process_resident_memory_bytes", "Resident memory.", process::resident_bytes()),
        ("process_open_fds", "Open file descriptors.", process::open_files()),
        ("process_max_fds", "The limit on file descriptors.", getrlimit(Resource::Nofile).current),
    ] {
        out.gauges(name, help, value.map(|value| (Vec::new(), value as f64)))?;
    }
    Ok(())
}

/// What the process really holds, as far as its program measures that.
fn memory(out: &mut Output<'_>, memory: &Memory) -> fmt::Result {
    let reading = memory.gauge.get().and_then(|gauge| gauge.read());
    let (held, limit) = reading.map(|it| (it.held_bytes as f64, it.limit_bytes as f64)).unzip();
    let heap = memory.heap_bytes().map(|bytes| bytes as f64);
    let [difference, peak] = [&memory.unaccounted_bytes, &memory.unaccounted_peak_bytes]
        .map(|bytes| heap.and(Some(bytes.load(Ordering::Relaxed) as f64)));
    for (name, help, value) in [
        ("raft_kv_memory_held_bytes", "Memory that counts against the limit.", held),
        ("raft_kv_memory_limit_bytes", "The nearest limit on memory.", limit),
        ("raft_kv_memory_heap_bytes", "Memory that is allocated and in use.", heap),
        ("raft_kv_memory_unaccounted_bytes", "The heap, less all estimates.", difference),
        ("raft_kv_memory_unaccounted_peak_bytes", "The highest such difference.", peak),
    ] {
        out.gauges(name, help, value.map(|value| (Vec::new(), value)))?;
    }
    let label = |step: Step| vec![("step", step.label().to_owned())];
    let active = Step::ALL.map(|step| (label(step), u64::from(memory.is_active(step))));
    out.gauges("raft_kv_load_shedding_active", "Whether a step is in effect.", active)?;
    let counts = Step::ALL.map(|step| (label(step), memory.count(step)));
    out.counters("raft_kv_load_shedding_steps_total", "How often a step has begun.", counts)
}

type Labels = Vec<(&'static str, String)>;

/// Encodes metrics, each with its description.
struct Output<'a>(DescriptorEncoder<'a>);

impl Output<'_> {
    fn gauge(&mut self, name: &str, help: &str, value: impl EncodeGaugeValue) -> fmt::Result {
        self.gauges(name, help, [(Vec::new(), value)])
    }

    fn gauges<V: EncodeGaugeValue>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, V)>,
    ) -> fmt::Result {
        self.family(name, help, MetricType::Gauge, values, |out, value| out.encode_gauge(&value))
    }

    /// `name` includes `_total`. The values are encoded like gauges, because `encode_counter` adds
    /// that suffix only to the samples, which is correct for OpenMetrics alone.
    fn counters<V: EncodeGaugeValue>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, V)>,
    ) -> fmt::Result {
        self.family(name, help, MetricType::Counter, values, |out, value| out.encode_gauge(&value))
    }

    fn histograms<'h>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = (Labels, &'h Histogram)>,
    ) -> fmt::Result {
        self.family(name, help, MetricType::Histogram, values, |out, histogram| {
            let counts = histogram.counts();
            let sum = counts.sum().as_secs_f64();
            out.encode_histogram::<NoLabelSet>(sum, counts.total(), &counts.exported(), None)
        })
    }

    fn family<V>(
        &mut self,
        name: &str,
        help: &str,
        kind: MetricType,
        values: impl IntoIterator<Item = (Labels, V)>,
        encode: impl Fn(&mut MetricEncoder<'_>, V) -> fmt::Result,
    ) -> fmt::Result {
        let mut family = self.0.encode_descriptor(name, help, None, kind)?;
        for (labels, value) in values {
            if labels.is_empty() {
                encode(&mut family, value)?;
            } else {
                encode(&mut family.encode_family(&labels)?, value)?;
            }
        }
        Ok(())
    }
}
