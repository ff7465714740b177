//! The hunt on planted bugs, on broken labs, and on correct ones.

use crate::labs::course::{Edit, LABS, Lab, edits, names_function, places_of_finding};
use serde_json::json;
use std::thread;

fn bugs() -> Vec<Edit> {
    let is_bug = |edit: &Edit| !edit.functions.is_empty();
    edits().into_iter().filter(is_bug).collect()
}

/// Returns the bugs of one part that the hunt misses, or whose function it does not name.
fn hunt_bugs(part: &str, duration: &str) -> Vec<String> {
    let mut missed = Vec::new();
    for bug in bugs().into_iter().filter(|bug| bug.part == part) {
        let report = Lab::new("bug", &bug.lab, &[&bug.name]).hunt(&format!("--for {duration}"));
        let hunt = &report["hunt"];
        let places = places_of_finding(&report, &bug);
        println!(
            "{}: {} {} at seed {} of {}, {} steps, replays: {}, failure: {} {}, places: {places:?}",
            bug.name,
            report["verdict"],
            report["violation"]["rule"],
            hunt["seed"],
            hunt["seeds"],
            hunt["steps"].as_array().map_or(0, Vec::len),
            hunt["replays"],
            hunt["failure"],
            report["message"]
        );
        let has_verdict = match part {
            "Safe" => report["verdict"] != "broken",
            _ => report["verdict"] != "ok",
        };
        if !has_verdict || !places.is_some_and(|places| names_function(&places, &bug)) {
            missed.push(bug.name);
        }
    }
    missed
}

#[test]
#[ignore = "needs Go"]
fn bugs_of_the_tuning_are_found() {
    assert_eq!(hunt_bugs("Tuning", "10m"), [""; 0]);
}

#[test]
#[ignore = "needs Go"]
fn deadline_that_is_put_off_is_named_like_a_timer() {
    let report = Lab::new("timer", "classic", &["former-leader-has-no-timer"]).hunt("--for 10m");
    let details = report["hunt"]["details"].to_string();
    for part in ["election timer (deadline)", "runs out only at", "in becomeLeader"] {
        assert!(details.contains(part), "{details}");
    }
}

#[test]
#[ignore = "needs Go"]
fn safe_mistakes_earn_a_remark() {
    assert_eq!(hunt_bugs("Safe", "1m"), [""; 0]);
}

#[test]
#[ignore = "needs Go"]
fn correct_labs_get_no_finding() {
    for (style, _) in LABS {
        let report = Lab::new("correct", style, &[]).hunt("--for 30s");
        println!("{style}: {} seeds", report["hunt"]["seeds"]);
        // A remark would have made the hunt save a run.
        assert_eq!((&report["verdict"], &report["hunt"]["seed"]), (&json!("ok"), &json!(null)));
        assert_eq!(report["hunt"]["leftOut"]["rules"] == json!([]), style != "hidden", "{report}");
    }
}

#[test]
#[ignore = "needs Go"]
fn correct_labs_with_other_habits_get_no_finding() {
    let mut accused = Vec::new();
    for edit in edits().iter().filter(|edit| edit.part == "Correct labs with other habits") {
        let lab = Lab::new("habit", &edit.lab, &[&edit.name]);
        let options = &edit.expected[0];
        let report = lab.hunt(&format!("--for 3s {options}"));
        let is_clean = report["verdict"] == "ok" && report["hunt"]["seed"].is_null();
        let is_whole = report["hunt"]["tested"].as_array().is_some_and(|parts| parts.len() == 4)
            && report["hunt"]["leftOut"]["rules"] == json!([]);
        let replays = || lab.hunt(&format!("--seed 1 {options}"))["hunt"]["replays"] == true;
        if !(is_clean && is_whole && replays()) {
            println!("{}: {report}", edit.name);
            accused.push(edit.name.clone());
        }
    }
    assert_eq!(accused, [""; 0]);
}

#[test]
#[ignore = "needs Go"]
fn what_cannot_be_read_is_left_out_and_accuses_nobody() {
    for (edit, reason) in [
        ("has-a-commit-index-that-means-something-else", "commitIndex contradicts a run without"),
        ("has-only-a-misleading-name-for-commits", "such as: safe."),
        ("queues-what-it-calls-committed", "both lastCommitted and safe could be it"),
        ("hides-its-snapshot-index", "--name snapshotIndex=FIELD"),
    ] {
        let report = Lab::new("gap", "classic", &[edit]).hunt("--for 3s");
        let hunt = &report["hunt"];
        assert!(report["verdict"] == "ok" && hunt["seed"].is_null(), "{report}");
        assert!(hunt["leftOut"]["reasons"].to_string().contains(reason), "{report}");
    }
}

