//! The bounded buffers behind a node's [history](raft_core::telemetry::history).
//!
//! Two rules keep a long outage from pushing out its cause. Repeats of an event share one record.
//! And when the buffer is full, the records that began an incident outlive those that followed.

use raft_core::raft::event::Event;
use raft_core::telemetry::history::{Cursor, HistoryEvent, NodeHistory, Record, Sample};
use raft_core::time::UnixTime;
use raft_net::clock::wall_time;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The maximum number of records. A failover takes about ten.
const RECORDS_MAX: usize = 1_024;

/// The number of samples per second that are kept.
const SECONDS_MAX: usize = 10 * 60;

/// The number of samples per minute that are kept.
const MINUTES_MAX: usize = 25 * 60;

/// An incident begins with the first record after this much time without one. An event that
/// repeats more slowly than this gets a record each time.
const QUIET_US: u64 = 120_000_000;

/// The number of records at the beginning of an incident that are evicted last.
const CAUSE_RECORDS: usize = 32;

/// How many of the latest records are searched for an earlier occurrence of an event.
const REPEAT_WINDOW: usize = 64;

/// A node's history. The driver appends to it, and connections read it.
#[derive(Debug)]
pub struct SharedHistory(Mutex<Buffers>);

#[derive(Debug, Default)]
struct Buffers {
    cursor: Cursor,
    records: VecDeque<Stored>,
    /// The number of records in the current incident.
    incident_records: usize,
    /// The samples, each with its sequence number.
    seconds: VecDeque<(u64, Sample)>,
    minutes: VecDeque<(u64, Sample)>,
}

#[derive(Debug)]
struct Stored {
    record: Record,
    /// The sequence number of the record's last change.
    sequence: u64,
    begins_incident: bool,
}

impl Default for SharedHistory {
    fn default() -> Self {
        let cursor = Cursor { started_at: wall_time(), sequence: 0 };
        Self(Mutex::new(Buffers { cursor, ..Buffers::default() }))
    }
}

impl SharedHistory {
    /// When the history began, which is when the node started.
    pub fn started_at(&self) -> UnixTime {
        self.lock().cursor.started_at
    }

    /// Records an event.
    pub fn add_event(&self, at: UnixTime, event: HistoryEvent) {
        let mut buffers = self.lock();
        let sequence = buffers.next_sequence();
        if let Some(stored) = buffers.earlier_occurrence(at, &event) {
            let Record { id, at: first_at, count, .. } = stored.record;
            stored.record = Record { id, at: first_at, last_at: at, count: count + 1, event };
            stored.sequence = sequence;
            return;
        }
        let last = buffers.records.back().map(|stored| &stored.record);
        let id = last.map_or(1, |last| last.id + 1);
        let is_same_incident = last.is_some_and(|last| at.0.abs_diff(last.at.0) < QUIET_US);
        buffers.incident_records = if is_same_incident { buffers.incident_records + 1 } else { 1 };
        let begins_incident = buffers.incident_records <= CAUSE_RECORDS;
        if buffers.records.len() == RECORDS_MAX {
            // The newer half always stays, so that old incidents cannot crowd out a new one.
            let mut older = buffers.records.iter().take(RECORDS_MAX / 2);
            let evicted = older.position(|stored| !stored.begins_incident).unwrap_or(0);
            buffers.records.remove(evicted);
        }
        let record = Record { id, at, last_at: at, count: 1, event };
        buffers.records.push_back(Stored { record, sequence, begins_incident });
    }

    /// Records the sample of a second.
    pub fn add_second(&self, sample: Sample) {
        let mut buffers = self.lock();
        let sequence = buffers.next_sequence();
        push(&mut buffers.seconds, SECONDS_MAX, (sequence, sample));
    }

    /// Records the sample of a minute.
    pub fn add_minute(&self, sample: Sample) {
        let mut buffers = self.lock();
        let sequence = buffers.next_sequence();
        push(&mut buffers.minutes, MINUTES_MAX, (sequence, sample));
    }

