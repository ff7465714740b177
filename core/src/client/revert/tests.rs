use super::*;
use crate::config::Limits;
use crate::error::Error;
use crate::id::Index;
use crate::request::{Reply, Request};
use crate::store::changes::{ChangeQuery, Moment};
use crate::store::command::{Command, Condition, Outcome, Write};
use crate::store::txn::TxnResult;
use crate::store::undo::UndoSource;
use crate::store::{Budget, Store};
use crate::time::ClusterTime;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

const LIMITS: TxnLimits = TxnLimits { operations_max: 4, bytes_max: 24 };

fn apply(store: &mut Store, write: Write) -> Outcome {
    store.apply(Index(1), ClusterTime(0), &Command::new(None, write)).1.unwrap()
}

fn succeeds(store: &mut Store, txn: Txn) -> bool {
    matches!(apply(store, Write::Txn(txn)), Outcome::Txn(outcome) if outcome.path & 1 == 1)
}

fn write_randomly(store: &mut Store, rng: &mut Pcg32, count: u32) {
    for _ in 0..count {
        let mut below = |bound| rng.next_u32() % bound;
        let key = Bytes::from(format!("k{}", below(12)));
        let lease = (below(4) == 0).then_some(LeaseId(1));
        let put = Put { lease, ..Put::new(key.clone(), "v".repeat(below(3) as usize * 4).into()) };
        let txn = if below(3) == 0 { Condition::Any.delete(key) } else { Condition::Any.put(put) };
        succeeds(store, txn);
    }
}

fn from_history(store: &Store, since: Revision) -> Vec<Difference> {
    let query = ChangeQuery::new(KeyRange::Prefix("k".into()), Some(Moment::Revision(since)));
    let (mut next, mut diff) = (Some(ChangeQuery { previous: true, ..query }), Diff::default());
    let limits = Limits { list_keys_max: 3, ..Limits::default() };
    while let Some(query) = next {
        let page = Budget::unlimited(|budget| {
            store.changes(UndoSource::default(), &query, &limits, budget)
        })
        .unwrap();
        next = query.after(&page);
        page.changes.into_iter().for_each(|change| diff.add_change(change));
    }
    diff.finish()
}

fn contents(store: &Store) -> Vec<(Bytes, Option<Bytes>, Option<LeaseId>)> {
    store.items().map(|item| (item.key, item.value, item.lease)).collect()
}

/// A store, and the same store after further writes.
fn old_and_new(rng: &mut Pcg32) -> (Store, Store) {
    let mut store = Store::default();
    apply(&mut store, Write::Grant { id: Some(LeaseId(1)), ttl: 60 });
    write_randomly(&mut store, rng, 15);
    let old = store.clone();
    write_randomly(&mut store, rng, 30);
    (old, store)
}

#[test]
fn history_and_two_states_give_the_same_transactions() {
    for seed in 0..200 {
        let (old, new) = old_and_new(&mut Pcg32::seed_from_u64(seed));
        let mut diff = Diff::of(old.items());
        new.items().for_each(|item| diff.add_current(item));
        let expected = from_history(&new, old.revision());
        let is_equal = transactions(&diff.finish(), LIMITS).eq(transactions(&expected, LIMITS));
        assert!(is_equal, "seed {seed}");
    }
}

#[test]
fn an_interrupted_revert_can_be_repeated_and_respects_the_limits() {
    for seed in 0..200 {
        let (old, mut store) = old_and_new(&mut Pcg32::seed_from_u64(seed));
        let mut planned = usize::MAX;
        while let [first, rest @ ..] =
            &transactions(&from_history(&store, old.revision()), LIMITS).collect::<Vec<_>>()[..]
        {
            assert!(first.length() <= 4 && first.size() <= 24 && rest.len() < planned);
            assert!(succeeds(&mut store, first.clone()));
            planned = rest.len();
        }
        assert_eq!(contents(&store), contents(&old), "seed {seed}");
    }
}

#[test]
fn a_change_after_the_comparison_is_never_overwritten() {
    let unlimited = TxnLimits { operations_max: u64::MAX, bytes_max: u64::MAX };
    let mut refused = 0;
    for seed in 0..200 {
        let mut rng = Pcg32::seed_from_u64(seed);
        let (old, mut store) = old_and_new(&mut rng);
        let (differences, compared) = (from_history(&store, old.revision()), store.revision());
        write_randomly(&mut store, &mut rng, 1);
        let later: Vec<_> = from_history(&store, compared);
        let [txn] = transactions(&differences, unlimited).collect::<Vec<_>>().try_into().unwrap();
        refused += u32::from(!succeeds(&mut store, txn));
        assert!(later.iter().all(|it| store.get(&it.key) == it.new), "seed {seed}");
    }
    assert!((1..200).contains(&refused));
}

