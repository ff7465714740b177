//! Measures the nodes' disks, and reports the nodes' limits to each other.

use crate::checker::{Check, Property, ensure};
use crate::cluster::checkpoints::unwanted;
use crate::cluster::state::Cluster;
use crate::node::Node;
use crate::options::{Resource, StorageOptions};
use crate::sometimes::Point;
use crate::undo::Shortage;
use crate::volumes::Volumes;
use raft_kv_consensus::{Entry, Payload};
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::api::{Command, Op, Write};
use raft_kv_protocol::id::Index;
use raft_kv_replica::storage::{DiskCapacity, DiskSpace, StorageInput};
use raft_kv_replica::{Input, Stop};

/// What every disk can hold once the faults have ended.
const LIFTED_BYTES: u64 = 1 << 40;

impl Node {
    /// Measures the node's file systems, if their space is counted.
    pub(crate) fn measure_volumes(&mut self) -> Option<DiskSpace> {
        let volumes = self.volumes.as_mut()?;
        let own_files = self.replica.as_ref().map(|replica| replica.store().files());
        let unwanted = self.replica.as_ref().map(unwanted).unwrap_or_default();
        let released = self.checkpoints.undo_released.max(unwanted);
        let store_bytes = self.disk.held_bytes(own_files.as_ref(), released);
        Some(volumes.update(&self.disk, &self.checkpoints, store_bytes))
    }

    /// Whether the files of a checkpoint of `snapshot` fit, if the space is counted.
    pub(super) fn fits_checkpoint(&mut self, snapshot: &Snapshot) -> Option<bool> {
        self.measure_volumes();
        self.disk.set_free_bytes(self.volumes.as_ref().map(Volumes::checkpoint_room));
        self.volumes.as_mut().map(|volumes| volumes.try_checkpoint(snapshot))
    }
}

impl Cluster {
    /// Tells a node its own limits, and the memory of the running nodes, as their hellos would.
    pub(super) fn report_limits(&mut self, index: usize) {
        let Some(storage) = &self.options.storage else { return };
        let node = &self.nodes[index];
        let Some(replica) = node.replica() else { return };
        let mut inputs = Vec::new();
        if self.is_recovering {
            // The limit rises only with a report from every member, even one that is gone.
            let configuration = replica.raft().configuration();
            let lift = |id| Input::Capacity(id, configuration.incarnation_of(id), u64::MAX);
            inputs.extend(self.nodes.iter().map(|peer| lift(peer.id)));
            // Without a stated capacity, the latest measurement counts, so that must be current.
            let space = node.volumes.as_ref().map(|volumes| volumes.space());
            inputs.extend(space.map(|space| StorageInput::Space(space).into()));
            let stated = node.volumes.is_none().then_some(DiskCapacity::of(LIFTED_BYTES));
            inputs.push(StorageInput::Capacity(stated).into());
            inputs.push(Input::Quota(None));
        } else {
            for peer in self.nodes.iter().filter(|peer| peer.is_up()) {
                let divisor = if lacks(storage, peer, Resource::Memory) { 2 } else { 1 };
                let memory_bytes = storage.memory_of(peer.id) / divisor;
                inputs.push(Input::Capacity(peer.id, peer.incarnation(), memory_bytes));
            }
            inputs.push(StorageInput::Capacity(Some(disk_capacity(storage, node))).into());
            inputs.push(Input::Quota(storage.quota_of(node.id)));
        }
        let node = &mut self.nodes[index];
        let now = node.time(self.now);
        if let Some(replica) = &mut node.replica {
            inputs.into_iter().for_each(|input| replica.step(now, input));
        }
    }

    /// Measures a node's disk. The playground does not.
    pub(crate) fn measure_disk(&mut self, index: usize) -> Option<StorageInput> {
        let node = &mut self.nodes[index];
        if let Some(space) = node.measure_volumes() {
            return Some(StorageInput::Space(space));
        }
        let (_, disk) = node.undo.as_mut()?;
        if self.is_recovering {
            disk.shortage = Shortage::None;
        }
        Some(disk.measure())
    }

