//! Simulates an operator's mistakes, and the recovery from disasters, after which several clusters
//! exist at once.
//!
//! The main simulator checks the log of one cluster, so it cannot run two side by side. Here each
//! machine runs a replica and its [lifecycle](raft_kv_replica::lifecycle), with a disk that
//! takes no time and a wall clock that may be years off. The operator wipes directories, puts old
//! copies back, and practices restores at wrong addresses. Then the cluster loses its quorum, and
//! is replaced. The old machines return, some with their data and some wiped, often behind a
//! firewall at first. The run checks:
//!
//! - [`Property::StatedIntent`]: only a stated replacement stops a cluster, and no empty cluster is
//!   created while an initial member has data.
//! - [`Property::OneCluster`]: a replacement and its source do not both go on acknowledging writes
//!   once they can reach each other. The replacement goes on, at revisions that were never used.
//! - [`Property::NoLoss`]: an old copy that is noticed loses no write. Otherwise the member that
//!   has the lost writes keeps them, and the cluster raises an alarm.
//!
//! [`search`] plays every short sequence of an operator's acts on the same machines.

mod acts;
mod lifecycle;
mod machine;
mod mistakes;
mod outcome;
pub mod search;
mod site;

use crate::checker::{Check, Property, Violation, ensure};
use crate::disasters::acts::{Plan, member_flags};
use crate::disasters::machine::{Backup, address, index_of};
use crate::disasters::site::{Firewall, Site, Writer};
use crate::random::{Purpose, Random};
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::{Change, Member};
use raft_kv_protocol::announcement::Intent;
use raft_kv_protocol::id::ClusterId;
use raft_kv_protocol::recovery::Order;
use raft_kv_protocol::time::UnixTime;
use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The machines of the first cluster, those that can join later, and the one for a drill.
const INITIAL: RangeInclusive<usize> = 0..=2;
const SPARES: RangeInclusive<usize> = 3..=7;
const DRILL: usize = 8;

/// How long two clusters may both acknowledge writes once they can reach each other. It covers an
/// election in each, and a few rounds of the fence.
const GRACE: Duration = Duration::from_secs(5);

/// How long an election or a membership change may take without faults.
const SETTLE: Duration = Duration::from_secs(2);

/// When a run begins, on a clock that is right. This is in 2030.
const START: UnixTime = UnixTime(1_900_000_000_000_000);

/// Runs `seed`, adds the points that it reaches to `sometimes`, and passes its events to `trace`.
///
/// # Errors
/// The first violation.
///
/// # Panics
/// If an assertion in the core fails.
pub fn run(
    seed: u64,
    sometimes: &mut Sometimes,
    trace: &mut dyn FnMut(fmt::Arguments<'_>),
) -> Result<(), Violation> {
    let trace = RefCell::new(trace);
    let trace = &|line: fmt::Arguments<'_>| trace.borrow_mut()(line);
    let mut random = Random::new(seed, Purpose::Disasters);
    let initial = Vec::from_iter(INITIAL.map(address));
    let mut run = Run {
        site: Site::new(DRILL + 1, &initial, Random::new(seed, Purpose::DisasterSite), trace),
        are_clocks_right: random.chance(500_000),
        random,
        backups: Vec::new(),
        restored_ids: BTreeSet::new(),
    };
    let played = run.play();
    sometimes.add(&run.site.sometimes);
    played.map_err(|failure| run.site.violation(seed, failure))?;
    search::play_at_random(seed, &mut run.random, trace)
}

struct Run<'a> {
    site: Site<'a>,
    random: Random,
    are_clocks_right: bool,
    backups: Vec<Backup>,
    restored_ids: BTreeSet<ClusterId>,
}

