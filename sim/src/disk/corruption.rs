//! Injects corruption into a simulated disk: flipped bits, zeroed or stale sectors, and truncated
//! or missing files.
//!
//! Corruption of the last log record can look like a torn write, unless a later record proves that
//! it had been synced (see docs/guarantees.md). Corruption that is undetectable is never injected.

use crate::disk::files::{Files, SnapshotFile};
use crate::disk::pages::Pages;
use crate::disk::{Disk, Found, SECTOR_BYTES};
use crate::faults::CorruptionKind;
use crate::random::{Purpose, Random};
use raft_kv_log::wal::{SEGMENT_HEADER_BYTES, SegmentHeader, Tail};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::EntryId;
use std::ops::Range;

/// The location of a log record.
struct Record {
    segment: u64,
    bytes: Range<usize>,
    /// The record's byte position in the whole log.
    position: u64,
    /// The position up to which the log was durable when the record was written.
    synced: u64,
}

/// The file to corrupt.
#[derive(Clone, Copy)]
enum Target {
    Identity,
    Snapshot(EntryId),
    Journal(u64),
    Segment(u64),
}

impl Disk {
    /// Corrupts the disk of a stopped node, at a location drawn from `seed`. Returns whether
    /// anything changed. Does nothing if the corruption would be undetectable or the disk is
    /// already unreadable.
    pub(crate) fn corrupt(&mut self, kind: CorruptionKind, seed: u32) -> bool {
        let Ok(found) = self.read() else { return false };
        // The check for stale records is meaningless on a corrupt log, so disable it.
        self.interrupted.clear();
        let random = &mut Random::new(seed.into(), Purpose::Disk);
        let changed = match self.target(&found, random) {
            None => false,
            Some(Target::Identity) => {
                self.synced.identity.is_corrupt = self.has_valid_segment_header();
                self.synced.identity.is_corrupt
            }
            Some(Target::Snapshot(name)) => self.corrupt_snapshot(name, kind, random),
            Some(Target::Journal(number)) => {
                let original = self.synced.values.content(number);
                let bytes = corrupted(&original, kind, random, || None);
                let is_changed = bytes.as_deref() != Some(&original[..]);
                self.synced.values.replace(number, bytes.map(Bytes::from));
                is_changed
            }
            Some(Target::Segment(number)) => {
                let records = self.synced.records(&found.replayed.tail);
                self.corrupt_segment(number, &records, kind, random)
            }
        };
        self.is_corrupt |= changed;
        changed
    }

    /// A copy of a stopped node's disk with a flipped bit in the last record, if a start can tell
    /// that from a torn write.
    pub(crate) fn with_corrupt_last_record(&self, seed: u32) -> Option<Self> {
        let tail = self.read().ok()?.replayed.tail;
        let Record { segment, bytes, .. } = self.synced.records(&tail).pop()?;
        let random = &mut Random::new(seed.into(), Purpose::Disk);
        let flipped = with_flipped_bit(&self.synced.segments[&segment].read(), bytes, random);
        let mut disk = Self { is_corrupt: true, interrupted: Vec::new(), ..self.clone() };
        disk.synced.segments.insert(segment, Pages::of(&flipped));
        disk.read().ok()?.is_last_record_corrupt().then_some(disk)
    }

    fn target(&self, found: &Found, random: &mut Random) -> Option<Target> {
        let Files { segments, snapshots, .. } = &self.synced;
        let snapshots: Vec<Target> = snapshots.keys().copied().map(Target::Snapshot).collect();
        let segments: Vec<Target> = segments.keys().copied().map(Target::Segment).collect();
        let files = found.snapshot.as_ref().map(|snapshot| snapshot.store.files());
        let journal = files.iter().flat_map(|files| files.journal());
        let snapshots = if random.chance(500_000) {
            snapshots
        } else {
            journal.map(|(number, _)| Target::Journal(number)).collect()
        };
        let kinds = [snapshots, segments.clone(), segments, vec![Target::Identity]];
        let kinds: Vec<_> = kinds.into_iter().filter(|files| !files.is_empty()).collect();
        let files = random.pick(&kinds);
        (self.starts() > 0).then(|| random.pick(&files))
    }

