//! The result of a read that is repeated when it is out of date, at a bounded rate.

use super::client::{self, TICKS_PER_SECOND, Task};
use raft_kv_protocol::error::Error;

/// A slow load is followed by a pause this many times as long, to limit the load on the node.
const PAUSE_FACTOR: u32 = 4;
const PAUSE_TICKS_MAX: u32 = 10 * TICKS_PER_SECOND;

pub(super) struct Query<T> {
    /// The latest result. It stays while the next one loads.
    result: Option<Result<T, Error>>,
    task: Option<Task<T>>,
    is_stale: bool,
    is_restarted: bool,
    /// The ticks until the next load may start.
    pause_ticks: u32,
}

impl<T> Default for Query<T> {
    fn default() -> Self {
        Self { result: None, task: None, is_stale: true, is_restarted: false, pause_ticks: 0 }
    }
}

impl<T> Query<T> {
    pub(super) fn value(&self) -> Option<&T> {
        self.result.as_ref()?.as_ref().ok()
    }

    pub(super) fn error(&self) -> Option<&Error> {
        self.result.as_ref()?.as_ref().err()
    }

    /// Loads again once the pause is over.
    pub(super) fn invalidate(&mut self) {
        self.is_stale = true;
    }

    /// Abandons the load in progress, and loads again without a pause.
    pub(super) fn restart(&mut self) {
        *self = Self { result: self.result.take(), is_restarted: true, ..Self::default() };
    }

    /// Delays the next load by at least this long, after one that was expensive.
    pub(super) fn pause(&mut self, seconds: u64) {
        let ticks = seconds.saturating_mul(TICKS_PER_SECOND.into());
        self.pause_ticks = self.pause_ticks.max(ticks.try_into().unwrap_or(u32::MAX));
    }

    /// Whether the result predates the last restart.
    pub(super) fn is_restarted(&self) -> bool {
        self.is_restarted
    }

    pub(super) fn tick(&mut self) {
        self.pause_ticks = if self.task.is_some() {
            PAUSE_TICKS_MAX.min(self.pause_ticks + PAUSE_FACTOR)
        } else {
            self.pause_ticks.saturating_sub(1)
        };
    }

    /// Starts `load` if it is due, and advances it. Returns whether there is a new result.
    pub(super) fn poll(&mut self, load: impl FnOnce() -> Task<T>) -> bool {
        if self.is_stale && self.task.is_none() && self.pause_ticks == 0 {
            (self.task, self.is_stale) = (Some(load()), false);
        }
        let Some(result) = client::poll(&mut self.task) else { return false };
        self.pause_ticks = self.pause_ticks.max(TICKS_PER_SECOND);
        self.is_stale |= result.is_err();
        (self.result, self.is_restarted) = (Some(result), false);
        true
    }
}
