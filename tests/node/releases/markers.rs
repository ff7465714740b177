//! The files with which a release has told the next start something still have their effect.

use super::RELEASES;
use super::case::{Case, assert_includes, assert_refused};
use crate::backup::{parse, text};
use crate::files::files;
use crate::harness::{CommandOutput, wait_until};
use crate::recover::await_hold;
use serde_json::json;
use std::fs;

#[track_caller]
fn assert_value(case: &Case, id: u64, command: &str, value: &str) {
    assert_eq!(case.ask(id, command)[0]["value"], value);
}

/// Starts node `id` twice, and checks that it is held each time. The first start moves the marker.
fn assert_stays_held(case: &mut Case, id: u64, reason: &str) {
    for _ in 0..2 {
        if case.cluster.running().contains(&id) {
            case.cluster.kill(id);
        }
        case.cluster.start_node(id);
        await_hold(&case.cluster, id, reason);
    }
}

/// Goes on with only the held node `id`, and checks that it serves `value` from its own log.
fn assert_goes_on_alone(case: &Case, id: u64, value: &str) {
    case.ask(id, "recover survivors --yes");
    assert_value(case, id, "get key", value);
}

#[test]
fn init_is_refused_beside_a_recorded_archive_and_its_permission_counts() {
    for mut case in Case::of_sole_members("waiting") {
        let advice = "raft-cli restore file:///backups/fixture";
        assert_refused(&case.run("init --data-dir archived"), 2, advice);
        for (dir, flag) in [
            ("permitted", "--no-bootstrap"),
            ("permitted-empty", "--archive=file:///backups/fixture"),
        ] {
            case.serve(dir, &[flag]);
            assert_eq!(case.ask(1, "set key value")[0]["revision"], 2);
        }
    }
}

#[test]
fn undo_history_that_was_given_up_stays_gone() {
    for mut case in Case::of_sole_members("undo_since") {
        for dir in ["off", "on"] {
            case.serve(dir, &[]);
            case.wait_until_ready(1);
            case.assert_answers(1, &format!("{dir}.answers"));
        }
    }
    // The log still has the value, so it is the marker that hides it.
    for mut case in Case::of_sole_members("undo_since") {
        fs::remove_file(case.path("on/member/undo-since")).unwrap();
        case.serve("on", &[]);
        case.wait_until_ready(1);
        assert_value(&case, 1, "history key", "given up");
    }
}

#[test]
fn restored_members_hold_a_member_of_their_source() {
    for mut case in Case::of_clusters("replaced", 3) {
        case.confirm(&["node-1", "node-2"]);
        case.cluster.start_node(1);
        case.cluster.start_node(2);
        assert_value(&case, 1, "get key", "backed up");
        case.cluster.start_node(3);
        await_hold(&case.cluster, 3, "replaced");
    }
}

#[test]
fn replaced_node_stays_held_with_its_data() {
    for mut case in Case::of_clusters("replaced", 3) {
        case.cluster.set_data_dir(3, case.path("stopped"));
        assert_stays_held(&mut case, 3, "replaced");
        assert_goes_on_alone(&case, 3, "only in the old cluster");
    }
}

/// Release 0.4 did not write this marker.
#[test]
fn unfenced_node_is_not_held_by_the_same_replacement() {
    for (release, _) in &RELEASES[1..] {
        let mut case = Case::of_cluster(release, "replaced", 3);
        case.confirm(&["node-1", "node-2", "unfenced"]);
        case.cluster.set_data_dir(3, case.path("unfenced"));
        case.cluster.start_node(1);
        case.cluster.start_node(2);
        assert_value(&case, 1, "get key", "backed up");
        case.cluster.start_node(3);
        let is_report = |line: &str| line.contains("meant to replace this cluster");
        case.cluster.diagnostics(3).wait_for("the report of the replacement", is_report);
        case.wait_until_applied(3);
        assert_value(&case, 3, "get key --local", "only in the old cluster");
    }
}

#[test]
fn restored_copy_makes_its_revision_jump_once() {
    for mut case in Case::of_sole_members("copied") {
        case.serve("pending", &[]);
        assert_value(&case, 1, "get key", "value");
        let revision = case.ask(1, "set later value")[0]["revision"].as_u64();
        assert!(revision > Some(1_000_000_000_000), "{revision:?}");

        case.assert_inspected("backup");
        parse(&case.restore(&["backup"], "restored"));
        for dir in ["jumped", "restored"] {
            case.serve(dir, &[]);
            case.assert_answers(1, "state");
            let last = case.recorded("backup.inspected")["revision"].as_u64().unwrap();
            assert_eq!(case.ask(1, "set next value")[0]["revision"], last + 1, "{dir}");
        }
    }
}

/// Starts node `id` without the others, and returns whether it is unconfirmed.
fn starts_unconfirmed(case: &mut Case, id: u64) -> bool {
    case.cluster.start_node(id);
    case.wait_until_applied(id);
    let reasons = case.status(id)["not_ready"].clone();
    case.cluster.kill(id);
    reasons.as_array().unwrap().contains(&json!("unconfirmed"))
}

