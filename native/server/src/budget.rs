//! The one budget for the memory that a node holds for its clients.
//!
//! Each connection has an [`Account`] for its user. Code that allocates for a client first takes a
//! [`Charge`] from that account, and keeps it beside the memory. The core's [`Ledger`] decides
//! whether there is room. This module adds threads and time: it wakes those who wait, disconnects
//! clients that have stopped reading, and counts who uses what.

mod account;
mod consumers;
mod json;
pub(crate) mod meter;
pub(crate) mod slice;
pub(crate) mod turns;

pub(crate) use account::{Account, Charge, CurrentAccount};
pub(crate) use consumers::Tenant;

use crate::memory::Memory;
use crate::net::limits::{NO_LOGIN, Usage};
use consumers::{Consumer, Consumers};
use hashbrown::HashMap;
use raft_kv_net::clock::Clock;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::telemetry::ClientLoad;
use raft_kv_protocol::time::Instant;
use raft_kv_store::fair::{Flow, Ledger, Share};
use raft_kv_system::throttle::Throttle;
use std::cmp::Reverse;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, Semaphore, oneshot};
use tokio::time::{sleep, timeout};
use tracing::warn;

/// The response to a request for which its client has no room left.
pub(crate) const OVERLOADED: Error = Error::Overloaded { retry_after_ms: 1_000 };

/// The memory of a request in the driver and the replica, with a small reply, in bytes.
pub(crate) const REQUEST_BYTES: usize = 3 << 10;

/// A call's request is in memory three times: as received, decoded, and as a request to the store.
pub(crate) const REQUEST_COPIES: usize = 3;

/// The memory of a comparison or an operation in all copies of its request, in bytes.
pub(crate) const ELEMENT_BYTES: usize = 640;

/// All callers without a log-in share this fraction of the budget, in addition to it.
pub(crate) const NO_LOGIN_DIVISOR: usize = 24;

/// Their connections count as equally heavy unless they differ by about this many bytes.
const WEIGHT_BYTES: usize = 64 << 10;

/// Two large messages may be converted at once, and one more for each this many bytes of the
/// budget.
const CONVERSION_BYTES: usize = 512 << 20;

/// While memory is short, a connection that holds some and has not moved a byte for this long is
/// closed.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The time between two checks for stalled connections.
const SWEEP_INTERVAL: Duration = Duration::from_millis(500);

/// The accounts of all clients.
#[derive(Debug)]
pub(crate) struct MemoryBudget {
    capacity: usize,
    memory: Arc<Memory>,
    clock: Clock,
    state: Mutex<State>,
    /// Notified when a waiter may have room.
    changed: Notify,
    conversions: Arc<Semaphore>,
    shortage_throttle: Throttle,
    stall_throttle: Throttle,
}

#[derive(Debug)]
struct State {
    ledger: Ledger<u64>,
    /// What the callers without a log-in hold, and how many reservations they have made.
    no_login: (Ledger<u64>, u64),
    waiters: HashMap<u64, (Account, oneshot::Sender<Charge>)>,
    last_waiter: u64,
    owners: HashMap<Flow, Owner>,
    consumers: Consumers,
    /// Whether a reservation has failed since the last sweep.
    is_short: bool,
}

/// The connection and the user of a flow that has open accounts.
#[derive(Debug)]
struct Owner {
    connection: Usage,
    consumer: Arc<Consumer>,
    accounts: usize,
    /// The number of its latest reservation without a log-in.
    reserved_at: u64,
}

/// The progress of each connection that is transferring, and when that last changed.
type Transfers = HashMap<Flow, (u64, Instant)>;

impl MemoryBudget {
    /// Creates a budget of `capacity` bytes. [`MemoryBudget::run`] must run for as long as it is
    /// used.
    pub(crate) fn new(capacity: usize, memory: Arc<Memory>) -> Arc<Self> {
        let state = State {
            ledger: Ledger::new(capacity),
            no_login: (Ledger::new(0), 0),
            waiters: HashMap::new(),
            last_waiter: 0,
            owners: HashMap::new(),
            consumers: Consumers::default(),
            is_short: false,
        };
        Arc::new(Self {
            capacity,
            memory,
            clock: Clock::start(),
            state: Mutex::new(state),
            changed: Notify::new(),
            conversions: Arc::new(Semaphore::new(2 + capacity / CONVERSION_BYTES)),
            shortage_throttle: Throttle::new(),
            stall_throttle: Throttle::new(),
        })
    }

    /// The size of the budget in bytes.
    pub(crate) fn capacity(&self) -> usize {
        self.capacity
    }

