//! What happened in a run, as far as it has ever been played: the roles of nodes over time,
//! messages, clients' operations, and events in sentences. Going back does not shorten it.

mod arrows;
mod suspects;

pub use arrows::Arrow;

use crate::simulation::describe;
use crate::simulation::record::arrows::Arrows;
use crate::simulation::text::Worded;
use crate::view::build;
use crate::view::scene::inspector::Selection;
use crate::view::scene::{EventKind, Role, RunEvent};
use raft_core::id::{NodeId, Term};
use raft_core::time::Instant;
use raft_sim::{Sim, Violation};
use std::rc::Rc;

/// The most events, changes of a role and operations of clients kept, of each: some 2 MiB, and
/// far more than one reads.
const HAPPENINGS_MAX: usize = 10_000;

/// What happened in a run.
#[derive(Clone, Debug)]
pub struct Record {
    steps: u64,
    end: Instant,
    hash: u64,
    lanes: Vec<Lane>,
    arrows: Arrows,
    bands: Vec<RequestSpan>,
    /// The places in the history of the bands that have not ended: [`BAND_ROWS`] at most.
    open: Vec<usize>,
    /// How many operations of the simulation's history were looked at.
    invoked: usize,
    events: Vec<Rc<RunEvent>>,
    broken: Option<(u64, Violation)>,
    /// The nodes and the entry to inspect, if `broken` is set.
    suspects: Vec<Selection>,
}

/// The roles of a node over time.
#[derive(Clone, Debug)]
pub struct Lane {
    /// Whose.
    pub node: NodeId,
    spells: Vec<RoleSpan>,
}

/// A stretch of time in which a node's role and term stay the same, and whether it is frozen. It
/// ends where the next begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleSpan {
    /// The step it begins with.
    pub step: u64,
    /// When it begins.
    pub from: Instant,
    /// The role.
    pub role: Role,
    /// The term; of a node that is down, the last one.
    pub term: Term,
    /// Whether the node stands still, with the role it had.
    pub frozen: bool,
}

/// An operation of a client, from asking to the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestSpan {
    /// The step of asking.
    pub step: u64,
    /// Its place in the history.
    pub place: usize,
    /// When it was asked.
    pub from: Instant,
    /// The step and the moment of the answer, or at which the client went on without one.
    pub until: Option<(u64, Instant)>,
    /// Whether it was carried out; `None` as long as nobody knows.
    pub done: Option<bool>,
    /// What was asked.
    pub asks: String,
}

impl Lane {
    /// Whether the node was ever up.
    pub fn has_run(&self) -> bool {
        self.spells.len() > 1 || self.spells.iter().any(|spell| spell.role != Role::Down)
    }

    /// The spells that reach into a stretch of time.
    pub fn spells(&self, from: Instant, until: Instant) -> &[RoleSpan] {
        between(&self.spells, from, until)
    }
}

impl Record {
    /// Nothing has happened but the beginning.
    pub fn new(sim: &Sim) -> Self {
        let now = sim.now();
        let lane = |node: &raft_sim::Node| Lane {
            node: node.id(),
            spells: [spell(node, 0, now, Term(0))].into(),
        };
        let mut record = Self {
            steps: 0,
            end: now,
            hash: sim.trace_hash(),
            lanes: sim.nodes().map(lane).collect(),
            arrows: Arrows::default(),
            bands: Vec::new(),
            open: Vec::new(),
            invoked: 0,
            events: Vec::new(),
            broken: None,
            suspects: Vec::new(),
        };
        for line in sim.trace().lines() {
            record.tell(sim, line);
        }
        record
    }

    /// How many steps are in it.
    pub fn steps(&self) -> u64 {
        self.steps
    }

    /// The latest moment it was played to.
    pub fn end(&self) -> Instant {
        self.end
    }

    /// The fingerprint of everything up to there.
    pub fn hash(&self) -> u64 {
        self.hash
    }

    /// The nodes' roles over time, in the order of the nodes.
    pub fn lanes(&self) -> &[Lane] {
        &self.lanes
    }

    /// Who leads at a moment, or at the last one played, how far is committed and which check
    /// fails, in words.
    pub fn state_at(&self, at: Instant) -> String {
        let at = at.min(self.end);
        let spells =
            self.lanes.iter().filter_map(|lane| Some((lane.node, lane.spells(at, at).last()?)));
        let leaders = spells.filter(|(_, spell)| spell.role == Role::Leader);
        let led = match leaders.max_by_key(|(_, spell)| spell.term) {
            Some((node, spell)) => format!("node {node} leads term {}", spell.term),
            None => "nobody leads".to_owned(),
        };
        let told = self.events.iter().take_while(|told| told.at <= at);
        let committed = told.filter_map(|told| told.reaches).max().unwrap_or_default();
        let mut state = format!("{led}, {committed} committed");
        let broken = self.broken.as_ref().filter(|(_, broken)| broken.at <= at);
        state.extend(
            broken.map(|(_, broken)| format!(", and the check {} fails", Worded(&broken.property))),
        );
        state
    }

