//! The driver: the event loop around the sans-I/O replica.
//!
//! One task owns the replica, so it needs no lock. Each iteration steps all queued inputs and then
//! takes the effects once. That batches log entries, writes and messages, so throughput grows with
//! load. The connection threads check the requests before, and deliver the responses afterwards.

mod audit;
mod clients;
mod console;
mod fetcher;
mod instruments;
mod jobs;
mod loader;
pub(crate) mod observers;
mod quota_log;
mod shared_reads;
pub(crate) mod transcript;
mod values;

pub use console::Console;

use crate::budget::{MemoryBudget, OVERLOADED};
use crate::inbox::{Backlog, Batch, INBOX_CAPACITY, Inbound, Inbox, Inputs, Submitted, is_awaited};
use crate::memory::Memory;
use crate::memory::steps::Step;
use crate::metrics::Metrics;
use crate::metrics::requests::RequestKind;
use crate::net::hosts::AllowedHosts;
use crate::net::limits::ConnectionLimits;
use crate::settings::Settings;
use crate::transport::Transport;
use crate::view::ReplicaView;
use audit::Audit;
use clients::{Clients, is_new_work};
use fetcher::Fetcher;
use instruments::Instruments;
use jobs::Jobs;
use loader::Loader;
use observers::{Observers, PendingReport};
use quota_log::QuotaLog;
use raft_kv_consensus::{Configuration, Entry, Event, Member};
use raft_kv_disk::error::NodeError;
use raft_kv_disk::fatal::Fatal;
use raft_kv_disk::identity::Identity;
use raft_kv_disk::log::writer::{DiskState, WriterHandle, disk_error};
use raft_kv_disk::startup::recovery::{RecoveryError, StoredState, unsupported_error};
use raft_kv_disk::transfer::backup::StateClone;
use raft_kv_net::clock::{Clock, wall_time};
use raft_kv_net::password::random_bytes;
use raft_kv_protocol::api::{AuthInfo, Secret, WatchRequest};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Incarnation, Ticket};
use raft_kv_protocol::request::{Reply, Resources, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::lifecycle;
use raft_kv_replica::link::Links;
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Collector, Effects, Input, LogUpkeep, LoginSetup, Replica, Stop};
use raft_kv_store::journal::StoreFiles;
use shared_reads::{SHARED_READS_MIN, SharedReads};
use std::collections::BTreeMap;
use std::future::{poll_fn, ready};
use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use tokio::sync::{oneshot, watch};
use tokio::task::yield_now;
use tracing::warn;
use transcript::Transcript;
use values::ValueWatch;

/// What the driver shares with the connections.
#[derive(Debug)]
pub(crate) struct Shared {
    pub settings: Arc<Settings>,
    pub view: Arc<ReplicaView>,
    pub inbox: Inbox,
    pub metrics: Arc<Metrics>,
    pub transport: Arc<Transport>,
    pub limits: Arc<ConnectionLimits>,
    pub budget: Arc<MemoryBudget>,
    pub memory: Arc<Memory>,
    pub hosts: Arc<AllowedHosts>,
    pub observers: Observers,
}

/// The node's connections, buffers and free disk space, which the replica does not know.
pub(crate) fn resources(
    limits: &ConnectionLimits,
    budget: &MemoryBudget,
    metrics: &Metrics,
) -> Resources {
    Resources {
        disk_free_bytes: *metrics.disk_free_bytes.borrow(),
        buffer_bytes: budget.used() as u64,
        buffer_bytes_max: budget.capacity() as u64,
        ..limits.resources()
    }
}

/// Owns the replica, feeds it inputs and executes its effects.
#[derive(Debug)]
pub(crate) struct Driver {
    shared: Shared,
    fatal: Fatal,
    /// Why the replica cannot go on, as last reported to the lifecycle.
    stop: Option<Stop>,
    replica: Replica,
    clock: Clock,
    writer: WriterHandle,
    console: Console,
    transcript: Transcript,
    instruments: Instruments,
    quota_log: QuotaLog,
    values: ValueWatch,
    /// The disk state that the replica was last told about.
    reported: DiskState,
    oldest_read: Option<u64>,
    jobs: Jobs,
    loader: Loader,
    last_ticket: Ticket,
    /// The backups that wait for their clone of the state, and the entries that follow it.
    backups: BTreeMap<Ticket, (oneshot::Sender<StateClone>, Vec<Entry>)>,
    fetcher: Fetcher,
    next_report: PendingReport,
    backlog: Backlog,
    shared_reads: SharedReads,
    audit: Audit,
    clients: Clients,
}

