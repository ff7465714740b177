//! The sentence while there is one leader: the most pressing of what could be said.

use super::{campaign, campaigner, has_no_majority, is_deadlocked, is_sent, side_of, stores};
use crate::view::scene::logs::Cell;
use crate::view::scene::{Awaited, Link, Membership, MessageKind, Node, Outlook, Role, Scene};
use raft_core::id::Index;
use raft_core::raft::quorum;

pub(super) fn sentence(scene: &Scene, leader: &Node, majority: usize) -> String {
    threatened(scene, leader, majority)
        .or_else(|| committing(scene, leader, majority))
        .or_else(|| waiting(leader))
        .or_else(|| behind(scene, leader))
        .unwrap_or_else(|| at_rest(scene, leader))
}

/// Why it cannot go on leading, or who contests it.
fn threatened(scene: &Scene, leader: &Node, majority: usize) -> Option<String> {
    let Node { id, term, .. } = leader;
    let side = side_of(scene, leader);
    let is_near =
        |node: &Node| node.takes_part() && side.is_none_or(|side| side.nodes.contains(&node.id));
    // Others on its side may reach each other, and not it: no answer is passed on.
    let heard = scene.count_voters(&|node| is_near(node) && are_linked(scene, leader, node));
    let unheard = scene.count_voters(&is_near) - heard;
    if leader.runs() && (side.is_some_and(|side| !side.quorum) || (heard < majority && unheard > 0))
    {
        let hears = match heard.saturating_sub(usize::from(leader.standing == Membership::Voter)) {
            0 => "gets no answer from the others".to_owned(),
            others => format!("hears from only {others} of the others"),
        };
        return Some(format!(
            "Node {id} still leads term {term} but {hears}. It can commit nothing new, and should step down."
        ));
    }
    // Who is cut off from a leader that runs asks again and again, in vain.
    let stands = |rival: &&Node| {
        let is_news = !leader.runs() || scene.carries(*id, rival.id);
        rival.role == Role::PreCandidate && is_news || rival.term > *term
    };
    if let Some(rival) = campaigner(scene).filter(stands).filter(|_| !is_deadlocked(scene)) {
        return Some(campaign(rival, scene));
    }
    if leader.machine.frozen && scene.nodes.len() > 1 {
        let then = match has_no_majority(scene) {
            true => "No side has a majority",
            false if is_deadlocked(scene) => "No other node can win, so nobody is elected",
            false if scene.outlook == Outlook::EntriesUnderWay => {
                "Its last entries are on their way"
            }
            false => "The rings of the others run out",
        };
        return Some(format!("Leader {id} is frozen and sends nothing. {then}."));
    }
    let is_later =
        |node: &&Node| node.runs() && node.term > *term && are_linked(scene, leader, node);
    if let Some(Node { id: other, term: later, .. }) = scene.voters().find(is_later) {
        return Some(format!(
            "Node {id} still leads term {term}. It steps down once it hears that node {other} is in term {later} (§5.1)."
        ));
    }
    let (able, all) = (scene.count_voters(&Node::takes_part), scene.voters().count());
    // To take the vote from one that has lost its disk needs a majority of the rest.
    let is_wiped = able < scene.count_voters(&Node::runs);
    (able < if is_wiped { quorum::majority(all - 1) } else { majority }).then(|| {
        let what = if is_wiped { "vote" } else { "answer" };
        format!(
            "Only {able} of {all} voters can {what}. Leader {id} can commit nothing new, and should step down."
        )
    })
}

/// How far its last entry is, until that is committed.
fn committing(scene: &Scene, leader: &Node, majority: usize) -> Option<String> {
    let Node { id, term, last, .. } = leader;
    if *last <= leader.commit {
        return None;
    }
    if majority == 1 && leader.standing == Membership::Voter {
        return Some(format!(
            "Leader {id} is its own majority: entry {last} is committed once it is on disk."
        ));
    }
    let does = match says(scene, leader, *last) {
        Some("no-op") => format!("Node {id} won term {term} and writes an empty first entry."),
        Some(says) => format!("Leader {id} sends entry {last} ({says}) to all."),
        // Out of view, where nobody can count who has it.
        None => return Some(format!("Leader {id} sends entry {last} to all.")),
    };
    // At the same place others may have another entry.
    let has = |node: &Node| cell_of(scene, node, *last).and_then(Cell::term_on_disk) == Some(*term);
    let (have, all) = (scene.count_voters(&has), scene.voters().count());
    Some(if have < majority {
        format!("{does} It is on {have} of {all} disks; {majority} make it committed.")
    } else {
        format!("{does} It is on {have} of {all} disks, but the leader has to hear of it.")
    })
}

/// What else it waits for.
fn waiting(leader: &Node) -> Option<String> {
    let id = leader.id;
    Some(match leader.awaits? {
        Awaited::Transferee(heir) => format!(
            "Leader {id} hands over to node {heir}. It takes no writes until that is done or given up."
        ),
        Awaited::Confirmation => format!(
            "Leader {id} has a read to answer. First it asks whether a majority still follows it (§8)."
        ),
        // That may be for long, and keeps it from nothing.
        Awaited::Learner(_) => return None,
    })
}

