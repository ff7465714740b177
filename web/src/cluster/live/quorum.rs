//! Who of a cluster that is watched is there, by what the page hears and what the nodes say of each
//! other. What is not known is nothing bad.

use super::{DIAL_INTERVAL_MS, Live, Node, SILENCE_MAX, before};
use crate::view::scene::{Membership, MessageKind, Role};
use raft_core::id::{NodeId, Term};
use raft_core::raft::disk::DiskHealth;
use raft_core::time::Instant;
use std::time::Duration;

/// Whether the cluster can decide anything, as far as can be seen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quorum {
    /// Voters that are heard from: here, and by their leader if there is one.
    pub heard: usize,
    /// All voters.
    pub voters: usize,
    /// Whether those that are heard from can decide, with those of which nothing is known, and so
    /// nothing bad.
    pub holds: bool,
}

/// How long it may take until a node that is up is heard from: the longest wait to be dialled, and
/// time to answer.
pub(super) const DIALLED_WITHIN: Duration = Duration::from_millis(DIAL_INTERVAL_MS.1 as u64 + 500);

/// For so long an answer to a leader shows that it is alive: longer than heartbeats are apart with
/// any usual timing.
const ANSWERED_WITHIN: Duration = Duration::from_secs(3);

impl Live {
    /// Whether there is a quorum at the moment that is looked at.
    pub fn quorum(&self) -> Quorum {
        let here = self.here();
        let is_watched = self.nodes.values().any(|node| node.is_watched(here));
        let is_known = is_watched
            && !self.was_away(here, Duration::ZERO)
            && (self.outsider(here).is_none() || self.members_heard(here).any(|is_heard| is_heard));
        let Some(best) = self.best(here).filter(|_| is_known) else {
            return Quorum { heard: 0, voters: 0, holds: false };
        };
        let is_heard = |id: NodeId| match self.is_heard_by_leader(id, here) {
            Some(false) => Some(false),
            _ if self.is_wiped(id, here) => Some(false),
            _ => self.answers(id, here),
        };
        let voters: Vec<NodeId> = best.members.all_voters().collect();
        let heard = voters.iter().filter(|id| is_heard(**id) == Some(true)).count();
        let holds = best.members.has_quorum(|id| is_heard(id) != Some(false));
        Quorum { heard, voters: voters.len(), holds }
    }

    /// Whether a node answers and knows nothing of its cluster, which has no leader to take it
    /// back.
    pub(super) fn is_wiped(&self, id: NodeId, at: Instant) -> bool {
        let seen =
            self.nodes.get(&id).filter(|node| !node.is_silent(at)).and_then(|node| node.at(at));
        let is_foreign =
            seen.zip(self.best(at)).is_some_and(|(seen, best)| seen.cluster < best.cluster);
        is_foreign && self.led(at).is_none()
    }

    /// How the disk of a node is, if that answers.
    pub(super) fn disk(&self, id: NodeId, at: Instant) -> DiskHealth {
        let heard = self.nodes.get(&id).filter(|node| !node.is_silent(at));
        heard.and_then(|node| node.at(at)).map_or(DiskHealth::Healthy, |seen| seen.disk)
    }

    /// Whether nobody listened at a moment, or had done so again for less than `since`.
    pub(super) fn was_away(&self, at: Instant, since: Duration) -> bool {
        self.away
            .iter()
            .any(|(left, back)| *left <= at && back.is_none_or(|back| at < back + since))
    }

    /// The node that the page is attached by, if it is no member. Members keep the connections that
    /// its page has, and take no new one: that they are not heard from says nothing of them.
    pub(super) fn outsider(&self, at: Instant) -> Option<NodeId> {
        self.first.filter(|id| !self.is_recording && self.standing(*id, at) == Membership::Outside)
    }

    /// Of each member, whether it is heard from here.
    pub(super) fn members_heard(&self, at: Instant) -> impl Iterator<Item = bool> {
        let is_member = move |id: NodeId| self.standing(id, at) != Membership::Outside;
        let members = self.nodes.iter().filter(move |(id, _)| is_member(**id));
        members.map(move |(_, node)| !node.is_silent(at))
    }

