//! Saves local snapshots, and writes the chunks of a leader's snapshot.
//!
//! A *checkpoint* is a local snapshot together with the value files that it lists. It is saved in
//! two phases:
//!
//! 1. A background thread *prepares* it: new value files, and the snapshot under a temporary name.
//!    Recovery uses none of these files, so after a failure they can all be deleted.
//! 2. The writer thread *commits* it, in [`Writer::commit_checkpoint`]. Nothing else changes which
//!    checkpoint a restart loads, or releases the files of the previous one.
//!
//! If a commit fails, a restart may load either checkpoint. The writer then stops, and since it is
//! the only thread that has value files deleted, the files of both stay.

use super::{Failure, Writer};
use crate::background;
use crate::metrics::Fsyncs;
use crate::storage::capacity::{DiskSpace, free_and_total_bytes};
use crate::storage::datadir::{DataDir, create_private};
use crate::storage::name::Name;
use crate::storage::pacing::Allowance;
use crate::storage::values::ValueFiles;
use raft_kv_core::id::EntryId;
use raft_kv_core::raft::SnapshotMeta;
use raft_kv_core::replica::{ValueInput, flush_values};
use raft_kv_core::values::FileSet;
use raft_kv_core::wal::Snapshot;
use raft_kv_core::wal::snapshot::Encoder;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The retry interval for a snapshot that failed on a full disk. The log grows meanwhile.
const RETRY: Duration = Duration::from_secs(10);

/// How much of a snapshot is written per fsync. It takes a disk a few milliseconds, which is how
/// long a log fsync may be delayed.
const CHUNK_BYTES: usize = 1 << 20;

/// The local snapshots that are not saved yet.
#[derive(Default)]
pub(super) struct Saves {
    running: Option<Running>,
    /// The snapshot to save next, and the earliest time for that.
    waiting: Option<(Box<Snapshot>, Instant)>,
    /// Held while there is either.
    registration: Option<Allowance>,
    /// The files of the latest save. The waiting snapshot may have been taken before it ended.
    files: Option<FileSet>,
}

/// A failure returns the snapshot for a retry.
type Running = JoinHandle<Result<Prepared, (Box<Snapshot>, Failure)>>;

/// A checkpoint whose files are durable, but which recovery does not use yet.
struct Prepared {
    meta: SnapshotMeta,
    /// The snapshot file.
    temporary: PathBuf,
    /// The value files that it lists.
    files: FileSet,
}

impl Saves {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none() && self.waiting.is_none()
    }

    /// Waits for the running save, and forgets all snapshots without committing them. Returns the
    /// temporary file that is left to delete, if there is one.
    pub(super) fn abandon(&mut self) -> Result<Option<PathBuf>, Failure> {
        match std::mem::take(self).running.map(JoinHandle::join) {
            Some(Ok(Ok(prepared))) => Ok(Some(prepared.temporary)),
            Some(Ok(Err((_, failure)))) => failure.ignore_if_full().map(|()| None),
            Some(Err(_)) | None => Ok(None),
        }
    }
}

impl Writer {
    /// Executes [`Op::Receive`](raft_kv_core::wal::Op::Receive).
    pub(super) fn receive(&mut self, offset: u64, bytes: &[u8]) -> Result<(), Failure> {
        let path = self.dir.incoming_snapshot();
        let mut write = || {
            if offset == 0 {
                self.dir.check_in_place()?;
                self.incoming = Some(create_private(&path)?);
            }
            self.incoming.as_ref().expect("a transfer starts at 0").write_all_at(bytes, offset)?;
            self.incoming
                .take_if(|_| offset == 0 && bytes.is_empty())
                .map_or(Ok(()), |_| fs::remove_file(&path))
        };
        write().map_err(|error| Failure::new(&path, error))
    }

