//! Leadership transfer (thesis §3.10): the leader takes no more writes, waits until the target has the
//! whole log, and tells it to stand for election at once. Everybody votes as always, only that a leader
//! is no reason to refuse. If the target does not take over within an election timeout, the leader leads
//! on.

use crate::error::Error;
use crate::id::NodeId;
use crate::raft::event::Event;
use crate::raft::membership::Refusal;
use crate::raft::message::Body;
use crate::raft::progress::Progress;
use crate::raft::{Raft, Role};
use crate::time::Instant;
use rand_core::Rng as _;

/// A transfer under way, as the leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Transfer {
    to: NodeId,
    /// Nobody else will do.
    is_named: bool,
    /// When to lead on.
    due: Instant,
    /// When the target was told, if it was.
    told_at: Option<Instant>,
}

impl Raft {
    /// Begins to hand over: to `to`, or to the voter that has most of the log. Returns to whom. Whether
    /// it succeeds shows in who leads, and in [`Raft::transfer_target`].
    pub fn transfer(&mut self, now: Instant, to: Option<NodeId>) -> Result<NodeId, Error> {
        let before = self.begin(now);
        let result = self.begin_transfer(to);
        before.check(self);
        result
    }

    /// To whom leadership is being handed over.
    pub fn transfer_target(&self) -> Option<NodeId> {
        match &self.role {
            Role::Leader(leader) => leader.transfer.map(|transfer| transfer.to),
            Role::Follower(_) | Role::Candidate(_) => None,
        }
    }

    pub(super) fn begin_transfer(&mut self, to: Option<NodeId>) -> Result<NodeId, Error> {
        let refuse = |why| Err(Error::Refused { why });
        let Role::Leader(leader) = &self.role else {
            return Err(Error::NotLeader { hint: self.leader() });
        };
        if leader.transfer.is_some() {
            return refuse(Refusal::TransferInProgress);
        }
        let is_named = to.is_some();
        let to = match to {
            Some(to) if to == self.id() => return refuse(Refusal::AlreadyLeads(to)),
            // A learner can be told, and would never be elected (hashicorp/raft PR 308).
            Some(to) if !self.configuration().voters.contains(&to) => {
                return refuse(Refusal::NotAVoter(to));
            }
            Some(to) if self.is_silent(to) => return refuse(Refusal::Silent(to)),
            Some(to) => to,
            None => match self.fittest_voter() {
                Some(to) => to,
                None => return refuse(Refusal::NobodyElse),
            },
        };
        let due = self.now + self.config.timing.election_timeout_max;
        if let Role::Leader(leader) = &mut self.role {
            leader.transfer = Some(Transfer { to, is_named, due, told_at: None });
        }
        self.output.events.push(Event::TransferStarted { to });
        Ok(to)
    }

