use super::*;
use crate::config::Limits;
use crate::id::Index;
use crate::store::changes::{ChangeQuery, Moment};
use crate::store::command::{Command, Condition, Outcome, Write};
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
        let page = Budget::unlimited(|budget| store.changes(&query, &limits, budget)).unwrap();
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
        let expected = transactions(&from_history(&new, old.revision()), LIMITS);
        assert_eq!(transactions(&diff.finish(), LIMITS), expected, "seed {seed}");
    }
}

#[test]
fn an_interrupted_revert_can_be_repeated_and_respects_the_limits() {
    for seed in 0..200 {
        let (old, mut store) = old_and_new(&mut Pcg32::seed_from_u64(seed));
        let mut planned = usize::MAX;
        while let [first, rest @ ..] =
            &transactions(&from_history(&store, old.revision()), LIMITS)[..]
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
        let [txn] = transactions(&differences, unlimited).try_into().unwrap();
        refused += u32::from(!succeeds(&mut store, txn));
        assert!(later.iter().all(|it| store.get(&it.key) == it.new), "seed {seed}");
    }
    assert!((1..200).contains(&refused));
}
