//! The simulated node driver: starts replicas, feeds them inputs and executes their effects.

use crate::checker::{Broken, Check, Property, View, check_answered, check_foreign_leader, ensure};
use crate::cluster::Sim;
use crate::network::{Cargo, Place};
use crate::queue::Event;
use crate::random::mix;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use raft_core::config::Config;
use raft_core::id::{NodeId, Process};
use raft_core::raft::event::Event as RaftEvent;
use raft_core::replica::{Effects, Input, Replica};
use raft_core::time::Instant;
use std::time::Duration;

impl Sim {
    /// Starts a node from its disk, as the native node does: it reads the data directory, probes
    /// its peers, and becomes a new incarnation if the directory is corrupt or stale.
    pub(super) fn start(&mut self, index: usize) -> Check {
        let node = &self.nodes[index];
        let found = match node.disk.look() {
            Err(error) if node.disk.is_damaged() => {
                self.coverage.sometimes.hit(Point::DamageFound);
                return self.start_new_incarnation(index, &error);
            }
            Err(error) => {
                let facts = format!("after a crash, node {} cannot start: {error}", node.id);
                return Err(Broken { property: Property::Recovery, facts });
            }
            Ok(_) if self.atlas().is_stale_start_detected(index, node.disk.starts() + 1) => {
                return self.start_new_incarnation(index, Process::OLDER_COPY);
            }
            Ok(found) => found,
        };
        let node = &mut self.nodes[index];
        self.coverage.sometimes.hit_if(node.disk.is_damaged(), Point::DamageWithoutEffect);
        let recovered = node.disk.open(self.now, found, &mut self.coverage.sometimes);
        if recovered.is_haunted {
            let facts = format!("node {} has a torn write that could reappear", node.id);
            return Err(Broken { property: Property::Recovery, facts });
        }
        self.counters.torn_tails += u64::from(recovered.torn);
        let restart = self.checker.started(node.id, &recovered.durable)?;
        node.starts += 1;
        node.clock = node.clock.restarted(self.now, self.clocks.origin(self.now));
        self.coverage.started(self.now, node, &recovered.durable, restart);
        let config = Config {
            id: node.id,
            incarnation: node.life(),
            members: if node.disk.is_founder() { self.members.clone() } else { Vec::new() },
            carries_once: self.options.network.carries_once,
            seed: mix(self.options.seed ^ mix(node.id.0) ^ mix(node.starts << 32)),
            timing: self.options.timing.clone(),
            limits: self.options.limits.clone(),
        };
        let now = node.clock.read(self.now);
        let silent_since = if self.options.early {
            config.timing.silent_since(recovered.durable.hard_state.term, now)
        } else {
            now
        };
        let replica = Replica::restore(config, recovered.durable, silent_since);
        let (term, last) = (replica.raft().term(), replica.raft().log().last());
        self.trace.record(self.now, Some(Place::Node(node.id)), TraceEvent::Started { term, last });
        if self.checker.knows_founder(node.id) {
            check_foreign_leader(&replica, silent_since)?;
        }
        node.replica = Some(replica);
        node.loading = recovered.snapshot;
        let load_max = self.options.load_max;
        if node.loading.is_some() && !load_max.is_zero() {
            let latency = self.disk_random.duration(Duration::ZERO, load_max);
            node.loaded = Some(self.queue.at(self.now + latency, Event::Loaded(node.id)));
        } else {
            node.load();
        }
        if node.disk_is_full {
            node.receive(Input::DiskFull(true));
        }
        self.run(index, false)
    }

    /// Queues an input for a node, which processes it at once or after a random batching delay.
    pub(super) fn deliver(&mut self, node: NodeId, input: Input) -> Check {
        let index = self.index_of(node);
        if !self.nodes[index].receive(input) {
            self.counters.lost += 1;
        }
        if self.nodes[index].run.is_some() || self.nodes[index].is_paused() {
            return Ok(());
        }
        if self.options.work_max.is_zero() {
            return self.run(index, false);
        }
        self.schedule_run(index);
        Ok(())
    }

    fn schedule_run(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.run.is_none() {
            let work = self.random.duration(Duration::ZERO, self.options.work_max);
            node.run = Some(self.queue.at(self.now + work, Event::Run(node.id)));
        }
    }

    /// Processes some or all of the node's queued inputs, then its timer if `wake` is set.
    pub(super) fn run(&mut self, index: usize, wake: bool) -> Check {
        let node = &mut self.nodes[index];
        if node.is_paused() {
            return Ok(());
        }
        let waiting = node.waiting();
        let count = if !wake && self.random.chance(self.options.part_ppm) {
            waiting.min(self.random.between(1, waiting.max(1) as u64) as usize)
        } else {
            waiting
        };
        self.coverage.sometimes.hit_if(count < waiting, Point::TookPart);
        node.work(self.now, count, wake);
        if wake && let Some(replica) = &node.replica {
            check_answered(&View::of(replica), node.time(self.now), &self.options.timing)?;
        }
        if node.waiting() > 0 {
            self.schedule_run(index);
        }
        if self.options.early {
            self.execute_effects(index, Replica::urgent_effects)?;
        }
        self.execute_effects(index, Replica::effects)
    }

