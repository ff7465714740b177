//! Seeking and pausing: every path to a position leads to the same state.

use crate::simulation::support::{Rng, position};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Command;
use raft_kv_testbed::sweep;
use raft_web::simulation::event::{EventKind, PauseWhen};
use raft_web::simulation::recipe::{Cluster, Recipe};
use raft_web::simulation::run::Run;

#[test]
fn seek_to_the_start_resets_the_clock_even_without_steps() {
    let mut run = Run::new(Recipe::new(2, Cluster::Playground(5)));
    run.advance(Instant(1_000), 100, None);
    assert_eq!((run.steps(), run.sim().now()), (0, Instant(1_000)));
    run.seek(0);
    assert_eq!(run.sim().now(), Instant(0));
}

#[test]
fn rewind_equals_replay() {
    for seed in 0..sweep::size(8, 40) {
        let mut rng = Rng(seed);
        let recipe = match seed % 4 {
            0 => Recipe::new(seed, Cluster::Swarm),
            _ => rng.recipe(),
        };
        let mut reference = Run::new(recipe.clone());
        let mut fingerprints = vec![reference.sim().trace_hash()];
        while fingerprints.len() < 3_000 && reference.step() {
            fingerprints.push(reference.sim().trace_hash());
        }
        let mut run = Run::new(recipe);
        for _ in 0..30 {
            let steps = rng.below(fingerprints.len() as u64);
            run.seek(steps);
            let now = run.sim().trace_hash();
            assert_eq!((run.steps(), now), (steps, fingerprints[steps as usize]), "seed {seed}");
        }
        // Each step was recorded once and in order, regardless of the seeks.
        run.seek(fingerprints.len() as u64 - 1);
        let events = |run: &Run| run.record().events().to_vec();
        assert_eq!(events(&run), events(&reference), "seed {seed}");
        let (from, until) = (Instant(0), run.record().end());
        let arrows = |run: &Run| run.record().arrows(from, until).copied().collect::<Vec<_>>();
        assert_eq!(arrows(&run), arrows(&reference), "seed {seed}");
        for (lane, same) in run.record().lanes().iter().zip(reference.record().lanes()) {
            assert_eq!(lane.spans(from, until), same.spans(from, until), "seed {seed}");
        }
    }
}

#[test]
fn seek_to_a_time_is_repeatable() {
    for seed in 0..20 {
        let mut rng = Rng(seed);
        let mut run = Run::new(rng.recipe());
        run.advance(Instant(60_000_000), 20_000, None);
        let end = run.sim().now().0;
        let at = Instant(rng.below(end));
        run.seek_time(at);
        let first = position(&run);
        assert_eq!(first.1, at);
        run.seek_time(Instant(rng.below(end)));
        run.seek(rng.below(first.0 + 100));
        run.seek_time(at);
        assert_eq!(position(&run), first, "seed {seed}");
    }
}

#[test]
fn both_directions_of_a_cut_are_one_step() {
    let mut run = Run::new(Recipe::new(3, Cluster::Playground(3)));
    run.seek(100);
    let (a, b, c) = (NodeId(1), NodeId(2), NodeId(3));
    for (from, to) in [(c, a), (a, b), (b, a)] {
        run.issue(Command::Cut { from, to });
    }
    for (is_forward, issued) in [(false, 1), (false, 0), (true, 1), (true, 3)] {
        if is_forward {
            run.step_forward();
        } else {
            run.step_back();
        }
        assert_eq!(run.issued().len(), issued);
    }
}

#[test]
fn seeks_are_exact_after_checkpoints_were_thinned_out() {
    let mut run = Run::new(Recipe::new(1, Cluster::Playground(5)));
    let positions = [10_000, 50_000, 100_000].map(|steps| {
        run.seek(steps);
        position(&run)
    });
    for expected in positions {
        run.seek(expected.0);
        assert_eq!(position(&run), expected);
    }
}

#[test]
fn next_key_event_changes_nothing_in_an_idle_cluster() {
    let mut run = Run::new(Recipe::from_link("v1.seed=42.nodes=5").unwrap());
    run.advance(Instant(10_000_000), u64::MAX, None);
    let (before, end) = (position(&run), run.record().end());
    run.seek_next_key_event();
    assert_eq!((position(&run), run.has_future()), (before, false));
    run.seek_time(Instant(9_000_000));
    let before = position(&run);
    run.seek_next_key_event();
    assert_eq!((position(&run), run.has_future(), run.record().end()), (before, true, end));
}

#[test]
fn next_and_previous_key_event_visit_the_same_steps() {
    let link =
        "v1.seed=42.nodes=5.do=6000000-crash-2~6000000-set-x-1~9000000-crash-5~15000000-restartall";
    let mut run = Run::new(Recipe::from_link(link).unwrap());
    let mut forward = Vec::new();
    for _ in 0..10 {
        run.seek_next_key_event();
        forward.push(run.steps());
    }
    assert!(forward.is_sorted() && forward[0] > 0);
    assert!(run.record().kinds_at(forward[5]).any(EventKind::is_key_event));
    let mut back = Vec::new();
    while run.steps() > 0 {
        back.push(run.steps());
        run.seek_previous_key_event();
    }
    forward.dedup();
    back.reverse();
    assert_eq!(forward, back);
}

#[test]
fn run_pauses_at_each_condition_also_when_replayed() {
    for (pause, _, label) in PauseWhen::ALL {
        let mut run = Run::new(Recipe::new(3, Cluster::Playground(5)));
        run.issue(Command::Crash(NodeId(5)));
        run.seek(0);
        // Partition the leader repeatedly. Sooner or later, this meets every condition.
        let mut stops = Vec::new();
        for round in 0..400 {
            let leader = run.sim().nodes().find(|node| {
                let raft = node.replica().map(raft_kv_replica::Replica::raft);
                raft.is_some_and(|raft| raft.leader() == Some(raft.id()))
            });
            if let Some(leader) = leader.map(raft_kv_sim::Node::id)
                && round % 3 == 0
            {
                let side = [leader, NodeId(1 + leader.0 % 5)].into();
                run = run.fork();
                run.issue(Command::Split(side));
                run.issue(Command::Write { key: "k".into(), value: "v".into() });
            } else if round % 3 == 1 {
                run = run.fork();
                run.issue(Command::HealAll);
            }
            let until = Instant(run.sim().now().0 + 8_000_000);
            if run.advance(until, u64::MAX, Some(pause)) {
                stops.push(position(&run));
                break;
            }
        }
        let [stop] = stops[..] else { panic!("never paused {label}") };
        assert!(run.record().kinds_at(stop.0).any(|kind| pause.matches(kind)), "{label}");
        run.seek(stop.0 - 1);
        assert!(run.advance(Instant(stop.1.0 + 1), u64::MAX, Some(pause)), "{label}");
        assert_eq!(position(&run), stop, "{label}");
    }
}

#[test]
fn run_pauses_once_per_split_vote() {
    let mut splits = 0;
    for seed in 1..=40 {
        let link = format!("v1.seed={seed}.nodes=4.do=1000000-fire-1~1000000-fire-3");
        let mut run = Run::new(Recipe::from_link(&link).unwrap());
        let mut stops = 0;
        while run.advance(Instant(20_000_000), u64::MAX, Some(PauseWhen::NoWinner)) {
            stops += 1;
        }
        let won = run.record().events().iter().find(|event| event.kind == EventKind::Elected);
        assert_eq!(stops, won.expect("a leader is elected").term.0 - 1, "seed {seed}");
        splits += stops;
    }
    assert!(splits >= 5, "{splits}");
}
