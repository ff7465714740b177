//! Elects a leader at once when the old one's process is known to be gone.
//!
//! The driver reports a peer whose link has ended, and whose host refuses connections. Its
//! followers then skip their election timeout. The report may be false, so it only starts a
//! pre-vote: a voter that has had no such report still rejects that, and a read lease is waited out
//! as usual. A node that does not use pre-vote ignores the report.
//!
//! All followers get the report at about the same time, so no random timeout separates them. They
//! agree on a candidate instead: the one with the most up-to-date log, and then the lowest ID. If
//! that fails, the ordinary timeout follows.

use crate::id::NodeId;
use crate::message::Body;
use crate::raft::election::VoteRequest;
use crate::raft::{Raft, Role};
use std::cmp::Reverse;

impl Raft {
    pub(super) fn peer_gone(&mut self, node: NodeId) {
        let is_own_leader = self.leader() == Some(node) && node != self.id();
        if !is_own_leader || !self.config.extensions.pre_vote || self.is_bound_by_read_lease() {
            return;
        }
        if self.disk.is_full {
            self.restart_election_timer();
        } else {
            self.on_election_timeout();
        }
        if let Role::Candidate(own) = &mut self.role {
            own.is_early = own.pre_vote;
        }
    }

    /// Decides between this node's early pre-vote, if it has one, and a rival's `request`. Returns
    /// whether this node goes first.
    pub(super) fn outranks(&mut self, request: VoteRequest) -> bool {
        let VoteRequest { sender, election_term, pre_vote, .. } = request;
        let (id, last) = (self.id(), self.log.last());
        let Role::Candidate(own) = &mut self.role else { return false };
        if !own.is_early || !pre_vote || own.election_term != election_term {
            return false;
        }
        if (request.last, Reverse(sender.id)) > (last, Reverse(id)) {
            // A candidate that withholds its own pre-vote does not proceed.
            own.votes.insert(id, false);
            return false;
        }
        // The rival may have rejected the first request, because its report came later.
        self.send(sender.id, Body::RequestVote { election_term, pre_vote, transfer: false, last });
        true
    }
}
