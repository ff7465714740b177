//! Shows that the trace checker raises no false alarm. It runs two correct implementations of Raft
//! under faults, logs them with the example's tracer for Rust, and checks each trace.
//!
//! `cargo xtask verify traces` runs this, and with it the tracers for Go and Java. The arguments
//! `raft-kv SEED` or `raft-rs SEED` print the trace of one run instead.

mod cluster;
mod loggers;
mod ours;
mod raft_rs;
#[path = "../../../examples/traces/tracer.rs"]
mod tracer;

use cluster::{Node, run};
use raft_kv_check::{Body, Event, Role, Trace, check};
use std::collections::BTreeMap;
use std::process::ExitCode;

const RUNS: u64 = 1_000;

/// Each situation must occur in at least this many runs, or their passing would prove little.
const RUNS_PER_SITUATION_MIN: u64 = RUNS / 20;

fn main() -> ExitCode {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let result = match &Vec::from_iter(arguments.iter().map(String::as_str))[..] {
        [] => (loggers::check_all())
            .and_then(|()| check_runs::<ours::Ours>())
            .and_then(|()| check_runs::<raft_rs::RaftRs>()),
        [ours::Ours::NAME, seed] => print_run::<ours::Ours>(seed),
        [raft_rs::RaftRs::NAME, seed] => print_run::<raft_rs::RaftRs>(seed),
        _ => Err("expected no arguments, or `raft-kv SEED`, or `raft-rs SEED`".to_owned()),
    };
    let Err(error) = result else { return ExitCode::SUCCESS };
    eprintln!("error: {error}");
    ExitCode::FAILURE
}

fn print_run<N: Node>(seed: &str) -> Result<(), String> {
    let seed = seed.parse().map_err(|_| format!("'{seed}' is not a seed"))?;
    print!("{}", run::<N>(seed).concat());
    Ok(())
}

fn check_runs<N: Node>() -> Result<(), String> {
    let (mut events, mut reached) = (0, BTreeMap::new());
    for seed in 0..RUNS {
        let fail = |text| format!("{} {seed}: {text}", N::NAME);
        let files = run::<N>(seed);
        let files = Vec::from_iter(files.iter().map(|text| ("trace", &**text)));
        let trace = Trace::parse(&files).map_err(|error| fail(error.to_string()))?;
        let report = check(&trace);
        if report.violation.is_some() {
            return Err(fail(report.text(&trace)));
        }
        events += trace.steps.len();
        for (situation, is_reached) in situations(&trace) {
            *reached.entry(situation).or_insert(0) += u64::from(is_reached);
        }
    }
    println!("{}: no rule is broken in {RUNS} runs with {events} events. Runs with:", N::NAME);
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
