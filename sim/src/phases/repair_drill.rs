//! The repair drill: once the cluster has recovered, one member loses a value file for good, and
//! must replace it with the help of the others.
//!
//! The corruption of the fault phase heals when the faults end, because it may have hit the last
//! copy of a value. That alone would let a run pass in which no repair ever succeeds. Here every
//! other member has all values, so a repair has no excuse. It must also be prompt, even if one of
//! those members is down, or if the first attempt to rewrite the file finds no room.

use crate::checker::{Check, CheckFailure, Exemption, Property, ensure};
use crate::cluster::Sim;
use crate::cluster::stability::is_network_timely;
use crate::disk::{BadBytes, MISSING};
use crate::faults::Command;
use crate::node::Node;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Input, Replica};
use raft_kv_store::values::CorruptFile;

/// The repair may take this many recovery periods, because a batch may have a single value.
const RECOVERY_PERIODS: u32 = 4;

/// Until it has every value, some member must read one for it within this many election timeouts.
const IDLE_TIMEOUTS: u32 = 3;

/// The state of a run's repair drill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RepairDrill {
    NotStarted,
    /// This node has lost the value file with this number.
    Started(NodeId, u64),
    /// The same, while it still lacks some of the values.
    Searching(Search),
    /// The run has no drill.
    Skipped,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Search {
    node: NodeId,
    file: u64,
    /// The member that is down meanwhile.
    absent: Option<NodeId>,
    /// When the search has begun, or a member has last read values for it.
    progressed_at: Instant,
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
        let absent = self.pick_absent_member(id);
        absent.into_iter().try_for_each(|absent| self.crash(self.index_of(absent)))?;
        self.repair_drill =
            RepairDrill::Searching(Search { node: id, file, absent, progressed_at: self.now });
        self.nodes[index].disk.bad_bytes = BadBytes::from([(file, MISSING)]);
        // No write would cause another checkpoint, so the node must try again by itself.
        if self.storage_random.chance(250_000) {
            self.nodes[index].disk.deny_next_rewrites();
        }
        self.checker.on_corrupt_value_file(id);
        self.coverage.sometimes.hit(Point::RepairDrillStarted);
        self.deliver(id, Input::Storage(StorageInput::Corruption(CorruptFile { file })))?;
        Ok(true)
    }

    /// In half of the drills, a member that neither the cluster nor the repair of `node` needs.
    fn pick_absent_member(&mut self, node: NodeId) -> Option<NodeId> {
        let leader = self.leader()?.raft();
        let healthy = Vec::from_iter(self.healthy_members().map(|member| member.id));
        let is_dispensable = |absent: &NodeId| {
            let is_present = |voter| voter != *absent && healthy.contains(&voter);
            ![node, leader.id()].contains(absent) && leader.configuration().has_quorum(is_present)
        };
        let candidates = Vec::from_iter(healthy.iter().copied().filter(is_dispensable));
        let is_possible = healthy.len() > 2 && !candidates.is_empty();
        (is_possible && self.storage_random.chance(500_000))
            .then(|| self.storage_random.pick(&candidates))
    }

    /// Notes that a member has read values for a repair.
    pub(super) fn on_values_copied(&mut self) {
        if let RepairDrill::Searching(search) = &mut self.repair_drill {
            search.progressed_at = self.now;
        }
    }

    /// Checks that the search of the drill does not stand still, and starts the absent member again
    /// once that has ended.
    pub(super) fn check_repair_progress(&mut self) -> Check {
        let RepairDrill::Searching(Search { node, file, absent, progressed_at }) =
            self.repair_drill
        else {
            return Ok(());
        };
        let searcher = &self.nodes[self.index_of(node)];
        let lacks_values = |replica: &Replica| {
            replica.store().values().corrupt_files().any(|corrupt| corrupt == (file, false))
        };
        if searcher.waiting() == 0 && !searcher.replica().is_some_and(lacks_values) {
            self.repair_drill = RepairDrill::Started(node, file);
            if let Some(absent) = absent {
                self.coverage.sometimes.hit(Point::RepairedBesideDeadMember);
                self.queue.at(self.now, Event::Command(Box::new(Command::Restart(absent))));
            }
            return Ok(());
        }
        let idle_max = self.options.timing.election_timeout_max * IDLE_TIMEOUTS;
        let is_late = self.now - progressed_at > idle_max;
        let is_excused =
            is_late && Exemption::SlowNetwork.applies_if(!is_network_timely(&self.options));
        ensure(!is_late || is_excused, Property::ValueFiles, || {
            format!(
                "the repair of value file {file} at node {node} has stood still since \
                 {progressed_at} s, although others have its values"
            )
        })
    }

    /// Checks that the node of the drill no longer depends on the file that it has lost.
    pub(super) fn check_repaired(&self) -> Check {
        let (RepairDrill::Started(id, file)
        | RepairDrill::Searching(Search { node: id, file, .. })) = self.repair_drill
        else {
            return Ok(());
        };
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
