//! Publishes a node's [`Profile`] in the configuration.
//!
//! A profile comes from the node's own settings, and can change at any restart. The node therefore
//! sends it to the leader for as long as the configuration has another one.

use crate::state::State;
use raft_kv_consensus::Profile;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::time::Instant;

/// The progress of publishing this node's profile.
#[derive(Clone, Debug, Default)]
pub(crate) struct Publisher {
    /// The commit index at the last attempt, and when to try again even if that stays the same.
    attempted: (Index, Instant),
}

impl Publisher {
    /// The profile to pass to the leader now, if any.
    pub(crate) fn poll(&mut self, state: &State) -> Option<Profile> {
        let State { config, raft, now, .. } = state;
        let configuration = raft.configuration();
        let commit = raft.commit_index();
        // A commit may have ended the change that made the leader ignore the last attempt.
        let is_due = (commit != self.attempted.0 || *now >= self.attempted.1)
            && !configuration.has_profile(config.id, &config.profile)
            && configuration.incarnation_of(config.id) == config.incarnation
            && raft.leader().is_some();
        is_due.then(|| {
            self.attempted = (commit, *now + config.timing.heartbeat_interval);
            config.profile.clone()
        })
    }
}
