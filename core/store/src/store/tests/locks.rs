//! A client's recipes for locks, against a real store.

use crate::store::{Store, WorkBudget};
use raft_kv_protocol::api::{
    Command, Compare, Delete, KeyRange, Op, Outcome, Put, Read, Receipt, Relation, Target, Txn,
    TxnResult, Watch, Write,
};
use raft_kv_protocol::client::lock::*;
use raft_kv_protocol::id::{Index, LeaseId, Revision};
use raft_kv_protocol::request::{Reply, Request};
use raft_kv_protocol::time::ClusterTime;

/// A store and the index of its last entry.
#[derive(Default)]
struct Log(Store, Index);

/// A store with the leases 1 and 2.
fn store() -> Log {
    let mut store = Log::default();
    for id in [1, 2] {
        apply(&mut store, Write::Grant { id: Some(LeaseId(id)), ttl: 60 });
    }
    store
}

fn apply(Log(store, index): &mut Log, write: Write) -> Outcome {
    *index = index.next();
    store.apply(*index, ClusterTime(0), &Command::new(None, write)).1.unwrap()
}

fn execute(store: &mut Log, request: Request) -> Reply {
    let (Request::Write { write: Write::Txn(txn), .. }
    | Request::Read { read: Read::Txn(txn), .. }) = request
    else {
        panic!("recipes send only transactions");
    };
    txn.validate().unwrap();
    let Outcome::Txn(outcome) = apply(store, Write::Txn(txn.clone())) else { unreachable!() };
    let result = WorkBudget::unlimited(|budget| store.0.txn_result(&txn, outcome, budget));
    let receipt =
        Receipt { index: store.1, replicas: None, replaced: outcome.replaced, conflict: None };
    Reply::Txn(TxnResult { receipt: Some(receipt), ..result.unwrap() })
}

/// Executes up to `calls` of the recipe's calls, and returns the step after them.
fn run<R: Recipe>(store: &mut Log, recipe: &mut R, calls: usize) -> Step<R::Output> {
    let mut step = recipe.advance(None).unwrap();
    for _ in 0..calls {
        let Step::Call(request) = step else { break };
        step = recipe.advance(Some(execute(store, request))).unwrap();
    }
    step
}

/// Runs a call until it holds the lock or waits, and checks which of the two it does.
fn lock(store: &mut Log, lease: u64, unique: u64, is_held: bool) -> Acquire {
    let mut call = Acquire::new(b"lock", LeaseId(lease), None, unique);
    assert_eq!(matches!(run(store, &mut call, 9), Step::Done(_)), is_held);
    call
}

/// A request that executes `op` if the key of `call` does not exist.
fn unless_joined(call: &Acquire, op: Op) -> Request {
    let (keys, target) = (KeyRange::Key(call.key().clone()), Target::CreateRevision(0));
    Txn { compare: vec![Compare { keys, relation: Relation::Equal, target }], ..op.into() }.into()
}

#[test]
fn withdrawal_frees_a_lock_that_nobody_was_told_about() {
    let store = &mut store();
    let abandoned = lock(store, 1, 1, true);
    // A user who may only read the key cannot prevent that.
    let delete = Op::Delete(Delete { keys: KeyRange::Key("other".into()), previous: false });
    execute(store, unless_joined(&abandoned, delete));
    execute(store, abandoned.withdrawal());
    lock(store, 2, 2, true);
}

#[test]
fn neither_of_two_calls_withdraws_the_key_that_the_other_holds() {
    let store = &mut store();
    let calls = [1, 2].map(|unique| lock(store, 1, unique, true));
    assert_eq!(store.0.revision(), Revision(2), "as in etcd, the second call adds no revision");
    for call in calls {
        execute(store, call.withdrawal());
    }
    lock(store, 2, 3, false);
}

#[test]
fn only_the_latest_call_withdraws_a_waiting_key() {
    let store = &mut store();
    lock(store, 1, 1, true);
    let [earlier, later] = [2, 3].map(|unique| lock(store, 2, unique, false));
    execute(store, earlier.withdrawal());
    assert_eq!(store.0.len(), 2);
    execute(store, later.withdrawal());
    assert_eq!(store.0.len(), 1);
}