    /// Whether a node answers. Not every browser reaches every node: of one that is not heard from
    /// here its leader knows, and while others follow a leader that is not heard from here nothing
    /// is known, and so nothing bad.
    pub(super) fn answers(&self, id: NodeId, at: Instant) -> Option<bool> {
        let is_dialled = |node: &Node| node.is_silent(at) && self.was_away(at, DIALLED_WITHIN);
        match self.nodes.get(&id) {
            Some(node) if node.is_watched(at) && node.at(at).is_some() && !is_dialled(node) => {
                let spell = node.spell_at(at);
                match self.is_heard_by_leader(id, at) {
                    _ if spell.role != Role::Unreachable => Some(true),
                    // The leader may not have missed it yet.
                    Some(true) => (at - spell.from >= DIALLED_WITHIN).then_some(true),
                    _ => self.led_unheard(at).is_none().then_some(false),
                }
            }
            Some(_) if self.led(at).is_none() => Some(false),
            _ => self.is_heard_by_leader(id, at),
        }
    }

    /// The first node that was heard from here a moment ago, and of which the others do not know
    /// yet whether it is gone.
    pub(super) fn just_silent(&self, at: Instant) -> Option<NodeId> {
        let is_it = |&(id, node): &(&NodeId, &Node)| {
            let spell = node.spell_at(at);
            (spell.role == Role::Unreachable && node.at(at).is_some())
                && (at - spell.from < DIALLED_WITHIN && self.answers(*id, at).is_none())
                && self.standing(*id, at) == Membership::Voter
        };
        self.nodes.iter().find(is_it).filter(|_| !self.was_away(at, DIALLED_WITHIN)).map(|it| *it.0)
    }

    /// The leader of the latest term, by the word of those that are heard from.
    pub(super) fn led(&self, at: Instant) -> Option<(NodeId, Term)> {
        let heard = self.nodes.values().filter(|node| !node.is_silent(at));
        let seen = heard.filter_map(|node| node.at(at));
        let seen = seen.max_by_key(|seen| (seen.term, seen.leader.is_some()))?;
        Some((seen.leader?, seen.term))
    }

    /// Whether the leader hears from a node, if there is a leader and it has had the time to find
    /// out.
    pub(super) fn is_heard_by_leader(&self, id: NodeId, at: Instant) -> Option<bool> {
        let leader = self.best(at)?.leader?;
        let node = self.nodes.get(&leader)?;
        let (spell, seen) = (node.spell_at(at), node.at(at)?);
        // Answers can wait behind a vote for a hung disk: then silence says nothing of the node or
        // its links.
        if spell.role != Role::Leader || self.disk(id, at) == DiskHealth::Hung {
            return None;
        }
        let follower = seen.followers.iter().find(|follower| follower.node == id)?;
        match follower.last_contact_ms {
            Some(silent_ms) => Some(Duration::from_millis(silent_ms) <= SILENCE_MAX),
            None => (at - spell.from > SILENCE_MAX).then_some(false),
        }
    }

    /// Whether a node's log is shorter `at` a moment than it had told its leader `before`.
    pub(super) fn has_lost_entries(
        &self,
        id: NodeId,
        before: Instant,
        at: Instant,
    ) -> Option<bool> {
        let leader = self.nodes.get(&self.best(at)?.leader?)?.at(before)?;
        let told = leader.followers.iter().find(|follower| follower.node == id)?.match_index;
        Some(self.nodes.get(&id)?.at(at)?.last < told)
    }

    /// The leader, with its term, if it is not heard from here: not in that term, or no longer
    /// while others answer it.
    pub(super) fn led_unheard(&self, at: Instant) -> Option<(NodeId, Term)> {
        self.led(at).filter(|(id, term)| {
            let spell = self.nodes.get(id).map(|node| node.spell_at(at));
            // That they name it is not enough: they do until their timeout, also if it is dead.
            let is_answered = |since: Instant| {
                let from = (since + SILENCE_MAX).max(before(at, ANSWERED_WITHIN));
                let mut sent = self.samples.between(from, at);
                sent.any(|sent| {
                    sent.to == *id && sent.answer.is_some() && sent.kind != MessageKind::Vote
                })
            };
            spell.is_none_or(|spell| {
                spell.role == Role::Unreachable && (spell.term < *term || is_answered(spell.from))
            })
        })
    }
}
