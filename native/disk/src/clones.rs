//! Connects the threads that encode a clone of the store with the replica, which keeps the log from
//! outrunning them. They report their progress, and learn when to hurry.

use crate::files::data::corruption_in;
use crate::reports::Reports;
use raft_kv_replica::storage::{CloneHolder, StorageInput};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

/// Progress is reported once it amounts to this many bytes, because each report wakes the driver.
const REPORT_BYTES: u64 = 256 << 10;

/// The driver's end of the connections.
#[derive(Debug)]
pub struct Clones {
    reports: Reports,
    has_waiting_writes: Arc<AtomicBool>,
    /// The flags of the handles, with which their holders are told to hurry.
    handles: Mutex<Vec<(CloneHolder, Weak<AtomicBool>)>>,
}

impl Clones {
    pub(super) fn new(reports: Reports) -> Self {
        Self { reports, has_waiting_writes: Arc::default(), handles: Mutex::default() }
    }

    /// The means for `holder` to report its progress.
    pub(super) fn progress(&self, holder: CloneHolder) -> Progress {
        Progress {
            holder,
            reports: self.reports.clone(),
            has_waiting_writes: self.has_waiting_writes.clone(),
            unreported_bytes: AtomicU64::new(0),
        }
    }

    /// The handle for a clone that the replica has registered for `holder`.
    pub(crate) fn handle(&self, holder: CloneHolder) -> CloneHandle {
        let is_costly = Arc::new(AtomicBool::new(false));
        let mut handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        handles.retain(|(_, flag)| flag.strong_count() > 0);
        handles.push((holder, Arc::downgrade(&is_costly)));
        let advanced_at = Mutex::new(Instant::now());
        CloneHandle { progress: self.progress(holder), is_costly, advanced_at }
    }

    /// Executes [`Hurry`](raft_kv_replica::storage::StorageTask::Hurry).
    pub(super) fn hurry(&self, holder: CloneHolder) {
        let handles = self.handles.lock().unwrap_or_else(PoisonError::into_inner);
        let own = handles.iter().filter(|(known, _)| *known == holder);
        for is_costly in own.filter_map(|(_, flag)| flag.upgrade()) {
            is_costly.store(true, Ordering::Relaxed);
        }
    }

    /// Publishes whether the replica holds back any write for the holder of a clone.
    pub fn set_waiting_writes(&self, is_waiting: bool) {
        self.has_waiting_writes.store(is_waiting, Ordering::Relaxed);
    }
}

/// Reports how much of a clone has been encoded.
#[derive(Debug)]
pub(crate) struct Progress {
    holder: CloneHolder,
    reports: Reports,
    has_waiting_writes: Arc<AtomicBool>,
    unreported_bytes: AtomicU64,
}

impl Progress {
    /// Records that `bytes` more have been encoded. Returns whether a write is waiting for
    /// progress.
    pub(crate) fn advance(&self, bytes: usize) -> bool {
        let before = self.unreported_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        if before + bytes as u64 >= REPORT_BYTES {
            let bytes = self.unreported_bytes.swap(0, Ordering::Relaxed);
            self.reports.send(StorageInput::CloneProgress { holder: self.holder, bytes });
        }
        self.has_waiting_writes.load(Ordering::Relaxed)
    }
}

/// For how long writes may wait for a follower or a backup's client that takes nothing.
const STALL_MAX: Duration = Duration::from_secs(1);

/// Accompanies the clone of a transfer or a backup. The log may wait until this is dropped, so its
/// holder should wait for nothing but the disk once the clone [is costly](CloneHandle::is_costly).
#[derive(Debug)]
pub(crate) struct CloneHandle {
    progress: Progress,
    is_costly: Arc<AtomicBool>,
    advanced_at: Mutex<Instant>,
}

impl CloneHandle {
    /// See [`Progress::advance`].
    pub(crate) fn advance(&self, bytes: usize) -> bool {
        *self.advanced_at.lock().unwrap_or_else(PoisonError::into_inner) = Instant::now();
        self.progress.advance(bytes)
    }

    /// Whether writes are waiting, and the holder has made no progress for a while. One that has no
    /// room for a temporary file keeps its clone until then.
    pub(crate) fn holds_up_writes(&self) -> bool {
        let advanced_at = *self.advanced_at.lock().unwrap_or_else(PoisonError::into_inner);
        self.is_costly()
            && self.progress.has_waiting_writes.load(Ordering::Relaxed)
            && advanced_at.elapsed() >= STALL_MAX
    }

    /// Whether so much has been logged that the clone should be dropped as soon as possible.
    pub(crate) fn is_costly(&self) -> bool {
        self.is_costly.load(Ordering::Relaxed)
    }

    /// A function that has the replica repair a value file, if an error says that one is corrupt.
    pub(crate) fn corruption_reporter(&self) -> impl Fn(&io::Error) + use<> {
        let reports = self.progress.reports.clone();
        move |error| {
            if let Some(file) = corruption_in(error) {
                reports.send(StorageInput::Corruption(file));
            }
        }
    }
}

impl Drop for CloneHandle {
    fn drop(&mut self) {
        self.progress.reports.send(StorageInput::CloneReleased(self.progress.holder));
    }
}
