//! The WebSocket client protocol: pipelined requests, with responses in any order, and one watch
//! stream per connection.
//!
//! Every frame that asks for something passes one gate, which requires a log-in and charges the
//! account.
//! The limits on requests in flight apply backpressure: at a limit, the connection is not read
//! until responses have been sent.

mod codec;
pub(crate) mod placement;

use crate::api::admission::wrong_port;
use crate::api::auth::Remote;
use crate::api::backup_stream::BackupStream;
use crate::api::monitoring::{self, Query};
use crate::api::{Api, backup_stream, init, member_address, recover, relay, restore};
use crate::budget::meter::{self, SMALL_BYTES_MAX};
use crate::budget::turns::pause_if_due;
use crate::budget::{Account, Charge, CurrentAccount, ELEMENT_BYTES, OVERLOADED, REQUEST_BYTES};
use crate::driver::observers::{Subscription, next_report};
use crate::inbox::{self, Format, Ready, Responder, WatchStream, Watched};
use crate::metrics::requests::{Batch, Outcome, Series};
use crate::net::limits::{ANONYMOUS_AGE_MAX, ConnectionPermit, InUse};
use crate::options::Traffic;
use crate::transport::PEER_PATH;
use crate::transport::handshake::receive_hello;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, SinkExt, StreamExt};
use hashbrown::HashMap;
use placement::{Affinity, Placement};
use raft_kv_client::ClientError;
use raft_kv_consensus::Change;
use raft_kv_net::websocket::{
    self, Arrival, Arrivals, ConnectionError, Dialect, Encoding, HANDSHAKE_TIMEOUT, PingLimiter,
    Socket, invalid, with_send_timeout,
};
use raft_kv_protocol::api::{Caller, WatchEvent, WatchRequest, WatchResponse};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{NodeId, Revision};
use raft_kv_protocol::recovery::Step;
use raft_kv_protocol::request::Request;
use raft_kv_protocol::wire::{Credentials, Frame, RestoreStep, Welcome};
use raft_kv_store::fair::Purpose;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, Interval, MissedTickBehavior, interval_at, sleep};
use tokio_tungstenite::tungstenite::{self, Message};

/// Maximum number of requests in flight per connection.
pub const IN_FLIGHT_MAX: usize = 1_024;

/// Maximum bytes of requests in flight per connection. The one that crosses it is still accepted.
const IN_FLIGHT_BYTES_MAX: usize = 4 << 20;

/// Maximum number of requests sent to the driver at once, so that one client cannot monopolize it.
const BATCH_MAX: usize = 256;

/// A batch also ends at this many bytes, because it may have to wait for the driver.
const BATCH_BYTES_MAX: usize = 64 << 10;

/// After this many responses, a connection checks whether its turn is over.
const PAUSE_CHECK_INTERVAL: usize = 16;

/// An observer is charged this fraction of the budget, for the work of 20 reports per second.
const OBSERVER_DIVISOR: usize = 64;

/// A connection keeps room for four times this many requests in flight, however few it has.
const IN_FLIGHT_KEPT: usize = 16;

/// How often a client is pinged, and its read limit renewed.
const PING_INTERVAL: Duration = Duration::from_secs(15);

/// A client that ignores this many pings, with no requests in flight, is disconnected.
const UNANSWERED_PINGS_MAX: u32 = 3;

/// The read limit of an observer per [`PING_INTERVAL`]. It only needs to send pings and pongs.
const OBSERVER_READ_LIMIT: u64 = 16 << 10;

/// The read limit of other clients per [`PING_INTERVAL`] is the largest frame plus this margin.
/// Complete requests are refunded and do not count.
const READ_MARGIN_BYTES: u64 = 1 << 20;

/// The timeout for sending one piece of a response to a client that has stopped reading.
const SEND_TIMEOUT: Duration = Duration::from_secs(10);

/// The same timeout for a client with watches. A slow watcher costs only its window, and a shorter
/// timeout would make it resume again and again.
const WATCHER_SEND_TIMEOUT: Duration = Duration::from_secs(60);

