//! Keeps retired segments for followers and archivers that lag behind, and reads entries for them.
//!
//! A retired segment that somebody needs is renamed instead of recycled. Recovery does not depend
//! on it, so it gives way as soon as the disk is short, and corruption to it only costs a snapshot.

use crate::descriptors;
use crate::storage::capacity::free_and_total_bytes;
use crate::storage::datadir::DataDir;
use raft_kv_core::id::Index;
use raft_kv_core::raft::Entry;
use raft_kv_core::wal::{DiskWrite, LogIndex, LogRange, LogRetention, Op, Run, SEGMENT_BYTES};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tracing::warn;

/// Retired segments take at most this fraction of the disk.
const DISK_DIVISOR: u64 = 8;

/// They leave this many bytes free. A snapshot that needs more has them deleted.
const RESERVE_BYTES: u64 = 2 * SEGMENT_BYTES;

/// The log on disk as recovery has found it.
#[derive(Debug, Default)]
pub struct FoundLog {
    pub(super) index: LogIndex,
    pub(super) salt: u32,
    /// The numbers of the oldest segment on disk, and of the oldest that is not retired.
    pub(super) first_kept: u64,
    pub(super) first_live: u64,
}

/// The entries on disk. The writer adds to them, the driver says which are needed, and any thread
/// may read them.
#[derive(Debug)]
pub(crate) struct OldEntries {
    /// A read must not keep the directory locked after the node has stopped.
    dir: Weak<DataDir>,
    salt: u32,
    index: Mutex<LogIndex>,
    /// A copy of the index's start, for which the driver need not wait.
    start: AtomicU64,
    /// What the driver wants kept.
    wanted: Mutex<LogRetention>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OldEntries {
    pub(super) fn new(dir: Weak<DataDir>, FoundLog { index, salt, .. }: FoundLog) -> Self {
        let (start, wanted) = (index.start().0.into(), Mutex::new(LogRetention::ALL));
        Self { dir, salt, index: Mutex::new(index), start, wanted }
    }

    /// The index after which entries can be read.
    pub(crate) fn start(&self) -> Index {
        Index(self.start.load(Ordering::Relaxed))
    }

    /// Says which retired segments to keep.
    pub(crate) fn set_retention(&self, retention: LogRetention) {
        *lock(&self.wanted) = retention;
    }

    fn update<T>(&self, change: impl FnOnce(&mut LogIndex) -> T) -> T {
        let mut index = lock(&self.index);
        let result = change(&mut index);
        self.start.store(index.start().0, Ordering::Relaxed);
        result
    }

    pub(super) fn add_write(&self, write: &DiskWrite, ops: &[Op]) {
        self.update(|index| index.add_write(write, ops));
    }

    /// Returns the first of the `retired` segments to keep. If the disk `is_full`, none is kept.
    pub(super) fn retain(&self, dir: &DataDir, retired: Range<u64>, is_full: bool) -> u64 {
        let wanted = *lock(&self.wanted);
        let space = free_and_total_bytes(dir.log_path()).map_or(u64::MAX, |disk| {
            space_for(disk, (retired.end - retired.start) * SEGMENT_BYTES)
        });
        let bytes_max = if is_full { 0 } else { wanted.bytes_max.min(space) };
        let retention = LogRetention { bytes_max, ..wanted };
        self.update(|index| index.retain(retired.end, retention, SEGMENT_BYTES)).max(retired.start)
    }

    /// Reads entries, up to the first that is gone or corrupt. Blocks for as long as the disk does.
    pub(crate) fn read(&self, range: LogRange) -> Vec<Entry> {
        let locate = |index| lock(&self.index).locate(index);
        let (entries, failed) = range.read(self.salt, locate, |run| self.read_run(run).ok());
        if let Some(run) = failed {
            // The segment may also have been recycled during the read.
            let next = Index(range.first.0 + entries.len() as u64);
            if locate(next).is_some() && self.dir.strong_count() > 0 {
                warn!(
                    "log segment {} is corrupt or unreadable near byte {}, so a node that needs \
                     its entries gets a snapshot; check the disk",
                    run.segment, run.offset
                );
            }
            self.update(|index| index.discard(&run));
        }
        entries
    }

    fn read_run(&self, run: &Run) -> io::Result<Vec<u8>> {
        let names = |dir: Arc<DataDir>| (dir.segment(run.segment), dir.retired(run.segment));
        let (live, retired) = self.dir.upgrade().map(names).ok_or(io::ErrorKind::NotFound)?;
        let open = |path| descriptors::retry(|| File::open(path));
        // A rename goes from the first name to the second, so it cannot hide the file.
        let file = open(&live).or_else(|_| open(&retired))?;
        let mut bytes = vec![0; run.bytes as usize];
        file.read_exact_at(&mut bytes, run.offset).map(|()| bytes)
    }
}

/// How many bytes of retired segments fit on a disk on which they now take `kept` bytes.
fn space_for((free, total): (u64, u64), kept: u64) -> u64 {
    free.saturating_add(kept).saturating_sub(RESERVE_BYTES).min(total / DISK_DIVISOR)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_segments_take_a_share_of_the_disk_and_shrink_before_it_is_full() {
        let space_mib = |free: u64| space_for((free << 20, 8_000 << 20), 500 << 20) >> 20;
        assert_eq!([5_000, 132, 32, 0].map(space_mib), [1_000, 600, 500, 468]);
    }
}
