//! How recent the state is from which a node answers.
//!
//! Raft's current term rises with the first message of a new leader, long before a node that lags
//! has that leader's data. A client that compares terms in order to recognize an outdated node
//! needs the term of the data instead, which is what etcd's response headers carry.

use crate::state::State;
use raft_kv_protocol::id::{EntryId, Term};

/// What a node can say about its state at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Freshness {
    /// The last entry in the store, or the default while the store is being loaded. A local read
    /// that starts later sees at least this entry, and so every write of an earlier term.
    pub applied: EntryId,
    /// A committed term that is at least that of every write and linearizable read that the node
    /// has answered.
    pub answered_term: Term,
    /// Whether the node has acknowledged a write that its local reads cannot see yet. A follower
    /// does that while it cannot apply entries, so as not to keep its clients waiting.
    pub lacks_own_writes: bool,
    /// Whether it has yet to catch up after its start, and has entries that it has not applied. It
    /// may have acknowledged those before the start.
    pub has_open_tail: bool,
}

impl Freshness {
    pub(crate) fn of(state: &State, has_caught_up: bool) -> Self {
        let is_loading = state.raft.inspect().is_loading();
        let applied = if is_loading { EntryId::default() } else { state.applied };
        let (index, term) = state.acknowledged;
        let has_open_tail = !has_caught_up && state.raft.log().last_index() > applied.index;
        Self {
            applied,
            answered_term: term.max(state.applied.term),
            lacks_own_writes: index > applied.index,
            has_open_tail,
        }
    }
}
