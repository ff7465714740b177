//! The machines, and the network between them.
//!
//! In each tick, every node dials the members to which it has no link. Nodes with the same cluster
//! ID get a link, which delivers messages in the next tick. Others report a mismatch to their
//! fence.

use crate::checker::{Check, CheckFailure, Property, ensure};
use crate::disasters::machine::{Directory, Machine, Process, address, index_of};
use crate::random::Random;
use crate::sometimes::{Point, Sometimes};
use raft_kv_core::fencing::{Announcement, ROUND_INTERVAL, Verdict};
use raft_kv_core::id::Incarnation;
use raft_kv_core::raft::{Change, Configuration, Envelope, Input, RoleName};
use raft_kv_core::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(20);

/// A leader proposes a write once in so many ticks.
const WRITE_TICKS: u64 = 16;

/// How many ticks an election may take without faults.
const ELECTION_TICKS_MAX: u32 = 500;

/// What stands between the nodes of the newest cluster and all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Firewall {
    None,
    OnlyOldMayDial,
    OnlyNewMayDial,
    Closed,
}

/// A cluster that has acknowledged a write.
#[derive(Debug)]
pub(super) struct Writer {
    pub(super) generation: u32,
    /// The addresses of its voters.
    pub(super) addresses: Vec<String>,
}

pub(super) struct Site<'a> {
    pub(super) machines: Vec<Machine>,
    pub(super) now: Instant,
    pub(super) ticks: u64,
    /// The [generation](Directory::generation) of the newest cluster.
    pub(super) generation: u32,
    pub(super) firewall: Firewall,
    /// The clusters that have acknowledged writes since this was cleared, by their incarnation.
    pub(super) writers: BTreeMap<Incarnation, Writer>,
    pub(super) sometimes: &'a mut Sometimes,
    trace: &'a mut dyn FnMut(fmt::Arguments<'_>),
    random: Random,
    /// Each link in both directions.
    links: BTreeSet<(usize, usize)>,
    /// The messages of the last tick, each with the machine that has sent it.
    in_flight: Vec<(usize, Envelope)>,
}

