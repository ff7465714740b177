//! The simulator's command line. Runs one seed with its trace, or many seeds on all cores, and
//! shrinks a failing run.

mod acts;
mod batch;

use crate::batch::{Batch, Until, quietly};
use raft_kv_sim::options::Focus;
use raft_kv_sim::scenario::{Failure, Scenario, play_checked};
use raft_kv_sim::shrink::{Shrunk, shrink};
use raft_kv_sim::{Options, Point, Sometimes, disasters, standalone};
use std::io::{BufWriter, Write as _};
use std::process::ExitCode;

const HELP: &str = "\
Runs a simulated cluster under faults and checks its invariants after every event. Each seed also
compares the store with the model in a standalone run, without a cluster. Seeds with the focus
recovery also restore clusters after disasters, and let the old machines return.

  --seed N        run one seed
  --replay CODE   run a replay code, as printed for a failing seed
  --trace         with --seed or --replay: print every event
  --json          with --seed or --replay: print status reports as JSON lines, for the web page
  --standalone    with --seed: print the requests and responses of its standalone run
  --disasters     with --seed: print the events of its run with disasters
  --acts COUNT    play every sequence of up to this many acts of an operator, on all cores; with
                  --trace, print the events of the first that fails
  --seeds COUNT   run this many seeds on all cores
  --minutes M     run seeds on all cores for this long
  --seed-from N   the first seed of a batch (default: 0)
  --focus TOPIC   run only the seeds of a batch that have this focus: membership, store,
                  coordination, recovery or links
  --beyond        allow data loss on a majority, after which the cluster must halt
  --points        print how many seeds of a batch reached each coverage point
  --brief         for a failing batch: print only the seed and the failure, without shrinking
  --keep-going    go on after a failing seed of a batch; print each failure, without shrinking
  --help          print this help

The first failing seed ends the batch and is shrunk to fewer commands, nodes, clients and kinds of
fault. A batch also fails if a coverage point is clearly below its required rate, except with
--focus, --beyond or --brief. The last line is a summary.

`raft-sim check FILE...` checks a trace of any other Raft instead; see `raft-sim check --help`.

Exit code: 0 if all checks passed, 1 if one failed, 2 for a usage error.
";

/// The budget for shrinking a failing run, in simulated events: some tens of seconds.
const SHRINK_EVENTS_MAX: u64 = 40_000_000;

#[derive(Default)]
struct Args {
    seed: Option<u64>,
    scenario: Option<Scenario>,
    trace: bool,
    json: bool,
    acts: Option<u64>,
    seeds: Option<u64>,
    minutes: Option<u64>,
    seed_from: u64,
    focus: Option<Focus>,
    standalone: bool,
    disasters: bool,
    beyond: bool,
    points: bool,
    brief: bool,
    keep_going: bool,
    help: bool,
}

fn main() -> ExitCode {
    if std::env::args_os().nth(1).is_some_and(|command| command == "check") {
        return raft_kv_check::cli::run("raft-sim check", std::env::args_os().skip(2));
    }
    let args = match parse(std::env::args().skip(1)) {
        Ok(args) => args,
        Err(message) => return usage(&message),
    };
    if args.help {
        print!("{HELP}");
        return ExitCode::SUCCESS;
    }
    if let Some(depth) = args.acts {
        return acts::search(depth as usize, args.trace);
    }
    let many = args.seeds.map(Until::Seeds).or(args.minutes.map(Until::Minutes));
    let scenario_for = if args.beyond {
        |seed| Scenario::from_options(Options::with_quorum_loss(seed))
    } else {
        Scenario::from_seed
    };
    match (args.seed, &args.scenario, many) {
        (.., None) if args.focus.is_some() => usage("--focus requires --seeds or --minutes"),
        (Some(seed), None, None) if args.standalone => trace_standalone(seed),
        (Some(seed), None, None) if args.disasters => trace_disasters(seed),
        _ if args.standalone => usage("--standalone requires --seed"),
        _ if args.disasters => usage("--disasters requires --seed"),
        (Some(seed), None, None) => {
            eprintln!("seed {seed} has the focus {}", Focus::of(seed));
            run_one(&scenario_for(seed), &args)
        }
        (None, Some(scenario), None) => run_one(scenario, &args),
        (None, None, Some(until)) if !args.trace && !args.json => {
            let batch =
                Batch::run(args.seed_from, until, args.focus, args.keep_going, scenario_for);
            if let Some((seed, failure)) = batch.failed.first_key_value().filter(|_| args.brief) {
                println!("seed {seed}: {failure}");
                return ExitCode::FAILURE;
            }
            summarize(&batch, scenario_for, &args)
        }
        _ => usage(
            "expected one of --seed, --replay, --seeds or --minutes; \
             --trace and --json require --seed or --replay",
        ),
    }
}

fn usage(message: &str) -> ExitCode {
    eprintln!("error: {message}; see --help");
    ExitCode::from(2)
}

fn parse(mut arguments: impl Iterator<Item = String>) -> Result<Args, String> {
    let mut args = Args::default();
    while let Some(argument) = arguments.next() {
        let mut value = || arguments.next().ok_or_else(|| format!("{argument} requires a value"));
        let number = |text: String| {
            text.parse().map_err(|_| format!("{argument} requires a number, not '{text}'"))
        };
        match argument.as_str() {
            "--seed" => args.seed = Some(number(value()?)?),
            "--replay" => {
                args.scenario = Some(value()?.parse().map_err(|error| format!("{error}"))?);
            }
            "--acts" => args.acts = Some(number(value()?)?),
            "--seeds" => args.seeds = Some(number(value()?)?),
            "--minutes" => args.minutes = Some(number(value()?)?),
            "--seed-from" => args.seed_from = number(value()?)?,
            "--focus" => {
                let name = value()?;
                let focus = Focus::ALL.into_iter().find(|focus| focus.to_string() == name);
                args.focus = Some(focus.ok_or_else(|| format!("unknown focus '{name}'"))?);
            }
            "--disasters" => args.disasters = true,
            "--standalone" => args.standalone = true,
            "--trace" => args.trace = true,
            "--json" => args.json = true,
            "--beyond" => args.beyond = true,
            "--keep-going" => args.keep_going = true,
            "--brief" => args.brief = true,
            "--points" => args.points = true,
            "--help" | "-h" => args.help = true,
            unknown => return Err(format!("unknown argument '{unknown}'")),
        }
    }
    Ok(args)
}

