//! A recipe that can be played, rewound and extended.
//!
//! A seek restores the nearest earlier checkpoint and replays from there. Each step is recorded
//! only the first time it is played.

mod checkpoints;

use crate::simulation::describe::{self, SETUP, SIMULATOR, USER};
use crate::simulation::event::PauseWhen;
use crate::simulation::play::{Next, Play};
use crate::simulation::recipe::Recipe;
use crate::simulation::record::{Arrow, Record};
use checkpoints::{Checkpoints, State};
use raft_kv_consensus::Durable;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::{Command, Sim};

/// How many steps to look ahead for a key event. An idle cluster never has another.
const LOOKAHEAD_STEPS: u64 = 2_000;

/// A recipe, a current position in it, and the record of everything played so far.
#[derive(Clone, Debug)]
pub struct Run {
    recipe: Recipe,
    current: State,
    checkpoints: Checkpoints,
    record: Record,
}

impl Run {
    /// Starts a recipe.
    pub fn new(recipe: Recipe) -> Self {
        let mut play = Play::new(&recipe);
        play.sim.keep_trace(true);
        let record = Record::new(&play.sim);
        let current = State::new(play);
        Self { recipe, checkpoints: Checkpoints::new(current.clone()), current, record }
    }

    /// The recipe, including commands after the current position.
    pub fn recipe(&self) -> &Recipe {
        &self.recipe
    }

    /// The commands issued up to the current position.
    pub fn issued(&self) -> &[(Instant, Command)] {
        &self.recipe.commands[..self.current.play.issued]
    }

    /// The cluster at the current position.
    pub fn sim(&self) -> &Sim {
        &self.current.play.sim
    }

    /// The disk contents of a node that is down.
    pub fn on_disk(&self, node: NodeId) -> Option<&Durable> {
        self.current.on_disk(node)
    }

    /// The history up to the furthest step ever played.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// The current position, as a number of events and commands.
    pub fn steps(&self) -> u64 {
        self.current.play.steps
    }

    /// Whether there are recorded steps or scheduled commands after the current position.
    pub fn has_future(&self) -> bool {
        self.steps() < self.record.steps() || self.issued().len() < self.recipe.commands.len()
    }

    /// The time of the next step, or `None` if the run is over.
    pub fn next_at(&self) -> Option<Instant> {
        self.current.play.next_at(&self.recipe)
    }

    /// Plays until the time `until`, taking at most `steps_max` steps. Returns true if playback
    /// should pause, because `pause` was met or the run is over.
    pub fn advance(&mut self, until: Instant, steps_max: u64, pause: Option<PauseWhen>) -> bool {
        let last_step = self.steps().saturating_add(steps_max);
        while self.next_at().is_some_and(|at| at <= until) {
            if self.steps() == last_step {
                return false;
            }
            let faults_before = self.sim().counters().faults;
            self.step();
            if pause.is_some_and(|pause| self.last_step_meets(pause, faults_before)) {
                return true;
            }
        }
        // The clock stops at a failed check and at the end of a test run.
        if self.next_at().is_none() {
            return true;
        }
        self.current.play.sim.run_until(until);
        if self.steps() == self.record.steps() {
            self.record.extend_to(until);
        }
        false
    }

    fn last_step_meets(&self, pause: PauseWhen, faults_before: u64) -> bool {
        // Writes and repairs have the same event kind as faults.
        (pause != PauseWhen::Fault || self.sim().counters().faults > faults_before)
            && self.record.kinds_at(self.steps()).any(|kind| pause.matches(kind))
    }

    /// Takes one step. Returns false if the run is over.
    pub fn step(&mut self) -> bool {
        let play = &mut self.current.play;
        let Some(next) = play.next(&self.recipe) else { return false };
        let is_new = play.steps == self.record.steps();
        play.sim.keep_trace(is_new);
        if is_new {
            let (issuer, arrow) = match next {
                Next::Event => (
                    SIMULATOR,
                    play.sim.next_flight().and_then(|flight| Arrow::of(&play.sim, flight)),
                ),
                Next::Command(_) if play.issued < self.recipe.setup => (SETUP, None),
                Next::Command(_) => (USER, None),
            };
            play.step(&self.recipe);
            self.record.push_step(&mut play.sim, issuer, arrow);
        } else {
            play.step(&self.recipe);
        }
        self.current.refresh_disks();
        self.checkpoints.save_if_due(&self.current);
        true
    }

    /// Goes forward one step. Cutting or healing both directions of a link counts as one step, as
    /// in the events list.
    pub fn step_forward(&mut self) {
        while self.step() && self.is_between_directions() {}
    }

