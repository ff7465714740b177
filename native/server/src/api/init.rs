//! The node's half of `raft-cli init`.

use crate::api::Api;
use crate::api::auth::Remote;
use crate::settings::Settings;
use crate::transport::announce::exchange;
use crate::transport::probe::PROBE_TIMEOUT;
use futures_util::future::{join_all, try_join_all};
use raft_kv_disk::startup::permission::{self, restore_first, salvage_first};
use raft_kv_protocol::api::ROOT;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, NodeId};
use tokio::task::spawn_blocking;
use tracing::info;

/// Checks that a client may create a cluster, with the `command` init or restore.
///
/// An empty node knows no users, and cannot tell whether its cluster has authentication on. Only a
/// certificate can therefore prove that the client is root.
///
/// # Errors
/// [`Error::Denied`].
pub(super) fn authorize(remote: &Remote, command: &str) -> Result<(), Error> {
    let reason = format!(
        "creating a cluster needs TLS and the client certificate of root; give --certs-dir, or run \
         raft-kv {command} on each node's machine"
    );
    let is_root = remote.certificate_user.as_ref().is_some_and(|(name, _)| &**name == ROOT);
    is_root.then_some(()).ok_or(Error::Denied { reason })
}

/// Checks that the client knows of the node's archive and of its quarantined data, if it has any.
///
/// # Errors
/// [`Error::Invalid`].
pub(super) fn check_archive(settings: &Settings, ignores_archive: bool) -> Result<(), Error> {
    match &settings.options.archive {
        Some(url) if !ignores_archive => Err(Error::Invalid { reason: restore_first(url) }),
        _ if settings.has_quarantined_data && !ignores_archive => {
            Err(Error::Invalid { reason: salvage_first(&settings.options.data_dir) })
        }
        _ => Ok(()),
    }
}

/// Marks the data directory as `raft-kv init` does, if the node waits for a cluster.
///
/// # Errors
/// A clause that says why not. A majority of the initial members must respond, and none may have
/// data. With `--no-bootstrap` all must respond, because `init` is then routine, and the client may
/// have left out by mistake the one that has the cluster's data.
pub(super) async fn permit(api: &Api, is_empty_wanted: bool) -> Result<(), String> {
    let settings = &api.settings;
    if !settings.awaits_init {
        return Ok(());
    }
    let dir = settings.options.data_dir.clone();
    let options = &settings.tls.connect_options();
    let checks = settings.startup_members.clone().into_iter().map(|(id, address)| async move {
        match raft_kv_client::status(&address, options, PROBE_TIMEOUT).await {
            Ok((_, status)) if status.last_index == Index(0) => Ok(None),
            Ok(_) => Err(format!("node {id} at {address} has data")),
            Err(error) => {
                Ok(Some(format!("node {id} at {address} is silent ({})", error.reason())))
            }
        }
    });
    let silent: Vec<String> = try_join_all(checks).await?.into_iter().flatten().collect();
    let tolerated =
        if settings.options.no_bootstrap { 0 } else { settings.startup_members.len() / 2 };
    if silent.len() > tolerated {
        return Err(silent.join(" and "));
    }
    // The client asks all nodes at once, so another's refusal would come too late for this one.
    if !is_empty_wanted && let Some(id) = member_with_quarantined_data(api).await {
        return Err(format!("node {id} has corrupt-* files"));
    }
    // The node may restart as soon as the marker exists, which ends this task.
    info!(target: "audit", user = ?ROOT, "audit: permit a bootstrap");
    match spawn_blocking(move || permission::create(&dir, true)).await {
        Ok(Err(error)) => Err(error.message),
        _ => Ok(()),
    }
}

async fn member_with_quarantined_data(api: &Api) -> Option<NodeId> {
    let own = api.transport.life.announcement(&api.inbox.standing().await?);
    let members = api.settings.startup_members.iter();
    let calls = members.map(|(_, address)| exchange(address, &api.settings.tls, &own));
    let mut others = join_all(calls).await.into_iter().flatten().map(|it| it.announcement);
    others.find(|other| other.has_quarantined_data).map(|other| other.node)
}
