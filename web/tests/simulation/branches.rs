//! Forking, evicting and comparing branches, and restoring them from links.

use crate::simulation::support::{Rng, position};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::time::Instant;
use raft_kv_sim::Command;
use raft_kv_testbed::sweep;
use raft_web::simulation::branches::{BRANCHES_MAX, Branch, Branches};
use raft_web::simulation::link::Link;
use raft_web::simulation::recipe::{Cluster, Recipe};
use raft_web::simulation::run::Run;

fn playground(seed: u64, nodes: u64) -> Branches {
    Branches::new(Recipe::new(seed, Cluster::Playground(nodes)))
}

#[test]
fn command_in_the_past_keeps_both_branches() {
    let mut branches = playground(11, 5);
    branches.run_mut().advance(Instant(10_000_000), u64::MAX, None);
    branches.issue(Command::CrashLeader);
    branches.run_mut().advance(Instant(20_000_000), u64::MAX, None);
    let first = position(branches.run());
    assert_eq!(branches.all().len(), 1, "a command at the end must not fork");

    branches.run_mut().seek_time(Instant(5_000_000));
    branches.issue(Command::Crash(NodeId(2)));
    assert_eq!((branches.all().len(), branches.current()), (2, 1));
    branches.run_mut().advance(Instant(20_000_000), u64::MAX, None);
    let second = position(branches.run());
    assert_ne!(first.2, second.2);
    let fork = branches.all()[1].fork.unwrap();
    assert_eq!((fork.from, fork.at), (0, Instant(5_000_000)));

    let difference = branches.difference(0, 1).unwrap();
    assert_eq!(difference.at, Instant(5_000_000));
    assert!(difference.nodes.contains(&NodeId(2)), "{difference:?}");

    branches.switch(0);
    assert_eq!(position(branches.run()), first);
    branches.switch(1);
    assert_eq!(position(branches.run()), second);
    let mut restored = Run::new(branches.run().recipe().clone());
    restored.advance(Instant(20_000_000), u64::MAX, None);
    assert_eq!(position(&restored), second, "a branch's recipe must reproduce it");
}

#[test]
fn eviction_bounds_the_branches_and_keeps_the_current_one() {
    let mut branches = playground(3, 3);
    branches.run_mut().advance(Instant(20_000_000), u64::MAX, None);
    for n in 0..3 * BRANCHES_MAX as u64 {
        branches.run_mut().seek_time(Instant(1_000_000 + n * 10_000));
        branches.issue(Command::Write { key: "k".into(), value: n.to_string().into() });
        let before = branches.run().recipe().clone();
        branches.run_mut().advance(Instant(21_000_000), u64::MAX, None);
        assert_eq!(*branches.run().recipe(), before);
        assert!(branches.all().len() <= BRANCHES_MAX);
        assert!(before.commands.len() as u64 <= n + 1);
    }
    let names: Vec<usize> = branches.all().iter().map(|branch| branch.number).collect();
    assert_eq!(names.len(), BRANCHES_MAX);
    assert!((1..names.len()).all(|n| !names[..n].contains(&names[n])), "{names:?}");
}

#[test]
fn both_directions_of_a_cut_are_one_branch() {
    let mut branches = playground(3, 3);
    branches.run_mut().advance(Instant(8_000_000), u64::MAX, None);
    branches.run_mut().seek_time(Instant(4_000_000));
    let (a, b) = (NodeId(1), NodeId(2));
    branches.issue(Command::Cut { from: a, to: b });
    branches.issue(Command::Cut { from: b, to: a });
    assert_eq!((branches.all().len(), branches.run().recipe().commands.len()), (2, 2));
}

/// Simulates a user who plays, switches branches, rewinds and issues commands at random.
fn random_branches(seed: u64, commands: u64) -> Branches {
    let (mut rng, mut branches) = (Rng(seed), playground(seed, 3));
    for _ in 0..commands {
        let until = Instant(branches.run().sim().now().0 + rng.below(4_000_000));
        branches.run_mut().advance(until, u64::MAX, None);
        if rng.below(2) == 0 {
            branches.switch(rng.index(branches.all().len()));
            let at = Instant(rng.below(branches.run().record().end().0 + 1));
            branches.run_mut().seek_time(at);
        }
        branches.issue(rng.command(3));
    }
    branches.switch(rng.index(branches.all().len()));
    branches
}

