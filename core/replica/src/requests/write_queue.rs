//! Decides which write enters the log next.
//!
//! The log is first in, first out, so fairness has to come before it. A node keeps only a small
//! *window* of writes in flight, which it has proposed or forwarded and not yet applied. The others
//! wait in a fair queue, where they can still be cancelled or refused.
//!
//! A write costs of the window what it makes the nodes do, which can be far more than its size. A
//! few bytes suffice to compare a large value, which every node may have to read from its disk, or
//! to keep one, which every watch of its key is then sent.
//!
//! Each tenant has four [*lanes*](Lane). A lane may have a few small writes in flight however full
//! the window is, so none starves another. The leader's own maintenance bypasses the window.
//!
//! [`Writes::reason_to_wait`] is the only place that holds back a write, and it names the [`Wait`].
//!
//! The leader also *paces* each tenant's puts, so that they take about a second to replace the
//! whole history. Otherwise one writer in a full store would fail every paged list as compacted.

use crate::requests::checked::Summary;
use crate::requests::records::{ClientWrite, Records, RequestId, Slot};
use crate::state::State;
use crate::storage::Backpressure;
use raft_kv_protocol::api::{Shape, Write};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::{Wait, Waits};
use raft_kv_protocol::time::{Instant, micros};
use raft_kv_store::fair::{FairQueue, Flow};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

/// What an entry, and each of its comparisons and operations, costs of the window, in bytes.
const ELEMENT_COST: usize = 128;

/// What a unit of work costs of the window, in bytes.
const WORK_COST: usize = 8;

/// A lane is guaranteed this fraction of the window, and one scan costs at most twice as much.
const GUARANTEE_DIVISOR: usize = 64;

/// With the guarantees, the writes in flight may fill this many windows.
const WINDOWS_MAX: usize = 3;

/// Slow commits shrink the window by at most this factor.
const SLOWDOWN_MAX: usize = 8;

/// The least time in which one tenant may replace the whole history.
const TURNOVER: Duration = Duration::from_secs(1);

/// While a leader holds back puts for a checkpoint, each lane may still add this fraction of the
/// limit on dirty values.
const ALLOWANCE_DIVISOR: u64 = 256;

/// The kinds of writes that do not wait for each other, even if they are of one tenant.
#[derive(Clone, Copy, Debug)]
enum Lane {
    /// Everything that can add no data, such as deletes.
    Other,
    Renewals,
    SmallPuts,
    /// Transactions that put, keep or compare a large value.
    LargeValues,
}

/// The writes that wait for the window.
#[derive(Clone, Debug, Default)]
pub(crate) struct Writes {
    queue: FairQueue<RequestId, Waiting>,
    /// When to look for writes that have waited too long.
    sweep_at: Instant,
    /// The cost of the queued writes of each forwarding node.
    forwarded_costs: BTreeMap<NodeId, usize>,
    /// Until when the puts that each lane has made last, at its pace.
    paced_until: BTreeMap<u64, Instant>,
    /// How many bytes each lane has put since the leader began to hold back puts for a checkpoint,
    /// or `None` if it does not.
    spent_allowances: Option<BTreeMap<u64, usize>>,
    /// See [`Waits::waited_us`].
    waited_us: [u64; Wait::ALL.len()],
    /// Why and when a write has last expired.
    refused: Option<(Wait, Instant)>,
}

/// What decides whether a write may start.
#[derive(Clone, Copy)]
pub(crate) struct Load<'a> {
    pub(crate) state: &'a State,
    pub(crate) records: &'a Records,
    pub(crate) backpressure: Backpressure,
    /// Whether the disks of a quorum are exhausted, and may still free some space.
    pub(crate) awaits_space: bool,
}

/// What decides when a write may start.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waiting {
    is_renewal: bool,
    can_put: bool,
    /// Whether it can add to the dirty values.
    puts_large_value: bool,
    /// The most bytes of history that it can displace.
    put_bytes: usize,
    /// How long the write lasts at its pace.
    duration: Duration,
    pub(crate) slot: Slot,
    /// What the write counts for in the fair queue.
    turn_cost: usize,
    since: Instant,
    /// What has held it back when it arrived.
    reason: Wait,
    /// See [`Summary::uses_values`].
    uses_values: bool,
}

