//! Where a replay has found the log to end, and a writer goes on.

use raft_kv_protocol::id::Index;

/// The end of the valid part of a WAL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Tail {
    /// The segments in use, oldest first: each one's number and the highest entry index it holds.
    pub segments: Vec<(u64, Index)>,
    /// The byte offset of the next record in the last segment.
    pub offset: u64,
    /// The length of the last segment in bytes.
    pub length: u64,
    /// The byte position of the next record in the whole log.
    pub position: u64,
    /// The position up to which the records prove the log durable. Later data may exist only in the
    /// page cache after a failed fsync, so the driver rewrites it before syncing.
    pub synced: u64,
    /// The checksum of the last record.
    pub prev_crc: u32,
    /// The index after the last entry.
    pub next_index: Index,
    /// Whether an unacknowledged write left a torn tail: partial data at `offset`, or later
    /// segments that never came into use. The driver must zero that data and remove those segments
    /// before writing.
    pub torn: bool,
    /// Whether the record at `offset` is shown to be corrupt, and not torn. It is discarded like a
    /// torn one, so `torn` is set too, but the node may have acknowledged it.
    pub is_last_record_corrupt: bool,
}
