//! Publishes a node's [`Profile`] in the configuration.
//!
//! A profile comes from the node's own settings, and can change at any restart. The node therefore
//! sends it to the leader for as long as the configuration has another one.

use crate::id::Index;
use crate::raft::membership::Profile;
use crate::replica::{PeerBody, Replica};
use crate::time::Instant;

/// This node's profile, and the progress of publishing it.
#[derive(Clone, Debug, Default)]
pub(super) struct Publisher {
    profile: Profile,
    /// The commit index at the last attempt, and when to try again even if that stays the same.
    attempted: (Index, Instant),
}

impl Replica {
    /// Sets this node's profile. The driver calls this at startup.
    pub fn set_profile(&mut self, profile: Profile) {
        self.publisher.profile = profile;
    }

    pub(super) fn publish_profile(&mut self) {
        let (id, incarnation) = (self.config.id, self.config.incarnation);
        let Publisher { profile, attempted } = &mut self.publisher;
        let (configuration, commit) = (self.raft.configuration(), self.raft.commit_index());
        // A commit may have ended the change that made the leader ignore the last attempt.
        let is_due = commit != attempted.0 || self.now >= attempted.1;
        if !configuration.has_profile(id, profile)
            && is_due
            && configuration.incarnation_of(id) == incarnation
            && let Some(leader) = self.raft.leader()
        {
            *attempted = (commit, self.now + self.config.timing.heartbeat_interval);
            let profile = profile.clone();
            if leader == id {
                self.raft.publish_profile(self.now, (id, incarnation), profile);
            } else {
                self.send(leader, PeerBody::Profile(profile));
            }
        }
    }
}