fn run_one(scenario: &Scenario, args: &Args) -> ExitCode {
    let printed = match (args.json, args.trace) {
        (true, _) => scenario.write_reports(BufWriter::new(std::io::stdout().lock())),
        (false, true) => print_trace(scenario),
        (false, false) => Ok(()),
    };
    if printed.is_err() {
        // Standard output was closed, for example by `head`.
        return ExitCode::SUCCESS;
    }
    let batch =
        Batch::of(scenario, if args.seed.is_some() { play_checked } else { Scenario::play });
    let should_shrink = !args.trace && !args.json;
    let failed =
        batch.failed.values().map(|failure| report(scenario, failure, should_shrink)).count();
    if args.json {
        // Standard output must contain only JSON.
        eprintln!("{batch}");
    } else {
        println!("{batch}");
    }
    ExitCode::from(u8::from(failed > 0))
}

fn trace_standalone(seed: u64) -> ExitCode {
    let mut out = std::io::stdout().lock();
    let result =
        standalone::run(seed, &mut Sometimes::default(), &mut |line| _ = writeln!(out, "{line}"));
    let Err(violation) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {violation}");
    ExitCode::FAILURE
}

fn trace_disasters(seed: u64) -> ExitCode {
    let mut out = std::io::stdout().lock();
    let result =
        disasters::run(seed, &mut Sometimes::default(), &mut |line| _ = writeln!(out, "{line}"));
    let Err(violation) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {violation}");
    ExitCode::FAILURE
}

fn print_trace(scenario: &Scenario) -> std::io::Result<()> {
    let mut out = BufWriter::new(std::io::stdout().lock());
    let mut sim = scenario.start();
    sim.keep_trace(true);
    let mut printed = 0;
    loop {
        for line in sim.trace().lines().iter().filter(|line| line.number > printed) {
            writeln!(out, "{line}")?;
        }
        // Flush before the step, so that a panicking node does not lose the preceding lines.
        out.flush()?;
        printed = sim.trace().lines().back().map_or(printed, |line| line.number);
        if !sim.step() {
            writeln!(out, "trace hash {:016x}", sim.trace_hash())?;
            return out.flush();
        }
    }
}

fn summarize(batch: &Batch, scenario_for: fn(u64) -> Scenario, args: &Args) -> ExitCode {
    let Args { points, beyond, brief, focus, .. } = *args;
    let mut passed = batch.failed.is_empty();
    if let Some((seed, failure)) = batch.failed.first_key_value().filter(|_| !args.keep_going) {
        eprintln!("seed {seed} has the focus {}", Focus::of(*seed));
        report(&scenario_for(*seed), failure, true);
    }
    if points {
        Point::ALL.iter().for_each(|point| println!("{}", describe_rate(batch, *point)));
    }
    if passed && !beyond && !brief && focus.is_none() {
        for point in batch.rates.too_rare() {
            eprintln!("error: too rare: {}", describe_rate(batch, point));
            passed = false;
        }
    }
    println!("{batch}");
    if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn describe_rate(batch: &Batch, point: Point) -> String {
    let (reached, required) = (batch.rates.reached(point), batch.seeds / point.required_one_in());
    format!("{reached:>7} seeds, {required:>6} required  {point:?}: {point}")
}

/// Prints a failure and, if `should_shrink`, the smallest run found that fails the same way.
fn report(scenario: &Scenario, failure: &Failure, should_shrink: bool) {
    let seed = scenario.options.seed;
    eprintln!("error: seed {seed}: {failure}");
    if let Failure::Standalone(_) = failure {
        eprintln!("Replay it: cargo run --release -p raft-kv-sim -- --standalone --seed {seed}");
        return;
    }
    if let Failure::Disaster(_) = failure {
        eprintln!("Replay it: cargo run --release -p raft-kv-sim -- --disasters --seed {seed}");
        return;
    }
    if !should_shrink {
        return;
    }
    let shrunk = quietly(|| shrink(scenario, SHRINK_EVENTS_MAX));
    let Some(Shrunk { scenario, failure, runs }) = shrunk else {
        eprintln!("The failure does not reproduce, so the simulator is not deterministic.");
        return;
    };
    let clients = scenario.options.workload.as_ref().map_or(0, |workload| workload.clients);
    eprintln!(
        "\nShrunk in {runs} runs to {} nodes, {clients} clients, {} commands",
        scenario.options.nodes,
        scenario.commands.len()
    );
    for (at, command) in &scenario.commands {
        eprintln!("  {at}  {command}");
    }
    eprintln!("{failure}");
    eprintln!("\nReplay it:    cargo run --release -p raft-kv-sim -- --trace --replay {scenario}");
    eprintln!("On the page:  http://localhost:8001/#sandbox/{}", quietly(|| scenario.link()));
    eprintln!("Build the page from the same code: cargo xtask web --serve 8001");
    if matches!(failure, Failure::Panic(_)) {
        eprintln!("The link opens one event before the node's panic, which also stops the page.");
    }
    eprintln!();
}
