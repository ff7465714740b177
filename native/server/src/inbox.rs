//! The driver's input queue: the only way for connections and threads to reach the replica.

mod responder;

pub use responder::Responder;
pub(crate) use responder::{Answer, Hold, Ready, Replies};

use crate::storage::recovery::RecoveryError;
use raft_core::config::{Limits, Timing};
use raft_core::error::Error;
use raft_core::id::{Incarnation, NodeId, Ticket};
use raft_core::replica::{Envelope, JobResult};
use raft_core::request::{ReplySize, Request, Response};
use raft_core::store::auth::Caller;
use raft_core::store::watch::{WatchRequest, WatchResponse};
use raft_core::wal::Snapshot;
use responder::Release;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use tokio::sync::{mpsc, oneshot};

/// Capacity of each queue. Each item is at most one peer frame or one batch of client requests.
///
/// A full queue applies backpressure: connections stop reading, so senders slow down and memory
/// use stays bounded.
pub(crate) const INBOX_CAPACITY: usize = 256;

/// A watch stream acknowledges responses in steps of this many bytes. It must be below the
/// replica's `watch_window_bytes`.
const ACKNOWLEDGE_BYTES: usize = 128 << 10;

/// An input for the driver.
#[derive(Debug)]
pub enum Inbound {
    /// A peer has connected to this node.
    PeerConnected {
        /// The peer's id.
        node: NodeId,
        /// The peer's incarnation.
        incarnation: Incarnation,
        /// The address that the peer advertises, as `host:port`.
        address: String,
        /// The highest cluster version that the peer supports.
        cluster_version_max: u32,
        /// The peer's quota in bytes, if it has reported one.
        quota_bytes: Option<u64>,
    },
    /// The disk has space for a quota of this many bytes.
    DiskQuota(u64),
    /// Messages from a peer. Their sender and recipient have been validated.
    Peer(Vec<Envelope>),
    /// Requests from one caller.
    Client(Caller, Vec<(Request, Responder)>),
    /// A [`Hold`] has ended.
    Release(Ticket),
    /// Registers a watch stream.
    OpenWatchStream {
        /// The stream's ID.
        stream: Ticket,
        /// Receives the responses. The replica's flow control bounds the queue.
        responses: mpsc::UnboundedSender<WatchResponse>,
    },
    /// A message on a watch stream.
    Watch(Ticket, Caller, WatchRequest),
    /// Asks for a clone of the applied state, for a backup.
    CloneState(oneshot::Sender<Snapshot>),
    /// A job of the replica has finished.
    JobDone(JobResult),
    /// The result of loading the node's snapshot at startup.
    SnapshotLoaded(Result<Box<Snapshot>, RecoveryError>),
}

/// The sending half of the driver's input queues.
#[derive(Clone, Debug)]
pub struct Inbox {
    internal: mpsc::Sender<Inbound>,
    clients: mpsc::Sender<Inbound>,
    /// The reply window bounds this queue.
    releases: mpsc::UnboundedSender<Ticket>,
    /// Set when a client stops waiting for a response.
    has_abandoned: Arc<AtomicBool>,
    settings: Arc<(Timing, Limits)>,
}

/// The receiving half of the driver's input queues. They are separate, so that a heartbeat never
/// waits behind thousands of clients.
#[derive(Debug)]
pub struct Inputs {
    /// The inputs from peers and from the node's own threads.
    pub internal: mpsc::Receiver<Inbound>,
    /// The inputs from clients.
    pub clients: mpsc::Receiver<Inbound>,
    releases: mpsc::UnboundedReceiver<Ticket>,
}

impl Inputs {
    /// Waits for an input and adds it to `batch`. Returns `false` if the inbox has been dropped.
    /// Cancel safe.
    pub async fn wait(&mut self, batch: &mut Vec<Inbound>) -> bool {
        let input = tokio::select! {
            biased;
            input = self.internal.recv() => input,
            ticket = self.releases.recv() => ticket.map(Inbound::Release),
            input = self.clients.recv() => input,
        };
        input.map(|input| batch.push(input)).is_some()
    }

    /// Adds the queued inputs to `batch`, up to one queue's capacity from each.
    pub fn take_ready(&mut self, batch: &mut Vec<Inbound>) {
        batch.extend(std::iter::from_fn(|| self.releases.try_recv().ok()).map(Inbound::Release));
        for queue in [&mut self.internal, &mut self.clients] {
            batch.extend(std::iter::from_fn(|| queue.try_recv().ok()).take(INBOX_CAPACITY));
        }
    }
}

impl Inbox {
    /// Creates the queues of a replica with these settings. The receiving half is for the driver.
    pub fn new(timing: Timing, limits: Limits) -> (Self, Inputs) {
        let (internal, clients) = (mpsc::channel(INBOX_CAPACITY), mpsc::channel(INBOX_CAPACITY));
        let (releases, released) = mpsc::unbounded_channel();
        let inputs = Inputs { internal: internal.1, clients: clients.1, releases: released };
        let (settings, has_abandoned) = (Arc::new((timing, limits)), Arc::default());
        (
            Self { internal: internal.0, clients: clients.0, releases, has_abandoned, settings },
            inputs,
        )
    }

    /// The replica's timeouts.
    pub fn timing(&self) -> &Timing {
        &self.settings.0
    }

    /// The replica's limits.
    pub fn limits(&self) -> &Limits {
        &self.settings.1
    }

