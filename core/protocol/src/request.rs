//! The client API: requests and responses.

mod cluster_identity;
mod excerpt;
mod shorthand;
mod size;
mod waits;

pub use cluster_identity::{ClusterIdentity, wrong_cluster_message};
pub use excerpt::{EntryContent, EntrySummary, FollowerProgress, LogExcerpt};
pub use size::ReplySize;
pub use waits::{Stall, Wait, Waits};

use crate::api::{
    Alarm, AuthInfo, Backups, ChangePage, KeyHistory, LeaseInfo, LeaseList, LeasePage, LeaseUsage,
    LogPage, Outcome, RangeResult, Read, Receipt, Renewed, ReplicaCount, Session, StoreHash, Txn,
    TxnResult, Usage, Write,
};
use crate::config::Limits;
use crate::error::{Error, Limit};
use crate::id::{Incarnation, Index, NodeId, Revision, Term};
use crate::time::UnixTime;
use raft_kv_consensus::{
    Change, ChangePreview, Configuration, DiskHealth, Hold, Member, NotReady, RoleName,
};
use serde::{Deserialize, Serialize};

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Request {
    /// Modifies the store.
    Write {
        /// Makes retries idempotent. Without a session, a resent write may be applied twice.
        #[serde(default)]
        session: Option<Session>,
        /// The operation.
        #[serde(deserialize_with = "shorthand::deserialize")]
        write: Write,
        /// Whether to wait briefly for slower voters and report how many have the write on disk.
        /// Applies to a transaction that does not [need the history](Write::needs_history).
        #[serde(default)]
        count_replicas: bool,
    },
    /// Reads the store.
    Read {
        /// What to read.
        #[serde(deserialize_with = "shorthand::deserialize")]
        read: Read,
        /// The required consistency.
        #[serde(default)]
        consistency: Consistency,
    },
    /// Returns the status of the receiving node.
    Status,
    /// Changes the cluster membership (§6). Must be sent to the leader, which responds once the
    /// change is committed. A learner that is meant to become a voter is promoted automatically
    /// when it has caught up.
    Change {
        /// What to change.
        change: Change,
        /// Whether to only validate and preview the change.
        #[serde(default)]
        dry_run: bool,
    },
    /// Transfers leadership (thesis §3.10). Must be sent to the leader, which responds once another
    /// node has become leader.
    Transfer {
        /// The transferee. Defaults to the voter with the longest log.
        #[serde(default)]
        to: Option<NodeId>,
    },
    /// Finalizes an upgrade by raising the cluster version, after which older builds cannot run.
    /// Must be sent to the leader, which refuses unless every member is up and supports it.
    Finalize {
        /// The new version. One that the cluster has reached already changes nothing.
        version: u32,
    },
    /// Summarizes a few entries of the receiving node's log, committed or not. Any user may ask,
    /// but sees only the keys that they may read.
    LogExcerpt {
        /// The index of the first entry. The log need not have it.
        first: Index,
    },
}

/// The consistency level of a read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Consistency {
    /// The read sees every write acknowledged before it started (thesis §6.4).
    #[default]
    Linearizable,
    /// The read sees whatever the receiving node has applied. Fast, but possibly stale.
    Local,
}

/// The response to a [`Request`].
pub type Response = Result<Reply, Error>;

/// The result of a successful request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reply {
    /// The node's status.
    Status(Box<Status>),
    /// The membership change is committed or, in a dry run, would be accepted.
    Changed(Box<Changed>),
    /// Leadership was transferred.
    Transferred {
        /// The new leader.
        leader: NodeId,
    },
    /// The result of [`Write::Txn`] or [`Read::Txn`].
    Txn(TxnResult),
    /// The result of [`Read::Range`].
    Range(RangeResult),
    /// The result of [`Read::History`].
    History(KeyHistory),
    /// The result of [`Write::Grant`], [`Write::KeepAlive`] or [`Read::Lease`].
    Lease(LeaseInfo),
    /// The result of [`Read::Leases`].
    Leases(LeaseList),
    /// The result of [`Read::Hash`].
    Hash(StoreHash),
    /// Any other write is committed and applied.
    Done {
        /// The store's revision after the write.
        revision: Revision,
    },
    /// The result of [`Read::Auth`].
    Auth(AuthInfo),
    /// The result of [`Read::Changes`].
    Changes(Box<ChangePage>),
    /// The result of [`Read::Usage`].
    Usage(Box<Usage>),
    /// The result of [`Read::Log`].
    Log(Box<LogPage>),
    /// The result of [`Read::LeasePage`].
    LeasePage(LeasePage),
    /// The result of [`Read::LeaseUsage`].
    LeaseUsage(LeaseUsage),
    /// The result of [`Write::KeepAliveBatch`].
    Renewed(Renewed),
    /// The result of [`Request::LogExcerpt`].
    LogExcerpt(Box<LogExcerpt>),
}

