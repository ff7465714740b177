//! Seed search and shrinking.

use raft_kv_consensus::{Event, StepDownReason, VoteRejection};
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_replica::Replica;
use raft_kv_sim::trace::Line;
use raft_kv_sim::{Node, Sim};
use raft_kv_testbed::sweep;
use raft_web::simulation::link::Link;
use raft_web::simulation::play::Play;
use raft_web::simulation::recipe::{Cluster, Recipe};
use raft_web::simulation::search::{
    self, Effort, Found, Progress, SEEDS_MAX, Search, Target, Task, shrink,
};
use std::collections::BTreeSet;

/// Every target must be found within this many seeds, with 5 nodes.
const WITHIN_SEEDS: u64 = 200;

fn new_search(name: &str, seed: u64) -> Search {
    let target = search::target(name).unwrap_or_else(|| panic!("unknown target {name}"));
    Search::new(Task { target, nodes: 5, seed, bug: None })
}

fn find(target: &Target) -> Found {
    let mut search = new_search(target.name, 1);
    while search.effort.runs < WITHIN_SEEDS {
        if let Some(found) = search.try_next_seed() {
            return found;
        }
    }
    panic!("{} not found after {:?}", target.name, search.effort);
}

/// The trace of a found run, and the cluster before and after its last step.
struct Observation {
    lines: Vec<Line>,
    before: Sim,
    after: Sim,
}

impl Observation {
    fn of(found: &Found) -> Self {
        let (mut play, mut lines) = (Play::new(&found.recipe), Vec::new());
        play.sim.keep_trace(true);
        let mut before = play.sim.clone();
        // A run with a command removed may end early, for example if all nodes stay down.
        while play.steps < found.moment.steps && play.next(&found.recipe).is_some() {
            before = play.sim.clone();
            play.step(&found.recipe);
            lines.extend(play.sim.trace_mut().take());
        }
        Self { lines, before, after: play.sim }
    }

    fn events(&self) -> impl DoubleEndedIterator<Item = (NodeId, &Event)> {
        self.lines.iter().filter_map(|line| Some((line.node?, line.raft_event()?)))
    }

    /// Whether an event at the final instant matches `predicate`.
    fn ends_with(&self, predicate: impl Fn(&Event) -> bool) -> bool {
        let last = self.after.now();
        let lines = self.lines.iter().rev().take_while(|line| line.at == last);
        lines.filter_map(|line| line.raft_event()).any(predicate)
    }

    /// The term and node of each candidacy since a leader was last elected.
    fn candidacies(&self) -> Vec<(u64, NodeId)> {
        let since = self
            .events()
            .rev()
            .take_while(|(_, event)| !matches!(event, Event::BecameLeader { .. }));
        let candidacies = since.filter_map(|(node, event)| match event {
            Event::ElectionStarted { term } => Some((term.0, node)),
            _ => None,
        });
        candidacies.collect()
    }
}

fn running(sim: &Sim) -> impl Iterator<Item = &Replica> {
    sim.nodes().filter_map(Node::replica)
}

fn is_leader(node: &Replica) -> bool {
    matches!(node.raft().role(), raft_kv_consensus::Role::Leader(_))
}

