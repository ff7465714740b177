//! State checks, which detect a replica whose store differs from the others'.
//!
//! Raft keeps the logs equal. A bug, a bit flip in memory or an altered snapshot can still make the
//! stores differ, so the members compare them:
//!
//! 1. The leader names its commit index, which no member has applied beyond.
//! 2. When a member has applied that entry, it hashes a clone of its store in a [`Job`], and sends
//!    the hash to all other members.
//! 3. Each member compares for itself, so the leader's hash counts no more than any other. A member
//!    stops if a quorum agrees on a hash that differs from its own.
//!
//! A check writes nothing to the log, so it also works on an idle cluster and on full disks. A
//! member that misses a message takes part in the next check.

use crate::error::Error;
use crate::id::{Incarnation, Index, NodeId, Revision};
use crate::raft::event::Event;
use crate::raft::readiness::NotReady;
use crate::replica::jobs::Job;
use crate::replica::{PeerBody, Replica};
use crate::request::{StateCheckResult, StateCheckStatus};
use crate::store::backups::BackupRecord;
use crate::time::{ClusterTime, Instant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// The cluster version from which all members take part in checks, and compute the same hash.
const CLUSTER_VERSION: u32 = 2;

/// Periodic checks are this many times further apart than a hash takes: 1 % of a core.
const PERIODIC_SPACING: u32 = 100;

/// The same for checks that a member has requested: 5 % of a core.
const REQUESTED_SPACING: u32 = 20;

/// The time between checks while an archive grows, unless a hash takes too long for that.
const ARCHIVED_INTERVAL: Duration = Duration::from_secs(5);

/// Identifies a state check. Only hashes of the same check are compared, because a store can go bad
/// between two checks of the same entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateCheckId {
    /// The entry after which the state is hashed.
    pub index: Index,
    /// The cluster clock when the leader started the check.
    pub time: ClusterTime,
}

/// A message of a state check. Variant order is part of the wire format: only append.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateCheckMessage {
    /// A follower whose state is unverified asks the leader for a check.
    Request,
    /// The leader starts a check.
    Start(StateCheckId),
    /// A member reports its hash.
    Hash {
        /// The check.
        check: StateCheckId,
        /// The CRC-32 of the member's state.
        hash: u32,
    },
}

/// A member's latest hash.
#[derive(Clone, Copy, Debug)]
struct Report {
    incarnation: Incarnation,
    check: StateCheckId,
    hash: u32,
    /// Whether the member differed from this node when the two were last compared.
    differs: bool,
}

/// A node's part in the state checks.
#[derive(Clone, Debug, Default)]
pub(super) struct StateChecks {
    /// The check whose entry this node has yet to apply.
    target: Option<StateCheckId>,
    /// The check for which a job is hashing.
    hashing: Option<StateCheckId>,
    /// How many hashes this node has started.
    round: u64,
    /// By member, including this node.
    reports: BTreeMap<NodeId, Report>,
    result: StateCheckResult,
    verified_index: Index,
    /// When the last check began, under any leader.
    started_at: Option<Instant>,
    /// When this node next considers starting or requesting a check.
    poll_at: Instant,
    /// Whether a follower has requested a check since the last one began.
    is_requested: bool,
    /// The last hash of this node that a quorum has confirmed, with its entry.
    pub(super) confirmed: Option<(Index, u32)>,
    /// The revision that an archiver has last reported, and the store's when the last check began.
    archived_revision: Revision,
    checked_revision: Revision,
}

impl StateChecks {
    /// An archive stores the hashes to verify its replay, so checks are more frequent while it
    /// grows.
    pub(super) fn on_backup(&mut self, record: BackupRecord) {
        if record.is_continuous {
            self.archived_revision = record.revision;
        }
    }

    pub(super) fn is_hashing(&self) -> bool {
        self.hashing.is_some()
    }

    /// Forgets what is known about a store that a leader's snapshot has replaced.
    pub(super) fn on_store_replaced(&mut self, own: NodeId) {
        self.reports.remove(&own);
        self.result = StateCheckResult::Unverified;
    }
}

impl Replica {
    /// Starts or requests a check if one is due. Heartbeats wake a node often enough that this
    /// needs no deadline of its own.
    pub(super) fn poll_state_check(&mut self) {
        let Some(interval) = self.config.timing.state_check_interval else { return };
        let Some(leader) = self.raft.leader() else { return };
        let checks = &self.state_checks;
        if self.now < checks.poll_at || checks.target.is_some() || checks.hashing.is_some() {
            return;
        }
        if self.raft.not_ready(self.applied.index).contains(&NotReady::CatchingUp) {
            return;
        }
        let is_wanted = checks.result != StateCheckResult::Verified;
        let hash_time = self.store.hash_time();
        let spacing = if is_wanted || checks.is_requested {
            hash_time * REQUESTED_SPACING
        } else if checks.archived_revision.min(self.store.revision()) > checks.checked_revision {
            ARCHIVED_INTERVAL.min(interval).max(hash_time * PERIODIC_SPACING)
        } else {
            interval.max(hash_time * PERIODIC_SPACING)
        };
        let is_due = checks.started_at.is_none_or(|at| self.now - at >= spacing);
        self.state_checks.poll_at =
            self.now + interval.min(self.config.timing.election_timeout_max);
        if leader != self.config.id {
            if is_wanted {
                self.send(leader, PeerBody::StateCheck(StateCheckMessage::Request));
            }
        } else if is_due
            && self.cluster_version() >= CLUSTER_VERSION
            && let Some(time) = self.raft.cluster_time(self.now)
        {
            let check = StateCheckId { index: self.raft.commit_index(), time };
            self.send_to_members(StateCheckMessage::Start(check));
            self.start_state_check(check);
        }
    }

