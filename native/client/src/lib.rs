//! The client library. It retries a request on one node after another until the request succeeds,
//! fails permanently or times out. A retried write keeps its session and sequence number, which
//! makes the retry idempotent (thesis §6.3).
//!
//! [`Client::request`] sends any request. The other methods of [`Client`] are typed forms of it,
//! and the recipes built on them: [`Scan`], [`Watcher`], [`Lease`], [`Lock`] and [`Observer`]. They
//! need a tokio runtime. The repository's `examples` directory has complete programs.

mod auth;
mod backup;
mod keys;
mod lease;
mod lock;
mod login;
mod monitoring;
mod options;
mod watch;

pub use backup::{BackupChunk, Download};
pub use keys::{Deleted, Scan, Written};
pub use lease::Lease;
pub use lock::{Lock, Observer};
pub use login::Login;
pub use monitoring::{diagnostics, node_history};
pub use options::ConnectOptions;
pub use raft_net::certificates::CertificatePaths;
pub use watch::Watcher;

use futures_util::{FutureExt as _, SinkExt};
use raft_core::error::Error;
use raft_core::id::{ClientId, ClusterId, NodeId, Sequence};
use raft_core::raft::membership::ConfChangeError;
use raft_core::request::{Reply, Request, Response, Status};
use raft_core::store::command::Session;
use raft_core::wire::{CLIENT_FRAME_BYTES_MAX, Frame, Hello, VERSION, Welcome};
use raft_net::tls::{self, Stream};
use raft_net::websocket::{self, ConnectionError, Encoding, Socket, next_frame};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;
use std::{fmt, io};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};
use tokio_tungstenite::client_async_with_config;
use tokio_tungstenite::tungstenite::{
    self,
    http::{self, StatusCode},
    protocol::WebSocketConfig,
};

/// The WebSocket path for client connections.
pub const CLIENT_PATH: &str = "/v1/client";

/// Base timeout for connecting and completing the handshake. It is raised to 1/10 of the request
/// timeout and capped at 1/3 of it, so that a dead host cannot use up the whole request timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Minimum timeout of the first attempt, which otherwise gets 1/3 of the request timeout. A leader
/// may spend half of this minimum counting replicas before it responds. The timeout doubles after
/// each attempt without a response, because large requests can be slow to transfer.
const ATTEMPT_TIMEOUT_MIN: Duration = Duration::from_millis(500);

/// Bounds of the exponential backoff between attempts. The first retry is quick, in case the node
/// is simply down; later retries slow down to avoid flooding the cluster during an election.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(320);

/// Size of a connection's read buffer. Most responses are small; large ones take several reads.
const READ_BUFFER_BYTES: usize = 8 << 10;

/// A cluster client. It has one session and one request in flight at a time, so concurrent tasks
/// each need their own `Client`.
#[derive(Debug)]
pub struct Client {
    addresses: Vec<String>,
    timeout: Duration,
    options: ConnectOptions,
    /// Index into `addresses` of the node in use.
    current: usize,
    connection: Option<Connection>,
    /// The cluster ID from the first handshake. Later connections require the same ID, so that a
    /// retry cannot reach a different cluster.
    cluster: Option<ClusterId>,
    session: Option<Session>,
    /// The leader's address, if the last node responded with [`Error::NotLeader`].
    leader_hint: Option<String>,
    /// Index into `addresses` at which to continue if following `leader_hint` fails.
    fallback: Option<usize>,
}

/// The error of a client request. `Display` prints `what happened; what to do`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// No node was reachable. The request had no effect.
    Unreachable {
        /// The last address tried, as `host:port`.
        address: String,
        /// Why the last attempt failed.
        reason: String,
    },
    /// A node rejected the request, or the outcome is unknown ([`Error::OutcomeUnknown`]).
    Api(Error),
}

/// The result of one attempt on one node.
enum Attempt {
    Response(Response),
    /// The request was not sent, so it had no effect.
    NotSent(ClientError),
    /// The request was sent and may have been executed. The connection may still deliver a
    /// response.
    NoResponse(ClientError, Box<Connection>),
}

/// A WebSocket connection to a node, after a successful handshake.
#[derive(Debug)]
pub struct Connection {
    /// The socket, for frames other than requests.
    pub socket: Socket,
    /// The node's response to the handshake.
    pub welcome: Welcome,
    /// ID of the latest request. Responses with other IDs are stale and ignored.
    last_id: u64,
}

