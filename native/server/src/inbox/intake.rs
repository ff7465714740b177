//! Gathers the requests of all connections into batches for the driver.
//!
//! The driver is woken once for each batch, and not for each request. A batch waits for 1 or 2 ms
//! if more requests are on their way. Otherwise closed-loop clients would split into alternating
//! groups: one sends its next requests while the other's are in flight, and each pays for its own
//! round of messages and its own fsync. A backlog is released in fair order.

use crate::inbox::responder::Responder;
use raft_kv_protocol::api::{Caller, Read};
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_replica::{Checked, ReadView};
use raft_kv_store::fair::FairQueue;
use std::mem::take;
use std::time::{Duration, Instant};

/// How long a batch waits for more requests, and for how long after a response its client's next
/// request is expected. Timers have no finer resolution.
const BATCH_DELAY: Duration = Duration::from_millis(1);

/// If this many requests are expected, the driver sets its timer for their batch in advance. The
/// first of them would otherwise wake it for nothing else.
const EXPECTED_IN_ADVANCE_MIN: usize = 32;

/// The target batch size. Larger batches gain nothing: while the followers and the disks work on
/// this many requests, the leader can prepare the next batch.
const BATCH_SIZE: usize = 512;

/// A batch also ends once its requests are charged this much, because copying them delays
/// heartbeats.
const BATCH_BYTES_MAX: usize = 8 << 20;

/// A request, or a read, on its way to the driver.
#[derive(Debug)]
pub struct Submitted<T = Checked> {
    /// Who has sent it.
    pub caller: Caller,
    /// What it asks for.
    pub request: T,
    /// Where its response goes.
    pub responder: Responder,
}

/// Requests that are handed on together.
#[derive(Debug, Default)]
pub struct Batch {
    /// The requests that the replica must see.
    pub requests: Vec<Submitted>,
    /// The reads that can share a barrier: first those with a single attempt, and then the calls.
    pub reads: [Vec<Submitted<Read>>; 2],
    /// What the `requests` are charged.
    bytes: usize,
    /// How many of all of them [are awaited](is_awaited).
    awaited: usize,
    /// Whether any of those needs a round of messages.
    needs_quorum: bool,
}

