//! The simulator's driver of [`raft_kv_protocol::client`], which all simulated clients share.
//!
//! It supplies what a real driver does: connections, timers and the choice of a node. A client is
//! polled with a [`Context`] when its timer fires or something arrives. Early polls are harmless.

mod lease;
mod recipe;
mod requester;
mod stream;

pub(crate) use lease::Lease;
pub(crate) use recipe::Runner;
pub(crate) use requester::Requester;
pub(crate) use stream::Stream;

use crate::checker::{Check, Report};
use crate::node::Node;
use crate::options::Options;
use crate::random::Random;
use crate::sometimes::Sometimes;
use raft_kv_protocol::api::{Caller, WatchRequest, WatchResponse};
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Request, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Availability, Replica};
use std::collections::BTreeMap;
use std::time::Duration;

/// How a client talks to the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Api {
    /// Like `raft-kv-client`: the client retries with a session, and probes the node of its
    /// watches.
    #[default]
    Native,
    /// A single attempt without a session, which nobody retries.
    Plain,
    /// Like etcd's clients: no session, and any node that accepts a connection. The node retries.
    Etcd,
    /// Like the Lock service: inside this process, without a network.
    Local(Host),
}

/// One process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Host {
    pub(crate) node: NodeId,
    start: u64,
}

impl Host {
    /// The node, if this process is still running.
    pub(crate) fn find(self, nodes: &[Node]) -> Option<&Node> {
        Some(&nodes[self.node.0 as usize - 1]).filter(|it| it.is_up() && it.starts == self.start)
    }
}

/// What a request's connection tells the node.
#[derive(Clone, Debug)]
pub(crate) struct Route {
    pub(crate) client: u64,
    pub(crate) caller: Caller,
    pub(crate) api: Api,
}

/// What has arrived for a request or a stream, until its client reads it.
#[derive(Clone, Debug)]
struct Mailbox {
    /// The client to wake, unless it reads at its own pace.
    client: Option<u64>,
    node: NodeId,
    response: Option<Response>,
    watched: Vec<WatchResponse>,
    /// When the response will have arrived, once it is on its way.
    arrives_at: Instant,
    /// Whether the request or its response was lost, which breaks a real connection.
    is_reset: bool,
}

/// The requests and streams of all clients.
#[derive(Clone, Debug, Default)]
pub(crate) struct Connections {
    last_ticket: u64,
    /// The requests that no node has answered, including abandoned ones.
    pub(crate) routes: BTreeMap<Ticket, Route>,
    mailboxes: BTreeMap<Ticket, Mailbox>,
}

impl Connections {
    /// Returns a number that is unique in the run.
    pub(crate) fn unique(&mut self) -> u64 {
        self.last_ticket += 1;
        self.last_ticket
    }

    /// Returns the ticket for a new request.
    pub(crate) fn add_route(&mut self, route: Route) -> Ticket {
        let ticket = Ticket(self.unique());
        self.routes.insert(ticket, route);
        ticket
    }

    fn open(&mut self, ticket: Ticket, client: Option<u64>, node: NodeId) {
        let (watched, arrives_at) = (Vec::new(), Instant(0));
        let mailbox =
            Mailbox { client, node, response: None, watched, arrives_at, is_reset: false };
        self.mailboxes.insert(ticket, mailbox);
    }

    /// Notes that a response is on its way until `arrives_at`.
    pub(crate) fn on_transfer(&mut self, ticket: Ticket, arrives_at: Instant) {
        self.mailboxes.entry(ticket).and_modify(|mailbox| mailbox.arrives_at = arrives_at);
    }

    /// Notes the loss of a request or its response, and returns the client that waits for it.
    pub(crate) fn on_loss(&mut self, ticket: Ticket) -> Option<u64> {
        self.routes.remove(&ticket);
        let mailbox = self.mailboxes.get_mut(&ticket)?;
        mailbox.is_reset = true;
        mailbox.client
    }

    /// Stores a response if it is still awaited, and returns the client to wake.
    pub(crate) fn on_response(&mut self, ticket: Ticket, response: Response) -> Option<u64> {
        let mailbox = self.mailboxes.get_mut(&ticket)?;
        mailbox.response = Some(response);
        mailbox.client
    }

