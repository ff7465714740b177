//! Connections between nodes.
//!
//! [`raft_kv_core::link`] makes all decisions about them, and the simulator runs that code. This
//! module supplies the I/O:
//!
//! - [`links`] executes those decisions, and moves the frames.
//! - [`dial`] opens a connection, at an address from the [`resolver`].
//! - [`accept`] takes one over, once [`authenticate`] has checked its certificate.
//! - [`handshake`] starts every connection, and [`probe`] contacts the peers before startup.

pub(crate) mod accept;
pub(crate) mod authenticate;
pub(crate) mod dial;
pub(crate) mod handshake;
pub(crate) mod links;
pub(crate) mod probe;
pub(crate) mod resolver;

use crate::fatal::Fatal;
use crate::inbox::Inbox;
use crate::metrics::Metrics;
use crate::options::Admission;
use crate::storage::identity::Identity;
use handshake::introduction;
use links::Transport;
use raft_kv_client::ConnectOptions;
use raft_kv_core::id::{ClusterId, NodeId, StartId, Term};
use raft_kv_core::link::{Links, Settings};
use raft_kv_core::replica::Availability;
use raft_kv_core::store::auth::Auth;
use raft_kv_core::store::command::CLUSTER_VERSION_MAX;
use raft_kv_core::telemetry::bundle::NodeSettings;
use raft_kv_net::clock::Clock;
use raft_kv_net::tls::NodeTls;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicU64};
use tokio::sync::{SetOnce, watch};

/// The HTTP path at which a node accepts peer connections.
pub const PEER_PATH: &str = "/v1/peer";

/// A node's current term, and the leader of that term if it is known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The term.
    pub term: Term,
    /// The leader.
    pub leader: Option<NodeId>,
}

/// A node's certificates, for each side that uses TLS. With one port, both sides have the same.
#[derive(Clone, Debug, Default)]
pub struct Tls {
    /// For clients.
    pub clients: Option<Arc<NodeTls>>,
    /// For peers.
    pub peers: Option<Arc<NodeTls>>,
    /// Whether peers may do without TLS nevertheless, because the cluster is moving to it.
    pub allows_plain_peers: bool,
}

impl Tls {
    /// The options for connecting to other nodes, with this node's current certificate.
    pub fn connect_options(&self) -> ConnectOptions {
        let connector = self.peers.as_deref().and_then(NodeTls::connector);
        connector.map(|it| it.only_on_demand(self.allows_plain_peers)).into()
    }

    /// Whether every connection with a peer must use TLS, in both directions.
    pub fn is_required_of_peers(&self) -> bool {
        self.peers.is_some() && !self.allows_plain_peers
    }
}

