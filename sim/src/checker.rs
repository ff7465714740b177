//! The invariant checker, which inspects the whole cluster after every event.
//!
//! The checker trusts no node. After each step it compares the node's state and output with its own
//! records:
//!
//! - the leader of each term, and the votes that elected it;
//! - every entry that was ever in any log, with a hash of the log up to that entry;
//! - the committed log, and a plain model of the store that results from it;
//! - the requests and watches that each node has received;
//! - what each client has been told;
//! - a model of each node's disk;
//! - the acknowledgements and confirmations that the network has delivered to each node.
//!
//! The checks are incremental: their cost is proportional to what the step changed.
//! `checker/exemption.rs` lists the cases in which a check is waived.

mod access;
mod administration;
mod archive;
mod assertions;
mod bounds;
mod chain;
mod clients;
mod disk_model;
mod evidence;
mod exemption;
mod fingerprint;
mod foreign_leader;
pub(crate) mod frames;
mod freshness;
mod leases;
mod locks;
mod membership;
mod order;
mod plans;
mod promises;
mod queries;
mod responses;
mod state;
mod undo;
mod validity;
mod value_files;
mod view;
mod violation;
mod votes;
mod watches;

pub use evidence::Stamp;
pub use view::View;
pub use violation::{Check, CheckFailure, Property, Violation};

use crate::checker::access::WatchAccess;
use crate::checker::administration::Upgrade;
pub(crate) use crate::checker::archive::Archive;
pub(crate) use crate::checker::assertions::check_assertions;
use crate::checker::chain::{Chain, Chains, TrackedLog};
use crate::checker::clients::Clients;
pub(crate) use crate::checker::clients::Report;
use crate::checker::disk_model::DiskModel;
pub(crate) use crate::checker::disk_model::Restart;
use crate::checker::evidence::{Evidence, Tick};
pub(crate) use crate::checker::exemption::Exemption;
pub(crate) use crate::checker::foreign_leader::check_foreign_leader;
use crate::checker::leases::Leases;
pub(crate) use crate::checker::locks::{LOCK_NAME, LockReport};
pub(crate) use crate::checker::membership::check_quorum_active;
use crate::checker::order::Order;
use crate::checker::responses::Responses;
use crate::checker::state::Reference;
pub(crate) use crate::checker::violation::ensure;
use crate::checker::votes::Votes;
use crate::checker::watches::Watches;
use crate::linearizability::Operation;
use crate::linearizability::certificate::Effect;
use crate::sometimes::{Point, Sometimes};
pub(crate) use plans::PlanReport;
use raft_kv_consensus::internal::ChunkedVec;
use raft_kv_consensus::{Configuration, Durable, Entry, Event, Message};
use raft_kv_protocol::api::{Caller, WatchEvent, WatchRequest, WatchResponse, Write};
use raft_kv_protocol::config::{Limits, Timing};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{
    EntryId, Incarnation, Index, LeaseId, NodeId, Revision, Term, Ticket, WriteSeq,
};
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Effects, Envelope, PeerBody};
use raft_kv_store::Store;
use raft_kv_store::fair::Holder;
use std::collections::{BTreeMap, BTreeSet};

/// Checks the safety properties across all nodes of a simulated cluster.
#[derive(Clone, Debug)]
pub struct Checker {
    limits: Limits,
    initial_config: Configuration,
    leaders: BTreeMap<Term, NodeId>,
    votes: Votes,
    chains: Chains,
    committed: ChunkedVec<Committed>,
    reference: Reference,
    responses: Responses,
    watches: Watches,
    watch_access: WatchAccess,
    /// The nodes whose value files have had a corrupt byte.
    corrupted: BTreeSet<NodeId>,
    leases: Leases,
    clients: Clients,
    order: Order,
    upgrade: Upgrade,
    /// The size of the largest store that any node has had, in bytes.
    store_bytes_max: usize,
    /// Whether a node is handing out its urgent effects, before it can consider a snapshot.
    pub(crate) is_mid_step: bool,
    nodes: BTreeMap<NodeId, Box<TrackedNode>>,
    reads: BTreeMap<Ticket, PendingRead>,
    /// The highest entry for which each node has received a replica count from a leader.
    relayed_counts: BTreeMap<NodeId, Index>,
    evidence: Evidence,
    /// Whether a read that no quorum confirmed is a violation even if its result is correct.
    requires_confirmation: bool,
}

/// A linearizable read that a node has received and not yet answered.
#[derive(Clone, Copy, Debug)]
struct PendingRead {
    arrived: Tick,
    /// The number of committed entries when it arrived.
    committed: Index,
}

/// A committed entry.
#[derive(Clone, Copy, Debug)]
struct Committed {
    term: Term,
    chain: Chain,
    /// The term of the leader that committed it.
    in_term: Term,
}

