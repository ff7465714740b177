//! The simulator: seeds pass, runs repeat, failing runs are made small, and the checker sees every lie it
//! is told.

#[path = "simulation/checker.rs"]
mod checker;
#[path = "simulation/histories.rs"]
mod histories;

use raft_core::id::{NodeId, Term};
use raft_core::raft::membership::Goal;
use raft_core::time::Instant;
use raft_sim::checker::Property;
use raft_sim::options::NetworkOptions;
use raft_sim::replay::{Failure, Outcome, Replay, judge};
use raft_sim::shrink::{Shrunk, shrink};
use raft_sim::{Command, Counters, Node, Options, Point, Sim, Sometimes};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Fast enough for every run of the tests; `cargo run --release -p raft-sim -- --seeds N` runs more.
const SEEDS: u64 = 600;

/// Runs in which data may be lost on a majority: fewer, since what is asked of them is simple.
const BEYOND: u64 = 150;

/// Panics with a link to the moment, for the page, if the run failed.
fn passes(replay: &Replay, outcome: &Outcome) {
    if let Some(failure) = &outcome.failure {
        panic!("{failure}\nhttp://localhost:8001/#{}", replay.link());
    }
}

#[test]
fn swarm_seeds_pass() {
    let next = AtomicU64::new(0);
    let run = || {
        let (mut total, mut points) = (Counters::default(), Sometimes::default());
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= SEEDS {
                return (total, points);
            }
            let replay = Replay::of_seed(seed);
            let outcome = judge(&replay);
            passes(&replay, &outcome);
            total.add(&outcome.counters);
            points.add(&outcome.sometimes);
        }
    };
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    let (mut total, mut points) = (Counters::default(), Sometimes::default());
    std::thread::scope(|scope| {
        let workers: Vec<_> = (0..workers).map(|_| scope.spawn(run)).collect();
        for worker in workers {
            let (counters, sometimes) = worker.join().expect("every seed passes");
            total.add(&counters);
            points.add(&sometimes);
        }
    });
    // A run in which nothing happens proves nothing.
    assert!(total.elections > SEEDS && total.commits > 10 * SEEDS, "{total:?}");
    assert!(total.crashes > SEEDS && total.torn_tails > SEEDS / 20, "{total:?}");
    assert!(total.snapshots_taken > SEEDS && total.snapshots_installed > SEEDS / 10, "{total:?}");
    assert!(total.lives_lost > SEEDS, "{total:?}");
    assert!(total.lost > SEEDS && total.operations > 10 * SEEDS, "{total:?}");
    // Most points come up in a few hundred seeds; the rare ones take thousands.
    let never: Vec<_> = points.never().collect();
    assert!(never.len() < Point::ALL.len() / 10, "{never:?}");
}

#[test]
fn where_too_few_remember_a_cluster_halts_and_says_so_and_is_never_wrong() {
    let (mut total, mut well) = (Counters::default(), 0);
    for seed in 0..BEYOND {
        let replay = Replay::of(Options::beyond(seed));
        let outcome = judge(&replay);
        passes(&replay, &outcome);
        well += u64::from(outcome.counters.halts == 0);
        total.add(&outcome.counters);
    }
    assert!(total.halts > BEYOND / 10 && well > BEYOND / 10, "{} halts of {BEYOND}", total.halts);
    assert!(total.lives_lost > 2 * BEYOND, "{total:?}");
}

#[test]
fn the_same_seed_is_the_same_run() {
    for seed in 0..20 {
        let run = || {
            let mut sim = Sim::new(Options::swarm(seed));
            while sim.step() {}
            (sim.trace_hash(), sim.counters().clone())
        };
        assert_eq!(run(), run(), "seed {seed}");
    }
}

#[test]
fn another_seed_is_another_run() {
    let hash = |seed| {
        let mut sim = Sim::new(Options::playground(seed, 3));
        sim.run_until(Instant(20_000_000));
        sim.trace_hash()
    };
    assert_ne!(hash(1), hash(2));
}

