//! Safety invariants that one node can check after each step. A violation panics, because
//! continuing could spread corruption. The checks are cheap, so release builds run them too.

use crate::id::{Index, NodeId, Term};
use crate::raft::Raft;
use crate::raft::event::RoleName;

/// The values that are compared before and after a step.
pub(super) struct StateSummary {
    term: Term,
    vote: Option<NodeId>,
    commit: Index,
    last: Index,
    role: RoleName,
}

impl StateSummary {
    pub(super) fn of(raft: &Raft) -> Self {
        Self {
            term: raft.term(),
            vote: raft.vote(),
            commit: raft.commit_index(),
            last: raft.log().last_index(),
            role: raft.role_name(),
        }
    }

    /// Compares this summary with the current state of `raft`, and panics if an invariant is
    /// broken.
    pub(super) fn check(&self, raft: &Raft) {
        let now = Self::of(raft);
        let same_term = self.term == now.term;
        assert!(now.term >= self.term, "the term decreased: {} after {}", now.term, self.term);
        assert!(
            !same_term || self.vote.is_none() || self.vote == now.vote,
            "the vote changed within a term: {:?} after {:?} in term {}",
            now.vote,
            self.vote,
            self.term
        );
        assert!(
            now.commit >= self.commit,
            "the commit index decreased: {} after {}",
            now.commit,
            self.commit
        );
        assert!(
            now.commit <= now.last,
            "the commit index is beyond the log: {} > {}",
            now.commit,
            now.last
        );
        assert!(
            raft.log().base().index <= now.commit,
            "uncommitted entries were compacted: the log base {} is beyond commit index {}",
            raft.log().base(),
            now.commit
        );
        let stayed_leader =
            same_term && self.role == RoleName::Leader && now.role == RoleName::Leader;
        assert!(
            !stayed_leader || now.last >= self.last,
            "Leader Append-Only is broken: the log ends at {} after {}",
            now.last,
            self.last
        );
    }
}
