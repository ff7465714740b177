//! Selects several nodes by drawing a loop around them.

use crate::simulation::selection::{Group, Selection};
use crate::view::geometry::{Point, is_inside};
use crate::view::scene::Scene;

/// The minimum distance between two points, in stage units. A shorter drag is a click.
const SPACING: f64 = 6.0;

/// Enough points to go around the stage several times.
const POINTS_MAX: usize = 1_000;

/// The path of a pointer since it was pressed.
pub(super) struct Lasso(Vec<Point>);

impl Lasso {
    pub(super) fn new(start: Point) -> Self {
        Self(vec![start])
    }

    pub(super) fn extend(&mut self, point: Point) {
        let has_moved = self.0.last().is_some_and(|last| last.distance(point) >= SPACING);
        if has_moved && self.0.len() < POINTS_MAX {
            self.0.push(point);
        }
    }

    /// The outline, or `None` while the gesture may still be a click.
    pub(super) fn outline(&self) -> Option<&[Point]> {
        (self.0.len() > 1).then_some(&self.0)
    }

    /// The nodes inside the outline.
    pub(super) fn selection(&self, scene: &Scene) -> Option<Selection> {
        let inside = scene.nodes.iter().filter(|node| is_inside(&self.0, node.position));
        match &*inside.map(|node| node.id).collect::<Vec<_>>() {
            [] => None,
            [node] => Some(Selection::Node(*node)),
            nodes => Some(Selection::Group(Group::of(nodes.iter().copied()))),
        }
    }
}
