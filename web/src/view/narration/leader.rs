//! Headlines for a cluster that has a leader.

use super::{election, replication};
use crate::simulation::event::EventKind;
use crate::simulation::role::Role;
use crate::view::scene::{LeaderWait, Link, Membership, Node, Outlook, Scene};
use raft_kv_consensus::{Event, VoteRejection, majority};

/// Returns a headline if its situation applies to the scene and its leader.
type Situation = fn(&Scene, &Node) -> Option<String>;

/// A timer below this fraction of the longest election timeout is about to expire.
const LOW_TIMER: f64 = 0.25;

/// The situations, most important first.
const SITUATIONS: &[Situation] = &[
    stale_leader,
    partitioned,
    challenged,
    paused,
    higher_term,
    too_few_voters,
    replication::uncommitted_entry,
    pending_operation,
    replication::faulty_follower,
    replication::conflicting_follower,
    replication::lagging_follower,
    replication::new_commit,
    only_member,
    faulty_machine,
    unreachable_follower,
    message_loss,
    pending_promotion,
    unreliable_heartbeats,
];

pub(super) fn describe(scene: &Scene, leader: &Node) -> String {
    let headline = SITUATIONS.iter().find_map(|situation| situation(scene, leader));
    headline.unwrap_or_else(|| introduce(leader, "Its heartbeats prevent new elections"))
}

fn introduce(leader: &Node, detail: &str) -> String {
    format!("Node {} is the leader of term {}. {detail}.", leader.id, leader.term)
}

fn stale_leader(scene: &Scene, leader: &Node) -> Option<String> {
    let stale =
        scene.nodes.iter().find(|node| node.role == Role::Leader && node.id != leader.id)?;
    let (new, old, term) = (leader.id, stale.id, stale.term);
    let fact = format!("Nodes {old} and {new} both act as leader.");
    if scene.is_unsafe {
        return Some(fact);
    }
    // A leader that does not step down may stay for long, so a write in progress comes first.
    let is_brief = stale.is_running() && scene.extensions.check_quorum;
    (is_brief || leader.last_index == leader.commit).then(|| {
        format!("{fact} Node {old} is still in term {term}, and cannot commit new writes.")
    })
}

fn partitioned(scene: &Scene, leader: &Node) -> Option<String> {
    let (id, side) = (leader.id, scene.side_of(leader.id));
    let is_on_side =
        |node: &Node| node.can_vote() && side.is_none_or(|side| side.nodes.contains(&node.id));
    // Replies are not relayed, so only the direct links on the leader's side count.
    let connected =
        scene.count_voters(&|node| is_on_side(node) && scene.are_connected(id, node.id));
    let lacks_links = connected < scene.majority().min(scene.count_voters(&is_on_side));
    if !leader.is_running() || !(scene.is_in_minority(id) || lacks_links) {
        return None;
    }
    let own_vote = usize::from(leader.membership == Membership::Voter);
    let replies = match connected.saturating_sub(own_vote) {
        0 => "no replies".to_owned(),
        1 => "replies from only 1 follower".to_owned(),
        count => format!("replies from only {count} followers"),
    };
    Some(format!("Leader {id} gets {replies}. Without a majority, it {}.", without_quorum(scene)))
}

/// What becomes of a leader without a quorum. In the paper, it stays until it sees a higher term.
fn without_quorum(scene: &Scene) -> &'static str {
    if scene.extensions.check_quorum { "will step down" } else { "cannot commit new writes" }
}

fn challenged(scene: &Scene, leader: &Node) -> Option<String> {
    let rival = election::front_runner(scene).filter(|_| !election::is_deadlocked(scene))?;
    // A node that a running leader cannot reach repeats its pre-vote forever, to no effect.
    let is_futile = leader.is_running() && !scene.can_send(leader.id, rival.id);
    let is_challenge = rival.term > leader.term || (rival.role == Role::PreCandidate && !is_futile);
    is_challenge.then(|| election::campaign(scene, rival))
}

fn paused(scene: &Scene, leader: &Node) -> Option<String> {
    if !leader.machine.paused || scene.nodes.len() == 1 {
        return None;
    }
    let consequence = if scene.no_side_has_quorum() {
        "No side has a majority"
    } else if election::is_deadlocked(scene) {
        "No other node can win an election"
    } else if scene.outlook == Outlook::EntriesInFlight {
        "Its last entries are still in flight"
    } else {
        "Without heartbeats, its followers will time out"
    };
    Some(format!("Leader {} is paused. {consequence}.", leader.id))
}

fn higher_term(scene: &Scene, leader: &Node) -> Option<String> {
    let Node { id, term, .. } = scene.voters().find(|node| {
        node.is_running() && node.term > leader.term && scene.are_connected(leader.id, node.id)
    })?;
    Some(format!(
        "Node {id} is already in term {term}. Leader {} steps down when it sees that term (§5.1).",
        leader.id
    ))
}

fn too_few_voters(scene: &Scene, leader: &Node) -> Option<String> {
    let (voting, total) = (scene.count_voters(&Node::can_vote), scene.voters().count());
    // Demoting a wiped voter needs only a majority of the remaining ones.
    let (needed, verb) = if voting < scene.count_voters(&Node::is_running) {
        (majority(total - 1), "vote")
    } else {
        (scene.majority(), "reply")
    };
    (voting < needed && leader.is_running()).then(|| {
        let (id, consequence) = (leader.id, without_quorum(scene));
        format!("Only {voting} of {total} voters can {verb}. Leader {id} {consequence}.")
    })
}

