//! WAL replay never panics on any input, and a corrupted log never recovers to a state that was not
//! written.

use crate::cluster::{DurableState, apply};
use crate::disk::{CLUSTER, Disk, SALT};
use crate::edit::{edit, rest};
use crate::samples;
use crate::tape::Tape;
use raft_kv_consensus::{Entry, HardState, Payload, SnapshotMeta};
use raft_kv_log::wal::{
    DiskWrite, Op, Owner, SEGMENT_HEADER_BYTES, SegmentHeader, Snapshot, Wal, replay,
};
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::Store;

const NODE: NodeId = NodeId(1);
const INCARNATION: Incarnation = Incarnation(0xa1);
const OWNER: Owner = Owner { cluster: CLUSTER, node: NODE, incarnation: INCARNATION };

/// Small, so that even a short log fills several segments.
const SEGMENT_BYTES: u64 = 512;

/// The size of a record header.
const RECORD_HEADER_BYTES: usize = 32;

/// Replays arbitrary segments, records with mutated bodies, or a valid log after corruption.
pub(crate) fn check(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    match tape.below(8) {
        0 => {
            let (first, gap) = (tape.below(3) as u64, 1 + tape.below(2) as u64);
            let bytes = rest(&mut tape);
            let (one, other) = bytes.split_at(bytes.len() / 2);
            read(&[(first, one), (first + gap, other)]);
        }
        1 | 2 => mutated_bodies(&mut tape),
        _ => corrupted_log(&mut tape),
    }
}

/// Checks that any log that replays can also be appended to.
fn read(segments: &[(u64, &[u8])]) {
    let Ok(replayed) = replay(SALT, segments) else { return };
    let tail = &replayed.tail;
    assert!(tail.offset <= tail.length, "{tail:?}");
    let mut wal = Wal::resume(OWNER, SALT, SEGMENT_BYTES, &replayed);
    let write = DiskWrite { first: Index(1), entries: samples::entries(), ..DiskWrite::default() };
    let _ = wal.append(&write);
}

/// Replays records with mutated bodies but valid checksums and positions.
fn mutated_bodies(tape: &mut Tape) {
    let header = SegmentHeader { owner: OWNER, number: 1, position: 0, prev_crc: 0 };
    let (mut segment, mut link) = (header.encode(), 0);
    let mut wal = Disk::default().wal(NODE, INCARNATION, 1 << 20).expect("an empty disk is valid");
    for write in writes(tape) {
        for op in wal.append(&write) {
            let Op::Write { bytes, .. } = op else { continue };
            let length = u32::from_le_bytes(bytes[..4].try_into().expect("four bytes"));
            let mut body = bytes[RECORD_HEADER_BYTES..][..length as usize].to_vec();
            for _ in 0..tape.below(4) {
                edit(&mut body, tape);
            }
            link = append_record(&mut segment, &body, link);
        }
    }
    segment.resize(segment.len() + 64, 0);
    read(&[(1, &segment)]);
}

