use super::*;
use crate::wal::{Owner, Replay, Replayed, Wal};
use raft_kv_consensus::{Payload, SnapshotMeta};
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, Term};
use raft_kv_protocol::time::ClusterTime;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;
use std::collections::BTreeMap;

const SALT: u32 = 7;
const SEGMENT_BYTES: u64 = 512;

/// A log of random writes, many of which replace entries, and what it should contain.
struct Written {
    segments: BTreeMap<u64, Vec<u8>>,
    first_live: u64,
    index: LogIndex,
    entries: Vec<Entry>,
}

impl Written {
    /// A log without any record, and its writer.
    fn empty() -> (Self, Wal) {
        let owner = Owner { cluster: ClusterId(1), node: NodeId(1), incarnation: Incarnation(1) };
        let wal = Wal::resume(owner, SALT, SEGMENT_BYTES, &Replayed::default());
        let (segments, index, entries) = Default::default();
        (Self { segments, first_live: 1, index, entries }, wal)
    }

    /// Ends with a snapshot of all entries.
    fn new(rng: &mut Pcg32) -> Self {
        let (mut log, mut wal) = Self::empty();
        let mut term = 1;
        for time in 0..40 {
            let replaced = (rng.next_u32() as usize % 12).saturating_sub(7).min(log.entries.len());
            term += u64::from(replaced > 0);
            log.entries.truncate(log.entries.len() - replaced);
            let entry = Entry { term: Term(term), time: ClusterTime(time), payload: Payload::Noop };
            let entries = vec![entry; 1 + rng.next_u32() as usize % 4];
            let first = Index(log.entries.len() as u64 + 1);
            let write = DiskWrite { first, entries, ..DiskWrite::default() };
            let ops = wal.append(&write);
            log.index.add_write(&write, &ops);
            log.entries.extend(write.entries);
            log.execute(ops);
            wal.on_synced();
            if time % 3 == 0 {
                log.execute(wal.append_sync_marker(Index(0)).unwrap());
            }
        }
        let last = EntryId::new(term, log.entries.len() as u64);
        log.execute(wal.append_stored_snapshot(SnapshotMeta { last, ..SnapshotMeta::default() }));
        log
    }

    fn execute(&mut self, ops: Vec<Op>) {
        for op in ops {
            match op {
                Op::OpenSegment { number, bytes, mut header } => {
                    header.resize(bytes as usize, 0);
                    self.segments.insert(number, header);
                }
                Op::Write { number, offset, bytes } => {
                    let segment = self.segments.get_mut(&number).unwrap();
                    segment[offset as usize..][..bytes.len()].copy_from_slice(&bytes);
                }
                Op::Retire { segment, .. } => self.first_live = segment,
                _ => unreachable!(),
            }
        }
    }

    fn read(&self, index: &LogIndex, after: Index) -> (Vec<Entry>, Option<Run>) {
        let last = Index(self.entries.len() as u64);
        let bytes = |run: &Run| {
            // A truncated segment may lack only the padding of its last record.
            let rest = self.segments.get(&run.segment)?.get(run.offset as usize..)?;
            Some(rest[..rest.len().min(run.bytes as usize)].to_vec())
        };
        let range = LogRange { first: after.next(), last, bytes_max: usize::MAX };
        range.read(SALT, |at| index.locate(at), bytes)
    }

    fn restart(&self) -> (LogIndex, Vec<EntryId>) {
        let mut replay = Replay::new(SALT);
        for (number, bytes) in &self.segments {
            if *number < self.first_live {
                replay.push_retired(*number, bytes);
            } else {
                replay.push(*number, bytes).unwrap();
            }
        }
        replay.take_index()
    }
}

#[test]
fn reads_skip_replaced_entries_before_and_after_a_restart() {
    for seed in 0..200 {
        let log = Written::new(&mut Pcg32::seed_from_u64(seed));
        let (scanned, terms) = log.restart();
        let mut ids = Vec::from_iter(
            (1..).zip(&log.entries).map(|(at, entry)| EntryId::new(entry.term.0, at)),
        );
        ids.dedup_by_key(|id| id.term);
        assert_eq!((&scanned, terms[0], &terms[1..]), (&log.index, EntryId::default(), &ids[..]));
        for after in 0..log.entries.len() {
            assert_eq!(
                log.read(&scanned, Index(after as u64)),
                (log.entries[after..].to_vec(), None)
            );
        }
    }
}

