//! Membership changes (§6, thesis chapter 4): when a leader accepts one, which ones it makes
//! automatically, and how every node tracks the configurations in its log. The configurations
//! themselves are in [`membership`](crate::membership).

use crate::error::Error;
use crate::event::{Event, StepDownReason};
use crate::id::{EntryId, Incarnation, Index, NodeId};
use crate::injected::{Bug, injected};
use crate::membership::{Change, Configuration, Goal, Profile};
use crate::message::{Body, Entry, Payload};
use crate::progress::{Mode, Progress};
use crate::raft::{Inspection, Raft, Role};
use crate::time::Instant;
use std::collections::BTreeMap;

/// The effect that a membership change would have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangePreview {
    /// The current configuration.
    pub before: Configuration,
    /// The configuration after the change.
    pub next: Configuration,
    /// The members that have responded recently, including the leader.
    pub up: Vec<NodeId>,
}

/// Requested changes.
impl Raft {
    /// Validates `change` and returns its effect without making it (a dry run).
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`] on a follower or candidate, and another error if the change is invalid,
    /// or unsafe right now. [`Error::InProgress`] and [`Error::TermNotCommitted`] pass by
    /// themselves, and are common just after an election.
    pub fn preview_change(
        &mut self,
        now: Instant,
        change: &Change,
    ) -> Result<ChangePreview, Error> {
        self.now = self.now.max(now);
        let Role::Leader(_) = &self.role else {
            return Err(Error::NotLeader { hint: self.leader() });
        };
        let next = self.next_configuration(change)?;
        if self.disk.is_full {
            return Err(Error::DiskFull);
        }
        let before = self.configuration().clone();
        let up =
            before.members.keys().copied().filter(|node| self.inspect().is_up(*node)).collect();
        Ok(ChangePreview { before, next, up })
    }

    /// Proposes `change`. As with [`Raft::propose`], it has succeeded once the returned entry is
    /// committed. If the new configuration is joint, the leader then leaves it automatically.
    ///
    /// # Errors
    ///
    /// The same as for [`Raft::preview_change`].
    pub fn change(
        &mut self,
        now: Instant,
        change: &Change,
    ) -> Result<(EntryId, ChangePreview), Error> {
        let before = self.begin_step(now);
        let preview = self.preview_change(now, change)?;
        let id = self.append(Payload::Configuration(Box::new(preview.next.clone())));
        before.check(self);
        Ok((id, preview))
    }

    pub(super) fn publish_profile(
        &mut self,
        (node, incarnation): (NodeId, Incarnation),
        profile: Profile,
    ) {
        let configuration = self.configuration();
        if self.check_can_change().is_ok()
            && !self.disk.is_full
            && incarnation != Incarnation::UNKNOWN
            && configuration.incarnation_of(node) == incarnation
            && profile.is_valid()
            && !configuration.has_profile(node, &profile)
        {
            let next = configuration.with_profile(node, profile);
            self.append(Payload::Configuration(Box::new(next)));
        }
    }

    fn next_configuration(&self, change: &Change) -> Result<Configuration, Error> {
        self.check_can_change()?;
        let next = self.configuration().after(change, self.config.limits.members_max)?;
        if let Change::Promote(node) = change
            && !injected(Bug::PromotesAtOnce)
        {
            self.check_caught_up(*node)?;
        }
        if next.voters != self.configuration().voters {
            self.check_quorum_after(&next)?;
        }
        Ok(next)
    }

    /// Checks the safety rules for starting any configuration change (thesis §4.1).
    fn check_can_change(&self) -> Result<(), Error> {
        let Role::Leader(leader) = &self.role else {
            return Err(Error::TermNotCommitted);
        };
        let (index, latest) = self.configurations.latest();
        // The leader must first commit an entry of its own term. Otherwise leaders of two terms
        // could each commit a change, with disjoint majorities (Ongaro's erratum, raft-dev 2015).
        if self.commit < leader.term_start && !injected(Bug::ChangesBeforeOwnCommit) {
            return Err(Error::TermNotCommitted);
        }
        // Only one change may be in progress at a time.
        let is_pending = *index > self.commit || latest.is_joint();
        if is_pending && !injected(Bug::ConcurrentChanges) {
            return Err(Error::InProgress);
        }
        match leader.transfer {
            Some(_) => Err(Error::TransferInProgress),
            None => Ok(()),
        }
    }

    /// Checks that `node` is responsive and nearly up-to-date. A lagging node would stall commits
    /// if a quorum came to depend on it (thesis §4.2.1).
    fn check_caught_up(&self, node: NodeId) -> Result<(), Error> {
        let Role::Leader(leader) = &self.role else { return Ok(()) };
        let Some(progress) = leader.followers.get(&node) else { return Ok(()) };
        // Stricter than `is_up`, so that a node that has just crashed is not counted on.
        let silence_max = self.config.timing.heartbeat_interval * 3;
        if progress.heard_at.is_none_or(|at| self.now - at > silence_max) {
            return Err(Error::Silent(node));
        }
        let entries = self.log.last_index().0 - progress.match_index.0;
        // A learner must have the latest configuration, so that it knows it is a member. A voter
        // knows that already, and the last change may have committed without it.
        let (index, latest) = self.configurations.latest();
        let knows_membership = latest.is_voter(node) || progress.match_index >= *index;
        let is_replicating =
            progress.mode == Mode::Replicate && knows_membership && !progress.log_reverted;
        let limits = &self.config.limits;
        // The size of the entries that have left memory is unknown.
        let needs_disk = progress.match_index < self.log.base().index;
        let is_behind = !is_replicating || needs_disk || entries > limits.promotion_lag_max || {
            // Count only committed entries, since the voters may lack the others too.
            let missing = progress.match_index.next().0..=self.commit.0;
            let missing = missing.filter_map(|index| self.log.entry(Index(index)));
            missing.map(Entry::size).sum::<usize>() > limits.inflight_bytes_max
        };
        if is_behind { Err(Error::Lagging { node, entries }) } else { Ok(()) }
    }

    /// Checks that `next` would have a working quorum. Being up is not enough: a voter that is
    /// receiving a snapshot or has just lost its data responds, but cannot help to commit.
    fn check_quorum_after(&self, next: &Configuration) -> Result<(), Error> {
        let can_commit = |voter| {
            self.check_caught_up(voter).is_ok() && self.unadmitted_incarnation(voter).is_none()
        };
        if next.has_quorum(|voter| self.inspect().is_up(voter))
            && next.after_joint().has_quorum(can_commit)
        {
            return Ok(());
        }
        let up = next.voters.iter().filter(|voter| can_commit(**voter)).count();
        let count = |n: usize| u32::try_from(n).unwrap_or(u32::MAX);
        Err(Error::LosesQuorum { voters: count(next.voters.len()), up: count(up) })
    }
}

/// Changes that the leader makes automatically.
impl Raft {
    /// Runs at each heartbeat and proposes at most one change: records the incarnations of initial
    /// members, readmits a member that lost its data, or promotes a learner. Each of the three
    /// helpers returns the configuration to propose, if it has one.
    pub(super) fn reconcile_membership(&mut self) {
        if self.check_can_change().is_err() || self.disk.is_full {
            return;
        }
        let next = self
            .record_initial_incarnations()
            .or_else(|| self.readmit_lost_member())
            .or_else(|| self.promote_ready_learner());
        if let Some(next) = next {
            self.append(Payload::Configuration(Box::new(next)));
        }
    }

    /// Completes the bootstrap by recording the initial members' incarnations, once all have
    /// responded or an election timeout has passed. From then on, data loss on them is detectable.
    fn record_initial_incarnations(&self) -> Option<Configuration> {
        let Role::Leader(leader) = &self.role else { return None };
        let configuration = self.configuration();
        let unknown =
            configuration.members.values().filter(|m| m.incarnation == Incarnation::UNKNOWN);
        let unknown: Vec<NodeId> = unknown.map(|member| member.id).collect();
        let mut incarnations: BTreeMap<NodeId, Incarnation> = leader
            .followers
            .iter()
            .filter(|(_, progress)| progress.incarnation != Incarnation::UNKNOWN)
            .map(|(node, progress)| (*node, progress.incarnation))
            .collect();
        incarnations.insert(self.id(), self.config.incarnation);
        let known = unknown.iter().filter(|node| incarnations.contains_key(node)).count();
        let waited = self.now - leader.since() >= self.config.timing.election_timeout_max;
        let is_ready = known > 0 && (known == unknown.len() || waited);
        is_ready.then(|| configuration.with_incarnations(&incarnations, self.config.incarnation))
    }

    /// Demotes a member that lost its data to learner. Data loss shows in two ways: the member's
    /// log reverted, or its admitted incarnation is silent while another one responds.
    fn readmit_lost_member(&mut self) -> Option<Configuration> {
        let Role::Leader(leader) = &self.role else { return None };
        let has_waited = self.now - leader.since() >= self.config.timing.election_timeout_max;
        let (node, incarnation) = leader.followers.iter().find_map(|(node, progress)| {
            let unadmitted = self
                .unadmitted_incarnation(*node)
                .filter(|_| has_waited && !self.inspect().is_up(*node));
            let incarnation =
                if progress.log_reverted { Some(progress.incarnation) } else { unadmitted };
            incarnation.map(|incarnation| (*node, incarnation))
        })?;
        let next = self.configuration().with_readmitted(node, incarnation);
        if next.voters.is_empty() {
            return None;
        }
        self.output.events.push(Event::MemberLost { node });
        Some(next)
    }

    /// Promotes the first learner that has caught up and is meant to become a voter.
    fn promote_ready_learner(&self) -> Option<Configuration> {
        let learners = self.configuration().learners.iter();
        let mut promotable =
            learners.filter(|(_, goal)| **goal != Goal::Stay).map(|(node, _)| *node);
        promotable.find_map(|node| self.next_configuration(&Change::Promote(node)).ok())
    }

    /// Once a joint configuration is committed, proposes the final one, C_new (§6).
    pub(super) fn leave_joint(&mut self) {
        let (index, latest) = self.configurations.latest();
        if matches!(self.role, Role::Leader(_)) && latest.is_joint() && *index <= self.commit {
            let next = latest.after_joint();
            self.append(Payload::Configuration(Box::new(next)));
        }
    }

    /// Steps down if this leader is not a voter, and both its configuration and an entry of its
    /// term are committed (thesis §4.2.2). It either removed itself, or was elected as a non-voter
    /// because it had the only up-to-date log. Sends TimeoutNow first, so that the cluster does
    /// not wait for an election timeout.
    pub(super) fn step_down_if_removed(&mut self) {
        let (index, latest) = self.configurations.latest();
        let is_leader = matches!(self.role, Role::Leader(_));
        let has_committed = || self.log.term_at(self.commit) == Some(self.term());
        if !is_leader || latest.is_voter(self.id()) || *index > self.commit || !has_committed() {
            return;
        }
        // The next output would be too late to announce the last commit.
        self.send_entries();
        if let Some(successor) = self.best_transferee() {
            self.send(successor, Body::TimeoutNow);
        }
        self.become_follower(self.term(), StepDownReason::Removed);
    }
}

/// Tracking the configurations in the log.
impl Raft {
    /// Makes the leader's set of followers match the active configuration. A member that was
    /// readmitted starts over with a fresh [`Progress`].
    pub(super) fn sync_followers(&mut self) {
        let (id, last) = (self.id(), self.log.last_index());
        let configuration = &self.configurations.latest().1;
        let Role::Leader(leader) = &mut self.role else { return };
        leader.followers.retain(|node, progress| {
            configuration.members.get(node).is_some_and(|member| {
                let is_unrecorded = member.incarnation == Incarnation::UNKNOWN;
                !progress.log_reverted
                    && (is_unrecorded || progress.incarnation == member.incarnation)
            }) || injected(Bug::SameStreamAfterRejoin)
        });
        // New followers get a new stream, so that replies still in flight from an earlier
        // membership of the same node are ignored (drmingdrmer, raft-rejoin-bug).
        let stream = leader.next_stream;
        leader.next_stream = stream.next();
        for member in configuration.members.values().filter(|member| member.id != id) {
            let new = || Progress::new(stream, member.incarnation, last);
            leader.followers.entry(member.id).or_insert_with(new);
        }
        leader.read_lease_min_round = leader.reads.round().next();
    }

    /// Adopts the configurations among the new entries from `first` on. A configuration takes
    /// effect when it is appended, not when it is committed (§6).
    pub(super) fn adopt_configurations(&mut self, first: Index) {
        let before = self.configurations.0.len();
        for index in first.0..=self.log.last_index().0 {
            if let Some(configuration) = self.log.configuration_at(Index(index)) {
                self.configurations.0.push((Index(index), configuration.clone()));
            }
        }
        if self.configurations.0.len() > before {
            self.configuration_changed();
        }
    }

    /// Falls back to the previous configuration after the log was truncated from `first` on.
    pub(super) fn drop_configurations(&mut self, first: Index) {
        let before = self.configurations.0.len();
        self.configurations.0.retain(|(index, _)| *index < first);
        if self.configurations.0.len() < before {
            self.configuration_changed();
        }
    }

    pub(super) fn configuration_changed(&mut self) {
        let (index, configuration) = self.configurations.latest();
        let configuration = Box::new(configuration.clone());
        self.output.events.push(Event::ConfigurationAdopted { index: *index, configuration });
        self.refresh_admissions();
        self.sync_followers();
    }
}

impl Inspection<'_> {
    /// Whether `node` is this leader, or has responded to it within the maximum election timeout.
    pub fn is_up(self, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.raft.role else { return false };
        let heard_at = leader.followers.get(&node).and_then(|progress| progress.heard_at);
        let is_recent =
            |at: Instant| self.raft.now - at <= self.raft.config.timing.election_timeout_max;
        node == self.raft.id() || heard_at.is_some_and(is_recent)
    }
}
