//! A complete node without I/O: Raft, the store and the pending client requests. This is the
//! interface that drivers use; see the [driver contract](crate).
//!
//! A node serves reads itself and forwards writes to the leader. When the leader changes, pending
//! requests fail immediately instead of timing out. Clients can then retry reads, and also writes
//! with a session, which are idempotent. For clients that do not retry, the node does so itself.

mod access;
mod apply;
mod availability;
mod calls;
mod forwards;
mod garbage;
mod jobs;
mod log_reads;
mod maintenance;
mod pending;
mod profile;
mod queries;
mod quota;
mod requests;
mod snapshots;
mod state_check;
#[cfg(test)]
mod tests;
mod ticks;
mod version;
mod writes;

pub use availability::Availability;
pub use jobs::{Job, JobResult};
pub use quota::QuotaMessage;
pub use state_check::{StateCheckId, StateCheckMessage};

use crate::archive::Lineage;
use crate::collections::chunked_vec::ChunkedVec;
use crate::config::{Config, Limits};
use crate::error::Error;
use crate::fair::{Accounts, Flow, Holder, Unlimited};
use crate::id::{EntryId, Incarnation, Index, NodeId, Ticket, WriteSeq};
use crate::link::Lane;
use crate::raft::disk::{Durable, WriteBatch};
use crate::raft::event::Event;
use crate::raft::membership::Profile;
use crate::raft::message::{Entry, Message, SnapshotMeta};
use crate::raft::progress::Progress;
use crate::raft::{Output, Raft};
use crate::replica::availability::Monitor;
use crate::replica::calls::Calls;
use crate::replica::garbage::Garbage;
use crate::replica::log_reads::PageEnds;
use crate::replica::maintenance::{Maintenance, SUBSCRIPTION};
use crate::replica::pending::{Origin, Pending};
use crate::replica::profile::Publisher;
use crate::replica::queries::Queries;
use crate::replica::quota::Quotas;
use crate::replica::snapshots::Snapshots;
use crate::replica::state_check::StateChecks;
use crate::replica::ticks::Ticks;
use crate::replica::version::Versions;
use crate::replica::writes::Writes;
use crate::request::{
    Applied, FollowerStatus, Request, Resources, Response, Status, StoreStatus, TxnLimits,
};
use crate::store::auth::Caller;
use crate::store::watch::{WatchRequest, WatchResponse, Watchers};
use crate::store::{Store, write_bytes_max};
use crate::time::{ClusterTime, Instant, UnixTime};
use crate::wal::{Snapshot, Write};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// An input to [`Replica::step`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A message from another node.
    Peer(Envelope),
    /// The link to this peer has ended, and its host refuses connections. A false report can
    /// cause an election, but nothing worse.
    PeerGone(NodeId),
    /// There is a new link to this peer, so earlier messages to and from it may have been lost. The
    /// node repeats at once what it would otherwise repeat after a few heartbeats.
    PeerLinked(NodeId),
    /// A large message to or from this incarnation of a peer is moving slowly. The peer counts as
    /// alive, although its heartbeats or replies may be late.
    PeerBusy(NodeId, Incarnation),
    /// One attempt of a client that retries by itself. The response appears in [`Effects::reply`]
    /// with the same ticket.
    Client {
        /// The driver's ID for the request. Must not be reused.
        ticket: Ticket,
        /// Whose share of the node it takes.
        flow: Flow,
        /// Who sent the request, as verified by the driver.
        caller: Caller,
        /// The request.
        request: Request,
    },
    /// Like [`Input::Client`], for a client that does not retry. The node retries a read or a write
    /// for up to [`Timing::call_timeout`](crate::config::Timing::call_timeout), and the write takes
    /// effect at most once.
    Call {
        /// The driver's ID for the request. Must not be reused.
        ticket: Ticket,
        /// Whose share of the node it takes.
        flow: Flow,
        /// Who sent the request, as verified by the driver.
        caller: Caller,
        /// The request.
        request: Request,
    },
    /// The client of a request has gone. The node stops working on it, though a write may still
    /// take effect, and a response may still follow.
    Release(Ticket),
    /// Ends the [wait](crate::fair::Demand::may_wait) for a reservation.
    Room {
        /// What has waited.
        holder: Holder,
        /// Whether the driver now holds the memory, for which the replica will ask again. If not,
        /// the request or the watch fails with this error.
        result: Result<(), Error>,
    },
    /// All writes up to and including this one are durable.
    Persisted(WriteSeq),
    /// The [deadline](Replica::deadline) has passed. Early or spurious wakeups are harmless.
    Wake,
    /// The disk has become too full for more commands (`true`), or has free space again (`false`).
    /// The driver must reserve space for the writes already in flight, and for small writes without
    /// commands (term, vote, configuration).
    DiskFull(bool),
    /// Takes a snapshot now (§7), however short the log is. Ignored if a snapshot is being sent or
    /// the disk is full.
    Snapshot,
    /// A message on a watch stream. The responses appear in [`Effects::watch`]. The driver must
    /// acknowledge them, and close the stream when its client is gone.
    Watch {
        /// The driver's ID for the stream. Must not be reused.
        stream: Ticket,
        /// Whose share of the node it takes.
        flow: Flow,
        /// Who sent the message, as verified by the driver.
        caller: Caller,
        /// The message.
        request: WatchRequest,
    },
    /// A job from [`Effects::jobs`] has finished.
    JobDone(JobResult),
}

