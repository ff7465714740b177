//! Bootstrap: decides at startup which cluster and incarnation this process runs as.
//!
//! | data directory | result |
//! |---|---|
//! | empty, and listed in `--cluster` | an initial member of that cluster |
//! | empty, and unlisted or with `--no-bootstrap` | a new incarnation that waits to be added |
//! | without a log, after `raft-kv init` | an initial member, even with `--no-bootstrap` |
//! | without a log, among restored members | a new incarnation that waits to be admitted |
//! | marked as [superseded], [replaced] or [diverged] | the start is refused |
//! | recorded with another name or cluster token | the start is refused |
//! | etcd's | [converted](etcd_directory) with etcd's flags, or else refused |
//! | intact, with `--force-new-cluster` | the only member of a [new cluster](force) |
//! | intact | the stored incarnation continues |
//! | corrupt or stale | its files are quarantined, and a new incarnation waits to be admitted |
//!
//! Nothing is written until all checks have passed, including a [probe](crate::transport::probe) of
//! the peers.

use crate::error::NodeError;
use crate::identity::{Identity, Origin, random};
use crate::node::standby::Standby;
use crate::node::{by_address, fencing, force, restored};
use crate::options::{BootstrapMode, InitialCluster, NodeOptions};
use crate::settings::Tls;
use crate::storage::startup::labels::Labels;
use crate::storage::startup::recovery::{self, Content, Inspected, Opened};
use crate::storage::startup::{diverged, etcd_directory, forced, replaced, superseded, wal_dir};
use crate::storage::transfer::replace;
use crate::transport::handshake::introduction;
use crate::transport::probe::{PROBE_TIMEOUT, probe_peers};
use futures_util::future::join_all;
use raft_kv_client::ConnectOptions;
use raft_kv_core::error::{ConfChangeError, Error};
use raft_kv_core::id::{ClusterId, Incarnation, NodeId, Process, StartId};
use raft_kv_core::link::Settings;
use raft_kv_core::raft::{Configuration, Member};
use raft_kv_core::wire::{Hello, VERSION, Welcome};
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::warn;

/// The timeout for each `--join` address when discovering the cluster.
pub(super) const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The delay before probing again if a peer reports that this node's id is in use. The previous
/// process may have been killed a moment ago.
const PROBE_RETRY_DELAY: Duration = Duration::from_millis(100);

/// The delay before probing again while the peers belong to another cluster.
const OTHER_CLUSTER_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The result of a successful bootstrap.
#[derive(Debug)]
pub(crate) struct Bootstrapped {
    /// The options, with the node's id [resolved](by_address::resolve).
    pub options: NodeOptions,
    /// The data directory and the recovered state.
    pub opened: Opened,
    /// Identifies this process in its hellos.
    pub start: StartId,
    /// The known members, other than this node.
    pub peers: Vec<(NodeId, String)>,
    /// The known addresses of the cluster.
    pub addresses: Vec<String>,
    /// A message for the operator if the directory was repaired or quarantined.
    pub warning: Option<String>,
}

/// Why a running node gives up its data directory and restarts as a new incarnation.
#[derive(Debug)]
pub(crate) struct DataLoss {
    /// A human-readable reason.
    pub reason: String,
    /// The restored cluster to join instead of the directory's own, if any.
    pub restored: Option<ClusterId>,
}

/// What is known about the cluster before the node starts.
struct KnownCluster {
    cluster: ClusterId,
    members: Vec<(NodeId, String)>,
    /// The addresses to print and to allow as origins.
    addresses: Vec<String>,
}