#[test]
fn place_and_markers_decide_whether_a_node_is_confirmed() {
    for mut case in Case::of_clusters("unconfirmed", 3) {
        // Only its place shows that node 3 was copied. Node 2 has the marker `confirm`.
        assert_eq!([2, 3].map(|id| starts_unconfirmed(&mut case, id)), [false, true]);
    }
    for mut case in Case::of_clusters("unconfirmed", 3) {
        for id in [1, 3] {
            fs::remove_file(case.path(&format!("node-{id}/member/place"))).unwrap();
        }
        // Node 1 has the marker `unconfirmed`.
        assert_eq!([1, 3].map(|id| starts_unconfirmed(&mut case, id)), [true, false]);
    }
}

#[test]
fn recollection_shows_a_fork_that_the_logs_do_not() {
    for mut case in Case::of_clusters("lost_writes", 3) {
        case.confirm(&["node-1", "node-2"]);
        case.cluster.start_node(1);
        case.cluster.start_node(2);
        assert_value(&case, 1, "get key", "written with node 2");
        case.cluster.start_node(3);
        await_hold(&case.cluster, 3, "lost_writes");
        wait_until("the alarm", || case.status(1)["alarms"] == case.recorded("alarms"));
    }
}

#[test]
fn node_with_lost_writes_stays_held_and_the_majority_keeps_its_alarm() {
    for mut case in Case::of_clusters("lost_writes", 3) {
        case.cluster.set_data_dir(3, case.path("stopped"));
        assert_stays_held(&mut case, 3, "lost_writes");
        case.cluster.kill(3);
        parse(&case.run("export --json --data-dir stopped exported"));
        parse(&case.restore(&["exported", "--copy", "--discard-newer"], "saved"));
        case.serve("saved", &[]);
        assert_value(&case, 1, "get key", "written with node 3");

        case.cluster.kill(1);
        case.cluster.set_data_dir(1, case.path("alarmed"));
        case.cluster.start_node(1);
        case.wait_until_applied(1);
        assert_eq!(case.status(1)["alarms"], case.recorded("alarms"));
    }
}

/// No later release writes this marker.
#[test]
fn superseded_node_stays_held_with_its_data() {
    let mut case = Case::of_cluster("0.4.0", "superseded", 3);
    assert_stays_held(&mut case, 1, "replaced");
    assert_goes_on_alone(&case, 1, "only in the second cluster");
}

#[test]
fn diverged_node_stays_held() {
    for mut case in Case::of_clusters("diverged", 3) {
        assert_stays_held(&mut case, 3, "diverged");
    }
}

#[test]
fn quarantined_files_are_salvaged_and_deleted_after_a_resync() {
    for mut case in Case::of_clusters("quarantined", 3) {
        assert_refused(&case.run("init --data-dir node-3"), 2, "--salvage");
        parse(&case.run("export --json --salvage --data-dir node-3 salvaged"));
        let summary = parse(&case.run("inspect salvaged --json"));
        assert_includes(&summary, &case.recorded("salvaged"), "the salvaged writes");

        case.confirm(&["node-1", "node-2"]);
        (1..=3).for_each(|id| case.cluster.start_node(id));
        // The node deletes them only if `cluster-incarnation` names the cluster that resyncs it.
        wait_until("the files are deleted", || files(&case.path("node-3"), "corrupt-").is_empty());
        case.wait_until_applied(3);
        case.assert_answers(3, "state");
    }
}

#[test]
fn interrupted_restore_is_repeated_undone_or_finished() {
    for mut case in Case::of_sole_members("interrupted") {
        let start = CommandOutput::run(&mut case.sole_member("restoring", &[]));
        assert_refused(&start, 1, "did not finish");
        parse(&case.restore(&["backup"], "restoring"));
        // The replacement was incomplete in `staged`, and whole in `swapping`.
        for (dir, value) in
            [("restoring", "backed up"), ("staged", "later"), ("swapping", "backed up")]
        {
            case.serve(dir, &[]);
            assert_value(&case, 1, "get key", value);
            assert!(!case.path(dir).join("member.replacement").exists(), "{dir}");
        }
        let mut entries = fs::read_dir(case.path("swapping")).unwrap().map(|it| it.unwrap().path());
        let earlier = entries.find(|path| text(path).contains("before-restore-")).unwrap();
        case.serve(text(&earlier), &[]);
        assert_value(&case, 1, "get key", "later");
    }
}

#[test]
fn interrupted_move_of_the_log_is_finished() {
    for mut case in Case::of_sole_members("interrupted") {
        case.serve("moving", &["--wal-dir=wal"]);
        assert_value(&case, 1, "get key", "later");
        assert_eq!(files(&case.path("moving"), "wal-dir"), [case.path("moving/member/wal-dir")]);
    }
}
