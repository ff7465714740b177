//! Small requests on three nodes: the cost of Raft, the index and the codecs.

use crate::{Cluster, Meter, Scale};
use raft_kv_protocol::api::{Condition, KeyRange, Op, Put, Range, Read, Session, Txn, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{ClientId, Index, Revision, Sequence};
use raft_kv_protocol::request::{Consistency, Request};
use raft_kv_protocol::wire::Frame;

/// Requests per batch.
const CLIENTS: u64 = 256;

/// Number of distinct keys.
const KEYS: u64 = 10_000;

/// Value size in bytes.
const VALUE_BYTES: usize = 256;

/// How many batches are measured.
const ROUNDS: u64 = 50;

/// A kind of small requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requests {
    /// See [`puts`].
    Put,
    /// See [`gets`].
    Get,
    /// See [`updates`].
    Update,
}

impl Requests {
    /// All kinds.
    pub const ALL: [Self; 3] = [Self::Put, Self::Get, Self::Update];

    /// The name on the command line and among the recorded costs.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Update => "Kubernetes update",
        }
    }

    /// Writes every key once, and then measures requests of this kind, including their encoding by
    /// the client. Returns their number.
    ///
    /// # Panics
    ///
    /// If a request fails, or if the run includes a checkpoint.
    pub fn run(self, meter: Meter<'_>) -> u64 {
        let mut cluster = Cluster::start(3, Scale::Full);
        let first_round = KEYS.div_ceil(CLIENTS);
        for round in 0..first_round {
            cluster.execute(&puts(CLIENTS, round, KEYS, VALUE_BYTES));
        }
        meter(&mut || {
            for round in first_round..first_round + ROUNDS {
                let frames = match self {
                    Self::Put => puts(CLIENTS, round, KEYS, VALUE_BYTES),
                    Self::Get => gets(CLIENTS, round, KEYS),
                    Self::Update => updates(CLIENTS, round, KEYS, VALUE_BYTES),
                };
                assert_eq!(cluster.execute(&frames), frames.len(), "a request has failed");
            }
        });
        // One checkpoint more or less would make the count jump. `objects` measures them.
        assert_eq!(cluster.take_traffic().checkpoints, 0, "the run is too long; lower ROUNDS");
        ROUNDS * CLIENTS
    }
}

/// One encoded put per client, on scattered keys.
fn puts(clients: u64, round: u64, keys: u64, value_bytes: usize) -> Vec<Vec<u8>> {
    writes(clients, round, keys, value_bytes, |_, put| Condition::Any.put(put))
}

/// Like [`puts`], but as Kubernetes updates an object: `if mod_revision == R then put else get`.
/// The earlier rounds must have written every key.
fn updates(clients: u64, round: u64, keys: u64, value_bytes: usize) -> Vec<Vec<u8>> {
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
            let number = round * clients + client;
            let value = vec![client as u8; value_bytes];
            let write = Write::Txn(txn(number, Put::new(key(number, keys), value.into())));
            let request = Request::Write { session: Some(session), write, count_replicas: false };
            Frame::Request { id: round, request }.encode()
        })
        .collect()
}

/// One encoded linearizable get per client.
fn gets(clients: u64, round: u64, keys: u64) -> Vec<Vec<u8>> {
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
