//! The output of test frameworks, and the command line.

use crate::script;
use raft_kv_check::{Suite, Verdict};
use serde_json::Value;
use std::io::Write as _;
use std::process::{Command, Stdio};

/// A run whose term a restart in term 0 would lose.
const RUN: &str = r#"1 start
    1 state 0 follower
    1 recv 2 RequestVote 1
    1 state 1 follower
    1 send 2 RequestVoteReply 1 "voteGranted":true
    2 start
    2 recv 1 RequestVoteReply 1 "voteGranted":true"#;

/// Checks output in which a line `RUN` stands for the events of a test.
fn check(output: &str) -> Suite {
    let text = output.replace("\nRUN\n", &format!("\n{}", script::expand(RUN)));
    Suite::check(&[("t", &text)], &[]).expect("the output has a trace")
}

fn results(suite: &Suite) -> Vec<(String, Option<&str>)> {
    let runs = suite.runs.iter();
    Vec::from_iter(
        runs.map(|run| {
            (run.name(), run.trace.test.failure.as_ref().map(|failure| &*failure.message))
        }),
    )
}

#[test]
fn verbose_go_output_is_split_at_its_tests() {
    let suite = check(
        "=== RUN   TestA\nRUN\n--- PASS: TestA (1s)\n=== RUN   TestB\nRUN\n    \
         b_test.go:5: hello\n    b_test.go:9: no leader\n--- FAIL: TestB (1s)\n\
         === RUN   TestC\nRUN\n--- PASS: TestC (1s)\n\
         FAIL\nexit status 1\nFAIL\tlab/raft\t3.0s\n",
    );
    let expected = [("TestA", None), ("TestB", Some("b_test.go:9: no leader")), ("TestC", None)];
    assert_eq!(results(&suite), expected.map(|(name, failure)| (name.to_owned(), failure)));
    assert_eq!((suite.verdict(), suite.leading()), (Verdict::Failed, 1));
    assert_eq!(suite.untraced_failure, None);
}

#[test]
fn lab_prints_its_title_after_the_starts_and_its_message_after_the_result() {
    let suite = check(
        "\nRUN\nTest (3A): initial election ...\n  ... Passed --   3.0  3\nRUN\n\
         Test (3B): agreement ...\n--- FAIL: TestAgree3B (1s)\n    config.go:9: no leader\nFAIL\n",
    );
    let expected =
        [("Test (3A): initial election", None), ("TestAgree3B", Some("config.go:9: no leader"))];
    assert_eq!(results(&suite), expected.map(|(name, failure)| (name.to_owned(), failure)));

    let restart = check("\nRUN\nTest (3C): persistence ...\nRUN\n");
    assert_eq!((restart.runs.len(), restart.verdict()), (1, Verdict::Broken));
}

#[test]
fn event_may_interrupt_a_line_of_the_lab() {
    let event = script::expand("1 timer");
    let suite =
        check(&format!("\nRUN\n  ... Passed --{event} 3.0\nRUN\nFatal: {event}no leader\n"));
    let failures = Vec::from_iter(results(&suite).into_iter().map(|(_, failure)| failure));
    assert_eq!(failures, [None, Some("Fatal: no leader")]);
}

#[test]
fn threads_of_an_earlier_test_do_not_join_the_next_one() {
    let late = script::expand("7 state 9 leader");
    let suite = check(&format!("=== RUN   TestA\nRUN\n=== RUN   TestB\n{late}RUN\n{late}"));
    assert_eq!(suite.runs[1].trace.nodes, [1, 2]);
}

#[test]
fn tracer_may_print_a_start_only_for_a_restart() {
    let test = "=== RUN   Test\n1 state 1 follower\n2 state 1 follower";
    let suite = script::check(&format!("{test}\n1 start\n{test}\n{test}\n1 start"));
    let events = suite.runs.iter().map(|run| run.trace.steps.len());
    assert_eq!(Vec::from_iter(events), [3, 2, 3]);
}

