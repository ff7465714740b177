//! The simulator's event loop. It gives each event to the cluster or to a phase, and decides which
//! phase runs.

#[cfg(test)]
mod tests;

use crate::checker::{Check, Exemption, Violation};
use crate::cluster::{Arrival, Cluster, Counters, ReportRecorder};
use crate::faults::{self, Command};
use crate::harm::Harm;
use crate::linearizability::Operation;
use crate::linearizability::certificate::Effect;
use crate::network::{Endpoint, Flight};
use crate::node::Node;
use crate::options::Options;
use crate::phases::clients::Clients;
use crate::phases::final_checks::{check_final_state, check_history};
use crate::phases::fuzz_client::Fuzzer;
use crate::phases::link_phase::LinkPhase;
use crate::phases::liveness::{Recovery, has_recovered};
use crate::phases::operator::Operator;
use crate::phases::repair_drill::RepairDrill;
use crate::phases::sick_node::SickPhase;
use crate::phases::space_drill::SpaceDrill;
use crate::phases::stability::{Stability, Verdict};
use crate::phases::storage_events::{on_storage_event, schedule_storage_event};
use crate::phases::upgrade::continue_upgrade;
use crate::phases::what_if::{WhatIf, stall};
use crate::queue::Event;
use crate::sometimes::{Point, Sometimes};
use crate::trace::Trace;
use crate::workload::PendingOperation;
use crate::workload::lock_client::{LockClient, LockClientId};
use crate::workload::scripted_request::ScriptedRequest;
use crate::workload::scripted_watcher::ScriptedWatcher;
use raft_kv_consensus::internal::ChunkedVec;
use raft_kv_consensus::internal::injected::Bug;
#[cfg(injected_bugs)]
use raft_kv_consensus::internal::injected::inject;
use raft_kv_protocol::error::ConfChangeError;
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_kv_protocol::telemetry::StatusReport;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// A simulated cluster. A clone continues exactly as the original would.
#[derive(Clone, Debug)]
pub struct Sim {
    cluster: Cluster,
    clients: Clients,
    operator: Operator,
    fuzzer: Option<Fuzzer>,
    recovery: Recovery,
    repair_drill: RepairDrill,
    space_drill: SpaceDrill,
    stability: Stability,
    sick_phase: Option<SickPhase>,
    link_phase: Option<LinkPhase>,
    /// In what-if mode, for a liveness bug: a cluster with correct code that receives the same
    /// commands. It distinguishes a stall caused by the bug from one that the faults would cause
    /// anyway.
    control: Option<(Bug, Box<Self>)>,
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
        let mut cluster = Cluster::new(options);
        cluster.bootstrap();
        let clients = Clients::new(&cluster.options);
        clients.start(&mut cluster);
        let mut has_end = false;
        for (time, command) in commands {
            has_end |= matches!(command, Command::EndFaults);
            cluster.queue.at(time, Event::Command(Box::new(command)));
        }
        // A run with faults must terminate, even if shrinking removed `EndFaults` from its plan.
        if let Some(faults) = cluster.options.faults.as_ref().filter(|_| !has_end) {
            let end = Instant(0) + faults.phase_duration;
            cluster.queue.at(end, Event::Command(Box::new(Command::EndFaults)));
        }
        let fuzzer = Fuzzer::start(&mut cluster);
        if cluster.options.has_upgrade {
            cluster.queue.at(cluster.now, Event::Upgrade);
        }
        let mut operator = Operator::new(cluster.options.seed, clients.workload.operator());
        operator.schedule_change(&mut cluster);
        schedule_storage_event(&mut cluster);
        Self {
            cluster,
            clients,
            operator,
            fuzzer,
            recovery: Recovery::default(),
            repair_drill: RepairDrill::NotStarted,
            space_drill: SpaceDrill::NotStarted,
            stability: Stability::default(),
            sick_phase: None,
            link_phase: None,
            control: None,
        }
    }

    /// Returns the run's options.
    pub fn options(&self) -> &Options {
        &self.cluster.options
    }

    /// Returns the current simulated time.
    pub fn now(&self) -> Instant {
        self.cluster.now
    }

    /// Returns the time of the next event, or `None` if the run is over.
    pub fn next_event_at(&self) -> Option<Instant> {
        if self.cluster.is_over { None } else { self.cluster.queue.next_at() }
    }

    /// Processes the next event. Returns `false`, and does nothing, if the run is over: a property
    /// was violated, or the cluster recovered from all faults.
    pub fn step(&mut self) -> bool {
        if self.cluster.is_over {
            return false;
        }
        let Some(event) = self.cluster.next_event() else { return false };
        let check = (self.handle_event(event))
            .and_then(|()| self.clients.follow_one_shots(&mut self.cluster))
            .and_then(|()| self.check_for_recovery());
        self.cluster.finish_event(check);
        self.advance_control(None);
        if let Some((_, control)) = &self.control
            && let Some(harm) =
                stall(&self.cluster, &self.clients.workload, &control.clients.workload)
        {
            self.cluster.end_with_harm(harm);
        }
        true
    }

    /// Processes all events up to and including `time`, then advances the clock to `time`.
    pub fn run_until(&mut self, time: Instant) {
        while self.next_event_at().is_some_and(|at| at <= time) {
            self.step();
        }
        self.cluster.idle_until(time);
    }

    /// Executes a command immediately. Does nothing if the run is over.
    pub fn command(&mut self, command: Command) {
        if !self.cluster.is_over {
            self.advance_control(Some(&command));
            let check = (self.execute(command))
                .and_then(|()| self.clients.follow_one_shots(&mut self.cluster));
            self.cluster.finish_event(check);
        }
    }

    /// Returns all nodes, including spares, ordered by ID.
    pub fn nodes(&self) -> impl Iterator<Item = &Node> {
        self.cluster.nodes.iter()
    }

    /// Returns the message that the next event delivers, if any.
    pub fn next_flight(&self) -> Option<&Flight> {
        if self.cluster.is_over { None } else { self.cluster.queue.next_flight() }
    }

    /// Returns the in-flight messages in arrival order, followed by the held messages.
    pub fn flights(&self) -> impl Iterator<Item = &Flight> {
        self.cluster.flights()
    }

    /// Returns whether the link is cut in this direction.
    pub fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cluster.is_cut(from, to)
    }

    /// Returns the extra delay and the loss rate (per million) that commands have set for the link
    /// in this direction.
    pub fn link_degradation(&self, from: NodeId, to: NodeId) -> (Duration, u32) {
        self.cluster.network.link_degradation(Endpoint::Node(from), Endpoint::Node(to))
    }

    /// Returns the extra delay and the loss rate (per million) that commands have set for all
    /// links.
    pub fn network_degradation(&self) -> (Duration, u32) {
        self.cluster.network.degradation()
    }

    /// Sets whether events are retained for [`Sim::trace`]. Off by default.
    pub fn keep_trace(&mut self, keep: bool) {
        self.cluster.trace.keep(keep);
    }

    /// Returns the run's trace.
    pub fn trace(&self) -> &Trace {
        &self.cluster.trace
    }

    /// Returns the trace mutably, so that the caller can drain it.
    pub fn trace_mut(&mut self) -> &mut Trace {
        &mut self.cluster.trace
    }

    /// Returns a hash of the whole trace so far.
    pub fn trace_hash(&self) -> u64 {
        self.cluster.trace.hash()
    }

    /// Returns the node whose outgoing connections are all slow until the faults end, if any.
    pub fn slow_uplink(&self) -> Option<NodeId> {
        self.cluster
            .connections
            .slow_uplink
            .filter(|_| self.cluster.options.network.has_connections)
            .map(|(node, _)| node)
    }

    /// Returns the run's statistics.
    pub fn counters(&self) -> &Counters {
        &self.cluster.counters
    }

    /// Returns how often the run has reached each coverage point.
    pub fn sometimes(&self) -> &Sometimes {
        &self.cluster.coverage.sometimes
    }

    /// Returns whether a violation, or in what-if mode its harm, has ended the run.
    pub fn has_failed(&self) -> bool {
        self.cluster.is_over && self.cluster.violation.is_some()
    }

    /// Returns the first violation, if any. It ends the run, unless [`Sim::continue_until_harm`]
    /// was called.
    pub fn violation(&self) -> Option<&Violation> {
        self.cluster.violation.as_ref()
    }

    /// Returns all client operations in invocation order.
    pub fn history(&self) -> &ChunkedVec<Operation> {
        self.clients.workload.history()
    }

    /// Returns the requests that commands have made, oldest first.
    pub fn scripted_requests(&self) -> &ChunkedVec<ScriptedRequest> {
        &self.clients.workload.requests
    }

    /// Returns the scripted client's current operation, if any.
    pub fn pending_operation(&self) -> Option<PendingOperation> {
        self.clients.workload.pending_operation(self.cluster.attempts.get(&0).copied())
    }

    /// Returns the current operations of the scripted client and of the one-shot clients.
    pub fn pending_operations(&self) -> impl Iterator<Item = PendingOperation> {
        let one_shots = self.clients.one_shots.pending_operations(&self.cluster.attempts);
        self.pending_operation().into_iter().chain(one_shots)
    }

    /// Returns whether a client still waits for the operation at this position in the history.
    pub fn is_in_flight(&self, operation: usize) -> bool {
        self.clients.workload.operations_in_flight().any(|other| other == operation)
            || self.pending_operations().any(|pending| pending.operation == operation)
    }

    /// Returns the node that the scripted client tries first, if one was set.
    pub fn preferred_node(&self) -> Option<NodeId> {
        self.clients.workload.preferred_node()
    }

    /// Returns why the last membership change or leadership transfer was rejected, if it was.
    pub fn last_rejection(&self) -> Option<&ConfChangeError> {
        self.operator.last_rejection.as_ref()
    }

    /// Returns the term of the entry committed at `index`, even if no node currently knows of it.
    pub fn committed_term(&self, index: Index) -> Option<Term> {
        self.cluster.checker.committed_term(index)
    }

    /// Returns every set and delete that changed its key, in log order.
    pub fn effects(&self) -> &ChunkedVec<Effect> {
        self.cluster.checker.effects()
    }

    /// Returns the scripted watcher. It is idle until a command addresses it, like the lock
    /// clients, and the checker verifies their responses like those of any other client.
    pub fn watcher(&self) -> &ScriptedWatcher {
        &self.clients.watcher
    }

    /// Returns a lock client.
    pub fn lock_client(&self, id: LockClientId) -> &LockClient {
        &self.clients.lock_clients[id as usize]
    }

    /// Returns whether [`Command::Wipe`] would take effect on this node. It is ignored if too few
    /// other nodes still have the data.
    pub fn may_wipe(&self, node: NodeId) -> bool {
        self.cluster.may_wipe(node)
    }

    /// Starts recording status reports. They accumulate until [`Sim::take_reports`] is called.
    pub fn record_reports(&mut self) {
        self.cluster.recorder = Some(ReportRecorder::new(self.cluster.nodes.len()));
    }

    /// Returns the status reports recorded since the last call, in time order. All timestamps are
    /// in true simulated time, not in the nodes' own clocks.
    pub fn take_reports(&mut self) -> Vec<StatusReport> {
        self.cluster.recorder.as_mut().map(ReportRecorder::take).unwrap_or_default()
    }

    /// Makes the run continue after its first violation, until there is [`Sim::harm`]. Call this on
    /// a new [playground](crate::Options::playground), and inject `bug` whenever it runs.
    ///
    /// The invariant checker stops at the first violation, because its model no longer describes
    /// the cluster. [`Sim::committed_term`] and [`Sim::effects`] then stop growing.
    pub fn continue_until_harm(&mut self, bug: Bug) {
        // Only this bug costs availability without causing a wrong response.
        self.control = (bug == Bug::PromotesAtOnce).then(|| {
            let mut control = Box::new(self.clone());
            control.cluster.trace.turn_off();
            (bug, control)
        });
        self.cluster.tolerates_violations = true;
        self.clients.what_if = Some(WhatIf::default());
    }

    /// Returns the harm that ended a run in what-if mode, if any.
    pub fn harm(&self) -> Option<&Harm> {
        self.cluster.harm.as_ref()
    }

    fn handle_event(&mut self, event: Event) -> Check {
        let cluster = &mut self.cluster;
        match event {
            Event::Arrive(flight) => self.arrive(*flight),
            Event::Run(id) => cluster.on_run(id),
            Event::Wake(id) => cluster.on_wake(id),
            Event::WakeLinks(id) => cluster.wake_links(cluster.index_of(id)),
            Event::Readable(socket) => cluster.read_socket(socket),
            Event::Synced(id) => cluster.finish_sync(cluster.index_of(id)),
            Event::Loaded(id) => cluster.on_loaded(id),
            Event::Release(id, ticket) => cluster.on_release(id, ticket),
            Event::PeerGone(id, peer) => cluster.on_peer_gone(id, peer),
            Event::Read(id, start, shares) => cluster.free_memory(id, start, shares),
            Event::JobDone(id, start, job) => cluster.on_job_done(id, start, job),
            Event::CheckpointWritten(id) => cluster.on_checkpoint_written(id),
            Event::CloneReport(id, start, input) => cluster.on_clone_report(id, start, *input),
            Event::Fetched(id, start, fetch) => cluster.finish_fetch(id, start, *fetch),
            Event::Storage => on_storage_event(cluster),
            Event::SpaceDrill => {
                if self.space_drill.step(cluster)? {
                    self.recovery.restart(cluster);
                }
                Ok(())
            }
            Event::Client(client) => self.clients.poll(cluster, client),
            // A late repair from the fault plan must not cure the sick node.
            Event::Command(_) if self.sick_phase.is_some() || self.link_phase.is_some() => Ok(()),
            Event::Command(command) => self.execute(*command),
            Event::FuzzClient => self.fuzzer.as_mut().map_or(Ok(()), |it| it.wake(cluster)),
            Event::ChangeMembers | Event::FollowUp(..) if cluster.is_recovering => Ok(()),
            Event::ChangeMembers => {
                self.operator.schedule_change(cluster);
                self.operator.change_members(cluster)
            }
            Event::Upgrade => continue_upgrade(cluster, &mut self.operator),
            Event::FollowUp(kind, node) => self.follow_up(kind, node),
            Event::LivenessCheck => self.check_liveness(),
        }
    }

    fn arrive(&mut self, flight: Flight) -> Check {
        let Self { cluster, clients, operator, .. } = self;
        let is_unwanted = operator.withdraws(cluster, &flight);
        match cluster.arrive(flight, is_unwanted)? {
            Some(Arrival::Response(client, _, response)) if client == operator.client => {
                operator.handle_response(cluster, &response);
            }
            Some(Arrival::Response(_, ticket, response)) => {
                clients.receive(cluster, ticket, response)?;
            }
            Some(Arrival::Reset(client)) => clients.on_reset(cluster, client),
            None => {}
        }
        Ok(())
    }

    fn execute(&mut self, command: Command) -> Check {
        let Self { cluster, clients, operator, .. } = self;
        cluster.begin_command(&command);
        match command {
            Command::Add { .. }
            | Command::Promote(_)
            | Command::Remove(_)
            | Command::Replace { .. }
            | Command::Transfer(_) => operator.send_request(cluster, command)?,
            Command::SendOnce { place, key, call } => clients.send_once(cluster, place, key, call),
            Command::Retry => clients.retry(cluster),
            Command::PreferNode(node) => clients.workload.prefer_node(node),
            Command::Watch { key, node } => clients.watch(cluster, key, node)?,
            Command::Lock { client, action } => clients.lock(cluster, client, action)?,
            Command::EndFaults => self.end_faults()?,
            command => match command.as_request() {
                Some((key, call)) => clients.script(cluster, key, call),
                None => cluster.apply(command)?,
            },
        }
        Ok(())
    }

    /// Lets the clients and the operator rely, at `node`, on an acknowledgement of this `kind`.
    fn follow_up(&mut self, kind: Point, node: NodeId) -> Check {
        self.cluster.send_follow_ups(node)?;
        match kind {
            Point::FaultAfterChange => self.operator.change_members(&mut self.cluster),
            Point::FaultAfterWatchEvent
            | Point::FaultAfterCompaction
            | Point::FaultAfterLossOfAccess
            | Point::FaultAfterAuthChange => self.clients.move_watcher(&mut self.cluster, node),
            _ => Ok(()),
        }
    }

    /// Heals all faults. In a run with a fault plan, the cluster must then converge and serve a
    /// final write and read of every key.
    fn end_faults(&mut self) -> Check {
        let cluster = &mut self.cluster;
        cluster.heal_faults()?;
        if cluster.options.faults.is_some() && !cluster.is_recovering {
            cluster.is_recovering = true;
            cluster.connections.slow_uplink = None;
            self.recovery.begin_period(cluster);
            self.clients.script_final_operations(cluster);
        }
        Ok(())
    }

    /// Starts the next drill, or else the stability phase, once the cluster has recovered.
    fn check_for_recovery(&mut self) -> Check {
        let cluster = &mut self.cluster;
        let awaits_recovery = cluster.is_recovering && !self.stability.has_begun();
        if !awaits_recovery || !has_recovered(cluster, &self.clients, self.repair_drill) {
            return Ok(());
        }
        if let Some(deadline) = self.repair_drill.begin(cluster)? {
            self.recovery.deadline = deadline;
        } else if !self.space_drill.holds(cluster)? {
            self.stability.begin(cluster, &self.clients.workload)?;
        }
        Ok(())
    }

    /// Runs at the end of a recovery period or of the stability phase, and in the later phases.
    fn check_liveness(&mut self) -> Check {
        let Self { cluster, clients, operator, .. } = self;
        if let Some(phase) = &mut self.sick_phase {
            return phase.check(cluster, clients, operator);
        }
        if let Some(phase) = &mut self.link_phase {
            return phase.check(cluster);
        }
        let has_halted = cluster.atlas().allows_quorum_loss() && cluster.has_halted();
        if Exemption::HaltAfterQuorumLoss.applies_if(has_halted) {
            cluster.counters.halts += 1;
            cluster.is_over = true;
            return check_history(cluster, &clients.workload);
        }
        if self.stability.has_begun() {
            self.check_stability()
        } else if self.space_drill.is_running() {
            Ok(())
        } else {
            self.recovery.check(cluster, clients, self.repair_drill)
        }
    }

    /// Continues with the sick-node phase or the link phase once the cluster has stayed stable.
    fn check_stability(&mut self) -> Check {
        let Self { cluster, clients, operator, .. } = self;
        match self.stability.check(cluster)? {
            Verdict::Pending => Ok(()),
            Verdict::Disturbed => {
                self.recovery.begin_period(cluster);
                self.check_for_recovery()
            }
            Verdict::Stable => {
                check_final_state(cluster, &clients.workload)?;
                self.sick_phase = SickPhase::begin(cluster, clients, operator)?;
                if self.sick_phase.is_none() {
                    self.link_phase = LinkPhase::begin(cluster, operator.client)?;
                }
                Ok(())
            }
        }
    }

    /// Advances the control cluster to the current time, then executes `command` on it.
    fn advance_control(&mut self, command: Option<&Command>) {
        let Some((bug, control)) = &mut self.control else { return };
        inject(None);
        control.run_until(self.cluster.now);
        if let Some(command) = command {
            control.command(command.clone());
        }
        inject(Some(*bug));
    }
}

/// This build has no bugs to switch on or off.
#[cfg(not(injected_bugs))]
fn inject(_: Option<Bug>) {}
