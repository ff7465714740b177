//! The messages in flight.

use super::options::StageOptions;
use crate::render::format::{classes, term_class};
use crate::render::vnode::{VNode, points};
use crate::render::{shapes, svg};
use crate::simulation::message::MessageKind;
use crate::view::geometry::Point;
use crate::view::scene::{Message, Scene};
use std::collections::BTreeMap;

/// How close to a message a click must be, in stage units.
pub const HIT_RADIUS: f64 = 16.0;

/// The most messages that are drawn individually.
const INDIVIDUAL_MAX: usize = 80;

/// How messages are drawn.
///
/// Browsers recompute the style and geometry of each element that moves, which takes a third of a
/// frame for 150 messages. The dense modes draw all messages with the same symbol as one element.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MessageMode {
    /// Each message is an element.
    Individual,
    /// Messages are batched. Their motion shows their direction.
    DenseMoving,
    /// Messages are batched. Their tails show their direction.
    DenseStill,
}

impl MessageMode {
    /// The mode for the next frame. Hysteresis keeps the tails from flickering during playback.
    pub fn next(self, message_count: usize, is_moving: bool) -> Self {
        let stays_dense = is_moving && self != Self::Individual;
        if message_count <= if stays_dense { INDIVIDUAL_MAX / 2 } else { INDIVIDUAL_MAX } {
            Self::Individual
        } else if is_moving {
            Self::DenseMoving
        } else {
            Self::DenseStill
        }
    }
}

pub(super) fn draw(
    scene: &Scene,
    previous: Option<&Scene>,
    mode: MessageMode,
    options: &StageOptions,
) -> Vec<VNode> {
    // Messages are grouped by shape and sorted by ID. New elements are then appended, and a seek
    // can reuse each element for another message without restyling it.
    let mut groups: BTreeMap<(bool, u64), Vec<&Message>> = BTreeMap::new();
    for message in &scene.messages {
        let is_marked = message.lost || message.held || message.delayed || message.selected;
        let is_individual = mode == MessageMode::Individual || is_marked;
        let key = if is_individual { layer(message) } else { batch_key(message) };
        let group = groups.entry((is_individual, key)).or_default();
        group.insert(group.partition_point(|other| other.id < message.id), message);
    }
    let previous = previous.map_or(&[][..], |previous| &previous.messages);
    let draw_message = |message: &Message| {
        if previous.iter().any(|old| old.id == message.id && old.looks_like(message)) {
            VNode::unchanged("g", message.id).at(message.position)
        } else if options.interactive || options.selectable_messages {
            individual(message).set("data-action", format!("message:{}", message.id))
        } else {
            individual(message)
        }
    };
    let draw_group = |((is_individual, key), messages): ((bool, u64), Vec<&Message>)| {
        if is_individual {
            VNode::new("g").key(key).children(messages.into_iter().map(draw_message))
        } else {
            batch(key, &messages, mode == MessageMode::DenseStill)
        }
    };
    groups.into_iter().map(draw_group).collect()
}

/// The stacking order. Rare messages are in front of common ones.
fn layer(message: &Message) -> u64 {
    let rarity = match message.kind {
        MessageKind::Heartbeat => 0,
        MessageKind::Append(_) => 1,
        MessageKind::Forward => 2,
        MessageKind::Snapshot => 3,
        MessageKind::PreVote | MessageKind::Vote | MessageKind::TimeoutNow => 4,
    };
    2 * rarity + u64::from(message.reply.is_none())
}

/// Identifies a message's symbol and term. Keys sort by layer, and never equal a layer's number.
fn batch_key(message: &Message) -> u64 {
    let variant = match message.kind {
        MessageKind::Append(entries) if message.reply.is_none() => entries as u64,
        MessageKind::PreVote => 1,
        MessageKind::TimeoutNow => 2,
        _ => 0,
    };
    (layer(message) + 1) << 56
        | u64::from(message.reply == Some(false)) << 55
        | (variant & 0x7f_ffff) << 32
        | message.term.0 & 0xffff_ffff
}

/// Draws messages with the same symbol as markers on the vertices of an invisible polyline.
fn batch(key: u64, messages: &[&Message], has_tails: bool) -> VNode {
    let first = messages[0];
    let marker = VNode::new("marker")
        .set("id", format!("batch-{key}"))
        .set("markerUnits", "userSpaceOnUse")
        .set("overflow", "visible")
        .children(shapes::message(first.kind, first.reply));
    // `marker-mid` skips the first and last vertex.
    let (mut vertices, mut tails) = (vec![first.position], String::new());
    for message in messages {
        vertices.push(message.position);
        if has_tails {
            tails += &svg::polyline(&tail(message.position, message.heading));
        }
    }
    vertices.push(first.position);
    let line = VNode::new("polyline")
        .set("marker-mid", format!("url(#batch-{key})"))
        .set("points", points(&vertices));
    VNode::of("g", format!("batch {}", term_class(first.term))).key(key).children(vec![
        svg::path("tail", tails),
        marker,
        line,
    ])
}

/// A triangle that points back to the sender, so that a paused message shows its direction.
fn tail(position: Point, heading: Point) -> [Point; 3] {
    let side = |distance| position.along(heading.left(), distance);
    [side(4.5), position.along(heading, -32.0), side(-4.5)]
}

fn individual(message: &Message) -> VNode {
    const CROSS: &str = "M-7-7l14 14m0-14l-14 14";
    const PAUSE: &str = "M-3-24v9m6 0v-9";
    const HOURGLASS: &str = "M-4-25h8l-8 10h8z";
    let marks = [(CROSS, message.lost), (PAUSE, message.held), (HOURGLASS, message.delayed)];
    let mark = marks.into_iter().find(|(_, applies)| *applies);
    let states = [
        ("lost", message.lost),
        ("held", message.held),
        ("delayed", message.delayed),
        ("selected", message.selected),
    ];
    VNode::of("g", classes(&["message", term_class(message.term)], &states))
        .key(message.id)
        .at(message.position)
        .child(svg::circle("hit-area", HIT_RADIUS))
        .child(VNode::polygon("tail", &tail(Point::default(), message.heading)))
        .children(shapes::message(message.kind, message.reply))
        .children(mark.map(|(path, _)| svg::path("fault-mark", path)))
}
