//! Where a node's files are within its data directory.
//!
//! They are in the folder `member`, as in etcd, whose runbooks move and copy that folder in order
//! to move and copy the data.
//!
//! A program that finds none of its own files would start as a healthy, empty store, which tells
//! every client that all its keys have been deleted. A node therefore refuses a directory
//! that has data in any other place. To stop etcd from making the same mistake, `member` has a file
//! named `snap`: etcd needs a directory of that name, and fails.

use crate::error::NodeError;
use crate::files::durable::{create_marker, io_error};
use crate::files::name::{IDENTITY, Name, entries};
use std::io;
use std::path::{Path, PathBuf};

/// The folder with all of a node's files.
pub(crate) const MEMBER: &str = "member";

/// The names of etcd's two directories in [`MEMBER`].
pub(crate) const SNAP: &str = "snap";
pub(crate) const WAL: &str = "wal";

/// The folder `member` of the data directory `root`.
pub fn member(root: &Path) -> PathBuf {
    root.join(MEMBER)
}

/// Whether `path` is itself the folder `member` of a data directory, under any name. etcd's
/// runbooks move that folder aside, and an operator may want to inspect or export it there.
pub(crate) fn is_member_folder(path: &Path) -> bool {
    path.join(SNAP).is_file()
}

/// The folder with the files of `path`, which is a data directory or its folder `member`.
pub(crate) fn files(path: &Path) -> PathBuf {
    if is_member_folder(path) { path.to_owned() } else { member(path) }
}

/// Whether `root` has a node's state outside of `member`, or a file in place of that folder.
fn has_misplaced_state(root: &Path) -> io::Result<bool> {
    let is_state = |name| !matches!(name, Name::Spare | Name::Reserve | Name::Temporary);
    Ok(member(root).is_file() || entries(root)?.into_iter().any(|(name, ..)| is_state(name)))
}

/// Checks that `root` has no data that a node would overlook.
///
/// # Errors
/// It is unreadable, or an operator has put a node's files in the wrong place.
pub(crate) fn check(root: &Path) -> Result<(), NodeError> {
    let is_misplaced = has_misplaced_state(root).map_err(|error| io_error("read", root, &error))?;
    let dir = root.components().as_path().display();
    let problem = if is_misplaced && is_member_folder(root) {
        format!(
            "{dir} is the folder `{MEMBER}` of a data directory; put it into a directory under \
             that name, and give that directory instead"
        )
    } else if is_misplaced && member(root).join(IDENTITY).exists() {
        format!(
            "{dir} has a node's files both in its folder `{MEMBER}` and beside it; move away those \
             that you do not want"
        )
    } else if is_misplaced {
        format!(
            "{dir} has a node's files outside of the folder `{MEMBER}`, and was left as it is; put \
             them into a folder of that name, or give another directory"
        )
    } else if member(&member(root)).exists() {
        format!(
            "{dir}/{MEMBER} contains another `{MEMBER}`, probably from a move or a copy to the \
             wrong place; keep the one that you want, as {dir}/{MEMBER}"
        )
    } else {
        return Ok(());
    };
    Err(NodeError::identity(problem))
}

/// Durably creates the file that keeps etcd out of `member`. It must never be replaced, because
/// it also carries the [lock](super::lock).
pub(crate) fn keep_etcd_out(member: &Path) -> io::Result<()> {
    if member.join(SNAP).exists() { Ok(()) } else { create_marker(member, SNAP) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    /// Checks a data directory that has these empty files.
    fn check_with(files: &[&str]) -> Result<(), NodeError> {
        let dir = tempfile::tempdir().unwrap();
        for file in files {
            let path = dir.path().join(file);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, "").unwrap();
        }
        check(dir.path())
    }

    #[test]
    fn files_that_a_node_would_overlook_are_refused() {
        for (files, advice) in [
            (&["identity"][..], "outside of the folder"),
            (&["segment-0000000000000001.wal", "member/identity"], "and beside it"),
            (&["member"], "outside of the folder"),
            (&["identity", "snap"], "put it into a directory"),
            (&["member/identity", "member/member/identity"], "wrong place"),
        ] {
            let error = check_with(files).unwrap_err();
            assert!(error.message.contains(advice), "{files:?}: {error}");
        }
    }

    #[test]
    fn files_of_an_operator_are_ignored() {
        check_with(&["notes", "member/identity", "member/snap"]).unwrap();
    }
}
