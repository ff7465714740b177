//! The WebSocket client protocol: pipelined requests, with responses in any order, and one watch
//! stream per connection.
//!
//! The limits on requests in flight apply backpressure: at a limit, the connection is not read
//! until responses have been sent.

mod large;
mod turns;

pub(crate) use turns::Turns;

use crate::api::auth::{ANONYMOUS_BYTES_MAX, Remote};
use crate::api::methods::Batch;
use crate::api::monitoring::{self, Query};
use crate::api::observers::{Subscription, next_report};
use crate::api::{Api, backup};
use crate::inbox::{Inbound, Ready, Replies, Responder, WatchStream};
use crate::metrics::requests::{Outcome, Series};
use crate::net::limits::{ConnectionPermit, InUse, UNCHARGED_BYTES_MAX};
use crate::net::meter;
use crate::transport::PEER_PATH;
use futures_util::{FutureExt, SinkExt, StreamExt};
use hashbrown::HashMap;
use hashbrown::hash_map::Entry;
use raft_core::error::Error;
use raft_core::request::Request;
use raft_core::store::auth::Caller;
use raft_core::store::watch::{WatchRequest, WatchResponse};
use raft_core::wire::{CLIENT_FRAME_BYTES_MAX, Credentials, Frame};
use raft_net::websocket::{
    self, ConnectionError, Encoding, HANDSHAKE_TIMEOUT, PingLimiter, Socket, invalid,
    with_send_timeout,
};
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::yield_now;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};
use tokio_tungstenite::tungstenite::{self, Message};

/// Maximum number of requests in flight per connection.
const IN_FLIGHT_MAX: usize = 1_024;

/// Maximum bytes in flight per connection, counting the requests and a page for each request that
/// can return many keys. The request that crosses the limit is still accepted.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// Maximum number of requests sent to the driver at once, so that one client cannot monopolize it.
const BATCH_MAX: usize = 256;

/// A batch also ends at this many bytes, because it may have to wait for the driver.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// After this many responses, a connection checks whether its turn is over.
const PAUSE_CHECK_INTERVAL: usize = 16;

/// How soon a quiet connection checks again whether it can free its large buffers.
const SHRINK_DELAY: Duration = Duration::from_millis(100);

/// The response to a request for which the node has no memory or connection left.
const OVERLOADED: Error = Error::Overloaded { retry_after_ms: 1_000 };

/// The initial capacity of a batch.
const BATCH_CAPACITY: usize = 16;

/// How often a client is pinged, and its read limit renewed.
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// A client that ignores this many pings, with no requests in flight, is disconnected.
const UNANSWERED_PINGS_MAX: u32 = 3;

/// A connection is not read while this many watch responses wait to be sent. The replica's window
/// bounds changes to fewer than that, but not the responses to the client's watch requests.
const WATCH_BACKLOG_MAX: usize = 32_768;

/// The read limit of an observer per [`PING_INTERVAL`]. It only needs to send pings and pongs.
const OBSERVER_READ_LIMIT: u64 = 16 << 10;

/// The read limit of other clients per [`PING_INTERVAL`]: the largest request plus a margin.
/// Complete requests are refunded and do not count.
const CLIENT_READ_LIMIT: u64 = CLIENT_FRAME_BYTES_MAX as u64 + (1 << 20);

/// The timeout for sending one response to a client that has stopped reading.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The same timeout for a client with watches. A slow watcher costs only its window, and a shorter
/// timeout would make it resume again and again.
const WATCHER_SEND_TIMEOUT: Duration = Duration::from_secs(60 * 60);

/// The read buffer size of a client connection. It is small because there can be many connections,
/// and because it is zeroed before every read.
pub(crate) const CLIENT_READ_BUFFER_BYTES: usize = 8 << 10;

/// Serves a client connection, from the handshake until it closes.
pub(crate) async fn serve_client(
    api: &Arc<Api>,
    permit: &ConnectionPermit,
    remote: &Remote,
    mut socket: Socket,
) {
    let (error, encoding) = match handshake(api, &mut socket).await {
        Ok(encoding) => {
            let _waiting = api.node.inbox.start_waiting();
            let (large, uncharged) = mpsc::channel(IN_FLIGHT_MAX);
            let (ready, responses) = mpsc::channel(IN_FLIGHT_MAX);
            let mut charging = pin!(large::charge(uncharged, ready.clone(), permit.usage()));
            let queues = (Arc::new(Replies { ready, large }), responses);
            let mut connection = Connection::new(api, permit, remote, encoding, queues);
            connection.renew_read_limit(&mut socket);
            loop {
                let result = tokio::select! {
                    biased;
                    never = &mut charging => match never {},
                    result = connection.run(&mut socket) => result,
                };
                match result {
                    Ok(()) => socket = meter::shrink(socket).await,
                    Err(error) => break (error, encoding),
                }
            }
        }
        Err(error) => (error, Encoding::Binary),
    };
    match error {
        ConnectionError::Protocol(error) => {
            websocket::close_with_error(socket, encoding, error).await;
        }
        ConnectionError::Closed(_) => websocket::acknowledge_close(socket).await,
    }
}

