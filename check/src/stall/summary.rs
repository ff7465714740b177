//! Describes a stall without blaming anyone: the last progress, and what has happened since.

use super::{Action, Moment, Node, Nodes};
use crate::describe::{count, duration};
use crate::report::{Fact, Stall};
use crate::trace::{Body, Event, Message, NodeId, Role, Trace};
use std::collections::{BTreeMap, BTreeSet};

/// A node counts as unreachable once this many messages in a row have not arrived.
const UNDELIVERED_MIN: usize = 5;

/// A follower counts as catching up once it has refused this many requests in a row.
const REFUSALS_MIN: usize = 5;

pub(super) struct Summary {
    progress: Option<Fact>,
    /// The terms with a candidate, and those with a leader, since the last progress.
    elections: BTreeSet<u64>,
    victories: BTreeSet<u64>,
    first_election: Option<usize>,
    votes_asked: usize,
    votes_arrived: usize,
    votes_refused: usize,
    /// The votes that were granted, but arrived after the candidate had left their term.
    votes_late: usize,
    /// For each node, the messages that were sent to it since it last received one.
    undelivered: BTreeMap<NodeId, Streak>,
    blocked: BTreeSet<NodeId>,
    /// For each node, the AppendEntries that it has refused since it last accepted one.
    refusals: BTreeMap<NodeId, Streak>,
    /// For each node, the latest `prevLogIndex` that it has received, and how often in a row that
    /// has fallen by exactly 1.
    backtracking: BTreeMap<NodeId, (u64, usize)>,
    /// The latest index that each node has applied since it started.
    applied: BTreeMap<NodeId, u64>,
    /// The longest time between two requests of a leader to one peer, with the first of them.
    longest_gap: Option<(f64, usize)>,
    latest_requests: BTreeMap<(NodeId, NodeId), (u64, usize)>,
}

struct Streak {
    first_step: usize,
    length: usize,
}

fn extend(streaks: &mut BTreeMap<NodeId, Streak>, node: NodeId, step: usize) {
    streaks.entry(node).or_insert(Streak { first_step: step, length: 0 }).length += 1;
}

/// The last step before the test stops its nodes.
pub(super) fn end(trace: &Trace) -> usize {
    let last = trace.steps.len() - 1;
    let mut crashed = BTreeSet::new();
    let mut end = last;
    // A node may print a few more lines between the crashes of two others.
    for (position, step) in trace.steps.iter().enumerate().rev().take(8 * trace.nodes.len()) {
        let is_long_ago = trace.elapsed_ms(position, last).is_some_and(|ms| ms > 200.0);
        match step.event {
            Event::Start => break,
            _ if is_long_ago => break,
            Event::Crash if crashed.insert(step.node) => end = position.saturating_sub(1),
            _ => {}
        }
    }
    // A single crash near the end is a part of the test.
    if crashed.len() >= trace.majority() { end } else { last }
}

/// The last step that commits a new entry, or else the election of the first leader.
fn last_progress(trace: &Trace) -> Option<Fact> {
    let mut progress = None;
    let mut commit = 0;
    for (position, step) in trace.steps.iter().enumerate() {
        let Event::State(state) = &step.event else { continue };
        if state.commit > commit || (progress.is_none() && state.role == Role::Leader) {
            commit = state.commit;
            progress = Some((position, step.node, state.term));
        }
    }
    let (step, node, term) = progress?;
    let line = trace.line(step);
    let text = match commit {
        0 => format!(
            "The last progress is at {line}, where node {node} became leader of term {term}. No \
             entry is ever committed."
        ),
        _ => format!("The last progress is at {line}, where node {node} committed entry {commit}."),
    };
    Some(Fact { step: Some(step), text })
}

