//! Positions on the stage. The nodes form a ring, or one ring for each side of a partition.
//!
//! Lengths are in stage units. A large stage is magnified as a whole. A crowded stage keeps one
//! pixel per unit, so that text stays legible, and gets smaller nodes with fewer labels instead.

use crate::view::geometry::{Point, Rect};
use raft_kv_protocol::id::NodeId;
use raft_kv_sim::options::PLAYGROUND_NODES_MAX;

/// The largest cluster that the stage is designed for.
pub const NODES_MAX: usize = PLAYGROUND_NODES_MAX as usize;

/// The space around a node's body that its timer occupies.
pub const HALO: f64 = 10.0;

/// The height of one line of a label.
pub const LINE_HEIGHT: f64 = 16.0;

/// The gap between two sides of a partition. The divider runs through its middle.
const ZONE_GAP: f64 = 18.0;

/// The narrowest side of a partition that can hold its heading.
const ZONE_WIDTH_MIN: f64 = 76.0;

/// The distance of a lane from its link, which lets messages in opposite directions pass.
const LANE_OFFSET: f64 = 10.0;

/// Node radii and numbers of label lines, in order of preference.
const NODE_SIZES: [(f64, usize); 9] = [
    (52.0, 2),
    (42.0, 2),
    (36.0, 2),
    (31.0, 2),
    (27.0, 2),
    (27.0, 1),
    (22.0, 1),
    (22.0, 0),
    (18.0, 0),
];

/// The space that the page gives to the stage.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Viewport {
    /// The width, in CSS pixels.
    pub width: f64,
    /// The height, in CSS pixels.
    pub height: f64,
    /// Whether to reserve space for the client.
    pub has_client: bool,
}

impl Viewport {
    /// A typical stage on a laptop.
    pub const DEFAULT: Self = Self { width: 800.0, height: 430.0, has_client: true };

    /// The size of the stage, in stage units.
    fn stage_size(self, node_count: usize) -> (f64, f64) {
        // A hidden container measures 0 by 0 pixels.
        let (width, height) = (self.width.max(100.0), self.height.max(100.0));
        let roomy = match node_count {
            ..=1 => (610.0, 320.0),
            2..=5 => (700.0, 420.0),
            _ => (820.0, 480.0),
        };
        let magnification = (width / roomy.0).min(height / roomy.1).max(1.0);
        let scale = magnification.min(width / 280.0).min(height / 200.0);
        (width / scale, height / scale)
    }
}

/// The position of one node.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Slot {
    /// The node.
    pub id: NodeId,
    /// The centre of the node.
    pub position: Point,
    /// The direction away from the centre of the node's ring.
    pub outward: Point,
    /// The space for the node's label: above or below it, away from its links.
    pub label: Rect,
}

/// The column of the stage that holds one side of a partition.
#[derive(Clone, Debug, PartialEq)]
pub struct Zone {
    /// The nodes on this side, whether they are up or down.
    pub nodes: Vec<NodeId>,
    /// The column, including its heading.
    pub area: Rect,
}

impl Zone {
    /// Whether the heading needs two lines.
    pub fn is_narrow(&self) -> bool {
        self.area.width < 140.0
    }
}

/// The geometry of the stage.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Layout {
    /// The width of the stage.
    pub width: f64,
    /// The height of the stage.
    pub height: f64,
    /// The radius of a node's body.
    pub radius: f64,
    /// How many lines each node's label may have, from 0 to 2.
    pub label_lines: usize,
    /// The client's card: left of the nodes on a wide stage, and otherwise above them.
    pub client: Rect,
    /// The sides of a partition, from left to right. Empty if the nodes form a single ring.
    pub zones: Vec<Zone>,
    ids: Vec<NodeId>,
    slots: Vec<Slot>,
}

impl Layout {
    /// Arranges the nodes. `is_cut(from, to)` returns whether that direction of a link is cut.
    ///
    /// Groups that cannot exchange any message are moved apart, if the stage has space for that.
    pub fn new(
        ids: &[NodeId],
        viewport: Viewport,
        is_cut: &dyn Fn(NodeId, NodeId) -> bool,
    ) -> Self {
        let (width, height) = viewport.stage_size(ids.len());
        let (client, area) = divide_stage(width, height, ids.len(), viewport.has_client);
        let zones = zones(connected_groups(ids, is_cut), area);
        let mut layout = Self {
            width,
            height,
            radius: 0.0,
            label_lines: 0,
            client,
            zones,
            ids: ids.to_vec(),
            slots: Vec::new(),
        };
        if layout.zones.is_empty() || !layout.fit(area) {
            layout.zones.clear();
            layout.fit(area);
        }
        layout
    }