/// Checks a target from the nodes' states and events, independently of the search's detector.
fn is_reached(name: &str, observed: &Observation) -> bool {
    let leaders = || running(&observed.after).filter(|node| is_leader(node));
    match name {
        "split-vote" => {
            let candidacies = observed.candidacies();
            candidacies
                .iter()
                .any(|(term, node)| candidacies.iter().any(|(t, n)| t == term && n != node))
        }
        "three-rounds" => {
            observed.candidacies().iter().map(|(term, _)| term).collect::<BTreeSet<_>>().len() == 3
        }
        "two-leaders" => leaders().count() == 2,
        "deposed" => {
            let steps_down = |event: &Event| {
                matches!(event, Event::BecameFollower { reason: StepDownReason::NoQuorum, .. })
            };
            observed.ends_with(steps_down)
                && leaders().count()
                    < running(&observed.before).filter(|node| is_leader(node)).count()
        }
        "vote-denied" => observed.ends_with(|event| {
            matches!(
                event,
                Event::VoteRejected {
                    pre_vote: false,
                    reason: VoteRejection::LogBehind { .. },
                    ..
                }
            )
        }),
        "overwritten" => {
            let removed = observed.events().rev().find_map(|(node, event)| match event {
                Event::Truncated { from, .. } => Some((node, *from)),
                _ => None,
            });
            let Some((node, from)) = removed else { return false };
            let previous =
                running(&observed.before).find(|replica| replica.raft().id() == node).unwrap();
            let term = previous.raft().log().term_at(from).expect("the entry was there");
            observed
                .events()
                .any(|(leader, event)| leader == node && *event == Event::BecameLeader { term })
        }
        "shorter-log" => leaders().any(|leader| {
            // Compare the log that won the election, without the new leader's no-op.
            let before =
                running(&observed.before).find(|node| node.raft().id() == leader.raft().id());
            let own = before.expect("the leader was a candidate").raft().log().last();
            running(&observed.after).map(Replica::raft).any(|voter| {
                let other = voter.log().last();
                (voter.term(), voter.vote()) == (leader.raft().term(), Some(leader.raft().id()))
                    && other.index > own.index
                    && other.term < own.term
            })
        }),
        "figure-8" => leaders().any(|leader| {
            let raft = leader.raft();
            // Skip the entries that an earlier leader committed without this one's knowledge.
            let first =
                (1..).map(Index).find(|it| observed.before.committed_term(*it).is_none()).unwrap();
            first <= raft.commit_index()
                && raft.log().term_at(first).is_some_and(|term| term < raft.term())
        }),
        "snapshot" => observed.ends_with(|event| matches!(event, Event::SnapshotInstalled { .. })),
        "transfer" => {
            let transferee = observed.events().rev().find_map(|(node, event)| match event {
                Event::TimeoutNowReceived { .. } => Some(node),
                _ => None,
            });
            observed.ends_with(|event| matches!(event, Event::BecameLeader { .. }))
                && leaders().any(|leader| Some(leader.raft().id()) == transferee)
        }
        // The node becomes a voter in the last step.
        "readmitted" => {
            let is_voter = |sim: &Sim, id| {
                running(sim)
                    .filter(|node| is_leader(node))
                    // A deposed leader may still be running.
                    .max_by_key(|node| node.raft().term())
                    .is_some_and(|node| node.raft().configuration().is_voter(id))
            };
            let lost = observed.lines.iter().filter_map(|line| match line.raft_event().cloned() {
                Some(Event::MemberLost { node }) => Some(node),
                _ => None,
            });
            lost.into_iter()
                .any(|node| is_voter(&observed.after, node) && !is_voter(&observed.before, node))
        }
        other => panic!("no check for the target {other}"),
    }
}

#[test]
fn every_target_is_found_and_survives_shrinking() {
    let targets = search::TARGETS.iter().filter(|target| target.name != "check-fails");
    let mut shrunk_clusters = Vec::new();
    for (number, target) in targets.enumerate() {
        let found = find(target);
        assert!(
            is_reached(target.name, &Observation::of(&found)),
            "{}: {}",
            target.name,
            found.link()
        );
        if number > 0 && !sweep::is_full() {
            continue;
        }
        let shrunk = shrink(found.clone(), target, |_| {});
        assert!(
            is_reached(target.name, &Observation::of(&shrunk)),
            "{}: {}",
            target.name,
            shrunk.link()
        );
        assert!(shrunk.recipe.commands.len() <= found.recipe.commands.len());
        shrunk_clusters.push(shrunk.recipe.cluster);
    }
    // A run keeps its five nodes if no smaller cluster reaches the target as early.
    let smallest = shrunk_clusters.iter().filter(|cluster| **cluster == Cluster::Playground(3));
    assert!(4 * smallest.count() >= 3 * shrunk_clusters.len(), "{shrunk_clusters:?}");
}