/// The state of this node that its connections share with the driver.
#[derive(Debug)]
pub struct LocalNode {
    /// The cluster, node id and incarnation.
    pub identity: Identity,
    /// The address that this node advertises, as `host:port`.
    pub address: String,
    /// Whether peers have a port of their own, so that `address` serves no clients.
    pub has_peer_port: bool,
    /// The node's certificates.
    pub tls: Tls,
    /// Whom the node serves.
    pub admission: Admission,
    /// The other members as known at startup, from the data directory, the flags or `--join`.
    pub startup_members: Vec<(NodeId, String)>,
    /// The addresses of the cluster as known at startup.
    pub startup_addresses: Vec<String>,
    /// The data directory, if the node has started as an empty initial member that may not
    /// bootstrap without a permission.
    pub awaits_init: Option<PathBuf>,
    /// The driver's input queue.
    pub inbox: Inbox,
    /// The links to the peers.
    pub transport: Transport,
    /// What the node measures about itself.
    pub metrics: Arc<Metrics>,
    /// Stops the node.
    pub fatal: Fatal,
    /// The highest index known to be committed, which may be beyond the local log. Clients start
    /// their sessions at this index.
    pub known_commit: AtomicU64,
    /// The store's revision. It is at least that of every response sent so far.
    pub revision: AtomicU64,
    /// The store's lowest readable revision, or 0 if it has never been compacted.
    pub compact_revision: AtomicU64,
    /// The highest cluster version that this node supports.
    pub cluster_version_max: u32,
    /// This node's quota in bytes. The smallest among the members applies.
    pub quota_bytes: Option<u64>,
    /// The free space for the data directory in bytes, as last measured.
    pub disk_free_bytes: watch::Sender<Option<u64>>,
    /// The cluster version as of the last applied entry. Peers must support it.
    pub cluster_version: AtomicU32,
    /// The users and roles as of the last applied entry.
    pub auth: watch::Sender<Auth>,
    /// See [`NodeOptions::bcrypt_cost`](crate::NodeOptions::bcrypt_cost).
    pub bcrypt_cost: Option<u32>,
    /// The current term and leader.
    pub leadership: watch::Sender<Leadership>,
    /// What the node can do for its clients.
    pub availability: watch::Sender<Availability>,
    /// See [`Replica::is_starting`](raft_kv_core::replica::Replica::is_starting).
    pub is_starting: watch::Sender<bool>,
    /// Set, with the reason, if the data directory turns out to be stale or corrupt. The node then
    /// restarts as a new incarnation.
    pub data_loss: SetOnce<String>,
    /// Set if this node's cluster was bootstrapped at the addresses of an older one, to the member
    /// of that cluster that made contact. The node then exits.
    pub superseded_by: SetOnce<NodeId>,
    /// The last other cluster that a hello for peers has named, even without a proof of its sender.
    pub rejected_cluster: watch::Sender<ClusterId>,
    /// The last other cluster that an authenticated peer has named.
    pub cluster_of_peer: watch::Sender<ClusterId>,
    /// Set if this node has stopped serving, because its state differs from the majority's.
    pub diverged: SetOnce<()>,
}

impl LocalNode {
    /// Creates the state of a node with no connections.
    pub fn new(identity: Identity, start: StartId, address: String, inbox: Inbox) -> Self {
        let process = introduction(&identity, start, &address, CLUSTER_VERSION_MAX);
        let links = Links::new(Settings::new(inbox.timing()), identity.cluster, process);
        Self {
            identity,
            address,
            has_peer_port: false,
            tls: Tls::default(),
            admission: Admission::default(),
            startup_members: Vec::new(),
            startup_addresses: Vec::new(),
            awaits_init: None,
            inbox,
            transport: Transport::new(links, Clock::start()),
            metrics: Arc::new(Metrics::new(NodeSettings::default())),
            fatal: Fatal::default(),
            known_commit: AtomicU64::new(0),
            revision: AtomicU64::new(1),
            compact_revision: AtomicU64::new(0),
            cluster_version_max: CLUSTER_VERSION_MAX,
            quota_bytes: None,
            disk_free_bytes: watch::Sender::default(),
            cluster_version: AtomicU32::new(0),
            auth: watch::Sender::default(),
            bcrypt_cost: None,
            leadership: watch::Sender::default(),
            availability: watch::Sender::default(),
            is_starting: watch::Sender::new(true),
            data_loss: SetOnce::new(),
            superseded_by: SetOnce::new(),
            rejected_cluster: watch::Sender::default(),
            cluster_of_peer: watch::Sender::default(),
            diverged: SetOnce::new(),
        }
    }

    /// Whether the node must send its clients to other nodes.
    pub fn is_unavailable(&self) -> bool {
        *self.availability.borrow() == Availability::Unavailable
    }

    /// Waits while the node is starting, and cannot tell yet whether it will serve or fall behind.
    pub(crate) async fn has_started(&self) {
        let mut is_starting = self.is_starting.subscribe();
        tokio::select! {
            biased;
            _ = is_starting.wait_for(|is_starting| !is_starting) => {}
            () = self.becomes(Availability::Unavailable) => {}
            () = tokio::time::sleep(self.inbox.timing().call_timeout()) => {}
        }
    }

    /// Resolves once the node has this availability.
    pub async fn becomes(&self, availability: Availability) {
        let _ = self.availability.subscribe().wait_for(|current| *current == availability).await;
    }
}
