//! The present state of a cluster, as plain data.

use crate::simulation::role::Role;
use raft_core::id::{NodeId, Term};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::RoleName;
use raft_core::request::Status;
use raft_core::time::Instant;
use std::time::Duration;

/// What the nodes' latest statuses add up to.
#[derive(Clone, Debug)]
pub struct ClusterState<'a> {
    /// The status of the best-informed node: the leader's, if the page reaches it.
    pub reference: &'a Status,
    /// The current leader.
    pub leader: Option<NodeId>,
    /// The members, sorted by ID.
    pub members: Vec<Member<'a>>,
    /// How long the cluster has had no leader, or uncommitted entries without a commit.
    pub stalled_for: Duration,
    /// How long a healthy node may take to respond.
    pub timeout: Duration,
    /// Whether the page has only just connected, so that missing nodes may still report.
    pub is_connecting: bool,
}

/// One member of the cluster.
#[derive(Clone, Debug)]
pub struct Member<'a> {
    /// Its ID.
    pub id: NodeId,
    /// Its address in the configuration.
    pub address: &'a str,
    /// Whether it votes. Otherwise it is a learner.
    pub is_voter: bool,
    /// Its own status, if it currently reports to the page.
    pub status: Option<&'a Status>,
    /// What keeps it from doing its share.
    pub fault: Option<Fault>,
    /// The number of committed entries that it has not stored.
    pub lag: Option<u64>,
    /// The time since its last response to the leader.
    pub last_contact: Option<Duration>,
    /// When the best-informed node lost contact with it.
    pub lost_at: Option<Instant>,
}

/// Why a member does not count towards the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Neither the page nor the cluster is in contact with it.
    Unreachable,
    /// It reports to the page, but does not respond to the leader.
    CutOff,
    /// It was wiped, or belongs to another cluster.
    NoData,
    /// Its disk is full.
    DiskFull,
    /// Its disk does not complete writes.
    DiskHung,
    /// It has stopped, because its state differs from the majority's.
    Diverged,
}

impl ClusterState<'_> {
    /// Whether any node reports to the page.
    pub fn is_observed(&self) -> bool {
        self.members.iter().any(|member| member.status.is_some())
    }

    /// A member's role and term: by its own report, or else as the other nodes see it.
    pub fn role(&self, member: &Member) -> (Role, Option<Term>) {
        let Some(status) = member.status else {
            let term = Some(self.reference.term);
            return match member.fault {
                Some(_) => (Role::Unreachable, None),
                None if self.leader == Some(member.id) => (Role::Leader, term),
                None => (Role::Follower, term),
            };
        };
        let role = match status.role {
            RoleName::Follower => Role::Follower,
            RoleName::PreCandidate => Role::PreCandidate,
            RoleName::Candidate => Role::Candidate,
            RoleName::Leader => Role::Leader,
        };
        (role, Some(status.term))
    }

    /// How many more voters can fail, or `None` if too many already have.
    ///
    /// This avoids the core's quorum functions, which a bug injected in the Sandbox can change.
    pub fn spare_voters(&self) -> Option<usize> {
        let configuration = &self.reference.configuration;
        let sets = [&configuration.voters, &configuration.outgoing].into_iter();
        let spares = sets.filter(|voters| !voters.is_empty()).map(|voters| {
            let working = self.members.iter().filter(|it| it.fault.is_none());
            working.filter(|it| voters.contains(&it.id)).count().checked_sub(voters.len() / 2 + 1)
        });
        spares.min()?
    }
}

impl Member<'_> {
    /// The health of its disk, as far as it is known.
    pub fn disk(&self) -> DiskHealth {
        self.status.map_or(DiskHealth::Healthy, |status| status.disk)
    }
}
