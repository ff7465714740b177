//! Decides whether a certificate belongs to the peer that a hello names.
//!
//! Clients and other services may have certificates from the same CA, even with the serverAuth
//! usage. A peer's certificate must therefore be valid for the host at which the configuration
//! lists that node.
//!
//! This node's configuration can be outdated, and Raft requires it to accept a leader that it does
//! not know yet. It then asks the members that it knows. Those may all be down, so an unknown node
//! is also accepted if the CA has marked its certificate with the organizational unit of nodes.

use crate::settings::Tls;
use crate::transport::Transport;
use futures_util::stream::FuturesUnordered;
use futures_util::{SinkExt as _, StreamExt as _};
use raft_kv_net::address::Address;
use raft_kv_net::tls::RemoteCertificate;
use raft_kv_net::websocket::{self, Socket};
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::wire::{Frame, Hello, PeerId};
use raft_kv_replica::link::{ConnectionId, Failure};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio_tungstenite::tungstenite::Message;

/// How long other members have to report their configuration. The peer is waiting meanwhile.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks the certificate of an inbound peer connection. The gate has checked its key usages.
///
/// # Errors
/// [`Error::Denied`] if the certificate does not prove that the remote side is `peer`.
pub(crate) async fn check_peer(
    transport: &Transport,
    peer: &PeerId,
    certificate: Option<RemoteCertificate>,
) -> Result<(), Error> {
    if !must_prove_host(transport, certificate.as_ref()) {
        return Ok(());
    }
    let PeerId { node: id, address, .. } = peer;
    let denied = |reason| Err(Error::Denied { reason });
    let Some(certificate) = certificate.filter(|it| it.is_valid_at(address)) else {
        return denied(format!(
            "the certificate is not that of a node at {address}; issue one with raft-cli certs node"
        ));
    };
    let members = known_members(transport).await;
    let is_accepted = match members.get(id) {
        Some(listed) => certificate.is_valid_at(listed),
        None => certificate.has_node_unit(),
    };
    if is_accepted || is_listed_elsewhere(transport, &members, *id, &certificate).await {
        return Ok(());
    }
    denied(format!(
        "no known configuration lists node {id} at a host of its certificate; add the node with \
         raft-cli member add, or check its --id and its certificate"
    ))
}

/// Whether the remote side of an inbound connection may speak as the peer at `address`, in any
/// cluster. Two clusters can give a node different IDs, so only the hosts are compared.
pub(super) async fn is_peer_at(
    transport: &Transport,
    address: &str,
    certificate: Option<&RemoteCertificate>,
) -> bool {
    if address.parse::<Address>().is_err() {
        return false;
    } else if !must_prove_host(transport, certificate) {
        return true;
    }
    let Some(certificate) = certificate.filter(|remote| remote.is_valid_at(address)) else {
        return false;
    };
    certificate.has_node_unit()
        || known_members(transport).await.values().any(|known| certificate.is_valid_at(known))
}

/// Whether an inbound peer's certificate must name its host. The gate has checked its key usages.
fn must_prove_host(transport: &Transport, certificate: Option<&RemoteCertificate>) -> bool {
    let Some(tls) = &transport.settings.tls.peers else { return false };
    transport.settings.tls.is_required_of_peers()
        && transport.settings.options.admission.checks_peer_hosts
        && !certificate.is_some_and(|remote| tls.is_peer_without_host(remote))
}

/// Whether the node that was dialed on `socket` has proved with its certificate alone that it may
/// speak as a peer. TLS has verified its host.
pub(super) fn is_dialed_peer(tls: &Tls, socket: &Socket) -> bool {
    let Some(peers) = tls.peers.as_ref().filter(|_| tls.is_required_of_peers()) else {
        return true;
    };
    let certificate = socket.get_ref().connection().remote_certificate();
    certificate.is_some_and(|certificate| peers.may_be_dialed_peer(&certificate))
}

/// Checks a node that this one has dialed. TLS has verified its host, but a link carries messages
/// in both directions, so the allowed names and key usages of peers apply too.
///
/// A node may have those only in a second certificate, with which it dials. It is then accepted
/// once the same process has said hello to this node. This exchanges the hellos to find that out.
///
/// # Errors
/// The remote side has not proved that it is a peer. Nothing that it has sent reaches the links.
pub(super) async fn check_dialed(
    transport: &Arc<Transport>,
    id: ConnectionId,
    socket: &mut Socket,
) -> Result<(), Failure> {
    if is_dialed_peer(&transport.settings.tls, socket) {
        return Ok(());
    }
    let closed = || Failure::Network("connection closed".to_owned());
    let hello =
        transport.update_links(|links, now| links.next_frame(now, id)).ok_or_else(closed)?;
    socket.send(Message::Binary(hello.encode().into())).await.map_err(|_| closed())?;
    let response = websocket::receive_hello_response(socket).await.map_err(|_| closed())?;
    match response {
        Frame::Hello(Hello { peer: Some(ref peer), .. }) if transport.proofs.contains(peer) => {
            transport.update_links(|links, now| links.receive(now, id, response.into()));
            Ok(())
        }
        Frame::Goodbye(error) => Err(Failure::Rejected(error)),
        _ => Err(Failure::Rejected(Error::Denied {
            reason: "its certificate lacks the allowed names or the key usages of a peer, and it \
                     has not dialed with one that has them; check that node's certificates"
                .to_owned(),
        })),
    }
}

/// The members of this node's configuration or, while it has none, those known at startup.
pub(crate) async fn known_members(transport: &Transport) -> BTreeMap<NodeId, String> {
    match transport.inbox.call(Caller::Node, Request::Status).await {
        Ok(Reply::Status(status)) if !status.configuration.members.is_empty() => {
            let members = status.configuration.members.into_values();
            members.map(|member| (member.id, member.address)).collect()
        }
        _ => transport.settings.startup_members.iter().cloned().collect(),
    }
}

/// Whether another member's configuration lists node `id` at a host of `certificate`.
async fn is_listed_elsewhere(
    transport: &Transport,
    members: &BTreeMap<NodeId, String>,
    id: NodeId,
    certificate: &RemoteCertificate,
) -> bool {
    let options = transport.settings.tls.connect_options();
    let mut addresses: BTreeSet<&String> =
        members.values().chain(&transport.settings.startup_addresses).collect();
    addresses.remove(&transport.settings.options.address);
    let mut lookups = FuturesUnordered::new();
    for address in addresses {
        lookups.push(raft_kv_client::status(address, &options, LOOKUP_TIMEOUT));
    }
    while let Some(lookup) = lookups.next().await {
        if let Ok((welcome, status)) = lookup
            && welcome.cluster == transport.settings.identity.cluster
            && let Some(member) = status.configuration.members.get(&id)
            && certificate.is_valid_at(&member.address)
        {
            return true;
        }
    }
    false
}
