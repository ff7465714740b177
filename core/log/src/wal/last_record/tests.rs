use super::*;
use crate::wal::{Owner, SegmentHeader, replay};
use raft_kv_consensus::{Entry, Payload, SnapshotMeta};
use raft_kv_protocol::id::{ClusterId, EntryId, Incarnation, Index, NodeId, Term};
use raft_kv_protocol::time::ClusterTime;
use std::ops::Range;

const SALT: u32 = 7;
const LENGTH: usize = 4 << 10;

/// A segment with two records.
struct Segment {
    number: u64,
    bytes: Vec<u8>,
    /// The second record, without its padding.
    last: Range<usize>,
}

impl Segment {
    /// Only segment 1 is known to be fresh. `filler_bytes` moves the record that has `value`.
    fn new(number: u64, filler_bytes: usize, value: &[u8]) -> Self {
        let owner = Owner { cluster: ClusterId(1), node: NodeId(1), incarnation: Incarnation(1) };
        let start = (number - 1) * LENGTH as u64;
        let mut bytes = SegmentHeader { owner, number, position: start, prev_crc: 0 }.encode();
        let (mut position, mut prev_crc, mut last) = (start, 0, 0..0);
        for (first, value) in [(2, &vec![1; filler_bytes][..]), (3, value)] {
            let payload = Payload::Command(value.to_vec().into());
            let meta = SnapshotMeta { last: EntryId::new(1, 1), ..SnapshotMeta::default() };
            let body = Body {
                snapshot: (first == 2).then_some(meta),
                first: Index(first),
                entries: vec![Entry { term: Term(1), time: ClusterTime(0), payload }].into(),
                commit: Index(first - 1),
                ..Body::default()
            };
            let (record, crc) = record::encode(&body, SALT, position, position, prev_crc);
            last = bytes.len()..bytes.len() + HEADER_BYTES + u32_at(&record, 0) as usize;
            (position, prev_crc) = (position + record.len() as u64, crc);
            bytes.extend(record);
        }
        bytes.resize(LENGTH, 0);
        Self { number, bytes, last }
    }

    fn tail_after(&self, change: impl FnOnce(&mut [u8])) -> Tail {
        let mut bytes = self.bytes.clone();
        change(&mut bytes);
        replay(SALT, &[(self.number, &bytes)]).unwrap().tail
    }

    fn assert_detected(&self, range: Range<usize>, masks: &[u8]) {
        for (at, mask) in range.flat_map(|at| masks.iter().map(move |mask| (at, mask))) {
            let tail = self.tail_after(|bytes| bytes[at] ^= mask);
            assert!(tail.is_last_record_corrupt && tail.torn, "byte {at} ^ {mask:#x}");
            assert_eq!(tail.offset as usize, self.last.start);
        }
    }

    /// Tries every subset of the last write's sectors over `previous`.
    fn assert_never_corrupt_if_torn(&self, previous: &[u8]) {
        let sectors = self.last.start / SECTOR_BYTES..self.last.end.div_ceil(SECTOR_BYTES);
        for lost in 0..1 << sectors.len() {
            let tail = self.tail_after(|bytes| {
                for (_, sector) in sectors.clone().enumerate().filter(|(i, _)| lost >> i & 1 == 1) {
                    let start = (sector * SECTOR_BYTES).max(self.last.start);
                    let range = start..(sector + 1) * SECTOR_BYTES;
                    bytes[range.clone()].copy_from_slice(&previous[range]);
                }
            });
            assert!(!tail.is_last_record_corrupt, "{:?} without sectors {lost:b}", self.last);
        }
    }
}

fn text(length: usize) -> Vec<u8> {
    (1..=251).cycle().take(length).collect()
}

const BITS: [u8; 8] = [1, 2, 4, 8, 16, 32, 64, 128];

#[test]
fn torn_record_is_never_corrupt() {
    let mut sparse = vec![0; 1_500];
    sparse[800] = 1;
    for value in [text(0), text(100), text(1_500), sparse] {
        for filler_bytes in (0..SECTOR_BYTES).step_by(8) {
            Segment::new(1, filler_bytes, &value).assert_never_corrupt_if_torn(&[0; LENGTH]);
            let recycled = Segment::new(9, filler_bytes, &value);
            // The stale record may be at the same offset, and differ in a single bit.
            let mut similar = value.clone();
            similar.iter_mut().skip(800).take(1).for_each(|byte| *byte ^= 2);
            let stale = Segment::new(5, filler_bytes, &similar).bytes;
            for previous in [stale, text(LENGTH), vec![0; LENGTH]] {
                recycled.assert_never_corrupt_if_torn(&previous);
            }
        }
    }
}

#[test]
fn write_that_stops_inside_a_sector_of_zeros_is_not_corrupt() {
    let segment = Segment::new(1, 0, &text(700));
    for cut in segment.last.clone() {
        assert!(!segment.tail_after(|bytes| bytes[cut..].fill(0)).is_last_record_corrupt, "{cut}");
    }
}

/// A later torn write could otherwise seem to have all its sectors.
#[test]
fn remains_of_a_write_without_its_header_are_erased_from_a_fresh_segment() {
    let segment = Segment::new(1, 0, &text(700));
    let tail = segment.tail_after(|bytes| bytes[segment.last.start..SECTOR_BYTES].fill(0));
    assert!(tail.torn && !tail.is_last_record_corrupt);
    assert!(!segment.tail_after(|_| ()).torn);
}

#[test]
fn damage_to_a_record_within_one_sector_is_detected() {
    let segment = Segment::new(1, 0, &text(100));
    // A last byte that becomes 0 looks like a short write.
    let Range { start, end } = segment.last;
    segment.assert_detected(start..end - 1, &BITS);
    segment.assert_detected(start..end, &[0xff, 0x5a]);

    let recycled = Segment::new(9, 0, &text(100));
    recycled.assert_detected(recycled.last.start..recycled.last.end - TRAILER_BYTES, &BITS);
}

#[test]
fn write_that_stops_inside_a_recycled_sector_is_not_corrupt() {
    let segment = Segment::new(9, 0, &text(100));
    let mut similar = segment.bytes.clone();
    similar[segment.last.end - 1] ^= 1;
    for previous in [text(LENGTH), similar] {
        for cut in segment.last.clone() {
            let tail = segment.tail_after(|bytes| bytes[cut..].copy_from_slice(&previous[cut..]));
            assert!(!tail.is_last_record_corrupt, "{cut}");
        }
    }
}

#[test]
fn damage_to_any_sector_of_a_fresh_segment_is_detected() {
    let segment = Segment::new(1, 0, &text(1_500));
    segment.assert_detected(segment.last.clone(), &[0x10, 0xff]);
}

#[test]
fn flipped_bit_in_the_first_sector_of_a_recycled_segment_is_detected() {
    let segment = Segment::new(9, 0, &text(1_500));
    segment.assert_detected(segment.last.start..SECTOR_BYTES, &BITS);
}