/// A node's state after its previous step.
#[derive(Clone, Debug, Default)]
struct TrackedNode {
    incarnation: Incarnation,
    term: Term,
    vote: Option<NodeId>,
    leads: bool,
    commit: Index,
    applied: Index,
    snapshot: EntryId,
    last: EntryId,
    disk_is_full: bool,
    /// Whether it holds back writes from a time when its disk was not full.
    holds_earlier_writes: bool,
    /// Whether it has yet to load a leader's snapshot.
    is_installing: bool,
    transfers: bounds::Transfers,
    log: TrackedLog,
    disk: DiskModel,
}

impl Checker {
    /// Creates a checker for a cluster that is bootstrapped with `initial_config`.
    pub fn new(initial_config: Configuration, limits: Limits) -> Self {
        Self {
            initial_config,
            leaders: BTreeMap::new(),
            votes: Votes::default(),
            chains: Chains::default(),
            committed: ChunkedVec::default(),
            reference: Reference::new(limits.clone()),
            responses: Responses::default(),
            watches: Watches::default(),
            watch_access: WatchAccess::default(),
            corrupted: BTreeSet::new(),
            leases: Leases::default(),
            clients: Clients::default(),
            order: Order::default(),
            upgrade: Upgrade::default(),
            store_bytes_max: 0,
            is_mid_step: false,
            nodes: BTreeMap::new(),
            reads: BTreeMap::new(),
            relayed_counts: BTreeMap::new(),
            evidence: Evidence::default(),
            requires_confirmation: false,
            limits,
        }
    }

    /// Requires from now on that every linearizable read is confirmed by a quorum's responses to
    /// messages sent after it arrived, or by a read lease if `timing` enables those (thesis §6.4).
    pub fn require_read_confirmation(&mut self, timing: &Timing) {
        self.requires_confirmation = true;
        self.evidence.allow_leases(timing);
    }

    /// The number of committed entries.
    pub fn committed(&self) -> Index {
        Index(self.committed.len() as u64)
    }

    /// The term of the committed entry at `index`, or `None` if that index is not committed.
    pub fn committed_term(&self, index: Index) -> Option<Term> {
        Some(self.committed.get(usize::try_from(index.0.checked_sub(1)?).ok()?)?.term)
    }

    /// Every set and delete that changed its key, in order.
    pub fn effects(&self) -> &ChunkedVec<Effect> {
        self.reference.effects()
    }

    /// The configurations that any node may be using: the last committed one and all later ones.
    pub fn configurations(&self) -> impl Iterator<Item = &Configuration> {
        let id = self.chains.configured_by(self.last_committed());
        self.chains.configurations_from(id, &self.initial_config)
    }

    /// Records that a node starts a new incarnation with an empty disk.
    pub fn on_wipe(&mut self, node: NodeId, incarnation: Incarnation) {
        self.nodes.insert(node, Box::new(TrackedNode { incarnation, ..TrackedNode::default() }));
        self.evidence.on_disk_lost(node);
    }

    /// Records that a node's disk was restored from an older backup of the same incarnation.
    pub fn on_restore(&mut self, node: NodeId, found: &Durable) {
        self.nodes.entry(node).or_default().disk = DiskModel::of(found);
        self.evidence.on_disk_lost(node);
    }

    /// Sets how far a clock's rate may deviate from true time, in parts per million. With `None`,
    /// which is the default, the times at which leases end are not checked.
    pub fn set_clock_skew(&mut self, ppm: Option<u32>) {
        self.leases.clock_skew_ppm = ppm;
    }

    /// Records that all nodes are down.
    pub fn on_blackout(&mut self) {
        self.leases.on_blackout();
    }

    /// Records the true time, ahead of [`Checker::on_step`].
    pub fn on_true_time(&mut self, now: Instant) {
        self.chains.now = now;
    }

    /// Records the time on a node's clock, ahead of [`Checker::on_step`].
    pub fn on_clock(&mut self, node: NodeId, clock: Instant) {
        self.evidence.on_clock(node, clock);
    }

    /// Records that a message enters the network, after the step that produced it. The stamp must
    /// travel with the message.
    pub fn on_send(&mut self, envelope: &Envelope) -> Stamp {
        self.evidence.on_send(envelope)
    }

    /// Records that a message has reached its recipient.
    pub fn on_deliver(&mut self, envelope: &Envelope, stamp: Stamp) {
        self.evidence.on_deliver(envelope, stamp);
        if let PeerBody::Forwarded { response: Ok(applied), .. } = &envelope.body
            && applied.replicas.is_some()
        {
            let highest = self.relayed_counts.entry(envelope.to).or_default();
            *highest = (*highest).max(applied.index);
        }
    }

