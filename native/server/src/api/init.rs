//! The node's half of `raft-cli init`.

use crate::api::auth::Remote;
use crate::storage::bootstrap_marker;
use crate::transport::LocalNode;
use raft_core::error::Error;
use raft_core::store::auth::ROOT;
use tokio::task::spawn_blocking;
use tracing::info;

/// Marks the data directory as `raft-kv init` does, if the node waits for a cluster.
///
/// An empty node knows no users, and cannot tell whether its cluster has authentication on. Only a
/// certificate can therefore prove that the client is root.
///
/// # Errors
/// [`Error::Denied`] without root's certificate, or if the directory cannot be written.
pub(super) async fn permit(node: &LocalNode, remote: &Remote) -> Result<(), Error> {
    if remote.certificate_name.as_deref() != Some(ROOT) {
        let reason = "creating a cluster needs TLS and the client certificate of root; give \
                      --certs-dir, or run raft-kv init on each node's machine";
        return Err(Error::Denied { reason: reason.to_owned() });
    }
    let Some(dir) = node.awaits_init.clone() else { return Ok(()) };
    // The node may restart as soon as the marker exists, which ends this task.
    info!(target: "audit", user = ?ROOT, "audit: permit a bootstrap");
    match spawn_blocking(move || bootstrap_marker::create(&dir)).await {
        Ok(Err(error)) => Err(Error::Denied { reason: error.message }),
        _ => Ok(()),
    }
}
