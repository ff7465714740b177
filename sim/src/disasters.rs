//! Simulates the recovery from disasters, after which several clusters exist at once.
//!
//! The main simulator checks the log of one cluster, so it cannot run two side by side. Here each
//! machine runs the core's Raft and its [`Fence`](raft_kv_core::fencing::Fence), with a disk that
//! takes no time. A cluster changes its members and loses its quorum, and an operator forces a new
//! one or restores a backup. The old machines then return, some with their data and some wiped,
//! often behind a partition at first. The run checks [`Property::OneCluster`]:
//!
//! - Two clusters that can reach each other do not both go on acknowledging writes.
//! - The one that goes on is the one that the operator has created last. None of its members stops.
//! - A drill, which restores a backup at another address, stops nobody.

mod machine;
mod site;

use crate::checker::{Check, Property, Violation, ensure};
use crate::disasters::machine::{Backup, Directory};
use crate::disasters::site::{Firewall, Site, Writer};
use crate::random::{Purpose, Random};
use crate::sometimes::{Point, Sometimes};
use raft_kv_core::id::{ClusterId, Incarnation, NodeId};
use raft_kv_core::raft::{Change, Goal, Member};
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

/// Runs `seed`, adds the points that it reaches to `sometimes`, and passes its events to `trace`.
///
/// # Errors
/// The first violation.
///
/// # Panics
/// If an assertion in Raft fails.
pub fn run(
    seed: u64,
    sometimes: &mut Sometimes,
    trace: &mut dyn FnMut(fmt::Arguments<'_>),
) -> Result<(), Violation> {
    let mut run = Run {
        site: Site::new(DRILL + 1, Random::new(seed, Purpose::DisasterSite), sometimes, trace),
        random: Random::new(seed, Purpose::Disasters),
        backups: Vec::new(),
        restored_ids: BTreeSet::new(),
    };
    run.play().map_err(|failure| Violation {
        property: failure.property,
        at: run.site.now,
        event: run.site.ticks,
        seed,
        facts: failure.facts,
    })
}

struct Run<'a> {
    site: Site<'a>,
    random: Random,
    backups: Vec<Backup>,
    restored_ids: BTreeSet<ClusterId>,
}

/// What the operator has done about a disaster.
struct Recovery {
    source: Backup,
    /// The initial members of the new cluster.
    members: Vec<Member>,
    is_forced: bool,
}

