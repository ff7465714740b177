//! The errors that clients see. The Rust API, the wire protocol, HTTP statuses and exit codes all
//! derive from this one list.

mod alarm;
mod auth;
mod limit;

pub use alarm::AlarmKind;
pub use auth::AuthError;
pub use limit::Limit;

use crate::id::{ClusterId, NodeId, Revision};
use raft_kv_consensus as raft;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Why a request failed. `Display` gives one line of the form `what happened; what to do`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Error {
    /// The key does not exist.
    NotFound,
    /// The write's condition did not hold, so nothing was written.
    ConditionFailed {
        /// The key's current revision, or `None` if it does not exist.
        revision: Option<Revision>,
    },
    /// No quorum is available to confirm the read or store the write. The request was not executed.
    NoQuorum,
    /// This node is not the leader and cannot forward the request. The request was not executed.
    NotLeader {
        /// The current leader, if known.
        hint: Option<NodeId>,
    },
    /// The write may or may not take effect. Retrying with the same session and sequence number is
    /// safe.
    OutcomeUnknown,
    /// The session was evicted, so the store cannot tell whether this write was already applied.
    SessionExpired,
    /// A later write of the same session has been applied, so this one is a delayed duplicate; or
    /// another write has used this sequence number.
    SequencePassed,
    /// The request, or the result of a read, exceeds a size limit. Nothing was written.
    TooLarge {
        /// The limit in bytes.
        limit: u64,
        /// The actual size in bytes.
        actual: u64,
    },
    /// Backpressure: too many requests are pending. The request was not executed.
    Overloaded {
        /// The suggested delay before a retry, in milliseconds.
        retry_after_ms: u64,
    },
    /// The node's disk is full. The request was not executed.
    DiskFull,
    /// The request is not permitted and was not executed.
    Denied {
        /// What was denied, and why.
        reason: String,
    },
    /// The request is malformed and was not executed.
    Invalid {
        /// What is wrong with it.
        reason: String,
    },
    /// The node belongs to another cluster.
    ClusterMismatch {
        /// The responding node's cluster.
        have: ClusterId,
        /// The cluster that the caller expected.
        want: ClusterId,
    },
    /// The node uses another protocol version.
    VersionMismatch {
        /// The responding node's version.
        have: u8,
        /// The caller's version.
        want: u8,
    },
    /// The leader rejected a membership change or leadership transfer, or the transfer timed out.
    Refused {
        /// The reason for the rejection.
        reason: ConfChangeError,
    },
    /// Another live process is connected with the same node ID, using either another data directory
    /// or a copy of the same one.
    NodeTaken {
        /// The duplicated node ID.
        node: NodeId,
    },
    /// The node's data directory is a stale copy: a peer has seen a later start of the same
    /// incarnation.
    OlderCopy {
        /// The node with the stale directory.
        node: NodeId,
    },
    /// The node does not have the cluster's state yet. The request was not executed.
    Incomplete,
    /// The requested revision has been compacted. Nothing was written.
    Compacted {
        /// The lowest readable revision.
        compact_revision: Revision,
    },
    /// The requested revision does not exist yet. Nothing was written.
    FutureRevision {
        /// The current revision.
        revision: Revision,
    },
    /// The lease has expired, was revoked, or never existed. Nothing was written.
    LeaseNotFound,
    /// A lease with the requested ID exists already.
    LeaseExists,
    /// The transaction could put a key twice, or put and delete it. It was not executed.
    DuplicateKey,
    /// The transaction has too many operations, nested transactions or overlapping ranges, or
    /// compares too many large values. It was not executed.
    TooManyOperations,
    /// The transaction was executed, but its result is too large for a response.
    ResultOmitted {
        /// The store's revision after the transaction.
        revision: Revision,
        /// Whether its comparisons held.
        succeeded: bool,
    },
    /// The caller is unknown or lacks a permission, or a change to users or roles is impossible.
    /// The request was not executed.
    Auth {
        /// The reason.
        reason: AuthError,
    },
    /// The node is [held](crate::raft::Hold). The request was not executed.
    Held,
    /// The store has reached its quota or its capacity, and the write would add to it. Nothing was
    /// written.
    QuotaExceeded {
        /// The size of the limit in bytes.
        quota: u64,
        /// Which limit that is.
        #[serde(default)]
        limit: Limit,
    },
    /// The node cannot apply the cluster's writes. The request was not executed.
    Unavailable,
    /// An administrator has raised an alarm that stops this write. Nothing was written.
    Alarm {
        /// The kind of that alarm.
        kind: AlarmKind,
    },
    /// The node cannot read a value from its disk. The request was not executed, and another node
    /// may have an intact copy.
    CorruptValue,
    /// The node's undo history has lost a value of one change. Its other changes can be read, and
    /// another node may have this one too.
    LostChange {
        /// The revision of the change.
        revision: Revision,
    },
}

