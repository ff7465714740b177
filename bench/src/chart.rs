//! An SVG line chart of write throughput by number of clients.

use std::fmt::Write as _;

const WIDTH: f64 = 720.0;
const HEIGHT: f64 = 400.0;
/// Margins for the labels: left, right, top, bottom.
const MARGINS: [f64; 4] = [80.0, 110.0, 50.0, 60.0];

/// One system's line in the chart.
pub(crate) struct Series {
    /// The line's label.
    pub(crate) name: &'static str,
    /// A CSS colour.
    pub(crate) colour: &'static str,
    /// Pairs of client count and writes per second, sorted by client count.
    pub(crate) points: Vec<(usize, f64)>,
}

/// Draws the chart. The x axis is logarithmic; the y axis is linear and starts at zero.
pub(crate) fn draw(series: &[Series]) -> String {
    let points = || series.iter().flat_map(|curve| &curve.points);
    let max_clients = points().map(|(clients, _)| *clients).max().unwrap_or(1).max(2) as f64;
    let step = grid_step(points().map(|(_, rate)| *rate).fold(1.0, f64::max));
    let steps = (points().map(|(_, rate)| *rate).fold(0.0, f64::max) / step).ceil().max(1.0);
    let [left, right, top, bottom] = MARGINS;
    let (width, height) = (WIDTH - left - right, HEIGHT - top - bottom);
    let x = |clients: usize| left + (clients as f64).ln() / max_clients.ln() * width;
    let y = |rate: f64| top + height - rate / (step * steps) * height;
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <title>Writes per second by number of clients</title>\n\
         <rect width=\"100%\" height=\"100%\" fill=\"#fffefa\"/>\n\
         <text x=\"{left}\" y=\"28\" font-size=\"16\" font-weight=\"bold\">\
         Writes per second (raft-kv: WebSocket, etcd: gRPC)</text>\n"
    );
    for line in 0..=steps as u32 {
        let rate = step * f64::from(line);
        let at = y(rate);
        let end = WIDTH - right;
        let _ = writeln!(
            svg,
            "<path d=\"M{left} {at:.1}H{end}\" stroke=\"#ddd8cc\"/><text x=\"{:.1}\" y=\"{:.1}\" \
             text-anchor=\"end\" fill=\"#555\">{rate:.0}</text>",
            left - 8.0,
            at + 4.0
        );
    }
    let mut counts: Vec<usize> = points().map(|(clients, _)| *clients).collect();
    counts.sort_unstable();
    counts.dedup();
    for clients in counts {
        let _ = writeln!(
            svg,
            "<text x=\"{:.1}\" y=\"{:.1}\" text-anchor=\"middle\" fill=\"#555\">{clients}</text>",
            x(clients),
            HEIGHT - bottom + 22.0
        );
    }
    let middle = left + width / 2.0;
    let _ = writeln!(
        svg,
        "<text x=\"{middle:.1}\" y=\"{:.1}\" text-anchor=\"middle\" fill=\"#555\">clients</text>",
        HEIGHT - 16.0
    );
    for Series { name, colour, points } in series {
        let line: Vec<String> = points
            .iter()
            .map(|(clients, rate)| format!("{:.1},{:.1}", x(*clients), y(*rate)))
            .collect();
        let _ = writeln!(
            svg,
            "<polyline points=\"{}\" fill=\"none\" stroke=\"{colour}\" stroke-width=\"2.5\"/>",
            line.join(" ")
        );
        for (clients, rate) in points {
            let _ = writeln!(
                svg,
                "<circle cx=\"{:.1}\" cy=\"{:.1}\" r=\"4\" fill=\"{colour}\">\
                 <title>{name}, {clients} clients: {rate:.0}</title></circle>",
                x(*clients),
                y(*rate)
            );
        }
        if let Some((clients, rate)) = points.last() {
            let _ = writeln!(
                svg,
                "<text x=\"{:.1}\" y=\"{:.1}\" fill=\"{colour}\" \
                 font-weight=\"bold\">{name}</text>",
                x(*clients) + 12.0,
                y(*rate) + 4.0
            );
        }
    }
    svg.push_str("</svg>\n");
    svg
}

/// The spacing of grid lines up to `max`: 1, 2 or 5 times a power of ten.
fn grid_step(max: f64) -> f64 {
    let power = 10_f64.powf((max / 4.0).log10().floor());
    let round = [1.0, 2.0, 5.0].map(|digit| digit * power);
    round.into_iter().find(|step| max / step <= 6.0).unwrap_or(10.0 * power)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grid_steps_are_round_numbers() {
        for (max, step) in [(1.0, 0.2), (7.0, 2.0), (14_800.0, 5_000.0), (131_000.0, 50_000.0)] {
            assert_eq!(grid_step(max), step, "{max}");
        }
    }

    #[test]
    fn y_axis_is_linear() {
        let points = vec![(1, 0.0), (10, 5_000.0), (100, 10_000.0)];
        let svg = draw(&[Series { name: "one", colour: "#000", points }]);
        assert!(svg.contains("<polyline points=\"80.0,340.0 345.0,195.0 610.0,50.0\""), "{svg}");
    }
}
