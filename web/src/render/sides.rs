//! Lines and areas round nodes: who reaches whom, and who votes while two sets of voters count.

use crate::render::stage::RING;
use crate::render::vnode::{VNode, length};
use crate::simulation::role::Role;
use crate::view::layout::{Point, hull};
use crate::view::scene::{Node, Scene, Side};
use raft_core::id::NodeId;

/// How far outside the middle of its nodes a side has its words: the first where no node is in the
/// way.
const NAME_OUTWARDS: [f64; 6] = [22.0, 75.0, 0.0, -25.0, -50.0, -75.0];

/// How wide these words are, about.
const NAME_WIDE: f64 = 120.0;

/// A soft area round the nodes that reach each other.
pub(super) fn area(scene: &Scene, side: &Side) -> VNode {
    let points: Vec<Point> = scene
        .nodes
        .iter()
        .filter(|node| side.nodes.contains(&node.id))
        .map(|node| node.position)
        .collect();
    let thick = 2.0 * (scene.layout.radius + RING + 12.0);
    let key = side.nodes.first().map_or(0, |node| node.0);
    let class = if side.has_quorum { "side" } else { "side minority" };
    let area = VNode::polygon("area", &hull(&points)).lengths("stroke-width", &[thick]);
    VNode::of("g", class).key(key).child(area)
}

/// Whether those who reach each other are a majority; one node alone needs no words for it.
pub(super) fn name(scene: &Scene, side: &Side) -> Option<VNode> {
    let ((at, words), key) = (name_at(scene, side)?, side.nodes.first()?.0);
    Some(VNode::of("text", "side-name").key(key).lengths("x y", &[at.x, at.y]).text(words))
}

/// The place of that name, and its words.
pub(super) fn name_at(scene: &Scene, side: &Side) -> Option<(Point, String)> {
    let is_here = |node: &&Node| side.nodes.contains(&node.id);
    let points: Vec<Point> = scene.nodes.iter().filter(is_here).map(|node| node.position).collect();
    if points.len() < 2 {
        return None;
    }
    let all = scene.voters().count();
    let count = scene.count_voters(&|node| is_here(&node) && node.can_vote());
    let words = match (scene.joint.is_some(), side.has_quorum) {
        (true, true) => "majorities of both".to_owned(),
        (true, false) => "no majority of both".to_owned(),
        // By code that makes a mistake.
        (false, true) if 2 * count <= all => format!("taken for enough: {count} of {all}"),
        (false, true) => format!("a majority: {count} of {all}"),
        (false, false) => format!("no majority: {count} of {all}"),
    };
    let mean = |of: fn(&Point) -> f64| points.iter().map(of).sum::<f64>() / points.len() as f64;
    let mid = Point { x: mean(|point| point.x), y: mean(|point| point.y) };
    // Outwards, where fewer lines cross and the other side has no words; or inwards, if no node is
    // in the way; or where there is most room.
    let outwards = scene.layout.center().towards(mid);
    let room = |at: &Point| {
        let apart = |node: &Node| {
            let beside = ((node.position.x - at.x).abs() - NAME_WIDE / 2.0).max(0.0);
            // A crown stands above its node, and on a narrow stage the role below.
            let taller = match at.y < node.position.y {
                true if node.role == Role::Leader => 19.0,
                false if scene.layout.narrow => 30.0,
                _ => 0.0,
            };
            let off = ((node.position.y - at.y).abs() - taller).max(0.0);
            Point::default().distance(Point { x: beside, y: off })
        };
        scene.nodes.iter().map(apart).fold(f64::MAX, f64::min)
    };
    let on_stage = |at: Point| Point {
        x: at.x.clamp(NAME_WIDE / 2.0, scene.layout.width - NAME_WIDE / 2.0),
        y: at.y.clamp(16.0, scene.layout.height - 6.0),
    };
    let places = NAME_OUTWARDS.iter().map(|by| on_stage(mid.along(outwards, *by)));
    let is_free = |at: &Point| room(at) > scene.layout.radius + RING;
    let widest = || places.clone().max_by(|one, other| room(one).total_cmp(&room(other)));
    let at = places.clone().find(is_free).or_else(widest).unwrap_or(mid);
    Some((at, words))
}

