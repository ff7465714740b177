//! Drives the nodes' undo files, and checks how far back each node reaches.

use crate::checker::{Check, Property, ensure};
use crate::cluster::Sim;
use crate::disk::with_bad_bytes;
use crate::queue::Event;
use crate::undo::UndoDisk;
use raft_kv_core::id::{Index, NodeId};
use raft_kv_core::raft::Event as RaftEvent;
use raft_kv_core::replica::{Effects, Input};
use raft_kv_core::store::undo::{UndoHistory, UndoTask};
use std::time::Duration;

/// The probability that the history is compared with the model after a node's step.
const AUDIT_PPM: u32 = 4_000;

impl Sim {
    /// Opens the undo history of a starting node. The playground has none.
    pub(super) fn open_undo(&mut self, index: usize, log_end: Index) -> Option<UndoHistory> {
        self.options.storage.as_ref()?;
        let node = &mut self.nodes[index];
        let incarnation = node.incarnation();
        node.undo.take_if(|(owner, _)| *owner != incarnation);
        let new = || (incarnation, UndoDisk::new(self.options.seed, incarnation));
        node.undo.get_or_insert_with(new).1.open(log_end, &mut self.coverage.sometimes)
    }

    /// Queues the undo tasks in `effects`.
    pub(super) fn start_undo_tasks(&mut self, index: usize, effects: &mut Effects) {
        let Some((_, undo)) = &mut self.nodes[index].undo else { return };
        let was_idle = undo.tasks.is_empty();
        undo.tasks.extend(effects.undo.drain(..));
        if was_idle {
            self.schedule_undo_task(index);
        }
    }

    fn schedule_undo_task(&mut self, index: usize) {
        let longest = self.checkpoint_max().max(self.options.disk.sync_max);
        let node = &mut self.nodes[index];
        if let Some((_, undo)) = node.undo.as_mut().filter(|(_, undo)| !undo.tasks.is_empty()) {
            // Only a write waits for the disk.
            let is_write = matches!(undo.tasks.front(), Some(UndoTask::Write(_)));
            let longest = if is_write { longest } else { self.options.disk.sync_max };
            let latency = undo.random.duration(Duration::ZERO, longest);
            self.queue.at(self.now + latency, Event::UndoDone(node.id, node.starts));
        }
    }

    /// Finishes the next task of a node, unless it has crashed since its start number `start`.
    pub(super) fn on_undo_done(&mut self, id: NodeId, start: u64) {
        let index = self.index_of(id);
        if self.nodes[index].is_up() && self.nodes[index].starts == start {
            self.execute_undo_task(index);
            self.schedule_undo_task(index);
        }
    }

    fn execute_undo_task(&mut self, index: usize) {
        let (bad_bytes, node) = (self.bad_bytes_of(index), &mut self.nodes[index]);
        let Some((_, undo)) = &mut node.undo else { return };
        let Some(task) = undo.tasks.pop_front() else { return };
        undo.is_full = node.disk_is_full;
        for input in with_bad_bytes(bad_bytes, || undo.execute(task, &mut self.coverage.sometimes))
        {
            node.receive(Input::from(input));
        }
        if node.waiting() > 0 && !node.is_paused() {
            self.schedule_run(index);
        }
    }

    /// Checks that a node has lost no history without a cause, and has none that it must not keep.
    /// Now and then, compares a part of that history with the model.
    pub(super) fn check_undo(&mut self, index: usize, effects: &Effects) -> Check {
        let node = &mut self.nodes[index];
        let (Some(replica), Some((_, undo))) = (&node.replica, &mut node.undo) else {
            return Ok(());
        };
        let Some(history) = replica.undo_history() else { return Ok(()) };
        for event in &effects.events {
            if let RaftEvent::SnapshotInstalled { last, .. } = event {
                undo.excuse(self.checker.compacted_at(last.index));
            } else if let RaftEvent::ConfigurationAdopted { configuration, .. } = event {
                undo.is_removed |= !configuration.members.contains_key(&node.id);
            }
        }
        let raft = replica.raft().inspect();
        if raft.is_loading() {
            return Ok(());
        }
        let status = replica.store_status();
        // A restart between a node's removal and its return treats it as new (seed 8100825).
        if undo.is_removed {
            undo.excuse(status.compact_revision);
            undo.is_removed = !replica.raft().configuration().members.contains_key(&node.id)
                || replica.applied_index() < raft.configuration_index();
        }
        if raft.disk_is_full() {
            undo.excuse_all(status.compact_revision);
        }
        let removed =
            self.checker.compacted_at(history.settings().since.min(replica.applied_index()));
        let removed = removed.max(replica.store().last_purge().revision);
        undo.excuse(removed);
        undo.note_admission(raft.is_admitted_by(replica.applied_index()), status.compact_revision);
        let removed = removed.max(undo.before_admission.min(status.compact_revision));
        let (id, oldest) = (node.id, status.oldest_revision);
        ensure(removed <= oldest, Property::Undo, || {
            format!("node {id} has revived the changes after revision {oldest}")
        })?;
        ensure(undo.required().is_none_or(|it| oldest <= it), Property::Undo, || {
            format!("node {id} has lost the changes up to revision {oldest} without a cause")
        })?;
        if undo.random.chance(AUDIT_PPM) {
            self.checker.audit_undo(replica, undo, &mut self.coverage.sometimes)?;
        }
        Ok(())
    }
}
