//! The handshake of peer and client connections: the dialing side sends a [`Hello`], and the node
//! responds with a [`Welcome`].

use crate::storage::identity::Identity;
use crate::transport::{LocalNode, SupportedVersions};
use futures_util::SinkExt;
use raft_core::error::Error;
use raft_core::id::{Index, NodeId, StartId};
use raft_core::request::{Reply, Request};
use raft_core::store::auth::Caller;
use raft_core::wire::{Frame, HANDSHAKE_VERSION, Hello, PeerId, VERSION_MIN, Welcome, negotiate};
use raft_net::websocket::{self, ConnectionError, Encoding, HANDSHAKE_TIMEOUT, Socket, invalid};
use std::sync::atomic::Ordering;
use tokio::time::timeout;

/// The read limit until the hello is complete. A hello takes a few hundred bytes.
const HELLO_BYTES_MAX: u64 = 16 << 10;

/// Builds the hello that a node with this identity sends to peer `to`.
pub(crate) fn hello(
    identity: &Identity,
    start: StartId,
    address: &str,
    to: NodeId,
    bulk: bool,
    versions: SupportedVersions,
) -> Hello {
    let Identity { cluster, node, incarnation, .. } = *identity;
    let peer = PeerId {
        node,
        to,
        incarnation,
        start,
        address: address.to_owned(),
        bulk,
        cluster_version_max: versions.cluster,
        quota_bytes: None,
    };
    Hello { version: versions.protocol, cluster: Some(cluster), peer: Some(peer) }
}

impl LocalNode {
    /// Builds this node's hello for its main or bulk connection to peer `to`.
    pub fn hello(&self, to: NodeId, bulk: bool) -> Hello {
        let hello = hello(&self.identity, self.start, &self.address, to, bulk, self.versions);
        let peer = hello.peer.map(|peer| PeerId { quota_bytes: self.quota_bytes, ..peer });
        Hello { peer, ..hello }
    }

    /// Reads and validates the hello on an accepted connection, and lowers its version to the
    /// negotiated one.
    ///
    /// # Errors
    /// No hello arrives in time, or its protocol version is too old.
    pub async fn receive_hello(
        &self,
        socket: &mut Socket,
    ) -> Result<(Hello, Encoding), ConnectionError> {
        websocket::set_read_limit(socket, Some(HELLO_BYTES_MAX));
        let first = timeout(HANDSHAKE_TIMEOUT, websocket::next_frame(socket)).await;
        websocket::set_read_limit(socket, None);
        let (mut hello, encoding) = match first {
            Ok(Ok((Frame::Hello(hello), encoding))) => (hello, encoding),
            Ok(Ok(_)) => {
                return Err(ConnectionError::Protocol(invalid(
                    "unexpected first frame; send a hello first",
                )));
            }
            Ok(Err(error)) => return Err(error),
            Err(_) => {
                let reason = "handshake timed out; send a hello within 5 seconds";
                return Err(ConnectionError::Protocol(invalid(reason)));
            }
        };
        // Older JSON requests are still understood, and a probe ends with the handshake. The
        // welcome tells both which version this node speaks.
        let is_probe = hello.peer.as_ref().is_some_and(|peer| peer.quota_bytes.is_none());
        if hello.version >= HANDSHAKE_VERSION && (is_probe || matches!(encoding, Encoding::Text)) {
            hello.version = hello.version.max(VERSION_MIN);
        }
        let have = self.versions.protocol;
        let mismatch = Error::VersionMismatch { have, want: hello.version };
        hello.version =
            negotiate(hello.version.min(have)).ok_or(ConnectionError::Protocol(mismatch))?;
        Ok((hello, encoding))
    }

    /// Checks that a hello names no other cluster.
    ///
    /// # Errors
    /// [`Error::ClusterMismatch`].
    pub fn check_cluster(&self, hello: &Hello) -> Result<(), Error> {
        let have = self.identity.cluster;
        let other = hello.cluster.filter(|want| *want != have);
        other.map_or(Ok(()), |want| Err(Error::ClusterMismatch { have, want }))
    }

    /// Sends the negotiated `version` and this node's identity, term, leader and commit index.
    /// Returns what it has sent.
    ///
    /// # Errors
    /// The replica reports no status, or the send fails.
    pub async fn send_welcome(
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
        let welcome = Welcome {
            version,
            cluster: self.identity.cluster,
            node: self.identity.node,
            incarnation: self.identity.incarnation,
            term: status.term,
            leader: status.leader,
            commit_index: Index(self.known_commit.load(Ordering::Relaxed)).max(status.commit_index),
        };
        let message = websocket::encode(&Frame::Welcome(welcome.clone()), encoding);
        websocket::with_send_timeout(HANDSHAKE_TIMEOUT, socket.send(message)).await?;
        Ok(welcome)
    }
}
