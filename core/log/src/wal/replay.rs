//! Crash recovery: replays WAL segments, and distinguishes a torn tail from corruption.

use crate::wal::index::{LogIndex, Scan};
use crate::wal::record::{self, ALIGN, Body, Record};
use crate::wal::segment::{SEGMENT_HEADER_BYTES, SegmentHeader};
use crate::wal::tail::Tail;
use crate::wal::{Unsupported, last_record};
use raft_kv_consensus::internal::injected::{Bug, injected};
use raft_kv_consensus::{Entry, HardState, SnapshotMeta};
use raft_kv_protocol::id::{EntryId, Index};
use raft_kv_store::values::CorruptFile;
use std::fmt;

/// The state recovered from a WAL.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Replayed {
    /// Term and vote.
    pub hard_state: HardState,
    /// The latest snapshot's metadata, which tells the driver which snapshot file to load.
    pub snapshot: Option<SnapshotMeta>,
    /// The index of the first of `entries`.
    pub first: Index,
    /// The entries after the snapshot.
    pub entries: Vec<Entry>,
    /// Entries up to this index are known to be committed.
    pub commit: Index,
    /// Where to resume writing.
    pub tail: Tail,
}

/// Why a WAL is unusable. Every variant but `Unsupported` is corruption: the loss of data that was
/// once durable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ReplayError {
    /// The header of a segment that was in use is unreadable.
    Header {
        /// The segment number.
        segment: u64,
    },
    /// A record that was once durable is unreadable.
    Record {
        /// The segment number.
        segment: u64,
        /// The record's byte offset in the segment.
        offset: u64,
    },
    /// A segment is missing.
    Missing {
        /// The number of the first missing segment.
        segment: u64,
    },
    /// Entries are missing between two records.
    Gap {
        /// The first missing index.
        index: Index,
    },
    /// Another version wrote a segment header or a record. Nothing is lost.
    Unsupported(Unsupported),
    /// An entry compares a value that cannot be read.
    Value(CorruptFile),
}

impl From<Unsupported> for ReplayError {
    fn from(format: Unsupported) -> Self {
        Self::Unsupported(format)
    }
}

impl fmt::Display for ReplayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header { segment } => write!(f, "log segment {segment} has a corrupt header"),
            Self::Record { segment, offset } => {
                write!(f, "log segment {segment} has a corrupt record at byte {offset}")
            }
            Self::Missing { segment } => write!(f, "log segment {segment} is missing"),
            Self::Gap { index } => write!(f, "log entry {index} is missing"),
            Self::Unsupported(format) => write!(f, "the log has {format}"),
            Self::Value(corruption) => corruption.fmt(f),
        }
    }
}

impl std::error::Error for ReplayError {}

/// Replays a WAL written with `salt`. `segments` holds each segment's number and contents, in
/// ascending order. The caller must check that the headers name the right owner.
///
/// # Errors
///
/// If data that was once durable is unreadable or missing, or has an unknown format. A torn tail is
/// not an error; see [`Tail::torn`]. No input causes a panic.
pub fn replay(salt: u32, segments: &[(u64, &[u8])]) -> Result<Replayed, ReplayError> {
    let mut replay = Replay::new(salt);
    segments.iter().try_for_each(|(number, bytes)| replay.push(*number, bytes))?;
    replay.finish()
}

/// An incremental [`replay`], which needs only one segment in memory at a time.
#[derive(Debug, Default)]
pub struct Replay {
    salt: u32,
    replayed: Replayed,
    /// The number of the previously pushed segment.
    last_segment: u64,
    segment_count: usize,
    /// Set if the valid log ended before the last segment. That is only a torn tail, unless a later
    /// record proves that the missing part was durable; then this is the error to report.
    early_end: Option<ReplayError>,
    /// Whether a torn write follows the last valid record in its segment.
    has_torn_write: bool,
    /// What is wrong before the segments that have been replayed since. That is the error to
    /// report if they do not suffice.
    skipped: Option<ReplayError>,
    scan: Scan,
}

impl Replay {
    /// Starts replaying a WAL written with `salt`.
    pub fn new(salt: u32) -> Self {
        Self { salt, ..Self::default() }
    }

