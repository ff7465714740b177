//! The store's reads and writes, their results, and their encoding in the log.

use crate::bytes::Bytes;
use crate::error::Error;
use crate::id::{ClientId, Index, LeaseId, Revision, Sequence};
use crate::store::auth::{AuthChange, AuthInfo, AuthQuery, Caller};
use crate::store::lease::{LeaseInfo, TTL_MAX};
use crate::store::range::{Item, KeyRange, Range, RangeResult};
use crate::store::txn::{Txn, TxnOutcome, TxnResult, check_key, check_keys};
use crate::{binary, text};
use serde::{Deserialize, Serialize};

/// The highest cluster version that this build supports. Version 1 has all current
/// [writes](Write::version), and version 2 adds state checks.
pub const CLUSTER_VERSION_MAX: u32 = 2;

/// Identifies a write within a client session, for deduplication. See [`crate::store::session`].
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
///
/// `Set` and `Delete` are compact forms of the most common transactions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Write {
    /// Creates or overwrites a key, and detaches it from its lease.
    Set {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// Its new value.
        #[serde(with = "text")]
        value: Bytes,
        /// The precondition.
        #[serde(default)]
        condition: Condition,
    },
    /// Removes a key.
    Delete {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// The precondition.
        #[serde(default)]
        condition: Condition,
    },
    /// Executes a transaction.
    Txn(Txn),
    /// Discards the history before `revision`, which itself stays readable.
    Compact {
        /// Must be above the last compacted revision, and at most the current one.
        revision: Revision,
    },
    /// Creates a lease.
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
    /// Sets the store's quota. Only leaders propose it.
    SetQuota {
        /// The limit on [`Store::used_bytes`](crate::store::Store::used_bytes).
        bytes: u64,
    },
}

/// The settings that affect the result of applying a command. They are replicated state, so that
/// nodes with different flags or builds cannot diverge.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Settings {
    /// The version of the command set that every member can apply.
    pub cluster_version: u32,
    /// The maximum number of client sessions. Beyond it, the least recently used are evicted.
    pub sessions_max: u32,
}

impl Default for Settings {
    /// The settings of a new store. Changing them changes the meaning of existing logs.
    fn default() -> Self {
        Self { cluster_version: 1, sessions_max: 100_000 }
    }
}

/// A precondition on a write's key (compare-and-swap), checked when the write is applied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// Always holds.
    #[default]
    Any,
    /// The key does not exist.
    Absent,
    /// The key has this value.
    Value(#[serde(with = "text")] Bytes),
    /// The key was last modified at this revision.
    Revision(Revision),
}

/// A read-only query.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Read {
    /// Reads one key.
    Get {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
    },
    /// Lists one page of the keys with a given prefix, in order.
    List {
        /// The prefix; empty for all keys.
        #[serde(with = "text")]
        prefix: Bytes,
        /// Resume after this key: the `next` cursor of the previous page.
        #[serde(default, with = "text::option")]
        after: Option<Bytes>,
        /// The maximum number of items. The node's own limit also applies.
        limit: u32,
        /// Whether to omit the values.
        #[serde(default)]
        keys_only: bool,
    },
    /// Reads a range of keys, at the current or an earlier revision.
    Range(Range),
    /// Evaluates a transaction that has no puts or deletes.
    Txn(Txn),
    /// Reads one page of a key's retained versions, newest first.
    History {
        /// The key.
        #[serde(with = "text")]
        key: Bytes,
        /// Start below this revision: the `next` cursor of the previous page.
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
    /// Lists all leases.
    Leases,
    /// Computes a checksum of the keys and their retained history, to compare replicas.
    Hash {
        /// Include the changes up to this revision. The default is the current one.
        #[serde(default)]
        revision: Option<Revision>,
    },
    /// Reads the first page of a range in key order. Unlike [`Read::Range`], it obeys the node's
    /// limits on a page, and its `count` covers only that page, so its cost is bounded.
    Scan {
        /// The keys to read.
        keys: KeyRange,
        /// Read the store as it was at this revision. The default is the current state.
        #[serde(default)]
        revision: Option<Revision>,
        /// The maximum number of items. The node's own limit also applies.
        limit: u32,
        /// Whether to omit the values.
        #[serde(default)]
        keys_only: bool,
    },
    /// Describes users or roles.
    Auth(AuthQuery),
}

/// What applying a [`Write`] did. It is small, because sessions cache it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The outcome of [`Write::Set`] and [`Write::Delete`].
    Written {
        /// The store's revision after the write.
        revision: Revision,
        /// Whether the key existed before.
        existed: bool,
    },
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

