//! The simulated operator, who requests membership changes and leadership transfers. Each request
//! goes to the current leader once and is never retried, since fault plans contain many of them.

use crate::checker::Check;
use crate::client::{Api, Route};
use crate::cluster::{Cluster, address};
use crate::faults::Command;
use crate::network::{Endpoint, Flight, Packet};
use crate::queue::Event;
use crate::random::{Purpose, Random};
use raft_kv_consensus::{Change, Goal, Member};
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Reply, Request, Response};
use std::time::Duration;

/// The operator's state, and the results of its requests.
#[derive(Clone, Debug)]
pub(crate) struct Operator {
    /// The operator's number among the clients.
    pub(crate) client: u64,
    pub(super) random: Random,
    pub(super) changes: u64,
    pub(super) transfers: u64,
    /// Why the last request was rejected, if it was.
    pub(crate) last_rejection: Option<ConfChangeError>,
}

impl Operator {
    pub(crate) fn new(seed: u64, client: u64) -> Self {
        let random = Random::new(seed, Purpose::Operator);
        Self { client, random, changes: 0, transfers: 0, last_rejection: None }
    }

    /// Schedules the next call of [`Operator::change_members`], if the run has those.
    pub(crate) fn schedule_change(&mut self, cluster: &mut Cluster) {
        if let Some(longest) = cluster.targeted_faults().change_interval {
            let pause = self.random.duration(Duration::from_millis(1), longest);
            cluster.queue.at(cluster.now + pause, Event::ChangeMembers);
        }
    }

    /// Requests a change that suits the leader's configuration. A fault plan cannot know that, so
    /// most of its changes are refused.
    pub(crate) fn change_members(&mut self, cluster: &mut Cluster) -> Check {
        let Some(leader) = cluster.leader().map(|it| it.raft()) else { return Ok(()) };
        let (id, configuration) = (leader.id(), leader.configuration());
        let voters = Vec::from_iter(configuration.voters.iter().copied());
        let learners = Vec::from_iter(configuration.learners.keys().copied());
        let mut spares = Vec::from_iter(cluster.nodes.iter().map(|node| node.id));
        spares.retain(|node| !configuration.members.contains_key(node));
        let random = &mut self.random;
        let [voter, learner, spare] =
            [&voters, &learners, &spares].map(|it| (!it.is_empty()).then(|| random.pick(it)));
        let voter = voter.filter(|_| random.chance(800_000)).unwrap_or(id);
        let command = match (random.below(12), learner, spare) {
            (0..6, _, Some(by)) => Command::Replace { node: voter, by },
            (6..8, _, Some(node)) => {
                Command::Add { node, goal: random.pick(&[Goal::Vote, Goal::Stay]) }
            }
            (8, Some(node), _) => Command::Remove(node),
            (9, ..) => Command::Transfer(Some(random.pick(&[voter, learner.unwrap_or(voter)]))),
            (0..11, Some(node), _) => Command::Promote(node),
            _ => Command::Remove(voter),
        };
        cluster.begin_command(&command);
        self.send_request(cluster, command)
    }

    /// Sends the command's request to the leader. Does nothing if there is no leader, or if the
    /// node to add is not part of the simulation.
    pub(crate) fn send_request(&mut self, cluster: &mut Cluster, command: Command) -> Check {
        let Some(index) = (0..cluster.nodes.len()).find(|index| cluster.is_leader(*index)) else {
            return Ok(());
        };
        let member = |id: NodeId| {
            let node = cluster.nodes.iter().find(|node| node.id == id);
            node.map(|node| Member { id, address: address(id), incarnation: node.incarnation() })
        };
        let change = |change| Request::Change { change, dry_run: false };
        let request = match command {
            Command::Add { node, goal } => {
                member(node).map(|member| change(Change::Add { member, goal }))
            }
            Command::Promote(node) => Some(change(Change::Promote(node))),
            Command::Remove(node) => Some(change(Change::Remove(node))),
            Command::Replace { node, by } => {
                member(by).map(|by| change(Change::Replace { node, by }))
            }
            Command::Transfer(to) => Some(Request::Transfer { to }),
            _ => None,
        };
        let Some(request) = request else { return Ok(()) };
        let ticket = self.ticket(cluster);
        let to = Endpoint::Node(cluster.nodes[index].id);
        cluster.send(Endpoint::Client(self.client), to, Packet::Request { ticket, request })
    }

    pub(crate) fn ticket(&mut self, cluster: &mut Cluster) -> Ticket {
        let (client, caller) = (self.client, cluster.options.trusted_caller());
        let etcd_ppm = cluster.options.workload.as_ref().map_or(0, |workload| workload.etcd_ppm);
        let api = if self.random.chance(etcd_ppm) { Api::Etcd } else { Api::Plain };
        cluster.client_connections.add_route(Route { client, caller, api })
    }

    /// Returns whether `flight` is an operator request that is no longer safe, or that arrives
    /// after the fault phase.
    pub(crate) fn withdraws(&self, cluster: &Cluster, flight: &Flight) -> bool {
        flight.from == Endpoint::Client(self.client)
            && !allows_operator_request(cluster, &flight.packet)
    }

    pub(crate) fn handle_response(&mut self, cluster: &mut Cluster, response: &Response) {
        match response {
            Ok(Reply::Changed(_)) => self.changes += 1,
            Ok(Reply::Transferred { .. }) => self.transfers += 1,
            Err(Error::Refused { reason }) => cluster.coverage.on_change_rejected(reason),
            _ => {}
        }
        self.last_rejection = match response {
            Err(Error::Refused { reason }) => Some(*reason),
            _ => None,
        };
    }
}

/// Returns whether an operator request may be delivered: only during the fault phase, and only
/// if the cluster can survive the change.
fn allows_operator_request(cluster: &Cluster, packet: &Packet) -> bool {
    match packet {
        Packet::Request { request: Request::Change { change, .. }, .. } => {
            !cluster.is_recovering && cluster.atlas().may_change(change)
        }
        _ => !cluster.is_recovering,
    }
}
