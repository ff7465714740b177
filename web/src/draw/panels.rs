//! The panels round the stage, in HTML: logs, story, requests, the table of nodes and what one can
//! do.

use crate::draw::{shapes, term_class};
use crate::hunt::{self, Wanted};
use crate::mark::Mark;
use crate::scene::logs::{Cell, Row};
use crate::scene::menu::Item;
use crate::scene::timeline::{Tab, Timeline, Versus};
use crate::scene::{Happening, Kind, Node, Request, Role, Scene, Standing};
use raft_core::id::{EntryId, Index, Term};
use raft_core::time::Instant;

/// What one can look for, as the choices of a list.
pub fn wanted() -> Vec<Mark> {
    let choice = |wanted: &Wanted| Mark::new("option").set("value", wanted.name).text(wanted.says);
    hunt::ALL.iter().map(choice).collect()
}

/// An index where there is room for five digits: of a longer one the end, which is what changes.
pub(super) fn short(index: Index) -> String {
    match index.0 {
        ..100_000 => index.to_string(),
        long => format!("…{:03}", long % 1_000),
    }
}

/// The logs side by side, one row per node, one column per index.
pub fn logs(scene: &Scene) -> Vec<Mark> {
    let number = |index: &Index| {
        let act = Mark::button(format!("entry:{index}"))
            .class("index")
            .says("aria-pressed", scene.logs.picked == Some(*index))
            .set("aria-label", format!("Entry {index}"))
            .text(short(*index));
        Mark::new("th").key(index.0).set("scope", "col").with(act)
    };
    // An entry keeps its button, and the focus on it, while the log grows. Its cells are those of
    // their places.
    let head = Mark::new("tr")
        .with(Mark::new("td").key(0))
        .with_all(scene.logs.indexes.iter().map(number));
    let rows = scene.nodes.iter().zip(&scene.logs.rows).map(|(node, row)| {
        let role = if node.machine.frozen { "frozen" } else { node.role_word() };
        let discarded = scene.discarded(node.id);
        let cell =
            |(cell, index)| self::cell(cell, index, row, node.commit, discarded.contains(&index));
        let name = Mark::new("th")
            .set("scope", "row")
            .with(badge(node))
            .with(Mark::of("span", "role-word").text(role));
        let cells = row.cells.iter().zip(scene.logs.indexes.iter().copied());
        Mark::of("tr", if node.selected { "selected" } else { "" })
            .with(name)
            .with_all(cells.map(cell))
    });
    vec![Mark::new("thead").with(head), Mark::new("tbody").with_all(rows)]
}

