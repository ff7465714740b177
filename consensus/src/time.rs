//! Time values. Raft never reads a clock; the caller passes the current time in.

use serde::{Deserialize, Serialize};
use std::fmt;
use std::ops::{Add, Sub};
use std::time::Duration;

/// A reading of one node's monotonic clock, in microseconds since an origin that the caller
/// chooses. Instants are not comparable across nodes or across restarts.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct Instant(pub u64);

impl Instant {
    /// The latest instant, used as "no deadline".
    pub const MAX: Self = Self(u64::MAX);
}

/// Converts a duration to whole microseconds, saturating at `u64::MAX`.
#[inline]
pub fn micros(duration: Duration) -> u64 {
    // Avoids `as_micros` and checked multiplication, which are slow in WebAssembly.
    if duration.as_secs() < u64::MAX / 1_000_000 {
        duration.as_secs() * 1_000_000 + u64::from(duration.subsec_micros())
    } else {
        u64::MAX
    }
}

impl Add<Duration> for Instant {
    type Output = Self;

    #[inline]
    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(micros(duration)))
    }
}

impl Sub<Duration> for Instant {
    type Output = Self;

    /// Saturates at the origin.
    #[inline]
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(micros(duration)))
    }
}

impl Sub for Instant {
    type Output = Duration;

    /// The time from `earlier` to `self`, saturating at zero.
    #[inline]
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

/// Replicated time in microseconds, which the leader stamps on every entry it creates.
///
/// It is monotonic: a new leader continues from the latest timestamp in its log. Anything that
/// expires must use this clock, so that it expires at the same entry on every node (thesis §6.3).
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct ClusterTime(pub u64);
