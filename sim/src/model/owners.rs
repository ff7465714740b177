//! The model's lists of leases by owner, and the interval of its ticks.

use crate::model::{ITEM_BYTES, LEASE_GAP_MAX_US, Model, SECOND_US, State};
use raft_kv_protocol::api::{LeasePage, LeaseUsage, ListedLease, OwnerFilter, OwnerUsage};
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::request::Reply;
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

impl State {
    /// How long the leader may go without a tick: a 64th of the time until a lease runs out.
    pub(super) fn tick_interval_us(&self) -> u64 {
        let left_us = self.leases.values().map(|lease| lease.left_us).min().unwrap_or(0);
        (LEASE_GAP_MAX_US / 2).max(u64::try_from(left_us).unwrap_or(0) / 64)
    }

    /// The `expected` reply to a read of leases, with those of the remaining times in `found` that
    /// a node may report. It deducts the time since the last command, up to an interval.
    pub(super) fn with_idle_time(&self, expected: &Reply, found: &Reply) -> Option<Reply> {
        let allow = |id: LeaseId, expected: &mut u64, found: u64| {
            let left_us = u64::try_from(self.leases[&id].left_us).unwrap_or(0);
            let least = left_us.saturating_sub(self.tick_interval_us()) / SECOND_US;
            *expected = found.max(least).min(*expected);
        };
        match (expected, found) {
            (Reply::Lease(expected), Reply::Lease(found)) => {
                let mut lease = expected.clone();
                allow(lease.id, &mut lease.remaining, found.remaining);
                Some(Reply::Lease(lease))
            }
            (Reply::LeasePage(expected), Reply::LeasePage(found)) => {
                let mut page = expected.clone();
                for (lease, found) in page.leases.iter_mut().zip(&found.leases) {
                    allow(lease.id, &mut lease.remaining, found.remaining);
                }
                Some(Reply::LeasePage(page))
            }
            _ => None,
        }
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
        owners.order_by(|it| Reverse(it.leases));
        owners.truncate(self.limits.list_keys_max);
        if self.nearest_limit(state) == Limit::Quota {
            owners.iter_mut().for_each(|it| it.quota_bytes = it.leases * ITEM_BYTES as u64);
        }
        LeaseUsage { owners, count }
    }
}
