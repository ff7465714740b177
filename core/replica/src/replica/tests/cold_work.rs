//! A request pays for the values that it compares, keeps and sorts, and delays only its own tenant.

use super::cluster::{Cluster, SECOND, STEP, large, put};
use super::*;
use raft_kv_protocol::api::{
    Compare, KeyRange, Op, OpResult, Put, Range, Relation, SortBy, Target, Txn,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_store::CancelFlag;

const OTHER_TENANT: Flow = Flow { tenant: 7, connection: 1 };

fn comparison(keys: KeyRange, relation: Relation, operand: Bytes) -> Compare {
    Compare { keys, relation, target: Target::Value(operand) }
}

/// A write that depends on `compare`.
fn write_if(compare: Vec<Compare>) -> Txn {
    let success = vec![Op::Put(Put::new("done".into(), "yes".into()))];
    Txn { compare, success, failure: Vec::new() }
}

fn sorted_by_value(limit: Option<u64>) -> Read {
    let all = Range::new(KeyRange::Prefix(Bytes::new()));
    Read::Range(Range { sort_by: SortBy::Value, descending: true, limit, ..all })
}

/// Stores `values` under the keys `k0`, `k1` and so on, and lets them become cold.
fn cluster_with(values: impl Iterator<Item = Bytes>) -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.nodes[0].0.state.config.limits.values.dirty_bytes_max = u64::MAX;
    for (number, value) in values.enumerate() {
        cluster.call(0, Write::set(format!("k{number}").into(), value, Condition::Any)).unwrap();
    }
    cluster.inputs.push((0, Input::Snapshot));
    cluster.run(SECOND);
    cluster.take_read_bytes();
    cluster
}

#[test]
fn transaction_reads_a_value_once_however_often_it_compares_and_returns_it() {
    let mut cluster = cluster_with(std::iter::empty());
    cluster.get(0, "a").unwrap();
    let once = cluster.take_read_bytes();

    let of_a = |relation, operand| comparison(KeyRange::Key("a".into()), relation, operand);
    let mut txn = write_if(vec![
        of_a(Relation::Greater, "a".into()),
        of_a(Relation::Equal, large("a")),
        of_a(Relation::Less, "b".into()),
        of_a(Relation::NotEqual, large("c")),
    ]);
    txn.success.extend(vec![Op::Range(Range::new(KeyRange::Key("a".into()))); 3]);
    for is_read_only in [false, true] {
        if is_read_only {
            txn.success.remove(0);
        }
        let Ok(Reply::Txn(result)) = cluster.call(0, txn.clone()) else { panic!("no result") };
        assert!(result.succeeded);
        let Some(OpResult::Range(last)) = result.results.last() else { panic!("no range") };
        assert_eq!(last.items[0].value, Some(large("a")));
        assert_eq!(cluster.take_read_bytes(), once);
    }
}

#[test]
fn sort_reads_each_value_once() {
    let mut cluster = cluster_with((0..40).map(|number| large(&(number * 7 % 40).to_string())));
    cluster.call(0, Read::Range(Range::new(KeyRange::Prefix(Bytes::new())))).unwrap();
    let once = cluster.take_read_bytes();
    for limit in [None, Some(3)] {
        let Ok(Reply::Range(range)) = cluster.call(0, sorted_by_value(limit)) else { panic!() };
        let values = Vec::from_iter(range.items.into_iter().map(|item| item.value.unwrap()));
        assert_eq!(values[..3], [large("b"), large("a"), large("9")]);
        assert_eq!(range.more, limit.is_some());
        assert_eq!(cluster.take_read_bytes(), once);
    }
}

#[test]
fn only_a_small_range_returns_its_values_to_the_cache() {
    let mut cluster = cluster_with((0..100).map(|number| large(&number.to_string())));
    cluster.nodes[0].0.state.config.limits.values.cache_bytes = 1 << 20;
    for (prefix, is_cached) in [("k", false), ("k5", true)] {
        let [first, second] = [(); 2].map(|()| {
            cluster.call(0, Read::Range(Range::new(KeyRange::Prefix(prefix.into())))).unwrap();
            cluster.take_read_bytes()
        });
        assert!(first > 0);
        assert_eq!(second, if is_cached { 0 } else { first });
    }
}

