//! The harm that an injected bug does to the scripted client.
//!
//! The client's history alone decides whether a response is wrong. The leaders' logs only determine
//! the kind of harm, because a client cannot distinguish a stale read from a lost write.

use crate::checker::Property;
use crate::display::{Abbreviated, DisplayCondition};
use crate::linearizability::{Call, Operation, Outcome};
use raft_kv_consensus::{Log, Payload};
use raft_kv_protocol::api::Command;
use raft_kv_protocol::id::Index;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// The consequence of a bug that ended a run. See [`crate::Sim::continue_until_harm`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Harm {
    /// The category.
    pub kind: HarmKind,
    /// The evidence, as a lowercase sentence without a period.
    pub facts: String,
}

/// A category of [`Harm`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HarmKind {
    /// A read missed an acknowledged write that the current leader has.
    StaleRead,
    /// A response contradicts an acknowledged write that a current leader lacks.
    LostWrite,
    /// A retried write saw the effect of its own earlier attempt.
    AppliedTwice,
    /// Any other response that makes the history non-linearizable.
    WrongResponse,
    /// A request is still pending long after correct code has served it.
    Stall,
    /// The run cannot continue with this property violated, usually because a node would panic.
    Fatal(Property),
}

impl HarmKind {
    /// Returns the property that this harm violates.
    pub fn property(self) -> Property {
        match self {
            Self::StaleRead | Self::LostWrite | Self::AppliedTwice | Self::WrongResponse => {
                Property::Linearizability
            }
            Self::Stall => Property::Liveness,
            Self::Fatal(property) => property,
        }
    }
}

impl Harm {
    /// Describes the `operation` that made the history non-linearizable. `acknowledged` is the
    /// preceding write to its key, with its log index. `logs` belong to the latest term's leaders.
    pub(crate) fn of_response(
        operation: &Operation,
        acknowledged: Option<&(Operation, Index)>,
        logs: &[&Log],
    ) -> Self {
        let is_lost = acknowledged
            .is_some_and(|(write, index)| logs.iter().any(|log| lacks(log, write, *index)));
        let kind = if is_lost {
            HarmKind::LostWrite
        } else if operation.call == Call::Get && acknowledged.is_some() {
            HarmKind::StaleRead
        } else if logs.iter().any(|log| has_duplicate(log, operation)) {
            HarmKind::AppliedTwice
        } else {
            HarmKind::WrongResponse
        };
        let context = match (kind, acknowledged) {
            (HarmKind::AppliedTwice, _) => "because its own first attempt had succeeded".to_owned(),
            (_, Some((write, _))) => format!("after {} was acknowledged", request(write)),
            (_, None) => "although no write to the key was acknowledged".to_owned(),
        };
        Self { kind, facts: format!("{} {context}", observation(operation)) }
    }

    /// Describes an `operation` that is pending at `now`, and took `expected` with correct code.
    pub(crate) fn of_stall(operation: &Operation, now: Instant, expected: Duration) -> Self {
        let seconds = |time: Duration| format!("{}.{}", time.as_secs(), time.subsec_millis() / 100);
        let facts = format!(
            "the client has waited {} s for {}, which takes {} s without the bug",
            seconds(now - Instant(operation.invoked)),
            request(operation),
            seconds(expected)
        );
        Self { kind: HarmKind::Stall, facts }
    }
}

/// Returns the command at `index` that is the write which `operation` requested.
fn command_at(log: &Log, index: Index, operation: &Operation) -> Option<Command> {
    let Payload::Command(bytes) = &log.entry(index)?.payload else { return None };
    let wanted = Some((operation.key.clone(), operation.call.clone()));
    Command::decode_all(bytes)?.into_iter().find(|command| Call::of(&command.write) == wanted)
}

/// Returns whether `write` is missing at `index`. A compacted entry counts as present.
fn lacks(log: &Log, write: &Operation, index: Index) -> bool {
    index > log.base().index && command_at(log, index, write).is_none()
}

/// Returns whether the last two entries for `write` have the same session and sequence number.
fn has_duplicate(log: &Log, write: &Operation) -> bool {
    let indexes = (log.base().index.0..=log.last_index().0).rev();
    let mut sessions = indexes.filter_map(|index| command_at(log, Index(index), write)?.session);
    sessions.next().is_some_and(|last| sessions.next() == Some(last))
}

fn request(operation: &Operation) -> String {
    let key = Abbreviated(&operation.key);
    match &operation.call {
        Call::Set { value, condition } => {
            format!("{key} = {}{}", Abbreviated(value), DisplayCondition(condition))
        }
        Call::Delete { .. } => format!("delete {key}"),
        Call::Get => format!("get {key}"),
    }
}

fn observation(operation: &Operation) -> String {
    let (key, request) = (Abbreviated(&operation.key), request(operation));
    match &operation.result {
        Some(Outcome::Value { value, .. }) => {
            format!("the client read {key} = {}", Abbreviated(value))
        }
        Some(Outcome::NotFound) => format!("the client found no value for {key}"),
        Some(Outcome::Written { revision, existed }) => {
            let state = if *existed { "present" } else { "absent" };
            format!("the client’s “{request}” found {key} {state} at revision {revision}")
        }
        Some(Outcome::ConditionFailed { .. }) | None => format!("the client’s “{request}” failed"),
    }
}
