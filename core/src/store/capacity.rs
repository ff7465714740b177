//! The capacity: the limits that follow from the memory and the disks of the nodes. They apply in
//! addition to any [quota](super::quota).
//!
//! The *disk limit* counts the current keys with their values, the leases and the claims. The
//! *memory limit* counts the same without the [large values](super::values).
//!
//! Once a count reaches its limit, the store is *full* and rejects the writes that would add to it.
//! That raises no [alarm](super::alarm), so none has to be disarmed.
//!
//! The [history](super::history) gets the part of each limit that is unused, so a delete frees
//! space at once. The log and the sessions are bounded in proportion to the smaller one.
//!
//! `tests/capacity.rs` compares these counts with the real heap. They decide the results of
//! commands, so changing one needs a new cluster version.

use crate::api::{Failure, Key, Op, Put};
use crate::bytes::allocated;
use crate::config::{Limits, REQUEST_BYTES_CEILING, REQUEST_BYTES_DEFAULT};
use crate::error::Limit;
use crate::store::Store;
use crate::store::version::{VERSION_OVERHEAD_BYTES, Version, large_bytes};

/// What a key counts for in addition to its version, in bytes: the unused slots of index nodes, the
/// headers of allocations, and an entry in the index of leases. The rest is for its tombstone,
/// because one command can delete all keys before any of them is freed.
const KEY_OVERHEAD_BYTES: u64 = 256;

/// What a lease counts for, in bytes. Half of it is for a copy, because one command renews all
/// leases on a clone of the store.
pub(super) const LEASE_BYTES: u64 = 256;

/// What a claim counts for apart from its key, which a snapshot repeats.
const CLAIM_BYTES: u64 = 64;

/// The most memory of a session in bytes.
const SESSION_BYTES: u64 = 288;

/// The most memory that a change in the history takes beyond what it counts for, in bytes.
const CHANGE_EXCESS_BYTES: u64 = 96;

/// Users and roles take at most this many times what their own limit counts.
const AUTH_FACTOR: u64 = 4;

/// How far a write may take the store beyond its capacity or its quota, in bytes. Any put within
/// the default limit can cross it, so the store is full, and says so, before it rejects one.
pub(super) const OVERSHOOT_BYTES_MAX: u64 = 2 << 20;

/// The capacity allows one session for this many bytes, which is about 16 times a session's size.
const CAPACITY_BYTES_PER_SESSION: u64 = 4 << 10;

/// The number of sessions that every capacity allows.
const SESSIONS_MIN: u64 = 8_192;

/// The cache may always take this fraction of the limit on memory.
const CACHE_DIVISOR: u64 = 16;

/// One write may take this fraction of the capacity.
const WRITE_DIVISOR: u64 = 8;

/// The most bytes of keys and values that a node admits in one write under the cluster's
/// `capacity`, whatever its own limit. Every member must buffer and log the write, even if the
/// store then rejects it, and the capacity reflects the memory and the disk of the smallest one.
pub fn write_bytes_max(capacity: Option<u64>) -> usize {
    let bytes = capacity.unwrap_or(u64::MAX) / WRITE_DIVISOR;
    bytes.clamp(REQUEST_BYTES_DEFAULT as u64, REQUEST_BYTES_CEILING as u64) as usize
}

/// A limit of the capacity, with its size.
#[derive(Clone, Copy, Debug)]
pub(super) struct Bound {
    pub(super) limit: Limit,
    pub(super) bytes: u64,
}

impl Bound {
    fn exceeded(self) -> Failure {
        Failure::LimitExceeded { limit: self.limit, bytes: self.bytes }
    }
}

/// What `limit` counts of `bytes`, of which `large_bytes` are large values.
pub(super) fn counted(limit: Limit, bytes: u64, large_bytes: u64) -> u64 {
    if limit == Limit::Memory { bytes - large_bytes } else { bytes }
}

