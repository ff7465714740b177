//! Runs the clients that use the whole store, and decides when their leases and watches have
//! settled after the faults.

use crate::checker::{Check, Property, ensure};
use crate::cluster::Sim;
use crate::network::{Endpoint, Packet};
use crate::options::{Options, StoreOptions};
use crate::queue::{Event, Key};
use crate::random::{Purpose, Random};
use crate::workload::access;
use crate::workload::store_client::{Role, StoreClient};
use crate::workload::watch_client::WatchClient;
use raft_core::id::Ticket;
use raft_core::replica::Input;
use raft_core::request::Response;
use raft_core::store::auth::Caller;
use raft_core::time::ClusterTime;
use std::collections::BTreeMap;
use std::time::Duration;

/// The shortest think time, which keeps a client from spinning while all nodes are down.
const THINK_MIN: Duration = Duration::from_millis(1);

/// The store clients with their timers, and the watch clients.
#[derive(Clone, Debug)]
pub(super) struct StoreClients {
    options: StoreOptions,
    timeout: Duration,
    random: Random,
    clients: Vec<(StoreClient, Option<Key>)>,
    /// The callers of the store clients' requests that have not arrived.
    callers: BTreeMap<Ticket, Caller>,
    pub(super) watchers: Vec<WatchClient>,
}

impl StoreClients {
    pub(super) fn new(options: &Options) -> Self {
        let store = options.store().copied().unwrap_or_default();
        let role = |client| match client {
            _ if !store.has_auth => Role::Anonymous,
            0 => Role::Administrator(0),
            _ => Role::User,
        };
        Self {
            options: store,
            timeout: options.timing.election_timeout_max,
            random: Random::new(options.seed, Purpose::StoreClients),
            clients: (0..store.clients)
                .map(|client| (StoreClient::new(role(client)), None))
                .collect(),
            callers: BTreeMap::new(),
            watchers: vec![WatchClient::default(); store.watchers.into()],
        }
    }

    /// Returns the caller of a request that has arrived. The single-key clients and the operator
    /// may do everything, because their checks expect no denials.
    pub(super) fn take_caller(&mut self, ticket: Ticket) -> Caller {
        let other = if self.options.has_auth { Caller::Node } else { Caller::Anonymous };
        self.callers.remove(&ticket).unwrap_or(other)
    }

    fn think_time(&mut self) -> Duration {
        self.random.duration(THINK_MIN, self.options.think_max)
    }
}

impl Sim {
    pub(super) fn start_store_clients(&mut self) {
        for client in 0..self.store_clients.clients.len() {
            self.schedule_store_client(client, Duration::ZERO);
        }
        for watcher in 0..self.store_clients.watchers.len() {
            self.queue.at(self.now, Event::WatchClient(watcher));
        }
    }

    fn schedule_store_client(&mut self, client: usize, delay: Duration) {
        let timer = self.queue.at(self.now + delay, Event::StoreClient(client));
        self.queue.cancel(self.store_clients.clients[client].1.replace(timer));
    }

    pub(super) fn wake_store_client(&mut self, client: usize) -> Check {
        if self.is_recovering {
            return Ok(());
        }
        let number = self.workload.operator() + 1 + client as u64;
        let ticket = self.workload.ticket(number);
        let StoreClients { clients, random, timeout, .. } = &mut self.store_clients;
        let Some((node, caller, request)) =
            clients[client].0.on_timer(self.now, ticket, &self.nodes, random)
        else {
            let delay = self.store_clients.think_time();
            self.schedule_store_client(client, delay);
            return Ok(());
        };
        let timeout = *timeout;
        self.store_clients.callers.insert(ticket, caller);
        self.schedule_store_client(client, timeout);
        self.send(
            Endpoint::Client(number),
            Endpoint::Node(node),
            Packet::Request { ticket, request },
        )
    }

    /// Delivers a response to the store client with this client `number`.
    pub(super) fn answer_store_client(&mut self, number: u64, ticket: Ticket, response: &Response) {
        let client = (number - self.workload.operator() - 1) as usize;
        if self.store_clients.clients[client].0.on_response(self.now, ticket, response) {
            let is_setting_up = self.store_clients.clients[client].0.is_setting_up();
            let delay = if is_setting_up { THINK_MIN } else { self.store_clients.think_time() };
            self.schedule_store_client(client, delay);
        }
    }

    pub(super) fn wake_watch_client(&mut self, watcher: usize) -> Check {
        // After the faults, even a window of one change must drain in time.
        let heartbeat = self.options.timing.heartbeat_interval;
        let delay = if self.is_recovering {
            heartbeat.max(THINK_MIN)
        } else {
            self.store_clients.think_time()
        };
        self.queue.at(self.now + delay, Event::WatchClient(watcher));
        let ticket = self.workload.ticket(0);
        let StoreClients { watchers, random, options, .. } = &mut self.store_clients;
        let mode = (options.acknowledge_ppm, self.is_recovering);
        let batch = watchers[watcher].on_timer(ticket, &self.nodes, mode, random);
        let Some((node, stream, requests)) = batch else { return Ok(()) };
        let replica = self.nodes.iter().find(|it| it.id == node).and_then(|it| it.replica());
        let auth = replica.filter(|_| options.has_auth).map(|replica| replica.store().auth());
        let caller = auth.map_or(Caller::Anonymous, |auth| access::caller(auth, random));
        for request in requests {
            if self.nodes[self.index_of(node)].is_up() {
                self.checker.on_watch_request(node, stream, &caller, &request);
                self.deliver(node, Input::Watch { stream, caller: caller.clone(), request })?;
            }
        }
        Ok(())
    }

    /// Checks what must hold some time after the clients have stopped: every lease has ended, and
    /// every watch has delivered what its node has applied.
    pub(super) fn check_store_settled(&self) -> Check {
        for node in &self.nodes {
            let is_settled = !node.is_up() || self.checker.have_watches_caught_up(node.id);
            ensure(is_settled, Property::Watch, || {
                format!("a watch at node {} never delivers its remaining changes", node.id)
            })?;
        }
        let leases = self.leader().map_or(0, |leader| leader.store().lease_count());
        ensure(leases == 0, Property::Lease, || format!("{leases} abandoned leases never end"))
    }

    /// Whether the leader will compact its history, now or when that ages within the run.
    pub(super) fn is_compaction_pending(&self) -> bool {
        self.leader().is_some_and(|leader| {
            let mut limits = self.options.limits_of(leader.raft().id());
            let timeout = self.options.faults.as_ref().map(|faults| faults.recovery_timeout);
            limits.history_retention.age.take_if(|age| Some(*age) >= timeout);
            leader.store().compaction_target(&limits, ClusterTime(u64::MAX)).is_some()
        })
    }
}
