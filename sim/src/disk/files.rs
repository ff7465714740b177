//! The files of a data directory, and what operations and crashes make of them.

use crate::disk::pages::Pages;
use crate::random::Random;
use crate::sometimes::{Point, Sometimes};
use raft_core::bytes::Bytes;
use raft_core::id::EntryId;
use raft_core::wal::{self, Damage, Op, Replayed, SEGMENT_HEADER_BYTES, Snapshot, snapshot};
use std::collections::BTreeMap;
use std::ops::Range;

/// Used segments kept for recycling, as the native node keeps them.
const SPARES_MAX: usize = 2;

/// The files of a directory. Clones share their bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    pub(super) identity: Identity,
    pub(super) segments: BTreeMap<u64, Pages>,
    pub(super) snapshots: BTreeMap<EntryId, Bytes>,
    pub(super) spares: Vec<Pages>,
}

/// What the identity file says, besides whose it is.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Identity {
    /// How often a node was started in this life.
    pub(super) starts: u64,
    /// This life was begun with the addresses that the cluster was founded with.
    pub(super) is_founder: bool,
    pub(super) is_damaged: bool,
}

/// Which bytes of its file an operation writes.
pub(super) fn written(op: &Op) -> Range<usize> {
    match op {
        Op::OpenSegment { header, .. } => 0..header.len(),
        Op::Write { offset, bytes, .. } => *offset as usize..*offset as usize + bytes.len(),
        Op::StoreSnapshot(_) | Op::Retire { .. } => 0..0,
    }
}

impl Files {
    /// Which points an operation comes to, just before it is carried out.
    pub(super) fn notice(&self, op: &Op, usual_bytes: u64, sometimes: &mut Sometimes) {
        match op {
            Op::OpenSegment { number, bytes, .. } => {
                sometimes.hit_if(*number > 1, Point::SegmentOpened);
                sometimes.hit_if(*bytes > usual_bytes, Point::SegmentTooShort);
                let fits = |spare: &Pages| spare.len() as u64 >= *bytes;
                sometimes.hit_if(self.spares.iter().any(fits), Point::SegmentRecycled);
            }
            Op::Retire { segment, .. } => {
                let first = self.segments.first_key_value();
                sometimes.hit_if(first.is_some_and(|(n, _)| n < segment), Point::SegmentRetired);
            }
            Op::StoreSnapshot(_) | Op::Write { .. } => {}
        }
    }

    /// What a node that starts reads in the log.
    pub(super) fn replay(&self, salt: u32) -> Result<Replayed, Damage> {
        let mut replay = wal::Replay::new(salt);
        for (number, segment) in &self.segments {
            replay.push(*number, &segment.read())?;
        }
        replay.finish()
    }

    pub(super) fn carry_out(&mut self, op: Op) {
        match op {
            Op::StoreSnapshot(snapshot) => {
                let Snapshot { meta, store } = *snapshot;
                self.snapshots.insert(meta.last, snapshot::encode(&meta, &store).into());
            }
            Op::OpenSegment { .. } | Op::Write { .. } => {
                if let Some((segment, offset, bytes)) = self.place_of(op) {
                    segment.write(offset, &bytes);
                }
            }
            Op::Retire { segment, snapshot } => {
                self.snapshots.retain(|name, _| Some(*name) == snapshot);
                self.retire(segment, usize::MAX);
            }
        }
    }

    /// A crash while old files were being removed: the folder was not synced, so some names are there still.
    /// Segments go in rising order, so that no gap is left.
    pub(super) fn retire_some(
        &mut self,
        segment: u64,
        snapshot: Option<EntryId>,
        random: &mut Random,
    ) {
        self.snapshots.retain(|name, _| Some(*name) == snapshot || random.chance(500_000));
        let old = self.segments.keys().filter(|number| **number < segment).count();
        self.retire(segment, random.between(0, old as u64) as usize);
    }

    /// At most `most` of the segments below `segment` become spares.
    fn retire(&mut self, segment: u64, most: usize) {
        for _ in 0..most {
            if self.segments.first_key_value().is_none_or(|(number, _)| *number >= segment) {
                break;
            }
            self.spares.extend(self.segments.pop_first().map(|(_, bytes)| bytes));
        }
        let needless = self.spares.len().saturating_sub(SPARES_MAX);
        self.spares.drain(..needless);
    }

    /// The same, but only the bytes that `reach` the disk do.
    pub(super) fn carry_out_some(&mut self, op: Op, reaches: impl Fn(usize) -> bool) {
        let Some((segment, offset, bytes)) = self.place_of(op) else { return };
        for (at, byte) in bytes.into_iter().enumerate().filter(|(at, _)| reaches(*at)) {
            segment.write(offset + at, &[byte]);
        }
    }

    /// Where in a segment bytes go, and which. A write into a segment whose opening was lost is lost.
    fn place_of(&mut self, op: Op) -> Option<(&mut Pages, usize, Vec<u8>)> {
        let (number, offset, bytes) = match op {
            Op::OpenSegment { number, bytes: length, header } => {
                let spare = self.spares.iter().position(|spare| spare.len() as u64 >= length);
                let spare = spare.map(|place| self.spares.remove(place));
                let segment = spare.unwrap_or_else(|| Pages::zeros(length as usize));
                self.segments.insert(number, segment);
                (number, 0, header)
            }
            Op::Write { number, offset, bytes } => (number, offset as usize, bytes),
            Op::StoreSnapshot(_) | Op::Retire { .. } => return None,
        };
        Some((self.segments.get_mut(&number)?, offset, bytes))
    }

    /// Removes the traces of a write that was never confirmed.
    pub(super) fn repair(&mut self, tail: &wal::Tail) {
        let last = tail.segments.last().map_or(0, |(number, _)| *number);
        self.segments.retain(|number, _| *number <= last);
        if let Some(segment) = self.segments.get_mut(&last) {
            let offset = tail.offset.max(SEGMENT_HEADER_BYTES) as usize;
            segment.write(offset, &vec![0; segment.len() - offset]);
        }
    }
}
