//! A simulated node's undo files, in the real format, and their faults.

use crate::options::ROOMY_BYTES;
use crate::random::{Purpose, Random, mix};
use crate::sometimes::{Point, Sometimes};
use raft_kv_core::blocks::NoSpace;
use raft_kv_core::bytes::Bytes;
use raft_kv_core::id::{Incarnation, Index, Revision};
use raft_kv_core::replica::storage::DiskSpace;
use raft_kv_core::replica::storage::{StorageInput, UndoInput, Volume};
use raft_kv_core::store::undo::UndoFailure;
use raft_kv_core::store::undo::{
    MemoryDirectory, Removal, UndoHistory, UndoSettings, UndoTask, UndoWrite,
};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// The length of a segment in a node's measurements of its disk. It is tiny, so that the rules
/// which divide the disk suit the simulator's small limits.
pub(crate) const MEASURED_SEGMENT_BYTES: u64 = 64;

/// The space on a disk that is not short of it.
const ROOMY_DISK_BYTES: u64 = 1 << 50;

/// The undo files of one incarnation, and the tasks that its driver has yet to execute.
#[derive(Clone, Debug)]
pub(crate) struct UndoDisk {
    pub(crate) files: MemoryDirectory,
    pub(crate) tasks: VecDeque<UndoTask>,
    pub(crate) random: Random,
    settings: UndoSettings,
    /// Whether the node kept an undo history in its last start.
    is_on: bool,
    /// The probability of a fault after a write, and ten times that at a start.
    fault_ppm: u32,
    /// Whether the retention and the space are so short that the node may drop any history.
    is_short: bool,
    /// If other programs have taken a part of the disk, how much data it can still hold.
    pub(crate) available_bytes: Option<u64>,
    /// The least space that any measurement has left for the files.
    room_bytes: u64,
    /// Whether they have ever needed more.
    has_outgrown_room: bool,
    /// Whether the disk has no space for another file.
    pub(crate) is_full: bool,
    /// The files that were removed since the directory was last synced.
    removed: Vec<(Revision, Bytes)>,
    corrupt: BTreeSet<Revision>,
    /// The last revision of any file so far.
    written: Revision,
    /// A fault explains the loss of the changes up to this revision.
    excused: Revision,
    /// Whether the node had applied its admission at the last check, or `None` if it never had.
    is_admitted: Option<bool>,
    /// Whether the node has been removed from the cluster, and has not applied its return.
    pub(crate) is_removed: bool,
    /// What was compacted before its admission.
    pub(crate) before_admission: Revision,
}

impl UndoDisk {
    /// An empty directory.
    pub(crate) fn new(seed: u64, incarnation: Incarnation) -> Self {
        let mut random = Random::new(seed ^ mix(incarnation.0), Purpose::Undo);
        let is_short = random.chance(200_000);
        let seconds = if is_short { random.pick(&[1, 86_400]) } else { 86_400 };
        let settings = UndoSettings {
            block_bytes: random.pick(&[1, 200, 2 << 10, 128 << 10]),
            batch_bytes: random.pick(&[1, 500, 4 << 10, 1 << 20]),
            merged_bytes: random.pick(&[0, 4 << 10, 32 << 10]),
            scanned_blocks_max: random.pick(&[1, 4, 256]),
            ..UndoSettings::new(Duration::from_secs(seconds), Index(0), incarnation)
        };
        Self {
            files: MemoryDirectory::new(),
            tasks: VecDeque::new(),
            settings,
            is_on: false,
            fault_ppm: random.pick(&[0, 0, 20_000, 80_000]),
            is_short,
            available_bytes: None,
            room_bytes: u64::MAX,
            has_outgrown_room: false,
            is_full: false,
            removed: Vec::new(),
            corrupt: BTreeSet::new(),
            written: Revision(0),
            excused: Revision(0),
            is_admitted: None,
            is_removed: false,
            before_admission: Revision(0),
            random,
        }
    }

    /// Finishes the last crash, and opens the history of a node whose log ends with `log_end`.
    /// Returns `None` if an operator has turned it off for this start.
    pub(crate) fn open(&mut self, log_end: Index, points: &mut Sometimes) -> Option<UndoHistory> {
        let interrupted = std::mem::take(&mut self.tasks).pop_front();
        points.hit_if(matches!(interrupted, Some(UndoTask::Write(_))), Point::UndoWriteInterrupted);
        if let Some(task) = interrupted.filter(|_| self.random.chance(500_000)) {
            self.execute(task, points);
        }
        for (last, bytes) in std::mem::take(&mut self.removed) {
            self.files.extend(self.random.chance(500_000).then_some((last, bytes)));
        }
        self.maybe_corrupt(self.fault_ppm * 10);
        let is_on = !self.random.chance(self.fault_ppm * 2);
        if !(std::mem::replace(&mut self.is_on, is_on) && is_on) {
            (self.files, self.settings.since) = (MemoryDirectory::new(), log_end);
        }
        let (names, mut tasks) = (self.files.keys().copied(), Vec::new());
        let history = UndoHistory::open(self.settings, names, &self.files, &mut tasks);
        tasks.into_iter().for_each(|task| drop(self.execute(task, points)));
        is_on.then_some(history)
    }

