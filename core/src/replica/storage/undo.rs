//! Decides when compacted changes are written to [undo files](crate::store::undo), and when those
//! are removed.
//!
//! The changes stay in memory until their file is durable. If the files cannot keep up and the
//! store's backlog is full, the node applies no further entry, so a busy node loses no history.
//!
//! A restart derives the unsaved changes from the log again. A snapshot lacks them, so their files
//! are written before it.

use crate::id::Revision;
use crate::replica::state::State;
use crate::store::undo::{Removal, UndoFailure, UndoFile, UndoHistory, UndoSource, UndoTask};
use crate::time::{Instant, UnixTime};
use std::time::Duration;

/// The least time between two files that are not urgent.
const WRITE_INTERVAL: Duration = Duration::from_secs(1);

/// The files may take this fraction of the disk.
const DISK_DIVISOR: u64 = 10;

/// What the driver reports about the undo files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UndoInput {
    /// The files that the node has found at startup. Without this, it keeps no undo history.
    Opened(Box<UndoHistory>),
    /// A file is durable.
    Written(Box<UndoFile>),
    /// The file that ends with this revision was not written.
    Failed(Revision, UndoFailure),
    /// A measurement of the disk. Before the first, the files may take any space.
    Space {
        /// The size of the disk in bytes.
        disk_bytes: u64,
        /// How many bytes would be free without the undo files.
        available_bytes: u64,
    },
}

/// A node's undo history, and the files that are being written.
#[derive(Clone, Debug, Default)]
pub(super) struct Undo {
    pub(super) history: Option<UndoHistory>,
    /// The last revision of the latest write.
    issued: Revision,
    next_write_at: Instant,
    /// The latest [`UndoInput::Space`].
    space: Option<(u64, u64)>,
}

impl Undo {
    /// What a read on the main loop may use.
    pub(super) fn source(&self) -> UndoSource<'_> {
        UndoSource { history: self.history.as_ref(), directory: None }
    }

    /// The oldest revision that must stay in memory.
    pub(super) fn pinned_revision(&self) -> Option<Revision> {
        self.history.as_ref().map(UndoHistory::saved)
    }

    pub(super) fn is_writing(&self) -> bool {
        self.pinned_revision().is_some_and(|saved| saved < self.issued)
    }

    /// Whether the node must not apply an entry before more changes are saved.
    pub(super) fn is_overdue(&self, state: &State) -> bool {
        let oldest = || state.store.oldest_affordable(&state.config.limits).unwrap_or_default();
        let saved = self.pinned_revision().filter(|saved| *saved < state.store.compact_revision());
        saved.is_some_and(|saved| saved < oldest())
    }

    pub(super) fn on_input(&mut self, input: UndoInput, tasks: &mut Vec<UndoTask>) {
        match (input, &mut self.history) {
            (UndoInput::Opened(history), _) => self.history = Some(*history),
            (UndoInput::Written(file), Some(history)) => history.add(*file, tasks),
            (UndoInput::Failed(last, UndoFailure::NoSpace), Some(history)) => {
                history.skip_to(last, Removal::Space, tasks);
            }
            (UndoInput::Failed(last, UndoFailure::CorruptValue(_)), Some(history)) => {
                history.skip_to(last, Removal::Corruption, tasks);
            }
            (UndoInput::Space { disk_bytes, available_bytes }, _) => {
                self.space = Some((disk_bytes, available_bytes));
            }
            (UndoInput::Written(_) | UndoInput::Failed(..), None) => {}
        }
    }

    /// Must follow every entry that is applied, and every state that is loaded.
    pub(super) fn on_applied(&mut self, state: &State, tasks: &mut Vec<UndoTask>) {
        if let Some(history) = &mut self.history {
            let is_admitted = state.raft.inspect().is_admitted_by(state.applied.index);
            history.follow(&state.store, state.applied.index, is_admitted, tasks);
        }
    }

    /// Handles a read that has failed in the file that ends with revision `last`. That file may
    /// merely have been removed while the read was running.
    pub(super) fn on_corrupt(&mut self, last: Revision, tasks: &mut Vec<UndoTask>) {
        if let Some(history) = &mut self.history
            && history.files().iter().any(|file| file.last() == last)
        {
            history.remove_oldest(Removal::Corruption, tasks, |file, _| file.last() <= last);
        }
    }

    /// The most bytes that the files may take. They leave as much free as they take, so they
    /// shrink to nothing as the disk fills up.
    fn bytes_max(&self, state: &State) -> u64 {
        match self.space {
            _ if state.raft.inspect().disk_is_full() => 0,
            Some((disk, available)) => (disk / DISK_DIVISOR).min(available / 2),
            None => u64::MAX,
        }
    }

    /// Gives up the history for which there is no time at `wall_clock`, or no space.
    pub(super) fn trim(&mut self, state: &State, wall_clock: UnixTime, tasks: &mut Vec<UndoTask>) {
        let bytes_max = self.bytes_max(state);
        let Some(history) = &mut self.history else { return };
        history.expire(&state.store, wall_clock, tasks);
        history.remove_oldest(Removal::Space, tasks, |_, bytes| bytes > bytes_max);
        if bytes_max == 0 {
            history.skip_to(state.store.compact_revision(), Removal::Space, tasks);
        }
    }

    /// Starts to write a file, if one is due and none is being written.
    pub(super) fn poll_write(&mut self, state: &State, tasks: &mut Vec<UndoTask>) {
        let is_urgent = |it: &UndoHistory| it.is_write_urgent(&state.store, &state.config.limits);
        if !self.is_writing()
            && (state.now >= self.next_write_at || self.history.as_ref().is_some_and(is_urgent))
        {
            self.write(state, tasks);
        }
    }

    /// Starts to write all compacted changes, because a snapshot is about to be saved.
    pub(super) fn flush(&mut self, state: &State, tasks: &mut Vec<UndoTask>) {
        while self.write(state, tasks) {}
    }

    /// Returns whether there was anything to write.
    fn write(&mut self, state: &State, tasks: &mut Vec<UndoTask>) -> bool {
        let Some(history) = &self.history else { return false };
        let after = history.saved().max(self.issued);
        if after >= state.store.compact_revision() {
            return false;
        }
        let write = history.next_write(&state.store, after, self.bytes_max(state));
        self.issued = write.last();
        // The rest of a large compaction follows at once.
        if self.issued == state.store.compact_revision() {
            self.next_write_at = state.now + WRITE_INTERVAL;
        }
        tasks.push(UndoTask::Write(Box::new(write)));
        true
    }
}