/// The buffer sizes of a client connection. They are small because there can be many connections,
/// and because one is zeroed before every read.
pub(crate) const CLIENT_BUFFER_BYTES: usize = 8 << 10;

/// Serves a client connection, from the handshake until it closes.
pub(crate) async fn serve_client(
    api: &Arc<Api>,
    permit: &ConnectionPermit,
    remote: &Remote,
    account: &CurrentAccount,
    placement: &Placement,
    mut socket: Socket,
) {
    let (error, encoding) = match handshake(api, &mut socket).await {
        Ok((welcome, encoding)) => {
            let _waiting = api.inbox.start_waiting();
            let affinity = Affinity::new(placement, &api.driver_permits);
            let mut connection =
                Connection::new(api, permit, remote, account, affinity, welcome, encoding);
            connection.renew_read_limit(&mut socket);
            loop {
                match connection.run(&mut socket).await {
                    Ok(()) => socket = meter::shrink(socket).await,
                    Err(error) => break (error, encoding),
                }
            }
        }
        Err(error) => (error, Encoding::Binary),
    };
    let denial = socket.get_mut().connection_mut().take_refusal();
    let refusal = meter::of(&mut socket).and_then(|meter| meter.error.take());
    let refusal = denial.map(|reason| Error::Denied { reason }).or(refusal);
    match refusal.map_or(error, ConnectionError::Protocol) {
        ConnectionError::Protocol(error) => {
            websocket::close_with_error(socket, encoding, error).await;
        }
        ConnectionError::Closed(_) => websocket::acknowledge_close(socket).await,
    }
}

async fn handshake(api: &Api, socket: &mut Socket) -> Result<(Welcome, Encoding), ConnectionError> {
    let (hello, encoding) = receive_hello(socket).await?;
    let version = api.transport.check_client(&hello).map_err(ConnectionError::Protocol)?;
    if hello.peer.is_some() {
        let reason = format!("this endpoint is for clients; peers connect to {PEER_PATH}");
        return Err(ConnectionError::Protocol(Error::Denied { reason }));
    }
    api.transport.send_welcome(socket, version, encoding).await.map(|welcome| (welcome, encoding))
}

/// A client connection after the handshake.
struct Connection<'a> {
    api: &'a Arc<Api>,
    permit: &'a ConnectionPermit,
    remote: &'a Remote,
    caller: Caller,
    current_account: &'a CurrentAccount,
    account: Account,
    affinity: Affinity<'a>,
    login: Login,
    welcome: Welcome,
    /// Whether the client has come through a relay, and is limited to the frames for that.
    is_relayed: bool,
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
    replies: mpsc::UnboundedSender<Box<Ready>>,
    responses: mpsc::UnboundedReceiver<Box<Ready>>,
    /// Set once the client has become an observer.
    subscription: Option<Subscription>,
    observing: Option<Charge>,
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
}

enum Login {
    Missing,
    /// The future resolves when the credential ends.
    Valid(BoxFuture<'static, Error>),
    /// The connection closes once the requests in flight are answered. One of them may be the
    /// cause.
    Ended(Error),
}

impl Login {
    /// Resolves when a valid log-in ends. Cancel safe.
    async fn end(&mut self) {
        let Self::Valid(ending) = self else { return pending().await };
        *self = Self::Ended(ending.await);
    }
}

impl<'a> Connection<'a> {
    fn new(
        api: &'a Arc<Api>,
        permit: &'a ConnectionPermit,
        remote: &'a Remote,
        current_account: &'a CurrentAccount,
        affinity: Affinity<'a>,
        welcome: Welcome,
        encoding: Encoding,
    ) -> Self {
        let (replies, responses) = mpsc::unbounded_channel();
        let mut keepalive = interval_at(Instant::now() + PING_INTERVAL, PING_INTERVAL);
        keepalive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            api,
            permit,
            remote,
            caller: remote.caller(),
            current_account,
            account: current_account.get(),
            affinity,
            login: Login::Missing,
            welcome,
            is_relayed: false,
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
            observing: None,
            watch: None,
            pings: PingLimiter::default(),
        }
    }

