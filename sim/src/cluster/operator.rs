//! The simulated operator, who requests membership changes and leadership transfers. Each request
//! goes to the current leader once and is never retried, since fault plans contain many of them.

use crate::checker::Check;
use crate::client::{Api, Route};
use crate::cluster::{Sim, address};
use crate::faults::Command;
use crate::network::{Endpoint, Packet};
use raft_kv_core::error::{ConfChangeError, Error};
use raft_kv_core::id::{NodeId, Ticket};
use raft_kv_core::raft::{Change, Member};
use raft_kv_core::request::{Reply, Request, Response};

/// Results of the operator's requests.
#[derive(Clone, Debug, Default)]
pub(super) struct Operator {
    pub(super) changes: u64,
    pub(super) transfers: u64,
    /// Campaigns started because a leader transferred its leadership.
    pub(super) transfer_campaigns: u64,
    /// Why the last request was rejected, if it was.
    pub(super) last_rejection: Option<ConfChangeError>,
}

impl Sim {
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
        self.clients.connections.add_route(Route { client, caller, api: Api::Plain })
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
