//! The replicated state machine: a multi-version key-value store with etcd's data model.
//!
//! The store is deterministic: the same commands give the same state on every node. Cloning it
//! takes constant time, so snapshots and large operations run on a clone, off the node's main loop.
//!
//! Its commands and their results are the types of [`api`](raft_kv_protocol::api). Keys and
//! versions are here, and the bytes of large values in [`values`](crate::values).
//!
//! | Module | Contents |
//! |---|---|
//! | `apply`, `txn` | Applies a committed command; evaluates and applies a transaction |
//! | `failure` | Why a command is rejected |
//! | `reply`, `read`, `page` | Answers a read; evaluates it; collects one page of its result |
//! | `version`, `mvcc` | A version of a key; the index, the history and its compaction |
//! | `history` | How much history is kept |
//! | `stamp`, `changes` | Who made each revision and when; what has changed since a moment |
//! | [`journal`] | The keys and their history in a node's own files; the undo history |
//! | [`watch`] | Streams of changes, which are local to a node and not replicated |
//! | [`lease`] | Leases, their owners and their clock |
//! | `claims` | The claims with which locks mark their keys |
//! | [`auth`] | Users, roles and permissions |
//! | [`session`], `digest` | Deduplication of retried writes |
//! | `budget`, `accounts` | The bounds on the work and on the memory of one operation |
//! | [`footprint`], `usage` | What the store takes; what the keys under a prefix take |
//! | [`capacity`], `quota`, `alarm` | The limits on that, and the alarms that stop writes |
//! | `references` | Finds the versions that refer to large values |
//! | `replaced` | Drops the values from the cache that only the history has |
//! | [`restore`] | Prepares a store for a new cluster; imports and exports its content |
//! | `jump`, `descent` | The first revision of a restored cluster, and where its data came from |
//! | `erasure` | Erasing the old values of some keys |
//! | `state` | The logical state as a sequence of parts, for snapshots and equality |

mod accounts;
mod alarm;
mod apply;
pub mod auth;
mod budget;
pub mod capacity;
mod changes;
mod claims;
mod comparison;
mod descent;
mod digest;
mod erasure;
mod failure;
pub mod footprint;
mod hash;
mod history;
pub mod journal;
mod jump;
pub mod lease;
mod mvcc;
mod page;
mod quota;
mod read;
#[doc(hidden)]
pub mod references;
mod replaced;
mod reply;
pub mod restore;
pub mod session;
mod stamp;
#[doc(hidden)]
pub mod state;
mod txn;
mod usage;
#[doc(hidden)]
pub mod version;
pub mod watch;

pub use accounts::{Accounts, Unlimited};
pub use budget::BYTES_PER_UNIT;
pub use budget::{CancelFlag, ReadError, WorkBudget};
pub use comparison::COMPARED_BYTES_MAX;
pub use descent::Ancestry;
pub use mvcc::search::SORTED_BYTES_MAX;

use crate::store::auth::Auth;
use crate::store::claims::Claims;
use crate::store::descent::Descent;
use crate::store::erasure::Erasures;
use crate::store::journal::Journal;
use crate::store::jump::Jump;
use crate::store::lease::Leases;
use crate::store::mvcc::Mvcc;
use crate::store::replaced::Sweep;
use crate::store::session::Sessions;
use crate::store::stamp::Stamps;
use crate::values::Values;
use raft_kv_protocol::api::{Alarm, Backups, Settings};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::id::{Incarnation, Index, LeaseId, Revision};
use raft_kv_protocol::time::{ClusterTime, UnixTime};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The store is defragmented whenever this fraction of the capacity may have been left in holes.
const HOLES_DIVISOR: u64 = 8;

/// The state that results from applying a prefix of the log.
///
/// Equality and hashing use the logical state, so they ignore how much garbage a node has
/// collected.
#[derive(Clone, Debug, Default)]
pub struct Store {
    mvcc: Mvcc,
    /// The bytes behind the handles in `mvcc`. Where they are is local to this node.
    values: Values,
    /// The files that have the rest. They are local too.
    journal: Journal,
    erasures: Erasures,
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
    /// `None` unless the cluster was restored without an explicit bump.
    jump: Option<Jump>,
    descent: Option<Descent>,
    /// Local to this node, like garbage.
    history_notes: HistoryNotes,
    sweep: Sweep,
}

/// The two limits that a leader replicates, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Capacity {
    /// The size of [`Limit::Memory`].
    memory_bytes: u64,
    /// The size of [`Limit::Disk`].
    disk_bytes: u64,
}

/// The compactions that the capacity has forced since the store was created or read from a
/// snapshot.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evictions {
    /// How many there were.
    pub count: u64,
    /// How far back the history reached after the latest one.
    pub reach: Duration,
}

/// A [purge](raft_kv_protocol::api::Write::Purge). The default stands for none. The purge of
/// [some keys](raft_kv_protocol::api::Write::PurgeKeys) changes only the index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Purge {
    /// Its entry in the log.
    pub index: Index,
    /// The revision before which it has removed everything.
    pub revision: Revision,
    /// The time of that revision.
    pub time: UnixTime,
}

