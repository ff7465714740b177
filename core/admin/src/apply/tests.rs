use super::*;
use raft_kv_protocol::api::{Caller, Command, Condition, ELEMENTS_MAX, Outcome, Put, Write};
use raft_kv_protocol::config::{Limits, REQUEST_BYTES_DEFAULT, TXN_OPS_CEILING};
use raft_kv_protocol::id::{Index, LeaseId};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::ClusterTime;
use raft_kv_store::Store;
use rand_core::{Rng as _, SeedableRng as _};
use rand_pcg::Pcg32;

const LARGE: TxnLimits =
    TxnLimits { operations_max: TXN_OPS_CEILING as u64, bytes_max: REQUEST_BYTES_DEFAULT as u64 };

fn execute(store: &mut Store, write: Write) -> Result<Outcome, Error> {
    store.apply(Index(1), ClusterTime(0), &Command::of(Caller::Anonymous, None, write)).1
}

/// Makes one revision for each word: `KEY=VALUE`, `KEY=@` with a lease, or a key to delete.
fn run(store: &mut Store, script: &str) {
    for word in script.split_whitespace() {
        let lease = word.ends_with('@').then_some(LeaseId(1));
        drop(execute(store, Write::Grant { id: Some(LeaseId(1)), ttl: 60 }));
        let txn = match word.split_once('=') {
            Some((key, it)) => Condition::Any.put(Put { lease, ..Put::new(key.into(), it.into()) }),
            None => Condition::Any.delete(word.into()),
        };
        execute(store, Write::Txn(txn)).unwrap();
    }
}

fn desired(script: &str, prunes: bool) -> Desired {
    let pairs = script.split_whitespace().map(|word| word.split_once('=').unwrap());
    Desired {
        values: pairs.map(|(key, value)| (key.into(), value.into())).collect(),
        prunes,
        ..Desired::default()
    }
}

fn plan(store: &Store, desired: &Desired, limits: TxnLimits) -> Plan {
    Plan::new(desired, store.items().collect(), store.revision(), limits).unwrap()
}

/// Sends the next transaction to a node with these limits, and returns whether it was written.
fn write(store: &mut Store, plan: &mut Plan, limits: TxnLimits) -> bool {
    let txn = plan.next_txn().unwrap();
    assert!(txn.shape().elements as u64 <= 3 * limits.operations_max);
    let (txn_ops_max, request_bytes_max) =
        (limits.operations_max as usize, limits.bytes_max as usize);
    let node = Limits { txn_ops_max, request_bytes_max, ..Limits::default() };
    Request::from(txn.clone()).validate(&node).unwrap();
    let response = match execute(store, Write::Txn(txn)) {
        Ok(Outcome::Txn(outcome)) => outcome.omitted(),
        outcome => outcome.unwrap_err(),
    };
    plan.on_response(Err(response)).unwrap()
}

fn contents(store: &Store) -> String {
    let items = store.items().map(|it| [&it.key[..], b"=", &it.value.unwrap()].concat());
    String::from_utf8(Vec::from_iter(items).join(&b' ')).unwrap()
}

#[test]
fn only_differences_are_written_and_leased_keys_stay() {
    for (prunes, result) in [(false, "a=1 b=3 c=@ d=@ e=5 f=6"), (true, "a=1 b=3 c=@ d=@ f=6")] {
        let mut store = Store::default();
        run(&mut store, "a=1 b=2 c=@ d=@ e=5");
        let desired = desired("a=1 b=3 c=4 f=6", prunes);
        let mut first = plan(&store, &desired, LARGE);
        assert!(write(&mut store, &mut first, LARGE) && first.next_txn().is_none());
        assert_eq!((&*contents(&store), store.revision()), (result, Revision(7)));
        assert_eq!(store.items().next().unwrap().mod_revision, Revision(2));
        let second = plan(&store, &desired, LARGE);
        assert_eq!((second.steps().len(), second.keys_left()), (1, 0));
    }
}

