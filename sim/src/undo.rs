//! A simulated node's settings for its undo history, and the faults that may cost it a part of
//! that.

use crate::random::{Purpose, Random, mix};
use raft_kv_protocol::id::{Incarnation, Index, Revision};
use raft_kv_replica::storage::{DiskSpace, StorageInput, Volume};
use raft_kv_store::journal::undo::UndoSettings;
use std::time::Duration;

/// The length of a segment in a node's measurements of its disk.
const MEASURED_SEGMENT_BYTES: u64 = 4 << 10;

/// The space on a disk that is not short of it.
const ROOMY_DISK_BYTES: u64 = 1 << 50;

/// What a disk has too little free space for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shortage {
    None,
    ForUndo,
    ForDeadValues,
    ForAnything,
}

/// What the simulator knows about the undo history of one incarnation.
#[derive(Clone, Debug)]
pub(crate) struct UndoDisk {
    pub(crate) random: Random,
    settings: UndoSettings,
    /// Whether the node kept an undo history in its last start.
    is_on: bool,
    /// The probability that an operator turns the history off for one start.
    off_ppm: u32,
    /// Whether the retention and the space are so short that the node may drop any history.
    pub(crate) is_short: bool,
    /// How much other programs have left of the disk.
    pub(crate) shortage: Shortage,
    /// The least space that any measurement has left for the history.
    pub(crate) room_bytes: u64,
    /// Whether the node may not yet know that its checkpoints succeed again.
    pub(crate) has_failed_checkpoint: bool,
    /// Whether a fault has altered or removed a journal file.
    pub(crate) has_corrupt_journal: bool,
    /// A fault explains the loss of the changes up to this revision.
    excused: Revision,
    /// Whether the node had applied its admission at the last check, or `None` if it never had.
    is_admitted: Option<bool>,
    /// Whether the node has been removed from the cluster, and has not applied its return.
    pub(crate) is_removed: bool,
    /// Whether any node has ever adopted a configuration without it, since its admission.
    pub(crate) was_left_out: bool,
    /// What was compacted before its admission.
    pub(crate) before_admission: Revision,
    /// If the node has a backfill, the reach of its own history and that of the backfill.
    pub(crate) backfilled: Option<(Revision, Revision)>,
    /// Whether any checkpoint has failed. The next one may then list no backfill.
    pub(crate) has_had_no_room: bool,
}

impl UndoDisk {
    /// The history of a new incarnation.
    pub(crate) fn new(seed: u64, incarnation: Incarnation) -> Self {
        let mut random = Random::new(seed ^ mix(incarnation.0), Purpose::Undo);
        let is_short = random.chance(200_000);
        let seconds = if is_short { random.pick(&[1, 86_400]) } else { 86_400 };
        let retention = Duration::from_secs(seconds);
        let bytes_max = if is_short { random.pick(&[None, Some(1 << 10)]) } else { Some(u64::MAX) };
        Self {
            settings: UndoSettings { retention, bytes_max, since: Index(0), incarnation },
            is_on: false,
            off_ppm: random.pick(&[0, 0, 40_000, 160_000]),
            is_short,
            shortage: Shortage::None,
            room_bytes: u64::MAX,
            has_failed_checkpoint: false,
            has_corrupt_journal: false,
            excused: Revision(0),
            is_admitted: None,
            is_removed: false,
            was_left_out: false,
            before_admission: Revision(0),
            backfilled: None,
            has_had_no_room: false,
            random,
        }
    }

    /// The settings of a starting node whose log ends with `log_end`. Returns `None` if an operator
    /// has turned the history off for this start.
    pub(crate) fn open(&mut self, log_end: Index) -> Option<UndoSettings> {
        // The node may meet its removal for the first time in its log (seeds 126008420, 126008885).
        self.is_removed |= self.was_left_out;
        let is_on = !self.random.chance(self.off_ppm);
        if !std::mem::replace(&mut self.is_on, is_on) {
            self.settings.since = log_end;
            self.backfilled = None;
        }
        is_on.then_some(self.settings)
    }

    /// Makes up a measurement of the disk. Only the [space drill](crate::volumes) counts real
    /// bytes.
    pub(crate) fn measure(&mut self) -> StorageInput {
        let (free_bytes, own_bytes) = match self.shortage {
            Shortage::None => (ROOMY_DISK_BYTES, 0),
            Shortage::ForUndo => (1 << 30, 0),
            Shortage::ForDeadValues => (1 << 30, 1 << 40),
            Shortage::ForAnything => (0, 1 << 40),
        };
        let is_small = self.is_short && self.random.chance(700_000);
        let total_bytes = if is_small { 20 << 10 } else { ROOMY_DISK_BYTES };
        if self.shortage != Shortage::None {
            self.room_bytes = 0;
        }
        StorageInput::Space(DiskSpace {
            own_bytes_min: own_bytes,
            own_bytes_max: own_bytes,
            segment_bytes: MEASURED_SEGMENT_BYTES,
            ..DiskSpace::empty(Volume { total_bytes, free_bytes })
        })
    }

    /// Allows the node to lose the changes up to `revision`.
    pub(crate) fn excuse(&mut self, revision: Revision) {
        self.excused = self.excused.max(revision);
    }

    /// Whether the node has applied an admission at any time.
    pub(crate) fn was_admitted(&self) -> bool {
        self.is_admitted.is_some()
    }

    /// Records whether the node has applied its admission, and what it has `compacted`.
    pub(crate) fn note_admission(&mut self, is_admitted: bool, compacted: Revision) {
        if !is_admitted || self.is_admitted != Some(true) {
            self.excuse(compacted);
        }
        if is_admitted || self.is_admitted.is_some() {
            self.is_admitted = Some(is_admitted);
        } else {
            self.before_admission = compacted;
        }
    }

    /// Whether a fault may have cost the node its backfill.
    pub(crate) fn may_lose_backfill(&self) -> bool {
        self.is_short || self.has_corrupt_journal || self.has_had_no_room || self.room_bytes == 0
    }

    /// The revision to which the node's own history must reach back, unless it may drop any.
    pub(crate) fn required(&self) -> Option<Revision> {
        (self.is_on && !self.is_short).then_some(self.excused.max(Revision(1)))
    }
}
