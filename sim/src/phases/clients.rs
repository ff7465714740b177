//! Polls the clients, and carries their requests and the nodes' responses.
//!
//! The single-key clients have the lowest numbers. The operator follows, and then each [`Client`].

use crate::checker::{Check, CheckFailure, Property, Report};
use crate::client::{Action, Api, Connections, Context};
use crate::cluster::Sim;
use crate::memory::flow_of;
use crate::network::{Endpoint, Packet};
use crate::options::Options;
use crate::queue::{Event, Key};
use crate::random::{Purpose, Random, mix};
use crate::sometimes::Point;
use crate::workload::Completed;
use crate::workload::archiver::Archiver;
use crate::workload::attempt::Attempt;
use crate::workload::contender::Contender;
use crate::workload::lister::Lister;
use crate::workload::lock_client::LockClientId;
use crate::workload::observer::Observer;
use crate::workload::renewer::Renewer;
use crate::workload::scripted_watcher::ScriptedWatcher;
use crate::workload::store_client::{Role, StoreClient};
use crate::workload::undoer::Undoer;
use crate::workload::visitor::Visitor;
use crate::workload::watch_client::WatchClient;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::{Consistency, Request, Response};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Input;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(super) struct Clients {
    pub(super) connections: Connections,
    pub(super) others: Vec<Client>,
    timers: BTreeMap<u64, Key>,
    /// Randomness for the single-key clients, and for all others.
    key_random: Random,
    random: Random,
}

/// A random client whose operations are not part of the history.
#[derive(Clone, Debug)]
pub(super) enum Client {
    Store(Box<StoreClient>),
    Watch(Box<WatchClient>),
    Lock(Box<Contender>),
    Observer(Box<Observer>),
    Lister(Box<Lister>),
    Archiver(Box<Archiver>),
    Visitor(Box<Visitor>),
    Renewer(Box<Renewer>),
    Undoer(Box<Undoer>),
}

impl Client {
    /// What the client waits for, if it is of a kind that still waits after the fault phase.
    pub(super) fn awaited(&self) -> Option<&dyn Debug> {
        match self {
            Self::Store(it) => Some(it.awaited()?),
            Self::Lock(it) => Some(it.awaited()?),
            Self::Observer(it) => Some(it.leader.as_ref()?),
            Self::Watch(_)
            | Self::Lister(_)
            | Self::Archiver(_)
            | Self::Visitor(_)
            | Self::Undoer(_)
            | Self::Renewer(_) => None,
        }
    }
}

impl Clients {
    pub(super) fn new(options: &Options) -> Self {
        let store = options.store().copied().unwrap_or_default();
        let timeout = options.timing.election_timeout_max;
        let role = |client| match client {
            _ if !store.has_auth => Role::Anonymous,
            0 => Role::Administrator(0),
            _ => Role::User,
        };
        let has_renewer =
            store.contenders > 0 || (store.clients > 0 && options.network.has_connections);
        let others = (0..store.clients)
            .map(|it| Client::Store(StoreClient::new(role(it), store.think_max, timeout).into()))
            .chain((0..store.watchers).map(|_| Client::Watch(WatchClient::new(store).into())))
            .chain((0..store.contenders).map(|_| Client::Lock(Contender::new(timeout).into())))
            .chain((store.contenders > 0).then(|| Client::Observer(Observer::new(timeout).into())))
            .chain(store.has_readers.then(|| Client::Lister(Lister::new(timeout).into())))
            .chain(store.has_readers.then(|| Client::Archiver(Archiver::new(timeout).into())))
            .chain(has_renewer.then(|| Client::Renewer(Renewer::new(timeout).into())))
            .chain(store.has_undoer.then(|| Client::Undoer(Undoer::new(timeout).into())));
        Self {
            connections: Connections::default(),
            others: others.collect(),
            timers: BTreeMap::new(),
            key_random: Random::new(options.seed, Purpose::Workload),
            random: Random::new(options.seed, Purpose::StoreClients),
        }
    }
}

impl Sim {
    pub(super) fn start_clients(&mut self) {
        let operator = self.workload.operator();
        let clients = 1..=operator + self.clients.others.len() as u64;
        clients.filter(|client| *client != operator).for_each(|client| self.wake_client(client));
    }

    pub(super) fn add_client(&mut self, client: Client) -> Check {
        self.clients.others.push(client);
        self.poll_client(self.workload.operator() + self.clients.others.len() as u64)
    }

    /// Polls a client after the current event.
    pub(super) fn wake_client(&mut self, client: u64) {
        self.set_client_timer(client, self.now);
    }

    fn set_client_timer(&mut self, client: u64, at: Instant) {
        self.queue.cancel(self.clients.timers.remove(&client));
        if at != Instant::MAX {
            self.clients.timers.insert(client, self.queue.at(at, Event::Client(client)));
        }
    }

    /// Whether a client never times out. Only a timeout gets a client away from a sick node.
    pub(super) fn is_patient(&self, client: u64) -> bool {
        let ppm = self.options.workload.as_ref().map_or(0, |workload| workload.patient_ppm);
        self.sick_phase.is_none() && mix(self.options.seed ^ mix(client)) % 1_000_000 < ppm.into()
    }

