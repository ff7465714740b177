//! Which [`Rule`]s the nodes have applied. The core reports only some of them as events. The others
//! follow from the change in a node's state, and from the messages that it sent.

use crate::simulation::record::retention::{ITEMS_MAX, trim_oldest};
use crate::simulation::role::Role;
use crate::simulation::rule::Rule;
use raft_kv_consensus::{
    AppendResult, Body, Event, Mode, Payload, Raft, StepDownReason, VoteRejection,
};
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Envelope, PeerBody, Replica};
use raft_kv_sim::trace::{Line, TraceEvent};
use raft_kv_sim::{Command, Node, Packet, Sim};
use std::collections::VecDeque;

/// One use of a rule by a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppliedRule {
    /// The step in which the node applied it.
    pub step: u64,
    /// The time of that step.
    pub at: Instant,
    /// The node.
    pub node: NodeId,
    /// The rule.
    pub rule: Rule,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Rules {
    /// Oldest first.
    applied: Vec<AppliedRule>,
    /// Each node's state after the last recorded step. `None` if it is down.
    states: Vec<Option<State>>,
    /// The number of messages sent until then, and a lower bound on the IDs of later ones.
    messages: u64,
    next_message_id: u64,
}

/// The variables of Figure 2, as far as they reveal a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct State {
    role: Role,
    term: Term,
    last: Index,
    commit: Index,
    applied: Index,
    /// For a leader, the number of followers and the sums of their matchIndex and nextIndex.
    progress: (usize, u64, u64),
}

impl State {
    fn of(replica: &Replica) -> Self {
        let raft = replica.raft();
        let progress =
            raft.inspect().followers().fold((0, 0, 0), |(count, matched, next), (_, it)| {
                (count + 1, matched + it.match_index.0, next + it.next_index.0)
            });
        Self {
            role: Role::of(raft),
            term: raft.term(),
            last: raft.log().last_index(),
            commit: raft.commit_index(),
            applied: replica.applied_index(),
            progress,
        }
    }
}

impl Rules {
    /// The rules applied up to and including `step`, oldest first.
    pub(super) fn until(&self, step: u64) -> &[AppliedRule] {
        &self.applied[..self.applied.partition_point(|applied| applied.step <= step)]
    }

    /// Reverts to the state after `step`, at which `sim` is.
    pub(super) fn truncate(&mut self, step: u64, sim: &Sim) {
        self.applied.truncate(self.until(step).len());
        self.states = sim.nodes().map(|node| node.replica().map(State::of)).collect();
        self.messages = sim.counters().messages;
        self.next_message_id = sim.flights().map(|flight| flight.id + 1).max().unwrap_or_default();
    }

    /// Records the step that `sim` has just taken, and that produced `lines`.
    pub(super) fn update(&mut self, step: u64, sim: &Sim, lines: &VecDeque<Line>) {
        let start = self.applied.len();
        let mut push = |node, rule| {
            let applied = AppliedRule { step, at: sim.now(), node, rule };
            if !self.applied[start..].contains(&applied) {
                self.applied.push(applied);
            }
        };
        for (node, state) in sim.nodes().zip(&mut self.states) {
            let before = std::mem::replace(state, node.replica().map(State::of));
            match (before, *state) {
                (Some(before), Some(after)) => {
                    of_node(node, before, after, lines, &mut |rule| push(node.id(), rule));
                }
                (None, Some(_)) if has_restored_commit(node) => {
                    push(node.id(), Rule::RestoreCommit);
                }
                _ => {}
            }
        }
        if std::mem::replace(&mut self.messages, sim.counters().messages) != self.messages {
            // The network makes these copies, not a node.
            let are_copies = lines.iter().any(|line| {
                use Command::{Message, ReplayMessages};
                matches!(line.event, TraceEvent::Command(Message { .. } | ReplayMessages))
            });
            let first_id = self.next_message_id;
            for flight in sim.flights().filter(|flight| flight.id >= first_id) {
                self.next_message_id = self.next_message_id.max(flight.id + 1);
                if let Packet::Peer(envelope) = &flight.packet
                    && !are_copies
                {
                    of_message(sim, envelope).iter().for_each(|rule| push(envelope.from, *rule));
                }
            }
        }
        trim_oldest(&mut self.applied, ITEMS_MAX);
    }
}

