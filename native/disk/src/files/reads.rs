//! Watches the reads of a running node's files, and repeats those that fail.
//!
//! An error of the device does not show that anything is lost. Network storage fails for a few
//! seconds and then returns every byte, and so does a file after its permissions are mended. Only a
//! missing file, or one that is too short, is therefore reported to the core, which would repair or
//! give up what the file has. Any other read is repeated. To the core it is then a read that hangs,
//! and the node leaves its clients to the others.
//!
//! If a read still fails after [`RETRY_TIMEOUT`], the node stops, as after a failed write. The
//! reading thread then unwinds, because whatever it returned would be taken for the content of the
//! file.

use crate::error::NodeError;
use crate::fatal::Fatal;
use raft_kv_system::throttle::Throttle;
use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::panic::resume_unwind;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread::sleep;
use std::time::{Duration, Instant};
use tracing::warn;

/// For how long a read is repeated. That is Linux's default timeout for a command to a disk.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);

/// For how long a command that reads the files of a stopped node repeats a read.
const OFFLINE_RETRY_TIMEOUT: Duration = Duration::from_secs(3);

/// The pause between two attempts doubles within these bounds.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(500);

/// The reads that are in progress on any thread of a node.
#[derive(Debug)]
pub struct Reads {
    fatal: Fatal,
    retry_timeout: Duration,
    in_progress: Mutex<InProgress>,
    /// The lowest number in `in_progress` or else 0, for which the driver need not wait.
    oldest: AtomicU64,
    warnings: Throttle,
}

#[derive(Debug, Default)]
struct InProgress {
    last_number: u64,
    numbers: BTreeSet<u64>,
}

/// Ends a read when it is dropped.
struct Registration<'a> {
    reads: &'a Reads,
    number: u64,
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let mut in_progress = self.reads.lock();
        in_progress.numbers.remove(&self.number);
        self.reads.publish(&in_progress);
    }
}

/// Whether `error` means that a file or its end is gone.
pub(crate) fn is_missing(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof)
}

/// Runs `read` on the file at `path` of a stopped node, and repeats it for a while if the device
/// fails. A salvage has to get past a bad sector, so the error is then logged and returned.
pub(crate) fn repeat_offline<T>(
    path: &Path,
    mut read: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let started_at = Instant::now();
    let mut pause = PAUSE_MIN;
    loop {
        match read() {
            Err(error) if !is_missing(&error) && started_at.elapsed() >= OFFLINE_RETRY_TIMEOUT => {
                warn!(
                    "cannot read {}: {error}; that part counts as lost below, although it may be \
                     intact, so check the device and the permissions, and run this again",
                    path.display()
                );
                return Err(error);
            }
            Err(error) if !is_missing(&error) => sleep(pause),
            result => return result,
        }
        pause = PAUSE_MAX.min(pause * 2);
    }
}

/// A file of a stopped node, whose reads are [repeated](repeat_offline).
pub(crate) struct OfflineFile<'a> {
    path: &'a Path,
    file: File,
}

impl<'a> OfflineFile<'a> {
    pub(crate) fn open(path: &'a Path) -> io::Result<Self> {
        repeat_offline(path, || File::open(path)).map(|file| Self { path, file })
    }
}

impl Read for OfflineFile<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        repeat_offline(self.path, || self.file.read(buffer))
    }
}

impl Reads {
    /// A read that keeps failing will set `fatal`.
    pub(crate) fn new(fatal: Fatal) -> Self {
        Self {
            fatal,
            retry_timeout: RETRY_TIMEOUT,
            in_progress: Mutex::default(),
            oldest: AtomicU64::new(0),
            warnings: Throttle::new(),
        }
    }

    /// The number of the oldest read that is in progress.
    pub fn oldest(&self) -> Option<u64> {
        Some(self.oldest.load(Ordering::Relaxed)).filter(|number| *number > 0)
    }