/// A cluster with fewer nodes may take longer to reach the target. Shrinking must reject it.
#[test]
fn shrunk_run_is_never_longer() {
    for seed in (1..=sweep::size(1, 8)).map(|number| number * 10_000 + 1) {
        let mut search = new_search("split-vote", seed);
        let found = (0..WITHIN_SEEDS).find_map(|_| search.try_next_seed()).expect("a split vote");
        let shrunk = shrink(found.clone(), search::target("split-vote").unwrap(), |_| {});
        assert!(shrunk.at <= found.at, "from {} to {}", found.size(), shrunk.size());
    }
}

#[test]
fn link_reproduces_the_found_run() {
    for target in search::TARGETS.iter().filter(|target| target.name != "check-fails") {
        let found = find(target);
        let link = Link::parse(&found.link().to_string()).unwrap();
        assert_eq!(link, found.link());
        let (branches, warning) = link.restore();
        assert_eq!((branches.run().sim().now(), warning), (found.at, None));
    }
}

#[test]
fn shrunk_run_has_no_unnecessary_command() {
    let target = search::target("overwritten").unwrap();
    let shrunk = shrink(find(target), target, |_| {});
    let mut commands = shrunk.recipe.commands.clone();
    assert!(!commands.is_empty());
    for index in 0..commands.len() {
        let removed = commands.remove(index);
        let recipe = Recipe { commands: commands.clone(), ..shrunk.recipe.clone() };
        let found = Found { recipe, ..shrunk.clone() };
        assert!(!is_reached("overwritten", &Observation::of(&found)), "{removed:?} is unnecessary");
        commands.insert(index, removed);
    }
}

#[test]
fn no_check_fails_without_a_bug() {
    let mut search = new_search("check-fails", 1);
    while search.effort.runs < 50 {
        assert_eq!(search.try_next_seed(), None);
    }
    assert!(search.effort.events > 10_000 && !search.is_exhausted());
    search.effort.runs = SEEDS_MAX;
    assert!(search.is_exhausted());
}

#[test]
fn worker_messages_round_trip() {
    let effort = Effort { runs: 1_234, events: 5_678_901 };
    for target in search::TARGETS {
        let task = Task { target, nodes: 7, seed: 9, bug: raft_web::simulation::bugs::ALL.first() };
        assert_eq!(Task::parse(&task.to_string()), Some(task));
    }
    for invalid in ["", "two-leaders", "moon v1", "two-leaders v2", "two-leaders v1.run=swarm"] {
        assert_eq!(Task::parse(invalid), None, "{invalid}");
    }
    let found = Progress::Found { link: "v1.seed=1".into(), before: "a".into(), after: "b".into() };
    for progress in [
        Progress::Searching(effort, 1_000),
        Progress::Shrinking(effort),
        found,
        Progress::NotFound(effort),
        Progress::Failed("for a reason".into()),
    ] {
        assert_eq!(Progress::decode(&progress.encode()), progress);
        assert!(progress.text().ends_with(['.', '…']), "{}", progress.text());
    }
    let text = Progress::Searching(effort, 2_000).text();
    assert_eq!(text, "Tried 1,234 seeds, at 617 seeds and 2,839,450 events per second.");
    for malformed in ["", "searching", "found a|b", "searching 1 2", "failed"] {
        assert!(matches!(Progress::decode(malformed), Progress::Failed(_)), "{malformed}");
    }
}

#[test]
fn worker_throttles_progress_and_ends_with_a_link() {
    let task =
        Task { target: search::target("two-leaders").unwrap(), nodes: 3, seed: 1, bug: None };
    for (tick_ms, has_progress) in [(0.0, false), (200.0, true)] {
        let (clock, mut reports) = (std::cell::Cell::new(0.0), Vec::new());
        search::run(task, &|| clock.replace(clock.get() + tick_ms), &mut |report| {
            reports.push(report);
        });
        let Some(Progress::Found { link, .. }) = reports.pop() else { panic!("no result") };
        assert_eq!(Link::parse(&link).unwrap().restore().1, None);
        assert_eq!(!reports.is_empty(), has_progress);
    }
}