impl Driver {
    /// Creates the driver and starts dialing the peers.
    pub(crate) fn new(
        shared: Shared,
        fatal: Fatal,
        replica: Replica,
        clock: Clock,
        writer: WriterHandle,
        console: Console,
    ) -> Self {
        let configuration = replica.raft().configuration().clone();
        let timeout = shared.inbox.timing().election_timeout_min;
        let mut driver = Self {
            instruments: Instruments::new(
                shared.metrics.clone(),
                replica.raft(),
                timeout,
                clock.now(),
            ),
            clients: Clients::new(&shared),
            transcript: Transcript::new(&shared.settings.identity, &configuration),
            shared,
            fatal,
            stop: None,
            replica,
            clock,
            writer,
            console,
            quota_log: QuotaLog::default(),
            values: ValueWatch::default(),
            reported: DiskState::default(),
            oldest_read: None,
            jobs: Jobs::default(),
            loader: Loader::default(),
            last_ticket: Ticket(0),
            backups: BTreeMap::new(),
            fetcher: Fetcher::default(),
            next_report: PendingReport::default(),
            backlog: Backlog::default(),
            shared_reads: SharedReads::default(),
            audit: Audit::default(),
        };
        driver.adopt_configuration(&configuration);
        driver
    }

    /// Loads the state that the replica waits for, if it has one, in the background.
    pub(crate) fn load(&mut self, state: Option<StoredState>) {
        let data_files = self.writer.data_files.clone();
        let inbox = self.shared.inbox.clone();
        let Some(mut state) = state else { return data_files.on_loaded(StoreFiles::default()) };
        state.is_sole_member = self.replica.raft().configuration().members.len() == 1;
        if let Err(error) = self.loader.load(state, data_files, inbox, self.fatal.clone()) {
            self.fatal.set(NodeError::cannot_start(error));
        }
    }

    /// Begins the transcript. An empty node that `expects_a_vote` is shown as a follower.
    ///
    /// The port must already be listening: scripts take the line that is printed here, unless the
    /// transcript `is_continued`, as the signal that they can connect.
    pub(crate) fn begin_transcript(&mut self, expects_a_vote: bool, is_continued: bool) {
        if expects_a_vote {
            self.transcript.presume_voter();
        }
        if !is_continued {
            self.console.print(self.transcript.waiting_line());
        }
    }

    /// Runs until a fatal error, or until all senders of the inbox are dropped.
    pub(crate) async fn run(mut self, mut inbound: Inputs, mut disk: watch::Receiver<DiskState>) {
        let mut batch = Vec::with_capacity(INBOX_CAPACITY);
        let timer = tokio::time::sleep_until(self.clock.timer(self.replica.deadline()));
        tokio::pin!(timer);
        while self.fatal.check().is_ok() {
            // The peers and the disk need not wait for what the replica has to do.
            if self.replica.has_work() {
                let urgent = self.replica.urgent_effects();
                self.execute_sending_first(urgent).await;
            }
            let effects = self.replica.effects_within(self.clock.now(), &mut self.clients);
            let stop = effects.stop;
            if matches!(stop, Some(Stop::Outdated { .. } | Stop::TooSmall { .. })) {
                // The leader must not get the acknowledgement with which it would promote the node.
                return self.report_stop(stop);
            } else if self.fatal.check().is_err() {
                return;
            }
            let overview = self.replica.overview();
            let status = overview.store;
            self.shared.view.publish_overview(overview);
            self.execute_sending_first(effects).await;
            if self.replica.has_complete_state() {
                let settings = &self.shared.settings;
                self.quota_log.update(status, settings);
                self.quota_log.update_disk(self.replica.full_disk(), settings);
                self.values.log(status.values, self.replica.last_corruption());
            }
            self.report_stop(stop);
            self.replica.step(self.clock.now(), Input::Idle);
            self.publish_memory();
            let deadline =
                self.replica.deadline().min(self.shared.transport.inspect(Links::deadline));
            // Inputs from other threads can keep this loop busy indefinitely. The connection tasks
            // on this thread must still get their turn.
            let requests_at = inbound.requests_due_at().map(tokio::time::Instant::from_std);
            let has_requests = !self.backlog.is_empty()
                || requests_at.is_some_and(|at| at <= tokio::time::Instant::now());
            if !inbound.clients.is_empty() || has_requests {
                yield_now().await;
            }
            let wake_at = deadline
                .min(self.shared.observers.deadline(&self.next_report))
                .min(self.instruments.deadline());
            let wake_at = self.clock.timer(wake_at);
            timer.as_mut().reset(requests_at.map_or(wake_at, |at| at.min(wake_at)));
            tokio::select! {
                biased;
                change = disk.changed() => if change.is_err() { return },
                () = self.shared.transport.changed() => {}
                is_open = inbound.wait(&mut batch) => if !is_open { return },
                // Even an expired timer can take 1 ms to fire.
                () = ready(()), if has_requests || deadline <= self.clock.now() => {}
                () = &mut timer => {}
            }
            self.step_inputs(&mut batch, &mut inbound, &mut disk);
            if self.clock.now() >= deadline {
                // Let the connection tasks read before a timeout fires. If the process was paused,
                // the leader's heartbeats are waiting in the sockets.
                yield_now().await;
                self.step_inputs(&mut batch, &mut inbound, &mut disk);
                let now = self.clock.now();
                if now >= self.replica.deadline() {
                    self.replica.step(now, Input::Wake);
                }
                self.shared.transport.update_links(Links::wake);
            }
        }
    }

