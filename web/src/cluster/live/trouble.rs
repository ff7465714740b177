//! What is the matter with a cluster that is watched although a majority answers: its network, or
//! its disks.

use super::{Live, Node, SILENCE_MAX, before};
use crate::view::scene::{Membership, Role};
use raft_core::id::NodeId;
use raft_core::raft::disk::DiskHealth;
use std::time::Duration;

/// An entry that takes longer than this, to be committed or to reach a follower, is late.
pub(super) const LAG_MAX: Duration = Duration::from_secs(1);

/// An election that takes longer than this will hardly end by itself.
const ELECTION_MAX: Duration = Duration::from_secs(5);

impl Live {
    /// Whether it is known that nothing can be written at the moment that is looked at, for want of
    /// a quorum or in spite of one. An election of usual length is no outage.
    pub fn has_outage(&self) -> bool {
        let quorum = self.quorum();
        quorum.voters > 0 && (!quorum.holds || self.standstill().is_some() || self.lacks_disks())
    }

    /// All of it in sentences, if anything is.
    pub(super) fn trouble(&self) -> Option<String> {
        let here = self.here();
        let mut disks = String::new();
        for (disk, word) in [(DiskHealth::Full, "Full"), (DiskHealth::Hung, "Hung")] {
            if let Some(nodes) = self.named(&|id| self.disk(id, here) == disk) {
                disks += &format!(" {word} disk: {nodes}.");
            }
        }
        let mut words = self.hidden_trouble().or_else(|| {
            (!disks.is_empty()).then(|| match self.led(here) {
                Some((leader, term)) => format!("Node {leader} leads term {term}."),
                None => "Nobody leads.".to_owned(),
            })
        })?;
        words += &disks;
        if self.lacks_disks() {
            words += " Nothing can be written until a majority answers and has working disks.";
        }
        Some(words + &self.who_is_silent(false))
    }

    /// What no node reports: it shows only in what they do not get done. The worst of it, if there
    /// is more.
    pub(super) fn hidden_trouble(&self) -> Option<String> {
        self.standstill().filter(|_| !self.lacks_disks()).or_else(|| self.apart())
    }

    /// That the cluster gets nothing done.
    fn standstill(&self) -> Option<String> {
        self.no_winner().or_else(|| self.no_commit())
    }

    /// Whether full and hung disks leave too few to store an entry.
    fn lacks_disks(&self) -> bool {
        let here = self.here();
        let stores = |id| {
            let answers = [self.answers(id, here), self.is_heard_by_leader(id, here)];
            self.disk(id, here) == DiskHealth::Healthy && !answers.contains(&Some(false))
        };
        self.best(here).is_some_and(|best| !best.members.has_quorum(stores))
    }

    /// Who answers here, and not its leader.
    fn apart(&self) -> Option<String> {
        // Of one that has just come back its leader has not had the time to tell.
        let (here, lately) = (self.here(), before(self.here(), SILENCE_MAX));
        let is_apart = |id: NodeId| {
            [lately, here].iter().all(|at| !self.nodes[&id].is_silent(*at))
                && self.is_heard_by_leader(id, here) == Some(false)
        };
        let id = self.shown(here).into_iter().find(|id| is_apart(*id))?;
        if self.has_lost_entries(id, lately, here) == Some(true) {
            return Some(format!(
                "Node {id} answers without its data, and has no vote until its leader takes it back."
            ));
        }
        let others = self.named(&|other| other != id && is_apart(other));
        Some(format!(
            "Node {id} answers here, but its leader does not hear from it{}: look at the network, and at the disk.",
            others.map_or(String::new(), |others| format!(", nor from {others}"))
        ))
    }

    /// That all who answer have been without a leader for long, though one asks for votes.
    fn no_winner(&self) -> Option<String> {
        let (here, then) = (self.here(), before(self.here(), ELECTION_MAX));
        let heard = || self.nodes.values().filter(|node| !node.is_silent(here));
        let waits = |node: &Node| {
            let since = node.seen.iter().rev().take_while(|seen| seen.at > then);
            let mut all = since.filter(|seen| seen.at <= here).chain(node.at(then));
            !node.is_silent(then) && all.all(|seen| seen.leader.is_none())
        };
        let stood =
            |node: &Node| matches!(node.spell_at(then).role, Role::PreCandidate | Role::Candidate);
        (heard().all(waits) && heard().any(stood)).then(|| {
            "Nobody gets elected, though a majority answers here: look at the network between them, and at their \
             disks. Nothing can be written."
                .to_owned()
        })
    }

    /// That an entry of the leader waits for its commit, and whom it waits for.
    fn no_commit(&self) -> Option<String> {
        let here = self.here();
        let (id, term) = self.led(here)?;
        let node = self.nodes.get(&id).filter(|node| node.spell_at(here).role == Role::Leader)?;
        let (now, then) = (node.at(here)?, node.at(before(here, LAG_MAX))?);
        let lacks = |voter: NodeId| {
            let known = now.followers.iter().find(|follower| follower.node == voter);
            let has = known.map_or(now.durable, |follower| follower.match_index);
            has <= now.commit && self.standing(voter, here) == Membership::Voter
        };
        let late = self.named(&lacks).filter(|_| then.stands_as(now) && then.last > now.commit)?;
        Some(format!(
            "Node {id} leads term {term} and commits nothing. Entry {} waits to be stored by {late}.",
            now.commit.next()
        ))
    }

    /// The nodes that are so, in words, if any are.
    fn named(&self, is_so: &dyn Fn(NodeId) -> bool) -> Option<String> {
        let all = self.shown(self.here()).into_iter().filter(|id| is_so(*id));
        let all: Vec<String> = all.map(|id| format!("node {id}")).collect();
        (!all.is_empty()).then(|| all.join(", "))
    }
}
