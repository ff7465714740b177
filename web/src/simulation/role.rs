//! A node's role, at one instant and over time.

use raft_kv_consensus::{self as raft, Raft};
use raft_kv_protocol::id::Term;
use raft_kv_protocol::time::Instant;

/// A node's Raft role, or the reason why it has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// Crashed, or not started yet.
    Down,
    /// A node of a real cluster that does not respond. It may be down, paused or partitioned.
    Unreachable,
    /// Follows a leader, or waits for one (§5.2).
    Follower,
    /// Requests pre-votes (thesis §9.6).
    PreCandidate,
    /// Requests votes (§5.2).
    Candidate,
    /// Replicates the log (§5.3).
    Leader,
}

impl Role {
    /// The role of a running node.
    pub fn of(raft: &Raft) -> Self {
        match raft.role() {
            raft::Role::Follower(_) => Self::Follower,
            raft::Role::Candidate(candidate) if candidate.pre_vote => Self::PreCandidate,
            raft::Role::Candidate(_) => Self::Candidate,
            raft::Role::Leader(_) => Self::Leader,
        }
    }

    /// Whether the node is known to be up.
    pub fn is_up(self) -> bool {
        !matches!(self, Self::Down | Self::Unreachable)
    }

    /// The lowercase name, for text and CSS classes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Down => "down",
            Self::Unreachable => "unreachable",
            Self::Follower => "follower",
            Self::PreCandidate => "pre-candidate",
            Self::Candidate => "candidate",
            Self::Leader => "leader",
        }
    }
}

/// A period in which a node keeps its role, term and paused state. It lasts until the next span.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleSpan {
    /// The first step.
    pub step: u64,
    /// The start time.
    pub from: Instant,
    /// The node's role.
    pub role: Role,
    /// The node's term, or its last term if it is down.
    pub term: Term,
    /// Whether the node is paused. A paused node keeps its role.
    pub paused: bool,
}
