//! The Raft log: the entries that are not compacted yet, held in memory, and their durability.
//!
//! An entry passes through three stages. It is *unstable* when appended, *submitted* once it is
//! part of a numbered disk write, and *durable* when that write completes.
//!
//! Writes complete asynchronously, so the log can be truncated while one is in flight. Truncating
//! from index `i` lowers the durable index, the submitted index and the end of every in-flight
//! write to at most `i - 1`. A write that completes later therefore cannot mark replacement entries
//! as durable.
//!
//! A caller can keep compacted entries on its disk. The log then remembers their [`Terms`].

mod terms;

pub(crate) use terms::Terms;

use crate::collections::chunked_vec::ChunkedVec;
use crate::collections::queue::Queue;
use crate::id::{EntryId, Index, Term, WriteSeq};
use crate::injected::{Bug, injected};
use crate::membership::Configuration;
use crate::message::{Entry, Payload};
use std::ops::{Add, Sub};

/// The memory of an entry beyond [`Entry::size`], in bytes.
const ENTRY_OVERHEAD_BYTES: usize = 32;

/// The size of a part of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogSize {
    /// The number of entries.
    pub entries: u64,
    /// The sum of their [sizes](Entry::size).
    pub bytes: usize,
}

impl LogSize {
    /// The size of `entries`.
    pub fn of<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Self {
        let sizes = entries.into_iter().map(|entry| Self { entries: 1, bytes: entry.size() });
        sizes.fold(Self::default(), Add::add)
    }

    /// The approximate memory of the entries in bytes.
    pub fn memory(self) -> usize {
        self.bytes + self.entries as usize * ENTRY_OVERHEAD_BYTES
    }
}

impl Add for LogSize {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self { entries: self.entries + other.entries, bytes: self.bytes + other.bytes }
    }
}

impl Sub for LogSize {
    type Output = Self;

    fn sub(self, part: Self) -> Self {
        Self { entries: self.entries - part.entries, bytes: self.bytes - part.bytes }
    }
}

/// The log. Invariants: `base.index <= last_index()` and `durable <= submitted <= last_index()`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Log {
    /// The last compacted entry, which directly precedes `entries`.
    base: EntryId,
    /// The terms up to `base`, as far back as the caller can read the entries.
    earlier: Terms,
    /// The caller cannot read the entries up to this index. It is the maximum until a first report.
    disk_start: Index,
    entries: ChunkedVec<Entry>,
    /// The total size of `entries`, in bytes.
    bytes: usize,
    /// Entries up to this index are durable or part of a write in flight.
    submitted: Index,
    /// The total size of the entries after `submitted`, in bytes.
    unstable_bytes: usize,
    /// The last index covered by each write in flight, oldest first.
    in_flight: Queue<WriteSeq, Index>,
    /// Entries up to this index are on this node's disk.
    durable: Index,
}

impl Log {
    /// Creates a log from durable `entries` that directly follow `base`.
    pub fn restore(base: EntryId, entries: Vec<Entry>) -> Self {
        let last = Index(base.index.0 + entries.len() as u64);
        let bytes = LogSize::of(&entries).bytes;
        let (entries, in_flight) = (entries.into_iter().collect(), Queue::default());
        Self {
            base,
            earlier: Terms::default(),
            disk_start: Index(u64::MAX),
            entries,
            bytes,
            submitted: last,
            unstable_bytes: 0,
            in_flight,
            durable: last,
        }
    }

    /// Adopts the [terms](crate::Durable::earlier_terms) of the entries on disk up to the base.
    pub(crate) fn with_earlier_terms(self, terms: Vec<EntryId>) -> Self {
        let disk_start = terms.first().map_or(self.disk_start, |start| start.index);
        Self { earlier: Terms(terms), disk_start, ..self }
    }

    /// The entry after which the log is complete, in memory or on disk. A follower that lacks this
    /// entry needs a snapshot. It is the [base](Log::base), unless the caller has reported
    /// [an earlier start](crate::Input::LogStart).
    pub fn start(&self) -> EntryId {
        self.earlier.start().unwrap_or(self.base)
    }

    /// Like [`Log::term_at`], but from the [start](Log::start) on.
    pub(crate) fn known_term_at(&self, index: Index) -> Option<Term> {
        if index < self.base.index { self.earlier.term_at(index) } else { self.term_at(index) }
    }

    /// Records that the caller can read the entries after `index`, and no earlier ones.
    pub(crate) fn set_disk_start(&mut self, index: Index) {
        self.disk_start = index;
        self.forget(index);
    }

    /// Gives up the entries on disk up to `index`.
    pub(crate) fn forget(&mut self, index: Index) {
        if index < self.base.index {
            self.earlier.advance(index);
        } else {
            self.earlier.0.clear();
        }
    }

