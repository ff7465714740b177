//! What a node tells, and learns of, nodes with which it has no link: those of other clusters, and
//! the members that an empty node waits for.

mod succession;

pub use succession::{Intent, Succession};

use crate::id::{ClusterId, Incarnation, NodeId, Revision};
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};

/// What a node tells a node that may belong to another cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Announcement {
    /// The sender's cluster.
    pub cluster: ClusterId,
    /// That cluster's incarnation, or [`Incarnation::UNKNOWN`] unless it is known to be committed.
    pub incarnation: Incarnation,
    /// The sender's ID.
    pub node: NodeId,
    /// The `host:port` at which peers reach the sender.
    pub address: String,
    /// Whether the sender has a log or a snapshot.
    pub has_data: bool,
    /// Whether it has set corrupt files aside, which may be the last copy of the data.
    pub has_quarantined_data: bool,
    /// Whether the sender knows a current leader.
    pub has_leader: bool,
    /// The addresses of the members in the sender's configuration.
    pub members: Vec<String>,
    /// Where its cluster came from, if that was restored and the sender knows it.
    pub succession: Option<Succession>,
    /// How far its store has come. This is for people, and decides nothing.
    pub last_write: LastWrite,
}

impl Announcement {
    /// Where the sender asks for a leader before it starts, since it is part of a replacement that
    /// has yet to form.
    pub fn awaited_sources(&self) -> &[String] {
        let succession = self.succession.as_ref();
        let unformed = succession.filter(|_| self.incarnation == Incarnation::UNKNOWN);
        unformed.map_or(&[], Succession::replaced_addresses)
    }
}

/// The latest revision of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LastWrite {
    /// The revision, or 0 if the store is not loaded.
    pub revision: Revision,
    /// When it was written, or 0 if that is not known.
    pub time: UnixTime,
}

/// A node with data that competes with this node's cluster, or that this empty node could lose.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ForeignNode {
    /// Its ID.
    pub node: NodeId,
    /// The `host:port` at which peers reach it.
    pub address: String,
    /// Its cluster.
    pub cluster: ClusterId,
    /// Whether it knows a current leader.
    pub has_leader: bool,
    /// What its cluster is to this node's.
    #[serde(default)]
    pub relation: Relation,
    /// How far its store has come.
    #[serde(default)]
    pub last_write: LastWrite,
}

/// What another cluster is to a node's own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relation {
    /// The node's cluster was restored from it.
    Source,
    /// It was restored from the node's cluster, as a copy.
    Copy,
    /// It was restored from the node's cluster, in order to replace that.
    Replacement,
    /// Both were restored in order to replace the same cluster.
    RivalReplacement,
    /// Any other cluster.
    #[default]
    Other,
}

impl Relation {
    /// Describes the other cluster, as in "it is ...".
    pub fn describe(self) -> &'static str {
        match self {
            Self::Source => "the cluster from which this one was restored",
            Self::Copy => "a restored copy of this cluster",
            Self::Replacement => "a restore that is meant to replace this cluster",
            Self::RivalReplacement => "another replacement of the cluster that this one replaces",
            Self::Other => "another cluster",
        }
    }
}
