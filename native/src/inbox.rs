//! The driver's input queue: the only way for connections and threads to reach the replica.

use crate::storage::recovery::RecoveryError;
use raft_core::config::{Limits, Timing};
use raft_core::error::Error;
use raft_core::id::NodeId;
use raft_core::replica::Envelope;
use raft_core::request::{Request, Response};
use raft_core::wal::Snapshot;
use std::sync::Arc;
use tokio::sync::mpsc;

/// Capacity of the queue. Each item is at most one peer frame or one batch of client requests.
///
/// A full queue applies backpressure: connections stop reading, so senders slow down and memory
/// use stays bounded.
pub const INBOX_CAPACITY: usize = 256;

/// An input for the driver.
#[derive(Debug)]
pub enum Inbound {
    /// A peer has connected to this node.
    PeerConnected {
        /// The peer's id.
        node: NodeId,
        /// The address that the peer advertises, as `host:port`.
        address: String,
    },
    /// Messages from a peer. Their sender and recipient have been validated.
    Peer(Vec<Envelope>),
    /// Requests from one client.
    Client {
        /// Each request with the id that the client chose for it.
        requests: Vec<(u64, Request)>,
        /// Receives the responses.
        replies: Replies,
    },
    /// The result of loading the node's snapshot at startup.
    SnapshotLoaded(Result<Box<Snapshot>, RecoveryError>),
}

/// A channel for responses, each tagged with its request id.
///
/// Its capacity must cover all requests in flight: the driver never waits, and drops a response
/// if the channel is full.
pub type Replies = mpsc::Sender<(u64, Response)>;

/// The sending half of the driver's input queue.
#[derive(Clone, Debug)]
pub struct Inbox {
    sender: mpsc::Sender<Inbound>,
    settings: Arc<(Timing, Limits)>,
}

impl Inbox {
    /// Creates the queue of a replica with these settings. The receiver is for the driver.
    pub fn new(timing: Timing, limits: Limits) -> (Self, mpsc::Receiver<Inbound>) {
        let (sender, receiver) = mpsc::channel(INBOX_CAPACITY);
        (Self { sender, settings: Arc::new((timing, limits)) }, receiver)
    }

    /// The replica's timeouts.
    pub fn timing(&self) -> &Timing {
        &self.settings.0
    }

    /// The replica's limits.
    pub fn limits(&self) -> &Limits {
        &self.settings.1
    }

    /// Enqueues an input, waiting while the queue is full.
    pub async fn send(&self, inbound: Inbound) {
        // Sending fails only while this incarnation of the node shuts down.
        let _ = self.sender.send(inbound).await;
    }

    /// Like [`Inbox::send`], but blocks. For threads outside the async runtime.
    pub fn blocking_send(&self, inbound: Inbound) {
        let _ = self.sender.blocking_send(inbound);
    }

    /// Sends one request and waits for its response.
    ///
    /// # Errors
    /// The replica's error, or [`Error::OutcomeUnknown`] if the driver stops before it responds.
    pub async fn call(&self, request: Request) -> Response {
        let (replies, mut responses) = mpsc::channel(1);
        self.send(Inbound::Client { requests: vec![(0, request)], replies }).await;
        responses.recv().await.map_or(Err(Error::OutcomeUnknown), |(_, response)| response)
    }
}
