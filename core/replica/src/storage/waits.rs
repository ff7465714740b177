//! Decides who has to wait for the disk, and counts for how long.
//!
//! Three things can wait, and each wait has a name that metrics and `raft-cli doctor` show:
//!
//! - A leader holds back a put before it enters the log: [`backpressure`]. The replica's write
//!   queue counts that as [`Wait::Checkpoint`](raft_kv_protocol::request::Wait::Checkpoint).
//! - A node does not apply its next entry: [`stall_of_apply`], and [`Stall::Defragmentation`].
//! - The log waits for the holder of a clone: [`Stall::Clone`], decided in `pacing`.

use crate::state::State;
use crate::storage::checkpoints::Checkpoints;
use crate::storage::repairs::Repairs;
use crate::storage::undo::Undo;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Stall, Waits};
use raft_kv_protocol::time::{Instant, micros};
use std::time::Duration;

/// Which puts a leader holds back, so that no entry has to wait to be applied.
///
/// Only a checkpoint frees the dirty values and the compacted history, and it can take seconds. A
/// put waits only if it adds to what is running short. A tenant that adds little is spared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Backpressure {
    /// For how long a put of large values waits. They are only slowed at first, which makes the
    /// remaining memory last, and lets none of them time out.
    pub(crate) value_delay: Duration,
    /// Whether the dirty values are so near their limit that no tenant is spared.
    pub(crate) is_critical: bool,
    /// Whether every put waits, because it would displace more history.
    pub(crate) holds_history: bool,
}

impl Backpressure {
    /// Whether any put may have to wait.
    pub(crate) fn is_on(self) -> bool {
        self != Self::default()
    }
}

pub(super) fn backpressure(state: &State, checkpoints: &Checkpoints, undo: &Undo) -> Backpressure {
    if !is_promising(checkpoints) || !state.is_leader() {
        return Backpressure::default();
    }
    let limits = &state.config.limits;
    let exceeds = |sixteenths: u64| {
        state.store.values().dirty_bytes() > limits.values.dirty_bytes_max / 16 * sixteenths
    };
    let value_delay = if exceeds(14) {
        Duration::MAX
    } else if exceeds(12) {
        state.config.timing.election_timeout_max
    } else {
        Duration::ZERO
    };
    // Without an undo history, the node would rather leave a gap in its journal than stall.
    let journaled = state.store.journaled_revision().filter(|_| undo.settings().is_some());
    let holds_history =
        journaled.is_some_and(|revision| state.store.fills_half_the_backlog(revision, limits));
    Backpressure { value_delay, is_critical: exceeds(15), holds_history }
}

/// Why the node must not apply its next entry now, if anything prevents that.
pub(super) fn stall_of_apply(
    state: &State,
    checkpoints: &Checkpoints,
    undo: &Undo,
    repairs: &Repairs,
) -> Option<Stall> {
    if repairs.blocks_apply() {
        return Some(Stall::Repair);
    }
    let dirty_bytes_max = state.config.limits.values.dirty_bytes_max;
    if is_promising(checkpoints) && state.store.values().dirty_bytes() > dirty_bytes_max {
        return Some(Stall::Checkpoint);
    }
    if !state.store.has_garbage(Revision(u64::MAX)) {
        return None;
    }
    // The compacted history exceeds its backlog. It goes to the journal before it is freed.
    let oldest = state.store.oldest_affordable(&state.config.limits)?;
    let compacted = state.store.compact_revision();
    if checkpoints.pinned_revision(state, undo).is_some_and(|pinned| pinned < oldest.min(compacted))
    {
        Some(Stall::Checkpoint)
    } else {
        state.store.has_garbage(oldest).then_some(Stall::Garbage)
    }
}

/// Whether a checkpoint is about to free some memory.
///
/// One that has failed holds up nothing, even while it is retried, because only deletes can make
/// room for it. A node whose dirty values then grow much further takes no more commands.
fn is_promising(checkpoints: &Checkpoints) -> bool {
    checkpoints.is_in_progress() && !checkpoints.is_retrying()
}

