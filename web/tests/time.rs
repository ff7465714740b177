//! Going through time: any way to a moment leads to the same moment, and no course of things is
//! lost.
#![cfg(not(target_arch = "wasm32"))]

mod common;

use common::Numbers;
use raft_core::id::NodeId;
use raft_core::time::Instant;
use raft_sim::Command;
use raft_web::sandbox::link::Link;
use raft_web::simulation::branches::{BRANCHES_MAX, Branch, Branches};
use raft_web::simulation::run::Run;
use raft_web::simulation::session::{Cluster, Session};
use raft_web::view::scene::{EventKind, PauseWhen};

impl Numbers {
    fn command(&mut self, nodes: u64) -> Command {
        let mut node = || NodeId(1 + self.below(nodes));
        let (a, b) = (node(), node());
        match self.below(8) {
            0 => Command::Crash(a),
            1 => Command::CrashLeader,
            2 => Command::RestartAll,
            3 => Command::Cut { from: a, to: b },
            4 => Command::HealAll,
            5 => Command::Split([a, b].into()),
            _ => Command::Write { key: "k".into(), value: format!("{a}").into() },
        }
    }

    /// A session in which much is done, as a visitor would do it.
    fn session(&mut self) -> Session {
        let nodes = 1 + self.below(7);
        let seed = self.below(1_000);
        let mut run = Run::new(Session::new(seed, Cluster::Playground(nodes)));
        for _ in 0..self.below(30) {
            let pause_us = self.below(3_000_000);
            run.advance(Instant(run.sim().now().0 + pause_us), u64::MAX, None);
            run.act(self.command(nodes));
        }
        run.session().clone()
    }
}

/// All that can be seen of a moment.
fn moment(run: &Run) -> (u64, Instant, u64) {
    (run.steps(), run.sim().now(), run.sim().trace_hash())
}

fn playground(seed: u64, nodes: u64) -> Branches {
    Branches::new(Session::new(seed, Cluster::Playground(nodes)))
}

#[test]
fn beginning_is_gone_to_though_nothing_has_happened_since() {
    let mut run = Run::new(Session::new(2, Cluster::Playground(5)));
    run.advance(Instant(1_000), 100, None);
    assert_eq!((run.steps(), run.sim().now()), (0, Instant(1_000)));
    run.seek(0);
    assert_eq!(run.sim().now(), Instant(0));
}

#[test]
fn rewind_equals_replay() {
    for seed in 0..40 {
        let mut numbers = Numbers(seed);
        let session = match seed % 4 {
            0 => Session::new(seed, Cluster::Swarm),
            _ => numbers.session(),
        };
        let mut straight = Run::new(session.clone());
        let mut hashes = vec![straight.sim().trace_hash()];
        while hashes.len() < 3_000 && straight.step() {
            hashes.push(straight.sim().trace_hash());
        }
        let mut run = Run::new(session.clone());
        for _ in 0..30 {
            let steps = numbers.below(hashes.len() as u64);
            run.seek(steps);
            let now = run.sim().trace_hash();
            assert_eq!((run.steps(), now), (steps, hashes[steps as usize]), "seed {seed}");
        }
        // However one went there, it was recorded once and in order.
        run.seek(hashes.len() as u64 - 1);
        let told = |run: &Run| run.record().events().to_vec();
        assert_eq!(told(&run), told(&straight), "seed {seed}");
        let (from, until) = (Instant(0), run.record().end());
        let arrows = |run: &Run| run.record().arrows(from, until).copied().collect::<Vec<_>>();
        assert_eq!(arrows(&run), arrows(&straight), "seed {seed}");
        for (lane, same) in run.record().lanes().iter().zip(straight.record().lanes()) {
            assert_eq!(lane.spells(from, until), same.spells(from, until), "seed {seed}");
        }
    }
}

