//! Inbound peer connections: validates the peer and passes its messages to the driver.

use crate::budget::meter;
use crate::inbox::Inbound;
use crate::transport::authenticate::check_peer;
use crate::transport::registry::Registration;
use crate::transport::{LocalNode, PING_INTERVAL, SILENCE_TIMEOUT};
use futures_util::StreamExt;
use raft_client::CLIENT_PATH;
use raft_core::error::{ConfChangeError, Error};
use raft_core::replica::Envelope;
use raft_core::wire::{Frame, Hello, PeerId};
use raft_net::address::Address;
use raft_net::tls::RemoteCertificate;
use raft_net::websocket::{self, ConnectionError, Encoding, Socket, invalid};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tokio::task::{spawn_blocking, yield_now};
use tracing::debug;

/// The read buffer size of an inbound peer connection. It is large enough to read a batch of
/// entries in few calls, but no larger, because it is zeroed before every read.
pub(crate) const READ_BUFFER_BYTES: usize = 64 << 10;

/// After a frame of this size the task yields to the driver, so that the disk starts writing
/// these entries while the next ones are still arriving.
const LARGE_FRAME_BYTES: usize = 512 << 10;

/// Serves an inbound peer connection, from the handshake until it closes. Calls `on_admitted` once
/// the remote side has been accepted as a peer.
pub(crate) async fn serve_peer(
    node: Arc<LocalNode>,
    mut socket: Socket,
    on_admitted: impl FnOnce(),
) {
    let certificate = socket.get_ref().connection().remote_certificate();
    let received = node.receive_hello(&mut socket).await;
    let claimed = received.as_ref().ok().and_then(|(hello, _)| hello.peer.clone());
    let error = match received {
        Ok((hello @ Hello { version, .. }, Encoding::Binary)) => {
            match admit(&node, hello, certificate.clone()).await {
                Ok((peer, registration)) => {
                    on_admitted();
                    meter::remove(&mut socket);
                    receive_batches(&node, &mut socket, version, peer, registration).await
                }
                Err(error) => ConnectionError::Protocol(error),
            }
        }
        Ok((_, Encoding::Text)) => {
            ConnectionError::Protocol(invalid("peers cannot use JSON; send binary frames"))
        }
        Err(error) => error,
    };

    debug!(?error, "inbound peer connection ended");
    if let ConnectionError::Protocol(error) = error {
        let other = if let Error::ClusterMismatch { want, .. } = error { Some(want) } else { None };
        if let Some(cluster) = other {
            node.rejected_cluster.send_replace(cluster);
        }
        websocket::close_with_error(socket, Encoding::Binary, error).await;
        // An empty node may join that cluster, so a client must not be able to name one.
        if let Some((cluster, peer)) = other.zip(claimed)
            && check_peer(&node, &peer, certificate).await.is_ok()
        {
            node.cluster_of_peer.send_replace(cluster);
        }
    }
}

/// Validates a peer's hello and certificate, and registers the connection.
///
/// The peer need not be in this node's configuration: a joining node has none yet, and so cannot
/// know the leader that adds it.
async fn admit(
    node: &LocalNode,
    hello: Hello,
    certificate: Option<RemoteCertificate>,
) -> Result<(PeerId, Registration), Error> {
    node.check_cluster(&hello)?;
    let denied = |reason: String| Error::Denied { reason };
    let own_id = node.identity.node;
    let Some(peer) = hello.peer else {
        return Err(denied(format!(
            "this endpoint is for peers; clients connect to {CLIENT_PATH}"
        )));
    };
    if hello.cluster.is_none() {
        return Err(denied("the hello has no cluster id; a peer must send one".to_owned()));
    }
    if peer.to != own_id {
        return Err(denied(format!(
            "this is node {own_id}, not node {}; check the addresses",
            peer.to
        )));
    }
    if peer.node == own_id {
        return Err(denied(format!("node {own_id} is this node; give each node its own --id")));
    }
    if peer.address.parse::<Address>().is_err() {
        return Err(denied("the hello has no valid address; a peer must send one".to_owned()));
    }
    let (supported, required) =
        (peer.cluster_version_max, node.cluster_version.load(Ordering::Relaxed));
    if supported < required {
        let reason = ConfChangeError::TooOld { node: peer.node, supported, required };
        return Err(Error::Refused { reason });
    }
    check_peer(node, &peer, certificate).await?;
    let registration = node.peers.register(&peer)?;
    Ok((peer, registration))
}

async fn receive_batches(
    node: &LocalNode,
    socket: &mut Socket,
    version: u8,
    peer: PeerId,
    mut registration: Registration,
) -> ConnectionError {
    if let Err(error) = node.send_welcome(socket, version, Encoding::Binary).await {
        return error;
    }
    node.inbox
        .send(Inbound::PeerConnected {
            node: peer.node,
            incarnation: peer.incarnation,
            address: peer.address.clone(),
            cluster_version_max: peer.cluster_version_max,
            quota_bytes: peer.quota_bytes,
        })
        .await;
    let traffic = node.metrics.peers.traffic(peer.node);
    let mut last_received = Instant::now();
    let mut keepalive = tokio::time::interval(PING_INTERVAL);
    loop {
        let received = tokio::select! {
            biased;
            () = registration.replaced() => {
                return ConnectionError::Closed("replaced by a newer connection".to_owned());
            }
            received = socket.next() => received,
            _ = keepalive.tick() => {
                if last_received.elapsed() > SILENCE_TIMEOUT {
                    return ConnectionError::Closed("keepalive timed out".to_owned());
                }
                continue;
            }
        };
        last_received = Instant::now();
        let bytes = if let Some(Ok(message)) = &received { message.len() } else { 0 };
        traffic.received_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        let decoded = if bytes > websocket::WHOLE_MESSAGE_BYTES_MAX {
            let decoding = spawn_blocking(|| websocket::decode(received));
            decoding.await.unwrap_or_else(|error| Err(ConnectionError::Closed(error.to_string())))
        } else {
            websocket::decode(received)
        };
        let envelopes = match decoded {
            Ok(Some((frame, _))) if frame.version() > version => {
                let mismatch = Error::VersionMismatch { have: version, want: frame.version() };
                return ConnectionError::Protocol(mismatch);
            }
            Ok(Some((Frame::Peer(envelopes), _))) => envelopes,
            Ok(Some((Frame::Goodbye(error), _))) => {
                return ConnectionError::Closed(error.to_string());
            }
            Ok(Some(_)) => {
                return ConnectionError::Protocol(invalid(
                    "unexpected frame; a peer may only send message batches",
                ));
            }
            Ok(None) => {
                registration.record_activity(false);
                // The fragments of a large message may follow without a pause.
                yield_now().await;
                continue;
            }
            Err(error) => return error,
        };
        let is_authentic = |envelope: &Envelope| {
            (envelope.from, envelope.incarnation, envelope.to)
                == (peer.node, peer.incarnation, node.identity.node)
        };
        if !envelopes.iter().all(is_authentic) {
            return ConnectionError::Protocol(Error::Denied {
                reason: format!(
                    "wrong sender, incarnation or recipient; node {} may only send its own \
                     messages to this node",
                    peer.node
                ),
            });
        }
        registration.record_activity(true);
        node.inbox.send(Inbound::Peer(envelopes)).await;
        if bytes >= LARGE_FRAME_BYTES {
            yield_now().await;
        }
    }
}
