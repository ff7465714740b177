//! The coordinate system of the timeline. Lengths are in pixels.

use crate::render::svg;
use crate::render::vnode::VNode;
use crate::view::geometry::Point;
use crate::view::scene::timeline::Timeline;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::{Instant, micros};

/// The width of the lanes' names.
pub(super) const LEFT: f64 = 24.0;

/// The height of the row of flags and requests.
pub(super) const TOP: f64 = 16.0;

const RIGHT_MARGIN: f64 = 6.0;
const AXIS_HEIGHT: f64 = 16.0;

/// A timeline, and the size to draw it at.
#[derive(Clone, Copy, Debug)]
pub struct Plot<'a> {
    /// The data.
    pub timeline: &'a Timeline,
    /// The width of the picture.
    pub width: f64,
    /// The height of the picture.
    pub height: f64,
}

impl Plot<'_> {
    /// The time at a horizontal position, limited to the window and to the end of the run.
    pub fn time_at(&self, x: f64) -> Instant {
        let Timeline { window, end, .. } = *self.timeline;
        let fraction = ((x - LEFT) / (self.right() - LEFT)).clamp(0.0, 1.0);
        Instant(window.from.0 + (micros(window.length) as f64 * fraction) as u64).min(end)
    }

    /// The horizontal position of a time, limited to the window.
    pub(super) fn x(&self, at: Instant) -> f64 {
        LEFT + (self.right() - LEFT) * self.timeline.window.fraction(at).clamp(0.0, 1.0)
    }

    pub(super) fn right(&self) -> f64 {
        self.width - RIGHT_MARGIN
    }

    /// The lower edge of the lanes.
    pub(super) fn bottom(&self) -> f64 {
        self.height - AXIS_HEIGHT
    }

    pub(super) fn lane_height(&self) -> f64 {
        (self.bottom() - TOP) / self.timeline.lanes.len().max(1) as f64
    }

    /// The centre line of a node's lane.
    pub(super) fn y(&self, node: NodeId) -> Option<f64> {
        let index = self.timeline.lanes.iter().position(|lane| lane.node == node)?;
        Some(TOP + self.lane_height() * (index as f64 + 0.5))
    }

    /// A vertical line across all lanes.
    pub(super) fn rule(&self, class: &'static str, x: f64) -> VNode {
        svg::line(class, Point { x, y: TOP - 3.0 }, Point { x, y: self.bottom() })
    }
}

/// Collects shapes into one `<path>` per style. Every shape moves while the run grows, and browsers
/// update a few long paths much faster than many elements.
#[derive(Default)]
pub(super) struct Paths(Vec<([&'static str; 3], String)>);

impl Paths {
    pub(super) fn add(&mut self, classes: [&'static str; 3], data: &str) {
        match self.0.iter_mut().find(|(known, _)| *known == classes) {
            Some((_, path)) => path.push_str(data),
            None => self.0.push((classes, data.to_owned())),
        }
    }

    pub(super) fn into_elements(self) -> Vec<VNode> {
        let paths = self.0.into_iter();
        paths.map(|(classes, data)| VNode::of("path", classes.join(" ")).set("d", data)).collect()
    }
}