    /// Sends to the peers before starting the local write, since their path takes longer.
    async fn execute_sending_first(&mut self, mut effects: Effects) {
        let (write, has_messages) = (effects.write.take(), !effects.send.is_empty());
        self.execute(effects);
        if has_messages {
            yield_to_ready_tasks().await;
        }
        if let Some(write) = write {
            self.writer.write(write);
        }
    }

    /// Steps the replica with the disk's progress and all queued inputs.
    fn step_inputs(
        &mut self,
        batch: &mut Vec<Inbound>,
        inbound: &mut Inputs,
        disk: &mut watch::Receiver<DiskState>,
    ) {
        let now = self.clock.now();
        self.replica.step(now, Input::WallClock(wall_time()));
        let DiskState { durable, is_full } = *disk.borrow_and_update();
        if durable > self.reported.durable {
            self.replica.step(now, Input::Persisted(durable));
        }
        if is_full != self.reported.is_full {
            self.replica.step(now, Input::DiskFull(is_full));
        }
        self.reported = DiskState { durable, is_full };
        if let Some(room) = self.values.poll_room(now, self.shared.memory.is_active(Step::Release))
        {
            self.replica.step(now, room.into());
        }
        let oldest_read = self.writer.reads.oldest();
        if replace(&mut self.oldest_read, oldest_read) != oldest_read {
            self.replica.step(now, StorageInput::OldestRead(oldest_read).into());
        }
        batch.extend(self.fetcher.take_news(&self.writer).map(Inbound::Fetched));
        self.shared.transport.take_inputs(batch);
        inbound.take_ready(batch);
        for input in batch.drain(..) {
            match input {
                Inbound::PeerProcess(peer) => {
                    if let Some(bytes) = peer.capacity_bytes {
                        self.replica.step(now, Input::Capacity(peer.node, peer.incarnation, bytes));
                    }
                    self.replica
                        .step(now, Input::SupportedVersion(peer.node, peer.cluster_version_max));
                }
                Inbound::Peer(input) => self.replica.step(now, input),
                Inbound::Room(holder, charge) => {
                    let result = charge.as_ref().map(drop).map_err(Error::clone);
                    self.replica.step(now, Input::Room { holder, result });
                    self.clients.on_room(holder, charge.ok());
                }
                Inbound::OpenWatchStream(stream, sink) => self.clients.open_stream(stream, sink),
                Inbound::Watch(stream, caller, request, _permit) => {
                    let flow = self.clients.flow_of_stream(stream);
                    if request == WatchRequest::Close {
                        self.clients.close_stream(stream);
                    }
                    self.replica.step(now, Input::Watch { stream, flow, caller, request });
                }
                Inbound::CloneState { reply, wants_tail } => {
                    self.last_ticket = self.last_ticket.next();
                    let tail = wants_tail.then(|| self.replica.unapplied_entries());
                    self.backups.insert(self.last_ticket, (reply, tail.unwrap_or_default()));
                    self.replica.step(now, Input::Backup(self.last_ticket));
                }
                Inbound::Standing(reply) => _ = reply.send(self.replica.standing()),
                Inbound::JobDone(result) => self.replica.step(now, Input::JobDone(result)),
                Inbound::Storage(input) => self.replica.step(now, input.into()),
                Inbound::Fetched(fetched) => self.replica.step(now, Input::Fetched(fetched)),
                Inbound::SnapshotLoaded(_, Ok(snapshot)) => {
                    self.replica.step(now, Input::SnapshotLoaded(snapshot));
                }
                Inbound::SnapshotLoaded(last, Err(error))
                    if last == self.replica.raft().snapshot_last() =>
                {
                    match error {
                        RecoveryError::Corrupt(reason) => {
                            self.shared.transport.life.report(lifecycle::Event::Corrupt(reason));
                        }
                        RecoveryError::Value(corruption) => {
                            warn!(
                                "{corruption}, and the log compares a value in it; starting again \
                                 to repair it"
                            );
                            self.shared.transport.life.report(lifecycle::Event::CorruptValue);
                        }
                        RecoveryError::Unsupported(file, format) => {
                            self.fatal.set(unsupported_error(&file, format));
                        }
                        RecoveryError::Unreadable(file, error) => {
                            self.fatal.set(disk_error("read", &file, &error));
                        }
                    }
                }
                // A snapshot from the leader has already replaced the unreadable one.
                Inbound::SnapshotLoaded(_, Err(_)) => {}
            }
        }
        // The batch is taken first. A write that was abandoned before one of these requests
        // arrived is then released before that request is stepped, and cannot overtake it.
        let batch = inbound.take_requests().unwrap_or_default();
        if self.shared.inbox.take_abandoned() {
            let abandoned = self.clients.take_abandoned(|ticket| self.audit.must_finish(ticket));
            for (ticket, kind) in abandoned {
                self.audit.on_response(ticket, &Err(Error::OutcomeUnknown));
                self.instruments.on_abandoned(kind);
                self.replica.step(now, Input::Release(ticket));
            }
        }
        let (releases, served) = inbound.take_returned_views();
        releases.into_iter().for_each(|release| self.replica.step(now, release.into()));
        self.instruments.on_shared_reads(served);
        self.step_requests(now, batch);
    }

