//! [`BootstrapMode::ByAddress`]: a node that is given no id, as in etcd.
//!
//! | data directory | cluster | id |
//! |---|---|---|
//! | intact, with a log | any | the directory's; the initial cluster is ignored |
//! | without a log | new | the position of the node's address, unless it was added again |
//! | without a log | existing | that of the member at the node's address |
//! | corrupt | any | the same |

use super::discovery::JOIN_TIMEOUT;
use crate::inbox::Inbox;
use crate::options::{BootstrapMode, InitialCluster, NodeOptions};
use crate::settings::Settings;
use crate::transport::probe::same_endpoint;
use crate::view::ReplicaView;
use futures_util::future::join_all;
use raft_kv_client::ConnectOptions;
use raft_kv_consensus::Member;
use raft_kv_disk::error::NodeError;
use raft_kv_disk::startup::recovery::{Content, Inspected};
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::id::{ClusterId, NodeId};
use raft_kv_protocol::request::{Reply, Request, Status};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::info;

/// How often a node without a leader asks whether it is still a member.
const REMOVAL_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often a starting node checks whether it is ready.
const READINESS_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The equivalent options with an id, and with one of the other modes.
///
/// # Errors
/// The node needs a running cluster that lists its address, and finds none.
pub(super) async fn resolve(
    options: &NodeOptions,
    connect: &ConnectOptions,
    inspected: &Inspected,
    data_at: &BTreeSet<String>,
) -> Result<NodeOptions, NodeError> {
    let BootstrapMode::ByAddress(InitialCluster { addresses, is_new, is_address_given, .. }) =
        &options.mode
    else {
        return Ok(options.clone());
    };
    let given = &options.address;
    // As in etcd, the list may have a name where the node advertises its address, or the reverse.
    let alias =
        if addresses.contains(given) { None } else { same_endpoint(given, addresses).await };
    let own = alias.unwrap_or(given);
    let others = addresses.iter().chain(data_at.iter().filter(|it| !addresses.contains(it)));
    let others = Vec::from_iter(others.filter(|address| *address != own));
    let mut address = own.clone();
    let (id, mode) = match &inspected.content {
        Content::Intact(recovered) if !inspected.has_no_log() => {
            let id = recovered.identity.node;
            let stored = recovered.configuration().and_then(|it| it.members.get(&id));
            let stored = stored.map(|member| &member.address);
            address = stored.filter(|it| !is_address_given || *it == own).unwrap_or(given).clone();
            (id, BootstrapMode::Join(Vec::new()))
        }
        Content::Corrupt { reason, .. } if others.is_empty() => {
            return Err(inspected.sole_member_error(reason));
        }
        Content::Empty | Content::Intact(_) if *is_new => {
            let position = (1..).zip(addresses).find(|(_, address)| *address == own);
            let (id, _) = position.ok_or_else(|| {
                NodeError::options(format!(
                    "--initial-cluster has no member at {own}; add it, or correct \
                     --initial-advertise-peer-urls"
                ))
            })?;
            let initial = (NodeId(id), BootstrapMode::Cluster(addresses.clone()));
            find_later_member(options, NodeId(id), own, addresses, connect).await.unwrap_or(initial)
        }
        _ => {
            let found = find_member([given, own], &others, connect).await;
            let (member, mode) = found.map_err(|mut error| {
                if let Content::Corrupt { reason, .. } = &inspected.content {
                    let dir = options.data_dir.display();
                    error.message = format!(
                        "data directory {dir} is corrupt ({reason}), and {}",
                        error.message
                    );
                }
                error
            })?;
            address = member.address;
            (member.id, mode)
        }
    };
    if inspected.has_no_log() && inspected.check_owner(id, None).is_err() {
        return Err(NodeError::identity(format!(
            "data directory {} is left from a start as another member, and has no data; empty it",
            options.data_dir.display()
        )));
    }
    Ok(NodeOptions { id, mode, address, ..options.clone() })
}

