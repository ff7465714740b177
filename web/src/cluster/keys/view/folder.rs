//! What a prefix takes now, or what has changed under it since an earlier moment.

use super::widgets::{self, Buttons, fact, note, placeholder, table_with, text};
use crate::cluster::keys::bulk::Order;
use crate::cluster::keys::folder::{Column, Sizes};
use crate::cluster::keys::location::{Base, Location};
use crate::cluster::keys::model::{Action, Model};
use crate::cluster::model::format;
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_protocol::api::{KeyRange, PrefixUsage, Usage};
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::order::Order as _;
use std::cmp::Reverse;

/// How many parts, and how many changed keys, are listed.
const PARTS_MAX: usize = 15;
const DIFFERENCES_MAX: usize = 200;

const COLUMNS: [(Column, &str); 4] = [
    (Column::Keys, "Keys"),
    (Column::Size, "Size"),
    (Column::Writes, "Writes"),
    (Column::WrittenBytes, "Written"),
];

const IF_DENIED: &str = "you may not read this prefix.";

pub(super) fn render(model: &Model, buttons: &mut Buttons) -> VNode {
    let Location { prefix, at, .. } = &model.location;
    let name = match prefix.last() {
        None if at.is_some() => "Changes since then".to_owned(),
        None => "Size and activity".to_owned(),
        Some(b'/') => escape::label(prefix),
        Some(_) => escape::label(prefix) + "…",
    };
    let (keys, preview) = (KeyRange::Prefix(prefix.clone()), Action::Preview);
    let heading = VNode::of("header", "row")
        .child(text("h2", "", &name))
        .child(buttons.add("small", "Export", Action::Export))
        .children(match *at {
            Some(at) => {
                Some(buttons.add("small primary", "Revert…", preview(Order::revert(keys, at))))
            }
            // As in the CLI, deleting every key is not one click away.
            None if prefix.is_empty() => None,
            None => Some(buttons.add("small", "Delete keys…", preview(Order::Delete(keys)))),
        });
    let pane = VNode::of("section", "card scroll key-detail key-folder").child(heading);
    let sizes = &model.folder.sizes;
    pane.children(match (*at, sizes.value()) {
        (Some(at), _) => vec![differences(model, at, buttons)],
        (_, Some(Sizes { usage: Some(all), recent: Some(recent), .. })) => {
            usage(recent, all.total.writes > 0, model, buttons)
        }
        (_, Some(_)) => vec![note("Open a folder that you may read in full to see its size.")],
        (_, None) => {
            vec![placeholder(model.folder.listing.page.error().or(sizes.error()), IF_DENIED)]
        }
    })
}

/// `usage` has the recent writes.
fn usage(
    usage: &Usage,
    was_ever_written: bool,
    model: &Model,
    buttons: &mut Buttons,
) -> Vec<VNode> {
    let Usage { total, parts, since, count, .. } = usage;
    let since = widgets::time(*since, model.clock).map(|time| format!("Writes since {time}"));
    let facts = VNode::new("dl")
        .child(fact("Keys", &format::integer(total.keys)))
        .child(fact("Size", &format::bytes(total.bytes as f64)))
        .child(fact("Counts for", &format::bytes(total.quota_bytes as f64)))
        .child(fact(since.as_deref().unwrap_or("Recent writes"), &format::integer(total.writes)));
    if total.keys == 0 {
        let deleted =
            "These keys are deleted. To bring them back, choose Undo in the list of changes.";
        return [facts].into_iter().chain(was_ever_written.then(|| note(deleted))).collect();
    }
    let mut headings = vec![text("th", "muted", "Name")];
    headings.extend(COLUMNS.map(|(column, label)| {
        let order = if column == model.sorted_by { "descending" } else { "none" };
        let button = buttons.add("sort", label, Action::SortBy(column));
        VNode::of("th", "muted").set("aria-sort", order).child(button)
    }));
    let mut sorted = Vec::from_iter(parts);
    sorted.order_by(|part| Reverse(model.sorted_by.of(part)));
    let rows = sorted.into_iter().take(PARTS_MAX).map(|part: &PrefixUsage| {
        let name = widgets::relative(&part.prefix, &total.prefix);
        let link = buttons.add("key-link", &name, widgets::open(part, &total.prefix));
        let share = VNode::new("progress")
            .set("aria-label", "Share of the sorted column")
            .set("max", model.sorted_by.of(total).max(1).to_string())
            .set("value", model.sorted_by.of(part).to_string());
        let figures = COLUMNS.map(|(column, _)| match column {
            Column::Keys | Column::Writes => format::integer(column.of(part)),
            Column::Size | Column::WrittenBytes => format::bytes(column.of(part) as f64),
        });
        let name = VNode::new("td").child(link).child(share);
        VNode::new("tr").child(name).children(figures.map(|it| text("td", "", &it)))
    });
    let table = table_with(headings, rows.collect());
    let load = VNode::of("p", "muted")
        .child(text("span", "", "The writes are those of the last minute. For reads, see "))
        .child(text("a", "", "Load").set("href", "#cluster/clients"))
        .child(text("span", "", "."));
    [facts, load, table].into_iter().chain(widgets::remainder(*count, PARTS_MAX)).collect()
}

fn differences(model: &Model, at: Revision, buttons: &mut Buttons) -> VNode {
    let comparison = &model.folder.comparison;
    let differences = match comparison.value().map(|it| it.differences.as_deref()) {
        None => return placeholder(comparison.error(), IF_DENIED),
        Some(None) => return note(widgets::TOO_MANY_CHANGES),
        Some(Some([])) => return note(&format!("These keys are as they were at revision {at}.")),
        Some(Some(differences)) => differences,
    };
    let rows = differences.iter().take(DIFFERENCES_MAX).map(|difference| {
        let mut location = model.location.select(difference.key.clone());
        let last = difference.last_change.as_ref().map(|(revision, _)| *revision);
        match (&difference.old, &difference.new) {
            (_, None) => {}
            (Some(_), _) => location.diff = last.map(Base::At),
            (None, _) => location.version = last,
        }
        let name = widgets::relative(&difference.key, &model.location.prefix);
        let remark = widgets::last_change(difference, model.clock);
        buttons.entry("key-row", [&name, &remark], false, Action::Go(location))
    });
    let title = format!("Since revision {at}: {}", widgets::causes(differences));
    VNode::of("section", "stack key-history")
        .child(text("h3", "", &title))
        .child(VNode::new("ul").children(rows))
        .children(widgets::remainder(differences.len() as u64, DIFFERENCES_MAX))
}
