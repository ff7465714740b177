//! The work of reads and watches follows the size of their results.

use super::*;
use crate::fair::{Demand, Flow};
use crate::store::Accounts;
use crate::store::state::SCRUB_ROUNDS;
use crate::store::watch::Watchers;
use crate::values::Value;
use raft_kv_protocol::api::{
    Caller, KeyRange, Op, Outcome, Put, Range, RangeResult, Read, RevisionBounds, Txn, Watch,
    WatchEvent, WatchRequest, Write,
};
use raft_kv_protocol::id::{LeaseId, Ticket};
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

fn name(number: u32) -> String {
    format!("{number:05}")
}

fn between(start: u32, end: u32) -> KeyRange {
    KeyRange::Between { start: name(start).into(), end: name(end).into() }
}

/// Accounts that add up the work.
struct Work(usize);

impl Accounts for Work {
    fn reserve(&mut self, _: Demand) -> bool {
        true
    }

    fn add_work(&mut self, _: Flow, units: usize) {
        self.0 += units;
    }
}

impl Fixture {
    fn put_all(&mut self, numbers: impl IntoIterator<Item = u32>) -> Option<Revision> {
        numbers.into_iter().for_each(|number| drop(self.txn(put(&name(number), "value")).unwrap()));
        Some(self.store.revision())
    }

    #[track_caller]
    fn read_within(&self, work_max: usize, range: &Range) -> RangeResult {
        self.store.read_range(range, &mut WorkBudget::new(work_max)).unwrap()
    }

    /// Catches up a watch, checks its changes against the history, and returns the work.
    fn resume(&self, keys: &KeyRange, from: Revision, limits: &Limits) -> usize {
        let mut watchers = Watchers::default();
        let mut out = Vec::new();
        let mut work = Work(0);
        let limits = &Limits { watch_window_bytes: usize::MAX, ..limits.clone() };
        let watch = Watch { from_revision: Some(from), ..Watch::new(keys.clone()) };
        let client = (Ticket(1), Flow::default(), Caller::Anonymous);
        let create = WatchRequest::Create { id: 1, watch };
        watchers.on_request(client, create, &self.store, Ok(()), limits, &mut out);
        while watchers.has_work(&self.store) {
            watchers.dispatch(&self.store, limits, &mut work, &mut out);
        }
        let delivered = out.iter().flat_map(|(_, response)| match &response.event {
            WatchEvent::Changes { changes, .. } => &changes[..],
            _ => &[],
        });
        let history = self.store.changes_after(Revision(0)).map(|change| change.unwrap().item);
        let expected = history.filter(|item| item.mod_revision >= from && keys.contains(&item.key));
        assert!(delivered.map(|change| change.item.clone()).eq(expected), "{keys:?} from {from}");
        work.0
    }
}

#[test]
fn a_page_and_a_count_do_not_visit_the_rest_of_the_range() {
    let mut fixture = Fixture::default();
    let revision = fixture.put_all(0..20_000);
    fixture.put_all(0..20_030);
    fixture.txn(delete(between(9_000, 9_010))).unwrap();
    for (revision, count) in [(None, 20_020), (revision, 20_000)] {
        let range = Range { revision, limit: Some(10), ..Range::new(all()) };
        for descending in [false, true] {
            let page = fixture.read_within(150, &Range { descending, ..range.clone() });
            assert_eq!((page.items.len(), page.more, page.count), (10, true, count));
        }
        assert_eq!(fixture.read_within(50, &Range { count_only: true, ..range }).count, count);
    }
}

#[test]
fn a_read_skips_deleted_keys() {
    let mut fixture = Fixture::default();
    fixture.put_all(0..20_000);
    fixture.txn(delete(between(1, 19_999))).unwrap();
    assert_eq!(fixture.read_within(100, &Range::new(all())).items.len(), 2);
}

#[test]
fn a_filter_on_revisions_skips_the_keys_that_it_leaves_out() {
    let mut fixture = Fixture::default();
    let early = fixture.put_all([7_000, 19_000]);
    let late = fixture.put_all((0..20_000).filter(|number| ![7_000, 19_000].contains(number)));
    fixture.put_all([5_000, 20_000]);
    let since = RevisionBounds { min: late.unwrap().next(), max: None };
    let until = RevisionBounds { min: Revision(0), max: early };
    let any = RevisionBounds::default();
    for (mod_revision, create_revision, found) in
        [(since, any, 2), (any, since, 1), (until, any, 2), (any, until, 2)]
    {
        let range = Range { mod_revision, create_revision, ..Range::new(all()) };
        let result = fixture.read_within(100, &range);
        assert_eq!((result.items.len(), result.count), (found, 20_001));
    }
}

