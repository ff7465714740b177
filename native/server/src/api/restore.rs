//! The node's half of `raft-cli restore`.
//!
//! The client has every node check the plan, uploads a backup file, has every node prepare, and
//! only then commits. No node therefore has to judge peers that have already begun to restore. The
//! node executes the order between two incarnations, when nothing else uses its data directory.

use crate::api::Api;
use crate::options::BootstrapMode;
use crate::transport::announce::exchange;
use futures_util::future::join_all;
use raft_kv_disk::transfer::upload;
use raft_kv_protocol::announcement::{Announcement, Intent};
use raft_kv_protocol::api::{Caller, ROOT};
use raft_kv_protocol::id::{ClusterId, Incarnation, Index};
use raft_kv_protocol::request::{Reply, Request, Status};
use raft_kv_protocol::wire::{RestoreOrder, RestorePlan, RestoreRefusal, RestoreStep};
use std::collections::BTreeSet;
use tokio::sync::{SetOnce, watch};
use tokio::task::spawn_blocking;
use tracing::info;

/// Maximum number of addresses in a plan. It exceeds the size of any two clusters.
const ADDRESSES_MAX: usize = 128;

/// How far a restore has come at this incarnation.
#[derive(Debug, Default)]
pub(crate) struct Orders {
    prepared: watch::Sender<Option<RestoreOrder>>,
    /// Set once this incarnation must stop, so that the restored one can start.
    pub(crate) committed: SetOnce<RestoreOrder>,
}

impl Orders {
    /// Commits the prepared order if it creates `cluster`.
    pub(crate) fn commit(&self, cluster: ClusterId) {
        if self.prepared_for(cluster).is_some_and(|order| self.committed.set(order).is_ok()) {
            info!(target: "audit", user = ?ROOT, "audit: restore");
        }
    }

    fn prepared_for(&self, cluster: ClusterId) -> Option<RestoreOrder> {
        self.prepared.borrow().clone().filter(|order| order.plan.cluster == cluster)
    }
}

/// Takes a step of a restore. The caller must be [authorized](super::init::authorize). A commit
/// closes all connections, so the caller [makes](Orders::commit) it once it has responded.
///
/// # Errors
/// Why the node declines.
pub(super) async fn step(api: &Api, step: RestoreStep) -> Result<(), RestoreRefusal> {
    let status = waiting_status(api).await?;
    let dir = api.settings.options.data_dir.clone();
    let node = status.node;
    let discarded =
        || RestoreRefusal::NotYet(format!("node {node} lacks the backup, and its log says why"));
    match step {
        RestoreStep::Check(plan) => {
            check(api, &status, &plan).await?;
            let checked =
                spawn_blocking(move || upload::check_space(&dir, plan.needed_bytes)).await;
            let refusal = |reason| RestoreRefusal::Impossible(format!("on node {node}, {reason}"));
            checked.unwrap_or(Ok(())).map_err(refusal)
        }
        RestoreStep::Upload { offset, data } => {
            let written = spawn_blocking(move || upload::write(&dir, offset, &data)).await;
            written.unwrap_or_else(|error| Err(error.into())).map_err(|error| {
                RestoreRefusal::NotYet(format!("node {node} cannot store the backup ({error})"))
            })
        }
        RestoreStep::Prepare(_) if !upload::exists(&dir) => Err(discarded()),
        RestoreStep::Prepare(order) => {
            api.restore_orders.prepared.send_replace(None);
            check(api, &status, &order.plan).await?;
            api.restore_orders.prepared.send_replace(Some(*order));
            Ok(())
        }
        RestoreStep::Commit(cluster) => {
            api.restore_orders.prepared_for(cluster).map(drop).ok_or_else(discarded)
        }
    }
}

/// The status of a node that is empty, and neither creates a cluster nor is being resynced.
async fn waiting_status(api: &Api) -> Result<Box<Status>, RestoreRefusal> {
    let node = api.settings.options.id;
    let Ok(Reply::Status(status)) = api.inbox.call(Caller::Node, Request::Status).await else {
        return Err(RestoreRefusal::NotYet(format!("node {node} is restarting")));
    };
    if status.last_index > Index(0) || status.leader.is_some() {
        // The client sees for itself whether that cluster is the one that it restores.
        Err(RestoreRefusal::NotYet(format!("node {node} has found a cluster")))
    } else if !status.configuration.members.is_empty() {
        Err(RestoreRefusal::Impossible(format!(
            "node {node} is about to create an empty cluster; start all nodes with --no-bootstrap \
             or --archive and with empty data directories, or use raft-kv restore"
        )))
    } else {
        Ok(status)
    }
}

