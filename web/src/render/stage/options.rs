//! Options that simplify the stage or direct the reader's attention.

use crate::render::vnode::VNode;
use raft_kv_protocol::id::NodeId;

/// The parts of the stage to show. By default, all but the names of messages are shown, and can be
/// selected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StageOptions {
    /// Whether nodes, links, messages and the client are controls.
    pub interactive: bool,
    /// Whether messages are controls, even if the stage is not interactive.
    pub selectable_messages: bool,
    /// Whether one message of each kind carries its name.
    pub names_messages: bool,
    /// Whether to show the client and its latest request.
    pub show_client: bool,
    /// Whether to show the election timers.
    pub show_timers: bool,
    /// Whether to show each node's term.
    pub show_terms: bool,
    /// Whether to show roles and votes. Otherwise all running nodes look the same.
    pub show_roles: bool,
    /// The nodes to emphasize by dimming the others.
    pub spotlight: Vec<NodeId>,
    /// Whether to emphasize the client in the same way.
    pub spotlight_client: bool,
    /// Short texts, such as `x = 1`, that replace the last line of a node's label.
    pub captions: Vec<(NodeId, String)>,
}

impl Default for StageOptions {
    fn default() -> Self {
        Self {
            interactive: true,
            selectable_messages: false,
            names_messages: false,
            show_client: true,
            show_timers: true,
            show_terms: true,
            show_roles: true,
            spotlight: Vec::new(),
            spotlight_client: false,
            captions: Vec::new(),
        }
    }
}

impl StageOptions {
    pub(super) fn dims(&self, node: NodeId) -> bool {
        (self.spotlight_client || !self.spotlight.is_empty()) && !self.spotlight.contains(&node)
    }

    pub(super) fn caption(&self, node: NodeId) -> Option<&str> {
        self.captions.iter().find(|(id, _)| *id == node).map(|(_, caption)| caption.as_str())
    }

    /// Makes an element clickable, if the stage is interactive.
    pub(super) fn with_action(&self, element: VNode, action: String) -> VNode {
        if self.interactive { element.set("data-action", action) } else { element }
    }
}
