//! The prefix tree and its live changes.

use super::widgets::{Buttons, note, placeholder, text};
use crate::cluster::keys::client::{PERMISSION_DENIED, describe};
use crate::cluster::keys::feed::Feed;
use crate::cluster::keys::listing::{Listing, Page, Row, folder_length};
use crate::cluster::keys::model::Action;
use crate::cluster::keys::{escape, locks};
use crate::render::vnode::VNode;
use raft_core::bytes::Bytes;
use raft_core::store::range::Item;

/// A deeper path shows its first folders as one.
const PATH_SEGMENTS_MAX: usize = 8;

pub(super) fn render(listing: &Listing, selected: Option<&Bytes>, buttons: &mut Buttons) -> VNode {
    let pane = VNode::of("section", "card key-tree").child(path(&listing.prefix, buttons));
    let Some(page) = listing.page.value() else {
        let if_denied = "you may not read this prefix. Enter one that your roles allow.";
        return pane.child(placeholder(listing.page.error(), if_denied));
    };
    let name = |key: &Bytes| match &key[folder_length(&listing.prefix)..] {
        [] => escape::label(key),
        name => escape::label(name),
    };
    let rows = page.rows.iter().map(|row| match row {
        Row::Folder(prefix) => {
            let action = Action::Browse(prefix.clone());
            buttons.entry("key-row folder", [&name(prefix), ""], false, action)
        }
        Row::Key(item @ Item { key, .. }) => {
            let action = Action::Select(key.clone());
            buttons.entry(
                "key-row",
                [&name(key), remark(item, page)],
                selected == Some(key),
                action,
            )
        }
    });
    let rows = VNode::of("ul", "scroll").children(rows);
    let previous = (listing.page_number > 1).then_some(Action::PreviousPage);
    let next = page.next.as_ref().map(|_| Action::NextPage);
    pane.children(page.is_restricted.then(|| note("Only the keys that you may read are listed.")))
        .children(page.rows.is_empty().then(|| note("No keys here.")))
        .child(rows)
        .children(buttons.pager(previous, &format!("Page {}", listing.page_number), next))
}

fn remark(item: &Item, page: &Page) -> &'static str {
    match (item.lease, &page.holder) {
        (_, Some(holder)) if *holder == item.key => "holder",
        (Some(lease), Some(_)) if locks::queue_prefix(&item.key, lease).is_some() => "waiting",
        (Some(_), _) => "leased",
        (None, _) => "",
    }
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

pub(super) fn render_feed(feed: &Feed, buttons: &mut Buttons) -> VNode {
    let label = if feed.is_paused { "Resume" } else { "Pause" };
    let heading = VNode::of("div", "row spread")
        .child(text("h2", "", "Live changes"))
        .child(buttons.add("small", label, Action::TogglePause));
    let state = match &feed.error {
        Some(error) if *error == PERMISSION_DENIED => "Open a prefix that you may read in full.",
        Some(error) => &describe(error),
        None if feed.is_paused => "Paused.",
        None if feed.has_gap() => "Some changes may be skipped.",
        None if feed.changes.is_empty() => "None under this prefix yet.",
        None => "The latest under this prefix.",
    };
    let rows = feed.changes.iter().map(|item| {
        let verb = if item.version == 0 { "delete" } else { "put" };
        let (name, remark) = (escape::label(&item.key), format!("{verb} · {}", item.mod_revision));
        buttons.entry("key-row", [&name, &remark], false, Action::Select(item.key.clone()))
    });
    let rows = VNode::of("ul", "scroll").children(rows);
    VNode::of("section", "card key-feed").child(heading).child(note(state)).child(rows)
}
