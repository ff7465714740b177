//! Executes [`Command`]s: crashes, partitions, and disk and clock faults.

use crate::checker::{Check, Exemption};
use crate::clock::{Clock, TRUE_RATE_PPM};
use crate::cluster::state::Cluster;
use crate::faults::{Command, DELAY_MAX, MessageAction, RATE_PPM_MAX, RATE_PPM_MIN};
use crate::network::{Endpoint, Flight, Packet};
use crate::queue::Event;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use raft_kv_consensus::{Configuration, Extensions};
use raft_kv_protocol::id::NodeId;
use raft_kv_replica::Input;
use std::collections::BTreeSet;
use std::time::Duration;

impl Cluster {
    /// Executes a command that concerns only the nodes, their disks or the network.
    pub(crate) fn execute(&mut self, command: Command) -> Check {
        self.begin_command(&command);
        self.apply(command)
    }

    /// Records a command from any source, and sometimes adds a false report of a crash.
    pub(crate) fn begin_command(&mut self, command: &Command) {
        self.trace.record(self.now, None, TraceEvent::Command(command.clone()));
        self.counters.faults += u64::from(command.is_fault());
        if self.options.reports_crashes
            && !self.is_recovering
            && self.random.chance(200_000)
            && let Some(leader) = self.leader_id()
        {
            self.coverage.sometimes.hit(Point::FalseCrashReport);
            self.report_crash(leader);
        }
    }

    /// Does the work of [`Cluster::execute`] for a command that has begun.
    pub(crate) fn apply(&mut self, command: Command) -> Check {
        match command {
            Command::Crash(node) => self.with_node(node, Self::crash),
            Command::CrashLeader => self.for_each_node(Self::is_leader, Self::crash),
            Command::CrashAll => self.for_each_node(|_, _| true, Self::crash),
            Command::Restart(node) => self.with_node(node, Self::restart),
            // Spares that have never run need an explicit `Restart`.
            Command::RestartAll => {
                self.for_each_node(|cluster, index| cluster.nodes[index].starts > 0, Self::restart)
            }
            Command::Pause(node) => self.with_node(node, Self::pause),
            Command::PauseLeader => self.for_each_node(Self::is_leader, Self::pause),
            Command::Resume(node) => self.with_node(node, Self::resume),
            Command::ResumeAll => self.for_each_node(|_, _| true, Self::resume),
            Command::Cut { from, to } => {
                self.network.cut(from, to);
                Ok(())
            }
            Command::Heal { from, to } => {
                self.heal(from, to);
                Ok(())
            }
            Command::Split(side) => {
                self.split(&side, Self::cut);
                Ok(())
            }
            Command::Rejoin(side) => {
                self.split(&side, Self::heal);
                Ok(())
            }
            Command::CutLinks(links) => {
                for (one, other) in links {
                    self.network.cut(one, other);
                    self.network.cut(other, one);
                }
                Ok(())
            }
            Command::IsolateLeader => self.for_each_node(Self::is_leader, |cluster, index| {
                cluster.split(&BTreeSet::from([cluster.nodes[index].id]), Self::cut);
                Ok(())
            }),
            Command::DeafenLeader => self.for_each_node(Self::is_leader, |cluster, index| {
                let leader = cluster.nodes[index].id;
                let others =
                    cluster.nodes.iter().map(|node| node.id).filter(|node| *node != leader);
                others.for_each(|other| cluster.network.cut(other, leader));
                Ok(())
            }),
            Command::HealAll if self.is_recovering => {
                let nodes: Vec<NodeId> = self.nodes.iter().map(|node| node.id).collect();
                let links = nodes.iter().flat_map(|from| nodes.iter().map(move |to| (*from, *to)));
                links.for_each(|(from, to)| self.heal(from, to));
                Ok(())
            }
            Command::HealAll => {
                self.network.heal_all();
                Ok(())
            }
            Command::Lose(ppm) => {
                self.network.lose(ppm);
                Ok(())
            }
            Command::Slow(by) => {
                self.network.slow_all(by);
                Ok(())
            }
            Command::SlowDisk { node, sync } => {
                self.with_node(node, |cluster, index| cluster.set_sync_latency(index, sync))
            }
            Command::FullDisk { node, is_full } => {
                self.with_node(node, |cluster, index| cluster.fill_disk(index, is_full))
            }
            // No new faults are injected after the fault phase.
            Command::ReplayMessages if self.is_recovering || self.options.network.no_duplicates => {
                Ok(())
            }
            Command::ReplayMessages => {
                for flight in self.network.replay(self.now) {
                    self.counters.messages += 1;
                    self.queue.at(flight.arrives_at, Event::Arrive(Box::new(flight)));
                }
                Ok(())
            }
            Command::FailSync(node) => self.with_node(node, |cluster, index| {
                cluster.nodes[index].sync_fails = true;
                Ok(())
            }),
            Command::Wipe(node) => self.with_node(node, Self::wipe),
            Command::Corrupt { node, kind, selector } => {
                self.with_node(node, |cluster, index| cluster.corrupt_disk(index, kind, selector))
            }
            Command::BackUp(node) => self.with_node(node, Self::back_up),
            Command::RestoreBackup(node) => self.with_node(node, Self::restore_backup),
            Command::Abandon(nodes) => {
                self.nodes.iter_mut().for_each(|node| node.abandoned |= nodes.contains(&node.id));
                Ok(())
            }
            Command::SetClock { node, rate_ppm } => {
                self.with_node(node, |cluster, index| cluster.set_clock_rate(index, rate_ppm))
            }
            Command::FireTimer(node) => self.with_node(node, Self::fire_timer),
            Command::Snapshot(node) => self.with_node(node, Self::request_snapshot),
            Command::SlowLink { from, to, by } => {
                self.network.slow(from, to, by);
                Ok(())
            }
            Command::LossyLink { from, to, ppm } => {
                self.network.lose_on(from, to, ppm);
                Ok(())
            }
            Command::Message { id, action } => {
                self.intercept(id, action);
                Ok(())
            }
            Command::Add { .. }
            | Command::Promote(_)
            | Command::Remove(_)
            | Command::Replace { .. }
            | Command::Transfer(_)
            | Command::Write { .. }
            | Command::Read { .. }
            | Command::Retry
            | Command::PreferNode(_)
            | Command::WriteIf { .. }
            | Command::Delete { .. }
            | Command::Watch { .. }
            | Command::Lock { .. }
            | Command::SendOnce { .. }
            | Command::EndFaults => unreachable!("the command concerns more than the cluster"),
        }
    }

