//! What a simulated driver remembers about its checkpoints and its purge.

use crate::queue::Key;
use raft_kv_core::id::Index;
use raft_kv_core::wal::Snapshot;
use std::time::Duration;

/// The checkpoints of a running node. One is in progress at a time, and only the newest waits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checkpoints {
    pub(crate) stage: Stage,
    pub(crate) waiting: Option<Box<Snapshot>>,
    pub(crate) purge: Option<Purge>,
    /// The latest purge that the replica has been told is complete.
    pub(crate) reported_purge: Index,
}

/// How far the checkpoint in progress has come.
#[derive(Clone, Debug, Default)]
pub(crate) enum Stage {
    #[default]
    Idle,
    /// Its files are being written, until the event with this key.
    Writing(Box<Snapshot>, Key),
    /// Its record is on its way into the log.
    Logging,
}

/// A purge that is not complete on this node.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Purge {
    /// Its entry in the log.
    pub(crate) index: Index,
    /// How long the driver waits before it asks for the next checkpoint.
    pub(crate) pause: Duration,
}

impl Checkpoints {
    /// Whether no checkpoint is in progress. The driver then holds no clone of the store.
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }
}
