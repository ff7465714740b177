//! The marker file that keeps a [superseded](raft_kv_core::raft::bootstrap) node stopped.
//!
//! The node's data is left alone: clients may have written to the younger cluster, and only an
//! operator can decide what those writes are worth.

use crate::error::NodeError;
use crate::storage::files::datadir::{create_marker, io_error, is_present};
use crate::storage::files::layout::member;
use raft_kv_core::id::NodeId;
use std::path::Path;
use tracing::error;

/// The name of the marker, an empty file in the data directory.
const MARKER: &str = "superseded";

/// Durably marks `dir`, because node `by` belongs to an older cluster. Returns the error to exit
/// with.
pub(crate) fn mark(dir: &Path, by: NodeId) -> NodeError {
    if let Err(error) = create_marker(&member(dir), MARKER) {
        error!(%error, "cannot mark the data directory as superseded; do not restart this node");
    }
    refusal(dir, &format!("node {by} belongs to an older cluster"))
}

/// Checks that `dir` is not marked.
///
/// # Errors
/// It is marked, or cannot be read.
pub(crate) fn check(dir: &Path) -> Result<(), NodeError> {
    if is_present(&member(dir).join(MARKER)).map_err(|error| io_error("read", dir, &error))? {
        return Err(refusal(dir, "an earlier run found an older cluster"));
    }
    Ok(())
}

fn refusal(dir: &Path, evidence: &str) -> NodeError {
    NodeError::identity(format!(
        "{evidence} at the same addresses, so {} holds a second cluster that was bootstrapped by \
         accident; move that directory away and start with --no-bootstrap to rejoin the older \
         cluster, or, to keep this one, stop the older cluster's nodes and delete {}",
        dir.display(),
        member(dir).join(MARKER).display()
    ))
}
