//! Reads all files that a restart needs now and then, so that corruption is found while there is
//! still a copy: of a value on other nodes, and of the journal in memory.
//!
//! A *pass* reads one step at a time, at a rate that leaves the disk to the clients. The pause
//! before the next pass grows with the data, up to a day.

use crate::state::State;
use raft_kv_protocol::time::Instant;
use raft_kv_store::files::{Scrub, ScrubPosition};
use std::time::Duration;

/// A step reads this many blocks' worth of bytes: 2 MiB by default.
const STEP_BLOCKS: u64 = 64;

/// The time between two steps.
const STEP_PAUSE: Duration = Duration::from_millis(250);

/// The pause between two passes is this many times as long as a pass, up to the maximum.
const PAUSE_FACTOR: u32 = 100;
const PAUSE_MAX: Duration = Duration::from_secs(24 * 60 * 60);

/// The progress of the scrubbing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Scrubber {
    /// Where the next step begins.
    cursor: ScrubPosition,
    /// The steps of this pass so far.
    steps: u32,
    /// When the next step is due. `None` before the first pass has been planned.
    due_at: Option<Instant>,
    is_running: bool,
}

impl Scrubber {
    /// The next step, if it is due. Heartbeats wake a node often enough for this.
    pub(crate) fn poll(&mut self, state: &State) -> Option<Scrub> {
        if self.is_running || self.due_at.is_some_and(|at| state.now < at) {
            return None;
        }
        let bytes = STEP_BLOCKS * state.config.limits.values.block_bytes.max(1) as u64;
        let Some(step) = self.due_at.and_then(|_| state.store.scrub_from(self.cursor, bytes))
        else {
            let least = state.config.limits.scrub_pause_min;
            let pause = (STEP_PAUSE * PAUSE_FACTOR).saturating_mul(self.steps).min(PAUSE_MAX);
            *self = Self { due_at: Some(state.now + pause.max(least)), ..Self::default() };
            return None;
        };
        self.is_running = true;
        self.steps = self.steps.saturating_add(1);
        Some(step)
    }

    pub(crate) fn on_done(&mut self, state: &State, next: ScrubPosition) {
        self.cursor = next;
        self.due_at = Some(state.now + STEP_PAUSE);
        self.is_running = false;
    }
}
