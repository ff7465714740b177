//! The store's reads and writes, their results, and their encoding in the log.

use crate::api::alarm::Alarm;
use crate::api::auth::{ACCESS_VERSION, AuthChange, AuthQuery, Caller};
use crate::api::backups::BackupRecord;
use crate::api::changes::ChangeQuery;
use crate::api::lease::{LeaseBatch, OwnedLeases, OwnerFilter, TTL_MAX};
use crate::api::range::{Item, KeyRange, Range};
use crate::api::stamp::Stamp;
use crate::api::txn::{Op, Shape, Txn, TxnOutcome};
use crate::api::validation::{check_key, check_keys};
use crate::bytes::Bytes;
use crate::config::Limits;
use crate::error::Error;
use crate::id::{ClientId, Index, LeaseId, Revision, Sequence};
use crate::text;
use crate::time::UnixTime;
use serde::{Deserialize, Serialize};

/// The highest cluster version that this build supports, and the one that a new cluster has.
///
/// A release that adds a command or a message between nodes, or changes what one does, raises this
/// number. Release 0.4 has version 3, and the lower numbers were never published.
pub const CLUSTER_VERSION_MAX: u32 = 7;

/// The cluster version that has added the agreement on the time, the backfill of the undo history,
/// and [`Target::AbsentSince`](crate::api::Target::AbsentSince).
pub const UNDO_VERSION: u32 = 5;

/// Identifies a write within a client session, for deduplication. See `raft_kv_store::session`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The session's random ID.
    pub client: ClientId,
    /// A commit index known when the session was opened, taken from the node's `Welcome` frame.
    pub opened: Index,
    /// The sequence number of this write. A retry reuses it.
    pub sequence: Sequence,
}

/// An operation that modifies the store. Variant order is part of the log format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Write {
    /// Executes a transaction. [`Write::set`] and [`Write::delete`] build the most common ones.
    Txn(Txn),
    /// Discards the history before `revision`, which itself stays readable.
    Compact {
        /// Must be above the last compacted revision, and at most the current one.
        revision: Revision,
    },
    /// Creates a lease, whose owner is the caller.
    Grant {
        /// The lease's ID. By default the store chooses one.
        #[serde(default)]
        id: Option<LeaseId>,
        /// The time to live in seconds.
        ttl: u64,
    },
    /// Restarts a lease's time to live.
    KeepAlive {
        /// The lease.
        id: LeaseId,
    },
    /// Ends a lease and deletes its keys in one revision.
    Revoke {
        /// The lease.
        id: LeaseId,
    },
    /// Advances the lease clock and ends the leases that have expired. Only leaders propose it.
    Tick,
    /// Changes the replicated settings. Only leaders propose it. Its encoding never changes, so
    /// that an outdated node can read the cluster version.
    Configure(Settings),
    /// Changes users, roles or permissions.
    Auth(AuthChange),
    /// Sets the store's limits on memory and on disk space. Only leaders propose it.
    SetLimits {
        /// The size of [`Limit::Memory`](crate::error::Limit::Memory) in bytes.
        memory: u64,
        /// The size of [`Limit::Disk`](crate::error::Limit::Disk) in bytes.
        disk: u64,
    },
    /// Gives every lease its full time to live again, after an outage. Only leaders propose it.
    RenewAll,
    /// Raises an alarm. Fails with [`Error::Alarm`] if there are
    /// [too many](crate::api::alarm::ALARMS_MAX) of its kind.
    Raise(Alarm),
    /// Ends an alarm, if it is raised.
    Disarm(Alarm),
    /// Records that a backup is stored.
    RecordBackup(BackupRecord),
    /// Ends these leases and deletes their keys in one revision. A client bounds the work by taking
    /// the range from a [page](Read::LeasePage).
    RevokeOwned(OwnedLeases),
    /// Renews those of several leases that exist.
    KeepAliveBatch(LeaseBatch),
    /// Sets the store's quota. Only leaders propose it.
    SetQuota {
        /// The limit on the logical size, if
        /// any.
        bytes: Option<u64>,
    },
    /// Discards all history, and has every node remove its bytes from its files, including the undo
    /// history and the log. That takes a while; see
    /// [`is_purging`](crate::request::ValueStatus::is_purging).
    Purge,
    /// Erases all values of these keys but the current ones, and has every node remove their bytes
    /// from its files. The history keeps the changes as [purged](Item::is_purged) items.
    PurgeKeys(KeyRange),
}

