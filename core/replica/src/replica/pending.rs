//! Bookkeeping for client requests that are in flight.

use crate::replica::state::State;
use raft_kv_consensus::internal::Queue;
use raft_kv_consensus::{ChangePreview, ConfirmedRead, ReadToken, Role};
use raft_kv_protocol::api::{Caller, Command, Read, ReplicaCount, Txn, Write};
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{EntryId, Index, NodeId, Revision, Term, Ticket};
use raft_kv_protocol::request::{Applied, Reply, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_store::fair::Flow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Where a request came from, and so where its response goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// A client of this node.
    Client(Ticket, Flow),
    /// A peer that forwarded its client's request.
    Peer { node: NodeId, ticket: Ticket, flow: Flow },
}

impl Origin {
    pub(super) fn flow(self) -> Flow {
        let (Self::Client(_, flow) | Self::Peer { flow, .. }) = self;
        flow
    }
}

/// A write's part of the [window](super::writes).
#[derive(Clone, Copy, Debug)]
pub(super) struct Slot {
    pub(super) lane: u64,
    pub(super) cost: usize,
}

/// The cost of the writes in flight.
#[derive(Clone, Debug, Default)]
struct Window {
    total: usize,
    by_lane: BTreeMap<u64, usize>,
}

impl Window {
    fn add(&mut self, Slot { lane, cost }: Slot) {
        self.total += cost;
        *self.by_lane.entry(lane).or_default() += cost;
    }

    fn remove(&mut self, Slot { lane, cost }: Slot) {
        self.total -= cost;
        match self.by_lane.get_mut(&lane) {
            Some(sum) if *sum > cost => *sum -= cost,
            _ => _ = self.by_lane.remove(&lane),
        }
    }
}

/// A write forwarded to the leader and awaiting its response.
#[derive(Clone, Debug)]
pub(super) struct PendingForward {
    /// The client's ticket.
    pub(super) ticket: Ticket,
    /// The leader it was sent to, and that leader's term.
    pub(super) leader: (NodeId, Term),
    pub(super) flow: Flow,
    pub(super) slot: Slot,
    pub(super) sent_at: Instant,
    pub(super) deadline: Instant,
    /// This node derives the write's result from its own store.
    pub(super) write: Write,
    /// The compacted revision when the write was forwarded. The result may need any later one.
    pub(super) compact_revision: Revision,
}

/// A forwarded write that the leader has applied. The response waits until this node has applied it
/// too, so that the client's next local read or watch sees it.
#[derive(Clone, Debug)]
pub(super) struct ConfirmedForward {
    pub(super) forward: PendingForward,
    pub(super) applied: Applied,
}

/// What a request needs from the store. Permissions are checked when it is served.
#[derive(Clone, Debug)]
pub(super) enum ClientRead {
    Read(Caller, Read),
    /// The verdict on a write that this node's state, which may be stale, did not permit.
    Permission {
        command: Box<Command>,
        count_replicas: bool,
    },
}

impl ClientRead {
    /// The key, if this reads exactly one.
    pub(super) fn key(&self) -> Option<&[u8]> {
        if let Self::Read(_, read) = self { read.key() } else { None }
    }
}

/// A linearizable read, waiting for its read index to be confirmed and then applied.
#[derive(Clone, Debug)]
struct PendingRead {
    origin: Origin,
    read: ClientRead,
    /// The leader and term when the read started.
    leader: (NodeId, Term),
    /// When the read times out.
    deadline: Instant,
}

/// An applied write whose response waits for slower replicas, in order to count them.
#[derive(Clone, Debug)]
pub(super) struct PendingCount {
    pub(super) origin: Origin,
    pub(super) index: Index,
    pub(super) applied: Applied,
    pub(super) txn: Txn,
    pub(super) deadline: Instant,
}

/// A leadership transfer in progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingTransfer {
    pub(super) origin: Origin,
    pub(super) to: NodeId,
    /// When to stop waiting for a new leader.
    pub(super) deadline: Instant,
}

/// All pending requests of a node.
#[derive(Clone, Debug, Default)]
pub(super) struct Pending {
    /// The proposed writes, each with its `count_replicas` flag. Those of an earlier term are
    /// committed.
    writes: Queue<EntryId, (Origin, bool, Slot)>,
    /// The proposed changes of the membership, and of the cluster version.
    changes: Queue<EntryId, (Origin, ChangePreview)>,
    upgrades: Queue<EntryId, Origin>,
    transfers: Vec<PendingTransfer>,
    /// Linearizable reads in arrival order, which is also deadline order.
    reads: Queue<ReadToken, PendingRead>,
    last_read_token: ReadToken,
    /// Those of `reads` whose read index is confirmed, but possibly not yet applied.
    confirmed: Vec<ConfirmedRead>,
    /// The requests that were released since the reads were last checked for them.
    released: BTreeSet<Ticket>,
    counts: Vec<PendingCount>,
    /// Forwarded writes by this node's own ticket, which is also deadline order.
    forwarded: Queue<Ticket, PendingForward>,
    /// Their tickets, by those of their clients.
    forward_tickets: BTreeMap<Ticket, Ticket>,
    /// None of them times out before this, because a large one is still being sent.
    transfer_until: Instant,
    /// In the order of the leader's responses.
    confirmed_forwards: VecDeque<ConfirmedForward>,
    window: Window,
    last_forward_ticket: Ticket,
}

