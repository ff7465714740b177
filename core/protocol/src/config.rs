//! A node's timeouts and limits.

use crate::id::Term;
use crate::time::Instant;
use raft_kv_consensus as raft;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Timeouts and intervals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// See [`raft::Timing::heartbeat_interval`].
    pub heartbeat_interval: Duration,
    /// See [`raft::Timing::election_timeout_min`].
    pub election_timeout_min: Duration,
    /// See [`raft::Timing::election_timeout_max`].
    pub election_timeout_max: Duration,
    /// See [`raft::Timing::batch_delay`].
    pub batch_delay: Duration,
    /// How long a read or a forwarded write may stay pending before it fails. A leader holds back
    /// puts while an entry has been uncommitted for half this time. A disk that completes no
    /// write for this long is reported as hung.
    pub request_timeout: Duration,
    /// How long the response to a write with `count_replicas` waits for slower nodes.
    pub replica_count_timeout: Duration,
    /// See [`raft::Timing::read_lease_drift_percent`].
    pub read_lease_drift_percent: Option<u32>,
    /// How often a leader has the members compare a hash of their stores. A large store is checked
    /// less often, and a node that has started or installed a snapshot is checked sooner. With
    /// `None`, this node neither starts nor requests a check, but still takes part in them.
    pub state_check_interval: Option<Duration>,
}

impl Default for Timing {
    fn default() -> Self {
        Self::new(Duration::from_millis(300), Duration::from_millis(50))
    }
}

impl Timing {
    /// Derives all timeouts from the minimum election timeout and the heartbeat interval. Read
    /// leases and state checks are off.
    pub fn new(election_timeout: Duration, heartbeat_interval: Duration) -> Self {
        let raft = raft::Timing::new(election_timeout, heartbeat_interval);
        Self {
            heartbeat_interval,
            election_timeout_min: election_timeout,
            election_timeout_max: raft.election_timeout_max,
            batch_delay: raft.batch_delay,
            request_timeout: raft.request_timeout,
            // Long enough for a round trip, and short compared with a client's timeout.
            replica_count_timeout: (election_timeout / 4)
                .clamp(Duration::from_millis(250), Duration::from_secs(1)),
            read_lease_drift_percent: None,
            state_check_interval: None,
        }
    }

    /// The part that concerns Raft.
    pub fn for_raft(&self) -> raft::Timing {
        let mut timing = raft::Timing::default();
        timing.heartbeat_interval = self.heartbeat_interval;
        timing.election_timeout_min = self.election_timeout_min;
        timing.election_timeout_max = self.election_timeout_max;
        timing.batch_delay = self.batch_delay;
        timing.read_lease_drift_percent = self.read_lease_drift_percent;
        timing.request_timeout = self.request_timeout;
        timing
    }

    /// How long a follower may take to apply a committed entry, or to get an answer from its
    /// leader, before it sends its clients away. An election takes less.
    pub fn lag_limit(&self) -> Duration {
        self.for_raft().lag_limit()
    }

    /// How long a node retries a call: enough for one attempt that times out, and for the elections
    /// that follow.
    pub fn call_timeout(&self) -> Duration {
        self.request_timeout + 3 * self.election_timeout_max
    }

    /// The time from which a node that starts at `now` should run its first election timeout.
    ///
    /// Normally the timer is backdated by `election_timeout_min`, so that a restarted cluster
    /// elects a leader sooner. The random remainder still gives an existing leader time to make
    /// contact. A node waits the full timeout in two cases: it may have granted a read lease before
    /// the restart (thesis §6.4.1), or it is at term 0, and peers with a higher term need time to
    /// reach it.
    pub fn election_timer_start(&self, term: Term, now: Instant) -> Instant {
        match self.read_lease_drift_percent {
            None if term > Term(0) => now - self.election_timeout_min,
            _ => now,
        }
    }
}

/// The default for [`Limits::members_max`].
pub const MEMBERS_MAX: usize = 16;

/// The default for [`Limits::request_bytes_max`], as in etcd.
pub const REQUEST_BYTES_DEFAULT: usize = 1_536 << 10;

/// The highest [`Limits::request_bytes_max`]. The log, snapshots and peers are bounded by this
/// instead of the setting, so that every node accepts what any node has admitted.
pub const REQUEST_BYTES_CEILING: usize = 64 << 20;

/// The default for [`Limits::txn_ops_max`], as in etcd.
pub const TXN_OPS_DEFAULT: usize = 128;

/// The highest [`Limits::txn_ops_max`]. Every node accepts three lists of this length from a peer.
pub const TXN_OPS_CEILING: usize = 16_384;

