//! A run as data: its options and commands. It encodes to a string that fits on a command line or
//! in a link, so that a failure can be shared and reproduced.

use crate::checker::{Property, Violation};
use crate::clock::TRUE_RATE_PPM;
use crate::cluster::Counters;
use crate::faults::{self, Command, DELAY_MAX};
use crate::options::{Focus, Options, WorkloadOptions};
use crate::random::mix;
use crate::sim::Sim;
use crate::sometimes::Sometimes;
use crate::trace::{print_report, print_run};
use crate::{disasters, standalone};
use raft_kv_log::wal::SEGMENT_BYTES;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::time::Instant;
use serde::{Deserialize, Serialize};
use std::any::Any;
use std::fmt;
use std::io::{self, Write};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::str::FromStr;

/// Maximum cluster size in a parsed scenario. Larger clusters would only be slow to simulate.
const NODES_MAX: u64 = 16;

/// Further limits on parsed scenarios, for the same reason.
const CLIENTS_MAX: u64 = 64;
const KEYS_MAX: u64 = 1_000;
const VALUE_BYTES_MAX: u64 = 64 << 10;
const COMMANDS_MAX: usize = 10_000;

/// One seed in this many is played twice, to check determinism. A prime number samples every focus.
const DETERMINISM_CHECK_EVERY: u64 = 101;

/// Everything needed to reproduce a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scenario {
    /// The run's options.
    pub options: Options,
    /// The commands to execute, sorted by time.
    pub commands: Vec<(Instant, Command)>,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The run's statistics.
    pub counters: Counters,
    /// The coverage points reached.
    pub sometimes: Sometimes,
    /// The hash of the run's trace.
    pub trace_hash: u64,
    /// The simulated time at which the run ended.
    pub ended_at: Instant,
    /// Why the run failed, if it did.
    pub failure: Option<Failure>,
}

/// Why a run failed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Failure {
    /// A checker found a property violation.
    Violation(Violation),
    /// A node panicked with this message, usually from a failed internal assertion.
    Panic(String),
    /// The cluster has passed, but the [`standalone`] run of its seed has failed in this way.
    Standalone(Box<Self>),
    /// The cluster has passed, but the [`disasters`] of its seed have failed in this way.
    Disaster(Box<Self>),
}

impl Scenario {
    /// Returns the swarm run for `seed`.
    pub fn from_seed(seed: u64) -> Self {
        Self::from_options(Options::swarm(seed))
    }

    /// Returns the run with these options and the fault plan generated from them.
    pub fn from_options(options: Options) -> Self {
        let mut scenario = Self { commands: faults::plan(&options), options };
        scenario.sort();
        scenario
    }

    /// Sorts the commands by time. The sort is stable.
    pub fn sort(&mut self) {
        self.commands.order_by(|(at, _)| *at);
    }

    /// Returns a simulation at the start of this run.
    pub fn start(&self) -> Sim {
        Sim::with_commands(self.options.clone(), self.commands.iter().cloned())
    }

    /// Plays the run and returns a URL fragment that opens it in the playground: at the violation,
    /// or one event before a panic (which would also crash the page), or else at the start.
    pub fn link(&self) -> String {
        let Outcome { failure, counters, trace_hash, .. } = self.play();
        let at = match failure {
            Some(Failure::Violation(Violation { property, event, .. })) => {
                // A liveness failure shows only over seconds, however fast the messages are.
                let span = if property == Property::Liveness { ".span=5000000" } else { "" };
                format!(".at={event}-{trace_hash:016x}{span}")
            }
            Some(Failure::Panic(_)) if counters.events > 0 => {
                let mut sim = self.start();
                (1..counters.events).for_each(|_| _ = sim.step());
                format!(".at={}-{:016x}", sim.counters().events, sim.trace_hash())
            }
            Some(_) | None => String::new(),
        };
        format!("v1.replay={self}{at}")
    }

    /// Plays the run and writes each status report as a line of JSON, followed by a line with the
    /// [link](print_run) to the run.
    ///
    /// # Errors
    /// Returns any error from writing to `out`.
    pub fn write_reports(&self, mut out: impl Write) -> io::Result<()> {
        let mut sim = self.start();
        sim.record_reports();
        while sim.step() {
            for report in sim.take_reports() {
                writeln!(out, "{}", print_report(&report))?;
            }
        }
        let (steps, hash) = (sim.counters().events, sim.trace_hash());
        writeln!(out, "{}", print_run(&format!("v1.replay={self}.at={steps}-{hash:016x}")))?;
        out.flush()
    }

