//! Converts wall-clock time into simulated time. The caller supplies the clock.

use crate::simulation::event::PauseWhen;
use crate::simulation::run::Run;
use raft_kv_protocol::time::{Instant, micros};
use raft_kv_sim::Node;
use std::fmt;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The most wall-clock time that one frame makes up for, so that a run does not jump ahead after
/// the browser has suspended the page.
const CATCH_UP_MS: f64 = 250.0;

/// How long one frame may simulate: half of a frame at 60 Hz.
const FRAME_BUDGET_MS: f64 = 8.0;

/// The number of steps between two checks of the frame budget.
const BATCH_STEPS: u64 = 100;

/// How much faster time passes while the cluster only waits for an election timeout.
const HURRY_FACTOR: f64 = 4.0;

/// How long a message must be on screen for the eye to follow it.
const VISIBLE_FLIGHT_US: f64 = 750_000.0;

/// A playback speed on a logarithmic scale, with 10 notches per factor of 10. Displayed as `1/20×`
/// or `4×`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Speed(i32);

impl Speed {
    /// The slider's range: from 1/1000 to 100 times real time, and then [`Speed::MAX`].
    pub const NOTCHES: RangeInclusive<i32> = -30..=21;

    /// One simulated second per second.
    pub const REAL_TIME: Self = Self(0);

    /// As fast as the browser can simulate.
    pub const MAX: Self = Self(*Self::NOTCHES.end());

    /// The speed at a slider position, which is clamped to [`Speed::NOTCHES`].
    pub fn from_notch(notch: i32) -> Self {
        Self(notch.clamp(*Self::NOTCHES.start(), *Self::NOTCHES.end()))
    }

    /// The speed closest to `factor` simulated seconds per second.
    pub fn nearest(factor: f64) -> Self {
        Self::from_notch((10.0 * factor.log10()).round() as i32)
    }

    /// The speed at which the messages of `run` are easy to follow.
    pub fn for_run(run: &Run) -> Self {
        Self::nearest(typical_latency_us(run) as f64 / VISIBLE_FLIGHT_US)
    }

    /// The slider position.
    pub fn notch(self) -> i32 {
        self.0
    }

    /// Simulated seconds per second.
    pub fn factor(self) -> f64 {
        // Close to 10^(n/10), but rounded so that they and their reciprocals read well.
        const MANTISSAS: [f64; 10] = [1.0, 1.25, 1.6, 2.0, 2.5, 10.0 / 3.0, 4.0, 5.0, 6.25, 8.0];
        if self == Self::MAX {
            return 1e6;
        }
        MANTISSAS[self.0.rem_euclid(10) as usize] * 10_f64.powi(self.0.div_euclid(10))
    }

    /// One notch faster, if possible.
    pub fn faster(self) -> Self {
        Self::from_notch(self.0 + 1)
    }

    /// One notch slower, if possible.
    pub fn slower(self) -> Self {
        Self::from_notch(self.0 - 1)
    }
}

impl fmt::Display for Speed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let round = |x: f64| if x < 10.0 { (x * 10.0).round() / 10.0 } else { x.round() };
        if *self == Self::MAX {
            f.write_str("full speed")
        } else if *self < Self::REAL_TIME {
            write!(f, "1/{}×", round(1.0 / self.factor()))
        } else {
            write!(f, "{}×", round(self.factor()))
        }
    }
}

/// The mean latency of the run's network without faults, in simulated microseconds.
pub fn typical_latency_us(run: &Run) -> u64 {
    let network = &run.sim().options().network;
    micros((network.delay_min + network.delay_max) / 2)
}

/// Whether simulated time is passing, and how fast.
///
/// Call one of [`frame`](Self::frame), [`due`](Self::due) and [`elapsed`](Self::elapsed) once per
/// animation frame, with the frame's timestamp in milliseconds.
#[derive(Clone, Debug)]
pub struct Playback {
    /// The selected speed.
    pub speed: Speed,
    is_playing: bool,
    /// The timestamp of the previous frame since playback started.
    last_frame_ms: Option<f64>,
    /// The fraction of a simulated microsecond that the previous frame left over.
    remainder_us: f64,
}

impl Playback {
    /// Creates a paused playback.
    pub fn new(speed: Speed) -> Self {
        Self { speed, is_playing: false, last_frame_ms: None, remainder_us: 0.0 }
    }

    /// Whether simulated time is passing.
    pub fn is_playing(&self) -> bool {
        self.is_playing
    }

    /// Plays or pauses. Time spent paused is not made up for.
    pub fn set_playing(&mut self, is_playing: bool) {
        if is_playing != self.is_playing {
            *self = Self { is_playing, ..Self::new(self.speed) };
        }
    }

    /// Whether `run` plays faster than the selected speed. Without a leader or a message in flight
    /// there is nothing to miss, so slow motion speeds up, at most to real time.
    pub fn is_hurrying(&self, run: &Run) -> bool {
        self.is_playing
            && self.speed < Speed::REAL_TIME
            && run.sim().flights().next().is_none()
            && !run.sim().nodes().any(Node::is_leader)
    }

