//! Delays requests by up to 1 ms to form larger batches, which raises throughput.
//!
//! Without it, closed-loop clients split into alternating groups: one sends its next requests while
//! the other's are in flight. Each group then pays for its own round of messages and its own fsync.
//! A backlog is released in fair order.

use crate::inbox::Responder;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_protocol::time::Instant;
use raft_kv_store::fair::FairQueue;
use std::time::Duration;

/// The longest that a request is delayed. Timers have no finer resolution.
const BATCH_DELAY_MAX: Duration = Duration::from_millis(1);

/// The target batch size. Larger batches gain nothing: while the followers and the disks work on
/// this many requests, the leader can prepare the next batch.
const BATCH_SIZE: usize = 512;

/// A batch also ends once its requests are charged this much, because checking and copying them
/// delays heartbeats.
const BATCH_BYTES_MAX: usize = 8 << 20;

/// Requests from one caller.
type ClientRequests = (Vec<(Request, Responder)>, Caller);

/// Holds requests back until those in flight have completed and their clients have sent the next
/// ones. A request that needs no quorum is delayed only if it is queued with one that does.
#[derive(Debug, Default)]
pub(super) struct Batcher {
    /// The requests with the bytes that they are charged, by their order of arrival.
    queue: FairQueue<u64, (ClientRequests, usize)>,
    arrivals: u64,
    /// The number of requests in `queue`.
    count: usize,
    /// Whether any queued request needs a round of messages.
    needs_quorum: bool,
    /// When the queue last became non-empty.
    queued_at: Instant,
    /// The number of requests released to the replica that have no response yet.
    in_flight: usize,
    /// The number of follow-up requests expected: responses not yet followed by a new request.
    expected: usize,
    last_response_at: Instant,
}

impl Batcher {
    /// Queues a client's requests.
    pub(super) fn add(&mut self, now: Instant, requests: ClientRequests) {
        if self.queue.is_empty() {
            self.queued_at = now;
        }
        self.count += requests.0.len();
        self.needs_quorum |= requests.0.iter().any(|(request, _)| needs_quorum(request));
        self.expected = if now <= self.last_response_at + BATCH_DELAY_MAX {
            self.expected.saturating_sub(requests.0.len())
        } else {
            // The last responses are too old to expect follow-up requests.
            0
        };
        let charges = || requests.0.iter().filter_map(|(_, responder)| Some(responder.payer()?.0));
        let flow = charges().next().map(|charge| charge.account().flow()).unwrap_or_default();
        let bytes = charges().map(|charge| charge.bytes()).sum();
        self.arrivals += 1;
        self.queue.push(self.arrivals, flow, bytes, (requests, bytes));
    }

    /// When [`Self::take`] will next release requests. [`Instant::MAX`] if none are queued.
    pub(super) fn deadline(&self) -> Instant {
        if self.queue.is_empty() {
            Instant::MAX
        } else if self.is_worth_waiting() {
            self.queued_at + BATCH_DELAY_MAX
        } else {
            self.queued_at
        }
    }

    /// Whether more requests are expected that would fit into this batch.
    fn is_worth_waiting(&self) -> bool {
        self.needs_quorum
            && (self.in_flight > 0 || self.expected > 0)
            && self.count + self.in_flight < BATCH_SIZE
    }

    /// Releases the next batch. Returns nothing before the deadline.
    pub(super) fn take(&mut self, now: Instant) -> Vec<ClientRequests> {
        if now < self.deadline() {
            return Vec::new();
        }
        if self.is_worth_waiting() {
            // The wait timed out: a response is slow or a client is done. Do not wait for them
            // again.
            (self.in_flight, self.expected) = (0, 0);
        }
        let mut taken = Vec::new();
        let mut count = 0;
        let mut bytes = 0;
        while count < BATCH_SIZE
            && bytes < BATCH_BYTES_MAX
            && let Some((_, (requests, charged))) = self.queue.pop()
        {
            count += requests.0.len();
            bytes += charged;
            taken.push(requests);
        }
        self.count -= count;
        self.in_flight += count;
        self.needs_quorum &= !self.queue.is_empty();
        taken
    }

