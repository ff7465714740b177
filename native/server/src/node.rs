//! Wires up the parts of a node, and shuts them down.
//!
//! Startup binds the port and runs the [`mod@bootstrap`]. The [`Driver`]
//! task then owns the replica, the [writer] thread owns the files, and every connection is a task
//! that talks to the driver through the [inbox](crate::inbox). Peer and WebSocket connections
//! share the driver's thread; HTTP and gRPC have the threads of the [`Server`].

mod bootstrap;
mod by_address;
mod capacity;
mod certificates;
pub(crate) mod control;
mod discovery;
mod force;
mod init;
mod inquiry;
mod lifecycle;
mod load_shedding;
mod messages;
mod recollection;
mod replica;
pub(crate) mod resources;
mod rewrite;
mod standby;
mod systemd;

use crate::api::Api;
use crate::api::server::Server;
use crate::driver::{Driver, transcript};
use crate::inbox::Inbox;
use crate::metrics::Metrics;
use crate::net::listener::Listener;
use crate::options::{BootstrapMode, NodeOptions, Port, Traffic};
use crate::settings::{Settings, Tls};
use crate::transport::announce;
use crate::view::Recollection;
use bootstrap::{Bootstrapped, bootstrap};
use capacity::DiskMonitor;
use certificates::Certificates;
use control::{BLOCKING_TIMEOUT, Control};
use futures_util::future::OptionFuture;
use load_shedding::Sampler;
use raft_kv_consensus::Configuration;
use raft_kv_disk::error::NodeError;
use raft_kv_disk::files::node_history::Recorder;
use raft_kv_disk::markers::Marker;
use raft_kv_disk::quarantine;
use raft_kv_disk::startup::permission;
use raft_kv_net::address::{host_and_port, is_loopback};
use raft_kv_net::clock::Clock;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::config::{Limits, ValueLimits};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::telemetry::bundle::NodeSettings;
use raft_kv_replica::lifecycle::{Decision, Event, Opening, Restart};
use raft_kv_store::capacity::write_bytes_max;
use raft_kv_system::limits::{MEMORY_BYTES_DEFAULT, memory_bytes};
use raft_kv_system::process::ProcessMemory;
use replica::Restored;
use resources::MemoryPlan;
use standby::Standby;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::thread::JoinHandle;
use tokio::runtime;
use tokio::time::timeout;
use tracing::{info, warn};

/// How a run has ended, after which the node starts again.
struct Previous {
    restart: Restart,
    /// The options, with the id and the members that the run has resolved.
    options: NodeOptions,
}

/// The threads of an incarnation. They are joined outside its runtime, because that blocks.
#[derive(Default)]
struct Threads {
    server: Option<Server>,
    writer: Option<JoinHandle<()>>,
    recorder: Option<Recorder>,
    sampler: Option<Sampler>,
}

/// Runs a node on this thread until `control` stops it. The port is bound before the disk is
/// touched, so that a port conflict changes nothing.
pub(crate) fn run(options: &NodeOptions, control: &Control) -> Result<(), NodeError> {
    let clock = Clock::start();
    let mut listener = Listener::bind(&options.ports)?;
    let certificates = secure(options, &listener, control)?;
    let tls = &certificates.as_ref().map(|loaded| loaded.tls.clone()).unwrap_or_default();
    let mut previous = None;
    loop {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(NodeError::cannot_start)?;
        let mut threads = Threads::default();
        let last = previous.as_ref();
        let run = run_incarnation(options, &mut listener, tls, clock, control, last, &mut threads);
        let exit = control.fatal.catch_panic(|| runtime.block_on(run)).unwrap_or(Ok(None));
        if !matches!(exit, Ok(Some(_))) {
            // Clients must fail over even if a failed disk keeps the writer from exiting.
            listener.stop_listening();
        }
        if let Some(server) = threads.server {
            server.stop(BLOCKING_TIMEOUT);
        }
        if let Some(sampler) = threads.sampler {
            sampler.stop();
        }
        // This drops the driver, which tells the writer to finish its queue and exit.
        runtime.shutdown_timeout(BLOCKING_TIMEOUT);
        if let Some(recorder) = threads.recorder {
            recorder.stop(exit.is_ok() && control.fatal.check().is_ok());
        }
        let _ = threads.writer.map(JoinHandle::join);
        control.fatal.check()?;
        previous = exit?;
        if previous.is_none() {
            return Ok(());
        }
    }
}

