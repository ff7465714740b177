//! The panels round the stage, in HTML: logs, story, requests, the table of nodes and what one can
//! do.

use crate::render::vnode::VNode;
use crate::render::{shapes, term_class};
use crate::simulation::event::RunEvent;
use crate::simulation::message::MessageKind;
use crate::simulation::role::Role;
use crate::simulation::search::{self, Target};
use crate::view::scene::logs::{Cell, Row};
use crate::view::scene::menu::Item;
use crate::view::scene::timeline::{Tab, Timeline, Versus};
use crate::view::scene::{Membership, Node, Request, Scene};
use raft_core::id::{EntryId, Index, Term};
use raft_core::time::Instant;

/// What one can look for, as the choices of a list.
pub fn wanted() -> Vec<VNode> {
    let choice =
        |wanted: &Target| VNode::new("option").set("value", wanted.name).text(wanted.description);
    search::TARGETS.iter().map(choice).collect()
}

/// An index where there is room for five digits: of a longer one the end, which is what changes.
pub(super) fn short(index: Index) -> String {
    match index.0 {
        ..100_000 => index.to_string(),
        long => format!("…{:03}", long % 1_000),
    }
}

/// The logs side by side, one row per node, one column per index.
pub fn logs(scene: &Scene) -> Vec<VNode> {
    let number = |index: &Index| {
        let act = VNode::button(format!("entry:{index}"))
            .class("index")
            .flag("aria-pressed", scene.logs.selected == Some(*index))
            .set("aria-label", format!("Entry {index}"))
            .text(short(*index));
        VNode::new("th").key(index.0).set("scope", "col").child(act)
    };
    // An entry keeps its button, and the focus on it, while the log grows. Its cells are those of
    // their places.
    let head = VNode::new("tr")
        .child(VNode::new("td").key(0))
        .children(scene.logs.indexes.iter().map(number));
    let rows = scene.nodes.iter().zip(&scene.logs.rows).map(|(node, row)| {
        let role = if node.machine.paused { "frozen" } else { node.role_label() };
        let discarded = scene.truncated(node.id);
        let cell =
            |(cell, index)| self::cell(cell, index, row, node.commit, discarded.contains(&index));
        let name = VNode::new("th")
            .set("scope", "row")
            .child(badge(node))
            .child(VNode::of("span", "role-word").text(role));
        let cells = row.cells.iter().zip(scene.logs.indexes.iter().copied());
        VNode::of("tr", if node.selected { "selected" } else { "" })
            .child(name)
            .children(cells.map(cell))
    });
    vec![VNode::new("thead").child(head), VNode::new("tbody").children(rows)]
}

/// The more certain an entry, the more solid: dashed rim until on disk, hatched until committed,
/// underlined once applied. What the leader believes of a follower is a dot and an arrow. A bracket
/// closes what is in the snapshot, a bar stands after the `commit` index, and dots go round the
/// place of what was discarded.
fn cell(
    cell: &Cell,
    index: Index,
    &Row { progress: believed, snapshot, .. }: &Row,
    commit: Index,
    discarded: bool,
) -> VNode {
    let word = |is: bool, yes: &'static str, no: &'static str| if is { yes } else { no };
    let is_last_match = believed.is_some_and(|leader| leader.match_index == index);
    let is_next = believed.is_some_and(|leader| leader.next_index == Some(index));
    // All have the same elements inside, so that one becomes another by its words alone.
    let with_words = |mark: VNode, above: &str, below: &str| {
        mark.child(VNode::new("b").text(above)).child(VNode::new("span").text(below))
    };
    let end;
    let nothing = "no entry seen here";
    let (mut class, mut title, above, below) = match cell {
        Cell::Empty if !is_last_match && !is_next && !discarded => {
            return with_words(VNode::of("td", "cell empty").set("title", nothing), "", "");
        }
        Cell::Empty => ("cell empty".to_owned(), nothing.to_owned(), String::new(), ""),
        Cell::Behind(last) => {
            end = last.to_string();
            (
                "cell empty quiet".to_owned(),
                format!("the log ends before this, at entry {end}"),
                "←".to_owned(),
                &*end,
            )
        }
        Cell::Compacted(up_to) => {
            let title = match up_to {
                Some(EntryId { index, term }) => {
                    format!("part of the snapshot, up to entry {index} of term {term}")
                }
                None => "a node tells only of its newest entries".to_owned(),
            };
            let is_last = up_to.is_some() && index == snapshot;
            end = if is_last { format!("≤{}", short(index)) } else { String::new() };
            ("cell folded".to_owned(), title, "⋯".to_owned(), &*end)
        }
        Cell::Entry { term, label: says, durable, committed, applied } => {
            let class = format!(
                "cell entry {}{}{}{}",
                term_class(*term),
                word(*durable, " durable", ""),
                word(*committed, " committed", ""),
                word(*applied, " applied", "")
            );
            let what = if says.is_empty() { String::new() } else { format!(": {says}") };
            let title = format!(
                "Entry {index} of term {term}{what}; {}, {}, {}",
                word(*durable, "on disk", "not yet on disk"),
                word(*committed, "committed", "not known to be committed"),
                word(*applied, "applied", "not applied")
            );
            (class, title, term.to_string(), says.as_str())
        }
    };
    if index == snapshot && matches!(cell, Cell::Entry { .. }) {
        class += " snapshot";
        title += "; the node's snapshot reaches up to here";
    }
    if index == commit && !matches!(cell, Cell::Empty) {
        class += " commit";
    }
    if discarded {
        class += " discarded";
        title += "; what was here contradicted the leader's log, and was discarded";
    }
    if is_last_match {
        class += " match";
        title += "; the leader believes that it matches up to here";
    }
    if is_next {
        class += " next";
        title += "; the leader sends this one next";
    }
    let mut mark = VNode::of("td", class).set("title", title.clone());
    if matches!(cell, Cell::Entry { .. }) {
        mark = mark.set("data-action", format!("entry:{index}")).set("aria-label", title);
    }
    with_words(mark, &above, below)
}

