//! Executes a recipe forwards, without history or checkpoints.

use crate::simulation::injection;
use crate::simulation::recipe::Recipe;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Sim;

/// The state of a recipe after some steps. Every method must be given the same recipe.
#[derive(Clone, Debug)]
pub struct Play {
    /// The simulated cluster.
    pub sim: Sim,
    /// The number of the recipe's commands issued so far.
    pub issued: usize,
    /// The number of events and commands so far.
    pub steps: u64,
}

/// The kind of the next step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Next {
    /// A simulator event.
    Event,
    /// A command of the recipe, at this time. Events with the same time come first.
    Command(Instant),
}

impl Play {
    /// Starts a recipe.
    pub fn new(recipe: &Recipe) -> Self {
        Self { sim: recipe.start(), issued: 0, steps: 0 }
    }

    /// Plays a recipe for `steps` steps, or to its end if that comes first.
    pub fn after(recipe: &Recipe, steps: u64) -> Self {
        let mut play = Self::new(recipe);
        while play.steps < steps && play.step(recipe) {}
        play
    }

    /// The time of the next step, or `None` if the run is over.
    pub fn next_at(&self, recipe: &Recipe) -> Option<Instant> {
        match self.next(recipe)? {
            Next::Event => self.sim.next_event_at(),
            Next::Command(at) => Some(at),
        }
    }

    /// The kind of the next step, or `None` if the run is over.
    pub fn next(&self, recipe: &Recipe) -> Option<Next> {
        if self.sim.has_failed() {
            return None;
        }
        let event_at = self.sim.next_event_at();
        match recipe.commands.get(self.issued) {
            Some((at, _)) if event_at.is_none_or(|event| *at < event) => Some(Next::Command(*at)),
            _ => event_at.map(|_| Next::Event),
        }
    }

    /// Takes one step. Returns false if the run is over.
    pub fn step(&mut self, recipe: &Recipe) -> bool {
        let Some(next) = self.next(recipe) else { return false };
        // Another recipe may have changed the active bug since the last step.
        injection::with(recipe.injected(), || match next {
            Next::Event => _ = self.sim.step(),
            Next::Command(at) => {
                self.sim.run_until(at);
                self.sim.command(recipe.commands[self.issued].1.clone());
                self.issued += 1;
            }
        });
        self.steps += 1;
        true
    }
}
