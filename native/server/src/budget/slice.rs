//! The time that a group of tasks has taken of a thread.

use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::yield_now;

/// How long a group may run before it yields. It is a fraction of a heartbeat interval.
pub(super) const SLICE: Duration = Duration::from_millis(4);

/// A group's share of a thread.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    pub(super) spent_nanoseconds: AtomicU64,
    /// First come, first served.
    line: Mutex<()>,
}

impl Turns {
    pub(super) fn is_used_up(&self) -> bool {
        Duration::from_nanos(self.spent_nanoseconds.load(Relaxed)) >= SLICE
    }

    pub(super) async fn wait(&self) {
        let _first = self.line.lock().await;
        if self.is_used_up() {
            // This returns once the runtime has polled the sockets and the timers.
            yield_now().await;
            self.spent_nanoseconds.store(0, Relaxed);
        }
    }
}
