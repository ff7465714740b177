//! What is checked after every event, in words, and what came of it. The checks themselves are the
//! simulator's: the same that judge its tests.

use crate::simulation::run::Run;
use crate::simulation::selection::Selection;
use raft_core::time::Instant;
use raft_sim::Property;

/// Everything that is checked, and what came of it up to the moment in view.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checks {
    /// What belongs together, in the order of reading.
    pub groups: Vec<Group>,
    /// The check that failed somewhere in this run.
    pub broken: Option<Broken>,
    /// Events up to the moment in view.
    pub events: u64,
}

/// Checks that belong together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Group {
    /// What they are about.
    pub name: &'static str,
    /// One line for each.
    pub lines: Vec<Line>,
}

/// A property.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Line {
    /// Its name.
    pub name: String,
    /// What it claims, in a sentence.
    pub claims: &'static str,
    /// What came of it.
    pub state: State,
}

/// What came of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// It has held after every event.
    Holds,
    /// It is looked at when a test run ends; a playground has no end.
    AtTheEnd,
    /// It does not hold.
    Broken,
}

/// A check that failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    /// The property.
    pub name: String,
    /// What was seen.
    pub facts: String,
    /// The moment, and the step to go there.
    pub at: Instant,
    /// The step.
    pub step: u64,
    /// The nodes and the entry that are worth inspecting.
    pub about: Vec<Selection>,
    /// Whether the moment in view is before it.
    pub is_ahead: bool,
}

const GROUPS: [(&str, &[Property]); 6] = [
    (
        "The five of the paper’s Figure 3",
        &[
            Property::ElectionSafety,
            Property::LeaderAppendOnly,
            Property::LogMatching,
            Property::LeaderCompleteness,
            Property::StateMachineSafety,
        ],
    ),
    ("What clients see", &[Property::Linearizability, Property::FreshReads, Property::ExactlyOnce]),
    (
        "The store",
        &[
            Property::Model,
            Property::SameState,
            Property::Restore,
            Property::Watch,
            Property::Lease,
            Property::Access,
        ],
    ),
    (
        "What is on disk",
        &[
            Property::DurableQuorum,
            Property::DurablePromises,
            Property::HonestProgress,
            Property::Recovery,
            Property::NoLoss,
        ],
    ),
    (
        "What never goes back",
        &[
            Property::Monotonicity,
            Property::Order,
            Property::VoteRule,
            Property::CommitRule,
            Property::Membership,
            Property::CheckQuorum,
            Property::Bounds,
        ],
    ),
    (
        "That it goes on",
        &[Property::Liveness, Property::Stability, Property::Frames, Property::Determinism],
    ),
];

fn claims(property: Property) -> &'static str {
    match property {
        Property::ElectionSafety => "At most one leader in a term (§5.2)",
        Property::LeaderAppendOnly => "A leader never rewrites its own log (§5.3)",
        Property::LogMatching => "Same index and term: the same log up to there (§5.3)",
        Property::LeaderCompleteness => {
            "What is committed is in the log of every later leader (§5.4)"
        }
        Property::StateMachineSafety => {
            "No two nodes carry out different commands at one index (§5.4.3)"
        }
        Property::Linearizability => {
            "All answers so far could come from a single machine (the next two see it coming)"
        }
        Property::FreshReads => "A read sees every write acknowledged before it was asked",
        Property::ExactlyOnce => "A write that is sent again takes effect once",
        Property::DurableQuorum => "What is committed is on the disks of a majority",
        Property::DurablePromises => "Nobody promises what is not yet on its disk",
        Property::HonestProgress => "What a leader believes of another’s disk is there",
        Property::Recovery => "What was synced comes back after a crash",
        Property::NoLoss => "No committed entry is missing in the end",
        Property::Monotonicity => "Terms and votes never go back, and commits only in a restart",
        Property::Order => "Applied is committed, and committed is in the log",
        Property::VoteRule => "Nobody leads without the votes of a majority (§5.2)",
        Property::CommitRule => "A leader counts copies only of entries of its own term (§5.4.2)",
        Property::Membership => "One change of the members at a time, with overlapping majorities",
        Property::Bounds => "Whatever can fill up has a bound",
        Property::Liveness => "A healed cluster elects a leader and answers",
        Property::Stability => "A leader that is heard stays",
        Property::CheckQuorum => "A leader that no majority answers gives up",
        Property::Frames => "Messages survive their way through bytes",
        Property::Determinism => "The same seed is the same run",
        Property::Model => "Every answer is the one that a plain model of the store gives",
        Property::SameState => "After the same entry, all nodes have the same history and leases",
        Property::Restore => "A snapshot brings back the same store",
        Property::Watch => "A watch delivers every change once and in order",
        Property::Lease => "A lease ends when its time is up, and not before",
        Property::Access => "Users can do what their permissions allow, and nothing else",
    }
}

/// Whether a property is judged after every event of this run.
fn is_live(property: Property, run: &Run) -> bool {
    let options = run.sim().options();
    match property {
        Property::Liveness | Property::Stability | Property::NoLoss | Property::Determinism => {
            false
        }
        Property::Linearizability => options.faults.is_none(),
        Property::Frames => options.network.frames,
        _ => true,
    }
}

/// What is checked of a run, and what came of it.
pub fn checks(run: &Run) -> Checks {
    let broken = run.record().violation();
    let at_hand = run.sim().violation().map(|violation| violation.property);
    let line = |property: &Property| Line {
        name: property.to_string(),
        claims: claims(*property),
        state: match property {
            property if at_hand == Some(*property) => State::Broken,
            property if is_live(*property, run) => State::Holds,
            _ => State::AtTheEnd,
        },
    };
    let group = |(name, properties): &(&'static str, &[Property])| Group {
        name,
        lines: properties.iter().map(line).collect(),
    };
    Checks {
        groups: GROUPS.iter().map(group).collect(),
        broken: broken.map(|(step, violation)| Broken {
            name: violation.property.to_string(),
            facts: violation.facts.clone(),
            at: violation.at,
            step: *step,
            about: run.record().suspects().to_vec(),
            is_ahead: run.steps() < *step,
        }),
        events: run.sim().counters().events,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_property_has_its_place() {
        for property in Property::ALL {
            let places = GROUPS.iter().flat_map(|(_, all)| *all).filter(|p| **p == property);
            assert_eq!(places.count(), 1, "{property}");
        }
    }
}
