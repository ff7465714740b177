//! Seed search: plays recipes with random faults until one reaches a target situation, and then
//! shrinks that recipe. The page runs it in a web worker.

mod generate;
mod progress;
mod shrink;
mod target;
mod trial;

pub use generate::random_recipe;
pub use progress::{Effort, Progress};
pub use shrink::shrink;
pub use target::{TARGETS, Target, target};
pub use trial::Found;

use crate::simulation::bugs::InjectedBug;
use crate::simulation::recipe::{Cluster, Recipe};
use generate::RUN_END;
use std::fmt;

/// The number of seeds after which a search gives up. A browser plays them in a few minutes.
pub const SEEDS_MAX: u64 = 20_000;

/// The minimum time between two intermediate progress reports.
const REPORT_INTERVAL_MS: f64 = 150.0;

/// The parameters of a search. Displayed as the message that starts a worker:
/// `two-leaders v1.seed=43.nodes=5`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Task {
    /// The situation to find.
    pub target: &'static Target,
    /// The cluster size.
    pub nodes: u64,
    /// The first seed to try.
    pub seed: u64,
    /// The bug injected into every run.
    pub bug: Option<&'static InjectedBug>,
}

impl Task {
    /// Parses the output of `Display`.
    pub fn parse(text: &str) -> Option<Self> {
        let (name, link) = text.split_once(' ')?;
        let Recipe { seed, cluster, bug, .. } = Recipe::from_link(link).ok()?;
        let Cluster::Playground(nodes) = cluster else { return None };
        Some(Self { target: target(name)?, nodes, seed, bug })
    }
}

impl fmt::Display for Task {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let recipe = Recipe::new(self.seed, Cluster::Playground(self.nodes));
        write!(f, "{} {}", self.target.name, Recipe { bug: self.bug, ..recipe }.to_link())
    }
}

/// A search through consecutive seeds.
#[derive(Clone, Debug)]
pub struct Search {
    task: Task,
    /// The work done so far.
    pub effort: Effort,
}

impl Search {
    /// Creates a search that has not tried a seed yet.
    pub fn new(task: Task) -> Self {
        Self { task, effort: Effort::default() }
    }

    /// Whether [`SEEDS_MAX`] seeds have been tried.
    pub fn is_exhausted(&self) -> bool {
        self.effort.runs >= SEEDS_MAX
    }

    /// Plays the next seed, and returns its run if it reaches the target.
    pub fn try_next_seed(&mut self) -> Option<Found> {
        let Task { target, nodes, seed, bug } = self.task;
        let seed = seed.wrapping_add(self.effort.runs);
        let recipe = random_recipe(seed, nodes, target);
        trial::first_match(Recipe { bug, ..recipe }, target, RUN_END, &mut self.effort)
    }
}

/// Searches and shrinks to completion, reporting progress every 150 ms by `clock_ms`. The last
/// report is [`Progress::Found`] or [`Progress::NotFound`].
pub fn run(task: Task, clock_ms: &dyn Fn() -> f64, report: &mut dyn FnMut(Progress)) {
    let start_ms = clock_ms();
    let mut reported_ms = start_ms;
    let mut report_if_due = |progress| {
        let now_ms = clock_ms();
        if now_ms - reported_ms >= REPORT_INTERVAL_MS {
            reported_ms = now_ms;
            report(progress);
        }
    };
    let mut search = Search::new(task);
    while !search.is_exhausted() {
        if let Some(found) = search.try_next_seed() {
            let before = found.size();
            let found =
                shrink(found, task.target, |effort| report_if_due(Progress::Shrinking(*effort)));
            let (link, after) = (found.link().to_string(), found.size());
            return report(Progress::Found { link, before, after });
        }
        report_if_due(Progress::Searching(search.effort, (clock_ms() - start_ms) as u64));
    }
    report(Progress::NotFound(search.effort));
}
