//! The requests that a node is working on. Each has one record, whose [`Stage`] says what it waits
//! for.
//!
//! The [`Origin`] of a request cannot be copied. Whoever holds it must either respond or
//! [park](Records::park) the request, so each gets one response. The queues of the other parts hold
//! only IDs, with what decides their order.
//!
//! ```text
//! write at the leader:  (Queued) -> Proposed -> (Counting) -> (Answering)
//! write at a follower:  (Queued) -> Forwarded -> Confirmed -> (Answering)
//! linearizable read:    Reading -> (Fetching) -> (Answering)
//! any call:             ... -> Paused -> the next attempt
//! ```

use crate::jobs::{Query, Reserved};
use crate::requests::checked::Summary;
use hashbrown::HashTable;
use raft_kv_protocol::api::{Caller, Command, Read, Txn, Write};
use raft_kv_protocol::client::Call;
use raft_kv_protocol::id::{NodeId, Revision, Term, Ticket};
use raft_kv_protocol::request::Applied;
use raft_kv_protocol::time::Instant;
use raft_kv_store::fair::Flow;
use std::collections::BTreeMap;

/// The table keeps room for this many records, however few it has.
const CAPACITY_MIN: usize = 1_024;

/// Identifies a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct RequestId {
    /// The node that has forwarded it, or `None` if it is from a client of this node.
    pub(crate) peer: Option<NodeId>,
    pub(crate) ticket: Ticket,
}

impl RequestId {
    pub(crate) fn of_peer(node: NodeId, ticket: Ticket) -> Self {
        Self { peer: Some(node), ticket }
    }

    /// Tickets count up, and no client chooses them, so a multiplication spreads them.
    fn hash(self) -> u64 {
        let node = self.peer.map_or(0, |node| node.0.rotate_left(32));
        let product = (self.ticket.0 ^ node).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        product ^ product >> 32
    }
}

impl From<Ticket> for RequestId {
    fn from(ticket: Ticket) -> Self {
        Self { peer: None, ticket }
    }
}

/// Where a request came from, and so where its response goes.
#[derive(Debug)]
#[must_use]
pub(crate) struct Origin {
    pub(crate) id: RequestId,
    pub(crate) flow: Flow,
    /// Set if this node lends the request a session, or retries it.
    pub(crate) call: Option<Box<NodeCall>>,
    /// Whether the client has gone, and the request only runs to its end.
    pub(crate) is_abandoned: bool,
    /// Whether the request is a [barrier](crate::Input::Barrier).
    pub(crate) is_barrier: bool,
}

impl Origin {
    pub(crate) fn new(id: RequestId, flow: Flow) -> Self {
        Self { id, flow, call: None, is_abandoned: false, is_barrier: false }
    }

    pub(crate) fn is_client(&self) -> bool {
        self.id.peer.is_none()
    }
}

/// What a [call](crate::requests::calls) keeps from one attempt to the next.
#[derive(Clone, Debug)]
pub(crate) struct NodeCall {
    pub(crate) call: Call,
    pub(crate) caller: Caller,
    pub(crate) summary: Summary,
    pub(crate) may_retry: bool,
    /// When the latest attempt began.
    pub(crate) attempted_at: Instant,
    /// Whether the call is a renewal that has been repeated because its answer was late.
    pub(crate) was_late: bool,
}

/// What a request waits for. All that is large is boxed, because a record is moved several times.
#[derive(Clone, Debug)]
pub(crate) enum Stage {
    /// A call waits for its next attempt.
    Paused { until: Instant },
    /// A write waits for room in the [window](crate::requests::write_queue).
    Queued(Box<ClientWrite>),
    /// A write is in a leader's [batch](crate::requests::batches), and waits to be applied.
    Proposed { slot: Slot, count_replicas: bool },
    /// An applied write waits for slower replicas, in order to count them.
    Counting(Box<(Applied, Txn)>),
    /// A write was [forwarded](crate::requests::forwards) under `ticket`, and waits for the leader.
    Forwarded { slot: Slot, write: Box<Write>, ticket: Ticket },
    /// The leader has applied that write. The response waits until this node has applied it too, so
    /// that the client's next local read or watch sees it.
    Confirmed { slot: Slot, write: Box<Write>, applied: Box<Applied> },
    /// A change of the membership, the leader or the cluster version
    /// [is under way](crate::requests::administration).
    Administering,
    /// A linearizable read waits for its [barrier](crate::requests::barriers).
    Reading(Box<ClientRead>),
    /// A read of the log waits for entries from the disk.
    Fetching,
    /// The [result](crate::requests::results) waits for its turn, for a job, or for memory.
    Answering(Box<Deferred>),
}

/// A write that has yet to be proposed or forwarded.
#[derive(Clone, Debug)]
pub(crate) struct ClientWrite {
    pub(crate) command: Command,
    pub(crate) summary: Summary,
    pub(crate) count_replicas: bool,
    /// The term in which it has arrived.
    pub(crate) term: Term,
}

/// What a request needs from the store. Permissions are checked when it is served.
#[derive(Clone, Debug)]
pub(crate) enum ClientRead {
    Read(Caller, Read),
    /// The verdict on a write that this node's state, which may be stale, did not permit. The
    /// obstacle is the caller's permissions or the cluster version.
    Permission(Box<ClientWrite>),
}

/// A query that could not be answered at once.
#[derive(Clone, Debug)]
pub(crate) struct Deferred {
    pub(crate) query: Query,
    /// The compacted revision when the query was deferred.
    pub(crate) compact_revision: Revision,
    pub(crate) reserved: Reserved,
    /// The count of a range, if the previous page has told it. The query then skips counting.
    pub(crate) known_count: Option<u64>,
}

