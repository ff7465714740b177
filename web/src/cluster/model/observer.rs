//! Tracks the nodes' latest statuses, and decides which members have failed.
//!
//! The page's own connections prove little: a browser can be slow, asleep or behind a tunnel. While
//! there is a leader, a member has failed only if the cluster has lost contact with it too.

use super::history::History;
use super::state::{ClusterState, Fault, Member};
use raft_core::id::{Incarnation, Index, NodeId, Term};
use raft_core::raft::disk::DiskHealth;
use raft_core::raft::event::RoleName;
use raft_core::raft::readiness::NotReady;
use raft_core::request::{FollowerStatus, Status};
use raft_core::telemetry::history::Alarm;
use raft_core::time::Instant;
use std::time::Duration;

/// The maximum number of nodes tracked: more than a cluster can have members.
pub const NODES_MAX: usize = 32;

/// How long a status stays current. Nodes report at least four times per second.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a member may leave its leader without a response, unless elections are even slower.
const CONTACT_TIMEOUT_MIN: Duration = Duration::from_millis(1_500);

/// The most time that passes at once. A longer gap means that the page itself did not run.
const STEP_MAX: Duration = Duration::from_secs(1);

/// The nodes' latest statuses.
#[derive(Debug, Default)]
pub struct Observer {
    /// The time spent listening. All instants below use this clock.
    now: Instant,
    nodes: Vec<Observed>,
    election_timeout: Duration,
    /// When a node last reported after all had been silent.
    connected_at: Instant,
    /// When the cluster last committed an entry, or had a leader and nothing to commit.
    progress_at: Instant,
    /// The leader's term and commit index at `progress_at`.
    progress: (Term, Index),
}

#[derive(Debug)]
struct Observed {
    status: Status,
    /// When `status` stops being current.
    expires_at: Instant,
    /// Since when the node has reported without interruption.
    reporting_since: Instant,
    /// Since when it has reported the same term and leader.
    leader_since: Instant,
}

impl Observer {
    /// Lets time pass.
    pub fn advance(&mut self, elapsed: Duration) {
        self.now = self.now + elapsed.min(STEP_MAX);
    }

    /// Ends the grace periods for new connections, because no more reports will come.
    pub fn finish(&mut self) {
        let grace = self.timeout();
        self.now = self.now + grace;
        self.nodes.iter_mut().for_each(|node| node.expires_at = node.expires_at + grace);
    }

    /// Adapts the timeouts to a node's election timeout.
    pub fn add_election_timeout(&mut self, timeout_ms: u64) {
        self.election_timeout = self.election_timeout.max(Duration::from_millis(timeout_ms));
    }

    /// Records a node's status.
    pub fn add(&mut self, status: Status) {
        let now = self.now;
        if !self.nodes.iter().any(|node| self.is_current(node)) {
            (self.connected_at, self.progress_at) = (now, now);
        }
        let previous = self.reporting(status.node);
        let reporting_since = previous.map_or(now, |node| node.reporting_since);
        let leader_since = previous
            .filter(|node| (node.status.term, node.status.leader) == (status.term, status.leader))
            .map_or(now, |node| node.leader_since);
        self.nodes.retain(|node| node.status.node != status.node);
        if self.nodes.len() == NODES_MAX {
            self.nodes.remove(0);
        }
        let expires_at = now + REPORT_TIMEOUT;
        self.nodes.push(Observed { status, expires_at, reporting_since, leader_since });
        self.track_progress();
    }