/// The result or preview of a membership change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changed {
    /// The configuration before the change.
    pub before: Configuration,
    /// The configuration after the change. With joint consensus, this is the final configuration.
    pub after: Configuration,
    /// The members that the leader is in contact with, including itself.
    pub up: Vec<NodeId>,
    /// The index of the configuration entry, or `None` in a dry run.
    pub index: Option<Index>,
}

/// The leader's reply to a forwarded write. The forwarding node expands it into a [`Reply`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Applied {
    /// The log entry that executed the write.
    pub index: Index,
    /// What the write did.
    pub outcome: Outcome,
    /// How many voters have the write on disk, if the request set `count_replicas`.
    pub replicas: Option<ReplicaCount>,
}

/// A node's view of itself and the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Status {
    /// The node's ID.
    pub node: NodeId,
    /// Its role.
    pub role: RoleName,
    /// Its term.
    pub term: Term,
    /// The current leader, if known.
    pub leader: Option<NodeId>,
    /// The last index of its log.
    pub last_index: Index,
    /// The last index that is on its disk.
    pub durable_index: Index,
    /// Its commit index.
    pub commit_index: Index,
    /// The last index applied to its store; 0 while it is still loading its snapshot.
    pub applied_index: Index,
    /// The last index covered by its latest snapshot.
    pub snapshot_index: Index,
    /// The number of keys in its store.
    pub keys: u64,
    /// The rest of its store's state.
    pub store: StoreStatus,
    /// The health of its disk.
    pub disk: DiskHealth,
    /// Its connections, buffers and disk space. The driver fills them in.
    #[serde(default)]
    pub resources: Resources,
    /// Its latest configuration, committed or not.
    pub configuration: Configuration,
    /// The index at which that configuration took effect, or that of a later snapshot.
    #[serde(default)]
    pub configuration_index: Index,
    /// The replication progress of the other members. Empty unless this node is the leader.
    pub followers: Vec<FollowerStatus>,
    /// Why the node is not ready. Empty if it is.
    pub not_ready: Vec<NotReady>,
    /// How its store compares with those of the other members.
    pub state_check: StateCheckStatus,
    /// The alarms that an administrator or a leader has raised.
    #[serde(default)]
    pub alarms: Vec<Alarm>,
    /// The latest backups that clients have reported.
    #[serde(default)]
    pub backups: Backups,
    /// The largest transaction that this node admits.
    #[serde(default)]
    pub txn_limits: TxnLimits,
    /// The [first cluster](crate::api::Lineage::first_cluster) of its lineage.
    #[serde(default)]
    pub first_cluster: Incarnation,
    /// `Store::wall_time_lead`, in whole seconds.
    #[serde(default)]
    pub wall_time_lead_seconds: u64,
    /// How writes have waited at this node.
    #[serde(default)]
    pub waits: Waits,
    /// The disk that has no space left, if there is one. That is so before `disk` says that the
    /// node can log nothing more.
    #[serde(default)]
    pub full_disk: Option<FullDisk>,
    /// How much of its retention this node's undo history spans. A binary frame has it at its end,
    /// where a client of protocol version 8 can be spared it.
    #[serde(default, skip_serializing_if = "Option::is_none", with = "crate::text::only")]
    pub undo: Option<UndoStatus>,
}

/// The reach of a node's undo history in time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UndoStatus {
    /// For how long a change should be kept. It is 0 if the node keeps no undo history.
    pub retention_seconds: u64,
    /// The node has every change of this many seconds. The time in which the whole cluster was down
    /// does not count.
    pub reach_seconds: u64,
    /// Whether the lack of space, or a limit on its size, has made that less than the retention.
    pub is_cut_short: bool,
    /// Whether the node is getting earlier changes from other members.
    pub is_backfilling: bool,
    /// About how many more bytes the node's disk can take before the oldest changes have to go.
    pub spare_bytes: Option<u64>,
}

