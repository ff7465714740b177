//! The selected key's metadata, value and history.

use super::widgets::{self, Buttons, fact, note, placeholder, text};
use crate::cluster::keys::bulk::Order;
use crate::cluster::keys::detail::{Content, Detail, Version, Versions};
use crate::cluster::keys::editor::Operation;
use crate::cluster::keys::location::{Base, Location};
use crate::cluster::keys::model::{Action, Model};
use crate::cluster::model::format;
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_admin::value::{Format, Formatted};
use raft_kv_protocol::api::{Item, KeyRange};
use raft_kv_protocol::id::Revision;

pub(super) fn render(detail: &Detail, model: &Model, buttons: &mut Buttons) -> VNode {
    let pane = VNode::of("section", "card scroll key-detail");
    let heading = VNode::of("header", "row").child(text("h2", "", &escape::label(&detail.key)));
    let Some(versions) = detail.versions.value() else {
        let placeholder = placeholder(detail.versions.error(), "you may not read this key.");
        return pane.child(heading).child(placeholder);
    };
    let pane = pane.child(heading.children(controls(detail, versions, &model.location, buttons)));
    let shown = versions.shown.as_ref().filter(|shown| shown.item.value.is_some());
    let pane = match shown.zip(detail.content.as_ref()) {
        Some((shown, content)) => pane.child(metadata(shown, model, buttons)).child(value(
            detail,
            versions,
            content,
            &model.location,
            buttons,
        )),
        None => pane.child(note(&absence(detail, versions))),
    };
    pane.child(history(detail, versions, model, buttons))
}

fn revision_of(version: Option<&Version>) -> Option<Revision> {
    version.map(|version| version.item.mod_revision)
}

fn is_current(item: &Item, versions: &Versions) -> bool {
    versions.current.as_ref().is_some_and(|current| current.mod_revision == item.mod_revision)
}

fn absence(detail: &Detail, versions: &Versions) -> String {
    let oldest = versions.oldest;
    match detail.selection.revision {
        _ if versions.shown.as_ref().is_some_and(|shown| shown.item.is_purged()) => {
            "This value has been purged.".to_owned()
        }
        Some(revision) if revision < oldest => {
            format!("Revision {revision} has been compacted. The history starts at {oldest}.")
        }
        Some(revision) => format!("This key did not exist at revision {revision}."),
        None => "This key does not exist now.".to_owned(),
    }
}

fn controls(
    detail: &Detail,
    versions: &Versions,
    location: &Location,
    buttons: &mut Buttons,
) -> Vec<VNode> {
    let restore = |item: &Item| {
        let to = item.mod_revision.max(versions.oldest);
        Action::Preview(Order::revert(KeyRange::Key(item.key.clone()), to))
    };
    let is_masked = detail.content.as_ref().is_some_and(|it| it.is_secret && !detail.is_revealed);
    match versions.shown.as_ref().map(|shown| &shown.item).filter(|item| item.value.is_some()) {
        Some(item) if is_current(item, versions) && location.at.is_some() => {
            vec![note("Still the current version")]
        }
        Some(item) if is_current(item, versions) => {
            let edit = if is_masked { "Reveal and edit" } else { "Edit" };
            let operations = [(edit, Operation::Edit), ("Delete", Operation::Delete)];
            let button =
                |(label, it)| buttons.add("small", label, Action::Modify(it, item.clone()));
            operations.map(button).into()
        }
        Some(item) => vec![
            buttons.add("small", "Show current", Action::Go(location.travel(None))),
            buttons.add("small", "Restore this version…", restore(item)),
        ],
        None => {
            let is_deleted = versions.current.is_none() && detail.selection == Default::default();
            let last = versions.page.get(1).filter(|_| is_deleted);
            let button =
                |(it, _): &(Version, _)| buttons.add("small", "Restore…", restore(&it.item));
            last.map(button).into_iter().collect()
        }
    }
}

fn metadata(Version { item, stamp }: &Version, model: &Model, buttons: &mut Buttons) -> VNode {
    let bytes = item.value.as_ref().map_or(0, |value| value.len());
    let lease = item.lease.map(|id| {
        let link = VNode::new("dd").child(buttons.lease_link(id));
        VNode::new("div").child(text("dt", "muted", "Lease")).child(link)
    });
    // A version without a time was imported, and its user is unknown.
    let user = widgets::author(stamp).or((stamp.time.0 > 0).then(|| "Anonymous".to_owned()));
    VNode::new("dl")
        .child(fact("Revision", &item.mod_revision.to_string()))
        .children(widgets::time(stamp.time, model.clock).map(|time| fact("Written", &time)))
        .children(user.map(|user| fact("User", &user)))
        .child(fact("Version", &item.version.to_string()))
        .child(fact("Created at revision", &item.create_revision.to_string()))
        .child(fact("Size", &format::bytes(bytes as f64)))
        .children(lease)
}

