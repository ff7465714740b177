//! Keeps raft-kv and etcd out of each other's data directories.
//!
//! Neither sees the other's files, so each would start as a healthy, empty store. That tells every
//! client that all its keys have been deleted.

use crate::error::StartupError;
use crate::storage::superseded::create_marker;
use std::path::Path;
use tracing::warn;

/// The directory in which etcd keeps all its files.
const MEMBER: &str = "member";

/// Checks that `dir` is neither etcd's data directory nor its `member` directory.
///
/// # Errors
/// It is one of them.
pub(super) fn check(dir: &Path) -> Result<(), StartupError> {
    let is_etcds = ["snap", "wal"].iter().any(|name| dir.join(MEMBER).join(name).is_dir())
        || dir.join("snap/db").is_file();
    if !is_etcds {
        return Ok(());
    }
    Err(StartupError::identity(format!(
        "{0} is a data directory of etcd, and was left unchanged; to migrate, run `etcdctl \
         snapshot save etcd.db` on the running etcd, stop all its members, and on each run `mv {0} \
         {0}.old` and `raft-kv restore etcd.db --data-dir {0} --name NAME --initial-cluster LIST` \
         with the values of its flags",
        dir.components().as_path().display()
    )))
}

/// Puts a file where etcd needs a directory, so that etcd fails to start on `dir`.
pub(crate) fn keep_etcd_out(dir: &Path) {
    if let Err(error) = create_marker(dir, MEMBER) {
        warn!(%error, "cannot create the file `{MEMBER}`; never start etcd on this data directory");
    }
}
