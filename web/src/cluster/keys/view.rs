//! Turns the model into virtual DOM.

mod bulk;
mod detail;
mod editor;
mod folder;
mod leases;
mod listing;
mod recent;
mod widgets;

use super::editor::Editor;
use super::leases::LeaseFilter;
use super::location::Location;
use super::model::{Action, Model};
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use widgets::{Buttons, text};

/// The selectors of the elements that [`Screen::regions`] fill, in the same order.
pub(super) const REGIONS: [&str; 7] = [
    "#keys-modes",
    "#keys-status",
    "#keys-panes",
    "#editor-heading",
    "#editor-preview",
    "#editor-message",
    "#editor-buttons",
];

pub(super) struct Screen {
    pub regions: [Vec<VNode>; REGIONS.len()],
    /// A button has `data-action="keys:INDEX"`, so that no key is ever part of an attribute.
    pub actions: Vec<Action>,
}

/// The parts of the dialog around its fields.
#[derive(Default)]
struct Dialog {
    heading: Vec<VNode>,
    preview: Vec<VNode>,
    message: Vec<VNode>,
    controls: Vec<VNode>,
}

pub(super) fn render(model: &Model) -> Screen {
    let mut buttons = Buttons::default();
    // The first controls keep their indexes while the panes change.
    let Dialog { heading, preview, message, controls } = match (&model.editor, &model.bulk) {
        (Some(editor), _) => editor::render(editor, model.detail.as_ref(), &mut buttons),
        (_, Some(bulk)) => bulk::render(bulk, model, &mut buttons),
        _ => Dialog::default(),
    };
    let modes = modes(&model.location, &mut buttons);
    let status = [connection(model), unfinished(model, &mut buttons), moment(model, &mut buttons)];
    let drafts = model.drafts.iter().enumerate().map(|(index, it)| draft(index, it, &mut buttons));
    let status = status.into_iter().flatten().chain(drafts).collect();
    let panes = panes(model, &mut buttons).into_iter().collect();
    let regions = [modes, status, panes, heading, preview, message, controls];
    Screen { regions, actions: buttons.actions }
}

fn modes(location: &Location, buttons: &mut Buttons) -> Vec<VNode> {
    let shows_leases = location.leases.is_some();
    let keys = Action::Go(Location { leases: None, ..location.clone() });
    let leases = Action::ShowLeases(LeaseFilter::Page(0));
    vec![
        buttons.add("quiet", "Browse", keys).flag("aria-pressed", !shows_leases),
        buttons.add("quiet", "Leases and locks", leases).flag("aria-pressed", shows_leases),
        buttons.add_if("primary", "New key", location.at.is_none().then_some(Action::Create)),
    ]
}

fn connection(model: &Model) -> Option<VNode> {
    let page = &model.folder.listing.page;
    let was_connected = page.value().is_some() || page.error().is_some();
    let text = if was_connected && !model.client.is_open() {
        "Reconnecting. The keys shown may be out of date."
    } else if model.heartbeat.is_failing {
        "The node is unresponsive or has no quorum. The keys shown may be out of date."
    } else {
        return None;
    };
    Some(widgets::warning(text))
}

fn unfinished(model: &Model, buttons: &mut Buttons) -> Option<VNode> {
    model.unfinished.last()?;
    let bar = VNode::of("div", "row key-moment")
        .child(text("p", "", "A plan is unfinished. Finish or save it before you close the page."))
        .child(buttons.add("small", "Open", Action::ReopenPlan));
    Some(bar.child(buttons.add("small", "Discard", Action::DiscardPlan)))
}

fn draft(index: usize, editor: &Editor, buttons: &mut Buttons) -> VNode {
    let key = escape::parse_key(&editor.draft.key).unwrap_or_default();
    let name = if key.is_empty() { "a new key".to_owned() } else { escape::label(&key) };
    VNode::of("div", "row key-moment")
        .child(text("p", "", &format!("Your draft of {name} is not saved.")))
        .child(buttons.add("small", "Continue editing", Action::ResumeDraft(index)))
        .child(buttons.add("small", "Discard", Action::DiscardDraft(index)))
}

/// The store's revision, if the selected one is later.
fn not_yet_written(model: &Model) -> Option<Revision> {
    match model.folder.moment.error() {
        Some(Error::FutureRevision { revision }) => Some(*revision),
        _ => None,
    }
}

/// The oldest revision that the node can undo to, if the selected one is older.
fn compacted(model: &Model) -> Option<Revision> {
    match model.folder.moment.error() {
        Some(Error::Compacted { compact_revision }) => Some(*compact_revision),
        _ => None,
    }
}

/// Whether only the undo history has the selected revision. It has changes, but no list of keys.
fn has_only_changes(model: &Model) -> bool {
    matches!(model.folder.listing.page.error(), Some(Error::Compacted { .. }))
}

/// Names the earlier moment that is shown.
fn moment(model: &Model, buttons: &mut Buttons) -> Option<VNode> {
    let at = model.location.at?;
    let go_to = |at| Action::Go(model.location.travel(at));
    let bar = VNode::of("div", "row key-moment");
    let bar = if let Some(oldest) = compacted(model) {
        let explanation = format!("This moment is too old. {}", widgets::history_ends(oldest));
        let oldest = buttons.add("small", "Show the oldest", go_to(Some(oldest)));
        bar.child(text("p", "", &explanation)).child(oldest)
    } else if let Some(latest) = not_yet_written(model) {
        bar.child(text(
            "p",
            "",
            &format!("Revision {at} does not exist yet. The latest is {latest}."),
        ))
    } else {
        let time = model.folder.moment.value().map(|moment| moment.since_time);
        let time = time.and_then(|time| widgets::time(time, model.clock));
        let time = time.map(|time| format!(", written {time}")).unwrap_or_default();
        let title = if has_only_changes(model) {
            format!("What has changed since the compacted revision {at}{time}")
        } else {
            format!("The keys as they were at revision {at}{time}")
        };
        bar.child(text("p", "", &title))
    };
    Some(bar.child(buttons.add("small", "Back to now", go_to(None))))
}

fn panes(model: &Model, buttons: &mut Buttons) -> Option<VNode> {
    if let Some((filter, page)) = model.location.leases.zip(model.leases.as_ref()) {
        return Some(leases::render(filter, page, buttons));
    }
    if compacted(model).or(not_yet_written(model)).is_some() {
        return None;
    }
    // A prefix is shown as a key only if there has been one of that name.
    let detail = model.detail.as_ref().filter(|detail| {
        let is_unknown = detail.versions.value().is_some_and(|it| it.page.is_empty());
        model.location.key.is_some() || !is_unknown
    });
    let panes = VNode::of("div", "key-panes").child(listing::render(model, buttons));
    let panes = panes.child(match detail {
        Some(detail) => detail::render(detail, model, buttons),
        None => folder::render(model, buttons),
    });
    Some(panes.child(recent::render(model, buttons)))
}
