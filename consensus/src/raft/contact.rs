//! Hints from a transport that has connections. Raft is safe and makes progress without them, as
//! long as every message takes less than an election timeout to arrive.

use crate::id::{Incarnation, NodeId};
use crate::raft::{Raft, Role};

impl Raft {
    pub(super) fn peer_linked(&mut self, node: NodeId) {
        if let Some(progress) = self.follower(node) {
            progress.on_new_link();
        }
    }

    pub(super) fn peer_busy(&mut self, node: NodeId, incarnation: Incarnation) {
        let (now, deadline) = (self.now, self.random_election_deadline());
        if let Role::Follower(follower) = &mut self.role
            && follower.leader == Some(node)
        {
            (follower.heard_at, follower.election_deadline) = (now, deadline);
        } else if let Some(progress) = self.follower(node)
            && progress.incarnation == incarnation
        {
            progress.heard_at = progress.heard_at.map(|_| now);
        }
    }
}
