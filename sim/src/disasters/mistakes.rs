//! What a tired operator does to a healthy cluster. None of it may cost that cluster its service or
//! its data.

use crate::checker::{Check, Property, ensure};
use crate::disasters::machine::{address, index_of};
use crate::disasters::site::Firewall;
use crate::disasters::{DRILL, GRACE, INITIAL, Run, SETTLE};
use crate::sometimes::Point;
use raft_kv_consensus::{Change, Goal, Hold, Member};
use raft_kv_protocol::announcement::Intent;
use raft_kv_protocol::api::Alarm;
use raft_kv_protocol::error::AlarmKind;
use raft_kv_protocol::recovery::Order;
use std::time::Duration;

impl Run<'_> {
    /// Wipes a majority of the first cluster, and starts it again before the last member.
    pub(super) fn wipe_majority(&mut self) -> Check {
        let [first, second, survivor] = self.shuffled_initial_members();
        let originals = [first, second].map(|index| self.site.machines[index].directory.clone());
        self.site.crash(survivor);
        [first, second].into_iter().for_each(|index| self.site.wipe(index));
        for index in [first, second, survivor] {
            self.site.start(index)?;
            self.site.run_for(self.random.duration(Duration::ZERO, SETTLE))?;
        }
        self.site.sometimes.hit(Point::EmptyMajorityWaited);
        // The volumes were only not mounted.
        for (index, original) in [first, second].into_iter().zip(originals) {
            self.site.crash(index);
            self.site.machines[index].directory = original;
            self.site.start(index)?;
        }
        let leader = self.site.wait_for_leader()?;
        self.check_has_writes(leader, self.site.acknowledged.len())
    }

    /// Puts an old copy of one directory back, beside a member that has missed the same writes.
    /// The only member with those writes starts last.
    pub(super) fn put_back_old_copy(&mut self) -> Check {
        let [copied, lagging, witness] = self.shuffled_initial_members();
        let mut copy = self.site.directory_of(copied).clone();
        self.site.crash(lagging);
        // The last write may not be known as committed.
        for _ in 0..self.random.between(4, 6) {
            self.site.wait_for_leader()?;
        }
        let acknowledged = self.site.acknowledged.len();
        self.site.wait_for_leader()?;
        self.site.wait_for_leader()?;
        INITIAL.into_iter().for_each(|index| self.site.crash(index));
        // A disk that is rolled back in place looks as it did.
        let is_noticed = self.random.chance(700_000);
        copy.markers.is_doubted = is_noticed;
        self.site.machines[copied].directory = Some(copy);
        self.site.start(copied)?;
        self.site.start(lagging)?;
        let is_confirmed = is_noticed && self.random.chance(300_000);
        if is_confirmed {
            self.site.order(copied, Order::Vote)?;
        }
        if is_noticed && !is_confirmed {
            self.site.run_for(SETTLE)?;
            self.site.start(witness)?;
            let leader = self.site.wait_for_leader()?;
            self.site.sometimes.hit(Point::OldCopyWaited);
            return self.check_has_writes(leader, self.site.acknowledged.len());
        }
        self.site.has_lost_writes = true;
        for _ in 0..self.random.between(1, 12) {
            self.site.wait_for_leader()?;
        }
        self.site.start(witness)?;
        self.site.run_for(SETTLE)?;
        self.check_witness(witness, acknowledged)?;
        self.site.wipe(witness);
        self.site.start(witness)?;
        self.site.run_for(SETTLE)?;
        (self.site.has_lost_writes, self.site.acknowledged) = (false, Vec::new());
        Ok(())
    }

    fn shuffled_initial_members(&mut self) -> [usize; 3] {
        let (first, step) = (self.random.below(3) as usize, self.random.between(1, 2) as usize);
        [0, 1, 2].map(|number| (first + number * step) % 3)
    }

    /// Checks that the node on a machine has the first `count` acknowledged writes.
    fn check_has_writes(&self, index: usize, count: usize) -> Check {
        let store = self.site.replica_of(index).store();
        let missing = self.site.acknowledged[..count].iter().find(|key| store.get(key).is_none());
        ensure(missing.is_none(), Property::NoLoss, || {
            format!("the node at {} lacks the acknowledged write {missing:?}", address(index))
        })
    }

    /// Checks that a node has stopped with writes that the majority lacks, and that this is known.
    fn check_witness(&mut self, witness: usize, acknowledged: usize) -> Check {
        self.check_has_writes(witness, acknowledged)?;
        let leader = self.site.wait_for_leader()?;
        let raft = self.site.replica_of(witness).raft();
        let alarm = Alarm { kind: AlarmKind::LostWrites, node: raft.id() };
        let is_raised = self.site.replica_of(leader).store().alarms().any(|it| it == alarm);
        ensure(
            raft.inspect().hold() == Some(Hold::LostWrites) && is_raised,
            Property::NoLoss,
            || {
                format!(
                    "only {} has some acknowledged writes, and nobody says so",
                    address(witness)
                )
            },
        )?;
        self.site.sometimes.hit(Point::WitnessStopped);
        Ok(())
    }

    /// Restores a backup beside the running cluster, which then tries to add that machine.
    pub(super) fn add_drill_as_member(&mut self) -> Check {
        let backup = self.random.pick(&self.backups);
        let plan = self.site.plan(backup, &[DRILL], Intent::Copy);
        self.site.restore(DRILL, &plan)?;
        let leader = self.site.wait_for_leader()?;
        let node = self.site.configuration_of(leader).highest_id.next();
        let member = Member::new(node, address(DRILL));
        self.site.change(leader, Change::Add { member, goal: Goal::Vote });
        self.site.run_for(GRACE)?;
        self.site.wipe(DRILL);
        let leader = self.site.wait_for_leader()?;
        self.site.change(leader, Change::Remove(node));
        self.site.sometimes.hit(Point::DrillIgnored);
        self.site.run_for(SETTLE)
    }

    /// Restores a backup on the machine of a follower, which is down meanwhile.
    pub(super) fn drill_at_wrong_address(&mut self) -> Check {
        let leader = self.site.wait_for_leader()?;
        let members = self.site.configuration_of(leader).members.values();
        let all = Vec::from_iter(members.map(|member| index_of(&member.address)));
        if all.len() < 3 || !all.iter().all(|index| self.site.runs_production(*index)) {
            return Ok(());
        }
        let followers = Vec::from_iter(all.iter().copied().filter(|index| *index != leader));
        let victim = self.random.pick(&followers);
        self.site.crash(victim);
        let machine = &self.site.machines[victim];
        let (flags, directory) = (machine.flags.clone(), machine.directory.clone());
        let backup = self.site.machines[leader].back_up();
        let (machines, intent, may_be_cut) = self.random.pick(&[
            (vec![victim], Intent::Copy, true),
            (vec![victim, DRILL], Intent::Copy, true),
            // It has no quorum, so it proves nothing.
            (all, Intent::Replacement, true),
            // It can reach the leader of its source.
            (vec![victim], Intent::Replacement, false),
        ]);
        let plan = self.site.plan(backup, &machines, intent);
        if !may_be_cut {
            // An earlier disaster may have left a firewall in place (seed 145102813).
            self.site.firewall = Firewall::None;
        } else if self.random.chance(500_000) {
            self.site.firewall = Firewall::Closed;
        }
        for index in machines.iter().filter(|index| [victim, DRILL].contains(index)) {
            self.site.restore(*index, &plan)?;
        }
        self.site.run_for(SETTLE)?;
        self.site.firewall = Firewall::None;
        self.site.run_for(GRACE)?;
        let is_unharmed = |index: &usize| *index == victim || self.site.runs_production(*index);
        ensure(followers.iter().chain([&leader]).all(is_unharmed), Property::StatedIntent, || {
            format!("a drill at {} has stopped a cluster that has a leader", address(victim))
        })?;
        self.site.wait_for_leader()?;
        self.site.sometimes.hit(Point::DrillAtWrongAddress);
        self.site.wipe(DRILL);
        self.site.install(victim, flags.expect("it has run"), directory.expect("it has run"))?;
        self.site.run_for(SETTLE / 2)
    }
}
