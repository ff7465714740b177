//! Linearizability checking for histories of key-value operations, recorded from the simulator or
//! from real processes.
//!
//! [`check`] needs only the history and searches for a linearization. [`certificate`] is much
//! faster, but needs the committed log.

pub mod certificate;
mod search;

use crate::display::{Abbreviated, DisplayCondition};
use crate::linearizability::search::Search;
use raft_kv_protocol::api::{Condition, KeyWrite, Read, Session, Write, Written};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Reply, Request};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// One operation of a client on one key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Operation {
    /// The client that issued the operation.
    pub client: u64,
    /// The key that it reads or writes.
    pub key: Bytes,
    /// The request.
    pub call: Call,
    /// The invocation time. All times in a history come from one clock, in any unit.
    pub invoked: u64,
    /// The completion time. `None` means that the outcome is unknown: a write may take effect at
    /// any time after `invoked`, or never.
    pub returned: Option<u64>,
    /// The outcome. `None` means unknown, or, if `returned` is set, definitely not executed.
    pub result: Option<Outcome>,
}

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Sets the key.
    Set {
        /// The new value.
        value: Bytes,
        /// The write's precondition.
        condition: Condition,
    },
    /// Deletes the key.
    Delete {
        /// The write's precondition.
        condition: Condition,
    },
    /// Reads the key.
    Get,
}

impl Call {
    /// The key and call that correspond to `write`, if it is a set or a delete.
    pub fn of(write: &Write) -> Option<(Bytes, Self)> {
        let KeyWrite { key, value, condition } = write.as_key_write()?;
        let call = match value.cloned() {
            Some(value) => Self::Set { value, condition },
            None => Self::Delete { condition },
        };
        Some((key.clone(), call))
    }

    /// The request that makes this call on `key`. The other arguments apply only to a write.
    pub(crate) fn to_request(
        &self,
        key: &Bytes,
        session: Option<Session>,
        count_replicas: bool,
    ) -> Request {
        let write = match self.clone() {
            Self::Get => return Read::get(key.clone()).into(),
            Self::Set { value, condition } => Write::set(key.clone(), value, condition),
            Self::Delete { condition } => Write::delete(key.clone(), condition),
        };
        Request::Write { session, write, count_replicas }
    }
}

/// The response to a [`Call`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The write took effect.
    Written {
        /// The store's revision after the write. Deleting an absent key creates no revision.
        revision: Revision,
        /// Whether the key existed before.
        existed: bool,
    },
    /// The condition did not hold.
    ConditionFailed {
        /// The key's revision, if it existed.
        revision: Option<Revision>,
    },
    /// The read found the key.
    Value {
        /// The value.
        value: Bytes,
        /// The revision that set it.
        revision: Revision,
    },
    /// The read did not find the key.
    NotFound,
}

impl Outcome {
    /// Interprets the reply to a [`Call`]. Returns `None` if no call has such a reply.
    pub fn of(reply: &Reply) -> Option<Self> {
        match reply {
            Reply::Txn(result) => match result.written() {
                Ok(Written { revision, existed }) => Some(Self::Written { revision, existed }),
                Err(Error::ConditionFailed { revision }) => {
                    Some(Self::ConditionFailed { revision })
                }
                Err(_) => None,
            },
            Reply::Range(range) => match &range.items[..] {
                [] => Some(Self::NotFound),
                [item] => {
                    Some(Self::Value { value: item.value.clone()?, revision: item.mod_revision })
                }
                _ => None,
            },
            _ => None,
        }
    }
}

/// The reason why a history could not be shown to be linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Violation {
    /// The operations on one key have no linearization.
    Impossible {
        /// The key.
        key: Bytes,
        /// The longest prefix of a linearization that the search found.
        explained: Vec<Operation>,
        /// The earliest-returning operation outside that prefix. It cannot be linearized next.
        stuck: Box<Operation>,
    },
    /// The search exceeded its step limit, so the history may or may not be linearizable.
    Undecided {
        /// The key.
        key: Bytes,
        /// The number of operations on the key.
        operations: usize,
    },
}

/// Checks that the operations on each key have an order that respects real time and explains every
/// outcome. Uses Wing and Gong's search with Lowe's memoization of visited states.
///
/// # Errors
/// Returns the first key that is not linearizable, or for which the search gave up.
pub fn check<'a>(history: impl IntoIterator<Item = &'a Operation>) -> Result<(), Violation> {
    let mut keys: BTreeMap<&Bytes, Vec<&Operation>> = BTreeMap::new();
    for operation in history.into_iter().filter(|operation| may_have_effect(operation)) {
        keys.entry(&operation.key).or_default().push(operation);
    }
    keys.into_iter().try_for_each(|(key, operations)| Search::new(operations).run(key))
}

