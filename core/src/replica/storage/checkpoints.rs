//! Decides when a checkpoint starts, and leads it to its commit.
//!
//! A *checkpoint* is the node's own snapshot on disk, together with the value files that it lists.
//! It lets the node retire the log up to its last entry, and evict the values that were dirty. The
//! log has the same information until then, so no write waits for a checkpoint to become durable.
//!
//! ```text
//! Idle --> Preparing --> AwaitingUndo --> Committing --> Idle
//!           |  ^  |
//!           v  |  '--> Abandoned --> Idle     (a leader's snapshot has replaced the store)
//!          Failed
//! ```

use crate::id::Index;
use crate::raft::LogSize;
use crate::replica::state::State;
use crate::replica::storage::protocol::{Shortage, StorageTask};
use crate::replica::storage::space::log_bytes_max;
use crate::replica::storage::undo::Undo;
use crate::store::Store;
use crate::time::Instant;
use crate::values::FileSet;

/// A node's checkpoints, and what has happened since the latest.
#[derive(Clone, Debug, Default)]
pub(in crate::replica) struct Checkpoints {
    stage: Stage,
    /// Whether spare segments are lent to the checkpoint.
    has_loan: bool,
    /// The entries that were applied since the latest checkpoint was taken.
    log: LogSize,
    /// The size of the store without its large values in that checkpoint, in bytes.
    index_bytes: u64,
    /// The [running total](crate::values::Values::added_bytes) of new values at that checkpoint.
    added_bytes: u64,
    /// The length of the values in the files, before compression.
    file_bytes: u64,
    /// Whether the driver has asked for a checkpoint.
    is_requested: bool,
    /// Whether a checkpoint would improve the value files, even without any new entry.
    needs_flush: bool,
    /// Whether the store has finished collecting garbage, and so may be much smaller than its
    /// files.
    has_collected: bool,
}

/// How far the driver has come with a checkpoint. `last` is the index of its last entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The driver is writing its files.
    Preparing {
        last: Index,
        is_retry: bool,
    },
    /// The disk had no room for them. The driver keeps the snapshot for another attempt.
    Failed {
        last: Index,
        retry_at: Instant,
    },
    /// Its commit will retire the part of the log that has the compacted changes, so it waits until
    /// the undo files have them.
    AwaitingUndo {
        last: Index,
    },
    Committing,
    /// The driver is still writing its files, but it must never be committed.
    Abandoned,
}

/// When a checkpoint starts.
impl Checkpoints {
    /// Whether the replica should take a checkpoint now. It must then call
    /// [`Checkpoints::on_taken`], unless it cannot take any.
    pub(in crate::replica) fn poll_due(&mut self, state: &State) -> bool {
        // Whatever makes one due meanwhile is still true when this one has ended.
        if self.is_in_progress() {
            return false;
        }
        let is_requested = std::mem::take(&mut self.is_requested);
        let has_shrunk = std::mem::take(&mut self.has_collected) && self.check_excess(state);
        let should_cut_log = is_requested || has_shrunk || self.has_grown(state);
        self.needs_flush || (should_cut_log && self.log.entries > 0)
    }

    /// Whether the dirty values take much memory, or the log much space.
    fn has_grown(&self, state: &State) -> bool {
        let limits = &state.config.limits;
        let added_bytes = state.store.values().added_bytes().saturating_sub(self.added_bytes);
        // The thresholds grow with the keys, so that checkpoints never write more than the log
        // does.
        let scale = (self.index_bytes / limits.snapshot_log_bytes.max(1) as u64).max(1);
        added_bytes > limits.values.dirty_bytes_max / 2
            || self.log.entries / scale >= limits.snapshot_log_entries
            || self.log.bytes as u64 / scale >= limits.snapshot_log_bytes as u64
            || self.log.memory() as u64 >= log_bytes_max(state)
    }

    /// After a compaction, the disk may hold mostly data that is gone. Returns whether that is so,
    /// and asks for a flush if it is true of the value files alone.
    fn check_excess(&mut self, state: &State) -> bool {
        let slack_bytes = state.config.limits.snapshot_log_bytes / 8;
        let bytes_max = (3 * state.store.footprint().data_bytes() + slack_bytes) as u64;
        self.needs_flush |= self.file_bytes > bytes_max;
        self.index_bytes + self.log.bytes as u64 + self.file_bytes > bytes_max
    }

    /// Records that the replica has cloned its present store for a checkpoint.
    pub(in crate::replica) fn on_taken(&mut self, store: &Store) {
        self.log = LogSize::default();
        self.needs_flush = false;
        self.index_bytes = store.footprint().index_bytes();
        self.added_bytes = store.values().added_bytes();
    }

    /// Records that the replica has loaded `store` from the disk.
    pub(in crate::replica) fn on_loaded(&mut self, store: &Store) {
        self.index_bytes = store.footprint().index_bytes();
        self.added_bytes = store.values().added_bytes() - store.values().dirty_bytes();
    }

    /// Counts entries that the store has applied, and that only the log has on disk.
    pub(in crate::replica) fn on_applied(&mut self, entries: LogSize) {
        self.log = self.log + entries;
    }

    /// Records the files that the store has after a checkpoint or a load.
    pub(in crate::replica) fn on_new_files(&mut self, files: &FileSet) {
        self.file_bytes = files.value_bytes();
        self.needs_flush |= files.needs_flush();
    }

