//! The link phase, which follows the stability phase in runs with connections and no sick node.
//!
//! In each of a few rounds, the link between the leader and a follower fails while all members have
//! calls in flight. Once the links are healthy again, those calls must end within a few heartbeats.
//! A non-member visits the leader in each round. Three rounds with slow links follow:
//!
//! 1. A follower's uplink is slow. Its clients give up two large writes, and make a small one.
//! 2. The leader's uplink is slow, and it gets a large write. If the other voters are a quorum,
//!    one of them must take over.
//! 3. All links are so slow that one entry takes longer than any timeout. That entry must be
//!    committed nevertheless.

use crate::checker::{Check, CheckFailure, Property, Report, ensure};
use crate::client::{Api, Route};
use crate::cluster::{Cluster, SilentLoss};
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_protocol::api::{Condition, Read, Write};
use raft_kv_protocol::id::{EntryId, NodeId, Term, Ticket};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::{Instant, micros};
use raft_kv_replica::{Input, Replica};
use std::time::Duration;

const ROUNDS: u32 = 3;

/// For how many heartbeat intervals a call may outlast the repair of the links. An inquiry takes
/// three, and in the slowest runs each message, step and fsync that follows takes about one.
const CALL_HEARTBEATS: u32 = 24;

/// Within how many election timeouts a round must end. A half-open link takes three to fail.
const ROUND_TIMEOUTS: u32 = 40;

/// Within how many election timeouts writes must resume if only the leader's uplink is slow. Its
/// large entry would take twice as long.
const YIELD_TIMEOUTS: u32 = 8;

/// The bandwidth of the slow links.
const SLOW_BYTES_PER_HEARTBEAT: u32 = 600;

#[derive(Clone, Debug)]
pub(crate) struct LinkPhase {
    /// The client that makes the calls.
    client: u64,
    round: u32,
    round_deadline: Instant,
    check_at: Instant,
    calls: Vec<Ticket>,
    /// When the cluster last had calls or entries in flight.
    busy_at: Instant,
    /// The term in which all links to the leader have been healthy, and since when.
    healthy: Option<(Term, Instant)>,
    /// The calls whose clients give up, once the links have had time to begin sending them.
    abandoned: Vec<(NodeId, Ticket)>,
    /// The call that follows at that time, and its node.
    follow_up: Option<(Instant, NodeId, Request)>,
    /// The term of a leader with a slow uplink, and until when it may stay.
    slow_leader: Option<(Term, Instant)>,
    /// The size of the value for the slow links, and its entry once the leader has appended it.
    large: Option<(usize, Option<EntryId>)>,
}

impl LinkPhase {
    /// Starts the phase in a converged cluster, or ends the run if it cannot have one.
    pub(crate) fn begin(cluster: &mut Cluster, client: u64) -> Result<Option<Self>, CheckFailure> {
        if !cluster.options.network.has_connections || live_members(cluster).len() < 2 {
            cluster.pass();
            return Ok(None);
        }
        let phase = Self {
            client,
            round: 0,
            round_deadline: round_deadline(cluster),
            check_at: cluster.now,
            calls: Vec::new(),
            busy_at: cluster.now,
            healthy: None,
            abandoned: Vec::new(),
            follow_up: None,
            slow_leader: None,
            large: None,
        };
        cluster.queue.at(cluster.now, Event::LivenessCheck);
        cluster.for_each_node(|cluster, index| cluster.nodes[index].abandoned, Cluster::crash)?;
        Ok(Some(phase))
    }

    /// Checks the bounds, and starts the next round once the cluster is idle.
    pub(crate) fn check(&mut self, cluster: &mut Cluster) -> Check {
        if cluster.now < self.check_at {
            return Ok(());
        }
        let heartbeat = cluster.options.timing.heartbeat_interval;
        self.check_at = cluster.now + heartbeat;
        cluster.queue.at(self.check_at, Event::LivenessCheck);
        self.calls.retain(|ticket| cluster.client_connections.routes.contains_key(ticket));
        if self.large.is_some() {
            return self.check_large_entry(cluster);
        }
        if self.follow_up.is_some() || self.slow_leader.is_some() {
            return self.check_slow_uplink(cluster);
        }
        let leader = linked_leader(cluster);
        self.healthy = leader
            .map(|(_, term)| self.healthy.filter(|it| it.0 == term).unwrap_or((term, cluster.now)));
        let healthy_for = self.healthy.map_or(Duration::ZERO, |(_, since)| cluster.now - since);
        // The bound holds only for small writes on fast links.
        let is_in_time = self.calls.is_empty()
            || self.round > ROUNDS
            || healthy_for <= heartbeat * CALL_HEARTBEATS;
        ensure(is_in_time && cluster.now <= self.round_deadline, Property::Availability, || {
            format!(
                "after the failure of a link, the links have been healthy for {healthy_for:?}, and \
                 the calls {:?} have not ended;{}",
                self.calls,
                cluster.describe_nodes()
            )
        })?;
        let mut requests = Vec::new();
        let is_idle = self.calls.is_empty() && cluster.has_converged();
        self.busy_at = if is_idle { self.busy_at } else { cluster.now };
        // A link's window follows its last transfer. One that was fast would flood a slow network.
        let is_rested = self.round < ROUNDS || cluster.now - self.busy_at > heartbeat * 4;
        if let Some((leader, term)) = leader.filter(|_| is_idle && is_rested) {
            (self.round, self.round_deadline) = (self.round + 1, round_deadline(cluster));
            (self.healthy, self.busy_at, cluster.connections.slow_uplink) =
                (None, cluster.now, None);
            // A silent loss is meant for a call, so the visit must not use it up.
            let silent_loss = cluster.silent_loss;
            cluster.visit_as_non_member(leader, put("of a non-member".to_owned()))?;
            cluster.silent_loss = silent_loss;
            requests = match self.round.saturating_sub(ROUNDS) {
                0 => self.fail_link(cluster, leader),
                1 => self.slow_follower(cluster, leader),
                2 => self.slow_leader(cluster, leader, term),
                _ => self.slow_links(cluster, leader),
            };
        }
        self.make_calls(cluster, requests)
    }

