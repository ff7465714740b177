//! Plays every short sequence of an operator's acts, wise or not.
//!
//! After each act the site runs until it has settled, and must then keep three promises:
//!
//! 1. No acknowledged write is destroyed, other than by the act itself.
//! 2. Two groups that reach each other never both serve as one cluster.
//! 3. No node waits for an operator when nothing is at risk.
//!
//! The search is exhaustive in the acts, and takes one schedule of timers for each sequence. The
//! seeds vary that too, in longer sequences.

use crate::checker::{Check, Violation};
use crate::disasters::START;
use crate::disasters::acts::member_flags;
use crate::disasters::machine::{Backup, Directory, address, index_of};
use crate::disasters::site::Site;
use crate::random::{Purpose, Random};
use raft_kv_admin::recovery::{Plan, Way};
use raft_kv_protocol::announcement::Intent;
use raft_kv_protocol::bytes::Bytes;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// The machines below this one belong to the cluster, or can join it. This one is elsewhere.
const ELSEWHERE: usize = 5;

/// For how long a site runs after an act. It covers an election in each of two clusters, a few
/// rounds of their fences, and a resync.
const SETTLE: Duration = Duration::from_secs(4);

/// For how long it then runs to show who acknowledges writes.
const OBSERVE: Duration = Duration::from_millis(700);

/// How many acts a seed plays.
const RANDOM_ACTS: usize = 6;

/// The cluster with which a sequence begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Beginning {
    /// It has this many initial members.
    Nodes(usize),
    /// Two of three initial members have created it, and the third has never run.
    LateThird,
}

/// The machines that an act concerns. None includes the one elsewhere.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Target {
    /// That of node 1.
    First,
    /// All others that have had a node.
    Rest,
    /// Both.
    All,
}

/// Something that an operator does, or that happens to the machines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Act {
    /// Adds two members to the cluster that works.
    Grow,
    /// Starts nodes on empty directories.
    Wipe(Target),
    /// Starts the first node on a copy of its directory from the beginning.
    OldCopy,
    /// Runs `init` for every initial member that waits with an empty directory.
    Init,
    /// Restores the backup from the beginning on the machine elsewhere.
    RestoreElsewhere(Intent),
    /// Restores it as a replacement on the machines of the initial members.
    RestoreInPlace(Target),
    /// Takes this way of `raft-cli recover`, for every node to which it is open.
    Recover(Way),
    /// Runs `raft-cli recover survivors`, and the chosen node goes down once it has a leader.
    InterruptSurvivors,
    /// Stops machines.
    Outage(Target),
    /// Starts the machines that are down.
    Boot(Target),
    /// Restarts every running node three times, as a supervisor would.
    RestartLoop,
}

/// A sequence after whose last act a check has failed.
#[derive(Clone, Debug)]
pub struct Finding {
    /// How it begins.
    pub beginning: Beginning,
    /// Its acts.
    pub acts: Vec<Act>,
    /// The failure.
    pub violation: Violation,
}

impl Beginning {
    /// All beginnings.
    pub const ALL: [Self; 4] = [Self::Nodes(1), Self::Nodes(2), Self::Nodes(3), Self::LateThird];
}

impl Act {
    /// All acts.
    pub const ALL: [Self; 21] = [
        Self::Grow,
        Self::Wipe(Target::First),
        Self::Wipe(Target::Rest),
        Self::OldCopy,
        Self::Init,
        Self::RestoreElsewhere(Intent::Copy),
        Self::RestoreElsewhere(Intent::Replacement),
        Self::RestoreInPlace(Target::First),
        Self::RestoreInPlace(Target::Rest),
        Self::RestoreInPlace(Target::All),
        Self::Recover(Way::Survivors),
        Self::Recover(Way::Vote),
        Self::Recover(Way::Resume),
        Self::Recover(Way::Empty),
        Self::InterruptSurvivors,
        Self::Outage(Target::First),
        Self::Outage(Target::Rest),
        Self::Outage(Target::All),
        Self::Boot(Target::Rest),
        Self::Boot(Target::All),
        Self::RestartLoop,
    ];
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { beginning, acts, violation } = self;
        write!(f, "{beginning:?}, then {acts:?}: {}", violation.facts)
    }
}

/// Plays all sequences of up to `depth` acts that start with `first`, and returns their number.
/// An act that would change nothing, such as a way that is not open, ends no sequence.
///
/// # Errors
/// A shortest sequence that fails, among those that start alike.
pub fn search(beginning: Beginning, first: Act, depth: usize) -> Result<u64, Box<Finding>> {
    let run = Run::begin(beginning, 0, &|_| {})?;
    run.search(&[first], depth)
}