    pub(in crate::replica) fn on_garbage_collected(&mut self) {
        self.has_collected = true;
    }

    /// Asks for a checkpoint, if any entry has been applied since the latest.
    pub(in crate::replica) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Asks for a checkpoint in any case, for the sake of the value files.
    pub(in crate::replica) fn request_flush(&mut self) {
        self.needs_flush = true;
    }
}

/// The stages of a checkpoint.
impl Checkpoints {
    pub(super) fn is_idle(&self) -> bool {
        self.stage == Stage::Idle
    }

    /// Whether the driver is working on a checkpoint, and so will report on it.
    pub(in crate::replica) fn is_in_progress(&self) -> bool {
        !matches!(self.stage, Stage::Idle | Stage::Failed { .. })
    }

    /// Whether the checkpoint in progress has already failed once, and so may well fail again.
    pub(super) fn is_retrying(&self) -> bool {
        matches!(self.stage, Stage::Preparing { is_retry: true, .. })
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.stage == Stage::Abandoned
    }

    /// Whether the driver has the checkpoint's snapshot.
    pub(super) fn holds_clone(&self) -> bool {
        matches!(self.stage, Stage::Preparing { .. } | Stage::Failed { .. } | Stage::Abandoned)
    }

    /// Hands the driver the checkpoint that ends with entry `last`, in place of any that has
    /// failed. Returns `false`, and asks for a later one, if the driver is busy.
    pub(super) fn begin(&mut self, last: Index) -> bool {
        // A retry can have started while Raft was waiting for room to write this one's entries.
        if self.is_in_progress() {
            self.request_flush();
            return false;
        }
        self.stage = Stage::Preparing { last, is_retry: false };
        true
    }

    pub(super) fn on_prepared(&mut self, undo: &mut Undo, tasks: &mut Vec<StorageTask>) {
        match self.stage {
            Stage::Preparing { last, .. } if undo.add_barrier(last) => {
                self.stage = Stage::AwaitingUndo { last };
            }
            Stage::Preparing { .. } => self.commit(tasks),
            Stage::Abandoned => self.discard(tasks),
            _ => {}
        }
    }

    /// Commits the checkpoint that ends with entry `last`, if it has been waiting for this barrier.
    pub(super) fn on_barrier(&mut self, last: Index, tasks: &mut Vec<StorageTask>) {
        if self.stage == (Stage::AwaitingUndo { last }) {
            self.commit(tasks);
        }
    }

    /// Plans the next attempt. That follows at once if there will be more room for it: because
    /// files are being deleted, or because `lendable` spare segments would make enough. A
    /// checkpoint that succeeds on a full disk retires segments, and so repays them.
    pub(super) fn on_failed(
        &mut self,
        state: &State,
        shortage: Shortage,
        lendable: Option<usize>,
        tasks: &mut Vec<StorageTask>,
    ) {
        let Stage::Preparing { last, .. } = self.stage else { return self.discard(tasks) };
        let mut retry_at = state.now;
        match lendable {
            _ if shortage.is_deleting => {}
            Some(count) => {
                self.has_loan = true;
                tasks.push(StorageTask::LendSpares(count));
            }
            None => {
                self.end_loan(tasks);
                retry_at = state.now + state.config.limits.checkpoint_retry_pause;
            }
        }
        self.stage = Stage::Failed { last, retry_at };
    }

    /// Retries the failed checkpoint if its time has come, and returns whether it has.
    pub(super) fn poll_retry(&mut self, state: &State, tasks: &mut Vec<StorageTask>) -> bool {
        let Stage::Failed { last, retry_at } = self.stage else { return false };
        // A newer checkpoint is about to replace this one, if the disk can take its entries.
        let raft = state.raft.inspect();
        if state.now < retry_at || (raft.has_snapshot_to_write() && !raft.disk_is_full()) {
            return false;
        }
        self.stage = Stage::Preparing { last, is_retry: true };
        tasks.push(StorageTask::RetryCheckpoint);
        true
    }

    /// Records that the driver has committed or skipped the checkpoint.
    pub(super) fn on_ended(&mut self, tasks: &mut Vec<StorageTask>) {
        self.stage = Stage::Idle;
        self.end_loan(tasks);
    }

    /// Gives up the checkpoint, which is older than the leader's snapshot, and starts to count
    /// anew.
    pub(super) fn on_store_replaced(&mut self, tasks: &mut Vec<StorageTask>) {
        match self.stage {
            Stage::Preparing { .. } => self.stage = Stage::Abandoned,
            Stage::Failed { .. } | Stage::AwaitingUndo { .. } => self.discard(tasks),
            // A commit that has been ordered precedes the leader's snapshot in the log.
            Stage::Idle | Stage::Committing | Stage::Abandoned => {}
        }
        *self = Self { stage: self.stage, has_loan: self.has_loan, ..Self::default() };
    }

    fn commit(&mut self, tasks: &mut Vec<StorageTask>) {
        self.stage = Stage::Committing;
        tasks.push(StorageTask::CommitCheckpoint);
    }

    fn discard(&mut self, tasks: &mut Vec<StorageTask>) {
        tasks.push(StorageTask::DiscardCheckpoint);
        self.on_ended(tasks);
    }

    fn end_loan(&mut self, tasks: &mut Vec<StorageTask>) {
        if std::mem::take(&mut self.has_loan) {
            tasks.push(StorageTask::EndLoan);
        }
    }
}
