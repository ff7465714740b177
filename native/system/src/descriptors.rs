//! File descriptors: the limit of the process, and what happens when they run out.
//!
//! The limit on connections leaves descriptors for storage. They can still run out, if the limit is
//! lowered while the node runs or the whole system has none left. Storage then waits, and the
//! listener closes connections.

use crate::throttle::Throttle;
use rustix::io::Errno;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::io;
use std::thread::sleep;
use std::time::Duration;
use tokio::sync::Notify;
use tracing::warn;

/// The most descriptors that a node asks for. It is Linux's default ceiling.
const LIMIT_MAX: u64 = 1 << 20;

/// What a node asks for if the system refuses the hard limit, as macOS does.
const LIMIT_FALLBACK: u64 = 10_240;

/// The pause before another attempt to open a file.
const RETRY_DELAY: Duration = Duration::from_millis(50);

static SHORTAGE: Notify = Notify::const_new();

/// Raises the soft limit on open files to the hard limit, and returns the limit in effect.
pub fn raise_limit() -> usize {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let bounded = |limit: Option<u64>| limit.map_or(LIMIT_MAX, |limit| limit.min(LIMIT_MAX));
    let is_set = |wanted: &u64| {
        *wanted > bounded(current)
            && setrlimit(Resource::Nofile, Rlimit { current: Some(*wanted), maximum }).is_ok()
    };
    let wanted = [bounded(maximum), bounded(maximum).min(LIMIT_FALLBACK)];
    wanted.into_iter().find(is_set).unwrap_or(bounded(current)) as usize
}

/// Whether `error` means that no descriptor is left. If so, logs it.
pub fn have_run_out(error: &io::Error) -> bool {
    static THROTTLE: Throttle = Throttle::new();
    let have_run_out = matches!(Errno::from_io_error(error), Some(Errno::MFILE | Errno::NFILE));
    if have_run_out && THROTTLE.allows() {
        warn!(
            "out of file descriptors ({error}), so connections are being closed; raise the limit \
             on open files or lower --max-connections"
        );
    }
    have_run_out
}

/// Runs `open`, and blocks for as long as it fails for lack of a descriptor.
///
/// # Errors
/// Any other error of `open`.
pub fn retry<T>(mut open: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match open() {
            Err(error) if have_run_out(&error) => {
                SHORTAGE.notify_one();
                sleep(RETRY_DELAY);
            }
            result => return result,
        }
    }
}

/// Resolves when `retry` is waiting for a descriptor.
pub async fn shortage() {
    SHORTAGE.notified().await;
}