    /// Checks the state that a node recovered at startup, and reports how many of its unsynced
    /// writes survived.
    ///
    /// # Errors
    /// Fails unless the state equals the synced writes plus some prefix of the unsynced ones.
    pub fn on_start(&mut self, node: NodeId, found: &Durable) -> Result<Restart, CheckFailure> {
        self.evidence.on_start(node);
        for lost in self.responses.pending.values().filter(|pending| pending.node == node) {
            self.order.on_end(&lost.caller, &lost.request);
        }
        self.responses.on_start(node);
        self.watches.on_start(node);
        self.watch_access.on_start(node);
        self.leases.on_start(node, self.chains.now);
        let tracked = self.nodes.entry(node).or_default();
        let restart = tracked.disk.restarted(node, found)?;
        let base = found.snapshot.as_ref().map(|meta| meta.last).unwrap_or_default();
        **tracked = TrackedNode {
            incarnation: tracked.incarnation,
            term: found.hard_state.term,
            vote: found.hard_state.vote,
            leads: false,
            commit: base.index,
            applied: base.index,
            snapshot: base,
            last: base,
            disk_is_full: false,
            holds_earlier_writes: false,
            is_installing: false,
            transfers: bounds::Transfers::new(),
            log: TrackedLog::starting_at(base, &self.chains)?,
            disk: std::mem::take(&mut tracked.disk),
        };
        Ok(restart)
    }

    /// Checks a node's state and output after a step.
    ///
    /// # Errors
    /// Returns the first violated property.
    pub fn on_step(
        &mut self,
        view: &View<'_>,
        effects: &Effects,
        sometimes: &mut Sometimes,
    ) -> Check {
        let last = self.nodes.get(&view.node).map(|tracked| tracked.last).unwrap_or_default();
        let applied = self.applied(view.node);
        self.check_node(view, sometimes)?;
        self.leases.on_leader_view(view, self.chains.now);
        // A node that obeys TimeoutNow has known its leader until this step (seed 128005906).
        if effects.events.iter().any(|event| matches!(event, Event::TimeoutNowReceived { .. })) {
            self.leases.on_leader_known(Term(view.term.0 - 1), self.chains.now);
        }
        self.leases.on_step(view, applied, &effects.events);
        if view.followers.is_some() {
            let before = membership::configuration_at(last, &self.chains, &self.initial_config);
            self.evidence.confirm_leader(view, before);
        }
        for Envelope { to, body, .. } in &effects.send {
            match body {
                PeerBody::Raft(message) => self.check_message(view, *to, message)?,
                PeerBody::Forward { .. }
                | PeerBody::Inquire { .. }
                | PeerBody::Withdraw { .. }
                | PeerBody::Subscribe
                | PeerBody::RequestTick
                | PeerBody::Profile(_)
                | PeerBody::Quota(_)
                | PeerBody::Repair(_)
                | PeerBody::Clock(_)
                | PeerBody::Backfill(_)
                | PeerBody::Speed(_)
                | PeerBody::Testimony(_)
                | PeerBody::StateCheck(_) => {}
                PeerBody::Forwarded { response, .. } => {
                    let index = response.as_ref().ok().map(|applied| applied.index);
                    promises::check_response(view, index, self.committed())?;
                }
            }
        }
        self.nodes.entry(view.node).or_default().transfers = bounds::transfers(view);
        for (ticket, response) in &effects.reply {
            let receipt = response.as_ref().ok().and_then(Reply::receipt);
            promises::check_response(view, receipt.map(|it| it.index), self.committed())?;
            let has = |voter, index| {
                let voter = (voter, Incarnation::UNKNOWN);
                self.disk(voter).is_some_and(|disk| disk.last() >= index)
                    || self.evidence.was_acknowledged_before_loss(
                        (view.node, view.term),
                        voter,
                        index,
                    )
            };
            let relayed = self.relayed_counts.get(&view.node).copied().unwrap_or_default();
            let configuration_at =
                |id| membership::configuration_at(id, &self.chains, &self.initial_config);
            promises::check_replica_count(view, receipt, relayed, has, configuration_at)?;
            if let Some(PendingRead { arrived, committed }) = self.reads.remove(ticket) {
                let is_confirmed = self.evidence.is_confirmed(view.node, arrived)
                    || Exemption::UnconfirmedReadInPlayground
                        .applies_if(!self.requires_confirmation);
                promises::check_read(view, response, committed, is_confirmed)?;
            }
        }
        if let Some(write) = &effects.write {
            let durable_commit = view.commit.min(view.log.durable());
            ensure(write.commit <= durable_commit, Property::DurablePromises, || {
                let (node, commit) = (view.node, write.commit);
                format!(
                    "node {node} persists commit index {commit}, but its log is committed and \
                     durable only up to {durable_commit}"
                )
            })?;
            let tracked = self.nodes.entry(view.node).or_default();
            tracked.disk.submit(write);
            bounds::check_writes(view.node, tracked.disk.writes_in_flight(), &self.limits)?;
            bounds::check_reserve(view, write, tracked.holds_earlier_writes)?;
        }
        let holds_earlier = &mut self.nodes.entry(view.node).or_default().holds_earlier_writes;
        *holds_earlier = view.holds_writes && (*holds_earlier || !view.disk_is_full);
        self.check_store(view, applied, effects, sometimes)?;
        self.check_freshness(view, effects)
    }

