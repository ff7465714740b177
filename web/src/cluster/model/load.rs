//! Combines the nodes' samples into one series for the cluster.

use super::node_history::{NodeHistories, ProcessHistory};
use super::roles::Lane;
use super::window::Window;
use raft_kv_consensus::Event;
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::telemetry::node_history::{Latency, NodeEvent, Sample};
use raft_kv_protocol::time::Instant;
use std::ops::Range;
use std::time::Duration;

const SECOND_US: u64 = 1_000_000;

/// How long nodes keep one sample per second. Longer windows use one per minute.
const SECONDS_KEPT: Duration = Duration::from_secs(600);

/// The shortest window that is shown by the minute if its seconds are gone.
const MINUTES_WINDOW_MIN: Duration = Duration::from_secs(120);

/// How many entries a leader may append in one second without a client. It appends a tick twice a
/// second while a lease exists, so one sample can have three.
const OWN_ENTRIES_PER_SECOND_MAX: f64 = 3.0;

/// Whose load is wanted.
pub struct Scope<'a> {
    /// The members.
    pub nodes: &'a [NodeId],
    /// Their roles, which tell a node that was down from one whose samples are missing.
    pub lanes: &'a [Lane],
    /// One node, or else the whole cluster.
    pub only: Option<NodeId>,
}

/// The cluster's load during one interval.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Load {
    /// The end of the interval.
    pub at: Instant,
    /// The number of samples combined. If it is 0, the fields below mean nothing.
    pub samples: usize,
    /// Writes per second.
    pub writes: f64,
    /// Reads per second. It is a lower bound if a node is `missing`.
    pub reads: f64,
    /// A member that may have served reads, but has no sample.
    pub missing: Option<NodeId>,
    /// The leader's commit latency.
    pub commit: Option<Latency>,
    /// The slowest node's fsync latency.
    pub fsync: Option<Latency>,
    /// That node.
    pub slowest_disk: NodeId,
    /// The number of keys.
    pub keys: u64,
    /// The size that counts against the store's nearest limit.
    pub used_bytes: u64,
    /// That limit with its size in bytes, if there is one.
    pub limit: Option<(Limit, u64)>,
    commit_index: Option<u64>,
}

/// One [`Load`] per second or minute of `window`.
pub fn series(history: &NodeHistories, window: Window, scope: &Scope) -> Vec<Load> {
    let processes = history.processes().iter();
    let processes = processes.filter(|process| scope.only.is_none_or(|node| node == process.node));
    let has_seconds = |process: &ProcessHistory| {
        process.seconds.iter().rev().any(|sample| window.contains(process.time(sample.at)))
    };
    let uses_seconds = window.length() < MINUTES_WINDOW_MIN
        || (window.length() <= SECONDS_KEPT && processes.clone().any(has_seconds));
    let step_us = if uses_seconds { SECOND_US } else { 60 * SECOND_US };
    let steps = window.from.0 / step_us..=window.until.0 / step_us;
    let empty = |step| Load { at: Instant(step * step_us), ..Load::default() };
    let mut series: Vec<Load> = steps.clone().map(empty).collect();
    let mut sampled = vec![Vec::new(); series.len()];
    for process in processes {
        let restarts = restarts(process);
        for sample in if uses_seconds { &process.seconds } else { &process.minutes } {
            let at = process.time(sample.at);
            let step = (at.0 + step_us / 2) / step_us;
            if steps.contains(&step) {
                let index = (step - steps.start()) as usize;
                let is_commit_known = !restarts.iter().any(|restart| restart.contains(&at));
                series[index].add(process.node, sample, step_us, is_commit_known);
                sampled[index].push(process.node);
            }
        }
    }
    let members = if scope.only.is_some() { &[] } else { scope.nodes };
    for (load, sampled) in series.iter_mut().zip(sampled) {
        let start = load.at - Duration::from_micros(step_us);
        let was_down = |node| scope.lanes.iter().any(|it| it.node == node && it.is_down_at(start));
        load.missing = members.iter().copied().find(|it| !sampled.contains(it) && !was_down(*it));
    }
    // A node's counts die with it, but the survivors' commit index still shows its writes.
    for index in 1..series.len() {
        let (before, load) = (series[index - 1].commit_index, &mut series[index]);
        if let Some((before, after)) = before.zip(load.commit_index)
            && load.missing.is_some()
        {
            let commits = after.saturating_sub(before) as f64 / (step_us / SECOND_US) as f64;
            if commits > load.writes + OWN_ENTRIES_PER_SECOND_MAX {
                load.writes = commits;
            }
        }
    }
    // The first interval precedes the window, and only supplies a commit index.
    series.split_off(series.len().min(1))
}

/// The times from each start until the node has relearned its commit index. That jump is not load.
fn restarts(process: &ProcessHistory) -> Vec<Range<Instant>> {
    let (mut restarts, mut started_at) = (Vec::new(), Some(Instant(0)));
    for record in &process.records {
        let at = process.time(record.at);
        match record.event {
            NodeEvent::Started { .. } => started_at = started_at.or(Some(at)),
            NodeEvent::Raft(Event::BecameLeader { .. } | Event::LeaderKnown { .. }) => {
                restarts.extend(started_at.take().map(|start| start..at + Duration::from_secs(1)));
            }
            _ => {}
        }
    }
    restarts.extend(started_at.map(|start| start..Instant::MAX));
    restarts
}

impl Load {
    fn add(&mut self, node: NodeId, sample: &Sample, step_us: u64, is_commit_known: bool) {
        let seconds = sample.duration_ms.max(step_us / 1_000) as f64 / 1_000.0;
        self.samples += 1;
        self.writes += sample.writes as f64 / seconds;
        self.reads += sample.reads as f64 / seconds;
        self.commit = slower(self.commit, sample.commit);
        if sample.fsync.map(|it| it.p99_us) > self.fsync.map(|it| it.p99_us) {
            self.slowest_disk = node;
        }
        self.fsync = slower(self.fsync, sample.fsync);
        // The most up-to-date node describes the store: a stale one still counts deleted keys.
        if self.commit_index <= Some(sample.commit_index.0) {
            Sample { keys: self.keys, used_bytes: self.used_bytes, .. } = *sample;
            self.limit = sample.limit;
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
