//! Shrinks a failing run to a small one that fails in the same way. It removes commands, then
//! nodes, clients and sources of randomness, and repeats until nothing more can be removed.

use crate::faults::Command;
use crate::options::{DiskOptions, NetworkOptions, Options, WorkloadOptions};
use crate::random::mix;
use crate::scenario::{Failure, Scenario};
use raft_kv_protocol::config::Limits;
use std::time::Duration;

/// Seeds tried for each simplification of the options, which changes the random draws anyway.
const SEEDS_TRIED: u64 = 4;

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct Shrunk {
    /// The smallest failing run found.
    pub scenario: Scenario,
    /// The failure of that run.
    pub failure: Failure,
    /// Number of runs tried.
    pub runs: u64,
}

/// Returns the smallest run found that fails like `scenario`, or `None` if that does not fail.
/// The search stops after simulating about `events_max` events in total.
pub fn shrink(scenario: &Scenario, events_max: u64) -> Option<Shrunk> {
    let mut search = Search { best: None, runs: 0, events: 0, events_max };
    search.best = Some(search.failing(scenario.clone())?);
    loop {
        let before = search.best.clone();
        search.drop_commands();
        search.shorten_fault_phase();
        search.simplify();
        if search.best == before || search.events >= events_max {
            let (scenario, failure) = search.best?;
            return Some(Shrunk { scenario, failure, runs: search.runs });
        }
    }
}