/// What happened, newest first.
pub fn story(scene: &Scene) -> Vec<VNode> {
    scene.events.iter().map(|happening| self::happening(happening)).collect()
}

/// One thing that happened, with its moment to go to.
pub fn happening(happening: &RunEvent) -> VNode {
    let class = if happening.kind.is_major() { "turning-point" } else { "" };
    let badge = match happening.node {
        Some(node) => VNode::of("span", format!("badge {}", term_class(happening.term)))
            .text(node.to_string()),
        None => VNode::of("span", "badge you").text(happening.actor),
    };
    let says = VNode::new("p").child(VNode::new("span").text(&*happening.text));
    let says = match &*happening.reason {
        "" => says,
        why => says.child(VNode::new("em").text(format!(": {why}"))),
    };
    VNode::of("li", class).key(happening.id).child(moment(happening)).child(badge).child(says)
}

/// A moment to go to.
fn moment(happening: &RunEvent) -> VNode {
    VNode::button(format!("go:{}", happening.step))
        .class("moment")
        .set("title", "Go to this moment")
        .text(seconds(happening.at))
}

/// What clients asked for, newest first.
pub fn requests(scene: &Scene) -> Vec<VNode> {
    scene.requests.iter().map(request).collect()
}

fn request(request: &Request) -> VNode {
    let (class, glyph) = match request.succeeded {
        None => ("waiting", "…"),
        Some(true) => ("done", "✓"),
        Some(false) => ("failed", "✕"),
    };
    VNode::of("li", class)
        .key(request.id)
        .child(VNode::of("b", "glyph").text(glyph))
        .child(VNode::of("code", "").text(&*request.label))
        .child(VNode::new("span").text(&*request.status))
}

/// The table that says the same as the stage, row by row, with the same things to do.
pub fn table(scene: &Scene) -> Vec<VNode> {
    scene.nodes.iter().map(|node| row(scene, node)).collect()
}

fn row(scene: &Scene, node: &Node) -> VNode {
    let down = !node.role.is_up();
    let cell = |text: String| VNode::of("td", "number").text(text);
    let known = |text: String| cell(if down { "–".to_owned() } else { text });
    // A leader's runs until it would step down.
    let timer = match node.timer_us {
        Some(left) if node.role != Role::Leader => format!("{} ms", left / 1_000),
        _ => "–".to_owned(),
    };
    let vote = node.vote.map_or_else(|| "–".to_owned(), |vote| vote.to_string());
    VNode::of("tr", if node.selected { "selected" } else { "" })
        .key(node.id.0)
        .child(VNode::new("th").set("scope", "row").child(badge(node)))
        .child(
            VNode::of("td", "role")
                .text(node.role_label().to_owned() + &super::stage::troubles(scene, node)),
        )
        .child(cell(node.term.to_string()))
        .child(known(vote))
        .child(cell(timer))
        .child(known(node.last_index.to_string()))
        .child(known(node.durable.to_string()))
        .child(known(node.commit.to_string()))
        .child(known(node.applied.to_string()))
        .child(
            VNode::of("td", "acts").child(
                VNode::button(format!("open:{}", node.id))
                    .set("aria-label", format!("Do … with node {}", node.id))
                    .text("Do …"),
            ),
        )
}

/// What can be done: with what is picked, and else with the cluster.
pub fn dock(scene: &Scene) -> Vec<VNode> {
    let menu = if scene.selection_menu.items.is_empty() {
        &scene.cluster_menu
    } else {
        &scene.selection_menu
    };
    // The focus does not stay at a place where another kind of menu has another command.
    let first = menu.title.bytes().next().map_or(0, |kind| u64::from(kind) << 8);
    // It takes the focus of a button that is gone: the first button would crash the leader at the
    // next key.
    let name = VNode::of("span", "row-name").set("tabindex", "-1");
    let row = VNode::of("div", "row")
        .set("role", "group")
        .set("aria-label", menu.title.clone())
        .child(name.key(u64::MAX).text(&*menu.title))
        .children(menu.items.iter().zip(first..).map(|(item, place)| match &*item.action {
            // What comes in its place is another thing, and not to be pressed by the same key.
            "done" => act(item).key(u64::MAX - 1),
            _ => act(item).key(place),
        }));
    vec![row]
}

