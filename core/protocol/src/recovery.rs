//! What `raft-cli recover` asks of a node, and what the node answers.

use crate::announcement::{LastWrite, Succession};
use crate::id::{ClusterId, EntryId, Incarnation, NodeId};
use raft_kv_consensus::{Configuration, Hold, Member};
use serde::{Deserialize, Serialize};

/// A request to one node. It needs the role `root`, and no quorum.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Step {
    /// Asks for a [`Report`].
    Report,
    /// Gives an order to this incarnation of the node, so that a repeated one cannot reach the data
    /// directory that it has led to. The node answers with its report from before, unless it
    /// restarts first.
    Order(Incarnation, Order),
    /// Asks for a backup of the node's own state, with its whole log applied.
    Backup,
}

/// What an operator has decided.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Order {
    /// The vote of this unconfirmed node, or of this late initial member, counts.
    Vote,
    /// The node's cluster goes on, in spite of the [other one](Report::other).
    Resume,
    /// The node sets its data aside, and joins the cluster of this node.
    Empty(Contact),
    /// The node does the same once it meets this successor.
    Follow(Successor),
    /// The node makes its data the first state of a cluster that replaces its own.
    Survive {
        /// The new cluster's ID.
        cluster: ClusterId,
        /// Its members. The others begin as learners.
        members: Vec<Member>,
    },
}

/// A node that has a cluster's data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Contact {
    /// The cluster.
    pub cluster: ClusterId,
    /// The `host:port` at which peers reach the node.
    pub address: String,
}

/// A cluster that is about to be [made](Order::Survive) from another member's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Successor {
    /// Its ID.
    pub cluster: ClusterId,
    /// The end of that log. A node whose own log has grown beyond this keeps its data.
    pub last: EntryId,
}

/// A cluster that has held a node, or that a node fences.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherCluster {
    /// Its ID, or 0 if release 0.4 has not recorded it.
    pub cluster: ClusterId,
    /// Its incarnation. Releases up to 0.5 have not recorded it.
    pub incarnation: Incarnation,
    /// The addresses of its members.
    pub addresses: Vec<String>,
    /// How far it had come when the node met it.
    pub last_write: LastWrite,
}

/// All that decides the ways on for one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Its cluster.
    pub cluster: ClusterId,
    /// That cluster's incarnation, or [`Incarnation::UNKNOWN`] unless it is known to be committed.
    pub cluster_incarnation: Incarnation,
    /// Its ID.
    pub node: NodeId,
    /// The incarnation of its data directory.
    pub incarnation: Incarnation,
    /// The `host:port` at which peers reach it.
    pub address: String,
    /// Why it is held, if it is.
    pub hold: Option<Hold>,
    /// The cluster that holds it, if one does.
    pub other: Option<OtherCluster>,
    /// Whether it knows a current leader.
    pub has_leader: bool,
    /// The last entry of its log. The index is 0 if it has no data.
    pub last: EntryId,
    /// The last write in that log, whether or not it is known to be committed.
    pub last_write: LastWrite,
    /// Its latest configuration.
    pub configuration: Configuration,
    /// Where its cluster came from, if that was restored.
    pub succession: Option<Succession>,
    /// The peers that have committed other entries than this node.
    pub contradicted_by: Vec<NodeId>,
    /// The ID that follows from its list of initial members, unless it has none.
    pub listed_cluster: Option<ClusterId>,
    /// Whether it is an empty initial member that has not taken part in creating its cluster.
    pub is_late: bool,
    /// Whether it has corrupt files that were set aside.
    pub has_quarantined_data: bool,
    /// The addresses of the nodes outside its configuration that it knows of.
    pub contacts: Vec<String>,
    /// Why it could not carry out the last order that needed a restart.
    pub failure: Option<String>,
}

impl Report {
    /// Whether the node has a log or a snapshot.
    pub fn has_data(&self) -> bool {
        self.last.index.0 > 0
    }
}