#[test]
fn a_read_of_the_past_skips_the_later_versions() {
    for puts_per_delete in [1, 7, 5_000] {
        let mut fixture = Fixture::default();
        let mut versions = Vec::new();
        for count in 1..5_000 {
            versions.push((fixture.put_all([1]), fixture.store.get(b"00001")));
            if count % puts_per_delete == 0 {
                versions.push((Some(fixture.txn(delete(all())).unwrap().revision), None));
            }
        }
        for (revision, item) in versions {
            assert_eq!(
                fixture.read_within(12, &Range { revision, ..Range::new(all()) }).items.pop(),
                item
            );
        }
    }
}

#[test]
fn a_lagging_watch_skips_the_changes_of_other_keys() {
    let mut fixture = Fixture::default();
    let from = fixture.put_all(0..20_000).unwrap();
    fixture.put_all((0..100_000).map(|count| 20_000 + count % 5_000).chain([7]));
    let watches = [
        (key("00007"), 1_100),
        (between(0, 19_000), 1_200),
        (key("22222"), 1_300),
        (between(22_000, 22_020), 10_000),
    ];
    for (keys, work_max) in watches {
        let work = fixture.resume(&keys, from, &Limits::default());
        assert!(work <= work_max, "{keys:?}: {work}");
    }
}

#[test]
fn shortcuts_agree_with_the_history_across_compactions_and_restarts() {
    let mut fixture = Fixture::default();
    let mut rng = Pcg32::seed_from_u64(1);
    let mut states = Vec::new();
    let mut below = |bound: u32| rng.next_u32() % bound;
    let limits = Limits { watch_work_max: 40, ..Limits::default() };
    for step in 1..6_000 {
        let first = below(200);
        let hot = name(200 + below(3));
        let op = if below(5) == 0 {
            delete(between(first, 200.min(first + 3)))
        } else {
            put(&name(first), "")
        };
        fixture.txn(ops([op, put(&hot, "")])).unwrap();
        states.push((fixture.store.revision(), Vec::from_iter(fixture.store.items())));
        if step % 700 == 0 {
            states.drain(..states.len() / 2);
            fixture.write(Write::Compact { revision: states[0].0 }).unwrap();
        }
        if step % 1_900 == 0 {
            fixture.store = reload(&fixture.store).0;
        }
        fixture.store.collect_garbage(Revision(u64::MAX), 5);
        fixture.store.mvcc.defragment(5, &mut fixture.store.leases, &mut fixture.store.claims);
        let keys = between(first, first + [2, 150][step % 2]);
        let recent = [9, states.len() as u32][below(2) as usize];
        let (revision, items) = &states[states.len().saturating_sub(1 + below(recent) as usize)];
        let items = Vec::from_iter(items.iter().rev().filter(|item| keys.contains(&item.key)));
        fixture.resume(&keys, *revision, &limits);
        let range = Range {
            revision: Some(*revision),
            limit: Some(4),
            descending: true,
            ..Range::new(keys)
        };
        let page = fixture.read_within(usize::MAX, &range);
        assert_eq!(page.count, items.len() as u64);
        assert!(page.items.iter().eq(items.into_iter().take(4)));
    }
}

#[test]
fn a_state_check_reads_a_value_in_one_of_its_rounds() {
    let mut fixture = Fixture::default();
    let mut corrupt = fixture.store.clone();
    let value = Value::from(Bytes::from("right"));
    let checksum = value.checksum();
    corrupt.write_key(b"a", Some(Value::Inline { bytes: "wrong".into(), checksum }), LeaseId::NONE);
    fixture.store.write_key(b"a", Some(value), LeaseId::NONE);
    let differs = |round: &u64| corrupt.state_hash(*round) != fixture.store.state_hash(0);
    assert_eq!((0..SCRUB_ROUNDS).filter(differs).count(), 1);
}

