//! Time values. The core never reads a clock; the driver passes the current time in.

pub use raft_kv_consensus::internal::micros;
pub use raft_kv_consensus::{ClusterTime, Instant};

use serde::{Deserialize, Serialize};
use std::ops::Sub;
use std::time::Duration;

/// Clocks that differ by at most this much agree, and a smaller step of a clock is not a jump.
pub const CLOCK_TOLERANCE: Duration = Duration::from_secs(5);

/// A wall-clock time, in microseconds since 1970 (UTC). The core records it, but never acts on it:
/// wall clocks can jump, and they differ between machines.
///
/// The time of a revision is in whole milliseconds. One or two further microseconds mark a time
/// that [follows a jump](UnixTime::follows_jump) or that is [unknown](UnixTime::is_unknown). The
/// times of revisions therefore still ascend, and every file and message keeps the mark.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(transparent)]
pub struct UnixTime(pub u64);

const MILLISECOND: u64 = 1_000;
const JUMP_MARK: u64 = 1;
const UNKNOWN_MARK: u64 = 2;

impl UnixTime {
    /// The time in the command of a leader that does not know what time it is.
    pub const UNKNOWN: Self = Self(UNKNOWN_MARK);

    /// Whether this is only a lower bound on the time of a revision.
    pub fn is_unknown(self) -> bool {
        self.0 % MILLISECOND == UNKNOWN_MARK
    }

    /// Whether the clocks have jumped between the previous revision and the one with this time.
    pub fn follows_jump(self) -> bool {
        self.0 % MILLISECOND == JUMP_MARK
    }

    /// This time of a revision, unless it is 0 or unknown.
    pub fn known(self) -> Option<Self> {
        (self.0 > 0 && !self.is_unknown()).then_some(self)
    }

    /// This time in whole milliseconds, and marked if it `follows_jump`. Times are shown in
    /// milliseconds, and a shown time must select its own revision.
    pub fn for_revision(self, follows_jump: bool) -> Self {
        Self(self.0 - self.0 % MILLISECOND + if follows_jump { JUMP_MARK } else { 0 })
    }

    /// The first unknown time that is not before this one.
    pub fn to_unknown(self) -> Self {
        let whole = self.0.saturating_sub(UNKNOWN_MARK).checked_next_multiple_of(MILLISECOND);
        whole.map_or(self, |whole| Self(whole + UNKNOWN_MARK))
    }
}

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