#[test]
fn withdrawal_spares_a_key_that_etcds_own_recipe_has_adopted() {
    let store = &mut store();
    let abandoned = lock(store, 1, 1, true);
    let put = Put { lease: Some(LeaseId(1)), ..Put::new(abandoned.key().clone(), "".into()) };
    execute(store, unless_joined(&abandoned, Op::Put(put)));
    execute(store, abandoned.withdrawal());
    lock(store, 2, 2, false);
}

#[test]
fn no_step_of_an_abandoned_release_undoes_a_later_lock() {
    for calls in [0, 1] {
        let store = &mut store();
        let mut release = Release::new(lock(store, 1, 1, true).key().clone(), None);
        let Step::Call(delayed) = run(store, &mut release, calls) else { panic!() };
        let key = lock(store, 1, 3, true).key().clone();
        execute(store, delayed);
        let mut waiter = lock(store, 2, 4, false);
        run(store, &mut Release::new(key, None), 9);
        assert!(matches!(run(store, &mut waiter, 9), Step::Done(_)));
    }
}

#[test]
fn no_step_of_an_abandoned_campaign_replaces_a_later_value() {
    let campaign = |value: &str, id| Acquire::new(b"lock", LeaseId(1), Some(value.into()), id);
    for calls in [0, 1] {
        let store = &mut store();
        lock(store, 1, 1, true);
        let Step::Call(delayed) = run(store, &mut campaign("old", 2), calls) else { panic!() };
        run(store, &mut campaign("new", 3), 9);
        execute(store, delayed);
        assert_eq!(store.0.get(b"lock/1").unwrap().value, Some("new".into()));
    }
}

#[test]
fn waiter_joins_again_after_a_late_call_has_withdrawn_its_key() {
    let store = &mut store();
    let holder = lock(store, 1, 1, true);
    let [mut retry, late] = [2, 3].map(|unique| lock(store, 2, unique, false));
    let Request::Write { write, .. } = late.withdrawal() else { panic!() };
    assert!(!write.needs_history(), "a node that cannot apply must still forward it");
    apply(store, write);
    assert!(matches!(run(store, &mut retry, 9), Step::Wait(_)));
    run(store, &mut Release::new(holder.key().clone(), None), 9);
    assert!(matches!(run(store, &mut retry, 9), Step::Done(_)));
}

#[test]
fn releases_share_a_mark_unless_a_lock_call_came_between_them() {
    for is_locked_again in [false, true] {
        let store = &mut store();
        let release = Release::new(lock(store, 1, 1, true).key().clone(), None);
        let Step::Call(delete) = run(store, &mut release.clone(), 1) else { panic!() };
        if is_locked_again {
            lock(store, 1, 2, true);
        }
        run(store, &mut { release }, 1);
        execute(store, delete);
        assert_eq!(store.0.len(), usize::from(is_locked_again));
    }
}

#[test]
fn contender_waits_for_the_one_that_arrived_just_before_it() {
    let store = &mut store();
    apply(store, Write::Grant { id: Some(LeaseId(3)), ttl: 60 });
    // The order of arrival is not that of the keys.
    lock(store, 3, 1, true);
    let second = lock(store, 1, 2, false);
    let mut third = Acquire::new(b"lock", LeaseId(2), None, 3);
    let Step::Wait(watches) = run(store, &mut third, 9) else { panic!() };
    let (keys, from_revision) =
        (KeyRange::Key(second.key().clone()), Some(store.0.revision().next()));
    assert_eq!(watches[0], Watch { from_revision, no_puts: true, ..Watch::new(keys) });
}

#[test]
fn holder_loses_its_place_with_its_lease_also_after_a_proclamation() {
    let store = &mut store();
    for proclaims in [false, true] {
        let lease = LeaseId(1 + u64::from(proclaims));
        let mut call = Acquire::new(b"lock", lease, None, lease.0);
        let Step::Done(Held { place, .. }) = run(store, &mut call, 9) else { panic!() };
        if proclaims {
            execute(store, place.proclaim("value".into(), Some(lease)).into());
        }
        assert!(matches!(run(store, &mut AwaitLoss(place.clone()), 1), Step::Wait(_)));
        apply(store, Write::Revoke { id: lease });
        assert_eq!(run(store, &mut AwaitLoss(place), 1), Step::Done(()));
    }
}

#[test]
fn release_with_an_earlier_token_spares_the_key() {
    let store = &mut store();
    let key = lock(store, 1, 1, true).key().clone();
    run(store, &mut Release::new(key, Some(Revision(1))), 9);
    lock(store, 2, 2, false);
}
