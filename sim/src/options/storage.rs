//! The storage of a seed: the limits of its nodes, their checkpoints, and what happens to them.
//!
//! Every seed runs the configuration that a real cluster has: the current cluster version, a memory
//! limit, a disk limit and an undo history. Only the sizes differ. They are a few KiB in many
//! seeds, so that a run of a few hundred writes reaches them.

use crate::options::{Focus, Options};
use crate::random::{Purpose, Random};
use raft_kv_protocol::id::NodeId;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A memory limit that no run reaches.
pub(crate) const ROOMY_BYTES: u64 = 64 << 20;

/// Controls the storage of all nodes. Their limits are lifted when the faults end, as by an
/// operator who adds memory and disks, so that the final writes can succeed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StorageOptions {
    /// What a node's memory can hold, in the bytes that the memory limit counts.
    pub memory_bytes: u64,
    /// What a node's empty disk can hold, in the bytes that the disk limit counts.
    pub disk_bytes: u64,
    /// Whether the nodes have quotas. Each has a slightly different one.
    pub has_quotas: bool,
    /// Whether other programs have taken a part of every other disk from the start.
    pub has_short_disks: bool,
    /// The longest time that a checkpoint takes in the background, as in a real node. With zero, it
    /// is part of the log write that asks for it, which the core allows too.
    pub checkpoint_max: Duration,
    /// Probability that a background checkpoint fails for lack of space, and is repeated.
    pub checkpoint_failure_ppm: u32,
    /// Probability that a job, such as a read of cold values, takes several election timeouts.
    pub slow_job_ppm: u32,
    /// Whether the first cold read of a follower takes that long in any case.
    pub stalls_first_cold_read: bool,
    /// The events that happen until the faults end.
    pub events: Vec<StorageEvent>,
    /// The longest time between two of these events.
    pub event_interval_max: Duration,
    /// Whether one node loses a value file once the cluster has recovered, and must repair it.
    pub has_repair_drill: bool,
    /// Whether a client then fills small disks, and writes must resume.
    pub has_space_drill: bool,
    /// What a node lacks at first when it returns without its data, as on another machine.
    pub replacements_lack: Option<Resource>,
}

/// Something of which a machine can have too little for the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Resource {
    /// It has half the memory of the others.
    Memory,
    /// Its disk has an eighth of the size of the others.
    Disk,
}

/// Something that happens to the storage of a random node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StorageEvent {
    /// An administrator purges the history.
    Purge,
    /// An administrator purges the old values of some keys.
    PurgeKeys,
    /// A byte of a value file or a journal file is corrupted, or the whole file is lost.
    Corruption,
    /// A backup reads all values, and reports a file that it cannot read.
    Backup,
    /// The node runs short of memory and must empty its cache, or that shortage ends.
    MemoryShortage,
    /// Another program takes a part of the disk, or gives it back.
    DiskShortage,
    /// The node's reads of files hang or fail for a while.
    ReadOutage,
    /// A tenant compares, keeps and sorts large values.
    ColdWork,
}

impl StorageOptions {
    /// What the memory of one node can hold. Machines of one type report slightly different sizes.
    pub(crate) fn memory_of(&self, node: NodeId) -> u64 {
        self.memory_bytes - self.memory_bytes / 128 * (node.0 % 4)
    }

    /// The quota of one node, if it has one.
    pub(crate) fn quota_of(&self, node: NodeId) -> Option<u64> {
        self.has_quotas.then_some(self.memory_bytes / 8 + node.0)
    }
}

impl Options {
    /// Draws the storage. It depends on the clients, so they must have been chosen.
    pub(super) fn with_storage(mut self, focus: Focus) -> Self {
        let random = &mut Random::new(self.seed, Purpose::StorageOptions);
        let memory_bytes = self.draw_memory_bytes(random);
        let heartbeat = self.timing.heartbeat_interval;
        let timeout = self.timing.election_timeout_max;
        let checkpoint_max = if random.chance(100_000) {
            Duration::ZERO
        } else {
            random.pick(&[heartbeat / 10, heartbeat / 2, heartbeat, heartbeat * 3, timeout])
        };
        // The other topics need a working store, so their storage is mostly left alone.
        let event_ppm = match focus {
            Focus::Store | Focus::Recovery => 600_000,
            Focus::Membership | Focus::Coordination | Focus::Links => 200_000,
        };
        let groups: [&[StorageEvent]; 5] = [
            &[StorageEvent::Purge, StorageEvent::PurgeKeys, StorageEvent::PurgeKeys],
            &[StorageEvent::Corruption, StorageEvent::Backup],
            &[StorageEvent::MemoryShortage],
            &[StorageEvent::DiskShortage],
            &[StorageEvent::ReadOutage, StorageEvent::ColdWork, StorageEvent::ColdWork],
        ];
        let chosen = groups.into_iter().filter(|_| random.chance(event_ppm));
        let events = chosen.flatten().copied().collect();
        self.limits.checkpoint_retry_pause = timeout;
        self.limits.checkpoint_delay_max = random.pick(&[Duration::ZERO, heartbeat, timeout]);
        self.limits.scanned_blocks_max = random.pick(&[1, 4, 1_024]);
        let is_tight = memory_bytes < ROOMY_BYTES;
        self.storage = Some(StorageOptions {
            memory_bytes,
            disk_bytes: memory_bytes / 8 * random.pick(&[8, 9, 12, 64]),
            has_quotas: is_tight && self.store().is_some() && random.chance(250_000),
            has_short_disks: random.chance(300_000),
            checkpoint_max,
            checkpoint_failure_ppm: random.pick(&[0, 0, 100_000]),
            slow_job_ppm: random.pick(&[0, 0, 0, 30_000]),
            stalls_first_cold_read: true,
            events,
            event_interval_max: timeout * random.pick(&[1, 3, 8]),
            has_repair_drill: random.chance(500_000),
            replacements_lack: random.pick(&[
                None,
                None,
                Some(Resource::Memory),
                Some(Resource::Disk),
            ]),
            has_space_drill: random.chance(100_000),
        });
        if self.storage.as_ref().is_some_and(|storage| storage.has_space_drill) {
            // A real disk is much larger than a segment or a value file, which has many values.
            self.disk.segment_bytes = self.disk.segment_bytes.min(16 << 10);
            self.limits.values.file_bytes = 8 << 10;
            // Each chunk of a snapshot adds a record to the log, which is tiny beside a real chunk.
            self.limits.snapshot_chunk_bytes = self.limits.snapshot_chunk_bytes.max(4 << 10);
        }
        self
    }

    fn draw_memory_bytes(&self, random: &mut Random) -> u64 {
        let tight_ppm = match self.store() {
            None => 300_000,
            // A full store has no room for the keys of their lock.
            Some(store) if store.contenders > 0 => 150_000,
            Some(_) => 600_000,
        };
        if !random.chance(tight_ppm) {
            return ROOMY_BYTES;
        }
        let fuzz = self.store().and_then(|store| store.fuzz);
        let bulk_keys = fuzz.map_or(0, |fuzz| u64::from(fuzz.bulk_keys));
        random.pick(&[1_500, 3_000, 6_000]) * bulk_keys.max(10) / 10
    }
}
