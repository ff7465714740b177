//! Finds the time on which the voters' wall clocks agree. A leader records that in its commands.
//!
//! Each node asks the voters for their clocks every few seconds, and keeps each answer as an
//! *offset* from its own monotonic clock. The majority whose offsets are closest together decides,
//! so one wrong clock has no effect, not even the leader's. Without such a majority, a clock counts
//! if it continues the time that was agreed last. Otherwise the time is unknown.
//!
//! The agreed time can itself jump: if all nodes have the same faulty source, or if there is only
//! one. The times of revisions never decrease, so a jump is believed only once it has lasted. The
//! time is unknown meanwhile.

use crate::state::State;
use raft_kv_protocol::api::UNDO_VERSION;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::time::{CLOCK_TOLERANCE, Instant, UnixTime, micros};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a node asks each voter, and for how long it uses an answer.
const QUESTION_INTERVAL: Duration = Duration::from_secs(2);
const ANSWER_VALIDITY: Duration = Duration::from_secs(6);

/// An answer that takes longer says too little about the time at which it was given.
const ROUND_TRIP_MAX: Duration = Duration::from_secs(1);

/// A node uses its own clock while that is this close to the agreed time, because reading it has
/// no delay.
const OWN_ERROR_MAX: Duration = Duration::from_millis(250);

/// A jump is believed after as long as it is large, and at the latest after this long.
const JUMP_DURATION_MAX: Duration = Duration::from_secs(60);

/// A question about a node's wall clock, or the answer. Variant order is part of the wire format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ClockMessage {
    /// The sender's monotonic clock in microseconds, which identifies the question.
    Question(u64),
    /// The same number, and the wall clock of the node that was asked.
    Answer(u64, UnixTime),
}

/// A wall clock less this node's monotonic clock, in microseconds.
type Offset = i64;

/// What a node knows about the wall clocks of the voters.
#[derive(Clone, Debug, Default)]
pub(crate) struct Clocks {
    /// The driver's latest reading, which is 0 if it has no wall clock, and its offset.
    own: (UnixTime, Offset),
    peers: BTreeMap<NodeId, Peer>,
    /// The offset that was agreed last, and whether it still is.
    agreed: Option<Offset>,
    is_known: bool,
    /// Since when the clocks have agreed on quite another offset.
    jumped_at: Option<Instant>,
    /// The store's revision when a jump was last believed.
    revision_before_jump: Option<Revision>,
    /// When the questions and the agreement are next looked at, as long as the time is known.
    check_at: Instant,
}

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    asked_at: Option<Instant>,
    /// The latest answer, and when it arrived.
    answer: Option<(Offset, Instant)>,
}

fn offset_of(time: UnixTime, now: Instant) -> Offset {
    time.0.wrapping_sub(now.0).cast_signed()
}

fn distance(one: Offset, other: Offset) -> Duration {
    Duration::from_micros(one.abs_diff(other))
}

impl Clocks {
    pub(crate) fn on_own_clock(&mut self, state: &State, time: UnixTime) {
        let offset = offset_of(time, state.now);
        // A step of the clock needs a new decision before the next command gets its time.
        self.is_known &= distance(offset, self.own.1) <= OWN_ERROR_MAX;
        self.own = (time, offset);
    }

    /// Makes the node ask `peer` again, because the question or the answer may have been lost.
    pub(crate) fn on_linked(&mut self, peer: NodeId) {
        if let Some(peer) = self.peers.get_mut(&peer) {
            peer.asked_at = None;
        }
        self.check_at = Instant::default();
    }

    /// Handles a message, and returns the answer to it, if any.
    pub(crate) fn on_message(
        &mut self,
        state: &State,
        from: NodeId,
        message: ClockMessage,
    ) -> Option<ClockMessage> {
        match message {
            ClockMessage::Question(number) => {
                self.has_clock().then_some(ClockMessage::Answer(number, self.own.0))
            }
            ClockMessage::Answer(number, time) => {
                let peer = self.peers.get_mut(&from)?;
                let asked_at = peer.asked_at.filter(|at| at.0 == number)?;
                let round_trip = state.now - asked_at;
                if round_trip <= ROUND_TRIP_MAX {
                    peer.answer = Some((offset_of(time, asked_at + round_trip / 2), state.now));
                    self.check_at = Instant::default();
                }
                None
            }
        }
    }