/// A message between replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The sender.
    pub from: NodeId,
    /// The sender's incarnation.
    pub incarnation: Incarnation,
    /// The recipient.
    pub to: NodeId,
    /// The message.
    pub body: PeerBody,
}

/// The content of an [`Envelope`]. Variant order is part of the wire format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PeerBody {
    /// A Raft protocol message.
    Raft(Message),
    /// A client write forwarded to the leader. It always has a session, because the network may
    /// duplicate it.
    Forward {
        /// The forwarding node's ID for the request.
        ticket: Ticket,
        /// Who sent the request, as verified by the forwarding node.
        caller: Caller,
        /// The request, boxed to keep the other variants small.
        request: Box<Request>,
        /// Whose share of the leader it takes.
        flow: Flow,
    },
    /// The leader's response to a forwarded request.
    Forwarded {
        /// The ticket of the [`PeerBody::Forward`] message.
        ticket: Ticket,
        /// The response.
        response: Result<Applied, Error>,
    },
    /// A follower with watches asks its leader to announce commits without delay, for a few
    /// seconds.
    Subscribe,
    /// A step in the comparison of the members' stores.
    StateCheck(StateCheckMessage),
    /// A report of disk space, or the refusal of a learner.
    Quota(QuotaMessage),
    /// A member asks its leader to publish its profile.
    Profile(Profile),
    /// A follower asks after forwarded writes that have had no response. The leader answers
    /// [`Error::OutcomeUnknown`] for each that it is not working on.
    Inquire {
        /// The lane of those writes. The inquiry takes it too, so it cannot overtake them.
        lane: Lane,
        /// The tickets of their [`PeerBody::Forward`] messages.
        tickets: Vec<Ticket>,
    },
}

/// Work for the driver. The fields can be handled independently of each other; see the [driver
/// contract](crate).
#[derive(Clone, Debug, Default, PartialEq)]
#[must_use]
pub struct Effects {
    /// A write to make durable, in order, and then report with [`Input::Persisted`].
    pub write: Option<Write>,
    /// A leader's snapshot that is now on disk. The driver reads it, after it has freed what was
    /// [dropped](Effects::dropped), and passes it to [`Replica::load_snapshot`].
    pub load: Option<Box<SnapshotMeta>>,
    /// Messages to send. They may be lost, reordered and, unless [`Config::no_duplicates`] is set,
    /// duplicated.
    pub send: Vec<Envelope>,
    /// Responses to client requests.
    pub reply: Vec<(Ticket, Response)>,
    /// Responses on watch streams. Those of one stream must be delivered in order.
    pub watch: Vec<(Ticket, WatchResponse)>,
    /// Long computations. The driver runs each, on any thread and in any order, and reports its
    /// result with [`Input::JobDone`].
    pub jobs: Vec<Job>,
    /// Events for logs, traces and visualization.
    pub events: Vec<Event>,
    /// Large values to free. That can be slow, so a driver with threads does it in the background.
    pub dropped: Vec<Dropped>,
}

/// A large value that the node no longer needs.
#[derive(Clone, Debug, PartialEq)]
pub enum Dropped {
    /// Entries removed by log compaction.
    Entries(ChunkedVec<Entry>),
    /// The state of a released snapshot, or a state replaced by the leader's snapshot.
    Store(Box<Store>),
}

/// One node of the cluster: Raft and the state machine that it replicates.
#[derive(Clone, Debug)]
pub struct Replica {
    config: Config,
    now: Instant,
    /// The driver's latest reading of the wall clock.
    wall_clock: UnixTime,
    raft: Raft,
    store: Store,
    applied: EntryId,
    /// The commit index that was on disk at startup.
    restored_commit: Index,
    /// The entry that a job is applying.
    applying: Option<EntryId>,
    /// The work of the current phase of `effects`.
    work_done: usize,
    calls: Calls,
    queries: Queries,
    writes: Writes,
    monitor: Monitor,
    watchers: Watchers,
    maintenance: Maintenance,
    versions: Versions,
    state_checks: StateChecks,
    quotas: Quotas,
    publisher: Publisher,
    garbage: Garbage,
    ticks: Ticks,
    snapshots: Snapshots,
    page_ends: PageEnds,
    pending: Pending,
    effects: Effects,
}