impl From<AuthError> for Error {
    fn from(reason: AuthError) -> Self {
        Self::Auth { reason }
    }
}

impl From<raft::Error> for Error {
    fn from(error: raft::Error) -> Self {
        use ConfChangeError as Reason;
        let reason = match error {
            raft::Error::NotLeader { hint } => return Self::NotLeader { hint },
            raft::Error::DiskFull => return Self::DiskFull,
            raft::Error::NoQuorum => return Self::NoQuorum,
            raft::Error::InProgress => Reason::InProgress,
            raft::Error::TermNotCommitted => Reason::TermNotCommitted,
            raft::Error::AlreadyAMember(node) => Reason::AlreadyAMember(node),
            raft::Error::AddressTaken { by } => Reason::AddressTaken { by },
            raft::Error::NotAMember(node) => Reason::NotAMember(node),
            raft::Error::AlreadyAVoter(node) => Reason::AlreadyAVoter(node),
            raft::Error::NotAVoter(node) => Reason::NotAVoter(node),
            raft::Error::Silent(node) => Reason::Silent(node),
            raft::Error::Lagging { node, entries } => Reason::Lagging { node, entries },
            raft::Error::LosesQuorum { voters, up } => Reason::LosesQuorum { voters, up },
            raft::Error::LastVoter => Reason::LastVoter,
            raft::Error::NoOtherVoter => Reason::NoOtherVoter,
            raft::Error::AlreadyLeader(node) => Reason::AlreadyLeader(node),
            raft::Error::TransferInProgress => Reason::TransferInProgress,
            raft::Error::TooManyMembers => Reason::Full,
            other => return Self::Invalid { reason: other.to_string() },
        };
        Self::Refused { reason }
    }
}

impl Error {
    /// Fails with [`Error::TooLarge`] if `actual` exceeds `limit`, both in bytes.
    pub fn check_size(limit: usize, actual: usize) -> Result<(), Self> {
        if actual > limit {
            return Err(Self::TooLarge { limit: limit as u64, actual: actual as u64 });
        }
        Ok(())
    }

