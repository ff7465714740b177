//! Tests of the snapshot format and its streaming encoder and decoder.

mod model;

use crate::heap::peak_of;
use crate::samples::meta;
use crate::{flip_every_bit, golden, hex};
use model::{Model, crc32, key_part, random_command, session_part, snapshot_of, start_part};
use raft_core::bytes::Bytes;
use raft_core::config::Limits;
use raft_core::id::{ClientId, Index, Sequence};
use raft_core::kv::command::{Command, Condition, Session, Write, Written};
use raft_core::kv::store::Store;
use raft_core::wal::Snapshot;
use raft_core::wal::snapshot::{Decoder, Encoder, SnapshotError, decode, encode};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

/// The size of the magic number and version.
const HEADER_BYTES: usize = 8;

/// The maximum value size.
const LONG_VALUE_BYTES: usize = 1 << 20;

#[test]
fn snapshot_matches_the_golden_file() {
    golden("snapshot.golden", &[("snapshot".to_owned(), hex(&encode(&meta(), &store())))]);
}

#[test]
fn snapshots_round_trip() {
    for store in [Store::default(), store(), large_store()] {
        let meta = meta();
        assert_eq!(decode(&encode(&meta, &store)), Ok(Snapshot { meta, store }));
    }
}

#[test]
fn encoding_depends_only_on_the_state_and_not_its_history() {
    let mut other = store();
    let set = |key: &'static str| Write::Set {
        key: key.into(),
        value: "1".into(),
        condition: Condition::Any,
    };
    let delete = Write::Delete { key: "z".into(), condition: Condition::Any };
    for write in [set("z"), delete] {
        let command = Command { session: None, write };
        other.apply(Index(899), &command, &Limits::default()).expect("the write is unconditional");
    }
    assert_eq!(encode(&meta(), &other), encode(&meta(), &store()));
}

#[test]
fn random_states_encode_like_the_reference_model() {
    let limits = Limits { sessions_max: 3, ..Limits::default() };
    let mut evicted = false;
    for seed in 0..200 {
        let mut rng = Pcg32::seed_from_u64(seed);
        let (mut store, mut model) = (Store::default(), Model::default());
        for index in 1..=u64::from(rng.next_u32() % 60) {
            let command = random_command(&mut rng, index);
            let result = store.apply(Index(index), &command, &limits);
            assert_eq!(result, model.apply(index, &command, limits.sessions_max), "seed {seed}");
        }
        let bytes = encode(&meta(), &store);
        assert_eq!(bytes, model.encode(), "seed {seed}");
        assert_eq!(decode(&bytes), Ok(Snapshot { meta: meta(), store }), "seed {seed}");
        evicted |= model.evicted_up_to > 0;
    }
    assert!(evicted, "no session was ever evicted");
}

#[test]
fn oversized_part_is_rejected_without_waiting_for_its_data() {
    let whole = encode(&meta(), &store());
    let announce = |length: u32| {
        Decoder::default().push(&[&whole[..HEADER_BYTES], &length.to_le_bytes()].concat())
    };
    assert_eq!(announce(16 << 20), Ok(()));
    assert_eq!(announce((16 << 20) + 1), Err(SnapshotError::Corrupt));
    assert_eq!(announce(u32::MAX), Err(SnapshotError::Corrupt));
}

/// The driver needs the store back in order to free it in the background.
#[test]
fn encoder_returns_its_store() {
    let encoder = Encoder::new(Snapshot { meta: meta(), store: store() }, 64);
    assert_eq!(encoder.into_store(), store());
}

#[test]
fn chunks_of_any_size_concatenate_to_the_same_bytes() {
    for (store, sizes) in [
        (store(), (1..=300).collect::<Vec<_>>()),
        (large_store(), vec![1_000, (64 << 10) - 1, 64 << 10, (64 << 10) + 1, 512 << 10, 8 << 20]),
    ] {
        let whole = encode(&meta(), &store);
        for limit in sizes {
            let mut encoder = encoder(&store, limit);
            let (mut bytes, mut is_last) = (Vec::new(), false);
            while !is_last {
                let chunk = encoder.chunk(bytes.len() as u64);
                let (chunk, last) = chunk.expect("sequential chunks need no seek");
                assert!(!chunk.is_empty() && chunk.len() <= limit);
                bytes.extend_from_slice(&chunk);
                is_last = last;
            }
            assert!(bytes == whole, "chunks of {limit}");
        }
    }
}

#[test]
fn chunks_can_be_requested_in_any_order() {
    let store = large_store();
    let whole = encode(&meta(), &store);
    let mut rng = Pcg32::seed_from_u64(1);
    for limit in [5_000, 100_000, 512 << 10] {
        let mut encoder = encoder(&store, limit);
        for _ in 0..100 {
            let offset = rng.next_u32() as usize % (whole.len() + 100);
            let (chunk, is_last) = seek(&mut encoder, offset as u64).0;
            let rest = &whole[offset.min(whole.len())..];
            assert!(rest.starts_with(&chunk), "{limit} bytes at {offset} of {}", whole.len());
            assert!(chunk.len() <= limit && chunk.is_empty() == rest.is_empty());
            assert_eq!(is_last, chunk.len() == rest.len());
        }
    }
}

