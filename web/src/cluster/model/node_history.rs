//! The page's copy of the nodes' histories.
//!
//! The page keeps one copy per process. A process usually has the history of its predecessors,
//! which then replaces their copies. Each copy knows the offset that converts its times to the
//! observer's clock.

use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::telemetry::node_history::{Cursor, NodeEvent, NodeHistory, Record, Sample};
use raft_kv_protocol::time::{Instant, UnixTime};
use std::ops::RangeInclusive;
use std::time::Duration;

/// An upper bound on the time that a node takes to close its connection to a silent peer.
const DISCONNECT_DELAY_MAX: Duration = Duration::from_secs(10);

/// Untrusted times are clamped to this, the year 2112, so that arithmetic cannot overflow.
pub const TIME_MAX_US: u64 = 1 << 52;

/// The number of processes kept. The one that has been silent longest is evicted.
const PROCESSES_MAX: usize = 32;

/// The number of records kept per process: twice as many as a node keeps.
const RECORDS_MAX: usize = 2_048;

/// The number of samples kept per process and resolution: more than a node keeps.
const SAMPLES_MAX: usize = 4_096;

/// The histories of all nodes.
#[derive(Debug, Default)]
pub struct NodeHistories {
    processes: Vec<ProcessHistory>,
    /// The time of the latest event.
    last_event_at: Instant,
    revision: u64,
}

/// The history that one process of a node has. Records and samples use the node's clock.
#[derive(Debug, Default)]
pub struct ProcessHistory {
    /// The node.
    pub node: NodeId,
    /// Its events, in the order in which it recorded them.
    pub records: Vec<Record>,
    /// One sample per second, oldest first.
    pub seconds: Vec<Sample>,
    /// One sample per minute, oldest first.
    pub minutes: Vec<Sample>,
    cursor: Cursor,
    /// How far the node's clock is ahead of the observer's.
    ahead_us: i64,
    /// The last time at which the process is known to have run.
    alive_at: Instant,
}

impl NodeHistories {
    /// Adds a node's response. `round_trip` spans the request, by the observer's clock.
    pub fn add(&mut self, node: NodeId, update: NodeHistory, round_trip: RangeInclusive<Instant>) {
        let (last_event_at, first) = (self.last_event_at, update.events.first().map(|it| it.at));
        if self.cursor(node).is_some_and(|it| it.started_at != update.cursor.started_at)
            && let Some(first) = first
        {
            self.forget_since(node, first);
        }
        let process = self.process_mut(node, update.cursor.started_at);
        let has_changed = first.is_some() || process.alive_at <= last_event_at;
        // The node read its clock during the round trip, which bounds the offset. Changing the
        // offset only as far as necessary leaves the times of synchronized clocks untouched.
        let ahead_of = |at: &Instant| signed(update.now.0) - signed(at.0);
        process.ahead_us =
            process.ahead_us.max(ahead_of(round_trip.end())).min(ahead_of(round_trip.start()));
        process.alive_at = *round_trip.start();
        process.cursor = update.cursor;
        for record in update.events {
            match process.records.binary_search_by_key(&record.id, |known| known.id) {
                Ok(index) => process.records[index] = record,
                Err(index) if index == process.records.len() => process.records.push(record),
                // A repeat of a record that the page has evicted.
                Err(_) => {}
            }
        }
        process.seconds.extend(update.seconds);
        process.minutes.extend(update.minutes);
        keep_last(&mut process.records, RECORDS_MAX);
        keep_last(&mut process.seconds, SAMPLES_MAX);
        keep_last(&mut process.minutes, SAMPLES_MAX);
        let last = process.records.last().map(|record| process.time(record.at));
        self.last_event_at = last_event_at.max(last.unwrap_or_default());
        self.revision += u64::from(has_changed);
    }

    /// A number that changes whenever the events, or the histories that cover them, have changed.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Removes what the earlier copies of a node's history have from `start` on.
    fn forget_since(&mut self, node: NodeId, start: UnixTime) {
        for process in self.processes.iter_mut().filter(|process| process.node == node) {
            process.records.retain(|record| record.at < start);
            process.seconds.retain(|sample| sample.at < start);
            process.minutes.retain(|sample| sample.at < start);
            process.alive_at = process.alive_at.min(process.time(start));
        }
        self.processes.retain(|process| process.node != node || !process.records.is_empty());
    }

