//! The simulator's event loop: the nodes, the event queue and simulated time.

#[path = "cluster/checkpoints.rs"]
mod checkpoints;
#[path = "phases/clients.rs"]
mod clients;
#[path = "cluster/clones.rs"]
mod clones;
#[path = "phases/cold_tenant.rs"]
mod cold_tenant;
#[path = "cluster/commands.rs"]
mod commands;
#[path = "cluster/counters.rs"]
mod counters;
#[path = "cluster/data_loss.rs"]
mod data_loss;
#[path = "cluster/decision.rs"]
mod decision;
#[path = "cluster/driver.rs"]
mod driver;
#[path = "cluster/fault_atlas.rs"]
mod fault_atlas;
#[path = "cluster/fetches.rs"]
mod fetches;
#[path = "phases/fuzz_client.rs"]
mod fuzz_client;
#[path = "phases/link_phase.rs"]
mod link_phase;
#[path = "cluster/links.rs"]
mod links;
#[path = "phases/liveness.rs"]
mod liveness;
#[path = "phases/operator.rs"]
mod operator;
#[path = "cluster/read_outages.rs"]
mod read_outages;
#[path = "phases/repair_drill.rs"]
mod repair_drill;
#[path = "sim/tests/scripted_clients.rs"]
mod scripted_clients;
#[path = "phases/sick_node.rs"]
mod sick_node;
#[path = "phases/space_drill.rs"]
mod space_drill;
#[path = "phases/stability.rs"]
mod stability;
#[path = "cluster/stalled_jobs.rs"]
mod stalled_jobs;
#[path = "cluster/startup.rs"]
mod startup;
#[path = "cluster/storage.rs"]
mod storage;
#[path = "cluster/targeted.rs"]
mod targeted;
#[path = "cluster/telemetry.rs"]
mod telemetry;
#[cfg(test)]
#[path = "sim/tests.rs"]
mod tests;
#[path = "cluster/triggers.rs"]
mod triggers;
#[path = "cluster/undo.rs"]
mod undo;
#[path = "phases/upgrade.rs"]
mod upgrade;
#[path = "cluster/values.rs"]
mod values;
#[path = "cluster/wall_clocks.rs"]
mod wall_clocks;
#[path = "phases/what_if.rs"]
mod what_if;

pub use counters::Counters;

