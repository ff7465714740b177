//! The files of a simulated data directory, and the effect of WAL operations on them.

use crate::disk::pages::Pages;
use crate::disk::values::ValueFiles;
use crate::random::Random;
use crate::sometimes::{Point, Sometimes};
use raft_kv_log::wal::snapshot::{Encoder, Receiver};
use raft_kv_log::wal::{self, Op, ReplayError, SEGMENT_HEADER_BYTES, Snapshot};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{EntryId, Index};
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

/// The number of retired segments kept for recycling, as in the native node.
const SPARES_MAX: usize = 2;

/// The files of a data directory. Clones share their contents, copy-on-write.
#[derive(Clone, Debug, Default)]
pub(super) struct Files {
    pub(super) identity: Identity,
    pub(super) segments: BTreeMap<u64, Pages>,
    /// The segments that recovery does not need, but that are kept for lagging nodes.
    pub(super) retired: BTreeMap<u64, Pages>,
    pub(super) snapshots: BTreeMap<EntryId, SnapshotFile>,
    /// The chunks of a leader's snapshot.
    pub(super) received: Vec<Bytes>,
    /// How the values in them are stored.
    pub(super) value_limits: ValueLimits,
    pub(super) spares: Vec<Pages>,
    pub(super) values: ValueFiles,
    /// The running node's latest checkpoint, until the node is told of it.
    pub(super) unreported: Option<Checkpoint>,
    /// Whether a received snapshot has had so many values that some were written before its end.
    pub(super) has_spilled: bool,
    /// Whether the faults have ended, so that no checkpoint is short of space.
    pub(super) always_has_room: bool,
    /// Whether the next checkpoint has no room for any rewrite, even after the faults have ended.
    pub(super) denies_next_rewrites: bool,
    /// If the disk's space is counted, what was free when the current checkpoint was prepared.
    pub(super) free_bytes: Option<u64>,
    /// The latest purge that is recorded as complete.
    pub(super) purged: Index,
}

/// A local snapshot that has been stored with its files.
#[derive(Clone, Debug)]
pub(crate) struct Checkpoint {
    /// Its store lists those files.
    pub(crate) snapshot: Arc<Snapshot>,
    /// Whether the disk had room for every rewrite, and no undo history needed a dead value.
    pub(crate) could_collect_all: bool,
    /// If it has rewritten a file, at most how many bytes of values the files had before that.
    pub(crate) bytes_before_rewrites: Option<u64>,
}

/// A snapshot file, which is encoded only when it is read. Most are never read, and an unencoded
/// snapshot shares the store's history with its node instead of copying it.
#[derive(Clone, Debug)]
pub(super) enum SnapshotFile {
    Intact(Arc<Snapshot>),
    Encoded(Bytes),
}

impl SnapshotFile {
    pub(super) fn read(&self) -> Vec<u8> {
        match self {
            Self::Intact(intact) => {
                let chunk = Encoder::local(Snapshot::clone(intact), usize::MAX).chunk(0);
                chunk.ok().flatten().expect("a local snapshot reads no value").0
            }
            Self::Encoded(bytes) => bytes.to_vec(),
        }
    }
}

/// The contents of the identity file, apart from the owner.
#[derive(Clone, Debug, Default)]
pub(super) struct Identity {
    /// The number of times that this incarnation has started.
    pub(super) starts: u64,
    /// Whether this incarnation was created with the list of initial members.
    pub(super) is_initial_member: bool,
    /// The marker `hold`.
    pub(super) record: raft_kv_replica::lifecycle::Record,
    pub(super) is_corrupt: bool,
}

/// The byte range that an operation writes in its segment.
pub(super) fn written(op: &Op) -> Range<usize> {
    match op {
        Op::OpenSegment { header, .. } => 0..header.len(),
        Op::Write { offset, bytes, .. } => *offset as usize..*offset as usize + bytes.len(),
        Op::StoreSnapshot(_) | Op::Receive { .. } | Op::StoreReceived(_) | Op::Retire { .. } => {
            0..0
        }
    }
}