impl Pending {
    /// Forwarded writes get tickets following `last_forward_ticket`. It should be random, so that a
    /// late response to a previous process is not matched to a new request.
    pub(super) fn new(last_forward_ticket: Ticket) -> Self {
        Self { last_forward_ticket, ..Self::default() }
    }

    /// The number of pending reads.
    pub(super) fn read_count(&self) -> usize {
        self.reads.len()
    }

    /// The number of other pending requests. They are limited separately, so that writes stuck on a
    /// leader that cannot commit do not crowd out reads.
    pub(super) fn non_read_count(&self) -> usize {
        let changes = self.changes.len() + self.upgrades.len();
        let proposed = self.writes.len() + changes + self.transfers.len();
        proposed + self.counts.len() + self.forwarded.len() + self.confirmed_forwards.len()
    }

    /// The earliest deadline of any pending request.
    pub(super) fn deadline(&self) -> Instant {
        let counts = self.counts.iter().map(|count| count.deadline).min();
        let forwarded =
            self.forwarded.front().map(|(_, forward)| forward.deadline.max(self.transfer_until));
        let transfers = self.transfers.iter().map(|transfer| transfer.deadline).min();
        let reads = self.reads.front().map(|(_, read)| read.deadline);
        let confirmed = self.confirmed_forwards.front().map(|confirmed| confirmed.forward.deadline);
        [counts, forwarded, confirmed, transfers, reads]
            .into_iter()
            .flatten()
            .min()
            .unwrap_or(Instant::MAX)
    }

    /// The cost of all writes in flight, and of those in `lane`.
    pub(super) fn in_flight(&self, lane: u64) -> (usize, usize) {
        (self.window.total, self.window.by_lane.get(&lane).copied().unwrap_or(0))
    }

    pub(super) fn add_write(
        &mut self,
        id: EntryId,
        origin: Origin,
        count_replicas: bool,
        slot: Slot,
    ) {
        self.window.add(slot);
        self.writes.push(id, (origin, count_replicas, slot));
    }

    pub(super) fn take_write(&mut self, id: EntryId) -> Option<(Origin, bool)> {
        let (origin, count_replicas, slot) = self.writes.take(id)?;
        self.window.remove(slot);
        Some((origin, count_replicas))
    }

    /// The origins of the proposed writes that have had no response.
    pub(super) fn write_origins(&self) -> impl Iterator<Item = Origin> {
        let counted = self.counts.iter().map(|count| count.origin);
        self.writes.values().map(|(origin, ..)| *origin).chain(counted)
    }

    pub(super) fn add_change(&mut self, id: EntryId, origin: Origin, preview: ChangePreview) {
        self.changes.push(id, (origin, preview));
    }

    /// Removes the oldest change of the membership if it is committed, and returns its reply. Such
    /// a change does not concern the store, so it need not wait to be applied.
    pub(super) fn take_committed_change(&mut self, state: &State) -> Option<(Origin, Reply)> {
        let id = self.changes.front().map(|(id, _)| *id).filter(|id| state.is_committed(*id))?;
        let (origin, preview) = self.changes.take(id)?;
        Some((origin, Reply::changed(preview, Some(id.index))))
    }

    pub(super) fn add_upgrade(&mut self, id: EntryId, origin: Origin) {
        self.upgrades.push(id, origin);
    }

    pub(super) fn take_upgrade(&mut self, id: EntryId) -> Option<Origin> {
        self.upgrades.take(id)
    }

    /// Removes the proposals of a deposed leader, except for the first ones that it `will_apply`.
    pub(super) fn take_proposed(&mut self, will_apply: impl Fn(EntryId) -> bool) -> Vec<Origin> {
        let mut origins = Vec::new();
        let kept = self.writes.iter().take_while(|(id, _)| will_apply(*id)).count();
        for (origin, _, slot) in self.writes.drain(kept..) {
            self.window.remove(slot);
            origins.push(origin);
        }
        origins.extend(self.changes.drain(..).map(|(origin, _)| origin));
        let kept = self.upgrades.iter().take_while(|(id, _)| will_apply(*id)).count();
        origins.extend(self.upgrades.drain(kept..));
        origins
    }

