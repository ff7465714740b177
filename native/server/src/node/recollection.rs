//! Stores what a running node [recalls](Recollection) at its next start.

use crate::view::Recollection;
use raft_kv_disk::markers::Marker;
use std::path::PathBuf;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tracing::warn;

/// Writes each new value of `cell` to the marker in `files`, which is the folder `member`.
pub(super) async fn store(mut cell: watch::Receiver<Recollection>, files: PathBuf) {
    while cell.changed().await.is_ok() {
        let (latest, file) =
            (cell.borrow_and_update().clone(), Marker::Recollection.within(&files));
        if let Ok(Err(error)) = spawn_blocking(move || file.write_json(&latest)).await {
            warn!(
                %error,
                "cannot record the peers' starts and terms; after a restart, the node learns that \
                 again"
            );
        }
    }
}
