//! The budget for all memory that a node holds for its clients.
//!
//! There are no fixed shares. A reservation is granted if it leaves enough *headroom*, which grows
//! with what its tenant and its connection hold already (dynamic thresholds: Choudhury and Hahne,
//! 1998). The heaviest client is thus refused first. The rule applies to the whole budget, and
//! again to the part that one tenant may have, which leaves room for another's largest message.

use crate::fair::{FairQueue, Flow};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::time::Instant;
use std::collections::BTreeMap;

/// What memory is held for. A tenant that has run out for one purpose still has room for the
/// others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// A read in progress.
    Read,
    /// A write in progress.
    Write,
    /// A renewal, a delete or an operator's request. Its tenant may hold a little more for it.
    Control,
    /// A watch, or another call that lasts indefinitely.
    Watch,
    /// Any other large message that is being received or sent.
    Transfer,
    /// A large reply that the client has not read yet.
    Reply,
    /// Watch events that the client has not read yet.
    Events,
}

impl Purpose {
    /// What the memory of `request` counts as.
    pub fn of(request: &Request) -> Self {
        match request {
            Request::Read { .. } => Self::Read,
            Request::Write { write, .. } if write.can_put() => Self::Write,
            _ => Self::Control,
        }
    }
}

const PURPOSES: usize = Purpose::Events as usize + 1;

/// Without [`Room`], a tenant may still hold this fraction of the budget for each purpose, so that
/// its deletes, its running calls and its watches go on.
const ALLOWANCE_DIVISOR: usize = 64;

/// How many more bytes the process can really allocate, as the driver has measured it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Room {
    /// For any purpose.
    pub work_bytes: usize,
    /// For [`Purpose::Control`], which may come closer to the limit.
    pub control_bytes: usize,
}

impl Room {
    /// The room if nothing is measured.
    pub const UNLIMITED: Self = Self { work_bytes: usize::MAX, control_bytes: usize::MAX };
}

/// Bytes by purpose.
type Balance = [usize; PURPOSES];

/// An amount of memory, with its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Share {
    /// The owner.
    pub flow: Flow,
    /// What it is for.
    pub purpose: Purpose,
    /// The amount.
    pub bytes: usize,
}

/// Records who holds how much, and who waits for more. `K` identifies a waiter.
#[derive(Clone, Debug)]
pub struct Ledger<K> {
    capacity: usize,
    /// The latest measurement, and the bytes that were reserved at that time.
    room: (Room, usize),
    total: Balance,
    tenants: BTreeMap<u64, Balance>,
    flows: BTreeMap<Flow, Balance>,
    /// The waiters by purpose, each with the time from which it may be refused.
    waiting: [FairQueue<K, (Share, Instant)>; PURPOSES],
}

/// The balances of the node, of a tenant and of one of its connections.
type Balances = [Balance; 3];

/// The largest share of a budget of `capacity` bytes that can be granted.
pub const fn share_max(capacity: usize) -> usize {
    capacity / 3
}

impl<K: Copy + Ord> Ledger<K> {
    /// Creates a budget of `capacity` bytes. One reservation may take [`share_max`] of it.
    pub fn new(capacity: usize) -> Self {
        let (tenants, flows) = (BTreeMap::new(), BTreeMap::new());
        let (total, waiting) = Default::default();
        Self { capacity, room: (Room::UNLIMITED, 0), total, tenants, flows, waiting }
    }

    /// Limits the sum of further reservations, whatever the capacity.
    pub fn set_room(&mut self, room: Room) {
        self.room = (room, self.used());
    }

    /// The reserved bytes.
    pub fn used(&self) -> usize {
        self.total.iter().sum()
    }

    /// The flows that hold memory, with their bytes.
    pub fn flows(&self) -> impl Iterator<Item = (Flow, usize)> {
        self.flows.iter().map(|(flow, balance)| (*flow, balance.iter().sum()))
    }

    /// The flows that hold memory which they free by reading or sending.
    pub fn transferring(&self) -> impl Iterator<Item = Flow> {
        let purposes = [Purpose::Transfer, Purpose::Reply, Purpose::Events];
        let holds = move |balance: &Balance| purposes.iter().any(|it| balance[*it as usize] > 0);
        self.flows.iter().filter(move |(_, balance)| holds(balance)).map(|(flow, _)| *flow)
    }

    /// Reserves `share`, or returns `false` if there is no room for it.
    #[must_use]
    pub fn try_reserve(&mut self, share: Share) -> bool {
        let is_granted = self.may_grant(share, None);
        if is_granted {
            self.force(share);
        }
        is_granted
    }

    /// Whether `share` would not fit even if the node were idle. The request that needs it already
    /// holds `held_bytes` for the same purpose, and whatever its connection is transferring.
    pub fn never_fits(&self, share: Share, held_bytes: usize) -> bool {
        let [.., of_flow] = self.balances(share.flow);
        let mut own = Balance::default();
        own[Purpose::Transfer as usize] = of_flow[Purpose::Transfer as usize];
        own[share.purpose as usize] = held_bytes;
        held_bytes + share.bytes > share_max(self.capacity)
            && !Self::new(self.capacity).fits(share, [own; 3])
    }