    /// Returns what is new or has changed since `cursor`, or everything if there is none.
    pub fn since(&self, cursor: Option<Cursor>) -> NodeHistory {
        let buffers = self.lock();
        let cursor = cursor.filter(|cursor| cursor.started_at == buffers.cursor.started_at);
        let seen = cursor.map_or(0, |cursor| cursor.sequence);
        let new = |samples: &VecDeque<(u64, Sample)>| {
            let first = samples.partition_point(|(sequence, _)| *sequence <= seen);
            samples.range(first..).map(|(_, sample)| *sample).collect()
        };
        let changed = buffers.records.iter().filter(|stored| stored.sequence > seen);
        NodeHistory {
            now: wall_time(),
            cursor: buffers.cursor,
            events: changed.map(|stored| stored.record.clone()).collect(),
            seconds: new(&buffers.seconds),
            minutes: new(&buffers.minutes),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Buffers> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Buffers {
    fn next_sequence(&mut self) -> u64 {
        self.cursor.sequence += 1;
        self.cursor.sequence
    }

    /// The record of which `event` is a repeat. Changes of state are never repeats, and neither is
    /// an event that follows a new leader, because both would lose their order.
    fn earlier_occurrence(&mut self, at: UnixTime, event: &HistoryEvent) -> Option<&mut Stored> {
        let HistoryEvent::Raft(event) = event else { return None };
        for stored in self.records.iter_mut().rev().take(REPEAT_WINDOW) {
            let HistoryEvent::Raft(earlier) = &stored.record.event else { continue };
            let is_repeat = match (earlier, event) {
                (Event::BecameLeader { .. } | Event::LeaderKnown { .. }, _) => return None,
                (Event::SnapshotTaken { .. }, Event::SnapshotTaken { .. }) => true,
                _ => earlier == event,
            };
            if is_repeat {
                return (at.0.abs_diff(stored.record.last_at.0) < QUIET_US).then_some(stored);
            }
        }
        None
    }
}

fn push<T>(queue: &mut VecDeque<T>, length_max: usize, item: T) {
    if queue.len() == length_max {
        queue.pop_front();
    }
    queue.push_back(item);
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_core::id::{NodeId, Term};

    fn second(number: u64) -> UnixTime {
        UnixTime(number * 1_000_000)
    }

    fn pre_vote() -> HistoryEvent {
        HistoryEvent::Raft(Event::PreVoteStarted { election_term: Term(2) })
    }

    fn elected(term: u64) -> HistoryEvent {
        HistoryEvent::Raft(Event::BecameLeader { term: Term(term) })
    }

    fn summary(history: &NodeHistory) -> Vec<(u64, u64)> {
        history.events.iter().map(|record| (record.id, record.count)).collect()
    }

    #[test]
    fn repeats_share_a_record_until_there_is_a_leader() {
        let history = SharedHistory::default();
        history.add_event(second(0), HistoryEvent::PeerLost { node: NodeId(2) });
        (1..=5_000).for_each(|at| history.add_event(second(at), pre_vote()));
        let first = history.since(None);
        assert_eq!(summary(&first), [(1, 1), (2, 5_000)]);
        assert_eq!((first.events[1].at, first.events[1].last_at), (second(1), second(5_000)));
        assert_eq!(summary(&history.since(Some(first.cursor))), []);
        for event in [pre_vote(), elected(2), pre_vote()] {
            history.add_event(second(5_001), event);
        }
        assert_eq!(summary(&history.since(Some(first.cursor))), [(2, 5_001), (3, 1), (4, 1)]);
    }

    #[test]
    fn endless_elections_keep_their_cause_and_the_latest_events() {
        let history = SharedHistory::default();
        (0..2_000).for_each(|day| history.add_event(second(day * 86_400), elected(day)));
        let (start, cause) = (2_000 * 86_400, HistoryEvent::PeerLost { node: NodeId(2) });
        history.add_event(second(start), cause.clone());
        (1..=10_000).for_each(|term| history.add_event(second(start + term), elected(term)));
        let events = history.since(None).events;
        assert_eq!(events.len(), RECORDS_MAX);
        assert!(events.iter().any(|record| record.event == cause));
        assert_eq!(events[RECORDS_MAX - 1].event, elected(10_000));
    }

    #[test]
    fn samples_are_bounded_and_a_cursor_of_another_process_selects_all() {
        let history = SharedHistory::default();
        let sample = |at| Sample { at: second(at), ..Sample::default() };
        (0..2_000).for_each(|at| history.add_second(sample(at)));
        let cursor = history.since(None).cursor;
        history.add_second(sample(2_000));
        assert_eq!(history.since(Some(cursor)).seconds, [sample(2_000)]);
        let foreign = Cursor { started_at: UnixTime(1), ..cursor };
        assert_eq!(history.since(Some(foreign)).seconds.len(), SECONDS_MAX);
    }
}
