//! What a node remembers of its peers and its leaders, so that it recognizes an old copy of their
//! data after its own restart.

use raft_kv_protocol::id::{Incarnation, NodeId, Process};
use raft_kv_replica::Recall;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of peers that are remembered. It exceeds the size of any cluster.
const PEERS_MAX: usize = 64;

/// The content of the file. A lost update can hide a fault, but never invents one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Recollection {
    /// The incarnation that it belongs to.
    incarnation: Incarnation,
    /// The process of each peer's latest link.
    pub(crate) peers: BTreeMap<NodeId, Process>,
    /// What the replica has asked to be stored.
    pub(crate) history: Recall,
}

impl Recollection {
    /// What `incarnation` recalls, if its directory has `stored` this.
    pub(crate) fn of(incarnation: Incarnation, stored: Option<Self>) -> Self {
        let own = stored.filter(|stored| stored.incarnation == incarnation);
        own.unwrap_or_else(|| Self { incarnation, ..Self::default() })
    }

    /// Notes a link to this process of `node`. Returns whether that is news.
    pub(crate) fn on_linked(&mut self, node: NodeId, process: Process) -> bool {
        // IDs mostly grow, so the lowest is likely that of a former member.
        if self.peers.len() >= PEERS_MAX && !self.peers.contains_key(&node) {
            self.peers.pop_first();
        }
        self.peers.insert(node, process) != Some(process)
    }
}
