//! Tracks the nodes' latest reports, and decides which members have failed.
//!
//! An observer's own connections prove little: a browser can be slow or asleep. While there is a
//! leader, a member has failed only if the cluster has lost contact with it too.

use super::state::{ClusterState, Fault, Member};
use raft_kv_protocol::id::{Incarnation, Index, NodeId, Term};
use raft_kv_protocol::raft::{DiskHealth, Hold, NotReady, RoleName};
use raft_kv_protocol::request::{FollowerStatus, Status};
use raft_kv_protocol::telemetry::bundle::{ClockOffset, Diagnostics};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// The maximum number of nodes tracked: more than a cluster can have members.
pub const NODES_MAX: usize = 32;

/// How long a status stays current. Nodes report at least four times per second.
pub const REPORT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a member may leave its leader without a response, unless elections are even slower.
const CONTACT_TIMEOUT_MIN: Duration = Duration::from_millis(1_500);

/// An election, a commit or an apply is stuck after this many election timeouts.
const STALL_ELECTION_TIMEOUTS: u32 = 4;

/// It is not stuck before this time.
const STALL_TIMEOUT_MIN: Duration = Duration::from_secs(2);

/// The most time that passes at once. A longer gap means that the observer itself did not run.
const STEP_MAX: Duration = Duration::from_secs(1);

/// The nodes' latest reports.
#[derive(Debug, Default)]
pub struct Observer {
    /// The time spent listening. All instants below use this clock.
    now: Instant,
    nodes: Vec<Observed>,
    diagnostics: BTreeMap<NodeId, (Diagnostics, ClockOffset)>,
    failures: BTreeMap<NodeId, Failure>,
    election_timeout: Duration,
    /// When a node last reported after all had been silent.
    connected_at: Instant,
    /// The leader's term and commit index.
    commits: Progress<(Term, Index)>,
    is_finished: bool,
    has_timed_out: bool,
    has_only_statuses: bool,
}

/// Why an observer gets no reports from a node, with the reason as a clause.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Failure {
    /// No connection could be opened, neither directly nor through another node.
    Unreachable(String),
    /// The node, or the one that should relay it, is running and has refused.
    Refused(String),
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
    applies: Progress<Index>,
}

/// Tells a queue that is busy from one that is stuck. One report cannot.
#[derive(Clone, Copy, Debug, Default)]
struct Progress<P> {
    position: Option<P>,
    /// When the position last changed, or the queue was empty.
    at: Instant,
    /// Whether that has been seen at all. Otherwise `at` is the start of the observation.
    is_seen: bool,
}

impl<P: Copy + PartialEq> Progress<P> {
    fn starting(at: Instant) -> Self {
        Self { position: None, at, is_seen: false }
    }

    fn update(&mut self, now: Instant, position: P, is_waiting: bool) {
        let has_moved = self.position.replace(position).is_some_and(|old| old != position);
        if has_moved || !is_waiting {
            (self.at, self.is_seen) = (now, true);
        }
    }
}

impl Observer {
    /// Creates an observer for a trace, which has no diagnostics. The checks that need them are
    /// left out instead of being unknown.
    pub fn of_statuses() -> Self {
        Self { has_only_statuses: true, ..Self::default() }
    }

    /// Lets time pass.
    pub fn advance(&mut self, elapsed: Duration) {
        self.now = self.now + elapsed.min(STEP_MAX);
    }

    /// Ends the grace periods for new connections, because no more reports will come.
    pub fn finish(&mut self) {
        self.is_finished = true;
    }

    /// Like [`Observer::finish`], for an observer that has waited in vain for the state to settle.
    /// An election or a commit that it has not seen end then counts against the cluster.
    pub fn time_out(&mut self) {
        (self.is_finished, self.has_timed_out) = (true, true);
    }

    /// Records a node's status.
    pub fn add(&mut self, status: Status) {
        let now = self.now;
        if !self.nodes.iter().any(|node| self.is_current(node)) {
            (self.connected_at, self.commits) = (now, Progress::starting(now));
            // After a silence of all nodes, the others are probably back too.
            if !self.nodes.is_empty() {
                self.failures.clear();
            }
        }
        let previous = self.reporting(status.node);
        let reporting_since = previous.map_or(now, |node| node.reporting_since);
        let leader_since = previous
            .filter(|node| (node.status.term, node.status.leader) == (status.term, status.leader))
            .map_or(now, |node| node.leader_since);
        let mut applies = previous.map_or(Progress::starting(now), |node| node.applies);
        // A node that is not ready says why by itself.
        let is_waiting = status.not_ready.is_empty() && status.applied_index < status.commit_index;
        applies.update(now, status.applied_index, is_waiting);
        self.failures.remove(&status.node);
        self.nodes.retain(|node| node.status.node != status.node);
        if self.nodes.len() == NODES_MAX {
            self.nodes.remove(0);
        }
        let expires_at = now + REPORT_TIMEOUT;
        self.nodes.push(Observed { status, expires_at, reporting_since, leader_since, applies });
        self.track_commits();
    }