impl Replica {
    /// Restores a node from its durable state. It starts as a follower (§5.2). If `durable` names a
    /// snapshot, the driver must also call [`Replica::load_snapshot`].
    pub fn restore(config: Config, durable: Durable, now: Instant) -> Self {
        let applied = durable.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        let mut rng = Pcg32::seed_from_u64(!config.seed);
        let raft = Raft::restore(config.clone(), durable, now);
        Self {
            restored_commit: raft.commit_index(),
            ticks: Ticks::new(raft.log().last()),
            raft,
            config,
            now,
            wall_clock: UnixTime(0),
            store: Store::default(),
            applied,
            applying: None,
            work_done: 0,
            queries: Queries::default(),
            writes: Writes::default(),
            monitor: Monitor::new(now),
            watchers: Watchers::default(),
            maintenance: Maintenance::default(),
            versions: Versions::default(),
            state_checks: StateChecks::default(),
            quotas: Quotas::default(),
            publisher: Publisher::default(),
            garbage: Garbage::default(),
            snapshots: Snapshots::default(),
            page_ends: PageEnds::default(),
            pending: Pending::new(Ticket(rng.next_u64() >> 1)),
            calls: Calls::new(rng.next_u64()),
            effects: Effects::default(),
        }
    }

    /// See [`Raft::delay_bootstrap`]. Call it before the first step.
    pub fn delay_bootstrap(&mut self, redial_delay: Duration) {
        self.raft.delay_bootstrap(redial_delay);
    }

    /// Sets the time that this node, as leader, records in the commands that it proposes from now
    /// on. It may jump in either direction, and affects nothing else.
    pub fn set_wall_clock(&mut self, time: UnixTime) {
        self.wall_clock = time;
    }

    /// Processes one input. The results appear in the next [`Replica::effects`].
    ///
    /// # Panics
    ///
    /// If a message shows that one of Raft's safety properties has been violated.
    pub fn step(&mut self, now: Instant, input: Input) {
        self.now = self.now.max(now);
        match input {
            Input::Peer(envelope) => self.on_envelope(envelope),
            Input::PeerGone(node) => self.raft.peer_gone(now, node),
            Input::PeerLinked(node) => {
                self.raft.peer_linked(now, node);
                self.inquire_after_reset(node);
            }
            Input::PeerBusy(node, incarnation) => self.raft.peer_busy(now, node, incarnation),
            Input::Client { ticket, flow, caller, request } => {
                self.on_client(ticket, flow, caller, request);
            }
            Input::Call { ticket, flow, caller, request } => {
                self.on_call(ticket, flow, caller, request);
            }
            Input::Release(ticket) => self.release(ticket),
            Input::Room { holder: Holder::Reply(ticket), result } => {
                self.on_room_for_reply(ticket, result);
            }
            Input::Room { holder: Holder::Changes(stream), result } => {
                self.watchers.on_room(stream, result, &self.store, &mut self.effects.watch);
            }
            Input::Persisted(seq) => self.raft.persisted(now, seq),
            Input::Wake => self.raft.wake(now),
            Input::DiskFull(is_full) => self.raft.disk_full(now, is_full),
            Input::Snapshot => self.snapshots.is_requested = true,
            Input::Watch { stream, flow, caller, request } => {
                self.on_watch_request(stream, flow, caller, request);
            }
            Input::JobDone(result) => self.on_job_done(result),
        }
    }

    /// Takes the disk write and messages that are ready, without applying committed entries first.
    /// The disk and the peers can then work in parallel with the apply step (thesis §10.2.1).
    /// Follow it with [`Replica::effects`].
    pub fn urgent_effects(&mut self) -> Effects {
        let output = self.raft.output();
        self.handle_output(output);
        std::mem::take(&mut self.effects)
    }

    /// Like [`Replica::effects_within`] at the time of the last step, for a driver that has just
    /// stepped the node and does not limit its clients' memory.
    pub fn effects(&mut self) -> Effects {
        self.effects_within(self.now, &mut Unlimited)
    }

