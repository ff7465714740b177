//! The node's half of `raft-cli restore`.
//!
//! The client uploads a backup file to every waiting node, and then orders the restore. The node
//! carries the order out between two incarnations, when nothing else uses its data directory.

use crate::api::Api;
use crate::options::BootstrapMode;
use crate::storage::transfer::upload;
use crate::transport::probe::PROBE_TIMEOUT;
use futures_util::future::try_join_all;
use raft_kv_core::api::{Caller, ROOT};
use raft_kv_core::id::{Incarnation, Index};
use raft_kv_core::request::{Reply, Request};
use raft_kv_core::wire::{RestoreOrder, RestoreStep};
use tokio::task::spawn_blocking;
use tracing::info;

/// Takes a step of a restore. The caller must be [authorized](super::init::authorize).
///
/// # Errors
/// A clause that says why not.
pub(super) async fn step(api: &Api, step: RestoreStep) -> Result<(), String> {
    let options = &api.settings.options;
    let status = api.inbox.call(Caller::Node, Request::Status).await;
    if !matches!(status, Ok(Reply::Status(status)) if status.last_index == Index(0)) {
        return Err(format!("node {} has data", options.id));
    }
    let addresses = match &options.mode {
        BootstrapMode::Cluster(all) if options.no_bootstrap && options.is_initial_member() => all,
        _ => return Err(format!("node {} is not an initial member that waits", options.id)),
    };
    let (dir, node) = (options.data_dir.clone(), options.id);
    match step {
        RestoreStep::Upload { offset, data } => {
            let written = spawn_blocking(move || upload::write(&dir, offset, &data)).await;
            let written = written.unwrap_or_else(|error| Err(error.into()));
            written.map_err(|error| format!("node {node} cannot store the backup ({error})"))
        }
        RestoreStep::Order(_) if !upload::exists(&dir) => {
            Err(format!("node {node} has discarded the backup, and its log says why"))
        }
        RestoreStep::Order(order) => {
            check_other_members(api, addresses, &order).await?;
            info!(target: "audit", user = ?ROOT, "audit: restore");
            let _ = api.restore_order.set(order);
            Ok(())
        }
    }
}

/// Every other initial member must respond, because the client may have left out the one that has
/// the cluster's data. It must be empty, or have carried out the same order and nothing since.
async fn check_other_members(
    api: &Api,
    addresses: &[String],
    order: &RestoreOrder,
) -> Result<(), String> {
    let (options, connect) = (&api.settings.options, &api.settings.tls.connect_options());
    let restored = options.cluster_id(addresses).restored(order.seed);
    let checks = addresses.iter().filter(|it| **it != options.address).map(async |address| {
        let (welcome, status) = raft_kv_client::status(address, connect, PROBE_TIMEOUT)
            .await
            .map_err(|error| format!("the node at {address} is silent ({})", error.reason()))?;
        let is_fresh = welcome.cluster == restored
            && status.configuration.cluster_incarnation == Incarnation::UNKNOWN;
        let is_free = is_fresh || status.last_index == Index(0);
        is_free.then_some(()).ok_or_else(|| format!("the node at {address} has data"))
    });
    try_join_all(checks).await.map(drop)
}
