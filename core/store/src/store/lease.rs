//! Leases: timers that delete their keys unless a client keeps them alive.
//!
//! Grants, renewals and expiry are all log entries, so every node agrees on them, and a deposed
//! leader cannot expire a lease that its successor has renewed (etcd #15247).
//!
//! Leases run on the *lease clock*, which advances with the timestamps of applied commands and
//! never faster than real time. It pauses during an election, so a failover extends each
//! lease by its own duration and no more. While leases exist, the leader proposes a tick at a
//! certain interval. A longer gap means that it could not accept renewals
//! either (it was paused, or disks were full), so a gap counts as at most two intervals.
//!
//! Each tick is a write on every node. The interval is therefore a fraction of the time until the
//! first lease runs out, and a cluster with only long leases leaves its disks nearly alone (etcd
//! #3255). An outage can cost a lease only that fraction of what it had left.

mod owners;

use crate::collections::cow_map::CowMap;
use crate::collections::key::Key;
use crate::store::version::Written;
use raft_kv_protocol::api::Name;
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::time::{ClusterTime, micros};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// The shortest interval between two regular ticks.
pub const TICK_INTERVAL: Duration = Duration::from_millis(500);

/// The interval may be this fraction of the time until the first lease runs out.
const INTERVAL_DIVISOR: u64 = 64;

/// A lease in the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Lease {
    /// In seconds.
    pub(crate) ttl: u64,
    /// On the lease clock.
    pub(crate) expires_at: u64,
    /// The second `Arc` halves the size of the pointer. A snapshot has the owner in the
    /// [part](super::state::Part).
    #[serde(skip)]
    pub(crate) owner: Option<Arc<Name>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) struct LeaseClock {
    /// The clock's reading in microseconds.
    now: u64,
    /// The timestamp of the last applied command.
    pub(crate) last_command: ClusterTime,
}

impl LeaseClock {
    /// The reading in `ttl` seconds.
    fn after(self, ttl: u64) -> u64 {
        self.now.saturating_add(ttl.saturating_mul(1_000_000))
    }
}

/// The lease table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    pub(crate) clock: LeaseClock,
    by_id: CowMap<LeaseId, Lease>,
    by_expiry: CowMap<(u64, LeaseId), ()>,
    /// Derived from the keys' `lease` fields.
    keys: CowMap<(LeaseId, Key), ()>,
    /// How many leases each owner has. They share this copy of the name.
    owners: CowMap<Option<Arc<Name>>, u64>,
    /// What the owners count for against the capacity.
    owner_bytes: u64,
}

impl Leases {
    pub(crate) fn by_id(&self) -> &CowMap<LeaseId, Lease> {
        &self.by_id
    }