    /// The same for a response on a watch stream.
    pub(crate) fn on_watched(&mut self, stream: Ticket, response: WatchResponse) -> Option<u64> {
        let mailbox = self.mailboxes.get_mut(&stream)?;
        mailbox.watched.push(response);
        mailbox.client
    }

    /// The clients that wait for something from `node`.
    pub(crate) fn clients_of(&self, node: NodeId) -> Vec<u64> {
        self.mailboxes.values().filter(|it| it.node == node).filter_map(|it| it.client).collect()
    }
}

/// What the simulator does on a client's behalf.
pub(crate) enum Action {
    Request(Host, Ticket, Request),
    /// Tells a node that nobody waits for a response any more.
    Cancel(Host, Ticket),
    Watch(Host, Ticket, Caller, WatchRequest),
    Report(Report),
    /// Ends the run if a check of the client itself has failed.
    Check(Check),
}

/// A client's surroundings during one poll.
pub(crate) struct Context<'a> {
    pub(crate) client: u64,
    pub(crate) now: Instant,
    /// Whether the fault phase is over, so that random clients start nothing new.
    pub(crate) is_stopped: bool,
    /// Whether the client never times out. It also finishes its work after the fault phase.
    pub(crate) is_patient: bool,
    pub(crate) options: &'a Options,
    pub(crate) nodes: &'a [Node],
    pub(crate) random: &'a mut Random,
    pub(crate) sometimes: &'a mut Sometimes,
    pub(crate) connections: &'a mut Connections,
    pub(crate) actions: Vec<Action>,
    /// When to poll the client again.
    pub(crate) timer: Instant,
}

impl<'a> Context<'a> {
    /// Requests a poll no later than `at`.
    pub(crate) fn wake_at(&mut self, at: Instant) {
        self.timer = self.timer.min(at.max(self.now));
    }

    /// Returns whether `at` has come, and otherwise requests a poll for then.
    pub(crate) fn is_due(&mut self, at: Instant) -> bool {
        if self.now < at {
            self.wake_at(at);
        }
        self.now >= at
    }

    /// Returns a random time up to `longest` from now, and requests a poll for then.
    pub(crate) fn pause(&mut self, longest: Duration) -> Instant {
        let at = self.now + self.random.duration(Duration::ZERO, longest);
        self.wake_at(at);
        at
    }

    /// A deadline that may pass at any stage of a call: within a round trip, or after an election.
    pub(crate) fn random_deadline(&mut self) -> Instant {
        let (network, timing) = (&self.options.network, &self.options.timing);
        let longest = self.random.pick(&[network.delay_max, timing.election_timeout_max]) * 4;
        self.now + self.random.duration(Duration::from_micros(1), longest)
    }

    /// The API for a client that may use either.
    pub(crate) fn random_api(&mut self) -> Api {
        let etcd_ppm = self.options.workload.as_ref().map_or(0, |workload| workload.etcd_ppm);
        if self.random.chance(etcd_ppm) { Api::Etcd } else { Api::Native }
    }

    pub(crate) fn random_node(&mut self) -> NodeId {
        NodeId(self.random.between(1, self.nodes.len() as u64))
    }

    /// The replica of a random node, unless that node is down.
    pub(crate) fn random_replica(&mut self) -> Option<&'a Replica> {
        self.nodes[self.random.below(self.nodes.len() as u64) as usize].replica()
    }

    pub(crate) fn report(&mut self, report: Report) {
        self.actions.push(Action::Report(report));
    }

    pub(crate) fn replica(&self, host: Host) -> Option<&'a Replica> {
        host.find(self.nodes)?.replica()
    }

    /// Connects to `node`, unless it is down or refuses the clients of `api`.
    pub(crate) fn connect(&self, node: NodeId, api: Api) -> Option<Host> {
        if let Api::Local(host) = api {
            return self.replica(host).map(|_| host);
        }
        let found = self.nodes.iter().find(|it| it.id == node)?;
        let is_unavailable = found.replica()?.availability() == Availability::Unavailable;
        (api != Api::Etcd || !is_unavailable).then_some(Host { node, start: found.starts })
    }

    /// Connects to the first node after `last`, in a cycle, that accepts the connection.
    pub(crate) fn connect_after(&self, last: NodeId, api: Api) -> Option<Host> {
        let count = self.nodes.len() as u64;
        (0..count).find_map(|step| self.connect(NodeId((last.0 + step) % count + 1), api))
    }
}