impl Status {
    /// Why the node is held, if it is.
    pub fn hold(&self) -> Option<Hold> {
        self.not_ready.iter().find_map(|reason| reason.hold())
    }

    /// The nodes that are known here to have committed writes which the majority lacks.
    pub fn nodes_with_lost_writes(&self) -> impl Iterator<Item = NodeId> {
        let own = self.not_ready.contains(&NotReady::LostWrites).then_some(self.node);
        let alarms = self.alarms.iter().filter(|alarm| !alarm.stops_writes());
        alarms.map(|alarm| alarm.node).filter(move |node| Some(*node) != own).chain(own)
    }
}

/// Which of a node's disks is full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FullDisk {
    /// That of the data directory, which usually has the log too.
    Data,
    /// That of `--wal-dir`.
    Log,
}

/// The limits on one transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnLimits {
    /// The limit on its [length](Txn::length).
    pub operations_max: u64,
    /// The limit on its [size](Txn::size) in bytes.
    pub bytes_max: u64,
}

/// What a node has learned from comparing the hash of its store with the other members'.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateCheckStatus {
    /// The result of the latest check that had one.
    pub result: StateCheckResult,
    /// The last entry at which a quorum had the same state as this node, or 0 if there has been
    /// none since the node started.
    pub verified_index: Index,
    /// The members whose state is wrong or, without a majority, may be. Can include this node.
    pub suspects: Vec<NodeId>,
}

/// The result of a state check. Variant order is part of the wire format: only append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StateCheckResult {
    /// No check has had a result since the node started or installed a snapshot.
    #[default]
    Unverified,
    /// A quorum has the same state as this node.
    Verified,
    /// Another member's state differs, and no quorum agrees on any. All nodes keep serving.
    NoMajority,
    /// A quorum agrees on another state, so this node has stopped.
    Diverged,
}

/// A summary of a node's store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreStatus {
    /// The current revision.
    pub revision: Revision,
    /// The lowest readable revision, or 0 if the store has never been compacted.
    pub compact_revision: Revision,
    /// The approximate size of the keys, the leases and the history, before compression. It falls
    /// at once with a compaction, although the node may free the memory only after a checkpoint.
    pub bytes: u64,
    /// How much of `quota_bytes` the keys and leases use. If another limit is the nearest,
    /// this is the share of `quota_bytes` that they use of that limit.
    #[serde(default)]
    pub used_bytes: u64,
    /// The cluster's quota, or its capacity if there is no smaller quota. `None` until a leader has
    /// set either.
    #[serde(default)]
    pub quota_bytes: Option<u64>,
    /// The disk limit, which bounds `bytes`. `None` until a leader has set it.
    #[serde(default)]
    pub capacity_bytes: Option<u64>,
    /// The limit that follows the nodes' memory. `None` until a leader has set it.
    #[serde(default)]
    pub memory_limit_bytes: Option<u64>,
    /// What counts against that: the keys and leases without their large values.
    #[serde(default)]
    pub memory_used_bytes: u64,
    /// The limit of which the store uses the largest share.
    #[serde(default)]
    pub nearest_limit: Limit,
    /// The number of leases.
    pub leases: u64,
    /// The number of watches at this node.
    pub watches: u64,
    /// The version of the command set that every member can apply.
    pub cluster_version: u32,
    /// How often the capacity has forced out history before its time, since the node started.
    #[serde(default)]
    pub history_evictions: u64,
    /// If that happened in the last 10 minutes, how far back the history then reached.
    #[serde(default)]
    pub history_cut_to_seconds: Option<u64>,
    /// The oldest revision to which this node can undo changes. It is at most `compact_revision`.
    #[serde(default)]
    pub oldest_revision: Revision,
    /// The time of that revision, or 0 if it is unknown.
    #[serde(default)]
    pub oldest_time: UnixTime,
    /// The approximate disk space of this node's undo history in bytes.
    #[serde(default)]
    pub undo_bytes: u64,
    /// About how many bytes of this node's files the current keys and their values need.
    #[serde(default)]
    pub stored_bytes: u64,
    /// This node's large values.
    #[serde(default)]
    pub values: ValueStatus,
}

