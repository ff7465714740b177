//! Divides the disk. Every rule about how much space something may take is in this file, or in
//! [`space`](raft_kv_log::space) if a restore needs it too.
//!
//! The main rule is that **the data may take four fifths of the space that the node can get**. That
//! is the free space and the node's own files, less a few segments for the log and the *reserve*.
//! The data counts for what it [takes in files](raft_kv_store::Store::stored_bytes), so after
//! compression. The last fifth is for the history, and for dead values until they are collected.
//!
//! The reserve is an empty file that is about as large as a checkpoint can be. Only a checkpoint
//! frees the space of deleted keys, and it needs some space first. A checkpoint that finds the
//! disk full gets the space of the reserve, so deleting helps even after another program has
//! taken all that was free.
//!
//! Everything else is deleted before the disk runs short, so its space counts as available:
//!
//! | What | May take |
//! |---|---|
//! | The undo history | All but a fifth of the file system, or else what deletes have freed |
//! | The retired segments, for lagging nodes | An eighth of the log's disk, leaving as much |
//! | The log since the latest checkpoint | A quarter of the free space; half the memory limit |
//! | The temporary file of a transfer or a backup | All but two segments |
//! | Dead values | Half of the files; a sixteenth of each file once the disk is short |

use crate::state::State;
use crate::storage::exhaustion::Exhaustion;
use crate::storage::measurement::{DiskCapacity, DiskSpace, Volume};
use crate::storage::protocol::StorageTask;
use raft_kv_log::space::{LOG_SEGMENTS, SLACK_DIVISOR, reserve_for};
use raft_kv_log::wal::SEGMENT_BYTES;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::request::FullDisk;
use raft_kv_store::journal::undo::Removal;

/// The disk is *short* if less than this fraction of the node's space is free.
const SHORT_DIVISOR: u64 = 16;

/// It is *exhausted* if less than this fraction is free, and less than a segment.
const EXHAUSTED_DIVISOR: u64 = 64;

/// The undo history leaves this fraction of the file system free. The kubelet evicts pods below
/// 15 %.
const UNDO_FREE_DIVISOR: u64 = 5;

/// Unless the disk is short, it may take this fraction in any case, up to the size of a segment.
/// That is too little to cause an eviction, and lets undo work on a laptop that is nearly full.
const UNDO_LEAST_DIVISOR: u64 = 4_096;

/// It may also take what the keys have shrunk by, and this fraction more, as both are estimates.
/// Deleted values are on the disk already, so keeping them takes no space from anyone.
const UNDO_SHRINKAGE_DIVISOR: u64 = 8;

const RETIRED_DIVISOR: u64 = 8;

/// Retired segments are worth keeping up to this many times the size of the store, and at least
/// these bytes. A follower that is further behind is better off with a snapshot. One that is faster
/// than the writes falls behind by less than the store while it receives a snapshot.
const RETIRED_STORES: u64 = 2;
const RETIRED_BYTES_MIN: u64 = 256 << 20;

impl Volume {
    /// Whether the temporary file of a transfer or a backup may grow by `bytes`.
    pub fn has_room_for_temporary(self, bytes: u64) -> bool {
        self.free_bytes >= bytes.saturating_add(2 * SEGMENT_BYTES)
    }
}

impl DiskSpace {
    /// What the data could take if the disk had no other files, and no reserve.
    pub fn data_bytes_max(&self) -> u64 {
        self.room_in(self.data.total_bytes, 0)
    }

    /// Sizes are rounded to this unit, which is 1 MiB with real segments.
    fn unit(&self) -> u64 {
        (self.segment_bytes / 16).max(1)
    }

    /// What the log leaves of `bytes` of the data directory's disk.
    fn without_log(&self, bytes: u64) -> u64 {
        let log_bytes = if self.log.is_some() { 0 } else { LOG_SEGMENTS * self.segment_bytes };
        bytes.saturating_sub(log_bytes)
    }

