//! The inspector's contents for a group of nodes.

use crate::simulation::run::Run;
use crate::simulation::selection::Group;
use crate::view::query;
use crate::view::scene::inspector::{Fact, Inspector, Related};
use raft_kv_consensus::Configuration;
use raft_kv_protocol::id::NodeId;
use std::collections::BTreeSet;

pub(super) fn inspect(run: &Run, group: Group) -> Inspector {
    let mut facts = Vec::new();
    facts.extend(query::configuration(run).map(|members| voters(members, group)));
    for leader in run.sim().nodes().filter(|node| node.is_leader()) {
        let location = if group.contains(leader.id()) { "in" } else { "outside" };
        facts.push(Fact::new("Leader", format!("node {}, {location} the group", leader.id())));
    }
    if !query::has_leader(run) {
        facts.push(Fact::new("Leader", "none"));
    }
    let ids: Vec<String> = group.nodes().map(|id| id.to_string()).collect();
    let title = if ids.is_empty() {
        "Empty group".to_owned()
    } else {
        format!("Group: {}", ids.join(", "))
    };
    let related = |id| Related { action: format!("open:{id}"), label: format!("Node {id}") };
    Inspector { title, facts, events: Vec::new(), related: ids.iter().map(related).collect() }
}

/// Whether the group is large enough for a quorum, regardless of the health of its nodes.
fn voters(members: &Configuration, group: Group) -> Fact {
    let share = |voters: &BTreeSet<NodeId>| {
        format!("{} of {}", voters.iter().filter(|id| group.contains(**id)).count(), voters.len())
    };
    let is_quorum = members.has_quorum(|id| group.contains(id));
    let result = if is_quorum { "a majority" } else { "no majority" };
    let current = share(&members.voters);
    let value = if members.is_joint() {
        format!("{} old, {current} new: {result} of both", share(&members.outgoing))
    } else {
        format!("{current}: {result}")
    };
    Fact::new("Voters", value)
}
