//! Saved states of a run, from which a seek replays.

use crate::simulation::play::Play;
use raft_kv_consensus::Durable;
use raft_kv_protocol::id::{Incarnation, NodeId};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The number of checkpoints kept. They share logs, disks and histories, but each still takes about
/// 700 KiB with 9 nodes and 64 clients. The page has 64 MiB for such a run.
const CHECKPOINTS_MAX: usize = 36;

/// The steps between checkpoints in a short run. The interval doubles whenever there are too many.
const INTERVAL_MIN: u64 = 350;

/// The interval in a run of 100,000 steps, which is the most that a seek replays. A longer run
/// keeps it near its end, where most seeks go, and thins out its older checkpoints.
const INTERVAL_MAX: u64 = 8 * INTERVAL_MIN;

/// The state of a run after some step.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) play: Play,
    /// The disk contents of the nodes that are down, cached because decoding them is slow.
    disks: BTreeMap<NodeId, (Incarnation, Rc<Durable>)>,
}

impl State {
    pub(super) fn new(play: Play) -> Self {
        Self { play, disks: BTreeMap::new() }
    }

    pub(super) fn on_disk(&self, node: NodeId) -> Option<&Durable> {
        self.disks.get(&node).map(|(_, durable)| &**durable)
    }

    /// Updates the cache for the nodes that have just started, gone down or been wiped.
    pub(super) fn refresh_disks(&mut self) {
        for node in self.play.sim.nodes() {
            let (id, incarnation) = (node.id(), node.incarnation());
            if node.is_up() {
                self.disks.remove(&id);
            } else if self.disks.get(&id).is_none_or(|(cached, _)| *cached != incarnation)
                && let Some(durable) = node.on_disk()
            {
                self.disks.insert(id, (incarnation, Rc::new(durable)));
            }
        }
    }
}

/// A bounded set of states, ordered by step. The first is always the start of the run.
#[derive(Clone, Debug)]
pub(super) struct Checkpoints {
    states: Vec<Rc<State>>,
    interval: u64,
}

impl Checkpoints {
    pub(super) fn new(start: State) -> Self {
        Self { states: vec![Rc::new(start)], interval: INTERVAL_MIN }
    }

    pub(super) fn start(&self) -> &State {
        &self.states[0]
    }

    /// The last checkpoint for which `is_before` holds, or else the start.
    pub(super) fn last_where(&self, is_before: impl Fn(&Play) -> bool) -> &State {
        let count = self.states.partition_point(|state| is_before(&state.play));
        &self.states[count.saturating_sub(1)]
    }

    /// Drops the checkpoints after `step`.
    pub(super) fn truncate(&mut self, step: u64) {
        self.states.retain(|state| state.play.steps <= step);
    }

    /// Saves `state` if it is a full interval past the last checkpoint.
    pub(super) fn save_if_due(&mut self, state: &State) {
        if state.play.steps < self.step_of(self.states.len() - 1) + self.interval {
            return;
        }
        self.states.push(Rc::new(state.clone()));
        if self.states.len() <= CHECKPOINTS_MAX {
            return;
        }
        if self.interval < INTERVAL_MAX {
            self.interval *= 2;
            self.states = self.states.drain(..).step_by(2).collect();
        } else {
            self.evict_one();
        }
    }

    /// Evicts the checkpoint that leaves the smallest gap relative to its age.
    fn evict_one(&mut self) {
        let last = self.states.len() - 1;
        let cost = |index: &usize| {
            let gap = self.step_of(index + 1) - self.step_of(index - 1);
            let age = self.step_of(last) - self.step_of(*index);
            // The offset keeps the newest checkpoints from outweighing all others.
            gap * 1_000_000 / (age + 100_000)
        };
        if let Some(index) = (1..last).min_by_key(cost) {
            self.states.remove(index);
        }
    }

    fn step_of(&self, index: usize) -> u64 {
        self.states[index].play.steps
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::recipe::Recipe;

    /// The gaps between the checkpoints of a run of `steps` steps.
    fn gaps(steps: u64) -> Vec<u64> {
        let mut state = State::new(Play::new(&Recipe::default()));
        let mut checkpoints = Checkpoints::new(state.clone());
        for step in 1..=steps {
            state.play.steps = step;
            checkpoints.save_if_due(&state);
            assert!(checkpoints.states.len() <= CHECKPOINTS_MAX);
        }
        assert_eq!(checkpoints.start().play.steps, 0);
        checkpoints.states.windows(2).map(|pair| pair[1].play.steps - pair[0].play.steps).collect()
    }

    #[test]
    fn interval_doubles_as_the_run_grows() {
        for (steps, interval) in [(10_000, 350), (40_000, 1_400), (100_000, 2_800)] {
            assert_eq!(gaps(steps), vec![interval; (steps / interval) as usize]);
        }
    }

    #[test]
    fn long_run_keeps_dense_checkpoints_near_its_end() {
        let gaps = gaps(600_000);
        assert!(gaps[gaps.len() - 1] <= 4 * INTERVAL_MAX, "{gaps:?}");
        assert!(gaps.iter().all(|gap| *gap <= 600_000 / 8), "{gaps:?}");
    }
}
