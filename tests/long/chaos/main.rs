//! Chaos test: real nodes under real faults, checked against the responses that their clients got.
//! Run it with `cargo xtask chaos`.
//!
//! In reading order: [`machine`] probes which faults the host supports, and [`episode`] tests one
//! cluster. [`faults`] are injected through [`cluster`], [`links`] and [`volume`]. [`load`] runs
//! the clients, [`history`] records and checks their operations, also with a published checker,
//! and [`audit`] compares the acknowledged writes with the final state. [`grpc`] runs and audits
//! users, transactions, watches, leases and locks, and [`archiver`] the continuous backup.
//!
//! With `--overload`, [`overload`] runs hostile clients instead of faults.

mod archiver;
mod audit;
mod certificates;
mod cluster;
mod command;
mod coverage;
mod episode;
mod faults;
mod grpc;
mod history;
mod hosts;
mod links;
mod load;
mod machine;
mod membership;
mod node;
mod outcome;
mod overload;
mod random;
mod value;
mod volume;

use crate::cluster::Shape;
use crate::coverage::Coverage;
use crate::faults::Fault;
use crate::history::{Counts, Verdicts};
use crate::machine::Machine;
use crate::outcome::Outcome;
use crate::random::Random;
use clap::Parser;
use clap::builder::{PossibleValuesParser, TypedValueParser as _};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;
use std::{env, fs};
use tokio::signal::ctrl_c;
use tokio::task::LocalSet;
use tokio::time::Instant;

/// Maximum time spent on one cluster: long enough for snapshots, short enough for frequent audits.
const EPISODE: Duration = Duration::from_secs(120);

/// Runs real nodes under real faults. `cargo xtask help chaos` has the details.
#[derive(Parser)]
struct Options {
    /// How long to run.
    #[arg(long = "minutes", value_name = "M", value_parser = minutes)]
    duration: Duration,
    /// Fixes the sequence of faults. Random by default.
    #[arg(long, default_value_t = getrandom::u32().unwrap_or_default().into())]
    #[arg(hide_default_value = true)]
    seed: u64,
    /// The initial size of every cluster.
    #[arg(long, conflicts_with = "overload")]
    #[arg(value_parser = PossibleValuesParser::new(["3", "5"]).try_map(|n| n.parse::<usize>()))]
    nodes: Option<usize>,
    /// Whether clusters use TLS. By default, every other one does, or most with --overload.
    #[arg(long, value_parser = PossibleValuesParser::new(["yes", "no"]).map(|tls| tls == "yes"))]
    tls: Option<bool>,
    /// Restricts the run to faults, or with --overload to methods, whose names contain this text.
    #[arg(long, value_name = "TEXT", default_value = "")]
    only: String,
    /// Restricts the run to faults of the network.
    #[arg(long, conflicts_with = "overload")]
    network: bool,
    /// Makes the reads through gRPC local, to show that the checkers reject stale reads.
    #[arg(long, conflicts_with = "overload")]
    stale_reads: bool,
    /// Runs hostile clients against nodes with little memory, instead of faults.
    #[arg(long)]
    overload: bool,
    #[command(flatten)]
    search: overload::Options,
}