/// Checks the data directory against the flags and the peers, and opens it.
///
/// `data_loss` is the reason to quarantine a directory even though it looks intact. `is_marked` is
/// whether `raft-kv init` has permitted a bootstrap.
///
/// # Errors
/// The directory is unusable or belongs to another node or cluster, the node's id or address is in
/// use, or no `--join` address responds.
pub(super) async fn bootstrap(
    options: &NodeOptions,
    tls: &Tls,
    standby: &mut Standby<'_>,
    data_loss: Option<&DataLoss>,
    is_marked: bool,
) -> Result<Bootstrapped, NodeError> {
    let connect = &tls.connect_options();
    replace::settle(&options.data_dir)?;
    superseded::check(&options.data_dir)?;
    diverged::check(&options.data_dir)?;
    check_replaced(options, connect).await?;
    let mut is_forced = false;
    let wal_dir = options.wal_dir.clone();
    if let BootstrapMode::ByAddress(initial) = &options.mode
        && etcd_directory::needs_conversion(&options.data_dir)
    {
        let progress = standby.begin("converting the data of etcd")?;
        etcd_directory::convert(options, initial, &progress)?;
    }
    wal_dir.iter().try_for_each(|dir| wal_dir::follow(&options.data_dir, dir))?;
    if let BootstrapMode::ByAddress(initial) = &options.mode {
        is_forced = initial.is_forced;
        if is_forced && data_loss.is_none() {
            force::new_cluster(options, initial.is_address_given, connect, standby).await?;
        }
    }
    let inspected = recovery::inspect(&options.data_dir)?.with_wal_dir(wal_dir.clone());
    inspected.check_cluster_version(options.cluster_version_max)?;
    inspected.check_commands()?;
    let labels = Labels::new(&options.profile.name, options.cluster_token.as_deref());
    let labels = labels.check(&options.data_dir, &inspected)?;
    let is_by_address = matches!(options.mode, BootstrapMode::ByAddress(_));
    let options = &by_address::resolve(options, connect, &inspected).await?;
    let expected_cluster = match &options.mode {
        BootstrapMode::Cluster(addresses) => Some(cluster_at(options, addresses, &inspected)),
        BootstrapMode::Join(_) | BootstrapMode::ByAddress(_) => None,
    };
    inspected.check_owner(options.id, expected_cluster)?;
    let known = KnownCluster::discover(options, connect, &inspected).await?;
    inspected.check_owner(options.id, Some(known.cluster))?;
    check_join(options, tls, &inspected).await?;

    let mut peers = known.members;
    peers.retain(|(id, address)| *id != options.id && *address != options.address);
    let mut restored = data_loss.and_then(|loss| loss.restored);
    let mut data_loss = match &inspected.content {
        Content::Corrupt { reason, .. } => Some(reason.clone()),
        Content::Intact(_) => data_loss.map(|loss| loss.reason.clone()),
        Content::Empty => None,
    };
    // No other member could resync a node that has no address to join at.
    if let (Some(reason), BootstrapMode::Join(addresses)) = (&data_loss, &options.mode)
        && addresses.is_empty()
        && peers.is_empty()
    {
        return Err(inspected.sole_member_error(reason));
    }
    let random_start = random()? as u32;
    let deadline = Instant::now() + 2 * Settings::new(&options.timing).silence_timeout;
    let (identity, start) = loop {
        let cluster = restored.unwrap_or(known.cluster);
        let identity = identity(options, cluster, &inspected, data_loss.as_deref(), is_marked)?;
        let start = StartId::new(identity.starts, random_start);
        let peer =
            Some(introduction(&identity, start, &options.address, options.cluster_version_max));
        let hello = Hello { version: VERSION, cluster: Some(identity.cluster), peer };
        let responses = probe_peers(&hello, &peers, connect).await;
        if restored.is_none() && inspected.has_no_log() {
            restored = restored::among_peers(cluster, options, &responses);
            if restored.is_some() {
                data_loss = inspected.cluster().map(|_| restored::REASON.to_owned());
                continue;
            }
        }
        let is_welcome = responses.iter().any(Result::is_ok);
        let rejections: Vec<Error> = responses.into_iter().filter_map(Result::err).collect();
        if rejections.iter().any(|error| matches!(error, Error::ClusterMismatch { .. })) {
            let may_bootstrap = is_marked || !options.no_bootstrap;
            let others = &known.addresses;
            fencing::check_at_startup(options, tls, &inspected, &identity, may_bootstrap, others)
                .await?;
        }
        let is_stale = |error: &Error| matches!(error, Error::OlderCopy { .. });
        let is_taken = |error: &&Error| matches!(error, Error::NodeTaken { .. });
        // A peer of another version cannot tell us whether a cluster already exists.
        let is_foreign = |error: &&Error| {
            matches!(error, Error::ClusterMismatch { .. } | Error::VersionMismatch { .. })
        };
        let is_too_old = |error: &&Error| {
            matches!(error, Error::Refused { reason: ConfChangeError::TooOld { .. } })
        };
        if let Some(too_old) = rejections.iter().find(is_too_old) {
            return Err(NodeError::identity(too_old.to_string()));
        } else if data_loss.is_none() && rejections.iter().any(is_stale) {
            data_loss = Some(Process::OLDER_COPY.to_owned());
        } else if let Some(taken) = rejections.iter().find(is_taken) {
            if Instant::now() >= deadline {
                return Err(NodeError::identity(taken.to_string()));
            }
            sleep(PROBE_RETRY_DELAY).await;
        } else if let (Content::Empty, BootstrapMode::Cluster(_), Some(foreign)) =
            (&inspected.content, &options.mode, rejections.iter().find(is_foreign))
            // One welcome is enough: another cluster may have taken over a dead member's address.
            && !is_welcome
        {
            if !is_by_address || !matches!(foreign, Error::ClusterMismatch { .. }) {
                return Err(NodeError::identity(foreign.to_string()));
            }
            // As in etcd, a cluster can be rebuilt in place, one member at a time.
            warn!(
                "waiting until no member of another cluster answers at the addresses of \
                 --initial-cluster; to join that cluster instead, give its \
                 --initial-cluster-token and --initial-cluster-state=existing"
            );
            sleep(OTHER_CLUSTER_RETRY_DELAY).await;
        } else {
            if let (Content::Empty, Origin::Bootstrapped(_), Some(wal_dir), false) =
                (&inspected.content, &identity.origin, &wal_dir, is_welcome)
            {
                wal_dir::check_unused(&options.data_dir, wal_dir)?;
            }
            break (identity, start);
        }
    };
    let path = options.data_dir.display().to_string();
    let joining = restored.map(|cluster| {
        format!(
            "data directory {path} is empty, and the other members were restored from a backup; \
             joining cluster {cluster} without a vote until the node has caught up"
        )
    });
    let (opened, warning) = match data_loss {
        None => (inspected.open(identity)?, joining),
        Some(_) if joining.is_some() && inspected.has_no_log() => {
            (inspected.quarantine_and_open(identity)?, joining)
        }
        Some(reason) => {
            let warning = format!(
                "data directory {path} is unusable: {reason}; its files are quarantined as \
                 corrupt-*, and the node will catch up if the other members have a leader"
            );
            (inspected.quarantine_and_open(identity)?, Some(warning))
        }
    };
    forced::record(&opened.dir, is_forced)?;
    labels.record(&opened.dir);
    let warning = warning.or_else(|| opened.repair.clone());
    Ok(Bootstrapped {
        options: options.clone(),
        opened,
        start,
        peers,
        addresses: known.addresses,
        warning,
    })
}

