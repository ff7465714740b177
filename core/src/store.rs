//! The replicated state machine: a multi-version key-value store with etcd's data model.
//!
//! The store is deterministic: the same commands give the same state on every node. Cloning it
//! takes constant time, so snapshots and large operations run on a clone, off the node's main loop.
//!
//! | Module | Contents |
//! |---|---|
//! | [`command`] | The writes and reads, and their results |
//! | [`range`], [`txn`] | Range reads and transactions |
//! | [`stamp`], [`changes`] | Who made each revision and when; what has changed since a moment |
//! | [`usage`] | What the keys under a prefix take |
//! | [`lease`] | Leases, their owners and their clock |
//! | `claims` | The claims with which locks mark their keys |
//! | [`watch`] | Streams of changes, which are local to a node and not replicated |
//! | [`auth`] | Users, roles and permissions |
//! | [`session`], `digest`, `failure` | Deduplication of retried writes, and what it stores |
//! | `budget` | The bound on the work of one operation |
//! | `capacity`, `quota` | The bounds on the store's memory, and on its logical size |
//! | [`alarm`] | Alarms with which an administrator stops writes |
//! | `history` | How much history is kept |
//! | [`undo`] | Compacted history in files, which are local to a node |
//! | [`restore`] | Prepares a store for a new cluster; imports and exports its content |
//! | [`backups`] | The backups that clients have reported |
//! | `mvcc` | The versions of keys, and compaction |
//! | [`values`], `value` | Large values, which are in files and in a cache |
//! | `state` | The logical state as a sequence of parts, for snapshots and equality |

mod accounts;
pub mod alarm;
pub mod auth;
pub mod backups;
mod budget;
mod capacity;
pub mod changes;
mod claims;
pub mod command;
mod digest;
mod failure;
mod history;
mod key;
pub mod lease;
mod mvcc;
mod quota;
pub mod range;
mod read;
pub mod restore;
pub mod session;
pub mod stamp;
pub(crate) mod state;
pub mod txn;
pub mod undo;
pub mod usage;
pub(crate) mod value;
pub mod values;
pub mod watch;

pub use accounts::{Accounts, Unlimited};
pub(crate) use budget::BYTES_PER_UNIT;
pub use budget::{ReadError, WorkBudget};
pub use capacity::write_bytes_max;
pub use history::{Evictions, Purge};

use crate::config::Limits;
use crate::error::Error;
use crate::id::{Incarnation, Index, LeaseId, Revision};
use crate::time::ClusterTime;
use alarm::Alarm;
use auth::Auth;
use backups::Backups;
use capacity::Capacity;
use claims::Claims;
use command::{Command, Outcome, Settings, Write};
use digest::Digest;
use failure::Failure;
use key::Key;
use lease::{Leases, TTL_MIN};
use mvcc::Mvcc;
use session::{CachedResponse, Sessions};
use stamp::Stamps;
use std::collections::BTreeSet;
use std::hint::black_box;
use std::sync::Arc;
use txn::Plan;
use value::Value;
use values::CorruptFile;

/// The most leases that one tick ends. The next tick follows at once if more have expired.
const EXPIRIES_MAX: usize = 1_000;

/// The store is defragmented whenever this fraction of the capacity may have been left in holes.
const HOLES_DIVISOR: u64 = 8;

/// The state that results from applying a prefix of the log.
///
/// Equality and hashing use the logical state, so they ignore how much garbage a node has
/// collected.
#[derive(Clone, Debug, Default)]
pub struct Store {
    mvcc: Mvcc,
    leases: Leases,
    claims: Claims,
    sessions: Sessions,
    settings: Settings,
    auth: Auth,
    /// `None` until the first leader has set it.
    capacity: Option<Capacity>,
    quota: Option<u64>,
    alarms: BTreeSet<Alarm>,
    stamps: Stamps,
    backups: Backups,
    last_purge: Purge,
    ancestor: Option<Incarnation>,
    /// Local to this node, like garbage.
    history_notes: history::Notes,
}

impl Store {
    /// Applies the committed command at `index`, which the leader stamped with `time`.
    ///
    /// A session's write is executed at most once. Returns its result with the index at which it
    /// was executed, which is an earlier one for a retry. An error leaves all keys and leases
    /// unchanged.
    ///
    /// # Panics
    ///
    /// If [`Store::try_apply`] would fail. Use that for a store with files on a real disk.
    pub fn apply(
        &mut self,
        index: Index,
        time: ClusterTime,
        command: &Command,
    ) -> (Index, Result<Outcome, Error>) {
        self.try_apply(index, time, command).expect("the files are intact")
    }

