//! Follows each node through a trace, and asks for the evidence behind each thing that it does.
//!
//! The checker does not predict what a node does next, because correct implementations differ in
//! that. It lets a node ignore any message, as the network might have lost it. But a vote, a
//! changed log or a higher commit index needs a message that permits it.
//!
//! The rules of Figure 2 depend only on the node's own lines, so they blame the node that made the
//! mistake. Another node's log can only excuse a step, by showing that it was safe. The properties
//! of Figure 3 compare nodes, and catch what a sparse trace hides.
//!
//! With threads, only `state` lines are in an exact order. A message may be logged as received
//! before other work, and as sent long after it was built. Evidence therefore never expires within
//! its term, and a send is compared with the node's history, and with its next state.

mod apply;
mod claims;
mod durability;
mod election;
mod follower;
mod leader;
mod safety;
mod service;
mod skipped;

use crate::applied::Applied;
use crate::log::{EntryId, Log};
use crate::report::{Skipped, Violation};
use crate::rule::Rule;
use crate::trace::{Event, Message, NodeId, Role, State, Trace};
use std::collections::BTreeMap;
use std::mem;

/// A broken rule, before it is known which step is to blame.
struct Breach {
    rule: Rule,
    /// A sentence without its subject, which is the node.
    what: String,
    cause: Option<usize>,
    /// The step to blame, if it is earlier than the one that revealed the breach.
    step: Option<usize>,
}

type Verdict = Result<(), Breach>;

fn broken(rule: Rule, cause: Option<usize>, what: String) -> Verdict {
    Err(Breach { rule, what, cause, step: None })
}

/// A node's latest state.
#[derive(Default)]
struct Current {
    id: NodeId,
    term: u64,
    role: Role,
    vote: Option<NodeId>,
    log: Log,
    /// The highest commit index that the node has had. Figure 2, taken literally, can lower it.
    commit: u64,
    /// Whether the node has logged a state since it started.
    is_known: bool,
}

impl Current {
    fn leads(&self, term: u64) -> bool {
        self.role == Role::Leader && self.term == term
    }

    fn finds_stale(&self, request: &Message) -> bool {
        self.is_known && request.term < self.term
    }
}

/// How a `state` line differs from the previous one.
struct Change<'a> {
    step: usize,
    state: &'a State,
    /// Whether the state comes from the disk, so that no message has to explain it.
    is_first: bool,
    old_term: u64,
    old_role: Role,
    old_vote: Option<NodeId>,
    old_last: EntryId,
    old_base: EntryId,
    /// The logs agree up to this index.
    kept: u64,
    /// The term of the first entry that was removed.
    removed_term: Option<u64>,
    /// The first entry after that one which is still there.
    leftover: Option<u64>,
    /// Whether the log was replaced by a snapshot whose last entry it did not have.
    is_replaced: bool,
}

#[derive(Default)]
struct Node {
    now: Current,
    election: election::Election,
    follower: follower::Follower,
    leader: leader::Leader,
    promises: durability::Promises,
    /// Sends and applications that the latest state does not explain. The next one may.
    doubts: Vec<Doubt>,
    state_machine: apply::StateMachine,
    saved_snapshot: service::SavedSnapshot,
}

#[derive(Clone, Copy)]
struct Doubt {
    step: usize,
    /// For a reply, the step that received its request, if that is certain.
    request: Option<usize>,
}

/// Returns the first step that breaks each rule, in the trace's order, and what was not checked.
/// A node is followed only up to an unread line, since that line could explain whatever follows.
pub(crate) fn check(trace: &Trace, applied: &Applied) -> (Vec<Violation>, Vec<Skipped>) {
    let mut checker = Checker {
        trace,
        applied,
        is_delivered: durability::deliveries(trace),
        safety: safety::Safety::default(),
        proposals: service::Proposals::default(),
        claims: claims::Claims::default(),
        states_trail: false,
        violations: Vec::new(),
    };
    let mut nodes = BTreeMap::<NodeId, Node>::new();
    let precedes_unread = trace.precedes_unread();
    for (position, step) in trace.steps.iter().enumerate().filter(|(at, _)| precedes_unread[*at]) {
        let node = nodes.entry(step.node).or_default();
        node.now.id = step.node;
        checker.step(node, position);
        if trace.given.log && matches!(step.event, Event::State(_) | Event::Send { .. }) {
            credit_replica(&mut nodes, step.node);
        }
    }
    // If states are logged after sends, the state that would explain these has been cut off.
    for node in nodes.values_mut().filter(|node| node.now.is_known) {
        if !checker.states_trail && trace.unread.is_empty() {
            checker.settle(node);
        }
    }
    if let Some((step, breach)) = mem::take(&mut checker.claims).finish() {
        checker.record(step, Err(breach));
    }
    if let Some((step, verdict)) = checker.proposals.finish(trace) {
        checker.record(step, verdict);
    }
    checker.violations.sort_by_key(|violation| violation.step);
    let has_unclear_resets = nodes.values().any(|node| node.election.has_unclear_resets);
    (checker.violations, skipped::skipped(trace, has_unclear_resets))
}