    /// The position of a node. An unknown node is at the centre of the stage.
    pub fn slot(&self, id: NodeId) -> Slot {
        let center = Point { x: self.width / 2.0, y: self.height / 2.0 };
        let known = self.slots.iter().find(|slot| slot.id == id).copied();
        known.unwrap_or_else(|| self.slot_at(id, center, Point::default()))
    }

    /// Every pair of nodes, in the order in which the nodes were given.
    pub fn pairs(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let ids = &self.ids;
        (0..ids.len()).flat_map(move |a| (a + 1..ids.len()).map(move |b| (ids[a], ids[b])))
    }

    /// The shapes that a node and its label cover.
    pub fn footprint(&self, slot: Slot) -> [Rect; 2] {
        [Rect::circle(slot.position, self.radius + HALO), slot.label]
    }

    /// Whether a divider runs between two nodes.
    pub fn separates(&self, a: NodeId, b: NodeId) -> bool {
        self.zones.iter().any(|zone| zone.nodes.contains(&a) != zone.nodes.contains(&b))
    }

    /// The x coordinates of the dividers between the zones.
    pub fn dividers(&self) -> impl Iterator<Item = f64> {
        self.zones.iter().skip(1).map(|zone| zone.area.origin().x - ZONE_GAP / 2.0)
    }

    /// The fraction of a lane that lies before the first divider, if it crosses one.
    pub fn divider_crossing(&self, lane: &Lane) -> Option<f64> {
        let fractions = self.dividers().map(|x| (x - lane.start.x) / (lane.end.x - lane.start.x));
        fractions.filter(|fraction| (0.0..1.0).contains(fraction)).reduce(f64::min)
    }

    /// Whether the client's card is a strip above the nodes.
    pub fn is_client_on_top(&self) -> bool {
        self.client.width > 2.0 * self.client.height
    }

    /// The point on the client's card where its messages start and end.
    pub fn client_port(&self) -> Point {
        let Rect { center, width, height, .. } = self.client;
        if !self.is_client_on_top() {
            return center.offset(width / 2.0, 0.0);
        }
        // The top node of a ring is directly below the middle of the card.
        center.offset(if self.ids.len() == 1 { 0.0 } else { -0.4 * width }, height / 2.0)
    }

    /// The path of messages between two nodes. `None` stands for the client.
    pub fn lane(&self, from: Option<NodeId>, to: Option<NodeId>) -> Lane {
        let port = |node| match node {
            Some(id) => (self.slot(id).position, self.radius + 5.0),
            None => (self.client_port(), 8.0),
        };
        let ((start, start_radius), (end, end_radius)) = (port(from), port(to));
        let heading = start.towards(end);
        Lane {
            start: start.along(heading, start_radius).along(heading.left(), LANE_OFFSET),
            end: end.along(heading, -end_radius).along(heading.left(), LANE_OFFSET),
            heading,
        }
    }

    /// Positions the nodes at the largest size that fits. Returns false if even the smallest nodes
    /// overlap.
    fn fit(&mut self, area: Rect) -> bool {
        let ids = &self.ids;
        // Larger nodes would leave too little of the links for messages to be followed.
        let radius_max = (area.width * area.height / (ids.len() + 3) as f64).sqrt() / 3.8;
        let sizes = NODE_SIZES.into_iter().filter(|(radius, _)| *radius <= radius_max.max(27.0));
        for size in sizes {
            (self.radius, self.label_lines) = size;
            self.slots.clear();
            let mut fits = true;
            if self.zones.is_empty() {
                self.slots = self.ring(ids, area, if ids.len() == 2 { -0.25 } else { 0.0 });
                fits = self.is_clear(&self.slots, area);
            }
            for zone in &self.zones {
                let area = zone.area.trim(0.0, if zone.is_narrow() { 42.0 } else { 28.0 });
                let mut rings = [0.0, -0.25].iter().map(|turn| self.ring(&zone.nodes, area, *turn));
                match rings.find(|ring| self.is_clear(ring, area)) {
                    Some(ring) => self.slots.extend(ring),
                    None => fits = false,
                }
            }
            if fits {
                return true;
            }
        }
        false
    }

