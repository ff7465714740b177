//! Decides when a checkpoint starts, and leads it to its commit.
//!
//! A *checkpoint* is the node's own snapshot on disk, together with the journal and the value files
//! that it lists. It lets the node retire the log up to its last entry, evict the values that were
//! dirty, and free the compacted changes. The log has the same information until then, so no write
//! waits for a checkpoint to become durable.
//!
//! ```text
//! Idle --> Preparing --> Committing --> Idle
//!           |  ^  |
//!           v  |  '--> Abandoned --> Idle     (a leader's snapshot has replaced the store)
//!          Failed
//! ```

use crate::state::State;
use crate::storage::protocol::StorageTask;
use crate::storage::space::Space;
use crate::storage::undo::Undo;
use raft_kv_consensus::LogSize;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::time::Instant;
use raft_kv_store::Store;
use std::time::Duration;

/// A node's checkpoints, and what has happened since the latest.
#[derive(Clone, Debug, Default)]
pub(crate) struct Checkpoints {
    stage: Stage,
    /// The entries that were applied since the latest checkpoint was taken.
    log: LogSize,
    /// The [running total](raft_kv_store::values::Values::added_bytes) of new values at that
    /// checkpoint.
    added_bytes: u64,
    /// Whether the driver has asked for a checkpoint.
    is_requested: bool,
    /// Whether a checkpoint would improve the files, even without any new entry.
    needs_flush: bool,
    /// Whether the store has finished collecting garbage, and so may be much smaller than its
    /// log.
    has_collected: bool,
    /// How many bytes rewrites would free, and the [conditions](collection_conditions) for which
    /// that was computed.
    collectable_bytes: u64,
    collectable_for: (Revision, bool),
    /// Since when a checkpoint would release anything.
    releasable_since: Option<Instant>,
    /// Since when the work that the latest checkpoint has left undone has waited for another.
    unfinished_since: Option<Instant>,
    /// Whether the latest checkpoint has failed or was skipped.
    has_failed: bool,
}

/// How far the driver has come with a checkpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Idle,
    /// The driver is writing its files.
    Preparing {
        is_retry: bool,
    },
    /// The disk had no room for them. The driver keeps the snapshot for another attempt.
    Failed {
        retry_at: Instant,
    },
    Committing,
    /// The driver is still writing its files, but it must never be committed.
    Abandoned,
}

/// When a checkpoint starts.
impl Checkpoints {
    /// Whether the replica should take a checkpoint now. It must then call
    /// [`Checkpoints::on_taken`], unless it cannot take any.
    pub(super) fn poll_due(&mut self, state: &State, space: &Space) -> bool {
        // Whatever makes one due meanwhile is still true when this one has ended.
        if self.is_in_progress() {
            return false;
        }
        let is_requested = std::mem::take(&mut self.is_requested);
        let has_shrunk = std::mem::take(&mut self.has_collected) && self.has_excess_log(state);
        let should_cut_log = is_requested || has_shrunk || self.has_grown(state, space);
        self.needs_flush
            || (should_cut_log && self.log.entries > 0)
            || self.is_release_due(state)
            || self.is_repetition_due(state)
    }

    /// Whether to repeat a checkpoint that the driver has skipped, or that has had no room to
    /// rewrite a repaired file.
    ///
    /// Nothing else would make an idle node try again. It would keep a corrupt journal, with which
    /// it cannot restart, or the copies for one value file, which hold up the repair of all others.
    fn is_repetition_due(&mut self, state: &State) -> bool {
        let was_skipped = self.has_failed && self.is_idle();
        if !was_skipped && !state.store.values().has_repaired_file() {
            self.unfinished_since = None;
            return false;
        }
        let since = *self.unfinished_since.get_or_insert(state.now);
        state.now >= since + state.config.limits.checkpoint_retry_pause
    }

    /// Whether the dirty values take much memory, or the log much space.
    fn has_grown(&self, state: &State, space: &Space) -> bool {
        let limits = &state.config.limits;
        let added_bytes = state.store.values().added_bytes().saturating_sub(self.added_bytes);
        added_bytes > limits.values.dirty_bytes_max / 2
            || self.log.entries >= limits.snapshot_log_entries
            || self.log.bytes >= limits.snapshot_log_bytes
            || self.log.memory() as u64 >= space.log_bytes_max(state)
    }

