//! The reference model of the store. It applies each committed entry once and records which writes
//! took effect, their results, and a fingerprint of the state after each entry.

use crate::checker::fingerprint::fingerprint;
use crate::checker::violation::{Check, Property, ensure};
use crate::linearizability::certificate::Effect;
use crate::linearizability::{Call, Operation, Outcome};
use crate::sometimes::{Point, Sometimes};
use raft_core::bytes::Bytes;
use raft_core::collections::chunked_vec::ChunkedVec;
use raft_core::error::Error;
use raft_core::id::{ClientId, Index, NodeId, Revision, Sequence};
use raft_core::raft::disk::Durable;
use raft_core::raft::message::{Entry, Payload};
use raft_core::store::Store;
use raft_core::store::command::{Command, Condition, Outcome as Written, Session};
use std::collections::BTreeMap;

/// The state that results from the committed log.
#[derive(Clone, Debug, Default)]
pub(super) struct ReferenceModel {
    revision: Revision,
    applied: Index,
    store: Store,
    /// The fingerprint of the store after each entry, by log index.
    states: ChunkedVec<u64>,
    /// An independent model of `store`: each key's value and revision.
    map: BTreeMap<Bytes, (Bytes, Revision)>,
    /// The sequence number and original result of each session's latest write.
    results: BTreeMap<ClientId, (Sequence, Result<Written, Error>)>,
    /// Every write that took effect, in order.
    effects: ChunkedVec<Effect>,
}

impl ReferenceModel {
    pub(super) fn new() -> Self {
        Self {
            revision: Revision(1),
            states: ChunkedVec::from_iter([fingerprint(&Store::default())]),
            ..Self::default()
        }
    }

    /// Applies the next committed entry.
    pub(super) fn commit(&mut self, entry: &Entry, sometimes: &mut Sometimes) -> Check {
        self.applied = self.applied.next();
        if let Payload::Command(bytes) = &entry.payload {
            let command: Command = postcard::from_bytes(bytes).expect("committed commands decode");
            self.apply(&command, entry, sometimes)?;
        }
        self.states.push(fingerprint(&self.store));
        Ok(())
    }

    /// Applies a command and checks Exactly Once: a new write must have the same result in the
    /// store and in the model, and a retry must change nothing.
    fn apply(&mut self, command: &Command, entry: &Entry, sometimes: &mut Sometimes) -> Check {
        let Command { session, write } = command;
        let index = self.applied;
        let (_, result) = self.store.apply(index, entry.time, command);
        let Some((key, call)) = Call::of(write) else { return Ok(()) };
        let newest = session.and_then(|session| self.results.get(&session.client));
        let previous = newest.filter(|(newest, _)| session.is_some_and(|s| s.sequence <= *newest));
        let is_stale = matches!(result, Err(Error::SessionExpired | Error::SequencePassed));
        sometimes.hit_if(previous.is_some() && !is_stale, Point::RetryDeduplicated);
        sometimes.hit_if(result == Err(Error::SequencePassed), Point::SequencePassed);
        sometimes.hit_if(result == Err(Error::SessionExpired), Point::SessionExpired);
        if let Some((newest, previous)) = previous {
            // Only the latest write has a cached result. An older duplicate must be rejected.
            let is_newest = session.is_some_and(|session| session.sequence == *newest);
            let is_same = is_stale || (is_newest && *previous == result);
            ensure(is_same, Property::ExactlyOnce, || {
                let describe = |result: &Result<Written, Error>| match result {
                    Ok(written) => format!("{written:?}"),
                    Err(error) => format!("rejected ({error})"),
                };
                let (first, retry) = (describe(previous), describe(&result));
                format!("entry {index} retries a write that was {first}, and is now {retry}")
            })?;
        } else if !is_stale {
            let before = self.revision;
            let expected = self.apply_to_map(&key, &call);
            ensure(expected == result, Property::ExactlyOnce, || {
                format!(
                    "entry {index} is a new write with result {result:?}, expected {expected:?}"
                )
            })?;
            if let Ok(Written::Written { existed, revision }) = result
                && revision > before
            {
                self.effects.push(Effect { index, revision, key, call, existed });
            }
            if let Some(Session { client, sequence, .. }) = *session {
                self.results.insert(client, (sequence, result));
            }
        }
        let items_match =
            self.store.items().zip(&self.map).all(|(item, (key, (value, revision)))| {
                item.key == *key
                    && item.value.as_ref() == Some(value)
                    && item.mod_revision == *revision
            });
        ensure(items_match && self.store.len() == self.map.len(), Property::ExactlyOnce, || {
            format!("after entry {index}, the store differs from the reference model")
        })
    }

