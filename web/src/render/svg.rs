//! Constructors for SVG elements.

use crate::render::vnode::{VNode, length, points};
use crate::view::geometry::{Point, Rect};
use std::borrow::Cow;

/// The `viewBox` attribute of a picture with this size.
pub fn view_box(width: f64, height: f64) -> String {
    format!("0 0 {} {}", length(width), length(height))
}

pub(super) fn group(class: &'static str, children: Vec<VNode>) -> VNode {
    VNode::of("g", class).children(children)
}

/// A circle around the origin.
pub(super) fn circle(class: &'static str, radius: f64) -> VNode {
    VNode::of("circle", class).lengths("r", &[radius])
}

pub(super) fn rect(class: &'static str, rect: Rect) -> VNode {
    let Point { x, y } = rect.origin();
    VNode::of("rect", class)
        .lengths("x y width height rx", &[x, y, rect.width, rect.height, rect.rounding])
}

pub(super) fn line(class: &'static str, from: Point, to: Point) -> VNode {
    VNode::of("line", class).lengths("x1 y1 x2 y2", &[from.x, from.y, to.x, to.y])
}

pub(super) fn path(class: &'static str, data: impl Into<Cow<'static, str>>) -> VNode {
    VNode::of("path", class).set("d", data)
}

/// Path data for straight lines through `corners`.
pub(super) fn polyline(corners: &[Point]) -> String {
    format!("M{}", points(corners))
}

/// Path data for a diagonal cross.
pub(super) fn cross(center: Point, arm: f64) -> String {
    polyline(&[center.offset(-arm, -arm), center.offset(arm, arm)])
        + &polyline(&[center.offset(-arm, arm), center.offset(arm, -arm)])
}

/// Path data for an open arrowhead.
pub(super) fn arrowhead(tip: Point, heading: Point, size: f64) -> String {
    let barb = |side: f64| tip.along(heading, -size).along(heading.left(), side * size);
    polyline(&[barb(0.6), tip, barb(-0.6)])
}

/// One line of text. The style sheets centre it vertically on `position`.
pub(super) fn text(class: impl Into<Cow<'static, str>>, position: Point, text: &str) -> VNode {
    VNode::of("text", class).lengths("x y", &[position.x, position.y]).text(text)
}

/// An estimate of the width of text at the smallest type size.
pub(super) fn text_width(text: &str) -> f64 {
    6.4 * text.chars().count() as f64
}

/// The outline of a [`pill`].
pub(super) fn pill_bounds(center: Point, label: &str) -> Rect {
    Rect { center, width: text_width(label) + 12.0, height: 18.0, rounding: 9.0 }
}

/// A short label on a rounded background.
pub(super) fn pill(class: &'static str, center: Point, label: &str) -> VNode {
    let background = rect("", pill_bounds(Point::default(), label));
    group(class, vec![background, VNode::new("text").text(label)]).at(center)
}