/// Loads the node's certificates if it has any, and otherwise checks that it may do without.
fn secure(
    options: &NodeOptions,
    listener: &Listener,
    control: &Control,
) -> Result<Option<Certificates>, NodeError> {
    let is_exposed = |port: &&Port| !options.has_tls(port) && !listener.is_loopback_only(port);
    if let Some(port) = data_ports(options).find(is_exposed).filter(|_| !options.insecure) {
        return Err(NodeError::options(format!(
            "refusing to listen on {} without TLS, since anyone who reaches the port could read \
             and change all data; run raft-cli certs init DIR HOST... and add --certs-dir DIR, or \
             add --insecure",
            port.address
        )));
    }
    let has_tls = options.tls.is_some() || options.peer_tls.is_some();
    has_tls.then(|| Certificates::start(options, control.reload.clone())).transpose()
}

/// The ports that give access to the data.
fn data_ports(options: &NodeOptions) -> impl Iterator<Item = &Port> {
    options.ports.iter().filter(|port| port.traffic != Traffic::Metrics)
}

/// Runs one incarnation, from bootstrap to shutdown. Returns `None` if the node was shut down, or
/// its [fatal error](Control::fatal) is set.
///
/// `previous` is how the last run in this process has ended, if there was one.
/// The caller must join `threads`.
async fn run_incarnation(
    options: &NodeOptions,
    listener: &mut Listener,
    tls: &Tls,
    clock: Clock,
    control: &Control,
    previous: Option<&Previous>,
    threads: &mut Threads,
) -> Result<Option<Previous>, NodeError> {
    let restart = previous.map(|previous| &previous.restart);
    let is_continued = matches!(restart, Some(Restart::Decided(_) | Restart::OlderCopy { .. }));
    let is_greeted = is_continued || matches!(restart, Some(Restart::Corrupt(_)));
    let memory = options.memory_bytes.or_else(|| memory_bytes(options.request_bytes_max));
    let memory = memory.unwrap_or(MEMORY_BYTES_DEFAULT);
    let plan =
        MemoryPlan::for_requests(memory, options.request_bytes_max, options.needed_txn_ops())?;
    let console = &control.hooks.console;
    let mut standby = Standby::new(listener, tls, control);
    let failure = match previous {
        Some(Previous { restart, options }) => rewrite::carry_out(restart, options, &mut standby)?,
        None => None,
    };
    let is_marked = permission::exists(&options.data_dir, options.archive.is_some());
    let is_by_address = matches!(options.mode, BootstrapMode::ByAddress(_));
    let bootstrapped = tokio::select! {
        biased;
        () = control.stop.wait() => return Ok(None),
        bootstrapped = bootstrap(options, tls, &mut standby, previous, clock) => bootstrapped?,
    };
    drop(standby);
    let Bootstrapped { ref options, opening, mut opened, start, peers, addresses, warnings } =
        bootstrapped;
    let Opening { decision, record, running, .. } = opening;
    let files = opened.dir.path().to_owned();
    let own = capacity::Own::measure(plan, options);
    let capacity_bytes = own.memory_bytes;
    let (inbox, inbound) = Inbox::new(options.timing.clone(), limits(options, plan));
    let identity = opened.identity.clone();
    let is_waiting = matches!(decision, Decision::Wait(_) | Decision::Join(_));
    let awaits_init = is_waiting && options.is_initial_member() && !is_marked;
    permission::record_archive(&options.data_dir, options.archive.as_ref().filter(|_| awaits_init));
    let recollection = Marker::Recollection.within(&files).read_json();
    let recollection = Recollection::of(identity.incarnation, recollection);
    let settings = Settings {
        options: options.clone(),
        running,
        failure,
        identity,
        start,
        tls: tls.clone(),
        capacity_bytes,
        disk_bytes: own.disk_bytes,
        startup_members: peers,
        startup_addresses: addresses.clone(),
        awaits_init,
        has_quarantined_data: quarantine::has_data(&options.data_dir),
        runs_as_etcd: is_by_address,
    };
    let metrics = Metrics::new(reported_settings(options, listener, settings.limit_bytes()));
    let capacity = plan.capacity(options.connections_max);
    let api = Arc::new(Api::new(settings, inbox, metrics, capacity, control.hooks.page, clock));
    let Api { settings, view, inbox, metrics, transport, .. } = &*api;
    let mut state = opened.take_state(match restart {
        Some(Restart::Repair) => usize::MAX,
        _ => inbox.limits().log_keep_bytes,
    });
    let start = replica::Start {
        holds: record.holds,
        recall: recollection.history.clone(),
        capacity: own,
        state: state.as_mut(),
    };
    let Restored { replica, writer, disk_state, thread } =
        replica::restore(&api, &control.fatal, opened, clock, start)?;
    transport.update_links(|links, _| {
        recollection.peers.iter().for_each(|(node, process)| links.recall(*node, *process));
    });
    view.recollection.send_replace(recollection);
    threads.writer = Some(thread);

    if !is_greeted {
        transcript::banner(options.id, &addresses).into_iter().for_each(|line| console.print(line));
    }
    for warning in &warnings {
        warn!("{warning}");
    }
    if !is_greeted {
        if !control.hooks.page.0().is_empty() {
            let scheme = if options.tls.is_some() { "https" } else { "http" };
            info!("the web page is at {scheme}://{}/", options.client_address());
        }
        warn_if_unreachable(options, listener);
        warn_if_overcommitted(options, &api);
    }
    warn_if_moved(options, replica.raft().configuration());

    threads.recorder =
        Recorder::start(&files, metrics.history.clone(), metrics.disk_free_bytes.subscribe());
    threads.server = Some(Server::start(&api, listener)?);
    let gauge = control.hooks.memory.clone().unwrap_or_else(|| Arc::new(ProcessMemory::open()));
    threads.sampler = Some(Sampler::start(api.clone(), gauge).map_err(NodeError::cannot_start)?);
    tokio::spawn(recollection::store(view.recollection.subscribe(), files.clone()));
    tokio::spawn(announce::run_rounds(transport.clone()));
    let shared = api.for_driver();
    let fatal = control.fatal.clone();
    let old_entries = writer.old_entries.clone();
    let snapshot_lacks_space = writer.snapshot_lacks_space.clone();
    let standing = replica.standing();
    let mut driver = Driver::new(shared, fatal, replica, clock, writer, console.clone());
    let monitor = DiskMonitor { path: files, old_entries };
    tokio::spawn(monitor.run(metrics.clone(), inbox.reports()));
    tokio::spawn(capacity::follow_memory(settings.clone(), transport.clone()));
    driver.load(state);
    // Such a node is a voter of a new cluster, unless it turns out to have lost its data.
    let expects_a_vote = awaits_init
        && !options.no_bootstrap
        && !settings.has_quarantined_data
        && settings.identity.cluster == options.cluster_id(options.initial_members());
    driver.begin_transcript(expects_a_vote, is_continued);
    // As a spawned task, the driver is scheduled after the connection tasks that are ready, and
    // so sees their input as one batch.
    let driver = tokio::spawn(driver.run(inbound, disk_state));
    let fatal = control.fatal.clone();
    tokio::spawn(async move {
        if driver.await.is_err_and(|error| error.is_panic()) {
            fatal.set_panicked();
        }
    });
    let _ = control.listening.set(());
    if is_by_address {
        tokio::spawn(by_address::announce_readiness(view.clone()));
    }
    let report = |event: Event| transport.life.report(event);
    let report_events = async {
        tokio::join!(
            async {
                snapshot_lacks_space.wait().await;
                report(Event::NoSpace);
            },
            init::follow_marker(settings, view, is_marked, &transport.life),
            OptionFuture::from(is_by_address.then_some(async {
                by_address::removed(settings, view, inbox).await;
                report(Event::Removed);
            })),
        );
        pending::<Infallible>().await
    };
    let notifies_systemd = control.hooks.notifies_systemd && systemd::is_enabled();
    tokio::select! {
        () = control.stop.wait() => {}
        restart = lifecycle::run(&api, standing, record) => {
            return Ok(Some(Previous { restart: restart?, options: options.clone() }));
        }
        never = report_events => match never {},
        never = systemd::report(inbox), if notifies_systemd => match never {},
        _ = control.fatal.wait() => return Ok(None),
    }

    let report_stopping = OptionFuture::from(notifies_systemd.then(systemd::report_stopping));
    let shut_down = async {
        tokio::join!(report_stopping, transfer_leadership(inbox));
        listener.close(&api.limits, options.drain_timeout).await;
    };
    tokio::select! {
        () = shut_down => {}
        _ = control.fatal.wait() => {}
    }
    Ok(None)
}

