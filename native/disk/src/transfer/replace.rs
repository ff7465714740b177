//! Replaces the data in a data directory with a restored state or with none, and keeps the old
//! data.
//!
//! The new `member` is written in a folder beside the old one. Then the old one moves away, and the
//! new one takes its place. A start after a crash [settles](settle) on one of the two, so a node
//! never finds the directory empty. The data directory itself stays, because it may be a mount
//! point or a link.

use crate::error::NodeError;
use crate::files::datadir::{DataDir, shorten_reserve};
use crate::files::durable::{create_directory, io_error, is_present, sync_directory};
use crate::files::layout::{self, MEMBER, SNAP, WAL, member};
use crate::files::name::{IDENTITY, Name, own_files};
use crate::files::undo;
use crate::identity::Identity;
use crate::old_copies::RESTORE_PREFIX;
use crate::startup::recovery::{self, Content};
use crate::startup::restored;
use crate::startup::{etcd_directory, hold, succession, wal_dir};
use crate::transfer::{export, import};
use crate::{markers, quarantine};
use raft_kv_backup::{Backup, NewCluster, NewerWrites, Progress};
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::announcement::Succession;
use raft_kv_protocol::id::{ClusterId, EntryId, Incarnation, Index, NodeId};
use raft_kv_replica::lifecycle::Record;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// The folder in which the new `member` is written.
const STAGING: &str = "member.replacement";

/// The files of `member` that have no [`Name`], are no markers, and say nothing without a log.
const OTHER_FILES: [&str; 2] = ["raft-kv.history", SNAP];

/// The node whose files a restore would move aside.
#[derive(Clone, Debug)]
pub struct Occupant {
    /// Its cluster.
    pub cluster: ClusterId,
    /// That cluster's incarnation, or [`Incarnation::UNKNOWN`] if the files do not tell.
    pub incarnation: Incarnation,
    /// Its last entry. The default if it has no log, or a corrupt one.
    pub last: EntryId,
    /// The addresses of that cluster's members, if the files tell.
    pub addresses: Vec<String>,
    /// Where its cluster came from, if that was restored.
    pub succession: Option<Succession>,
}

/// Describes the node that has used the data directory `path`. Returns `None` if there is none, or
/// if the directory is in use or too corrupt to tell.
pub fn occupant(path: &Path) -> Option<Occupant> {
    let inspected = recovery::inspect(path).ok()?;
    let cluster = inspected.cluster()?;
    let mut occupant = Occupant {
        cluster,
        incarnation: Incarnation::UNKNOWN,
        last: EntryId::default(),
        addresses: Vec::new(),
        succession: succession::read(path, cluster),
    };
    if let Content::Intact(recovered) = &inspected.content {
        let durable = &recovered.durable;
        let base = durable.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        occupant.last = EntryId {
            term: durable.entries.last().map_or(base.term, |entry| entry.term),
            index: Index(base.index.0 + durable.entries.len() as u64),
        };
        if let Some(configuration) = recovered.configuration() {
            occupant.incarnation = configuration.cluster_incarnation;
            let members = configuration.members.values();
            occupant.addresses = members.map(|member| member.address.clone()).collect();
        }
    }
    Some(occupant)
}

/// What a directory has that a restore into it would set aside.
#[derive(Debug, Default)]
pub struct Comparison {
    /// The writes that the restore's source lacks, if any.
    pub newer: Option<NewerWrites>,
    /// Which of its data could not be compared, and why.
    pub warnings: Vec<String>,
}

/// Checks that no node runs on the data directory `path`, which need not exist.
///
/// # Errors
/// It is in use, or is not a directory.
pub fn check_unused(path: &Path) -> Result<(), NodeError> {
    if path.exists() { DataDir::lock(path).map(drop) } else { Ok(()) }
}