    /// Adds a retired segment to the [index](Replay::take_index). Such segments come before all
    /// others, in ascending order. They may be corrupt in any way, and recovery ignores them.
    pub fn push_retired(&mut self, number: u64, bytes: &[u8]) {
        self.scan.add_retired(self.salt, number, bytes);
    }

    /// Takes the index of the entries on disk, and their
    /// [terms](raft_kv_consensus::Durable::earlier_terms), after the last segment.
    pub fn take_index(&mut self) -> (LogIndex, Vec<EntryId>) {
        let base = self.replayed.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        std::mem::take(&mut self.scan).finish(base)
    }

    /// Replays the next segment.
    ///
    /// A copy that was made in two passes can have outdated segments, which the node has retired in
    /// between. So the replay begins anew after any corruption, and [`Replay::finish`] reports that
    /// unless the snapshot covers all that precedes. [`Tail::segments`] tells where the log begins.
    ///
    /// # Errors
    ///
    /// If the segment has an unknown format.
    pub fn push(&mut self, number: u64, bytes: &[u8]) -> Result<(), ReplayError> {
        let corruption = match self.push_needed(number, bytes) {
            Ok(()) => return Ok(()),
            Err(error @ ReplayError::Unsupported(_)) => return Err(error),
            Err(corruption) => corruption,
        };
        let is_earlier = match corruption {
            ReplayError::Header { segment }
            | ReplayError::Record { segment, .. }
            | ReplayError::Missing { segment } => segment < number && self.segment_count > 1,
            _ => false,
        };
        // A later corruption says more, unless nothing has been readable since the earlier one.
        let earlier = self.skipped.take().filter(|_| self.replayed.tail.segments.is_empty());
        *self = Self { skipped: earlier.or(Some(corruption)), ..Self::new(self.salt) };
        if is_earlier { self.push(number, bytes) } else { Ok(()) }
    }

    /// Replays the next segment of a log of which every part is needed.
    pub(super) fn push_needed(&mut self, number: u64, bytes: &[u8]) -> Result<(), ReplayError> {
        SegmentHeader::check_format(bytes)?;
        let last = std::mem::replace(&mut self.last_segment, number);
        let is_first = self.segment_count == 0;
        self.segment_count += 1;
        let salt = self.salt;
        let tail = &mut self.replayed.tail;
        if let Some(corruption) = &self.early_end {
            return if segment_proves_durable_beyond(bytes, salt, tail.position)? {
                Err(corruption.clone())
            } else {
                Ok(())
            };
        }
        let Some(header) = SegmentHeader::decode(bytes).filter(|header| header.number == number)
        else {
            // The crash may have happened while this segment was being opened. But the segment must
            // have been in use if its predecessors were retired, or if a record in it (or in a
            // later segment) was written after it was synced.
            let records = bytes.get(SEGMENT_HEADER_BYTES as usize..).unwrap_or_default();
            let was_in_use = is_first && number > 1;
            let corruption = ReplayError::Header { segment: number };
            if proves_durable_beyond(records, salt, tail.position, tail.position)? || was_in_use {
                return Err(corruption);
            }
            self.early_end = Some(corruption);
            return Ok(());
        };
        if is_first {
            (tail.position, tail.prev_crc) = (header.position, header.prev_crc);
        } else if number != last + 1
            || (header.position, header.prev_crc) != (tail.position, tail.prev_crc)
        {
            // This segment does not continue the log. Cut the log before it, unless the missing
            // part was once durable.
            let corruption = if number == last + 1 {
                ReplayError::Record { segment: last, offset: tail.offset }
            } else {
                ReplayError::Missing { segment: last + 1 }
            };
            if segment_proves_durable_beyond(bytes, salt, tail.position)? {
                return Err(corruption);
            }
            self.early_end = Some(corruption);
            return Ok(());
        }
        tail.segments.push((number, Index(0)));
        tail.offset = SEGMENT_HEADER_BYTES;
        tail.length = bytes.len() as u64;
        self.scan.begin_segment(&header);
        replay_segment(&mut self.replayed, &mut self.scan, salt, number, bytes)?;
        let tail = &self.replayed.tail;
        let rest = bytes.get(tail.offset as usize..).unwrap_or_default();
        let has_records = max_synced(rest, salt, tail.position)?.is_some();
        if has_records && proves_durable_beyond(rest, salt, tail.position, tail.position)? {
            return Err(ReplayError::Record { segment: number, offset: tail.offset });
        }
        // A torn write may have left nothing while a later write survived intact. That later record
        // must be erased too, or it could become valid again.
        let has_torn_write = record::has_header_for(rest, tail.position) || has_records;
        // So must other remains, where the judgement of the last record relies on zeros.
        let has_remains = last_record::is_never_recycled(tail) && !last_record::is_blank(rest);
        let is_corrupt = last_record::is_corrupt(rest, salt, tail);
        self.has_torn_write = has_torn_write || has_remains || is_corrupt;
        self.replayed.tail.is_last_record_corrupt = is_corrupt;
        Ok(())
    }

