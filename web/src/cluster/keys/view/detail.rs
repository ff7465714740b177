//! The selected key's metadata, value and history.

use super::widgets::{Buttons, note, placeholder, text};
use crate::cluster::keys::detail::Detail;
use crate::cluster::keys::editor::Operation;
use crate::cluster::keys::escape;
use crate::cluster::keys::model::Action;
use crate::cluster::keys::value::{Format, Formatted};
use crate::render::vnode::VNode;
use raft_core::store::command::History;
use raft_core::store::range::Item;

pub(super) fn render(detail: Option<&Detail>, buttons: &mut Buttons) -> VNode {
    let pane = VNode::of("section", "card scroll key-detail");
    let Some(detail) = detail else {
        return pane.child(note("Select a key to see its value and history."));
    };
    let pane = pane.child(heading(detail, buttons));
    let Some(versions) = detail.versions.value() else {
        return pane.child(placeholder(detail.versions.error(), "you may not read this key."));
    };
    let pane = match detail.shown().zip(detail.value.as_ref()) {
        Some((item, shown)) => pane.child(metadata(item, buttons)).child(value(shown, buttons)),
        None => pane.child(note("This key does not exist now.")),
    };
    pane.child(history(detail, &versions.history, buttons))
}

fn revision_matches(version: Option<&Item>, item: &Item) -> bool {
    version.is_some_and(|version| version.mod_revision == item.mod_revision)
}

fn heading(detail: &Detail, buttons: &mut Buttons) -> VNode {
    let row = VNode::of("header", "row").child(text("h2", "", &escape::label(&detail.key)));
    match detail.shown() {
        Some(item) if revision_matches(detail.current(), item) => row
            .child(buttons.add("small", "Edit", Action::Modify(Operation::Edit, item.clone())))
            .child(buttons.add("small", "Delete", Action::Modify(Operation::Delete, item.clone()))),
        Some(_) => {
            let back = buttons.add("small", "Show current", Action::Pin(None));
            row.child(note("An earlier version")).child(back)
        }
        None => row,
    }
}

fn metadata(item: &Item, buttons: &mut Buttons) -> VNode {
    let field = |name, value| VNode::new("div").child(text("dt", "muted", name)).child(value);
    let number = |name, value: u64| field(name, text("dd", "", &value.to_string()));
    let lease = match item.lease {
        Some(id) => buttons.lease_link(id),
        None => text("span", "", "None"),
    };
    VNode::new("dl")
        .child(number("Revision", item.mod_revision.0))
        .child(number("Created at revision", item.create_revision.0))
        .child(number("Version", item.version))
        .child(number("Bytes", item.value.as_ref().map_or(0, |value| value.len() as u64)))
        .child(field("Lease", VNode::new("dd").child(lease)))
}

fn value(value: &Formatted, buttons: &mut Buttons) -> VNode {
    let mut heading = VNode::of("div", "row").child(text("h3", "", "Value"));
    for (format, label) in [(Format::Text, "Text"), (Format::Json, "JSON"), (Format::Hex, "Hex")] {
        let action = (format != Format::Json || value.is_json).then_some(Action::SetFormat(format));
        let button = buttons.add_if("small quiet", label, action);
        heading = heading.child(button.flag("aria-pressed", format == value.format));
    }
    let class = if value.format == Format::Hex { "scroll hex" } else { "scroll" };
    // HTML drops a line break directly after `<pre>`, but not after `<code>`.
    let content = VNode::of("pre", class).set("tabindex", "0").child(text("code", "", &value.text));
    let previous = value.part.checked_sub(1).map(Action::ShowPart);
    let next = (value.part + 1 < value.parts).then_some(Action::ShowPart(value.part + 1));
    let pager =
        buttons.pager(previous, &format!("Part {} of {}", value.part + 1, value.parts), next);
    VNode::of("div", "stack").child(heading).child(content).children(pager)
}

fn history(detail: &Detail, history: &History, buttons: &mut Buttons) -> VNode {
    let mut heading = VNode::of("div", "row").child(text("h3", "", "History"));
    if detail.before.or(history.next).is_some() {
        let newest = detail.before.map(|_| Action::ShowHistory(None));
        let older = history.next.map(|next| Action::ShowHistory(Some(next)));
        heading = heading
            .child(buttons.add_if("small", "Newest", newest))
            .child(buttons.add_if("small", "Older", older));
    }
    let rows = history.items.iter().map(|item| {
        let remark = format!("revision {}", item.mod_revision);
        let Some(value) = &item.value else {
            return text("li", "key-row muted", &format!("Deleted at {remark}"));
        };
        let pinned = (!revision_matches(detail.current(), item)).then(|| item.clone());
        let (preview, is_shown) = (escape::preview(value), revision_matches(detail.shown(), item));
        buttons.entry("key-row", [&preview, &remark], is_shown, Action::Pin(pinned))
    });
    let compacted = history.compact_revision;
    let end = (history.next.is_none() && compacted.0 > 0)
        .then(|| note(&format!("History before revision {compacted} has been compacted.")));
    let rows = VNode::new("ul").children(rows);
    VNode::of("section", "stack key-history").child(heading).child(rows).children(end)
}
