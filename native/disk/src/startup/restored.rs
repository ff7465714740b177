//! The markers that a restore leaves for the starts after it.

use crate::error::NodeError;
use crate::files::durable::{io_error, is_present};
use crate::markers::Marker;
use std::io::{self};
use std::path::Path;

/// Whether the node of the data directory `path` began with a restored state.
pub fn is_restored(path: &Path) -> bool {
    Marker::Restored.of(path).exists() == Ok(true)
}

/// Whether a restore into `path` has begun and not finished.
pub(crate) fn is_unfinished(path: &Path) -> io::Result<bool> {
    is_present(Marker::Restoring.of(path).path())
}

/// Checks that no restore into `path` was interrupted.
///
/// # Errors
/// The directory is marked, or cannot be read.
pub(crate) fn check_finished(path: &Path) -> Result<(), NodeError> {
    if is_unfinished(path).map_err(|error| io_error("read", path, &error))? {
        return Err(NodeError::other(format!(
            "a restore into data directory {} did not finish; run raft-kv restore again",
            path.display()
        )));
    }
    Ok(())
}