/// Passes the rules that a node applied in one step to `push`, causes before their effects.
fn of_node(
    node: &Node,
    before: State,
    after: State,
    lines: &VecDeque<Line>,
    push: &mut dyn FnMut(Rule),
) {
    let own_lines = || lines.iter().filter(|line| line.node == Some(node.id()));
    let has = |matches: fn(&Event) -> bool| own_lines().filter_map(Line::raft_event).any(matches);
    if before == after && !has(|_| true) {
        return;
    }
    let has_campaigned = has(|event| matches!(event, Event::ElectionStarted { .. }));
    let was_told_to = has(|event| matches!(event, Event::TimeoutNowReceived { .. }));
    let has_installed = has(|event| matches!(event, Event::SnapshotInstalled { .. }));
    let has_truncated = has(|event| matches!(event, Event::Truncated { .. }));
    let kept_leading = before.role == Role::Leader && before.term == after.term;
    let follows = after.role == Role::Follower && !kept_leading && !has_installed;
    let ((followers, matched, next), old) = (after.progress, before.progress);
    let has_same_followers = kept_leading && followers == old.0;
    let raft = node.replica().map(Replica::raft);
    let mut push_if = |condition: bool, rule| condition.then(|| push(rule));

    push_if(after.term > before.term && !has_campaigned, Rule::AdoptTerm);
    push_if(has_campaigned && !was_told_to && before.role == Role::Follower, Rule::FollowerTimeout);
    push_if(has_campaigned && before.role == Role::Candidate, Rule::CandidateTimeout);
    for rule in own_lines().filter_map(Line::raft_event).filter_map(of_event) {
        push_if(true, rule);
    }
    let mut appended = (before.last.0 + 1..=after.last.0).map(Index);
    let is_command = |raft: &Raft, index| {
        raft.log().entry(index).is_some_and(|entry| matches!(entry.payload, Payload::Command(_)))
    };
    let has_command = kept_leading && appended.any(|it| raft.is_some_and(|r| is_command(r, it)));
    push_if(after.role == Role::Leader && !kept_leading, Rule::AppendNoop);
    push_if(has_command, Rule::AppendCommand);
    push_if(has_same_followers && matched > old.1, Rule::RecordMatch);
    push_if(has_same_followers && next < old.2, Rule::BackOff);
    push_if(follows && (after.last > before.last || has_truncated), Rule::AppendEntries);
    push_if(kept_leading && after.commit > before.commit, Rule::Commit);
    push_if(follows && after.commit > before.commit, Rule::FollowCommit);
    push_if(after.applied > before.applied && !has_installed, Rule::Apply);
}

fn of_event(event: &Event) -> Option<Rule> {
    Some(match event {
        Event::VoteRejected { reason: VoteRejection::LeaderAlive { .. }, .. } => Rule::Stickiness,
        Event::PreVoteStarted { .. } => Rule::PreVote,
        Event::ElectionStarted { .. } => Rule::StartElection,
        Event::VoteGranted { pre_vote: false, .. } => Rule::GrantVote,
        Event::VoteRejected { pre_vote: false, reason, .. } => match reason {
            VoteRejection::StaleTerm => Rule::RefuseStaleCandidate,
            VoteRejection::AlreadyVoted { .. } => Rule::RefuseSecondVote,
            VoteRejection::LogBehind { .. } => Rule::RefuseOutdatedLog,
            _ => return None,
        },
        Event::BecameLeader { .. } => Rule::WinElection,
        Event::BecameFollower { reason: StepDownReason::LeaderHeard { .. }, .. } => {
            Rule::YieldToLeader
        }
        Event::BecameFollower { reason: StepDownReason::NoQuorum, .. } => Rule::CheckQuorum,
        Event::Truncated { .. } => Rule::Truncate,
        _ => return None,
    })
}

/// Whether a node that has just started knows of commits beyond its snapshot.
fn has_restored_commit(node: &Node) -> bool {
    let raft = node.replica().map(Replica::raft);
    raft.is_some_and(|raft| raft.commit_index() > raft.snapshot_last().index)
}

/// The rules by which a node has just sent a message.
fn of_message(sim: &Sim, Envelope { from, to, body, .. }: &Envelope) -> &'static [Rule] {
    let body = match body {
        PeerBody::Raft(message) => &message.body,
        PeerBody::Forward { .. } => return &[Rule::Forward],
        _ => return &[],
    };
    let is_probing = || {
        let sender = sim.nodes().find(|node| node.id() == *from).and_then(Node::replica);
        let mut followers = sender.into_iter().flat_map(|it| it.raft().inspect().followers());
        followers.any(|(id, progress)| id == to && matches!(progress.mode, Mode::Probe { .. }))
    };
    match body {
        Body::AppendEntries { entries, .. } => match (entries.is_empty(), is_probing()) {
            (true, false) => &[Rule::SendHeartbeat],
            (true, true) => &[Rule::SendHeartbeat, Rule::Probe],
            (false, false) => &[Rule::SendEntries, Rule::Pipeline],
            (false, true) => &[Rule::SendEntries],
        },
        Body::AppendEntriesReply { result: AppendResult::StaleTerm, .. } => {
            &[Rule::RejectStaleLeader]
        }
        Body::AppendEntriesReply { result: AppendResult::Mismatch { .. }, .. } => {
            &[Rule::RejectMismatch]
        }
        _ => &[],
    }
}
