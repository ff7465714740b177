//! The demonstration of each what-if bug.

use crate::simulation::bugs::{InjectedBug, Scenario};
use crate::simulation::recipe::Recipe;
use raft_kv_protocol::time::Instant;

/// A short run that ends when the client observes the harm that a bug does.
#[derive(Clone, Debug, PartialEq)]
pub struct Demo {
    /// The run, with the bug on. All of its commands are setup.
    pub recipe: Recipe,
    /// The time at which playback starts, shortly before the first fault.
    pub start: Instant,
    /// The playback speed, in simulated seconds per second.
    pub speed: f64,
    /// The scenario, in a sentence or two.
    pub summary: &'static str,
}

impl Demo {
    /// Returns the demonstration of `bug`.
    pub fn of(bug: &'static InjectedBug) -> Self {
        let Scenario { summary, cluster, start_ms, speed_percent, commands } = bug.scenario;
        let link = format!("v1.{cluster}.bug={}.do={}", bug.name, commands.replace(' ', "~"));
        let mut recipe = Recipe::from_link(&link).expect("the tests play every scenario");
        recipe.setup = recipe.commands.len();
        let start = Instant(start_ms * 1_000);
        Self { recipe, start, speed: f64::from(speed_percent) / 100.0, summary }
    }
}