    /// Like [`Store::apply`]. Blocks if the command compares a cold value.
    ///
    /// # Errors
    ///
    /// That value is in a corrupt file. The store must then be discarded.
    pub fn try_apply(
        &mut self,
        index: Index,
        time: ClusterTime,
        command: &Command,
    ) -> Result<(Index, Result<Outcome, Error>), CorruptFile> {
        self.leases.clock = self.leases.clock.advanced_to(time);
        self.stamps.begin(command);
        let Command { session, write, caller, .. } = command;
        let permitted = self.authorize_write(caller, write).map_err(Failure::Auth);
        let execute = |store: &mut Self| match permitted {
            Ok(()) => store.execute(index, write),
            Err(refusal) => Ok(Err(refusal)),
        };
        let Some(session) = session else {
            return Ok((index, execute(self)?.map_err(Error::from)));
        };
        let digest = Digest::of(write);
        match self.sessions.cached(session, caller.name(), digest, index) {
            // The result is derived from the retry, which may forge the digest to read other keys.
            Some((_, Ok(_))) if permitted.is_err() && write.needs_history() => {
                return Ok((index, Err(Error::OutcomeUnknown)));
            }
            Some(cached) => return Ok(cached),
            None => {}
        }
        let result = execute(self)?;
        let response = CachedResponse {
            last_used: index,
            sequence: session.sequence,
            digest,
            result,
            user: caller.name().map(|name| self.stamps.share_name(name)),
        };
        self.sessions.record(session.client, response, self.settings.sessions_max as usize);
        Ok((index, result.map_err(Error::from)))
    }

    /// The index and outcome of the write that `session` identifies, if it has succeeded.
    pub(crate) fn cached_outcome(
        &self,
        session: &command::Session,
        caller: &auth::Caller,
        write: &Write,
    ) -> Option<(Index, Outcome)> {
        let (index, result) =
            self.sessions.cached(session, caller.name(), Digest::of(write), Index(0))?;
        Some((index, result.ok()?))
    }

    /// Handles a tick that would take the store beyond `revision_max`, for a restore to that
    /// revision: each lease that ends makes a revision of its own, so it ends only the first ones.
    /// Returns `false`, and changes nothing, if the whole tick fits.
    pub(crate) fn cut_tick(
        &mut self,
        time: ClusterTime,
        tick: &Command,
        revision_max: Revision,
    ) -> bool {
        let clock = self.leases.clock.advanced_to(time);
        let expired = self.leases.expired(clock).take(EXPIRIES_MAX);
        let mut ending: Vec<_> = expired.filter(|id| self.leases.keys(*id).any(|_| true)).collect();
        let room = revision_max.0.saturating_sub(self.revision().0);
        if ending.len() as u64 <= room {
            return false;
        }
        ending.truncate(room as usize);
        for id in ending {
            self.leases.clock = clock;
            self.stamps.begin(tick);
            self.revoke(id);
        }
        true
    }

    /// Charges `budget` for the keys that applying `write` at `time` can visit.
    ///
    /// # Errors
    ///
    /// [`ReadError::OverBudget`] if there are too many, or [`ReadError::Cold`] if it compares a
    /// value that `budget` may not read.
    pub fn charge(
        &self,
        write: &Write,
        time: ClusterTime,
        budget: &mut WorkBudget,
    ) -> Result<(), ReadError> {
        let mut charge_lease = |id| self.charge_lease(id, budget);
        match write {
            Write::Txn(txn) => self.charge_txn(txn, budget),
            Write::Revoke { id } => charge_lease(*id),
            Write::RevokeOwned(selection) => self.charge_owned(selection, budget),
            Write::Tick => {
                let expired = self.leases.expired(self.leases.clock.advanced_to(time));
                expired.take(EXPIRIES_MAX).try_for_each(charge_lease)
            }
            Write::KeepAliveBatch(batch) => budget.spend(batch.ids().len()),
            Write::RenewAll => budget.spend(self.lease_count()),
            _ => Ok(()),
        }
    }

    fn charge_lease(&self, id: LeaseId, budget: &mut WorkBudget) -> Result<(), ReadError> {
        self.leases.keys(id).try_for_each(|key| budget.spend(key.work()))
    }

