//! The settings of a node, with their defaults and their validation.

pub(crate) mod directory_path;
pub(crate) mod host_pattern;
mod ports;

pub use host_pattern::HostPattern;
pub use ports::{Admission, Keepalive, Port, Traffic};
pub use raft_kv_consensus::Profile;

use raft_kv_disk::error::NodeError;
use raft_kv_net::address::{Address, Addresses, host_and_port, is_loopback, parse_listen_address};
use raft_kv_net::certificates::TlsOptions;
use raft_kv_net::password::BCRYPT_COSTS;
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::config::{
    REQUEST_BYTES_CEILING, REQUEST_BYTES_DEFAULT, Retention, TXN_OPS_CEILING, TXN_OPS_DEFAULT,
    Timing,
};
use raft_kv_protocol::id::{ClusterId, NodeId};
use std::path::PathBuf;
use std::time::Duration;

/// The default of [`NodeOptions::watch_progress_interval`]. It is much shorter than etcd's, so that
/// a client can resume an idle watch despite automatic compaction.
const WATCH_PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// The minimum number of heartbeats per election timeout. With fewer, one late heartbeat could
/// start an election.
const HEARTBEATS_PER_TIMEOUT_MIN: u32 = 3;

/// The settings of a node. Create them with [`initial_member`](Self::initial_member) or
/// [`joining`](Self::joining), which have the defaults of `raft-kv`, and then change fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeOptions {
    /// The node's id. Unused with [`BootstrapMode::ByAddress`].
    pub id: NodeId,
    /// The address at which other nodes reach this one.
    pub address: String,
    /// The cost of bcrypt for new passwords (4 to 14). The default is 10, or the cost of the
    /// passwords of a cluster that came from etcd.
    pub bcrypt_cost: Option<u32>,
    /// The name and the client URLs that the node publishes.
    pub profile: Profile,
    /// The addresses to listen on.
    pub ports: Vec<Port>,
    /// TLS for clients, and for peers that share their port.
    pub tls: Option<TlsOptions>,
    /// TLS for peers that have [their own port](Traffic::Peers). If that port
    /// [is plain](Port::is_plain), it is used only with the peers that require it.
    pub peer_tls: Option<TlsOptions>,
    /// Whether the node may serve data without TLS on an address other than loopback.
    pub insecure: bool,
    /// Whom the node serves.
    pub admission: Admission,
    /// Distinguishes a new cluster from others with the same addresses.
    pub cluster_token: Option<String>,
    /// How the node finds its cluster.
    pub mode: BootstrapMode,
    /// Whether the node must not create a new cluster.
    pub no_bootstrap: bool,
    /// The URL at which an archiver is meant to back the cluster up. The node never contacts it,
    /// but names it in its advice, and reports a missing backup.
    pub archive: Option<String>,
    /// The data directory.
    pub data_dir: PathBuf,
    /// Whether nobody has chosen `data_dir`, so that it is the [default](Self::default_data_dir).
    /// An empty node then starts only if all its addresses are on loopback.
    pub has_default_data_dir: bool,
    /// A directory on another disk. The node keeps its log in a folder there, which it creates.
    pub wal_dir: Option<PathBuf>,
    /// The timeouts, and whether read leases are enabled.
    pub timing: Timing,
    /// How much history this node keeps while it is the leader.
    pub history_retention: Retention,
    /// For how long this node keeps a change in its undo history after the history has lost it,
    /// counted from the change. With zero it keeps none, and removes the files.
    pub undo_retention: Duration,
    /// The most bytes that the undo history may take. By default, only the quota and the free
    /// space bound it.
    pub undo_bytes: Option<u64>,
    /// The memory for caching large values in bytes, unless it follows the node's memory. The cache
    /// shrinks when the keys need the memory.
    pub cache_bytes: Option<u64>,
    /// The memory from which the node derives its capacity and its limits, if not all that the
    /// process may use. Set it if the node shares the process.
    pub memory_bytes: Option<u64>,
    /// Requests that take at least this long are logged, unless it is 0.
    pub slow_request_ms: u64,
    /// The limit on the logical size of the store in bytes: its keys and values, and 32 bytes for
    /// each key and lease. The smallest among the voters applies, in addition to the capacity.
    pub quota_bytes: Option<u64>,
    /// For tests: a single capacity in bytes in place of the limits on memory and disk.
    #[doc(hidden)]
    pub capacity_bytes: Option<u64>,
    /// The limit on client connections, unless it follows the limits on open files and memory.
    pub connections_max: Option<usize>,
    /// The most bytes of keys and values in a request of this node's clients, up to 64 MiB. The
    /// node does not start if it has too little memory for such a request.
    pub request_bytes_max: usize,
    /// The most comparisons, or operations of one branch, in a transaction of etcd's API, up to
    /// 16,384.
    pub txn_ops_max: usize,
    /// The same for raft-kv's own API, which takes at least `txn_ops_max`. The default is as many
    /// as the node's memory affords.
    pub native_txn_ops_max: Option<usize>,
    /// How often an idle watch of the etcd API with `progress_notify` is told the revision, from
    /// 100 ms to a day.
    pub watch_progress_interval: Duration,
    /// The version that the etcd API reports, as `MAJOR.MINOR.PATCH`. Clients enable features by
    /// it. It does not change how the node behaves.
    pub etcd_version: String,
    /// How long the requests in flight may take to finish at shutdown. The default is 2 s.
    pub drain_timeout: Duration,
    /// Further names of this node.
    pub allowed_hosts: Vec<HostPattern>,
    /// The highest cluster version that the node supports. Tests lower it to act as an older build.
    #[doc(hidden)]
    pub cluster_version_max: u32,
}