/// The settings that affect the result of applying a command. They are replicated state, so that
/// nodes with different flags or builds cannot diverge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Settings {
    /// The version of the command set that every member can apply. It is 0 until the first leader
    /// has chosen it, and a lower value in a later write is ignored.
    pub cluster_version: u32,
    /// The maximum number of client sessions. Beyond it, the least recently used are evicted.
    pub sessions_max: u32,
}

impl Default for Settings {
    /// The settings of a new store. Changing them changes the meaning of existing logs.
    fn default() -> Self {
        Self { cluster_version: 0, sessions_max: 100_000 }
    }
}

/// A read-only query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Read {
    /// Reads a key or a range of keys, at the current or an earlier revision.
    Range(Range),
    /// Evaluates a transaction that has no puts or deletes.
    Txn(Txn),
    /// Reads one page of a key's retained versions, newest first, including those in the
    /// undo history.
    History {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// Start below this revision: the `next` cursor of the previous page. With any other one,
        /// the pages may lack a version that was written before [`KeyHistory::oldest`].
        #[serde(default)]
        before: Option<Revision>,
    },
    /// Describes a lease.
    Lease {
        /// The lease.
        id: LeaseId,
        /// Whether to list its keys.
        #[serde(default)]
        keys: bool,
    },
    /// Lists the IDs of all leases, if they fit into one reply.
    Leases,
    /// Computes a checksum of the keys and their retained history, to compare replicas.
    Hash {
        /// Include the changes up to this revision. The default is the current one.
        #[serde(default)]
        revision: Option<Revision>,
    },
    /// Describes users or roles.
    Auth(AuthQuery),
    /// Reads one page of the retained changes to a range, with their times and authors.
    Changes(ChangeQuery),
    /// Measures the keys under a prefix, folder by folder.
    Usage {
        /// The prefix.
        #[serde(with = "text")]
        prefix: Bytes,
        /// Count the writes after this time.
        #[serde(default)]
        since: UnixTime,
    },
    /// Reads one page of the applied log, for continuous backup. The replica answers it.
    Log {
        /// Start after this entry. By default the page has no entries.
        #[serde(default)]
        after: Option<Index>,
    },
    /// Reads one page of leases, with their owners.
    LeasePage {
        /// Whose leases to list.
        #[serde(default)]
        owner: OwnerFilter,
        /// Start after this ID: the `next` cursor of the previous page.
        #[serde(default)]
        after: Option<LeaseId>,
    },
    /// Counts the leases of each owner.
    LeaseUsage,
}

/// What applying a [`Write`] did. It is small, because sessions cache it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The outcome of [`Write::Txn`].
    Txn(TxnOutcome),
    /// The outcome of [`Write::Grant`] and [`Write::KeepAlive`].
    Lease {
        /// The store's revision.
        revision: Revision,
        /// The lease.
        id: LeaseId,
        /// Its time to live in seconds.
        ttl: u64,
    },
    /// The outcome of any other write.
    Done {
        /// The store's revision after the write.
        revision: Revision,
    },
}

/// A page of a key's versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHistory {
    /// The versions, newest first. A delete has no value, and version 0. See also
    /// [`Item::is_purged`].
    pub items: Vec<Item>,
    /// The time and the author of each of the `items`.
    #[serde(default)]
    pub stamps: Vec<Stamp>,
    /// The cursor for the next page, if any. A page that ends in the undo history may be short or
    /// empty.
    pub next: Option<Revision>,
    /// The lowest revision at which a range can be read.
    pub compact_revision: Revision,
    /// This node has no version that was replaced by this revision. Another may reach further back.
    #[serde(default)]
    pub oldest: Revision,
}

/// All leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseList {
    /// The store's current revision.
    pub revision: Revision,
    /// The leases in the order in which they expire, as in etcd.
    pub ids: Vec<LeaseId>,
}

impl LeaseList {
    /// The memory of one ID while the list is encoded.
    pub const ID_BYTES: usize = 32;
}

/// A checksum that is equal on all replicas with equal `hashed_revision` and `compact_revision`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreHash {
    /// The store's current revision.
    pub revision: Revision,
    /// The last revision included.
    pub hashed_revision: Revision,
    /// The lowest readable revision.
    pub compact_revision: Revision,
    /// The CRC-32.
    pub hash: u32,
}