#[test]
fn a_clone_goes_on_as_the_original() {
    let mut original = Sim::new(Options::swarm(7));
    for _ in 0..2_000 {
        original.step();
    }
    let mut clone = original.clone();
    while original.step() {}
    while clone.step() {}
    assert_eq!(original.trace_hash(), clone.trace_hash());
    assert_eq!(original.counters(), clone.counters());
}

#[test]
fn reading_the_trace_does_not_change_the_run() {
    let hash = |keep| {
        let mut sim = Sim::new(Options::swarm(3));
        sim.keep_trace(keep);
        while sim.step() {}
        sim.trace_hash()
    };
    assert_eq!(hash(true), hash(false));
}

#[test]
fn a_calm_cluster_elects_once_and_keeps_its_leader() {
    for seed in 0..20 {
        let mut sim = Sim::new(Options::playground(seed, 5));
        sim.run_until(Instant(120_000_000));
        assert_eq!(sim.violation(), None);
        let leaders: Vec<Term> = sim
            .nodes()
            .filter_map(|node| node.replica())
            .filter(|replica| replica.raft().leader() == Some(replica.raft().id()))
            .map(|replica| replica.raft().term())
            .collect();
        // Split votes may cost a term or two; a working leader is never deposed.
        assert_eq!(sim.counters().elections, 1, "seed {seed}");
        assert!(leaders.len() == 1 && leaders[0] <= Term(3), "seed {seed}: {leaders:?}");
    }
}

/// Whatever its timing and its limits are, and though heartbeats wait behind entries for longer than an election takes.
#[test]
fn a_leader_keeps_its_office_while_its_links_are_full_of_writes() {
    for seed in 0..100 {
        let mut options = Options::swarm(seed);
        let timeout = options.timing.election_timeout_min;
        // What one message carries takes a quarter of that, and nothing else takes long.
        (options.limits.append_bytes_max, options.limits.snapshot_chunk_bytes) = (1 << 10, 1 << 10);
        options.network = NetworkOptions {
            delay_max: options.network.delay_min,
            straggler_ppm: 0,
            loss_ppm: 0,
            in_order: true,
            kib_time: timeout / 4,
            ..options.network
        };
        (options.work_max, options.load_max) = (Duration::ZERO, Duration::ZERO);
        options.clock_skew_ppm = options.clock_skew_ppm.min(50_000);
        let workload = options.workload.as_mut().expect("a swarm has clients");
        (workload.clients, workload.value_bytes_max) = (16, 1_000);
        workload.think_max = Duration::ZERO;
        // No command, so that nothing goes wrong, and the end never comes.
        options.faults.as_mut().expect("a swarm has faults").lasting = timeout * 1_000;
        let mut sim = Sim::with_commands(options, []);
        sim.run_until(Instant::default() + timeout * 100);
        assert_eq!(sim.violation(), None);
        assert_eq!(sim.counters().elections, 1, "seed {seed}");
    }
}

#[test]
fn a_person_can_break_and_mend_a_cluster() {
    let mut sim = Sim::new(Options::playground(1, 3));
    let seconds = |sim: &mut Sim, n| sim.run_until(sim.now() + Duration::from_secs(n));
    let key = || "name".into();
    seconds(&mut sim, 20);
    sim.command(Command::Write { key: key(), value: "Alice".into() });
    sim.command(Command::CrashLeader);
    seconds(&mut sim, 40);
    assert_eq!(sim.counters().elections, 2);
    sim.command(Command::RestartAll);
    sim.command(Command::Read { key: key() });
    seconds(&mut sim, 40);
    assert!(
        sim.history().iter().all(|operation| operation.result.is_some()),
        "{:?}",
        sim.history()
    );
    assert_eq!(sim.history().len(), 2);
    assert_eq!(sim.violation(), None);
}

