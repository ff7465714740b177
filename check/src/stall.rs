//! Explains why a run makes no progress.
//!
//! The rules in `check` ask for the reason behind each thing that a node does. A cluster that is
//! stuck usually breaks none of them, because its mistake is something that a node refuses or omits
//! to do. This module asks for the reasons behind those.
//!
//! The network can excuse almost any omission, so a detector uses only what a node has itself
//! logged as received or sent: a request that arrived, a reply that arrived, a heartbeat that never
//! left. Lost messages therefore cannot cause a remark. Threads and pauses can make a single
//! observation misleading, so `findings` wants most of them repeated, and `waits` decides when
//! something that is due has taken too long.
//!
//! Each detector sees every step together with the state of all nodes after it. `summary` then
//! describes the stall itself, and blames nobody.

mod candidates;
mod findings;
mod followers;
mod heartbeats;
mod indexes;
mod liveness;
mod replication;
mod summary;
mod votes;
mod waits;

use crate::applied::Applied;
use crate::log::Log;
use crate::report::{Remark, Stall};
use crate::trace::{Event, Message, NodeId, Role, State, Trace};
use findings::Findings;
use std::collections::BTreeMap;

/// A call to a node that is cut off fails within this time. In labrpc, it takes up to 7 s.
const CALL_MS_MAX: f64 = 8_000.0;

/// What a node has logged so far.
#[derive(Default)]
struct Node {
    status: Status,
    vote: Option<NodeId>,
    log: Log,
    /// The step of its latest state, unless it has crashed or restarted since.
    state_step: Option<usize>,
    /// Its latest step, unless it has crashed since.
    latest_step: Option<usize>,
}

/// The parts of a node's state whose changes the detectors watch.
#[derive(Clone, Copy, Default)]
struct Status {
    term: u64,
    role: Role,
    /// The highest commit index since the node started.
    commit: u64,
    last_index: u64,
}

impl Node {
    fn leads(&self, term: u64) -> bool {
        self.state_step.is_some() && self.status.role == Role::Leader && self.status.term == term
    }

    fn play(&mut self, step: usize, event: &Event) {
        self.latest_step = (!matches!(event, Event::Crash)).then_some(step);
        match event {
            Event::Start | Event::Crash => self.state_step = None,
            Event::State(state) => {
                if let Some(change) = &state.log {
                    self.log.apply(change);
                }
                let old_commit = self.state_step.replace(step).map_or(0, |_| self.status.commit);
                self.vote = state.vote;
                self.status = Status {
                    term: state.term,
                    role: state.role,
                    commit: state.commit.max(old_commit),
                    last_index: self.log.last().index,
                };
            }
            _ => {}
        }
    }

    fn state<'a>(&self, trace: &'a Trace) -> Option<&'a State> {
        match &trace.steps[self.state_step?].event {
            Event::State(state) => Some(state),
            _ => None,
        }
    }
}

type Nodes = BTreeMap<NodeId, Node>;

/// One step, as the detectors see it.
struct Moment<'a> {
    trace: &'a Trace,
    step: usize,
    /// The node that logged the step, and its state after it.
    id: NodeId,
    node: &'a Node,
    nodes: &'a Nodes,
    action: Action<'a>,
}

#[derive(Clone, Copy)]
enum Action<'a> {
    /// The node has logged the first state after a start.
    FirstState,
    /// The node has logged a later state. This is what it was before.
    State(Status),
    Send(&'a Message),
    Receive(&'a Message),
    Other(&'a Event),
}

/// Returns the remarks, most likely cause first, and the description of the stall if there is one.
/// Remarks with an ID in `allowed` are left out.
pub(crate) fn explain(
    trace: &Trace,
    applied: &Applied,
    allowed: &[&str],
) -> (Vec<Remark>, Option<Stall>) {
    let mut summary = summary::Summary::new(trace);
    let mut findings = Findings::new(trace, summary.stall_start());
    let mut votes = votes::Votes::default();
    let mut heartbeats = heartbeats::Heartbeats::new(trace);
    let mut replication = replication::Replication::default();
    let mut liveness = liveness::Liveness::new(applied);
    let mut candidates = candidates::Candidates::default();
    let mut followers = followers::Followers::default();
    let mut indexes = indexes::Indexes::default();
    let mut nodes = Nodes::from_iter(trace.nodes.iter().map(|id| (*id, Node::default())));
    for (position, step) in trace.steps.iter().enumerate() {
        let node = nodes.entry(step.node).or_default();
        let action = match &step.event {
            Event::State(_) if node.state_step.is_none() => Action::FirstState,
            Event::State(_) => Action::State(node.status),
            Event::Send { message, .. } => Action::Send(&trace.messages[*message]),
            Event::Receive { message, .. } => Action::Receive(&trace.messages[*message]),
            other => Action::Other(other),
        };
        node.play(position, &step.event);
        let node = &nodes[&step.node];
        let moment = Moment { trace, step: position, id: step.node, node, nodes: &nodes, action };
        votes.observe(&moment, &mut findings);
        heartbeats.observe(&moment, &mut findings);
        replication.observe(&moment, &mut findings);
        liveness.observe(&moment, &mut findings);
        candidates.observe(&moment, &mut findings);
        followers.observe(&moment, &mut findings);
        indexes.observe(&moment, &mut findings);
        summary.observe(&moment);
    }
    votes.finish(trace, &mut findings);
    replication.finish(&mut findings);
    liveness.finish(trace, &nodes, &mut findings);
    candidates.finish(trace, &mut findings);
    let mut remarks = findings.into_remarks();
    remarks.retain(|remark| !allowed.contains(&remark.cause.id()));
    let is_stalled =
        trace.test.failure.is_some() || (!trace.test.has_passed && !remarks.is_empty());
    (remarks, is_stalled.then(|| summary.finish(trace, &nodes)))
}

/// A note on each node that falls silent without a `crash`, for a run that has no stall to explain.
pub(crate) fn silence_notes(trace: &Trace) -> Vec<String> {
    Vec::from_iter(summary::silent_nodes(trace).into_iter().map(|fact| fact.text))
}
