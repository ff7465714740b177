//! Polls the clients, and carries out their actions.
//!
//! The single-key clients have the lowest numbers. The operator follows, and then each [`Client`].
//! The one-shot clients have the highest.

use crate::checker::{Check, Report};
use crate::client::{Action, Api, Context};
use crate::cluster::Cluster;
use crate::linearizability::Call;
use crate::memory::flow_of;
use crate::network::{Endpoint, Packet};
use crate::options::Options;
use crate::phases::final_checks::check_history_so_far;
use crate::phases::one_shots::{self, OneShots};
use crate::phases::what_if::WhatIf;
use crate::queue::Event;
use crate::random::{Purpose, Random, mix};
use crate::sometimes::Point;
use crate::workload::applier::Applier;
use crate::workload::archiver::Archiver;
use crate::workload::attempt::Attempt;
use crate::workload::contender::Contender;
use crate::workload::lister::Lister;
use crate::workload::lock_client::{LockAction, LockClient, LockClientId};
use crate::workload::observer::Observer;
use crate::workload::renewer::Renewer;
use crate::workload::scripted_request::ScriptedRequest;
use crate::workload::scripted_watcher::ScriptedWatcher;
use crate::workload::store_client::{Role, StoreClient};
use crate::workload::undoer::Undoer;
use crate::workload::visitor::Visitor;
use crate::workload::watch_client::WatchClient;
use crate::workload::{Completed, Workload};
use raft_kv_protocol::api::Condition;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{NodeId, Ticket};
use raft_kv_protocol::request::Response;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Input;
use std::fmt::Debug;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Clients {
    pub(crate) workload: Workload,
    pub(crate) one_shots: OneShots,
    pub(crate) watcher: ScriptedWatcher,
    pub(crate) lock_clients: [LockClient; 2],
    pub(super) others: Vec<Client>,
    /// Randomness for the single-key clients, and for all others.
    key_random: Random,
    random: Random,
    /// Whether even the patient clients time out.
    pub(super) all_time_out: bool,
    /// Set in what-if mode.
    pub(crate) what_if: Option<WhatIf>,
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
    Applier(Box<Applier>),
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
            | Self::Applier(_)
            | Self::Renewer(_) => None,
        }
    }
}

impl Clients {
    pub(crate) fn new(options: &Options) -> Self {
        let store = options.store().copied().unwrap_or_default();
        let timeout = options.timing.election_timeout_max;
        let role = |client| match client {
            _ if !store.has_auth => Role::Anonymous,
            0 => Role::Administrator(0),
            _ => Role::User,
        };
        let has_renewer =
            store.contenders > 0 || (store.clients > 0 && options.network.has_connections);
        let has_applier = store.has_applier && !store.has_undoer;
        let others = (0..store.clients)
            .map(|it| Client::Store(StoreClient::new(role(it), store.think_max, timeout).into()))
            .chain((0..store.watchers).map(|_| Client::Watch(WatchClient::new(store).into())))
            .chain((0..store.contenders).map(|_| Client::Lock(Contender::new(timeout).into())))
            .chain((store.contenders > 0).then(|| Client::Observer(Observer::new(timeout).into())))
            .chain(store.has_readers.then(|| Client::Lister(Lister::new(timeout).into())))
            .chain(store.has_readers.then(|| Client::Archiver(Archiver::new(timeout).into())))
            .chain(has_renewer.then(|| Client::Renewer(Renewer::new(timeout).into())))
            .chain(store.has_undoer.then(|| Client::Undoer(Undoer::new(timeout).into())))
            .chain(has_applier.then(|| Client::Applier(Applier::new(timeout).into())));
        Self {
            workload: Workload::new(options),
            one_shots: OneShots::default(),
            watcher: ScriptedWatcher::default(),
            lock_clients: LockClientId::ALL.map(LockClient::new),
            others: others.collect(),
            key_random: Random::new(options.seed, Purpose::Workload),
            random: Random::new(options.seed, Purpose::StoreClients),
            all_time_out: false,
            what_if: None,
        }
    }

