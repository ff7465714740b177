//! `raft-kv init`: the one-time permission to bootstrap, for nodes that run with `--no-bootstrap`.
//!
//! The command leaves a [marker](bootstrap_marker) in the data directory, as `raft-cli init` does
//! over the network. A node that starts with the marker acts as an initial member, and a waiting
//! node restarts when the marker appears. The node removes it as soon as the cluster has committed
//! an entry.

use crate::settings::Settings;
use crate::storage::bootstrap_marker;
use crate::view::ReplicaView;
use std::future::pending;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

/// How often a node without a cluster looks for the marker.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Resolves if the marker appears while the node waits for a cluster. `was_marked` is whether the
/// node started with the marker.
pub(super) async fn requested(settings: &Settings, view: &ReplicaView, was_marked: bool) {
    let (options, is_waiting) = (&settings.options, settings.awaits_init);
    if is_waiting {
        info!(
            "the data directory is empty, so this node waits for an existing cluster; to create a \
             new one, run `raft-cli init`, or `raft-kv init --data-dir {}` on every initial member",
            options.data_dir.display()
        );
    }
    if is_waiting || was_marked {
        while view.known_commit().0 == 0 {
            if is_waiting && bootstrap_marker::exists(&options.data_dir) {
                info!("restarting as an initial member, as init requested");
                return;
            }
            sleep(POLL_INTERVAL).await;
        }
        let dir = options.data_dir.clone();
        if let Ok(Err(error)) = spawn_blocking(move || bootstrap_marker::remove(&dir)).await {
            warn!(%error, "cannot remove the file `bootstrap` from the data directory; delete it");
        }
    }
    pending::<()>().await;
}
