//! The messages of a run, in the order of arrival. There are as many as events, so they are kept in
//! pieces which branches of a run share.

use crate::view::build;
use crate::view::scene::MessageKind;
use raft_core::collections::chunked_vec::ChunkedVec;
use raft_core::id::{NodeId, Term};
use raft_core::time::Instant;
use raft_sim::{Endpoint, Flight, Sim};
use std::time::Duration;

/// The most messages kept: as many as there are in about as many events, in 8 MiB.
const ARROWS_MAX: usize = 100_000;

/// A message between nodes that has arrived or was lost.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Arrow {
    /// The step of its arrival.
    pub step: u64,
    /// Its number.
    pub id: u64,
    /// From this node.
    pub from: NodeId,
    /// To this node.
    pub to: NodeId,
    /// When it was sent.
    pub sent: Instant,
    /// When it arrived, or would have.
    pub arrived: Instant,
    /// What it is, or what it answers.
    pub kind: MessageKind,
    /// For an answer, whether it is a yes.
    pub answer: Option<bool>,
    /// The term it speaks in.
    pub term: Term,
    /// Whether it was lost.
    pub lost: bool,
}

/// The newest messages of a run.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrows {
    all: ChunkedVec<Arrow>,
    /// None was under way for longer.
    longest: Duration,
    /// The moment of the last one that was forgotten.
    forgotten: Option<Instant>,
}

impl Arrow {
    /// The message of a flight that is about to end, if it is between nodes.
    pub fn of(sim: &Sim, flight: &Flight) -> Option<Self> {
        let (Endpoint::Node(from), Endpoint::Node(to)) = (flight.from, flight.to) else {
            return None;
        };
        let (kind, answer, term) = build::message::kind(sim, flight);
        let (sent, arrived) = (flight.sent_at, flight.arrives_at);
        let lost = flight.lost || sim.is_cut(from, to);
        Some(Self { step: 0, id: flight.id, from, to, sent, arrived, kind, answer, term, lost })
    }
}

impl Arrows {
    pub(super) fn push(&mut self, arrow: Arrow) {
        self.longest = self.longest.max(arrow.arrived - arrow.sent);
        self.all.push(arrow);
        if self.all.len() > ARROWS_MAX {
            self.forgotten =
                self.all.take_front(ARROWS_MAX / 100).last().map(|arrow| arrow.arrived);
        }
    }

    /// Forgets what came after a step, which is at that moment.
    pub(super) fn forget_after(&mut self, step: u64, at: Instant) {
        self.forgotten = self.forgotten.min(Some(at));
        self.all.truncate(self.all.partition_point(|arrow| arrow.step <= step));
    }

    pub(super) fn between(&self, from: Instant, until: Instant) -> impl Iterator<Item = &Arrow> {
        let latest = until + self.longest;
        let arrows =
            self.all.iter_from(self.before(from)).take_while(move |arrow| arrow.arrived <= latest);
        arrows.filter(move |arrow| arrow.sent <= until)
    }

    pub(super) fn density(&self, parts: usize, end: Instant) -> (Vec<u32>, Instant) {
        let (mut density, mut counted) = (Vec::new(), 0);
        for part in 1..=parts as u64 {
            let until = self.before(Instant(((end.0 + 1) * part).div_ceil(parts as u64)));
            density.push((until - counted) as u32);
            counted = until;
        }
        (density, self.forgotten.unwrap_or_default())
    }

    /// How many arrived before a moment.
    fn before(&self, at: Instant) -> usize {
        self.all.partition_point(|arrow| arrow.arrived < at)
    }
}
