//! The nodes and their election timers.

use super::node_text;
use super::options::StageOptions;
use crate::render::format::{classes, term_class, truncate};
use crate::render::svg;
use crate::render::vnode::{VNode, decimal, length};
use crate::simulation::role::Role;
use crate::view::geometry::{Point, Rect};
use crate::view::layout::{HALO, LINE_HEIGHT};
use crate::view::scene::{Ballot, BallotState, Link, Membership, Node, Scene};
use raft_kv_admin::health::capitalize;

/// The smallest radius of a node that has space for a crown and for the word "term".
const DETAILED_RADIUS_MIN: f64 = 26.0;

/// The radius of a vote dot.
const DOT_RADIUS: f64 = 6.5;

/// The rings that drain until a timeout. They are a separate layer because they change in every
/// frame, and the nodes rarely do.
pub(super) fn timers(scene: &Scene, options: &StageOptions) -> Vec<VNode> {
    let radius = scene.layout.radius + 6.5;
    let timer = |node: &Node| {
        let percent = 100.0 * node.timer_fraction?.clamp(0.0, 1.0);
        let ring = svg::circle(if percent < 20.0 { "timer urgent" } else { "timer" }, radius)
            .set("pathLength", "100")
            .set("stroke-dasharray", format!("0 {} {}", length(100.0 - percent), length(percent)))
            .set("transform", "rotate(-90)");
        let class = if options.dims(node.id) { "dimmed" } else { "" };
        let parts = vec![svg::circle("timer-track", radius), ring];
        Some(svg::group(class, parts).key(node.id.0).at(node.position))
    };
    scene.nodes.iter().filter(|_| options.show_timers).filter_map(timer).collect()
}

pub(super) fn draw(scene: &Scene, previous: Option<&Scene>, options: &StageOptions) -> Vec<VNode> {
    // A node's texts also depend on these parts of the scene.
    let cuts = |link: &Link| (link.cut_forward, link.cut_backward);
    let previous = previous.filter(|previous| {
        previous.joint == scene.joint
            && previous.links.iter().map(cuts).eq(scene.links.iter().map(cuts))
            && node_text::sole_leader(previous) == node_text::sole_leader(scene)
    });
    let draw_node = |node: &Node| {
        let Node { timer_fraction, timer_us, .. } = *node;
        let old = previous.and_then(|previous| previous.node(node.id));
        if old.is_some_and(|old| Node { timer_fraction, timer_us, ..old.clone() } == *node) {
            VNode::unchanged("g", node.id.0)
        } else {
            self::node(scene, node, options)
        }
    };
    scene.nodes.iter().map(draw_node).collect()
}

fn node(scene: &Scene, node: &Node, options: &StageOptions) -> VNode {
    let radius = scene.layout.radius;
    let role = if options.show_roles || !node.role.is_up() { node.role } else { Role::Follower };
    let states = [
        ("offline", !role.is_up()),
        ("non-member", node.membership == Membership::NonMember),
        ("selected", node.selected),
        ("dimmed", options.dims(node.id)),
    ];
    let mut parts = vec![svg::circle("hit-area", radius + HALO + 1.0), body(node, radius)];
    parts.extend(face(node, role, radius, options.show_terms));
    parts.extend(label(scene, node, options));
    parts.extend(tags(scene, node));
    if options.show_roles {
        parts.extend(vote_dots(&node.ballots, radius + 3.0));
    }
    let element = VNode::of("g", classes(&["node", role.name(), term_class(node.term)], &states))
        .key(node.id.0)
        .at(node.position)
        .set("data-node", node.id.to_string())
        .set("data-role", node.role.name())
        .set("data-term", node.term.to_string())
        .child(VNode::new("title").text(node_text::accessible_name(scene, node, options)))
        .child(VNode::new("g").set("aria-hidden", "true").children(parts));
    if !options.interactive {
        return element.set("role", "img");
    }
    element
        .set("data-action", format!("select:{}", node.id))
        .set("role", "button")
        .set("tabindex", "0")
        .flag("aria-pressed", node.selected)
}

/// A circle for a voter, and a square for any other node.
fn body(node: &Node, radius: f64) -> VNode {
    if node.membership == Membership::Voter {
        return svg::circle("node-body", radius);
    }
    svg::rect("node-body", Rect { rounding: 10.0, ..Rect::circle(Point::default(), 0.92 * radius) })
}