fn pending_operation(_: &Scene, leader: &Node) -> Option<String> {
    let id = leader.id;
    match leader.waiting_for? {
        LeaderWait::Transferee(target) => Some(format!(
            "Node {id} is transferring leadership to node {target}. It accepts no writes meanwhile."
        )),
        LeaderWait::Confirmation => Some(format!(
            "Leader {id} has a read to serve. A majority must first confirm its leadership (§8)."
        )),
        // A promotion can take long and blocks nothing, so it has the lowest priority.
        LeaderWait::Learner(_) => None,
    }
}

fn only_member(scene: &Scene, leader: &Node) -> Option<String> {
    let mut members = scene.nodes.iter().filter(|node| node.membership != Membership::NonMember);
    let is_alone = members.all(|node| node.id == leader.id);
    is_alone.then(|| introduce(leader, "As the only member, it is its own majority"))
}

fn faulty_machine(_: &Scene, &Node { id, machine, .. }: &Node) -> Option<String> {
    if machine.hung_disk {
        Some(format!("Leader {id} has a hung disk. It steps down if a write waits too long."))
    } else if machine.has_slow_clock() {
        Some(format!("Leader {id} has a slow clock. A follower may time out between heartbeats."))
    } else {
        None
    }
}

fn unreachable_follower(scene: &Scene, leader: &Node) -> Option<String> {
    let running = || scene.voters().filter(|node| node.is_running());
    let follower = running().find(|node| !scene.can_send(leader.id, node.id))?;
    let id = follower.id;
    let is_cut_off = |node: &Node| !scene.can_send(leader.id, node.id);
    let request = if follower.role == Role::PreCandidate { "PreVote" } else { "vote" };
    let is_campaigning = matches!(follower.role, Role::PreCandidate | Role::Candidate);
    // Without pre-vote, a vote for another node that is cut off restarts its timer.
    let will_time_out = follower.role == Role::Follower
        && follower.timer_us.is_some()
        && follower.machine.can_store()
        && (scene.extensions.pre_vote || running().filter(|it| is_cut_off(it)).count() == 1);
    let consequence = if will_time_out {
        " It will time out and try to become leader.".to_owned()
    } else if is_campaigning && !running().any(|it| it.id != id && scene.can_send(id, it.id)) {
        format!(" Its {request} requests reach no voter.")
    } else if is_campaigning && is_rejected_for_leader(scene, follower, leader) {
        format!(" Nodes that do get them reject its {request} requests.")
    } else if let Some(side) = scene.side_of(id).filter(|side| !side.has_quorum) {
        let size = scene.count_voters(&|node| node.can_vote() && side.nodes.contains(&node.id));
        let total = scene.voters().count();
        format!(" Its side cannot elect a leader: {size} of {total} is no majority.")
    } else {
        String::new()
    };
    Some(format!("Node {id} gets no heartbeats from leader {}.{consequence}", leader.id))
}

/// Whether a follower has rejected `candidate` because it hears `leader`, since the last command.
fn is_rejected_for_leader(scene: &Scene, candidate: &Node, leader: &Node) -> bool {
    let events = scene.events.iter().take_while(|event| event.kind != EventKind::Fault);
    let expected = (candidate.id, VoteRejection::LeaderAlive { leader: leader.id });
    events.filter(|event| event.node != Some(leader.id)).any(|event| {
        matches!(event.raft_event(), Some(&Event::VoteRejected { candidate, reason, .. })
            if (candidate, reason) == expected)
    })
}

/// Reports the loss on all links, or else on the leader's worst link.
fn message_loss(scene: &Scene, leader: &Node) -> Option<String> {
    if let percent @ 1.. = scene.network.loss_percent {
        return Some(introduce(leader, &format!("The network loses {percent} % of all messages")));
    }
    let (percent, from, to) = (scene.links.iter())
        .filter(|link| link.pair.0 == leader.id || link.pair.1 == leader.id)
        .map(|&Link { pair: (a, b), forward, backward, .. }| {
            (forward.loss_percent, a, b).max((backward.loss_percent, b, a))
        })
        .max()
        .filter(|(percent, ..)| *percent > 0)?;
    Some(introduce(leader, &format!("The link from {from} to {to} loses {percent} % of messages")))
}

fn pending_promotion(_: &Scene, leader: &Node) -> Option<String> {
    let LeaderWait::Learner(id) = leader.waiting_for? else { return None };
    Some(format!("Node {id} is a learner. It becomes a voter once it has caught up."))
}

/// The remaining reasons why the leader's heartbeats may not prevent an election.
fn unreliable_heartbeats(scene: &Scene, leader: &Node) -> Option<String> {
    let mut others = scene.nodes.iter().filter(|node| node.id != leader.id && node.is_running());
    let detail = if scene.is_network_too_slow {
        "Its heartbeats may come too late for these timeouts (§5.6)".to_owned()
    } else {
        others.find_map(|node @ Node { id, .. }| {
            // A node without a timer never campaigns.
            let timer = node.timer_fraction?;
            Some(if node.machine.has_fast_clock() {
                format!("Node {id} has a fast clock, and may time out between heartbeats")
            } else if node.leader != Some(leader.id) || node.membership == Membership::NonMember {
                format!("Node {id} does not follow it")
            } else if timer < LOW_TIMER {
                format!("Node {id} may time out before the next heartbeat")
            } else {
                return None;
            })
        })?
    };
    Some(introduce(leader, &detail))
}
