//! Chooses the store's capacity and its quota, and keeps out the nodes that cannot hold it.
//!
//! Every member holds the whole store, so the leader proposes the smallest of the voters'
//! capacities. A learner never lowers it, and is refused if its own is smaller.
//!
//! That is the limit on memory. The one on the disks follows the smallest disk of a running voter,
//! and the free space that a quorum has. The store therefore fills up before the disks do, and can
//! still log deletes. One full disk stops only its own node.
//!
//! The quota is the smallest that any running voter was given. A follower reports its own for as
//! long as that differs from the store's, so one that reports nothing has the present quota.

use crate::api::Write;
use crate::id::{Incarnation, NodeId, Term};
use crate::replica::state::State;
use crate::replica::storage::DiskCapacity;
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Beyond this many reports, those of nodes that are not members are forgotten.
const REPORTS_MAX: usize = 64;

/// A node's capacity may be below the cluster's by this fraction, because machines of one type
/// report slightly different amounts of memory.
const TOLERANCE_DIVISOR: u64 = 16;

/// The limit on the disks may differ from what they allow by this fraction, because every change
/// takes an entry.
const DISK_TOLERANCE_DIVISOR: u64 = 32;

/// How often a follower repeats its reports, and for how long the leader uses them.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
const REPORT_VALIDITY: Duration = Duration::from_secs(3);

/// A message about the capacity or the quota. Variant order is part of the wire format: only
/// append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaMessage {
    /// What a follower's disk can hold.
    Disk(DiskCapacity),
    /// The leader refuses a learner, whose capacity is below this one of the cluster.
    Refused(u64),
    /// A follower's own quota in bytes, which is not that of the store.
    Quota(Option<u64>),
    /// The leader refuses a learner whose disk cannot hold this many bytes, which the keys take.
    RefusedDisk(u64),
}

