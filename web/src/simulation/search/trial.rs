//! Plays one recipe to see whether it reaches a target.

use crate::simulation::link::{Link, Moment};
use crate::simulation::play::Play;
use crate::simulation::recipe::{Recipe, STEPS_MAX};
use crate::simulation::search::progress::Effort;
use crate::simulation::search::target::{Detector, Target};
use raft_kv_protocol::time::Instant;

/// A run that reaches a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The recipe, without any commands after `moment`.
    pub recipe: Recipe,
    /// The first position at which the target is reached.
    pub moment: Moment,
    /// The time of that position.
    pub at: Instant,
}

impl Found {
    /// A link to the moment.
    pub fn link(&self) -> Link {
        Link { moment: Some(self.moment), ..Link::new(self.recipe.clone()) }
    }

    /// The size of the run as text: `5 nodes, 12 commands, 23.4 s`.
    pub fn size(&self) -> String {
        let seconds = self.at.0 as f64 / 1e6;
        let nodes = self.recipe.start().options().nodes;
        let commands = self.recipe.commands.len() as u64;
        format!("{}, {}, {seconds:.1} s", count(nodes, "node"), count(commands, "command"))
    }
}

fn count(number: u64, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// Plays `recipe` until it reaches `target`. Gives up after `deadline` or [`STEPS_MAX`] steps.
pub(super) fn first_match(
    mut recipe: Recipe,
    target: &Target,
    deadline: Instant,
    effort: &mut Effort,
) -> Option<Found> {
    let (mut play, mut detector) = (Play::new(&recipe), Detector::new(target));
    // Hashing the trace is slow, so only a matching run is replayed for its fingerprint.
    play.sim.trace_mut().turn_off();
    effort.runs += 1;
    while play.step(&recipe) && play.sim.now() <= deadline && play.steps <= STEPS_MAX {
        effort.events += 1;
        if detector.is_reached(&play.sim) {
            recipe.commands.truncate(play.issued);
            recipe.setup = play.issued;
            let moment = Moment::of(&Play::after(&recipe, play.steps));
            return Some(Found { recipe, moment, at: play.sim.now() });
        }
    }
    None
}
