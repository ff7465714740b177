//! The file systems of a node, with the space that its real files take.
//!
//! The value files and the journal count for their lengths. The log takes whole segments and keeps
//! spares, and the reserve holds space for checkpoints, as on a real node.

use crate::checkpoints::{Checkpoints, Stage};
use crate::disk::Disk;
use raft_kv_log::wal::Snapshot;
use raft_kv_replica::storage::{DiskSpace, Volume};
use raft_kv_store::files::MemoryDirectory;

/// A log keeps this many spare segments, and is full with fewer than one less.
const SPARES: u64 = 3;

/// One file system. All sizes are in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FileSystem {
    pub(crate) total_bytes: u64,
    /// What other programs have.
    taken_bytes: u64,
}

impl FileSystem {
    pub(crate) fn new(total_bytes: u64) -> Self {
        Self { total_bytes, taken_bytes: 0 }
    }

    fn measure(self, own_bytes: u64) -> Volume {
        let free_bytes = self.total_bytes.saturating_sub(self.taken_bytes + own_bytes);
        Volume { total_bytes: self.total_bytes, free_bytes }
    }
}

/// A node's file systems, and what it has allocated on them.
#[derive(Clone, Debug)]
pub(crate) struct Volumes {
    pub(crate) data: FileSystem,
    /// `None` if the log is in the data directory.
    pub(crate) log: Option<FileSystem>,
    segment_bytes: u64,
    /// The segments of the log, including the spares, and how many of them it uses.
    segments: u64,
    live_segments: u64,
    store_bytes: u64,
    /// The files of a checkpoint that is not committed yet.
    prepared_bytes: u64,
    reserve_bytes: u64,
}

impl Volumes {
    pub(crate) fn new(data: FileSystem, log: Option<FileSystem>, segment_bytes: u64) -> Self {
        Self {
            data,
            log,
            segment_bytes,
            segments: 0,
            live_segments: 0,
            store_bytes: 0,
            prepared_bytes: 0,
            reserve_bytes: 0,
        }
    }

    pub(crate) fn is_log_full(&self) -> bool {
        self.segments < self.live_segments + SPARES - 1
    }

    /// Lets another program take all that is free.
    pub(crate) fn fill(&mut self) {
        let DiskSpace { data, log, .. } = self.space();
        self.data.taken_bytes += data.free_bytes;
        if let Some((disk, volume)) = self.log.as_mut().zip(log) {
            disk.taken_bytes += volume.free_bytes;
        }
    }

    pub(crate) fn space(&self) -> DiskSpace {
        let log_bytes = self.segments * self.segment_bytes;
        let store_bytes = self.store_bytes + self.prepared_bytes;
        let own_bytes =
            store_bytes + self.reserve_bytes + if self.log.is_some() { 0 } else { log_bytes };
        DiskSpace {
            data: self.data.measure(own_bytes),
            log: self.log.map(|disk| disk.measure(log_bytes)),
            own_bytes_min: own_bytes,
            own_bytes_max: own_bytes,
            store_bytes,
            reserve_bytes: self.reserve_bytes,
            retired_bytes: 0,
            segment_bytes: self.segment_bytes,
        }
    }

    /// Creates and deletes spare segments, and resizes the reserve.
    fn allocate(&mut self, reserve_bytes: u64) {
        let room_bytes = self.reserve_bytes + self.space().data.free_bytes;
        self.reserve_bytes = room_bytes.min(reserve_bytes);
        let wanted_segments = self.live_segments + SPARES;
        self.segments = self.segments.clamp(self.live_segments, wanted_segments);
        let DiskSpace { data, log, .. } = self.space();
        let fitting = log.unwrap_or(data).free_bytes / self.segment_bytes;
        self.segments = wanted_segments.min(self.segments + fitting);
    }

    /// What a checkpoint may write, including the space of the reserve.
    pub(crate) fn checkpoint_room(&self) -> u64 {
        self.space().data.free_bytes + self.reserve_bytes
    }

    /// Does the background work of a real node that has this `disk`, these `checkpoints`, and
    /// `store_bytes` of value files and journal files. Returns the measurement after that.
    pub(crate) fn update(
        &mut self,
        disk: &Disk,
        checkpoints: &Checkpoints,
        store_bytes: u64,
    ) -> DiskSpace {
        self.store_bytes = store_bytes;
        if !matches!(checkpoints.stage, Stage::Prepared(_) | Stage::Logging) {
            self.prepared_bytes = 0;
        }
        self.live_segments = disk.live_log_bytes().div_ceil(self.segment_bytes);
        // A node that has just started leaves its reserve as it is.
        let wanted_bytes = match checkpoints.reserve_bytes {
            0 => self.reserve_bytes,
            bytes => bytes,
        };
        self.allocate(wanted_bytes);
        self.space()
    }

    /// Whether the files of a checkpoint of `snapshot` fit. They then take that space.
    pub(crate) fn try_checkpoint(&mut self, snapshot: &Snapshot) -> bool {
        let free_bytes = self.checkpoint_room();
        let mut files = MemoryDirectory::new();
        snapshot.store.clone().write_files(&mut files, free_bytes).expect("memory has room");
        let bytes = files.values().map(|file| file.len() as u64).sum();
        let fits = bytes <= free_bytes;
        self.prepared_bytes = if fits { bytes } else { 0 };
        self.reserve_bytes = self.reserve_bytes.min(free_bytes - self.prepared_bytes);
        fits
    }
}