    /// The messages that were under way in a stretch of time and have ended, in the order of
    /// arrival.
    pub fn arrows(&self, from: Instant, until: Instant) -> impl Iterator<Item = &Arrow> {
        self.arrows.between(from, until)
    }

    /// How many messages are kept of those that ended in each of as many equal parts of the whole
    /// run, and since when they all are.
    pub fn density(&self, parts: usize) -> (Vec<u32>, Instant) {
        self.arrows.density(parts, self.end)
    }

    /// The operations of clients that were under way in a stretch of time, of those that found a
    /// free row.
    pub fn bands(&self, from: Instant, until: Instant) -> impl Iterator<Item = &RequestSpan> {
        let reached = self.bands.partition_point(|band| band.from <= until);
        let lasts = move |band: &&RequestSpan| band.until.is_none_or(|(_, end)| end >= from);
        self.bands[..reached].iter().filter(lasts)
    }

    /// The check that failed, and the step after which; it was the last.
    pub fn broken(&self) -> Option<&(u64, Violation)> {
        self.broken.as_ref()
    }

    /// Everything told, oldest first.
    pub fn events(&self) -> &[Rc<RunEvent>] {
        &self.events
    }

    /// What was told up to a step, oldest first.
    pub fn events_before(&self, steps: u64) -> &[Rc<RunEvent>] {
        let after = self.events.partition_point(|happening| happening.step <= steps);
        &self.events[..after]
    }

    /// What happened in a step, the newest first.
    pub fn events_at(&self, step: u64) -> impl Iterator<Item = &Rc<RunEvent>> {
        let told = self.events_before(step).iter().rev();
        told.take_while(move |happening| happening.step == step)
    }

    /// What the step changed.
    pub fn turns_at(&self, step: u64) -> impl Iterator<Item = EventKind> {
        self.events_at(step).map(|happening| happening.turn)
    }

    /// The first step of interest after a step.
    pub fn turn_after(&self, step: u64) -> Option<u64> {
        let first = self.events.partition_point(|happening| happening.step <= step);
        let mut later = self.events[first..].iter();
        later.find(|happening| happening.turn.is_of_interest()).map(|happening| happening.step)
    }

    /// The last step of interest before a step.
    pub fn turn_before(&self, step: u64) -> Option<u64> {
        let mut earlier = self.events_before(step.checked_sub(1)?).iter().rev();
        earlier.find(|happening| happening.turn.is_of_interest()).map(|happening| happening.step)
    }

    /// The nodes and the entry to inspect after a check failed. See [`Record::broken`].
    pub fn suspects(&self) -> &[Selection] {
        &self.suspects
    }

    /// Nothing happened up to this moment after the last step.
    pub fn lasts_until(&mut self, at: Instant) {
        self.end = self.end.max(at);
    }

    /// Takes in a step that has just been made for the first time.
    pub fn take_in(&mut self, step: u64, sim: &mut Sim, arrow: Option<Arrow>) {
        (self.steps, self.end, self.hash) = (step, sim.now(), sim.trace_hash());
        let lines = sim.trace_mut().take();
        for line in &lines {
            self.tell(sim, line);
        }
        if sim.violation().is_some() {
            let in_this_step = lines.iter().rev().find_map(|line| line.node);
            let last_active =
                in_this_step.or_else(|| self.events.iter().rev().find_map(|told| told.node));
            self.suspects = suspects::find(sim, last_active);
        }
        let is_down = |node: NodeId| sim.nodes().any(|other| other.id() == node && !other.is_up());
        if let Some(arrow) = arrow {
            let lost = arrow.lost || is_down(arrow.to);
            self.arrows.push(Arrow { step, lost, ..arrow });
        }
        for (lane, node) in self.lanes.iter_mut().zip(sim.nodes()) {
            let last = lane.spells.last().expect("a lane begins with a spell");
            let next = spell(node, step, sim.now(), last.term);
            if (next.role, next.term, next.frozen) != (last.role, last.term, last.frozen) {
                lane.spells.push(next);
            }
            bound(&mut lane.spells, HAPPENINGS_MAX);
        }
        self.broken = sim.violation().map(|violation| (step, violation.clone()));
        self.follow_clients(step, sim);
        bound(&mut self.bands, HAPPENINGS_MAX);
        bound(&mut self.events, HAPPENINGS_MAX);
    }

