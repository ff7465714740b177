//! Finds and revokes leases by their owner, which is the user who granted them.
//!
//! There is no index by owner, because every lease would pay for it. A client pages through the
//! leases in the order of their IDs, so a whole listing visits each lease once.

use crate::store::Store;
use crate::store::budget::{ReadError, WorkBudget};
use crate::store::footprint::{ITEM_BYTES, LEASE_BYTES};
use crate::store::lease::{Lease, Leases, owner_bytes};
use raft_kv_protocol::api::{
    LeasePage, LeaseUsage, ListedLease, Name, OwnedLeases, OwnerFilter, OwnerUsage,
};
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Limit;
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::order::Order as _;
use std::cmp::Reverse;
use std::time::Duration;

impl Lease {
    fn belongs_to(&self, owner: Option<&Name>) -> bool {
        self.owner.as_deref() == owner
    }
}

impl Leases {
    /// Each lease in the range of `selection`, with whether it is selected.
    fn scan(&self, selection: &OwnedLeases) -> impl Iterator<Item = (LeaseId, bool)> {
        let range =
            self.by_id.iter_from(&selection.first).take_while(|lease| *lease.0 <= selection.last);
        range.map(|(id, lease)| (*id, lease.belongs_to(selection.owner.as_ref())))
    }
}

impl Store {
    pub(crate) fn lease_page(
        &self,
        filter: &OwnerFilter,
        after: Option<LeaseId>,
        idle: Duration,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<LeasePage, ReadError> {
        let count = match filter {
            OwnerFilter::Any => self.lease_count() as u64,
            OwnerFilter::Only(owner) => {
                self.leases.owners.get(&owner.clone().map(Into::into)).copied().unwrap_or(0)
            }
        };
        let mut leases = Vec::<ListedLease>::new();
        let mut next = None;
        for (id, lease) in self.leases.by_id.iter_after(after.as_ref()) {
            budget.spend(1)?;
            if matches!(filter, OwnerFilter::Only(owner) if !lease.belongs_to(owner.as_ref())) {
                continue;
            }
            if leases.len() >= limits.list_keys_max.max(1) {
                next = leases.last().map(|last| last.id);
                break;
            }
            let remaining = self.leases.remaining(lease, idle);
            let owner = lease.owner.as_deref().cloned();
            leases.push(ListedLease { id: *id, ttl: lease.ttl, remaining, owner });
        }
        Ok(LeasePage { revision: self.revision(), leases, next, count })
    }

    pub(crate) fn lease_usage(
        &self,
        limits: &Limits,
        budget: &mut WorkBudget,
    ) -> Result<LeaseUsage, ReadError> {
        budget.spend(self.leases.owners.len())?;
        let mut all: Vec<_> = self.leases.owners.iter().collect();
        all.order_by(|&(owner, leases)| (Reverse(leases), owner));
        let owners = all.iter().take(limits.list_keys_max).map(|&(owner, &leases)| OwnerUsage {
            owner: owner.as_deref().cloned(),
            leases,
            quota_bytes: match self.nearest_limit() {
                Limit::Memory | Limit::Disk => leases * LEASE_BYTES + owner_bytes(owner.as_deref()),
                Limit::Quota => leases * ITEM_BYTES,
            },
        });
        Ok(LeaseUsage { owners: owners.collect(), count: all.len() as u64 })
    }

    /// Charges `budget` for the leases and keys that [`Store::revoke_owned`] visits.
    pub(in crate::store) fn charge_owned(
        &self,
        selection: &OwnedLeases,
        budget: &mut WorkBudget,
    ) -> Result<(), ReadError> {
        self.leases.scan(selection).try_for_each(|(id, is_selected)| {
            budget.spend(1)?;
            if is_selected { self.charge_lease(id, budget) } else { Ok(()) }
        })
    }

    /// Ends the selected leases in the order of their IDs, and deletes their keys in one revision.
    pub(in crate::store) fn revoke_owned(&mut self, selection: &OwnedLeases) {
        let selected = self.leases.scan(selection).filter(|(_, is_selected)| *is_selected);
        for id in selected.map(|(id, _)| id).collect::<Vec<_>>() {
            self.end_lease(id);
        }
        self.mvcc.commit();
    }
}
