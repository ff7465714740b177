//! Who belongs to a cluster that is watched, and for whom there is room.

use super::{Live, Node, Seen};
use crate::view::layout::NODES_MAX;
use crate::view::scene::{Membership, Role};
use raft_core::id::NodeId;
use raft_core::raft::event::RoleName;
use raft_core::time::Instant;

impl Live {
    /// The members, with their addresses, as the node says that knows best now.
    pub fn members(&self) -> Vec<(NodeId, String)> {
        let best = self.best(self.now);
        let members = best.iter().flat_map(|seen| seen.members.members.values());
        members.map(|member| (member.id, member.address.clone())).collect()
    }

    /// The members at a moment for which there is no room.
    pub(super) fn beyond(&self, at: Instant) -> usize {
        let members = self.best(at).into_iter().flat_map(|seen| seen.members.members.keys());
        members.filter(|id| !self.nodes.contains_key(id)).count()
    }

    /// Gives a node a place, if there is one. Of those that are gone, who was heard from longest
    /// ago makes room.
    pub(super) fn make_room(&mut self, id: NodeId) {
        if self.nodes.len() == NODES_MAX && !self.nodes.contains_key(&id) {
            let is_gone = |&(id, node): &(&NodeId, &Node)| {
                node.is_silent(self.now) && self.standing(*id, self.now) == Membership::Outside
            };
            let gone = self.nodes.iter().filter(is_gone).map(|(id, node)| match *node.seen {
                [] => (Instant(0), *id),
                _ => (node.spell().from, *id),
            });
            let Some((since, gone)) = gone.min() else { return };
            self.kept_from = self.kept_from.max(since);
            self.nodes.remove(&gone);
        }
        self.nodes.entry(id).or_insert_with(|| Node::new(self.now));
    }

    /// What the node showed at a moment that knows best who belongs to the cluster: the leader of
    /// the latest term, or who was last led.
    pub(super) fn best(&self, at: Instant) -> Option<&Seen> {
        if self.is_forgotten(at) {
            return None;
        }
        let all = self.nodes.iter().filter_map(|(id, node)| Some((*id, node.at(at)?)));
        let all: Vec<_> = all.filter(|(id, _)| !self.is_outdated(*id, at)).collect();
        let all = || all.iter().copied();
        // One that was removed learns of later terms from those who turn it away, but not that it
        // was removed.
        let is_left_behind = |id: NodeId, seen: &Seen| {
            all().any(|(_, other)| {
                (other.cluster == seen.cluster && other.commit > seen.last)
                    && !other.members.members.contains_key(&id)
            })
        };
        let seen = all().filter(|(id, seen)| !is_left_behind(*id, seen)).map(|(_, seen)| seen);
        seen.max_by_key(|seen| {
            (
                seen.cluster,
                seen.term,
                seen.role == RoleName::Leader,
                seen.last,
                seen.members.members.len(),
            )
        })
    }

    /// Whether another has begun to lead since a node fell silent. Then that one knows better, and
    /// be it in an earlier term and with a shorter log: the cluster may have been restored from a
    /// backup.
    fn is_outdated(&self, id: NodeId, at: Instant) -> bool {
        let silent = self.nodes[&id].spell_at(at);
        let has_led = |node: &Node| {
            let mut since = node.spells.iter().rev().take_while(|spell| spell.from > silent.from);
            since.any(|spell| spell.role == Role::Leader && spell.from <= at)
        };
        silent.role == Role::Unreachable && self.nodes.values().any(has_led)
    }

    /// Whether a moment is too long ago. One that is kept of quiet nodes alone would look like an
    /// outage of the busy ones.
    pub(super) fn is_forgotten(&self, at: Instant) -> bool {
        at < self.first_kept()
    }

    /// The first moment that is not forgotten.
    pub(super) fn first_kept(&self) -> Instant {
        self.nodes.values().map(|node| node.kept_from).fold(self.kept_from, Instant::max)
    }
}
