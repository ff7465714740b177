//! Chooses the store's capacity and its quota, and keeps out the nodes that cannot hold it.
//!
//! Every member holds the whole store, so the leader proposes the smallest of the voters'
//! capacities. A learner never lowers it, and is refused if its own is too small for the data.
//!
//! That is the limit on memory. The one on the disks follows the room that a quorum has for the
//! data, and the smallest disk of a running voter. The store therefore stops growing before the
//! disks are full. If a quorum is *exhausted* all the same, the leader accepts no puts at all, so
//! that the remaining space is left for deletes. One full disk stops only its own node.
//!
//! The quota is the smallest that any running voter was given. Until a follower has reported its
//! own to the present leader, it is assumed to have the store's.

use crate::state::State;
use crate::storage::{DiskCapacity, Storage};
use raft_kv_protocol::api::Write;
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::{Incarnation, NodeId, Term};
use raft_kv_protocol::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Beyond this many reports, those of nodes that are not members are forgotten.
const REPORTS_MAX: usize = 64;

/// A node's capacity may be below the cluster's by this fraction, because machines of one type
/// report slightly different amounts of memory.
const TOLERANCE_DIVISOR: u64 = 16;

/// A learner needs room for this fraction of the data on top, so that the store is not full as soon
/// as it votes.
const GROWTH_DIVISOR: u64 = 4;

/// Every change of the disk limit takes an entry. So that limit may be too high by this fraction of
/// its distance from the store's size, and off either way by this fraction of itself.
const DISTANCE_DIVISOR: u64 = 8;
const DISK_TOLERANCE_DIVISOR: u64 = 256;

/// How often a follower repeats its reports, and for how long the leader uses them.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_VALIDITY: Duration = Duration::from_secs(3);

/// A message about the capacity or the quota. Variant order is part of the wire format: only
/// append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaMessage {
    /// What a follower's disk can hold.
    Disk(DiskCapacity),
    /// The leader refuses a learner, whose capacity is below this one, which the data needs.
    Refused(u64),
    /// A follower's own quota in bytes.
    Quota(Option<u64>),
    /// The leader refuses a learner whose disk cannot hold this many bytes, which the data takes.
    RefusedDisk(u64),
    /// What the sender's memory can hold, if that has changed since its start.
    Memory(u64),
}

/// What a node knows about the limits of all nodes, including itself. All are in bytes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Quotas {
    reports: BTreeMap<NodeId, Report>,
    /// The term and time of this follower's last reports.
    sent: Option<(Term, Instant)>,
    /// If this node's memory has changed, when it has last told the members.
    memory_sent_at: Option<Instant>,
    refused: Option<(Limit, u64)>,
    /// Since when this node has led a quorum whose disks are exhausted.
    exhausted_at: Option<Instant>,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    incarnation: Incarnation,
    bytes: u64,
    /// What the node's disk can hold, and until when that is valid.
    disk: Option<(DiskCapacity, Instant)>,
    quota: Option<QuotaReport>,
}

/// The quota that a follower has reported to the leader of `term`.
#[derive(Clone, Copy, Debug)]
struct QuotaReport {
    bytes: Option<u64>,
    term: Term,
    valid_until: Instant,
}

impl Report {
    /// What the node has last said about its disk, however long ago.
    fn last_disk(&self) -> Option<DiskCapacity> {
        self.disk.map(|(disk, _)| disk)
    }

    /// The same, unless the node has been silent for so long that it may be gone.
    fn current_disk(&self, now: Instant) -> Option<DiskCapacity> {
        self.disk.filter(|(_, until)| now < *until).map(|(disk, _)| disk)
    }
}

fn is_too_small(bytes: u64, capacity: u64) -> bool {
    bytes < capacity - capacity / TOLERANCE_DIVISOR
}

impl Quotas {
    /// Records the capacity of `node` in bytes.
    pub(crate) fn record(
        &mut self,
        state: &State,
        node: NodeId,
        incarnation: Incarnation,
        bytes: u64,
    ) {
        let reports = &mut self.reports;
        if reports.len() >= REPORTS_MAX {
            let members = &state.raft.configuration().members;
            reports.retain(|node, _| *node == state.config.id || members.contains_key(node));
        }
        let new = Report { incarnation, bytes, disk: None, quota: None };
        let report = reports.entry(node).or_insert(new);
        if node == state.config.id && bytes != report.bytes {
            self.memory_sent_at = Some(Instant(0));
        }
        (report.incarnation, report.bytes) = (incarnation, bytes);
    }

    /// Records what this node's disk can hold.
    pub(crate) fn record_own_disk(&mut self, state: &State, disk: DiskCapacity) {
        let Some(own) = self.reports.get_mut(&state.config.id) else { return };
        // The leader has to know at once, because every put eats into the reserve.
        if own.last_disk().is_some_and(|before| before.is_exhausted != disk.is_exhausted) {
            self.sent = None;
        }
        own.disk = Some((disk, Instant::MAX));
        self.check_space(state);
    }

    pub(crate) fn refused(&self) -> Option<(Limit, u64)> {
        self.refused
    }

