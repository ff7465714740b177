//! Runs the core's [`Fence`] on real sockets.
//!
//! An exchange has a connection of its own, because nodes of different clusters get no link. The
//! caller sends its announcement, and the other side responds with its own.

use crate::settings::Tls;
use crate::transport::Transport;
use crate::transport::authenticate::{is_dialed_peer, is_peer_at};
use crate::transport::dial::open_at;
use futures_util::SinkExt as _;
use futures_util::future::join_all;
use raft_kv_core::api::Caller;
use raft_kv_core::fencing::{
    Announcement, Fence, ForeignNode, ROUND_INTERVAL, Standing, Succession, Verdict,
};
use raft_kv_core::id::Index;
use raft_kv_core::request::{Reply, Request, Status};
use raft_kv_core::wire::Frame;
use raft_kv_net::tls::RemoteCertificate;
use raft_kv_net::websocket::{self, Encoding, HANDSHAKE_TIMEOUT, Socket};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::sync::{Notify, SetOnce, watch};
use tokio::time::{sleep, timeout};

/// How long an exchange may take, from the lookup of the name to the response.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(3);

/// A node's fence, and what it has decided.
#[derive(Debug)]
pub(crate) struct Fencing {
    fence: Mutex<Fence>,
    /// Notified when the fence may no longer be idle.
    reported: Notify,
    foreign_nodes: watch::Sender<Vec<ForeignNode>>,
    /// The succession that the node must store, once it has learned one.
    pub(crate) learned: watch::Sender<Option<Succession>>,
    /// Set if the node must stop, to the announcement that says so.
    pub(crate) replaced_by: SetOnce<Announcement>,
}

/// The other side's half of an exchange.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) announcement: Announcement,
    /// Whether its certificate lets it speak as a peer. Otherwise it must not reach a fence.
    pub(crate) is_from_peer: bool,
}

impl Fencing {
    pub(super) fn new(fence: Fence) -> Self {
        Self {
            fence: Mutex::new(fence),
            reported: Notify::new(),
            foreign_nodes: watch::Sender::default(),
            learned: watch::Sender::default(),
            replaced_by: SetOnce::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, Fence> {
        self.fence.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tells the fence of something that has happened, and resumes its rounds.
    pub(super) fn report(&self, report: impl FnOnce(&mut Fence)) {
        report(&mut self.lock());
        self.reported.notify_one();
    }

    /// See [`Fence::foreign_nodes`].
    pub(crate) fn foreign_nodes(&self) -> Vec<ForeignNode> {
        self.foreign_nodes.borrow().clone()
    }

    /// See [`Fence::contacts`].
    pub(crate) fn contacts(&self) -> BTreeSet<String> {
        self.lock().contacts().cloned().collect()
    }

    /// What a node with this `status` announces.
    pub(crate) fn announcement(&self, status: &Status) -> Announcement {
        self.lock().announcement(standing(status))
    }

    fn receive(&self, status: &Status, other: Announcement, dialed: Option<&str>) {
        let mut fence = self.lock();
        match fence.receive(standing(status), &other, dialed) {
            Verdict::Continue => {}
            Verdict::Remember(succession) => _ = self.learned.send_replace(Some(succession)),
            Verdict::Stop => _ = self.replaced_by.set(other),
        }
        self.foreign_nodes.send_replace(fence.foreign_nodes(standing(status)));
        self.reported.notify_one();
    }
}

fn standing(status: &Status) -> Standing<'_> {
    Standing {
        configuration: &status.configuration,
        is_committed: status.configuration_index <= status.commit_index,
        has_data: status.last_index > Index(0),
        has_leader: status.leader.is_some(),
    }
}

async fn own_status(transport: &Transport) -> Option<Box<Status>> {
    match transport.inbox.call(Caller::Node, Request::Status).await {
        Ok(Reply::Status(status)) => Some(status),
        _ => None,
    }
}

/// Makes the calls that the fence asks for. Never returns.
pub(crate) async fn run_rounds(transport: Arc<Transport>) {
    let fencing = &transport.fencing;
    loop {
        while fencing.lock().is_idle() {
            fencing.reported.notified().await;
        }
        if let Some(status) = own_status(&transport).await {
            let addresses = fencing.lock().begin_round(standing(&status));
            let foreign_nodes = fencing.lock().foreign_nodes(standing(&status));
            fencing.foreign_nodes.send_replace(foreign_nodes);
            let own = fencing.announcement(&status);
            join_all(addresses.iter().map(|address| call(&transport, address, &own))).await;
        }
        sleep(ROUND_INTERVAL).await;
    }
}

async fn call(transport: &Transport, address: &str, own: &Announcement) {
    let response = exchange(address, &transport.settings.tls, own).await;
    if let Some(response) = response.filter(|response| response.is_from_peer)
        && let Some(status) = own_status(transport).await
    {
        transport.fencing.receive(&status, response.announcement, Some(address));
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
/// old member that has to stop. It reveals no more than the status, which the caller may read too.
pub(super) async fn respond(
    transport: &Transport,
    mut socket: Socket,
    other: Announcement,
    certificate: Option<RemoteCertificate>,
) {
    let Some(status) = own_status(transport).await else { return };
    let response = frame(transport.fencing.announcement(&status));
    let sending = socket.send(websocket::encode(&response, Encoding::Binary));
    let _ = websocket::with_send_timeout(HANDSHAKE_TIMEOUT, sending).await;
    if is_peer_at(transport, &other.address, certificate.as_ref()).await {
        transport.fencing.receive(&status, other, None);
    }
}

fn frame(announcement: Announcement) -> Frame {
    Frame::Announce(Box::new(announcement))
}
