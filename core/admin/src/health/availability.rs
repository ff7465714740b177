//! The checks of whether the cluster can commit, and of which members keep it from that.

use super::state::{ClusterState, Fault, Member, Tally};
use super::{Finding, Level, capitalize, list_nodes, recovery, worst};
use raft_kv_protocol::raft::{Hold, NotReady};

/// Whether the cluster can commit, and how many more voters it can lose.
pub(super) fn quorum(state: &ClusterState) -> Finding {
    if state.members.is_empty() {
        return recovery::no_cluster(state);
    }
    let working = working_voters(state);
    if working.spare().is_none() && state.are_losses_certain {
        return no_quorum(state, working);
    }
    if state.leader.is_none()
        && let Some(advice) = recovery::confirmation_advice(state)
    {
        return Level::Critical.because("No leader", "writes wait for an election", &advice);
    }
    match state.leader {
        None if state.is_stuck => Level::Critical.because(
            "No leader: elections are failing",
            "a majority is running, but writes fail",
            "check the network between the nodes, and their disks",
        ),
        _ if state.may_be_stuck && !state.is_stuck => Level::Fail.because(
            if state.leader.is_some() { "Writes may be stalled" } else { "No leader" },
            "writes have waited for as long as the cluster was watched",
            "check the nodes' disks and the network, and retry with a longer --timeout",
        ),
        None => Level::Warn.because("No leader", "writes wait for an election", "retry shortly"),
        Some(leader) if state.is_stuck => Level::Critical.because(
            "Writes are stalled",
            format!("node {leader} is the leader but commits nothing"),
            "check the nodes' disks",
        ),
        Some(leader) if state.with_fault(LOADING).any(|id| id == leader) => Level::Critical
            .because(
                "Requests wait",
                format!("leader {leader} is still loading its snapshot"),
                "wait",
            ),
        Some(_) => margin(state),
    }
}

const LOADING: Fault = Fault::NotReady(NotReady::Loading);

fn no_quorum(state: &ClusterState, Tally { counted, voters }: Tally) -> Finding {
    let has = |fault| state.with_fault(fault).next().is_some();
    let mut advice = if has(Fault::Unreachable) {
        "start the others with their data directories, and nothing is lost. If they are running \
         already, ask one of them, because this side may be cut off"
    } else {
        "repair the others"
    }
    .to_owned();
    if has(Fault::Unreachable) || has(Fault::NoData) {
        advice += ". If their data is gone, run raft-cli recover; see raft-cli manual lost-quorum";
    } else if state.statuses().any(|status| status.hold().is_some()) {
        advice = "run raft-cli recover; see raft-cli manual recover".to_owned();
    }
    if let Some(salvage) = recovery::salvage_advice(state) {
        advice += &format!(". {}", capitalize(&salvage));
    }
    let verb = if counted == 1 { "works" } else { "work" };
    // A minority cannot tell a partition from an outage.
    let reporting = list_nodes(state.statuses().map(|status| status.node));
    let view = reporting.filter(|_| has(Fault::Unreachable)).map(|it| format!("seen from {it}, "));
    let view = view.unwrap_or_default();
    let found = format!("{view}{counted} of {voters} voters {verb}, so writes fail");
    Level::Critical.because("No quorum", found, &advice)
}

/// The finding for a cluster that commits.
fn margin(state: &ClusterState) -> Finding {
    let ready @ Tally { counted, voters } = ready_voters(state);
    let tolerance = tolerance(state);
    let found = format!("{counted} of {voters} voters are ready, so the cluster {tolerance}");
    if counted == voters {
        let advice = "use at least 3 voters in production";
        let is_small = ready.spare() == Some(0);
        return if is_small {
            Level::Advice.because("", found, advice)
        } else {
            Finding::ok(found)
        };
    }
    let is_known_fault =
        |it: &Member| it.is_voter && it.fault.is_some_and(|it| it != Fault::Unknown);
    if !state.members.iter().any(is_known_fault) {
        let found = format!("only {counted} of {voters} voters report");
        return Level::Unknown.because("Health unknown", found, "stop no node until all do");
    }
    let level = if ready.spare() > Some(0) { Level::Warn } else { Level::Fail };
    let advice = "bring the others back, or replace them with raft-cli member replace";
    level.because(&format!("Degraded: {tolerance}"), found, advice)
}

