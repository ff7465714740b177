//! The driver's input queue: the only way for clients and threads to reach the replica.

mod context;
mod intake;
mod prefixes;
mod responder;
mod watch;

pub(crate) use context::FRAGMENT_BYTES_MAX;
pub(crate) use context::{CallContext, Cancellation, Format};
pub(crate) use intake::{Backlog, is_awaited};
pub use intake::{Batch, Submitted};
pub(crate) use responder::Ready;
pub use responder::Responder;
pub(crate) use watch::{WatchSink, WatchStream, Watched};

use crate::budget::Charge;
use crate::metrics::requests::RequestKind;
use intake::Intake;
use prefixes::PrefixTables;
use raft_kv_disk::reports::Reports;
use raft_kv_disk::startup::recovery::RecoveryError;
use raft_kv_disk::transfer::backup::StateClone;
use raft_kv_log::wal::Snapshot;
use raft_kv_protocol::api::{Caller, WatchRequest};
use raft_kv_protocol::config::{Limits, Timing};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{EntryId, Ticket};
use raft_kv_protocol::request::{Request, Response};
use raft_kv_protocol::wire::PeerId;
use raft_kv_replica::Standing;
use raft_kv_replica::storage::StorageInput;
use raft_kv_replica::{Fetched, Input, JobResult};
use raft_kv_store::fair::Holder;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Instant;
use tokio::runtime::Handle;
use tokio::sync::{Notify, OwnedSemaphorePermit, mpsc, oneshot};

/// The capacity of the queue for the node's own threads. That for clients needs none, because what
/// is in it is charged.
pub(crate) const INBOX_CAPACITY: usize = 256;

/// The most inputs of clients, other than requests, that the driver takes at once.
const CLIENT_INPUTS_MAX: usize = 4_096;

/// An input for the driver.
#[derive(Debug)]
pub enum Inbound {
    /// This process of a peer has a new link, or is about to start.
    PeerProcess(PeerId),
    /// A peer's message, or news of its link.
    Peer(Input),
    /// The result of a wait for memory.
    Room(Holder, Result<Charge, Error>),
    /// Registers a watch stream.
    OpenWatchStream(Ticket, WatchSink),
    /// A message on a watch stream, with its place among those that the stream may queue.
    Watch(Ticket, Caller, WatchRequest, Option<OwnedSemaphorePermit>),
    /// Asks for a clone of the applied state, for a backup, and perhaps for the rest of the log.
    CloneState { reply: oneshot::Sender<StateClone>, wants_tail: bool },
    /// Asks for what the node's lifecycle depends on.
    Standing(oneshot::Sender<Standing>),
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
    common: Arc<Common>,
}

/// What all clones of an inbox share with the driver.
#[derive(Debug)]
struct Common {
    timing: Timing,
    limits: Limits,
    intake: Mutex<Intake>,
    /// Notified when the next batch has become due sooner.
    is_due: Notify,
    /// Set when a client stops waiting for a response.
    has_abandoned: AtomicBool,
    /// What to step for the views that have been dropped, and how many reads they have served.
    returned_views: Mutex<(Vec<StorageInput>, u64)>,
    prefixes: PrefixTables,
    /// The runtime of the connection threads, once it runs.
    connections: OnceLock<Handle>,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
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
    common: Arc<Common>,
}

impl Inputs {
    /// Waits for an input and adds it to `batch`, or waits until [requests](Inputs::take_requests)
    /// are due sooner than they were. Returns `false` if the inbox has been dropped. Cancel safe.
    pub async fn wait(&mut self, batch: &mut Vec<Inbound>) -> bool {
        let input = tokio::select! {
            biased;
            input = self.internal.recv() => input,
            input = self.storage.recv() => input,
            input = self.clients.recv() => input,
            () = self.common.is_due.notified() => return true,
        };
        input.map(|input| batch.push(input)).is_some()
    }

    /// Adds a bounded number of inputs from each queue to `batch`.
    pub fn take_ready(&mut self, batch: &mut Vec<Inbound>) {
        batch.extend(std::iter::from_fn(|| self.internal.try_recv().ok()).take(INBOX_CAPACITY));
        batch.extend(std::iter::from_fn(|| self.storage.try_recv().ok()).take(INBOX_CAPACITY));
        batch.extend(std::iter::from_fn(|| self.clients.try_recv().ok()).take(CLIENT_INPUTS_MAX));
    }

    /// When the next batch of requests is due, or `None` if none is expected.
    pub(crate) fn requests_due_at(&self) -> Option<Instant> {
        lock(&self.common.intake).deadline()
    }

    /// Takes the next batch of requests, if that is due.
    pub fn take_requests(&self) -> Option<Batch> {
        lock(&self.common.intake).take(Instant::now())
    }

    /// Takes what to step for the views that have been dropped, and the reads that they have
    /// served.
    pub(crate) fn take_returned_views(&self) -> (Vec<StorageInput>, u64) {
        std::mem::take(&mut lock(&self.common.returned_views))
    }
}

impl Inbox {
    /// The node's present standing, or `None` if the driver has stopped.
    pub(crate) async fn standing(&self) -> Option<Standing> {
        let (reply, standing) = oneshot::channel();
        self.send(Inbound::Standing(reply)).await;
        standing.await.ok()
    }

