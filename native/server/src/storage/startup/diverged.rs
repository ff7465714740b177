//! The marker file that keeps a [diverged](raft_kv_core::replica::Replica::is_diverged) node
//! stopped.
//!
//! The node's data is left alone. It is the only evidence of the cause, and it may even be right,
//! if a faulty leader has sent its snapshot to a majority.

use crate::error::NodeError;
use crate::storage::files::datadir::{create_marker, io_error, is_present};
use crate::storage::files::layout::files;
use std::path::Path;
use tracing::error;

/// The name of the marker, an empty file in the data directory.
const MARKER: &str = "diverged";

/// Durably marks `dir`, and logs what the operator has to do.
pub(crate) fn mark(dir: &Path) {
    if let Err(error) = create_marker(&files(dir), MARKER) {
        error!(%error, "cannot mark the data directory as diverged; do not restart this node");
    }
    error!("this node serves no more requests; stop it, {}", remedy(dir));
}

/// Checks that `dir` is not marked.
///
/// # Errors
/// It is marked, or cannot be read.
pub(crate) fn check(dir: &Path) -> Result<(), NodeError> {
    if is_present(&files(dir).join(MARKER)).map_err(|error| io_error("read", dir, &error))? {
        return Err(NodeError::other(format!(
            "an earlier run found that this node's state differs from the majority's; {}",
            remedy(dir)
        )));
    }
    Ok(())
}

fn remedy(dir: &Path) -> String {
    format!(
        "move {} away, keep it for a bug report, and start the node with --no-bootstrap to resync \
         it from the leader",
        dir.display()
    )
}
