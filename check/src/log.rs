//! A node's log, and the difference between two of its versions.

use std::collections::VecDeque;
use std::fmt;

/// The position of an entry. Indexes start at 1, and the default is the position before the first.
///
/// The order is that of §5.4.1: the greater last entry belongs to the more up-to-date log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    /// The term in which a leader created the entry.
    pub term: u64,
    /// The entry's index.
    pub index: u64,
}

impl fmt::Display for EntryId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "entry {} of term {}", self.index, self.term)
    }
}

/// A command for the state machine. Only enough of it is kept to compare and to show it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// A hash of the whole command.
    pub hash: u64,
    /// Its first characters, without control characters.
    pub label: Box<str>,
}

/// A log entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// The term in which a leader created the entry.
    pub term: u64,
    /// The command, if the trace has it.
    pub command: Option<Command>,
}

/// A log, whose beginning may have been replaced by a snapshot (§7).
#[derive(Clone, Debug, Default)]
pub struct Log {
    base: EntryId,
    entries: VecDeque<Entry>,
}

/// What turns one version of a log into the next.
#[derive(Clone, Debug)]
pub struct LogChange {
    /// The last entry in the new version's snapshot.
    pub base: EntryId,
    /// The versions agree up to this index. Entries in either snapshot count as agreeing.
    pub kept: u64,
    /// The index of the first of `entries`.
    first: u64,
    /// The entries that replace everything from `first` on.
    entries: Vec<Entry>,
}

impl LogChange {
    /// The last index of the new version.
    pub fn last_index(&self) -> u64 {
        self.first - 1 + self.entries.len() as u64
    }

    /// The entry at `index` in the new version, if the change stores it.
    pub(crate) fn stored_entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(usize::try_from(index.checked_sub(self.first)?).ok()?)
    }

    pub(crate) fn stored_entries(&self) -> usize {
        self.entries.len()
    }
}

impl Log {
    /// The last entry in the snapshot.
    pub fn base(&self) -> EntryId {
        self.base
    }

    /// The last entry, which may be in the snapshot.
    pub fn last(&self) -> EntryId {
        let term = self.entries.back().map_or(self.base.term, |entry| entry.term);
        EntryId { term, index: self.base.index + self.entries.len() as u64 }
    }

    /// The entry at `index`, unless it is in the snapshot or past the end.
    pub fn entry(&self, index: u64) -> Option<&Entry> {
        self.entries.get(usize::try_from(index.checked_sub(self.base.index + 1)?).ok()?)
    }

    pub(crate) fn term_at(&self, index: u64) -> Option<u64> {
        if index == self.base.index { Some(self.base.term) } else { Some(self.entry(index)?.term) }
    }

    /// Whether the log has this entry. A snapshot is taken to have any entry before its last.
    pub(crate) fn holds(&self, id: EntryId) -> bool {
        id.index < self.base.index || self.term_at(id.index) == Some(id.term)
    }

    /// The last index up to which another log has this one's entries, or 0 if that is before the
    /// snapshot's last. By Log Matching, a binary search finds it.
    pub(crate) fn shared_with(&self, other: &Self) -> u64 {
        let is_shared =
            |index| self.term_at(index).is_some_and(|term| other.holds(EntryId { term, index }));
        if !is_shared(self.base.index) {
            return 0;
        }
        let (mut shared, mut unshared) = (self.base.index, self.last().index + 1);
        while shared + 1 < unshared {
            let middle = shared.midpoint(unshared);
            if is_shared(middle) { shared = middle } else { unshared = middle }
        }
        shared
    }

    /// Compares this log with a version that has `entries` from index `first` on, and is unchanged
    /// before. Returns `None` if that would leave a gap after `base`.
    pub(crate) fn diff(
        &self,
        base: EntryId,
        first: u64,
        mut entries: Vec<Entry>,
    ) -> Option<LogChange> {
        let grows_back = base.index < self.base.index;
        if first > base.index + 1 && (grows_back || first > self.last().index + 1) {
            return None;
        }
        let drop_front = |entries: &mut Vec<Entry>, count: u64| {
            entries.drain(..count.min(entries.len() as u64) as usize);
        };
        drop_front(&mut entries, (base.index + 1).saturating_sub(first));
        let first = first.max(base.index + 1);
        let agrees = |(index, entry): &(u64, &Entry)| {
            *index <= self.base.index || self.entry(*index) == Some(entry)
        };
        let same = (first..).zip(&entries).take_while(agrees).count() as u64;
        let reused = if grows_back { 0 } else { same };
        drop_front(&mut entries, reused);
        entries.shrink_to_fit();
        Some(LogChange { base, kept: first - 1 + same, first: first + reused, entries })
    }

    /// Turns this log into its next version. The changes must be applied in the trace's order.
    pub fn apply(&mut self, change: &LogChange) {
        let compacted = change.base.index.saturating_sub(self.base.index);
        self.entries.drain(..compacted.min(self.entries.len() as u64) as usize);
        self.entries.truncate((change.first - 1 - change.base.index) as usize);
        self.entries.extend(change.entries.iter().cloned());
        self.base = change.base;
    }
}
