//! Incarnations: detecting nodes that lost their data, and admitting them again.
//!
//! Raft assumes that a voter never loses its vote or the entries it acknowledged. A wiped or
//! corrupt data directory breaks that assumption, so every new directory gets a random
//! [`Incarnation`], and the configuration records the *admitted* incarnation of each member. Votes
//! and acknowledgements from any other, *unadmitted* incarnation do not count.
//!
//! When a member's admitted incarnation is silent and another one responds, the leader demotes the
//! member to a learner with the new incarnation. It then catches up and is promoted like any other
//! learner (see [`change`](super::change)). The demotion is a configuration change, so it needs a
//! quorum of voters that still have their data. Without one the cluster halts, because committed
//! entries may be lost.
//!
//! Clusters have an incarnation too: that of the leader that bootstrapped them. It distinguishes
//! two clusters that were bootstrapped with the same addresses. A node of the other one is
//! *foreign*.

use crate::event::{Event, StepDownReason};
use crate::id::{EntryId, Incarnation, Index, NodeId, StreamId, Term};
use crate::injected::{Bug, injected};
use crate::message::{AppendResult, Body, Message, VoteRejection};
use crate::raft::{Inspection, Raft, Role};
use crate::time::Instant;
use std::collections::BTreeMap;

/// The sender of a message, and its admission status as the receiver sees it.
#[derive(Clone, Copy, Debug)]
pub(super) struct Sender {
    pub(super) id: NodeId,
    pub(super) incarnation: Incarnation,
    /// The sender has a member's id but is not that member's admitted incarnation.
    pub(super) is_unadmitted: bool,
    /// The sender's log lacks the cluster incarnation that is committed here.
    pub(super) is_foreign: bool,
}

/// A node's volatile knowledge about its own admission and that of its peers.
#[derive(Clone, Debug, Default)]
pub(super) struct Incarnations {
    /// Members whose messages come from an unadmitted incarnation.
    unadmitted: BTreeMap<NodeId, Unadmitted>,
    /// This node is not admitted, so it neither votes nor campaigns. Either no configuration in its
    /// log lists it, or a peer rejected it with [`VoteRejection::NotAdmitted`].
    pub(super) not_admitted: bool,
    /// This node rejected a candidate with an older log, so it may be the only node that can win.
    /// It may then campaign even as a learner (thesis §4.2.2).
    pub(super) may_be_only_electable: bool,
    /// Whether [`Event::QuorumLost`] has been emitted for the current outage.
    quorum_lost: bool,
    /// The cluster incarnation of the last foreign leader that was reported.
    foreign_cluster: Incarnation,
}

/// The last contact with an unadmitted incarnation.
#[derive(Clone, Copy, Debug)]
struct Unadmitted {
    incarnation: Incarnation,
    term: Term,
    heard_at: Instant,
    /// Set when a vote reply showed that no newer configuration admits this incarnation. The member
    /// counts as lost until this time. Its other messages do not reset it, as they may be delayed.
    lost_until: Option<Instant>,
}

/// The admission of peers.
impl Raft {
    /// Records which incarnation of `node` sent `message`. Returns whether it is unadmitted.
    pub(super) fn record_incarnation(
        &mut self,
        node: NodeId,
        incarnation: Incarnation,
        message: &Message,
    ) -> bool {
        let progress = match &self.role {
            Role::Leader(leader) => leader.followers.get(&node),
            Role::Follower(_) | Role::Candidate(_) => None,
        };
        let is_unadmitted = match progress {
            // Until the log records an initial member's incarnation, the first to respond counts.
            Some(progress) => {
                progress.incarnation != Incarnation::UNKNOWN && progress.incarnation != incarnation
            }
            None => self.configuration().is_unadmitted(node, incarnation),
        };
        if injected(Bug::TrustsAnyIncarnation) {
            return false;
        }
        if is_unadmitted {
            // Each admission starts a new stream. A message outside the current stream may be a
            // delayed one from an earlier incarnation, so it is no evidence of data loss.
            if progress.is_some_and(|progress| !is_reply_in_stream(&message.body, progress.stream))
            {
                return true;
            }
            let unadmitted = &mut self.incarnations.unadmitted;
            let previous = unadmitted.get(&node).filter(|peer| peer.incarnation == incarnation);
            let lost_until = previous.and_then(|peer| peer.lost_until);
            let (term, heard_at) = (message.term, self.now);
            unadmitted.insert(node, Unadmitted { incarnation, term, heard_at, lost_until });
            self.report_if_quorum_lost();
        } else if self.incarnations.unadmitted.remove(&node).is_some() {
            self.incarnations.quorum_lost = false;
        }
        is_unadmitted
    }

