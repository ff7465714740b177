//! Messages as arrows, from the sender's lane at sending to the receiver's lane at arrival.

use super::plot::{Paths, Plot};
use crate::render::svg;
use crate::render::vnode::VNode;
use crate::simulation::record::Arrow;
use crate::view::geometry::Point;
use crate::view::scene::timeline::IN_FLIGHT;
use raft_kv_protocol::time::Instant;

/// Path data for a small circle around the current point.
const REJECTION_DOT: &str = "m-2.5 0a2.5 2.5 0 1 0 0-.01";

pub(super) fn draw(plot: &Plot<'_>) -> Vec<VNode> {
    let mut paths = Paths::default();
    for arrow in &plot.timeline.arrows {
        let state = match arrow.reply {
            _ if arrow.lost => "lost",
            Some(true) => "reply",
            Some(false) => "rejection",
            None => "request",
        };
        if let Some(data) = path(plot, arrow) {
            paths.add(["arrow", arrow.kind.name(), state], &data);
        }
    }
    paths.into_elements()
}

/// The part of an arrow within the window. A lost message ends half a lane short, in a cross.
fn path(plot: &Plot<'_>, arrow: &Arrow) -> Option<String> {
    let (timeline, from, to) = (plot.timeline, plot.y(arrow.from)?, plot.y(arrow.to)?);
    let latency_us = (arrow.arrived.0 - arrow.sent.0).max(1) as f64;
    let progress = |at: Instant| at.0.saturating_sub(arrow.sent.0) as f64 / latency_us;
    let reach = if arrow.lost { 1.0 - plot.lane_height() / 2.0 / (to - from).abs() } else { 1.0 };
    let until = timeline.window.until();
    let until = if arrow.step == IN_FLIGHT { timeline.now.min(until) } else { until };
    let (first, last) = (progress(timeline.window.from), progress(until).min(reach));
    if first >= last {
        return None;
    }
    let [start, end] = [first, last].map(|fraction| Point {
        x: plot.x(Instant(arrow.sent.0 + (latency_us * fraction) as u64)),
        y: from + (to - from) * fraction,
    });
    let head = match arrow.reply {
        _ if last < reach => String::new(),
        _ if arrow.lost => svg::cross(end, 3.0),
        Some(false) => REJECTION_DOT.to_owned(),
        _ => svg::arrowhead(end, start.towards(end), 4.5),
    };
    Some(svg::polyline(&[start, end]) + &head)
}