/// Tells a follower's leader how much of its log that follower really has. A reply can say so in
/// ways that a trace does not show. This only ever excuses the leader.
fn credit_replica(nodes: &mut BTreeMap<NodeId, Node>, id: NodeId) {
    let Node { now, follower, .. } = &nodes[&id];
    let term = now.term;
    let Some(leader) = follower.leader_of(term).filter(|_| now.is_known) else { return };
    let Some(led) = nodes.get(&leader).filter(|it| it.now.leads(term)) else { return };
    let index = led.now.log.shared_with(&now.log);
    nodes.entry(leader).and_modify(|it| it.leader.credit(term, id, index));
}

/// Compares a reply with what its sender has said.
fn check_reply(trace: &Trace, reply: &Message, sent: Option<usize>) -> Verdict {
    // The true send may be an unread line.
    let sent = sent.filter(|_| trace.unread.is_empty());
    let said = sent.and_then(|step| trace.message(step)?.agrees());
    let Some(agreed) = said.filter(|_| said != reply.agrees()) else { return Ok(()) };
    let [said, read] = if agreed { ["consent", "a refusal"] } else { ["a refusal", "consent"] };
    let what = format!("read node {}'s {} as {read}, but it was {said}.", reply.from, reply.name());
    broken(Rule::ReadReply, sent, what)
}

struct Checker<'a> {
    trace: &'a Trace,
    applied: &'a Applied,
    is_delivered: Vec<bool>,
    safety: safety::Safety,
    proposals: service::Proposals,
    claims: claims::Claims,
    /// Whether any doubt was resolved by the following state.
    states_trail: bool,
    violations: Vec<Violation>,
}

