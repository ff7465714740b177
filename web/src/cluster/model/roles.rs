//! Reconstructs each node's roles from the cluster's events.
//!
//! A node's own history is authoritative. Where it is missing, usually because the node is
//! down, the other nodes' events fill in.

use super::events::ClusterEvent;
use super::node_history::NodeHistories;
use crate::simulation::role::Role;
use raft_kv_admin::health::{ClusterState, Fault, Member};
use raft_kv_consensus::{Event, RoleName};
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::telemetry::node_history::NodeEvent;
use raft_kv_protocol::time::Instant;

/// The maximum number of lanes. It leaves room for members that have been replaced.
const LANES_MAX: usize = 32;

/// One node's roles over time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Lane {
    /// The node.
    pub node: NodeId,
    /// Its roles, oldest first. Nothing is known before the first.
    pub changes: Vec<RoleChange>,
}

/// The start of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RoleChange {
    /// The index of the event that revealed it.
    pub event: usize,
    /// That event's time.
    pub at: Instant,
    /// The new role.
    pub role: Role,
    /// The node's term, or 0 if it is unknown.
    pub term: Term,
}

impl Lane {
    /// The node's role after the first `count` events.
    pub fn after(&self, count: usize) -> Option<&RoleChange> {
        self.changes.iter().rfind(|change| change.event < count)
    }

    /// Whether the node is known to have been down or cut off at `at`.
    pub fn is_down_at(&self, at: Instant) -> bool {
        let earlier = self.changes.partition_point(|change| change.at <= at);
        self.changes[..earlier].last().is_some_and(|change| !change.role.is_up())
    }
}

/// A member's present role and term: by its own report, or else as the other nodes see it.
pub fn present(state: &ClusterState, member: &Member) -> (Role, Option<Term>) {
    let Some(status) = member.status else {
        return match member.fault {
            Some(Fault::Unreachable) => (Role::Unreachable, None),
            _ if state.leader == Some(member.id) => (Role::Leader, Some(state.reference.term)),
            _ => (Role::Follower, Some(state.reference.term)),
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

/// The lanes of all nodes that `events` mention, sorted by ID.
pub fn lanes(events: &[ClusterEvent], history: &NodeHistories) -> Vec<Lane> {
    let mut builder = Builder::default();
    for (index, event) in events.iter().enumerate() {
        (builder.event, builder.at) = (index, event.at);
        builder.update_recorder(event);
        builder.update_peer(event, history);
    }
    builder.lanes
}

#[derive(Default)]
struct Builder {
    lanes: Vec<Lane>,
    event: usize,
    at: Instant,
    /// The term of the latest known leader.
    leader_term: Term,
}

impl Builder {
    /// Applies what an event reveals about the node that recorded it.
    fn update_recorder(&mut self, event: &ClusterEvent) {
        let (role, term) = self.last_reachable(event.node);
        let state = match &event.event {
            NodeEvent::Started { term, .. } => (Role::Follower, *term),
            NodeEvent::Stopped { .. } => (Role::Unreachable, term),
            NodeEvent::PeerLost { node } if *node == event.node => (Role::Unreachable, term),
            NodeEvent::PeerBack { node } if *node == event.node => (Role::Follower, term),
            NodeEvent::Raft(raft) => match *raft {
                Event::PreVoteStarted { .. } => (Role::PreCandidate, term),
                Event::ElectionStarted { term } => (Role::Candidate, term),
                Event::BecameLeader { term } => (Role::Leader, term),
                Event::LeaderKnown { leader, term, .. } if leader == event.node => {
                    (Role::Leader, term)
                }
                Event::BecameFollower { term, .. }
                | Event::LeaderKnown { term, .. }
                | Event::VoteGranted { election_term: term, pre_vote: false, .. } => {
                    (Role::Follower, term)
                }
                _ => (role, term),
            },
            _ => (role, term),
        };
        self.set(event.node, state);
    }

    /// Applies what an event reveals about another node.
    fn update_peer(&mut self, event: &ClusterEvent, history: &NodeHistories) {
        if let Some((leader, term)) = event.leadership().filter(|it| it.1 > self.leader_term) {
            self.leader_term = term;
            self.depose_unrecorded_leaders(history);
            self.set(leader, (Role::Leader, term));
        }
        let (peer, state) = match event.event {
            NodeEvent::PeerLost { node } | NodeEvent::LeaderLost { leader: node, .. } => {
                (node, (Role::Unreachable, self.last_reachable(node).1))
            }
            NodeEvent::PeerBack { node } => match self.last_reachable(node) {
                (Role::Leader, term) if term == self.leader_term => (node, (Role::Leader, term)),
                _ => (node, (Role::Follower, self.leader_term)),
            },
            NodeEvent::Raft(Event::LeaderKnown { leader, term, .. }) => {
                (leader, (Role::Leader, term))
            }
            NodeEvent::Raft(Event::VoteGranted { candidate, election_term, pre_vote: false }) => {
                (candidate, (Role::Candidate, election_term))
            }
            _ => return,
        };
        let is_stalled = state.0 == Role::Unreachable && history.stall_at(peer, self.at).is_some();
        if is_stalled || !history.covers(peer, self.at) {
            self.set(peer, state);
        }
    }

    /// Only a leader records that it steps down. Without its history, assume that it does.
    fn depose_unrecorded_leaders(&mut self, history: &NodeHistories) {
        for index in 0..self.lanes.len() {
            let Lane { node, ref changes } = self.lanes[index];
            let is_leader = changes.last().is_some_and(|change| change.role == Role::Leader);
            if is_leader && !history.covers(node, self.at) {
                self.set(node, (Role::Follower, self.leader_term));
            }
        }
    }

    fn last_reachable(&self, node: NodeId) -> (Role, Term) {
        let lane = self.lanes.iter().find(|lane| lane.node == node);
        let change = lane.and_then(|lane| lane.changes.iter().rfind(|it| it.role.is_up()));
        change.map_or((Role::Follower, Term(0)), |change| (change.role, change.term))
    }

    fn set(&mut self, node: NodeId, (role, term): (Role, Term)) {
        let change = RoleChange { event: self.event, at: self.at, role, term };
        match self.lanes.binary_search_by_key(&node, |lane| lane.node) {
            Ok(index) => {
                let changes = &mut self.lanes[index].changes;
                if changes.last().is_none_or(|last| (last.role, last.term) != (role, term)) {
                    changes.push(change);
                }
            }
            Err(index) if self.lanes.len() < LANES_MAX => {
                self.lanes.insert(index, Lane { node, changes: vec![change] });
            }
            Err(_) => {}
        }
    }
}
