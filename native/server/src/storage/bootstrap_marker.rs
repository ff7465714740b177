//! The marker file with which `raft-kv init` lets one data directory take part in a bootstrap.
//!
//! The permission is stored in the directory rather than in the settings, so it is lost together
//! with the data, and an operator cannot forget to withdraw it.

use crate::error::NodeError;
use crate::identity::Identity;
use crate::storage::datadir::{DataDir, create_private, io_error};
use crate::storage::layout;
use crate::storage::name::IDENTITY;
use std::fs::{self, File};
use std::io;
use std::path::Path;

/// The name of the marker, an empty file. It is beside `member`, which only the node may create,
/// because the operator may be another user.
const MARKER: &str = "bootstrap";

/// Permits a node with `no_bootstrap` to create a cluster, by durably marking `dir`. That is
/// created if it is missing, and a node may be running in it. Returns `false`, and changes nothing,
/// if the directory already has a log.
///
/// # Errors
/// The directory cannot be read or written.
pub fn create(dir: &Path) -> Result<bool, NodeError> {
    match fs::read_to_string(layout::files(dir).join(IDENTITY)) {
        Ok(text) if Identity::decode(&text).is_ok_and(|identity| identity.segment == 0) => {}
        Ok(_) => return Ok(false),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(io_error("read", dir, &error)),
    }
    if !dir.exists() {
        DataDir::create(dir)?;
    }
    let created = create_private(&dir.join(MARKER)).and_then(|_| File::open(dir)?.sync_all());
    created.map(|()| true).map_err(|error| io_error("write to", dir, &error))
}

/// Whether `dir` is marked.
pub(crate) fn exists(dir: &Path) -> bool {
    dir.join(MARKER).is_file()
}

/// Durably removes the marker, if there is one.
///
/// # Errors
/// The directory cannot be written.
pub(crate) fn remove(dir: &Path) -> io::Result<()> {
    match fs::remove_file(dir.join(MARKER)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| File::open(dir)?.sync_all()),
    }
}
