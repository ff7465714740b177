//! The hunt as a student meets it. No result depends on how fast the machine is.

use crate::labs::course::Lab;
use serde_json::json;
use std::fs;

#[test]
#[ignore = "needs Go"]
fn each_style_of_lab_is_understood_and_replays() {
    // The other tests of this file read the labs `classic` and `renamed`.
    for style in ["gopath", "hidden", "noops", "actor"] {
        let report = Lab::new("style", style, &[]).hunt("--seed 2");
        assert_eq!(
            (&report["verdict"], &report["remarks"]),
            (&json!("ok"), &json!([])),
            "{report}"
        );
        let hunt = &report["hunt"];
        let parts = ["elections", "log replication", "persistence", "snapshots"];
        let parts = json!(parts[..if style == "gopath" { 3 } else { 4 }]);
        assert_eq!((&hunt["tested"], &hunt["replays"]), (&parts, &json!(true)), "{style}");
        let has_log = !report["skipped"].to_string().contains("`log`");
        let has_all_rules = hunt["leftOut"]["rules"] == json!([]);
        assert_eq!([has_log, has_all_rules], [style != "hidden"; 2], "{report}");
    }
}

#[test]
#[ignore = "needs Go"]
fn bug_is_named_shrunk_and_saved_without_a_change_to_the_lab() {
    // These habits cost no build of their own here.
    let habits =
        ["starts-a-generic-function", "starts-a-logger-once", "calls-its-last-applied-committed"];
    let lab = Lab::new("report", "classic", &[&["vote-is-not-saved"], &habits[..]].concat());
    let files = || fs::read_dir(&lab.dir).unwrap().count();
    let files_before = files();
    let output = lab.raft_check("--for 10m");
    let text = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(1), "{text}");
    for part in [
        "persist: Node",
        "without its vote",
        "in RequestVote]",
        "with the names commitIndex=commitPoint",
        "shrunk from",
        "The seed replays",
    ] {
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
fn unknown_names_cost_only_their_rules() {
    let lab = Lab::new("names", "renamed", &[]);
    let output = lab.raft_check("--seed 1 --name commitIndex=durable");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{text}");
    for part in ["only in part: persist, one-vote", "--name votedFor=FIELD", "such as: ballot"] {
        assert!(text.contains(part) && !text.contains("commit"), "{text}");
    }
    let output = lab.raft_check("--name votedFor=Ballot");
    let errors = String::from_utf8_lossy(&output.stderr);
    let is_refused = output.status.code() == Some(2);
    assert!(is_refused && errors.contains("no field or handler 'Ballot'"), "{errors}");
    assert!(errors.contains("Did you mean ballot?"), "{errors}");
}

/// Ctrl-C signals the whole group, and `kill` only the program itself. SIGTERM stands in for
/// SIGINT, which a test that runs in the background would inherit as ignored.
#[cfg(unix)]
#[test]
#[ignore = "needs Go"]
fn interrupted_hunt_leaves_nothing_behind() {
    use std::io::{BufRead as _, BufReader};
    use std::os::unix::process::CommandExt as _;
    use std::process::{Command, Stdio};

    let lab = Lab::new("interrupt", "classic", &[]);
    let temporary = lab.root().join("temporary files");
    fs::create_dir(&temporary).unwrap();
    for kill in ["kill -s TERM -- -$0", "kill -s KILL $0"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_raft-check"));
        command.args(["hunt", "--go", "src"]).current_dir(lab.root()).env("TMPDIR", &temporary);
        let mut hunt = command.process_group(0).stderr(Stdio::piped()).spawn().unwrap();
        let mut lines = BufReader::new(hunt.stderr.take().unwrap()).lines();
        assert!(lines.any(|line| line.unwrap().starts_with("Testing")));
        Command::new("sh").args(["-c", kill, &hunt.id().to_string()]).status().unwrap();
        assert!(!hunt.wait().unwrap().success());
        // The directory goes only after the last run has ended.
        let is_clean = (0..1200).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(50));
            fs::read_dir(&temporary).unwrap().next().is_none()
        });
        assert!(is_clean, "{kill}");
    }
}