    /// Spreads nodes clockwise over an ellipse that fills `area`. The first node is `rotation`
    /// turns from the top.
    fn ring(&self, ids: &[NodeId], area: Rect, rotation: f64) -> Vec<Slot> {
        if let [id] = ids {
            return vec![self.slot_at(*id, area.center, Point { x: 0.0, y: 1.0 })];
        }
        // Equal angles would crowd the nodes at the two ends of a wide ellipse.
        let correction = if ids.len() > 5 && area.width > 1.3 * area.height { 0.015 } else { 0.0 };
        let direction = |index: usize| {
            let turns = rotation + index as f64 / ids.len() as f64;
            Point::clockwise(turns - correction * Point::clockwise(2.0 * turns).x)
        };
        let directions: Vec<Point> = (0..ids.len()).map(direction).collect();
        // The middle of the unit ring on one axis, and the factor that stretches it over `space`.
        let stretch = |axis: fn(&Point) -> f64, space: f64| {
            let low = directions.iter().map(axis).fold(0.0, f64::min);
            let high = directions.iter().map(axis).fold(0.0, f64::max);
            ((low + high) / 2.0, space.max(0.0) / (high - low).max(1.0))
        };
        let (width, height) = self.node_extent();
        let (middle_x, scale_x) = stretch(|point| point.x, area.width - width - 8.0);
        let (middle_y, scale_y) = stretch(|point| point.y, area.height - height - 8.0);
        let scale_x = scale_x.min((scale_y * 1.6).max(32.0 * ids.len() as f64).max(110.0));
        let scale_y = scale_y.min((scale_x * 1.3).max(160.0));
        let slot = |(id, outward): (&NodeId, &Point)| {
            let (x, y) = ((outward.x - middle_x) * scale_x, (outward.y - middle_y) * scale_y);
            self.slot_at(*id, area.center.offset(x, y), *outward)
        };
        ids.iter().zip(&directions).map(slot).collect()
    }

    fn label_size(&self) -> (f64, f64) {
        ([0.0, 80.0, 96.0][self.label_lines], LINE_HEIGHT * self.label_lines as f64)
    }

    /// The width and height of a box around a node's centre that contains its label.
    fn node_extent(&self) -> (f64, f64) {
        let (diameter, (width, height)) = (2.0 * (self.radius + HALO), self.label_size());
        (diameter.max(width), diameter + 2.0 * height)
    }

    fn slot_at(&self, id: NodeId, position: Point, outward: Point) -> Slot {
        let (width, height) = self.label_size();
        let distance = self.radius + HALO + height / 2.0 + 2.0;
        let center = position.offset(0.0, if outward.y < -0.1 { -distance } else { distance });
        Slot { id, position, outward, label: Rect::new(center, width, height) }
    }

    /// Whether a ring stays within `area`, and none of its nodes and labels overlap.
    fn is_clear(&self, ring: &[Slot], area: Rect) -> bool {
        let collide = |a: Slot, b: Slot| {
            let others = self.footprint(b);
            a.position.distance(b.position) < 3.1 * self.radius
                || self.footprint(a).iter().any(|own| others.iter().any(|it| own.overlaps(*it)))
        };
        let (width, height) = self.node_extent();
        width <= area.width
            && height <= area.height
            && (0..ring.len()).all(|a| (0..a).all(|b| !collide(ring[a], ring[b])))
    }
}

/// Returns the client's card and the area for the nodes, centred on the stage together.
fn divide_stage(width: f64, height: f64, node_count: usize, has_client: bool) -> (Rect, Rect) {
    const CLIENT_WIDTH: f64 = 140.0;
    let is_wide = width >= 600.0 && width > 1.2 * height;
    let column = if has_client && is_wide { CLIENT_WIDTH + 18.0 } else { 0.0 };
    let useful_width =
        column + if node_count == 1 { 400.0 } else { 440.0 + 45.0 * node_count as f64 };
    let center = Point { x: width / 2.0, y: height / 2.0 };
    let area = Rect::new(center, useful_width.min(width - 4.0), height - 4.0);
    if !is_wide {
        let client = Rect::new(Point { y: 24.0, ..center }, area.width.min(360.0), 44.0);
        return (client, area.trim(0.0, if has_client { 50.0 } else { 0.0 }));
    }
    // A single node does not fill its area, so the pair is shifted to look centred.
    let shift =
        if node_count == 1 && has_client { ((width - area.width) / 2.0).min(70.0) } else { 0.0 };
    let area = Rect { center: center.offset(shift, 0.0), ..area };
    let client = Point { x: area.origin().x + CLIENT_WIDTH / 2.0, ..center };
    (Rect::new(client, CLIENT_WIDTH, 108.0), area.trim(column, 0.0))
}

/// The connected components of the network, ordered by their first node. A link connects two nodes
/// unless both of its directions are cut.
fn connected_groups(ids: &[NodeId], is_cut: &dyn Fn(NodeId, NodeId) -> bool) -> Vec<Vec<NodeId>> {
    let (mut remaining, mut groups) = (ids.to_vec(), Vec::new());
    while !remaining.is_empty() {
        let (mut group, mut visited) = (vec![remaining.remove(0)], 0);
        while let Some(&from) = group.get(visited) {
            group.extend(remaining.extract_if(.., |to| !is_cut(from, *to) || !is_cut(*to, from)));
            visited += 1;
        }
        groups.push(ids.iter().copied().filter(|id| group.contains(id)).collect());
    }
    groups
}