#[test]
fn survivors_of_a_large_delete_are_moved() {
    let mut fixture = Fixture::default();
    let limits = Limits::default();
    fixture.write(set_limits(64 << 10)).unwrap();
    fixture.put_all(0..100);
    assert!(!fixture.store.defragment(&limits));
    let revision = fixture.txn(delete(between(1, 100))).unwrap().revision;
    fixture.write(Write::Compact { revision }).unwrap();
    fixture.collect_all();
    let before = fixture.store.get(b"00000").unwrap();
    while fixture.store.defragment(&limits) {}
    let after = fixture.store.get(b"00000").unwrap();
    assert_eq!(before, after);
    assert_ne!(before.value.unwrap().as_ptr(), after.value.unwrap().as_ptr());
}

/// The addresses of a leased key with this `length` in the index and in its lease, before and after
/// a pass of the defragmentation.
fn addresses_around_defragmentation(length: usize) -> [[*const u8; 2]; 2] {
    let mut fixture = Fixture::default();
    let id = LeaseId(7);
    let name = vec![b'k'; length];
    fixture.write(Write::Grant { id: Some(id), ttl: 60 }).unwrap();
    fixture.store.write_key(&name, Some(Bytes::from("1").into()), id);
    fixture.store.mvcc.commit();
    let revision = fixture.put_all([0]).unwrap();
    fixture.write(Write::Compact { revision }).unwrap();
    fixture.collect_all();
    let addresses = |store: &Store| {
        let in_index = store.mvcc.get(&name).unwrap().key.as_bytes();
        let in_lease = store.leases.keys(id).next().unwrap().as_bytes();
        [in_index.as_ptr(), in_lease.as_ptr()]
    };
    let before = addresses(&fixture.store);
    fixture.store.mvcc.defragment(100, &mut fixture.store.leases, &mut fixture.store.claims);
    [before, addresses(&fixture.store)]
}

#[test]
fn copy_of_a_packed_key_in_a_lease_is_moved() {
    let [[_, before], [_, after]] = addresses_around_defragmentation(60);
    assert_ne!(after, before);
}

#[test]
fn long_key_is_moved_together_with_its_entry_in_a_lease() {
    let [[before, _], [in_index, in_lease]] = addresses_around_defragmentation(100);
    assert_ne!(in_index, before);
    assert_eq!(in_index, in_lease);
}

#[test]
fn long_keys_and_bounds_cost_in_proportion_to_their_length() {
    let long = "k".repeat(10 * BYTES_PER_UNIT);
    let spent = |key_in_store: &str, keys: KeyRange, count_only| {
        let mut fixture = Fixture::default();
        let mut budget = WorkBudget::new(usize::MAX);
        fixture.txn(put(key_in_store, "1")).unwrap();
        fixture.store.read_range(&Range { count_only, ..Range::new(keys) }, &mut budget).unwrap();
        budget.spent()
    };
    assert!(spent(&long, all(), false) >= spent("k", all(), false) + 10);
    let counting = spent("k", KeyRange::From(long.into()), true);
    assert!((10..40).contains(&counting), "{counting}");
}

#[test]
fn only_a_value_of_another_size_leaves_a_hole() {
    for (value, is_hole) in [("2", false), ("22", true)] {
        let mut fixture = Fixture::default();
        fixture.txn(put("a", "1")).unwrap();
        fixture.txn(put("a", value)).unwrap();
        fixture.txn(put("b", "1")).unwrap();
        fixture.write(Write::Compact { revision: fixture.store.revision() }).unwrap();
        fixture.collect_all();
        assert_eq!(fixture.store.mvcc.hole_bytes() > 0, is_hole);
    }
}

#[test]
fn defragmentation_of_small_keys_takes_several_steps() {
    let mut fixture = Fixture::default();
    fixture.put_all(0..10);
    fixture.txn(delete(key(&name(0)))).unwrap();
    let revision = fixture.put_all([10]).unwrap();
    fixture.write(Write::Compact { revision }).unwrap();
    fixture.collect_all();
    fixture.txn(put("large", &"v".repeat(3 * BYTES_PER_UNIT))).unwrap();
    let steps = (1..).find(|_| {
        fixture.store.mvcc.defragment(5, &mut fixture.store.leases, &mut fixture.store.claims);
        fixture.store.mvcc.hole_bytes() == 0
    });
    assert_eq!(steps, Some(4));
}