/// The nodes that stop printing without a `crash`, while the others go on sending to them.
pub(super) fn silent_nodes(trace: &Trace) -> Vec<Fact> {
    let mut latest = BTreeMap::new();
    let mut sent_since = BTreeMap::<NodeId, usize>::new();
    for (position, step) in trace.steps[..=end(trace)].iter().enumerate() {
        latest.insert(step.node, position);
        sent_since.remove(&step.node);
        if let Event::Send { message, .. } = step.event {
            *sent_since.entry(trace.messages[message].to).or_default() += 1;
        }
    }
    let facts = sent_since.into_iter().filter_map(|(node, sent)| {
        let step = *latest.get(&node)?;
        let is_brief = trace.elapsed_ms(step, end(trace)).is_some_and(|ms| ms < 1_000.0);
        let has_crashed = matches!(trace.steps[step].event, Event::Crash);
        if !trace.given.real_order || sent < UNDELIVERED_MIN || is_brief || has_crashed {
            return None;
        }
        let text = format!(
            "Node {node} is silent after {}, while {sent} messages are sent to it. Unless the test \
             has stopped it or has only just cut it off, it may be blocked.",
            trace.line(step)
        );
        Some(Fact { step: Some(step), text })
    });
    facts.collect()
}

impl Summary {
    pub(super) fn new(trace: &Trace) -> Self {
        Self {
            progress: last_progress(trace),
            elections: BTreeSet::new(),
            victories: BTreeSet::new(),
            first_election: None,
            votes_asked: 0,
            votes_arrived: 0,
            votes_refused: 0,
            votes_late: 0,
            undelivered: BTreeMap::new(),
            blocked: BTreeSet::new(),
            refusals: BTreeMap::new(),
            backtracking: BTreeMap::new(),
            applied: BTreeMap::new(),
            longest_gap: None,
            latest_requests: BTreeMap::new(),
        }
    }

    /// The step of the last progress, or the first step if there is none.
    pub(super) fn stall_start(&self) -> usize {
        self.progress.as_ref().and_then(|fact| fact.step).unwrap_or(0)
    }

    pub(super) fn observe(&mut self, moment: &Moment<'_>) {
        match moment.action {
            Action::Send(message) => {
                extend(&mut self.undelivered, message.to, moment.step);
                match message.body {
                    Body::AppendEntriesReply { success: true, .. } => {
                        self.refusals.remove(&moment.id);
                    }
                    Body::AppendEntriesReply { .. } if message.answered_term() == message.term => {
                        extend(&mut self.refusals, moment.id, moment.step);
                    }
                    _ => {}
                }
            }
            Action::Receive(_) | Action::Other(Event::Start) => {
                self.undelivered.remove(&moment.id);
                self.blocked.remove(&moment.id);
            }
            Action::Other(Event::Blocked) => _ = self.blocked.insert(moment.id),
            _ => {}
        }
        match moment.action {
            Action::Receive(Message {
                body: Body::AppendEntries { prev: Some(prev), .. }, ..
            }) => {
                let (latest, steps) = self.backtracking.entry(moment.id).or_default();
                if prev.index != *latest {
                    *steps = if prev.index + 1 == *latest { *steps + 1 } else { 0 };
                    *latest = prev.index;
                }
            }
            Action::Other(Event::Apply { index, .. } | Event::ApplySnapshot { index }) => {
                self.applied.insert(moment.id, *index);
            }
            Action::Other(Event::Start) => _ = self.applied.remove(&moment.id),
            _ => {}
        }
        if moment.step > self.stall_start() {
            self.observe_stall(moment);
        }
    }

