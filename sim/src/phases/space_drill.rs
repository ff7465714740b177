//! The space drill: once the cluster has recovered, its nodes move to small disks, and a client
//! fills those. Writes must resume once enough has been deleted, or the disks have grown.
//!
//! The shortages of the fault phase end with the faults, so they would let a run pass in which a
//! full cluster can never free anything. Here [every byte counts](crate::volumes).

use crate::checker::{Check, CheckFailure, Property, ensure};
use crate::cluster::Cluster;
use crate::network::{Flight, Packet};
use crate::node::Node;
use crate::options::ROOMY_BYTES;
use crate::queue::Event;
use crate::sometimes::Point;
use crate::undo::Shortage;
use crate::volumes::{FileSystem, Volumes};
use raft_kv_protocol::api::{Caller, Condition, Delete, KeyRange, Op, Txn, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::storage::StorageInput;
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
pub(crate) enum SpaceDrill {
    NotStarted,
    Running(Drill),
    /// It has ended, or the run has none.
    Over,
}

#[derive(Clone, Debug)]
pub(crate) struct Drill {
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

impl Drill {
    /// Gives the last phase more time whenever a watch delivers changes. A watch with a window of
    /// one change needs several recovery periods for all those of the drill.
    fn extend(&mut self, cluster: &Cluster) {
        if let Some(delivered_at) = cluster.changes_delivered_at
            && let Some(faults) = &cluster.options.faults
            && self.phase == Phase::CleaningUp
        {
            self.deadline = delivered_at + faults.recovery_timeout;
        }
    }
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

impl SpaceDrill {
    pub(crate) fn is_running(&self) -> bool {
        matches!(self, Self::Running(_))
    }

    /// Starts the drill in a converged cluster, if it is due. Returns whether it is running.
    pub(crate) fn holds(&mut self, cluster: &mut Cluster) -> Result<bool, CheckFailure> {
        if !matches!(self, Self::NotStarted) {
            return Ok(self.is_running());
        }
        *self = Self::Over;
        let is_wanted =
            cluster.options.storage.as_ref().is_some_and(|storage| storage.has_space_drill);
        let store = cluster.leader().map(|leader| leader.store()).filter(|_| is_wanted);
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
            cluster.healthy_members().map(|node| node.disk.held_bytes(None, Revision(u64::MAX)));
        let store_bytes = (data_bytes * 7 / 4).max(needed.max().unwrap_or(0) + data_bytes / 2);
        let segment_bytes = cluster.options.disk.segment_bytes.max(SEGMENT_BYTES_MIN);
        lose_reports_about_limits(cluster);
        let has_two_disks = cluster.storage_random.chance(400_000);
        cluster.coverage.sometimes.hit_if(has_two_disks, Point::SpaceDrillWithTwoDisks);
        for id in drilled_nodes(cluster) {
            let index = cluster.index_of(id);
            let node = &mut cluster.nodes[index];
            let log_bytes = node.disk.live_log_bytes() + 6 * segment_bytes;
            let total_bytes = store_bytes + if has_two_disks { 0 } else { log_bytes };
            let log = has_two_disks.then(|| FileSystem::new(log_bytes));
            node.volumes = Some(Volumes::new(FileSystem::new(total_bytes), log, segment_bytes));
            if let Some((_, undo)) = &mut node.undo {
                undo.shortage = Shortage::ForUndo;
                undo.room_bytes = 0;
            }
        }
        *self = Self::Running(Drill {
            phase: Phase::Filling,
            keys: 0,
            has_deleted: false,
            pending: None,
            deadline: Instant::MAX,
            retry_at: cluster.now,
        });
        self.step(cluster)?;
        Ok(true)
    }

    /// Measures all disks, and lets the client go on if the cluster has settled. Returns whether
    /// the drill has just ended.
    pub(crate) fn step(&mut self, cluster: &mut Cluster) -> Result<bool, CheckFailure> {
        let Self::Running(mut drill) = self.clone() else { return Ok(false) };
        drill.extend(cluster);
        for index in 0..cluster.nodes.len() {
            report_volumes(cluster, index)?;
        }
        if matches!(drill.phase, Phase::Filling | Phase::Updating(_)) {
            enlarge_outvoted_disks(cluster);
        }
        if matches!(drill.phase, Phase::Insisting(_)) {
            enlarge_disks_left_behind(cluster, drill.deadline);
        }
        ensure(cluster.now < drill.deadline, Property::Liveness, || {
            describe_drill(cluster, &drill)
        })?;

        if let Some(leader) = cluster.leader().filter(|_| cluster.has_converged()) {
            let id = leader.raft().id();
            let revision = leader.store().revision();
            let is_full = leader.store().is_full();
            let may_fail = matches!(drill.phase, Phase::Insisting(_));
            let is_done = if may_fail {
                cluster.checker.unanswered(id).is_none()
            } else if drill.phase == Phase::CleaningUp && has_lagging_watch(cluster) {
                false
            } else {
                drill.pending.as_ref().is_none_or(|(_, before)| revision > *before)
            };
            // If the keys of the other clients take much, the deletes may not have been enough. The
            // store is then rightly full, since its files have nothing that could be freed.
            let files_bytes = cluster.nodes[cluster.index_of(id)]
                .volumes
                .as_ref()
                .map(|volumes| volumes.space().store_bytes);
            let has_nothing_to_free = files_bytes <= Some(leader.store_status().stored_bytes);
            let ends_if_full = drill.phase == Phase::Filling
                || (drill.phase == Phase::Resuming && has_nothing_to_free && drill.has_deleted);
            if is_done || (is_full && ends_if_full) {
                drill.keys +=
                    u64::from(is_done && drill.pending.is_some() && drill.phase == Phase::Filling);
                let Some(write) = next_write(cluster, &mut drill, is_full)? else {
                    *self = Self::Over;
                    return Ok(true);
                };
                let faults = cluster.options.faults.as_ref().expect("a drill follows the faults");
                drill.pending = Some((write, revision));
                drill.deadline = cluster.now + faults.recovery_timeout;
                drill.retry_at = cluster.now;
            }
            if let Some((write, _)) =
                drill.pending.as_ref().filter(|_| cluster.now >= drill.retry_at)
                && cluster.checker.unanswered(id).is_none()
            {
                drill.retry_at = cluster.now + cluster.options.timing.election_timeout_max;
                cluster.call_directly(id, Caller::Node, write.clone().into())?;
            }
        }
        *self = Self::Running(drill);
        cluster
            .queue
            .at(cluster.now + cluster.options.timing.heartbeat_interval, Event::SpaceDrill);
        // Only the changes that are delivered between two steps extend the drill.
        cluster.changes_delivered_at = None;
        Ok(false)
    }
}

/// Drops the reports that are still in flight. One that the fault phase has delayed would lower
/// the limit until the next arrives, and the drill would take the store for full too early.
fn lose_reports_about_limits(cluster: &mut Cluster) {
    let is_report = |flight: &&Flight| match &flight.packet {
        Packet::Peer(envelope) => matches!(envelope.body, PeerBody::Quota(_)),
        Packet::Request { .. } | Packet::Response { .. } => false,
    };
    let ids = Vec::from_iter(cluster.queue.flights().filter(is_report).map(|flight| flight.id));
    for id in ids {
        cluster.queue.take_flight(id);
    }
}

fn drilled_nodes(cluster: &Cluster) -> Vec<NodeId> {
    cluster.healthy_members().map(|member| member.id).collect()
}

fn has_lagging_watch(cluster: &Cluster) -> bool {
    cluster
        .nodes
        .iter()
        .any(|node| node.is_up() && !cluster.checker.have_watches_caught_up(node.id))
}

/// Acts as the operator of a node that is full because it needs a far larger reserve than a
/// majority does, as it may with journal blocks of one record.
///
/// The limit follows the room of a majority, so such a node rightly stops. On a real cluster,
/// its small disk would bound the limit as well. But these nodes have seen larger disks, and
/// take the small ones for a passing shortage.
fn enlarge_outvoted_disks(cluster: &mut Cluster) {
    let reserve_of = |node: &Node| Some(node.volumes.as_ref()?.space().reserve_bytes);
    let mut reserves = Vec::from_iter(cluster.nodes.iter().filter_map(reserve_of));
    reserves.order();
    let Some(&usual_bytes) = reserves.get(reserves.len() / 2) else { return };
    for node in &mut cluster.nodes {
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
fn enlarge_disks_left_behind(cluster: &mut Cluster, deadline: Instant) {
    let faults = cluster.options.faults.as_ref().expect("a drill follows the faults");
    let Some(committed) = cluster.leader().map(Replica::applied_index) else { return };
    if cluster.now + faults.recovery_timeout / 2 < deadline {
        return;
    }
    for node in &mut cluster.nodes {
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
fn report_volumes(cluster: &mut Cluster, index: usize) -> Check {
    let node = &mut cluster.nodes[index];
    let Some(space) = node.measure_volumes() else { return Ok(()) };
    let is_full = node.volumes.as_ref().is_some_and(Volumes::is_log_full);
    let id = node.id;
    if std::mem::replace(&mut node.disk_is_full, is_full) != is_full && node.is_up() {
        cluster.deliver(id, Input::DiskFull(is_full))?;
    }
    if cluster.nodes[index].is_up() {
        cluster.deliver(id, StorageInput::Space(space).into())?;
    }
    Ok(())
}

/// The client's next write, after its last one has taken effect. Returns `None` at the end.
fn next_write(
    cluster: &mut Cluster,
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
                    describe_volumes(cluster)
                )
            })?;
            Phase::Updating(UPDATES)
        }
        Phase::Updating(1) => choose_relief(cluster, drill.keys),
        Phase::Updating(count) => Phase::Updating(count - 1),
        Phase::Insisting(1) => Phase::Deleting(drill.keys - 1),
        Phase::Insisting(count) => Phase::Insisting(count - 1),
        Phase::Deleting(key) => (0..key).rfind(is_deleted).map_or(Phase::Resuming, Phase::Deleting),
        Phase::Resuming => {
            for node in &mut cluster.nodes {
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
    let random = &mut cluster.storage_random;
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
fn choose_relief(cluster: &mut Cluster, keys: u64) -> Phase {
    let is_filled = cluster.storage_random.chance(700_000);
    let deletes = cluster.storage_random.chance(700_000);
    for volumes in cluster.nodes.iter_mut().filter_map(|node| node.volumes.as_mut()) {
        if is_filled {
            volumes.fill();
        }
        if !deletes {
            volumes.data.total_bytes *= 2;
        }
    }
    cluster.coverage.sometimes.hit_if(is_filled && deletes, Point::DeletedFromExhaustedDisks);
    cluster.coverage.sometimes.hit_if(!deletes, Point::DisksEnlarged);
    match (deletes, is_filled) {
        (true, true) => Phase::Insisting(UPDATES / 4),
        (true, false) => Phase::Deleting(keys - 1),
        (false, _) => Phase::Resuming,
    }
}

fn describe_drill(cluster: &Cluster, drill: &Drill) -> String {
    let expected = match drill.phase {
        Phase::Filling => "a put fails although the store is not full",
        Phase::Updating(_) => "an update that does not grow the full store fails",
        Phase::Insisting(_) => "a put on full disks is never answered",
        Phase::Deleting(_) => "a delete fails on full disks",
        Phase::CleaningUp => "a delete fails, or a watch does not deliver it",
        Phase::Resuming => "writes do not resume although there is space again",
    };
    let stored_bytes = cluster.leader().map(|leader| leader.store_status().stored_bytes);
    let volumes = describe_volumes(cluster);
    format!(
        "{expected}; the data counts for {stored_bytes:?};{volumes}{}",
        cluster.describe_nodes()
    )
}

fn describe_volumes(cluster: &Cluster) -> String {
    let describe = |node: &Node| {
        let space = node.volumes.as_ref()?.space();
        let store = node.replica().map(Replica::store_status);
        Some(format!(" node {} has {space:?} and {store:?};", node.id))
    };
    cluster.nodes.iter().filter_map(describe).collect()
}

/// Three keys of seven are deleted. That is enough by the rule of four fifths, and too few for a
/// file to be rewritten on a disk that has room.
fn is_deleted(key: &u64) -> bool {
    key % 7 % 2 == 1
}
