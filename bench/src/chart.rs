//! An SVG chart of the main comparisons. Each bar points to the system that is ahead.

use crate::cluster::Layout;
use crate::measure::{Measurement, Row};
use crate::results::{Outcome, median, number};
use crate::scenarios::Metric;
use crate::{coordination, fixed_work, mix, recovery};
use Better::{Higher, Lower};
use std::fmt::Write as _;

pub(crate) const WIDTH: f64 = 880.0;
const LINE_HEIGHT: f64 = 22.0;
/// The positions of the columns with the two values, and of the axis where they are equal.
const OURS_X: f64 = 400.0;
const ETCD_X: f64 = 470.0;
const AXIS_X: f64 = 675.0;
/// The length of the longest bar.
const BAR_MAX: f64 = 135.0;
pub(crate) const OURS_COLOUR: &str = "#b35c00";
pub(crate) const ETCD_COLOUR: &str = "#1f6fb2";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Better {
    Higher,
    Lower,
}

/// The scenarios' metrics that the chart shows, whichever system is ahead.
const METRICS: [(&str, Better); 16] = [
    (mix::UPDATES, Higher),
    (mix::P99, Lower),
    (mix::MAX, Lower),
    (mix::WATCH_DELAY, Lower),
    (mix::IDLE_LIST, Lower),
    (mix::BUSY_LIST, Lower),
    (mix::CPU, Lower),
    (fixed_work::CPU, Lower),
    (fixed_work::HEAP, Lower),
    (fixed_work::RESIDENT, Lower),
    (fixed_work::DISK, Lower),
    (fixed_work::WRITTEN, Lower),
    (fixed_work::RESTART, Lower),
    (recovery::FAILOVER, Lower),
    (coordination::EVENTS, Higher),
    (coordination::RENEWALS, Higher),
];

/// One line of the chart.
struct Bar {
    group: String,
    label: String,
    better: Better,
    ours: Outcome,
    etcd: Outcome,
}

/// Draws what was measured on both systems, or returns `None` if there is nothing.
pub(crate) fn draw(rows: &[Row], metrics: &[Metric], caption: &str) -> Option<String> {
    let workloads = rows.iter().filter(|row| row.workload.is_aim()).filter_map(Bar::of_row);
    let bars: Vec<Bar> = metrics.iter().filter_map(Bar::of_metric).chain(workloads).collect();
    bars.first()?;
    let longest = bars.iter().filter_map(Bar::lead).map(|lead| lead.ln().abs()).fold(1.0, f64::max);
    let (mut body, mut y) = (String::new(), 28.0);
    let bold = |colour: &str| format!("font-weight='bold' fill='{colour}'");
    body += &text(OURS_X, y, "end", &bold(OURS_COLOUR), "raft-kv");
    body += &text(ETCD_X, y, "end", &bold(ETCD_COLOUR), "etcd");
    body += &text(AXIS_X - 10.0, y, "end", &bold(ETCD_COLOUR), "etcd is ahead");
    body += &text(AXIS_X + 10.0, y, "start", &bold(OURS_COLOUR), "raft-kv is ahead");
    for group in bars.chunk_by(|one, next| one.group == next.group) {
        let _ = writeln!(body, "<path d='M16 {}H{}' stroke='#ddd8cc'/>", y + 10.0, WIDTH - 16.0);
        y += LINE_HEIGHT + 6.0;
        body += &text(16.0, y, "start", &bold("#222"), &group[0].group);
        for bar in group {
            y += LINE_HEIGHT;
            body += &bar.draw(y, BAR_MAX / longest);
        }
    }
    let _ = writeln!(body, "<path d='M{AXIS_X} 14V{}' stroke='#555'/>", y + 10.0);
    let note = "Bars are logarithmic. The fixed work runs on one node, and the rest on three.";
    for (offset, line) in [(36.0, note), (52.0, caption)] {
        body += &text(16.0, y + offset, "start", "font-size='11' fill='#555'", line);
    }
    Some(document("raft-kv compared with etcd", y + 66.0, &body))
}

/// An SVG file around `body`. Its opaque background makes it readable on a dark page too.
pub(crate) fn document(title: &str, height: f64, body: &str) -> String {
    format!(
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {height}' role='img' \
         font-family='sans-serif' font-size='13'>\n<title>{title}</title>\n\
         <rect width='100%' height='100%' fill='#fffefa'/>\n{body}</svg>\n"
    )
}

impl Bar {
    fn of_metric(metric: &Metric) -> Option<Self> {
        // With TLS, the rate stands for the whole mix.
        if metric.scenario.layout() == Layout::Tls && metric.name != mix::UPDATES {
            return None;
        }
        Some(Self {
            group: metric.scenario.name(),
            label: metric.name.to_owned(),
            better: METRICS.iter().find(|(name, _)| *name == metric.name)?.1,
            ours: Outcome::summary(&metric.ours)?,
            etcd: Outcome::summary(&metric.etcd)?,
        })
    }

    fn of_row(row: &Row) -> Option<Self> {
        let rate = |runs: &[Measurement]| {
            median(&runs.iter().map(|run| run.ops_per_second).collect::<Vec<_>>())
        };
        Some(Self {
            group: "requests per second (etcd always gets gRPC)".to_owned(),
            label: row.workload.name(),
            better: Higher,
            ours: rate(&row.ours)?.into(),
            etcd: rate(&row.etcd)?.into(),
        })
    }

    /// How many times better raft-kv is. Below 1, etcd is ahead.
    fn lead(&self) -> Option<f64> {
        let (_, ratio) = self.ours.ratio(&self.etcd)?;
        Some(if self.better == Higher { ratio } else { ratio.recip() })
    }

    /// `scale` is the length of a bar for a factor of e.
    fn draw(&self, y: f64, scale: f64) -> String {
        let mut svg = text(28.0, y, "start", "", &self.label);
        for (x, outcome) in [(OURS_X, &self.ours), (ETCD_X, &self.etcd)] {
            svg += &text(x, y, "end", "", &outcome.brief());
        }
        let Some(lead) = self.lead() else { return svg };
        let (colour, anchor, gap) =
            if lead >= 1.0 { (OURS_COLOUR, "start", 6.0) } else { (ETCD_COLOUR, "end", -6.0) };
        let (length, top) = (lead.ln() * scale, y - 12.0);
        let _ =
            writeln!(svg, "<path d='M{AXIS_X} {top}h{length:.1}v15H{AXIS_X}' fill='{colour}'/>");
        let bound = if self.ours.value().and(self.etcd.value()).is_some() { "" } else { "> " };
        let factor = format!("{bound}{}x", number(lead.max(lead.recip())));
        svg + &text(AXIS_X + length + gap, y, anchor, "", &factor)
    }
}

/// A line of text at the baseline `y`. `anchor` is `start`, `middle` or `end`.
pub(crate) fn text(x: f64, y: f64, anchor: &str, attributes: &str, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x='{x:.1}' y='{y}' text-anchor='{anchor}' {attributes}>{content}</text>\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scenarios::Scenario;
    use raft_kv_bench_data::Values;

    #[test]
    fn bar_points_to_the_system_that_is_ahead() {
        let scenario = Scenario::Mix { tls: false, values: Values::Recorded };
        for (name, bar) in [(mix::UPDATES, "h135.0v"), (mix::CPU, "h-135.0v")] {
            let (ours, etcd) = (vec![8.0.into()], vec![2.0.into()]);
            let metric = Metric { scenario, name, ours, etcd };
            let svg = draw(&[], &[metric], "").unwrap();
            assert!(svg.contains(bar) && svg.contains(">4.00x<"), "{svg}");
        }
    }
}
