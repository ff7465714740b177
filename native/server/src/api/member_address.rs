//! Looks at who answers at the address that a membership change gives to a member.
//!
//! A node does this for its client, because a peer address may admit only nodes.

use crate::api::Api;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::request::{ClusterIdentity, Request, Status};
use raft_kv_protocol::wire::Welcome;
use std::time::Duration;

/// How long the node at the address has to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Checks `address` for the member `moved`, or else for a new one. Returns the handshake of the
/// node there. Silence and an empty node are accepted, since a member may start later or early.
///
/// # Errors
/// [`Error::ClusterMismatch`] for a node of another cluster, [`ConfChangeError::AddressTaken`] for
/// a member other than `moved`, or `caller` is not root.
pub(super) async fn check(
    api: &Api,
    caller: &Caller,
    address: &str,
    moved: Option<NodeId>,
) -> Result<Option<Welcome>, Error> {
    // Before the node contacts an address of the caller's choice.
    api.auth.require_root(caller).await?;
    let status = Status::try_from(api.inbox.call(Caller::Node, Request::Status).await?)?;
    let (id, configuration) = (api.settings.identity.cluster, status.configuration);
    let options = api.settings.tls.connect_options();
    let Ok((welcome, cluster)) = raft_kv_client::identify(address, id, &options, TIMEOUT).await
    else {
        return Ok(None);
    };
    let node = welcome.node;
    if welcome.commit_index == Index(0) {
        Ok(Some(welcome))
    } else if cluster
        .differs_from(ClusterIdentity { id, incarnation: configuration.cluster_incarnation })
    {
        Err(Error::ClusterMismatch { have: cluster.id, want: id })
    } else if moved.is_some_and(|moved| moved != node) && configuration.members.contains_key(&node)
    {
        Err(Error::Refused { reason: ConfChangeError::AddressTaken { by: node } })
    } else {
        Ok(Some(welcome))
    }
}
