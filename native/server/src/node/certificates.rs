//! Loads a node's certificates, reloads them when they change, and warns before they expire.

use crate::error::StartupError;
use crate::node::control::BLOCKING_TIMEOUT;
use raft_net::certificates::CertificatePaths;
use raft_net::tls::{Expiry, NodeTls, PemFiles, TlsError};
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
    pub(super) tls: Arc<NodeTls>,
    reloader: AbortHandle,
    thread: Option<JoinHandle<()>>,
}

impl Certificates {
    /// Loads the certificates of the node at `address`. `requests` asks for a reload at once.
    ///
    /// # Errors
    /// The certificates are unusable, or no thread can be started.
    pub(super) fn start(
        paths: &CertificatePaths,
        address: &str,
        requests: Arc<Notify>,
    ) -> Result<Self, StartupError> {
        let unusable = |TlsError(message)| StartupError::other(message);
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(StartupError::cannot_start)?;
        let files = paths.read_for_node().map_err(unusable)?;
        let tls =
            Arc::new(NodeTls::new(&files, address, runtime.handle().clone()).map_err(unusable)?);
        let reloader = Reloader { paths: paths.clone(), tls: tls.clone(), files, logged: None };
        let task = runtime.spawn(reloader.run(requests));
        let reloader = task.abort_handle();
        let thread = thread::Builder::new().name("tls".to_owned()).spawn(move || {
            let _ = runtime.block_on(task);
            runtime.shutdown_timeout(BLOCKING_TIMEOUT);
        });
        Ok(Self { tls, reloader, thread: Some(thread.map_err(StartupError::cannot_start)?) })
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        self.reloader.abort();
        let _ = self.thread.take().map(JoinHandle::join);
    }
}

struct Reloader {
    paths: CertificatePaths,
    tls: Arc<NodeTls>,
    /// The contents in use.
    files: PemFiles,
    /// Why the files on disk are not in use, if that has been logged.
    logged: Option<TlsError>,
}

impl Reloader {
    async fn run(mut self, requests: Arc<Notify>) {
        let mut warned_at: Option<Instant> = None;
        loop {
            // Waiting first also keeps warnings out of the output of a refused start.
            let is_requested = timeout(POLL_INTERVAL, requests.notified()).await.is_ok();
            match self.reload(is_requested).await {
                Ok(()) => self.logged = None,
                Err(reason) if !is_requested && self.logged.as_ref() == Some(&reason) => {}
                Err(reason) => {
                    warn!("cannot reload the certificates, so the old ones stay in use: {reason}");
                    self.logged = Some(reason);
                }
            }
            if warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL)
                && warn_of_expiry(self.tls.expiry())
            {
                warned_at = Some(Instant::now());
            }
        }
    }

    async fn reload(&mut self, is_requested: bool) -> Result<(), TlsError> {
        let paths = self.paths.clone();
        // A directory that is swapped during a read yields a mix of both versions, so two reads
        // must agree. Otherwise the next poll tries again.
        let read = move || Some(paths.read_for_node()).filter(|it| *it == paths.read_for_node());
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
        (certificate, "this node's certificate", "renew it with raft-cli certs node"),
        (ca, "a trusted CA", "replace it as docs/operations.md describes"),
    ];
    let mut is_any_due = false;
    for (validity, what, advice) in all.into_iter().filter(|(it, ..)| it.is_due_for_renewal()) {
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
