//! The measurements that the storage takes or keeps, and that a node's metrics read.

pub mod node_history;

use raft_kv_system::histogram::Histogram;

/// The durations of fsyncs, by the kind of file.
#[derive(Debug, Default)]
pub struct Fsyncs {
    /// Those of the log.
    pub log: Histogram,
    /// Those of the node's own snapshots, which are synced in chunks.
    pub snapshot: Histogram,
}
