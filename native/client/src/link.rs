//! Multiplexes calls and watches on one connection.
//!
//! A task owns the socket. It reads while it writes and never waits for a consumer, so neither a
//! large request nor a slow watcher can block the responses of others.

use crate::connection::Connection;
use crate::error::describe;
use futures_util::stream::{SplitSink, SplitStream};
use futures_util::{SinkExt as _, StreamExt as _};
use raft_kv_net::clock::Clock;
use raft_kv_net::websocket::{self, Arrival, Arrivals, Encoding, PingLimiter, Socket};
use raft_kv_protocol::api::{Watch, WatchEvent, WatchId, WatchRequest, WatchResponse};
use raft_kv_protocol::client::{Probe, ProbeAction};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::{Request, Response};
use raft_kv_protocol::wire::{CLIENT_FRAME_BYTES_CEILING, Frame, Welcome};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;
use tokio::time::sleep_until;
use tokio_tungstenite::tungstenite::Message;

/// Maximum number of calls without a response. It is below the number at which a node stops
/// reading, and bounds the queue of outgoing frames.
const CALLS_MAX: usize = 1_000;

/// How many watches get a progress report with each probe. They take turns.
const REPORTS_PER_PROBE: usize = 256;

/// A connection that tasks share. Dropping it closes the socket.
#[derive(Debug)]
pub(crate) struct Link {
    pub(crate) address: String,
    pub(crate) welcome: Welcome,
    shared: Arc<Shared>,
    slots: Arc<Semaphore>,
    task: AbortHandle,
}

#[derive(Debug)]
struct Shared {
    routes: Mutex<Routes>,
    outgoing: mpsc::UnboundedSender<Message>,
    has_new_watch: Notify,
}

#[derive(Debug, Default)]
struct Routes {
    /// Calls, watches and probes share one sequence of IDs.
    last_id: u64,
    calls: BTreeMap<u64, PendingCall>,
    watches: BTreeMap<WatchId, mpsc::UnboundedSender<WatchResponse>>,
    /// When a slow request or response was last seen to move.
    moved_at: Option<Instant>,
    /// Why the connection has ended.
    failure: Option<String>,
}

#[derive(Debug)]
struct PendingCall {
    sender: oneshot::Sender<Response>,
    frame_bytes: u64,
    _slot: OwnedSemaphorePermit,
}

/// One watch on a link. Its owner must keep receiving, or drop it, which cancels the watch.
#[derive(Debug)]
pub(crate) struct Subscription {
    link: Arc<Link>,
    id: WatchId,
    /// Closed when the watch must resume on another connection.
    pub(crate) responses: mpsc::UnboundedReceiver<WatchResponse>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Link {
    pub(crate) fn start(address: String, connection: Connection, probe_timeout: Duration) -> Self {
        let Connection { socket, welcome } = connection;
        let (outgoing, queued) = mpsc::unbounded_channel();
        let shared =
            Arc::new(Shared { routes: Mutex::default(), outgoing, has_new_watch: Notify::new() });
        let task = tokio::spawn(shared.clone().run(socket, queued, probe_timeout)).abort_handle();
        Self { address, welcome, shared, slots: Arc::new(Semaphore::new(CALLS_MAX)), task }
    }

    pub(crate) fn is_open(&self) -> bool {
        !self.shared.outgoing.is_closed()
    }

    /// How long ago a slow request or response was last seen to move, if ever.
    pub(crate) fn time_since_progress(&self) -> Option<Duration> {
        lock(&self.shared.routes).moved_at.map(|at| at.elapsed())
    }

    /// Sends one attempt. An error says why the connection has ended without a response.
    pub(crate) async fn call(&self, request: Request) -> Result<Response, String> {
        let slot = self.slots.clone().acquire_owned().await.expect("the semaphore stays open");
        let id = self.shared.next_id();
        let message = websocket::encode(&Frame::Request { id, request }, Encoding::Binary);
        if message.len() > CLIENT_FRAME_BYTES_CEILING {
            let (limit, actual) = (CLIENT_FRAME_BYTES_CEILING as u64, message.len() as u64);
            return Ok(Err(Error::TooLarge { limit, actual }));
        }
        let (sender, response) = oneshot::channel();
        let call = PendingCall { sender, frame_bytes: message.len() as u64, _slot: slot };
        self.shared.route(|routes| drop(routes.calls.insert(id, call)));
        let _ = self.shared.outgoing.send(message);
        response.await.map_err(|_| lock(&self.shared.routes).failure.clone().unwrap_or_default())
    }

    pub(crate) fn subscribe(self: Arc<Self>, watch: Watch) -> Subscription {
        let (id, (sender, responses)) = (self.shared.next_id(), mpsc::unbounded_channel());
        self.shared.route(|routes| drop(routes.watches.insert(id, sender)));
        self.shared.send(&Frame::Watch(WatchRequest::Create { id, watch }));
        self.shared.has_new_watch.notify_one();
        Subscription { link: self, id, responses }
    }

    pub(crate) fn end_watches(&self) {
        lock(&self.shared.routes).watches.clear();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        lock(&self.link.shared.routes).watches.remove(&self.id);
        self.link.shared.send(&Frame::Watch(WatchRequest::Cancel { id: self.id }));
    }
}

impl Shared {
    fn next_id(&self) -> u64 {
        let mut routes = lock(&self.routes);
        routes.last_id += 1;
        routes.last_id
    }

