//! A session as it is played: the cluster at one moment, what came before it, and what is still to
//! come.
//!
//! Going to another moment is the nearest checkpoint before it, and playing on from there. What
//! happened is recorded the first time only, and stays when one goes back.

use crate::simulation::play::{Next, Play};
use crate::simulation::record::{Arrow, Record};
use crate::simulation::session::Session;
use crate::view::scene::PauseWhen;
use raft_core::id::{Incarnation, NodeId};
use raft_core::raft::disk::Durable;
use raft_core::time::Instant;
use raft_sim::{Command, Sim};
use std::collections::BTreeMap;
use std::rc::Rc;

/// The most checkpoints kept. One of nine nodes with 64 clients and a thousand entries each is some
/// 250 KiB: logs, disks and histories are shared.
const CHECKPOINTS_MAX: usize = 112;

/// Steps between two checkpoints in a short run. Whenever there are too many checkpoints, every
/// second one goes and the distance doubles.
const CHECKPOINT_STEPS_MIN: u64 = 225;

/// Steps between two checkpoints in a run of 100,000 steps, which take a browser some 5
/// milliseconds to play. In a longer one it stays so at the end, where one goes back most, and
/// those further back stand further apart.
const CHECKPOINT_STEPS_MAX: u64 = 4 * CHECKPOINT_STEPS_MIN;

/// The most steps that looking for something interesting takes: a quiet cluster has none for ever.
const LOOK_STEPS_MAX: u64 = 2_000;

/// A session and how far it has been played.
#[derive(Clone, Debug)]
pub struct Run {
    session: Session,
    here: Moment,
    /// Earlier and later moments of the same run, in order; the first is the beginning.
    checkpoints: Vec<Rc<Moment>>,
    checkpoint_steps: u64,
    record: Record,
}

/// The cluster at one moment.
#[derive(Clone, Debug)]
struct Moment {
    play: Play,
    /// What the nodes that are down have on their disks.
    disks: BTreeMap<NodeId, (Incarnation, Rc<Durable>)>,
}

impl Run {
    /// The beginning of a session.
    pub fn new(session: Session) -> Self {
        let mut play = Play::begin(&session);
        play.sim.keep_trace(true);
        let record = Record::new(&play.sim);
        let here = Moment { play, disks: BTreeMap::new() };
        Self {
            session,
            checkpoints: vec![Rc::new(here.clone())],
            checkpoint_steps: CHECKPOINT_STEPS_MIN,
            here,
            record,
        }
    }

    /// The session.
    pub fn session(&self) -> &Session {
        &self.session
    }

    /// What was done to it up to this moment.
    pub fn given(&self) -> &[(Instant, Command)] {
        &self.session.commands[..self.here.play.given]
    }

    /// The cluster at this moment.
    pub fn sim(&self) -> &Sim {
        &self.here.play.sim
    }

    /// What a node that is down has on its disk.
    pub fn on_disk(&self, node: NodeId) -> Option<&Durable> {
        self.here.disks.get(&node).map(|(_, durable)| &**durable)
    }

    /// What happened, up to the latest moment ever played.
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// How many events and commands there have been.
    pub fn steps(&self) -> u64 {
        self.here.play.steps
    }

    /// The furthest moment that was played and is known without playing, of those within so many
    /// steps: its steps, its time and its fingerprint.
    pub fn furthest_within(&self, steps_max: u64) -> (u64, Instant, u64) {
        if self.record.steps() <= steps_max {
            return (self.record.steps(), self.record.end(), self.record.hash());
        }
        let within = self.checkpoints.partition_point(|moment| moment.play.steps <= steps_max);
        let Play { steps, sim, .. } = &self.checkpoints[within - 1].play;
        (*steps, sim.now(), sim.trace_hash())
    }

    /// How many moments are kept to go back to.
    pub fn checkpoints(&self) -> usize {
        self.checkpoints.len()
    }

    /// Whether this run has been played beyond this moment, or has commands in store.
    pub fn has_future(&self) -> bool {
        self.here.play.steps < self.record.steps()
            || self.here.play.given < self.session.commands.len()
    }

    /// When something happens next; `None` if nothing ever will.
    pub fn next_at(&self) -> Option<Instant> {
        self.here.play.next_at(&self.session)
    }

