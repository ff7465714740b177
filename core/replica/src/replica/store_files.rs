//! Executes what the [storage](crate::storage) decides about the store's files: adopts new
//! ones, shrinks the cache and the undo history, and runs backfills, scrubs and repairs.

use crate::PeerBody;
use crate::Replica;
use crate::jobs::Job;
use crate::storage::backfill::BackfillStep;
use crate::storage::{
    Consequence, Copies, Donor, Message, RepairMessage, RepairStep, StorageInput,
};
use raft_kv_consensus::Hint;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_store::files::{FileId, FileKind};
use raft_kv_store::journal::undo::Removal;
use raft_kv_store::references::NamedValue;
use raft_kv_store::values::CorruptFile;

/// Files and the cache.
impl Replica {
    pub(super) fn on_storage_input(&mut self, input: StorageInput) {
        match self.storage.on_input(&self.state, input) {
            Some(Consequence::NewFiles(files)) => {
                // If this was a retry, a newer checkpoint may have been taken already.
                if let Some(latest) = &mut self.snapshots.latest {
                    latest.store.adopt_files(files.clone());
                }
                let has_backfill = files.has_backfill();
                self.state.store.adopt_files(files);
                self.on_undo_removed(Removal::Corruption);
                if has_backfill {
                    self.storage.on_backfill_adopted(&self.state);
                }
                self.on_new_files();
            }
            Some(Consequence::Corruption(file)) => self.on_corruption(file),
            None => {}
        }
        if let Some(disk) = self.storage.disk_capacity() {
            self.quotas.record_own_disk(&self.state, disk);
        }
    }

    /// Tells Raft whether the node can take more commands, and the values whether space is short.
    pub(super) fn update_fullness(&mut self) {
        let is_full = self.storage.is_full(&self.state);
        if is_full != self.state.raft.inspect().disk_is_full() {
            self.hint(Hint::DiskFull(is_full));
        }
        self.state.store.values_mut().set_disk_short(self.storage.is_short());
    }

    /// Follows up on the files of a checkpoint, or of a state that has been loaded.
    pub(super) fn on_new_files(&mut self) {
        self.storage.on_new_files(&self.state.store);
        if let Some(file) = self.state.store.values().files().corruption() {
            self.on_corruption(file);
        }
    }

    pub(super) fn exceeds_cache(&self) -> bool {
        // The result of a job replaces the store, and would undo the eviction.
        let store = &self.state.store;
        self.state.applying.is_none()
            && (store.caches_replaced()
                || store.values().exceeds_cache(self.storage.cache_bytes_max(&self.state)))
    }

    /// Evicts a bounded number of values, if they have been replaced or the cache is too large.
    pub(super) fn shrink_cache(&mut self) {
        if self.exceeds_cache() {
            let bytes_max = self.storage.cache_bytes_max(&self.state);
            let count_max = self.state.config.limits.inline_work_max.max(1);
            self.state.store.uncache_replaced(count_max);
            self.state.store.values_mut().shrink_cache(bytes_max, count_max);
        }
    }
}

/// The undo history.
impl Replica {
    /// Applies the node's settings to a store that it has created or loaded.
    pub(super) fn start_undo(&mut self) {
        let settings = self.state.config.undo;
        self.storage.undo.set_settings(settings);
        self.state.store.keep_undo(settings.map(|undo| undo.retention));
        self.state.store.plan_undo_size(settings.and_then(|undo| undo.bytes_max));
        self.on_undo_removed(Removal::Gap);
        self.restrict_undo();
    }

    /// Takes note that the store has given up undo history for this `reason`, if it has.
    fn on_undo_removed(&mut self, reason: Removal) {
        // On a full disk, a snapshot may wait for long, and must not keep the files meanwhile.
        if let Some(until) = self.storage.on_undo_removed(&self.state, reason)
            && let Some(latest) = &mut self.snapshots.latest
        {
            latest.store.give_up_undo(until);
        }
    }

    /// Must follow every entry that is applied.
    pub(super) fn restrict_undo(&mut self) {
        let Some(settings) = self.storage.undo.settings() else { return };
        let applied = self.state.applied.index;
        let is_admitted = self.state.raft.inspect().is_admitted_by(applied);
        self.state.store.restrict_undo(settings.since, applied, is_admitted);
        self.on_undo_removed(Removal::Purged);
    }

    /// Gives up the history for which there is no time or no space, and asks for what is missing.
    /// Must follow the collection of garbage, which may have left a gap.
    pub(super) fn trim_undo(&mut self) {
        self.on_undo_removed(Removal::Gap);
        self.state.store.expire_undo(self.state.cluster_time());
        self.on_undo_removed(Removal::Expired);
        if let Some((bytes_max, reason)) = self.storage.undo_excess(&self.state) {
            self.state.store.shrink_undo(bytes_max);
            self.storage.undo.on_new_files();
            self.on_undo_removed(reason);
        }
        let step = self.storage.poll_backfill(&self.state);
        self.take_backfill_step(step);
    }

