//! A node's settings: identity, timeouts and limits.

use crate::id::{Incarnation, NodeId};
use crate::membership::Member;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// One node's settings. The members of the cluster are a [`Configuration`](crate::Configuration).
///
/// Start from [`Config::new`] and assign the fields that should differ, here and in the nested
/// settings. Later releases may add fields.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Config {
    /// This node's ID.
    pub id: NodeId,
    /// A random number other than 0, which is drawn when the node's storage is created and is kept
    /// in it. A node that has lost its storage **must** draw a new one.
    pub incarnation: Incarnation,
    /// The members to bootstrap the cluster with, identical on all of them and at every restart.
    /// They apply until the log contains a configuration. Empty for a node that joins later or has
    /// lost its data; such a node waits for a leader to admit it.
    ///
    /// Give them to an empty node only if the cluster is known to be new. A majority of wiped nodes
    /// that have them, and hear of no other member in time, bootstraps a second cluster.
    pub initial_members: Vec<Member>,
    /// Seeds the election timeouts and the numbers of read requests. It **must** differ between
    /// restarts, or a late reply to the previous process could confirm a stale read.
    pub seed: u64,
    /// The longest time that a peer takes to connect. A node that would bootstrap a cluster waits
    /// that much longer, so that an existing cluster can reach it first.
    pub bootstrap_delay: Option<Duration>,
    /// Whether this node is the only initial member, and any peer that it may have had is sure to
    /// [link](crate::Hint::PeerLinked) within the [`bootstrap_delay`](Self::bootstrap_delay). If
    /// none does, it then bootstraps without waiting for an election timeout too. Off by default.
    pub expects_no_peer: bool,
    /// Whether this node began with a state that an operator has restored. Its cluster is then no
    /// accident, and does not stop for what is left of an older one. Off by default.
    pub is_restored: bool,
    /// Whether the storage may lack votes or entries that this node has promised, as an old copy
    /// does. Its vote then counts only in a unanimous election, until [`Event::Confirmed`]. Set it
    /// at every restart before that event. Off by default.
    ///
    /// [`Event::Confirmed`]: crate::Event::Confirmed
    pub is_unconfirmed: bool,
    /// Whether all nodes encode the same bytes for a snapshot of the same entry. A new leader then
    /// resumes its predecessor's transfer, which otherwise starts again. Off by default.
    pub identical_snapshots: bool,
    /// Whether the caller keeps a snapshot for as long as it [is being
    /// sent](crate::Inspection::sent_snapshots), even if it has taken newer ones. Otherwise each
    /// new snapshot restarts the transfers. This is useful if the caller also keeps the [log on
    /// disk](crate::Input::LogStart). Off by default.
    pub keeps_sent_snapshots: bool,
    /// The additions to the paper's elections that are in use.
    pub extensions: Extensions,
    /// Timeouts and intervals.
    pub timing: Timing,
    /// Bounds on sizes and counts.
    pub limits: Limits,
}

impl Config {
    /// The default settings for a node. The fields of the same names explain the arguments.
    pub fn new(
        id: NodeId,
        incarnation: Incarnation,
        initial_members: Vec<Member>,
        seed: u64,
    ) -> Self {
        Self {
            id,
            incarnation,
            initial_members,
            seed,
            bootstrap_delay: None,
            expects_no_peer: false,
            is_restored: false,
            is_unconfirmed: false,
            identical_snapshots: false,
            keeps_sent_snapshots: false,
            extensions: Extensions::default(),
            timing: Timing::default(),
            limits: Limits::default(),
        }
    }
}

/// Additions to the rules of Figure 2 that keep a cluster available under partial faults. Safety
/// depends on neither of them. The default enables both.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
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

    /// Chooses the two additions of the same names.
    pub const fn new(pre_vote: bool, check_quorum: bool) -> Self {
        Self { pre_vote, check_quorum }
    }
}

impl Default for Extensions {
    fn default() -> Self {
        Self { pre_vote: true, check_quorum: true }
    }
}

/// Timeouts and intervals. By default, heartbeats are 50 ms apart, and elections begin after 300 to
/// 600 ms.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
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
    /// Enables read leases (thesis §6.4.1), with this bound on clock drift in percent (below 100).
    /// While its read lease lasts, a leader serves reads without contacting a quorum.
    ///
    /// This is safe only if every clock stays within the bound. With `None`, a quorum confirms
    /// every read and no clock is trusted.
    pub read_lease_drift_percent: Option<u32>,
    /// How long the caller's clients wait. A disk that completes no write for this long counts as
    /// hung, and a leader that commits nothing for half of it as congested.
    pub request_timeout: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self::new(Duration::from_millis(300), Duration::from_millis(50))
    }
}

impl Timing {
    /// Derives all timeouts from the minimum election timeout and the heartbeat interval. Read
    /// leases are off.
    pub fn new(election_timeout: Duration, heartbeat_interval: Duration) -> Self {
        let election_timeout_max = election_timeout * 2;
        Self {
            heartbeat_interval,
            election_timeout_min: election_timeout,
            election_timeout_max,
            batch_delay: Duration::from_millis(8).min(heartbeat_interval),
            read_lease_drift_percent: None,
            // A request should outlast a few elections.
            request_timeout: Duration::from_secs(5).max(election_timeout_max * 4),
        }
    }

    /// How long a healthy follower may wait for its leader at most. An election takes less.
    pub fn lag_limit(&self) -> Duration {
        (3 * self.election_timeout_max).max(self.request_timeout / 2)
    }

    /// For how many milliseconds after hearing from a leader this node neither votes nor campaigns.
    /// Zero without read leases, because the node then makes no such promise.
    pub(crate) fn lease_promise_ms(&self) -> u32 {
        let promise = self.read_lease_drift_percent.map(|_| self.election_timeout_min.as_millis());
        u32::try_from(promise.unwrap_or(0)).unwrap_or(u32::MAX)
    }
}

/// Bounds on sizes and counts. Nodes of one cluster may have different ones.
///
/// The limits on members, reads, held messages, writes, the entries of a message and what is in
/// flight must be above 0.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Limits {
    /// Maximum number of members, including learners. The leader replicates to each of them.
    pub members_max: usize,
    /// A learner counts as caught up if it lags by at most this many entries and they all fit
    /// within `inflight_bytes_max`. It then gets them within an election timeout (thesis §4.2.1).
    pub promotion_lag_max: u64,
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
    /// in flight must fit into the space that the caller reserves for a full disk.
    pub write_bytes_max: usize,
    /// How many entries covered by the snapshot stay in memory, so that a slightly lagging
    /// follower needs neither the disk nor the snapshot. The default is 20,000.
    pub log_keep_entries: u64,
    /// Maximum bytes of those retained entries. The default is 8 MiB.
    pub log_keep_bytes: usize,
    /// How many reads may wait for their confirmation. Beyond that, the oldest may be dropped.
    pub reads_max: usize,
    /// A leader counts as congested while more bytes of entries wait for their turn on its disk.
    pub unwritten_bytes_max: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            members_max: 16,
            promotion_lag_max: 32_768,
            append_bytes_max: 256 << 10,
            append_entries_max: 4_096,
            batch_entries_max: 512,
            held_messages_max: 1_024,
            inflight_messages_max: 64,
            inflight_bytes_max: 8 << 20,
            writes_max: 4,
            write_bytes_max: 2 << 20,
            log_keep_entries: 20_000,
            log_keep_bytes: 8 << 20,
            reads_max: 16_384,
            unwritten_bytes_max: 8 << 20,
        }
    }
}
