//! The client-facing API of a node.
//!
//! Every connection starts in the [`server`], which routes requests to [`http`] for keys, health
//! checks and the web page, or upgrades to the [`websocket`] protocol or the peer transport.
//! It also routes the [`etcd`] API.
//! [`admission`] checks certificates, [`auth`] identifies users, [`methods`] times the requests,
//! and [`monitoring`] serves the metrics. [`relay`] connects a client to another member.
//! [`standby`] takes the place of all this while a node rewrites its data directory.

pub(crate) mod admission;
pub(crate) mod auth;
pub(crate) mod backup_stream;
mod body;
pub(crate) mod etcd;
pub(crate) mod http;
mod init;
mod member_address;
pub(crate) mod methods;
pub(crate) mod monitoring;
mod recover;
mod relay;
pub(crate) mod restore;
pub(crate) mod server;
pub(crate) mod standby;
pub(crate) mod websocket;

use crate::budget::{MemoryBudget, Tenant};
use crate::driver::{self, observers::Observers};
use crate::inbox::{CallContext, Inbox, Responder, WatchStream};
use crate::memory::Memory;
use crate::metrics::Metrics;
use crate::net::hosts::AllowedHosts;
use crate::net::limits::ConnectionLimits;
use crate::settings::Settings;
use crate::transport::Transport;
use crate::view::ReplicaView;
use auth::Authenticator;
use axum::Router;
use backup_stream::Backups;
use methods::Methods;
use raft_kv_net::clock::Clock;
use raft_kv_net::page::Page;
use raft_kv_protocol::api::{Caller, Read, Txn};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::{Consistency, Request, Resources, Response};
use raft_kv_protocol::wire::client_frame_bytes_max;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// An error may quote the request, so it is cut off after this many characters. The charge of every
/// call covers that much.
const MESSAGE_CHARS_MAX: usize = 600;

/// What the clients of a node may use in total.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// Maximum number of client connections. The limit on open files may lower it.
    pub clients_max: usize,
    /// The memory for the buffers of those connections, in bytes.
    pub connection_bytes: usize,
    /// The memory for their requests, replies, watches and events, in bytes.
    pub budget_bytes: usize,
    /// The number of threads that serve them.
    pub threads: usize,
}

impl Default for Capacity {
    /// What fits a small machine.
    fn default() -> Self {
        Self { clients_max: 1_024, connection_bytes: 80 << 20, budget_bytes: 64 << 20, threads: 1 }
    }
}

/// The state that all API connections share.
#[derive(Debug)]
pub struct Api {
    pub(crate) settings: Arc<Settings>,
    pub(crate) view: Arc<ReplicaView>,
    pub(crate) inbox: Inbox,
    /// What `raft-cli restore` has ordered.
    pub(crate) restore_orders: restore::Orders,
    pub(crate) metrics: Arc<Metrics>,
    /// Takes over the connections of peers.
    pub(crate) transport: Arc<Transport>,
    /// The connection limits and the shutdown signal.
    pub(crate) limits: Arc<ConnectionLimits>,
    /// The memory for clients.
    pub(crate) budget: Arc<MemoryBudget>,
    /// What the process really holds.
    pub(crate) memory: Arc<Memory>,
    auth: Authenticator,
    hosts: Arc<AllowedHosts>,
    page: Page,
    observers: Observers,
    backups: Backups,
    methods: Methods,
    /// See [`Capacity::threads`].
    threads: usize,
    /// The [places](websocket::placement) of WebSocket clients on the driver's thread.
    driver_permits: Semaphore,
}

