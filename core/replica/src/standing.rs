//! What a node's lifecycle knows of its replica.

use raft_kv_consensus::{Configuration, Hold, Holds};
use raft_kv_protocol::announcement::LastWrite;
use raft_kv_protocol::id::{EntryId, Incarnation, NodeId};

/// The present state of a node, as far as its [lifecycle](crate::lifecycle) depends on it.
#[derive(Clone, Debug, Default)]
pub struct Standing {
    /// The node's latest configuration. It is empty while the node waits for a cluster.
    pub configuration: Configuration,
    /// Whether the entry that names the cluster's incarnation is known to be committed.
    pub has_formed: bool,
    /// Whether the node has a log or a snapshot.
    pub has_data: bool,
    /// Whether its store has yet to reach the state that it had before this start.
    pub is_loading: bool,
    /// Whether it knows a current leader.
    pub has_leader: bool,
    /// The last entry of its log.
    pub last: EntryId,
    /// How far its store has come.
    pub last_write: LastWrite,
    /// See [`Inspection::holds`](raft_kv_consensus::Inspection::holds).
    pub holds: Holds,
    /// See [`Inspection::hold`](raft_kv_consensus::Inspection::hold).
    pub hold: Option<Hold>,
    /// See [`Inspection::is_vouched_for`](raft_kv_consensus::Inspection::is_vouched_for).
    pub is_vouched_for: bool,
    /// The peers that have committed other entries than this node.
    pub contradicted_by: Vec<NodeId>,
}

impl Standing {
    /// Another leader can overwrite an uncommitted entry, and the incarnation that it names.
    pub fn committed_incarnation(&self) -> Incarnation {
        if self.has_formed { self.configuration.cluster_incarnation } else { Incarnation::UNKNOWN }
    }
}
