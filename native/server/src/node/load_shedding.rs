//! Load shedding: keeps the node alive when its estimates are wrong, by shedding load as the
//! [memory](crate::memory) that it really holds nears the limit.

use crate::api::Api;
use crate::memory::steps::{Step, Steps};
use raft_kv_system::gauge::{MemoryGauge, MemoryReading};
use raft_kv_system::throttle::Throttle;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};
use std::{io, thread};
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::warn;

/// The time between two readings.
const READING_INTERVAL: Duration = Duration::from_millis(10);

/// The same while memory is short.
const SHORT_READING_INTERVAL: Duration = Duration::from_millis(2);

/// The least time between two rounds of closing connections. Their memory takes a moment to be
/// freed.
const CLOSE_INTERVAL: Duration = Duration::from_millis(20);

/// A tenant that cannot hold this fraction of the limit keeps its connections. Closing them would
/// not help, and would interrupt its renewals.
const LARGE_DIVISOR: u64 = 64;

/// The charges are trusted while the heap exceeds them by less than this fraction of the limit.
const TRUST_DIVISOR: u64 = 16;

/// The time between two collections while memory is not short.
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
        tokio::spawn(release_periodically(gauge.clone()));
        let (stop, stopped) = mpsc::channel();
        let sample = move || {
            let (steps, warnings) = Default::default();
            let mut shedder = LoadShedder { api, gauge, steps, warnings, close_at: Instant::now() };
            while stopped.recv_timeout(shedder.run_once()) == Err(RecvTimeoutError::Timeout) {}
        };
        Ok(Self { stop, thread: thread::Builder::new().name("memory".to_owned()).spawn(sample)? })
    }

    pub(super) fn stop(self) {
        drop(self.stop);
        let _ = self.thread.join();
    }
}

struct LoadShedder {
    api: Arc<Api>,
    gauge: Arc<dyn MemoryGauge>,
    steps: Steps,
    warnings: [Throttle; Step::ALL.len()],
    /// When connections may be closed again.
    close_at: Instant,
}

impl LoadShedder {
    /// Takes a reading and acts on it. Returns the time until the next one.
    fn run_once(&mut self) -> Duration {
        let Api { memory, budget, limits, .. } = &*self.api.clone();
        memory.compare(|| budget.charged() + limits.memory_bytes());
        let mut reading = memory.read();
        if let Some(first) = reading.filter(|it| Step::Release.is_due(*it)) {
            self.gauge.release(true);
            // Only what is left after that justifies the other steps.
            let least = Step::Release.threshold(first.limit_bytes);
            reading = memory
                .read()
                .map(|it| MemoryReading { held_bytes: it.held_bytes.max(least), ..it });
        }
        let now = Instant::now();
        let needed = reading.and_then(|reading| self.steps.on_reading(now, reading));
        for step in Step::ALL {
            let begins = memory.set_active(step, self.steps.is_active(step, now));
            if let Some(reading) = reading.filter(|_| begins) {
                self.warn(step, reading);
            }
        }
        if needed >= Some(Step::CloseAnonymous) && now >= self.close_at {
            limits.close_anonymous(now);
            if let (Some(Step::CloseLargest), Some(reading)) = (needed, reading) {
                self.close_largest(reading.limit_bytes);
            }
            // A round visits every connection under a lock.
            self.close_at = now + CLOSE_INTERVAL.max(8 * now.elapsed());
        }
        if needed.is_some() { SHORT_READING_INTERVAL } else { READING_INTERVAL }
    }

    /// Memory that the charges miss comes from what a client has sent or asked for. So the traffic
    /// of each connection counts too, up to the amount that is missing.
    fn close_largest(&self, limit_bytes: u64) {
        let Api { memory, budget, .. } = &*self.api;
        let unaccounted = u64::try_from(memory.unaccounted_bytes.load(Relaxed)).unwrap_or(0);
        let missing = match memory.heap_bytes() {
            Some(_) if unaccounted < limit_bytes / TRUST_DIVISOR => 0,
            Some(_) => unaccounted,
            None => limit_bytes,
        };
        let charged = budget.charged_by_connection();
        self.api.limits.close_largest(limit_bytes / LARGE_DIVISOR, |id, traffic_bytes| {
            charged.get(&id).unwrap_or(&0) + traffic_bytes.min(missing)
        });
    }

    fn warn(&self, step: Step, MemoryReading { held_bytes, limit_bytes }: MemoryReading) {
        if self.warnings[step as usize].allows() {
            warn!(
                "memory is short ({} of {} MiB), so the node {}; see raft-cli top and raft-cli \
                 usage, or give the node more memory",
                held_bytes >> 20,
                limit_bytes >> 20,
                step.action()
            );
        }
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
