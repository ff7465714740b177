//! The link phase, which follows the stability phase in runs with connections and no sick node.
//!
//! In each of a few rounds, the link between the leader and a follower fails while all members have
//! calls in flight. Once the links are healthy again, those calls must end within a few heartbeats.
//! Finally all links become so slow that one entry takes longer than any timeout, and that entry
//! must be committed nevertheless.

use crate::checker::{Check, Property, Report, ensure};
use crate::client::{Api, Route};
use crate::cluster::Sim;
use crate::queue::Event;
use crate::sometimes::Point;
use raft_kv_core::id::{EntryId, NodeId, Term, Ticket};
use raft_kv_core::replica::{Envelope, PeerBody, Replica};
use raft_kv_core::request::Request;
use raft_kv_core::store::command::{Condition, Read, Write};
use raft_kv_core::time::{Instant, micros};
use std::time::Duration;

const ROUNDS: u32 = 3;

/// For how many heartbeat intervals a call may outlast the repair of the links. An inquiry takes
/// three, and in the slowest runs each message, step and fsync that follows takes about one.
const CALL_HEARTBEATS: u32 = 24;

/// Within how many election timeouts a round must end. A half-open link takes three to fail.
const ROUND_TIMEOUTS: u32 = 40;

/// The bandwidth of the slow links.
const SLOW_BYTES_PER_HEARTBEAT: u32 = 600;

#[derive(Clone, Debug)]
pub(super) struct LinkPhase {
    round: u32,
    round_deadline: Instant,
    check_at: Instant,
    calls: Vec<Ticket>,
    /// The term in which all links to the leader have been healthy, and since when.
    healthy: Option<(Term, Instant)>,
    /// Which kind of message to lose once, without a sign on its link.
    loses: Option<fn(&PeerBody) -> bool>,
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
            healthy: None,
            loses: None,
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
        let leader = self.linked_leader();
        phase.healthy = leader
            .map(|(_, term)| phase.healthy.filter(|it| it.0 == term).unwrap_or((term, self.now)));
        let healthy_for = phase.healthy.map_or(Duration::ZERO, |(_, since)| self.now - since);
        let is_in_time = phase.calls.is_empty() || healthy_for <= heartbeat * CALL_HEARTBEATS;
        ensure(is_in_time && self.now <= phase.round_deadline, Property::Availability, || {
            format!(
                "after the failure of a link, the links have been healthy for {healthy_for:?}, and \
                 the calls {:?} have not ended;{}",
                phase.calls,
                self.describe_nodes()
            )
        })?;
        let mut requests = Vec::new();
        if let Some((leader, _)) = leader.filter(|_| phase.calls.is_empty() && self.has_converged())
        {
            (phase.round, phase.round_deadline) = (phase.round + 1, self.round_deadline());
            phase.healthy = None;
            requests = if phase.round <= ROUNDS {
                self.fail_link(&mut phase, leader)
            } else {
                self.slow_links(&mut phase, leader)
            };
        }
        let (client, caller) = (self.workload.operator(), self.options.trusted_caller());
        let route = || Route { client, caller: caller.clone(), api: Api::Etcd };
        let tickets: Vec<_> =
            requests.iter().map(|_| self.clients.connections.add_route(route())).collect();
        phase.calls.extend(&tickets);
        self.link_phase = Some(phase);
        for ((node, request), ticket) in requests.into_iter().zip(tickets) {
            self.check_report(Report::Called(caller.clone(), request.clone()))?;
            self.submit(node, ticket, request)?;
        }
        Ok(())
    }

    /// Returns the calls to make, each with its node.
    fn fail_link(&mut self, phase: &mut LinkPhase, leader: NodeId) -> Vec<(NodeId, Request)> {
        let mut followers = self.live_members();
        followers.retain(|id| *id != leader);
        let random = &mut self.connections.random;
        let follower = random.pick(&followers);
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
        let timing = &self.options.timing;
        let heartbeats =
            micros(self.connections.settings.silence_timeout) / micros(timing.heartbeat_interval);
        let bytes = 2 * heartbeats as usize * SLOW_BYTES_PER_HEARTBEAT as usize;
        // The queue below a full link takes about three heartbeats, and the leader must stay.
        if timing.election_timeout_min < timing.heartbeat_interval * 5 {
            self.pass();
            return Vec::new();
        }
        self.connections.bytes_per_heartbeat = Some(SLOW_BYTES_PER_HEARTBEAT);
        phase.large = Some((bytes, None));
        vec![(leader, put("x".repeat(bytes)))]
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
