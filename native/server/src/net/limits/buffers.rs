//! The node-wide budget for large requests being received and large responses being sent.
//!
//! Each such buffer is covered by a [`Charge`]. While the budget is used up, further large
//! messages wait or are refused, and small ones are not affected. Every charge has a deadline by
//! which a working client is done with it. The deadline matters only when another connection needs
//! the memory: the overdue one is then evicted. Connections that have not logged in get only the
//! first half of the budget, and evict nobody.

use super::{Activity, ConnectionLimits, Usage};
use crate::throttle::Throttle;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::time::sleep;
use tracing::warn;

/// Buffers up to this size are not charged. The limits on connections and streams bound them.
pub(crate) const UNCHARGED_BYTES_MAX: usize = 16 << 10;

/// A charge is overdue after this time, plus the time to transfer its bytes.
const GRACE: Duration = Duration::from_secs(1);

/// The transfer rate that a client must reach while memory is short.
const BYTES_PER_MICROSECOND_MIN: usize = 16;

/// How often a waiting connection checks for room.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The deadline of a charge, and a number that makes it unique.
type ChargeId = (Instant, u64);

#[derive(Debug)]
pub(super) struct Buffers {
    bytes_max: usize,
    charges: Mutex<Charges>,
    throttle: Throttle,
}

#[derive(Debug, Default)]
struct Charges {
    by_deadline: BTreeMap<ChargeId, (usize, Arc<Activity>)>,
    bytes: usize,
    count: u64,
}

impl Buffers {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, charges: Mutex::default(), throttle: Throttle::new() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.charges().bytes
    }

    fn charges(&self) -> MutexGuard<'_, Charges> {
        self.charges.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Evicts the holders of overdue charges until `bytes` fit. Returns whether they do. Beyond one
    /// and a half times the budget, which forced charges can reach, every charge counts as overdue.
    fn make_room(&self, charges: &mut Charges, bytes: usize, now: Instant) -> bool {
        while charges.bytes + bytes > self.bytes_max {
            if self.throttle.allows() {
                warn!(
                    "the {} bytes for large requests and responses are in use, so further ones \
                     wait or are refused, and slow clients are disconnected; check the clients, or \
                     give the node more memory",
                    self.bytes_max
                );
            }
            let is_critical = charges.bytes > self.bytes_max + self.bytes_max / 2;
            let first = charges.by_deadline.first_entry();
            let Some(first) = first.filter(|first| is_critical || first.key().0 <= now) else {
                return false;
            };
            let (freed, holder) = first.remove();
            charges.bytes -= freed;
            holder.evict();
        }
        true
    }
}

impl ConnectionLimits {
    /// Whether a buffer of `bytes` fits into the budget, if necessary after evicting slow clients.
    pub fn has_room(&self, bytes: usize) -> bool {
        bytes <= UNCHARGED_BYTES_MAX
            || self.buffers.make_room(&mut self.buffers.charges(), bytes, Instant::now())
    }

    /// Waits until [there is room](Self::has_room) for `bytes`, or for the whole budget if that is
    /// less.
    pub async fn wait_for_room(&self, bytes: usize) {
        while !self.has_room(bytes.min(self.buffers.bytes_max)) {
            sleep(RETRY_DELAY).await;
        }
    }
}

impl Usage {
    /// Charges for a buffer of `bytes` before it is allocated. Returns `None` if there is no room.
    pub fn try_charge(&self, bytes: usize) -> Option<Charge> {
        self.charge_if(bytes, |has_room| has_room)
    }

    /// Like [`Usage::try_charge`], but waits for room.
    pub async fn charge(&self, bytes: usize) -> Charge {
        loop {
            if let Some(charge) = self.try_charge(bytes.min(self.limits.buffers.bytes_max)) {
                return charge;
            }
            sleep(RETRY_DELAY).await;
        }
    }

    /// Charges for a buffer that exists already, even if that exceeds the budget. A connection
    /// that has not logged in is not charged beyond its share.
    pub fn force_charge(&self, bytes: usize) -> Charge {
        self.charge_if(bytes, |_| true).unwrap_or_default()
    }

    fn charge_if(&self, bytes: usize, accepts: impl FnOnce(bool) -> bool) -> Option<Charge> {
        if bytes <= UNCHARGED_BYTES_MAX || self.activity.is_peer.load(Relaxed) {
            return Some(Charge::default());
        }
        let (buffers, now) = (&self.limits.buffers, Instant::now());
        let mut charges = buffers.charges();
        let is_refused =
            self.activity.is_anonymous() && charges.bytes + bytes > buffers.bytes_max / 2;
        if is_refused || !accepts(buffers.make_room(&mut charges, bytes, now)) {
            return None;
        }
        let transfer = Duration::from_micros((bytes / BYTES_PER_MICROSECOND_MIN) as u64);
        let id = (now + GRACE + transfer, charges.count);
        charges.count += 1;
        charges.bytes += bytes;
        charges.by_deadline.insert(id, (bytes, self.activity.clone()));
        Some(Charge(Some((self.limits.clone(), id))))
    }
}

/// A share of the budget, returned on drop. The default is empty.
#[derive(Debug, Default)]
#[must_use]
pub struct Charge(Option<(Arc<ConnectionLimits>, ChargeId)>);

impl Drop for Charge {
    fn drop(&mut self) {
        let Some((limits, id)) = &self.0 else { return };
        let mut charges = limits.buffers.charges();
        // An eviction has returned the share already.
        if let Some((bytes, _)) = charges.by_deadline.remove(id) {
            charges.bytes -= bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::limits::Capacity;
    use crate::net::limits::tests::connect;

    #[test]
    fn holder_is_evicted_only_when_it_is_overdue_and_its_memory_is_needed() {
        let capacity = Capacity { buffer_bytes_max: 4 << 20, ..Capacity::default() };
        let limits = Arc::new(ConnectionLimits::new(capacity));
        let (holder, start) = (connect(&limits, 1), Instant::now());
        let charge = holder.usage().try_charge(3 << 20).unwrap();
        let buffers = &limits.buffers;
        let fits = |bytes, now| buffers.make_room(&mut buffers.charges(), bytes, now);
        let later = Instant::now() + 2 * GRACE;
        assert!(!fits(2 << 20, start) && fits(1 << 20, later) && !holder.usage().is_evicted());
        assert!(fits(2 << 20, later) && holder.usage().is_evicted());
        drop(charge);
        assert_eq!(buffers.bytes(), 0);
    }
}
