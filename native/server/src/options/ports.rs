//! Where a node listens, and whom it serves there.

use std::time::Duration;

/// An address to listen on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Port {
    /// The `host:port`. The host may be a wildcard such as `0.0.0.0`, and the port 0.
    pub address: String,
    /// What the node serves there.
    pub traffic: Traffic,
    /// Whether the port does without TLS even if the node has certificates.
    pub is_plain: bool,
    /// Whether a plain port for clients also accepts TLS.
    pub offers_tls: bool,
    /// Whether `0.0.0.0` includes IPv6, as it does in Go.
    pub is_dual_stack: bool,
    /// Whether `address` is instead the path of a Unix socket. Peers cannot use one.
    pub is_unix: bool,
}

impl Port {
    /// A port that uses TLS if the node has certificates.
    pub fn new(address: String, traffic: Traffic) -> Self {
        Self {
            address,
            traffic,
            is_plain: false,
            offers_tls: false,
            is_dual_stack: false,
            is_unix: false,
        }
    }
}

/// What a [`Port`] serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// Clients and peers.
    All,
    /// Clients, with every API.
    Clients,
    /// Clients, with gRPC only.
    Grpc,
    /// Clients, with every API but gRPC.
    Http,
    /// Peers.
    Peers,
    /// Metrics and health probes, without a log-in.
    Metrics,
}

impl Traffic {
    /// Whether peers connect to such a port.
    pub fn has_peers(self) -> bool {
        matches!(self, Self::All | Self::Peers)
    }

    /// Whether clients connect to such a port.
    pub fn has_clients(self) -> bool {
        !matches!(self, Self::Peers | Self::Metrics)
    }
}

/// Whom a node serves once a connection is established, and as what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Admission {
    /// Whether TLS clients with neither a certificate nor a log-in are served.
    pub allow_anonymous: bool,
    /// Whether a client's certificate logs in the user with its common name.
    pub certificates_name_users: bool,
    /// Whether a peer's certificate must be valid for the host of a member.
    pub checks_peer_hosts: bool,
    /// Whether `/metrics` needs no log-in on a client port either.
    pub has_open_metrics: bool,
    /// Whether etcd's JSON gateway is served.
    pub has_gateway: bool,
    /// Whether `/livez` and `/readyz` answer in plain text, as etcd's do, instead of JSON.
    pub has_text_probes: bool,
    /// Whether plain HTTP requests must name one of the
    /// [allowed hosts](super::NodeOptions::allowed_hosts), even if they cannot come from a browser.
    pub requires_allowed_host: bool,
    /// The most concurrent streams of one HTTP/2 connection. The memory may allow fewer.
    pub streams_max: u32,
    /// How gRPC clients are pinged. Without it, only TCP detects a client that has vanished.
    pub keepalive: Option<Keepalive>,
    /// How long a token is valid at every node.
    pub token_lifetime: Duration,
    /// How long a node accepts an older token after its last use there. etcd's tokens last while
    /// they are in use, and some of its clients never log in again.
    pub token_idle_time: Duration,
}

/// The pings of an HTTP/2 connection, as in etcd's `--grpc-keepalive-*` flags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Keepalive {
    /// A client that has sent nothing for this long is pinged.
    pub interval: Duration,
    /// Its connection is closed if it neither answers nor takes waiting output within this time.
    pub timeout: Duration,
}

impl Default for Admission {
    fn default() -> Self {
        Self {
            allow_anonymous: false,
            certificates_name_users: true,
            checks_peer_hosts: true,
            has_open_metrics: false,
            has_gateway: true,
            has_text_probes: false,
            requires_allowed_host: false,
            streams_max: u32::MAX,
            keepalive: None,
            token_lifetime: Duration::from_secs(60 * 60),
            token_idle_time: Duration::from_secs(5 * 60),
        }
    }
}
