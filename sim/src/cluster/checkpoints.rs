//! Stores the nodes' checkpoints in the background, and drives their purges, as a real node does.
//!
//! The driver takes the snapshot out of the replica's write, so the rest of that write is durable
//! long before the checkpoint is. Meanwhile the replica applies more entries, asks for further
//! checkpoints, and may install a leader's snapshot, which cancels this one:
//!
//! ```text
//! Idle --> Writing --> Logging --> Idle, and `ValueInput::Saved`
//!           |   ^
//!           '---' `ValueInput::CheckpointFailed`, if the disk has no space
//! ```

use crate::checker::{Check, Property, ensure};
use crate::checkpoints::{Purge, Stage};
use crate::cluster::Sim;
use crate::disk::{Append, Checkpoint};
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_core::id::NodeId;
use raft_kv_core::replica::{Effects, Input, Replica, ValueInput};
use raft_kv_core::wal::Snapshot;
use std::time::Duration;

/// A failed checkpoint is repeated after this many election timeouts.
const RETRY_TIMEOUTS: u32 = 2;

/// A purge asks for a checkpoint at least once in this many election timeouts.
const PURGE_PAUSE_TIMEOUTS_MAX: u32 = 4;

impl Sim {
    /// The longest time that a checkpoint takes, or zero if they are not stored in the background.
    pub(super) fn checkpoint_max(&self) -> Duration {
        let storage = self.options.storage.as_ref();
        let longest = storage.map(|storage| storage.checkpoint_max).unwrap_or_default();
        if self.is_recovering { longest.min(self.options.disk.sync_max) } else { longest }
    }

    /// Takes the local snapshot out of the write in `effects`, to store it in the background.
    pub(super) fn divert_checkpoint(&mut self, index: usize, effects: &mut Effects) {
        let Some(write) = effects.write.as_mut() else { return };
        if self.checkpoint_max().is_zero() {
            return;
        }
        let checkpoints = &mut self.nodes[index].checkpoints;
        let sometimes = &mut self.coverage.sometimes;
        if write.installed.is_some() {
            // A checkpoint in progress is older than the leader's snapshot, so it is never logged.
            sometimes.hit_if(!checkpoints.is_idle(), Point::InstallDuringCheckpoint);
            checkpoints.waiting = None;
            if let Stage::Writing(_, key) = checkpoints.stage {
                self.queue.cancel(Some(key));
                checkpoints.stage = Stage::Idle;
            }
        } else if let Some(snapshot) = write.snapshot.take() {
            let replaced = checkpoints.waiting.replace(snapshot);
            sometimes.hit_if(replaced.is_some(), Point::CheckpointSkipped);
            self.start_waiting_checkpoint(index);
        }
    }

    fn start_waiting_checkpoint(&mut self, index: usize) {
        let checkpoints = &mut self.nodes[index].checkpoints;
        if checkpoints.is_idle()
            && let Some(snapshot) = checkpoints.waiting.take()
        {
            self.write_checkpoint(index, snapshot, Duration::ZERO);
        }
    }

    fn write_checkpoint(&mut self, index: usize, snapshot: Box<Snapshot>, delay: Duration) {
        let duration = self.storage_random.duration(Duration::ZERO, self.checkpoint_max());
        let node = &mut self.nodes[index];
        let key = self.queue.at(self.now + delay + duration, Event::CheckpointWritten(node.id));
        node.checkpoints.stage = Stage::Writing(snapshot, key);
    }

    /// Logs the checkpoint whose files a node has written, or repeats it if that has failed.
    pub(super) fn on_checkpoint_written(&mut self, id: NodeId) -> Check {
        let index = self.index_of(id);
        let stage = std::mem::replace(&mut self.nodes[index].checkpoints.stage, Stage::Logging);
        let Stage::Writing(snapshot, _) = stage else {
            unreachable!("the event is cancelled with its checkpoint")
        };
        let storage = self.options.storage.as_ref().filter(|_| !self.is_recovering);
        let failure_ppm = storage.map_or(0, |storage| storage.checkpoint_failure_ppm);
        let node = &mut self.nodes[index];
        if node.disk_is_full || self.storage_random.chance(failure_ppm) {
            self.coverage.sometimes.hit(Point::CheckpointFailed);
            node.disk.fail_checkpoint(&snapshot);
            let newest = node.checkpoints.waiting.take().unwrap_or(snapshot);
            let delay = self.options.timing.election_timeout_max * RETRY_TIMEOUTS;
            self.write_checkpoint(index, newest, delay);
            return self.deliver(id, Input::Values(ValueInput::CheckpointFailed));
        }
        // Only the log has the compacted changes, until they are in undo files.
        self.finish_undo_tasks(index);
        self.checker.on_checkpoint_submitted(id, snapshot.meta.last);
        self.append(index, Append::Checkpoint(snapshot));
        Ok(())
    }

