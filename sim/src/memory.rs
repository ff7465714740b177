//! A node's budget for replies and watch events. It is the real [`Ledger`], with clients that take
//! a random time to read.

use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Ticket;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Input;
use raft_kv_store::Accounts;
use raft_kv_store::fair::{Demand, Flow, Holder, Ledger, Purpose, Share, share_max};
use std::collections::BTreeMap;

/// One in this many waits times out at once.
const WAITS_PER_TIMEOUT: u64 = 5;

/// Spreads clients over three tenants.
pub(crate) fn flow_of(client: u64) -> Flow {
    Flow { tenant: client % 3, connection: client }
}

#[derive(Clone, Debug)]
pub(crate) struct Memory {
    /// `None` if there is no limit.
    capacity: Option<usize>,
    ledger: Ledger<Holder>,
    /// What waiters have been granted, and have not asked for again.
    granted: BTreeMap<Holder, usize>,
    /// The shares whose release is not scheduled yet.
    pub(crate) taken: Vec<Share>,
    waits: u64,
    /// Whether a reply may be refused. Most clients rely on small results, which never wait for
    /// memory with real limits.
    is_optional: fn(Ticket) -> bool,
}

impl Memory {
    pub(crate) fn new(capacity: Option<usize>, is_optional: fn(Ticket) -> bool) -> Self {
        let ledger = Ledger::new(capacity.unwrap_or(0));
        Self {
            capacity,
            ledger,
            granted: BTreeMap::new(),
            taken: Vec::new(),
            waits: 0,
            is_optional,
        }
    }

    /// Releases `shares`, and returns the inputs for the waiters that have room now.
    /// If `is_flooded`, requests first fill the memory for a moment, and impatient waiters fail.
    pub(crate) fn free(&mut self, shares: Vec<Share>, is_flooded: bool) -> Vec<Input> {
        shares.into_iter().for_each(|share| self.ledger.release(share));
        let mut inputs = Vec::new();
        let mut decided = Vec::new();
        if let Some(bytes) = self.capacity.filter(|_| is_flooded) {
            let flood = Share { flow: flow_of(0), purpose: Purpose::Write, bytes };
            self.ledger.force(flood);
            decided = self.ledger.poll(Instant(0));
            self.ledger.release(flood);
        }
        decided.extend(self.ledger.poll(Instant(0)));
        for (holder, share) in decided {
            self.granted.extend(share.map(|share| (holder, share.bytes)));
            self.taken.extend(share);
            let result = share.map(drop).ok_or(Error::Overloaded { retry_after_ms: 1_000 });
            inputs.push(Input::Room { holder, result });
        }
        inputs
    }
}

impl Accounts for Memory {
    fn reserve(&mut self, demand: Demand) -> bool {
        let Some(capacity) = self.capacity else { return true };
        let Demand { holder, flow, may_wait, .. } = demand;
        // The capacity is tiny so that small messages wait. Larger ones must still get through.
        let bytes = (demand.bytes + demand.revision_bytes).min(share_max(capacity));
        if may_wait && self.granted.get(&holder).is_some_and(|granted| bytes <= *granted) {
            return true;
        }
        let share = Share { flow, purpose: Purpose::Reply, bytes };
        let is_granted = self.ledger.try_reserve(share);
        if is_granted {
            self.taken.push(share);
        } else if may_wait {
            self.waits += 1;
            let may_fail = !matches!(holder, Holder::Reply(ticket) if !(self.is_optional)(ticket));
            let times_out = may_fail && self.waits.is_multiple_of(WAITS_PER_TIMEOUT);
            self.ledger.wait(holder, share, if times_out { Instant(0) } else { Instant::MAX });
        }
        is_granted
    }

    fn release(&mut self, stream: Ticket) {
        self.granted.remove(&Holder::Changes(stream));
    }
}
