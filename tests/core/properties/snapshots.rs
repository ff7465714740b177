//! Any input to the snapshot decoder is handled in bounded memory, and any snapshot that decodes
//! also round-trips. A mutation without a matching checksum is rejected.

use super::commands::store;
use crate::edit::{edit, rest};
use crate::heap::peak_of;
use crate::samples;
use crate::tape::Tape;
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{decode, encode};
use raft_kv_protocol::id::Revision;

/// The memory the decoder may use per input byte. A map entry is large in memory but can be encoded
/// in a few bytes.
const BYTES_PER_BYTE_MAX: usize = 200;

/// A fixed memory allowance.
const BYTES_MAX: usize = 1 << 20;

/// The size of the trailing checksum.
const CRC_BYTES: usize = 4;

/// Decodes raw bytes or a mutated snapshot, with or without a recomputed checksum.
pub(crate) fn check(bytes: &[u8]) {
    let mut tape = Tape::new(bytes);
    match tape.below(4) {
        0 => drop(read(&rest(&mut tape))),
        1 => drop(read(&with_checksum(rest(&mut tape)))),
        mode => {
            let meta = samples::meta();
            let store = store(&mut tape);
            let whole = encode(&meta, &store);
            let mut bytes = whole.clone();
            if mode == 2 {
                bytes.truncate(bytes.len() - CRC_BYTES);
            }
            for _ in 0..tape.below(6) {
                edit(&mut bytes, &mut tape);
            }
            if mode == 2 {
                read(&with_checksum(bytes));
            } else if let Some(read) = read(&bytes) {
                assert!(bytes == whole && read == Snapshot { meta, store }, "undetected mutation");
            }
        }
    }
}

fn read(bytes: &[u8]) -> Option<Snapshot> {
    let (snapshot, peak) = peak_of(|| decode(bytes).ok());
    let bound = BYTES_MAX + BYTES_PER_BYTE_MAX * bytes.len();
    assert!(peak <= bound, "{} bytes took {peak} bytes of memory", bytes.len());
    let snapshot = snapshot?;
    let again = decode(&encode(&snapshot.meta, &snapshot.store));
    assert_eq!(again.as_ref(), Ok(&snapshot));
    let mut collected = snapshot.store.clone();
    collected.collect_garbage(Revision(u64::MAX), usize::MAX);
    assert_eq!(collected, snapshot.store);
    Some(snapshot)
}

fn with_checksum(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend_from_slice(&crc32fast::hash(&bytes).to_le_bytes());
    bytes
}