#[test]
fn chunks_past_the_end_are_empty() {
    let end = encode(&meta(), &store()).len() as u64;
    for limit in [30, 1 << 20] {
        let mut encoder = encoder(&store(), limit);
        for offset in [end, end + 1, u64::MAX] {
            assert_eq!(seek(&mut encoder, offset).0, (Vec::new(), true), "{offset} of {end}");
        }
    }
}

#[test]
fn new_encoder_seeks_to_a_distant_offset_in_bounded_steps() {
    const LIMIT: usize = 128 << 10;
    // One step encodes at most a chunk plus two blocks.
    const STEP_BYTES_MAX: usize = LIMIT + 2 * (65 << 10);
    let store = large_store();
    let whole = encode(&meta(), &store);
    let far = whole.len() * 4 / 5;
    let mut encoder = encoder(&store, LIMIT);
    let ((chunk, _), steps) = seek(&mut encoder, far as u64);
    assert!(whole[far..].starts_with(&chunk) && !chunk.is_empty());
    // One step is longer, because it includes the long value.
    assert!(steps > (far - LONG_VALUE_BYTES) / STEP_BYTES_MAX, "{steps} steps for {far} bytes");
    assert_eq!(seek(&mut encoder, far as u64).1, 1, "the checkpoints are cached");
}

#[test]
fn chunk_holds_a_bounded_number_of_small_keys() {
    // A call encodes 8 + 2 blocks of 512 parts. The 50 allows for the size of the start part.
    const PARTS_MAX: usize = 10 * 512 + 50;
    let mut store = Store::default();
    for index in 0..20_000_u32 {
        let (key, value) = (index.to_be_bytes().to_vec().into(), Bytes::new());
        let write = Write::Set { key, value, condition: Condition::Any };
        let command = Command { session: None, write };
        store.apply(Index(1), &command, &Limits::default()).expect("the write is unconditional");
    }
    let whole = encode(&meta(), &store);
    let (mut encoder, mut bytes) = (encoder(&store, 512 << 10), 0);
    while bytes < whole.len() {
        let (chunk, _) = encoder.chunk(bytes as u64).expect("sequential chunks need no seek");
        let parts = chunk.len() / (4 + key_part(&[0; 4], &[], 1, 1).len());
        assert!(parts <= PARTS_MAX, "{parts} keys in a chunk");
        bytes += chunk.len();
    }
}

#[test]
fn decoder_accepts_any_chunk_boundaries() {
    let (meta, small) = (meta(), store());
    let bytes = encode(&meta, &small);
    let small = Ok(Snapshot { meta: meta.clone(), store: small });
    for first in 0..bytes.len() {
        for second in first..bytes.len() {
            let chunks = [&bytes[..first], &bytes[first..second], &bytes[second..]];
            assert_eq!(read(chunks), small, "cut at {first} and {second}");
        }
    }
    assert_eq!(read(bytes.chunks(1)), small);
    let large = large_store();
    let bytes = encode(&meta, &large);
    for size in [7, 4_096, 100_000, 512 << 10] {
        let snapshot = read(bytes.chunks(size)).expect("the snapshot is valid");
        assert!(snapshot.store == large, "chunks of {size}");
    }
}

#[test]
fn every_bit_flip_is_detected() {
    flip_every_bit(&encode(&meta(), &store()), |offset, bytes| {
        assert!(decode(bytes).is_err(), "a flip in byte {offset} went undetected");
    });
}

#[test]
fn decode_errors_name_their_cause() {
    let error = |bytes: &[u8]| decode(bytes).expect_err("the input is invalid").to_string();
    let mut bytes = encode(&meta(), &store());
    bytes[7] = 9;
    assert_eq!(error(&bytes), "unsupported snapshot version 9, expected 2");
    bytes[0] = 0;
    assert_eq!(error(&bytes), "not a snapshot");
    assert_eq!(error(&[]), "not a snapshot");
    assert_eq!(error(&encode(&meta(), &store())[..100]), "corrupt snapshot");
}

#[test]
fn truncated_snapshots_and_trailing_bytes_are_rejected() {
    let mut bytes = encode(&meta(), &store());
    for length in 0..bytes.len() {
        assert!(decode(&bytes[..length]).is_err(), "{length} of {} bytes pass", bytes.len());
    }
    bytes.push(0);
    assert_eq!(decode(&bytes), Err(SnapshotError::Corrupt));
}

