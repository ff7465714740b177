//! From bytes back to what a node remembers.

use crate::id::{EntryId, Index};
use crate::injected::{Bug, injected};
use crate::raft::HardState;
use crate::raft::message::{Entry, SnapshotMeta};
use crate::wal::record::{self, ALIGN, Body, Record};
use crate::wal::{SEGMENT_HEADER_BYTES, SegmentHeader};
use std::fmt;

/// What a log says, and where it goes on.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Replayed {
    /// Term and vote.
    pub hard_state: HardState,
    /// The newest snapshot's description; the driver reads the snapshot of that name.
    pub snapshot: Option<SnapshotMeta>,
    /// The index of the first of `entries`.
    pub first: Index,
    /// The entries after the snapshot.
    pub entries: Vec<Entry>,
    /// Entries up to here were known to be committed.
    pub commit: Index,
    /// Where writing goes on.
    pub tail: Tail,
}

/// The end of a log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tail {
    /// The segments in use, oldest first, each with the last index it holds an entry for.
    pub segments: Vec<(u64, Index)>,
    /// Where the next record goes in the last of them.
    pub offset: u64,
    /// The length of the last of them.
    pub length: u64,
    /// Where that is in the whole log, in bytes.
    pub position: u64,
    /// Up to which position records say that all was durable. A sync of the rest may have failed, and the cache of the
    /// system may hold it all the same: the driver writes it again before it syncs.
    pub synced: u64,
    /// The checksum of the last record.
    pub link: u32,
    /// The index that comes after the last entry.
    pub end: Index,
    /// Whether a record begins at `offset` that does not end, or segments follow that were never in
    /// use: a write that was never confirmed. The driver zeroes the bytes and removes the segments
    /// before it writes.
    pub torn: bool,
}

/// Why a log cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Damage {
    /// A segment's header is unreadable, though later segments are in use.
    Header {
        /// The segment.
        segment: u64,
    },
    /// A record is unreadable, though it was durable once.
    Record {
        /// The segment.
        segment: u64,
        /// Where in it.
        offset: u64,
    },
    /// A segment is missing.
    Missing {
        /// The first segment missing.
        segment: u64,
    },
    /// Entries are missing between two records.
    Gap {
        /// The first index missing.
        index: Index,
    },
}

impl fmt::Display for Damage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Header { segment } => write!(f, "log segment {segment} has a damaged header"),
            Self::Record { segment, offset } => {
                write!(f, "log segment {segment} is damaged at byte {offset}, before its end")
            }
            Self::Missing { segment } => write!(f, "log segment {segment} is missing"),
            Self::Gap { index } => write!(f, "log entry {index} is missing"),
        }
    }
}

impl std::error::Error for Damage {}

/// Reads the segments of a log that was written with `salt`, given with their numbers in rising order. Never panics,
/// whatever the bytes. The caller has checked that the headers name the right owner.
pub fn replay(salt: u32, segments: &[(u64, &[u8])]) -> Result<Replayed, Damage> {
    let mut replay = Replay::new(salt);
    segments.iter().try_for_each(|(number, bytes)| replay.push(*number, bytes))?;
    replay.finish()
}

/// The same, a segment at a time, so that no more than one need be in memory.
#[derive(Debug, Default)]
pub struct Replay {
    salt: u32,
    replayed: Replayed,
    /// The number of the segment before, and how many there were.
    last: u64,
    count: usize,
    /// The log ended before the segments did: this is the damage if something behind it was durable once.
    ended: Option<Damage>,
    /// Whether something stands behind the last record, in the segment that holds it.
    is_followed: bool,
}

impl Replay {
    /// Nothing is taken in yet of a log that was written with `salt`.
    pub fn new(salt: u32) -> Self {
        Self { salt, ..Self::default() }
    }

    /// Takes in the next segment.
    pub fn push(&mut self, number: u64, bytes: &[u8]) -> Result<(), Damage> {
        let (last, is_first) = (std::mem::replace(&mut self.last, number), self.count == 0);
        self.count += 1;
        let salt = self.salt;
        let tail = &mut self.replayed.tail;
        if let Some(damage) = &self.ended {
            return if is_durable_after(bytes, salt, tail.position) {
                Err(damage.clone())
            } else {
                Ok(())
            };
        }
        let Some(header) = SegmentHeader::decode(bytes).filter(|header| header.number == number)
        else {
            // It may have been on its way to being opened, and so may those behind it. But the oldest
            // of several uses was open, and so was one with something durable in it or behind it.
            let records = bytes.get(SEGMENT_HEADER_BYTES as usize..).unwrap_or_default();
            let was_open = is_first && number > 1;
            let damage = Damage::Header { segment: number };
            if was_open || durable_record_in(records, salt, tail.position, tail.position) {
                return Err(damage);
            }
            self.ended = Some(damage);
            return Ok(());
        };
        if is_first {
            (tail.position, tail.link) = (header.position, header.link);
        } else if number != last + 1 || (header.position, header.link) != (tail.position, tail.link)
        {
            // The log ended before. Cut there, unless what is missing was durable once.
            let damage = if number == last + 1 {
                Damage::Record { segment: last, offset: tail.offset }
            } else {
                Damage::Missing { segment: last + 1 }
            };
            if is_durable_after(bytes, salt, tail.position) {
                return Err(damage);
            }
            self.ended = Some(damage);
            return Ok(());
        }
        tail.segments.push((number, Index(0)));
        tail.offset = SEGMENT_HEADER_BYTES;
        tail.length = bytes.len() as u64;
        read_segment(&mut self.replayed, salt, bytes)?;
        let tail = &self.replayed.tail;
        let rest = bytes.get(tail.offset as usize..).unwrap_or_default();
        let has_records = synced_by(rest, salt, tail.position).is_some();
        if has_records && durable_record_in(rest, salt, tail.position, tail.position) {
            return Err(Damage::Record { segment: number, offset: tail.offset });
        }
        // Of a torn write nothing may be left, and of the write behind it all: that must not come back.
        self.is_followed = record::is_begun(rest, tail.position) || has_records;
        Ok(())
    }

