//! The machines, the network between them, and a client that writes to every leader.
//!
//! In each tick, every node dials the members to which it has no link. Nodes with the same cluster
//! ID get a link, which delivers messages in the next tick. Others report a mismatch to their
//! fence.

use crate::checker::{Check, CheckFailure, Property, Violation, ensure};
use crate::disasters::machine::{Directory, Machine, Process, Purpose, address, index_of};
use crate::random::Random;
use crate::sometimes::Sometimes;
use raft_kv_consensus::{Change, Configuration, Event, Member, RoleName};
use raft_kv_protocol::api::{CLUSTER_VERSION_MAX, Caller, Condition, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{self, ClusterId, Incarnation, NodeId, Revision, Ticket};
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::lifecycle::{self, Flags};
use raft_kv_replica::link::is_namesake;
use raft_kv_replica::{Envelope, Input, Replica};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

const TICK: Duration = Duration::from_millis(20);

/// The client writes to each leader once in so many ticks.
const WRITE_TICKS: u64 = 16;

/// A dial that has failed is repeated once in so many ticks.
const REDIAL_TICKS: u64 = 5;

/// How many ticks an election may take without faults.
const ELECTION_TICKS_MAX: u32 = 500;

/// What stands between the nodes of the [production](Site::production) cluster and all others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Firewall {
    None,
    OnlyOthersMayDial,
    OnlyProductionMayDial,
    Closed,
}

/// A cluster that has acknowledged a write.
#[derive(Clone, Debug)]
pub(super) struct Writer {
    pub(super) purpose: Purpose,
    /// The addresses of its voters.
    pub(super) addresses: Vec<String>,
    /// The machines that have acknowledged writes as its leader.
    pub(super) leaders: BTreeSet<usize>,
}

#[derive(Clone)]
pub(super) struct Site<'a> {
    pub(super) machines: Vec<Machine>,
    pub(super) now: Instant,
    pub(super) ticks: u64,
    /// The [number](Purpose::number) of the cluster that the operator wants clients to use.
    pub(super) production: u32,
    pub(super) firewall: Firewall,
    /// Every cluster that has formed, by its incarnation.
    pub(super) clusters: BTreeMap<Incarnation, Purpose>,
    /// The clusters that have acknowledged writes since this was cleared.
    pub(super) writers: BTreeMap<Incarnation, Writer>,
    /// The keys of all acknowledged writes.
    pub(super) acknowledged: Vec<Bytes>,
    /// The highest revision of those.
    pub(super) last_revision: Revision,
    /// The clusters whose initial members have all been without data since they last created it.
    pub(super) may_create: BTreeSet<ClusterId>,
    /// The machines that were wiped since all their initial members were last empty.
    pub(super) wiped: BTreeSet<usize>,
    /// Whether the operator has set members of a cluster back in time.
    pub(super) has_lost_writes: bool,
    /// How many clusters have been restored, or made of survivors.
    pub(super) restores: u32,
    /// The replacements that have not been stated again since these machines were refused.
    pub(super) refused: BTreeMap<ClusterId, BTreeSet<usize>>,
    /// Each cluster for which the operator has taken back a fence, with the one that had set it.
    pub(super) resumed: BTreeSet<(Incarnation, Incarnation)>,
    /// The machines whose empty node the operator has let vote.
    pub(super) late_voters: BTreeSet<usize>,
    pub(super) sometimes: Sometimes,
    pub(super) random: Random,
    trace: &'a dyn Fn(fmt::Arguments<'_>),
    /// Each link in both directions.
    links: BTreeSet<(usize, usize)>,
    /// The messages of the last tick, each with the machine that has sent it.
    in_flight: Vec<(usize, Envelope)>,
    last_ticket: Ticket,
}

