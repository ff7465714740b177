//! Authenticates a connection that a peer has dialed, and hands it to the links.

use crate::budget::meter;
use crate::inbox::Inbound;
use crate::transport::authenticate::{check_peer, is_peer_at};
use crate::transport::handshake::{expect_hello, receive_first_frame};
use crate::transport::links::json_error;
use crate::transport::state::Connection;
use crate::transport::{Transport, announce};
use raft_kv_net::address::Address;
use raft_kv_net::tls::{NodeTls, RemoteCertificate, TrustWatch};
use raft_kv_net::websocket::{self, ConnectionError, Encoding, Socket};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::wire::{Frame, Hello, VERSION};
use std::sync::Arc;
use tracing::debug;

/// Serves an inbound peer connection, from the handshake until it closes. The remote side has
/// `dialed` this `host:port`. Calls `on_admitted` once it has been accepted as a peer.
pub(crate) async fn serve_peer(
    transport: Arc<Transport>,
    mut socket: Socket,
    dialed: String,
    on_admitted: impl FnOnce(),
) {
    let certificate = socket.get_ref().connection().remote_certificate();
    // Reading the hello checks the certificate again, so no revocation can slip in between.
    let trust = transport.settings.tls.peers.as_deref().map(NodeTls::watch_trust);
    let received = match receive_first_frame(&mut socket).await {
        Ok((Frame::Announce(other), Encoding::Binary)) => {
            return announce::respond(&transport, socket, *other, certificate).await;
        }
        first => first.and_then(expect_hello),
    };
    let claimed = received.as_ref().ok().and_then(|(hello, _)| hello.peer.clone());
    let error = match received {
        Ok((hello @ Hello { version, .. }, Encoding::Binary)) => {
            match admit(&transport, hello, certificate.clone(), trust).await {
                Ok(Some(connection)) => {
                    on_admitted();
                    socket.get_mut().connection_mut().outlive_certificate();
                    meter::remove(&mut socket);
                    // The caller's task also waits for an eviction, from which a peer is exempt.
                    tokio::spawn(connection.serve(socket));
                    return;
                }
                Ok(None) => {
                    let version = version.min(VERSION);
                    let _ = transport.send_welcome(&mut socket, version, Encoding::Binary).await;
                    return;
                }
                Err(error) => ConnectionError::Protocol(error),
            }
        }
        Ok((_, Encoding::Text)) => json_error(),
        Err(error) => error,
    };

    debug!(?error, "inbound peer connection ended");
    if let ConnectionError::Protocol(error) = error {
        let other = if let Error::ClusterMismatch { want, .. } = error { Some(want) } else { None };
        // A cluster keeps dialing the last IP address of a member whose name is gone. A node that
        // has inherited that IP address is not meant.
        if let Some(cluster) =
            other.filter(|_| dialed.eq_ignore_ascii_case(&transport.settings.options.address))
        {
            transport.life.report_contact(|fence| fence.on_dialed(cluster));
        }
        websocket::close_with_error(socket, Encoding::Binary, error).await;
        let Some(peer) = claimed.filter(|_| other.is_some()) else { return };
        if is_peer_at(&transport, &peer.address, certificate.as_ref()).await {
            transport.life.report_contact(|fence| fence.on_mismatch(&peer.address));
        }
    }
}

/// Validates a peer's hello and certificate. Returns `None` for a probe, which ends here.
async fn admit(
    transport: &Arc<Transport>,
    hello: Hello,
    certificate: Option<RemoteCertificate>,
    trust: Option<TrustWatch>,
) -> Result<Option<Connection>, Error> {
    let peer = transport.inspect(|links| links.check_hello(hello))?;
    if peer.address.parse::<Address>().is_err() {
        let reason = "the hello has no valid address; a peer must send one".to_owned();
        return Err(Error::Denied { reason });
    }
    check_peer(transport, &peer, certificate).await?;
    trust.into_iter().for_each(|trust| transport.proofs.add(&peer, trust));
    if peer.is_probe() {
        transport.update_links(|links, now| links.check_process(now, &peer))?;
        // A node that waits to be added dials nobody, and the leader must know its version.
        transport.inbox.send(Inbound::PeerProcess(peer)).await;
        return Ok(None);
    }
    // The peer may have moved, and this node may have to dial it while the name server is down.
    transport.resolver.refresh(peer.node);
    Connection::accept(transport, peer).map(Some)
}