    /// Removes the entries that are committed so far, and returns them with their indexes.
    pub(super) fn take_committed(&mut self) -> impl Iterator<Item = (Index, Entry)> {
        let Replayed { first, entries, commit, .. } = &mut self.replayed;
        let count = commit.next().0.saturating_sub(first.0).min(entries.len() as u64);
        first.0 += count;
        (first.0 - count..first.0).map(Index).zip(entries.drain(..count as usize))
    }

    /// Returns the recovered state after the last segment.
    ///
    /// # Errors
    ///
    /// As for [`replay`].
    pub fn finish(mut self) -> Result<Replayed, ReplayError> {
        let Some(skipped) = self.skipped.take() else { return self.finish_log() };
        // Without a snapshot, the log has to begin with the first segment.
        if self.replayed.snapshot.is_none() {
            return Err(skipped);
        }
        self.finish_log().or(Err(skipped))
    }

    fn finish_log(mut self) -> Result<Replayed, ReplayError> {
        let tail = &mut self.replayed.tail;
        if let (None, Some((segment, _))) = (&self.early_end, tail.segments.last()) {
            let corruption = ReplayError::Record { segment: *segment, offset: tail.offset };
            // Segments are retired only after a record is durable in a remaining one. So if the
            // only segment left is not the first ever, it cannot be empty.
            let is_empty = tail.offset == SEGMENT_HEADER_BYTES;
            if self.segment_count == 1 && *segment > 1 && is_empty {
                return Err(corruption);
            }
            if injected(Bug::TornTailIsCorruption) && self.has_torn_write {
                return Err(corruption);
            }
        }
        tail.torn = self.early_end.is_some() || self.has_torn_write;
        if injected(Bug::TornTailStays) {
            tail.torn = self.early_end.is_some();
        }
        self.replayed.finish()
    }
}

/// Replays a segment's records, stopping at the first that is invalid or breaks the checksum chain.
fn replay_segment(
    replayed: &mut Replayed,
    scan: &mut Scan,
    salt: u32,
    number: u64,
    bytes: &[u8],
) -> Result<(), ReplayError> {
    loop {
        let tail = &mut replayed.tail;
        let rest = bytes.get(tail.offset as usize..).unwrap_or_default();
        let Some(record) = record::decode(rest, salt, tail.position)? else { return Ok(()) };
        if record.prev_crc != tail.prev_crc {
            return Ok(());
        }
        scan.add(number, tail.offset, &record);
        let Record { crc, synced, bytes: length, body, .. } = record;
        tail.offset += length as u64;
        tail.position += length as u64;
        tail.synced = synced;
        tail.prev_crc = crc;
        if let Some((_, last)) = tail.segments.last_mut()
            && !body.entries.is_empty()
        {
            *last = (*last).max(Index(body.first.0 + body.entries.len() as u64 - 1));
        }
        apply_record(replayed, body)?;
    }
}

