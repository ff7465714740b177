//! The source of the core's [`Instant`]s: a monotonic clock that keeps running while the machine is
//! suspended. A lease must expire even if its holder sleeps through it.

use raft_kv_protocol::time::{Instant, UnixTime, micros};
use rustix::time::{ClockId, clock_gettime};
use std::time::{Duration, UNIX_EPOCH};

/// On Linux, `CLOCK_MONOTONIC` stops during suspend, but `CLOCK_BOOTTIME` does not.
#[cfg(target_os = "linux")]
const CLOCK: ClockId = ClockId::Boottime;

/// Elsewhere, as on macOS, the monotonic clock includes suspend.
#[cfg(not(target_os = "linux"))]
const CLOCK: ClockId = ClockId::Monotonic;

/// The longest sleep. Timers cannot represent [`Instant::MAX`], and a spurious wakeup is harmless.
const SLEEP_MAX: Duration = Duration::from_secs(3_600);

/// The clock's initial reading. It is above zero so that earlier instants can be represented.
const START: Duration = Duration::from_secs(1);

/// A clock with microsecond resolution, created once per process.
#[derive(Clone, Copy, Debug)]
pub struct Clock {
    started_at: Duration,
}

impl Clock {
    /// Creates a clock that reads 1 s now.
    pub fn start() -> Self {
        Self { started_at: since_boot() }
    }

    /// The current time.
    pub fn now(&self) -> Instant {
        Instant::default() + START + since_boot().saturating_sub(self.started_at)
    }

    /// Converts `deadline` to an instant for a tokio timer.
    pub fn timer(&self, deadline: Instant) -> tokio::time::Instant {
        let sleep = (deadline - self.now()).min(SLEEP_MAX);
        tokio::time::Instant::now() + sleep
    }
}

/// The wall clock. It can jump, so Raft, leases and timeouts must not use it.
pub fn wall_time() -> UnixTime {
    UnixTime(UNIX_EPOCH.elapsed().map_or(0, micros))
}

/// Formats a time as in RFC 3339, in UTC and with milliseconds, which is how precise the times of
/// revisions are.
pub fn format_time(time: UnixTime) -> String {
    /// The last microsecond of the year 9999.
    const LATEST: u64 = 253_402_300_799_999_999;
    let time = time::OffsetDateTime::UNIX_EPOCH + Duration::from_micros(time.0.min(LATEST));
    let (hour, minute, second, millisecond) = time.to_hms_milli();
    format!("{}T{hour:02}:{minute:02}:{second:02}.{millisecond:03}Z", time.date())
}

/// The CPU time that this process has used.
pub fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// The reading of that monotonic clock, which all processes of the machine share.
pub fn since_boot() -> Duration {
    clock_gettime(CLOCK).try_into().expect("the time since boot is never negative")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_have_milliseconds_and_four_digits_for_the_year() {
        assert_eq!(format_time(UnixTime(1_803_909_900_250_999)), "2027-03-01T14:05:00.250Z");
        assert!(format_time(UnixTime(u64::MAX)).starts_with("9999"));
    }

    #[test]
    fn clock_advances_monotonically() {
        let clock = Clock::start();
        let mut before = clock.now();
        let start = std::time::Instant::now();
        while start.elapsed() < Duration::from_millis(20) {
            let now = clock.now();
            assert!(now >= before);
            before = now;
        }
        assert!(before - Instant::default() >= Duration::from_millis(19));
    }
}
