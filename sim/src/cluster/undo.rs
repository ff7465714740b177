//! Checks how far back the undo history of each node reaches.

use crate::checker::{Check, Property, ensure};
use crate::cluster::Sim;
use crate::sometimes::Point;
use crate::undo::UndoDisk;
use raft_kv_core::id::{Index, Revision};
use raft_kv_core::raft::Event as RaftEvent;
use raft_kv_core::replica::Effects;
use raft_kv_core::replica::storage::StorageTask;
use raft_kv_core::store::journal::undo::{Removal, UndoSettings};

/// The probability that the history is compared with the model after a node's step.
const AUDIT_PPM: u32 = 4_000;

impl Sim {
    /// The undo settings of a starting node. The playground has no undo history.
    pub(super) fn open_undo(&mut self, index: usize, log_end: Index) -> Option<UndoSettings> {
        self.options.storage.as_ref()?;
        let node = &mut self.nodes[index];
        let incarnation = node.incarnation();
        node.undo.take_if(|(owner, _)| *owner != incarnation);
        let new = || (incarnation, UndoDisk::new(self.options.seed, incarnation));
        node.undo.get_or_insert_with(new).1.open(log_end)
    }

    /// Allows a node to lose its undo history up to `revision`, because a file may be corrupt.
    pub(super) fn excuse_corrupt_journal(&mut self, index: usize, revision: Revision) {
        if let Some((_, undo)) = &mut self.nodes[index].undo {
            undo.has_corrupt_journal = true;
            undo.excuse(revision);
        }
    }

    /// Records the coverage point for history that a node has given up.
    pub(super) fn note_undo_removal(&mut self, reason: Removal) {
        self.coverage.sometimes.hit(match reason {
            Removal::Expired => Point::UndoExpired,
            Removal::Size | Removal::Space => Point::UndoEvicted,
            Removal::Corruption => Point::UndoCorrupt,
            Removal::Gap => Point::UndoGap,
            Removal::Purged => Point::UndoPurged,
        });
    }

    /// Checks that a node has lost no history without a cause, and has none that it must not keep.
    /// Now and then, compares a part of that history with the model.
    pub(super) fn check_undo(&mut self, index: usize, effects: &Effects) -> Check {
        for event in &effects.events {
            let RaftEvent::ConfigurationAdopted { configuration, .. } = event else { continue };
            let members = &configuration.members;
            for node in self.nodes.iter_mut().filter(|node| !members.contains_key(&node.id)) {
                if let Some((_, undo)) = &mut node.undo {
                    undo.was_left_out |= undo.was_admitted();
                }
            }
        }
        let node = &mut self.nodes[index];
        let has_unread_reports = node.waiting() > 0;
        let (Some(replica), Some((_, undo))) = (&node.replica, &mut node.undo) else {
            return Ok(());
        };
        let Some(settings) = replica.undo_settings() else {
            // A later start with undo finds this admission in its log (seed 133209940).
            if replica.raft().inspect().is_admitted_by(replica.applied_index()) {
                undo.note_admission(true, replica.store().compact_revision());
            }
            return Ok(());
        };
        for event in &effects.events {
            if let RaftEvent::SnapshotInstalled { last, .. } = event {
                undo.excuse(self.checker.compacted_at(last.index));
            } else if let RaftEvent::ConfigurationAdopted { configuration, .. } = event {
                undo.is_removed |= !configuration.members.contains_key(&node.id);
            } else if let RaftEvent::SnapshotTaken { .. } = event {
                // A node that gets its removal and its return at once adopts only the latter.
                let members = replica.raft().snapshot().map(|meta| &meta.configuration.members);
                undo.is_removed |= undo.was_admitted()
                    && members.is_some_and(|members| !members.contains_key(&node.id));
            }
        }
        let raft = replica.raft().inspect();
        if raft.is_loading() {
            return Ok(());
        }
        let status = replica.store_status();
        // A restart between a node's removal and its return treats it as new (seeds 455, 8100825).
        if undo.is_removed {
            undo.excuse(status.compact_revision);
            undo.is_removed = replica.raft().configuration().incarnation_of(node.id)
                != settings.incarnation
                || replica.applied_index() < raft.configuration_index();
        }
        undo.has_failed_checkpoint |= node.checkpoints.has_failed;
        if raft.disk_is_full() || undo.has_failed_checkpoint {
            undo.excuse(status.compact_revision);
        }
        undo.has_failed_checkpoint &= node.checkpoints.has_failed || has_unread_reports;
        for task in &effects.storage {
            if let StorageTask::ReleaseUndo { until, reason: Removal::Space } = *task
                && node.disk.file_bytes() > undo.room_bytes
            {
                undo.excuse(until);
            }
        }
        let removed = self.checker.compacted_at(settings.since.min(replica.applied_index()));
        let removed = removed.max(replica.store().last_purge().revision);
        undo.excuse(removed);
        // Within one step, a node may apply its admission, a compaction and its removal, and then
        // drop them from its log. It has rightly kept the history in between (seed 138072275).
        if !undo.was_admitted()
            && status.compact_revision > undo.before_admission
            && self.checker.was_admitted(node.id, settings.incarnation, replica.applied_index())
        {
            undo.note_admission(true, status.compact_revision);
        }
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