#[test]
fn one_dispatch_to_a_synced_watch_does_bounded_work() {
    let mut fixture = Fixture::default();
    let mut watchers = Watchers::default();
    let mut out = Vec::new();
    let limits = Limits { watch_work_max: 10, ..Limits::default() };
    let client = (Ticket(1), Flow::default(), Caller::Anonymous);
    let create = WatchRequest::Create { id: 1, watch: Watch::new(all()) };
    watchers.on_request(client, create, &fixture.store, Ok(()), &limits, &mut out);
    fixture.put_all(0..100);
    watchers.dispatch(&fixture.store, &limits, &mut Work(0), &mut out);
    let delivered = out.iter().map(|(_, response)| match &response.event {
        WatchEvent::Changes { changes, .. } => changes.len(),
        _ => 0,
    });
    assert_eq!(delivered.sum::<usize>(), 5, "a change costs a unit to visit, and one to deliver");
}

/// A key that takes 100 units of work to compare.
fn long_name(number: u32) -> String {
    "k".repeat(100 * BYTES_PER_UNIT) + &name(number)
}

#[test]
fn a_long_bound_costs_work_although_nothing_is_found() {
    let store = Store::default();
    let long = Bytes::from(long_name(0));
    let keys = KeyRange::Between { start: "a".into(), end: long.clone() };
    assert!(store.mvcc.changes_to(&keys, store.mvcc.head(), &mut WorkBudget::new(99)).is_err());
    for read in [
        Read::get(long.clone()),
        Read::Range(Range::new(keys)),
        Read::History { key: long.clone(), before: None },
        Read::Usage { prefix: long, since: UnixTime(0) },
    ] {
        let result = store.read(&read, &Limits::default(), &mut WorkBudget::new(99));
        assert!(matches!(result, Err(ReadError::OverBudget)));
    }
}

#[test]
fn long_keys_cost_work_from_their_put_to_their_collection() {
    let mut fixture = Fixture::default();
    let id = LeaseId(1);
    let exceeds = |fixture: &Fixture, write: &Write, work_max| {
        fixture.store.charge(write, fixture.time, &mut WorkBudget::new(work_max)).is_err()
    };
    fixture.write(Write::Grant { id: Some(id), ttl: 60 }).unwrap();
    for number in 0..5 {
        let put = Put { lease: Some(id), ..Put::new(long_name(number).into(), "".into()) };
        let write = Write::Txn(Op::Put(put).into());
        assert!(exceeds(&fixture, &write, 100));
        fixture.write(write).unwrap();
    }
    assert!(exceeds(&fixture, &Write::Revoke { id }, 500));
    let txn = Txn::from(delete(all()));
    let Ok(Outcome::Txn(outcome)) = fixture.write(Write::Txn(txn.clone())) else { panic!() };
    assert!(fixture.store.txn_result(&txn, outcome, &mut WorkBudget::new(500)).is_err());
    fixture.write(Write::Compact { revision: outcome.revision }).unwrap();
    fixture.store.collect_garbage(Revision(u64::MAX), 200);
    assert_eq!(fixture.store.mvcc.history().len(), 8);
}

#[test]
fn watches_with_long_bounds_are_compared_over_several_dispatches() {
    let mut fixture = Fixture::default();
    let mut watchers = Watchers::default();
    let mut out = Vec::new();
    let limits =
        Limits { watch_work_max: 300, watch_window_bytes: usize::MAX, ..Limits::default() };
    for id in 0..40 {
        let client = (Ticket(1), Flow::default(), Caller::Anonymous);
        let watch = Watch::new(KeyRange::Prefix(long_name(id % 2).into()));
        let create = WatchRequest::Create { id: id.into(), watch };
        watchers.on_request(client, create, &fixture.store, Ok(()), &limits, &mut out);
    }
    fixture.txn(put(&long_name(0), "")).unwrap();
    let mut served = Vec::new();
    while watchers.has_work(&fixture.store) {
        out.clear();
        watchers.dispatch(&fixture.store, &limits, &mut Work(0), &mut out);
        assert!(out.len() <= 5);
        served.extend(out.iter().filter_map(|(_, response)| response.event.id()));
    }
    assert_eq!(served, Vec::from_iter((0..40).step_by(2)));
}