    /// Takes the node's effects, passes them to the checker and executes them.
    fn execute_effects(&mut self, index: usize, take: fn(&mut Replica) -> Effects) -> Check {
        let Some(effects) = self.nodes[index].replica.as_mut().map(take) else { return Ok(()) };
        if let Some(recorder) = &mut self.recorder {
            recorder.add(index, &effects);
        }
        self.report(index);
        let Some(replica) = &self.nodes[index].replica else { return Ok(()) };
        let id = self.nodes[index].id;
        for event in &effects.events {
            self.trace.event(self.now, id, event);
            match event {
                RaftEvent::BecameLeader { .. } => self.counters.elections += 1,
                RaftEvent::ToldToStand { .. } => self.operator.transfer_campaigns += 1,
                RaftEvent::QuorumLost { lost } => {
                    self.is_loss_reported = true;
                    // The report may be wrong if the node has an outdated configuration, or if it
                    // received a vote response from an incarnation that has since ended.
                    let is_current =
                        self.checker.configurations().any(|c| c == replica.raft().configuration());
                    let is_misled = self.nodes[index].stale_response_term > replica.raft().term();
                    ensure(
                        !is_current || is_misled || !self.atlas().has_intact_quorum(&|_| false),
                        Property::Membership,
                        || {
                            format!(
                                "node {id} reports quorum loss without {lost:?}, but a quorum \
                                 still has its data"
                            )
                        },
                    )?;
                }
                // The simulator never bootstraps a second cluster.
                RaftEvent::ForeignLeader { node } => ensure(false, Property::Membership, || {
                    format!("node {id} mistakes node {node} for the leader of another cluster")
                })?,
                RaftEvent::SnapshotTaken { .. } => self.counters.snapshots_taken += 1,
                RaftEvent::SnapshotInstalled { .. } => self.counters.snapshots_installed += 1,
                _ => {}
            }
        }
        let sometimes = &mut self.coverage.sometimes;
        self.checker.stepped(&View::of(replica), &effects, sometimes)?;
        self.counters.commits = self.checker.committed().0;
        self.coverage.stepped(&self.nodes, id, self.network.has_cuts(), &effects);
        let commit = replica.raft().durable_commit();
        self.nodes[index].disk.note_commit(self.now, commit);
        if let Some(write) = effects.write {
            self.idle_disk(index);
            self.nodes[index].disk.write(write);
            self.begin_sync(index);
        }
        for envelope in effects.send {
            let to = Place::Node(envelope.to);
            self.send(Place::Node(id), to, Cargo::Peer(envelope))?;
        }
        for (ticket, response) in effects.reply {
            let client = Place::Client(self.workload.client_of(ticket));
            self.send(Place::Node(id), client, Cargo::Response { ticket, response })?;
        }
        self.schedule_timer(index);
        Ok(())
    }

    /// Schedules the node's timer for the replica's next deadline.
    pub(super) fn schedule_timer(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let Some(replica) = &node.replica else { return };
        let deadline = replica.deadline();
        if node.wake.is_some_and(|(set, _)| set == deadline) {
            return;
        }
        self.queue.cancel(node.wake.take().map(|(_, key)| key));
        if deadline != Instant::MAX {
            let late = self.random.duration(Duration::ZERO, self.options.work_max);
            let key = self
                .queue
                .at(node.clock.true_time(deadline).max(self.now) + late, Event::Wake(node.id));
            node.wake = Some((deadline, key));
        }
    }

    fn begin_sync(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.disk.begin_sync(&mut self.coverage.sometimes) {
            let disk = &self.options.disk;
            let usual = self.disk_random.duration(disk.sync_min, disk.sync_max);
            let latency = node.slow_sync.unwrap_or(usual);
            let stalls = latency >= self.options.timing.election_timeout_max;
            self.coverage.sometimes.hit_if(stalls, Point::DiskStalled);
            node.synced = Some(self.queue.at(self.now + latency, Event::Synced(node.id)));
        }
    }

    pub(super) fn finish_sync(&mut self, index: usize) -> Check {
        let node = &mut self.nodes[index];
        node.synced = None;
        if std::mem::take(&mut node.sync_fails) {
            self.coverage.sometimes.hit(Point::SyncFailed);
            return self.crash(index);
        }
        let seq = node.disk.finish_sync(self.now, &mut self.coverage.sometimes);
        let id = node.id;
        self.counters.syncs += 1;
        self.trace.record(self.now, Some(Place::Node(id)), TraceEvent::Synced(seq));
        self.checker.synced(id, seq)?;
        self.coverage.synced(id, seq);
        self.begin_sync(index);
        self.deliver(id, Input::Persisted(seq))
    }
}
