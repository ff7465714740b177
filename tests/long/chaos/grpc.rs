//! Clients of the etcd API. [`kv`] carries most of the load's reads and writes. The others use
//! their own keys and have their own audits: [`watches`], [`leases`], [`locks`], the transactions
//! of [`bank`], and the forbidden calls of [`intruders`]. [`users`] decides who makes the calls.

mod bank;
mod intruders;
pub(crate) mod kv;
mod leases;
mod locks;
pub(crate) mod nodes;
pub(crate) mod users;
mod watches;

use crate::cluster::HEAL_TIMEOUT;
use crate::coverage::Coverage;
use bank::Bank;
use intruders::Intruders;
use leases::Leases;
use locks::Locks;
use users::Users;
use watches::Watches;

/// The prefixes of the keys that stay after these clients have finished.
pub(crate) const PREFIXES: [&str; 3] = [watches::PREFIX, bank::PREFIX, locks::RESOURCE];

/// A handle to the running clients.
pub(crate) struct Clients {
    watches: Watches,
    leases: Leases,
    locks: Locks,
    bank: Bank,
    /// Only with authentication.
    intruders: Option<Intruders>,
}

impl Clients {
    pub(crate) fn start(users: &mut Users) -> Self {
        Self {
            watches: Watches::start(users),
            leases: Leases::start(users),
            locks: Locks::start(users),
            bank: Bank::start(users),
            intruders: Intruders::start(users),
        }
    }

    /// Stops the clients, and returns the violations that they saw. The cluster must be healed.
    /// Afterwards there are no leases, so that the keys no longer change by themselves.
    pub(crate) async fn finish(self, coverage: &mut Coverage) -> Vec<String> {
        let mut violations = self.bank.finish(coverage).await;
        violations.extend(self.locks.finish(coverage).await);
        if let Some(intruders) = self.intruders {
            violations.extend(intruders.finish(coverage).await);
        }
        let (watched, leased) =
            tokio::join!(self.watches.finish(HEAL_TIMEOUT), self.leases.finish(HEAL_TIMEOUT));
        let (watchers, leases) = (|| watched.watchers.iter(), || leased.leases.iter());
        coverage.require("watch events", watchers().map(|it| it.events.len()).sum());
        coverage.note("watch streams", watchers().map(|it| it.streams).sum());
        coverage.note("compacted watches", watchers().map(|it| it.compacted.len()).sum());
        coverage.require("lease renewals", leases().map(|it| it.renewals.len()).sum());
        coverage.note("lease expiries", leases().filter(|it| it.seen_gone.is_some()).count());
        [violations, watched.audit(), leased.audit()].concat()
    }
}
