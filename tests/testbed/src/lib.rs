//! A cluster of replicas in memory. Its user decides when time passes, which messages arrive and
//! when writes become durable: a golden script, a tape of random choices, or a benchmark.
//!
//! Unlike the simulator, it has no schedule of its own and checks nothing.

pub mod sweep;

use raft_kv_consensus::{Durable, Member};
use raft_kv_protocol::api::Caller;
use raft_kv_protocol::id::{Incarnation, NodeId, Ticket, WriteSeq};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::in_memory::{Driver, Storage};
use raft_kv_replica::{Config, Envelope, Fetch, Input, Replica};
use std::collections::{BTreeMap, BTreeSet};

/// A disk from which a node can restart. The default is an empty one, and `()` keeps nothing.
pub trait Durability: Storage + Default {
    /// Prepares for the writes of a process that is starting.
    fn open(&mut self, _config: &Config) {}

    /// What a node would recover, apart from the snapshot's content.
    fn recover(&self) -> Durable {
        Durable::default()
    }
}

impl Durability for () {}

/// The nodes, the network and the clock.
#[derive(Debug, Default)]
pub struct Testbed<S> {
    /// The time on all nodes.
    pub now: Instant,
    /// The nodes, running or not.
    pub nodes: BTreeMap<NodeId, Node<S>>,
    /// Messages sent but not yet delivered, oldest first.
    pub in_flight: Vec<Envelope>,
    /// Partitioned links, as (sender, receiver).
    pub cut: BTreeSet<(NodeId, NodeId)>,
    last_ticket: Ticket,
}

/// A replica with its disk.
#[derive(Debug)]
pub struct Node<S> {
    /// The settings for the next start.
    pub config: Config,
    /// `None` while the node is down.
    pub replica: Option<Replica>,
    /// Its disk, and the work that waits for that.
    pub driver: Driver<S>,
}

/// The member `id`, with its default address and first incarnation.
pub fn member(id: NodeId) -> Member {
    Member { id, address: format!("n{id}:8000"), incarnation: Incarnation(id.0) }
}

/// The default settings of node `id` in a cluster of `size` initial members. A node with a higher
/// ID waits to be added. In a real bootstrap, no node `knows_incarnations` of the others.
pub fn config(id: NodeId, size: u64, knows_incarnations: bool) -> Config {
    let members = (1..=size).filter(|_| id.0 <= size).map(NodeId).map(member);
    let members =
        members.map(|it| if knows_incarnations { it } else { Member::new(it.id, it.address) });
    Config::new(id, Incarnation(id.0), members.collect(), id.0)
}

impl<S: Durability> Testbed<S> {
    /// Starts a node with an empty disk. It replaces any node with the same ID.
    pub fn add(&mut self, config: Config) {
        let mut node = Node { config, replica: None, driver: Driver::default() };
        node.start(self.now);
        self.nodes.insert(node.config.id, node);
    }

    /// The running replicas.
    pub fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.nodes.values().filter_map(|node| node.replica.as_ref())
    }

    /// The nodes that believe to be the leader.
    pub fn leaders(&self) -> impl Iterator<Item = NodeId> {
        self.replicas().filter_map(|it| it.raft().leader().filter(|id| *id == it.raft().id()))
    }

    /// Passes an input to a node. Returns whether it is running.
    pub fn step(&mut self, id: NodeId, input: Input) -> bool {
        let replica = self.nodes.get_mut(&id).and_then(|node| node.replica.as_mut());
        replica.map(|replica| replica.step(self.now, input)).is_some()
    }

    /// Sends the request of an anonymous client to a node.
    pub fn request(&mut self, id: NodeId, request: Request) {
        self.last_ticket = self.last_ticket.next();
        let (ticket, flow, caller) = (self.last_ticket, Default::default(), Caller::Anonymous);
        self.step(id, Input::Client { ticket, flow, caller, request: request.into() });
    }

    /// Delivers a message, unless its link is cut or its receiver is down. Returns whether it did.
    pub fn deliver(&mut self, envelope: Envelope) -> bool {
        !self.cut.contains(&(envelope.from, envelope.to))
            && self.step(envelope.to, Input::Peer(envelope))
    }

    /// Cuts exactly the links between `group` and the other nodes.
    pub fn isolate(&mut self, group: &[NodeId]) {
        let others = self.nodes.keys().filter(|id| !group.contains(id));
        self.cut = others.flat_map(|a| group.iter().flat_map(|b| [(*a, *b), (*b, *a)])).collect();
    }
}

impl<S: Durability> Node<S> {
    /// Starts a new process from the disk, without [loading](Node::load) the snapshot. The unsynced
    /// writes of the previous one are lost.
    pub fn start(&mut self, now: Instant) {
        self.driver.crash();
        self.driver.storage.open(&self.config);
        if let Some(recall) = &mut self.config.recall {
            recall.clone_from(&self.driver.recall);
        }
        let replica = Replica::restore(self.config.clone(), self.driver.storage.recover(), now);
        self.replica = Some(replica.expect("the settings and the disk are valid"));
    }

    /// The replica. Panics if the node is down.
    pub fn running(&mut self) -> &mut Replica {
        self.replica.as_mut().expect("the node is running")
    }

    /// Loads the snapshot on disk. Returns whether there is one.
    pub fn load(&mut self, now: Instant) -> bool {
        let input = self.driver.storage.load().map(Box::new).map(Input::SnapshotLoaded);
        input.map(|input| self.running().step(now, input)).is_some()
    }

    /// Runs a fetch, and tells the replica its result at once.
    pub fn fetch(&mut self, now: Instant, fetch: Fetch) {
        if let Some(result) = self.driver.fetch(fetch, self.config.limits.snapshot_chunk_bytes) {
            self.running().step(now, result);
        }
    }

    /// Makes up to `count` of the oldest writes durable, and returns the last of them. The replica
    /// is told only of the checkpoints among them.
    pub fn sync(&mut self, count: usize) -> Option<WriteSeq> {
        let last = self.driver.sync(count);
        // A replica's time never goes back, so this leaves it as it is.
        let replica = &mut self.replica;
        self.driver.finish_checkpoints(|report| {
            replica.iter_mut().for_each(|replica| replica.step(Instant(0), report.clone()));
        });
        last
    }

    /// Makes all writes durable, and tells the replica. Returns whether there were any.
    pub fn persist(&mut self, now: Instant) -> bool {
        self.sync(usize::MAX).map(|seq| self.running().step(now, Input::Persisted(seq))).is_some()
    }
}
