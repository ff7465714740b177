//! An SVG plot of a steady run, with one panel for each quantity.

use super::samples::{LATENCY, QUANTITIES, Quantity, Sample};
use crate::chart::{ETCD_COLOUR, OURS_COLOUR, WIDTH, document, text};
use std::fmt::Write as _;

/// The size of a panel with its title and axes, and of the area inside its axes.
const PANEL_HEIGHT: f64 = 250.0;
const AREA_WIDTH: f64 = 350.0;
const AREA_HEIGHT: f64 = 170.0;

const COLOURS: [&str; 3] = [OURS_COLOUR, ETCD_COLOUR, "#3a7d44"];
const SMALL: &str = "font-size='11' fill='#555'";

/// Draws the `samples` of a run of `minutes`, above the lines of `caption`.
pub(super) fn draw(samples: &[Sample], minutes: u32, caption: [&str; 2]) -> String {
    let mut body = String::new();
    for quantity in 0..QUANTITIES.len() {
        let (column, row) = ((quantity % 2) as f64, (quantity / 2) as f64);
        let (x, y) = (64.0 + column * WIDTH / 2.0, 42.0 + row * PANEL_HEIGHT);
        let panel = panel(samples, quantity, f64::from(minutes));
        let _ = writeln!(body, "<g transform='translate({x} {y})'>\n{panel}</g>");
    }
    for (offset, line) in [24.0, 40.0].into_iter().zip(caption) {
        body += &text(16.0, 2.0 * PANEL_HEIGHT + offset, "start", SMALL, line);
    }
    document("raft-kv under a steady load", 2.0 * PANEL_HEIGHT + 54.0, &body)
}

/// Draws one quantity, with the origin at the top left of its area. Latency has a logarithmic axis,
/// so that a spike does not flatten the rest. The other axes start at 0.
fn panel(samples: &[Sample], quantity: usize, minutes: f64) -> String {
    let Quantity { name, unit, series } = QUANTITIES[quantity];
    let values = samples.iter().flat_map(|sample| &sample.values[quantity]).copied();
    let (min, max) = (values.clone().fold(1.0, f64::min), values.fold(10.0, f64::max));
    let (ticks, scale): (Vec<f64>, fn(f64) -> f64) = if quantity == LATENCY {
        let powers = min.log10().floor() as i32..=max.log10().ceil() as i32;
        (powers.map(|power| 10_f64.powi(power)).collect(), f64::log10)
    } else {
        (round_ticks(max), |value| value)
    };
    let (bottom, top) = (scale(ticks[0]), scale(ticks[ticks.len() - 1]));
    let y = |value| AREA_HEIGHT * (top - scale(value)) / (top - bottom);
    let x = |minute: f64| AREA_WIDTH * minute / minutes;

    let title = format!("{name} ({unit})");
    let mut svg = text(-48.0, -16.0, "start", "font-weight='bold' fill='#222'", &title);
    for tick in &ticks {
        let _ = writeln!(svg, "<path d='M0 {:.1}H{AREA_WIDTH}' stroke='#ddd8cc'/>", y(*tick));
        svg += &text(-8.0, y(*tick).round() + 4.0, "end", SMALL, &tick.to_string());
    }
    let _ = writeln!(svg, "<path d='M0 0V{AREA_HEIGHT}H{AREA_WIDTH}' stroke='#555' fill='none'/>");
    for tick in round_ticks(minutes).into_iter().filter(|tick| *tick <= minutes) {
        let _ = writeln!(svg, "<path d='M{:.1} {AREA_HEIGHT}v4' stroke='#555'/>", x(tick));
        svg += &text(x(tick), AREA_HEIGHT + 17.0, "middle", SMALL, &tick.to_string());
    }
    svg += &text(AREA_WIDTH / 2.0, AREA_HEIGHT + 32.0, "middle", SMALL, "minutes");
    for (index, (label, colour)) in series.iter().zip(COLOURS).enumerate() {
        let right = AREA_WIDTH - 56.0 * (series.len() - 1 - index) as f64;
        svg += &text(right, -16.0, "end", &format!("fill='{colour}'"), label);
        let point = |it: &Sample| {
            format!("{:.1},{:.1}", x(it.seconds / 60.0), y(it.values[quantity][index]))
        };
        let points = samples.iter().map(point).collect::<Vec<_>>().join(" ");
        let style = format!("stroke='{colour}' stroke-linejoin='round' fill='none'");
        let _ = writeln!(svg, "<polyline points='{points}' {style}/>");
    }
    svg
}

/// Up to seven round numbers at equal steps, from 0 to at least `max`.
fn round_ticks(max: f64) -> Vec<f64> {
    let power = 10_f64.powf((max / 6.0).log10().floor());
    let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power);
    let step = steps.find(|step| step * 6.0 >= max).unwrap_or(10.0 * power);
    // Rounding removes the error of steps such as 0.2.
    let tick = |count| (f64::from(count) * step * 10.0).round() / 10.0;
    (0..=(max / step).ceil() as u32).map(tick).collect()
}
