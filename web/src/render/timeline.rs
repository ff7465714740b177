//! The timeline: a space-time diagram with one lane per node, in which time runs to the right.

mod arrows;
mod bands;
mod plot;

pub use plot::Plot;

use crate::render::svg::{self, group};
use crate::render::vnode::{VNode, decimal};
use crate::simulation::event::EventKind;
use crate::simulation::record::{REQUEST_ROWS, RequestSpan};
use crate::view::geometry::{Point, Rect};
use crate::view::scene::timeline::{Flag, Lane, Omission};
use plot::{LEFT, TOP};
use raft_kv_protocol::time::{Instant, micros};

/// The smallest distance between two ticks of the axis, in pixels.
const TICK_SPACING_MIN: f64 = 72.0;

/// The layers of the timeline's `<svg>`, from back to front.
pub fn draw(plot: &Plot<'_>) -> Vec<VNode> {
    let timeline = plot.timeline;
    let (bands, band_labels) = bands::draw(plot);
    vec![
        group("axis", axis(plot)),
        group("lanes", timeline.lanes.iter().filter_map(|lane| lane_name(plot, lane)).collect()),
        group("bands", bands),
        group("arrows", arrows::draw(plot)),
        group("request-bars", requests(plot)),
        group("flags", timeline.flags.iter().map(|it| flag(plot, it)).collect()),
        group("band-labels", band_labels),
        group("playhead", playhead(plot)),
        group("forks", forks(plot)),
        group("omission", omission(plot).into_iter().collect()),
    ]
}

/// Ticks at multiples of 1, 2 or 5 times a power of ten.
fn axis(plot: &Plot<'_>) -> Vec<VNode> {
    let window = plot.timeline.window;
    let least_us = (micros(window.length) as f64 * TICK_SPACING_MIN / plot.width) as u64 + 1;
    let power = 10_u64.pow(least_us.ilog10());
    let step_us = power * [1, 2, 5].into_iter().find(|it| it * power >= least_us).unwrap_or(10);
    let mut elements = Vec::new();
    for tick in window.from.0.div_ceil(step_us)..=window.until().0 / step_us {
        let at = Instant(tick * step_us);
        let (x, label) = (plot.x(at), decimal(at.0 as f64 / 1e6, 6) + " s");
        elements.push(plot.rule("tick", x));
        if x + svg::text_width(&label) / 2.0 <= plot.width {
            elements.push(svg::text("tick-label", Point { x, y: plot.bottom() + 9.0 }, &label));
        }
    }
    elements
}

fn lane_name(plot: &Plot<'_>, lane: &Lane) -> Option<VNode> {
    let center = Point { x: 10.0, y: plot.y(lane.node)? };
    let background =
        Rect { center, width: 20.0, height: plot.lane_height().min(20.0), rounding: 5.0 };
    let parts = vec![svg::rect("", background), svg::text("", center, &lane.node.to_string())];
    let class = if lane.selected { "lane-name selected" } else { "lane-name" };
    Some(group(class, parts).set("data-action", format!("select:{}", lane.node)))
}

/// Each request as a bar from invocation to response, in the first row that is free.
fn requests(plot: &Plot<'_>) -> Vec<VNode> {
    let mut row_ends = [Instant(0); REQUEST_ROWS];
    let bar = |request: &RequestSpan| {
        let row = row_ends.iter().position(|end| *end <= request.from)?;
        row_ends[row] = request.until.map_or(plot.timeline.end, |(_, at)| at);
        let (class, outcome) = match request.executed {
            None if request.until.is_some() => ("request-bar open", "outcome unknown"),
            None => ("request-bar open", "pending"),
            Some(true) => ("request-bar", "succeeded"),
            Some(false) => ("request-bar rejected", "rejected"),
        };
        let point = |at| Point { x: plot.x(at), y: TOP - 6.0 * (row + 1) as f64 };
        let title = VNode::new("title").text(format!("Client: {} ({outcome})", request.text));
        Some(svg::line(class, point(request.from), point(row_ends[row])).child(title))
    };
    plot.timeline.requests.iter().filter_map(bar).collect()
}

/// A marker above the lanes, with a line down to its node or across all of them.
fn flag(plot: &Plot<'_>, flag: &Flag) -> VNode {
    let class = match flag.kind {
        EventKind::CheckFailed => "flag violation",
        EventKind::Fault => "flag fault",
        _ => "flag",
    };
    let bottom = flag.node.and_then(|node| plot.y(node)).unwrap_or(plot.bottom());
    VNode::of("g", class)
        .key(flag.step)
        .at(Point { x: plot.x(flag.at), y: 0.0 })
        .set("data-action", format!("go:{}", flag.step))
        .child(VNode::new("title").text(&*flag.label))
        .child(VNode::new("line").lengths("y1 y2", &[9.0, bottom]))
        .child(svg::path("", "M-4.5 2h9L0 10z"))
}

/// The current time, and a veil over the part of the run that follows it.
fn playhead(plot: &Plot<'_>) -> Vec<VNode> {
    let x = plot.x(plot.timeline.now);
    let veil = [x, TOP, plot.right() + 1.0 - x, plot.bottom() - TOP];
    vec![
        VNode::of("rect", "future").lengths("x y width height", &veil),
        plot.rule("now", x),
        svg::circle("handle", 5.5).at(Point { x, y: TOP - 5.0 }),
    ]
}

/// The points where branches start. Those that are close together share a label.
fn forks(plot: &Plot<'_>) -> Vec<VNode> {
    let window = plot.timeline.window;
    let mut forks: Vec<(f64, &str)> = Vec::new();
    for branch in &plot.timeline.branches {
        let Some((_, at)) = branch.fork else { continue };
        if (window.from..=window.until()).contains(&at) {
            let x = plot.x(at);
            forks.insert(forks.partition_point(|fork| fork.0 <= x), (x, &branch.name));
        }
    }
    let mut elements = Vec::new();
    for group in forks.chunk_by(|a, b| b.0 - a.0 < 48.0) {
        elements.extend(group.iter().map(|(x, _)| plot.rule("fork", *x)));
        let label = group.iter().map(|(_, name)| *name).collect::<Vec<_>>().join(", ");
        elements.push(axis_note(plot, group[0].0, &label));
    }
    elements
}

fn omission(plot: &Plot<'_>) -> Option<VNode> {
    let text = match plot.timeline.omission? {
        Omission::TooMany => "Zoom in to see all messages",
        Omission::Expired => "Messages this old are not kept",
    };
    Some(axis_note(plot, LEFT, text))
}

/// A label on the axis, as close to `x` as the picture's edges allow.
fn axis_note(plot: &Plot<'_>, x: f64, text: &str) -> VNode {
    let margin = svg::pill_bounds(Point::default(), text).width / 2.0 + 1.0;
    let x = x.max(margin).min(plot.width - margin);
    svg::pill("pill", Point { x, y: plot.height - 8.0 }, text)
}