    fn apply_to_map(&mut self, key: &Bytes, call: &Call) -> Result<Written, Error> {
        let previous = self.map.get(key);
        let revision = previous.map(|(_, revision)| *revision);
        let (Call::Set { condition, .. } | Call::Delete { condition }) = call else {
            unreachable!("reads are not logged")
        };
        let holds = match condition {
            Condition::Any => true,
            Condition::Absent => previous.is_none(),
            Condition::Value(wanted) => previous.is_some_and(|(value, _)| value == wanted),
            Condition::Revision(wanted) => revision == Some(*wanted),
        };
        if !holds {
            return Err(Error::ConditionFailed { revision });
        }
        if revision.is_some() || matches!(call, Call::Set { .. }) {
            self.revision = self.revision.next();
        }
        match call {
            Call::Set { value, .. } => self.map.insert(key.clone(), (value.clone(), self.revision)),
            Call::Delete { .. } | Call::Get => self.map.remove(key),
        };
        Ok(Written::Written { revision: self.revision, existed: revision.is_some() })
    }

    /// Every write that took effect, in order.
    pub(super) fn effects(&self) -> &ChunkedVec<Effect> {
        &self.effects
    }

    /// Checks State Machine Safety: a node's store must equal the model's at the same index.
    pub(super) fn check_state(&self, node: NodeId, applied: Index, store: &Store) -> Check {
        let known = self.states.get(applied.0 as usize);
        ensure(
            known.is_none_or(|known| *known == fingerprint(store)),
            Property::StateMachineSafety,
            || {
                format!(
                    "the store of node {node} differs from the reference model at entry {applied}"
                )
            },
        )
    }

    /// Checks No Loss: replaying the entries in `found` on top of `state`, its snapshot, must
    /// produce the model's state.
    pub(super) fn check_recovery(&self, node: NodeId, found: &Durable, state: &Store) -> Check {
        let base = found.snapshot.as_ref().map(|meta| meta.last.index);
        let mut store = state.clone();
        let mut index = base.unwrap_or_default();
        for entry in &found.entries {
            if index >= self.applied {
                break;
            }
            index = index.next();
            if let Payload::Command(bytes) = &entry.payload {
                let command: Command =
                    postcard::from_bytes(bytes).expect("committed commands decode");
                let _ = store.apply(index, entry.time, &command);
            }
        }
        ensure(
            index == self.applied && fingerprint(&store) == fingerprint(&self.store),
            Property::NoLoss,
            || {
                let applied = self.applied;
                format!(
                    "the disk of node {node} does not recover the state after entry {applied}, the \
                     last committed one"
                )
            },
        )
    }

    /// Checks a client's response against the committed log. `newest` is the highest revision of
    /// the key that had been acknowledged when the operation was invoked.
    pub(super) fn check_response(&self, operation: &Operation, newest: Revision) -> Check {
        let Operation { key, call, result, .. } = operation;
        let since = |revision: Revision| {
            self.effects
                .iter_from(self.effects.partition_point(|effect| effect.revision < revision))
        };
        let at =
            |revision| since(revision).next().filter(|e| e.revision == revision && e.key == *key);
        let holds = match result {
            None | Some(Outcome::ConditionFailed { .. }) => return Ok(()),
            // Deleting an absent key leaves no effect to look for.
            Some(Outcome::Written { existed: false, .. })
                if matches!(call, Call::Delete { .. }) =>
            {
                return Ok(());
            }
            Some(Outcome::Written { revision, existed }) => {
                let done = at(*revision).is_some_and(|e| e.call == *call && e.existed == *existed);
                return ensure(done, Property::ExactlyOnce, || {
                    format!("an acknowledged write is not in the committed log: {operation}")
                });
            }
            Some(Outcome::Value { value, revision }) => *revision >= newest
                && at(*revision).is_some_and(
                    |effect| matches!(&effect.call, Call::Set { value: set, .. } if set == value),
                ),
            // Valid if no write to the key was acknowledged, or if the key was deleted since.
            Some(Outcome::NotFound) => {
                newest == Revision(0)
                    || since(newest).any(|e| e.key == *key && matches!(e.call, Call::Delete { .. }))
            }
        };
        ensure(holds, Property::FreshReads, || {
            format!("a read misses revision {newest}, acknowledged before it began: {operation}")
        })
    }
}