    /// The last compacted entry, or the zero id if nothing is compacted.
    pub fn base(&self) -> EntryId {
        self.base
    }

    /// The id of the last entry, or the base if no entries follow it.
    pub fn last(&self) -> EntryId {
        let term = self.entries.last().map_or(self.base.term, |entry| entry.term);
        EntryId { term, index: self.last_index() }
    }

    /// The index of the last entry.
    pub fn last_index(&self) -> Index {
        Index(self.base.index.0 + self.entries.len() as u64)
    }

    /// The highest index that is durable on this node's disk.
    pub fn durable(&self) -> Index {
        self.durable
    }

    /// The highest index that is durable or part of a write in flight.
    pub fn submitted(&self) -> Index {
        self.submitted
    }

    /// The size of the entries that are in memory.
    pub fn size(&self) -> LogSize {
        LogSize { entries: self.entries.len() as u64, bytes: self.bytes }
    }

    /// The total size of the entries not yet submitted to the disk, in bytes.
    pub(crate) fn unstable_bytes(&self) -> usize {
        self.unstable_bytes
    }

    /// The entry at `index`, unless it is compacted or beyond the end.
    pub fn entry(&self, index: Index) -> Option<&Entry> {
        self.entries.get(self.position(index)?)
    }

    /// The configuration in the entry at `index`, if that is a configuration entry.
    pub fn configuration_at(&self, index: Index) -> Option<&Configuration> {
        match &self.entry(index)?.payload {
            Payload::Configuration(configuration) => Some(configuration),
            Payload::Noop | Payload::Command(_) => None,
        }
    }

    /// The term of the entry at `index`. `None` before the base and beyond the end.
    pub fn term_at(&self, index: Index) -> Option<Term> {
        if index == self.base.index {
            return Some(self.base.term);
        }
        self.entry(index).map(|entry| entry.term)
    }

    /// Entries from `first` on, within both limits. The first entry may exceed `bytes_max`.
    pub fn slice(&self, first: Index, entries_max: usize, bytes_max: usize) -> Vec<Entry> {
        let (mut slice, mut bytes) = (Vec::new(), 0);
        let Some(position) = self.position(first) else { return slice };
        for entry in self.entries.iter_from(position).take(entries_max) {
            bytes += entry.size();
            if bytes > bytes_max && !slice.is_empty() {
                break;
            }
            slice.push(entry.clone());
        }
        slice
    }

    /// Like [`Log::slice`], but stops before the first command. A full disk keeps a reserve for the
    /// other entry types, which are small.
    pub(crate) fn slice_until_command(
        &self,
        first: Index,
        entries_max: usize,
        bytes_max: usize,
    ) -> Vec<Entry> {
        let mut entries = self.slice(first, entries_max, bytes_max);
        let command = entries.iter().position(|entry| entry.payload.is_command());
        entries.truncate(command.unwrap_or(entries.len()));
        entries
    }

    /// Appends an entry and returns its id.
    #[doc(hidden)]
    pub fn append(&mut self, entry: Entry) -> EntryId {
        self.unstable_bytes += entry.size();
        self.bytes += entry.size();
        self.entries.push(entry);
        self.last()
    }

    /// Appends a leader's `entries`, which follow the matching entry at `prev` (§5.3). Returns the
    /// first and last index of the entries deleted because of a conflict, if any.
    pub(crate) fn append_from_leader(
        &mut self,
        prev: Index,
        entries: Vec<Entry>,
    ) -> Option<(Index, Index)> {
        let mut deleted = None;
        let mut index = prev;
        for entry in entries {
            index = index.next();
            // Log Matching: the same index and term mean the same entry. Keep it and what follows,
            // or a delayed message could delete entries that were already acknowledged.
            let is_compacted = index <= self.base.index && !injected(Bug::AppendsCompacted);
            if is_compacted || self.term_at(index) == Some(entry.term) {
                continue;
            }
            // The same index with a different term is a conflict: delete it and all that follow.
            if index <= self.last_index() {
                deleted = Some((index, self.last_index()));
                self.truncate(index);
            }
            self.append(entry);
        }
        if injected(Bug::LateMessageTruncates) && prev >= self.base.index {
            self.truncate_after(index);
        }
        deleted
    }

    /// The prefix of a leader's `entries` after `prev` that this node can store. That is all of
    /// them unless the disk is full, in which case it ends before the first command the log lacks.
    pub(crate) fn storable_prefix(
        &self,
        prev: Index,
        mut entries: Vec<Entry>,
        is_full: bool,
    ) -> Vec<Entry> {
        let is_storable = |&(offset, entry): &(u64, &Entry)| {
            let index = Index(prev.0 + 1 + offset);
            let is_present = index <= self.base.index || self.term_at(index) == Some(entry.term);
            is_present || !entry.payload.is_command()
        };
        if is_full {
            let count = (0..).zip(&entries).take_while(is_storable).count();
            entries.truncate(count);
        }
        entries
    }