    fn observe_stall(&mut self, moment: &Moment<'_>) {
        let status = moment.node.status;
        match moment.action {
            Action::State(old) if (old.term, old.role) != (status.term, status.role) => {
                if status.role == Role::Candidate {
                    self.elections.insert(status.term);
                    self.first_election.get_or_insert(moment.step);
                } else if status.role == Role::Leader {
                    self.elections.insert(status.term);
                    self.victories.insert(status.term);
                }
            }
            Action::Send(message) if message.is_from_leader() => {
                let link = (moment.id, message.to);
                if let Some((term, previous)) =
                    self.latest_requests.insert(link, (message.term, moment.step))
                    && let Some(gap_ms) = moment.trace.elapsed_ms(previous, moment.step)
                    && term == message.term
                    && self.longest_gap.is_none_or(|(longest_ms, _)| gap_ms > longest_ms)
                {
                    self.longest_gap = Some((gap_ms, previous));
                }
            }
            Action::Send(message) => match message.body {
                Body::RequestVote { .. } => self.votes_asked += 1,
                Body::RequestVoteReply { granted: false } => self.votes_refused += 1,
                _ => {}
            },
            Action::Receive(message) => match message.body {
                Body::RequestVote { .. } => self.votes_arrived += 1,
                Body::RequestVoteReply { granted: true } if message.term < status.term => {
                    self.votes_late += 1;
                }
                _ => {}
            },
            _ => {}
        }
    }

    pub(super) fn finish(self, trace: &Trace, nodes: &Nodes) -> Stall {
        let end = end(trace);
        let never = || Fact { step: None, text: "No leader is ever elected.".to_owned() };
        let mut facts = vec![self.progress.clone().unwrap_or_else(never)];
        facts.push(self.describe_elections(trace, end));
        let is_up = |id: &NodeId| {
            let latest = trace.steps[..=end].iter().rfind(|step| step.node == *id);
            latest.is_some_and(|step| !matches!(step.event, Event::Crash))
        };
        let (up, down): (Vec<NodeId>, Vec<NodeId>) = nodes.keys().copied().partition(is_up);
        facts.extend(describe_leader(trace, nodes, &up));
        facts.extend(self.describe_applied(nodes, &up));
        if !down.is_empty() {
            let text = format!("At the end, {} down.", subject(&down));
            facts.push(Fact { step: None, text });
        }
        let silent = silent_nodes(trace);
        let is_silent = |id: &NodeId| {
            silent.iter().any(|fact| fact.step.is_some_and(|step| trace.steps[step].node == *id))
        };
        // A tracer may log a request only once its handler has the lock.
        let is_blocked = |id: &NodeId| self.blocked.contains(id);
        for (id, Streak { first_step, length }) in &self.undelivered {
            if *length >= UNDELIVERED_MIN && up.contains(id) && !is_silent(id) && !is_blocked(id) {
                let text = format!(
                    "Node {id} seems cut off: it receives none of the {length} messages that are \
                     sent to it from {} on.",
                    trace.line(*first_step)
                );
                facts.push(Fact { step: Some(*first_step), text });
            }
        }
        facts.extend(silent);
        for (id, Streak { first_step, length }) in &self.refusals {
            if *length >= REFUSALS_MIN && up.contains(id) {
                let mut text = format!(
                    "Node {id} has refused {length} AppendEntries in a row from {} on.",
                    trace.line(*first_step)
                );
                if self.backtracking.get(id).is_some_and(|(_, steps)| steps + 1 >= REFUSALS_MIN) {
                    text += " Its leader goes back one entry at a time, which may be too slow for \
                             a test (§5.3).";
                }
                facts.push(Fact { step: Some(*first_step), text });
            }
        }
        if let Some((gap_ms, step)) = self.longest_gap {
            let text = format!(
                "The longest gap between two requests of a leader to one peer is {}, after {}.",
                duration(gap_ms),
                trace.line(step)
            );
            facts.push(Fact { step: Some(step), text });
        }
        Stall { step: self.stall_start(), facts }
    }

    /// Says so if Raft has nothing left to do.
    fn describe_applied(&self, nodes: &Nodes, up: &[NodeId]) -> Option<Fact> {
        let last = up.iter().map(|id| nodes[id].log.last().index).max().filter(|last| *last > 0)?;
        up.iter().all(|id| self.applied.get(id) == Some(&last)).then(|| Fact {
            step: None,
            text: format!(
                "Every running node has applied the whole log, up to entry {last}. If the test \
                 waits for one of these entries, look at what the service was told: the index \
                 that Start returns, and the index and the command in each ApplyMsg."
            ),
        })
    }