    /// Goes on to a moment, or until `steps_max` things have happened, so that no call takes long,
    /// or until what one waits for. Returns whether that has come.
    pub fn advance(&mut self, until: Instant, steps_max: u64, pause: Option<PauseWhen>) -> bool {
        let last = self.here.play.steps.saturating_add(steps_max);
        while self.next_at().is_some_and(|at| at <= until) {
            if self.here.play.steps == last {
                return false;
            }
            let faults = self.sim().counters().faults;
            self.step();
            let is_met = |pause: PauseWhen| {
                // Writes and repairs are done to the cluster, too, and break nothing.
                (pause != PauseWhen::Fault || self.sim().counters().faults > faults)
                    && self.record.turns_at(self.here.play.steps).any(pause.is_met())
            };
            if pause.is_some_and(is_met) {
                return true;
            }
        }
        // Time stands still where nothing will ever happen: at a check that failed, and at the end
        // of a test run.
        if self.next_at().is_none() {
            return true;
        }
        self.here.play.sim.run_until(until);
        if self.here.play.steps == self.record.steps() {
            self.record.lasts_until(until);
        }
        false
    }

    /// Lets the next thing happen: an event or, after all events of its moment, a command. Returns
    /// false if nothing will.
    pub fn step(&mut self) -> bool {
        let Some(next) = self.here.play.next(&self.session) else { return false };
        let is_new = self.here.play.steps == self.record.steps();
        let sim = &mut self.here.play.sim;
        sim.keep_trace(is_new);
        let flight = sim.next_flight().filter(|_| is_new && next == Next::Event);
        let arrow = flight.and_then(|flight| Arrow::of(sim, flight));
        self.here.play.step(&self.session);
        self.here.read_disks();
        if is_new {
            self.record.take_in(self.here.play.steps, &mut self.here.play.sim, arrow);
        }
        self.keep_checkpoint();
        true
    }

    /// Goes one step on, or back. A link that is cut or healed both ways is one, as it is one
    /// sentence.
    pub fn take_step(&mut self, on: bool) {
        loop {
            let steps = self.steps();
            self.seek(if on { steps + 1 } else { steps.saturating_sub(1) });
            if self.steps() == steps || !self.is_halfway() {
                return;
            }
        }
    }

    /// Whether one direction of a link has just been cut or healed, and the other is about to be.
    fn is_halfway(&self) -> bool {
        let (given, to_come) = self.session.commands.split_at(self.here.play.given);
        let (Some((was_at, last)), Some((at, next))) = (given.last(), to_come.first()) else {
            return false;
        };
        match (last, next) {
            (Command::Cut { from, to }, Command::Cut { from: back_from, to: back_to })
            | (Command::Heal { from, to }, Command::Heal { from: back_from, to: back_to }) => {
                (was_at, from, to) == (at, back_to, back_from)
            }
            _ => false,
        }
    }

    /// Goes to the moment after so many events and commands.
    pub fn seek(&mut self, steps: u64) {
        if steps == 0 {
            // Time may have passed in which nothing happened.
            self.here = (*self.checkpoints[0]).clone();
        }
        self.start_from(|moment| moment.play.steps <= steps);
        while self.here.play.steps < steps && self.step() {}
    }

    /// Goes to a moment by the clock.
    pub fn seek_time(&mut self, at: Instant) {
        self.start_from(|moment| moment.play.sim.now() <= at);
        self.advance(at, u64::MAX, None);
    }

    /// Goes to the next thing of interest, playing on if it has not happened yet. Where none comes,
    /// it stays.
    pub fn seek_next_key_event(&mut self) {
        let (before, steps) = (self.clone(), self.here.play.steps);
        let last = steps + LOOK_STEPS_MAX;
        while self.record.turn_after(steps).is_none() && self.here.play.steps < last && self.step()
        {
        }
        match self.record.turn_after(steps) {
            Some(step) => self.seek(step),
            None => *self = before,
        }
    }

    /// Goes back to the thing of interest before this moment, or to the beginning.
    pub fn seek_previous_key_event(&mut self) {
        self.seek(self.record.turn_before(self.here.play.steps).unwrap_or_default());
    }

