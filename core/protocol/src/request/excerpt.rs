//! A few entries of one node's log, summarized for display.

use crate::bytes::Bytes;
use crate::id::{EntryId, Index, NodeId, Term};
use crate::text;
use serde::{Deserialize, Serialize};

/// The reply to [`Request::LogExcerpt`](super::Request::LogExcerpt). Unlike the log that an
/// archiver reads, it includes uncommitted entries, and has no values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogExcerpt {
    /// The requested entries that the log has, in order: at most [`LogExcerpt::ENTRIES_MAX`].
    pub entries: Vec<EntrySummary>,
    /// The last entry that was compacted away.
    pub base: EntryId,
    /// The last index of the log.
    pub last_index: Index,
    /// The last index that is on the node's disk.
    pub durable_index: Index,
    /// The node's commit index.
    pub commit_index: Index,
    /// The last index applied to its store.
    pub applied_index: Index,
    /// The last index covered by its latest snapshot.
    pub snapshot_index: Index,
    /// The progress of the other members. Empty unless the node is the leader.
    pub followers: Vec<FollowerProgress>,
}

impl LogExcerpt {
    /// The number of indexes that one request covers: more than fit on a screen.
    pub const ENTRIES_MAX: u64 = 16;

    /// A longer key is cut to this many bytes at its end, where keys differ most.
    pub const KEY_BYTES_MAX: usize = 64;
}

/// One entry of a [`LogExcerpt`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntrySummary {
    /// Its index.
    pub index: Index,
    /// The term in which it was created.
    pub term: Term,
    /// What it does.
    pub content: EntryContent,
}

/// What an entry does. Variant order is part of the wire format: only append.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EntryContent {
    /// It puts this key, if its condition holds. See [`LogExcerpt::KEY_BYTES_MAX`].
    Put(#[serde(with = "text")] Bytes),
    /// It deletes this key, if its condition holds.
    Delete(#[serde(with = "text")] Bytes),
    /// It writes one key. The caller may not read that key, or the node cannot tell yet.
    Hidden,
    /// Any other entry, by the name of its kind, such as `no-op`, `config` or `txn`.
    Other(String),
}

/// A leader's record of one follower (Figure 2).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowerProgress {
    /// The follower.
    pub node: NodeId,
    /// The highest index known to match the leader's log and be durable on the follower.
    pub match_index: Index,
    /// The index of the next entry to send.
    pub next_index: Index,
}