/// Minimizes a list by delta debugging: removes chunks of half its length, then a quarter, down to
/// single elements. `try_candidate` returns the list to continue with if the candidate still fails.
pub fn minimize<T: Clone>(
    mut all: Vec<T>,
    mut try_candidate: impl FnMut(Vec<T>) -> Option<Vec<T>>,
) -> Vec<T> {
    let mut size = all.len().div_ceil(2);
    while size > 0 {
        let mut start = 0;
        while start < all.len() {
            let mut candidate = all.clone();
            candidate.drain(start..(start + size).min(all.len()));
            match try_candidate(candidate) {
                Some(smaller) => all = smaller,
                None => start += size,
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    all
}

struct Search {
    best: Option<(Scenario, Failure)>,
    runs: u64,
    events: u64,
    events_max: u64,
}

impl Search {
    /// Plays a run. If it fails in the expected way, returns it without the commands after the
    /// failure.
    fn failing(&mut self, mut scenario: Scenario) -> Option<(Scenario, Failure)> {
        let outcome = scenario.play();
        self.runs += 1;
        self.events += outcome.counters.events + 1;
        let failure = outcome.failure?;
        if self.best.as_ref().is_some_and(|(_, wanted)| !failure.is_like(wanted)) {
            return None;
        }
        scenario.commands.retain(|(at, _)| *at <= outcome.ended_at);
        Some((scenario, failure))
    }

    /// Makes `candidate` the best run if it also fails, and returns whether it did.
    fn try_candidate(&mut self, candidate: Scenario) -> bool {
        if self.events >= self.events_max {
            return false;
        }
        let found = self.failing(candidate);
        let fails = found.is_some();
        self.best = found.or(self.best.take());
        fails
    }

    fn scenario(&self) -> Scenario {
        self.best.as_ref().expect("set before the search starts").0.clone()
    }

    fn drop_commands(&mut self) {
        let commands = self.scenario().commands;
        minimize(commands, |commands| {
            let candidate = Scenario { commands, ..self.scenario() };
            self.try_candidate(candidate).then(|| self.scenario().commands)
        });
    }

    /// Tries to end the fault phase one election timeout after the last command.
    fn shorten_fault_phase(&mut self) {
        let mut candidate = self.scenario();
        let Some((end, Command::EndFaults)) = candidate.commands.pop() else { return };
        let last = candidate.commands.last().map(|(at, _)| *at).unwrap_or_default();
        let sooner = last + candidate.options.timing.election_timeout_max;
        if sooner < end {
            candidate.commands.push((sooner, Command::EndFaults));
            self.try_candidate(candidate);
        }
    }

    fn simplify(&mut self) {
        let nodes = self.scenario().options.nodes;
        for count in 1..nodes {
            if self.try_simpler(|options| options.nodes = count) {
                break;
            }
        }
        for simplify in OPTION_SIMPLIFICATIONS {
            self.try_simpler(simplify);
        }
        for simplify in WORKLOAD_SIMPLIFICATIONS {
            self.try_simpler(|options| {
                if let Some(workload) = &mut options.workload {
                    simplify(workload);
                }
            });
        }
    }

    fn try_simpler(&mut self, simplify: impl Fn(&mut Options)) -> bool {
        let mut candidate = self.scenario();
        simplify(&mut candidate.options);
        if candidate == self.scenario() {
            return false;
        }
        let seed = candidate.options.seed;
        (0..SEEDS_TRIED).any(|number| {
            let mut candidate = candidate.clone();
            candidate.options.seed = if number == 0 { seed } else { mix(seed ^ number) };
            self.try_candidate(candidate)
        })
    }
}

/// Simplifications of the options, tried in order.
const OPTION_SIMPLIFICATIONS: &[fn(&mut Options)] = &[
    |options| options.limits = Limits::default(),
    |options| {
        let Limits { snapshot_log_entries, snapshot_log_bytes, log_keep_entries, .. } =
            options.limits;
        let bounds = Limits { snapshot_log_entries, snapshot_log_bytes, ..Limits::default() };
        options.limits = Limits { log_keep_entries, ..bounds };
    },
    |options| options.limits.snapshot_log_entries = Limits::default().snapshot_log_entries,
    |options| options.has_upgrade = false,
    |options| options.storage = None,
    |options| options.storage.iter_mut().for_each(|storage| storage.events.clear()),
    |options| options.storage.iter_mut().for_each(|storage| storage.checkpoint_failure_ppm = 0),
    |options| options.storage.iter_mut().for_each(|storage| storage.slow_job_ppm = 0),
    |options| options.storage.iter_mut().for_each(|storage| storage.has_repair_drill = false),
    |options| options.storage.iter_mut().for_each(|storage| storage.has_space_drill = false),
    |options| options.faults.iter_mut().for_each(|it| it.targeted.acknowledgement_interval = None),
    |options| options.faults.iter_mut().for_each(|it| it.targeted.transition_interval = None),
    |options| options.faults.iter_mut().for_each(|it| it.targeted.change_interval = None),
    |options| options.clock_skew_ppm = 0,
    |options| options.partial_batch_ppm = 0,
    |options| options.reports_crashes = false,
    |options| options.native_fast_paths = false,
    |options| options.load_max = Duration::ZERO,
    |options| options.input_delay_max = Duration::ZERO,
    |options| {
        let NetworkOptions { straggler_ppm, loss_ppm, duplicate_ppm, .. } = &mut options.network;
        (*straggler_ppm, *loss_ppm, *duplicate_ppm) = (0, 0, 0);
    },
    |options| options.network.straggler_ppm = 0,
    |options| options.network.loss_ppm = 0,
    |options| options.network.duplicate_ppm = 0,
    |options| options.network.in_order = true,
    |options| options.network.kib_time = Duration::ZERO,
    |options| options.network.frames = false,
    |options| options.network.delay_max = options.network.delay_min,
    |options| {
        let DiskOptions { sync_min, sync_max, segment_bytes, .. } = &mut options.disk;
        (*sync_max, *segment_bytes) = (*sync_min, 64 << 10);
    },
];

/// Simplifications of the workload, tried in order.
const WORKLOAD_SIMPLIFICATIONS: &[fn(&mut WorkloadOptions)] = &[
    |workload| workload.store = None,
    |workload| workload.store.iter_mut().for_each(|store| store.fuzz = None),
    |workload| workload.store.iter_mut().for_each(|store| store.contenders = 0),
    |workload| workload.store.iter_mut().for_each(|store| store.has_readers = false),
    |workload| workload.patient_ppm = 0,
    |workload| workload.etcd_ppm = 0,
    |workload| workload.store.iter_mut().for_each(|store| store.has_auth = false),
    |workload| workload.store.iter_mut().for_each(|store| store.watchers = store.watchers.min(1)),
    |workload| workload.store.iter_mut().for_each(|store| store.clients = store.clients.min(1)),
    |workload| workload.clients = 0,
    |workload| workload.clients = 1,
    |workload| workload.clients = workload.clients.div_ceil(2),
    |workload| workload.keys = 1,
    |workload| workload.value_bytes_max = 0,
    |workload| workload.give_up_ppm = 0,
    |workload| workload.read_ppm = 0,
    |workload| workload.delete_ppm = 0,
    |workload| workload.condition_ppm = 0,
    |workload| workload.sessionless_ppm = 0,
    |workload| workload.count_replicas_ppm = 0,
];
