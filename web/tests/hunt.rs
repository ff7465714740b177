//! Seeds that show what one looks for, found and made small.
#![cfg(not(target_arch = "wasm32"))]

use raft_core::id::{Index, NodeId};
use raft_core::raft::event::{Event, StepDownReason};
use raft_core::raft::message::VoteRejection;
use raft_core::replica::Replica;
use raft_sim::trace::Line;
use raft_sim::{Node, Sim};
use raft_web::sandbox::link::Link;
use raft_web::simulation::play::Play;
use raft_web::simulation::run::Run;
use raft_web::simulation::search::{
    self, Found, News, SEEDS_MAX, Search, Spent, Task, Wanted, smaller,
};
use raft_web::simulation::session::{Cluster, Session};
use std::collections::BTreeSet;

/// Seeds within which each must be found in five nodes.
const WITHIN_SEEDS: u64 = 200;

fn hunt(name: &str, seed: u64) -> Search {
    let wanted = search::named(name).unwrap_or_else(|| panic!("{name} can be looked for"));
    Search::new(Task { wanted, nodes: 5, seed, bug: None })
}

fn find(wanted: &Wanted) -> Found {
    let mut hunt = hunt(wanted.name, 1);
    while hunt.spent.runs < WITHIN_SEEDS {
        if let Some(found) = hunt.play_next() {
            return found;
        }
    }
    panic!("{} in none of {:?}", wanted.name, hunt.spent);
}

/// Everything that the core said up to the moment, the cluster one step before it, and the cluster
/// then.
struct Scene {
    lines: Vec<Line>,
    before: Sim,
    then: Sim,
}

impl Scene {
    fn of(found: &Found) -> Self {
        let (mut play, mut lines) = (Play::begin(&found.session), Vec::new());
        play.sim.keep_trace(true);
        let mut before = play.sim.clone();
        // Without one of its commands a run may end sooner, as when all nodes stay down.
        while play.steps < found.seen.steps && play.next(&found.session).is_some() {
            before = play.sim.clone();
            play.step(&found.session);
            lines.extend(play.sim.trace_mut().take());
        }
        Self { lines, before, then: play.sim }
    }

    fn events(&self) -> impl DoubleEndedIterator<Item = (NodeId, &Event)> {
        self.lines.iter().filter_map(|line| Some((line.node?, line.raft_event()?)))
    }

    /// What was said in the last step, among it what is wanted.
    fn ends_with(&self, is_wanted: impl Fn(&Event) -> bool) -> bool {
        let last = self.then.now();
        let lines = self.lines.iter().rev().take_while(|line| line.at == last);
        lines.filter_map(|line| line.raft_event()).any(is_wanted)
    }

    /// The terms in which nodes stood since somebody was elected, each with the node.
    fn stood(&self) -> Vec<(u64, NodeId)> {
        let since = self
            .events()
            .rev()
            .take_while(|(_, event)| !matches!(event, Event::BecameLeader { .. }));
        let stood = since.filter_map(|(node, event)| match event {
            Event::ElectionStarted { term } => Some((term.0, node)),
            _ => None,
        });
        stood.collect()
    }
}

fn running(sim: &Sim) -> impl Iterator<Item = &Replica> {
    sim.nodes().filter_map(Node::replica)
}

fn leads(node: &Replica) -> bool {
    matches!(node.raft().role(), raft_core::raft::Role::Leader(_))
}

