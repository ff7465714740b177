//! Microbenchmarks of the core: `cargo bench -p raft-kv-core-bench`. For end-to-end results with
//! disks and sockets, run `cargo xtask bench`.

use divan::counter::{BytesCount, ItemsCount};
use divan::{Bencher, black_box};
use raft_kv_consensus::{Configuration, Entry, Payload, SnapshotMeta};
use raft_kv_core_bench::requests::{gets, puts};
use raft_kv_core_bench::{Cluster, Scale};
use raft_kv_log::wal::{DiskWrite, Op, Owner, Replayed, SEGMENT_BYTES, Wal, replay, snapshot};
use raft_kv_protocol::api::{Command, Condition, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{ClusterId, EntryId, Incarnation, Index, NodeId, Term, WriteSeq};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_protocol::wire::Frame;
use raft_kv_store::{Store, WorkBudget};

const KEYS: u64 = 10_000;
const VALUE_BYTES: usize = 256;
const BATCH: u64 = 64;

fn main() {
    divan::main();
}

#[divan::bench]
fn puts_through_three_nodes(bencher: Bencher) {
    let (mut cluster, mut round) = (filled(), KEYS);
    bencher.counter(ItemsCount::new(BATCH)).bench_local(|| {
        round += 1;
        cluster.execute(&puts(BATCH, round, KEYS, VALUE_BYTES))
    });
}

#[divan::bench]
fn linearizable_gets_from_three_nodes(bencher: Bencher) {
    let (mut cluster, mut round) = (filled(), 0);
    bencher.counter(ItemsCount::new(BATCH)).bench_local(|| {
        round += 1;
        cluster.execute(&gets(BATCH, round, KEYS))
    });
}

fn filled() -> Cluster {
    let mut cluster = Cluster::start(3, Scale::Full);
    for round in 0..KEYS.div_ceil(BATCH) {
        cluster.execute(&puts(BATCH, round, KEYS, VALUE_BYTES));
    }
    cluster
}

#[divan::bench]
fn encode_request(bencher: Bencher) {
    let frame = Frame::decode(&puts(1, 1, KEYS, VALUE_BYTES)[0]).unwrap();
    bencher.counter(ItemsCount::new(1_u32)).bench(|| black_box(&frame).encode());
}

#[divan::bench]
fn decode_request(bencher: Bencher) {
    let bytes = puts(1, 1, KEYS, VALUE_BYTES).remove(0);
    bencher.counter(ItemsCount::new(1_u32)).bench(|| Frame::decode(black_box(&bytes)));
}

fn command(number: u64) -> Command {
    let key = format!("key-{:012}", number * 7_919 % KEYS).into();
    let value = Bytes::from(vec![1; VALUE_BYTES]);
    let write = raft_kv_protocol::api::Write::set(key, value, Condition::Any);
    Command::new(None, write)
}

fn entries(first: u64) -> Vec<Entry> {
    let entry = |number| Entry {
        term: Term(1),
        time: ClusterTime(0),
        payload: Payload::Command(command(number).encode()),
    };
    (first..first + BATCH).map(entry).collect()
}

fn wal() -> Wal {
    let owner = Owner { cluster: ClusterId(1), node: NodeId(1), incarnation: Incarnation(1) };
    Wal::resume(owner, 0, SEGMENT_BYTES, &Replayed::default())
}

#[divan::bench]
fn wal_append(bencher: Bencher) {
    let mut wal = wal();
    let mut write = DiskWrite { first: Index(1), entries: entries(1), ..DiskWrite::default() };
    bencher.counter(ItemsCount::new(BATCH)).bench_local(|| {
        write.seq = WriteSeq(write.seq.0 + 1);
        let ops = wal.append(&write);
        wal.on_synced();
        write.first = Index(write.first.0 + BATCH);
        ops
    });
}

#[divan::bench]
fn wal_replay(bencher: Bencher) {
    let (mut wal, mut segment) = (wal(), Vec::new());
    for first in (1..40_000).step_by(BATCH as usize) {
        let (first, entries) = (Index(first), entries(first));
        let ops = wal.append(&DiskWrite { first, entries, ..DiskWrite::default() });
        if segment.len() > SEGMENT_BYTES as usize / 2 {
            break;
        }
        for op in ops {
            match op {
                Op::OpenSegment { header, .. } => segment.extend(header),
                Op::Write { offset, bytes, .. } => {
                    segment.resize(offset as usize, 0);
                    segment.extend(bytes);
                }
                Op::StoreSnapshot(_)
                | Op::Receive { .. }
                | Op::StoreReceived(_)
                | Op::Retire { .. } => {}
            }
        }
    }
    segment.resize(SEGMENT_BYTES as usize, 0);
    let count = BytesCount::new(segment.len());
    bencher.counter(count).bench(|| replay(0, black_box(&[(1, &segment[..])])));
}

fn store() -> Store {
    let mut store = Store::default();
    for number in 0..KEYS {
        let _ = store.apply(Index(number + 1), ClusterTime(0), &command(number));
    }
    store
}

#[divan::bench]
fn store_apply(bencher: Bencher) {
    let (mut store, mut index) = (store(), KEYS);
    bencher.counter(ItemsCount::new(1_u32)).bench_local(|| {
        index += 1;
        store.apply(Index(index), ClusterTime(0), &command(index))
    });
}

#[divan::bench]
fn store_read(bencher: Bencher) {
    let (store, limits) = (store(), Limits::default());
    let read = Read::get(format!("key-{:012}", 4_711).into());
    bencher
        .counter(ItemsCount::new(1_u32))
        .bench(|| store.read(black_box(&read), &limits, &mut WorkBudget::new(1)));
}

#[divan::bench]
fn encode_snapshot(bencher: Bencher) {
    let (store, meta) = (store(), meta());
    let count = BytesCount::new(snapshot::encode(&meta, &store).len());
    bencher.counter(count).bench(|| snapshot::encode(black_box(&meta), &store));
}

#[divan::bench]
fn decode_snapshot(bencher: Bencher) {
    let bytes = snapshot::encode(&meta(), &store());
    bencher.counter(BytesCount::new(bytes.len())).bench(|| {
        let mut decoder = snapshot::Decoder::default();
        decoder.push(black_box(&bytes)).and_then(|()| decoder.finish())
    });
}

fn meta() -> SnapshotMeta {
    SnapshotMeta {
        last: EntryId { term: Term(1), index: Index(KEYS) },
        time: ClusterTime(0),
        configuration: Configuration::default(),
    }
}