/// Applies one record to the recovered state. Entries may start beyond the snapshot seen so far,
/// because a later snapshot may have retired the segments with the earlier ones.
fn apply_record(replayed: &mut Replayed, body: Body<'_>) -> Result<(), ReplayError> {
    replayed.commit = body.commit;
    if let Some(hard_state) = body.hard_state {
        replayed.hard_state = hard_state;
    }
    // The previous record may have added entries that its own snapshot already covers.
    if let Some(last) = replayed.snapshot.as_ref().map(|snapshot| snapshot.last) {
        replayed.drop_covered(last);
    }
    if let Some(snapshot) = body.snapshot {
        if body.replaces_log {
            replayed.entries.clear();
            replayed.first = snapshot.last.index.next();
        }
        replayed.drop_covered(snapshot.last);
        replayed.snapshot = Some(snapshot);
    }
    let is_empty = replayed.entries.is_empty();
    if !is_empty && body.first > replayed.next_index() {
        return Err(ReplayError::Gap { index: replayed.next_index() });
    }
    if body.entries.is_empty() {
        // A record without entries can still give the next index, in case earlier segments are
        // gone.
        if is_empty {
            replayed.first = replayed.first.max(body.first);
        }
    } else if is_empty || body.first < replayed.first {
        (replayed.first, replayed.entries) = (body.first, body.entries.into_owned());
    } else {
        // The new entries replace any conflicting suffix.
        if !injected(Bug::ReplayKeepsReplaced) {
            replayed.entries.truncate((body.first.0 - replayed.first.0) as usize);
        }
        replayed.entries.extend(body.entries.into_owned());
    }
    Ok(())
}

impl Replayed {
    /// The index after the last entry.
    fn next_index(&self) -> Index {
        Index(self.first.0.max(1) + self.entries.len() as u64)
    }

    /// Drops the entries covered by a snapshot that ends at `last`.
    fn drop_covered(&mut self, last: EntryId) {
        let covered = last.index.next().0.saturating_sub(self.first.0) as usize;
        self.entries.drain(..covered.min(self.entries.len()));
        self.first = self.first.max(last.index.next());
    }

    /// Checks that the entries start right after the snapshot.
    fn finish(mut self) -> Result<Self, ReplayError> {
        // Segments are retired only once a record naming a snapshot is durable in a remaining one.
        let first_segment = self.tail.segments.first().map_or(1, |(number, _)| *number);
        if first_segment > 1 && self.snapshot.is_none() {
            return Err(ReplayError::Missing { segment: 1 });
        }
        let last = self.snapshot.as_ref().map(|snapshot| snapshot.last).unwrap_or_default();
        self.drop_covered(last);
        self.tail.next_index = self.next_index();
        if self.first > last.index.next() {
            Err(ReplayError::Gap { index: last.index.next() })
        } else {
            Ok(self)
        }
    }
}

/// Whether a record in `segment` proves that the log was durable beyond `position`.
fn segment_proves_durable_beyond(
    segment: &[u8],
    salt: u32,
    position: u64,
) -> Result<bool, Unsupported> {
    let records = segment.get(SEGMENT_HEADER_BYTES as usize..).unwrap_or_default();
    SegmentHeader::decode(segment)
        .map_or(Ok(false), |header| proves_durable_beyond(records, salt, header.position, position))
}

/// Whether a record in `bytes`, which start at log position `start`, proves that the log was
/// durable beyond `position`.
fn proves_durable_beyond(
    bytes: &[u8],
    salt: u32,
    start: u64,
    position: u64,
) -> Result<bool, Unsupported> {
    let is_durable = max_synced(bytes, salt, start)?.is_some_and(|synced| synced > position);
    Ok(is_durable && !injected(Bug::CorruptionIsTornTail))
}

/// Scans `bytes`, which start at log position `start`, for valid records at any aligned offset.
/// Returns their highest synced position, or `None` if there are no records.
fn max_synced(bytes: &[u8], salt: u32, start: u64) -> Result<Option<u64>, Unsupported> {
    // Compare only the position field first, because a recycled segment is full of stale records.
    let (positions, _) =
        bytes.get(record::POSITION_OFFSET..).unwrap_or_default().as_chunks::<ALIGN>();
    let mut synced = None;
    for (slot, field) in positions.iter().enumerate() {
        let position = start.wrapping_add((slot * ALIGN) as u64);
        if u64::from_le_bytes(*field) == position {
            let record = record::decode(&bytes[slot * ALIGN..], salt, position)?;
            synced = synced.max(record.map(|record| record.synced));
        }
    }
    Ok(synced)
}
