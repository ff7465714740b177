//! Recognizes etcd's data directory, on which a node would otherwise start as an empty store.

use crate::error::NodeError;
use crate::files::layout::{SNAP, WAL, member};
use crate::startup::wal_dir;
use raft_kv_backup::{Backup, EtcdDirectory, Progress, file};
use raft_kv_protocol::text::shell;
use std::fs;
use std::path::Path;

/// Checks that `dir` is neither etcd's data directory nor its `member` directory.
///
/// # Errors
/// It is one of these.
pub(crate) fn check(dir: &Path) -> Result<(), NodeError> {
    if dir.join("snap/db").is_file() {
        Err(refusal(dir, "it is only the folder `member`; give the directory that contains it"))
    } else if is_etcds(&member(dir)) {
        Err(refusal(dir, "only a start with etcd's flags, as raft-kv etcd, converts it"))
    } else {
        Ok(())
    }
}

fn is_etcds(member: &Path) -> bool {
    member.join(SNAP).is_dir() || has_entries(&member.join(WAL))
}

/// `member/wal` may lead to a `--wal-dir`, in which the node's own folders do not count.
pub(crate) fn has_entries(dir: &Path) -> bool {
    fs::read_dir(dir)
        .is_ok_and(|mut all| all.any(|entry| !entry.is_ok_and(|entry| wal_dir::is_folder(&entry))))
}

/// Whether the data directory `root` has etcd's files, so that a start must convert it.
pub fn needs_conversion(root: &Path) -> bool {
    is_etcds(&member(root))
}

/// Reads the state in etcd's data directory `root`, and changes nothing.
///
/// # Errors
/// Its database is missing or corrupt.
pub(crate) fn read(root: &Path, progress: &Progress) -> Result<Backup, NodeError> {
    let (snap, wal) = (member(root).join(SNAP), member(root).join(WAL));
    let whole = EtcdDirectory::read(&snap, &wal, true);
    whole.map(|etcd| Backup { warnings: Vec::new(), ..etcd.backup }).or_else(|reason| {
        let (mut backup, _) = file::read(&snap.join("db"), true, progress)
            .map_err(|error| NodeError::other(error.to_string()))?;
        backup.warnings = vec![format!("only etcd's database was read, because {reason}")];
        Ok(backup)
    })
}

pub(crate) fn refusal(dir: &Path, reason: &str) -> NodeError {
    NodeError::identity(format!(
        "{0} is a data directory of etcd, and was left unchanged, because {reason}; to migrate in \
         any case, run `etcdctl snapshot save etcd.db` while etcd runs, stop all its members, and \
         on each run `raft-kv restore etcd.db --replace --data-dir {0} --name NAME \
         --initial-cluster LIST` with the values of its flags",
        shell::path(dir.components().as_path())
    ))
}
