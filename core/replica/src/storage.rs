//! The part of a replica that owns the disk. It decides what is written and deleted, and when, how
//! the space is divided, and who has to wait. The driver only executes its [tasks](StorageTask),
//! and [reports](StorageInput) what has happened.
//!
//! | Question | Module |
//! |---|---|
//! | When does a checkpoint start, and what follows if it fails? | `checkpoints` |
//! | How far back does the undo history reach, and how large is it? | `undo` |
//! | How does a node get the undo history that it lacks? | `backfill` |
//! | What does a purge still have to do? | `purge` |
//! | How much of the disk may each kind of file take? | `space` |
//! | Who holds a clone of the store? | `clones` |
//! | How far may the log run ahead of those who encode a clone? | `pacing` |
//! | Why does a put wait, or the log, or the next entry? | `waits` |
//! | How is a corrupt value file found and repaired? | `scrubber`, `repairs`, `donor` |
//! | What must be read from the disk for a node that lags? | `fetches` |
//! | When is compacted history freed? | `garbage` |
//!
//! The methods here join those modules where one event concerns several of them.
//!
//! Raft decides what the log has, and [`wal`](raft_kv_log::wal) which of its segments a checkpoint
//! makes obsolete. What a checkpoint writes is decided in the store's
//! [`journal`](raft_kv_store::journal), and what it rewrites in [`values`](raft_kv_store::values).

pub(crate) mod backfill;
mod checkpoints;
mod clones;
mod donor;
mod exhaustion;
pub(crate) mod fetches;
pub(crate) mod garbage;
mod measurement;
mod pacing;
mod protocol;
mod purge;
mod repair_message;
mod repairs;
mod scrubber;
mod space;
#[cfg(test)]
mod tests;
mod undo;
mod waits;

pub use backfill::BackfillMessage;
pub use clones::CloneHolder;
pub(crate) use donor::Donor;
pub use measurement::{DiskCapacity, DiskSpace, Volume};
pub use protocol::{StorageInput, StorageTask};
pub use repair_message::RepairMessage;
pub(crate) use repair_message::{Message, Request};
pub(crate) use repairs::{Copies, RepairStep};
pub(crate) use waits::{Backpressure, DiskWaits};

use crate::state::State;
use backfill::{Backfill, BackfillStep, Room};
use checkpoints::Checkpoints;
use clones::Clones;
use pacing::Pacing;
use purge::Purge;
use raft_kv_log::wal::{DiskWrite, LogRetention};
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{FullDisk, Stall, UndoStatus, ValueStatus};
use raft_kv_store::Store;
use raft_kv_store::journal::undo::Removal;
use raft_kv_store::journal::{Compression, StoreFiles};
use raft_kv_store::values::CorruptFile;
use repairs::Repairs;
use scrubber::Scrubber;
use space::Space;
use undo::Undo;
use waits::{DiskTimes, Stalls};

/// What a node knows about its disk, apart from Raft's log and the store's own files.
#[derive(Clone, Debug, Default)]
pub(crate) struct Storage {
    pub(crate) checkpoints: Checkpoints,
    pub(crate) undo: Undo,
    pub(crate) backfill: Backfill,
    pub(crate) clones: Clones,
    pub(crate) repairs: Repairs,
    pub(crate) donor: Donor,
    pub(crate) scrubber: Scrubber,
    pub(crate) stalls: Stalls,
    purge: Purge,
    space: Space,
    /// That of the store's present files.
    compression: Compression,
    pacing: Pacing,
    times: DiskTimes,
    /// The latest [`StorageInput::CacheRoom`].
    cache_room: Option<u64>,
    /// How many values were read from files for clients, since the node started.
    misses: u64,
    /// How often a value could not be read since the node started, and the latest such file.
    failed_reads: u64,
    last_corruption: Option<CorruptFile>,
    /// The tasks that have not been handed to the driver yet.
    tasks: Vec<StorageTask>,
}

/// What an input means for the rest of the replica.
pub(crate) enum Consequence {
    /// A checkpoint has these files, which the store should adopt.
    NewFiles(StoreFiles),
    /// A read has failed in this file.
    Corruption(CorruptFile),
}

