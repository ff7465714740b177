//! What a driver stores for the [check of a leader's history](crate::health::history_check).

use raft_kv_protocol::id::{Index, NodeId, Term};
use serde::{Deserialize, Serialize};

/// What an incarnation remembers across restarts, apart from its log and its store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recall {
    /// The latest committed leaderships, oldest first.
    pub leaderships: Vec<Leadership>,
    /// The leader whose snapshot the store is from, until a third member has had the same state.
    pub copied_from: Option<NodeId>,
}

/// One leader's part of the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Leadership {
    /// Its term.
    pub term: Term,
    /// Its first entry.
    pub first: Index,
    /// The term of the entry before that.
    pub previous_term: Term,
    /// Tells two leaders of one term apart.
    pub nonce: u64,
}