/// Refuses a directory that is marked as replaced. A node without data was only kept from creating
/// a cluster, so it may still join one that is running.
async fn check_replaced(options: &NodeOptions, connect: &ConnectOptions) -> Result<(), NodeError> {
    let Err(refusal) = replaced::check(&options.data_dir) else { return Ok(()) };
    let inspected = recovery::inspect(&options.data_dir)?;
    if inspected.has_no_log()
        && let Ok(resolved) = by_address::resolve(options, connect, &inspected).await
        && matches!(resolved.mode, BootstrapMode::Join(_))
    {
        return replaced::clear(&options.data_dir);
    }
    Err(refusal)
}

/// Rejects a `--join` for another cluster, or the node would silently rejoin its old one.
async fn check_join(
    options: &NodeOptions,
    tls: &Tls,
    inspected: &Inspected,
) -> Result<(), NodeError> {
    let (Content::Intact(recovered), BootstrapMode::Join(addresses)) =
        (&inspected.content, &options.mode)
    else {
        return Ok(());
    };
    let identity = &recovered.identity;
    let responding = cluster_ids(addresses, &tls.connect_options()).await;
    if responding.is_empty() || responding.contains(&identity.cluster) {
        return Ok(());
    }
    fencing::check_at_startup(options, tls, inspected, identity, false, addresses).await?;
    // This node may be the first of its cluster to have been restored.
    let is_related = responding.iter().any(|other| other.has_same_addresses(identity.cluster));
    if is_related && !inspected.has_no_log() {
        return Ok(());
    }
    inspected.check_owner(options.id, responding.first().copied())
}

