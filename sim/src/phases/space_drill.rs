//! The space drill: once the cluster has recovered, its nodes move to small disks, and a client
//! fills those. Writes must resume once enough has been deleted, or the disks have grown.
//!
//! The shortages of the fault phase end with the faults, so they would let a run pass in which a
//! full cluster can never free anything. Here [every byte counts](crate::volumes).

use crate::checker::{Check, CheckFailure, Property, ensure};
use crate::cluster::Sim;
use crate::cluster::checkpoints::unwanted;
use crate::network::{Flight, Packet};
use crate::node::Node;
use crate::options::ROOMY_BYTES;
use crate::queue::Event;
use crate::sometimes::Point;
use crate::undo::Shortage;
use crate::volumes::{FileSystem, Volumes};
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::api::{
    Caller, Condition, Delete, KeyRange, Op, Txn, WatchEvent, WatchResponse, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::storage::{DiskSpace, StorageInput};
use raft_kv_replica::{Input, PeerBody, Replica};
use raft_kv_store::Store;

const PREFIX: &str = "space/";

/// The length of a value, which does not compress.
const VALUE_BYTES: usize = 2 << 10;

/// The most that its key counts for in the journal, where a block may have a single record.
const KEY_BYTES: u64 = 256;

/// The disks have room for about this many values, in addition to the earlier data and the log.
const VALUES: u64 = 64;

/// A real segment has room for many requests, so a measurement counts at least this for one.
const SEGMENT_BYTES_MIN: u64 = 16 << 10;

/// How many updates a full store must accept. Their dead values exceed all its free space.
const UPDATES: u64 = 48;

/// The state of a run's space drill.
#[derive(Clone, Debug)]
pub(super) enum SpaceDrill {
    NotStarted,
    Running(Drill),
    /// It has ended, or the run has none.
    Over,
}

impl SpaceDrill {
    pub(super) fn is_running(&self) -> bool {
        matches!(self, Self::Running(_))
    }
}

#[derive(Clone, Debug)]
pub(super) struct Drill {
    phase: Phase,
    /// How many keys the client has created.
    keys: u64,
    has_deleted: bool,
    /// The client's current write, and the revision that it follows.
    pending: Option<(Write, Revision)>,
    /// By when that must take effect.
    deadline: Instant,
    /// When the client may send it again.
    retry_at: Instant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The client adds keys until the store is full.
    Filling,
    /// It overwrites this many more of them.
    Updating(u64),
    /// Another program has taken all free space, and the client tries this many more overwrites.
    Insisting(u64),
    /// It deletes this key and some below it, perhaps on disks with no free space.
    Deleting(u64),
    /// It adds a key.
    Resuming,
    /// It deletes all its keys, on large disks, and waits until the watches have delivered that.
    CleaningUp,
}

impl Node {
    /// Measures the node's file systems, if their space is counted.
    pub(super) fn measure_volumes(&mut self) -> Option<DiskSpace> {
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

impl Sim {
    /// Starts the drill in a converged cluster, if it is due. Returns whether it is running.
    pub(super) fn holds_space_drill(&mut self) -> Result<bool, CheckFailure> {
        if !matches!(self.space_drill, SpaceDrill::NotStarted) {
            return Ok(self.space_drill.is_running());
        }
        self.space_drill = SpaceDrill::Over;
        let is_wanted =
            self.options.storage.as_ref().is_some_and(|storage| storage.has_space_drill);
        let store = self.leader().map(|leader| leader.store()).filter(|_| is_wanted);
        // The reports of a node that has just failed for good can keep the earlier limits in place.
        let is_unlimited = |store: &&Store| {
            store.smaller_limit() > Some(8 * ROOMY_BYTES)
                && store.quota().is_none()
                && store.alarms().next().is_none()
        };
        let Some(store) = store.filter(is_unlimited) else {
            return Ok(false);
        };
        let data_bytes =
            2 * store.footprint().total_bytes() + VALUES * (VALUE_BYTES as u64 + KEY_BYTES);
        // A disk must hold what a restart needs, with room for the checkpoint that frees that. All
        // have the same size, because the limit would not protect a smaller one.
        let needed =
            self.healthy_members().map(|node| node.disk.held_bytes(None, Revision(u64::MAX)));
        let store_bytes = (data_bytes * 7 / 4).max(needed.max().unwrap_or(0) + data_bytes / 2);
        let segment_bytes = self.options.disk.segment_bytes.max(SEGMENT_BYTES_MIN);
        self.lose_reports_about_limits();
        let has_two_disks = self.storage_random.chance(400_000);
        self.coverage.sometimes.hit_if(has_two_disks, Point::SpaceDrillWithTwoDisks);
        for id in self.drilled_nodes() {
            let index = self.index_of(id);
            let node = &mut self.nodes[index];
            let log_bytes = node.disk.live_log_bytes() + 6 * segment_bytes;
            let total_bytes = store_bytes + if has_two_disks { 0 } else { log_bytes };
            let log = has_two_disks.then(|| FileSystem::new(log_bytes));
            node.volumes = Some(Volumes::new(FileSystem::new(total_bytes), log, segment_bytes));
            if let Some((_, undo)) = &mut node.undo {
                undo.shortage = Shortage::ForUndo;
                undo.room_bytes = 0;
            }
        }
        self.space_drill = SpaceDrill::Running(Drill {
            phase: Phase::Filling,
            keys: 0,
            has_deleted: false,
            pending: None,
            deadline: Instant::MAX,
            retry_at: self.now,
        });
        self.on_space_drill_step().map(|()| true)
    }

    /// Drops the reports that are still in flight. One that the fault phase has delayed would lower
    /// the limit until the next arrives, and the drill would take the store for full too early.
    fn lose_reports_about_limits(&mut self) {
        let is_report = |flight: &&Flight| match &flight.packet {
            Packet::Peer(envelope) => matches!(envelope.body, PeerBody::Quota(_)),
            Packet::Request { .. } | Packet::Response { .. } => false,
        };
        let ids = Vec::from_iter(self.queue.flights().filter(is_report).map(|flight| flight.id));
        for id in ids {
            self.queue.take_flight(id);
        }
    }

    fn drilled_nodes(&self) -> Vec<NodeId> {
        self.healthy_members().map(|member| member.id).collect()
    }

    /// Measures all disks, and lets the client go on if the cluster has settled.
    pub(super) fn on_space_drill_step(&mut self) -> Check {
        let SpaceDrill::Running(mut drill) = self.space_drill.clone() else { return Ok(()) };
        for index in 0..self.nodes.len() {
            self.report_volumes(index)?;
        }
        if matches!(drill.phase, Phase::Filling | Phase::Updating(_)) {
            self.enlarge_outvoted_disks();
        }
        if matches!(drill.phase, Phase::Insisting(_)) {
            self.enlarge_disks_left_behind(drill.deadline);
        }
        ensure(self.now < drill.deadline, Property::Liveness, || self.describe_drill(&drill))?;

        if let Some(leader) = self.leader().filter(|_| self.has_converged()) {
            let id = leader.raft().id();
            let revision = leader.store().revision();
            let is_full = leader.store().is_full();
            let may_fail = matches!(drill.phase, Phase::Insisting(_));
            let is_done = if may_fail {
                self.checker.unanswered(id).is_none()
            } else if drill.phase == Phase::CleaningUp && self.has_lagging_watch() {
                false
            } else {
                drill.pending.as_ref().is_none_or(|(_, before)| revision > *before)
            };
            // If the keys of the other clients take much, the deletes may not have been enough. The
            // store is then rightly full, since its files have nothing that could be freed.
            let files_bytes = self.nodes[self.index_of(id)]
                .volumes
                .as_ref()
                .map(|volumes| volumes.space().store_bytes);
            let has_nothing_to_free = files_bytes <= Some(leader.store_status().stored_bytes);
            let ends_if_full = drill.phase == Phase::Filling
                || (drill.phase == Phase::Resuming && has_nothing_to_free && drill.has_deleted);
            if is_done || (is_full && ends_if_full) {
                drill.keys +=
                    u64::from(is_done && drill.pending.is_some() && drill.phase == Phase::Filling);
                let Some(write) = self.next_write(&mut drill, is_full)? else {
                    self.space_drill = SpaceDrill::Over;
                    self.lags.clear();
                    self.begin_recovery_period();
                    return Ok(());
                };
                let faults = self.options.faults.as_ref().expect("a drill follows the faults");
                drill.pending = Some((write, revision));
                drill.deadline = self.now + faults.recovery_timeout;
                drill.retry_at = self.now;
            }
            if let Some((write, _)) = drill.pending.as_ref().filter(|_| self.now >= drill.retry_at)
                && self.checker.unanswered(id).is_none()
            {
                drill.retry_at = self.now + self.options.timing.election_timeout_max;
                self.call_directly(id, Caller::Node, write.clone().into())?;
            }
        }
        self.space_drill = SpaceDrill::Running(drill);
        self.queue.at(self.now + self.options.timing.heartbeat_interval, Event::SpaceDrill);
        Ok(())
    }

    fn has_lagging_watch(&self) -> bool {
        self.nodes.iter().any(|node| node.is_up() && !self.checker.have_watches_caught_up(node.id))
    }

    /// Gives the last phase more time whenever a watch delivers changes. A watch with a window of
    /// one change needs several recovery periods for all those of the drill.
    pub(super) fn extend_space_drill(&mut self, response: &WatchResponse) {
        if let SpaceDrill::Running(drill) = &mut self.space_drill
            && let Some(faults) = &self.options.faults
            && drill.phase == Phase::CleaningUp
            && matches!(response.event, WatchEvent::Changes { .. })
        {
            drill.deadline = self.now + faults.recovery_timeout;
        }
    }

    /// Acts as the operator of a node that is full because it needs a far larger reserve than a
    /// majority does, as it may with journal blocks of one record.
    ///
    /// The limit follows the room of a majority, so such a node rightly stops. On a real cluster,
    /// its small disk would bound the limit as well. But these nodes have seen larger disks, and
    /// take the small ones for a passing shortage.
    fn enlarge_outvoted_disks(&mut self) {
        let reserve_of = |node: &Node| Some(node.volumes.as_ref()?.space().reserve_bytes);
        let mut reserves = Vec::from_iter(self.nodes.iter().filter_map(reserve_of));
        reserves.order();
        let Some(&usual_bytes) = reserves.get(reserves.len() / 2) else { return };
        for node in &mut self.nodes {
            let is_full = node.replica().is_some_and(|replica| replica.full_disk().is_some());
            let excess_bytes = reserve_of(node).unwrap_or(0).saturating_sub(usual_bytes);
            if let Some(volumes) = &mut node.volumes
                && is_full
                && excess_bytes > volumes.data.total_bytes / 16
            {
                volumes.data.total_bytes *= 2;
            }
        }
    }

    /// Acts as the operator of a node without which the majority has accepted a put, once half of
    /// the time until the `deadline` has passed.
    ///
    /// Such a node rightly stops if it lacks a quarter of its reserve. It may never get that space
    /// by itself, because the reserve must grow after a leader's snapshot has brought longer files
    /// (seed 138122823).
    fn enlarge_disks_left_behind(&mut self, deadline: Instant) {
        let faults = self.options.faults.as_ref().expect("a drill follows the faults");
        let Some(committed) = self.leader().map(Replica::applied_index) else { return };
        if self.now + faults.recovery_timeout / 2 < deadline {
            return;
        }
        for node in &mut self.nodes {
            let is_left_behind = node.replica().is_some_and(|replica| {
                replica.full_disk().is_some() && replica.applied_index() < committed
            });
            if let Some(volumes) = &mut node.volumes
                && is_left_behind
                && volumes.checkpoint_room() < node.checkpoints.reserve_bytes / 4 * 3
            {
                volumes.data.total_bytes *= 2;
            }
        }
    }

    /// Gives a node a measurement of its disks, and tells it whether its log is full.
    fn report_volumes(&mut self, index: usize) -> Check {
        let node = &mut self.nodes[index];
        let Some(space) = node.measure_volumes() else { return Ok(()) };
        let is_full = node.volumes.as_ref().is_some_and(Volumes::is_log_full);
        let id = node.id;
        if std::mem::replace(&mut node.disk_is_full, is_full) != is_full && node.is_up() {
            self.deliver(id, Input::DiskFull(is_full))?;
        }
        if self.nodes[index].is_up() {
            self.deliver(id, StorageInput::Space(space).into())?;
        }
        Ok(())
    }

    /// The client's next write, after its last one has taken effect. Returns `None` at the end.
    fn next_write(
        &mut self,
        drill: &mut Drill,
        is_full: bool,
    ) -> Result<Option<Write>, CheckFailure> {
        drill.phase = match drill.phase {
            Phase::Filling if !is_full => Phase::Filling,
            Phase::Filling => {
                ensure(drill.keys >= VALUES, Property::Bounds, || {
                    format!(
                        "the store is full with only {} values;{}",
                        drill.keys,
                        self.describe_volumes()
                    )
                })?;
                Phase::Updating(UPDATES)
            }
            Phase::Updating(1) => self.choose_relief(drill.keys),
            Phase::Updating(count) => Phase::Updating(count - 1),
            Phase::Insisting(1) => Phase::Deleting(drill.keys - 1),
            Phase::Insisting(count) => Phase::Insisting(count - 1),
            Phase::Deleting(key) => {
                (0..key).rfind(is_deleted).map_or(Phase::Resuming, Phase::Deleting)
            }
            Phase::Resuming => {
                for node in &mut self.nodes {
                    node.volumes = None;
                    node.disk.set_free_bytes(None);
                    if std::mem::take(&mut node.disk_is_full) && node.is_up() {
                        node.receive(Input::DiskFull(false));
                    }
                }
                Phase::CleaningUp
            }
            Phase::CleaningUp => return Ok(None),
        };
        drill.has_deleted |= matches!(drill.phase, Phase::Deleting(_));
        let key = |number: u64| Bytes::from(format!("{PREFIX}{number}"));
        let random = &mut self.storage_random;
        let value = Bytes::from(Vec::from_iter((0..VALUE_BYTES).map(|_| random.below(256) as u8)));
        Ok(Some(match drill.phase {
            Phase::Filling | Phase::Resuming => Write::set(key(drill.keys), value, Condition::Any),
            Phase::Updating(_) | Phase::Insisting(_) => {
                Write::set(key(random.below(drill.keys)), value, Condition::Any)
            }
            Phase::Deleting(number) => Write::delete(key(number), Condition::Any),
            Phase::CleaningUp => Write::Txn(Txn::from(Op::Delete(Delete {
                keys: KeyRange::Prefix(PREFIX.into()),
                previous: false,
            }))),
        }))
    }

    /// Lets another program take the free space in most runs. The operator then either deletes some
    /// of the `keys`, which leaves no file wholly dead, or enlarges the disks.
    fn choose_relief(&mut self, keys: u64) -> Phase {
        let is_filled = self.storage_random.chance(700_000);
        let deletes = self.storage_random.chance(700_000);
        for volumes in self.nodes.iter_mut().filter_map(|node| node.volumes.as_mut()) {
            if is_filled {
                volumes.fill();
            }
            if !deletes {
                volumes.data.total_bytes *= 2;
            }
        }
        self.coverage.sometimes.hit_if(is_filled && deletes, Point::DeletedFromExhaustedDisks);
        self.coverage.sometimes.hit_if(!deletes, Point::DisksEnlarged);
        match (deletes, is_filled) {
            (true, true) => Phase::Insisting(UPDATES / 4),
            (true, false) => Phase::Deleting(keys - 1),
            (false, _) => Phase::Resuming,
        }
    }

    fn describe_drill(&self, drill: &Drill) -> String {
        let expected = match drill.phase {
            Phase::Filling => "a put fails although the store is not full",
            Phase::Updating(_) => "an update that does not grow the full store fails",
            Phase::Insisting(_) => "a put on full disks is never answered",
            Phase::Deleting(_) => "a delete fails on full disks",
            Phase::CleaningUp => "a delete fails, or a watch does not deliver it",
            Phase::Resuming => "writes do not resume although there is space again",
        };
        let stored_bytes = self.leader().map(|leader| leader.store_status().stored_bytes);
        let volumes = self.describe_volumes();
        format!(
            "{expected}; the data counts for {stored_bytes:?};{volumes}{}",
            self.describe_nodes()
        )
    }

    fn describe_volumes(&self) -> String {
        let describe = |node: &Node| {
            let space = node.volumes.as_ref()?.space();
            let store = node.replica().map(Replica::store_status);
            Some(format!(" node {} has {space:?} and {store:?};", node.id))
        };
        self.nodes.iter().filter_map(describe).collect()
    }
}

/// Three keys of seven are deleted. That is enough by the rule of four fifths, and too few for a
/// file to be rewritten on a disk that has room.
fn is_deleted(key: &u64) -> bool {
    key % 7 % 2 == 1
}
