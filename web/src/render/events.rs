//! Lists of events.

use crate::render::format::{seconds, term_class};
use crate::render::vnode::VNode;
use crate::simulation::event::RunEvent;
use std::rc::Rc;

/// The events in the given order. Each has its reason, and a button that seeks to it.
pub fn draw(events: &[Rc<RunEvent>]) -> Vec<VNode> {
    if events.is_empty() {
        return vec![VNode::of("p", "muted").text("No events yet.")];
    }
    vec![VNode::of("ol", "event-list").children(events.iter().map(|event| item(event)))]
}

pub(super) fn seek_button(step: u64, label: String) -> VNode {
    VNode::button(format!("go:{step}")).class("seek").set("title", "Go to this moment").text(label)
}

fn item(event: &RunEvent) -> VNode {
    let actor = match event.node {
        Some(node) => {
            VNode::of("span", format!("badge {}", term_class(event.term))).text(node.to_string())
        }
        None => VNode::of("span", "badge actor term-0").text(event.actor),
    };
    let reason =
        if event.reason.is_empty() { String::new() } else { format!(": {}", event.reason) };
    let text = VNode::new("p")
        .child(actor)
        .child(VNode::of("span", "event-text").text(&*event.text))
        .child(VNode::of("span", "muted").text(reason));
    VNode::of("li", if event.kind.is_major() { "major" } else { "" })
        .key(event.id)
        .child(seek_button(event.step, seconds(event.at)))
        .child(text)
}
