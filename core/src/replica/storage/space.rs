//! Divides the disk. Every rule about how much space something may take is in this file, but for
//! the room that a [checkpoint](crate::store::Store::write_files) leaves to its rewrites.
//!
//! | What | May take |
//! |---|---|
//! | The store, as the [disk limit](crate::error::Limit::Disk) counts it | A quarter of the disk |
//! | The log since the latest checkpoint | Half of the memory limit |
//! | The undo history | A tenth of the disk, and no more than it leaves free |
//! | The retired segments, for lagging nodes | An eighth of the log's disk, leaving two segments |
//! | The temporary file of a transfer or a backup | All but one segment |
//! | A checkpoint on a full disk | The space of all spare segments but one |
//!
//! The undo history, the retired segments and the temporary files are evicted when the disk runs
//! short, so their space counts as available to the store.

use crate::id::Index;
use crate::replica::state::State;
use crate::time::Instant;
use crate::wal::SEGMENT_BYTES;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Besides the store, the disk must hold value files that are half dead, a snapshot on its way to
/// or from another node, and the log.
const STORE_DIVISOR: u64 = 4;

/// The current segment of the log and its spares.
const RESERVED_SEGMENTS: u64 = 4;

/// What the disk can hold is reported anew when it has changed by this fraction.
const CHANGE_DIVISOR: u64 = 16;

const UNDO_DIVISOR: u64 = 10;

/// About how long it may take until files that the store has let go of are deleted.
const DELETION_TIME: Duration = Duration::from_secs(10);

const RETIRED_DIVISOR: u64 = 8;

/// Retired segments are worth keeping up to this many times the size of the store, and at least
/// these bytes. A follower that is further behind is better off with a snapshot. One that is faster
/// than the writes falls behind by less than the store while it receives a snapshot.
const RETIRED_STORES: u64 = 2;
const RETIRED_BYTES_MIN: u64 = 256 << 20;

/// How much data a node's disk can hold, in the bytes that the
/// [disk limit](crate::error::Limit::Disk) counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskCapacity {
    /// What the disk could hold if it had no other files.
    pub size: u64,
    /// What it can hold at present, including the data that it has already.
    pub available: u64,
}

/// The space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Its size.
    pub total_bytes: u64,
    /// What an unprivileged process can still write.
    pub free_bytes: u64,
}

impl Volume {
    /// Whether the temporary file of a transfer or a backup may grow by `bytes`.
    pub fn has_room_for_temporary(self, bytes: u64) -> bool {
        self.free_bytes >= bytes.saturating_add(SEGMENT_BYTES)
    }
}

/// A measurement of a node's disks. All sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The file system of the data directory.
    pub data: Volume,
    /// That of the log, which is usually the same.
    pub log: Volume,
    /// A lower bound on the node's files in the data directory. There are
    /// two bounds because the files change during the measurement.
    pub own_bytes_min: u64,
    /// An upper bound on the same.
    pub own_bytes_max: u64,
    /// The retired segments.
    pub retired_bytes: u64,
    /// The length of one segment.
    pub segment_bytes: u64,
}

impl DiskSpace {
    /// What the disk can hold at most, by this measurement.
    pub fn capacity(&self) -> DiskCapacity {
        let size = self.fitting(self.data.total_bytes);
        DiskCapacity { size, available: self.available(self.own_bytes_max).min(size) }
    }

    /// How much data fits into the free space and `own_bytes` of the node's files.
    fn available(&self, own_bytes: u64) -> u64 {
        self.fitting(self.data.free_bytes.saturating_add(own_bytes))
    }

    /// How much data fits into `bytes` of the disk. With real segments, that is a whole number of
    /// MiB, and at least 4.
    fn fitting(&self, bytes: u64) -> u64 {
        let data = bytes.saturating_sub(RESERVED_SEGMENTS * self.segment_bytes) / STORE_DIVISOR;
        let unit = (self.segment_bytes / 16).max(1);
        (data / unit).max(4) * unit
    }
}

/// What a node has measured of its disks.
#[derive(Clone, Debug, Default)]
pub(super) struct Space {
    latest: Option<DiskSpace>,
    /// What the leader is told.
    capacity: Option<DiskCapacity>,
    /// What the undo history may take by the latest measurement.
    undo_share: u64,
    /// Since when undo history has been given up lately, and how many bytes of it.
    released: (Instant, u64),
}

impl Space {
    pub(super) fn set_capacity(&mut self, capacity: DiskCapacity) {
        self.capacity = Some(capacity);
    }

    /// Returns what the disk can hold now, if that has changed much. Its size stays as it was at
    /// startup.
    pub(super) fn on_measured(&mut self, space: DiskSpace) -> Option<DiskCapacity> {
        self.latest = Some(space);
        let DiskCapacity { size, available } = self.capacity.as_mut()?;
        let at_least = space.available(space.own_bytes_min).min(*size);
        let at_most = space.available(space.own_bytes_max).min(*size);
        let margin = *available / CHANGE_DIVISOR;
        if at_least > *available && (at_least == *size || at_least - *available > margin) {
            *available = at_least;
        } else if at_most < *available - margin {
            *available = at_most;
        } else {
            return None;
        }
        self.capacity
    }

