//! Checks of the store's state. Each committed entry is applied once to the [`Model`] and once to a
//! reference store that is never restored from a snapshot and collects no garbage. Every node's
//! store is compared with both.

use crate::checker::access;
use crate::checker::exemption::Exemption;
use crate::checker::fingerprint::fingerprint;
use crate::checker::violation::{Check, CheckFailure, Property, ensure};
use crate::disk::lacks_a_file;
use crate::linearizability::certificate::Effect;
use crate::linearizability::{Call, Operation, Outcome};
use crate::model::Model;
use crate::model::validity::CLIENT_TOKEN_KEY;
use crate::sometimes::{Point, Sometimes};
use raft_kv_consensus::internal::ChunkedVec;
use raft_kv_consensus::{Durable, Entry, Payload};
use raft_kv_protocol::api::{
    AuthChange, BATCH_VERSION, Command, KeyRange, Outcome as Applied, Range, Read, Session, Write,
};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::{Error, Limit};
use raft_kv_protocol::id::{ClientId, Index, LeaseId, NodeId, Revision, Sequence};
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_store::{Store, WorkBudget};
use std::collections::BTreeMap;

/// Hashing a store takes time in proportion to its history. For each this many retained revisions,
/// one more entry passes between two fingerprints.
const REVISIONS_PER_SKIPPED_FINGERPRINT: u64 = 4;

/// The same for keys and leases, and for the comparison of all keys with the model.
const KEYS_PER_SKIPPED_CHECK: u64 = 32;

/// A B+ tree of the store has at least three levels with this many entries.
const DEEP_TREE: usize = 1_000;

/// The state that results from the committed log.
#[derive(Clone, Debug)]
pub(super) struct Reference {
    pub(super) model: Model,
    store: Store,
    /// The most keys that the store has had, and that the reference store therefore indexes.
    keys_max: usize,
    /// The fingerprints of the reference store, by log index.
    fingerprints: ChunkedVec<Option<u64>>,
    /// The last executed write of every session, evicted or not.
    executed: BTreeMap<ClientId, Sequence>,
    /// Every set and delete that changed its key, in order.
    effects: ChunkedVec<Effect>,
}

impl Reference {
    pub(super) fn new(limits: Limits) -> Self {
        Self {
            model: Model::new(limits),
            keys_max: 0,
            store: Store::default(),
            fingerprints: ChunkedVec::from_iter([Some(fingerprint(&Store::default()))]),
            executed: BTreeMap::new(),
            effects: ChunkedVec::default(),
        }
    }

    /// Begins the next committed entry, and returns its commands. Each must be
    /// [applied](Reference::apply), and then the entry must be [ended](Reference::end_entry).
    pub(super) fn begin_entry(&mut self, entry: &Entry) -> Result<Vec<Command>, CheckFailure> {
        self.model.begin_entry();
        let Payload::Command(bytes) = &entry.payload else { return Ok(Vec::new()) };
        let commands = Command::decode_all(bytes).expect("committed commands decode");
        let (index, version) = (self.model.last(), self.store.settings().cluster_version);
        let may_share = |command: &Command| version >= BATCH_VERSION && command.write.may_share();
        ensure(commands.len() == 1 || commands.iter().all(may_share), Property::Model, || {
            format!("entry {index} is a batch that a cluster of version {version} must not have")
        })?;
        Ok(commands)
    }

    pub(super) fn end_entry(&mut self, sometimes: &mut Sometimes) {
        let commands = &self.model.state(self.model.last()).commands;
        let renewals = commands.iter().filter(|it| it.0.write.is_renewal()).count();
        let mut after_failure = commands.iter().skip_while(|it| it.1.is_ok());
        sometimes.hit_if(commands.len() > 1, Point::WritesSharedEntry);
        sometimes.hit_if(renewals > 1, Point::RenewalsSharedEntry);
        sometimes.hit_if(after_failure.any(|it| it.1.is_ok()), Point::WriteFailedInBatch);
        let retained = self.store.revision().0.saturating_sub(self.store.compact_revision().0);
        let interval = 1
            + retained / REVISIONS_PER_SKIPPED_FINGERPRINT
            + (self.keys_max + self.store.lease_count()) as u64 / KEYS_PER_SKIPPED_CHECK;
        let is_due = self.model.last().0.is_multiple_of(interval);
        self.fingerprints.push(is_due.then(|| fingerprint(&self.store)));
    }

