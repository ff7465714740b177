//! The latest changes under the prefix.

use super::widgets::{self, Buttons, note, text};
use crate::cluster::keys::client::{PERMISSION_DENIED, describe};
use crate::cluster::keys::model::{Action, Model};
use crate::cluster::keys::recent::Commit;
use crate::cluster::model::format;
use crate::render::vnode::VNode;

pub(super) fn render(model: &Model, buttons: &mut Buttons) -> VNode {
    let recent = &model.folder.recent;
    let label = if model.folder.is_paused { "Resume" } else { "Pause" };
    let heading = VNode::of("div", "row spread")
        .child(text("h2", "", "Latest changes"))
        .child(buttons.add("small", label, Action::TogglePause));
    let commits = recent.value().map(|recent| &recent.commits[..]);
    let state = match (recent.error(), commits) {
        (Some(error), _) if *error == PERMISSION_DENIED => {
            Some(note("Open a prefix that you may read in full."))
        }
        (Some(error), _) => Some(note(&describe(error))),
        (_, None) => Some(note("Loading…")),
        (_, Some([])) => Some(note("None under this prefix in the retained history.")),
        _ => None,
    };
    let rows = commits.into_iter().flatten().map(|commit| row(commit, model, buttons));
    let rows = VNode::of("ul", "scroll").children(rows);
    VNode::of("section", "card key-feed").child(heading).children(state).child(rows)
}

fn row(commit: &Commit, model: &Model, buttons: &mut Buttons) -> VNode {
    let (now, name) = (model.location.travel(None), commit.name.clone());
    let mut opened = if commit.is_single() { now.select(name) } else { now.browse(name) };
    let before = opened.travel(Some(commit.revision.prev()));
    opened.version = (commit.is_single() && commit.puts == 1).then_some(commit.revision);
    let verb = match (commit.puts, commit.deletes) {
        (_, 0) => "Put",
        (0, _) => "Deleted",
        _ => "Changed",
    };
    let name = widgets::relative(&commit.name, &model.location.prefix);
    let title = if commit.is_single() {
        if commit.puts == 1 { name } else { format!("{verb} {name}") }
    } else {
        let count = format::integer(commit.puts + commit.deletes);
        let is_here = commit.name.len() <= model.location.prefix.len();
        let folder = if is_here { String::new() } else { format!(" in {name}") };
        format!("{verb} {count}{} keys{folder}", if commit.is_partial { "+" } else { "" })
    };
    let remark = widgets::stamp(commit.revision, &commit.stamp, model.clock);
    let is_shown = model.location.at == before.at;
    let before = buttons.add("small quiet", "Before", Action::Go(before));
    let before = before.set("title", "Show the keys as they were before this change");
    let row = buttons.entry("key-row", [&title, &remark], false, Action::Go(opened));
    row.key(commit.revision.0).child(before.flag("aria-pressed", is_shown))
}
