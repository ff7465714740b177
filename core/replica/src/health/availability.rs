//! Decides whether a node keeps its clients.
//!
//! etcd's clients spread their calls over every node that accepts a connection, and trust a watch
//! for as long as it is open. A node that falls behind a working cluster must therefore send them
//! away (etcd #3068). A node that merely has no leader keeps them, because the others may be no
//! better off, and its local reads still work.

use crate::state::State;
use raft_kv_consensus::{Body, DiskHealth, Hold, Message, VoteRejection};
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// For how many election timeouts a node without a leader expects an election, as in etcd.
const GRACE_TIMEOUTS: u32 = 3;

/// What a node can do for its clients. It reports its status in every state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Availability {
    /// The node serves requests, or expects to after an election or its start.
    #[default]
    Serving,
    /// The node has had no leader for longer than an election takes, and knows of none elsewhere.
    /// Its watches report no progress. The driver ends the streams that asked for a leader.
    Isolated,
    /// The node cannot apply the cluster's writes, is much slower than another member, or gets no
    /// answers from its leader. It has ended its watches, and retries no calls. The driver
    /// disconnects the clients that would not move to another node by themselves.
    Unavailable,
}

/// The evidence for a node's [`Availability`].
#[derive(Clone, Debug, Default)]
pub(crate) struct AvailabilityTracker {
    current: Availability,
    /// When the node last had a leader, and a complete state. Both begin at its start.
    leader_at: Instant,
    complete_at: Instant,
    /// Whether it has applied what a leader had committed, at any time since its start.
    has_caught_up: bool,
    /// A commit index that the node has to apply, and since when it has been free to.
    target: Index,
    target_at: Instant,
    /// Set when a target is missed, until one is reached in time.
    is_behind: bool,
    /// The latest result of the [speed check](crate::health::speed_check).
    is_slow: bool,
    /// When peers first and last said that they have a leader, and when this node last asked.
    peer_has_leader_at: Option<(Instant, Instant)>,
    asked_at: Instant,
}

impl AvailabilityTracker {
    pub(crate) fn new(now: Instant) -> Self {
        Self { leader_at: now, complete_at: now, target_at: now, ..Self::default() }
    }

    /// Notes a rejected pre-vote that shows a leader which does not reach this node.
    pub(crate) fn on_message(&mut self, now: Instant, message: &Message) {
        if let Body::RequestVoteReply { rejection, .. } = message.body
            && matches!(rejection, Some(VoteRejection::LeaderAlive { .. }))
        {
            self.peer_has_leader_at.get_or_insert((now, now)).1 = now;
        }
    }

    pub(crate) fn current(&self) -> Availability {
        self.current
    }

    pub(crate) fn is_starting(&self, state: &State) -> bool {
        if self.current == Availability::Unavailable && state.raft.inspect().hold().is_some() {
            // It waits for an operator, who has to learn whether the credentials are right.
            return !state.knows_users();
        }
        let may_catch_up = self.current != Availability::Isolated;
        !self.has_caught_up && (may_catch_up || !state.has_complete_state())
    }

    /// Whether the node has caught up with a leader since it started.
    pub(crate) fn has_caught_up(&self) -> bool {
        self.has_caught_up
    }

    /// Whether the node is starting, and does not know `caller` so far.
    pub(crate) fn cannot_identify(&self, state: &State, caller: &Caller) -> bool {
        self.is_starting(state) && state.store.auth().require_login(caller).is_err()
    }

    /// For how long the node has had no leader.
    pub(crate) fn leaderless_for(&self, state: &State) -> Duration {
        state.raft.leader().map_or(state.now - self.leader_at, |_| Duration::ZERO)
    }

    /// The error that sends a client to another node.
    pub(crate) fn unavailable_error(&self, state: &State) -> Error {
        if state.raft.inspect().hold().is_some() {
            Error::Held
        } else if state.has_complete_state() && self.current == Availability::Unavailable {
            Error::Unavailable
        } else {
            Error::Incomplete
        }
    }

    /// Whether this is a follower that will not apply new entries soon.
    pub(crate) fn is_apply_blocked(&self, state: &State) -> bool {
        !state.is_leader()
            && (state.raft.inspect().is_receiving_snapshot() || self.is_behind || self.is_slow)
    }

    /// Updates the availability. Heartbeats and election timeouts wake a node often enough that
    /// this needs no deadline of its own. Returns whether to ask the voters if they have a leader.
    pub(crate) fn update(&mut self, state: &State, is_slow: bool) -> bool {
        self.is_slow = is_slow;
        let now = state.now;
        let timeout = state.config.timing.election_timeout_max;
        let grace = timeout * GRACE_TIMEOUTS;
        self.update_lag(state, state.config.timing.lag_limit());
        if state.has_complete_state() {
            self.complete_at = now;
            self.has_caught_up |= state.raft.leader().is_some()
                && state.applied.term == state.raft.term()
                && state.applied.index >= self.target;
        }
        if state.raft.leader().is_some() {
            (self.leader_at, self.peer_has_leader_at) = (now, None);
        }
        self.peer_has_leader_at.take_if(|(_, last)| now - *last > grace);
        let Self { complete_at, is_behind, peer_has_leader_at, asked_at, .. } = *self;
        let is_out = state.raft.inspect().hold() >= Some(Hold::OldCopy)
            || state.raft.inspect().is_removed()
            || now - complete_at > grace;
        let is_leaderless = self.leaderless_for(state) > grace;
        // Only a campaign tells a node that it was removed or is cut off, and a learner has none.
        let should_ask = is_leaderless && !is_out && now - asked_at >= timeout;
        if should_ask {
            self.asked_at = now;
        }
        // One answer proves nothing: a peer that resumes from a pause reads old heartbeats, and a
        // new leader may not have its link to this node yet.
        let is_cut_off = peer_has_leader_at.is_some_and(|(first, last)| last - first >= timeout);
        // A follower with a hung disk applies from memory for a while, so its calls can finish.
        let is_behind = is_behind
            || (is_slow && !state.is_leader())
            || state.raft.inspect().is_unanswered()
            || (state.raft.inspect().disk_health() == DiskHealth::Hung
                && !state.is_leader()
                && state.raft.inspect().known_commit() > state.raft.log().durable());
        let is_left_behind = if is_leaderless { is_cut_off } else { is_behind };
        self.current = if is_out || is_left_behind {
            Availability::Unavailable
        } else if is_leaderless {
            Availability::Isolated
        } else {
            Availability::Serving
        };
        should_ask
    }

    /// Tracks whether the node applies committed entries within `limit`. Measuring the effect
    /// covers every cause: a hung or slow disk, a slow link, a snapshot.
    fn update_lag(&mut self, state: &State, limit: Duration) {
        let now = state.now;
        let commit = state.raft.inspect().known_commit();
        let is_leader = state.is_leader();
        // The commit index does not show whether the others are any faster than a leader, or than a
        // job. The speed check finds that out.
        if is_leader || state.applying.is_some() {
            self.target_at = now;
        }
        let is_late = now - self.target_at > limit;
        if is_leader || state.applied.index >= self.target {
            self.is_behind &= is_late && state.applied.index < commit;
            (self.target, self.target_at) = (commit, now);
        } else {
            self.is_behind |= is_late;
        }
        self.is_behind |=
            state.raft.inspect().disk_is_full() && commit > state.raft.log().last_index();
    }
}