impl Waiting {
    #[inline]
    pub(crate) fn new(state: &State, flow: Flow, write: &ClientWrite) -> Self {
        let (summary, write) = (&write.summary, &write.command.write);
        let (can_put, is_renewal) = (summary.can_put, write.is_renewal());
        let puts_large_value = matches!(write, Write::Txn(txn)
            if txn.puts_more_than(state.config.limits.values.inline_bytes_max));
        let stored_bytes = if summary.uses_values { stored_bytes_of(state, write) } else { 0 };
        let lane = if puts_large_value || stored_bytes > 0 {
            Lane::LargeValues
        } else if can_put {
            Lane::SmallPuts
        } else if is_renewal {
            Lane::Renewals
        } else {
            Lane::Other
        };
        let lane = flow.tenant << 2 | lane as u64;
        let cost = cost_of(state, summary).saturating_add(stored_bytes);
        let slot = Slot { lane, cost: cost.min(state.config.limits.write_window_bytes) };
        let (put_bytes, duration) = turnover_of(state, write);
        Self {
            is_renewal,
            can_put,
            puts_large_value,
            put_bytes,
            duration,
            slot,
            turn_cost: cost.max(put_bytes),
            since: state.now,
            reason: Wait::Window,
            uses_values: summary.uses_values,
        }
    }
}

impl Writes {
    pub(crate) fn deadline(&self) -> Instant {
        if self.queue.is_empty() { Instant::MAX } else { self.sweep_at }
    }

    fn push(&mut self, id: RequestId, flow: Flow, write: Waiting) {
        if let Some(node) = id.peer {
            *self.forwarded_costs.entry(node).or_default() += write.slot.cost;
        }
        self.queue.push(id, Flow { tenant: write.slot.lane, ..flow }, write.turn_cost, write);
    }

    /// Accounts for a write that has left the queue.
    fn on_removed(&mut self, id: RequestId, write: &Waiting) {
        if let Some(node) = id.peer
            && let Entry::Occupied(mut cost) = self.forwarded_costs.entry(node)
        {
            *cost.get_mut() -= write.slot.cost;
            if *cost.get() == 0 {
                cost.remove();
            }
        }
    }

    fn remove(&mut self, id: RequestId) -> Option<Waiting> {
        self.queue.remove(id).inspect(|write| self.on_removed(id, write))
    }

    /// Whether more writes of `node` are waiting than its own window lets it forward.
    pub(crate) fn is_flooded_by(&self, state: &State, node: NodeId) -> bool {
        let cost_max = (WINDOWS_MAX + 1) * state.config.limits.write_window_bytes;
        self.forwarded_costs.get(&node).is_some_and(|cost| *cost > cost_max)
    }

    /// Drops a write. Returns whether it was waiting.
    pub(crate) fn cancel(&mut self, id: RequestId) -> bool {
        self.remove(id).is_some()
    }

    /// Removes all writes that the node `from` has forwarded.
    pub(crate) fn take_forwards(&mut self, from: NodeId) -> Vec<RequestId> {
        let ids = self.queue.iter().map(|(id, _)| id).filter(|id| id.peer == Some(from));
        Vec::from_iter(ids).into_iter().filter(|id| self.cancel(*id)).collect()
    }

    /// Returns whether a write may start at once, and otherwise queues it.
    #[inline]
    pub(crate) fn submit(
        &mut self,
        load: Load<'_>,
        id: RequestId,
        flow: Flow,
        write: &Waiting,
    ) -> bool {
        let first = self.queue.head_of(write.slot.lane).map(|(_, first)| first);
        let reason = first.map_or_else(
            || self.reason_to_wait(load, write),
            |first| self.reason_to_wait(load, first).or(Some(first.reason)),
        );
        let Some(reason) = reason else { return true };
        self.push(id, flow, Waiting { reason, ..*write });
        false
    }