fn working_voters(state: &ClusterState) -> Tally {
    state.tally(|member| !member.fault.is_some_and(Fault::is_loss))
}

fn ready_voters(state: &ClusterState) -> Tally {
    state.tally(|member| member.fault.is_none())
}

/// What the cluster can survive, as the rest of a sentence that starts with "the cluster".
pub(super) fn tolerance(state: &ClusterState) -> String {
    let ready = ready_voters(state);
    let more = if ready.counted < ready.voters { "more " } else { "" };
    match ready.spare().unwrap_or(0) {
        0 if more.is_empty() => "needs 3 voters to survive a failure".to_owned(),
        0 => "cannot lose another node".to_owned(),
        1 => format!("can lose 1 {more}node"),
        spare => format!("can lose {spare} {more}nodes"),
    }
}

/// Whether every member reports and is ready. Disks and divergence have checks of their own.
pub(super) fn nodes(state: &ClusterState) -> Finding {
    let mut faults: Vec<Fault> = Vec::new();
    for fault in state.members.iter().filter_map(|member| member.fault) {
        if !faults.contains(&fault) {
            faults.push(fault);
        }
    }
    let is_whole = faults.is_empty();
    let mut problems: Vec<Finding> = faults.into_iter().filter_map(|it| fault(state, it)).collect();
    let lacks_diagnostics = |it: &&Member| it.status.is_some() && it.diagnostics.is_none();
    let incomplete = state.members.iter().filter(lacks_diagnostics).map(|member| member.id);
    if let Some(nodes) = list_nodes(incomplete).filter(|_| state.expects_diagnostics) {
        let found = format!("the settings and measurements of {nodes} are missing");
        problems.push(Level::Unknown.because("Health unknown", found, "see the log there"));
    }
    let is_ready = is_whole && state.leader.is_some();
    worst(
        problems,
        if is_ready { "every member responds and is ready" } else { "every member responds" },
    )
}

/// Describes the members that have `fault`.
fn fault(state: &ClusterState, fault: Fault) -> Option<Finding> {
    let verb = if state.with_fault(fault).count() == 1 { "is" } else { "are" };
    let subject = format!("{} {verb}", list_nodes(state.with_fault(fault))?);
    let finding = |level: Level, predicate: &str, advice: &str| {
        let found = format!("{subject} {predicate}");
        let title = format!("Degraded: {}", found.split([':', ',']).next().unwrap_or_default());
        level.because(
            if level == Level::Unknown { "Health unknown" } else { &title },
            found,
            advice,
        )
    };
    Some(match fault {
        Fault::Unreachable => finding(Level::Warn, "unreachable", "check the process and its log"),
        Fault::CutOff => {
            finding(Level::Warn, "running but cut off from the leader", "check the network")
        }
        Fault::NoData => finding(
            Level::Warn,
            "running without this cluster's data, and cannot vote",
            if working_voters(state).spare().is_some() {
                "wait until a leader has resynced the data directory"
            } else {
                "no leader can resync the data directory until there is a quorum again"
            },
        ),
        Fault::Foreign => finding(
            Level::Fail,
            "in another cluster, which was bootstrapped with the same addresses",
            "see the log there",
        ),
        Fault::Held(Hold::OldCopy | Hold::Refused | Hold::Replaced) => {
            let advice = "run raft-cli recover, which says why; see raft-cli manual recover";
            finding(Level::Fail, "held", advice)
        }
        Fault::NotReady(reason) => {
            let reason = reason.to_string();
            let (found, advice) = reason.split_once("; ").unwrap_or((&reason, "see the log"));
            finding(Level::Warn, &format!("not ready: {found}"), advice)
        }
        Fault::ApplyStalled => finding(
            Level::Fail,
            "not ready: committed entries are not being applied",
            "check the CPU load and the log, and look for very large transactions",
        ),
        Fault::Unknown => {
            let mut silent = state.members.iter().filter(|it| it.fault == Some(fault));
            let reason = silent.find_map(|it| it.error).map(|it| format!(" ({it})"));
            let predicate = format!("not reporting{}", reason.unwrap_or_default());
            finding(Level::Unknown, &predicate, "stop no other node until that is resolved")
        }
        Fault::DiskFull | Fault::DiskHung | Fault::Held(_) => return None,
    })
}
