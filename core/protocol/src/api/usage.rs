//! What the keys under a prefix take, folder by folder.

use crate::bytes::Bytes;
use crate::id::Revision;
use crate::text;
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};

/// What the keys under a prefix take.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The store's current revision.
    pub revision: Revision,
    /// Writes count if they came after this time. It is later than the requested one if the history
    /// is shorter.
    pub since: UnixTime,
    /// The sum over all parts, including those that are left out.
    pub total: PrefixUsage,
    /// The heaviest parts, heaviest first. A part is a folder, which ends with `/`, or a key.
    pub parts: Vec<PrefixUsage>,
    /// The number of all parts.
    pub count: u64,
}

impl Usage {
    /// The name of a part is cut this many bytes after the prefix, so that a result stays small.
    pub const NAME_BYTES_MAX: usize = 256;
}

/// What one folder or key takes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PrefixUsage {
    /// The folder or key.
    #[serde(with = "text")]
    pub prefix: Bytes,
    /// The number of keys.
    pub keys: u64,
    /// The length of their names and values.
    pub bytes: u64,
    /// The bytes that they count for against the
    /// nearest limit.
    pub quota_bytes: u64,
    /// The number of recent puts and deletes.
    pub writes: u64,
    /// The length of the names and values in those writes.
    pub written_bytes: u64,
}

impl PrefixUsage {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &Self) {
        self.keys += other.keys;
        self.bytes += other.bytes;
        self.quota_bytes += other.quota_bytes;
        self.writes += other.writes;
        self.written_bytes += other.written_bytes;
    }
}