#[test]
fn failure_is_quoted_in_the_words_of_each_framework() {
    let go_panic = "panic: index out of range\n\ngoroutine 7 [running]:\npanic({0x1})\n\t\
        /go/src/runtime/panic.go:1 +0x1\nlab.send()\n\t/lab/raft.go:42 +0x2\nexit status 2";
    let traceback = "Traceback (most recent call last):\n  File \"a.py\"\nKeyError: 3";
    for (ending, expected) in [
        (go_panic, "panic: index out of range, at raft.go:42"),
        ("12:00:00 lost an entry\nexit status 1\nFAIL\tlab\t1s", "12:00:00 lost an entry"),
        ("Fatal: no leader\n--- FAIL: TestA (1s)", "Fatal: no leader"),
        (traceback, "Traceback (most recent call last): KeyError: 3"),
        (
            "thread 'a' panicked at a.rs:1:1:\nno leader",
            "thread 'a' panicked at a.rs:1:1: no leader",
        ),
        ("java.lang.AssertionError: no leader", "java.lang.AssertionError: no leader"),
        ("FAIL", "FAIL"),
        ("\x1b[31m--- FAIL: TestA (1s)\x1b[0m", "--- FAIL: TestA (1s)"),
        ("a.py::test_a \x1b[1;31mFAILED\x1b[0m", "a.py::test_a FAILED"),
        ("=== 1 failed in 0.1s ===", "=== 1 failed in 0.1s ==="),
        ("[INFO] BUILD FAILURE", "[INFO] BUILD FAILURE"),
        ("signal: killed", "signal: killed"),
    ] {
        assert_eq!(results(&check(&format!("\nRUN\n{ending}\n")))[0].1, Some(expected));
    }
    assert_eq!(check("\nRUN\nFAILED to reach node 2, retrying\n").verdict(), Verdict::Ok);
}

#[test]
fn failure_without_a_trace_or_in_another_file_is_not_ok() {
    let suite =
        check("=== RUN   TestA\n--- FAIL: TestA (0s)\n=== RUN   TestB\nRUN\n--- PASS: TestB\n");
    assert_eq!(suite.verdict(), Verdict::Failed);
    assert!(suite.text().starts_with("FAILED"));

    let files = [("node", &*script::expand(RUN)), ("test", "--- FAIL: TestA (0s)\n")];
    assert_eq!(Suite::check(&files, &[]).unwrap().runs[0].verdict(), Verdict::Failed);
}

/// Returns the exit code and the JSON report.
fn run_command(arguments: &[&str], input: &[u8]) -> (i32, Value) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_raft-check"));
    command.args(["--json", "-"]).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut child = command.spawn().unwrap();
    // With a wrong argument, the program ends without reading.
    _ = child.stdin.take().unwrap().write_all(input);
    let output = child.wait_with_output().unwrap();
    (output.status.code().unwrap(), serde_json::from_slice(&output.stdout).unwrap())
}

#[test]
fn exit_code_follows_the_verdict_and_allow_silences_one_rule() {
    let two_mistakes = script::expand(
        "1 state 2 leader\n2 state 2 leader\n3 state 2 follower\n3 state 1 follower",
    );
    let input = two_mistakes.as_bytes();
    let (code, report) = run_command(&[], input);
    assert_eq!((code, &report["violations"][1]["rule"]), (1, &"term-grows".into()));
    let (code, report) = run_command(&["--allow", "election-safety"], input);
    assert_eq!((code, &report["violation"]["rule"]), (1, &"term-grows".into()));

    let both = ["--allow", "election-safety", "--allow=term-grows"];
    assert_eq!(run_command(&both, input).0, 0);
    let (code, report) = run_command(&both, format!("{two_mistakes}FAIL\n").as_bytes());
    assert_eq!((code, &report["verdict"]), (3, &"failed".into()));
    assert_eq!(run_command(&["--allow", "everything"], input).0, 2);

    let utf16 = "\u{feff}".encode_utf16().chain(two_mistakes.encode_utf16());
    assert_eq!(run_command(&[], &Vec::from_iter(utf16.flat_map(u16::to_le_bytes))).0, 1);
}

#[test]
fn restart_without_a_line_between_the_tests_is_reported_with_a_hint() {
    assert!(script::check(&format!("{RUN}\n{RUN}")).text().contains("If a new test begins here"));
}
