//! Counts and times client requests, and logs the slow ones.
//!
//! Each API registers its methods at startup and keeps their [`Series`]. A request therefore needs
//! no lookup by label, and a client cannot create labels.

use hyper::{HeaderMap, StatusCode};
use raft_kv_protocol::api::Read;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::Request;
use raft_kv_system::histogram::Histogram;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};
use tonic::Code;
use tracing::warn;

/// The minimum time between two log lines about slow requests.
const LOG_INTERVAL: Duration = Duration::from_secs(1);

/// The values of the header `client-api-version` that are told apart. Any other counts as the
/// first, so that a client cannot create labels.
pub(crate) const CLIENT_VERSIONS: [&str; 6] = ["unknown", "3.3", "3.4", "3.5", "3.6", "3.7"];

/// The number of gRPC's status codes.
pub(crate) const CODES: usize = Code::Unauthenticated as usize + 1;

/// What a request counts as in the history's samples, and in the load of its client.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RequestKind {
    Write,
    Read,
    Other,
}

impl RequestKind {
    pub(crate) fn of(request: &Request) -> Self {
        match request {
            Request::Write { .. } => Self::Write,
            // Nodes read this themselves, to check a client's credentials.
            Request::Read { read: Read::Auth(_), .. } => Self::Other,
            Request::Read { .. } => Self::Read,
            _ => Self::Other,
        }
    }
}

/// The calls of one method, over gRPC and through the gateway.
#[derive(Debug, Default)]
pub(crate) struct Rpc {
    /// The calls that have begun, by the index of their version in [`CLIENT_VERSIONS`].
    pub started: [AtomicU64; CLIENT_VERSIONS.len()],
    /// The calls that have ended, by status code.
    pub handled: [AtomicU64; CODES],
    /// The time from reading a request to the end of its response.
    pub durations: Histogram,
    /// The size of the requests' bodies.
    pub received_bytes: AtomicU64,
    /// The size of the responses' bodies.
    pub sent_bytes: AtomicU64,
}

/// How a request ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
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
    pub(crate) const ALL: [Self; 4] = [Self::Ok, Self::Rejected, Self::Failed, Self::Cancelled];

    /// The outcome of a request with this result.
    pub(crate) fn of<T>(result: &Result<T, Error>) -> Self {
        match result {
            Ok(_) => Self::Ok,
            Err(
                Error::OutcomeUnknown
                | Error::Held
                | Error::CorruptValue
                | Error::LostChange { .. },
            ) => Self::Failed,
            Err(Error::DiskFull | Error::QuotaExceeded { .. } | Error::Alarm { .. }) => {
                Self::Failed
            }
            Err(error) if error.is_retriable() => Self::Failed,
            Err(_) => Self::Rejected,
        }
    }

    /// The outcome's name in metrics and logs.
    pub(crate) fn label(self) -> &'static str {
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
pub(crate) struct Requests {
    series: Vec<Arc<Series>>,
    slow: Arc<SlowLog>,
}

/// The requests of one method of one API.
#[derive(Debug)]
pub(crate) struct Series {
    /// The API.
    pub api: &'static str,
    /// The method.
    pub method: String,
    /// The time from reading a request to the start of its response.
    pub durations: Histogram,
    /// For the etcd API, the counters that a gRPC server has in addition.
    rpc: Option<Arc<Rpc>>,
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
    pub(crate) fn new(threshold: Duration) -> Self {
        let slow = SlowLog { threshold, count: AtomicU64::new(0), logged: Mutex::default() };
        Self { series: Vec::new(), slow: Arc::new(slow) }
    }

    /// Returns the series of a method, creating it if necessary. A method that `may_block`, such as
    /// taking a lock, never counts as slow.
    pub(crate) fn register(
        &mut self,
        api: &'static str,
        method: &str,
        may_block: bool,
    ) -> Arc<Series> {
        let all = &self.series;
        if let Some(known) = all.iter().find(|known| known.api == api && known.method == method) {
            return known.clone();
        }
        let is_etcd = matches!(api, "grpc" | "gateway");
        let series = Arc::new(Series {
            api,
            method: method.to_owned(),
            durations: Histogram::default(),
            rpc: is_etcd.then(|| self.rpc(method).cloned().unwrap_or_default()),
            outcomes: Default::default(),
            slow_from: if may_block { Duration::MAX } else { self.slow.threshold },
            slow: self.slow.clone(),
        });
        self.series.push(series.clone());
        series
    }

    /// The counters of a method of the etcd API, by a name such as `KV.Put`.
    pub(crate) fn rpc(&self, method: &str) -> Option<&Arc<Rpc>> {
        self.series.iter().find(|series| series.method == method)?.rpc.as_ref()
    }

