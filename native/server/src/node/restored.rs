//! Lets an empty node join a cluster that was restored from a backup.
//!
//! The ID of such a cluster does not follow from `--cluster` alone, so a member that has lost its
//! data, or was not restored, learns the ID from its peers. It then waits to be admitted like any
//! other new incarnation, and neither votes nor bootstraps a cluster of its own.

use crate::api::restore::Orders;
use crate::inbox::Inbox;
use crate::node::bootstrap::cluster_ids;
use crate::options::{BootstrapMode, NodeOptions};
use crate::settings::Settings;
use crate::transport::Transport;
use crate::view::ReplicaView;
use raft_kv_core::api::Caller;
use raft_kv_core::error::Error;
use raft_kv_core::id::{ClusterId, Index};
use raft_kv_core::request::{Reply, Request};
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// How often a node that waits to be added asks the initial members for their cluster.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Why the directory of an empty node is replaced.
pub(super) const REASON: &str = "it has no log, and the other members were restored from a backup";

/// Whether `cluster` was restored at the addresses of `--cluster`.
fn is_restored(cluster: ClusterId, options: &NodeOptions) -> bool {
    let BootstrapMode::Cluster(addresses) = &options.mode else { return false };
    let unrestored = options.cluster_id(addresses);
    cluster != unrestored && cluster.has_same_addresses(unrestored)
}

/// The restored cluster that an empty node of cluster `own` should join, given the responses to
/// its startup probe. `None` if the peers belong to none, or to several.
pub(super) fn among_peers(
    own: ClusterId,
    options: &NodeOptions,
    responses: &[Result<(), Error>],
) -> Option<ClusterId> {
    let clusters = responses.iter().filter_map(|response| match response {
        Ok(()) => Some(own),
        Err(Error::ClusterMismatch { have, .. }) => Some(*have),
        Err(_) => None,
    });
    let mut restored = clusters.filter(|cluster| is_restored(*cluster, options));
    let first = restored.next()?;
    (first != own && restored.all(|other| other == first)).then_some(first)
}

/// No member dials a node that `--cluster` does not list until it is added, and that needs the
/// right cluster. Such a node therefore keeps asking, and treats each answer as a dial.
pub(super) async fn ask_members(
    settings: Arc<Settings>,
    view: Arc<ReplicaView>,
    transport: Arc<Transport>,
    addresses: Vec<String>,
) {
    while view.known_commit().0 == 0 {
        let clusters = cluster_ids(&addresses, &settings.tls.connect_options()).await;
        if let Some(other) = clusters.into_iter().find(|it| *it != settings.identity.cluster) {
            transport.cluster_of_peer.send_replace(other);
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Resolves when a member of a restored cluster dials this node while its log is empty. That
/// happens if the node started first. If the node is prepared to restore that very cluster, it
/// commits its order instead, which the client was about to do.
pub(super) async fn dialed_by(
    settings: &Settings,
    transport: &Transport,
    inbox: &Inbox,
    orders: &Orders,
) -> ClusterId {
    let options = &settings.options;
    let mut rejected = transport.cluster_of_peer.subscribe();
    while rejected.changed().await.is_ok() {
        let cluster = *rejected.borrow_and_update();
        if orders.commit(cluster) {
            break;
        } else if is_restored(cluster, options) && !is_restored(settings.identity.cluster, options)
        {
            match inbox.call(Caller::Node, Request::Status).await {
                Ok(Reply::Status(status)) if status.last_index == Index(0) => return cluster,
                Ok(_) => break,
                // The next dial asks again.
                Err(_) => {}
            }
        }
    }
    pending().await
}
