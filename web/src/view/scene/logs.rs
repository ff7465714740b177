//! The nodes' logs as a table, with a row per node and a column per index.

use raft_kv_protocol::id::{EntryId, Index, Term};

/// The same range of indexes from every node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Logs {
    /// The visible indexes, in ascending order.
    pub indexes: Vec<Index>,
    /// The selected index.
    pub selected: Option<Index>,
    /// One row per node, in the order of the scene's nodes.
    pub rows: Vec<Row>,
}

/// The visible part of one node's log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// One cell per visible index.
    pub cells: Vec<Cell>,
    /// The leader's record of this follower's progress.
    pub progress: Option<Progress>,
    /// The last index in the node's snapshot, or 0. The log may still hold entries before it.
    pub snapshot: Index,
}

/// A follower's replication progress, as the leader records it (Figure 2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The highest index known to be replicated on the follower.
    pub match_index: Index,
    /// The index of the next entry to send.
    pub next_index: Index,
}

/// One index of one node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cell {
    /// The index is past the end of the log.
    Empty,
    /// The log ends at this index, before the visible range.
    Behind(Index),
    /// The node of a real cluster has not told what it has here.
    Unknown,
    /// The entry was compacted into a snapshot. Holds the last compacted entry.
    Compacted(EntryId),
    /// A log entry.
    Entry {
        /// The term in which the entry was created.
        term: Term,
        /// The entry's content, abbreviated.
        label: String,
        /// Whether the entry is on this node's disk.
        durable: bool,
        /// Whether this node knows that the entry is committed.
        committed: bool,
        /// Whether this node has applied the entry.
        applied: bool,
    },
}

impl Cell {
    /// The entry's term, if it is on disk. For a compacted entry, the last compacted entry's term.
    pub(crate) fn term_on_disk(&self) -> Option<Term> {
        match self {
            Self::Entry { term, durable, .. } => durable.then_some(*term),
            Self::Compacted(last) => Some(last.term),
            Self::Empty | Self::Behind(_) | Self::Unknown => None,
        }
    }
}