    /// The bytes that are charged.
    pub(crate) fn used(&self) -> usize {
        self.state().ledger.used()
    }

    /// The same, with the callers that have no log-in.
    pub(crate) fn charged(&self) -> usize {
        let state = self.state();
        state.ledger.used() + state.no_login.0.used()
    }

    /// The bytes that are charged to each connection.
    pub(crate) fn charged_by_connection(&self) -> HashMap<u64, u64> {
        let (state, mut sums) = (self.state(), HashMap::new());
        for (flow, bytes) in state.ledger.flows().chain(state.no_login.0.flows()) {
            *sums.entry(flow.connection).or_default() += bytes as u64;
        }
        sums
    }

    /// What the heaviest clients have used.
    pub(crate) fn clients(&self) -> Vec<ClientLoad> {
        self.state().consumers.report()
    }

    /// Counts work that the replica has done for `flow`.
    pub(crate) fn add_work(&self, flow: Flow, units: usize) {
        if let Some(owner) = self.state().owners.get(&flow) {
            owner.consumer.work.fetch_add(units as u64, Relaxed);
        }
    }

    /// Serves the waiters and closes stalled connections, forever.
    pub(crate) async fn run(self: Arc<Self>) {
        let (mut transfers, mut swept_at) = (Transfers::new(), self.clock.now());
        loop {
            let _ = timeout(SWEEP_INTERVAL, self.changed.notified()).await;
            let now = self.clock.now();
            self.serve_waiters(now);
            if now - swept_at >= SWEEP_INTERVAL {
                (transfers, swept_at) = (self.close_stalled(&transfers, now), now);
            }
            // A pass visits every waiter, so passes must not take over the thread and the lock.
            sleep((self.clock.now() - now).saturating_mul(8).min(SWEEP_INTERVAL / 8)).await;
        }
    }

    fn serve_waiters(&self, now: Instant) {
        let mut state = self.state();
        state.ledger.set_room(self.memory.room());
        let decided = state.ledger.poll(now).into_iter();
        let decided: Vec<_> =
            decided.map(|(id, share)| (state.waiters.remove(&id), share)).collect();
        // Dropping an account or a charge takes the lock.
        drop(state);
        for decision in decided {
            if let (Some((account, sender)), Some(share)) = decision {
                let _ = sender.send(account.adopt(share));
            }
        }
    }

    fn close_stalled(&self, before: &Transfers, now: Instant) -> Transfers {
        let (mut state, mut transfers) = (self.state(), Transfers::new());
        let is_short = std::mem::take(&mut state.is_short) || !state.waiters.is_empty();
        for flow in state.ledger.transferring() {
            let Some(Owner { connection, consumer, .. }) = state.owners.get(&flow) else {
                continue;
            };
            let progress = connection.progress();
            let since = before.get(&flow).filter(|it| it.0 == progress).map_or(now, |it| it.1);
            transfers.insert(flow, (progress, since));
            if is_short && now - since >= STALL_TIMEOUT {
                connection.evict();
                if self.stall_throttle.allows() {
                    warn!(
                        "closing a connection of {}, which has stopped reading or sending while \
                         its memory is needed; check that client",
                        consumer.usage()
                    );
                }
            }
        }
        transfers
    }

    fn try_reserve(&self, share: Share) -> bool {
        let mut state = self.state();
        let is_granted = if share.flow.tenant == NO_LOGIN {
            state.reserve_without_login(share, self.capacity / NO_LOGIN_DIVISOR)
        } else {
            state.ledger.set_room(self.memory.room());
            state.ledger.try_reserve(share)
        };
        state.is_short |= !is_granted;
        is_granted
    }

    fn release(&self, share: Share) {
        let mut state = self.state();
        state.ledger_of(share).release(share);
        if !state.waiters.is_empty() {
            self.changed.notify_one();
        }
    }

