//! Leadership transfer (thesis §3.10).
//!
//! The leader stops accepting writes, waits until the transferee has the whole log, and sends it
//! TimeoutNow, which makes it campaign immediately. The usual voting rules apply, except that a
//! live leader or its read lease is no reason to reject the vote. If the transferee is not elected
//! within [`Inspection::transfer_timeout`], the leader aborts the transfer and accepts writes
//! again.

use crate::error::Error;
use crate::event::Event;
use crate::id::NodeId;
use crate::message::Body;
use crate::progress::Progress;
use crate::raft::{Campaign, Inspection, Raft, Role};
use crate::time::Instant;
use rand_core::Rng as _;
use std::time::Duration;

/// For how many election timeouts a loading leader puts its read lease before its clients.
const LOADING_TIMEOUTS: u32 = 3;

/// The leader's state for a transfer in progress.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    to: NodeId,
    /// Whether the caller chose the transferee. Otherwise the leader may switch to another.
    is_explicit: bool,
    /// When to abort the transfer.
    deadline: Instant,
    /// When TimeoutNow was sent; `None` if it is yet to be sent or resent.
    sent_at: Option<Instant>,
}

impl Raft {
    /// Starts transferring leadership to `to`, or by default to the most up-to-date voter, and
    /// returns the transferee. The outcome shows in [`Raft::leader`], or as
    /// [`Event::TransferTimedOut`].
    ///
    /// # Errors
    ///
    /// [`Error::NotLeader`] on a follower or candidate. Another error if a transfer is already
    /// in progress or the transferee is not another reachable voter.
    pub fn transfer(&mut self, now: Instant, to: Option<NodeId>) -> Result<NodeId, Error> {
        let before = self.begin_step(now);
        let result = self.begin_transfer(to);
        before.check(self);
        result
    }

    pub(super) fn begin_transfer(&mut self, to: Option<NodeId>) -> Result<NodeId, Error> {
        let Role::Leader(leader) = &self.role else {
            return Err(Error::NotLeader { hint: self.leader() });
        };
        if leader.transfer.is_some() {
            return Err(Error::TransferInProgress);
        }
        let is_explicit = to.is_some();
        let to = match to {
            Some(to) if to == self.id() => return Err(Error::AlreadyLeader(to)),
            // A learner could not win the election (hashicorp/raft PR 308).
            Some(to) if !self.configuration().voters.contains(&to) => {
                return Err(Error::NotAVoter(to));
            }
            Some(to) if self.is_silent(to) => return Err(Error::Silent(to)),
            Some(to) => to,
            None => match self.best_transferee() {
                Some(to) => to,
                None => return Err(Error::NoOtherVoter),
            },
        };
        let deadline = self.now + self.inspect().transfer_timeout();
        if let Role::Leader(leader) = &mut self.role {
            leader.transfer = Some(Transfer { to, is_explicit, deadline, sent_at: None });
        }
        self.output.events.push(Event::TransferStarted { to });
        Ok(to)
    }

