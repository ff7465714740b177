//! What commands do.

use crate::checker::Check;
use crate::cluster::Sim;
use crate::faults::Command;
use crate::linearizability::Call;
use crate::network::Place;
use crate::queue::Event;
use crate::trace::TraceEvent;
use raft_core::bytes::Bytes;
use raft_core::id::NodeId;
use raft_core::kv::command::Condition;
use raft_core::raft::membership::Configuration;
use raft_core::replica::Input;
use std::collections::BTreeSet;
use std::time::Duration;

impl Sim {
    pub(super) fn carry_out(&mut self, command: Command) -> Check {
        self.trace.record(self.now, None, TraceEvent::Command(command.clone()));
        self.counters.faults += u64::from(command.is_fault());
        match command {
            Command::Crash(node) => self.with(node, Self::crash),
            Command::CrashLeader => self.each(Self::is_leader, Self::crash),
            Command::CrashAll => self.each(|_, _| true, Self::crash),
            Command::Restart(node) => self.with(node, Self::restart),
            // One that has never been started waits for a command of its own.
            Command::RestartAll => {
                self.each(|sim, place| sim.nodes[place].starts > 0, Self::restart)
            }
            Command::Pause(node) => self.with(node, Self::pause),
            Command::PauseLeader => self.each(Self::is_leader, Self::pause),
            Command::Resume(node) => self.with(node, Self::resume),
            Command::ResumeAll => self.each(|_, _| true, Self::resume),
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
            Command::IsolateLeader => self.each(Self::is_leader, |sim, place| {
                sim.split(&BTreeSet::from([sim.nodes[place].id]), Self::cut);
                Ok(())
            }),
            Command::DeafenLeader => self.each(Self::is_leader, |sim, place| {
                let leader = sim.nodes[place].id;
                let others = sim.nodes.iter().map(|node| node.id).filter(|node| *node != leader);
                others.for_each(|other| sim.network.cut(other, leader));
                Ok(())
            }),
            Command::HealAll if self.ending => {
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
                self.with(node, |sim, place| sim.set_disk(place, sync))
            }
            Command::FullDisk { node, is_full } => {
                self.with(node, |sim, place| sim.fill_disk(place, is_full))
            }
            // From the end of all faults on nothing goes wrong any more.
            Command::ReplayMessages if self.ending || self.options.network.carries_once => Ok(()),
            Command::ReplayMessages => {
                self.workload.may_be_doubled();
                for flight in self.network.replay(self.now) {
                    self.counters.messages += 1;
                    self.queue.at(flight.arrives_at, Event::Arrive(Box::new(flight)));
                }
                Ok(())
            }
            Command::FailSync(node) => self.with(node, |sim, place| {
                sim.nodes[place].sync_fails = true;
                Ok(())
            }),
            Command::Wipe(node) => self.with(node, Self::wipe),
            Command::Damage { node, damage, place: at } => {
                self.with(node, |sim, place| sim.damage(place, damage, at))
            }
            Command::Copy(node) => self.with(node, Self::copy),
            Command::PutBack(node) => self.with(node, Self::put_back),
            Command::Add { .. }
            | Command::Promote(_)
            | Command::Remove(_)
            | Command::Replace { .. }
            | Command::Transfer(_) => self.ask_leader(command),
            Command::Abandon(nodes) => {
                self.nodes.iter_mut().for_each(|node| node.abandoned |= nodes.contains(&node.id));
                Ok(())
            }
            Command::Write { key, value } => {
                self.script(key, Call::Set { value, condition: Condition::Any });
                Ok(())
            }
            Command::Read { key } => {
                self.script(key, Call::Get);
                Ok(())
            }
            Command::AskFirst(node) => {
                self.workload.ask_first(node);
                Ok(())
            }
            Command::WriteIf { key, value, condition } => {
                self.script(key, Call::Set { value, condition });
                Ok(())
            }
            Command::Delete { key } => {
                self.script(key, Call::Delete { condition: Condition::Any });
                Ok(())
            }
            Command::SetClock { node, rate_ppm } => {
                self.with(node, |sim, place| sim.set_rate(place, rate_ppm))
            }
            Command::FireTimer(node) => self.with(node, Self::fire_timer),
            Command::Snapshot(node) => self.with(node, Self::ask_for_snapshot),
            Command::SlowLink { from, to, by } => {
                self.network.slow(from, to, by);
                Ok(())
            }
            Command::LossyLink { from, to, ppm } => {
                self.network.lose_on(from, to, ppm);
                Ok(())
            }
            Command::Message { id, fate } => {
                self.decide(id, fate);
                Ok(())
            }
            Command::EndFaults => self.end_faults(),
        }
    }