    /// Compares a node's store, responses and watches with the model. Before the step, the node had
    /// `applied` this many entries.
    fn check_store(
        &mut self,
        view: &View<'_>,
        applied: Index,
        effects: &Effects,
        sometimes: &mut Sometimes,
    ) -> Check {
        let is_installing = &mut self.nodes.entry(view.node).or_default().is_installing;
        *is_installing |=
            effects.events.iter().any(|it| matches!(it, Event::SnapshotInstalled { .. }));
        if !view.is_loading && std::mem::take(is_installing) {
            self.reference.check_keys(view.node, view.applied, view.store)?;
            self.reference.check_restored(view.node, view.applied, view.store)?;
            sometimes.hit_if(view.store.lease_count() > 0, Point::SnapshotWithLeases);
            sometimes.hit_if(view.store.len() >= 512, Point::LargeSnapshotInstalled);
            sometimes.hit_if(view.store.auth().is_enabled(), Point::SnapshotWithAuth);
        } else if !view.is_loading && view.applied != applied {
            self.reference.check_same_state(view.node, view.applied, view.store)?;
        }
        let ends = |(_, it): &(_, WatchResponse)| {
            matches!(it.event, WatchEvent::Ended { error: Error::CorruptValue, .. })
        };
        let reports_corruption = effects.watch.iter().any(ends)
            || effects.reply.iter().any(|(_, response)| {
                matches!(response, Err(Error::CorruptValue | Error::LostChange { .. }))
            });
        if reports_corruption {
            self.check_corruption(view.node)?;
        }
        let model = &self.reference.model;
        for reply in &effects.reply {
            if let Some(pending) = self.responses.pending.get(&reply.0) {
                self.check_administration(view, pending, &reply.1, sometimes)?;
                self.order.on_end(&pending.caller, &pending.request);
                if let (Request::Write { write, .. }, Ok(answer)) = (&pending.request, &reply.1)
                    && pending.is_call
                {
                    self.leases.on_answer(self.chains.now, write, answer, sometimes)?;
                }
            }
            self.responses.check(view, reply, model, sometimes)?;
        }
        for response in &effects.watch {
            self.watch_access.check(view, response, model, sometimes)?;
            self.watches.check(
                view,
                response,
                (model, self.limits.watch_window_bytes),
                sometimes,
            )?;
        }
        self.watch_access.on_step(view);
        Ok(())
    }

    fn applied(&self, node: NodeId) -> Index {
        self.nodes.get(&node).map(|tracked| tracked.applied).unwrap_or_default()
    }

    /// Checks the store that a starting node has read from its snapshot of entry `index`.
    ///
    /// # Errors
    /// Fails if it differs from the state after that entry.
    pub fn on_snapshot_read(&self, node: NodeId, index: Index, store: &Store) -> Check {
        self.reference.check_restored(node, index, store)
    }

    /// Records that a client's request arrived at a node.
    pub fn on_request(&mut self, node: NodeId, ticket: Ticket, caller: &Caller, request: &Request) {
        if let Request::Write { write: Write::Revoke { id }, .. } = request {
            self.leases.revoked_by_clients.insert(*id);
        } else if let Request::Write { write: Write::RevokeOwned(selection), .. } = request {
            self.leases.selected_by_clients.push(selection.clone());
        } else if let Request::Finalize { version } = request {
            self.upgrade.requested = self.upgrade.requested.max(*version);
        }
        self.order.on_request(node, caller, request);
        let term = self.nodes.get(&node).map(|tracked| tracked.term).unwrap_or_default();
        let node = (node, term, self.applied(node));
        self.responses.on_request(node, ticket, caller, request, &self.reference.model);
    }

    /// Records that the node retries the request with this ticket for its client.
    pub(crate) fn on_call(&mut self, ticket: Ticket) {
        self.responses.pending.entry(ticket).and_modify(|pending| pending.is_call = true);
    }

    /// Records that the nodes talk through the core's links, which order forwarded writes.
    pub(crate) fn on_links(&mut self) {
        self.order.has_links = true;
    }

    /// Records that a byte of a node's value files is corrupt.
    pub(crate) fn on_corrupt_value_file(&mut self, node: NodeId) {
        self.corrupted.insert(node);
    }