    /// Does something now. The run must have no future: see [`Run::fork`].
    pub fn act(&mut self, command: Command) {
        self.settle();
        debug_assert!(!self.has_future(), "what was to come belongs to another branch");
        self.session.commands.push((self.here.play.sim.now(), command));
        self.step();
        // What it leads to at once is seen at once: a message delivered now, a timer that fires.
        self.settle();
    }

    /// Puts commands in store, which are in order. The run must have no future. `None` if it is too
    /// late for them.
    pub fn plan(&mut self, commands: &[(Instant, Command)]) -> Option<()> {
        let is_in_time = commands.first().is_none_or(|(at, _)| *at >= self.sim().now());
        is_in_time.then(|| self.session.commands.extend_from_slice(commands))
    }

    /// Lets the events of this moment happen that have not: when a session is played again they
    /// come before a command of the same moment.
    pub fn settle(&mut self) {
        let now = self.here.play.sim.now();
        while self.here.play.sim.next_event_at().is_some_and(|at| at <= now) {
            self.step();
        }
    }

    /// The same run up to this moment, and nothing after it.
    pub fn fork(&self) -> Self {
        let mut fork = self.clone();
        fork.session.commands.truncate(self.here.play.given);
        fork.checkpoints.retain(|moment| moment.play.steps <= self.here.play.steps);
        fork.record.forget_after(self.here.play.steps, &self.here.play.sim);
        fork
    }

    /// Stands at the last kept moment of which `is_before` holds, unless this one is as near.
    fn start_from(&mut self, is_before: impl Fn(&Moment) -> bool) {
        let after = self.checkpoints.partition_point(|moment| is_before(moment));
        let nearest = &self.checkpoints[after.saturating_sub(1)];
        if !is_before(&self.here) || self.here.play.steps < nearest.play.steps {
            self.here = (**nearest).clone();
        }
    }

    fn keep_checkpoint(&mut self) {
        let last = self.checkpoints.last().map_or(0, |moment| moment.play.steps);
        if self.here.play.steps < last + self.checkpoint_steps {
            return;
        }
        self.checkpoints.push(Rc::new(self.here.clone()));
        if self.checkpoints.len() <= CHECKPOINTS_MAX {
            return;
        }
        if self.checkpoint_steps < CHECKPOINT_STEPS_MAX {
            self.checkpoint_steps *= 2;
            let mut place = 0;
            self.checkpoints.retain(|_| {
                place += 1;
                place % 2 == 1
            });
            return;
        }
        let steps = |place: usize| self.checkpoints[place].play.steps;
        let now = self.here.play.steps;
        // How wide the gap would be that it leaves, for how far back it is.
        let gap = |place: &usize| {
            (steps(place + 1) - steps(place - 1)) * 1_000_000 / (now - steps(*place) + 100_000)
        };
        let least = (1..self.checkpoints.len() - 1).min_by_key(gap);
        least.map(|place| self.checkpoints.remove(place));
    }
}

impl Moment {
    /// Reads the disk of every node that has just gone down.
    fn read_disks(&mut self) {
        for node in self.play.sim.nodes() {
            let known = self.disks.get(&node.id());
            if node.is_up() {
                if known.is_some() {
                    self.disks.remove(&node.id());
                }
            } else if known.is_none_or(|(life, _)| *life != node.incarnation())
                && let Some(durable) = node.on_disk()
            {
                self.disks.insert(node.id(), (node.incarnation(), Rc::new(durable)));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::session::Cluster;

    #[test]
    fn a_step_back_is_short_after_a_long_run_too() {
        let mut run = Run::new(Session::new(1, Cluster::Playground(1)));
        run.advance(Instant(u64::MAX), 600_000, None);
        assert_eq!(run.steps(), 600_000);
        let steps: Vec<u64> = run.checkpoints.iter().map(|moment| moment.play.steps).collect();
        assert!(steps.len() <= CHECKPOINTS_MAX);
        let gaps: Vec<u64> = steps.windows(2).map(|pair| pair[1] - pair[0]).collect();
        let (last, widest) = (gaps[gaps.len() - 1], *gaps.iter().max().unwrap());
        assert!(last <= 4 * CHECKPOINT_STEPS_MAX, "{last} steps before the end: {gaps:?}");
        assert!(widest <= 600_000 / 8, "{gaps:?}");
    }
}
