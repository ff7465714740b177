//! Tests of the WAL's bytes, and of what a replay reports about them. `tests/images` tries every
//! torn write and every bit flip.

use crate::disk::{CLUSTER, Disk, SALT};
use crate::formats::flip_every_bit;
use crate::formats::golden;
use crate::formats::hex;
use crate::formats::run::{INCARNATION, NODE, Run, run, runs};
use crate::samples::configuration;
use crate::writes::{entry, snapshot};
use raft_kv_log::wal::{
    DiskWrite, Op, Owner, ReplayError, SEGMENT_HEADER_BYTES, SegmentHeader, Wal, replay,
};
use raft_kv_protocol::api::{Batch, Batched, Caller, Command, Condition, Session, Write};
use raft_kv_protocol::id::{ClientId, Index, LeaseId, Revision, Sequence};
use raft_kv_protocol::time::UnixTime;
use raft_kv_store::Store;

/// The size of a segment header.
pub(crate) const HEADER: usize = SEGMENT_HEADER_BYTES as usize;

/// The size of a record header.
const RECORD_HEADER: usize = 32;

#[test]
fn segments_and_records_match_the_golden_file() {
    let header = SegmentHeader {
        owner: Owner { cluster: CLUSTER, node: NODE, incarnation: INCARNATION },
        number: 3,
        position: 4096,
        prev_crc: 0xdead_beef,
    };
    assert_eq!(SegmentHeader::decode(&header.encode()), Some(header));
    let mut samples = vec![("segment header".to_owned(), hex(&header.encode()))];
    for op in run(512).ops.iter().flatten() {
        if let Op::Write { number, offset, bytes } = op {
            samples.push((format!("record in segment {number} at {offset}"), hex(bytes)));
        }
    }
    let (_, marker) = run(512).with_sync_marker(run(512).writes.len());
    let (number, offset, bytes) = record(&marker);
    samples.push((format!("mark in segment {number} at {offset}"), hex(bytes)));
    golden("log.golden", &samples);
}

#[test]
fn batch_matches_the_golden_file_and_survives_every_flipped_bit() {
    let session = Session { client: ClientId(7), opened: Index(1), sequence: Sequence(300) };
    let user = Caller::User { name: "ann".into(), password_revision: None };
    let commands = [
        Command::new(Some(session), Write::set("a".into(), "1".into(), Condition::Any)),
        Command::of(user, None, Write::delete("b".into(), Condition::Revision(Revision(3)))),
        Command::new(None, Write::KeepAlive { id: LeaseId(5) }),
    ]
    .map(|command| Command { time: UnixTime(1 << 50), ..command });
    let batched = |command: Command| Batched { digest: Store::digest_of(&command.write), command };
    let bytes = Batch::encode(&commands.clone().map(batched), &mut Vec::new());
    golden("batch.golden", &[("a put, a delete and a renewal".to_owned(), hex(&bytes))]);
    assert_eq!(Command::decode_all(&bytes), Some(commands.to_vec()));
    flip_every_bit(&bytes, |_, changed| {
        let decoded = Command::decode_all(&changed.to_vec().into());
        assert!(decoded.is_none_or(|commands| !commands.is_empty()));
    });
}

#[test]
fn log_round_trips_across_many_segments() {
    let (mut segments_max, mut reused) = (0, false);
    for run in runs() {
        for (step, (disk, _)) in run.before.iter().enumerate() {
            run.assert_recovers(step, disk);
            segments_max = segments_max.max(disk.segments.len());
            reused |= run.ops.get(step).is_some_and(|ops| opens(ops)) && !disk.retired.is_empty();
        }
    }
    assert!(segments_max >= 4, "the runs are too short to need several segments: {segments_max}");
    assert!(reused, "no run recycles a segment");
}

#[test]
fn log_continues_after_a_snapshot_that_covers_entries_in_the_same_write() {
    let mut disk = Disk::default();
    let mut wal = disk.wal(NODE, INCARNATION, 4_096).unwrap();
    let installed = DiskWrite {
        first: Index(5),
        entries: vec![entry(5, 1), entry(6, 1)],
        ..DiskWrite::installing(&snapshot(1, 8, &configuration()))
    };
    let next = DiskWrite { first: Index(9), entries: vec![entry(9, 1)], ..DiskWrite::default() };
    for write in [installed, next] {
        disk.execute(wal.append(&write));
        wal.on_synced();
    }
    assert_eq!(disk.recover().unwrap().0.entries, [entry(9, 1)]);
}