/// Where a node has its large values. The counts begin at its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ValueStatus {
    /// The memory that they take in bytes, including the dirty ones.
    pub cache_bytes: u64,
    /// The size of the cache in bytes. It shrinks while the node is short of memory.
    pub cache_bytes_max: u64,
    /// The memory of those that are not in a file yet, in bytes.
    pub dirty_bytes: u64,
    /// The total length of the files in bytes.
    pub file_bytes: u64,
    /// How many were read from a file for clients.
    pub misses: u64,
    /// How many reads have found corruption.
    pub failed_reads: u64,
    /// How many files are corrupt, and not yet repaired.
    pub corrupt_files: u64,
    /// Whether a journal file that a restart needs is corrupt, and not yet
    /// written again from memory.
    pub has_corrupt_journal: bool,
    /// Whether the node's files may still have bytes from before the last [purge](Write::Purge).
    pub is_purging: bool,
    /// The length of the value files that it has yet to check or rewrite for that, in bytes.
    pub unpurged_bytes: u64,
}

impl StoreStatus {
    /// Whether the store has reached a limit, and so rejects writes that add to it.
    pub fn is_full(&self) -> bool {
        self.quota_bytes.is_some_and(|quota| self.used_bytes >= quota)
    }

    /// The size of the nearest limit in bytes.
    pub fn limit_bytes(&self) -> Option<u64> {
        match self.nearest_limit {
            Limit::Disk => self.capacity_bytes,
            Limit::Memory => self.memory_limit_bytes,
            Limit::Quota => self.quota_bytes,
        }
    }

    /// The limit that forces out history, if any does.
    pub fn evicting_limit(&self) -> Limit {
        let fills_disks = self.capacity_bytes.is_some_and(|limit| self.bytes >= limit / 8 * 7);
        if fills_disks { Limit::Disk } else { Limit::Memory }
    }

    /// What the keys and leases count for against the nearest limit, in bytes.
    pub fn nearest_used_bytes(&self) -> u64 {
        let Some((quota, limit)) = self.quota_bytes.zip(self.limit_bytes()) else {
            return self.used_bytes;
        };
        let scaled = u128::from(self.used_bytes) * u128::from(limit) / u128::from(quota.max(1));
        scaled.try_into().unwrap_or(u64::MAX)
    }

    /// How much of its nearest limit the store uses, such as `12 % of 2.0 GiB`, if it has one.
    pub fn quota_use(&self) -> Option<String> {
        let percent = self.used_bytes.saturating_mul(100) / self.quota_bytes?.max(1);
        Some(format!("{percent} % of {}", crate::text::size(self.limit_bytes()?)))
    }

    /// The size that etcd's tools should compare with `quota_bytes`. It includes the history, and
    /// is never 0, because they divide by it. It is both `dbSize` and `dbSizeInUse`, whose
    /// difference is what a defragmentation would free.
    pub fn database_bytes(&self) -> u64 {
        self.scale_to_quota(self.bytes, self.capacity_bytes).max(self.used_bytes).max(1)
    }

    /// Converts a part of `limit` into the same share of `quota_bytes`.
    pub fn scale_to_quota(&self, bytes: u64, limit: Option<u64>) -> u64 {
        let Some((quota, limit)) = self.quota_bytes.zip(limit) else { return bytes };
        let scaled = u128::from(bytes) * u128::from(quota) / u128::from(limit.max(1));
        scaled.try_into().unwrap_or(u64::MAX)
    }
}

/// The resources of a node's process. They are zero in a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Resources {
    /// The number of client connections.
    pub connections: u64,
    /// The limit on `connections`.
    pub connections_max: u64,
    /// The number of connections that are admitted neither as a client nor as a peer.
    pub pending_connections: u64,
    /// The memory that is reserved for requests, replies, watches and events.
    pub buffer_bytes: u64,
    /// The limit on `buffer_bytes`.
    pub buffer_bytes_max: u64,
    /// The free space for the data directory, if it is known.
    pub disk_free_bytes: Option<u64>,
}

/// A follower as its leader sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerStatus {
    /// The follower.
    pub node: NodeId,
    /// The highest index known to match the leader's log and be durable on the follower.
    pub match_index: Index,
    /// Milliseconds since its last response, or `None` if it has not responded in this term.
    pub last_contact_ms: Option<u64>,
}

impl Request {
    /// Whether the client itself must send this request to the leader, because no node forwards it.
    pub fn is_for_leader(&self) -> bool {
        matches!(self, Self::Change { .. } | Self::Transfer { .. } | Self::Finalize { .. })
    }

