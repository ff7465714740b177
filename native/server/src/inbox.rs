//! The driver's input queue: the only way for clients and threads to reach the replica.

mod context;
mod responder;
mod watch;

pub(crate) use context::FRAGMENT_BYTES_MAX;
pub(crate) use context::{CallContext, Format};
pub(crate) use responder::Ready;
pub use responder::Responder;
pub(crate) use watch::{WatchSink, WatchStream, Watched};

use crate::budget::Charge;
use crate::view::Position;
use raft_kv_disk::reports::Reports;
use raft_kv_disk::startup::recovery::RecoveryError;
use raft_kv_disk::transfer::backup::StateClone;
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::api::{Caller, WatchRequest};
use raft_kv_protocol::config::{Limits, Timing};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Ticket};
use raft_kv_protocol::request::{Request, Response};
use raft_kv_protocol::telemetry::Load;
use raft_kv_protocol::wire::PeerId;
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Fetched, Input, JobResult};
use raft_kv_store::fair::Holder;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::{OwnedSemaphorePermit, mpsc, oneshot};

/// The capacity of the queue for the node's own threads. That for clients needs none, because what
/// is in it is charged.
pub(crate) const INBOX_CAPACITY: usize = 256;

/// The most inputs of clients that the driver takes at once. Requests only move to a fair queue.
const CLIENT_INPUTS_MAX: usize = 4_096;

/// An input for the driver.
#[derive(Debug)]
pub enum Inbound {
    /// This process of a peer has a new link, or is about to start.
    PeerProcess(PeerId),
    /// A peer's message, or news of its link.
    Peer(Input),
    /// Requests from one caller.
    Client(Caller, Vec<(Request, Responder)>),
    /// The result of a wait for memory.
    Room(Holder, Result<Charge, Error>),
    /// Registers a watch stream.
    OpenWatchStream(Ticket, WatchSink),
    /// A message on a watch stream, with its place among those that the stream may queue.
    Watch(Ticket, Caller, WatchRequest, Option<OwnedSemaphorePermit>),
    /// Asks for a clone of the applied state, for a backup.
    CloneState(oneshot::Sender<StateClone>),
    /// Asks for what the node announces.
    Position(oneshot::Sender<Position>),
    /// Asks for the recent load by prefix.
    Prefixes(oneshot::Sender<Load>),
    /// A job of the replica has finished.
    JobDone(JobResult),
    /// A report about the disk.
    Storage(StorageInput),
    /// The result of a read for a follower or an archiver.
    Fetched(Fetched),
    /// The result of loading the state after this entry.
    SnapshotLoaded(EntryId, Result<Box<Snapshot>, RecoveryError>),
}

/// The sending half of the driver's input queues.
#[derive(Clone, Debug)]
pub struct Inbox {
    internal: mpsc::Sender<Inbound>,
    clients: mpsc::UnboundedSender<Inbound>,
    storage: mpsc::UnboundedSender<Inbound>,
    /// Set when a client stops waiting for a response.
    has_abandoned: Arc<AtomicBool>,
    settings: Arc<(Timing, Limits)>,
}

/// The receiving half of the driver's input queues. They are separate, so that a finished job never
/// waits behind thousands of clients.
#[derive(Debug)]
pub struct Inputs {
    /// The inputs from the node's own threads.
    pub internal: mpsc::Receiver<Inbound>,
    /// The inputs from clients.
    pub clients: mpsc::UnboundedReceiver<Inbound>,
    /// The reports of the storage. The replica's tasks bound their number.
    pub storage: mpsc::UnboundedReceiver<Inbound>,
}

impl Inputs {
    /// Waits for an input and adds it to `batch`. Returns `false` if the inbox has been dropped.
    /// Cancel safe.
    pub async fn wait(&mut self, batch: &mut Vec<Inbound>) -> bool {
        let input = tokio::select! {
            biased;
            input = self.internal.recv() => input,
            input = self.storage.recv() => input,
            input = self.clients.recv() => input,
        };
        input.map(|input| batch.push(input)).is_some()
    }

    /// Adds a bounded number of inputs from each queue to `batch`.
    pub fn take_ready(&mut self, batch: &mut Vec<Inbound>) {
        batch.extend(std::iter::from_fn(|| self.internal.try_recv().ok()).take(INBOX_CAPACITY));
        batch.extend(std::iter::from_fn(|| self.storage.try_recv().ok()).take(INBOX_CAPACITY));
        batch.extend(std::iter::from_fn(|| self.clients.try_recv().ok()).take(CLIENT_INPUTS_MAX));
    }
}

