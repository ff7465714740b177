//! Creates a data directory that starts from a snapshot.
//!
//! A marker file exists from before the first write until after the last. A node refuses to start
//! on a marked directory, so an interrupted restore is never taken for an empty or a whole one.

use crate::error::NodeError;
use crate::files::data::DataFiles;
use crate::files::datadir::DataDir;
use crate::files::durable::{create_private, fill_with_zeros, io_error};
use crate::files::layout::{self, SNAP, WAL};
use crate::files::name::own_files;
use crate::identity::{Identity, Origin, random};
use crate::markers::Marker;
use crate::old_copies;
use crate::space::{measure_disks, measure_volume};
use crate::startup::restored::is_unfinished;
use crate::startup::succession;
use raft_kv_backup::{NewCluster, Progress};
use raft_kv_consensus::HardState;
use raft_kv_log::space::free_bytes_needed;
use raft_kv_log::wal::snapshot::Encoder;
use raft_kv_log::wal::{DiskWrite, Op, Replayed, SEGMENT_BYTES, Snapshot, Wal};
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{Incarnation, NodeId};
use raft_kv_replica::storage::Volume;
use raft_kv_store::values::WriteError;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

/// The directory that exists at the root of an otherwise empty file system.
const LOST_AND_FOUND: &str = "lost+found";

/// How much of the snapshot is encoded at a time.
const CHUNK_BYTES: usize = 256 << 10;

