//! A fixed sequence of WAL writes: terms, votes, entries, conflicts, and snapshots of each kind.

use raft_kv_consensus::{Configuration, Entry, HardState, Payload, SnapshotMeta};
use raft_kv_log::wal::{DiskWrite, Snapshot};
use raft_kv_protocol::id::{EntryId, Index, NodeId, Term, WriteSeq};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::Store;

/// Returns the writes. Their snapshots have this `configuration`, and an empty store.
pub(crate) fn writes(configuration: &Configuration) -> Vec<DiskWrite> {
    let term = |term, vote: Option<u64>| DiskWrite {
        hard_state: Some(HardState { term: Term(term), vote: vote.map(NodeId) }),
        ..DiskWrite::default()
    };
    let entries = |first, terms: &[u64]| DiskWrite {
        first: Index(first),
        entries: (first..).zip(terms).map(|(index, term)| entry(index, *term)).collect(),
        ..DiskWrite::default()
    };
    let installed = |term, index| DiskWrite {
        first: Index(index + 1),
        ..DiskWrite::installing(&snapshot(term, index, configuration))
    };
    let snapshot = |term, index| DiskWrite {
        snapshot: Some(Box::new(snapshot(term, index, configuration))),
        first: Index(index + 1),
        ..DiskWrite::default()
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
        DiskWrite { hard_state: term(3, Some(2)).hard_state, ..entries(8, &[3]) },
        snapshot(3, 8),
        entries(9, &[3, 3]),
        entries(11, &[3]),
        // The leader's snapshot replaces a log that is too short.
        installed(4, 20),
        entries(21, &[4, 4, 4, 4, 4]),
        entries(26, &[4]),
        entries(27, &[4, 4]),
        entries(29, &[4, 4, 4]),
        DiskWrite { hard_state: term(5, Some(1)).hard_state, ..entries(32, &[4]) },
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

pub(crate) fn snapshot(term: u64, index: u64, configuration: &Configuration) -> Snapshot {
    let (last, time) = (EntryId::new(term, index), ClusterTime(index * 1_000));
    let meta = SnapshotMeta { last, time, configuration: configuration.clone() };
    Snapshot { meta, store: Store::default() }
}