    /// Validates the request of a client against the `limits` of the node that it has reached.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] if its keys and values, or an address, exceed their limit.
    /// [`Error::TooManyOperations`] if its transaction is too long.
    /// [`Error::Invalid`] if an address is not printable ASCII. Any error of [`Write::validate`]
    /// and [`Read::validate`].
    pub fn validate(&self, limits: &Limits) -> Result<(), Error> {
        match self {
            Self::Write { write: Write::Txn(txn), .. } if txn.length() > limits.txn_ops_max => {
                Err(Error::TooManyOperations)
            }
            Self::Write { write, .. } => {
                write.validate()?;
                Error::check_size(limits.request_bytes_max, write.size())
            }
            Self::Read { read, .. } => read.validate_within(limits),
            Self::Change {
                change:
                    Change::Add { member: Member { address, .. }, .. }
                    | Change::Replace { by: Member { address, .. }, .. }
                    | Change::Update { address, .. },
                ..
            } => {
                Error::check_size(limits.address_bytes_max, address.len())?;
                let is_printable = address.bytes().all(|byte| byte.is_ascii_graphic());
                let reason = "the address contains invalid characters; write it as host:port";
                is_printable.then_some(()).ok_or(Error::Invalid { reason: reason.to_owned() })
            }
            Self::Change { .. } | Self::Transfer { .. } | Self::Finalize { .. } => Ok(()),
            Self::Status | Self::LogExcerpt { .. } => Ok(()),
        }
    }
}

impl From<Write> for Request {
    /// A write without a session of its own.
    fn from(write: Write) -> Self {
        Self::Write { session: None, write, count_replicas: false }
    }
}

impl From<Read> for Request {
    /// A linearizable read.
    fn from(read: Read) -> Self {
        Self::Read { read, consistency: Consistency::Linearizable }
    }
}

impl From<Txn> for Request {
    /// A transaction that cannot write becomes a linearizable read, which bypasses the log.
    fn from(txn: Txn) -> Self {
        if txn.is_read_only() { Read::Txn(txn).into() } else { Write::Txn(txn).into() }
    }
}

/// Converts a [`Reply`] to the type that its request yields.
macro_rules! typed_replies {
    ($($type:ty: $pattern:pat => $value:expr,)*) => {$(
        impl TryFrom<Reply> for $type {
            type Error = Error;

            /// Fails with [`Error::Invalid`] if the reply belongs to another kind of request.
            fn try_from(reply: Reply) -> Result<Self, Error> {
                let $pattern = reply else {
                    let reason = "the reply does not match the request; use the same version of \
                                  the client and raft-kv";
                    return Err(Error::Invalid { reason: reason.to_owned() });
                };
                Ok($value)
            }
        }
    )*};
}

typed_replies! {
    TxnResult: Reply::Txn(result) => result,
    RangeResult: Reply::Range(result) => result,
    KeyHistory: Reply::History(history) => history,
    LeaseInfo: Reply::Lease(lease) => lease,
    LeaseList: Reply::Leases(leases) => leases,
    LeasePage: Reply::LeasePage(page) => page,
    LeaseUsage: Reply::LeaseUsage(usage) => usage,
    Renewed: Reply::Renewed(batch) => batch,
    StoreHash: Reply::Hash(hash) => hash,
    AuthInfo: Reply::Auth(info) => info,
    ChangePage: Reply::Changes(page) => *page,
    Usage: Reply::Usage(usage) => *usage,
    LogPage: Reply::Log(page) => *page,
    Status: Reply::Status(status) => *status,
    Changed: Reply::Changed(changed) => *changed,
    Revision: Reply::Done { revision } => revision,
    NodeId: Reply::Transferred { leader } => leader,
}

impl Reply {
    /// The receipt, if this is the reply to a [`Write::Txn`].
    pub fn receipt(&self) -> Option<Receipt> {
        if let Self::Txn(result) = self { result.receipt } else { None }
    }

    /// Builds the reply to a membership change. `index` is `None` for a dry run.
    pub fn changed(preview: ChangePreview, index: Option<Index>) -> Self {
        let ChangePreview { before, next, up } = preview;
        let after = if next.is_joint() { next.after_joint() } else { next };
        Self::Changed(Box::new(Changed { before, after, up, index }))
    }
}
