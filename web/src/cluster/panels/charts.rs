//! The charts of throughput, latency and size.

use super::axis::{self, percent, vertical_line};
use crate::cluster::model::format::{self, Clock};
use crate::cluster::model::incidents::Incident;
use crate::cluster::model::load::Load;
use crate::cluster::model::window::Window;
use crate::render::vnode::{VNode, decimal, length};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::telemetry::node_history::Latency;
use raft_kv_protocol::time::Instant;

/// The maximum number of incidents marked. More would merge into a block.
const MARKERS_MAX: usize = 100;

/// The width and height of the coordinate system in which lines are drawn.
const PLOT_SIZE: u16 = 1_000;

/// The data of all charts.
pub struct Charts<'a> {
    /// The time axis.
    pub window: Window,
    /// How to label it.
    pub clock: Clock,
    /// The load during `window`.
    pub series: &'a [Load],
    /// The load in the last second.
    pub latest: Option<&'a Load>,
    /// The incidents to mark.
    pub incidents: &'a [Incident],
    /// The node whose load this is, unless it is the cluster's.
    pub node: Option<NodeId>,
    /// A replay's cursor. Without a pointer, the figures are those at this time.
    pub cursor: Option<Instant>,
    /// The pointer's position on the time axis, from 0 to 1.
    pub pointer: Option<f64>,
}

#[derive(Clone, Copy)]
enum Metric {
    Count(fn(&Load) -> f64),
    Reads,
    Latency(fn(&Load) -> Option<Latency>),
    Size,
}

/// The chart of the slowest disk, whose title names the node.
const FSYNC: &str = "Fsync latency";

const METRICS: [(&str, Metric); 6] = [
    ("Writes per second", Metric::Count(|load| load.writes)),
    ("Commit latency", Metric::Latency(|load| load.commit)),
    ("Keys", Metric::Count(|load| load.keys as f64)),
    ("Reads per second", Metric::Reads),
    (FSYNC, Metric::Latency(|load| load.fsync)),
    ("Size", Metric::Size),
];

impl Metric {
    /// The values of the primary and the secondary line.
    fn values(self, load: &Load) -> [Option<f64>; 2] {
        match self {
            _ if load.samples == 0 => [None, None],
            Self::Count(count) => [Some(count(load)), None],
            // A lower bound gets the thin line, and one of zero says nothing.
            Self::Reads if load.missing.is_some() => {
                [None, Some(load.reads).filter(|it| *it > 0.0)]
            }
            Self::Reads => [Some(load.reads), None],
            Self::Latency(latency) => latency(load).map_or([None, None], |latency| {
                [latency.p50_us, latency.p99_us].map(|us| Some(us as f64 / 1_000.0))
            }),
            Self::Size => {
                // A distant limit would flatten the line.
                let limit = load.limit.filter(|(_, bytes)| load.used_bytes >= bytes / 10);
                [Some(load.used_bytes as f64), limit.map(|(_, bytes)| bytes as f64)]
            }
        }
    }

    fn format(self, value: f64) -> String {
        match self {
            Self::Count(_) | Self::Reads => format::number(value),
            Self::Latency(_) => format::number(value) + " ms",
            Self::Size => format::bytes(value),
        }
    }

    /// A round number of at least `peak`, for the top of the chart.
    fn axis_top(self, peak: f64) -> f64 {
        let mut magnitude = 1.0;
        let base = if matches!(self, Self::Size) { 2.0 } else { 10.0 };
        while magnitude * base < peak {
            magnitude *= base;
        }
        let mut tops = [1.0, 2.0, 3.0, 5.0].into_iter().map(|factor| factor * magnitude);
        tops.find(|top| *top >= peak).unwrap_or(magnitude * base)
    }

    /// The figures above the chart, which double as its legend.
    fn readout(self, load: &Load) -> Vec<VNode> {
        let figure = |value: Option<f64>| {
            VNode::new("b").text(value.map_or("–".to_owned(), |value| self.format(value)))
        };
        let [primary, secondary] = self.values(load).map(figure);
        match (self, load.limit) {
            (Self::Reads, _) if let Some(node) = load.missing.filter(|_| load.samples > 0) => {
                vec![VNode::new("span").text(format!("without node {node}")), secondary]
            }
            (Self::Latency(latency), _) if latency(load).is_none() => vec![primary],
            (Self::Latency(_), _) => {
                let legend = |name| VNode::of("span", name).text(name);
                vec![legend("p50"), primary, legend("p99"), secondary]
            }
            (Self::Size, Some((limit, bytes))) => {
                let share = decimal(100.0 * load.used_bytes as f64 / bytes.max(1) as f64, 1);
                let text = format!("{share} % of the {} {limit}", format::bytes(bytes as f64));
                vec![VNode::new("span").text(text), primary]
            }
            _ => vec![primary],
        }
    }
}

