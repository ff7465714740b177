//! What is kept of a sighting.

use super::SILENCE_MAX;
use raft_core::id::{Index, NodeId, Term};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::RoleName;
use raft_core::raft::membership::Configuration;
use raft_core::request::FollowerStatus;
use raft_core::telemetry::StatusReport;
use raft_core::time::Instant;
use std::rc::Rc;
use std::time::Duration;

/// A node at a moment, as it showed itself.
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) at: Instant,
    /// Of which of the clusters that were watched one after the other it is, from 1; 0 if not of
    /// that of its moment.
    pub(super) cluster: u32,
    pub(super) role: RoleName,
    pub(super) term: Term,
    pub(super) leader: Option<NodeId>,
    pub(super) last: Index,
    pub(super) durable: Index,
    pub(super) commit: Index,
    pub(super) applied: Index,
    pub(super) snapshot: Index,
    pub(super) keys: u64,
    pub(super) disk: DiskHealth,
    pub(super) members: Rc<Configuration>,
    pub(super) followers: Vec<FollowerStatus>,
    pub(super) tail: Vec<Term>,
}

impl Seen {
    pub(super) fn of(at: Instant, cluster: u32, sighting: &StatusReport) -> Self {
        let status = sighting.status.clone();
        Self {
            at,
            cluster,
            role: status.role,
            term: status.term,
            leader: status.leader,
            last: status.last_index,
            durable: status.durable_index,
            commit: status.commit_index,
            applied: status.applied_index,
            snapshot: status.snapshot_index,
            keys: status.keys,
            disk: status.disk,
            members: Rc::new(status.configuration),
            followers: status.followers,
            tail: sighting.tail.clone(),
        }
    }

    /// The term of an entry, if it was shown.
    pub(super) fn term_at(&self, index: Index) -> Option<Term> {
        let from_end = self.last.0.checked_sub(index.0)?;
        self.tail.iter().rev().nth(usize::try_from(from_end).ok()?).copied()
    }

    pub(super) fn stands_as(&self, other: &Self) -> bool {
        (self.cluster, self.role, self.term, self.leader)
            == (other.cluster, other.role, other.term, other.leader)
    }

    /// Whether nothing has changed but for how long nothing has.
    pub(super) fn is_as(&self, other: &Self) -> bool {
        let logs =
            |seen: &Self| (seen.last, seen.durable, seen.commit, seen.applied, seen.snapshot);
        let is_silent = |silent_ms: u64| Duration::from_millis(silent_ms) > SILENCE_MAX;
        let has = |seen: &Self| {
            let followers = seen.followers.iter();
            followers.map(|f| (f.node, f.match_index, f.last_contact_ms.map(is_silent))).collect()
        };
        let (these, those): (Vec<_>, Vec<_>) = (has(self), has(other));
        self.stands_as(other)
            && logs(self) == logs(other)
            && self.disk == other.disk
            && these == those
            && self.tail == other.tail
            && self.members == other.members
    }
}
