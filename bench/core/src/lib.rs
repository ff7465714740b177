//! A three-node cluster in memory, to measure the core's CPU cost. It runs the real replica, frame
//! codec and WAL encoder, but has no sockets, disks or threads.

use raft_kv_core::bytes::Bytes;
use raft_kv_core::config::{Config, Extensions, Limits, Timing};
use raft_kv_core::fair::Flow;
use raft_kv_core::id::{
    ClientId, ClusterId, Incarnation, Index, NodeId, Revision, Sequence, Ticket,
};
use raft_kv_core::raft::{Durable, Member, RoleName};
use raft_kv_core::replica::{Effects, Envelope, Input, Replica};
use raft_kv_core::request::{Consistency, Reply, Request};
use raft_kv_core::store::auth::Caller;
use raft_kv_core::store::command::{Condition, Read, Session, Write};
use raft_kv_core::store::range::{KeyRange, Range};
use raft_kv_core::store::txn::{Op, Put, Txn};
use raft_kv_core::time::Instant;
use raft_kv_core::wal::{Owner, Replayed, SEGMENT_BYTES, Wal};
use raft_kv_core::wire::{Frame, Packet, Part};
use std::collections::VecDeque;
use std::time::Duration;

/// How many nodes there are.
const NODES: u64 = 3;

/// An in-memory cluster whose leader is node 1.
#[derive(Debug)]
pub struct Cluster {
    nodes: Vec<Node>,
    now: Instant,
    next_ticket: u64,
}

#[derive(Debug)]
struct Node {
    replica: Replica,
    wal: Wal,
    /// Encoded frames from the other nodes.
    inbox: VecDeque<(NodeId, Incarnation, Vec<u8>)>,
    /// Whether the replica was stepped since its effects were last taken.
    has_effects: bool,
}

impl Default for Cluster {
    fn default() -> Self {
        Self::new()
    }
}

impl Cluster {
    /// Creates a cluster and elects node 1.
    pub fn new() -> Self {
        let mut cluster =
            Self { nodes: (1..=NODES).map(Node::new).collect(), now: Instant(0), next_ticket: 0 };
        let leader = &mut cluster.nodes[0];
        cluster.now = leader.replica.deadline();
        leader.replica.step(cluster.now, Input::Wake);
        while cluster.run_round() != 0 || cluster.is_busy() {}
        assert_eq!(cluster.nodes[0].replica.status().role, RoleName::Leader);
        cluster
    }

    /// Submits encoded client requests to the leader and runs the cluster until it is idle. Returns
    /// the number of successful responses.
    pub fn execute(&mut self, frames: &[Vec<u8>]) -> usize {
        // Batches arrive 1 ms apart, well within a heartbeat interval.
        self.now = self.now + Duration::from_millis(1);
        for frame in frames {
            let Ok(Frame::Request { request, .. }) = Frame::decode(frame) else { continue };
            let ticket = Ticket(self.next_ticket);
            self.next_ticket += 1;
            self.nodes[0].replica.step(
                self.now,
                Input::Client { ticket, flow: Flow::default(), caller: Caller::Anonymous, request },
            );
        }
        let mut succeeded = 0;
        loop {
            succeeded += self.run_round();
            if !self.is_busy() {
                return succeeded;
            }
        }
    }

    /// Lets each node process its inbox and execute its effects. Returns the number of successful
    /// responses.
    fn run_round(&mut self) -> usize {
        let mut succeeded = 0;
        for index in 0..self.nodes.len() {
            let node = &mut self.nodes[index];
            for (from, incarnation, frame) in std::mem::take(&mut node.inbox) {
                let Ok(Frame::Peer(packet)) = Frame::decode(&frame) else { continue };
                for part in packet.parts {
                    let Part::Message(body) = part else { continue };
                    let envelope =
                        Envelope { from, incarnation, to: node.replica.raft().id(), body };
                    node.replica.step(self.now, Input::Peer(envelope));
                }
            }
            node.has_effects = false;
            let Effects { write, send, reply, .. } = node.replica.effects();
            if let Some(write) = write {
                node.write(self.now, write);
            }
            for (Ticket(id), response) in reply {
                succeeded += usize::from(match &response {
                    Ok(Reply::Txn(txn)) => txn.succeeded,
                    Ok(Reply::Range(range)) => range.count > 0,
                    _ => false,
                });
                std::hint::black_box(Frame::Response { id, response }.encode());
            }
            // One frame per peer, as on a real connection.
            for to in (0..self.nodes.len()).filter(|to| *to != index) {
                let id = NodeId(to as u64 + 1);
                let batch = send.iter().filter(|envelope| envelope.to == id);
                let parts: Vec<_> = batch.map(|it| Part::Message(it.body.clone())).collect();
                if !parts.is_empty() {
                    let frame = Frame::Peer(Packet { parts, ..Packet::default() }).encode();
                    self.nodes[to].inbox.push_back((send[0].from, send[0].incarnation, frame));
                }
            }
        }
        succeeded
    }