    /// Whether `node` has not responded to this leader for an election timeout. Always `false`
    /// during the leader's first election timeout, when silence proves nothing.
    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.now - leader.since() > self.config.timing.election_timeout_max
            && !self.inspect().is_up(node)
    }

    /// The best other voter that is up: preferably one with free disk space, then the most
    /// up-to-date.
    pub(super) fn best_transferee(&self) -> Option<NodeId> {
        // `max_by_key` returns the last maximum, so `rev` breaks ties in favor of the lowest id.
        let best = self.voters_up().rev().max_by_key(|(_, p)| (!p.is_full, p.match_index));
        best.map(|(node, _)| *node)
    }

    /// The other voters that have responded recently.
    fn voters_up(&self) -> impl DoubleEndedIterator<Item = (&NodeId, &Progress)> {
        let voters = &self.configuration().voters;
        let is_up = |&(node, _): &(&NodeId, &Progress)| {
            voters.contains(node) && self.inspect().is_up(*node)
        };
        self.inspect().followers().filter(is_up)
    }

    /// Sends TimeoutNow once the transferee has the whole log and all of it is committed, so that
    /// no client is left with an undecided write.
    pub(super) fn advance_transfer(&mut self) {
        let (last, commit) = (self.log.last_index(), self.commit);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        let to = transfer.to;
        let is_caught_up = leader.followers.get(&to).is_some_and(|p| p.match_index == last);
        if is_caught_up && commit == last && transfer.sent_at.is_none() {
            transfer.sent_at = Some(self.now);
            // The transferee can now be elected despite the read lease. Lease reads in etcd and
            // openraft got this wrong (openraft #1747).
            leader.read_lease_revoked = true;
            self.send(to, Body::TimeoutNow);
        }
    }

    /// Runs at each heartbeat: retries a transfer in progress, or starts one if this node cannot
    /// serve clients.
    pub(super) fn maybe_transfer_leadership(&mut self) {
        self.retry_or_abort_transfer();
        self.transfer_if_disk_full();
        self.transfer_if_loading();
    }

    /// Aborts the transfer at its deadline. Until then, resends TimeoutNow every heartbeat
    /// interval. Unless the caller chose the transferee, a retry may pick another one, because a
    /// node that is loading its snapshot ignores TimeoutNow (see `defers_while_loading`).
    fn retry_or_abort_transfer(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let Some(Transfer { to, is_explicit, deadline, sent_at }) = leader.transfer else { return };
        // Wait before retrying: two simultaneous candidates could split the vote. The first stays
        // silent until it has persisted its vote.
        let interval = self.config.timing.heartbeat_interval.max(leader.commit_latency * 2);
        let retry = sent_at.is_some_and(|at| self.now - at >= interval);
        let next = if retry && !is_explicit { self.random_transferee().unwrap_or(to) } else { to };
        let timed_out = self.now >= deadline;
        if let Role::Leader(leader) = &mut self.role {
            let sent_at = sent_at.filter(|_| !retry);
            let transfer = Transfer { to: next, is_explicit, deadline, sent_at };
            leader.transfer = (!timed_out).then_some(transfer);
        }
        if timed_out {
            self.output.events.push(Event::TransferTimedOut { to });
        } else if next != to {
            self.output.events.push(Event::TransferStarted { to: next });
        }
    }

    /// Transfers leadership if this leader's disk is full and another voter has free space. If none
    /// has, the leader stays so that reads are still served.
    pub(super) fn transfer_if_disk_full(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let has_space = |node: &NodeId| leader.followers.get(node).is_some_and(|p| !p.is_full);
        if self.disk.is_full
            && leader.transfer.is_none()
            && self.commit >= leader.term_start
            && self.best_transferee().is_some_and(|to| has_space(&to))
        {
            let _ = self.begin_transfer(None);
        }
    }

    /// A leader that is still loading its snapshot cannot serve clients, so at each heartbeat it
    /// sends TimeoutNow to a voter that may have finished loading. With read leases it waits first,
    /// because TimeoutNow costs the leader its read lease for the whole term.
    fn transfer_if_loading(&mut self) {
        let (Role::Leader(leader), timing) = (&self.role, &self.config.timing) else { return };
        let waits = timing.read_lease_drift_percent.is_some()
            && self.now - leader.since() < timing.election_timeout_max * LOADING_TIMEOUTS;
        if self.is_loading
            && !waits
            && let Some(transferee) = self.random_transferee()
            && let Role::Leader(leader) = &mut self.role
        {
            leader.read_lease_revoked = true;
            self.send(transferee, Body::TimeoutNow);
        }
    }

    /// Picks a random other voter that is up, has free disk space and has the whole log.
    fn random_transferee(&mut self) -> Option<NodeId> {
        let last = self.log.last_index();
        let is_ready = |(_, p): &(&NodeId, &Progress)| !p.is_full && p.match_index == last;
        let ready: Vec<NodeId> = self.voters_up().filter(is_ready).map(|(node, _)| *node).collect();
        let choice = self.rng.next_u64().checked_rem(ready.len() as u64)?;
        ready.get(choice as usize).copied()
    }

    /// Handles TimeoutNow: campaigns immediately, without a pre-vote (thesis §3.10).
    pub(super) fn on_timeout_now(&mut self, from: NodeId) {
        let is_from_leader =
            matches!(&self.role, Role::Follower(follower) if follower.leader == Some(from));
        if !is_from_leader || !self.inspect().can_campaign() || self.disk_is_stalled() {
            return;
        }
        self.output.events.push(Event::TimeoutNowReceived { leader: from });
        self.become_candidate(Campaign::Transfer);
    }
}

impl Inspection<'_> {
    /// The transferee, while a transfer is in progress.
    pub fn transfer_target(self) -> Option<NodeId> {
        match &self.raft.role {
            Role::Leader(leader) => leader.transfer.map(|transfer| transfer.to),
            Role::Follower(_) | Role::Candidate(_) => None,
        }
    }

    /// How long a transfer that starts now may take: an election timeout or, with slow disks, long
    /// enough for the pending writes to commit and for the transferee to persist its vote.
    pub fn transfer_timeout(self) -> Duration {
        let timeout = self.raft.config.timing.election_timeout_max;
        let Role::Leader(leader) = &self.raft.role else { return timeout };
        timeout.max(leader.commit_latency * 4)
    }
}
