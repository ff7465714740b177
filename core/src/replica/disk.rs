//! Keeps the store's table of values in step with its files: saves, the cache and repairs.

use crate::id::{Index, NodeId};
use crate::replica::jobs::Job;
use crate::replica::repairs::{Message, RepairMessage, Step};
use crate::replica::{PeerBody, Replica, ValueInput};
use crate::store::references::NamedValue;
use crate::values::CorruptFile;

impl Replica {
    pub(super) fn on_value_input(&mut self, input: ValueInput) {
        match input {
            ValueInput::Saved { last, files } => {
                self.values.saving.take_if(|saving| *saving <= last);
                if files.origin() == self.state.store.values().files().origin() {
                    self.state.store.values_mut().adopt_files(files);
                    self.on_new_files();
                }
            }
            ValueInput::CheckpointFailed => self.values.saving = None,
            ValueInput::CheckpointNeeded => self.snapshots.has_stale_files = true,
            ValueInput::Purged(index) => self.values.purged = index,
            ValueInput::Corrupt(corruption) => self.on_corruption(corruption),
            ValueInput::CacheRoom(bytes) => self.values.cache_room = Some(bytes),
        }
    }

    /// Follows up on the files of a save, or of a state that has been loaded.
    pub(super) fn on_new_files(&mut self) {
        let files = self.state.store.values().files().clone();
        self.snapshots.on_new_files(&files);
        files.corruption().into_iter().for_each(|corruption| self.on_corruption(corruption));
    }

    /// Counts a failed read, and starts to repair its file.
    pub(super) fn on_corruption(&mut self, corruption: CorruptFile) {
        self.repairs.failures = (self.repairs.failures.0 + 1, Some(corruption));
        self.state.store.values_mut().mark_corrupt(corruption);
    }

    /// Stops applying, because the next entry compares a value that cannot be read.
    pub(super) fn on_corruption_in_entry(&mut self, corruption: CorruptFile) {
        self.on_corruption(corruption);
        // A leader that has already failed to get the value leaves the clients to another node.
        if self.repairs.has_failed_at(&self.state) && self.state.is_leader() {
            let _ = self.state.raft.transfer(self.state.now, None);
        }
        self.repairs.block_apply(&self.state, corruption);
    }

    pub(super) fn exceeds_cache(&self) -> bool {
        // The result of a job replaces the store, and would undo the eviction.
        self.state.applying.is_none()
            && self.state.store.values().exceeds_cache(self.values.cache_bytes(&self.state))
    }

    /// Does a bounded part of the work on the cache and the files.
    pub(super) fn maintain_values(&mut self) {
        if self.exceeds_cache() {
            let count_max = self.state.config.limits.inline_work_max.max(1);
            let bytes_max = self.values.cache_bytes(&self.state);
            self.state.store.values_mut().shrink_cache(bytes_max, count_max);
        }
        self.effects.jobs.extend(self.scrubber.poll(&self.state).map(Job::scrub));
        match self.repairs.poll(&self.state) {
            Some(Step::Scan(file)) => {
                self.effects.jobs.push(Job::scan(self.state.store.clone(), file));
            }
            Some(Step::Send(to, message)) => self.send(to, PeerBody::Repair(message)),
            Some(Step::Complete(file)) => {
                self.state.store.values_mut().complete_repair(file);
                self.snapshots.has_stale_files = true;
            }
            None => {}
        }
    }

    /// Starts the jobs that read the cold values of watch responses.
    pub(super) fn start_watch_loads(&mut self) {
        let jobs_max = self.state.config.limits.query_jobs_max;
        let loads = std::iter::from_fn(|| self.watchers.start_load(jobs_max));
        self.effects.jobs.extend(loads.map(Job::watch_load));
    }

    /// Handles the list of the values that a file has lost, from a clone with this `origin`.
    pub(super) fn on_scanned(&mut self, origin: Index, file: u64, mut lost: Vec<NamedValue>) {
        let store = &mut self.state.store;
        let is_current =
            origin == store.values().files().origin() && !self.state.raft.inspect().is_loading();
        lost.retain(|it| is_current && !store.values_mut().add_copy_from_cache(file, it.handle));
        self.repairs.on_scanned(&self.state, file, is_current.then_some(lost));
    }

    pub(super) fn on_repair_message(
        &mut self,
        from: NodeId,
        RepairMessage(message): RepairMessage,
    ) {
        match message {
            Message::Request(_) if !self.state.has_complete_state() => {}
            Message::Request(request) => {
                if let Some(may_resync) = self.repairs.on_request(&self.state, from, &request) {
                    let (store, limits) = (self.state.store.clone(), &self.state.config.limits);
                    let bytes_max = limits.snapshot_chunk_bytes;
                    self.effects.jobs.push(Job::copy(store, from, request, bytes_max, may_resync));
                }
            }
            Message::Copies { number, values, may_resync } => {
                let store = &mut self.state.store;
                let add = |file, it: &NamedValue, bytes| {
                    store.values_mut().add_copy(file, it.handle, bytes)
                };
                self.repairs.on_copies((from, number), values, may_resync, add);
            }
        }
    }
}