/// A leader that stands still has been asked to remove a node, and does so when it goes on: then both nodes that
/// are left are needed, and the entry that says so is in the leader's log alone.
#[test]
fn no_node_is_given_up_while_a_change_waits_that_would_need_it() {
    let mut options = Options { faults: Options::swarm(1).faults, ..Options::playground(1, 3) };
    let faults = options.faults.as_mut().expect("a swarm has faults");
    (faults.lasting, faults.healing_max) = (Duration::from_secs(600), Duration::from_secs(60));
    let mut sim = Sim::with_commands(options, []);
    sim.run_until(Instant(20_000_000));
    let leader = sim.nodes().find_map(|node| node.replica()?.raft().leader());
    let leader = leader.expect("20 seconds are five election timeouts");
    let others: Vec<NodeId> = sim.nodes().map(Node::id).filter(|node| *node != leader).collect();
    sim.command(Command::PauseLeader);
    sim.command(Command::Remove(others[0]));
    // No message takes longer.
    sim.run_until(sim.now() + Duration::from_millis(240));
    sim.command(Command::Abandon(BTreeSet::from([others[1]])));
    sim.command(Command::EndFaults);
    while sim.step() {}
    assert_eq!(sim.violation(), None);
    let raft = |node: &Node| node.replica().map(|replica| replica.raft().configuration().clone());
    let configurations: Vec<_> = sim.nodes().filter_map(raft).collect();
    assert!(configurations.iter().any(|now| !now.is_voter(others[0])), "{configurations:?}");
}

#[test]
fn a_node_that_is_not_there_cannot_be_added() {
    let mut sim = Sim::new(Options::playground(1, 3));
    sim.run_until(Instant(20_000_000));
    sim.command(Command::Add { node: NodeId(99), goal: Goal::Vote });
    sim.command(Command::Replace { node: NodeId(1), by: NodeId(0) });
    sim.run_until(Instant(30_000_000));
    let members =
        |node: &Node| node.replica().map(|node| node.raft().configuration().members.len());
    assert!(sim.nodes().filter_map(members).all(|members| members == 3));
    assert_eq!(sim.violation(), None);
}

#[test]
fn a_cluster_that_is_not_well_in_time_is_reported() {
    let mut options = Options::swarm(1);
    options.faults.as_mut().expect("a swarm has faults").healing_max = Duration::from_micros(1);
    let mut sim = Sim::new(options);
    while sim.step() {}
    assert_eq!(sim.violation().map(|violation| violation.property), Some(Property::Liveness));
}

#[test]
fn a_leader_that_is_deposed_in_a_calm_is_reported() {
    let mut sim = Sim::new(Options::swarm(1));
    while sim.sometimes().hits(Point::DeafNode) == 0 {
        assert!(sim.step(), "seed 1 has a calm");
    }
    let elections = sim.counters().elections;
    sim.command(Command::PauseLeader);
    while sim.counters().elections == elections {
        assert!(sim.step(), "another is elected before the calm is over");
    }
    // In the end all is as it was, with another leader.
    sim.command(Command::ResumeAll);
    while sim.step() {}
    assert_eq!(sim.violation().map(|violation| violation.property), Some(Property::Stability));
}

#[test]
fn a_failing_run_is_made_small_and_fails_in_the_same_way() {
    // No cluster can heal while its disks take an hour for a sync: the rest of the plan matters nothing.
    let mut options = Options::swarm(11);
    options.faults.as_mut().expect("a swarm has faults").healing_max = Duration::from_secs(5);
    let mut replay = Replay::of(options);
    let end = replay.commands.iter().find(|(_, command)| *command == Command::EndFaults);
    let end = end.expect("faults end").0;
    replay.commands.retain(|(at, _)| *at <= end);
    let commands = replay.commands.len();
    for node in (1..=replay.options.nodes).map(NodeId) {
        let sync = Some(Duration::from_secs(3_600));
        replay.commands.push((end, Command::SlowDisk { node, sync }));
    }
    assert!(commands > 10, "{commands}");
    let Some(Shrunk { replay: small, failure, .. }) = shrink(&replay, 4_000_000) else {
        panic!("the run does not fail")
    };
    let Failure::Violation(violation) = &failure else { panic!("{failure}") };
    assert_eq!(violation.property, Property::Liveness);
    assert_eq!(small.play().failure.as_ref(), Some(&failure));
    assert!(small.commands.len() < commands / 2, "{small:?}");
    assert_eq!(small.to_string().parse(), Ok(small));
}

#[test]
fn a_run_that_does_not_fail_cannot_be_made_small() {
    assert!(shrink(&Replay::of_seed(1), 1).is_none());
}
