//! Decides which write enters the log next.
//!
//! The log is first in, first out, so fairness has to come before it. A node keeps only a small
//! *window* of writes in flight, which it has proposed or forwarded and not yet applied. The others
//! wait in a fair queue, where they can still be cancelled or refused.
//!
//! Each tenant has three *lanes*: for renewals, for writes that can add data, and for the rest. A
//! lane may have a few small writes in flight however full the window is, so none starves another.
//! The leader's own maintenance bypasses the window.
//!
//! The leader also *paces* each tenant's puts, so that they take about a second to replace the
//! whole history. Otherwise one writer in a full store would fail every paged list as compacted.

use crate::error::Error;
use crate::fair::{FairQueue, Flow};
use crate::id::{EntryId, NodeId, Ticket};
use crate::link::Lane;
use crate::raft::message::Payload;
use crate::replica::pending::{Origin, PendingForward, Slot};
use crate::replica::{PeerBody, Replica};
use crate::request::Request;
use crate::store::command::{Command, Write};
use crate::store::txn::Shape;
use crate::time::{Instant, micros};
use std::collections::BTreeMap;
use std::time::Duration;

/// What an entry, and each of its comparisons and operations, costs of the window, in bytes.
const ELEMENT_COST: usize = 128;

/// What a unit of work costs of the window, in bytes.
const WORK_COST: usize = 8;

/// A lane is guaranteed this fraction of the window, and one scan costs at most twice as much.
const GUARANTEE_DIVISOR: usize = 64;

/// Slow commits shrink the window by at most this factor.
const SLOWDOWN_MAX: usize = 8;

/// The least time in which one tenant may replace the whole history.
const TURNOVER: Duration = Duration::from_secs(1);

/// Pacing assumes a history of at least this many bytes.
const HISTORY_BYTES_MIN: u64 = 2 << 20;

/// The writes that wait for the window, by their forwarding node and ticket.
#[derive(Clone, Debug, Default)]
pub(super) struct Writes {
    queue: FairQueue<(Option<NodeId>, Ticket), Waiting>,
    /// When to look for writes that have waited too long.
    sweep_at: Instant,
    /// Until when the puts that each lane has made last, at its pace.
    paced_until: BTreeMap<u64, Instant>,
}

#[derive(Clone, Debug)]
struct Waiting {
    origin: Origin,
    command: Command,
    count_replicas: bool,
    can_put: bool,
    /// How long the write lasts at its pace.
    duration: Duration,
    slot: Slot,
    /// What the write counts for in the fair queue.
    turn_cost: usize,
    since: Instant,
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
        let flow = Flow { tenant: write.slot.lane, ..write.origin.flow() };
        self.queue.push(key, flow, write.turn_cost, write);
    }

    /// Drops a client's write. Returns whether it was waiting.
    pub(super) fn cancel(&mut self, ticket: Ticket) -> bool {
        self.queue.remove((None, ticket)).is_some()
    }
}

impl Replica {
    /// Proposes or forwards a write, at once or when it is its turn.
    pub(super) fn submit_write(&mut self, origin: Origin, command: Command, count_replicas: bool) {
        let write = self.prepare_write(origin, command, count_replicas);
        if !self.writes.queue.has_tenant(write.slot.lane) && self.may_start(&write) {
            return self.start_write(write);
        }
        self.writes.push(write);
    }

    /// Submits a write after Raft's output has been taken. It starts with the next effects, which
    /// become due at once.
    pub(super) fn submit_write_later(
        &mut self,
        origin: Origin,
        command: Command,
        count_replicas: bool,
    ) {
        let write = self.prepare_write(origin, command, count_replicas);
        self.writes.push(write);
        self.writes.sweep_at = self.now;
    }

    fn prepare_write(&self, origin: Origin, command: Command, count_replicas: bool) -> Waiting {
        let (flow, can_put) = (origin.flow(), command.write.can_put());
        let is_renewal = command.write.is_renewal();
        let lane = flow.tenant << 2 | u64::from(can_put) << 1 | u64::from(is_renewal);
        let cost = self.cost_of(&command.write);
        let slot = Slot { lane, cost: cost.min(self.config.limits.write_window_bytes) };
        let (put_bytes, duration) = self.turnover_of(&command.write);
        let (turn_cost, since) = (cost.max(put_bytes), self.now);
        Waiting { origin, command, count_replicas, can_put, duration, slot, turn_cost, since }
    }

    /// A scan is charged for the whole store, because its range may fill up before it is applied.
    fn cost_of(&self, write: &Write) -> usize {
        let Shape { elements, scans, ranges } = write.shape();
        let limits = &self.config.limits;
        let scan_cost = self.store.scan_work().saturating_mul(WORK_COST);
        let scan_cost = scan_cost.min(2 * limits.write_window_bytes / GUARANTEE_DIVISOR);
        let range_cost = scan_cost.min(limits.inline_work_max.saturating_mul(WORK_COST));
        let work = scans.saturating_mul(scan_cost).saturating_add(ranges * range_cost);
        work.saturating_add(write.size() + (1 + elements) * ELEMENT_COST)
    }

