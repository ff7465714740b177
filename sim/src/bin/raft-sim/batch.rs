//! Runs a batch of seeds in parallel on all cores.

#![expect(clippy::disallowed_types, reason = "measures how fast this machine runs seeds")]

use raft_kv_sim::options::Focus;
use raft_kv_sim::scenario::{Failure, Outcome, Scenario, play_checked};
use raft_kv_sim::{Counters, Rates};
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// The interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// When a batch ends, unless a failing seed ends it first.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Until {
    /// After this many seeds.
    Seeds(u64),
    /// After this many minutes.
    Minutes(u64),
}

/// The accumulated results of a batch.
#[derive(Debug)]
pub(crate) struct Batch {
    pub(crate) seeds: u64,
    pub(crate) counters: Counters,
    pub(crate) rates: Rates,
    /// The failed seeds. Unless the batch keeps going, only concurrent runs can add a second one.
    pub(crate) failed: BTreeMap<u64, Failure>,
    keeps_going: bool,
    next: u64,
    started_seeds: u64,
    started: Instant,
    progress_at: Instant,
}

impl Batch {
    fn new(seed_from: u64) -> Self {
        Self {
            seeds: 0,
            counters: Counters::default(),
            started_seeds: 0,
            rates: Rates::default(),
            failed: BTreeMap::new(),
            keeps_going: false,
            next: seed_from,
            started: Instant::now(),
            progress_at: Instant::now() + PROGRESS_INTERVAL,
        }
    }

    /// Runs a batch that consists of one scenario.
    pub(crate) fn of(scenario: &Scenario, play: fn(&Scenario) -> Outcome) -> Self {
        let mut batch = Self::new(0);
        batch.add(scenario.options.seed, play(scenario));
        batch
    }

    /// Runs the seeds from `seed_from` on, or only those with `focus`.
    /// `scenario_for` builds the run for a seed. If the batch `keeps_going`, it prints each failure
    /// at once instead of ending.
    pub(crate) fn run(
        seed_from: u64,
        until: Until,
        focus: Option<Focus>,
        keeps_going: bool,
        scenario_for: fn(u64) -> Scenario,
    ) -> Self {
        let batch = Mutex::new(Self { keeps_going, ..Self::new(seed_from) });
        let lock = || batch.lock().expect("no worker panics while it holds the lock");
        let workers = std::thread::available_parallelism().map_or(1, usize::from);
        quietly(|| {
            std::thread::scope(|scope| {
                for _ in 0..workers {
                    scope.spawn(|| {
                        while let Some(seed) = { lock().take_seed(until, focus) } {
                            let outcome = play_checked(&scenario_for(seed));
                            lock().add(seed, outcome);
                        }
                    });
                }
            });
        });
        batch.into_inner().expect("every worker is done")
    }

    fn take_seed(&mut self, until: Until, focus: Option<Focus>) -> Option<u64> {
        let is_over = match until {
            Until::Seeds(seeds) => self.started_seeds >= seeds,
            Until::Minutes(minutes) => self.started.elapsed() >= Duration::from_secs(60 * minutes),
        };
        if is_over || !(self.keeps_going || self.failed.is_empty()) {
            return None;
        }
        let seed = (self.next..).find(|seed| focus.is_none_or(|it| it == Focus::of(*seed)))?;
        (self.next, self.started_seeds) = (seed + 1, self.started_seeds + 1);
        Some(seed)
    }

    fn add(&mut self, seed: u64, outcome: Outcome) {
        self.seeds += 1;
        self.counters.add(&outcome.counters);
        self.rates.add(&outcome.sometimes);
        if let Some(failure) = outcome.failure {
            if self.keeps_going {
                println!("seed {seed}: {failure}");
            }
            self.failed.insert(seed, failure);
        }
        if Instant::now() >= self.progress_at {
            self.progress_at = Instant::now() + PROGRESS_INTERVAL;
            eprintln!("{self}");
        }
    }
}

/// Runs `work` without printing panics. A node's panic is reported later, with its seed.
pub(crate) fn quietly<T>(work: impl FnOnce() -> T) -> T {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));
    let result = work();
    std::panic::set_hook(hook);
    result
}

impl fmt::Display for Batch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Counters { simulated_us, events, faults, incarnations_lost, halts, .. } =
            &self.counters;
        let Counters { elections, commits, .. } = &self.counters;
        let (seeds, violations) = (self.seeds, self.failed.len());
        let hours = *simulated_us as f64 / 3_600e6;
        let elapsed = self.started.elapsed().as_secs_f64();
        write!(
            f,
            "{seeds} seeds, {hours:.1} simulated hours, {events} events, {faults} faults, \
             {incarnations_lost} disks lost, {halts} halts, {elections} elections, \
             {commits} commits, {violations} violations; {:.0} s, {:.0} seeds/s, {:.0} events/s",
            elapsed,
            seeds as f64 / elapsed,
            *events as f64 / elapsed
        )?;
        let Counters { certified, searched, standalone_requests, .. } = &self.counters;
        write!(f, "; {certified} histories certified, {searched} searched as well")?;
        write!(f, "; {standalone_requests} standalone requests")
    }
}