/// Bounds on sizes and counts. Reaching one causes a rejection or backpressure, so that memory use
/// stays bounded.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// Maximum total length of the keys and values in one request of this node's own clients, in
    /// bytes. At most [`REQUEST_BYTES_CEILING`].
    pub request_bytes_max: usize,
    /// Maximum [length](crate::api::Txn::length) of a transaction of this node's own
    /// clients. At most [`TXN_OPS_CEILING`].
    pub txn_ops_max: usize,
    /// Maximum number of keys in one page of a list.
    pub list_keys_max: usize,
    /// Maximum bytes of keys and values in one page of a list. The first item is always included.
    pub list_bytes_max: usize,
    /// Maximum number of client sessions. A leader replicates its value as one of the store's
    /// [`Settings`](crate::api::Settings), and all nodes apply that.
    pub sessions_max: usize,
    /// See [`raft::Limits::members_max`].
    pub members_max: usize,
    /// Maximum length of a member's `host:port` address in bytes.
    pub address_bytes_max: usize,
    /// See [`raft::Limits::promotion_lag_max`].
    pub promotion_lag_max: u64,
    /// Maximum number of pending reads per node and, separately, of other pending requests. A
    /// driver that reserves memory for each request sets it above what its budget admits.
    pub requests_max: usize,
    /// The window for writes that a node has proposed or forwarded, and not yet applied. It counts
    /// their bytes and their work. One tenant gets half of it, and a new write queues behind it.
    pub write_window_bytes: usize,
    /// See [`raft::Limits::append_bytes_max`].
    pub append_bytes_max: usize,
    /// See [`raft::Limits::append_entries_max`].
    pub append_entries_max: usize,
    /// See [`raft::Limits::batch_entries_max`].
    pub batch_entries_max: u64,
    /// See [`raft::Limits::held_messages_max`].
    pub held_messages_max: usize,
    /// See [`raft::Limits::inflight_messages_max`].
    pub inflight_messages_max: usize,
    /// See [`raft::Limits::inflight_bytes_max`].
    pub inflight_bytes_max: usize,
    /// See [`raft::Limits::writes_max`].
    pub writes_max: usize,
    /// See [`raft::Limits::write_bytes_max`].
    pub write_bytes_max: usize,
    /// Maximum number of entries applied per call to `Replica::effects`, so that catching up does
    /// not starve heartbeats.
    pub apply_entries_max: usize,
    /// A snapshot is taken after this many bytes of entries have been applied since the last one.
    /// It becomes a checkpoint, unless the previous one is still being written.
    pub snapshot_log_bytes: usize,
    /// A snapshot is also taken after this many entries have been applied since the last one.
    pub snapshot_log_entries: u64,
    /// See [`raft::Limits::log_keep_entries`].
    pub log_keep_entries: u64,
    /// See [`raft::Limits::log_keep_bytes`].
    pub log_keep_bytes: usize,
    /// Maximum memory of the committed entries that a follower accepts ahead of applying them.
    pub log_bytes_max: usize,
    /// Maximum bytes in one InstallSnapshot chunk.
    pub snapshot_chunk_bytes: usize,
    /// Maximum work of one read or command on the main loop. A larger
    /// one becomes a job for the driver.
    pub inline_work_max: usize,
    /// Maximum number of large results that jobs are building. One tenant may have as many jobs
    /// again that read cold values for small results, and for watches.
    pub query_jobs_max: usize,
    /// A reply of up to this many bytes needs no reservation. That of its request covers it.
    pub small_reply_bytes_max: usize,
    /// Maximum memory of one reply in bytes.
    pub reply_bytes_max: usize,
    /// A store with fewer keys fits into the CPU cache, so prefetching would only cost time.
    pub prefetch_keys_min: usize,
    /// A watch stream is sent no more changes while this many bytes are unacknowledged. Together
    /// with the largest change and its previous item, they must fit into a client frame.
    pub watch_window_bytes: usize,
    /// Maximum number of changes examined and delivered per call to `Replica::effects`, for synced
    /// and for lagging watches each.
    pub watch_work_max: usize,
    /// How much history the leader keeps before it proposes a compaction.
    pub history_retention: Retention,
    /// The log on disk, the compacted history, and what is logged while a clone of the store is
    /// encoded are each bounded by a fraction of the capacity, but may always take this many bytes.
    pub backlog_bytes_min: u64,
    /// A leader paces puts as if the history had room for at least this many bytes.
    pub paced_bytes_min: u64,
    /// The least pause before each pass of the scrubber over the value files.
    pub scrub_pause_min: Duration,
    /// The pause before a checkpoint is repeated that has failed or has left work undone.
    pub checkpoint_retry_pause: Duration,
    /// The longest that a checkpoint is put off which would free a little memory or space.
    pub checkpoint_delay_max: Duration,
    /// A page of the undo history ends once this many blocks were read for it, even if it is empty.
    pub scanned_blocks_max: usize,
    /// How values are divided between memory and files.
    pub values: ValueLimits,
}

