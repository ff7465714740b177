//! Why Raft refuses a request.

use crate::id::NodeId;
use std::fmt;

/// Why a proposal, a read, a membership change or a leadership transfer was refused. It has had no
/// effect, so it is safe to repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Error {
    /// This node is not the leader.
    NotLeader {
        /// The current leader, if known.
        hint: Option<NodeId>,
    },
    /// The leader's disk is full, or those of too many voters are.
    DiskFull,
    /// Some disks are full, and the voters that have space and respond are not a quorum.
    NoQuorum,
    /// Another change is in progress; only one is allowed at a time (§6).
    InProgress,
    /// The leader has not committed an entry of its own term yet (Ongaro's erratum to thesis §4.1).
    TermNotCommitted,
    /// The node is already a member.
    AlreadyAMember(NodeId),
    /// Another member has the same address.
    AddressTaken {
        /// That member.
        by: NodeId,
    },
    /// The node is not a member.
    NotAMember(NodeId),
    /// The node is already a voter.
    AlreadyAVoter(NodeId),
    /// The node is not a voter.
    NotAVoter(NodeId),
    /// The node has not responded recently.
    Silent(NodeId),
    /// The learner has not caught up (thesis §4.2.1).
    Lagging {
        /// The learner.
        node: NodeId,
        /// The number of entries it lacks.
        entries: u64,
    },
    /// Too few of the resulting voters are up and caught up to form a quorum.
    LosesQuorum {
        /// The number of voters after the change.
        voters: u32,
        /// How many of them are up and caught up.
        up: u32,
    },
    /// The last voter cannot be removed.
    LastVoter,
    /// The cluster has the maximum number of members.
    TooManyMembers,
    /// No other voter is up to take over leadership.
    NoOtherVoter,
    /// The transferee is already the leader.
    AlreadyLeader(NodeId),
    /// A leadership transfer is in progress.
    TransferInProgress,
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotLeader { hint: Some(node) } => write!(f, "not the leader; ask node {node}"),
            Self::NotLeader { hint: None } => write!(f, "no leader is known; retry"),
            Self::DiskFull => write!(f, "a disk is full; free some space"),
            Self::NoQuorum => write!(f, "too few voters are up and have disk space"),
            Self::InProgress => write!(f, "another membership change is in progress; retry"),
            Self::TermNotCommitted => write!(f, "the leader has not committed an entry yet; retry"),
            Self::AlreadyAMember(node) => write!(f, "node {node} is already a member"),
            Self::AddressTaken { by } => write!(f, "node {by} already has that address"),
            Self::NotAMember(node) => write!(f, "node {node} is not a member"),
            Self::AlreadyAVoter(node) => write!(f, "node {node} is already a voter"),
            Self::NotAVoter(node) => write!(f, "node {node} is not a voter"),
            Self::Silent(node) => write!(f, "node {node} is not responding"),
            Self::Lagging { node, .. } => write!(f, "node {node} has not caught up; retry"),
            Self::LosesQuorum { voters, up } => {
                write!(f, "only {up} of {voters} voters would work")
            }
            Self::LastVoter => write!(f, "the last voter cannot be removed"),
            Self::TooManyMembers => write!(f, "the cluster has the maximum number of members"),
            Self::NoOtherVoter => write!(f, "no other voter is up"),
            Self::AlreadyLeader(node) => write!(f, "node {node} is already the leader"),
            Self::TransferInProgress => write!(f, "a leadership transfer is in progress; retry"),
        }
    }
}

impl std::error::Error for Error {}
