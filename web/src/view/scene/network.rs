//! Links and partitions in the scene.

use raft_kv_protocol::id::NodeId;

/// The link between two nodes. "Forward" is from the lower ID to the higher.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The two nodes, lower ID first.
    pub pair: (NodeId, NodeId),
    /// Whether the forward direction is cut.
    pub cut_forward: bool,
    /// Whether the backward direction is cut.
    pub cut_backward: bool,
    /// Delay and loss in the forward direction.
    pub forward: Degradation,
    /// Delay and loss in the backward direction.
    pub backward: Degradation,
    /// The messages in flight, forward and backward. Counted only while the scene shows traffic.
    pub traffic: (usize, usize),
    /// Whether the link is selected.
    pub selected: bool,
}

impl Link {
    /// Whether either direction is cut, slow or lossy.
    pub fn has_faults(&self) -> bool {
        let none = Degradation::default();
        self.cut_forward || self.cut_backward || self.forward != none || self.backward != none
    }
}

/// Injected delay and message loss.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Degradation {
    /// The extra delay of each message, in milliseconds.
    pub delay_ms: u64,
    /// The percentage of messages lost, rounded up.
    pub loss_percent: u32,
}

/// One side of a partition: nodes that are connected directly, or through voters or the leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Side {
    /// The nodes on this side that are up.
    pub nodes: Vec<NodeId>,
    /// Whether the nodes that can vote form a quorum.
    pub has_quorum: bool,
    /// The number of voters in this side's configuration, if a bug lets the sides disagree on it.
    pub own_voter_count: Option<usize>,
}
