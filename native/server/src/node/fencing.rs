//! Joins the node's [fence](raft_kv_core::fencing) to its data directory: it stores what the fence
//! learns, and marks the directory if the cluster was replaced.

use crate::error::NodeError;
use crate::identity::{Identity, Origin};
use crate::options::NodeOptions;
use crate::settings::Tls;
use crate::storage::startup::recovery::{Content, Inspected};
use crate::storage::startup::{replaced, succession};
use crate::storage::transfer::import;
use crate::transport::Transport;
use crate::transport::announce::exchange;
use futures_util::future::join_all;
use raft_kv_core::fencing::{Fence, Local, Standing, Verdict};
use raft_kv_core::id::ClusterId;
use raft_kv_core::raft::{Configuration, Member};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::task::spawn_blocking;
use tracing::warn;

/// The fence of a node that starts with this identity.
pub(super) fn fence_of(options: &NodeOptions, identity: &Identity) -> Fence {
    let is_initial_member = matches!(identity.origin, Origin::Bootstrapped(_));
    let local = Local {
        cluster: identity.cluster,
        node: identity.node,
        address: options.address.clone(),
        is_bootstrapped: is_initial_member && !import::is_restored(&options.data_dir),
    };
    Fence::new(local, succession::read(&options.data_dir, identity.cluster))
}

/// Asks the nodes at `addresses` whether the cluster of a starting node was replaced, so that it
/// serves no request in that case. `may_bootstrap` is whether an empty initial member would create
/// a cluster.
///
/// # Errors
/// It was replaced. The directory is then marked.
pub(super) async fn check_at_startup(
    options: &NodeOptions,
    tls: &Tls,
    inspected: &Inspected,
    identity: &Identity,
    may_bootstrap: bool,
    addresses: &[String],
) -> Result<(), NodeError> {
    let has_data = !inspected.has_no_log();
    let stored = match &inspected.content {
        Content::Intact(recovered) => recovered.configuration().cloned(),
        Content::Empty | Content::Corrupt { .. } => None,
    };
    let initial_members = identity.initial_members().filter(|_| has_data || may_bootstrap);
    let initial_members = initial_members.map(|(id, address)| Member::new(id, address));
    let configuration =
        stored.unwrap_or_else(|| Configuration::initial(&Vec::from_iter(initial_members)));
    let standing = Standing {
        configuration: &configuration,
        is_committed: false,
        has_data,
        has_leader: false,
    };
    let mut fence = fence_of(options, identity);
    let own = fence.announcement(standing);
    let others = addresses.iter().filter(|address| **address != options.address);
    let responses = join_all(others.clone().map(|address| exchange(address, tls, &own))).await;
    for (address, response) in others.zip(responses) {
        let Some(response) = response.filter(|response| response.is_from_peer) else { continue };
        if fence.receive(standing, &response.announcement, Some(address)) == Verdict::Stop {
            return Err(replaced::mark(&options.data_dir, &response.announcement));
        }
    }
    Ok(())
}

/// Stores each succession that the node learns from its fellow members, in its folder `files`.
/// Never returns.
pub(super) async fn store_successions(
    transport: Arc<Transport>,
    files: PathBuf,
    cluster: ClusterId,
) {
    let mut learned = transport.fencing.learned.subscribe();
    learned.mark_changed();
    while learned.changed().await.is_ok() {
        let Some(latest) = learned.borrow_and_update().clone() else { continue };
        let files = files.clone();
        let write = move || succession::write(&files, cluster, &latest);
        if let Ok(Err(error)) = spawn_blocking(write).await {
            warn!(
                %error,
                "cannot record which cluster this one has replaced; after a restart, the node \
                 learns that from the other members again"
            );
        }
    }
}
