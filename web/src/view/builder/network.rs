//! Builds the scene's links, and finds the sides of a partition.

use crate::simulation::selection::Selection;
use crate::view::layout::Layout;
use crate::view::options::ViewOptions;
use crate::view::query;
use crate::view::scene::{Degradation, Link, Side};
use raft_kv_consensus::Configuration;
use raft_kv_protocol::id::NodeId;
use raft_kv_sim::{Node, Sim};
use std::time::Duration;

pub(super) fn links(sim: &Sim, options: &ViewOptions, layout: &Layout) -> Vec<Link> {
    let count = |from, to| query::flights_between(sim, from, to).count();
    let link = |(a, b)| Link {
        pair: (a, b),
        cut_forward: sim.is_cut(a, b),
        cut_backward: sim.is_cut(b, a),
        forward: degradation(sim.link_degradation(a, b)),
        backward: degradation(sim.link_degradation(b, a)),
        traffic: if options.fast { (count(a, b), count(b, a)) } else { (0, 0) },
        selected: options.selection == Some(Selection::Link(a, b)),
    };
    layout.pairs().map(link).collect()
}

pub(super) fn degradation((delay, loss_ppm): (Duration, u32)) -> Degradation {
    Degradation { delay_ms: delay.as_millis() as u64, loss_percent: loss_ppm.div_ceil(10_000) }
}

/// The connected components of the nodes that are up, or nothing if there is only one.
///
/// Votes are not relayed, so a non-voter does not join two sides. It goes with the leader's side if
/// it is connected to it.
pub(super) fn sides(sim: &Sim, members: Option<&Configuration>) -> Vec<Side> {
    let leader = query::latest_leader(sim).map(|leader| leader.raft().id());
    let is_leader = |id: &NodeId| leader == Some(*id);
    let can_bridge = |id: &NodeId| {
        let members = query::diverged_configuration(sim, *id).or(members);
        is_leader(id) || members.is_some_and(|members| members.is_voter(*id))
    };
    let mut remaining: Vec<_> = sim.nodes().filter(|node| node.is_up()).map(Node::id).collect();
    let mut sides = Vec::new();
    while !remaining.is_empty() {
        let root = remaining.iter().position(is_leader).or(remaining.iter().position(can_bridge));
        let mut nodes = vec![remaining.remove(root.unwrap_or(0))];
        let mut visited = 0;
        while let Some(&from) = nodes.get(visited) {
            nodes.extend(remaining.extract_if(.., |to| {
                let is_connected = !sim.is_cut(from, *to) && !sim.is_cut(*to, from);
                is_connected && (can_bridge(&from) || !can_bridge(to))
            }));
            visited += 1;
        }
        let own = query::diverged_configuration(sim, nodes[0]);
        let has_quorum = own.or(members).is_some_and(|members| has_quorum(sim, members, &nodes));
        sides.push(Side { nodes, has_quorum, own_voter_count: own.map(|own| own.voters.len()) });
    }
    if sides.len() > 1 { sides } else { Vec::new() }
}

fn has_quorum(sim: &Sim, members: &Configuration, nodes: &[NodeId]) -> bool {
    let can_vote =
        |node: &Node| !node.is_paused() && !members.is_unadmitted(node.id(), node.incarnation());
    members.has_quorum(|id| nodes.contains(&id) && query::node(sim, id).is_some_and(can_vote))
}
