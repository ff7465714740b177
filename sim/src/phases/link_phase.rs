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

use crate::checker::{Check, Property, Report, ensure};
use crate::client::{Api, Route};
use crate::cluster::Sim;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_protocol::api::{Condition, Read, Write};
use raft_kv_protocol::id::{EntryId, NodeId, Term, Ticket};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::{Instant, micros};
use raft_kv_replica::{Envelope, Input, PeerBody, Replica};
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
pub(super) struct LinkPhase {
    round: u32,
    round_deadline: Instant,
    check_at: Instant,
    calls: Vec<Ticket>,
    /// When the cluster last had calls or entries in flight.
    busy_at: Instant,
    /// The term in which all links to the leader have been healthy, and since when.
    healthy: Option<(Term, Instant)>,
    /// Which kind of message to lose once, without a sign on its link.
    loses: Option<fn(&PeerBody) -> bool>,
    /// The calls whose clients give up, once the links have had time to begin sending them.
    abandoned: Vec<(NodeId, Ticket)>,
    /// The call that follows at that time, and its node.
    follow_up: Option<(Instant, NodeId, Request)>,
    /// The term of a leader with a slow uplink, and until when it may stay.
    slow_leader: Option<(Term, Instant)>,
    /// The size of the value for the slow links, and its entry once the leader has appended it.
    large: Option<(usize, Option<EntryId>)>,
}

impl Sim {
    /// Starts the phase in a converged cluster, or ends the run if it cannot have one.
    pub(super) fn begin_link_phase(&mut self) -> Check {
        if !self.options.network.has_connections || self.live_members().len() < 2 {
            self.pass();
            return Ok(());
        }
        self.link_phase = Some(LinkPhase {
            round: 0,
            round_deadline: self.round_deadline(),
            check_at: self.now,
            calls: Vec::new(),
            busy_at: self.now,
            healthy: None,
            loses: None,
            abandoned: Vec::new(),
            follow_up: None,
            slow_leader: None,
            large: None,
        });
        self.queue.at(self.now, Event::LivenessCheck);
        self.for_each_node(|sim, index| sim.nodes[index].abandoned, Self::crash)
    }

    fn round_deadline(&self) -> Instant {
        self.now + self.options.timing.election_timeout_max * ROUND_TIMEOUTS
    }

    fn live_members(&self) -> Vec<NodeId> {
        let members =
            self.leader().into_iter().flat_map(|it| it.raft().configuration().members.keys());
        members.copied().filter(|id| !self.nodes[self.index_of(*id)].abandoned).collect()
    }

    /// The leader and its term, if each other member follows it over exactly one working link,
    /// and none is busy with a snapshot.
    fn linked_leader(&self) -> Option<(NodeId, Term)> {
        let (leader, term) = self.leader().map(|it| (it.raft().id(), it.raft().term()))?;
        let is_linked = |id: NodeId| {
            let node = &self.nodes[self.index_of(id)];
            node.replica().map(Replica::raft).is_some_and(|it| {
                it.leader() == Some(leader)
                    && !it.inspect().is_receiving_snapshot()
                    && !it.inspect().is_loading()
            }) && node.links.as_ref().is_some_and(|links| links.is_linked(leader))
                && self.connections.is_intact(id, leader)
        };
        self.live_members()
            .into_iter()
            .all(|id| id == leader || is_linked(id))
            .then_some((leader, term))
    }

    pub(super) fn loses_in_link_phase(&mut self, envelope: &Envelope) -> bool {
        let phase = self.link_phase.as_mut();
        let is_lost =
            phase.and_then(|it| it.loses.take_if(|loses| loses(&envelope.body))).is_some();
        self.coverage.sometimes.hit_if(is_lost, Point::ForwardLostSilently);
        is_lost
    }

