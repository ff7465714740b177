//! A complete node without I/O: Raft, the store and the pending client requests. This is the
//! interface that drivers use; see the [driver contract](crate).
//!
//! A node serves reads itself and forwards writes to the leader. When the leader changes, pending
//! requests fail immediately instead of timing out. Clients can then retry reads, and also writes
//! with a session, which are idempotent. For clients that do not retry, the node does so itself.
//!
//! A replica consists of *parts*, which are in `requests`, `storage`, `health` and `settings`. Each
//! owns its state, reads Raft and the store through a `&State`, and returns what it has decided.
//! Only the *wiring*, the methods of [`Replica`] in this module, changes Raft, the store or the
//! effects. [`Replica::effects_within`] shows in which order the parts run.

mod apply;
mod background;
mod directives;
mod history_check;
mod memory;
mod proposing;
mod responses;
mod routing;
mod snapshots;
mod status;
mod store_files;
#[cfg(test)]
pub(crate) mod tests;

pub use status::Overview;

use crate::config::Config;
use crate::effects::{Dropped, Effects};
use crate::health::availability::AvailabilityTracker;
use crate::health::clocks::Clocks;
use crate::health::history_check::Witness;
use crate::health::lease_clock::Ticks;
use crate::health::speed_check::SpeedCheck;
use crate::health::state_check::StateChecks;
use crate::input::Input;
use crate::jobs::Job;
use crate::jobs::Work;
use crate::message::{Envelope, PeerBody};
use crate::replica::directives::Directives;
use crate::replica::snapshots::Snapshots;
use crate::requests::administration::Administration;
use crate::requests::authentication::Authentication;
use crate::requests::barriers::Barriers;
use crate::requests::batches::Proposals;
use crate::requests::calls::{Attempt, Calls};
use crate::requests::forwards::Forwards;
use crate::requests::log_reads::PageEnds;
use crate::requests::lost_forwards::Inquiries;
use crate::requests::records::{Origin, Records, RequestId};
use crate::requests::renewal_rounds::RenewalRounds;
use crate::requests::replica_counts::ReplicaCounts;
use crate::requests::results::Queries;
use crate::requests::write_queue::Writes;
use crate::requests::{admission, lost_forwards, results};
use crate::settings::maintenance::{Maintenance, SUBSCRIPTION};
use crate::settings::profile::Publisher;
use crate::settings::quota::Quotas;
use crate::settings::version::Versions;
use crate::state::State;
use crate::storage::fetches::Fetch;
use crate::storage::fetches::Spools;
use crate::storage::garbage::Garbage;
use crate::storage::{CloneHolder, DiskCapacity, Storage, StorageInput};
use raft_kv_consensus::{
    self as raft, Durable, Hint, Output, Raft, RestoreError, SnapshotWrite, WriteBatch,
};
use raft_kv_log::wal::DiskWrite;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::time::Instant;
use raft_kv_store::fair::Holder;
use raft_kv_store::watch::Watchers;
use raft_kv_store::{Accounts, Store, Unlimited};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

/// One node of the cluster: Raft and the state machine that it replicates.
#[derive(Clone, Debug)]
pub struct Replica {
    // The tests of the parts use the two fields that the crate can see.
    pub(crate) state: State,
    clocks: Clocks,
    /// The work of applying and responding since `effects` last began.
    work: Work,
    records: Records,
    calls: Calls,
    writes: Writes,
    proposals: Proposals,
    renewal_rounds: RenewalRounds,
    replica_counts: ReplicaCounts,
    forwards: Forwards,
    barriers: Barriers,
    queries: Queries,
    administration: Administration,
    inquiries: Inquiries,
    tracker: AvailabilityTracker,
    speed_check: SpeedCheck,
    watchers: Watchers,
    maintenance: Maintenance,
    versions: Versions,
    pub(crate) state_checks: StateChecks,
    /// `None` without [`Config::recall`].
    witness: Option<Witness>,
    quotas: Quotas,
    publisher: Publisher,
    garbage: Garbage,
    storage: Storage,
    authentication: Authentication,
    ticks: Ticks,
    snapshots: Snapshots,
    spools: Spools,
    page_ends: PageEnds,
    directives: Directives,
    /// Whether the last [`Input::Idle`] has left work undone.
    is_defragmenting: bool,
    effects: Effects,
}

