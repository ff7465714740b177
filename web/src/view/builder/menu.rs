//! Builds the menus.

pub(super) mod cluster;
mod group;
mod network;
mod node;

use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::query;
use crate::view::scene::Scene;
use crate::view::scene::menu::Menu;

/// The selection's menu. `None` if the selection has no actions, or does not exist at this moment.
pub(super) fn for_selection(run: &Run, scene: &Scene) -> Option<Menu> {
    match scene.selection? {
        Selection::Node(id) => Some(node::menu(run, scene, scene.node(id)?)),
        Selection::Group(group) => Some(group::menu(scene, group)),
        Selection::Link(a, b) => {
            let link = scene.links.iter().find(|link| link.pair == (a, b))?;
            Some(network::link_menu(link, query::delay_unit(run)))
        }
        Selection::Message(id) => {
            let message = scene.messages.iter().find(|message| message.id == id)?;
            let title = scene.selected_message.as_ref()?.title.clone();
            Some(Menu { title, items: network::message_items(message, query::delay_unit(run)) })
        }
        Selection::Entry(_) => None,
    }
}
