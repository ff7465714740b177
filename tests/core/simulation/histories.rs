//! Tests of both linearizability checkers, the search and the certificate. They must accept real
//! histories and reject mutated ones.

use raft_kv_protocol::id::Revision;
use raft_kv_sim::linearizability::certificate::{Effect, certify};
use raft_kv_sim::linearizability::{Call, Operation, Outcome, check};
use raft_kv_sim::{Options, Sim};
use raft_kv_testbed::sweep;
use std::collections::BTreeSet;
use std::sync::LazyLock;

/// A seed, the operations of its clients, and their effects.
type History = (u64, Vec<Operation>, Vec<Effect>);

/// Enough histories for each mutation to apply in many places.
fn seeds() -> u64 {
    sweep::size(10, 60)
}

#[test]
fn both_checkers_accept_real_histories() {
    for (seed, history, effects) in histories() {
        assert_eq!(certify(&history, &effects).map(drop), Ok(()), "seed {seed}");
        assert_eq!(check(&history), Ok(()), "seed {seed}");
    }
}

#[test]
fn swapped_read_results_are_rejected() {
    let is_read = |operation: &Operation| matches!(operation.result, Some(Outcome::Value { .. }));
    assert_rejected(|history, at| {
        let later = (at + 1..history.len()).find(|later| {
            let (one, other) = (&history[at], &history[*later]);
            is_read(one)
                && is_read(other)
                && one.key == other.key
                && one.result != other.result
                && one.returned < Some(other.invoked)
        })?;
        let result = history[at].result.clone();
        history[at].result = std::mem::replace(&mut history[later].result, result);
        Some(())
    });
}

#[test]
fn a_read_of_a_missing_write_is_rejected() {
    assert_rejected(|history, at| {
        let revision = created_revision(&history[at])?;
        let is_seen = history.iter().any(|other| match &other.result {
            Some(Outcome::Value { revision: seen, .. }) => *seen == revision,
            _ => false,
        });
        // An identical request could explain the read too.
        let call = |operation: &Operation| (operation.key.clone(), operation.call.clone());
        let is_only = history.iter().filter(|other| call(other) == call(&history[at])).count() == 1;
        (is_seen && is_only).then(|| drop(history.remove(at)))
    });
}

#[test]
fn a_stale_read_is_rejected() {
    assert_rejected(|history, at| {
        let Some(Outcome::Value { revision, .. }) = history[at].result else { return None };
        let (key, invoked) = (history[at].key.clone(), history[at].invoked);
        let older = history.iter().filter(|other| other.key == key).find_map(|other| {
            match (&other.call, &other.result) {
                (Call::Set { value, .. }, Some(Outcome::Written { revision: old, .. }))
                    if *old < revision =>
                {
                    Some((value.clone(), *old))
                }
                _ => None,
            }
        });
        let is_known = history.iter().any(|other| {
            other.key == key
                && created_revision(other) == Some(revision)
                && other.returned.is_some_and(|returned| returned < invoked)
        });
        let (value, revision) = older.filter(|_| is_known)?;
        history[at].result = Some(Outcome::Value { value, revision });
        Some(())
    });
}

#[test]
fn a_lost_write_is_rejected() {
    assert_rejected(|history, at| {
        let Some(Outcome::Value { .. }) = history[at].result else { return None };
        let key = history[at].key.clone();
        let mut others = history.iter().filter(|other| other.key == key);
        // Applies if the key is never deleted, and a write was acknowledged before the read.
        let kept = others.clone().all(|other| !matches!(other.call, Call::Delete { .. }));
        let known = others.any(|other| {
            other.returned.is_some_and(|returned| returned < history[at].invoked)
                && matches!(other.result, Some(Outcome::Written { .. }))
        });
        (kept && known).then(|| history[at].result = Some(Outcome::NotFound))
    });
}

#[test]
fn a_write_that_is_acknowledged_twice_is_rejected() {
    assert_rejected(|history, at| {
        created_revision(&history[at])?;
        let again = history[at].clone();
        history.push(Operation { client: again.client + 1_000, ..again });
        Some(())
    });
}

#[test]
fn a_wrong_existed_flag_is_rejected() {
    assert_rejected(|history, at| {
        // A write of unknown outcome could make either value of the flag valid.
        let (key, all_known) = (&history[at].key, |other: &Operation| other.result.is_some());
        if !history.iter().filter(|other| other.key == *key).all(all_known) {
            return None;
        }
        let Some(Outcome::Written { existed, .. }) = &mut history[at].result else { return None };
        *existed = !*existed;
        Some(())
    });
}

#[test]
fn an_unrequested_write_is_rejected_by_the_certificate() {
    // The search cannot detect this: the write appears only in the log, not in the history.
    for (seed, history, mut effects) in histories() {
        let Some(last) = effects.last() else { continue };
        let is_identical =
            |o: &Operation| o.returned.is_none() && (&o.key, &o.call) == (&last.key, &last.call);
        if history.iter().any(is_identical) {
            // An identical write of unknown outcome would explain the extra entry.
            continue;
        }
        let again = Effect {
            index: last.index.next(),
            revision: last.revision.next(),
            existed: true,
            ..last.clone()
        };
        effects.push(again);
        assert!(certify(&history, &effects).is_err(), "seed {seed}");
    }
}

/// The revision that an acknowledged write created. Deleting an absent key creates none.
fn created_revision(operation: &Operation) -> Option<Revision> {
    let Some(Outcome::Written { revision, existed }) = operation.result else { return None };
    (existed || matches!(operation.call, Call::Set { .. })).then_some(revision)
}

/// The seed, client history and committed writes of each run.
fn histories() -> impl Iterator<Item = History> {
    // The runs take longer than the checks, so all tests share them.
    static ALL: LazyLock<Vec<History>> = LazyLock::new(|| (0..seeds()).map(history_of).collect());
    ALL.iter().cloned()
}

fn history_of(seed: u64) -> History {
    let mut sim = Sim::new(Options::swarm(seed));
    while sim.step() {}
    let history: Vec<Operation> = sim.history().iter().cloned().collect();
    // The clients that keep no history have keys of their own.
    let keys: BTreeSet<_> = history.iter().map(|operation| operation.key.clone()).collect();
    let effects = sim.effects().iter().filter(|effect| keys.contains(&effect.key));
    (seed, history, effects.cloned().collect())
}

/// Applies `mutate` at up to 4 positions of each history, and asserts that both checkers reject the
/// result. `mutate` returns `None` at a position where it does not apply.
fn assert_rejected(mutate: impl Fn(&mut Vec<Operation>, usize) -> Option<()>) {
    let mut mutations = 0;
    for (seed, history, effects) in histories() {
        let positions = (0..history.len()).filter_map(|at| {
            let mut mutated = history.clone();
            mutate(&mut mutated, at).map(|()| (at, mutated))
        });
        for (at, mutated) in positions.step_by(5).take(4) {
            let operation = &history[at];
            assert!(certify(&mutated, &effects).is_err(), "seed {seed}: {operation}");
            assert!(check(&mutated).is_err(), "seed {seed}: {operation}");
            mutations += 1;
        }
    }
    assert!(mutations > seeds() / 2, "only {mutations} mutations applied");
}