/// The result of a successful [`Read`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// The requested key.
    Item(Item),
    /// A page of items.
    Page {
        /// The items in key order.
        items: Vec<Item>,
        /// The cursor for the next page, if any.
        next: Option<Bytes>,
    },
    /// The result of [`Read::Range`] or [`Read::Scan`].
    Range(RangeResult),
    /// The result of [`Read::Txn`].
    Txn(TxnResult),
    /// The result of [`Read::History`].
    History(History),
    /// The result of [`Read::Lease`].
    Lease(LeaseInfo),
    /// The result of [`Read::Leases`].
    Leases(LeaseList),
    /// The result of [`Read::Hash`].
    Hash(StoreHash),
    /// The result of [`Read::Auth`].
    Auth(AuthInfo),
}

/// A page of a key's versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct History {
    /// The versions, newest first. A delete has no value, and version 0.
    pub items: Vec<Item>,
    /// The cursor for the next page, if any.
    pub next: Option<Revision>,
    /// The lowest readable revision. Versions that were replaced by then are gone.
    pub compact_revision: Revision,
}

/// All leases.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseList {
    /// The store's current revision.
    pub revision: Revision,
    /// The leases in ID order.
    pub ids: Vec<LeaseId>,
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

/// The payload of a log entry: a write, its session and its caller.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Command {
    /// The session that deduplicates retries, if any.
    pub session: Option<Session>,
    /// The operation.
    pub write: Write,
    /// Who sent the write. An anonymous caller takes no space in the log.
    #[serde(skip_serializing_if = "Caller::is_anonymous")]
    pub caller: Caller,
}

impl Command {
    /// Creates the command of an anonymous caller.
    pub fn new(session: Option<Session>, write: Write) -> Self {
        Self { session, write, caller: Caller::Anonymous }
    }

    /// Encodes the command for the log.
    pub fn encode(&self) -> Bytes {
        binary::encode_shared(self)
    }

    /// The key of an encoded `Set`, for prefetching. Allocates nothing.
    pub(crate) fn peek_key(bytes: &[u8]) -> Option<&[u8]> {
        let (BorrowedSet { variant: 0, key, .. }, _) = postcard::take_from_bytes(bytes).ok()?
        else {
            return None;
        };
        Some(key)
    }

    /// Decodes a command from the log, or returns `None` if `bytes` are malformed.
    ///
    /// The value of an unconditional `Set` shares `bytes` if it makes up most of them, so that the
    /// log and the store hold one copy.
    pub fn decode(bytes: &Bytes) -> Option<Self> {
        if let Ok((BorrowedSet { session, variant: 0, key, value, condition: 0 }, rest)) =
            postcard::take_from_bytes(bytes)
        {
            let is_most = value.len() > bytes.len() / 2;
            let value =
                if is_most { bytes.slice_ref(value) } else { Bytes::copy_from_slice(value) };
            let write = Write::Set { key: bytes.slice_ref(key), value, condition: Condition::Any };
            return Some(Self { session, write, caller: decode_caller(rest)? });
        }
        let ((session, write), rest) = postcard::take_from_bytes(bytes).ok()?;
        Some(Self { session, write, caller: decode_caller(rest)? })
    }
}

/// Decodes what follows the write in a [`Command`].
fn decode_caller(bytes: &[u8]) -> Option<Caller> {
    if bytes.is_empty() {
        return Some(Caller::Anonymous);
    }
    let (caller, rest) = postcard::take_from_bytes::<Caller>(bytes).ok()?;
    (rest.is_empty() && !caller.is_anonymous()).then_some(caller)
}

/// A zero-copy view with the same encoding as a [`Command`] with an unconditional `Set`.
#[derive(Deserialize)]
struct BorrowedSet<'a> {
    session: Option<Session>,
    variant: u32,
    key: &'a [u8],
    value: &'a [u8],
    condition: u32,
}

impl Write {
    /// The cluster version that introduced this write.
    pub fn version(&self) -> u32 {
        match self {
            Self::Set { .. }
            | Self::Delete { .. }
            | Self::Txn(_)
            | Self::Compact { .. }
            | Self::Grant { .. }
            | Self::KeepAlive { .. }
            | Self::Revoke { .. }
            | Self::SetQuota { .. }
            | Self::Tick
            | Self::Configure(_)
            | Self::Auth(_) => 1,
        }
    }

