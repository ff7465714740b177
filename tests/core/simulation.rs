//! Tests of the simulator: seeds pass, runs are deterministic, failing runs shrink, and the
//! checkers detect violations.

mod checker;
mod histories;

use raft_kv_consensus::Goal;
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::id::{NodeId, Term};
use raft_kv_protocol::time::Instant;
use raft_kv_replica::Replica;
use raft_kv_sim::checker::Property;
use raft_kv_sim::options::{NetworkOptions, StorageEvent, TargetedFaults};
use raft_kv_sim::scenario::{Failure, Outcome, Scenario, play_checked};
use raft_kv_sim::shrink::{Shrunk, shrink};
use raft_kv_sim::{Command, Counters, Node, Options, Point, Rates, Sim};
use raft_kv_testbed::sweep;
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Panics if the run failed, with a link that opens the failure on the web page.
fn assert_passed(scenario: &Scenario, outcome: &Outcome) {
    if let Some(failure) = &outcome.failure {
        panic!("{failure}\nhttp://localhost:8001/#sandbox/{}", scenario.link());
    }
}

/// What even the smallest sample of seeds must reach: the limits, a repair, a purge, and a crash
/// during each kind of file write.
const STORAGE_POINTS: [Point; 11] = [
    Point::MemoryLimitExceeded,
    Point::DiskLimitExceeded,
    Point::ValueFileRepaired,
    Point::HistoryPurged,
    Point::InstallDuringCheckpoint,
    Point::CrashDuringLogWrite,
    Point::CrashDuringNewSegment,
    Point::CrashDuringReceivedChunk,
    Point::CrashDuringValueFiles,
    Point::CrashAfterCheckpointFile,
    Point::UndoFileDeleted,
];

#[test]
fn seeds_run_the_shipped_configuration() {
    let seeds = sweep::size(10, 50);
    let is_shipped = |replica: &Replica| {
        let store = replica.store();
        replica.cluster_version() == CLUSTER_VERSION_MAX
            && store.memory_limit().is_some()
            && store.disk_limit().is_some()
            && replica.undo_settings().is_some()
    };
    let becomes_shipped = |seed: &u64| {
        let mut sim = Sim::new(Options::swarm(*seed));
        while sim.step() {
            if sim.nodes().filter_map(Node::replica).any(is_shipped) {
                return true;
            }
        }
        false
    };
    // The others begin with an older build, and may never finalize their upgrade.
    let shipped = (0..seeds).filter(becomes_shipped).count() as u64;
    assert!(shipped >= seeds * 8 / 10, "only {shipped} of {seeds} seeds");
}

#[test]
fn swarm_seeds_pass() {
    let (seeds, next) = (sweep::size(60, 300), AtomicU64::new(0));
    let results = Mutex::new((Counters::default(), Rates::default()));
    let run = || {
        while let seed = next.fetch_add(1, Ordering::Relaxed)
            && seed < seeds
        {
            let scenario = Scenario::from_seed(seed);
            let outcome = play_checked(&scenario);
            assert_passed(&scenario, &outcome);
            let (total, rates) = &mut *results.lock().unwrap();
            total.add(&outcome.counters);
            rates.add(&outcome.sometimes);
        }
    };
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    std::thread::scope(|scope| (0..workers).for_each(|_| _ = scope.spawn(run)));
    let (total, rates) = results.into_inner().unwrap();
    // Guard against runs that pass because nothing happens in them.
    assert!(total.elections > seeds && total.commits > 10 * seeds, "{total:?}");
    assert!(total.crashes > seeds && total.torn_tails > seeds / 20, "{total:?}");
    assert!(total.snapshots_taken > seeds && total.snapshots_installed > seeds / 10, "{total:?}");
    assert!(total.incarnations_lost > seeds / 2, "{total:?}");
    assert!(total.lost > seeds && total.operations > 10 * seeds, "{total:?}");
    assert!(total.standalone_requests > 100 * seeds, "{total:?}");
    assert_eq!(Vec::from_iter(rates.too_rare()), []);
    let missed = Vec::from_iter(STORAGE_POINTS.iter().filter(|point| rates.reached(**point) == 0));
    assert!(missed.is_empty(), "no seed has reached {missed:?}");
    // So few seeds cannot judge the rate of a rare point, but they reach nearly all of them.
    let never = Vec::from_iter(Point::ALL.iter().filter(|point| rates.reached(**point) == 0));
    assert!(never.len() < Point::ALL.len() / sweep::size(6, 30), "{never:?}");
}