    /// Applies `action` to the node with this ID, if it exists.
    fn with_node(&mut self, node: NodeId, action: impl FnOnce(&mut Self, usize) -> Check) -> Check {
        let index = self.nodes.iter().position(|other| other.id == node);
        index.map_or(Ok(()), |index| action(self, index))
    }

    /// Applies `action` to every node that matches `filter` before the first action runs.
    pub(crate) fn for_each_node(
        &mut self,
        filter: fn(&Self, usize) -> bool,
        action: fn(&mut Self, usize) -> Check,
    ) -> Check {
        let indexes: Vec<usize> =
            (0..self.nodes.len()).filter(|index| filter(self, *index)).collect();
        indexes.into_iter().try_for_each(|index| action(self, index))
    }

    /// Returns whether the node is the leader with the highest term. Stale leaders do not count.
    pub(crate) fn is_leader(&self, index: usize) -> bool {
        let term = |index: usize| {
            let node = &self.nodes[index];
            node.replica().filter(|_| node.is_leader()).map(|replica| replica.raft().term())
        };
        term(index).is_some() && term(index) == (0..self.nodes.len()).filter_map(term).max()
    }

    pub(crate) fn crash(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        if !node.is_up() {
            return Ok(());
        }
        let id = node.id;
        let writes = node.disk.has_writes_in_flight();
        self.idle_disk(index);
        self.coverage.on_crash(self.now, &self.nodes, id, writes);
        self.interrupt_checkpoint(index);
        let node = &mut self.nodes[index];
        node.clear_memory();
        node.disk.crash(&mut self.disk_random, &mut self.coverage.sometimes);
        let wake = node.wake.take().map(|(_, key)| key);
        let keys = [node.run.take(), wake, node.synced.take(), node.loaded.take()];
        keys.into_iter().for_each(|key| self.queue.cancel(key));
        self.counters.crashes += 1;
        self.trace.record(self.now, Some(Endpoint::Node(id)), TraceEvent::Crashed);
        for client in self.client_connections.clients_of(id) {
            self.wake_client(client);
        }
        if self.options.network.has_connections {
            self.stop_links(index);
        } else if self.options.reports_crashes {
            self.report_crash(id);
        }
        Ok(())
    }

    /// Tells most nodes that `peer` is gone. A report may overtake that peer's last messages.
    fn report_crash(&mut self, peer: NodeId) {
        for node in &self.nodes {
            if self.random.chance(800_000) {
                let delay =
                    self.random.duration(Duration::ZERO, self.options.network.delay_max * 2);
                self.queue.at(self.now + delay, Event::PeerGone(node.id, peer));
            }
        }
    }

    fn restart(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        let is_noop = node.is_up() || (node.abandoned && self.is_recovering);
        if is_noop { Ok(()) } else { self.start(index) }
    }

