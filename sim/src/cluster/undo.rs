//! Checks how far back the undo history of each node reaches, and that a backfill completes it.

use crate::checker::{Check, Property, ensure};
use crate::cluster::state::Cluster;
use crate::node::Node;
use crate::sometimes::Point;
use crate::undo::UndoDisk;
use raft_kv_consensus::Event as RaftEvent;
use raft_kv_protocol::api::UNDO_VERSION;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_replica::storage::StorageTask;
use raft_kv_replica::{Effects, Replica};
use raft_kv_store::journal::undo::{Removal, UndoSettings};

/// The probability that the history is compared with the model after a node's step.
const AUDIT_PPM: u32 = 4_000;

impl Cluster {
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
                undo.backfilled = None;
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
            undo.has_had_no_room = true;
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
        let (id, oldest) = (node.id, replica.store().own_oldest_revision());
        let reach = status.oldest_revision;
        let is_purged = replica.store().last_purge().revision <= reach;
        ensure(removed <= oldest && is_purged, Property::Undo, || {
            format!("node {id} has revived the changes after revision {reach}")
        })?;
        ensure(undo.required().is_none_or(|it| oldest <= it), Property::Undo, || {
            format!("node {id} has lost the changes up to revision {oldest} without a cause")
        })?;
        ensure(!replica.store().relies_on_corrupt_file(), Property::Undo, || {
            format!("node {id} claims the changes after {oldest}, but knows that some are lost")
        })?;
        let before =
            std::mem::replace(&mut undo.backfilled, (reach < oldest).then_some((oldest, reach)));
        let has_lost = before.is_some_and(|before| before.0 == oldest && before.1 < reach);
        let is_excused = undo.may_lose_backfill()
            || node.volumes.is_some()
            || undo.was_left_out
            || replica.store().last_purge().revision == reach;
        ensure(!has_lost || is_excused, Property::Undo, || {
            format!("node {id} has lost its backfill up to revision {reach} without a cause")
        })?;
        let has_grown = reach < before.map_or(oldest, |before| before.1.min(oldest));
        self.coverage.sometimes.hit_if(has_grown, Point::UndoBackfilled);
        if undo.random.chance(if has_grown { 500_000 } else { AUDIT_PPM }) {
            self.checker.audit_undo(replica, undo, &mut self.coverage.sometimes)?;
        }
        Ok(())
    }

    /// Checks that each member with room for it has all the undo history that another one has.
    pub(crate) fn check_backfilled(&self) -> Check {
        let members = || self.healthy_members().filter_map(|it| Some((it, it.replica()?)));
        let is_intact = |node: &Node| {
            node.undo.as_ref().is_some_and(|(_, undo)| undo.required().is_some())
                && node.volumes.is_none()
                && !self.checker.has_had_corrupt_value(node.id)
        };
        let oldest = |replica: &Replica| replica.store().oldest().0.max(Revision(1));
        let donors = members().filter(|(node, _)| is_intact(node));
        let furthest = donors.map(|(_, replica)| oldest(replica)).min();
        members().try_for_each(|(node, replica)| {
            let wants_all = node.undo.as_ref().is_some_and(|(_, undo)| undo.required().is_some())
                && node.volumes.is_none()
                && replica.undo_settings().is_some_and(|it| it.since < replica.applied_index())
                && replica.cluster_version() >= UNDO_VERSION;
            let has_all = furthest.is_none_or(|furthest| oldest(replica) <= furthest);
            ensure(has_all || !wants_all, Property::Undo, || {
                format!("node {} never gets the changes before {}", node.id, oldest(replica))
            })
        })
    }

    /// A number that falls while the members' backfills make progress.
    pub(crate) fn backfill_lag(&self) -> u64 {
        let replicas = self.healthy_members().filter_map(Node::replica);
        replicas.map(|replica| replica.store().oldest().0.0).sum()
    }
}