/// Divides `area` into one column per group. Returns none for a single group, or for too many.
fn zones(groups: Vec<Vec<NodeId>>, area: Rect) -> Vec<Zone> {
    let spare_width = area.width + ZONE_GAP - (ZONE_WIDTH_MIN + ZONE_GAP) * groups.len() as f64;
    if groups.len() < 2 || spare_width < 0.0 {
        return Vec::new();
    }
    // Two nodes are stacked, so they need little more width than one.
    let weight =
        |group: &Vec<NodeId>| group.len() as f64 * if group.len() == 2 { 0.7 } else { 1.0 };
    let total_weight: f64 = groups.iter().map(weight).sum();
    let mut left = area.origin().x;
    let zone = |nodes| {
        let width = ZONE_WIDTH_MIN + spare_width * weight(&nodes) / total_weight;
        let center = Point { x: left + width / 2.0, ..area.center };
        left += width + ZONE_GAP;
        Zone { nodes, area: Rect::new(center, width, area.height) }
    };
    groups.into_iter().map(zone).collect()
}

/// The path of messages in one direction of a link.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Lane {
    /// The point at the sender's edge.
    pub start: Point,
    /// The point at the receiver's edge.
    pub end: Point,
    /// The direction of travel.
    pub heading: Point,
}

impl Lane {
    /// The point at a fraction of the way, from 0 to 1.
    pub fn at(&self, fraction: f64) -> Point {
        self.start.lerp(self.end, fraction)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZES: [(f64, f64); 5] =
        [(370.0, 380.0), (800.0, 430.0), (800.0, 560.0), (1400.0, 560.0), (700.0, 900.0)];

    fn partitioned(count: u64, (width, height): (f64, f64), side: impl Fn(u64) -> u64) -> Layout {
        let ids: Vec<NodeId> = (1..=count).map(NodeId).collect();
        let viewport = Viewport { width, height, has_client: true };
        Layout::new(&ids, viewport, &|a, b| side(a.0) != side(b.0))
    }

    fn assert_no_overlap(layout: &Layout) {
        let mut occupied = vec![layout.client];
        for shape in layout.slots.iter().flat_map(|slot| layout.footprint(*slot)) {
            let Point { x, y } = shape.origin();
            assert!(x >= 0.0 && x + shape.width <= layout.width, "{layout:?}");
            assert!(y >= 0.0 && y + shape.height <= layout.height, "{layout:?}");
            assert!(!occupied.iter().any(|other| other.overlaps(shape)), "{layout:?}");
            occupied.push(shape);
        }
    }

    #[test]
    fn every_ring_and_two_way_partition_fits_without_shrinking_text() {
        for size in SIZES {
            for count in 1..=9 {
                for isolated in 0..count {
                    let layout = partitioned(count, size, |id| u64::from(id <= isolated));
                    assert_no_overlap(&layout);
                    assert_eq!(layout.zones.len(), if isolated == 0 { 0 } else { 2 });
                    assert!(layout.width <= size.0 && layout.slots.len() as u64 == count);
                }
            }
        }
    }

    #[test]
    fn three_way_partition_has_two_dividers_and_messages_stop_at_the_first() {
        for size in SIZES {
            let layout = partitioned(9, size, |id| id % 3);
            assert_no_overlap(&layout);
            let dividers: Vec<f64> = layout.dividers().collect();
            assert_eq!(dividers.len(), 2);
            let lane = layout.lane(Some(NodeId(3)), Some(NodeId(1)));
            let end = lane.at(layout.divider_crossing(&lane).unwrap());
            assert!((end.x - dividers[1]).abs() < 0.01);
        }
    }

    #[test]
    fn nodes_stay_in_one_ring_if_the_groups_do_not_fit_or_a_direction_works() {
        assert_eq!(partitioned(9, SIZES[0], |id| id), partitioned(9, SIZES[0], |_| 0));
        let one_way = Layout::new(&[1, 2, 3].map(NodeId), Viewport::DEFAULT, &|a, _| a.0 == 1);
        assert!(one_way.zones.is_empty());
    }

    #[test]
    fn nine_nodes_keep_their_labels_on_a_laptop() {
        for sides in 1..=3 {
            let layout = partitioned(9, SIZES[1], |id| id % sides);
            assert!(layout.radius >= 27.0 && layout.label_lines > 0, "{layout:?}");
        }
    }

    #[test]
    fn opposite_lanes_are_apart() {
        let layout = partitioned(5, SIZES[1], |_| 0);
        let (a, b) = (Some(NodeId(1)), Some(NodeId(3)));
        assert!(layout.lane(a, b).at(0.5).distance(layout.lane(b, a).at(0.5)) > 15.0);
    }
}