    /// Notes whether this node leads, and lacks a quorum of voters that are up and have free space.
    pub(crate) fn check_space(&mut self, state: &State) {
        let is_exhausted =
            |report: &Report| report.last_disk().is_some_and(|disk| disk.is_exhausted);
        let lacks_quorum = || {
            let configuration = state.raft.configuration();
            let is_up = |voter| voter == state.config.id || state.raft.inspect().is_up(voter);
            let has_space = |voter| !self.member_report(state, voter).is_some_and(is_exhausted);
            configuration.has_quorum(is_up)
                && !configuration.has_quorum(|voter| is_up(voter) && has_space(voter))
        };
        let is_out = state.is_leader() && self.reports.values().any(is_exhausted) && lacks_quorum();
        self.exhausted_at = is_out.then(|| self.exhausted_at.unwrap_or(state.now));
    }

    /// Whether the leader must accept no put.
    pub(crate) fn is_out_of_space(&self) -> bool {
        self.exhausted_at.is_some()
    }

    /// Whether puts should wait instead of being refused, because the nodes may still be deleting
    /// their undo history and their dead files. That ends before any of them waits for too long.
    pub(crate) fn awaits_space(&self, state: &State) -> bool {
        let timeout = state.config.timing.request_timeout * 2 / 5;
        self.exhausted_at.is_some_and(|since| state.now - since < timeout)
    }

    /// The message for all members about this node's memory, if one is due. Any of them may become
    /// the leader, and a hello has told them only what it was when their link began.
    pub(crate) fn poll_memory(&mut self, state: &State) -> Option<QuotaMessage> {
        let sent_at =
            self.memory_sent_at.as_mut().filter(|at| state.now - **at >= REPORT_INTERVAL)?;
        *sent_at = state.now;
        self.reports.get(&state.config.id).map(|own| QuotaMessage::Memory(own.bytes))
    }

    /// The messages for the leader that are due: about this node's disk, and about its quota.
    pub(crate) fn poll_reports(&mut self, state: &State) -> [Option<QuotaMessage>; 2] {
        let disk = self.reports.get(&state.config.id).and_then(Report::last_disk);
        // Comparing with the store's quota would not do: a node that lags has an outdated one.
        let quota = (!self.reports.is_empty()).then_some(state.config.quota_bytes);
        let reports = [disk.map(QuotaMessage::Disk), quota.map(QuotaMessage::Quota)];
        let term = state.raft.term();
        let now = state.now;
        let is_due = reports != [None; 2]
            && state.remote_leader().is_some()
            && self.sent.is_none_or(|(of, at)| of != term || now - at >= REPORT_INTERVAL);
        if !is_due {
            return [None; 2];
        }
        self.sent = Some((term, now));
        reports
    }

    pub(crate) fn on_message(&mut self, state: &State, from: NodeId, message: QuotaMessage) {
        match message {
            QuotaMessage::Disk(disk) => {
                if let Some(report) = self.reports.get_mut(&from) {
                    report.disk = Some((disk, state.now + REPORT_VALIDITY));
                }
                self.check_space(state);
            }
            QuotaMessage::Quota(bytes) => {
                if let Some(report) = self.reports.get_mut(&from) {
                    let term = state.raft.term();
                    let valid_until = state.now + REPORT_VALIDITY;
                    report.quota = Some(QuotaReport { bytes, term, valid_until });
                }
            }
            QuotaMessage::Memory(bytes) => {
                if let Some(report) = self.reports.get_mut(&from) {
                    report.bytes = bytes;
                }
            }
            QuotaMessage::Refused(bytes) => self.on_refusal(state, from, Limit::Memory, bytes),
            QuotaMessage::RefusedDisk(bytes) => self.on_refusal(state, from, Limit::Disk, bytes),
        }
    }

    fn on_refusal(&mut self, state: &State, from: NodeId, limit: Limit, needed_bytes: u64) {
        // The message may be meant for an earlier start with less memory or disk space.
        let own_bytes = self.reports.get(&state.config.id).and_then(|own| match limit {
            Limit::Disk => own.last_disk().map(|disk| disk.size),
            Limit::Memory | Limit::Quota => Some(own.bytes),
        });
        if state.raft.leader() == Some(from)
            && own_bytes.is_some_and(|bytes| is_too_small(bytes, needed_bytes))
        {
            self.refused = Some((limit, needed_bytes));
        }
    }

