//! The simulated driver of a running node: feeds the replica its inputs, and executes its effects.

use crate::checker::{Check, Exemption, Property, View, check_quorum_active, ensure};
use crate::cluster::startup::cannot_load;
use crate::cluster::state::Cluster;
use crate::disk::{Append, with_bad_bytes};
use crate::network::{Endpoint, Packet};
use crate::node::{Turn, defragment};
use crate::queue::Event;
use crate::sometimes::Point;
use crate::trace::TraceEvent;
use crate::workload::access::login_setup;
use crate::workload::fuzz_client::FuzzClient;
use raft_kv_consensus::Event as RaftEvent;
use raft_kv_protocol::api::WatchEvent;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Effects, Input, Replica};
use raft_kv_store::Accounts;
use raft_kv_store::fair::{Holder, Share};
use std::time::Duration;

impl Cluster {
    /// Queues an input for a node, which processes it at once or after a random batching delay.
    pub(crate) fn deliver(&mut self, node: NodeId, input: Input) -> Check {
        let index = self.index_of(node);
        if !self.nodes[index].receive(input) {
            self.counters.lost += 1;
        }
        if self.nodes[index].run.is_some() || self.nodes[index].is_paused() {
            return Ok(());
        }
        if self.options.input_delay_max.is_zero() {
            return self.run(index, false);
        }
        self.schedule_run(index);
        Ok(())
    }

    pub(super) fn schedule_run(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if node.run.is_none() {
            let work = self.random.duration(Duration::ZERO, self.options.input_delay_max);
            node.run = Some(self.queue.at(self.now + work, Event::Run(node.id)));
        }
    }

    /// Processes some or all of the node's queued inputs, then its timer if `wake` is set.
    pub(super) fn run(&mut self, index: usize, wake: bool) -> Check {
        if self.is_recovering {
            self.end_disk_shortage(index);
            self.report_limits(index);
        }
        self.retain_log(index);
        let exhausted_at = self.last_index_if_exhausted(index);
        if self.nodes[index].is_paused() {
            return Ok(());
        }
        self.report_wall_clock(index);
        let node = &mut self.nodes[index];
        let now = node.time(self.now);
        if let Some(replica) = &mut node.replica
            && std::mem::take(&mut node.needs_token_key)
        {
            replica.step(now, Input::Login(login_setup(node.id, now)));
        }
        let waiting = node.waiting();
        let count = if !wake && self.random.chance(self.options.partial_batch_ppm) {
            waiting.min(self.random.between(1, waiting.max(1) as u64) as usize)
        } else {
            waiting
        };
        self.coverage.sometimes.hit_if(count < waiting, Point::PartialBatch);
        let shares_reads = self.options.native_fast_paths && self.random.chance(500_000);
        node.work(self.now, Turn { count, wake, guard: self.tolerates_violations, shares_reads })?;
        if wake
            && !Exemption::NoCheckQuorum.applies_if(!self.options.extensions.check_quorum)
            && let Some(replica) = &node.replica
        {
            let check =
                check_quorum_active(&View::of(replica), node.time(self.now), &self.options.timing);
            self.tolerate(check)?;
        }
        if self.nodes[index].waiting() > 0 {
            self.schedule_run(index);
        } else {
            self.check_cache_after_stalled_job(index)?;
        }
        if self.options.native_fast_paths {
            self.checker.is_mid_step = true;
            self.execute_effects(index, |replica, _, _| replica.urgent_effects())?;
            self.checker.is_mid_step = false;
        }
        self.execute_effects(index, Replica::effects_within)?;
        self.check_awaited_checkpoint(index)?;
        self.check_puts_refused(index, exhausted_at)?;
        self.check_reads(index)?;
        self.check_repair_progress()?;
        self.finish_purge(index);
        self.resync_if_needed(index)?;
        self.enlarge_if_refused(index)
    }

