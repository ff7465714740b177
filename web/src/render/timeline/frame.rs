//! Where things are in the space-time diagram, whichever way time runs.

use super::overview_end;
use crate::render::vnode::{VNode, points};
use crate::view::layout::Point;
use crate::view::scene::timeline::Timeline;
use raft_core::time::{Instant, micros};
use std::borrow::Cow;

/// What the names of the lanes take up, along.
pub(super) const GUTTER: f64 = 34.0;

/// What clients and commands take up, across.
pub(super) const BANDS: f64 = 20.0;

/// What the overview of the whole run takes up, across, and what keeps it apart.
pub(super) const OVERVIEW: f64 = 18.0;
pub(super) const GAP: f64 = 8.0;

/// The size and direction of a timeline, in pixels.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Frame {
    /// Whether time runs down the page.
    pub down: bool,
    /// How long it is in the direction of time.
    pub along: f64,
    /// How far it reaches in the other.
    pub across: f64,
}

impl Frame {
    /// The width and height of the picture.
    pub fn size(&self) -> (f64, f64) {
        if self.down { (self.across, self.along) } else { (self.along, self.across) }
    }

    /// The moment at a place in the picture: on the overview one of the whole run, else one of the
    /// window.
    pub fn moment(&self, timeline: &Timeline, at: Point) -> Instant {
        let (along, across) = if self.down { (at.y, at.x) } else { (at.x, at.y) };
        let share = ((along - GUTTER) / self.reach()).clamp(0.0, 1.0);
        let us = |us: u64| (us as f64 * share) as u64;
        let at = if across > self.across - OVERVIEW - GAP / 2.0 {
            us(overview_end(timeline).0)
        } else {
            timeline.window.from.0 + us(micros(timeline.window.length))
        };
        Instant(at).min(timeline.end)
    }

    pub(super) fn reach(&self) -> f64 {
        (self.along - GUTTER).max(1.0)
    }

    pub(super) fn along(&self, timeline: &Timeline, at: Instant) -> f64 {
        GUTTER + self.reach() * timeline.window.share(at)
    }

    /// What the times take up, across: their width, or their height.
    pub(super) fn axis(&self) -> f64 {
        if self.down { 32.0 } else { 16.0 }
    }

    pub(super) fn point(&self, along: f64, across: f64) -> Point {
        if self.down { Point { x: across, y: along } } else { Point { x: along, y: across } }
    }

    pub(super) fn lane_height(&self, timeline: &Timeline) -> f64 {
        let room = self.across - self.axis() - BANDS - GAP - OVERVIEW;
        room / timeline.lanes.len().max(1) as f64
    }

    /// The middle of a lane.
    pub(super) fn lane(&self, timeline: &Timeline, place: usize) -> f64 {
        self.axis() + BANDS + self.lane_height(timeline) * (place as f64 + 0.5)
    }

    pub(super) fn rect(&self, class: String, along: (f64, f64), across: (f64, f64)) -> VNode {
        let (from, to) = (self.point(along.0, across.0), self.point(along.1, across.1));
        VNode::of("rect", class)
            .lengths("x y width height", &[from.x, from.y, to.x - from.x, to.y - from.y])
    }

    pub(super) fn line(&self, class: &'static str, from: (f64, f64), to: (f64, f64)) -> VNode {
        let ends = [self.point(from.0, from.1), self.point(to.0, to.1)];
        VNode::of("polyline", class).set("points", points(&ends))
    }

    pub(super) fn text(
        &self,
        class: impl Into<Cow<'static, str>>,
        along: f64,
        across: f64,
        text: String,
    ) -> VNode {
        let at = self.point(along, across);
        VNode::of("text", class).lengths("x y", &[at.x, at.y]).text(text)
    }
}
