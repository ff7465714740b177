//! The repair drill: once the cluster has recovered, one member loses a value file for good, and
//! must replace it with the help of the others.
//!
//! The corruption of the fault phase heals when the faults end, because it may have hit the last
//! copy of a value. That alone would let a run pass in which no repair ever succeeds. Here every
//! other member has all values, so a repair has no excuse. It must also be prompt, even if one of
//! those members is down, or if the first attempt to rewrite the file finds no room.

use crate::checker::{Check, CheckFailure, Property, ensure};
use crate::cluster::{Cluster, Search};
use crate::disk::{BadBytes, MISSING};
use crate::node::Node;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Input;
use raft_kv_replica::storage::StorageInput;
use raft_kv_store::values::CorruptFile;

/// The repair may take this many recovery periods, because a batch may have a single value.
const RECOVERY_PERIODS: u32 = 4;

/// The state of a run's repair drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RepairDrill {
    NotStarted,
    /// This node has lost the value file with this number.
    Started(NodeId, u64),
    /// The run has no drill.
    Skipped,
}

impl RepairDrill {
    /// Starts the drill in a converged cluster, if it is due. Returns by when the cluster must have
    /// recovered from it, if it has started.
    pub(crate) fn begin(&mut self, cluster: &mut Cluster) -> Result<Option<Instant>, CheckFailure> {
        if *self != Self::NotStarted {
            return Ok(None);
        }
        *self = Self::Skipped;
        let is_wanted =
            cluster.options.storage.as_ref().is_some_and(|storage| storage.has_repair_drill);
        let members: Vec<&Node> = cluster.healthy_members().collect();
        let mut files = Vec::new();
        for node in &members {
            let listed = node
                .replica()
                .into_iter()
                .flat_map(|replica| replica.store().values().files().iter());
            files.extend(listed.map(|(file, _)| (node.id, file)));
        }
        let Some(faults) = cluster.options.faults.as_ref().filter(|_| is_wanted) else {
            return Ok(None);
        };
        if members.len() < 2 || files.is_empty() {
            return Ok(None);
        }
        let deadline = cluster.now + faults.recovery_timeout * RECOVERY_PERIODS;
        cluster.queue.at(deadline, Event::LivenessCheck);

        let (id, file) = cluster.storage_random.pick(&files);
        let index = cluster.index_of(id);
        let absent = pick_absent_member(cluster, id);
        absent.into_iter().try_for_each(|absent| cluster.crash(cluster.index_of(absent)))?;
        *self = Self::Started(id, file);
        cluster.search = Some(Search { node: id, file, absent, progressed_at: cluster.now });
        cluster.nodes[index].disk.bad_bytes = BadBytes::from([(file, MISSING)]);
        // No write would cause another checkpoint, so the node must try again by itself.
        if cluster.storage_random.chance(250_000) {
            cluster.nodes[index].disk.deny_next_rewrites();
        }
        cluster.checker.on_corrupt_value_file(id);
        cluster.coverage.sometimes.hit(Point::RepairDrillStarted);
        cluster.deliver(id, Input::Storage(StorageInput::Corruption(CorruptFile { file })))?;
        Ok(Some(deadline))
    }

    /// Checks that the node of the drill no longer depends on the file that it has lost.
    pub(crate) fn check_repaired(self, cluster: &Cluster) -> Check {
        let Self::Started(id, file) = self else {
            return Ok(());
        };
        let node = &cluster.nodes[cluster.index_of(id)];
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

/// In half of the drills, a member that neither the cluster nor the repair of `node` needs.
fn pick_absent_member(cluster: &mut Cluster, node: NodeId) -> Option<NodeId> {
    let leader = cluster.leader()?.raft();
    let healthy = Vec::from_iter(cluster.healthy_members().map(|member| member.id));
    let is_dispensable = |absent: &NodeId| {
        let is_present = |voter| voter != *absent && healthy.contains(&voter);
        ![node, leader.id()].contains(absent) && leader.configuration().has_quorum(is_present)
    };
    let candidates = Vec::from_iter(healthy.iter().copied().filter(is_dispensable));
    let is_possible = healthy.len() > 2 && !candidates.is_empty();
    (is_possible && cluster.storage_random.chance(500_000))
        .then(|| cluster.storage_random.pick(&candidates))
}
