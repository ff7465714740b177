//! The nodes' logs as a table, with one row per node and one column per index.

use crate::render::format::{classes, short_index, term_class};
use crate::render::vnode::VNode;
use crate::view::scene::logs::{Cell, Row};
use crate::view::scene::{Membership, Node, Scene};
use raft_kv_admin::health::capitalize;
use raft_kv_protocol::id::{EntryId, Index};

/// From this many nodes on, each cell has a single line.
const DENSE_ROWS_MIN: usize = 7;

/// The table of logs. If it is interactive, nodes and entries can be selected.
pub fn draw(scene: &Scene, is_interactive: bool) -> Vec<VNode> {
    let columns = 0..scene.logs.indexes.len();
    let header = VNode::new("tr")
        .child(VNode::new("td").key(0).child(VNode::of("span", "log-role").text("Index")))
        .children(columns.map(|column| column_header(scene, column, is_interactive)));
    let rows = scene.nodes.iter().zip(&scene.logs.rows);
    let rows = rows.map(|(node, log)| row(scene, node, log, is_interactive));
    let class = if scene.nodes.len() < DENSE_ROWS_MIN { "log-table" } else { "log-table dense" };
    let table = VNode::of("table", class)
        .set("aria-label", "Log entries by node and index")
        .child(VNode::new("thead").child(header))
        .child(VNode::new("tbody").children(rows));
    vec![VNode::of("div", "log-frame").child(table)]
}

/// The legend of the entry states and of the leader's markers.
pub fn legend() -> Vec<VNode> {
    let items = [
        ("log-entry", "in memory"),
        ("log-entry durable", "on disk"),
        ("log-entry committed", "committed"),
        ("log-entry committed applied", "applied"),
        ("match-index", "matchIndex"),
        ("next-index", "nextIndex"),
    ];
    let items = items.into_iter().map(|(class, name)| {
        VNode::new("li").child(VNode::of("i", class)).child(VNode::new("span").text(name))
    });
    vec![VNode::of("ul", "log-legend term-1").children(items)]
}

fn column_header(scene: &Scene, column: usize, is_interactive: bool) -> VNode {
    let index = scene.logs.indexes[column];
    let has_entry = |row: &Row| row.cells.get(column).is_some_and(|cell| *cell != Cell::Empty);
    let label = if is_interactive && scene.logs.rows.iter().any(has_entry) {
        VNode::button(format!("entry:{index}"))
            .flag("aria-pressed", scene.logs.selected == Some(index))
            .set("aria-label", format!("Entry {index}"))
    } else {
        VNode::new("span")
    };
    // The key keeps the focus on an entry's button while the columns scroll.
    VNode::new("th").key(index.0).set("scope", "col").child(label.text(short_index(index)))
}

fn row(scene: &Scene, node: &Node, log: &Row, is_interactive: bool) -> VNode {
    let truncated = scene.truncated(node.id);
    let cells = log.cells.iter().zip(&scene.logs.indexes).map(|(cell, &index)| {
        let is_entry = matches!(cell, Cell::Entry { .. });
        let is_match = log.progress.is_some_and(|progress| progress.match_index == index);
        let is_next = log.progress.is_some_and(|progress| progress.next_index == index);
        let markers = [
            (is_entry && index == log.snapshot, "snapshot-end", "the snapshot ends here"),
            (*cell != Cell::Empty && index == node.commit, "commit-index", "commit index"),
            (truncated.contains(&index), "truncated", "a conflicting entry was removed here"),
            (is_match, "match-index", "the leader's matchIndex for this node"),
            (is_next, "next-index", "the leader's nextIndex for this node, raised on sending"),
        ];
        let element = self::cell(Content::of(cell, index, log), &markers);
        if is_interactive && is_entry {
            element.set("data-action", format!("entry:{index}"))
        } else {
            element
        }
    });
    VNode::of("tr", if node.selected { "selected" } else { "" })
        .child(row_header(node, is_interactive))
        .children(cells)
}

fn row_header(node: &Node, is_interactive: bool) -> VNode {
    let role = if node.machine.paused { "paused" } else { node.role_label() };
    let badge = classes(
        &["badge", node.role.name(), term_class(node.term)],
        &[("offline", !node.role.is_up()), ("non-voter", node.membership != Membership::Voter)],
    );
    let header = VNode::new("th")
        .set("scope", "row")
        .set("aria-label", format!("Node {}, {role}", node.id))
        .child(VNode::of("span", badge).text(node.id.to_string()))
        .child(VNode::of("span", "log-role").text(capitalize(role)));
    if is_interactive { header.set("data-action", format!("select:{}", node.id)) } else { header }
}

/// Draws a cell. Each marker has a condition, a class and a description.
fn cell(content: Content, markers: &[(bool, &str, &str)]) -> VNode {
    let (mut class, mut description) = ("log-cell".to_owned(), content.description);
    for (_, marker, meaning) in markers.iter().filter(|(applies, ..)| *applies) {
        class.extend([" ", marker]);
        description.extend(["; ", meaning]);
    }
    // All cells have the same structure, so a patch only changes attributes and text.
    let inner = VNode::of("div", content.class)
        .child(VNode::new("b").text(content.heading))
        .child(VNode::new("span").text(content.label));
    VNode::of("td", class).set("title", description).child(inner)
}

struct Content {
    class: String,
    heading: String,
    label: String,
    description: String,
}

impl Content {
    fn of(cell: &Cell, index: Index, log: &Row) -> Self {
        let placeholder = |class: &str, heading: String, description: String| Self {
            class: class.to_owned(),
            heading,
            label: String::new(),
            description,
        };
        match *cell {
            Cell::Empty => placeholder("log-gap", String::new(), "No entry".to_owned()),
            Cell::Unknown => placeholder("log-gap", "?".to_owned(), "Not known".to_owned()),
            Cell::Behind(last) => {
                let heading = format!("←{}", short_index(last));
                placeholder("log-gap", heading, format!("The log ends at entry {last}"))
            }
            Cell::Compacted(EntryId { index: last, term }) => placeholder(
                "log-compacted",
                if index == log.snapshot {
                    format!("≤{}", short_index(index))
                } else {
                    "⋯".into()
                },
                format!("Compacted into the snapshot, up to entry {last} of term {term}"),
            ),
            Cell::Entry { term, ref label, durable, committed, applied } => Self {
                class: classes(
                    &["log-entry", term_class(term)],
                    &[("durable", durable), ("committed", committed), ("applied", applied)],
                ),
                heading: term.to_string(),
                label: label.clone(),
                description: format!(
                    "Entry {index} of term {term}{}{label}; {}, {}, {}",
                    if label.is_empty() { "" } else { ": " },
                    if durable { "on disk" } else { "in memory" },
                    if committed { "committed" } else { "not known to be committed" },
                    if applied { "applied" } else { "not applied" },
                ),
            },
        }
    }
}
