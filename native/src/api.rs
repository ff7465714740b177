//! The client-facing API of a node.
//!
//! Every connection starts in [`http`], which serves keys, health checks and the web [`page`], or
//! upgrades to the [`websocket`] protocol or the peer transport. [`hosts`] keeps out foreign web
//! pages, and [`observers`] streams status reports.

pub mod handle;
pub mod hosts;
pub mod http;
pub mod observers;
pub mod page;
pub mod websocket;

use crate::error::StartupError;
use crate::net::limits::ConnectionLimits;
use crate::net::listener::Listener;
use crate::transport::LocalNode;
use hosts::AllowedHosts;
use observers::Observers;
use std::sync::Arc;

/// The state that all API connections share.
#[derive(Debug)]
pub struct Api {
    /// The node's identity and its inbox.
    pub node: Arc<LocalNode>,
    /// The accepted values of the `Host` and `Origin` headers.
    pub hosts: AllowedHosts,
    /// The connection limits and the shutdown signal.
    pub limits: Arc<ConnectionLimits>,
    /// The clients that receive status reports.
    pub observers: Observers,
}

impl Api {
    /// Creates the API of `node`, in a cluster whose members are at `addresses`.
    pub fn new(node: Arc<LocalNode>, addresses: &[String]) -> Self {
        let hosts = AllowedHosts::new(&node.address, addresses);
        Self { node, hosts, limits: Arc::default(), observers: Observers::default() }
    }

    /// Starts serving on `listener`, in tasks of the current runtime.
    ///
    /// # Errors
    /// The port cannot be listened on.
    pub fn serve(self: &Arc<Self>, listener: &mut Listener) -> Result<(), StartupError> {
        let api = self.clone();
        listener.serve(&self.limits, move |stream, permit| {
            http::serve_connection(api.clone(), stream, permit)
        })
    }
}
