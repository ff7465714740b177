//! Loads a node's certificates, reloads them when they change, and warns before they expire.

use crate::node::control::BLOCKING_TIMEOUT;
use crate::options::{BootstrapMode, NodeOptions};
use crate::settings::Tls;
use futures_util::future::join_all;
use raft_kv_disk::error::NodeError;
use raft_kv_net::certificates::TlsOptions;
use raft_kv_net::tls::{Audience, Expiry, NodeFiles, NodeTls, TlsError};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};
use tokio::runtime;
use tokio::sync::Notify;
use tokio::task::{AbortHandle, spawn_blocking};
use tokio::time::timeout;
use tracing::{error, info, warn};

/// How often the files are read. Comparing their contents notices every way to replace them,
/// including the symbolic links that Kubernetes swaps.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often the warning about an expiry is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// A node's certificates, and the thread that keeps them current. That thread also runs the node's
/// outbound handshakes. Dropping this stops it.
pub(super) struct Certificates {
    pub(super) tls: Tls,
    reloader: AbortHandle,
    thread: Option<JoinHandle<()>>,
}

impl Certificates {
    /// Loads the node's certificates. `requests` asks for a reload at once.
    ///
    /// # Errors
    /// The certificates are unusable, or no thread can be started.
    pub(super) fn start(options: &NodeOptions, requests: Arc<Notify>) -> Result<Self, NodeError> {
        let unusable = |error: TlsError| NodeError::other(error.0);
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(NodeError::cannot_start)?;
        let mut reloaders = Vec::new();
        let mut load = |options: &Option<TlsOptions>, audience| {
            let Some(options) = options.clone() else { return Ok(None) };
            let (files, runtime) = (options.read()?, runtime.handle().clone());
            let tls = Arc::new(NodeTls::new(&files, &options.policy, audience, runtime)?);
            let (logged, warned_at) = (None, None);
            reloaders.push(Reloader { options, tls: tls.clone(), files, logged, warned_at });
            Ok(Some(tls))
        };
        let is_guessed =
            matches!(&options.mode, BootstrapMode::ByAddress(it) if !it.is_address_given);
        let peers = Audience::Peers((!is_guessed).then(|| options.address.clone()));
        let tls = if options.has_peer_port() {
            let clients = load(&options.tls, Audience::Clients).map_err(unusable)?;
            let allows_plain_peers =
                options.ports.iter().any(|it| it.traffic.has_peers() && it.is_plain);
            Tls {
                clients,
                peers: load(&options.peer_tls, peers).map_err(unusable)?,
                allows_plain_peers,
            }
        } else {
            let shared = load(&options.tls, peers).map_err(unusable)?;
            Tls { clients: shared.clone(), peers: shared, allows_plain_peers: false }
        };
        let task = runtime.spawn(async move {
            loop {
                // Waiting first also keeps warnings out of the output of a refused start.
                let is_requested = timeout(POLL_INTERVAL, requests.notified()).await.is_ok();
                join_all(reloaders.iter_mut().map(|it| it.poll(is_requested))).await;
            }
        });
        let reloader = task.abort_handle();
        let thread = thread::Builder::new().name("tls".to_owned()).spawn(move || {
            let _ = runtime.block_on(task);
            runtime.shutdown_timeout(BLOCKING_TIMEOUT);
        });
        Ok(Self { tls, reloader, thread: Some(thread.map_err(NodeError::cannot_start)?) })
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        self.reloader.abort();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct Reloader {
    options: TlsOptions,
    tls: Arc<NodeTls>,
    /// The contents in use.
    files: NodeFiles,
    /// Why the files on disk are not in use, if that has been logged.
    logged: Option<TlsError>,
    /// When the last warning about an expiry was logged.
    warned_at: Option<Instant>,
}

impl Reloader {
    async fn poll(&mut self, is_requested: bool) {
        match self.reload(is_requested).await {
            Ok(()) => self.logged = None,
            Err(reason) if !is_requested && self.logged.as_ref() == Some(&reason) => {}
            Err(reason) => {
                warn!("cannot reload the certificates, so the old ones stay in use: {reason}");
                self.logged = Some(reason);
            }
        }
        if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
            && warn_of_expiry(self.tls.expiry())
        {
            self.warned_at = Some(Instant::now());
        }
    }

    async fn reload(&mut self, is_requested: bool) -> Result<(), TlsError> {
        let options = self.options.clone();
        // A directory that is swapped during a read yields a mix of both versions, so two reads
        // must agree. Otherwise the next poll tries again.
        let read = move || Some(options.read()).filter(|it| *it == options.read());
        // A slow file system must not hold up the handshakes on this thread.
        let Ok(Some(files)) = spawn_blocking(read).await else { return Ok(()) };
        let files = files?;
        if is_requested || files != self.files {
            self.tls.replace(&files)?;
            self.files = files;
            let expires = self.tls.expiry().certificate.expires_at();
            info!(expires, "reloaded the certificates");
        }
        Ok(())
    }
}

/// Logs each certificate that is due for renewal. Returns whether there was one.
fn warn_of_expiry(Expiry { certificate, ca }: Expiry) -> bool {
    let all = [
        (Some(certificate), "this node's certificate", "renew it with raft-cli certs node"),
        (ca, "a trusted CA", "see raft-cli manual replace-the-ca"),
    ];
    let mut is_any_due = false;
    for (validity, what, advice) in all {
        let Some(validity) = validity.filter(|it| it.is_due_for_renewal()) else { continue };
        let at = validity.expires_at();
        if validity.remaining_seconds() < 0 {
            error!("{what} expired at {at}; {advice}");
        } else {
            warn!("{what} expires at {at}; {advice}");
        }
        is_any_due = true;
    }
    is_any_due
}
