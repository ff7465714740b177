//! Where a node's files are within its data directory.
//!
//! They are in the folder `member`, as in etcd, whose runbooks move and copy that folder in order
//! to move and copy the data. Version 0.3 kept them in the data directory itself. Such a *flat*
//! directory can be read as it is, and the first start [moves](move_into_member) its files.
//!
//! A program that finds none of its own files would start as a healthy, empty store, which tells
//! every client that all its keys have been deleted. Two entries of `member` prevent that:
//!
//! - `snap` is a file. etcd needs a directory of that name, and fails.
//! - `wal` is an empty directory. Version 0.3 takes it for etcd's, and refuses to start.

use crate::error::NodeError;
use crate::storage::datadir::{DataDir, create_directory, create_marker, io_error, sync_directory};
use crate::storage::name::{Name, entries};
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// The folder with all of a node's files.
pub(super) const MEMBER: &str = "member";

/// The names of etcd's two directories in [`MEMBER`].
pub(super) const SNAP: &str = "snap";
pub(super) const WAL: &str = "wal";

/// The name of [`MEMBER`] while it is prepared for the files of a flat directory.
const MEMBER_NEW: &str = "member.tmp";

/// An empty file in [`MEMBER`] until it has all files of the flat directory.
const MOVING: &str = "moving";

/// The files of a flat directory that have no [`Name`].
pub(super) const OTHER_FLAT_FILES: [&str; 5] =
    ["labels", "raft-kv.history", "superseded", "diverged", "restoring"];

/// The folder `member` of the data directory `root`.
pub(crate) fn member(root: &Path) -> PathBuf {
    root.join(MEMBER)
}

/// The directory that has the files of `root` now.
pub(super) fn files(root: &Path) -> PathBuf {
    if is_flat(root).unwrap_or(false) { root.to_owned() } else { member(root) }
}

/// Whether `root` itself has a node's state.
pub(super) fn is_flat(root: &Path) -> io::Result<bool> {
    let is_state = |name| !matches!(name, Name::Spare | Name::Temporary);
    let is_marked = ["superseded", "diverged", "restoring"].map(|it| root.join(it).is_file());
    Ok(entries(root)?.into_iter().any(|(name, ..)| is_state(name)) || is_marked.contains(&true))
}

/// Checks that `root` has its files in one place, and returns whether it is flat.
///
/// # Errors
/// It is unreadable, or an operator or a crash has left files where a node would overlook them.
pub(super) fn check(root: &Path) -> Result<bool, NodeError> {
    let is_flat = is_flat(root).map_err(|error| io_error("read", root, &error))?;
    let (member, dir) = (member(root), root.components().as_path().display());
    let problem = if member.join(MOVING).exists() {
        format!("the files of {dir} are being moved into `{MEMBER}`; start the node to finish that")
    } else if is_flat && fs::read_dir(&member).is_ok_and(|mut it| it.next().is_some()) {
        format!(
            "{dir} has the files of raft-kv 0.3, and other data in `{MEMBER}`; move away either \
             {dir}/{MEMBER}, or all files beside it"
        )
    } else if !is_flat && member.is_file() {
        format!(
            "{dir}/{MEMBER} comes from a data directory of raft-kv 0.3, which kept its data beside \
             `{MEMBER}`, not in it; bring the other files of that directory too, or, to start \
             without that data, move {dir}/{MEMBER} away"
        )
    } else if member.join(MEMBER).exists() {
        format!(
            "{dir}/{MEMBER} contains another `{MEMBER}`, probably from a move or a copy to the \
             wrong place; keep the one that you want, as {dir}/{MEMBER}"
        )
    } else {
        return Ok(is_flat);
    };
    Err(NodeError::identity(problem))
}

/// Durably creates the entries that keep etcd and version 0.3 out of `member`.
pub(super) fn keep_others_out(member: &Path) -> io::Result<()> {
    if !member.join(SNAP).exists() {
        create_marker(member, SNAP)?;
    }
    create_directory(&member.join(WAL))
}

/// Moves the files of a flat directory into `member`, or finishes such a move. The caller holds
/// the lock of `root`.
///
/// # Errors
/// The directory cannot be written, or is itself the `member` of another one.
pub(super) fn move_into_member(root: &Path) -> Result<(), NodeError> {
    if root.join(SNAP).is_file() {
        return Err(NodeError::identity(format!(
            "{} is the folder `{MEMBER}` of a data directory; put it into a directory under that \
             name, and give that directory as --data-dir",
            root.display()
        )));
    }
    let moved = steps_of_move(root).and_then(|steps| steps.iter().try_for_each(Step::run));
    moved.map_err(|error| io_error("write to", root, &error))
}

