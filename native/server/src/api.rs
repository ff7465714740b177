//! The client-facing API of a node.
//!
//! Every connection starts in the [`server`], which routes requests to [`http`] for keys, health
//! checks and the web [`page`], or upgrades to the [`websocket`] protocol or the peer transport.
//! It also routes the [`etcd`] API.
//! [`admission`] checks certificates, [`auth`] identifies users,
//! [`hosts`] keeps out foreign web pages, and [`observers`]
//! streams status reports. [`methods`] times the requests, and [`monitoring`] serves the metrics.

pub(crate) mod admission;
pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod etcd;
pub(crate) mod hosts;
pub(crate) mod http;
pub(crate) mod methods;
pub(crate) mod monitoring;
pub(crate) mod observers;
pub(crate) mod page;
pub(crate) mod server;
pub(crate) mod websocket;

use crate::inbox::{Hold, Responder, WatchStream};
use crate::net::limits::{Capacity, ConnectionLimits};
use crate::transport::LocalNode;
use auth::Authenticator;
use axum::Router;
use backup::Backups;
use hosts::AllowedHosts;
use methods::Methods;
use observers::Observers;
use page::Page;
use raft_core::error::Error;
use raft_core::request::{Consistency, Reply, Request, Resources};
use raft_core::store::auth::Caller;
use raft_core::store::command::Read;
use raft_core::store::txn::Txn;
use std::sync::Arc;
use tokio::sync::Semaphore;
use tokio::time::timeout;
use websocket::Turns;

/// The state that all API connections share.
#[derive(Debug)]
pub struct Api {
    /// The node's identity and its inbox.
    pub node: Arc<LocalNode>,
    /// Finds out who a client is.
    pub auth: Authenticator,
    /// The accepted values of the `Host` and `Origin` headers.
    pub hosts: AllowedHosts,
    /// Whether TLS clients without a certificate are served.
    pub allow_anonymous: bool,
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
    /// Held while a history or diagnostics are built, so that they occupy at most one thread.
    reporting: Semaphore,
    /// Bounds the abandoned Lock and Campaign calls that are still leaving their queues.
    withdrawals: Arc<Semaphore>,
    /// The WebSocket clients' share of the driver's thread.
    pub turns: Turns,
}

impl Api {
    /// Creates the API of `node`, in a cluster whose members are at `addresses`.
    pub fn new(node: Arc<LocalNode>, addresses: &[String], capacity: Capacity) -> Self {
        let hosts = AllowedHosts::new(&node.address, addresses);
        let methods = Methods::new(&node.metrics.requests);
        let limits = Arc::new(ConnectionLimits::new(capacity));
        Self {
            auth: Authenticator::new(node.clone()),
            methods,
            reporting: Semaphore::new(1),
            withdrawals: Arc::new(Semaphore::new(capacity.streams_max)),
            node,
            hosts,
            allow_anonymous: false,
            page: Page::default(),
            limits,
            observers: Observers::default(),
            turns: Turns::default(),
            backups: Backups::default(),
        }
    }

    /// Executes the request of a client that does not retry: one of gRPC, the gateway or HTTP. A
    /// large reply comes with a hold, which must last until the reply is encoded.
    ///
    /// # Errors
    /// The replica's error, or that of [`Reply::omitted`] if slow clients keep all buffers in use.
    pub async fn call(
        &self,
        caller: &Caller,
        request: Request,
    ) -> Result<(Reply, Option<Hold>), Error> {
        let (inbox, is_write) = (&self.node.inbox, matches!(request, Request::Write { .. }));
        let (response, hold) = inbox.submit(caller.clone(), request, Responder::Call).await;
        let reply = response?;
        if let Some(Hold { size, .. }) = &hold {
            let room = self.limits.wait_for_room(size.encoded_bytes);
            if timeout(inbox.timing().request_timeout, room).await.is_err() {
                return Err(reply.omitted(is_write, Error::Overloaded { retry_after_ms: 1_000 }));
            }
        }
        Ok((reply, hold))
    }

    /// Opens a watch stream. Like a call, it waits for a node that is starting.
    pub async fn watch(&self, caller: &Caller) -> WatchStream {
        // A node accepts watches as soon as it serves local reads. If the wait fails, the stream's
        // first watch is rejected with the reason.
        let (read, consistency) = (Read::Txn(Txn::default()), Consistency::Local);
        let _ = self.call(caller, Request::Read { read, consistency }).await;
        self.node.inbox.open_watch_stream(caller.clone()).await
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
        let page = self.page;
        let fallback = move |request| http::fallback(page, request);
        http::router(self.clone()).merge(etcd::router(self.clone())).fallback(fallback)
    }
}
