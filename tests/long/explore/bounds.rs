//! The bounds of an exploration. Within them the search is exhaustive.

use std::fmt;

/// The size of the largest cluster that can be explored.
pub(crate) const NODES_MAX: usize = 4;

/// A kind of event that may occur only a limited number of times in a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(usize)]
pub(crate) enum FaultBudget {
    /// A client write.
    Write,
    /// A client read.
    Read,
    /// A crash and restart.
    Crash,
    /// A leader's timeout, which sends a heartbeat or makes it step down by CheckQuorum.
    Heartbeat,
    /// A disk write that is not synced within the step that issued it.
    SlowWrite,
    /// A message that is delivered and also stays in flight.
    Duplicate,
    /// A deadline that passes without the node being woken.
    LateWake,
    /// An input that is batched with the next one.
    Batch,
    /// A log compaction.
    Snapshot,
    /// A membership change.
    Change,
    /// A leadership transfer.
    Transfer,
    /// A disk becoming full, or regaining free space.
    DiskFull,
    /// The loss of a node's disk.
    Wipe,
    /// An advance of a shared clock to one node's deadline. A budget of ticks enables read leases;
    /// without one, each node's clock runs independently.
    Tick,
}

/// The number of [`FaultBudget`] variants.
pub(crate) const BUDGET_KINDS: usize = 14;

const NAMES: [&str; BUDGET_KINDS] = [
    "writes",
    "reads",
    "crashes",
    "heartbeats",
    "slow disk writes",
    "duplicates",
    "late wakes",
    "batches",
    "snapshots",
    "membership changes",
    "transfers",
    "full disks",
    "lost disks",
    "clock ticks with read leases",
];

/// The initial state of an exploration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Start {
    /// No node has taken a step.
    Empty,
    /// Node 1 leads term 1, and every node knows that its first entry is committed.
    Leader,
    /// As [`Start::Leader`], and node 1 has just appended the joint configuration that replaces
    /// node 3 with node 4.
    Joint,
}

/// The parameters of one exploration.
#[derive(Clone, Debug)]
pub(crate) struct Bounds {
    /// The initial state.
    pub(crate) start: Start,
    /// The number of nodes.
    pub(crate) nodes: u8,
    /// The number of initial members, which are the nodes with the lowest ids.
    pub(crate) initial_members: u8,
    /// The highest term that any node may reach.
    pub(crate) terms: u8,
    /// The maximum number of messages in flight from one node to another. On overflow, every choice
    /// of messages to drop is explored.
    pub(crate) link: usize,
    /// The limit for each [`FaultBudget`]. At most 15, so that a count fits in 4 bits.
    pub(crate) budgets: [u8; BUDGET_KINDS],
}

impl Bounds {
    pub(crate) fn new(start: Start, terms: u8) -> Self {
        Self { start, nodes: 3, initial_members: 3, terms, link: 1, budgets: [0; BUDGET_KINDS] }
    }

    pub(crate) fn with(mut self, kind: FaultBudget, limit: u8) -> Self {
        self.budgets[kind as usize] = limit;
        self
    }

    pub(crate) fn link(mut self, messages: usize) -> Self {
        self.link = messages;
        self
    }

    pub(crate) fn nodes(mut self, nodes: u8) -> Self {
        self.nodes = nodes;
        self
    }

    pub(crate) fn initial_members(mut self, initial_members: u8) -> Self {
        self.initial_members = initial_members;
        self
    }

    /// Whether read leases are enabled.
    pub(crate) fn has_leases(&self) -> bool {
        self.limit(FaultBudget::Tick) > 0
    }

    pub(crate) fn limit(&self, kind: FaultBudget) -> u8 {
        self.budgets[kind as usize]
    }
}

impl fmt::Display for Bounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let start = match self.start {
            Start::Empty => "from scratch",
            Start::Leader => "from a leader",
            Start::Joint => "from a joint configuration",
        };
        write!(
            f,
            "{start}, {} nodes, {} initial members, terms up to {}, {} in flight per link",
            self.nodes, self.initial_members, self.terms, self.link
        )?;
        for (name, limit) in NAMES.iter().zip(self.budgets).filter(|(_, limit)| *limit > 0) {
            write!(f, ", {limit} {name}")?;
        }
        Ok(())
    }
}
