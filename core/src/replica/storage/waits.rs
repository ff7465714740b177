//! Decides who has to wait for the disk, and counts for how long.
//!
//! Three things can wait, and each wait has a name that metrics and `raft-cli doctor` show:
//!
//! - A leader holds back a put before it enters the log: [`put_delay`]. The replica's write queue
//!   counts that as [`Wait::Checkpoint`](crate::request::Wait::Checkpoint).
//! - A node does not apply its next entry: [`stall_of_apply`], and [`Stall::Defragmentation`].
//! - The log waits for the holder of a clone: [`Stall::Clone`], decided in `pacing`.

use crate::replica::state::State;
use crate::replica::storage::checkpoints::Checkpoints;
use crate::replica::storage::repairs::Repairs;
use crate::replica::storage::undo::Undo;
use crate::request::{Stall, Waits};
use crate::time::{Instant, micros};
use std::time::Duration;

/// For how long a leader should hold back each put, so that no entry has to wait to be applied.
///
/// Only a checkpoint frees the dirty values, and that of a million keys takes seconds. Puts are
/// therefore only slowed at first, which makes the remaining memory last, and lets none of them
/// time out.
pub(super) fn put_delay(state: &State, checkpoints: &Checkpoints) -> Duration {
    let eighth = state.config.limits.values.dirty_bytes_max / 8;
    if awaits_checkpoint(state, checkpoints, 7 * eighth) {
        Duration::MAX
    } else if awaits_checkpoint(state, checkpoints, 6 * eighth) {
        state.config.timing.election_timeout_max
    } else {
        Duration::ZERO
    }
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
    if awaits_checkpoint(state, checkpoints, state.config.limits.values.dirty_bytes_max) {
        return Some(Stall::Checkpoint);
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

/// Whether more than `bytes_max` of values are dirty, and a checkpoint is about to free some.
///
/// One that has failed holds up nothing, even while it is retried, because only deletes can make
/// room for it. The log is on the same full disk, so the dirty values cannot grow much further
/// then.
fn awaits_checkpoint(state: &State, checkpoints: &Checkpoints, bytes_max: u64) -> bool {
    let is_promising = checkpoints.is_in_progress() && !checkpoints.is_retrying();
    is_promising && state.store.values().dirty_bytes() > bytes_max
}

/// For how long a node has stalled.
#[derive(Clone, Debug, Default)]
pub(in crate::replica) struct Stalls {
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
    pub(in crate::replica) fn set_apply(&mut self, state: &State, stall: Option<Stall>) {
        self.apply = self.replace(state, self.apply, stall);
    }

    /// Records whether a write of the log is held back now.
    pub(in crate::replica) fn set_log(&mut self, state: &State, is_held: bool) {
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
    pub(in crate::replica) fn report(&self, state: &State, waits: Waits) -> Waits {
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