    /// Makes each request at its node.
    fn make_calls(&mut self, cluster: &mut Cluster, requests: Vec<(NodeId, Request)>) -> Check {
        let (client, caller) = (self.client, cluster.options.trusted_caller());
        let route = || Route { client, caller: caller.clone(), api: Api::Etcd };
        let calls = Vec::from_iter(
            requests.iter().map(|(node, _)| (*node, cluster.client_connections.add_route(route()))),
        );
        if self.follow_up.is_some() {
            self.abandoned.extend(&calls);
        } else {
            self.calls.extend(calls.iter().map(|(_, ticket)| ticket));
        }
        for ((_, request), (node, ticket)) in requests.into_iter().zip(calls) {
            cluster.check_report(Report::Called(caller.clone(), request.clone()))?;
            cluster.submit(node, ticket, request)?;
        }
        Ok(())
    }

    /// Two writes are given up, because a later one takes over one session and so fences its write.
    fn slow_follower(&mut self, cluster: &mut Cluster, leader: NodeId) -> Vec<(NodeId, Request)> {
        let (follower, heartbeat) =
            (random_follower(cluster, leader), cluster.options.timing.heartbeat_interval);
        cluster.connections.slow_uplink = Some((follower, SLOW_BYTES_PER_HEARTBEAT));
        let at = cluster.now + heartbeat * cluster.connections.random.pick(&[1, 2, 6]);
        self.follow_up = Some((at, follower, put("after giving up".to_owned())));
        // The longer values take the bulk lane.
        let time = heartbeat * cluster.connections.random.pick(&[4, 30]);
        ["a", "b"].map(|fill| (follower, put(large_value(cluster, fill, time)))).into()
    }

    fn slow_leader(
        &mut self,
        cluster: &mut Cluster,
        leader: NodeId,
        term: Term,
    ) -> Vec<(NodeId, Request)> {
        let (live, timeout) = (live_members(cluster), cluster.options.timing.election_timeout_max);
        let has_other_quorum = cluster.leader().is_some_and(|it| {
            it.raft().configuration().has_quorum(|id| id != leader && live.contains(&id))
        });
        // A trial's window must open within an election timeout, which takes ten round trips.
        let is_near = cluster.options.network.delay_max * 20 <= timeout;
        if !has_other_quorum || !is_near || !tolerates_slow_links(cluster) {
            return Vec::new();
        }
        cluster.connections.bytes_per_heartbeat = None;
        cluster.connections.slow_uplink = Some((leader, SLOW_BYTES_PER_HEARTBEAT));
        self.slow_leader = Some((term, cluster.now + timeout * YIELD_TIMEOUTS));
        vec![(leader, put(large_value(cluster, "c", timeout * 2 * YIELD_TIMEOUTS)))]
    }

    /// Continues a round in which one node's uplink is slow.
    fn check_slow_uplink(&mut self, cluster: &mut Cluster) -> Check {
        self.busy_at = cluster.now;
        let mut requests = Vec::new();
        if let Some((_, node, request)) = self.follow_up.take_if(|(at, ..)| cluster.now >= *at) {
            // A silent loss is meant for a call, so giving up must not use it up.
            let silent_loss = cluster.silent_loss;
            for (node, ticket) in std::mem::take(&mut self.abandoned) {
                cluster.checker.on_release(ticket);
                cluster.deliver(node, Input::Release(ticket))?;
            }
            cluster.silent_loss = silent_loss;
            requests.push((node, request));
        }
        if let Some((term, deadline)) = self.slow_leader {
            let slow = cluster.connections.slow_uplink.map(|(node, _)| node);
            // The run's limits may not admit the large value.
            let is_served = cluster.leader().map(Replica::raft).is_some_and(|raft| {
                let is_new = raft.term() > term && Some(raft.id()) != slow;
                raft.commit_index() == raft.log().last_index() && (is_new || self.calls.is_empty())
            });
            ensure(is_served || cluster.now <= deadline, Property::Availability, || {
                format!("a slow leader holds up a healthy majority;{}", cluster.describe_nodes())
            })?;
            if is_served {
                (self.slow_leader, cluster.connections.slow_uplink) = (None, None);
            }
        }
        self.make_calls(cluster, requests)
    }

