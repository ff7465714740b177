//! Journals with a key index, with erased values, and with changes from another member.

use super::case::Case;
use crate::backup::{cli, parse, text};
use crate::harness::wait_until;

#[test]
fn history_of_a_key_is_found_in_a_journal_with_an_index() {
    for mut case in Case::of_sole_members("indexed") {
        case.serve("data", &[]);
        case.assert_answers(1, "history");
    }
}

#[test]
fn purged_values_stay_erased_and_other_keys_can_be_undone() {
    for mut case in Case::of_sole_members("purged_key") {
        // The node of `begun` has the purge only in its log.
        for dir in ["begun", "complete"] {
            case.serve(dir, &[]);
            wait_until("the purge is complete", || case.path(dir).join("member/purged").exists());
            case.assert_answers(1, "history");
            let (revision, plans) = (case.recorded("deleted-at").to_string(), case.path("plans"));
            let undo = ["undo", revision.as_str(), "--yes", "--plan-dir", text(&plans)];
            let output = cli(&case.cluster, &undo);
            assert_eq!(output.code, 0, "{output:?}");
            assert_eq!(case.ask(1, "get other")[0]["value"], "kept");
        }
        case.assert_inspected("backup");
        parse(&case.restore(&["backup"], "restored"));
        case.serve("restored", &[]);
        case.assert_answers(1, "restored-history");
    }
}

#[test]
fn backfilled_history_is_served_without_the_member_that_it_came_from() {
    for mut case in Case::of_clusters("backfilled", 1) {
        case.cluster.start_node(2);
        case.assert_answers(2, "history");
    }
}