/// How a node finds its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BootstrapMode {
    /// `--cluster`: the initial members have these addresses. A node whose id is beyond the list
    /// waits to be added.
    Cluster(Vec<String>),
    /// `--join`: the node discovers a running cluster through these addresses.
    Join(Vec<String>),
    /// As in etcd: the node takes its id from its data directory or, if that is new, from the
    /// member that has its address.
    ByAddress(InitialCluster),
}

/// The cluster that a node enters if its data directory is new.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InitialCluster {
    /// The `host:port` of the members, this node included. In a new cluster, the N-th is node N.
    pub addresses: Vec<String>,
    /// Whether these members bootstrap the cluster. Otherwise it must have added this node.
    pub is_new: bool,
    /// If not, [`NodeOptions::address`] is only a default, which the data directory overrides.
    pub is_address_given: bool,
    /// etcd's `--force-new-cluster`: the node drops the other members of its data directory.
    pub is_forced: bool,
}

impl NodeOptions {
    /// The default of [`NodeOptions::slow_request_ms`].
    pub const SLOW_REQUEST_MS: u64 = 500;

    /// The default time between comparisons of the nodes' states.
    pub const STATE_CHECK_SECONDS: u32 = 300;

    /// The default of [`NodeOptions::etcd_version`].
    pub const ETCD_VERSION: &str = "3.7.5";

    /// The default options of an initial member. `cluster` has the `host:port` of all initial
    /// members, in the same order on each, and `id` is this node's 1-based position in it.
    pub fn initial_member(
        id: u64,
        cluster: &[impl AsRef<str>],
        data_dir: impl Into<PathBuf>,
    ) -> Self {
        let cluster: Vec<String> = cluster.iter().map(normalize).collect();
        // `validate` rejects an id outside the list.
        let address = address_of(NodeId(id), &cluster).cloned().unwrap_or_default();
        Self::new(id, address, BootstrapMode::Cluster(cluster), data_dir.into())
    }

    /// The default options of a node at `address` that waits to be added to a running cluster.
    /// `cluster` has the `host:port` of some members, and `id` is any unused id above 0.
    pub fn joining(
        id: u64,
        address: &str,
        cluster: &[impl AsRef<str>],
        data_dir: impl Into<PathBuf>,
    ) -> Self {
        let mode = BootstrapMode::Join(cluster.iter().map(normalize).collect());
        Self::new(id, normalize(address), mode, data_dir.into())
    }

    /// The default options of a node at `address`, a lowercase `host:port`, with any `mode`.
    pub fn new(id: u64, address: String, mode: BootstrapMode, data_dir: PathBuf) -> Self {
        let state_check_interval = Some(Duration::from_secs(Self::STATE_CHECK_SECONDS.into()));
        Self {
            id: NodeId(id),
            ports: vec![Port::new(address.clone(), Traffic::All)],
            address,
            bcrypt_cost: None,
            profile: Profile::default(),
            tls: None,
            peer_tls: None,
            insecure: false,
            admission: Admission::default(),
            cluster_token: None,
            mode,
            no_bootstrap: false,
            archive: None,
            data_dir,
            has_default_data_dir: false,
            timing: Timing { state_check_interval, ..Timing::default() },
            history_retention: Retention::default(),
            memory_bytes: None,
            slow_request_ms: Self::SLOW_REQUEST_MS,
            undo_retention: Duration::from_hours(24),
            undo_bytes: None,
            wal_dir: None,
            quota_bytes: None,
            cache_bytes: None,
            capacity_bytes: None,
            connections_max: None,
            request_bytes_max: REQUEST_BYTES_DEFAULT,
            txn_ops_max: TXN_OPS_DEFAULT,
            native_txn_ops_max: None,
            watch_progress_interval: WATCH_PROGRESS_INTERVAL,
            etcd_version: Self::ETCD_VERSION.to_owned(),
            drain_timeout: Duration::from_secs(2),
            allowed_hosts: Vec::new(),
            cluster_version_max: CLUSTER_VERSION_MAX,
        }
    }

