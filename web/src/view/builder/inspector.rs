//! Builds the inspector's contents for the selection.

mod entry;
mod group;
mod network;
mod node;

use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::options::ViewOptions;
use crate::view::query;
use crate::view::scene::inspector::Inspector;

/// The details of the selection. `None` if there is none, or it does not exist at this moment.
pub fn inspect(run: &Run, options: &ViewOptions) -> Option<Inspector> {
    match options.selection? {
        Selection::Node(id) => Some(node::inspect(run, query::node(run.sim(), id)?)),
        Selection::Group(group) => Some(group::inspect(run, group)),
        Selection::Link(a, b) => network::inspect_link(run, a, b),
        Selection::Message(id) => network::inspect_message(run, id),
        Selection::Entry(index) => Some(entry::inspect(run, index)),
    }
}