/// The contents of the body: the ID, the term and the leader's crown.
fn face(node: &Node, role: Role, radius: f64, show_term: bool) -> Vec<VNode> {
    let row = |fraction: f64| Point { x: 0.0, y: radius * fraction };
    let (show_term, is_detailed) = (show_term && role.is_up(), radius >= DETAILED_RADIUS_MIN);
    let id = truncate(&node.id.to_string(), 6);
    let id_size = (radius * (2.2 / id.len() as f64).min(0.68)).max(12.0);
    let id_row = match (show_term, is_detailed) {
        (false, _) => 0.0,
        (true, true) => -0.12,
        (true, false) => -0.3,
    };
    let mut parts = vec![svg::text("node-id", row(id_row), &id).lengths("font-size", &[id_size])];
    if show_term {
        let prefix = if is_detailed && node.term.0 < 1_000 { "term " } else { "t" };
        let class = if radius > 40.0 { "node-term large" } else { "node-term" };
        parts.push(svg::text(class, row(0.42), &format!("{prefix}{}", node.term)));
    }
    if role == Role::Leader && is_detailed {
        let crown = svg::path("crown", "M-8-21l-2-10 5.5 4L0-34l4.5 7 5.5-4-2 10z");
        parts.push(crown.set("transform", format!("scale({})", decimal(radius / 40.0, 2))));
    }
    if !role.is_up() {
        parts.push(svg::path("offline-mark", svg::cross(row(0.58), radius * 0.12)));
    }
    parts
}

/// The role, and below it a detail or the caller's caption, as far as the layout has space.
fn label(scene: &Scene, node: &Node, options: &StageOptions) -> Vec<VNode> {
    let capacity = scene.layout.label_lines;
    let mut lines = Vec::new();
    if options.show_roles || !node.role.is_up() {
        let class = if capacity < 2 { "node-role compact" } else { "node-role" };
        lines.push((class, capitalize(node.role_label())));
    }
    if let Some(caption) = options.caption(node.id) {
        lines.truncate(capacity.saturating_sub(1));
        lines.push(("node-caption", truncate(caption, 18)));
    } else {
        let detail = node_text::detail(scene, node, options).filter(|_| options.show_roles);
        lines.extend(detail.map(|detail| ("node-detail", detail)));
        lines.truncate(capacity);
    }
    let margin = scene.layout.radius + HALO + 3.0;
    let height = LINE_HEIGHT * lines.len() as f64;
    let top = if is_label_above(scene, node) { -margin - height } else { margin };
    let line = |(index, (class, text)): (usize, (&'static str, String))| {
        svg::text(class, Point { x: 0.0, y: top + LINE_HEIGHT * (index as f64 + 0.5) }, &text)
    };
    lines.into_iter().enumerate().map(line).collect()
}

fn is_label_above(scene: &Scene, node: &Node) -> bool {
    scene.layout.slot(node.id).label.center.y < node.position.y
}

/// At most two pills, on the side opposite the label. The accessible name lists all tags.
fn tags(scene: &Scene, node: &Node) -> Vec<VNode> {
    let tags = node_text::tags(scene, node);
    let direction = if is_label_above(scene, node) { 1.0 } else { -1.0 };
    let overflow = (tags.len() > 2).then(|| format!("+{} more", tags.len() - 1));
    let pill = |(index, tag): (usize, &&str)| {
        let y = direction * (scene.layout.radius + 5.0 + 19.0 * index as f64);
        let class = if index < node.machine.labels().count() { "pill fault" } else { "pill" };
        let text = overflow.as_deref().filter(|_| index == 1).unwrap_or(tag);
        svg::pill(class, Point { x: 0.0, y }, text)
    };
    tags.iter().take(2).enumerate().map(pill).collect()
}

/// The votes on a candidate's edge. Each faces its voter, unless that would make dots overlap.
fn vote_dots(ballots: &[Ballot], distance: f64) -> Vec<VNode> {
    let overlap =
        |a: &Ballot, b: &Ballot| a.direction.distance(b.direction) * distance < 2.0 * DOT_RADIUS;
    let is_crowded = (0..ballots.len()).any(|a| (0..a).any(|b| overlap(&ballots[a], &ballots[b])));
    let dot = |(index, ballot): (usize, &Ballot)| {
        let evenly_spaced = Point::clockwise(index as f64 / ballots.len() as f64);
        let direction = if is_crowded { evenly_spaced } else { ballot.direction };
        vote_dot(ballot).at(Point::default().along(direction, distance))
    };
    ballots.iter().enumerate().map(dot).collect()
}

fn vote_dot(ballot: &Ballot) -> VNode {
    let (class, symbol) = match ballot.state {
        BallotState::Pending => ("ballot", ""),
        BallotState::InFlight => ("ballot in-flight", "M-6 0A6 6 0 0 0 6 0Z"),
        BallotState::Granted => ("ballot granted", "M-3 .4l2 2 4-4.6"),
        BallotState::Rejected => ("ballot rejected", "M-2.5-2.5l5 5m0-5l-5 5"),
    };
    svg::group(class, vec![svg::circle("", DOT_RADIUS), svg::path("", symbol)])
}
