//! Measures the node's memory, and returns what is free to the operating system.

use crate::api::Api;
use crate::memory::MemoryGauge;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;
use std::{io, thread};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

/// The time between two readings.
const READING_INTERVAL: Duration = Duration::from_millis(10);

/// The time between two collections.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);

/// The thread that takes the readings. It is not a task, because the runtimes are busiest just when
/// a reading matters.
pub(super) struct Sampler {
    stop: mpsc::Sender<()>,
    thread: thread::JoinHandle<()>,
}

impl Sampler {
    /// Must be called on the driver's thread, which allocates the store's memory.
    pub(super) fn start(api: Arc<Api>, gauge: Arc<dyn MemoryGauge>) -> io::Result<Self> {
        let _ = api.memory.gauge.set(gauge.clone());
        tokio::spawn(release_periodically(gauge));
        let (stop, stopped) = mpsc::channel();
        let sample = move || {
            while stopped.recv_timeout(READING_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                api.memory.compare(|| api.budget.charged() + api.limits.memory_bytes());
            }
        };
        Ok(Self { stop, thread: thread::Builder::new().name("memory".to_owned()).spawn(sample)? })
    }

    pub(super) fn stop(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}

/// mimalloc returns memory only while it allocates, so a node that falls idle after a large delete
/// would keep it indefinitely.
async fn release_periodically(gauge: Arc<dyn MemoryGauge>) {
    loop {
        sleep(RELEASE_INTERVAL).await;
        gauge.release(false);
        // Purging takes system calls in proportion to the memory, so it must not delay the driver.
        let gauge = gauge.clone();
        let _ = spawn_blocking(move || gauge.release(true)).await;
    }
}
