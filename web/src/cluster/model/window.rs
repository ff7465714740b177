//! The span of time that a chart or the timeline shows.

use raft_kv_protocol::time::{Instant, micros};
use std::time::Duration;

/// A span of time, including both ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Window {
    /// The start.
    pub from: Instant,
    /// The end.
    pub until: Instant,
}

impl Window {
    /// The `length` of time up to `until`.
    pub fn ending_at(until: Instant, length: Duration) -> Self {
        Self { from: until - length, until }
    }

    /// The window's length.
    pub fn length(self) -> Duration {
        self.until - self.from
    }

    /// Whether `at` is inside.
    pub fn contains(self, at: Instant) -> bool {
        (self.from..=self.until).contains(&at)
    }

    /// The position of `at`, clamped to the range from 0 to 1.
    pub fn fraction(self, at: Instant) -> f64 {
        (micros(at - self.from) as f64 / micros(self.length()).max(1) as f64).min(1.0)
    }

    /// The inverse of [`Self::fraction`].
    pub fn time_at(self, fraction: f64) -> Instant {
        let offset_us = micros(self.length()) as f64 * fraction.clamp(0.0, 1.0);
        self.from + Duration::from_micros(offset_us as u64)
    }
}
