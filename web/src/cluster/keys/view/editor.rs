//! The parts of the editor's dialog around its fields.

use super::Dialog;
use super::widgets::{self, Buttons, note, text, warning};
use crate::cluster::keys::detail::Detail;
use crate::cluster::keys::editor::{Editor, Failure, Operation};
use crate::cluster::keys::model::Action;
use crate::render::vnode::VNode;
use raft_kv_protocol::api::Item;

pub(super) fn render(editor: &Editor, detail: Option<&Detail>, buttons: &mut Buttons) -> Dialog {
    let (title, verb) = match editor.operation {
        Operation::Create => ("New key", "Create"),
        Operation::Edit => ("Edit key", "Save"),
        Operation::Delete => ("Delete this key?", "Delete"),
    };
    let is_warned = matches!(editor.failure, Some(Failure::Doubtful(_)));
    let verb = if is_warned { &format!("{verb} anyway") } else { verb };
    let condition = match editor.base_revision() {
        Some(revision) => format!("Applies only if the key is still at revision {revision}."),
        None => "Applies only if the key does not exist.".to_owned(),
    };
    let submit = text("button", "primary", verb).flag("aria-disabled", editor.is_writing());
    let cancel = buttons.add("", "Cancel", Action::CloseDialog);
    let discard = (editor.is_resumed && !editor.is_writing())
        .then(|| buttons.add("", "Discard draft", Action::DiscardEdit));
    let controls = discard.into_iter().chain([cancel, submit]).collect();
    let message = match &editor.failure {
        Some(Failure::Conflict(current)) => conflict(editor, current.as_ref(), buttons),
        Some(Failure::OutcomeUnknown) => vec![warning(
            "Outcome unknown: the write may or may not take effect. Check the key's history, or \
             retry under the same condition.",
        )],
        Some(Failure::Doubtful(reason)) => vec![warning(&format!("{reason} Nothing was written."))],
        Some(Failure::Rejected(reason)) => vec![warning(reason)],
        None if editor.is_writing() => vec![note("Waiting for the cluster…")],
        None if is_outdated(editor, detail) => {
            vec![warning("The key has changed meanwhile, so this will report a conflict.")]
        }
        None => Vec::new(),
    };
    let remarks = [
        editor.is_resumed.then_some("This is your unsaved draft."),
        editor
            .draft
            .has_invisible_characters()
            .then_some("The value has invisible characters, which are kept. Hex shows them."),
        Some(&condition),
    ];
    let heading =
        vec![text("h2", "", title), note(&Vec::from_iter(remarks.into_iter().flatten()).join(" "))];
    Dialog { heading, preview: their_change(editor, buttons), message, controls }
}

/// It stays after the conflict is accepted, so that the user can take it into the draft.
fn their_change(editor: &Editor, buttons: &mut Buttons) -> Vec<VNode> {
    let Some(change) = &editor.their_change else { return Vec::new() };
    let title = match editor.operation {
        Operation::Create => "The key has this value:",
        Operation::Edit => {
            "The stored value has changed as follows. Saving replaces it with yours, so copy \
             what you want to keep."
        }
        Operation::Delete => "The stored value has changed as follows:",
    };
    let reveal =
        change.is_masked.then(|| buttons.add("small", "Reveal the change", Action::RevealConflict));
    [note(title), widgets::diff(&change.rows)].into_iter().chain(reveal).collect()
}

fn is_outdated(editor: &Editor, detail: Option<&Detail>) -> bool {
    let versions = detail.and_then(|detail| detail.versions.value());
    let Some((base, versions)) = editor.base_revision().zip(versions) else { return false };
    versions.current.as_ref().is_none_or(|current| current.mod_revision > base)
}

fn conflict(editor: &Editor, current: Option<&Item>, buttons: &mut Buttons) -> Vec<VNode> {
    let author = if editor.may_have_written {
        "your earlier attempt or another client"
    } else {
        "another client"
    };
    let cause = match (current.map(|item| item.mod_revision), &editor.base) {
        (None, _) => format!("{author} has deleted the key"),
        (Some(revision), None) => format!("the key exists already, at revision {revision}"),
        (Some(revision), _) => format!("{author} changed the key at revision {revision}"),
    };
    let mut message = vec![warning(&format!("Conflict: {cause}. This attempt changed nothing."))];
    let label = match (editor.operation, current) {
        (Operation::Create, _) | (Operation::Delete, None) => return message,
        (_, Some(item)) => &format!("Continue from revision {}", item.mod_revision),
        (_, None) => "Continue as a new key",
    };
    message.push(buttons.add("", label, Action::Rebase));
    message
}
