//! Remembers the end of the cluster's log, with the upkeep of leases folded.
//!
//! While a lease exists, the leader appends a tick up to twice a second, and its holder renews it.
//! An excerpt then covers only a few seconds, and would soon show nothing else.

use raft_kv_protocol::id::{Index, Term};
use raft_kv_protocol::request::{EntryContent, EntrySummary, LogExcerpt};

/// The number of items that are kept: more than fit on a screen.
const ITEMS_MAX: usize = 24;

/// The number of items that are wanted, and how many entries are read to find them.
const ITEMS_MIN: usize = 8;
const ENTRIES_READ_MAX: u64 = 4_096;

/// One entry, or consecutive ticks and renewals of one term.
#[derive(Clone, Debug)]
pub struct Item {
    /// The first index.
    pub first: Index,
    /// The last index.
    pub last: Index,
    /// The term of the entries.
    pub term: Term,
    /// What the first of them holds.
    pub content: EntryContent,
}

impl Item {
    /// Whether the entries are ticks or renewals.
    pub fn is_upkeep(&self) -> bool {
        matches!(&self.content, EntryContent::Other(kind) if kind == "tick" || kind == "renew")
    }

    fn of(entry: &EntrySummary) -> Self {
        let content = entry.content.clone();
        Self { first: entry.index, last: entry.index, term: entry.term, content }
    }
}

/// The latest entries, without a gap.
#[derive(Debug, Default)]
pub struct LogTail {
    /// The items, the oldest first.
    pub items: Vec<Item>,
    /// The items up to this index cannot change.
    commit_index: Index,
    /// Earlier entries cannot be read.
    base: Index,
}

impl LogTail {
    /// The item that has an index.
    pub fn get(&self, index: Index) -> Option<&Item> {
        self.items.iter().find(|item| (item.first..=item.last).contains(&index))
    }

    /// Whether the entry with this index and term is known to be committed.
    pub fn is_committed(&self, index: Index, term: Term) -> bool {
        index <= self.commit_index && self.get(index).is_some_and(|item| item.term == term)
    }

    /// Replaces the newest entries with those of an excerpt from the most advanced log.
    pub fn extend(&mut self, excerpt: &LogExcerpt) {
        let Some(first) = excerpt.entries.first().map(|entry| entry.index) else { return };
        let kept = Index(first.0.saturating_sub(1));
        if kept > self.commit_index || self.items.last().is_some_and(|last| last.last < kept) {
            self.items.clear();
        }
        self.items.retain(|item| item.first <= kept);
        if let Some(last) = self.items.last_mut() {
            last.last = last.last.min(kept);
        }
        self.items.extend(excerpt.entries.iter().map(Item::of));
        self.commit_index = excerpt.commit_index;
        self.base = self.base.max(excerpt.base.index);
        self.fold();
    }

    /// The index from which to read earlier entries, if folding leaves too few items for a screen.
    pub fn wanted(&self) -> Option<Index> {
        let first = self.items.first()?.first.0;
        let is_wanted = self.items.len() < ITEMS_MIN
            && self.items.iter().any(|item| item.first < item.last)
            && first > self.base.0 + 1
            && self.items.last()?.last.0 - first < ENTRIES_READ_MAX;
        is_wanted.then(|| Index(first.saturating_sub(LogExcerpt::ENTRIES_MAX).max(1)))
    }

    /// Adds the earlier entries that [`Self::wanted`] has asked for.
    pub fn prepend(&mut self, excerpt: &LogExcerpt) {
        let Some(first) = self.items.first().map(|item| item.first) else { return };
        let earlier = excerpt.entries.iter().filter(|entry| entry.index < first);
        let earlier = Vec::from_iter(earlier.map(Item::of));
        self.base = self.base.max(excerpt.base.index);
        if earlier.last().is_some_and(|item| item.last.0 + 1 == first.0) {
            self.items.splice(..0, earlier);
            self.fold();
        }
    }

    fn fold(&mut self) {
        self.items.dedup_by(|next, item| {
            let is_run = item.is_upkeep() && next.is_upkeep() && item.term == next.term;
            if is_run {
                item.last = next.last;
            }
            is_run
        });
        self.items.drain(..self.items.len().saturating_sub(ITEMS_MAX));
    }
}
