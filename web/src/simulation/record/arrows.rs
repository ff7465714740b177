//! The messages between nodes, which the timeline draws as arrows.

use crate::simulation::message::{MessageKind, classify};
use raft_kv_consensus::internal::ChunkedVec;
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_sim::{Endpoint, Flight, Sim};
use std::time::Duration;

/// The number of messages kept, which take 8 MiB.
const ARROWS_MAX: usize = 100_000;

/// A message between nodes that was delivered or lost.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Arrow {
    /// The step of its arrival.
    pub step: u64,
    /// The message ID.
    pub id: u64,
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// When it was sent.
    pub sent: Instant,
    /// When it arrived, or would have arrived.
    pub arrived: Instant,
    /// The kind of request that it is or replies to.
    pub kind: MessageKind,
    /// For a reply, whether it reports success.
    pub reply: Option<bool>,
    /// The term in the message.
    pub term: Term,
    /// Whether it was lost.
    pub lost: bool,
}

impl Arrow {
    /// The arrow for a message in flight, if it is between nodes. Its `step` is `u64::MAX`.
    pub fn of(sim: &Sim, flight: &Flight) -> Option<Self> {
        let (Endpoint::Node(from), Endpoint::Node(to)) = (flight.from, flight.to) else {
            return None;
        };
        let (kind, reply, term) = classify(sim, flight);
        let (sent, arrived) = (flight.sent_at, flight.arrives_at);
        let lost = flight.lost || sim.is_cut(from, to);
        Some(Self {
            step: u64::MAX,
            id: flight.id,
            from,
            to,
            sent,
            arrived,
            kind,
            reply,
            term,
            lost,
        })
    }
}

/// The newest messages of a run, in order of arrival. Branches share the chunks of their past.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrows {
    arrows: ChunkedVec<Arrow>,
    /// The longest time in flight, which bounds the scan in `between`.
    latency_max: Duration,
    /// The arrival time of the last message that was evicted.
    evicted_until: Instant,
}

impl Arrows {
    pub(super) fn push(&mut self, arrow: Arrow) {
        self.latency_max = self.latency_max.max(arrow.arrived - arrow.sent);
        self.arrows.push(arrow);
        if self.arrows.len() > ARROWS_MAX
            && let Some(evicted) = self.arrows.take_front(ARROWS_MAX / 100).last()
        {
            self.evicted_until = evicted.arrived;
        }
    }

    /// Drops the messages that arrived after `step`, whose time is `at`.
    pub(super) fn truncate(&mut self, step: u64, at: Instant) {
        self.evicted_until = self.evicted_until.min(at);
        self.arrows.truncate(self.arrows.partition_point(|arrow| arrow.step <= step));
    }

    pub(super) fn between(&self, from: Instant, until: Instant) -> impl Iterator<Item = &Arrow> {
        let latest_arrival = until + self.latency_max;
        self.arrows
            .iter_from(self.count_before(from))
            .take_while(move |arrow| arrow.arrived <= latest_arrival)
            .filter(move |arrow| arrow.sent <= until)
    }

    pub(super) fn evicted_until(&self) -> Instant {
        self.evicted_until
    }

    fn count_before(&self, at: Instant) -> usize {
        self.arrows.partition_point(|arrow| arrow.arrived < at)
    }
}
