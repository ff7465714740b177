//! Frees the store's [garbage](crate::storage::garbage), and keeps its memory dense.

use crate::Replica;
use raft_kv_protocol::id::Revision;

impl Replica {
    fn pinned_revision(&self) -> Revision {
        let results = [self.forwards.pinned_revision(), self.queries.pinned_revision()];
        let pinned = self.garbage.pinned_revision(&self.state, &self.watchers, results);
        self.storage.pinned_revision(&self.state).map_or(pinned, |journaled| journaled.min(pinned))
    }

    pub(super) fn has_garbage(&self) -> bool {
        // The result of a job replaces the store, and would undo the collection.
        self.state.applying.is_none()
            && self.state.store.has_garbage(Revision(u64::MAX))
            && self.state.store.has_garbage(self.pinned_revision())
    }

    /// Frees a bounded part of the compacted history that nothing needs in memory any more.
    pub(super) fn collect_garbage(&mut self) {
        self.garbage.note_evictions(&self.state);
        if self.state.store.has_garbage(Revision(u64::MAX)) {
            self.garbage.update_pins(&self.state, &self.watchers);
        }
        if self.has_garbage() {
            let work_max = self.state.config.limits.inline_work_max;
            self.state.store.collect_garbage(self.pinned_revision(), work_max);
            if !self.state.store.has_garbage(Revision(u64::MAX)) {
                self.storage.checkpoints.on_garbage_collected();
            }
        }
        self.trim_undo();
    }

    /// Does a bounded part of the work that keeps the store's memory dense.
    ///
    /// The work waits until the store has no clones. If it is overdue, no new ones are made.
    pub(super) fn defragment(&mut self) {
        self.is_defragmenting = self.storage.clones.is_empty(&self.state)
            && self.state.store.defragment(&self.state.config.limits);
        self.storage.clones.update(&self.state);
    }

    /// Whether the last [`Input::Idle`](crate::Input::Idle) has found work. The
    /// [deadline](Replica::deadline) is then due.
    pub fn is_defragmenting(&self) -> bool {
        self.is_defragmenting
    }

    /// The approximate memory of the store, its clones and the log in bytes, or `None` while the
    /// driver is loading a state.
    pub fn memory_bytes(&self) -> Option<u64> {
        if self.state.raft.inspect().is_loading() {
            return None;
        }
        let store = self.state.store.footprint().data_heap_bytes();
        let log = self.state.raft.log().size().memory() as u64;
        Some(store + self.storage.clones.memory_bytes(&self.state) + log)
    }
}
