//! Keeps the log on a disk of its own, for `--wal-dir`.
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
use crate::files::datadir::DataDir;
use crate::files::durable::{create_private, io_error, sync_directory};
use crate::files::layout::member;
use crate::files::name::{Name, WAL_LINK, own_files};
use crate::identity::random;
use std::ffi::OsString;
use std::fs::{self, DirEntry, File};
use std::io::{self, Write as _};
use std::os::unix::ffi::{OsStrExt as _, OsStringExt as _};
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};
use tracing::{info, warn};

/// The name of the link while the files that it replaces are deleted.
const NEW_LINK: &str = "wal-dir.new";

/// The name of a link that is about to replace one that leads nowhere.
const REPAIRED_LINK: &str = "wal-dir.tmp";

/// The beginning of the name of a log's folder.
const FOLDER_PREFIX: &str = "raft-kv-";

/// The file in a log's folder that has the path of its `member`. A copy of that `member` has the
/// same link, and would destroy the original's log if it were started.
const OWNER: &str = "owner";

/// Checks that the log of `member` is its own and in one place, and that its disk is there.
///
/// # Errors
/// The reason, with advice.
pub(crate) fn check(member: &Path) -> Result<(), String> {
    let link = member.join(WAL_LINK);
    let name = member.display();
    let is_beside = |(_, file): &(Name, PathBuf)| file.parent() == Some(member);
    check_present(member, WAL_LINK)?;
    if member.join(NEW_LINK).is_symlink() {
        Err(format!("the log of {name} is being moved; start the node to finish that"))
    } else if let Some(original) = original_of(member) {
        Err(format!(
            "{name} is a copy of {}, and links to the log of that; copy the log's folder too, and \
             give the --wal-dir that has the copy",
            original.display()
        ))
    } else if link.is_dir() && log_files(member).is_ok_and(|files| files.iter().any(is_beside)) {
        Err(format!(
            "{name} has log segments both in `{WAL_LINK}` and beside it, probably from a copy of \
             one `member` over another; replace it as a whole"
        ))
    } else {
        Ok(())
    }
}

/// A missing folder must not count as corruption: if no member had mounted its disk, all would give
/// up their data at once.
fn check_present(member: &Path, link: &str) -> Result<(), String> {
    let link = member.join(link);
    let name = member.display();
    let Some(folder) = fs::read_link(&link).ok().filter(|_| !link.is_dir()) else { return Ok(()) };
    Err(format!(
        "the log of {name} is in {}, which is missing; mount its disk, or start the node with the \
         --wal-dir that has this folder now; if the log is lost, move {name} away to have it \
         resynced, or, without other members, delete {} and run raft-kv export --salvage",
        folder.display(),
        link.display()
    ))
}

/// The other `member` that owns the log to which `member` links, and still links to it too.
fn original_of(member: &Path) -> Option<PathBuf> {
    let link = member.join(WAL_LINK);
    let owner = owner_of(&link).filter(|owner| !is_same(owner, member))?;
    is_same(&owner.join(WAL_LINK), &link).then_some(owner)
}

fn owner_of(folder: &Path) -> Option<PathBuf> {
    Some(OsString::from_vec(fs::read(folder.join(OWNER)).ok()?).into())
}

fn record_owner(member: &Path, folder: &Path) -> io::Result<()> {
    let member = member.canonicalize()?;
    if owner_of(folder).as_ref() == Some(&member) {
        return Ok(());
    }
    let mut file = create_private(&folder.join(OWNER))?;
    file.write_all(member.as_os_str().as_bytes())?;
    file.sync_all().and_then(|()| sync_directory(folder))
}

/// Whether both paths lead to the same existing file.
fn is_same(first: &Path, second: &Path) -> bool {
    let inode =
        |path: &Path| fs::metadata(path).map(|metadata| (metadata.dev(), metadata.ino())).ok();
    inode(first).is_some_and(|first| Some(first) == inode(second))
}

