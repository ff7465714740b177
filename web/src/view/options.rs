//! The settings that determine how a run is shown.

use crate::simulation::selection::Selection;
use crate::view::layout::Viewport;
use raft_kv_protocol::id::{Index, NodeId};

/// How a run is shown. These settings never affect the simulation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ViewOptions {
    /// The user's selection.
    pub selection: Option<Selection>,
    /// Whether the screen is as narrow as a phone's.
    pub narrow: bool,
    /// The stage's size.
    pub viewport: Viewport,
    /// Whether messages are drawn at fixed positions instead of moving.
    pub reduced_motion: bool,
    /// Whether playback is too fast to follow single messages.
    pub fast: bool,
}

impl ViewOptions {
    /// The options for a wide screen, with nothing selected.
    pub const DEFAULT: Self = Self {
        selection: None,
        narrow: false,
        viewport: Viewport::DEFAULT,
        reduced_motion: false,
        fast: false,
    };

    /// Whether a node is selected, alone or in a group.
    pub(crate) fn is_selected(&self, node: NodeId) -> bool {
        match self.selection {
            Some(Selection::Node(selected)) => selected == node,
            Some(Selection::Group(group)) => group.contains(node),
            _ => false,
        }
    }

    pub(crate) fn selected_entry(&self) -> Option<Index> {
        match self.selection {
            Some(Selection::Entry(index)) => Some(index),
            _ => None,
        }
    }

    /// The log indexes to show when the longest log ends at `last`: those around the selected
    /// entry, or else the newest.
    pub(crate) fn log_indexes(&self, last: Index) -> Vec<Index> {
        let columns = if self.narrow { 6 } else { 8 };
        // One column stays empty, for the next entry.
        let newest = last.0.saturating_add(2).saturating_sub(columns);
        let centred = self.selected_entry().map(|index| index.0.saturating_sub(columns / 2));
        let first = centred.unwrap_or(newest).min(newest).max(1);
        (first..first + columns).map(Index).collect()
    }
}
