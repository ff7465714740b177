//! `raft-kv init`: the one-time permission to bootstrap without an answer from every initial
//! member, and in spite of `--no-bootstrap`.
//!
//! The command leaves a [marker](permission) in the data directory, as `raft-cli init` does
//! over the network. A node that starts with the marker acts as an initial member, and a waiting
//! node decides again when the marker appears. The node removes it as soon as the cluster has
//! committed an entry.

use crate::life::Life;
use crate::settings::Settings;
use crate::view::ReplicaView;
use raft_kv_disk::markers::Marker;
use raft_kv_disk::startup::permission;
use raft_kv_disk::transfer::upload;
use raft_kv_protocol::text::shell;
use raft_kv_replica::lifecycle::Event;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

/// How often a node without a cluster looks for the marker.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Reports the marker if it appears while the node waits for a cluster, and removes it once there
/// is one. `was_marked` is whether the node started with the marker.
pub(super) async fn follow_marker(
    settings: &Settings,
    view: &ReplicaView,
    was_marked: bool,
    life: &Life,
) {
    let (options, mut is_waiting) = (&settings.options, settings.awaits_init);
    if settings.has_quarantined_data && view.known_commit().0 == 0 {
        warn!(
            "keep the corrupt-* files in {0}; if no leader resyncs this node, they may be the last \
             copy of the data, and raft-kv export --salvage --data-dir {0} FILE rescues it",
            shell::path(&options.data_dir)
        );
    }
    if is_waiting || was_marked {
        let mut archive = options.archive.as_ref().filter(|_| is_waiting);
        while view.known_commit().0 == 0 {
            let is_present = permission::exists(&options.data_dir, false);
            sleep(POLL_INTERVAL).await;
            if is_waiting && permission::exists(&options.data_dir, options.archive.is_some()) {
                life.report(Event::Permitted);
                (is_waiting, archive) = (false, None);
            } else if let Some(url) = archive.take_if(|_| is_present) {
                warn!("ignoring raft-kv init, because {}", permission::restore_first(url));
            }
        }
        let dir = options.data_dir.clone();
        let clean_up = move || {
            upload::discard(&dir);
            Marker::Bootstrap.of(&dir).remove()
        };
        if let Ok(Err(error)) = spawn_blocking(clean_up).await {
            warn!(%error, "cannot remove the file `bootstrap` from the data directory; delete it");
        }
    }
}
