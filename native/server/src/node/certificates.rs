//! Loads a node's certificates, reloads them when they change, and warns before they expire.

use crate::error::StartupError;
use raft_net::certificates::CertificatePaths;
use raft_net::tls::{Expiry, NodeTls, PemFiles, TlsError};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::runtime;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tracing::{error, info, warn};

/// How often the files are read. Comparing their contents notices every way to replace them,
/// including the symbolic links that Kubernetes swaps.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// How often the warning about an expiry is repeated.
const WARNING_INTERVAL: Duration = Duration::from_secs(60 * 60);

/// Loads the certificates of the node at `address`, and starts the thread that keeps them current
/// until the process exits. That thread also runs the node's outbound handshakes.
///
/// # Errors
/// The certificates are unusable, or no thread can be started.
pub(super) fn start(paths: &CertificatePaths, address: &str) -> Result<Arc<NodeTls>, StartupError> {
    let unusable = |TlsError(message)| StartupError::other(message);
    let cannot_start = |error: io::Error| {
        StartupError::other(format!("cannot start threads ({error}); free some resources"))
    };
    let runtime =
        runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?;
    let files = paths.read_for_node().map_err(unusable)?;
    let tls = Arc::new(NodeTls::new(&files, address, runtime.handle().clone()).map_err(unusable)?);
    let hangup = runtime.block_on(async { signal(SignalKind::hangup()) }).map_err(cannot_start)?;
    let reloader = Reloader { paths: paths.clone(), tls: tls.clone(), files, logged: None };
    thread::Builder::new()
        .name("tls".to_owned())
        .spawn(move || runtime.block_on(reloader.run(hangup)))
        .map_err(cannot_start)?;
    Ok(tls)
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
    async fn run(mut self, mut hangup: Signal) {
        let mut warned_at: Option<Instant> = None;
        loop {
            // Waiting first also keeps warnings out of the output of a refused start.
            let is_requested = timeout(POLL_INTERVAL, hangup.recv()).await.is_ok();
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
