//! The node's half of `raft-cli recover`.

use crate::api::Api;
use crate::api::auth::Remote;
use crate::inbox::Inbound;
use raft_kv_disk::transfer::backup::StateClone;
use raft_kv_protocol::api::{Caller, ROOT};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Incarnation;
use raft_kv_protocol::recovery::{Order, Report, Step};
use tokio::sync::oneshot;
use tokio::task::spawn_blocking;
use tracing::info;

/// Checks that `caller` may take this `step`. The node judges by its own copy of the users, because
/// it may have no quorum.
///
/// # Errors
/// [`Error::Auth`], [`Error::Denied`], or [`Error::Incomplete`] while the node loads its data.
pub(super) async fn authorize(
    api: &Api,
    remote: &Remote,
    caller: &Caller,
    step: &Step,
) -> Result<(), Error> {
    let standing = api.inbox.standing().await.filter(|standing| !standing.is_loading);
    let has_data = standing.ok_or(Error::Incomplete)?.has_data;
    if api.view.knows_users() {
        return api.auth.require_root(caller).await;
    }
    // The node is empty or half resynced, and cannot tell whether authentication is on.
    let is_open = match step {
        Step::Backup | Step::Order(_, Order::Survive { .. }) => false,
        // An empty node has nothing to lose, and follows only a cluster whose nodes are its peers.
        Step::Report | Step::Order(_, Order::Follow(_)) if !has_data => true,
        // Without TLS, nobody can prove anything to it, and anybody could pose as its leader.
        Step::Report | Step::Order(..) => api.settings.tls.clients.is_none(),
    };
    let is_root = |caller: &Caller| caller.name().is_some_and(|name| &**name == ROOT);
    // A log-in that the node could not check has replaced the user of the certificate.
    if is_open || is_root(caller) || is_root(&remote.caller()) {
        return Ok(());
    }
    let reason = "this node knows no users yet; give root's client certificate, or run the command \
                  on its machine with --data-dir";
    Err(Error::Denied { reason: reason.to_owned() })
}

/// What the node reports.
///
/// # Errors
/// A clause that says why it cannot.
pub(super) async fn report(api: &Api) -> Result<Box<Report>, String> {
    let standing = api.inbox.standing().await.ok_or("it is restarting")?;
    let mut report =
        api.transport.life.lock().describe(&standing, api.settings.identity.incarnation);
    if standing.has_data && !standing.has_leader {
        report.last_write = whole_state(api).await?.snapshot.store.last_write();
    }
    report.failure.clone_from(&api.settings.failure);
    Ok(Box::new(report))
}

/// Passes on the order that `caller` has given to this `incarnation`, and returns the report from
/// before it.
///
/// # Errors
/// A clause that says why the node declines.
pub(super) async fn order(
    api: &Api,
    caller: &Caller,
    incarnation: Incarnation,
    order: Order,
) -> Result<Box<Report>, String> {
    if incarnation != api.settings.identity.incarnation {
        return Err("it has got another data directory meanwhile".to_owned());
    }
    info!(target: "audit", user = ?caller.name(), ?order, "audit: recover");
    let before = report(api).await?;
    api.transport.life.order(order).await.map(|()| before)
}

/// The node's state with its whole log applied. A node learns of a commit after the client does, so
/// the end of its log may have been acknowledged.
///
/// # Errors
/// A clause that says why there is none.
pub(super) async fn whole_state(api: &Api) -> Result<StateClone, String> {
    let (reply, clone) = oneshot::channel();
    api.inbox.send(Inbound::CloneState { reply, wants_tail: true }).await;
    let clone = clone.await.map_err(|_| "it is loading its data")?;
    let applied = spawn_blocking(|| clone.apply_tail()).await.map_err(|_| "it is restarting")?;
    applied.map_err(|error| format!("it cannot apply its log: {error}"))
}
