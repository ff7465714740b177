//! Headlines about elections.

use crate::simulation::event::EventKind;
use crate::simulation::message::MessageKind;
use crate::simulation::role::Role;
use crate::view::scene::{Ballot, BallotState, Node, Outlook, Scene};
use raft_kv_protocol::id::Term;

/// The headline for a cluster without a leader.
pub(super) fn describe(scene: &Scene) -> String {
    if let Some(candidate) = winner_in_flight(scene) {
        return campaign(scene, candidate);
    }
    if scene.no_side_has_quorum() {
        return "No side of the partition has a majority. No leader can be elected.".to_owned();
    }
    if is_deadlocked(scene) {
        return "No node can get a majority of votes. No leader can be elected (§5.4.1)."
            .to_owned();
    }
    let retry = scene.events.first().filter(|event| event.kind == EventKind::NoWinner);
    if let Some(id) = retry.and_then(|event| event.node) {
        return format!("The election had no winner. Node {id} timed out and tries again.");
    }
    match front_runner(scene) {
        Some(candidate) => campaign(scene, candidate),
        None => before_election(scene),
    }
}

fn before_election(scene: &Scene) -> String {
    let eligible =
        scene.voters().filter(|node| !node.machine.paused && !scene.is_in_minority(node.id));
    let Some((_, next)) = eligible.filter_map(|node| Some((node.timer_us?, node.id))).min() else {
        return "There is no leader.".to_owned();
    };
    if scene.nodes.len() > 1 && scene.nodes.iter().all(|node| node.term.0 == 0) {
        return "There is no leader yet. The ring is each node's election timeout.".to_owned();
    }
    let loss_percent = scene.network.loss_percent;
    let may_reset_timer = |kind| !matches!(kind, MessageKind::PreVote | MessageKind::Forward);
    let explanation = if scene.is_in_flight(may_reset_timer) {
        "Earlier messages are still in flight".to_owned()
    } else if scene.majority() == 1 {
        format!("Node {next} will elect itself when it times out")
    } else if loss_percent > 0 {
        format!("With {loss_percent} % message loss, an election may take many tries")
    } else if scene.is_network_too_slow {
        "Messages are slow for these timeouts, so elections may keep failing (§5.6)".to_owned()
    } else if scene.sides.is_empty() {
        format!("Node {next} will time out first, and needs {} votes", scene.majority())
    } else {
        format!("On the majority side, node {next} will time out first")
    };
    format!("There is no leader. {explanation}.")
}

/// A candidate that already has enough votes, if those in flight are counted. It can win although
/// its voters have failed since.
pub(super) fn winner_in_flight(scene: &Scene) -> Option<&Node> {
    scene.nodes.iter().filter(|node| node.role == Role::Candidate && node.is_running()).find(|it| {
        let is_coming = |ballot: &&Ballot| match ballot.state {
            BallotState::InFlight => scene.can_send(ballot.voter, it.id),
            state => state == BallotState::Granted,
        };
        it.majority.is_some_and(|majority| it.ballots.iter().filter(is_coming).count() >= majority)
    })
}

/// The candidate or pre-candidate that is closest to winning.
pub(super) fn front_runner(scene: &Scene) -> Option<&Node> {
    // An older campaign's requests may have been lost, so the latest one breaks ties.
    let latest = scene.events.iter().find(|event| event.kind == EventKind::Campaign);
    let candidates = (scene.nodes.iter())
        .filter(|node| matches!(node.role, Role::Candidate | Role::PreCandidate))
        .filter(|node| node.is_running() && !scene.is_in_minority(node.id));
    candidates.max_by_key(|node| {
        let possible_votes = node.ballots.len() - count_ballots(node, BallotState::Rejected);
        let is_latest = latest.is_some_and(|event| event.node == Some(node.id));
        let votes = count_ballots(node, BallotState::Granted);
        (node.term, node.role == Role::Candidate, possible_votes, is_latest, votes)
    })
}

pub(super) fn campaign(scene: &Scene, candidate: &Node) -> String {
    let &Node { id, term, .. } = candidate;
    if candidate.role == Role::PreCandidate {
        return format!("Node {id} timed out. It first checks whether it could win (PreVote).");
    }
    let is_candidate = |node: &&Node| node.role == Role::Candidate && node.term == term;
    if let count @ 2.. = scene.nodes.iter().filter(is_candidate).count() {
        let outlook =
            if is_split(scene, term) { "is split, so none can win this term" } else { "may split" };
        return format!("{count} candidates compete in term {term}. The vote {outlook}.");
    }
    let votes = count_ballots(candidate, BallotState::Granted);
    let progress = match candidate.majority {
        Some(1) => "Its own vote is enough, once it is on disk".to_owned(),
        Some(majority) => format!("It has {votes} of the {majority} votes it needs"),
        None => format!("It has {votes} of the votes it needs"),
    };
    format!("Node {id} is a candidate in term {term}. {progress}.")
}

/// Whether no node could win `term`, even with all the votes that have not been cast.
fn is_split(scene: &Scene, term: Term) -> bool {
    let possible_votes = |id| {
        scene.count_voters(&|voter| voter.term != term || voter.vote.is_none_or(|vote| vote == id))
    };
    scene.joint.is_none() && scene.nodes.iter().all(|it| possible_votes(it.id) < scene.majority())
}

/// Whether no election can be won. A current candidate may hold votes from nodes that have failed
/// since, so it may still win.
pub(super) fn is_deadlocked(scene: &Scene) -> bool {
    scene.outlook == Outlook::Deadlocked
        && scene.nodes.iter().all(|node| node.role != Role::Candidate)
}

fn count_ballots(node: &Node, state: BallotState) -> usize {
    node.ballots.iter().filter(|ballot| ballot.state == state).count()
}