    /// Serves the client until the connection ends, or until the socket should be shrunk.
    async fn run(&mut self, socket: &mut Socket) -> Result<(), ConnectionError> {
        let mut arrivals = Arrivals::of(socket);
        loop {
            let is_quiet = self.in_flight.is_empty();
            if is_quiet && self.watch.is_none() && self.subscription.is_none() {
                self.in_use = None;
            }
            if let (Login::Ended(error), true) = (&self.login, is_quiet) {
                let error = error.clone();
                self.send_ready(socket, None, None).await?;
                return Err(ConnectionError::Protocol(error));
            }
            if !self.permit.usage().has_owner() && self.permit.age() >= ANONYMOUS_AGE_MAX {
                return Err(ConnectionError::Closed("nobody has logged in".to_owned()));
            }
            // A connection that is not admitted holds a slot that others need.
            let time_left = (!self.permit.is_client())
                .then(|| HANDSHAKE_TIMEOUT.saturating_sub(self.permit.age()));
            let is_late = time_left == Some(Duration::ZERO) && !self.permit.admit_as_client();
            if is_late && is_quiet {
                return Err(ConnectionError::Protocol(OVERLOADED));
            }
            let delay = time_left.filter(|_| !is_late);
            let may_read = self.may_read() && !is_late;
            let sent = tokio::select! {
                biased;
                () = self.login.end() => Ok(()),
                ready = self.responses.recv() => self.send_ready(socket, ready, None).await,
                () = self.api.limits.shutting_down(), if self.in_flight.is_empty() => {
                    websocket::close_for_shutdown(socket).await;
                    Err(ConnectionError::Closed("node is shutting down".to_owned()))
                }
                arrival = arrivals.next(socket), if may_read => {
                    self.unanswered_pings = 0;
                    let Arrival::Whole(received) = arrival else {
                        // Buffers on the way hide from the client that its request is still moving.
                        // This pong tells it, and needs no answer (RFC 6455 §5.5.3).
                        let receipt = socket.send(Message::Pong(Vec::new().into()));
                        with_send_timeout(self.send_timeout(), receipt).await?;
                        continue;
                    };
                    let has_grown = self.read_frames(socket, received).await?;
                    self.send_ready(socket, None, None).await?;
                    if has_grown {
                        return Ok(());
                    }
                    Ok(())
                }
                watched = next_watched(&mut self.watch) => match watched {
                    Some(_) => self.send_ready(socket, None, watched).await,
                    None => Err(ConnectionError::Closed("the watch stream ended".to_owned())),
                },
                report = next_report(&mut self.subscription) => {
                    let message = self.dialect().encode(Frame::StatusReport(Box::new(report)));
                    with_send_timeout(SEND_TIMEOUT, socket.send(message)).await
                }
                () = async { sleep(delay.unwrap_or_default()).await }, if delay.is_some() => Ok(()),
                _ = self.keepalive.tick() => {
                    // A client that is waiting for responses has no reason to send anything.
                    if is_quiet && self.unanswered_pings >= UNANSWERED_PINGS_MAX {
                        return Err(ConnectionError::Closed("keepalive timed out".to_owned()));
                    }
                    self.unanswered_pings += u32::from(is_quiet);
                    // A client that has become idle must not stay on the driver's thread.
                    self.affinity.record(false);
                    self.renew_read_limit(socket);
                    let ping = Message::Ping(Vec::new().into());
                    with_send_timeout(self.send_timeout(), socket.send(ping)).await
                }
            };
            sent?;
            self.settle(socket).await;
            pause_if_due().await;
        }
    }