    /// Records that a node is refused the memory for which `holder` has waited.
    pub(crate) fn on_memory_refused(&mut self, holder: Holder) {
        match holder {
            Holder::Reply(ticket) => {
                self.responses.pending.entry(ticket).and_modify(|it| it.lacks_memory = true);
            }
            Holder::Changes(stream) => self.watch_access.lacking_memory.push(stream),
        }
    }

    /// Records that a node has been told that the client of a request is gone.
    pub(crate) fn on_release(&mut self, ticket: Ticket) {
        if let Some(pending) = self.responses.pending.get(&ticket) {
            self.order.on_end(&pending.caller, &pending.request);
        }
        self.responses.released.insert(ticket);
    }

    /// The request with this ticket and its caller, until its response has been checked.
    pub(crate) fn request(&self, ticket: Ticket) -> Option<(&Caller, &Request)> {
        self.responses.pending.get(&ticket).map(|pending| (&pending.caller, &pending.request))
    }

    /// A request to which `node` owes a response, if there is one.
    pub(crate) fn unanswered(&self, node: NodeId) -> Option<&Request> {
        let Responses { pending, released, .. } = &self.responses;
        let mut owed = pending.iter().filter(|(ticket, _)| !released.contains(ticket));
        owed.find(|(_, it)| it.node == node).map(|(_, it)| &it.request)
    }

    /// Records that a message on a watch stream arrived at a node.
    pub fn on_watch_request(
        &mut self,
        node: NodeId,
        stream: Ticket,
        caller: &Caller,
        request: &WatchRequest,
    ) {
        let state = self.reference.model.state(self.applied(node));
        self.watch_access.on_request((node, self.applied(node)), stream, caller, request);
        self.watches.on_request((node, state), stream, request);
    }

    /// Whether the watches at a node have delivered every change that it has applied.
    pub fn have_watches_caught_up(&self, node: NodeId) -> bool {
        let model = &self.reference.model;
        self.watches.have_caught_up(node, model.state(self.applied(node)).revision, model)
    }

    /// Whether the only stream at a node must answer a request for progress.
    pub(crate) fn can_report_progress(&self, node: NodeId) -> bool {
        self.watches.have_begun(node, self.reference.model.state(self.applied(node)).revision)
    }

    /// The committed leases that have this time to live, in seconds.
    pub(crate) fn leases_with_ttl(&self, ttl: u64) -> impl Iterator<Item = LeaseId> {
        let leases = self.reference.model.state(self.committed()).leases.iter();
        leases.filter(move |(_, lease)| lease.ttl == ttl).map(|(id, _)| *id)
    }

    /// Records that a node's disk has synced all writes up to `seq`.
    ///
    /// # Errors
    /// Fails if one of the writes leaves a gap in the log.
    pub fn on_sync(&mut self, node: NodeId, seq: WriteSeq) -> Check {
        self.nodes.entry(node).or_default().disk.synced(node, seq)
    }

    /// Records that a node appends the record of a background checkpoint to its log.
    pub(crate) fn on_checkpoint_submitted(&mut self, node: NodeId, last: EntryId) {
        self.nodes.entry(node).or_default().disk.checkpoint = Some(last);
    }

    /// Records that this record is durable. Fails if the node's log lacks the entry `last`.
    pub(crate) fn on_checkpoint_logged(&mut self, node: NodeId, last: EntryId) -> Check {
        self.nodes.entry(node).or_default().disk.checkpoint_logged(node, last)
    }

    /// Records that a linearizable read arrived at a node.
    pub fn on_read_request(&mut self, read: Ticket) {
        let pending = PendingRead { arrived: self.evidence.tick(), committed: self.committed() };
        self.reads.insert(read, pending);
    }

    /// Checks the response that a client received. `newest` is the highest revision of the key that
    /// had been acknowledged to any client when the operation was invoked.
    ///
    /// # Errors
    /// Fails on a stale read, or on an acknowledged write that is not in the committed log.
    pub fn on_response(&self, operation: &Operation, newest: Revision) -> Check {
        self.reference.check_response(operation, newest)
    }

    /// The final check of a node in a healed cluster. Rehashes its whole log, and checks what it
    /// would recover after a power failure: `found`, whose snapshot contains `state`.
    ///
    /// # Errors
    /// Fails if a committed entry is missing or has changed, in memory or on disk.
    pub fn check_final(&mut self, view: &View<'_>, found: &Durable, state: &Store) -> Check {
        self.check_node(view, &mut Sometimes::default())?;
        let (node, committed) = (view.node, self.committed());
        ensure(view.commit == committed, Property::NoLoss, || {
            format!(
                "node {node} has commit index {}, but {committed} entries are committed",
                view.commit
            )
        })?;
        let tracked = self.nodes.entry(node).or_default();
        tracked.log.verify(node, view.log)?;
        tracked.disk.clone().restarted(node, found)?;
        value_files::check_readable(node, state)?;
        self.reference.check_recovery(node, found, state)
    }

