//! Chooses the store's quota. Every member holds the whole store, so the leader proposes the
//! smallest of the members' quotas.

use crate::id::NodeId;
use crate::replica::Replica;

/// Beyond this many reports, those of nodes that are not members are forgotten.
const REPORTS_MAX: usize = 64;

impl Replica {
    /// Records the quota of `node` in bytes. The driver calls this for the node itself at startup,
    /// and for a peer whenever it connects. Without any call, the store has no quota.
    pub fn set_quota(&mut self, node: NodeId, bytes: u64) {
        if self.quotas.len() >= REPORTS_MAX {
            let members = &self.raft.configuration().members;
            self.quotas.retain(|node, _| *node == self.config.id || members.contains_key(node));
        }
        self.quotas.insert(node, bytes);
    }

    /// The quota that a leader should propose, if it differs from the store's.
    pub(super) fn next_quota(&self) -> Option<u64> {
        let current = self.store.quota();
        // A member that has not reported may be the one with the least memory.
        let members = self.raft.configuration().members.keys();
        let smallest = members.filter_map(|id| self.quotas.get(id).copied().or(current)).min();
        smallest.filter(|_| smallest != current)
    }
}