impl Batch {
    /// Checks a request, and adds it.
    pub(crate) fn push(&mut self, caller: Caller, request: Request, responder: Responder) {
        let is_awaited = is_awaited(&request);
        self.awaited += usize::from(is_awaited);
        self.needs_quorum |= is_awaited && needs_quorum(&request);
        match ReadView::select(request) {
            Ok(request) => {
                let reads = &mut self.reads[usize::from(responder.is_call())];
                reads.push(Submitted { caller, request, responder });
            }
            Err(request) => {
                self.bytes += responder.charged_bytes();
                self.requests.push(Submitted { caller, request: request.into(), responder });
            }
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.requests.len() + self.reads.iter().map(Vec::len).sum::<usize>()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Moves everything from `other` to the end of this batch.
    fn append(&mut self, other: &mut Self) {
        self.requests.append(&mut other.requests);
        self.reads.iter_mut().zip(&mut other.reads).for_each(|(all, more)| all.append(more));
        self.bytes += take(&mut other.bytes);
        self.awaited += take(&mut other.awaited);
        self.needs_quorum |= take(&mut other.needs_quorum);
    }

    /// All requests, for a driver that steps each of them.
    pub fn into_requests(self) -> impl Iterator<Item = Submitted> {
        self.requests.into_iter().chain(self.reads.into_iter().flatten().map(Submitted::from))
    }
}

impl From<Submitted<Read>> for Submitted {
    fn from(Submitted { caller, request, responder }: Submitted<Read>) -> Self {
        Self { caller, request: Request::from(request).into(), responder }
    }
}

/// Whether others should wait for `request` and for what its client sends next. A renewal is
/// delayed on purpose, and the next one is seconds away.
pub(crate) fn is_awaited(request: &Request) -> bool {
    !matches!(request, Request::Write { write, .. } if write.is_renewal())
}

fn needs_quorum(request: &Request) -> bool {
    match request {
        Request::Write { .. }
        | Request::Change { .. }
        | Request::Transfer { .. }
        | Request::Finalize { .. } => true,
        Request::Read { consistency, .. } => *consistency == Consistency::Linearizable,
        Request::Status | Request::LogExcerpt { .. } => false,
    }
}

/// Holds requests back until those in flight have completed and their clients have sent the next
/// ones. A request that needs no quorum is delayed only if it is queued with one that does.
#[derive(Debug, Default)]
pub(super) struct Intake {
    arrived: Batch,
    /// When the first of them has arrived.
    queued_at: Option<Instant>,
    /// When the wait for more requests ends.
    closes_at: Option<Instant>,
    /// The number of awaited requests that the driver has taken, and that have no response yet.
    in_flight: usize,
    /// The number of follow-up requests expected: responses not yet followed by a new request.
    expected: usize,
    last_response_at: Option<Instant>,
}

impl Intake {
    /// Whether no request is queued, and none that is awaited is in flight.
    pub(super) fn is_idle(&self) -> bool {
        self.queued_at.is_none() && self.in_flight == 0
    }

    /// Queues the requests of `batch`, and leaves that empty.
    pub(super) fn add(&mut self, now: Instant, batch: &mut Batch) {
        self.queued_at.get_or_insert(now);
        self.closes_at.get_or_insert(now + BATCH_DELAY);
        self.expected = if self.last_response_at.is_some_and(|at| now <= at + BATCH_DELAY) {
            self.expected.saturating_sub(batch.awaited)
        } else {
            // The last responses are too old to expect follow-up requests.
            0
        };
        self.arrived.append(batch);
    }

    /// When [`Self::take`] will next release requests, or `None` if it awaits none.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.queued_at.filter(|_| !self.is_worth_waiting()).or(self.closes_at)
    }

    /// Whether more requests are expected that would fit into this batch.
    fn is_worth_waiting(&self) -> bool {
        self.arrived.needs_quorum
            && (self.in_flight > 0 || self.expected > 0)
            && self.arrived.len() + self.in_flight < BATCH_SIZE
    }

    /// Releases all requests, unless that is not due.
    pub(super) fn take(&mut self, now: Instant) -> Option<Batch> {
        self.deadline().filter(|deadline| *deadline <= now)?;
        if self.is_worth_waiting() {
            // The wait timed out: a response is slow or a client is done. Do not wait for them
            // again.
            (self.in_flight, self.expected) = (0, 0);
        }
        (self.queued_at, self.closes_at) = (None, None);
        self.in_flight += self.arrived.awaited;
        Some(take(&mut self.arrived))
    }

    /// Records that `count` awaited requests were abandoned or refused. Nothing follows them.
    pub(super) fn on_dropped(&mut self, count: usize) {
        self.in_flight = self.in_flight.saturating_sub(count);
    }

    /// Records that `count` awaited requests have had their responses.
    pub(super) fn on_responses(&mut self, now: Instant, count: usize) {
        self.in_flight = self.in_flight.saturating_sub(count);
        self.expected += count;
        self.last_response_at = Some(now);
        if count >= EXPECTED_IN_ADVANCE_MIN {
            // The first request may take one delay to arrive, and then waits for another.
            self.closes_at.get_or_insert(now + 2 * BATCH_DELAY);
        }
    }
}

/// The requests that the driver has taken, but that are too many for one turn of its loop.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    queue: FairQueue<u64, Submitted>,
    arrivals: u64,
}

