//! The simulated operator, who requests membership changes and leadership transfers. Each request
//! goes to the current leader once and is never retried, since fault plans contain many of them.

use crate::checker::Check;
use crate::client::{Api, Route};
use crate::cluster::{Sim, address};
use crate::faults::Command;
use crate::network::{Endpoint, Packet};
use crate::queue::Event;
use crate::random::{Purpose, Random};
use raft_kv_consensus::{Change, Goal, Member};
use raft_kv_protocol::error::{ConfChangeError, Error};
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Reply, Request, Response};
use std::time::Duration;

/// The operator's state, and the results of its requests.
#[derive(Clone, Debug)]
pub(super) struct Operator {
    pub(super) random: Random,
    pub(super) changes: u64,
    pub(super) transfers: u64,
    /// Campaigns started because a leader transferred its leadership.
    pub(super) transfer_campaigns: u64,
    /// Why the last request was rejected, if it was.
    pub(super) last_rejection: Option<ConfChangeError>,
}

impl Operator {
    pub(super) fn new(seed: u64) -> Self {
        let random = Random::new(seed, Purpose::Operator);
        Self { random, changes: 0, transfers: 0, transfer_campaigns: 0, last_rejection: None }
    }
}

impl Sim {
    /// Schedules the next call of [`Sim::change_members`], if the run has those.
    pub(super) fn schedule_change(&mut self) {
        if let Some(longest) = self.targeted_faults().change_interval {
            let pause = self.operator.random.duration(Duration::from_millis(1), longest);
            self.queue.at(self.now + pause, Event::ChangeMembers);
        }
    }

    /// Requests a change that suits the leader's configuration. A fault plan cannot know that, so
    /// most of its changes are refused.
    pub(super) fn change_members(&mut self) -> Check {
        let Some(leader) = self.leader().map(|it| it.raft()) else { return Ok(()) };
        let (id, configuration) = (leader.id(), leader.configuration());
        let voters = Vec::from_iter(configuration.voters.iter().copied());
        let learners = Vec::from_iter(configuration.learners.keys().copied());
        let mut spares = Vec::from_iter(self.nodes.iter().map(|node| node.id));
        spares.retain(|node| !configuration.members.contains_key(node));
        let random = &mut self.operator.random;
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
        self.execute(command)
    }

    /// Sends the command's request to the leader. Does nothing if there is no leader, or if the
    /// node to add is not part of the simulation.
    pub(super) fn send_operator_request(&mut self, command: Command) -> Check {
        let Some(index) = (0..self.nodes.len()).find(|index| self.is_leader(*index)) else {
            return Ok(());
        };
        let member = |id: NodeId| {
            let node = self.nodes.iter().find(|node| node.id == id);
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
        let operator = self.workload.operator();
        let ticket = self.operator_ticket();
        let to = Endpoint::Node(self.nodes[index].id);
        self.send(Endpoint::Client(operator), to, Packet::Request { ticket, request })
    }

    pub(super) fn operator_ticket(&mut self) -> Ticket {
        let (client, caller) = (self.workload.operator(), self.options.trusted_caller());
        let etcd_ppm = self.options.workload.as_ref().map_or(0, |workload| workload.etcd_ppm);
        let api = if self.operator.random.chance(etcd_ppm) { Api::Etcd } else { Api::Plain };
        self.clients.connections.add_route(Route { client, caller, api })
    }

    pub(super) fn handle_operator_response(&mut self, response: &Response) {
        match response {
            Ok(Reply::Changed(_)) => self.operator.changes += 1,
            Ok(Reply::Transferred { .. }) => self.operator.transfers += 1,
            Err(Error::Refused { reason }) => self.coverage.on_change_rejected(reason),
            _ => {}
        }
        self.operator.last_rejection = match response {
            Err(Error::Refused { reason }) => Some(*reason),
            _ => None,
        };
    }

    pub(super) fn is_operator(&self, endpoint: Endpoint) -> bool {
        endpoint == Endpoint::Client(self.workload.operator())
    }

    /// Returns whether an operator request may be delivered: only during the fault phase, and only
    /// if the cluster can survive the change.
    pub(super) fn allows_operator_request(&self, packet: &Packet) -> bool {
        match packet {
            Packet::Request { request: Request::Change { change, .. }, .. } => {
                !self.is_recovering && self.atlas().may_change(change)
            }
            _ => !self.is_recovering,
        }
    }
}