/// Finds the member at `own` if it is not the initial member `id` of a cluster at `addresses`,
/// because it was added later. Templates often leave `--initial-cluster-state=new` in place.
///
/// The cluster must have been created with this node's token, by some of `addresses`. An operator
/// who rebuilds a cluster with another token does not want the old one.
async fn find_later_member(
    options: &NodeOptions,
    id: NodeId,
    own: &str,
    addresses: &[String],
    connect: &ConnectOptions,
) -> Option<(NodeId, BootstrapMode)> {
    let was_founded_by = |cluster: ClusterId, subset: u32| {
        let chosen = (0..).zip(addresses).filter(|(bit, _)| subset >> bit & 1 == 1);
        let initial: Vec<String> = chosen.map(|(_, address)| address.clone()).collect();
        options.cluster_id(&initial).has_same_addresses(cluster)
    };
    let everyone = (1 << addresses.len()) - 1;
    let responses = addresses.iter().filter(|at| *at != own).map(async |at| {
        let (welcome, status) = raft_kv_client::status(at, connect, JOIN_TIMEOUT).await.ok()?;
        let is_related = (1..=everyone).rev().any(|it| was_founded_by(welcome.cluster, it));
        (is_related && status.commit_index.0 > 0).then_some((at, welcome.cluster, status))
    });
    let responses = join_all(responses).await.into_iter().flatten();
    let (at, cluster, status) = responses.max_by_key(|(.., it)| authority(it))?;
    let member = status.configuration.member_at(own)?;
    let is_initial = member.id == id && was_founded_by(cluster, everyone);
    (!is_initial).then(|| (member.id, BootstrapMode::Join(vec![at.clone()])))
}

/// Orders the answers of several nodes. One without a leader may be left over from the cluster that
/// a restore has replaced, and its indexes then say nothing.
fn authority(status: &Status) -> impl Ord + use<> {
    (status.leader.is_some(), status.hold().is_none(), status.commit_index, status.last_index)
}

/// Asks the `others` for the member at either address. The most recent configuration decides.
async fn find_member(
    [own, alias]: [&str; 2],
    others: &[&String],
    connect: &ConnectOptions,
) -> Result<(Member, BootstrapMode), NodeError> {
    let responses =
        join_all(others.iter().map(|at| raft_kv_client::status(at, connect, JOIN_TIMEOUT))).await;
    let statuses = others.iter().zip(&responses);
    let statuses = statuses.filter_map(|(at, response)| Some((*at, &response.as_ref().ok()?.1)));
    let Some((at, status)) = statuses.max_by_key(|(_, it)| authority(it)) else {
        let failure = responses.iter().find_map(|response| response.as_ref().err());
        return Err(NodeError::other(format!(
            "no other member of --initial-cluster answers ({}); start one, or check the list",
            failure.map_or("it lists none".to_owned(), ToString::to_string)
        )));
    };
    let member = [own, alias].into_iter().find_map(|it| status.configuration.member_at(it));
    let member = member.ok_or_else(|| {
        NodeError::identity(format!(
            "the cluster has no member at {own}; run etcdctl member add first, or correct \
             --initial-advertise-peer-urls"
        ))
    })?;
    Ok((member.clone(), BootstrapMode::Join(vec![at.clone()])))
}

/// Logs etcd's line for which launchers wait, once the node has a leader and has caught up.
pub(super) async fn announce_readiness(view: Arc<ReplicaView>) {
    while view.leader().is_none() || view.is_starting() || view.is_unavailable() {
        sleep(READINESS_POLL_INTERVAL).await;
    }
    info!("ready to serve client requests");
}

/// Resolves once the cluster has removed this node. Its id is never used again, so it must stop.
pub(super) async fn removed(settings: &Settings, view: &ReplicaView, inbox: &Inbox) {
    loop {
        sleep(REMOVAL_POLL_INTERVAL).await;
        if view.leader().is_some() {
            continue;
        }
        let Ok(Reply::Status(own)) = inbox.call(Caller::Node, Request::Status).await else {
            continue;
        };
        let members = own.configuration.members.values().map(|member| &member.address);
        let addresses: BTreeSet<&String> = members.chain(&settings.startup_addresses).collect();
        let connect = settings.tls.connect_options();
        let others = addresses.into_iter().filter(|address| **address != settings.options.address);
        let responses =
            join_all(others.map(|at| raft_kv_client::status(at, &connect, JOIN_TIMEOUT)));
        let mut responses = responses.await.into_iter().flatten();
        if responses
            .any(|(it, of)| it.cluster == settings.identity.cluster && has_removed(&of, &own))
        {
            return;
        }
    }
}

/// Whether the committed configuration of `other` has dropped the node of `own`.
fn has_removed(other: &Status, own: &Status) -> bool {
    other.hold().is_none()
        && other.configuration_index <= other.commit_index
        && other.commit_index >= own.commit_index
        && other.configuration.highest_id >= own.node
        && !other.configuration.members.contains_key(&own.node)
}