    /// Reserves `share` even without room. The caller must bound such memory by other means.
    pub fn force(&mut self, Share { flow, purpose, bytes }: Share) {
        if bytes > 0 {
            self.total[purpose as usize] += bytes;
            self.tenants.entry(flow.tenant).or_default()[purpose as usize] += bytes;
            self.flows.entry(flow).or_default()[purpose as usize] += bytes;
        }
    }

    /// Returns all or part of a reservation.
    pub fn release(&mut self, share: Share) {
        self.total[share.purpose as usize] -= share.bytes;
        subtract(&mut self.tenants, share.flow.tenant, share);
        subtract(&mut self.flows, share.flow, share);
    }

    /// Queues a reservation for [`Ledger::poll`].
    ///
    /// It waits for as long as other memory of its purpose is in the way. If more is in the way at
    /// `patient_until`, it is refused, because that memory may in turn be waiting for this one.
    pub fn wait(&mut self, key: K, share: Share, patient_until: Instant) {
        let queue = &mut self.waiting[share.purpose as usize];
        queue.push(key, share.flow, share.bytes, (share, patient_until));
    }

    /// Withdraws a waiter.
    pub fn cancel(&mut self, key: K) {
        self.waiting.iter_mut().for_each(|queue| _ = queue.remove(key));
    }

    /// Returns the waiters that are granted their share, or else refused. It visits all of them.
    pub fn poll(&mut self, now: Instant) -> Vec<(K, Option<Share>)> {
        let mut decided = Vec::new();
        for purpose in 0..PURPOSES {
            let waiters: Vec<_> =
                self.waiting[purpose].iter().map(|(key, it)| (key, *it)).collect();
            for (key, (share, patient_until)) in waiters {
                if self.may_grant(share, Some(key)) {
                    self.force(share);
                    self.waiting[purpose].serve(key);
                    decided.push((key, Some(share)));
                } else if now >= patient_until && self.is_hopeless(share) {
                    self.waiting[purpose].remove(key);
                    decided.push((key, None));
                }
            }
        }
        decided
    }

    fn balances(&self, flow: Flow) -> Balances {
        let (tenant, flow) = (self.tenants.get(&flow.tenant), self.flows.get(&flow));
        [self.total, tenant.copied().unwrap_or_default(), flow.copied().unwrap_or_default()]
    }

    fn may_grant(&self, share: Share, waiter: Option<K>) -> bool {
        let first = self.waiting[share.purpose as usize].head_of(share.flow.tenant);
        self.fits(share, self.balances(share.flow))
            && first.is_none_or(|(key, it)| Some(key) == waiter || self.may_overtake(share, it.0))
    }

    fn fits(&self, Share { purpose, bytes, .. }: Share, [total, tenant, flow]: Balances) -> bool {
        let capacity = self.capacity;
        if bytes > capacity || !self.has_room(purpose, bytes, tenant) {
            return false;
        }
        let sum = |balance: Balance| balance.iter().sum::<usize>() + bytes;
        // A single large message needs less headroom than as many bytes of small ones.
        let [of_tenant, of_flow] =
            [tenant, flow].map(|it| it[purpose as usize] + bytes.min(capacity / 16));
        let for_other_purposes = (of_tenant / 4).min(capacity / 12);
        let for_other_connections = (of_flow / 2).min(capacity / 24);
        let headroom = for_other_purposes + for_other_connections;
        let tenant_max = capacity / 20 * if purpose == Purpose::Control { 12 } else { 11 };
        // One message of the largest size does not count, or it would block its own tenant.
        let replies =
            tenant[Purpose::Reply as usize] + if purpose == Purpose::Reply { bytes } else { 0 };
        let for_other_tenants =
            ((sum(tenant) - replies.min(share_max(capacity))) / 2).min(capacity / 8);
        sum(tenant) + headroom <= tenant_max
            && sum(total) + for_other_tenants + headroom / 2 <= capacity
    }

    fn has_room(&self, purpose: Purpose, bytes: usize, tenant: Balance) -> bool {
        let (Room { work_bytes, control_bytes }, used_before) = self.room;
        let room = if purpose == Purpose::Control { control_bytes } else { work_bytes };
        let allowance =
            if purpose == Purpose::Watch { 0 } else { self.capacity / ALLOWANCE_DIVISOR };
        self.used().saturating_sub(used_before) + bytes <= room
            || tenant[purpose as usize] + bytes <= allowance
    }

    /// Only a much lighter connection may overtake its tenant's `first` waiter, if that is large
    /// and would otherwise starve.
    fn may_overtake(&self, share: Share, first: Share) -> bool {
        let held = |flow| self.balances(flow)[2][share.purpose as usize];
        first.bytes <= self.capacity / 16
            || held(share.flow) + share.bytes <= held(first.flow) + first.bytes / 4
    }

