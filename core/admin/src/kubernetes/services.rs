//! Finds the Services whose cluster IP or node port another Service has too.
//!
//! The API server reserves both outside the Service's namespace, and frees them when the Service is
//! deleted. It does not notice a Service that is written directly into the store.

use super::key::{Key, Kind};
use super::object::{Object, Path};
use crate::escape;
use raft_kv_protocol::api::{Item, KeyRange, Range, RangeResult, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use std::collections::{BTreeMap, BTreeSet};

const CLUSTER_IPS: [Path; 2] =
    [&[("spec", 2), ("clusterIP", 3)], &[("spec", 2), ("clusterIPs", 18)]];

const NODE_PORTS: [Path; 2] =
    [&[("spec", 2), ("ports", 1), ("nodePort", 5)], &[("spec", 2), ("healthCheckNodePort", 12)]];

const TYPE: Path = &[("spec", 2), ("type", 4)];

/// The addresses of the Services that a plan puts back. It compares them with all other Services.
#[derive(Clone, Debug, Default)]
pub(crate) struct Addresses {
    /// The key of the Service that wants an address, by its cluster's folder and that address.
    wanted: BTreeMap<(Bytes, String), Bytes>,
    /// The Services that no longer want theirs.
    withdrawn: BTreeSet<Bytes>,
    /// What is left to read of each folder of Services.
    unread: BTreeMap<Bytes, KeyRange>,
}

/// Two Services with one address.
pub(crate) struct Clash {
    /// The key of the Service that the plan puts back.
    pub key: Bytes,
    /// Such as `cluster IP 10.0.0.7 belongs to shop/web`.
    pub description: String,
}

impl Addresses {
    /// Adds an item that the plan puts back, if it is a Service. Returns a clash with an earlier
    /// one, which then keeps the address.
    pub(crate) fn add(&mut self, item: &Item) -> Option<Clash> {
        let addresses = addresses(item);
        for address in &addresses {
            if let Some(holder) = self.wanted.get(address) {
                return Some(Clash::new(&item.key, &address.1, holder));
            }
        }
        for (folder, address) in addresses {
            self.unread.insert(folder.clone(), KeyRange::Prefix(folder.clone()));
            self.wanted.insert((folder, address), Bytes::copy_from_slice(&item.key));
        }
        None
    }

    /// Takes back [`Addresses::add`] for a key.
    pub(crate) fn withdraw(&mut self, key: &Bytes) {
        if Key::new(key).kind() == Kind::Service {
            self.withdrawn.insert(key.clone());
        }
    }

    /// The next page of the current Services, if there is one.
    pub(crate) fn next_read(&self) -> Option<Read> {
        let keys = self.unread.values().next()?.clone();
        Some(Read::Range(Range::page(keys, u64::MAX, &Limits::default())))
    }

    /// Handles that page. Returns at most one clash for each added Service.
    pub(crate) fn on_page(&mut self, page: &RangeResult) -> Vec<Clash> {
        if let Some((folder, keys)) = self.unread.pop_first()
            && let Some(last) = page.items.last().filter(|_| page.more)
        {
            self.unread.insert(folder, keys.after(&last.key));
        }
        let mut clashes = Vec::new();
        for holder in &page.items {
            for address in addresses(holder) {
                if let Some(key) = self.wanted.get(&address).filter(|key| **key != holder.key)
                    && self.withdrawn.insert(key.clone())
                {
                    clashes.push(Clash::new(key, &address.1, &holder.key));
                }
            }
        }
        clashes
    }

    /// Gives up the folder of that page, which the user may not read.
    pub(crate) fn skip_folder(&mut self) -> Option<Bytes> {
        self.unread.pop_first().map(|(folder, _)| folder)
    }
}

impl Clash {
    fn new(key: &Bytes, address: &str, holder: &[u8]) -> Self {
        let description = format!("{address} belongs to {}", Key::new(holder).label());
        Self { key: key.clone(), description }
    }
}

pub(super) fn has_node_port(service: &Object<'_>) -> bool {
    NODE_PORTS.into_iter().any(|path| service.get(path).is_some())
}

pub(super) fn has_load_balancer(service: &Object<'_>) -> bool {
    service.get(TYPE).as_deref() == Some(b"LoadBalancer")
}

/// The addresses of `item`, if it is a Service, each with the folder of its cluster's Services.
fn addresses(item: &Item) -> BTreeSet<(Bytes, String)> {
    let key = Key::new(&item.key);
    let mut addresses = BTreeSet::new();
    if key.kind() == Kind::Service
        && let Some(service) = Object::of(item)
    {
        let folder = key.sibling(Kind::Service, b"");
        for (what, paths) in [("cluster IP", CLUSTER_IPS), ("node port", NODE_PORTS)] {
            let values = paths.into_iter().flat_map(|path| service.all(path));
            // A headless Service has the cluster IP "None".
            for value in values.filter(|value| &value[..] != b"None") {
                addresses.insert((folder.clone(), format!("{what} {}", escape::label(&value))));
            }
        }
    }
    addresses
}