    /// Whether a leader has waited long enough for a word of `node`. One that was elected just now has not.
    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        let Role::Leader(leader) = &self.role else { return false };
        self.now - leader.since() > self.config.timing.election_timeout_max && !self.is_up(node)
    }

    /// The other voter that is up, has room for writes, and has most of the log.
    pub(super) fn fittest_voter(&self) -> Option<NodeId> {
        // Of several, the first: the order of nodes is as good as any.
        let fittest = self.voters_up().rev().max_by_key(|(_, p)| (!p.is_full, p.match_index));
        fittest.map(|(node, _)| *node)
    }

    /// The other voters that this leader hears from.
    fn voters_up(&self) -> impl DoubleEndedIterator<Item = (&NodeId, &Progress)> {
        let voters = &self.configuration().voters;
        let is_up = |&(node, _): &(&NodeId, &Progress)| voters.contains(node) && self.is_up(*node);
        self.followers().filter(is_up)
    }

    /// Tells the target, once it has the log and all of it is committed, so that nobody is left waiting.
    pub(super) fn go_on_with_transfer(&mut self) {
        let (last, commit) = (self.log.last_index(), self.commit);
        let Role::Leader(leader) = &mut self.role else { return };
        let Some(transfer) = &mut leader.transfer else { return };
        let to = transfer.to;
        let has_all = leader.followers.get(&to).is_some_and(|p| p.match_index == last);
        if has_all && commit == last && transfer.told_at.is_none() {
            transfer.told_at = Some(self.now);
            // From now on the target may be elected whatever the others have promised (etcd's and
            // openraft's lease reads failed here, openraft #1747).
            leader.lease_is_void = true;
            self.send(to, Body::TimeoutNow);
        }
    }

    /// At a heartbeat: lets another lead if that is asked for or better.
    pub(super) fn hand_over_if_better(&mut self) {
        self.end_or_repeat_transfer();
        self.make_way_if_full();
        self.make_way_if_loading();
    }

    /// Leads on if the target did not take over, or tells it again when it had the time. Unless it was named another may be
    /// told: one whose state is still being read stays where it is (`leaves_it_to_others`).
    fn end_or_repeat_transfer(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let Some(Transfer { to, is_named, due, told_at }) = leader.transfer else { return };
        // Two that stand at the same time could split the votes.
        let interval = self.config.timing.heartbeat_interval;
        let had_time = told_at.is_some_and(|at| self.now - at >= interval);
        let next = if had_time && !is_named { self.draw_heir().unwrap_or(to) } else { to };
        let is_over = self.now >= due;
        if let Role::Leader(leader) = &mut self.role {
            let told_at = told_at.filter(|_| !had_time);
            let transfer = Transfer { to: next, is_named, due, told_at };
            leader.transfer = (!is_over).then_some(transfer);
        }
        match is_over {
            true => self.output.events.push(Event::TransferTimedOut { to }),
            false if next != to => self.output.events.push(Event::TransferStarted { to: next }),
            false => {}
        }
    }

    /// A leader that can take no writes hands over to one that can. If there is none it leads on, since
    /// someone must answer reads.
    pub(super) fn make_way_if_full(&mut self) {
        let Role::Leader(leader) = &self.role else { return };
        let has_room = |node: &NodeId| leader.followers.get(node).is_some_and(|p| !p.is_full);
        if self.disk.is_full
            && leader.transfer.is_none()
            && self.commit >= leader.first
            && self.fittest_voter().is_some_and(|to| has_room(&to))
        {
            let _ = self.begin_transfer(None);
        }
    }

    /// A leader that cannot answer clients yet, since its state is still being read, tells another voter at each
    /// heartbeat to stand, for that one may have read its own. Nobody is told where leaders have leases: this one would lose
    /// its own for good.
    fn make_way_if_loading(&mut self) {
        let leads = matches!(self.role, Role::Leader(_));
        let has_leases = self.config.timing.lease_drift_percent.is_some();
        if leads
            && self.is_loading
            && !has_leases
            && let Some(heir) = self.draw_heir()
        {
            self.send(heir, Body::TimeoutNow);
        }
    }

    /// Any other voter that could lead at once, as far as can be seen from here.
    fn draw_heir(&mut self) -> Option<NodeId> {
        let last = self.log.last_index();
        let is_fit = |(_, p): &(&NodeId, &Progress)| !p.is_full && p.match_index == last;
        let fit: Vec<NodeId> = self.voters_up().filter(is_fit).map(|(node, _)| *node).collect();
        let drawn = self.rng.next_u64().checked_rem(fit.len() as u64)?;
        fit.get(drawn as usize).copied()
    }

    /// TimeoutNow, receiver implementation (thesis §3.10).
    pub(super) fn on_timeout_now(&mut self, from: NodeId) {
        let follows =
            matches!(&self.role, Role::Follower(follower) if follower.leader == Some(from));
        if !follows || !self.can_campaign() || self.disk_is_stalled() {
            return;
        }
        self.output.events.push(Event::ToldToStand { leader: from });
        self.stand_as_told();
    }
}