    /// Whether the log has mostly data that a compaction has removed.
    fn has_excess_log(&self, state: &State) -> bool {
        let slack_bytes = state.config.limits.snapshot_log_bytes / 8;
        self.log.bytes > 3 * state.store.footprint().data_bytes() + slack_bytes
    }

    /// Whether a checkpoint should start for what it releases: the memory of compacted changes that
    /// the journal lacks, and the space of dead values.
    ///
    /// It is due at once if those changes threaten to stall the node. Otherwise it waits for longer
    /// the less it would release, so that frequent small compactions do not cause as many small
    /// files: for a second if that is as much as a full log, and for ten if it is a tenth. A short
    /// disk hardly waits at all.
    fn is_release_due(&mut self, state: &State) -> bool {
        let State { store, config, .. } = state;
        let files = store.values().files();
        if self.collectable_for != collection_conditions(store) {
            self.collectable_for = collection_conditions(store);
            self.collectable_bytes = store.collectable_bytes();
        }
        let garbage_bytes = store.unjournaled_garbage_bytes();
        let bytes = garbage_bytes + files.obsolete_bytes() + self.collectable_bytes;
        if bytes == 0 {
            self.releasable_since = None;
            return false;
        }
        let seconds = (config.limits.snapshot_log_bytes as u64).div_ceil(bytes);
        let delay = if store.values().is_disk_short() && !self.has_failed {
            config.timing.heartbeat_interval
        } else {
            Duration::from_secs(seconds).min(config.limits.checkpoint_delay_max)
        };
        let is_urgent = garbage_bytes > 0 && !self.has_failed && store.has_backlog(&config.limits);
        is_urgent || state.now >= *self.releasable_since.get_or_insert(state.now) + delay
    }

    /// The oldest revision that must stay in memory, until a checkpoint has added the later ones to
    /// the journal.
    ///
    /// Freeing more leaves a gap. That costs the `undo` history, so a node that has one would
    /// rather stall, unless its disk is full. Then a new base may even be the smaller checkpoint,
    /// because deletes are what makes room.
    pub(super) fn pinned_revision(&self, state: &State, undo: &Undo) -> Option<Revision> {
        let store = &state.store;
        let journaled = store.journaled_revision()?;
        if journaled >= store.compact_revision() {
            return Some(journaled);
        }
        let pinned_bytes = store.checkpoint_key_bytes() + store.values().dirty_bytes();
        if self.has_no_room()
            && store.base_bytes() < pinned_bytes.min(store.unjournaled_garbage_bytes())
        {
            return None;
        }
        let may_stall =
            undo.settings().is_some() && !self.has_failed && !state.raft.inspect().disk_is_full();
        let affordable = store.oldest_affordable(&state.config.limits).filter(|_| !may_stall);
        Some(journaled.max(affordable.unwrap_or_default()))
    }

    /// Records that the replica has cloned its present store for a checkpoint.
    pub(crate) fn on_taken(&mut self, store: &Store) {
        self.log = LogSize::default();
        self.needs_flush = false;
        self.added_bytes = store.values().added_bytes();
        self.collectable_for = collection_conditions(store);
        self.collectable_bytes = 0;
        self.releasable_since = None;
        self.unfinished_since = None;
    }

    /// Records that the replica has loaded `store` from the disk.
    pub(crate) fn on_loaded(&mut self, store: &Store) {
        self.added_bytes = store.values().added_bytes() - store.values().dirty_bytes();
    }

    /// Counts entries that the store has applied, and that only the log has on disk.
    pub(crate) fn on_applied(&mut self, entries: LogSize) {
        self.log = self.log + entries;
    }

    /// Records the files that the store has after a checkpoint or a load.
    pub(super) fn on_new_files(&mut self, store: &Store) {
        self.needs_flush |= store.values().files().needs_flush() || store.has_corrupt_journal();
    }

    pub(crate) fn on_garbage_collected(&mut self) {
        self.has_collected = true;
    }

    /// Asks for a checkpoint, if any entry has been applied since the latest.
    pub(crate) fn request(&mut self) {
        self.is_requested = true;
    }

    /// Asks for a checkpoint in any case, for the sake of the files.
    pub(crate) fn request_flush(&mut self) {
        self.needs_flush = true;
    }
}

