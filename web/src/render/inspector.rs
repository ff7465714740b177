//! What is picked, from inside, in HTML.

use crate::render::panels::{happening, seconds};
use crate::render::vnode::VNode;
use crate::view::scene::inspector::{Fact, Inspector};
use raft_core::time::Instant;

/// The facts and the reasons; each moment can be gone to.
pub fn draw(Inspector { title, facts, events: why, related: near }: &Inspector) -> Vec<VNode> {
    let facts = facts.iter().fold(VNode::new("dl"), fact);
    let mut marks = vec![VNode::new("div").child(VNode::new("h3").text(&**title)).child(facts)];
    let mut right = Vec::new();
    if !why.is_empty() {
        let why = VNode::of("ol", "why").children(why.iter().map(|reason| happening(reason)));
        right.extend([VNode::new("h3").text("Why"), why]);
    }
    if !near.is_empty() {
        let near = near
            .iter()
            .map(|near| VNode::button(near.action.clone()).class("near").text(&*near.label));
        let near = VNode::of("div", "nears").children(near);
        right.extend([VNode::new("h3").text("Near it"), near]);
    }
    if !right.is_empty() {
        marks.push(VNode::new("div").children(right));
    }
    marks
}

/// The list with one more fact.
fn fact(list: VNode, fact: &Fact) -> VNode {
    let value = VNode::new("dd").child(VNode::new("span").text(&*fact.value));
    let value = match fact.since {
        Some((step, at)) => value.child(moment(step, at)),
        None => value,
    };
    list.child(VNode::new("dt").text(fact.name)).child(value)
}

fn moment(step: u64, at: Instant) -> VNode {
    VNode::button(format!("go:{step}"))
        .class("moment")
        .set("title", "Go to this moment")
        .text(format!("since {}", seconds(at)))
}