    /// Does `what` to the node of this name, if there is one.
    fn with(&mut self, node: NodeId, what: impl FnOnce(&mut Self, usize) -> Check) -> Check {
        let place = self.nodes.iter().position(|other| other.id == node);
        place.map_or(Ok(()), |place| what(self, place))
    }

    /// Does `what` to every node for which `which` holds now.
    fn each(
        &mut self,
        which: fn(&Self, usize) -> bool,
        what: fn(&mut Self, usize) -> Check,
    ) -> Check {
        let places: Vec<usize> =
            (0..self.nodes.len()).filter(|place| which(self, *place)).collect();
        places.into_iter().try_for_each(|place| what(self, place))
    }

    /// The leader: of several that think so, the one of the latest term.
    pub(super) fn is_leader(&self, place: usize) -> bool {
        let term = |place: usize| {
            let node = &self.nodes[place];
            node.replica().filter(|_| node.leads()).map(|replica| replica.raft().term())
        };
        term(place).is_some() && term(place) == (0..self.nodes.len()).filter_map(term).max()
    }

    pub(super) fn crash(&mut self, place: usize) -> Check {
        let node = &self.nodes[place];
        if !node.is_up() {
            return Ok(());
        }
        let id = node.id;
        let writes = node.disk.has_writes_under_way();
        self.rest(place);
        self.watch.crashes(self.now, &self.nodes, id, writes);
        let node = &mut self.nodes[place];
        node.forget();
        node.disk.crash(&mut self.disk_random);
        let wake = node.wake.take().map(|(_, key)| key);
        let keys = [node.run.take(), wake, node.synced.take(), node.loaded.take()];
        keys.into_iter().for_each(|key| self.queue.cancel(key));
        self.counters.crashes += 1;
        self.trace.record(self.now, Some(Place::Node(id)), TraceEvent::Crashed);
        for client in self.workload.hung_up(id) {
            self.client_at(client, self.now);
        }
        Ok(())
    }

    fn restart(&mut self, place: usize) -> Check {
        let node = &self.nodes[place];
        let stays = node.is_up() || (node.abandoned && self.ending);
        if stays { Ok(()) } else { self.start(place) }
    }

    fn pause(&mut self, place: usize) -> Check {
        self.rest(place);
        let node = &mut self.nodes[place];
        if node.is_up() && !node.is_paused() {
            node.paused = Some(self.now);
        }
        Ok(())
    }

    fn resume(&mut self, place: usize) -> Check {
        let node = &mut self.nodes[place];
        let Some(since) = node.paused.take() else { return Ok(()) };
        node.disk.did_not_rest(self.now);
        self.watch.resumes(self.now, node, since, self.options.timing.election_timeout_min);
        // What arrived meanwhile comes before the deadline that passed meanwhile.
        self.queue.cancel(node.run.take());
        self.queue.cancel(node.wake.take().map(|(_, key)| key));
        self.run(place, false)
    }

    fn cut(&mut self, from: NodeId, to: NodeId) {
        self.network.cut(from, to);
    }

    /// From the end of all faults on some links are cut that nobody mends any more.
    fn heal(&mut self, from: NodeId, to: NodeId) {
        let mut left_alone = self.nodes.iter().filter(|node| node.abandoned).map(|node| node.id);
        if !self.ending || !left_alone.any(|node| node == from || node == to) {
            self.network.heal(from, to);
        }
    }

