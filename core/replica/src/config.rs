//! All that a driver tells a replica at its start, apart from the log.

use crate::recall::Recall;
use raft_kv_consensus::{self as raft, Extensions, Hold, Holds, LogSize, Member, Profile};
use raft_kv_protocol::config::{Limits, Timing};
use raft_kv_protocol::id::{Incarnation, NodeId};
use raft_kv_store::journal::undo::UndoSettings;
use std::time::Duration;

/// One node's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node's ID.
    pub id: NodeId,
    /// The incarnation of this node's data directory.
    pub incarnation: Incarnation,
    /// See [`raft::Config::initial_members`].
    pub initial_members: Vec<Member>,
    /// See [`raft::Config::bootstrap_delay`].
    pub bootstrap_delay: Option<Duration>,
    /// See [`raft::Config::expects_no_peer`]. The [flags](crate::lifecycle::Flags) decide it.
    pub expects_no_peer: bool,
    /// See [`raft::Config::is_restored`].
    pub is_restored: bool,
    /// Why the node starts held.
    pub holds: Holds,
    /// Whether the transport never duplicates a message, as is true of TCP connections. If it can,
    /// the leader's rejection of a forwarded write proves nothing, because it may have accepted a
    /// duplicate.
    pub no_duplicates: bool,
    /// Seeds the random election timeouts and the IDs of the sessions that this node opens for
    /// forwarded writes. Must differ between nodes and between restarts.
    pub seed: u64,
    /// The additions to the paper's elections that are in use.
    pub extensions: Extensions,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Bounds on sizes and counts.
    pub limits: Limits,
    /// The highest cluster version that this build supports. With `None`, this node does not give
    /// a new cluster its version.
    pub cluster_version_max: Option<u32>,
    /// How many bytes of the store this node's memory can hold. With `None`, there is no limit.
    pub capacity_bytes: Option<u64>,
    /// How many bytes of the store its disk can hold. With `None`, that follows from the driver's
    /// [measurements](crate::storage::StorageInput::Space).
    pub disk_bytes: Option<u64>,
    /// The quota that this node was given, if any. The smallest among the voters applies.
    pub quota_bytes: Option<u64>,
    /// This node's name and client URLs, which it has published in the configuration.
    pub profile: Profile,
    /// How to keep the [undo history](raft_kv_store::journal::undo). With `None`, there is none.
    pub undo: Option<UndoSettings>,
    /// The last [`Effects::recall`](crate::Effects::recall) that this incarnation has stored, or
    /// else the default. With `None`, the node cannot tell that a majority has lost committed
    /// entries. That must then be so on all nodes.
    pub recall: Option<Recall>,
    /// The entries that the driver has [skipped](raft_kv_consensus::Durable::skip_committed). They
    /// count towards the next checkpoint.
    pub skipped: LogSize,
}

impl Config {
    /// A configuration with the default timing and limits, for a transport without duplicates.
    /// A real node names every field instead, so that it cannot forget a new one.
    pub fn new(id: NodeId, incarnation: Incarnation, members: Vec<Member>, seed: u64) -> Self {
        Self {
            id,
            incarnation,
            initial_members: members,
            bootstrap_delay: None,
            expects_no_peer: false,
            is_restored: false,
            holds: Holds::default(),
            no_duplicates: true,
            seed,
            extensions: Extensions::default(),
            timing: Timing::default(),
            limits: Limits::default(),
            cluster_version_max: None,
            capacity_bytes: None,
            disk_bytes: None,
            quota_bytes: None,
            profile: Profile::default(),
            undo: None,
            recall: None,
            skipped: LogSize::default(),
        }
    }

    pub(crate) fn for_raft(&self) -> raft::Config {
        let members = self.initial_members.clone();
        let mut config = raft::Config::new(self.id, self.incarnation, members, self.seed);
        config.bootstrap_delay = self.bootstrap_delay;
        config.expects_no_peer = self.expects_no_peer;
        config.is_restored = self.is_restored;
        config.is_unconfirmed = self.holds.contains(Hold::Unconfirmed);
        config.identical_snapshots = true;
        config.keeps_sent_snapshots = true;
        config.extensions = self.extensions;
        config.timing = self.timing.for_raft();
        let (own, limits) = (&self.limits, &mut config.limits);
        limits.members_max = own.members_max;
        limits.promotion_lag_max = own.promotion_lag_max;
        limits.append_bytes_max = own.append_bytes_max;
        limits.append_entries_max = own.append_entries_max;
        limits.batch_entries_max = own.batch_entries_max;
        limits.held_messages_max = own.held_messages_max;
        limits.inflight_messages_max = own.inflight_messages_max;
        limits.inflight_bytes_max = own.inflight_bytes_max;
        limits.writes_max = own.writes_max;
        limits.write_bytes_max = own.write_bytes_max;
        limits.log_keep_entries = own.log_keep_entries;
        limits.log_keep_bytes = own.log_keep_bytes;
        limits.reads_max = own.requests_max;
        limits.unwritten_bytes_max = own.write_window_bytes;
        config
    }
}