    /// Whether a segment header still identifies the directory's owner. Without one, a node whose
    /// identity file is corrupt refuses to start and needs an operator.
    fn has_valid_segment_header(&self) -> bool {
        self.synced.segments.values().any(|file| SegmentHeader::decode(&file.read()).is_some())
    }

    fn corrupt_snapshot(
        &mut self,
        name: EntryId,
        kind: CorruptionKind,
        random: &mut Random,
    ) -> bool {
        let original = self.synced.snapshots[&name].read();
        let older = self.backup.iter().flat_map(|backup| backup.snapshots.values());
        let bytes = corrupted(&original, kind, random, || older.last().map(SnapshotFile::read));
        if bytes.as_ref() == Some(&original) {
            return false;
        }
        match bytes {
            Some(bytes) => {
                self.synced.snapshots.insert(name, SnapshotFile::Encoded(Bytes::from(bytes)))
            }
            None => self.synced.snapshots.remove(&name),
        };
        true
    }

    fn corrupt_segment(
        &mut self,
        number: u64,
        records: &[Record],
        kind: CorruptionKind,
        random: &mut Random,
    ) -> bool {
        let original = self.synced.segments[&number].read();
        if original.is_empty() {
            return false;
        }
        // Prefer the used part of the segment. An unused one may be shorter than its header.
        let end = records.iter().rfind(|record| record.segment == number);
        let end = end.map_or(SEGMENT_HEADER_BYTES as usize, |record| record.bytes.end);
        let used = 0..end.min(original.len());
        let within = if random.chance(100_000) { 0..original.len() } else { used };
        let (hit, bytes) = match kind {
            CorruptionKind::DeleteFile => (0..original.len(), None),
            CorruptionKind::FlipBit => {
                let bytes = with_flipped_bit(&original, within, random);
                let at =
                    (0..original.len()).find(|at| bytes[*at] != original[*at]).unwrap_or_default();
                (at..at + 1, Some(bytes))
            }
            CorruptionKind::Truncate => {
                let length = within.start + random.below(within.len() as u64) as usize;
                (length..original.len(), Some(original[..length].to_vec()))
            }
            CorruptionKind::ZeroSector => {
                let sector = sector(&original, within, random);
                (
                    sector.clone(),
                    Some(with_replaced(&original, sector.clone(), &vec![0; sector.len()])),
                )
            }
            CorruptionKind::StaleSector => {
                let sector = sector(&original, within, random);
                let stale_bytes = self.stale_bytes(number, sector.clone(), random);
                (sector.clone(), Some(with_replaced(&original, sector, &stale_bytes)))
            }
        };
        if bytes.as_ref() == Some(&original) || !is_witnessed(number, &hit, records) {
            return false;
        }
        match bytes {
            Some(bytes) => self.synced.segments.insert(number, Pages::of(&bytes)),
            None => self.synced.segments.remove(&number),
        };
        true
    }

    /// Wrong contents for a sector: either its earlier contents (a lost write) or those of another
    /// sector (a misdirected write).
    fn stale_bytes(&self, number: u64, sector: Range<usize>, random: &mut Random) -> Vec<u8> {
        let before = self.backup.as_ref().and_then(|backup| backup.segments.get(&number));
        let (file, start) = match before.filter(|_| random.chance(500_000)) {
            Some(before) => (before, sector.start),
            None => {
                let others: Vec<_> = self.synced.segments.values().collect();
                let other = random.pick(&others);
                let position = random.below((other.len() / SECTOR_BYTES) as u64) as usize;
                (other, position * SECTOR_BYTES)
            }
        };
        let bytes = file.read();
        bytes.get(start..start + sector.len()).map_or_else(|| vec![0; sector.len()], <[u8]>::to_vec)
    }
}

