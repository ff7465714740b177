//! Marks the data directory of a node whose cluster has been replaced, and says what it still has.

use crate::error::NodeError;
use crate::markers::Marker;
use crate::startup::halt::{describe, fenced};
use crate::transfer::export;
use raft_kv_backup::Progress;
use raft_kv_protocol::announcement::Announcement;
use std::path::Path;
use tracing::error;

/// Durably marks `dir`, which must not be in use, because the cluster of the node `by` replaces its
/// own. Returns the error to exit with.
pub fn fence(dir: &Path, by: &Announcement) -> NodeError {
    let Announcement { cluster, node, address, last_write, .. } = by;
    let mut text = format!(
        "cluster {cluster} of node {node} at {}, whose last write was then {}",
        address.escape_debug(),
        describe(*last_write)
    );
    let record = |text: &str| {
        if let Err(error) = Marker::Replaced.of(dir).write(&format!("{text}\n")) {
            error!(%error, "cannot mark the data directory as replaced; do not restart this node");
        }
    };
    // Reading a large store takes a while, and the process may be killed meanwhile.
    record(&text);
    if let Ok((_, own)) = export::read(dir, true, &Progress::new(false)) {
        text += &format!(", while this node's is {}", describe(own.snapshot.store.last_write()));
        record(&text);
    }
    fenced(dir, &text)
}