impl<'a> Site<'a> {
    pub(super) fn new(
        machines: usize,
        random: Random,
        sometimes: &'a mut Sometimes,
        trace: &'a mut dyn FnMut(fmt::Arguments<'_>),
    ) -> Self {
        Self {
            machines: (0..machines).map(|_| Machine::default()).collect(),
            now: Instant(0),
            ticks: 0,
            generation: 0,
            firewall: Firewall::None,
            writers: BTreeMap::new(),
            sometimes,
            trace,
            random,
            links: BTreeSet::new(),
            in_flight: Vec::new(),
        }
    }

    pub(super) fn new_incarnation(&mut self) -> Incarnation {
        Incarnation(self.random.between(1, 1 << 60))
    }

    fn record(&mut self, index: usize, event: fmt::Arguments<'_>) {
        (self.trace)(format_args!("{}  {} {event}", self.now, address(index)));
    }

    /// Gives a machine a new data directory, and starts its node.
    pub(super) fn install(&mut self, index: usize, directory: Directory) {
        self.crash(index);
        let Directory { cluster, node, succession, .. } = &directory;
        self.record(index, format_args!("becomes node {node} of {cluster}, with {succession:?}"));
        self.machines[index].directory = Some(directory);
        self.machines[index].is_used = true;
        self.start(index);
    }

    pub(super) fn start(&mut self, index: usize) {
        self.machines[index].start(index, self.now, self.random.below(u64::MAX));
        if self.machines[index].is_running() {
            self.record(index, format_args!("starts"));
        }
    }

    pub(super) fn crash(&mut self, index: usize) {
        if self.machines[index].process.take().is_some() {
            self.record(index, format_args!("goes down"));
        }
        self.links.retain(|(from, to)| *from != index && *to != index);
        self.in_flight.retain(|(from, _)| *from != index);
    }

    /// Asks a leader for a membership change. Nothing happens if it refuses.
    pub(super) fn change(&mut self, leader: usize, change: &Change) {
        let now = self.now;
        let result = self.process_of(leader).raft.change(now, change).map(drop);
        self.record(leader, format_args!("is asked for {change:?}: {result:?}"));
    }

    pub(super) fn directory_of(&self, index: usize) -> &Directory {
        self.machines[index].directory.as_ref().expect("the machine has a node")
    }

    pub(super) fn configuration_of(&self, index: usize) -> &Configuration {
        self.machines[index].process.as_ref().expect("the node runs").raft.configuration()
    }

    fn process_of(&mut self, index: usize) -> &mut Process {
        self.machines[index].process.as_mut().expect("the node runs")
    }

    fn is_newest(&self, index: usize) -> bool {
        self.machines[index].is_running() && self.directory_of(index).generation == self.generation
    }

    /// Whether a node of the newest cluster runs at `address`.
    pub(super) fn is_newest_at(&self, address: &str) -> bool {
        self.is_newest(index_of(address))
    }

    /// Runs until the newest cluster acknowledges a write, and returns its leader's machine.
    pub(super) fn wait_for_leader(&mut self) -> Result<usize, CheckFailure> {
        for _ in 0..ELECTION_TICKS_MAX {
            // A drill has the last machine, and a leader of its own.
            let candidates = 0..self.machines.len() - 1;
            let acknowledging = self.tick()?;
            let mut leaders = candidates.filter(|index| acknowledging.contains(index));
            if let Some(leader) = leaders.find(|index| self.is_newest(*index)) {
                return Ok(leader);
            }
        }
        let facts = "the newest cluster acknowledges no writes".to_owned();
        Err(CheckFailure { property: Property::OneCluster, facts })
    }

    pub(super) fn run_for(&mut self, duration: Duration) -> Check {
        let end = self.now + duration;
        while self.now < end {
            self.tick()?;
        }
        Ok(())
    }

    /// Returns the machines that have acknowledged a write.
    fn tick(&mut self) -> Result<Vec<usize>, CheckFailure> {
        self.now = self.now + TICK;
        self.ticks += 1;
        let links = std::mem::take(&mut self.links).into_iter();
        self.links =
            links.filter(|(a, b)| self.may_dial(*a, *b) || self.may_dial(*b, *a)).collect();
        for (from, envelope) in std::mem::take(&mut self.in_flight) {
            let mut linked = self.links.range((from, 0)..(from + 1, 0)).map(|(_, to)| *to);
            let recipient = linked.find(|to| self.directory_of(*to).node == envelope.to);
            let now = self.now;
            if let Some(to) = recipient {
                self.process_of(to).raft.step(now, Input::Message(envelope));
            }
        }
        let mut acknowledging = Vec::new();
        for index in 0..self.machines.len() {
            if self.machines[index].is_running() {
                self.dial_members(index);
                acknowledging.extend(self.run_raft(index).then_some(index));
                self.run_fence(index)?;
            }
        }
        Ok(acknowledging)
    }

    fn may_dial(&self, from: usize, to: usize) -> bool {
        let are_running = self.machines[from].is_running() && self.machines[to].is_running();
        are_running
            && match (self.is_newest(from), self.is_newest(to)) {
                (true, false) => matches!(self.firewall, Firewall::None | Firewall::OnlyNewMayDial),
                (false, true) => matches!(self.firewall, Firewall::None | Firewall::OnlyOldMayDial),
                _ => from != to,
            }
    }

    fn dial_members(&mut self, from: usize) {
        let members = self.configuration_of(from).members.values();
        let members = Vec::from_iter(members.map(|member| (member.id, index_of(&member.address))));
        for (node, to) in members {
            if self.links.contains(&(from, to)) || !self.may_dial(from, to) {
                continue;
            }
            let is_mismatch = self.directory_of(from).cluster != self.directory_of(to).cluster;
            let is_linked = !is_mismatch
                && self.directory_of(to).node == node
                && !self.has_link_to_namesake(from, to)
                && !self.has_link_to_namesake(to, from);
            for (own, other) in [(from, to), (to, from)] {
                if is_mismatch {
                    self.process_of(own).fence.on_mismatch(&address(other));
                } else if is_linked {
                    self.process_of(own).fence.on_linked(&address(other));
                    self.links.insert((own, other));
                }
            }
        }
    }

    /// Whether machine `own` has a link to a node with the same ID as that on `other`. Real links
    /// refuse a second process while the first one responds (seed 133306338).
    fn has_link_to_namesake(&self, own: usize, other: usize) -> bool {
        let node = self.directory_of(other).node;
        let mut linked = self.links.range((own, 0)..(own + 1, 0));
        linked.any(|(_, peer)| self.directory_of(*peer).node == node)
    }

    /// Returns whether the node has acknowledged a write.
    fn run_raft(&mut self, index: usize) -> bool {
        let now = self.now;
        let is_write_due = self.ticks.is_multiple_of(WRITE_TICKS);
        let Process { raft, proposed, .. } = self.process_of(index);
        if now >= raft.deadline() {
            raft.step(now, Input::Wake);
        }
        if raft.role_name() != RoleName::Leader {
            *proposed = None;
        } else if is_write_due && proposed.is_none() {
            *proposed = raft.propose(now, b"write".to_vec()).ok();
        }
        let messages = self.machines[index].settle(now);
        self.in_flight.extend(messages.into_iter().map(|envelope| (index, envelope)));

        let generation = self.directory_of(index).generation;
        let Process { raft, proposed, .. } = self.process_of(index);
        let configuration = raft.configuration();
        let incarnation = configuration.cluster_incarnation;
        let is_committed = proposed.take_if(|entry| entry.index <= raft.commit_index()).is_some();
        if !is_committed || incarnation == Incarnation::UNKNOWN {
            return false;
        }
        let voters =
            configuration.all_voters().map(|id| configuration.members[&id].address.clone());
        let writer = Writer { generation, addresses: voters.collect() };
        self.writers.insert(incarnation, writer);
        true
    }

    fn run_fence(&mut self, caller: usize) -> Check {
        let now = self.now;
        let process = self.process_of(caller);
        if process.raft.inspect().is_superseded() {
            return self.stop(caller, "is superseded");
        } else if now < process.next_round || process.fence.is_idle() {
            return Ok(());
        }
        process.next_round = now + ROUND_INTERVAL;
        let (fence, standing) = process.fence();
        for callee in fence.begin_round(standing).iter().map(|address| index_of(address)) {
            if self.may_dial(caller, callee) {
                let call = self.announcement_of(caller);
                let response = self.announcement_of(callee);
                self.receive(callee, &call, None)?;
                self.receive(caller, &response, Some(&response.address))?;
            }
        }
        Ok(())
    }

    fn announcement_of(&mut self, index: usize) -> Announcement {
        let (fence, standing) = self.process_of(index).fence();
        fence.announcement(standing)
    }

    fn receive(&mut self, index: usize, other: &Announcement, dialed: Option<&str>) -> Check {
        let (fence, standing) = self.process_of(index).fence();
        let verdict = fence.receive(standing, other, dialed);
        let directory = self.machines[index].directory.as_mut().expect("the node runs");
        match verdict {
            Verdict::Continue => Ok(()),
            Verdict::Remember(succession) => {
                self.sometimes.hit_if(directory.succession.is_none(), Point::SuccessionLearned);
                directory.succession = Some(succession);
                Ok(())
            }
            Verdict::Stop => {
                let point = match (&directory.succession, directory.is_bootstrapped()) {
                    (Some(_), _) => Point::RestoredMemberFenced,
                    (None, true) => Point::InitialMemberFenced,
                    (None, false) => Point::LaterMemberFenced,
                };
                self.sometimes.hit(point);
                self.stop(index, &format!("is replaced by the cluster of {}", other.address))
            }
        }
    }

    /// Stops a node for good, which must not be one of the newest cluster.
    fn stop(&mut self, index: usize, reason: &str) -> Check {
        self.record(index, format_args!("{reason}"));
        ensure(!self.is_newest(index), Property::OneCluster, || {
            format!("{} belongs to the newest cluster, but {reason}", address(index))
        })?;
        self.crash(index);
        self.machines[index].directory.as_mut().expect("the node has run").is_marked = true;
        Ok(())
    }
}
