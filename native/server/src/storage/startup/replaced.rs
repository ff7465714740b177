//! The marker file that keeps a node stopped once its cluster was
//! [replaced](raft_kv_core::fencing).
//!
//! The node's data is left alone: it may have writes that the new cluster lacks, and only an
//! operator can decide what those are worth.

use crate::error::NodeError;
use crate::storage::files::datadir::{
    create_directory, create_empty, create_private, io_error, sync_directory,
};
use crate::storage::files::layout::{self, member};
use raft_kv_core::fencing::Announcement;
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use tracing::error;

/// The name of the marker in `member`. It holds a clause that names the new cluster.
pub(in crate::storage) const MARKER: &str = "replaced";

/// Durably marks `dir`, which need not exist yet, because of the announcement of the node `by`.
/// Returns the error to exit with.
pub(crate) fn mark(dir: &Path, by: &Announcement) -> NodeError {
    let Announcement { cluster, node, address, .. } = by;
    let successor = format!("cluster {cluster} of node {node} at {}", address.escape_debug());
    let write = || {
        create_empty(dir).map_err(io::Error::other)?;
        create_directory(&member(dir))?;
        layout::keep_etcd_out(&member(dir))?;
        let mut file = create_private(&member(dir).join(MARKER))?;
        writeln!(file, "{successor}")?;
        file.sync_all()?;
        sync_directory(&member(dir))?;
        sync_directory(dir)
    };
    if let Err(error) = write() {
        error!(%error, "cannot mark the data directory as replaced; do not restart this node");
    }
    refusal(dir, &successor)
}

/// Checks that `dir` is not marked.
///
/// # Errors
/// It is marked, or cannot be read.
pub(crate) fn check(dir: &Path) -> Result<(), NodeError> {
    match fs::read(member(dir).join(MARKER)) {
        Ok(successor) => Err(refusal(dir, String::from_utf8_lossy(&successor).trim())),
        Err(error) if is_absence(&error) => Ok(()),
        Err(error) => Err(io_error("read", dir, &error)),
    }
}

/// Removes the marker of a directory without data, whose node is about to join a running cluster.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn clear(dir: &Path) -> Result<(), NodeError> {
    fs::remove_file(member(dir).join(MARKER)).map_err(|error| io_error("write to", dir, &error))
}

fn is_absence(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory)
}

fn refusal(dir: &Path, successor: &str) -> NodeError {
    NodeError::identity(format!(
        "this node's cluster was replaced by {successor}, which was restored from a backup or \
         forced, so the node has stopped for good; {} is unchanged, and raft-kv export can save \
         any writes in it that the new cluster lacks; to use this machine in the new cluster, move \
         that directory away, add the node if it is not a member, and start it empty; see \"Two \
         clusters\" in docs/operations.md",
        dir.display()
    ))
}
