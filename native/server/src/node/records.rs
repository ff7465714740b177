//! The tasks that write a running node's [markers](raft_kv_disk::markers).

use crate::api::Api;
use crate::inbox::Inbound;
use raft_kv_disk::markers::Marker;
use raft_kv_disk::startup::{halt, succession};
use raft_kv_replica::Input;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

/// How often an unconfirmed node looks for the marker of `raft-kv confirm`.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Starts all tasks. `files` is the folder `member`.
pub(super) fn start(api: &Arc<Api>, files: &Path, is_unconfirmed: bool) {
    tokio::spawn(mark_if_halted(api.clone()));
    tokio::spawn(await_confirmation(api.clone(), is_unconfirmed));
    let (cluster, folder) = (api.settings.identity.cluster, files.to_owned());
    let learned = api.transport.fencing.learned.subscribe();
    tokio::spawn(store_changes(learned, "where this cluster came from", move |learned| {
        learned.iter().try_for_each(|latest| succession::write(&folder, cluster, latest))
    }));
    let file = Marker::Recollection.within(files);
    let recollection = api.view.recollection.subscribe();
    tokio::spawn(store_changes(recollection, "the peers' starts and terms", move |latest| {
        file.write_json(latest)
    }));
}

/// Marks the data directory once the node has stopped serving. The process stays up to report its
/// status.
async fn mark_if_halted(api: Arc<Api>) {
    let reason = api.view.halted().await;
    spawn_blocking(move || halt::mark(&api.settings.options.data_dir, reason));
}

/// Passes an operator's confirmation on, and removes the markers once the node is confirmed.
async fn await_confirmation(api: Arc<Api>, is_unconfirmed: bool) {
    let dir = &api.settings.options.data_dir;
    let markers = [Marker::Unconfirmed.of(dir), Marker::Confirm.of(dir)];
    if is_unconfirmed {
        let pass_on = async {
            while markers[1].exists() != Ok(true) {
                sleep(POLL_INTERVAL).await;
            }
            info!(target: "audit", "audit: confirm this node");
            api.inbox.send(Inbound::Peer(Input::Confirm)).await;
            api.view.confirmed().await;
        };
        tokio::select! {
            () = api.view.confirmed() => {}
            () = pass_on => {}
        }
    }
    let remove = move || markers.iter().try_for_each(|marker| marker.remove());
    if let Ok(Err(error)) = spawn_blocking(remove).await {
        warn!(%error, "cannot record that this node is confirmed; it may need that again");
    }
}

/// Writes each new value of `cell`. The node learns `what` again if that fails.
async fn store_changes<T: Clone + Send + Sync + 'static>(
    mut cell: watch::Receiver<T>,
    what: &str,
    write: impl Fn(&T) -> io::Result<()> + Clone + Send + 'static,
) {
    while cell.changed().await.is_ok() {
        let (latest, write) = (cell.borrow_and_update().clone(), write.clone());
        if let Ok(Err(error)) = spawn_blocking(move || write(&latest)).await {
            warn!(%error, "cannot record {what}; after a restart, the node learns that again");
        }
    }
}