    pub(super) fn add_transfer(&mut self, transfer: PendingTransfer) {
        self.transfers.push(transfer);
    }

    /// Removes the leadership transfers that have ended: either another node is now the leader, or
    /// this node has abandoned the transfer, or the deadline has passed.
    pub(super) fn finish_transfers(&mut self, state: &State) -> Vec<(Origin, Response)> {
        let mut finished = Vec::new();
        for transfer in std::mem::take(&mut self.transfers) {
            let PendingTransfer { origin, to, deadline } = transfer;
            let response = match state.raft.leader() {
                Some(leader) if leader != state.config.id => Ok(Reply::Transferred { leader }),
                // Check the deadline too: a leader with a full disk may have started a new attempt.
                Some(_)
                    if state.raft.inspect().transfer_target().is_none()
                        || state.now >= deadline =>
                {
                    Err(Error::Refused { reason: ConfChangeError::TransferTimedOut(to) })
                }
                None if state.now >= deadline => Err(Error::OutcomeUnknown),
                _ => {
                    self.add_transfer(transfer);
                    continue;
                }
            };
            finished.push((origin, response));
        }
        finished
    }

    /// Removes the writes with `count_replicas`, once every live voter has the entry on disk or the
    /// deadline has passed.
    pub(super) fn finish_counts(&mut self, state: &State) -> Vec<PendingCount> {
        let mut finished = Vec::new();
        let Role::Leader(leader) = state.raft.role() else { return finished };
        for mut count in self.take_counts() {
            let contact_timeout = state.config.timing.heartbeat_interval * 3;
            let mut replicas = 0;
            let mut voters = 0;
            let mut missing = false;
            for voter in state.raft.configuration().all_voters() {
                let progress = leader.followers.get(&voter);
                let on_disk = match progress {
                    Some(progress) => progress.match_index,
                    None => state.raft.log().durable(),
                };
                // A follower that has not responded yet counts as last heard at the election.
                let heard_at = progress.map(|progress| progress.heard_at.unwrap_or(leader.since()));
                let is_up = heard_at.is_none_or(|at| state.now - at <= contact_timeout);
                voters += 1;
                replicas += u32::from(on_disk >= count.index);
                missing |= on_disk < count.index && is_up;
            }
            if missing && state.now < count.deadline {
                self.add_count(count);
                continue;
            }
            count.applied.replicas = Some(ReplicaCount { durable: replicas, voters });
            finished.push(count);
        }
        finished
    }

    pub(super) fn add_read(
        &mut self,
        origin: Origin,
        read: ClientRead,
        leader: (NodeId, Term),
        deadline: Instant,
    ) -> ReadToken {
        self.last_read_token += 1;
        self.reads.push(self.last_read_token, PendingRead { origin, read, leader, deadline });
        self.last_read_token
    }

    pub(super) fn confirm_reads(&mut self, reads: Vec<ConfirmedRead>) {
        self.confirmed.extend(reads);
    }

    /// Removes the confirmed reads whose read index is at most `applied`.
    pub(super) fn take_ready_reads(&mut self, applied: Index) -> Vec<(Origin, ClientRead)> {
        let ready = self.confirmed.iter().take_while(|read| read.index <= applied).count();
        let ready = self.confirmed.drain(..ready).filter_map(|read| self.reads.take(read.token));
        ready.map(|pending| (pending.origin, pending.read)).collect()
    }

    /// Marks a request for [`Pending::take_released_reads`], which needs one pass for all of them.
    pub(super) fn release(&mut self, ticket: Ticket) {
        if !self.reads.is_empty() {
            self.released.insert(ticket);
        }
    }

    /// Removes the reads whose clients have gone.
    pub(super) fn take_released_reads(&mut self) -> Vec<Ticket> {
        let released = std::mem::take(&mut self.released);
        let mut taken = Vec::new();
        if !released.is_empty() {
            self.reads.retain(|read| match read.origin {
                Origin::Client(ticket, _) if released.contains(&ticket) => {
                    taken.push(ticket);
                    false
                }
                _ => true,
            });
            self.forget_confirmations();
        }
        taken
    }

    /// Drops the confirmations of reads that are older than all pending ones.
    fn forget_confirmations(&mut self) {
        let oldest = self.reads.front().map_or(ReadToken::MAX, |(token, _)| *token);
        self.confirmed.retain(|read| read.token >= oldest);
    }

    /// Removes the reads that have timed out or were started under another leader or term. Reads
    /// are in arrival order, so the scan stops at the first valid one.
    pub(super) fn take_expired_reads(
        &mut self,
        leader: Option<(NodeId, Term)>,
        now: Instant,
    ) -> Vec<Origin> {
        let mut expired = Vec::new();
        let is_expired = |read: &PendingRead| Some(read.leader) != leader || read.deadline <= now;
        while let Some(pending) = self.reads.pop_front_if(is_expired) {
            expired.push(pending.origin);
        }
        if !expired.is_empty() {
            self.forget_confirmations();
        }
        expired
    }