    /// Replaces a node's diagnostics, and the offset of its clock when it sent them.
    pub fn set_diagnostics(&mut self, id: NodeId, latest: Option<(Diagnostics, ClockOffset)>) {
        let Some((diagnostics, clock)) = latest else {
            self.diagnostics.remove(&id);
            return;
        };
        let timeout = Duration::from_millis(diagnostics.settings.election_timeout_ms);
        self.election_timeout = self.election_timeout.max(timeout);
        insert_bounded(&mut self.diagnostics, id, (diagnostics, clock));
    }

    /// Records that a node has stopped reporting, with the cause if it is known by now.
    pub fn disconnect(&mut self, id: NodeId, failure: Option<Failure>) {
        if let Some(node) = self.nodes.iter_mut().find(|node| node.status.node == id) {
            node.expires_at = node.expires_at.min(self.now);
        }
        if let Some(failure) = failure {
            insert_bounded(&mut self.failures, id, failure);
        }
    }

    /// The cluster's state, once any node has reported.
    pub fn state(&self) -> Option<ClusterState<'_>> {
        let reference = self.reference()?;
        let leader = self.leader_of(reference);
        let members = reference.status.configuration.client_addresses().take(NODES_MAX);
        let (members, are_settled): (Vec<Member>, Vec<bool>) =
            members.map(|(id, address)| self.member(id, address, reference)).unzip();
        let is_stuck = self.is_stuck(self.commits.at);
        let is_certain = |member: &Member| {
            member.fault != Some(Fault::Unreachable) || self.failures.contains_key(&member.id)
        };
        Some(ClusterState {
            reference: &reference.status,
            leader,
            is_connecting: !self.is_finished && self.now - self.connected_at < CONTACT_TIMEOUT_MIN,
            is_settled: !are_settled.contains(&false)
                && (is_stuck || (leader.is_some() && self.commits.is_seen)),
            is_current: self.is_current(reference),
            is_stuck,
            may_be_stuck: self.has_timed_out && (leader.is_none() || !self.commits.is_seen),
            are_losses_certain: leader.is_some()
                || members.iter().all(is_certain)
                || !self.is_recent(self.commits.at),
            expects_diagnostics: !self.has_only_statuses,
            archive: self.diagnostics.values().find_map(|(it, _)| it.settings.archive.as_deref()),
            has_tls: self.diagnostics.values().next().map(|(it, _)| it.settings.has_tls),
            foreign_nodes: self
                .diagnostics
                .values()
                .flat_map(|(own, _)| &own.foreign_nodes)
                .collect(),
            with_quarantined_data: (self.diagnostics.iter())
                .filter_map(|(id, (own, _))| own.has_quarantined_data.then_some(*id))
                .collect(),
            members,
        })
    }

    fn track_commits(&mut self) {
        let reference = self.reference().filter(|node| self.leader_of(node).is_some());
        let Some(Observed { status, .. }) = reference else { return };
        let is_waiting = status.role == RoleName::Leader && status.last_index > status.commit_index;
        let position = (status.term, status.commit_index);
        self.commits.update(self.now, position, is_waiting);
    }

    /// The latest leader, or else one of its followers, or else the node with the most commits.
    fn reference(&self) -> Option<&Observed> {
        self.nodes.iter().max_by_key(|node| {
            let status = &node.status;
            let rank = self.leader_of(node).map(|leader| (status.term, leader == status.node));
            let has_data = status.configuration.cluster_incarnation != Incarnation::UNKNOWN;
            let has_members = !status.configuration.members.is_empty();
            (rank, has_data, has_members, self.is_current(node), status.commit_index, status.node)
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
            || !self.is_recent(*leader_since);
        (status.role == RoleName::Leader && is_established).then_some(leader)
    }

    /// Also returns whether the member's fault, or its lack of one, is settled.
    fn member<'a>(
        &'a self,
        id: NodeId,
        address: &'a str,
        reference: &Observed,
    ) -> (Member<'a>, bool) {
        let (own, leader) = (self.reporting(id), self.leader_of(reference));
        let follower = leader.and(reference.status.followers.iter().find(|it| it.node == id));
        let (fault, is_settled) = match own {
            Some(own) => self.fault_of_reporting(own, follower, reference),
            None => {
                let fault = self.fault_of_silent(id, follower, leader);
                (Some(fault), fault != Fault::Unknown || !self.is_recent(self.connected_at))
            }
        };
        let diagnostics = own.and(self.diagnostics.get(&id));
        let member = Member {
            id,
            address,
            is_voter: reference.status.configuration.is_voter(id),
            status: own.map(|own| &own.status),
            diagnostics: diagnostics.map(|(diagnostics, _)| diagnostics),
            clock: diagnostics.map(|(_, clock)| *clock),
            error: self.failures.get(&id).map(Failure::reason),
            fault,
            lag: self
                .stored_index(id, follower.filter(|_| fault != Some(Fault::NoData)))
                .map(|stored| reference.status.commit_index.0.saturating_sub(stored.0)),
            last_contact: follower.and_then(|it| it.last_contact_ms).map(Duration::from_millis),
        };
        (member, is_settled)
    }

    fn fault_of_reporting(
        &self,
        own: &Observed,
        follower: Option<&FollowerStatus>,
        reference: &Observed,
    ) -> (Option<Fault>, bool) {
        let (status, leader) = (&own.status, self.leader_of(reference));
        if let Some(fault) = own_fault(status, &reference.status) {
            return (Some(fault), true);
        }
        // Without a leader no node is ready, which is the cluster's fault and not the node's.
        if leader.is_none() {
            return (None, true);
        }
        // If the leader's view is not available, the node's own view decides.
        let is_in_contact =
            follower.map_or(status.leader == leader, |it| responds(it, self.contact_timeout()));
        // A new leader, or a node that has just come back, needs time to make contact.
        let since = if follower.is_some() { own.reporting_since } else { own.leader_since };
        if !is_in_contact && !self.is_recent(since.max(reference.leader_since)) {
            return (Some(Fault::CutOff), true);
        }
        match status.not_ready.first() {
            Some(reason) => (Some(Fault::NotReady(*reason)), is_in_contact),
            None if self.is_stuck(own.applies.at) => (Some(Fault::ApplyStalled), true),
            None => (None, is_in_contact && own.applies.is_seen),
        }
    }

    fn fault_of_silent(
        &self,
        id: NodeId,
        follower: Option<&FollowerStatus>,
        leader: Option<NodeId>,
    ) -> Fault {
        let seems_up = match (follower, self.failures.get(&id)) {
            _ if leader == Some(id) => true,
            (Some(it), Some(Failure::Unreachable(_))) => responds(it, self.election_timeout),
            (Some(it), _) => responds(it, self.contact_timeout()),
            (None, Some(failure)) => matches!(failure, Failure::Refused(_)),
            (None, None) => leader.is_some(),
        };
        if seems_up { Fault::Unknown } else { Fault::Unreachable }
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

    /// Whether a grace period that began at `since` still lasts.
    fn is_recent(&self, since: Instant) -> bool {
        !self.is_finished && self.now - since < self.contact_timeout()
    }

    fn is_stuck(&self, since: Instant) -> bool {
        let timeouts = self.election_timeout.saturating_mul(STALL_ELECTION_TIMEOUTS);
        self.now - since >= timeouts.max(STALL_TIMEOUT_MIN)
    }

    fn contact_timeout(&self) -> Duration {
        self.election_timeout.max(CONTACT_TIMEOUT_MIN)
    }
}

impl Failure {
    /// The reason.
    pub fn reason(&self) -> &str {
        let (Self::Unreachable(reason) | Self::Refused(reason)) = self;
        reason
    }
}

fn responds(follower: &FollowerStatus, within: Duration) -> bool {
    follower.last_contact_ms.is_some_and(|ms| Duration::from_millis(ms) <= within)
}

/// Evicts the lowest ID if the map is full. Members that have been replaced have the lowest.
fn insert_bounded<V>(map: &mut BTreeMap<NodeId, V>, id: NodeId, value: V) {
    if map.insert(id, value).is_none() && map.len() > NODES_MAX {
        map.pop_first();
    }
}

/// The fault that a node's own status shows.
fn own_fault(status: &Status, reference: &Status) -> Option<Fault> {
    let cluster = |status: &Status| status.configuration.cluster_incarnation;
    let is_wiped = status.last_index.0 == 0 && status.not_ready.contains(&NotReady::NotAdmitted);
    // In a new cluster, no node has data until the first leader has replicated an entry.
    let is_new_cluster = reference.last_index.0 == 0
        || (reference.leader.is_some() && reference.commit_index.0 == 0);
    let differs = cluster(status) != cluster(reference);
    match status.disk {
        DiskHealth::Full => Some(Fault::DiskFull),
        DiskHealth::Hung => Some(Fault::DiskHung),
        _ if status.hold() > Some(Hold::Unconfirmed) => status.hold().map(Fault::Held),
        _ if is_new_cluster => None,
        _ if differs && cluster(status) != Incarnation::UNKNOWN => Some(Fault::Foreign),
        _ => (is_wiped || differs).then_some(Fault::NoData),
    }
}
