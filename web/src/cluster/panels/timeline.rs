//! The role timeline: one lane per node.

use super::axis::{self, percent, vertical_line};
use crate::cluster::model::format::{self, Clock};
use crate::cluster::model::replay::Replay;
use crate::cluster::model::roles::{Lane, RoleChange};
use crate::cluster::model::window::Window;
use crate::render::format::term_class;
use crate::render::vnode::VNode;
use crate::simulation::role::Role;
use raft_kv_admin::health::capitalize;
use raft_kv_protocol::time::Instant;

/// The distance between two lanes, in pixels.
const LANE_HEIGHT: f64 = 38.0;

/// The height of a role's band. The rest of the lane holds the event dots.
const BAND_HEIGHT: f64 = 26.0;

/// The maximum number of bands, and of dots, per lane. The newest are drawn.
const SHAPES_MAX: usize = 200;

/// A generous estimate of a character's width, in pixels.
const CHARACTER_WIDTH: f64 = 7.0;

/// Draws the replay's window and cursor, for a container of `width` pixels.
pub fn draw(replay: &Replay, clock: Clock, width: f64) -> VNode {
    let (lanes, window) = (&replay.past.lanes, replay.window);
    let rows = lanes.iter().enumerate().map(|(index, lane)| {
        let events = replay.past.events.iter().rev();
        let events = events.filter(|event| event.node == lane.node && window.contains(event.at));
        let dots = events.take(SHAPES_MAX).map(|event| {
            let dot = VNode::new("circle").lengths("cy r", &[BAND_HEIGHT + 5.0, 2.5]);
            dot.set("cx", percent(window.fraction(event.at)))
        });
        let name = VNode::of("text", "lane-name").lengths("x y", &[-8.0, 17.0]);
        VNode::new("svg")
            .lengths("y", &[index as f64 * LANE_HEIGHT + 6.0])
            .child(name.text(format!("Node {}", lane.node)))
            .child(VNode::new("g").children(bands(lane, window, width)))
            .child(VNode::new("g").children(dots))
    });
    VNode::new("svg")
        .lengths("height", &[lanes.len() as f64 * LANE_HEIGHT + 6.0])
        .flag("aria-hidden", true)
        .child(axis::draw(window, clock))
        .child(VNode::new("g").children(rows))
        .child(pause(replay))
        .child(vertical_line("cursor-line", window.fraction(replay.at)))
}

fn bands(lane: &Lane, window: Window, width: f64) -> impl Iterator<Item = VNode> {
    let spans = lane.changes.iter().enumerate().filter_map(move |(index, change)| {
        let end = lane.changes.get(index + 1).map_or(Instant::MAX, |next| next.at);
        let (left, right) = (window.fraction(change.at), window.fraction(end));
        (left < right).then_some((change, left, right - left))
    });
    spans.rev().take(SHAPES_MAX).map(move |(change, left, share)| {
        let fits = |label: &String| label.len() as f64 * CHARACTER_WIDTH + 8.0 < share * width;
        let label = labels(change).into_iter().find(fits).unwrap_or_default();
        let band = VNode::new("rect").set("x", percent(left)).set("width", percent(share));
        let text = VNode::new("text").set("x", percent(left)).lengths("dx y", &[6.0, 17.0]);
        VNode::of("g", format!("role-band {} {}", change.role.name(), term_class(change.term)))
            .child(band.lengths("height rx", &[BAND_HEIGHT, 3.0]))
            .child(text.text(label))
    })
}

/// The long and the short label of a band.
fn labels(change: &RoleChange) -> [String; 2] {
    let role = capitalize(change.role.name());
    let has_term = matches!(change.role, Role::Leader | Role::Candidate);
    [if has_term { format!("{role}, term {}", change.term) } else { role.clone() }, role]
}

/// A bar above the lanes that spans the latest pause of the writes, if it is wide enough to see.
fn pause(replay: &Replay) -> VNode {
    let bar = replay.past.incidents.iter().rev().find_map(|incident| {
        let (end, pause) = (incident.ended_at, incident.pause?);
        let [left, right] = [end - pause, end].map(|at| replay.window.fraction(at));
        (right - left > 0.1).then(|| {
            let text = VNode::new("text").set("x", percent(left.midpoint(right))).set("y", "-7");
            [
                VNode::new("line").set("x1", percent(left)).set("x2", percent(right)),
                text.text(format!("writes paused for {}", format::duration(pause))),
            ]
        })
    });
    VNode::of("g", "write-pause").children(bar.into_iter().flatten())
}