    /// Takes the node's effects, passes them to the checker and executes them.
    fn execute_effects(
        &mut self,
        index: usize,
        take: fn(&mut Replica, Instant, &mut dyn Accounts) -> Effects,
    ) -> Check {
        let node = &mut self.nodes[index];
        let now = node.time(self.now);
        let Some(replica) = &mut node.replica else { return Ok(()) };
        let mut effects = take(replica, now, &mut node.memory).with_all_replies();
        defragment(replica);
        let reads = node.shared_reads.resolve(&mut effects, &mut node.memory);
        self.coverage.sometimes.hit_if(reads.answered > 1, Point::ReadsSharedView);
        self.coverage.sometimes.hit_if(reads.deferred > 0, Point::SharedReadDeferred);
        let has_inputs = !reads.inputs.is_empty();
        reads.inputs.into_iter().for_each(|input| _ = node.receive(input));
        node.needs_token_key |= effects.needs_token_key;
        node.upkeep = effects.upkeep.or(node.upkeep);
        node.stop = effects.stop;
        if has_inputs {
            self.schedule_run(index);
        }
        self.schedule_reading(index);
        if let Some(recorder) = &mut self.recorder {
            recorder.add(index, &effects);
            recorder.report(&self.nodes, index, self.now);
        }
        self.trigger_on_effects(self.nodes[index].id, &effects);
        let checkpoint = self.divert_checkpoint(&mut effects);
        let Some(replica) = &self.nodes[index].replica else { return Ok(()) };
        let id = self.nodes[index].id;
        let has_other_holds =
            replica.raft().inspect().holds() != self.nodes[index].disk.record().holds;
        for event in &effects.events {
            self.trace.event(self.now, id, event);
            match event {
                RaftEvent::BecameLeader { .. } => self.counters.elections += 1,
                RaftEvent::TimeoutNowReceived { .. } => self.transfer_campaigns += 1,
                RaftEvent::QuorumLost { .. } => self.is_loss_reported = true,
                RaftEvent::SnapshotTaken { .. } => self.counters.snapshots_taken += 1,
                RaftEvent::SnapshotInstalled { .. } => {
                    self.counters.snapshots_installed += 1;
                    let has_watches = replica.status().store.watches > 0;
                    self.coverage.sometimes.hit_if(has_watches, Point::SnapshotUnderWatches);
                }
                _ => {}
            }
        }
        self.checker.on_true_time(self.now);
        self.checker.on_clock(id, self.nodes[index].time(self.now));
        let commit = replica.raft().inspect().durable_commit();
        if self.violation.is_none() {
            let check =
                effects.events.iter().try_for_each(|event| self.check_event(replica, event));
            let (view, sometimes) = (View::of(replica), &mut self.coverage.sometimes);
            let check = check.and_then(|()| self.checker.on_step(&view, &effects, sometimes));
            let check = check.and_then(|()| self.check_undo(index, &effects));
            let check = check.and_then(|()| self.check_command_time(index, &effects));
            self.tolerate(check)?;
        }
        if has_other_holds {
            self.reconsider(index, None)?;
        }
        if let Some(recall) = effects.recall.take() {
            self.nodes[index].recall = *recall;
        }
        self.note_values(index, &effects);
        self.counters.commits = self.checker.committed().0;
        self.coverage.on_step(&self.nodes, id, self.network.has_cuts(), &effects);
        self.nodes[index].disk.note_commit(self.now, commit);
        self.execute_storage_tasks(index, &effects, checkpoint)?;
        self.check_pace(index, effects.write.as_ref())?;
        if let Some(write) = effects.write {
            self.append(index, Append::Write(Box::new(write)));
        }
        for job in effects.jobs {
            self.coverage.sometimes.hit(Point::JobStarted);
            let done_at = self.draw_end_of_job(index, &job);
            self.queue.at(done_at, Event::JobDone(id, self.nodes[index].starts, job));
        }
        effects.fetches.into_iter().for_each(|fetch| self.begin_fetch(index, fetch));
        for (stream, response) in effects.watch {
            if matches!(response.event, WatchEvent::Changes { .. }) {
                self.changes_delivered_at = Some(self.now);
            }
            if FuzzClient::owns(stream) {
                self.direct_watch_responses.push((stream, response));
            } else if let Some(client) = self.client_connections.on_watched(stream, response) {
                self.wake_client(client);
            }
        }
        if self.options.network.has_connections {
            self.send_on_links(index, effects.send, &effects.events);
        } else {
            for envelope in effects.send {
                let to = Endpoint::Node(envelope.to);
                self.send(Endpoint::Node(id), to, Packet::Peer(envelope))?;
            }
        }
        for (ticket, response) in effects.reply {
            if FuzzClient::owns(ticket) {
                continue;
            }
            self.respond(id, ticket, response)?;
        }
        if let Some(meta) = effects.load {
            let snapshot = self.nodes[index].disk.read_snapshot(&meta);
            self.begin_load(index, snapshot.map_err(|error| cannot_load(id, error))?);
            self.schedule_run(index);
        }
        self.trigger_faults(id, &effects.events);
        self.schedule_timer(index);
        Ok(())
    }

    /// Schedules the release of the memory that a node has just reserved.
    fn schedule_reading(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        let shares = std::mem::take(&mut node.memory.taken);
        if !shares.is_empty() {
            let delay =
                self.random.duration(Duration::ZERO, self.options.timing.heartbeat_interval / 16);
            self.queue.at(self.now + delay, Event::Read(node.id, node.starts, shares));
        }
    }