    /// Steps a batch of requests. Its small reads share barriers, if they are many.
    fn step_requests(&mut self, now: Instant, mut batch: Batch) {
        let refuses_work = self.shared.memory.refuses_work();
        for (reads, is_call) in std::mem::take(&mut batch.reads).into_iter().zip([false, true]) {
            if reads.len() < SHARED_READS_MIN || refuses_work {
                batch.requests.extend(reads.into_iter().map(Submitted::from));
            } else {
                self.last_ticket = self.last_ticket.next();
                self.shared_reads.add(self.last_ticket, reads);
                self.replica.step(now, Input::Barrier { ticket: self.last_ticket, is_call });
            }
        }
        self.backlog.limit(&mut batch);
        for Submitted { caller, request: checked, responder } in batch.requests {
            let request = checked.request();
            if responder.is_abandoned() || (refuses_work && is_new_work(request, &responder)) {
                self.shared.inbox.on_dropped(is_awaited(request).into());
                responder.send(Err(OVERLOADED), None);
                continue;
            }
            self.last_ticket = self.last_ticket.next();
            let ticket = self.last_ticket;
            self.audit.on_request(ticket, &caller, request);
            self.instruments.on_request(RequestKind::of(request));
            let input = self.clients.add_request(ticket, caller, checked, responder);
            self.replica.step(now, input);
        }
    }

    fn login_setup(&self) -> LoginSetup {
        let Settings { tls, options, runs_as_etcd, .. } = &*self.shared.settings;
        let accepts_certificates =
            tls.clients.is_some() && options.admission.certificates_name_users;
        LoginSetup {
            token_key: Secret::new(random_bytes::<32>()),
            // etcd's launchers create the users in a first run without TLS.
            allows_root_without_password: accepts_certificates || *runs_as_etcd,
        }
    }