async fn handshake(api: &Api, socket: &mut Socket) -> Result<Encoding, ConnectionError> {
    let (hello, encoding) = api.node.receive_hello(socket).await?;
    if hello.peer.is_some() {
        let reason = format!("this endpoint is for clients; peers connect to {PEER_PATH}");
        return Err(ConnectionError::Protocol(Error::Denied { reason }));
    }
    api.node.send_welcome(socket, hello.version, encoding).await.map(|()| encoding)
}

/// A client connection after the handshake.
struct Connection<'a> {
    api: &'a Arc<Api>,
    permit: &'a ConnectionPermit,
    remote: &'a Remote,
    /// Who the client is, or `None` before its first frame.
    caller: Option<Caller>,
    /// Set while the client has requests in flight, watches or observes.
    in_use: Option<InUse>,
    keepalive: Interval,
    unanswered_pings: u32,
    /// The encoding of the client's hello, used for all responses.
    encoding: Encoding,
    /// The requests in flight, by id.
    in_flight: HashMap<u64, InFlight<'a>>,
    /// When the current batch of requests was read. One clock reading serves them all.
    read_at: std::time::Instant,
    in_flight_bytes: usize,
    replies: Arc<Replies>,
    responses: mpsc::Receiver<Ready>,
    /// Set once the client has become an observer.
    subscription: Option<Subscription>,
    /// Opened by the client's first watch request.
    watch: Option<WatchStream>,
    pings: PingLimiter,
}

struct InFlight<'a> {
    /// What the request counts for against [`IN_FLIGHT_BYTES_MAX`].
    bytes: usize,
    is_write: bool,
    series: &'a Series,
    read_at: std::time::Instant,
    may_return_many_keys: bool,
}

/// What a client has sent.
enum Received {
    Request(u64, Request),
    Watch(WatchRequest),
    Query(Query),
    LogIn(Credentials),
    Backup,
    Nothing,
}

