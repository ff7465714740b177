//! Follows each node through a trace, and asks for the evidence behind each thing that it does.
//!
//! The checker does not predict what a node does next, because correct implementations differ in
//! that. It lets a node ignore any message, as the network might have lost it. But a vote, a
//! changed log or a higher commit index needs a message that permits it.
//!
//! The rules of Figure 2 depend only on the node's own lines, so they blame the node that made the
//! mistake. The properties of Figure 3 compare nodes, and catch what a sparse trace hides.
//!
//! With threads, only `state` lines are in an exact order. A message may be logged as received
//! before other work, and as sent long after it was built. Evidence therefore never expires within
//! its term, and a send is compared with the node's history, and with its next state.

mod durability;
mod election;
mod follower;
mod leader;
mod safety;

use crate::log::{EntryId, Log};
use crate::report::{Report, Skipped, Violation};
use crate::rule::Rule;
use crate::trace::{Body, Event, Given, Message, NodeId, Role, State, Trace};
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
    /// The logs agree up to this index.
    kept: u64,
    /// The term of the first entry that was removed.
    removed_term: Option<u64>,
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
    applied: u64,
}

#[derive(Clone, Copy)]
struct Doubt {
    step: usize,
    /// For a reply, the step that received its request, if that is certain.
    request: Option<usize>,
}

/// Finds the first step of a trace that breaks a rule.
pub fn check(trace: &Trace) -> Report {
    let mut checker = Checker {
        trace,
        is_delivered: durability::deliveries(trace),
        safety: safety::Safety::default(),
        states_trail: false,
        violation: None,
    };
    let mut nodes = BTreeMap::<NodeId, Node>::new();
    for (position, step) in trace.steps.iter().enumerate() {
        let node = nodes.entry(step.node).or_default();
        node.now.id = step.node;
        checker.step(node, position);
    }
    // If states are logged after sends, the state that would explain these has been cut off.
    for node in nodes.values_mut().filter(|node| node.now.is_known) {
        if !checker.states_trail {
            checker.settle(node);
        }
    }
    Report { violation: checker.violation, skipped: skipped(trace) }
}

struct Checker<'a> {
    trace: &'a Trace,
    is_delivered: Vec<bool>,
    safety: safety::Safety,
    /// Whether any doubt was resolved by the following state.
    states_trail: bool,
    violation: Option<Violation>,
}

impl Checker<'_> {
    fn step(&mut self, node: &mut Node, step: usize) {
        let trace = self.trace;
        match &trace.steps[step].event {
            Event::Start | Event::Crash => {
                (node.now.is_known, node.applied) = (false, 0);
                node.doubts.clear();
                node.election.crash();
                node.follower.crash();
            }
            Event::State(state) => {
                self.state(node, step, state);
                self.settle(node);
            }
            Event::Receive { message, .. } => {
                let message = &trace.messages[*message];
                node.election.receive(&node.now, step, message);
                node.follower.receive(&node.now, step, message);
                node.leader.receive(step, message);
            }
            Event::Send { message, .. } => {
                let message = &trace.messages[*message];
                node.leader.send(message);
                let request = node.follower.answered_request(message);
                self.check_or_doubt(node, Doubt { step, request });
            }
            Event::Apply { index, command } => {
                let previous = mem::replace(&mut node.applied, *index);
                if (1..=previous).contains(index) {
                    let what = format!("applied entry {index} after entry {previous}.");
                    self.record(step, broken(Rule::Apply, None, what));
                }
                self.check_or_doubt(node, Doubt { step, request: None });
                let verdict = self.safety.apply(trace, step, *index, command.as_ref());
                self.record(step, verdict);
            }
            Event::Timer => node.election.reset_timer(step),
            Event::Membership => {}
        }
    }

    fn state(&mut self, node: &mut Node, step: usize, state: &State) {
        let (trace, now) = (self.trace, &mut node.now);
        let kept = state.log.as_ref().map_or(now.log.last().index, |change| change.kept);
        let change = Change {
            step,
            state,
            is_first: !mem::replace(&mut now.is_known, true),
            old_term: mem::replace(&mut now.term, state.term),
            old_role: mem::replace(&mut now.role, state.role),
            old_vote: mem::replace(&mut now.vote, state.vote),
            old_last: now.log.last(),
            kept,
            removed_term: now.log.term_at(kept + 1),
            is_replaced: state.log.as_ref().is_some_and(|change| !now.log.holds(change.base)),
        };
        if let Some(change) = &state.log {
            now.log.apply(change);
        }
        // Of several breaches in one step, the first is reported. So causes precede their effects.
        let verdicts = [
            node.promises.change(trace, now, &change, node.follower.has_conflict(&change)),
            node.election.change(trace, now, &change, &node.follower, &node.promises),
            node.follower.change(trace, now, &change),
            node.leader.change(trace, now, &change, &node.follower, &mut node.promises),
            self.safety.change(trace, now, &change),
        ];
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
            self.record(doubt.step, verdict);
        }
    }

    fn record(&mut self, step: usize, verdict: Verdict) {
        let Err(breach) = verdict else { return };
        let step = breach.step.unwrap_or(step);
        if self.violation.as_ref().is_none_or(|first| step < first.step) {
            let what = format!("Node {} {}", self.trace.steps[step].node, breach.what);
            let cause = breach.cause.filter(|cause| *cause < step);
            self.violation = Some(Violation { rule: breach.rule, step, what, cause });
        }
    }
}

