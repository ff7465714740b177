//! A fixed sequence of WAL writes, with the disk contents and the expected state at each step.

use crate::disk::Disk;
use crate::samples::configuration;
use raft_kv_core::id::{EntryId, Incarnation, Index, NodeId, Term, WriteSeq};
use raft_kv_core::raft::{Durable, Entry, HardState, Payload, SnapshotMeta};
use raft_kv_core::store::Store;
use raft_kv_core::time::ClusterTime;
use raft_kv_core::wal::{Op, Snapshot, Wal, Write};

/// The owner of the WAL.
pub(crate) const NODE: NodeId = NodeId(1);
pub(crate) const INCARNATION: Incarnation = Incarnation(0xa1);

/// Segment lengths, small enough that a run needs many segments and recycles some. Each length puts
/// the segment boundaries at different records.
const SEGMENT_BYTES: [u64; 4] = [256, 384, 512, 768];

/// The sequence of writes, executed with one segment length.
pub(crate) struct Run {
    pub(crate) segment_bytes: u64,
    pub(crate) writes: Vec<Write>,
    /// The operations of each write.
    pub(crate) ops: Vec<Vec<Op>>,
    /// The disk and the WAL writer before each write, and after the last.
    pub(crate) before: Vec<(Disk, Wal)>,
    /// The expected durable state before each write, and after the last.
    pub(crate) durable: Vec<(Durable, Option<Snapshot>)>,
}

/// One run for each segment length.
pub(crate) fn runs() -> impl Iterator<Item = Run> {
    SEGMENT_BYTES.into_iter().map(run)
}

/// Executes writes of terms, votes, entries, conflicts and snapshots, syncing after each.
pub(crate) fn run(segment_bytes: u64) -> Run {
    let mut run =
        Run { segment_bytes, writes: writes(), ops: vec![], before: vec![], durable: vec![] };
    let (mut disk, mut log) = (Disk::default(), (Durable::default(), None));
    let mut wal = disk.wal(NODE, INCARNATION, segment_bytes).expect("an empty disk is valid");
    for write in &run.writes {
        run.before.push((disk.clone(), wal.clone()));
        run.durable.push(log.clone());
        let ops = wal.append(write);
        disk.execute(ops.clone());
        wal.on_synced();
        run.ops.push(ops);
        apply(&mut log, write);
    }
    run.before.push((disk, wal));
    run.durable.push(log);
    run
}

/// The reference model of a write's effect on the durable state.
fn apply((durable, newest): &mut (Durable, Option<Snapshot>), write: &Write) {
    durable.hard_state = write.hard_state.unwrap_or(durable.hard_state);
    let base = |durable: &Durable| durable.snapshot.as_ref().map_or(0, |meta| meta.last.index.0);
    let received =
        write.received.first().map(|(_, file)| raft_kv_core::wal::snapshot::decode(file).unwrap());
    if let Some(snapshot) = write.snapshot.as_deref().or(received.as_ref()) {
        let covered = (snapshot.meta.last.index.0 - base(durable)) as usize;
        if write.installed.is_some() {
            durable.entries.clear();
        } else {
            drop(durable.entries.drain(..covered));
        }
        durable.snapshot = Some(snapshot.meta.clone());
        *newest = Some(Snapshot::clone(snapshot));
    }
    durable.commit = durable.commit.max(write.commit);
    if !write.entries.is_empty() {
        durable.entries.truncate((write.first.0 - base(durable) - 1) as usize);
        durable.entries.extend(write.entries.iter().cloned());
    }
}

fn writes() -> Vec<Write> {
    let term = |term, vote: Option<u64>| Write {
        hard_state: Some(HardState { term: Term(term), vote: vote.map(NodeId) }),
        ..Write::default()
    };
    let entries = |first, terms: &[u64]| Write {
        first: Index(first),
        entries: (first..).zip(terms).map(|(index, term)| entry(index, *term)).collect(),
        ..Write::default()
    };
    let installed = |term, index| Write {
        first: Index(index + 1),
        ..Write::installing(&snapshot(term, index))
    };
    let snapshot = |term, index| Write {
        snapshot: Some(Box::new(snapshot(term, index))),
        first: Index(index + 1),
        ..Write::default()
    };
    let mut writes = vec![
        term(1, Some(1)),
        entries(1, &[1, 1, 1]),
        entries(4, &[1]),
        // A new leader overwrites conflicting entries.
        term(2, None),
        entries(3, &[2, 2, 2]),
        entries(6, &[2]),
        snapshot(2, 4),
        entries(7, &[2, 2]),
        // A new term, a vote and a conflict in one write.
        Write { hard_state: term(3, Some(2)).hard_state, ..entries(8, &[3]) },
        snapshot(3, 8),
        entries(9, &[3, 3]),
        entries(11, &[3]),
        // The leader's snapshot replaces a log that is too short.
        installed(4, 20),
        entries(21, &[4, 4, 4, 4, 4]),
        entries(26, &[4]),
        entries(27, &[4, 4]),
        entries(29, &[4, 4, 4]),
        Write { hard_state: term(5, Some(1)).hard_state, ..entries(32, &[4]) },
        entries(33, &[5]),
        entries(34, &[5]),
        entries(35, &[5, 5, 5]),
        entries(38, &[5]),
        // The leader's snapshot replaces a longer log that conflicts with it.
        installed(6, 34),
        entries(35, &[6, 6]),
        entries(37, &[6]),
        snapshot(6, 36),
        entries(38, &[6, 6, 6]),
        entries(41, &[6]),
    ];
    for (seq, write) in (1..).zip(&mut writes) {
        write.seq = WriteSeq(seq);
    }
    writes
}

pub(crate) fn entry(index: u64, term: u64) -> Entry {
    let payload = match index % 3 {
        0 => Payload::Noop,
        1 => Payload::Command(format!("a command at {index}, as long as many").into()),
        _ => Payload::Command(vec![index as u8; 40].into()),
    };
    Entry { term: Term(term), time: ClusterTime(index * 1_000), payload }
}

pub(crate) fn snapshot(term: u64, index: u64) -> Snapshot {
    let (last, time) = (EntryId::new(term, index), ClusterTime(index * 1_000));
    let meta = SnapshotMeta { last, time, configuration: configuration() };
    Snapshot { meta, store: Store::default() }
}
