//! What a node tells about its own setup, and the file that `raft-cli bundle` writes. Neither
//! contains keys, values, user names or secrets.

use crate::announcement::ForeignNode;
use crate::id::NodeId;
use crate::request::Status;
use crate::telemetry::node_history::{NodeHistory, Recent};
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};
use std::ops::Range;

/// The value of [`Bundle::format`] that this build writes.
pub const BUNDLE_FORMAT: u32 = 2;

/// The state and recent past of a cluster, as one JSON object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bundle {
    /// The version of the file format. Its key tells a bundle from other JSON files.
    #[serde(rename = "raft_kv_bundle")]
    pub format: u32,
    /// When the bundle was made, by the clock of the machine that made it.
    pub created_at: UnixTime,
    /// The version of `raft-cli`.
    pub version: String,
    /// Every known member, sorted by ID.
    pub nodes: Vec<NodeReport>,
}

/// What could be collected from one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeReport {
    /// The node's ID. If no node responded, its position in the list of addresses.
    pub node: NodeId,
    /// The address at which it serves clients.
    pub address: String,
    /// Why the remaining fields are missing, if any are.
    pub error: Option<String>,
    /// Its status.
    pub status: Option<Status>,
    /// Its settings and measurements.
    pub diagnostics: Option<Diagnostics>,
    /// How far its clock is from the clock of [`Bundle::created_at`].
    pub clock: Option<ClockOffset>,
    /// Its history.
    pub history: Option<NodeHistory>,
    /// Its metrics, as served at `/metrics`.
    pub metrics: Option<String>,
}

/// The difference between a node's wall clock and an observer's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClockOffset {
    /// How far the node's clock is ahead. Negative if it is behind.
    pub ahead_us: i64,
    /// The largest possible error: half of the round trip of the measurement.
    pub error_us: u64,
}

impl ClockOffset {
    /// The offset of a clock that showed `reading` during a `round_trip` of the observer's.
    pub fn measure(reading: UnixTime, round_trip: Range<UnixTime>) -> Self {
        let error_us = round_trip.end.0.saturating_sub(round_trip.start.0) / 2;
        let ahead_us = reading.0.wrapping_sub(round_trip.start.0 + error_us).cast_signed();
        Self { ahead_us, error_us }
    }
}

/// A node's setup and its current measurements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Diagnostics {
    /// The node's clock when it responded.
    pub now: UnixTime,
    /// Its settings.
    pub settings: NodeSettings,
    /// Its view of the other members.
    pub peers: Vec<PeerStatus>,
    /// The certificates that it uses. Empty without TLS.
    pub certificates: Vec<CertificateStatus>,
    /// Whether clients must log in, as far as the node has applied the log.
    pub is_auth_enabled: bool,
    /// When its process started.
    pub started_at: UnixTime,
    /// The resident memory of its process, if the system tells.
    pub resident_bytes: Option<u64>,
    /// The client requests that have ended since the start.
    pub requests: u64,
    /// Those of them that it could not serve: for lack of a quorum, of time or of room.
    pub failed_requests: u64,
    /// What its history says about the last minutes.
    pub recent: Recent,
    /// The nodes of a competing cluster that it has met in the last seconds. An empty node lists
    /// all nodes that have data and expect it to be a member.
    #[serde(default)]
    pub foreign_nodes: Vec<ForeignNode>,
    /// Whether its data directory has `corrupt-*` files with a log or a snapshot.
    #[serde(default)]
    pub has_quarantined_data: bool,
}

/// The settings with which a node was started, with defaults filled in.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeSettings {
    /// The version of raft-kv.
    pub version: String,
    /// The highest cluster version that the node supports.
    pub cluster_version_max: u32,
    /// The address at which its peers reach it, if it serves no clients there.
    #[serde(default)]
    pub peer_address: Option<String>,
    /// The address that it listens on. Of several, the least protected one that serves data.
    pub bind: String,
    /// Whether only its own machine can connect.
    pub is_loopback_only: bool,
    /// Whether it uses TLS.
    pub has_tls: bool,
    /// `--allow-anonymous`.
    pub allow_anonymous: bool,
    /// The smaller of its `--quota` and its capacity.
    pub quota_bytes: u64,
    /// `--data-dir`.
    pub data_dir: String,
    /// `--no-bootstrap`.
    pub no_bootstrap: bool,
    /// `--archive`.
    #[serde(default)]
    pub archive: Option<String>,
    /// `--election-timeout`.
    pub election_timeout_ms: u64,
    /// `--heartbeat-interval`.
    pub heartbeat_interval_ms: u64,
    /// `--lease-reads`.
    pub read_lease_drift_percent: Option<u32>,
    /// The duration in `--history-retention`.
    pub history_retention_ms: Option<u64>,
    /// The size in `--history-retention`.
    pub history_retention_bytes: Option<u64>,
    /// `--slow-request`; 0 if slow requests are not logged.
    pub slow_request_ms: u64,
    /// The address at which its peers reach it.
    #[serde(default)]
    pub address: String,
}

/// When one of a node's certificates expires.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CertificateStatus {
    /// `node` for the node's own chain, or `ca` for the CAs that it trusts.
    pub name: String,
    /// When the first of those certificates expires.
    pub expires_at: UnixTime,
    /// Whether it should have been renewed by now.
    pub is_due_for_renewal: bool,
}

/// Another member, as one node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerStatus {
    /// The member.
    pub node: NodeId,
    /// Whether the node is in contact with it.
    pub is_up: bool,
    /// The median round trip of the last pings, if the current connection has carried one.
    pub round_trip_us: Option<u64>,
}