/// Compares all that can be read in the data directory `path` with `source`: etcd's files, or a
/// node's own and its quarantined ones, each up to any corruption. Holds one state at a time.
pub fn compare(path: &Path, source: &Backup, progress: &Progress) -> Comparison {
    let mut comparison = Comparison::default();
    let mut judge = |read: Result<&Backup, &NodeError>| match read {
        Ok(old) => {
            let newer = old.writes_missing_in(source);
            if newer.is_none() {
                let partly = |warning| format!("the old data may have more writes: {warning}");
                comparison.warnings.extend(old.warnings.iter().map(partly));
            }
            comparison.newer = comparison.newer.take().or(newer);
        }
        Err(error) => comparison.warnings.push(format!(
            "the old data is kept, but could not be compared with the source: {}",
            error.message
        )),
    };
    if import::check_target(path).is_ok() {
        return comparison;
    }
    if etcd_directory::needs_conversion(path) {
        judge(etcd_directory::read(path, progress).as_ref());
        return comparison;
    }
    let is_unstarted = |content: &Content| match content {
        Content::Intact(recovered) => recovered.identity.starts == 0,
        _ => false,
    };
    // Whatever a restore has put there is still in its source.
    let has_nothing_new = recovery::inspect(path).is_ok_and(|inspected| {
        inspected.has_no_log() || (restored::is_restored(path) && is_unstarted(&inspected.content))
    });
    if !has_nothing_new {
        judge(export::read(path, true, progress).as_ref().map(|(_, old)| old));
    }
    if quarantine::has_data(path) {
        judge(export::salvage(path, true, progress).as_ref().map(|salvage| &salvage.backup));
    }
    comparison
}

/// Does as [`create`](import::create), but moves any data in `path` [aside](move_aside). Returns
/// where that is.
///
/// # Errors
/// The directory is in use, lacks the space, or cannot be written. It then still has its data.
pub fn replace(
    path: &Path,
    cluster: NewCluster,
    node: NodeId,
    progress: &Progress,
) -> Result<Option<PathBuf>, NodeError> {
    settle(path)?;
    if import::check_target(path).is_ok() {
        return import::create(path, cluster, node, progress).map(|()| None);
    }
    replace_with(path, cluster, node, &Record::default(), progress).map(Some)
}

/// Does as [`replace`] in a directory that has data. The new one starts with this `record`.
///
/// # Errors
/// As for [`replace`].
pub fn replace_with(
    path: &Path,
    cluster: NewCluster,
    node: NodeId,
    record: &Record,
    progress: &Progress,
) -> Result<PathBuf, NodeError> {
    let _lock = lock(path)?;
    import::check_space_for(path, &cluster)?;
    swap(path, |staging| {
        import::create(staging, cluster, node, progress)?;
        hold::write(staging, record)
    })
}

/// Moves the data in `path` [aside](move_aside), and leaves a directory without a log that has this
/// `identity` and `record`. A blank one could create a cluster. Returns where the data is.
///
/// # Errors
/// The directory is in use or cannot be written. It then still has its data.
pub fn empty(path: &Path, identity: &Identity, record: &Record) -> Result<PathBuf, NodeError> {
    settle(path)?;
    let _lock = lock(path)?;
    swap(path, |staging| {
        let dir = DataDir::create(staging)?.prepare_member()?;
        hold::write(staging, record)?;
        dir.write_identity(identity, &mut Vec::new()).map_err(|it| io_error("write to", path, &it))
    })
}

/// Has `create` write a data directory, whose `member` then takes the place of that in `path`.
fn swap(
    path: &Path,
    create: impl FnOnce(&Path) -> Result<(), NodeError>,
) -> Result<PathBuf, NodeError> {
    let aside = create(&path.join(STAGING)).and_then(|()| rename_member(path));
    let settled = settle_locked(path).map_err(|error| io_error("write to", path, &error));
    aside.and_then(|aside| settled.map(|()| aside))
}

/// Durably moves the data in `path` to the new data directory `PATH/before-restore-SECONDS`, and
/// returns that. Does nothing if there is no data.
///
/// # Errors
/// The directory is in use, or its `member` cannot be renamed.
pub fn move_aside(path: &Path) -> Result<Option<PathBuf>, NodeError> {
    settle(path)?;
    if import::check_target(path).is_ok() {
        return Ok(None);
    }
    let _lock = lock(path)?;
    rename_member(path).map(Some)
}

