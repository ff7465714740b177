//! Keeps a wiped initial member from bootstrapping its cluster a second time.
//!
//! Such a node cannot tell that it has run before. Its peers can: every message names the
//! incarnation that the sender's committed configuration admits for the recipient. If that is
//! another one, the recipient has a *predecessor*, and waits to be admitted.
//!
//! This works only if a peer is heard in time. It is therefore the caller who must decide whether a
//! cluster is new; see [`Config::initial_members`](crate::Config::initial_members).

use crate::event::{Event, StepDownReason};
use crate::id::{EntryId, Incarnation, NodeId};
use crate::message::Message;
use crate::raft::{Raft, Role};
use crate::time::Instant;
use std::time::Duration;

impl Raft {
    /// Sets the time of the first campaign of a node that would bootstrap a cluster.
    ///
    /// A restored node keeps its election timeout even if it is alone. A leader of its source needs
    /// that time to object to being replaced (seed 145000488).
    pub(super) fn schedule_bootstrap(&mut self) {
        let Some(redial_delay) = self.config.bootstrap_delay else { return };
        let is_sole_member = self.configuration().members.keys().eq([&self.id()]);
        if self.is_uninitialized() && is_sole_member && self.config.expects_no_peer {
            self.set_first_campaign(self.now + redial_delay);
        } else if self.is_uninitialized() {
            self.delay_bootstrap(self.deadline(), redial_delay);
        } else if is_sole_member && self.unconfirmed.is_some() {
            // This may be a copy from before the cluster grew. Only the later members can say so.
            self.delay_bootstrap(self.deadline(), redial_delay);
        }
    }

    /// Has a node that expected no peer wait as long as any other, because one has linked.
    pub(super) fn await_word_of_peer(&mut self) {
        if std::mem::take(&mut self.config.expects_no_peer)
            && let Some(redial_delay) = self.config.bootstrap_delay
            && self.is_uninitialized()
        {
            let timeout = self.random_election_deadline();
            self.delay_bootstrap(timeout, redial_delay);
        }
    }

    /// Postpones the first campaign beyond the election `timeout`, so that an existing cluster can
    /// reach this node first. `redial_delay` is the longest time that a peer takes to connect. A
    /// peer without a leader then sends nothing until its own election timeout.
    fn delay_bootstrap(&mut self, timeout: Instant, redial_delay: Duration) {
        let timing = &self.config.timing;
        let spread = timing.election_timeout_max.saturating_sub(timing.election_timeout_min);
        self.set_first_campaign(timeout + redial_delay + spread);
    }

    fn set_first_campaign(&mut self, deadline: Instant) {
        if let Role::Follower(follower) = &mut self.role {
            follower.election_deadline = deadline;
        }
    }

    /// Gives up the bootstrap if `message` shows that this empty node has a predecessor.
    pub(super) fn check_for_predecessor(&mut self, from: NodeId, message: &Message) {
        if !self.shows_predecessor(message)
            || self.incarnations.not_admitted
            || self.log.last() != EntryId::default()
        {
            return;
        }
        self.incarnations.not_admitted = true;
        // A leader readmits this node by itself, so there is nothing to report.
        if !message.body.is_from_leader() {
            self.output.events.push(Event::NotAdmitted { by: from });
        }
        if !matches!(self.role, Role::Follower(_)) {
            self.become_follower(self.term(), StepDownReason::NotAdmitted { by: from });
        }
    }

    /// Whether a restored node must drop `message`, because it comes from what is left of the
    /// cluster before the restore. That node would tell it not to campaign. Once the new cluster
    /// has formed, such a sender is [foreign](Self::is_foreign) instead.
    pub(super) fn is_from_straggler(&self, message: &Message) -> bool {
        self.config.is_restored
            && self.inspect().cluster_incarnation() == Incarnation::UNKNOWN
            && !message.body.is_from_leader()
            && self.shows_predecessor(message)
    }

    fn shows_predecessor(&self, message: &Message) -> bool {
        let is_other_cluster = message.cluster_incarnation != Incarnation::UNKNOWN
            && message.cluster_incarnation != self.configuration().cluster_incarnation;
        is_other_cluster
            && ![Incarnation::UNKNOWN, self.config.incarnation].contains(&message.recipient)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Durable, Hint, Input, Member};

    const REDIAL_DELAY: Duration = Duration::from_millis(100);

    fn empty_member_of(size: u64, expects_no_peer: bool) -> Raft {
        let members = (1..=size).map(|id| Member::new(NodeId(id), "host:1")).collect();
        let config = Config::new(NodeId(1), Incarnation(1), members, 1);
        let config = Config { bootstrap_delay: Some(REDIAL_DELAY), expects_no_peer, ..config };
        Raft::restore(config, Durable::default(), Instant(0)).unwrap()
    }

    fn waits_for_an_election_timeout_too(raft: &Raft) -> bool {
        raft.deadline() >= raft.now + REDIAL_DELAY + raft.config.timing.election_timeout_max
    }

    #[test]
    fn sole_member_that_expects_no_peer_waits_only_for_a_dial() {
        assert_eq!(empty_member_of(1, true).deadline(), Instant(0) + REDIAL_DELAY);
        assert!(waits_for_an_election_timeout_too(&empty_member_of(1, false)));
        assert!(waits_for_an_election_timeout_too(&empty_member_of(3, true)));
    }

    #[test]
    fn first_link_brings_back_the_whole_wait_and_a_later_one_adds_nothing() {
        let mut raft = empty_member_of(1, true);
        let linked = || Input::Hint(Hint::PeerLinked(NodeId(2)));
        raft.step(Instant(99_000), linked());
        assert!(waits_for_an_election_timeout_too(&raft));
        let deadline = raft.deadline();
        raft.step(Instant(500_000), linked());
        assert_eq!(raft.deadline(), deadline);
    }
}
