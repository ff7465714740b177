//! Safety invariants that one node can check after each step. A violation panics, because
//! continuing could spread corruption. The checks are cheap, so release builds run them too.

use crate::event::RoleName;
use crate::id::{Index, NodeId, Term};
use crate::raft::Raft;

/// What the operator should do about a broken invariant.
pub(super) const ADVICE: &str = "this node's data directory may hold writes that the other nodes \
    lack. Do not wipe it: copy every data directory, and see \
    raft-cli manual no-node-can-start";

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
        assert!(
            now.term >= self.term,
            "the term decreased: {} after {}; {ADVICE}",
            now.term,
            self.term
        );
        assert!(
            !same_term || self.vote.is_none() || self.vote == now.vote,
            "the vote changed within a term: {:?} after {:?} in term {}; {ADVICE}",
            now.vote,
            self.vote,
            self.term
        );
        assert!(
            now.commit >= self.commit,
            "the commit index decreased: {} after {}; {ADVICE}",
            now.commit,
            self.commit
        );
        assert!(
            now.commit <= now.last,
            "the commit index is beyond the log: {} > {}; {ADVICE}",
            now.commit,
            now.last
        );
        assert!(
            raft.log().base().index <= now.commit,
            "uncommitted entries were compacted: the log base {} is beyond commit index {}; \
             {ADVICE}",
            raft.log().base(),
            now.commit
        );
        let stayed_leader =
            same_term && self.role == RoleName::Leader && now.role == RoleName::Leader;
        assert!(
            !stayed_leader || now.last >= self.last,
            "Leader Append-Only is broken: the log ends at {} after {}; {ADVICE}",
            now.last,
            self.last
        );
    }
}
