//! The findings around a recovery: a second cluster, lost writes, unconfirmed nodes, and data that
//! a restore or `init` would overlook.

use super::state::ClusterState;
use super::{Finding, Level, list_nodes};
use raft_kv_protocol::announcement::{ForeignNode, Relation};
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::raft::NotReady;
use raft_kv_protocol::request::Status;
use std::collections::BTreeSet;

/// The finding if a member has met a node of another cluster that competes for its addresses.
pub(super) fn two_clusters(state: &ClusterState) -> Option<Finding> {
    let members = state.members.iter();
    // A member of the other cluster may have the same ID, and names this one's as foreign.
    let incarnation = state.reference.configuration.cluster_incarnation;
    let is_own =
        |own: &Status| own.last_index.0 > 0 && own.configuration.cluster_incarnation == incarnation;
    let with_data = members.filter(|member| member.status.is_some_and(is_own));
    let diagnostics = with_data.filter_map(|member| member.diagnostics);
    let mut rivals: Vec<&ForeignNode> = diagnostics.flat_map(|own| &own.foreign_nodes).collect();
    let can_write = rivals.iter().any(|rival| rival.has_leader);
    let level = if can_write { Level::Critical } else { Level::Fail };
    // Of several clusters, the one that needs the operator's choice most is described.
    let urgency = |rival: &&ForeignNode| {
        (rival.relation == Relation::RivalReplacement, rival.has_leader, rival.last_write)
    };
    let rival = rivals.iter().copied().max_by_key(urgency)?;
    rivals.retain(|other| other.cluster == rival.cluster);
    let found = format!(
        "{} runs on {}; it is at revision {}, and this one is at revision {}",
        rival.relation.describe(),
        name(&rivals)?,
        rival.last_write.revision,
        state.reference.store.revision
    );
    if rival.relation != Relation::RivalReplacement {
        return Some(competing(level, found));
    }
    let advice = "neither stops by itself, so choose one; raft-cli recover compares them, and \
                  moves the nodes of the other; see raft-cli manual two-clusters";
    Some(level.because("Two clusters", found, advice))
}

/// The finding if a node has committed writes that the majority lacks.
pub(super) fn lost_writes(state: &ClusterState) -> Option<Finding> {
    let witnesses = state.statuses().flat_map(|status| status.nodes_with_lost_writes());
    let nodes = list_nodes(BTreeSet::from_iter(witnesses))?;
    Some(Level::Critical.because(
        "Alarm: writes were lost",
        format!("the majority lacks acknowledged writes that are still on {nodes}"),
        "keep that data directory, because it may have the only copy, and run raft-cli recover to \
         get the writes back; see raft-cli manual lost-writes",
    ))
}

/// What to do if there is no leader, and that may be because of unconfirmed voters.
pub(super) fn confirmation_advice(state: &ClusterState) -> Option<String> {
    let unconfirmed = state.statuses().filter(|own| own.not_ready.contains(&NotReady::Unconfirmed));
    let nodes = list_nodes(unconfirmed.map(|status| status.node))?;
    Some(format!(
        "the data on {nodes} may be an old copy, so an election needs all voters, and the \
         learners of a sole voter; start them, or, if one is gone for good or all are up already, \
         run raft-cli recover; see raft-cli manual a-node-is-unconfirmed"
    ))
}

/// The finding that there are two clusters, with the evidence in `found`.
pub(super) fn competing(level: Level, found: String) -> Finding {
    let advice = "check the addresses, or run raft-cli recover to choose one; see \
                  raft-cli manual two-clusters";
    level.because("Two clusters", found, advice)
}

/// The finding if no node that responds is a member of a cluster.
pub(super) fn no_cluster(state: &ClusterState) -> Finding {
    let found = "no node that responds is a member of a cluster";
    if let Some(survivors) = name(&state.foreign_nodes) {
        return Level::Critical.because(
            "Other nodes have the data",
            format!("{found}, but the data is still on {survivors}"),
            "make sure that those nodes run, and that --cluster has their addresses; do not \
             restore a backup or create a cluster, because the writes on those nodes would be lost",
        );
    }
    let (source, flag) = state.archive.map_or(("BACKUP", ""), |url| (url, " --empty"));
    let source = raft_kv_protocol::text::shell::word(source);
    // raft-cli needs root's certificate for both.
    let (restore, init) = if state.has_tls == Some(false) {
        (
            format!("stop each node and run raft-kv restore {source} --replace"),
            format!("run raft-kv init{flag} for a majority of the initial members"),
        )
    } else {
        (format!("run raft-cli restore {source}"), format!("run raft-cli init{flag}"))
    };
    let lost = format!("if all nodes have lost their data, {restore}");
    let new = format!("if this is a new cluster, {init}");
    let has_had_data = state.archive.is_some() || !state.with_quarantined_data.is_empty();
    let [likely, other] = if has_had_data { [lost, new] } else { [new, lost] };
    let advice =
        format!("{likely}; {other}; to join a running cluster, run raft-cli member add there");
    match salvage_advice(state) {
        Some(salvage) => {
            let advice = format!("{salvage}; only then, {advice}");
            Level::Critical.because("No cluster", found, &advice)
        }
        None => Level::Critical.because("No cluster", found, &advice),
    }
}

/// What to do first if nodes have quarantined data, and no leader can resync them.
pub(super) fn salvage_advice(state: &ClusterState) -> Option<String> {
    let nodes = list_nodes(state.with_quarantined_data.iter().copied())?;
    Some(format!(
        "the corrupt-* files on {nodes} may be the last copy of the data, so keep them, stop the \
         node, and rescue its writes with raft-kv export --salvage"
    ))
}

/// `node 4 at db4:8001 and node 5 at db5:8001`. `None` if there are no nodes.
fn name(foreign_nodes: &[&ForeignNode]) -> Option<String> {
    let describe =
        |seen: &&ForeignNode| format!("node {} at {}", seen.node, seen.address.escape_debug());
    let mut names: Vec<String> = foreign_nodes.iter().map(describe).collect();
    names.order();
    names.dedup();
    (!names.is_empty()).then(|| names.join(" and "))
}