    fn warn_of_overload(&self) {
        // Load shedding has its own warning.
        if !self.memory.refuses_work()
            && self.shortage_throttle.allows()
            && let Some(ClientLoad { usage: largest, .. }) =
                self.clients().into_iter().max_by_key(|it| it.usage.memory_bytes)
        {
            warn!(
                "a client has used up its share of the memory or of the writes, so its requests \
                 wait or are refused; the largest consumer is {largest}, which holds {} watches \
                 and {} bytes; see raft-cli top",
                largest.watches, largest.memory_bytes
            );
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn ledger_of(&mut self, share: Share) -> &mut Ledger<u64> {
        if share.flow.tenant == NO_LOGIN { &mut self.no_login.0 } else { &mut self.ledger }
    }

    /// These callers include log-ins and health probes, and anyone could keep their part full. So
    /// the heaviest connection makes way. Among equals it is the one that has waited longest,
    /// preferably one on which nobody has ever logged in.
    fn reserve_without_login(&mut self, share: Share, bytes_max: usize) -> bool {
        let (ledger, count) = &mut self.no_login;
        let wanted = ledger.used() + share.bytes;
        if wanted > bytes_max {
            let ranked = ledger.flows().filter_map(|(flow, bytes)| {
                let Owner { connection, reserved_at, .. } = self.owners.get(&flow)?;
                let rank = (bytes / WEIGHT_BYTES, !connection.has_owner(), Reverse(*reserved_at));
                (!connection.is_evicted()).then_some((rank, flow))
            });
            match ranked.max() {
                Some((_, flow)) if flow == share.flow => return false,
                Some((_, flow)) => self.owners[&flow].connection.evict(),
                None => {}
            }
        }
        // An evicted connection takes a moment to free its memory.
        let owner = self.owners.get_mut(&share.flow).filter(|_| wanted <= 2 * bytes_max);
        let Some(owner) = owner else { return false };
        *count += 1;
        owner.reserved_at = *count;
        ledger.force(share);
        true
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::net::limits::ConnectionLimits;
    use crate::net::limits::tests::connect;
    use futures_util::FutureExt as _;
    use raft_kv_store::fair::Purpose;

    /// Opens accounts on different connections, in a budget of 2,400,000 bytes.
    pub(crate) fn accounts<const N: usize>(tenant: Tenant) -> [Account; N] {
        let (budget, limits) =
            (MemoryBudget::new(2_400_000, Arc::default()), Arc::new(ConnectionLimits::new(8, 0)));
        [(); N].map(|()| Account::open(&budget, connect(&limits, 1).usage(), tenant.clone()))
    }

    #[test]
    fn only_a_stalled_connection_is_closed_and_only_when_memory_is_short() {
        let [stalled, slow, next] = accounts(Tenant::Address);
        let _charges = [&stalled, &slow].map(|it| it.charge(Purpose::Reply, 400_000).unwrap());
        let (budget, mut transfers) = (next.budget(), Transfers::new());
        for (round, is_short) in [(0, true), (1, false), (2, true)] {
            slow.connection().record_progress();
            assert!(!is_short || next.charge(Purpose::Reply, 400_000).is_err());
            transfers = budget.close_stalled(&transfers, Instant(0) + STALL_TIMEOUT * round);
            assert_eq!(stalled.connection().is_evicted(), round == 2);
        }
        assert!(!slow.connection().is_evicted());
    }

    #[test]
    fn waiter_that_leaves_before_or_after_its_grant_holds_nothing() {
        let [account] = accounts(Tenant::Address);
        let held = account.charge(Purpose::Reply, 800_000).unwrap();
        let mut waiters = [(); 2].map(|()| Box::pin(account.wait_for(Purpose::Reply, 800_000)));
        assert!(waiters.iter_mut().all(|waiter| waiter.now_or_never().is_none()));
        drop(held);
        account.budget().serve_waiters(Instant(0));
        assert_eq!(account.budget().used(), 800_000);
        drop(waiters);
        account.budget().serve_waiters(Instant(0));
        assert_eq!(account.budget().used(), 0);
    }

    #[test]
    fn oldest_call_without_a_login_makes_way_although_a_newer_one_is_larger() {
        let [login, old, new] = accounts(Tenant::NoLogin);
        let calls = [(&old, 40_000), (&login, 41_000), (&new, 40_000)];
        let _charges = calls.map(|(it, bytes)| it.charge(Purpose::Control, bytes).unwrap());
        assert_eq!(calls.map(|(it, _)| it.connection().is_evicted()), [true, false, false]);
    }

    #[test]
    fn charge_that_could_never_be_granted_is_refused_at_once() {
        let [account] = accounts(Tenant::Address);
        let refusal = account.wait_for(Purpose::Reply, 800_001).now_or_never().unwrap();
        assert_eq!(refusal.err(), Some(Error::TooLarge { limit: 800_000, actual: 800_001 }));
    }

    #[test]
    fn flood_without_a_login_is_refused_and_makes_way_for_a_probe() {
        let [flood, probe] = accounts(Tenant::NoLogin);
        let calls: Vec<_> =
            std::iter::from_fn(|| flood.charge(Purpose::Read, 1_000).ok()).collect();
        assert_eq!(calls.len(), 100);
        assert!(probe.charge(Purpose::Control, 1_000).is_ok() && flood.connection().is_evicted());
    }
}