/// A write's part of the [window](crate::requests::write_queue).
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slot {
    pub(crate) lane: u64,
    pub(crate) cost: usize,
}

#[derive(Debug)]
pub(crate) struct Record {
    pub(crate) origin: Origin,
    pub(crate) stage: Stage,
}

impl Clone for Record {
    /// Only a clone of the whole replica may copy an origin.
    fn clone(&self) -> Self {
        let origin = Origin { call: self.origin.call.clone(), ..self.origin };
        Self { origin, stage: self.stage.clone() }
    }
}

/// The records of a node. Nothing reveals the order of the hash table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    table: HashTable<Record>,
    totals: Totals,
}

/// The sums over all records.
#[derive(Clone, Debug, Default)]
struct Totals {
    reads: usize,
    /// The other attempts. They are limited separately, so that writes stuck on a leader that
    /// cannot commit do not crowd out reads.
    others: usize,
    /// The cost of the writes in flight, in all and by lane.
    cost: usize,
    costs: BTreeMap<u64, usize>,
}

impl Stage {
    fn slot(&self) -> Option<Slot> {
        match self {
            Self::Proposed { slot, .. }
            | Self::Forwarded { slot, .. }
            | Self::Confirmed { slot, .. } => Some(*slot),
            _ => None,
        }
    }
}

impl Totals {
    fn count_of(&mut self, stage: &Stage) -> Option<&mut usize> {
        match stage {
            Stage::Paused { .. } => None,
            Stage::Reading(_) | Stage::Fetching | Stage::Answering(_) => Some(&mut self.reads),
            _ => Some(&mut self.others),
        }
    }

    #[inline]
    fn add(&mut self, stage: &Stage) {
        self.count_of(stage).into_iter().for_each(|count| *count += 1);
        if let Some(Slot { lane, cost }) = stage.slot() {
            self.cost += cost;
            *self.costs.entry(lane).or_default() += cost;
        }
    }

    #[inline]
    fn subtract(&mut self, stage: &Stage) {
        self.count_of(stage).into_iter().for_each(|count| *count -= 1);
        if let Some(Slot { lane, cost }) = stage.slot() {
            self.cost -= cost;
            match self.costs.get_mut(&lane) {
                Some(sum) if *sum > cost => *sum -= cost,
                _ => _ = self.costs.remove(&lane),
            }
        }
    }
}

impl Records {
    /// The number of requests that wait for a barrier or for their result.
    pub(crate) fn read_count(&self) -> usize {
        self.totals.reads
    }

    /// The number of all other attempts.
    pub(crate) fn non_read_count(&self) -> usize {
        self.totals.others
    }

    /// The cost of all writes in flight, and of those in `lane`.
    pub(crate) fn in_flight(&self, lane: u64) -> (usize, usize) {
        (self.totals.cost, self.totals.costs.get(&lane).copied().unwrap_or(0))
    }

    /// Lets a request wait in `stage`.
    #[inline]
    pub(crate) fn park(&mut self, origin: Origin, stage: Stage) {
        debug_assert!(self.get(origin.id).is_none(), "{:?} is used twice", origin.id);
        self.totals.add(&stage);
        let hash = |record: &Record| record.origin.id.hash();
        self.table.insert_unique(origin.id.hash(), Record { origin, stage }, hash);
    }

    /// Ends the wait of a request.
    #[inline]
    pub(crate) fn take(&mut self, id: impl Into<RequestId>) -> Option<Record> {
        self.take_if(id, |_| true)
    }

    /// Ends the wait of a request, if it is in a stage that `is_meant`.
    #[inline]
    pub(crate) fn take_if(
        &mut self,
        id: impl Into<RequestId>,
        is_meant: impl FnOnce(&Stage) -> bool,
    ) -> Option<Record> {
        let id = id.into();
        let entry = self.table.find_entry(id.hash(), |record| record.origin.id == id).ok()?;
        let (record, _) = is_meant(&entry.get().stage).then(|| entry.remove())?;
        self.totals.subtract(&record.stage);
        Some(record)
    }

    pub(crate) fn get(&self, id: impl Into<RequestId>) -> Option<&Record> {
        let id = id.into();
        self.table.find(id.hash(), |record| record.origin.id == id)
    }

    /// The origin of a request, and its query if it is [answering](Stage::Answering).
    pub(crate) fn get_mut(
        &mut self,
        ticket: Ticket,
    ) -> Option<(&mut Origin, Option<&mut Deferred>)> {
        let id = RequestId::from(ticket);
        let record = self.table.find_mut(id.hash(), |record| record.origin.id == id)?;
        let deferred =
            if let Stage::Answering(it) = &mut record.stage { Some(&mut **it) } else { None };
        Some((&mut record.origin, deferred))
    }

    /// The tickets of the clients' requests that `is_meant` selects, in ascending order. Visits all
    /// records.
    pub(crate) fn select(&self, mut is_meant: impl FnMut(&Record) -> bool) -> Vec<Ticket> {
        let selected = self.table.iter().filter(|it| it.origin.is_client() && is_meant(it));
        let mut tickets = Vec::from_iter(selected.map(|record| record.origin.id.ticket));
        tickets.sort_unstable();
        tickets
    }

    /// Frees the room that a past flood of requests has left.
    pub(crate) fn shrink(&mut self) {
        let wanted = (4 * self.table.len()).max(CAPACITY_MIN);
        if self.table.capacity() > 2 * wanted {
            self.table.shrink_to(wanted, |record| record.origin.id.hash());
        }
    }
}
