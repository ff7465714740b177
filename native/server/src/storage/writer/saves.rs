//! Saves local snapshots in the background, and writes the chunks of a leader's snapshot.

use super::{Failure, Writer};
use crate::background;
use crate::metrics::Fsyncs;
use crate::storage::capacity::DiskSpace;
use crate::storage::datadir::{DataDir, create_private};
use crate::storage::pacing::{Allowance, Pacer};
use crate::storage::undo::UndoQueue;
use raft_kv_core::id::EntryId;
use raft_kv_core::raft::SnapshotMeta;
use raft_kv_core::wal::Snapshot;
use raft_kv_core::wal::snapshot::Encoder;
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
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
}

/// A failure returns the snapshot for a retry.
type Running = JoinHandle<Result<SnapshotMeta, (Box<Snapshot>, Failure)>>;

impl Saves {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none() && self.waiting.is_none()
    }

    /// Waits for the running save, and forgets all snapshots without logging them.
    pub(super) fn abandon(&mut self) -> Result<(), Failure> {
        match std::mem::take(self).running.map(JoinHandle::join) {
            Some(Ok(Err((_, failure)))) => failure.ignore_if_full(),
            _ => Ok(()),
        }
    }

    /// Starts to save the waiting snapshot, if its turn has come.
    fn start(
        &mut self,
        dir: &Arc<DataDir>,
        pacer: &Arc<Pacer>,
        fsyncs: &Arc<Fsyncs>,
        undo: &UndoQueue,
    ) {
        let is_due = |it: &mut (_, Instant)| self.running.is_none() && it.1 <= Instant::now();
        let Some((snapshot, _)) = self.waiting.take_if(is_due) else { return };
        let (dir, allowance) = (dir.clone(), pacer.register(&snapshot.store));
        let (fsyncs, undo) = (fsyncs.clone(), undo.clone());
        let save = move || {
            match store_snapshot(&dir, &snapshot, &allowance, &fsyncs) {
                Ok(()) => {
                    let Snapshot { meta, store } = *snapshot;
                    // The store is large, so it is dropped here, off the critical path.
                    drop((store, allowance));
                    // Only the log has the compacted changes, until they are in undo files.
                    undo.wait();
                    Ok(meta)
                }
                Err(failure) => Err((snapshot, failure)),
            }
        };
        // If no thread can be spawned, the snapshot is skipped, which postpones log compaction.
        self.running = background::spawn("snapshot", save).ok();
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
        let path = self.dir.snapshot(last);
        let failed = |error| Failure::new(&path, error);
        self.retry_while_full(|Self { dir, .. }| {
            dir.check_in_place()
                .and_then(|()| fs::rename(dir.incoming_snapshot(), &path))
                .map_err(failed)
        })?;
        self.dir.sync().map_err(failed)
    }

    /// Saves a local snapshot after the running one. It replaces any other that is waiting.
    pub(super) fn save_in_background(&mut self, snapshot: Box<Snapshot>) {
        self.saves.waiting = Some((snapshot, Instant::now()));
        self.saves.registration = Some(self.pacer.register_waiting());
        self.saves.start(&self.dir, &self.pacer, &self.fsyncs, &self.undo);
    }

    /// Logs a snapshot whose save has finished, and starts the next. On shutdown, waits for the
    /// running save instead.
    pub(super) fn poll_snapshot_save(&mut self, is_shutdown: bool) -> Result<(), Failure> {
        let ended = self.saves.running.take_if(|it| is_shutdown || it.is_finished());
        match ended.map(|it| it.join().expect("the snapshot thread does not panic")) {
            None => {}
            Some(Ok(meta)) => {
                let ops = self.wal.append_stored_snapshot(meta);
                self.execute(ops)?;
                self.sync()?;
                self.preallocator.end_loan();
            }
            Some(Err((failed, failure))) => {
                failure.ignore_if_full()?;
                self.make_space();
                let snapshot = self.saves.waiting.take().map_or(failed, |(newer, _)| newer);
                let free = DiskSpace::measure(self.dir.path()).map_or(0, |disk| disk.free);
                let missing = snapshot.store.retained_bytes().saturating_sub(free);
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
            self.saves.start(&self.dir, &self.pacer, &self.fsyncs, &self.undo);
        }
        Ok(())
    }
}

/// Writes a snapshot in chunks, so that it is never in memory as a whole.
fn store_snapshot(
    dir: &DataDir,
    snapshot: &Snapshot,
    allowance: &Allowance,
    fsyncs: &Fsyncs,
) -> Result<(), Failure> {
    let path = dir.snapshot(snapshot.meta.last);
    let stored = dir.store(&path, |file| {
        let (mut encoder, mut offset) = (Encoder::new(snapshot.clone(), CHUNK_BYTES), 0);
        loop {
            let Some((chunk, is_last)) = encoder.chunk(offset) else { continue };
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
    stored.map_err(|error| Failure::new(&path, error))
}