/// Whether the moment shows what it was found for, by what can be seen of the nodes and was said by
/// them.
fn shows(name: &str, scene: &Scene) -> bool {
    let leaders = || running(&scene.then).filter(|node| leads(node));
    match name {
        "split-vote" => {
            let stood = scene.stood();
            stood.iter().any(|(term, node)| stood.iter().any(|(t, n)| t == term && n != node))
        }
        "three-rounds" => {
            scene.stood().iter().map(|(term, _)| term).collect::<BTreeSet<_>>().len() == 3
        }
        "two-leaders" => leaders().count() == 2,
        "deposed" => {
            let stands_down = |event: &Event| {
                matches!(event, Event::BecameFollower { reason: StepDownReason::NoQuorum, .. })
            };
            scene.ends_with(stands_down)
                && leaders().count() < running(&scene.before).filter(|node| leads(node)).count()
        }
        "refused" => scene.ends_with(|event| {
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
            let removed = scene.events().rev().find_map(|(node, event)| match event {
                Event::Truncated { from, .. } => Some((node, *from)),
                _ => None,
            });
            let Some((node, from)) = removed else { return false };
            let had = running(&scene.before).find(|replica| replica.raft().id() == node).unwrap();
            let term = had.raft().log().term_at(from).expect("the entry was there");
            scene
                .events()
                .any(|(leader, event)| leader == node && *event == Event::BecameLeader { term })
        }
        "shorter-log" => leaders().any(|leader| {
            // The leader's first entry is new; that of the election is the one before it.
            let before = running(&scene.before).find(|node| node.raft().id() == leader.raft().id());
            let own = before.expect("it stood").raft().log().last();
            running(&scene.then).map(Replica::raft).any(|voter| {
                let other = voter.log().last();
                (voter.term(), voter.vote()) == (leader.raft().term(), Some(leader.raft().id()))
                    && other.index > own.index
                    && other.term < own.term
            })
        }),
        "figure-8" => leaders().any(|leader| {
            let raft = leader.raft();
            // Not what an earlier leader had committed, and this one had not heard of.
            let first =
                (1..).map(Index).find(|it| scene.before.committed_term(*it).is_none()).unwrap();
            first <= raft.commit_index()
                && raft.log().term_at(first).is_some_and(|term| term < raft.term())
        }),
        "snapshot" => scene.ends_with(|event| matches!(event, Event::SnapshotInstalled { .. })),
        "handed-over" => {
            let told = scene.events().rev().find_map(|(node, event)| match event {
                Event::TimeoutNowReceived { .. } => Some(node),
                _ => None,
            });
            scene.ends_with(|event| matches!(event, Event::BecameLeader { .. }))
                && leaders().any(|leader| Some(leader.raft().id()) == told)
        }
        // Its vote is not counted in one step, and is in the next.
        "back" => {
            let is_voter = |sim: &Sim, id| {
                running(sim)
                    .filter(|node| leads(node))
                    .all(|node| node.raft().configuration().is_voter(id))
            };
            let lost = scene.lines.iter().filter_map(|line| match line.raft_event().cloned() {
                Some(Event::MemberLost { node }) => Some(node),
                _ => None,
            });
            lost.into_iter()
                .any(|node| is_voter(&scene.then, node) && !is_voter(&scene.before, node))
        }
        other => panic!("nobody knows how {other} shows"),
    }
}

#[test]
fn everything_is_found_soon_and_the_moment_shows_it_before_and_after_it_is_made_small() {
    for wanted in search::ALL.iter().filter(|wanted| wanted.name != "check-fails") {
        let found = find(wanted);
        assert!(
            shows(wanted.name, &Scene::of(&found)),
            "{}: {}",
            wanted.name,
            found.link().print()
        );
        let small = smaller(found.clone(), wanted, |_| {});
        eprintln!(
            "{}: {} -> {}: {}",
            wanted.name,
            found.size(),
            small.size(),
            small.link().print()
        );
        assert!(
            shows(wanted.name, &Scene::of(&small)),
            "{}: {}",
            wanted.name,
            small.link().print()
        );
        assert!(small.session.commands.len() <= found.session.commands.len());
        assert_eq!(small.session.cluster, Cluster::Playground(3), "{}", wanted.name);
    }
}

/// A run of five nodes and 12 seconds was once “made small” to one of three nodes and 17.
#[test]
fn run_made_small_is_never_longer_than_the_one_that_was_found() {
    for seed in (1..=8).map(|number| number * 10_000 + 1) {
        let mut hunt = hunt("split-vote", seed);
        let found = (0..WITHIN_SEEDS).find_map(|_| hunt.play_next()).expect("a split vote");
        let small = smaller(found.clone(), search::named("split-vote").unwrap(), |_| {});
        assert!(small.at <= found.at, "from {} to {}", found.size(), small.size());
    }
}

#[test]
fn what_is_found_is_a_link_that_plays_the_same_on_the_page() {
    for wanted in search::ALL.iter().filter(|wanted| wanted.name != "check-fails") {
        let found = find(wanted);
        let link = Link::read(&found.link().print()).expect("a good link");
        assert_eq!(link, found.link());
        let (mut run, seen) = (Run::new(link.session), link.seen.expect("a moment"));
        assert_eq!(Link::go(&seen, &mut run), None);
        assert_eq!(run.sim().now(), found.at);
    }
}

#[test]
fn of_a_run_made_small_no_command_can_be_spared() {
    let wanted = search::named("overwritten").unwrap();
    let small = smaller(find(wanted), wanted, |_| {});
    let mut commands = small.session.commands.clone();
    assert!(!commands.is_empty());
    for place in 0..commands.len() {
        let spared = commands.remove(place);
        let session = Session { commands: commands.clone(), ..small.session.clone() };
        let found = Found { session, ..small.clone() };
        assert!(!shows("overwritten", &Scene::of(&found)), "{spared:?} can be spared");
        commands.insert(place, spared);
    }
}

#[test]
fn no_check_fails_in_code_that_makes_no_mistake() {
    let mut hunt = hunt("check-fails", 1);
    while hunt.spent.runs < 50 {
        assert_eq!(hunt.play_next(), None);
    }
    assert!(hunt.spent.events > 10_000 && !hunt.is_over());
    hunt.spent.runs = SEEDS_MAX;
    assert!(hunt.is_over());
}

#[test]
fn tasks_and_news_survive_the_way_to_a_worker() {
    let spent = Spent { runs: 1_234, events: 5_678_901 };
    for wanted in search::ALL {
        let task = Task { wanted, nodes: 7, seed: 9, bug: raft_web::simulation::bugs::ALL.first() };
        assert_eq!(Task::read(&task.print()), Some(task));
    }
    for damaged in ["", "two-leaders", "moon v1", "two-leaders v2", "two-leaders v1.run=swarm"] {
        assert_eq!(Task::read(damaged), None, "{damaged}");
    }
    let found = News::Found { link: "v1.seed=1".into(), was: "a".into(), is: "b".into() };
    for news in [
        News::Searches(spent, 1_000),
        News::MakesSmall(spent),
        found,
        News::Nothing(spent),
        News::Stopped("for a reason".into()),
    ] {
        assert_eq!(News::read(&news.print()), news);
        assert!(news.says().ends_with(['.', '…']), "{}", news.says());
    }
    let says = News::Searches(spent, 2_000).says();
    assert_eq!(says, "1,234 seeds so far. 617 seeds and 2,839,450 events a second.");
    for odd in ["", "searches", "found a|b", "searches 1 2", "stopped"] {
        assert!(matches!(News::read(odd), News::Stopped(_)), "{odd}");
    }
}