/// Checks that the data directory `path` has no data, or only that of an interrupted restore.
///
/// # Errors
/// It has other data, perhaps of another version, or cannot be read.
pub fn check_target(path: &Path) -> Result<(), NodeError> {
    let member = layout::member(path);
    let is_data = |name: &OsStr| match name.to_str() {
        Some(LOST_AND_FOUND) => false,
        Some(SNAP) => member.join(SNAP).is_dir(),
        Some(WAL) => {
            fs::read_dir(member.join(WAL)).is_ok_and(|mut entries| entries.next().is_some())
        }
        _ => true,
    };
    if path.exists() {
        layout::check(path)?;
    }
    let is_free = || {
        let is_empty = fs::read_dir(&member)?
            .all(|entry| entry.is_ok_and(|entry| !is_data(&entry.file_name())));
        io::Result::Ok(is_empty || is_unfinished(path)?)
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

/// The file system on which `path` is, or would be created.
fn volume_of(path: &Path) -> Option<Volume> {
    std::path::absolute(path).ok()?.ancestors().find_map(measure_volume)
}

/// How many free bytes a member of `cluster` needs in the data directory `path`.
pub(crate) fn space_needed(path: &Path, cluster: &NewCluster) -> u64 {
    let disk_bytes = volume_of(path).map_or(0, |volume| volume.total_bytes);
    free_bytes_needed(&cluster.snapshot.store, disk_bytes)
}

/// Checks that the disk of the directory `path`, which need not exist yet, has `needed_bytes`
/// free.
///
/// # Errors
/// A clause that says what is missing, and what to do.
pub fn check_space(path: &Path, needed_bytes: u64) -> Result<(), String> {
    match volume_of(path) {
        Some(Volume { free_bytes, .. }) if free_bytes < needed_bytes => {
            let copies = old_copies::advice(path).map(|advice| format!("; {advice}"));
            Err(format!(
                "the disk of {} has {} MiB free, and the node needs {} MiB to accept writes; free \
                 some space, or enlarge the disk{}",
                path.display(),
                free_bytes >> 20,
                needed_bytes.div_ceil(1 << 20),
                copies.unwrap_or_default()
            ))
        }
        _ => Ok(()),
    }
}

/// Checks that a node could accept writes after a restore of `cluster` into `path`.
pub(crate) fn check_space_for(path: &Path, cluster: &NewCluster) -> Result<(), NodeError> {
    // A restore replaces the files of one that was interrupted.
    let is_repeated = is_unfinished(path).unwrap_or(false);
    let left = measure_disks(&layout::member(path), 0).filter(|_| is_repeated);
    let needed_bytes = space_needed(path, cluster);
    let needed_bytes = needed_bytes.saturating_sub(left.map_or(0, |space| space.own_bytes_min));
    check_space(path, needed_bytes)
        .map_err(|reason| NodeError::other(format!("{reason}. Nothing has been changed")))
}

/// Durably creates the data directory of `node` at `path`, from the result of
/// [`Backup::restore`](raft_kv_backup::Backup::restore).
///
/// # Errors
/// As for [`check_target`], or the directory is in use, lacks the space, or cannot be written.
pub fn create(
    path: &Path,
    cluster: NewCluster,
    node: NodeId,
    progress: &Progress,
) -> Result<(), NodeError> {
    check_space_for(path, &cluster)?;
    let dir = if path.exists() { DataDir::lock(path)? } else { DataDir::create(path)? };
    check_target(path)?;
    let dir = Arc::new(dir.prepare_member()?);
    let write = || {
        let marker = Marker::Restoring.within(dir.path());
        marker.write("")?;
        write_files(&dir, cluster, node, progress)?;
        marker.remove()
    };
    write().map_err(|error| {
        NodeError::other(format!(
            "cannot write to data directory {} ({error}); check its permissions and free space, \
             and run raft-kv restore again",
            path.display()
        ))
    })
}

/// Replaces a node's files in `dir` with those of a new incarnation that is a member of `cluster`.
/// The caller keeps nodes from starting on the result of a crash.
pub(crate) fn write_files(
    dir: &Arc<DataDir>,
    cluster: NewCluster,
    node: NodeId,
    progress: &Progress,
) -> io::Result<()> {
    let NewCluster { id: cluster, snapshot, succession } = cluster;
    let random = || random().map_err(io::Error::other);
    let members = &snapshot.meta.configuration.members;
    // That origin implies the IDs 1 to N. With others, only the snapshot lists the members.
    let origin = if members.keys().map(|id| id.0).eq(1..=members.len() as u64) {
        Origin::Bootstrapped(members.values().map(|member| member.address.clone()).collect())
    } else {
        Origin::Joined
    };
    let identity = &Identity {
        cluster,
        node,
        incarnation: Incarnation(random()?.max(1)),
        salt: random()? as u32,
        starts: 0,
        segment: 1,
        origin,
    };
    // This is what a node logs when it installs a leader's snapshot.
    let last = snapshot.meta.last;
    let install = DiskWrite {
        hard_state: Some(HardState { term: last.term, vote: None }),
        installed: Some(Box::new(snapshot.meta.clone())),
        commit: last.index,
        ..DiskWrite::default()
    };
    Marker::Restored.within(dir.path()).write("")?;
    succession::write(dir.path(), cluster, &succession)?;
    own_files(dir.path())?.try_for_each(|(_, file)| fs::remove_file(file))?;
    let data_files = DataFiles::offline(dir)?;
    dir.store(&dir.snapshot(last), |file| write_snapshot(file, &data_files, snapshot, progress))?;
    write_log(dir, identity, &install)?;
    dir.write_identity(identity, &mut Vec::new())
}

/// Creates a log that holds only `write`. Its snapshot, if any, must be in place.
pub(crate) fn write_log(dir: &DataDir, identity: &Identity, write: &DiskWrite) -> io::Result<()> {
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

/// Stores `snapshot` as a checkpoint, so that the first start has nothing to convert.
fn write_snapshot(
    file: &mut File,
    data_files: &DataFiles,
    Snapshot { meta, store }: Snapshot,
    progress: &Progress,
) -> io::Result<()> {
    // The size in memory exceeds that of the files, so the progress shown is a lower bound.
    let total = store.footprint().data_bytes() as u64;
    let mut written = 0;
    let mut directory = data_files.directory(|bytes| {
        written += bytes;
        if written / CHUNK_BYTES > (written - bytes) / CHUNK_BYTES {
            progress.bytes("Writing", written as u64, total);
        }
        true
    });
    let store = match store.write_first_files(ValueLimits::default(), &mut directory) {
        Ok(store) => store,
        Err(WriteError::NoSpace) => return Err(directory.take_failure()),
        Err(WriteError::Corrupt(corruption)) => return Err(io::Error::other(corruption)),
    };
    let mut encoder = Encoder::local(Snapshot { meta, store }, CHUNK_BYTES);
    let mut offset = 0;
    loop {
        let Some((chunk, is_last)) = encoder.chunk(offset).map_err(io::Error::other)? else {
            continue;
        };
        file.write_all(&chunk)?;
        offset += chunk.len() as u64;
        if is_last {
            return Ok(());
        }
    }
}
