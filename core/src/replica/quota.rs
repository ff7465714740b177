//! Chooses the store's quota, and keeps out the nodes that cannot hold it.
//!
//! Every member holds the whole store, so the leader proposes the smallest of the voters' quotas. A
//! learner never lowers it, and is refused if its own is smaller.
//!
//! The quota also follows the disk space that a quorum has. The store therefore fills up before the
//! disks do, and can still log deletes. One full disk stops only its own node.

use crate::id::{Incarnation, NodeId, Term};
use crate::replica::{PeerBody, Replica};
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

impl Replica {
    /// Records the quota of `node` in bytes. The driver calls this for the node itself at startup,
    /// and for a peer whenever it connects. Without any call, the store has no quota.
    pub fn set_quota(&mut self, node: NodeId, incarnation: Incarnation, bytes: u64) {
        let reports = &mut self.quotas.reports;
        if reports.len() >= REPORTS_MAX {
            let members = &self.raft.configuration().members;
            reports.retain(|node, _| *node == self.config.id || members.contains_key(node));
        }
        let disk = reports.get(&node).and_then(|report| report.disk);
        reports.insert(node, Report { incarnation, bytes, disk });
    }

    /// Records the quota in bytes for which this node's disk has space at present.
    pub fn set_disk_quota(&mut self, bytes: u64) {
        if let Some(own) = self.quotas.reports.get_mut(&self.config.id) {
            own.disk = (bytes < own.bytes).then_some((bytes, Instant::MAX));
        }
    }

    /// The cluster's quota in bytes, if the leader refuses this node because its own is smaller.
    /// The driver should then stop the node.
    pub fn refused_for_quota(&self) -> Option<u64> {
        self.quotas.refused
    }

    /// Whether the disks have pushed the quota far below the store's size. A put would then fail,
    /// and its entry would take space that deletes need.
    pub(super) fn is_short_of_disk(&self) -> bool {
        let mut disks = self.quotas.reports.values().filter_map(|report| report.disk);
        self.store.room().is_none() && disks.any(|(bytes, _)| Some(bytes) <= self.store.quota())
    }

    /// Tells the leader if this node's disk has no space for its quota.
    pub(super) fn report_disk_quota(&mut self) {
        let (id, term, now) = (self.config.id, self.raft.term(), self.now);
        if let Some((bytes, _)) = self.quotas.reports.get(&id).and_then(|own| own.disk)
            && let Some(leader) = self.raft.leader().filter(|leader| *leader != id)
            && self.quotas.sent.is_none_or(|(of, at)| of != term || now - at >= DISK_INTERVAL)
        {
            self.quotas.sent = Some((term, now));
            self.send(leader, PeerBody::Quota(QuotaMessage::Disk(bytes)));
        }
    }

    pub(super) fn on_quota_message(&mut self, from: NodeId, message: QuotaMessage) {
        match message {
            QuotaMessage::Disk(bytes) => {
                if let Some(report) = self.quotas.reports.get_mut(&from) {
                    report.disk = Some((bytes, self.now + DISK_VALIDITY));
                }
            }
            QuotaMessage::Refused(quota) => {
                // The message may be meant for an earlier start with less memory.
                let own = self.quotas.reports.get(&self.config.id);
                if self.raft.leader() == Some(from)
                    && own.is_some_and(|own| is_too_small(own.bytes, quota))
                {
                    self.quotas.refused = Some(quota);
                }
            }
        }
    }

    /// As leader, refuses `node` if it is a learner that is too small. The caller then ignores its
    /// message of `term`, so it gets neither data nor a vote.
    pub(super) fn refuse_if_too_small(&mut self, node: NodeId, term: Term) -> bool {
        if self.raft.configuration().learners.contains_key(&node)
            && term <= self.raft.term()
            && self.is_current_leader()
            && let Some((bytes, quota)) = self.reported_quota(node).zip(self.store.quota())
            && is_too_small(bytes, quota)
        {
            self.send(node, PeerBody::Quota(QuotaMessage::Refused(quota)));
            return true;
        }
        false
    }

    /// The quota of a member. A node that returns without its data is not that member yet.
    fn reported_quota(&self, node: NodeId) -> Option<u64> {
        let (report, admitted) =
            (self.quotas.reports.get(&node)?, self.raft.configuration().incarnation_of(node));
        [report.incarnation, Incarnation::UNKNOWN].contains(&admitted).then_some(report.bytes)
    }

    /// The command that a leader should propose, if the store has the wrong quota.
    pub(super) fn next_quota(&mut self) -> Option<Write> {
        let (current, configuration) = (self.store.quota(), self.raft.configuration());
        let is_confirmed = configuration.all_voters().any(|it| self.reported_quota(it) >= current);
        let limit = |node: &NodeId| match (self.reported_quota(*node), current) {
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
            let disk = self.quotas.reports.get(&node).and_then(|report| report.disk);
            disk.filter(|(_, until)| self.now < *until).map_or(smallest, |it| it.0.min(smallest))
        };
        let fits = |bytes: &u64| configuration.has_quorum(|voter| disk(voter) >= *bytes);
        let bytes = configuration.all_voters().map(disk).filter(fits).max()?;
        (Some(bytes) != current).then_some(Write::SetQuota { bytes })
    }
}