    /// Records that `count` responses were sent.
    pub(super) fn on_responses(&mut self, now: Instant, count: usize) {
        self.in_flight = self.in_flight.saturating_sub(count);
        self.expected += count;
        self.last_response_at = now;
    }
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

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::api::{Condition, Write};
    use tokio::sync::oneshot;

    fn repeat(request: &Request, count: u64) -> ClientRequests {
        let copy = |_| (request.clone(), Responder::Attempt(oneshot::channel().0));
        ((0..count).map(copy).collect(), Caller::Anonymous)
    }

    fn writes(count: u64) -> ClientRequests {
        let write = Write::delete("k".into(), Condition::default());
        let request = Request::Write { session: None, write, count_replicas: false };
        repeat(&request, count)
    }

    /// A batcher with `count` requests in flight.
    fn with_in_flight(count: u64) -> (Batcher, Instant) {
        let mut batcher = Batcher::default();
        let now = Instant(1_000_000);
        batcher.add(now, writes(count));
        assert_eq!(released(&mut batcher, now), count as usize);
        (batcher, now)
    }

    fn released(batcher: &mut Batcher, now: Instant) -> usize {
        batcher.take(now).iter().map(|(requests, ..)| requests.len()).sum()
    }

    #[test]
    fn single_client_is_never_delayed() {
        let mut batcher = Batcher::default();
        let mut now = Instant(1_000_000);
        for pause in [0, 100, 5_000] {
            now = now + Duration::from_micros(pause);
            batcher.add(now, writes(1));
            assert_eq!(released(&mut batcher, now), 1);
            batcher.on_responses(now, 1);
        }
    }

    #[test]
    fn two_groups_merge_into_one_batch() {
        let (mut batcher, now) = with_in_flight(30);
        batcher.add(now, writes(20));
        assert_eq!(released(&mut batcher, now), 0, "other requests are in flight");
        batcher.on_responses(now, 30);
        assert_eq!(released(&mut batcher, now), 0, "follow-up requests are expected");
        batcher.add(now, writes(29));
        assert_eq!(released(&mut batcher, now), 0);
        batcher.add(now, writes(1));
        assert_eq!(released(&mut batcher, now), 50);
    }

    #[test]
    fn delay_is_bounded_and_not_repeated_for_a_slow_request() {
        let (mut batcher, now) = with_in_flight(1);
        assert_eq!(batcher.deadline(), Instant::MAX);
        batcher.add(now, writes(1));
        assert_eq!((released(&mut batcher, now), batcher.deadline()), (0, now + BATCH_DELAY_MAX));
        let later = now + BATCH_DELAY_MAX;
        assert_eq!(released(&mut batcher, later), 1);
        batcher.on_responses(later, 1);
        batcher.add(later, writes(1));
        assert_eq!(released(&mut batcher, later), 1, "the first request is no longer waited for");
    }

    #[test]
    fn local_request_is_delayed_only_behind_others() {
        let (mut batcher, now) = with_in_flight(1);
        let status = || repeat(&Request::Status, 1);
        batcher.add(now, status());
        assert_eq!(released(&mut batcher, now), 1);
        batcher.add(now, writes(1));
        batcher.add(now, status());
        assert_eq!(released(&mut batcher, now), 0);
    }

    #[test]
    fn large_backlog_is_released_at_once_in_batches() {
        let (mut batcher, now) = with_in_flight(500);
        for _ in 0..40 {
            batcher.add(now, writes(16));
        }
        assert!(batcher.deadline() <= now);
        assert_eq!((released(&mut batcher, now), released(&mut batcher, now)), (512, 128));
        assert_eq!(batcher.deadline(), Instant::MAX);
    }
}
