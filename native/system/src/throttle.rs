//! A rate limit for diagnostics that a client can provoke at will.

use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The least time between two lines of one kind.
const INTERVAL: Duration = Duration::from_secs(10);

/// Limits one kind of log line to one every 10 seconds.
#[derive(Debug, Default)]
pub struct Throttle(Mutex<Option<Instant>>);

impl Throttle {
    /// Creates a throttle that allows the first line at once.
    pub const fn new() -> Self {
        Self(Mutex::new(None))
    }

    /// Whether the line may be logged now. If so, it counts as logged.
    pub fn allows(&self) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_due = last.is_none_or(|last| last.elapsed() >= INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
