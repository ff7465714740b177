//! The sides of a network partition, and whether each has a majority.

use crate::render::svg;
use crate::render::vnode::VNode;
use crate::view::geometry::{Point, Rect};
use crate::view::layout::{HALO, LINE_HEIGHT, Zone};
use crate::view::scene::{Node, Scene, Side};
use raft_kv_protocol::id::NodeId;

/// Shaded columns with dividers if the layout has moved the sides apart. Otherwise, as when links
/// are cut in one direction, each side is shaded within the ring.
pub(super) fn draw(scene: &Scene) -> Vec<VNode> {
    let layout = &scene.layout;
    if layout.zones.is_empty() {
        return scene.sides.iter().map(|side| shade(scene, side)).collect();
    }
    let top = layout.zones[0].area.origin().y;
    let divider =
        |x| svg::line("divider", Point { x, y: top }, Point { x, y: layout.height - 4.0 });
    let zones = layout.zones.iter().map(|zone| self::zone(scene, zone));
    zones.chain(layout.dividers().map(divider)).collect()
}

/// A side's heading, such as "majority: 3 of 5".
pub(super) fn heading(scene: &Scene, side: &Side) -> String {
    let count = scene.count_voters(&|node| side.nodes.contains(&node.id) && node.can_vote());
    let total = side.own_voter_count.unwrap_or_else(|| scene.voters().count());
    match (scene.joint.is_some(), side.has_quorum) {
        (true, true) => "majority: old and new".to_owned(),
        (true, false) => "no majority: needs both".to_owned(),
        // Only an injected bug accepts a minority.
        (false, true) if 2 * count <= total => format!("false quorum: {count} of {total}"),
        (false, true) => format!("majority: {count} of {total}"),
        (false, false) => format!("no majority: {count} of {total}"),
    }
}

fn class(side: &Side) -> &'static str {
    if side.has_quorum { "side majority" } else { "side minority" }
}

fn shade(scene: &Scene, side: &Side) -> VNode {
    // Nodes in ring order form a convex polygon, which a wide stroke inflates.
    let members = scene.nodes.iter().filter(|node| side.nodes.contains(&node.id));
    let corners: Vec<Point> = members.map(|node| node.position).collect();
    let shade = svg::path("shade", svg::polyline(&corners) + "Z")
        .lengths("stroke-width", &[2.0 * (scene.layout.radius + HALO + 4.0)]);
    svg::group(class(side), vec![shade])
}

fn zone(scene: &Scene, zone: &Zone) -> VNode {
    let side = strongest_side(scene, zone);
    let heading = heading(scene, &side);
    let lines = if zone.is_narrow() { heading.split(": ").collect() } else { vec![&*heading] };
    let mut parts = vec![svg::rect("zone", Rect { rounding: 14.0, ..zone.area })];
    for (index, line) in lines.into_iter().enumerate() {
        let y = zone.area.origin().y + LINE_HEIGHT * (index + 1) as f64;
        parts.push(svg::text("side-name", Point { y, ..zone.area.center }, line));
    }
    svg::group(class(&side), parts)
}

/// The side in a zone that is closest to a quorum. Further cuts can split a zone into several.
fn strongest_side(scene: &Scene, zone: &Zone) -> Side {
    let inside =
        scene.sides.iter().filter(|side| side.nodes.iter().all(|id| zone.nodes.contains(id)));
    if let Some(side) = inside.max_by_key(|side| (side.has_quorum, side.nodes.len())) {
        return side.clone();
    }
    // The scene lists no side if this zone's nodes are all down, or those of the other zones are.
    let votes =
        |id: &&NodeId| zone.nodes.contains(id) && scene.node(**id).is_some_and(Node::can_vote);
    let has_majority =
        |voters: &Vec<NodeId>| 2 * voters.iter().filter(votes).count() > voters.len();
    let has_quorum = match &scene.joint {
        Some(configurations) => configurations.iter().all(has_majority),
        None => has_majority(&scene.voters().map(|node| node.id).collect()),
    };
    Side { nodes: zone.nodes.clone(), has_quorum, own_voter_count: None }
}