    /// The total length of all keys and values in bytes.
    pub fn size(&self) -> usize {
        let condition_size = |condition: &Condition| match condition {
            Condition::Value(value) => value.len(),
            _ => 0,
        };
        match self {
            Self::Set { key, value, condition } => {
                key.len() + value.len() + condition_size(condition)
            }
            Self::Delete { key, condition } => key.len() + condition_size(condition),
            Self::Txn(txn) => txn.size(),
            Self::Auth(change) => change.size(),
            _ => 0,
        }
    }

    /// Whether this write can put a key.
    pub(crate) fn can_put(&self) -> bool {
        matches!(self, Self::Set { .. }) || matches!(self, Self::Txn(txn) if txn.can_put())
    }

    /// Checks the form of a client's write, independently of any state.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`], or an error of [`Txn::validate`].
    pub fn validate(&self) -> Result<(), Error> {
        let invalid = |reason: &str| Err(Error::Invalid { reason: reason.to_owned() });
        match self {
            Self::Set { key, .. } | Self::Delete { key, .. } => check_key(key),
            Self::Txn(txn) => txn.validate(),
            Self::Auth(change) => change.validate(),
            Self::Grant { ttl, .. } if *ttl > TTL_MAX => {
                invalid("the time to live is too long; use at most 9000000000 seconds")
            }
            Self::Compact { .. } | Self::Grant { .. } => Ok(()),
            Self::KeepAlive { .. } | Self::Revoke { .. } => Ok(()),
            Self::Tick | Self::Configure(_) | Self::SetQuota { .. } => {
                invalid("only the leader proposes this command; send a client write")
            }
        }
    }
}

impl Read {
    /// The total length of all keys and values in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Get { key } | Self::History { key, .. } => key.len(),
            Self::List { prefix, after, .. } => {
                prefix.len().max(after.as_ref().map_or(0, |after| after.len()))
            }
            Self::Range(Range { keys, .. }) | Self::Scan { keys, .. } => keys.size(),
            Self::Txn(txn) => txn.size(),
            Self::Auth(AuthQuery::User(name) | AuthQuery::Role(name)) => name.len(),
            Self::Lease { .. } | Self::Leases | Self::Hash { .. } | Self::Auth(_) => 0,
        }
    }

    /// Checks the form of a read, independently of any state.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`], or an error of [`Txn::validate`].
    pub fn validate(&self) -> Result<(), Error> {
        match self {
            Self::Get { key } | Self::History { key, .. } => check_key(key),
            Self::Range(Range { keys, .. }) | Self::Scan { keys, .. } => check_keys(keys),
            Self::Txn(txn) if txn.is_read_only() => txn.validate(),
            Self::Txn(_) => Err(Error::Invalid {
                reason: "the transaction has puts or deletes; send it as a write".to_owned(),
            }),
            Self::List { .. } | Self::Lease { .. } | Self::Leases | Self::Hash { .. } => Ok(()),
            Self::Auth(_) => Ok(()),
        }
    }

    /// The key, if this reads exactly one.
    pub(crate) fn key(&self) -> Option<&[u8]> {
        match self {
            Self::Get { key } | Self::Range(Range { keys: KeyRange::Key(key), .. }) => Some(key),
            _ => None,
        }
    }

    /// Whether this reads one key, which takes so little time that it need not be queued.
    pub(crate) fn is_point_read(&self) -> bool {
        match self {
            Self::Range(range) => {
                matches!(range.keys, KeyRange::Key(_)) && range.revision.is_none()
            }
            read => matches!(read, Self::Get { .. }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_round_trip_and_share_long_values() {
        let session = Session { client: ClientId(7), opened: Index(1), sequence: Sequence(300) };
        let set = |value: &str, condition| Write::Set {
            key: "key".into(),
            value: value.into(),
            condition,
        };
        let long = "x".repeat(1_000);
        let writes = [
            (set(&long, Condition::Any), true),
            (set("", Condition::Any), false),
            (set(&long, Condition::Absent), false),
            (set("new", Condition::Value(long.as_str().into())), false),
            (Write::Delete { key: "key".into(), condition: Condition::Any }, false),
            (Write::Grant { id: None, ttl: 0 }, false),
        ];
        for (write, is_shared) in writes {
            for session in [None, Some(session)] {
                let command = Command::new(session, write.clone());
                let bytes = command.encode();
                let decoded = Command::decode(&bytes).unwrap();
                assert_eq!(decoded, command);
                let shares = |value: &Bytes| bytes.as_ptr_range().contains(&value.as_ptr());
                assert_eq!(
                    matches!(&decoded.write, Write::Set { value, .. } if shares(value)),
                    is_shared
                );
                assert_eq!(Command::decode(&bytes.slice(0..bytes.len() - 1)), None);
            }
        }
    }
}