#[test]
fn going_by_the_clock_there_and_back_is_the_same_moment() {
    for seed in 0..20 {
        let mut numbers = Numbers(seed);
        let mut run = Run::new(numbers.session());
        run.advance(Instant(60_000_000), 20_000, None);
        let end = run.sim().now().0;
        let at = Instant(numbers.below(end));
        run.seek_time(at);
        let first = moment(&run);
        assert_eq!(first.1, at);
        run.seek_time(Instant(numbers.below(end)));
        run.seek(numbers.below(first.0 + 100));
        run.seek_time(at);
        assert_eq!(moment(&run), first, "seed {seed}");
    }
}

#[test]
fn acting_in_the_past_keeps_both_futures() {
    let mut branches = playground(11, 5);
    branches.run_mut().advance(Instant(10_000_000), u64::MAX, None);
    branches.act(Command::CrashLeader);
    branches.run_mut().advance(Instant(20_000_000), u64::MAX, None);
    let first = moment(branches.run());
    assert_eq!(branches.all().len(), 1, "acting at the end begins no other branch");

    branches.run_mut().seek_time(Instant(5_000_000));
    branches.act(Command::Crash(NodeId(2)));
    assert_eq!((branches.all().len(), branches.current()), (2, 1));
    branches.run_mut().advance(Instant(20_000_000), u64::MAX, None);
    let second = moment(branches.run());
    assert_ne!(first.2, second.2);
    let fork = branches.all()[1].fork.expect("it parted from the first");
    assert_eq!((fork.from, fork.at), (0, Instant(5_000_000)));

    let difference = branches.difference(0, 1).expect("they are two");
    assert_eq!(difference.at, Instant(5_000_000));
    assert_eq!(difference.hashes.1, branches.run().record().hash());
    assert!(difference.nodes.contains(&NodeId(2)), "{difference:?}");

    branches.switch(0);
    assert_eq!(moment(branches.run()), first);
    branches.switch(1);
    assert_eq!(moment(branches.run()), second);
    let mut again = Run::new(branches.run().session().clone());
    again.advance(Instant(20_000_000), u64::MAX, None);
    assert_eq!(moment(&again), second, "a branch is a session like any other");
}

