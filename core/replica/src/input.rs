//! What a driver tells a replica.

use crate::jobs::JobResult;
use crate::message::Envelope;
use crate::requests::authentication::LoginSetup;
use crate::requests::checked::Checked;
use crate::storage::StorageInput;
use crate::storage::fetches::Fetched;
use raft_kv_consensus::Hold;
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::api::{Caller, WatchRequest};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Incarnation, NodeId, Ticket, WriteSeq};
use raft_kv_protocol::time::UnixTime;
use raft_kv_store::fair::{Flow, Holder};

/// An input to [`Replica::step`](crate::Replica::step).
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
    /// The large [`PeerBody::Forward`](crate::PeerBody::Forward) with this ticket is moving. Its
    /// request does not time out meanwhile, because another attempt would start the transfer over.
    Forwarding(Ticket),
    /// This peer would be a much faster leader; see
    /// [`Hint::Outpaced`](raft_kv_consensus::Hint::Outpaced).
    Outpaced(NodeId),
    /// One attempt of a client that retries by itself. The response appears in
    /// [`Effects::reply`](crate::Effects::reply) with the same ticket.
    Client {
        /// The driver's ID for the request. Must not be reused.
        ticket: Ticket,
        /// Whose share of the node it takes.
        flow: Flow,
        /// Who sent the request, as verified by the driver.
        caller: Caller,
        /// The request.
        request: Checked,
    },
    /// Like [`Input::Client`], for a client that does not retry. The node retries a read or a write
    /// for up to [`Timing::call_timeout`](raft_kv_protocol::config::Timing::call_timeout), and the
    /// write takes effect at most once.
    Call {
        /// The driver's ID for the request. Must not be reused.
        ticket: Ticket,
        /// Whose share of the node it takes.
        flow: Flow,
        /// Who sent the request, as verified by the driver.
        caller: Caller,
        /// The request.
        request: Checked,
    },
    /// Stands for the [small reads](crate::ReadView::select) that have arrived so far. Either a
    /// view for them appears in [`Effects::views`](crate::Effects::views), or the error of them all
    /// in [`Effects::reply`](crate::Effects::reply).
    Barrier {
        /// The driver's ID for the barrier, from the same series as those of requests.
        ticket: Ticket,
        /// Whether the node retries it, as for [`Input::Call`].
        is_call: bool,
    },
    /// The client of a request has gone. The node stops working on it, though a write may still
    /// take effect, and a response may still follow. If the driver uses
    /// [links](crate::link#the-order-of-forwarded-writes), the write never takes effect after one
    /// that is stepped later. The same holds for a write that has failed.
    Release(Ticket),
    /// Ends the [wait](raft_kv_store::fair::Demand::may_wait) for a reservation.
    Room {
        /// What has waited.
        holder: Holder,
        /// Whether the driver now holds the memory, for which the replica will ask again. If not,
        /// the request or the watch fails with this error.
        result: Result<(), Error>,
    },
    /// All writes up to and including this one are durable.
    Persisted(WriteSeq),
    /// The [deadline](crate::Replica::deadline) has passed. Early or spurious wakeups are harmless.
    Wake,
    /// The disk has become too full for more commands (`true`), or has free space again (`false`).
    /// The driver must reserve space for the writes already in flight, and for small writes without
    /// commands (term, vote, configuration).
    DiskFull(bool),
    /// Takes a snapshot now (§7), however short the log is. Ignored if the disk is full.
    Snapshot,
    /// A message on a watch stream. The responses appear in
    /// [`Effects::watch`](crate::Effects::watch). The driver must acknowledge them, and close the
    /// stream when its client is gone.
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
    /// A job from [`Effects::jobs`](crate::Effects::jobs) has finished.
    JobDone(JobResult),
    /// The contents of the snapshot that the node was restored with, or of the one that
    /// [`Effects::load`](crate::Effects::load) has named. Until then the node can vote, store
    /// entries and lead, but applies nothing. The snapshot is discarded if a leader has installed a
    /// newer one meanwhile.
    SnapshotLoaded(Box<Snapshot>),
    /// The result of one of [`Effects::fetches`](crate::Effects::fetches), or news of the log on
    /// disk.
    Fetched(Fetched),
    /// A reading of this node's wall clock. A leader records the time on which the voters' clocks
    /// agree in its commands. It may jump in either direction, and affects nothing else.
    WallClock(UnixTime),
    /// The [capacity](crate::Config::capacity_bytes) of this incarnation of a node. The driver
    /// reports a peer's whenever that connects, and the node's own if it changes.
    Capacity(NodeId, Incarnation, u64),
    /// The node's [quota](crate::Config::quota_bytes) has changed.
    Quota(Option<u64>),
    /// The highest cluster version that a node supports, reported like its capacity.
    SupportedVersion(NodeId, u32),
    /// What this node needs to turn authentication on. The driver reports it before its next
    /// request, whenever [`Effects::needs_token_key`](crate::Effects::needs_token_key) is set.
    Login(LoginSetup),
    /// A report about the disk, or the result of a task from
    /// [`Effects::storage`](crate::Effects::storage).
    Storage(StorageInput),
    /// The [lifecycle](crate::lifecycle) holds the node for this reason.
    Hold(Hold),
    /// The lifecycle lifts this hold.
    Lift(Hold),
    /// Asks for the applied state, for the backup with this ID. It appears in
    /// [`Effects::backups`](crate::Effects::backups).
    Backup(Ticket),
    /// The driver has dispatched all effects. The node does a bounded part of the work that keeps
    /// its memory dense, which would otherwise delay those.
    Idle,
}

impl From<StorageInput> for Input {
    fn from(input: StorageInput) -> Self {
        Self::Storage(input)
    }
}
