//! Time values. The core never reads a clock; the driver passes the current time in.

pub use crate::raft::internal::micros;
pub use crate::raft::{ClusterTime, Instant};

use serde::{Deserialize, Serialize};
use std::ops::Sub;
use std::time::Duration;

/// A reading of one machine's wall clock, in microseconds since 1970 (UTC). The core records it,
/// but never acts on it: wall clocks can jump, and they differ between machines.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct UnixTime(pub u64);

impl Sub<Duration> for UnixTime {
    type Output = Self;

    /// Saturates at 1970.
    fn sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(micros(duration)))
    }
}

impl Sub for UnixTime {
    type Output = Duration;

    /// The time from `earlier` to `self`, saturating at zero.
    fn sub(self, earlier: Self) -> Duration {
        Duration::from_micros(self.0.saturating_sub(earlier.0))
    }
}
