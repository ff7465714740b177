//! The capacity: the limits that follow from the memory and the disks of the nodes. They apply in
//! addition to any quota.
//!
//! The *disk limit* counts the current keys with their values, the leases and the claims. The
//! *memory limit* counts the same without the [large values](crate::values).
//!
//! Both count lengths before compression, because those are the same on every node. The leader
//! keeps the disk limit at what the store counts for now, plus what its files may still grow by. So
//! the store reaches that limit just when its files have used up their room on the disks.
//!
//! Once a count reaches its limit, the store is *full* and rejects the writes that would add to it.
//! That raises no [alarm](raft_kv_protocol::api::Alarm), so none has to be disarmed.
//!
//! The history gets the part of each limit that is unused, so a delete frees
//! space at once. The log and the sessions are bounded in proportion to the memory limit.

use crate::store::failure::Failure;
use crate::store::footprint::{claim_bytes, key_bytes};
use crate::store::{Capacity, Store};
use raft_kv_protocol::api::Op;
use raft_kv_protocol::config::{Limits, REQUEST_BYTES_CEILING, REQUEST_BYTES_DEFAULT};
use raft_kv_protocol::error::Limit;

/// How far a write may take the store beyond its capacity or its quota, in bytes. Any put within
/// the default limit can cross it, so the store is full, and says so, before it rejects one.
pub(super) const OVERSHOOT_BYTES_MAX: u64 = 2 << 20;

/// See [`Bound::tolerates`].
const TOLERATED_GROWTH_MAX: usize = 64;

/// The capacity allows one session for this many bytes, which is about 16 times a session's size.
const CAPACITY_BYTES_PER_SESSION: u64 = 4 << 10;

/// The number of sessions that every capacity allows.
const SESSIONS_MIN: u64 = 8_192;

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
    /// Whether a full store accepts an update of a value from `old_length` to `length`, although
    /// that counts for more.
    ///
    /// The length of a Kubernetes lease varies with its timestamp, and its holder exits if a
    /// renewal fails. The disks need no strict limit, because a leader refuses all puts before they
    /// are full.
    fn tolerates(self, old_length: usize, length: usize) -> bool {
        let growth_max = (old_length / 8).min(TOLERATED_GROWTH_MAX);
        self.limit == Limit::Disk && length <= old_length + growth_max
    }

    fn exceeded(self) -> Failure {
        Failure::LimitExceeded { limit: self.limit, bytes: self.bytes }
    }
}