    fn pause(&mut self, index: usize) -> Check {
        self.idle_disk(index);
        let node = &mut self.nodes[index];
        if node.is_up() && !node.is_paused() {
            node.paused = Some(self.now);
        }
        Ok(())
    }

    fn resume(&mut self, index: usize) -> Check {
        let node = &mut self.nodes[index];
        let Some(since) = node.paused.take() else { return Ok(()) };
        node.disk.reset_idle_timer(self.now);
        self.coverage.on_resume(self.now, node, since, self.options.timing.election_timeout_min);
        // Process the inputs that arrived during the pause before the timer that expired in it.
        self.queue.cancel(node.run.take());
        self.queue.cancel(node.wake.take().map(|(_, key)| key));
        self.run(index, false)
    }

    fn cut(&mut self, from: NodeId, to: NodeId) {
        self.network.cut(from, to);
    }

    /// Heals a link. After the fault phase, the links of abandoned nodes stay as they are.
    fn heal(&mut self, from: NodeId, to: NodeId) {
        let mut abandoned = self.nodes.iter().filter(|node| node.abandoned).map(|node| node.id);
        if !self.is_recovering || !abandoned.any(|node| node == from || node == to) {
            self.network.heal(from, to);
        }
    }

    /// Applies `action` to every link between `side` and the other nodes, in both directions.
    fn split(&mut self, side: &BTreeSet<NodeId>, action: fn(&mut Self, NodeId, NodeId)) {
        let nodes = 1..=self.nodes.len() as u64;
        for from in nodes.clone().map(NodeId) {
            for to in nodes.clone().map(NodeId) {
                if side.contains(&from) != side.contains(&to) {
                    action(self, from, to);
                }
            }
        }
    }

    fn set_sync_latency(&mut self, index: usize, sync: Option<Duration>) -> Check {
        let node = &mut self.nodes[index];
        node.slow_sync = sync;
        if let Some(key) = node.synced.take() {
            self.queue.cancel(Some(key));
            let ends_at = self.now + sync.unwrap_or(self.options.disk.sync_min);
            node.synced = Some(self.queue.at(ends_at, Event::Synced(node.id)));
        }
        Ok(())
    }

    fn fill_disk(&mut self, index: usize, is_full: bool) -> Check {
        self.idle_disk(index);
        let node = &mut self.nodes[index];
        node.disk_is_full = is_full;
        let id = node.id;
        if node.is_up() { self.deliver(id, Input::DiskFull(is_full)) } else { Ok(()) }
    }

    fn set_clock_rate(&mut self, index: usize, rate_ppm: u32) -> Check {
        let rate_ppm = u64::from(rate_ppm.clamp(RATE_PPM_MIN, RATE_PPM_MAX));
        self.set_clock(index, self.nodes[index].clock.at_rate(self.now, rate_ppm))
    }

    /// Resets the node's clock to the true rate if it drifts more than the options allow.
    fn reset_clock_rate(&mut self, index: usize) -> Check {
        let clock = self.nodes[index].clock;
        if clock.rate_ppm().abs_diff(TRUE_RATE_PPM) > u64::from(self.options.clock_skew_ppm) {
            self.set_clock(index, clock.at_rate(self.now, TRUE_RATE_PPM))
        } else {
            Ok(())
        }
    }

    /// Advances the node's clock to its election deadline. The replica is not modified, so it
    /// reacts exactly as it would to a real timeout.
    fn fire_timer(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        let deadline =
            node.replica().and_then(|replica| replica.raft().inspect().election_deadline());
        match deadline.filter(|deadline| *deadline > node.time(self.now)) {
            Some(deadline) => self.set_clock(index, node.clock.restarted(self.now, deadline)),
            None => Ok(()),
        }
    }

    fn set_clock(&mut self, index: usize, clock: Clock) -> Check {
        self.checker.set_clock_skew(None);
        let node = &mut self.nodes[index];
        node.clock = clock;
        // The pending timer was computed from the old clock.
        self.queue.cancel(node.wake.take().map(|(_, key)| key));
        self.schedule_timer(index);
        Ok(())
    }

    fn request_snapshot(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        if node.is_up() { self.deliver(node.id, Input::Snapshot) } else { Ok(()) }
    }