    /// Handles `received`, and any further requests that are already readable, which go to the
    /// driver as one batch. Returns whether the socket's buffer has grown.
    async fn read_frames(
        &mut self,
        socket: &mut Socket,
        mut received: Option<Result<Message, tungstenite::Error>>,
    ) -> Result<bool, ConnectionError> {
        let (mut requests, mut total) = (inbox::Batch::default(), 0);
        self.read_at = std::time::Instant::now();
        let result = loop {
            let bytes = received.iter().flatten().map(Message::len).sum();
            let (is_large, count) = (bytes > SMALL_BYTES_MAX, requests.len());
            let frame = match received {
                Some(Ok(message)) if is_large => codec::decode_large(&self.account, message).await,
                received => websocket::decode(received).map(|it| it.map(|(frame, _)| frame)),
            };
            let handled = match frame {
                Ok(Some(frame)) => self.on_frame(socket, frame, bytes, &mut requests).await,
                other => other.and_then(|_| self.pings.count()),
            };
            total += bytes;
            let is_full = requests.len() == BATCH_MAX || total > BATCH_BYTES_MAX || is_large;
            let goes_on =
                handled.is_ok() && requests.len() > count && self.has_capacity() && !is_full;
            match goes_on.then(|| socket.next().now_or_never()).flatten() {
                Some(next) => received = next,
                None => break handled.map(|()| is_large),
            }
        };
        // Requests before an error are still valid.
        self.submit(&mut requests);
        result
    }

    fn submit(&mut self, requests: &mut inbox::Batch) {
        if !requests.is_empty() {
            let is_lone = self.api.inbox.submit_batch(requests);
            self.affinity.record(is_lone && self.watch.is_none());
        }
    }

    /// Moves this task to the thread that suits its client.
    async fn settle(&mut self, socket: &mut Socket) {
        if self.affinity.settle().await {
            socket.get_mut().connection_mut().follow_task();
        }
    }

    /// The gate. Only the frames that it names are served without a log-in.
    async fn on_frame(
        &mut self,
        socket: &mut Socket,
        frame: Frame,
        bytes: usize,
        requests: &mut inbox::Batch,
    ) -> Result<(), ConnectionError> {
        self.in_use.get_or_insert_with(|| self.permit.usage().start());
        self.account.consumer().count_received(1, bytes);
        self.permit.usage().record_traffic(bytes);
        if !matches!(frame, Frame::Request { .. }) {
            self.submit(requests);
            // Streams and transfers do not belong on the driver's thread.
            self.affinity.record(false);
            self.settle(socket).await;
        }
        let frame = match frame {
            Frame::Goodbye(error) => return Err(ConnectionError::Closed(error.to_string())),
            _ if self.subscription.is_some() => {
                let reason = "an observer cannot send frames; use another connection";
                return Err(ConnectionError::Protocol(invalid(reason)));
            }
            Frame::Console => {
                self.account = self.current_account.mark_as_console();
                return self.pings.count();
            }
            frame if self.is_relayed && frame.can_be_relayed() => frame,
            _ if self.is_relayed => {
                let reason = "this frame cannot be relayed; use another connection";
                return Err(ConnectionError::Protocol(invalid(reason)));
            }
            Frame::LogIn(credentials) => return Box::pin(self.log_in(socket, credentials)).await,
            // Nodes ask each other for the configuration, and are not users.
            Frame::Request { id, request: request @ Request::Status }
                if self.remote.may_be_peer =>
            {
                let response = Box::pin(self.api.inbox.call(Caller::Node, request)).await;
                return self.feed(socket, Frame::Response { id, response }).await;
            }
            // A node sends these on behalf of its own client, with that client's token.
            Frame::Request { ref request, .. } if request.is_for_leader() => frame,
            Frame::Relay { .. } => frame,
            _ if self.remote.is_at_peer_port => {
                return Err(ConnectionError::Protocol(wrong_port(Traffic::Peers)));
            }
            frame => frame,
        };
        let asked = Asked::of(&frame);
        if !matches!(self.login, Login::Valid(_))
            && let Err(error) = Box::pin(self.check_login()).await
        {
            // A frame can take a hundred times its encoded size, and the client may not be reading.
            drop(frame);
            let refusal = asked.refusal(error.clone())?;
            self.pings.count().map_err(|_| ConnectionError::Protocol(error))?;
            return self.feed(socket, refusal).await;
        }
        websocket::refund(socket, bytes);
        let admitted = match frame {
            Frame::Request { id, .. } if self.in_flight.contains_key(&id) => {
                let reason = format!("request id {id} is already in flight; use unique ids");
                return Err(ConnectionError::Protocol(Error::Invalid { reason }));
            }
            Frame::Request { id, request: request @ Request::Change { .. } } => {
                self.submit(requests);
                let checked = Box::pin(check_change(self.api, &self.caller, &request)).await;
                checked.and_then(|()| self.admit(id, request, bytes, requests))
            }
            Frame::Request { id, request } => self.admit(id, request, bytes, requests),
            Frame::Watch(_) | Frame::Observe | Frame::Backup | Frame::Relay { .. }
                if !self.permit.admit_as_client() =>
            {
                return Err(ConnectionError::Protocol(OVERLOADED));
            }
            Frame::Watch(request) => self.on_watch_request(request).await,
            frame => return Box::pin(self.on_operator_frame(socket, frame)).await,
        };
        let Err(error) = admitted else { return Ok(()) };
        self.submit(requests);
        self.feed(socket, asked.refusal(error)?).await
    }