/// The repeated write has the same checksum, so the record after it would be valid again if
/// recovery had not reported it as a torn tail.
#[test]
fn discarded_write_does_not_reappear_when_the_torn_one_before_it_is_repeated() {
    let mut repeated = 0;
    for run in runs() {
        for step in 0..run.writes.len() - 1 {
            // Both writes are in flight together, with no fsync between them.
            let (before, mut wal) = run.before[step].clone();
            let first = wal.append(&run.writes[step]);
            let second = wal.append(&run.writes[step + 1]);
            for length in 0..without_padding(record(&first).2).len() {
                let mut disk = before.clone();
                execute_unsynced(&mut disk, &cut_record(&first, length));
                execute_unsynced(&mut disk, &second);
                // The record is complete if the missing bytes already had the right values.
                if disk.recover().as_ref() != Ok(&run.durable[step + 2]) {
                    run.assert_recovers(step, &disk);
                    let mut wal = run.repair(&mut disk);
                    disk.execute(wal.append(&run.writes[step]));
                    run.assert_recovers(step + 1, &disk);
                    repeated += 1;
                }
            }
        }
    }
    assert!(repeated > 1_000, "only {repeated} writes were torn");
}

#[test]
fn corrupt_sync_marker_is_not_an_error_and_loses_nothing() {
    for run in runs() {
        for step in 1..run.before.len() {
            let (mut disk, marker) = run.with_sync_marker(step);
            let (number, start, bytes) = record(&marker);
            flip_every_bit(without_padding(bytes), |_, changed| {
                let segment = disk.segments.get_mut(&number).expect("the segment exists");
                segment[start..start + changed.len()].copy_from_slice(changed);
                run.assert_recovers(step, &disk);
            });
        }
    }
}

#[test]
fn sync_marker_is_written_once_and_only_when_the_log_is_durable() {
    let run = run(512);
    let (_, mut wal) = run.before[0].clone();
    assert_eq!(wal.append_sync_marker(Index(0)), None, "an empty log needs no marker");
    let _ = wal.append(&run.writes[0]);
    assert_eq!(wal.append_sync_marker(Index(0)), None, "unsynced records must not get a marker");
    wal.on_synced();
    assert!(wal.append_sync_marker(Index(0)).is_some());
    wal.on_synced();
    assert_eq!(wal.append_sync_marker(Index(0)), None, "one marker is enough");
    let _ = wal.append(&run.writes[1]);
    wal.on_synced();
    assert!(wal.append_sync_marker(Index(0)).is_some());
}

#[test]
fn corruption_is_reported_with_its_location() {
    let mut alone = 0;
    for run in runs() {
        for step in 1..run.before.len() {
            let disk = &run.before[step].0;
            let (newest, newest_start, _) = record(&run.ops[step - 1]);
            // If all older segments were retired, the only remaining record must have been durable,
            // so it cannot be a torn write.
            let is_alone = newest > 1 && newest_start == HEADER && disk.segments.len() == 1;
            alone += usize::from(is_alone);
            let assert_reported = |segment: u64, byte: usize, expected: ReplayError| {
                let mut corrupted = disk.clone();
                corrupted.segments.get_mut(&segment).expect("the segment exists")[byte] ^= 1;
                match corrupted.replay() {
                    Err(error) => assert_eq!(error, expected),
                    // Only a segment that the log does not need may be skipped.
                    Ok(replayed) => {
                        assert!(replayed.tail.segments[0].0 > segment, "{expected}");
                        assert_eq!(corrupted.recover(), disk.recover());
                    }
                }
            };
            for segment in disk.segments.keys().copied() {
                if is_alone || (segment, HEADER) != (newest, newest_start) {
                    assert_reported(segment, 20, ReplayError::Header { segment });
                }
            }
            for (segment, start, _) in run.ops[..step].iter().map(|ops| record(ops)) {
                let is_newest = (segment, start) == (newest, newest_start);
                if disk.segments.contains_key(&segment) && (is_alone || !is_newest) {
                    let expected = ReplayError::Record { segment, offset: start as u64 };
                    assert_reported(segment, start + RECORD_HEADER, expected);
                }
            }
        }
    }
    assert!(alone > 0, "no run leaves a single record");
    for (corruption, message) in [
        (ReplayError::Header { segment: 7 }, "log segment 7 has a corrupt header"),
        (
            ReplayError::Record { segment: 7, offset: 64 },
            "log segment 7 has a corrupt record at byte 64",
        ),
        (ReplayError::Missing { segment: 7 }, "log segment 7 is missing"),
        (ReplayError::Gap { index: Index(7) }, "log entry 7 is missing"),
    ] {
        assert_eq!(corruption.to_string(), message);
    }
}