/// Bounds on the store's history. It is compacted when `age`, `bytes` or `revisions` is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// How long a replaced version stays readable.
    pub age: Option<Duration>,
    /// How much memory the replaced versions may take, in bytes.
    pub bytes: Option<u64>,
    /// How many revisions before the current one stay readable, as in etcd's compaction by
    /// revision.
    pub revisions: Option<u64>,
    /// How long a replaced version stays readable in any case, unless the capacity has no room for
    /// it.
    pub age_min: Option<Duration>,
}

impl Retention {
    /// Keeps all history, until a client compacts it or the capacity has no room for it.
    pub const ALL: Self = Self { age: None, bytes: None, revisions: None, age_min: None };

    /// The default for [`Retention::age_min`].
    pub const AGE_MIN: Duration = Duration::from_secs(10 * 60);
}

impl Default for Retention {
    /// Kubernetes needs up to 10 minutes of history, and compacts the rest itself.
    fn default() -> Self {
        Self {
            age: Some(Duration::from_secs(60 * 60)),
            bytes: Some(256 << 20),
            revisions: None,
            age_min: Some(Self::AGE_MIN),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        let raft = raft::Limits::default();
        Self {
            request_bytes_max: REQUEST_BYTES_DEFAULT,
            txn_ops_max: TXN_OPS_DEFAULT,
            list_keys_max: 1_000,
            list_bytes_max: 1 << 20,
            sessions_max: 100_000,
            members_max: MEMBERS_MAX,
            address_bytes_max: 300,
            promotion_lag_max: raft.promotion_lag_max,
            requests_max: 16_384,
            write_window_bytes: 8 << 20,
            append_bytes_max: raft.append_bytes_max,
            append_entries_max: raft.append_entries_max,
            batch_entries_max: raft.batch_entries_max,
            held_messages_max: raft.held_messages_max,
            inflight_messages_max: raft.inflight_messages_max,
            inflight_bytes_max: raft.inflight_bytes_max,
            writes_max: raft.writes_max,
            write_bytes_max: raft.write_bytes_max,
            apply_entries_max: 4_096,
            snapshot_log_bytes: 32 << 20,
            snapshot_log_entries: 400_000,
            log_keep_entries: raft.log_keep_entries,
            log_keep_bytes: raft.log_keep_bytes,
            log_bytes_max: 1 << 30,
            snapshot_chunk_bytes: 512 << 10,
            inline_work_max: 2_048,
            query_jobs_max: 2,
            small_reply_bytes_max: 1 << 10,
            reply_bytes_max: 2_047 << 20,
            prefetch_keys_min: 4_096,
            watch_window_bytes: 960 << 10,
            watch_work_max: 16_384,
            history_retention: Retention::default(),
            backlog_bytes_min: 4 << 20,
            paced_bytes_min: 2 << 20,
            scrub_pause_min: Duration::from_secs(60),
            checkpoint_retry_pause: Duration::from_secs(10),
            checkpoint_delay_max: Duration::from_secs(60),
            scanned_blocks_max: 1_024,
            values: ValueLimits::default(),
        }
    }
}

/// A longer value is *large*: it needs no memory once it is flushed. The capacity
/// relies on this, so changing it needs a new cluster version.
pub const SMALL_BYTES_MAX: usize = 128;

/// How a node divides its values between memory and files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueLimits {
    /// A value of up to this many bytes stays with its key. At most [`SMALL_BYTES_MAX`].
    pub inline_bytes_max: usize,
    /// The memory for large values in bytes. Dirty values count, and may exceed it.
    pub cache_bytes: u64,
    /// The memory for dirty values in bytes. A checkpoint is due at half of it. At three quarters a
    /// leader holds back puts of large values, and at the limit a node applies no entry until the
    /// checkpoint has ended.
    pub dirty_bytes_max: u64,
    /// A block of a value file or of the journal ends once it has this many bytes. Larger blocks
    /// compress better, and make reading one value slower.
    pub block_bytes: usize,
    /// A file ends once its values have this many bytes.
    pub file_bytes: u64,
    /// Rewriting files needs a walk over all keys, so it waits until it frees this many bytes for
    /// each of them.
    pub collected_bytes_per_key: u64,
}

impl Default for ValueLimits {
    fn default() -> Self {
        Self {
            inline_bytes_max: SMALL_BYTES_MAX,
            cache_bytes: 128 << 20,
            dirty_bytes_max: 256 << 20,
            block_bytes: 32 << 10,
            file_bytes: 32 << 20,
            collected_bytes_per_key: 256,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_election_timeout_is_shortened_only_with_a_term_and_without_read_leases() {
        let (now, timing) = (Instant::default() + Duration::from_secs(1), Timing::default());
        assert_eq!(now - timing.election_timer_start(Term(1), now), timing.election_timeout_min);
        assert_eq!(timing.election_timer_start(Term(0), now), now);
        let with_read_leases = Timing { read_lease_drift_percent: Some(1), ..timing };
        assert_eq!(with_read_leases.election_timer_start(Term(1), now), now);
    }
}