    /// Plays the run to its end. A panic is caught and reported as a failure.
    pub fn play(&self) -> Outcome {
        let mut sim = None;
        let panicked = catch_unwind(AssertUnwindSafe(|| {
            let sim = sim.insert(self.start());
            while sim.step() {}
        }));
        let panicked = panicked.err().map(Failure::of_panic);
        let violation = || sim.as_ref().and_then(Sim::violation).cloned().map(Failure::Violation);
        Outcome {
            failure: panicked.or_else(violation),
            counters: sim.as_ref().map(|sim| sim.counters().clone()).unwrap_or_default(),
            sometimes: sim.as_ref().map(|sim| sim.sometimes().clone()).unwrap_or_default(),
            trace_hash: sim.as_ref().map_or(0, Sim::trace_hash),
            ended_at: sim.as_ref().map_or(Instant(0), Sim::now),
        }
    }
}

/// Plays a scenario, and then the [`standalone`] run of its seed and, if its focus is
/// recovery, its [`disasters`]. For a sample of seeds, also plays
/// the scenario again, and reports a failure if the results differ.
pub fn play_checked(scenario: &Scenario) -> Outcome {
    let seed = scenario.options.seed;
    let mut outcome = scenario.play();
    if outcome.failure.is_none() && seed % DETERMINISM_CHECK_EVERY == DETERMINISM_CHECK_EVERY / 2 {
        outcome.failure = outcome.differs(&scenario.play(), seed);
    }
    if outcome.failure.is_none() {
        let run = AssertUnwindSafe(|| standalone::run(seed, &mut outcome.sometimes, &mut |_| {}));
        let result = catch_unwind(run).map_err(Failure::of_panic);
        match result.and_then(|result| result.map_err(Failure::Violation)) {
            Ok(requests) => outcome.counters.standalone_requests = requests,
            Err(failure) => outcome.failure = Some(Failure::Standalone(failure.into())),
        }
    }
    if outcome.failure.is_none() && Focus::of(seed) == Focus::Recovery {
        let run = AssertUnwindSafe(|| disasters::run(seed, &mut outcome.sometimes, &mut |_| {}));
        let result = catch_unwind(run).map_err(Failure::of_panic);
        let failure = result.and_then(|result| result.map_err(Failure::Violation)).err();
        outcome.failure = failure.map(|failure| Failure::Disaster(failure.into()));
    }
    outcome
}

impl Outcome {
    /// Returns a determinism violation if the second play, `again`, had a different result.
    fn differs(&self, again: &Self, seed: u64) -> Option<Failure> {
        let is_same = (self.trace_hash, &self.counters) == (again.trace_hash, &again.counters);
        let violation = || Violation {
            property: Property::Determinism,
            at: self.ended_at,
            event: self.counters.events,
            seed,
            facts: "replaying the run gave a different result".to_owned(),
        };
        (!is_same).then(|| Failure::Violation(violation()))
    }
}

impl Failure {
    fn of_panic(panic: Box<dyn Any + Send>) -> Self {
        let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
        let text = text.or_else(|| panic.downcast_ref::<String>().cloned());
        Self::Panic(text.unwrap_or_else(|| "panic without a message".to_owned()))
    }

    /// Returns whether two failures are of the same kind: the same property, or panic messages that
    /// agree up to the first colon.
    pub fn is_like(&self, other: &Self) -> bool {
        let kind = |text: &str| text.split(':').next().map(str::to_owned);
        match (self, other) {
            (Self::Violation(one), Self::Violation(other)) => one.property == other.property,
            (Self::Panic(one), Self::Panic(other)) => kind(one) == kind(other),
            (Self::Standalone(one), Self::Standalone(other))
            | (Self::Disaster(one), Self::Disaster(other)) => one.is_like(other),
            _ => false,
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Violation(violation) => write!(f, "{violation}"),
            Self::Panic(text) => write!(f, "a node panicked: {text}"),
            Self::Standalone(failure) => write!(f, "{failure}, in the standalone run"),
            Self::Disaster(failure) => write!(f, "{failure}, in the run with disasters"),
        }
    }
}

impl fmt::Display for Scenario {
    /// Writes the run as hexadecimal. The first 8 digits are a checksum of the rest.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let bytes = postcard::to_vec(self).expect("runs always encode");
        write!(f, "{:08x}", checksum(&bytes))?;
        bytes.iter().try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// Why a string is not the replay code of a [`Scenario`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ParseError {
    /// The code is corrupt, or comes from another version.
    Corrupt,
    /// The scenario has too many nodes, clients or commands, or a setting is out of range.
    TooLarge,
}

impl fmt::Display for ParseError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Corrupt => "this replay is corrupt or from another version; copy it again",
            Self::TooLarge => "this replay is too large to be played",
        })
    }
}

impl std::error::Error for ParseError {}

impl FromStr for Scenario {
    type Err = ParseError;