#[test]
fn range_reads_each_block_once_in_whatever_order_its_keys_were_written() {
    let read_bytes = [1, 37].map(|step| {
        let mut cluster = cluster_with(std::iter::empty());
        cluster.nodes[0].0.state.config.limits.values.file_bytes = 1 << 20;
        let limits = cluster.nodes[0].0.state.config.limits.values;
        cluster.nodes[0].0.state.store.values_mut().set_limits(limits);
        for number in (0..200).map(|number| number * step % 200) {
            cluster.call(0, put(&format!("k{number:03}"), "v")).unwrap();
        }
        cluster.inputs.push((0, Input::Snapshot));
        cluster.run(SECOND);
        cluster.take_read_bytes();
        cluster.call(0, Read::Range(Range::new(KeyRange::Prefix("k".into())))).unwrap();
        cluster.take_read_bytes()
    });
    assert!(read_bytes[0] > 0 && read_bytes[0] == read_bytes[1], "{read_bytes:?}");
}

#[test]
fn hash_is_the_same_for_cold_values_and_reads_none() {
    let mut cluster = cluster_with((0..3).map(|number| large(&number.to_string())));
    let cold = cluster.call(0, Read::Hash { revision: None }).unwrap();
    assert_eq!(cluster.take_read_bytes(), 0);
    cluster.nodes[0].0.state.config.limits.values.cache_bytes = 1 << 20;
    cluster.call(0, Read::Range(Range::new(KeyRange::Prefix(Bytes::new())))).unwrap();
    assert!(cluster.nodes[0].0.store().values().cached_bytes() > 0);
    assert_eq!(cluster.call(0, Read::Hash { revision: None }), Ok(cold));
}

#[test]
fn later_pages_of_a_list_do_not_count_the_changes_since_its_revision() {
    let mut cluster = cluster_with((0..60).map(|_| "v".into()));
    let mut range = Range { limit: Some(7), ..Range::new(KeyRange::Prefix("k".into())) };
    for count in (0..=60).rev().step_by(7) {
        let Ok(Reply::Range(page)) = cluster.call(0, Read::Range(range.clone())) else { panic!() };
        assert_eq!((page.count, page.more), (count, count > 7));
        range.keys = range.keys.after(&page.items.last().unwrap().key);
        if range.revision.replace(range.revision.unwrap_or(page.revision)).is_none() {
            (0..50).for_each(|key| _ = cluster.call(0, set(&format!("j{key}"))).unwrap());
            // Counting would now exceed the main loop's budget, and wait for a job.
            cluster.nodes[0].0.state.config.limits.inline_work_max = 20;
            cluster.held_kind = Some(JobKind::Query);
        }
    }
}

#[test]
fn sort_is_too_large_or_not_whatever_is_cached() {
    let keys_of_all = Range { keys_only: true, ..Range::new(KeyRange::Prefix(Bytes::new())) };
    let sorted = Read::Range(Range { sort_by: SortBy::Value, ..keys_of_all });
    for (reply_bytes_max, fits) in [(30_000, false), (60_000, true)] {
        for cache_bytes in [0, u64::MAX] {
            let mut cluster = cluster_with(std::iter::empty());
            let limits = &mut cluster.nodes[0].0.state.config.limits;
            limits.values.cache_bytes = cache_bytes;
            limits.reply_bytes_max = reply_bytes_max;
            for key in ["c", "d", "e", "f"] {
                cluster.call(0, put(key, &key.repeat(50))).unwrap();
            }
            cluster.run(SECOND);
            assert_eq!(cluster.call(0, sorted.clone()).is_ok(), fits, "cache {cache_bytes}");
        }
    }
}

