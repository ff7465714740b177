//! Actions on a group of nodes.

use crate::simulation::selection::Group;
use crate::view::scene::menu::{Item, Menu, Section};
use crate::view::scene::{Node, Scene};
use raft_kv_sim::Command;

pub(super) fn menu(scene: &Scene, group: Group) -> Menu {
    let member = |node: &Node| Item {
        action: format!("group:{}", group.toggled(node.id)),
        pressed: Some(group.contains(node.id)),
        section: Section::Members,
        ..Item::new(&node.id.to_string(), "Add to or remove from the group", Vec::new())
    };
    let mut items: Vec<Item> = scene.nodes.iter().map(member).collect();
    let is_empty = !scene.nodes.iter().any(|node| group.contains(node.id));
    for item in [isolate_or_reconnect(scene, group), crash_or_restart(scene, group)] {
        items.push(item.require(!is_empty, "Select at least one node"));
    }
    Menu { title: "Group".to_owned(), items }
}

/// Cuts the links between the group and the other nodes, or restores them if all are cut.
pub(super) fn isolate_or_reconnect(scene: &Scene, group: Group) -> Item {
    let links = scene.links.iter();
    let mut boundary =
        links.filter(|link| group.contains(link.pair.0) != group.contains(link.pair.1)).peekable();
    let is_isolated =
        boundary.peek().is_some() && boundary.all(|link| link.cut_forward && link.cut_backward);
    let nodes = group.nodes().collect();
    let item = if is_isolated {
        Item::new("Reconnect", "Restore the links to the other nodes", vec![Command::Rejoin(nodes)])
    } else {
        Item::new("Isolate", "Cut the links to all other nodes", vec![Command::Split(nodes)])
    };
    let has_others = scene.nodes.iter().any(|node| !group.contains(node.id));
    item.with_shortcut('X').require(has_others, "There are no other nodes")
}

/// Crashes the nodes of the group that are up, or restarts them if all are down.
pub(super) fn crash_or_restart(scene: &Scene, group: Group) -> Item {
    let nodes = scene.nodes.iter().filter(|node| group.contains(node.id));
    let (up, down): (Vec<&Node>, Vec<&Node>) = nodes.partition(|node| node.role.is_up());
    let item = if up.is_empty() && !down.is_empty() {
        let commands = down.iter().map(|node| Command::Restart(node.id)).collect();
        Item::new("Restart", "Recover from disk, and catch up with the leader", commands)
    } else {
        let commands = up.iter().map(|node| Command::Crash(node.id)).collect();
        Item::new("Crash", "Cut the power: memory is lost, but the disk survives", commands)
    };
    item.with_shortcut('K')
}