    /// What the data may take of `bytes`, beside a reserve of `reserve_bytes`.
    fn room_in(&self, bytes: u64, reserve_bytes: u64) -> u64 {
        let bytes = self.without_log(bytes).saturating_sub(reserve_bytes);
        let units = (bytes - bytes / SLACK_DIVISOR) / self.unit();
        units.max(4) * self.unit()
    }

    /// The space that the node can get for anything but its log.
    fn usable_bytes(&self) -> u64 {
        self.without_log(self.data.free_bytes.saturating_add(self.own_bytes_min))
    }
}

/// What a node has measured of its disks.
#[derive(Clone, Debug, Default)]
pub(super) struct Space {
    latest: Option<DiskSpace>,
    /// The capacity that the driver has stated, in place of the measured one.
    stated: Option<DiskCapacity>,
    /// The largest size that the file system has had. Some shrink as other programs fill their
    /// pool, and one such disk must not stop the cluster.
    total_bytes: u64,
    /// The measured [`DiskCapacity::available`].
    available_bytes: u64,
    /// The size that the reserve should have.
    reserve_bytes: u64,
    exhaustion: Option<Exhaustion>,
    /// What the undo history may take without crowding the disk, by the latest measurement.
    undo_room: u64,
    /// What it may take in any case, apart from deleted keys.
    undo_least_bytes: u64,
    /// Whether the log has used up its spare segments.
    is_log_full: bool,
}

/// Measurements, and the capacity that follows from them.
impl Space {
    pub(super) fn set_stated(&mut self, capacity: Option<DiskCapacity>) {
        self.stated = capacity;
    }

    /// Whether the capacity is in the bytes of real files.
    pub(super) fn is_measured(&self) -> bool {
        self.stated.is_none()
    }

    /// The size that the reserve should have.
    pub(super) fn reserve_bytes(&self) -> u64 {
        self.reserve_bytes
    }

    /// Takes a measurement of a node whose undo history has `undo_bytes`, and whose keys would need
    /// a base of `base_bytes`.
    pub(super) fn on_measured(
        &mut self,
        state: &State,
        space: DiskSpace,
        undo_bytes: u64,
        base_bytes: u64,
        tasks: &mut Vec<StorageTask>,
    ) {
        self.latest = Some(space);
        self.total_bytes = self.total_bytes.max(space.data.total_bytes);
        // A node that is loading does not know how large its store is.
        if !state.raft.inspect().is_loading() {
            let rewrite_bytes = state.store.values().files().longest_file_bytes();
            let bytes = reserve_for(
                &state.store,
                rewrite_bytes,
                base_bytes,
                space.segment_bytes,
                space.data.total_bytes,
            );
            self.resize_reserve(bytes, tasks);
        }

        self.exhaustion = match self.exhaustion {
            _ if !self.is_exhausted() => None,
            Some(exhaustion) => Some(exhaustion.continued(state)),
            None => Some(Exhaustion::new(state)),
        };

        let available = |own_bytes: u64| {
            space.room_in(space.data.free_bytes.saturating_add(own_bytes), self.reserve_bytes)
        };
        let at_least = available(space.own_bytes_min);
        self.available_bytes =
            self.available_bytes.min(available(space.own_bytes_max)).max(at_least);

        // Files that the store has let go of take a while to be deleted.
        let deleting_bytes = space.store_bytes.saturating_sub(state.store.file_bytes());
        let room_bytes = self.spare_bytes(&space).saturating_add(deleting_bytes + undo_bytes);
        self.undo_room = room_bytes.saturating_sub(space.data.total_bytes / UNDO_FREE_DIVISOR);
        let least_bytes = space.segment_bytes.min(space.data.total_bytes / UNDO_LEAST_DIVISOR);
        self.undo_least_bytes = least_bytes.min(room_bytes / SHORT_DIVISOR);
    }

