//! The repair drill: once the cluster has recovered, one member loses a value file for good, and
//! must replace it with the help of the others.
//!
//! The corruption of the fault phase heals when the faults end, because it may have hit the last
//! copy of a value. That alone would let a run pass in which no repair ever succeeds. Here every
//! other member has all values, so a repair has no excuse.

use crate::checker::{Check, CheckFailure, Property, ensure};
use crate::cluster::Sim;
use crate::disk::{BadBytes, MISSING};
use crate::node::Node;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_core::id::NodeId;
use raft_kv_core::replica::Input;
use raft_kv_core::replica::storage::StorageInput;
use raft_kv_core::values::CorruptFile;

/// The repair may take this many recovery periods. A request to each member that is gone has to
/// time out, and a search that has failed is repeated only after a pause.
const RECOVERY_PERIODS: u32 = 4;

/// The state of a run's repair drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RepairDrill {
    NotStarted,
    /// This node has lost the value file with this number.
    Started(NodeId, u64),
    /// The run has no drill.
    Skipped,
}

impl Sim {
    /// Starts the drill in a converged cluster, if it is due. Returns whether it has started.
    pub(super) fn begin_repair_drill(&mut self) -> Result<bool, CheckFailure> {
        if self.repair_drill != RepairDrill::NotStarted {
            return Ok(false);
        }
        self.repair_drill = RepairDrill::Skipped;
        let is_wanted =
            self.options.storage.as_ref().is_some_and(|storage| storage.has_repair_drill);
        let members: Vec<&Node> = self.healthy_members().collect();
        let mut files = Vec::new();
        for node in &members {
            let listed = node
                .replica()
                .into_iter()
                .flat_map(|replica| replica.store().values().files().iter());
            files.extend(listed.map(|(file, _)| (node.id, file)));
        }
        let Some(faults) = self.options.faults.as_ref().filter(|_| is_wanted) else {
            return Ok(false);
        };
        if members.len() < 2 || files.is_empty() {
            return Ok(false);
        }
        self.recovery_deadline = self.now + faults.recovery_timeout * RECOVERY_PERIODS;
        self.queue.at(self.recovery_deadline, Event::LivenessCheck);

        let (id, file) = self.storage_random.pick(&files);
        let index = self.index_of(id);
        self.repair_drill = RepairDrill::Started(id, file);
        self.nodes[index].disk.bad_bytes = BadBytes::from([(file, MISSING)]);
        self.checker.on_corrupt_value_file(id);
        self.coverage.sometimes.hit(Point::RepairDrillStarted);
        self.deliver(id, Input::Storage(StorageInput::Corruption(CorruptFile { file })))?;
        Ok(true)
    }

    /// Checks that the node of the drill no longer depends on the file that it has lost.
    pub(super) fn check_repaired(&self) -> Check {
        let RepairDrill::Started(id, file) = self.repair_drill else { return Ok(()) };
        let node = &self.nodes[self.index_of(id)];
        // A late fault may have given the node a new disk, whose files have the same numbers.
        let Some(replica) = node.replica().filter(|_| !node.disk.bad_bytes.is_empty()) else {
            return Ok(());
        };
        let is_replaced = replica.store().values().files().iter().all(|(listed, _)| listed != file);
        ensure(is_replaced, Property::ValueFiles, || {
            format!("node {id} never replaces value file {file}, although others have its values")
        })
    }
}
