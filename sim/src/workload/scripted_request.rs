//! What became of a request that a command has made, for a viewer. The history has less: an
//! operation begins only when it is sent, and never ends if its outcome is unknown.

use crate::linearizability::Call;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{EntryId, NodeId};
use raft_kv_protocol::time::Instant;

/// A request of the scripted client, or of a [one-shot client](crate::Command::SendOnce).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScriptedRequest {
    /// The key.
    pub key: Bytes,
    /// What to do with the key.
    pub call: Call,
    /// The node beside which its one-shot client is. `None` for the scripted client.
    pub place: Option<NodeId>,
    /// The time of its command.
    pub issued_at: Instant,
    /// The position of its latest operation in the history. `None` while it waits to be sent.
    pub operation: Option<usize>,
    /// When its client got the result, or gave up.
    pub ended_at: Option<Instant>,
    /// The code of the error with which it ended.
    pub error: Option<&'static str>,
    /// The log entry of a one-shot client's write, once a leader has appended it.
    pub entry: Option<AppendedEntry>,
}

impl ScriptedRequest {
    pub(crate) fn new(key: Bytes, call: Call, place: Option<NodeId>, issued_at: Instant) -> Self {
        let (operation, ended_at, error, entry) = (None, None, None, None);
        Self { key, call, place, issued_at, operation, ended_at, error, entry }
    }
}

/// A write in the log of the node that received it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendedEntry {
    /// That node.
    pub node: NodeId,
    /// The entry's term and index.
    pub id: EntryId,
    /// The entry's fate, and the time at which that node's commit index reached it.
    pub fate: Option<(Fate, Instant)>,
}

/// What finally becomes of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    /// It is committed.
    Committed,
    /// Another entry is committed at its index.
    Replaced,
}