/// What a current key counts for against a limit of the capacity, given its length and that of its
/// value.
pub(super) fn key_bytes(limit: Limit, key: usize, value: usize) -> u64 {
    let bytes = (VERSION_OVERHEAD_BYTES + allocated(key) + allocated(value)) as u64;
    counted(limit, KEY_OVERHEAD_BYTES + bytes, large_bytes(value) as u64)
}

/// What `count` claims count for, whose keys have this total length.
fn claim_bytes(count: usize, key_bytes: usize) -> u64 {
    count as u64 * CLAIM_BYTES + key_bytes as u64
}

impl Store {
    /// The replicated limit on memory in bytes, or `None` if no leader has set one. A leader never
    /// sets it above the [one on the disks](Store::disk_limit).
    pub fn memory_limit(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.memory_bytes)
    }

    /// The replicated limit on the disks in bytes, or `None` if no leader has set one.
    pub fn disk_limit(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.disk_bytes)
    }

    /// The limits of the capacity: first the one on memory, then the one on the disks.
    pub(super) fn bounds(&self) -> impl Iterator<Item = Bound> + use<> {
        let memory = self.memory_limit().map(|bytes| Bound { limit: Limit::Memory, bytes });
        let disk = self.disk_limit().map(|bytes| Bound { limit: Limit::Disk, bytes });
        memory.into_iter().chain(disk)
    }

    /// The bytes that count against `limit`.
    pub fn used_of(&self, limit: Limit) -> u64 {
        match limit {
            Limit::Quota => self.logical_bytes(),
            _ => counted(limit, self.used_bytes(), self.mvcc.live_large_bytes()),
        }
    }

    /// The memory that the keys and the history leave for the cache, in bytes.
    pub(crate) fn cache_room(&self) -> u64 {
        let Some(memory_limit) = self.memory_limit() else { return u64::MAX };
        self.unused_bytes().saturating_add(memory_limit / CACHE_DIVISOR)
    }

    /// The approximate memory that the keys, leases and claims would take with all their values.
    pub fn used_bytes(&self) -> u64 {
        self.mvcc.live_bytes() as u64
            + self.len() as u64 * KEY_OVERHEAD_BYTES
            + self.lease_count() as u64 * LEASE_BYTES
            + self.leases.owner_bytes()
            + claim_bytes(self.claims.by_key().len(), self.claims.key_bytes())
    }

    /// An upper bound on the heap of the whole store, without its clones and the allocator's holes.
    /// It takes time in proportion to the number of users, roles and permissions.
    pub fn heap_bytes(&self) -> u64 {
        self.data_heap_bytes() + self.auth.size() as u64 * AUTH_FACTOR
    }

    /// The same without the users and roles, in time that grows only with the value files.
    pub(crate) fn data_heap_bytes(&self) -> u64 {
        // A value may keep its log entry alive, if that is only a sixteenth longer.
        let large_bytes = self.bytes() as u64 - self.index_bytes();
        self.total_bytes() - large_bytes
            + self.mvcc.values.memory_bytes()
            + (self.index_bytes() + self.cached_bytes()) / 16
            + self.mvcc.history().len() as u64 * CHANGE_EXCESS_BYTES
            + self.sessions.len() as u64 * SESSION_BYTES
            + self.stamps.known_bytes as u64
    }

    /// How far the newest revision exceeds the history's own part of `capacity`. Only a later
    /// revision can evict its tombstones, so a write that makes none must leave room for them.
    fn unevictable_bytes(&self, capacity: u64) -> u64 {
        self.mvcc.newest_bytes().saturating_sub(capacity / HISTORY_DIVISOR)
    }

    /// The approximate memory of the history in bytes, including garbage. It differs between nodes.
    pub fn history_bytes(&self) -> u64 {
        self.mvcc.history_bytes() as u64
    }

    /// Whether the store has reached any of its limits.
    pub fn is_full(&self) -> bool {
        self.bounds().any(|bound| self.check_space(bound).is_err()) || self.check_quota().is_err()
    }

    /// The most bytes that one write may add, or `None` if `bound` rejects every put.
    fn room(&self, bound: Bound) -> Option<u64> {
        bound.bytes.saturating_add(OVERSHOOT_BYTES_MAX).checked_sub(self.used_of(bound.limit))
    }

    /// Whether the store is so far beyond the limit for its disks that it rejects every put.
    pub(crate) fn exceeds_disks(&self) -> bool {
        self.bounds().last().is_some_and(|bound| self.room(bound).is_none())
    }

    /// Fails if the store has reached `bound`.
    fn check_space(&self, bound: Bound) -> Result<(), Failure> {
        if self.used_of(bound.limit) >= bound.bytes { Err(bound.exceeded()) } else { Ok(()) }
    }

    /// Fails if the store is full, or would be with the history that a grant cannot evict.
    pub(super) fn check_space_for_lease(&self) -> Result<(), Failure> {
        let is_reached =
            |it: &Bound| self.used_of(it.limit) + self.unevictable_bytes(it.bytes) >= it.bytes;
        self.bounds().find(is_reached).map_or(Ok(()), |bound| Err(bound.exceeded()))
    }

    /// Fails if the store is full and a put adds a key or lengthens a value. Also fails if the
    /// operations have a put or a new claim, and would leave the store far beyond a limit. A store
    /// whose limit has shrunk thus keeps its remaining disk space for deletes.
    pub(super) fn check_space_for(&self, operations: &[Op]) -> Result<(), Failure> {
        self.bounds().try_for_each(|bound| self.check_bound_for(bound, operations))
    }

    fn check_bound_for(&self, bound: Bound, operations: &[Op]) -> Result<(), Failure> {
        let has_put = operations.iter().any(|op| matches!(op, Op::Put(_)));
        let taken = if has_put { 0 } else { self.unevictable_bytes(bound.bytes) };
        let room = self.room(bound).and_then(|room| room.checked_sub(taken));
        let size = |put: &Put| {
            key_bytes(bound.limit, put.key.len(), put.value.as_ref().map_or(0, |it| it.len()))
        };
        // Most writes fit even if they replace nothing, which saves the lookups.
        let most = |op: &Op| match op {
            Op::Put(put) => size(put),
            Op::Claim { key, .. } => claim_bytes(1, key.len()),
            _ => 0,
        };
        if self.check_space(bound).is_ok() && Some(operations.iter().map(most).sum()) <= room {
            return Ok(());
        }
        let mut total = 0;
        for op in operations {
            total += match op {
                Op::Put(put) => {
                    let old = self.mvcc.get(&put.key).map(Version::value_bytes);
                    let old = old.map_or(0, |old| key_bytes(bound.limit, put.key.len(), old));
                    if size(put) > old {
                        self.check_space(bound)?;
                    }
                    size(put).saturating_sub(old)
                }
                Op::Claim { key, .. } if self.claims.get(&Key::new(key)).is_none() => most(op),
                _ => continue,
            };
            if Some(total) > room {
                return Err(bound.exceeded());
            }
        }
        Ok(())
    }

    /// After how many bytes of log a node must save a snapshot. The disk must hold that log, and
    /// even a write that changes nothing adds to it.
    pub(crate) fn log_bytes_max(&self, limits: &Limits) -> usize {
        let bytes = self.memory_limit().map(|capacity| limits.backlog_bytes_min.max(capacity / 2));
        bytes.and_then(|bytes| bytes.try_into().ok()).unwrap_or(usize::MAX)
    }

    /// The limit on sessions that a leader should replicate.
    pub(crate) fn sessions_max(&self, limits: &Limits) -> u32 {
        let fitting = self.memory_limit().unwrap_or(u64::MAX) / CAPACITY_BYTES_PER_SESSION;
        fitting.max(SESSIONS_MIN).min(limits.sessions_max as u64).try_into().unwrap_or(u32::MAX)
    }
}

/// The history may always take this fraction of the capacity, so that watches work in a full store.
pub(super) const HISTORY_DIVISOR: u64 = 16;