    /// Returns the calls to make, each with its node.
    fn fail_link(&mut self, cluster: &mut Cluster, leader: NodeId) -> Vec<(NodeId, Request)> {
        let follower = random_follower(cluster, leader);
        let random = &mut cluster.connections.random;
        let ends = random.pick(&[(leader, follower), (follower, leader)]);
        let delay = random.duration(Duration::ZERO, cluster.options.timing.heartbeat_interval * 2);
        match random.below(6) {
            0 => cluster.silent_loss = Some(SilentLoss::Forward),
            1 => cluster.silent_loss = Some(SilentLoss::Forwarded),
            kind => {
                let blocked =
                    random.pick(&[None, Some((leader, follower)), Some((follower, leader))]);
                cluster.connections.blocked = blocked.into_iter().collect();
                for socket in cluster.connections.select(|it| (it.node, it.remote.0) == ends) {
                    cluster.break_connection(socket, (kind as usize - 2).min(2), delay);
                }
            }
        }
        let reads =
            live_members(cluster).into_iter().map(|id| (id, Read::get("links".into()).into()));
        let writes = [follower, leader].map(|id| (id, put(format!("{id} at {}", cluster.now))));
        reads.chain(writes).collect()
    }

    fn slow_links(&mut self, cluster: &mut Cluster, leader: NodeId) -> Vec<(NodeId, Request)> {
        if !tolerates_slow_links(cluster) {
            cluster.pass();
            return Vec::new();
        }
        let value = large_value(cluster, "x", 2 * cluster.connections.settings.silence_timeout);
        cluster.connections.bytes_per_heartbeat = Some(SLOW_BYTES_PER_HEARTBEAT);
        self.large = Some((value.len(), None));
        vec![(leader, put(value))]
    }

    fn check_large_entry(&mut self, cluster: &mut Cluster) -> Check {
        let Some((bytes, entry)) = &mut self.large else { return Ok(()) };
        *entry = entry.or_else(|| {
            let log = cluster.leader()?.raft().log();
            log.entry(log.last_index()).filter(|it| it.size() > *bytes).map(|_| log.last())
        });
        let is_committed =
            entry.is_some_and(|it| cluster.checker.committed_term(it.index) == Some(it.term));
        // The run's limits may not admit such a value.
        if is_committed || (entry.is_none() && self.calls.is_empty()) {
            cluster.coverage.sometimes.hit_if(is_committed, Point::CommittedOverSlowLinks);
            cluster.pass();
        }
        ensure(cluster.now <= self.round_deadline, Property::Liveness, || {
            format!(
                "a value of {bytes} bytes is never committed over slow links;{}",
                cluster.describe_nodes()
            )
        })?;
        Ok(())
    }
}

fn round_deadline(cluster: &Cluster) -> Instant {
    cluster.now + cluster.options.timing.election_timeout_max * ROUND_TIMEOUTS
}

fn live_members(cluster: &Cluster) -> Vec<NodeId> {
    let members =
        cluster.leader().into_iter().flat_map(|it| it.raft().configuration().members.keys());
    members.copied().filter(|id| !cluster.nodes[cluster.index_of(*id)].abandoned).collect()
}

/// The leader and its term, if each other member follows it over exactly one working link,
/// and none is busy with a snapshot.
fn linked_leader(cluster: &Cluster) -> Option<(NodeId, Term)> {
    let (leader, term) = cluster.leader().map(|it| (it.raft().id(), it.raft().term()))?;
    let is_linked = |id: NodeId| {
        let node = &cluster.nodes[cluster.index_of(id)];
        node.replica().map(Replica::raft).is_some_and(|it| {
            it.leader() == Some(leader)
                && !it.inspect().is_receiving_snapshot()
                && !it.inspect().is_loading()
        }) && node.links.as_ref().is_some_and(|links| links.is_linked(leader))
            && cluster.connections.is_intact(id, leader)
    };
    live_members(cluster)
        .into_iter()
        .all(|id| id == leader || is_linked(id))
        .then_some((leader, term))
}

fn random_follower(cluster: &mut Cluster, leader: NodeId) -> NodeId {
    let mut followers = live_members(cluster);
    followers.retain(|id| *id != leader);
    cluster.connections.random.pick(&followers)
}

/// A value that a slow link takes `time` to send.
fn large_value(cluster: &Cluster, fill: &str, time: Duration) -> String {
    let heartbeats = micros(time) / micros(cluster.options.timing.heartbeat_interval);
    fill.repeat(heartbeats as usize * SLOW_BYTES_PER_HEARTBEAT as usize)
}

/// The queue below a full link takes about three heartbeats. With shorter election timeouts, a
/// leader does not stay in office.
fn tolerates_slow_links(cluster: &Cluster) -> bool {
    cluster.options.timing.election_timeout_min >= cluster.options.timing.heartbeat_interval * 5
}

fn put(value: String) -> Request {
    Write::set("links".into(), value.into(), Condition::Any).into()
}