    fn is_hopeless(&self, share: Share) -> bool {
        let mut balances = self.balances(share.flow);
        balances.iter_mut().for_each(|balance| balance[share.purpose as usize] = 0);
        !self.fits(share, balances)
    }
}

fn subtract<O: Ord>(balances: &mut BTreeMap<O, Balance>, owner: O, share: Share) {
    let Some(balance) = balances.get_mut(&owner) else { return };
    balance[share.purpose as usize] -= share.bytes;
    if *balance == Balance::default() {
        balances.remove(&owner);
    }
}

#[cfg(test)]
mod tests {
    use super::Purpose::{Control, Events, Read, Reply, Transfer, Watch, Write};
    use super::*;

    fn share(tenant: u64, connection: u64, purpose: Purpose, bytes: usize) -> Share {
        Share { flow: Flow { tenant, connection }, purpose, bytes }
    }

    /// Reserves one byte at a time, and returns how many there was room for.
    fn fill(ledger: &mut Ledger<u8>, tenant: u64, connection: u64, purpose: Purpose) -> usize {
        (0..).take_while(|_| ledger.try_reserve(share(tenant, connection, purpose, 1))).count()
    }

    #[test]
    fn full_connection_leaves_room_for_other_connections_and_purposes() {
        let mut ledger = Ledger::new(2_400);
        assert_eq!(fill(&mut ledger, 1, 1, Reply), 1_020);
        assert!(fill(&mut ledger, 1, 2, Reply) > 60);
        assert!(fill(&mut ledger, 1, 1, Write) > 100);
    }

    #[test]
    fn share_never_fits_only_if_an_idle_node_refuses_it() {
        for (held, transferred) in [(0, 0), (300, 0), (0, 400)] {
            let mut idle = Ledger::<u8>::new(2_400);
            idle.force(share(1, 1, Write, held));
            idle.force(share(1, 1, Transfer, transferred));
            let mut busy = idle.clone();
            fill(&mut busy, 1, 2, Write);
            for bytes in share_max(2_400) + 1..2_500 {
                let wanted = share(1, 1, Write, bytes);
                assert_eq!(busy.never_fits(wanted, held), !idle.clone().try_reserve(wanted));
            }
        }
    }

    #[test]
    fn tenant_that_takes_all_it_can_leaves_room_for_control_and_for_other_tenants() {
        let mut ledger = Ledger::new(1_600);
        for purpose in [Read, Write, Watch, Transfer, Reply, Events] {
            (0..100).for_each(|connection| _ = fill(&mut ledger, 1, connection, purpose));
        }
        assert!(ledger.used() <= 880);
        assert!(fill(&mut ledger, 1, 1, Control) > 40);
        (0..100).for_each(|connection| _ = fill(&mut ledger, 1, connection, Control));
        assert!(ledger.try_reserve(share(2, 1, Reply, share_max(1_600))));
        assert!(fill(&mut ledger, 2, 1, Events) > 40);
        assert!(fill(&mut ledger, 3, 1, Write) > 10);
    }

    #[test]
    fn measured_room_bounds_every_purpose_but_leaves_each_tenant_an_allowance() {
        let mut ledger = Ledger::new(6_400);
        ledger.set_room(Room { work_bytes: 300, control_bytes: 1_000 });
        let purposes = [Read, Write, Watch, Control];
        assert_eq!(purposes.map(|it| fill(&mut ledger, 1, 1, it)), [300, 100, 0, 600]);
        assert_eq!(fill(&mut ledger, 2, 1, Control), 100);
        ledger.wait(7, share(1, 1, Reply, 101), Instant(5));
        assert_eq!((ledger.poll(Instant(4)), ledger.poll(Instant(5))), (vec![], vec![(7, None)]));
    }

    #[test]
    fn large_waiter_is_overtaken_only_by_a_much_lighter_client() {
        let mut ledger = Ledger::new(1_600);
        let (held, wanted) = (share(1, 1, Reply, 400), share(1, 2, Reply, 500));
        assert!(ledger.try_reserve(held));
        ledger.wait(7, wanted, Instant(0));
        assert_eq!(ledger.poll(Instant(1)), []);
        assert!(!ledger.try_reserve(share(1, 1, Reply, 10)));
        assert!(ledger.try_reserve(share(1, 3, Reply, 10)));
        ledger.release(held);
        assert_eq!(ledger.poll(Instant(2)), [(7, Some(wanted))]);
    }

    #[test]
    fn reply_that_is_blocked_by_waiting_requests_is_refused_in_the_end() {
        let mut ledger = Ledger::new(1_600);
        fill(&mut ledger, 1, 1, Read);
        ledger.wait(7, share(1, 1, Reply, 500), Instant(5));
        assert_eq!((ledger.poll(Instant(4)), ledger.poll(Instant(5))), (vec![], vec![(7, None)]));
    }
}
