//! Keeps the log on a disk of its own, for etcd's `--wal-dir`.
//!
//! The segments are then in a folder of that directory, to which the link `member/wal-dir` leads.
//! Offline commands therefore need no flag. Each `member` gets a folder with a new name, so a
//! `member` that is deleted, restored or moved aside never meets the log of another one.
//!
//! A restore or a conversion writes its log into `member`, and the next start moves it:
//!
//! 1. The segments are copied into a new folder.
//! 2. The link `member/wal-dir.new` records that the copy is whole.
//! 3. The originals are deleted, and the link gets its final name.

use crate::error::NodeError;
use crate::identity::random;
use crate::storage::datadir::{DataDir, create_private, io_error, sync_directory};
use crate::storage::layout::member;
use crate::storage::name::{Name, WAL_LINK, own_files};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use tracing::{info, warn};

/// The name of the link while the files that it replaces are deleted.
const NEW_LINK: &str = "wal-dir.new";

/// The name of a link that is about to replace one that leads nowhere.
const REPAIRED_LINK: &str = "wal-dir.tmp";

/// The beginning of the name of a log's folder.
const FOLDER_PREFIX: &str = "raft-kv-";

/// Checks that the log of `member` is in one place, and that its disk is there.
///
/// # Errors
/// The reason, with advice. A missing log must not count as corruption: if no member had mounted
/// its disk, all would give up their data at once.
pub(super) fn check(member: &Path) -> Result<(), String> {
    let (link, name) = (member.join(WAL_LINK), member.display());
    if member.join(NEW_LINK).is_symlink() {
        return Err(format!("the log of {name} is being moved; start the node to finish that"));
    }
    let is_beside = |(_, file): &(Name, PathBuf)| file.parent() == Some(member);
    match fs::read_link(&link) {
        Ok(folder) if !link.is_dir() => Err(format!(
            "the log of {name} is in {}, which is missing; mount its disk, or give the --wal-dir \
             that has this folder now; if the log is lost, move {name} away, and the other members \
             refill this one",
            folder.display()
        )),
        _ if link.is_dir() && log_files(member).is_ok_and(|it| it.iter().any(is_beside)) => {
            Err(format!(
                "{name} has log segments both in `{WAL_LINK}` and beside it, probably from a copy \
                 of one `member` over another; replace it as a whole"
            ))
        }
        _ => Ok(()),
    }
}

/// Checks that the log of the data directory `root` is not in another `--wal-dir`. If its folder
/// has been moved into `wal_dir`, makes the link lead there.
///
/// # Errors
/// The log is elsewhere, or the directory is in use or cannot be written.
pub(crate) fn follow(root: &Path, wal_dir: &Path) -> Result<(), NodeError> {
    let (member, link) = (member(root), member(root).join(WAL_LINK));
    let Ok(folder) = fs::read_link(&link) else { return Ok(()) };
    let wanted = wal_dir.join(folder.file_name().unwrap_or_default()).canonicalize();
    match (link.canonicalize(), wanted) {
        (Ok(current), Ok(wanted)) if current == wanted => Ok(()),
        // This may be a copy of a data directory, which must not use the log of its original.
        (Ok(_), _) => Err(NodeError::identity(format!(
            "the log of {} is in {}, which is not in --wal-dir; correct that flag, or move the \
             folder into {}",
            member.display(),
            folder.display(),
            wal_dir.display()
        ))),
        (Err(_), Ok(wanted)) => {
            let (_lock, repaired) = (DataDir::lock(root)?, member.join(REPAIRED_LINK));
            let _ = fs::remove_file(&repaired);
            symlink(wanted, &repaired)
                .and_then(|()| fs::rename(repaired, link))
                .and_then(|()| sync_directory(&member))
                .map_err(|error| io_error("write to", root, &error))
        }
        (Err(_), Err(_)) => Ok(()),
    }
}

/// Moves the log of `member` into a new folder of `wal_dir`, unless it has one already. Returns
/// whether it has moved. The caller holds the lock of the data directory.
///
/// # Errors
/// A directory cannot be written. The log is then whole in one of the two places.
pub(super) fn move_log(member: &Path, wal_dir: &Path) -> Result<bool, NodeError> {
    if member.join(WAL_LINK).is_symlink() {
        return Ok(false);
    }
    let failed = |error: io::Error| {
        NodeError::other(format!(
            "cannot move the log into --wal-dir {} ({error}); check its permissions and free space",
            wal_dir.display()
        ))
    };
    let name = format!("{FOLDER_PREFIX}{:016x}", random()?);
    let folder = resolve(wal_dir).map_err(failed)?.join(name);
    // A command line often spells out etcd's default, `member/wal`.
    if folder.starts_with(member.canonicalize().map_err(failed)?) {
        return Ok(false);
    }
    warn_of_other_logs(wal_dir);
    let _lock =
        DataDir::create(&folder).map_err(|error| failed(io::Error::other(error.message)))?;
    copy_log(member, &folder)
        .inspect_err(|_| drop(fs::remove_dir_all(&folder)))
        .and_then(|()| symlink(&folder, member.join(NEW_LINK)))
        .and_then(|()| adopt_copy(member))
        .map_err(failed)?;
    info!("the log is in {}", folder.display());
    Ok(true)
}

