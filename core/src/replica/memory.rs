//! Frees the store's [garbage](super::garbage), and keeps its memory dense.

use crate::id::Revision;
use crate::replica::Replica;

/// The most memory that applying a command to a clone of the store takes for each key, in bytes.
const JOB_BYTES_PER_KEY: u64 = 256;

impl Replica {
    fn pinned_revision(&self) -> Revision {
        let results = [self.pending.pinned_revision(), self.queries.pinned_revision()];
        let pinned = self.garbage.pinned_revision(&self.state, &self.watchers, results);
        self.undo.pinned_revision().map_or(pinned, |saved| saved.min(pinned))
    }

    pub(super) fn has_garbage(&self) -> bool {
        // The result of a job replaces the store, and would undo the collection.
        self.state.applying.is_none()
            && self.state.store.has_garbage(Revision(u64::MAX))
            && self.state.store.has_garbage(self.pinned_revision())
    }

    /// Whether the node must free memory before it applies another entry.
    pub(super) fn must_collect(&self) -> bool {
        let oldest = self.state.store.oldest_affordable(&self.state.config.limits);
        oldest.is_some_and(|oldest| self.state.store.has_garbage(oldest))
    }

    /// Saves compacted history in undo files, and frees a bounded part of what is saved.
    pub(super) fn collect_garbage(&mut self) {
        self.garbage.note_evictions(&self.state);
        self.undo.trim(&self.state, self.wall_clock, &mut self.effects.undo);
        if self.state.store.has_garbage(Revision(u64::MAX)) {
            self.garbage.update_pins(&self.state, &self.watchers);
        }
        if self.has_garbage() {
            self.state
                .store
                .collect_garbage(self.pinned_revision(), self.state.config.limits.inline_work_max);
            self.garbage.has_collected |= !self.state.store.has_garbage(Revision(u64::MAX));
        }
        // A write holds a clone of the history, which would keep the garbage alive.
        if !self.has_garbage() && !self.garbage.bars_clones {
            self.undo.poll_write(&self.state, &mut self.effects.undo);
        }
    }

    /// Does a bounded part of the work that keeps the store's memory dense. Returns whether the
    /// driver should take the effects and call it again soon. `driver_has_clone` says whether the
    /// driver is saving a snapshot or making a backup.
    ///
    /// The work waits until the store has no clones. If it is overdue, no new ones are made.
    pub fn defragment(&mut self, driver_has_clone: bool) -> bool {
        let has_clone = driver_has_clone
            || self.state.applying.is_some()
            || self.queries.has_jobs()
            || self.repairs.has_job()
            || self.undo.is_writing()
            || self.state_checks.is_hashing()
            || self.snapshots.latest.is_some();
        if !has_clone {
            self.garbage.freed_before_clones = self.state.store.footprint().freed_bytes();
        }
        let has_worked = !has_clone && self.state.store.defragment(&self.state.config.limits);
        // A hung or full disk can keep a clone for any length of time.
        let awaits_disk = driver_has_clone || self.state.raft.inspect().has_snapshot_to_write();
        self.garbage.bars_clones = !awaits_disk && self.state.store.must_defragment();
        has_worked
    }

    /// The approximate memory of the store, its clones and the log in bytes, or `None` while the
    /// driver is loading a state. Call it after [`Replica::defragment`], which learns of clones.
    pub fn memory_bytes(&self) -> Option<u64> {
        let freed = self.state.store.footprint().freed_bytes() - self.garbage.freed_before_clones;
        let in_clones =
            u64::try_from(freed).unwrap_or(0).min(self.state.store.memory_limit().unwrap_or(0));
        // A job that deletes all keys copies the indexes, and adds a tombstone for each key.
        let in_job = if self.state.applying.is_some() {
            self.state.store.len() as u64 * JOB_BYTES_PER_KEY
        } else {
            0
        };
        let log = self.state.raft.log().size().memory() as u64;
        (!self.state.raft.inspect().is_loading())
            .then(|| self.state.store.footprint().data_heap_bytes() + in_clones + in_job + log)
    }
}
