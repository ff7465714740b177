//! Shows that the trace checker raises no false alarm. It runs two correct implementations of Raft
//! under faults, logs them with the example's tracer for Rust, and checks each trace.
//!
//! `cargo xtask verify traces` runs this, and with it the tracers for Go and Java, and a lab with
//! planted bugs. The argument `raft-kv`, `raft-rs` or `lab` checks only that implementation. The
//! arguments `raft-kv SEED`, `raft-rs SEED` or `lab BUG SEED` print the trace of one run instead.

mod cluster;
mod lab;
mod loggers;
mod ours;
mod raft_rs;
#[path = "../../../../examples/traces/tracer.rs"]
mod tracer;

use cluster::{Node, run};
use raft_kv_check::{Body, Event, Role, Run, Suite, Trace};
use std::collections::BTreeMap;
use std::process::ExitCode;

const RUNS: u64 = 1_000;

/// Each situation must occur in at least this many runs, or their passing would prove little.
const RUNS_PER_SITUATION_MIN: u64 = RUNS / 20;

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let result = match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => (loggers::check_all())
            .and_then(|()| lab::check_all())
            .and_then(|()| check_runs::<ours::Ours>())
            .and_then(|()| check_runs::<raft_rs::RaftRs>()),
        ["lab"] => lab::check_all(),
        [ours::Ours::NAME] => check_runs::<ours::Ours>(),
        [raft_rs::RaftRs::NAME] => check_runs::<raft_rs::RaftRs>(),
        ["lab", bug, seed] => parse_seed(seed).and_then(|seed| lab::print_run(bug, seed)),
        [ours::Ours::NAME, seed] => parse_seed(seed).map(print_run::<ours::Ours>),
        [raft_rs::RaftRs::NAME, seed] => parse_seed(seed).map(print_run::<raft_rs::RaftRs>),
        _ => Err("expected `raft-kv [SEED]`, `raft-rs [SEED]`, `lab [BUG SEED]` or nothing".into()),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

fn parse_seed(seed: &str) -> Result<u64, String> {
    seed.parse().map_err(|_| format!("'{seed}' is not a seed"))
}

fn print_run<N: Node>(seed: u64) {
    print!("{}", run::<N>(seed).concat());
}

/// Checks the files of a correct run, and returns its trace if nothing is blamed. The run is made
/// to look like a failed test, because a single observation is then enough for a remark.
fn require_no_blame(texts: &[String]) -> Result<Trace, String> {
    let mut texts = texts.to_vec();
    texts[0] += "--- FAIL: TestOfACorrectRaft\n";
    let files = Vec::from_iter(texts.iter().map(|text| ("trace", &**text)));
    let mut suite = Suite::check(&files, &[]).map_err(|error| error.to_string())?;
    match &suite.runs[..] {
        [Run { trace, report }]
            if trace.test.failure.is_some()
                && report.violations.is_empty()
                && report.remarks.is_empty() =>
        {
            Ok(suite.runs.remove(0).trace)
        }
        _ => Err(suite.text()),
    }
}

fn check_runs<N: Node>() -> Result<(), String> {
    let (mut events, mut reached) = (0, BTreeMap::new());
    for seed in 0..RUNS {
        let fail = |text| format!("{} {seed}: {text}", N::NAME);
        let trace = require_no_blame(&run::<N>(seed)).map_err(fail)?;
        events += trace.steps.len();
        for (situation, is_reached) in situations(&trace) {
            *reached.entry(situation).or_insert(0) += u64::from(is_reached);
        }
    }
    println!("{}: nothing is blamed in {RUNS} runs with {events} events. Runs with:", N::NAME);
    reached.iter().for_each(|(situation, runs)| println!("{runs:>6} {situation}"));
    match reached.iter().find(|(_, runs)| **runs < RUNS_PER_SITUATION_MIN) {
        Some((situation, _)) => Err(format!("{}: too few runs with {situation}", N::NAME)),
        None => Ok(()),
    }
}

fn situations(trace: &Trace) -> [(&'static str, bool); 8] {
    let has = |matches: fn(&Body) -> bool| trace.messages.iter().any(|it| matches(&it.body));
    let (mut is_truncated, mut is_lost, mut has_commit) = (false, false, false);
    let (mut last, mut leaders) = (BTreeMap::new(), BTreeMap::new());
    let mut is_restarting = false;
    for step in &trace.steps {
        if let Event::State(state) = &step.event
            && let Some(log) = &state.log
        {
            let is_shorter = last.insert(step.node, log.last_index()) > Some(log.kept);
            *(if is_restarting { &mut is_lost } else { &mut is_truncated }) |= is_shorter;
            has_commit |= state.commit >= 20;
            leaders.extend((state.role == Role::Leader).then_some((state.term, step.node)));
        }
        is_restarting = matches!(step.event, Event::Start);
    }
    [
        ("20 commits", has_commit),
        ("3 leaders", leaders.len() >= 3),
        ("a truncated log", is_truncated),
        ("entries lost in a crash", is_lost),
        ("a pre-vote", has(|body| *body == Body::PreVote)),
        ("a snapshot transfer", has(|body| matches!(body, Body::InstallSnapshot { .. }))),
        ("a batch", has(|it| matches!(it, Body::AppendEntries { terms, .. } if terms.len() > 1))),
        ("a rejection", has(|it| matches!(it, Body::AppendEntriesReply { success: false, .. }))),
    ]
}