/// The settings that the node reports to clients. They must not include secrets.
fn reported_settings(options: &NodeOptions, listener: &Listener, quota_bytes: u64) -> NodeSettings {
    let NodeOptions { timing, history_retention, .. } = options;
    let protection = |port: &&Port| (listener.is_loopback_only(port), options.has_tls(port));
    let port = data_ports(options).min_by_key(protection).expect("there is a port for peers");
    NodeSettings {
        version: env!("CARGO_PKG_VERSION").to_owned(),
        cluster_version_max: options.cluster_version_max,
        peer_address: options.has_peer_port().then(|| options.address.clone()),
        bind: port.address.clone(),
        is_loopback_only: listener.is_loopback_only(port),
        has_tls: options.has_tls(port),
        allow_anonymous: options.admission.allow_anonymous,
        quota_bytes,
        data_dir: options.data_dir.display().to_string(),
        no_bootstrap: options.no_bootstrap,
        archive: options.archive.clone(),
        election_timeout_ms: timing.election_timeout_min.as_millis() as u64,
        heartbeat_interval_ms: timing.heartbeat_interval.as_millis() as u64,
        read_lease_drift_percent: timing.read_lease_drift_percent,
        history_retention_ms: history_retention.age.map(|age| age.as_millis() as u64),
        history_retention_bytes: history_retention.bytes,
        slow_request_ms: options.slow_request_ms,
        address: options.address.clone(),
    }
}

