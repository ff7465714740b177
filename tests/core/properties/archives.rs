//! A segment of an archive is decoded in bounded memory. One that decodes also round-trips, and is
//! replayed up to any moment without a panic.

use super::commands;
use super::commands::{command, time};
use crate::edit::{edit, rest};
use crate::heap::peak_of;
use crate::samples;
use crate::tape::Tape;
use raft_kv_consensus::{Entry, Payload};
use raft_kv_log::archive::{Replay, decode_segment, encode_segment};
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{decode, encode};
use raft_kv_protocol::api::{Moment, Point, Segment};
use raft_kv_protocol::id::{Index, Revision, Term};
use raft_kv_protocol::time::UnixTime;

/// The memory that decoding one of these small segments may take.
const BYTES_MAX: usize = 2 << 20;

/// Replays raw bytes or a mutated segment on top of a backup.
pub(crate) fn check(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    let until = match tape.below(3) {
        0 => None,
        1 => Some(Moment::Revision(Revision(tape.below(32) as u64))),
        _ => Some(Moment::Time(UnixTime(*tape.pick(&[0, 1, u64::MAX])))),
    };
    let backup = Snapshot { meta: samples::meta(), store: commands::store(&mut tape) };
    let encoded = if tape.below(16) == 0 { rest(&mut tape) } else { mutated_segment(&mut tape) };

    let (segment, peak) = peak_of(|| decode_segment(&encoded));
    assert!(peak <= BYTES_MAX, "{} bytes took {peak} bytes of memory", encoded.len());
    let Some(segment) = segment else { return };
    assert_eq!(decode_segment(&encode_segment(&segment)).as_ref(), Some(&segment));

    let mut replay = Replay::new(backup, until);
    if segment.entries.iter().all(|entry| replay.apply(entry).is_ok()) {
        let restored = replay.finish();
        assert_eq!(decode(&encode(&restored.meta, &restored.store)), Ok(restored));
    }
}

fn mutated_segment(tape: &mut Tape) -> Vec<u8> {
    let mut entries = Vec::new();
    // The backup's commands have lower indexes, and so earlier times.
    for index in (100..100 + tape.below(12) as u64).map(Index) {
        let payload = Payload::Command(command(tape).encode());
        entries.push(Entry { term: Term(9), time: time(index), payload });
    }
    let mut encoded = encode_segment(&Segment { entries, end: Point::default() });
    (0..tape.below(4)).for_each(|_| edit(&mut encoded, tape));
    encoded
}