    /// Gives the reserve at least `bytes`. It keeps its size while that is not far off.
    fn resize_reserve(&mut self, bytes: u64, tasks: &mut Vec<StorageTask>) {
        if bytes > self.reserve_bytes || bytes < self.reserve_bytes / 2 {
            self.reserve_bytes = bytes + bytes / 16;
            tasks.push(StorageTask::KeepReserve(self.reserve_bytes));
        }
    }

    /// What the disk can hold, if that is known. It counts as exhausted while it `has_no_room` for
    /// a checkpoint, whatever the measurement says.
    pub(super) fn capacity(&self, has_no_room: bool) -> Option<DiskCapacity> {
        let measured = self.latest.map(|space| {
            let size = space.room_in(self.total_bytes, self.reserve_bytes);
            DiskCapacity { available: self.available_bytes.min(size), ..DiskCapacity::of(size) }
        });
        let capacity = self.stated.or(measured)?;
        let is_exhausted = capacity.is_exhausted || has_no_room || self.is_exhausted();
        Some(DiskCapacity { is_exhausted, ..capacity })
    }

    /// What would be free if the reserve had its size.
    fn spare_bytes(&self, space: &DiskSpace) -> u64 {
        space.data.free_bytes.saturating_add(space.reserve_bytes).saturating_sub(self.reserve_bytes)
    }

    /// Whether dead values should be collected although that gains little.
    pub(super) fn is_short(&self) -> bool {
        self.latest
            .is_some_and(|space| self.spare_bytes(&space) <= space.usable_bytes() / SHORT_DIVISOR)
    }

    fn is_exhausted(&self) -> bool {
        self.latest.is_some_and(|space| {
            let margin = (space.usable_bytes() / EXHAUSTED_DIVISOR).min(space.segment_bytes);
            self.spare_bytes(&space) <= margin
        })
    }

    /// Whether puts keep coming although the disk is [exhausted](Exhaustion), and have taken a
    /// quarter of the reserve.
    pub(super) fn is_outvoted(&self) -> bool {
        let is_eaten = |space: DiskSpace| {
            space.data.free_bytes.saturating_add(space.reserve_bytes) < self.reserve_bytes / 4 * 3
        };
        self.exhaustion.is_some_and(Exhaustion::is_outvoted) && self.latest.is_some_and(is_eaten)
    }

    pub(super) fn is_log_full(&self) -> bool {
        self.is_log_full
    }

    pub(super) fn set_log_full(&mut self, is_full: bool) {
        self.is_log_full = is_full;
    }

    /// The disk that has no space left, if there is one. A moment until files are deleted does not
    /// count.
    pub(super) fn full_disk(&self, state: &State, has_no_room: bool) -> Option<FullDisk> {
        let timeout = state.config.timing.request_timeout / 5;
        let is_exhausted = self.is_outvoted()
            || self.exhaustion.is_some_and(|exhaustion| state.now - exhaustion.since >= timeout);
        if has_no_room || is_exhausted || (self.is_log_full && !self.has_log_disk()) {
            Some(FullDisk::Data)
        } else {
            self.is_log_full.then_some(FullDisk::Log)
        }
    }

    fn has_log_disk(&self) -> bool {
        self.latest.is_some_and(|space| space.log.is_some())
    }
}

/// The shares of the undo history and of the log.
impl Space {
    /// The most bytes that the undo history may take, and why no more. `limit` is the operator's,
    /// and otherwise the quota applies. The keys have shrunk by `shrunk_bytes` during that history.
    pub(super) fn undo_bytes_max(
        &self,
        state: &State,
        limit: Option<u64>,
        shrunk_bytes: u64,
    ) -> (u64, Removal) {
        if self.is_log_full && !self.has_log_disk() {
            return (0, Removal::Space);
        }
        let size = limit.or(state.store.quota()).unwrap_or(u64::MAX);
        let shrunk_bytes = shrunk_bytes.saturating_add(shrunk_bytes / UNDO_SHRINKAGE_DIVISOR);
        let least_bytes = self.undo_least_bytes.saturating_add(shrunk_bytes);
        let room_bytes =
            if self.is_short() { self.undo_room } else { self.undo_room.max(least_bytes) };
        match self.latest {
            Some(_) if room_bytes < size => (room_bytes, Removal::Space),
            _ => (size, Removal::Size),
        }
    }

