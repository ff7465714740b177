//! The texts that describe a node on the stage.

use super::options::StageOptions;
use crate::render::format::short_index;
use crate::simulation::role::Role;
use crate::view::scene::{BallotState, Membership, Node, Scene};
use raft_kv_consensus::majority;
use raft_kv_protocol::id::{NodeId, Term};

/// Everything that the stage shows about a node, for screen readers and as a tooltip.
pub(super) fn accessible_name(scene: &Scene, node: &Node, options: &StageOptions) -> String {
    let mut parts = vec![format!("Node {}", node.id)];
    if options.show_roles || !node.role.is_up() {
        parts.push(node.role_label().to_owned());
    }
    if options.show_terms {
        parts.push(format!("term {}", node.term));
    }
    if options.show_roles && !node.ballots.is_empty() {
        parts.push(tally(scene, node));
    }
    parts.extend(options.caption(node.id).map(str::to_owned));
    parts.extend(tags(scene, node).into_iter().map(str::to_owned));
    let is_voter = node.membership == Membership::Voter;
    if is_voter && node.is_unadmitted {
        parts.push("cannot vote".to_owned());
    } else if !is_voter && node.role == Role::Leader {
        parts.push("still the leader".to_owned());
    }
    for (directions, relation) in [
        ((false, false), "disconnected from"),
        ((false, true), "cannot send to"),
        ((true, false), "cannot receive from"),
    ] {
        let peers = scene.nodes.iter().map(|peer| peer.id).filter(|peer| {
            (scene.can_send(node.id, *peer), scene.can_send(*peer, node.id)) == directions
        });
        for (index, peer) in peers.enumerate() {
            parts.push(if index == 0 { format!("{relation} {peer}") } else { peer.to_string() });
        }
    }
    parts.join(", ")
}

/// The faults of a node's machine, then the configurations it votes in during joint consensus.
pub(super) fn tags(scene: &Scene, node: &Node) -> Vec<&'static str> {
    let configurations = scene.joint.as_ref().and_then(|[old, new]| {
        match (old.contains(&node.id), new.contains(&node.id)) {
            (true, true) => Some("old + new"),
            (true, false) => Some("old only"),
            (false, true) => Some("new only"),
            (false, false) => None,
        }
    });
    node.machine.labels().chain(configurations).collect()
}

/// The line below a node's role. A follower of the only leader needs none.
pub(super) fn detail(scene: &Scene, node: &Node, options: &StageOptions) -> Option<String> {
    Some(match node.role {
        // A node that has stored anything has also stored a term.
        Role::Down if node.term == Term(0) => "disk empty".to_owned(),
        Role::Down => "disk intact".to_owned(),
        Role::Unreachable => return None,
        // Lessons hide the client until they have introduced the log.
        Role::Leader if node.commit.0 == 0 || !options.show_client => return None,
        Role::Leader => format!("commit index {}", short_index(node.commit)),
        Role::PreCandidate | Role::Candidate => tally(scene, node),
        Role::Follower if node.is_unadmitted && node.membership == Membership::Voter => {
            "cannot vote".to_owned()
        }
        Role::Follower => match (node.leader, node.vote) {
            (Some(leader), _) if Some(leader) == sole_leader(scene) => return None,
            (Some(leader), _) => format!("of node {leader}"),
            (None, Some(candidate)) if candidate != node.id => format!("voted for {candidate}"),
            (None, _) => return None,
        },
    })
}

/// The leader, if exactly one node has that role.
pub(super) fn sole_leader(scene: &Scene) -> Option<NodeId> {
    let mut leaders = scene.nodes.iter().filter(|node| node.role == Role::Leader);
    leaders.next().filter(|_| leaders.next().is_none()).map(|node| node.id)
}

/// A candidate's votes, and how many it needs.
fn tally(scene: &Scene, node: &Node) -> String {
    let granted = || node.ballots.iter().filter(|ballot| ballot.state == BallotState::Granted);
    let noun = if node.role == Role::PreCandidate { "pre-vote" } else { "vote" };
    let count = granted().count();
    let votes = format!("{count} {noun}{}", if count == 1 { "" } else { "s" });
    let among = |voters: &[NodeId]| {
        let count = granted().filter(|ballot| voters.contains(&ballot.voter)).count();
        format!("{count}/{}", majority(voters.len()))
    };
    match (node.majority, &scene.joint) {
        // Real nodes do not report their votes.
        _ if node.ballots.is_empty() => format!("requests {noun}s"),
        (Some(majority), _) => format!("{votes}, needs {majority}"),
        (None, Some([old, new])) => format!("old {}, new {}", among(old), among(new)),
        // The candidate's joint configuration is outdated.
        (None, None) => votes,
    }
}