impl Client {
    /// Creates a client for the nodes at `addresses` (`host:port`, all or some of the cluster),
    /// which are tried in order. `timeout` applies to each request, including its retries.
    pub fn new(addresses: Vec<String>, timeout: Duration) -> Self {
        Self {
            addresses,
            timeout,
            options: ConnectOptions::default(),
            current: 0,
            connection: None,
            cluster: None,
            session: None,
            leader_hint: None,
            fallback: None,
        }
    }

    /// Sets how the client connects, for example with TLS.
    #[must_use]
    pub fn with_options(self, options: ConnectOptions) -> Self {
        Self { options, connection: None, ..self }
    }

    /// How the client connects.
    pub fn options(&self) -> &ConnectOptions {
        &self.options
    }

    /// Executes a request, with retries. A write without a session gets the client's session and
    /// its next sequence number. Membership changes and leadership transfers are not idempotent:
    /// they are redirected to the leader, but never retried once they may have been executed.
    ///
    /// # Errors
    /// [`Error::OutcomeUnknown`] if any attempt may have taken effect or may still do so. An error
    /// that reports the request as not executed is true of every attempt.
    pub async fn request(&mut self, mut request: Request) -> Result<Reply, ClientError> {
        let deadline = Instant::now() + self.timeout;
        let is_write = matches!(request, Request::Write { .. });
        let at_most_once = is_at_most_once(&request);
        let uses_own_session = matches!(request, Request::Write { session: None, .. });
        // Set once any attempt may have taken effect.
        let mut in_doubt = false;
        // Reported on timeout, since an error from a node explains more than a network error.
        let mut last_error = None;
        let mut rejected_handshakes = 0;
        let mut backoff = BACKOFF_MIN;
        // By address index: when an overloaded node wants to be tried again.
        let mut not_before = BTreeMap::new();
        // A request that cannot be retried gets the whole timeout for its only attempt.
        let mut attempt_timeout = if at_most_once { self.timeout } else { self.attempt_timeout() };
        // The first attempt that got no response in time, and the index of its address. Its node
        // may merely be slow, and would then respond sooner than to any retry.
        let mut overdue = None;
        loop {
            let attempt = tokio::select! {
                attempt = self.attempt(&mut request, deadline, attempt_timeout) => attempt,
                Some((reply, current, connection)) = late_reply(&mut overdue) => {
                    (self.current, self.connection) = (current, Some(*connection));
                    self.fallback = None;
                    return Ok(reply);
                }
            };
            let failure = match attempt {
                Attempt::Response(Ok(reply)) => return Ok(reply),
                Attempt::Response(Err(Error::OutcomeUnknown)) | Attempt::NoResponse(..)
                    if at_most_once =>
                {
                    return Err(ClientError::Api(Error::OutcomeUnknown));
                }
                // No attempt took effect, so it is safe to retry in a new session.
                Attempt::Response(Err(error @ Error::SessionExpired))
                    if uses_own_session && !in_doubt =>
                {
                    if let Request::Write { session, .. } = &mut request {
                        *session = None;
                    }
                    last_error = Some(error.clone());
                    ClientError::Api(error)
                }
                // A new connection logs in again.
                Attempt::Response(Err(error)) if self.can_log_in_after(&error) => {
                    self.connection = None;
                    // The session may have cached the refusal.
                    if let Request::Write { session, .. } = &mut request
                        && uses_own_session
                        && !in_doubt
                    {
                        *session = None;
                    }
                    last_error = Some(error.clone());
                    ClientError::Api(error)
                }
                Attempt::Response(Err(error)) if is_transient(&error) => {
                    in_doubt |= is_write && error == Error::OutcomeUnknown;
                    last_error = Some(error.clone());
                    ClientError::Api(error)
                }
                Attempt::Response(Err(error)) => {
                    let certain = !in_doubt || holds_for_all_attempts(&error);
                    let error = if certain { error } else { Error::OutcomeUnknown };
                    return Err(ClientError::Api(error));
                }
                // This node may belong to another cluster or not accept this host name. The next
                // node may still be the right one.
                Attempt::NotSent(ClientError::Api(error)) => {
                    rejected_handshakes += 1;
                    if rejected_handshakes >= self.addresses.len() && !in_doubt {
                        return Err(ClientError::Api(error));
                    }
                    last_error = Some(error.clone());
                    ClientError::Api(error)
                }
                Attempt::NotSent(failure) => failure,
                Attempt::NoResponse(failure, connection) => {
                    overdue.get_or_insert((self.current, connection));
                    attempt_timeout *= 2;
                    in_doubt |= is_write;
                    failure
                }
            };
            if let ClientError::Api(Error::Overloaded { retry_after_ms }) = failure {
                let delay = Duration::from_millis(retry_after_ms).min(self.timeout);
                not_before.insert(self.current, Instant::now() + delay);
            }
            // Switch nodes even if we are about to give up: it helps the next request.
            self.switch_node();
            // Skip the nodes that will not be ready in time.
            for _ in 1..self.addresses.len() {
                if not_before.get(&self.current).is_some_and(|at| *at >= deadline) {
                    self.switch_node();
                }
            }
            let retry_at = Instant::now() + backoff;
            let retry_at = not_before.get(&self.current).map_or(retry_at, |at| retry_at.max(*at));
            if retry_at >= deadline {
                let error = if in_doubt { Some(Error::OutcomeUnknown) } else { last_error };
                return Err(error.map_or(failure, ClientError::Api));
            }
            sleep_until(retry_at).await;
            backoff = BACKOFF_MAX.min(backoff * 2);
        }
    }

