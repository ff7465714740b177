//! Keeps retired segments for followers and archivers that lag behind, and reads entries for them.
//!
//! A retired segment that somebody needs is renamed instead of recycled. Recovery does not depend
//! on it, so it is evicted as soon as the disk is short, and corruption to it only costs a
//! snapshot.

use crate::files::datadir::DataDir;
use crate::files::reads::{Reads, is_missing};
use raft_kv_consensus::Entry;
use raft_kv_log::wal::{DiskWrite, LogIndex, LogRange, LogRetention, Op, Run, SEGMENT_BYTES};
use raft_kv_protocol::id::Index;
use raft_kv_system::descriptors;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use tracing::warn;

/// The log on disk as recovery has found it.
#[derive(Debug, Default)]
pub struct FoundLog {
    pub(crate) index: LogIndex,
    pub(crate) salt: u32,
    /// The numbers of the oldest segment on disk, and of the oldest that is not retired.
    pub(crate) first_kept: u64,
    pub(crate) first_live: u64,
}

/// The entries on disk. The writer adds to them, the driver says which are needed, and any thread
/// may read them.
#[derive(Debug)]
pub struct OldEntries {
    /// A read must not keep the directory locked after the node has stopped.
    dir: Weak<DataDir>,
    reads: Arc<Reads>,
    salt: u32,
    index: Mutex<LogIndex>,
    /// A copy of the index's start, for which the driver need not wait.
    start: AtomicU64,
    /// What the driver wants kept.
    wanted: Mutex<LogRetention>,
    retired_bytes: AtomicU64,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl OldEntries {
    pub(crate) fn new(dir: Weak<DataDir>, found: FoundLog, reads: Arc<Reads>) -> Self {
        Self {
            dir,
            reads,
            salt: found.salt,
            start: found.index.start().0.into(),
            index: Mutex::new(found.index),
            wanted: Mutex::new(LogRetention::ALL),
            retired_bytes: (found.first_live.saturating_sub(found.first_kept) * SEGMENT_BYTES)
                .into(),
        }
    }

    /// The index after which entries can be read.
    pub fn start(&self) -> Index {
        Index(self.start.load(Ordering::Relaxed))
    }

    /// Says which retired segments to keep.
    pub fn set_retention(&self, retention: LogRetention) {
        *lock(&self.wanted) = retention;
    }

    fn update<T>(&self, change: impl FnOnce(&mut LogIndex) -> T) -> T {
        let mut index = lock(&self.index);
        let result = change(&mut index);
        self.start.store(index.start().0, Ordering::Relaxed);
        result
    }

    pub(crate) fn add_write(&self, write: &DiskWrite, ops: &[Op]) {
        self.update(|index| index.add_write(write, ops));
    }

    /// Returns those of the `retired` segments that stay. If the disk `is_full`, none does.
    pub(crate) fn retain(&self, retired: Range<u64>, is_full: bool) -> Range<u64> {
        let wanted = *lock(&self.wanted);
        let retention = if is_full { LogRetention { bytes_max: 0, ..wanted } } else { wanted };
        let first = self.update(|index| index.retain(retired.end, retention, SEGMENT_BYTES));
        let kept = first.max(retired.start)..retired.end;
        self.retired_bytes.store((kept.end - kept.start) * SEGMENT_BYTES, Ordering::Relaxed);
        kept
    }

    /// The length of the retired segments that are kept, in bytes.
    pub fn retired_bytes(&self) -> u64 {
        self.retired_bytes.load(Ordering::Relaxed)
    }

    /// The salt of the log's checksums.
    pub(crate) fn salt(&self) -> u32 {
        self.salt
    }

    /// Reads entries, up to the first that is gone or corrupt. Blocks for as long as the disk does.
    pub fn read(&self, range: LogRange) -> Vec<Entry> {
        let locate = |index| lock(&self.index).locate(index);
        let (entries, failed) = range.read(self.salt, locate, |run| self.read_run(run).ok());
        if let Some(run) = failed {
            // The segment may also have been recycled during the read.
            let next = Index(range.first.0 + entries.len() as u64);
            if locate(next).is_some() && self.dir.strong_count() > 0 {
                warn!(
                    "log segment {} is corrupt or missing near byte {}, so a node that needs \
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
        let mut bytes = vec![0; run.bytes as usize];
        self.reads.repeat(&live, || {
            // A rename goes from the first name to the second, so it cannot hide the file.
            let file = match open(&live) {
                Err(error) if is_missing(&error) => open(&retired),
                opened => opened,
            };
            file?.read_exact_at(&mut bytes, run.offset)
        })?;
        Ok(bytes)
    }
}
