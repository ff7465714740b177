//! The messages on the stage: each an element of its own, or, in a crowd, one line for all that
//! look alike.

use crate::render::stage::corners;
use crate::render::vnode::{VNode, points};
use crate::render::{shapes, term_class};
use crate::simulation::message::MessageKind;
use crate::view::layout::Point;
use crate::view::scene::{Crowd, Message, Scene};
use std::collections::BTreeMap;

/// How near a pointer has to come to a message, in units of the stage.
pub const REACH: f64 = 16.0;

/// All messages, from back to front. `before` is the scene that is there already.
pub(super) fn draw(scene: &Scene, before: Option<&Scene>) -> Vec<VNode> {
    let before = before.filter(|before| before.crowd == scene.crowd);
    let before = before.map_or(&[][..], |before| &before.messages);
    let mut alike: BTreeMap<u64, Vec<&Message>> = BTreeMap::new();
    // Those of one shape are together, in the order of sending. So what is new comes last, and at
    // another moment each element has another message of its shape to stand for: the browser
    // neither moves nor styles it again.
    let mut layers: BTreeMap<u64, Vec<VNode>> = BTreeMap::new();
    for message in &scene.messages {
        let stands_out = message.lost || message.held || message.delayed || message.selected;
        if scene.crowd.is_some() && !stands_out {
            alike.entry(look(message)).or_default().push(message);
            continue;
        }
        let known = before.iter().find(|known| known.id == message.id);
        let mark = if known.is_some_and(|known| known.looks_like(message)) {
            VNode::unchanged("g", message.id).at(message.position)
        } else {
            one(message)
        };
        let marks = layers.entry(layer(message)).or_default();
        let earlier = marks.partition_point(|mark| mark.0.key < Some(message.id));
        marks.insert(earlier, mark);
    }
    let mut marks = Vec::new();
    for (look, messages) in alike {
        marks.push(many(look, &messages, scene.crowd == Some(Crowd::Still)));
    }
    for (layer, inside) in layers {
        marks.push(VNode::new("g").key(layer).children(inside));
    }
    marks
}

/// The same number for messages that look alike: in the order of layers, and above those of all
/// layers.
fn look(message: &Message) -> u64 {
    let detail = match message.kind {
        MessageKind::Append(entries) if message.reply.is_none() => entries as u64,
        MessageKind::PreVote => 1,
        MessageKind::TimeoutNow => 2,
        _ => 0,
    };
    let is_no = u64::from(message.reply == Some(false));
    (layer(message) + 1) << 56
        | is_no << 55
        | (detail & 0x7f_ffff) << 32
        | message.term.0 & 0xffff_ffff
}

/// Messages that look alike, as a shape at each corner of a line that is not drawn. A browser works
/// out style and geometry for each element that moves: with 150 messages that is a third of a
/// frame, and a fifth of a seek.
fn many(look: u64, messages: &[&Message], has_tails: bool) -> VNode {
    let message = messages[0];
    let shape = VNode::of("marker", "message")
        .set("id", format!("crowd-{look}"))
        .set("markerUnits", "userSpaceOnUse")
        .set("overflow", "visible")
        .children(shapes::message(message.kind, message.reply, message.term));
    // The ends of a line are no corners.
    let (mut places, mut tails) = (vec![message.position], String::new());
    for message in messages {
        places.push(message.position);
        if has_tails {
            tails.push('M');
            tails += &points(&tail(message.position, message.heading));
        }
    }
    places.push(message.position);
    let tails = VNode::of("path", format!("tail {}", term_class(message.term))).set("d", tails);
    let line = VNode::new("polyline")
        .set("marker-mid", format!("url(#crowd-{look})"))
        .set("points", points(&places));
    VNode::of("g", "crowd").key(look).child(tails).child(shape).child(line)
}

/// The corners of a tail. It points back to the sender, so that direction shows even when time
/// stands still.
fn tail(at: Point, heading: Point) -> [Point; 3] {
    let left = Point { x: heading.y, y: -heading.x };
    [at.along(left, 4.5), at.along(heading, -34.0), at.along(left, -4.5)]
}

/// How far in front a message is: what is common hides nothing that is rare.
fn layer(message: &Message) -> u64 {
    let kind = match message.kind {
        MessageKind::Heartbeat => 0,
        MessageKind::Append(_) => 1,
        MessageKind::Forward => 2,
        MessageKind::Snapshot => 3,
        MessageKind::PreVote | MessageKind::Vote | MessageKind::TimeoutNow => 4,
    };
    2 * kind + u64::from(message.reply.is_none())
}

fn one(message: &Message) -> VNode {
    let mut class = "message".to_owned();
    for (is_so, word) in [
        (message.lost, " lost"),
        (message.held, " held"),
        (message.delayed, " late"),
        (message.selected, " selected"),
    ] {
        class.push_str(if is_so { word } else { "" });
    }
    let tail = tail(Point::default(), message.heading);
    let tail = VNode::polygon(format!("tail {}", term_class(message.term)), &tail);
    let mut mark = VNode::of("g", class)
        .key(message.id)
        .at(message.position)
        .set("data-action", format!("message:{}", message.id))
        .child(VNode::of("circle", "reach").lengths("r", &[REACH]))
        .child(tail)
        .children(shapes::message(message.kind, message.reply, message.term));
    // Held has a pin, late has an hourglass, lost is crossed out.
    let fate = match (message.lost, message.held, message.delayed) {
        (true, ..) => Some("M-11 -11 L11 11 M11 -11 L-11 11"),
        (_, true, _) => Some("M0 -13 V-25 M-6 -25 H6 M-4 -19 H4"),
        (.., true) => Some("M-5 -26 H5 L-5 -14 H5 L-5 -26"),
        _ => None,
    };
    if let Some(glyph) = fate {
        mark = mark.child(VNode::of("path", "fate").set("d", glyph));
    }
    if message.selected {
        mark = mark.child(VNode::of("path", "corners").set("d", corners(20.0)));
    }
    mark
}
