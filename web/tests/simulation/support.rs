//! Random inputs and shorthands.

use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Command;
use raft_web::simulation::recipe::{Cluster, Recipe};
use raft_web::simulation::run::Run;

/// A linear congruential generator with Knuth's constants.
pub(crate) struct Rng(pub(crate) u64);

impl Rng {
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        self.0 =
            self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % bound
    }

    pub(crate) fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    pub(crate) fn choose<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())]
    }

    pub(crate) fn command(&mut self, nodes: u64) -> Command {
        let mut node = || NodeId(1 + self.below(nodes));
        let (a, b) = (node(), node());
        match self.below(8) {
            0 => Command::Crash(a),
            1 => Command::CrashLeader,
            2 => Command::RestartAll,
            3 => Command::Cut { from: a, to: b },
            4 => Command::HealAll,
            5 => Command::Split([a, b].into()),
            _ => Command::Write { key: "k".into(), value: format!("{a}").into() },
        }
    }

    /// A recipe with up to 30 random commands.
    pub(crate) fn recipe(&mut self) -> Recipe {
        let nodes = 1 + self.below(7);
        let seed = self.below(1_000);
        let mut run = Run::new(Recipe::new(seed, Cluster::Playground(nodes)));
        for _ in 0..self.below(30) {
            let pause_us = self.below(3_000_000);
            run.advance(Instant(run.sim().now().0 + pause_us), u64::MAX, None);
            run.issue(self.command(nodes));
        }
        run.recipe().clone()
    }
}

/// The step, time and fingerprint of the run's current position.
pub(crate) fn position(run: &Run) -> (u64, Instant, u64) {
    (run.steps(), run.sim().now(), run.sim().trace_hash())
}

/// The run of a link's recipe, played for some seconds.
pub(crate) fn played(link: &str, seconds: u64) -> Run {
    let mut run = Run::new(Recipe::from_link(link).unwrap());
    run.seek_time(Instant(seconds * 1_000_000));
    run
}
