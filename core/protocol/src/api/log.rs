//! The committed log, as an archiver reads it.

use crate::id::{Incarnation, Index, Revision};
use crate::time::UnixTime;
use raft_kv_consensus::Entry;
use serde::{Deserialize, Serialize};

/// Describes the state after one log entry. Points of one log are ordered by their index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Point {
    /// The entry's index.
    pub index: Index,
    /// The store's revision.
    pub revision: Revision,
    /// The store's wall-clock time.
    pub time: UnixTime,
    /// A checksum of the entry's term and timestamp. Two logs differ in it after they have forked,
    /// as they do if all disks of a cluster are rolled back.
    pub mark: u32,
}

/// Tells a cluster from all others, even from one with the same addresses or the same backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage {
    /// Its [cluster incarnation](raft_kv_consensus::Configuration::cluster_incarnation).
    pub cluster: Incarnation,
    /// That of its first ancestor if it was restored, and otherwise its own.
    pub first_cluster: Incarnation,
}

/// Consecutive committed entries.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// The entries, without the key for tokens.
    pub entries: Vec<Entry>,
    /// The state after the last of them.
    pub end: Point,
}

impl Segment {
    /// The index before the first entry.
    pub fn after(&self) -> Index {
        Index(self.end.index.0.saturating_sub(self.entries.len() as u64))
    }
}

/// The result of [`Read::Log`](crate::api::Read::Log).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    /// The node's cluster.
    pub lineage: Lineage,
    /// The state that the node has applied.
    pub head: Point,
    /// The next entries, or `None` if the node does not have them.
    pub segment: Option<Segment>,
    /// The `mark` of the entry before them, if the node still has it.
    pub previous_mark: Option<u32>,
    /// The node's hash in the latest state check that a quorum has confirmed, with its entry.
    pub hash: Option<(Index, u32)>,
}

impl LogPage {
    /// Whether this page, read linearizably after `last`, comes from a log that never had it.
    pub fn contradicts(&self, last: Point) -> bool {
        self.head.index < last.index
            || self.head.revision < last.revision
            || self.previous_mark.is_some_and(|mark| mark != last.mark)
    }
}
