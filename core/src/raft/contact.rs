//! Hints from a transport that has connections. Raft is safe and makes progress without them, as
//! long as every message takes less than an election timeout to arrive.

use crate::id::{Incarnation, NodeId};
use crate::raft::{Raft, Role};
use crate::time::Instant;

impl Raft {
    /// Reports a new connection with `node`. What was in flight on the previous one may be lost, so
    /// a leader finds out what has arrived before it sends more.
    pub fn peer_linked(&mut self, now: Instant, node: NodeId) {
        let before = self.begin_step(now);
        if let Some(progress) = self.follower(node) {
            progress.on_new_link();
        }
        before.check(self);
    }

    /// Reports that a large message to or from this incarnation of `node` is moving slowly, so that
    /// its heartbeats or replies may be late.
    ///
    /// This only postpones an election or a leader's resignation. It confirms no read and extends
    /// no read lease. The transport must stop sending the entries of a node that no longer leads.
    pub fn peer_busy(&mut self, now: Instant, node: NodeId, incarnation: Incarnation) {
        let before = self.begin_step(now);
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
        before.check(self);
    }
}