/// Plays one sequence, and passes its events to `trace`. Returns whether every act was possible.
///
/// # Errors
/// The first violation.
pub fn play(
    beginning: Beginning,
    acts: &[Act],
    trace: &dyn Fn(fmt::Arguments<'_>),
) -> Result<bool, Box<Finding>> {
    let mut run = Run::begin(beginning, 0, trace)?;
    for act in acts {
        let Some(next) = run.after(*act)? else { return Ok(false) };
        run = next;
    }
    Ok(true)
}

/// Plays a random sequence with the timers of `seed`.
pub(super) fn play_at_random(
    seed: u64,
    random: &mut Random,
    trace: &dyn Fn(fmt::Arguments<'_>),
) -> Result<(), Violation> {
    let mut play = || {
        let mut run = Run::begin(random.pick(&Beginning::ALL), seed, trace)?;
        while run.acts.len() < RANDOM_ACTS {
            run = run.after(random.pick(&Act::ALL))?.unwrap_or(run);
        }
        Ok(())
    };
    play().map_err(|finding: Box<Finding>| Violation {
        facts: finding.to_string(),
        ..finding.violation
    })
}

/// A site after some acts.
#[derive(Clone)]
struct Run<'a> {
    site: Site<'a>,
    seed: u64,
    beginning: Beginning,
    acts: Vec<Act>,
    /// The addresses of the initial members.
    initial: Vec<String>,
    /// A backup and a copy of the first node's directory, from before the first act.
    past: Option<(Backup, Directory)>,
}

impl<'a> Run<'a> {
    fn begin(
        beginning: Beginning,
        seed: u64,
        trace: &'a dyn Fn(fmt::Arguments<'_>),
    ) -> Result<Self, Box<Finding>> {
        let (size, started) = match beginning {
            Beginning::Nodes(size) => (size, size),
            Beginning::LateThird => (3, 2),
        };
        let initial = Vec::from_iter((0..size).map(address));
        let site =
            Site::new(ELSEWHERE + 1, &initial, Random::new(seed, Purpose::DisasterSite), trace);
        let mut run = Self { site, seed, beginning, acts: Vec::new(), initial, past: None };
        run.create(started).map_err(|failure| run.finding(failure))?;
        Ok(run)
    }

    fn create(&mut self, started: usize) -> Check {
        let site = &mut self.site;
        for (index, machine) in site.machines.iter_mut().enumerate() {
            machine.clock_origin = START;
            machine.flags =
                (index < self.initial.len()).then(|| member_flags(index, &self.initial));
        }
        for index in 0..started {
            site.start(index)?;
            if started < self.initial.len() {
                site.init(index);
            }
        }
        site.run_for(SETTLE / 2)?;
        let leader = site.wait_for_leader()?;
        self.past = Some((site.machines[leader].back_up(), site.directory_of(0).clone()));
        site.run_for(OBSERVE)
    }

    fn finding(&self, failure: crate::checker::CheckFailure) -> Box<Finding> {
        let violation = self.site.violation(self.seed, failure);
        Box::new(Finding { beginning: self.beginning, acts: self.acts.clone(), violation })
    }

    fn search(&self, acts: &[Act], depth: usize) -> Result<u64, Box<Finding>> {
        let mut next = Vec::new();
        for act in acts {
            next.extend(self.after(*act)?);
        }
        let mut count = next.len() as u64;
        for run in next.iter().filter(|_| depth > 1) {
            count += run.search(&Act::ALL, depth - 1)?;
        }
        Ok(count)
    }

    /// The site after `act`, or `None` if that would change nothing.
    fn after(&self, act: Act) -> Result<Option<Self>, Box<Finding>> {
        let (machines, plans) = (self.machines_of(act), self.plans_of(act));
        if machines.is_empty() && plans.is_empty() {
            return Ok(None);
        }
        let mut run = self.clone();
        run.acts.push(act);
        run.site.record(0, format_args!("---- {act:?}"));
        run.play(act, &machines, &plans).map_err(|failure| run.finding(failure))?;
        Ok(Some(run))
    }

    /// The machines on which `act` would change something, unless it is a way of `recover`.
    fn machines_of(&self, act: Act) -> Vec<usize> {
        let site = &self.site;
        let is_among = |index: usize, target: Target| {
            let is_installed = index < ELSEWHERE && site.machines[index].flags.is_some();
            is_installed && (target == Target::All || (target == Target::First) == (index == 0))
        };
        let concerns = |index: &usize| {
            let (index, machine) = (*index, &site.machines[*index]);
            match act {
                Act::Grow => {
                    index < ELSEWHERE && machine.flags.is_none() && self.leader().is_some()
                }
                Act::Wipe(target) => is_among(index, target) && machine.has_data(),
                Act::OldCopy => index == 0,
                Act::Init => {
                    machine.is_running()
                        && !machine.has_data()
                        && site.flags_of(index).is_initial_member()
                        && !site.directory_of(index).is_permitted
                }
                Act::RestoreElsewhere(_) => index == ELSEWHERE,
                Act::RestoreInPlace(target) => {
                    is_among(index, target) && index < self.initial.len()
                }
                Act::Outage(target) => is_among(index, target) && machine.is_running(),
                Act::Boot(target) => is_among(index, target) && !machine.is_running(),
                Act::RestartLoop => machine.is_running(),
                Act::Recover(_) | Act::InterruptSurvivors => false,
            }
        };
        let machines = Vec::from_iter((0..=ELSEWHERE).filter(concerns));
        // The same machines under two names would only repeat a sequence.
        let narrower = match act {
            Act::Outage(Target::All) => [Act::Outage(Target::First), Act::Outage(Target::Rest)],
            Act::RestoreInPlace(Target::All) => [Act::RestoreInPlace(Target::First); 2],
            Act::Boot(Target::All) => [Act::Boot(Target::Rest); 2],
            _ => return machines,
        };
        let is_repeated = narrower.into_iter().any(|act| self.machines_of(act) == machines);
        if is_repeated { Vec::new() } else { machines }
    }

    fn plans_of(&self, act: Act) -> Vec<Plan> {
        let way = match act {
            Act::Recover(way) => way,
            Act::InterruptSurvivors => Way::Survivors,
            _ => return Vec::new(),
        };
        let mut plans = self.site.situation().ways(u32::MAX - self.site.restores);
        plans.retain(|plan| plan.way == way);
        // Of two clusters that both work, the operator keeps the one on the first machine.
        let kept = self.leader().map(|leader| self.site.directory_of(leader).markers.cluster);
        plans.retain(|plan| way != Way::Empty || kept.is_none_or(|kept| plan.cluster == kept));
        plans
    }

    /// The first machine, other than the one elsewhere, that has lately acknowledged writes.
    fn leader(&self) -> Option<usize> {
        let leaders = self.site.writers.values().flat_map(|writer| &writer.leaders);
        leaders.copied().filter(|leader| *leader < ELSEWHERE).min()
    }

    fn play(&mut self, act: Act, machines: &[usize], plans: &[Plan]) -> Check {
        let mut stored = self.site.stored_writes();
        let destroys_data = matches!(
            act,
            Act::Wipe(_) | Act::OldCopy | Act::RestoreElsewhere(_) | Act::RestoreInPlace(_)
        );
        stored.retain(|index, _| !destroys_data || !machines.contains(index));
        for (node, _) in plans.iter().filter(|it| it.way == Way::Empty).flat_map(|it| &it.orders) {
            stored.remove(&index_of(&node.asked_at));
        }
        let mut kept = BTreeSet::<Bytes>::from_iter(stored.into_values().flatten());
        let acknowledged = self.site.acknowledged.len();

        self.act(act, machines, plans)?;
        self.site.run_for(SETTLE)?;
        self.site.writers.clear();
        self.site.run_for(OBSERVE)?;
        if !matches!(act, Act::Recover(Way::Empty)) {
            kept.extend(self.site.acknowledged[acknowledged..].iter().cloned());
        }
        self.site.check_outcome(&kept)
    }

    fn act(&mut self, act: Act, machines: &[usize], plans: &[Plan]) -> Check {
        let (backup, mut copy) = self.past.clone().expect("the cluster has begun");
        match act {
            Act::Grow => {
                let leader = self.leader().expect("the act is possible");
                for spare in machines.iter().take(2) {
                    self.site.add_member(leader, *spare)?;
                    self.site.run_for(SETTLE / 4)?;
                }
            }
            Act::Wipe(_) => {
                machines.iter().for_each(|index| self.site.wipe(*index));
                machines.iter().try_for_each(|index| self.boot(*index))?;
            }
            Act::OldCopy => {
                (copy.is_rolled_back, copy.markers.is_doubted) = (true, true);
                self.site.has_lost_writes = true;
                self.site.install(0, member_flags(0, &self.initial), copy)?;
            }
            Act::Init => machines.iter().for_each(|index| self.site.init(*index)),
            Act::RestoreElsewhere(intent) => {
                let plan = self.site.plan(backup, machines, intent);
                self.site.restore(ELSEWHERE, &plan)?;
            }
            Act::RestoreInPlace(_) => {
                let all = Vec::from_iter(0..self.initial.len());
                let plan = self.site.plan(backup, &all, Intent::Replacement);
                // To the cluster that an earlier restore has made, the same one is an old copy.
                self.site.has_lost_writes |= machines.iter().any(|index| {
                    let directory = self.site.machines[*index].directory.as_ref();
                    directory.is_some_and(|own| own.markers.cluster == plan.cluster)
                });
                machines.iter().for_each(|index| self.site.crash(*index));
                machines.iter().try_for_each(|index| self.site.restore(*index, &plan))?;
            }
            Act::Recover(_) => {
                for plan in plans {
                    self.site.carry_out(plan)?;
                    // A cluster makes one change of its members at a time.
                    self.site.run_for(SETTLE / 20)?;
                }
            }
            Act::InterruptSurvivors => self.interrupt(&plans[0])?,
            Act::Outage(_) => machines.iter().for_each(|index| self.site.crash(*index)),
            Act::Boot(_) => machines.iter().try_for_each(|index| self.boot(*index))?,
            Act::RestartLoop => {
                for _ in 0..3 {
                    machines.iter().for_each(|index| self.site.crash(*index));
                    machines.iter().try_for_each(|index| self.boot(*index))?;
                    self.site.run_for(SETTLE / 20)?;
                }
            }
        }
        Ok(())
    }

    fn interrupt(&mut self, plan: &Plan) -> Check {
        self.site.carry_out(plan)?;
        let (chosen, _) = plan.orders.last().expect("a plan has orders");
        let (index, end) = (index_of(&chosen.asked_at), self.site.now + SETTLE);
        while self.site.replica_of(index).raft().commit_index() <= chosen.report.last.index
            && self.site.now < end
        {
            self.site.tick()?;
        }
        self.site.crash(index);
        Ok(())
    }

    /// Starts a node. An empty one with `--join` takes the cluster of the first node that answers.
    fn boot(&mut self, index: usize) -> Check {
        let site = &mut self.site;
        if site.machines[index].directory.is_none() && !site.flags_of(index).is_initial_member() {
            let answers = |other: &usize| {
                *other < ELSEWHERE && !site.replica_of(*other).raft().inspect().is_stopped()
            };
            let Some(other) = site.running().find(answers) else { return Ok(()) };
            let cluster = site.directory_of(other).markers.cluster;
            site.create_directory(index, cluster);
        }
        site.start(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use Act::{Boot, Grow, Init, InterruptSurvivors, OldCopy, Outage, Recover, Wipe};
    use Target::{All, First, Rest};

    #[test]
    fn every_sequence_of_two_acts_keeps_the_promises() {
        let mut count = 0;
        for beginning in Beginning::ALL {
            for first in Act::ALL {
                count += search(beginning, first, 2).unwrap_or_else(|found| panic!("{found}"));
            }
        }
        assert!(count > 400, "only {count} sequences were possible");
    }

    #[test]
    fn longer_sequences_that_need_each_way_keep_the_promises() {
        let (survivors, refused) =
            (Recover(Way::Survivors), Act::RestoreElsewhere(Intent::Replacement));
        let (one, three) = (Beginning::Nodes(1), Beginning::Nodes(3));
        for (beginning, acts) in [
            (one, &[Grow, Outage(All), OldCopy, Boot(Rest), Recover(Way::Empty)][..]),
            (three, &[Wipe(Rest), Outage(First), Init, Boot(All), survivors]),
            (three, &[refused, Outage(All), Act::RestartLoop, Recover(Way::Resume), Boot(All)]),
            (
                three,
                &[Outage(Rest), survivors, Boot(Rest), Recover(Way::Resume), Recover(Way::Empty)],
            ),
            (three, &[Grow, Outage(Rest), survivors, Boot(Rest), Recover(Way::Empty)]),
            (Beginning::Nodes(2), &[Wipe(First), Wipe(Rest), Act::RestartLoop]),
            (one, &[Wipe(First), Grow, OldCopy, Grow]),
            (three, &[Act::RestoreInPlace(Rest), Grow, Wipe(First), Act::RestoreInPlace(Rest)]),
            (three, &[Wipe(Rest), InterruptSurvivors, Boot(All)]),
            (Beginning::LateThird, &[Outage(All), Boot(Rest), Recover(Way::Vote), Boot(All)]),
        ] {
            let played = play(beginning, acts, &|_| {}).unwrap_or_else(|found| panic!("{found}"));
            assert!(played, "an act of {acts:?} is not possible");
        }
    }
}
