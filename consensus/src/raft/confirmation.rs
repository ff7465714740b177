//! Nodes that may have forgotten something.
//!
//! A node that is known to have lost its data becomes a new [incarnation](super::incarnation). If
//! the loss is only suspected, as for storage that was copied, the node keeps its data and is
//! *unconfirmed*. Its log may end before entries that it has acknowledged, so the election
//! restriction (§5.4.1) no longer proves that a majority which includes it has all committed
//! entries. TigerBeetle's `recovering_head` is a similar state.
//!
//! An election therefore needs either a quorum of confirmed voters, or the votes of all voters. In
//! the second case no log is more up-to-date than the winner's, whatever each has forgotten.
//!
//! If a sole voter is unconfirmed, the election needs the votes of all learners too, whichever
//! member campaigns. They may have become voters in the part of the log that it has forgotten, and
//! have committed entries without it.
//!
//! A node is confirmed when it wins an election, when it has caught up with a leader, or by
//! [`Hint::Confirm`](crate::Hint::Confirm).

use crate::event::Event;
use crate::hold::Hold;
use crate::id::{Index, NodeId, Term};
use crate::raft::{Candidate, Inspection, Raft, Role};

/// The state of an unconfirmed node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Unconfirmed {
    /// A leader's term, and its commit index when its log first matched this node's. Later commits
    /// cannot rely on a forgotten acknowledgement. A busy follower may never reach the latest one.
    target: Option<(Term, Index)>,
}

impl Raft {
    /// Whether `candidate`, which is this node's state, has the votes that it needs.
    pub(super) fn is_elected(&self, candidate: &Candidate) -> bool {
        let has_granted = |voter: NodeId| candidate.votes.get(&voter) == Some(&true);
        let counts = |voter: NodeId| has_granted(voter) && !candidate.unconfirmed.contains(&voter);
        has_granted(self.id())
            && (self.configuration().has_quorum(counts)
                || self.electorate().into_iter().all(has_granted))
    }

    /// The members whose votes this node asks for.
    pub(super) fn electorate(&self) -> Vec<NodeId> {
        let configuration = self.configuration();
        // Only its reply tells whether another node is unconfirmed.
        let may_be_unconfirmed = |voter: NodeId| voter != self.id() || self.unconfirmed.is_some();
        let has_sole_voter = configuration.all_voters().count() == 1;
        if has_sole_voter && configuration.all_voters().all(may_be_unconfirmed) {
            configuration.members.keys().copied().collect()
        } else {
            configuration.all_voters().collect()
        }
    }

    /// Confirms this node if it leads, or durably has all that its leader may rely on.
    pub(super) fn confirm_if_caught_up(&mut self) {
        let Some(unconfirmed) = &mut self.unconfirmed else { return };
        let term = self.hard_state.term;
        let is_caught_up = match &self.role {
            Role::Leader(_) => true,
            Role::Follower(follower) if follower.acknowledgement.verified > Index(0) => {
                let current = unconfirmed.target.filter(|(of, _)| *of == term);
                let (_, commit) =
                    *unconfirmed.target.insert(current.unwrap_or((term, follower.leader_commit)));
                // An entry of this term follows all that earlier leaders have committed.
                let stored = follower.acknowledgement.verified.min(self.log.durable());
                stored >= commit && self.log.term_at(stored) == Some(term)
            }
            Role::Follower(_) | Role::Candidate(_) => false,
        };
        if is_caught_up {
            self.confirm();
        }
    }

    pub(super) fn confirm(&mut self) {
        self.holds.set(Hold::OldCopy, false);
        if self.unconfirmed.take().is_some() {
            self.output.events.push(Event::Confirmed);
        }
    }
}

impl Inspection<'_> {
    /// Whether this node is still [unconfirmed](crate::Config::is_unconfirmed).
    pub fn is_unconfirmed(self) -> bool {
        self.raft.unconfirmed.is_some()
    }

    /// Whether it no longer matters if this node has started from an old copy, because it leads, or
    /// has stored an entry of its leader's term. To doubt it then would protect nothing, and could
    /// cost the cluster the leader that raises the alarm for the lost writes.
    pub fn is_vouched_for(self) -> bool {
        let Raft { role, log, hard_state, .. } = self.raft;
        match role {
            Role::Leader(_) => true,
            Role::Follower(follower) => {
                let stored = follower.acknowledgement.verified.min(log.durable());
                let has_current_entry = log.term_at(stored) == Some(hard_state.term);
                self.raft.leader().is_some() && has_current_entry && !self.is_unconfirmed()
            }
            Role::Candidate(_) => false,
        }
    }
}
