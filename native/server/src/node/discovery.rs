//! Finds the cluster and the members that a starting node expects, and checks them against its
//! flags.

use crate::options::{BootstrapMode, InitialCluster, NodeOptions};
use crate::transport::probe::PROBE_TIMEOUT;
use futures_util::future::join_all;
use raft_kv_client::ConnectOptions;
use raft_kv_consensus::{Configuration, Member};
use raft_kv_disk::error::NodeError;
use raft_kv_disk::startup::recovery::{Content, Inspected};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId};
use raft_kv_protocol::wire::Welcome;
use raft_kv_replica::lifecycle::Record;
use std::time::Duration;

/// The timeout for each `--join` address when discovering the cluster.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// What is known about the cluster before the node starts.
pub(super) struct KnownCluster {
    pub cluster: ClusterId,
    pub members: Vec<(NodeId, String)>,
    /// The addresses to print and to allow as origins.
    pub addresses: Vec<String>,
}

/// Rejects a `--join` for another cluster, or the node would silently rejoin its old one.
pub(super) async fn check_join(
    options: &NodeOptions,
    connect: &ConnectOptions,
    inspected: &Inspected,
    record: &Record,
) -> Result<(), NodeError> {
    let (Content::Intact(recovered), BootstrapMode::Join(addresses)) =
        (&inspected.content, &options.mode)
    else {
        return Ok(());
    };
    let identity = &recovered.identity;
    let responding = cluster_ids(addresses, connect).await;
    if responding.is_empty() || responding.contains(&identity.cluster) {
        return Ok(());
    }
    // This node may be the first of its cluster to have been restored.
    let is_related = responding.iter().any(|other| other.has_same_addresses(identity.cluster));
    if (is_related && !inspected.has_no_log()) || !record.data_at.is_empty() {
        return Ok(());
    }
    inspected.check_owner(options.id, responding.first().copied())
}

impl KnownCluster {
    /// Takes the members from the data directory if it is intact, and otherwise from the flags or
    /// from a `--join` address. `listed` is the [cluster that `--cluster` names](cluster_at).
    pub(super) async fn discover(
        options: &NodeOptions,
        connect: &ConnectOptions,
        inspected: &Inspected,
        listed: Option<ClusterId>,
    ) -> Result<Self, NodeError> {
        if let Content::Intact(recovered) = &inspected.content {
            let cluster = recovered.identity.cluster;
            let configuration = recovered.configuration().filter(|last| !last.members.is_empty());
            let members: Vec<(NodeId, String)> = match (configuration, &options.mode) {
                (Some(configuration), _) => members_of(configuration),
                // The identity of a node that waits to be admitted names no members.
                (None, BootstrapMode::Cluster(addresses)) => {
                    (1..).map(NodeId).zip(addresses.iter().cloned()).collect()
                }
                (None, _) => recovered
                    .identity
                    .initial_members()
                    .map(|(id, address)| (id, address.to_owned()))
                    .collect(),
            };
            let mut addresses = addresses_of(&members);
            if addresses.is_empty()
                && let BootstrapMode::Join(join) = &options.mode
            {
                addresses.clone_from(join);
            }
            return Ok(Self { cluster, members, addresses });
        }
        match &options.mode {
            BootstrapMode::Cluster(addresses) => Ok(Self {
                cluster: listed.expect("the options have a list"),
                members: (1..).map(NodeId).zip(addresses.iter().cloned()).collect(),
                addresses: addresses.clone(),
            }),
            BootstrapMode::Join(addresses)
            | BootstrapMode::ByAddress(InitialCluster { addresses, .. }) => {
                let (cluster, configuration) = fetch_configuration(addresses, connect).await?;
                check_id_and_address(options, &configuration)?;
                let members = members_of(&configuration);
                let mut addresses = addresses_of(&members);
                addresses.retain(|address| *address != options.address);
                Ok(Self { cluster, members, addresses })
            }
        }
    }
}