    /// Applies a command, which must have the same outcome in the store and in the model. Returns
    /// whether it was executed.
    pub(super) fn apply(
        &mut self,
        command: &Command,
        entry: &Entry,
        sometimes: &mut Sometimes,
    ) -> Result<bool, CheckFailure> {
        if let Write::Auth(AuthChange::Enable { token_key }) = &command.write {
            ensure(token_key.expose() != CLIENT_TOKEN_KEY.as_bytes(), Property::Model, || {
                "a client has chosen the key that signs all tokens".to_owned()
            })?;
        }
        let (index, before) = (self.model.last(), self.model.state(self.model.last()).revision);
        let evictions = self.store.evictions();
        let (_, result) = self.store.apply(index, entry.time, command);
        sometimes.hit_if(self.store.evictions() != evictions, Point::HistoryEvicted);
        let chosen_id = if let Ok(Applied::Lease { id, .. }) = result { id } else { LeaseId::NONE };
        let (expected, is_executed) = self.model.apply(entry.time, command, chosen_id);
        access::record_coverage(&self.model, sometimes);
        self.record_sizes(sometimes);
        let is_stale = matches!(expected, Err(Error::SessionExpired | Error::SequencePassed));
        sometimes.hit_if(!is_executed && !is_stale, Point::RetryDeduplicated);
        sometimes.hit_if(expected == Err(Error::SequencePassed), Point::SequencePassed);
        sometimes.hit_if(expected == Err(Error::SessionExpired), Point::SessionExpired);
        if let Err(Error::QuotaExceeded { limit, .. }) = expected {
            sometimes.hit(match limit {
                Limit::Quota => Point::QuotaExceeded,
                Limit::Memory => Point::MemoryLimitExceeded,
                Limit::Disk => Point::DiskLimitExceeded,
            });
        }
        sometimes.hit_if(matches!(expected, Err(Error::Alarm { .. })), Point::StoppedByAlarm);
        let property = match access::property_of(result.as_ref().err(), expected.as_ref().err()) {
            Property::Model if !is_executed => Property::ExactlyOnce,
            property => property,
        };
        let revision = self.model.state(index).revision;
        ensure(agrees(&result, &expected) && self.store.revision() == revision, property, || {
            let kind = if is_executed { "is a new write" } else { "retries a write" };
            format!("entry {index} {kind} and has the result {result:?}, expected {expected:?}")
        })?;
        let compacted = (self.store.compact_revision(), self.model.state(index).compacted);
        ensure(compacted.0 == compacted.1, Property::Model, || {
            format!("entry {index} compacts to revision {}, not {}", compacted.0, compacted.1)
        })?;
        let versions =
            (self.store.settings().cluster_version, self.model.state(index).cluster_version);
        ensure(versions.0 == versions.1, Property::Model, || {
            format!("entry {index} leads to cluster version {}, not {}", versions.0, versions.1)
        })?;
        let sessions = (self.store.sessions().len(), self.model.session_count());
        ensure(sessions.0 == sessions.1, Property::Bounds, || {
            format!("after entry {index} there are {} sessions, not {}", sessions.0, sessions.1)
        })?;
        if let Some(Session { client, sequence, .. }) = command.session.filter(|_| is_executed) {
            let last = self.executed.insert(client, sequence);
            ensure(last < Some(sequence), Property::ExactlyOnce, || {
                format!("entry {index} executes write {sequence} of an evicted session again")
            })?;
        }
        if let (Some((key, call)), Ok(reply)) = (Call::of(&command.write), expected)
            && let Some(Outcome::Written { existed, .. }) = Outcome::of(&reply)
            && revision > before
        {
            self.effects.push(Effect { index, revision, key, call, existed });
        }
        Ok(is_executed)
    }

    /// Records the coverage points for the size of the store after the model's last command.
    fn record_sizes(&mut self, sometimes: &mut Sometimes) {
        let model = &self.model;
        let (before, after) = (model.previous(), model.state(model.last()));
        let keys = |revision| model.keys(revision).len();
        let changes = |revision| model.changes(Revision(revision)).len();
        self.keys_max = self.keys_max.max(keys(after.revision));
        sometimes.hit_if(after.leases.len() >= 64 && before.leases.len() < 64, Point::ManyLeases);
        if after.revision > before.revision {
            let has_grown = keys(before.revision) < DEEP_TREE && keys(after.revision) >= DEEP_TREE;
            sometimes.hit_if(has_grown, Point::ManyKeys);
            sometimes.hit_if(changes(after.revision.0) >= 500, Point::LargeRevision);
        }
        if after.compacted > before.compacted {
            let retained: usize = (before.compacted.0..=after.revision.0).map(changes).sum();
            sometimes.hit_if(retained >= DEEP_TREE, Point::LongHistory);
            let left = keys(after.compacted).max(keys(after.revision));
            let has_shrunk = self.keys_max >= DEEP_TREE && left < self.keys_max / 4;
            sometimes.hit_if(has_shrunk, Point::ManyKeysFreed);
        }
    }

    /// Every set and delete that changed its key, in order.
    pub(super) fn effects(&self) -> &ChunkedVec<Effect> {
        &self.effects
    }

