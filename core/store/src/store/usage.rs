//! Adds up the keys, bytes and recent writes of each folder under a prefix.

use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::footprint::{ITEM_BYTES, key_bytes};
use crate::store::version::Version;
use raft_kv_protocol::api::{PrefixUsage, Usage};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::time::UnixTime;
use std::cmp::Reverse;

impl Store {
    /// Measures the keys under `prefix`, and their writes after `since`. It visits each of them.
    pub(crate) fn usage(
        &self,
        prefix: &Bytes,
        since: UnixTime,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<Usage, ReadError> {
        let since = since.max(self.time_of(self.compact_revision()));
        let mut total = PrefixUsage { prefix: prefix.clone(), ..PrefixUsage::default() };
        let mut parts = Vec::<PrefixUsage>::new();
        let mut count = 0;
        let keep_heaviest = |parts: &mut Vec<PrefixUsage>| {
            // The sort is stable, so equal parts stay in key order.
            parts.order_by(|part| Reverse(part.quota_bytes + part.written_bytes));
            parts.truncate(limits.list_keys_max);
        };
        budget.spend_bytes(prefix.len())?;
        let keys = self.mvcc.newest_from(prefix);
        for newest in keys.take_while(|newest| newest.key.starts_with(prefix)) {
            let key = newest.key;
            let usage = self.usage_of(newest, since, budget)?;
            if usage.keys + usage.writes == 0 {
                continue;
            }
            total.add(&usage);
            let name = part_of(key.as_bytes(), prefix.len());
            if let Some(last) = parts.last_mut().filter(|last| *last.prefix == *name) {
                last.add(&usage);
                continue;
            }
            if parts.len() >= 2 * limits.list_keys_max {
                keep_heaviest(&mut parts);
            }
            // The name shares the memory of a long key. A copy for each part would not.
            parts.push(PrefixUsage { prefix: key.to_bytes().slice(0..name.len()), ..usage });
            count += 1;
        }
        keep_heaviest(&mut parts);
        Ok(Usage { revision: self.revision(), since, total, parts, count })
    }

    /// Measures the key whose newest version or tombstone is `newest`.
    fn usage_of(
        &self,
        newest: Version<'_>,
        since: UnixTime,
        budget: &mut WorkBudget,
    ) -> Result<PrefixUsage, ReadError> {
        budget.spend(newest.work())?;
        let mut usage = PrefixUsage::default();
        if newest.is_live() {
            (usage.keys, usage.bytes) = (1, newest.data_bytes() as u64);
            usage.quota_bytes = match self.nearest_limit() {
                Limit::Quota => usage.bytes + ITEM_BYTES,
                limit => key_bytes(limit, newest.key.as_bytes().len(), newest.value_bytes()),
            };
        }
        let is_recent = |version: &Version<'_>| {
            version.stamp.time > since && version.position.revision > self.compact_revision()
        };
        let mut next = Some(newest);
        while let Some(version) = next.filter(is_recent) {
            budget.spend(1)?;
            usage.writes += 1;
            usage.written_bytes += version.data_bytes() as u64;
            next = self.mvcc.previous(version);
        }
        Ok(usage)
    }
}

/// The start of `key` up to and including the first `/` after its prefix.
fn part_of(key: &[u8], prefix_bytes: usize) -> &[u8] {
    let key = &key[..key.len().min(prefix_bytes + Usage::NAME_BYTES_MAX)];
    let slash = key[prefix_bytes..].iter().position(|byte| *byte == b'/');
    slash.map_or(key, |at| &key[..=prefix_bytes + at])
}
