//! Judges a run against a challenge.
//!
//! The run may come from a link, so nothing in it is trusted. The judge takes only its commands,
//! and replays them from the challenge's own start. It checks the goals after every step, because a
//! goal may hold only briefly.

use super::Challenge;
use crate::simulation::recipe::Recipe;
use crate::simulation::run::Run;
use crate::simulation::script::condition::Baseline;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Command;

/// The most steps that are judged: several simulated minutes. Each new command replays them.
const STEPS_MAX: u64 = 20_000;

/// The state of a challenge at one step of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// This many goals have been reached, but not all.
    Open(usize),
    /// The last goal was reached in this step, which is not after the current one.
    Solved(u64),
    /// The run has other settings or another setup, or uses a control that is not allowed.
    Invalid,
    /// The run has become too long to be judged.
    TooLong,
}

/// A reader's attempt at a challenge.
#[derive(Debug)]
pub struct Attempt {
    /// The challenge.
    pub challenge: &'static Challenge,
    /// The number of hints that the reader has asked for.
    pub hints_shown: usize,
    start: Run,
    /// The judge's own run, as far as it has been checked.
    replay: Run,
    /// The step at which each goal was reached in `replay`.
    reached: Vec<u64>,
}

impl Attempt {
    /// Starts an attempt.
    pub fn new(challenge: &'static Challenge) -> Self {
        Self::with_seed(challenge, challenge.recipe.seed)
    }

    /// Starts an attempt with this seed, if the challenge takes any and its setup works with it.
    pub fn with_seed(challenge: &'static Challenge, seed: u64) -> Self {
        let own = challenge.takes_any_seed.then(|| challenge.start_with(seed).ok()).flatten();
        let start = own.unwrap_or_else(|| challenge.start());
        Self { challenge, hints_shown: 0, replay: start.clone(), start, reached: Vec::new() }
    }

    /// Shows up to `count` more hints.
    pub fn show_hints(&mut self, count: usize) {
        self.hints_shown = self.hints_shown.saturating_add(count).min(self.challenge.hints.len());
    }

    /// The run after the challenge's setup.
    pub fn start(&self) -> &Run {
        &self.start
    }

    /// Whether `run` is at a moment before the end of the setup, where the reader may not act.
    pub fn is_in_setup(&self, run: &Run) -> bool {
        run.steps() < self.start.steps() || run.sim().now() < self.start.sim().now()
    }

    /// Moves `run` from its beginning to its last command, or else to the end of the setup.
    pub fn resume(&self, run: &mut Run) {
        let has_commands_left = |run: &Run| run.issued().len() < run.recipe().commands.len();
        while has_commands_left(run) && run.steps() < STEPS_MAX && run.step() {}
        run.advance(self.start.sim().now().max(run.sim().now()), STEPS_MAX, None);
    }

    /// Judges `run` at its current step. Only steps that were not judged before are replayed.
    pub fn judge(&mut self, run: &Run) -> Verdict {
        let Some(commands) = self.own_commands(run.recipe()) else { return Verdict::Invalid };
        if self.replay.recipe().commands != run.recipe().commands {
            (self.replay, self.reached) = (self.start.clone(), Vec::new());
            self.replay.schedule(commands);
        }
        let (goals, baseline) = (&self.challenge.goals, Baseline::of(&self.start));
        while self.reached.len() < goals.len()
            && self.replay.steps() < run.steps().min(STEPS_MAX)
            && self.replay.step()
        {
            let open = goals[self.reached.len()..].iter();
            let met = open.take_while(|goal| goal.condition.holds(&self.replay, baseline));
            self.reached.extend(met.map(|_| self.replay.steps()));
        }
        match self.reached.partition_point(|step| *step <= run.steps()) {
            count if count == goals.len() => Verdict::Solved(self.reached[count - 1]),
            _ if run.steps() > STEPS_MAX => Verdict::TooLong,
            count => Verdict::Open(count),
        }
    }

    /// The commands after the setup, if `recipe` follows the challenge's rules.
    fn own_commands<'a>(&self, recipe: &'a Recipe) -> Option<&'a [(Instant, Command)]> {
        let settings = |it: &Recipe| Recipe { commands: Vec::new(), setup: 0, ..it.clone() };
        let commands = recipe.commands.strip_prefix(&*self.start.recipe().commands)?;
        let is_allowed = |(at, command): &(Instant, Command)| {
            *at >= self.start.sim().now() && self.challenge.allows(command)
        };
        let is_valid =
            settings(recipe) == settings(self.start.recipe()) && commands.iter().all(is_allowed);
        is_valid.then_some(commands)
    }
}
