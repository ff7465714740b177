//! The file in which a member of a restored cluster keeps its [`Succession`].

use crate::storage::files::datadir::{create_private, sync_directory};
use crate::storage::files::layout::member;
use raft_kv_core::fencing::Succession;
use raft_kv_core::id::ClusterId;
use serde::{Deserialize, Serialize};
use std::fs;
use std::io::{self, Write as _};
use std::path::Path;
use tracing::warn;

/// The name of the file in `member`. It holds one JSON object.
pub(in crate::storage) const FILE: &str = "succession";

/// The content of the file.
#[derive(Serialize, Deserialize)]
struct Record {
    /// The cluster that it describes. An emptied node may have joined another one since.
    cluster: ClusterId,
    succession: Succession,
}

/// The succession of `cluster` in the data directory `dir`, if there is one. An unreadable file
/// counts as none, because the other members have the same knowledge.
pub(crate) fn read(dir: &Path, cluster: ClusterId) -> Option<Succession> {
    let path = member(dir).join(FILE);
    let parse = |bytes: Vec<u8>| serde_json::from_slice::<Record>(&bytes).map_err(io::Error::from);
    match fs::read(&path).and_then(parse) {
        Ok(record) => (record.cluster == cluster).then_some(record.succession),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(error) => {
            warn!(%error, "ignoring the unreadable file {}", path.display());
            None
        }
    }
}

/// Durably replaces the file in `files`, which is the folder `member` of a data directory.
///
/// # Errors
/// The folder cannot be written.
pub(crate) fn write(files: &Path, cluster: ClusterId, succession: &Succession) -> io::Result<()> {
    let record = Record { cluster, succession: succession.clone() };
    let temporary = files.join(FILE).with_extension("tmp");
    let mut file = create_private(&temporary)?;
    file.write_all(&serde_json::to_vec(&record)?)?;
    file.sync_all()?;
    fs::rename(temporary, files.join(FILE))?;
    sync_directory(files)
}
