//! The symbols for messages, shared by the stage and the legend.

use crate::render::svg;
use crate::render::vnode::VNode;
use crate::simulation::message::MessageKind;

/// A message's symbol, centred on the origin. Requests are filled and replies are hollow; `reply`
/// is whether a reply is positive. The parent element's term class sets the colour.
pub fn message(kind: MessageKind, reply: Option<bool>) -> Vec<VNode> {
    let class = match (kind, reply) {
        (MessageKind::PreVote, Some(_)) => "symbol hollow dotted",
        (_, Some(_)) => "symbol hollow",
        (_, None) => "symbol",
    };
    let label = |text: &str| Some(VNode::of("text", "symbol-text").text(text));
    let content = match (kind, reply) {
        (MessageKind::Heartbeat, _) => None,
        (_, Some(true)) => Some(svg::path("symbol-reply", "M-4 .5l2.8 2.7L4-3.2")),
        (_, Some(false)) => Some(svg::path("symbol-reply", "M-3-3l6 6m0-6l-6 6")),
        (MessageKind::PreVote, None) => label("?"),
        (MessageKind::TimeoutNow, None) => label("!"),
        // Most messages have one entry, and browsers move paths much faster than text.
        (MessageKind::Append(1), None) => Some(svg::path("symbol-one", "M-2.6-2L.6-4.2v8.8")),
        (MessageKind::Append(entries), None) => label(&entries.to_string()),
        _ => None,
    };
    std::iter::once(svg::path(class, outline(kind))).chain(content).collect()
}

fn outline(kind: MessageKind) -> &'static str {
    match kind {
        MessageKind::Heartbeat => "M-5 0A5 5 0 0 0 5 0A5 5 0 0 0-5 0",
        MessageKind::Append(_) => "M-6-9H6q3 0 3 3V6q0 3-3 3H-6q-3 0-3-3V-6q0-3 3-3",
        MessageKind::Forward => "M-5-7H5A7 7 0 0 1 5 7H-5A7 7 0 0 1-5-7",
        MessageKind::PreVote | MessageKind::Vote | MessageKind::TimeoutNow => {
            "M0-11L11 0 0 11-11 0Z"
        }
        MessageKind::Snapshot => "M12 0L6 10.4H-6L-12 0-6-10.4H6Z",
    }
}
