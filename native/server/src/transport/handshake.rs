//! The start of every WebSocket connection: the dialing side sends a [`Hello`]. A client or a probe
//! gets a [`Welcome`], and the [links](raft_kv_replica::link) take over the connection of a peer.

use crate::transport::Transport;
use futures_util::SinkExt;
use raft_kv_consensus::Hold;
use raft_kv_disk::identity::Identity;
use raft_kv_net::websocket::{self, ConnectionError, Encoding, HANDSHAKE_TIMEOUT, Socket, invalid};
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Incarnation;
use raft_kv_protocol::id::StartId;
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::wire::{Frame, Hello, PeerId, VERSION, Welcome, negotiate};
use tokio::time::timeout;

/// The read limit until the hello is complete. A hello takes a few hundred bytes.
const HELLO_BYTES_MAX: u64 = 16 << 10;

/// How a process with this identity introduces itself in a probe. The recipient is a placeholder.
pub(crate) fn introduction(
    identity: &Identity,
    start: StartId,
    address: &str,
    cluster_version_max: u32,
) -> PeerId {
    PeerId {
        node: identity.node,
        to: identity.node,
        incarnation: identity.incarnation,
        start,
        address: address.to_owned(),
        requires_tls: false,
        cluster_version_max,
        capacity_bytes: None,
    }
}

/// Reads the hello on an accepted connection.
///
/// # Errors
/// No hello arrives in time.
pub(crate) async fn receive_hello(
    socket: &mut Socket,
) -> Result<(Hello, Encoding), ConnectionError> {
    receive_first_frame(socket).await.and_then(expect_hello)
}

/// Reads the first frame on an accepted connection.
///
/// # Errors
/// None arrives in time.
pub(super) async fn receive_first_frame(
    socket: &mut Socket,
) -> Result<(Frame, Encoding), ConnectionError> {
    websocket::set_read_limit(socket, Some(HELLO_BYTES_MAX));
    let first = timeout(HANDSHAKE_TIMEOUT, websocket::next_frame(socket)).await;
    websocket::set_read_limit(socket, None);
    let reason = "handshake timed out; send a hello within 5 seconds";
    first.unwrap_or_else(|_| Err(ConnectionError::Protocol(invalid(reason))))
}

/// Takes the hello out of a connection's first frame.
///
/// # Errors
/// The frame is of another kind.
pub(super) fn expect_hello(
    (frame, encoding): (Frame, Encoding),
) -> Result<(Hello, Encoding), ConnectionError> {
    let Frame::Hello(hello) = frame else {
        let reason = "unexpected first frame; send a hello first";
        return Err(ConnectionError::Protocol(invalid(reason)));
    };
    Ok((hello, encoding))
}

impl Transport {
    /// Checks a client's hello, and returns the protocol version of its connection.
    ///
    /// # Errors
    /// [`Error::VersionMismatch`] or [`Error::ClusterMismatch`].
    pub(crate) fn check_client(&self, hello: &Hello) -> Result<u8, Error> {
        let mismatch = Error::VersionMismatch { have: VERSION, want: hello.version };
        let version = negotiate(hello.version).ok_or(mismatch)?;
        let have = self.settings.identity.cluster;
        let other = hello.cluster.filter(|want| *want != have);
        other.map_or(Ok(version), |want| Err(Error::ClusterMismatch { have, want }))
    }

    /// Sends the negotiated `version` and this node's identity, term, leader and commit index.
    /// Returns what it has sent.
    ///
    /// # Errors
    /// The replica reports no status, or the send fails.
    pub(crate) async fn send_welcome(
        &self,
        socket: &mut Socket,
        version: u8,
        encoding: Encoding,
    ) -> Result<Welcome, ConnectionError> {
        let status = match self.inbox.call(Caller::Node, Request::Status).await {
            Ok(Reply::Status(status)) => status,
            Ok(_) => return Err(ConnectionError::Protocol(Error::OutcomeUnknown)),
            Err(error) => return Err(ConnectionError::Protocol(error)),
        };
        let is_stopped = status.hold().is_some_and(Hold::stops);
        let welcome = Welcome {
            version,
            cluster: self.settings.identity.cluster,
            node: self.settings.identity.node,
            incarnation: if is_stopped {
                Incarnation::UNKNOWN
            } else {
                self.settings.identity.incarnation
            },
            term: status.term,
            leader: status.leader,
            commit_index: self.view.known_commit().max(status.commit_index),
        };
        let message = websocket::encode(&Frame::Welcome(welcome.clone()), encoding);
        websocket::with_send_timeout(HANDSHAKE_TIMEOUT, socket.send(message)).await?;
        Ok(welcome)
    }
}
