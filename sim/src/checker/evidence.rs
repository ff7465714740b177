//! What each node can know from the messages that the network has delivered to it: which entries
//! its followers acknowledged, and how recently a quorum accepted its leader (thesis §6.4).
//!
//! The core's round numbers are under test, so they are not used. Instead the checker attaches its
//! own [`Stamp`] to each message, which the nodes never see, and follows the chain of causes:
//!
//! 1. A leader's message is stamped with the moment at which it is sent.
//! 2. A follower's reply carries the latest such moment that it has received in the same term.
//! 3. A leader is *confirmed* up to the latest moment that a quorum has returned in its term.
//! 4. A ReadIndex reply passes the leader's confirmation on to a follower.
//!
//! A node may serve a linearizable read only if it is confirmed up to the read's arrival.

use crate::checker::exemption::Exemption;
use crate::checker::view::View;
use raft_kv_consensus::{AppendResult, Body, Configuration, Message};
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Term};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Envelope, PeerBody};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A position in the order of the checker's observations. Unlike simulated time, it has no ties.
pub(super) type Tick = u64;

/// A moment in a leader's term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Moment {
    tick: Tick,
    /// The time on the leader's clock.
    clock: Instant,
}

/// The checker's note on a message in flight. Duplicates carry the same stamp.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stamp {
    sent: Tick,
    /// The moment that the message vouches for; see the module documentation.
    vouches_for: Moment,
}

/// The evidence that all nodes have received.
#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    tick: Tick,
    /// The length of a read lease on the leader's clock; zero without leases.
    lease: Duration,
    nodes: BTreeMap<NodeId, Received>,
    /// When each node's disk was last wiped or rolled back.
    lost_at: BTreeMap<NodeId, Tick>,
}

/// The evidence that one node has received since it started.
#[derive(Clone, Debug, Default)]
struct Received {
    /// The node's clock at its latest step.
    clock: Instant,
    /// The latest moment received from the leader of each term.
    from_leader: BTreeMap<Term, Moment>,
    replies: BTreeMap<(Term, NodeId, Incarnation), Replies>,
    /// The node may serve the reads that arrived up to here.
    confirmed: Tick,
    /// The last term in which it sent TimeoutNow, which ends its read lease (thesis §3.10).
    transferred_in: Option<Term>,
}

/// A summary of one follower's replies in one term.
#[derive(Clone, Copy, Debug, Default)]
struct Replies {
    returned: Moment,
    /// The highest match index, and when it was sent.
    acknowledged: (Index, Tick),
}

impl Evidence {
    /// Allows read leases if `timing` enables them (thesis §6.4.1).
    pub(super) fn allow_leases(&mut self, timing: &Timing) {
        self.lease = timing.read_lease_drift_percent.map_or(Duration::ZERO, |drift| {
            timing.election_timeout_min * 100u32.saturating_sub(drift) / (100 + drift.min(100))
        });
    }

    /// Returns a tick that is later than all previous ones.
    pub(super) fn tick(&mut self) -> Tick {
        self.tick += 1;
        self.tick
    }

    /// Records that a node has restarted, and so has forgotten all messages.
    pub(super) fn on_start(&mut self, node: NodeId) {
        self.nodes.remove(&node);
    }

    /// Records that a node's disk was wiped or rolled back.
    pub(super) fn on_disk_lost(&mut self, node: NodeId) {
        let tick = self.tick();
        self.lost_at.insert(node, tick);
    }

    /// Records the time on a node's clock.
    pub(super) fn on_clock(&mut self, node: NodeId, clock: Instant) {
        self.nodes.entry(node).or_default().clock = clock;
    }

    /// Returns the stamp for a message that is being sent.
    pub(super) fn on_send(&mut self, envelope: &Envelope) -> Stamp {
        let PeerBody::Raft(Message { term, body, .. }) = &envelope.body else {
            return Stamp::default();
        };
        let sent = self.tick();
        let sender = self.nodes.entry(envelope.from).or_default();
        let vouches_for = match body {
            Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => {
                Moment { tick: sent, clock: sender.clock }
            }
            Body::AppendEntriesReply { .. } | Body::InstallSnapshotReply { .. } => {
                sender.from_leader.get(term).copied().unwrap_or_default()
            }
            Body::ReadIndexReply { .. } => Moment { tick: sender.confirmed, clock: sender.clock },
            Body::TimeoutNow => {
                sender.transferred_in = Some(*term);
                Moment::default()
            }
            _ => Moment::default(),
        };
        Stamp { sent, vouches_for }
    }