/// The branches, and how the one in view differs from the one it is compared with.
pub fn branches(timeline: &Timeline) -> Vec<VNode> {
    if timeline.branches.is_empty() {
        return Vec::new();
    }
    let tab = |tab: &Tab| {
        let title = match &tab.fork {
            Some((from, at)) => {
                format!("Branch {}, parted from {from} at {} s", tab.name, seconds(*at))
            }
            None => format!("Branch {}, the first", tab.name),
        };
        VNode::button(format!("branch:{}", tab.place))
            .class("small tab")
            .key(tab.place as u64)
            .flag("aria-pressed", tab.current)
            .set("title", title.clone())
            .set("aria-label", title)
            .text(&*tab.name)
    };
    let words = match timeline.difference.as_ref().filter(|versus| versus.at <= timeline.now) {
        Some(Versus { name, at, end, states: [here, there], .. }) if *end < timeline.now => {
            format!(
                "Parted from {name} at {} s. Here {here}; {name} was played only to {} s, where {there}.",
                seconds(*at),
                seconds(*end)
            )
        }
        Some(Versus { name, at, states: [here, there], nodes, .. }) => {
            let nodes: Vec<String> = nodes.iter().map(ToString::to_string).collect();
            let nodes = match &*nodes {
                [] => "no role or term differs".to_owned(),
                [node] => format!("node {node} differs"),
                nodes => format!("nodes {} differ", nodes.join(", ")),
            };
            format!(
                "Parted from {name} at {} s; {nodes}. Here {here}; in {name} (the thin stripes) {there}.",
                seconds(*at)
            )
        }
        None => String::new(),
    };
    let group = VNode::of("span", "tabs").set("role", "group").set("aria-label", "Branches");
    // Beside a lesson its end may be cut off.
    let words = VNode::of("span", "quiet").set("title", words.clone()).text(words);
    vec![group.children(timeline.branches.iter().map(tab)), words]
}

/// What one can do, as a button.
fn act(item: &Item) -> VNode {
    let mut mark = VNode::button(item.action.clone());
    if !item.enabled {
        mark = mark.set("aria-disabled", "true");
    }
    if item.pressed == Some(true) {
        mark = mark.set("aria-pressed", "true");
    }
    mark = mark
        .set("data-means", item.description)
        .set("title", item.description)
        .child(VNode::new("span").text(&*item.label));
    if let Some(key) = item.shortcut {
        mark = mark.child(VNode::new("kbd").set("aria-hidden", "true").text(key.to_string()));
    }
    mark
}

/// The shapes of messages and what they mean. Never changes.
pub fn legend() -> Vec<VNode> {
    let entries: [(&[Drawn], &str, &'static str); 9] = [
        (&[(MessageKind::PreVote, None)], "pre-vote", "Would you vote for me? Changes nothing yet"),
        (&[(MessageKind::Vote, None)], "vote", "Vote for me, please"),
        (
            &[(MessageKind::Vote, Some(true)), (MessageKind::Vote, Some(false))],
            "yes, no",
            "The voter's answer",
        ),
        (
            &[(MessageKind::TimeoutNow, None)],
            "hand-over",
            "Stand for election now, and lead after me",
        ),
        (&[(MessageKind::Heartbeat, None)], "heartbeat", "I lead, and have nothing new"),
        (&[(MessageKind::Append(2), None)], "entries", "So many new entries for your log"),
        (&[(MessageKind::Append(2), Some(true))], "stored", "They are on my disk"),
        (&[(MessageKind::Forward, None)], "request", "What a client wants"),
        (&[(MessageKind::Snapshot, None)], "snapshot", "The whole state, for one far behind"),
    ];
    let icon = |(kind, answer): &Drawn| {
        VNode::new("svg")
            .set("viewBox", "-15 -15 30 30")
            .set("width", "21")
            .set("height", "21")
            .set("aria-hidden", "true")
            .children(shapes::message(*kind, *answer, Term(0)))
    };
    let entry = |(shapes, words, means): (&[Drawn], &str, &'static str)| {
        VNode::new("li")
            .set("title", means)
            .children(shapes.iter().map(icon))
            .child(VNode::new("span").text(words))
    };
    entries.into_iter().map(entry).collect()
}

/// A message's kind and answer: all that its shape depends on.
type Drawn = (MessageKind, Option<bool>);

fn badge(node: &Node) -> VNode {
    let shape = if node.membership == Membership::Voter { "" } else { " no-vote" };
    VNode::button(format!("select:{}", node.id))
        .set("class", format!("badge {} {}{shape}", node.role.name(), term_class(node.term)))
        .flag("aria-pressed", node.selected)
        .set("aria-label", format!("Node {}", node.id))
        .text(node.id.to_string())
}

/// A moment in seconds, to the millisecond.
pub fn seconds(at: Instant) -> String {
    format!("{}.{:03}", at.0 / 1_000_000, at.0 / 1_000 % 1_000)
}