/// Inputs and tasks.
impl Storage {
    pub(crate) fn on_input(&mut self, state: &State, input: StorageInput) -> Option<Consequence> {
        match input {
            StorageInput::Capacity(capacity) => self.space.set_stated(capacity),
            StorageInput::Space(space) => {
                let base_bytes = state.store.base_file_bytes(self.compression);
                self.space.on_measured(
                    state,
                    space,
                    self.undo.bytes(),
                    base_bytes,
                    &mut self.tasks,
                );
            }
            StorageInput::CacheRoom(bytes) => self.cache_room = Some(bytes),
            StorageInput::OldestRead(number) => self.times.set_oldest_read(state, number),
            StorageInput::Corruption(file) => return Some(Consequence::Corruption(file)),
            StorageInput::CheckpointPrepared => {
                self.release_clone(CloneHolder::Checkpoint);
                self.checkpoints.on_prepared(&mut self.tasks);
            }
            StorageInput::CheckpointCommitted { files, first_segment } => {
                self.release_clone(CloneHolder::Checkpoint);
                self.checkpoints.on_ended(true);
                // A leader's snapshot may have replaced the store since the commit was ordered.
                let is_current = files.values().origin() == state.store.values().files().origin();
                if is_current && !state.raft.inspect().is_loading() {
                    self.purge.on_checkpoint(&files, first_segment, &mut self.tasks);
                    return Some(Consequence::NewFiles(files));
                }
            }
            StorageInput::CheckpointFailed { is_deleting } => {
                self.pacing.remove(CloneHolder::Checkpoint);
                self.checkpoints.on_failed(state, is_deleting, &mut self.tasks);
                if !self.checkpoints.holds_clone() {
                    self.clones.release(CloneHolder::Checkpoint);
                }
            }
            StorageInput::CheckpointSkipped => {
                self.release_clone(CloneHolder::Checkpoint);
                self.checkpoints.on_ended(false);
            }
            StorageInput::CloneProgress { holder, bytes } => self.pacing.on_progress(holder, bytes),
            StorageInput::CloneReleased(holder) => self.release_clone(holder),
            StorageInput::SegmentStarted { purge, segment } => {
                self.purge.on_segment_started(state, purge, segment);
            }
            StorageInput::PurgeComplete(index) => self.purge.on_complete(index),
        }
        None
    }

    /// Retries a checkpoint that has failed, if its time has come. Heartbeats wake a node often
    /// enough that this needs no deadline of its own.
    ///
    /// The replica must first take any checkpoint that is due. That replaces the failed one, and
    /// may be smaller, because deletes are what makes room on a full disk.
    pub(crate) fn poll_retry(&mut self, state: &State) {
        if self.checkpoints.poll_retry(state, &mut self.tasks) {
            self.pacing.add(state, CloneHolder::Checkpoint);
        }
    }

    /// Takes the next step of a purge, which may make a checkpoint due.
    pub(crate) fn poll_purge(&mut self, state: &State) {
        if self.purge.poll(state, self.checkpoints.is_idle(), &mut self.tasks) {
            self.checkpoints.request_flush();
        }
    }

    /// Moves the tasks for the driver to `tasks`.
    pub(crate) fn take_tasks(&mut self, tasks: &mut Vec<StorageTask>) {
        if !self.tasks.is_empty() {
            tasks.append(&mut self.tasks);
        }
    }

    /// Records the files that the store has after a checkpoint or a load.
    pub(crate) fn on_new_files(&mut self, store: &Store) {
        self.checkpoints.on_new_files(store);
        self.undo.on_new_files();
        self.backfill.on_new_files(store);
        self.compression = store.compression();
    }

    /// Forgets what concerns a store that a leader's snapshot has replaced.
    pub(crate) fn on_store_replaced(&mut self) {
        self.checkpoints.on_store_replaced(&mut self.tasks);
        if !self.checkpoints.holds_clone() {
            self.release_clone(CloneHolder::Checkpoint);
        }
        self.repairs.on_store_replaced();
        self.backfill.on_history_lost();
    }
}

/// The space on the disk.
impl Storage {
    /// How much data the disk can hold, if that is known.
    pub(crate) fn disk_capacity(&self) -> Option<DiskCapacity> {
        self.space.capacity(self.checkpoints.has_no_room())
    }

    /// About how many bytes of the files the current data needs.
    pub(crate) fn stored_bytes(&self, state: &State) -> u64 {
        state.store.stored_bytes(self.compression)
    }

    /// What the data takes of the [capacity](Storage::disk_capacity).
    pub(crate) fn counted_bytes(&self, state: &State) -> u64 {
        if self.space.is_measured() {
            self.stored_bytes(state)
        } else {
            state.store.footprint().used_bytes()
        }
    }

    /// What the reserve has taken from that capacity.
    pub(crate) fn counted_reserve_bytes(&self) -> u64 {
        if self.space.is_measured() { self.space.reserve_bytes() } else { 0 }
    }

    pub(crate) fn is_short(&self) -> bool {
        self.space.is_short()
    }

    pub(crate) fn set_log_full(&mut self, is_full: bool) {
        self.space.set_log_full(is_full);
    }

