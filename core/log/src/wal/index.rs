//! Finds old entries in the segments, for followers and archivers that lag behind.
//!
//! A segment can hold entries that a later record has replaced, so an entry cannot be found by
//! reading alone. The index follows the records in order, and divides the valid entries into
//! *runs*: ranges of bytes whose records continue each other. It takes one run for each 256 KiB of
//! log.
//!
//! A segment that recovery no longer needs is *retired*. A driver keeps it while somebody needs its
//! entries, but never depends on it. A read verifies each record, so corruption only shortens the
//! log.

use crate::wal::record::{self, Body};
use crate::wal::segment::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::wal::{DiskWrite, Op};
use raft_kv_consensus::Entry;
use raft_kv_protocol::id::{EntryId, Index};
use std::collections::VecDeque;

/// A run takes no further record once it is this long.
const RUN_BYTES: u64 = 256 << 10;

/// Which retired segments are worth keeping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRetention {
    /// Somebody needs the entries after this one.
    pub after: Index,
    /// The most bytes of retired segments to keep for that.
    pub bytes_max: u64,
    /// No segment with a lower number is kept.
    pub first_segment: u64,
}

impl LogRetention {
    /// Keeps every segment.
    pub const ALL: Self = Self { after: Index(0), bytes_max: u64::MAX, first_segment: 0 };
}

/// Consecutive records in one segment, none of which replaces an entry of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The segment's number.
    pub segment: u64,
    /// The byte offset of the first record in the segment.
    pub offset: u64,
    /// The length of the records in bytes.
    pub bytes: u64,
    /// The position of the first record in the whole log.
    position: u64,
    first: Index,
    /// The last entry that no later record has replaced.
    last: Index,
}

/// Where the entries of the log are on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogIndex {
    /// Ordered by segment and by index, without a gap between their entries.
    runs: VecDeque<Run>,
    /// Whether the next record can join the last run.
    is_open: bool,
    start: Index,
}

impl LogIndex {
    /// The index after which entries can be read.
    pub fn start(&self) -> Index {
        self.start
    }

    /// Adds a write. `ops` are what [`Wal::append`](super::Wal::append) has returned for it.
    pub fn add_write(&mut self, write: &DiskWrite, ops: &[Op]) {
        if let Some(meta) = &write.installed {
            *self = Self { start: meta.last.index, ..Self::default() };
        }
        for op in ops {
            if let Op::Write { number, offset, bytes } = op {
                let place = (*number, *offset, record::position(bytes));
                self.add(place, bytes.len(), write.first, write.entries.len());
            }
        }
    }

    /// Adds a record of `bytes` with `count` entries, given its segment, offset and position.
    fn add(&mut self, place: (u64, u64, u64), bytes: usize, first: Index, count: usize) {
        if count == 0 {
            return;
        }
        let ((segment, offset, position), bytes) = (place, bytes as u64);
        let last = Index(first.prev().0.saturating_add(count as u64));
        while self.runs.back().is_some_and(|run| run.first >= first) {
            self.runs.pop_back();
            self.is_open = false;
        }
        if let Some(run) = self.runs.back_mut() {
            let continues = self.is_open && run.last.next() == first && run.segment == segment;
            if continues && run.bytes < RUN_BYTES {
                (run.bytes, run.last) = (offset + bytes - run.offset, last);
                return;
            }
            run.last = run.last.min(first.prev());
            if run.last.next() < first {
                self.runs.clear();
            }
        }
        if self.runs.is_empty() {
            self.start = first.prev();
        }
        self.runs.push_back(Run { segment, offset, bytes, position, first, last });
        self.is_open = true;
    }

    /// The run that holds the entry at `index`.
    pub fn locate(&self, index: Index) -> Option<Run> {
        let run = self.runs.get(self.runs.partition_point(|run| run.last < index))?;
        (run.first <= index).then_some(*run)
    }

    /// Gives up a run that cannot be read, and all before it.
    pub fn discard(&mut self, corrupt: &Run) {
        self.discard_while(|run| run.position <= corrupt.position);
    }

    fn discard_while(&mut self, is_gone: impl Fn(&Run) -> bool) {
        while let Some(run) = self.runs.pop_front_if(|run| is_gone(run)) {
            self.start = self.start.max(run.last);
        }
    }

    /// Decides which of the retired segments, those below `first_live`, to keep, and forgets the
    /// others. Returns the number of the first segment to keep. A segment counts as at least
    /// `segment_bytes` long.
    pub fn retain(&mut self, first_live: u64, retention: LogRetention, segment_bytes: u64) -> u64 {
        // The entry at `after` stays too, because a restart must find its term.
        let needed = self.runs.get(self.runs.partition_point(|run| run.last < retention.after));
        let oldest = needed.map_or(first_live, |run| run.segment).max(retention.first_segment);
        let mut first = first_live;
        let mut bytes = 0_u64;
        while first > oldest {
            let last_run = self.runs[self.runs.partition_point(|run| run.segment < first) - 1];
            let used =
                if last_run.segment == first - 1 { last_run.offset + last_run.bytes } else { 0 };
            bytes += used.max(segment_bytes);
            if bytes > retention.bytes_max {
                break;
            }
            first -= 1;
        }
        self.discard_while(|run| run.segment < first);
        first
    }
}

