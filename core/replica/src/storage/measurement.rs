//! What a driver measures of its disks, and what a node tells its leader about them.

use raft_kv_log::wal::SEGMENT_BYTES;
use serde::{Deserialize, Serialize};

/// How many bytes the data may take in the files of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskCapacity {
    /// If the disk had no other files.
    pub size: u64,
    /// At present, including the data that the node has already.
    pub available: u64,
    /// Whether the disk has next to no free space, so that any put would eat into the reserve.
    pub is_exhausted: bool,
}

impl DiskCapacity {
    /// A disk that has room for `bytes` of data, and no other files.
    pub fn of(bytes: u64) -> Self {
        Self { size: bytes, available: bytes, is_exhausted: false }
    }
}

/// The space of a file system, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Volume {
    /// Its size.
    pub total_bytes: u64,
    /// What an unprivileged process can still write.
    pub free_bytes: u64,
}

/// A measurement of a node's disks. All sizes are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskSpace {
    /// The file system of the data directory.
    pub data: Volume,
    /// That of the log, if the log is outside the data directory.
    pub log: Option<Volume>,
    /// A lower bound on the node's files in the data directory. There are two bounds because the
    /// files change during the measurement.
    pub own_bytes_min: u64,
    /// An upper bound on the same.
    pub own_bytes_max: u64,
    /// The value files and the journal files among them, including those that are being deleted.
    pub store_bytes: u64,
    /// The reserve.
    pub reserve_bytes: u64,
    /// The retired segments.
    pub retired_bytes: u64,
    /// The length of one segment.
    pub segment_bytes: u64,
}

impl DiskSpace {
    /// The measurement of a `data` directory that has no files yet, and that will have the log.
    pub fn empty(data: Volume) -> Self {
        Self {
            data,
            log: None,
            own_bytes_min: 0,
            own_bytes_max: 0,
            store_bytes: 0,
            reserve_bytes: 0,
            retired_bytes: 0,
            segment_bytes: SEGMENT_BYTES,
        }
    }
}