    fn execute(
        &mut self,
        index: Index,
        write: &Write,
    ) -> Result<Result<Outcome, Failure>, CorruptFile> {
        if let Err(failure) = self.check_alarms(write) {
            return Ok(Err(failure));
        }
        let plan = if let Write::Txn(txn) = write { self.plan(txn)? } else { Ok(Plan::default()) };
        let before = self.total_bytes();
        let result = plan.and_then(|plan| self.execute_write(index, write, plan));
        Ok(result.inspect(|_| self.fit_history(before)))
    }

    fn execute_write(
        &mut self,
        index: Index,
        write: &Write,
        plan: Plan<'_>,
    ) -> Result<Outcome, Failure> {
        match write {
            Write::Txn(txn) => return self.apply_txn(index, txn, plan).map(Outcome::Txn),
            Write::Grant { id, ttl } => {
                // The timestamp makes IDs differ between clusters.
                let seed = index.0.rotate_left(40) ^ self.leases.clock.last_command.0;
                let chosen = id.filter(|id| *id != LeaseId::NONE);
                let id = chosen.unwrap_or_else(|| self.leases.unused_id(seed));
                if self.leases.get(id).is_some() {
                    return Err(Failure::LeaseExists);
                }
                self.check_space_for_lease()?;
                self.check_quota()?;
                let ttl = TTL_MIN.max(*ttl);
                self.leases.grant(id, ttl, self.stamps.user().cloned());
                return Ok(Outcome::Lease { revision: self.revision(), id, ttl });
            }
            Write::KeepAlive { id } => {
                let ttl = self.leases.renew(*id).ok_or(Failure::LeaseNotFound)?;
                return Ok(Outcome::Lease { revision: self.revision(), id: *id, ttl });
            }
            Write::KeepAliveBatch(batch) => {
                batch.ids().iter().for_each(|id| _ = self.leases.renew(*id));
            }
            Write::Revoke { id } => {
                self.leases.get(*id).ok_or(Failure::LeaseNotFound)?;
                self.revoke(*id);
            }
            Write::Tick => {
                let expired = self.leases.expired(self.leases.clock).take(EXPIRIES_MAX);
                expired.collect::<Vec<_>>().into_iter().for_each(|id| self.revoke(id));
            }
            Write::RevokeOwned(selection) => self.revoke_owned(selection),
            Write::RenewAll => self.leases.renew_all(),
            Write::Compact { revision } => self.mvcc.compact(*revision)?,
            Write::Purge => self.purge(index),
            Write::Configure(settings) => {
                let cluster_version = settings.cluster_version.max(self.settings.cluster_version);
                self.settings = Settings { cluster_version, ..*settings };
            }
            Write::Auth(change) => self.auth.apply(change).map_err(Failure::Auth)?,
            Write::SetLimits { memory, disk } => {
                self.capacity = Some(Capacity { memory_bytes: *memory, disk_bytes: *disk });
            }
            Write::SetQuota { bytes } => self.quota = *bytes,
            Write::Raise(alarm) => self.raise(*alarm)?,
            Write::Disarm(alarm) => _ = self.alarms.remove(alarm),
            Write::RecordBackup(record) => self.backups.record(*record),
        }
        Ok(Outcome::Done { revision: self.revision() })
    }

    /// Puts or deletes one key and updates its lease. Returns whether the key existed.
    fn write_key(&mut self, key: Key, value: Option<Value>, lease: LeaseId) -> bool {
        let (stamp, time) = (self.stamps.current.clone(), self.leases.clock.last_command);
        let (key, replaced) = self.mvcc.write(key, value, lease, stamp, time);
        self.leases.move_key(&key, replaced.as_ref().map_or(LeaseId::NONE, |old| old.lease), lease);
        self.claims.remove(&key);
        replaced.is_some()
    }

    /// Ends a lease and deletes its keys in key order, in one revision.
    fn revoke(&mut self, id: LeaseId) {
        self.end_lease(id);
        self.mvcc.commit();
    }

    /// Ends a lease and deletes its keys, as part of the next revision.
    fn end_lease(&mut self, id: LeaseId) {
        let keys: Vec<Key> = self.leases.keys(id).cloned().collect();
        for key in keys {
            self.write_key(key, None, LeaseId::NONE);
        }
        self.leases.remove(id);
    }
}

/// Maintenance.
impl Store {
    /// How many keys [`Store::prefetch`] should get at a time.
    pub(crate) const PREFETCH_BATCH: usize = 16;