    /// Derives the share of the undo history from a measurement, at which it has `undo_bytes`.
    pub(super) fn set_undo_share(&mut self, now: Instant, space: &DiskSpace, undo_bytes: u64) {
        let (released_at, released_bytes) = self.released;
        let deleting_bytes = if now - released_at < DELETION_TIME { released_bytes } else { 0 };
        let room = space.data.free_bytes.saturating_add(undo_bytes + deleting_bytes);
        let room = room.saturating_sub(space.segment_bytes);
        self.undo_share = (space.data.total_bytes / UNDO_DIVISOR).min(room / 2);
    }

    /// Notes that undo history of `bytes` has been given up. Its files take a while to go. If they
    /// did not count as free meanwhile, each measurement would halve the history again.
    pub(super) fn on_released(&mut self, now: Instant, bytes: u64) {
        let (at, sum) = self.released;
        self.released = if now - at >= DELETION_TIME {
            (now, bytes)
        } else {
            (if bytes > sum { now } else { at }, sum + bytes)
        };
    }

    /// The most bytes that the undo history may take. It shrinks to nothing as the disk fills up.
    pub(super) fn undo_bytes_max(&self, state: &State) -> u64 {
        self.unless_full(state, |_| self.undo_share)
    }

    /// The most bytes that the retired segments may take.
    pub(super) fn retired_bytes_max(&self, state: &State) -> u64 {
        self.unless_full(state, retired_bytes_max)
    }

    fn unless_full(&self, state: &State, share: impl Fn(&DiskSpace) -> u64) -> u64 {
        if state.raft.inspect().disk_is_full() {
            0
        } else {
            self.latest.as_ref().map_or(u64::MAX, share)
        }
    }

    /// How many of the log's `spares` would make up for `missing_bytes`, if that leaves it one.
    pub(super) fn spares_to_lend(&self, missing_bytes: u64, spares: usize) -> Option<usize> {
        let segment_bytes = self.latest.map_or(SEGMENT_BYTES, |space| space.segment_bytes);
        let count = missing_bytes.div_ceil(segment_bytes).max(1);
        (count < spares as u64).then_some(count as usize)
    }
}

fn retired_bytes_max(space: &DiskSpace) -> u64 {
    let room = space.log.free_bytes.saturating_add(space.retired_bytes);
    room.saturating_sub(2 * space.segment_bytes).min(space.log.total_bytes / RETIRED_DIVISOR)
}

/// After how many bytes of log a node must take a checkpoint. Even a write that changes nothing
/// adds to the log, so no limit on the store bounds that.
pub(super) fn log_bytes_max(state: &State) -> u64 {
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
        Some(archived) => (raft.needed_after().min(archived), bytes_max.max(log_bytes_max(state))),
        None => (raft.needed_after(), bytes_max),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    /// A disk of 8,000 MiB, on which the node has 100 MiB of files and 500 MiB of retired segments.
    fn with_free(free_mib: u64) -> DiskSpace {
        let volume = Volume { total_bytes: 8_000 * MIB, free_bytes: free_mib * MIB };
        DiskSpace {
            data: volume,
            log: volume,
            own_bytes_min: 600 * MIB,
            own_bytes_max: 600 * MIB,
            retired_bytes: 500 * MIB,
            segment_bytes: SEGMENT_BYTES,
        }
    }

    #[test]
    fn retired_segments_take_a_share_of_the_disk_and_shrink_before_it_is_full() {
        let share_mib = |free_mib| retired_bytes_max(&with_free(free_mib)) / MIB;
        assert_eq!([5_000, 132, 32, 0].map(share_mib), [1_000, 600, 500, 468]);
    }

    #[test]
    fn capacity_follows_large_changes_of_the_free_space_and_returns_to_the_size() {
        let mut space = Space::default();
        space.set_capacity(with_free(7_400).capacity());
        let mut reported_mib =
            |free_mib| space.on_measured(with_free(free_mib)).map(|disk| disk.available / MIB);
        let reports = [7_300, 3_464, 3_500, 7_300, 7_400].map(&mut reported_mib);
        assert_eq!(reports, [None, Some(1_000), None, Some(1_959), Some(1_984)]);
    }

    #[test]
    fn undo_history_keeps_half_of_the_space_while_its_oldest_files_are_being_deleted() {
        let mut space = Space::default();
        let now = Instant(100_000_000);
        space.set_undo_share(now, &with_free(116), 700 * MIB);
        assert_eq!(space.undo_share, 400 * MIB);
        space.on_released(now, 300 * MIB);
        space.set_undo_share(now + DELETION_TIME / 2, &with_free(116), 400 * MIB);
        assert_eq!(space.undo_share, 400 * MIB);
        space.set_undo_share(now + DELETION_TIME, &with_free(416), 400 * MIB);
        assert_eq!(space.undo_share, 400 * MIB);
    }

    #[test]
    fn last_spare_is_never_lent() {
        let lent = |missing_mib, spares| Space::default().spares_to_lend(missing_mib * MIB, spares);
        assert_eq!(
            [lent(0, 3), lent(32, 3), lent(33, 3), lent(0, 1)],
            [Some(1), Some(2), None, None]
        );
    }
}