    fn process_mut(&mut self, node: NodeId, started_at: UnixTime) -> &mut ProcessHistory {
        let all = &mut self.processes;
        let known = all.iter().position(|it| (it.node, it.cursor.started_at) == (node, started_at));
        let index = known.unwrap_or_else(|| {
            if all.len() == PROCESSES_MAX {
                all.remove((0..all.len()).min_by_key(|index| all[*index].alive_at).unwrap_or(0));
            }
            all.push(ProcessHistory { node, ..ProcessHistory::default() });
            all.len() - 1
        });
        &mut all[index]
    }

    /// All known processes. Those of one node are in the order of their starts.
    pub fn processes(&self) -> &[ProcessHistory] {
        &self.processes
    }

    /// The latest time that any node's history covers.
    pub fn end(&self) -> Option<Instant> {
        self.processes.iter().map(|process| process.alive_at).max()
    }

    /// The cursor for the next request to `node`.
    pub fn cursor(&self, node: NodeId) -> Option<Cursor> {
        self.latest(node).map(|process| process.cursor)
    }

    /// When `node` lost contact with `peer`, unless the contact is back.
    pub fn lost_contact_at(&self, node: NodeId, peer: NodeId) -> Option<Instant> {
        let process = self.latest(node)?;
        let noticed_at = process.records.iter().rev().find_map(|record| match record.event {
            NodeEvent::PeerLost { node } if node == peer => Some(Some(process.time(record.at))),
            NodeEvent::PeerBack { node } if node == peer => Some(None),
            _ => None,
        })??;
        // A suspended leader's connection stays open for several seconds after its last heartbeat.
        let last_heartbeat = process.records.iter().rev().find_map(|record| match record.event {
            NodeEvent::LeaderLost { leader, silent_ms, .. } if leader == peer => {
                Some(process.time(record.last_at) - Duration::from_millis(silent_ms))
            }
            _ => None,
        });
        let same_outage = noticed_at - DISCONNECT_DELAY_MAX..noticed_at;
        last_heartbeat.filter(|at| same_outage.contains(at)).or(Some(noticed_at))
    }

    /// Whether the node's own history shows it running at `at`.
    pub fn covers(&self, node: NodeId, at: Instant) -> bool {
        let mut own = self.processes.iter().filter(|process| process.node == node);
        own.any(|process| process.covers(at))
    }

    /// The length of the stall that the node's process was in at `at`, if any.
    pub fn stall_at(&self, node: NodeId, at: Instant) -> Option<Duration> {
        self.processes.iter().filter(|process| process.node == node).find_map(|process| {
            // A stall is among the first events that a process records when it resumes.
            let next = process.records.partition_point(|record| process.time(record.at) < at);
            process.records[next..].iter().take(16).find_map(|record| {
                let NodeEvent::Stalled { duration_ms } = record.event else { return None };
                let length = Duration::from_millis(duration_ms);
                (process.time(record.at) - length <= at).then_some(length)
            })
        })
    }

    fn latest(&self, node: NodeId) -> Option<&ProcessHistory> {
        self.processes.iter().rfind(|process| process.node == node)
    }
}

impl ProcessHistory {
    fn covers(&self, at: Instant) -> bool {
        if at >= self.time(self.cursor.started_at) {
            return at <= self.alive_at;
        }
        let earlier = self.records.partition_point(|record| self.time(record.at) <= at);
        let last = self.records[..earlier].last();
        at <= self.alive_at && last.is_some_and(|it| !matches!(it.event, NodeEvent::Stopped { .. }))
    }

    /// Converts a reading of the node's clock to the observer's clock.
    pub fn time(&self, at: UnixTime) -> Instant {
        Instant(at.0.saturating_add_signed(-self.ahead_us).min(TIME_MAX_US))
    }
}

fn signed(time_us: u64) -> i64 {
    time_us.min(TIME_MAX_US) as i64
}

fn keep_last<T>(items: &mut Vec<T>, count: usize) {
    items.drain(..items.len().saturating_sub(count));
}