impl Charts<'_> {
    /// One card per metric.
    pub fn draw(&self) -> Vec<VNode> {
        METRICS.iter().map(|&(title, metric)| self.chart(title, metric)).collect()
    }

    fn chart(&self, title: &'static str, metric: Metric) -> VNode {
        let marked_at = self.pointer.map(|fraction| self.window.time_at(fraction)).or(self.cursor);
        let hovered =
            marked_at.and_then(|at| self.series.iter().min_by_key(|load| load.at.0.abs_diff(at.0)));
        let load = hovered.or(self.latest).copied().unwrap_or_default();
        let readout = metric.readout(&load);
        let title = match self.node {
            Some(node) => format!("{title}, node {node}"),
            None if title == FSYNC && load.fsync.is_some() => {
                format!("{title}, node {}", load.slowest_disk)
            }
            None => title.to_owned(),
        };
        let values = self.series.iter().flat_map(|load| metric.values(load)).flatten();
        let peak = values.fold(0.0, f64::max);
        let top = metric.axis_top(peak);
        let lines = VNode::new("svg")
            .set("viewBox", format!("0 0 {PLOT_SIZE} {PLOT_SIZE}"))
            .set("preserveAspectRatio", "none")
            .children(self.line("secondary-line", &|load| Some(metric.values(load)[1]? / top)))
            .children(self.line("primary-line", &|load| Some(metric.values(load)[0]? / top)));
        let note = match hovered {
            Some(load) => self.marker("cursor-line", load.at, self.clock.second(load.at)),
            None => VNode::new("g"),
        };
        let plot = VNode::of("svg", "plot")
            .set("role", "img")
            .set("aria-label", format!("{title} over time, at most {}", metric.format(peak)))
            .child(axis::draw(self.window, self.clock))
            .child(VNode::new("text").set("y", "-4").text(metric.format(top)))
            .child(lines)
            .child(self.incident_markers())
            .child(note);
        let caption = VNode::new("figcaption").child(VNode::new("h2").text(title));
        VNode::of("figure", "card chart")
            .child(caption.children(readout))
            .child(VNode::new("div").child(plot))
    }

    /// A line and the area below it. `height` is from 0 to 1, and `None` leaves a gap.
    fn line(&self, class: &'static str, height: &dyn Fn(&Load) -> Option<f64>) -> [VNode; 2] {
        let (mut line, mut area) = (String::new(), String::new());
        for segment in self.series.split(|load| height(load).is_none()) {
            let Some(first) = segment.first() else { continue };
            let x = |load: &Load| length(f64::from(PLOT_SIZE) * self.window.fraction(load.at));
            let y = |load| length(f64::from(PLOT_SIZE) * (1.0 - height(load).unwrap_or(0.0)));
            let points: String = segment.iter().map(|it| x(it) + " " + &y(it) + " ").collect();
            // The empty stroke at the end turns a single sample into a dot.
            line += &format!("M{points}h0");
            area += &format!("M{points}V{PLOT_SIZE}H{}Z", x(first));
        }
        let area = VNode::of("path", format!("{class} area")).set("d", area);
        [area, VNode::of("path", class).set("d", line)]
    }

    fn incident_markers(&self) -> VNode {
        let visible = self.incidents.iter().rev().filter(|it| self.window.contains(it.at));
        VNode::new("g").children(visible.take(MARKERS_MAX).enumerate().map(|(age, incident)| {
            let is_labelled = age == 0 && self.pointer.is_none() && self.cursor.is_none();
            let label = if is_labelled { incident.kind.name() } else { "" };
            self.marker("incident-line", incident.at, label.to_owned())
        }))
    }

    /// A vertical line with a label above it, which stays clear of the axis label on the left.
    fn marker(&self, class: &'static str, at: Instant, label: String) -> VNode {
        let fraction = self.window.fraction(at);
        let text = VNode::new("text")
            .set("x", percent(fraction.max(0.2)))
            .set("y", "-4")
            .set("text-anchor", if fraction > 0.55 { "end" } else { "start" });
        VNode::new("g").child(vertical_line(class, fraction)).child(text.text(label))
    }
}