    /// The methods that have been called at least once.
    pub(crate) fn used(&self) -> Vec<Arc<Series>> {
        let is_used = |series: &&Arc<Series>| Outcome::ALL.iter().any(|it| series.count(*it) > 0);
        self.series.iter().filter(is_used).cloned().collect()
    }

    /// The number of slow requests, logged or not.
    pub(crate) fn slow_count(&self) -> u64 {
        self.slow.count.load(Ordering::Relaxed)
    }
}

impl Series {
    /// Records `count` requests with the same duration and outcome.
    pub(crate) fn record(&self, duration: Duration, outcome: Outcome, count: u64) {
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
    pub(crate) fn count(&self, outcome: Outcome) -> u64 {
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

/// Measures one HTTP request or gRPC call until it is dropped. Without a response, it counts as
/// cancelled.
#[derive(Debug)]
pub(crate) struct Timer {
    series: Arc<Series>,
    started_at: Instant,
    has_responded: bool,
    code: Option<Code>,
}

impl Timer {
    /// Counts the start of a request with these headers.
    pub(crate) fn start(series: Arc<Series>, headers: &HeaderMap) -> Self {
        if let Some(rpc) = &series.rpc {
            let version = headers.get("client-api-version");
            let index = version.and_then(|it| CLIENT_VERSIONS.iter().position(|known| it == known));
            rpc.started[index.unwrap_or(0)].fetch_add(1, Ordering::Relaxed);
        }
        Self { series, started_at: Instant::now(), has_responded: false, code: None }
    }

    /// The counters of the method, for a call of the etcd API.
    pub(crate) fn rpc(&self) -> Option<&Arc<Rpc>> {
        self.series.rpc.as_ref()
    }

    /// Records the outcome with the head of the response, so a stream counts when it opens.
    pub(crate) fn on_response<B>(mut self, response: &hyper::Response<B>) -> Self {
        let code = status_code(response.headers());
        let outcome = match (code, response.status()) {
            (Some(Code::Unavailable | Code::ResourceExhausted | Code::Internal), _)
            | (Some(Code::DeadlineExceeded | Code::DataLoss), _)
            | (_, StatusCode::TOO_MANY_REQUESTS) => Outcome::Failed,
            (_, status) if status.is_server_error() => Outcome::Failed,
            (None | Some(Code::Ok), status) if !status.is_client_error() => Outcome::Ok,
            _ => Outcome::Rejected,
        };
        self.series.record(self.started_at.elapsed(), outcome, 1);
        self.has_responded = true;
        self.code = code.or_else(|| response.extensions().get().copied());
        self
    }

    /// Sets the final status, unless the call already has one.
    pub(crate) fn set_code(&mut self, code: Option<Code>) {
        self.code = self.code.or(code);
    }
}

impl Drop for Timer {
    fn drop(&mut self) {
        let duration = self.started_at.elapsed();
        if !self.has_responded {
            self.series.record(duration, Outcome::Cancelled, 1);
        }
        if let Some(rpc) = self.rpc() {
            rpc.handled[self.code.unwrap_or(Code::Cancelled) as usize]
                .fetch_add(1, Ordering::Relaxed);
            rpc.durations.record(duration, 1);
        }
    }
}

/// The status in a response's trailers, or in its headers if it failed before its first message.
pub(crate) fn status_code(headers: &HeaderMap) -> Option<Code> {
    headers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()))
}

/// Records the responses of one flush of a WebSocket connection. Pipelined requests are read and
/// answered in batches, so consecutive ones with equal measurements are recorded together.
#[derive(Debug)]
pub(crate) struct Batch<'a> {
    now: Instant,
    /// The series, start time and outcome of the last responses, and their number.
    run: Option<(&'a Series, Instant, Outcome, u64)>,
}

impl<'a> Batch<'a> {
    /// Creates a batch of responses that are sent at `now`.
    pub(crate) fn new(now: Instant) -> Self {
        Self { now, run: None }
    }

    /// Adds the response to a request that was read at `started_at`.
    pub(crate) fn add(&mut self, series: &'a Series, started_at: Instant, outcome: Outcome) {
        match &mut self.run {
            Some((last, at, result, count))
                if std::ptr::eq(*last, series) && (*at, *result) == (started_at, outcome) =>
            {
                *count += 1;
            }
            _ => {
                self.record_run();
                self.run = Some((series, started_at, outcome, 1));
            }
        }
    }

    fn record_run(&mut self) {
        if let Some((series, started_at, outcome, count)) = self.run.take() {
            series.record(self.now - started_at, outcome, count);
        }
    }
}

impl Drop for Batch<'_> {
    fn drop(&mut self) {
        self.record_run();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_requests_are_all_counted_but_logged_once_per_interval() {
        let mut requests = Requests::new(Duration::from_secs(1));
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