/// The cluster that `--cluster` names: the directory's, if `addresses` are those of its initial or
/// of its present members, and otherwise a new one.
pub(super) async fn cluster_at(
    options: &NodeOptions,
    addresses: &[String],
    connect: &ConnectOptions,
    (inspected, record): (&Inspected, &Record),
) -> ClusterId {
    let new = options.cluster_id(addresses);
    let Some(own) = inspected.cluster() else { return new };
    let configuration = match &inspected.content {
        Content::Intact(recovered) => recovered.configuration(),
        Content::Empty | Content::Corrupt { .. } => None,
    };
    let stored = configuration.and_then(|it| it.members.get(&options.id));
    if own.has_same_addresses(new) {
        return own;
    } else if stored.is_some_and(|member| member.address != options.address) {
        return new;
    }
    // The list may be newer than the log, or the log than the list.
    let is_mostly_listed = configuration.is_some_and(|configuration| {
        let shared = addresses.iter().filter(|it| configuration.member_at(it).is_some()).count();
        2 * shared > addresses.len().max(configuration.members.len())
    });
    let is_listed = is_mostly_listed
        || addresses.iter().any(|address| record.data_at.contains(address))
        || cluster_ids(addresses, connect).await.contains(&own);
    if is_listed { own } else { new }
}

/// The cluster ids of the nodes at `addresses` that respond in time, unless a hold has stopped
/// them.
async fn cluster_ids(addresses: &[String], connect: &ConnectOptions) -> Vec<ClusterId> {
    let welcomes =
        addresses.iter().map(|address| raft_kv_client::welcome(address, connect, PROBE_TIMEOUT));
    let welcomes = join_all(welcomes).await.into_iter().flatten();
    let serving = welcomes.filter(|welcome| welcome.incarnation != Incarnation::UNKNOWN);
    serving.map(|welcome| welcome.cluster).collect()
}

/// Fetches the cluster id and configuration from the first address that responds.
async fn fetch_configuration(
    addresses: &[String],
    connect: &ConnectOptions,
) -> Result<(ClusterId, Configuration), NodeError> {
    let mut reason = "no address is given".to_owned();
    let held = |address: &str| format!("the node at {address} is held");
    let (mut mismatch, mut denial) = (None, None);
    for address in addresses {
        match raft_kv_client::status(address, connect, JOIN_TIMEOUT).await {
            Ok((Welcome { incarnation: Incarnation::UNKNOWN, .. }, _)) => reason = held(address),
            Ok((welcome, status)) => return Ok((welcome.cluster, status.configuration)),
            Err(raft_kv_client::ClientError::Unreachable { reason: cause, .. }) => reason = cause,
            Err(raft_kv_client::ClientError::Api(error @ Error::VersionMismatch { .. })) => {
                mismatch = Some(error);
            }
            Err(raft_kv_client::ClientError::Api(error @ Error::Denied { .. })) => {
                denial = Some(format!("cannot join at {address}: {error}"));
            }
            // Without TLS, a node cannot prove that it is one. It learns the other members from
            // the leader that admits it.
            Err(raft_kv_client::ClientError::Api(Error::Auth { .. })) => {
                match raft_kv_client::welcome(address, connect, JOIN_TIMEOUT).await {
                    Ok(Welcome { incarnation: Incarnation::UNKNOWN, .. }) => reason = held(address),
                    Ok(Welcome { cluster, node: id, incarnation, .. }) => {
                        let member = Member { id, address: address.clone(), incarnation };
                        let mut configuration = Configuration::default();
                        configuration.members.insert(id, member);
                        return Ok((cluster, configuration));
                    }
                    Err(error) => reason = error.to_string(),
                }
            }
            Err(error) => reason = error.to_string(),
        }
    }
    if let Some(error) = mismatch {
        return Err(NodeError::identity(error.to_string()));
    }
    if let Some(denial) = denial {
        return Err(NodeError::other(denial));
    }
    Err(NodeError::other(format!(
        "no node answers at --join {} ({reason}); start one of them or check the addresses",
        addresses.join(",")
    )))
}

/// Rejects a node id or an address that belongs to another member.
fn check_id_and_address(
    options: &NodeOptions,
    configuration: &Configuration,
) -> Result<(), NodeError> {
    let NodeOptions { id, address, .. } = options;
    for member in configuration.members.values() {
        if member.id == *id && member.address != *address {
            return Err(NodeError::identity(format!(
                "node {id} of this cluster is at {}; choose another --id, or listen there",
                member.address
            )));
        }
        if member.id != *id && member.address == *address {
            return Err(NodeError::identity(format!(
                "{address} is the address of node {} of this cluster; choose another --listen",
                member.id
            )));
        }
    }
    Ok(())
}

fn members_of(configuration: &Configuration) -> Vec<(NodeId, String)> {
    configuration.members.values().map(|member| (member.id, member.address.clone())).collect()
}

fn addresses_of(members: &[(NodeId, String)]) -> Vec<String> {
    members.iter().map(|(_, address)| address.clone()).collect()
}
