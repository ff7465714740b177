//! Builds the list of rules, with the nodes that have just applied each.

use crate::simulation::record::AppliedRule;
use crate::simulation::rule::{Rule, SECTIONS};
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::view::query;
use raft_kv_consensus::Extensions;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::order::Order as _;
use raft_kv_sim::Options;

/// The rules that the nodes follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rules {
    /// The rules under their headings.
    pub sections: Vec<(&'static str, Vec<MarkedRule>)>,
    /// The node that acted last, and the main rule of that step, however long ago it was.
    pub latest: Option<(NodeId, Rule)>,
}

/// A rule, and who has just applied it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MarkedRule {
    /// The rule.
    pub rule: Rule,
    /// The nodes that applied it in their latest step, if that was at most a round trip ago.
    pub nodes: Vec<NodeId>,
}

/// The rules at the run's current step. If a node is selected, only its steps count.
pub fn rules(run: &Run, selection: Option<Selection>) -> Rules {
    let is_shown = |applied: &&AppliedRule| match selection {
        Some(Selection::Node(node)) => applied.node == node,
        _ => true,
    };
    let newest_first = || run.record().rules_until(run.steps()).iter().rev().filter(is_shown);
    let round_trip = 2 * query::delay_unit(run);
    let mut recent: Vec<&AppliedRule> = Vec::new();
    for applied in newest_first().take_while(|it| run.sim().now() - it.at <= round_trip) {
        if !recent.iter().any(|later| later.node == applied.node && later.step > applied.step) {
            recent.push(applied);
        }
    }
    recent.order_by(|applied| applied.node);
    let mark = |&rule: &Rule| {
        let nodes = recent.iter().filter(|it| it.rule == rule).map(|it| it.node).collect();
        MarkedRule { rule, nodes }
    };
    let is_used = |rule: &&Rule| is_used(**rule, run.sim().options());
    let sections = SECTIONS
        .map(|(heading, rules)| (heading, rules.iter().filter(is_used).map(mark).collect()));
    let last_step = newest_first().next().map(|applied| applied.step);
    let last = newest_first().take_while(|applied| Some(applied.step) == last_step);
    // Of several, the earliest is taken. These only prepare for the rule that follows them.
    let is_preliminary = |rule| matches!(rule, Rule::AdoptTerm | Rule::RecordMatch);
    let latest = last.max_by_key(|applied| !is_preliminary(applied.rule));
    Rules { sections: sections.into(), latest: latest.map(|it| (it.node, it.rule)) }
}

fn is_used(rule: Rule, options: &Options) -> bool {
    let Extensions { pre_vote, check_quorum, .. } = options.extensions;
    match rule {
        Rule::RestoreCommit => options.restores_commit,
        Rule::PreVote => pre_vote,
        Rule::CheckQuorum => check_quorum,
        Rule::Stickiness => pre_vote || check_quorum,
        _ => true,
    }
}