    /// The simulated time since the previous frame, at the selected speed. Zero while paused.
    pub fn elapsed(&mut self, now_ms: f64) -> Duration {
        self.tick(now_ms, self.speed.factor())
    }

    /// The simulated time that `run` should reach in this frame.
    pub fn due(&mut self, run: &Run, now_ms: f64) -> Instant {
        let factor = self.speed.factor();
        let factor = if self.is_hurrying(run) { (factor * HURRY_FACTOR).min(1.0) } else { factor };
        run.sim().now() + self.tick(now_ms, factor)
    }

    /// Advances `run` to the time that is [due](Self::due), or as far as it gets in 8 ms by
    /// `clock_ms`. Pauses and returns true if `pause` was met or the run is over.
    pub fn frame(
        &mut self,
        run: &mut Run,
        now_ms: f64,
        pause: Option<PauseWhen>,
        clock_ms: &dyn Fn() -> f64,
    ) -> bool {
        let (until, deadline_ms) = (self.due(run, now_ms), clock_ms() + FRAME_BUDGET_MS);
        while run.sim().now() < until && clock_ms() < deadline_ms {
            if run.advance(until, BATCH_STEPS, pause) {
                self.set_playing(false);
                return true;
            }
        }
        false
    }

    fn tick(&mut self, now_ms: f64, factor: f64) -> Duration {
        if !self.is_playing {
            return Duration::ZERO;
        }
        let elapsed_ms = self.last_frame_ms.replace(now_ms).map_or(0.0, |last| now_ms - last);
        let due_us = self.remainder_us + elapsed_ms.clamp(0.0, CATCH_UP_MS) * 1_000.0 * factor;
        self.remainder_us = due_us.fract();
        Duration::from_micros(due_us as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::recipe::Recipe;
    use std::cell::Cell;

    /// A playback whose first frame was at time 0.
    fn playing(speed: Speed) -> Playback {
        let mut playback = Playback::new(speed);
        playback.set_playing(true);
        playback.elapsed(0.0);
        playback
    }

    #[test]
    fn every_notch_is_nearest_to_its_own_factor() {
        for speed in Speed::NOTCHES.map(Speed::from_notch) {
            assert_eq!(Speed::nearest(speed.factor()), speed);
        }
        assert_eq!(Speed::MAX.faster(), Speed::MAX);
        assert_eq!(Speed::nearest(0.0).slower().notch(), -30);
    }

    #[test]
    fn speeds_display_as_fractions_and_multiples() {
        let labels = [-30, -13, -5, 0, 5, 20, 21].map(|notch| Speed::from_notch(notch).to_string());
        assert_eq!(labels, ["1/1000×", "1/20×", "1/3×", "1×", "3.3×", "100×", "full speed"]);
    }

    #[test]
    fn pauses_and_long_gaps_are_not_made_up_for() {
        let mut playback = playing(Speed::REAL_TIME);
        assert_eq!(playback.elapsed(60_000.0), Duration::from_millis(250));
        playback.set_playing(false);
        assert_eq!(playback.elapsed(60_100.0), Duration::ZERO);
        playback.set_playing(true);
        assert_eq!(playback.elapsed(60_200.0), Duration::ZERO);
        assert_eq!(playback.elapsed(60_216.0), Duration::from_millis(16));
    }

    #[test]
    fn fractions_of_a_microsecond_carry_over() {
        let mut playback = playing(Speed::nearest(0.001));
        assert_eq!([0.75, 1.5, 2.25].map(|ms| playback.elapsed(ms).as_micros()), [0, 1, 1]);
    }

    #[test]
    fn idle_leaderless_time_is_hurried_up_to_real_time() {
        let due_ms = |run: &Run, factor| {
            (playing(Speed::nearest(factor)).due(run, 100.0) - run.sim().now()).as_millis()
        };
        let mut run = Run::new(Recipe::default());
        assert_eq!([0.1, 0.5, 2.0].map(|factor| due_ms(&run, factor)), [40, 100, 200]);
        run.seek_time(Instant(10_000_000));
        assert_eq!(due_ms(&run, 0.1), 10);
    }

    #[test]
    fn frame_pauses_when_the_condition_is_met() {
        let (mut run, mut playback) = (Run::new(Recipe::default()), playing(Speed::MAX));
        assert!(playback.frame(&mut run, 1.0, Some(PauseWhen::Elected), &|| 0.0));
        assert!(!playback.is_playing() && run.sim().nodes().any(Node::is_leader));
    }

    #[test]
    fn frame_stops_when_its_budget_is_spent() {
        let (mut run, mut playback) = (Run::new(Recipe::default()), playing(Speed::MAX));
        let clock = Cell::new(0.0);
        assert!(!playback.frame(&mut run, 16.0, None, &|| clock.replace(clock.get() + 3.0)));
        assert_eq!((run.steps(), playback.is_playing()), (2 * BATCH_STEPS, true));
    }
}
