//! Self-clocked fair queueing (Golestani, 1994), between tenants and between their connections.
//!
//! An item is stamped with the virtual time at which it would finish if its connection were served
//! alone, and the earliest stamp goes first. Busy flows thus get equal shares of the cost, a cheap
//! item overtakes a backlog, and every item's turn comes.

use crate::fair::Flow;
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

/// A queue of items with unique keys. The items of one flow stay in order.
#[derive(Clone, Debug)]
pub struct FairQueue<K, T> {
    items: BTreeMap<K, Queued<T>>,
    tenants: BTreeMap<u64, Tenant<K>>,
    /// The tenants by their stamps.
    order: BTreeSet<(u64, u64)>,
    now: u64,
}

#[derive(Clone, Debug)]
struct Queued<T> {
    item: T,
    flow: Flow,
    cost: u64,
    stamp: u64,
}

#[derive(Clone, Debug)]
struct Tenant<K> {
    stamp: u64,
    /// The virtual time between this tenant's connections.
    now: u64,
    /// The items by their stamps.
    order: BTreeSet<(u64, K)>,
    /// The latest stamp and the number of items of each connection.
    connections: BTreeMap<u64, (u64, usize)>,
}

impl<K, T> Default for FairQueue<K, T> {
    fn default() -> Self {
        Self { items: BTreeMap::new(), tenants: BTreeMap::new(), order: BTreeSet::new(), now: 0 }
    }
}

impl<K: Copy + Ord, T> FairQueue<K, T> {
    /// The number of waiting items.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether there is no item.
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Whether an item with this `key` is waiting.
    pub fn contains(&self, key: K) -> bool {
        self.items.contains_key(&key)
    }

    /// Adds an item, unless its key is in the queue already.
    pub fn push(&mut self, key: K, flow: Flow, cost: usize, item: T) {
        let Entry::Vacant(entry) = self.items.entry(key) else { return };
        let cost = cost.clamp(1, u32::MAX as usize) as u64;
        let tenant = self.tenants.entry(flow.tenant).or_insert_with(|| {
            let stamp = self.now + cost;
            self.order.insert((stamp, flow.tenant));
            Tenant { stamp, now: 0, order: BTreeSet::new(), connections: BTreeMap::new() }
        });
        let (stamp, count) = tenant.connections.entry(flow.connection).or_default();
        (*stamp, *count) = (tenant.now.max(*stamp) + cost, *count + 1);
        tenant.order.insert((*stamp, key));
        entry.insert(Queued { item, flow, cost, stamp: *stamp });
    }

    /// The next item of each tenant, in the order of their turns.
    pub fn heads(&self) -> impl Iterator<Item = (K, &T)> {
        self.order.iter().filter_map(|(_, tenant)| self.head_of(*tenant))
    }

    /// The next item of `tenant`.
    pub fn head_of(&self, tenant: u64) -> Option<(K, &T)> {
        let (_, key) = self.tenants.get(&tenant)?.order.first()?;
        Some((*key, &self.items[key].item))
    }

    /// All items, tenant by tenant in the order of their turns.
    pub fn iter(&self) -> impl Iterator<Item = (K, &T)> {
        let all = self.order.iter().flat_map(|(_, id)| &self.tenants[id].order);
        all.map(|(_, key)| (*key, &self.items[key].item))
    }

    /// Serves the item whose turn it is.
    pub fn pop(&mut self) -> Option<(K, T)> {
        let (key, _) = self.heads().next()?;
        Some((key, self.serve(key)?))
    }

    /// Removes an item, and charges its tenant for it.
    pub fn serve(&mut self, key: K) -> Option<T> {
        let Queued { flow, cost, stamp, .. } = *self.items.get(&key)?;
        let tenant = self.tenants.get_mut(&flow.tenant)?;
        (self.now, tenant.now) = (self.now.max(tenant.stamp), tenant.now.max(stamp));
        self.order.remove(&(tenant.stamp, flow.tenant));
        tenant.stamp = self.now + cost;
        self.order.insert((tenant.stamp, flow.tenant));
        self.remove(key)
    }

    /// Removes an item without serving it.
    pub fn remove(&mut self, key: K) -> Option<T> {
        let Queued { item, flow, stamp, .. } = self.items.remove(&key)?;
        let tenant = self.tenants.get_mut(&flow.tenant)?;
        tenant.order.remove(&(stamp, key));
        match tenant.connections.get_mut(&flow.connection)? {
            (_, 1) => _ = tenant.connections.remove(&flow.connection),
            (_, count) => *count -= 1,
        }
        if tenant.order.is_empty() {
            self.order.remove(&(tenant.stamp, flow.tenant));
            self.tenants.remove(&flow.tenant);
        }
        Some(item)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Queues `(name, tenant, connection, cost, count)`, and returns the names in served order.
    fn served(flows: &[(char, u64, u64, usize, usize)]) -> String {
        let mut queue = FairQueue::default();
        for &(name, tenant, connection, cost, count) in flows {
            (0..count).for_each(|n| queue.push((name, n), Flow { tenant, connection }, cost, ()));
        }
        std::iter::from_fn(|| queue.pop()).map(|((name, _), ())| name).collect()
    }

    #[test]
    fn connections_get_equal_shares_of_the_cost() {
        assert_eq!(served(&[('a', 1, 1, 1, 6), ('b', 1, 2, 3, 2)]), "aaabaaab");
    }

    #[test]
    fn more_connections_do_not_give_a_tenant_more_turns() {
        assert_eq!(served(&[('a', 1, 1, 1, 2), ('b', 1, 2, 1, 2), ('x', 2, 3, 1, 3)]), "axbxaxb");
    }

    #[test]
    fn stream_of_cheap_newcomers_does_not_starve_a_costly_item() {
        for tenant in [0, 1] {
            let mut queue = FairQueue::default();
            queue.push(0, Flow::default(), 10, ());
            let turn = (1..100).find(|&key| {
                queue.push(key, Flow { tenant, connection: key }, 1, ());
                queue.pop() == Some((0, ()))
            });
            assert_eq!(turn, Some(10));
        }
    }
}
