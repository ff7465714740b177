//! Saves local snapshots in the background, and keeps the log from outrunning them.
//!
//! Until a snapshot is saved, it keeps replaced values in memory, and a restart must read the whole
//! log since the previous one. Both grow with what is logged meanwhile, so that is bounded.

use super::{Failure, Writer};
use crate::background;
use crate::storage::capacity::DiskSpace;
use crate::storage::datadir::DataDir;
use raft_core::raft::message::SnapshotMeta;
use raft_core::wal::Snapshot;
use raft_core::wal::snapshot::Encoder;
use std::io::Write as _;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The retry interval for a snapshot that failed on a full disk. The log grows meanwhile.
const RETRY: Duration = Duration::from_secs(10);

/// How much of a snapshot is written per fsync. It takes a disk a few milliseconds, which is how
/// long a log fsync may be delayed.
const CHUNK_BYTES: usize = 1 << 20;

/// During a save, the log may grow by this fraction of the quota, and at least by these bytes.
const ALLOWANCE_DIVISOR: u64 = 8;
const ALLOWANCE_BYTES_MIN: u64 = 4 << 20;

/// Beyond that, it may grow by one byte for this many bytes of the snapshot.
const PACE: u64 = 4;

/// The local snapshots that are not saved yet.
#[derive(Default)]
pub(super) struct Saves {
    running: Option<Running>,
    /// The snapshot to save next, and the earliest time for that.
    waiting: Option<(Box<Snapshot>, Instant)>,
}

struct Running {
    /// A failure returns the snapshot for a retry.
    thread: JoinHandle<Result<SnapshotMeta, (Box<Snapshot>, Failure)>>,
    pacer: Pacer,
}

/// Makes the log wait for a snapshot.
struct Pacer {
    /// How many more bytes the log may take.
    allowance: u64,
    /// The length of each chunk that has been written. Closes when the save ends.
    chunks: Receiver<usize>,
    /// Set while the log waits. The snapshot then has the disk to itself, and skips its fsyncs.
    is_waiting: Arc<AtomicBool>,
}

impl Pacer {
    fn spend(&mut self, bytes: u64) {
        while self.allowance < bytes {
            self.is_waiting.store(true, Ordering::Relaxed);
            let chunk = self.chunks.recv();
            self.allowance = chunk.map_or(u64::MAX, |length| self.allowance + length as u64 / PACE);
        }
        self.is_waiting.store(false, Ordering::Relaxed);
        self.allowance -= bytes;
    }
}

impl Saves {
    pub(super) fn is_idle(&self) -> bool {
        self.running.is_none() && self.waiting.is_none()
    }

    /// Blocks until the log may grow by `bytes`.
    pub(super) fn pace(&mut self, bytes: usize) {
        if let Some(running) = &mut self.running {
            running.pacer.spend(bytes as u64);
        }
    }

    /// Waits for the running save, and forgets all snapshots without logging them.
    pub(super) fn abandon(&mut self) -> Result<(), Failure> {
        match std::mem::take(self).running.map(|running| running.thread.join()) {
            Some(Ok(Err((_, failure)))) => failure.ignore_if_full(),
            _ => Ok(()),
        }
    }

    /// Starts to save the waiting snapshot, if its turn has come.
    fn start(&mut self, dir: &Arc<DataDir>) {
        let is_due = |it: &mut (_, Instant)| self.running.is_none() && it.1 <= Instant::now();
        let Some((snapshot, _)) = self.waiting.take_if(is_due) else { return };
        let quota = snapshot.store.quota().unwrap_or(u64::MAX);
        let allowance = ALLOWANCE_BYTES_MIN.max(quota / ALLOWANCE_DIVISOR);
        let (written, chunks) = channel();
        let pacer = Pacer { allowance, chunks, is_waiting: Arc::default() };
        let (dir, is_waiting) = (dir.clone(), pacer.is_waiting.clone());
        let save = move || {
            let on_chunk = |length| {
                let should_sync = !is_waiting.load(Ordering::Relaxed);
                let _ = written.send(length);
                should_sync
            };
            match store_snapshot(&dir, &snapshot, on_chunk) {
                // The snapshot is large, so it is dropped here, off the critical path.
                Ok(()) => Ok(snapshot.meta),
                Err(failure) => Err((snapshot, failure)),
            }
        };
        // If no thread can be spawned, the snapshot is skipped, which postpones log compaction.
        self.running =
            background::spawn("snapshot", save).ok().map(|thread| Running { thread, pacer });
    }
}

impl Writer {
    /// Saves a local snapshot after the running one. It replaces any other that is waiting.
    pub(super) fn save_in_background(&mut self, snapshot: Box<Snapshot>) {
        self.saves.waiting = Some((snapshot, Instant::now()));
        self.saves.start(&self.dir);
    }

    /// Logs a snapshot whose save has finished, and starts the next. On shutdown, waits for the
    /// running save instead.
    pub(super) fn poll_snapshot_save(&mut self, is_shutdown: bool) -> Result<(), Failure> {
        let ended = self.saves.running.take_if(|it| is_shutdown || it.thread.is_finished());
        match ended.map(|it| it.thread.join().expect("the snapshot thread does not panic")) {
            None => {}
            Some(Ok(meta)) => {
                let ops = self.wal.append_stored_snapshot(meta);
                self.execute(ops)?;
                self.sync()?;
                self.preallocator.end_loan();
            }
            Some(Err((failed, failure))) => {
                failure.ignore_if_full()?;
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
        if !is_shutdown {
            self.saves.start(&self.dir);
        }
        Ok(())
    }
}

/// Writes a snapshot in chunks, so that it is never in memory as a whole. `on_chunk` gets the
/// length of each, and returns whether to fsync it at once, so that it delays no later log fsync.
pub(super) fn store_snapshot(
    dir: &DataDir,
    snapshot: &Snapshot,
    on_chunk: impl Fn(usize) -> bool,
) -> Result<(), Failure> {
    let path = dir.snapshot(snapshot.meta.last);
    let stored = dir.store(&path, |file| {
        let (mut encoder, mut offset) = (Encoder::new(snapshot.clone(), CHUNK_BYTES), 0);
        loop {
            let Some((chunk, is_last)) = encoder.chunk(offset) else { continue };
            file.write_all(&chunk)?;
            if on_chunk(chunk.len()) || is_last {
                file.sync_data()?;
            }
            offset += chunk.len() as u64;
            if is_last {
                return Ok(());
            }
        }
    });
    stored.map_err(|error| Failure::new(&path, error))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn log_waits_for_its_share_of_the_snapshot_or_for_the_end() {
        let (written, chunks) = channel();
        let mut pacer = Pacer { allowance: 10, chunks, is_waiting: Arc::default() };
        let is_waiting = pacer.is_waiting.clone();
        pacer.spend(10);
        let snapshot = thread::spawn(move || {
            while !is_waiting.load(Ordering::Relaxed) {
                thread::yield_now();
            }
            (0..3).for_each(|_| written.send(40).unwrap());
        });
        pacer.spend(25);
        assert_eq!(pacer.allowance, 5);
        pacer.spend(1 << 40);
        snapshot.join().unwrap();
    }
}