    /// Whether keys that take about `bytes` are within what the disk can hold now. If not, another
    /// program has taken the space, and a delete has to give it back.
    pub(super) fn can_hold(&self, bytes: u64) -> bool {
        bytes - bytes / SHORT_DIVISOR <= self.available_bytes
    }

    /// How many more bytes the node can store before its undo history, which has `undo_bytes`, has
    /// to make room. `None` if the disk has not been measured.
    pub(super) fn undo_spare_bytes(&self, undo_bytes: u64) -> Option<u64> {
        self.latest.map(|_| self.undo_room.max(self.undo_least_bytes).saturating_sub(undo_bytes))
    }

    /// The most bytes that the retired segments may take.
    pub(super) fn retired_bytes_max(&self) -> u64 {
        if self.is_log_full {
            return 0;
        }
        self.latest.map_or(u64::MAX, |space| {
            let volume = space.log.unwrap_or(space.data);
            let own_bytes = if space.log.is_some() { 0 } else { space.usable_bytes() };
            let left_bytes = (own_bytes / RETIRED_DIVISOR).max(2 * space.segment_bytes);
            let room_bytes = volume.free_bytes.saturating_add(space.retired_bytes);
            room_bytes.saturating_sub(left_bytes).min(volume.total_bytes / RETIRED_DIVISOR)
        })
    }

    /// After how many bytes of log a node must take a checkpoint. Even a write that changes nothing
    /// adds to the log, so no limit on the store bounds that.
    ///
    /// Only a checkpoint lets the log reuse its segments, and it writes about as much again. So it
    /// comes early if either disk is short, and at once if the log is full.
    pub(super) fn log_bytes_max(&self, state: &State) -> u64 {
        let disk_share = self.latest.map_or(u64::MAX, |space| {
            if self.is_log_full {
                return 0;
            }
            let log = space.log.unwrap_or(space.data);
            let log_room = log.free_bytes.saturating_add(space.retired_bytes);
            let data_room = if space.log.is_some() { space.data.free_bytes } else { log_room };
            (log_room.min(data_room) / 4).max(space.segment_bytes / 8)
        });
        disk_share.min(memory_share_of_log(state))
    }
}

fn memory_share_of_log(state: &State) -> u64 {
    let share = |memory_limit: u64| state.config.limits.backlog_bytes_min.max(memory_limit / 2);
    state.store.memory_limit().map_or(u64::MAX, share)
}

/// After which entry the members and the archiver need the log, and for how many bytes of retired
/// segments that is worth it.
pub(super) fn wanted_log(state: &State) -> (Index, u64) {
    let State { raft, store, .. } = state;
    let store_bytes = store.footprint().data_bytes() as u64;
    let bytes_max = store_bytes.saturating_mul(RETIRED_STORES).max(RETIRED_BYTES_MIN);
    if raft.inspect().is_loading() || state.applied.index < state.restored_commit {
        // The store does not tell yet whether there is an archiver.
        return (Index(0), bytes_max);
    }
    let archived = store.backups().continuous.map(|record| record.index);
    match archived.filter(|index| *index >= raft.log().start().index) {
        // No snapshot can fill a gap in an archive, so an archiver may lag further.
        Some(archived) => {
            (raft.needed_after().min(archived), bytes_max.max(memory_share_of_log(state)))
        }
        None => (raft.needed_after(), bytes_max),
    }
}