    /// Executes the replica's effects, except for their write. Never blocks.
    fn execute(&mut self, effects: Effects) {
        let now = self.clock.now();
        let Shared { limits, budget, metrics, .. } = &self.shared;
        let build_report = |collector: &mut Collector| {
            let mut report = collector.take(now, &self.replica);
            report.status.resources = resources(limits, budget, metrics);
            report
        };
        self.shared.observers.publish(&mut self.next_report, &effects, now, build_report);
        let Effects {
            write: _,
            load,
            send,
            mut reply,
            written,
            views,
            watch,
            jobs,
            cancelled,
            storage,
            fetches,
            recall,
            events,
            dropped,
            backups,
            upkeep,
            availability,
            needs_token_key,
            stop: _,
        } = effects;
        self.shared.view.publish(&self.replica, availability, &events);
        if needs_token_key {
            self.replica.step(now, Input::Login(self.login_setup()));
        }
        if let Some(recall) = recall {
            self.shared.view.recollection.send_modify(|known| known.history = *recall);
        }
        if now >= self.instruments.deadline() {
            self.instruments.poll(now, &self.replica.status());
            self.shared.inbox.prefixes().advance();
        }
        self.instruments.on_effects(now, &events, self.replica.raft());
        cancelled.into_iter().for_each(|ticket| self.jobs.cancel(ticket));
        jobs.into_iter().for_each(|job| self.jobs.start(job, &self.shared.inbox, &self.fatal));
        for fetch in fetches {
            self.fetcher.start(fetch, &self.writer, &self.shared.inbox, &self.fatal);
        }
        if !dropped.is_empty() {
            self.loader.free(dropped);
        }
        storage.into_iter().for_each(|task| self.writer.execute(task));
        if let Some(meta) = load {
            self.load(Some(StoredState::of(&self.writer.dir, *meta)));
        }
        self.shared.transport.update_links(|links, now| links.send(now, &self.replica, send));
        for (barrier, view) in views {
            self.shared_reads.answer(barrier, view, &self.shared.inbox);
        }
        if !reply.is_empty() || !written.is_empty() {
            reply.iter_mut().for_each(|(ticket, response)| self.complete(*ticket, response));
            let observe = |kind, response: &_| self.instruments.on_response(kind, response);
            let delivered = self.clients.respond(reply, written, observe);
            self.instruments.on_written(delivered);
        }
        for (stream, response) in watch {
            self.clients.send_watched(stream, response);
        }
        for event in &events {
            if let Event::ConfigurationAdopted { configuration, .. } = event {
                self.adopt_configuration(configuration);
            }
        }
        self.transcript.record(&events, |line| self.console.print(line));
        if let Some(LogUpkeep { commit, retention, has_waiting_writes }) = upkeep {
            self.writer.set_commit(commit);
            self.writer.clones.set_waiting_writes(has_waiting_writes);
            self.writer.old_entries.set_retention(retention);
        }
        for (ticket, snapshot) in backups {
            if let (Some((reply, tail)), Some(state)) = (self.backups.remove(&ticket), snapshot) {
                let _ = reply.send(StateClone::new(ticket, *state, tail, &self.writer));
            }
        }
    }

    /// Adds to a response what only the driver knows, and passes it to those who share it.
    fn complete(&mut self, ticket: Ticket, response: &mut Response) {
        self.audit.on_response(ticket, response);
        let Shared { limits, budget, metrics, settings, inbox, .. } = &self.shared;
        match response {
            Ok(Reply::Status(status)) => status.resources = resources(limits, budget, metrics),
            Ok(Reply::Auth(AuthInfo::Status { bcrypt_cost, .. })) => {
                *bcrypt_cost = settings.options.bcrypt_cost.or(*bcrypt_cost);
            }
            Ok(_) => {}
            Err(error) => self.shared_reads.fail(ticket, error, inbox),
        }
    }

    /// Tells the lifecycle once that the replica cannot go on.
    fn report_stop(&mut self, stop: Option<Stop>) {
        if let Some(stop) = stop.filter(|stop| self.stop.replace(*stop) != Some(*stop)) {
            self.shared.transport.life.report(lifecycle::Event::Stop(stop));
        }
    }

    /// Shares the estimate of the replica's memory. What it has dropped counts until it is freed.
    fn publish_memory(&self) {
        let published = &self.shared.memory.replica_bytes;
        let least = if self.loader.is_busy() { published.load(Ordering::Relaxed) } else { 0 };
        let bytes = self.replica.memory_bytes().map_or(0, |bytes| bytes.max(least));
        published.store(bytes, Ordering::Relaxed);
    }

    /// Updates the links and the allowed origins for a new configuration, and deletes the
    /// quarantined files once this incarnation is a voter.
    fn adopt_configuration(&mut self, configuration: &Configuration) {
        let Identity { node, incarnation, .. } = self.shared.settings.identity;
        self.shared.transport.resolver.set_members(configuration);
        self.shared.transport.update_links(|links, _| links.set_members(configuration));
        let addresses = configuration.client_addresses().map(|(_, address)| address);
        if !configuration.members.is_empty() {
            self.shared.hosts.set_members(addresses);
        }
        let is_admitted = |member: &Member| member.incarnation == incarnation;
        let is_voter = configuration.is_voter(node)
            && configuration.members.get(&node).is_some_and(is_admitted);
        if configuration.cluster_incarnation != Incarnation::UNKNOWN {
            self.writer.report_membership(configuration.cluster_incarnation, is_voter);
        }
    }
}

/// Yields to the tasks that are already runnable, in particular those that send to peers. Unlike
/// tokio's `yield_now`, it does not poll the sockets first, which would let new client requests
/// delay the write.
async fn yield_to_ready_tasks() {
    let mut has_yielded = false;
    poll_fn(|context| {
        if replace(&mut has_yielded, true) {
            Poll::Ready(())
        } else {
            context.waker().wake_by_ref();
            Poll::Pending
        }
    })
    .await;
}
