//! Clients of the etcd API, which test [`watches`] and [`leases`] through gRPC. They use their own
//! keys, so that the other clients' histories stay complete.

mod leases;
pub(crate) mod nodes;
mod watches;

use crate::cluster::HEAL_TIMEOUT;
use crate::random::Random;
use leases::Leases;
use nodes::Nodes;
use raft_client::ConnectOptions;
use std::fmt;
use std::ops::AddAssign;
pub(crate) use watches::PREFIX as WATCHED_PREFIX;
use watches::Watches;

/// A handle to the running clients.
pub(crate) struct Clients {
    watches: Watches,
    leases: Leases,
}

/// How much the audits have checked.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub(crate) events: usize,
    /// Watch streams that were opened.
    streams: usize,
    /// Watches that a compaction ended.
    compacted: usize,
    /// Acknowledged grants and renewals.
    pub(crate) renewals: usize,
    /// Leases that were seen to end.
    expiries: usize,
}

impl Clients {
    pub(crate) fn start(
        addresses: &[String],
        options: &ConnectOptions,
        random: &mut Random,
    ) -> Self {
        let mut nodes = Nodes::new(addresses, options, random.fork());
        Self { watches: Watches::start(&mut nodes), leases: Leases::start(&mut nodes) }
    }

    /// Stops the clients and audits what they saw. The cluster must be healed. Afterwards no lease
    /// has a key, so that the store no longer changes by itself.
    pub(crate) async fn finish(self, violations: &mut Vec<String>) -> Counts {
        let (watched, leased) =
            tokio::join!(self.watches.finish(HEAL_TIMEOUT), self.leases.finish(HEAL_TIMEOUT));
        violations.extend(watched.audit());
        violations.extend(leased.audit());
        Counts {
            events: watched.watchers.iter().map(|watcher| watcher.events.len()).sum(),
            streams: watched.watchers.iter().map(|watcher| watcher.streams).sum(),
            compacted: watched.watchers.iter().map(|watcher| watcher.compacted.len()).sum(),
            renewals: leased.leases.iter().map(|lease| lease.renewals.len()).sum(),
            expiries: leased.leases.iter().filter(|lease| lease.seen_gone.is_some()).count(),
        }
    }
}

impl AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.events += other.events;
        self.streams += other.streams;
        self.compacted += other.compacted;
        self.renewals += other.renewals;
        self.expiries += other.expiries;
    }
}

impl fmt::Display for Counts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { events, streams, compacted, renewals, expiries } = self;
        write!(
            f,
            "{events} watch events on {streams} streams ({compacted} compacted), \
             {renewals} lease renewals, {expiries} expiries"
        )
    }
}