/// The old voters and the new while both count, each set with a line round it.
pub(super) fn sets(scene: &Scene) -> Vec<VNode> {
    let around = |set: &[NodeId], by: f64| {
        let is_in = |node: &&Node| set.contains(&node.id);
        let points: Vec<Point> =
            scene.nodes.iter().filter(is_in).map(|node| node.position).collect();
        let (corners, by) = (hull(&points), scene.layout.radius + RING + by);
        let is_clear = |node: &Node| is_beyond(&corners, node.position, by + scene.layout.radius);
        match scene.nodes.iter().filter(|node| !is_in(node)).all(is_clear) {
            true => outline(&points, by),
            // Where one who is not in the set is in the way, each has a line of its own.
            false => points.iter().map(|point| outline(&[*point], by)).collect(),
        }
    };
    let set = |class, set: &[NodeId], by| VNode::of("path", class).set("d", around(set, by));
    match &scene.joint {
        // The lines keep apart where they go the same way.
        Some([old, new]) => vec![set("set old", old, 4.0), set("set", new, 9.0)],
        None => Vec::new(),
    }
}

/// In which set a node is, if in one alone.
pub(super) fn set_of(scene: &Scene, node: NodeId) -> Option<&'static str> {
    let [old, new] = scene.joint.as_ref()?.each_ref().map(|set| set.contains(&node));
    match (old, new) {
        (true, false) => Some("old set"),
        (false, true) => Some("new set"),
        _ => None,
    }
}

/// Whether a point is further than this beyond some side of a convex shape.
fn is_beyond(corners: &[Point], point: Point, by: f64) -> bool {
    let next = corners.iter().cycle().skip(1);
    corners.iter().zip(next).any(|(from, to)| {
        let heading = from.towards(*to);
        (point.x - from.x) * heading.y - (point.y - from.y) * heading.x > by
    })
}

/// The line round some points at a distance: straight along them, and round at the corners.
fn outline(points: &[Point], by: f64) -> String {
    let mut corners = hull(points);
    if let [alone] = corners[..] {
        // Round a single one there is a way only if there are two.
        corners.push(Point { x: alone.x + 0.1, ..alone });
    }
    let next = corners.iter().cycle().skip(1);
    let sides = corners.iter().zip(next).map(|(from, to)| {
        let heading = from.towards(*to);
        let outwards = Point { x: heading.y, y: -heading.x };
        [from, to].map(|corner| corner.along(outwards, by))
    });
    let sides: Vec<[Point; 2]> = sides.collect();
    let Some([start, _]) = sides.first() else { return String::new() };
    let round = length(by);
    let turns = sides.iter().cycle().skip(1).zip(&sides);
    let along = turns.map(|([next, _], [_, end])| format!("L{end} A{round} {round} 0 0 1 {next}"));
    format!("M{start} {}Z", along.collect::<String>())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn point_is_beyond_a_side_and_not_inside_or_too_near() {
        let point = |x: f64, y: f64| Point { x, y };
        let square = [point(0.0, 0.0), point(9.0, 0.0), point(9.0, 9.0), point(0.0, 9.0)];
        let is_beyond = |x, y| is_beyond(&square, point(x, y), 5.0);
        assert!(is_beyond(4.0, -6.0) && is_beyond(15.0, 4.0) && is_beyond(4.0, 15.0));
        assert!(!is_beyond(4.0, -4.0) && !is_beyond(4.0, 4.0) && !is_beyond(13.0, 4.0));
    }

    #[test]
    fn line_round_nodes_keeps_its_distance_on_the_outside() {
        let point = |x: f64, y: f64| Point { x, y };
        assert_eq!(outline(&[], 5.0), "");
        let square = [point(0.0, 0.0), point(9.0, 0.0), point(9.0, 9.0), point(0.0, 9.0)];
        let line = outline(&square, 5.0);
        for corner in ["0 -5", "9 -5", "14 0", "14 9", "9 14", "0 14", "-5 9", "-5 0"] {
            assert!(line.contains(corner), "{corner} in {line}");
        }
        let circle = outline(&square[..1], 5.0);
        assert!(circle.contains("0 -5") && circle.contains("0 5"), "{circle}");
    }
}
