//! Opens a connection to one node: TCP, TLS, the WebSocket upgrade, the handshake and the log-in.

use crate::error::{ClientError, describe, unreachable};
use crate::login::Login;
use crate::options::ConnectOptions;
use futures_util::SinkExt as _;
use raft_kv_net::tls::{self, Connector, Stream};
use raft_kv_net::websocket::{
    self, Dialect, Encoding, Socket, next_frame, next_frame_unless_silent,
};
use raft_kv_protocol::api::Secret;
use raft_kv_protocol::error::{AuthError, Error};
use raft_kv_protocol::id::{ClusterId, NodeId};
use raft_kv_protocol::request::{Request, Status};
use raft_kv_protocol::wire::{CLIENT_FRAME_BYTES_CEILING, Credentials, Frame, Hello, Welcome};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::{Instant, timeout};
use tokio_tungstenite::client_async_with_config;
use tokio_tungstenite::tungstenite::{
    self,
    http::{self, StatusCode},
    protocol::WebSocketConfig,
};

/// The WebSocket path for client connections.
pub const CLIENT_PATH: &str = "/v1/client";

/// The error code in the HTTP responses of a node that is rewriting its data directory, as in a
/// restore. The message says how far it has come.
pub const STANDBY_CODE: &str = "standby";

/// Size of a connection's read buffer. Most responses are small; large ones take several reads.
const READ_BUFFER_BYTES: usize = 8 << 10;

/// A connection after its handshake, for tools that exchange frames themselves.
#[derive(Debug)]
pub struct Connection {
    /// The socket.
    pub socket: Socket,
    /// The node's half of the handshake.
    pub welcome: Welcome,
}

impl Connection {
    /// Connects and performs the handshake. Each IP address of the host gets at most
    /// `connect_timeout`. Name resolution may take half of the time until `deadline`, in case the
    /// resolver has to fall back to a second DNS server.
    pub async fn open(
        address: &str,
        options: &ConnectOptions,
        cluster: Option<ClusterId>,
        form: impl Into<Dialect>,
        deadline: Instant,
        connect_timeout: Duration,
    ) -> Result<Self, ClientError> {
        let form = form.into();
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
                    let mut connection = Self { socket, welcome };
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

    /// Asks the node, which is at `address`, to [relay](Frame::Relay) this connection to the member
    /// `to`. It has no timeout of its own.
    ///
    /// # Errors
    /// [`ClientError::Unreachable`] if the node cannot reach the member, or the refusal of either.
    pub async fn relay(mut self, address: &str, to: NodeId) -> Result<Self, ClientError> {
        match self.exchange(address, &Frame::Relay { to }, Duration::MAX).await? {
            Frame::Relayed(Ok(welcome)) => Ok(Self { welcome, ..self }),
            Frame::Relayed(Err(reason)) => Err(unreachable(address, reason)),
            _ => Err(unreachable(address, "unexpected response type")),
        }
    }

    /// Fetches the status of the node, which is at `address`. It has no timeout of its own.
    ///
    /// # Errors
    /// The node refuses, or the connection ends.
    pub async fn status(&mut self, address: &str) -> Result<Status, ClientError> {
        match self
            .exchange(address, &Frame::Request { id: 0, request: Request::Status }, Duration::MAX)
            .await?
        {
            Frame::Response { response, .. } => Ok(response?.try_into()?),
            _ => Err(unreachable(address, "unexpected response type")),
        }
    }

    /// Sends a frame, and returns the next one, unless none of it arrives for `silence_max`.
    pub(crate) async fn exchange(
        &mut self,
        address: &str,
        frame: &Frame,
        silence_max: Duration,
    ) -> Result<Frame, ClientError> {
        let sent = self.socket.send(websocket::encode(frame, Encoding::Binary)).await;
        sent.map_err(|error| unreachable(address, error.to_string()))?;
        match next_frame_unless_silent(&mut self.socket, silence_max).await {
            Ok(Frame::Goodbye(error)) => Err(error.into()),
            Ok(response) => Ok(response),
            Err(error) => Err(unreachable(address, describe(error))),
        }
    }

    /// Opens a WebSocket and sends `Hello`. Returns the socket and the node's first frame.
    async fn dial(
        address: &str,
        socket_addr: SocketAddr,
        options: &ConnectOptions,
        cluster: Option<ClusterId>,
        form: Dialect,
    ) -> Result<(Socket, Frame), ClientError> {
        let tcp = TcpStream::connect(socket_addr).await;
        let tcp = tcp.map_err(|error| io_failure(address, &error))?;
        let config = websocket::config(CLIENT_FRAME_BYTES_CEILING, READ_BUFFER_BYTES);
        let mut socket = open_websocket(tcp, address, CLIENT_PATH, options, config).await?;
        let hello = Frame::Hello(Hello { version: form.version, cluster, peer: None });
        let sent = socket.send(websocket::encode(&hello, form.encoding)).await;
        sent.map_err(|error| unreachable(address, error.to_string()))?;
        let first = websocket::receive_hello_response(&mut socket).await;
        let first = first.map_err(|error| unreachable(address, describe(error)))?;
        Ok((socket, first))
    }

    /// Logs in, unless authentication is off or the node has no users yet. If such a node later
    /// asks for a log-in, the caller must connect again.
    async fn log_in(&mut self, address: &str, login: &Login) -> Result<(), ClientError> {
        let mut result = Ok(());
        for credentials in login.credentials() {
            let response = self.present(credentials).await;
            result = match response.map_err(|reason| unreachable(address, reason))? {
                Ok(token) => {
                    *login.token() = Some(token);
                    return Ok(());
                }
                Err(Error::Auth { reason: AuthError::NotEnabled } | Error::Incomplete) => Ok(()),
                Err(error) => Err(error.into()),
            };
        }
        result
    }

    async fn present(&mut self, credentials: Credentials) -> Result<Result<Secret, Error>, String> {
        let frame = websocket::encode(&Frame::LogIn(credentials), Encoding::Binary);
        self.socket.send(frame).await.map_err(|error| error.to_string())?;
        match next_frame(&mut self.socket).await.map_err(describe)?.0 {
            Frame::LoggedIn(result) => Ok(result),
            Frame::Goodbye(error) => Err(error.to_string()),
            _ => Err("unexpected response to a log-in".to_owned()),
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
    let tls = options.tls.as_ref();
    if !tls.is_some_and(Connector::is_on_demand) {
        return upgrade(tcp, address, path, tls, config).await;
    }
    let failed = |error| io_failure(address, &error);
    let target = tcp.peer_addr().map_err(failed)?;
    match upgrade(tcp, address, path, None, config).await {
        Err(ClientError::Api(Error::Denied { .. })) => {}
        plain => return plain,
    }
    upgrade(TcpStream::connect(target).await.map_err(failed)?, address, path, tls, config).await
}

async fn upgrade(
    tcp: TcpStream,
    address: &str,
    path: &str,
    tls: Option<&Connector>,
    config: WebSocketConfig,
) -> Result<Socket, ClientError> {
    let failed = |error| io_failure(address, &error);
    // Disable Nagle's algorithm: a small message must not wait for the previous one's ACK.
    tcp.set_nodelay(true).map_err(failed)?;
    let stream = match tls {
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
        StatusCode::SERVICE_UNAVAILABLE if body["error"]["code"] == STANDBY_CODE => {
            unreachable(address, message.escape_debug().to_string())
        }
        StatusCode::SERVICE_UNAVAILABLE => {
            ClientError::Api(Error::Overloaded { retry_after_ms: 1_000 })
        }
        status => unreachable(address, format!("HTTP status {status}")),
    }
}
