//! The disk space that a node needs for its log and its checkpoints.

use crate::wal::SEGMENT_BYTES;
use raft_kv_store::Store;

/// The data leaves this fraction of the space.
pub const SLACK_DIVISOR: u64 = 5;

/// The log needs its current segment, the one before it until the next checkpoint, and three
/// spares.
pub const LOG_SEGMENTS: u64 = 5;

/// The reserve has room for the values of this many segments, which is as much as is usually logged
/// between two checkpoints. On a small disk, they get only this fraction of it.
const RESERVE_SEGMENTS: u64 = 6;
const RESERVE_DIVISOR: u64 = 16;

/// The space that the log of a node needs.
pub const LOG_BYTES: u64 = LOG_SEGMENTS * SEGMENT_BYTES;

/// How much free space a new node needs on a disk of `disk_bytes`, so that it accepts writes with
/// the data of `store`. That includes its log. Visits each value file, but reads none.
pub fn free_bytes_needed(store: &Store, disk_bytes: u64) -> u64 {
    let compression = store.compression();
    // The history can be evicted only once the node runs. A few MiB are for the first writes.
    let bytes = store.copy_bytes(compression);
    let bytes = bytes + bytes / 32 + SEGMENT_BYTES / 4;
    let space_bytes = bytes + bytes / (SLACK_DIVISOR - 1) + LOG_BYTES;
    let base_bytes = store.base_file_bytes(compression);
    space_bytes + reserve_for(store, 0, base_bytes, SEGMENT_BYTES, disk_bytes.max(space_bytes))
}

/// What the reserve needs for a checkpoint of `store`: a new base of `base_bytes`, and either the
/// values that may be dirty or a rewrite of `rewrite_bytes`.
pub fn reserve_for(
    store: &Store,
    rewrite_bytes: u64,
    base_bytes: u64,
    segment_bytes: u64,
    disk_bytes: u64,
) -> u64 {
    let bytes_max = (RESERVE_SEGMENTS * segment_bytes).min(disk_bytes / RESERVE_DIVISOR);
    let dirty_bytes = store.footprint().total_bytes().min(bytes_max);
    dirty_bytes.max(rewrite_bytes) + base_bytes + segment_bytes / 16
}
