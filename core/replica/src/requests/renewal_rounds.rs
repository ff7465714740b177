//! Decides how long a leader lets a renewal wait for others, with which it then shares an entry and
//! a flush.
//!
//! Sessions renew one by one, and nothing waits for their answers. The leader therefore proposes
//! renewals in *rounds*, which are at least [`INTERVAL`] apart. Any other proposal takes the
//! waiting renewals along, so a tick cannot end a lease whose renewal has arrived.
//!
//! A client that renews many leases in turn does wait, and would lose them at that pace. It adds
//! only one renewal to each round, so the leader suspends rounds that gather few. In case there are
//! many such clients, a renewal never waits if its lease is running out.

use crate::state::State;
use raft_kv_protocol::api::Write;
use raft_kv_protocol::time::Instant;
use std::time::Duration;

/// The time between two rounds, unless heartbeats are more frequent.
const INTERVAL: Duration = Duration::from_millis(50);

/// A round is *sparse* if fewer renewals have waited for it.
const GATHERED_MIN: usize = 6;

/// From this many sparse rounds in a row on, each suspends the rounds.
const SPARSE_ROUNDS_MAX: u32 = 3;

/// A suspension lasts for this many intervals. One round then shows whether it is still needed.
const SUSPENDED_INTERVALS: u32 = 20;

/// A request that renews this many leases is worth a flush of its own.
const LARGE_REQUEST_MIN: usize = 64;

#[derive(Clone, Debug, Default)]
pub(crate) struct RenewalRounds {
    /// The earliest time for the next round.
    next_at: Instant,
    /// How many renewals wait for it.
    waiting: usize,
    sparse_rounds: u32,
    suspended_until: Instant,
}

fn interval(state: &State) -> Duration {
    INTERVAL.min(state.config.timing.heartbeat_interval)
}

impl RenewalRounds {
    /// Returns when to propose a `renewal` that arrives now.
    pub(crate) fn on_arrival(&mut self, state: &State, renewal: &Write) -> Instant {
        let ids = match renewal {
            Write::KeepAlive { id } => std::slice::from_ref(id),
            Write::KeepAliveBatch(batch) => batch.ids(),
            _ => &[],
        };
        let may_wait = (self.suspended_until..self.next_at).contains(&state.now)
            && ids.len() < LARGE_REQUEST_MIN
            && !ids.iter().any(|id| state.store.is_running_out(*id, state.idle()));
        self.waiting += if may_wait { ids.len() } else { 0 };
        if may_wait { self.next_at } else { state.now }
    }

    /// Records that renewals have been proposed.
    pub(crate) fn on_round(&mut self, state: &State) {
        let waiting = std::mem::take(&mut self.waiting);
        if waiting >= GATHERED_MIN {
            self.sparse_rounds = 0;
        } else if waiting > 0 && state.now >= self.next_at {
            self.sparse_rounds = SPARSE_ROUNDS_MAX.min(self.sparse_rounds + 1);
            if self.sparse_rounds == SPARSE_ROUNDS_MAX {
                self.suspended_until = state.now + SUSPENDED_INTERVALS * interval(state);
            }
        }
        self.next_at = state.now + interval(state);
    }
}