    fn check_node(&mut self, view: &View<'_>, sometimes: &mut Sometimes) -> Check {
        let mut tracked = self.nodes.remove(&view.node).unwrap_or_default();
        let check = self.compare(&mut tracked, view, sometimes);
        self.nodes.insert(view.node, tracked);
        check?;
        if view.followers.is_some() { self.check_followers(view) } else { Ok(()) }
    }

    /// Checks the transition from `tracked` to `view`, then updates `tracked`.
    fn compare(
        &mut self,
        tracked: &mut TrackedNode,
        view: &View<'_>,
        sometimes: &mut Sometimes,
    ) -> Check {
        check_order(tracked, view)?;
        // A disk that was full until this step has had no chance to store a snapshot yet.
        let disk_is_full = tracked.disk_is_full || view.disk_is_full;
        self.store_bytes_max = self.store_bytes_max.max(view.store.footprint().data_bytes());
        if !self.is_mid_step {
            bounds::check_node(view, disk_is_full, self.store_bytes_max, &self.limits)?;
        }
        let still_leader = tracked.leads && view.followers.is_some() && tracked.term == view.term;
        let last = tracked.log.last();
        let changed = tracked.log.update(view.node, view.log, &mut self.chains)?;
        ensure(!still_leader || changed > last, Property::LeaderAppendOnly, || {
            let View { node, term, .. } = view;
            format!(
                "leader {node} of term {term} changes its log starting at entry {changed} (§5.3)"
            )
        })?;
        ensure(changed > tracked.commit, Property::StateMachineSafety, || {
            format!("node {} removes entry {changed}, which it had committed", view.node)
        })?;
        if view.followers.is_some() && !still_leader {
            self.check_new_leader(tracked, view)?;
        }
        self.check_commits(tracked, view, sometimes)?;
        if changed <= view.log.last_index() || changed <= last {
            membership::check_active_configuration(view, &self.chains, &self.initial_config)?;
        }
        if view.followers.is_some() {
            if changed <= view.log.last_index() {
                bounds::check_uncommitted(view, &self.limits)?;
            }
            for index in changed.0..=view.log.last_index().0 {
                membership::check_proposed(view, Index(index), &self.chains, &self.initial_config)?;
                self.check_promoted(view, Index(index))?;
            }
        }
        tracked.log.compact(view.log);
        self.check_disk(tracked, view)?;
        if view.applied != tracked.applied && !view.is_loading {
            self.reference.check_keys(view.node, view.applied, view.store)?;
        }
        (tracked.term, tracked.vote, tracked.leads) =
            (view.term, view.vote, view.followers.is_some());
        (tracked.commit, tracked.applied, tracked.snapshot) =
            (view.commit, view.applied, view.snapshot);
        (tracked.last, tracked.disk_is_full) = (view.log.last(), view.disk_is_full);
        Ok(())
    }

    /// Checks Election Safety, the vote rule and Leader Completeness for a newly elected leader.
    fn check_new_leader(&mut self, tracked: &TrackedNode, view: &View<'_>) -> Check {
        let View { node, term, .. } = *view;
        let leader = *self.leaders.entry(term).or_insert(node);
        ensure(leader == node, Property::ElectionSafety, || {
            format!("nodes {leader} and {node} both lead term {term} (§5.2)")
        })?;
        let own = tracked.disk.hard_state;
        let has_own_vote = own.term > term || own.vote == Some(node);
        let candidate = (node, tracked.incarnation);
        let has_won = self.votes.elect(candidate, term, has_own_vote, view.configuration);
        ensure(has_won, Property::VoteRule, || {
            format!("node {node} leads term {term} without the votes of a quorum (§5.2)")
        })?;
        // By Log Matching, it is enough to check the last entry committed in an earlier term.
        let from_earlier = self.committed.iter().rposition(|committed| committed.in_term < term);
        let Some(position) = from_earlier else { return Ok(()) };
        let index = Index(position as u64 + 1);
        let committed = self.committed[position];
        let has_entry = tracked.log.base().index > index
            || tracked.log.at(index).is_some_and(|(_, chain)| chain == committed.chain);
        ensure(has_entry, Property::LeaderCompleteness, || {
            format!(
                "leader {node} of term {term} lacks entry {index}@t{}, which was committed in \
                 term {} (§5.4)",
                committed.term, committed.in_term
            )
        })
    }