impl Checker<'_> {
    fn step(&mut self, node: &mut Node, step: usize) {
        let trace = self.trace;
        match &trace.steps[step].event {
            Event::Start | Event::Crash => {
                node.now.is_known = false;
                node.state_machine.crash();
                node.doubts.clear();
                node.election.crash();
                node.follower.crash();
            }
            Event::State(state) => {
                self.state(node, step, state);
                self.settle(node);
            }
            Event::Receive { message, sent } => {
                let message = &trace.messages[*message];
                self.record(step, check_reply(trace, message, *sent));
                node.election.receive(&node.now, step, message);
                node.follower.receive(&node.now, step, message);
                node.leader.receive(step, message);
                node.state_machine.receive(message);
            }
            Event::Send { message, .. } => {
                let message = &trace.messages[*message];
                node.leader.send(message);
                let request = node.follower.answered_request(message);
                self.check_or_doubt(node, Doubt { step, request });
            }
            Event::Apply { index, command } => {
                let order = node.state_machine.apply(trace, self.applied, &node.now, step, *index);
                self.record(step, order);
                self.check_or_doubt(node, Doubt { step, request: None });
                let verdict = self.safety.apply(trace, step, *index, command.as_ref());
                self.record(step, verdict);
            }
            Event::ApplySnapshot { index } => {
                self.record(step, node.state_machine.apply_snapshot(step, *index));
            }
            Event::Propose { id, command } => self.proposals.propose(step, *id, command.hash),
            Event::Timer => node.election.reset_timer(step),
            // The state that would explain these is behind the lock.
            Event::Blocked => node.doubts.clear(),
            Event::Membership => {}
        }
    }

    fn state(&mut self, node: &mut Node, step: usize, state: &State) {
        let (trace, now) = (self.trace, &mut node.now);
        let kept = state.log.as_ref().map_or(now.log.last().index, |change| change.kept);
        let leftover = state.log.as_ref().and_then(|change| {
            let is_left = |index: &u64| change.stored_entry(*index) == now.log.entry(*index);
            (kept + 2..=change.last_index().min(now.log.last().index)).find(is_left)
        });
        let change = Change {
            step,
            state,
            is_first: !mem::replace(&mut now.is_known, true),
            old_term: mem::replace(&mut now.term, state.term),
            old_role: mem::replace(&mut now.role, state.role),
            old_vote: mem::replace(&mut now.vote, state.vote),
            old_last: now.log.last(),
            old_base: now.log.base(),
            kept,
            removed_term: now.log.term_at(kept + 1),
            leftover,
            is_replaced: state.log.as_ref().is_some_and(|change| !now.log.holds(change.base)),
        };
        if let Some(change) = &state.log {
            now.log.apply(change);
        }
        if change.is_first {
            node.state_machine.start(now);
        }
        self.proposals.change(trace, now, &change);
        // Breaches in one step are reported in this order, so that causes precede their effects.
        let verdicts = [
            node.promises.change(trace, now, &change, node.follower.has_conflict(&change)),
            node.saved_snapshot.change(now, &change),
            election::check_term(now, &change),
            node.election.check_adoption(now, &change),
            node.election.check_vote(trace, now, &change, &node.follower, &node.promises),
            node.election.check_victory(trace, now, &change),
            node.election.check_yield(now),
            node.election.check_timer(trace, now, &change),
            node.follower.check_snapshot(trace, now, &change),
            node.follower.change(trace, now, &change, self.safety.inherited(now.term)),
            node.leader.check_match_index(trace, now, &change, &node.follower),
            node.leader.change(trace, now, &change, &node.follower, &mut node.promises),
            self.safety.check_leader(trace, now, step),
            self.safety.check_entries(trace, now, &change),
            self.safety.check_commits(trace, now, &change),
        ];
        for (follower, index) in node.leader.overrated(now, state) {
            self.claims.believe((now.term, follower, index));
        }
        now.commit = now.commit.max(state.commit).max(now.log.base().index);
        if verdicts.iter().all(Result::is_ok) {
            node.follower.commit_limit = node.follower.commit_limit.max(now.commit);
        }
        verdicts.into_iter().for_each(|verdict| self.record(step, verdict));
    }

    /// Checks a send or an application against what is known of the node.
    fn action(&self, node: &mut Node, Doubt { step, request }: Doubt) -> Verdict {
        let (trace, now) = (self.trace, &node.now);
        match trace.steps[step].event {
            Event::Apply { index, .. } if trace.given.commit && index > now.commit => {
                let what = format!("applied entry {index}, but its commitIndex is {}.", now.commit);
                broken(Rule::Apply, None, what)
            }
            Event::Send { message: position, .. } => {
                let message = &trace.messages[position];
                node.election.send(trace, now, step, message, &node.follower)?;
                let acknowledged = node.follower.send(trace, now, message, request)?;
                node.leader.check_request(trace, now, message)?;
                if self.is_delivered[position] {
                    node.promises.send(now, step, message, acknowledged);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    fn check_or_doubt(&self, node: &mut Node, doubt: Doubt) {
        if self.action(node, doubt).is_err() {
            node.doubts.push(doubt);
        }
    }

    fn settle(&mut self, node: &mut Node) {
        for doubt in mem::take(&mut node.doubts) {
            let verdict = self.action(node, doubt);
            self.states_trail |= verdict.is_ok();
            let verdict = self.claims.defer(self.trace, doubt.step, verdict);
            self.record(doubt.step, verdict);
        }
    }

    fn record(&mut self, step: usize, verdict: Verdict) {
        let Err(breach) = verdict else { return };
        let step = breach.step.unwrap_or(step);
        let earlier = self.violations.iter().position(|earlier| earlier.rule == breach.rule);
        if earlier.is_some_and(|position| self.violations[position].step <= step) {
            return;
        }
        self.violations.retain(|earlier| earlier.rule != breach.rule);
        let what = format!("Node {} {}", self.trace.steps[step].node, breach.what);
        let cause = breach.cause.filter(|cause| *cause < step);
        self.violations.push(Violation { rule: breach.rule, step, what, cause });
    }
}
