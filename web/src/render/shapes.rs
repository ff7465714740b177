//! The shapes of messages, drawn the same on the stage and in the legend.

use crate::render::vnode::{VNode, points};
use crate::render::{is_striped, term_class};
use crate::simulation::message::MessageKind;
use crate::view::layout::Point;
use raft_core::id::Term;

/// A message around the origin: a full shape asks or tells, a hollow one answers.
pub fn message(kind: MessageKind, answer: Option<bool>, term: Term) -> Vec<VNode> {
    let size = match kind {
        MessageKind::Heartbeat => 6.5,
        MessageKind::PreVote | MessageKind::Vote | MessageKind::TimeoutNow => 13.0,
        MessageKind::Append(_) => 10.5,
        MessageKind::Snapshot => 13.0,
        MessageKind::Forward => 11.0,
    };
    // Dotted, like the node that asks: a yes to it is no vote.
    let body = if kind == MessageKind::PreVote { "body pre-vote" } else { "body" };
    let mut marks = vec![outline(kind, size).set("class", format!("{body} {}", term_class(term)))];
    if is_striped(term) {
        marks.push(outline(kind, size).set("class", "stripes"));
    }
    if answer.is_some() {
        marks.push(outline(kind, size * 0.62).set("class", "hollow"));
    }
    let word = match (answer, kind) {
        (None, MessageKind::PreVote) => "?".to_owned(),
        (None, MessageKind::TimeoutNow) => "!".to_owned(),
        (None, MessageKind::Append(entries)) => entries.to_string(),
        _ => String::new(),
    };
    let glyph = match answer {
        // An acknowledged heartbeat is the most common message of all: the empty ring says it.
        Some(true) if kind == MessageKind::Heartbeat => None,
        Some(true) => Some("M-4 0.5 L-1.2 3.2 L4 -3.2"),
        Some(false) => Some("M-3 -3 L3 3 M3 -3 L-3 3"),
        None => None,
    };
    if word == "1" {
        // Most have one entry, and a browser moves a stroke much faster than a text.
        let one = VNode::of("path", format!("one {}", term_class(term)));
        marks.push(one.set("d", "M-2.6 -2 L0.6 -4.2 V4.6"));
    } else if !word.is_empty() {
        marks.push(
            VNode::of("text", format!("on {}", term_class(term))).set("dy", "0.36em").text(word),
        );
    }
    marks.extend(glyph.map(|path| VNode::of("path", "glyph").set("d", path)));
    marks
}

fn outline(kind: MessageKind, size: f64) -> VNode {
    let s = size;
    match kind {
        MessageKind::Heartbeat => VNode::new("circle").lengths("r", &[s]),
        MessageKind::Append(_) => {
            VNode::new("rect").lengths("x y width height rx", &[-s, -s, 2.0 * s, 2.0 * s, 2.5])
        }
        MessageKind::Forward => VNode::new("rect")
            .lengths("x y width height rx", &[-1.3 * s, -0.75 * s, 2.6 * s, 1.5 * s, 0.75 * s]),
        MessageKind::PreVote | MessageKind::Vote | MessageKind::TimeoutNow => {
            polygon(&[(0.0, -s), (s, 0.0), (0.0, s), (-s, 0.0)])
        }
        MessageKind::Snapshot => polygon(&[
            (s, 0.0),
            (s * 0.5, s * 0.87),
            (-s * 0.5, s * 0.87),
            (-s, 0.0),
            (-s * 0.5, -s * 0.87),
            (s * 0.5, -s * 0.87),
        ]),
    }
}

fn polygon(corners: &[(f64, f64)]) -> VNode {
    let corners: Vec<Point> = corners.iter().map(|&(x, y)| Point { x, y }).collect();
    VNode::new("polygon").set("points", points(&corners))
}