#[test]
fn branches_are_few_and_the_one_in_view_is_never_forgotten() {
    let mut branches = playground(3, 3);
    branches.run_mut().advance(Instant(20_000_000), u64::MAX, None);
    for n in 0..3 * BRANCHES_MAX as u64 {
        branches.run_mut().seek_time(Instant(1_000_000 + n * 10_000));
        branches.act(Command::Write { key: "k".into(), value: n.to_string().into() });
        let before = branches.run().session().clone();
        branches.run_mut().advance(Instant(21_000_000), u64::MAX, None);
        assert_eq!(*branches.run().session(), before);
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
    branches.act(Command::Cut { from: a, to: b });
    branches.act(Command::Cut { from: b, to: a });
    assert_eq!((branches.all().len(), branches.run().session().commands.len()), (2, 2));
}

#[test]
fn link_that_is_cut_both_ways_is_one_step_back_and_on() {
    let mut run = Run::new(Session::new(3, Cluster::Playground(3)));
    run.seek(100);
    let (a, b, c) = (NodeId(1), NodeId(2), NodeId(3));
    for (from, to) in [(c, a), (a, b), (b, a)] {
        run.act(Command::Cut { from, to });
    }
    for (on, given) in [(false, 1), (false, 0), (true, 1), (true, 3)] {
        run.take_step(on);
        assert_eq!(run.given().len(), given);
    }
}

/// Branches as a visitor makes them, who goes from one to the other, and back, and acts there.
fn wandered(seed: u64, acts: u64) -> Branches {
    let (mut numbers, mut branches) = (Numbers(seed), playground(seed, 3));
    for _ in 0..acts {
        let until = Instant(branches.run().sim().now().0 + numbers.below(4_000_000));
        branches.run_mut().advance(until, u64::MAX, None);
        if numbers.below(2) == 0 {
            branches.switch(numbers.below(branches.all().len() as u64) as usize);
            let at = Instant(numbers.below(branches.run().record().end().0 + 1));
            branches.run_mut().seek_time(at);
        }
        branches.act(numbers.command(3));
    }
    branches.switch(numbers.below(branches.all().len() as u64) as usize);
    branches
}

/// All that is known of each branch.
fn played(branches: &Branches) -> Vec<String> {
    let describe = |branch: &Branch| {
        let (session, record) = (branch.run().session().to_link(), branch.run().record());
        let fork = branch.fork.map(|fork| (fork.from, fork.step, fork.at));
        let end = (record.steps(), record.end(), record.hash());
        format!("{} {fork:?} {end:?} {session}", branch.number)
    };
    branches.all().iter().map(describe).collect()
}

#[test]
fn link_has_all_branches_as_they_were_played_and_where_they_parted() {
    let mut forgetful = 0;
    for seed in 0..40 {
        let branches = wandered(seed, 12 + seed / 2);
        let link = Link { branches: branches.to_link(), ..Link::to(branches.run(), None, None) };
        let link = Link::read(&link.print()).expect("a good link");
        let text = link.branches.expect("there are several");
        let mut again = Branches::from_link(&link.session, &text).expect(&text);
        assert_eq!(Link::go(&link.seen.expect("a moment"), again.run_mut()), None, "{text}");
        assert_eq!(played(&again), played(&branches), "seed {seed}");
        assert_eq!(again.to_link(), Some(text));
        forgetful +=
            usize::from(branches.all().last().is_some_and(|last| last.number >= BRANCHES_MAX));
    }
    assert!((5..35).contains(&forgetful), "{forgetful} of 40 have forgotten a branch");
}

#[test]
fn branches_that_are_cut_short_anywhere_are_not_taken_for_whole() {
    let branches = wandered(1, 8);
    let (session, text) =
        (branches.run().session(), branches.to_link().expect("there are several"));
    assert!(Branches::from_link(session, &text).is_some());
    for length in 0..text.len() {
        assert!(Branches::from_link(session, &text[..length]).is_none(), "{}", &text[..length]);
    }
}

#[test]
fn branches_with_any_digit_changed_are_refused_or_can_be_compared() {
    let branches = wandered(1, 8);
    let (session, text) =
        (branches.run().session(), branches.to_link().expect("there are several"));
    let mut taken = 0;
    for (place, _) in text.match_indices(|letter: char| letter.is_ascii_digit()) {
        for digits in ["0", "7", "9999999999"] {
            let changed = format!("{}{digits}{}", &text[..place], &text[place + 1..]);
            let Some(mut again) = Branches::from_link(session, &changed) else { continue };
            for place in 0..again.all().len() {
                again.switch(place);
                again.difference(0, place);
                // It shares its past with another, and is its own session all the same.
                let mut alone = Run::new(again.run().session().clone());
                alone.seek(again.run().record().steps());
                assert_eq!(alone.record().hash(), again.run().record().hash(), "{changed}");
            }
            taken += 1;
        }
    }
    assert!(taken > 20, "only {taken} were played");
}

#[test]
fn branch_that_is_longer_than_a_link_goes_is_in_it_as_far_as_it_does() {
    let mut branches = playground(1, 1);
    branches.run_mut().seek(210_000);
    branches.run_mut().seek(100);
    branches.act(Command::CrashLeader);
    let text = branches.to_link().expect("there are two");
    let again = Branches::from_link(branches.run().session(), &text).expect(&text);
    assert!((190_000..=200_000).contains(&again.all()[0].run().record().steps()), "{text}");
    branches.switch(0);
    branches.run_mut().seek(205_000);
    branches.act(Command::CrashLeader);
    assert_eq!(branches.to_link(), None, "this one parts where no link goes");
    // One that parts from it earlier is whole without it.
    branches.run_mut().seek(50);
    branches.act(Command::CrashAll);
    let text = branches.to_link().expect("there are three others");
    let again = Branches::from_link(branches.run().session(), &text).expect(&text);
    let numbers: Vec<usize> = again.all().iter().map(|branch| branch.number).collect();
    assert_eq!((numbers, again.current()), (vec![0, 1, 3], 2));
}

#[test]
fn checkpoints_thin_out_as_a_run_grows() {
    let mut run = Run::new(Session::new(1, Cluster::Playground(5)));
    for steps in [10_000, 20_000, 40_000, 100_000] {
        run.seek(steps);
        assert!((steps / 1_024..=112).contains(&(run.checkpoints() as u64)), "{steps}");
    }
    let end = moment(&run);
    run.seek(50_000);
    run.seek(100_000);
    assert_eq!(moment(&run), end);
}

#[test]
fn where_nothing_of_interest_comes_one_stays_with_the_future_one_had() {
    let mut run = Run::new(Session::from_link("v1.seed=42.nodes=5").unwrap());
    run.advance(Instant(10_000_000), u64::MAX, None);
    let (before, end) = (moment(&run), run.record().end());
    run.seek_next_key_event();
    assert_eq!((moment(&run), run.has_future()), (before, false));
    run.seek_time(Instant(9_000_000));
    let before = moment(&run);
    run.seek_next_key_event();
    assert_eq!((moment(&run), run.has_future(), run.record().end()), (before, true, end));
}

#[test]
fn next_and_last_turns_stop_at_the_same_steps() {
    let link =
        "v1.seed=42.nodes=5.do=6000000-crash-2~6000000-set-x-1~9000000-crash-5~15000000-restartall";
    let mut run = Run::new(Session::from_link(link).unwrap());
    let mut there = Vec::new();
    for _ in 0..10 {
        run.seek_next_key_event();
        there.push(run.steps());
    }
    assert!(there.is_sorted() && there[0] > 0);
    assert!(run.record().turns_at(there[5]).any(EventKind::is_of_interest));
    let mut back = Vec::new();
    while run.steps() > 0 {
        back.push(run.steps());
        run.seek_previous_key_event();
    }
    there.dedup();
    back.reverse();
    assert_eq!(there, back);
}

#[test]
fn run_pauses_at_what_one_waits_for_and_again_when_it_is_played_again() {
    for (pause, _, words) in PauseWhen::ALL {
        let mut run = Run::new(Session::new(3, Cluster::Playground(5)));
        run.act(Command::Crash(NodeId(5)));
        run.seek(0);
        // Three of five, of which two stand at once now and then: an election without a winner
        // comes.
        let mut stops = Vec::new();
        for round in 0..400 {
            let leader = run.sim().nodes().find(|node| {
                let raft = node.replica().map(raft_core::replica::Replica::raft);
                raft.is_some_and(|raft| raft.leader() == Some(raft.id()))
            });
            if let Some(leader) = leader.map(raft_sim::Node::id)
                && round % 3 == 0
            {
                let side = [leader, NodeId(1 + leader.0 % 5)].into();
                run = run.fork();
                run.act(Command::Split(side));
                run.act(Command::Write { key: "k".into(), value: "v".into() });
            } else if round % 3 == 1 {
                run = run.fork();
                run.act(Command::HealAll);
            }
            let until = Instant(run.sim().now().0 + 8_000_000);
            if run.advance(until, u64::MAX, Some(pause)) {
                stops.push(moment(&run));
                break;
            }
        }
        let [stop] = stops[..] else { panic!("it never came that {words}") };
        assert!(run.record().turns_at(stop.0).any(pause.is_met()), "{words}");
        run.seek(stop.0 - 1);
        assert!(run.advance(Instant(stop.1.0 + 1), u64::MAX, Some(pause)), "{words}");
        assert_eq!(moment(&run), stop, "{words}");
    }
}

#[test]
fn time_stops_once_at_a_split_vote_whoever_loses_patience_first() {
    let mut splits = 0;
    for seed in 1..=40 {
        let link = format!("v1.seed={seed}.nodes=4.do=1000000-fire-1~1000000-fire-3");
        let mut run = Run::new(Session::from_link(&link).unwrap());
        let mut stops = 0;
        while run.advance(Instant(20_000_000), u64::MAX, Some(PauseWhen::NoWinner)) {
            stops += 1;
        }
        let won = run.record().events().iter().find(|told| told.turn == EventKind::Elected);
        assert_eq!(stops, won.expect("somebody leads at last").term.0 - 1, "seed {seed}");
        splits += stops;
    }
    assert!(splits >= 5, "{splits}");
}