    /// The ID of a cluster that is bootstrapped at `addresses`.
    pub(crate) fn cluster_id(&self, addresses: &[String]) -> ClusterId {
        ClusterId::with_token(addresses, self.cluster_token.as_ref())
    }

    /// The data directory of the node `id` if none is given, relative to the working directory.
    pub fn default_data_dir(id: u64) -> PathBuf {
        format!("raft-data/node-{id}").into()
    }

    /// The addresses of `--cluster`.
    pub(crate) fn initial_members(&self) -> &[String] {
        if let BootstrapMode::Cluster(addresses) = &self.mode { addresses } else { &[] }
    }

    /// The addresses of `--join`.
    pub(crate) fn join_addresses(&self) -> &[String] {
        if let BootstrapMode::Join(addresses) = &self.mode { addresses } else { &[] }
    }

    /// Whether the node, and all nodes that its flags name, have only loopback addresses.
    pub(crate) fn is_local(&self) -> bool {
        let ports = self.ports.iter().filter(|it| !it.is_unix && it.traffic != Traffic::Metrics);
        let own = ports.map(|port| &port.address).chain([&self.address]);
        let mut all = own.chain(self.initial_members()).chain(self.join_addresses());
        all.all(|address| is_loopback(host_and_port(address).0))
    }

    /// Whether the node is one of those that `--cluster` lists.
    pub(crate) fn is_initial_member(&self) -> bool {
        matches!(&self.mode, BootstrapMode::Cluster(all) if address_of(self.id, all).is_some())
    }

    /// Whether peers have ports of their own.
    pub fn has_peer_port(&self) -> bool {
        self.ports.iter().any(|port| port.traffic == Traffic::Peers)
    }

    /// Whether `port` uses TLS.
    pub(crate) fn has_tls(&self, port: &Port) -> bool {
        let tls = if port.traffic == Traffic::Peers { &self.peer_tls } else { &self.tls };
        tls.is_some() && !port.is_plain
    }

    /// The `host:port` at which clients reach the node.
    pub(crate) fn client_address(&self) -> &str {
        self.profile.client_addresses().next().unwrap_or(&self.address)
    }

    /// Checks the options against each other, as a start does.
    ///
    /// # Errors
    /// A value is out of range, or contradicts another.
    pub fn validate(&self) -> Result<(), NodeError> {
        directory_path::check_path("--data-dir", &self.data_dir)?;
        self.wal_dir.iter().try_for_each(|dir| directory_path::check_path("--wal-dir", dir))?;
        self.validate_api().map_err(NodeError::options)?;
        if let Some(cost) = self.bcrypt_cost.filter(|cost| !BCRYPT_COSTS.contains(cost)) {
            let (min, max) = BCRYPT_COSTS.into_inner();
            let message = format!("--bcrypt-cost {cost} is out of range; give {min} to {max}");
            return Err(NodeError::options(message));
        }
        // Every user may see the URL.
        let is_url = |url: &String| {
            let has_scheme = url.starts_with("s3://") || url.starts_with("file:///");
            has_scheme && !url.contains(['@', '?']) && !url.contains(char::is_control)
        };
        if !self.archive.iter().all(is_url) {
            let advice = "give s3://BUCKET/PREFIX or file:///DIRECTORY, without credentials";
            return Err(NodeError::options(format!("--archive is malformed; {advice}")));
        }
        validate_timing(&self.timing).and(self.validate_addresses()).map_err(NodeError::options)
    }

    /// The length of the transactions for which the node must have memory.
    pub(crate) fn needed_txn_ops(&self) -> usize {
        self.txn_ops_max.max(self.native_txn_ops_max.unwrap_or(0))
    }

    fn validate_api(&self) -> Result<(), String> {
        for (flag, value, ceiling) in [
            ("--max-request-bytes", self.request_bytes_max, REQUEST_BYTES_CEILING),
            ("--max-txn-ops", self.txn_ops_max, TXN_OPS_CEILING),
            ("--max-txn-ops", self.needed_txn_ops(), TXN_OPS_CEILING),
        ] {
            if !(1..=ceiling).contains(&value) {
                return Err(format!("{flag} {value} is out of range; give 1 to {ceiling}"));
            }
        }
        let intervals = Duration::from_millis(100)..=Duration::from_hours(24);
        if !intervals.contains(&self.watch_progress_interval) {
            return Err("--watch-progress-interval is out of range; give 100ms to 24h".to_owned());
        }
        let version = &self.etcd_version;
        let is_number = |part: &str| part.parse::<u32>().is_ok_and(|it| it.to_string() == part);
        if !version.split('.').map(is_number).eq([true; 3]) {
            return Err(format!("--etcd-version {version:?} is malformed; write it like 3.5.30"));
        }
        Ok(())
    }