impl Backlog {
    pub(crate) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    /// Replaces the requests of `batch` with those whose turn it is.
    pub(crate) fn limit(&mut self, batch: &mut Batch) {
        if self.is_empty() && batch.requests.len() <= BATCH_SIZE && batch.bytes <= BATCH_BYTES_MAX {
            return;
        }
        for submitted in batch.requests.drain(..) {
            self.arrivals += 1;
            let (flow, bytes) = (submitted.responder.flow(), submitted.responder.charged_bytes());
            self.queue.push(self.arrivals, flow, bytes, submitted);
        }
        batch.bytes = 0;
        while batch.requests.len() < BATCH_SIZE
            && batch.bytes < BATCH_BYTES_MAX
            && let Some((_, submitted)) = self.queue.pop()
        {
            batch.bytes += submitted.responder.charged_bytes();
            batch.requests.push(submitted);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::{Condition, Write};
    use raft_kv_protocol::id::LeaseId;
    use tokio::sync::oneshot;

    fn repeat(request: impl Into<Request>, count: usize) -> Batch {
        let (request, mut batch) = (request.into(), Batch::default());
        for _ in 0..count {
            batch.push(
                Caller::Anonymous,
                request.clone(),
                Responder::Attempt(oneshot::channel().0),
            );
        }
        batch
    }

    fn writes(count: usize) -> Batch {
        repeat(Write::delete("k".into(), Condition::default()), count)
    }

    /// An intake with `count` requests in flight.
    fn with_in_flight(count: usize) -> (Intake, Instant) {
        let (mut intake, now) = (Intake::default(), Instant::now());
        intake.add(now, &mut writes(count));
        assert_eq!(released(&mut intake, now), count);
        (intake, now)
    }

    fn released(intake: &mut Intake, now: Instant) -> usize {
        intake.take(now).map_or(0, |batch| batch.len())
    }

    #[test]
    fn single_client_is_never_delayed_even_beside_renewals() {
        let (mut intake, mut now) = (Intake::default(), Instant::now());
        for pause in [0, 100, 5_000] {
            now += Duration::from_micros(pause);
            intake.add(now, &mut repeat(Write::KeepAlive { id: LeaseId(1) }, 1));
            assert_eq!(released(&mut intake, now), 1);
            assert!(intake.is_idle());
            intake.add(now, &mut writes(1));
            assert_eq!(released(&mut intake, now), 1);
            intake.on_responses(now, 1);
        }
    }

    #[test]
    fn abandoned_requests_are_not_waited_for() {
        let (mut intake, _) = with_in_flight(2 * BATCH_SIZE);
        intake.on_dropped(2 * BATCH_SIZE);
        assert!(intake.is_idle());
    }

    #[test]
    fn two_groups_merge_into_one_batch() {
        let (mut intake, now) = with_in_flight(30);
        intake.add(now, &mut writes(20));
        assert_eq!(released(&mut intake, now), 0, "other requests are in flight");
        intake.on_responses(now, 30);
        assert_eq!(released(&mut intake, now), 0, "follow-up requests are expected");
        intake.add(now, &mut repeat(Read::get("k".into()), 29));
        assert_eq!(released(&mut intake, now), 0);
        intake.add(now, &mut writes(1));
        let batch = intake.take(now).unwrap();
        assert_eq!((batch.requests.len(), batch.reads[0].len()), (21, 29));
    }

    #[test]
    fn delay_is_bounded_and_not_repeated_for_a_slow_request() {
        let (mut intake, now) = with_in_flight(1);
        assert_eq!(intake.deadline(), None);
        intake.add(now, &mut writes(1));
        let later = now + BATCH_DELAY;
        assert_eq!((released(&mut intake, now), intake.deadline()), (0, Some(later)));
        assert_eq!(released(&mut intake, later), 1);
        intake.on_responses(later, 1);
        intake.add(later, &mut writes(1));
        assert_eq!(released(&mut intake, later), 1, "the first request is no longer waited for");
    }

    #[test]
    fn first_of_many_expected_requests_does_not_move_the_deadline() {
        let (mut intake, now) = with_in_flight(64);
        intake.on_responses(now, 64);
        assert_eq!(intake.deadline(), Some(now + 2 * BATCH_DELAY));
        intake.add(now, &mut writes(1));
        assert_eq!(intake.deadline(), Some(now + 2 * BATCH_DELAY));
        intake.add(now, &mut writes(63));
        assert_eq!(released(&mut intake, now), 64);

        intake.on_responses(now, 64);
        let later = now + 2 * BATCH_DELAY;
        assert_eq!((released(&mut intake, later), intake.deadline()), (0, None));
        intake.add(later, &mut writes(1));
        assert_eq!(released(&mut intake, later), 1, "the other clients have stopped");
    }

    #[test]
    fn local_request_is_delayed_only_behind_others() {
        let (mut intake, now) = with_in_flight(1);
        intake.add(now, &mut repeat(Request::Status, 1));
        assert_eq!(released(&mut intake, now), 1);
        intake.add(now, &mut writes(1));
        intake.add(now, &mut repeat(Request::Status, 1));
        assert_eq!(released(&mut intake, now), 0);
    }

    #[test]
    fn large_backlog_is_released_at_once_in_batches() {
        let ((mut intake, now), mut backlog) = (with_in_flight(500), Backlog::default());
        intake.add(now, &mut writes(640));
        let mut batches = [intake.take(now).unwrap(), Batch::default()];
        batches.iter_mut().for_each(|batch| backlog.limit(batch));
        assert_eq!(batches.map(|batch| batch.len()), [512, 128]);
        assert!(backlog.is_empty() && intake.deadline().is_none());
    }
}
