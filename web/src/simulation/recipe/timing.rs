//! The timeouts and the latency of a playground, which the user can change.

use raft_kv_sim::Options;
use std::ops::RangeInclusive;
use std::time::Duration;

/// A playground's timing, in milliseconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// The minimum election timeout.
    pub timeout_min: u64,
    /// The maximum election timeout. If it equals the minimum, timeouts are not randomized.
    pub timeout_max: u64,
    /// The interval between heartbeats.
    pub heartbeat: u64,
    /// The mean one-way delay of a message. Each delay differs from it by up to a third.
    pub latency: u64,
}

impl Timing {
    /// The timing of [`Options::playground`].
    pub const DEFAULT: Self =
        Self { timeout_min: 2_000, timeout_max: 4_000, heartbeat: 500, latency: 180 };

    /// The limits of [`Timing::is_valid`], for the user.
    pub const LIMITS: &str = "Election timeouts range from 50 to 60,000 ms, the shorter one first. \
        Heartbeats range from 20 to 60,000 ms, and latency from 1 to 1,000 ms.";

    /// Whether the values are within limits that bound the number of messages in flight.
    pub fn is_valid(self) -> bool {
        const MAX: u64 = 60_000;
        let limits: [(RangeInclusive<u64>, u64); 4] = [
            (50..=self.timeout_max, self.timeout_min),
            (50..=MAX, self.timeout_max),
            (20..=MAX, self.heartbeat),
            (1..=1_000, self.latency),
        ];
        limits.iter().all(|(range, value)| range.contains(value))
    }

    /// Parses a timing as a link has it.
    pub fn parse(text: &str) -> Option<Self> {
        let mut parts = text.splitn(4, '-').map(str::parse);
        let mut next = || parts.next()?.ok();
        let (timeout_min, timeout_max, heartbeat, latency) = (next()?, next()?, next()?, next()?);
        Some(Self { timeout_min, timeout_max, heartbeat, latency }).filter(|it| it.is_valid())
    }

    /// The four values in their order, as in `2000-4000-500-180`.
    pub(super) fn to_link(self) -> String {
        format!("{}-{}-{}-{}", self.timeout_min, self.timeout_max, self.heartbeat, self.latency)
    }

    /// Sets the timing in `options`. An fsync takes a third of the latency on average, so that
    /// the disks do not dominate a fast network.
    pub(super) fn apply(self, options: &mut Options) {
        let [timeout_min, timeout_max, heartbeat, latency] =
            [self.timeout_min, self.timeout_max, self.heartbeat, self.latency]
                .map(Duration::from_millis);
        let Options { timing, network, disk, .. } = options;
        (timing.election_timeout_min, timing.election_timeout_max) = (timeout_min, timeout_max);
        (timing.heartbeat_interval, timing.request_timeout) = (heartbeat, timeout_max * 5 / 2);
        (network.delay_min, network.delay_max) = (latency * 2 / 3, latency * 4 / 3);
        (disk.sync_min, disk.sync_max) = (latency * 2 / 9, latency * 4 / 9);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_is_the_timing_of_the_playground() {
        let mut options = Options::playground(1, 3);
        Timing::DEFAULT.apply(&mut options);
        assert_eq!(options, Options::playground(1, 3));
    }
}
