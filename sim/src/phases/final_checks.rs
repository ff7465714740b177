//! The end-of-run checks: every member's log and disk must be right, and the client history must
//! be linearizable.

use crate::checker::{Check, CheckFailure, Exemption, Property, View};
use crate::cluster::Cluster;
use crate::linearizability::certificate::{Effect, certify};
use crate::linearizability::{self, Operation};
use crate::options::Options;
use crate::sometimes::Point;
use crate::workload::Workload;
use raft_kv_protocol::request::StateCheckResult;
use std::collections::BTreeSet;

/// One seed in this many also has its history checked by the linearizability search. A prime number
/// samples every focus.
const SEARCH_EVERY: u64 = 101;

/// Checks every member's log and disk in full, and the client history.
pub(crate) fn check_final_state(cluster: &mut Cluster, workload: &Workload) -> Check {
    let members = cluster.leader().map(|leader| leader.raft().configuration().members.clone());
    for node in &cluster.nodes {
        let is_member = members.as_ref().is_some_and(|members| members.contains_key(&node.id));
        let is_checked = is_member && !Exemption::AbandonedNode.applies_if(node.abandoned);
        let Some(replica) = node.replica().filter(|_| is_checked) else { continue };
        let is_verified = replica.status().state_check.result == StateCheckResult::Verified;
        cluster.coverage.sometimes.hit_if(is_verified, Point::StateVerified);
        let found = node.disk.read();
        let found = found.map_err(|error| CheckFailure {
            property: Property::Recovery,
            facts: format!("the disk of node {} cannot be read: {error}", node.id),
        })?;
        let state = found.snapshot.map(|snapshot| snapshot.store).unwrap_or_default();
        cluster.checker.check_final(&View::of(replica), &found.durable, &state)?;
    }
    check_history(cluster, workload)
}

/// Checks linearizability after each response in an interactive run, which has no end. The
/// history stays short because a person issues the requests.
pub(crate) fn check_history_so_far(options: &Options, workload: &Workload) -> Check {
    if options.faults.is_some() {
        return Ok(());
    }
    match linearizability::check(workload.history().iter()) {
        Ok(()) => Ok(()),
        Err(found)
            if Exemption::UndecidedHistoryInPlayground
                .applies_if(matches!(found, linearizability::Violation::Undecided { .. })) =>
        {
            Ok(())
        }
        Err(found) => {
            Err(CheckFailure { property: Property::Linearizability, facts: found.to_string() })
        }
    }
}

/// Checks linearizability, using the log's order as a certificate. On failure, and for a sample
/// of seeds, also runs a search that does not use the log and must agree.
pub(crate) fn check_history(cluster: &mut Cluster, workload: &Workload) -> Check {
    let history: Vec<Operation> = workload.history().iter().cloned().collect();
    // The other clients have keys of their own, which the model checks.
    let keys: BTreeSet<_> = history.iter().map(|operation| &operation.key).collect();
    let effects = cluster.checker.effects().iter().filter(|effect| keys.contains(&effect.key));
    let effects: Vec<Effect> = effects.cloned().collect();
    let certified = certify(&history, &effects);
    let mut searched = Ok(());
    cluster.counters.certified += 1;
    if certified.is_err() || cluster.options.seed.is_multiple_of(SEARCH_EVERY) {
        cluster.counters.searched += 1;
        searched = linearizability::check(&history).map_err(|found| found.to_string());
    }
    let facts = match (certified, searched) {
        (Ok(unknown), Ok(())) => {
            let sometimes = &mut cluster.coverage.sometimes;
            sometimes.hit_if(unknown.happened > 0, Point::UnknownHappened);
            sometimes.hit_if(unknown.never > 0, Point::UnknownNeverHappened);
            return Ok(());
        }
        (Ok(_), Err(found)) => format!("{found}; but the log explains every operation"),
        (Err(facts), Ok(())) => format!("{facts}; but each key on its own is linearizable"),
        (Err(facts), Err(found)) => format!("{facts}; {found}"),
    };
    Err(CheckFailure { property: Property::Linearizability, facts })
}