    fn describe_elections(&self, trace: &Trace, end: usize) -> Fact {
        let start = self.stall_start();
        let time = trace.elapsed_ms(start, end).map(|ms| format!(" and {}", duration(ms)));
        let length = count(end.saturating_sub(start), "event");
        let mut text = format!("The run goes on for {length}{}, with ", time.unwrap_or_default());
        let terms = self.elections.len();
        text += &match self.victories.len() {
            _ if terms == 0 => "no election.".to_owned(),
            0 => format!("{} and no leader in any.", count(terms, "new term")),
            won => format!("{} and {}.", count(terms, "new term"), count(won, "new leader")),
        };
        if terms > self.victories.len() && self.votes_asked > 0 {
            text += &format!(
                " Of {} for a vote, {} arrived and {} got a refusal.",
                count(self.votes_asked, "request"),
                self.votes_arrived,
                self.votes_refused
            );
        }
        if self.votes_late >= UNDELIVERED_MIN && self.victories.is_empty() {
            text += &format!(
                " {} votes arrived after their election, so the election timeout may be too short.",
                self.votes_late
            );
        }
        Fact { step: self.first_election, text }
    }
}

/// "node 1 is", or "nodes 1, 2 are".
fn subject(nodes: &[NodeId]) -> String {
    let names = Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ");
    if nodes.len() == 1 { format!("node {names} is") } else { format!("nodes {names} are") }
}

/// Describes the latest leader at the end of the run, and what it is waiting for.
fn describe_leader(trace: &Trace, nodes: &Nodes, up: &[NodeId]) -> Vec<Fact> {
    let leaders = up.iter().map(|id| (*id, &nodes[id]));
    let leaders = leaders.filter(|(_, node)| node.status.role == Role::Leader);
    let Some((id, leader)) = leaders.max_by_key(|(_, node)| node.status.term) else {
        return vec![Fact { step: None, text: "At the end, there is no leader.".to_owned() }];
    };
    let term = leader.status.term;
    let commit = leader.status.commit;
    let last = leader.log.last();
    let mut texts = vec![format!("At the end, node {id} is leader of term {term}.")];
    let ahead = Vec::from_iter(up.iter().copied().filter(|id| nodes[id].status.term > term));
    if !ahead.is_empty() {
        texts[0] += &format!(" It has not heard that {} in a later term.", subject(&ahead));
    }
    if trace.given.log && trace.given.commit {
        let replicas = nodes.values().filter(|node| node.log.holds(last)).count();
        texts[0] += &if last.index == 0 {
            " Its log is empty.".to_owned()
        } else if commit >= last.index {
            format!(" It has committed its whole log, up to entry {commit}.")
        } else if last.term < term {
            format!(
                " Its last entry, {}, is from term {}, so it can commit that only together with a \
                 new one (§5.4.2).",
                last.index, last.term
            )
        } else {
            format!(
                " Its commitIndex is {commit}, and its last entry, {}, is on {replicas} of {} \
                 nodes.",
                last.index,
                nodes.len()
            )
        };
        let known = |node: &Node| node.status.commit.max(node.log.base().index);
        let behind = Vec::from_iter(up.iter().copied().filter(|id| known(&nodes[id]) < commit));
        if !behind.is_empty() {
            texts.push(format!(
                "Of the others, {} not yet at commitIndex {commit}.",
                subject(&behind)
            ));
        }
        if commit > 0 && !trace.given.apply {
            texts.push("No node applies an entry, or the trace has no `apply` events.".to_owned());
        }
    }
    Vec::from_iter(texts.into_iter().map(|text| Fact { step: None, text }))
}
