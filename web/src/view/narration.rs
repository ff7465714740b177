//! One sentence that says what is to be seen, and follows the state. Also what a screen reader
//! says.

mod led;

use crate::view::scene::{
    BallotState, Degradation, EventKind, MessageKind, Node, Outlook, Role, RunEvent, Scene, Side,
};
use raft_core::id::NodeId;
use raft_core::raft::quorum;
use std::time::Duration;

/// What the story says of a request that was refused.
const REFUSED: &str = "answer: refused";

/// How the sentence begins that tells of it.
pub const REFUSAL: &str = "The leader has refused";

/// For so long, in simulated time, a change that was refused is the main thing to say.
const REFUSAL_STAYS: Duration = Duration::from_millis(1_500);

/// Messages that are so many milliseconds late take, there and back, half of the playground's
/// shortest election timeout.
const SLOW_MS: u64 = 500;

/// About so many letters are said at once; the story has all.
const NEWS_MAX: usize = 240;

/// What a visitor sees, in one or two short sentences.
pub fn sentence(scene: &Scene) -> String {
    if let Some(violation) = &scene.violation {
        return format!("{violation}. The run stops here.");
    }
    if scene.over {
        return "This run is over, and it ended well: every check held.".to_owned();
    }
    // A button that was pressed would seem to have done nothing; but the next one is not refused
    // for that.
    let lately = scene.story.iter().take_while(|told| scene.now < told.at + REFUSAL_STAYS);
    let mut lately = lately.take_while(|told| told.kind != EventKind::Fault);
    if let Some(refused) = lately.find(|told| told.text == REFUSED && !told.reason.is_empty()) {
        // What to do about it is in the story.
        let why = refused.reason.split(';').next().unwrap_or_default();
        return format!("{REFUSAL}: {why}.");
    }
    if scene.outlook == Outlook::EntriesUnderWay && scene.leader().is_none() {
        return "Nobody leads, and no node could win a majority now. Entries of the last leader are still on their way."
            .to_owned();
    }
    // Of what a frozen leader believes the others may know nothing.
    if let Some(sets) = scene.joint.as_ref().filter(|_| scene.leader().is_none_or(Node::runs)) {
        for (set, name) in
            sets.iter().zip(["old members (dashed line)", "new members (solid line)"])
        {
            if running_of(scene, set) < quorum::majority(set.len()) {
                return format!(
                    "No majority of the {name} runs. While both sets count, nothing is decided (§6)."
                );
            }
        }
        return "The old members (dashed line) and the new (solid) both count now: whatever is decided needs a \
                majority of each (§6)."
            .to_owned();
    }
    let majority = quorum::majority(scene.voters().count());
    if let Some(sentence) = too_few(scene, majority) {
        return sentence;
    }
    if is_sent(scene, |kind| kind == MessageKind::TimeoutNow) {
        return "The leader hands over: it tells another node to stand at once.".to_owned();
    }
    let leader = scene.leader();
    let rival = |leader: &&Node| {
        let leads = |node: &&Node| node.role == Role::Leader && node.id != leader.id;
        // One that is frozen stays so for long, and is no news beside a write.
        scene.nodes.iter().find(leads).filter(|old| old.runs() || leader.last == leader.commit)
    };
    match (leader, leader.as_ref().and_then(rival)) {
        (Some(new), Some(old)) => format!(
            "Nodes {} and {} both believe they lead. Node {} is stuck in term {} and can commit nothing new.",
            old.id, new.id, old.id, old.term
        ),
        (Some(leader), None) => led::sentence(scene, leader, majority),
        (None, _) => leaderless(scene, majority),
    }
}

/// For a screen reader: the last of what has happened since the happening numbered `said`, in its
/// order. While time `runs` these are turning points and answers; to a visitor who `asks`, all of
/// this very moment.
pub fn news(scene: &Scene, said: u64, runs: bool, asks: bool) -> String {
    let tells = |told: &RunEvent| {
        (runs && (told.kind.is_major() || told.actor == "client")) || (asks && told.at == scene.now)
    };
    let has_gone_back = scene.story.first().is_some_and(|newest| newest.id < said);
    let unsaid = scene.story.iter().take_while(|told| told.id > said || has_gone_back);
    let mut news = String::new();
    for words in unsaid.filter(|told| tells(told)).map(|told| happening(told)) {
        // A node that is cut off asks the same again and again.
        if news.len() < NEWS_MAX && !news.contains(&words) {
            news = words + &news;
        }
    }
    news
}

