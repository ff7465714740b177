mod cost;
mod locks;
mod pages;
mod reports;

use super::*;
use raft_kv_protocol::api::{
    ALARMS_MAX, AuthChange, BackupRecord, Command, Compare, Condition, DEPTH_MAX, Delete,
    ELEMENTS_MAX, KeyRange, OVERLAP_MAX, Op, OpResult, Outcome, Put, Range, Relation, Secret,
    Session, Shape, SortBy, TXNS_MAX, Target, Txn, TxnResult, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Retention;
use raft_kv_protocol::error::{AlarmKind, Error, Limit};
use raft_kv_protocol::id::{ClaimId, ClientId, LeaseId, NodeId, Sequence};
use raft_kv_protocol::time::UnixTime;
use std::time::Duration;

/// A store with a log position and a clock.
#[derive(Default)]
struct Fixture {
    store: Store,
    index: Index,
    time: ClusterTime,
}

impl Fixture {
    fn write(&mut self, write: Write) -> Result<Outcome, Error> {
        self.index = self.index.next();
        self.store.apply(self.index, self.time, &Command::new(None, write)).1
    }

    fn txn(&mut self, txn: impl Into<Txn>) -> Result<TxnResult, Error> {
        let txn = txn.into();
        txn.validate()?;
        let Outcome::Txn(outcome) = self.write(Write::Txn(txn.clone()))? else { panic!() };
        WorkBudget::unlimited(|budget| self.store.txn_result(&txn, outcome, budget))
    }

    /// The keys and values at `revision`, as `key=value`.
    fn at(&self, revision: u64) -> Result<String, Error> {
        let range = Range { revision: Some(Revision(revision)), ..Range::new(all()) };
        let range = WorkBudget::unlimited(|budget| self.store.read_range(&range, budget))?;
        let show = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let items = range.items.iter();
        let items =
            items.map(|item| format!("{}={}", show(&item.key), show(item.value.as_ref().unwrap())));
        Ok(items.collect::<Vec<_>>().join(" "))
    }

    fn tick_after(&mut self, milliseconds: u64) {
        self.time.0 += milliseconds * 1_000;
        self.write(Write::Tick).unwrap();
    }

    fn collect_all(&mut self) {
        while self.store.has_garbage(Revision(u64::MAX)) {
            self.store.collect_garbage(Revision(u64::MAX), 2);
        }
    }
}

fn all() -> KeyRange {
    KeyRange::Prefix(Bytes::new())
}

fn put(key: &str, value: &str) -> Op {
    Op::Put(Put::new(key.into(), value.into()))
}

fn delete(keys: KeyRange) -> Op {
    Op::Delete(Delete { keys, previous: true })
}

fn key(key: &str) -> KeyRange {
    KeyRange::Key(key.into())
}

fn ops(success: impl Into<Vec<Op>>) -> Txn {
    Txn { success: success.into(), ..Txn::default() }
}

#[test]
fn every_retained_revision_is_readable_and_compaction_frees_the_rest() {
    let mut fixture = Fixture::default();
    fixture.txn(put("a", "1")).unwrap();
    fixture.txn(ops([put("a", "2"), put("b", "1")])).unwrap();
    fixture.txn(delete(key("a"))).unwrap();
    fixture.txn(delete(key("a"))).unwrap();
    fixture.txn(put("a", "3")).unwrap();
    let expected = ["", "a=1", "a=2 b=1", "b=1", "a=3 b=1"];
    assert_eq!([1, 2, 3, 4, 5].map(|revision| fixture.at(revision).unwrap()), expected);
    assert_eq!(fixture.at(6), Err(Error::FutureRevision { revision: Revision(5) }));

    fixture.write(Write::Compact { revision: Revision(4) }).unwrap();
    let before = fixture.store.clone();
    fixture.collect_all();
    assert_eq!(fixture.store, before, "garbage is not part of the logical state");
    assert_eq!(fixture.at(3), Err(Error::Compacted { compact_revision: Revision(4) }));
    assert_eq!([4, 5].map(|revision| fixture.at(revision).unwrap()), expected[3..]);

    fixture.txn(delete(all())).unwrap();
    fixture.write(Write::Compact { revision: Revision(6) }).unwrap();
    fixture.collect_all();
    assert_eq!(fixture.store.mvcc.index_len(), 0);
    let mut changes = fixture.store.mvcc.history().iter_from(Default::default());
    assert!(changes.all(|change| change.previous.is_none()));
}

#[test]
fn operations_see_earlier_operations_but_comparisons_do_not() {
    let mut fixture = Fixture::default();
    fixture.txn(ops([put("b", "1"), put("c", "1"), put("d", "1")])).unwrap();
    let count = || Op::Range(Range { count_only: true, ..Range::new(all()) });
    let is_absent =
        Compare { keys: key("a"), relation: Relation::Equal, target: Target::Version(0) };
    let nested = Txn { compare: vec![is_absent], success: vec![count()], failure: Vec::new() };
    let between = KeyRange::Between { start: "b".into(), end: "d".into() };
    let txn = [
        count(),
        put("a", "1"),
        Op::Txn(nested),
        delete(between),
        delete(KeyRange::From("c".into())),
        count(),
    ];
    let summary = |result: &OpResult| match result {
        OpResult::Claim => unreachable!(),
        OpResult::Range(range) => (range.revision.0, range.count),
        OpResult::Put { revision, .. } => (revision.0, 0),
        OpResult::Delete { revision, previous, .. } => (revision.0, previous.len() as u64),
        OpResult::Txn(nested) => match &nested.results[..] {
            [OpResult::Range(range)] => (range.revision.0, range.count),
            other => panic!("{other:?}"),
        },
    };
    let results: Vec<_> = fixture.txn(ops(txn)).unwrap().results.iter().map(summary).collect();
    assert_eq!(results, [(2, 3), (3, 0), (3, 4), (3, 2), (3, 1), (3, 1)]);
}

#[test]
fn a_failing_transaction_writes_nothing() {
    let mut fixture = Fixture::default();
    let leased = Put { lease: Some(LeaseId(9)), ..Put::new("b".into(), "1".into()) };
    assert_eq!(fixture.txn(ops([put("a", "1"), Op::Put(leased)])), Err(Error::LeaseNotFound));
    let future = Op::Range(Range { revision: Some(Revision(2)), ..Range::new(all()) });
    assert!(matches!(fixture.txn(ops([put("a", "1"), future])), Err(Error::FutureRevision { .. })));
    assert_eq!((fixture.store.revision(), fixture.store.len()), (Revision(1), 0));
}

#[test]
fn duplicate_keys_are_rejected_unless_they_are_in_opposite_branches() {
    let either = |success, failure| {
        Op::Txn(Txn { compare: Vec::new(), success: vec![success], failure: vec![failure] })
    };
    let from_a = || delete(KeyRange::From("a".into()));
    let cases = [
        (vec![put("a", ""), put("a", "")], false),
        (vec![put("b", ""), from_a()], false),
        (vec![either(put("a", ""), put("b", "")), put("b", "")], false),
        (vec![either(put("a", ""), from_a()), put("z", "")], false),
        (vec![either(put("a", ""), put("a", ""))], true),
        (vec![either(put("b", ""), from_a()), put("0", ""), from_a()], false),
        (vec![either(put("b", ""), from_a()), put("0", "")], true),
        (vec![from_a(), from_a()], true),
    ];
    for (success, is_valid) in cases {
        let txn = ops(success);
        assert_eq!(
            txn.validate(),
            if is_valid { Ok(()) } else { Err(Error::DuplicateKey) },
            "{txn:?}"
        );
    }
}

#[test]
fn the_deepest_valid_transaction_decodes_and_a_deeper_one_does_not() {
    let nest = |depth| (0..depth).fold(Txn::default(), |txn, _| Op::Txn(txn).into());
    for (depth, is_valid) in [(DEPTH_MAX, true), (DEPTH_MAX + 1, false)] {
        assert_eq!(nest(depth).validate().is_ok(), is_valid);
        let bytes = Command::new(None, Write::Txn(nest(depth))).encode();
        assert_eq!(Command::decode(&bytes).is_some(), is_valid);
    }
}

#[test]
fn a_lease_expires_after_its_time_to_live_and_a_long_gap_counts_as_one_second() {
    let mut fixture = Fixture::default();
    let id = LeaseId(7);
    fixture.write(Write::Grant { id: Some(id), ttl: 3 }).unwrap();
    let leased = |key: &str| Op::Put(Put { lease: Some(id), ..Put::new(key.into(), "".into()) });
    fixture.txn(ops([leased("a"), leased("b"), leased("c")])).unwrap();
    fixture.txn(put("b", "detached")).unwrap();
    fixture.tick_after(900);
    fixture.write(Write::KeepAlive { id }).unwrap();
    [60_000, 1_000, 999].into_iter().for_each(|gap| fixture.tick_after(gap));
    assert_eq!(
        (fixture.store.len(), fixture.store.next_expiry()),
        (3, Some(ClusterTime(fixture.time.0 + 1_000)))
    );
    fixture.tick_after(1);
    assert_eq!(
        (fixture.at(4).unwrap().as_str(), fixture.store.next_expiry()),
        ("b=detached", None)
    );
    assert_eq!(fixture.write(Write::KeepAlive { id }), Err(Error::LeaseNotFound));
}

#[test]
fn history_is_compacted_by_age_and_by_size() {
    let mut fixture = Fixture::default();
    for _ in 0..10 {
        fixture.time.0 += 1_000_000;
        fixture.txn(put("a", &"x".repeat(10_000))).unwrap();
    }
    let target = |age: Option<u64>, bytes| {
        let retention = Retention { age: age.map(Duration::from_secs), bytes, ..Retention::ALL };
        fixture
            .store
            .compaction_target(
                &Limits { history_retention: retention, ..Limits::default() },
                fixture.time,
            )
            .map(|revision| revision.0)
    };
    assert_eq!((target(None, None), target(Some(9), Some(100_000))), (None, None));
    assert_eq!(target(Some(5), None), Some(5), "the newest change older than 5 s");
    assert_eq!(target(None, Some(35_000)), Some(8), "3 replaced values remain");
}

#[test]
fn retention_by_revision_keeps_that_many_and_compacts_in_batches() {
    let mut fixture = Fixture::default();
    let history_retention = Retention { revisions: Some(20), ..Retention::ALL };
    let limits = Limits { history_retention, ..Limits::default() };
    let mut target_at = |revision| {
        while fixture.store.revision() < Revision(revision) {
            fixture.txn(put("a", "")).unwrap();
        }
        fixture.store.compaction_target(&limits, ClusterTime(0))
    };
    assert_eq!([22, 23, 50].map(&mut target_at), [None, Some(Revision(3)), Some(Revision(30))]);
}

/// Sets the limits on memory and on disk to the same size.
fn set_limits(bytes: u64) -> Write {
    Write::SetLimits { memory: bytes, disk: bytes }
}

fn disk_limit_exceeded(bytes: u64) -> Error {
    Error::QuotaExceeded { quota: bytes, limit: Limit::Disk }
}

#[test]
fn quota_counts_logical_bytes_and_evicts_no_history() {
    let mut fixture = Fixture::default();
    fixture.write(set_limits(1 << 20)).unwrap();
    fixture.write(Write::SetQuota { bytes: Some(100) }).unwrap();
    fixture.write(Write::Grant { id: None, ttl: 3 }).unwrap();
    fixture.txn(put("a", "12")).unwrap();
    assert_eq!(
        (fixture.store.footprint().logical_bytes(), fixture.store.is_full()),
        (32 + 35, false)
    );
    fixture.txn(put("b", "")).unwrap();
    let full = Some(Error::QuotaExceeded { quota: 100, limit: Limit::Quota });
    assert_eq!(fixture.txn(put("c", "")).err(), full);
    assert_eq!(fixture.txn(put("a", "123")).err(), full);
    assert_eq!(fixture.write(Write::Grant { id: None, ttl: 3 }).err(), full);
    fixture.txn(put("a", "34")).unwrap();
    fixture.txn(delete(key("b"))).unwrap();
    assert_eq!(
        fixture.txn(put("c", &"x".repeat(3 << 20))).err(),
        Some(disk_limit_exceeded(1 << 20))
    );
    fixture.write(set_limits(1 << 30)).unwrap();
    assert_eq!(fixture.txn(put("c", &"x".repeat(3 << 20))).err(), full, "far beyond the quota");
    assert_eq!(
        (fixture.store.compact_revision(), fixture.store.nearest_limit()),
        (Revision(0), Limit::Quota)
    );
}

#[test]
fn a_full_store_rejects_only_the_writes_that_add_to_it() {
    let mut fixture = Fixture::default();
    let id = LeaseId(7);
    let large = "x".repeat(1_000);
    fixture.write(set_limits(2_500)).unwrap();
    fixture.write(Write::Grant { id: Some(id), ttl: 3 }).unwrap();
    fixture.txn(put("a", &large)).unwrap();
    fixture.txn(put("b", &large)).unwrap();
    let full = Some(disk_limit_exceeded(2_500));
    assert_eq!(fixture.txn(ops([delete(key("a")), put("c", "")])).err(), full);
    assert_eq!(fixture.txn(put("a", &large.repeat(2))).err(), full);
    assert_eq!(fixture.write(Write::Grant { id: None, ttl: 3 }).err(), full);
    fixture.txn(put("a", &large)).unwrap();
    fixture.txn(Txn { failure: vec![put("c", "")], ..Txn::default() }).unwrap();
    fixture.write(Write::KeepAlive { id }).unwrap();
    fixture.txn(delete(key("a"))).unwrap();
    fixture.txn(put("c", "")).unwrap();
    assert_eq!(fixture.store.compact_revision(), Revision(5));
}

#[test]
fn tombstones_limit_leases_until_the_next_revision() {
    let mut fixture = Fixture::default();
    fixture.write(set_limits(160_000)).unwrap();
    (0..125).for_each(|number| _ = fixture.txn(put(&format!("{number:1000}"), "")));
    fixture.txn(delete(all())).unwrap();
    for count in [117, 507] {
        let grants = (0..).map_while(|_| fixture.write(Write::Grant { id: None, ttl: 3 }).ok());
        assert_eq!(grants.count(), count);
        let _ = fixture.txn(put("a", ""));
    }
}

#[test]
fn by_default_a_revision_is_kept_for_ten_minutes_whatever_its_size() {
    let mut fixture = Fixture::default();
    fixture.txn(put("a", &"x".repeat(1 << 20))).unwrap();
    for _ in 0..500 {
        fixture.time.0 += 1_000_000;
        fixture.txn(touch("a")).unwrap();
    }
    let target = |second: u64| {
        fixture.store.compaction_target(&Limits::default(), ClusterTime(second * 1_000_000))
    };
    assert_eq!(target(600), None);
    assert_eq!(target(700), Some(Revision(101)), "replaced at second 100");
    assert_eq!(target(2_000), Some(Revision(247)), "255 replaced values remain");
}

#[test]
fn a_value_counts_for_the_block_that_holds_it() {
    for (length, counted) in [(900, 900), (4_080, 4_080), (4_081, 5_104), (1 << 20, 1 << 20)] {
        let mut fixture = Fixture::default();
        fixture.txn(put("a", &"x".repeat(length))).unwrap();
        assert_eq!(fixture.store.footprint().used_bytes(), 322 + counted);
    }
}

fn touch(key: &str) -> Op {
    Op::Put(Put { value: None, ..Put::new(key.into(), Bytes::new()) })
}

/// Encodes and decodes the state as a snapshot does. Also returns the encoded length.
fn reload(store: &Store) -> (Store, usize) {
    let mut builder = state::Builder::new(store.header(), Default::default()).unwrap();
    let mut length = 0;
    for mut part in store.parts_after(&state::Cursor::Start).filter_map(|(_, part)| part) {
        part.inline_values(store.values(), &mut Default::default()).unwrap();
        let bytes = postcard::to_vec(&part).unwrap();
        length += bytes.len();
        assert!(builder.push(postcard::from_bytes(&bytes).unwrap()));
    }
    (builder.finish(), length)
}

#[test]
fn every_state_fits_its_capacity_in_a_snapshot_and_evicts_alike_after_a_restart() {
    let mut fixture = Fixture::default();
    let mut restarted = Fixture::default();
    let long = "x".repeat(10_000);
    fixture.write(set_limits(100_000)).unwrap();
    fixture.txn(ops([put("a", &long), put("b", &long)])).unwrap();
    let txns = [ops([touch("a"), touch("b")]), ops([put(&long, "")]), ops([delete(key(&long))])];
    for txn in txns.iter().cycle().take(60) {
        let (store, length) = reload(&fixture.store);
        assert!(length <= 100_000 && store.footprint().total_bytes() <= 100_000, "{length}");
        assert_eq!(store.footprint().total_bytes(), fixture.store.footprint().retained_bytes());
        restarted.store = store;
        assert_eq!(fixture.txn(txn.clone()).unwrap(), restarted.txn(txn.clone()).unwrap());
        assert!(fixture.store == restarted.store);
    }
}

#[test]
fn no_transaction_leaves_the_store_far_beyond_its_capacity() {
    let mut fixture = Fixture::default();
    let large = "x".repeat(1 << 20);
    let capacity = 1 << 20;
    fixture.write(set_limits(capacity)).unwrap();
    let puts = ["a", "b", "c"].map(|key| put(key, &large));
    assert_eq!(fixture.txn(ops(&puts[..])), Err(disk_limit_exceeded(capacity)));
    fixture.txn(ops(&puts[..2])).unwrap();
    fixture.txn(ops(&puts[..2])).unwrap();
    fixture.write(Write::SetLimits { memory: capacity, disk: 1 }).unwrap();
    let claim = Op::Claim { key: "a".into(), id: ClaimId(1) };
    assert_eq!(fixture.txn(claim), Err(disk_limit_exceeded(1)));
    fixture.txn(delete(all())).unwrap();
}

/// Kubernetes' controllers exit if they cannot renew their leases, whose length varies a little.
#[test]
fn store_far_beyond_its_disk_limit_accepts_updates_that_hardly_grow() {
    let mut fixture = Fixture::default();
    fixture.txn(put("lease", &"x".repeat(500))).unwrap();
    ["a", "b", "c"]
        .into_iter()
        .for_each(|key| _ = fixture.txn(put(key, &"x".repeat(1 << 20))).unwrap());
    fixture.write(Write::SetLimits { memory: 1 << 30, disk: 1 }).unwrap();
    fixture.txn(touch("a")).unwrap();
    fixture.txn(put("lease", &"x".repeat(560))).unwrap();
    assert_eq!(fixture.txn(put("lease", &"x".repeat(700))), Err(disk_limit_exceeded(1)));
    assert_eq!(fixture.txn(put("new", "")), Err(disk_limit_exceeded(1)));
}

#[test]
fn a_transaction_with_too_many_elements_neither_validates_nor_decodes() {
    let nested = Op::Txn(ops(vec![Op::Range(Range::new(all())); ELEMENTS_MAX / 8 - 1]));
    for extra in [None, Some(put("a", ""))] {
        let operations = [&vec![nested.clone(); 8], extra.as_slice()].concat();
        let command = Command::new(None, Write::Txn(ops(operations)));
        assert_eq!(command.write.validate().is_ok(), extra.is_none());
        assert_eq!(Command::decode(&command.encode()).is_some(), extra.is_none());
    }
}

#[test]
fn sorting_counts_bytes_and_a_transaction_cannot_repeat_it_without_bound() {
    let mut fixture = Fixture::default();
    (0..8).for_each(|number| {
        drop(fixture.txn(put(&number.to_string(), &number.to_string().repeat(1 << 20))));
    });
    let sorted = Range { sort_by: SortBy::Value, ..Range::new(all()) };
    let fits = |range| fixture.store.read_range(range, &mut WorkBudget::new(2_048)).is_ok();
    assert_eq!([&Range::new(all()), &sorted].map(fits), [true, false]);
    let mut read = |times| fixture.txn(ops(vec![Op::Range(sorted.clone()); times])).err();
    assert_eq!(read(16), None);
    assert!(matches!(read(128), Some(Error::ResultOmitted { succeeded: true, .. })));
}

#[test]
fn transaction_cannot_scan_the_same_keys_without_bound() {
    let delete = |keys| Op::Delete(Delete { keys, previous: false });
    let compare = |keys| Compare { keys, relation: Relation::Equal, target: Target::Version(1) };
    let prefix = |number: usize| KeyRange::Prefix(format!("{number:03}").into_bytes().into());
    // Adjacent ranges do not overlap.
    let disjoint: Vec<Op> = (0..100).map(|number| delete(prefix(number))).collect();
    let with_compares = |count| {
        let nested = Txn { compare: vec![compare(all()); count], ..Txn::default() };
        Txn { success: disjoint.clone(), failure: vec![Op::Txn(nested)], ..Txn::default() }
    };
    assert_eq!(with_compares(OVERLAP_MAX - 1).validate(), Ok(()));
    assert_eq!(with_compares(OVERLAP_MAX).validate(), Err(Error::TooManyOperations));
}

#[test]
fn single_key_results_need_neither_the_history_nor_an_up_to_date_store() {
    let mut fixture = Fixture::default();
    let set = |condition: Condition| condition.put(Put::new("k".into(), "v".into()));
    let at = |revision| Condition::Revision(Revision(revision));
    let update = Txn { failure: vec![Op::Range(Range::new(key("k")))], ..set(at(2)) };
    let failed = |at: Option<u64>| Err(Error::ConditionFailed { revision: at.map(Revision) });
    let cases = [
        (set(at(0)), failed(None)),
        (set(Condition::Absent), Ok((2, false))),
        (set(Condition::Absent), failed(Some(2))),
        (update.clone(), Ok((3, true))),
        (update, Err(Error::OutcomeUnknown)),
        (at(2).delete("k".into()), failed(Some(3))),
        (Condition::Value("v".into()).delete("k".into()), Ok((4, true))),
        (Condition::Any.delete("k".into()), Ok((4, false))),
        (set(Condition::Any), Ok((5, false))),
    ];
    let outcomes = cases.clone().map(|(txn, _)| fixture.write(Write::Txn(txn)));
    fixture.write(Write::Compact { revision: Revision(5) }).unwrap();
    fixture.collect_all();
    for ((txn, expected), outcome) in cases.into_iter().zip(outcomes) {
        let Ok(Outcome::Txn(outcome)) = outcome else { panic!() };
        let receipt = Some(outcome.receipt(Index(1), None));
        for store in [&fixture.store, &Store::default()] {
            let result = WorkBudget::unlimited(|budget| store.txn_result(&txn, outcome, budget));
            let written = result.and_then(|result| TxnResult { receipt, ..result }.written());
            assert_eq!(
                written.map(|written| (written.revision.0, written.existed)),
                expected,
                "{txn:?}"
            );
        }
    }
}

#[test]
fn a_page_stops_at_its_limits_without_visiting_the_rest() {
    let mut fixture = Fixture::default();
    (10..99).for_each(|number| _ = fixture.txn(put(&number.to_string(), "abc")).unwrap());
    for (limit, list_bytes_max, items) in [(3, 99, 3), (9, 10, 2), (9, 9, 1), (9, 0, 1)] {
        let range = Range::page(all(), limit, &Limits { list_bytes_max, ..Limits::default() });
        let page = fixture.store.read_range(&range, &mut WorkBudget::new(items + 1)).unwrap();
        assert_eq!((page.items.len(), page.count, page.more), (items, items as u64, true));
    }
}

#[test]
fn only_the_same_write_counts_as_a_retry() {
    let set = |value: &str| Write::set("k".into(), value.into(), Condition::Any);
    let enable = |key: &str| Write::Auth(AuthChange::Enable { token_key: Secret::new(key) });
    let session = Session { client: ClientId(1), opened: Index(0), sequence: Sequence(1) };
    for (first, second, is_retry) in [
        (set("a"), set("a"), true),
        (set("a"), set("b"), false),
        (set(&"a".repeat(99)), set(&"b".repeat(99)), false),
        (Write::Compact { revision: Revision(1) }, Write::Auth(AuthChange::Disable), false),
        (enable("one key"), enable("another key"), true),
    ] {
        let mut store = Store::default();
        let [first, second] = [(1, first), (2, second)].map(|(index, write)| {
            store.apply(Index(index), ClusterTime(0), &Command::new(Some(session), write))
        });
        assert_eq!(second, if is_retry { first } else { (Index(2), Err(Error::SequencePassed)) });
    }
}

#[test]
fn alarms_are_bounded_and_survive_a_snapshot_but_not_a_restore() {
    let mut fixture = Fixture::default();
    let kind = AlarmKind::NoSpace;
    let raise = |node| Write::Raise(Alarm { kind, node: NodeId(node) });
    fixture.txn(put("a", "1")).unwrap();
    for node in (0..ALARMS_MAX as u64).chain([0]) {
        fixture.write(raise(node)).unwrap();
    }
    assert_eq!(fixture.write(raise(u64::MAX)).err(), Some(Error::Alarm { kind }));
    let mut copy = state::Builder::new(fixture.store.header(), Default::default()).unwrap();
    let mut cursor = state::Cursor::Start;
    while let Some((next, part)) = fixture.store.parts_after(&cursor).next() {
        assert!(part.is_none_or(|part| copy.push(part)));
        cursor = next;
    }
    let copy = copy.finish();
    assert_eq!((copy.alarms().count(), copy.len()), (ALARMS_MAX, 1));
    assert_eq!(copy.restored(0, Default::default()).unwrap().alarms().count(), 0);
}

#[test]
fn shape_counts_what_can_touch_many_keys_or_versions() {
    let old = Range { revision: Some(Revision(1)), ..Range::new(key("a")) };
    let reads = [Range::new(all()), old, Range::new(key("a")), Range::new(key("b"))].map(Op::Range);
    let txn = Txn { failure: vec![delete(all()), delete(key("a"))], ..ops(reads) };
    assert_eq!(txn.shape(), Shape { elements: 6, scans: 1, ranges: 2 });
    assert_eq!(ops([put("b", "1"), Op::Txn(txn)]).length(), 6);
}

#[test]
fn only_ranges_count_as_overlapping_and_nesting_has_an_exact_limit() {
    let deletes = |keys: KeyRange| ops(vec![delete(keys); OVERLAP_MAX + 1]).validate();
    assert_eq!([deletes(key("a")), deletes(all())], [Ok(()), Err(Error::TooManyOperations)]);
    let with_nested = |count| ops(vec![Op::Txn(Txn::default()); count]).validate();
    assert_eq!(with_nested(TXNS_MAX - 1), Ok(()));
    assert_eq!(with_nested(TXNS_MAX), Err(Error::TooManyOperations));
}

#[test]
fn condition_on_revision_0_compares_with_one_that_no_key_has() {
    let compare = Condition::Revision(Revision(0)).compare(&"a".into()).unwrap();
    assert!(matches!(compare.target, Target::ModRevision(..0)));
}

#[test]
fn alarm_about_space_stops_only_puts_and_one_about_corruption_deletes_too() {
    let mut fixture = Fixture::default();
    for (kind, may_delete) in [(AlarmKind::NoSpace, true), (AlarmKind::Corrupt, false)] {
        fixture.write(Write::Raise(Alarm { kind, node: NodeId(1) })).unwrap();
        assert_eq!(fixture.txn(put("a", "1")), Err(Error::Alarm { kind }));
        assert_eq!(fixture.txn(delete(key("a"))).is_ok(), may_delete);
    }
}

#[test]
fn placeholder_keeps_everything_but_the_data() {
    let mut fixture = Fixture::default();
    fixture.txn(put("a", "1")).unwrap();
    let index = Index(1);
    let revision = Revision(2);
    let time = UnixTime(1);
    for write in [
        Write::Configure(Settings { cluster_version: 1, sessions_max: 9 }),
        Write::Auth(AuthChange::AddRole { role: "app".into() }),
        set_limits(1 << 20),
        Write::Raise(Alarm { kind: AlarmKind::NoSpace, node: NodeId(1) }),
        Write::RecordBackup(BackupRecord { index, revision, time, is_continuous: true }),
    ] {
        fixture.write(write).unwrap();
    }
    let rest = |store: &Store| {
        (
            store.revision(),
            store.settings,
            store.auth.clone(),
            store.capacity,
            store.alarms.clone(),
            store.backups,
        )
    };
    let taken = fixture.store.take_data();
    assert_eq!((rest(&fixture.store), fixture.store.len(), taken.len()), (rest(&taken), 0, 1));
}