fn skipped(trace: &Trace) -> Vec<Skipped> {
    use Rule::*;
    let Given { vote, log, commit, match_index, timer, apply, membership, .. } = trace.given;
    let Given { vote_requests, vote_replies, appends, append_replies, .. } = trace.given;
    let all =
        |is_complete: fn(&Body) -> bool| trace.messages.iter().all(|it| is_complete(&it.body));
    let has_last = all(|body| *body != Body::RequestVote { last: None });
    let has_index = all(|it| *it != Body::AppendEntriesReply { success: true, match_index: None });
    let needs: [(bool, &str, &[Rule]); 13] = [
        (!membership, "the membership changes", &[WinElection, CommitMajority, CommitOwnTerm]),
        (vote, "no state has `votedFor`", &[OneVote, VoteOnRequest, Persist, ResetTimer]),
        (
            log,
            "no state has `log`",
            &[
                UpToDate,
                ConsistencyCheck,
                Truncate,
                Append,
                FollowerCommit,
                CommitMajority,
                CommitOwnTerm,
                Persist,
                LeaderAppendOnly,
                LogMatching,
                LeaderCompleteness,
                StateMachineSafety,
            ],
        ),
        (
            commit,
            "no state has `commitIndex`",
            &[
                FollowerCommit,
                CommitMajority,
                CommitOwnTerm,
                LeaderCompleteness,
                StateMachineSafety,
            ],
        ),
        (vote_requests, "no RequestVote is received", &[VoteOnRequest, UpToDate]),
        (vote_replies, "no RequestVoteReply is received", &[WinElection]),
        (
            appends,
            "no AppendEntries is received",
            &[RejectStale, YieldToLeader, ConsistencyCheck, Truncate, Append, FollowerCommit],
        ),
        (append_replies, "no AppendEntriesReply is received", &[CommitMajority, CommitOwnTerm]),
        (has_last, "a RequestVote has no `lastLogIndex`", &[UpToDate]),
        (has_index, "a successful reply has no `matchIndex`", &[MatchIndex, CommitMajority]),
        (match_index, "no leader's state has `matchIndex`", &[MatchIndex]),
        (timer, "there is no `timer` event", &[ResetTimer]),
        (apply, "there is no `apply` event", &[Apply]),
    ];
    let unmet = needs.into_iter().filter(|(is_met, ..)| !is_met);
    unmet.map(|(_, reason, rules)| Skipped { rules, reason }).collect()
}
