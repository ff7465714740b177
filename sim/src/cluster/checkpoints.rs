//! Executes the replicas' storage tasks as a real node does, and checks that each comes at a time
//! when it is safe.
//!
//! The driver takes the snapshot out of the replica's write, so the rest of that write is durable
//! long before the checkpoint is. Meanwhile the replica applies more entries, and may install a
//! leader's snapshot. Only the playground stores a checkpoint as part of its write.

use crate::checker::{Check, CheckFailure, Property, ensure};
use crate::checkpoints::Stage;
use crate::cluster::state::Cluster;
use crate::disk::{Append, Checkpoint};
use crate::faults::DELAY_MAX;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::id::{Index, NodeId, Revision};
use raft_kv_replica::storage::{StorageInput, StorageTask};
use raft_kv_replica::{Effects, Replica};
use raft_kv_store::Store;
use std::time::Duration;

impl Cluster {
    /// The longest time that it takes to encode a clone of the store.
    pub(super) fn checkpoint_max(&self) -> Duration {
        let storage = self.options.storage.as_ref();
        let longest = storage.map(|storage| storage.checkpoint_max).unwrap_or_default();
        if self.is_recovering { longest.min(self.options.disk.sync_max) } else { longest }
    }

    /// Passes a report to a node. It processes that with its next inputs.
    pub(super) fn report_storage(&mut self, index: usize, input: StorageInput) {
        let node = &mut self.nodes[index];
        if self.options.storage.is_some() {
            node.receive(input.into());
            if node.is_up() && !node.is_paused() {
                self.schedule_run(index);
            }
        } else if let Some(replica) = &mut node.replica {
            // An input in the queue would change the runs that the page shows.
            replica.step(node.clock.read(self.now), input.into());
        }
    }

    /// Takes the local snapshot out of the write in `effects`, if it is stored in the background.
    pub(super) fn divert_checkpoint(&self, effects: &mut Effects) -> Option<Box<Snapshot>> {
        self.options.storage.as_ref()?;
        effects.write.as_mut()?.snapshot.take()
    }

    /// Executes the storage tasks in `effects`, and then begins the `checkpoint` of their write.
    pub(super) fn execute_storage_tasks(
        &mut self,
        index: usize,
        effects: &Effects,
        checkpoint: Option<Box<Snapshot>>,
    ) -> Check {
        for task in &effects.storage {
            self.execute_storage_task(index, *task)?;
        }
        let node = &mut self.nodes[index];
        let installs = effects.write.as_ref().is_some_and(|write| write.installed.is_some());
        node.checkpoints.awaits_repetition &= !installs;
        let stage = &node.checkpoints.stage;
        let has_old_state = !matches!(stage, Stage::Idle | Stage::Logging);
        ensure(!installs || !has_old_state, Property::ValueFiles, || {
            format!("node {} installs a snapshot beside the checkpoint of an older state", node.id)
        })?;
        let Some(snapshot) = checkpoint else { return Ok(()) };
        ensure(matches!(stage, Stage::Idle | Stage::Failed(_)), Property::ValueFiles, || {
            format!("node {} begins a checkpoint while another is in progress", node.id)
        })?;
        self.coverage
            .sometimes
            .hit_if(!node.checkpoints.is_idle(), Point::FailedCheckpointReplaced);
        self.prepare_checkpoint(index, snapshot);
        Ok(())
    }

    fn execute_storage_task(&mut self, index: usize, task: StorageTask) -> Check {
        let node = &mut self.nodes[index];
        let id = node.id;
        let checkpoints = &mut node.checkpoints;
        match task {
            StorageTask::CommitCheckpoint
            | StorageTask::RetryCheckpoint
            | StorageTask::DiscardCheckpoint => {
                match (task, std::mem::take(&mut checkpoints.stage)) {
                    (StorageTask::CommitCheckpoint, Stage::Prepared(snapshot)) => {
                        self.commit_checkpoint(index, snapshot);
                    }
                    (StorageTask::RetryCheckpoint, Stage::Failed(snapshot)) => {
                        self.prepare_checkpoint(index, snapshot);
                    }
                    (
                        StorageTask::DiscardCheckpoint,
                        Stage::Prepared(snapshot) | Stage::Failed(snapshot),
                    ) => {
                        self.coverage.sometimes.hit(Point::InstallDuringCheckpoint);
                        node.disk.fail_checkpoint(&snapshot);
                    }
                    _ => {
                        let facts = format!("node {id} orders {task:?} at the wrong stage");
                        return Err(CheckFailure { property: Property::ValueFiles, facts });
                    }
                }
            }
            StorageTask::KeepReserve(bytes) => checkpoints.reserve_bytes = bytes,
            StorageTask::StartSegment { purge } => self.append(index, Append::NewSegment(purge)),
            StorageTask::FinishPurge { purge, .. } => self.begin_to_finish_purge(index, purge)?,
            StorageTask::Hurry(_) => self.coverage.sometimes.hit(Point::CloneBecameCostly),
            StorageTask::ReleaseUndo { until, reason } => {
                checkpoints.undo_released = until;
                if let Stage::Failed(snapshot) = &mut checkpoints.stage {
                    snapshot.store.give_up_undo(until);
                }
                self.note_undo_removal(reason);
            }
            StorageTask::ReportCorruptJournal(_) => {
                self.coverage.sometimes.hit(Point::JournalRepaired);
                let has_cause =
                    node.undo.as_ref().is_some_and(|(_, undo)| undo.has_corrupt_journal);
                ensure(has_cause, Property::ValueFiles, || {
                    format!("node {id} cannot read its journal, although its disk is intact")
                })?;
            }
        }
        Ok(())
    }