    pub(super) fn add_count(&mut self, count: PendingCount) {
        self.counts.push(count);
    }

    pub(super) fn take_counts(&mut self) -> Vec<PendingCount> {
        std::mem::take(&mut self.counts)
    }

    /// Registers a forwarded write and returns the ticket to send with it.
    pub(super) fn add_forward(&mut self, forwarded: PendingForward) -> Ticket {
        self.last_forward_ticket = self.last_forward_ticket.next();
        self.window.add(forwarded.slot);
        self.forward_tickets.insert(forwarded.ticket, self.last_forward_ticket);
        self.forwarded.push(self.last_forward_ticket, forwarded);
        self.last_forward_ticket
    }

    /// Removes the forwarded write of a client that has gone, and returns it with its own ticket.
    pub(super) fn take_forward(&mut self, client: Ticket) -> Option<(Ticket, PendingForward)> {
        let ticket = self.forward_tickets.remove(&client)?;
        let forward = self.forwarded.take(ticket)?;
        self.window.remove(forward.slot);
        Some((ticket, forward))
    }

    /// Postpones the timeouts while the write with `ticket` is being sent. Returns its client's
    /// ticket.
    pub(super) fn wait_for_transfer(&mut self, ticket: Ticket, until: Instant) -> Option<Ticket> {
        let client = self.forwarded.get(ticket)?.ticket;
        self.transfer_until = until;
        Some(client)
    }

    /// The forwarded writes that have had no response, oldest first.
    pub(super) fn forwards(&self) -> impl Iterator<Item = &(Ticket, PendingForward)> {
        self.forwarded.iter()
    }

    /// Matches the leader's response to a forwarded write, and returns the client's ticket and
    /// the error if it has failed. A successful write becomes a [`ConfirmedForward`].
    ///
    /// If the network can duplicate messages, a rejection becomes [`Error::OutcomeUnknown`],
    /// because the leader may have accepted a duplicate.
    pub(super) fn on_forward_response(
        &mut self,
        ticket: Ticket,
        response: Result<Applied, Error>,
        no_duplicates: bool,
    ) -> Option<(Ticket, Response)> {
        let mut forward = self.forwarded.take(ticket)?;
        forward.deadline = forward.deadline.max(self.transfer_until);
        let PendingForward { ticket, slot, .. } = forward;
        self.forward_tickets.remove(&ticket);
        if response.is_err() {
            self.window.remove(slot);
        }
        let is_rejection = |error: &Error| {
            error.is_retriable() || matches!(error, Error::DiskFull | Error::SessionExpired)
        };
        if !no_duplicates && response.as_ref().is_err_and(is_rejection) {
            return Some((ticket, Err(Error::OutcomeUnknown)));
        }
        match response {
            Ok(applied) => {
                self.confirmed_forwards.push_back(ConfirmedForward { forward, applied });
                None
            }
            Err(error) => Some((ticket, Err(error))),
        }
    }

    /// Whether the oldest confirmed write is applied once `applied` is.
    pub(super) fn has_confirmed_forward(&self, applied: Index) -> bool {
        self.confirmed_forwards.front().is_some_and(|confirmed| confirmed.applied.index <= applied)
    }

    /// Removes the oldest confirmed write, if `should_take` accepts it.
    pub(super) fn take_confirmed_forward(
        &mut self,
        should_take: impl FnOnce(&PendingForward) -> bool,
    ) -> Option<ConfirmedForward> {
        let taken =
            self.confirmed_forwards.pop_front_if(|confirmed| should_take(&confirmed.forward));
        taken.inspect(|confirmed| self.window.remove(confirmed.forward.slot))
    }

    /// The oldest revision that the result of a forwarded write may need.
    pub(super) fn pinned_revision(&self) -> Option<Revision> {
        let confirmed = self.confirmed_forwards.iter().map(|confirmed| &confirmed.forward);
        let oldest = self.forwarded.front().map(|(_, forward)| forward);
        confirmed.chain(oldest).map(|forward| forward.compact_revision).min()
    }

    /// The clients' tickets of the forwarded writes that have timed out, or were sent to another
    /// leader or in another term. These are the oldest ones.
    pub(super) fn expired_forwards(
        &self,
        leader: Option<(NodeId, Term)>,
        now: Instant,
    ) -> Vec<Ticket> {
        let is_expired = |forward: &&PendingForward| {
            forward.deadline.max(self.transfer_until) <= now || Some(forward.leader) != leader
        };
        self.forwarded.values().take_while(is_expired).map(|forward| forward.ticket).collect()
    }
}