/// A write in the log, with its session, its caller and its time. An entry has one command, or a
/// [batch](crate::api::Batch) of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Command {
    /// The session that deduplicates retries, if any.
    pub session: Option<Session>,
    /// The operation.
    pub write: Write,
    /// Who sent the write.
    pub caller: Caller,
    /// The time at which the leader proposed the command. It is 0 if the leader has no wall clock,
    /// and [`UnixTime::UNKNOWN`] if the voters' clocks disagree.
    pub time: UnixTime,
}

impl Command {
    /// Creates the command of an anonymous caller.
    pub fn new(session: Option<Session>, write: Write) -> Self {
        Self::of(Caller::Anonymous, session, write)
    }

    /// Creates a command that has no time yet.
    pub fn of(caller: Caller, session: Option<Session>, write: Write) -> Self {
        Self { session, write, caller, time: UnixTime(0) }
    }
}

impl Write {
    /// The lowest cluster version at which a node accepts this write. Every build can apply the
    /// writes of version 1. A variant that a later release adds must name that release's version.
    pub fn version(&self) -> u32 {
        match self {
            Self::Raise(alarm) | Self::Disarm(alarm) if !alarm.stops_writes() => 4,
            Self::Txn(txn) if txn.compares_absence() => UNDO_VERSION,
            Self::PurgeKeys(_) => ACCESS_VERSION,
            Self::Txn(_)
            | Self::Compact { .. }
            | Self::Grant { .. }
            | Self::KeepAlive { .. }
            | Self::Revoke { .. }
            | Self::Tick
            | Self::Configure(_)
            | Self::Auth(_)
            | Self::SetLimits { .. }
            | Self::RenewAll
            | Self::Raise(_)
            | Self::Disarm(_)
            | Self::RecordBackup(_)
            | Self::RevokeOwned(_)
            | Self::KeepAliveBatch(_)
            | Self::SetQuota { .. }
            | Self::Purge => 1,
        }
    }

    /// A word or two for the kind of write, such as `txn` or `grant`. It reveals no argument.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Txn(_) => "txn",
            Self::Compact { .. } => "compact",
            Self::Purge | Self::PurgeKeys(_) => "purge",
            Self::Grant { .. } => "grant",
            Self::KeepAlive { .. } | Self::KeepAliveBatch(_) => "renew",
            Self::Revoke { .. } | Self::RevokeOwned(_) => "revoke",
            Self::SetQuota { .. } => "quota",
            Self::SetLimits { .. } => "capacity",
            Self::Tick => "tick",
            Self::Raise(_) => "alarm",
            Self::Disarm(_) => "disarm",
            Self::RecordBackup(_) => "backup",
            Self::RenewAll => "renew all",
            Self::Configure(_) => "settings",
            Self::Auth(_) => "auth",
        }
    }

    /// The total length of all keys and values in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Txn(txn) => txn.size(),
            Self::Auth(change) => change.size(),
            Self::PurgeKeys(keys) => keys.size(),
            Self::RevokeOwned(OwnedLeases { owner: Some(name), .. }) => name.len(),
            Self::KeepAliveBatch(batch) => size_of_val(batch.ids()),
            _ => 0,
        }
    }

    /// What the write's cost depends on.
    pub fn shape(&self) -> Shape {
        if let Self::Txn(txn) = self { txn.shape() } else { Shape::default() }
    }

    /// Whether this is a transaction that [needs the history](Txn::needs_history).
    pub fn needs_history(&self) -> bool {
        matches!(self, Self::Txn(txn) if txn.needs_history())
    }

    /// Whether this write can put a key.
    pub fn can_put(&self) -> bool {
        matches!(self, Self::Txn(txn) if txn.can_put())
    }

    /// The key that this write puts or deletes first, if it does. It is a hint for prefetching.
    pub fn first_key(&self) -> Option<&[u8]> {
        let Self::Txn(txn) = self else { return None };
        match txn.success.first()? {
            Op::Put(put) => Some(&put.key),
            Op::Delete(delete) => Some(delete.keys.start()),
            Op::Range(_) | Op::Txn(_) | Op::Claim { .. } => None,
        }
    }

    /// Whether this renews leases, and so must not wait behind other writes.
    pub fn is_renewal(&self) -> bool {
        matches!(self, Self::KeepAlive { .. } | Self::KeepAliveBatch(_))
    }

    /// Checks the form of a client's write, independently of any state.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`], or an error of [`Txn::validate`].
    pub fn validate(&self) -> Result<(), Error> {
        let invalid = |reason: &str| Err(Error::Invalid { reason: reason.to_owned() });
        match self {
            Self::Txn(txn) => txn.validate(),
            Self::Auth(change) => change.validate(),
            Self::PurgeKeys(keys) => check_keys(keys),
            Self::Grant { ttl, .. } if *ttl > TTL_MAX => {
                invalid("the time to live is too long; use at most 9000000000 seconds")
            }
            Self::Compact { .. } | Self::Grant { .. } | Self::Raise(_) | Self::Disarm(_) => Ok(()),
            Self::KeepAlive { .. } | Self::Revoke { .. } | Self::RecordBackup(_) => Ok(()),
            Self::RevokeOwned(_) | Self::KeepAliveBatch(_) | Self::Purge => Ok(()),
            Self::Tick
            | Self::RenewAll
            | Self::Configure(_)
            | Self::SetLimits { .. }
            | Self::SetQuota { .. } => {
                invalid("only the leader proposes this command; send a client write")
            }
        }
    }
}