    /// Checks the bounds, and starts the next round once the cluster is idle.
    pub(super) fn check_link_phase(&mut self, mut phase: LinkPhase) -> Check {
        if self.now < phase.check_at {
            return Ok(());
        }
        let heartbeat = self.options.timing.heartbeat_interval;
        phase.check_at = self.now + heartbeat;
        self.queue.at(phase.check_at, Event::LivenessCheck);
        phase.calls.retain(|ticket| self.clients.connections.routes.contains_key(ticket));
        if phase.large.is_some() {
            return self.check_large_entry(phase);
        }
        if phase.follow_up.is_some() || phase.slow_leader.is_some() {
            return self.check_slow_uplink(phase);
        }
        let leader = self.linked_leader();
        phase.healthy = leader
            .map(|(_, term)| phase.healthy.filter(|it| it.0 == term).unwrap_or((term, self.now)));
        let healthy_for = phase.healthy.map_or(Duration::ZERO, |(_, since)| self.now - since);
        // The bound holds only for small writes on fast links.
        let is_in_time = phase.calls.is_empty()
            || phase.round > ROUNDS
            || healthy_for <= heartbeat * CALL_HEARTBEATS;
        ensure(is_in_time && self.now <= phase.round_deadline, Property::Availability, || {
            format!(
                "after the failure of a link, the links have been healthy for {healthy_for:?}, and \
                 the calls {:?} have not ended;{}",
                phase.calls,
                self.describe_nodes()
            )
        })?;
        let mut requests = Vec::new();
        let is_idle = phase.calls.is_empty() && self.has_converged();
        phase.busy_at = if is_idle { phase.busy_at } else { self.now };
        // A link's window follows its last transfer. One that was fast would flood a slow network.
        let is_rested = phase.round < ROUNDS || self.now - phase.busy_at > heartbeat * 4;
        if let Some((leader, term)) = leader.filter(|_| is_idle && is_rested) {
            (phase.round, phase.round_deadline) = (phase.round + 1, self.round_deadline());
            (phase.healthy, phase.busy_at, self.connections.slow_uplink) = (None, self.now, None);
            self.visit_as_non_member(leader, put("of a non-member".to_owned()))?;
            requests = match phase.round.saturating_sub(ROUNDS) {
                0 => self.fail_link(&mut phase, leader),
                1 => self.slow_follower(&mut phase, leader),
                2 => self.slow_leader(&mut phase, leader, term),
                _ => self.slow_links(&mut phase, leader),
            };
        }
        self.make_calls(phase, requests)
    }

    /// Makes each request at its node, and continues with `phase`.
    fn make_calls(&mut self, mut phase: LinkPhase, requests: Vec<(NodeId, Request)>) -> Check {
        let (client, caller) = (self.workload.operator(), self.options.trusted_caller());
        let route = || Route { client, caller: caller.clone(), api: Api::Etcd };
        let calls = Vec::from_iter(
            requests.iter().map(|(node, _)| (*node, self.clients.connections.add_route(route()))),
        );
        if phase.follow_up.is_some() {
            phase.abandoned.extend(&calls);
        } else {
            phase.calls.extend(calls.iter().map(|(_, ticket)| ticket));
        }
        self.link_phase = Some(phase);
        for ((_, request), (node, ticket)) in requests.into_iter().zip(calls) {
            self.check_report(Report::Called(caller.clone(), request.clone()))?;
            self.submit(node, ticket, request)?;
        }
        Ok(())
    }

    fn random_follower(&mut self, leader: NodeId) -> NodeId {
        let mut followers = self.live_members();
        followers.retain(|id| *id != leader);
        self.connections.random.pick(&followers)
    }

    /// A value that a slow link takes `time` to send.
    fn large_value(&self, fill: &str, time: Duration) -> String {
        let heartbeats = micros(time) / micros(self.options.timing.heartbeat_interval);
        fill.repeat(heartbeats as usize * SLOW_BYTES_PER_HEARTBEAT as usize)
    }

    /// The queue below a full link takes about three heartbeats. With shorter election timeouts, a
    /// leader does not stay in office.
    fn tolerates_slow_links(&self) -> bool {
        self.options.timing.election_timeout_min >= self.options.timing.heartbeat_interval * 5
    }

    /// Two writes are given up, because a later one takes over one session and so fences its write.
    fn slow_follower(&mut self, phase: &mut LinkPhase, leader: NodeId) -> Vec<(NodeId, Request)> {
        let (follower, heartbeat) =
            (self.random_follower(leader), self.options.timing.heartbeat_interval);
        self.connections.slow_uplink = Some((follower, SLOW_BYTES_PER_HEARTBEAT));
        let at = self.now + heartbeat * self.connections.random.pick(&[1, 2, 6]);
        phase.follow_up = Some((at, follower, put("after giving up".to_owned())));
        // The longer values take the bulk lane.
        let time = heartbeat * self.connections.random.pick(&[4, 30]);
        ["a", "b"].map(|fill| (follower, put(self.large_value(fill, time)))).into()
    }

