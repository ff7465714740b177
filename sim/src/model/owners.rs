//! The model's lists of leases by owner.

use crate::model::{ITEM_BYTES, Model, State};
use raft_kv_core::api::{LeasePage, LeaseUsage, ListedLease, OwnerFilter, OwnerUsage};
use raft_kv_core::error::Limit;
use raft_kv_core::id::LeaseId;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// What the capacity counts for a lease, and for an owner.
const LEASE_BYTES: u64 = 256;
const OWNER_BYTES: u64 = 128;

impl State {
    /// Every owner that has leases, by name.
    pub(super) fn owners(&self) -> Vec<OwnerUsage> {
        let mut counts = BTreeMap::new();
        self.leases.values().for_each(|lease| *counts.entry(&lease.owner).or_insert(0) += 1);
        let owners = counts.into_iter().map(|(owner, leases)| {
            let own = owner.as_ref().map_or(0, |name| OWNER_BYTES + name.len() as u64);
            OwnerUsage { owner: owner.clone(), leases, quota_bytes: own + leases * LEASE_BYTES }
        });
        owners.collect()
    }
}

impl Model {
    pub(super) fn lease_page(
        &self,
        state: &State,
        filter: &OwnerFilter,
        after: Option<LeaseId>,
    ) -> LeasePage {
        let all = state.leases.iter().map(|(id, lease)| ListedLease {
            id: *id,
            ttl: lease.ttl,
            remaining: lease.remaining(),
            owner: lease.owner.clone(),
        });
        let mut leases: Vec<_> = all.collect();
        leases
            .retain(|it| [OwnerFilter::Any, OwnerFilter::Only(it.owner.clone())].contains(filter));
        let (count, length) = (leases.len() as u64, self.limits.list_keys_max.max(1));
        leases.retain(|it| Some(it.id) > after);
        let next = (leases.len() > length).then(|| leases[length - 1].id);
        leases.truncate(length);
        LeasePage { revision: state.revision, leases, next, count }
    }

    pub(super) fn lease_usage(&self, state: &State) -> LeaseUsage {
        let mut owners = state.owners();
        let count = owners.len() as u64;
        owners.sort_by_key(|it| Reverse(it.leases));
        owners.truncate(self.limits.list_keys_max);
        if self.nearest_limit(state) == Limit::Quota {
            owners.iter_mut().for_each(|it| it.quota_bytes = it.leases * ITEM_BYTES as u64);
        }
        LeaseUsage { owners, count }
    }
}