/// Finishes a move that a crash has interrupted, if there is one.
///
/// # Errors
/// The directory is in use or cannot be written.
pub(super) fn finish_move(root: &Path) -> Result<(), NodeError> {
    if member(root).join(MOVING).exists() {
        let _lock = DataDir::lock(root)?;
        move_into_member(root)?;
    }
    Ok(())
}

/// A durable change of a directory. They are listed first, so that a test can stop after each.
#[derive(Debug)]
enum Step {
    /// Creates a marked `member` without data under this name.
    Prepare(PathBuf),
    Rename(PathBuf, PathBuf),
    Remove(PathBuf),
}

/// No file moves before `member` is in place with its marker, so a crash leaves either a whole flat
/// directory or the marker.
fn steps_of_move(root: &Path) -> io::Result<Vec<Step>> {
    let (member, mut steps) = (member(root), Vec::new());
    if !member.join(MOVING).exists() {
        steps.push(Step::Prepare(root.join(MEMBER_NEW)));
        // Version 0.3 kept etcd out with a file of that name.
        steps.extend(member.is_file().then(|| Step::Remove(member.clone())));
        steps.push(Step::Rename(root.join(MEMBER_NEW), member.clone()));
    }
    let named = entries(root)?.into_iter().map(|(_, file, _)| file);
    let others = OTHER_FLAT_FILES.iter().map(|name| root.join(name)).filter(|it| it.is_file());
    for file in named.chain(others) {
        let target = member.join(file.file_name().unwrap_or_default());
        steps.push(Step::Rename(file, target));
    }
    steps.push(Step::Remove(member.join(MOVING)));
    Ok(steps)
}

impl Step {
    fn run(&self) -> io::Result<()> {
        let sync_parent = |path: &Path| sync_directory(raft_kv_backup::file::parent(path));
        match self {
            Self::Prepare(path) => {
                create_directory(path)?;
                keep_others_out(path)?;
                create_marker(path, MOVING)
            }
            Self::Rename(from, to) => {
                fs::rename(from, to)?;
                sync_parent(to).and_then(|()| sync_parent(from))
            }
            Self::Remove(path) => fs::remove_file(path).and_then(|()| sync_parent(path)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tempfile::{TempDir, tempdir};

    const FILES: [&str; 6] = [
        "identity",
        "labels",
        "diverged",
        "damaged-identity",
        "segment-0000000000000001.wal",
        "snapshot-0000000000000001-0000000000000002.snap",
    ];

    /// A directory as version 0.3 left it, with a file of the operator. Each file holds its name.
    fn flat() -> TempDir {
        let dir = tempdir().unwrap();
        for name in FILES.iter().chain(&[MEMBER, "notes"]) {
            fs::write(dir.path().join(name), name).unwrap();
        }
        dir
    }

    #[test]
    fn move_is_finished_after_a_crash_at_any_step() {
        for done in 0..=steps_of_move(flat().path()).unwrap().len() {
            let dir = flat();
            let root = dir.path();
            steps_of_move(root).unwrap()[..done].iter().for_each(|step| step.run().unwrap());
            let has_all = FILES.iter().all(|name| files(root).join(name).exists());
            assert!(has_all || check(root).is_err(), "a part is read after {done} steps");

            finish_move(root).unwrap();
            if check(root).unwrap() {
                move_into_member(root).unwrap();
            }
            assert!(!check(root).unwrap());
            for name in FILES {
                assert_eq!(fs::read_to_string(member(root).join(name)).unwrap(), name);
            }
            assert!(member(root).join(SNAP).is_file() && member(root).join(WAL).is_dir());
            assert!(root.join("notes").exists() && fs::read_dir(root).unwrap().count() == 2);
        }
    }

    #[test]
    fn files_that_a_node_would_overlook_are_refused() {
        let moved = || {
            let dir = flat();
            move_into_member(dir.path()).unwrap();
            dir
        };
        let beside_flat_files = flat();
        fs::remove_file(member(beside_flat_files.path())).unwrap();
        for (from, to, name, text) in [
            (moved(), beside_flat_files, MEMBER, "other data"),
            (flat(), tempdir().unwrap(), MEMBER, "beside"),
            (moved(), moved(), "member/member", "wrong place"),
        ] {
            fs::rename(member(from.path()), to.path().join(name)).unwrap();
            let error = check(to.path()).unwrap_err();
            assert!(error.message.contains(text), "{error}");
        }
    }

    #[test]
    fn member_is_not_taken_for_a_flat_directory_at_a_start() {
        let dir = flat();
        move_into_member(dir.path()).unwrap();
        assert!(move_into_member(&member(dir.path())).is_err());
        assert!(member(dir.path()).join("identity").exists());
    }
}
