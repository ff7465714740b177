//! Chooses the store's quota, and keeps out the nodes that cannot hold it.
//!
//! Every member holds the whole store, so the leader proposes the smallest of the voters' quotas. A
//! learner never lowers it, and is refused if its own is smaller.
//!
//! The quota also follows the disk space that a quorum has. The store therefore fills up before the
//! disks do, and can still log deletes. One full disk stops only its own node.

use crate::id::{Incarnation, NodeId, Term};
use crate::replica::state::State;
use crate::store::command::Write;
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Beyond this many reports, those of nodes that are not members are forgotten.
const REPORTS_MAX: usize = 64;

/// A node's quota may be below the cluster's by this fraction, because machines of one type report
/// slightly different amounts of memory.
const TOLERANCE_DIVISOR: u64 = 16;

/// How often a follower repeats a [`QuotaMessage::Disk`], and for how long the leader uses it.
const DISK_INTERVAL: Duration = Duration::from_millis(500);
const DISK_VALIDITY: Duration = Duration::from_secs(3);

/// A message about the quota. Variant order is part of the wire format: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum QuotaMessage {
    /// A follower's disk has space for only this many bytes of its quota.
    Disk(u64),
    /// The leader refuses a learner, whose quota is below this one of the cluster.
    Refused(u64),
}

/// What a node knows about the quotas of all nodes, including itself. All are in bytes.
#[derive(Clone, Debug, Default)]
pub(super) struct Quotas {
    reports: BTreeMap<NodeId, Report>,
    /// The term and time of this follower's last [`QuotaMessage::Disk`].
    sent: Option<(Term, Instant)>,
    refused: Option<u64>,
}

#[derive(Clone, Copy, Debug)]
struct Report {
    incarnation: Incarnation,
    bytes: u64,
    /// What the node's disk has space for, and until when that is valid.
    disk: Option<(u64, Instant)>,
}

fn is_too_small(bytes: u64, quota: u64) -> bool {
    bytes < quota - quota / TOLERANCE_DIVISOR
}

impl Quotas {
    /// Records the quota of `node` in bytes.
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
        let disk = reports.get(&node).and_then(|report| report.disk);
        reports.insert(node, Report { incarnation, bytes, disk });
    }

    /// Records the quota in bytes for which this node's disk has space at present.
    pub(super) fn record_own_disk(&mut self, state: &State, bytes: u64) {
        if let Some(own) = self.reports.get_mut(&state.config.id) {
            own.disk = (bytes < own.bytes).then_some((bytes, Instant::MAX));
        }
    }

    pub(super) fn refused(&self) -> Option<u64> {
        self.refused
    }

    /// Whether the disks have pushed the quota far below the store's size. A put would then fail,
    /// and its entry would take space that deletes need.
    pub(super) fn is_short_of_disk(&self, state: &State) -> bool {
        let mut disks = self.reports.values().filter_map(|report| report.disk);
        state.store.room().is_none() && disks.any(|(bytes, _)| Some(bytes) <= state.store.quota())
    }

    /// The message for the leader that is due, if this node's disk has no space for its quota.
    pub(super) fn poll_report(&mut self, state: &State) -> Option<QuotaMessage> {
        let (bytes, _) = self.reports.get(&state.config.id)?.disk?;
        let (term, now) = (state.raft.term(), state.now);
        let is_due = state.remote_leader().is_some()
            && self.sent.is_none_or(|(of, at)| of != term || now - at >= DISK_INTERVAL);
        is_due.then(|| {
            self.sent = Some((term, now));
            QuotaMessage::Disk(bytes)
        })
    }

    pub(super) fn on_message(&mut self, state: &State, from: NodeId, message: QuotaMessage) {
        match message {
            QuotaMessage::Disk(bytes) => {
                if let Some(report) = self.reports.get_mut(&from) {
                    report.disk = Some((bytes, state.now + DISK_VALIDITY));
                }
            }
            QuotaMessage::Refused(quota) => {
                // The message may be meant for an earlier start with less memory.
                let own = self.reports.get(&state.config.id);
                if state.raft.leader() == Some(from)
                    && own.is_some_and(|own| is_too_small(own.bytes, quota))
                {
                    self.refused = Some(quota);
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
            && let Some((bytes, quota)) = self.reported_quota(state, node).zip(state.store.quota())
            && is_too_small(bytes, quota)
        {
            return Some(QuotaMessage::Refused(quota));
        }
        None
    }

    /// The quota of a member. A node that returns without its data is not that member yet.
    fn reported_quota(&self, state: &State, node: NodeId) -> Option<u64> {
        let (report, admitted) =
            (self.reports.get(&node)?, state.raft.configuration().incarnation_of(node));
        [report.incarnation, Incarnation::UNKNOWN].contains(&admitted).then_some(report.bytes)
    }

    /// The command that a leader should propose, if the store has the wrong quota.
    pub(super) fn correction(&self, state: &State) -> Option<Write> {
        let (current, configuration) = (state.store.quota(), state.raft.configuration());
        let is_confirmed =
            configuration.all_voters().any(|it| self.reported_quota(state, it) >= current);
        let limit = |node: &NodeId| match (self.reported_quota(state, *node), current) {
            (Some(bytes), Some(quota))
                if !configuration.is_voter(*node)
                    || (is_confirmed && !is_too_small(bytes, quota)) =>
            {
                Some(bytes.max(quota))
            }
            // A member that has not reported may be the one with the least memory.
            (reported, _) => reported.or(current),
        };
        let smallest = configuration.members.keys().filter_map(limit).min()?;
        let disk = |node| {
            let disk = self.reports.get(&node).and_then(|report| report.disk);
            disk.filter(|(_, until)| state.now < *until).map_or(smallest, |it| it.0.min(smallest))
        };
        let fits = |bytes: &u64| configuration.has_quorum(|voter| disk(voter) >= *bytes);
        let bytes = configuration.all_voters().map(disk).filter(fits).max()?;
        (Some(bytes) != current).then_some(Write::SetQuota { bytes })
    }
}
