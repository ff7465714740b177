//! Recognizes etcd's data directories. A node would otherwise start on one as an empty store.

use crate::error::NodeError;
use crate::storage::layout::{SNAP, WAL, member};
use std::fs;
use std::path::Path;

/// Checks that `dir` is neither etcd's data directory nor its `member` directory.
///
/// # Errors
/// It is one of these.
pub(super) fn check(dir: &Path) -> Result<(), NodeError> {
    let has_log = fs::read_dir(member(dir).join(WAL)).is_ok_and(|mut it| it.next().is_some());
    if !has_log && !member(dir).join(SNAP).is_dir() && !dir.join("snap/db").is_file() {
        return Ok(());
    }
    Err(NodeError::identity(format!(
        "{0} is a data directory of etcd, and was left unchanged; to migrate, run `etcdctl \
         snapshot save etcd.db` on the running etcd, stop all its members, and on each run \
         `raft-kv restore etcd.db --replace --data-dir {0} --name NAME --initial-cluster LIST` \
         with the values of its flags",
        dir.components().as_path().display()
    )))
}