    /// The stable name of the error, as in JSON.
    pub fn code(&self) -> &'static str {
        match self {
            Self::NotFound => "not_found",
            Self::ConditionFailed { .. } => "condition_failed",
            Self::NoQuorum => "no_quorum",
            Self::NotLeader { .. } => "not_leader",
            Self::OutcomeUnknown => "outcome_unknown",
            Self::SessionExpired => "session_expired",
            Self::SequencePassed => "sequence_passed",
            Self::TooLarge { .. } => "too_large",
            Self::Overloaded { .. } => "overloaded",
            Self::DiskFull => "disk_full",
            Self::QuotaExceeded { .. } => "quota_exceeded",
            Self::Refused { .. } => "refused",
            Self::NodeTaken { .. } => "node_taken",
            Self::OlderCopy { .. } => "older_copy",
            Self::Incomplete => "incomplete",
            Self::Denied { .. } => "denied",
            Self::Invalid { .. } => "invalid",
            Self::ClusterMismatch { .. } => "cluster_mismatch",
            Self::VersionMismatch { .. } => "version_mismatch",
            Self::Compacted { .. } => "compacted",
            Self::FutureRevision { .. } => "future_revision",
            Self::LeaseNotFound => "lease_not_found",
            Self::LeaseExists => "lease_exists",
            Self::DuplicateKey => "duplicate_key",
            Self::TooManyOperations => "too_many_operations",
            Self::ResultOmitted { .. } => "result_omitted",
            Self::Auth { reason } => reason.code(),
            Self::Held => "held",
            Self::Unavailable => "unavailable",
            Self::Alarm { .. } => "alarm",
            Self::CorruptValue => "corrupt_value",
            Self::LostChange { .. } => "lost_change",
        }
    }

    /// Whether the request certainly had no effect, and a retry on this or another node may
    /// succeed.
    pub fn is_retriable(&self) -> bool {
        matches!(
            self,
            Self::NoQuorum
                | Self::NotLeader { .. }
                | Self::Overloaded { .. }
                | Self::Incomplete
                | Self::Held
                | Self::Unavailable
                | Self::CorruptValue
                | Self::LostChange { .. }
        )
    }

    /// Whether the cause may pass by itself. Unlike after a [retriable](Self::is_retriable) error,
    /// the request may have been executed.
    pub fn is_transient(&self) -> bool {
        use ConfChangeError::{InProgress, TermNotCommitted, TransferInProgress};
        match self {
            Self::OutcomeUnknown
            | Self::Refused { reason: InProgress | TermNotCommitted | TransferInProgress } => true,
            error => error.is_retriable(),
        }
    }

    /// Whether a working node has turned the request down, so that it has had no effect.
    pub fn is_refusal(&self) -> bool {
        let may_be_executed = matches!(
            self,
            Self::ResultOmitted { .. } | Self::SessionExpired | Self::SequencePassed
        );
        matches!(self, Self::Overloaded { .. } | Self::DiskFull)
            || !(may_be_executed || self.is_transient())
    }

    /// Whether the request may succeed after a new log-in.
    pub fn needs_login(&self) -> bool {
        matches!(self, Self::Auth { reason } if reason.needs_login())
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NotFound => write!(f, "key not found; check the key, or list keys by prefix"),
            Self::ConditionFailed { revision: Some(revision) } => {
                write!(f, "condition failed: the key is at revision {revision}; read it and retry")
            }
            Self::ConditionFailed { revision: None } => {
                write!(f, "condition failed: the key does not exist; read it and retry")
            }
            Self::NoQuorum => write!(
                f,
                "no quorum: the request was not executed; retry when a majority of voters is \
                 reachable"
            ),
            Self::NotLeader { hint: Some(node) } => {
                write!(f, "not the leader: the request was not executed; send it to node {node}")
            }
            Self::NotLeader { hint: None } => {
                write!(
                    f,
                    "no leader is known: the request was not executed; run raft-cli status to see \
                     whether an election is under way, or what the nodes wait for"
                )
            }
            Self::OutcomeUnknown => write!(
                f,
                "outcome unknown: the write may or may not take effect; read the key to check"
            ),
            Self::SessionExpired => write!(
                f,
                "session expired: the write may already have been applied; read the key to check"
            ),
            Self::SequencePassed => write!(
                f,
                "stale sequence number: another write of this session was already applied; use a \
                 higher sequence number"
            ),
            Self::TooLarge { limit, actual } => {
                write!(
                    f,
                    "too large: {actual} bytes exceeds the limit of {limit}; send less data, or \
                     read in pages"
                )
            }
            Self::Overloaded { retry_after_ms } => {
                write!(f, "overloaded: the request was not executed; retry in {retry_after_ms} ms")
            }
            Self::DiskFull => {
                write!(f, "disk full: the request was not executed; free disk space on the node")
            }
            Self::Alarm { kind } => write!(
                f,
                "alarm {kind}: an administrator has stopped writes; once the cause is gone, run \
                 raft-cli alarm disarm"
            ),
            Self::QuotaExceeded { quota, limit } => write!(
                f,
                "{limit} exceeded: the store has reached its {quota} bytes, and nothing was \
                 written; find the cause with raft-cli usage and delete keys, or {}",
                limit.remedy()
            ),
            Self::Refused { reason } => write!(f, "rejected: {reason}"),
            Self::NodeTaken { node } => {
                write!(f, "another process is already connected as node {node}; stop one of them")
            }
            Self::OlderCopy { node } => write!(
                f,
                "node {node}'s data directory is an old copy; its vote does not count until a \
                 leader has confirmed it"
            ),
            Self::Incomplete => write!(
                f,
                "this node does not have the cluster's data yet; use another node, or retry \
                 when it has caught up"
            ),
            Self::Unavailable => write!(
                f,
                "this node is behind the cluster, cut off from its leader or removed; use another \
                 node, and run raft-cli doctor"
            ),
            Self::LostChange { revision } => write!(
                f,
                "a value of the change at revision {revision} is corrupt in this node's undo \
                 history; use another node, or ask for other keys or revisions"
            ),
            Self::CorruptValue => write!(
                f,
                "a value is corrupt on this node's disk; use another node, and run raft-cli doctor"
            ),
            Self::Held => write!(
                f,
                "this node is held, and serves no key; use another node, and run raft-cli recover"
            ),
            Self::Compacted { compact_revision } => write!(
                f,
                "revision compacted: history starts at revision {compact_revision}; use a later \
                 revision"
            ),
            Self::FutureRevision { revision } => {
                write!(
                    f,
                    "future revision: the store is at revision {revision}; use an earlier one"
                )
            }
            Self::LeaseNotFound => {
                write!(f, "lease not found: it has expired or was revoked; grant a new lease")
            }
            Self::LeaseExists => write!(f, "lease already exists; choose another ID, or none"),
            Self::DuplicateKey => write!(
                f,
                "duplicate key: a transaction may put a key once, and not also delete it; remove \
                 one of the operations"
            ),
            Self::TooManyOperations => write!(
                f,
                "too many operations: a transaction may have the node's --max-txn-ops, including \
                 those of enclosing transactions, and 16 range comparisons or deletes over the \
                 same key, and may compare 64 MiB of values; split it"
            ),
            Self::ResultOmitted { revision, succeeded } => write!(
                f,
                "result too large: the transaction executed its {} branch; read the keys in pages \
                 at revision {revision}",
                if *succeeded { "success" } else { "failure" }
            ),
            Self::Auth { reason } => reason.fmt(f),
            Self::Denied { reason } => write!(f, "denied: {reason}"),
            Self::Invalid { reason } => write!(f, "invalid request: {reason}"),
            Self::ClusterMismatch { have, want } if have.has_same_addresses(*want) => write!(
                f,
                "wrong cluster: the node belongs to cluster {have}, not {want}, because one of \
                 them was restored from a backup; restart the client, or see raft-cli doctor; the \
                 nodes of one cluster must be restored from the same source with the same flags"
            ),
            Self::ClusterMismatch { have, want } => write!(
                f,
                "wrong cluster: the node belongs to cluster {have}, not {want}; check --cluster"
            ),
            Self::VersionMismatch { have, want } => write!(
                f,
                "wrong protocol version: the node uses version {have}, not {want}; upgrade the \
                 older side"
            ),
        }
    }
}

