//! The terms of the entries that have left memory, but are still on the caller's disk.
//!
//! The consistency check (§5.3) needs the term of any entry from which a leader can replicate.
//! Terms change rarely, so one ID for each term is enough, and finding a term never needs the disk.

use crate::id::{EntryId, Index, Term};

/// The entry at which the log on disk starts, and then the first entry of each later term.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Terms(pub(crate) Vec<EntryId>);

impl Terms {
    pub(crate) fn start(&self) -> Option<EntryId> {
        self.0.first().copied()
    }

    /// The term at `index`, which must not be beyond the entries that were added.
    pub(crate) fn term_at(&self, index: Index) -> Option<Term> {
        let count = self.0.partition_point(|id| id.index <= index);
        self.0[..count].last().map(|id| id.term)
    }

    /// The first known entry whose term is higher than `term`.
    pub(crate) fn first_after(&self, term: Term) -> Option<Index> {
        self.0.get(self.0.partition_point(|id| id.term <= term)).map(|id| id.index)
    }

    /// Adds a later entry. The first one of each term must not be skipped.
    pub(crate) fn push(&mut self, id: EntryId) {
        if self.0.last().is_none_or(|last| last.term != id.term) {
            self.0.push(id);
        }
    }

    /// Moves the start forward to `index`, which must not be beyond the entries that were added.
    pub(crate) fn advance(&mut self, index: Index) {
        let count = self.0.partition_point(|id| id.index <= index);
        if count > 0 {
            self.0.drain(..count - 1);
            self.0[0].index = index;
        }
    }
}