/// The more certain an entry, the more solid: dashed rim until on disk, hatched until committed,
/// underlined once applied. What the leader believes of a follower is a dot and an arrow. A bracket
/// closes what is in the snapshot, a bar stands after the `commit` index, and dots go round the
/// place of what was discarded.
fn cell(
    cell: &Cell,
    index: Index,
    &Row { believed, snapshot, .. }: &Row,
    commit: Index,
    discarded: bool,
) -> Mark {
    let word = |is: bool, yes: &'static str, no: &'static str| if is { yes } else { no };
    let is_last_match = believed.is_some_and(|leader| leader.matching == index);
    let is_next = believed.is_some_and(|leader| leader.next == Some(index));
    // All have the same elements inside, so that one becomes another by its words alone.
    let with_words = |mark: Mark, above: &str, below: &str| {
        mark.with(Mark::new("b").text(above)).with(Mark::new("span").text(below))
    };
    let end;
    let nothing = "no entry seen here";
    let (mut class, mut title, above, below) = match cell {
        Cell::Empty if !is_last_match && !is_next && !discarded => {
            return with_words(Mark::of("td", "cell empty").set("title", nothing), "", "");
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
        Cell::Folded(up_to) => {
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
        Cell::Entry { term, says, durable, committed, applied } => {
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
    let mut mark = Mark::of("td", class).set("title", title.clone());
    if matches!(cell, Cell::Entry { .. }) {
        mark = mark.set("data-act", format!("entry:{index}")).set("aria-label", title);
    }
    with_words(mark, &above, below)
}

/// What happened, newest first.
pub fn story(scene: &Scene) -> Vec<Mark> {
    scene.story.iter().map(|happening| self::happening(happening)).collect()
}

/// One thing that happened, with its moment to go to.
pub fn happening(happening: &Happening) -> Mark {
    let class = if happening.turn.is_turning_point() { "turning-point" } else { "" };
    let badge = match happening.node {
        Some(node) => {
            Mark::of("span", format!("badge {}", term_class(happening.term))).text(node.to_string())
        }
        None => Mark::of("span", "badge you").text(happening.by),
    };
    let says = Mark::new("p").with(Mark::new("span").text(&*happening.says));
    let says = match &*happening.why {
        "" => says,
        why => says.with(Mark::new("em").text(format!(": {why}"))),
    };
    Mark::of("li", class).key(happening.id).with(moment(happening)).with(badge).with(says)
}

/// A moment to go to.
fn moment(happening: &Happening) -> Mark {
    Mark::button(format!("go:{}", happening.step))
        .class("moment")
        .set("title", "Go to this moment")
        .text(seconds(happening.at))
}

/// What clients asked for, newest first.
pub fn requests(scene: &Scene) -> Vec<Mark> {
    scene.requests.iter().map(request).collect()
}

fn request(request: &Request) -> Mark {
    let (class, glyph) = match request.done {
        None => ("waiting", "…"),
        Some(true) => ("done", "✓"),
        Some(false) => ("failed", "✕"),
    };
    Mark::of("li", class)
        .key(request.id)
        .with(Mark::of("b", "glyph").text(glyph))
        .with(Mark::of("code", "").text(&*request.asks))
        .with(Mark::new("span").text(&*request.answer))
}

/// The table that says the same as the stage, row by row, with the same things to do.
pub fn table(scene: &Scene) -> Vec<Mark> {
    scene.nodes.iter().map(|node| row(scene, node)).collect()
}

fn row(scene: &Scene, node: &Node) -> Mark {
    let down = !node.role.is_up();
    let cell = |text: String| Mark::of("td", "number").text(text);
    let known = |text: String| cell(if down { "–".to_owned() } else { text });
    // A leader's runs until it would step down.
    let timer = match node.timer_us {
        Some(left) if node.role != Role::Leader => format!("{} ms", left / 1_000),
        _ => "–".to_owned(),
    };
    let vote = node.vote.map_or_else(|| "–".to_owned(), |vote| vote.to_string());
    Mark::of("tr", if node.selected { "selected" } else { "" })
        .key(node.id.0)
        .with(Mark::new("th").set("scope", "row").with(badge(node)))
        .with(
            Mark::of("td", "role")
                .text(node.role_word().to_owned() + &super::stage::troubles(scene, node)),
        )
        .with(cell(node.term.to_string()))
        .with(known(vote))
        .with(cell(timer))
        .with(known(node.last.to_string()))
        .with(known(node.durable.to_string()))
        .with(known(node.commit.to_string()))
        .with(known(node.applied.to_string()))
        .with(
            Mark::of("td", "acts").with(
                Mark::button(format!("open:{}", node.id))
                    .set("aria-label", format!("Do … with node {}", node.id))
                    .text("Do …"),
            ),
        )
}

/// What can be done: with what is picked, and else with the cluster.
pub fn dock(scene: &Scene) -> Vec<Mark> {
    let menu = if scene.menu.items.is_empty() { &scene.tries } else { &scene.menu };
    // The focus does not stay at a place where another kind of menu has another command.
    let first = menu.title.bytes().next().map_or(0, |kind| u64::from(kind) << 8);
    // It takes the focus of a button that is gone: the first button would crash the leader at the
    // next key.
    let name = Mark::of("span", "row-name").set("tabindex", "-1");
    let row = Mark::of("div", "row")
        .set("role", "group")
        .set("aria-label", menu.title.clone())
        .with(name.key(u64::MAX).text(&*menu.title))
        .with_all(menu.items.iter().zip(first..).map(|(item, place)| match &*item.act {
            // What comes in its place is another thing, and not to be pressed by the same key.
            "done" => act(item).key(u64::MAX - 1),
            _ => act(item).key(place),
        }));
    vec![row]
}

/// The branches, and how the one in view differs from the one it is compared with.
pub fn branches(timeline: &Timeline) -> Vec<Mark> {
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
        Mark::button(format!("branch:{}", tab.place))
            .class("small tab")
            .key(tab.place as u64)
            .says("aria-pressed", tab.current)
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
    let group = Mark::of("span", "tabs").set("role", "group").set("aria-label", "Branches");
    // Beside a lesson its end may be cut off.
    let words = Mark::of("span", "quiet").set("title", words.clone()).text(words);
    vec![group.with_all(timeline.branches.iter().map(tab)), words]
}

/// What one can do, as a button.
fn act(item: &Item) -> Mark {
    let mut mark = Mark::button(item.act.clone());
    if !item.enabled {
        mark = mark.set("aria-disabled", "true");
    }
    if item.on {
        mark = mark.set("aria-pressed", "true");
    }
    mark = mark
        .set("data-means", item.means)
        .set("title", item.means)
        .with(Mark::new("span").text(&*item.words));
    if !item.key.is_empty() {
        mark = mark.with(Mark::new("kbd").set("aria-hidden", "true").text(item.key));
    }
    mark
}

/// The shapes of messages and what they mean. Never changes.
pub fn legend() -> Vec<Mark> {
    let entries: [(&[Drawn], &str, &'static str); 9] = [
        (&[(Kind::PreVote, None)], "pre-vote", "Would you vote for me? Changes nothing yet"),
        (&[(Kind::Vote, None)], "vote", "Vote for me, please"),
        (&[(Kind::Vote, Some(true)), (Kind::Vote, Some(false))], "yes, no", "The voter's answer"),
        (&[(Kind::HandOver, None)], "hand-over", "Stand for election now, and lead after me"),
        (&[(Kind::Heartbeat, None)], "heartbeat", "I lead, and have nothing new"),
        (&[(Kind::Append(2), None)], "entries", "So many new entries for your log"),
        (&[(Kind::Append(2), Some(true))], "stored", "They are on my disk"),
        (&[(Kind::Forward, None)], "request", "What a client wants"),
        (&[(Kind::Snapshot, None)], "snapshot", "The whole state, for one far behind"),
    ];
    let icon = |(kind, answer): &Drawn| {
        Mark::new("svg")
            .set("viewBox", "-15 -15 30 30")
            .set("width", "21")
            .set("height", "21")
            .set("aria-hidden", "true")
            .with_all(shapes::message(*kind, *answer, Term(0)))
    };
    let entry = |(shapes, words, means): (&[Drawn], &str, &'static str)| {
        Mark::new("li")
            .set("title", means)
            .with_all(shapes.iter().map(icon))
            .with(Mark::new("span").text(words))
    };
    entries.into_iter().map(entry).collect()
}

/// A message's kind and answer: all that its shape depends on.
type Drawn = (Kind, Option<bool>);

fn badge(node: &Node) -> Mark {
    let shape = if node.standing == Standing::Voter { "" } else { " no-vote" };
    Mark::button(format!("select:{}", node.id))
        .set("class", format!("badge {} {}{shape}", node.role.name(), term_class(node.term)))
        .says("aria-pressed", node.selected)
        .set("aria-label", format!("Node {}", node.id))
        .text(node.id.to_string())
}

/// A moment in seconds, to the millisecond.
pub fn seconds(at: Instant) -> String {
    format!("{}.{:03}", at.0 / 1_000_000, at.0 / 1_000 % 1_000)
}