    /// Adds a route, or drops it if the connection has ended.
    fn route(&self, add: impl FnOnce(&mut Routes)) {
        let mut routes = lock(&self.routes);
        if routes.failure.is_none() {
            add(&mut routes);
        }
    }

    fn send(&self, frame: &Frame) {
        let _ = self.outgoing.send(websocket::encode(frame, Encoding::Binary));
    }

    async fn run(
        self: Arc<Self>,
        socket: Socket,
        queued: mpsc::UnboundedReceiver<Message>,
        probe_timeout: Duration,
    ) {
        let arrivals = Arrivals::of(&socket);
        let (sink, stream) = socket.split();
        let Err(failure) = tokio::select! {
            ended = write(sink, queued) => ended,
            ended = self.read(stream, arrivals, probe_timeout) => ended,
        };
        *lock(&self.routes) = Routes { failure: Some(failure), ..Routes::default() };
    }

    /// Routes the node's frames, and probes it while there are watches.
    async fn read(
        &self,
        mut stream: SplitStream<Socket>,
        mut arrivals: Arrivals,
        timeout: Duration,
    ) -> Result<Infallible, String> {
        let (clock, mut pings) = (Clock::start(), PingLimiter::default());
        let (mut probe, mut probe_id, mut next_report) = (None::<Probe>, 0, 0);
        loop {
            let due = async move {
                match probe {
                    Some(probe) => sleep_until(clock.timer(probe.deadline())).await,
                    None => self.has_new_watch.notified().await,
                }
            };
            let arrival = tokio::select! {
                arrival = arrivals.next(&mut stream) => Some(arrival),
                () = due => None,
            };
            // A node sends pongs while a slow request arrives.
            let has_moved = matches!(
                arrival,
                Some(Arrival::Progress | Arrival::Whole(Some(Ok(Message::Pong(_)))))
            );
            let frame = match arrival {
                Some(Arrival::Whole(received)) => {
                    match websocket::decode(received).map_err(describe)? {
                        Some((frame, _)) => Some(frame),
                        None => pings.count().map(|()| None).map_err(describe)?,
                    }
                }
                Some(Arrival::Progress) | None => None,
            };
            let (now, mut routes) = (clock.now(), lock(&self.routes));
            if has_moved {
                routes.moved_at = Some(Instant::now());
                probe.iter_mut().for_each(|probe| probe.on_transfer(now));
            }
            match frame {
                Some(Frame::Response { id, response }) if id == probe_id => {
                    probe.iter_mut().for_each(|probe| probe.on_response(now, response.is_ok()));
                }
                Some(Frame::Response { id, response }) => {
                    let _ = routes.calls.remove(&id).map(|call| call.sender.send(response));
                }
                Some(Frame::Watched(response)) => {
                    if let (WatchEvent::Changes { .. }, Some(probe)) = (&response.event, &mut probe)
                    {
                        probe.on_transfer(now);
                    }
                    let route = response.event.id().and_then(|id| routes.watches.get(&id));
                    let _ = route.map(|sender| sender.send(response));
                }
                // The node reads no frame above its limit, so those calls were not executed.
                Some(Frame::Goodbye(error @ Error::TooLarge { limit, .. })) => {
                    for (_, call) in routes.calls.extract_if(.., |_, it| it.frame_bytes > limit) {
                        let actual = call.frame_bytes;
                        let _ = call.sender.send(Err(Error::TooLarge { limit, actual }));
                    }
                    return Err(error.to_string());
                }
                Some(Frame::Goodbye(error)) => return Err(error.to_string()),
                _ => {}
            }
            match probe.get_or_insert(Probe::new(now, timeout)).poll(now) {
                None => {}
                Some(ProbeAction::Send) if !routes.watches.is_empty() => {
                    let ids = routes
                        .watches
                        .range(next_report..)
                        .chain(routes.watches.range(..next_report));
                    for (id, _) in ids.take(REPORTS_PER_PROBE) {
                        self.send(&Frame::Watch(WatchRequest::Progress { id: Some(*id) }));
                        next_report = id + 1;
                    }
                    routes.last_id += 1;
                    probe_id = routes.last_id;
                    self.send(&Frame::Request { id: probe_id, request: Probe::request() });
                }
                Some(ProbeAction::Send | ProbeAction::MoveOn) => {
                    routes.watches.clear();
                    probe = None;
                }
            }
        }
    }
}

/// Sends the queued frames, with one flush for all that are ready.
async fn write(
    mut sink: SplitSink<Socket, Message>,
    mut queued: mpsc::UnboundedReceiver<Message>,
) -> Result<Infallible, String> {
    loop {
        let message = queued.recv().await.expect("this task holds a sender");
        let sent =
            if queued.is_empty() { sink.send(message).await } else { sink.feed(message).await };
        sent.map_err(|error| error.to_string())?;
    }
}
