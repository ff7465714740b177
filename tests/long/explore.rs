//! A bounded model checker that runs the real Raft core.
//!
//! A state consists of up to four nodes, their disks and the messages in flight. A step is a
//! message delivery, a timeout, a completed disk write, a crash or a client request. A
//! breadth-first search takes every step that the bounds allow from every reachable state, and
//! checks the safety properties after each. A violation is reported with a shortest counterexample.
//!
//! The small explorations run as an ordinary test, the large ones with `cargo xtask explore`.
//! `explorations` lists the bounds.
//!
//! These reductions are believed to hide no behaviour:
//!
//! - Equivalent states are merged; see `fingerprint`.
//! - A message whose delivery changes nothing stays in flight; see `steps`.
//! - Message loss is not a step. A lost message behaves like one that is never delivered, and when
//!   a link overflows, every choice of messages to drop is explored.
//! - A crash and its restart are one step, because a node that is down behaves like an idle one.
//!
//! Not explored: the store and sessions, read leases under clock drift, and byte formats.

mod bounds;
mod chain;
mod cluster;
mod cluster_checks;
mod counterexample;
mod disk;
mod explorations;
mod fingerprint;
mod node;
mod search;
mod space;
mod steps;
mod violation;

use bounds::{Bounds, Start};
use fingerprint::permutations;
use raft_kv_testbed::sweep;
use search::{Limit, Report, search};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

/// A time limit that the small explorations never reach.
const HOUR: Duration = Duration::from_secs(60 * 60);

#[test]
fn small_bounds_have_no_violation() {
    // A sample has the states that are nearest to the start.
    let limit = Limit { states: sweep::size(2_000, usize::MAX), until: Instant::now() + HOUR };
    let reports = explore(&explorations::small(), limit);
    assert!(reports.iter().all(|report| report.is_complete || !sweep::is_full()), "{reports:?}");
    // Guard against explorations that pass because they reach almost nothing.
    let states: usize = reports.iter().map(|report| report.states).sum();
    assert!(states > sweep::size(15_000, 200_000), "{reports:?}");
}

/// Run by `cargo xtask explore`. `RAFT_EXPLORE_STATES` limits the states of each exploration, and
/// `RAFT_EXPLORE_MINUTES` the total time.
#[test]
#[ignore = "takes minutes in a release build, hours in a debug build"]
fn large_bounds_have_no_violation() {
    let number = |name, default| match std::env::var(name) {
        Ok(value) => value.parse().unwrap_or_else(|_| panic!("{name}={value} is not a number")),
        Err(_) => default,
    };
    let minutes = Duration::from_secs(60 * number("RAFT_EXPLORE_MINUTES", 24 * 60));
    let states = number("RAFT_EXPLORE_STATES", 10_000_000);
    let limit = Limit { states: states as usize, until: Instant::now() + minutes };
    let reports = explore(&explorations::large(), limit);
    let states: usize = reports.iter().map(|report| report.states).sum();
    let unreduced_states: u64 = reports.iter().map(|report| report.unreduced_states).sum();
    let transitions: u64 = reports.iter().map(|report| report.transitions).sum();
    let complete = reports.iter().filter(|report| report.is_complete).count();
    println!(
        "Total: {states} states ({unreduced_states} without symmetry reduction), \
         {transitions} transitions; {complete} of {} explorations complete; no violation.",
        reports.len()
    );
}

#[test]
fn symmetry_reduction_loses_no_states() {
    let bounds = Bounds::new(Start::Empty, 1);
    let limit = Limit { states: usize::MAX, until: Instant::now() + HOUR };
    let reduced = search(&bounds, limit, permutations(3), |_| {});
    let unreduced = search(&bounds, limit, permutations(3)[..1].to_vec(), |_| {});
    assert!(reduced.is_complete && unreduced.is_complete);
    assert_eq!(reduced.unreduced_states, unreduced.states as u64);
}

/// Runs the explorations in parallel, one per core at a time. Panics if any finds a violation.
fn explore(all: &[Bounds], limit: Limit) -> Vec<Report> {
    // A panic in the core is caught and reported as a violation, so do not print it here.
    std::panic::set_hook(Box::new(|info| {
        if std::thread::current().name().is_none_or(|name| name != "explorer") {
            eprintln!("{info}");
        }
    }));
    let workers = std::thread::available_parallelism().map_or(1, usize::from);
    let (next, reports) = (AtomicUsize::new(0), Mutex::new(Vec::new()));
    let run = || {
        loop {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(bounds) = all.get(position) else { return };
            // Split the remaining time evenly. Time that one exploration leaves goes to later ones.
            let left = limit.until.saturating_duration_since(Instant::now());
            let share = left * workers as u32 / (all.len() - position) as u32;
            let limit = Limit { until: Instant::now() + left.min(share), ..limit };
            let on_progress = |report: &Report| println!("  so far, {bounds}: {report}");
            let report = search(bounds, limit, permutations(u64::from(bounds.nodes)), on_progress);
            println!("{bounds}: {report}");
            reports.lock().expect("the lock is not poisoned").push((bounds.clone(), report));
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..workers {
            let explorer = std::thread::Builder::new().name("explorer".to_owned());
            explorer.spawn_scoped(scope, run).expect("a thread can be spawned");
        }
    });
    let reports = reports.into_inner().expect("the lock is not poisoned");
    for (bounds, report) in &reports {
        if let Some((violation, trace)) = &report.violation {
            let (property, facts, trace) = (violation.property, &violation.facts, trace.join("\n"));
            panic!("{property} is violated: {facts}\nBounds: {bounds}\n{trace}");
        }
    }
    reports.into_iter().map(|(_, report)| report).collect()
}