    /// Executes a task, and returns the reports for the replica.
    pub(crate) fn execute(&mut self, task: UndoTask, points: &mut Sometimes) -> Vec<StorageInput> {
        match task {
            UndoTask::Barrier(last) => vec![StorageInput::Undo(UndoInput::BarrierPassed(last))],
            UndoTask::Remove(last, reason) => {
                points.hit(match reason {
                    Removal::Merged => Point::UndoMerged,
                    Removal::Expired => Point::UndoExpired,
                    Removal::Space => Point::UndoEvicted,
                    Removal::Corruption => Point::UndoCorrupt,
                    Removal::Gap => Point::UndoGap,
                    Removal::Purged => Point::UndoPurged,
                });
                self.removed.extend(self.files.remove_entry(&last));
                Vec::new()
            }
            UndoTask::Write(write) => {
                let mut inputs = vec![StorageInput::Undo(self.write(*write))];
                self.note_usage();
                self.maybe_corrupt(self.fault_ppm);
                if self.is_short {
                    inputs.push(self.measure());
                }
                inputs
            }
        }
    }

    /// Measures the whole disk, as a real node does several times a second.
    pub(crate) fn measure(&mut self) -> StorageInput {
        // A disk holds a quarter of what four segments leave.
        let holding = |bytes: u64| 4 * (bytes + MEASURED_SEGMENT_BYTES);
        let usable_bytes = self.available_bytes.map_or(ROOMY_DISK_BYTES, holding);
        let mut data = Volume { total_bytes: ROOMY_DISK_BYTES, free_bytes: usable_bytes };
        if self.is_short {
            let free_bytes = self.random.pick(&[20 << 10, 1 << 30, 1 << 30]).min(usable_bytes);
            data = Volume { total_bytes: 40 << 10, free_bytes };
        }
        let room_bytes = (data.free_bytes - MEASURED_SEGMENT_BYTES) / 2;
        self.room_bytes = self.room_bytes.min(room_bytes);
        self.note_usage();
        let own_bytes = usable_bytes - data.free_bytes;
        StorageInput::Space(DiskSpace {
            data,
            log: Volume { total_bytes: ROOMY_DISK_BYTES, free_bytes: ROOMY_DISK_BYTES },
            own_bytes_min: own_bytes,
            own_bytes_max: own_bytes,
            undo_bytes: 0,
            retired_bytes: 0,
            segment_bytes: MEASURED_SEGMENT_BYTES,
        })
    }

    fn note_usage(&mut self) {
        let bytes: usize = self.files.values().map(|file| file.len()).sum();
        self.has_outgrown_room |= bytes as u64 > self.room_bytes;
    }

    fn write(&mut self, write: UndoWrite) -> UndoInput {
        let (last, mut bytes) = (write.last(), Vec::new());
        self.written = self.written.max(last);
        let result = write.run(&self.files, &mut |block| {
            bytes.extend_from_slice(block);
            if self.is_full { Err(NoSpace) } else { Ok(()) }
        });
        let file = match result {
            Ok(file) => file,
            Err(failure) => {
                // A file that is too large ends early, so its real length is unknown.
                let is_cramped = self.room_bytes < ROOMY_BYTES;
                if self.is_full || is_cramped || matches!(failure, UndoFailure::CorruptValue(_)) {
                    self.excuse(last);
                }
                return UndoInput::Failed(last, failure);
            }
        };
        // A merge copies corruption without noticing it.
        if self.corrupt.range(file.after().next()..last).next().is_some() {
            self.mark_corrupt(last);
        }
        self.files.insert(last, bytes.into());
        self.removed.clear();
        UndoInput::Written(Box::new(file))
    }

    /// With probability `ppm`, flips a bit of a file, truncates it or removes it.
    fn maybe_corrupt(&mut self, ppm: u32) {
        let index = self.random.below(self.files.len() as u64) as usize;
        let file = self.files.iter().nth(index).filter(|_| self.random.chance(ppm));
        let Some((last, mut bytes)) = file.map(|(last, bytes)| (*last, bytes.to_vec())) else {
            return;
        };
        let at = self.random.below(bytes.len() as u64) as usize;
        match self.random.below(4) {
            0 => bytes.truncate(at),
            1 => bytes.clear(),
            _ => bytes[at] ^= 1 << self.random.below(8),
        }
        self.files.remove(&last);
        self.files.extend((!bytes.is_empty()).then(|| (last, bytes.into())));
        self.mark_corrupt(last);
    }

    fn mark_corrupt(&mut self, last: Revision) {
        self.corrupt.insert(last);
        self.excuse(last);
    }

    /// Whether a fault has altered or removed the file that ends with revision `last`.
    pub(crate) fn is_corrupt(&self, last: Revision) -> bool {
        self.corrupt.contains(&last)
    }

    /// Allows the node to lose the changes up to `revision`.
    pub(crate) fn excuse(&mut self, revision: Revision) {
        self.excused = self.excused.max(revision);
    }

    /// Allows the node to lose all its files, and the changes up to `compacted`.
    pub(crate) fn excuse_all(&mut self, compacted: Revision) {
        self.excuse(compacted.max(self.written));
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

    /// The revision to which the node must reach back, unless it may drop any history.
    pub(crate) fn required(&self) -> Option<Revision> {
        let may_drop_any = self.is_short || self.has_outgrown_room;
        (self.is_on && !may_drop_any).then_some(self.excused.max(Revision(1)))
    }
}