use crate::checker::{Check, CheckFailure, Checker, Property, Stamp, Violation, frames};
use crate::clock::Clocks;
use crate::cluster::clients::Clients;
use crate::cluster::link_phase::LinkPhase;
use crate::cluster::operator::Operator;
use crate::cluster::repair_drill::RepairDrill;
use crate::cluster::sick_node::SickPhase;
use crate::cluster::space_drill::SpaceDrill;
use crate::cluster::stability::StabilityPhase;
use crate::cluster::stalled_jobs::StalledJob;
use crate::cluster::targeted::Targeted;
use crate::cluster::telemetry::ReportRecorder;
use crate::cluster::triggers::Triggers;
use crate::cluster::what_if::WhatIf;
use crate::connections::Connections;
use crate::coverage::Coverage;
use crate::disk::Disk;
use crate::faults::{self, Command};
use crate::harm::{Harm, HarmKind};
use crate::linearizability::Operation;
use crate::linearizability::certificate::Effect;
use crate::network::{Endpoint, Flight, Network, Packet};
use crate::node::Node;
use crate::options::Options;
use crate::queue::{Event, Queue};
use crate::random::{Purpose, Random};
use crate::sometimes::{Point, Sometimes};
use crate::trace::{Trace, TraceEvent};
use crate::workload::fuzz_client::FuzzClient;
use crate::workload::lock_client::{LockClient, LockClientId};
use crate::workload::scripted_watcher::ScriptedWatcher;
use crate::workload::{PendingOperation, Workload};
use raft_kv_consensus::internal::ChunkedVec;
use raft_kv_consensus::{Configuration, Member};
use raft_kv_log::wal::Owner;
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::error::ConfChangeError;
use raft_kv_protocol::id::{ClusterId, Incarnation, Index, NodeId, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Input;
use std::time::Duration;

/// Maximum number of events at one instant. Exceeding it is reported as a livelock.
const EVENTS_PER_INSTANT_MAX: u64 = 100_000;

/// A simulated cluster. A clone continues exactly as the original would.
#[derive(Clone, Debug)]
pub struct Sim {
    options: Options,
    members: Vec<Member>,
    now: Instant,
    queue: Queue,
    /// Randomness for scheduling: when nodes process their inputs, and how many at a time.
    random: Random,
    nodes: Vec<Node>,
    disk_random: Random,
    fetch_random: Random,
    storage_random: Random,
    network: Network,
    /// Unused unless the network has connections.
    connections: Connections,
    workload: Workload,
    clients: Clients,
    watcher: ScriptedWatcher,
    lock_clients: [LockClient; 2],
    operator: Operator,
    fuzz_client: FuzzClient,
    targeted: Targeted,
    stalled_job: Option<StalledJob>,
    /// Whether a follower's cold read has been stalled for being the first one.
    has_stalled_cold_read: bool,
    triggers: Triggers,
    clocks: Clocks,
    coverage: Coverage,
    checker: Checker,
    trace: Trace,
    /// The nodes' status reports, if recording is enabled.
    recorder: Option<ReportRecorder>,
    counters: Counters,
    /// A node has reported quorum loss, or has refused to start because its data is lost.
    is_loss_reported: bool,
    /// Number of events at the current instant.
    events_now: u64,
    /// The fault phase is over. The run ends once the cluster has converged and stayed stable.
    is_recovering: bool,
    /// The cluster must converge by this time.
    recovery_deadline: Instant,
    /// The slowest member's lag, in entries, at the start of each recovery period.
    lags: Vec<u64>,
    repair_drill: RepairDrill,
    space_drill: SpaceDrill,
    /// Set once the cluster has converged.
    stability: Option<StabilityPhase>,
    /// How often the stability phase has been restarted.
    stability_restarts: u32,
    sick_phase: Option<SickPhase>,
    link_phase: Option<LinkPhase>,
    is_over: bool,
    violation: Option<Violation>,
    /// Set by [`Sim::continue_until_harm`].
    what_if: Option<WhatIf>,
}

impl Sim {
    /// Bootstraps a cluster and schedules the faults planned by `options`.
    pub fn new(options: Options) -> Self {
        let plan = faults::plan(&options);
        Self::with_commands(options, plan)
    }

    /// Bootstraps a cluster and schedules `commands`, sorted by time, instead of a fault plan.
    pub fn with_commands(
        options: Options,
        commands: impl IntoIterator<Item = (Instant, Command)>,
    ) -> Self {
        let seed = options.seed;
        let member = |id: u64| Member {
            id: NodeId(id),
            address: address(NodeId(id)),
            incarnation: if options.known_incarnations {
                Incarnation(id)
            } else {
                Incarnation::UNKNOWN
            },
        };
        let members: Vec<Member> = (1..=options.nodes).map(member).collect();
        let mut clocks = Clocks::new(options.clock_skew_ppm, seed);
        let node = |id: u64| {
            let owner = Owner {
                cluster: cluster_id(&members),
                node: NodeId(id),
                incarnation: Incarnation(id),
            };
            let disk = Disk::new(owner, options.disk.segment_bytes, id <= options.nodes);
            let version = CLUSTER_VERSION_MAX - u32::from(options.has_upgrade);
            Node::new(NodeId(id), disk, clocks.clock(), version)
        };
        let nodes: Vec<Node> = (1..=options.nodes + options.spares).map(node).collect();
        let workload = Workload::new(&options);
        let mut checker = Checker::new(Configuration::initial(&members), options.limits.clone());
        if options.requires_read_confirmation {
            checker.require_read_confirmation(&options.timing);
        }
        checker.set_clock_skew(Some(options.clock_skew_ppm));
        nodes.iter().for_each(|node| checker.on_wipe(node.id, node.incarnation()));
        let fuzz = options.store().and_then(|store| store.fuzz);
        let mut sim = Self {
            coverage: Coverage::new(nodes.len(), &options.timing),
            checker,
            nodes,
            clocks,
            network: Network::new(options.network.clone(), seed),
            connections: Connections::new(&options),
            clients: Clients::new(&options),
            watcher: ScriptedWatcher::default(),
            lock_clients: LockClientId::ALL.map(LockClient::new),
            operator: Operator::new(seed),
            triggers: Triggers::new(seed),
            fuzz_client: FuzzClient::new(seed, fuzz.unwrap_or_default()),
            targeted: Targeted::new(seed),
            stalled_job: None,
            has_stalled_cold_read: false,
            workload,
            random: Random::new(seed, Purpose::Schedule),
            disk_random: Random::new(seed, Purpose::Disk),
            fetch_random: Random::new(seed, Purpose::Fetches),
            storage_random: Random::new(seed, Purpose::Storage),
            members,
            options,
            now: Instant(0),
            queue: Queue::default(),
            trace: Trace::new(),
            recorder: None,
            counters: Counters::default(),
            is_loss_reported: false,
            events_now: 0,
            is_recovering: false,
            recovery_deadline: Instant(0),
            lags: Vec::new(),
            repair_drill: RepairDrill::NotStarted,
            space_drill: SpaceDrill::NotStarted,
            stability: None,
            stability_restarts: 0,
            sick_phase: None,
            link_phase: None,
            is_over: false,
            violation: None,
            what_if: None,
        };
        sim.bootstrap(commands);
        if fuzz.is_some() {
            sim.queue.at(sim.now, Event::FuzzClient);
        }
        if sim.options.has_upgrade {
            sim.queue.at(sim.now, Event::Upgrade);
        }
        sim.schedule_change();
        sim.schedule_storage_event();
        sim
    }

    fn bootstrap(&mut self, commands: impl IntoIterator<Item = (Instant, Command)>) {
        let running = if self.options.spares_run { self.nodes.len() } else { self.members.len() };
        for index in 0..running {
            let check = self.start(index);
            self.finish_event(check);
        }
        self.start_clients();
        let mut has_end = false;
        for (time, command) in commands {
            has_end |= matches!(command, Command::EndFaults);
            self.queue.at(time, Event::Command(Box::new(command)));
        }
        // A run with faults must terminate, even if shrinking removed `EndFaults` from its plan.
        if let Some(faults) = self.options.faults.as_ref().filter(|_| !has_end) {
            let end = Instant(0) + faults.phase_duration;
            self.queue.at(end, Event::Command(Box::new(Command::EndFaults)));
        }
    }

    /// Returns the run's options.
    pub fn options(&self) -> &Options {
        &self.options
    }

    /// Returns the current simulated time.
    pub fn now(&self) -> Instant {
        self.now
    }

    /// Returns the time of the next event, or `None` if the run is over.
    pub fn next_event_at(&self) -> Option<Instant> {
        if self.is_over { None } else { self.queue.next_at() }
    }

    /// Processes the next event. Returns `false`, and does nothing, if the run is over: a property
    /// was violated, or the cluster recovered from all faults.
    pub fn step(&mut self) -> bool {
        if self.is_over {
            return false;
        }
        let Some((time, event)) = self.queue.pop() else { return false };
        self.report_idle(time);
        self.events_now = if time == self.now { self.events_now + 1 } else { 0 };
        self.now = time;
        self.counters.events += 1;
        self.counters.simulated_us = time.0;
        let check = self.handle_event(event).and_then(|()| self.check_for_recovery());
        self.finish_event(check);
        self.advance_control(None);
        if let Some(harm) = self.stall() {
            self.end_with_harm(harm);
        }
        true
    }

    /// Processes all events up to and including `time`, then advances the clock to `time`.
    pub fn run_until(&mut self, time: Instant) {
        while self.next_event_at().is_some_and(|at| at <= time) {
            self.step();
        }
        self.report_idle(time);
        self.now = self.now.max(time);
    }

    /// Executes a command immediately. Does nothing if the run is over.
    pub fn command(&mut self, command: Command) {
        if !self.is_over {
            self.advance_control(Some(&command));
            let check = self.execute(command);
            self.finish_event(check);
        }
    }

    /// Returns all nodes, including spares, ordered by ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter()
    }

    /// Returns the message that the next event delivers, if any.
    pub fn next_flight(&self) -> Option<&Flight> {
        if self.is_over { None } else { self.queue.next_flight() }
    }

    /// Returns the in-flight messages in arrival order, followed by the held messages.
    pub fn flights(&self) -> impl Iterator<Item = &Flight> {
        self.queue.flights().chain(self.network.held())
    }

    /// Returns whether the link is cut in this direction.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.network.is_cut(Endpoint::Node(from), Endpoint::Node(to))
    }

    /// Returns the extra delay and the loss rate (per million) that commands have set for the link
    /// in this direction.
    pub fn link_degradation(&self, from: NodeId, to: NodeId) -> (Duration, u32) {
        self.network.link_degradation(Endpoint::Node(from), Endpoint::Node(to))
    }

    /// Returns the extra delay and the loss rate (per million) that commands have set for all
    /// links.
    pub fn network_degradation(&self) -> (Duration, u32) {
        self.network.degradation()
    }

    /// Sets whether events are retained for [`Sim::trace`]. Off by default.
    pub fn keep_trace(&mut self, keep: bool) {
        self.trace.keep(keep);
    }

    /// Returns the run's trace.
    pub fn trace(&self) -> &Trace {
        &self.trace
    }

    /// Returns the trace mutably, so that the caller can drain it.
    pub fn trace_mut(&mut self) -> &mut Trace {
        &mut self.trace
    }

    /// Returns a hash of the whole trace so far.
    pub fn trace_hash(&self) -> u64 {
        self.trace.hash()
    }

    /// Returns the node whose outgoing connections are all slow until the faults end, if any.
    pub fn slow_uplink(&self) -> Option<NodeId> {
        self.connections
            .slow_uplink
            .filter(|_| self.options.network.has_connections)
            .map(|(node, _)| node)
    }

    /// Returns the run's statistics.
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Returns how often the run has reached each coverage point.
    pub fn sometimes(&self) -> &Sometimes {
        &self.coverage.sometimes
    }

    /// Returns whether a violation, or in what-if mode its harm, has ended the run.
    pub fn has_failed(&self) -> bool {
        self.is_over && self.violation.is_some()
    }

    /// Returns the first violation, if any. It ends the run, unless [`Sim::continue_until_harm`]
    /// was called.
    pub fn violation(&self) -> Option<&Violation> {
        self.violation.as_ref()
    }

    /// Returns all client operations in invocation order.
    pub fn history(&self) -> &ChunkedVec<Operation> {
        self.workload.history()
    }

    /// Returns the positions in [`Sim::history`] of the operations of the scripted client (client
    /// 0).
    pub fn scripted_operations(&self) -> &[usize] {
        &self.workload.scripted_operations
    }

    /// Returns the scripted client's current operation, if any.
    pub fn pending_operation(&self) -> Option<PendingOperation> {
        self.workload.pending_operation()
    }

    /// Returns the node that the scripted client tries first, if one was set.
    pub fn preferred_node(&self) -> Option<NodeId> {
        self.workload.preferred_node()
    }

    /// Returns why the last membership change or leadership transfer was rejected, if it was.
    pub fn last_rejection(&self) -> Option<&ConfChangeError> {
        self.operator.last_rejection.as_ref()
    }

    /// Returns the term of the entry committed at `index`, even if no node currently knows of it.
    pub fn committed_term(&self, index: Index) -> Option<Term> {
        self.checker.committed_term(index)
    }

    /// Returns every set and delete that changed its key, in log order.
    pub fn effects(&self) -> &ChunkedVec<Effect> {
        self.checker.effects()
    }

    fn handle_event(&mut self, event: Event) -> Check {
        match event {
            Event::Arrive(flight) => self.arrive(*flight),
            Event::Run(node) => {
                let index = self.index_of(node);
                self.nodes[index].run = None;
                self.run(index, false)
            }
            Event::Wake(node) => {
                let index = self.index_of(node);
                self.nodes[index].wake = None;
                self.run(index, true)
            }
            Event::WakeLinks(node) => self.wake_links(self.index_of(node)),
            Event::Readable(socket) => self.read_socket(socket),
            Event::Synced(node) => self.finish_sync(self.index_of(node)),
            Event::Loaded(node) => {
                let index = self.index_of(node);
                self.nodes[index].loaded = None;
                self.nodes[index].load(self.now);
                self.run(index, false)
            }
            Event::Release(id, ticket) if self.nodes[self.index_of(id)].is_up() => {
                self.checker.on_release(ticket);
                self.deliver(id, Input::Release(ticket))
            }
            Event::PeerGone(id, peer) if self.nodes[self.index_of(id)].is_up() => {
                self.deliver(id, Input::PeerGone(peer))
            }
            Event::Release(..) | Event::PeerGone(..) => Ok(()),
            Event::Read(id, start, shares) => self.free_memory(id, start, shares),
            Event::JobDone(id, start, job) => {
                let index = self.index_of(id);
                let node = &self.nodes[index];
                if node.is_up() && node.starts == start {
                    self.run_or_hold_job(index, job)
                } else {
                    Ok(())
                }
            }
            Event::CheckpointWritten(id) => self.on_checkpoint_written(id),
            Event::CloneReport(id, start, input) => self.on_clone_report(id, start, *input),
            Event::Storage => self.on_storage_event(),
            Event::SpaceDrill => self.on_space_drill_step(),
            Event::Fetched(id, start, fetch) => self.finish_fetch(id, start, *fetch),
            Event::Client(client) => self.poll_client(client),
            // A late repair from the fault plan must not cure the sick node.
            Event::Command(_) if self.sick_phase.is_some() || self.link_phase.is_some() => Ok(()),
            Event::Command(command) => self.execute(*command),
            Event::FuzzClient => self.wake_fuzz_client(),
            Event::ChangeMembers if self.is_recovering => Ok(()),
            Event::ChangeMembers => {
                self.schedule_change();
                self.change_members()
            }
            Event::Upgrade => self.continue_upgrade(),
            Event::FollowUp(kind, node) => self.follow_up(kind, node),
            Event::LivenessCheck => self.check_liveness(),
        }
    }

    fn arrive(&mut self, flight: Flight) -> Check {
        let Flight { from, to, lost, .. } = flight;
        let is_down = match to {
            Endpoint::Node(node) => !self.nodes[self.index_of(node)].is_up(),
            Endpoint::Client(_) => false,
        };
        let cut = self.network.is_cut(from, to);
        // Drop operator requests that are no longer safe, or that arrive after the fault phase.
        let unwanted = self.is_operator(from) && !self.allows_operator_request(&flight.packet);
        let is_dropped = lost || is_down || cut || unwanted;
        if let Some(attempt) = &mut self.workload.attempt {
            attempt.on_arrival(&flight, is_dropped);
        }
        if is_dropped {
            let one_way = cut && !self.network.is_cut(to, from);
            self.coverage.on_drop(&flight, is_down, cut, one_way);
            let Flight { packet, .. } = flight;
            if let Packet::Request { ticket, .. } | Packet::Response { ticket, .. } = packet
                && let Some(client) = self.clients.connections.on_loss(ticket)
                && self.is_patient(client)
            {
                self.wake_client(client);
            }
            self.trace.record(self.now, Some(to), TraceEvent::Lost { from, packet });
            self.counters.lost += 1;
            return Ok(());
        }
        if let (Endpoint::Node(from), Endpoint::Node(to)) = (from, to)
            && self.is_stale_sender(from, to, flight.start)
        {
            return self.restart_stale_node(from);
        }
        self.deliver_flight(flight)
    }

    fn deliver_flight(&mut self, flight: Flight) -> Check {
        self.record_message_age(self.now - flight.sent_at);
        self.coverage.on_deliver(&self.nodes, &flight);
        self.trace.delivered(self.now, &flight);
        let Flight { to, packet, stamp, .. } = flight;
        match (to, packet) {
            (Endpoint::Node(node), Packet::Peer(envelope)) => {
                self.record_stale_vote_response(&envelope);
                self.checker.on_deliver(&envelope, stamp);
                self.deliver(node, Input::Peer(envelope))
            }
            (Endpoint::Node(node), Packet::Request { ticket, request }) => {
                self.submit(node, ticket, request)
            }
            (Endpoint::Client(client), Packet::Response { response, .. })
                if client == self.workload.operator() =>
            {
                self.handle_operator_response(&response);
                Ok(())
            }
            (Endpoint::Client(_), Packet::Response { ticket, response }) => {
                self.receive(ticket, response)
            }
            (Endpoint::Node(_), Packet::Response { .. }) | (Endpoint::Client(_), _) => {
                unreachable!("clients send only requests and receive only responses")
            }
        }
    }

    fn send(&mut self, from: Endpoint, to: Endpoint, packet: Packet) -> Check {
        let packet = match packet {
            Packet::Peer(envelope) if self.options.network.frames => {
                Packet::Peer(frames::decode_sent(&envelope, &frames::encode(&envelope))?)
            }
            packet => packet,
        };
        let start = match from {
            Endpoint::Node(node) => self.nodes[self.index_of(node)].starts,
            Endpoint::Client(_) => 0,
        };
        let stamp = match &packet {
            Packet::Peer(envelope) => self.checker.on_send(envelope),
            Packet::Request { .. } | Packet::Response { .. } => Stamp::default(),
        };
        if let Some(attempt) = &mut self.workload.attempt {
            attempt.on_send(&packet);
        }
        let (flight, copy) = self.network.send(self.now, (from, start, stamp), to, packet);
        self.coverage.sometimes.hit_if(copy.is_some() && !flight.lost, Point::Duplicate);
        if let Packet::Response { ticket, .. } = flight.packet {
            self.clients.connections.on_transfer(ticket, flight.arrives_at);
        }
        for flight in std::iter::once(flight).chain(copy) {
            self.counters.messages += 1;
            self.dispatch(flight);
        }
        Ok(())
    }

    /// Ends the run if `check` failed or the cluster is livelocked.
    fn finish_event(&mut self, check: Check) {
        let check = check.and_then(|()| {
            if self.events_now < EVENTS_PER_INSTANT_MAX {
                Ok(())
            } else {
                Err(CheckFailure {
                    property: Property::Liveness,
                    facts: format!(
                        "livelock: {EVENTS_PER_INSTANT_MAX} events without time advancing"
                    ),
                })
            }
        });
        let Err(failure) = check else { return };
        if self.what_if.is_some() {
            let kind = HarmKind::Fatal(failure.property);
            return self.end_with_harm(Harm { kind, facts: failure.facts });
        }
        self.record_violation(failure);
        self.is_over = true;
    }

    /// Adds a violation to the trace, and keeps it if it is the first.
    fn record_violation(&mut self, CheckFailure { property, facts }: CheckFailure) {
        let (at, event, seed) = (self.now, self.counters.events, self.options.seed);
        let violation = Violation { property, at, event, seed, facts };
        self.trace.record(at, None, TraceEvent::Violation(violation.clone()));
        self.violation.get_or_insert(violation);
    }

    /// Returns the node's position in `self.nodes`.
    fn index_of(&self, node: NodeId) -> usize {
        node.0 as usize - 1
    }
}

fn address(node: NodeId) -> String {
    format!("node-{node}:8000")
}

fn cluster_id(members: &[Member]) -> ClusterId {
    let addresses: Vec<&str> = members.iter().map(|member| member.address.as_str()).collect();
    ClusterId::of(&addresses)
}