    /// Forgets what came after a step, which is where the simulation is now.
    pub fn forget_after(&mut self, step: u64, sim: &Sim) {
        (self.steps, self.end, self.hash) = (step, sim.now(), sim.trace_hash());
        self.arrows.forget_after(step, sim.now());
        self.broken = self.broken.take().filter(|(at, _)| *at <= step);
        self.events.retain(|happening| happening.step <= step);
        self.bands.retain(|band| band.step <= step);
        self.open.clear();
        for band in &mut self.bands {
            if band.until.is_none_or(|(end, _)| end > step) {
                self.open.push(band.place);
                (band.until, band.done) = (None, None);
            }
        }
        self.invoked = sim.history().len();
        for lane in &mut self.lanes {
            let kept = lane.spells.partition_point(|spell| spell.step <= step);
            // Of a lane that has forgotten its beginning, something is kept all the same.
            lane.spells.truncate(kept.max(1));
        }
    }

    fn tell(&mut self, sim: &Sim, line: &raft_sim::trace::Line) {
        let seen = |node: NodeId| {
            let lane = self.lanes.iter().find(|lane| lane.node == node)?;
            lane.spells.last().copied()
        };
        let Some(mut happening) = describe::happening(sim, line, self.steps, seen) else { return };
        if let Some(both) =
            self.events.last().and_then(|last| describe::both_ways(last, &happening))
        {
            self.events.pop();
            happening.says = both;
        }
        // Several nodes find out that an election had no winner; it is news once.
        let is_lost = |told: &RunEvent| told.turn == EventKind::NoWinner;
        if is_lost(&happening)
            && self
                .events
                .iter()
                .rfind(|told| is_lost(told))
                .is_some_and(|last| last.why == happening.why)
        {
            happening.turn = EventKind::Campaign;
        }
        self.events.push(Rc::new(happening));
    }

    fn follow_clients(&mut self, step: u64, sim: &Sim) {
        let history = sim.history();
        self.open.retain(|place| {
            let operation = &history[*place];
            // A client has one operation at a time: with its next it has given this one up.
            let next = history.iter_from(self.invoked).find(|next| next.client == operation.client);
            let Some(end) = operation.returned.or(next.map(|next| next.invoked)) else {
                return true;
            };
            if let Some(band) = self.bands.iter_mut().rfind(|band| band.place == *place) {
                band.until = Some((step, Instant(end)));
                band.done = operation.returned.map(|_| operation.result.is_some());
            }
            false
        });
        for place in (self.invoked..history.len()).take(BAND_ROWS - self.open.len()) {
            let (from, asks) = (Instant(history[place].invoked), build::asks(&history[place]));
            self.bands.push(RequestSpan { step, place, from, until: None, done: None, asks });
            self.open.push(place);
        }
        self.invoked = history.len();
    }
}

fn spell(node: &raft_sim::Node, step: u64, from: Instant, term: Term) -> RoleSpan {
    let (role, term) = match node.replica() {
        Some(replica) => (build::role(replica.raft()), replica.raft().term()),
        None => (Role::Down, term),
    };
    RoleSpan { step, from, role, term, frozen: role.is_up() && node.is_paused() }
}

/// How many operations of clients are followed at a time: as many as have room above each other.
pub(crate) const BAND_ROWS: usize = 2;

/// The spells that reach into a stretch of time.
pub(crate) fn between(spells: &[RoleSpan], from: Instant, until: Instant) -> &[RoleSpan] {
    let begun = spells.partition_point(|spell| spell.from <= from);
    let reached = spells.partition_point(|spell| spell.from <= until);
    &spells[begun.saturating_sub(1).min(reached)..reached]
}

/// Of what was told, oldest first, the newest that one looks for, newest first.
pub(crate) fn newest(
    told: &[Rc<RunEvent>],
    most: usize,
    is_it: &dyn Fn(&RunEvent) -> bool,
) -> Vec<Rc<RunEvent>> {
    told.iter().rev().filter(|happening| is_it(happening)).take(most).cloned().collect()
}

/// Keeps `most` at most: of what is too much the oldest go, a tenth at a time, because all others
/// move.
pub(crate) fn bound<T>(newest: &mut Vec<T>, most: usize) {
    if newest.len() > most {
        newest.drain(..most / 10);
    }
}
