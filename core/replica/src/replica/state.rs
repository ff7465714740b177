//! What every part of a replica may read, and none may change.

use crate::replica::Config;
use raft_kv_consensus::Raft;
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term};
use raft_kv_protocol::time::{ClusterTime, Instant, micros};
use raft_kv_store::Store;
use std::time::Duration;

/// Raft, the store, and how far the one has been applied to the other.
#[derive(Clone, Debug)]
pub(super) struct State {
    pub(super) config: Config,
    pub(super) now: Instant,
    pub(super) raft: Raft,
    pub(super) store: Store,
    /// The last entry that Raft has [delivered](raft_kv_consensus::Output::committed) to be
    /// applied.
    pub(super) delivered: Index,
    pub(super) applied: EntryId,
    /// When the last command was applied.
    pub(super) command_applied_at: Instant,
    /// The entry that a job is applying.
    pub(super) applying: Option<EntryId>,
    /// The highest index, and the highest term of a leader, among the forwarded writes that this
    /// node has acknowledged.
    pub(super) acknowledged: (Index, Term),
    /// The commit index that was on disk at startup.
    pub(super) restored_commit: Index,
}

impl State {
    pub(super) fn is_leader(&self) -> bool {
        self.raft.leader() == Some(self.config.id)
    }

    /// Whether this node is the leader, and its store includes all earlier terms.
    pub(super) fn is_current_leader(&self) -> bool {
        self.is_leader() && self.applied.term == self.raft.term()
    }

    /// The leader and its term, if it is known.
    pub(super) fn leadership(&self) -> Option<(NodeId, Term)> {
        self.raft.leader().map(|leader| (leader, self.raft.term()))
    }

    /// The leader, if it is known and is another node.
    pub(super) fn remote_leader(&self) -> Option<NodeId> {
        self.raft.leader().filter(|leader| *leader != self.config.id)
    }

    /// Whether entry `id` is committed, and still in the log.
    pub(super) fn is_committed(&self, id: EntryId) -> bool {
        id.index <= self.raft.commit_index() && self.raft.log().term_at(id.index) == Some(id.term)
    }

    /// See [`Replica::has_complete_state`](super::Replica::has_complete_state).
    pub(super) fn has_complete_state(&self) -> bool {
        !self.raft.inspect().is_loading()
            && self.raft.inspect().hold().is_none()
            && self.applied.index >= self.restored_commit
            && !self.store.awaits_first_revision()
            && self.raft.inspect().is_admitted_by(self.applied.index)
    }

    /// See [`Replica::knows_users`](super::Replica::knows_users).
    pub(super) fn knows_users(&self) -> bool {
        !self.raft.inspect().is_loading()
            && self.applied.index >= self.restored_commit
            && (self.config.is_restored || self.raft.inspect().is_admitted_by(self.applied.index))
    }

    /// For how long the node has applied no command.
    pub(super) fn idle(&self) -> Duration {
        self.now - self.command_applied_at
    }

    /// A low estimate of the present cluster time, which any node can make.
    pub(super) fn cluster_time(&self) -> ClusterTime {
        ClusterTime(self.store.last_command_time().0.saturating_add(micros(self.idle())))
    }

    pub(super) fn cluster_version(&self) -> u32 {
        self.store.settings().cluster_version
    }

    /// The timestamp of the last applied entry.
    pub(super) fn applied_time(&self) -> ClusterTime {
        let entry = self.raft.log().entry(self.applied.index).map(|entry| entry.time);
        entry.or(self.raft.snapshot().map(|meta| meta.time)).unwrap_or_default()
    }
}
