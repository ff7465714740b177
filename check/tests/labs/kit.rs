//! The kit for labrpc, added to each style of lab as the guide says, under the ordinary tests.

use crate::labs::course::{Lab, edits};
use raft_kv_check::{Body, Rule, Suite};
use std::thread;

fn check(output: &str) -> Suite {
    let start = output.floor_char_boundary(2_000);
    Suite::check(&[("run.log", output)], &[])
        .unwrap_or_else(|error| panic!("{error}\n{}", &output[..start]))
}

/// The tests use the real clock, so on a busy machine they may fail, or earn a remark.
#[test]
#[ignore = "needs Go"]
fn each_style_of_lab_gets_a_full_verdict() {
    thread::scope(|scope| {
        for style in edits().into_iter().filter(|edit| edit.name == "kit").map(|edit| edit.lab) {
            scope.spawn(move || {
                let output = Lab::new("verdict", &style, &["kit"]).go_test("Rejoin|Snapshots");
                let suite = check(&output);
                let text = suite.text();
                assert!(suite.runs.len() == 2 && !output.contains("labgob"), "{style}: {text}");
                for run in &suite.runs {
                    let is_clean = run.report.violations.is_empty() && run.trace.unread.is_empty();
                    assert!(is_clean, "{style}: {text}");
                    let is_other = |body: &Body| matches!(body, Body::Other { .. });
                    assert!(!run.trace.messages.iter().any(|it| is_other(&it.body)), "{style}");
                    assert!(!run.report.skipped.iter().any(|it| it.reason.starts_with("no state")));
                }
                println!("{style}: {}", text.lines().take(2).collect::<Vec<_>>().join("; "));
            });
        }
    });
}

#[test]
#[ignore = "needs Go"]
fn mistakes_at_the_border_of_raft_are_named() {
    for (bug, test, rule) in [
        ("reply-is-reused", "Rejoin", Rule::ReadReply),
        ("start-returns-a-position", "Snapshots", Rule::StartIndex),
        ("snapshot-is-lost-after-a-restart", "Snapshots", Rule::KeepSnapshot),
    ] {
        let suite = check(&Lab::new("border", "classic", &[bug, "kit"]).go_test(test));
        let violations = &suite.runs[0].report.violations;
        assert!(violations.iter().any(|found| found.rule == rule), "{bug}: {}", suite.text());
    }
}

#[test]
#[ignore = "needs Go"]
fn warnings_of_labgob_are_the_same_with_the_kit() {
    for (bug, warning) in [
        ("reply-is-reused", "labgob warning: non-default field Term"),
        ("lower-case-field", "labgob error: lower-case field hint"),
    ] {
        for edits in [&[bug][..], &[bug, "kit"]] {
            let output = Lab::new("warning", "classic", edits).go_test("Elections");
            assert!(output.contains(warning) && !output.contains("panic"), "{edits:?}");
        }
    }
}
