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
//!
//! A snapshot would pass a wrong state on, and two wrong members outvote a right one. So a leader
//! holds the last chunk of a snapshot back until another member has had its hash. If the cluster
//! has no quorum without the receiver, nobody may be there to compare, and the chunk goes out
//! unless a difference is known. A store from a snapshot therefore counts as a *copy* of its
//! sender's, and its hash stops nobody, until a third member or all voters have had the same.

use crate::jobs::Job;
use crate::state::State;
use raft_kv_consensus::{ChunkRequest, Event, Mode, NotReady};
use raft_kv_protocol::api::BackupRecord;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Revision};
use raft_kv_protocol::request::{StateCheckResult, StateCheckStatus};
use raft_kv_protocol::time::{ClusterTime, Instant};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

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
    /// As [`StateCheckMessage::Hash`], from a member whose store is a copy of another's.
    HashOfCopy {
        /// The check.
        check: StateCheckId,
        /// The CRC-32 of the member's state.
        hash: u32,
    },
}

/// What a node must do for a state check.
#[derive(Debug)]
pub(crate) enum Action {
    /// Send [`StateCheckMessage::Request`] to the leader.
    Request,
    /// Send this to all other members.
    Broadcast(StateCheckMessage),
    Hash(Job),
    Report(Event),
    /// Stop, because the store differed from a quorum's after this entry.
    Stop(Index),
}

/// A member's latest hash.
#[derive(Clone, Copy, Debug)]
struct Report {
    incarnation: Incarnation,
    check: StateCheckId,
    hash: u32,
    /// Whether its store is a copy of another member's.
    is_copy: bool,
    /// Whether the member differed from this node when the two were last compared.
    differs: bool,
}

/// A node's part in the state checks.
#[derive(Clone, Debug, Default)]
pub(crate) struct StateChecks {
    /// The check whose entry this node has yet to apply.
    target: Option<StateCheckId>,
    /// The check for which a job is hashing.
    hashing: Option<StateCheckId>,
    /// Whether the store has been replaced since that job began.
    is_hash_outdated: bool,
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
    confirmed: Option<(Index, u32)>,
    /// The revision that an archiver has last reported, and the store's when the last check began.
    archived_revision: Revision,
    checked_revision: Revision,
    /// The leader whose snapshot this store is from, until a third member has had the same hash.
    copied_from: Option<NodeId>,
    /// Whether `copied_from` has changed since it was last taken to be stored.
    is_changed: bool,
    /// The last entry at which a member that is no copy has had this node's hash.
    vouched_index: Index,
    /// The last entry of the latest snapshot that this node has begun to send.
    sent_index: Index,
    /// The last chunk of each follower's snapshot, while it is held back.
    held: BTreeMap<NodeId, (ChunkRequest, Bytes)>,
}

impl StateChecks {
    /// An archive stores the hashes to verify its replay, so checks are more frequent while it
    /// grows.
    pub(crate) fn on_backup(&mut self, record: BackupRecord) {
        if record.is_continuous {
            self.archived_revision = record.revision;
        }
    }

    pub(crate) fn confirmed(&self) -> Option<(Index, u32)> {
        self.confirmed
    }

    /// Forgets what is known about a store that a leader's snapshot has replaced.
    pub(crate) fn on_store_replaced(&mut self, state: &State) {
        self.reports.remove(&state.config.id);
        self.is_hash_outdated = self.hashing.is_some();
        (self.result, self.vouched_index) = (StateCheckResult::Unverified, Index(0));
        (self.copied_from, self.is_changed) = (state.remote_leader(), true);
    }

    pub(crate) fn copied_from(&self) -> Option<NodeId> {
        self.copied_from
    }

    pub(crate) fn recall(&mut self, copied_from: Option<NodeId>) {
        self.copied_from = copied_from;
    }