/// What a follower in reach still lacks, once all of the leader's log is committed.
fn behind(scene: &Scene, leader: &Node) -> Option<String> {
    let Node { id, commit, .. } = leader;
    let followers = || {
        scene.nodes.iter().filter(|node| {
            let follows = node.role == Role::Follower && node.standing != Membership::Outside;
            follows && node.id != *id && !node.machine.frozen && are_linked(scene, leader, node)
        })
    };
    if let Some(Node { id: wiped, .. }) = followers().find(|node| node.is_unadmitted) {
        return Some(format!(
            "Node {wiped} has lost its disk, and with it its vote. Leader {id} will fill it again."
        ));
    }
    let is_stuck = |node: &&Node| !stores(node) && node.durable < *commit;
    if let Some(Node { id: stuck, machine, .. }) = followers().find(is_stuck) {
        let kind = if machine.full_disk { "full" } else { "stalled" };
        return Some(format!(
            "Node {stuck} has a {kind} disk and stores no more writes. The others go on without it."
        ));
    }
    let in_conflict = |node: &Node| Some((node.id, conflict(scene, node, leader)?));
    if let Some((other, index)) = followers().find_map(in_conflict) {
        return Some(format!(
            "Entry {index} of node {other} is not that of leader {id}. It was never committed, and will be \
             replaced (§5.3)."
        ));
    }
    let late = followers().find(|node| node.last < *commit);
    if let Some((late, lacks @ 2..)) = late.map(|late| (late.id, commit.0 - late.last.0)) {
        return Some(if is_sent(scene, |kind| kind == MessageKind::Snapshot) {
            format!(
                "Leader {id} has dropped entries that a node lacks, and sends its snapshot instead."
            )
        } else {
            format!("Node {late} lacks {lacks} entries. Leader {id} brings it up to date.")
        });
    }
    followers().any(|node| node.commit < *commit).then(|| {
        let what = match says(scene, leader, *commit) {
            Some("no-op") | None => String::new(),
            Some(says) => format!(" ({says})"),
        };
        format!(
            "Entry {commit}{what} is on a majority of disks: committed, and never lost. Leader {id} tells the \
             others."
        )
    })
}

/// While nothing holds it up: what is wrong with its machine or its links, who is still to get a
/// vote, or that all is well.
fn at_rest(scene: &Scene, leader: &Node) -> String {
    let Node { id, term, .. } = leader;
    if scene.nodes.iter().all(|node| node.id == *id || node.standing == Membership::Outside) {
        return format!("Node {id} leads term {term} alone: it is its own majority.");
    }
    if leader.machine.hung_disk {
        return format!(
            "The disk of leader {id} hangs. Once a write has waited for it too long, the leader steps down."
        );
    }
    if leader.machine.clock_ppm < 1_000_000 {
        return format!(
            "Leader {id} has a slow clock, so its heartbeats are rare. The ring of another may run out between two."
        );
    }
    let is_deaf = |node: &&Node| node.runs() && !scene.carries(*id, node.id);
    if let Some(deaf) = scene.voters().find(is_deaf) {
        let hears =
            |node: &Node| node.id != deaf.id && node.runs() && scene.carries(deaf.id, node.id);
        let then = match (deaf.role, deaf.timer) {
            (Role::PreCandidate, _) if !scene.voters().any(hears) => {
                " It asks who would vote for it, and nobody hears that."
            }
            (Role::PreCandidate, _) => {
                " It asks who would vote for it; who hears the leader says no."
            }
            (_, Some(_)) => " When its ring runs out, it tries to become leader.",
            (_, None) => "",
        };
        return format!("No heartbeat of leader {id} reaches node {}.{then}", deaf.id);
    }
    if let Some(loss) = loss(scene, leader) {
        return format!("Node {id} leads term {term} while enough gets through: {loss}.");
    }
    if let Some(Awaited::Learner(learner)) = leader.awaits {
        return format!(
            "Node {id} leads term {term}. Learner {learner} gets its vote once it answers and has caught up (thesis §4.2.1)."
        );
    }
    format!(
        "Node {id} leads term {term}. While its heartbeats refill the rings of the others, nobody else stands."
    )
}

/// How much is lost, in words: of all messages, or on the leader's worst link.
fn loss(scene: &Scene, leader: &Node) -> Option<String> {
    if let loss @ 1.. = scene.everywhere.loss_percent {
        return Some(format!("{loss} % of all messages are lost"));
    }
    let mut worst = (0, leader.id, leader.id);
    for Link { pair: (one, other), there, back, .. } in &scene.links {
        if [*one, *other].contains(&leader.id) {
            worst = worst.max((there.loss_percent, *one, *other));
            worst = worst.max((back.loss_percent, *other, *one));
        }
    }
    let (loss @ 1.., from, to) = worst else { return None };
    Some(format!("{loss} % is lost from node {from} to {to}"))
}

fn are_linked(scene: &Scene, one: &Node, other: &Node) -> bool {
    scene.carries(one.id, other.id) && scene.carries(other.id, one.id)
}

/// A place of a node's log, if it is in view.
fn cell_of<'a>(scene: &'a Scene, node: &Node, index: Index) -> Option<&'a Cell> {
    let row = scene.nodes.iter().position(|other| other.id == node.id)?;
    let column = scene.logs.indexes.iter().position(|shown| *shown == index)?;
    scene.logs.rows.get(row)?.cells.get(column)
}

/// The first place in view at which a node has an entry of another term than its leader has.
fn conflict(scene: &Scene, node: &Node, leader: &Node) -> Option<Index> {
    scene.logs.indexes.iter().copied().find(|index| {
        match (cell_of(scene, node, *index), cell_of(scene, leader, *index)) {
            (Some(Cell::Entry { term, .. }), Some(Cell::Entry { term: right, .. })) => {
                term != right
            }
            _ => false,
        }
    })
}

/// What an entry says, if it is in view.
fn says<'a>(scene: &'a Scene, node: &Node, index: Index) -> Option<&'a str> {
    match cell_of(scene, node, index)? {
        Cell::Entry { says, .. } => Some(says),
        Cell::Empty | Cell::Behind(_) | Cell::Folded(_) => None,
    }
}
