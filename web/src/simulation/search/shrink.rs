//! Shrinks a run that reaches a target to fewer nodes, fewer commands and less time.

use crate::simulation::recipe::{Cluster, Recipe};
use crate::simulation::search::generate::{RUN_END, random_recipe};
use crate::simulation::search::progress::Effort;
use crate::simulation::search::target::Target;
use crate::simulation::search::trial::{Found, first_match};
use raft_kv_protocol::time::Instant;
use raft_kv_sim::shrink::minimize;

/// The smallest cluster tried. With fewer nodes, a majority is the whole cluster.
const NODES_MIN: u64 = 3;

/// The seeds tried for each smaller cluster. The original seed is no better than any other there,
/// because the cluster size changes all random choices.
const SEEDS_PER_SIZE: u64 = 50;

/// The runs of a smaller cluster that are shrunk and compared. Their final sizes vary widely.
const CANDIDATES_MAX: usize = 6;

/// The budget for shrinking, which a browser plays in a few seconds.
const EVENTS_MAX: u64 = 2_000_000;

/// Returns the smallest run found within the budget that also reaches `target`, and no later than
/// `found` does. Runs are compared by nodes, then commands, then duration. Calls `on_progress`
/// after each attempt.
pub fn shrink(found: Found, target: &Target, mut on_progress: impl FnMut(&Effort)) -> Found {
    let mut shrinker =
        Shrinker { target, effort: Effort::default(), on_progress: &mut on_progress };
    let trimmed = shrinker.trim(found.clone());
    let Cluster::Playground(nodes) = found.recipe.cluster else { return trimmed };
    (NODES_MIN..nodes).find_map(|nodes| shrinker.smallest_with(nodes, &found)).unwrap_or(trimmed)
}

struct Shrinker<'a> {
    target: &'a Target,
    effort: Effort,
    on_progress: &'a mut dyn FnMut(&Effort),
}

impl Shrinker<'_> {
    /// Searches for a run with `nodes` nodes that takes no longer than `original`.
    fn smallest_with(&mut self, nodes: u64, original: &Found) -> Option<Found> {
        let Recipe { seed, bug, .. } = original.recipe;
        let candidates = (0..SEEDS_PER_SIZE).filter_map(|offset| {
            let recipe = random_recipe(seed.wrapping_add(offset), nodes, self.target);
            let found = self.attempt(Recipe { bug, ..recipe }, RUN_END)?;
            Some(self.trim(found)).filter(|found| found.at <= original.at)
        });
        candidates.take(CANDIDATES_MAX).min_by_key(|found| (found.recipe.commands.len(), found.at))
    }

    /// Plays a recipe, unless the budget is spent.
    fn attempt(&mut self, recipe: Recipe, deadline: Instant) -> Option<Found> {
        if self.effort.events >= EVENTS_MAX {
            return None;
        }
        let found = first_match(recipe, self.target, deadline, &mut self.effort);
        (self.on_progress)(&self.effort);
        found
    }

    /// Removes commands and time until nothing changes, since each can enable more of the other.
    fn trim(&mut self, mut run: Found) -> Found {
        let deadline = run.at;
        loop {
            let before = run.recipe.clone();
            self.drop_commands(&mut run, deadline);
            self.compress_time(&mut run);
            if run.recipe == before {
                return run;
            }
        }
    }

    fn drop_commands(&mut self, run: &mut Found, deadline: Instant) {
        minimize(run.recipe.commands.clone(), |commands| {
            *run = self.attempt(Recipe { commands, ..run.recipe.clone() }, deadline)?;
            Some(run.recipe.commands.clone())
        });
    }

    /// Scales all command times to 50 %, and then to 80 %, as long as the target is still reached.
    fn compress_time(&mut self, run: &mut Found) {
        for percent in [50, 80] {
            while run.recipe.commands.iter().any(|(at, _)| at.0 > 0) {
                let mut recipe = run.recipe.clone();
                recipe.commands.iter_mut().for_each(|(at, _)| at.0 = at.0 * percent / 100);
                let Some(shorter) = self.attempt(recipe, run.at) else { break };
                *run = shorter;
            }
        }
    }
}