#[test]
fn change_of_a_managed_key_fails_the_transaction_and_any_other_does_not() {
    for (change, key) in
        [("a=9", "a"), ("b=9", "b"), ("b", "b"), ("c=9", "c"), ("e=9", "e"), ("d=9", "")]
    {
        let mut store = Store::default();
        run(&mut store, "a=1 b=2 c=3 d=4");
        let desired = desired("a=1 b=0 c=3 e=5", false);
        let mut shown = plan(&store, &desired, LARGE);
        run(&mut store, change);
        let revision = store.revision();
        assert_eq!(write(&mut store, &mut shown, LARGE), key.is_empty(), "{change}");
        if !key.is_empty() {
            assert_eq!(store.revision(), revision);
            assert_eq!(shown.refresh(plan(&store, &desired, LARGE)), Err(Changed(key.into())));
        }
    }
}

#[test]
fn new_key_between_the_written_ones_only_costs_a_refresh() {
    let (mut store, desired) = (Store::default(), desired("a=1 c=3", true));
    let mut shown = plan(&store, &desired, LARGE);
    run(&mut store, "b=@");
    assert!(!write(&mut store, &mut shown, LARGE));
    shown.refresh(plan(&store, &desired, LARGE)).unwrap();
    assert!(write(&mut store, &mut shown, LARGE));
    assert_eq!(contents(&store), "a=1 b=@ c=3");
}

#[test]
fn many_small_keys_are_one_revision_whether_they_are_created_or_changed() {
    let mut store = Store::default();
    for value in ["1", "2"] {
        let values = (0..ELEMENTS_MAX - 7).map(|n| (format!("app/{n:027}").into(), value.into()));
        let mut plan = plan(
            &store,
            &Desired { values: values.collect(), prunes: true, ..Desired::default() },
            LARGE,
        );
        assert!(write(&mut store, &mut plan, LARGE) && plan.next_txn().is_none());
    }
}

#[test]
fn value_that_fits_no_request_is_refused_before_any_write() {
    let limits = TxnLimits { bytes_max: 8, ..LARGE };
    let plan = |script| Plan::new(&desired(script, false), Vec::new(), Revision(1), limits);
    assert_eq!(plan("a=1 b=123456").unwrap().preview().transactions(), 2);
    assert_eq!(plan("a=1 b=1234567").unwrap_err(), TooLarge("b".into()));
}

#[test]
fn plans_of_any_size_never_replace_a_version_that_the_preview_has_not_shown() {
    for seed in 0..2_000 {
        let mut random = Pcg32::seed_from_u64(seed);
        let mut below = |bound: u32| random.next_u32() % bound;
        let operations_max = [1, 2, 13, 16][below(4) as usize];
        let limits = TxnLimits { operations_max, bytes_max: 10 + u64::from(below(300)) };
        let mut words = |count, values: &[&str]| -> String {
            let word = |_| format!("{}{} ", below(60), values[below(values.len() as u32) as usize]);
            (0..count).map(word).collect()
        };
        let (mut store, changes) = (Store::default(), ["=1", "=2", "=1", "=2", "=@", ""]);
        run(&mut store, &words(seed % 50, &changes));
        let desired = desired(&words(60, &["=1", "=2"]), seed % 3 == 0);
        let mut plan_now = plan(&store, &desired, limits);
        let shown = plan_now.steps().to_vec();
        let mut is_stopped = false;
        while plan_now.next_txn().is_some() && !is_stopped {
            run(&mut store, &words(seed % 2, &changes));
            let before = BTreeMap::from_iter(store.items().map(|item| (item.key.clone(), item)));
            if !write(&mut store, &mut plan_now, limits) {
                assert_eq!(seed % 2, 1, "seed {seed}: nobody has interfered");
                is_stopped = plan_now.refresh(plan(&store, &desired, limits)).is_err();
            }
            let after = BTreeMap::from_iter(store.items().map(|item| (item.key.clone(), item)));
            for key in before.keys().chain(after.keys()) {
                if before.get(key) != after.get(key) {
                    let step = shown.iter().find(|step| step.key == *key).unwrap();
                    assert_eq!((step.new.as_ref(), step.skip), (before.get(key), None), "{seed}");
                }
            }
        }
        assert!(seed % 2 == 1 || plan(&store, &desired, limits).keys_left() == 0, "seed {seed}");
    }
}
