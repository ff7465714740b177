//! Keeps wiped nodes from running a second cluster at the addresses of the first.
//!
//! A wiped initial member cannot tell that it has run before. Its peers can: every message names
//! the incarnation that the sender's committed configuration admits for the recipient. If that is
//! another one, the recipient has a *predecessor*, which ran at its address before it.
//!
//! - A node with an empty log then does not bootstrap, and waits to be admitted.
//! - A node that has helped to bootstrap another cluster is *superseded*, and stops. A
//!   [restored](crate::Config::is_restored) cluster is exempt once it has formed.
//!
//! Terms, log lengths and clocks do not show which of two clusters is older. The order of
//! incarnations does: an initial member existed before its cluster, and its predecessor before
//! that, so a cluster that admitted the predecessor is the older one.

use crate::event::{Event, StepDownReason};
use crate::id::{EntryId, Incarnation, NodeId};
use crate::message::Message;
use crate::raft::{Inspection, Raft, Role};
use std::time::Duration;

impl Raft {
    /// Postpones the first campaign of a node that would bootstrap a cluster, so that an existing
    /// cluster can reach it first. `redial_delay` is the longest time that a peer takes to connect.
    /// A peer without a leader then sends nothing until its own election timeout.
    pub(super) fn delay_bootstrap(&mut self, redial_delay: Duration) {
        let timing = &self.config.timing;
        let spread = timing.election_timeout_max.saturating_sub(timing.election_timeout_min);
        if self.is_uninitialized()
            && let Role::Follower(follower) = &mut self.role
        {
            follower.election_deadline = follower.election_deadline + redial_delay + spread;
        }
    }

    /// Acts on a message that shows that this node has a predecessor in another cluster.
    pub(super) fn check_for_predecessor(&mut self, from: NodeId, message: &Message) {
        if !self.shows_predecessor(message) || self.incarnations.not_admitted {
            return;
        }
        if self.log.last() == EntryId::default() {
            self.incarnations.not_admitted = true;
            // A leader readmits this node by itself, so there is nothing to report.
            if !message.body.is_from_leader() {
                self.output.events.push(Event::NotAdmitted { by: from });
            }
            if !matches!(self.role, Role::Follower(_)) {
                self.become_follower(self.term(), StepDownReason::NotAdmitted { by: from });
            }
        } else if self.is_initial_incarnation() && self.is_credible_witness(from, message) {
            self.incarnations.is_superseded = true;
            self.become_follower(self.term(), StepDownReason::NotAdmitted { by: from });
            self.output.events.push(Event::Superseded { by: from });
        }
    }

    /// Whether a restored node must drop `message`, because it comes from what is left of the
    /// cluster before the restore. That node would tell it not to campaign. Once the new cluster
    /// has formed, such a sender is [foreign](Self::is_foreign) instead.
    pub(super) fn is_from_straggler(&self, message: &Message) -> bool {
        self.config.is_restored
            && !self.has_formed()
            && !message.body.is_from_leader()
            && self.shows_predecessor(message)
    }

    fn shows_predecessor(&self, message: &Message) -> bool {
        let is_other_cluster = message.cluster_incarnation != Incarnation::UNKNOWN
            && message.cluster_incarnation != self.configuration().cluster_incarnation;
        is_other_cluster
            && ![Incarnation::UNKNOWN, self.config.incarnation].contains(&message.recipient)
    }

    /// Whether the entry that names this cluster's incarnation is committed.
    fn has_formed(&self) -> bool {
        self.configurations.at(self.commit).cluster_incarnation != Incarnation::UNKNOWN
    }

    /// Whether this incarnation existed before its cluster did. The predecessor of a node that
    /// joined later proves nothing: it may have belonged to a younger cluster.
    fn is_initial_incarnation(&self) -> bool {
        let configuration = self.configuration();
        configuration.cluster_incarnation == Incarnation::UNKNOWN
            || configuration.initial_incarnations.contains(&self.config.incarnation)
    }

    /// Whether `from` speaks for a cluster that is still in use, rather than being left over from
    /// one that was replaced on purpose.
    fn is_credible_witness(&self, from: NodeId, message: &Message) -> bool {
        if self.config.is_restored {
            // A node that was restored alone yields to the leader of a working cluster.
            return !self.has_formed() && message.body.is_from_leader();
        }
        let members = &self.configuration().members;
        match members.get(&from) {
            // The cluster was bootstrapped without this member. If it has recorded the member
            // instead, each side has a predecessor in the other: a directory was swapped back in,
            // and the order is unknown.
            Some(member) => member.incarnation == Incarnation::UNKNOWN,
            // A leader has a quorum behind it. A single node was bootstrapped without asking
            // anyone, so it yields to any witness.
            None => message.body.is_from_leader() || members.len() == 1,
        }
    }
}

impl Inspection<'_> {
    /// Whether this node has stopped because an older cluster exists at its address.
    pub fn is_superseded(self) -> bool {
        self.raft.incarnations.is_superseded
    }
}
