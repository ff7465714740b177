//! The quota, which bounds the memory of the store.
//!
//! The quota counts the current keys and the leases. That sum is the same on every replica, whereas
//! the size of the history depends on how much garbage a node has collected. Once the sum reaches
//! the quota, the store is *full* and rejects the writes that would add to it. No alarm is stored,
//! so none has to be cleared.
//!
//! The history gets the part of the quota that is unused, and the leader compacts the rest. A
//! delete therefore frees space at once.

use crate::bytes::Bytes;
use crate::config::Limits;
use crate::store::Store;
use crate::store::failure::Failure;

/// What a key counts for in addition to its version, in bytes: the unused slots of index nodes, the
/// headers of allocations, and an entry in the index of leases.
const KEY_OVERHEAD_BYTES: u64 = 96;

/// What a lease counts for, in bytes.
const LEASE_BYTES: u64 = 128;

/// The history may always take this fraction of the quota, so that watches work in a full store.
const HISTORY_DIVISOR: u64 = 16;

impl Store {
    /// The replicated quota in bytes, or `None` if no leader has set one.
    pub fn quota(&self) -> Option<u64> {
        self.quota
    }

    /// The bytes that count against the quota: the approximate memory of the keys and leases.
    pub fn used_bytes(&self) -> u64 {
        self.mvcc.live_bytes() as u64
            + self.len() as u64 * KEY_OVERHEAD_BYTES
            + self.lease_count() as u64 * LEASE_BYTES
    }

    /// The approximate memory of the history in bytes, including garbage. It differs between nodes.
    pub fn history_bytes(&self) -> u64 {
        self.mvcc.history_bytes() as u64
    }

    /// Whether the store has reached its quota.
    pub fn is_full(&self) -> bool {
        self.check_space().is_err()
    }

    /// Fails if the store is full.
    pub(super) fn check_space(&self) -> Result<(), Failure> {
        match self.quota {
            Some(quota) if self.used_bytes() >= quota => Err(Failure::QuotaExceeded { quota }),
            _ => Ok(()),
        }
    }

    /// Fails if the store is full, unless `key` already has a value at least as long as `value`.
    pub(super) fn check_space_for(&self, key: &[u8], value: &Bytes) -> Result<(), Failure> {
        self.check_space().or_else(|error| {
            let current = self.mvcc.get(key).and_then(|current| current.value.as_ref());
            current.filter(|current| current.len() >= value.len()).map(drop).ok_or(error)
        })
    }

    /// How many bytes of history the quota leaves room for.
    pub(super) fn history_bytes_max(&self) -> u64 {
        let unused = |quota: u64| quota.saturating_sub(self.used_bytes());
        self.quota.map_or(u64::MAX, |quota| unused(quota).max(quota / HISTORY_DIVISOR))
    }

    /// Whether writes add history faster than compaction frees it.
    pub(crate) fn has_compaction_backlog(&self, limits: &Limits) -> bool {
        let Some(quota) = self.quota else { return false };
        let excess = self.history_bytes().saturating_sub(self.history_bytes_max());
        // The changes of the current revision cannot be freed before there is another one.
        excess > limits.backlog_bytes_min.max(quota / 8) && self.mvcc.floor() < self.revision()
    }
}
