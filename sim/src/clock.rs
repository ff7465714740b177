//! Per-node clocks. Each clock drifts from true simulated time and restarts at an arbitrary origin.
//! A node sees only its own clock.

use crate::random::{Purpose, Random};
use raft_kv_protocol::time::Instant;

/// The rate of an accurate clock, in parts per million of true time.
pub(crate) const TRUE_RATE_PPM: u64 = 1_000_000;

/// Upper bound of a skewed clock's reading when its node starts: 1 hour.
const ORIGIN_MAX_US: u64 = 3_600_000_000;

/// Generates the clocks of a run.
#[derive(Clone, Debug)]
pub(crate) struct Clocks {
    /// Maximum deviation from the true rate.
    skew_ppm: u32,
    random: Random,
}

impl Clocks {
    pub(crate) fn new(skew_ppm: u32, seed: u64) -> Self {
        Self { skew_ppm, random: Random::new(seed, Purpose::Clocks) }
    }

    /// Returns a new clock. The slowest rate, the fastest rate and a random one are equally likely.
    pub(crate) fn clock(&mut self) -> Clock {
        let skew = u64::from(self.skew_ppm);
        let any = self.random.between(0, 2 * skew);
        Clock::new(TRUE_RATE_PPM - skew + self.random.pick(&[0, any, 2 * skew]))
    }

    /// Returns a clock's reading at node start. Without skew, clocks read true time.
    pub(crate) fn origin(&mut self, now: Instant) -> Instant {
        if self.skew_ppm == 0 { now } else { Instant(self.random.below(ORIGIN_MAX_US)) }
    }
}

/// A node's clock: a linear function of true time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Clock {
    started_at: Instant,
    /// The reading at `started_at`.
    origin: Instant,
    rate_ppm: u64,
}

impl Clock {
    pub(crate) fn new(rate_ppm: u64) -> Self {
        Self { started_at: Instant(0), origin: Instant(0), rate_ppm }
    }

    /// Returns this clock set to read `origin` at `now`, with the same rate.
    pub(crate) fn restarted(self, now: Instant, origin: Instant) -> Self {
        Self { started_at: now, origin, ..self }
    }

    /// Returns this clock with a different rate from `now` on. The reading does not jump.
    pub(crate) fn at_rate(self, now: Instant, rate_ppm: u64) -> Self {
        Self { started_at: now, origin: self.read(now), rate_ppm }
    }

    pub(crate) fn rate_ppm(self) -> u64 {
        self.rate_ppm
    }

    /// Converts true time to this clock's reading, rounding down.
    pub(crate) fn read(self, now: Instant) -> Instant {
        let elapsed = now.0.saturating_sub(self.started_at.0);
        if self.rate_ppm == TRUE_RATE_PPM {
            return Instant(self.origin.0.saturating_add(elapsed));
        }
        let (seconds, micros) = (elapsed / TRUE_RATE_PPM, elapsed % TRUE_RATE_PPM);
        let advance = seconds.saturating_mul(self.rate_ppm);
        let advance = advance.saturating_add(micros * self.rate_ppm / TRUE_RATE_PPM);
        Instant(self.origin.0.saturating_add(advance))
    }

    /// Returns the earliest true time at which this clock reads at least `time`.
    pub(crate) fn true_time(self, time: Instant) -> Instant {
        let Some(ahead) = time.0.checked_sub(self.origin.0) else { return self.started_at };
        if self.rate_ppm == TRUE_RATE_PPM {
            return Instant(self.started_at.0.saturating_add(ahead));
        }
        // One true second advances the clock by `rate_ppm` microseconds.
        let (seconds, micros) = (ahead / self.rate_ppm, ahead % self.rate_ppm);
        let elapsed = seconds.saturating_mul(TRUE_RATE_PPM);
        let elapsed = elapsed.saturating_add((micros * TRUE_RATE_PPM).div_ceil(self.rate_ppm));
        Instant(self.started_at.0.saturating_add(elapsed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn true_time_is_the_inverse_of_read() {
        for rate_ppm in [800_000, 999_999, TRUE_RATE_PPM, 1_000_001, 1_200_000] {
            let clock = Clock::new(rate_ppm).restarted(Instant(70), Instant(1_234));
            assert_eq!(clock.read(Instant(70)), Instant(1_234));
            for time in (1_234..3_000).map(Instant) {
                let true_time = clock.true_time(time);
                assert!(clock.read(true_time) >= time);
                assert!(true_time == Instant(70) || clock.read(Instant(true_time.0 - 1)) < time);
            }
        }
    }

    #[test]
    fn a_fast_clock_reaches_a_deadline_early_and_a_slow_one_late() {
        let true_time = |rate_ppm| Clock::new(rate_ppm).true_time(Instant(1_200_000)).0;
        assert_eq!((true_time(1_200_000), true_time(800_000)), (1_000_000, 1_500_000));
    }
}
