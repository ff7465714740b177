//! The changes under the prefix, one page at a time.

use super::widgets::{self, Buttons, note, text};
use crate::cluster::keys::bulk::Order;
use crate::cluster::keys::client::{PERMISSION_DENIED, describe};
use crate::cluster::keys::location::Location;
use crate::cluster::keys::model::{Action, Model};
use crate::render::vnode::VNode;
use raft_kv_admin::escape;
use raft_kv_admin::history::{Row, undo_reach};
use raft_kv_protocol::api::KeyRange;
use raft_kv_protocol::id::Revision;

pub(super) fn render(model: &Model, buttons: &mut Buttons) -> VNode {
    let (recent, location) = (&model.folder.recent, &model.location);
    let go = |until| Action::Go(Location { until, ..location.clone() });
    let (title, label, action) = match location.until {
        Some(_) => ("Older changes", "Latest", go(None)),
        None if model.folder.is_paused => ("Latest changes", "Resume", Action::TogglePause),
        None => ("Latest changes", "Pause", Action::TogglePause),
    };
    let (filter, toggle) = match &location.filter {
        Some(_) => (None, "Show all"),
        None => (Some("is:delete".into()), "Deletes"),
    };
    let filtered = Action::Go(Location { filter, until: None, ..location.clone() });
    let controls = [buttons.add("small", toggle, filtered), buttons.add("small", label, action)];
    let heading = VNode::of("div", "row spread")
        .child(text("h2", "", title))
        .child(VNode::of("div", "row").children(controls));
    let filter = location.filter.as_ref().map(|it| note(&format!("Only {}", escape::label(it))));
    let state = match (recent.error(), recent.value()) {
        (Some(error), _) if *error == PERMISSION_DENIED => {
            note("Open a prefix that you may read in full.")
        }
        (Some(error), _) => note(&describe(error)),
        (_, None) => note("Loading…"),
        (_, Some(page)) if page.since <= Revision(1) => note("There is no earlier change."),
        (_, Some(page)) if page.is_oldest => note(&widgets::history_ends(page.since)),
        (_, Some(page)) => VNode::of("div", "row spread")
            .child(note(&format!("Back to revision {}", page.since)))
            .child(buttons.add("small", "Older", go(Some(page.since)))),
    };
    let rows = recent.value().into_iter().flat_map(|page| page.rows.iter());
    let rows = VNode::of("ul", "scroll").children(rows.map(|it| row(it, model, buttons)));
    let reach = recent.value().and_then(|page| page.undo).map(undo_reach);
    let reach = reach.map(|reach| note(&format!("Undo on this node reaches back {reach}.")));
    let feed = VNode::of("section", "card key-feed").child(heading).children(filter);
    feed.child(rows).child(state).children(reach)
}

fn row(row: &Row, model: &Model, buttons: &mut Buttons) -> VNode {
    let (now, name) = (model.location.travel(None), row.name.clone());
    let is_key = row.is_single() || row.namespace.is_some();
    let mut opened = if is_key { now.select(name) } else { now.browse(name) };
    let before = opened.travel(Some(row.first.prev()));
    opened.version = (is_key && row.puts > 0).then_some(row.first);
    let (title, remark) =
        (row.title(&now.prefix), widgets::stamp(row.first, &row.stamp, model.clock));
    let is_shown = model.location.at == before.at;
    let before = buttons.add("small quiet", "Before", Action::Go(before));
    let before = before.set("title", "Show the keys as they were before this change");
    let undo = row.undo(KeyRange::Prefix(now.prefix), &model.folder.scope.filter);
    let undo = buttons.add("small quiet", "Undo", Action::Preview(Order::Plan(undo)));
    let entry = buttons.entry("key-row", [&title, &remark], false, Action::Go(opened));
    entry.key(row.first.0).child(before.flag("aria-pressed", is_shown)).child(undo)
}
