//! Headlines about log replication.

use crate::simulation::message::MessageKind;
use crate::simulation::role::Role;
use crate::view::scene::logs::Cell;
use crate::view::scene::{Membership, Node, Scene};
use raft_kv_protocol::id::Index;

/// Reports the progress of the leader's last entry, until it is committed.
pub(super) fn uncommitted_entry(scene: &Scene, leader: &Node) -> Option<String> {
    let &Node { id, term, last_index: index, .. } = leader;
    if index <= leader.commit {
        return None;
    }
    let majority = scene.majority();
    if majority == 1 && leader.membership == Membership::Voter {
        return Some(format!("Leader {id} is the only voter. Entry {index} commits once on disk."));
    }
    let action = match label(scene, leader, index) {
        Some("no-op") => format!("Node {id} won term {term} and appends a no-op."),
        Some(label) => format!("Leader {id} replicates entry {index} ({label})."),
        // The replicas cannot be counted outside the visible part of the logs.
        None => return Some(format!("Leader {id} replicates entry {index}.")),
    };
    // Other nodes may have a different entry at the same index.
    let count = scene
        .count_voters(&|node| cell(scene, node, index).and_then(Cell::term_on_disk) == Some(term));
    let stored = format!("Stored on {count} of {} nodes.", scene.voters().count());
    Some(if count < majority {
        format!("{action} {stored} Needs {majority} to commit.")
    } else {
        format!("{action} {stored} Waiting for acks.")
    })
}

pub(super) fn faulty_follower(scene: &Scene, leader: &Node) -> Option<String> {
    if let Some(Node { id, .. }) = followers(scene, leader).find(|node| node.is_unadmitted) {
        return Some(format!("Node {id} lost its data. It can vote again once it has caught up."));
    }
    let Node { id, machine, .. } = followers(scene, leader)
        .find(|node| !node.machine.can_store() && node.durable < leader.commit)?;
    let fault = if machine.full_disk { "full" } else { "hung" };
    Some(format!("Node {id} has a {fault} disk. The others commit writes without it."))
}

pub(super) fn conflicting_follower(scene: &Scene, leader: &Node) -> Option<String> {
    let term = |node, index| match cell(scene, node, index)? {
        Cell::Entry { term, .. } => Some(*term),
        _ => None,
    };
    followers(scene, leader).find_map(|node| {
        let index = scene.logs.indexes.iter().find(|index| {
            term(node, **index).zip(term(leader, **index)).is_some_and(|(a, b)| a != b)
        })?;
        Some(format!(
            "Entry {index} on node {} conflicts with the leader's. It will be overwritten (§5.3).",
            node.id
        ))
    })
}

pub(super) fn lagging_follower(scene: &Scene, leader: &Node) -> Option<String> {
    // A lag of one entry is normal just after a commit.
    let follower = followers(scene, leader).find(|node| node.last_index.next() < leader.commit)?;
    let (id, lag) = (follower.id, leader.commit.0 - follower.last_index.0);
    Some(if scene.is_in_flight(|kind| kind == MessageKind::Snapshot) {
        format!("Leader {} sends its snapshot. A follower needs compacted entries (§7).", leader.id)
    } else {
        format!("Node {id} is {lag} entries behind. Leader {} brings it up to date.", leader.id)
    })
}

/// Reports a commit that some follower does not know of yet.
pub(super) fn new_commit(scene: &Scene, leader: &Node) -> Option<String> {
    let &Node { id, commit, .. } = leader;
    followers(scene, leader).find(|node| node.commit < commit)?;
    let content = match label(scene, leader, commit) {
        Some("no-op") | None => String::new(),
        Some(label) => format!(" ({label})"),
    };
    Some(format!(
        "Entry {commit}{content} is committed. The followers learn that from leader {id}."
    ))
}

/// The running followers and learners that are connected to the leader.
fn followers<'a>(scene: &'a Scene, leader: &'a Node) -> impl Iterator<Item = &'a Node> {
    scene.nodes.iter().filter(|node| {
        node.role == Role::Follower
            && node.membership != Membership::NonMember
            && node.is_running()
            && scene.are_connected(leader.id, node.id)
    })
}

/// A cell of a node's log, if the index is visible.
fn cell<'a>(scene: &'a Scene, node: &Node, index: Index) -> Option<&'a Cell> {
    let row = scene.nodes.iter().position(|other| other.id == node.id)?;
    let column = scene.logs.indexes.iter().position(|visible| *visible == index)?;
    scene.logs.rows.get(row)?.cells.get(column)
}

fn label<'a>(scene: &'a Scene, node: &Node, index: Index) -> Option<&'a str> {
    match cell(scene, node, index)? {
        Cell::Entry { label, .. } => Some(label),
        _ => None,
    }
}
