//! A plain model of the store, which follows the committed log and forgets nothing.
//!
//! It shares only the request and response types with the real store. Where the store has indexes,
//! garbage collection and results derived from history, the model has a full copy of the keys for
//! every revision, and computes each response on the spot.

mod access;
mod erasures;
mod keys;
mod owners;
mod past;
pub(crate) mod sessions;
mod sorts;
pub(crate) mod validity;

pub(crate) use keys::contains;

use crate::model::access::Rules;
use crate::model::keys::{Claims, Draft, Keys};
use crate::model::sessions::Sessions;
use raft_kv_consensus::internal::ChunkedVec;
use raft_kv_protocol::api::{
    Alarm, Author, Caller, Command, Item, KeyChange, KeyRange, LeaseBatch, LeaseInfo, LeaseList,
    Name, Op, OpResult, OwnedLeases, Read, Receipt, Renewed, Stamp, StoreHash, Target, Txn,
    TxnResult, Write,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::{AlarmKind, Error, Limit};
use raft_kv_protocol::id::{ClaimId, Index, LeaseId, Revision};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::request::{Reply, Response};
use raft_kv_protocol::time::ClusterTime;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

const SECOND_US: u64 = 1_000_000;

/// The most that the time between two commands counts against a lease.
pub(crate) const LEASE_GAP_MAX_US: u64 = SECOND_US;

/// What a report of a lease's remaining time deducts for the time since the last command.
const LEASE_REPORT_MARGIN_US: u64 = SECOND_US / 2;

/// The most leases that one tick ends.
pub(crate) const EXPIRIES_MAX: usize = 1_000;

const TTL_MIN: u64 = 2;

/// What the quota counts for a key apart from its bytes, and for a lease.
const ITEM_BYTES: usize = 32;

/// What the capacity counts for a key and for a claim, apart from their bytes.
const KEY_BYTES: usize = 320;
const CLAIM_BYTES: usize = 64;

/// This many bytes of a key count twice.
const COPIED_KEY_BYTES: usize = 96;

/// What the history counts for a change, and for a replaced version or a tombstone.
const CHANGE_BYTES: usize = 80;
const VERSION_BYTES: usize = 160;

/// The keys at a revision, the changes that led to them, and who made those.
type Content = (Keys, Box<[KeyChange]>, Stamp);

/// Every state that the committed log has passed through.
#[derive(Clone, Debug)]
pub(crate) struct Model {
    /// The model uses only the limits on results, which are equal on all nodes.
    pub(crate) limits: Limits,
    /// Revision 0 is a placeholder.
    revisions: ChunkedVec<Arc<Content>>,
    /// The state after each entry, by log index.
    states: ChunkedVec<State>,
    /// The state before the last command.
    previous: State,
    sessions: Sessions,
    last_command: ClusterTime,
}

/// The state after one log entry.
#[derive(Clone, Debug, Default)]
pub(crate) struct State {
    pub(crate) revision: Revision,
    pub(crate) compacted: Revision,
    /// The revision of the last purge of all keys, and the purges of some with their revisions.
    pub(crate) purged: Revision,
    pub(crate) purged_keys: Arc<Vec<(KeyRange, Revision)>>,
    /// The latest time of any command, and the author of the last one.
    stamp: Stamp,
    /// The limits on memory and on the disks, in bytes.
    capacity: Option<[(Limit, u64); 2]>,
    quota: Option<u64>,
    pub(crate) cluster_version: u32,
    alarms: BTreeSet<Alarm>,
    claims: Arc<Claims>,
    pub(crate) leases: Arc<BTreeMap<LeaseId, Lease>>,
    pub(crate) rules: Arc<Rules>,
    /// The entry's commands so far, each with the correct response to it.
    pub(crate) commands: Vec<Arc<(Command, Response)>>,
}

impl State {
    /// The entry's last command so far.
    pub(crate) fn command(&self) -> Option<&(Command, Response)> {
        self.commands.last().map(Arc::as_ref)
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Lease {
    /// In seconds.
    pub(crate) ttl: u64,
    /// Negative once the lease has run out.
    left_us: i64,
    pub(crate) owner: Option<Name>,
}

impl Lease {
    /// The whole seconds that are reported as left.
    fn remaining(&self) -> u64 {
        u64::try_from(self.left_us).unwrap_or(0).saturating_sub(LEASE_REPORT_MARGIN_US) / SECOND_US
    }
}

impl Model {
    pub(crate) fn new(limits: Limits) -> Self {
        Self {
            limits,
            revisions: ChunkedVec::from_iter([Arc::default(), Arc::default()]),
            states: ChunkedVec::from_iter([State { revision: Revision(1), ..State::default() }]),
            previous: State::default(),
            sessions: Sessions::default(),
            last_command: ClusterTime(0),
        }
    }

    /// The index of the last entry.
    pub(crate) fn last(&self) -> Index {
        Index(self.states.len() as u64 - 1)
    }

    pub(crate) fn state(&self, index: Index) -> &State {
        &self.states[index.0 as usize]
    }

    pub(crate) fn keys(&self, revision: Revision) -> &Keys {
        &self.revisions[revision.0 as usize].0
    }

    /// The changes of a revision in order, each with its previous item.
    pub(crate) fn changes(&self, revision: Revision) -> &[KeyChange] {
        &self.revisions[revision.0 as usize].1
    }

    pub(crate) fn stamp(&self, revision: Revision) -> &Stamp {
        &self.revisions[revision.0 as usize].2
    }

    pub(crate) fn session_count(&self) -> usize {
        self.sessions.len()
    }

    /// The state before the last command.
    pub(crate) fn previous(&self) -> &State {
        &self.previous
    }

    /// Follows the next entry. Its commands must be [applied](Model::apply) next.
    pub(crate) fn begin_entry(&mut self) {
        self.states.push(State { commands: Vec::new(), ..self.state(self.last()).clone() });
    }

    /// Follows a command of the last entry. Returns the correct response, and whether the command
    /// was executed, which a retry is not. A grant without an ID gets `unused_id`, because the
    /// store is free to choose any.
    pub(crate) fn apply(
        &mut self,
        time: ClusterTime,
        command: &Command,
        unused_id: LeaseId,
    ) -> (Response, bool) {
        let index = self.last();
        let mut state = self.state(index).clone();
        let elapsed = time.0.saturating_sub(self.last_command.0).min(2 * state.tick_interval_us());
        self.last_command = self.last_command.max(time);
        if !state.leases.is_empty() {
            for lease in Arc::make_mut(&mut state.leases).values_mut() {
                lease.left_us -= elapsed.cast_signed();
            }
        }
        let Command { session, write, caller, time: wall_time } = command;
        let user = caller.name().cloned().map(Author::User);
        let author = if *write == Write::Tick { Some(Author::LeaseExpiry) } else { user };
        let time = past::next_time(&state, *wall_time);
        state.stamp = Stamp { time, author: author.map(Arc::new) };
        let verdict = state.rules.may_write(caller, write, self.keys(state.revision));
        let known = session.and_then(|it| self.sessions.known_response(it, write, caller.name()));
        let is_executed = known.is_none();
        let response = match (known, verdict) {
            // A result that is read from the keys needs the permission in a retry too.
            (Some(Ok(_)), Err(_)) if write.needs_history() => Err(Error::OutcomeUnknown),
            (Some(known), _) => known,
            (None, Err(reason)) => Err(reason.into()),
            (None, Ok(())) => self.execute(index, &mut state, command, unused_id),
        };
        if let Some(session) = session.filter(|_| is_executed) {
            self.sessions.record(session, write, caller.name(), index, response.clone());
        }
        self.evict(&mut state);
        state.commands.push(Arc::new((command.clone(), response.clone())));
        let last = self.states.get_mut(index.0 as usize).expect("the entry has begun");
        self.previous = std::mem::replace(last, state);
        (response, is_executed)
    }

    fn execute(
        &mut self,
        index: Index,
        state: &mut State,
        Command { write, caller, .. }: &Command,
        unused_id: LeaseId,
    ) -> Response {
        let stopped_by: &[AlarmKind] = match write {
            Write::Txn(txn) if !has_put(txn) => &[AlarmKind::Corrupt],
            Write::Txn(_) | Write::Grant { .. } => &[AlarmKind::Corrupt, AlarmKind::NoSpace],
            Write::Compact { .. }
            | Write::Purge
            | Write::PurgeKeys(_)
            | Write::Revoke { .. }
            | Write::RevokeOwned(_) => &[AlarmKind::Corrupt],
            _ => &[],
        };
        if let Some(alarm) = state.alarms.iter().find(|it| stopped_by.contains(&it.kind)) {
            return Err(Error::Alarm { kind: alarm.kind });
        }
        match write {
            Write::Txn(txn) => {
                let (result, draft) = self.transact(state, txn)?;
                let replaced =
                    draft.changes.iter().filter(|it| it.previous.is_some()).count() as u64;
                let conflict = txn
                    .compare
                    .iter()
                    .find_map(|it| keys::conflict(self.keys(state.revision), &state.claims, it));
                let receipt = Some(Receipt { index, replicas: None, replaced, conflict });
                self.commit(state, draft);
                return Ok(Reply::Txn(TxnResult { receipt, ..result }));
            }
            Write::Grant { id, ttl } => {
                let id = id.filter(|id| id.0 != 0).unwrap_or(unused_id);
                if state.leases.contains_key(&id) {
                    return Err(Error::LeaseExists);
                }
                for (limit, quota) in state.capacities() {
                    self.check_space(state, limit)?;
                    // A grant makes no revision, so it cannot evict the newest one.
                    let bytes = self.used(state, limit) + self.own_bytes(state.revision);
                    if bytes >= quota.saturating_add(quota / 16) {
                        return Err(Error::QuotaExceeded { quota, limit });
                    }
                }
                self.check_space(state, Limit::Quota)?;
                let owner = caller.name().cloned();
                return Ok(state.start_lease(id, TTL_MIN.max(*ttl), owner));
            }
            Write::KeepAlive { id } => {
                let Lease { ttl, owner, .. } = state.lease(*id)?;
                return Ok(state.start_lease(*id, ttl, owner));
            }
            Write::KeepAliveBatch(batch) => {
                for id in batch.ids() {
                    if let Ok(Lease { ttl, owner, .. }) = state.lease(*id) {
                        state.start_lease(*id, ttl, owner);
                    }
                }
                return Ok(Reply::Renewed(state.renewed(batch)));
            }
            Write::RevokeOwned(OwnedLeases { owner, first, last }) => {
                let mut ids: Vec<LeaseId> = state.leases.keys().copied().collect();
                ids.retain(|id| (first..=last).contains(&id) && state.leases[id].owner == *owner);
                self.end_leases(state, &ids);
            }
            Write::Revoke { id } => {
                state.lease(*id)?;
                self.end_leases(state, &[*id]);
            }
            Write::Tick => {
                // Leases end in the order in which they ran out.
                let mut expired: Vec<LeaseId> = state.leases.keys().copied().collect();
                expired.retain(|id| state.leases[id].left_us <= 0);
                expired.order_by(|id| state.leases[id].left_us);
                expired.into_iter().take(EXPIRIES_MAX).for_each(|id| self.end_leases(state, &[id]));
            }
            Write::RenewAll => {
                for (id, lease) in &*state.leases.clone() {
                    state.start_lease(*id, lease.ttl, lease.owner.clone());
                }
            }
            Write::Compact { revision } if *revision <= state.compacted => {
                return Err(Error::Compacted { compact_revision: state.compacted });
            }
            Write::Compact { revision } => state.compacted = state.readable(*revision)?,
            Write::Purge => self.purge(state),
            Write::PurgeKeys(keys) => {
                Arc::make_mut(&mut state.purged_keys).push((keys.clone(), state.revision));
            }
            Write::Raise(alarm) => _ = state.alarms.insert(*alarm),
            Write::Disarm(alarm) => _ = state.alarms.remove(alarm),
            Write::RecordBackup(_) => {}
            Write::SetLimits { memory, disk } => {
                state.capacity = Some([(Limit::Memory, *memory), (Limit::Disk, *disk)]);
            }
            Write::SetQuota { bytes } => state.quota = *bytes,
            Write::Configure(settings) => {
                self.sessions.limit = settings.sessions_max as usize;
                state.cluster_version = state.cluster_version.max(settings.cluster_version);
            }
            Write::Auth(change) => {
                state.rules = Arc::new(state.rules.after(change, state.cluster_version)?);
            }
        }
        Ok(Reply::Done { revision: state.revision })
    }

    fn end_leases(&mut self, state: &mut State, ids: &[LeaseId]) {
        let mut draft = self.draft(state);
        for id in ids {
            Arc::make_mut(&mut state.leases).remove(id);
            draft.delete(|item| item.lease == Some(*id));
        }
        self.commit(state, draft);
    }

    fn draft(&self, state: &State) -> Draft {
        let (keys, claims) = (self.keys(state.revision).clone(), state.claims.clone());
        Draft { base: state.revision, keys, claims, changes: Vec::new() }
    }

    fn commit(&mut self, state: &mut State, draft: Draft) {
        state.revision = draft.revision();
        state.claims = draft.claims;
        if !draft.changes.is_empty() {
            self.revisions.push(Arc::new((draft.keys, draft.changes.into(), state.stamp.clone())));
        }
    }

    /// Compacts everything. A revision without changes first takes the place of one with deletes.
    fn purge(&mut self, state: &mut State) {
        let last = state.revision;
        if self.changes(last).iter().any(|change| change.item.value.is_none()) {
            let unchanged = (self.keys(last).clone(), Default::default(), state.stamp.clone());
            self.revisions.push(Arc::new(unchanged));
            state.revision = last.next();
        }
        (state.compacted, state.purged) = (state.revision, state.revision);
    }

    /// Runs a transaction on a copy of the keys. The error of a put takes precedence over that of
    /// a range, as in etcd.
    fn transact(&self, state: &State, txn: &Txn) -> Result<(TxnResult, Draft), Error> {
        let (mut draft, mut range_error) = (self.draft(state), None);
        if let (Some(compare), Some(Op::Put(put))) = (txn.compare.first(), txn.success.first())
            && compare.target == Target::CreateRevision(0)
            && compare.keys == KeyRange::Key(put.key.clone())
        {
            draft.end_claim(&put.key);
        }
        let result = self.run(state, txn, &mut draft, &mut range_error)?;
        range_error.map_or_else(|| self.check_growth(state, &draft), Err)?;
        Ok((result, draft))
    }

    /// Fails if the keys and leases have reached `limit`.
    fn check_space(&self, state: &State, limit: Limit) -> Result<(), Error> {
        let is_reached = |it: &(Limit, u64)| it.0 == limit && self.used(state, limit) >= it.1;
        let reached = state.limits().find(is_reached);
        reached.map_or(Ok(()), |(_, quota)| Err(Error::QuotaExceeded { quota, limit }))
    }

    /// The limit of which `state` uses the largest share, and the last among equal ones.
    fn nearest_limit(&self, state: &State) -> Limit {
        let share = |(limit, of): &(Limit, u64)| self.used(state, *limit) as f64 / *of as f64;
        let nearest = state.limits().max_by(|a, b| share(a).total_cmp(&share(b)));
        nearest.map_or(Limit::Disk, |(limit, _)| limit)
    }

    /// What counts against `limit`.
    fn used(&self, state: &State, limit: Limit) -> u64 {
        let keys: usize = self.keys(state.revision).values().map(|item| size(item, limit)).sum();
        if limit == Limit::Quota {
            return (keys + state.leases.len() * ITEM_BYTES) as u64;
        }
        let claimed = state.claims.keys().map(|key| key.len());
        let claims = state.claims.len() * CLAIM_BYTES + claimed.sum::<usize>();
        (keys + claims) as u64 + state.owners().iter().map(|it| it.quota_bytes).sum::<u64>()
    }

    /// What the changes and the tombstones of a revision count for.
    fn own_bytes(&self, revision: Revision) -> u64 {
        let changes = self.changes(revision);
        let tombstones = changes.iter().map(|it| &it.item).filter(|it| it.value.is_none());
        (changes.len() * CHANGE_BYTES
            + tombstones.map(|it| version_size(it, Limit::Disk)).sum::<usize>()) as u64
    }

    fn evict(&self, state: &mut State) {
        state.capacities().for_each(|(limit, bytes)| self.evict_for(state, limit, bytes));
    }

    /// If the history exceeds its room in a limit, compacts it to 15/16 of that room.
    fn evict_for(&self, state: &mut State, limit: Limit, capacity: u64) {
        let used = self.used(state, limit);
        let room = match limit {
            Limit::Disk if used > capacity => {
                (capacity + capacity / 16).saturating_sub(used).max(capacity / 16 / 16)
            }
            _ => capacity.saturating_sub(used).max(capacity / 16),
        };
        let (mut bytes, mut oldest_fitting) = (0, state.revision);
        for revision in (state.compacted.0..=state.revision.0).rev().map(Revision) {
            bytes += self.own_bytes(revision);
            if bytes > room {
                state.compacted = oldest_fitting;
                return;
            } else if bytes <= room - room / 16 {
                oldest_fitting = revision;
            }
            // The replaced versions belong to the revision before.
            let replaced = self.changes(revision).iter().flat_map(|it| &it.previous);
            bytes += replaced.map(|it| version_size(it, limit)).sum::<usize>() as u64;
        }
    }

    /// Fails if the store is full and the draft adds a key or makes one larger.
    fn check_growth(&self, state: &State, draft: &Draft) -> Result<(), Error> {
        for (limit, _) in state.limits() {
            let size = |item: &Item| size(item, limit);
            let length = |item: &Item| item.value.as_ref().map_or(0, |value| value.len());
            // The disk limit lets a value grow by an eighth, up to 64 bytes.
            let is_tolerated = |new: &Item, old: &Item| {
                limit == Limit::Disk && length(new) <= length(old) + (length(old) / 8).min(64)
            };
            let grows = |KeyChange { item, previous, .. }: &KeyChange| match previous {
                Some(old) => size(item) > size(old) && !is_tolerated(item, old),
                None => size(item) > 0,
            };
            if draft.changes.iter().any(grows) {
                self.check_space(state, limit)?;
            }
        }
        Ok(())
    }

    fn run(
        &self,
        state: &State,
        txn: &Txn,
        draft: &mut Draft,
        range_error: &mut Option<Error>,
    ) -> Result<TxnResult, Error> {
        let before = self.keys(state.revision);
        let absent_since = |key: &_| {
            let mut revisions = (state.compacted.0..=state.revision.0).rev().map(Revision);
            let was_there = |revision: &Revision| self.keys(*revision).get(key).is_some();
            revisions.find(|it| it.0 > 0 && was_there(it)).map_or(state.compacted, Revision::next)
        };
        let holds = |compare| keys::holds(before, &state.claims, compare, absent_since);
        let succeeded = txn.compare.iter().all(holds);
        let mut results = Vec::new();
        for op in if succeeded { &txn.success } else { &txn.failure } {
            results.push(match op {
                Op::Range(range) => {
                    let keys = match range.revision.map(|revision| state.readable(revision)) {
                        None => &draft.keys,
                        Some(Ok(revision)) => self.keys(revision),
                        Some(Err(error)) => {
                            range_error.get_or_insert(error);
                            continue;
                        }
                    };
                    OpResult::Range(keys::range(keys, range, draft.revision()))
                }
                Op::Put(put) => {
                    let current = || before.get(&put.key).ok_or(Error::NotFound);
                    let value = match &put.value {
                        Some(value) => value.clone(),
                        None => current()?.value.clone().unwrap_or_default(),
                    };
                    let lease = if put.keep_lease { current()?.lease } else { put.lease };
                    put.lease.map(|id| state.lease(id)).transpose()?;
                    let previous = draft.put(&put.key, value, lease).filter(|_| put.previous);
                    OpResult::Put { revision: draft.revision(), previous }
                }
                Op::Delete(delete) => {
                    let items = draft.delete(|item| contains(&delete.keys, &item.key));
                    let deleted = items.len() as u64;
                    let previous = if delete.previous { items } else { Vec::new() };
                    OpResult::Delete { revision: draft.revision(), deleted, previous }
                }
                Op::Claim { key, id } => {
                    if draft.keys.get(key).is_some() {
                        let id = if id.0 == 0 { ClaimId(self.last().0) } else { *id };
                        Arc::make_mut(&mut draft.claims).insert(key.clone(), id);
                    }
                    OpResult::Claim
                }
                Op::Txn(nested) => OpResult::Txn(self.run(state, nested, draft, range_error)?),
            });
        }
        Ok(TxnResult { revision: draft.revision(), succeeded, results, receipt: None })
    }

    /// How many of `items` fit into one page. The first always does.
    fn page_length(&self, items: &[Item]) -> usize {
        let mut bytes = 0;
        let fitting = items.iter().take(self.limits.list_keys_max).take_while(|item| {
            bytes += item.key.len() + item.value.as_ref().map_or(0, |value| value.len());
            bytes <= self.limits.list_bytes_max
        });
        fitting.count().max(1)
    }

    /// Whether a node may give `response` where `expected` is correct. It must withhold a reply
    /// that is too large.
    pub(crate) fn allows(&self, expected: &Response, response: &Response) -> bool {
        let bytes = expected.as_ref().map_or(0, |reply| reply.size().memory());
        let is_too_large = bytes > self.limits.reply_bytes_max;
        let is_write = matches!(expected, Ok(Reply::Txn(TxnResult { receipt: Some(_), .. })));
        match (expected, response) {
            (Ok(Reply::Txn(txn)), Err(Error::ResultOmitted { revision, succeeded })) => {
                (txn.revision, txn.succeeded) == (*revision, *succeeded)
                    && (is_too_large || self.may_be_erased(txn))
                    && is_write
            }
            _ if is_too_large => !is_write && matches!(response, Err(Error::TooLarge { .. })),
            (Ok(Reply::Hash(expected)), Ok(Reply::Hash(found))) => {
                *expected == StoreHash { hash: 0, ..*found }
            }
            _ => expected == response,
        }
    }

    /// The correct response to the `read` of `caller` after entry `index`.
    pub(crate) fn read_as(&self, caller: &Caller, index: Index, read: &Read) -> Response {
        let state = self.state(index);
        state.rules.may_read(caller, read, self.keys(state.revision))?;
        self.read(index, read)
    }

    /// Why `caller` may not execute `write` after entry `index`, if that is so.
    pub(crate) fn denial(&self, caller: &Caller, index: Index, write: &Write) -> Option<Error> {
        let state = self.state(index);
        state.rules.may_write(caller, write, self.keys(state.revision)).err().map(Error::from)
    }

    /// The correct response to a permitted `read` after entry `index`.
    pub(crate) fn read(&self, index: Index, read: &Read) -> Response {
        let state = self.state(index);
        let (revision, current) = (state.revision, self.keys(state.revision));
        let reply = match read {
            Read::Range(range) => {
                let at = state.readable(range.revision.unwrap_or(revision))?;
                Reply::Range(keys::range(self.keys(at), range, revision))
            }
            Read::Txn(txn) => Reply::Txn(self.transact(state, txn)?.0),
            Read::History { .. } | Read::Changes(_) => {
                self.read_reaching(index, read, state.compacted, &Err(Error::NotFound))?
            }
            Read::Lease { id, keys } => {
                let (ttl, remaining) = state.lease(*id).map(|it| (it.ttl, it.remaining()))?;
                let attached = current.values().filter(|item| *keys && item.lease == Some(*id));
                let keys = attached.map(|item| item.key.clone()).collect();
                Reply::Lease(LeaseInfo { revision, id: *id, ttl, remaining, keys })
            }
            Read::Leases => {
                let mut ids: Vec<LeaseId> = state.leases.keys().copied().collect();
                ids.order_by(|id| state.leases[id].left_us);
                Reply::Leases(LeaseList { revision, ids })
            }
            Read::LeasePage { owner, after } => {
                Reply::LeasePage(self.lease_page(state, owner, *after))
            }
            Read::LeaseUsage => Reply::LeaseUsage(self.lease_usage(state)),
            Read::Usage { prefix, since } => {
                Reply::Usage(Box::new(self.usage(state, prefix, *since)))
            }
            // A node may end a page anywhere, so `Model::allows_log_page` judges it.
            Read::Log { .. } => Reply::Done { revision },
            Read::Auth(query) => Reply::Auth(state.rules.describe(query)?),
            Read::Hash { revision: at } => {
                let compact_revision = self.intact_revision(state);
                let hashed_revision = state.readable(at.unwrap_or(revision))?;
                if hashed_revision < compact_revision {
                    return Err(Error::Compacted { compact_revision });
                }
                // The hash depends on the store's encoding. The checker compares it across nodes.
                Reply::Hash(StoreHash { revision, hashed_revision, compact_revision, hash: 0 })
            }
        };
        self.check_not_erased(state, &reply).map(|()| reply)
    }
}

/// What an item counts for against `limit`. A deleted one counts for nothing.
fn size(item: &Item, limit: Limit) -> usize {
    item.value.as_ref().map_or(0, |value| match limit {
        Limit::Quota => ITEM_BYTES + item.key.len() + value.len(),
        _ => {
            let key_bytes = memory(&item.key) + item.key.len().min(COPIED_KEY_BYTES);
            KEY_BYTES + key_bytes + value_size(value, limit)
        }
    })
}

/// What a replaced version or a tombstone counts for in the history.
fn version_size(item: &Item, limit: Limit) -> usize {
    VERSION_BYTES + memory(&item.key) + item.value.as_ref().map_or(0, |it| value_size(it, limit))
}

/// The limit on memory does not count a value of over 128 bytes.
fn value_size(value: &[u8], limit: Limit) -> usize {
    if limit == Limit::Memory && value.len() > 128 { 0 } else { memory(value) }
}

/// With a header of 16 bytes, a key or value takes the next size class from 1 to 512 KiB.
fn memory(bytes: &[u8]) -> usize {
    let classes = (8..17).flat_map(|shift| (5..=8).map(move |quarters| (quarters << shift) - 16));
    let mut classes = classes.take_while(|_| bytes.len() > 1_008);
    classes.find(|class| *class >= bytes.len()).unwrap_or(bytes.len())
}

impl State {
    /// The limits that follow from the nodes, with their sizes.
    fn capacities(&self) -> impl Iterator<Item = (Limit, u64)> + use<> {
        self.capacity.into_iter().flatten()
    }

    /// The same with the quota, in the order in which a write is checked against them.
    fn limits(&self) -> impl Iterator<Item = (Limit, u64)> + use<> {
        self.capacities().chain(self.quota.map(|it| (Limit::Quota, it)))
    }

    fn readable(&self, revision: Revision) -> Result<Revision, Error> {
        if revision < self.compacted {
            Err(Error::Compacted { compact_revision: self.compacted })
        } else if revision > self.revision {
            Err(Error::FutureRevision { revision: self.revision })
        } else {
            Ok(revision)
        }
    }

    fn lease(&self, id: LeaseId) -> Result<Lease, Error> {
        self.leases.get(&id).cloned().ok_or(Error::LeaseNotFound)
    }

    /// The reply to a batch of renewals, from a node that has applied it and has this state.
    pub(crate) fn renewed(&self, batch: &LeaseBatch) -> Renewed {
        let remaining = batch.ids().iter().map(|id| self.leases.get(id).map_or(0, |it| it.ttl));
        Renewed { revision: self.revision, remaining: remaining.collect() }
    }

    fn start_lease(&mut self, id: LeaseId, ttl: u64, owner: Option<Name>) -> Reply {
        Arc::make_mut(&mut self.leases)
            .insert(id, Lease { ttl, left_us: (ttl * SECOND_US).cast_signed(), owner });
        let revision = self.revision;
        Reply::Lease(LeaseInfo { revision, id, ttl, remaining: ttl, keys: Vec::new() })
    }
}

/// Whether all operations of all branches are reads.
pub(crate) fn only_reads(txn: &Txn) -> bool {
    let reads = |op: &Op| matches!(op, Op::Range(_)) || matches!(op, Op::Txn(it) if only_reads(it));
    txn.success.iter().chain(&txn.failure).all(reads)
}

fn has_put(txn: &Txn) -> bool {
    let puts = |op: &Op| matches!(op, Op::Put(_)) || matches!(op, Op::Txn(it) if has_put(it));
    txn.success.iter().chain(&txn.failure).any(puts)
}
