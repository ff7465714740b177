//! Refuses a membership change whose address leads to a node of another cluster.

use crate::error::CliError;
use raft_kv_client::{Client, ClientError};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Index};
use raft_kv_protocol::request::{ClusterIdentity, Request, Status, wrong_cluster_message};
use std::time::Duration;

/// How long to wait at an address where no node needs to run yet.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The cluster that `client` talks to.
pub(super) async fn own_cluster(client: &Client) -> Result<ClusterIdentity, CliError> {
    let status = client.call::<Status>(Request::Status).await?;
    let id = client.cluster().ok_or(ClientError::Api(Error::Unavailable))?;
    Ok(ClusterIdentity { id, incarnation: status.configuration.cluster_incarnation })
}

/// Checks that no node with the data of another cluster than `own` answers at `address`.
pub(super) async fn check(
    client: &Client,
    own: ClusterIdentity,
    address: &str,
) -> Result<(), CliError> {
    match raft_kv_client::identify(address, own.id, client.options(), TIMEOUT).await {
        Ok((welcome, cluster)) if welcome.commit_index > Index(0) && cluster.differs_from(own) => {
            Err(wrong_cluster(address, cluster.id, own.id))
        }
        _ => Ok(()),
    }
}

/// The error for a node at `address` that belongs to another cluster, with the ID `have`.
pub(super) fn wrong_cluster(address: &str, have: ClusterId, want: ClusterId) -> CliError {
    let failure = ClientError::Api(Error::ClusterMismatch { have, want });
    CliError::reworded(&failure, wrong_cluster_message(address, have, want))
}

/// Whether `error` is from [`wrong_cluster`].
pub(super) fn is_wrong_cluster(error: &CliError) -> bool {
    matches!(error, CliError::Other { code: "cluster_mismatch", .. })
}
