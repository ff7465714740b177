//! What a node measures about itself, for `/metrics`, its history and `raft-cli doctor`.
//!
//! The parts of a node record here from their own threads. Whatever happens per request or per
//! write is an atomic addition; the locks are taken a few times per second.

pub(crate) mod peers;
pub(crate) mod requests;

use peers::Peers;
use raft_kv_disk::measurements::Fsyncs;
use raft_kv_disk::measurements::node_history::SharedNodeHistory;
use raft_kv_protocol::telemetry::bundle::NodeSettings;
use raft_kv_system::histogram::Histogram;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use tokio::sync::watch;

/// The measurements of one node since it started.
#[derive(Debug)]
pub struct Metrics {
    /// The node's settings.
    pub settings: NodeSettings,
    /// The time from appending an entry to committing it, while this node is the leader.
    pub commits: Histogram,
    /// The duration of fsyncs. Shared with the writer thread.
    pub fsyncs: Arc<Fsyncs>,
    /// The writes of this node's clients that await their result.
    pub writes_pending: AtomicU64,
    /// The writes that the cluster could not commit, or whose clients left before it did.
    pub writes_failed: AtomicU64,
    /// The requests for `/health` that have failed, and those that have passed.
    pub health_checks: [AtomicU64; 2],
    /// The elections that this node has started, not counting pre-votes.
    pub elections: AtomicU64,
    /// The terms in which this node has known a leader, not counting the first.
    pub leader_changes: AtomicU64,
    /// The snapshots that this node has taken.
    pub snapshots_taken: AtomicU64,
    /// The snapshots that it has received from a leader.
    pub snapshots_installed: AtomicU64,
    /// The free space for the data directory in bytes, as last measured.
    pub disk_free_bytes: watch::Sender<Option<u64>>,
    /// The contact with the other members.
    pub peers: Peers,
    /// Recent events and samples.
    pub history: Arc<SharedNodeHistory>,
}

impl Metrics {
    /// Creates the measurements of a node that starts now.
    pub fn new(settings: NodeSettings) -> Self {
        Self {
            settings,
            commits: Histogram::default(),
            fsyncs: Arc::default(),
            writes_pending: AtomicU64::new(0),
            writes_failed: AtomicU64::new(0),
            health_checks: Default::default(),
            elections: AtomicU64::new(0),
            leader_changes: AtomicU64::new(0),
            snapshots_taken: AtomicU64::new(0),
            snapshots_installed: AtomicU64::new(0),
            disk_free_bytes: watch::Sender::default(),
            peers: Peers::default(),
            history: Arc::default(),
        }
    }
}