impl std::error::Error for Error {}

/// Why a membership change or leadership transfer failed. The `Display` text suggests a remedy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum ConfChangeError {
    /// Another change is in progress; only one is allowed at a time (§6).
    InProgress,
    /// The leader has not committed an entry of its own term yet (Ongaro's erratum to thesis §4.1).
    TermNotCommitted,
    /// The node is already a member.
    AlreadyAMember(NodeId),
    /// Another member has the same address.
    AddressTaken {
        /// That member.
        by: NodeId,
    },
    /// The node is not a member.
    NotAMember(NodeId),
    /// The node is already a voter.
    AlreadyAVoter(NodeId),
    /// The node is not a voter.
    NotAVoter(NodeId),
    /// The node has not responded recently.
    Silent(NodeId),
    /// The learner has not caught up (thesis §4.2.1).
    Lagging {
        /// The learner.
        node: NodeId,
        /// The number of entries it lacks.
        entries: u64,
    },
    /// Too few of the resulting voters are up and caught up to form a quorum.
    LosesQuorum {
        /// The number of voters after the change.
        voters: u32,
        /// How many of them are up and caught up.
        up: u32,
    },
    /// The last voter cannot be removed.
    LastVoter,
    /// The cluster has the maximum number of members.
    Full,
    /// No other voter is up to take over leadership.
    NoOtherVoter,
    /// The transferee is already the leader.
    AlreadyLeader(NodeId),
    /// A leadership transfer is in progress.
    TransferInProgress,
    /// The transferee was not elected within an election timeout, so the transfer was aborted.
    TransferTimedOut(NodeId),
    /// The node cannot apply the cluster's commands. Peers also reject its hello with this reason.
    TooOld {
        /// The node.
        node: NodeId,
        /// The highest cluster version that it supports.
        supported: u32,
        /// The cluster's version.
        required: u32,
    },
    /// An upgrade cannot be finalized, because a member does not support the new version.
    NotUpgraded {
        /// The member.
        node: NodeId,
        /// The highest cluster version that it supports.
        supported: u32,
        /// The new version.
        required: u32,
    },
}

