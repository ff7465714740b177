//! A closed-loop load generator. Many clients share a few connections, and each client sends its
//! next request as soon as the previous one completes. Everything runs on the caller's thread, to
//! take as little CPU as possible from a cluster on the same machine.

mod connection;
pub mod leader;
mod worker;

pub use connection::{LoadConnection, LoadRequest, LoadResponse, NodeConnection};

use clap::ValueEnum;
use hdrhistogram::Histogram;
use leader::Leader;
use raft_kv_client::{ClientError, ConnectOptions};
use raft_kv_net::websocket::Encoding;
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at};
use worker::Worker;
pub(crate) use worker::key;

/// Upper bound of the latency histogram, in microseconds. Larger values are clamped.
const LATENCY_US_MAX: u64 = 60_000_000;

/// Default number of clients per connection.
pub const CLIENTS_PER_CONNECTION: usize = 16;

/// Minimum number of clients for [`Load::fill`].
const FILL_CLIENTS_MIN: usize = 256;

/// The type of request to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Operation {
    /// Writes to random keys
    Put,
    /// Linearizable reads
    Get,
    /// Reads of the node's local state, which may be stale
    LocalGet,
    /// 50% puts, 50% linearizable gets
    Mixed,
}

/// The parameters of a benchmark run.
#[derive(Clone, Debug)]
pub struct Load {
    /// The type of request to send.
    pub operation: Operation,
    /// Number of clients. Each has one request in flight.
    pub clients: usize,
    /// Number of connections that the clients share; at least 1.
    pub connections: usize,
    /// Number of distinct keys; at least 1.
    pub keys: u64,
    /// Value size in bytes.
    pub value_bytes: usize,
    /// Time before latencies are recorded.
    pub warm_up: Duration,
    /// Length of the measurement, after the warm-up.
    pub duration: Duration,
    /// Frame encoding: binary or JSON.
    pub form: Encoding,
    /// How to connect to the nodes.
    pub options: ConnectOptions,
    /// If set, connections move to each new leader. Otherwise a lost connection is replaced by one
    /// to the next address.
    pub leader: Option<watch::Receiver<Leader>>,
}

/// The results of a benchmark run.
#[derive(Clone, Debug)]
pub struct Report {
    /// Length of the measurement, excluding the warm-up.
    pub elapsed: Duration,
    /// Latencies of the successful requests, in microseconds.
    pub latency_us: Histogram<u64>,
    /// Number of failed requests by error code.
    pub failed: BTreeMap<&'static str, u64>,
    /// The longest time in which no request of any client succeeded, including the warm-up. Unlike
    /// the latencies, it reveals an outage.
    pub longest_gap: Duration,
}

/// How workers choose keys, and when they stop.
#[derive(Clone, Debug)]
enum KeyOrder {
    /// Uniformly random keys until the deadline.
    Random { until: Instant },
    /// Every key exactly once, from a counter shared by all workers.
    Sequential { next: Arc<AtomicU64> },
}

/// What the workers of one run record together.
#[derive(Debug)]
struct Progress {
    began: Instant,
    /// Successful requests since the last progress report.
    completed: AtomicU64,
    /// When the current gap started, in microseconds since `began`.
    gap_start_us: AtomicU64,
    longest_gap_us: AtomicU64,
}

impl Progress {
    /// Ends the current gap, because a request has succeeded or the run is over.
    fn end_gap(&self, now: Instant) {
        let now_us = (now - self.began).as_micros() as u64;
        let start_us = self.gap_start_us.fetch_max(now_us, Ordering::Relaxed);
        self.longest_gap_us.fetch_max(now_us.saturating_sub(start_us), Ordering::Relaxed);
    }
}

impl Operation {
    /// The name used on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::LocalGet => "local-get",
            Self::Mixed => "mixed",
        }
    }
}

impl Load {
    /// Writes every key once. Uses at least 256 clients, so that this is quick even for a load with
    /// few. Calls `progress` every second with the number of keys written in that second.
    ///
    /// # Errors
    /// Same as [`Load::run`].
    pub async fn fill<C: LoadConnection>(
        &self,
        addresses: &[String],
        progress: impl FnMut(u64),
    ) -> Result<Report, ClientError> {
        let load = Self {
            operation: Operation::Put,
            warm_up: Duration::ZERO,
            clients: self.clients.max(FILL_CLIENTS_MIN),
            ..self.clone()
        };
        load.drive::<C>(addresses, &KeyOrder::Sequential { next: Arc::default() }, progress).await
    }

    /// Runs the load, assigning connections to `addresses` round-robin. Calls `progress` every
    /// second with the number of requests that succeeded in that second.
    ///
    /// # Errors
    /// If an initial connection fails. Later failures are only counted in the report.
    pub async fn run<C: LoadConnection>(
        &self,
        addresses: &[String],
        progress: impl FnMut(u64),
    ) -> Result<Report, ClientError> {
        let until = Instant::now() + self.warm_up + self.duration;
        self.drive::<C>(addresses, &KeyOrder::Random { until }, progress).await
    }

    async fn drive<C: LoadConnection>(
        &self,
        addresses: &[String],
        keys: &KeyOrder,
        mut progress: impl FnMut(u64),
    ) -> Result<Report, ClientError> {
        let mut connected = Vec::with_capacity(self.connections);
        for index in 0..self.connections {
            let clients = self.clients / self.connections
                + usize::from(index < self.clients % self.connections);
            connected
                .push(Worker::<C>::connect(self, addresses, index, clients, keys.clone()).await?);
        }
        let shared = Arc::new(Progress {
            began: Instant::now(),
            completed: 0.into(),
            gap_start_us: 0.into(),
            longest_gap_us: 0.into(),
        });
        let start = shared.began + self.warm_up;
        let mut workers = JoinSet::new();
        for worker in connected {
            workers.spawn(worker.run(start, shared.clone()));
        }
        let mut report = Report {
            elapsed: Duration::ZERO,
            latency_us: histogram(),
            failed: BTreeMap::new(),
            longest_gap: Duration::ZERO,
        };
        let mut second = interval_at(Instant::now() + SECOND, SECOND);
        loop {
            tokio::select! {
                stats = workers.join_next() => match stats {
                    Some(stats) => report.add(&stats.expect("worker panicked")),
                    None => break,
                },
                _ = second.tick() => progress(shared.completed.swap(0, Ordering::Relaxed)),
            }
        }
        report.elapsed = start.elapsed();
        shared.end_gap(Instant::now());
        report.longest_gap = Duration::from_micros(shared.longest_gap_us.load(Ordering::Relaxed));
        Ok(report)
    }
}

const SECOND: Duration = Duration::from_secs(1);

fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, LATENCY_US_MAX, 3).expect("invalid histogram bounds")
}

impl Report {
    /// Throughput in successful requests per second.
    pub fn throughput(&self) -> f64 {
        self.latency_us.len() as f64 / self.elapsed.as_secs_f64()
    }

    fn add(&mut self, stats: &WorkerStats) {
        self.latency_us.add(&stats.latency_us).expect("histogram bounds differ");
        for (code, count) in &stats.failed {
            *self.failed.entry(code).or_default() += count;
        }
    }
}

/// The measurements of one worker.
#[derive(Debug)]
struct WorkerStats {
    latency_us: Histogram<u64>,
    failed: BTreeMap<&'static str, u64>,
}