/// Checks that the log of the data directory `root` is not in another `--wal-dir`. If its folder
/// has been moved into `wal_dir`, or copied there for a copy of `root`, makes the link lead there.
///
/// # Errors
/// The log is elsewhere, or the directory is in use or cannot be written.
pub fn follow(root: &Path, wal_dir: &Path) -> Result<(), NodeError> {
    let member = member(root);
    let link = member.join(WAL_LINK);
    let Ok(folder) = fs::read_link(&link) else { return Ok(()) };
    let wanted = wal_dir.join(folder.file_name().unwrap_or_default());
    if is_same(&link, &wanted) {
        return Ok(());
    } else if link.is_dir() && original_of(&member).is_none() {
        return Err(NodeError::identity(format!(
            "the log of {} is in {}, which is not in --wal-dir; correct that flag, or move the \
             folder into {}",
            member.display(),
            folder.display(),
            wal_dir.display()
        )));
    }
    // Without the folder, the start fails in `check`.
    let Ok(wanted) = wanted.canonicalize() else { return Ok(()) };
    let _lock = DataDir::lock(root)?;
    let repaired = member.join(REPAIRED_LINK);
    let _ = fs::remove_file(&repaired);
    symlink(wanted, &repaired)
        .and_then(|()| fs::rename(repaired, link))
        .and_then(|()| sync_directory(&member))
        .map_err(|error| io_error("write to", root, &error))
}

/// Checks that `wal_dir` has no log of the empty data directory `root`, before a node creates a
/// cluster there. The disk of `root` may only be unmounted.
///
/// # Errors
/// It has one.
pub fn check_unused(root: &Path, wal_dir: &Path) -> Result<(), NodeError> {
    let member = member(root);
    let mut folders = folders(wal_dir);
    let is_own = |folder: &PathBuf| {
        let has_segments =
            own_files(folder).is_ok_and(|mut files| files.any(|file| file.0 != Name::Spare));
        has_segments
            && owner_of(folder).is_some_and(|owner| resolve(&member).is_ok_and(|to| owner == to))
    };
    folders.find(is_own).map_or(Ok(()), |folder| {
        Err(NodeError::identity(format!(
            "{} has no data, but {} is its log, and no other member answers; mount the data's \
             disk, start the other members, or restore a backup; to create an empty cluster, \
             delete that log",
            member.display(),
            folder.display()
        )))
    })
}

/// The logs that the data directory `root` has had before its present one, in the same `--wal-dir`.
pub(crate) fn earlier_logs(root: &Path) -> Vec<PathBuf> {
    let link = member(root).join(WAL_LINK);
    let (Ok(present), Some(owner)) = (fs::read_link(&link), owner_of(&link)) else {
        return Vec::new();
    };
    let all = present.parent().into_iter().flat_map(folders);
    all.filter(|it| !is_same(it, &link) && owner_of(it).as_ref() == Some(&owner)).collect()
}

/// Moves the log of `member` into a new folder of `wal_dir`, unless it has one already. Returns
/// whether it has moved. The caller holds the lock of the data directory, and has [`check`]ed it.
///
/// # Errors
/// A directory cannot be written. The log is then whole in one of the two places.
pub(crate) fn place_log(member: &Path, wal_dir: Option<&Path>) -> Result<bool, NodeError> {
    let link = member.join(WAL_LINK);
    if link.is_symlink() {
        record_owner(member, &link).map_err(|error| io_error("write to", &link, &error))?;
        wal_dir.inspect(|wal_dir| warn_of_other_logs(wal_dir, &link));
        return Ok(false);
    }
    let Some(wal_dir) = wal_dir else { return Ok(false) };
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
/// The copy is missing, or the directory is in use or cannot be written.
pub(crate) fn finish_move(root: &Path) -> Result<(), NodeError> {
    let member = member(root);
    if member.join(NEW_LINK).is_symlink() {
        let _lock = DataDir::lock(root)?;
        check_present(&member, NEW_LINK).map_err(NodeError::identity)?;
        adopt_copy(&member).map_err(|error| io_error("write to", root, &error))?;
    }
    Ok(())
}

/// Whether an entry of a `--wal-dir` is the folder of a node's log.
pub(crate) fn is_folder(entry: &DirEntry) -> bool {
    entry.file_name().as_bytes().starts_with(FOLDER_PREFIX.as_bytes())
}

fn folders(wal_dir: &Path) -> impl Iterator<Item = PathBuf> {
    fs::read_dir(wal_dir)
        .into_iter()
        .flatten()
        .flatten()
        .filter(is_folder)
        .map(|entry| entry.path())
}

/// Deletes the link of `member` and its folder, if that is empty.
pub(crate) fn delete_if_empty(member: &Path) {
    let link = member.join(WAL_LINK);
    let _ = fs::remove_file(link.join(OWNER));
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
        let _ = fs::remove_file(link.join(OWNER));
        fs::remove_dir(&link)?;
    }
    sync_directory(member)?;
    fs::rename(member.join(NEW_LINK), link)?;
    sync_directory(member)
}

