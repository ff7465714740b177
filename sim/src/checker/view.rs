//! The part of a node's state that the checker inspects.

use raft_kv_consensus::{Configuration, Log, Progress, Role};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Availability, Freshness, Replica};
use raft_kv_store::Store;
use std::collections::BTreeMap;

/// A borrowed view of a node's state. Tests build one by hand to show the checker invalid states.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The node's id.
    pub node: NodeId,
    /// The current term.
    pub term: Term,
    /// The candidate it voted for in the current term.
    pub vote: Option<NodeId>,
    /// The replication progress of each follower, if the node is leader.
    pub followers: Option<&'a BTreeMap<NodeId, Progress>>,
    /// When it became leader, if it is leader.
    pub leader_since: Option<Instant>,
    /// Whether it is the leader, or knows one.
    pub has_leader: bool,
    /// When it has last heard from a leader, on its own clock.
    pub leader_heard_at: Instant,
    /// The commit index.
    pub commit: Index,
    /// The index of the last applied entry.
    pub applied: Index,
    /// What it puts into the headers of etcd's API.
    pub freshness: Freshness,
    /// The last entry included in its latest snapshot.
    pub snapshot: EntryId,
    /// Whether its disk is out of free space.
    pub disk_is_full: bool,
    /// Whether it is receiving a leader's snapshot.
    pub is_receiving_snapshot: bool,
    /// Whether it is loading its state, so that `store` is only a placeholder.
    pub is_loading: bool,
    /// Whether it tells its clients that it is behind or isolated.
    pub is_unavailable: bool,
    /// Whether responses on its watch streams are waiting for cold values.
    pub holds_watch_responses: bool,
    /// Whether writes of its log are waiting for the holder of a clone.
    pub holds_writes: bool,
    /// The configuration it currently uses.
    pub configuration: &'a Configuration,
    /// Its own limits, which decide what it admits from its clients.
    pub limits: &'a Limits,
    /// The in-memory log.
    pub log: &'a Log,
    /// The state machine.
    pub store: &'a Store,
}

impl<'a> View<'a> {
    /// Borrows the state of `replica`.
    pub fn of(replica: &'a Replica) -> Self {
        let raft = replica.raft();
        Self {
            node: raft.id(),
            term: raft.term(),
            vote: raft.vote(),
            has_leader: raft.leader().is_some(),
            leader_heard_at: raft.inspect().leader_heard_at(),
            followers: match raft.role() {
                Role::Leader(leader) => Some(&leader.followers),
                Role::Follower(_) | Role::Candidate(_) => None,
            },
            leader_since: match raft.role() {
                Role::Leader(leader) => Some(leader.since()),
                Role::Follower(_) | Role::Candidate(_) => None,
            },
            commit: raft.commit_index(),
            applied: replica.applied_index(),
            freshness: replica.freshness(),
            snapshot: raft.snapshot_last(),
            disk_is_full: raft.inspect().disk_is_full(),
            is_receiving_snapshot: raft.inspect().is_receiving_snapshot(),
            is_loading: raft.inspect().is_loading(),
            is_unavailable: replica.availability() != Availability::Serving,
            holds_watch_responses: replica.holds_watch_responses(),
            holds_writes: replica.holds_writes(),
            configuration: raft.configuration(),
            limits: replica.limits(),
            log: raft.log(),
            store: replica.store(),
        }
    }
}
