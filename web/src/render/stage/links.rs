//! The links between nodes.

use super::options::StageOptions;
use crate::render::format::classes;
use crate::render::svg;
use crate::render::vnode::VNode;
use crate::view::geometry::Point;
use crate::view::layout::{HALO, Layout};
use crate::view::scene::{Degradation, Link, Scene};

/// With more links than this, the healthy ones are drawn more faintly.
const PROMINENT_LINKS_MAX: usize = 15;

/// The links that are drawn. A partition's divider stands for all the links that it cuts.
pub(super) fn visible(scene: &Scene) -> impl Iterator<Item = &Link> {
    let links = scene.links.iter();
    links.filter(|link| link.selected || !scene.layout.separates(link.pair.0, link.pair.1))
}

/// The ends of a link's line, just outside the nodes' timers.
pub(super) fn ends(layout: &Layout, link: &Link) -> (Point, Point) {
    let (a, b) = (layout.slot(link.pair.0).position, layout.slot(link.pair.1).position);
    let margin = layout.radius + HALO + 2.0;
    (a.along(a.towards(b), margin), b.along(b.towards(a), margin))
}

pub(super) fn action(link: &Link) -> String {
    format!("link:{}-{}", link.pair.0, link.pair.1)
}

pub(super) fn draw(scene: &Scene, previous: Option<&Scene>, options: &StageOptions) -> Vec<VNode> {
    let draw_link = |link: &Link| {
        let key = link.pair.0.0.rotate_left(32) ^ link.pair.1.0;
        if previous.is_some_and(|previous| previous.links.contains(link)) {
            VNode::unchanged("g", key)
        } else {
            options.with_action(self::link(scene, link), action(link)).key(key)
        }
    };
    visible(scene).map(draw_link).collect()
}

fn link(scene: &Scene, link: &Link) -> VNode {
    let ((a, b), (from, to)) = (link.pair, ends(&scene.layout, link));
    let (middle, heading) = (from.lerp(to, 0.5), from.towards(to));
    let arrow = |heading| svg::arrowhead(middle.along(heading, 5.0), heading, 10.0);
    // If one direction still works, an arrow shows which.
    let cut_symbol = match (link.cut_forward, link.cut_backward) {
        (false, false) => None,
        (true, true) => Some(svg::cross(middle, 5.0)),
        (false, true) => Some(arrow(heading)),
        (true, false) => Some(arrow(to.towards(from))),
    };
    let state = match cut_symbol {
        Some(_) => "cut",
        None if link.has_faults() => "impaired",
        None if scene.network != Degradation::default() => "unreliable",
        None if scene.links.len() > PROMINENT_LINKS_MAX && scene.layout.zones.is_empty() => "faint",
        None => "intact",
    };
    let mut parts = vec![
        VNode::new("title").text(format!("Link {a}–{b}")),
        svg::line("hit-area", from, to),
        svg::line("wire", from, to),
    ];
    parts.extend(cut_symbol.map(|symbol| svg::path("cut-symbol", symbol)));
    for (sender, receiver, count) in [(a, b, link.traffic.0), (b, a, link.traffic.1)] {
        if count > 0 {
            let lane = scene.layout.lane(Some(sender), Some(receiver));
            let width = (1.0 + 1.5 * count as f64).min(12.0);
            parts
                .push(svg::line("traffic", lane.start, lane.end).lengths("stroke-width", &[width]));
        }
    }
    VNode::of("g", classes(&["link", state], &[("selected", link.selected)])).children(parts)
}
