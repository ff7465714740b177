//! What is fixed while an incarnation of a node runs.

use crate::options::NodeOptions;
use raft_kv_client::ConnectOptions;
use raft_kv_disk::identity::Identity;
use raft_kv_net::tls::NodeTls;
use raft_kv_protocol::id::{NodeId, StartId};
use raft_kv_replica::lifecycle::Running;
use std::sync::Arc;

/// A node's options, and what it has found out at startup.
#[derive(Debug)]
pub struct Settings {
    /// The options, with the id and the address that the bootstrap has decided.
    pub options: NodeOptions,
    /// The cluster, node id and incarnation.
    pub identity: Identity,
    /// Identifies this start of the incarnation.
    pub start: StartId,
    /// The node's certificates.
    pub tls: Tls,
    /// This node's capacity at startup, in bytes. The smallest among the members applies.
    pub capacity_bytes: u64,
    /// What the node's disk could hold at startup if it had nothing else, in bytes.
    pub disk_bytes: u64,
    /// The other members as known at startup, from the data directory, the flags or `--join`.
    pub startup_members: Vec<(NodeId, String)>,
    /// The addresses of the cluster as known at startup.
    pub startup_addresses: Vec<String>,
    /// Whether the node is an empty initial member that has not decided to create a cluster.
    pub awaits_init: bool,
    /// Whether the node has started with `corrupt-*` files that hold a log or a snapshot.
    pub has_quarantined_data: bool,
    /// Whether the node was started with etcd's flags.
    pub runs_as_etcd: bool,
    /// The node's lifecycle, as it was at startup.
    pub running: Running,
    /// Why the node could not carry out the order for which it has started again, if so.
    pub failure: Option<String>,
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

impl Settings {
    /// The smaller of this node's quota and its capacity, in bytes.
    pub(crate) fn limit_bytes(&self) -> u64 {
        self.disk_bytes.min(self.options.quota_bytes.unwrap_or(u64::MAX))
    }
}
