//! Drives the [lease clock](raft_kv_store::lease), so that it runs exactly while holders can renew.
//!
//! The leader does not wait for one tick before it proposes the next, so slow disks do not slow the
//! clock. It pauses only while a tick takes much longer than the previous ones did.

use crate::state::State;
use raft_kv_protocol::api::Write;
use raft_kv_protocol::id::{EntryId, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_store::lease::TICK_INTERVAL;
use std::collections::VecDeque;
use std::time::Duration;

/// After this long without a leader, holders may have backed off for more than their leases have
/// left, so the next leader renews them all.
const OUTAGE: Duration = Duration::from_secs(5);

/// The most ticks that may wait to be applied.
const IN_FLIGHT_MAX: usize = 64;

/// The state of a node's ticks.
#[derive(Clone, Debug)]
pub(crate) struct Ticks {
    /// The end of the log at startup. Entries up to it say nothing about the present.
    restored: EntryId,
    /// Whether the node has not seen the lease clock run since its start or since an outage. If it
    /// is elected like that, the whole cluster may have been down.
    suspects_outage: bool,
    /// When such a node last asked its leader for a tick.
    requested_at: Instant,
    schedule: Schedule,
}

/// A leader's timers, for one term.
#[derive(Clone, Debug, Default)]
struct Schedule {
    term: Term,
    /// The proposals that are not applied yet, with their times.
    in_flight: VecDeque<(EntryId, Instant)>,
    /// When the interval before the next regular tick has begun, if there are leases.
    since: Option<Instant>,
    /// Whether the leader has ticked in this term, and no follower has asked for a tick since.
    may_slow_down: bool,
    /// How long the last two ticks took to be applied. One stall does not make slow ticks usual.
    latencies: [Duration; 2],
    /// No lease ends before this time, so that its holder can renew it after a stall. The commands
    /// that were proposed during the stall have advanced the clock, so this lasts about as long.
    grace_until: Instant,
}

impl Ticks {
    pub(crate) fn new(restored: EntryId) -> Self {
        Self {
            restored,
            suspects_outage: true,
            requested_at: Instant::default(),
            schedule: Schedule::default(),
        }
    }

    /// Notes that the node has applied a tick or a renewal of all leases, while it is in `term`.
    pub(crate) fn on_applied(&mut self, id: EntryId, term: Term) {
        self.suspects_outage &= id.term < term || id <= self.restored;
    }

    /// The tick or the renewal of all leases that a leader should propose now, if any.
    pub(crate) fn poll(&mut self, state: &State, leaderless_for: Duration) -> Option<Write> {
        let now = state.now;
        let term = state.raft.term();
        let is_current = state.applied.term == term && state.applied > self.restored;
        self.suspects_outage |= leaderless_for > OUTAGE;
        let Self { suspects_outage, schedule, .. } = self;
        if schedule.term != term {
            *schedule = Schedule { term, ..Schedule::default() };
        }
        let is_stalled = schedule.update(now, state.applied);
        let Some(expiry) = state.store.next_expiry() else {
            *suspects_outage &= !is_current;
            schedule.since = None;
            return None;
        };
        let time = state.raft.inspect().cluster_time(now)?;
        let is_idle = schedule.in_flight.is_empty();
        let (write, is_due) = if *suspects_outage {
            (Write::RenewAll, is_idle)
        } else {
            let interval =
                if schedule.may_slow_down { state.store.tick_interval() } else { TICK_INTERVAL };
            let due = *schedule.since.get_or_insert(now) + interval;
            let is_due = now >= due || (is_idle && expiry <= time);
            let is_grace = now < schedule.grace_until && expiry <= time;
            (Write::Tick, is_due && is_current && !is_stalled && !is_grace)
        };
        is_due.then_some(write)
    }

    pub(crate) fn on_proposed(&mut self, id: EntryId, now: Instant) {
        self.schedule.in_flight.push_back((id, now));
        self.schedule.since = Some(now);
        self.schedule.may_slow_down = true;
    }

    /// Whether a follower should ask its leader for a tick now. One that has just started would
    /// otherwise suspect an outage for a whole interval, and renew all leases if it were elected.
    pub(crate) fn poll_request(&mut self, state: &State) -> bool {
        let is_due = self.suspects_outage
            && state.now >= self.requested_at + TICK_INTERVAL
            && state.remote_leader().is_some()
            && state.store.tick_interval() > TICK_INTERVAL;
        if is_due {
            self.requested_at = state.now;
        }
        is_due
    }

    /// Makes the next tick follow after the shortest interval.
    pub(crate) fn on_request(&mut self) {
        self.schedule.may_slow_down = false;
    }
}

impl Schedule {
    /// Forgets the proposals that are applied. Returns whether the oldest was or is overdue.
    fn update(&mut self, now: Instant, applied: EntryId) -> bool {
        let timeout = 2 * TICK_INTERVAL + 2 * self.latencies[0].min(self.latencies[1]);
        let Some(&(oldest, at)) = self.in_flight.front() else { return false };
        if now - at > timeout {
            self.grace_until = now + (now - at).min(OUTAGE);
        }
        if oldest <= applied {
            self.latencies = [self.latencies[1], now - at];
            self.in_flight.retain(|(id, _)| *id > applied);
        }
        now - at > timeout || self.in_flight.len() >= IN_FLIGHT_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft_kv_protocol::id::Index;

    #[test]
    fn only_a_new_tick_of_the_current_term_shows_that_the_lease_clock_runs() {
        let entry = |term, index| EntryId { term: Term(term), index: Index(index) };
        for (tick, term, runs) in
            [(entry(1, 5), 1, false), (entry(1, 6), 2, false), (entry(1, 6), 1, true)]
        {
            let mut ticks = Ticks::new(entry(1, 5));
            ticks.on_applied(tick, Term(term));
            assert_eq!(!ticks.suspects_outage, runs, "{tick:?} in term {term}");
        }
    }
}