impl Read {
    /// What the read's cost depends on.
    pub fn shape(&self) -> Shape {
        match self {
            Self::Txn(txn) => txn.shape(),
            _ => Shape { elements: 1, scans: 0, ranges: usize::from(!self.is_point_read()) },
        }
    }

    /// Reads the current item of `key`. The result has no item if the key does not exist.
    pub fn get(key: Bytes) -> Self {
        Self::Range(Range::new(KeyRange::Key(key)))
    }

    /// The inverse of [`Read::get`], or `None` for any other read.
    pub fn as_get(&self) -> Option<&Bytes> {
        let Self::Range(Range { keys: KeyRange::Key(key), .. }) = self else { return None };
        (*self == Self::get(key.clone())).then_some(key)
    }

    /// The total length of all keys and values in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::History { key, .. } | Self::Usage { prefix: key, .. } => key.len(),
            Self::Range(Range { keys, .. }) | Self::Changes(ChangeQuery { keys, .. }) => {
                keys.size()
            }
            Self::Txn(txn) => txn.size(),
            Self::Auth(AuthQuery::User(name) | AuthQuery::Role(name))
            | Self::LeasePage { owner: OwnerFilter::Only(Some(name)), .. } => name.len(),
            Self::Lease { .. } | Self::Leases | Self::Hash { .. } | Self::Auth(_) => 0,
            Self::Log { .. } | Self::LeasePage { .. } | Self::LeaseUsage => 0,
        }
    }

    /// Checks the form of a read, independently of any state.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`], or an error of [`Txn::validate`].
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            Self::History { key, .. } => check_key(key),
            Self::Range(Range { keys, .. }) | Self::Changes(ChangeQuery { keys, .. }) => {
                check_keys(keys)
            }
            Self::Txn(txn) if txn.is_read_only() => txn.validate(),
            Self::Txn(_) => Err(Error::Invalid {
                reason: "the transaction has puts or deletes; send it as a write".to_owned(),
            }),
            Self::Lease { .. } | Self::Leases | Self::Hash { .. } => Ok(()),
            Self::Auth(_) | Self::Usage { .. } | Self::Log { .. } => Ok(()),
            Self::LeasePage { .. } | Self::LeaseUsage => Ok(()),
        }
    }

    /// Like [`Read::validate`], and also checks the `limits` of the node that a client has reached.
    ///
    /// # Errors
    ///
    /// Also [`Error::TooManyOperations`] and [`Error::TooLarge`].
    pub fn validate_within(&self, limits: &Limits) -> Result<(), Error> {
        if matches!(self, Self::Txn(txn) if txn.length() > limits.txn_ops_max) {
            return Err(Error::TooManyOperations);
        }
        self.validate()?;
        Error::check_size(limits.request_bytes_max, self.size())
    }

    /// The key, if this reads exactly one.
    pub fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Range(Range { keys: KeyRange::Key(key), .. }) => Some(key),
            _ => None,
        }
    }

    /// Whether this reads one key, which takes so little time that it need not be queued.
    pub fn is_point_read(&self) -> bool {
        matches!(self, Self::Range(Range { keys: KeyRange::Key(_), revision: None, .. }))
    }
}
