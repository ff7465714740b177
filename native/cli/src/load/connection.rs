//! The interface between the load generator and the system under test. raft-kv implements it here
//! and the `raft-bench` package implements it for etcd, so both are measured by the same generator.

use super::Load;
use futures_util::{FutureExt, SinkExt, StreamExt};
use raft_kv_client::{ClientError, Connection};
use raft_kv_net::websocket::{self, ConnectionError};
use raft_kv_protocol::api::{Condition, Read, Session, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClientId, Sequence};
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_protocol::wire::Frame;
use std::time::Duration;
use tokio::time::Instant;

/// Timeout for connecting and completing the handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// A connection shared by several clients, numbered from 0, each with one request in flight.
pub trait LoadConnection: Sized + Send + 'static {
    /// Opens a connection for `clients` clients to the node at `address` (`host:port`).
    fn connect(
        address: &str,
        load: &Load,
        clients: usize,
    ) -> impl Future<Output = Result<Self, ClientError>> + Send;

    /// Sends a request for a client. It may stay buffered until [`LoadConnection::receive`].
    ///
    /// # Errors
    /// If the connection is lost.
    fn send(
        &mut self,
        client: usize,
        request: LoadRequest,
    ) -> impl Future<Output = Result<(), String>> + Send;

    /// Flushes buffered requests, waits for a response, and appends all available responses.
    /// Cancel safe: no response is lost if the future is dropped.
    ///
    /// # Errors
    /// If the connection is lost.
    fn receive(
        &mut self,
        responses: &mut Vec<LoadResponse>,
    ) -> impl Future<Output = Result<(), String>> + Send;
}

/// A request of the load generator.
#[derive(Clone, Debug)]
pub enum LoadRequest {
    /// Writes a key. On raft-kv this uses a session, as the client library does.
    Put {
        /// The key.
        key: Bytes,
        /// The new value.
        value: Bytes,
    },
    /// A linearizable read.
    Get(Bytes),
    /// A read of the node's local state, which may be stale.
    LocalGet(Bytes),
}

/// The outcome of a [`LoadRequest`].
#[derive(Clone, Debug)]
pub struct LoadResponse {
    /// The client that sent the request.
    pub client: usize,
    /// Success, or the error code.
    pub result: Result<(), &'static str>,
}

/// A connection to a raft-kv node.
pub struct NodeConnection {
    connection: Connection,
    form: websocket::Encoding,
    /// Each client's session, with the sequence number of its latest write.
    sessions: Vec<Session>,
}

impl LoadConnection for NodeConnection {
    async fn connect(address: &str, load: &Load, clients: usize) -> Result<Self, ClientError> {
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let connection =
            Connection::open(address, &load.options, None, load.form, deadline, CONNECT_TIMEOUT)
                .await?;
        let mut this = Self { connection, form: load.form, sessions: Vec::new() };
        this.sessions = (0..clients).map(|_| this.new_session()).collect();
        Ok(this)
    }

    async fn send(&mut self, client: usize, request: LoadRequest) -> Result<(), String> {
        let read = |key, consistency| Request::Read { read: Read::get(key), consistency };
        let request = match request {
            LoadRequest::Get(key) => read(key, Consistency::Linearizable),
            LoadRequest::LocalGet(key) => read(key, Consistency::Local),
            LoadRequest::Put { key, value } => {
                let session = &mut self.sessions[client];
                session.sequence = session.sequence.next();
                let write = Write::set(key, value, Condition::Any);
                Request::Write { session: Some(*session), write, count_replicas: false }
            }
        };
        let frame = Frame::Request { id: client as u64, request };
        let buffered = self.connection.socket.feed(websocket::encode(&frame, self.form)).await;
        buffered.map_err(|error| error.to_string())
    }

    async fn receive(&mut self, responses: &mut Vec<LoadResponse>) -> Result<(), String> {
        self.connection.socket.flush().await.map_err(|error| error.to_string())?;
        let mut received = self.connection.socket.next().await;
        loop {
            match websocket::decode(received) {
                Ok(Some((Frame::Response { id, response }, _))) => {
                    let client = id as usize;
                    if response == Err(Error::SessionExpired) && client < self.sessions.len() {
                        self.sessions[client] = self.new_session();
                    }
                    let result = match response {
                        Ok(_) => Ok(()),
                        Err(error) => Err(error.code()),
                    };
                    responses.push(LoadResponse { client, result });
                }
                Ok(Some((Frame::Goodbye(error), _))) => return Err(error.to_string()),
                Ok(_) => {}
                Err(ConnectionError::Closed(reason)) => return Err(reason),
                Err(ConnectionError::Protocol(error)) => return Err(error.to_string()),
            }
            match self.connection.socket.next().now_or_never() {
                Some(next) => received = next,
                None => return Ok(()),
            }
        }
    }
}

impl NodeConnection {
    fn new_session(&self) -> Session {
        let client = ClientId(getrandom::u64().expect("OS random number generator failed"));
        let opened = self.connection.welcome.commit_index;
        Session { client, opened, sequence: Sequence(0) }
    }
}