/// The content of a file after this `kind` of corruption, or `None` if it is gone. `stale` returns
/// an older file that takes its place.
fn corrupted(
    original: &[u8],
    kind: CorruptionKind,
    random: &mut Random,
    stale: impl FnOnce() -> Option<Vec<u8>>,
) -> Option<Vec<u8>> {
    match kind {
        _ if original.is_empty() => None,
        CorruptionKind::DeleteFile => None,
        CorruptionKind::FlipBit => Some(with_flipped_bit(original, 0..original.len(), random)),
        CorruptionKind::ZeroSector => {
            let sector = sector(original, 0..original.len(), random);
            Some(with_replaced(original, sector.clone(), &vec![0; sector.len()]))
        }
        CorruptionKind::Truncate => {
            Some(original[..random.below(original.len() as u64) as usize].to_vec())
        }
        CorruptionKind::StaleSector => stale(),
    }
}

/// Whether an intact record proves that the first corrupted record had been synced.
fn is_witnessed(number: u64, hit: &Range<usize>, records: &[Record]) -> bool {
    let header = SEGMENT_HEADER_BYTES as usize;
    let is_hit = |record: &Record| {
        let with_header =
            if record.bytes.start == header { 0..record.bytes.end } else { record.bytes.clone() };
        record.segment == number && with_header.start < hit.end && hit.start < with_header.end
    };
    let Some(first) = records.iter().find(|record| is_hit(record)) else { return true };
    let is_witness = |other: &&Record| {
        // A record whose own bytes are intact counts, even if its segment's header is corrupt.
        let bytes = &other.bytes;
        let is_intact = other.segment != number || bytes.start >= hit.end || bytes.end <= hit.start;
        is_intact && other.synced > first.position
    };
    records.iter().any(|other| is_witness(&other))
}

impl Files {
    /// The records of the log, in order.
    fn records(&self, tail: &Tail) -> Vec<Record> {
        let mut records = Vec::new();
        for (i, (number, _)) in tail.segments.iter().enumerate() {
            let bytes = self.segments[number].read();
            let end = match tail.segments.get(i + 1) {
                None => tail.offset as usize,
                Some((next, _)) => {
                    let position = |number| SegmentHeader::decode(&self.segments[number].read());
                    let position = |number| position(number).map_or(0, |header| header.position);
                    (SEGMENT_HEADER_BYTES + position(next) - position(number)) as usize
                }
            };
            let mut at = SEGMENT_HEADER_BYTES as usize;
            while at < end {
                let u64_at = |at: usize| {
                    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
                };
                // The layout (docs/design/formats.md): length, checksum, position and synced
                // position, then the body from byte 32, padded to a multiple of 8.
                let length = (u64_at(at) as u32 as usize + 32).next_multiple_of(8);
                let (position, synced) = (u64_at(at + 8), u64_at(at + 16));
                records.push(Record { segment: *number, bytes: at..at + length, position, synced });
                at += length;
            }
        }
        records
    }
}

/// A random sector that overlaps `within`.
fn sector(bytes: &[u8], within: Range<usize>, random: &mut Random) -> Range<usize> {
    let position = within.start + random.below(within.len() as u64) as usize;
    let start = position / SECTOR_BYTES * SECTOR_BYTES;
    start..(start + SECTOR_BYTES).min(bytes.len())
}

fn with_flipped_bit(bytes: &[u8], within: Range<usize>, random: &mut Random) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    let position = within.start + random.below(within.len() as u64) as usize;
    bytes[position] ^= 1 << random.below(8);
    bytes
}

fn with_replaced(bytes: &[u8], range: Range<usize>, replacement: &[u8]) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    bytes[range].copy_from_slice(replacement);
    bytes
}
