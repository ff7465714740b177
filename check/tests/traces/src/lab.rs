//! Runs the lab in `lab/`, a small Raft in Go that is traced with the kit for labrpc. Each planted
//! bug must be the first finding, and the runs without a bug must get no blame.

use crate::loggers::{copy_sources, output};
use crate::require_no_blame;
use raft_kv_check::{Run, Suite, Verdict};
use std::path::{Path, PathBuf};
use std::process::Command;

const CORRECT_RUNS: u64 = 200;
const RUNS_PER_BUG: u64 = 5;

/// Each bug, the test that meets it, the finding that must come first, and the function in which
/// that finding's step must be.
const BUGS: [[&str; 4]; 10] = [
    ["no-idle-heartbeats", "TestIdleLeaderKeepsItsTerm", "no-heartbeats", "call"],
    ["waits-for-dead-peer", "TestAgreementWithoutAFollower", "waits-for-peer", "call"],
    ["refuses-equal-logs", "TestOldLeaderReturns", "vote-refused", "RequestVote"],
    ["commit-needs-all", "TestAgreementWithoutAFollower", "not-committed", "call"],
    ["adds-to-next-index", "TestConcurrentCommands", "next-index", "replicate"],
    ["skips-an-entry", "TestRestart", "not-applied", ""],
    ["applies-under-lock", "TestSnapshots", "silent-node", "applier"],
    ["heartbeats-keep-timer", "TestIdleLeaderKeepsItsTerm", "needless-election", "ticker"],
    ["stale-leader-resets-timer", "TestOldLeaderReturns", "reject-stale", "AppendEntries"],
    ["keeps-match-index", "TestLeaderIsElectedAgain", "match-index", "requestVote"],
];

pub(crate) fn check_all() -> Result<(), String> {
    let program = build()?;
    for [bug, test, expected, function] in BUGS {
        let mut failures = 0;
        for seed in 0..RUNS_PER_BUG {
            let suite = check(&run(&program, bug, test, seed)?)?;
            let Run { trace, report } = &suite.runs[0];
            let violation = report.violations.first().map(|violation| violation.rule.id());
            let first = violation.or(report.remarks.first().map(|remark| remark.cause.id()));
            let source = report.lead().and_then(|step| trace.source(step)).unwrap_or_default();
            if first != Some(expected) || !source.ends_with(function) {
                let report = suite.text();
                return Err(format!("{bug} {seed}: expected {expected} in {function}:\n{report}"));
            }
            failures += u64::from(trace.test.failure.is_some());
        }
        println!("lab: {bug} is found as {expected}; its test fails {failures} of {RUNS_PER_BUG}");
    }

    let suite = check(&run(&program, "", "Test", 0)?)?;
    let is_clean = |run: &Run| run.trace.test.has_passed && run.report.lead().is_none();
    // The last test uses the real clock, on which a busy machine can delay heartbeats.
    let simulated = suite.runs.split_last().map_or(&[][..], |(_, simulated)| simulated);
    if suite.verdict() != Verdict::Ok || simulated.len() != 7 || !simulated.iter().all(is_clean) {
        return Err(format!("lab: expected eight tests that pass:\n{}", suite.text()));
    }

    let mut events = 0;
    for seed in 0..CORRECT_RUNS {
        let text = run(&program, "", "TestRandomFaults", seed)?;
        let trace = require_no_blame(&[text]).map_err(|report| format!("lab {seed}: {report}"))?;
        events += trace.steps.len();
    }
    println!("lab: nothing is blamed in {CORRECT_RUNS} runs with {events} events");
    Ok(())
}

/// Compiles the lab's tests into a program.
fn build() -> Result<PathBuf, String> {
    let sources = [
        "../../../examples/traces/labkit.go",
        "lab/go.mod",
        "lab/network.go",
        "lab/raft.go",
        "lab/cluster_test.go",
        "lab/lab_test.go",
    ];
    let dir = copy_sources("lab", &sources)?;
    output(&dir, "GO", "go", "test -c -o lab.test")?;
    Ok(dir.join("lab.test"))
}

/// Returns all that the tests whose names begin with `test` print, whether they pass or not.
fn run(program: &Path, bug: &str, test: &str, seed: u64) -> Result<String, String> {
    let mut command = Command::new(program);
    command.args(["-test.v", "-test.run", test]).env("BUG", bug).env("SEED", seed.to_string());
    let output = command.output().map_err(|error| format!("cannot run the lab: {error}"))?;
    Ok(String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn check(text: &str) -> Result<Suite, String> {
    Suite::check(&[("lab", text)], &[]).map_err(|error| error.to_string())
}

/// Prints the output of one run. `bug` may be `none`.
pub(crate) fn print_run(bug: &str, seed: u64) -> Result<(), String> {
    let test =
        BUGS.iter().find(|known| known[0] == bug).map_or("TestRandomFaults", |known| known[1]);
    print!("{}", run(&build()?, bug, test, seed)?);
    Ok(())
}
