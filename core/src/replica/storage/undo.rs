//! Decides when compacted changes are written to [undo files](crate::store::undo), and when those
//! are removed.
//!
//! The changes stay in memory until their file is durable. If the files cannot keep up and the
//! store's backlog is full, the node applies no further entry, so a busy node loses no history.
//!
//! A restart derives the unwritten changes from the log again. A checkpoint lacks them, so their
//! files are written before it is committed.

use crate::id::{Index, Revision};
use crate::replica::state::State;
use crate::store::undo::{Removal, UndoFailure, UndoFile, UndoHistory, UndoSource, UndoTask};
use crate::time::{Instant, UnixTime};
use std::time::Duration;

/// The least time between two files that are not urgent.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// A node's undo history, and the files that are being written.
#[derive(Clone, Debug, Default)]
pub(in crate::replica) struct Undo {
    history: Option<UndoHistory>,
    /// The last revision of the latest write.
    issued: Revision,
    next_write_at: Instant,
    /// The tasks that have not been handed to the driver yet.
    tasks: Vec<UndoTask>,
}

impl Undo {
    pub(in crate::replica) fn history(&self) -> Option<&UndoHistory> {
        self.history.as_ref()
    }

    /// What a read on the main loop may use.
    pub(in crate::replica) fn source(&self) -> UndoSource<'_> {
        UndoSource { history: self.history(), directory: None }
    }

    /// The oldest revision that must stay in memory.
    pub(in crate::replica) fn pinned_revision(&self) -> Option<Revision> {
        self.history().map(UndoHistory::written)
    }

    pub(super) fn take_tasks(&mut self, tasks: &mut Vec<UndoTask>) {
        if !self.tasks.is_empty() {
            tasks.append(&mut self.tasks);
        }
    }

    pub(super) fn on_opened(&mut self, history: UndoHistory) {
        self.history = Some(history);
    }

    pub(super) fn on_written(&mut self, file: UndoFile) {
        if let Some(history) = &mut self.history {
            history.add(file, &mut self.tasks);
        }
    }

    /// Gives up the changes up to revision `last`, whose file could not be written.
    pub(super) fn on_failed(&mut self, last: Revision, failure: UndoFailure) {
        let reason = match failure {
            UndoFailure::NoSpace => Removal::Space,
            UndoFailure::CorruptValue(_) => Removal::Corruption,
        };
        if let Some(history) = &mut self.history {
            history.skip_to(last, reason, &mut self.tasks);
        }
    }

    /// Must follow every entry that is applied, and every state that is loaded.
    pub(in crate::replica) fn on_applied(&mut self, state: &State) {
        if let Some(history) = &mut self.history {
            let is_admitted = state.raft.inspect().is_admitted_by(state.applied.index);
            history.follow(&state.store, state.applied.index, is_admitted, &mut self.tasks);
        }
    }

    /// Handles a read that has failed in the file that ends with revision `last`. That file may
    /// merely have been removed while the read was running.
    pub(in crate::replica) fn on_corrupt(&mut self, last: Revision) {
        if let Some(history) = &mut self.history
            && history.files().iter().any(|file| file.last() == last)
        {
            history
                .remove_oldest(Removal::Corruption, &mut self.tasks, |file, _| file.last() <= last);
        }
    }

    /// Gives up the history that has expired at `wall_clock`, and what exceeds `bytes_max`.
    pub(super) fn trim(&mut self, state: &State, wall_clock: UnixTime, bytes_max: u64) {
        let Some(history) = &mut self.history else { return };
        history.expire(&state.store, wall_clock, &mut self.tasks);
        history.remove_oldest(Removal::Space, &mut self.tasks, |_, bytes| bytes > bytes_max);
        if bytes_max == 0 {
            history.skip_to(state.store.compact_revision(), Removal::Space, &mut self.tasks);
        }
    }

    /// Whether it is time for another file, and none is being written.
    pub(super) fn is_write_due(&self, state: &State) -> bool {
        self.history().is_some_and(|history| {
            let is_urgent = || history.is_write_urgent(&state.store, &state.config.limits);
            history.written() >= self.issued && (state.now >= self.next_write_at || is_urgent())
        })
    }

    /// Starts to write the next compacted changes. All files together may take `bytes_max`. Returns
    /// whether there was anything to write.
    pub(super) fn write(&mut self, state: &State, bytes_max: u64) -> bool {
        let Some(history) = &self.history else { return false };
        let after = history.written().max(self.issued);
        if after >= state.store.compact_revision() {
            return false;
        }
        let write = history.next_write(&state.store, after, bytes_max);
        self.issued = write.last();
        // The rest of a large compaction follows at once.
        if self.issued == state.store.compact_revision() {
            self.next_write_at = state.now + WRITE_INTERVAL;
        }
        self.tasks.push(UndoTask::Write(Box::new(write)));
        true
    }

    /// Asks for a report once all tasks so far are done, for the checkpoint that ends with entry
    /// `last`. Returns `false` if the node keeps no undo history.
    pub(super) fn add_barrier(&mut self, last: Index) -> bool {
        if self.history.is_some() {
            self.tasks.push(UndoTask::Barrier(last));
        }
        self.history.is_some()
    }
}