    pub(crate) fn free_memory(&mut self, id: NodeId, start: u64, shares: Vec<Share>) -> Check {
        let index = self.index_of(id);
        let is_running =
            |cluster: &Self| cluster.nodes[index].is_up() && cluster.nodes[index].starts == start;
        let inputs = if is_running(self) {
            self.nodes[index].memory.free(shares, !self.is_recovering)
        } else {
            Vec::new()
        };
        self.schedule_reading(index);
        for input in inputs {
            if let Input::Room { holder, result: Err(_) } = input {
                self.checker.on_memory_refused(holder);
            }
            self.coverage.sometimes.hit(match input {
                Input::Room { result: Err(_), .. } => Point::MemoryRefused,
                Input::Room { holder: Holder::Reply(_), .. } => Point::ReplyAwaitedMemory,
                _ => Point::ChangesAwaitedMemory,
            });
            if is_running(self) {
                self.deliver(id, input)?;
            }
        }
        Ok(())
    }

    /// Fails if a node reports an event that the state of the cluster does not justify.
    fn check_event(&self, replica: &Replica, event: &RaftEvent) -> Check {
        let id = replica.raft().id();
        let index = self.index_of(id);
        match event {
            RaftEvent::QuorumLost { lost } => {
                let is_current =
                    self.checker.configurations().any(|c| c == replica.raft().configuration());
                let term = replica.raft().term();
                let campaign = if self.options.extensions.pre_vote { term.next() } else { term };
                let is_misled = self.nodes[index].stale_response_term >= campaign;
                ensure(
                    Exemption::MisledQuorumLossReport.applies_if(!is_current || is_misled)
                        || !self.atlas().has_intact_quorum(&|_| false),
                    Property::Membership,
                    || {
                        format!(
                            "node {id} reports quorum loss without {lost:?}, but a quorum \
                             still has its data"
                        )
                    },
                )
            }
            // The simulator never bootstraps a second cluster.
            RaftEvent::ForeignLeader { node } => ensure(false, Property::Membership, || {
                format!("node {id} mistakes node {node} for the leader of another cluster")
            }),
            // The atlas allows no fault that loses a committed entry.
            RaftEvent::HoldsLostWrites { .. } => {
                ensure(false, Property::NoLoss, || format!("node {id} {event}"))
            }
            // No simulated fault alters a store.
            RaftEvent::StateDiffers { .. } | RaftEvent::Diverged { .. } => {
                ensure(false, Property::SameState, || format!("node {id} {event}"))
            }
            _ => Ok(()),
        }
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
            let late = self.random.duration(Duration::ZERO, self.options.input_delay_max);
            let key = self
                .queue
                .at(node.clock.true_time(deadline).max(self.now) + late, Event::Wake(node.id));
            node.wake = Some((deadline, key));
        }
    }

    /// Appends to a node's log, and starts a sync unless one is in flight.
    pub(super) fn append(&mut self, index: usize, work: Append) {
        self.idle_disk(index);
        self.nodes[index].disk.append(work);
        self.begin_sync(index);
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

    pub(crate) fn finish_sync(&mut self, index: usize) -> Check {
        let node = &mut self.nodes[index];
        node.synced = None;
        if std::mem::take(&mut node.sync_fails) {
            self.coverage.sometimes.hit(Point::SyncFailed);
            return self.crash(index);
        }
        let (id, bad_bytes) = (node.id, self.bad_bytes_of(index));
        let (disk, sometimes) = (&mut self.nodes[index].disk, &mut self.coverage.sometimes);
        let batch = with_bad_bytes(bad_bytes, || disk.finish_sync(self.now, sometimes));
        self.counters.syncs += 1;
        if let Some(seq) = batch.write {
            self.trace.record(self.now, Some(Endpoint::Node(id)), TraceEvent::Synced(seq));
            self.coverage.on_sync(id, seq);
        }
        if self.violation.is_none() {
            batch.write.map_or(Ok(()), |seq| self.checker.on_sync(id, seq))?;
            batch.checkpoint.map_or(Ok(()), |last| self.checker.on_checkpoint_logged(id, last))?;
        }
        self.report_checkpoint(index)?;
        if let Some((purge, segment)) = batch.new_segment {
            self.report_segment(index, purge, segment);
        }
        self.begin_sync(index);
        // Waking the replica is harmless, and lets it see the report of the checkpoint.
        self.deliver(id, batch.write.map_or(Input::Wake, Input::Persisted))
    }
}