#[test]
fn a_cluster_that_loses_data_on_a_majority_halts_safely() {
    let seeds = sweep::size(20, 150);
    let (mut total, mut recovered) = (Counters::default(), 0);
    for seed in 0..seeds {
        let scenario = Scenario::from_options(Options::with_quorum_loss(seed));
        let outcome = play_checked(&scenario);
        assert_passed(&scenario, &outcome);
        recovered += u64::from(outcome.counters.halts == 0);
        total.add(&outcome.counters);
    }
    assert!(total.halts > seeds / 10 && recovered > seeds / 10, "{} halts of {seeds}", total.halts);
    assert!(total.incarnations_lost > 2 * seeds, "{total:?}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in 0..sweep::size(5, 20) {
        let run = || {
            let mut sim = Sim::new(Options::swarm(seed));
            while sim.step() {}
            (sim.trace_hash(), sim.counters().clone())
        };
        assert_eq!(run(), run(), "seed {seed}");
    }
}

#[test]
fn different_seeds_give_different_runs() {
    let hash = |seed| {
        let mut sim = Sim::new(Options::playground(seed, 3));
        sim.run_until(Instant(20_000_000));
        sim.trace_hash()
    };
    assert_ne!(hash(1), hash(2));
}

#[test]
fn a_clone_continues_like_the_original() {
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
fn a_fault_free_cluster_elects_once_and_keeps_its_leader() {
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

/// Holds for any timing and limits, even if heartbeats queue behind entries for longer than an
/// election timeout.
#[test]
fn a_leader_is_not_deposed_while_writes_saturate_its_links() {
    for seed in 0..sweep::size(10, 100) {
        let mut options = Options::swarm(seed);
        let timeout = options.timing.election_timeout_min;
        // Transmitting one full message takes a quarter of the timeout. Other delays are minimal.
        (options.limits.append_bytes_max, options.limits.snapshot_chunk_bytes) = (1 << 10, 1 << 10);
        options.network = NetworkOptions {
            delay_max: options.network.delay_min,
            straggler_ppm: 0,
            loss_ppm: 0,
            in_order: true,
            kib_time: timeout / 4,
            ..options.network
        };
        (options.input_delay_max, options.load_max) = (Duration::ZERO, Duration::ZERO);
        options.clock_skew_ppm = options.clock_skew_ppm.min(50_000);
        let workload = options.workload.as_mut().expect("a swarm has clients");
        (workload.clients, workload.value_bytes_max) = (16, 1_000);
        workload.think_max = Duration::ZERO;
        // One request of the fuzz client can be many times a full message.
        workload.store.iter_mut().for_each(|store| store.fuzz = None);
        // Run without any commands: no faults are injected, and the fault phase never ends.
        let faults = options.faults.as_mut().expect("a swarm has faults");
        (faults.phase_duration, faults.targeted) = (timeout * 1_000, TargetedFaults::default());
        options.has_upgrade = false;
        // A node whose job stalls is also cut off.
        let storage = options.storage.as_mut().expect("a swarm has storage");
        storage.slow_job_ppm = 0;
        storage.stalls_first_cold_read = false;
        // A leader that waits for a repair or for a read transfers its leadership, and so does one
        // whose checkpoints find no room.
        storage.checkpoint_failure_ppm = 0;
        storage
            .events
            .retain(|event| !matches!(event, StorageEvent::Corruption | StorageEvent::ReadOutage));
        options.disk.old_entries.iter_mut().for_each(|old_entries| old_entries.corruption_ppm = 0);
        let mut sim = Sim::with_commands(options, []);
        while sim.counters().elections == 0 && sim.step() {}
        // A leader that is much slower than the others yields to them (seed 94).
        if sim.nodes().any(|node| node.is_leader() && Some(node.id()) == sim.slow_uplink()) {
            continue;
        }
        sim.run_until(Instant::default() + timeout * 100);
        assert_eq!(sim.violation(), None);
        assert_eq!(sim.counters().elections, 1, "seed {seed}");
    }
}

/// Every fsync takes longer than the election timeout, from the first start on. Some disks may be
/// fast, as long as each quorum needs a slow one.
#[test]
fn a_cluster_with_slow_disks_elects_leaders_keeps_them_and_commits() {
    for seed in (0..120).step_by(sweep::size(7, 1)) {
        let nodes = [1, 2, 3, 5][seed as usize % 4];
        let mut options = Options::playground(seed, nodes);
        options.known_incarnations = seed % 3 == 0;
        options.timing.request_timeout *= 10;
        let sync = options.timing.election_timeout_max * [7, 12, 20][seed as usize / 12 % 3] / 6;
        let fast = if seed < 72 { 0 } else { nodes / 2 };
        let mut sim = Sim::new(options);
        for node in (fast + 1..=nodes).map(NodeId) {
            sim.command(Command::SlowDisk { node, sync: Some(sync) });
        }
        let wait = |sim: &mut Sim, syncs| sim.run_until(sim.now() + sync * syncs);
        let assert_progress = |sim: &mut Sim| {
            wait(sim, 30);
            let elections = sim.counters().elections;
            for _ in 0..3 {
                sim.command(Command::Write { key: "name".into(), value: "Alice".into() });
                wait(sim, 10);
            }
            assert_eq!(sim.violation(), None, "seed {seed}");
            assert!(sim.history().iter().all(|write| write.result.is_some()), "seed {seed}");
            assert_eq!(sim.counters().elections, elections, "seed {seed}");
        };
        assert_progress(&mut sim);
        if nodes >= 3 {
            sim.command(Command::Transfer(None));
            assert_progress(&mut sim);
            sim.command(Command::CrashLeader);
            assert_progress(&mut sim);
        }
        sim.command(Command::CrashAll);
        sim.command(Command::RestartAll);
        assert_progress(&mut sim);
    }
}

#[test]
fn manual_commands_crash_and_restart_a_cluster() {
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

/// A paused leader has a queued request to remove a node. Once it resumes, both remaining nodes are
/// needed for a quorum, so the simulator must not abandon one of them in the meantime.
#[test]
fn a_node_is_not_abandoned_if_a_pending_change_needs_it() {
    let mut options = Options { faults: Options::swarm(1).faults, ..Options::playground(1, 3) };
    let faults = options.faults.as_mut().expect("a swarm has faults");
    (faults.phase_duration, faults.recovery_timeout) =
        (Duration::from_secs(600), Duration::from_secs(60));
    faults.targeted = TargetedFaults::default();
    let mut sim = Sim::with_commands(options, []);
    sim.run_until(Instant(20_000_000));
    let leader = sim.nodes().find_map(|node| node.replica()?.raft().leader());
    let leader = leader.expect("20 seconds are five election timeouts");
    let others: Vec<NodeId> = sim.nodes().map(Node::id).filter(|node| *node != leader).collect();
    sim.command(Command::PauseLeader);
    sim.command(Command::Remove(others[0]));
    // Wait for the maximum message delay.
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
fn a_nonexistent_node_cannot_be_added() {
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
fn a_cluster_that_does_not_recover_in_time_violates_liveness() {
    let violated_property = |seed| {
        let mut options = Options::swarm(seed);
        let faults = options.faults.as_mut().expect("a swarm has faults");
        faults.recovery_timeout = Duration::from_micros(1);
        let mut sim = Sim::new(options);
        while sim.step() {}
        sim.violation().expect("no cluster recovers that fast").property
    };
    // If a client is still waiting, that is reported first.
    assert!((1..10).any(|seed| violated_property(seed) == Property::Liveness));
}

/// A run that ends with a stability phase, and has no late message that could excuse an election.
fn without_planned_faults() -> Sim {
    let mut options = Options { faults: Options::swarm(1).faults, ..Options::playground(1, 5) };
    let faults = options.faults.as_mut().expect("a swarm has faults");
    (faults.phase_duration, faults.recovery_timeout) =
        (Duration::from_secs(20), Duration::from_secs(600));
    faults.targeted = TargetedFaults::default();
    Sim::with_commands(options, [])
}

#[test]
fn a_leader_deposed_in_the_stability_phase_violates_stability() {
    let mut sim = without_planned_faults();
    while sim.sometimes().hits(Point::DeafNode) == 0 {
        assert!(sim.step(), "the run has a stability phase");
    }
    let elections = sim.counters().elections;
    sim.command(Command::PauseLeader);
    while sim.counters().elections == elections {
        assert!(sim.step(), "a new leader is elected before the stability phase ends");
    }
    // Resume the old leader, so that the change of leader is the only thing wrong.
    sim.command(Command::ResumeAll);
    while sim.step() {}
    assert_eq!(sim.violation().map(|violation| violation.property), Some(Property::Stability));
}

#[test]
fn elections_that_are_excused_again_and_again_violate_stability() {
    let mut sim = without_planned_faults();
    let mut phases = 0;
    while sim.step() {
        if sim.sometimes().hits(Point::DeafNode) > phases {
            phases += 1;
            assert!(phases < 10, "the stability phase restarts without bound");
            // Messages that take longer than usual excuse the election.
            sim.command(Command::Slow(Duration::from_millis(100)));
            sim.command(Command::PauseLeader);
            let elections = sim.counters().elections;
            while sim.counters().elections == elections && sim.step() {}
            sim.command(Command::ResumeAll);
        }
    }
    assert_eq!(sim.violation().map(|violation| violation.property), Some(Property::Stability));
    assert_eq!(sim.counters().stability_restarts, 3);
}

#[test]
fn a_failing_run_shrinks_and_fails_in_the_same_way() {
    // A cluster whose fsyncs take an hour cannot recover, so the other commands are irrelevant.
    let mut options = Options::swarm(11);
    options.faults.as_mut().expect("a swarm has faults").recovery_timeout = Duration::from_secs(5);
    let mut scenario = Scenario::from_options(options);
    let end = scenario.commands.iter().find(|(_, command)| *command == Command::EndFaults);
    let end = end.expect("faults end").0;
    scenario.commands.retain(|(at, _)| *at <= end);
    let commands = scenario.commands.len();
    for node in (1..=scenario.options.nodes).map(NodeId) {
        let sync = Some(Duration::from_secs(3_600));
        scenario.commands.push((end, Command::SlowDisk { node, sync }));
    }
    assert!(commands > 10, "{commands}");
    let Some(Shrunk { scenario: small, failure, .. }) = shrink(&scenario, 4_000_000) else {
        panic!("the run does not fail")
    };
    let Failure::Violation(violation) = &failure else { panic!("{failure}") };
    assert_eq!(violation.property, Property::Liveness);
    assert_eq!(small.play().failure.as_ref(), Some(&failure));
    assert!(small.commands.len() < commands / 2, "{small:?}");
    assert_eq!(small.to_string().parse(), Ok(small));
}

#[test]
fn a_passing_run_cannot_be_shrunk() {
    assert!(shrink(&Scenario::from_seed(1), 1).is_none());
}
