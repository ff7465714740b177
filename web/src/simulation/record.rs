//! The history of a run: roles over time, messages, client requests, applied rules and events.

mod arrows;
mod lane;
mod requests;
mod retention;
mod rules;
mod suspects;

pub use crate::simulation::role::RoleSpan;
pub use arrows::Arrow;
pub use lane::{Lane, spans_between};
pub use requests::{REQUEST_ROWS, RequestSpan};
pub use retention::trim_oldest;
pub use rules::AppliedRule;

use crate::simulation::describe::{self, SETUP, SIMULATOR, StepContext, USER};
use crate::simulation::event::{EventKind, RunEvent};
use crate::simulation::role::Role;
use crate::simulation::selection::Selection;
use arrows::Arrows;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::trace::Line;
use raft_kv_sim::{Sim, Violation};
use requests::Requests;
use retention::ITEMS_MAX;
use rules::Rules;
use std::rc::Rc;

/// The history of a run, up to the furthest step ever played. Seeking back does not shorten it.
#[derive(Clone, Debug)]
pub struct Record {
    steps: u64,
    end: Instant,
    fingerprint: u64,
    lanes: Vec<Lane>,
    arrows: Arrows,
    requests: Requests,
    rules: Rules,
    events: Vec<Rc<RunEvent>>,
    violation: Option<(u64, Violation)>,
    suspects: Vec<Selection>,
}

impl Record {
    /// Creates the record of a simulation that has just started.
    pub(super) fn new(sim: &Sim) -> Self {
        let mut record = Self {
            steps: 0,
            end: sim.now(),
            fingerprint: sim.trace_hash(),
            lanes: sim.nodes().map(|node| Lane::new(node, sim.now())).collect(),
            arrows: Arrows::default(),
            requests: Requests::default(),
            rules: Rules::default(),
            events: Vec::new(),
            violation: None,
            suspects: Vec::new(),
        };
        record.rules.truncate(0, sim);
        for line in sim.trace().lines() {
            record.push_line(sim, line, SIMULATOR);
        }
        record
    }

    /// The number of steps recorded.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The latest time that was played.
    pub fn end(&self) -> Instant {
        self.end
    }

    /// The fingerprint after the last recorded step.
    pub fn fingerprint(&self) -> u64 {
        self.fingerprint
    }

    /// One lane for each node, ordered by ID.
    pub fn lanes(&self) -> &[Lane] {
        &self.lanes
    }

    /// Summarizes the leader, the commit index and any failed check at a time, or at the end of
    /// the record if that is earlier.
    pub fn state_at(&self, at: Instant) -> String {
        let spans =
            self.lanes.iter().filter_map(|lane| Some((lane.node, lane.spans(at, at).last()?)));
        let leaders = spans.filter(|(_, span)| span.role == Role::Leader);
        let leader = match leaders.max_by_key(|(_, span)| span.term) {
            Some((node, span)) => format!("node {node} leads term {}", span.term),
            None => "no leader".to_owned(),
        };
        let events = self.events.iter().take_while(|event| event.at <= at);
        let commit_index = events.filter_map(|event| event.committed).max().unwrap_or_default();
        let state = format!("{leader}, commit index {commit_index}");
        match &self.violation {
            Some((_, violation)) if violation.at <= at => {
                format!("{state}, {} violated", violation.property)
            }
            _ => state,
        }
    }

    /// The delivered or lost messages that were in flight during `from..=until`, by arrival.
    pub fn arrows(&self, from: Instant, until: Instant) -> impl Iterator<Item = &Arrow> {
        self.arrows.between(from, until)
    }

    /// The time up to which messages have been evicted from the record.
    pub fn arrows_from(&self) -> Instant {
        self.arrows.evicted_until()
    }

    /// The recorded client requests that overlap `from..=until`. See [`REQUEST_ROWS`].
    pub fn requests(&self, from: Instant, until: Instant) -> impl Iterator<Item = &RequestSpan> {
        self.requests.between(from, until)
    }

    /// The retained uses of rules up to and including `step`, oldest first.
    pub fn rules_until(&self, step: u64) -> &[AppliedRule] {
        self.rules.until(step)
    }

    /// The first failed check, with its step.
    pub fn violation(&self) -> Option<&(u64, Violation)> {
        self.violation.as_ref()
    }

    /// The nodes and the entry to inspect after a [violation](Self::violation).
    pub fn suspects(&self) -> &[Selection] {
        &self.suspects
    }

    /// All retained events, oldest first.
    pub fn events(&self) -> &[Rc<RunEvent>] {
        &self.events
    }

    /// The events up to and including `step`, oldest first.
    pub fn events_until(&self, step: u64) -> &[Rc<RunEvent>] {
        &self.events[..self.events.partition_point(|event| event.step <= step)]
    }

    /// The events of one step, newest first.
    pub fn events_at(&self, step: u64) -> impl Iterator<Item = &Rc<RunEvent>> {
        self.events_until(step).iter().rev().take_while(move |event| event.step == step)
    }

    /// The kinds of the events of one step.
    pub fn kinds_at(&self, step: u64) -> impl Iterator<Item = EventKind> {
        self.events_at(step).map(|event| event.kind)
    }

