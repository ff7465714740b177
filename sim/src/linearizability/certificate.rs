//! A fast linearizability check for histories whose committed log is known. The log is a
//! certificate: it gives the order that [`check`](super::check) has to search for. This check needs
//! no search, so the simulator runs it on every history.
//!
//! Each operation gets a linearization point among the revisions. For a write it is its own; for a
//! read it is the earliest state that matches the response. An operation invoked after another
//! returned must not have an earlier point, even on a different key. Finally, every write in the
//! log must have been requested by a client.

use crate::linearizability::{Call, Operation, Outcome};
use raft_kv_protocol::api::Condition;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::id::{Index, Revision};
use raft_kv_protocol::order::Order as _;
use std::collections::BTreeMap;

/// A set or delete that changed its key according to the committed log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Effect {
    /// The write's log index.
    pub index: Index,
    /// The revision that it created.
    pub revision: Revision,
    /// The key.
    pub key: Bytes,
    /// The write.
    pub call: Call,
    /// Whether the key existed before.
    pub existed: bool,
}

/// Counts of the writes whose outcome was unknown to their clients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unknown {
    /// The number that took effect.
    pub happened: u64,
    /// The number that never took effect.
    pub never: u64,
}

/// Checks that `effects`, the committed writes in log order, linearize `history`.
///
/// # Errors
/// Describes the earliest-returning operation that contradicts the log, or else a write in the log
/// that no client requested.
pub fn certify(history: &[Operation], effects: &[Effect]) -> Result<Unknown, String> {
    let mut by_key: BTreeMap<&Bytes, Vec<&Effect>> = BTreeMap::new();
    for effect in effects {
        by_key.entry(&effect.key).or_default().push(effect);
    }
    let of_key = |key: &Bytes| by_key.get(key).map(Vec::as_slice).unwrap_or_default();
    // At equal times calls sort before returns, so operations that touch count as concurrent.
    let mut events: Vec<(u64, bool, usize)> = Vec::with_capacity(history.len() * 2);
    for (number, operation) in history.iter().enumerate() {
        events.push((operation.invoked, false, number));
        let returned = operation.returned.filter(|_| operation.result.is_some());
        events.extend(returned.map(|at| (at.max(operation.invoked), true, number)));
    }
    events.order();
    // `latest` is the highest linearization point among the operations that have returned. An
    // operation's floor is the value of `latest` when it was invoked.
    let mut latest = Revision(0);
    let mut floors = vec![Revision(0); history.len()];
    let mut claimed: BTreeMap<Revision, usize> = BTreeMap::new();
    for (_, is_return, number) in events {
        if !is_return {
            floors[number] = latest;
            continue;
        }
        let operation = &history[number];
        let point = linearization_point(operation, of_key(&operation.key), floors[number])
            .ok_or_else(|| {
                format!("no state at or after revision {} explains {operation}", floors[number])
            })?;
        if let Some(Outcome::Written { existed, .. }) = operation.result
            && (existed || !matches!(operation.call, Call::Delete { .. }))
            && let Some(other) = claimed.insert(point, number)
        {
            return Err(format!(
                "two writes claim one revision: {operation} and {}",
                history[other]
            ));
        }
        latest = latest.max(point);
    }
    match_unknown_writes(history, &floors, effects, &claimed)
}

/// The earliest revision, not below `floor`, at which `operation` can have taken effect.
/// `effects` are the writes to its key.
fn linearization_point(
    operation: &Operation,
    effects: &[&Effect],
    floor: Revision,
) -> Option<Revision> {
    let outcome = operation.result.as_ref()?;
    if let Outcome::Written { revision, existed } = outcome {
        if !existed && matches!(operation.call, Call::Delete { .. }) {
            // Deleting an absent key changes nothing: it is a read at the reported revision.
            let last = effects.iter().rfind(|effect| effect.revision <= *revision);
            let is_absent = last.is_none_or(|effect| matches!(effect.call, Call::Delete { .. }));
            return (is_absent && holds(&operation.call, None) && *revision >= floor)
                .then_some(*revision);
        }
        let at = effects.binary_search_by_key(revision, |effect| effect.revision).ok()?;
        let effect = effects[at];
        return (effect.call == operation.call && effect.existed == *existed && *revision > floor)
            .then_some(*revision);
    }
    // Try the key's successive states, starting with the one at `floor`. Each state is given by the
    // write that produced it; `None` is the state before the first write.
    let passed = effects.partition_point(|effect| effect.revision <= floor);
    let last = passed.checked_sub(1).map(|position| effects[position]);
    let mut states =
        std::iter::once(last).chain(effects[passed..].iter().map(|effect| Some(*effect)));
    states.find_map(|state| {
        let current = state.and_then(|effect| match &effect.call {
            Call::Set { value, .. } => Some((value, effect.revision)),
            Call::Delete { .. } | Call::Get => None,
        });
        let seen = match outcome {
            Outcome::Value { value, revision } => current == Some((value, *revision)),
            Outcome::NotFound => current.is_none(),
            Outcome::ConditionFailed { revision } => {
                current.map(|(_, at)| at) == *revision && !holds(&operation.call, current)
            }
            Outcome::Written { .. } => false,
        };
        let begin = state.map(|effect| effect.revision).unwrap_or_default();
        seen.then_some(begin.max(floor))
    })
}

/// Whether a write's condition holds for a key with this value and revision.
fn holds(call: &Call, current: Option<(&Bytes, Revision)>) -> bool {
    match call {
        Call::Set { condition, .. } | Call::Delete { condition } => match condition {
            Condition::Any => true,
            Condition::Absent => current.is_none(),
            Condition::Value(wanted) => current.is_some_and(|(value, _)| value == wanted),
            Condition::Revision(wanted) => current.is_some_and(|(_, revision)| revision == *wanted),
        },
        Call::Get => true,
    }
}

/// Matches each write in the log that no acknowledged operation claimed with a distinct operation
/// of unknown outcome that was invoked before it.
fn match_unknown_writes(
    history: &[Operation],
    floors: &[Revision],
    effects: &[Effect],
    claimed: &BTreeMap<Revision, usize>,
) -> Result<Unknown, String> {
    let mut unknown: Vec<(&Operation, Revision)> = history
        .iter()
        .zip(floors.iter().copied())
        .filter(|(operation, _)| operation.returned.is_none() && operation.call != Call::Get)
        .collect();
    // Among identical requests, use the earliest invoked first.
    unknown.order_by(|(_, floor)| *floor);
    let all = unknown.len() as u64;
    for effect in effects.iter().filter(|effect| !claimed.contains_key(&effect.revision)) {
        let position = unknown.iter().position(|(operation, floor)| {
            operation.key == effect.key && operation.call == effect.call && *floor < effect.revision
        });
        let position = position.ok_or_else(|| {
            format!(
                "revision {} took effect, but no client requested it: {effect:?}",
                effect.revision
            )
        })?;
        unknown.remove(position);
    }
    let never = unknown.len() as u64;
    Ok(Unknown { happened: all - never, never })
}
