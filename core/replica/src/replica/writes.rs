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

use crate::replica::pending::{Origin, Pending, Slot};
use crate::replica::state::State;
use crate::replica::storage::Backpressure;
use raft_kv_protocol::api::{Command, Shape, Write};
use raft_kv_protocol::error::{Error, Limit};
use raft_kv_protocol::id::{NodeId, Term, Ticket};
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

/// The writes that wait for the window, by their forwarding node and ticket.
#[derive(Clone, Debug, Default)]
pub(super) struct Writes {
    queue: FairQueue<(Option<NodeId>, Ticket), Waiting>,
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
pub(super) struct Load<'a> {
    pub(super) state: &'a State,
    pub(super) pending: &'a Pending,
    pub(super) backpressure: Backpressure,
    /// Whether the disks of a quorum are exhausted, and may still free some space.
    pub(super) awaits_space: bool,
}

/// A write that has yet to be proposed or forwarded.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    pub(super) origin: Origin,
    pub(super) command: Command,
    pub(super) count_replicas: bool,
    can_put: bool,
    /// Whether it can add to the dirty values.
    puts_large_value: bool,
    /// The most bytes of history that it can displace.
    put_bytes: usize,
    /// How long the write lasts at its pace.
    duration: Duration,
    pub(super) slot: Slot,
    /// What the write counts for in the fair queue.
    turn_cost: usize,
    since: Instant,
    /// What has held it back when it arrived.
    reason: Wait,
    /// The term in which the write arrived.
    pub(super) term: Term,
}

impl Waiting {
    pub(super) fn new(
        state: &State,
        origin: Origin,
        command: Command,
        count_replicas: bool,
    ) -> Self {
        let flow = origin.flow();
        let can_put = command.write.can_put();
        let puts_large_value = matches!(&command.write, Write::Txn(txn)
            if txn.puts_more_than(state.config.limits.values.inline_bytes_max));
        let stored_bytes = stored_bytes_of(state, &command.write);
        let lane = if puts_large_value || stored_bytes > 0 {
            Lane::LargeValues
        } else if can_put {
            Lane::SmallPuts
        } else if command.write.is_renewal() {
            Lane::Renewals
        } else {
            Lane::Other
        };
        let lane = flow.tenant << 2 | lane as u64;
        let cost = cost_of(state, &command.write).saturating_add(stored_bytes);
        let slot = Slot { lane, cost: cost.min(state.config.limits.write_window_bytes) };
        let (put_bytes, duration) = turnover_of(state, &command.write);
        let turn_cost = cost.max(put_bytes);
        let since = state.now;
        let term = state.raft.term();
        let reason = Wait::Window;
        Self {
            origin,
            command,
            count_replicas,
            can_put,
            puts_large_value,
            put_bytes,
            duration,
            slot,
            turn_cost,
            since,
            reason,
            term,
        }
    }
}

impl Writes {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn deadline(&self) -> Instant {
        if self.queue.is_empty() { Instant::MAX } else { self.sweep_at }
    }

    pub(super) fn contains(&self, ticket: Ticket) -> bool {
        self.queue.contains((None, ticket))
    }

    pub(super) fn contains_forward(&self, from: NodeId, ticket: Ticket) -> bool {
        self.queue.contains((Some(from), ticket))
    }

    fn push(&mut self, write: Waiting) {
        let key = match write.origin {
            Origin::Client(ticket, _) => (None, ticket),
            Origin::Peer { node, ticket, .. } => (Some(node), ticket),
        };
        if let (Some(node), _) = key
            && !self.queue.contains(key)
        {
            *self.forwarded_costs.entry(node).or_default() += write.slot.cost;
        }
        let flow = Flow { tenant: write.slot.lane, ..write.origin.flow() };
        self.queue.push(key, flow, write.turn_cost, write);
    }

    /// Accounts for a write that has left the queue.
    fn on_removed(&mut self, write: Waiting) -> Waiting {
        if let Origin::Peer { node, .. } = write.origin
            && let Entry::Occupied(mut cost) = self.forwarded_costs.entry(node)
        {
            *cost.get_mut() -= write.slot.cost;
            if *cost.get() == 0 {
                cost.remove();
            }
        }
        write
    }

    fn remove(&mut self, key: (Option<NodeId>, Ticket)) -> Option<Waiting> {
        self.queue.remove(key).map(|write| self.on_removed(write))
    }

    /// Whether more writes of `node` are waiting than its own window lets it forward.
    pub(super) fn is_flooded_by(&self, state: &State, node: NodeId) -> bool {
        let cost_max = (WINDOWS_MAX + 1) * state.config.limits.write_window_bytes;
        self.forwarded_costs.get(&node).is_some_and(|cost| *cost > cost_max)
    }

    /// Drops a client's write. Returns whether it was waiting.
    pub(super) fn cancel(&mut self, ticket: Ticket) -> bool {
        self.remove((None, ticket)).is_some()
    }