    /// Lets a crash interrupt the checkpoint that a node is writing, if any.
    pub(super) fn interrupt_checkpoint(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if let Stage::Writing(snapshot, key) = std::mem::take(&mut node.checkpoints.stage) {
            self.queue.cancel(Some(key));
            node.disk.interrupt_checkpoint(snapshot);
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
        let last = checkpoint.snapshot.meta.last.index;
        let files = checkpoint.snapshot.store.values().files().clone();
        let purged = files.purged();
        let input = Input::Values(ValueInput::Saved { last, files });
        if self.options.storage.is_some() {
            node.receive(input);
        } else if let Some(replica) = &mut node.replica {
            // An input in the queue would change the runs that the page shows.
            replica.step(node.clock.read(self.now), input);
        }
        if node.checkpoints.purge.take_if(|purge| purge.index == purged).is_some() {
            node.disk.record_purge(purged);
        }
        node.checkpoints.stage = Stage::Idle;
        self.start_waiting_checkpoint(index);
        Ok(())
    }

    fn note_replaced_files(&mut self, index: usize, checkpoint: &Checkpoint) {
        let node = &self.nodes[index];
        let Some(replica) = node.replica() else { return };
        let files = checkpoint.snapshot.store.values().files();
        let before = replica.store().values().files().iter().map(|(number, _)| number);
        let is_gone = |number: &u64| files.iter().all(|(listed, _)| listed != *number);
        let gone: Vec<u64> = before.filter(is_gone).collect();
        let was_corrupt = node.disk.bad_bytes.iter().any(|(file, _)| gone.contains(file));
        let is_repaired = was_corrupt && replica.store_status().values.corrupt_files > 0;
        self.coverage.sometimes.hit_if(!gone.is_empty(), Point::ValueFileReplaced);
        self.coverage.sometimes.hit_if(is_repaired, Point::ValueFileRepaired);
    }

    /// Checks that a node does not wait for a checkpoint of which its driver knows nothing.
    pub(super) fn check_awaited_checkpoint(&self, index: usize) -> Check {
        let node = &self.nodes[index];
        let may_be_answered =
            !node.checkpoints.is_idle() || node.disk.has_writes_in_flight() || node.waiting() > 0;
        let is_waiting = node.replica().is_some_and(Replica::awaits_checkpoint);
        ensure(may_be_answered || !is_waiting, Property::ValueFiles, || {
            format!("node {} waits for a checkpoint that is not in progress", node.id)
        })
    }

    /// Begins the purge that a node has applied and logged, or reports that it is complete.
    pub(super) fn follow_purge(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(replica) = &node.replica else { return };
        let wanted = replica.store().last_purge().index;
        let is_known = wanted <= node.checkpoints.reported_purge
            || node.checkpoints.purge.is_some_and(|purge| purge.index == wanted);
        if is_known || wanted > replica.raft().log().durable() || node.disk_is_full {
            return;
        }
        if wanted <= node.disk.purged() {
            node.checkpoints.reported_purge = wanted;
            node.receive(Input::Values(ValueInput::Purged(wanted)));
            return self.schedule_run(index);
        }
        let purge = Purge { index: wanted, pause: self.options.timing.heartbeat_interval };
        if node.checkpoints.purge.replace(purge).is_none() {
            self.queue.at(self.now, Event::PollPurge(node.id, node.starts));
        }
        self.append(index, Append::NewSegment);
    }

    /// Asks for checkpoints, with growing pauses, until one has completed the node's purge.
    pub(super) fn poll_purge(&mut self, id: NodeId, start: u64) -> Check {
        let index = self.index_of(id);
        let node = &mut self.nodes[index];
        let is_idle = node.checkpoints.is_idle();
        let Some(purge) = node.checkpoints.purge.as_mut().filter(|_| node.starts == start) else {
            return Ok(());
        };
        self.queue.at(self.now + purge.pause, Event::PollPurge(id, start));
        let pause_max = self.options.timing.election_timeout_max * PURGE_PAUSE_TIMEOUTS_MAX;
        purge.pause = pause_max.min(purge.pause * 2);
        if is_idle { self.deliver(id, Input::Values(ValueInput::CheckpointNeeded)) } else { Ok(()) }
    }
}