#[test]
fn outdated_segments_from_the_first_pass_of_a_copy_are_skipped() {
    let mut skipped = 0;
    for run in runs() {
        for (step, (disk, _)) in run.before.iter().enumerate() {
            for (first_pass, _) in &run.before[..step] {
                let mut copy = disk.clone();
                copy.segments = first_pass.segments.clone();
                copy.segments.extend(disk.segments.clone());
                assert_eq!(copy.recover(), disk.recover());
                let used = copy.replay().expect("the log is intact").tail.segments.len();
                skipped += copy.segments.len() - used;
            }
        }
    }
    assert!(skipped > 0, "no run retires a segment");
}

#[test]
fn missing_segment_is_detected() {
    let mut gaps = 0;
    for run in runs() {
        for (disk, _) in &run.before {
            let numbers: Vec<u64> = disk.segments.keys().copied().collect();
            let Some((last, others)) = numbers.split_last() else { continue };
            for number in others.iter().skip(1) {
                let mut corrupted = disk.clone();
                corrupted.segments.remove(number);
                assert_eq!(corrupted.replay(), Err(ReplayError::Missing { segment: *number }));
            }
            // Losing the oldest segment must be either harmless or detected.
            let mut corrupted = disk.clone();
            corrupted.segments.pop_first();
            let is_complete = others.is_empty() || corrupted.recover() == disk.recover();
            assert!(is_complete || corrupted.replay().is_err(), "{:?}", corrupted.replay());
            // With only the last segment left, the entries before it are a gap.
            let mut corrupted = disk.clone();
            corrupted.segments.retain(|number, _| number == last);
            gaps += usize::from(matches!(corrupted.replay(), Err(ReplayError::Gap { .. })));
        }
    }
    assert!(gaps > 0, "no run spreads its entries over several segments");
}

#[test]
fn torn_tail_is_distinguished_from_a_clean_end() {
    // A partial record is recognizable once its position field has been written.
    const POSITION_END: usize = 16;
    for run in runs() {
        for (step, write) in run.ops.iter().enumerate() {
            let disk = &run.before[step].0;
            assert!(!disk.replay().expect("the log is intact").tail.torn);
            let mut opened = disk.clone();
            let opens: Vec<Op> =
                write.iter().filter(|op| opens(std::slice::from_ref(op))).cloned().collect();
            execute_unsynced(&mut opened, &opens);
            assert!(
                !opened.replay().expect("the log is intact").tail.torn,
                "an empty segment is not a torn write"
            );
            let (number, start, bytes) = record(write);
            for length in POSITION_END..bytes.len() {
                let mut torn = opened.clone();
                let segment = torn.segments.get_mut(&number).expect("it was opened");
                segment[start..start + length].copy_from_slice(&bytes[..length]);
                let is_complete = segment[start..].starts_with(without_padding(bytes));
                let tail = torn.replay().expect("a torn write is not corruption").tail;
                assert_eq!(tail.torn, !is_complete, "write {step} up to byte {length}");
            }
        }
    }
}

#[test]
fn stale_records_in_a_recycled_segment_are_ignored() {
    let mut stale = 0;
    for run in runs() {
        for (step, (disk, _)) in run.before.iter().enumerate() {
            let tail = disk.replay().expect("the log is intact").tail;
            let Some(bytes) = disk.segments.values().next_back() else { continue };
            if bytes[tail.offset as usize..].iter().any(|byte| *byte != 0) {
                stale += 1;
                run.assert_recovers(step, disk);
                assert!(!tail.torn, "stale records are not a torn write");
            }
        }
    }
    assert!(stale > 0, "no run recycles a segment");
}