#[test]
fn corruption_to_a_retired_segment_never_yields_a_wrong_entry() {
    let mut shortened = 0;
    for seed in 0..500 {
        let rng = &mut Pcg32::seed_from_u64(seed);
        let mut log = Written::new(rng);
        let number = 1 + rng.next_u64() % (log.first_live - 1);
        let segment = log.segments.get_mut(&number).unwrap();
        let at = rng.next_u32() as usize % 512;
        match seed % 3 {
            0 => segment[at] ^= 1,
            1 => segment.truncate(at),
            _ => drop(log.segments.remove(&number)),
        }
        let mut running = log.index.clone();
        while let (entries, Some(corrupt)) = log.read(&running, running.start()) {
            assert!(log.entries[running.start().0 as usize..].starts_with(&entries));
            running.discard(&corrupt);
        }
        for index in [running, log.restart().0] {
            let rest = log.entries[index.start().0 as usize..].to_vec();
            assert_eq!(log.read(&index, index.start()), (rest, None), "seed {seed}");
            shortened += u32::from(index.start() > Index(0));
        }
    }
    assert!(shortened > 500);
}

#[test]
fn retired_segments_are_kept_as_far_as_they_are_needed_and_fit() {
    let log = Written::new(&mut Pcg32::seed_from_u64(1));
    let retain = |after, bytes_max| {
        let mut index = log.index.clone();
        let retention = LogRetention { after, bytes_max, ..LogRetention::ALL };
        (index.retain(log.first_live, retention, SEGMENT_BYTES), index.start())
    };
    assert_eq!(retain(Index(0), u64::MAX), (1, Index(0)));
    assert_eq!(retain(Index(0), 2 * SEGMENT_BYTES + 1).0, log.first_live - 2);
    assert_eq!(retain(Index(u64::MAX), u64::MAX).0, log.first_live);
    let (first, start) = retain(Index(30), u64::MAX);
    assert!(first == log.index.locate(Index(30)).unwrap().segment && start < Index(30));
}

#[test]
fn run_takes_consecutive_records_of_one_segment_until_it_is_long() {
    let mut index = LogIndex::default();
    let bytes = RUN_BYTES / 2;
    for number in 0..3 {
        index.add((1, number * bytes, number * bytes), bytes as usize, Index(number + 1), 1);
    }
    assert_eq!(Vec::from_iter(index.runs.iter().map(|run| run.bytes)), [RUN_BYTES, bytes]);
}

#[test]
fn retired_segment_with_an_oversized_record_counts_for_its_length() {
    let mut index = LogIndex::default();
    for segment in 1..=3 {
        index.add((segment, 0, 0), 4 * SEGMENT_BYTES as usize, Index(segment), 1);
    }
    let retention = LogRetention { bytes_max: 5 * SEGMENT_BYTES, ..LogRetention::ALL };
    assert_eq!(index.retain(3, retention, SEGMENT_BYTES), 2);
}

#[test]
fn index_starts_after_a_leaders_snapshot() {
    let (mut log, mut wal) = Written::empty();
    let meta = SnapshotMeta { last: EntryId::new(2, 9), ..SnapshotMeta::default() };
    let install = DiskWrite { installed: Some(Box::new(meta)), ..DiskWrite::default() };
    let entry = Entry { term: Term(3), time: ClusterTime(0), payload: Payload::Noop };
    let append = DiskWrite { first: Index(10), entries: vec![entry], ..DiskWrite::default() };
    for write in [install, append] {
        let mut ops = wal.append(&write);
        log.index.add_write(&write, &ops);
        assert_eq!(log.index.start(), Index(9));
        ops.retain(|op| matches!(op, Op::OpenSegment { .. } | Op::Write { .. }));
        log.execute(ops);
        wal.on_synced();
    }

    // The term of the leader's snapshot is still known after the node's own next one.
    let own = SnapshotMeta { last: EntryId::new(3, 10), ..SnapshotMeta::default() };
    log.execute(wal.append_stored_snapshot(own));
    assert_eq!(log.restart().1, [EntryId::new(2, 9), EntryId::new(3, 10)]);
}

#[test]
fn restart_reads_the_retired_segments_that_follow_a_deleted_one() {
    let mut log = Written::new(&mut Pcg32::seed_from_u64(1));
    log.segments.remove(&1);
    let (index, _) = log.restart();
    assert_eq!(index.locate(index.start().next()).map(|run| run.segment), Some(2));
}

#[test]
fn first_segment_may_lack_its_header_only_if_it_is_the_first_ever() {
    let is_accepted = |number| crate::wal::replay(SALT, &[(number, &[0; 100])]).is_ok();
    assert_eq!([1, 2].map(is_accepted), [true, false]);
}
