//! The inspector: the state of the selected item, and the events that led to it.

use crate::render::events;
use crate::render::format::seconds;
use crate::render::vnode::VNode;
use crate::view::scene::inspector::{Fact, Inspector};

/// The facts and the explanation, side by side if the panel is wide enough.
pub fn draw(inspector: &Inspector) -> Vec<VNode> {
    let section = |title: &str, content: Vec<VNode>| {
        VNode::new("div").child(VNode::new("h3").text(title)).children(content)
    };
    let facts = VNode::new("dl").children(inspector.facts.iter().flat_map(fact));
    let mut sections = vec![section(&inspector.title, vec![facts]).key(0)];
    if !inspector.events.is_empty() {
        sections.push(section("Why", events::draw(&inspector.events)).key(1));
    }
    if !inspector.related.is_empty() {
        let buttons = (inspector.related.iter())
            .map(|item| VNode::button(item.action.clone()).class("small").text(&*item.label));
        let row = VNode::of("div", "row").children(buttons);
        sections.push(section("Related", vec![row]).class("related").key(2));
    }
    vec![VNode::of("div", "inspection").children(sections)]
}

fn fact(fact: &Fact) -> [VNode; 2] {
    let since =
        fact.since.map(|(step, at)| events::seek_button(step, format!("since {} s", seconds(at))));
    let value = VNode::new("dd").child(VNode::new("span").text(&*fact.value)).children(since);
    [VNode::new("dt").text(fact.name), value]
}