/// False for failed reads and for writes that were definitely not executed: neither constrains the
/// order.
fn may_have_effect(operation: &Operation) -> bool {
    let unknown_write = operation.returned.is_none() && operation.call != Call::Get;
    operation.result.is_some() || unknown_write
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Impossible { key, explained, stuck } => {
                let key = Abbreviated(key);
                write!(f, "the operations on {key} are not linearizable; after")?;
                // The last few operations are enough to show the conflict.
                let shown = explained.len().saturating_sub(6);
                for operation in &explained[shown..] {
                    write!(f, " [{operation}]")?;
                }
                write!(f, ", [{stuck}] cannot come next")
            }
            Self::Undecided { key, operations } => write!(
                f,
                "too many possible orders of {operations} operations on {}; use more keys, or \
                 fewer operations of unknown outcome",
                Abbreviated(key)
            ),
        }
    }
}

impl std::error::Error for Violation {}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "client {} from {}", self.client, self.invoked)?;
        match self.returned {
            Some(returned) => write!(f, " to {returned}: ")?,
            None => write!(f, " onwards: ")?,
        }
        match &self.call {
            Call::Set { value, condition } => {
                write!(f, "set {}{}", Abbreviated(value), DisplayCondition(condition))?;
            }
            Call::Delete { condition } => write!(f, "delete{}", DisplayCondition(condition))?,
            Call::Get => write!(f, "get")?,
        }
        match &self.result {
            Some(Outcome::Written { revision, existed }) => {
                let key = if *existed { "existed" } else { "was absent" };
                write!(f, " -> written at revision {revision}, key {key}")
            }
            Some(Outcome::ConditionFailed { revision: Some(revision) }) => {
                write!(f, " -> condition failed, key at revision {revision}")
            }
            Some(Outcome::ConditionFailed { revision: None }) => {
                write!(f, " -> condition failed, key absent")
            }
            Some(Outcome::Value { value, revision }) => {
                write!(f, " -> {} at revision {revision}", Abbreviated(value))
            }
            Some(Outcome::NotFound) => write!(f, " -> not found"),
            None => write!(f, " -> unknown"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A successful set that runs from `times.0` to `times.1` and creates `revision`.
    fn set(client: u64, value: &'static str, times: (u64, u64), revision: u64) -> Operation {
        let existed = revision > 1;
        Operation {
            client,
            key: "k".into(),
            call: Call::Set { value: value.into(), condition: Condition::Any },
            invoked: times.0,
            returned: Some(times.1),
            result: Some(Outcome::Written { revision: Revision(revision), existed }),
        }
    }

    fn get(client: u64, times: (u64, u64), seen: Option<(&'static str, u64)>) -> Operation {
        let value = |(value, at): (&'static str, u64)| Outcome::Value {
            value: value.into(),
            revision: Revision(at),
        };
        Operation {
            call: Call::Get,
            result: Some(seen.map_or(Outcome::NotFound, value)),
            ..set(client, "", times, 0)
        }
    }

    fn only_if(mut operation: Operation, wanted: Condition, result: Outcome) -> Operation {
        if let Call::Set { condition, .. } = &mut operation.call {
            *condition = wanted;
        }
        operation.result = Some(result);
        operation
    }

    fn unknown(mut operation: Operation) -> Operation {
        (operation.returned, operation.result) = (None, None);
        operation
    }

    fn failed(revision: Option<u64>) -> Outcome {
        Outcome::ConditionFailed { revision: revision.map(Revision) }
    }

    #[track_caller]
    fn accepts(history: &[Operation]) {
        assert_eq!(check(history), Ok(()));
    }

    #[track_caller]
    fn rejects(history: &[Operation]) {
        let found = check(history);
        assert!(matches!(found, Err(Violation::Impossible { .. })), "{found:?}");
    }

    #[test]
    fn a_sequential_history_is_accepted() {
        accepts(&[
            get(1, (0, 1), None),
            set(1, "a", (2, 3), 1),
            get(2, (4, 5), Some(("a", 1))),
            set(2, "b", (6, 7), 2),
            get(1, (8, 9), Some(("b", 2))),
        ]);
    }

    #[test]
    fn operations_that_overlap_may_take_effect_in_either_order() {
        accepts(&[set(1, "a", (0, 10), 1), set(2, "b", (0, 10), 2), get(3, (2, 3), None)]);
        accepts(&[
            set(2, "b", (0, 10), 2),
            set(1, "a", (0, 10), 1),
            get(3, (2, 9), Some(("a", 1))),
        ]);
    }

    #[test]
    fn a_stale_read_is_rejected() {
        rejects(&[set(1, "a", (0, 1), 1), set(1, "b", (2, 3), 2), get(2, (4, 5), Some(("a", 1)))]);
    }

    #[test]
    fn non_monotonic_reads_are_rejected() {
        rejects(&[
            set(1, "a", (0, 1), 1),
            set(1, "b", (2, 20), 2),
            get(2, (3, 4), Some(("b", 2))),
            get(3, (5, 6), Some(("a", 1))),
        ]);
    }

    #[test]
    fn a_lost_write_is_rejected() {
        rejects(&[set(1, "a", (0, 1), 1), get(2, (2, 3), None)]);
    }

    #[test]
    fn a_read_of_an_unwritten_value_is_rejected() {
        rejects(&[get(2, (2, 3), Some(("a", 1)))]);
    }

    #[test]
    fn a_write_applied_twice_is_rejected() {
        // The set took effect again after the delete.
        let mut delete = set(2, "", (2, 3), 2);
        delete.call = Call::Delete { condition: Condition::Any };
        rejects(&[set(1, "a", (0, 1), 1), delete, get(3, (4, 5), Some(("a", 3)))]);
        // A retried conditional write failed because its first attempt had taken effect.
        let own = only_if(set(1, "a", (0, 1), 1), Condition::Absent, failed(Some(1)));
        rejects(&[own]);
    }

    #[test]
    fn conditions_are_checked_against_the_current_state() {
        let first = set(1, "a", (0, 1), 1);
        let swapped = Outcome::Written { revision: Revision(2), existed: true };
        let current = Condition::Revision(Revision(1));
        accepts(&[
            first.clone(),
            only_if(set(2, "b", (2, 3), 2), current.clone(), swapped.clone()),
        ]);
        accepts(&[
            first.clone(),
            only_if(set(2, "b", (2, 3), 2), Condition::Absent, failed(Some(1))),
        ]);
        rejects(&[first.clone(), only_if(set(2, "b", (2, 3), 2), current, failed(Some(1)))]);
        rejects(&[first, only_if(set(2, "b", (2, 3), 2), Condition::Value("x".into()), swapped)]);
    }

    #[test]
    fn a_write_of_unknown_outcome_may_take_effect_late_or_never() {
        let write = unknown(set(1, "a", (0, 0), 1));
        accepts(&[write.clone(), get(2, (5, 6), None)]);
        accepts(&[write.clone(), get(2, (5, 6), None), get(2, (7, 8), Some(("a", 4)))]);
        // It takes effect at most once, and not before it was invoked.
        let back = [get(2, (5, 6), Some(("a", 4))), get(2, (7, 8), None)];
        rejects(&[&[write][..], &back].concat());
        rejects(&[unknown(set(1, "a", (9, 9), 1)), get(2, (5, 6), Some(("a", 4)))]);
    }

    #[test]
    fn an_operation_that_was_not_executed_has_no_effect() {
        let mut not_executed = set(1, "a", (0, 1), 1);
        not_executed.result = None;
        accepts(&[not_executed.clone(), get(2, (2, 3), None)]);
        rejects(&[not_executed, get(2, (2, 3), Some(("a", 1)))]);
    }

    #[test]
    fn keys_are_independent() {
        let mut other = get(2, (2, 3), Some(("a", 1)));
        other.key = "other".into();
        rejects(&[set(1, "a", (0, 1), 1), other]);
    }

    #[test]
    fn a_search_that_exceeds_its_limit_is_undecided() {
        // Compare-and-swaps of unknown outcome that can chain in many orders, then a read of a
        // value that none of them wrote.
        let swap = |n: u64| {
            let condition = Condition::Value(format!("{}", n % 16).into());
            let call = Call::Set { value: format!("{}", n / 16).into(), condition };
            Operation { call, ..unknown(set(n, "", (0, 0), 1)) }
        };
        let mut history: Vec<Operation> = (0..256).map(swap).collect();
        history.push(set(98, "0", (0, 1), 1));
        history.push(get(99, (5, 6), Some(("never written", 1))));
        assert!(matches!(check(&history), Err(Violation::Undecided { .. })));
    }
}