    /// Loads keys that are about to be read or written into the CPU cache. In a large store, a
    /// lookup otherwise spends most of its time on one cache miss after another.
    pub(crate) fn prefetch<'a>(&self, limits: &Limits, keys: impl Iterator<Item = &'a [u8]>) {
        if self.len() < limits.prefetch_keys_min {
            return;
        }
        // No budget covers this, and a long key costs more to compare than a cache miss.
        let keys: Vec<Key> = keys.filter(|key| key.len() < BYTES_PER_UNIT).map(Key::new).collect();
        let load = |key: &Key| _ = black_box(matches!(key, Key::Long(_)));
        let versions = self.mvcc.index().get_many(&keys, load);
        for version in &versions {
            black_box((Arc::strong_count(version), version.position, version.version));
        }
        for version in &versions {
            if let Some(Value::Inline { bytes, .. }) = &version.value {
                black_box(bytes.iter().step_by(64).fold(0, |all, byte| all ^ byte));
            }
        }
    }

    /// Returns the store, and leaves a placeholder without keys, leases and sessions. That keeps
    /// the users, so that a node never seems to have authentication off.
    pub(crate) fn take_data(&mut self) -> Self {
        let placeholder = Self {
            mvcc: Mvcc::restore(self.revision(), self.compact_revision()),
            settings: self.settings,
            auth: self.auth.clone(),
            capacity: self.capacity,
            quota: self.quota,
            alarms: self.alarms.clone(),
            backups: self.backups,
            last_purge: self.last_purge,
            ..Self::default()
        };
        std::mem::replace(self, placeholder)
    }

    /// Whether [`Store::collect_garbage`] has work to do with this `pinned` revision.
    pub fn has_garbage(&self, pinned: Revision) -> bool {
        self.mvcc.has_garbage(pinned)
    }

    /// Frees compacted changes for about `work_max` units of [work](WorkBudget), but none that a
    /// read at `pinned` or later needs.
    pub fn collect_garbage(&mut self, pinned: Revision, work_max: usize) {
        self.mvcc.collect_garbage(pinned, work_max.max(1));
    }

    /// Does a bounded part of the work that lets the allocator free sparsely used pages. Returns
    /// `false` if there is none. The store must have no clone that lives on.
    pub(crate) fn defragment(&mut self, limits: &Limits) -> bool {
        let is_due =
            self.mvcc.hole_bytes() > self.memory_limit().unwrap_or(u64::MAX) / HOLES_DIVISOR;
        if is_due {
            let work_max = limits.inline_work_max.saturating_mul(2);
            self.mvcc.defragment(work_max, &mut self.leases, &mut self.claims);
        }
        is_due
    }

    /// Whether the store with its holes may take much more than its capacity.
    pub(crate) fn must_defragment(&self) -> bool {
        let excess = self.mvcc.hole_bytes().saturating_sub(self.unused_bytes());
        self.memory_limit().is_some_and(|capacity| excess > capacity / HOLES_DIVISOR * 3 / 2)
    }

    /// When a [`Write::Tick`] can end the next lease, or `None` if there are no leases.
    pub fn next_expiry(&self) -> Option<ClusterTime> {
        self.leases.next_expiry()
    }
}

/// Read-only accessors.
impl Store {
    /// The current revision.
    pub fn revision(&self) -> Revision {
        self.mvcc.revision()
    }

    /// The lowest readable revision, or 0 if the store has never been compacted.
    pub fn compact_revision(&self) -> Revision {
        self.mvcc.compacted()
    }

    /// The number of keys.
    pub fn len(&self) -> usize {
        self.mvcc.live_keys()
    }

    /// Whether there are no keys.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.by_id().len()
    }

    /// The approximate size of the keys and their history with all values, in bytes.
    pub fn bytes(&self) -> usize {
        self.mvcc.live_bytes() + self.mvcc.history_bytes()
    }

    /// The same without the [large values](values::SMALL_BYTES_MAX): what is always in memory.
    pub fn index_bytes(&self) -> u64 {
        self.bytes() as u64 - self.mvcc.live_large_bytes() - self.mvcc.history_large_bytes()
    }

    /// The most [work](WorkBudget) that one scan can take.
    pub(crate) fn scan_work(&self) -> usize {
        self.mvcc.index().len() + self.mvcc.history().len() + self.bytes() / BYTES_PER_UNIT
    }

    /// The session table.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The replicated settings.
    pub fn settings(&self) -> Settings {
        self.settings
    }
}

#[cfg(test)]
mod tests;