/// What a node knows about the limits of all nodes, including itself. All are in bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas {
    reports: BTreeMap<NodeId, Report>,
    /// The term and time of this follower's last reports.
    sent: Option<(Term, Instant)>,
    refused: Option<u64>,
    own_quota: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    incarnation: Incarnation,
    bytes: u64,
    /// What the node's disk can hold, and until when that is valid.
    disk: Option<(DiskCapacity, Instant)>,
    /// The quota that a follower has reported, and until when that is valid.
    quota: Option<(Option<u64>, Instant)>,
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
    pub(super) fn record(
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
        (report.incarnation, report.bytes) = (incarnation, bytes);
    }

    pub(super) fn set_own_quota(&mut self, bytes: Option<u64>) {
        self.own_quota = bytes;
    }

    /// Records what this node's disk can hold.
    pub(super) fn record_own_disk(&mut self, state: &State, disk: DiskCapacity) {
        if let Some(own) = self.reports.get_mut(&state.config.id) {
            own.disk = Some((disk, Instant::MAX));
        }
    }

    pub(super) fn refused(&self) -> Option<u64> {
        self.refused
    }

    /// Whether the disks have pushed the capacity far below the store's size. A put would then
    /// fail, and its entry would take space that deletes need.
    pub(super) fn is_short_of_disk(&self, state: &State) -> bool {
        let mut disks = self.reports.values().filter_map(Report::last_disk);
        let limit = state.store.disk_limit();
        state.store.exceeds_disks() && disks.any(|disk| Some(disk.available) <= limit)
    }

    /// The messages for the leader that are due: about this node's disk, and about its quota if
    /// that is not the store's.
    pub(super) fn poll_reports(&mut self, state: &State) -> [Option<QuotaMessage>; 2] {
        let disk = self.reports.get(&state.config.id).and_then(Report::last_disk);
        // A node that is loading does not know the store's quota.
        let may_differ = state.raft.inspect().is_loading() && !self.reports.is_empty();
        let quota = (may_differ || self.own_quota != state.store.quota()).then_some(self.own_quota);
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

    pub(super) fn on_message(&mut self, state: &State, from: NodeId, message: QuotaMessage) {
        match message {
            QuotaMessage::Disk(disk) => {
                if let Some(report) = self.reports.get_mut(&from) {
                    report.disk = Some((disk, state.now + REPORT_VALIDITY));
                }
            }
            QuotaMessage::Quota(bytes) => {
                if let Some(report) = self.reports.get_mut(&from) {
                    report.quota = Some((bytes, state.now + REPORT_VALIDITY));
                }
            }
            QuotaMessage::Refused(capacity) | QuotaMessage::RefusedDisk(capacity) => {
                // The message may be meant for an earlier start with less memory or disk space.
                let own = self.reports.get(&state.config.id).and_then(|own| match message {
                    QuotaMessage::RefusedDisk(_) => own.last_disk().map(|disk| disk.size),
                    _ => Some(own.bytes),
                });
                if state.raft.leader() == Some(from)
                    && own.is_some_and(|own| is_too_small(own, capacity))
                {
                    self.refused = Some(capacity);
                }
            }
        }
    }

    /// A leader's answer to `node`, if it is a learner that is too small. The caller then ignores
    /// its message of `term`, so it gets neither data nor a vote.
    pub(super) fn refusal(&self, state: &State, node: NodeId, term: Term) -> Option<QuotaMessage> {
        if state.raft.configuration().learners.contains_key(&node)
            && term <= state.raft.term()
            && state.is_current_leader()
            && let Some((bytes, capacity)) =
                self.reported_capacity(state, node).zip(state.store.memory_limit())
        {
            if is_too_small(bytes, capacity) {
                return Some(QuotaMessage::Refused(capacity));
            }
            // As a voter, it would lower the limit on the disks until the store is full.
            let used = state.store.disk_limit()?.min(state.store.footprint().used_bytes());
            let disk = self.reports.get(&node)?.last_disk()?;
            return is_too_small(disk.size, used).then_some(QuotaMessage::RefusedDisk(used));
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
    pub(super) fn capacity_correction(&self, state: &State) -> Option<Write> {
        let disk = self.disk_limit(state)?;
        // The keys are on the disks too.
        let memory = self.memory_limit(state)?.min(disk);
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

    /// What the limit on the disks should be, if this node knows its own disk. A voter that has not
    /// reported counts as one whose free space allows the present limit.
    fn disk_limit(&self, state: &State) -> Option<u64> {
        let own = self.reports.get(&state.config.id)?.last_disk()?;
        let current = state.store.disk_limit();
        let assumed = current.unwrap_or(own.available);
        let reported = |node| self.member_report(state, node)?.current_disk(state.now);
        let available = |node| reported(node).map_or(assumed, |disk| disk.available);
        let configuration = state.raft.configuration();
        // A voter that is gone must not keep the limit low once the others have more space.
        let sizes = configuration.all_voters().filter_map(reported).map(|disk| disk.size);
        let smallest = sizes.min().unwrap_or(assumed);
        let bytes = configuration.quorum_value(available)?.min(smallest);
        let is_near = |limit: &u64| limit.abs_diff(bytes) <= limit / DISK_TOLERANCE_DIVISOR;
        current.filter(is_near).or(Some(bytes))
    }

    /// The command that a leader should propose, if the store has the wrong quota.
    pub(super) fn quota_correction(&self, state: &State) -> Option<Write> {
        let bytes = self.smallest_quota(state);
        (bytes != state.store.quota()).then_some(Write::SetQuota { bytes })
    }

    fn smallest_quota(&self, state: &State) -> Option<u64> {
        let quota_of = |voter| match self.reports.get(&voter).and_then(|report| report.quota) {
            _ if voter == state.config.id => self.own_quota,
            Some((bytes, until)) if state.now < until => bytes,
            _ => state.store.quota().filter(|_| state.raft.inspect().is_up(voter)),
        };
        state.raft.configuration().all_voters().filter_map(quota_of).min()
    }
}