    /// Creates a client for another task. It has its own session and connection, and starts at the
    /// node that this client uses.
    pub fn fork(&self) -> Self {
        let (current, cluster, options) = (self.current, self.cluster, self.options.clone());
        Self { current, cluster, options, ..Self::new(self.addresses.clone(), self.timeout) }
    }

    /// Whether `error` says that the log-in is missing or over, and this client has credentials.
    fn can_log_in_after(&self, error: &Error) -> bool {
        self.options.login.is_some()
            && matches!(error, Error::Auth { reason } if reason.needs_login())
    }

    /// How long to wait for a node's response before trying another node.
    fn attempt_timeout(&self) -> Duration {
        ATTEMPT_TIMEOUT_MIN.max(self.timeout / 3)
    }

    /// Opens a connection to the current node.
    async fn connect(&self, deadline: Instant) -> Result<Connection, ClientError> {
        let Some(address) = self.addresses.get(self.current) else {
            return Err(no_addresses().into());
        };
        let connect_timeout = CONNECT_TIMEOUT.max(self.timeout / 10).min(self.timeout / 3);
        let Self { options, cluster, .. } = self;
        Connection::open(address, options, *cluster, Encoding::Binary, deadline, connect_timeout)
            .await
    }

    /// The cluster ID, or `None` before the first successful handshake.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.cluster
    }

    /// Switches to the hinted leader if there is one, otherwise to the next address.
    fn switch_node(&mut self) {
        let next = (self.current + 1) % self.addresses.len();
        let next = self.fallback.take().unwrap_or(next);
        self.current = match self.leader_hint.take() {
            Some(leader) => {
                // The leader's advertised address may be unreachable from this host.
                self.fallback = Some(next);
                let known = self.addresses.iter().position(|address| *address == leader);
                known.unwrap_or_else(|| {
                    self.addresses.push(leader);
                    self.addresses.len() - 1
                })
            }
            None => next,
        };
        self.fallback = self.fallback.filter(|next| *next != self.current);
    }

    /// The node that served the last request: its index in the address list and its ID. `None` if
    /// the client has no open connection.
    pub fn served_by(&self) -> Option<(usize, NodeId)> {
        self.connection.as_ref().map(|connection| (self.current, connection.welcome.node))
    }

    /// Makes one attempt on the current node. Keeps the connection unless a retry may follow.
    async fn attempt(
        &mut self,
        request: &mut Request,
        deadline: Instant,
        attempt_timeout: Duration,
    ) -> Attempt {
        if self.addresses.is_empty() {
            return Attempt::Response(Err(no_addresses()));
        }
        let mut connection = match self.connection.take().and_then(Connection::if_open) {
            Some(connection) => connection,
            None => match self.connect(deadline).await {
                Ok(connection) => connection,
                Err(ClientError::Api(error)) if is_transient(&error) => {
                    return Attempt::Response(Err(error));
                }
                Err(failure) => return Attempt::NotSent(failure),
            },
        };
        self.cluster.get_or_insert(connection.welcome.cluster);
        if let Request::Write { session: session @ None, .. } = request {
            *session = Some(self.next_session(&connection.welcome));
        }
        match connection.call(request, deadline.min(Instant::now() + attempt_timeout)).await {
            Ok(Err(Error::NotLeader { hint: Some(leader) })) => {
                self.leader_hint = connection.address_of(leader, deadline).await;
                Attempt::Response(Err(Error::NotLeader { hint: Some(leader) }))
            }
            Ok(Err(Error::SessionExpired)) => {
                self.session = None;
                Attempt::Response(Err(Error::SessionExpired))
            }
            Ok(response) => {
                if !response.as_ref().is_err_and(is_transient) {
                    self.connection = Some(connection);
                }
                Attempt::Response(response)
            }
            Err(reason) => Attempt::NoResponse(
                unreachable(&self.addresses[self.current], reason),
                Box::new(connection),
            ),
        }
    }

    /// Returns the session with the next sequence number. The first write opens the session.
    fn next_session(&mut self, welcome: &Welcome) -> Session {
        let session = self.session.get_or_insert_with(|| Session {
            client: ClientId(getrandom::u64().expect("OS random number generator failed")),
            opened: welcome.commit_index,
            sequence: Sequence(0),
        });
        session.sequence = session.sequence.next();
        *session
    }
}

