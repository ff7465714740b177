//! The time axis of the charts and the timeline. Positions are percentages, so that nothing has to
//! be measured, and text keeps its size.

use crate::cluster::model::format::Clock;
use crate::cluster::model::window::Window;
use crate::render::vnode::{VNode, decimal};
use raft_kv_protocol::time::{Instant, micros};

/// The maximum number of labels, which must fit on a phone.
const TICKS_MAX: u64 = 5;

/// The distances between labels to choose from.
const STEPS_MS: [u64; 14] = [
    50, 100, 200, 500, 1_000, 2_000, 5_000, 15_000, 30_000, 60_000, 300_000, 900_000, 3_600_000,
    21_600_000,
];

/// A fraction as an SVG length.
pub(super) fn percent(fraction: f64) -> String {
    decimal(100.0 * fraction, 3) + "%"
}

/// A line across the whole height.
pub(super) fn vertical_line(class: &'static str, fraction: f64) -> VNode {
    let x = percent(fraction);
    VNode::of("line", class).set("x1", x.clone()).set("x2", x).set("y2", "100%")
}

/// Grid lines at round times, labelled below the parent `<svg>`.
pub(super) fn draw(window: Window, clock: Clock) -> VNode {
    let length_us = micros(window.length());
    // Labels with milliseconds are wider.
    let fits = |step: &u64| length_us <= step * if *step < 1_000_000 { 3 } else { TICKS_MAX };
    let step_us = STEPS_MS.iter().map(|ms| ms * 1_000).find(fits).unwrap_or(length_us / TICKS_MAX);
    let label = match step_us {
        ..1_000_000 => Clock::millisecond,
        1_000_000..60_000_000 => Clock::second,
        _ => Clock::minute,
    };
    let first_us = window.from.0 + step_us - clock.local_us(window.from) % step_us;
    let ticks = (0..TICKS_MAX).map(|index| Instant(first_us + index * step_us));
    let ticks = ticks.filter(|at| (0.04..0.94).contains(&window.fraction(*at)));
    VNode::of("g", "time-axis").children(ticks.flat_map(|at| {
        let fraction = window.fraction(at);
        let text = VNode::new("text").set("x", percent(fraction)).set("y", "100%").set("dy", "15");
        [vertical_line("grid-line", fraction), text.text(label(clock, at))]
    }))
}