    /// The last entry at which this log could match another log that contains `prev`: the last one
    /// whose index and term are both at most those of `prev`. Never earlier than the base.
    pub(crate) fn conflict_hint(&self, prev: EntryId) -> EntryId {
        let up_to = prev.index.0.saturating_sub(self.base.index.0).min(self.entries.len() as u64);
        // Terms never decrease along a log, so a binary search works.
        let within_term = self.entries.partition_point(|entry| entry.term <= prev.term) as u64;
        let index = Index(self.base.index.0 + up_to.min(within_term));
        EntryId { term: self.term_at(index).unwrap_or_default(), index }
    }

    /// The index of the [conflict hint](Log::conflict_hint), but as far back as the start.
    pub(crate) fn probe_index(&self, hint: EntryId) -> Index {
        let index = self.conflict_hint(hint).index;
        if index > self.base.index {
            return index;
        }
        let within_term = self.earlier.first_after(hint.term).map_or(index, Index::prev);
        within_term.min(hint.index).max(self.start().index)
    }

    /// Removes and returns the entries up to `index`, which a snapshot covers. Unstable entries are
    /// kept, so that the log on disk has no gap while the snapshot is still being written.
    pub(crate) fn compact(&mut self, index: Index) -> ChunkedVec<Entry> {
        let index = index.min(self.submitted);
        let Some(term) = self.term_at(index) else { return ChunkedVec::default() };
        let count = (index.0 - self.base.index.0) as usize;
        let mut next = self.base;
        while next.index <= index {
            self.earlier.push(next);
            let position = self.entries.partition_point(|entry| entry.term <= next.term);
            let Some(entry) = self.entries.get(position) else { break };
            next =
                EntryId { term: entry.term, index: Index(self.base.index.0 + 1 + position as u64) };
        }
        self.base = EntryId { term, index };
        self.forget(self.disk_start);
        self.bytes = LogSize::of(self.entries.iter_from(count)).bytes;
        self.entries.take_front(count)
    }

    /// Replaces the whole log with a snapshot that ends at `base`, and returns the old entries.
    /// They are known to match the leader's only up to `commit`, so nothing beyond that counts as
    /// durable until the snapshot is written.
    pub(crate) fn reset(&mut self, base: EntryId, commit: Index) -> ChunkedVec<Entry> {
        (self.base, self.bytes, self.unstable_bytes) = (base, 0, 0);
        self.earlier.0.clear();
        self.lower_watermarks(commit);
        std::mem::take(&mut self.entries)
    }

    /// Submits up to `bytes_max` bytes of unstable entries as write `seq`. Returns the index of the
    /// first one and the entries. If the disk is full, stops before the first command.
    pub(crate) fn take_unstable(
        &mut self,
        seq: WriteSeq,
        bytes_max: usize,
        is_full: bool,
    ) -> (Index, Vec<Entry>) {
        let first = self.submitted.max(self.base.index).next();
        let entries = if is_full {
            self.slice_until_command(first, usize::MAX, bytes_max)
        } else {
            self.slice(first, usize::MAX, bytes_max)
        };
        self.unstable_bytes -= entries.iter().map(Entry::size).sum::<usize>();
        let last = Index(first.0 - 1 + entries.len() as u64);
        if self.submitted != last {
            self.submitted = last;
            self.in_flight.push(seq, last);
        }
        (first, entries)
    }

    /// Whether there are unstable entries that the disk can accept now.
    pub fn has_unstable(&self, is_full: bool) -> bool {
        let next = self.entry(self.submitted.max(self.base.index).next());
        next.is_some_and(|next| !is_full || !next.payload.is_command())
    }

    /// Records that all writes up to `seq` are durable.
    pub(crate) fn persisted(&mut self, seq: WriteSeq) {
        while let Some(last) = self.in_flight.pop_up_to(seq) {
            self.durable = self.durable.max(last);
        }
    }

    /// Deletes all entries after `index`.
    pub(crate) fn truncate_after(&mut self, index: Index) {
        if index < self.last_index() {
            self.truncate(index.next());
        }
    }

    /// The position in `entries` that corresponds to `index`; `None` at or before the base.
    fn position(&self, index: Index) -> Option<usize> {
        usize::try_from(index.0.checked_sub(self.base.index.0 + 1)?).ok()
    }

    /// Deletes the entry at `from` and all that follow.
    fn truncate(&mut self, from: Index) {
        let unstable = from.max(self.submitted.next()).0..=self.last_index().0;
        let unstable = unstable.filter_map(|index| self.entry(Index(index)));
        self.unstable_bytes -= unstable.map(Entry::size).sum::<usize>();
        let kept = (from.0 - self.base.index.0 - 1) as usize;
        self.bytes -= LogSize::of(self.entries.iter_from(kept)).bytes;
        self.entries.truncate(kept);
        self.lower_watermarks(from.prev());
    }