/// What a node remembers about its history. It does not affect the result of any command.
#[derive(Clone, Copy, Debug, Default)]
struct HistoryNotes {
    evictions: Evictions,
    /// A running total of the bytes that commands have added.
    added_bytes: u64,
    /// A running total of the puts.
    puts: u64,
    /// The most bytes that one recent command has added, and the revision after it.
    largest_growth: (u64, Revision),
}

/// Passes the `keys` that are worth it to `prefetch`, as many at a time as it takes.
#[inline]
fn in_groups<'a>(keys: impl Iterator<Item = &'a [u8]>, mut prefetch: impl FnMut(&[&[u8]])) {
    // No budget covers this, and a long key costs more to compare than a cache miss.
    let mut keys = keys.filter(|key| key.len() < BYTES_PER_UNIT);
    let mut group: [&[u8]; Store::PREFETCH_BATCH] = Default::default();
    while let len @ 1.. = group.iter_mut().zip(&mut keys).map(|(at, key)| *at = key).count() {
        prefetch(&group[..len]);
    }
}

/// Maintenance.
impl Store {
    /// A running total of the puts that this store has applied. Only the difference between two
    /// readings has a meaning.
    pub fn put_count(&self) -> u64 {
        self.history_notes.puts
    }

    /// How many keys [`Store::prefetch`] should get at a time.
    pub const PREFETCH_BATCH: usize = mvcc::PREFETCH_LEN;

    /// Loads keys that are about to be read into the CPU cache. In a large store, a lookup
    /// otherwise spends most of its time on one cache miss after another.
    pub fn prefetch<'a>(&self, limits: &Limits, keys: impl Iterator<Item = &'a [u8]>) {
        if self.len() >= limits.prefetch_keys_min {
            in_groups(keys, |group| _ = self.mvcc.prefetch(group));
        }
    }

    /// Like [`Store::prefetch`], for keys that are about to be written in this order. Those writes
    /// then need no search of their own.
    pub fn prefetch_for_writes<'a>(
        &mut self,
        limits: &Limits,
        keys: impl Iterator<Item = &'a [u8]>,
    ) {
        if self.len() >= limits.prefetch_keys_min {
            in_groups(keys, |group| self.mvcc.prefetch_for_writes(group));
        }
    }

    /// Returns the store, and leaves a placeholder without keys, leases and sessions. That keeps
    /// the users, so that a node never seems to have authentication off.
    pub fn take_data(&mut self) -> Self {
        let placeholder = Self {
            mvcc: Mvcc::restore(self.revision(), self.compact_revision()),
            settings: self.settings,
            auth: self.auth.clone(),
            capacity: self.capacity,
            quota: self.quota,
            alarms: self.alarms.clone(),
            backups: self.backups,
            last_purge: self.last_purge,
            jump: self.jump,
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
        let floor = self.mvcc.floor();
        self.mvcc.collect_garbage(pinned, work_max.max(1), |handle| self.values.release(handle));
        if self.mvcc.floor() > floor {
            self.drop_unneeded_files();
        }
    }

    /// Does a bounded part of the work that lets the allocator free sparsely used pages. Returns
    /// `false` if there is none. The store must have no clone that lives on.
    pub fn defragment(&mut self, limits: &Limits) -> bool {
        let is_due =
            self.mvcc.hole_bytes() > self.memory_limit().unwrap_or(u64::MAX) / HOLES_DIVISOR;
        if is_due {
            let work_max = limits.inline_work_max.saturating_mul(2);
            self.mvcc.defragment(work_max, &mut self.leases, &mut self.claims);
        }
        is_due
    }

    /// Whether the store with its holes may take much more than its capacity.
    pub fn must_defragment(&self) -> bool {
        let excess = self.mvcc.hole_bytes().saturating_sub(self.footprint().unused_bytes());
        self.memory_limit().is_some_and(|capacity| excess > capacity / HOLES_DIVISOR * 3 / 2)
    }

    /// How long a leader may go without a [tick](raft_kv_protocol::api::Write::Tick).
    pub fn tick_interval(&self) -> Duration {
        self.leases.tick_interval()
    }

    /// When a [tick](raft_kv_protocol::api::Write::Tick) can end the next lease, or `None` if there
    /// are no leases.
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

    /// Whether a lease has less than a third of its time to live left, if the last command was
    /// `idle` ago.
    pub fn is_running_out(&self, id: LeaseId, idle: Duration) -> bool {
        self.leases.is_running_out(id, idle)
    }

    /// The number of leases.
    pub fn lease_count(&self) -> usize {
        self.leases.by_id().len()
    }

    /// The most [work](WorkBudget) that one scan can take.
    pub fn scan_work(&self) -> usize {
        self.mvcc.index_len()
            + self.mvcc.history().len()
            + self.footprint().data_bytes() / BYTES_PER_UNIT
    }

    /// The large values.
    pub fn values(&self) -> &Values {
        &self.values
    }

    /// The large values, to manage their cache and their files. That changes no result.
    pub fn values_mut(&mut self) -> &mut Values {
        &mut self.values
    }

    /// The session table.
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    /// The latest backups that clients have reported.
    pub fn backups(&self) -> Backups {
        self.backups
    }

    /// If the cluster was restored, the cluster incarnation of its first ancestor.
    pub fn ancestor(&self) -> Option<Incarnation> {
        self.ancestor
    }

    /// The replicated settings.
    pub fn settings(&self) -> Settings {
        self.settings
    }
}

#[cfg(test)]
mod tests;
