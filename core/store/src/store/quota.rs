//! The quota, with which an operator bounds the logical size of the store.
//!
//! The quota counts the current keys and values, and [`ITEM_BYTES`] for each key and each lease.
//! etcd's database file takes more for each, so whatever has fitted etcd's quota fits the same
//! quota here. It does not count the history, and never evicts any.
//!
//! What the nodes can hold is another limit, the [capacity](super::capacity). A store without a
//! quota has only that one. Both reject the same kinds of writes.

use crate::store::Store;
use crate::store::capacity::{Bound, OVERSHOOT_BYTES_MAX};
use crate::store::failure::Failure;
use crate::store::footprint::ITEM_BYTES;
use raft_kv_protocol::api::Op;
use raft_kv_protocol::error::Limit;

impl Store {
    /// The replicated quota in bytes, or `None` if no voter has one.
    pub fn quota(&self) -> Option<u64> {
        self.quota
    }

    /// The limit of which the store uses the largest share. Among equal ones, the quota goes first
    /// and the memory last.
    pub fn nearest_limit(&self) -> Limit {
        let quota = self.quota.map(|bytes| Bound { limit: Limit::Quota, bytes });
        let share = |bound: &Bound, other: &Bound| {
            u128::from(self.footprint().used_of(bound.limit)) * u128::from(other.bytes)
        };
        let nearest = self.bounds().chain(quota).max_by(|a, b| share(a, b).cmp(&share(b, a)));
        nearest.map_or(Limit::Disk, |bound| bound.limit)
    }

    /// Fails if the store has reached its quota.
    pub(super) fn check_quota(&self) -> Result<(), Failure> {
        match self.quota {
            Some(quota) if self.footprint().logical_bytes() >= quota => {
                Err(Failure::QuotaExceeded { quota })
            }
            _ => Ok(()),
        }
    }

    /// Fails if a put adds a key or lengthens a value, and the store has reached its quota or would
    /// end up far beyond it.
    pub(super) fn check_quota_for(&self, operations: &[Op]) -> Result<(), Failure> {
        let Some(quota) = self.quota else { return Ok(()) };
        let room = match self.check_quota() {
            Ok(()) => {
                (quota - self.footprint().logical_bytes()).saturating_add(OVERSHOOT_BYTES_MAX)
            }
            Err(_) => 0,
        };
        let puts = operations.iter().filter_map(|op| {
            let Op::Put(put) = op else { return None };
            Some((&put.key, ITEM_BYTES + (put.key.len() + put.value.as_ref()?.len()) as u64))
        });
        // Most writes fit even if they replace nothing, which saves the lookups.
        if puts.clone().map(|(_, bytes)| bytes).sum::<u64>() <= room {
            return Ok(());
        }
        let growth = puts.map(|(key, bytes)| {
            let old = self.mvcc.get(key).map_or(0, |old| ITEM_BYTES + old.data_bytes() as u64);
            bytes.saturating_sub(old)
        });
        if growth.sum::<u64>() <= room { Ok(()) } else { Err(Failure::QuotaExceeded { quota }) }
    }
}