    /// The questions that are due. Heartbeats wake a node often enough for this.
    pub(crate) fn poll(&mut self, state: &State) -> Vec<(NodeId, ClockMessage)> {
        if !self.has_clock() || (self.is_known && state.now < self.check_at) {
            return Vec::new();
        }
        self.check_at = state.now + QUESTION_INTERVAL / 4;
        self.decide(state);
        let configuration = state.raft.configuration();
        self.peers.retain(|node, _| configuration.members.contains_key(node));
        let mut questions = Vec::new();
        for voter in other_voters(state) {
            let asked_at = &mut self.peers.entry(voter).or_default().asked_at;
            if asked_at.is_none_or(|at| state.now - at >= QUESTION_INTERVAL) {
                *asked_at = Some(state.now);
                questions.push((voter, ClockMessage::Question(state.now.0)));
            }
        }
        questions
    }

    /// The time for a command that this node proposes now.
    pub(crate) fn time_for_command(&mut self, state: &State) -> UnixTime {
        if !self.has_clock() {
            return UnixTime(0);
        }
        if !self.is_known {
            self.decide(state);
        }
        let (own_time, own_offset) = self.own;
        let time = match self.agreed.filter(|_| self.is_known) {
            Some(agreed) if distance(agreed, own_offset) <= OWN_ERROR_MAX => own_time,
            Some(agreed) => UnixTime(state.now.0.saturating_add_signed(agreed)),
            // The first revision of a restored cluster follows from the time, so it needs one.
            None if state.store.awaits_first_revision() => own_time,
            None if state.cluster_version() < UNDO_VERSION => return UnixTime(0),
            None => return UnixTime::UNKNOWN,
        };
        time.for_revision(self.revision_before_jump == Some(state.store.revision()))
    }

    fn has_clock(&self) -> bool {
        self.own.0 != UnixTime(0)
    }

    fn decide(&mut self, state: &State) {
        self.is_known = false;
        let Some(offset) = self.majority(state) else { return };
        let jump = self.agreed.map_or(Duration::ZERO, |agreed| distance(agreed, offset));
        if jump > CLOCK_TOLERANCE {
            let since = *self.jumped_at.get_or_insert(state.now);
            if state.now - since < jump.min(JUMP_DURATION_MAX) {
                return;
            }
            self.revision_before_jump = Some(state.store.revision());
        }
        self.agreed = Some(offset);
        self.is_known = true;
        self.jumped_at = None;
    }

    /// The offset that the voters' clocks support at present, if there is one.
    fn majority(&self, state: &State) -> Option<Offset> {
        let voters = Vec::from_iter(other_voters(state));
        let answers = voters.iter().filter_map(|voter| self.peers.get(voter)?.answer);
        let valid = answers.filter(|(_, at)| state.now - *at < ANSWER_VALIDITY);
        let offsets = valid.map(|(offset, _)| offset).chain([self.own.1]);
        agreement(Vec::from_iter(offsets), voters.len() + 1, self.agreed)
    }
}

/// The voters without this node.
fn other_voters(state: &State) -> impl Iterator<Item = NodeId> {
    state.raft.configuration().all_voters().filter(|voter| *voter != state.config.id)
}

/// Chooses among the `offsets` of some of `count` clocks. `earlier` was chosen the last time.
fn agreement(mut offsets: Vec<Offset>, count: usize, earlier: Option<Offset>) -> Option<Offset> {
    offsets.order();
    let spread = |window: &&[Offset]| distance(window[0], window[window.len() - 1]);
    let closest = offsets.windows(count / 2 + 1).min_by_key(spread);
    match closest.filter(|window| spread(window) <= CLOCK_TOLERANCE) {
        // Of two middle clocks, the earlier one does less harm if it is wrong.
        Some(window) => Some(window[(window.len() - 1) / 2]),
        None => {
            let earlier = earlier?;
            let nearest = offsets.into_iter().min_by_key(|offset| offset.abs_diff(earlier));
            nearest.filter(|offset| offset.abs_diff(earlier) <= micros(CLOCK_TOLERANCE))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closest_majority_decides_and_the_earlier_time_breaks_a_tie() {
        const DAY: Offset = 86_400_000_000;
        for (offsets, count, earlier, expected) in [
            (vec![30 * DAY, 10, 20], 3, None, Some(10)),
            (vec![-DAY, 10, 20], 3, None, Some(10)),
            (vec![4_000_000, 20, 10], 3, None, Some(10)),
            (vec![DAY, 10], 3, None, None),
            (vec![DAY, 10], 3, Some(0), Some(10)),
            (vec![DAY, -DAY, 10], 3, None, None),
            (vec![DAY], 3, Some(0), None),
            (vec![DAY], 1, Some(0), Some(DAY)),
            (vec![DAY, DAY, 30, 10, 20], 5, None, Some(20)),
        ] {
            assert_eq!(agreement(offsets.clone(), count, earlier), expected, "{offsets:?}");
        }
    }
}
