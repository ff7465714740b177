//! Turns the model into virtual DOM.

mod detail;
mod editor;
mod leases;
mod listing;
mod widgets;

use super::leases::LeaseFilter;
use super::model::{Action, Model};
use crate::render::vnode::VNode;
use widgets::Buttons;

/// The selectors of the elements that [`Screen::regions`] fill, in the same order.
pub(super) const REGIONS: [&str; 6] = [
    "#keys-modes",
    "#keys-status",
    "#keys-panes",
    "#editor-heading",
    "#editor-message",
    "#editor-buttons",
];

pub(super) struct Screen {
    pub regions: [Vec<VNode>; REGIONS.len()],
    /// A button has `data-action="keys:INDEX"`, so that no key is ever part of an attribute.
    pub actions: Vec<Action>,
}

pub(super) fn render(model: &Model) -> Screen {
    let mut buttons = Buttons::default();
    let modes = modes(model, &mut buttons);
    let editor = model.editor.as_ref();
    let [heading, message, controls] = editor
        .map(|editor| editor::render(editor, model.detail.as_ref(), &mut buttons))
        .unwrap_or_default();
    let panes = vec![panes(model, &mut buttons)];
    let regions = [modes, status(model), panes, heading, message, controls];
    Screen { regions, actions: buttons.actions }
}

fn modes(model: &Model, buttons: &mut Buttons) -> Vec<VNode> {
    let shows_leases = model.leases.is_some();
    let leases = Action::ShowLeases(LeaseFilter::Page(0));
    vec![
        buttons.add("quiet", "Browse", Action::ShowKeys).flag("aria-pressed", !shows_leases),
        buttons.add("quiet", "Leases and locks", leases).flag("aria-pressed", shows_leases),
        buttons.add("primary", "New key", Action::Create),
    ]
}

fn status(model: &Model) -> Vec<VNode> {
    let page = &model.listing.page;
    let was_connected = page.value().is_some() || page.error().is_some();
    let text = if was_connected && !model.client.is_open() {
        "Reconnecting. The keys shown may be out of date."
    } else if model.heartbeat.is_failing {
        "The node is unresponsive or has no quorum. The keys shown may be out of date."
    } else {
        return Vec::new();
    };
    vec![widgets::warning(text)]
}

fn panes(model: &Model, buttons: &mut Buttons) -> VNode {
    if let Some((filter, page)) = &model.leases {
        return leases::render(*filter, page, buttons);
    }
    let selected = model.detail.as_ref().map(|detail| &detail.key);
    VNode::of("div", "key-panes")
        .child(listing::render(&model.listing, selected, buttons))
        .child(detail::render(model.detail.as_ref(), buttons))
        .child(listing::render_feed(&model.listing.feed, buttons))
}