impl Run<'_> {
    fn play(&mut self) -> Check {
        for machine in &mut self.site.machines {
            let wrong = UnixTime(self.random.below(2 * START.0));
            machine.clock_origin = if self.are_clocks_right { START } else { wrong };
        }
        let addresses = Vec::from_iter(INITIAL.map(address));
        for index in INITIAL {
            self.site.machines[index].flags = Some(member_flags(index, &addresses));
            self.site.start(index)?;
            self.site.run_for(self.random.duration(Duration::ZERO, SETTLE / 4))?;
        }
        self.site.run_for(SETTLE)?;
        self.back_up()?;
        match self.random.below(4) {
            0 => self.wipe_majority()?,
            1 | 2 => self.put_back_old_copy()?,
            _ => {}
        }
        self.change_members()?;
        for _ in 0..self.random.between(1, 2) {
            match self.random.below(5) {
                0 => self.add_drill_as_member()?,
                1 | 2 => self.drill_at_wrong_address()?,
                _ => {}
            }
            self.back_up()?;
            self.disaster()?;
        }
        Ok(())
    }

    fn back_up(&mut self) -> Check {
        let leader = self.site.wait_for_leader()?;
        self.backups.push(self.site.machines[leader].back_up());
        Ok(())
    }

    /// Adds up to two machines to the production cluster, and may then retire one of its members.
    fn change_members(&mut self) -> Check {
        for _ in 0..self.random.below(3) {
            let leader = self.site.wait_for_leader()?;
            let configuration = self.site.configuration_of(leader);
            let is_free = |index: &usize| {
                let is_listed = configuration.member_at(&address(*index)).is_some();
                !is_listed && self.site.machines[*index].flags.is_none()
            };
            let Some(spare) = SPARES.into_iter().find(is_free) else { break };
            self.site.add_member(leader, spare)?;
            self.site.run_for(SETTLE)?;
        }
        let leader = self.site.wait_for_leader()?;
        let members = Vec::from_iter(self.site.configuration_of(leader).members.values().cloned());
        let is_running = |member: &Member| self.site.runs_production(index_of(&member.address));
        if members.len() > 1 && members.iter().all(is_running) && self.random.chance(500_000) {
            let retired = self.random.pick(&members);
            self.site.change(leader, Change::Remove(retired.id));
            self.site.run_for(SETTLE)?;
            self.site.crash(index_of(&retired.address));
        }
        Ok(())
    }

    fn disaster(&mut self) -> Check {
        let leader = self.site.wait_for_leader()?;
        let members = self.site.configuration_of(leader).members.values();
        let machines = members.map(|member| index_of(&member.address));
        let running = Vec::from_iter(machines.filter(|index| self.site.runs_production(*index)));
        let survivor = self.random.pick(&running);
        let plan = self.plan_recovery(leader, survivor);
        self.site.firewall = Firewall::None;
        let wipe_ppm = self.random.pick(&[0, 0, 300_000, 1_000_000]);
        for index in 0..DRILL {
            self.site.crash(index);
            if self.random.chance(wipe_ppm) {
                self.site.wipe(index);
            }
        }
        self.site.run_for(SETTLE / 4)?;
        self.site.production = plan.purpose.number;
        self.recover(&plan, survivor)?;

        use Firewall::{OnlyOthersMayDial, OnlyProductionMayDial};
        let firewalls = [Firewall::None, Firewall::None, OnlyOthersMayDial, OnlyProductionMayDial];
        self.site.firewall = self.random.pick(&firewalls);
        self.site.run_for(GRACE)?;
        self.site.writers.clear();
        self.site.run_for(SETTLE)?;
        self.check_writers(&plan)
    }

    /// Chooses between the latest state, as with `--force-new-cluster`, and any earlier backup.
    fn plan_recovery(&mut self, leader: usize, survivor: usize) -> Plan {
        if self.random.chance(400_000) {
            let source = self.site.machines[leader].back_up();
            return self.site.plan(source, &[survivor], Intent::Replacement);
        }
        let source = self.random.pick(&self.backups);
        let with_two_others = BTreeSet::from([survivor, (survivor + 1) % 5, (survivor + 2) % 5]);
        let mut machines = self.random.pick(&[BTreeSet::from([survivor]), with_two_others]);
        if INITIAL.contains(&survivor) && self.random.chance(500_000) {
            machines = INITIAL.collect();
        }
        self.site.plan(source, &Vec::from_iter(machines), Intent::Replacement)
    }

    /// Creates the new cluster, and lets the other machines boot before, during or after that.
    fn recover(&mut self, plan: &Plan, survivor: usize) -> Check {
        let is_repeated = !self.restored_ids.insert(plan.cluster);
        self.site.sometimes.hit_if(is_repeated, Point::RestoredAgain);
        let mut machines = Vec::from_iter(plan.addresses.iter().map(|address| index_of(address)));
        if machines.len() > 1 && self.random.chance(300_000) {
            // One machine is down during the restore.
            let late = machines.iter().position(|index| *index != survivor);
            machines.remove(late.expect("there are three"));
        }
        // Nodes with the ID of a working cluster yield to its leader, until they have their own.
        let is_cut = is_repeated || self.random.chance(500_000);
        self.site.firewall = if is_cut { Firewall::Closed } else { Firewall::None };
        let others = Vec::from_iter((0..DRILL).filter(|index| !machines.contains(index)));
        let boots_early = self.random.chance(300_000);
        if boots_early {
            self.boot(&others)?;
        }
        let used = self.site.last_revision;
        for index in &machines {
            self.site.restore(*index, plan)?;
            self.site.run_for(self.random.duration(Duration::ZERO, SETTLE / 4))?;
        }
        self.site.run_for(SETTLE)?;
        for index in &machines {
            if self.site.replica_of(*index).raft().inspect().is_stopped() {
                // The source has had a leader. The operator cuts it off, and states the intent
                // again.
                self.site.firewall = Firewall::Closed;
                self.site.order(*index, Order::Resume)?;
            }
        }
        let leader = self.site.wait_for_leader()?;
        let revision = self.site.replica_of(leader).store().revision();
        ensure(revision > used || !self.are_clocks_right, Property::OneCluster, || {
            format!("a restored cluster is at revision {revision}, but {used} was used before")
        })?;
        self.site.run_for(SETTLE / 2)?;
        if self.random.chance(400_000) {
            self.change_members()?;
        }
        if !boots_early {
            let down = others.into_iter().filter(|index| !self.site.machines[*index].is_running());
            self.boot(&Vec::from_iter(down))?;
        }
        self.site.writers.clear();
        self.site.run_for(SETTLE)?;
        self.site.sometimes.hit_if(self.site.writers.len() > 1, Point::TwoClustersWrote);
        Ok(())
    }

    /// Boots most of these machines, one after another, with the flags that they had.
    fn boot(&mut self, machines: &[usize]) -> Check {
        for index in machines {
            if self.site.machines[*index].flags.is_some() && !self.random.chance(150_000) {
                self.site.start(*index)?;
                self.site.run_for(self.random.duration(Duration::ZERO, SETTLE / 8))?;
            }
        }
        Ok(())
    }

    /// Checks the clusters that have acknowledged writes since the grace period has ended.
    fn check_writers(&self, plan: &Plan) -> Check {
        let writers = &self.site.writers;
        let goes_on = writers.values().any(|writer| writer.purpose == plan.purpose);
        ensure(goes_on, Property::OneCluster, || {
            "the cluster that the operator has restored acknowledges no writes".to_owned()
        })?;
        let source = plan.purpose.replaces.and_then(|source| writers.get(&source));
        let source = source.filter(|source| self.can_reach(plan, source));
        ensure(source.is_none(), Property::OneCluster, || {
            format!("{source:?} can reach its replacement, and both go on acknowledging writes")
        })
    }

    /// Whether the voters of `source` meet its replacement at an address that either of them knows.
    fn can_reach(&self, plan: &Plan, source: &Writer) -> bool {
        let is_taken = |address: &String| {
            plan.addresses.contains(address) && self.site.runs_production(index_of(address))
        };
        let known = plan.source.addresses();
        let calls_replacement = self.site.firewall != Firewall::OnlyProductionMayDial
            && source.addresses.iter().any(is_taken);
        let is_called = self.site.firewall != Firewall::OnlyOthersMayDial
            && source.addresses.iter().all(|address| known.contains(address));
        calls_replacement || is_called
    }
}