/// Only the operator knows whether their data directories still exist.
fn warn_of_other_logs(wal_dir: &Path, own: &Path) {
    for folder in folders(wal_dir).filter(|folder| !is_same(folder, own)) {
        warn!(
            "{} is the log of another or an earlier data directory; delete it if you no longer \
             need that data",
            folder.display()
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::process::Command;

    const SEGMENTS: [&str; 2] = ["segment-0000000000000001.wal", "segment-0000000000000002.wal"];

    #[test]
    fn move_is_finished_after_a_crash_among_the_deletions() {
        for deleted in 0..=SEGMENTS.len() {
            let dir = tempfile::tempdir().unwrap();
            let root = dir.path().join("data");
            let folder = dir.path().join("folder");
            let member = member(&root);
            [&member, &folder]
                .into_iter()
                .for_each(|directory| fs::create_dir_all(directory).unwrap());
            SEGMENTS.iter().for_each(|name| fs::write(member.join(name), name).unwrap());
            copy_log(&member, &folder).unwrap();
            symlink(&folder, member.join(NEW_LINK)).unwrap();
            SEGMENTS[..deleted]
                .iter()
                .for_each(|segment| fs::remove_file(member.join(segment)).unwrap());
            assert!(check(&member).unwrap_err().contains("being moved"));

            let unmounted = dir.path().join("unmounted");
            fs::rename(&folder, &unmounted).unwrap();
            assert!(finish_move(&root).is_err());
            assert_eq!(log_files(&member).unwrap().len(), SEGMENTS.len() - deleted);
            fs::rename(unmounted, &folder).unwrap();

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
    fn copy_of_a_data_directory_uses_only_a_copy_of_the_log() {
        let dir = tempfile::tempdir().unwrap();
        let [original, copy, moved, wal, copied_wal] =
            ["original", "copy", "moved", "wal", "copied-wal"].map(|name| dir.path().join(name));
        let copy_all = |from: &Path, to: &Path| {
            assert!(Command::new("cp").arg("-a").args([from, to]).status().unwrap().success());
        };
        fs::create_dir_all(member(&original)).unwrap();
        fs::write(member(&original).join(SEGMENTS[0]), "").unwrap();
        assert!(place_log(&member(&original), Some(&wal)).unwrap());
        assert!(!place_log(&member(&original), Some(&wal)).unwrap());
        copy_all(&original, &copy);
        assert!(check(&member(&copy)).unwrap_err().contains("is a copy"));

        copy_all(&wal, &copied_wal);
        assert!(follow(&original, &copied_wal).is_err(), "the copy may be outdated");
        follow(&copy, &copied_wal).unwrap();
        check(&member(&copy)).unwrap();
        assert!(fs::read_link(member(&copy).join(WAL_LINK)).unwrap().starts_with(copied_wal));

        fs::rename(&original, &moved).unwrap();
        check(&member(&moved)).unwrap();
        assert!(check_unused(&original, &wal).is_err());
    }

    #[test]
    fn log_stays_in_member_if_the_flag_names_the_default() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!place_log(dir.path(), Some(&dir.path().join("wal"))).unwrap());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
    }
}