impl<'a> Connection<'a> {
    fn new(
        api: &'a Arc<Api>,
        permit: &'a ConnectionPermit,
        remote: &'a Remote,
        encoding: Encoding,
        (replies, responses): (Arc<Replies>, mpsc::Receiver<Ready>),
    ) -> Self {
        let mut keepalive = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
        keepalive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            api,
            permit,
            remote,
            caller: None,
            in_use: None,
            keepalive,
            unanswered_pings: 0,
            encoding,
            in_flight: HashMap::new(),
            read_at: std::time::Instant::now(),
            in_flight_bytes: 0,
            replies,
            responses,
            subscription: None,
            watch: None,
            pings: PingLimiter::default(),
        }
    }

    /// Serves the client until the connection ends, or until the socket should be shrunk.
    async fn run(&mut self, socket: &mut Socket) -> Result<(), ConnectionError> {
        let mut ready = Vec::new();
        loop {
            let is_quiet = self.in_flight.is_empty();
            if is_quiet && self.watch.is_none() && self.subscription.is_none() {
                self.in_use = None;
            }
            // A connection that kept its buffers while it waits for large replies would be evicted.
            let only_waits = || self.in_flight.values().all(|it| it.may_return_many_keys);
            let meter = meter::of(socket).filter(|it| it.has_large_buffers() && only_waits());
            let should_shrink = meter.is_some();
            if meter.is_some_and(|meter| meter.is_between_messages()) {
                return with_send_timeout(self.send_timeout(), socket.flush()).await;
            }
            // A connection that is not admitted holds a slot that others need.
            let time_left = (!self.permit.is_client())
                .then(|| HANDSHAKE_TIMEOUT.saturating_sub(self.permit.age()));
            let is_late = time_left == Some(Duration::ZERO) && !self.permit.admit_as_client();
            if is_late && is_quiet {
                return Err(ConnectionError::Protocol(OVERLOADED));
            }
            let delay = should_shrink.then_some(SHRINK_DELAY).or(time_left.filter(|_| !is_late));
            let may_read = self.may_read() && !is_late;
            let sent = tokio::select! {
                biased;
                _ = self.responses.recv_many(&mut ready, IN_FLIGHT_MAX) => {
                    self.send_ready(socket, &mut ready, None).await
                }
                () = self.api.limits.shutting_down(), if self.in_flight.is_empty() => {
                    websocket::close_for_shutdown(socket).await;
                    Err(ConnectionError::Closed("node is shutting down".to_owned()))
                }
                received = socket.next(), if may_read => {
                    self.unanswered_pings = 0;
                    self.read_requests(socket, received).await
                }
                watched = next_watched(&mut self.watch) => match watched {
                    Some(_) => self.send_ready(socket, &mut ready, watched).await,
                    None => Err(ConnectionError::Closed("the watch stream ended".to_owned())),
                },
                report = next_report(&mut self.subscription) => {
                    self.require_login()?;
                    let frame = Frame::StatusReport(Box::new(report));
                    let message = websocket::encode(&frame, self.encoding);
                    with_send_timeout(SEND_TIMEOUT, socket.send(message)).await
                }
                () = async { sleep(delay.unwrap_or_default()).await }, if delay.is_some() => Ok(()),
                _ = self.keepalive.tick() => {
                    // A client that is waiting for responses has no reason to send anything.
                    if is_quiet && self.unanswered_pings >= UNANSWERED_PINGS_MAX {
                        return Err(ConnectionError::Closed("keepalive timed out".to_owned()));
                    }
                    self.unanswered_pings += u32::from(is_quiet);
                    self.renew_read_limit(socket);
                    let ping = Message::Ping(Vec::new().into());
                    with_send_timeout(self.send_timeout(), socket.send(ping)).await
                }
            };
            sent?;
            self.api.turns.pause_if_due().await;
        }
    }

    /// Sends `received`, and any further requests that are already readable, to the driver as one
    /// batch.
    async fn read_requests(
        &mut self,
        socket: &mut Socket,
        mut received: Option<Result<Message, tungstenite::Error>>,
    ) -> Result<(), ConnectionError> {
        let mut requests = Vec::with_capacity(BATCH_CAPACITY);
        let (mut query, mut login, mut wants_backup) = (None, None, false);
        if self.caller.is_none() {
            self.set_caller(self.api.auth.identify_connection(self.remote).await);
        }
        self.read_at = std::time::Instant::now();
        let mut bytes = 0;
        let result = loop {
            bytes += message_bytes(&received);
            match self.read_request(socket, received) {
                // Nodes ask each other for the configuration, and are not users.
                Ok(Received::Request(id, Request::Status)) if self.remote.is_server => {
                    self.submit(Caller::Node, vec![(Request::Status, self.responder(id))]).await;
                }
                Ok(Received::Request(id, request)) => requests.push((request, self.responder(id))),
                Ok(Received::Watch(request)) => {
                    if self.watch.is_none() {
                        self.watch =
                            Some(self.api.node.inbox.open_watch_stream(self.caller()).await);
                    }
                    if let Some(watch) = &self.watch {
                        watch.send(request).await;
                    }
                    break Ok(());
                }
                Ok(Received::Query(received)) => {
                    query = Some(received);
                    break Ok(());
                }
                Ok(Received::LogIn(credentials)) => {
                    login = Some(credentials);
                    break Ok(());
                }
                Ok(Received::Backup) => {
                    wants_backup = true;
                    break Ok(());
                }
                Ok(Received::Nothing) => {}
                Err(error) => break Err(error),
            }
            if !self.has_capacity() || requests.len() == BATCH_MAX || bytes > BATCH_BYTES_MAX {
                break Ok(());
            }
            match socket.next().now_or_never() {
                Some(next) => received = next,
                None => break Ok(()),
            }
        };
        // Requests before an error are still valid. For a new observer, an empty batch wakes the
        // driver so that it publishes the first report.
        if !requests.is_empty() || self.subscription.is_some() {
            self.submit(self.caller(), requests).await;
        }
        if let Some(credentials) = login {
            self.log_in(socket, credentials).await?;
        }
        if wants_backup {
            backup::send(self.api, &self.caller(), socket, self.encoding).await?;
        }
        if let Some(query) = query
            && let Some(message) = monitoring::answer(self.api, query, self.encoding).await
        {
            let sending = async {
                feed(socket, message).await?;
                socket.flush().await
            };
            with_send_timeout(self.send_timeout(), sending).await?;
        }
        result
    }

    fn responder(&self, id: u64) -> Responder {
        Responder::Socket(id, self.replies.clone())
    }

    async fn submit(&self, caller: Caller, requests: Vec<(Request, Responder)>) {
        self.api.node.inbox.send(Inbound::Client(caller, requests)).await;
    }

    /// No further frame is read meanwhile, so a client need not wait for the response.
    async fn log_in(
        &mut self,
        socket: &mut Socket,
        credentials: Credentials,
    ) -> Result<(), ConnectionError> {
        let (caller, result) = match self.api.auth.log_in(&credentials, self.remote).await {
            Ok((caller, token)) => (caller, Ok(token)),
            Err(error) => (self.remote.unverified(), Err(error)),
        };
        if let Some(watch) = &mut self.watch {
            watch.caller = caller.clone();
        }
        self.set_caller(caller);
        let message = websocket::encode(&Frame::LoggedIn(result), self.encoding);
        with_send_timeout(self.send_timeout(), socket.send(message)).await
    }

    fn set_caller(&mut self, caller: Caller) {
        if self.api.auth.require_login(&caller).is_ok() {
            self.permit.usage().set_logged_in();
        }
        self.caller = Some(caller);
    }

    fn caller(&self) -> Caller {
        self.caller.clone().unwrap_or_else(|| self.remote.caller())
    }

    /// Guards the frames that do not reach the replica.
    fn require_login(&self) -> Result<(), ConnectionError> {
        self.api.auth.require_login(&self.caller()).map_err(ConnectionError::Protocol)
    }

    fn read_request(
        &mut self,
        socket: &mut Socket,
        received: Option<Result<Message, tungstenite::Error>>,
    ) -> Result<Received, ConnectionError> {
        let bytes = message_bytes(&received);
        // Decoding runs on the driver's thread, so a large message needs a log-in first.
        if bytes > ANONYMOUS_BYTES_MAX && !self.permit.usage().has_logged_in() {
            self.require_login()?;
        }
        let frame = websocket::decode(received)?;
        if frame.is_some() && self.in_use.is_none() {
            self.in_use = Some(self.permit.usage().start());
        }
        match frame {
            Some((Frame::Watch(_) | Frame::Observe | Frame::Backup, _))
                if !self.permit.admit_as_client() =>
            {
                Err(ConnectionError::Protocol(OVERLOADED))
            }
            Some((Frame::Goodbye(error), _)) => Err(ConnectionError::Closed(error.to_string())),
            Some(_) if self.subscription.is_some() => Err(ConnectionError::Protocol(invalid(
                "an observer cannot send frames; use another connection",
            ))),
            Some((Frame::Request { id, request }, _)) => {
                websocket::refund(socket, bytes);
                let reserved = large::reserved_bytes(&request, self.api.node.inbox.limits());
                let (bytes, may_return_many_keys) = (bytes + reserved, reserved > 0);
                let is_write = matches!(request, Request::Write { .. });
                let (series, read_at) = (self.api.methods.websocket(&request), self.read_at);
                let Entry::Vacant(entry) = self.in_flight.entry(id) else {
                    let reason = format!("request id {id} is already in flight; use unique ids");
                    return Err(ConnectionError::Protocol(Error::Invalid { reason }));
                };
                entry.insert(InFlight { bytes, is_write, series, read_at, may_return_many_keys });
                self.in_flight_bytes += bytes;
                Ok(Received::Request(id, request))
            }
            Some((Frame::Watch(WatchRequest::Acknowledge { .. } | WatchRequest::Close), _)) => {
                Err(ConnectionError::Protocol(invalid(
                    "the node does the flow control of watches; send create, cancel or progress",
                )))
            }
            Some((Frame::Watch(request), _)) => {
                websocket::refund(socket, bytes);
                Ok(Received::Watch(request))
            }
            Some((Frame::LogIn(credentials), _)) => {
                self.pings.count()?;
                Ok(Received::LogIn(credentials))
            }
            Some((Frame::GetHistory { since }, _)) => {
                self.require_login()?;
                websocket::refund(socket, bytes);
                Ok(Received::Query(Query::History(since)))
            }
            Some((Frame::GetDiagnostics, _)) => {
                self.require_login()?;
                websocket::refund(socket, bytes);
                Ok(Received::Query(Query::Diagnostics))
            }
            Some((Frame::Backup, _)) => Ok(Received::Backup),
            Some((Frame::Observe, _)) => {
                self.require_login()?;
                self.subscription =
                    Some(self.api.observers.subscribe().map_err(ConnectionError::Protocol)?);
                self.renew_read_limit(socket);
                Ok(Received::Nothing)
            }
            Some(_) => Err(ConnectionError::Protocol(invalid(
                "unexpected frame; send a request, a watch or an observe frame",
            ))),
            None => self.pings.count().map(|()| Received::Nothing),
        }
    }

    /// Sends the responses, `watched` and the watch responses that are queued, with a single flush.
    async fn send_ready(
        &mut self,
        socket: &mut Socket,
        ready: &mut Vec<Ready>,
        mut watched: Option<WatchResponse>,
    ) -> Result<(), ConnectionError> {
        let limit = self.send_timeout();
        let mut measured = Batch::new(std::time::Instant::now());
        for (count, (id, mut response, large)) in (1_usize..).zip(ready.drain(..)) {
            if count.is_multiple_of(PAUSE_CHECK_INTERVAL) {
                self.api.turns.pause_if_due().await;
            }
            let Some(InFlight { bytes, is_write, series, read_at, .. }) =
                self.in_flight.remove(&id)
            else {
                continue;
            };
            measured.add(series, read_at, Outcome::of(&response));
            self.in_flight_bytes -= bytes;
            let frame = if let Some(large) = large {
                // The frame's charge replaces the reply's.
                let (size, _charge) = *large;
                let bytes = size.encoded_bytes.min(CLIENT_FRAME_BYTES_MAX);
                if !is_write && !self.api.limits.has_room(bytes.saturating_sub(size.own_bytes)) {
                    response = Err(OVERLOADED);
                }
                large::encode((id, response), size, is_write, self.encoding).await
            } else {
                websocket::encode(&Frame::Response { id, response }, self.encoding)
            };
            with_send_timeout(limit, feed(socket, frame)).await?;
        }
        drop(measured);
        let Some(watch) = &mut self.watch else {
            return with_send_timeout(limit, socket.flush()).await;
        };
        let (encoding, mut queued) = (self.encoding, watch.backlog());
        let sending = async {
            loop {
                if let Some(response) = watched.take() {
                    self.api.limits.wait_for_room(response.size()).await;
                    feed(socket, websocket::encode(&Frame::Watched(response), encoding)).await?;
                }
                if queued == 0 {
                    return socket.flush().await;
                }
                if queued.is_multiple_of(PAUSE_CHECK_INTERVAL) {
                    self.api.turns.pause_if_due().await;
                }
                queued -= 1;
                watched = watch.receive().await;
            }
        };
        tokio::select! {
            biased;
            sent = with_send_timeout(limit, sending) => sent,
            // Shutdown does not wait for a slow watcher.
            () = self.api.limits.shutting_down(), if self.in_flight.is_empty() => {
                Err(ConnectionError::Closed("node is shutting down".to_owned()))
            }
        }
    }

    fn send_timeout(&self) -> Duration {
        if self.watch.is_some() { WATCHER_SEND_TIMEOUT } else { SEND_TIMEOUT }
    }

    fn renew_read_limit(&self, socket: &mut Socket) {
        let is_observer = self.subscription.is_some();
        let bytes = if is_observer { OBSERVER_READ_LIMIT } else { CLIENT_READ_LIMIT };
        websocket::set_read_limit(socket, Some(bytes));
    }

    fn may_read(&self) -> bool {
        self.has_capacity()
            && self.watch.as_ref().is_none_or(|watch| watch.backlog() < WATCH_BACKLOG_MAX)
            && !self.api.limits.is_shutting_down()
    }

    fn has_capacity(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX
    }
}

fn message_bytes(received: &Option<Result<Message, tungstenite::Error>>) -> usize {
    received.as_ref().and_then(|message| message.as_ref().ok()).map_or(0, Message::len)
}

/// Queues a message. A large one is charged for and sent at once, and ends the connection's turn.
async fn feed(socket: &mut Socket, message: Message) -> Result<(), tungstenite::Error> {
    if message.len() <= UNCHARGED_BYTES_MAX {
        return socket.feed(message).await;
    }
    if let Some(meter) = meter::of(socket) {
        meter.renew(message.len());
    }
    socket.send(message).await?;
    yield_now().await;
    Ok(())
}

/// Waits for the next response on the watch stream. Never resolves without a stream, and returns
/// `None` once it has ended. Cancel safe.
async fn next_watched(watch: &mut Option<WatchStream>) -> Option<WatchResponse> {
    match watch {
        Some(watch) => watch.receive().await,
        None => pending().await,
    }
}