    /// Applies committed entries, completes pending requests, and takes all accumulated effects.
    /// Large replies and watch events are reserved in `accounts` first.
    ///
    /// The entries that this proposes are stamped with `now`. The last step may be long ago, and a
    /// renewal stamped with its time would end the lease early.
    ///
    /// # Panics
    ///
    /// If a committed command cannot be decoded. Skipping it would make the replicas diverge.
    pub fn effects_within(&mut self, now: Instant, accounts: &mut dyn Accounts) -> Effects {
        self.now = self.now.max(now);
        self.work_done = 0;
        self.limit_unapplied();
        if self.raft.is_loading() {
            // Applying, reading and snapshotting all need the loaded state.
            self.raft.step_down_if_removed();
            self.update_availability();
            self.request_load();
            self.complete_forwards();
            self.abandon_writes();
            self.expire_requests();
            self.poll_calls();
            return self.urgent_effects();
        }
        if self.is_diverged() {
            self.update_availability();
            self.abandon_requests();
            self.poll_calls();
            return self.urgent_effects();
        }
        self.hash_if_at_target();
        self.apply();
        self.limit_unapplied();
        self.raft.step_down_if_removed();
        self.update_availability();
        self.complete_forwards();
        self.expire_requests();
        self.poll_calls();
        self.serve_watches(accounts);
        self.collect_garbage();
        self.maybe_snapshot();
        self.propose_maintenance();
        self.serve_writes();
        self.poll_state_check();
        let output = self.raft.output();
        self.handle_output(output);
        self.serve_reads();
        self.finish_replica_counts();
        self.serve_queries(accounts);
        self.send_chunk();
        self.release_snapshot();
        std::mem::take(&mut self.effects)
    }

    /// The latest time at which the driver must step [`Input::Wake`].
    pub fn deadline(&self) -> Instant {
        let has_work = self.can_apply()
            || self.watchers.has_work(&self.store)
            || self.has_garbage()
            || self.pending.has_confirmed_forward(self.applied.index)
            || !self.snapshots.wanted_chunks.is_empty()
            || self.queries.has_work();
        if has_work && !self.raft.is_loading() && !self.is_diverged() {
            return self.now;
        }
        let requests =
            self.pending.deadline().min(self.calls.deadline()).min(self.inquiry_deadline());
        self.raft.deadline().min(requests).min(self.writes.deadline())
    }

    fn on_envelope(&mut self, envelope: Envelope) {
        let Envelope { from, incarnation, to, body } = envelope;
        if to != self.config.id {
            return;
        }
        match body {
            PeerBody::Raft(message) => {
                if self.refuse_if_too_small(from, message.term) {
                    return;
                }
                self.monitor.on_message(self.now, &message);
                self.raft.step(self.now, from, incarnation, message);
                self.receive_chunk();
            }
            PeerBody::Forward { ticket, caller, request, flow } => {
                // The follower responds to its client once it has applied the write itself.
                self.raft.announce_commits_to(from, self.now + SUBSCRIPTION);
                self.on_request(Origin::Peer { node: from, ticket, flow }, caller, *request);
            }
            PeerBody::Forwarded { ticket, response } => {
                let no_duplicates = self.config.no_duplicates;
                let reply = self.pending.on_forward_response(ticket, response, no_duplicates);
                if let Some((ticket, response)) = reply {
                    self.reply(ticket, response);
                }
            }
            PeerBody::Inquire { tickets, .. } => self.on_inquiry(from, tickets),
            PeerBody::Subscribe => self.raft.announce_commits_to(from, self.now + SUBSCRIPTION),
            PeerBody::Profile(profile) => {
                self.raft.publish_profile(self.now, (from, incarnation), profile);
            }
            PeerBody::Quota(message) => self.on_quota_message(from, message),
            PeerBody::StateCheck(message) => {
                self.on_state_check_message(from, incarnation, message);
            }
        }
    }

    /// Converts Raft's output into effects.
    fn handle_output(&mut self, output: Output) {
        let Output { write, reads, chunks, compacted, events } = output;
        if let Some(write) = write {
            let WriteBatch {
                seq,
                hard_state,
                snapshot,
                received,
                replaces_log,
                first,
                entries,
                commit,
            } = write;
            let installed = self.raft.snapshot().filter(|_| replaces_log).cloned().map(Box::new);
            let snapshot = self.snapshots.latest.as_ref().filter(|_| snapshot);
            let snapshot = snapshot.map(|encoder| Box::new(encoder.snapshot().clone()));
            self.effects.write = Some(Write {
                seq,
                hard_state,
                snapshot,
                received,
                installed,
                first,
                entries,
                commit,
            });
        }
        self.send_messages();
        self.pending.confirm_reads(reads);
        self.effects.events.extend(events);
        let compacted = compacted.into_iter().filter(|entries| !entries.is_empty());
        self.effects.dropped.extend(compacted.map(Dropped::Entries));
        self.snapshots.wanted_chunks.extend(chunks.into_iter().map(|wanted| (wanted.to, wanted)));
    }

