//! Time as data: the core is told what time it is, and never asks.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// A moment of one node's monotonic clock: microseconds since an origin of the driver's choice. Moments
/// of different nodes, or of one node before and after a restart, cannot be compared.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Instant(pub u64);

impl Instant {
    /// Never.
    pub const MAX: Self = Self(u64::MAX);
}

/// A stretch of time in whole microseconds. Saturates.
pub fn micros(duration: Duration) -> u64 {
    // Compared first: WebAssembly has no cheap way to see whether a product overflows.
    if duration.as_secs() < u64::MAX / 1_000_000 {
        duration.as_secs() * 1_000_000 + u64::from(duration.subsec_micros())
    } else {
        u64::MAX
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(micros(duration)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    /// A moment before, or the first there is.
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(micros(duration)))
    }
}

impl Sub for Instant {
    type Output = Duration;

    /// The time from `earlier` to `self`, or zero if `earlier` is the later one.
    fn sub(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}

impl fmt::Display for Instant {
    /// Seconds and microseconds: `1.250000`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{:06}", self.0 / 1_000_000, self.0 % 1_000_000)
    }
}

/// The cluster's own clock in microseconds, stamped on every entry by the leader that created it. It
/// never goes back: a new leader goes on from the newest stamp in its log. What is to expire must do so at the same entry on
/// every node, and so by this clock and by no node's own (thesis §6.3). Nothing does yet.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct ClusterTime(pub u64);