/// Appends a record with this body to segment 1, and returns its checksum.
fn append_record(segment: &mut Vec<u8>, body: &[u8], link: u32) -> u32 {
    let position = segment.len() as u64 - SEGMENT_HEADER_BYTES;
    let mut record = vec![0; RECORD_HEADER_BYTES];
    record[0..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
    record[8..16].copy_from_slice(&position.to_le_bytes());
    record[16..24].copy_from_slice(&position.to_le_bytes());
    record[24..28].copy_from_slice(&link.to_le_bytes());
    record[28] = 2;
    record.extend_from_slice(body);
    let mut crc = crc32fast::Hasher::new_with_initial(SALT);
    crc.update(&[&record[..4], &record[8..]].concat());
    let crc = crc.finalize();
    record[4..8].copy_from_slice(&crc.to_le_bytes());
    record.resize(record.len().next_multiple_of(8), 0);
    segment.extend_from_slice(&record);
    crc
}

/// Writes a log that ends in a sync marker, corrupts it up to three times, and recovers it.
fn corrupted_log(tape: &mut Tape) {
    let mut disk = Disk::default();
    let mut wal = disk.wal(NODE, INCARNATION, SEGMENT_BYTES).expect("an empty disk is valid");
    let (mut states, mut history) = (vec![DurableState::default()], Vec::new());
    for write in writes(tape) {
        disk.execute(wal.append(&write));
        wal.on_synced();
        let mut state = states.last().expect("not empty").clone();
        apply(&mut state, &write);
        states.push(state);
        history.push(disk.clone());
    }
    let mark = wal.append_sync_marker(Index(0)).unwrap_or_default();
    disk.execute(mark.clone());
    let original = disk.clone();
    for _ in 0..1 + tape.below(3) {
        corrupt(&mut disk, &history, tape);
    }
    let Ok((durable, snapshot)) = disk.recover() else { return };
    let durable = DurableState::new(durable, snapshot);
    let newest = states.last().expect("not empty");
    assert!(states.contains(&durable), "recovered a state that was never written: {durable:?}");
    assert!(
        durable == *newest || !is_marker_intact(&disk, &original, &mark),
        "silent data loss: {durable:?}"
    );
}

/// Whether the sync marker and its segment's header are intact.
fn is_marker_intact(disk: &Disk, original: &Disk, mark: &[Op]) -> bool {
    mark.iter().all(|op| {
        let Op::Write { number, offset, bytes } = op else { return true };
        let (start, end) = (*offset as usize, *offset as usize + bytes.len());
        let parts = |disk: &Disk| {
            let segment = disk.segments.get(number)?;
            Some((
                segment.get(..SEGMENT_HEADER_BYTES as usize)?.to_vec(),
                segment.get(start..end)?.to_vec(),
            ))
        };
        parts(disk) == parts(original)
    })
}

/// Injects one disk fault: a truncation, a zeroed, misdirected or stale block, or a bit flip.
fn corrupt(disk: &mut Disk, history: &[Disk], tape: &mut Tape) {
    let files: Vec<Vec<u8>> =
        disk.segments.values().chain(disk.snapshots.values()).cloned().collect();
    let other = tape.pick(&files).clone();
    let before = history.get(tape.below(history.len())).cloned().unwrap_or_default();
    let number = tape.below(files.len());
    let (key, bytes) = match number.checked_sub(disk.segments.len()) {
        None => {
            let (key, bytes) = disk.segments.iter_mut().nth(number).expect("in range");
            (Some(*key), bytes)
        }
        Some(number) => (None, disk.snapshots.values_mut().nth(number).expect("in range")),
    };
    // Pick an aligned block.
    let size = 64 << tape.below(4);
    let start = tape.below(bytes.len().div_ceil(size)) * size;
    let block = start..bytes.len().min(start + size);
    match tape.below(6) {
        0 => bytes.truncate(tape.below(bytes.len() + 1)),
        1 => bytes[block].fill(0),
        2 => copy(bytes, block.start, other.get(block).unwrap_or_default()),
        3 => {
            let from = tape.below(other.len().div_ceil(size)) * size;
            copy(bytes, block.start, &other[from..other.len().min(from + size)]);
        }
        4 => {
            let before = key.and_then(|key| before.segments.get(&key)?.get(block.clone()));
            copy(bytes, block.start, before.unwrap_or_default());
        }
        _ => {
            if let Some(byte) = tape.below(bytes.len()).checked_rem(bytes.len()) {
                bytes[byte] ^= 1 << tape.below(8);
            }
        }
    }
}

/// Copies as much of `block` as fits into `bytes` at offset `at`.
fn copy(bytes: &mut [u8], at: usize, block: &[u8]) {
    let length = block.len().min(bytes.len().saturating_sub(at));
    bytes[at..at + length].copy_from_slice(&block[..length]);
}

/// Generates a valid sequence of writes: terms, votes, entries, conflicts and snapshots.
fn writes(tape: &mut Tape) -> Vec<DiskWrite> {
    let (mut log, mut writes) = (DurableState::default(), Vec::new());
    for _ in 0..1 + tape.below(12) {
        let base = log.snapshot.as_ref().map_or(0, |snapshot| snapshot.meta.last.index.0);
        let last = base + log.entries.len() as u64;
        let mut write = DiskWrite::default();
        let kind = tape.below(8);
        if kind < 2 {
            let vote = Some(NodeId(tape.below(4) as u64)).filter(|vote| vote.0 > 0);
            write.hard_state = Some(HardState { term: log.hard_state.term.next(), vote });
        }
        if kind > 0 && kind < 6 {
            let count = 1 + tape.below(3);
            write.first = Index(last + 1 - tape.below(log.entries.len() + 1).min(2) as u64);
            write.entries = (0..count).map(|_| entry(&log, tape.below(40))).collect();
        }
        if kind >= 6 {
            let index = base + 1 + tape.below(log.entries.len() + 4) as u64;
            if index > last {
                write = DiskWrite::installing(&snapshot(&log, index));
            } else {
                write.snapshot = Some(Box::new(snapshot(&log, index)));
            }
        }
        apply(&mut log, &write);
        writes.push(write);
    }
    writes
}

fn entry(log: &DurableState, bytes: usize) -> Entry {
    let payload =
        if bytes == 0 { Payload::Noop } else { Payload::Command(vec![b'c'; bytes].into()) };
    Entry { term: log.hard_state.term, time: ClusterTime(bytes as u64), payload }
}

fn snapshot(log: &DurableState, index: u64) -> Snapshot {
    let last = EntryId { term: log.hard_state.term, index: Index(index) };
    Snapshot { meta: SnapshotMeta { last, ..samples::meta() }, store: Store::default() }
}