/// Waits for the response to an overdue attempt, if there is one. Returns `None` unless the attempt
/// succeeded, which leaves errors to the retries.
async fn late_reply(
    overdue: &mut Option<(usize, Box<Connection>)>,
) -> Option<(Reply, usize, Box<Connection>)> {
    let response = overdue.as_mut()?.1.response().await;
    let (address, connection) = overdue.take()?;
    Some((response.ok()?.ok()?, address, connection))
}

/// Whether a request is not idempotent and has no session to deduplicate it.
fn is_at_most_once(request: &Request) -> bool {
    matches!(request, Request::Change { dry_run: false, .. } | Request::Transfer { .. })
}

/// Whether a retry, on another node or later, may succeed.
fn is_transient(error: &Error) -> bool {
    match error {
        Error::OutcomeUnknown => true,
        Error::Refused { reason } => matches!(
            reason,
            ConfChangeError::InProgress
                | ConfChangeError::TermNotCommitted
                | ConfChangeError::TransferInProgress
        ),
        error => error.is_retriable(),
    }
}

/// Whether an error also settles earlier attempts that got no response. Duplicates of a write share
/// one cached result, and every node rejects an invalid or oversized request.
fn holds_for_all_attempts(error: &Error) -> bool {
    matches!(error, Error::Invalid { .. } | Error::TooLarge { .. })
}

