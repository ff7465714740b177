//! Headlines about the quorum itself: too few usable voters, or joint consensus.

use super::election;
use crate::view::scene::{Node, Outlook, Scene};
use raft_kv_consensus::majority;
use raft_kv_protocol::id::NodeId;

pub(super) fn describe(scene: &Scene) -> Option<String> {
    if scene.outlook == Outlook::EntriesInFlight && scene.leader().is_none() {
        let text = "No node can win an election yet. The last leader's entries are in flight.";
        return Some(text.to_owned());
    }
    joint_consensus(scene).or_else(|| too_few_voters(scene)).or_else(|| too_few_disks(scene))
}

fn joint_consensus(scene: &Scene) -> Option<String> {
    // The other nodes may not know a paused leader's configuration.
    let [old, new] =
        scene.joint.as_ref().filter(|_| scene.leader().is_none_or(Node::is_running))?;
    let lacks_majority = |voters: &[NodeId]| {
        let running = voters.iter().filter(|id| scene.node(**id).is_some_and(Node::is_running));
        running.count() < majority(voters.len())
    };
    let text = if lacks_majority(old) {
        "Too few of the old voters are running. Joint consensus needs both majorities (§6)."
    } else if lacks_majority(new) {
        "Too few of the new voters are running. Joint consensus needs both majorities (§6)."
    } else {
        "The cluster is in joint consensus. It needs majorities of old and new voters (§6)."
    };
    Some(text.to_owned())
}

fn too_few_voters(scene: &Scene) -> Option<String> {
    let total = Some(scene.voters().count()).filter(|total| *total > 0)?;
    let majority = scene.majority();
    let has_leader = scene.leader().or(election::winner_in_flight(scene)).is_some();
    let up = scene.count_voters(&|node| node.role.is_up());
    let running = scene.count_voters(&Node::is_running);
    let voting = scene.count_voters(&Node::can_vote);
    let noun = if total == scene.nodes.len() { "nodes" } else { "voters" };
    Some(if up == 0 {
        format!(
            "All {noun} are down. Nothing can be committed, and only their disks keep any data."
        )
    } else if up < majority {
        let verb = if up == 1 { "is" } else { "are" };
        format!("Only {up} of {total} {noun} {verb} up. New writes need {majority} to commit.")
    } else if running == 0 {
        format!("All {noun} are paused or down. Nothing happens until one resumes.")
    } else if running < majority && !has_leader {
        format!("Only {running} of {total} {noun} can reply. No leader can be elected.")
    } else if voting < majority && !has_leader {
        format!(
            "Only {voting} of {total} {noun} can vote after the wipe. No leader can be elected."
        )
    } else {
        return None;
    })
}

fn too_few_disks(scene: &Scene) -> Option<String> {
    // If no side has a quorum, the partition is the cause, and not the disks.
    let is_reachable = |node: &Node| scene.no_side_has_quorum() || !scene.is_in_minority(node.id);
    let usable = scene
        .count_voters(&|node| node.role.is_up() && node.machine.can_store() && is_reachable(node));
    let (total, majority) = (scene.voters().count(), scene.majority());
    (total > 0 && usable < majority).then(|| {
        format!("Only {usable} of {total} nodes can store new writes. A commit needs {majority}.")
    })
}
