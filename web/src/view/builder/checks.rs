//! The status of the simulator's checks, and the banner for an injected bug. The page runs the same
//! checks as the simulation tests.

use crate::simulation::bugs::InjectedBug;
use crate::simulation::demos::Demo;
use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use crate::simulation::text;
use raft_kv_admin::health::capitalize;
use raft_kv_sim::{HarmKind, Property, Sim, Violation};

/// The status of every check at the current step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checks {
    /// The checks, by topic.
    pub groups: Vec<Group>,
    /// The first violation in the recorded run, which may lie after the current step.
    pub failure: Option<Failure>,
    /// The number of simulation events so far.
    pub event_count: u64,
}

/// Related checks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// The heading.
    pub name: &'static str,
    /// The checks, in display order.
    pub checks: Vec<Check>,
}

/// One checked property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The property.
    pub property: Property,
    /// Its definition, as a sentence.
    pub description: &'static str,
    /// Its status at the current step.
    pub status: Status,
}

/// The status of a check. A group has the greatest status of its checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Status {
    /// The nodes do not use the extension that the check is about.
    Off,
    /// The check runs only in a simulation test, mostly at its end.
    TestsOnly,
    /// The check no longer runs, because another has failed.
    Stopped,
    /// The property has held after every event.
    Holds,
    /// The check has failed.
    Violated,
}

/// A violation, with its position in the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// The simulator's report.
    pub violation: Violation,
    /// The step at which the check failed.
    pub step: u64,
    /// The nodes and the entry that are worth inspecting.
    pub suspects: Vec<Selection>,
    /// Whether `step` lies after the current step.
    pub is_ahead: bool,
}

/// The notice above the stage while a bug is on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Banner {
    /// The injected bug.
    pub bug: &'static InjectedBug,
    /// The scenario, if the run is the bug's demo.
    pub scenario: Option<&'static str>,
    /// The bug's effect so far, or `None` while all checks hold.
    pub finding: Option<Finding>,
}

/// The most serious problem in a run so far: the harm, or else the first violation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// For example, "Linearizability violated: stale read."
    pub title: String,
    /// The evidence, as a sentence.
    pub detail: String,
    /// Whether the problem has ended the run.
    pub is_final: bool,
}

const GROUPS: [(&str, &[Property]); 7] = [
    (
        "Raft safety (Figure 3)",
        &[
            Property::ElectionSafety,
            Property::LeaderAppendOnly,
            Property::LogMatching,
            Property::LeaderCompleteness,
            Property::StateMachineSafety,
        ],
    ),
    (
        "Client guarantees",
        &[Property::Linearizability, Property::FreshReads, Property::ExactlyOnce, Property::Lock],
    ),
    (
        "Key-value store",
        &[
            Property::Model,
            Property::SameState,
            Property::Restore,
            Property::Watch,
            Property::Lease,
            Property::Access,
            Property::Undo,
            Property::ValueFiles,
        ],
    ),
    (
        "Durability",
        &[
            Property::DurableQuorum,
            Property::DurablePromises,
            Property::HonestProgress,
            Property::Recovery,
            Property::NoLoss,
            Property::OneCluster,
            Property::StatedIntent,
        ],
    ),
    (
        "Monotonicity and protocol rules",
        &[
            Property::Monotonicity,
            Property::Order,
            Property::VoteRule,
            Property::CommitRule,
            Property::Membership,
            Property::Bounds,
        ],
    ),
    (
        "Liveness",
        &[Property::Liveness, Property::Stability, Property::CheckQuorum, Property::Availability],
    ),
    ("Simulation", &[Property::Frames, Property::Determinism]),
];

/// Returns the status of every check at the run's current step.
pub fn checks(run: &Run) -> Checks {
    let check = |&property: &Property| Check {
        property,
        description: description(property),
        status: status(property, run.sim()),
    };
    let group = |&(name, properties): &(&'static str, &[Property])| Group {
        name,
        checks: properties.iter().map(check).collect(),
    };
    Checks {
        groups: GROUPS.iter().map(group).collect(),
        failure: run.record().violation().map(|(step, violation)| Failure {
            violation: violation.clone(),
            step: *step,
            suspects: run.record().suspects().to_vec(),
            is_ahead: run.steps() < *step,
        }),
        event_count: run.sim().counters().events,
    }
}

/// Returns the banner at the run's current step, or `None` if no bug is on.
pub fn banner(run: &Run) -> Option<Banner> {
    let bug = run.recipe().bug?;
    let demo = Demo::of(bug);
    let scenario = (demo.recipe == *run.recipe()).then_some(demo.summary);
    Some(Banner { bug, scenario, finding: finding(run.sim()) })
}

