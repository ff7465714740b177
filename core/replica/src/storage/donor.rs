//! Helps another member to [repair](super::repairs) a value file.

use crate::state::State;
use crate::storage::repair_message::Request;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;

/// A member that has asked for a value within this many election timeouts is not relied on.
const SUSPECT_TIMEOUTS: u32 = 100;

/// What a node knows about the repairs of others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Donor {
    /// Whether a job is answering a request.
    is_answering: bool,
    /// The latest request of each member that has had to wait for that job, in order of arrival.
    waiting: Vec<(NodeId, Request)>,
    /// When each member has last asked for a value.
    asked_at: BTreeMap<NodeId, Instant>,
}

impl Donor {
    /// Whether the node has a store from which to answer. That need not be complete, because the
    /// receiver verifies each copy, so a node that is still replaying its log helps too.
    pub(crate) fn has_store(state: &State) -> bool {
        let raft = state.raft.inspect();
        !raft.is_loading() && !raft.is_stopped() && state.store.revision() > Revision(1)
    }

    /// Queues a request.
    pub(crate) fn accept(&mut self, state: &State, from: NodeId, request: Request) {
        let memory = state.config.timing.election_timeout_max * SUSPECT_TIMEOUTS;
        self.asked_at.retain(|_, asked_at| state.now - *asked_at < memory);
        self.asked_at.insert(from, state.now);
        self.waiting.retain(|(node, _)| *node != from);
        self.waiting.push((from, request));
    }

    pub(crate) fn has_requests(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// The request to answer now, if any. There is one answer at a time.
    pub(crate) fn next_request(&mut self) -> Option<(NodeId, Request)> {
        if self.is_answering || self.waiting.is_empty() {
            return None;
        }
        self.is_answering = true;
        Some(self.waiting.remove(0))
    }

    /// Takes all requests that wait, in order to refuse them.
    pub(crate) fn take_waiting(&mut self) -> Vec<(NodeId, Request)> {
        std::mem::take(&mut self.waiting)
    }

    pub(crate) fn on_answered(&mut self) {
        self.is_answering = false;
    }

    /// Whether the sender of `request` may give up its data. That needs a leader which is ahead of
    /// it, and a quorum that has the leader's state and has lost no values.
    pub(crate) fn permits_resync(&self, state: &State, request: &Request) -> bool {
        let raft = state.raft.inspect();
        let is_sound = |node: NodeId| {
            let follower = raft.followers().find(|(id, _)| **id == node);
            let has_log =
                follower.is_none_or(|(_, progress)| progress.match_index >= state.applied.index);
            raft.is_up(node) && has_log && !self.asked_at.contains_key(&node)
        };
        let is_ahead = state.is_current_leader() && state.applied.index > request.applied;
        is_ahead && state.raft.configuration().has_quorum(is_sound)
    }
}
