//! Counts the voters that have a write on disk, for a client that has asked for that.

use crate::requests::records::RequestId;
use crate::state::State;
use raft_kv_consensus::Role;
use raft_kv_protocol::api::ReplicaCount;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::time::Instant;

/// The applied writes whose responses wait for slower replicas, with their indexes and deadlines.
#[derive(Clone, Debug, Default)]
pub(crate) struct ReplicaCounts(Vec<(RequestId, Index, Instant)>);

impl ReplicaCounts {
    pub(crate) fn deadline(&self) -> Instant {
        self.0.first().map_or(Instant::MAX, |(.., deadline)| *deadline)
    }

    pub(crate) fn add(&mut self, state: &State, id: RequestId, index: Index) {
        self.0.push((id, index, state.now + state.config.timing.replica_count_timeout));
    }

    /// Removes the writes that every live voter has on disk, or whose deadline has passed. Only a
    /// leader can count, so any other node removes them all.
    pub(crate) fn finish(&mut self, state: &State) -> Vec<(RequestId, Option<ReplicaCount>)> {
        let Role::Leader(leader) = state.raft.role() else {
            return self.0.drain(..).map(|(id, ..)| (id, None)).collect();
        };
        let contact_timeout = state.config.timing.heartbeat_interval * 3;
        let mut finished = Vec::new();
        self.0.retain(|&(id, index, deadline)| {
            let mut count = ReplicaCount { durable: 0, voters: 0 };
            let mut is_missing = false;
            for voter in state.raft.configuration().all_voters() {
                let progress = leader.followers.get(&voter);
                let on_disk = progress.map_or(state.raft.log().durable(), |it| it.match_index);
                // A follower that has not responded yet counts as last heard at the election.
                let heard_at = progress.map(|progress| progress.heard_at.unwrap_or(leader.since()));
                let is_up = heard_at.is_none_or(|at| state.now - at <= contact_timeout);
                count.voters += 1;
                count.durable += u32::from(on_disk >= index);
                is_missing |= on_disk < index && is_up;
            }
            let waits = is_missing && state.now < deadline;
            finished.extend((!waits).then_some((id, Some(count))));
            waits
        });
        finished
    }
}