impl Replica {
    /// Restores a node from its durable state. It starts as a follower (§5.2). If `durable` names a
    /// snapshot, the driver must also step [`Input::SnapshotLoaded`].
    ///
    /// # Errors
    ///
    /// As for [`Raft::restore`].
    pub fn restore(config: Config, durable: Durable, now: Instant) -> Result<Self, RestoreError> {
        let applied = durable.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        let mut rng = Pcg32::seed_from_u64(!config.seed);
        let mut raft = Raft::restore(config.for_raft(), durable, now)?;
        for hold in config.holds.iter() {
            raft.step(now, raft::Input::Hint(Hint::Hold(hold)));
        }
        // The first output only delivers entries, or requests the load that the driver has begun.
        let delivered = raft.output().map_or(applied.index, |output| output.committed.last());
        let mut store = Store::default();
        let restored_commit = raft.commit_index();
        store.values_mut().set_limits(config.limits.values);
        let mut replica = Self {
            ticks: Ticks::new(raft.log().last()),
            state: State {
                config,
                now,
                raft,
                store,
                delivered,
                applied,
                command_applied_at: now,
                applying: None,
                acknowledged: Default::default(),
                restored_commit,
            },
            clocks: Clocks::default(),
            work: Work::default(),
            records: Records::default(),
            proposals: Proposals::default(),
            renewal_rounds: RenewalRounds::default(),
            replica_counts: ReplicaCounts::default(),
            barriers: Barriers::default(),
            administration: Administration::default(),
            queries: Queries::default(),
            writes: Writes::default(),
            inquiries: Inquiries::default(),
            tracker: AvailabilityTracker::new(now),
            speed_check: SpeedCheck::default(),
            watchers: Watchers::default(),
            maintenance: Maintenance::default(),
            versions: Versions::default(),
            state_checks: StateChecks::default(),
            witness: None,
            quotas: Quotas::default(),
            publisher: Publisher::default(),
            garbage: Garbage::default(),
            storage: Storage::default(),
            authentication: Authentication::default(),
            snapshots: Snapshots::default(),
            spools: Spools::default(),
            page_ends: PageEnds::default(),
            forwards: Forwards::new(Ticket(rng.next_u64() >> 1)),
            calls: Calls::new(rng.next_u64()),
            directives: Directives::default(),
            is_defragmenting: false,
            effects: Effects::default(),
        };
        replica.configure_parts();
        Ok(replica)
    }

    /// Gives the parts those settings of which they keep a record.
    fn configure_parts(&mut self) {
        let Config { id, incarnation, .. } = self.state.config;
        self.storage.checkpoints.on_applied(self.state.config.skipped);
        if let Some(recall) = self.state.config.recall.take() {
            self.on_recalled(&recall);
        }
        if let Some(version) = self.state.config.cluster_version_max {
            self.versions.record(&self.state, id, version);
        }
        if self.state.config.undo.is_some() {
            self.start_undo();
        }
        // The disk's capacity is added to the record of the memory's, so it comes second.
        if let Some(bytes) = self.state.config.capacity_bytes {
            self.quotas.record(&self.state, id, incarnation, bytes);
        }
        if let Some(bytes) = self.state.config.disk_bytes {
            self.on_storage_input(StorageInput::Capacity(Some(DiskCapacity::of(bytes))));
        }
    }

