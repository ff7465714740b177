//! A node's settings: identity, timeouts and limits.

use crate::id::{Incarnation, NodeId, Term};
use crate::time::Instant;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// One node's configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    /// This node's ID.
    pub id: NodeId,
    /// The incarnation of this node's data directory.
    pub incarnation: Incarnation,
    /// The members to bootstrap the cluster with, identical on all of them. They apply until the
    /// log contains a configuration. Empty for a node that joins later or has lost its data; such a
    /// node waits for a leader to admit it.
    pub initial_members: Vec<Member>,
    /// The longest time that a peer takes to connect. A node that would bootstrap a cluster waits
    /// that much longer, so that an existing cluster can reach it first.
    pub bootstrap_delay: Option<Duration>,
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
}

impl Config {
    /// A configuration with the default timing and limits, for a transport without duplicates.
    pub fn new(id: NodeId, incarnation: Incarnation, members: Vec<Member>, seed: u64) -> Self {
        Self {
            id,
            incarnation,
            initial_members: members,
            bootstrap_delay: None,
            no_duplicates: true,
            seed,
            extensions: Extensions::default(),
            timing: Timing::default(),
            limits: Limits::default(),
        }
    }
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Member {
    /// The node's id.
    pub id: NodeId,
    /// The address at which the other members reach it, as `host:port`.
    pub address: String,
    /// The admitted incarnation of its data directory. [`Incarnation::UNKNOWN`] for an initial
    /// member until a leader has recorded it.
    pub incarnation: Incarnation,
}

/// Additions to the rules of Figure 2 that keep a cluster available under partial faults. Safety
/// depends on neither of them. The default enables both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extensions {
    /// Whether a node polls the voters before it increments its term (thesis §9.6). Otherwise a
    /// node that returns from a partition deposes the leader.
    ///
    /// A node that is about to bootstrap a cluster polls them in any case, because the replies tell
    /// it whether the cluster already exists.
    pub pre_vote: bool,
    /// Whether a leader steps down when no quorum responds (thesis §6.2).
    ///
    /// As in etcd, this also enables leader stickiness: a node that hears from a leader rejects
    /// RequestVote (thesis §4.2.3). That would otherwise protect a leader that cannot commit.
    pub check_quorum: bool,
}

impl Extensions {
    /// Elections as in Figure 2.
    pub const NONE: Self = Self { pre_vote: false, check_quorum: false };
}

impl Default for Extensions {
    fn default() -> Self {
        Self { pre_vote: true, check_quorum: true }
    }
}

