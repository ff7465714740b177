//! The client API: requests and responses.

use crate::bytes::Bytes;
use crate::config::Limits;
use crate::error::Error;
use crate::id::{Index, NodeId, Term};
use crate::kv::command::{Condition, Found, Item, Read, Session, Write, Written};
use crate::raft::change::ChangePreview;
use crate::raft::disk::DiskHealth;
use crate::raft::event::RoleName;
use crate::raft::membership::{Change, Configuration};
use crate::raft::readiness::NotReady;
use crate::text;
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
        write: Write,
        /// Whether to wait briefly for slower voters and report how many have the write on disk.
        #[serde(default)]
        count_replicas: bool,
    },
    /// Reads the store.
    Read {
        /// What to read.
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
    /// The write is committed and applied.
    Written {
        /// The write's revision.
        revision: Index,
        /// Whether the key existed before.
        existed: bool,
        /// How many voters have the write on disk, if the request set `count_replicas`.
        replicas: Option<ReplicaCount>,
    },
    /// The requested key.
    Item(Item),
    /// A page of items.
    Page {
        /// The items in key order.
        items: Vec<Item>,
        /// The cursor for the next page, if any. A page with a cursor may be short or even empty.
        #[serde(with = "text::option")]
        next: Option<Bytes>,
    },
    /// The node's status.
    Status(Box<Status>),
    /// The membership change is committed or, in a dry run, would be accepted.
    Changed(Box<Changed>),
    /// Leadership was transferred.
    Transferred {
        /// The new leader.
        leader: NodeId,
    },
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

/// How widely a write is replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaCount {
    /// The number of voters that have the write on disk.
    pub durable: u32,
    /// The total number of voters.
    pub voters: u32,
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
    /// The health of its disk.
    pub disk: DiskHealth,
    /// Its latest configuration, committed or not.
    pub configuration: Configuration,
    /// The replication progress of the other members. Empty unless this node is the leader.
    pub followers: Vec<FollowerStatus>,
    /// Why the node is not ready. Empty if it is.
    pub not_ready: Vec<NotReady>,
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
    /// Validates the request before it is proposed or forwarded.
    ///
    /// # Errors
    ///
    /// [`Error::TooLarge`] if a key, value or address exceeds its limit. [`Error::Invalid`] if a
    /// key is empty or an address is not printable ASCII.
    pub fn validate(&self, limits: &Limits) -> Result<(), Error> {
        let within = |limit: usize, actual: usize| {
            if actual > limit {
                Err(Error::TooLarge { limit: limit as u64, actual: actual as u64 })
            } else {
                Ok(())
            }
        };
        let key = |key: &Bytes| {
            if key.is_empty() {
                Err(Error::Invalid { reason: "the key is empty; use a non-empty key".to_owned() })
            } else {
                within(limits.key_bytes_max, key.len())
            }
        };
        match self {
            Self::Write { write, .. } => {
                key(write.key())?;
                within(limits.value_bytes_max, write.value().map_or(0, |value| value.len()))?;
                match write.condition() {
                    Condition::Value(value) => within(limits.value_bytes_max, value.len()),
                    Condition::Any | Condition::Absent | Condition::Revision(_) => Ok(()),
                }
            }
            Self::Read { read: Read::Get { key: name }, .. } => key(name),
            Self::Read { read: Read::List { prefix, after, .. }, .. } => {
                within(limits.key_bytes_max, prefix.len())?;
                within(limits.key_bytes_max, after.as_ref().map_or(0, |after| after.len()))
            }
            Self::Change {
                change: Change::Add { member, .. } | Change::Replace { by: member, .. },
                ..
            } => {
                within(limits.address_bytes_max, member.address.len())?;
                let is_printable = member.address.bytes().all(|byte| byte.is_ascii_graphic());
                let reason = "the address contains invalid characters; write it as host:port";
                is_printable.then_some(()).ok_or(Error::Invalid { reason: reason.to_owned() })
            }
            Self::Change { .. } | Self::Transfer { .. } | Self::Status => Ok(()),
        }
    }
}

impl From<Found> for Reply {
    fn from(found: Found) -> Self {
        match found {
            Found::Item(item) => Self::Item(item),
            Found::Page { items, next } => Self::Page { items, next },
        }
    }
}

impl Reply {
    /// Builds the reply to a write.
    pub fn written(written: Written, replicas: Option<ReplicaCount>) -> Self {
        Self::Written { revision: written.revision, existed: written.existed, replicas }
    }

    /// Builds the reply to a membership change. `index` is `None` for a dry run.
    pub fn changed(preview: ChangePreview, index: Option<Index>) -> Self {
        let ChangePreview { before, next, up } = preview;
        let after = if next.is_joint() { next.after_joint() } else { next };
        Self::Changed(Box::new(Changed { before, after, up, index }))
    }
}
