//! Checks of membership changes: one change at a time, overlapping quorums in consecutive
//! configurations, and each node uses the latest configuration in its log (§6, thesis chapter 4).
//! Also checks CheckQuorum (thesis §6.2).

use crate::checker::chain::Chains;
use crate::checker::exemption::Exemption;
use crate::checker::view::View;
use crate::checker::violation::{Check, Property, ensure};
use raft_kv_consensus::{Configuration, Payload};
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::id::{EntryId, Index, NodeId};
use raft_kv_protocol::time::Instant;
use std::collections::BTreeSet;

/// The latest configuration at or before entry `id`.
pub(super) fn configuration_at<'a>(
    id: EntryId,
    chains: &'a Chains,
    initial_config: &'a Configuration,
) -> &'a Configuration {
    match chains.get(chains.configured_by(id)).map(|link| &link.entry.payload) {
        Some(Payload::Configuration(configuration)) => configuration,
        _ => initial_config,
    }
}

/// A node must use the latest configuration in its log, also after a truncation or a snapshot. If
/// the log has none, it uses the initial configuration, or an empty one if it is joining.
pub(super) fn check_active_configuration(
    view: &View<'_>,
    chains: &Chains,
    initial_config: &Configuration,
) -> Check {
    let last = view.log.last();
    let expected = configuration_at(last, chains, initial_config);
    let is_joining = chains.configured_by(last) == EntryId::default()
        && *view.configuration == Configuration::default();
    let holds = view.configuration == expected || Exemption::JoiningNode.applies_if(is_joining);
    ensure(holds, Property::Membership, || {
        let (node, actual) = (view.node, view.configuration.to_string());
        // `Display` omits some fields, so two different configurations may print alike.
        let hint =
            if actual == expected.to_string() { ", with other incarnations or goals" } else { "" };
        format!(
            "node {node} uses {actual}, but the latest configuration in its log is {expected}{hint}"
        )
    })
}

/// If the entry at `index` is a configuration that this leader proposed, returns it and the id of
/// the preceding entry.
pub(super) fn proposed<'a>(view: &View<'a>, index: Index) -> Option<(&'a Configuration, EntryId)> {
    let entry = view.log.entry(index).filter(|entry| entry.term == view.term)?;
    let Payload::Configuration(next) = &entry.payload else { return None };
    let term = view.log.term_at(index.prev())?;
    Some((next, EntryId { term, index: index.prev() }))
}

/// Checks that the leader was allowed to propose the entry at `index`, if it is a configuration.
pub(super) fn check_proposed(
    view: &View<'_>,
    index: Index,
    chains: &Chains,
    initial_config: &Configuration,
) -> Check {
    let Some((next, before)) = proposed(view, index) else { return Ok(()) };
    let View { node, commit, .. } = *view;
    let pending = chains.configured_by(before).index;
    ensure(pending <= commit, Property::Membership, || {
        format!("leader {node} proposes configuration {index} before {pending} is committed (§6)")
    })?;
    ensure(view.log.term_at(commit) == Some(view.term), Property::Membership, || {
        format!(
            "leader {node} proposes configuration {index} before committing an entry of its term"
        )
    })?;
    let current = configuration_at(before, chains, initial_config);
    ensure(overlap(current, next), Property::Membership, || {
        format!("configuration {index}, {next}, has a quorum disjoint from a quorum of {current}")
    })
}

/// Checks a node whose timer has just fired: if it is still leader, a quorum must have responded
/// recently. A leader that cannot commit would otherwise keep its followers from electing another
/// (thesis §6.2).
pub(crate) fn check_quorum_active(view: &View<'_>, now: Instant, timing: &Timing) -> Check {
    let Some(followers) = view.followers else { return Ok(()) };
    let mut uncommitted = view.commit.next().0..=view.log.last_index().0;
    let is_changing = uncommitted.any(|index| view.log.configuration_at(Index(index)).is_some());
    if Exemption::CheckQuorumDuringChange.applies_if(is_changing) {
        return Ok(());
    }
    let timeout = timing.election_timeout_max * 2;
    let has_responded = |voter: NodeId| {
        let heard_at = followers.get(&voter).and_then(|progress| progress.heard_at);
        voter == view.node || heard_at.max(view.leader_since).is_some_and(|at| now - at <= timeout)
    };
    ensure(has_quorum(view.configuration, has_responded), Property::CheckQuorum, || {
        format!("leader {} does not step down although no quorum responds", view.node)
    })
}

/// Whether the voters that satisfy `yes` form a quorum. Reimplemented here because the core's own
/// quorum code is under test.
pub(super) fn has_quorum(configuration: &Configuration, yes: impl Fn(NodeId) -> bool) -> bool {
    [&configuration.voters, &configuration.outgoing].into_iter().all(|voters| {
        let count = voters.iter().filter(|voter| yes(**voter)).count();
        voters.is_empty() || count * 2 > voters.len()
    })
}

/// Whether every quorum of one configuration has a node in common with every quorum of the other.
fn overlap(one: &Configuration, other: &Configuration) -> bool {
    let sets = |configuration: &Configuration| -> Vec<BTreeSet<NodeId>> {
        let both = [configuration.voters.clone(), configuration.outgoing.clone()];
        both.into_iter().filter(|set| !set.is_empty()).collect()
    };
    let majority = |set: &BTreeSet<NodeId>| set.len() / 2 + 1;
    sets(one).iter().any(|one| {
        sets(other).iter().any(|other| majority(one) + majority(other) > one.union(other).count())
    })
}
