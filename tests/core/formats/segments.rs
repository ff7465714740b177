//! Tests of how WAL segments are opened and retired.

use crate::disk::Disk;
use crate::formats::flip_every_bit;
use crate::formats::log::{HEADER, record};
use crate::formats::run::{INCARNATION, NODE, run, runs};
use crate::writes::entry;
use raft_kv_consensus::HardState;
use raft_kv_log::wal::{DiskWrite, Op, ReplayError, SegmentHeader};
use raft_kv_protocol::id::{Index, Term};
use std::collections::BTreeMap;

#[test]
fn segment_header_with_any_bit_flipped_is_rejected() {
    let (_, bytes) = run(512).before[1].0.segments.pop_first().expect("there is a segment");
    flip_every_bit(&bytes[..HEADER], |byte, changed| {
        assert_eq!(SegmentHeader::decode(changed), None, "a flip in byte {byte} went undetected");
    });
}

#[test]
fn segment_is_retired_once_a_snapshot_covers_it_and_its_predecessors() {
    for run in runs() {
        let mut newest: BTreeMap<u64, Index> = BTreeMap::new();
        let mut log_end = Index(0);
        for (write, ops) in run.writes.iter().zip(&run.ops) {
            let (segment, _, bytes) = record(ops);
            let last = Index((write.first.0 + write.entries.len() as u64).saturating_sub(1));
            let last = if write.entries.is_empty() { Index(0) } else { last };
            if !write.entries.is_empty() {
                log_end = last;
            } else if let Some(installed) = &write.installed {
                log_end = installed.last.index;
            }
            let newest_there = newest.entry(segment).or_default();
            *newest_there = last.max(*newest_there);
            for op in ops {
                match op {
                    Op::OpenSegment { bytes: length, .. } => {
                        assert_eq!(*length, run.segment_bytes.max((HEADER + bytes.len()) as u64));
                    }
                    Op::Retire { segment: first, snapshot } => {
                        let covered = snapshot.expect("a snapshot is named").index;
                        // Entries beyond the end of the log have been removed from it.
                        let is_covered = |last: &Index| log_end.min(*last) <= covered;
                        while newest.len() > 1 && newest.values().next().is_some_and(is_covered) {
                            newest.pop_first();
                        }
                        assert_eq!(Some(first), newest.keys().next());
                    }
                    Op::StoreSnapshot(_)
                    | Op::Receive { .. }
                    | Op::StoreReceived(_)
                    | Op::Write { .. } => {}
                }
            }
        }
    }
}

#[test]
fn snapshot_stored_in_the_background_is_recorded_and_retires_segments() {
    for run in runs() {
        let step = run
            .writes
            .iter()
            .position(|write| write.snapshot.is_some())
            .expect("a write has a snapshot");
        let (mut disk, mut wal) = run.before[step].clone();
        let snapshot = run.writes[step].snapshot.clone().expect("it has one");
        let meta = snapshot.meta.clone();
        disk.execute(vec![Op::StoreSnapshot(snapshot)]);
        disk.execute(wal.append_stored_snapshot(meta));
        run.assert_recovers(step + 1, &disk);
        assert_eq!(disk.segments.keys().next(), run.before[step + 1].0.segments.keys().next());
    }
}

#[test]
fn restarted_writer_produces_identical_bytes() {
    for run in runs() {
        for (step, write) in run.writes.iter().enumerate() {
            let disk = &run.before[step].0;
            let mut wal =
                disk.wal(NODE, INCARNATION, run.segment_bytes).expect("the log is intact");
            assert_eq!(
                wal.append(write),
                run.ops[step],
                "segments of {}, write {step}",
                run.segment_bytes
            );
        }
    }
}

#[test]
fn commit_index_is_recorded_by_writes_and_sync_markers() {
    let mut disk = Disk::default();
    let mut wal = disk.wal(NODE, INCARNATION, 512).expect("an empty disk is valid");
    let commits = |disk: &Disk| disk.recover().expect("the log is intact").0.commit;
    for index in 1..=30 {
        let entries = vec![entry(index, 1)];
        let write = DiskWrite {
            first: Index(index),
            entries,
            commit: Index(index - 1),
            ..DiskWrite::default()
        };
        disk.execute(wal.append(&write));
        wal.on_synced();
        assert_eq!(commits(&disk), Index(index - 1));
    }
    disk.execute(wal.append_sync_marker(Index(29)).expect("the log is durable"));
    wal.on_synced();
    assert!(!wal.is_fully_committed(), "another marker will be needed");
    // The last entry may be committed after the marker was written.
    disk.execute(wal.append_sync_marker(Index(30)).expect("the commit index has advanced"));
    assert_eq!(commits(&disk), Index(30));
    assert!(wal.is_fully_committed(), "no further marker is needed");
    let mut wal = disk.wal(NODE, INCARNATION, 512).expect("the log is intact");
    let hard_state = Some(HardState { term: Term(2), vote: None });
    disk.execute(wal.append(&DiskWrite { hard_state, ..DiskWrite::default() }));
    assert_eq!(commits(&disk), Index(30), "the commit index survives a restart");
}

/// A log without entries has no index gap to detect. But retired segments imply a snapshot.
#[test]
fn lost_snapshot_record_is_detected_from_retired_segments() {
    let mut disk = Disk::default();
    let mut wal = disk.wal(NODE, INCARNATION, 512).expect("an empty disk is valid");
    let mut durably = |disk: &mut Disk, write: &DiskWrite| {
        let ops = wal.append(write);
        disk.execute(ops.clone());
        wal.on_synced();
        ops
    };
    for term in 1.. {
        let hard_state = Some(HardState { term: Term(term), vote: None });
        durably(&mut disk, &DiskWrite { hard_state, ..DiskWrite::default() });
        if disk.segments.len() == 2 {
            break;
        }
    }
    let installed = |write: &&DiskWrite| write.installed.is_some();
    let installed =
        run(512).writes.iter().find(installed).expect("a write replaces the log").clone();
    let ops = durably(&mut disk, &installed);
    let (segment, start, _) = record(&ops);
    assert_eq!((segment, disk.segments.len()), (2, 1), "segment 1 is retired");
    disk.segments.get_mut(&segment).expect("segment 2 exists")[start + 40] ^= 1;
    assert_eq!(disk.replay(), Err(ReplayError::Missing { segment: 1 }));
}
