//! The elements that the key browser's panes share.

use crate::cluster::keys::client::{PERMISSION_DENIED, describe};
use crate::cluster::keys::escape;
use crate::cluster::keys::leases::LeaseFilter;
use crate::cluster::keys::model::Action;
use crate::render::vnode::VNode;
use raft_core::bytes::Bytes;
use raft_core::error::Error;
use raft_core::id::LeaseId;

/// Makes buttons, and collects their actions.
#[derive(Default)]
pub(super) struct Buttons {
    pub actions: Vec<Action>,
}

impl Buttons {
    pub(super) fn add(&mut self, class: &'static str, label: &str, action: Action) -> VNode {
        self.add_if(class, label, Some(action))
    }

    /// Without an action the button is disabled, but keeps the focus.
    pub(super) fn add_if(
        &mut self,
        class: &'static str,
        label: &str,
        action: Option<Action>,
    ) -> VNode {
        let button = text("button", class, label).set("type", "button");
        let Some(action) = action else { return button.flag("aria-disabled", true) };
        self.actions.push(action);
        button.set("data-action", format!("keys:{}", self.actions.len() - 1))
    }

    /// A list item that is one button, with a name at the left and a remark at the right.
    pub(super) fn entry(
        &mut self,
        class: &'static str,
        [name, remark]: [&str; 2],
        is_current: bool,
        action: Action,
    ) -> VNode {
        let button = self.add(class, "", action).flag("aria-current", is_current);
        let button = button.child(text("code", "", name)).child(text("span", "muted", remark));
        VNode::new("li").child(button)
    }

    pub(super) fn key_link(&mut self, key: &Bytes) -> VNode {
        self.add("key-link", &escape::label(key), Action::Select(key.clone()))
    }

    pub(super) fn lease_link(&mut self, id: LeaseId) -> VNode {
        self.add("key-link", &id.to_string(), Action::ShowLeases(LeaseFilter::Single(id)))
    }

    /// Returns `None` if there is only one page.
    pub(super) fn pager(
        &mut self,
        previous: Option<Action>,
        position: &str,
        next: Option<Action>,
    ) -> Option<VNode> {
        previous.as_ref().or(next.as_ref())?;
        let pager =
            VNode::of("div", "row spread").child(self.add_if("small", "Previous", previous));
        Some(pager.child(note(position)).child(self.add_if("small", "Next", next)))
    }
}

pub(super) fn text(tag: &'static str, class: &'static str, content: &str) -> VNode {
    VNode::of(tag, class).text(content)
}

pub(super) fn note(content: &str) -> VNode {
    text("p", "muted", content)
}

pub(super) fn warning(content: &str) -> VNode {
    text("p", "key-warning", content)
}

/// Replaces a result that has not arrived or is an error. `if_denied` names the missing permission.
pub(super) fn placeholder(error: Option<&Error>, if_denied: &str) -> VNode {
    match error {
        None => note("Loading…"),
        Some(error) if *error == PERMISSION_DENIED => {
            warning(&format!("Permission denied: {if_denied}"))
        }
        Some(error) => warning(&describe(error)),
    }
}