    /// Checks a client that has not logged in. Its certificate may suffice, or nothing be needed.
    async fn check_login(&mut self) -> Result<(), Error> {
        self.api.auth.identify_connection(self.remote).await;
        self.set_caller(self.caller.clone())
    }

    /// No further frame is read meanwhile, so a client need not wait for the response.
    async fn log_in(
        &mut self,
        socket: &mut Socket,
        credentials: Credentials,
    ) -> Result<(), ConnectionError> {
        self.pings.count()?;
        let (caller, result) = match self.api.auth.log_in(&credentials, self.remote).await {
            Ok((caller, token)) => (caller, Ok(token)),
            Err(error) => (self.remote.unverified(), Err(error)),
        };
        let _ = self.set_caller(caller);
        self.feed(socket, Frame::LoggedIn(result)).await
    }

    /// Returns whether `caller` is logged in.
    fn set_caller(&mut self, caller: Caller) -> Result<(), Error> {
        let (tenant, login) = self.api.tenant(&caller);
        self.account = self.current_account.switch(tenant, self.permit);
        self.login = match login {
            Ok(()) => Login::Valid(self.api.auth.ended(&caller).boxed()),
            Err(_) => Login::Missing,
        };
        self.permit.admit_as_client();
        if let Some(watch) = &mut self.watch {
            watch.caller = caller.clone();
        }
        self.caller = caller;
        login
    }

    fn format(&self) -> Format {
        if self.encoding == Encoding::Text { Format::Json } else { Format::Binary }
    }

    /// Charges for a request that was encoded in `bytes`, and adds it to `requests`.
    fn admit(
        &mut self,
        id: u64,
        request: Request,
        bytes: usize,
        requests: &mut inbox::Batch,
    ) -> Result<(), Error> {
        let (is_write, elements) = match &request {
            Request::Write { write, .. } => (true, write.shape().elements),
            Request::Read { read, .. } => (false, read.shape().elements),
            _ => (false, 0),
        };
        let memory = REQUEST_BYTES + 2 * bytes + elements * ELEMENT_BYTES;
        let charge = match (Purpose::of(&request), memory < 2 * REQUEST_BYTES) {
            // A connection always has room for one renewal, delete or request for the status.
            (Purpose::Control, true) if self.in_flight.is_empty() => {
                self.account.force_charge(Purpose::Control, memory)
            }
            (Purpose::Control, false) => self.account.charge(Purpose::Write, memory)?,
            (purpose, _) => self.account.charge(purpose, memory)?,
        };
        let (series, read_at) = (self.api.methods.websocket(&request), self.read_at);
        self.in_flight.insert(id, InFlight { bytes, is_write, series, read_at });
        self.in_flight_bytes += bytes;
        let responder = Responder::Socket(id, self.replies.clone(), charge, self.format());
        self.api.inbox.prepare(requests, self.caller.clone(), request, responder);
        Ok(())
    }

