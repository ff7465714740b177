//! The role bands. A band's thickness shows the role, and its colour shows the term.

use super::plot::{Paths, Plot};
use crate::render::format::{classes, term_class};
use crate::render::svg;
use crate::render::vnode::VNode;
use crate::simulation::record::RoleSpan;
use crate::simulation::role::Role;
use crate::view::geometry::Point;
use raft_kv_admin::health::capitalize;
use raft_kv_protocol::time::Instant;

/// The narrowest band, in pixels. This bounds the size of a long run's picture.
const WIDTH_MIN: f64 = 2.0;

struct Band<'a> {
    span: &'a RoleSpan,
    left: f64,
    right: f64,
}

/// Returns the bands and their labels, which belong in front of the arrows.
pub(super) fn draw(plot: &Plot<'_>) -> (Vec<VNode>, Vec<VNode>) {
    let timeline = plot.timeline;
    let (mut paths, mut compared, mut labels) = (Paths::default(), Paths::default(), Vec::new());
    let full = (plot.lane_height() - 3.0).clamp(11.0, 18.0);
    for lane in &timeline.lanes {
        let Some(y) = plot.y(lane.node) else { continue };
        for band in bands(plot, &lane.spans, Instant(0), timeline.end) {
            let thickness = if band.state() == "follower" { 4.0 } else { full };
            paths.add(band.classes("band"), &band.outline(y, thickness));
            labels.extend(band.label(y));
        }
        let Some(other) = &timeline.comparison else { continue };
        for band in bands(plot, &lane.compared_spans, other.at, other.end) {
            compared.add(band.classes("compared"), &band.outline(y + full / 2.0, 3.0));
        }
    }
    let mut shapes = paths.into_elements();
    shapes.extend(compared.into_elements());
    (shapes, labels)
}

/// The visible bands between two times. A span that is too short is absorbed by the next one.
fn bands<'a>(
    plot: &Plot<'_>,
    spans: &'a [RoleSpan],
    from: Instant,
    until: Instant,
) -> Vec<Band<'a>> {
    let ends = spans.iter().skip(1).map(|next| next.from.min(until)).chain([until]);
    let (mut bands, mut left) =
        (Vec::new(), plot.x(spans.first().map_or(from, |first| first.from.max(from))));
    for (span, end) in spans.iter().zip(ends) {
        let right = plot.x(end);
        if right - left >= WIDTH_MIN {
            bands.push(Band { span, left, right });
            left = right;
        }
    }
    bands
}

impl Band<'_> {
    fn state(&self) -> &'static str {
        if self.span.paused { "paused" } else { self.span.role.name() }
    }

    fn classes(&self, base: &'static str) -> [&'static str; 3] {
        [base, self.state(), term_class(self.span.term)]
    }

    fn outline(&self, y: f64, thickness: f64) -> String {
        let (top, bottom) = (y - thickness / 2.0, y + thickness / 2.0);
        let (left, right) = (self.left, self.right - 1.0);
        let corners = [(left, top), (right, top), (right, bottom), (left, bottom)];
        svg::polyline(&corners.map(|(x, y)| Point { x, y })) + "Z"
    }

    /// The longest description that fits. Followers have none.
    fn label(&self, y: f64) -> Option<VNode> {
        let space = self.right - self.left - 8.0;
        if self.state() == "follower" || space < 12.0 {
            return None;
        }
        let (name, term) = (capitalize(self.state()), self.span.term);
        let texts = match self.span.role {
            Role::Leader | Role::Candidate if !self.span.paused => {
                vec![format!("{name}, term {term}"), name, format!("t{term}")]
            }
            _ => vec![name],
        };
        let text = texts.iter().find(|text| svg::text_width(text) <= space)?;
        let class = classes(&self.classes("band-label"), &[]);
        Some(svg::text(class, Point { x: self.left + 5.0, y }, text))
    }
}