    /// Moves Raft's outgoing messages into the effects.
    fn send_messages(&mut self) {
        let Config { id: from, incarnation, .. } = self.config;
        for (to, message) in self.raft.take_messages() {
            self.effects.send.push(Envelope {
                from,
                incarnation,
                to,
                body: PeerBody::Raft(message),
            });
        }
    }

    fn send(&mut self, to: NodeId, body: PeerBody) {
        let Config { id: from, incarnation, .. } = self.config;
        self.effects.send.push(Envelope { from, incarnation, to, body });
    }
}

/// Read-only accessors.
impl Replica {
    /// The node's current status, as shown by `raft-cli status`.
    pub fn status(&self) -> Status {
        let raft = &self.raft;
        let follower = |(node, progress): (&NodeId, &Progress)| FollowerStatus {
            node: *node,
            match_index: progress.match_index,
            last_contact_ms: progress
                .heard_at
                .map(|at| u64::try_from((self.now - at).as_millis()).unwrap_or(u64::MAX)),
        };
        let (history_evictions, reach) = self.early_evictions();
        Status {
            node: raft.id(),
            role: raft.role_name(),
            term: raft.term(),
            leader: raft.leader(),
            last_index: raft.log().last_index(),
            durable_index: raft.log().durable(),
            commit_index: raft.commit_index(),
            applied_index: if raft.is_loading() { Index(0) } else { self.applied.index },
            snapshot_index: raft.snapshot_last().index,
            keys: self.store.len() as u64,
            store: StoreStatus {
                revision: self.store.revision(),
                compact_revision: self.store.compact_revision(),
                bytes: self.store.total_bytes(),
                used_bytes: self.store.used_bytes(),
                quota_bytes: self.store.quota(),
                leases: self.store.lease_count() as u64,
                watches: self.watchers.len() as u64,
                cluster_version: self.cluster_version(),
                history_evictions,
                history_cut_to_seconds: reach.map(|reach| reach.as_secs()),
            },
            disk: raft.disk_health(),
            resources: Resources::default(),
            configuration: raft.configuration().clone(),
            followers: raft.followers().map(follower).collect(),
            configuration_index: raft.configuration_index(),
            not_ready: raft.not_ready(self.applied.index),
            state_check: self.state_check_status(),
            alarms: self.store.alarms().collect(),
            backups: self.store.backups(),
            first_cluster: Lineage::of(raft.configuration(), &self.store).first_cluster,
            wall_time_lead_seconds: self.store.wall_time_lead().as_secs(),
            txn_limits: TxnLimits {
                operations_max: self.config.limits.txn_ops_max as u64,
                bytes_max: write_bytes_max(self.store.quota())
                    .min(self.config.limits.request_bytes_max) as u64,
            },
        }
    }

    /// Whether the store is a complete, though possibly old, state of the cluster. It is not before
    /// the node has applied its own admission, or while it replays its log after a restart.
    pub fn has_complete_state(&self) -> bool {
        !self.raft.is_loading()
            && !self.raft.is_superseded()
            && !self.is_diverged()
            && self.applied.index >= self.restored_commit
            && self.raft.is_admitted_by(self.applied.index)
    }

    /// This node's limits.
    pub fn limits(&self) -> &Limits {
        &self.config.limits
    }

    /// The store, with all entries up to [`Replica::applied_index`] applied. It has no keys while
    /// the node [is loading](Raft::is_loading).
    pub fn store(&self) -> &Store {
        &self.store
    }

    /// The applied state with the latest configuration, for a backup. Takes constant time. Returns
    /// `None` while the state is being loaded.
    pub fn clone_state(&self) -> Option<Snapshot> {
        let (time, configuration) = (self.applied_time(), self.raft.configuration());
        let meta = SnapshotMeta { last: self.applied, time, configuration: configuration.clone() };
        (!self.raft.is_loading()).then(|| Snapshot { meta, store: self.store.clone() })
    }

    /// The timestamp of the last applied entry.
    fn applied_time(&self) -> ClusterTime {
        let entry = self.raft.log().entry(self.applied.index).map(|entry| entry.time);
        entry.or(self.raft.snapshot().map(|meta| meta.time)).unwrap_or_default()
    }

    /// The Raft state.
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The index of the last entry applied to the store.
    pub fn applied_index(&self) -> Index {
        self.applied.index
    }
}