    /// The unadmitted incarnation that is currently running as `node`, if any.
    ///
    /// It must have been heard from recently and in the current term. An older message may come
    /// from an incarnation that is long gone, and must not get the admitted one demoted.
    pub(super) fn unadmitted_incarnation(&self, node: NodeId) -> Option<Incarnation> {
        let peer = self.incarnations.unadmitted.get(&node)?;
        let is_recent = self.now - peer.heard_at <= self.config.timing.election_timeout_max;
        (is_recent && peer.term >= self.term()).then_some(peer.incarnation)
    }

    /// Emits [`Event::QuorumLost`] once if the voters that still have their data are not a quorum.
    ///
    /// A leader knows which incarnations are admitted. Any other node may have missed admissions
    /// while it was down, so it relies on the vote replies of those incarnations instead.
    fn report_if_quorum_lost(&mut self) {
        let is_leader = matches!(self.role, Role::Leader(_));
        let is_lost = |voter: NodeId| {
            if is_leader {
                !self.inspect().is_up(voter) && self.unadmitted_incarnation(voter).is_some()
            } else {
                let peer = self.incarnations.unadmitted.get(&voter);
                peer.is_some_and(|peer| peer.lost_until >= Some(self.now))
            }
        };
        let configuration = self.configuration();
        let has_quorum = configuration.has_quorum(|voter| !is_lost(voter));
        // A leader's existence proves that there is a quorum, whatever our configuration suggests.
        let has_leader = !is_leader && self.leader().is_some();
        if !has_quorum
            && !has_leader
            && !self.is_listed_as_other_incarnation()
            && !self.incarnations.quorum_lost
        {
            let lost = configuration.all_voters().filter(|voter| is_lost(*voter)).collect();
            self.output.events.push(Event::QuorumLost { lost });
            self.incarnations.quorum_lost = true;
        }
    }

    /// Handles a vote reply from an unadmitted incarnation. The vote does not count, but the reply
    /// can confirm data loss: the peer either says that it is not admitted, or grants the vote and
    /// therefore has no newer configuration that could admit it.
    pub(super) fn on_unadmitted_vote_reply(
        &mut self,
        node: NodeId,
        rejection: Option<VoteRejection>,
    ) {
        let is_lost = matches!(
            rejection,
            None | Some(VoteRejection::VoterNotAdmitted | VoteRejection::Unconfirmed)
        );
        if let Some(peer) = self.incarnations.unadmitted.get_mut(&node) {
            peer.lost_until = is_lost.then_some(self.now + self.config.timing.election_timeout_max);
            self.report_if_quorum_lost();
        }
    }

    /// Updates the admission state of this node and its peers after a configuration change.
    pub(super) fn refresh_admissions(&mut self) {
        self.refresh_own_admission();
        let configuration = &self.configurations.latest().1;
        let unadmitted = &mut self.incarnations.unadmitted;
        unadmitted.retain(|node, peer| configuration.is_unadmitted(*node, peer.incarnation));
    }
}

/// Foreign clusters.
impl Raft {
    /// Whether a log with the given cluster incarnation lacks the one that is committed here.
    ///
    /// Wiped machines can bootstrap a second cluster with the addresses of the first, and its
    /// leaders must find no followers in the first. By Leader Completeness (§5.4.3), every later
    /// leader of this cluster has the committed entry that names the cluster incarnation.
    pub(super) fn is_foreign(&self, cluster_incarnation: Incarnation) -> bool {
        let own = self.inspect().cluster_incarnation();
        own != Incarnation::UNKNOWN && own != cluster_incarnation
    }