    /// Answers the requests of other members for their backfills, as far as that is possible now.
    pub(super) fn serve_backfills(&mut self) {
        while let step @ Some(_) = self.storage.serve_backfill(&self.state) {
            self.take_backfill_step(step);
        }
    }

    pub(super) fn take_backfill_step(&mut self, step: Option<BackfillStep>) {
        match step {
            Some(BackfillStep::Send(to, message)) => self.send(to, PeerBody::Backfill(message)),
            Some(BackfillStep::Add(from, page)) => {
                let now = self.state.cluster_time();
                let fits = self.state.has_complete_state() && self.state.store.add_page(*page, now);
                self.storage.backfill.on_page_added(&self.state, from, fits);
            }
            Some(BackfillStep::Flush) => self.storage.checkpoints.request_flush(),
            Some(BackfillStep::End) => self.state.store.end_backfill(),
            Some(BackfillStep::Read(to, request)) => {
                let bytes_max = self.state.config.limits.snapshot_chunk_bytes;
                self.start_job(Job::page(self.state.store.clone(), to, request, bytes_max));
            }
            None => {}
        }
    }
}

/// Corruption and its repair.
impl Replica {
    pub(super) fn on_corrupt_file(&mut self, FileId { number, kind }: FileId) {
        match kind {
            FileKind::Values => self.on_corruption(CorruptFile { file: number }),
            FileKind::Journal => self.on_corrupt_journal(number),
        }
    }

    /// Gives up the undo history in a journal file, and has the file replaced if a restart needs
    /// it.
    pub(super) fn on_corrupt_journal(&mut self, number: u64) {
        let must_replace = self.state.store.mark_corrupt_journal(number);
        self.on_undo_removed(Removal::Corruption);
        if must_replace {
            self.storage.replace_journal(number);
        }
    }

    /// Counts a failed read, and starts to repair its file.
    pub(super) fn on_corruption(&mut self, file: CorruptFile) {
        self.storage.count_failed_read(file);
        self.storage.repairs.on_failed_read(file);
        self.state.store.values_mut().mark_corrupt(file);
    }

    /// Stops applying, because the next entry compares a value that cannot be read.
    pub(super) fn on_corruption_in_entry(&mut self, file: CorruptFile) {
        self.on_corruption(file);
        self.storage.repairs.block_apply(&self.state, file);
    }

    /// Takes the next steps of the scrubbing and of a repair, if they are due.
    pub(super) fn poll_repairs(&mut self) {
        if let Some(step) = self.storage.scrubber.poll(&self.state) {
            self.start_job(Job::scrub(step));
        }
        match self.storage.repairs.poll(&self.state) {
            Some(RepairStep::Scan(file)) => {
                self.start_job(Job::scan(self.state.store.clone(), file));
            }
            Some(RepairStep::Send(requests)) => {
                requests
                    .into_iter()
                    .for_each(|(to, request)| self.send(to, PeerBody::Repair(request)));
            }
            Some(RepairStep::Complete(file)) => {
                self.state.store.values_mut().complete_repair(file);
                self.storage.checkpoints.request_flush();
            }
            None => {}
        }
    }

    /// Handles the list of the values that a file has lost, from a clone with this `origin`.
    pub(super) fn on_scanned(&mut self, origin: Index, file: u64, mut lost: Vec<NamedValue>) {
        let values = self.state.store.values_mut();
        let is_current =
            origin == values.files().origin() && !self.state.raft.inspect().is_loading();
        lost.retain(|value| is_current && !values.add_copy_from_cache(file, value.handle));
        self.storage.repairs.on_scanned(file, is_current.then_some(lost));
    }

    pub(super) fn on_repair_message(&mut self, from: NodeId, message: RepairMessage) {
        match message.0 {
            Message::Request(request) => self.storage.donor.accept(&self.state, from, request),
            Message::Copies { number, values: copies, may_resync } => {
                let values = self.state.store.values_mut();
                let add = |file, handle, bytes| values.add_copy(file, handle, bytes);
                let copies = Copies { number, values: copies, may_resync };
                self.storage.repairs.on_copies(from, copies, add);
            }
        }
    }

    /// Starts to read the values that another member has lost, or says at once that this node
    /// cannot.
    pub(super) fn help_repairs(&mut self) {
        if !self.storage.donor.has_requests() {
            return;
        }
        if !Donor::has_store(&self.state) || self.storage.has_hung_read(&self.state) {
            for (to, request) in self.storage.donor.take_waiting() {
                self.send(to, PeerBody::Repair(request.refusal()));
            }
        } else if let Some((to, request)) = self.storage.donor.next_request() {
            let may_resync = !self.storage.repairs.blocks_apply()
                && self.storage.donor.permits_resync(&self.state, &request);
            let store = self.state.store.clone();
            let bytes_max = self.state.config.limits.snapshot_chunk_bytes;
            self.start_job(Job::copy(store, to, request, bytes_max, may_resync));
        }
    }
}