    /// Reverses [`Run::step_forward`].
    pub fn step_back(&mut self) {
        self.seek(self.steps().saturating_sub(1));
        while self.is_between_directions() {
            self.seek(self.steps() - 1);
        }
    }

    /// Whether one direction of a link has just been cut or healed, and the other is next.
    fn is_between_directions(&self) -> bool {
        match self.recipe.commands.split_at(self.current.play.issued) {
            ([.., (last_at, last)], [(next_at, next), ..]) => {
                last_at == next_at && describe::both_directions(last, next).is_some()
            }
            _ => false,
        }
    }

    /// Goes to the position after `steps` steps, or to the end of the run if that comes first.
    pub fn seek(&mut self, steps: u64) {
        if steps == 0 {
            // The clock may have advanced without a step.
            self.current = self.checkpoints.start().clone();
        }
        self.restore_nearest(|play| play.steps <= steps);
        while self.steps() < steps && self.step() {}
    }

    /// Goes to a simulated time.
    pub fn seek_time(&mut self, at: Instant) {
        self.restore_nearest(|play| play.sim.now() <= at);
        self.advance(at, u64::MAX, None);
    }

    /// Goes to the next key event, playing ahead if necessary. Does nothing if none comes soon.
    pub fn seek_next_key_event(&mut self) {
        let (original, start) = (self.clone(), self.steps());
        loop {
            if let Some(step) = self.record.key_event_after(start) {
                return self.seek(step);
            }
            if self.steps() == start + LOOKAHEAD_STEPS || !self.step() {
                *self = original;
                return;
            }
        }
    }

    /// Goes to the previous key event, or to the start if there is none.
    pub fn seek_previous_key_event(&mut self) {
        self.seek(self.record.key_event_before(self.steps()).unwrap_or_default());
    }

    /// Restores the last checkpoint for which `is_before` holds, unless the current state is
    /// closer to the target.
    fn restore_nearest(&mut self, is_before: impl Fn(&Play) -> bool) {
        let nearest = self.checkpoints.last_where(&is_before);
        if !is_before(&self.current.play) || self.steps() < nearest.play.steps {
            self.current = nearest.clone();
        }
    }

    /// Issues a command of the user now. The run must have no future: see [`Run::fork`].
    pub fn issue(&mut self, command: Command) {
        self.finish_instant();
        debug_assert!(!self.has_future(), "a run with a future must be forked first");
        // A fork may have cut the setup short.
        self.recipe.setup = self.recipe.setup.min(self.recipe.commands.len());
        self.recipe.commands.push((self.sim().now(), command));
        self.step();
        // Show immediate effects, such as a fired timer, even while playback is paused.
        self.finish_instant();
    }

    /// Appends commands, which must be in time order, to a run without a future. Returns `None`
    /// and does nothing if the first one is in the past.
    pub fn schedule(&mut self, commands: &[(Instant, Command)]) -> Option<()> {
        let is_in_time = commands.first().is_none_or(|(at, _)| *at >= self.sim().now());
        is_in_time.then(|| self.recipe.commands.extend_from_slice(commands))
    }

    /// Marks all commands that the recipe has so far as [setup](Recipe::setup).
    pub fn mark_setup(&mut self) {
        self.set_setup(self.recipe.commands.len());
        self.record.mark_setup();
    }

    /// Sets [`Recipe::setup`] without changing the events that are already recorded.
    pub(super) fn set_setup(&mut self, count: usize) {
        self.recipe.setup = count;
    }

    /// Plays the events that remain at the current time. A replay puts them before any command
    /// with that time, so they must also come first when the command is issued.
    pub fn finish_instant(&mut self) {
        let now = self.sim().now();
        while self.sim().next_event_at().is_some_and(|at| at <= now) && self.step() {}
    }

    /// Returns a copy of the run without anything after the current position.
    pub fn fork(&self) -> Self {
        let mut fork = self.clone();
        fork.recipe.commands.truncate(self.issued().len());
        fork.checkpoints.truncate(self.steps());
        fork.record.truncate(self.steps(), self.sim());
        fork
    }

    /// The step, time and fingerprint of the end of the record, or, if that is beyond `steps_max`,
    /// of the last checkpoint within the limit.
    pub(super) fn furthest_within(&self, steps_max: u64) -> (u64, Instant, u64) {
        if self.record.steps() <= steps_max {
            return (self.record.steps(), self.record.end(), self.record.fingerprint());
        }
        let play = &self.checkpoints.last_where(|play| play.steps <= steps_max).play;
        (play.steps, play.sim.now(), play.sim.trace_hash())
    }
}
