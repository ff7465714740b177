//! Checks the traces of examples/traces/figure2.py, with and without its mistakes.

use raft_kv_check::{Rule, Run, Suite};
use serde_json::{Value, json};
use std::process::Command;

/// Each mistake, a seed in which it matters, and the rule that it breaks.
const MISTAKES: [(&str, u64, Rule); 16] = [
    ("truncates-always", 17, Rule::Truncate),
    ("keeps-conflicts", 11, Rule::Append),
    ("trusts-heartbeats", 13, Rule::ConsistencyCheck),
    ("commits-own-tail", 20, Rule::FollowerCommit),
    ("obeys-stale-leader", 15, Rule::RejectStale),
    ("compares-lengths", 31, Rule::UpToDate),
    ("resets-timer", 1, Rule::ResetTimer),
    ("clears-vote", 16, Rule::OneVote),
    ("keeps-vote", 18, Rule::VoteOnRequest),
    ("counts-old-votes", 37, Rule::WinElection),
    ("counts-old-replies", 13, Rule::MatchIndex),
    ("matches-own-length", 22, Rule::MatchIndex),
    ("ignores-reply-term", 36, Rule::AdoptTerm),
    ("commits-old-term", 23, Rule::CommitOwnTerm),
    ("unsaved-vote", 14, Rule::Persist),
    ("unsaved-log", 35, Rule::Persist),
];

fn run(arguments: &str) -> String {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples/traces/figure2.py");
    let output = Command::new("python3").args(["-B", script]).args(arguments.split(' ')).output();
    let output = output.expect("python3 is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).expect("the output is text")
}

fn check(files: &[String]) -> Run {
    let files = Vec::from_iter(files.iter().map(|text| ("run", &**text)));
    Suite::check(&files, &[]).expect("the output is a trace").runs.remove(0)
}

fn events(text: &str) -> Vec<Value> {
    text.lines().filter_map(|line| serde_json::from_str(line).ok()).collect()
}

fn one_file_per_node(events: &[Value]) -> Vec<String> {
    let lines =
        |node| events.iter().filter(move |it| it["node"] == node).map(|it| format!("{it}\n"));
    (1..=5).map(|node| lines(node).collect()).collect()
}

#[test]
fn each_mistake_is_reported_in_the_step_that_makes_it() {
    for (mistake, seed, rule) in MISTAKES {
        let text = run(&format!("--mistake {mistake} --seed {seed} --seconds 5"));
        let Run { trace, report } = check(std::slice::from_ref(&text));
        let violation =
            report.violations.first().unwrap_or_else(|| panic!("{mistake} is not found"));
        assert_eq!(violation.rule, rule, "{mistake}: {}", violation.what);

        // A step of the example is a run of lines that ends with a state.
        let lines = Vec::from_iter(text.lines());
        let steps = lines.split_inclusive(|line| line.contains(r#""event":"state""#));
        let mut end = 0;
        // The first old reply is true by chance: its sender has the entry in the new term too.
        let harmless = usize::from(mistake == "counts-old-replies");
        let steps = steps.inspect(|step| end += step.len());
        let marked = steps.filter(|step| step.iter().any(|it| it.starts_with('#'))).nth(harmless);
        let start = end - marked.expect("the example marks its mistake").len();
        let line = trace.steps[violation.step].line;
        assert!((start + 1..=end).contains(&line), "{mistake}: line {line}, not {start} to {end}");

        let split = check(&one_file_per_node(&events(&text))).report.violations;
        assert_eq!(
            split.first().map(|first| first.rule),
            Some(rule),
            "{mistake}, with one file per node"
        );
    }
}

/// Rewrites a correct run in the ways in which real programs log, one after the other.
#[test]
fn correct_runs_get_no_blame_in_every_style_of_logging() {
    type Rewrite = fn(&mut Vec<Value>);
    let styles: [(&str, Rewrite); 7] = [
        ("as printed", |_| {}),
        ("with indexes from 0", |events| count_from_zero(events)),
        ("with late sends", |events| shift(events, "send", 1)),
        ("without timers", |events| events.retain(|it| it["event"] != "timer")),
        ("with early receives", |events| shift(events, "recv", -1)),
        ("with plain replies", |events| {
            for reply in events.iter_mut().filter(|it| it["event"] != "state") {
                let term = reply["term"].clone();
                let reply = reply.as_object_mut().expect("a line is an object");
                reply.retain(|key, value| {
                    key != "matchIndex" && (key != "requestTerm" || *value != term)
                });
            }
        }),
        ("without receives", |events| events.retain(|it| it["event"] != "recv")),
    ];
    let seeds = std::env::var("TRACE_SEEDS").map_or(2, |it| it.parse().expect("a number"));
    for seed in 0..seeds {
        let mut events =
            events(&run(&format!("--seed {seed} --nodes {} --seconds 5", 3 + seed % 3)));
        for (style, rewrite) in styles {
            rewrite(&mut events);
            // After a failed test, a single observation would be enough for a remark.
            let one_file = String::from_iter(events.iter().map(|event| format!("{event}\n")));
            for files in [one_file_per_node(&events), vec![one_file + "FAIL\n"]] {
                let report = check(&files).report;
                assert_eq!(report.violations, [], "seed {seed}, {style}");
                assert_eq!(report.remarks, [], "seed {seed}, {style}");
            }
        }
    }
}

fn count_from_zero(events: &mut [Value]) {
    fn decrement(value: &mut Value) {
        match value {
            Value::Object(per_node) => per_node.values_mut().for_each(decrement),
            _ => *value = json!(value.as_i64().expect("an index") - 1),
        }
    }
    for (key, value) in events.iter_mut().filter_map(Value::as_object_mut).flatten() {
        if key.ends_with("Index") || key == "index" || key == "leaderCommit" {
            decrement(value);
        }
    }
}

/// Moves the lines of one event past up to six other lines of their node, as threads would.
fn shift(events: &mut [Value], event: &str, direction: isize) {
    events.sort_by_key(|it| it["node"].as_u64());
    let mut positions =
        Vec::from_iter((0..events.len()).filter(|it| events[*it]["event"] == event));
    if direction > 0 {
        positions.reverse();
    }
    for mut position in positions {
        for _ in 0..position % 7 {
            let next = position.wrapping_add_signed(direction);
            let Some(other) = events.get(next) else { break };
            // A reply cannot overtake its request.
            let (earlier, later) = (&events[position.min(next)], &events[position.max(next)]);
            let is_caused = earlier["to"].is_number() && earlier["to"] == later["from"];
            if is_caused || other["event"] == "start" || other["event"] == "crash" {
                break;
            }
            events.swap(position, next);
            position = next;
        }
    }
}