#[test]
fn job_reads_nothing_more_once_its_client_has_gone() {
    let mut cluster =
        Cluster { held_kind: Some(JobKind::Query), ..cluster_with(std::iter::empty()) };
    let ticket = cluster.submit(0, sorted_by_value(None));
    cluster.run(STEP * 4);
    cluster.inputs.push((0, Input::Release(ticket)));
    cluster.run(STEP);
    let job = cluster.driver().jobs.pop_back().unwrap();
    assert_eq!(cluster.cancelled, [job.ticket().unwrap()]);

    let flag = CancelFlag::default();
    flag.cancel();
    cluster.inputs.push((0, Input::JobDone(job.run_until(flag))));
    cluster.held_kind = None;
    cluster.run(STEP * 4);
    assert_eq!(cluster.take_read_bytes(), 0);
    cluster.call(0, sorted_by_value(None)).expect("the slot is free again");
}

#[test]
fn writes_that_compare_or_keep_large_values_do_not_queue_up_in_the_log() {
    let compare =
        write_if(vec![comparison(KeyRange::Key("k0".into()), Relation::Greater, "".into())]);
    let keep = Txn::from(Op::Put(Put { value: None, ..Put::new("k0".into(), Bytes::new()) }));
    for txn in [compare, keep] {
        let mut cluster = cluster_with([vec![0; 1 << 20].into()].into_iter());
        let before = cluster.nodes[0].0.raft().log().last_index();
        (0..100).for_each(|_| _ = cluster.submit(0, txn.clone()));
        cluster.flow = OTHER_TENANT;
        let small = cluster.submit(0, set("small"));
        cluster.run(STEP);
        // A tenant has half of the window of 8 MiB.
        assert_eq!(cluster.nodes[0].0.raft().log().last_index().0 - before.0, 4 + 1);
        cluster.run(STEP * 8);
        assert!(cluster.reply(small).unwrap().is_ok());
    }
}

#[test]
fn comparison_of_a_range_fails_before_it_reads_hundreds_of_values() {
    let mut cluster = cluster_with((0..300).map(|_| large("x")));
    let compare = |prefix: &str| {
        write_if(vec![comparison(KeyRange::Prefix(prefix.into()), Relation::Greater, "".into())])
    };
    assert_eq!(cluster.call(0, compare("k")), Err(Error::TooManyOperations));
    cluster.call(0, compare("k1")).unwrap();
}

#[test]
fn cold_reads_of_one_tenant_leave_a_job_for_another() {
    let mut cluster = Cluster { held_kind: Some(JobKind::Load), ..Cluster::new(1) };
    for _ in 0..5 {
        cluster.submit(0, Read::get("a".into()));
        cluster.run(STEP * 2);
    }
    assert_eq!(cluster.driver().jobs.len(), 2);
    cluster.flow = OTHER_TENANT;
    let ticket = cluster.submit(0, Read::get("b".into()));
    cluster.run(STEP * 2);
    let job = cluster.driver().jobs.remove(2).unwrap();
    cluster.inputs.push((0, Input::JobDone(job.run())));
    cluster.run(STEP * 2);
    assert!(cluster.reply(ticket).unwrap().is_ok());
}

#[test]
fn slow_checkpoint_holds_back_only_the_tenant_that_fills_the_memory() {
    let mut cluster = Cluster { holds_checkpoints: true, ..Cluster::new(1) };
    cluster.nodes[0].0.state.config.limits.values.dirty_bytes_max = 1 << 20;
    let heavy = || Write::set("heavy".into(), vec![0; 100 << 10].into(), Condition::Any);
    while cluster.nodes[0].0.store().values().dirty_bytes() <= 3 << 18 {
        cluster.call(0, heavy()).unwrap();
    }
    let waiting = cluster.submit(0, heavy());
    cluster.call(0, set("small")).expect("a small value is never dirty");
    cluster.flow = OTHER_TENANT;
    cluster.call(0, put("light", "x")).expect("this tenant has added little");
    assert_eq!(cluster.reply(waiting), None);
}
