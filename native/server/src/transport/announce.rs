//! Runs the core's [`Fence`](raft_kv_replica::lifecycle::Fence) on real sockets.
//!
//! An exchange has a connection of its own, because nodes of different clusters get no link. The
//! caller sends its announcement, and the other side responds with its own.

use crate::settings::Tls;
use crate::transport::Transport;
use crate::transport::authenticate::{is_dialed_peer, is_peer_at};
use crate::transport::dial::open_at;
use futures_util::SinkExt as _;
use futures_util::future::join_all;
use raft_kv_net::tls::RemoteCertificate;
use raft_kv_net::websocket::{self, Encoding, HANDSHAKE_TIMEOUT, Socket};
use raft_kv_protocol::announcement::Announcement;
use raft_kv_protocol::wire::Frame;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::{sleep, timeout};

/// How long an exchange may take, from the lookup of the name to the response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// The other side's half of an exchange.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) announcement: Announcement,
    /// Whether its certificate lets it speak as a peer. Otherwise it must not reach a fence.
    pub(crate) is_from_peer: bool,
}

/// Makes the calls that the fence asks for. Never returns.
pub(crate) async fn run_rounds(transport: Arc<Transport>) {
    let life = &transport.life;
    loop {
        let pause = life.lock().fence.pause();
        let Some(pause) = pause else {
            life.contacted.notified().await;
            continue;
        };
        if let Some(standing) = transport.inbox.standing().await {
            let round = life.lock().fence.begin_round(&standing);
            life.changed.notify_one();
            join_all(round.iter().map(|(address, own)| call(&transport, address, own))).await;
        }
        sleep(pause).await;
    }
}

async fn call(transport: &Transport, address: &str, own: &Announcement) {
    let Some(response) = exchange(address, &transport.settings.tls, own).await else { return };
    // A node may have the rights of a peer only in the certificate with which it dials.
    if (response.is_from_peer || transport.life.has_heard(&response.announcement))
        && let Some(standing) = transport.inbox.standing().await
    {
        transport.life.receive(&standing, response.announcement, Some(address));
    }
}

/// Exchanges announcements with the node at `address`. Returns `None` if it does not respond.
pub(crate) async fn exchange(address: &str, tls: &Tls, own: &Announcement) -> Option<Response> {
    let options = tls.connect_options();
    let attempts = async {
        for target in lookup_host(address).await.ok()? {
            let Ok(mut socket) = open_at(target, address, &options).await else { continue };
            socket.send(websocket::encode(&frame(own.clone()), Encoding::Binary)).await.ok()?;
            let (Frame::Announce(other), _) = websocket::next_frame(&mut socket).await.ok()? else {
                return None;
            };
            let is_from_peer = is_dialed_peer(tls, &socket);
            return Some(Response { announcement: *other, is_from_peer });
        }
        None
    };
    timeout(EXCHANGE_TIMEOUT, attempts).await.ok()?
}

/// Responds to the announcement with which a connection has begun.
///
/// The response goes even to a node that this one cannot authenticate, since that node may be an
/// old member that must be held. It reveals no more than the status, which the caller may read too.
pub(super) async fn respond(
    transport: &Transport,
    mut socket: Socket,
    other: Announcement,
    certificate: Option<RemoteCertificate>,
) {
    let Some(standing) = transport.inbox.standing().await else { return };
    let response = frame(transport.life.lock().fence.response(&standing, &other));
    let sending = socket.send(websocket::encode(&response, Encoding::Binary));
    let _ = websocket::with_send_timeout(HANDSHAKE_TIMEOUT, sending).await;
    if is_peer_at(transport, &other.address, certificate.as_ref()).await {
        transport.life.receive(&standing, other, None);
    }
}

fn frame(announcement: Announcement) -> Frame {
    Frame::Announce(Box::new(announcement))
}