    /// The counts of the clients' recent operations.
    pub(crate) fn prefixes(&self) -> &PrefixTables {
        &self.common.prefixes
    }

    /// Creates the queues of a replica with these settings. The receiving half is for the driver.
    pub fn new(timing: Timing, limits: Limits) -> (Self, Inputs) {
        let (internal, internal_inputs) = mpsc::channel(INBOX_CAPACITY);
        let (clients, client_inputs) = mpsc::unbounded_channel();
        let (storage, storage_inputs) = mpsc::unbounded_channel();
        let common = Arc::new(Common {
            timing,
            limits,
            intake: Mutex::default(),
            is_due: Notify::new(),
            has_abandoned: AtomicBool::new(false),
            returned_views: Mutex::default(),
            prefixes: PrefixTables::new(),
            connections: OnceLock::new(),
        });
        let inbox = Self { internal, clients, storage, common: common.clone() };
        let (internal, clients, storage) = (internal_inputs, client_inputs, storage_inputs);
        (inbox, Inputs { internal, clients, storage, common })
    }

    /// Names the runtime for [`Inbox::run_beside_connections`].
    pub(crate) fn set_connection_threads(&self, runtime: Handle) {
        let _ = self.common.connections.set(runtime);
    }

    /// Does short `work` on a connection thread, or at once if there is none.
    pub(crate) fn run_beside_connections(&self, work: impl FnOnce() + Send + 'static) {
        match self.common.connections.get() {
            Some(runtime) => drop(runtime.spawn(async { work() })),
            None => work(),
        }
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
        &self.common.timing
    }

    /// The replica's limits.
    pub fn limits(&self) -> &Limits {
        &self.common.limits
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

    /// Counts a request as its client's load, checks it, and adds it to `batch`.
    pub(crate) fn prepare(
        &self,
        batch: &mut Batch,
        caller: Caller,
        request: Request,
        responder: Responder,
    ) {
        if let Some((charge, _)) = responder.payer() {
            let consumer = charge.account().consumer();
            let count = match RequestKind::of(&request) {
                RequestKind::Read => Some(&consumer.reads),
                RequestKind::Write => Some(&consumer.writes),
                RequestKind::Other => None,
            };
            count.into_iter().for_each(|count| _ = count.fetch_add(1, Ordering::Relaxed));
            self.common.prefixes.local().on_request(&request);
        }
        batch.push(caller, request, responder);
    }

    /// Enqueues the requests of `batch`, and leaves that empty. Returns whether it was a single
    /// request to an idle node.
    pub(crate) fn submit_batch(&self, batch: &mut Batch) -> bool {
        if batch.is_empty() {
            return false;
        }
        let (now, mut intake) = (Instant::now(), lock(&self.common.intake));
        let (is_lone, due_at) = (batch.len() == 1 && intake.is_idle(), intake.deadline());
        intake.add(now, batch);
        let is_due_sooner = due_at.is_none() || intake.deadline() < due_at;
        drop(intake);
        if is_due_sooner {
            self.wake_driver();
        }
        is_lone
    }

    /// Makes the driver run its loop once.
    pub(crate) fn wake_driver(&self) {
        self.common.is_due.notify_one();
    }

    /// Records that `count` [awaited](is_awaited) requests are about to get their responses.
    pub(crate) fn on_responses(&self, count: usize) {
        if count > 0 {
            lock(&self.common.intake).on_responses(Instant::now(), count);
        }
    }

    /// Records that `count` [awaited](is_awaited) requests were abandoned, or refused unseen.
    pub(crate) fn on_dropped(&self, count: usize) {
        if count > 0 {
            lock(&self.common.intake).on_dropped(count);
        }
    }

    /// Reports that a view has `served` this many reads, and has been dropped. That is not urgent,
    /// so it does not wake the driver.
    pub(crate) fn return_view(&self, release: Option<StorageInput>, served: u64) {
        let (releases, total) = &mut *lock(&self.common.returned_views);
        releases.extend(release);
        *total += served;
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
        let responder = kind(sender);
        let is_of_client = responder.payer().is_some();
        {
            let mut batch = Batch::default();
            self.prepare(&mut batch, caller, request, responder);
            self.submit_batch(&mut batch);
        }
        let answer = answer.await.unwrap_or(Err(Error::OutcomeUnknown));
        std::mem::forget(waiting);
        if let (Ok(reply), true) = (&answer, is_of_client) {
            self.common.prefixes.local().on_reply(reply);
        }
        answer
    }

    /// Returns a guard that makes the driver look for [abandoned](Responder::is_abandoned) requests
    /// when it is dropped. It must outlive the receiver of the responses.
    pub fn start_waiting(&self) -> Waiting<'_> {
        Waiting(&self.common.has_abandoned)
    }

    /// Abandons the requests of a call. The driver sees this before any later request.
    pub(crate) fn cancel(&self, call: &Cancellation) {
        call.cancel();
        self.common.has_abandoned.store(true, Ordering::Release);
    }

    /// Whether any request may have been abandoned since the last call.
    pub fn take_abandoned(&self) -> bool {
        self.common.has_abandoned.swap(false, Ordering::Acquire)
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
