//! Keeps raft-kv and etcd out of each other's data directories.
//!
//! Neither sees the other's files, so each would start as a healthy, empty store. That tells every
//! client that all its keys have been deleted.
//!
//! Procedures written for etcd move `member` in order to move the data. Here it is only a marker,
//! so it has a random ID, of which a copy stays with the data. A node starts only if the two agree.

use crate::error::NodeError;
use crate::storage::datadir::{create_private, io_error};
use crate::storage::name::{IDENTITY, own_files};
use raft_kv_core::id::Incarnation;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::Path;
use tracing::warn;

/// The directory in which etcd keeps all its files.
const MEMBER: &str = "member";

/// The file with the copy of the ID in [`MEMBER`].
const MEMBER_ID: &str = "member-id";

/// The name of [`MEMBER`] until it is complete.
const MEMBER_NEW: &str = "member-new";

/// Checks that `dir` is neither etcd's data directory nor its `member` directory, and that no
/// `member` was moved into it.
///
/// # Errors
/// One of these is the case, or the marker is unreadable.
pub(super) fn check(dir: &Path) -> Result<(), NodeError> {
    let is_etcds = ["snap", "wal"].iter().any(|name| dir.join(MEMBER).join(name).is_dir())
        || dir.join("snap/db").is_file();
    if !is_etcds {
        return check_marker(dir);
    }
    Err(NodeError::identity(format!(
        "{0} is a data directory of etcd, and was left unchanged; to migrate, run `etcdctl \
         snapshot save etcd.db` on the running etcd, stop all its members, and on each run `mv {0} \
         {0}.old` and `raft-kv restore etcd.db --data-dir {0} --name NAME --initial-cluster LIST` \
         with the values of its flags",
        dir.components().as_path().display()
    )))
}

fn check_marker(dir: &Path) -> Result<(), NodeError> {
    if !has_foreign_marker(dir).map_err(|error| io_error("read", dir, &error))? {
        return Ok(());
    }
    Err(NodeError::identity(format!(
        "{0}/{MEMBER} comes from another data directory, and raft-kv keeps its data beside \
         `{MEMBER}`, not in it; replace all files in {0} with those of the other directory, or, to \
         start without that data, move {0}/{MEMBER} away",
        dir.components().as_path().display()
    )))
}

fn has_foreign_marker(dir: &Path) -> io::Result<bool> {
    let marker = dir.join(MEMBER);
    if !marker.is_file() {
        return Ok(marker.join(IDENTITY).is_file());
    }
    let id = fs::read(marker)?;
    match fs::read(dir.join(MEMBER_ID)) {
        // Version 0.3 wrote an empty marker, and no copy.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            Ok(!id.is_empty() || (!dir.join(IDENTITY).exists() && own_files(dir)?.next().is_none()))
        }
        copy => Ok(copy? != id),
    }
}

/// Puts a file where etcd needs a directory, so that etcd fails to start on `dir`. A new marker
/// takes `incarnation` as its ID, and keeps it through later incarnations.
pub(crate) fn keep_etcd_out(dir: &Path, incarnation: Incarnation) {
    if let Err(error) = create_marker(dir, incarnation) {
        warn!(%error, "cannot create the file `{MEMBER}`; never start etcd on this data directory");
    }
}

/// There is no marker while the copy is written, so a crash never leaves two that differ.
fn create_marker(dir: &Path, incarnation: Incarnation) -> io::Result<()> {
    let marker = dir.join(MEMBER);
    if marker.metadata().is_ok_and(|it| it.is_file() && it.len() > 0) {
        return Ok(());
    }
    let sync = || File::open(dir)?.sync_all();
    let write = |name| {
        let mut file = create_private(&dir.join(name))?;
        writeln!(file, "{:016x}", incarnation.0)?;
        file.sync_all()
    };
    write(MEMBER_NEW)?;
    if marker.exists() {
        fs::remove_file(&marker)?;
        sync()?;
    }
    write(MEMBER_ID)?;
    sync()?;
    fs::rename(dir.join(MEMBER_NEW), marker)?;
    sync()
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::{TempDir, tempdir};

    /// A directory with data. Without an ID, it is as version 0.3 left it.
    fn marked(id: Option<u64>) -> TempDir {
        let dir = tempdir().unwrap();
        fs::write(dir.path().join(IDENTITY), "").unwrap();
        match id {
            Some(id) => keep_etcd_out(dir.path(), Incarnation(id)),
            None => fs::write(dir.path().join(MEMBER), "").unwrap(),
        }
        dir
    }

    #[test]
    fn own_marker_is_accepted_across_upgrades_and_incarnations() {
        let dir = marked(None);
        for incarnation in 1..4 {
            check(dir.path()).unwrap();
            keep_etcd_out(dir.path(), Incarnation(incarnation));
            assert_eq!(fs::read(dir.path().join(MEMBER)).unwrap(), b"0000000000000001\n");
        }
    }

    #[test]
    fn marker_that_was_moved_in_is_refused_until_it_is_removed() {
        for (from, to) in [
            (marked(Some(1)), marked(Some(2))),
            (marked(Some(1)), marked(None)),
            (marked(Some(1)), tempdir().unwrap()),
            (marked(None), marked(Some(2))),
            (marked(None), tempdir().unwrap()),
        ] {
            fs::rename(from.path().join(MEMBER), to.path().join(MEMBER)).unwrap();
            assert!(check(to.path()).is_err());
            fs::remove_file(to.path().join(MEMBER)).unwrap();
            check(to.path()).unwrap();
            keep_etcd_out(to.path(), Incarnation(3));
            assert!(to.path().join(MEMBER).is_file() && check(to.path()).is_ok());
        }
    }

    #[test]
    fn data_directory_in_place_of_the_marker_is_refused() {
        let (from, to) = (marked(Some(1)), tempdir().unwrap());
        fs::rename(from.path(), to.path().join(MEMBER)).unwrap();
        assert!(check(to.path()).is_err());
    }
}
