//! Applies committed commands: checks the permission and the session, and executes the write.

use crate::store::budget::{ReadError, WorkBudget, key_work};
use crate::store::digest::Digest;
use crate::store::failure::Failure;
use crate::store::session::CachedResponse;
use crate::store::txn::Plan;
use crate::store::{Capacity, Store};
use crate::values::{CorruptFile, Value};
use raft_kv_protocol::api::{
    ACCESS_VERSION, Batched, Caller, Command, Outcome, Session, Settings, TTL_MIN, Write,
};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, LeaseId, Revision};
use raft_kv_protocol::time::ClusterTime;

/// The most leases that one tick ends. The next tick follows at once if more have expired.
const EXPIRIES_MAX: usize = 1_000;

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
        self.apply_with(index, time, command, None)
    }

    /// Like [`Store::apply`], for a command of a batch. It compares no value, and so reads no file.
    pub fn apply_batched(
        &mut self,
        index: Index,
        time: ClusterTime,
        Batched { command, digest }: &Batched,
    ) -> (Index, Result<Outcome, Error>) {
        let digest = Some(Digest::of_batched(*digest));
        self.apply_with(index, time, command, digest).expect("no file is read")
    }

    /// The [digest](Batched::digest) of `write` in a batch.
    pub fn digest_of(write: &Write) -> u32 {
        Digest::of(write).hash()
    }

    fn apply_with(
        &mut self,
        index: Index,
        time: ClusterTime,
        command: &Command,
        digest: Option<Digest>,
    ) -> Result<(Index, Result<Outcome, Error>), CorruptFile> {
        self.jump_if_awaited(command.time);
        self.leases.clock = self.leases.clock_at(time);
        self.stamps.begin(command, self.settings.cluster_version);
        let Command { session, write, caller, .. } = command;
        let permitted = self.authorize_write(caller, write).map_err(Failure::Auth);
        let execute = |store: &mut Self| match permitted {
            Ok(()) => store.execute(index, write),
            Err(refusal) => Ok(Err(refusal)),
        };
        let Some(session) = session else {
            return Ok((index, execute(self)?.map_err(Error::from)));
        };
        let digest = digest.unwrap_or_else(|| Digest::of(write));
        let place = match self.sessions.cached(session, caller.name(), digest, index) {
            // The result is derived from the retry, which may forge the digest to read other keys.
            Ok((_, Ok(_))) if permitted.is_err() && write.needs_history() => {
                return Ok((index, Err(Error::OutcomeUnknown)));
            }
            Ok(cached) => return Ok(cached),
            Err(place) => place,
        };
        let result = execute(self)?;
        let response = CachedResponse {
            last_used: index,
            sequence: session.sequence,
            digest,
            result,
            user: caller.name().map(|name| self.stamps.share_name(name)),
        };
        self.sessions.record(
            (session.client, place),
            response,
            self.settings.sessions_max as usize,
        );
        Ok((index, result.map_err(Error::from)))
    }

    /// The index and outcome of the write that `session` identifies, if it has succeeded.
    pub fn cached_outcome(
        &self,
        session: &Session,
        caller: &Caller,
        write: &Write,
    ) -> Option<(Index, Outcome)> {
        let (index, result) =
            self.sessions.cached(session, caller.name(), Digest::of(write), Index(0)).ok()?;
        Some((index, result.ok()?))
    }

    /// Handles a tick that would take the store beyond `revision_max`, for a restore to that
    /// revision: each lease that ends makes a revision of its own, so it ends only the first ones.
    /// Returns `false`, and changes nothing, if the whole tick fits.
    pub fn cut_tick(&mut self, time: ClusterTime, tick: &Command, revision_max: Revision) -> bool {
        let clock = self.leases.clock_at(time);
        let expired = self.leases.expired(clock).take(EXPIRIES_MAX);
        let mut ending: Vec<_> = expired.filter(|id| self.leases.keys(*id).any(|_| true)).collect();
        let room = revision_max.0.saturating_sub(self.revision().0);
        if ending.len() as u64 <= room {
            return false;
        }
        ending.truncate(room as usize);
        for id in ending {
            self.leases.clock = clock;
            self.stamps.begin(tick, self.settings.cluster_version);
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
                let expired = self.leases.expired(self.leases.clock_at(time));
                expired.take(EXPIRIES_MAX).try_for_each(charge_lease)
            }
            Write::KeepAliveBatch(batch) => budget.spend(batch.ids().len()),
            Write::RenewAll => budget.spend(self.lease_count()),
            Write::PurgeKeys(_) => budget.spend(self.scan_work()),
            _ => Ok(()),
        }
    }

    pub(super) fn charge_lease(
        &self,
        id: LeaseId,
        budget: &mut WorkBudget,
    ) -> Result<(), ReadError> {
        self.leases.keys(id).try_for_each(|key| budget.spend(key_work(key.as_bytes())))
    }

    fn execute(
        &mut self,
        index: Index,
        write: &Write,
    ) -> Result<Result<Outcome, Failure>, CorruptFile> {
        if let Err(failure) = self.check_alarms(write) {
            return Ok(Err(failure));
        }
        let before = self.footprint().total_bytes();
        let result = match write {
            Write::Txn(txn) => {
                let plan = &mut Plan::default();
                self.plan(txn, plan)?
                    .and_then(|()| self.apply_txn(index, txn, plan))
                    .map(Outcome::Txn)
            }
            _ => self.execute_other(index, write),
        };
        Ok(result.inspect(|_| self.fit_history(before)))
    }

    /// Executes a write that is no transaction.
    #[inline(never)]
    fn execute_other(&mut self, index: Index, write: &Write) -> Result<Outcome, Failure> {
        match write {
            Write::Txn(_) => unreachable!("a transaction needs a plan"),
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
            Write::PurgeKeys(keys) => self.purge_keys(index, keys),
            Write::Configure(settings) => {
                let cluster_version = settings.cluster_version.max(self.settings.cluster_version);
                self.settings = Settings { cluster_version, ..*settings };
            }
            Write::Auth(change) => {
                self.auth.apply(change).map_err(Failure::Auth)?;
                if self.settings.cluster_version >= ACCESS_VERSION {
                    self.auth.update_cutoffs(change, self.stamps.proposed_at);
                }
            }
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
    pub(super) fn write_key(&mut self, key: &[u8], value: Option<Value>, lease: LeaseId) -> bool {
        self.history_notes.puts += u64::from(value.is_some());
        let value = value.map(|value| self.values.intern(value));
        let stamp = self.stamps.current.clone();
        let time = self.leases.clock.last_command;
        let written = self.mvcc.write(key, value, lease, stamp, time);
        self.leases.move_key(key, &written, lease);
        self.claims.remove(key);
        written.old_lease.is_some()
    }

    /// Ends a lease and deletes its keys in key order, in one revision.
    fn revoke(&mut self, id: LeaseId) {
        self.end_lease(id);
        self.mvcc.commit();
    }

    /// Ends a lease and deletes its keys, as part of the next revision.
    pub(super) fn end_lease(&mut self, id: LeaseId) {
        while let Some(key) = self.leases.detach_first_key(id) {
            self.write_key(key.as_bytes(), None, LeaseId::NONE);
        }
        self.leases.remove(id);
    }
}