    /// Records that the connection to a node has closed.
    pub fn disconnect(&mut self, id: NodeId) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.status.node == id) {
            node.expires_at = self.now;
        }
    }

    /// The cluster's state, once any node has reported.
    pub fn state(&self, history: &History) -> Option<ClusterState<'_>> {
        let reference = self.reference()?;
        let members = reference.status.configuration.client_addresses().take(NODES_MAX);
        let members = members.map(|(id, address)| self.member(id, address, reference, history));
        Some(ClusterState {
            reference: &reference.status,
            leader: self.leader_of(reference),
            members: members.collect(),
            stalled_for: self.now - self.progress_at,
            timeout: self.timeout(),
            is_connecting: self.now - self.connected_at < CONTACT_TIMEOUT_MIN,
        })
    }

    fn track_progress(&mut self) {
        let reference = self.reference().filter(|node| self.leader_of(node).is_some());
        let Some(Observed { status, .. }) = reference else { return };
        let progress = (status.term, status.commit_index);
        let is_waiting = status.role == RoleName::Leader && status.last_index > status.commit_index;
        if !is_waiting || progress != self.progress {
            (self.progress, self.progress_at) = (progress, self.now);
        }
    }

    /// The latest leader, or else one of its followers, or else the node with the most commits.
    fn reference(&self) -> Option<&Observed> {
        self.nodes.iter().max_by_key(|node| {
            let status = &node.status;
            let rank = self.leader_of(node).map(|leader| (status.term, leader == status.node));
            let has_data = status.configuration.cluster_incarnation != Incarnation::UNKNOWN;
            (rank, has_data, self.is_current(node), status.commit_index, status.node)
        })
    }

    /// The leader that a node currently follows, unless that leader's own report disagrees.
    fn leader_of(&self, node: &Observed) -> Option<NodeId> {
        let leader = node.status.leader.filter(|_| self.is_current(node))?;
        let Some(Observed { status, leader_since, .. }) = self.reporting(leader) else {
            return Some(leader);
        };
        // The election lasts until the first response, since the winner knows nothing before it.
        let is_established = status.followers.is_empty()
            || status.followers.iter().any(|follower| follower.last_contact_ms.is_some())
            || self.now - *leader_since >= self.timeout();
        (status.role == RoleName::Leader && is_established).then_some(leader)
    }

    fn member<'a>(
        &'a self,
        id: NodeId,
        address: &'a str,
        reference: &Observed,
        history: &History,
    ) -> Member<'a> {
        let status = self.reporting(id).map(|node| &node.status);
        let leader = self.leader_of(reference);
        let follower = leader.and(reference.status.followers.iter().find(|it| it.node == id));
        let last_contact = follower.and_then(|it| it.last_contact_ms).map(Duration::from_millis);
        let lost_at = history.lost_contact_at(reference.status.node, id);
        let is_recent = |since| self.now - since < self.timeout();
        let is_in_contact = match (leader, self.reporting(id)) {
            (None, own) => own.is_some(),
            (Some(leader), _) if leader == id => true,
            _ if last_contact.is_some_and(|silence| silence <= self.timeout()) => true,
            // A new leader, or a node that has just come back, needs time to make contact.
            (_, Some(own)) if is_recent(own.reporting_since.max(reference.leader_since)) => true,
            _ if follower.is_some() => false,
            // The leader's view is not available, so the nodes' own views decide.
            (_, Some(own)) => own.status.leader == leader || is_recent(own.leader_since),
            (_, None) => lost_at.is_none(),
        };
        let no_contact = if status.is_some() { Fault::CutOff } else { Fault::Unreachable };
        let fault = status.and_then(|status| own_fault(status, &reference.status));
        Member {
            id,
            address,
            is_voter: reference.status.configuration.is_voter(id),
            status,
            fault: fault.or((!is_in_contact).then_some(no_contact)),
            lag: self
                .stored_index(id, follower.filter(|_| fault != Some(Fault::NoData)))
                .map(|stored| reference.status.commit_index.0.saturating_sub(stored.0)),
            last_contact,
            lost_at,
        }
    }

    /// The last committed entry on a member's disk. Either its own report or the leader's can be
    /// the newer one, and a new leader knows nothing yet.
    fn stored_index(&self, id: NodeId, follower: Option<&FollowerStatus>) -> Option<Index> {
        let own = self.nodes.iter().map(|node| &node.status).find(|status| status.node == id);
        let matched = follower.map(|it| it.match_index).filter(|index| index.0 > 0);
        own.map(|status| status.commit_index.min(status.durable_index)).max(matched)
    }

    fn reporting(&self, id: NodeId) -> Option<&Observed> {
        self.nodes.iter().find(|node| node.status.node == id && self.is_current(node))
    }

    fn is_current(&self, node: &Observed) -> bool {
        self.now < node.expires_at
    }

    fn timeout(&self) -> Duration {
        self.election_timeout.max(CONTACT_TIMEOUT_MIN)
    }
}

/// The fault that a node's own status shows.
fn own_fault(status: &Status, reference: &Status) -> Option<Fault> {
    let cluster = |status: &Status| status.configuration.cluster_incarnation;
    let is_wiped = status.last_index.0 == 0 && status.not_ready.contains(&NotReady::NotAdmitted);
    // In a new cluster, no node has data until the first leader has replicated an entry.
    let is_new_cluster = reference.last_index.0 == 0
        || (reference.leader.is_some() && reference.commit_index.0 == 0);
    let lacks_data = !is_new_cluster && (is_wiped || cluster(status) != cluster(reference));
    match status.disk {
        DiskHealth::Full => Some(Fault::DiskFull),
        DiskHealth::Hung => Some(Fault::DiskHung),
        DiskHealth::Healthy if Alarm::Diverged.is_raised(status) => Some(Fault::Diverged),
        DiskHealth::Healthy => lacks_data.then_some(Fault::NoData),
    }
}
