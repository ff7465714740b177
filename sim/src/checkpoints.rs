//! What a simulated driver remembers about its checkpoint, its purge and its clones of the store.

use crate::queue::Key;
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_replica::storage::CloneHolder;

/// The state of a running node's storage tasks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checkpoints {
    pub(crate) stage: Stage,
    /// Whether a checkpoint has failed or was skipped since the latest commit.
    pub(crate) has_failed: bool,
    /// Whether a checkpoint was skipped, and neither another nor a leader's snapshot has followed.
    pub(crate) awaits_repetition: bool,
    /// The revision up to which the replica has released the undo history.
    pub(crate) undo_released: Revision,
    /// The size that the reserve should have.
    pub(crate) reserve_bytes: u64,
    /// The latest purge for which a segment was started, and the number of that segment.
    pub(crate) purge_segment: (Index, u64),
    /// The purge that only waits for the segments before that one to be deleted.
    pub(crate) finishing_purge: Option<Index>,
    /// The clones of transfers and backups, each with how many more bytes the log may take at most.
    pub(crate) credits: Vec<(CloneHolder, u64)>,
}

/// How far the current checkpoint has come.
#[derive(Clone, Debug, Default)]
pub(crate) enum Stage {
    #[default]
    Idle,
    /// Its files are being written, until the event with this key.
    Preparing(Box<Snapshot>, Key),
    /// The driver has reported it as prepared, or as failed, and waits for the replica's decision.
    Prepared(Box<Snapshot>),
    Failed(Box<Snapshot>),
    /// Its record is on its way into the log.
    Logging,
}

impl Checkpoints {
    pub(crate) fn is_idle(&self) -> bool {
        matches!(self.stage, Stage::Idle)
    }
}