/// Deletes the data directory `aside` of a node that had no log, unless it has quarantined files or
/// an operator's. Returns whether it is gone.
pub fn delete_if_empty(aside: &Path) -> bool {
    let member = member(aside);
    let Ok(files) = own_files(&member).map(Vec::from_iter) else { return false };
    if files.iter().any(|(name, _)| *name == Name::Quarantined) {
        return false;
    }
    let others = markers::NAMES.iter().chain(&OTHER_FILES).map(|name| member.join(name));
    for file in files.into_iter().map(|(_, file)| file).chain(others) {
        let _ = fs::remove_file(file);
    }
    wal_dir::delete_if_empty(&member);
    let _ = fs::remove_file(member.join(undo::MARKER));
    // A conversion from etcd may have left this folder empty.
    let _ = fs::remove_dir(member.join(WAL));
    [&*member, aside].into_iter().try_for_each(fs::remove_dir).is_ok()
}

/// Finishes or undoes a replacement or a [move of the log](wal_dir) that a crash has interrupted.
///
/// # Errors
/// The directory is in use or cannot be written.
pub fn settle(path: &Path) -> Result<(), NodeError> {
    wal_dir::finish_move(path)?;
    if is_present(&path.join(STAGING)).map_err(|error| io_error("read", path, &error))? {
        let _lock = DataDir::lock(path)?;
        settle_locked(path).map_err(|error| io_error("write to", path, &error))?;
    }
    Ok(())
}

fn settle_locked(path: &Path) -> io::Result<()> {
    let staging = path.join(STAGING);
    let staged = member(&path.join(STAGING));
    let is_whole = is_present(&staged.join(IDENTITY))? && !restored::is_unfinished(&staging)?;
    if is_whole && !is_present(&member(path))? {
        fs::rename(staged, member(path))?;
        sync_directory(path)?;
    }
    // An unused replacement must not come back after the node has lost its data.
    match fs::remove_dir_all(staging) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.and_then(|()| sync_directory(path)),
    }
}

/// Locks `path`, and checks that all its data is in `member`.
fn lock(path: &Path) -> Result<DataDir, NodeError> {
    let dir = DataDir::lock(path)?;
    layout::check(path)?;
    Ok(dir)
}

fn rename_member(path: &Path) -> Result<PathBuf, NodeError> {
    let seconds = wall_time().0 / 1_000_000..;
    let mut names = seconds.map(|second| path.join(format!("{RESTORE_PREFIX}{second}")));
    let member = member(path);
    let aside = names.find(|name| !name.exists()).expect("it has no end");
    let rename = || {
        // The new data would not be on the disk that the link leads to.
        if member.is_symlink() {
            return Err(io::Error::other("it is a link"));
        }
        create_directory(&aside)?;
        fs::rename(&member, aside.join(MEMBER))?;
        sync_directory(&aside).and_then(|()| sync_directory(path))
    };
    rename().map_err(|error| {
        let _ = fs::remove_dir(&aside);
        NodeError::other(format!(
            "cannot rename {} ({error}); move all its files elsewhere, and restore into it",
            member.display()
        ))
    })?;
    shorten_reserve(&aside.join(MEMBER), u64::MAX);
    Ok(aside)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_leaves_the_old_data_or_the_whole_new_data() {
        // Whether the new data is whole, whether the old data has moved, and which one remains.
        for (is_whole, has_moved, expected) in [
            (false, false, Some("old")),
            (true, false, Some("old")),
            (true, true, Some("new")),
            (false, true, None),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path();
            let staging = dir.path().join(STAGING);
            for (root, text) in [(path, "old"), (&staging, "new")] {
                fs::create_dir_all(member(root)).unwrap();
                fs::write(member(root).join(IDENTITY), text).unwrap();
            }
            if !is_whole {
                fs::write(member(&staging).join("restoring"), "").unwrap();
            }
            if has_moved {
                rename_member(path).unwrap();
            }
            settle(path).unwrap();
            assert_eq!(fs::read_to_string(member(path).join(IDENTITY)).ok().as_deref(), expected);
            assert!(!staging.exists());
        }
    }
}
