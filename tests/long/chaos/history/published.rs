//! A second verdict on every history, from a linearizability checker that we did not write: the
//! crate `todc-utils`, which uses the same algorithm as Porcupine. Only the specification of a key
//! is ours, and it shares no code with that of our own checker.

use raft_kv_protocol::api::Condition;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::Revision;
use raft_kv_sim::linearizability::{Call, Operation, Outcome};
use std::cell::Cell;
use std::rc::Rc;
use todc_utils::{Action, History, Specification, WGLChecker};

/// The steps after which a search is given up. The checker has no timeout, and each step can take
/// about 1 KiB. Unlike a timeout, this gives the same verdict on a busy machine.
const STEPS_MAX: u32 = 500_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accepted,
    Rejected,
    /// The search was given up.
    Undecided,
}

/// Judges the operations on one key.
pub(crate) fn check(history: &[Operation]) -> Verdict {
    search(history, STEPS_MAX)
}

fn search(history: &[Operation], steps_max: u32) -> Verdict {
    // The checker wants a response for every call. A write of unknown outcome gets it after a last
    // step, from which on it has no effect. Failed reads and rejected writes are left out.
    const END: (u64, u8) = (u64::MAX, 2);
    const AFTER_END: (u64, u8) = (u64::MAX, 3);
    let steps_left = Rc::new(Cell::new(steps_max));
    let step = |operation| Rc::new(Step { operation, steps_left: steps_left.clone() });
    let mut spans = vec![(END, END, step(None))];
    for operation in history {
        // At equal times calls sort before responses, so operations that touch are concurrent.
        let returned = match (operation.returned, &operation.result) {
            (Some(returned), Some(_)) => (returned, 1),
            (None, _) if operation.call != Call::Get => AFTER_END,
            _ => continue,
        };
        spans.push(((operation.invoked, 0), returned, step(Some(operation.clone()))));
    }
    let mut actions = Vec::new();
    for (process, (invoked, returned, step)) in spans.into_iter().enumerate() {
        actions.push((invoked, (process, Action::Call(step.clone()))));
        actions.push((returned, (process, Action::Response(step))));
    }
    actions.sort_by_key(|(time, _)| *time);
    let actions = actions.into_iter().map(|(_, action)| action).collect();
    match WGLChecker::<Key>::is_linearizable(History::from_actions(actions)) {
        true => Verdict::Accepted,
        false if steps_left.get() == 0 => Verdict::Undecided,
        false => Verdict::Rejected,
    }
}

#[derive(Debug)]
struct Step {
    /// `None` marks the end of the history.
    operation: Option<Operation>,
    /// Once it is 0, every step is refused, which ends the search.
    steps_left: Rc<Cell<u32>>,
}

/// The state of one key.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Key {
    value: Option<Bytes>,
    /// The latest revision of the key that is known.
    revision: Revision,
    /// A write of unknown outcome has followed, at a revision that no response has shown yet.
    is_newer: bool,
    has_ended: bool,
}

impl Specification for Key {
    type State = Self;
    type Operation = Rc<Step>;

    fn init() -> Self {
        Self::default()
    }

    fn apply(step: &Rc<Step>, key: &Self) -> (bool, Self) {
        let next = match &step.operation {
            Some(operation) if !key.has_ended => key.after(operation),
            _ => Some(Self { has_ended: true, ..Self::default() }),
        };
        match next.zip(step.steps_left.get().checked_sub(1)) {
            Some((next, left)) => {
                step.steps_left.set(left);
                (true, next)
            }
            None => (false, Self::default()),
        }
    }
}

impl Key {
    /// The state after `operation`, or `None` if it cannot have had its result in this state.
    fn after(&self, operation: &Operation) -> Option<Self> {
        let (value, condition) = match &operation.call {
            Call::Set { value, condition } => (Some(value.clone()), condition),
            Call::Delete { condition } => (None, condition),
            Call::Get => (None, &Condition::Any),
        };
        match &operation.result {
            Some(Outcome::NotFound) => self.seen_at(None),
            Some(Outcome::Value { value, revision }) => {
                self.seen_at(Some(*revision)).filter(|key| key.value.as_ref() == Some(value))
            }
            Some(Outcome::ConditionFailed { revision }) => {
                self.seen_at(*revision).filter(|key| !key.meets(condition))
            }
            _ if !self.meets(condition) => None,
            Some(Outcome::Written { existed, .. }) if *existed != self.value.is_some() => None,
            // A delete of a missing key creates no revision.
            _ if value.is_none() && self.value.is_none() => Some(self.clone()),
            Some(Outcome::Written { revision, .. }) => (*revision > self.revision)
                .then_some(Self { value, revision: *revision, ..Self::default() }),
            None => Some(Self { value, is_newer: true, ..self.clone() }),
        }
    }

    /// The state after a response has shown the key at `revision`, or as missing, if that can be.
    fn seen_at(&self, revision: Option<Revision>) -> Option<Self> {
        let Some(revision) = revision else { return self.value.is_none().then(|| self.clone()) };
        let fits = if self.is_newer { revision > self.revision } else { revision == self.revision };
        (fits && self.value.is_some()).then(|| Self { revision, is_newer: false, ..self.clone() })
    }

    fn meets(&self, condition: &Condition) -> bool {
        match condition {
            Condition::Any => true,
            Condition::Absent => self.value.is_none(),
            Condition::Value(value) => self.value.as_ref() == Some(value),
            Condition::Revision(revision) => self.seen_at(Some(*revision)).is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Verdict::{Accepted, Rejected, Undecided};
    use super::*;
    use crate::history::tests::{get, set};

    #[test]
    fn read_is_stale_once_a_later_write_has_returned() {
        let read_at = |time| [set(0, "a", Some(3)), set(2, "b", Some(4)), get(time, "a", 3)];
        assert_eq!([3, 4].map(|time| check(&read_at(time))), [Accepted, Rejected]);
    }

    #[test]
    fn write_of_unknown_outcome_takes_effect_late_or_never_but_not_twice() {
        let mut history = vec![set(0, "a", Some(3)), set(2, "b", None), get(4, "a", 3)];
        assert_eq!(check(&history), Accepted);
        history.push(get(6, "b", 5));
        assert_eq!(check(&history), Accepted);
        for last in [get(8, "a", 3), get(8, "b", 6)] {
            assert_eq!(check(&[&history[..], &[last]].concat()), Rejected);
        }
    }

    #[test]
    fn two_swaps_of_one_revision_cannot_both_succeed() {
        let swap = |revision| {
            let call = Call::Set { value: "b".into(), condition: Condition::Revision(Revision(3)) };
            Operation { call, ..set(2, "b", Some(revision)) }
        };
        assert_eq!(check(&[set(0, "a", Some(3)), swap(4)]), Accepted);
        assert_eq!(check(&[set(0, "a", Some(3)), swap(4), swap(5)]), Rejected);
    }

    #[test]
    fn search_that_is_given_up_is_undecided() {
        let history = [set(0, "a", Some(3)), get(2, "a", 3)];
        assert_eq!([2, 3].map(|steps| search(&history, steps)), [Undecided, Accepted]);
    }
}