    pub(super) fn on_state_check_message(
        &mut self,
        from: NodeId,
        incarnation: Incarnation,
        message: StateCheckMessage,
    ) {
        // A node of another cluster at a member's address has another state for a good reason.
        if from == self.config.id || !self.is_admitted(from, incarnation) || self.is_diverged() {
            return;
        }
        match message {
            StateCheckMessage::Request => self.state_checks.is_requested = true,
            StateCheckMessage::Start(check) => self.start_state_check(check),
            StateCheckMessage::Hash { check, hash } => self.compare(from, incarnation, check, hash),
        }
    }

    fn start_state_check(&mut self, check: StateCheckId) {
        let checks = &mut self.state_checks;
        (checks.target, checks.started_at) = (Some(check), Some(self.now));
        (checks.is_requested, checks.checked_revision) = (false, self.store.revision());
        self.hash_if_at_target();
    }

    /// Starts hashing if the store is at the entry of the current check. A node sits the check out
    /// if it has passed that entry, or is still hashing for an earlier check.
    pub(super) fn hash_if_at_target(&mut self) {
        let (checks, applied) = (&mut self.state_checks, self.applied.index);
        let reached = checks.target.take_if(|it| it.index <= applied && !self.raft.is_loading());
        if reached.is_some_and(|it| it.index == applied) && checks.hashing.is_none() {
            checks.hashing = reached;
            checks.round += 1;
            self.effects.jobs.push(Job::hash(self.store.clone(), checks.round));
        }
    }

    pub(super) fn on_hashed(&mut self, hash: u32) {
        let Some(check) = self.state_checks.hashing.take() else { return };
        self.send_to_members(StateCheckMessage::Hash { check, hash });
        if !self.is_diverged() {
            self.compare(self.config.id, self.config.incarnation, check, hash);
        }
    }

    /// Records a member's hash, and compares this node's with all others of the same check.
    fn compare(&mut self, node: NodeId, incarnation: Incarnation, check: StateCheckId, hash: u32) {
        let index = check.index;
        let (id, configuration) = (self.config.id, self.raft.configuration());
        let reports = &mut self.state_checks.reports;
        reports.retain(|node, it| configuration.incarnation_of(*node) == it.incarnation);
        if configuration.incarnation_of(node) != incarnation {
            return;
        }
        let differs = reports.get(&node).is_some_and(|report| report.differs);
        reports.insert(node, Report { incarnation, check, hash, differs });
        let Some(own) = reports.get(&id).copied().filter(|own| own.check == check) else { return };
        for (node, report) in reports.iter_mut().filter(|(_, report)| report.check == check) {
            let differed = std::mem::replace(&mut report.differs, report.hash != own.hash);
            if report.differs && !differed {
                self.effects.events.push(Event::StateDiffers { node: *node, index });
            }
        }
        let hash_of = |node| reports.get(&node).filter(|it| it.check == check).map(|it| it.hash);
        let hashes = || reports.keys().filter_map(|node| hash_of(*node));
        let agreed =
            hashes().find(|hash| configuration.has_quorum(|node| hash_of(node) == Some(*hash)));
        let is_unanimous = hashes().all(|hash| hash == own.hash);
        let checks = &mut self.state_checks;
        match agreed {
            Some(hash) if hash == own.hash => {
                (checks.result, checks.verified_index) = (StateCheckResult::Verified, index);
                checks.confirmed = Some((index, hash));
            }
            Some(_) => {
                (checks.result, checks.target) = (StateCheckResult::Diverged, None);
                self.raft.stop_as_diverged(self.now, index);
            }
            None if is_unanimous => {}
            None => checks.result = StateCheckResult::NoMajority,
        }
    }

    /// Fails the requests that wait for the store of a node that has diverged.
    pub(super) fn abandon_requests(&mut self) {
        self.expire_requests();
        self.abandon_queries();
        self.abandon_writes();
        while let Some(confirmed) = self.pending.take_confirmed_forward(|_| true) {
            self.reply(confirmed.forward.ticket, Err(Error::OutcomeUnknown));
        }
    }

    /// Whether this node has stopped, because its state differs from that of a quorum. It then only
    /// reports its status. The driver must not restart it on the same data.
    pub fn is_diverged(&self) -> bool {
        self.raft.is_diverged()
    }

    pub(super) fn state_check_status(&self) -> StateCheckStatus {
        let StateChecks { reports, result, verified_index, .. } = &self.state_checks;
        let is_suspect = |node: NodeId, report: &Report| match result {
            StateCheckResult::Diverged => node == self.config.id,
            StateCheckResult::NoMajority if node == self.config.id => true,
            _ => report.differs && self.is_admitted(node, report.incarnation),
        };
        let suspects = reports.iter().filter(|(node, report)| is_suspect(**node, report));
        let suspects = suspects.map(|(node, _)| *node).collect();
        StateCheckStatus { result: *result, verified_index: *verified_index, suspects }
    }

    fn is_admitted(&self, node: NodeId, incarnation: Incarnation) -> bool {
        incarnation != Incarnation::UNKNOWN
            && self.raft.configuration().incarnation_of(node) == incarnation
    }

    fn send_to_members(&mut self, message: StateCheckMessage) {
        let members = self.raft.configuration().members.keys();
        for to in members.copied().filter(|to| *to != self.config.id).collect::<Vec<_>>() {
            self.send(to, PeerBody::StateCheck(message));
        }
    }
}

#[cfg(test)]
mod tests;
