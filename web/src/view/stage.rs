//! The positions of the nodes on the stage.

use crate::view::layout::{Layout, Point};
use crate::view::options::ViewOptions;
use raft_core::id::NodeId;
use raft_sim::Endpoint;

/// A layout, and the node at each of its positions.
pub(crate) struct Stage {
    pub(crate) layout: Layout,
    pub(crate) ids: Vec<NodeId>,
    positions: Vec<Point>,
}

impl Stage {
    /// Arranges the nodes in a ring.
    pub(crate) fn new(ids: Vec<NodeId>, options: &ViewOptions) -> Self {
        let layout = Layout::new(ids.len(), options.narrow, options.aspect);
        let positions = (0..ids.len()).map(|index| layout.node(index)).collect();
        Self { layout, ids, positions }
    }

    /// A node's centre, or the stage's if the node is unknown.
    pub(crate) fn at(&self, node: NodeId) -> Point {
        let index = self.ids.iter().position(|id| *id == node);
        index.map_or_else(|| self.layout.center(), |index| self.positions[index])
    }

    /// The unit vector that points away from the other nodes.
    pub(crate) fn outward(&self, node: NodeId) -> Point {
        self.layout.outwards(self.ids.iter().position(|id| *id == node).unwrap_or_default())
    }

    /// The centre and radius of a node or client.
    pub(crate) fn rim(&self, endpoint: Endpoint) -> (Point, f64) {
        match endpoint {
            Endpoint::Node(node) => (self.at(node), self.layout.radius),
            Endpoint::Client(_) => (self.layout.client(), self.layout.client_radius()),
        }
    }

    /// Every pair of nodes, lower ID first.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let ids = &self.ids;
        (0..ids.len()).flat_map(move |a| (a + 1..ids.len()).map(move |b| (ids[a], ids[b])))
    }
}