#[test]
fn invalid_part_sequences_are_rejected_despite_a_valid_checksum() {
    let (start, a, b) = (start_part(3), key_part(b"a", b"1", 1, 1), key_part(b"b", b"2", 2, 2));
    let written = Ok(Written { revision: Index(4), existed: false });
    let (first, second) = (session_part(1, 4, 1, &written), session_part(2, 5, 1, &written));
    let whole: &[&[u8]] = &[&start, &a, &b, &first, &second];
    assert!(decode(&snapshot_of(whole)).is_ok());
    let too_long: &[u8] = &[&a[..], &[0]].concat();
    let wrong: [(&str, &[&[u8]]); 10] = [
        ("no parts", &[]),
        ("no start", &[&a, &b]),
        ("two starts", &[&start, &start]),
        ("descending keys", &[&start, &b, &a]),
        ("a duplicate key", &[&start, &a, &a]),
        ("a key after a session", &[&start, &a, &first, &b]),
        ("descending sessions", &[&start, &second, &first]),
        ("a duplicate session", &[&start, &first, &first]),
        ("an evicted session", &[&start, &session_part(1, 3, 1, &written)]),
        ("a part with trailing bytes", &[&start, too_long]),
    ];
    for (what, parts) in wrong {
        assert_eq!(decode(&snapshot_of(parts)), Err(SnapshotError::Corrupt), "{what}");
    }
}

#[test]
fn random_mutations_are_decoded_in_bounded_memory() {
    let sample = encode(&meta(), &store());
    let (mut rng, mut read) = (Pcg32::seed_from_u64(2), 0);
    for _ in 0..20_000 {
        let mut bytes = sample.clone();
        for _ in 0..=rng.next_u32() % 4 {
            let offset = rng.next_u32() as usize % bytes.len();
            bytes[offset] = [0, 1, 0x7f, 0xff, rng.next_u32() as u8][rng.next_u32() as usize % 5];
        }
        // Fix the checksum, so that only the structural checks can reject the input.
        let body = bytes.len() - 4;
        let crc = crc32(&bytes[..body]);
        bytes[body..].copy_from_slice(&crc.to_le_bytes());
        let (result, peak) = peak_of(|| decode(&bytes));
        assert!(peak <= 16_384, "{peak} bytes in memory for {}", bytes.len());
        read += u32::from(result.is_ok());
    }
    assert!(read > 100, "only {read} got as far as the checksum");
}

/// Two keys and two sessions, one of which has a cached error.
fn store() -> Store {
    let mut store = Store::default();
    let commands = [("name", "Alice", Some(1)), ("city", "Oslo", None), ("name", "Bob", Some(2))];
    for (index, (key, value, client)) in (1..).zip(commands) {
        let session = client.map(|client| Session {
            client: ClientId(client),
            opened: Index(0),
            sequence: Sequence(1),
        });
        let condition = Condition::Absent;
        let write = Write::Set { key: key.into(), value: value.into(), condition };
        let command = Command { session, write };
        let failed = store.apply(Index(index), &command, &Limits::default()).is_err();
        assert_eq!(failed, index == 3);
    }
    store
}

/// A few MiB: many keys, many sessions, and one value longer than most chunks.
fn large_store() -> Store {
    let (mut store, mut rng) = (Store::default(), Pcg32::seed_from_u64(3));
    for index in 1..=12_000 {
        let value_bytes =
            if index == 4_000 { LONG_VALUE_BYTES } else { rng.next_u32() as usize % 400 };
        let session = Session {
            client: ClientId(rng.next_u64()),
            opened: Index(0),
            sequence: Sequence(index),
        };
        let write = Write::Set {
            key: format!("key-{:08}", rng.next_u32()).into(),
            value: vec![rng.next_u32() as u8; value_bytes].into(),
            condition: Condition::Any,
        };
        let command = Command { session: (index % 3 == 0).then_some(session), write };
        store
            .apply(Index(index), &command, &Limits::default())
            .expect("the write is unconditional");
    }
    store
}

fn encoder(store: &Store, limit: usize) -> Encoder {
    Encoder::new(Snapshot { meta: meta(), store: store.clone() }, limit)
}

/// Calls the encoder until it reaches `offset`. Returns the chunk and the number of calls.
fn seek(encoder: &mut Encoder, offset: u64) -> ((Vec<u8>, bool), usize) {
    let results = std::iter::repeat_with(|| encoder.chunk(offset));
    let mut results = (1..).zip(results).take(2_000);
    let found = results.find_map(|(calls, chunk)| chunk.map(|chunk| (chunk, calls)));
    found.expect("the encoder reaches the offset")
}

fn read<'a>(chunks: impl IntoIterator<Item = &'a [u8]>) -> Result<Snapshot, SnapshotError> {
    let mut decoder = Decoder::default();
    for chunk in chunks {
        decoder.push(chunk)?;
    }
    decoder.finish()
}
