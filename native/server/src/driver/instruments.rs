//! Derives the node's [metrics](crate::metrics) and history from what the driver sees.

use crate::metrics::Metrics;
use crate::metrics::requests::{Outcome, RequestKind};
use raft_kv_consensus::{Event, Raft, RoleName};
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Term};
use raft_kv_protocol::request::{Response, Status};
use raft_kv_protocol::telemetry::mass_delete::{MassDelete, MassDeletes};
use raft_kv_protocol::telemetry::node_history::{Alarm, NodeEvent, Sample};
use raft_kv_protocol::time::{Instant, UnixTime};
use raft_kv_system::histogram::Counts;
use raft_kv_system::throttle::Throttle;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tracing::{info, warn};

/// How often peers and alarms are polled. It is below the default election timeout, so that a lost
/// connection is recorded before the election that it causes.
const POLL_INTERVAL_US: u64 = 100_000;

const SECOND_US: u64 = 1_000_000;

/// The driver's side of the measurements.
#[derive(Debug)]
pub(super) struct Instruments {
    metrics: Arc<Metrics>,
    /// The minimum election timeout. Shorter silences and stalls are not recorded.
    election_timeout: Duration,
    next_poll: Instant,
    /// The number of requests served, by [`RequestKind`].
    served: [u64; 3],
    /// Published with each poll, so that a write costs no atomic operation.
    writes_pending: u64,
    second: Interval,
    minute: Interval,
    alarms: [bool; Alarm::ALL.len()],
    mass_deletes: MassDeletes,
    stall_warnings: Throttle,
    fsync_warnings: Throttle,
    /// A leader's uncommitted batches: the index before each, its last index, and when it was
    /// appended. The replica bounds the uncommitted entries.
    uncommitted: VecDeque<(Index, Index, Instant)>,
    last_index: Index,
    /// The latest term in which a leader was known.
    leader_term: Option<Term>,
    /// The leader that this node follows, and its term.
    following: Option<(NodeId, Term)>,
    /// The start of the last silence of a leader that has been recorded.
    lost_since: Option<Instant>,
    /// The latest term that was seen to commit, and when its leader was last seen at work.
    progress: Option<(Term, Instant)>,
}

/// The totals at the start of a sample's interval.
#[derive(Debug)]
struct Interval {
    length_us: u64,
    /// The wall time divided by the length. All nodes therefore end their intervals together.
    number: u64,
    started_at: Instant,
    served: [u64; 3],
    commits: Counts,
    fsyncs: Counts,
}

impl Instruments {
    /// Creates the instruments of a node that starts now, and records the start.
    pub(super) fn new(
        metrics: Arc<Metrics>,
        raft: &Raft,
        election_timeout: Duration,
        now: Instant,
    ) -> Self {
        let wall = wall_time();
        let version = metrics.settings.version.clone();
        metrics.history.add_event(wall, NodeEvent::Started { version, term: raft.term() });
        // Only a restore makes a snapshot before the cluster's first leader has named it.
        let is_new = raft.configuration().cluster_incarnation == Incarnation::UNKNOWN;
        if is_new && raft.snapshot_last().index > Index(0) {
            metrics.history.add_event(wall, NodeEvent::Restored);
        }
        Self {
            election_timeout,
            next_poll: now,
            served: [0; 3],
            writes_pending: 0,
            second: Interval::start(SECOND_US, wall, now, [0; 3], &metrics),
            minute: Interval::start(60 * SECOND_US, wall, now, [0; 3], &metrics),
            alarms: Default::default(),
            mass_deletes: MassDeletes::default(),
            stall_warnings: Throttle::new(),
            fsync_warnings: Throttle::new(),
            uncommitted: VecDeque::new(),
            last_index: raft.log().last_index(),
            leader_term: None,
            following: None,
            lost_since: None,
            progress: None,
            metrics,
        }
    }

    /// When [`Self::poll`] is due.
    pub(super) fn deadline(&self) -> Instant {
        self.next_poll
    }

    /// Counts a request that the replica has been given.
    pub(super) fn on_request(&mut self, kind: RequestKind) {
        self.writes_pending += u64::from(matches!(kind, RequestKind::Write));
    }

    /// Counts a request whose client has left.
    pub(super) fn on_abandoned(&mut self, kind: RequestKind) {
        self.on_response(kind, &Err(Error::OutcomeUnknown));
    }