    /// Whether the node must take no more commands: its log or its reserve has no room for them, or
    /// its memory has none for their values, because they cannot be flushed.
    pub(crate) fn is_full(&self, state: &State) -> bool {
        // Up to here, the node still takes the deletes that may make room.
        let dirty_bytes_max = state.config.limits.values.dirty_bytes_max.saturating_mul(3) / 2;
        self.space.is_log_full()
            || self.space.is_outvoted()
            || (self.checkpoints.keeps_failing()
                && state.store.values().dirty_bytes() > dirty_bytes_max)
    }

    pub(crate) fn full_disk(&self, state: &State) -> Option<FullDisk> {
        self.space.full_disk(state, self.checkpoints.has_no_room())
    }
}

/// The log.
impl Storage {
    /// Whether the replica should take a checkpoint now. See [`Checkpoints::poll_due`].
    pub(crate) fn poll_checkpoint(&mut self, state: &State) -> bool {
        self.checkpoints.poll_due(state, &self.space)
    }

    /// Begins a checkpoint with the write that Raft has just produced. Returns
    /// `false` if the driver is busy with another. It then follows that one.
    pub(crate) fn begin_checkpoint(&mut self) -> bool {
        let replaces_failed = self.checkpoints.holds_clone();
        if !self.checkpoints.begin() {
            return false;
        }
        if !replaces_failed {
            self.clones.register(CloneHolder::Checkpoint);
        }
        true
    }

    /// Passes Raft's `new` write on to the driver, or an earlier one that has had to wait.
    pub(crate) fn next_write(
        &mut self,
        state: &State,
        new: Option<DiskWrite>,
    ) -> Option<DiskWrite> {
        // A node never has two states in memory, so a leader's snapshot waits for the old one.
        let may_install = !self.checkpoints.is_abandoned();
        let begins_checkpoint = new.as_ref().is_some_and(|write| write.snapshot.is_some());
        let next = self.pacing.next_write(new, may_install, &mut self.tasks);
        // This comes last, so that a checkpoint cannot hold back the write that begins it.
        if begins_checkpoint {
            self.pacing.add(state, CloneHolder::Checkpoint);
        }
        next
    }

    /// Whether a write has had to wait, and may now go to the driver.
    pub(crate) fn has_ready_write(&self) -> bool {
        self.pacing.has_ready_write(!self.checkpoints.is_abandoned())
    }

    /// Whether a write waits for the holder of a clone.
    pub(crate) fn holds_writes(&self) -> bool {
        self.pacing.holds_writes()
    }

    /// Which retired segments of the log to keep: those that members and archivers need, as far as
    /// the disk has room for them and no purge forbids them.
    pub(crate) fn log_retention(&self, state: &State) -> LogRetention {
        let (after, bytes_max) = space::wanted_log(state);
        LogRetention {
            after,
            bytes_max: bytes_max.min(self.space.retired_bytes_max()),
            first_segment: self.purge.first_clean_segment(),
        }
    }
}

/// Clones and the journal.
impl Storage {
    /// Registers a clone of the present store that the driver encodes. The log must not outrun it.
    pub(crate) fn register_encoded_clone(&mut self, state: &State, holder: CloneHolder) {
        self.clones.register(holder);
        self.pacing.add(state, holder);
    }

    fn release_clone(&mut self, holder: CloneHolder) {
        self.clones.release(holder);
        self.pacing.remove(holder);
    }

    /// The oldest revision that must stay in memory for the journal.
    pub(crate) fn pinned_revision(&self, state: &State) -> Option<Revision> {
        self.checkpoints.pinned_revision(state, &self.undo)
    }

    /// Takes note that the store has given up undo history for this `reason`, if it has. Returns
    /// the last revision of that history.
    pub(crate) fn on_undo_removed(&mut self, state: &State, reason: Removal) -> Option<Revision> {
        let until = self.undo.on_removed(state, reason, &mut self.tasks)?;
        if matches!(reason, Removal::Corruption | Removal::Gap) {
            self.backfill.on_history_lost();
        }
        Some(until)
    }

    /// Must follow the adoption of a checkpoint that has backfilled files.
    pub(crate) fn on_backfill_adopted(&mut self, state: &State) {
        Undo::release_backfill(state, &mut self.tasks);
    }

    /// The most bytes that the undo history may take and the reason for that, if it takes more.
    pub(crate) fn undo_excess(&mut self, state: &State) -> Option<(u64, Removal)> {
        self.undo.measure(state);
        let limit = self.undo.settings()?.bytes_max;
        let is_exceeded = |(bytes_max, _): &(u64, Removal)| self.undo.bytes() > *bytes_max;
        // This runs after every input, so it measures the keys only if that can matter.
        Some(self.space.undo_bytes_max(state, limit, 0)).filter(is_exceeded)?;
        let peak_bytes = Some(self.undo.peak_bytes()).filter(|bytes| self.space.can_hold(*bytes));
        let shrunk_bytes = peak_bytes.unwrap_or(0).saturating_sub(self.stored_bytes(state));
        Some(self.space.undo_bytes_max(state, limit, shrunk_bytes)).filter(is_exceeded)
    }