fn value(
    detail: &Detail,
    versions: &Versions,
    content: &Content,
    location: &Location,
    buttons: &mut Buttons,
) -> VNode {
    let mut modes = VNode::of("div", "row");
    for (label, diff) in [("Value", None), ("Diff", location.diff.or(Some(Base::Previous)))] {
        let button =
            buttons.add("small quiet", label, Action::Go(Location { diff, ..location.clone() }));
        modes = modes.child(button.flag("aria-pressed", diff == location.diff));
    }
    let Formatted { format, formats, .. } = &content.value;
    let choices = formats.iter().filter(|_| formats.len() > 1).map(|choice| {
        let label = match choice {
            Format::Decoded => "Decoded",
            Format::Json => "JSON",
            Format::Text => "Text",
            Format::Hex => "Hex",
        };
        let button = buttons.add("small quiet", label, Action::SetFormat(*choice));
        button.flag("aria-pressed", choice == format)
    });
    let choices = VNode::of("div", "row").children(choices);
    let reveal = content.is_secret.then(|| {
        let label = if detail.is_revealed { "Mask" } else { "Reveal" };
        buttons.add("small", label, Action::Reveal(!detail.is_revealed))
    });
    let heading = VNode::of("div", "row spread").child(modes).child(choices.children(reveal));
    let section = VNode::of("div", "stack key-value").child(heading);
    let revisions = revision_of(versions.base.as_ref()).zip(revision_of(versions.shown.as_ref()));
    match (location.diff, content.diff.as_ref().zip(revisions)) {
        (None, _) => section.children(part(&content.value, buttons)),
        (_, Some((rows, (base, shown)))) => {
            let range = format!("From revision {} to {}", base.min(shown), base.max(shown));
            section.child(note(&range)).child(widgets::diff(rows))
        }
        (_, None) if detail.versions.is_restarted() => section.child(note("Loading…")),
        (_, None) => section.child(note("The history has no earlier version to compare with.")),
    }
}

fn part(value: &Formatted, buttons: &mut Buttons) -> impl Iterator<Item = VNode> + use<> {
    let class = match value.format {
        Format::Hex => "scroll hex",
        Format::Text => "scroll prose",
        Format::Decoded | Format::Json => "scroll",
    };
    // HTML drops a line break directly after `<pre>`, but not after `<code>`.
    let content = VNode::of("pre", class).set("tabindex", "0").child(text("code", "", &value.text));
    let previous = value.part.checked_sub(1).map(Action::ShowPart);
    let next = (value.part + 1 < value.parts).then_some(Action::ShowPart(value.part + 1));
    let position = format!("Part {} of {}", value.part + 1, value.parts);
    let line_ends = value.is_crlf.then(|| note("The lines end with CRLF."));
    [content].into_iter().chain(line_ends).chain(buttons.pager(previous, &position, next))
}

fn history(detail: &Detail, versions: &Versions, model: &Model, buttons: &mut Buttons) -> VNode {
    let location = &model.location;
    let mut heading = VNode::of("div", "row").child(text("h3", "", "History"));
    if detail.selection.before.or(versions.next).is_some() {
        let newest = detail.selection.before.map(|_| Action::ShowHistory(None));
        let older = versions.next.map(|next| Action::ShowHistory(Some(next)));
        heading = heading
            .child(buttons.add_if("small", "Newest", newest))
            .child(buttons.add_if("small", "Older", older));
    }
    let (shown, base) = (revision_of(versions.shown.as_ref()), revision_of(versions.base.as_ref()));
    let has_value = versions.shown.as_ref().is_some_and(|shown| shown.item.value.is_some());
    let rows = versions.page.iter().map(|(Version { item, stamp }, summary)| {
        let revision = Some(item.mod_revision);
        let version = revision.filter(|_| location.at.is_some() || !is_current(item, versions));
        let diff = location.diff.and(Some(Base::Previous));
        let show = Action::Go(Location { version, diff, ..location.clone() });
        let remark = widgets::stamp(item.mod_revision, stamp, model.clock);
        let row = buttons.entry("key-row", [summary, &remark], revision == shown, show);
        let compare = (has_value && revision != shown)
            .then(|| Action::Go(Location { diff: revision.map(Base::At), ..location.clone() }));
        let compare = buttons.add_if("small quiet", "Compare", compare);
        row.child(compare.flag("aria-pressed", revision == base && revision != shown))
    });
    let compacted = versions.oldest;
    let end = (versions.next.is_none() && compacted.0 > 1).then(|| {
        note(&format!("This node’s history before revision {compacted} has been compacted."))
    });
    let rows = VNode::new("ul").children(rows);
    VNode::of("section", "stack key-history").child(heading).child(rows).children(end)
}