    fn slow_leader(
        &mut self,
        phase: &mut LinkPhase,
        leader: NodeId,
        term: Term,
    ) -> Vec<(NodeId, Request)> {
        let (live, timeout) = (self.live_members(), self.options.timing.election_timeout_max);
        let has_other_quorum = self.leader().is_some_and(|it| {
            it.raft().configuration().has_quorum(|id| id != leader && live.contains(&id))
        });
        // A trial's window must open within an election timeout, which takes ten round trips.
        let is_near = self.options.network.delay_max * 20 <= timeout;
        if !has_other_quorum || !is_near || !self.tolerates_slow_links() {
            return Vec::new();
        }
        self.connections.bytes_per_heartbeat = None;
        self.connections.slow_uplink = Some((leader, SLOW_BYTES_PER_HEARTBEAT));
        phase.slow_leader = Some((term, self.now + timeout * YIELD_TIMEOUTS));
        vec![(leader, put(self.large_value("c", timeout * 2 * YIELD_TIMEOUTS)))]
    }

    /// Continues a round in which one node's uplink is slow.
    fn check_slow_uplink(&mut self, mut phase: LinkPhase) -> Check {
        phase.busy_at = self.now;
        let mut requests = Vec::new();
        if let Some((_, node, request)) = phase.follow_up.take_if(|(at, ..)| self.now >= *at) {
            for (node, ticket) in std::mem::take(&mut phase.abandoned) {
                self.checker.on_release(ticket);
                self.deliver(node, Input::Release(ticket))?;
            }
            requests.push((node, request));
        }
        if let Some((term, deadline)) = phase.slow_leader {
            let slow = self.connections.slow_uplink.map(|(node, _)| node);
            // The run's limits may not admit the large value.
            let is_served = self.leader().map(Replica::raft).is_some_and(|raft| {
                let is_new = raft.term() > term && Some(raft.id()) != slow;
                raft.commit_index() == raft.log().last_index() && (is_new || phase.calls.is_empty())
            });
            ensure(is_served || self.now <= deadline, Property::Availability, || {
                format!("a slow leader holds up a healthy majority;{}", self.describe_nodes())
            })?;
            if is_served {
                (phase.slow_leader, self.connections.slow_uplink) = (None, None);
            }
        }
        self.make_calls(phase, requests)
    }

    /// Returns the calls to make, each with its node.
    fn fail_link(&mut self, phase: &mut LinkPhase, leader: NodeId) -> Vec<(NodeId, Request)> {
        let follower = self.random_follower(leader);
        let random = &mut self.connections.random;
        let ends = random.pick(&[(leader, follower), (follower, leader)]);
        let delay = random.duration(Duration::ZERO, self.options.timing.heartbeat_interval * 2);
        match random.below(6) {
            0 => phase.loses = Some(|body| matches!(body, PeerBody::Forward { .. })),
            1 => phase.loses = Some(|body| matches!(body, PeerBody::Forwarded { .. })),
            kind => {
                let blocked =
                    random.pick(&[None, Some((leader, follower)), Some((follower, leader))]);
                self.connections.blocked = blocked.into_iter().collect();
                for socket in self.connections.select(|it| (it.node, it.remote.0) == ends) {
                    self.break_connection(socket, (kind as usize - 2).min(2), delay);
                }
            }
        }
        let reads =
            self.live_members().into_iter().map(|id| (id, Read::get("links".into()).into()));
        let writes = [follower, leader].map(|id| (id, put(format!("{id} at {}", self.now))));
        reads.chain(writes).collect()
    }

    fn slow_links(&mut self, phase: &mut LinkPhase, leader: NodeId) -> Vec<(NodeId, Request)> {
        if !self.tolerates_slow_links() {
            self.pass();
            return Vec::new();
        }
        let value = self.large_value("x", 2 * self.connections.settings.silence_timeout);
        self.connections.bytes_per_heartbeat = Some(SLOW_BYTES_PER_HEARTBEAT);
        phase.large = Some((value.len(), None));
        vec![(leader, put(value))]
    }

    fn check_large_entry(&mut self, mut phase: LinkPhase) -> Check {
        let Some((bytes, entry)) = &mut phase.large else { return Ok(()) };
        *entry = entry.or_else(|| {
            let log = self.leader()?.raft().log();
            log.entry(log.last_index()).filter(|it| it.size() > *bytes).map(|_| log.last())
        });
        let is_committed = entry.is_some_and(|it| self.committed_term(it.index) == Some(it.term));
        // The run's limits may not admit such a value.
        if is_committed || (entry.is_none() && phase.calls.is_empty()) {
            self.coverage.sometimes.hit_if(is_committed, Point::CommittedOverSlowLinks);
            self.pass();
        }
        ensure(self.now <= phase.round_deadline, Property::Liveness, || {
            format!(
                "a value of {bytes} bytes is never committed over slow links;{}",
                self.describe_nodes()
            )
        })?;
        self.link_phase = Some(phase);
        Ok(())
    }
}

fn put(value: String) -> Request {
    Write::set("links".into(), value.into(), Condition::Any).into()
}