impl Run<'_> {
    fn play(&mut self) -> Check {
        for index in INITIAL {
            self.start_empty(index, true);
        }
        self.site.run_for(SETTLE)?;
        self.back_up()?;
        self.change_members()?;
        if self.random.chance(300_000) {
            self.drill()?;
        }
        for _ in 0..self.random.between(1, 2) {
            self.back_up()?;
            self.disaster()?;
        }
        Ok(())
    }

    /// Starts an empty machine with the settings that it had in the first cluster.
    fn start_empty(&mut self, index: usize, may_bootstrap: bool) {
        let members = numbered(INITIAL);
        let cluster = id_of(&members);
        let node = NodeId(index as u64 + 1);
        let is_initial_member = may_bootstrap && INITIAL.contains(&index);
        let members = if is_initial_member { members } else { Vec::new() };
        let directory = Directory::empty(cluster, node, self.site.new_incarnation(), members, 0);
        self.site.install(index, directory);
    }

    fn back_up(&mut self) -> Check {
        let leader = self.site.wait_for_leader()?;
        self.backups.extend(self.site.machines[leader].export());
        Ok(())
    }

    /// Adds up to two machines to the newest cluster, and may then retire one of its members.
    fn change_members(&mut self) -> Check {
        for _ in 0..self.random.below(3) {
            let leader = self.site.wait_for_leader()?;
            let configuration = self.site.configuration_of(leader);
            let is_free = |index: &usize| {
                let is_listed = configuration.member_at(&machine::address(*index)).is_some();
                !is_listed && !self.site.machines[*index].is_used
            };
            let Some(spare) = SPARES.into_iter().find(is_free) else { break };
            let node = configuration.highest_id.next();
            let cluster = self.site.directory_of(leader).cluster;
            let incarnation = self.site.new_incarnation();
            let generation = self.site.generation;
            let directory = Directory::empty(cluster, node, incarnation, Vec::new(), generation);
            self.site.install(spare, directory);
            let member = Member::new(node, machine::address(spare));
            self.site.change(leader, &Change::Add { member, goal: Goal::Vote });
            self.site.run_for(SETTLE)?;
        }
        let leader = self.site.wait_for_leader()?;
        let members = Vec::from_iter(self.site.configuration_of(leader).members.values().cloned());
        let are_all_running = members.iter().all(|member| self.site.is_newest_at(&member.address));
        if members.len() > 1 && are_all_running && self.random.chance(500_000) {
            let retired = self.random.pick(&members);
            self.site.change(leader, &Change::Remove(retired.id));
            self.site.run_for(SETTLE)?;
            self.site.crash(machine::index_of(&retired.address));
        }
        Ok(())
    }

    /// Restores a backup beside the running cluster, which then tries to add that machine.
    fn drill(&mut self) -> Check {
        let backup = self.random.pick(&self.backups);
        let members = numbered([DRILL]);
        self.restore(DRILL, &backup, &members, id_of(&members).restored(1), self.site.generation);
        let leader = self.site.wait_for_leader()?;
        let node = self.site.configuration_of(leader).highest_id.next();
        let member = Member::new(node, machine::address(DRILL));
        self.site.change(leader, &Change::Add { member, goal: Goal::Vote });
        self.site.run_for(GRACE)?;
        self.site.machines[DRILL] = machine::Machine::default();
        self.site.crash(DRILL);
        let leader = self.site.wait_for_leader()?;
        self.site.change(leader, &Change::Remove(node));
        self.site.sometimes.hit(Point::DrillIgnored);
        self.site.run_for(SETTLE)
    }

    fn restore(
        &mut self,
        index: usize,
        backup: &Backup,
        members: &[Member],
        cluster: ClusterId,
        generation: u32,
    ) {
        let incarnation = self.site.new_incarnation();
        let now = self.site.now;
        let machine = &self.site.machines[index];
        let mut directory = machine.restored(index, backup, members, cluster, incarnation, now);
        directory.generation = generation;
        self.site.install(index, directory);
    }

    fn disaster(&mut self) -> Check {
        let leader = self.site.wait_for_leader()?;
        let members = self.site.configuration_of(leader).members.values();
        let running = members.filter(|member| self.site.is_newest_at(&member.address));
        let running = Vec::from_iter(running.map(|member| machine::index_of(&member.address)));
        let survivor = self.random.pick(&running);
        self.site.firewall = Firewall::None;
        let wipe_ppm = self.random.pick(&[0, 0, 300_000, 1_000_000]);
        let is_forced = self.random.chance(500_000);
        for index in 0..DRILL {
            self.site.crash(index);
            if !(is_forced && index == survivor) && self.random.chance(wipe_ppm) {
                self.site.machines[index].wipe();
            }
        }
        self.site.run_for(SETTLE / 4)?;
        self.site.generation += 1;
        let recovery = self.plan_recovery(survivor, is_forced);
        self.recover(&recovery, survivor)?;

        let firewalls = [Firewall::None, Firewall::None, Firewall::OnlyOldMayDial];
        // Only a forced cluster is sure to know all old members.
        let firewalls = [&firewalls[..], &[Firewall::OnlyNewMayDial][..usize::from(is_forced)]];
        self.site.firewall = self.random.pick(&firewalls.concat());
        self.site.run_for(GRACE)?;
        self.site.writers.clear();
        self.site.run_for(SETTLE)?;
        self.check_writers(&recovery)
    }

    fn plan_recovery(&mut self, survivor: usize, is_forced: bool) -> Recovery {
        if is_forced {
            let source = self.site.machines[survivor].export().expect("a member has data");
            return Recovery { source, members: numbered([survivor]), is_forced };
        }
        let source = self.random.pick(&self.backups);
        let with_two_others = BTreeSet::from([survivor, (survivor + 1) % 5, (survivor + 2) % 5]);
        let mut machines = self.random.pick(&[BTreeSet::from([survivor]), with_two_others]);
        if INITIAL.contains(&survivor) && self.random.chance(500_000) {
            machines = INITIAL.collect();
        }
        Recovery { source, members: numbered(machines), is_forced }
    }

    /// Creates the new cluster, and lets the other machines boot before, during or after that.
    fn recover(&mut self, recovery: &Recovery, survivor: usize) -> Check {
        let Recovery { source, members, is_forced } = recovery;
        let generation = self.site.generation;
        // The same file gives the same ID again, and a forced cluster has a random one.
        let seed = if *is_forced { !generation } else { source.last.index.0 as u32 };
        let cluster = id_of(members).restored(seed);
        let is_repeated = !self.restored_ids.insert(cluster);
        self.site.sometimes.hit_if(is_repeated, Point::RestoredAgain);
        let mut machines =
            Vec::from_iter(members.iter().map(|member| machine::index_of(&member.address)));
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
        for index in &machines {
            self.restore(*index, source, members, cluster, generation);
            self.site.run_for(self.random.duration(Duration::ZERO, SETTLE / 4))?;
        }
        self.site.run_for(SETTLE)?;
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

    /// Boots most of these machines, one after another.
    fn boot(&mut self, machines: &[usize]) -> Check {
        for index in machines {
            let machine = &self.site.machines[*index];
            if !machine.is_used || self.random.chance(150_000) {
                continue;
            } else if machine.directory.is_some() {
                self.site.start(*index);
            } else {
                // After the first recovery, the operator has changed the machines' settings.
                self.start_empty(*index, self.site.generation == 1);
            }
            self.site.run_for(self.random.duration(Duration::ZERO, SETTLE / 8))?;
        }
        Ok(())
    }

    /// Checks the clusters that have acknowledged writes since the grace period has ended.
    fn check_writers(&self, recovery: &Recovery) -> Check {
        let is_newest = |writer: &&Writer| writer.generation == self.site.generation;
        ensure(
            self.site.writers.values().any(|writer| is_newest(&writer)),
            Property::OneCluster,
            || "the cluster that the operator has created acknowledges no writes".to_owned(),
        )?;
        for (incarnation, old) in self.site.writers.iter().filter(|(_, writer)| !is_newest(writer))
        {
            let can_reach = self.can_reach(recovery, *incarnation, old);
            ensure(!can_reach, Property::OneCluster, || {
                format!(
                    "the old cluster at {:?} and the new one can reach each other, and both go on \
                     acknowledging writes",
                    old.addresses
                )
            })?;
        }
        Ok(())
    }

    /// Whether the `old` cluster and the new one can reach each other at an address that they know.
    /// A restore that has no address of its source is a copy, and knows none.
    fn can_reach(&self, recovery: &Recovery, incarnation: Incarnation, old: &Writer) -> bool {
        let Recovery { source, members, .. } = recovery;
        let is_initial = |address: &String| members.iter().any(|new| new.address == *address);
        let was_member = |address: &String| source.configuration.member_at(address).is_some();
        let shared = Vec::from_iter(old.addresses.iter().filter(|address| is_initial(address)));
        let old_reaches_new = self.site.firewall != Firewall::OnlyNewMayDial
            && shared.iter().any(|address| self.site.is_newest_at(address));
        let has_given_way = incarnation == source.lineage.cluster && shared.is_empty();
        let new_reaches_old = self.site.firewall != Firewall::OnlyOldMayDial
            && members.iter().any(|new| was_member(&new.address))
            && old.addresses.iter().all(was_member)
            && !has_given_way;
        old_reaches_new || new_reaches_old
    }
}

/// The initial members of a cluster on these machines.
fn numbered(machines: impl IntoIterator<Item = usize>) -> Vec<Member> {
    let member = |(id, index)| Member::new(NodeId(id), machine::address(index));
    (1..).zip(machines).map(member).collect()
}

/// The ID of a cluster that is bootstrapped with these members.
fn id_of(members: &[Member]) -> ClusterId {
    ClusterId::of(&Vec::from_iter(members.iter().map(|member| &member.address)))
}