    pub(super) fn poll_client(&mut self, client: u64) -> Check {
        let (operator, is_patient) = (self.workload.operator(), self.is_patient(client));
        let Clients { connections, others, key_random, random, .. } = &mut self.clients;
        let mut cx = Context {
            client,
            now: self.now,
            is_stopped: self.is_recovering,
            is_patient,
            options: &self.options,
            nodes: &self.nodes,
            random: if client < operator { key_random } else { random },
            sometimes: &mut self.coverage.sometimes,
            connections,
            actions: Vec::new(),
            timer: Instant::MAX,
        };
        let mut completed = None;
        if client < operator {
            completed = self.workload.poll(&mut cx)?;
        } else if client == ScriptedWatcher::NUMBER {
            self.watcher.poll(&mut cx);
        } else if let Some(id) = LockClientId::from_number(client) {
            self.lock_clients[id as usize].poll(&mut cx);
        } else {
            match &mut others[(client - operator - 1) as usize] {
                Client::Store(it) => it.poll(&mut cx),
                Client::Watch(it) => it.poll(&mut cx),
                Client::Lock(it) => it.poll(&mut cx),
                Client::Observer(it) => it.poll(&mut cx),
                Client::Undoer(it) => it.poll(&mut cx),
                Client::Lister(it) => it.poll(&mut cx),
                Client::Archiver(it) => it.poll(&mut cx),
                Client::Visitor(it) => it.poll(&mut cx),
                Client::Renewer(it) => it.poll(&mut cx),
            }
        }
        let Context { actions, timer, .. } = cx;
        self.set_client_timer(client, timer);
        self.counters.operations = self.history().len() as u64;
        if let Some(Completed { operation, newest, response }) = completed {
            let check = self.checker.on_response(&self.history()[operation], newest);
            self.tolerate(check)?;
            self.check_completed(operation, &response)?;
        }
        actions.into_iter().try_for_each(|action| self.perform(client, action))
    }

    fn perform(&mut self, client: u64, action: Action) -> Check {
        match action {
            Action::Report(report) => {
                if let Report::Locked(_, place) = &report {
                    self.trigger_on_lock(place);
                }
                self.check_report(report)
            }
            Action::Check(check) => self.tolerate(check),
            Action::Request(host, ..) | Action::Cancel(host, _) | Action::Watch(host, ..)
                if host.find(&self.nodes).is_none() =>
            {
                Ok(())
            }
            Action::Request(host, ticket, request) => {
                if let Api::Local(_) = self.clients.connections.routes[&ticket].api {
                    return self.submit(host.node, ticket, request);
                }
                if client == 0 {
                    self.workload.attempt = Some(Attempt::new(host.node, ticket, &request));
                }
                let packet = Packet::Request { ticket, request };
                self.send(Endpoint::Client(client), Endpoint::Node(host.node), packet)
            }
            Action::Cancel(host, ticket) => {
                let Some(route) = self.clients.connections.routes.get(&ticket) else {
                    return Ok(());
                };
                self.coverage.sometimes.hit_if(route.api == Api::Etcd, Point::CallCanceled);
                let longest = self.options.network.delay_max;
                let at = self.now + self.clients.random.duration(Duration::ZERO, longest);
                self.queue.at(at, Event::Release(host.node, ticket));
                Ok(())
            }
            Action::Watch(host, stream, caller, request) => {
                self.checker.on_watch_request(host.node, stream, &caller, &request);
                self.deliver(
                    host.node,
                    Input::Watch { stream, flow: flow_of(client), caller, request },
                )
            }
        }
    }

    pub(super) fn check_report(&mut self, report: Report) -> Check {
        if self.violation.is_some() {
            return Ok(());
        }
        let check = self.checker.on_report(self.now, report, &mut self.coverage.sometimes);
        self.tolerate(check)
    }

    /// Hands a request that has reached `node` to its replica.
    pub(super) fn submit(&mut self, node: NodeId, ticket: Ticket, request: Request) -> Check {
        let route = &self.clients.connections.routes[&ticket];
        let (client, caller) = (route.client, route.caller.clone());
        if let Request::Read { consistency: Consistency::Linearizable, .. } = request {
            self.checker.on_read_request(ticket);
        }
        self.checker.on_request(node, ticket, &caller, &request);
        let input = match route.api {
            Api::Native | Api::Plain => {
                Input::Client { ticket, flow: flow_of(client), caller, request }
            }
            Api::Etcd | Api::Local(_) => {
                self.checker.on_call(ticket);
                Input::Call { ticket, flow: flow_of(client), caller, request }
            }
        };
        self.deliver(node, input)
    }

    /// Sends a response of `node` to its client.
    pub(super) fn respond(&mut self, node: NodeId, ticket: Ticket, response: Response) -> Check {
        let Some(route) = self.clients.connections.routes.remove(&ticket) else {
            let facts = format!("node {node} answers request {ticket} again, with {response:?}");
            return Err(CheckFailure { property: Property::ExactlyOnce, facts });
        };
        if !matches!(route.api, Api::Local(_)) {
            let packet = Packet::Response { ticket, response };
            return self.send(Endpoint::Node(node), Endpoint::Client(route.client), packet);
        }
        if let Some(client) = self.clients.connections.on_response(ticket, response) {
            self.wake_client(client);
        }
        Ok(())
    }

    /// Handles a response that has reached its client.
    pub(super) fn receive(&mut self, ticket: Ticket, response: Response) -> Check {
        let client = self.clients.connections.on_response(ticket, response);
        client.map_or(Ok(()), |client| self.poll_client(client))
    }
}
