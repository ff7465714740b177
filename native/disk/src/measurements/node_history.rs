//! The bounded buffers behind a node's [history](raft_kv_protocol::telemetry::node_history).
//!
//! Two rules keep a long outage from pushing out its cause. Repeats of an event share one record.
//! And when the buffer is full, the records that began an incident outlive those that followed.
//! The samples around those records are kept too.

use raft_kv_consensus::Event;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::id::Term;
use raft_kv_protocol::telemetry::node_history::{
    Cursor, FAILOVER_WINDOW, FSYNC_SAMPLES_MIN, INCIDENT_WINDOW, Latency, NodeEvent, NodeHistory,
    Recent, Record, Sample,
};
use raft_kv_protocol::time::UnixTime;
use std::collections::VecDeque;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The maximum number of records. A failover takes about ten.
const RECORDS_MAX: usize = 1_024;

/// The number of samples per second that are kept.
const SECONDS_MAX: usize = 10 * 60;

/// The number of older samples per second that are kept: enough for 20 incidents.
const INCIDENT_SECONDS_MAX: usize = 2_400;

/// How far before and after an event of an incident those samples reach.
const INCIDENT_MARGIN_US: u64 = 60_000_000;

/// A disk is judged by at most this many samples, of at most this age.
const FSYNC_SAMPLES_MAX: usize = 60;
const FSYNC_WINDOW: Duration = Duration::from_mins(5);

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
pub struct SharedNodeHistory(Mutex<Buffers>);

#[derive(Debug, Default)]
struct Buffers {
    cursor: Cursor,
    records: VecDeque<Stored>,
    /// The number of records in the current incident.
    incident_records: usize,
    /// The samples, each with its sequence number.
    seconds: VecDeque<(u64, Sample)>,
    incident_seconds: VecDeque<(u64, Sample)>,
    minutes: VecDeque<(u64, Sample)>,
}

#[derive(Debug)]
struct Stored {
    record: Record,
    /// The sequence number of the record's last change.
    sequence: u64,
    begins_incident: bool,
}

impl Default for SharedNodeHistory {
    fn default() -> Self {
        let cursor = Cursor { started_at: wall_time(), sequence: 0 };
        Self(Mutex::new(Buffers { cursor, ..Buffers::default() }))
    }
}

impl SharedNodeHistory {
    /// When the node started.
    pub fn started_at(&self) -> UnixTime {
        self.lock().cursor.started_at
    }

    /// Records an event.
    pub fn add_event(&self, at: UnixTime, event: NodeEvent) {
        let mut buffers = self.lock();
        let record = match buffers.earlier_occurrence(at, &event) {
            Some(earlier) => {
                Record { last_at: at, count: earlier.count.saturating_add(1), event, ..*earlier }
            }
            None => {
                let id = buffers.records.back().map_or(1, |last| last.record.id.saturating_add(1));
                Record { id, at, last_at: at, count: 1, event }
            }
        };
        buffers.put(record);
    }

    /// Records the sample of a second.
    pub fn add_second(&self, sample: Sample) {
        let mut buffers = self.lock();
        let sequence = buffers.next_sequence();
        if let Some(old) = push(&mut buffers.seconds, SECONDS_MAX, (sequence, sample))
            && buffers.is_near_incident(old.1.at)
        {
            push(&mut buffers.incident_seconds, INCIDENT_SECONDS_MAX, old);
        }
    }

    /// Records the sample of a minute.
    pub fn add_minute(&self, sample: Sample) {
        let mut buffers = self.lock();
        let sequence = buffers.next_sequence();
        push(&mut buffers.minutes, MINUTES_MAX, (sequence, sample));
    }

    /// Takes over the history of earlier processes, from successive results of [`Self::since`].
    /// If the last process has not recorded its stop, records it at the time of the last result.
    /// Returns the cursor before that record.
    pub fn restore(&self, updates: impl IntoIterator<Item = NodeHistory>) -> Cursor {
        let mut ended_at = None;
        for NodeHistory { now, events, seconds, minutes, .. } in updates {
            ended_at = Some(now);
            events.into_iter().for_each(|record| self.lock().put(record));
            seconds.into_iter().for_each(|sample| self.add_second(sample));
            minutes.into_iter().for_each(|sample| self.add_minute(sample));
        }
        let is_stop = |stored: &Stored| matches!(stored.record.event, NodeEvent::Stopped { .. });
        let has_stop = self.lock().records.back().is_some_and(is_stop);
        let cursor = self.lock().cursor;
        if let Some(at) = ended_at.filter(|_| !has_stop) {
            self.add_event(at, NodeEvent::Stopped { is_clean: false });
        }
        cursor
    }