    /// The first step after `step` that has a key event.
    pub fn key_event_after(&self, step: u64) -> Option<u64> {
        let later = &self.events[self.events_until(step).len()..];
        later.iter().find(|event| event.kind.is_key_event()).map(|event| event.step)
    }

    /// The last step before `step` that has a key event.
    pub fn key_event_before(&self, step: u64) -> Option<u64> {
        let earlier = self.events_until(step.checked_sub(1)?);
        earlier.iter().rfind(|event| event.kind.is_key_event()).map(|event| event.step)
    }

    /// Records that time passed until `at` without another step.
    pub(super) fn extend_to(&mut self, at: Instant) {
        self.end = self.end.max(at);
    }

    /// Records the step that `sim` has just taken, and drains its trace. `issuer` is the actor of
    /// any command in the step, and `arrow` is the message that arrived in it.
    pub(super) fn push_step(&mut self, sim: &mut Sim, issuer: &'static str, arrow: Option<Arrow>) {
        let step = self.steps + 1;
        (self.steps, self.end, self.fingerprint) = (step, sim.now(), sim.trace_hash());
        // Events come before lanes, because their descriptions need the previous roles.
        let lines = sim.trace_mut().take();
        for line in &lines {
            self.push_line(sim, line, issuer);
        }
        for (lane, node) in self.lanes.iter_mut().zip(sim.nodes()) {
            lane.update(node, step, sim.now());
        }
        if let Some(mut arrow) = arrow {
            arrow.step = step;
            arrow.lost |= sim.nodes().any(|node| node.id() == arrow.to && !node.is_up());
            self.arrows.push(arrow);
        }
        self.requests.update(step, sim);
        self.rules.update(step, sim, &lines);
        if self.violation.is_none()
            && let Some(violation) = sim.violation()
        {
            let in_this_step = lines.iter().rev().find_map(|line| line.node);
            let last_active =
                in_this_step.or_else(|| self.events.iter().rev().find_map(|event| event.node));
            self.suspects = suspects::find(sim, last_active);
            self.violation = Some((step, violation.clone()));
        }
    }

    /// Drops everything after `step`, at which `sim` is.
    pub(super) fn truncate(&mut self, step: u64, sim: &Sim) {
        (self.steps, self.end, self.fingerprint) = (step, sim.now(), sim.trace_hash());
        self.lanes.iter_mut().for_each(|lane| lane.truncate(step));
        self.arrows.truncate(step, sim.now());
        self.requests.truncate(step, sim);
        self.rules.truncate(step, sim);
        self.events.retain(|event| event.step <= step);
        if self.violation.take_if(|(failed_at, _)| *failed_at > step).is_some() {
            self.suspects.clear();
        }
    }

    /// Attributes all of the user's recorded commands to the setup.
    pub(super) fn mark_setup(&mut self) {
        for event in self.events.iter_mut().filter(|event| event.actor == USER) {
            Rc::make_mut(event).actor = SETUP;
        }
    }

    fn push_line(&mut self, sim: &Sim, line: &Line, issuer: &'static str) {
        let before = |node| self.lanes.iter().find(|lane| lane.node == node).map(Lane::latest);
        let context = StepContext { sim, step: self.steps, issuer, before: &before };
        let Some(mut event) = context.event(line) else { return };
        if let Some(text) = self.merged_text(&event) {
            self.events.pop();
            event.text = text;
        }
        // A resumed leader may step down and then commit as a follower, all in one step.
        let has_stepped_down =
            |it: &Rc<RunEvent>| (it.node, it.kind) == (line.node, EventKind::SteppedDown);
        if event.kind == EventKind::Committed && self.events_at(self.steps).any(has_stepped_down) {
            return;
        }
        // A node that missed the winner's messages times out too, and the winner may be gone.
        if event.kind == EventKind::NoWinner && self.has_had_leader(line.node) {
            (event.kind, event.reason) = (EventKind::Campaign, String::new());
        }
        // Several nodes notice a failed election. Only the first report counts as one.
        if event.kind == EventKind::NoWinner {
            let previous = self.events.iter().rfind(|other| other.kind == EventKind::NoWinner);
            if previous.is_some_and(|previous| previous.reason == event.reason) {
                event.kind = EventKind::Campaign;
            }
        }
        self.events.push(Rc::new(event));
        trim_oldest(&mut self.events, ITEMS_MAX);
    }

    /// Whether any node has led the term that `node` was in before the current step.
    fn has_had_leader(&self, node: Option<NodeId>) -> bool {
        let lane = self.lanes.iter().find(|lane| Some(lane.node) == node);
        lane.is_some_and(|own| self.lanes.iter().any(|lane| lane.has_led(own.latest().term)))
    }

    /// One sentence for `event` and the last event, if they change both directions of a link.
    fn merged_text(&self, event: &RunEvent) -> Option<String> {
        let last = self.events.last().filter(|last| last.at == event.at)?;
        describe::both_directions(last.command()?, event.command()?)
    }
}

/// The last `limit` of `events` that match `filter`, newest first.
pub fn newest(
    events: &[Rc<RunEvent>],
    limit: usize,
    filter: &dyn Fn(&RunEvent) -> bool,
) -> Vec<Rc<RunEvent>> {
    events.iter().rev().filter(|event| filter(event)).take(limit).cloned().collect()
}