/// Warns if a host name that looks public resolves only to loopback addresses.
fn warn_if_unreachable(options: &NodeOptions, listener: &Listener) {
    for port in options.ports.iter().filter(|port| !port.is_unix && listener.is_loopback_only(port))
    {
        let (host, port) = host_and_port(&port.address);
        if !is_loopback(host) {
            warn!(
                "{host} resolves only to loopback addresses (see /etc/hosts); for other machines \
                 to reach this node, add --bind 0.0.0.0:{port}"
            );
        }
    }
}

/// Warns if the flags ask for more memory or file descriptors than the process may use.
fn warn_if_overcommitted(options: &NodeOptions, api: &Api) {
    let capacity = api.settings.capacity_bytes;
    let clients = api.limits.clients_max();
    let disk = api.settings.disk_bytes;
    if let Some(quota) = options.quota_bytes.filter(|quota| *quota > disk) {
        warn!(
            "this node's disk has room for only {disk} bytes of data, less than its quota of \
             {quota}; unless the values compress, the disk limit comes first"
        );
    }
    let write_bytes = write_bytes_max(Some(capacity.min(disk)));
    if options.request_bytes_max > write_bytes {
        warn!(
            "the node's capacity allows writes of only {write_bytes} bytes; give it more memory or \
             disk space, or lower --max-request-bytes"
        );
    }
    if options.connections_max.is_some_and(|count| count > clients) {
        warn!(
            "the limit on open files allows only {clients} client connections; raise it, or lower \
             --max-connections"
        );
    }
}

/// Warns if the stored configuration lists this node at another address.
fn warn_if_moved(options: &NodeOptions, configuration: &Configuration) {
    let NodeOptions { id, address, .. } = options;
    if let Some(member) = configuration.members.get(id)
        && member.address != *address
    {
        warn!(
            "the last known configuration lists node {id} at {}, not at {address}; listen there, \
             or run raft-cli member update {id} {address}",
            member.address
        );
    }
}

/// Transfers leadership before shutdown (thesis §3.10), which spares the cluster an election
/// timeout.
async fn transfer_leadership(inbox: &Inbox) {
    let transfer = inbox.call(Caller::Node, Request::Transfer { to: None });
    let _ = timeout(inbox.timing().election_timeout_max, transfer).await;
}

/// The number of distinct snapshot thresholds in a cluster. With 5 consecutive node ids, two nodes
/// share one. More thresholds would lie closer together.
const SNAPSHOT_SLOTS: u64 = 4;

/// The node's limits, with the snapshot thresholds staggered by node id.
///
/// All nodes apply the same log, so with equal thresholds they would all take a snapshot at the
/// same moment. Every threshold stays above half of the default, so that no node takes twice as
/// many snapshots as another.
fn limits(options: &NodeOptions, plan: MemoryPlan) -> Limits {
    let Limits { snapshot_log_bytes: bytes, snapshot_log_entries: entries, values, .. } =
        plan.limits();
    let slot = options.id.0 % SNAPSHOT_SLOTS;
    let steps = 2 * SNAPSHOT_SLOTS;
    let native_ops_max =
        options.native_txn_ops_max.unwrap_or(plan.affordable_txn_ops(options.request_bytes_max));
    Limits {
        snapshot_log_bytes: bytes - bytes / steps as usize * slot as usize,
        snapshot_log_entries: entries - entries / steps * slot,
        history_retention: options.history_retention,
        request_bytes_max: options.request_bytes_max,
        txn_ops_max: native_ops_max.max(options.txn_ops_max),
        values: ValueLimits {
            cache_bytes: options.cache_bytes.unwrap_or(values.cache_bytes),
            ..values
        },
        ..plan.limits()
    }
}
