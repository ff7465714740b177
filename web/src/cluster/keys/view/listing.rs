//! The prefix tree, or the results of a search in its place.

use super::widgets::{self, Buttons, note, placeholder, text};
use crate::cluster::keys::folder::Folder;
use crate::cluster::keys::listing::{Page, Row};
use crate::cluster::keys::location::Location;
use crate::cluster::keys::locks;
use crate::cluster::keys::model::{Action, Model};
use crate::cluster::keys::search::{End, Search};
use crate::cluster::model::format;
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_admin::history::folder_length;
use raft_kv_protocol::api::{Item, KeyRange};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::order::Order as _;

/// A deeper path shows its first folders as one.
const PATH_SEGMENTS_MAX: usize = 8;

/// How many deleted keys and folders follow the others.
const DELETED_MAX: usize = 50;

const IF_DENIED: &str = "you may not read this prefix. Enter one that your roles allow.";

pub(super) fn render(model: &Model, buttons: &mut Buttons) -> VNode {
    let (Model { location, folder, .. }, listing) = (model, &model.folder.listing);
    let pane = VNode::of("section", "card key-tree").child(path(&listing.prefix, buttons));
    if let Some(search) = &model.search {
        return pane.children(results(search, location, buttons));
    }
    if super::has_only_changes(model) {
        return pane.child(note("The list of keys at this revision is compacted."));
    }
    let Some(page) = listing.page.value() else {
        return pane.child(placeholder(listing.page.error(), IF_DENIED));
    };
    let name = |key: &Bytes| widgets::relative(key, &listing.prefix);
    let mut rows = Vec::new();
    for row in &page.rows {
        rows.push(match row {
            Row::Folder(prefix) => {
                let (remark, action) =
                    (folder_remark(prefix, folder), Action::Browse(prefix.clone()));
                buttons.entry("key-row folder", [&name(prefix), &remark], false, action)
            }
            Row::Key(item @ Item { key, .. }) => {
                let labels = [&name(key), key_remark(item, page, folder)];
                let is_selected = location.selected() == Some(key);
                buttons.entry("key-row", labels, is_selected, Action::Select(key.clone()))
            }
        });
    }
    // The sizes are refreshed less often than the rows.
    let is_listed = |name: &Bytes| {
        let is_named =
            |row: &Row| matches!(row, Row::Folder(key) | Row::Key(Item { key, .. }) if key == name);
        page.rows.iter().any(is_named)
    };
    let usage = folder.sizes.value().and_then(|it| it.usage.as_ref());
    let parts = usage.filter(|_| page.next.is_none()).into_iter().flat_map(|usage| &usage.parts);
    let mut deleted: Vec<_> = parts.filter(|it| it.keys == 0 && !is_listed(&it.prefix)).collect();
    deleted.order_by(|part| &part.prefix);
    for part in deleted.iter().take(DELETED_MAX) {
        let is_selected = location.selected() == Some(&part.prefix);
        let (labels, open) =
            ([&name(&part.prefix), "deleted"], widgets::open(part, &listing.prefix));
        rows.push(buttons.entry("key-row deleted", labels, is_selected, open));
    }
    let rest = (deleted.len() > DELETED_MAX).then(|| note("More were deleted. See the changes."));
    let previous = (listing.page_number > 1).then_some(Action::PreviousPage);
    let next = page.next.as_ref().map(|_| Action::NextPage);
    pane.children(page.is_restricted.then(|| note("Only the keys that you may read are listed.")))
        .children(rows.is_empty().then(|| note("No keys here.")))
        .child(VNode::of("ul", "scroll").children(rows))
        .children(rest)
        .children(buttons.pager(previous, &format!("Page {}", listing.page_number), next))
}

fn folder_remark(prefix: &Bytes, folder: &Folder) -> String {
    if let Some(comparison) = folder.comparison.value() {
        return widgets::causes(comparison.within(&KeyRange::Prefix(prefix.clone())));
    }
    let Some(size) = folder.sizes.value().and_then(|it| it.of(prefix)) else {
        return String::new();
    };
    let noun = if size.keys == 1 { "key" } else { "keys" };
    format!("{} {noun} · {}", format::integer(size.keys), format::bytes(size.bytes as f64))
}

fn key_remark(item: &Item, page: &Page, folder: &Folder) -> &'static str {
    let since = folder.comparison.value().map(|it| it.within(&KeyRange::Key(item.key.clone())));
    if let Some([difference]) = since {
        return difference.cause();
    }
    match (item.lease, &page.holder) {
        (_, Some(holder)) if *holder == item.key => "holder",
        (Some(lease), Some(_)) if locks::queue_prefix(&item.key, lease).is_some() => "waiting",
        (Some(_), _) => "leased",
        (None, _) => "",
    }
}

fn results(search: &Search, location: &Location, buttons: &mut Buttons) -> Vec<VNode> {
    let found = search.findings();
    let name = escape::label(location.search.as_deref().unwrap_or_default());
    let (label, action) = match search.end {
        None => ("Stop", Action::StopSearch),
        Some(_) => ("Close", Action::Go(Location { search: None, ..location.clone() })),
    };
    let heading = VNode::of("div", "row spread")
        .child(text("h2", "", &format!("Names with “{name}”")))
        .child(buttons.add("small", label, action));
    let [matches, scanned, total] =
        [found.matches.len() as u64, found.scanned, found.total].map(format::integer);
    let state = match &search.end {
        None => note(&format!("Searched {scanned} of {total} keys…")),
        Some(End::Complete) => note(&format!("Found {matches} among {scanned} keys.")),
        Some(End::Stopped) => note(&format!("Stopped after {scanned} of {total} keys.")),
        Some(End::TooManyMatches) => {
            note(&format!("These are the first {matches}. Type more, or search in a folder."))
        }
        Some(End::Failed(error)) => placeholder(Some(error), IF_DENIED),
    };
    let progress = search.end.is_none().then(|| {
        let bar = VNode::new("progress").set("aria-label", "Keys searched");
        bar.set("max", found.total.max(1).to_string()).set("value", found.scanned.to_string())
    });
    let everywhere = (!location.prefix.is_empty()).then(|| {
        let location = Location { prefix: Bytes::new(), ..location.clone() };
        buttons.add("small", "Search all keys", Action::Go(location))
    });
    let rows = found.matches.iter().map(|key| {
        let (name, action) =
            (widgets::relative(key, &location.prefix), Action::Select(key.clone()));
        buttons.entry("key-row", [&name, ""], location.key.as_ref() == Some(key), action)
    });
    let rows = VNode::of("ul", "scroll").children(rows);
    [heading, state].into_iter().chain(progress).chain([rows]).chain(everywhere).collect()
}

/// A button for each folder from the root down to `prefix`.
fn path(prefix: &Bytes, buttons: &mut Buttons) -> VNode {
    let (mut segments, mut end) = (Vec::new(), prefix.len());
    while end > 0 {
        let is_last = segments.len() + 1 == PATH_SEGMENTS_MAX;
        let start = if is_last { 0 } else { folder_length(&prefix[..end - 1]) };
        let action = Action::Browse(prefix.slice(0..end));
        segments.insert(0, buttons.add("key-link", &escape::label(&prefix[start..end]), action));
        end = start;
    }
    let root = buttons.add("key-link", "All keys", Action::Browse(Bytes::new()));
    VNode::of("nav", "key-path").set("aria-label", "Prefix").child(root).children(segments)
}