    pub(crate) fn waits(&self, state: &State) -> Waits {
        let recent = self.refused.filter(|(_, at)| state.now - *at < Waits::RECENT);
        Waits {
            waited_us: self.waited_us,
            refused_for: recent.map(|(reason, _)| reason),
            ..Waits::default()
        }
    }

    fn count_wait(&mut self, state: &State, write: &Waiting) {
        let total = &mut self.waited_us[write.reason as usize];
        *total = total.saturating_add(micros(state.now - write.since));
    }

    /// Queues a write after Raft's output has been taken. It starts with the next effects, which
    /// become due at once.
    pub(crate) fn submit_later(&mut self, id: RequestId, flow: Flow, write: Waiting) {
        self.sweep_at = write.since;
        self.push(id, flow, write);
    }

    /// Why `write` must not start now, if anything holds it back.
    fn reason_to_wait(&self, load: Load<'_>, write: &Waiting) -> Option<Wait> {
        let Load { state, records, backpressure, awaits_space } = load;
        if awaits_space && write.can_put {
            return Some(Wait::Space);
        }
        let limits = &state.config.limits;
        let awaits_checkpoint = backpressure.is_on() && self.awaits_checkpoint(load, write);
        let paced_until = self.paced_until.get(&write.slot.lane);
        let is_early =
            paced_until.is_some_and(|until| *until + write.duration > state.now + TURNOVER);
        if state.is_leader() && write.can_put && (is_early || awaits_checkpoint) {
            return Some(if awaits_checkpoint { Wait::Checkpoint } else { Wait::Pace });
        }
        let (window, (total, own)) =
            (limits.write_window_bytes, records.in_flight(write.slot.lane));
        let is_small = own + write.slot.cost <= (window / GUARANTEE_DIVISOR).max(2 * ELEMENT_COST);
        let is_guaranteed = is_small && total < WINDOWS_MAX * window;
        if state.raft.inspect().is_congested(state.now) {
            // Deletes go one at a time, or their retries alone could sustain the backlog.
            let may_pass = is_guaranteed && !write.can_put && (write.is_renewal || own == 0);
            return (!may_pass).then_some(Wait::Congestion);
        }
        // A lane's own writes count twice, which leaves room for the other lanes.
        // On a slow link the window shrinks, because renewals queue behind all that is in it.
        let slowdown = || state.raft.inspect().commit_slowdown().clamp(1, SLOWDOWN_MAX);
        (!is_guaranteed && total + own > window / slowdown()).then_some(Wait::Window)
    }

    /// Whether `write` adds to what only a checkpoint can free, and its lane has added enough.
    fn awaits_checkpoint(&self, load: Load<'_>, write: &Waiting) -> bool {
        let Load { state, backpressure, .. } = load;
        let is_delayed =
            write.puts_large_value && state.now - write.since < backpressure.value_delay;
        let allowance = state.config.limits.values.dirty_bytes_max / ALLOWANCE_DIVISOR;
        let spent = self.spent_allowances.as_ref().and_then(|spent| spent.get(&write.slot.lane));
        let is_spared =
            write.put_bytes.saturating_add(spent.copied().unwrap_or(0)) as u64 <= allowance;
        if is_spared {
            is_delayed && backpressure.is_critical
        } else {
            is_delayed || backpressure.holds_history
        }
    }

    /// Starts to count the lanes' allowances when puts are held back, and renews them afterwards.
    pub(crate) fn set_backpressure(&mut self, backpressure: Backpressure) {
        if backpressure.is_on() {
            self.spent_allowances.get_or_insert_default();
        } else {
            self.spent_allowances = None;
        }
    }

