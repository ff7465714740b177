//! Labels for network faults and messages, positioned so that they cover neither nodes nor each
//! other.

use super::options::StageOptions;
use super::{links, partition};
use crate::render::svg;
use crate::render::vnode::VNode;
use crate::view::geometry::{Point, Rect};
use crate::view::scene::{Degradation, Link, Message, Scene};
use raft_kv_protocol::order::Order as _;

/// Steps away from a label's ideal position, in order of preference.
const STEPS: [f64; 11] = [0.0, -1.0, 1.0, -2.0, 2.0, -3.0, 3.0, -4.0, 4.0, -5.0, 5.0];

/// The radius of the space that a message's symbol takes.
const SYMBOL_RADIUS: f64 = 10.0;

pub(super) fn draw(scene: &Scene, options: &StageOptions) -> Vec<VNode> {
    let layout = &scene.layout;
    let mut space = FreeSpace { scene, occupied: Vec::new() };
    let mut labels = Vec::new();
    if let Some(text) = describe("all links", scene.network) {
        labels.extend(space.insert("pill fault", Point { x: 0.0, y: 10.0 }, &text));
    }
    for side in scene.sides.iter().filter(|side| layout.zones.is_empty() && side.nodes.len() > 1) {
        let weight = 1.0 / side.nodes.len() as f64;
        let positions = side.nodes.iter().map(|id| layout.slot(*id).position);
        let center = positions.fold(Point::default(), |sum, position| sum.along(position, weight));
        labels.extend(space.insert("pill", center, &partition::heading(scene, side)));
    }
    for link in links::visible(scene).filter(|link| link.has_faults()) {
        let (from, to) = links::ends(layout, link);
        for text in link_texts(link).into_iter().flatten() {
            // Without space for its label, the link is still dashed and can be inspected.
            let label = space.insert("pill fault", from.lerp(to, 0.5), &text);
            labels.extend(label.map(|label| options.with_action(label, links::action(link))));
        }
    }
    if options.names_messages {
        labels.extend(message_names(&mut space));
    }
    labels
}

/// Names one message of each kind: the selected one, or else the oldest with free space beside it.
fn message_names(space: &mut FreeSpace<'_>) -> Vec<VNode> {
    let mut messages: Vec<&Message> = space.scene.messages.iter().filter(|it| !it.lost).collect();
    messages.order_by(|message| (!message.selected, message.id));
    let symbols = messages.iter().map(|message| Rect::circle(message.position, SYMBOL_RADIUS));
    space.occupied().extend(symbols);
    let (mut names, mut labels) = (Vec::new(), Vec::new());
    for message in messages {
        let name = message.kind.label(message.reply.is_some()).filter(|it| !names.contains(it));
        if let Some(label) = name.as_ref().and_then(|name| space.insert_beside(message, name)) {
            labels.push(label);
            names.extend(name);
        }
    }
    labels
}

/// One text for each degraded direction, or a single text if both are the same.
fn link_texts(&Link { pair: (a, b), forward, backward, .. }: &Link) -> [Option<String>; 2] {
    if forward == backward {
        return [describe(&format!("{a}–{b}"), forward), None];
    }
    [describe(&format!("{a}→{b}"), forward), describe(&format!("{b}→{a}"), backward)]
}

fn describe(subject: &str, degradation: Degradation) -> Option<String> {
    let delay = match degradation.delay_ms {
        0 => String::new(),
        ms if ms % 1_000 == 0 || ms > 10_000 => format!(" +{} s", ms / 1_000),
        ms => format!(" +{ms} ms"),
    };
    match degradation.loss_percent {
        0 if delay.is_empty() => None,
        0 => Some(format!("{subject}{delay}")),
        percent => Some(format!("{subject}{delay} {percent}% loss")),
    }
}

struct FreeSpace<'a> {
    scene: &'a Scene,
    /// Filled on first use, since most frames have no labels.
    occupied: Vec<Rect>,
}

impl FreeSpace<'_> {
    fn occupied(&mut self) -> &mut Vec<Rect> {
        if self.occupied.is_empty() {
            self.occupied = obstacles(self.scene);
        }
        &mut self.occupied
    }

    /// Draws a label that touches `message`, if there is space on any side of it.
    fn insert_beside(&mut self, message: &Message, text: &str) -> Option<VNode> {
        let (layout, bounds) = (&self.scene.layout, svg::pill_bounds(message.position, text));
        let gap = SYMBOL_RADIUS + 7.0;
        let (dx, dy) = (bounds.width / 2.0 + gap, bounds.height / 2.0 + gap);
        // The side away from the link comes first.
        let Point { x, y } = message.heading.left();
        let (dx, dy) = (dx.copysign(x), dy.copysign(y));
        let (beside, above) = ((dx, 0.0), (0.0, dy));
        let sides = if x.abs() > y.abs() { [beside, above] } else { [above, beside] };
        let offsets = sides.into_iter().chain(sides.map(|(dx, dy)| (-dx, -dy)));
        let mut places =
            offsets.map(|(dx, dy)| Rect { center: bounds.center.offset(dx, dy), ..bounds });
        let place = places.find(|place| {
            let Point { x, y } = place.origin();
            (0.0..=layout.width - place.width).contains(&x)
                && (0.0..=layout.height - place.height).contains(&y)
                && !self.occupied.iter().any(|other| other.overlaps(*place))
        })?;
        self.occupied.push(place);
        Some(svg::pill("pill message-name", place.center, text))
    }

    /// Draws a label at the free position nearest to `ideal`, if there is one.
    fn insert(&mut self, class: &'static str, ideal: Point, text: &str) -> Option<VNode> {
        self.occupied();
        let (layout, bounds) = (&self.scene.layout, svg::pill_bounds(ideal, text));
        let mut best: Option<Rect> = None;
        for (column, row) in STEPS.iter().flat_map(|column| STEPS.map(|row| (column, row))) {
            let Point { x, y } = ideal.offset(28.0 * column, 20.0 * row);
            let center = Point {
                x: x.max(bounds.width / 2.0).min(layout.width - bounds.width / 2.0),
                y: y.max(bounds.height / 2.0).min(layout.height - bounds.height / 2.0),
            };
            let candidate = Rect { center, ..bounds };
            if best.is_none_or(|best| center.distance(ideal) < best.center.distance(ideal))
                && !self.occupied.iter().any(|other| other.overlaps(candidate))
            {
                best = Some(candidate);
            }
        }
        self.occupied.extend(best);
        Some(svg::pill(class, best?.center, text))
    }
}

fn obstacles(scene: &Scene) -> Vec<Rect> {
    let layout = &scene.layout;
    let mut obstacles = vec![layout.client];
    for node in &scene.nodes {
        obstacles.extend(layout.footprint(layout.slot(node.id)));
    }
    for area in layout.zones.iter().map(|zone| zone.area) {
        obstacles.push(Rect::new(Point { y: area.origin().y + 20.0, ..area.center }, 130.0, 40.0));
    }
    for link in links::visible(scene).filter(|link| link.cut_forward || link.cut_backward) {
        let (from, to) = links::ends(layout, link);
        obstacles.push(Rect::circle(from.lerp(to, 0.5), 8.0));
    }
    obstacles
}