    /// The next step of the node's own backfill, if one is due.
    pub(crate) fn poll_backfill(&mut self, state: &State) -> Option<BackfillStep> {
        let settings = self.undo.settings().filter(|_| self.backfill.is_due(state))?;
        if state.applied.index <= settings.since {
            return None;
        }
        let (bytes_max, _) = self.space.undo_bytes_max(state, settings.bytes_max, 0);
        self.backfill.poll(state, Room { used_bytes: self.undo.bytes(), bytes_max })
    }

    /// The step that answers the next request for the backfill of another member, if any.
    pub(crate) fn serve_backfill(&mut self, state: &State) -> Option<BackfillStep> {
        let has_hung_read = self.backfill.has_requests() && self.has_hung_read(state);
        self.backfill.serve(state, has_hung_read)
    }

    pub(crate) fn undo_status(&self, state: &State) -> UndoStatus {
        let now = state.cluster_time();
        let retention = self.undo.settings().map(|settings| settings.retention);
        UndoStatus {
            retention_seconds: retention.unwrap_or_default().as_secs(),
            reach_seconds: state.store.undo_duration(now).as_secs(),
            is_cut_short: self.backfill.lacks_room() || state.store.is_undo_cut(now),
            is_backfilling: self.backfill.is_active(),
            spare_bytes: self.space.undo_spare_bytes(self.undo.bytes()),
        }
    }

    /// Asks for the checkpoint that replaces the corrupt journal file with this `number`.
    pub(crate) fn replace_journal(&mut self, number: u64) {
        self.checkpoints.request_flush();
        self.tasks.push(StorageTask::ReportCorruptJournal(number));
    }
}

/// Waits, the cache, and the status.
impl Storage {
    /// Which puts a leader should hold back.
    pub(crate) fn backpressure(&self, state: &State) -> Backpressure {
        waits::backpressure(state, &self.checkpoints, &self.undo)
    }

    /// Notes whether a checkpoint is in progress. Must be called between any two of them.
    pub(crate) fn time_checkpoint(&mut self, state: &State) {
        self.times.set_checkpoint(state, self.checkpoints.is_in_progress());
    }

    /// How long the disk takes for its work at present.
    pub(crate) fn disk_waits(&self, state: &State) -> DiskWaits {
        self.times.waits(state, self.backpressure(state).is_on())
    }

    /// Whether a read of a file has taken too long for any request.
    pub(crate) fn has_hung_read(&self, state: &State) -> bool {
        let started_at = self.disk_waits(state).read_started_at;
        started_at.is_some_and(|at| state.now - at >= state.config.timing.lag_limit())
    }

    /// Why the node must not apply its next entry now, if anything prevents that.
    pub(crate) fn stall_of_apply(&self, state: &State) -> Option<Stall> {
        waits::stall_of_apply(state, &self.checkpoints, &self.undo, &self.repairs)
    }

    /// The most bytes that the cache may take now.
    pub(crate) fn cache_bytes_max(&self, state: &State) -> u64 {
        let room = self.cache_room.unwrap_or(u64::MAX).min(state.store.footprint().cache_room());
        state.config.limits.values.cache_bytes.min(room)
    }

    /// Counts values that a job has read from files for clients.
    pub(crate) fn count_misses(&mut self, count: u64) {
        self.misses += count;
    }

    pub(crate) fn count_failed_read(&mut self, file: CorruptFile) {
        self.failed_reads += 1;
        self.last_corruption = Some(file);
    }

    pub(crate) fn last_corruption(&self) -> Option<CorruptFile> {
        self.last_corruption
    }

    pub(crate) fn value_status(&self, state: &State) -> ValueStatus {
        let values = state.store.values();
        let purge = state.store.last_purge();
        ValueStatus {
            cache_bytes: values.cached_bytes(),
            cache_bytes_max: self.cache_bytes_max(state),
            dirty_bytes: values.dirty_bytes(),
            file_bytes: values.files().file_bytes(),
            misses: self.misses,
            failed_reads: self.failed_reads,
            corrupt_files: values.corrupt_files().count() as u64,
            has_corrupt_journal: state.store.has_corrupt_journal(),
            is_purging: !self.purge.is_complete(purge.index),
            unpurged_bytes: values.files().unpurged_bytes(purge.revision),
        }
    }
}