/// Describes the harm, or else the first violation. Returns `None` while all checks hold.
pub fn finding(sim: &Sim) -> Option<Finding> {
    let violation = sim.violation()?;
    let (property, suffix, facts) = match sim.harm() {
        Some(harm) => (harm.kind.property(), harm_suffix(harm.kind), &*harm.facts),
        None => (violation.property, "", text::summary(violation)),
    };
    let detail = capitalize(&format!("{facts}."));
    Some(Finding {
        title: format!("{property} violated{suffix}."),
        detail,
        is_final: sim.has_failed(),
    })
}

fn harm_suffix(kind: HarmKind) -> &'static str {
    match kind {
        HarmKind::StaleRead => ": stale read",
        HarmKind::LostWrite => ": lost write",
        HarmKind::AppliedTwice => ": write applied twice",
        HarmKind::Stall => ": stalled request",
        HarmKind::WrongResponse | HarmKind::Fatal(_) => "",
    }
}

fn status(property: Property, sim: &Sim) -> Status {
    let violated = sim.violation().map(|violation| violation.property);
    if [violated, sim.harm().map(|harm| harm.kind.property())].contains(&Some(property)) {
        return Status::Violated;
    }
    match property {
        Property::Stability if !sim.options().extensions.pre_vote => Status::Off,
        Property::CheckQuorum if !sim.options().extensions.check_quorum => Status::Off,
        Property::Linearizability if sim.options().faults.is_none() => Status::Holds,
        Property::Frames if !sim.options().network.frames => Status::TestsOnly,
        Property::Linearizability
        | Property::Liveness
        | Property::Stability
        | Property::Availability
        | Property::Undo
        | Property::ValueFiles
        | Property::Lock
        | Property::NoLoss
        | Property::Determinism => Status::TestsOnly,
        _ if violated.is_some() => Status::Stopped,
        _ => Status::Holds,
    }
}

fn description(property: Property) -> &'static str {
    match property {
        Property::ElectionSafety => "At most one leader is elected in a term (§5.2).",
        Property::LeaderAppendOnly => "A leader never overwrites or deletes its entries (§5.3).",
        Property::LogMatching => "Logs that share an entry are identical up to it (§5.3).",
        Property::LeaderCompleteness => "Every later leader has all committed entries (§5.4).",
        Property::StateMachineSafety => "All nodes apply the same entry at an index (§5.4.3).",
        Property::Linearizability => "All responses could have come from a single server.",
        Property::FreshReads => "A read sees every write acknowledged before it began.",
        Property::ExactlyOnce => "A retried write takes effect only once.",
        Property::DurableQuorum => "A committed entry is on the disks of a majority.",
        Property::DurablePromises => {
            "A node reports only terms, votes and entries that are on disk."
        }
        Property::HonestProgress => "A follower has stored every entry up to its matchIndex.",
        Property::Recovery => "Synced data survives a crash.",
        Property::NoLoss => "Every node ends up with all committed entries.",
        Property::Monotonicity => "Terms never decrease, and a vote never changes within a term.",
        Property::Order => "Only committed entries are applied.",
        Property::VoteRule => "A leader needs the votes of a majority (§5.2).",
        Property::CommitRule => "A leader counts replicas only for entries of its term (§5.4.2).",
        Property::Membership => "Changes are made one at a time, with overlapping majorities.",
        Property::Bounds => "Queues, messages and logs stay within their limits.",
        Property::Liveness => "A connected majority elects a leader and serves requests.",
        Property::Stability => "A leader that can reach a majority is not deposed.",
        Property::CheckQuorum => "The leader steps down if a majority stops replying.",
        Property::Frames => "Encoding and decoding do not change a message.",
        Property::Determinism => "The same seed produces the same run.",
        Property::Model => "Every response matches a reference model of the store.",
        Property::SameState => "All nodes have the same state after the same entry.",
        Property::Restore => "Restoring a snapshot reproduces the store.",
        Property::Watch => "A watch delivers every change once and in order.",
        Property::Lease => "A lease expires on time, and never early.",
        Property::Access => "Users can do exactly what their permissions allow.",
        Property::Lock => "A lock has one holder, however its calls are canceled or retried.",
        Property::ValueFiles => "Files keep every live value, and give up the dead ones.",
        Property::OneCluster => "The members of a cluster stop when they meet its replacement.",
        Property::StatedIntent => {
            "Nothing else stops a cluster, or puts an empty one in its place."
        }
        Property::Undo => "A node keeps every compacted change, or says how far back it reaches.",
        Property::Availability => "While a majority is healthy, one sick node blocks no client.",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_property_is_in_exactly_one_group() {
        for property in Property::ALL {
            let listed = GROUPS.iter().flat_map(|(_, properties)| *properties);
            assert_eq!(listed.filter(|other| **other == property).count(), 1, "{property}");
        }
    }
}