    /// Gives a node back the space that other programs have taken, because the faults have ended.
    pub(super) fn end_disk_shortage(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        node.disk.end_shortages();
        if node.undo.as_ref().is_some_and(|(_, disk)| disk.shortage != Shortage::None)
            && node.volumes.is_none()
        {
            let measured = self.measure_disk(index);
            self.nodes[index].receive(measured.expect("the node has a disk to measure").into());
        }
    }

    /// The last index of a sole voter, if it has known for a while that its disk has no free space.
    pub(super) fn last_index_if_exhausted(&self, index: usize) -> Option<Index> {
        let node = &self.nodes[index];
        let (_, disk) = node.undo.as_ref()?;
        let is_exhausted = disk.shortage == Shortage::ForAnything
            && node.checkpoints.is_idle()
            && !node.disk_is_full;
        let replica =
            node.replica().filter(|replica| is_exhausted && replica.full_disk().is_some())?;
        let is_sole_voter = replica.raft().configuration().all_voters().eq([node.id]);
        (is_sole_voter && self.is_leader(index)).then(|| replica.raft().log().last_index())
    }

    /// Checks that such a node has logged no put since its log ended with entry `before`.
    pub(super) fn check_puts_refused(&self, index: usize, before: Option<Index>) -> Check {
        let Some((before, last)) = before.zip(self.last_index_if_exhausted(index)) else {
            return Ok(());
        };
        let node = &self.nodes[index];
        let is_put = |entry: &Entry| match &entry.payload {
            Payload::Command(bytes) => {
                Command::decode_all(bytes).iter().flatten().any(|command| puts(&command.write))
            }
            _ => false,
        };
        let entry_at = |index| node.replica()?.raft().log().entry(Index(index));
        let has_put = (before.next().0..=last.0).filter_map(entry_at).any(is_put);
        ensure(!has_put, Property::Bounds, || {
            format!("node {} logs a put, although its disk has no free space", node.id)
        })
    }

    /// Acts as the operator if the leader has refused a node as too small. A real node stops then,
    /// and is started again on a larger machine.
    pub(super) fn enlarge_if_refused(&mut self, index: usize) -> Check {
        let node = &mut self.nodes[index];
        let (true, Some(Stop::TooSmall { needed_bytes: capacity, .. })) =
            (node.replica.is_some(), node.stop)
        else {
            return Ok(());
        };
        ensure(node.is_undersized, Property::Membership, || {
            format!("node {} is as large as the others, but refused for {capacity} bytes", node.id)
        })?;
        node.is_undersized = false;
        self.coverage.sometimes.hit(Point::UndersizedNodeRefused);
        self.crash(index)?;
        self.start(index)
    }
}

/// Whether `node` has replaced a lost one on a machine with too little of this `resource`.
fn lacks(storage: &StorageOptions, node: &Node, resource: Resource) -> bool {
    node.is_undersized && storage.replacements_lack == Some(resource)
}

/// How much data the disk of `node` can hold while there are faults.
pub(crate) fn disk_capacity(storage: &StorageOptions, node: &Node) -> DiskCapacity {
    let size = storage.disk_bytes / if lacks(storage, node, Resource::Disk) { 8 } else { 1 };
    // Disks that differ make the limit depend on the quorum.
    let initial = if storage.has_short_disks { node.id.0 % 2 } else { 0 };
    let available = size - size / 8 * node.disk_eighths_taken.unwrap_or(initial);
    DiskCapacity { available, ..DiskCapacity::of(size) }
}

fn puts(write: &Write) -> bool {
    let Write::Txn(txn) = write else { return false };
    txn.success.iter().any(|op| matches!(op, Op::Put(_)))
}
