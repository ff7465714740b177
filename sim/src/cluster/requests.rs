//! Hands the clients' requests to the nodes, sends the responses back, and wakes the clients.

use crate::checker::{Check, CheckFailure, Property, Report};
use crate::client::Api;
use crate::cluster::state::Cluster;
use crate::memory::flow_of;
use crate::network::{Endpoint, Packet};
use crate::queue::Event;
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Consistency, Request, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Input;
use raft_kv_store::fair::Flow;

impl Cluster {
    /// Hands a request that has reached `node` to its replica.
    pub(crate) fn submit(&mut self, node: NodeId, ticket: Ticket, request: Request) -> Check {
        let route = &self.client_connections.routes[&ticket];
        let (client, caller) = (route.client, route.caller.clone());
        if let Request::Read { consistency: Consistency::Linearizable, .. } = request {
            self.checker.on_read_request(ticket);
        }
        self.checker.on_request(node, ticket, &caller, &request);
        let input = match route.api {
            Api::Native | Api::Plain => {
                Input::Client { ticket, flow: flow_of(client), caller, request: request.into() }
            }
            Api::Etcd | Api::Local(_) => {
                self.checker.on_call(ticket);
                Input::Call { ticket, flow: flow_of(client), caller, request: request.into() }
            }
        };
        self.deliver(node, input)
    }

    /// Sends a response of `node` to its client.
    pub(super) fn respond(&mut self, node: NodeId, ticket: Ticket, response: Response) -> Check {
        let Some(route) = self.client_connections.routes.remove(&ticket) else {
            let facts = format!("node {node} answers request {ticket} again, with {response:?}");
            return Err(CheckFailure { property: Property::ExactlyOnce, facts });
        };
        if !matches!(route.api, Api::Local(_)) {
            let packet = Packet::Response { ticket, response };
            return self.send(Endpoint::Node(node), Endpoint::Client(route.client), packet);
        }
        if let Some(client) = self.client_connections.on_response(ticket, response) {
            self.wake_client(client);
        }
        Ok(())
    }

    /// Makes a call with a single attempt, whose response only the checker reads.
    pub(crate) fn call_directly(
        &mut self,
        node: NodeId,
        caller: Caller,
        request: Request,
    ) -> Check {
        if self.nodes[self.index_of(node)].is_up() {
            self.check_report(Report::Called(caller.clone(), request.clone()))?;
        }
        self.submit_directly(node, caller, request)
    }

    /// Makes such an attempt for a call of which the checker knows.
    pub(super) fn submit_directly(
        &mut self,
        node: NodeId,
        caller: Caller,
        request: Request,
    ) -> Check {
        if !self.nodes[self.index_of(node)].is_up() {
            return Ok(());
        }
        self.last_direct_ticket.0 += 1;
        let ticket = self.last_direct_ticket;
        if let Request::Read { consistency: Consistency::Linearizable, .. } = request {
            self.checker.on_read_request(ticket);
        }
        self.checker.on_request(node, ticket, &caller, &request);
        self.deliver(
            node,
            Input::Client { ticket, flow: Flow::default(), caller, request: request.into() },
        )
    }

    /// Polls a client after the current event.
    pub(crate) fn wake_client(&mut self, client: u64) {
        self.set_client_timer(client, self.now);
    }

    pub(crate) fn set_client_timer(&mut self, client: u64, at: Instant) {
        self.queue.cancel(self.client_timers.remove(&client));
        if at != Instant::MAX {
            self.client_timers.insert(client, self.queue.at(at, Event::Client(client)));
        }
    }
}
