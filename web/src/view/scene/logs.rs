//! The nodes' logs side by side, as data.

use super::Scene;
use raft_core::id::{EntryId, Index, NodeId, Term};
use std::ops::RangeInclusive;
use std::time::Duration;

/// For so long one sees where entries were discarded: others take their place in the same step.
const DISCARDED_FOR: Duration = Duration::from_secs(1);

impl Scene {
    /// The entries that a node has discarded a moment ago (§5.3); index 0, which is none, if it has
    /// not.
    pub fn discarded(&self, node: NodeId) -> RangeInclusive<Index> {
        let recent = self.story.iter().take_while(|told| self.now < told.at + DISCARDED_FOR);
        let last = recent.filter(|told| told.node == Some(node)).find_map(|told| told.truncated);
        let [from, last] = last.unwrap_or_default();
        from..=last
    }
}

/// The logs side by side: a window of indexes, the same for all nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Logs {
    /// The indexes shown.
    pub indexes: Vec<Index>,
    /// The one that the visitor has picked.
    pub picked: Option<Index>,
    /// One row per node, in the order of the nodes.
    pub rows: Vec<Row>,
}

/// One node's log, as far as it is shown.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Row {
    /// One place per index.
    pub cells: Vec<Cell>,
    /// What the leader believes of it.
    pub believed: Option<Believed>,
    /// The last entry of its snapshot, 0 without one. Entries may be kept that are in it, too.
    pub snapshot: Index,
}

impl Row {
    /// The `cells` from index `first` on of a log that has a `snapshot` and ends at `last`. One
    /// that is far behind does not look empty.
    pub(crate) fn new(
        mut cells: Vec<Cell>,
        first: Index,
        [snapshot, last]: [Index; 2],
        believed: Option<Believed>,
    ) -> Self {
        if let Some(cell) = cells.first_mut().filter(|_| Index(0) < last && last < first) {
            *cell = Cell::Behind(last);
        }
        Self { cells, believed, snapshot }
    }
}

/// Where a follower is, as its leader sees it (Figure 2).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Believed {
    /// It has all entries up to here: `matchIndex`.
    pub matching: Index,
    /// It is sent this one next: `nextIndex`. A real leader does not say.
    pub next: Option<Index>,
}

/// One index of one node's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cell {
    /// The log does not reach so far.
    Empty,
    /// It ends at this entry, before all that are shown.
    Behind(Index),
    /// Held only as part of a snapshot, which reaches up to the entry named here; or too old for a
    /// real node to tell.
    Folded(Option<EntryId>),
    /// An entry.
    Entry {
        /// The term of the leader that made it.
        term: Term,
        /// What it says, in a few letters.
        says: String,
        /// Whether it is on this node's disk.
        durable: bool,
        /// Whether this node knows that it is committed.
        committed: bool,
        /// Whether this node has carried it out.
        applied: bool,
    },
}

impl Cell {
    /// The term of what the disk has at this place; of a snapshot, the term of its last entry.
    pub(crate) fn term_on_disk(&self) -> Option<Term> {
        match self {
            Self::Entry { term, durable, .. } => durable.then_some(*term),
            Self::Folded(last) => last.map(|last| last.term),
            Self::Empty | Self::Behind(_) => None,
        }
    }
}