    /// All leases, starting with the one that expires first.
    pub(crate) fn by_expiry(&self) -> impl Iterator<Item = LeaseId> {
        self.by_expiry.iter().map(|((_, id), ())| *id)
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<&Lease> {
        self.by_id.get(&id)
    }

    pub(crate) fn owner_bytes(&self) -> u64 {
        self.owner_bytes
    }

    /// Derives an unused ID from `seed`. It is positive as an `i64`, as etcd's clients expect.
    pub(crate) fn unused_id(&self, seed: u64) -> LeaseId {
        let mixed = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let mut candidates = (0..).map(|probe| LeaseId((mixed >> 1) ^ probe));
        let unused = candidates.find(|id| *id != LeaseId::NONE && self.get(*id).is_none());
        unused.expect("there are fewer leases than IDs")
    }

    /// Adds a lease with an unused ID. It expires `ttl` seconds from now.
    pub(crate) fn grant(&mut self, id: LeaseId, ttl: u64, owner: Option<Name>) {
        self.insert(
            id,
            Lease { ttl, expires_at: self.clock.after(ttl), owner: owner.map(Arc::new) },
        );
    }

    /// Restarts a lease's time to live and returns it, if the lease exists.
    pub(crate) fn renew(&mut self, id: LeaseId) -> Option<u64> {
        let lease = self.by_id.get_mut(&id)?;
        self.by_expiry.remove(&(lease.expires_at, id));
        lease.expires_at = self.clock.after(lease.ttl);
        self.by_expiry.insert((lease.expires_at, id), ());
        Some(lease.ttl)
    }

    /// Gives every lease its full time to live. New trees are denser than copies of the old ones.
    pub(crate) fn renew_all(&mut self) {
        self.by_expiry = CowMap::default();
        for (id, lease) in std::mem::take(&mut self.by_id).iter() {
            let expires_at = self.clock.after(lease.ttl);
            self.by_id.insert(*id, Lease { expires_at, ..lease.clone() });
            self.by_expiry.insert((expires_at, *id), ());
        }
    }

    /// Adds a lease with an unused ID.
    pub(crate) fn insert(&mut self, id: LeaseId, mut lease: Lease) {
        let known = self.owners.insert_with(&lease.owner.take(), |shared, count| {
            lease.owner.clone_from(shared);
            count.map_or(1, |count| count + 1)
        });
        if known.is_none() {
            self.owner_bytes += owner_bytes(lease.owner.as_deref());
        }
        self.by_expiry.insert((lease.expires_at, id), ());
        self.by_id.insert(id, lease);
    }

    /// Removes a lease. The caller deletes its keys.
    pub(crate) fn remove(&mut self, id: LeaseId) {
        let Some(lease) = self.by_id.remove(&id) else { return };
        self.by_expiry.remove(&(lease.expires_at, id));
        let count = self.owners.get_mut(&lease.owner).expect("every lease is counted");
        *count -= 1;
        if *count == 0 {
            self.owners.remove(&lease.owner);
            self.owner_bytes -= owner_bytes(lease.owner.as_deref());
        }
    }

    /// Attaches a `key` that has been `written` to its new `lease`, which may be [`LeaseId::NONE`].
    #[inline]
    pub(crate) fn move_key(&mut self, key: &[u8], written: &Written, lease: LeaseId) {
        let old_lease = written.old_lease.unwrap_or(LeaseId::NONE);
        if old_lease == lease {
            return;
        }
        let key = written.key(key).to_key();
        if old_lease != LeaseId::NONE {
            self.keys.remove(&(old_lease, key.clone()));
        }
        if lease != LeaseId::NONE {
            self.keys.insert((lease, key), ());
        }
    }

    /// Detaches the lowest key of a lease, and returns it.
    pub(crate) fn detach_first_key(&mut self, id: LeaseId) -> Option<Key> {
        let entry = (id, self.first_key_from(id, &[])?.clone());
        self.keys.remove(&entry);
        Some(entry.1)
    }

    /// The table's own reference to an attached `key`, which may be replaced by an equal one.
    pub(crate) fn key_mut(&mut self, id: LeaseId, key: &Key) -> Option<&mut Key> {
        self.keys.key_mut(&(id, key.clone())).map(|(_, key)| key)
    }

    /// The keys attached to a lease, in key order.
    pub(crate) fn keys(&self, id: LeaseId) -> impl Iterator<Item = &Key> {
        let attached = self.keys.iter_from(&(id, Key::new(&[])));
        attached.map_while(move |((lease, key), ())| (*lease == id).then_some(key))
    }

    /// The first key of a lease that is not below `from`.
    pub(crate) fn first_key_from(&self, id: LeaseId, from: &[u8]) -> Option<&Key> {
        let ((lease, key), ()) = self.keys.first_from(&(id, Key::new(from)))?;
        (*lease == id).then_some(key)
    }

    /// The clock after a command with this timestamp.
    pub(crate) fn clock_at(&self, time: ClusterTime) -> LeaseClock {
        let LeaseClock { now, last_command } = self.clock;
        let mut elapsed = time.0.saturating_sub(last_command.0);
        // The test saves nearly every command the search for the first lease.
        if elapsed > 2 * micros(TICK_INTERVAL) {
            elapsed = elapsed.min(2 * micros(self.tick_interval()));
        }
        LeaseClock { now: now.saturating_add(elapsed), last_command: time.max(last_command) }
    }

    /// How long the leader may go without a tick, counted from the last command.
    pub(crate) fn tick_interval(&self) -> Duration {
        let first = self.by_expiry.iter().next();
        let left = first.map_or(0, |((at, _), ())| at.saturating_sub(self.clock.now));
        TICK_INTERVAL.max(Duration::from_micros(left / INTERVAL_DIVISOR))
    }

    /// The leases that have run out at `clock`, earliest first.
    pub(crate) fn expired(&self, clock: LeaseClock) -> impl Iterator<Item = LeaseId> {
        self.by_expiry.iter().map_while(move |((at, id), ())| (*at <= clock.now).then_some(*id))
    }

    /// The whole seconds that `lease` has left, if the last command was `idle` ago.
    pub(crate) fn remaining(&self, lease: &Lease, idle: Duration) -> u64 {
        let passed =
            if idle > TICK_INTERVAL { idle.min(self.tick_interval()) } else { TICK_INTERVAL };
        let now = self.clock.now.saturating_add(micros(passed));
        lease.expires_at.saturating_sub(now) / 1_000_000
    }

    /// See [`Store::is_running_out`](crate::Store::is_running_out).
    pub(crate) fn is_running_out(&self, id: LeaseId, idle: Duration) -> bool {
        let now = self.clock.now.saturating_add(micros(idle));
        self.get(id).is_some_and(|it| it.expires_at.saturating_sub(now) / 333_333 < it.ttl)
    }

    /// When the first lease runs out if the clock does not pause, or `None` if there are no leases.
    pub(crate) fn next_expiry(&self) -> Option<ClusterTime> {
        let ((first_expiry, _), ()) = self.by_expiry.iter().next()?;
        let delay = first_expiry.saturating_sub(self.clock.now);
        Some(ClusterTime(self.clock.last_command.0.saturating_add(delay)))
    }
}

/// What an owner of leases counts for apart from its name, in bytes.
const OWNER_BYTES: u64 = 128;

/// What an owner counts for while it has leases.
pub(super) fn owner_bytes(owner: Option<&Name>) -> u64 {
    owner.map_or(0, |name| OWNER_BYTES + name.len() as u64)
}