    /// Processes one input. The results appear in the next [`Replica::effects`].
    ///
    /// # Panics
    ///
    /// If a message shows that one of Raft's safety properties has been violated.
    pub fn step(&mut self, now: Instant, input: Input) {
        self.state.now = self.state.now.max(now);
        match input {
            Input::Peer(envelope) => self.on_envelope(envelope),
            Input::PeerGone(node) => self.hint(Hint::PeerGone(node)),
            Input::PeerLinked(node) => {
                self.hint(Hint::PeerLinked(node));
                self.testify_on_link(node);
                self.storage.repairs.on_linked(node);
                self.storage.backfill.on_linked(node);
                self.clocks.on_linked(node);
                // Their withdrawals may have been lost with the old link, or with the old process.
                for id in self.writes.take_forwards(node) {
                    self.respond_to(id, Err(admission::OVERLOADED));
                }
                if self.state.raft.leader() == Some(node)
                    && let Some(inquiry) = self.inquiries.inquire(&self.state, &self.forwards, true)
                {
                    self.send(node, inquiry);
                }
            }
            Input::PeerBusy(node, incarnation) => self.hint(Hint::PeerBusy(node, incarnation)),
            Input::Forwarding(ticket) => self.wait_for_transfer(ticket),
            Input::Outpaced(node) => self.hint(Hint::Outpaced(node)),
            Input::Client { ticket, flow, caller, request: checked } => {
                let origin = Origin::new(ticket.into(), flow);
                self.accept(Attempt { origin, caller, checked }, false);
            }
            Input::Call { ticket, flow, caller, request: checked } => {
                let origin = Origin::new(ticket.into(), flow);
                self.accept(Attempt { origin, caller, checked }, true);
            }
            Input::Barrier { ticket, is_call } => self.accept_barrier(ticket, is_call),
            Input::Release(ticket) => self.release(ticket),
            Input::Room { holder: Holder::Reply(ticket), result } => {
                self.on_room_for_reply(ticket, result);
            }
            Input::Room { holder: Holder::Changes(stream), result } => {
                self.watchers.on_room(stream, result, &self.state.store, &mut self.effects.watch);
            }
            Input::Persisted(seq) => self.state.raft.step(now, raft::Input::Persisted(seq)),
            Input::Wake => self.state.raft.step(now, raft::Input::Wake),
            Input::DiskFull(is_full) => {
                self.storage.set_log_full(is_full);
                self.update_fullness();
            }
            Input::Snapshot => self.storage.checkpoints.request(),
            Input::Watch { stream, flow, caller, request } => {
                self.on_watch_request(stream, flow, caller, request);
            }
            Input::JobDone(result) => self.on_job_done(result),
            Input::SnapshotLoaded(snapshot) => self.load_snapshot(*snapshot),
            Input::Fetched(fetched) => self.on_fetched(fetched),
            Input::WallClock(time) => self.clocks.on_own_clock(&self.state, time),
            Input::Capacity(node, incarnation, bytes) => {
                self.quotas.record(&self.state, node, incarnation, bytes);
            }
            Input::Quota(bytes) => self.state.config.quota_bytes = bytes,
            Input::SupportedVersion(node, version) => {
                self.versions.record(&self.state, node, version);
            }
            Input::Login(setup) => self.authentication.set(setup),
            Input::Storage(input) => self.on_storage_input(input),
            Input::Hold(hold) => self.hint(Hint::Hold(hold)),
            Input::Lift(hold) => self.hint(Hint::Lift(hold)),
            Input::Backup(id) => self.clone_for_backup(id),
            Input::Idle => self.defragment(),
        }
    }

    /// Takes the disk write and messages that are ready, without applying committed entries first.
    /// The disk and the peers can then work in parallel with the apply step (thesis §10.2.1).
    /// Follow it with [`Replica::effects`].
    pub fn urgent_effects(&mut self) -> Effects {
        self.take_output();
        self.take_effects()
    }

    /// Like [`Replica::effects_within`] at the time of the last step, for a driver that has just
    /// stepped the node and does not limit its clients' memory.
    pub fn effects(&mut self) -> Effects {
        self.effects_within(self.state.now, &mut Unlimited).with_all_replies()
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
        self.state.now = self.state.now.max(now);
        self.work = Work::default();
        let is_loading = self.state.raft.inspect().is_loading();
        let is_stopped = self.is_stopped();
        let has_store = !is_loading && !is_stopped;

        // 1. Apply. Every later step sees the newest store, and a leader that has just stepped down
        //    still answers the writes that it has committed.
        self.state.delivered = self.state.raft.take_committed().last();
        self.limit_unapplied();
        let mut stall = None;
        // A stopped node learns of no more commits, but needs the users and the revision that the
        // committed part of its log leads to.
        if !is_loading {
            self.hash_if_at_target();
            stall = self.apply();
            self.limit_unapplied();
        }
        self.storage.stalls.set_apply(&self.state, stall);
        self.complete_changes();

        // 2. End the attempts that are over, and then retry their calls. Both depend on the
        //    availability. This frees room in the window for step 4.
        self.check_speed(stall);
        self.update_availability();
        if is_stopped {
            self.abandon_requests();
        } else {
            self.complete_forwards();
        }
        if !has_store {
            self.abandon_writes();
        }
        self.expire_requests();
        self.poll_calls();
        self.effects.fetches.extend(self.spools.release(&self.state));
        self.help_repairs();
        self.serve_backfills();
        self.compare_clocks();
        if !has_store {
            self.update_fullness();
            self.report_limits();
            self.start_watch_loads();
            self.take_output();
            self.direct_driver();
            return self.take_effects();
        }

        // 3. Watches read the history before it is freed, and a snapshot holds only what is left.
        self.serve_watches(accounts);
        self.start_watch_loads();
        self.collect_garbage();
        self.shrink_cache();
        self.poll_repairs();
        self.storage.poll_purge(&self.state);
        self.maybe_snapshot();
        self.storage.poll_retry(&self.state);

        // 4. Feed Raft. The node's own commands go first, so that no client delays the lease clock.
        self.maintain();
        self.serve_writes();
        self.check_state(StateChecks::poll);
        self.release_last_chunks();

        // 5. Take Raft's output once, so that all proposals share one write and one message.
        self.take_output();

        // 6. Serve the reads that this output confirms. Nothing may be passed to Raft any more,
        //    because it would wait for the next call.
        self.serve_reads();
        self.complete_counts();
        self.serve_queries(accounts);
        self.page_ends.release(|ticket| results::is_deferred(&self.records, ticket));
        self.records.shrink();
        self.release_snapshot();
        self.direct_driver();
        self.take_effects()
    }