    fn validate_ports(&self) -> Result<(), String> {
        let is_alone = matches!(
            &self.mode,
            BootstrapMode::ByAddress(InitialCluster { addresses, .. }) if addresses.len() == 1
        );
        for (number, Port { address, traffic, is_unix, .. }) in self.ports.iter().enumerate() {
            if !is_unix {
                parse_listen_address(address)?;
            } else if traffic.has_peers() && !is_alone {
                return Err(
                    "only a sole member can have a Unix socket for peers; give a host and \
                            a port"
                        .to_owned(),
                );
            }
            let is_any = !is_unix && address.ends_with(":0");
            if !is_any && self.ports[..number].iter().any(|earlier| earlier.address == *address) {
                return Err(format!("{address} has two listeners; give each its own port"));
            }
        }
        let mut for_peers = self.ports.iter().filter(|port| port.traffic.has_peers());
        let is_uniform = for_peers.clone().next().is_some_and(|first| {
            for_peers.all(|port| (port.traffic, port.is_plain) == (first.traffic, first.is_plain))
                && (first.traffic == Traffic::Peers || !first.is_plain)
        });
        if !is_uniform || self.peer_tls.is_some() && !self.has_peer_port() {
            return Err("the ports for peers are missing or mixed; give one kind".to_owned());
        }
        if !self.profile.is_valid() {
            return Err(format!(
                "the name {:?} or the client addresses are unusable; give at most {} printable \
                 bytes",
                self.profile.name,
                Profile::BYTES_MAX
            ));
        }
        Ok(())
    }

    /// The message for an id that `--cluster` has no address for.
    pub(crate) fn outside_of(&self, list: &[String]) -> String {
        format!(
            "--id {} is outside the list of {1} addresses; give a number from 1 to {1}, or a new \
             node's own address as --listen",
            self.id,
            list.len()
        )
    }

    fn validate_addresses(&self) -> Result<(), String> {
        let Self { id, address, mode, .. } = self;
        let (BootstrapMode::Cluster(cluster)
        | BootstrapMode::Join(cluster)
        | BootstrapMode::ByAddress(InitialCluster { addresses: cluster, .. })) = mode;
        if cluster.join(",").parse::<Addresses>()?.0 != *cluster {
            return Err(format!("{cluster:?} is malformed; give one lowercase host:port per item"));
        }
        match (mode, address_of(*id, cluster)) {
            (BootstrapMode::Cluster(_), None) if address.is_empty() => {
                Err(self.outside_of(cluster))
            }
            (BootstrapMode::Cluster(_), Some(listed)) if listed != address => {
                Err(format!("node {id} is listed at {listed}, not at {address}; use one address"))
            }
            _ if id.0 == 0 => Err("--id 0 is invalid; node ids start at 1".to_owned()),
            _ => address.parse::<Address>().and(self.validate_ports()),
        }
    }
}

fn validate_timing(timing: &Timing) -> Result<(), String> {
    let (election, heartbeat) = (timing.election_timeout_min, timing.heartbeat_interval);
    if heartbeat * HEARTBEATS_PER_TIMEOUT_MIN > election {
        return Err(format!(
            "an election timeout of {} ms is too short for a heartbeat interval of {} ms; set \
             --election-timeout to at least {} or --heartbeat-interval to at most {}",
            election.as_millis(),
            heartbeat.as_millis(),
            (heartbeat * HEARTBEATS_PER_TIMEOUT_MIN).as_millis(),
            (election / HEARTBEATS_PER_TIMEOUT_MIN).as_millis(),
        ));
    }
    if heartbeat.is_zero() || timing.election_timeout_max <= election {
        return Err("the timeouts are unusable; give Timing::new two durations above 0".to_owned());
    }
    if timing.read_lease_drift_percent.is_some_and(|percent| !(1..=50).contains(&percent)) {
        return Err("the clock drift of read leases is out of range; give 1 to 50".to_owned());
    }
    Ok(())
}

fn address_of(id: NodeId, cluster: &[String]) -> Option<&String> {
    cluster.get(usize::try_from(id.0).ok()?.checked_sub(1)?)
}

/// The cluster's ID is a hash of the addresses, so they must have the same form as those of flags.
fn normalize(address: impl AsRef<str>) -> String {
    address.as_ref().trim().to_ascii_lowercase()
}