    /// Enqueues an input, waiting while its queue is full.
    pub async fn send(&self, inbound: Inbound) {
        // Sending fails only while this incarnation of the node shuts down.
        let _ = self.queue(&inbound).send(inbound).await;
    }

    /// Like [`Inbox::send`], but blocks. For threads outside the async runtime.
    pub fn blocking_send(&self, inbound: Inbound) {
        let _ = self.queue(&inbound).blocking_send(inbound);
    }

    fn queue(&self, inbound: &Inbound) -> &mpsc::Sender<Inbound> {
        match inbound {
            Inbound::Client(..)
            | Inbound::OpenWatchStream { .. }
            | Inbound::Watch(..)
            | Inbound::CloneState(_) => &self.clients,
            _ => &self.internal,
        }
    }

    /// Opens a watch stream whose watches belong to `caller`.
    pub async fn open_watch_stream(&self, caller: Caller) -> WatchStream {
        static NEXT_STREAM: AtomicU64 = AtomicU64::new(0);
        let stream = Ticket(NEXT_STREAM.fetch_add(1, Ordering::Relaxed));
        let (sender, responses) = mpsc::unbounded_channel();
        self.send(Inbound::OpenWatchStream { stream, responses: sender }).await;
        WatchStream { inbox: self.clone(), stream, caller, responses, consumed_bytes: 0 }
    }

    /// Makes one attempt of the node's own request, whose reply is small.
    ///
    /// # Errors
    /// The replica's error, or [`Error::OutcomeUnknown`] if the driver stops before it responds.
    pub async fn call(&self, caller: Caller, request: Request) -> Response {
        self.submit(caller, request, Responder::Attempt).await.0
    }

    /// Sends one request with the given kind of responder, and waits for the answer. Dropping the
    /// future cancels the request.
    pub async fn submit(
        &self,
        caller: Caller,
        request: Request,
        kind: fn(oneshot::Sender<Answer>) -> Responder,
    ) -> Answer {
        let waiting = self.start_waiting();
        let (sender, answer) = oneshot::channel();
        self.send(Inbound::Client(caller, vec![(request, kind(sender))])).await;
        let answer = answer.await.unwrap_or((Err(Error::OutcomeUnknown), None));
        std::mem::forget(waiting);
        answer
    }

    /// Returns a guard that makes the driver look for [abandoned](Responder::is_abandoned) requests
    /// when it is dropped. It must outlive the receiver of the responses.
    pub fn start_waiting(&self) -> Waiting<'_> {
        Waiting(&self.has_abandoned)
    }

    /// Whether any request may have been abandoned since the last call.
    pub fn take_abandoned(&self) -> bool {
        self.has_abandoned.swap(false, Ordering::Acquire)
    }

    /// Creates the hold for the large reply to `ticket`.
    pub fn hold(&self, ticket: Ticket, size: ReplySize) -> Hold {
        Hold { size, _release: Arc::new(Release(ticket, self.releases.clone())) }
    }
}

/// See [`Inbox::start_waiting`].
#[derive(Debug)]
pub struct Waiting<'a>(&'a AtomicBool);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

/// One [watch stream](raft_core::store::watch) of the replica. Dropping it ends its watches.
///
/// The replica sends changes only as fast as they are received here. Every request has a response
/// too, so the owner must not keep sending requests while it receives nothing.
#[derive(Debug)]
pub struct WatchStream {
    inbox: Inbox,
    stream: Ticket,
    /// Who creates the next watches.
    pub caller: Caller,
    responses: mpsc::UnboundedReceiver<WatchResponse>,
    /// The size of the responses that have been received but not yet acknowledged.
    consumed_bytes: usize,
}

impl WatchStream {
    /// Sends a `Create`, `Cancel` or `Progress` request.
    pub async fn send(&self, request: WatchRequest) {
        self.inbox.send(Inbound::Watch(self.stream, self.caller.clone(), request)).await;
    }

    /// The number of responses that wait to be received.
    pub fn backlog(&self) -> usize {
        self.responses.len()
    }

    /// Receives the next response, or `None` if the node is shutting down. Cancel safe.
    pub async fn receive(&mut self) -> Option<WatchResponse> {
        if self.consumed_bytes >= ACKNOWLEDGE_BYTES {
            self.send(WatchRequest::Acknowledge { bytes: self.consumed_bytes }).await;
            self.consumed_bytes = 0;
        }
        let response = self.responses.recv().await?;
        self.consumed_bytes += response.size();
        Some(response)
    }
}

impl Drop for WatchStream {
    fn drop(&mut self) {
        let close = Inbound::Watch(self.stream, self.caller.clone(), WatchRequest::Close);
        if let Err(mpsc::error::TrySendError::Full(close)) = self.inbox.clients.try_send(close)
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let inbox = self.inbox.clone();
            runtime.spawn(async move { inbox.send(close).await });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn peer_input_overtakes_a_full_queue_of_clients() {
        let (inbox, mut inputs) = Inbox::new(Timing::default(), Limits::default());
        let client = || Inbound::Watch(Ticket(0), Caller::Anonymous, WatchRequest::Close);
        while inbox.send(client()).now_or_never().is_some() {}
        assert!(inbox.send(Inbound::Peer(Vec::new())).now_or_never().is_some());
        let mut batch = Vec::new();
        inputs.take_ready(&mut batch);
        assert!(matches!(batch[0], Inbound::Peer(_)));
        assert_eq!(batch.len(), 1 + INBOX_CAPACITY);
    }
}
