//! Keeps the log from outrunning the threads that encode a clone of the store.
//!
//! A clone keeps every version alive that is replaced meanwhile, so its cost grows with what is
//! logged. Each therefore comes with an *allowance* for the log, which its progress raises.

use raft_kv_core::store::Store;
use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};

/// The allowance starts with the unused part of the capacity and this fraction of it, and with at
/// least these bytes.
const ALLOWANCE_DIVISOR: u64 = 16;
const ALLOWANCE_BYTES_MIN: u64 = 4 << 20;

/// It grows by one byte for this many encoded bytes.
const PACE: u64 = 8;

/// A small put adds this many times more to the store than to the log.
const EXPANSION_MAX: u64 = 16;

/// The clones that are being encoded.
#[derive(Debug, Default)]
pub(crate) struct Pacer {
    state: Mutex<State>,
    raised: Condvar,
}

#[derive(Debug, Default)]
struct State {
    /// A running total of the bytes that the log has taken, or is waiting to take.
    logged: u64,
    /// How far each clone lets that total grow.
    limits: BTreeMap<u64, u64>,
}

/// Registers a clone until it is dropped.
#[derive(Debug)]
pub(crate) struct Allowance {
    pacer: Arc<Pacer>,
    id: u64,
    /// The value of [`State::logged`] from which the clone may be costly.
    costly_from: u64,
}

impl Pacer {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Registers `clone`. The log will wait for its holder, which must wait for nothing but the
    /// disk once the clone [is costly](Allowance::is_costly).
    pub(crate) fn register(self: &Arc<Self>, clone: &Store) -> Allowance {
        let room = clone.memory_limit().map(|capacity| {
            clone.footprint().unused_bytes().saturating_add(capacity / ALLOWANCE_DIVISOR)
        });
        self.allow(room.unwrap_or(u64::MAX).max(ALLOWANCE_BYTES_MIN))
    }

    /// Registers a clone that is not being encoded yet, so that the log must not wait for it.
    pub(super) fn register_waiting(self: &Arc<Self>) -> Allowance {
        self.allow(u64::MAX)
    }

    /// Whether any clone is registered.
    pub(crate) fn has_clones(&self) -> bool {
        !self.state().limits.is_empty()
    }

    fn allow(self: &Arc<Self>, bytes: u64) -> Allowance {
        let State { logged, limits } = &mut *self.state();
        let id = limits.last_key_value().map_or(0, |(last, _)| last + 1);
        limits.insert(id, logged.saturating_add(bytes));
        Allowance {
            pacer: self.clone(),
            id,
            costly_from: logged.saturating_add(bytes / EXPANSION_MAX),
        }
    }

    /// Blocks until the log may grow by `bytes`.
    pub(super) fn spend(&self, bytes: usize) {
        let mut state = self.state();
        state.logged += bytes as u64;
        drop(
            self.raised.wait_while(state, |it| it.limits.values().any(|limit| *limit < it.logged)),
        );
    }
}

impl Allowance {
    /// Records that `bytes` more have been encoded. Returns whether the log was waiting for that.
    pub(crate) fn advance(&self, bytes: usize) -> bool {
        let State { logged, limits } = &mut *self.pacer.state();
        let limit = limits.entry(self.id).or_default();
        let was_waiting = *limit < *logged;
        *limit = limit.saturating_add(bytes as u64 / PACE);
        self.pacer.raised.notify_one();
        was_waiting
    }

    /// Whether so much has been logged that the clone should be released as soon as possible.
    pub(crate) fn is_costly(&self) -> bool {
        self.pacer.state().logged > self.costly_from
    }
}

impl Drop for Allowance {
    fn drop(&mut self) {
        self.pacer.state().limits.remove(&self.id);
        self.pacer.raised.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::thread;

    #[test]
    fn log_waits_for_its_share_of_the_progress_or_for_the_end() {
        let pacer = Arc::<Pacer>::default();
        let allowance = pacer.allow(32);
        pacer.spend(2);
        assert!(!allowance.is_costly());
        let log = thread::spawn(move || [40, 1 << 30].map(|bytes| pacer.spend(bytes)));
        for logged in [42, 42 + (1 << 30)] {
            while !allowance.advance(0) {
                thread::yield_now();
            }
            assert_eq!(allowance.pacer.state().logged, logged);
            assert!(allowance.is_costly() && allowance.advance(80));
        }
        drop(allowance);
        log.join().unwrap();
    }
}