/// For a screen reader, to stand before the sentence: what is picked.
pub fn picked(scene: &Scene) -> String {
    if scene.menu.items.is_empty() {
        String::new()
    } else {
        format!("Picked: {}. ", scene.menu.title)
    }
}

/// Something that happened, as a sentence that another may follow.
fn happening(told: &RunEvent) -> String {
    let colon = if told.reason.is_empty() { "" } else { ": " };
    match told.node {
        Some(node) => format!("Node {node} {}{colon}{}. ", told.text, told.reason),
        None => format!("{}: {}{colon}{}. ", told.actor, told.text, told.reason),
    }
}

/// The sentence with its numbers tied to the words before them, so that no line begins with a
/// number, `%` or `=`.
pub fn unbroken(sentence: &str) -> String {
    let mut unbroken = String::with_capacity(sentence.len() + 8);
    for (place, letter) in sentence.char_indices() {
        let next = sentence.as_bytes().get(place + 1);
        let ties = letter == ' ' && matches!(next, Some(b'0'..=b'9' | b'%' | b'='));
        unbroken.push(if ties { '\u{a0}' } else { letter });
    }
    unbroken
}

/// Whether two sentences differ in their numbers at most.
pub fn is_same_but_for_numbers(one: &str, other: &str) -> bool {
    let is_word = |byte: &u8| !byte.is_ascii_digit();
    one.bytes().filter(is_word).eq(other.bytes().filter(is_word))
}

/// What too few voters can do for the cluster to go on, if anything.
fn too_few(scene: &Scene, majority: usize) -> Option<String> {
    let all = Some(scene.voters().count()).filter(|all| *all > 0)?;
    let up = scene.count_voters(&|node| node.role.is_up());
    let running = scene.count_voters(&Node::runs);
    // Where no side has a majority, that is the thing to say.
    let in_reach =
        |node: &Node| has_no_majority(scene) || side_of(scene, node).is_none_or(|side| side.quorum);
    let votes = scene.count_voters(&Node::takes_part);
    let disks = scene.count_voters(&|node| node.role.is_up() && stores(node) && in_reach(node));
    let nodes = if all == scene.nodes.len() { "nodes" } else { "voters" };
    Some(if up == 0 {
        "No voter is up. Nothing is committed, but nothing on disk is lost.".to_owned()
    } else if up < majority {
        let are = if up == 1 { "is" } else { "are" };
        format!(
            "Only {up} of {all} {nodes} {are} up. Without a majority no new write is committed, but nothing on disk \
             is lost."
        )
    } else if running == 0 {
        "Every voter is frozen or down. Nothing happens until one goes on.".to_owned()
    } else if running < majority && scene.leader().is_none() {
        format!("Only {running} of {all} voters can answer, so nobody is elected.")
    } else if votes < majority && scene.leader().is_none() {
        format!(
            "Only {votes} of {all} {nodes} can vote, so nobody is elected. One with a wiped disk has no vote until a \
             leader takes it back."
        )
    } else if disks < majority {
        format!(
            "Disks in reach that take writes: {disks} of {all}. To be committed, a write needs {majority}."
        )
    } else {
        return None;
    })
}

fn leaderless(scene: &Scene, majority: usize) -> String {
    if has_no_majority(scene) {
        return "No side has a majority, so nobody can be elected. Heal a link and see.".to_owned();
    }
    if is_deadlocked(scene) {
        return "No node reaches a majority that would vote for it, so nobody can be elected (§5.4.1)."
            .to_owned();
    }
    let newest = scene.story.first().filter(|told| told.kind == EventKind::NoWinner);
    if let Some((id, why)) = newest.and_then(|told| Some((told.node?, &told.reason))) {
        return format!("Node {id} has lost its patience and begins another round: {why}.");
    }
    if let Some(candidate) = campaigner(scene) {
        return campaign(candidate, scene);
    }
    // Only a node that runs and reaches a majority has a chance.
    let has_chance =
        |node: &&Node| !node.machine.frozen && side_of(scene, node).is_none_or(|side| side.quorum);
    let next = scene
        .voters()
        .filter(has_chance)
        .filter_map(|node| Some((node.timer_us?, node.id)))
        .min()
        .map(|(_, id)| id);
    let first = scene.nodes.iter().all(|node| node.term.0 == 0);
    let Degradation { later_ms, loss_percent } = scene.everywhere;
    match (first, next) {
        (true, Some(_)) if scene.nodes.len() > 1 => {
            "No leader yet. When the ring around a node runs out, it stands for election. The shortest ring is \
             next."
                .to_owned()
        }
        (_, Some(_)) if is_sent(scene, |kind| matches!(kind, MessageKind::Heartbeat | MessageKind::Append(_))) => {
            "Nobody leads. Some messages of the last leader are still on their way, but no more will come.".to_owned()
        }
        (_, Some(next)) if majority == 1 => format!(
            "Nobody leads. When the ring of node {next} runs out, it is elected at once: it is its own majority."
        ),
        (_, Some(_)) if loss_percent > 0 => format!(
            "Nobody leads, and {loss_percent} % of all messages are lost. An election may take many tries."
        ),
        (_, Some(_)) if later_ms >= SLOW_MS => format!(
            "Nobody leads. With all messages {later_ms} ms late, votes may split again and again (§5.6)."
        ),
        (_, Some(next)) => format!(
            "Nobody leads and no heartbeats come. {} ring of node {next} runs out first; it will need \
             {majority} votes.",
            if scene.sides.is_empty() { "The" } else { "In the majority, the" }
        ),
        (_, None) => "Nobody leads.".to_owned(),
    }
}

