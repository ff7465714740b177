//! Tests of the snapshot format and its streaming encoder and decoder.

mod parts;

use crate::formats::flip_every_bit;
use crate::formats::golden;
use crate::formats::hex;
use crate::heap::peak_of;
use crate::samples::meta;
use parts::{Version, change_part, first_part, key_part, lease_part, session_part, snapshot_of};
use raft_kv_log::wal::Snapshot;
use raft_kv_log::wal::snapshot::{Decoder, Encoder, SnapshotError, decode, encode, length};
use raft_kv_protocol::api::{Caller, Command, Condition, Op, Put, Session, Settings, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{ClientId, Index, LeaseId, Revision, Sequence};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::Store;
use raft_kv_store::files::MemoryDirectory;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

/// The size of the magic number and version.
const HEADER_BYTES: usize = 8;

/// The size of a value that is longer than most chunks.
const LONG_VALUE_BYTES: usize = 1 << 20;

#[test]
fn snapshot_matches_the_golden_file() {
    golden("snapshot.golden", &[("snapshot".to_owned(), hex(&encode(&meta(), &store())))]);
}

#[test]
fn local_snapshot_and_its_files_match_the_golden_file() {
    let (mut store, mut files) = (Store::default(), MemoryDirectory::new());
    for (index, key) in (1..).zip(["a", "b"]) {
        let write = Write::set(key.into(), key.repeat(200).into(), Condition::Any);
        apply(&mut store, index, &Command::new(None, write));
    }
    store.write_files(&mut files, u64::MAX).unwrap();
    let mut encoder = Encoder::local(Snapshot { meta: meta(), store }, usize::MAX);
    let (local, _) = encoder.chunk(0).unwrap().unwrap();
    let named = [
        ("local snapshot", &local[..]),
        ("value file", &files[&1][..]),
        ("journal file", &files[&2][..]),
        ("base", &files[&3][..]),
    ];
    golden("values.golden", &named.map(|(name, bytes)| (name.to_owned(), hex(bytes))));
}

#[test]
fn snapshots_round_trip() {
    for store in [Store::default(), store(), large_store()] {
        let meta = meta();
        assert_eq!(decode(&encode(&meta, &store)), Ok(Snapshot { meta, store }));
    }
}

#[test]
fn encoding_does_not_depend_on_how_much_garbage_is_collected() {
    let mut other = store();
    while other.has_garbage(Revision(u64::MAX)) {
        other.collect_garbage(Revision(u64::MAX), 1);
        assert_eq!(encode(&meta(), &other), encode(&meta(), &store()));
    }
    assert!(
        other.footprint().data_bytes() < store().footprint().data_bytes(),
        "there was no garbage"
    );
}

/// The checksum pins what the other golden files have no sample of, such as the digest of a long
/// write, each cached error, and evicted sessions.
#[test]
fn random_states_round_trip_and_match_the_golden_checksum() {
    let write = Write::Configure(Settings { cluster_version: 1, sessions_max: 3 });
    let mut empty = Store::default();
    apply(&mut empty, 0, &Command::new(None, write));
    let mut checksum = crc32fast::Hasher::new();
    for seed in 0..200 {
        let mut rng = Pcg32::seed_from_u64(seed);
        let mut store = empty.clone();
        for index in 1..=u64::from(rng.next_u32() % 60) {
            let command = random_command(&mut rng, index);
            // A rejected write is as useful here as a successful one.
            let _ = store.apply(Index(index), ClusterTime(index * 1_000), &command);
            store.collect_garbage(Revision(seed), 1);
        }
        let bytes = encode(&meta(), &store);
        assert_eq!(bytes.len() as u64, length(&meta(), &store), "seed {seed}");
        assert_eq!(decode(&bytes), Ok(Snapshot { meta: meta(), store }), "seed {seed}");
        // Data that ends in its own CRC-32 always has the same CRC-32, so that is left out.
        checksum.update(&bytes[..bytes.len() - 4]);
    }
    let checksum = format!("{:08x}", checksum.finalize());
    golden("states.golden", &[("CRC-32 of the snapshots of random states".to_owned(), checksum)]);
}

#[test]
fn oversized_part_is_rejected_without_waiting_for_its_data() {
    let whole = encode(&meta(), &store());
    let announce = |length: u32| {
        Decoder::default().push(&[&whole[..HEADER_BYTES], &length.to_le_bytes()].concat())
    };
    assert_eq!(announce(129 << 20), Ok(()));
    assert_eq!(announce((129 << 20) + 1), Err(SnapshotError::Corrupt));
    assert_eq!(announce(u32::MAX), Err(SnapshotError::Corrupt));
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
                let chunk = encoder.chunk(bytes.len() as u64).unwrap();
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
fn chunk_within_a_large_value_copies_only_itself() {
    const LIMIT: usize = 4 << 10;
    let mut store = Store::default();
    let value: Vec<u8> = (0..25_000_u32).flat_map(u32::to_le_bytes).collect();
    apply(&mut store, 1, &Command::new(None, Write::set("k".into(), value.into(), Condition::Any)));
    let (whole, mut encoder) = (encode(&meta(), &store), encoder(&store, LIMIT));
    for offset in [0, 3, LIMIT, 90_000] {
        let (chunk, peak) = peak_of(|| encoder.chunk(offset as u64).unwrap());
        assert_eq!(chunk, Some((whole[offset..][..LIMIT].to_vec(), false)));
        assert!(peak < 4 * LIMIT, "{peak} bytes");
    }
}

#[test]
fn chunk_holds_a_bounded_number_of_small_keys() {
    // A call encodes 8 + 2 blocks of 512 parts, apart from the first part and the terminator.
    const PARTS_MAX: usize = 10 * 512 + 2;
    let mut store = Store::default();
    for index in 0..20_000_u32 {
        let (key, value) = (index.to_be_bytes().to_vec().into(), Bytes::new());
        let write = Write::set(key, value, Condition::Any);
        apply(&mut store, 1, &Command::new(None, write));
    }
    let whole = encode(&meta(), &store);
    let next_part = |start: &usize| {
        let length = u32::from_le_bytes(*whole[*start..].first_chunk()?) as usize;
        (length > 0).then_some(start + 4 + length)
    };
    let starts: Vec<usize> = std::iter::successors(Some(HEADER_BYTES), next_part).collect();
    let (mut encoder, mut bytes) = (encoder(&store, 512 << 10), 0);
    while bytes < whole.len() {
        // Keys whose versions are all in the history have no part, so some calls yield nothing.
        let ((chunk, _), _) = seek(&mut encoder, bytes as u64);
        assert!(!chunk.is_empty() && whole[bytes..].starts_with(&chunk));
        let parts =
            starts.iter().filter(|start| (bytes..bytes + chunk.len()).contains(start)).count();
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
    assert_eq!(error(&bytes), "unsupported snapshot version 9, expected 6");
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
    let put = |key: u8, revision| Version {
        key: vec![key],
        value: Some(vec![1]),
        revision,
        ..Version::default()
    };
    let delete = |key, revision| Version { value: None, ..put(key, revision) };
    // The store is at revision 9, and compacted to revision 5.
    let (start, a, b) = (first_part(9, 5, 0, 3), key_part(&put(1, 2)), key_part(&put(2, 3)));
    let (c, d) = (change_part(&put(3, 5), 0, None), change_part(&put(4, 6), 0, Some(&put(4, 4))));
    let lease = lease_part(7, 60, 0);
    let first = session_part(1, 4);
    let second = session_part(2, 5);
    let whole: &[&[u8]] = &[&start, &a, &b, &c, &d, &lease, &first, &second];
    assert!(decode(&snapshot_of(whole)).is_ok());
    let too_long: &[u8] = &[&a[..], &[0]].concat();
    let change = |new: Version, base: Option<Version>| change_part(&new, 0, base.as_ref());
    let wrong: [(&str, &[&[u8]]); 25] = [
        ("no parts", &[]),
        ("no start", &[&a, &b]),
        ("two starts", &[&start, &start]),
        ("revision 0", &[&first_part(0, 0, 0, 0)]),
        ("a compaction in the future", &[&first_part(4, 5, 0, 0)]),
        ("descending keys", &[&start, &b, &a]),
        ("a duplicate key", &[&start, &a, &a]),
        ("a deleted key", &[&start, &key_part(&delete(1, 2))]),
        ("a key within the history", &[&start, &key_part(&put(1, 5))]),
        ("a key after a change", &[&start, &c, &a]),
        ("a key after a session", &[&start, &a, &first, &b]),
        ("descending changes", &[&start, &d, &c]),
        ("a compacted change", &[&start, &change(put(1, 4), None)]),
        ("a future change", &[&start, &change(put(1, 10), None)]),
        (
            "a change without a successor",
            &[&start, &change(Version { sub: u64::MAX, ..put(1, 6) }, None)],
        ),
        ("a base of another key", &[&start, &change(put(1, 6), Some(put(2, 2)))]),
        ("a base that is compacted", &[&start, &change(put(1, 5), Some(put(1, 2)))]),
        ("a second base", &[&start, &a, &change(put(1, 6), Some(put(1, 2)))]),
        ("a delete with a lease", &[&start, &change(Version { lease: 7, ..delete(1, 6) }, None)]),
        ("a duplicate lease", &[&start, &lease, &lease]),
        ("lease 0", &[&start, &lease_part(0, 60, 0)]),
        ("descending sessions", &[&start, &second, &first]),
        ("a duplicate session", &[&start, &first, &first]),
        ("an evicted session", &[&start, &session_part(1, 3)]),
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
        let crc = crc32fast::hash(&bytes[..body]);
        bytes[body..].copy_from_slice(&crc.to_le_bytes());
        let (result, peak) = peak_of(|| decode(&bytes));
        assert!(peak <= 16_384, "{peak} bytes in memory for {}", bytes.len());
        read += u32::from(result.is_ok());
    }
    assert!(read > 100, "only {read} got as far as the checksum");
}

#[test]
fn a_lease_is_stored_with_its_owner() {
    let mut store = Store::default();
    let ann = Caller::User { name: "ann".into(), password_revision: None };
    apply(&mut store, 2, &Command::of(ann, None, Write::Grant { id: Some(LeaseId(7)), ttl: 2 }));
    let bytes = encode(&meta(), &store);
    assert!(bytes[..bytes.len() - 8].ends_with(b"\x09\x07\x02\x82\x89z\x03ann"), "{bytes:x?}");
}

/// Every kind of part, a session with a cached error, and compacted history that is not freed yet.
fn store() -> Store {
    let set = |key: &'static str, value: &'static str, condition| {
        Write::set(key.into(), value.into(), condition)
    };
    let put = Put { lease: Some(LeaseId(7)), ..Put::new("name".into(), "Bob".into()) };
    let commands = [
        (set("name", "Alice", Condition::Absent), Some(1)),
        (set("city", "Oslo", Condition::Any), None),
        (Write::Revoke { id: LeaseId(7) }, Some(2)),
        (set("z", "1", Condition::Any), None),
        (Write::delete("z".into(), Condition::Any), None),
        (Write::Grant { id: Some(LeaseId(7)), ttl: 60 }, None),
        (Write::Txn(Op::Put(put).into()), None),
        (Write::Compact { revision: Revision(5) }, None),
    ];
    let mut store = Store::default();
    for (index, (write, client)) in (1..).zip(commands) {
        let session = client.map(|client| Session {
            client: ClientId(client),
            opened: Index(0),
            sequence: Sequence(1),
        });
        let (_, result) =
            store.apply(Index(index), ClusterTime(index), &Command::new(session, write));
        assert_eq!(result.is_err(), index == 3);
    }
    store
}

/// A command on one of a few keys, leases and sessions. Keys and values may be long or short.
fn random_command(rng: &mut Pcg32, index: u64) -> Command {
    let mut below = |bound: u32| u64::from(rng.next_u32() % bound);
    let key = vec![b'a' + below(3) as u8; [1, 2, 130][below(3) as usize]].into();
    let (value, id) = (vec![7; below(200) as usize].into(), LeaseId(1 + below(2)));
    let condition = match below(4) {
        0 => Condition::Absent,
        1 => Condition::Revision(Revision(below(30))),
        _ => Condition::Any,
    };
    let write = match below(12) {
        0 | 1 => Write::delete(key, condition),
        2 => Write::Compact { revision: Revision(below(30)) },
        3 => Write::Grant { id: Some(id), ttl: 2 + below(200) },
        4 => Write::Revoke { id },
        5..=7 => Write::Txn(Op::Put(Put { lease: Some(id), ..Put::new(key, value) }).into()),
        _ => Write::set(key, value, condition),
    };
    let session = Session {
        client: ClientId(below(6) << below(60)),
        opened: Index(index - 1),
        sequence: Sequence(below(4)),
    };
    Command::new((below(2) == 0).then_some(session), write)
}

fn apply(store: &mut Store, index: u64, command: &Command) {
    store.apply(Index(index), ClusterTime(index), command).1.expect("the write is unconditional");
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
        let write = Write::set(
            format!("key-{:08}", rng.next_u32()).into(),
            vec![rng.next_u32() as u8; value_bytes].into(),
            Condition::Any,
        );
        let command = Command::new((index % 3 == 0).then_some(session), write);
        apply(&mut store, index, &command);
    }
    let write = Write::Compact { revision: Revision(6_000) };
    apply(&mut store, 12_001, &Command::new(None, write));
    store
}

fn encoder(store: &Store, limit: usize) -> Encoder {
    Encoder::new(Snapshot { meta: meta(), store: store.clone() }, limit)
}

/// Calls the encoder until it reaches `offset`. Returns the chunk and the number of calls.
fn seek(encoder: &mut Encoder, offset: u64) -> ((Vec<u8>, bool), usize) {
    let results = std::iter::repeat_with(|| encoder.chunk(offset).unwrap());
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