#[test]
#[ignore = "needs Go"]
fn name_that_the_lab_does_not_have_is_refused() {
    let lab = Lab::new("typo", "classic", &[]);
    for (name, expected) in [
        ("leader=Typo", "'Typo' is neither a constant of the lab nor a value"),
        ("leader=leader", "Did you mean Leader?"),
        ("success=Success:Yes", "'Yes' is neither a constant of the lab nor a value"),
        ("votedfor=votedFor", "Did you mean votedFor?"),
    ] {
        let report = lab.hunt(&format!("--seed 1 --name {name}"));
        assert!(report["message"].as_str().is_some_and(|it| it.contains(expected)), "{report}");
    }
}

#[test]
#[ignore = "needs Go"]
fn hint_is_printed_once_and_can_be_pasted_into_a_shell() {
    let lab = Lab::new("hint", "classic", &["keeps-unusual-names-for-each-peer"]);
    let output = lab.raft_check("--for 1s");
    let text = String::from_utf8([output.stderr, output.stdout].concat()).unwrap();
    assert_eq!(text.matches("such as: 'others[].has'").count(), 1, "{text}");
    let report = lab.hunt("--seed 1 --name matchIndex=others[].has");
    assert_eq!(report["hunt"]["leftOut"]["rules"], json!([]), "{report}");
}

#[test]
#[ignore = "needs Go"]
fn race_can_be_allowed() {
    let lab = Lab::new("allow", "columns", &["entries-share-the-log"]);
    let hunt = &lab.hunt("--for 10m")["hunt"];
    assert!(hunt["advice"].to_string().contains("--allow shared-entries"), "{hunt}");
    let report = lab.hunt(&format!("--seed {} --allow shared-entries", hunt["seed"]));
    assert_eq!(report["verdict"], "ok", "{report}");
}

#[test]
#[ignore = "needs Go"]
fn lab_is_tested_for_what_it_has_so_far() {
    for (edit, parts) in [
        ("only-elections", json!(["elections"])),
        ("no-persistence", json!(["elections", "log replication"])),
        ("kit", json!(["elections", "log replication", "persistence", "snapshots"])),
    ] {
        let report = Lab::new("part", "classic", &[edit]).hunt("--for 3s");
        assert_eq!(
            (&report["verdict"], &report["hunt"]["tested"]),
            (&json!("ok"), &parts),
            "{report}"
        );
    }
    let report =
        Lab::new("part", "classic", &["only-elections", "counts-old-votes"]).hunt("--for 10m");
    assert_eq!(report["violation"]["rule"], "win-election");
}

#[test]
#[ignore = "needs Go"]
fn lab_that_cannot_run_is_reported_with_its_line() {
    for edit in edits().iter().filter(|edit| edit.part.starts_with("Labs that cannot run")) {
        let lab = Lab::new("broken", &edit.lab, &[&edit.name]);
        let report = lab.hunt("--for 10m");
        let line = lab.source.lines().position(|line| line.ends_with("// here")).unwrap() + 1;
        let said = format!("{} {}", report["hunt"]["failure"], report["message"]);
        println!("{}: {said}", edit.name);
        assert!(places_of_finding(&report, edit).is_some(), "{said}");
        assert!(said.contains(&format!("raft.go:{line}")), "{said}");
        assert!(report["hunt"].is_null() || report["hunt"]["advice"].is_string(), "{said}");
    }
}

#[test]
#[ignore = "a measurement"]
fn measure_held_out_bugs() {
    println!("missed: {:?}", hunt_bugs("Held out", "1m"));
}

/// The tests mostly sleep, so all run at once.
#[test]
#[ignore = "a measurement"]
fn measure_bugs_that_pass_ordinary_tests() {
    thread::scope(|scope| {
        for bug in bugs() {
            scope.spawn(move || {
                let output = Lab::new("ordinary", &bug.lab, &[&bug.name]).go_test("Test");
                assert!(output.contains("=== RUN"), "{output}");
                let result = if output.contains("\nPASS\n") { "passes" } else { "fails" };
                println!("{}: {}: {result}", bug.part, bug.name);
            });
        }
    });
}