    fn from_str(code: &str) -> Result<Self, ParseError> {
        let digits = |digits: &[u8]| u8::from_str_radix(str::from_utf8(digits).ok()?, 16).ok();
        let bytes: Option<Vec<u8>> = code.as_bytes().chunks(2).map(digits).collect();
        let bytes = bytes.filter(|_| code.len().is_multiple_of(2)).ok_or(ParseError::Corrupt)?;
        let (check, bytes) = bytes.split_first_chunk::<4>().ok_or(ParseError::Corrupt)?;
        if u32::from_be_bytes(*check) != checksum(bytes) {
            return Err(ParseError::Corrupt);
        }
        let scenario: Self = postcard::from_bytes(bytes).map_err(|_| ParseError::Corrupt)?;
        let Options { nodes, spares, workload, disk, timing, network, storage, .. } =
            &scenario.options;
        let fits_clients = |w: &WorkloadOptions| {
            w.clients <= CLIENTS_MAX
                && w.keys <= KEYS_MAX
                && w.value_bytes_max <= VALUE_BYTES_MAX
                && w.think_max.max(w.timeout) <= DELAY_MAX
                && w.store.is_none_or(|store| {
                    u64::from(store.clients.max(store.watchers)) <= CLIENTS_MAX
                        && store.think_max.max(store.job_max) <= DELAY_MAX
                })
        };
        // Bound the durations that are multiplied or used as ranges, so that they cannot overflow.
        let times = [
            timing.heartbeat_interval,
            timing.election_timeout_max,
            network.delay_max,
            scenario.options.input_delay_max,
            scenario.options.load_max,
            storage.as_ref().map(|storage| storage.checkpoint_max).unwrap_or_default(),
            storage.as_ref().map(|storage| storage.event_interval_max).unwrap_or_default(),
            disk.old_entries.map(|it| it.read_max).unwrap_or_default(),
            scenario
                .options
                .faults
                .as_ref()
                .and_then(|it| it.targeted.change_interval)
                .unwrap_or_default(),
        ];
        let fits = (1..=NODES_MAX).contains(nodes)
            && *spares <= NODES_MAX
            && disk.segment_bytes <= SEGMENT_BYTES
            && u64::from(scenario.options.clock_skew_ppm) < TRUE_RATE_PPM
            && times.iter().all(|time| *time <= DELAY_MAX)
            && workload.as_ref().is_none_or(fits_clients)
            && scenario.commands.len() <= COMMANDS_MAX;
        if fits { Ok(scenario) } else { Err(ParseError::TooLarge) }
    }
}

fn checksum(bytes: &[u8]) -> u32 {
    bytes.iter().fold(bytes.len() as u64, |sum, byte| mix(sum ^ u64::from(*byte))) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn scenario_round_trips_through_its_string() {
        for seed in 0..100 {
            let scenario = Scenario::from_seed(seed);
            assert_eq!(scenario.to_string().parse(), Ok(scenario));
        }
    }

    #[test]
    fn corrupt_scenario_is_rejected() {
        let code = Scenario::from_seed(1).to_string();
        let changed = code.replacen(|digit| digit != '0', "0", 1);
        for corrupt in
            ["", "0", "zz", "00000000", &code[..100], &format!("{code}00"), &changed, "é"]
        {
            assert_eq!(corrupt.parse::<Scenario>(), Err(ParseError::Corrupt), "{corrupt}");
        }
    }

    #[test]
    fn scenario_with_out_of_range_skew_or_durations_is_rejected() {
        let is_rejected = |change: fn(&mut Options)| {
            let mut scenario = Scenario::from_seed(1);
            change(&mut scenario.options);
            scenario.to_string().parse::<Scenario>().is_err()
        };
        assert!(is_rejected(|options| options.clock_skew_ppm = 1_000_000));
        assert!(is_rejected(|options| options.timing.election_timeout_max = Duration::MAX));
        assert!(!is_rejected(|options| options.clock_skew_ppm = 999_999));
    }

    #[test]
    fn nondeterministic_run_is_reported() {
        let outcome = Scenario::from_seed(5).play();
        let reports = |again: &Outcome| match outcome.differs(again, 5) {
            Some(Failure::Violation(violation)) => violation.property == Property::Determinism,
            _ => false,
        };
        let hash = outcome.trace_hash ^ 1;
        let mut counters = outcome.counters.clone();
        counters.messages += 1;
        assert!(reports(&Outcome { trace_hash: hash, ..outcome.clone() }));
        assert!(reports(&Outcome { counters, ..outcome.clone() }));
        assert!(!reports(&outcome));
    }

    #[test]
    fn scenario_of_a_seed_matches_the_direct_run() {
        let mut sim = Sim::new(Options::swarm(5));
        while sim.step() {}
        let outcome = Scenario::from_seed(5).play();
        assert_eq!((outcome.trace_hash, &outcome.counters), (sim.trace_hash(), sim.counters()));
    }
}