/// Who stands for election; the one furthest on if there are several.
fn campaigner(scene: &Scene) -> Option<&Node> {
    let candidates = scene
        .nodes
        .iter()
        .filter(|node| matches!(node.role, Role::Candidate | Role::PreCandidate) && node.runs())
        .filter(|node| side_of(scene, node).is_none_or(|side| side.quorum));
    let hopes =
        |node: &Node| node.ballots.iter().filter(|it| it.state != BallotState::Refused).count();
    // What another asked long ago may have been lost.
    let last = scene.story.iter().find(|it| it.kind == EventKind::Campaign).and_then(|it| it.node);
    candidates.max_by_key(|node| {
        (node.term, node.role == Role::Candidate, hopes(node), last == Some(node.id), votes(node))
    })
}

fn campaign(node: &Node, scene: &Scene) -> String {
    let Node { id, term, majority, .. } = node;
    if node.role == Role::PreCandidate {
        return format!(
            "The ring of node {id} ran out. Before it stands for election, it asks who would vote for it."
        );
    }
    let rivals = scene
        .nodes
        .iter()
        .filter(|other| other.role == Role::Candidate && other.term == *term)
        .count();
    if rivals > 1 {
        return format!(
            "{rivals} nodes stand in term {term} at once. The votes may split; then a random timeout breaks \
             the tie."
        );
    }
    if *majority == Some(1) {
        return format!(
            "Node {id} stands for election in term {term}. Its own vote is enough, once it is on disk."
        );
    }
    let needs = majority.map_or_else(String::new, |majority| format!(" {majority}"));
    format!(
        "Node {id} stands for election in term {term}. It has {} of the{needs} votes it needs.",
        votes(node)
    )
}

/// Whether a request of some kind is about to arrive.
fn is_sent(scene: &Scene, is_it: fn(MessageKind) -> bool) -> bool {
    scene
        .messages
        .iter()
        .any(|sent| is_it(sent.kind) && sent.answer.is_none() && !sent.lost && !sent.held)
}

/// Whether the nodes are split into sides of which none can decide.
fn has_no_majority(scene: &Scene) -> bool {
    !scene.sides.is_empty() && scene.sides.iter().all(|side| !side.quorum)
}

/// Whether no election can be won. A candidate may have the votes of nodes that are gone since.
fn is_deadlocked(scene: &Scene) -> bool {
    scene.outlook == Outlook::Deadlocked
        && scene.nodes.iter().all(|node| node.role != Role::Candidate)
}

fn running_of(scene: &Scene, nodes: &[NodeId]) -> usize {
    scene.nodes.iter().filter(|node| node.runs() && nodes.contains(&node.id)).count()
}

fn stores(node: &Node) -> bool {
    !node.machine.full_disk && !node.machine.hung_disk
}

fn votes(node: &Node) -> usize {
    node.ballots.iter().filter(|ballot| ballot.state == BallotState::Granted).count()
}

fn side_of<'a>(scene: &'a Scene, node: &Node) -> Option<&'a Side> {
    scene.sides.iter().find(|side| side.nodes.contains(&node.id))
}

#[cfg(test)]
mod tests {
    use super::unbroken;

    #[test]
    fn no_line_begins_with_a_number() {
        assert_eq!(unbroken("Node 2 has 1 of 3 votes."), "Node\u{a0}2 has\u{a0}1 of\u{a0}3 votes.");
        assert_eq!(unbroken("Only 50 % come."), "Only\u{a0}50\u{a0}% come.");
    }
}