    fn prepare_checkpoint(&mut self, index: usize, snapshot: Box<Snapshot>) {
        let duration = self.storage_random.duration(Duration::ZERO, self.checkpoint_max());
        let node = &mut self.nodes[index];
        let duration = if node.checkpoints_hang { DELAY_MAX } else { duration };
        let key = self.queue.at(self.now + duration, Event::CheckpointWritten(node.id));
        node.checkpoints.stage = Stage::Preparing(snapshot, key);
        node.checkpoints.awaits_repetition = false;
    }

    /// Reports that a node has written the files of its checkpoint, or has found no room for them.
    pub(crate) fn on_checkpoint_written(&mut self, id: NodeId) -> Check {
        let index = self.index_of(id);
        let node = &mut self.nodes[index];
        let Stage::Preparing(snapshot, _) = std::mem::take(&mut node.checkpoints.stage) else {
            unreachable!("the event is cancelled with its checkpoint")
        };
        let storage = self.options.storage.as_ref().filter(|_| !self.is_recovering);
        let failure_ppm = match storage {
            _ if node.disk_is_full => 600_000,
            Some(storage) => storage.checkpoint_failure_ppm,
            None => 0,
        };
        let reserve_before = node.volumes.as_ref().map(|volumes| volumes.space().reserve_bytes);
        let fits = node.fits_checkpoint(&snapshot);
        let reserve_after = node.volumes.as_ref().map(|volumes| volumes.space().reserve_bytes);
        self.coverage.sometimes.hit_if(reserve_after < reserve_before, Point::ReserveLent);
        if fits.unwrap_or_else(|| !self.storage_random.chance(failure_ppm)) {
            node.checkpoints.stage = Stage::Prepared(snapshot);
            return self.deliver(id, StorageInput::CheckpointPrepared.into());
        }
        self.coverage.sometimes.hit(Point::CheckpointFailed);
        node.disk.fail_checkpoint(&snapshot);
        node.checkpoints.stage = Stage::Failed(snapshot);
        node.checkpoints.has_failed = true;
        let is_deleting = fits.is_none() && self.storage_random.chance(200_000);
        self.deliver(id, StorageInput::CheckpointFailed { is_deleting }.into())
    }

    fn commit_checkpoint(&mut self, index: usize, snapshot: Box<Snapshot>) {
        let node = &mut self.nodes[index];
        // The directory of a full disk may have no room for the snapshot's name.
        if node.disk_is_full && node.volumes.is_none() && self.storage_random.chance(200_000) {
            node.disk.fail_checkpoint(&snapshot);
            node.checkpoints.has_failed = true;
            node.checkpoints.awaits_repetition = true;
            return self.report_storage(index, StorageInput::CheckpointSkipped);
        }
        node.checkpoints.stage = Stage::Logging;
        self.checker.on_checkpoint_submitted(node.id, snapshot.meta.last);
        self.append(index, Append::Checkpoint(snapshot));
    }

    /// Lets a crash interrupt the checkpoint that a node has not logged yet, if any, and the
    /// deletion of the undo history that it has given up.
    pub(super) fn interrupt_checkpoint(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.checkpoints.has_failed = false;
        node.checkpoints.awaits_repetition = false;
        let released = std::mem::take(&mut node.checkpoints.undo_released);
        if let Some(replica) = node.replica.as_ref().filter(|up| !up.raft().inspect().is_loading())
            && node.undo.is_some()
            && node.disk.delete_undo_files(
                &replica.store().files(),
                released.max(unwanted(replica)),
                &mut self.storage_random,
            )
        {
            self.coverage.sometimes.hit(Point::UndoFileDeleted);
        }
        match std::mem::take(&mut node.checkpoints.stage) {
            Stage::Preparing(snapshot, key) => {
                self.queue.cancel(Some(key));
                node.disk.interrupt_checkpoint(snapshot);
            }
            Stage::Prepared(snapshot) => node.disk.interrupt_checkpoint(snapshot),
            Stage::Idle | Stage::Failed(_) | Stage::Logging => {}
        }
    }