/// Checks that the plan fits this node's settings, and that it discards no node's data.
async fn check(api: &Api, status: &Status, plan: &RestorePlan) -> Result<(), RestoreRefusal> {
    let options = &api.settings.options;
    let node = options.id;
    let is_listed =
        plan.members.iter().any(|member| member.id == node && member.address == options.address);
    if !is_listed
        || !plan.cluster.has_same_addresses(api.settings.identity.cluster)
        || plan.members.len() + plan.source_members.len() > ADDRESSES_MAX
    {
        return Err(RestoreRefusal::Impossible(format!(
            "node {node} was set up for another cluster than the other nodes; check --cluster, and \
             the nodes' settings"
        )));
    }
    let initial_members = match &options.mode {
        BootstrapMode::Cluster(addresses) => addresses.as_slice(),
        BootstrapMode::Join(_) | BootstrapMode::ByAddress(_) => &[],
    };
    check_other_nodes(api, status, plan, initial_members).await?;
    // The client may have left out the member that has the data, which is down at the moment.
    let is_own_backup = plan.source.has_same_addresses(plan.cluster);
    let has_left = |address: &String| is_own_backup && !plan.source_members.contains(address);
    let is_forgotten = |address: &&String| {
        !is_planned(plan, address) && !has_left(address) && !plan.abandoned.contains(address)
    };
    initial_members.iter().find(is_forgotten).map_or(Ok(()), |address| {
        Err(RestoreRefusal::Impossible(format!(
            "the initial member at {address} is not among the nodes to restore, and may have newer \
             data; start it and add it to --cluster, or, if it has been replaced or is gone for \
             good, add --without {address}"
        )))
    })
}

/// Asks every node that may have the cluster's data: the initial members, those of the backup, and
/// any node that has made contact, such as a member that joined later.
async fn check_other_nodes(
    api: &Api,
    status: &Status,
    plan: &RestorePlan,
    initial_members: &[String],
) -> Result<(), RestoreRefusal> {
    let life = &api.transport.life;
    let mut addresses = BTreeSet::from_iter(life.lock().fence.contacts().cloned());
    addresses.extend(plan.members.iter().map(|member| member.address.clone()));
    addresses.extend(initial_members.iter().chain(&plan.source_members).cloned());
    addresses.remove(&api.settings.options.address);
    let restarting = || RestoreRefusal::NotYet(format!("node {} is restarting", status.node));
    let own = life.announcement(&api.inbox.standing().await.ok_or_else(restarting)?);
    let exchanges = addresses.iter().map(|address| exchange(address, &api.settings.tls, &own));
    let responses = join_all(exchanges).await;

    let mut survivors = Vec::new();
    let mut with_leader = Vec::new();
    let mut obstacle = None;
    for (address, response) in addresses.iter().zip(responses) {
        match response.map(|response| response.announcement) {
            None if is_planned(plan, address) => {
                obstacle = Some(format!("node {} cannot reach {address}", own.node));
            }
            // An interrupted run has restored it, and nothing has happened there since.
            Some(other)
                if other.cluster == plan.cluster
                    && other.incarnation == Incarnation::UNKNOWN
                    && is_planned(plan, address) => {}
            Some(other) if other.cluster == plan.cluster && other.has_leader => {
                obstacle = Some("the restored cluster is resyncing a node".to_owned());
            }
            Some(other) if other.has_leader && is_replaced(plan, &other) => {
                with_leader.push(format!("node {} at {}", other.node, address.escape_debug()));
            }
            Some(other) if other.has_data && is_affected(plan, address, &other) => {
                survivors.push((other.node, other.address));
            }
            _ => {}
        }
    }
    if !with_leader.is_empty() {
        return Err(RestoreRefusal::Impossible(format!(
            "the source still has a leader, according to {}, so nothing was changed; a cluster \
             with a leader needs no restore, because it resyncs its empty members; to replace it \
             all the same, stop all its nodes first; for a drill, use --copy",
            with_leader.join(" and ")
        )));
    }
    if !survivors.is_empty() {
        return Err(RestoreRefusal::HasData(survivors));
    }
    obstacle.map_or(Ok(()), |reason| Err(RestoreRefusal::NotYet(reason)))
}

/// Whether the new cluster is meant to replace that of `other`.
fn is_replaced(plan: &RestorePlan, other: &Announcement) -> bool {
    plan.intent == Intent::Replacement && other.cluster == plan.source
}

/// Whether the new cluster would take the place of the node at `address`. A cluster that lists a
/// node of a copy may go on, unless the copy's nodes were set up as its members.
fn is_affected(plan: &RestorePlan, address: &str, other: &Announcement) -> bool {
    let expects_planned_node = other.members.iter().any(|member| is_planned(plan, member));
    let is_bystander =
        plan.intent == Intent::Copy && !other.cluster.has_same_addresses(plan.cluster);
    is_planned(plan, address) || is_replaced(plan, other) || (expects_planned_node && !is_bystander)
}

fn is_planned(plan: &RestorePlan, address: &str) -> bool {
    plan.members.iter().any(|member| member.address == address)
}
