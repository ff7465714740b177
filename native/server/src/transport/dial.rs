//! Opens a connection to a peer: the lookup, TCP, TLS and the upgrade to WebSocket.

use crate::transport::authenticate::check_dialed;
use crate::transport::state::{Connection, socket_config};
use crate::transport::{PEER_PATH, Transport};
use futures_util::future::OptionFuture;
use raft_kv_client::{ClientError, ConnectOptions, open_websocket};
use raft_kv_net::tls::TrustWatch;
use raft_kv_net::websocket::Socket;
use raft_kv_protocol::id::NodeId;
use raft_kv_replica::link::Failure;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;

/// The timeout for a TCP connection. The kernel's own retries soon become too rare.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// Opens `connection` to `address`, and serves it until it ends.
pub(super) async fn run(mut connection: Connection, address: String) {
    // The connection checks only the certificate that it has seen, and not the one with which the
    // peer dials. If the latter may have been revoked, the peer must prove it anew.
    let tls = connection.transport.settings.tls.peers.clone();
    let mut trust = tls.filter(|tls| tls.has_dialing_certificate()).map(|tls| tls.watch_trust());
    let opened = tokio::select! {
        biased;
        _ = &mut connection.closed => return,
        opened = async {
            let mut socket = open(&connection.transport, connection.id.peer, &address).await?;
            check_dialed(&connection.transport, connection.id, &mut socket).await.map(|()| socket)
        } => opened,
    };
    let socket = match opened {
        Ok(socket) => socket,
        Err(failure) => return connection.fail(failure),
    };
    let (transport, id) = (connection.transport.clone(), connection.id);
    tokio::select! {
        () = connection.serve(socket) => {}
        Some(()) = OptionFuture::from(trust.as_mut().map(TrustWatch::changed)) => {
            let failure = Failure::Network("the revocation lists or CAs have changed".to_owned());
            transport.update_links(|links, now| links.closed(now, id, failure));
        }
    }
}

/// Tries each of the peer's socket addresses. If all fail, returns the most telling failure.
async fn open(transport: &Transport, peer: NodeId, address: &str) -> Result<Socket, Failure> {
    let (options, mut failures) = (transport.settings.tls.connect_options(), Vec::new());
    for target in transport.resolver.resolve(peer).await.map_err(Failure::Network)? {
        match open_at(target, address, &options).await {
            Ok(socket) => return Ok(socket),
            Err(failure) => failures.push(failure),
        }
    }
    let rank = |failure: &Failure| match failure {
        Failure::Rejected(_) => 0,
        Failure::Refused => 1,
        Failure::Network(_) => 2,
    };
    Err(failures.into_iter().min_by_key(rank).expect("a name has at least one address"))
}

/// Opens a WebSocket to `target`. With TLS, its certificate must be valid for `address`.
pub(super) async fn open_at(
    target: SocketAddr,
    address: &str,
    options: &ConnectOptions,
) -> Result<Socket, Failure> {
    let tcp = match timeout(CONNECT_TIMEOUT, TcpStream::connect(target)).await {
        Ok(Ok(tcp)) => tcp,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            return Err(Failure::Refused);
        }
        Ok(Err(error)) => return Err(Failure::Network(error.to_string())),
        Err(_) => return Err(Failure::Network("connect timed out".to_owned())),
    };
    open_websocket(tcp, address, PEER_PATH, options, socket_config()).await.map_err(|error| {
        match error {
            ClientError::Api(error) => Failure::Rejected(error),
            error => Failure::Network(error.reason()),
        }
    })
}
