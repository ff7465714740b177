//! Decides whether a certificate belongs to the peer that a hello names.
//!
//! Clients and other services may have certificates from the same CA, even with the serverAuth
//! usage. A peer's certificate must therefore be valid for the host at which the configuration
//! lists that node.
//!
//! This node's configuration can be outdated, and Raft requires it to accept a leader that it does
//! not know yet. It then asks the members that it knows. Those may all be down, so an unknown node
//! is also accepted if the CA has marked its certificate with the organizational unit of nodes.

use crate::transport::LocalNode;
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use raft_core::error::Error;
use raft_core::id::NodeId;
use raft_core::request::{Reply, Request};
use raft_core::store::auth::Caller;
use raft_core::wire::PeerId;
use raft_net::tls::RemoteCertificate;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long other members have to report their configuration. The peer is waiting meanwhile.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// Checks the certificate of an inbound peer connection. The gate has checked its key usages.
///
/// # Errors
/// [`Error::Denied`] if the certificate does not prove that the remote side is `peer`.
pub(crate) async fn check_peer(
    node: &LocalNode,
    peer: &PeerId,
    certificate: Option<RemoteCertificate>,
) -> Result<(), Error> {
    let Some(tls) = &node.tls.peers else { return Ok(()) };
    if !node.admission.checks_peer_hosts
        || certificate.as_ref().is_some_and(|it| tls.is_peer_without_host(it))
    {
        return Ok(());
    }
    let PeerId { node: id, address, .. } = peer;
    let denied = |reason| Err(Error::Denied { reason });
    let Some(certificate) = certificate.filter(|it| it.is_valid_at(address)) else {
        return denied(format!(
            "the certificate is not that of a node at {address}; issue one with raft-cli certs node"
        ));
    };
    let members = known_members(node).await;
    let is_accepted = match members.get(id) {
        Some(listed) => certificate.is_valid_at(listed),
        None => certificate.has_node_unit(),
    };
    if is_accepted || is_listed_elsewhere(node, &members, *id, &certificate).await {
        return Ok(());
    }
    denied(format!(
        "no known configuration lists node {id} at a host of its certificate; add the node with \
         raft-cli member add, or check its --id and its certificate"
    ))
}

/// The members of this node's configuration or, while it has none, those known at startup.
pub(crate) async fn known_members(node: &LocalNode) -> BTreeMap<NodeId, String> {
    match node.inbox.call(Caller::Node, Request::Status).await {
        Ok(Reply::Status(status)) if !status.configuration.members.is_empty() => {
            let members = status.configuration.members.into_values();
            members.map(|member| (member.id, member.address)).collect()
        }
        _ => node.startup_members.iter().cloned().collect(),
    }
}

/// Whether another member's configuration lists node `id` at a host of `certificate`.
async fn is_listed_elsewhere(
    node: &LocalNode,
    members: &BTreeMap<NodeId, String>,
    id: NodeId,
    certificate: &RemoteCertificate,
) -> bool {
    let options = node.tls.connect_options();
    let mut addresses: BTreeSet<&String> =
        members.values().chain(&node.startup_addresses).collect();
    addresses.remove(&node.address);
    let mut lookups = FuturesUnordered::new();
    for address in addresses {
        lookups.push(raft_client::status(address, &options, LOOKUP_TIMEOUT));
    }
    while let Some(lookup) = lookups.next().await {
        if let Ok((welcome, status)) = lookup
            && welcome.cluster == node.identity.cluster
            && let Some(member) = status.configuration.members.get(&id)
            && certificate.is_valid_at(&member.address)
        {
            return true;
        }
    }
    false
}
