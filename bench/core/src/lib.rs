//! A three-node cluster in memory, to measure the core's CPU cost. It runs the real replica, frame
//! codec and WAL encoder, but has no sockets, disks or threads.

use raft_kv_core::bytes::Bytes;
use raft_kv_core::config::Timing;
use raft_kv_core::id::{
    ClientId, ClusterId, Incarnation, Index, NodeId, Revision, Sequence, Ticket,
};
use raft_kv_core::replica::{Effects, Envelope, Input};
use raft_kv_core::request::{Consistency, Reply, Request};
use raft_kv_core::store::command::{Condition, Read, Session, Write};
use raft_kv_core::store::range::{KeyRange, Range};
use raft_kv_core::store::txn::{Op, Put, Txn};
use raft_kv_core::wal::{Owner, Replayed, SEGMENT_BYTES, Wal};
use raft_kv_core::wire::{Frame, Packet, Part};
use raft_kv_testbed::{Storage, Testbed, config};
use std::time::Duration;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];
const LEADER: NodeId = NODES[0];

/// An in-memory cluster whose leader is node 1.
#[derive(Debug)]
pub struct Cluster(Testbed<Encoder>);

/// A disk that only encodes its writes.
#[derive(Debug)]
struct Encoder(Wal);

impl Default for Encoder {
    fn default() -> Self {
        let owner = Owner { cluster: ClusterId(1), node: LEADER, incarnation: Incarnation(1) };
        Self(Wal::resume(owner, 0, SEGMENT_BYTES, &Replayed::default()))
    }
}

impl Storage for Encoder {
    fn write(&mut self, mut write: raft_kv_core::wal::Write) {
        // A real node stores snapshots outside the log, on another thread.
        let stored = write.snapshot.take();
        std::hint::black_box(self.0.append(&write));
        std::hint::black_box(stored.map(|snapshot| self.0.append_stored_snapshot(snapshot.meta)));
        self.0.on_synced();
    }
}

impl Cluster {
    /// Creates a cluster and elects node 1.
    pub fn elected() -> Self {
        let mut testbed = Testbed::default();
        NODES.into_iter().for_each(|id| testbed.add(config(id, NODES.len() as u64, true)));
        testbed.now = testbed.now + Timing::default().election_timeout_max;
        testbed.step(LEADER, Input::Wake);
        let mut cluster = Self(testbed);
        cluster.execute(&[]);
        assert!(cluster.0.leaders().eq([LEADER]));
        cluster
    }

    /// Submits encoded client requests to the leader and runs the cluster until it is idle. Returns
    /// the number of successful responses.
    pub fn execute(&mut self, frames: &[Vec<u8>]) -> usize {
        // Batches arrive 1 ms apart, well within a heartbeat interval.
        self.0.now = self.0.now + Duration::from_millis(1);
        for frame in frames {
            let Ok(Frame::Request { request, .. }) = Frame::decode(frame) else { continue };
            self.0.request(LEADER, request);
        }
        let mut succeeded = 0;
        while NODES.map(|id| self.run(id, &mut succeeded)).contains(&true) {}
        succeeded
    }

    /// Executes a node's effects. Returns whether that has given any node more work.
    fn run(&mut self, from: NodeId, succeeded: &mut usize) -> bool {
        let node = self.0.nodes.get_mut(&from).expect("the node exists");
        let Effects { write, send, reply, .. } = node.running().effects();
        node.unsynced.extend(write);
        let (has_written, incarnation) = (node.persist(self.0.now), node.config.incarnation);
        for (Ticket(id), response) in reply {
            *succeeded += usize::from(match &response {
                Ok(Reply::Txn(txn)) => txn.succeeded,
                Ok(Reply::Range(range)) => range.count > 0,
                _ => false,
            });
            std::hint::black_box(Frame::Response { id, response }.encode());
        }
        // One frame per peer, as on a real connection.
        for to in NODES.into_iter().filter(|to| send.iter().any(|it| it.to == *to)) {
            let batch = send.iter().filter(|envelope| envelope.to == to);
            let parts = batch.map(|it| Part::Message(it.body.clone())).collect();
            let frame = Frame::Peer(Packet { parts, ..Packet::default() }).encode();
            let Ok(Frame::Peer(packet)) = Frame::decode(&frame) else { continue };
            for part in packet.parts {
                let Part::Message(body) = part else { continue };
                self.0.deliver(Envelope { from, incarnation, to, body });
            }
        }
        has_written || !send.is_empty()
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
