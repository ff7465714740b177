//! Hints from a transport that has connections. Raft is safe and makes progress without them, as
//! long as every message takes less than an election timeout to arrive.

use crate::event::StepDownReason;
use crate::id::{Incarnation, NodeId};
use crate::message::Body;
use crate::raft::{Raft, Role};

/// For how many election timeouts a leader that has yielded does not campaign. It has the longest
/// log, so it would win again.
const SIT_OUT_TIMEOUTS: u32 = 3;

impl Raft {
    pub(super) fn peer_linked(&mut self, node: NodeId) {
        if let Some(progress) = self.follower(node) {
            progress.on_new_link();
        }
        self.await_word_of_peer();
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

    /// An ordinary transfer (thesis §3.10) would first send `node` the whole log, which is what
    /// this leader cannot do. It steps down before it sends TimeoutNow, so its read lease has
    /// ended.
    pub(super) fn yield_to(&mut self, node: NodeId) {
        let is_stalled = !self.inspect().commit_wait(self.now).is_zero();
        if !is_stalled || !self.configuration().is_voter(node) {
            return;
        }
        self.become_follower(self.term(), StepDownReason::Outpaced { by: node });
        if let Role::Follower(follower) = &mut self.role {
            let pause = self.config.timing.election_timeout_max * SIT_OUT_TIMEOUTS;
            follower.election_deadline = follower.election_deadline + pause;
        }
        self.send(node, Body::TimeoutNow);
    }
}