    /// Fsyncs the chunks so far.
    pub(super) fn sync_received(&self) -> Result<(), Failure> {
        let synced = self.incoming.iter().try_for_each(fs::File::sync_all);
        synced.map_err(|error| Failure::new(&self.dir.incoming_snapshot(), error))
    }

    /// Executes [`Op::StoreReceived`](raft_kv_core::wal::Op::StoreReceived).
    pub(super) fn store_received(&mut self, last: EntryId) -> Result<(), Failure> {
        self.sync_received()?;
        self.incoming = None;
        self.retry_while_full(|writer| {
            writer.rename_snapshot(&writer.dir.incoming_snapshot(), last)
        })?;
        self.sync_snapshot_name(last)
    }

    /// Gives a complete `temporary` file the name of the snapshot that ends with `last`.
    fn rename_snapshot(&self, temporary: &Path, last: EntryId) -> Result<(), Failure> {
        let path = self.dir.snapshot(last);
        let renamed = self.dir.check_in_place().and_then(|()| fs::rename(temporary, &path));
        renamed.map_err(|error| Failure::new(&path, error))
    }

    /// Makes the new name of the snapshot that ends with `last` durable.
    fn sync_snapshot_name(&mut self, last: EntryId) -> Result<(), Failure> {
        let path = self.dir.snapshot(last);
        let failed = |error| Failure::new(&path, error);
        self.live_files.track(Name::Snapshot(last), path.clone()).map_err(failed)?;
        self.dir.sync().map_err(failed)
    }

    /// Starts to save the waiting snapshot, if its turn has come.
    fn start_save(&mut self) {
        let Saves { running, waiting, files, .. } = &mut self.saves;
        let is_due = |it: &mut (_, Instant)| running.is_none() && it.1 <= Instant::now();
        let Some((mut snapshot, _)) = waiting.take_if(is_due) else { return };
        files.iter().for_each(|files| snapshot.store.values_mut().adopt_files(files.clone()));
        let (dir, allowance) = (self.dir.clone(), self.pacer.register(&snapshot.store));
        let (fsyncs, undo, values) = (self.fsyncs.clone(), self.undo.clone(), self.values.clone());
        let save = move || {
            match prepare_checkpoint(&dir, &values, &snapshot, &allowance, &fsyncs) {
                Ok(prepared) => {
                    // The store is large, so it is dropped here, off the critical path.
                    drop((snapshot, allowance));
                    // Only the log has the compacted changes, until they are in undo files.
                    undo.wait();
                    Ok(prepared)
                }
                Err(failure) => Err((snapshot, failure)),
            }
        };
        *running = background::spawn("snapshot", save).ok();
        // If no thread can be spawned, the snapshot is skipped, which postpones log compaction.
        if running.is_none() {
            self.report_values(ValueInput::CheckpointFailed);
        }
    }

    /// Passes `input` to the driver, and wakes that.
    pub(super) fn report_values(&self, input: ValueInput) {
        self.values.report(input);
        self.report.send_modify(|_| {});
    }

    /// Saves a local snapshot after the running one. It replaces any other that is waiting.
    pub(super) fn save_in_background(&mut self, snapshot: Box<Snapshot>) {
        self.saves.waiting = Some((snapshot, Instant::now()));
        self.saves.registration = Some(self.pacer.register_waiting());
        self.start_save();
    }