    async fn on_watch_request(&mut self, request: WatchRequest) -> Result<(), Error> {
        if matches!(request, WatchRequest::Acknowledge { .. } | WatchRequest::Close) {
            return Err(invalid(
                "the node does the flow control of watches; send create, cancel or progress",
            ));
        }
        let (inbox, format) = (&self.api.inbox, self.format());
        let open = || WatchStream::open(inbox, self.caller.clone(), self.account.clone(), format);
        self.watch.get_or_insert_with(open).send(request).await
    }

    /// Handles the frames that are about the node instead of the store.
    async fn on_operator_frame(
        &mut self,
        socket: &mut Socket,
        frame: Frame,
    ) -> Result<(), ConnectionError> {
        let query = match frame {
            Frame::GetHistory { since } => Ok(Query::History(since)),
            Frame::GetDiagnostics => Ok(Query::Diagnostics),
            Frame::GetMetrics => Ok(Query::Metrics),
            Frame::GetClients => match self.api.auth.require_root(&self.caller).await {
                Ok(()) => Ok(Query::Clients),
                Err(error) => return self.feed(socket, Frame::Clients(Err(error))).await,
            },
            Frame::GetLoad => match self.api.auth.require_root(&self.caller).await {
                Ok(()) => Ok(Query::Load),
                Err(error) => return self.feed(socket, Frame::Load(Err(error))).await,
            },
            Frame::GetOldCopies => {
                let paths = monitoring::old_copies(self.api, &self.caller).await;
                return self.feed(socket, Frame::OldCopies(paths)).await;
            }
            Frame::Relay { .. } if !self.in_flight.is_empty() || self.watch.is_some() => {
                Err(invalid("a connection with requests or watches cannot be relayed; use another"))
            }
            Frame::Relay { to } if to == self.welcome.node => {
                self.is_relayed = true;
                return self.feed(socket, Frame::Relayed(Ok(self.welcome.clone()))).await;
            }
            Frame::Relay { to } => return self.relay(socket, to).await,
            Frame::Restore(step) => {
                init::authorize(self.remote, "restore").map_err(ConnectionError::Protocol)?;
                let committed = if let RestoreStep::Commit(it) = step { Some(it) } else { None };
                let accepted = restore::step(self.api, step).await;
                let committed = committed.filter(|_| accepted.is_ok());
                self.feed(socket, Frame::RestoreAccepted(accepted)).await?;
                let sent = with_send_timeout(SEND_TIMEOUT, socket.flush()).await;
                committed.into_iter().for_each(|it| self.api.restore_orders.commit(it));
                return sent;
            }
            Frame::PermitBootstrap | Frame::PermitEmptyBootstrap => {
                let ignores_archive = matches!(frame, Frame::PermitEmptyBootstrap);
                init::authorize(self.remote, "init")
                    .and_then(|()| init::check_archive(&self.api.settings, ignores_archive))
                    .map_err(ConnectionError::Protocol)?;
                let permitted = init::permit(self.api, ignores_archive).await;
                return self.feed(socket, Frame::BootstrapPermitted(permitted)).await;
            }
            Frame::Backup => {
                let (api, caller) = (self.api, &self.caller);
                let start = BackupStream::start(api, caller, raft_kv_backup::Format::RaftKv);
                return backup_stream::send(api, caller, socket, self.encoding, start).await;
            }
            Frame::Recover(step) => return self.recover(socket, *step).await,
            Frame::Observe => {
                let bytes = self.api.budget.capacity() / OBSERVER_DIVISOR;
                let charge = self.account.charge(Purpose::Watch, bytes);
                self.observing = Some(charge.map_err(ConnectionError::Protocol)?);
                self.subscription = Some(self.api.observers.subscribe());
                self.renew_read_limit(socket);
                // The driver publishes the first report.
                self.api.inbox.wake_driver();
                return Ok(());
            }
            _ => Err(invalid("unexpected frame; send a request, a watch or an observe frame")),
        };
        let query = query.map_err(ConnectionError::Protocol)?;
        let answer = monitoring::answer(self.api, &self.account, query, self.dialect()).await;
        let (message, _charge) = answer.map_err(ConnectionError::Protocol)?;
        codec::feed(socket, &self.account, message, SEND_TIMEOUT).await
    }