fn main() -> ExitCode {
    let options = Options::parse();
    let result = if options.overload {
        run_dir(options.seed).and_then(|dir| overload::run(&options, &dir))
    } else {
        machine::isolate();
        run(&options)
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

fn minutes(text: &str) -> Result<Duration, &'static str> {
    let minutes = text.parse::<f64>().ok().filter(|minutes| *minutes > 0.0);
    let duration = minutes.and_then(|minutes| Duration::try_from_secs_f64(minutes * 60.0).ok());
    duration.ok_or("expected a positive number")
}

fn run(options: &Options) -> Result<(), String> {
    let dir = run_dir(options.seed)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start: {error}"))?;
    let (machine, capabilities) = runtime.block_on(async { Machine::probe(&dir) });
    println!("Seed {}. Faults that this machine supports:\n{capabilities}", options.seed);

    let mut faults = Fault::possible(&machine);
    faults.retain(|fault| fault.to_string().contains(&options.only));
    faults.retain(|fault| !options.network || Fault::OF_NETWORK.contains(fault));
    if faults.is_empty() {
        return Err(format!("no fault supported on this machine matches `{}`", options.only));
    }
    let (mut random, mut deck) = (Random::new(options.seed), Vec::new());
    let mut total = Total { lost: Some(0), ..Total::default() };
    let begin = Instant::now();
    let episodes = options.duration.as_secs().div_ceil(EPISODE.as_secs()).max(1) as u32;
    for number in 1..=episodes {
        let drawn = random.pick(&[3, 3, 5]);
        let nodes = options.nodes.unwrap_or(drawn);
        let has_tls = options.tls.unwrap_or((options.seed ^ u64::from(number)).is_multiple_of(2));
        let transport = if has_tls { "TLS and users" } else { "no TLS" };
        println!("Cluster {number} of {episodes}: {nodes} nodes, {transport}");
        let shape = Shape { nodes, has_tls, has_stale_reads: options.stale_reads };
        let dir = dir.join(format!("cluster-{number}"));
        fs::create_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let end = begin + options.duration * number / episodes;
        // Dropping the set cancels any tasks that the episode left running.
        let tasks = LocalSet::new();
        let play = episode::play(&dir, shape, &machine, &mut random, &faults, &mut deck, end);
        let episode = async {
            tokio::select! {
                outcome = play => outcome,
                _ = ctrl_c() => Err("interrupted; the result is inconclusive".to_owned()),
            }
        };
        total.add(runtime.block_on(tasks.run_until(episode))?);
        if !total.violations.is_empty() {
            break;
        }
    }
    total.report(begin.elapsed(), options.seed);
    total.finish(&dir)
}

/// Creates the directory for the run's volumes, node output and histories:
/// `target/chaos/seed-<seed>`.
fn run_dir(seed: u64) -> Result<PathBuf, String> {
    let this =
        env::current_exe().map_err(|error| format!("cannot locate this executable: {error}"))?;
    let target = this.ancestors().nth(2).ok_or("not in a target directory")?;
    let dir = target.join("chaos").join(format!("seed-{seed}"));
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    Ok(dir)
}

/// The combined outcome of all episodes.
#[derive(Default)]
struct Total {
    clusters: u64,
    counts: Counts,
    coverage: Coverage,
    faults: BTreeMap<Fault, (u64, Option<Duration>)>,
    /// Acknowledged writes lost. `None` if an episode failed before its audit could count them.
    lost: Option<u64>,
    violations: Vec<String>,
}

impl Total {
    fn add(&mut self, outcome: Outcome) {
        self.clusters += 1;
        self.counts.acknowledged += outcome.counts.acknowledged;
        self.counts.written += outcome.counts.written;
        self.counts.rejected += outcome.counts.rejected;
        self.counts.unknown += outcome.counts.unknown;
        self.counts.through_grpc += outcome.counts.through_grpc;
        let Verdicts { accepted, rejected, undecided } = outcome.verdicts;
        self.coverage.require("histories accepted by the published checker", accepted);
        self.coverage.note("rejected by it", rejected);
        self.coverage.note("left undecided by it", undecided);
        self.coverage.merge(outcome.coverage);
        for (fault, (times, longest)) in outcome.faults {
            let total = self.faults.entry(fault).or_default();
            total.0 += times;
            total.1 = longest.max(total.1);
        }
        self.lost = self.lost.zip(outcome.lost).map(|(before, lost)| before + lost);
        self.violations.extend(outcome.violations);
    }

    fn report(&self, elapsed: Duration, seed: u64) {
        println!("\n{:>6}  {:>8}  fault", "times", "longest");
        for (fault, (times, longest)) in &self.faults {
            let after = if fault.leaves_a_quorum() { "" } else { " (measured from healing)" };
            let longest = longest.map(|longest| format!("{:.2} s", longest.as_secs_f64()));
            println!("{times:>6}  {:>8}  {fault}{after}", longest.as_deref().unwrap_or("-"));
        }
        let all = || self.faults.iter();
        let faults: u64 = all().map(|(_, (times, _))| times).sum();
        let cuts = all().filter(|(fault, _)| matches!(fault, Fault::PowerCut(_)));
        let cuts: u64 = cuts.map(|(_, (times, _))| times).sum();
        let single = all().filter(|(fault, _)| fault.leaves_a_quorum());
        let longest = single.filter_map(|(_, (_, longest))| *longest).max().unwrap_or_default();
        let Counts { acknowledged, through_grpc, written, rejected, unknown } = self.counts;
        println!(
            "\n{:.1} min, {} clusters: {acknowledged} operations acknowledged ({written} writes, \
             {through_grpc} through gRPC), {rejected} rejected, {unknown} of unknown outcome; {}; \
             {faults} faults, {cuts} power cuts; {} acknowledged writes lost, longest \
             unavailability after a single fault {:.2} s, {} violations; seed {seed}",
            elapsed.as_secs_f64() / 60.0,
            self.clusters,
            self.coverage,
            self.lost.map_or("unknown".to_owned(), |lost| lost.to_string()),
            longest.as_secs_f64(),
            self.violations.len(),
        );
    }

    /// Prints the violations and fails if there are any. Removes `dir` if the run passed.
    fn finish(&self, dir: &Path) -> Result<(), String> {
        for violation in &self.violations {
            eprintln!("violation: {violation}");
        }
        let basics = [
            (self.faults.len() as u64, "faults"),
            (self.counts.written, "writes"),
            (self.counts.through_grpc, "operations through gRPC"),
        ];
        let missing = basics.into_iter().find(|(count, _)| *count == 0).map(|(_, name)| name);
        match (self.violations.len(), missing.or(self.coverage.missing())) {
            (0, None) => {
                let _ = fs::remove_dir_all(dir);
                Ok(())
            }
            (0, Some(name)) => Err(format!("nothing was tested: 0 {name}; increase --minutes")),
            (count, _) => {
                Err(format!("{count} violations; logs and data are kept in {}", dir.display()))
            }
        }
    }
}