    /// Applies `action` to the message with this ID, if it is in flight or held.
    pub(super) fn intercept(&mut self, id: u64, action: MessageAction) {
        let flight = self.queue.take_flight(id).or_else(|| self.network.take_held(id));
        let Some(mut flight) = flight else { return };
        flight.checkpoint(self.now);
        match action {
            // No new faults are injected after the fault phase.
            MessageAction::Drop
            | MessageAction::Hold
            | MessageAction::Delay(_)
            | MessageAction::Duplicate
                if self.is_recovering => {}
            MessageAction::Duplicate if self.options.network.no_duplicates => {}
            MessageAction::Drop => flight.lost = true,
            MessageAction::Hold => return self.network.hold(*flight),
            MessageAction::Delay(by) => flight.arrives_at = flight.arrives_at + by.min(DELAY_MAX),
            MessageAction::Duplicate => self.duplicate(&flight),
            MessageAction::Release => flight.held = false,
            MessageAction::Deliver => (flight.arrives_at, flight.lost) = (self.now, false),
        }
        if flight.held && matches!(action, MessageAction::Delay(_) | MessageAction::Duplicate) {
            self.network.hold(*flight);
        } else {
            self.schedule_arrival(flight);
        }
    }

    fn release_held_messages(&mut self) {
        let held: Vec<u64> = self.network.held().map(|flight| flight.id).collect();
        held.into_iter().for_each(|id| self.intercept(id, MessageAction::Release));
    }

    fn duplicate(&mut self, flight: &Flight) {
        if matches!(flight.packet, Packet::Peer(_)) {
            let copy = self.network.duplicate(self.now, flight);
            self.counters.messages += 1;
            self.schedule_arrival(copy);
        }
    }

    fn schedule_arrival(&mut self, mut flight: Box<Flight>) {
        flight.held = false;
        self.queue.at(flight.arrives_at, Event::Arrive(flight));
    }

    /// Makes the nodes marked as abandoned fail permanently. The marks are cleared instead if the
    /// other nodes are not a healthy quorum, or if a pending membership change might need them.
    fn abandon(&mut self) -> Check {
        let abandoned = |node: NodeId| self.nodes[node.0 as usize - 1].abandoned;
        let enough =
            !self.atlas().is_change_pending() && self.atlas().has_intact_quorum(&abandoned);
        self.nodes.iter_mut().for_each(|node| node.abandoned &= enough);
        self.for_each_node(|cluster, index| cluster.nodes[index].abandoned, Self::fail_permanently)
    }

    /// Fails a node permanently in a random way: it is down, cannot receive, cannot send, or is
    /// connected to only one neighbour. The rest of the cluster must recover without it.
    fn fail_permanently(&mut self, index: usize) -> Check {
        let modes = [(false, false), (false, true), (true, false), (true, true)];
        let (can_receive, can_send) = self.random.pick(&modes);
        let others = self.nodes.iter().filter(|node| !node.abandoned).map(|node| node.id);
        let others: Vec<NodeId> = others.collect();
        let (id, neighbour) = (self.nodes[index].id, self.random.pick(&others));
        // If these two nodes are a quorum, they could elect a leader that the others cannot reach.
        let are_enough =
            |now: &Configuration| now.has_quorum(|voter| [id, neighbour].contains(&voter));
        let may_lead = can_receive && can_send && self.checker.configurations().any(are_enough);
        if !self.nodes[index].is_up()
            || (!can_receive && !can_send)
            || may_lead
            || !self.tolerates_partial_failure()
        {
            return self.crash(index);
        }
        for other in self.nodes.iter().map(|node| node.id).filter(|other| *other != id) {
            let is_unreachable = can_receive && can_send && other != neighbour;
            if !can_receive || is_unreachable {
                self.network.cut(other, id);
            }
            if !can_send || is_unreachable {
                self.network.cut(id, other);
            }
        }
        Ok(())
    }

    /// Whether the cluster must stay available beside a node that runs but is partly connected.
    pub(crate) fn tolerates_partial_failure(&self) -> bool {
        let lacks_extension = self.options.extensions != Extensions::default();
        !Exemption::PartialFailureWithoutExtensions.applies_if(lacks_extension)
    }

    /// Heals all faults.
    pub(crate) fn heal_faults(&mut self) -> Check {
        self.network.end_faults();
        self.connections.blocked.clear();
        self.connections.bytes_per_heartbeat = None;
        self.abandon()?;
        self.for_each_node(|_, _| true, |cluster, index| cluster.set_sync_latency(index, None))?;
        self.for_each_node(|_, _| true, |cluster, index| cluster.fill_disk(index, false))?;
        self.nodes.iter_mut().for_each(|node| node.sync_fails = false);
        self.for_each_node(|_, _| true, Self::reset_clock_rate)?;
        self.release_held_messages();
        // Corruption heals now, but a node opens its value files only when it starts.
        self.nodes.iter_mut().for_each(|node| node.disk.bad_bytes.clear());
        self.for_each_node(Self::lacks_value_file, Self::crash)?;
        self.for_each_node(|cluster, index| !cluster.nodes[index].abandoned, Self::restart)?;
        self.for_each_node(|_, _| true, Self::resume)
    }
}
