//! The lock that keeps the processes of other hosts out of a data directory.
//!
//! NFS and FUSE keep the lock of a directory on the client, and pass only that of a regular file to
//! the server. The locked file is `member/snap`, because every node has it and never replaces it.
//! The lock is a `flock`, which belongs to one open file: closing another descriptor leaves it in
//! place, and locking again conflicts even within one process.

use crate::error::NodeError;
use crate::files::durable::io_error;
use crate::files::layout::SNAP;
use std::fs::{self, File, Metadata, TryLockError};
use std::io::ErrorKind::{NotADirectory, NotFound, PermissionDenied, ReadOnlyFilesystem};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

/// A lock on the folder `member`, until it is dropped.
#[derive(Debug)]
pub(super) struct MemberLock {
    _file: File,
    /// False if the file is read-only. NFS grants an exclusive lock only to a writer.
    pub(super) is_exclusive: bool,
}

impl MemberLock {
    /// Locks `member`, and creates nothing. Returns `None` if it has no file to lock yet.
    ///
    /// # Errors
    /// It is in use or cannot be locked. The message names the data directory `root`.
    pub(super) fn take(root: &Path, member: &Path) -> Result<Option<Self>, NodeError> {
        let path = member.join(SNAP);
        let failed = |error| io_error("lock", root, &error);
        match fs::metadata(&path) {
            Ok(metadata) if metadata.is_file() => {}
            Err(error) if !matches!(error.kind(), NotFound | NotADirectory) => {
                return Err(io_error("read", root, &error));
            }
            _ => return Ok(None),
        }
        let (file, is_exclusive) = match File::options().read(true).write(true).open(&path) {
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem) => {
                (File::open(&path).map_err(failed)?, false)
            }
            opened => (opened.map_err(failed)?, true),
        };
        let locked = if is_exclusive { file.try_lock() } else { file.try_lock_shared() };
        locked.map_err(|error| lock_error(root, error))?;
        // A restore may have moved `member` away between the open and the lock.
        let inode = |metadata: Metadata| (metadata.dev(), metadata.ino());
        if fs::metadata(&path).map(inode).ok() != Some(file.metadata().map(inode).map_err(failed)?)
        {
            return Err(lock_error(root, TryLockError::WouldBlock));
        }
        Ok(Some(Self { _file: file, is_exclusive }))
    }
}

/// The error for a lock in the data directory `root` that was not granted.
pub(super) fn lock_error(root: &Path, error: TryLockError) -> NodeError {
    match error {
        TryLockError::WouldBlock => NodeError::other(format!(
            "data directory {} is in use by another process, on this host or one that shares the \
             disk; stop it or choose another --data-dir",
            root.display()
        )),
        TryLockError::Error(error) => io_error("lock", root, &error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::datadir::DataDir;
    use crate::files::durable::create_marker;
    use crate::files::layout::member;
    use crate::files::name::IDENTITY;

    /// Does what another host sees of a node: it creates `member`, and locks only the file.
    fn lock_from_another_host(root: &Path) -> Result<Option<MemberLock>, NodeError> {
        fs::create_dir_all(member(root)).unwrap();
        create_marker(&member(root), SNAP).unwrap();
        MemberLock::take(root, &member(root))
    }

    fn assert_refused<T: std::fmt::Debug>(result: Result<T, NodeError>, expected: &str) {
        let error = result.unwrap_err();
        assert!(error.message.contains(expected), "{error}");
    }

    #[test]
    fn directory_of_another_host_is_refused() {
        let root = tempfile::tempdir().unwrap();
        let _other = lock_from_another_host(root.path()).unwrap();
        assert_refused(DataDir::lock(root.path()), "in use");
        assert_refused(DataDir::lock_member_folder(&member(root.path())), "in use");
    }

    #[test]
    fn new_and_reopened_directories_keep_another_host_out() {
        let root = tempfile::tempdir().unwrap();
        let new = DataDir::lock(root.path()).unwrap().prepare_member().unwrap();
        // Each attempt also opens and closes the file in this process.
        assert_refused(lock_from_another_host(root.path()), "in use");
        drop(new);
        let reopened = DataDir::lock(root.path()).unwrap().lock_member().unwrap();
        let _reopened = reopened.prepare_member().unwrap();
        assert_refused(lock_from_another_host(root.path()), "in use");
    }

    #[test]
    fn only_one_host_creates_a_directory() {
        let root = tempfile::tempdir().unwrap();
        let found_empty = DataDir::lock(root.path()).unwrap();
        let _other = lock_from_another_host(root.path()).unwrap();
        assert_refused(found_empty.prepare_member(), "in use");
    }

    #[test]
    fn directory_that_another_host_has_filled_meanwhile_is_not_taken_for_empty() {
        let root = tempfile::tempdir().unwrap();
        let found_empty = DataDir::lock(root.path()).unwrap();
        drop(lock_from_another_host(root.path()).unwrap());
        create_marker(&member(root.path()), IDENTITY).unwrap();
        assert_refused(found_empty.prepare_member(), "just created");
    }
}