    /// Runs `read` on the file at `path` until it succeeds, or finds that the bytes [are
    /// missing](is_missing). Does not return if the node stops first.
    pub(crate) fn repeat<T>(
        &self,
        path: &Path,
        mut read: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let _registration = self.register();
        let mut first_failed_at = None;
        let mut pause = PAUSE_MIN;
        loop {
            let error = match read() {
                Err(error) if !is_missing(&error) => error,
                result => return result,
            };
            if first_failed_at.get_or_insert_with(Instant::now).elapsed() >= self.retry_timeout {
                self.fatal.set(NodeError::other(format!(
                    "cannot read {} for {} s: {error}; nothing has been deleted, so check the \
                     device and the permissions, and start the node again",
                    path.display(),
                    self.retry_timeout.as_secs()
                )));
            }
            if self.fatal.check().is_err() {
                // Unlike a panic, this prints nothing.
                resume_unwind(Box::new(error));
            }
            self.warn(path, &error);
            sleep(pause);
            pause = PAUSE_MAX.min(pause * 2);
        }
    }

    /// Runs `read` on the file at `path` once.
    pub(crate) fn attempt<T>(
        &self,
        path: &Path,
        read: impl FnOnce() -> io::Result<T>,
    ) -> io::Result<T> {
        let _registration = self.register();
        let result = read();
        if let Some(error) = result.as_ref().err().filter(|error| !is_missing(error)) {
            self.warn(path, error);
        }
        result
    }

    fn warn(&self, path: &Path, error: &io::Error) {
        if self.warnings.allows() {
            warn!(
                "cannot read {}: {error}; the node will try again; check the device",
                path.display()
            );
        }
    }

    fn register(&self) -> Registration<'_> {
        let mut in_progress = self.lock();
        in_progress.last_number += 1;
        let number = in_progress.last_number;
        in_progress.numbers.insert(number);
        self.publish(&in_progress);
        Registration { reads: self, number }
    }

    fn publish(&self, in_progress: &InProgress) {
        self.oldest.store(in_progress.numbers.first().copied().unwrap_or(0), Ordering::Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, InProgress> {
        self.in_progress.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    fn device_error() -> io::Error {
        rustix::io::Errno::IO.into()
    }

    #[test]
    fn failed_read_is_repeated_and_counts_as_one_read_meanwhile() {
        let reads = Reads::new(Fatal::default());
        let mut seen = Vec::new();
        let result = reads.repeat(Path::new("file"), || {
            seen.push(reads.oldest());
            if seen.len() < 3 { Err(device_error()) } else { Ok("content") }
        });
        assert_eq!(result.unwrap(), "content");
        assert_eq!(seen, [Some(1); 3]);
        assert_eq!(reads.oldest(), None);
    }

    #[test]
    fn command_on_a_stopped_node_takes_no_passing_error_for_lost_data() {
        let mut results = vec![Ok("content"), Err(device_error()), Err(device_error())];
        let result = repeat_offline(Path::new("file"), || results.pop().unwrap());
        assert_eq!(result.unwrap(), "content");
    }

    #[test]
    fn missing_file_is_reported_at_once() {
        let reads = Reads::new(Fatal::default());
        let result = reads.repeat(Path::new("file"), || Err::<(), _>(ErrorKind::NotFound.into()));
        assert!(is_missing(&result.unwrap_err()));
        assert!(reads.fatal.check().is_ok());
    }

    #[test]
    fn read_that_keeps_failing_stops_the_node_and_never_returns() {
        let reads = Reads { retry_timeout: Duration::ZERO, ..Reads::new(Fatal::default()) };
        let read = || reads.repeat(Path::new("file"), || Err::<(), _>(device_error()));
        assert!(catch_unwind(AssertUnwindSafe(read)).is_err());
        let message = reads.fatal.check().unwrap_err().to_string();
        assert!(message.contains("nothing has been deleted"), "{message}");
    }
}
