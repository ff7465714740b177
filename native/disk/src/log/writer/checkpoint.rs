//! Prepares and commits checkpoints, as the replica's
//! [storage](raft_kv_replica::storage::StorageTask) orders.
//!
//! A *checkpoint* is a local snapshot together with the files that it lists. It is written in
//! two phases:
//!
//! 1. A background thread *prepares* it: new value and journal files, and the snapshot under a
//!    temporary name. Recovery uses none of these files, so after a failure they can all be
//!    deleted. A sole member then reads them back, because it has no other copy.
//! 2. The writer thread *commits* it, in [`Writer::commit_checkpoint`]. Nothing else changes which
//!    checkpoint a restart loads, or releases the files of the previous one.
//!
//! If a commit fails, a restart may load either checkpoint. The writer then stops, and since it is
//! the only thread that has those files deleted, the files of both stay.

use super::{Failure, Writer};
use crate::background;
use crate::clones::Progress;
use crate::files::SYNC_BYTES;
use crate::files::data::{DataFiles, uncache};
use crate::files::datadir::DataDir;
use crate::files::name::{Name, file_name};
use crate::files::reserve::{Backed, Reserve};
use crate::measurements::Fsyncs;
use crate::space::measure_volume;
use raft_kv_consensus::SnapshotMeta;
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::Encoder;
use raft_kv_protocol::id::EntryId;
use raft_kv_replica::storage::{CloneHolder, StorageInput};
use raft_kv_store::journal::StoreFiles;
use raft_kv_system::descriptors;
use std::fs::{self, File};
use std::io::Write as _;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Instant;
use tracing::warn;

/// What the writer has of the current checkpoint.
#[derive(Default)]
pub(super) enum Checkpoint {
    #[default]
    None,
    /// A failure returns the snapshot.
    Preparing(JoinHandle<Result<Prepared, (Box<Snapshot>, Failure)>>),
    Prepared(Box<Prepared>),
    /// The disk was full. The replica decides whether the snapshot is tried again.
    Failed(Box<Snapshot>),
}

/// A checkpoint whose files are durable, but which recovery does not use yet.
pub(super) struct Prepared {
    meta: SnapshotMeta,
    /// The snapshot file.
    temporary: PathBuf,
    /// The files that it lists.
    files: StoreFiles,
}

impl Checkpoint {
    pub(super) fn is_preparing(&self) -> bool {
        matches!(self, Self::Preparing(_))
    }

    /// Waits for the background thread, if there is one. Returns the temporary file that is left.
    pub(super) fn abandon(self) -> Option<PathBuf> {
        match self {
            Self::Preparing(thread) => Some(thread.join().ok()?.ok()?.temporary),
            Self::Prepared(prepared) => Some(prepared.temporary),
            Self::None | Self::Failed(_) => None,
        }
    }
}

impl Writer {
    /// Starts to prepare a checkpoint of `snapshot`, in place of any that has failed.
    pub(super) fn prepare_checkpoint(&mut self, snapshot: Box<Snapshot>) {
        let failed = std::mem::take(&mut self.checkpoint);
        let dir = self.dir.clone();
        let data_files = self.data_files.clone();
        let reserve = self.reserve.clone();
        let fsyncs = self.fsyncs.clone();
        let reports = self.reports.clone();
        let progress = self.clones.progress(CloneHolder::Checkpoint);
        // Stores are large, so they are dropped on that thread, where the log does not wait for it.
        let run = move || {
            drop(failed);
            let prepared = prepare(&dir, &data_files, &reserve, &snapshot, &progress, &fsyncs);
            reserve.refill();
            match prepared {
                Ok(prepared) => {
                    drop(snapshot);
                    reports.send(StorageInput::CheckpointPrepared);
                    Ok(prepared)
                }
                Err(failure) => Err((snapshot, failure)),
            }
        };
        match background::spawn("checkpoint", run) {
            Ok(thread) => self.checkpoint = Checkpoint::Preparing(thread),
            Err(error) => self.skip_checkpoint(&format!("its thread cannot start: {error}")),
        }
    }

    fn skip_checkpoint(&self, reason: &str) {
        warn!("a checkpoint is put off, because {reason}");
        self.reports.send(StorageInput::CheckpointSkipped);
    }

    pub(super) fn retry_checkpoint(&mut self) {
        let Checkpoint::Failed(snapshot) = std::mem::take(&mut self.checkpoint) else {
            unreachable!("only a checkpoint that has failed is retried")
        };
        self.prepare_checkpoint(snapshot);
    }

    pub(super) fn discard_checkpoint(&mut self) {
        let temporary = std::mem::take(&mut self.checkpoint).abandon();
        self.preallocator.remove(Vec::from_iter(temporary));
    }

    /// Collects the result of the background thread, if that has ended.
    pub(super) fn poll_checkpoint(&mut self) -> Result<(), Failure> {
        match &self.checkpoint {
            Checkpoint::Preparing(thread) if thread.is_finished() => self.join_checkpoint(),
            _ => Ok(()),
        }
    }

