//! Lets transfers and backups hold their clones of the store for a while, and checks that the log
//! does not outrun them.

use crate::checker::{Check, Property, ensure};
use crate::cluster::state::Cluster;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_consensus::LogSize;
use raft_kv_log::wal::DiskWrite;
use raft_kv_protocol::id::NodeId;
use raft_kv_replica::storage::{CloneHolder, StorageInput};
use std::time::Duration;

/// The most bytes that one report of progress has.
const PROGRESS_BYTES_MAX: u64 = 16 << 10;

impl Cluster {
    /// Schedules the progress and the end of `holder`, which a node's replica has just registered.
    pub(super) fn hold_clone(&mut self, index: usize, holder: CloneHolder) {
        if self.options.storage.is_none() {
            return self.report_storage(index, StorageInput::CloneReleased(holder));
        }
        let duration = self.storage_random.duration(Duration::ZERO, self.checkpoint_max());
        let bytes = self.storage_random.below(PROGRESS_BYTES_MAX);
        let node = &mut self.nodes[index];
        let progress = StorageInput::CloneProgress { holder, bytes };
        for (delay, input) in
            [(duration / 2, progress), (duration, StorageInput::CloneReleased(holder))]
        {
            self.queue
                .at(self.now + delay, Event::CloneReport(node.id, node.starts, Box::new(input)));
        }
        let Some(replica) = &node.replica else { return };
        // Writes that are held back already were counted before the clone existed.
        let memory_limit = replica.store().memory_limit().filter(|_| !replica.holds_writes());
        let unused_bytes = replica.store().footprint().unused_bytes();
        let credit = memory_limit.map_or(u64::MAX, |limit| unused_bytes.saturating_add(limit / 16));
        node.checkpoints.credits.push((holder, credit.max(replica.limits().backlog_bytes_min)));
    }

    /// Delivers a report on a clone, unless the node has crashed since its start number `start`.
    pub(crate) fn on_clone_report(&mut self, id: NodeId, start: u64, input: StorageInput) -> Check {
        let index = self.index_of(id);
        let node = &mut self.nodes[index];
        if !node.is_up() || node.starts != start {
            return Ok(());
        }
        let credits = &mut node.checkpoints.credits;
        let oldest_of = |holder| credits.iter().position(|(known, _)| *known == holder);
        match input {
            StorageInput::CloneProgress { holder, bytes } => {
                let oldest = oldest_of(holder).expect("the clone is held");
                credits[oldest].1 = credits[oldest].1.saturating_add(bytes / 8);
            }
            StorageInput::CloneReleased(holder) => {
                credits.remove(oldest_of(holder).expect("the clone is held"));
            }
            _ => unreachable!("no other report is scheduled"),
        }
        self.deliver(id, input.into())
    }

    /// Checks that a node's `write` does not make any clone keep more memory than it may.
    pub(super) fn check_pace(&mut self, index: usize, write: Option<&DiskWrite>) -> Check {
        let node = &mut self.nodes[index];
        let is_held = node.replica().is_some_and(|replica| replica.holds_writes());
        self.coverage.sometimes.hit_if(is_held, Point::LogWaitedForClone);
        let Some(write) = write.filter(|_| !node.checkpoints.credits.is_empty()) else {
            return Ok(());
        };
        let bytes = LogSize::of(&write.entries).memory() as u64;
        for (holder, credit) in &mut node.checkpoints.credits {
            ensure(bytes <= *credit, Property::Bounds, || {
                format!("the log of node {} outruns {holder:?}, which holds a clone", node.id)
            })?;
            *credit -= bytes;
        }
        Ok(())
    }
}