    /// Commits a checkpoint that has been prepared, and starts the next. On shutdown, waits for the
    /// running save instead.
    pub(super) fn poll_snapshot_save(&mut self, is_shutdown: bool) -> Result<(), Failure> {
        let ended = self.saves.running.take_if(|it| is_shutdown || it.is_finished());
        match ended.map(|it| it.join().expect("the snapshot thread does not panic")) {
            None => {}
            // The failure may be that of the undo thread. The log then has the only copy of some
            // compacted changes, and a commit would retire it.
            Some(Ok(_)) if self.fatal.check().is_err() => {}
            Some(Ok(prepared)) => self.commit_checkpoint(prepared)?,
            Some(Err((failed, failure))) => {
                failure.ignore_if_full()?;
                self.report_values(ValueInput::CheckpointFailed);
                self.make_space();
                let snapshot = self.saves.waiting.take().map_or(failed, |(newer, _)| newer);
                let free = DiskSpace::measure(self.dir.path()).map_or(0, |disk| disk.free);
                let missing = snapshot.store.footprint().checkpoint_bytes().saturating_sub(free);
                let mut retry_at = Instant::now();
                if !self.preallocator.is_deleting() && !self.preallocator.lend(missing) {
                    self.preallocator.end_loan();
                    retry_at += RETRY;
                }
                self.saves.waiting = Some((snapshot, retry_at));
            }
        }
        if self.saves.is_idle() {
            self.saves.registration = None;
        }
        if !is_shutdown {
            self.start_save();
        }
        Ok(())
    }

    /// Makes a prepared checkpoint the one that a restart loads.
    fn commit_checkpoint(&mut self, prepared: Prepared) -> Result<(), Failure> {
        let Prepared { meta, temporary, files } = prepared;
        let last = meta.last;
        // If no entry was applied since the previous checkpoint, both snapshots have the same name,
        // and the log has that name already. The rename is therefore part of the commit.
        if let Err(failure) = self.rename_snapshot(&temporary, last) {
            // The directory has no room for the name, so nothing has changed. The checkpoint is
            // skipped, because a wait would hold up the log, and the deletes that free some room.
            failure.ignore_if_full()?;
            self.preallocator.remove(vec![temporary]);
            self.preallocator.end_loan();
            self.report_values(ValueInput::CheckpointFailed);
            return Ok(());
        }
        self.sync_snapshot_name(last)?;
        let ops = self.wal.append_stored_snapshot(meta);
        self.execute(ops)?;
        self.sync()?;
        self.values.on_committed(files.clone());

        self.on_save_logged(last, &files).map_err(|error| Failure::new(self.dir.path(), error))?;
        self.saves.files = Some(files.clone());
        self.report_values(ValueInput::Saved { last: last.index, files });
        self.preallocator.end_loan();
        Ok(())
    }
}

/// Saves the values, and then writes the snapshot in chunks, so that it is never in memory as a
/// whole.
fn prepare_checkpoint(
    dir: &DataDir,
    values: &ValueFiles,
    snapshot: &Snapshot,
    allowance: &Allowance,
    fsyncs: &Fsyncs,
) -> Result<Prepared, Failure> {
    let (path, mut snapshot) = (dir.snapshot(snapshot.meta.last), snapshot.clone());
    let free_bytes = free_and_total_bytes(dir.path()).map_or(u64::MAX, |(free, _)| free);
    let mut session = values.session(|bytes| allowance.advance(bytes));
    let saved = flush_values(&mut snapshot.store, &mut session, free_bytes);
    saved.map_err(|_| Failure::new(dir.path(), session.take_failure()))?;
    let files = snapshot.store.values().files().clone();
    let meta = snapshot.meta.clone();
    let written = dir.write_temporary(&path, |file| {
        let (mut encoder, mut offset) = (Encoder::local(snapshot, CHUNK_BYTES), 0);
        loop {
            let chunk = encoder.chunk(offset).expect("a local snapshot reads no value");
            let Some((chunk, is_last)) = chunk else { continue };
            file.write_all(&chunk)?;
            // An early fsync delays no later one of the log, but is of no use while the log waits.
            if !allowance.advance(chunk.len()) || is_last {
                let started_at = Instant::now();
                file.sync_data()?;
                fsyncs.snapshot.record(started_at.elapsed(), 1);
            }
            offset += chunk.len() as u64;
            if is_last {
                return Ok(());
            }
        }
    });
    let temporary = written.map_err(|error| Failure::new(&path, error))?;
    Ok(Prepared { meta, temporary, files })
}