    /// Drops a write that the node `from` has forwarded, if it is waiting.
    pub(super) fn cancel_forward(&mut self, from: NodeId, ticket: Ticket) {
        self.remove((Some(from), ticket));
    }

    /// Removes all writes that the node `from` has forwarded.
    pub(super) fn take_forwards(&mut self, from: NodeId) -> Vec<Origin> {
        let keys = self.queue.iter().map(|(key, _)| key).filter(|(node, _)| *node == Some(from));
        Vec::from_iter(keys).into_iter().filter_map(|key| Some(self.remove(key)?.origin)).collect()
    }

    /// Returns a write if it may start at once, and otherwise queues it.
    pub(super) fn submit(&mut self, load: Load<'_>, write: Waiting) -> Option<Waiting> {
        let first = self.queue.head_of(write.slot.lane).map(|(_, first)| first);
        let reason = first.map_or_else(
            || self.reason_to_wait(load, &write),
            |first| self.reason_to_wait(load, first).or(Some(first.reason)),
        );
        let Some(reason) = reason else { return Some(write) };
        self.push(Waiting { reason, ..write });
        None
    }

    pub(super) fn waits(&self, state: &State) -> Waits {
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
    pub(super) fn submit_later(&mut self, write: Waiting) {
        self.sweep_at = write.since;
        self.push(write);
    }

    /// Why `write` must not start now, if anything holds it back.
    fn reason_to_wait(&self, load: Load<'_>, write: &Waiting) -> Option<Wait> {
        let Load { state, pending, backpressure, awaits_space } = load;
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
            (limits.write_window_bytes, pending.in_flight(write.slot.lane));
        let is_small = own + write.slot.cost <= (window / GUARANTEE_DIVISOR).max(2 * ELEMENT_COST);
        let is_guaranteed = is_small && total < WINDOWS_MAX * window;
        if state.raft.inspect().is_congested(state.now) {
            // Deletes go one at a time, or their retries alone could sustain the backlog.
            let is_renewal = write.command.write.is_renewal();
            let may_pass = is_guaranteed && !write.can_put && (is_renewal || own == 0);
            return (!may_pass).then_some(Wait::Congestion);
        }
        // A lane's own writes count twice, which leaves room for the other lanes.
        // On a slow link the window shrinks, because renewals queue behind all that is in it.
        let slowdown = state.raft.inspect().commit_slowdown().clamp(1, SLOWDOWN_MAX);
        (!is_guaranteed && total + own > window / slowdown).then_some(Wait::Window)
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
    pub(super) fn set_backpressure(&mut self, backpressure: Backpressure) {
        if backpressure.is_on() {
            self.spent_allowances.get_or_insert_default();
        } else {
            self.spent_allowances = None;
        }
    }

    /// Removes the writes that have waited for half of the request timeout, with their errors.
    pub(super) fn expire(&mut self, state: &State) -> Vec<(Origin, Error)> {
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
            Some((write.origin, Error::Overloaded { retry_after_ms }))
        };
        late.into_iter().filter_map(refuse).collect()
    }

    /// Takes the next write for which the window has room.
    pub(super) fn next(&mut self, load: Load<'_>) -> Option<Waiting> {
        let may_start = |write| self.reason_to_wait(load, write).is_none();
        let (key, _) = self.queue.heads().find(|(_, write)| may_start(write))?;
        let write = self.queue.serve(key)?;
        self.count_wait(load.state, &write);
        Some(self.on_removed(write))
    }

    /// Takes the next write, whether or not the window has room.
    pub(super) fn pop(&mut self) -> Option<Waiting> {
        self.queue.pop().map(|(_, write)| self.on_removed(write))
    }

    /// Counts a write that the leader proposes against the pace and the allowance of its lane.
    pub(super) fn pace(&mut self, state: &State, lane: u64, write: &Write) {
        // The values that the write keeps may have grown while it has waited.
        let (put_bytes, delay) = turnover_of(state, write);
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
fn cost_of(state: &State, write: &Write) -> usize {
    let Shape { elements, scans, ranges } = write.shape();
    let limits = &state.config.limits;
    let scan_cost = state.store.scan_work().saturating_mul(WORK_COST);
    let scan_cost = scan_cost.min(2 * limits.write_window_bytes / GUARANTEE_DIVISOR);
    let range_cost = scan_cost.min(limits.inline_work_max.saturating_mul(WORK_COST));
    let work = scans.saturating_mul(scan_cost).saturating_add(ranges * range_cost);
    work.saturating_add(write.size() + (1 + elements) * ELEMENT_COST)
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
        (bytes as usize, Duration::from_micros(turnover.saturating_mul(bytes) / room))
    };
    let most = |a: (usize, Duration), b: (usize, Duration)| (a.0.max(b.0), a.1.max(b.1));
    let shares = state.store.turnover(txn).map(share).reduce(most);
    shares.unwrap_or_else(|| {
        (state.store.footprint().put_bytes(txn, Limit::Disk) as usize, Duration::ZERO)
    })
}