impl Inbox {
    /// The node's present position, or `None` if the driver has stopped.
    pub(crate) async fn position(&self) -> Option<Position> {
        let (reply, position) = oneshot::channel();
        self.send(Inbound::Position(reply)).await;
        position.await.ok()
    }

    /// The node's load without its clients, or `None` if the driver has stopped.
    pub(crate) async fn prefixes(&self) -> Option<Load> {
        let (reply, load) = oneshot::channel();
        self.send(Inbound::Prefixes(reply)).await;
        load.await.ok()
    }

    /// Creates the queues of a replica with these settings. The receiving half is for the driver.
    pub fn new(timing: Timing, limits: Limits) -> (Self, Inputs) {
        let (internal, internal_inputs) = mpsc::channel(INBOX_CAPACITY);
        let (clients, client_inputs) = mpsc::unbounded_channel();
        let (storage, storage_inputs) = mpsc::unbounded_channel();
        let settings = Arc::new((timing, limits));
        let inbox = Self { internal, clients, storage, has_abandoned: Arc::default(), settings };
        (
            inbox,
            Inputs { internal: internal_inputs, clients: client_inputs, storage: storage_inputs },
        )
    }

    /// The way for the storage's reports.
    pub(crate) fn reports(&self) -> Reports {
        let inbox = self.clone();
        Reports::new(move |input| inbox.send_from_storage(Inbound::Storage(input)))
    }

    /// Sends an input behind the storage's reports so far. Never blocks.
    pub(crate) fn send_from_storage(&self, inbound: Inbound) {
        // Sending fails only while this incarnation of the node shuts down.
        let _ = self.storage.send(inbound);
    }

    /// The replica's timeouts.
    pub fn timing(&self) -> &Timing {
        &self.settings.0
    }

    /// The replica's limits.
    pub fn limits(&self) -> &Limits {
        &self.settings.1
    }

    /// Enqueues an input of the node itself, waiting while its queue is full.
    pub async fn send(&self, inbound: Inbound) {
        // Sending fails only while this incarnation of the node shuts down.
        let _ = self.internal.send(inbound).await;
    }

    /// Like [`Inbox::send`], but blocks. For threads outside the async runtime.
    pub fn blocking_send(&self, inbound: Inbound) {
        let _ = self.internal.blocking_send(inbound);
    }

    /// Enqueues a client's input.
    pub fn send_for_client(&self, inbound: Inbound) {
        let _ = self.clients.send(inbound);
    }

    /// Makes one attempt of the node's own request, whose reply is small.
    ///
    /// # Errors
    /// The replica's error, or [`Error::OutcomeUnknown`] if the driver stops before it responds.
    pub async fn call(&self, caller: Caller, request: Request) -> Response {
        self.submit(caller, request, Responder::Attempt).await
    }

    /// Sends one request with the given kind of responder, and waits for the answer. Dropping the
    /// future cancels the request.
    pub async fn submit(
        &self,
        caller: Caller,
        request: Request,
        kind: impl FnOnce(oneshot::Sender<Response>) -> Responder,
    ) -> Response {
        let waiting = self.start_waiting();
        let (sender, answer) = oneshot::channel();
        self.send_for_client(Inbound::Client(caller, vec![(request, kind(sender))]));
        let answer = answer.await.unwrap_or(Err(Error::OutcomeUnknown));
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
}

/// See [`Inbox::start_waiting`].
#[derive(Debug)]
pub struct Waiting<'a>(&'a AtomicBool);

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn internal_input_overtakes_a_long_queue_of_clients() {
        let (inbox, mut inputs) = Inbox::new(Timing::default(), Limits::default());
        let client = || Inbound::Watch(Ticket(0), Caller::Anonymous, WatchRequest::Close, None);
        (0..2 * CLIENT_INPUTS_MAX).for_each(|_| inbox.send_for_client(client()));
        assert!(inbox.send(Inbound::Peer(Input::Wake)).now_or_never().is_some());
        let mut batch = Vec::new();
        inputs.take_ready(&mut batch);
        assert!(matches!(batch[0], Inbound::Peer(Input::Wake)));
        assert_eq!(batch.len(), 1 + CLIENT_INPUTS_MAX);
    }
}
