//! The client-facing API of a node.
//!
//! Every connection starts in the [`server`], which routes requests to [`http`] for keys, health
//! checks and the web [`page`], or upgrades to the [`websocket`] protocol or the peer transport.
//! It also routes the [`etcd`] API.
//! [`admission`] checks certificates, [`auth`] identifies users,
//! [`hosts`] keeps out foreign web pages, and [`observers`]
//! streams status reports. [`methods`] times the requests, and [`monitoring`] serves the metrics.

pub mod admission;
pub mod auth;
pub mod backup;
pub mod etcd;
pub mod handle;
pub mod hosts;
pub mod http;
mod large_replies;
pub mod methods;
pub mod monitoring;
pub mod observers;
pub mod page;
mod reply_size;
pub mod server;
pub mod websocket;

use crate::net::limits::{Capacity, ConnectionLimits};
use crate::transport::LocalNode;
use auth::Authenticator;
use axum::Router;
use backup::Backups;
use handle::Handle;
use hosts::AllowedHosts;
use methods::Methods;
use observers::Observers;
use raft_core::request::Resources;
use std::sync::Arc;
use tokio::sync::Semaphore;
use websocket::Turns;

/// The state that all API connections share.
#[derive(Debug)]
pub struct Api {
    /// The node's identity and its inbox.
    pub node: Arc<LocalNode>,
    /// Executes reads and writes for the stateless APIs.
    pub handle: Handle,
    /// Finds out who a client is.
    pub auth: Authenticator,
    /// The accepted values of the `Host` and `Origin` headers.
    pub hosts: AllowedHosts,
    /// Whether TLS clients without a certificate are served.
    pub allow_anonymous: bool,
    /// The connection limits and the shutdown signal.
    pub limits: Arc<ConnectionLimits>,
    /// The clients that receive status reports.
    pub observers: Observers,
    /// Limits the backups that this node sends at once.
    pub backups: Backups,
    /// The request metrics of each method.
    pub methods: Methods,
    /// Held while a history or diagnostics are built, so that they occupy at most one thread.
    reporting: Semaphore,
    /// The one permit to build a large reply.
    large_reply: Arc<Semaphore>,
    /// The WebSocket clients' share of the driver's thread.
    pub turns: Turns,
}

impl Api {
    /// Creates the API of `node`, in a cluster whose members are at `addresses`. `first_client`
    /// must be random; see [`Handle::new`].
    pub fn new(
        node: Arc<LocalNode>,
        addresses: &[String],
        first_client: u64,
        capacity: Capacity,
    ) -> Self {
        let hosts = AllowedHosts::new(&node.address, addresses);
        let timing = node.inbox.timing();
        // Enough for one attempt that times out, and for the elections that follow.
        let retry_timeout = timing.request_timeout + 3 * timing.election_timeout_max;
        let handle = Handle::new(node.clone(), retry_timeout, first_client);
        let methods = Methods::new(&node.metrics.requests);
        let limits = Arc::new(ConnectionLimits::new(capacity));
        Self {
            auth: Authenticator::new(node.clone()),
            methods,
            reporting: Semaphore::new(1),
            large_reply: Arc::new(Semaphore::new(1)),
            node,
            handle,
            hosts,
            allow_anonymous: false,
            limits,
            observers: Observers::default(),
            turns: Turns::default(),
            backups: Backups::default(),
        }
    }

    /// The node's connections, buffers and free disk space.
    pub fn resources(&self) -> Resources {
        Resources {
            disk_free_bytes: *self.node.disk_free_bytes.borrow(),
            ..self.limits.resources()
        }
    }

    /// The routes of all APIs, for HTTP/1.1 and HTTP/2 alike.
    fn router(self: &Arc<Self>) -> Router {
        http::router(self.clone()).merge(etcd::router(self.clone())).fallback(http::fallback)
    }
}