    /// Whether [`StateChecks::copied_from`] has changed since the last call.
    pub(crate) fn take_change(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    /// Has the state compared while the snapshot that ends at `last` is on its way.
    pub(crate) fn on_sending(&mut self, state: &State, last: Index) {
        if last > self.sent_index {
            (self.sent_index, self.poll_at) = (last, state.now);
        }
    }

    /// Whether a follower may get all of the snapshot that ends at `last`.
    pub(crate) fn may_send(&self, state: &State, last: Index) -> bool {
        let is_checking =
            state.config.timing.state_check_interval.is_some() && state.cluster_version() > 0;
        if !is_checking {
            return true;
        } else if self.result == StateCheckResult::NoMajority && self.is_alone(state) {
            return false;
        }
        let raft = state.raft.inspect();
        let replicating = raft.followers().filter(|(node, progress)| {
            raft.is_up(**node) && progress.mode == Mode::Replicate && !progress.is_full
        });
        let replicating = Vec::from_iter(replicating.map(|(node, _)| *node));
        let helps = |node: NodeId| node == state.config.id || replicating.contains(&node);
        let can_vouch = |node: &NodeId| {
            let is_copy = self.reports.get(node).is_some_and(|report| report.is_copy);
            !is_copy && state.raft.configuration().is_voter(*node)
        };
        last <= self.vouched_index
            || !state.raft.configuration().has_quorum(helps)
            || !replicating.iter().any(can_vouch)
    }

    /// Whether a member differs from this node, and none has vouched for it.
    fn is_alone(&self, state: &State) -> bool {
        let others = self.reports.iter().filter(|(node, report)| {
            **node != state.config.id && is_admitted(state, **node, report.incarnation)
        });
        let agrees = |report: &Report| !report.differs && !report.is_copy;
        others.clone().any(|(_, report)| report.differs) && !others.map(|(_, it)| it).any(agrees)
    }

    /// Forgets that `node` has differed if it has been emptied since. Its readmission may need a
    /// snapshot that the difference would hold back.
    pub(crate) fn on_heard(&mut self, node: NodeId, incarnation: Incarnation) {
        if self.result == StateCheckResult::NoMajority
            && self.reports.get(&node).is_some_and(|report| report.incarnation != incarnation)
        {
            self.reports.remove(&node);
        }
    }

    pub(crate) fn hold(&mut self, request: ChunkRequest, data: Bytes) {
        self.held.insert(request.to, (request, data));
    }

    /// Takes the held chunks that may be sent by now. Raft ignores those that it no longer needs.
    pub(crate) fn take_releasable(&mut self, state: &State) -> Vec<(ChunkRequest, Bytes)> {
        if self.held.is_empty() {
            return Vec::new();
        }
        let mut held = std::mem::take(&mut self.held);
        let is_free = |_: &NodeId, (request, _): &mut (ChunkRequest, Bytes)| {
            !state.is_leader() || self.may_send(state, request.last.index)
        };
        let released = held.extract_if(.., is_free).map(|(_, chunk)| chunk).collect();
        self.held = held;
        released
    }

    /// Starts or requests a check if one is due. Heartbeats wake a node often enough that this
    /// needs no deadline of its own.
    pub(crate) fn poll(&mut self, state: &State, actions: &mut Vec<Action>) {
        let Some(interval) = state.config.timing.state_check_interval else { return };
        let Some(leader) = state.raft.leader() else { return };
        if state.now < self.poll_at || self.target.is_some() || self.hashing.is_some() {
            return;
        }
        if state.raft.inspect().not_ready(state.applied.index).contains(&NotReady::CatchingUp) {
            return;
        }
        let awaits_vouching =
            state.raft.inspect().sent_snapshots().any(|last| last.index > self.vouched_index);
        let is_wanted = self.result != StateCheckResult::Verified || awaits_vouching;
        let hash_time = state.store.hash_time();
        let spacing = if is_wanted || self.is_requested {
            hash_time * REQUESTED_SPACING
        } else if self.archived_revision.min(state.store.revision()) > self.checked_revision {
            ARCHIVED_INTERVAL.min(interval).max(hash_time * PERIODIC_SPACING)
        } else {
            interval.max(hash_time * PERIODIC_SPACING)
        };
        let is_due = self.started_at.is_none_or(|at| state.now - at >= spacing);
        self.poll_at = state.now + interval.min(state.config.timing.election_timeout_max);
        if leader != state.config.id {
            if is_wanted {
                actions.push(Action::Request);
            }
        } else if is_due
            // The cluster version defines the hash, so the first leader must have chosen it.
            && state.cluster_version() > 0
            && let Some(time) = state.raft.inspect().cluster_time(state.now)
        {
            let check = StateCheckId { index: state.raft.commit_index(), time };
            actions.push(Action::Broadcast(StateCheckMessage::Start(check)));
            self.start(state, check, actions);
        }
    }

    pub(crate) fn on_message(
        &mut self,
        state: &State,
        from: NodeId,
        incarnation: Incarnation,
        message: StateCheckMessage,
        actions: &mut Vec<Action>,
    ) {
        // A node of another cluster at a member's address has another state for a good reason.
        if from == state.config.id
            || !is_admitted(state, from, incarnation)
            || state.raft.inspect().is_stopped()
        {
            return;
        }
        match message {
            StateCheckMessage::Request => self.is_requested = true,
            StateCheckMessage::Start(check) => self.start(state, check, actions),
            StateCheckMessage::Hash { check, hash }
            | StateCheckMessage::HashOfCopy { check, hash } => {
                let is_copy = matches!(message, StateCheckMessage::HashOfCopy { .. });
                let report = Report { incarnation, check, hash, is_copy, differs: false };
                self.compare(state, from, report, actions);
            }
        }
    }

    fn start(&mut self, state: &State, check: StateCheckId, actions: &mut Vec<Action>) {
        (self.target, self.started_at) = (Some(check), Some(state.now));
        (self.is_requested, self.checked_revision) = (false, state.store.revision());
        actions.extend(self.hash_if_at_target(state).map(Action::Hash));
    }

    /// The job that hashes the store, if that is at the entry of the current check. A node sits the
    /// check out if it has passed that entry, or is still hashing for an earlier check.
    pub(crate) fn hash_if_at_target(&mut self, state: &State) -> Option<Job> {
        let applied = state.applied.index;
        let reached = self
            .target
            .take_if(|target| target.index <= applied && !state.raft.inspect().is_loading())?;
        (reached.index == applied && self.hashing.is_none()).then(|| {
            self.hashing = Some(reached);
            self.round += 1;
            Job::hash(state.store.clone(), self.round)
        })
    }

    pub(crate) fn on_hashed(&mut self, state: &State, hash: u32, actions: &mut Vec<Action>) {
        let is_outdated = std::mem::take(&mut self.is_hash_outdated);
        let Some(check) = self.hashing.take().filter(|_| !is_outdated) else { return };
        let is_copy = self.copied_from.is_some();
        actions.push(Action::Broadcast(if is_copy {
            StateCheckMessage::HashOfCopy { check, hash }
        } else {
            StateCheckMessage::Hash { check, hash }
        }));
        if !state.raft.inspect().is_stopped() {
            let incarnation = state.config.incarnation;
            let report = Report { incarnation, check, hash, is_copy, differs: false };
            self.compare(state, state.config.id, report, actions);
        }
    }

    /// Records a member's hash, and compares this node's with all others of the same check.
    fn compare(&mut self, state: &State, node: NodeId, new: Report, actions: &mut Vec<Action>) {
        let Report { incarnation, check, .. } = new;
        let index = check.index;
        let id = state.config.id;
        let configuration = state.raft.configuration();
        let reports = &mut self.reports;
        reports.retain(|node, report| configuration.incarnation_of(*node) == report.incarnation);
        if configuration.incarnation_of(node) != incarnation {
            return;
        }
        let differs = reports.get(&node).is_some_and(|report| report.differs);
        reports.insert(node, Report { differs, ..new });
        let Some(own) = reports.get(&id).copied().filter(|own| own.check == check) else { return };
        for (node, report) in reports.iter_mut().filter(|(_, report)| report.check == check) {
            let differed = std::mem::replace(&mut report.differs, report.hash != own.hash);
            if report.differs && !differed {
                actions.push(Action::Report(Event::StateDiffers { node: *node, index }));
            }
        }
        let vouches = |node: &NodeId, report: &Report| {
            *node != id && (report.check, report.hash, report.is_copy) == (check, own.hash, false)
        };
        let vouchers = reports.iter().filter(|(node, report)| vouches(node, report));
        let vouchers = Vec::from_iter(vouchers.map(|(node, _)| *node));
        if !vouchers.is_empty() {
            self.vouched_index = self.vouched_index.max(index);
        }
        // If all voters agree, none is left whom a copy could outvote. In a cluster that has grown
        // from one node, all others are copies.
        let agrees = |voter| reports.get(&voter).is_some_and(|it| it.check == check && !it.differs);
        let all_agree = configuration.all_voters().all(agrees);
        let is_vouched = |source: &mut NodeId| vouchers.iter().any(|node| node != source);
        if self.copied_from.take_if(|source| all_agree || is_vouched(source)).is_some() {
            self.is_changed = true;
            reports.insert(id, Report { is_copy: false, ..own });
            actions.push(Action::Broadcast(StateCheckMessage::Hash { check, hash: own.hash }));
        }
        let report_of = |node| reports.get(&node).filter(|report| report.check == check);
        let hashes = || reports.keys().filter_map(|node| Some(report_of(*node)?.hash));
        let is_unanimous = hashes().all(|hash| hash == own.hash);
        let has = |node, hash: u32| {
            report_of(node).is_some_and(|it| it.hash == hash && (is_unanimous || !it.is_copy))
        };
        let agreed = hashes().find(|hash| configuration.has_quorum(|node| has(node, *hash)));
        match agreed {
            Some(hash) if hash == own.hash => {
                (self.result, self.verified_index) = (StateCheckResult::Verified, index);
                self.confirmed = Some((index, hash));
            }
            Some(_) => {
                (self.result, self.target) = (StateCheckResult::Diverged, None);
                actions.push(Action::Stop(index));
            }
            None if is_unanimous => {}
            None => self.result = StateCheckResult::NoMajority,
        }
    }

    pub(crate) fn status(&self, state: &State) -> StateCheckStatus {
        let Self { reports, result, verified_index, .. } = self;
        let is_suspect = |node: NodeId, report: &Report| match result {
            StateCheckResult::Diverged => node == state.config.id,
            StateCheckResult::NoMajority if node == state.config.id => true,
            _ => report.differs && is_admitted(state, node, report.incarnation),
        };
        let suspects = reports.iter().filter(|(node, report)| is_suspect(**node, report));
        let suspects = suspects.map(|(node, _)| *node).collect();
        StateCheckStatus { result: *result, verified_index: *verified_index, suspects }
    }
}

fn is_admitted(state: &State, node: NodeId, incarnation: Incarnation) -> bool {
    incarnation != Incarnation::UNKNOWN
        && state.raft.configuration().incarnation_of(node) == incarnation
}

#[cfg(test)]
mod tests;