    fn take_effects(&mut self) -> Effects {
        self.storage.take_tasks(&mut self.effects.storage);
        self.queries.take_cancelled(&mut self.effects.cancelled);
        std::mem::take(&mut self.effects)
    }

    /// Whether there are entries to apply, or other work on the store that could delay the
    /// [urgent effects](Self::urgent_effects).
    pub fn has_work(&self) -> bool {
        let has_other_work = || {
            self.watchers.has_work(&self.state.store)
                || self.has_garbage()
                || self.exceeds_cache()
                || self.forwards.has_confirmed(self.state.applied.index)
                || self.spools.has_work()
                || self.queries.has_work()
        };
        !self.state.raft.inspect().is_loading()
            && (self.can_apply() || (!self.is_stopped() && has_other_work()))
    }

    /// The latest time at which the driver must step [`Input::Wake`].
    pub fn deadline(&self) -> Instant {
        if self.has_work() || self.storage.has_ready_write() || self.is_defragmenting {
            return self.state.now;
        }
        let deadlines = [
            self.calls.deadline(),
            self.writes.deadline(),
            self.proposals.deadline(),
            self.replica_counts.deadline(),
            self.forwards.deadline(),
            self.inquiries.deadline(&self.state, &self.forwards),
            self.barriers.deadline(),
            self.administration.deadline(),
        ];
        deadlines.into_iter().fold(self.state.raft.deadline(), Instant::min)
    }

    fn on_envelope(&mut self, envelope: Envelope) {
        let Envelope { from, incarnation, to, body } = envelope;
        // Raft must accept a leader that it does not know yet, and that needs the time. No other
        // non-member has a say here.
        let is_known = self.state.raft.configuration().members.contains_key(&from)
            || self.state.raft.leader() == Some(from);
        let may_be_leader =
            matches!(body, PeerBody::Raft(_) | PeerBody::Testimony(_) | PeerBody::Clock(_));
        if to != self.state.config.id || !(is_known || may_be_leader) {
            return;
        }
        self.state_checks.on_heard(from, incarnation);
        match body {
            PeerBody::Raft(message) => {
                if let Some(refusal) =
                    self.quotas.refusal(&self.state, &self.storage, from, message.term)
                {
                    return self.send(from, PeerBody::Quota(refusal));
                }
                if self.has_common_history(from, &message) {
                    self.tracker.on_message(self.state.now, &message);
                    self.on_raft_message(raft::Envelope { from, incarnation, to, message });
                }
            }
            PeerBody::Testimony(testimony) => self.on_testimony(from, incarnation, &testimony),
            PeerBody::Forward { ticket, term, .. } if term != self.state.raft.term() => {
                let response = Err(Error::NotLeader { hint: self.state.raft.leader() });
                self.send(from, PeerBody::Forwarded { ticket, response });
            }
            PeerBody::Forward { ticket, caller, request, flow, .. } => {
                // The follower responds to its client once it has applied the write itself.
                self.hint(Hint::AnnounceCommits(from, self.state.now + SUBSCRIPTION));
                let origin = Origin::new(RequestId::of_peer(from, ticket), flow);
                // The network may have duplicated the message.
                if self.records.get(origin.id).is_none() {
                    self.attempt(Attempt { origin, caller, checked: (*request).into() });
                }
            }
            PeerBody::Forwarded { ticket, response } => self.on_forward_response(ticket, response),
            PeerBody::Withdraw { ticket } => {
                let id = RequestId::of_peer(from, ticket);
                if self.writes.cancel(id) {
                    self.records.take(id);
                }
            }
            PeerBody::Inquire { tickets } => {
                for ticket in lost_forwards::lost(from, tickets, &self.records) {
                    let response = Err(Error::OutcomeUnknown);
                    self.send(from, PeerBody::Forwarded { ticket, response });
                }
            }
            PeerBody::Subscribe => {
                self.hint(Hint::AnnounceCommits(from, self.state.now + SUBSCRIPTION));
            }
            PeerBody::Profile(profile) => {
                self.hint(Hint::Profile(from, incarnation, profile));
            }
            PeerBody::Repair(message) => self.on_repair_message(from, message),
            PeerBody::Backfill(message) => {
                let step = self.storage.backfill.on_message(from, message);
                self.take_backfill_step(step);
            }
            PeerBody::Clock(message) => {
                if let Some(answer) = self.clocks.on_message(&self.state, from, message) {
                    self.send(from, PeerBody::Clock(answer));
                }
            }
            PeerBody::Speed(message) => self.on_speed_message(from, message),
            PeerBody::RequestTick => self.ticks.on_request(),
            PeerBody::Quota(message) => self.quotas.on_message(&self.state, from, message),
            PeerBody::StateCheck(message) => self.check_state(|checks, state, actions| {
                checks.on_message(state, from, incarnation, message, actions);
            }),
        }
    }