impl<'a> Site<'a> {
    /// A site in which the first cluster will have the `initial` addresses.
    pub(super) fn new(
        machines: usize,
        initial: &[String],
        random: Random,
        trace: &'a dyn Fn(fmt::Arguments<'_>),
    ) -> Self {
        Self {
            machines: (0..machines).map(|_| Machine::default()).collect(),
            now: Instant(0),
            ticks: 0,
            production: 0,
            firewall: Firewall::None,
            clusters: BTreeMap::new(),
            writers: BTreeMap::new(),
            acknowledged: Vec::new(),
            last_revision: Revision(0),
            may_create: BTreeSet::from([ClusterId::of(initial)]),
            wiped: BTreeSet::new(),
            has_lost_writes: false,
            restores: 0,
            refused: BTreeMap::new(),
            resumed: BTreeSet::new(),
            late_voters: BTreeSet::new(),
            sometimes: Sometimes::default(),
            random,
            trace,
            links: BTreeSet::new(),
            in_flight: Vec::new(),
            last_ticket: Ticket(0),
        }
    }

    pub(super) fn violation(
        &self,
        seed: u64,
        CheckFailure { property, facts }: CheckFailure,
    ) -> Violation {
        Violation { property, at: self.now, event: self.ticks, seed, facts }
    }

    pub(super) fn new_incarnation(&mut self) -> Incarnation {
        Incarnation(self.random.between(1, 1 << 60))
    }

    pub(super) fn record(&self, index: usize, event: fmt::Arguments<'_>) {
        (self.trace)(format_args!("{}  {} {event}", self.now, address(index)));
    }

    pub(super) fn crash(&mut self, index: usize) {
        if self.machines[index].process.take().is_some() {
            self.record(index, format_args!("goes down"));
        }
        self.links.retain(|(from, to)| *from != index && *to != index);
        self.in_flight.retain(|(from, _)| *from != index);
    }

    /// Asks a leader for a membership change. Nothing happens if it refuses.
    pub(super) fn change(&mut self, leader: usize, change: Change) {
        self.record(leader, format_args!("is asked for {change:?}"));
        self.request(leader, |_| Request::Change { change, dry_run: false });
    }

    fn request(&mut self, index: usize, request: impl FnOnce(Ticket) -> Request) {
        self.last_ticket = self.last_ticket.next();
        let (ticket, flow, caller) = (self.last_ticket, Default::default(), Caller::Node);
        self.step(index, Input::Client { ticket, flow, caller, request: request(ticket).into() });
    }

    pub(super) fn step(&mut self, index: usize, input: Input) {
        let now = self.now;
        self.process_of(index).replica.step(now, input);
    }

    pub(super) fn directory_of(&self, index: usize) -> &Directory {
        self.machines[index].directory.as_ref().expect("the machine has a directory")
    }

    pub(super) fn directory_mut(&mut self, index: usize) -> &mut Directory {
        self.machines[index].directory.as_mut().expect("the machine has a directory")
    }

    pub(super) fn flags_of(&self, index: usize) -> &Flags {
        self.machines[index].flags.as_ref().expect("a node is installed")
    }

    /// Whether the cluster `later` is meant to replace `earlier`, or a replacement of that.
    pub(super) fn replaces(&self, later: Incarnation, earlier: Incarnation) -> bool {
        let source = |cluster: &Incarnation| self.clusters.get(cluster)?.replaces;
        std::iter::successors(source(&later), source).any(|source| source == earlier)
    }

    /// Whether the node on a machine has seen a later start of `node` than that of `process`.
    pub(super) fn knows_later_start(
        &self,
        index: usize,
        node: NodeId,
        process: id::Process,
    ) -> bool {
        self.directory_of(index)
            .peers
            .get(&node)
            .is_some_and(|last| process.is_stale_copy_of(*last))
    }

    pub(super) fn replica_of(&self, index: usize) -> &Replica {
        &self.machines[index].process.as_ref().expect("the node runs").replica
    }

    pub(super) fn configuration_of(&self, index: usize) -> &Configuration {
        self.replica_of(index).raft().configuration()
    }

    pub(super) fn process_of(&mut self, index: usize) -> &mut Process {
        self.machines[index].process.as_mut().expect("the node runs")
    }

    /// Whether the machine has a directory of the production cluster.
    fn belongs_to_production(&self, index: usize) -> bool {
        let directory = self.machines[index].directory.as_ref();
        directory.is_some_and(|own| own.purpose.number == self.production)
    }

    /// Whether a node of the production cluster runs on the machine, and no hold has stopped it.
    pub(super) fn runs_production(&self, index: usize) -> bool {
        self.machines[index].is_running()
            && self.belongs_to_production(index)
            && !self.replica_of(index).raft().inspect().is_stopped()
    }

    /// Runs until the production cluster acknowledges a write, and returns its leader's machine.
    pub(super) fn wait_for_leader(&mut self) -> Result<usize, CheckFailure> {
        for _ in 0..ELECTION_TICKS_MAX {
            if let Some(leader) = self.tick()?.into_iter().find(|it| self.runs_production(*it)) {
                return Ok(leader);
            }
        }
        let facts = "the cluster that the operator wants acknowledges no writes".to_owned();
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
    pub(super) fn tick(&mut self) -> Result<Vec<usize>, CheckFailure> {
        self.now = self.now + TICK;
        self.ticks += 1;
        let links = std::mem::take(&mut self.links).into_iter();
        self.links =
            links.filter(|(a, b)| self.may_dial(*a, *b) || self.may_dial(*b, *a)).collect();
        for (from, envelope) in std::mem::take(&mut self.in_flight) {
            let mut linked = self.links.range((from, 0)..(from + 1, 0)).map(|(_, to)| *to);
            if let Some(to) = linked.find(|to| self.replica_of(*to).raft().id() == envelope.to) {
                self.step(to, Input::Peer(envelope));
            }
        }
        // A cluster that those messages have formed can stop a node before its own nodes run.
        for index in 0..self.machines.len() {
            if self.machines[index].is_running() {
                self.note_cluster(index)?;
            }
        }
        let mut acknowledging = Vec::new();
        for index in 0..self.machines.len() {
            if self.machines[index].is_running() {
                self.dial_members(index);
                acknowledging.extend(self.run_replica(index)?.then_some(index));
                self.run_fence(index);
                self.reconsider(index)?;
            }
        }
        Ok(acknowledging)
    }

    /// Whether a node runs on `to`, and the machine `from` can connect to it.
    pub(super) fn may_dial(&self, from: usize, to: usize) -> bool {
        let is_open_to = |side| [Firewall::None, side].contains(&self.firewall);
        self.machines[to].is_running()
            && match (self.belongs_to_production(from), self.belongs_to_production(to)) {
                (true, false) => is_open_to(Firewall::OnlyProductionMayDial),
                (false, true) => is_open_to(Firewall::OnlyOthersMayDial),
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
            let cluster = self.directory_of(from).markers.cluster;
            if cluster != self.directory_of(to).markers.cluster {
                // A node waits between two dials that have failed.
                if self.ticks.is_multiple_of(REDIAL_TICKS) {
                    self.process_of(from).fence().on_mismatch(&address(to));
                    self.process_of(to).fence().on_mismatch(&address(from));
                    self.process_of(to).fence().on_dialed(cluster);
                }
            } else if self.replica_of(to).raft().id() == node
                && self.has_vacancy(from, to)
                && self.has_vacancy(to, from)
                && self.accepts(to, from)
                && self.accepts(from, to)
            {
                self.link(from, to);
                self.link(to, from);
            }
        }
    }

    /// Whether the node on machine `own` accepts the hello of `other`. That learns why if not.
    fn accepts(&mut self, own: usize, other: usize) -> bool {
        let (node, process) = (self.flags_of(other).node, self.process_of(other).id);
        let is_stale = self.knows_later_start(own, node, process);
        if is_stale {
            let peer = self.flags_of(own).node;
            self.process_of(other).report(lifecycle::Event::OlderCopy(peer));
        }
        !is_stale
    }

    fn link(&mut self, own: usize, other: usize) {
        let (peer, process) = (self.flags_of(other).node, self.process_of(other).id);
        if let Some(namesake) = self.linked_with_id_of(own, other) {
            self.links.retain(|link| ![(own, namesake), (namesake, own)].contains(link));
        }
        self.links.insert((own, other));
        self.directory_mut(own).peers.insert(peer, process);
        self.process_of(own).fence().on_linked(peer, &address(other));
        self.step(own, Input::SupportedVersion(peer, CLUSTER_VERSION_MAX));
        self.step(own, Input::PeerLinked(peer));
    }

    /// The machine to whose node `own` has a link, and which has the same ID as that on `other`.
    fn linked_with_id_of(&self, own: usize, other: usize) -> Option<usize> {
        let node = self.replica_of(other).raft().id();
        let mut linked = self.links.range((own, 0)..(own + 1, 0)).map(|(_, peer)| *peer);
        linked.find(|peer| self.replica_of(*peer).raft().id() == node)
    }

    /// Real links refuse a second process while the first one responds, unless that is a namesake.
    fn has_vacancy(&self, own: usize, other: usize) -> bool {
        let Some(linked) = self.linked_with_id_of(own, other) else { return true };
        let member = self.configuration_of(own).members.get(&self.flags_of(other).node);
        let incarnation = self.directory_of(linked).disk.incarnation();
        member.is_some_and(|member| {
            member.address == address(other) && is_namesake(member, &address(linked), incarnation)
        })
    }

    /// Returns whether the node has acknowledged a write.
    fn run_replica(&mut self, index: usize) -> Result<bool, CheckFailure> {
        let is_leader = self.replica_of(index).raft().role_name() == RoleName::Leader;
        if is_leader && self.ticks.is_multiple_of(WRITE_TICKS) {
            self.request(index, |ticket| {
                Write::set(key_of(ticket), "v".into(), Condition::Any).into()
            });
        }
        let effects = self.machines[index].settle(self.now);
        self.in_flight.extend(effects.send.into_iter().map(|envelope| (index, envelope)));
        for event in &effects.events {
            let is_stop = matches!(event, Event::HoldsLostWrites { .. } | Event::Diverged { .. });
            if is_stop || matches!(event, Event::BecameLeader { .. } | Event::Confirmed) {
                self.record(index, format_args!("{event}"));
            }
            let is_justified = self.has_lost_writes && !matches!(event, Event::Diverged { .. });
            ensure(!is_stop || is_justified, Property::StatedIntent, || {
                format!("no write was lost, but the node at {} {event}", address(index))
            })?;
        }
        self.note_cluster(index)?;
        let mut has_acknowledged = false;
        for (ticket, response) in effects.reply {
            if let Ok(Reply::Txn(result)) = response {
                self.acknowledged.push(key_of(ticket));
                self.last_revision = self.last_revision.max(result.revision);
                has_acknowledged = true;
            }
        }
        if has_acknowledged {
            let configuration = self.configuration_of(index);
            let voters = configuration.all_voters();
            let addresses = voters.map(|id| configuration.members[&id].address.clone()).collect();
            let (cluster, purpose) =
                (configuration.cluster_incarnation, self.directory_of(index).purpose);
            let mut leaders =
                self.writers.remove(&cluster).map_or_else(BTreeSet::new, |it| it.leaders);
            leaders.insert(index);
            self.writers.insert(cluster, Writer { purpose, addresses, leaders });
        }
        Ok(has_acknowledged)
    }

    /// Notes which cluster a node belongs to, and checks the origin of one that has just formed.
    fn note_cluster(&mut self, index: usize) -> Check {
        let cluster = self.process_of(index).cluster();
        if cluster == Incarnation::UNKNOWN {
            return Ok(());
        }
        let directory = self.machines[index].directory.as_mut().expect("the node runs");
        if let Some(purpose) = self.clusters.get(&cluster) {
            directory.purpose = *purpose;
            return Ok(());
        }
        self.clusters.insert(cluster, directory.purpose);
        let id = directory.markers.cluster;
        // Members that were not refused may form the cluster, and the others then follow.
        let refused = self.refused.remove(&id).unwrap_or_default();
        let is_created = directory.purpose.number == 0;
        let is_unrefused = |member: &Member| !refused.contains(&index_of(&member.address));
        let configuration = self.configuration_of(index);
        let may_form = configuration.has_quorum(|id| is_unrefused(&configuration.members[&id]));
        ensure(may_form, Property::StatedIntent, || {
            format!(
                "{} begins a replacement that was refused, and not stated again",
                address(index)
            )
        })?;
        let is_allowed = !is_created || self.may_create.remove(&id);
        ensure(is_allowed, Property::StatedIntent, || {
            format!(
                "{} has created an empty cluster, but an initial member has data",
                address(index)
            )
        })
    }
}

/// The key that the write with this ticket puts.
fn key_of(ticket: Ticket) -> Bytes {
    Bytes::from(ticket.0.to_string())
}
