//! Has the nodes of a site [`decide`], at their start and whenever they have heard more, and checks
//! every decision to stop against what the operator has stated.

use crate::checker::{Check, Property, ensure};
use crate::disasters::machine::{Directory, address, index_of};
use crate::disasters::site::Site;
use crate::sometimes::Point;
use raft_kv_log::wal::Owner;
use raft_kv_protocol::announcement::{Announcement, Standing};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Incarnation};
use raft_kv_replica::Config;
use raft_kv_replica::fencing::Fence;
use raft_kv_replica::startup::{Answer, Content, Decision, Flags, Halt, Refusal, decide};
use std::collections::BTreeSet;

impl Site<'_> {
    /// Gives a machine other flags and another data directory, and starts its node.
    pub(super) fn install(&mut self, index: usize, flags: Flags, directory: Directory) -> Check {
        self.crash(index);
        let (node, cluster) = (flags.node, directory.markers.cluster);
        let purpose = directory.purpose;
        self.record(index, format_args!("becomes node {node} of {cluster}, with {purpose:?}"));
        self.machines[index].flags = Some(flags);
        self.machines[index].directory = Some(directory);
        self.start(index)
    }

    pub(super) fn wipe(&mut self, index: usize) {
        self.crash(index);
        self.record(index, format_args!("is wiped"));
        self.machines[index].directory = None;
        self.wiped.insert(index);
        for flags in self.machines.iter().filter_map(|machine| machine.flags.as_ref()) {
            let members = Vec::from_iter(flags.initial_members.iter().map(|it| index_of(it)));
            if !members.is_empty() && !members.iter().any(|it| self.machines[*it].has_data()) {
                self.may_create.insert(flags.new_cluster);
                self.wiped.retain(|wiped| !members.contains(wiped));
            }
        }
    }

    /// Starts the node of a machine. It first asks all nodes that may have a say.
    pub(super) fn start(&mut self, index: usize) -> Check {
        let flags = self.machines[index].flags.clone().expect("a node is installed");
        if self.machines[index].directory.is_none() {
            self.create_directory(index, flags.new_cluster);
        }
        let directory = self.machines[index].directory.as_mut().expect("it was just created");
        let config = Config::new(flags.node, directory.disk.incarnation(), Vec::new(), 0);
        let (replica, _) = directory.read(config, self.now);
        let standing = Standing { has_leader: false, ..replica.standing() };
        directory.markers.content = Content::of(standing);
        let own = Fence::new(flags.clone(), directory.markers.clone()).announcement(standing);
        let known = if standing.has_data { &own.members } else { &flags.initial_members };
        let mut answers = Vec::new();
        for called in BTreeSet::from_iter(known.iter().chain(own.awaited_sources())) {
            let callee = index_of(called);
            if !self.may_dial(index, callee) {
                continue;
            }
            let announcement = Box::new(self.announcement_of(callee));
            let (have, want) = (announcement.cluster, own.cluster);
            if have != want && known.contains(called) {
                answers.push(Answer::Refused(Error::ClusterMismatch { have, want }));
            }
            answers.push(Answer::Announced { called: Some(called.clone()), announcement });
            self.receive(callee, own.clone(), None)?;
        }
        self.start_with(index, &answers)
    }

    fn create_directory(&mut self, index: usize, cluster: ClusterId) {
        let node = self.machines[index].flags.as_ref().expect("a node is installed").node;
        let owner = Owner { cluster, node, incarnation: self.new_incarnation() };
        self.machines[index].directory = Some(Directory::empty(owner));
    }

    fn start_with(&mut self, index: usize, answers: &[Answer]) -> Check {
        let flags = self.machines[index].flags.as_ref().expect("a node is installed");
        let markers = &self.directory_of(index).markers;
        let (decision, own) = (decide(flags, markers, answers), markers.cluster);
        match &decision {
            Decision::Stop(refusal) => return self.stop(index, refusal),
            Decision::Join(cluster) if *cluster != own => {
                self.sometimes.hit(Point::EmptyNodeJoinedRestored);
                self.create_directory(index, *cluster);
            }
            Decision::Create if self.wiped.contains(&index) => {
                let has_data = |other: usize| {
                    self.machines[other].has_data()
                        && self.directory_of(other).markers.cluster == own
                };
                ensure(
                    !flags.initial_members.iter().map(|it| index_of(it)).any(has_data),
                    Property::StatedIntent,
                    || format!("{} was wiped, and creates a cluster that has data", address(index)),
                )?;
            }
            _ => {}
        }
        self.record(index, format_args!("starts: {decision:?}"));
        self.machines[index].run(decision, self.now, self.random.below(u64::MAX));
        Ok(())
    }

    /// Lets a node call the addresses that its fence names, if a round is due.
    pub(super) fn run_fence(&mut self, caller: usize) -> Check {
        let now = self.now;
        let process = self.process_of(caller);
        if process.fence.pause().is_none_or(|pause| now < process.last_round + pause) {
            return Ok(());
        }
        process.last_round = now;
        let (fence, standing) = process.fence();
        for called in fence.begin_round(standing) {
            let callee = index_of(&called);
            if self.machines[caller].is_running() && self.may_dial(caller, callee) {
                let (call, response) = (self.announcement_of(caller), self.announcement_of(callee));
                self.receive(callee, call, None)?;
                if self.machines[caller].is_running() {
                    self.receive(caller, response, Some(&called))?;
                }
            }
        }
        Ok(())
    }

    fn announcement_of(&mut self, index: usize) -> Announcement {
        let (fence, standing) = self.process_of(index).fence();
        fence.announcement(standing)
    }

    /// Passes an announcement to a running node, and has that decide again.
    fn receive(&mut self, index: usize, other: Announcement, called: Option<&str>) -> Check {
        let machine = &mut self.machines[index];
        let process = machine.process.as_mut().expect("the node runs");
        let markers = &mut machine.directory.as_mut().expect("the node runs").markers;
        let dialed_by = process.dialed_by.map(Answer::DialedBy);
        let (fence, standing) = process.fence();
        if let Some(learned) = fence.receive(standing, other, called) {
            self.sometimes.hit(Point::SuccessionLearned);
            markers.succession = Some(learned);
        }
        let answers = Vec::from_iter(fence.answers().into_iter().chain(dialed_by));
        match fence.decide(standing, &answers) {
            Decision::Stop(refusal) => self.stop(index, &refusal),
            decision if decision.needs_restart(&process.started, markers.cluster) => {
                self.crash(index);
                self.start_with(index, &answers)
            }
            _ => Ok(()),
        }
    }

    /// Stops a node that has refused to run. Checks that the operator has asked for that, unless
    /// the node has no data.
    fn stop(&mut self, index: usize, refusal: &Refusal) -> Check {
        self.crash(index);
        let Directory { markers, purpose, .. } = self.directory_of(index);
        let (content, purpose, has_founded) =
            (markers.content, *purpose, markers.is_initial_member);
        let Content::Intact { cluster, has_formed } = content else {
            self.record(index, format_args!("is empty, and stops: {refusal:?}"));
            return Ok(());
        };
        let replaced_by = |other: Incarnation| self.clusters.get(&other).and_then(|it| it.replaces);
        let is_justified = match refusal {
            Refusal::Marked(_) => markers.marker.is_some(),
            Refusal::Replaced(by) => replaced_by(by.incarnation) == Some(cluster),
            Refusal::SourceHasLeader(source) => {
                !has_formed && purpose.replaces == Some(source.incarnation)
            }
            _ => false,
        };
        self.record(index, format_args!("stops: {refusal:?}"));
        ensure(is_justified, Property::StatedIntent, || {
            format!(
                "nobody has asked for it, but the node at {} stops: {refusal:?}",
                address(index)
            )
        })?;
        match refusal {
            Refusal::Replaced(_) => {
                let directory = self.machines[index].directory.as_mut().expect("it has data");
                directory.markers.marker = Some(Halt::Fenced);
                self.sometimes.hit(match (purpose.number, has_founded) {
                    (1.., _) => Point::RestoredMemberFenced,
                    (0, true) => Point::InitialMemberFenced,
                    (0, false) => Point::LaterMemberFenced,
                });
            }
            Refusal::SourceHasLeader(_) => self.sometimes.hit(Point::ReplacementRefused),
            _ => {}
        }
        Ok(())
    }
}