    /// Checks the checkpoint that a node's disk has just made durable, if any, and reports it.
    pub(super) fn report_checkpoint(&mut self, index: usize) -> Check {
        let node = &mut self.nodes[index];
        let Some(checkpoint) = node.disk.take_checkpoint() else { return Ok(()) };
        if self.violation.is_none() {
            let limits = node.disk.value_limits;
            let sometimes = &mut self.coverage.sometimes;
            self.checker.check_checkpoint(node.id, &checkpoint, limits, sometimes)?;
            self.audit_log(index)?;
        }
        self.note_replaced_files(index, &checkpoint);

        let node = &mut self.nodes[index];
        node.checkpoints.stage = Stage::Idle;
        node.checkpoints.has_failed = false;
        let files = checkpoint.snapshot.store.files();
        node.disk.on_checkpoint_reported(&files);
        let first_segment = node.disk.first_live_segment();
        self.report_storage(index, StorageInput::CheckpointCommitted { files, first_segment });
        Ok(())
    }

    fn note_replaced_files(&mut self, index: usize, checkpoint: &Checkpoint) {
        let node = &self.nodes[index];
        let Some(replica) = node.replica() else { return };
        let files = checkpoint.snapshot.store.values().files();
        let before = replica.store().values().files().iter().map(|(number, _)| number);
        let is_gone = |number: &u64| !files.contains(*number);
        let gone: Vec<u64> = before.filter(is_gone).collect();
        let was_corrupt = node.disk.bad_bytes.iter().any(|(file, _)| gone.contains(file));
        let is_repaired = was_corrupt && replica.store_status().values.corrupt_files > 0;
        let journal = |store: &Store| store.files().journal().next().map(|(base, _)| base);
        let has_same_base = journal(replica.store()) == journal(&checkpoint.snapshot.store);
        self.coverage.sometimes.hit(if has_same_base {
            Point::JournalExtended
        } else {
            Point::JournalBaseWritten
        });
        self.coverage.sometimes.hit_if(!gone.is_empty(), Point::ValueFileReplaced);
        let store = &checkpoint.snapshot.store;
        let has_undo = store.own_oldest_revision() < store.compact_revision();
        self.coverage.sometimes.hit_if(has_undo && !gone.is_empty(), Point::UndoValuesRewritten);
        self.coverage.sometimes.hit_if(is_repaired, Point::ValueFileRepaired);
    }

    /// Checks that a node does not wait for a checkpoint of which its driver knows nothing.
    pub(super) fn check_awaited_checkpoint(&self, index: usize) -> Check {
        let node = &self.nodes[index];
        let may_be_answered =
            matches!(node.checkpoints.stage, Stage::Preparing(..) | Stage::Prepared(_))
                || node.disk.has_writes_in_flight()
                || node.waiting() > 0;
        // The write that begins it may be held back.
        let awaits_report =
            |replica: &Replica| replica.awaits_checkpoint() && !replica.holds_writes();
        let is_waiting = node.replica().is_some_and(awaits_report);
        ensure(may_be_answered || !is_waiting, Property::ValueFiles, || {
            format!("node {} waits for a checkpoint that is not in progress", node.id)
        })
    }

    /// Reports the `segment` in which a node's log continues for a `purge`.
    pub(super) fn report_segment(&mut self, index: usize, purge: Index, segment: u64) {
        self.nodes[index].checkpoints.purge_segment = (purge, segment);
        self.report_storage(index, StorageInput::SegmentStarted { purge, segment });
    }

    fn begin_to_finish_purge(&mut self, index: usize, purge: Index) -> Check {
        let node = &mut self.nodes[index];
        node.checkpoints.finishing_purge = Some(purge);
        node.disk.retire(&mut self.coverage.sometimes);
        let (started_for, first_clean) = node.checkpoints.purge_segment;
        let is_retired = started_for >= purge && node.disk.first_live_segment() >= first_clean;
        ensure(is_retired, Property::ValueFiles, || {
            format!("node {} finishes a purge, but still needs a segment from before it", node.id)
        })
    }

    /// Records a node's purge as complete, once it has deleted the last segment from before.
    pub(super) fn finish_purge(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let (_, first_clean) = node.checkpoints.purge_segment;
        let is_clean = |_: &mut Index| !node.disk.has_retired_before(first_clean);
        if let Some(purge) = node.checkpoints.finishing_purge.take_if(is_clean) {
            self.coverage.sometimes.hit(Point::PurgeCompleted);
            node.disk.record_purge(purge);
            self.report_storage(index, StorageInput::PurgeComplete(purge));
        }
    }
}

/// The revision up to which a driver holds no undo history from the start: all, if that is off.
pub(super) fn unwanted(replica: &Replica) -> Revision {
    Revision(if replica.undo_settings().is_some() { 0 } else { u64::MAX })
}