    /// Counts reads that other threads have served.
    pub(super) fn on_shared_reads(&mut self, count: u64) {
        self.served[RequestKind::Read as usize] += count;
    }

    /// Counts a response to a client.
    pub(super) fn on_response(&mut self, kind: RequestKind, response: &Response) {
        let was_executed =
            matches!(response, Ok(_) | Err(Error::NotFound | Error::ConditionFailed { .. }));
        self.served[kind as usize] += u64::from(was_executed);
        if matches!(kind, RequestKind::Write) {
            self.writes_pending -= 1;
            let is_over_quota = matches!(response, Err(Error::QuotaExceeded { .. }));
            if Outcome::of(response) == Outcome::Failed && !is_over_quota {
                self.metrics.writes_failed.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Records the success of `count` writes.
    pub(super) fn on_written(&mut self, count: usize) {
        self.served[RequestKind::Write as usize] += count as u64;
        self.writes_pending -= count as u64;
    }

    /// Records the events of one batch of effects, and the state after them.
    pub(super) fn on_effects(&mut self, now: Instant, events: &[Event], raft: &Raft) {
        events.iter().for_each(|event| self.on_event(now, event, raft));
        let is_leader = raft.role_name() == RoleName::Leader;
        self.time_commits(now, is_leader, raft);
        if let Some((term, at)) = &mut self.progress
            && *term == raft.term()
            && raft.leader().is_some()
        {
            if !is_leader {
                *at = raft.inspect().leader_heard_at();
            } else if self.uncommitted.is_empty() {
                *at = now;
            }
        }
    }

    fn on_event(&mut self, now: Instant, event: &Event, raft: &Raft) {
        let count = |counter: &AtomicU64| counter.fetch_add(1, Ordering::Relaxed);
        match *event {
            // The commits of earlier terms say nothing about the current leader.
            Event::Committed { to } if to.term != raft.term() => return,
            Event::Committed { to } => {
                if let Some((term, at)) = self.progress.replace((to.term, now))
                    && term < to.term
                {
                    let paused_ms = (now - at).as_millis() as u64;
                    self.record(NodeEvent::CommitsResumed { term: to.term, paused_ms });
                }
                return;
            }
            // Recorded as an alarm.
            Event::DiskFull { .. } => return,
            Event::PreVoteStarted { .. } | Event::VoteGranted { pre_vote: true, .. } => {
                let heard_at = raft.inspect().leader_heard_at();
                if let Some((leader, term)) = self.following
                    && self.lost_since.replace(heard_at) != Some(heard_at)
                {
                    let silent_ms = (now - heard_at).as_millis() as u64;
                    self.record(NodeEvent::LeaderLost { leader, term, silent_ms });
                }
            }
            Event::ElectionStarted { .. } => {
                self.following = None;
                count(&self.metrics.elections);
            }
            Event::BecameLeader { term } => self.on_leader_known(term),
            Event::LeaderKnown { leader, term, .. } => {
                self.following = Some((leader, term));
                self.on_leader_known(term);
            }
            Event::SnapshotTaken { .. } => _ = count(&self.metrics.snapshots_taken),
            Event::SnapshotInstalled { .. } => _ = count(&self.metrics.snapshots_installed),
            _ => {}
        }
        self.record(NodeEvent::Raft(event.clone()));
    }

    fn on_leader_known(&mut self, term: Term) {
        if self.leader_term.replace(term).is_some_and(|earlier| earlier < term) {
            self.metrics.leader_changes.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Measures the commit latency per batch of entries, so that an entry costs nothing.
    fn time_commits(&mut self, now: Instant, is_leader: bool, raft: &Raft) {
        let last = raft.log().last_index();
        let commit = raft.commit_index();
        let before = std::mem::replace(&mut self.last_index, last);
        if !is_leader {
            self.uncommitted.clear();
            return;
        }
        if last > before {
            self.uncommitted.push_back((before, last, now));
        }
        while let Some((before, last, appended_at)) = self.uncommitted.front_mut()
            && *before < commit
        {
            let committed = commit.min(*last);
            self.metrics.commits.record(now - *appended_at, committed.0 - before.0);
            *before = committed;
            if committed == *last {
                self.uncommitted.pop_front();
            }
        }
    }

    /// Records the changes of peers and alarms, and the samples whose intervals have ended.
    pub(super) fn poll(&mut self, now: Instant, status: &Status) {
        let late = now - self.next_poll;
        if late >= self.election_timeout {
            self.record(NodeEvent::Stalled { duration_ms: late.as_millis() as u64 });
            if self.stall_warnings.allows() {
                let ms = late.as_millis();
                warn!("this node has not run for {ms} ms; check its CPU limit, load and swapping");
            }
        }
        if status.role != RoleName::Leader || !status.not_ready.is_empty() {
            self.mass_deletes = MassDeletes::default();
        } else if let Some(it) = self.mass_deletes.sample(now, status.store.revision, status.keys) {
            info!("{it}; if that was a mistake, find it with {}", MassDelete::COMMAND);
            self.record(NodeEvent::MassDelete(it));
        }
        let wall = wall_time();
        self.next_poll = now + Duration::from_micros(POLL_INTERVAL_US - wall.0 % POLL_INTERVAL_US);
        let Metrics { peers, history, writes_pending, .. } = &*self.metrics;
        writes_pending.store(self.writes_pending, Ordering::Relaxed);
        for change in peers.poll(status, self.election_timeout, std::time::Instant::now()) {
            history.add_event(wall, change);
        }
        for (alarm, was_raised) in Alarm::ALL.into_iter().zip(&mut self.alarms) {
            let is_raised = alarm.is_raised(status);
            if std::mem::replace(was_raised, is_raised) != is_raised {
                history.add_event(wall, NodeEvent::Alarm { alarm, is_raised });
                match (alarm, is_raised) {
                    (Alarm::DiskHung, true) => {
                        warn!("the disk does not complete a write or a read; check the device");
                    }
                    (Alarm::DiskHung, false) => info!("the disk completes writes and reads again"),
                    (Alarm::Slow, true) => warn!(
                        "this node waits for its storage much longer than another member, and \
                         leaves the clients to the others; check its disk and its CPU"
                    ),
                    (Alarm::Slow, false) => info!("this node is no longer slower than the others"),
                    _ => {}
                }
            }
        }
        if let Some(sample) = self.second.end(wall, now, self.served, &self.metrics, status) {
            history.add_second(sample);
            let slowest = Duration::from_micros(sample.fsync.unwrap_or_default().p99_us);
            if slowest >= self.election_timeout && self.fsync_warnings.allows() {
                let ms = slowest.as_millis();
                warn!("an fsync has taken about {ms} ms; give the data directory a faster disk");
            }
        }
        if let Some(sample) = self.minute.end(wall, now, self.served, &self.metrics, status) {
            history.add_minute(sample);
        }
    }

    fn record(&self, event: NodeEvent) {
        self.metrics.history.add_event(wall_time(), event);
    }
}

impl Interval {
    fn start(
        length_us: u64,
        wall: UnixTime,
        now: Instant,
        served: [u64; 3],
        metrics: &Metrics,
    ) -> Self {
        let commits = metrics.commits.counts();
        let fsyncs = metrics.fsyncs.log.counts();
        Self { length_us, number: wall.0 / length_us, started_at: now, served, commits, fsyncs }
    }

    /// If the interval is over, returns its sample and starts the next one.
    fn end(
        &mut self,
        wall: UnixTime,
        now: Instant,
        served: [u64; 3],
        metrics: &Metrics,
        status: &Status,
    ) -> Option<Sample> {
        if wall.0 / self.length_us == self.number {
            return None;
        }
        let next = Self::start(self.length_us, wall, now, served, metrics);
        let ended = std::mem::replace(self, next);
        let count = |kind: RequestKind| served[kind as usize] - ended.served[kind as usize];
        Some(Sample {
            at: UnixTime(self.number * self.length_us),
            duration_ms: (now - ended.started_at).as_millis() as u64,
            writes: count(RequestKind::Write),
            reads: count(RequestKind::Read),
            commit: self.commits.latency_since(&ended.commits),
            fsync: self.fsyncs.latency_since(&ended.fsyncs),
            commit_index: status.commit_index,
            keys: status.keys,
            store_bytes: status.store.bytes,
            used_bytes: status.store.nearest_used_bytes(),
            limit: status.store.limit_bytes().map(|bytes| (status.store.nearest_limit, bytes)),
        })
    }
}
