//! Creates a data directory that starts from a snapshot.
//!
//! A marker file exists from before the first write until after the last. A node refuses to start
//! on a marked directory, so an interrupted restore is never taken for an empty or a whole one.

use crate::error::NodeError;
use crate::identity::{Identity, Origin, random};
use crate::storage::datadir::{
    DataDir, create_directory, create_marker, create_private, fill_with_zeros, io_error,
    sync_directory,
};
use crate::storage::layout::{self, MEMBER, SNAP, WAL};
use crate::storage::name::own_files;
use raft_kv_backup::Progress;
use raft_kv_core::id::{ClusterId, Incarnation, NodeId};
use raft_kv_core::raft::HardState;
use raft_kv_core::wal::snapshot::Encoder;
use raft_kv_core::wal::{Op, Replayed, SEGMENT_BYTES, Snapshot, Wal, Write};
use raft_kv_net::clock::wall_time;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// The name of the marker, an empty file in `member`.
const MARKER: &str = "restoring";

/// The directory that exists at the root of an otherwise empty file system.
const LOST_AND_FOUND: &str = "lost+found";

/// How much of the snapshot is encoded at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// Checks that no restore into `path` was interrupted.
///
/// # Errors
/// The directory is marked.
pub(super) fn check_finished(path: &Path) -> Result<(), NodeError> {
    if layout::files(path).join(MARKER).is_file() {
        return Err(NodeError::other(format!(
            "a restore into data directory {} did not finish; run raft-kv restore again",
            path.display()
        )));
    }
    Ok(())
}

/// Checks that the data directory `path` has no data, or only that of an interrupted restore.
///
/// # Errors
/// It has other data, or cannot be read.
pub fn check_target(path: &Path) -> Result<(), NodeError> {
    let member = layout::member(path);
    let is_data = |name: &OsStr| match name.to_str() {
        Some(LOST_AND_FOUND) => false,
        Some(SNAP) => member.join(SNAP).is_dir(),
        Some(WAL) => fs::read_dir(member.join(WAL)).is_ok_and(|mut it| it.next().is_some()),
        _ => true,
    };
    let is_free = || {
        if layout::is_flat(path)? || member.is_file() {
            return Ok(false);
        }
        let is_empty =
            fs::read_dir(&member)?.all(|it| it.is_ok_and(|it| !is_data(&it.file_name())));
        io::Result::Ok(is_empty || member.join(MARKER).is_file())
    };
    match is_free() {
        Ok(false) => {}
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            return Err(io_error("read", path, &error));
        }
        Ok(true) | Err(_) => return Ok(()),
    }
    Err(NodeError::other(format!(
        "data directory {} is not empty; stop its node and add --replace, or choose another \
         --data-dir",
        path.display()
    )))
}

/// Durably moves the data in `path` to the new data directory `PATH/before-restore-SECONDS`, unless
/// [`check_target`] accepts it. Returns that directory, if any. `path` itself stays, because it may
/// be a mount point or a link.
///
/// # Errors
/// The directory is in use, or its `member` cannot be renamed.
pub fn move_aside(path: &Path) -> Result<Option<PathBuf>, NodeError> {
    if check_target(path).is_ok() {
        return Ok(None);
    }
    layout::finish_move(path)?;
    let _lock = DataDir::lock(path)?;
    if layout::check(path)? {
        layout::move_into_member(path)?;
    }
    let member = layout::member(path);
    let names = (wall_time().0 / 1_000_000..).map(|it| path.join(format!("before-restore-{it}")));
    let aside = { names }.find(|it| !it.exists()).expect("the range has no end");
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
            "cannot rename {} ({error}); move all its files elsewhere, and restore again",
            member.display()
        ))
    })?;
    Ok(Some(aside))
}

/// Durably creates the data directory of `node` at `path`, from the results of
/// [`Backup::restore`](raft_kv_backup::Backup::restore).
///
/// # Errors
/// As for [`check_target`], or the directory is in use or cannot be written.
pub fn create(
    path: &Path,
    cluster: ClusterId,
    node: NodeId,
    snapshot: Snapshot,
    progress: &Progress,
) -> Result<(), NodeError> {
    let members = snapshot.meta.configuration.members.values();
    let identity = &Identity {
        cluster,
        node,
        incarnation: Incarnation(random()?.max(1)),
        salt: random()? as u32,
        starts: 0,
        segment: 1,
        origin: Origin::Bootstrapped(members.map(|member| member.address.clone()).collect()),
    };
    let dir = if path.exists() { DataDir::lock(path)? } else { DataDir::create(path)? };
    check_target(path)?;
    let dir = dir.prepare_member()?;
    // This is what a node logs when it installs a leader's snapshot.
    let last = snapshot.meta.last;
    let install = Write {
        hard_state: Some(HardState { term: last.term, vote: None }),
        installed: Some(Box::new(snapshot.meta.clone())),
        commit: last.index,
        ..Write::default()
    };
    let write = || {
        create_marker(dir.path(), MARKER)?;
        own_files(dir.path())?.try_for_each(|(_, file)| fs::remove_file(file))?;
        dir.store(&dir.snapshot(last), |file| write_snapshot(file, snapshot, progress))?;
        write_log(&dir, identity, &install)?;
        dir.write_identity(identity, &mut Vec::new())?;
        fs::remove_file(dir.path().join(MARKER))?;
        dir.sync()
    };
    write().map_err(|error| {
        NodeError::other(format!(
            "cannot write to data directory {} ({error}); check its permissions and free space, \
             and run raft-kv restore again",
            path.display()
        ))
    })
}

/// Creates a log that holds only `write`. Its snapshot, if any, must be in place.
pub(super) fn write_log(dir: &DataDir, identity: &Identity, write: &Write) -> io::Result<()> {
    let mut wal = Wal::resume(identity.owner(), identity.salt, SEGMENT_BYTES, &Replayed::default());
    let mut ops = wal.append(write);
    // Without a sync marker, corruption of the only record would look like an empty log.
    wal.on_synced();
    ops.extend(wal.append_sync_marker(write.commit).into_iter().flatten());
    for op in ops {
        match op {
            Op::OpenSegment { number, bytes, header } => {
                let mut file = create_private(&dir.segment(number))?;
                fill_with_zeros(&mut file, 0, bytes)?;
                file.write_all_at(&header, 0)?;
                file.sync_all()?;
            }
            Op::Write { number, offset, bytes } => {
                let file = File::options().write(true).open(dir.segment(number))?;
                file.write_all_at(&bytes, offset)?;
                file.sync_all()?;
            }
            Op::StoreSnapshot(_)
            | Op::Receive { .. }
            | Op::StoreReceived(_)
            | Op::Retire { .. } => {}
        }
    }
    Ok(())
}

fn write_snapshot(file: &mut File, snapshot: Snapshot, progress: &Progress) -> io::Result<()> {
    // The size in memory exceeds the encoded size, so the progress shown is a lower bound.
    let total = snapshot.store.bytes() as u64;
    let (mut encoder, mut offset) = (Encoder::new(snapshot, CHUNK_BYTES), 0);
    loop {
        let Some((chunk, is_last)) = encoder.chunk(offset) else { continue };
        file.write_all(&chunk)?;
        offset += chunk.len() as u64;
        progress.bytes("Writing", offset, total);
        if is_last {
            return Ok(());
        }
    }
}