    /// Waits for the background thread, if there is one. It reports only its success itself.
    fn join_checkpoint(&mut self) -> Result<(), Failure> {
        self.checkpoint = match std::mem::take(&mut self.checkpoint) {
            Checkpoint::Preparing(thread) => match thread.join() {
                // The thread has given up on a read, or has panicked. Either stops the node.
                Err(cause) => resume_unwind(cause),
                Ok(Ok(prepared)) => Checkpoint::Prepared(Box::new(prepared)),
                Ok(Err((_, Failure::Unreadable(path)))) => {
                    let reason = "does not have what was written to it; check the disk";
                    self.skip_checkpoint(&format!("{} {reason}", path.display()));
                    Checkpoint::None
                }
                Ok(Err((snapshot, failure))) => {
                    failure.ignore_if_full()?;
                    self.report_shortage();
                    Checkpoint::Failed(snapshot)
                }
            },
            other => other,
        };
        Ok(())
    }

    fn report_shortage(&mut self) {
        self.make_space();
        let is_deleting = self.preallocator.is_deleting();
        self.reports.send(StorageInput::CheckpointFailed { is_deleting });
    }

    /// Makes the prepared checkpoint the one that a restart loads.
    pub(super) fn commit_checkpoint(&mut self) -> Result<(), Failure> {
        self.join_checkpoint()?;
        let Checkpoint::Prepared(prepared) = std::mem::take(&mut self.checkpoint) else {
            unreachable!("only a checkpoint that is prepared is committed")
        };
        let Prepared { meta, temporary, files } = *prepared;
        let last = meta.last;
        // If no entry was applied since the previous checkpoint, both snapshots have the same name,
        // and the log has that name already. The rename is therefore part of the commit.
        if let Err(failure) = self.rename_snapshot(&temporary, last) {
            // The directory has no room for the name, so nothing has changed. The checkpoint is
            // skipped, because a wait would hold up the log, and the deletes that free some room.
            failure.ignore_if_full()?;
            self.preallocator.remove(vec![temporary]);
            self.skip_checkpoint("the disk has no room for its name");
            return Ok(());
        }
        self.sync_snapshot_name(last)?;
        let ops = self.wal.append_stored_snapshot(meta);
        self.execute(ops)?;
        self.sync()?;
        self.data_files.on_committed(files.clone());
        let first_segment = self.retired.segments.end;
        self.reports.send(StorageInput::CheckpointCommitted { files, first_segment });
        Ok(())
    }

    /// Gives a complete `temporary` file the name of the snapshot that ends with `last`.
    pub(super) fn rename_snapshot(&self, temporary: &Path, last: EntryId) -> Result<(), Failure> {
        let path = self.dir.snapshot(last);
        let renamed = self.dir.check_in_place().and_then(|()| fs::rename(temporary, &path));
        renamed.map_err(|error| Failure::new(&path, error))
    }

    /// Makes the new name of the snapshot that ends with `last` durable.
    pub(super) fn sync_snapshot_name(&mut self, last: EntryId) -> Result<(), Failure> {
        let path = self.dir.snapshot(last);
        let failed = |error| Failure::new(&path, error);
        self.live_files.track(Name::Snapshot(last), path.clone()).map_err(failed)?;
        self.dir.sync().map_err(failed)
    }
}

/// Writes the store's files, and then the snapshot that lists them.
fn prepare(
    dir: &DataDir,
    data_files: &DataFiles,
    reserve: &Reserve,
    snapshot: &Snapshot,
    progress: &Progress,
    fsyncs: &Fsyncs,
) -> Result<Prepared, Failure> {
    // A retry needs the original, which does not have the files of this attempt.
    let earlier = snapshot.store.files();
    let mut snapshot = snapshot.clone();
    let free_bytes = measure_volume(dir.path()).map_or(u64::MAX, |volume| volume.free_bytes);
    let free_bytes = free_bytes.saturating_add(reserve.bytes());
    let mut directory = data_files.directory(|bytes| progress.advance(bytes)).backed_by(reserve);
    let written = snapshot.store.write_files(&mut directory, free_bytes);
    written.map_err(|_| Failure::new(dir.path(), directory.take_failure()))?;
    snapshot
        .read_back(&earlier)
        .map_err(|id| Failure::Unreadable(dir.path().join(file_name(id))))?;

    let mut expected = snapshot.is_only_copy().then(Vec::new);
    let files = snapshot.store.files();
    let meta = snapshot.meta.clone();
    let path = dir.snapshot(meta.last);
    let written = dir.write_temporary(&path, |file| {
        let mut encoder = Encoder::local(snapshot, SYNC_BYTES);
        let mut offset = 0;
        loop {
            let chunk = encoder.chunk(offset).expect("a local snapshot reads no value");
            let Some((chunk, is_last)) = chunk else { continue };
            Backed { file, reserve: Some(reserve) }.write_all(&chunk)?;
            // An early fsync delays no later one of the log, but is of no use while writes wait.
            if !progress.advance(chunk.len()) || is_last {
                let started_at = Instant::now();
                file.sync_data()?;
                fsyncs.snapshot.record(started_at.elapsed(), 1);
            }
            expected.iter_mut().for_each(|bytes| bytes.extend_from_slice(&chunk));
            offset += chunk.len() as u64;
            if is_last {
                return Ok(());
            }
        }
    });
    let temporary = written.map_err(|error| Failure::new(&path, error))?;
    if expected.is_some_and(|bytes| !has_content(&temporary, &bytes)) {
        let _ = fs::remove_file(&temporary);
        return Err(Failure::Unreadable(temporary));
    }
    Ok(Prepared { meta, temporary, files })
}

/// Whether the device has `bytes` in the file at `path`.
fn has_content(path: &Path, bytes: &[u8]) -> bool {
    let read = || {
        uncache(&File::open(path)?, 0, bytes.len());
        fs::read(path)
    };
    descriptors::retry(read).is_ok_and(|found| found == bytes)
}