    fn may_start(&self, write: &Waiting) -> bool {
        let limits = &self.config.limits;
        let is_leader = self.raft.leader() == Some(self.config.id);
        let paced_until = self.writes.paced_until.get(&write.slot.lane);
        let is_early =
            paced_until.is_some_and(|until| *until + write.duration > self.now + TURNOVER);
        if is_leader && write.can_put && (is_early || self.has_compaction_backlog()) {
            return false;
        }
        let (window, (total, own)) =
            (limits.write_window_bytes, self.pending.in_flight(write.slot.lane));
        let is_small = own + write.slot.cost <= (window / GUARANTEE_DIVISOR).max(2 * ELEMENT_COST);
        let is_guaranteed = is_small && total < 3 * window;
        if self.raft.is_congested(self.now) {
            // Deletes go one at a time, or their retries alone could sustain the backlog.
            let is_renewal = write.command.write.is_renewal();
            return is_guaranteed && !write.can_put && (is_renewal || own == 0);
        }
        // A lane's own writes count twice, which leaves room for the other lanes.
        // On a slow link the window shrinks, because renewals queue behind all that is in it.
        is_guaranteed || total + own <= window / self.raft.commit_slowdown().clamp(1, SLOWDOWN_MAX)
    }

    /// Starts the writes for which the window has room, and refuses those that have waited for half
    /// of the request timeout.
    pub(super) fn serve_writes(&mut self) {
        self.writes.paced_until.retain(|_, until| *until > self.now);
        while let Some(write) = self.next_write() {
            self.start_write(write);
        }
        if self.now < self.writes.deadline() {
            return;
        }
        let timing = &self.config.timing;
        self.writes.sweep_at = self.now + timing.heartbeat_interval;
        let retry_after_ms = micros(timing.request_timeout) / 5_000;
        let is_late = |write: &Waiting| self.now - write.since >= timing.request_timeout / 2;
        let late = self.writes.queue.iter().filter(|(_, write)| is_late(write));
        for (key, origin) in late.map(|(key, write)| (key, write.origin)).collect::<Vec<_>>() {
            self.writes.queue.remove(key);
            self.respond(origin, Err(Error::Overloaded { retry_after_ms }));
        }
    }

    fn next_write(&mut self) -> Option<Waiting> {
        let (key, _) = self.writes.queue.heads().find(|(_, write)| self.may_start(write))?;
        self.writes.queue.serve(key)
    }

    /// Refuses all waiting writes, because the node has stopped or has no state.
    pub(super) fn abandon_writes(&mut self) {
        while let Some((_, write)) = self.writes.queue.pop() {
            self.respond(write.origin, Err(Error::NotLeader { hint: None }));
        }
    }

    /// The bytes of history that a write can displace, and their part of the [`TURNOVER`].
    fn turnover_of(&self, write: &Write) -> (usize, Duration) {
        let history_bytes = self.store.history_bytes_max().max(HISTORY_BYTES_MIN);
        let bytes = if let Write::Txn(txn) = write { self.store.put_bytes(txn) } else { 0 };
        let bytes = bytes.min(history_bytes);
        (
            bytes as usize,
            Duration::from_micros(micros(TURNOVER).saturating_mul(bytes) / history_bytes),
        )
    }

    fn pace(&mut self, lane: u64, write: &Write) {
        // The values that the write keeps may have grown while it has waited.
        let (_, delay) = self.turnover_of(write);
        if !delay.is_zero() {
            let until = self.writes.paced_until.entry(lane).or_default();
            *until = self.now.max(*until) + delay;
        }
    }

    /// As leader, appends `command` to the log with the current time.
    pub(super) fn propose(&mut self, command: Command) -> Result<EntryId, Error> {
        let command = Command { time: self.wall_clock, ..command };
        self.raft.propose(self.now, Payload::Command(command.encode()))
    }

    fn start_write(&mut self, Waiting { origin, command, count_replicas, slot, .. }: Waiting) {
        match (self.raft.leader(), origin) {
            (Some(leader), _) if leader == self.config.id => {
                if self.is_short_of_disk() && command.write.can_put() {
                    return self.respond(origin, Err(Error::DiskFull));
                }
                self.pace(slot.lane, &command.write);
                match self.propose(command) {
                    Ok(id) => self.pending.add_write(id, origin, count_replicas, slot),
                    Err(error) => self.respond(origin, Err(error)),
                }
            }
            (Some(leader), Origin::Client(ticket, flow)) if command.session.is_some() => {
                let Command { session, write, caller, .. } = command;
                let ticket = self.pending.add_forward(PendingForward {
                    ticket,
                    flow,
                    leader: (leader, self.raft.term()),
                    slot,
                    lane: Lane::of_write(&write),
                    sent_at: self.now,
                    deadline: self.now + self.config.timing.request_timeout,
                    txn: if let Write::Txn(txn) = &write { Some(txn.clone()) } else { None },
                    compact_revision: self.store.compact_revision(),
                });
                let request = Box::new(Request::Write { session, write, count_replicas });
                self.send(leader, PeerBody::Forward { ticket, caller, request, flow });
            }
            // A write is forwarded at most one hop, and only with a session.
            (hint, _) => self.respond(origin, Err(Error::NotLeader { hint })),
        }
    }
}
