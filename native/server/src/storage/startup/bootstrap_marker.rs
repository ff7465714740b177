//! The marker file with which `raft-kv init` lets one data directory take part in a bootstrap.
//!
//! The permission is stored in the directory rather than in the settings, so it is lost together
//! with the data, and an operator cannot forget to withdraw it.

use crate::error::NodeError;
use crate::identity::Identity;
use crate::storage::files::datadir::{DataDir, create_empty, create_private, io_error};
use crate::storage::files::layout;
use crate::storage::files::name::IDENTITY;
use crate::storage::startup::quarantine;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;

/// The name of the marker, a file that may have the text [`EMPTY`]. It is beside `member`, which
/// only the node may create, because the operator may be another user.
const MARKER: &str = "bootstrap";

/// The marker's content if the operator wants an empty cluster even if there is an archive.
const EMPTY: &str = "empty\n";

/// The file in `member` with the URL of a waiting node's archive, for `raft-kv init` to see.
pub(in crate::storage) const ARCHIVE: &str = "archive";

/// The message for an operator who would create an empty cluster beside the archive at `url`.
pub(crate) fn restore_first(url: &str) -> String {
    format!(
        "this cluster is archived at {url}, so its data may be there; run raft-cli restore {url}, \
         or, for a new cluster without any data, run init with --empty"
    )
}

/// The message for an operator who would give up the quarantined data in `dir`.
pub(crate) fn salvage_first(dir: &Path) -> String {
    format!(
        "the corrupt-* files in {0} may be the last copy of the data; stop that node and run \
         raft-kv export --salvage --data-dir {0} FILE, or, for a new cluster without any data, run \
         init with --empty",
        dir.display()
    )
}

/// Records the archive of a node that waits for a cluster, or that it has none or does not wait.
pub(crate) fn record_archive(dir: &DataDir, url: Option<&String>) {
    let file = dir.path().join(ARCHIVE);
    // Without the file, the node still ignores a marker that lacks the text.
    let _ = match url {
        Some(url) => dir.store(&file, |file| file.write_all(url.as_bytes())),
        None => fs::remove_file(file),
    };
}

/// Permits a node with `no_bootstrap` to create a cluster, by durably marking `dir`. That is
/// created if it is missing, and a node may be running in it. Returns `false`, and changes nothing,
/// if the directory already has a log.
///
/// # Errors
/// The directory cannot be read or written, or it has quarantined data or its node an archive,
/// unless `ignores_archive`.
pub fn create(dir: &Path, ignores_archive: bool) -> Result<bool, NodeError> {
    create_empty(dir)?;
    match fs::read_to_string(layout::member(dir).join(IDENTITY)) {
        Ok(text) if Identity::decode(&text).is_ok_and(|identity| identity.segment == 0) => {}
        Ok(_) => return Ok(false),
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(io_error("read", dir, &error)),
    }
    if !ignores_archive && let Ok(url) = fs::read_to_string(layout::member(dir).join(ARCHIVE)) {
        return Err(NodeError::options(restore_first(&url)));
    }
    if !ignores_archive && quarantine::has_data(dir) {
        return Err(NodeError::options(salvage_first(dir)));
    }
    let created = create_private(&dir.join(MARKER)).and_then(|mut file| {
        file.write_all(if ignores_archive { EMPTY.as_bytes() } else { b"" })?;
        file.sync_all()?;
        File::open(dir)?.sync_all()
    });
    created.map(|()| true).map_err(|error| io_error("write to", dir, &error))
}

/// Whether `dir` is marked, in a way that counts for a node that `has_archive` or not.
pub(crate) fn exists(dir: &Path, has_archive: bool) -> bool {
    // The length tells, and the node may not be allowed to read the operator's file.
    dir.join(MARKER)
        .metadata()
        .is_ok_and(|marker| marker.is_file() && (!has_archive || marker.len() > 0))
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