    /// Records that a message has reached its recipient.
    pub(super) fn on_deliver(&mut self, envelope: &Envelope, stamp: Stamp) {
        let Envelope { from, incarnation, to, body } = envelope;
        let PeerBody::Raft(Message { term, body, .. }) = body else { return };
        let recipient = self.nodes.entry(*to).or_default();
        let match_index = match body {
            Body::AppendEntries { .. } | Body::InstallSnapshot { .. } => {
                let latest = recipient.from_leader.entry(*term).or_default();
                *latest = stamp.vouches_for.max(*latest);
                return;
            }
            Body::ReadIndexReply { .. } => {
                recipient.confirmed = recipient.confirmed.max(stamp.vouches_for.tick);
                return;
            }
            Body::AppendEntriesReply { result, .. } => match result {
                AppendResult::Matched { match_index } | AppendResult::Full { match_index } => {
                    *match_index
                }
                AppendResult::Mismatch { .. } => Index(0),
                // It answers a message of an earlier term.
                AppendResult::StaleTerm => return,
            },
            Body::InstallSnapshotReply { .. } => Index(0),
            _ => return,
        };
        let replies = recipient.replies.entry((*term, *from, *incarnation)).or_default();
        replies.returned = replies.returned.max(stamp.vouches_for);
        replies.acknowledged = replies.acknowledged.max((match_index, stamp.sent));
    }

    /// Advances a leader's confirmation after a step. `before` is its previous configuration.
    pub(super) fn confirm_leader(&mut self, view: &View<'_>, before: &Configuration) {
        let tick = self.tick();
        let leader = self.nodes.entry(view.node).or_default();
        let now = Moment { tick, clock: leader.clock };
        let mut returned = leader.returned_by_quorum(view, view.configuration, now);
        if Exemption::ConfigurationChangedInStep.applies_if(before != view.configuration) {
            returned = returned.max(leader.returned_by_quorum(view, before, now));
        }
        let has_lease = returned != Moment::default()
            && now.clock - returned.clock < self.lease
            && leader.transferred_in != Some(view.term);
        let confirmed = if Exemption::ReadLease.applies_if(has_lease) { now } else { returned };
        leader.confirmed = leader.confirmed.max(confirmed.tick);
    }

    /// Whether `node` may serve a read that arrived at `arrived`.
    pub(super) fn is_confirmed(&self, node: NodeId, arrived: Tick) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.confirmed > arrived)
    }

    /// Whether the leader of `term` has received an acknowledgement of `index` from a disk that was
    /// lost after sending it. [`Incarnation::UNKNOWN`] stands for any incarnation of the follower.
    pub(super) fn was_acknowledged_before_loss(
        &self,
        (leader, term): (NodeId, Term),
        (follower, incarnation): (NodeId, Incarnation),
        index: Index,
    ) -> bool {
        let (Some(leader), Some(lost_at)) = (self.nodes.get(&leader), self.lost_at.get(&follower))
        else {
            return false;
        };
        let mut replies = leader.replies_from(term, follower, incarnation);
        Exemption::AcknowledgedBeforeLoss.applies_if(replies.any(
            |Replies { acknowledged: (highest, sent), .. }| *highest >= index && sent < lost_at,
        ))
    }
}

impl Received {
    /// The replies from one incarnation of a follower, or from all if it is unknown.
    fn replies_from(
        &self,
        term: Term,
        follower: NodeId,
        incarnation: Incarnation,
    ) -> impl Iterator<Item = &Replies> {
        let (first, last) = match incarnation {
            Incarnation::UNKNOWN => (Incarnation(0), Incarnation(u64::MAX)),
            known => (known, known),
        };
        self.replies.range((term, follower, first)..=(term, follower, last)).map(|(_, all)| all)
    }

    /// The latest moment that a quorum of admitted voters has returned in the leader's term. The
    /// leader itself counts as having returned `now`.
    fn returned_by_quorum(
        &self,
        view: &View<'_>,
        configuration: &Configuration,
        now: Moment,
    ) -> Moment {
        let returned = |voter: &NodeId| {
            if *voter == view.node {
                return now;
            }
            let admitted = configuration.members.get(voter).map(|member| member.incarnation);
            let replies = self.replies_from(view.term, *voter, admitted.unwrap_or_default());
            replies.map(|replies| replies.returned).max().unwrap_or_default()
        };
        let by_majority = |voters: &BTreeSet<NodeId>| {
            let mut moments: Vec<Moment> = voters.iter().map(returned).collect();
            moments.order();
            moments.get(voters.len().checked_sub(1)? / 2).copied()
        };
        let sets = [&configuration.voters, &configuration.outgoing];
        sets.into_iter().filter_map(by_majority).min().unwrap_or_default()
    }
}