/// Serves the requests of `revert` until it has none left, or stops.
fn drive(revert: &mut Revert, store: &mut Store) -> Result<(), Error> {
    while let Some(request) = revert.next_request() {
        revert.on_response(match request {
            Request::Read { read, .. } => {
                Budget::unlimited(|budget| store.read(&read, &Limits::default(), budget))
            }
            Request::Write { write, .. } => {
                store.apply(Index(1), ClusterTime(0), &Command::new(None, write)).1.map(|outcome| {
                    let Outcome::Txn(outcome) = outcome else { panic!("unexpected {outcome:?}") };
                    let (revision, succeeded) = (outcome.revision, outcome.path & 1 == 1);
                    Reply::Txn(TxnResult { revision, succeeded, results: vec![], receipt: None })
                })
            }
            _ => panic!("unexpected {request:?}"),
        })?;
    }
    Ok(())
}

/// The previewed revert of a delete of `k0` to `k9`. The value of `k0` is too large, and `k7` to
/// `k9` have the leases 7 to 9, of which 7 has ended.
fn previewed() -> (Revert, Store) {
    let mut store = Store::default();
    for index in 0..10 {
        let lease = (index >= 7).then_some(LeaseId(index));
        apply(&mut store, Write::Grant { id: lease, ttl: 60 });
        let value = "v".repeat(if index == 0 { 21 } else { 1 });
        let put = Put { lease, ..Put::new(format!("k{index}").into(), value.into()) };
        succeeds(&mut store, Condition::Any.put(put));
    }
    let (since, keys) = (store.revision(), KeyRange::Prefix("k".into()));
    succeeds(&mut store, Op::Delete(Delete { keys, previous: false }).into());
    apply(&mut store, Write::Revoke { id: LeaseId(7) });
    let mut revert = Revert::new(from_history(&store, since), LIMITS);
    drive(&mut revert, &mut store).unwrap();
    (revert, store)
}

fn skipped(revert: &Revert) -> Vec<(&[u8], Skip)> {
    revert.skipped().iter().map(|(difference, reason)| (&difference.key[..], *reason)).collect()
}

#[test]
fn a_preview_writes_nothing_and_names_the_skipped_keys() {
    let (revert, store) = previewed();
    assert_eq!(store.items().count(), 0);
    assert_eq!(
        revert.summary(),
        Summary { create: 8, change: 0, delete: 0, leased: 2, transactions: 2 }
    );
    assert_eq!(skipped(&revert), [(&b"k0"[..], Skip::TooLarge), (b"k7", Skip::LeaseEnded)]);
}

#[test]
fn a_lease_that_ends_after_the_preview_skips_only_its_keys() {
    let (mut revert, mut store) = previewed();
    apply(&mut store, Write::Revoke { id: LeaseId(8) });
    revert.confirm();
    drive(&mut revert, &mut store).unwrap();
    assert_eq!(skipped(&revert)[2..], [(&b"k8"[..], Skip::LeaseEnded)]);
    let expected = Progress { keys: 7, transactions: 2, revision: Some(store.revision()) };
    assert_eq!((revert.progress(), revert.total(), store.items().count()), (expected, 7, 7));
    assert_eq!(store.get(b"k9").unwrap().lease, Some(LeaseId(9)));
}

#[test]
fn a_revert_stops_at_the_transaction_with_a_changed_key() {
    let (mut revert, mut store) = previewed();
    apply(&mut store, Write::set("k5".into(), "later".into(), Condition::Any));
    revert.confirm();
    assert_eq!(drive(&mut revert, &mut store), Err(Error::ConditionFailed { revision: None }));
    assert_eq!((revert.progress().keys, revert.pending().len()), (4, 4));
}

#[test]
fn a_missing_lease_that_no_key_accounts_for_is_not_retried_forever() {
    let (mut revert, _) = previewed();
    revert = Revert::new(revert.pending()[..1].to_vec(), LIMITS);
    revert.confirm();
    assert_eq!(revert.on_response(Err(Error::LeaseNotFound)), Ok(()));
    assert_eq!(revert.on_response(Err(Error::LeaseNotFound)), Err(Error::LeaseNotFound));
}

#[test]
fn keys_of_locks_and_elections_are_skipped() {
    let (mut store, lease) = (Store::default(), Some(LeaseId(0x1f)));
    let put = |key: &str, value: &str, lease| {
        Condition::Any.put(Put { lease, ..Put::new(key.into(), value.into()) })
    };
    apply(&mut store, Write::Grant { id: lease, ttl: 60 });
    succeeds(&mut store, put("k/released/1f", "", lease));
    succeeds(&mut store, put("k/leader/1f", "old", lease));
    let since = store.revision();
    succeeds(&mut store, Condition::Any.delete("k/released/1f".into()));
    for (key, lease) in
        [("k/leader/1f", lease), ("k/held/1f", lease), ("k/11f", lease), ("k/1f", None)]
    {
        succeeds(&mut store, put(key, "new", lease));
    }
    let revert = Revert::new(from_history(&store, since), LIMITS);
    let skipped = revert.skipped().iter().map(|(it, reason)| (it.key.clone(), *reason));
    let locks = ["k/held/1f", "k/leader/1f", "k/released/1f"];
    assert_eq!(Vec::from_iter(skipped), locks.map(|key| (Bytes::from(key), Skip::Lock)));
    assert_eq!(revert.pending().len(), 2);
}