/// Fetches the handshake and the status of the node at `address`, without retries.
///
/// # Errors
/// If the node rejects the connection or does not respond within `timeout`.
pub async fn status(
    address: &str,
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<(Welcome, Status), ClientError> {
    let deadline = Instant::now() + timeout;
    let mut connection =
        Connection::open(address, options, None, Encoding::Binary, deadline, timeout).await?;
    match connection.call(&Request::Status, deadline).await {
        Ok(Ok(Reply::Status(status))) => Ok((connection.welcome, *status)),
        Ok(Ok(_)) => Err(unreachable(address, "unexpected response type")),
        Ok(Err(error)) => Err(ClientError::Api(error)),
        Err(reason) => Err(unreachable(address, reason)),
    }
}

/// Identifies the node at `address` by performing a handshake.
///
/// # Errors
/// If the node rejects the connection or does not respond within `timeout`.
pub async fn welcome(
    address: &str,
    options: &ConnectOptions,
    timeout: Duration,
) -> Result<Welcome, ClientError> {
    let deadline = Instant::now() + timeout;
    let options = ConnectOptions { login: None, ..options.clone() };
    Ok(Connection::open(address, &options, None, Encoding::Binary, deadline, timeout)
        .await?
        .welcome)
}

impl Connection {
    /// Connects and performs the handshake. Each IP address of the host gets at most
    /// `connect_timeout`. Name resolution may take half of the time until `deadline`, in case the
    /// resolver has to fall back to a second DNS server.
    pub async fn open(
        address: &str,
        options: &ConnectOptions,
        cluster: Option<ClusterId>,
        form: Encoding,
        deadline: Instant,
        connect_timeout: Duration,
    ) -> Result<Self, ClientError> {
        let remaining = || deadline.saturating_duration_since(Instant::now());
        let mut failure = unreachable(address, "timed out");
        let lookup_timeout = connect_timeout.max(remaining() / 2).min(remaining());
        let resolved: Vec<SocketAddr> = timeout(lookup_timeout, lookup_host(address))
            .await
            .map_err(|_| failure.clone())?
            .map_err(|error| unreachable(address, error.to_string()))?
            .collect();
        for (untried, socket_addr) in (1..=resolved.len() as u32).rev().zip(&resolved) {
            let dial_timeout = connect_timeout.min(remaining() / untried);
            let dial = Self::dial(address, *socket_addr, options, cluster, form);
            match timeout(dial_timeout, dial).await {
                Ok(Ok((socket, Frame::Welcome(welcome)))) => {
                    let mut connection = Self { socket, welcome, last_id: 0 };
                    if let Some(login) = &options.login {
                        // Password hashing is slow, but a hung node must leave time for the others.
                        let login_timeout = connect_timeout.max(remaining() / 2).min(remaining());
                        let logged_in =
                            timeout(login_timeout, connection.log_in(address, login)).await;
                        logged_in.map_err(|_| unreachable(address, "the log-in timed out"))??;
                    }
                    return Ok(connection);
                }
                Ok(Ok((_, Frame::Goodbye(error)))) => return Err(ClientError::Api(error)),
                Ok(Ok(_)) => return Err(unreachable(address, "unexpected handshake response")),
                Ok(Err(ClientError::Api(error))) => return Err(ClientError::Api(error)),
                Ok(Err(error)) => failure = error,
                Err(_) => failure = unreachable(address, "timed out"),
            }
        }
        Err(failure)
    }

    /// Opens a WebSocket and sends `Hello`. Returns the socket and the node's first frame.
    async fn dial(
        address: &str,
        socket_addr: SocketAddr,
        options: &ConnectOptions,
        cluster: Option<ClusterId>,
        form: Encoding,
    ) -> Result<(Socket, Frame), ClientError> {
        let tcp = TcpStream::connect(socket_addr).await;
        let tcp = tcp.map_err(|error| io_failure(address, &error))?;
        let config = websocket::config(CLIENT_FRAME_BYTES_MAX, READ_BUFFER_BYTES);
        let mut socket = open_websocket(tcp, address, CLIENT_PATH, options, config).await?;
        let hello = Frame::Hello(Hello { version: VERSION, cluster, peer: None });
        let sent = socket.send(websocket::encode(&hello, form)).await;
        sent.map_err(|error| unreachable(address, error.to_string()))?;
        let first = websocket::receive_hello_response(&mut socket).await;
        let first = first.map_err(|error| unreachable(address, describe(error)))?;
        Ok((socket, first))
    }

    /// Returns the connection, unless the node closed it while it was idle (nodes close connections
    /// that do not answer pings). Sending an at-most-once request on a closed connection would
    /// needlessly leave its outcome unknown.
    fn if_open(mut self) -> Option<Self> {
        while let Some(frame) = next_frame(&mut self.socket).now_or_never() {
            frame.ok()?;
        }
        Some(self)
    }

    /// Looks up a member's address in the connected node's configuration.
    async fn address_of(&mut self, member: NodeId, deadline: Instant) -> Option<String> {
        match self.call(&Request::Status, deadline).await {
            Ok(Ok(Reply::Status(status))) => {
                let member = status.configuration.members.get(&member);
                member.map(|member| member.address.clone())
            }
            _ => None,
        }
    }

    /// Sends a request and waits for its response. After an `Err` no more may be sent.
    async fn call(&mut self, request: &Request, deadline: Instant) -> Result<Response, String> {
        self.last_id += 1;
        let frame = Frame::Request { id: self.last_id, request: request.clone() };
        let frame = websocket::encode(&frame, Encoding::Binary);
        if frame.len() > CLIENT_FRAME_BYTES_MAX {
            let (limit, actual) = (CLIENT_FRAME_BYTES_MAX as u64, frame.len() as u64);
            return Ok(Err(Error::TooLarge { limit, actual }));
        }
        let exchange = async {
            self.socket.send(frame).await.map_err(|error| error.to_string())?;
            self.response().await
        };
        timeout_at(deadline, exchange).await.unwrap_or_else(|_| Err("timed out".to_owned()))
    }

    /// Waits for the response to the latest request.
    async fn response(&mut self) -> Result<Response, String> {
        loop {
            match next_frame(&mut self.socket).await.map_err(describe)?.0 {
                Frame::Response { id, response } if id == self.last_id => return Ok(response),
                Frame::Goodbye(error) => return Err(error.to_string()),
                _ => {}
            }
        }
    }
}

/// Performs the TLS handshake if `options` ask for one, and upgrades `tcp` to a WebSocket at
/// `path`.
pub async fn open_websocket(
    tcp: TcpStream,
    address: &str,
    path: &str,
    options: &ConnectOptions,
    config: WebSocketConfig,
) -> Result<Socket, ClientError> {
    let failed = |error| io_failure(address, &error);
    // Disable Nagle's algorithm: a small message must not wait for the previous one's ACK.
    tcp.set_nodelay(true).map_err(failed)?;
    let stream = match &options.tls {
        Some(connector) => connector.connect(tcp, address).await.map_err(failed)?,
        None => Stream::plain(tcp),
    };
    let url = format!("ws://{address}{path}");
    match client_async_with_config(url, websocket::stream(stream), Some(config)).await {
        Ok((socket, _)) => Ok(socket),
        Err(tungstenite::Error::Http(response)) => Err(upgrade_error(address, &response)),
        Err(tungstenite::Error::Io(error)) => Err(failed(error)),
        Err(error) => Err(unreachable(address, error.to_string())),
    }
}

/// Converts the error of a new connection. A TLS error is a rejection, since a retry cannot help.
fn io_failure(address: &str, error: &io::Error) -> ClientError {
    match tls::explain(error, address) {
        Some(reason) => ClientError::Api(Error::Denied { reason }),
        None => unreachable(address, error.to_string()),
    }
}

/// Describes a connection error for the user.
fn describe(error: ConnectionError) -> String {
    match error {
        ConnectionError::Closed(reason) => reason,
        ConnectionError::Protocol(error) => format!("protocol error: {error}"),
    }
}

/// Converts the HTTP response to a rejected WebSocket upgrade into an error.
fn upgrade_error(address: &str, response: &http::Response<Option<Vec<u8>>>) -> ClientError {
    let body = response.body().as_deref().unwrap_or_default();
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let message =
        body["error"]["message"].as_str().unwrap_or("no reason given; check the node's address");
    match response.status() {
        StatusCode::FORBIDDEN => {
            let reason = message.trim_start_matches("denied: ").to_owned();
            ClientError::Api(Error::Denied { reason })
        }
        StatusCode::SERVICE_UNAVAILABLE => {
            ClientError::Api(Error::Overloaded { retry_after_ms: 1_000 })
        }
        status => unreachable(address, format!("HTTP status {status}")),
    }
}

fn unreachable(address: &str, reason: impl Into<String>) -> ClientError {
    ClientError::Unreachable { address: address.to_owned(), reason: reason.into() }
}

fn no_addresses() -> Error {
    Error::Invalid { reason: "the address list is empty; specify at least one address".to_owned() }
}

impl From<Error> for ClientError {
    fn from(error: Error) -> Self {
        Self::Api(error)
    }
}

impl ClientError {
    /// The error for a reply whose type does not match the request.
    pub fn unexpected(reply: &impl fmt::Debug) -> Self {
        let reason =
            format!("unexpected reply ({reply:?}); use the same version of the client and raft-kv");
        Self::Api(Error::Invalid { reason })
    }

    /// Whether the request may succeed once the cluster is available again.
    fn is_transient(&self) -> bool {
        match self {
            Self::Unreachable { .. } => true,
            Self::Api(error) => is_transient(error),
        }
    }

    /// What went wrong at one node, for a command that queries each node separately.
    pub fn reason(&self) -> String {
        match self {
            Self::Unreachable { reason, .. } => reason.clone(),
            Self::Api(error) => error.to_string(),
        }
    }

    /// The stable error code used in JSON output.
    pub fn code(&self) -> &'static str {
        match self {
            Self::Unreachable { .. } => "unreachable",
            Self::Api(error) => error.code(),
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable { address, reason } => write!(
                f,
                "no node is reachable ({address}: {reason}): the request was not executed; \
                 start the nodes or check --cluster"
            ),
            Self::Api(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ClientError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unreachable_leader_hint_does_not_starve_other_addresses() {
        let addresses = ["a:1", "b:1", "c:1"].map(str::to_owned).to_vec();
        let mut client = Client::new(addresses, Duration::from_secs(1));
        let mut tried = Vec::new();
        for _ in 0..6 {
            tried.push(client.addresses[client.current].clone());
            // Every node hints at the same leader, whose address is unreachable from here.
            client.leader_hint =
                (tried.last().unwrap() != "leader:1").then(|| "leader:1".to_owned());
            client.switch_node();
        }
        assert_eq!(tried, ["a:1", "leader:1", "b:1", "leader:1", "c:1", "leader:1"]);
    }
}