impl fmt::Display for ConfChangeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::InProgress => {
                write!(f, "another membership change is in progress; retry when it has finished")
            }
            Self::TermNotCommitted => {
                write!(f, "the new leader has not committed an entry yet; retry in a moment")
            }
            Self::AlreadyAMember(node) => {
                write!(f, "node {node} is already a member; see `member list`")
            }
            Self::AddressTaken { by } => {
                write!(f, "node {by} already has that address; choose a different one")
            }
            Self::NotAMember(node) => write!(f, "node {node} is not a member; see `member list`"),
            Self::AlreadyAVoter(node) => {
                write!(f, "node {node} is already a voter; no action is needed")
            }
            Self::NotAVoter(node) => {
                write!(f, "node {node} is not a voter; choose a voter, or promote it first")
            }
            Self::Silent(node) => {
                write!(f, "node {node} is not responding; check that it is running and reachable")
            }
            Self::Lagging { node, entries } => {
                let entries = if *entries == 1 { "1 entry" } else { &format!("{entries} entries") };
                write!(f, "node {node} is lagging by {entries}; retry when it has caught up")
            }
            Self::LosesQuorum { voters, up } => write!(
                f,
                "the cluster would lose its quorum, since of {voters} remaining voters only {up} \
                 would be up and caught up; start the others or wait for them first"
            ),
            Self::LastVoter => {
                write!(f, "the last voter cannot be removed; add another voter first")
            }
            Self::Full => {
                write!(f, "the cluster has the maximum number of members; remove one first")
            }
            Self::NoOtherVoter => write!(f, "no other voter is up; start one first"),
            Self::AlreadyLeader(node) => {
                write!(f, "node {node} is already the leader; no action is needed")
            }
            Self::TransferInProgress => {
                write!(f, "a leadership transfer is in progress; retry in a moment")
            }
            Self::TooOld { node, supported, required } => write!(
                f,
                "node {node} supports cluster version {supported}, but the cluster is at version \
                 {required}; upgrade raft-kv on that node"
            ),
            Self::NotUpgraded { node, supported, required } => write!(
                f,
                "node {node} supports cluster version {supported}, not {required}; upgrade raft-kv \
                 on that node first"
            ),
            Self::TransferTimedOut(node) => write!(
                f,
                "the leadership transfer to node {node} timed out; check that it is up and retry"
            ),
        }
    }
}