    pub(crate) fn start(&self, cluster: &mut Cluster) {
        let operator = self.workload.operator();
        let clients = 1..=operator + self.others.len() as u64;
        clients.filter(|client| *client != operator).for_each(|client| cluster.wake_client(client));
    }

    pub(super) fn add(&mut self, cluster: &mut Cluster, client: Client) -> Check {
        self.others.push(client);
        self.poll(cluster, self.workload.operator() + self.others.len() as u64)
    }

    /// Whether a client never times out. Only a timeout gets a client away from a sick node.
    fn is_patient(&self, cluster: &Cluster, client: u64) -> bool {
        let ppm = cluster.options.workload.as_ref().map_or(0, |workload| workload.patient_ppm);
        !self.all_time_out && mix(cluster.options.seed ^ mix(client)) % 1_000_000 < ppm.into()
    }

    pub(crate) fn poll(&mut self, cluster: &mut Cluster, client: u64) -> Check {
        let (operator, is_patient) = (self.workload.operator(), self.is_patient(cluster, client));
        let Self { others, key_random, random, .. } = self;
        let mut cx = Context {
            client,
            now: cluster.now,
            is_stopped: cluster.is_recovering,
            is_patient,
            options: &cluster.options,
            nodes: &cluster.nodes,
            random: if client < operator { key_random } else { random },
            sometimes: &mut cluster.coverage.sometimes,
            connections: &mut cluster.client_connections,
            actions: Vec::new(),
            timer: Instant::MAX,
        };
        let mut completed = None;
        if client < operator {
            completed = self.workload.poll(&mut cx)?;
        } else if client >= one_shots::FIRST_NUMBER {
            completed = self.one_shots.poll(&mut cx, &mut self.workload)?;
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
                Client::Applier(it) => it.poll(&mut cx),
                Client::Lister(it) => it.poll(&mut cx),
                Client::Archiver(it) => it.poll(&mut cx),
                Client::Visitor(it) => it.poll(&mut cx),
                Client::Renewer(it) => it.poll(&mut cx),
            }
        }
        let Context { actions, timer, .. } = cx;
        cluster.set_client_timer(client, timer);
        cluster.counters.operations = self.workload.history().len() as u64;
        if let Some(Completed { operation, newest, response }) = completed {
            cluster.attempts.remove(&client);
            let check = cluster.checker.on_response(&self.workload.history()[operation], newest);
            cluster.tolerate(check)?;
            self.check_completed(cluster, operation, &response)?;
        }
        actions.into_iter().try_for_each(|action| self.perform(cluster, client, action))
    }

    /// Checks the history after `response` has completed the operation at `position`.
    fn check_completed(
        &mut self,
        cluster: &mut Cluster,
        position: usize,
        response: &Response,
    ) -> Check {
        let linearizable = check_history_so_far(&cluster.options, &self.workload);
        let Some(what_if) = &mut self.what_if else { return linearizable };
        let operation = &self.workload.history()[position];
        what_if.on_completed(cluster, operation, response, linearizable.is_ok());
        Ok(())
    }

    fn perform(&mut self, cluster: &mut Cluster, client: u64, action: Action) -> Check {
        match action {
            Action::Report(report) => {
                if let Report::Locked(_, place) = &report {
                    cluster.trigger_on_lock(place);
                }
                cluster.check_report(report)
            }
            Action::Check(check) => cluster.tolerate(check),
            Action::Request(host, ..) | Action::Cancel(host, _) | Action::Watch(host, ..)
                if host.find(&cluster.nodes).is_none() =>
            {
                Ok(())
            }
            Action::Request(host, ticket, request) => {
                if let Api::Local(_) = cluster.client_connections.routes[&ticket].api {
                    return cluster.submit(host.node, ticket, request);
                }
                if client == 0 || client >= one_shots::FIRST_NUMBER {
                    cluster.attempts.insert(client, Attempt::new(host.node, ticket, &request));
                }
                let packet = Packet::Request { ticket, request };
                cluster.send(Endpoint::Client(client), Endpoint::Node(host.node), packet)
            }
            Action::Cancel(host, ticket) => {
                let Some(route) = cluster.client_connections.routes.get(&ticket) else {
                    return Ok(());
                };
                cluster.coverage.sometimes.hit_if(route.api == Api::Etcd, Point::CallCanceled);
                let longest = cluster.options.network.delay_max;
                let at = cluster.now + self.random.duration(Duration::ZERO, longest);
                cluster.queue.at(at, Event::Release(host.node, ticket));
                Ok(())
            }
            Action::Watch(host, stream, caller, request) => {
                cluster.checker.on_watch_request(host.node, stream, &caller, &request);
                cluster.deliver(
                    host.node,
                    Input::Watch { stream, flow: flow_of(client), caller, request },
                )
            }
        }
    }

    /// Handles a response that has reached its client.
    pub(crate) fn receive(
        &mut self,
        cluster: &mut Cluster,
        ticket: Ticket,
        response: Response,
    ) -> Check {
        let client = cluster.client_connections.on_response(ticket, response);
        client.map_or(Ok(()), |client| self.poll(cluster, client))
    }

    /// Wakes a client whose request or response is lost, if it has no timeout to do that.
    pub(crate) fn on_reset(&self, cluster: &mut Cluster, client: u64) {
        if self.is_patient(cluster, client) {
            cluster.wake_client(client);
        }
    }

    /// Makes a watcher continue at `node`, if the run has one.
    pub(crate) fn move_watcher(&mut self, cluster: &mut Cluster, node: NodeId) -> Check {
        for (number, client) in (self.workload.operator() + 1..).zip(&mut self.others) {
            if let Client::Watch(watcher) = client {
                watcher.next_node = Some(node);
                return self.poll(cluster, number);
            }
        }
        Ok(())
    }

    /// Has the scripted watcher watch `key` at `node`.
    pub(crate) fn watch(&mut self, cluster: &mut Cluster, key: Bytes, node: NodeId) -> Check {
        self.watcher.command = Some((key, node));
        self.poll(cluster, ScriptedWatcher::NUMBER)
    }

    /// Has a lock client take `action`.
    pub(crate) fn lock(
        &mut self,
        cluster: &mut Cluster,
        client: LockClientId,
        action: LockAction,
    ) -> Check {
        // A run with a fault plan ends only when all leases have expired.
        if cluster.options.faults.is_some() {
            return Ok(());
        }
        self.lock_clients[client as usize].on_action(action);
        self.poll(cluster, client.number())
    }

    /// Adds a one-shot client beside the node `place`.
    pub(crate) fn send_once(&mut self, cluster: &Cluster, place: NodeId, key: Bytes, call: Call) {
        // A run with a fault plan could end before such a client has found a leader.
        if cluster.options.faults.is_none() {
            let request = ScriptedRequest::new(key, call, Some(place), cluster.now);
            self.one_shots.add(&mut self.workload, request);
        }
    }

    /// Lets the one-shot clients see what an event or a command has changed.
    pub(crate) fn follow_one_shots(&mut self, cluster: &mut Cluster) -> Check {
        if self.one_shots.is_empty() {
            return Ok(());
        }
        let ready = self.one_shots.follow(cluster, &mut self.workload);
        ready.into_iter().try_for_each(|client| self.poll(cluster, client))
    }

    /// Makes the scripted client stop waiting for its attempt.
    pub(crate) fn retry(&mut self, cluster: &mut Cluster) {
        if self.workload.abandon_attempt() {
            cluster.wake_client(0);
        }
    }

    /// Queues a write and a read of every key for the scripted client.
    pub(crate) fn script_final_operations(&mut self, cluster: &mut Cluster) {
        for key in self.workload.keys().collect::<Vec<_>>() {
            let value = Bytes::from("after all");
            self.script(cluster, key.clone(), Call::Set { value, condition: Condition::Any });
            self.script(cluster, key, Call::Get);
        }
    }

    /// Queues an operation for the scripted client.
    pub(crate) fn script(&mut self, cluster: &mut Cluster, key: Bytes, call: Call) {
        let idle = self.workload.is_idle();
        self.workload.script(ScriptedRequest::new(key, call, None, cluster.now));
        if idle {
            cluster.wake_client(0);
        }
    }
}