    /// A leader's answer to `node`, if it is a learner that is too small. The caller then ignores
    /// its message of `term`, so it gets neither data nor a vote.
    pub(crate) fn refusal(
        &self,
        state: &State,
        storage: &Storage,
        node: NodeId,
        term: Term,
    ) -> Option<QuotaMessage> {
        if state.raft.configuration().learners.contains_key(&node)
            && term <= state.raft.term()
            && state.is_current_leader()
            && let Some((bytes, capacity)) =
                self.reported_capacity(state, node).zip(state.store.memory_limit())
        {
            // The history counts, because the limit falls only once the learner is a voter.
            let taken_bytes = capacity - state.store.footprint().unused_bytes();
            let needed_bytes =
                capacity.min(taken_bytes.saturating_add(taken_bytes / GROWTH_DIVISOR));
            if is_too_small(bytes, needed_bytes) {
                return Some(QuotaMessage::Refused(needed_bytes));
            }
            // As a voter, it would lower the limit on the disks until the store is full.
            let used_bytes = state.store.footprint().used_bytes();
            let excess_bytes = used_bytes.saturating_sub(state.store.disk_limit()?);
            // Equal disks have unequal room, because each node sizes its reserve by its own files.
            let margin_bytes = excess_bytes.saturating_add(storage.counted_reserve_bytes());
            let bytes = storage.counted_bytes(state).saturating_sub(margin_bytes);
            let disk = self.reports.get(&node)?.last_disk()?;
            return is_too_small(disk.size, bytes).then_some(QuotaMessage::RefusedDisk(bytes));
        }
        None
    }

    /// The report of a member. A node that returns without its data is not that member yet.
    fn member_report(&self, state: &State, node: NodeId) -> Option<&Report> {
        let report = self.reports.get(&node)?;
        let admitted = state.raft.configuration().incarnation_of(node);
        [report.incarnation, Incarnation::UNKNOWN].contains(&admitted).then_some(report)
    }

    fn reported_capacity(&self, state: &State, node: NodeId) -> Option<u64> {
        self.member_report(state, node).map(|report| report.bytes)
    }

    /// The command that a leader should propose, if the store has the wrong limits.
    pub(crate) fn capacity_correction(&self, state: &State, storage: &Storage) -> Option<Write> {
        let disk = self.disk_limit(state, storage.counted_bytes(state))?;
        let memory = self.memory_limit(state)?;
        let is_right =
            state.store.memory_limit() == Some(memory) && state.store.disk_limit() == Some(disk);
        (!is_right).then_some(Write::SetLimits { memory, disk })
    }

    /// What the members' memory allows, if any has reported it.
    fn memory_limit(&self, state: &State) -> Option<u64> {
        let current = state.store.memory_limit();
        let configuration = state.raft.configuration();
        let is_confirmed =
            configuration.all_voters().any(|voter| self.reported_capacity(state, voter) >= current);
        let limit = |node: &NodeId| match (self.reported_capacity(state, *node), current) {
            (Some(bytes), Some(capacity))
                if !configuration.is_voter(*node)
                    || (is_confirmed && !is_too_small(bytes, capacity)) =>
            {
                Some(bytes.max(capacity))
            }
            // A member that has not reported may be the one with the least memory.
            (reported, _) => reported.or(current),
        };
        configuration.members.keys().filter_map(limit).min()
    }

    /// What the limit on the disks should be, if this node knows its own disk, on which the data
    /// takes `stored_bytes`. A voter that has not reported counts as one that allows the present
    /// limit.
    fn disk_limit(&self, state: &State, stored_bytes: u64) -> Option<u64> {
        let own = self.reports.get(&state.config.id)?.last_disk()?;
        let used_bytes = state.store.footprint().used_bytes();
        // Whatever is added may not compress at all.
        let limit_for =
            |room: u64| room.saturating_add(used_bytes).saturating_sub(stored_bytes).max(room / 16);
        let current = state.store.disk_limit();
        let assumed = current.unwrap_or(limit_for(own.available));
        let reported = |node| self.member_report(state, node)?.current_disk(state.now);
        let available = |node| reported(node).map_or(assumed, |disk| limit_for(disk.available));
        let configuration = state.raft.configuration();
        // A voter that is gone must not keep the limit low once the others have more space.
        let sizes = configuration.all_voters().filter_map(reported).map(|disk| disk.size);
        let smallest = sizes.min().map_or(assumed, limit_for);
        let bytes = configuration.quorum_value(available)?.min(smallest);
        let is_near = |limit: &u64| {
            // A limit that is left too low would never return to what it was.
            let distance = if *limit > bytes { limit.abs_diff(used_bytes) } else { 0 };
            limit.abs_diff(bytes)
                <= (distance / DISTANCE_DIVISOR).max(limit / DISK_TOLERANCE_DIVISOR)
        };
        current.filter(is_near).or(Some(bytes))
    }

    /// The command that a leader should propose, if the store has the wrong quota.
    pub(crate) fn quota_correction(&self, state: &State) -> Option<Write> {
        let bytes = self.smallest_quota(state);
        (bytes != state.store.quota()).then_some(Write::SetQuota { bytes })
    }

    fn smallest_quota(&self, state: &State) -> Option<u64> {
        let quota_of = |voter| match self.reports.get(&voter).and_then(|report| report.quota) {
            _ if voter == state.config.id => state.config.quota_bytes,
            Some(report) if report.term == state.raft.term() && state.now < report.valid_until => {
                report.bytes
            }
            _ => state.store.quota().filter(|_| state.raft.inspect().is_up(voter)),
        };
        state.raft.configuration().all_voters().filter_map(quota_of).min()
    }
}
