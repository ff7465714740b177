//! The client-facing API of a node.
//!
//! Every connection starts in the [`server`], which routes requests to [`http`] for keys, health
//! checks and the web page, or upgrades to the [`websocket`] protocol or the peer transport.
//! It also routes the [`etcd`] API.
//! [`admission`] checks certificates, [`auth`] identifies users,
//! [`hosts`] keeps out foreign web pages, and [`observers`]
//! streams status reports. [`methods`] times the requests, and [`monitoring`] serves the metrics.
//! [`relay`] connects a client to another member.

pub(crate) mod admission;
pub(crate) mod auth;
pub(crate) mod backup_stream;
pub(crate) mod etcd;
pub(crate) mod hosts;
pub(crate) mod http;
mod init;
pub(crate) mod methods;
pub(crate) mod monitoring;
pub(crate) mod observers;
mod relay;
pub(crate) mod server;
pub(crate) mod websocket;

use crate::budget::turns::Turns;
use crate::budget::{Budget, Tenant};
use crate::inbox::{CallContext, Responder, WatchStream};
use crate::memory::Memory;
use crate::net::limits::ConnectionLimits;
use crate::options::{NodeOptions, WATCH_PROGRESS_INTERVAL};
use crate::transport::LocalNode;
use auth::Authenticator;
use axum::Router;
use backup_stream::Backups;
use hosts::AllowedHosts;
use methods::Methods;
use observers::Observers;
use raft_kv_core::error::Error;
use raft_kv_core::request::{Consistency, Request, Resources, Response};
use raft_kv_core::store::auth::Caller;
use raft_kv_core::store::command::Read;
use raft_kv_core::store::txn::Txn;
use raft_kv_core::wire::client_frame_bytes_max;
use raft_kv_net::page::Page;
use std::sync::Arc;
use std::time::Duration;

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
}

impl Default for Capacity {
    /// What fits a small machine.
    fn default() -> Self {
        Self { clients_max: 1_024, connection_bytes: 80 << 20, budget_bytes: 64 << 20 }
    }
}

/// The state that all API connections share.
#[derive(Debug)]
pub struct Api {
    /// The node's identity and its inbox.
    pub node: Arc<LocalNode>,
    /// Finds out who a client is.
    pub auth: Authenticator,
    /// The accepted values of the `Host` and `Origin` headers.
    pub hosts: AllowedHosts,
    /// See [`NodeOptions::watch_progress_interval`](crate::NodeOptions::watch_progress_interval).
    pub watch_progress_interval: Duration,
    /// The version that the etcd API reports, as `MAJOR.MINOR.PATCH`.
    pub etcd_version: String,
    /// The files of the web page.
    pub page: Page,
    /// The connection limits and the shutdown signal.
    pub limits: Arc<ConnectionLimits>,
    /// The clients that receive status reports.
    pub observers: Observers,
    /// Limits the backups that this node sends at once.
    pub backups: Backups,
    /// The request metrics of each method.
    pub methods: Methods,
    /// The memory for clients.
    pub budget: Arc<Budget>,
    /// What the process really holds.
    pub memory: Arc<Memory>,
    /// The WebSocket clients' share of the driver's thread.
    pub turns: Turns,
}

impl Api {
    /// Creates the API of `node`, in a cluster whose members are at `addresses`.
    pub fn new(node: Arc<LocalNode>, addresses: &[String], capacity: Capacity) -> Self {
        let hosts = AllowedHosts::new(&node.address, addresses);
        let methods = Methods::new(&node.metrics.requests);
        let limits =
            Arc::new(ConnectionLimits::new(capacity.clients_max, capacity.connection_bytes));
        let memory = Arc::<Memory>::default();
        Self {
            auth: Authenticator::new(node.clone(), memory.clone()),
            methods,
            budget: Budget::new(capacity.budget_bytes, memory.clone()),
            node,
            hosts,
            memory,
            watch_progress_interval: WATCH_PROGRESS_INTERVAL,
            etcd_version: NodeOptions::ETCD_VERSION.to_owned(),
            page: Page::default(),
            limits,
            observers: Observers::default(),
            turns: Turns::default(),
            backups: Backups::default(),
        }
    }

    /// The version that etcd would report for its cluster and its storage: `MAJOR.MINOR.0`.
    fn etcd_cluster_version(&self) -> String {
        format!("{}.0", self.etcd_version.rsplit_once('.').unwrap_or_default().0)
    }

    /// The largest gRPC message that a client may send, in bytes. The margin is etcd's.
    fn message_bytes_max(&self) -> usize {
        self.node.inbox.limits().request_bytes_max + (512 << 10)
    }

    /// The largest WebSocket message that a client may send, in bytes.
    fn frame_bytes_max(&self) -> usize {
        client_frame_bytes_max(self.node.inbox.limits().request_bytes_max)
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
        self.node.inbox.submit(context.caller.clone(), request, responder).await
    }

    /// Opens a watch stream. Like a call, it waits for a node that is starting.
    async fn watch(&self, context: &CallContext) -> WatchStream {
        // A node accepts watches as soon as it serves local reads. If the wait fails, the stream's
        // first watch is rejected with the reason.
        let (read, consistency) = (Read::Txn(Txn::default()), Consistency::Local);
        let _ = self.call(context, Request::Read { read, consistency }).await;
        let (caller, account) = (context.caller.clone(), context.account().clone());
        WatchStream::open(&self.node.inbox, caller, account, context.format)
    }

    /// The node's connections, buffers and free disk space.
    pub fn resources(&self) -> Resources {
        Resources {
            disk_free_bytes: *self.node.disk_free_bytes.borrow(),
            buffer_bytes: self.budget.used() as u64,
            buffer_bytes_max: self.budget.capacity() as u64,
            ..self.limits.resources()
        }
    }

    /// The routes of all APIs, for HTTP/1.1 and HTTP/2 alike.
    fn router(self: &Arc<Self>) -> Router {
        let page = self.page;
        let fallback = move |request| http::fallback(page, request);
        http::router(self.clone()).merge(etcd::router(self.clone())).fallback(fallback)
    }
}
