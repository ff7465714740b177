//! The marker file with which `raft-kv init` lets one data directory take part in a bootstrap.
//!
//! The permission is stored in the directory rather than in the settings, so it is lost together
//! with the data, and an operator cannot forget to withdraw it.

use crate::error::NodeError;
use crate::files::datadir::create_empty;
use crate::files::durable::io_error;
use crate::files::layout;
use crate::files::name::IDENTITY;
use crate::identity::Identity;
use crate::markers::Marker;
use crate::quarantine;
use raft_kv_protocol::text::shell;
use std::path::Path;
use std::{fs, io};

/// The marker's content if the operator wants an empty cluster even if there is an archive.
const EMPTY: &str = "empty\n";

/// The message for an operator who would create an empty cluster beside the archive at `url`.
pub fn restore_first(url: &str) -> String {
    let url = shell::word(url);
    format!(
        "this cluster is archived at {url}, so its data may be there; run raft-cli restore {url}, \
         or, for a new cluster without any data, run init with --empty"
    )
}

/// The message for an operator who would give up the quarantined data in `dir`.
pub fn salvage_first(dir: &Path) -> String {
    format!(
        "the corrupt-* files in {0} may be the last copy of the data; stop that node and run \
         raft-kv export --salvage --data-dir {0} FILE, or, for a new cluster without any data, run \
         init with --empty",
        shell::path(dir)
    )
}

/// Records the archive of a node that waits for a cluster, or that it has none or does not wait.
pub fn record_archive(dir: &Path, url: Option<&String>) {
    let file = Marker::Archive.of(dir);
    // Without the file, the node still ignores a marker that lacks the text.
    let _ = url.map_or_else(|| file.remove(), |url| file.write(url));
}

/// Permits a node to create a cluster without an answer from every initial member, and in spite of
/// `no_bootstrap`, by durably marking `dir`. That is created if it is missing, and a node may be
/// running in it. Returns `false`, and changes nothing, if the directory already has a log.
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
    if !ignores_archive && let Ok(Some(url)) = Marker::Archive.of(dir).read() {
        return Err(NodeError::options(restore_first(&url)));
    }
    if !ignores_archive && quarantine::has_data(dir) {
        return Err(NodeError::options(salvage_first(dir)));
    }
    let created = Marker::Bootstrap.of(dir).write(if ignores_archive { EMPTY } else { "" });
    created.map(|()| true).map_err(|error| io_error("write to", dir, &error))
}

/// Whether `dir` is marked, in a way that counts for a node that `has_archive` or not.
pub fn exists(dir: &Path, has_archive: bool) -> bool {
    // The length tells, and the node may not be allowed to read the operator's file.
    let marker = Marker::Bootstrap.of(dir).path().metadata();
    marker.is_ok_and(|marker| marker.is_file() && (!has_archive || marker.len() > 0))
}