    /// Hands Raft the batch and the barrier that have formed, and converts its output into effects.
    fn take_output(&mut self) {
        if self.proposals.is_due(&self.state) {
            self.propose_batch();
        }
        if let Some(token) = self.barriers.close(&self.state) {
            self.state.raft.read(self.state.now, token).expect("the leader is known");
        }
        self.follow_history();
        let new = self.state.raft.output().and_then(|output| self.on_output(output));
        self.effects.write = self.storage.next_write(&self.state, new);
        let is_held = self.storage.holds_writes();
        self.storage.stalls.set_log(&self.state, is_held);
    }

    /// Adds all of `output` to the effects, except for its write, which it returns.
    fn on_output(&mut self, output: Output) -> Option<DiskWrite> {
        let Output {
            messages,
            write,
            load,
            committed,
            reads,
            chunks,
            entries,
            events,
            compacted,
            ..
        } = output;
        self.state.delivered = committed.last();
        self.effects.fetches.extend(entries.into_iter().map(Fetch::from));
        self.effects
            .fetches
            .extend(chunks.into_iter().filter_map(|chunk| self.spools.request(chunk)));
        if load.is_some() {
            self.effects.load = self.state.raft.snapshot().cloned().map(Box::new);
        }
        for envelope in messages {
            self.send(envelope.to, PeerBody::Raft(envelope.message));
        }
        self.barriers.confirm(reads);
        self.effects.events.extend(events);
        self.effects.dropped.extend((!compacted.is_empty()).then_some(Dropped::Entries(compacted)));
        write.map(|batch| self.disk_write(batch))
    }

    /// Completes Raft's write with the content of its snapshot, if it has one.
    fn disk_write(&mut self, batch: WriteBatch) -> DiskWrite {
        let WriteBatch { seq, hard_state, received, snapshot: kind, first, entries, commit } =
            batch;
        let mut snapshot = None;
        let mut installed = None;
        match (kind, &self.snapshots.latest) {
            (Some(SnapshotWrite::Taken(_)), Some(latest)) if self.storage.begin_checkpoint() => {
                snapshot = Some(Box::new(latest.clone()));
            }
            (Some(SnapshotWrite::Received(meta)), _) => installed = Some(Box::new(meta)),
            _ => {}
        }
        DiskWrite { seq, hard_state, snapshot, received, installed, first, entries, commit }
    }

    /// Hands a job to the driver. Nothing else may, because its clone has to be registered.
    fn start_job(&mut self, job: Job) {
        if job.kind().holds_clone() {
            self.storage.clones.register(CloneHolder::Job);
        }
        self.effects.jobs.push(job);
    }

    fn hint(&mut self, hint: Hint) {
        self.state.raft.step(self.state.now, raft::Input::Hint(hint));
    }

    fn send_to_leader(&mut self, body: PeerBody) {
        if let Some(leader) = self.state.remote_leader() {
            self.send(leader, body);
        }
    }

    fn send(&mut self, to: NodeId, body: PeerBody) {
        let Config { id: from, incarnation, .. } = self.state.config;
        self.effects.send.push(Envelope { from, incarnation, to, body });
    }
}