    /// Takes a step of `raft-cli recover`.
    async fn recover(&mut self, socket: &mut Socket, step: Step) -> Result<(), ConnectionError> {
        let (api, caller) = (self.api, &self.caller);
        recover::authorize(api, self.remote, caller, &step)
            .await
            .map_err(ConnectionError::Protocol)?;
        let report = match step {
            Step::Report => recover::report(api).await,
            Step::Order(incarnation, order) => {
                recover::order(api, caller, incarnation, order).await
            }
            Step::Backup => {
                let start = async {
                    let clone =
                        recover::whole_state(api).await.map_err(|reason| invalid(&reason))?;
                    BackupStream::of(api, caller, clone, raft_kv_backup::Format::RaftKv, false)
                };
                return backup_stream::send(api, caller, socket, self.encoding, start).await;
            }
        };
        self.feed(socket, Frame::Recovery(report)).await
    }

    /// Joins the client to member `to` for the rest of the connection, unless that is unreachable.
    async fn relay(&mut self, socket: &mut Socket, to: NodeId) -> Result<(), ConnectionError> {
        self.pings.count()?;
        let bytes = self.api.budget.capacity() / relay::BUDGET_DIVISOR;
        let _charge =
            self.account.charge(Purpose::Watch, bytes).map_err(ConnectionError::Protocol)?;
        let mut member = match relay::open(self.api, &self.caller, to, self.dialect()).await {
            Ok(connection) => connection,
            Err(ClientError::Api(error)) => return Err(ConnectionError::Protocol(error)),
            Err(failure) => return self.feed(socket, Frame::Relayed(Err(failure.reason()))).await,
        };
        self.feed(socket, Frame::Relayed(Ok(member.welcome))).await?;
        with_send_timeout(SEND_TIMEOUT, socket.flush()).await?;
        // The socket may be in the middle of a message when this ends, so no goodbye can follow.
        tokio::select! {
            () = relay::join(socket, &mut member.socket) => {}
            () = self.login.end() => {}
            () = self.api.limits.shutting_down() => {}
        }
        Err(ConnectionError::Closed("the relay has ended".to_owned()))
    }

    /// Queues a small frame.
    async fn feed(&mut self, socket: &mut Socket, frame: Frame) -> Result<(), ConnectionError> {
        let (message, limit) = (self.dialect().encode(frame), self.send_timeout());
        codec::feed(socket, &self.account, message, limit).await
    }

    /// Builds and sends a frame that may be large if it has a `charge`.
    async fn feed_charged(
        &mut self,
        socket: &mut Socket,
        frame: impl FnOnce() -> Frame + Send + 'static,
        charge: Option<Charge>,
    ) -> Result<(), ConnectionError> {
        let Some(charge) = charge else { return self.feed(socket, frame()).await };
        let (dialect, limit) = (self.dialect(), self.send_timeout());
        let encoded = charge.convert(move || dialect.encode(frame())).await;
        let (message, mut charge) = encoded.map_err(ConnectionError::Protocol)?;
        charge.shrink_to(2 * message.len());
        codec::feed(socket, &self.account, message, limit).await?;
        pause_if_due().await;
        Ok(())
    }

