//! The preview of a revert or of the deletion of a prefix.

use super::Dialog;
use super::widgets::{self, Buttons, note, text, warning};
use crate::cluster::keys::bulk::{Bulk, Goal, PREVIEW_KEYS_MAX, Preview};
use crate::cluster::keys::client::describe;
use crate::cluster::keys::escape;
use crate::cluster::keys::model::{Action, Model};
use crate::cluster::model::format;
use crate::render::vnode::VNode;
use raft_kv_core::client::revert::Revert;
use raft_kv_core::error::Error;
use raft_kv_core::store::range::KeyRange;

pub(super) fn render(bulk: &Bulk, model: &Model, buttons: &mut Buttons) -> Dialog {
    let scope = match &bulk.keys {
        KeyRange::Key(key) => escape::label(key),
        keys if keys.start().is_empty() => "All keys that you may read".to_owned(),
        keys => format!("All keys that start with {}", escape::label(keys.start())),
    };
    let (title, verb) = match bulk.goal {
        Goal::Revert(revision) => (format!("Revert to revision {revision}?"), "Revert"),
        Goal::Delete => ("Delete these keys?".to_owned(), "Delete"),
    };
    let close = if bulk.is_writing() { "Stop" } else { "Cancel" };
    let close = buttons.add("", close, Action::CloseDialog);
    let is_enabled = bulk.can_confirm() && model.client.is_open();
    let submit = text("button", "primary", verb).flag("aria-disabled", !is_enabled);
    // This button does not replace the one that submits, or a double click would skip the preview.
    let again = Action::Preview(bulk.keys.clone(), bulk.goal);
    let again = bulk.error.is_some().then(|| buttons.add("", "Preview again", again));
    Dialog {
        heading: vec![text("h2", "", &title), note(&scope)],
        preview: bulk.preview.as_ref().map(|it| preview(it, bulk, model)).unwrap_or_default(),
        message: [message(bulk)].into_iter().chain(again).collect(),
        controls: vec![close, submit],
    }
}

fn preview(preview: &Preview, bulk: &Bulk, model: &Model) -> Vec<VNode> {
    let row = |verb: &str, key, remark: &str| {
        VNode::of("li", "key-row")
            .child(text("b", "", verb))
            .child(text("code", "", &widgets::relative(key, bulk.keys.start())))
            .child(text("span", "muted", remark))
    };
    let (rows, total, diff): (Vec<_>, _, _) = match preview {
        Preview::Revert { revert, diff, .. } => {
            // The skipped keys come first, so that a long list cannot hide them.
            let skipped = revert.skipped().iter();
            let skipped = skipped.map(|(it, reason)| row("skip", &it.key, &reason.to_string()));
            let pending = revert.pending().iter();
            let pending = pending.map(|it| {
                let lease = if it.gains_lease() { "gets its old lease · " } else { "" };
                let remark = lease.to_owned() + &widgets::last_change(it, model.clock);
                row(it.action().name(), &it.key, &remark)
            });
            let total = revert.skipped().len() + revert.pending().len();
            (skipped.chain(pending).take(PREVIEW_KEYS_MAX).collect(), total as u64, diff.as_ref())
        }
        Preview::Delete(listed) => {
            (listed.items.iter().map(|it| row("delete", &it.key, "")).collect(), listed.count, None)
        }
        Preview::TooLarge => return Vec::new(),
    };
    let rest = widgets::remainder(total, rows.len());
    let list = VNode::of("ul", "scroll").set("tabindex", "0").set("aria-label", "Keys");
    let list = (total > 0).then(|| list.children(rows));
    list.into_iter().chain(rest).chain(diff.map(widgets::diff)).collect()
}

fn message(bulk: &Bulk) -> VNode {
    let revert = match &bulk.preview {
        Some(Preview::Revert { revert, .. }) => Some(revert),
        _ => None,
    };
    if let Some(error) = &bulk.error {
        return warning(&failure(error, revert));
    }
    let summary = match &bulk.preview {
        None => return note("Preparing the preview…"),
        Some(Preview::TooLarge) => return warning(widgets::TOO_MANY_CHANGES),
        Some(Preview::Revert { revert, .. }) if bulk.is_writing() => {
            format!("Reverted {}…", progress(revert))
        }
        Some(Preview::Revert { revert, summary, .. }) => match revert.skipped().len() {
            0 => summary.to_string(),
            skipped => format!("{skipped} to skip, {summary}"),
        },
        Some(Preview::Delete(_)) if bulk.is_writing() => "Waiting for the cluster…".to_owned(),
        Some(Preview::Delete(listed)) => format!(
            "{} to delete, in one transaction. Revision {} keeps them, so this can be undone.",
            format::integer(listed.count),
            listed.revision
        ),
    };
    text("p", "", &summary)
}

fn progress(revert: &Revert) -> String {
    format!("{} of {}", revert.progress().keys, format::count(revert.total(), "key"))
}

fn failure(error: &Error, revert: Option<&Revert>) -> String {
    let cause = match error {
        Error::ConditionFailed { .. } => {
            "Conflict: a key has changed since the preview.".to_owned()
        }
        Error::LeaseNotFound => "Conflict: a lease has ended since the preview.".to_owned(),
        Error::OutcomeUnknown => {
            "Outcome unknown: the last write may or may not take effect.".to_owned()
        }
        error => describe(error),
    };
    match revert.filter(|revert| revert.progress().keys > 0) {
        Some(revert) => format!("{cause} The revert has stopped after {}.", progress(revert)),
        None if *error == Error::OutcomeUnknown => cause,
        None => format!("{cause} Nothing was written."),
    }
}
