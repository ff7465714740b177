//! What every part of a replica may read, and none may change.

use crate::Config;
use raft_kv_consensus::Raft;
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term};
use raft_kv_protocol::time::{ClusterTime, Instant, micros};
use raft_kv_store::Store;
use std::time::Duration;

/// Raft, the store, and how far the one has been applied to the other.
#[derive(Clone, Debug)]
pub(crate) struct State {
    pub(crate) config: Config,
    pub(crate) now: Instant,
    pub(crate) raft: Raft,
    pub(crate) store: Store,
    /// The last entry that Raft has [delivered](raft_kv_consensus::Output::committed) to be
    /// applied.
    pub(crate) delivered: Index,
    pub(crate) applied: EntryId,
    /// When the last command was applied.
    pub(crate) command_applied_at: Instant,
    /// The entry that a job is applying.
    pub(crate) applying: Option<EntryId>,
    /// The highest index, and the highest term of a leader, among the forwarded writes that this
    /// node has acknowledged.
    pub(crate) acknowledged: (Index, Term),
    /// The commit index that was on disk at startup.
    pub(crate) restored_commit: Index,
}

impl State {
    pub(crate) fn is_leader(&self) -> bool {
        self.raft.leader() == Some(self.config.id)
    }

    /// Whether this node is the leader, and its store includes all earlier terms.
    pub(crate) fn is_current_leader(&self) -> bool {
        self.is_leader() && self.applied.term == self.raft.term()
    }

    /// The leader and its term, if it is known.
    pub(crate) fn leadership(&self) -> Option<(NodeId, Term)> {
        self.raft.leader().map(|leader| (leader, self.raft.term()))
    }

    /// The leader, if it is known and is another node.
    pub(crate) fn remote_leader(&self) -> Option<NodeId> {
        self.raft.leader().filter(|leader| *leader != self.config.id)
    }

    /// Whether entry `id` is committed, and still in the log.
    pub(crate) fn is_committed(&self, id: EntryId) -> bool {
        id.index <= self.raft.commit_index() && self.raft.log().term_at(id.index) == Some(id.term)
    }

    /// See [`Replica::has_complete_state`](crate::Replica::has_complete_state).
    pub(crate) fn has_complete_state(&self) -> bool {
        !self.raft.inspect().is_loading()
            && self.raft.inspect().hold().is_none()
            && self.applied.index >= self.restored_commit
            && !self.store.awaits_first_revision()
            && self.raft.inspect().is_admitted_by(self.applied.index)
    }

    /// See [`Replica::knows_users`](crate::Replica::knows_users).
    pub(crate) fn knows_users(&self) -> bool {
        !self.raft.inspect().is_loading()
            && self.applied.index >= self.restored_commit
            && (self.config.is_restored || self.raft.inspect().is_admitted_by(self.applied.index))
    }

    /// For how long the node has applied no command.
    pub(crate) fn idle(&self) -> Duration {
        self.now - self.command_applied_at
    }

    /// A low estimate of the present cluster time, which any node can make.
    pub(crate) fn cluster_time(&self) -> ClusterTime {
        ClusterTime(self.store.last_command_time().0.saturating_add(micros(self.idle())))
    }

    pub(crate) fn cluster_version(&self) -> u32 {
        self.store.settings().cluster_version
    }

    /// The timestamp of the last applied entry.
    pub(crate) fn applied_time(&self) -> ClusterTime {
        let entry = self.raft.log().entry(self.applied.index).map(|entry| entry.time);
        entry.or(self.raft.snapshot().map(|meta| meta.time)).unwrap_or_default()
    }
}