    /// Checks State Machine Safety: a node has the model's keys at the same index. A large store is
    /// compared in full only at intervals, and otherwise by the keys of its last revision.
    pub(super) fn check_keys(&self, node: NodeId, applied: Index, store: &Store) -> Check {
        if Exemption::UnopenedValueFile.applies_if(lacks_a_file(store)) {
            return Ok(());
        }
        let revision = self.model.state(applied).revision;
        let keys = self.model.keys(revision);
        let is_same = if applied.0.is_multiple_of(1 + keys.len() as u64 / KEYS_PER_SKIPPED_CHECK) {
            let mut items = store.items();
            keys.values().all(|item| items.next().as_ref() == Some(item)) && items.next().is_none()
        } else {
            let mut changed = self.model.changes(revision).iter().map(|change| &change.item.key);
            store.len() == keys.len() && changed.all(|key| store.get(key).as_ref() == keys.get(key))
        };
        ensure(is_same, Property::StateMachineSafety, || {
            format!("the store of node {node} differs from the reference model at entry {applied}")
        })
    }

    /// Checks Same State: history, leases, sessions and settings are equal after the same entry.
    pub(super) fn check_same_state(&self, node: NodeId, applied: Index, store: &Store) -> Check {
        let state = self.model.state(applied);
        let is_same = (store.revision(), store.compact_revision(), store.lease_count())
            == (state.revision, state.compacted, state.leases.len())
            && self.fingerprints[applied.0 as usize].is_none_or(|it| it == fingerprint(store));
        ensure(is_same, Property::SameState, || {
            format!("the history, leases or sessions of node {node} differ at entry {applied}")
        })
    }

    /// Checks Restore: a store that came from a snapshot equals one that has not.
    pub(super) fn check_restored(&self, node: NodeId, applied: Index, store: &Store) -> Check {
        self.check_answers(node, applied, store)?;
        ensure(self.check_same_state(node, applied, store).is_ok(), Property::Restore, || {
            format!("a snapshot has changed the state of node {node} at entry {applied}")
        })
    }

    /// Checks that such a store answers as the model does, also where it relies on indexes that it
    /// has rebuilt.
    pub(super) fn check_answers(&self, node: NodeId, applied: Index, store: &Store) -> Check {
        if Exemption::UnopenedValueFile.applies_if(lacks_a_file(store)) {
            return Ok(());
        }
        let state = self.model.state(applied);
        let (oldest, newest) = (state.compacted.0.max(1), state.revision.0);
        let ranges = [oldest - 1, oldest, oldest.midpoint(newest), newest].map(|revision| {
            let all = Range::new(KeyRange::Prefix(Bytes::new()));
            Read::Range(Range { revision: Some(Revision(revision)), ..all })
        });
        let leases = state.leases.keys().map(|id| Read::Lease { id: *id, keys: true });
        for read in ranges.into_iter().chain(leases).chain([Read::Leases]) {
            let found =
                WorkBudget::unlimited(|budget| store.read(&read, &Limits::default(), budget));
            let expected = self.model.read(applied, &read);
            ensure(found == expected, Property::Restore, || {
                format!(
                    "after a snapshot, node {node} answers {read:?} at entry {applied} with \
                     {found:?}, expected {expected:?}"
                )
            })?;
        }
        access::check_restored(node, applied, store, &self.model)?;
        let is_same = store.len() == self.model.keys(state.revision).len()
            && store.next_expiry().is_none() == state.leases.is_empty()
            && store.settings().cluster_version == state.cluster_version;
        ensure(is_same, Property::Restore, || {
            format!("a snapshot has changed the state of node {node} at entry {applied}")
        })
    }

    /// Checks No Loss: replaying the entries in `found` on top of `state`, its snapshot, must
    /// produce the model's state.
    pub(super) fn check_recovery(&self, node: NodeId, found: &Durable, state: &Store) -> Check {
        let base = found.snapshot.as_ref().map(|meta| meta.last.index);
        let mut store = state.clone();
        let mut index = base.unwrap_or_default();
        for entry in &found.entries {
            if index >= self.model.last() {
                break;
            }
            index = index.next();
            if let Payload::Command(bytes) = &entry.payload {
                for command in Command::decode_all(bytes).expect("committed commands decode") {
                    let _ = store.apply(index, entry.time, &command);
                }
            }
        }
        ensure(
            index == self.model.last() && fingerprint(&store) == fingerprint(&self.store),
            Property::NoLoss,
            || {
                let applied = self.model.last();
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

/// Whether the store's compact outcome says the same as the model's full response.
fn agrees(result: &Result<Applied, Error>, expected: &Response) -> bool {
    match (result, expected) {
        (Err(error), Err(expected)) => error == expected,
        (Ok(Applied::Txn(outcome)), Ok(Reply::Txn(txn))) => {
            outcome.revision == txn.revision
                && txn.receipt.is_some_and(|it| it == outcome.receipt(it.index, None))
        }
        (Ok(outcome), Ok(Reply::Lease(it))) => {
            *outcome == Applied::Lease { revision: it.revision, id: it.id, ttl: it.ttl }
        }
        (Ok(Applied::Done { revision }), Ok(Reply::Done { revision: it })) => revision == it,
        (Ok(Applied::Done { revision }), Ok(Reply::Renewed(it))) => *revision == it.revision,
        _ => false,
    }
}
