//! Checks what a checkpoint leaves in a node's value files: every live value, few dead ones, and
//! none that a purge has removed.

use crate::checker::{Check, CheckFailure, Checker, Property, ensure};
use crate::disk::Checkpoint;
use crate::model::State;
use crate::sometimes::{Point, Sometimes};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::ValueLimits;
use raft_kv_protocol::id::{Index, NodeId, Revision};
use raft_kv_store::Store;

impl Checker {
    /// Checks a checkpoint that `node` has stored under these `limits`.
    pub(crate) fn check_checkpoint(
        &self,
        node: NodeId,
        checkpoint: &Checkpoint,
        limits: ValueLimits,
        sometimes: &mut Sometimes,
    ) -> Check {
        let store = &checkpoint.snapshot.store;
        let last = checkpoint.snapshot.meta.last;
        let files = store.values().files();
        let stored_bytes = files.value_bytes();

        let dead_bytes = store.audit_value_files().map_err(|file| CheckFailure {
            property: Property::ValueFiles,
            facts: format!(
                "the checkpoint {last} of node {node} miscounts the values of file {file}"
            ),
        })?;

        // Files are rewritten once more than half of them is dead, unless they cannot be read.
        let is_corrupt =
            files.corruption().is_some() || store.values().corrupt_files().next().is_some();
        let may_wait = limits.collected_bytes_per_key > 0;
        if checkpoint.could_collect_all && !files.needs_flush() && !is_corrupt && !may_wait {
            // A checkpoint chooses all its rewrites first. One that shrinks a file may leave
            // another just over the half, until the next checkpoint (seed 138047152).
            let judged_bytes = checkpoint.bytes_before_rewrites.unwrap_or(stored_bytes);
            ensure(dead_bytes <= judged_bytes / 2, Property::ValueFiles, || {
                format!(
                    "the checkpoint {last} of node {node} keeps {stored_bytes} bytes of values, of \
                     which {dead_bytes} are dead"
                )
            })?;
        }

        let purge = store.files().purged();
        if purge > Index(0) {
            sometimes.hit(Point::HistoryPurged);
            let purged = self.reference.model.state(purge);
            let allowed_bytes = self.unpurged_value_bytes(purged, store.revision(), limits);
            ensure(stored_bytes <= allowed_bytes, Property::ValueFiles, || {
                format!(
                    "the checkpoint {last} of node {node} completes the purge of entry {purge}, \
                     but keeps {stored_bytes} bytes of values, of which {allowed_bytes} may stay"
                )
            })?;
        }
        Ok(())
    }

    /// Whether a fault has ever altered or removed a value file of `node`.
    pub(crate) fn has_had_corrupt_value(&self, node: NodeId) -> bool {
        self.corrupted.contains(&node)
    }

    /// Checks that a node which cannot read a value has had a fault that explains it.
    pub(crate) fn check_corruption(&self, node: NodeId) -> Check {
        ensure(self.has_had_corrupt_value(node), Property::ValueFiles, || {
            format!("node {node} cannot read a value, although its disk is intact")
        })
    }

    /// The total length of the large values up to revision `last` that no purge has removed in
    /// `state`.
    fn unpurged_value_bytes(&self, state: &State, last: Revision, limits: ValueLimits) -> u64 {
        let (model, first) = (&self.reference.model, state.purged);
        let changes = (first.next().0..=last.0).flat_map(|number| model.changes(Revision(number)));
        let items = model.keys(first).values().chain(changes.map(|change| &change.item));
        let items = items.filter(|item| model.erased_at(state, item).is_none());
        let lengths = items.map(|item| item.value.as_ref().map_or(0, |value: &Bytes| value.len()));
        lengths.filter(|length| *length > limits.inline_bytes_max).sum::<usize>() as u64
    }
}

/// Checks that the files of `node` have every value of `store`, which it has read from its disk.
pub(super) fn check_readable(node: NodeId, store: &Store) -> Check {
    store.verify_values().map_err(|corruption| CheckFailure {
        property: Property::ValueFiles,
        facts: format!("the snapshot of node {node} lacks a value: {corruption}"),
    })
}