/// Finishes a move that a crash has interrupted, if there is one.
///
/// # Errors
/// The directory is in use or cannot be written.
pub(super) fn finish_move(root: &Path) -> Result<(), NodeError> {
    if member(root).join(NEW_LINK).is_symlink() {
        let _lock = DataDir::lock(root)?;
        adopt_copy(&member(root)).map_err(|error| io_error("write to", root, &error))?;
    }
    Ok(())
}

/// Deletes the link of `member` and its folder, if that is empty.
pub(super) fn delete_if_empty(member: &Path) {
    let link = member.join(WAL_LINK);
    let _ = fs::read_link(&link).and_then(fs::remove_dir).and_then(|()| fs::remove_file(link));
}

/// The absolute path without links. The end of `path` need not exist.
fn resolve(path: &Path) -> io::Result<PathBuf> {
    let path = std::path::absolute(path)?;
    let resolve = |part: &Path| Some((part.canonicalize().ok()?, path.strip_prefix(part).ok()?));
    let (existing, rest) = path.ancestors().find_map(resolve).ok_or(io::ErrorKind::NotFound)?;
    Ok(existing.join(rest))
}

fn log_files(member: &Path) -> io::Result<Vec<(Name, PathBuf)>> {
    let is_log = |name| matches!(name, Name::Segment(_) | Name::Retired(_) | Name::Spare);
    Ok(own_files(member)?.filter(|(name, _)| is_log(*name)).collect())
}

fn copy_log(member: &Path, folder: &Path) -> io::Result<()> {
    for (_, file) in log_files(member)?.iter().filter(|(name, _)| *name != Name::Spare) {
        let mut copy = create_private(&folder.join(file.file_name().unwrap_or_default()))?;
        io::copy(&mut File::open(file)?, &mut copy)?;
        copy.sync_all()?;
    }
    sync_directory(folder)
}

fn adopt_copy(member: &Path) -> io::Result<()> {
    let link = member.join(WAL_LINK);
    sync_directory(member)?;
    log_files(member)?.into_iter().try_for_each(|(_, file)| fs::remove_file(file))?;
    // A copy of `member` that followed the link has a directory in its place.
    if link.is_dir() {
        for (_, file) in own_files(&link)? {
            fs::rename(&file, member.join(file.file_name().unwrap_or_default()))?;
        }
        fs::remove_dir(&link)?;
    }
    sync_directory(member)?;
    fs::rename(member.join(NEW_LINK), link)?;
    sync_directory(member)
}

/// Only the operator knows whether their data directories still exist.
fn warn_of_other_logs(wal_dir: &Path) {
    for entry in fs::read_dir(wal_dir).into_iter().flatten().flatten() {
        if entry.file_name().to_string_lossy().starts_with(FOLDER_PREFIX) {
            warn!(
                "{} is the log of another or an earlier data directory; delete it if you no \
                 longer need that data",
                entry.path().display()
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SEGMENTS: [&str; 2] = ["segment-0000000000000001.wal", "segment-0000000000000002.wal"];

    #[test]
    fn move_is_finished_after_a_crash_among_the_deletions() {
        for deleted in 0..=SEGMENTS.len() {
            let dir = tempfile::tempdir().unwrap();
            let (root, folder) = (dir.path().join("data"), dir.path().join("folder"));
            let member = member(&root);
            [&member, &folder].into_iter().for_each(|it| fs::create_dir_all(it).unwrap());
            SEGMENTS.iter().for_each(|name| fs::write(member.join(name), name).unwrap());
            copy_log(&member, &folder).unwrap();
            symlink(&folder, member.join(NEW_LINK)).unwrap();
            SEGMENTS[..deleted].iter().for_each(|it| fs::remove_file(member.join(it)).unwrap());
            assert!(check(&member).unwrap_err().contains("being moved"));

            finish_move(&root).unwrap();
            check(&member).unwrap();
            for name in SEGMENTS {
                assert_eq!(fs::read_to_string(member.join(WAL_LINK).join(name)).unwrap(), name);
            }
            fs::write(member.join(SEGMENTS[0]), "of another member").unwrap();
            assert!(check(&member).unwrap_err().contains("both"));
        }
    }

    #[test]
    fn log_stays_in_member_if_the_flag_names_the_default() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!move_log(dir.path(), &dir.path().join("wal")).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