    /// Returns whether to drop a foreign leader's message, and emits [`Event::ForeignLeader`] once.
    ///
    /// A sender in an earlier term may be a leader of this cluster that was deposed before its
    /// bootstrap entry committed, so it gets the usual stale-term reply. A sender in our term or a
    /// later one leads another cluster. That cluster is ignored from then on, or the two would
    /// depose each other's leaders forever.
    pub(super) fn ignore_foreign_leader(&mut self, node: NodeId, message: &Message) -> bool {
        let cluster = message.cluster_incarnation;
        let is_current = message.term >= self.term();
        let is_bootstrapped = cluster != Incarnation::UNKNOWN;
        let is_reported = is_bootstrapped && cluster == self.incarnations.foreign_cluster;
        if is_current && is_bootstrapped && !is_reported {
            self.incarnations.foreign_cluster = cluster;
            self.output.events.push(Event::ForeignLeader { node });
        }
        is_reported || is_current
    }
}

/// This node's own admission.
impl Raft {
    /// Sets `not_admitted` at startup, unless some configuration known to this node admits it.
    pub(super) fn restore_admission(&mut self) {
        let (id, incarnation) = (self.id(), self.config.incarnation);
        let is_admitted = self.configurations.0.iter().any(|(_, configuration)| {
            configuration.members.contains_key(&id) && !configuration.is_unadmitted(id, incarnation)
        });
        self.incarnations.not_admitted = !is_admitted;
    }

    /// Handles a peer's report, from any term, that the configuration at `index` does not admit
    /// this node. The node stops voting and campaigning until its own log admits it.
    pub(super) fn on_not_admitted(&mut self, by: NodeId, index: Index) {
        let (own_index, configuration) = self.configurations.latest();
        // Ignore a report that is older than our configuration. The indexes are equal if this node
        // was the leader and removed itself.
        let is_member = configuration.members.contains_key(&self.id());
        let is_credible = index > *own_index || (index == *own_index && !is_member);
        if !is_credible || self.incarnations.not_admitted {
            return;
        }
        self.incarnations.not_admitted = true;
        self.output.events.push(Event::NotAdmitted { by });
        // A follower keeps its state, because it may have requests in flight to its leader.
        if !matches!(self.role, Role::Follower(_)) {
            self.become_follower(self.term(), StepDownReason::NotAdmitted { by });
        }
    }

    /// Called on contact with a leader and on a configuration change. Resets what was inferred
    /// while there was no leader, and clears `not_admitted` if the latest configuration lists this
    /// incarnation. A leader contacts only members, so the earlier rejection is stale.
    pub(super) fn refresh_own_admission(&mut self) {
        self.incarnations.may_be_only_electable = false;
        self.incarnations.quorum_lost = false;
        if self.incarnations.not_admitted {
            let (index, configuration) = self.configurations.latest();
            let own = configuration.members.get(&self.config.id);
            let is_listed = own.is_some_and(|own| own.incarnation == self.config.incarnation);
            // Index 0 is the initial configuration, which comes from the settings, not a leader.
            self.incarnations.not_admitted = *index == Index(0) || !is_listed;
        }
    }

    /// Whether this node has an empty log and only the initial configuration, so that it would
    /// bootstrap a new cluster. A wiped member of an existing cluster looks the same.
    pub(super) fn is_uninitialized(&self) -> bool {
        let (index, configuration) = self.configurations.latest();
        let mut members = configuration.members.values();
        *index == Index(0)
            && self.log.last() == EntryId::default()
            && members.any(|member| member.incarnation == Incarnation::UNKNOWN)
    }

    /// Whether this node's own configuration lists a different incarnation under its id.
    pub(super) fn is_listed_as_other_incarnation(&self) -> bool {
        self.configuration().is_unadmitted(self.id(), self.config.incarnation)
    }
}

impl Inspection<'_> {
    /// Whether this node has data, but is not a member and has no leader. Its state then stays
    /// stale until an operator adds it again.
    pub fn is_removed(self) -> bool {
        self.raft.leader().is_none()
            && self.raft.log.last_index() > Index(0)
            && (self.raft.incarnations.not_admitted
                || !self.raft.configuration().members.contains_key(&self.raft.id())
                || self.raft.is_listed_as_other_incarnation())
    }
}

/// Whether `body` is a reply in the stream `current`. A stale-term reply never is: it echoes a
/// stream id from an earlier term.
fn is_reply_in_stream(body: &Body, current: StreamId) -> bool {
    match body {
        Body::AppendEntriesReply { result: AppendResult::StaleTerm, .. } => false,
        Body::AppendEntriesReply { stream, .. } | Body::InstallSnapshotReply { stream, .. } => {
            *stream == current
        }
        _ => false,
    }
}