impl Api {
    /// Creates the API and the transport of a node, whose driver reads from `inbox`.
    pub fn new(
        settings: Settings,
        inbox: Inbox,
        metrics: Metrics,
        capacity: Capacity,
        page: Page,
        clock: Clock,
    ) -> Self {
        let (settings, metrics) = (Arc::new(settings), Arc::new(metrics));
        let (options, view) = (&settings.options, Arc::<ReplicaView>::default());
        let transport =
            Transport::new(settings.clone(), view.clone(), inbox.clone(), metrics.clone(), clock);
        let hosts = AllowedHosts::new(&options.address, &settings.startup_addresses);
        let published = options.profile.client_addresses().filter_map(|it| it.parse().ok());
        let published = published.filter(|_| !options.admission.requires_allowed_host);
        hosts.set_names(published.chain(options.allowed_hosts.clone()).collect());
        let methods = Methods::new(options.slow_request_ms);
        let limits =
            Arc::new(ConnectionLimits::new(capacity.clients_max, capacity.connection_bytes));
        let memory = Arc::<Memory>::default();
        Self {
            auth: Authenticator::new(&settings, view.clone(), inbox.clone(), memory.clone()),
            methods,
            threads: capacity.threads,
            budget: MemoryBudget::new(capacity.budget_bytes, memory.clone()),
            transport: Arc::new(transport),
            hosts: Arc::new(hosts),
            settings,
            view,
            inbox,
            metrics,
            memory,
            page,
            limits,
            observers: Observers::default(),
            driver_permits: Semaphore::new(websocket::placement::DRIVER_CONNECTIONS_MAX),
            restore_orders: restore::Orders::default(),
            backups: Backups::default(),
        }
    }

    /// The version that etcd would report for its cluster and its storage: `MAJOR.MINOR.0`.
    fn etcd_cluster_version(&self) -> String {
        format!("{}.0", self.settings.options.etcd_version.rsplit_once('.').unwrap_or_default().0)
    }

    /// The largest gRPC message that a client may send, in bytes. The margin is etcd's.
    fn message_bytes_max(&self) -> usize {
        self.inbox.limits().request_bytes_max + (512 << 10)
    }

    /// The largest WebSocket message that a client may send, in bytes.
    fn frame_bytes_max(&self) -> usize {
        client_frame_bytes_max(self.inbox.limits().request_bytes_max)
    }

    /// Whose share `caller` takes, and whether it is logged in.
    fn tenant(&self, caller: &Caller) -> (Tenant, Result<(), Error>) {
        match self.auth.require_login(caller) {
            Ok(()) => (caller.name().cloned().map_or(Tenant::Address, Tenant::User), Ok(())),
            refusal => (Tenant::NoLogin, refusal),
        }
    }

    /// Executes the request of a client that does not retry: one of gRPC, the gateway or HTTP. The
    /// `context` keeps a large reply charged until its next call.
    async fn call(&self, context: &CallContext, request: Request) -> Response {
        *context.reply() = None;
        let responder = |sender| Responder::Call(sender, Some(context.clone()));
        self.inbox.submit(context.caller.clone(), request, responder).await
    }

    /// Opens a watch stream. Like a call, it waits for a node that is starting.
    async fn watch(&self, context: &CallContext) -> WatchStream {
        // A node accepts watches as soon as it serves local reads. If the wait fails, the stream's
        // first watch is rejected with the reason.
        let (read, consistency) = (Read::Txn(Txn::default()), Consistency::Local);
        let _ = self.call(context, Request::Read { read, consistency }).await;
        let (caller, account) = (context.caller.clone(), context.account().clone());
        WatchStream::open(&self.inbox, caller, account, context.format)
    }

    /// The node's connections, buffers and free disk space.
    fn resources(&self) -> Resources {
        driver::resources(&self.limits, &self.budget, &self.metrics)
    }

    /// The parts that the driver shares with the connections.
    pub(crate) fn for_driver(&self) -> driver::Shared {
        driver::Shared {
            settings: self.settings.clone(),
            view: self.view.clone(),
            inbox: self.inbox.clone(),
            metrics: self.metrics.clone(),
            transport: self.transport.clone(),
            limits: self.limits.clone(),
            budget: self.budget.clone(),
            memory: self.memory.clone(),
            hosts: self.hosts.clone(),
            observers: self.observers.clone(),
        }
    }

    /// The routes of all APIs, for HTTP/1.1 and HTTP/2 alike.
    fn router(self: &Arc<Self>) -> Router {
        let page = self.page;
        let fallback = move |request| http::fallback(page, request);
        http::router(self.clone()).merge(etcd::router(self.clone())).fallback(fallback)
    }
}