    /// Sends `ready`, `watched` and all other responses that are queued, with a single flush.
    async fn send_ready(
        &mut self,
        socket: &mut Socket,
        mut ready: Option<Box<Ready>>,
        mut watched: Option<Watched>,
    ) -> Result<(), ConnectionError> {
        let mut measured = Batch::new(std::time::Instant::now());
        for count in 1_usize.. {
            let Some(ready) = ready.take().or_else(|| self.responses.try_recv().ok()) else {
                break;
            };
            if count.is_multiple_of(PAUSE_CHECK_INTERVAL) {
                pause_if_due().await;
            }
            let Ready { id, response, charges: (_request, charge) } = *ready;
            let Some(InFlight { bytes, is_write, series, read_at }) = self.in_flight.remove(&id)
            else {
                continue;
            };
            measured.add(series, read_at, Outcome::of(&response));
            if let Ok(reply) = &response {
                self.api.inbox.prefixes().local().on_reply(reply);
            }
            self.in_flight_bytes -= bytes;
            let bytes_max = self.api.frame_bytes_max();
            let frame =
                move || Frame::Response { id, response: codec::fit(response, is_write, bytes_max) };
            self.feed_charged(socket, frame, charge).await?;
        }
        drop(measured);
        self.in_flight.shrink_to(4 * self.in_flight.len().max(IN_FLIGHT_KEPT));
        let (api, limit, is_quiet) = (self.api, self.send_timeout(), self.in_flight.is_empty());
        let Some(queued) = self.watch.as_ref().map(WatchStream::backlog) else {
            return with_send_timeout(limit, socket.flush()).await;
        };
        let sending = async {
            for left in (0..=queued).rev() {
                if let Some((response, charge)) = watched.take() {
                    self.feed_charged(socket, || Frame::Watched(response), charge).await?;
                }
                if left > 0 {
                    watched = next_watched(&mut self.watch).await;
                }
            }
            with_send_timeout(limit, socket.flush()).await
        };
        tokio::select! {
            biased;
            sent = sending => sent,
            // Shutdown does not wait for a slow watcher.
            () = api.limits.shutting_down(), if is_quiet => {
                Err(ConnectionError::Closed("node is shutting down".to_owned()))
            }
        }
    }

    fn dialect(&self) -> Dialect {
        Dialect { encoding: self.encoding, version: self.welcome.version }
    }

    fn send_timeout(&self) -> Duration {
        if self.watch.is_some() { WATCHER_SEND_TIMEOUT } else { SEND_TIMEOUT }
    }

    fn renew_read_limit(&self, socket: &mut Socket) {
        let is_observer = self.subscription.is_some();
        let bytes = if is_observer {
            OBSERVER_READ_LIMIT
        } else {
            self.api.frame_bytes_max() as u64 + READ_MARGIN_BYTES
        };
        websocket::set_read_limit(socket, Some(bytes));
    }

    fn may_read(&self) -> bool {
        self.has_capacity()
            && !matches!(self.login, Login::Ended(_))
            && !self.api.limits.is_shutting_down()
    }

    fn has_capacity(&self) -> bool {
        self.in_flight.len() < IN_FLIGHT_MAX && self.in_flight_bytes < IN_FLIGHT_BYTES_MAX
    }
}

/// Checks the new address of a member. The client checks that of a new node, which it must reach.
async fn check_change(api: &Api, caller: &Caller, request: &Request) -> Result<(), Error> {
    let Request::Change { change: Change::Update { node, address }, .. } = request else {
        return Ok(());
    };
    member_address::check(api, caller, address, Some(*node)).await.map(drop)
}

/// What a frame has asked for, which decides how it is refused.
enum Asked {
    Request(u64),
    Watch(u64),
    Other,
}

impl Asked {
    fn of(frame: &Frame) -> Self {
        match frame {
            Frame::Request { id, .. } => Self::Request(*id),
            Frame::Watch(WatchRequest::Create { id, .. }) => Self::Watch(*id),
            _ => Self::Other,
        }
    }

    /// The frame that carries `error`. If there is none, the connection ends with it.
    fn refusal(self, error: Error) -> Result<Frame, ConnectionError> {
        match self {
            Self::Request(id) => Ok(Frame::Response { id, response: Err(error) }),
            Self::Watch(id) => {
                let event = WatchEvent::Rejected { id, error };
                Ok(Frame::Watched(WatchResponse { revision: Revision(0), event }))
            }
            Self::Other => Err(ConnectionError::Protocol(error)),
        }
    }
}

/// Waits for the next response on the watch stream. Never resolves without a stream, and returns
/// `None` once it has ended. Cancel safe.
async fn next_watched(watch: &mut Option<WatchStream>) -> Option<Watched> {
    match watch {
        Some(watch) => watch.receive().await,
        None => pending().await,
    }
}
