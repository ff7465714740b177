//! Follows how far back the [undo history](raft_kv_store::journal::undo) reaches, and how much of
//! the disk it takes.

use crate::state::State;
use crate::storage::protocol::StorageTask;
use raft_kv_protocol::id::Revision;
use raft_kv_store::journal::undo::{Removal, UndoSettings};

/// What a node knows about its undo history.
#[derive(Clone, Debug, Default)]
pub(crate) struct Undo {
    settings: Option<UndoSettings>,
    /// The oldest revision when it was last noted, or `None` before the store had its settings.
    oldest: Option<Revision>,
    /// The result of [`Store::undo_bytes`](raft_kv_store::Store::undo_bytes).
    bytes: u64,
    /// That of [`Store::peak_bytes`](raft_kv_store::Store::peak_bytes).
    peak_bytes: u64,
    /// The compacted revision for which those were computed, unless the files have changed since.
    measured_at: Option<Revision>,
}

impl Undo {
    /// `None` if the node keeps no undo history.
    pub(crate) fn settings(&self) -> Option<UndoSettings> {
        self.settings
    }

    /// About how many bytes of the files only the undo history needs.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// About the most bytes of files that the keys have taken during the history.
    pub(super) fn peak_bytes(&self) -> u64 {
        self.peak_bytes
    }

    pub(crate) fn set_settings(&mut self, settings: Option<UndoSettings>) {
        self.settings = settings;
    }

    /// Has the sizes measured again. Files can go without a change of the oldest revision.
    pub(crate) fn on_new_files(&mut self) {
        self.measured_at = None;
    }

    /// Tells the driver that the store has given up history for this `reason`, if it has. Returns
    /// the last revision of that history.
    pub(super) fn on_removed(
        &mut self,
        state: &State,
        reason: Removal,
        tasks: &mut Vec<StorageTask>,
    ) -> Option<Revision> {
        if self.settings.is_none() || state.raft.inspect().is_loading() {
            return None;
        }
        let until = state.store.oldest().0.max(Revision(1));
        let before = self.oldest.replace(until);
        if until <= before.unwrap_or(Revision(1)) {
            return None;
        }
        self.measured_at = None;
        self.measure(state);
        // What a starting node does not have, it has given up before.
        let reason = before.map_or(Removal::Expired, |_| reason);
        tasks.push(StorageTask::ReleaseUndo { until, reason });
        Some(until)
    }

    /// Has the driver let go of the backfilled files that the store has dropped, and that a
    /// checkpoint which was in progress has listed all the same.
    pub(super) fn release_backfill(state: &State, tasks: &mut Vec<StorageTask>) {
        let until = state.store.oldest().0;
        tasks.push(StorageTask::ReleaseUndo { until, reason: Removal::Expired });
    }

    /// Brings the sizes up to date.
    pub(super) fn measure(&mut self, state: &State) {
        let compacted = state.store.compact_revision();
        if self.measured_at.replace(compacted) != Some(compacted) {
            self.bytes = state.store.undo_bytes();
            self.peak_bytes = state.store.peak_bytes();
        }
    }
}
