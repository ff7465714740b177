//! The store's value files together with the snapshots that list them.

use super::fixture::{Fixture, LIMITS, get, key, value};
use raft_kv_log::wal::snapshot::{self, Decoder, Receiver};
use raft_kv_protocol::api::{
    Command, Compare, Condition, KeyRange, Op, Put, Range, Read, Relation, SortBy, Target, Txn,
    Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::{Limits, ValueLimits};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::blocks::{NoSpace, Sink};
use raft_kv_store::files::{
    Directory, FileId, FileKind, MemoryDirectory, ScrubPosition, SharedFile,
};
use raft_kv_store::references::{NamedValue, lost_values};
use raft_kv_store::values::{CorruptFile, Value, ValueReader};
use raft_kv_store::{BYTES_PER_UNIT, ReadError, Store, WorkBudget};

/// What the cache counts for one [`value`]: its 200 bytes, and its slot.
const VALUE_MEMORY_BYTES: u64 = 296;

#[test]
fn handle_takes_no_more_memory_than_the_bytes_did() {
    assert_eq!(size_of::<Option<Value>>(), 32);
}

#[test]
fn flushed_values_leave_the_memory_and_change_neither_hash_nor_snapshot() {
    let cold = Fixture::cold(25);
    let mut warm = Fixture::cold(0);
    (0..25).for_each(|number| warm.set(number, number));
    assert_eq!((cold.store.values().cached_bytes(), cold.numbers()), (0, vec![1, 2, 3]));
    assert!(warm.store.values().dirty_bytes() > 25 * 200);
    assert_eq!(cold.store.state_hash(0), warm.store.state_hash(0));
    let whole = |fixture: &Fixture| snapshot::encode(&fixture.meta(), &fixture.store);
    assert_eq!(whole(&cold), whole(&warm));
    assert!(cold.local_snapshot().len() < whole(&cold).len() / 4);
}

#[test]
fn length_of_a_whole_snapshot_is_known_without_its_values() {
    let mut fixture = Fixture::cold(25);
    fixture.compact();
    fixture.set(3, 4);
    fixture.delete(5);
    fixture.flush();
    let whole = snapshot::encode(&fixture.meta(), &fixture.store);
    fixture.files.0.retain(|number, _| *number > 3);
    fixture.restart();
    assert_eq!(snapshot::length(&fixture.meta(), &fixture.store), whole.len() as u64);
}

#[test]
fn only_a_nodes_own_decoder_accepts_a_local_snapshot_or_a_handle() {
    let mut bytes = Fixture::cold(3).local_snapshot();
    assert_eq!(snapshot::decode(&bytes), Err(snapshot::SnapshotError::Version(8)));
    assert!(Decoder::verifying().push(&bytes).is_err());
    bytes[7] = 6;
    assert_eq!(Decoder::default().push(&bytes), Err(snapshot::SnapshotError::Corrupt));
}

#[test]
fn flush_writes_only_what_is_new_and_still_in_use() {
    let mut fixture = Fixture::cold(20);
    (100..105).for_each(|of| fixture.set(0, of));
    fixture.compact();
    fixture.flush();
    assert_eq!(
        (fixture.numbers(), fixture.store.values().files().value_bytes()),
        (vec![1, 2, 3], 21 * 200)
    );
}

/// Badger #767: the space of deleted values did not return.
#[test]
fn mostly_dead_files_are_rewritten_and_dead_ones_dropped() {
    let mut fixture = Fixture::cold(30);
    (0..10).chain(12..20).chain([25]).for_each(|number| fixture.delete(number));
    fixture.flush();
    assert_eq!(fixture.numbers(), [1, 2, 3], "the history still has the values");
    fixture.compact();
    fixture.flush();
    assert_eq!(
        (fixture.numbers(), fixture.store.values().files().value_bytes()),
        (vec![4, 3], 12 * 200)
    );
    fixture.restart();
    assert_eq!(
        [10, 12, 29].map(|at| get(&fixture.store, at).unwrap()),
        [Some(value(10)), None, Some(value(29))]
    );
}

#[test]
fn rewrite_is_bounded_and_gives_way_on_a_short_disk() {
    let mut fixture = Fixture::cold(200);
    (0..200).filter(|number| number % 10 > 1).for_each(|number| fixture.delete(number));
    fixture.compact();
    let mut short = fixture.store.clone();
    let free_bytes = short.checkpoint_bytes();
    short.write_files(&mut fixture.files, free_bytes).unwrap();
    assert_eq!(short.values().files().iter().count(), 20);
    assert!(!short.values().files().needs_flush(), "another flush would have no more room");
    fixture.flush();
    assert!(fixture.store.values().files().needs_flush());
    fixture.flush();
    assert_eq!((fixture.numbers().len(), fixture.store.values().files().needs_flush()), (4, false));
}

#[test]
fn small_files_are_merged_and_each_value_is_copied_only_a_few_times() {
    let mut fixture = Fixture::cold(0);
    fixture.store.values_mut().set_limits(ValueLimits { file_bytes: 1 << 20, ..LIMITS });
    for number in 0..300 {
        fixture.set(number, number);
        fixture.flush();
    }
    assert!(fixture.numbers().len() <= 30, "{:?}", fixture.numbers());
    let once_bytes = Fixture::cold(300).written_bytes(FileKind::Values);
    assert!(fixture.written_bytes(FileKind::Values) < 7 * once_bytes);
    assert!((0..300).all(|number| get(&fixture.store, number) == Ok(Some(value(number)))));
}

#[test]
fn files_are_rewritten_at_a_quarter_unless_most_of_all_files_is_dead() {
    let numbers_after_deleting = |count_of: fn(usize) -> usize| {
        let mut fixture = Fixture::cold(30);
        let is_deleted = |number: &usize| number % 10 < count_of(number / 10);
        (0..30).filter(is_deleted).for_each(|number| fixture.delete(number));
        fixture.compact();
        fixture.flush();
        fixture.numbers()
    };
    assert_eq!(numbers_after_deleting(|file| [7, 0, 0][file]), [1, 2, 3]);
    assert_eq!(numbers_after_deleting(|file| [8, 0, 0][file]), [4, 2, 3]);
    assert_eq!(numbers_after_deleting(|file| [7, 7, 2][file]), [4, 3]);
}

#[test]
fn rewrites_wait_until_they_gain_enough_to_pay_for_a_walk_over_the_keys() {
    let mut fixture = Fixture::cold(100);
    fixture.store.values_mut().set_limits(ValueLimits { collected_bytes_per_key: 25, ..LIMITS });
    for (first, has_file_1) in [(0, true), (50, false)] {
        (first..first + 8).for_each(|number| fixture.delete(number));
        fixture.compact();
        fixture.flush();
        assert_eq!(fixture.numbers().contains(&1), has_file_1);
    }
}

#[test]
fn value_that_does_not_compress_is_read_without_its_neighbours() {
    let mut fixture = Fixture::cold(0);
    fixture.store.values_mut().set_limits(ValueLimits::default());
    let noise = |number: usize| {
        let bytes =
            (0..4_096).map(|index| raft_kv_store::checksum::crc32(index, &key(number).repeat(9)));
        Bytes::from(Vec::from_iter(bytes.map(|word| (word.wrapping_mul(word) >> 16) as u8)))
    };
    (0..100)
        .for_each(|number| fixture.write(Write::set(key(number), noise(number), Condition::Any)));
    fixture.flush();
    for number in [0, 31, 32, 99] {
        let mut budget = WorkBudget::new(usize::MAX);
        let found = fixture.store.read_range(&Range::new(KeyRange::Key(key(number))), &mut budget);
        assert_eq!(found.unwrap().items[0].value, Some(noise(number)));
        assert_eq!(budget.cold_reads(), (1, 4_096 / BYTES_PER_UNIT));
    }
}

/// Titan #212: a reader lost its file to the collector.
#[test]
fn clone_reads_a_file_that_a_later_flush_has_dropped() {
    let mut fixture = Fixture::cold(5);
    let clone = fixture.store.clone();
    (0..5).for_each(|number| fixture.delete(number));
    fixture.compact();
    fixture.flush();
    fixture.files.0.clear();
    assert_eq!((fixture.numbers(), get(&clone, 3)), (Vec::new(), Ok(Some(value(3)))));
}

/// Badger #2143: the collector revived a key that was deleted while it ran.
#[test]
fn late_flush_and_late_read_revive_no_deleted_key() {
    let mut fixture = Fixture::cold(10);
    (1..10).for_each(|number| fixture.delete(number));
    fixture.compact();
    let mut clone = fixture.store.clone();
    let mut budget = WorkBudget::new(usize::MAX);
    clone.read_range(&Range::new(KeyRange::Key(key(0))), &mut budget).unwrap();
    fixture.delete(0);
    fixture.compact();
    clone.write_files(&mut fixture.files, u64::MAX).unwrap();
    fixture.store.adopt_files(clone.files());
    fixture.store.values_mut().insert_cached(Index(0), budget.take_loaded());
    assert_eq!((fixture.numbers(), get(&fixture.store, 0)), (vec![2], Ok(None)));
}

#[test]
fn files_and_values_from_before_a_load_are_ignored() {
    let old = Fixture::cold(5);
    let mut fixture = Fixture::cold(0);
    (0..5).for_each(|number| fixture.set(number, 100 + number));
    fixture.store =
        snapshot::decode(&snapshot::encode(&fixture.meta(), &fixture.store)).unwrap().store;
    fixture.store.adopt_files(old.store.files());
    assert_eq!(fixture.numbers(), [0; 0]);
    fixture.flush();
    fixture.store.values_mut().insert_cached(Index(0), vec![(0, value(0))]);
    assert_eq!(get(&fixture.store, 0), Ok(Some(value(100))));
}

#[test]
fn value_that_a_put_has_kept_outlives_its_first_version() {
    let mut fixture = Fixture::cold(0);
    fixture.set(0, 7);
    let keep = Put { value: None, ..Put::new(key(0), Bytes::new()) };
    fixture.write(Write::Txn(Op::Put(keep).into()));
    fixture.set(1, 1);
    fixture.compact();
    assert_eq!(fixture.store.values().dirty_bytes(), 2 * VALUE_MEMORY_BYTES);
    fixture.flush();
    assert_eq!(get(&fixture.store, 0), Ok(Some(value(7))));
}

#[test]
fn failed_flush_leaves_the_values_in_memory() {
    struct Full;
    impl Directory for Full {
        fn open(&self, _: FileId) -> SharedFile {
            unreachable!("a flush opens no file")
        }
        fn create(
            &mut self,
            _: FileKind,
            _: &mut dyn FnMut(Sink<'_>) -> Result<(), NoSpace>,
        ) -> Result<(u64, SharedFile), NoSpace> {
            Err(NoSpace)
        }
    }
    let mut fixture = Fixture::cold(2);
    fixture.set(2, 2);
    assert_eq!(fixture.store.write_files(&mut Full, 0), Err(NoSpace));
    fixture.store.values_mut().shrink_cache(0, usize::MAX);
    assert_eq!(fixture.store.values().cached_bytes(), VALUE_MEMORY_BYTES);
    assert!((0..3).all(|number| get(&fixture.store, number) == Ok(Some(value(number)))));
}

/// redb #1334: corruption led to a panic instead of an error.
#[test]
fn any_flipped_bit_gives_the_right_value_or_an_error_and_a_scrub_finds_it() {
    for offset in 0..Fixture::cold(6).files.0[&1].len() {
        let mut fixture = Fixture::cold(6);
        fixture.flip(1, offset);
        fixture.restart();
        let results = Vec::from_iter((0..6).map(|number| (number, get(&fixture.store, number))));
        let is_right = |(number, result): &(usize, _)| *result == Ok(Some(value(*number)));
        assert!(
            results.iter().all(|result| is_right(result) || result.1 == Err(Error::CorruptValue))
        );
        let lost = results.iter().filter(|result| !is_right(result)).count();
        assert_eq!(lost_values(&fixture.store, 1).len(), lost);
        assert!(
            [2, 6].contains(&lost) || fixture.store.values().files().unreadable().count() == 1,
            "byte {offset}"
        );
        let scrub = fixture.store.scrub_from(ScrubPosition::default(), 1 << 20).unwrap();
        assert_eq!(
            scrub.run().fault,
            Some((
                FileId { number: 1, kind: FileKind::Values },
                raft_kv_store::blocks::ReadFault::Corrupt
            ))
        );
    }
}

#[test]
fn file_of_another_node_is_corruption() {
    let mut fixture = Fixture::cold(4);
    let mut other = Fixture::cold(0);
    (0..4).for_each(|number| other.set(number, 4 + number));
    other.flush();
    fixture.files.0.insert(1, other.files.0[&1].clone());
    fixture.restart();
    assert!((0..4).all(|number| get(&fixture.store, number) == Err(Error::CorruptValue)));
}

#[test]
fn flush_keeps_a_corrupt_file_until_it_has_copies_of_the_lost_values() {
    let mut fixture = Fixture::cold(10);
    let intact = Fixture::cold(10);
    fixture.flip(1, 0);
    fixture.restart();
    (2..10).for_each(|number| fixture.delete(number));
    fixture.compact();
    fixture.flush();
    assert_eq!(
        (fixture.numbers(), fixture.store.values().files().corruption()),
        (vec![1], Some(CorruptFile { file: 1 }))
    );

    fixture.store.values_mut().mark_corrupt(CorruptFile { file: 1 });
    for NamedValue { name, handle } in lost_values(&fixture.store, 1) {
        assert!(!fixture.store.values_mut().add_copy(1, handle, value(9)));
        let named = intact.store.value_named(&name).unwrap();
        let copy = intact.store.values().read(named, &mut ValueReader::default()).unwrap();
        assert!(fixture.store.values_mut().add_copy(1, handle, copy));
    }
    fixture.store.values_mut().complete_repair(1);
    fixture.flush();
    assert_eq!(
        (fixture.numbers().contains(&1), fixture.store.values().corrupt_files().count()),
        (false, 0)
    );
    fixture.restart();
    assert_eq!(get(&fixture.store, 1), Ok(Some(value(1))));
}

/// Seed 1093: the node looked for such a value in a file that it had rightly dropped.
#[test]
fn version_that_awaits_the_garbage_collection_is_not_offered_for_a_repair() {
    let mut corrupt = Fixture::cold(1);
    corrupt.flip(1, 0);
    corrupt.restart();
    let name = lost_values(&corrupt.store, 1).remove(0).name;

    let mut member = Fixture::cold(1);
    member.set(0, 1);
    assert!(member.store.value_named(&name).is_some());
    member.write(Write::Compact { revision: member.store.revision() });
    member.store.collect_garbage(Revision(u64::MAX), 0);
    assert!(member.store.value_named(&name).is_none());
}

#[test]
fn rescue_drops_only_the_keys_whose_value_is_lost() {
    let mut fixture = Fixture::cold(6);
    assert_eq!(fixture.store.delete_unreadable_keys(), None);
    fixture.flip(1, 0);
    fixture.restart();
    assert_eq!(fixture.store.delete_unreadable_keys(), Some(vec![key(0), key(1)]));
    let rescued =
        snapshot::decode(&snapshot::encode(&fixture.meta(), &fixture.store)).unwrap().store;
    assert!(rescued.items().map(|item| item.value).eq((2..6).map(|number| Some(value(number)))));
}

#[test]
fn purge_rewrites_every_file_with_a_dead_value_once_the_history_is_collected() {
    let mut fixture = Fixture::cold(30);
    fixture.delete(15);
    fixture.write(Write::Purge);
    fixture.flush();
    assert_eq!((fixture.numbers(), fixture.store.files().purged()), (vec![1, 2, 3], Index(0)));
    fixture.collect();
    fixture.flush();
    assert_eq!((fixture.numbers(), fixture.store.files().purged()), (vec![1, 4, 3], fixture.index));
    let holds = |number: &u64| fixture.files.0[number].windows(5).any(|bytes| bytes == b"<015>");
    assert!(holds(&2) && !fixture.numbers().iter().any(holds));
}

#[test]
fn main_loop_reads_no_file_and_needs_none_for_keys_or_a_comparison_of_another_length() {
    let store = Fixture::cold(3).store;
    let read =
        |read| store.read(&read, &Limits::default(), &mut WorkBudget::in_memory(100)).map(drop);
    let all = Range::new(KeyRange::Prefix(Bytes::new()));
    assert_eq!(read(Read::Range(all.clone())), Err(ReadError::Cold));
    assert_eq!(read(Read::Range(Range { keys_only: true, ..all })), Ok(()));
    let charge = |operand: Bytes| {
        let keys = KeyRange::Key(key(1));
        let relation = Relation::Equal;
        let compare = vec![Compare { keys, relation, target: Target::Value(operand) }];
        let write = Write::Txn(Txn { compare, ..Txn::default() });
        store.charge(&write, ClusterTime(0), &mut WorkBudget::in_memory(100))
    };
    assert_eq!([charge(value(2)), charge("short".into())], [Err(ReadError::Cold), Ok(())]);
}

#[test]
fn result_is_only_measured_once_its_cold_values_exceed_the_allowance() {
    let store = Fixture::cold(20).store;
    let mut budget = WorkBudget::new(usize::MAX);
    budget.limit_result(usize::MAX, 1_000);
    store.read_range(&Range::new(KeyRange::Prefix(Bytes::new())), &mut budget).unwrap();
    assert_eq!((budget.cold_reads().0, budget.items()), (0, 20));
    assert!(budget.shortfall() > Some(20 * 200));
}

#[test]
fn sort_by_cold_values_keeps_only_the_result_in_memory() {
    let mut fixture = Fixture::cold(0);
    (0..30).for_each(|number| fixture.set(number, number * 7 % 10));
    fixture.flush();
    let range = Range {
        sort_by: SortBy::Value,
        descending: true,
        limit: Some(4),
        ..Range::new(KeyRange::Prefix(Bytes::new()))
    };
    let mut budget = WorkBudget::new(usize::MAX);
    let Ok(Reply::Range(result)) =
        fixture.store.read(&Read::Range(range), &Limits::default(), &mut budget)
    else {
        panic!("the read fails");
    };
    assert!(result.items.iter().map(|item| item.key.clone()).eq([7, 17, 27, 4].map(key)));
    assert_eq!(budget.take_loaded().len(), 4);
}

/// Seed 138011946: the first keys were measured instead, and the reply was refused as too large.
#[test]
fn sort_without_room_for_its_values_measures_no_more_than_its_result() {
    let mut fixture = Fixture::cold(5);
    fixture.write(Write::set(vec![0; 3_000].into(), value(9), Condition::Any));
    fixture.flush();
    let sorted = Range { sort_by: SortBy::Value, ..Range::new(KeyRange::Prefix(Bytes::new())) };
    for (limit, bytes_max) in [(Some(2), None), (None, Some(500))] {
        let mut budget = WorkBudget::new(usize::MAX);
        budget.limit_result(usize::MAX, 0);
        let range = Range { limit, bytes_max, ..sorted.clone() };
        fixture.store.read_range(&range, &mut budget).unwrap();
        assert!(budget.shortfall().is_some_and(|bytes| bytes < 3_000));
    }
}

/// Seed 138026856: the first sort kept values that its page had no room for. The second one then
/// lacked room in every attempt, and the node tried for ever.
#[test]
fn transaction_with_two_sorts_succeeds_with_the_room_that_it_has_measured() {
    let store = Fixture::cold(20).store;
    let sorted = Range {
        sort_by: SortBy::Value,
        bytes_max: Some(1),
        ..Range::new(KeyRange::Prefix(Bytes::new()))
    };
    let txn = Txn { success: vec![Op::Range(sorted); 2], ..Txn::default() };
    let shortfall_with = |room_bytes| {
        let mut budget = WorkBudget::new(usize::MAX);
        budget.limit_result(usize::MAX, room_bytes);
        store.read_txn(&txn, &mut budget).unwrap();
        budget.shortfall()
    };
    let measured_bytes = shortfall_with(0).expect("the values are cold");
    assert_eq!(shortfall_with(measured_bytes), None);
}

#[test]
fn load_spills_its_values_and_asks_for_a_flush() {
    let source = Fixture::cold(100);
    let mut files = MemoryDirectory::new();
    let mut decoder = Decoder::for_node(LIMITS);
    for chunk in snapshot::encode(&source.meta(), &source.store).chunks(1_000) {
        decoder.push(chunk).unwrap();
        let store = decoder.store_mut().unwrap();
        store.values_mut().spill(&mut files).unwrap();
        assert!(store.values().cached_bytes() <= 2 * LIMITS.file_bytes);
    }
    let loaded = decoder.finish().unwrap().store;
    assert!(loaded.items().eq(source.store.items()) && loaded.values().files().needs_flush());
}

#[test]
fn comparisons_and_sorts_read_a_bounded_amount_of_large_values() {
    let mut fixture = Fixture::cold(0);
    let large = Bytes::from(vec![1; 16 << 20]);
    (0..65)
        .for_each(|number| fixture.write(Write::set(key(number), large.clone(), Condition::Any)));
    let compare = |store: &Store, count| {
        let keys = KeyRange::Between { start: key(0), end: key(count) };
        let relation = Relation::Greater;
        let target = Target::Value(Bytes::new());
        let txn = Txn { compare: vec![Compare { keys, relation, target }], ..Txn::default() };
        store.clone().apply(Index(99), ClusterTime(0), &Command::new(None, Write::Txn(txn))).1.err()
    };
    assert_eq!(
        [4, 5].map(|count| compare(&fixture.store, count)),
        [None, Some(Error::TooManyOperations)]
    );

    let all = Range::new(KeyRange::Prefix(Bytes::new()));
    let range = Range { sort_by: SortBy::Value, limit: Some(1), ..all };
    let sorted = WorkBudget::unlimited(|budget| fixture.store.read_range(&range, budget));
    assert_eq!(sorted.err(), Some(Error::TooLarge { limit: 1 << 30, actual: 65 << 24 }));
}

#[test]
fn spill_waits_for_values_that_fill_two_files() {
    let mut fixture = Fixture::cold(0);
    let spilled_at = (1..30).find(|number| {
        fixture.set(*number, *number);
        fixture.store.values_mut().spill(&mut fixture.files).unwrap();
        !fixture.numbers().is_empty()
    });
    assert_eq!(spilled_at, Some((2 * LIMITS.file_bytes / VALUE_MEMORY_BYTES) as usize + 1));
}

#[test]
fn received_snapshot_lists_the_files_that_have_its_values() {
    let source = Fixture::cold(30);
    let mut target = Fixture::cold(0);
    let mut receiver = Receiver::new(LIMITS);
    let mut received = Vec::new();
    for chunk in snapshot::encode(&source.meta(), &source.store).chunks(1_000) {
        received.extend(receiver.push(chunk));
        receiver.spill(&mut target.files).unwrap();
    }
    let (end, files) = receiver.finish(&mut target.files).unwrap();
    received.extend(end);
    target.store = target.load(&received).unwrap();
    assert!(target.store.items().eq(source.store.items()));
    assert_eq!(Vec::from_iter(files.numbers()), target.numbers());
}

#[test]
fn verifying_decoder_keeps_no_key_in_memory() {
    let source = Fixture::cold(30);
    let mut decoder = Decoder::verifying();
    decoder.push(&snapshot::encode(&source.meta(), &source.store)).unwrap();
    assert_eq!(decoder.finish().unwrap().store.items().count(), 0);
}

#[test]
fn open_file_keeps_far_less_in_memory_than_the_places_of_its_blocks() {
    let memory_bytes = |count: usize| {
        let mut fixture = Fixture::cold(0);
        let limits = ValueLimits { block_bytes: 1, file_bytes: 1 << 20, ..LIMITS };
        fixture.store.values_mut().set_limits(limits);
        (0..count).for_each(|number| fixture.set(number, number));
        fixture.flush();
        fixture.store.values().memory_bytes()
    };
    assert!(memory_bytes(321) - memory_bytes(1) < 2 * 320);
}

#[test]
fn renewed_budget_counts_only_its_own_cold_reads() {
    let store = Fixture::cold(3).store;
    let mut budget = WorkBudget::new(usize::MAX);
    store.read_range(&Range::new(KeyRange::Prefix(Bytes::new())), &mut budget).unwrap();
    assert!(budget.cold_reads() >= (3, 1));
    assert_eq!(budget.renewed(usize::MAX).cold_reads(), (0, 0));
}

#[test]
fn missing_file_matters_only_before_the_death_of_its_last_value() {
    let mut fixture = Fixture::cold(30);
    (10..20).for_each(|number| fixture.delete(number));
    fixture.flush();
    fixture.files.0.remove(&2);
    fixture.restart();
    let files = fixture.store.values().files();
    assert_eq!(files.unreadable_after(Revision(40)), Some(CorruptFile { file: 2 }));
    assert_eq!(files.unreadable_after(Revision(41)), None);
}

#[test]
fn copies_for_a_repaired_file_are_many_once_they_would_fill_a_file() {
    for (count, has_many) in [(2, false), (10, true)] {
        let mut fixture = Fixture::cold(count);
        fixture.files.0.remove(&1);
        fixture.restart();
        fixture.store.values_mut().mark_corrupt(CorruptFile { file: 1 });
        for (number, lost) in lost_values(&fixture.store, 1).into_iter().enumerate() {
            assert!(fixture.store.values_mut().add_copy(1, lost.handle, value(number)));
        }
        fixture.store.values_mut().complete_repair(1);
        assert_eq!(fixture.store.values().has_many_copies(), has_many);
    }
}

#[test]
fn first_files_of_a_restore_have_its_state_and_no_compacted_value() {
    let mut source = Fixture::cold(30);
    (0..30).rev().step_by(2).for_each(|number| source.set(number, number + 100));
    source.write(Write::Compact { revision: Revision(source.store.revision().0 - 5) });
    // The history has the five values that its last changes have replaced.
    for (bump, count) in [(0, 35), (1_000, 30)] {
        let restored = source.store.clone().restored(bump, Default::default()).unwrap();
        let mut target = Fixture::cold(0);
        target.files.0.clear();
        target.store = restored.clone().write_first_files(LIMITS, &mut target.files).unwrap();
        target.restart();
        assert!(target.store == restored && target.store.versions().eq(restored.versions()));
        assert_eq!(target.store.values().files().value_bytes(), count * value(0).len() as u64);
    }
}

#[test]
fn list_that_reads_ahead_fails_only_for_a_value_that_it_needs() {
    let mut fixture = Fixture::cold(10);
    let file = fixture.numbers()[0];
    fixture.flip(file, 0);
    fixture.restart();
    let list = |first| {
        let range = Range::new(KeyRange::From(key(first)));
        let list = WorkBudget::unlimited(|budget| fixture.store.read_range(&range, budget))?;
        Ok(Vec::from_iter(list.items.into_iter().filter_map(|item| item.value)))
    };
    assert_eq!([list(0), list(2)], [Err(Error::CorruptValue), Ok((2..10).map(value).collect())]);
}
