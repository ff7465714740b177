//! Offers a client on each side of a partition, and guides the user through the classic experiment:
//! an entry of a leader in the minority is replaced when the network heals (§5.3).

use crate::simulation::event::{EventKind, RunEvent};
use crate::simulation::role::Role;
use crate::simulation::run::Run;
use crate::simulation::text::Readable;
use crate::view::query;
use crate::view::scene::{Node, Scene, Side, SideClient, SideClients};
use raft_kv_sim::Command;
use std::collections::BTreeSet;

pub(super) fn build(run: &Run, scene: &Scene) -> SideClients {
    // A test run has no one-shot clients.
    if scene.sides.is_empty() || run.sim().options().faults.is_some() {
        return SideClients::default();
    }
    let (majority, minorities): (Vec<&Side>, Vec<&Side>) =
        scene.sides.iter().partition(|side| side.has_quorum);
    let is_simple = (majority.len(), minorities.len()) == (1, 1);
    let client = |side: &Side| {
        let name = match (is_simple, side.has_quorum) {
            (true, true) => "Majority".to_owned(),
            (true, false) => "Minority".to_owned(),
            (false, _) => {
                let nodes = BTreeSet::from_iter(side.nodes.iter().copied());
                raft_kv_admin::health::capitalize(&Readable(&nodes).to_string())
            }
        };
        SideClient { name, place: leader_of(scene, side).map_or(side.nodes[0], |node| node.id) }
    };
    let (advice, rewind_to) = if is_simple && !scene.is_unsafe {
        advise(run, scene, minorities[0], majority[0])
    } else {
        (None, None)
    };
    // The buttons are in the order of the sides on the stage.
    let mut sides = Vec::from_iter(&scene.sides);
    sides.sort_by_key(|side| side.nodes.iter().min());
    SideClients { clients: sides.into_iter().map(client).collect(), advice, rewind_to }
}

fn nodes_of<'a>(scene: &'a Scene, side: &'a Side) -> impl Iterator<Item = &'a Node> {
    side.nodes.iter().filter_map(|id| scene.node(*id))
}

fn leader_of<'a>(scene: &'a Scene, side: &'a Side) -> Option<&'a Node> {
    nodes_of(scene, side).filter(|node| node.role == Role::Leader).max_by_key(|node| node.term)
}

fn advise(
    run: &Run,
    scene: &Scene,
    minority: &Side,
    majority: &Side,
) -> (Option<String>, Option<u64>) {
    let entries = run.sim().scripted_requests().iter().rev().take(scene.requests.len());
    let stranded = (entries.filter_map(|request| request.entry))
        .filter(|entry| entry.fate.is_none() && minority.nodes.contains(&entry.node))
        .min_by_key(|entry| entry.id.index);
    if let Some(entry) = stranded {
        let (node, index) = (entry.node, entry.id.index);
        let advice = match run.sim().committed_term(index) {
            Some(term) if term == entry.id.term => return (None, None),
            Some(_) => format!("Now heal, and watch entry {index} on node {node} being replaced."),
            None if leader_of(scene, majority).is_some() => {
                format!("Node {node} cannot commit entry {index}. The majority has its own leader.")
            }
            None => format!(
                "Node {node} cannot commit entry {index}. Let the majority elect a leader before \
                 you heal."
            ),
        };
        return (Some(advice), None);
    }
    if let Some(Node { id, .. }) = leader_of(scene, minority) {
        let advice =
            format!("Write on both sides. Be quick in the minority, while node {id} leads it.");
        let patient = format!("Write on both sides. Node {id} still leads the minority.");
        return (Some(if scene.extensions.check_quorum { advice } else { patient }), None);
    }
    let events = query::past_events(run);
    let is_partition =
        |event: &RunEvent| matches!(event.command(), Some(Command::Split(_) | Command::Cut { .. }));
    let Some(start) = events.iter().rposition(|event| is_partition(event)) else {
        return (None, None);
    };
    let stepped_down = events[start..].iter().filter(|event| event.kind == EventKind::SteppedDown);
    match stepped_down.filter_map(|event| event.node).find(|node| minority.nodes.contains(node)) {
        Some(node) => {
            let advice = format!("Node {node} has stepped down, so the minority accepts no write.");
            (Some(advice), Some(events[start].step))
        }
        None => {
            let advice = "The minority has no leader. To see an entry replaced, heal, and \
                          partition again once a node leads.";
            (Some(advice.to_owned()), None)
        }
    }
}
