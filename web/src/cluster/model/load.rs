//! Combines the nodes' samples into one series for the cluster.

use super::history::{History, ProcessHistory};
use super::window::Window;
use raft_core::raft::event::Event;
use raft_core::telemetry::history::{HistoryEvent, Latency, Sample};
use raft_core::time::Instant;
use std::time::Duration;

const SECOND_US: u64 = 1_000_000;

/// How long nodes keep one sample per second. Longer windows use one per minute.
const SECONDS_KEPT: Duration = Duration::from_secs(600);

/// The cluster's load during one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// The end of the interval.
    pub at: Instant,
    /// The number of samples combined. If it is 0, the fields below mean nothing.
    pub samples: usize,
    /// Writes per second.
    pub writes: f64,
    /// Reads per second.
    pub reads: f64,
    /// The leader's commit latency.
    pub commit: Option<Latency>,
    /// The slowest node's fsync latency.
    pub fsync: Option<Latency>,
    /// The number of keys.
    pub keys: u64,
    /// The size that counts against the quota.
    pub used_bytes: u64,
    /// The quota, if there is one.
    pub quota_bytes: Option<u64>,
    commit_index: Option<u64>,
}

/// One [`Load`] per second or minute of `window`, for a cluster of `members` nodes.
pub fn series(history: &History, window: Window, members: usize) -> Vec<Load> {
    let uses_seconds = window.length() <= SECONDS_KEPT;
    let step_us = if uses_seconds { SECOND_US } else { 60 * SECOND_US };
    let steps = window.from.0 / step_us..=window.until.0 / step_us;
    let empty = |step| Load { at: Instant(step * step_us), ..Load::default() };
    let mut series: Vec<Load> = steps.clone().map(empty).collect();
    for process in history.processes() {
        let commit_known_at = commit_known_at(process);
        for sample in if uses_seconds { &process.seconds } else { &process.minutes } {
            let at = process.time(sample.at);
            let step = (at.0 + step_us / 2) / step_us;
            if steps.contains(&step) {
                series[(step - steps.start()) as usize].add(sample, step_us, at >= commit_known_at);
            }
        }
    }
    // A node's counts die with it, but the survivors' commit index still shows its writes.
    for index in 1..series.len() {
        let (before, load) = (series[index - 1].commit_index, &mut series[index]);
        if let Some((before, after)) = before.zip(load.commit_index)
            && load.samples < members
        {
            let commits = after.saturating_sub(before) as f64;
            load.writes = load.writes.max(commits / (step_us / SECOND_US) as f64);
        }
    }
    // The first interval precedes the window, and only supplies a commit index.
    series.split_off(series.len().min(1))
}

/// When a process has relearned its commit index. The jump before that is not load.
fn commit_known_at(process: &ProcessHistory) -> Instant {
    let first_leader = process.records.iter().find(|record| {
        matches!(
            record.event,
            HistoryEvent::Raft(Event::BecameLeader { .. } | Event::LeaderKnown { .. })
        )
    });
    first_leader.map_or(Instant::MAX, |record| process.time(record.at) + Duration::from_secs(1))
}

impl Load {
    fn add(&mut self, sample: &Sample, step_us: u64, is_commit_known: bool) {
        let seconds = sample.duration_ms.max(step_us / 1_000) as f64 / 1_000.0;
        self.samples += 1;
        self.writes += sample.writes as f64 / seconds;
        self.reads += sample.reads as f64 / seconds;
        self.commit = slower(self.commit, sample.commit);
        self.fsync = slower(self.fsync, sample.fsync);
        // The most up-to-date node describes the store: a stale one still counts deleted keys.
        if self.commit_index <= Some(sample.commit_index.0) {
            Sample { keys: self.keys, used_bytes: self.used_bytes, .. } = *sample;
            self.quota_bytes = sample.quota_bytes;
            self.commit_index =
                self.commit_index.max(is_commit_known.then_some(sample.commit_index.0));
        }
    }
}

fn slower(a: Option<Latency>, b: Option<Latency>) -> Option<Latency> {
    let (Some(a), Some(b)) = (a, b) else { return a.or(b) };
    Some(Latency {
        count: a.count.max(b.count),
        p50_us: a.p50_us.max(b.p50_us),
        p99_us: a.p99_us.max(b.p99_us),
    })
}