#[test]
fn any_bytes_can_be_replayed_without_a_panic() {
    let run = run(512);
    let (disk, _) = run.before.last().expect("the run ends");
    let segments: Vec<(u64, &[u8])> =
        disk.segments.iter().map(|(number, bytes)| (*number, bytes.as_slice())).collect();
    for (step, (number, bytes)) in segments.iter().enumerate() {
        for length in 0..bytes.len() {
            let mut cut = segments.clone();
            cut[step] = (*number, &bytes[..length]);
            let _ = replay(SALT, &cut);
        }
    }
    for first in 0..=u8::MAX {
        let noise: Vec<u8> = (0..=u8::MAX).map(|byte| byte.wrapping_mul(37) ^ first).collect();
        let _ = replay(SALT, &[(1, &noise), (2, &noise)]);
    }
}

impl Run {
    /// Asserts that `disk` recovers to the state that was durable before write `step`.
    pub(crate) fn assert_recovers(&self, step: usize, disk: &Disk) {
        let (durable, expected) = (disk.recover(), Ok(&self.durable[step]));
        let segments = self.segment_bytes;
        assert!(
            durable.as_ref() == expected,
            "segments of {segments}, before write {step}:\n{durable:?}\nand not\n{expected:?}"
        );
    }

    /// The disk before write `step` with a sync marker appended, and the marker's operations.
    fn with_sync_marker(&self, step: usize) -> (Disk, Vec<Op>) {
        let (mut disk, mut wal) = self.before[step].clone();
        let marker =
            wal.append_sync_marker(Index(0)).expect("the log is durable and has no marker");
        disk.execute(marker.clone());
        (disk, marker)
    }

    /// Restarts the node and erases a torn tail, as a driver does.
    fn repair(&self, disk: &mut Disk) -> Wal {
        let tail = disk.replay().expect("a torn write is not corruption").tail;
        if tail.torn {
            let last = tail.segments.last().map_or(0, |(number, _)| *number);
            disk.segments.retain(|number, _| *number <= last);
            if let Some(segment) = disk.segments.get_mut(&last) {
                segment[tail.offset as usize..].fill(0);
            }
        }
        disk.wal(NODE, INCARNATION, self.segment_bytes).expect("a torn write is not corruption")
    }
}

/// Whether `ops` open a segment.
fn opens(ops: &[Op]) -> bool {
    ops.iter().any(|op| matches!(op, Op::OpenSegment { .. }))
}

/// The record among a write's operations: its segment, offset and bytes.
pub(crate) fn record(ops: &[Op]) -> (u64, usize, &[u8]) {
    let record = ops.iter().find_map(|op| match op {
        Op::Write { number, offset, bytes } => Some((*number, *offset as usize, bytes.as_slice())),
        Op::StoreSnapshot(_)
        | Op::Receive { .. }
        | Op::StoreReceived(_)
        | Op::OpenSegment { .. }
        | Op::Retire { .. } => None,
    });
    record.expect("every write has a record")
}

/// A record without its alignment padding.
fn without_padding(record: &[u8]) -> &[u8] {
    let length = u32::from_le_bytes(record[..4].try_into().expect("four bytes"));
    &record[..RECORD_HEADER + length as usize]
}

/// The operations of a write, with only the first `length` bytes of its record.
fn cut_record(ops: &[Op], length: usize) -> Vec<Op> {
    let mut ops = ops.to_vec();
    for op in &mut ops {
        if let Op::Write { bytes, .. } = op {
            bytes.truncate(length);
        }
    }
    ops
}

/// Executes the operations that a driver may run before the fsync. New segment files appear in
/// order, and writes to a file that the crash lost are lost too.
fn execute_unsynced(disk: &mut Disk, ops: &[Op]) {
    for op in ops {
        let newest = disk.segments.keys().next_back().copied();
        match op {
            Op::Retire { .. } => {}
            Op::OpenSegment { number, .. } if newest.unwrap_or_default() + 1 != *number => {}
            Op::Write { number, .. } if !disk.segments.contains_key(number) => {}
            op => disk.execute(vec![op.clone()]),
        }
    }
}