    /// Does this to every link between these nodes and the others, in each direction.
    fn split(&mut self, side: &BTreeSet<NodeId>, act: fn(&mut Self, NodeId, NodeId)) {
        let nodes = 1..=self.nodes.len() as u64;
        for from in nodes.clone().map(NodeId) {
            for to in nodes.clone().map(NodeId) {
                if side.contains(&from) != side.contains(&to) {
                    act(self, from, to);
                }
            }
        }
    }

    fn set_disk(&mut self, place: usize, sync: Option<Duration>) -> Check {
        let node = &mut self.nodes[place];
        node.slow_sync = sync;
        if let Some(key) = node.synced.take() {
            self.queue.cancel(Some(key));
            let ends_at = self.now + sync.unwrap_or(self.options.disk.sync_min);
            node.synced = Some(self.queue.at(ends_at, Event::Synced(node.id)));
        }
        Ok(())
    }

    fn fill_disk(&mut self, place: usize, is_full: bool) -> Check {
        self.rest(place);
        let node = &mut self.nodes[place];
        node.disk_is_full = is_full;
        let id = node.id;
        if node.is_up() { self.deliver(id, Input::DiskFull(is_full)) } else { Ok(()) }
    }

    /// Nodes are left as they are for ever, if enough others are well, and no change is asked that may need them.
    fn abandon(&mut self) -> Check {
        let abandoned = |node: NodeId| self.nodes[node.0 as usize - 1].abandoned;
        let enough = !self.is_change_asked() && self.has_well_quorum(&abandoned);
        self.nodes.iter_mut().for_each(|node| node.abandoned &= enough);
        self.each(|sim, place| sim.nodes[place].abandoned, Self::leave_alone)
    }

    /// Nobody looks after this node any more: it is down, or hears nobody, or is heard by nobody, or has one neighbour left.
    /// The others must do without it all the same.
    fn leave_alone(&mut self, place: usize) -> Check {
        let ways = [(false, false), (false, true), (true, false), (true, true)];
        let (hears, is_heard) = self.random.pick(&ways);
        let others = self.nodes.iter().filter(|node| !node.abandoned).map(|node| node.id);
        let others: Vec<NodeId> = others.collect();
        let (id, neighbour) = (self.nodes[place].id, self.random.pick(&others));
        // Where these two are enough they may go on without the others, who cannot hear their leader then.
        let are_enough =
            |now: &Configuration| now.has_quorum(|voter| [id, neighbour].contains(&voter));
        let may_lead = hears && is_heard && self.checker.configurations().any(are_enough);
        if !self.nodes[place].is_up() || (!hears && !is_heard) || may_lead {
            return self.crash(place);
        }
        for other in self.nodes.iter().map(|node| node.id).filter(|other| *other != id) {
            let is_far = hears && is_heard && other != neighbour;
            if !hears || is_far {
                self.network.cut(other, id);
            }
            if !is_heard || is_far {
                self.network.cut(id, other);
            }
        }
        Ok(())
    }

    pub(super) fn script(&mut self, key: Bytes, call: Call) {
        let idle = self.workload.is_idle();
        self.workload.script(key, call);
        if idle {
            self.client_at(0, self.now);
        }
    }

    /// Heals everything. A run with faults then has to prove itself well.
    fn end_faults(&mut self) -> Check {
        self.network.calm();
        self.abandon()?;
        self.each(|_, _| true, |sim, place| sim.set_disk(place, None))?;
        self.each(|_, _| true, |sim, place| sim.fill_disk(place, false))?;
        self.nodes.iter_mut().for_each(|node| node.sync_fails = false);
        self.each(|_, _| true, Self::mend_clock)?;
        self.release_all();
        self.each(|sim, place| !sim.nodes[place].abandoned, Self::restart)?;
        self.each(|_, _| true, Self::resume)?;
        if self.options.faults.is_some() && !self.ending {
            self.ending = true;
            self.await_verdict();
            self.workload.end();
            for key in self.workload.keys().collect::<Vec<_>>() {
                let value = Bytes::from("after all");
                self.script(key.clone(), Call::Set { value, condition: Condition::Any });
                self.script(key, Call::Get);
            }
        }
        Ok(())
    }
}