    /// Compares the entries that a node has just committed with the committed log, and extends the
    /// committed log if the node is the first to commit them.
    fn check_commits(
        &mut self,
        tracked: &TrackedNode,
        view: &View<'_>,
        sometimes: &mut Sometimes,
    ) -> Check {
        let View { node, .. } = *view;
        // After a snapshot is installed, the hash at its last entry covers all earlier entries.
        let first = tracked.commit.next().max(tracked.log.base().index);
        for index in first.0.max(1)..=view.commit.0 {
            let index = Index(index);
            let Some((term, chain)) = tracked.log.at(index) else { continue };
            match self.committed.get(index.0 as usize - 1) {
                Some(committed) => {
                    ensure(committed.chain == chain, Property::StateMachineSafety, || {
                        let known = committed.term;
                        format!(
                            "node {node} commits {index}@t{term}, but {index}@t{known} was \
                             committed (§5.4.3)"
                        )
                    })?;
                }
                None => {
                    // The leader may have committed and then stepped down within the same step.
                    let leads = view.followers.is_some() || tracked.leads;
                    let is_next = self.committed().next() == index;
                    ensure(leads && is_next, Property::StateMachineSafety, || {
                        format!("node {node} commits {index}@t{term} before any leader has")
                    })?;
                    let in_term = if view.followers.is_some() { view.term } else { tracked.term };
                    self.committed.push(Committed { term, chain, in_term });
                    let id = EntryId { term, index };
                    let link = self.chains.get(id).expect("every log entry is recorded");
                    let (entry, created_at) = (link.entry.clone(), link.created_at);
                    self.check_committed(&entry, created_at, sometimes)?;
                    self.check_cluster_version(id, sometimes)?;
                    if index == view.commit {
                        self.check_commit_rule(tracked, view, in_term, id)?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Applies the next committed entry to the model, and checks each of its commands.
    fn check_committed(
        &mut self,
        entry: &Entry,
        created_at: Instant,
        sometimes: &mut Sometimes,
    ) -> Check {
        let commands = self.reference.begin_entry(entry)?;
        for command in commands.iter().map(Some).chain(commands.is_empty().then_some(None)) {
            let apply = |command| self.reference.apply(command, entry, sometimes);
            let is_executed = command.map_or(Ok(false), apply)?;
            let created = (entry.term, created_at);
            self.leases.on_commit(&self.reference.model, created, is_executed, sometimes)?;
            self.check_command_for_clients(is_executed, sometimes)?;
        }
        self.reference.end_entry(sometimes);
        Ok(())
    }

    /// A leader may commit only an entry of its own term that is durable on a quorum (§5.4.2).
    fn check_commit_rule(
        &self,
        tracked: &TrackedNode,
        view: &View<'_>,
        term: Term,
        id: EntryId,
    ) -> Check {
        let node = view.node;
        ensure(id.term == term, Property::CommitRule, || {
            format!(
                "leader {node} of term {term} commits {id}, an entry of an earlier term, by \
                 counting replicas (§5.4.2)"
            )
        })?;
        let has = |configuration: &Configuration, voter| {
            let member = configuration.members.get(&voter);
            let incarnation = member.map(|member| member.incarnation).unwrap_or_default();
            let is_own = voter == node && tracked.disk.holds(id);
            is_own || self.is_replicated((node, term), (voter, incarnation), id)
        };
        // The leader may have committed and then appended a configuration within the same step.
        let before = membership::configuration_at(tracked.last, &self.chains, &self.initial_config);
        let has_quorum = |c: &Configuration| membership::has_quorum(c, |voter| has(c, voter));
        let is_durable = has_quorum(view.configuration)
            || Exemption::ConfigurationChangedInStep.applies_if(has_quorum(before));
        ensure(is_durable, Property::DurableQuorum, || {
            format!("leader {node} commits {id}, which is not durable on a quorum")
        })
    }

    /// A learner may be promoted only once its disk holds the preceding configuration entry. A
    /// voter that has not caught up reduces availability (thesis §4.2.1).
    fn check_promoted(&self, view: &View<'_>, index: Index) -> Check {
        let Some((next, before)) = membership::proposed(view, index) else { return Ok(()) };
        let admitted = self.chains.configured_by(before);
        let current = membership::configuration_at(before, &self.chains, &self.initial_config);
        let is_new = |voter: &&NodeId| {
            !current.is_voter(**voter)
                && !Exemption::LeaderPromotesItself.applies_if(**voter == view.node)
        };
        for voter in next.voters.iter().filter(is_new) {
            let incarnation =
                next.members.get(voter).map(|member| member.incarnation).unwrap_or_default();
            ensure(
                self.was_replicated(view, (*voter, incarnation), admitted),
                Property::Membership,
                || {
                    format!(
                        "leader {} promotes node {voter}, which has not caught up to {admitted}",
                        view.node
                    )
                },
            )?;
        }
        Ok(())
    }

    /// The disk of one incarnation of a node, unless it is lost. [`Incarnation::UNKNOWN`] stands
    /// for the current incarnation.
    fn disk(&self, (node, incarnation): (NodeId, Incarnation)) -> Option<&DiskModel> {
        let tracked = self.nodes.get(&node)?;
        [Incarnation::UNKNOWN, tracked.incarnation].contains(&incarnation).then_some(&tracked.disk)
    }

    /// Whether the leader of a term may count entry `id` as durable on `follower`.
    fn is_replicated(
        &self,
        leader: (NodeId, Term),
        follower: (NodeId, Incarnation),
        id: EntryId,
    ) -> bool {
        self.disk(follower).is_some_and(|disk| disk.holds(id))
            || self.evidence.was_acknowledged_before_loss(leader, follower, id.index)
    }

    /// Like [`Checker::is_replicated`], but a later leader may have replaced the entry since.
    fn was_replicated(
        &self,
        view: &View<'_>,
        follower: (NodeId, Incarnation),
        id: EntryId,
    ) -> bool {
        let has_moved_on = self.disk(follower).is_some_and(|disk| disk.hard_state.term > view.term);
        Exemption::FollowerInLaterTerm.applies_if(has_moved_on)
            || self.is_replicated((view.node, view.term), follower, id)
    }

    /// The entries that a node considers durable must be on its disk.
    fn check_disk(&self, tracked: &TrackedNode, view: &View<'_>) -> Check {
        let View { node, log, .. } = *view;
        let index = log.durable();
        let Some(term) = log.term_at(index) else { return Ok(()) };
        let id = EntryId { term, index };
        ensure(tracked.disk.holds(id), Property::DurablePromises, || {
            format!("node {node} considers {id} durable, but its disk holds {}", tracked.disk)
        })
    }

    /// The entry at each follower's match index must be on that follower's disk, unless the
    /// follower has moved on to a later term.
    fn check_followers(&self, view: &View<'_>) -> Check {
        for (follower, progress) in view.followers.into_iter().flatten() {
            let index = progress.match_index;
            ensure(progress.next_index > index, Property::HonestProgress, || {
                format!(
                    "leader {} has next index {} for node {follower}, not above match index \
                     {index}",
                    view.node, progress.next_index
                )
            })?;
            let Some(term) = view.log.term_at(index) else { continue };
            let id = EntryId { term, index };
            let has = self.was_replicated(view, (*follower, progress.incarnation), id);
            ensure(has || index == Index(0), Property::HonestProgress, || {
                let View { node, term, .. } = view;
                format!(
                    "leader {node} of term {term} counts {id} as replicated on node \
                     {follower}, whose disk lacks it"
                )
            })?;
        }
        Ok(())
    }

    /// Checks an outgoing message, and records it if it grants a vote.
    fn check_message(&mut self, view: &View<'_>, to: NodeId, message: &Message) -> Check {
        let Some(TrackedNode { disk, incarnation, transfers, .. }) =
            self.nodes.get(&view.node).map(|tracked| &**tracked)
        else {
            return Ok(());
        };
        promises::check_message(view, disk, to, message)?;
        bounds::check_message(view, transfers, to, message, &self.limits)?;
        self.votes.record((view.node, *incarnation), to, &message.body);
        Ok(())
    }
}

/// Checks that the term and the indexes never decrease, that a vote never changes within a term,
/// and that log base <= snapshot <= applied <= commit <= last index.
fn check_order(tracked: &TrackedNode, view: &View<'_>) -> Check {
    let View { node, term, vote, commit, applied, snapshot, log, .. } = *view;
    let one_vote = term > tracked.term || tracked.vote.is_none() || vote == tracked.vote;
    ensure(term >= tracked.term && one_vote, Property::Monotonicity, || {
        format!(
            "node {node} was in term {} with {}, and is in term {term} with {}",
            tracked.term,
            describe_vote(tracked.vote),
            describe_vote(vote)
        )
    })?;
    let forward =
        commit >= tracked.commit && applied >= tracked.applied && snapshot >= tracked.snapshot;
    ensure(forward, Property::Monotonicity, || {
        format!(
            "indexes of node {node} decrease: commit {} to {commit}, applied {} to {applied}, \
             snapshot {} to {snapshot}",
            tracked.commit, tracked.applied, tracked.snapshot
        )
    })?;
    let last = log.last_index();
    let in_order = log.base().index <= snapshot.index
        && snapshot.index <= applied
        && applied <= commit
        && commit <= last;
    ensure(in_order, Property::Order, || {
        format!(
            "indexes of node {node} are out of order: log base {}, snapshot {snapshot}, \
             applied {applied}, commit {commit}, last {last}",
            log.base()
        )
    })
}

fn describe_vote(vote: Option<NodeId>) -> String {
    vote.map_or_else(|| "no vote".to_owned(), |node| format!("a vote for node {node}"))
}
