//! The situations that a seed search can find.

use raft_kv_protocol::id::Term;
use raft_kv_sim::{Point, Sim};

/// A situation to search for.
#[derive(Debug, PartialEq, Eq)]
pub struct Target {
    /// The identifier in forms and worker messages.
    pub name: &'static str,
    /// A lowercase clause that describes the situation.
    pub description: &'static str,
    condition: Condition,
}

/// How a target is detected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Condition {
    /// The run reaches this coverage point of the simulator.
    Coverage(Point),
    /// This many consecutive terms start without a leader being elected in between.
    ElectionRounds(u64),
    /// A check fails.
    Violation,
}

/// All targets, from basic to advanced.
pub const TARGETS: &[Target] = &[
    Target {
        name: "split-vote",
        description: "two candidates compete in one term",
        condition: Condition::Coverage(Point::SplitVote),
    },
    Target {
        name: "three-rounds",
        description: "an election takes three terms",
        condition: Condition::ElectionRounds(3),
    },
    Target {
        name: "two-leaders",
        description: "two nodes act as leader at once",
        condition: Condition::Coverage(Point::ElectedBesideOldLeader),
    },
    Target {
        name: "deposed",
        description: "a leader loses its majority and steps down",
        condition: Condition::Coverage(Point::LeaderLostQuorum),
    },
    Target {
        name: "vote-denied",
        description: "a candidate is denied a vote because its log is behind",
        condition: Condition::Coverage(Point::VoteRejectedForLog),
    },
    Target {
        name: "overwritten",
        description: "a former leader's entries are overwritten",
        condition: Condition::Coverage(Point::TruncatedOwn),
    },
    Target {
        name: "shorter-log",
        description: "a shorter log wins because its last term is higher",
        condition: Condition::Coverage(Point::ElectedWithShorterLog),
    },
    Target {
        name: "figure-8",
        description: "an entry from an earlier term is committed indirectly",
        condition: Condition::Coverage(Point::CommittedIndirectly),
    },
    Target {
        name: "snapshot",
        description: "a follower installs a snapshot",
        condition: Condition::Coverage(Point::SnapshotInstalled),
    },
    Target {
        name: "transfer",
        description: "leadership is transferred",
        condition: Condition::Coverage(Point::TransfereeElected),
    },
    Target {
        name: "readmitted",
        description: "a node that lost its disk becomes a voter again",
        condition: Condition::Coverage(Point::MemberReadmitted),
    },
    Target { name: "check-fails", description: "a check fails", condition: Condition::Violation },
];

impl Target {
    /// Whether the target is a failed check.
    pub(super) fn is_violation(&self) -> bool {
        self.condition == Condition::Violation
    }
}

/// Looks up a target by name.
pub fn target(name: &str) -> Option<&'static Target> {
    TARGETS.iter().find(|target| target.name == name)
}

/// Detects a target in one run.
pub(super) struct Detector {
    condition: Condition,
    /// The number of elections won so far.
    elections: u64,
    /// The highest term when the last election was won.
    elected_term: Term,
}

impl Detector {
    pub(super) fn new(target: &Target) -> Self {
        Self { condition: target.condition, elections: 0, elected_term: Term(0) }
    }

    /// Whether the run has reached the target. Must be called after every step.
    pub(super) fn is_reached(&mut self, sim: &Sim) -> bool {
        match self.condition {
            Condition::Coverage(point) => sim.sometimes().hits(point) > 0,
            Condition::ElectionRounds(rounds) => {
                // A pre-vote does not increment the term, so every term had a candidate.
                let running = sim.nodes().filter_map(raft_kv_sim::Node::replica);
                let term = running.map(|node| node.raft().term()).max().unwrap_or_default();
                if sim.counters().elections > self.elections {
                    (self.elections, self.elected_term) = (sim.counters().elections, term);
                }
                term.0 >= self.elected_term.0 + rounds
            }
            Condition::Violation => sim.violation().is_some(),
        }
    }
}