/// The stages of a checkpoint.
impl Checkpoints {
    pub(super) fn is_idle(&self) -> bool {
        self.stage == Stage::Idle
    }

    /// Whether the driver is working on a checkpoint, and so will report on it.
    pub(crate) fn is_in_progress(&self) -> bool {
        !matches!(self.stage, Stage::Idle | Stage::Failed { .. })
    }

    /// Whether the checkpoint in progress has already failed once, and so may well fail again.
    pub(super) fn is_retrying(&self) -> bool {
        matches!(self.stage, Stage::Preparing { is_retry: true, .. })
    }

    /// Whether the latest attempt at the current checkpoint has found no room.
    pub(super) fn has_no_room(&self) -> bool {
        matches!(self.stage, Stage::Failed { .. }) || self.is_retrying()
    }

    /// The same, or whether it replaces one that has found none.
    pub(super) fn keeps_failing(&self) -> bool {
        self.has_failed && !self.is_idle()
    }

    pub(super) fn is_abandoned(&self) -> bool {
        self.stage == Stage::Abandoned
    }

    /// Whether the driver has the checkpoint's snapshot.
    pub(super) fn holds_clone(&self) -> bool {
        matches!(self.stage, Stage::Preparing { .. } | Stage::Failed { .. } | Stage::Abandoned)
    }

    /// Hands the driver a checkpoint, in place of any that has
    /// failed. Returns `false`, and asks for a later one, if the driver is busy.
    pub(super) fn begin(&mut self) -> bool {
        // A retry can have started while Raft was waiting for room to write this one's entries.
        if self.is_in_progress() {
            self.request_flush();
            return false;
        }
        self.stage = Stage::Preparing { is_retry: false };
        true
    }

    pub(super) fn on_prepared(&mut self, tasks: &mut Vec<StorageTask>) {
        match self.stage {
            Stage::Preparing { .. } => {
                self.stage = Stage::Committing;
                tasks.push(StorageTask::CommitCheckpoint);
            }
            Stage::Abandoned => self.discard(tasks),
            _ => {}
        }
    }

    /// Plans the next attempt. That follows at once if the driver `is_deleting` files.
    pub(super) fn on_failed(
        &mut self,
        state: &State,
        is_deleting: bool,
        tasks: &mut Vec<StorageTask>,
    ) {
        if self.is_abandoned() {
            return self.discard(tasks);
        }
        self.has_failed = true;
        let pause = state.config.limits.checkpoint_retry_pause;
        let retry_at = if is_deleting { state.now } else { state.now + pause };
        self.stage = Stage::Failed { retry_at };
    }

    /// Retries the failed checkpoint if its time has come, and returns whether it has.
    pub(super) fn poll_retry(&mut self, state: &State, tasks: &mut Vec<StorageTask>) -> bool {
        let Stage::Failed { retry_at } = self.stage else { return false };
        // A newer checkpoint may be about to replace this one.
        if state.now < retry_at || state.raft.inspect().has_snapshot_to_write() {
            return false;
        }
        self.stage = Stage::Preparing { is_retry: true };
        tasks.push(StorageTask::RetryCheckpoint);
        true
    }

    /// Records that the driver has committed the checkpoint, or else given it up.
    pub(super) fn on_ended(&mut self, is_committed: bool) {
        self.has_failed = !is_committed;
        self.stage = Stage::Idle;
    }

    /// Gives up the checkpoint, which is older than the leader's snapshot, and starts to count
    /// anew.
    pub(super) fn on_store_replaced(&mut self, tasks: &mut Vec<StorageTask>) {
        match self.stage {
            Stage::Preparing { .. } => self.stage = Stage::Abandoned,
            Stage::Failed { .. } => self.discard(tasks),
            // A commit that has been ordered precedes the leader's snapshot in the log.
            Stage::Idle | Stage::Committing | Stage::Abandoned => {}
        }
        *self = Self { stage: self.stage, ..Self::default() };
    }

    fn discard(&mut self, tasks: &mut Vec<StorageTask>) {
        tasks.push(StorageTask::DiscardCheckpoint);
        self.stage = Stage::Idle;
    }
}

/// What decides how much rewrites would free: the horizon, and whether the disk is short.
fn collection_conditions(store: &Store) -> (Revision, bool) {
    (store.values().files().horizon(), store.values().is_disk_short())
}