    fn is_busy(&self) -> bool {
        self.nodes.iter().any(|node| node.has_effects || !node.inbox.is_empty())
    }
}

impl Node {
    fn new(id: u64) -> Self {
        let (cluster, incarnation) = (ClusterId(1), Incarnation(id));
        let members = (1..=NODES).map(|id| {
            let address = format!("localhost:{}", 8000 + id);
            Member { id: NodeId(id), address, incarnation: Incarnation(id) }
        });
        let config = Config {
            id: NodeId(id),
            incarnation,
            initial_members: members.collect(),
            bootstrap_delay: None,
            no_duplicates: true,
            seed: id,
            extensions: Extensions::default(),
            timing: Timing::default(),
            limits: Limits::default(),
        };
        let owner = Owner { cluster, node: NodeId(id), incarnation };
        Self {
            replica: Replica::restore(config, Durable::default(), Instant(0)),
            wal: Wal::resume(owner, 0, SEGMENT_BYTES, &Replayed::default()),
            inbox: VecDeque::new(),
            has_effects: false,
        }
    }

    /// Encodes a write for the WAL and reports it as persisted.
    fn write(&mut self, now: Instant, mut write: raft_kv_core::wal::Write) {
        let seq = write.seq;
        // A real node stores snapshots outside the log, on another thread.
        let stored = write.snapshot.take();
        let mut ops = self.wal.append(&write);
        ops.extend(
            stored.into_iter().flat_map(|snapshot| self.wal.append_stored_snapshot(snapshot.meta)),
        );
        self.wal.on_synced();
        std::hint::black_box(ops);
        self.replica.step(now, Input::Persisted(seq));
        self.has_effects = true;
    }
}

/// One encoded put per client, on scattered keys.
pub fn puts(clients: u64, round: u64, keys: u64, value_bytes: usize) -> Vec<Vec<u8>> {
    writes(clients, round, keys, value_bytes, |_, put| Condition::Any.put(put))
}

/// Like [`puts`], but as Kubernetes updates an object: `if mod_revision == R then put else get`.
/// The earlier rounds must have written every key.
pub fn updates(clients: u64, round: u64, keys: u64, value_bytes: usize) -> Vec<Vec<u8>> {
    writes(clients, round, keys, value_bytes, |number, put| {
        let failure = vec![Op::Range(Range::new(KeyRange::Key(put.key.clone())))];
        // Write 0 creates revision 2, and the keys repeat in the same order.
        Txn { failure, ..Condition::Revision(Revision(number - keys + 2)).put(put) }
    })
}

fn writes(
    clients: u64,
    round: u64,
    keys: u64,
    value_bytes: usize,
    txn: impl Fn(u64, Put) -> Txn,
) -> Vec<Vec<u8>> {
    (0..clients)
        .map(|client| {
            let session = Session {
                client: ClientId(client),
                opened: Index(0),
                sequence: Sequence(round + 1),
            };
            let (number, value) = (round * clients + client, vec![client as u8; value_bytes]);
            let write = Write::Txn(txn(number, Put::new(key(number, keys), value.into())));
            let request = Request::Write { session: Some(session), write, count_replicas: false };
            Frame::Request { id: round, request }.encode()
        })
        .collect()
}

/// One encoded linearizable get per client.
pub fn gets(clients: u64, round: u64, keys: u64) -> Vec<Vec<u8>> {
    (0..clients)
        .map(|client| {
            let read = Read::get(key(round * clients + client, keys));
            let request = Request::Read { read, consistency: Consistency::Linearizable };
            Frame::Request { id: round, request }.encode()
        })
        .collect()
}

/// A key as long as those of `raft-cli bench`. Multiplying by a prime scatters consecutive numbers
/// over the whole key space.
fn key(number: u64, keys: u64) -> Bytes {
    let scattered = number * 7_919 % keys;
    format!("key-{scattered:012}").into()
}
