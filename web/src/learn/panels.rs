//! The panels that only lessons show.

use super::lesson::Panel;
use super::store_panels;
use crate::render::vnode::VNode;
use crate::simulation::run::Run;
use crate::view::builder::checks;
use raft_kv_sim::display::Abbreviated;
use raft_kv_sim::{Node, Sim};

/// The most keys shown for one state machine.
const KEYS_MAX: usize = 4;

/// Renders a panel. Returns `None` for those that are shared widgets with an element of their own.
pub fn render(panel: Panel, run: &Run) -> Option<VNode> {
    let (title, body) = match panel {
        Panel::Logs | Panel::Timeline => return None,
        Panel::State => ("State machines", state_machines(run.sim())),
        Panel::Quorums => ("Safe quorum sizes", quorums(run.sim().options().nodes)),
        Panel::Watch => ("Watcher", store_panels::watch(run.sim())),
        Panel::Lock | Panel::Fencing => {
            ("Lock and clients", store_panels::lock(run.sim(), panel == Panel::Fencing))
        }
    };
    Some(VNode::of("section", "lesson-panel").child(VNode::new("h2").text(title)).child(body))
}

/// Labels a run that has an injected bug or a failed check, to set it apart from correct Raft.
pub fn notices(run: &Run) -> Vec<VNode> {
    let bug = run.recipe().bug.map(|bug| ("bug", format!("Injected bug: {}", bug.title)));
    let violation = checks::finding(run.sim());
    let violation = violation.map(|it| ("violation", it.title.trim_end_matches('.').to_owned()));
    bug.into_iter()
        .chain(violation)
        .map(|(kind, text)| VNode::new("p").set("data-kind", kind).text(text))
        .collect()
}

fn state_machines(sim: &Sim) -> VNode {
    let nodes = sim.nodes().filter(|node| node.has_started());
    VNode::of("dl", "state-machines").children(nodes.map(|node| {
        VNode::new("div")
            .child(VNode::new("dt").text(format!("Node {}", node.id())))
            .children(state_machine(node))
    }))
}

fn state_machine(node: &Node) -> Vec<VNode> {
    let pairs = key_values(node);
    if pairs.is_empty() {
        return vec![VNode::of("dd", "muted").text(if node.is_up() { "empty" } else { "down" })];
    }
    pairs.into_iter().map(|pair| VNode::of("dd", "stored-value").text(pair)).collect()
}

/// The first keys of a node's state machine, each as `x = 1`. Empty if the node is down.
pub(super) fn key_values(node: &Node) -> Vec<String> {
    let Some(replica) = node.replica() else { return Vec::new() };
    let pairs = replica.store().items().take(KEYS_MAX).map(|item| {
        let value = Abbreviated(item.value.as_deref().unwrap_or_default());
        format!("{} = {value}", Abbreviated(&item.key))
    });
    pairs.collect()
}

/// An election quorum must intersect every commit quorum, and every other election quorum.
fn quorums(nodes: u64) -> VNode {
    let header = |scope, text: String| VNode::new("th").set("scope", scope).text(text);
    let row = |votes: u64| {
        let cells = (1..=nodes).map(|copies| {
            if votes + copies > nodes && 2 * votes > nodes {
                VNode::of("td", "safe").text("safe")
            } else {
                VNode::of("td", "muted").text("no")
            }
        });
        VNode::new("tr").child(header("row", votes.to_string())).children(cells)
    };
    let columns = VNode::new("tr")
        .child(header("col", "Votes to elect".to_owned()))
        .children((1..=nodes).map(|copies| header("col", copies.to_string())));
    VNode::of("table", "quorums")
        .child(VNode::new("caption").text("Copies to commit"))
        .child(columns)
        .children((1..=nodes).map(row))
}