/// How long a node's disk takes for its work, apart from the log.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DiskWaits {
    /// Since when the oldest read that is in progress has been known.
    pub(crate) read_started_at: Option<Instant>,
    /// The number of that read.
    pub(crate) read_number: Option<u64>,
    /// For how long the current checkpoint has been in progress, or zero if there is none.
    pub(crate) checkpoint_time: Duration,
    /// How long the one before it has taken.
    pub(crate) previous_checkpoint_time: Duration,
    /// Whether the node leads, and holds back puts for the current one.
    pub(crate) holds_puts: bool,
}

/// Measures the [`DiskWaits`].
#[derive(Clone, Debug, Default)]
pub(super) struct DiskTimes {
    /// The number of the oldest read that is in progress, and when it was first reported.
    oldest_read: Option<(u64, Instant)>,
    checkpoint_started_at: Option<Instant>,
    previous_checkpoint_time: Duration,
}

impl DiskTimes {
    pub(super) fn set_oldest_read(&mut self, state: &State, number: Option<u64>) {
        if self.oldest_read.map(|(known, _)| known) != number {
            self.oldest_read = number.map(|number| (number, state.now));
        }
    }

    pub(super) fn set_checkpoint(&mut self, state: &State, is_in_progress: bool) {
        if is_in_progress {
            self.checkpoint_started_at.get_or_insert(state.now);
        } else if let Some(started_at) = self.checkpoint_started_at.take() {
            self.previous_checkpoint_time = state.now - started_at;
        }
    }

    pub(super) fn waits(&self, state: &State, holds_puts: bool) -> DiskWaits {
        let elapsed = self.checkpoint_started_at.map(|started_at| state.now - started_at);
        DiskWaits {
            read_started_at: self.oldest_read.map(|(_, since)| since),
            read_number: self.oldest_read.map(|(number, _)| number),
            checkpoint_time: elapsed.unwrap_or_default(),
            previous_checkpoint_time: self.previous_checkpoint_time,
            holds_puts,
        }
    }
}

/// For how long a node has stalled.
#[derive(Clone, Debug, Default)]
pub(crate) struct Stalls {
    /// What holds up the next entry and the log at present, and since when.
    apply: Option<(Stall, Instant)>,
    log: Option<(Stall, Instant)>,
    /// For each of [`Stall::ALL`], the sum of the stalls that have ended, in microseconds.
    ended_us: [u64; Stall::ALL.len()],
    /// The latest long stall that has ended, and when it did.
    last_long: Option<(Stall, Instant)>,
}

impl Stalls {
    /// Records why the node does not apply its next entry now, if it has one.
    pub(crate) fn set_apply(&mut self, state: &State, stall: Option<Stall>) {
        self.apply = self.replace(state, self.apply, stall);
    }

    /// Records whether a write of the log is held back now.
    pub(crate) fn set_log(&mut self, state: &State, is_held: bool) {
        self.log = self.replace(state, self.log, is_held.then_some(Stall::Clone));
    }

    /// Ends the `current` stall unless it continues as `next`, and returns what is current then.
    fn replace(
        &mut self,
        state: &State,
        current: Option<(Stall, Instant)>,
        next: Option<Stall>,
    ) -> Option<(Stall, Instant)> {
        if let Some((stall, since)) = current {
            if next == Some(stall) {
                return current;
            }
            self.ended_us[stall as usize] += micros(state.now - since);
            if is_long(state, since) {
                self.last_long = Some((stall, state.now));
            }
        }
        next.map(|stall| (stall, state.now))
    }

    /// Adds the stalls to the `waits` of the node's writes.
    pub(crate) fn report(&self, state: &State, waits: Waits) -> Waits {
        let mut stalled_us = self.ended_us;
        let recent = self.last_long.filter(|(_, ended)| state.now - *ended < Waits::RECENT);
        let mut stalled_for = recent.map(|(stall, _)| stall);
        // If both are stalled, the reason of the entry comes last and wins: it is more specific.
        for (stall, since) in self.log.into_iter().chain(self.apply) {
            stalled_us[stall as usize] += micros(state.now - since);
            if is_long(state, since) {
                stalled_for = Some(stall);
            }
        }
        Waits { stalled_us, stalled_for, ..waits }
    }
}

/// Whether a stall has lasted as long as a write may wait before it is refused.
fn is_long(state: &State, since: Instant) -> bool {
    state.now - since >= state.config.timing.request_timeout / 2
}
