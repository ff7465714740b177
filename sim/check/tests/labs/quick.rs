//! The hunt as a student meets it. No result depends on how fast the machine is.

use crate::course::{LABS, Lab};
use serde_json::json;
use std::fs;

#[test]
#[ignore = "needs Go"]
fn each_style_of_lab_is_understood_and_replays() {
    for (style, _) in LABS {
        let report = Lab::new("style", style, &[]).hunt("--seed 2");
        assert_eq!(
            (&report["verdict"], &report["remarks"]),
            (&json!("ok"), &json!([])),
            "{report}"
        );
        let parts = json!(["elections", "log replication", "persistence", "snapshots"]);
        assert_eq!((&report["hunt"]["tested"], &report["hunt"]["replays"]), (&parts, &json!(true)));
        let skipped = report["skipped"].to_string();
        assert!(!skipped.contains("`log`") && !skipped.contains("`propose`"), "{skipped}");
    }
}

#[test]
#[ignore = "needs Go"]
fn bug_is_named_shrunk_and_saved_without_a_change_to_the_lab() {
    let lab = Lab::new("report", "classic", &["vote-is-not-saved"]);
    let files = || fs::read_dir(&lab.dir).unwrap().count();
    let files_before = files();
    let output = lab.raft_check("--for 10m");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{text}");
    for part in ["persist: Node", "without its vote", "shrunk from", "The seed replays"] {
        assert!(text.contains(part), "{text}");
    }
    let file = text.split("The trace is in ").nth(1).unwrap().split(". ").next().unwrap();
    let trace = fs::read_to_string(lab.root().join(file)).unwrap();
    let suite = raft_kv_check::Suite::check(&[(file, &trace)], &[]).unwrap();
    assert!(text.contains(&suite.runs[0].findings_text()));
    assert_eq!(fs::read_to_string(lab.dir.join("raft.go")).unwrap(), lab.source);
    assert_eq!(files(), files_before);
}

#[test]
#[ignore = "needs Go"]
fn unknown_names_are_asked_for() {
    let lab = Lab::new("names", "renamed", &[]);
    for (options, expected) in [
        ("", "--name votedFor=FIELD  for a field of Raft, one of: epoch, ballot"),
        ("--name votedFor=bullot", "no field, constant or handler 'bullot'"),
    ] {
        let output = lab.raft_check(options);
        let errors = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && errors.contains(expected), "{errors}");
    }
}
