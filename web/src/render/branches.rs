//! The switch between a run's branches, and a summary of how they differ.

use crate::render::vnode::{VNode, decimal};
use crate::view::scene::timeline::{BranchInfo, Comparison, Timeline};
use raft_kv_protocol::time::Instant;

/// One button per branch, and the comparison. Empty if the run has not branched.
pub fn draw(timeline: &Timeline) -> Vec<VNode> {
    if timeline.branches.is_empty() {
        return Vec::new();
    }
    let comparison = timeline.comparison.as_ref().filter(|other| other.at <= timeline.now);
    let summary = comparison.map_or_else(String::new, |other| summary(other, timeline.now));
    let buttons = VNode::of("div", "row")
        .set("role", "group")
        .set("aria-label", "Branches")
        .children(timeline.branches.iter().enumerate().map(button));
    let summary = VNode::of("p", "muted").set("title", summary.clone()).text(summary);
    vec![VNode::of("div", "branch-bar").child(buttons).child(summary)]
}

fn button((index, branch): (usize, &BranchInfo)) -> VNode {
    let title = match &branch.fork {
        Some((parent, at)) => format!("Branched from {parent} at {}", time(*at)),
        None => "The original run".to_owned(),
    };
    VNode::button(format!("branch:{index}"))
        .class("small")
        .flag("aria-pressed", branch.current)
        .set("aria-label", format!("Branch {}", branch.name))
        .set("title", title)
        .text(&*branch.name)
}

fn summary(comparison: &Comparison, now: Instant) -> String {
    let Comparison { name, at, end, states: [here, there], nodes } = comparison;
    let start = format!("Branched from {name} at {}. Here: {here}.", time(*at));
    if *end < now {
        return format!("{start} {name} (thin bands) ends at {}: {there}.", time(*end));
    }
    let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
    let difference = match &*nodes {
        [] => "No role or term differs".to_owned(),
        [node] => format!("Node {node} differs"),
        nodes => format!("Nodes {} differ", nodes.join(", ")),
    };
    format!("{start} In {name} (thin bands): {there}. {difference}.")
}

fn time(at: Instant) -> String {
    decimal(at.0 as f64 / 1e6, 1) + " s"
}