    /// Summarizes the minutes before `now`.
    pub fn recent(&self, now: UnixTime) -> Recent {
        let buffers = self.lock();
        let (fsync, failovers) = (buffers.recent_fsyncs(now), buffers.recent_failovers(now));
        let mut recent = Recent { fsync, failovers, ..Recent::default() };
        for Stored { record: Record { at, event, .. }, .. } in &buffers.records {
            match *event {
                _ if now - *at > INCIDENT_WINDOW => {}
                NodeEvent::Stopped { is_clean: false } => {
                    recent.crashes += u64::from(now - *at <= FAILOVER_WINDOW);
                }
                NodeEvent::MassDelete(delete) => {
                    let both = recent.mass_delete.into_iter().chain([(*at, delete)]);
                    recent.mass_delete = both.max_by_key(|(_, delete)| delete.lost);
                }
                NodeEvent::Restored => recent.restored_at = Some(*at),
                _ => {}
            }
        }
        recent
    }

    /// Returns what is new or has changed since `cursor`, or everything if there is none.
    pub fn since(&self, cursor: Option<Cursor>) -> NodeHistory {
        let buffers = self.lock();
        let cursor = cursor.filter(|cursor| cursor.started_at == buffers.cursor.started_at);
        let seen = cursor.map_or(0, |cursor| cursor.sequence);
        let new = |samples: &VecDeque<(u64, Sample)>| {
            let first = samples.partition_point(|(sequence, _)| *sequence <= seen);
            samples.range(first..).map(|(_, sample)| *sample).collect::<Vec<Sample>>()
        };
        let changed = buffers.records.iter().filter(|stored| stored.sequence > seen);
        NodeHistory {
            now: wall_time(),
            cursor: buffers.cursor,
            events: changed.map(|stored| stored.record.clone()).collect(),
            seconds: [new(&buffers.incident_seconds), new(&buffers.seconds)].concat(),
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

    /// Appends a record, or replaces the one with its ID.
    fn put(&mut self, record: Record) {
        let sequence = self.next_sequence();
        match self.records.binary_search_by_key(&record.id, |stored| stored.record.id) {
            Ok(index) => {
                let stored = &mut self.records[index];
                (stored.record, stored.sequence) = (record, sequence);
                return;
            }
            Err(index) if index < self.records.len() => return,
            Err(_) => {}
        }
        let last = self.records.back().map(|stored| stored.record.at);
        let is_same_incident = last.is_some_and(|last| record.at.0.abs_diff(last.0) < QUIET_US);
        self.incident_records = if is_same_incident { self.incident_records + 1 } else { 1 };
        // Without its stops and starts, a history would hide outages.
        let begins_incident = self.incident_records <= CAUSE_RECORDS
            || matches!(record.event, NodeEvent::Started { .. } | NodeEvent::Stopped { .. });
        if self.records.len() == RECORDS_MAX {
            // The newer half always stays, so that old incidents cannot crowd out a new one.
            let mut older = self.records.iter().take(RECORDS_MAX / 2);
            let evicted = older.position(|stored| !stored.begins_incident).unwrap_or(0);
            self.records.remove(evicted);
        }
        self.records.push_back(Stored { record, sequence, begins_incident });
    }

    fn is_near_incident(&self, at: UnixTime) -> bool {
        self.records.iter().any(|Stored { record, begins_incident, .. }| {
            *begins_incident
                && record.at.0.abs_diff(at.0) <= INCIDENT_MARGIN_US
                && !matches!(record.event, NodeEvent::Raft(Event::SnapshotTaken { .. }))
        })
    }

    /// Only this process's samples count, because a restart may have brought a new disk.
    fn recent_fsyncs(&self, now: UnixTime) -> Option<Latency> {
        let recent = (now - FSYNC_WINDOW).max(self.cursor.started_at)..=now;
        let samples = self.seconds.iter().rev().take_while(|(_, it)| it.at >= *recent.start());
        let latencies = samples.filter_map(|(_, it)| it.fsync.filter(|_| recent.contains(&it.at)));
        let (mut medians, mut tails): (Vec<u64>, Vec<u64>) =
            latencies.take(FSYNC_SAMPLES_MAX).map(|it| (it.p50_us, it.p99_us)).unzip();
        medians.sort_unstable();
        tails.sort_unstable();
        Some(Latency {
            count: medians.len() as u64,
            p50_us: medians[medians.len().checked_sub(1)? / 2],
            p99_us: tails[tails.len().saturating_sub(FSYNC_SAMPLES_MIN as usize)],
        })
    }

    fn recent_failovers(&self, now: UnixTime) -> Vec<Term> {
        let (mut terms, mut lost) = (Vec::new(), None);
        for Stored { record, .. } in &self.records {
            match record.event {
                _ if record.at < now - FAILOVER_WINDOW => {}
                NodeEvent::LeaderLost { term, .. } => lost = Some(term),
                NodeEvent::Raft(Event::BecameLeader { term } | Event::LeaderKnown { term, .. }) => {
                    terms.extend(lost.take().filter(|lost| *lost < term));
                }
                _ => {}
            }
        }
        terms
    }

    /// The record of which `event` is a repeat. Changes of state are never repeats, and neither is
    /// an event that follows a new leader or a restart, because they would lose their order.
    fn earlier_occurrence(&self, at: UnixTime, event: &NodeEvent) -> Option<&Record> {
        let NodeEvent::Raft(event) = event else { return None };
        for Stored { record, .. } in self.records.iter().rev().take(REPEAT_WINDOW) {
            let earlier = match &record.event {
                NodeEvent::Raft(earlier) => earlier,
                NodeEvent::Started { .. } => return None,
                _ => continue,
            };
            let is_repeat = match (earlier, event) {
                (Event::BecameLeader { .. } | Event::LeaderKnown { .. }, _) => return None,
                (Event::SnapshotTaken { .. }, Event::SnapshotTaken { .. }) => true,
                _ => earlier == event,
            };
            if is_repeat {
                return (at.0.abs_diff(record.last_at.0) < QUIET_US).then_some(record);
            }
        }
        None
    }
}

/// Appends `item`, and returns the oldest one if that had to make room.
fn push<T>(queue: &mut VecDeque<T>, length_max: usize, item: T) -> Option<T> {
    let evicted = (queue.len() == length_max).then(|| queue.pop_front()).flatten();
    queue.push_back(item);
    evicted
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::id::NodeId;

    fn second(number: u64) -> UnixTime {
        UnixTime(number * 1_000_000)
    }

    fn pre_vote() -> NodeEvent {
        NodeEvent::Raft(Event::PreVoteStarted { election_term: Term(2) })
    }

    fn elected(term: u64) -> NodeEvent {
        NodeEvent::Raft(Event::BecameLeader { term: Term(term) })
    }

    fn summary(history: &NodeHistory) -> Vec<(u64, u64)> {
        history.events.iter().map(|record| (record.id, record.count)).collect()
    }

    #[test]
    fn repeats_share_a_record_until_there_is_a_leader() {
        let history = SharedNodeHistory::default();
        history.add_event(second(0), NodeEvent::PeerLost { node: NodeId(2) });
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
        let history = SharedNodeHistory::default();
        (0..2_000).for_each(|day| history.add_event(second(day * 86_400), elected(day)));
        let (start, cause) = (2_000 * 86_400, NodeEvent::PeerLost { node: NodeId(2) });
        history.add_event(second(start), cause.clone());
        (1..=10_000).for_each(|term| history.add_event(second(start + term), elected(term)));
        let events = history.since(None).events;
        assert_eq!(events.len(), RECORDS_MAX);
        assert!(events.iter().any(|record| record.event == cause));
        assert_eq!(events[RECORDS_MAX - 1].event, elected(10_000));
    }

    #[test]
    fn samples_are_bounded_and_a_cursor_of_another_process_selects_all() {
        let history = SharedNodeHistory::default();
        let sample = |at| Sample { at: second(at), ..Sample::default() };
        (0..2_000).for_each(|at| history.add_second(sample(at)));
        let cursor = history.since(None).cursor;
        history.add_second(sample(2_000));
        assert_eq!(history.since(Some(cursor)).seconds, [sample(2_000)]);
        let foreign = Cursor { started_at: UnixTime(1), ..cursor };
        assert_eq!(history.since(Some(foreign)).seconds.len(), SECONDS_MAX);
    }

    #[test]
    fn seconds_around_an_incident_are_kept_and_restored() {
        let history = SharedNodeHistory::default();
        for at in 0..5_000 {
            if at == 1_000 {
                history.add_event(second(at), NodeEvent::PeerLost { node: NodeId(2) });
            }
            history.add_second(Sample { at: second(at), ..Sample::default() });
        }
        let all = history.since(None);
        let expected: Vec<UnixTime> = (940..=1_060).chain(4_400..5_000).map(second).collect();
        assert_eq!(all.seconds.iter().map(|it| it.at).collect::<Vec<_>>(), expected);
        let restored = SharedNodeHistory::default();
        restored.restore([all.clone()]);
        let restored = restored.since(None);
        assert_eq!((restored.seconds, &restored.events[0]), (all.seconds, &all.events[0]));
        let Record { at, event, .. } = &restored.events[1];
        assert_eq!((*at, event), (all.now, &NodeEvent::Stopped { is_clean: false }));
    }

    #[test]
    fn recent_summary_ignores_transfers_and_single_slow_fsyncs() {
        let history = SharedNodeHistory::default();
        let start = history.started_at().0 / 1_000_000 + 1;
        let lost =
            |term| NodeEvent::LeaderLost { leader: NodeId(2), term: Term(term), silent_ms: 1 };
        for event in [elected(1), elected(2), lost(2), elected(3), lost(3)] {
            history.add_event(second(start), event);
        }
        for (at, ms) in (start..).zip([900, 1, 2, 3, 800]) {
            let fsync = Some(Latency { count: 1, p50_us: ms, p99_us: ms });
            history.add_second(Sample { at: second(at), fsync, ..Sample::default() });
        }
        let fsync = Some(Latency { count: 5, p50_us: 3, p99_us: 3 });
        for is_clean in [false, true] {
            history.add_event(second(start), NodeEvent::Stopped { is_clean });
        }
        let expected = Recent { fsync, failovers: vec![Term(2)], crashes: 1, ..Recent::default() };
        assert_eq!(history.recent(second(start + 9)), expected);
        assert_eq!(history.recent(second(start + 1_000)), Recent::default());
    }
}