impl KnownCluster {
    /// Takes the members from the data directory if it is intact, and otherwise from the flags or
    /// from a `--join` address.
    async fn discover(
        options: &NodeOptions,
        connect: &ConnectOptions,
        inspected: &Inspected,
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
                cluster: cluster_at(options, addresses, inspected),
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

/// The cluster that `--cluster` names: the directory's, if that was bootstrapped or restored at
/// `addresses`, and otherwise a new one.
fn cluster_at(options: &NodeOptions, addresses: &[String], inspected: &Inspected) -> ClusterId {
    let new = options.cluster_id(addresses);
    inspected.cluster().filter(|own| own.has_same_addresses(new)).unwrap_or(new)
}

/// The cluster ids of the nodes at `addresses` that respond within the probe timeout.
pub(super) async fn cluster_ids(addresses: &[String], connect: &ConnectOptions) -> Vec<ClusterId> {
    let welcomes =
        addresses.iter().map(|address| raft_kv_client::welcome(address, connect, PROBE_TIMEOUT));
    join_all(welcomes).await.into_iter().flatten().map(|welcome| welcome.cluster).collect()
}

/// Fetches the cluster id and configuration from the first address that responds.
async fn fetch_configuration(
    addresses: &[String],
    connect: &ConnectOptions,
) -> Result<(ClusterId, Configuration), NodeError> {
    let mut reason = "no address is given".to_owned();
    let (mut mismatch, mut denial) = (None, None);
    for address in addresses {
        match raft_kv_client::status(address, connect, JOIN_TIMEOUT).await {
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

/// The identity to run as: the stored one with this start counted, or a new incarnation.
fn identity(
    options: &NodeOptions,
    cluster: ClusterId,
    inspected: &Inspected,
    data_loss: Option<&str>,
    is_marked: bool,
) -> Result<Identity, NodeError> {
    let is_listed = options.is_initial_member();
    let origin = match (&inspected.content, &options.mode, data_loss) {
        // The node joins a restored cluster, which it must not bootstrap again.
        (_, BootstrapMode::Cluster(addresses), _)
            if cluster != cluster_at(options, addresses, inspected) =>
        {
            Origin::Joined
        }
        (Content::Intact(recovered), BootstrapMode::Cluster(addresses), None)
            if is_marked
                && is_listed
                && recovered.identity.segment == 0
                && cluster == options.cluster_id(addresses) =>
        {
            let origin = Origin::Bootstrapped(addresses.clone());
            return Ok(Identity { origin, ..recovered.identity.clone().started() });
        }
        (Content::Intact(recovered), _, None) => return Ok(recovered.identity.clone().started()),
        (_, BootstrapMode::Cluster(addresses), Some(reason))
            if is_listed && addresses.len() == 1 =>
        {
            return Err(inspected.sole_member_error(reason));
        }
        (Content::Empty, BootstrapMode::Cluster(addresses), _)
            if is_listed && (is_marked || !options.no_bootstrap) =>
        {
            Origin::Bootstrapped(addresses.clone())
        }
        _ => Origin::Joined,
    };
    Ok(Identity {
        cluster,
        node: options.id,
        incarnation: Incarnation(random()?.max(1)),
        salt: random()? as u32,
        starts: 1,
        segment: 0,
        origin,
    })
}

fn members_of(configuration: &Configuration) -> Vec<(NodeId, String)> {
    configuration.members.values().map(|member| (member.id, member.address.clone())).collect()
}

fn addresses_of(members: &[(NodeId, String)]) -> Vec<String> {
    members.iter().map(|(_, address)| address.clone()).collect()
}
