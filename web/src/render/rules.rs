//! The rules of Figure 2, with marks for those that nodes have just applied.

use crate::render::vnode::VNode;
use crate::view::builder::rules::{MarkedRule, Rules};
use raft_kv_protocol::id::NodeId;

const STATE: &str = "On disk before any reply: currentTerm, votedFor and the log. In memory: \
                     commitIndex, lastApplied, and a leader’s nextIndex and matchIndex for each \
                     follower.";

/// The latest rule, which stays in view, and then all rules by section.
pub fn draw(rules: &Rules) -> Vec<VNode> {
    let latest = match rules.latest {
        Some((node, rule)) => {
            [VNode::new("b").text(format!("Node {node}: ")), VNode::new("span").text(rule.text())]
        }
        None => [VNode::new("b"), VNode::new("span").text("No rule has been applied yet.")],
    };
    let section = |heading: &str, content| {
        VNode::new("section").child(VNode::new("h3").text(heading)).child(content)
    };
    let sections = (rules.sections.iter()).map(|(heading, rules)| {
        section(heading, VNode::new("ul").children(rules.iter().map(item)))
    });
    vec![
        VNode::of("div", "rules")
            .child(VNode::of("p", "latest-rule").children(latest))
            .children(sections)
            .child(section("State", VNode::new("p").text(STATE))),
    ]
}

fn item(MarkedRule { rule, nodes }: &MarkedRule) -> VNode {
    let ids: Vec<String> = nodes.iter().map(NodeId::to_string).collect();
    let mark = match nodes.len() {
        0 => String::new(),
        1..=3 => ids.join(", "),
        count => format!("{count} nodes"),
    };
    VNode::of("li", if nodes.is_empty() { "" } else { "applied" })
        .child(VNode::new("span").text(rule.text()))
        .child(VNode::new("b").set("title", "The nodes that have just applied it").text(mark))
}