    /// Removes the writes that have waited for half of the request timeout, with their errors.
    pub(crate) fn expire(&mut self, state: &State) -> Vec<(RequestId, Error)> {
        self.paced_until.retain(|_, until| *until > state.now);
        if state.now < self.deadline() {
            return Vec::new();
        }
        let timing = &state.config.timing;
        self.sweep_at = state.now + timing.heartbeat_interval;
        let retry_after_ms = micros(timing.request_timeout) / 5_000;
        let is_late = |write: &Waiting| state.now - write.since >= timing.request_timeout / 2;
        let late = self.queue.iter().filter(|(_, write)| is_late(write));
        let late: Vec<_> = late.map(|(key, _)| key).collect();
        let refuse = |key| {
            let write = self.remove(key)?;
            self.count_wait(state, &write);
            self.refused = Some((write.reason, state.now));
            Some((key, Error::Overloaded { retry_after_ms }))
        };
        late.into_iter().filter_map(refuse).collect()
    }

    /// Takes the next write for which the window has room.
    pub(crate) fn next(&mut self, load: Load<'_>) -> Option<(RequestId, Waiting)> {
        let may_start = |write| self.reason_to_wait(load, write).is_none();
        let (id, _) = self.queue.heads().find(|(_, write)| may_start(write))?;
        let write = self.queue.serve(id)?;
        self.count_wait(load.state, &write);
        self.on_removed(id, &write);
        Some((id, write))
    }

    /// Takes the next write, whether or not the window has room.
    pub(crate) fn pop(&mut self) -> Option<RequestId> {
        let (id, write) = self.queue.pop()?;
        self.on_removed(id, &write);
        Some(id)
    }

    /// Counts a write that the leader proposes against the pace and the allowance of its lane.
    #[inline]
    pub(crate) fn pace(&mut self, state: &State, waiting: &Waiting, write: &Write) {
        let lane = waiting.slot.lane;
        // The values that the write keeps, and the room for history, may have changed in a wait.
        let (put_bytes, delay) = if waiting.uses_values || waiting.since < state.now {
            turnover_of(state, write)
        } else {
            (waiting.put_bytes, waiting.duration)
        };
        if let Some(spent) = &mut self.spent_allowances {
            let spent = spent.entry(lane).or_default();
            *spent = spent.saturating_add(put_bytes);
        }
        if !delay.is_zero() {
            let until = self.paced_until.entry(lane).or_default();
            *until = state.now.max(*until) + delay;
        }
    }
}

/// A scan is charged for the whole store, because its range may fill up before it is applied.
fn cost_of(state: &State, summary: &Summary) -> usize {
    let Shape { elements, scans, ranges } = summary.shape;
    let own_cost = summary.size + (1 + elements) * ELEMENT_COST;
    if scans + ranges == 0 {
        return own_cost;
    }
    let limits = &state.config.limits;
    let scan_cost = state.store.scan_work().saturating_mul(WORK_COST);
    let scan_cost = scan_cost.min(2 * limits.write_window_bytes / GUARANTEE_DIVISOR);
    let range_cost = scan_cost.min(limits.inline_work_max.saturating_mul(WORK_COST));
    let work = scans.saturating_mul(scan_cost).saturating_add(ranges * range_cost);
    work.saturating_add(own_cost)
}

/// The bytes of the store's large values that a write can compare or keep.
fn stored_bytes_of(state: &State, write: &Write) -> usize {
    let Write::Txn(txn) = write else { return 0 };
    state.store.compared_bytes(txn).saturating_add(state.store.footprint().kept_bytes(txn))
}

/// The bytes of history that a write can displace, and their part of the [`TURNOVER`].
fn turnover_of(state: &State, write: &Write) -> (usize, Duration) {
    let Write::Txn(txn) = write else { return (0, Duration::ZERO) };
    let share = |(bytes, room): (u64, u64)| {
        let room = room.max(state.config.limits.paced_bytes_min);
        let turnover = micros(TURNOVER);
        let bytes = bytes.min(room);
        (bytes as usize, turnover.saturating_mul(bytes) / room)
    };
    let Some([memory, disk]) = state.store.turnover(txn).map(|both| both.map(share)) else {
        let [_, on_disk] = state.store.footprint().put_bytes(txn);
        return (on_disk as usize, Duration::ZERO);
    };
    (memory.0.max(disk.0), Duration::from_micros(memory.1.max(disk.1)))
}