    fn lower_watermarks(&mut self, to: Index) {
        self.submitted = self.submitted.min(to);
        self.durable = self.durable.min(to);
        for last in self.in_flight.values_mut() {
            *last = (*last).min(to);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::ClusterTime;
    use rand_core::{Rng as _, SeedableRng as _};
    use rand_pcg::Pcg32;
    use std::collections::VecDeque;

    fn entry(term: u64) -> Entry {
        Entry { term: Term(term), time: ClusterTime(0), payload: Payload::Noop }
    }

    #[test]
    fn slice_respects_the_byte_limit_but_returns_at_least_one_entry() {
        let (log, size) = (Log::restore(EntryId::default(), vec![entry(1); 5]), entry(1).size());
        let counts = [0, 3 * size - 1, 3 * size].map(|bytes| log.slice(Index(1), 9, bytes).len());
        assert_eq!(counts, [1, 2, 3]);
    }

    fn log(terms: &[u64]) -> Log {
        Log::restore(EntryId::default(), terms.iter().map(|term| entry(*term)).collect())
    }

    #[test]
    fn delayed_message_does_not_truncate_the_log() {
        let mut log = log(&[1, 1, 2]);
        assert_eq!(log.append_from_leader(Index(0), vec![entry(1)]), None);
        assert_eq!(log.last(), EntryId::new(2, 3));
    }

    #[test]
    fn a_conflict_removes_the_rest_of_the_log() {
        let mut log = log(&[1, 1, 2, 2]);
        assert_eq!(log.append_from_leader(Index(2), vec![entry(3)]), Some((Index(3), Index(4))));
        assert_eq!(log.last(), EntryId::new(3, 3));
        assert_eq!(log.durable(), Index(2));
    }

    #[test]
    fn the_hint_skips_a_whole_term() {
        let log = log(&[1, 1, 3, 3, 3]);
        assert_eq!(log.conflict_hint(EntryId::new(2, 5)), EntryId::new(1, 2));
        assert_eq!(log.conflict_hint(EntryId::new(4, 9)), EntryId::new(3, 5));
    }

    #[test]
    fn terms_of_compacted_entries_are_known_from_the_start_of_the_log_on_disk() {
        let mut log = log(&[1, 1, 3, 3, 4, 4]);
        log.set_disk_start(Index(1));
        log.compact(Index(3));
        log.compact(Index(5));
        let terms = |log: &Log| [0, 1, 2, 3, 4, 5, 6].map(|at| log.known_term_at(Index(at)));
        assert_eq!(terms(&log).map(|it| it.map_or(0, |term| term.0)), [0, 1, 1, 3, 3, 4, 4]);
        let hints = [(2, 6), (3, 3), (3, 6), (0, 0)].map(|(term, at)| EntryId::new(term, at));
        assert_eq!(hints.map(|hint| log.probe_index(hint).0), [2, 3, 4, 1]);
        log.set_disk_start(Index(4));
        assert_eq!((log.start(), log.known_term_at(Index(3))), (EntryId::new(3, 4), None));
    }

    /// Interleaves truncations, writes and completions at random, and checks against a model of the
    /// disk that every entry reported as durable is on it.
    #[test]
    fn completed_write_never_marks_replacement_entries_durable() {
        let mut rng = Pcg32::seed_from_u64(1);
        for _ in 0..500 {
            let (mut log, mut disk, mut seq) = (log(&[]), Vec::new(), WriteSeq(0));
            let mut writes: VecDeque<(WriteSeq, Index, Vec<Entry>)> = VecDeque::new();
            for term in 1..60 {
                match rng.next_u32() % 3 {
                    0 => {
                        let prev = Index(u64::from(rng.next_u32()) % (log.last_index().0 + 1));
                        log.append_from_leader(
                            prev,
                            vec![entry(term); rng.next_u32() as usize % 4],
                        );
                    }
                    1 if log.has_unstable(false) => {
                        seq = seq.next();
                        let (first, entries) =
                            log.take_unstable(seq, 40 * (1 + rng.next_u32() as usize % 4), false);
                        writes.push_back((seq, first, entries));
                    }
                    _ => {
                        let Some((seq, first, entries)) = writes.pop_front() else { continue };
                        disk.truncate(first.0 as usize - 1);
                        disk.extend(entries);
                        log.persisted(seq);
                    }
                }
                let unstable = log.slice(log.submitted().next(), usize::MAX, usize::MAX);
                assert_eq!(log.unstable_bytes(), unstable.iter().map(Entry::size).sum::<usize>());
                for index in 1..=log.durable().0 {
                    assert_eq!(disk.get(index as usize - 1), log.entry(Index(index)));
                }
            }
        }
    }
}
