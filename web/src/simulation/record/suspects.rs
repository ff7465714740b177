//! Chooses what to offer for inspection when a check fails.

use crate::simulation::selection::Selection;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_sim::{Node, Sim};

/// Returns the leaders, the node that acted last, and the first committed entry that one of these
/// nodes has lost or overwritten. `sim` is the cluster at the moment of the violation.
pub(super) fn find(sim: &Sim, last_active: Option<NodeId>) -> Vec<Selection> {
    let nodes = || sim.nodes().filter(|node| node.is_leader() || Some(node.id()) == last_active);
    let entry = nodes().filter_map(|node| first_conflict(sim, node)).min();
    nodes().map(|node| Selection::Node(node.id())).chain(entry.map(Selection::Entry)).collect()
}

/// The first index at which the node's log contradicts the committed log. A follower may lack
/// committed entries, but a leader may not (§5.4).
fn first_conflict(sim: &Sim, node: &Node) -> Option<Index> {
    let log = node.replica()?.raft().log();
    let indexes = (log.base().index.next().0..).map(Index);
    indexes.map_while(|index| Some((index, sim.committed_term(index)?))).find_map(
        |(index, committed)| {
            let conflicts = log.term_at(index).map_or(node.is_leader(), |term| term != committed);
            conflicts.then_some(index)
        },
    )
}
