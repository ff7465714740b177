//! Counts what each user at each address takes of the node, for `raft-cli top` and for warnings.

use crate::budget::slice::Turns;
use crate::net::limits::NO_LOGIN;
use hashbrown::HashMap;
use raft_kv_protocol::api::Name;
use raft_kv_protocol::telemetry::{ClientLoad, ClientUsage};
use std::cmp::Reverse;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tokio::sync::Mutex;

/// How many clients are kept after their last connection has closed.
const FORMER_MAX: usize = 256;

/// How many clients are reported.
const REPORTED_MAX: usize = 2_048;

/// Between whom the node is shared.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum Tenant {
    /// All callers that need a log-in and have none.
    #[default]
    NoLogin,
    /// A user, or the name in a certificate.
    User(Name),
    /// The client's address, if it needs no log-in and has no name.
    Address,
}

impl Tenant {
    /// The tenant's number in a [`Flow`](raft_kv_store::fair::Flow).
    pub(super) fn id(&self, address: IpAddr) -> u64 {
        let hasher = BuildHasherDefault::<DefaultHasher>::new();
        match self {
            Self::NoLogin => NO_LOGIN,
            Self::User(name) => hasher.hash_one(name),
            Self::Address => hasher.hash_one(address),
        }
    }
}

/// One tenant at one address. The counters are those of [`ClientLoad`].
#[derive(Debug, Default)]
pub(crate) struct Consumer {
    pub(crate) tenant: Tenant,
    address: String,
    pub(super) is_console: bool,
    pub(crate) reads: AtomicU64,
    pub(crate) writes: AtomicU64,
    requests: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    pub(crate) work: AtomicU64,
    pub(super) refusals: AtomicU64,
    pub(super) memory_bytes: AtomicU64,
    pub(crate) watches: AtomicU64,
    pub(super) threads: Arc<Threads>,
}

/// A tenant's share of the node's threads, from all its addresses.
#[derive(Debug, Default)]
pub(super) struct Threads {
    /// Held while one of its large messages is converted.
    pub(super) converting: Arc<Mutex<()>>,
    /// Its share of the connection threads.
    pub(super) turns: Turns,
}

impl Consumer {
    pub(crate) fn count_received(&self, requests: usize, bytes: usize) {
        self.requests.fetch_add(requests as u64, Relaxed);
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    pub(crate) fn count_sent(&self, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
    }

    fn load(&self) -> ClientLoad {
        let (reads, writes) = (self.reads.load(Relaxed), self.writes.load(Relaxed));
        ClientLoad { usage: self.usage(), is_console: self.is_console, reads, writes }
    }

    pub(super) fn usage(&self) -> ClientUsage {
        ClientUsage {
            user: if let Tenant::User(name) = &self.tenant { Some(name.to_string()) } else { None },
            needs_login: self.tenant == Tenant::NoLogin,
            address: self.address.clone(),
            requests: self.requests.load(Relaxed),
            received_bytes: self.received_bytes.load(Relaxed),
            sent_bytes: self.sent_bytes.load(Relaxed),
            work: self.work.load(Relaxed),
            refusals: self.refusals.load(Relaxed),
            memory_bytes: self.memory_bytes.load(Relaxed),
            watches: self.watches.load(Relaxed),
        }
    }
}

/// The connected clients, which the limit on connections bounds, and the heaviest former ones.
#[derive(Debug, Default)]
pub(super) struct Consumers {
    /// By tenant, address, and whether the client is a console.
    all: HashMap<(Tenant, IpAddr, bool), Arc<Consumer>>,
    threads: HashMap<u64, Arc<Threads>>,
    /// The number of clients after the table was last pruned.
    kept: usize,
}

impl Consumers {
    pub(super) fn get(
        &mut self,
        tenant: Tenant,
        address: IpAddr,
        is_console: bool,
    ) -> Arc<Consumer> {
        if self.all.len() > self.kept + FORMER_MAX {
            let mut gone: Vec<_> =
                self.all.extract_if(|_, it| Arc::strong_count(it) == 1).collect();
            gone.sort_by_cached_key(|(_, consumer)| Reverse(consumer.usage().weight()));
            self.all.extend(gone.into_iter().take(FORMER_MAX));
            self.threads.retain(|_, threads| Arc::strong_count(threads) > 1);
            self.kept = self.all.len();
        }
        let threads = self.threads.entry(tenant.id(address)).or_default().clone();
        let entry = self.all.entry((tenant.clone(), address, is_console));
        let new = || Consumer {
            tenant,
            threads,
            address: address.to_string(),
            is_console,
            ..Consumer::default()
        };
        entry.or_insert_with(|| Arc::new(new())).clone()
    }

    /// Half of the report goes to the clients that hold the most now, and half to past use.
    pub(super) fn report(&self) -> Vec<ClientLoad> {
        let all = self.all.values().map(|consumer| consumer.load());
        let mut clients: Vec<_> = all.filter(|client| client.usage.weight() > 0).collect();
        clients.sort_by_key(|ClientLoad { usage, is_console, .. }| {
            (*is_console, Reverse((usage.memory_bytes, usage.weight())))
        });
        if let Some(rest) = clients.get_mut(REPORTED_MAX / 2..) {
            rest.sort_by_key(|client| (client.is_console, Reverse(client.usage.weight())));
        }
        clients.truncate(REPORTED_MAX);
        clients
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn many_light_clients_neither_fill_the_table_nor_hide_a_heavy_one() {
        let mut consumers = Consumers::default();
        consumers
            .get(Tenant::User("heavy".into()), [10, 0, 0, 1].into(), false)
            .count_received(9, 0);
        for host in 0..5_000_u32 {
            consumers.get(Tenant::NoLogin, host.to_be_bytes().into(), false).count_received(1, 0);
        }
        assert!(consumers.all.len() <= 2 * FORMER_MAX + 1);
        assert_eq!(consumers.report()[0].usage.user.as_deref(), Some("heavy"));
    }

    #[test]
    fn console_is_counted_apart_from_a_client_at_its_address() {
        let mut consumers = Consumers::default();
        for (is_console, requests) in [(true, 9), (false, 2)] {
            let consumer = consumers.get(Tenant::Address, [10, 0, 0, 1].into(), is_console);
            consumer.count_received(requests, 0);
        }
        let rows = consumers.report().into_iter().map(|it| (it.is_console, it.usage.requests));
        assert_eq!(Vec::from_iter(rows), [(false, 2), (true, 9)]);
    }
}
