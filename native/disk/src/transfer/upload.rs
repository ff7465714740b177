//! The backup file that `raft-cli restore` sends to a waiting node, and its restore.

use crate::error::NodeError;
use crate::files::durable::create_private;
use crate::startup::recovery;
use crate::transfer::{import, replace};
use raft_kv_backup::{Progress, file};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::wire::{RestoreOrder, RestorePlan};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use tracing::info;

/// The name of the file. It is beside `member`, which the restore replaces.
const FILE: &str = "restore.upload";

/// Writes a piece of the file in the data directory `dir`. Offset 0 begins a new file.
///
/// # Errors
/// The write fails, or would leave a hole.
pub fn write(dir: &Path, offset: u64, data: &[u8]) -> io::Result<()> {
    let path = dir.join(FILE);
    let file = if offset == 0 {
        create_private(&path)?
    } else {
        File::options().write(true).open(path)?
    };
    if offset != file.metadata()?.len() {
        return Err(io::Error::other("another restore is running"));
    }
    file.write_all_at(data, offset)
}

/// Checks that the disk of `dir` has `needed_bytes` free, counting a file from an earlier attempt.
///
/// # Errors
/// A clause that says what is missing, and what to do.
pub fn check_space(dir: &Path, needed_bytes: u64) -> Result<(), String> {
    let uploaded_bytes = fs::metadata(dir.join(FILE)).map_or(0, |file| file.len());
    import::check_space(dir, needed_bytes.saturating_sub(uploaded_bytes))
}

/// Whether `dir` has such a file.
pub fn exists(dir: &Path) -> bool {
    dir.join(FILE).is_file()
}

/// Deletes the file, if there is one.
pub fn discard(dir: &Path) {
    let _ = fs::remove_file(dir.join(FILE));
}

/// Restores the file into the data directory `dir` of a stopped `node`, and deletes it.
///
/// # Errors
/// The node has got data meanwhile, the file is not the one that was ordered, or the directory
/// cannot be written. The node's files are then unchanged.
pub fn restore(
    dir: &Path,
    node: NodeId,
    order: &RestoreOrder,
    progress: &Progress,
) -> Result<(), NodeError> {
    let restored = restore_file(dir, node, order, progress);
    discard(dir);
    restored
}

fn restore_file(
    dir: &Path,
    node: NodeId,
    order: &RestoreOrder,
    progress: &Progress,
) -> Result<(), NodeError> {
    let failed = |reason: &str| NodeError::other(reason.to_owned());
    if !recovery::inspect(dir)?.has_no_log() {
        return Err(failed("the node has data by now"));
    }
    let (backup, verified) =
        file::read(&dir.join(FILE), false, progress).map_err(|error| failed(&error.to_string()))?;
    if verified.checksum.0[..] != order.checksum[..] {
        return Err(failed("another restore has replaced the uploaded file"));
    }
    let revision = backup.snapshot.store.revision();
    let RestorePlan { cluster: id, members, bump, intent, .. } = &order.plan;
    let cluster = backup.into_cluster(*id, members, *bump, *intent);
    let cluster = cluster.ok_or_else(|| failed("the revision cannot be raised that far"))?;
    let keys = cluster.snapshot.store.len();
    let aside = replace::replace(dir, cluster, node, progress)?;
    info!("restored {keys} keys of revision {revision}, as a member of cluster {id}");
    if let Some(aside) = aside.filter(|aside| !replace::delete_if_empty(aside)) {
        info!("the earlier files are kept in {}", aside.display());
    }
    Ok(())
}
