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
