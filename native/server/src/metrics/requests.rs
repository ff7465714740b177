//! Counts and times client requests, and logs the slow ones.
//!
//! Each API registers its methods at startup and keeps their [`Series`]. A request therefore needs
//! no lookup by label, and a client cannot create labels.

use crate::metrics::histogram::Histogram;
use raft_kv_core::error::Error;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tracing::warn;

/// The minimum time between two log lines about slow requests.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The request succeeded.
    Ok,
    /// A healthy cluster would give the same error, such as "not found" or "denied".
    Rejected,
    /// The cluster could not serve the request, for lack of a quorum or of a resource.
    Failed,
    /// The client left before the response.
    Cancelled,
}

impl Outcome {
    /// All outcomes.
    pub const ALL: [Self; 4] = [Self::Ok, Self::Rejected, Self::Failed, Self::Cancelled];

    /// The outcome of a request with this result.
    pub fn of<T>(result: &Result<T, Error>) -> Self {
        match result {
            Ok(_) => Self::Ok,
            Err(Error::OutcomeUnknown | Error::Diverged) => Self::Failed,
            Err(Error::DiskFull | Error::QuotaExceeded { .. } | Error::Alarm { .. }) => {
                Self::Failed
            }
            Err(error) if error.is_retriable() => Self::Failed,
            Err(_) => Self::Rejected,
        }
    }

    /// The outcome's name in metrics and logs.
    pub fn label(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Rejected => "rejected",
            Self::Failed => "failed",
            Self::Cancelled => "cancelled",
        }
    }
}

/// The requests of all APIs.
#[derive(Debug)]
pub struct Requests {
    series: Mutex<Vec<Arc<Series>>>,
    slow: Arc<SlowLog>,
}

/// The requests of one method of one API.
#[derive(Debug)]
pub struct Series {
    /// The API.
    pub api: &'static str,
    /// The method.
    pub method: String,
    /// The time from reading a request to the start of its response.
    pub durations: Histogram,
    outcomes: [AtomicU64; Outcome::ALL.len()],
    /// A request that takes at least this long is logged.
    slow_from: Duration,
    slow: Arc<SlowLog>,
}

#[derive(Debug)]
struct SlowLog {
    threshold: Duration,
    count: AtomicU64,
    /// The time of the last line, and `count` at that time.
    logged: Mutex<Option<(Instant, u64)>>,
}

impl Requests {
    /// Creates an empty set. Requests that take at least `threshold` count as slow.
    pub fn new(threshold: Duration) -> Self {
        let slow = SlowLog { threshold, count: AtomicU64::new(0), logged: Mutex::default() };
        Self { series: Mutex::default(), slow: Arc::new(slow) }
    }

    /// Returns the series of a method, creating it if necessary. A method that `may_block`, such as
    /// taking a lock, never counts as slow.
    pub fn register(&self, api: &'static str, method: &str, may_block: bool) -> Arc<Series> {
        let mut all = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = all.iter().find(|known| known.api == api && known.method == method) {
            return known.clone();
        }
        let series = Arc::new(Series {
            api,
            method: method.to_owned(),
            durations: Histogram::default(),
            outcomes: Default::default(),
            slow_from: if may_block { Duration::MAX } else { self.slow.threshold },
            slow: self.slow.clone(),
        });
        all.push(series.clone());
        series
    }

    /// The methods that have been called at least once.
    pub fn used(&self) -> Vec<Arc<Series>> {
        let all = self.series.lock().unwrap_or_else(PoisonError::into_inner);
        let is_used = |series: &&Arc<Series>| Outcome::ALL.iter().any(|it| series.count(*it) > 0);
        all.iter().filter(is_used).cloned().collect()
    }

    /// The number of slow requests, logged or not.
    pub fn slow_count(&self) -> u64 {
        self.slow.count.load(Ordering::Relaxed)
    }
}

impl Series {
    /// Records `count` requests with the same duration and outcome.
    pub fn record(&self, duration: Duration, outcome: Outcome, count: u64) {
        self.durations.record(duration, count);
        self.outcomes[outcome as usize].fetch_add(count, Ordering::Relaxed);
        if duration >= self.slow_from
            && let Some(not_logged) = self.slow.add(count, Instant::now())
        {
            let (api, method, outcome) = (self.api, &self.method, outcome.label());
            let duration_ms = duration.as_millis() as u64;
            warn!(%api, %method, %outcome, duration_ms, not_logged, "slow request");
        }
    }

    /// The number of requests with this outcome.
    pub fn count(&self, outcome: Outcome) -> u64 {
        self.outcomes[outcome as usize].load(Ordering::Relaxed)
    }
}

impl SlowLog {
    /// Counts slow requests. If a line is due, returns how many got none since the previous line.
    fn add(&self, count: u64, now: Instant) -> Option<u64> {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let total = self.count.fetch_add(count, Ordering::Relaxed) + count;
        if logged.is_some_and(|(at, _)| now < at + LOG_INTERVAL) {
            return None;
        }
        Some(total - 1 - logged.replace((now, total)).map_or(0, |(_, total)| total))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_requests_are_all_counted_but_logged_once_per_interval() {
        let requests = Requests::new(Duration::from_secs(1));
        let (slow, start) = (&requests.slow, Instant::now());
        assert_eq!(slow.add(1, start), Some(0));
        assert_eq!(slow.add(7, start + LOG_INTERVAL / 2), None);
        assert_eq!(slow.add(2, start + LOG_INTERVAL), Some(8));
        for (method, may_block) in [("put", false), ("lock", true)] {
            let series = requests.register("grpc", method, may_block);
            series.record(Duration::from_millis(999), Outcome::Ok, 1);
            series.record(Duration::from_secs(1), Outcome::Ok, 1);
        }
        assert_eq!(requests.slow_count(), 11);
    }
}