impl Files {
    /// Records the coverage points that `op` reaches. Call before executing it.
    pub(super) fn record_coverage(&self, op: &Op, usual_bytes: u64, sometimes: &mut Sometimes) {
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
            Op::StoreSnapshot(_) | Op::Receive { .. } | Op::StoreReceived(_) | Op::Write { .. } => {
            }
        }
    }

    /// Replays the log as a starting node would.
    pub(super) fn replay(&self, salt: u32) -> Result<wal::Replay, ReplayError> {
        let mut replay = wal::Replay::new(salt);
        self.retired.iter().for_each(|(number, file)| replay.push_retired(*number, &file.read()));
        for (number, segment) in &self.segments {
            replay.push(*number, &segment.read())?;
        }
        Ok(replay)
    }

    /// Writes the files for a local snapshot. While there are faults, every other one has
    /// little room for rewrites. Returns whether this one [could collect
    /// everything](Checkpoint::could_collect_all).
    pub(super) fn write_files(&mut self, Snapshot { meta, store }: &mut Snapshot) -> bool {
        let is_denied = std::mem::take(&mut self.denies_next_rewrites);
        let has_room = self.free_bytes.is_none()
            && !is_denied
            && (self.always_has_room || meta.last.index.0.is_multiple_of(2));
        let spare_bytes = if is_denied { 0 } else { 1_000 };
        let free_bytes = if has_room { u64::MAX } else { store.checkpoint_bytes() + spare_bytes };
        let free_bytes = self.free_bytes.unwrap_or(free_bytes);
        // A checkpoint can give up undo history after it has chosen its rewrites (seed 133304467).
        let has_undo_history = store.own_oldest_revision() < store.compact_revision();
        store.write_files(&mut self.values, free_bytes).expect("the disk has space");
        has_room && !has_undo_history
    }

    pub(super) fn execute(&mut self, op: Op) {
        match op {
            Op::StoreSnapshot(mut snapshot) => {
                let old_files = snapshot.store.values().files().clone();
                let old_bytes = old_files.value_bytes() + snapshot.store.values().dirty_bytes();
                let could_collect_all = self.write_files(&mut snapshot);
                let new_files = snapshot.store.values().files();
                let has_rewritten = old_files.iter().any(|(number, _)| !new_files.contains(number));
                let bytes_before_rewrites = has_rewritten.then_some(old_bytes);
                self.values.on_stored(&snapshot.store.files());
                let snapshot: Arc<Snapshot> = snapshot.into();
                self.snapshots.insert(snapshot.meta.last, SnapshotFile::Intact(snapshot.clone()));
                self.unreported =
                    Some(Checkpoint { snapshot, could_collect_all, bytes_before_rewrites });
            }
            Op::Receive { offset: 0, bytes } => self.received = vec![bytes],
            Op::Receive { bytes, .. } => self.received.push(bytes),
            Op::StoreReceived(last) => {
                let mut receiver = Receiver::new(self.value_limits);
                let mut bytes = Vec::new();
                let bytes_before = self.values.bytes();
                for chunk in std::mem::take(&mut self.received) {
                    bytes.extend(receiver.push(&chunk));
                    receiver.spill(&mut self.values).expect("the disk has space");
                }
                self.has_spilled |= self.values.bytes() > bytes_before;
                let (end, files) = receiver.finish(&mut self.values).expect("the disk has space");
                bytes.extend(end);
                self.values.on_stored(&files);
                self.snapshots.insert(last, SnapshotFile::Encoded(bytes.into()));
            }
            Op::OpenSegment { .. } | Op::Write { .. } => {
                if let Some((segment, offset, bytes)) = self.write_target(op) {
                    segment.write(offset, &bytes);
                }
            }
            Op::Retire { segment, snapshot } => {
                self.snapshots.retain(|name, _| Some(*name) == snapshot);
                self.values.retire();
                self.retire(segment, usize::MAX);
            }
        }
    }

    /// Simulates a crash during the removal of old files: the directory was not synced, so a random
    /// subset survives. Segments are removed in ascending order, which leaves no gap.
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

    /// Retires the oldest segments below `segment`, at most `max` of them.
    fn retire(&mut self, segment: u64, max: usize) {
        for _ in 0..max {
            if self.segments.first_key_value().is_none_or(|(number, _)| *number >= segment) {
                break;
            }
            self.retired.extend(self.segments.pop_first());
        }
    }

    /// Turns the retired segments below `first_kept` into spares. Like a real node, it deletes
    /// those that a long record has made longer than `usual_bytes`.
    pub(super) fn recycle(&mut self, first_kept: u64, usual_bytes: u64) {
        let unwanted = self.retired.extract_if(..first_kept, |_, _| true).map(|(_, file)| file);
        self.spares.extend(unwanted.filter(|file| file.len() as u64 <= usual_bytes));
        let excess = self.spares.len().saturating_sub(SPARES_MAX);
        self.spares.drain(..excess);
    }

    /// Executes a write partially: only the bytes whose offsets in the write satisfy `survives`.
    pub(super) fn execute_partially(&mut self, op: Op, survives: impl Fn(usize) -> bool) {
        let Some((segment, offset, bytes)) = self.write_target(op) else { return };
        for (at, byte) in bytes.into_iter().enumerate().filter(|(at, _)| survives(*at)) {
            segment.write(offset + at, &[byte]);
        }
    }

    /// Returns the segment, offset and bytes that `op` writes, creating the segment if `op` opens
    /// one. A write to a segment whose creation was lost returns `None`.
    fn write_target(&mut self, op: Op) -> Option<(&mut Pages, usize, Vec<u8>)> {
        let (number, offset, bytes) = match op {
            Op::OpenSegment { number, bytes: length, header } => {
                let spare = self.spares.iter().position(|spare| spare.len() as u64 >= length);
                let spare = spare.map(|position| self.spares.remove(position));
                let segment = spare.unwrap_or_else(|| Pages::zeros(length as usize));
                self.segments.insert(number, segment);
                (number, 0, header)
            }
            Op::Write { number, offset, bytes } => (number, offset as usize, bytes),
            Op::StoreSnapshot(_)
            | Op::Receive { .. }
            | Op::StoreReceived(_)
            | Op::Retire { .. } => return None,
        };
        Some((self.segments.get_mut(&number)?, offset, bytes))
    }

    /// Erases a torn tail: everything after the last valid record.
    pub(super) fn repair(&mut self, tail: &wal::Tail) {
        let last = tail.segments.last().map_or(0, |(number, _)| *number);
        self.segments.retain(|number, _| *number <= last);
        if let Some(segment) = self.segments.get_mut(&last) {
            let offset = tail.offset.max(SEGMENT_HEADER_BYTES) as usize;
            segment.write(offset, &vec![0; segment.len() - offset]);
        }
    }
}