/// A range of entries that are committed and durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogRange {
    /// The first entry.
    pub first: Index,
    /// The last entry.
    pub last: Index,
    /// Reading stops early once the entries have this [size](Entry::size) in bytes.
    pub bytes_max: usize,
}

impl LogRange {
    /// Reads the entries from a log that was written with `salt`. `locate` is
    /// [`LogIndex::locate`], and `read` returns the bytes of a run, or `None` if that fails.
    ///
    /// Returns the entries up to the first that is missing. If that is because a run is corrupt, it
    /// also returns the run, which the driver should [discard](LogIndex::discard).
    pub fn read(
        self,
        salt: u32,
        mut locate: impl FnMut(Index) -> Option<Run>,
        mut read: impl FnMut(&Run) -> Option<Vec<u8>>,
    ) -> (Vec<Entry>, Option<Run>) {
        let mut entries = Vec::new();
        let mut next = self.first;
        let mut size = 0;
        let is_wanted = |next: Index, size: usize| next <= self.last && size < self.bytes_max;
        while is_wanted(next, size)
            && let Some(run) = locate(next)
        {
            let bytes = read(&run).unwrap_or_default();
            let mut offset = 0;
            while is_wanted(next, size) && next <= run.last {
                let rest = bytes.get(offset..).unwrap_or_default();
                let Ok(Some(record)) = record::decode(rest, salt, run.position + offset as u64)
                else {
                    return (entries, Some(run));
                };
                offset += record.bytes;
                for (index, entry) in (record.body.first.0..).zip(record.body.entries.into_owned())
                {
                    if index == next.0 && next <= run.last && is_wanted(next, size) {
                        (next, size) = (next.next(), size + entry.size());
                        entries.push(entry);
                    }
                }
            }
        }
        (entries, None)
    }
}

/// Builds the index at startup, from the retired segments and then from the live ones.
#[derive(Debug, Default)]
pub(super) struct Scan {
    index: LogIndex,
    /// The oldest entry whose term is known, and the first entry of each later term.
    terms: Vec<EntryId>,
    /// The position after the latest record, and that record's checksum.
    end: (u64, u32),
}

impl Scan {
    /// Begins the next segment. If records are missing before it, they may have replaced any
    /// earlier entry, so none of those can be trusted.
    pub(super) fn begin_segment(&mut self, header: &SegmentHeader) {
        let start = (header.position, header.prev_crc);
        if self.end != start {
            *self = Self { end: start, ..Self::default() };
        }
    }

    /// Adds a retired segment, as far as it is intact.
    pub(super) fn add_retired(&mut self, salt: u32, number: u64, bytes: &[u8]) {
        let Some(header) = SegmentHeader::decode(bytes).filter(|header| header.number == number)
        else {
            return *self = Self::default();
        };
        self.begin_segment(&header);
        let mut offset = SEGMENT_HEADER_BYTES;
        while let Some(rest) = bytes.get(offset as usize..)
            && let Ok(Some(record)) = record::decode(rest, salt, self.end.0)
            && record.prev_crc == self.end.1
        {
            self.add(number, offset, &record);
            offset += record.bytes as u64;
        }
    }

    /// Adds the next record, which is at `offset` in `segment`.
    pub(super) fn add(&mut self, segment: u64, offset: u64, record: &record::Record) {
        let Body { snapshot, replaces_log, first, entries, .. } = &record.body;
        self.end = (record.position.wrapping_add(record.bytes as u64), record.crc);
        if let Some(meta) = snapshot.as_ref().filter(|_| *replaces_log) {
            self.index = LogIndex { start: meta.last.index, ..LogIndex::default() };
            self.terms = vec![meta.last];
        }
        if entries.is_empty() {
            return;
        }
        let next = self.index.runs.back().map_or(self.index.start, |run| run.last).next();
        self.terms.truncate(self.terms.partition_point(|id| id.index < *first && *first <= next));
        if *first == Index(1) {
            self.terms = vec![EntryId::default()];
        }
        for (index, entry) in (first.0..).zip(entries.iter()) {
            if self.terms.last().is_none_or(|id| id.term != entry.term) {
                self.terms.push(EntryId::new(entry.term.0, index));
            }
        }
        self.index.add((segment, offset, record.position), record.bytes, *first, entries.len());
    }

    /// Returns the index, and the [terms](raft_kv_consensus::Durable::earlier_terms) up to `base`,
    /// which is the last entry of the snapshot.
    pub(super) fn finish(self, base: EntryId) -> (LogIndex, Vec<EntryId>) {
        let Self { mut index, mut terms, .. } = self;
        terms.retain(|id| id.index <= base.index);
        let reaches_base = index.runs.back().is_some_and(|run| run.last >= base.index)
            && terms.last().is_some_and(|id| id.term == base.term)
            && terms.is_sorted_by(|a, b| a.term < b.term);
        if !reaches_base {
            terms = vec![base];
        }
        index.start = terms[0].index;
        (index, terms)
    }
}

#[cfg(test)]
mod tests;