/// Timeouts and intervals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// How often an idle leader sends heartbeats. Several must fit into an election timeout, so
    /// that one lost heartbeat does not start an election.
    pub heartbeat_interval: Duration,
    /// The minimum time without leader contact before a follower campaigns. For this long after
    /// hearing from a leader, a node also rejects vote requests; see [`Extensions`].
    pub election_timeout_min: Duration,
    /// The maximum election timeout. Choosing randomly between the two resolves split votes (§5.2).
    /// With CheckQuorum, a leader steps down if it hears from no quorum for this long.
    pub election_timeout_max: Duration,
    /// The longest time a leader batches entries for a follower that is too slow to be part of the
    /// commit quorum. An fsync costs about the same for one entry as for many, so this saves work,
    /// especially when nodes share a machine. Zero disables this batching.
    pub batch_delay: Duration,
    /// How long a read or a forwarded write may stay pending before it fails. A leader holds back
    /// puts while an entry has been uncommitted for half this time. A disk that completes no
    /// write for this long is reported as hung.
    pub request_timeout: Duration,
    /// How long the response to a write with `count_replicas` waits for slower nodes.
    pub replica_count_timeout: Duration,
    /// Enables read leases (thesis §6.4.1), with this bound on clock drift in percent (below 100).
    /// While its read lease lasts, a leader serves reads without contacting a quorum.
    ///
    /// This is safe only if every clock stays within the bound. With `None`, a quorum confirms
    /// every read and no clock is trusted.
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
        let election_timeout_max = election_timeout * 2;
        Self {
            heartbeat_interval,
            election_timeout_min: election_timeout,
            election_timeout_max,
            batch_delay: Duration::from_millis(8).min(heartbeat_interval),
            // A request should outlast a few elections.
            request_timeout: Duration::from_secs(5).max(election_timeout_max * 4),
            // Long enough for a round trip, and short compared with a client's timeout.
            replica_count_timeout: (election_timeout / 4)
                .clamp(Duration::from_millis(250), Duration::from_secs(1)),
            read_lease_drift_percent: None,
            state_check_interval: None,
        }
    }

    /// How long a node retries a call: enough for one attempt that times out, and for the elections
    /// that follow.
    pub fn call_timeout(&self) -> Duration {
        self.request_timeout + 3 * self.election_timeout_max
    }

    /// How long a follower may take to apply a committed entry, or to get an answer from its
    /// leader, before it sends its clients away. An election takes less.
    pub fn lag_limit(&self) -> Duration {
        (3 * self.election_timeout_max).max(self.request_timeout / 2)
    }

    /// For how many milliseconds after hearing from a leader this node neither votes nor campaigns.
    /// Zero without read leases, because the node then makes no such promise.
    pub fn lease_promise_ms(&self) -> u32 {
        let promise = self.read_lease_drift_percent.map(|_| self.election_timeout_min.as_millis());
        u32::try_from(promise.unwrap_or(0)).unwrap_or(u32::MAX)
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
    /// Maximum [length](crate::store::txn::Txn::length) of a transaction of this node's own
    /// clients. At most [`TXN_OPS_CEILING`].
    pub txn_ops_max: usize,
    /// Maximum number of keys in one page of a list.
    pub list_keys_max: usize,
    /// Maximum bytes of keys and values in one page of a list. The first item is always included.
    pub list_bytes_max: usize,
    /// Maximum number of client sessions. A leader replicates its value as one of the store's
    /// [`Settings`](crate::store::command::Settings), and all nodes apply that.
    pub sessions_max: usize,
    /// Maximum number of members, including learners. The leader replicates to each of them.
    pub members_max: usize,
    /// Maximum length of a member's `host:port` address in bytes.
    pub address_bytes_max: usize,
    /// A learner counts as caught up if it lags by at most this many entries and they all fit
    /// within `inflight_bytes_max`. It then gets them within an election timeout (thesis §4.2.1).
    pub promotion_lag_max: u64,
    /// Maximum number of pending reads per node and, separately, of other pending requests. A
    /// driver that reserves memory for each request sets it above what its budget admits.
    pub requests_max: usize,
    /// The window for writes that a node has proposed or forwarded, and not yet applied. It counts
    /// their bytes and their work. One tenant gets half of it, and a new write queues behind it.
    pub write_window_bytes: usize,
    /// Maximum bytes of entries in one AppendEntries. A larger entry is sent on its own.
    pub append_bytes_max: usize,
    /// Maximum number of entries in one AppendEntries.
    pub append_entries_max: usize,
    /// A batch for a slow follower is sent before [`Timing::batch_delay`] has passed once it has
    /// this many entries.
    pub batch_entries_max: u64,
    /// Maximum number of messages that wait for the term and vote to become durable. Further ones
    /// are dropped, and peers retry. A campaign needs room for one to each voter.
    pub held_messages_max: usize,
    /// Maximum number of AppendEntries in flight to one follower.
    pub inflight_messages_max: usize,
    /// Maximum bytes of entries or snapshot data in flight to one follower, not counting the latest
    /// message.
    pub inflight_bytes_max: usize,
    /// Maximum number of disk writes in flight. At the limit, changes are batched into the next
    /// write.
    pub writes_max: usize,
    /// Maximum bytes of entries in one disk write. A larger entry is written on its own. All writes
    /// in flight must fit into the space that the driver reserves for a full disk.
    pub write_bytes_max: usize,
    /// Maximum number of entries applied per call to `Replica::effects`, so that catching up does
    /// not starve heartbeats.
    pub apply_entries_max: usize,
    /// A snapshot is taken after this many bytes of entries have been applied since the last one.
    /// If the last saved snapshot is several times this size, only one in that many is saved, but
    /// at least one for each half of the quota.
    pub snapshot_log_bytes: usize,
    /// A snapshot is also taken after this many entries have been applied since the last one.
    pub snapshot_log_entries: u64,
    /// How many entries covered by the snapshot survive log compaction, so that a slightly lagging
    /// follower does not need the snapshot.
    pub log_keep_entries: u64,
    /// Maximum bytes of those retained entries. The default is about what a fast cluster writes in
    /// one election timeout.
    pub log_keep_bytes: usize,
    /// Maximum memory of the entries that a leader retains for a follower in a full store, and of
    /// the committed entries that a follower accepts ahead of applying them.
    pub log_bytes_max: usize,
    /// Maximum bytes in one InstallSnapshot chunk.
    pub snapshot_chunk_bytes: usize,
    /// Maximum [work](crate::store::Budget) of one read or command on the main loop. A larger one
    /// becomes a job for the driver.
    pub inline_work_max: usize,
    /// Maximum number of results that jobs are building.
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
    /// The log on disk and the compacted history are each bounded by a fraction of the quota, but
    /// may always take this many bytes.
    pub backlog_bytes_min: u64,
}

/// Bounds on the store's history. It is compacted when `age` or `bytes` is exceeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// How long a replaced version stays readable.
    pub age: Option<Duration>,
    /// How much memory the replaced versions may take, in bytes.
    pub bytes: Option<u64>,
    /// How long a replaced version stays readable in any case, unless the quota has no room for it.
    pub age_min: Option<Duration>,
}

impl Retention {
    /// The default for [`Retention::age_min`].
    pub const AGE_MIN: Duration = Duration::from_secs(10 * 60);
}

impl Default for Retention {
    /// Kubernetes needs up to 10 minutes of history, and compacts the rest itself.
    fn default() -> Self {
        Self {
            age: Some(Duration::from_secs(60 * 60)),
            bytes: Some(256 << 20),
            age_min: Some(Self::AGE_MIN),
        }
    }
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            request_bytes_max: REQUEST_BYTES_DEFAULT,
            txn_ops_max: TXN_OPS_DEFAULT,
            list_keys_max: 1_000,
            list_bytes_max: 1 << 20,
            sessions_max: 100_000,
            members_max: MEMBERS_MAX,
            address_bytes_max: 300,
            promotion_lag_max: 32_768,
            requests_max: 16_384,
            write_window_bytes: 8 << 20,
            append_bytes_max: 256 << 10,
            append_entries_max: 4_096,
            batch_entries_max: 512,
            held_messages_max: 1_024,
            inflight_messages_max: 64,
            inflight_bytes_max: 8 << 20,
            writes_max: 4,
            write_bytes_max: 2 << 20,
            apply_entries_max: 4_096,
            snapshot_log_bytes: 128 << 20,
            snapshot_log_entries: 400_000,
            log_keep_entries: 20_000,
            log_keep_bytes: 64 << 20,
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