impl Store {
    /// The replicated limit on memory in bytes, or `None` if no leader has set one.
    pub fn memory_limit(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.memory_bytes)
    }

    /// The replicated limit on the disks in bytes, or `None` if no leader has set one.
    pub fn disk_limit(&self) -> Option<u64> {
        self.capacity.map(|capacity| capacity.disk_bytes)
    }

    /// The smaller of those two.
    pub fn smaller_limit(&self) -> Option<u64> {
        self.both_bounds().map(|[memory, disk]| memory.bytes.min(disk.bytes))
    }

    /// The limits of the capacity: first the one on memory, then the one on the disks.
    pub(super) fn bounds(&self) -> impl Iterator<Item = Bound> + use<> {
        self.both_bounds().into_iter().flatten()
    }

    /// The same for the code that each write runs, which names the two so that it is compiled for
    /// each.
    #[inline]
    pub(super) fn both_bounds(&self) -> Option<[Bound; 2]> {
        self.capacity.map(|Capacity { memory_bytes, disk_bytes }| {
            let memory = Bound { limit: Limit::Memory, bytes: memory_bytes };
            [memory, Bound { limit: Limit::Disk, bytes: disk_bytes }]
        })
    }

    /// How far the newest revision exceeds the history's own part of `capacity`. Only a later
    /// revision can evict its tombstones, so a write that makes none must leave room for them.
    fn unevictable_bytes(&self, capacity: u64) -> u64 {
        self.mvcc.newest_bytes().saturating_sub(capacity / HISTORY_DIVISOR)
    }

    /// Whether the store has reached any of its limits.
    #[doc(hidden)]
    pub fn is_full(&self) -> bool {
        self.bounds().any(|bound| self.check_space(bound).is_err()) || self.check_quota().is_err()
    }

    /// The most bytes that one write may add, or `None` if the store is far beyond `bound`.
    fn room(&self, bound: Bound) -> Option<u64> {
        bound
            .bytes
            .saturating_add(OVERSHOOT_BYTES_MAX)
            .checked_sub(self.footprint().used_of(bound.limit))
    }

    /// Fails if the store has reached `bound`.
    fn check_space(&self, bound: Bound) -> Result<(), Failure> {
        if self.footprint().used_of(bound.limit) >= bound.bytes {
            Err(bound.exceeded())
        } else {
            Ok(())
        }
    }

    /// Fails if the store is full, or would be with the history that a grant cannot evict.
    pub(super) fn check_space_for_lease(&self) -> Result<(), Failure> {
        let is_reached = |bound: &Bound| {
            self.footprint().used_of(bound.limit) + self.unevictable_bytes(bound.bytes)
                >= bound.bytes
        };
        self.bounds().find(is_reached).map_or(Ok(()), |bound| Err(bound.exceeded()))
    }

    /// Fails if the store is full and a put adds a key or lengthens a value. Also fails if the
    /// operations add anything, and would leave the store far beyond a limit.
    pub(super) fn check_space_for(&self, operations: &[Op]) -> Result<(), Failure> {
        let Some([memory, disk]) = self.both_bounds() else { return Ok(()) };
        // Most writes fit even if they replace nothing and all their values stay in memory.
        let mut most = 0;
        for op in operations {
            most += bytes_added_max(Limit::Disk, op);
        }
        let fits = |bound: Bound| {
            self.footprint().used_of(bound.limit) + self.mvcc.newest_bytes() + most < bound.bytes
        };
        if fits(memory) && fits(disk) {
            return Ok(());
        }
        [memory, disk].into_iter().try_for_each(|bound| self.check_near_bound(bound, operations))
    }

    #[cold]
    fn check_near_bound(&self, bound: Bound, operations: &[Op]) -> Result<(), Failure> {
        let most = |op: &Op| bytes_added_max(bound.limit, op);
        let used = self.footprint().used_of(bound.limit) + self.mvcc.newest_bytes();
        if used + operations.iter().map(most).sum::<u64>() < bound.bytes {
            return Ok(());
        }
        let has_put = operations.iter().any(|op| matches!(op, Op::Put(_)));
        let taken = if has_put { 0 } else { self.unevictable_bytes(bound.bytes) };
        let room = self.room(bound).and_then(|room| room.checked_sub(taken));
        let mut total = 0;
        for op in operations {
            total += match op {
                Op::Put(put) => {
                    let old = self.mvcc.get(&put.key).map(|old| old.value_bytes());
                    let old_size = old.map_or(0, |old| key_bytes(bound.limit, put.key.len(), old));
                    let length = put.value.as_ref().map_or(0, |value| value.len());
                    if most(op) <= old_size || old.is_some_and(|old| bound.tolerates(old, length)) {
                        continue;
                    }
                    self.check_space(bound)?;
                    most(op) - old_size
                }
                Op::Claim { key, .. } if self.claims.get(key).is_none() => most(op),
                _ => continue,
            };
            if Some(total) > room {
                return Err(bound.exceeded());
            }
        }
        Ok(())
    }

    /// The limit on sessions that a leader should replicate.
    pub fn sessions_max(&self, limits: &Limits) -> u32 {
        let fitting = self.memory_limit().unwrap_or(u64::MAX) / CAPACITY_BYTES_PER_SESSION;
        fitting.max(SESSIONS_MIN).min(limits.sessions_max as u64).try_into().unwrap_or(u32::MAX)
    }
}

/// What `op` counts for against `limit` if it replaces nothing.
#[inline(always)]
fn bytes_added_max(limit: Limit, op: &Op) -> u64 {
    match op {
        Op::Put(put) => {
            key_bytes(limit, put.key.len(), put.value.as_ref().map_or(0, |value| value.len()))
        }
        Op::Claim { key, .. } => claim_bytes(1, key.len()),
        _ => 0,
    }
}

/// The history may always take this fraction of the capacity, so that watches work in a full store.
pub(super) const HISTORY_DIVISOR: u64 = 16;