    /// What the log says, all segments taken in.
    pub fn finish(mut self) -> Result<Replayed, Damage> {
        let tail = &mut self.replayed.tail;
        if let (None, Some((segment, _))) = (&self.ended, tail.segments.last()) {
            let damage = Damage::Record { segment: *segment, offset: tail.offset };
            // Older segments went only after a record was durable in one of those that stayed.
            let lost_all = self.count == 1 && *segment > 1 && tail.offset == SEGMENT_HEADER_BYTES;
            if lost_all || (self.is_followed && injected(Bug::TornTailIsDamage)) {
                return Err(damage);
            }
        }
        tail.torn = self.ended.is_some() || (self.is_followed && !injected(Bug::TornTailStays));
        self.replayed.finish()
    }
}

fn read_segment(replayed: &mut Replayed, salt: u32, bytes: &[u8]) -> Result<(), Damage> {
    loop {
        let tail = &mut replayed.tail;
        let rest = bytes.get(tail.offset as usize..).unwrap_or_default();
        let Some(record) = record::decode(rest, salt, tail.position) else { return Ok(()) };
        if record.link != tail.link {
            return Ok(());
        }
        let Record { crc, synced, bytes: length, body, .. } = record;
        tail.offset += length as u64;
        tail.position += length as u64;
        tail.synced = synced;
        tail.link = crc;
        if let (Some((_, last)), false) = (tail.segments.last_mut(), body.entries.is_empty()) {
            *last = (*last).max(Index(body.first.0 + body.entries.len() as u64 - 1));
        }
        fold(replayed, body)?;
    }
}

/// What one record changes. Entries may begin behind the snapshot known so far: what came before them
/// was in segments that a later snapshot made needless.
fn fold(replayed: &mut Replayed, body: Body<'_>) -> Result<(), Damage> {
    replayed.commit = body.commit;
    if let Some(hard_state) = body.hard_state {
        replayed.hard_state = hard_state;
    }
    // A record may have had entries beside a snapshot that includes them, and the log goes on behind that.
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
    if !is_empty && body.first > replayed.end() {
        return Err(Damage::Gap { index: replayed.end() });
    }
    if body.entries.is_empty() {
        // Even without entries it says where the log goes on: what came before may be gone.
        if is_empty {
            replayed.first = replayed.first.max(body.first);
        }
    } else if is_empty || body.first < replayed.first {
        (replayed.first, replayed.entries) = (body.first, body.entries.into_owned());
    } else {
        if !injected(Bug::ReplayKeepsReplaced) {
            replayed.entries.truncate((body.first.0 - replayed.first.0) as usize);
        }
        replayed.entries.extend(body.entries.into_owned());
    }
    Ok(())
}

impl Replayed {
    /// The index that comes after the last entry.
    fn end(&self) -> Index {
        Index(self.first.0.max(1) + self.entries.len() as u64)
    }

    /// Drops the entries that a snapshot includes.
    fn drop_covered(&mut self, last: EntryId) {
        let covered = last.index.next().0.saturating_sub(self.first.0) as usize;
        self.entries.drain(..covered.min(self.entries.len()));
        self.first = self.first.max(last.index.next());
    }

    /// The log must go on where the snapshot ends.
    fn finish(mut self) -> Result<Self, Damage> {
        // Segments go only once a record that names a snapshot is durable in one of those that stay.
        let first_segment = self.tail.segments.first().map_or(1, |(number, _)| *number);
        if first_segment > 1 && self.snapshot.is_none() {
            return Err(Damage::Missing { segment: 1 });
        }
        let last = self.snapshot.as_ref().map(|snapshot| snapshot.last).unwrap_or_default();
        self.drop_covered(last);
        self.tail.end = self.end();
        if self.first > last.index.next() {
            Err(Damage::Gap { index: last.index.next() })
        } else {
            Ok(self)
        }
    }
}

/// Whether a record in this segment shows that the log was durable beyond `position`.
fn is_durable_after(segment: &[u8], salt: u32, position: u64) -> bool {
    let records = segment.get(SEGMENT_HEADER_BYTES as usize..).unwrap_or_default();
    SegmentHeader::decode(segment)
        .is_some_and(|header| durable_record_in(records, salt, header.position, position))
}

/// Whether some record in `bytes`, which start at position `start`, was written when the log was
/// durable beyond `position`.
fn durable_record_in(bytes: &[u8], salt: u32, start: u64, position: u64) -> bool {
    if injected(Bug::DamageIsTornTail) {
        return false;
    }
    synced_by(bytes, salt, start).is_some_and(|synced| synced > position)
}

/// Up to where the log was durable, by the records in `bytes`, which start at position `start`, wherever they are; `None` if
/// there is no record.
fn synced_by(bytes: &[u8], salt: u32, start: u64) -> Option<u64> {
    // A recycled segment is full of older records, so nothing but the position is looked at first.
    let (positions, _) = bytes.get(record::POSITION_AT..).unwrap_or_default().as_chunks::<ALIGN>();
    let mut synced = None;
    for (place, says) in positions.iter().enumerate() {
        let position = start.wrapping_add((place * ALIGN) as u64);
        if u64::from_le_bytes(*says) == position {
            let record = record::decode(&bytes[place * ALIGN..], salt, position);
            synced = synced.max(record.map(|record| record.synced));
        }
    }
    synced
}