/// The number, fork, end and recipe of each branch.
fn summaries(branches: &Branches) -> Vec<String> {
    let describe = |branch: &Branch| {
        let (recipe, record) = (branch.run().recipe().to_link(), branch.run().record());
        let fork = branch.fork.map(|fork| (fork.from, fork.step, fork.at));
        let end = (record.steps(), record.end(), record.fingerprint());
        format!("{} {fork:?} {end:?} {recipe}", branch.number)
    };
    branches.all().iter().map(describe).collect()
}

#[test]
fn link_restores_all_branches() {
    let mut with_eviction = 0;
    for seed in (0..40).step_by(sweep::size(7, 1)) {
        let branches = random_branches(seed, 12 + seed / 2);
        let link = Link::parse(&Link::to_moment(&branches).to_string()).unwrap();
        let (restored, warning) = link.restore();
        assert_eq!((position(restored.run()), warning), (position(branches.run()), None), "{link}");
        assert_eq!(summaries(&restored), summaries(&branches), "seed {seed}");
        assert_eq!(restored.to_link(), link.branches);
        with_eviction +=
            usize::from(branches.all().last().is_some_and(|last| last.number >= BRANCHES_MAX));
    }
    assert!(sweep::size(1..6, 5..35).contains(&with_eviction), "{with_eviction} evicted a branch");
}

#[test]
fn truncated_branches_are_rejected() {
    let branches = random_branches(1, 8);
    let (recipe, text) = (branches.run().recipe(), branches.to_link().unwrap());
    assert!(Branches::from_link(recipe, &text).is_some());
    for length in 0..text.len() {
        assert!(Branches::from_link(recipe, &text[..length]).is_none(), "{}", &text[..length]);
    }
}

#[test]
fn branches_with_a_changed_digit_are_rejected_or_consistent() {
    let branches = random_branches(1, 8);
    let (recipe, text) = (branches.run().recipe(), branches.to_link().unwrap());
    let mut accepted = 0;
    for (index, _) in text.match_indices(|c: char| c.is_ascii_digit()).step_by(sweep::size(7, 1)) {
        for digits in ["0", "7", "9999999999"] {
            let changed = format!("{}{digits}{}", &text[..index], &text[index + 1..]);
            let Some(mut restored) = Branches::from_link(recipe, &changed) else { continue };
            for index in 0..restored.all().len() {
                restored.switch(index);
                restored.difference(0, index);
                // The branch's recipe alone must reproduce the past that it shares with its
                // parent.
                let mut alone = Run::new(restored.run().recipe().clone());
                alone.seek(restored.run().record().steps());
                assert_eq!(
                    alone.record().fingerprint(),
                    restored.run().record().fingerprint(),
                    "{changed}"
                );
            }
            accepted += 1;
        }
    }
    assert!(accepted > sweep::size(2, 20), "only {accepted} were accepted");
}

#[test]
fn link_includes_branches_only_up_to_its_step_limit() {
    let mut branches = playground(1, 1);
    branches.run_mut().seek(210_000);
    branches.run_mut().seek(100);
    branches.issue(Command::CrashLeader);
    let text = branches.to_link().unwrap();
    let restored = Branches::from_link(branches.run().recipe(), &text).expect(&text);
    assert!((190_000..=200_000).contains(&restored.all()[0].run().record().steps()), "{text}");
    branches.switch(0);
    branches.run_mut().seek(205_000);
    branches.issue(Command::CrashLeader);
    assert_eq!(branches.to_link(), None, "the current branch starts beyond the limit");
    // A child that forks within the limit is included without its parent.
    branches.run_mut().seek(50);
    branches.issue(Command::CrashAll);
    let text = branches.to_link().unwrap();
    let restored = Branches::from_link(branches.run().recipe(), &text).expect(&text);
    let numbers: Vec<usize> = restored.all().iter().map(|branch| branch.number).collect();
    assert_eq!((numbers, restored.current()), (vec![0, 1, 3], 2));
}

#[test]
fn branch_that_forks_before_its_parent_did_diverges_at_its_own_fork() {
    let mut branches = playground(3, 3);
    branches.run_mut().seek_time(Instant(9_000_000));
    for at in [7_000_000, 5_000_000] {
        branches.run_mut().seek_time(Instant(at));
        branches.issue(Command::CrashLeader);
    }
    assert_eq!(branches.difference(0, 2).unwrap().at, Instant(5_000_000));
    assert_eq!(branches.difference(2, 2), None);
}
