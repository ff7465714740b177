//! The pool for calls of clients that have not logged in.
//!
//! Such calls must be served, because they include log-ins and health probes. They do not count
//! against the limit on calls, so they take nothing from clients that have logged in. A full pool
//! never refuses a call, since anyone could keep it full. It closes the connection that has the
//! most calls instead.

use super::{Activity, InUse, Usage};
use crate::throttle::Throttle;
use hashbrown::HashMap;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use tracing::warn;

#[derive(Debug, Default)]
pub(super) struct AnonymousCalls {
    /// The connection of each call, oldest call first.
    by_id: BTreeMap<u64, Arc<Activity>>,
    next_id: u64,
    throttle: Throttle,
}

impl AnonymousCalls {
    /// Evicts the connection with the most calls, from the address with the most calls.
    fn make_room(&mut self) {
        let mut by_source = HashMap::<IpAddr, usize>::new();
        let mut by_connection = HashMap::<u64, usize>::new();
        for connection in self.by_id.values() {
            *by_source.entry(connection.source).or_default() += 1;
            *by_connection.entry(connection.id).or_default() += 1;
        }
        // Among equals, this finds the oldest call.
        let rank = |it: &&Arc<Activity>| Reverse((by_source[&it.source], by_connection[&it.id]));
        let Some(victim) = self.by_id.values().min_by_key(rank).cloned() else { return };
        self.by_id.retain(|_, connection| connection.id != victim.id);
        victim.evict();
        if self.throttle.allows() {
            warn!(
                "too many calls without a log-in, so a connection from {} is closed; check that \
                 client's credentials, or block it",
                victim.source
            );
        }
    }
}

impl Activity {
    /// Whether the connection has made requests, and none of them with a log-in.
    pub(super) fn is_anonymous(&self) -> bool {
        self.has_anonymous_calls.load(Relaxed) && !self.has_logged_in.load(Relaxed)
    }
}

impl Usage {
    /// Like [`Usage::start_stream`], for a call whose caller is not known to be logged in.
    pub fn start_anonymous(&self) -> InUse {
        let mut in_use = self.start();
        self.activity.has_anonymous_calls.store(true, Relaxed);
        let calls = &mut self.limits.table().anonymous;
        // One connection never has more calls than this, even with a log-in.
        if calls.by_id.len() > self.limits.capacity.streams_max / 2 && !self.is_evicted() {
            calls.make_room();
        }
        if !self.is_evicted() {
            calls.next_id += 1;
            calls.by_id.insert(calls.next_id, self.activity.clone());
            in_use.anonymous_id = Some(calls.next_id);
        }
        in_use
    }

    pub(super) fn end_anonymous(&self, id: u64) {
        self.limits.table().anonymous.by_id.remove(&id);
    }

    /// Records that the connection's client has logged in, or does not need to.
    pub fn set_logged_in(&self) {
        self.activity.has_logged_in.store(true, Relaxed);
    }

    /// Whether [`Usage::set_logged_in`] has ever been called for the connection.
    pub fn has_logged_in(&self) -> bool {
        self.activity.has_logged_in.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use crate::net::limits::tests::connect;
    use crate::net::limits::{Capacity, ConnectionLimits};
    use std::sync::Arc;

    #[test]
    fn anonymous_clients_leave_calls_and_buffers_to_the_others() {
        let capacity = Capacity { streams_max: 32, buffer_bytes_max: 4 << 20, clients_max: 8 };
        let limits = Arc::new(ConnectionLimits::new(capacity));
        let permits = [1; 3].map(|host| connect(&limits, host));
        let [probe, flood, user] = permits.each_ref().map(|permit| permit.usage());
        let _held = (probe.start_anonymous(), [(); 16].map(|()| flood.start_anonymous()));
        let calls: Vec<_> = std::iter::from_fn(|| user.start_stream()).collect();
        assert_eq!(calls.len(), 16);

        let charges = [(); 4].map(|()| flood.try_charge(1 << 20));
        assert_eq!(charges.iter().flatten().count(), 2);
        assert!(user.try_charge(2 << 20).is_some() && !flood.is_evicted());

        let _next = probe.start_anonymous();
        assert!(flood.is_evicted() && !probe.is_evicted());
    }
}
