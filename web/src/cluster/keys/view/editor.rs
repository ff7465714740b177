//! The parts of the editor's dialog around its fields.

use super::Dialog;
use super::widgets::{Buttons, note, text, warning};
use crate::cluster::keys::detail::Detail;
use crate::cluster::keys::editor::{Editor, Failure, Operation};
use crate::cluster::keys::model::Action;
use crate::render::vnode::VNode;
use raft_kv_admin::value::Value;
use raft_kv_protocol::api::Item;

pub(super) fn render(editor: &Editor, detail: Option<&Detail>, buttons: &mut Buttons) -> Dialog {
    let (title, verb) = match editor.operation {
        Operation::Create => ("New key", "Create"),
        Operation::Edit => ("Edit key", "Save"),
        Operation::Delete => ("Delete this key?", "Delete"),
    };
    let is_warned = matches!(editor.failure, Some(Failure::InvalidJson(_)));
    let verb = if is_warned { "Save anyway" } else { verb };
    let condition = match editor.base {
        Some(revision) => format!("Applies only if the key is still at revision {revision}."),
        None => "Applies only if the key does not exist.".to_owned(),
    };
    let submit = text("button", "primary", verb).flag("aria-disabled", editor.is_writing());
    let controls = vec![buttons.add("", "Cancel", Action::CloseDialog), submit];
    let message = match &editor.failure {
        Some(Failure::Conflict(current)) => conflict(editor, current.as_ref(), buttons),
        Some(Failure::OutcomeUnknown) => vec![warning(
            "Outcome unknown: the write may or may not take effect. Check the key's history, or \
             retry under the same condition.",
        )],
        Some(Failure::InvalidJson(error)) => vec![warning(&format!(
            "The stored value is JSON, but this one is not: {error}. Nothing was written."
        ))],
        Some(Failure::Rejected(reason)) => vec![warning(reason)],
        None if editor.is_writing() => vec![note("Waiting for the cluster…")],
        None if is_outdated(editor, detail) => {
            vec![warning("The key has changed meanwhile, so this will report a conflict.")]
        }
        None => Vec::new(),
    };
    let heading = vec![text("h2", "", title), note(&condition)];
    Dialog { heading, preview: Vec::new(), message, controls }
}

fn is_outdated(editor: &Editor, detail: Option<&Detail>) -> bool {
    let versions = detail.and_then(|detail| detail.versions.value());
    let Some((base, versions)) = editor.base.zip(versions) else { return false };
    versions.current.as_ref().is_none_or(|current| current.mod_revision > base)
}

fn conflict(editor: &Editor, current: Option<&Item>, buttons: &mut Buttons) -> Vec<VNode> {
    let author = if editor.may_have_written {
        "your earlier attempt or another client"
    } else {
        "another client"
    };
    let cause = match (current.map(|item| item.mod_revision), editor.base) {
        (None, _) => format!("{author} has deleted the key"),
        (Some(revision), None) => format!("the key exists already, at revision {revision}"),
        (Some(revision), _) => format!("{author} changed the key at revision {revision}"),
    };
    let mut message = vec![warning(&format!("Conflict: {cause}. This attempt changed nothing."))];
    if let Some(current) = current {
        message.push(note("The stored value is now:"));
        message.push(text("pre", "", &Value::of(current).preview()));
    }
    let label = match (editor.operation, current) {
        (Operation::Create, _) | (Operation::Delete, None) => return message,
        (_, Some(item)) => &format!("Continue from revision {}", item.mod_revision),
        (_, None) => "Continue as a new key",
    };
    message.push(buttons.add("", label, Action::Rebase));
    message
}
