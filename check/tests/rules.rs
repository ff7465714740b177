//! Short traces for what the example's runs do not show: rare mistakes, and permitted variations.

use crate::script;
use raft_kv_check::{Rule, Run};

/// Expects the first violation to be `rule`, at the line that ends in `!`.
#[track_caller]
fn assert_verdict(rule: Option<Rule>, script: &str) {
    let suite = script::check(script);
    let Run { trace, report } = &suite.runs[0];
    let found = report.violations.first().map(|first| (first.rule, trace.steps[first.step].line));
    let marked = script.lines().position(|line| line.ends_with('!')).map(|index| index + 1);
    assert_eq!(found, rule.zip(marked), "{}", suite.text());
}

#[test]
fn states_alone_show_each_property_of_figure_3() {
    let script = "1 state 2 leader
        2 state 2 leader!";
    assert_verdict(Some(Rule::ElectionSafety), script);
    let script = r#"1 state 2 leader "log":[1,1]
        1 state 2 leader "log":[1,2]!"#;
    assert_verdict(Some(Rule::LeaderAppendOnly), script);
    let script = r#"1 state 3 follower "log":[1,3]
        2 state 3 follower "log":[2,3]!"#;
    assert_verdict(Some(Rule::LogMatching), script);
    let script = r#"1 state 1 follower "log":[{"term":1,"command":"a"}]
        2 state 1 follower "log":[{"term":1,"command":"b"}]!"#;
    assert_verdict(Some(Rule::LogMatching), script);
    let script = r#"1 state 1 leader "log":[1],"commitIndex":1
        2 state 2 leader "log":[]!"#;
    assert_verdict(Some(Rule::LeaderCompleteness), script);
    let script = r#"1 state 2 follower "log":[1],"commitIndex":1
        2 state 2 follower "log":[2],"commitIndex":1!"#;
    assert_verdict(Some(Rule::StateMachineSafety), script);
    let script = r#"1 state 1 follower
        1 apply "index":1,"command":"a"
        2 apply "index":1,"command":"b"!"#;
    assert_verdict(Some(Rule::StateMachineSafety), script);
}

#[test]
fn term_never_decreases() {
    assert_verdict(Some(Rule::TermGrows), "1 state 2 follower\n1 state 1 follower!");
}

#[test]
fn second_vote_is_found_without_voted_for_and_across_a_restart() {
    let script = r#"1 state 1 follower
        1 recv 2 RequestVote 1
        1 send 2 RequestVoteReply 1 "voteGranted":true
        2 recv 1 RequestVoteReply 1 "voteGranted":true
        1 start
        1 state 1 follower
        1 recv 3 RequestVote 1
        1 send 3 RequestVoteReply 1 "voteGranted":true!"#;
    assert_verdict(Some(Rule::OneVote), script);
}

#[test]
fn repeated_vote_counts_once_unless_the_membership_changes() {
    let script = r#"1 state 1 candidate
        1 send 3 RequestVote 1
        1 send 4 RequestVote 1
        1 recv 2 RequestVoteReply 1 "voteGranted":true
        1 recv 2 RequestVoteReply 1 "voteGranted":true
        1 state 1 leader!"#;
    assert_verdict(Some(Rule::WinElection), script);
    assert_verdict(None, &format!("{script}\n2 membership"));
}

#[test]
fn candidate_yields_to_the_leader_of_its_term_and_may_record_it_as_its_vote() {
    let script = r#"1 state 1 candidate "votedFor":1
        1 recv 2 AppendEntries 1 "prevLogIndex":0
        1 send 2 AppendEntriesReply 1 "success":true!"#;
    assert_verdict(Some(Rule::YieldToLeader), script);
    assert_verdict(None, &format!("{script}\n1 state 1 follower \"votedFor\":2"));
}

#[test]
fn former_leader_may_send_late_but_not_in_its_new_term() {
    let script = r#"1 state 1 leader "log":[1]
        1 state 2 follower "log":[]
        1 send 2 AppendEntries 1 "prevLogIndex":1,"prevLogTerm":1
        1 send 2 AppendEntries 2 "prevLogIndex":0!"#;
    assert_verdict(Some(Rule::RequestFields), script);
}

#[test]
fn reply_may_keep_the_old_term_if_it_names_its_request() {
    let script = r#"1 state 2 candidate
        2 state 1 follower
        1 send 2 RequestVote 2
        2 recv 1 RequestVote 2
        2 send 1 RequestVoteReply 1 "voteGranted":true,"requestTerm":2
        2 state 2 follower
        1 recv 2 RequestVoteReply 1 "voteGranted":true,"requestTerm":2
        1 state 2 leader"#;
    assert_verdict(None, script);
}

#[test]
fn commit_needs_a_majority_even_if_replies_have_no_index() {
    let script = r#"1 state 1 leader "log":[1,1]
        1 send 2 AppendEntries 1 "prevLogIndex":0,"entries":[1]
        1 recv 2 AppendEntriesReply 1 "success":true
        1 state 1 leader "commitIndex":1
        1 state 1 leader "commitIndex":2!"#;
    assert_verdict(Some(Rule::CommitMajority), script);
}

#[test]
fn entries_are_applied_once_and_after_their_commit_but_no_ops_may_be_skipped() {
    let start = r#"1 state 1 follower "commitIndex":3
        1 apply "index":1
        1 apply "index":3"#;
    assert_verdict(None, start);
    assert_verdict(Some(Rule::Apply), &format!("{start}\n1 apply \"index\":3!"));
    assert_verdict(Some(Rule::Apply), &format!("{start}\n1 apply \"index\":4!"));
}

#[test]
fn snapshot_that_matches_the_log_must_keep_the_later_entries() {
    let script = r#"1 state 1 follower "log":[1,1,1]
        1 recv 2 AppendEntries 1 "prevLogIndex":3,"prevLogTerm":1
        1 recv 2 InstallSnapshot 1 "lastIncludedIndex":2,"lastIncludedTerm":1
        1 state 1 follower "lastIncludedIndex":2,"lastIncludedTerm":1,"log":[]!"#;
    assert_verdict(Some(Rule::Truncate), script);
}

#[test]
fn crash_may_lose_a_vote_that_nobody_received() {
    let script = r#"1 state 1 follower "votedFor":-1
        1 recv 2 RequestVote 1
        1 state 1 follower "votedFor":2
        1 send 2 RequestVoteReply 1 "voteGranted":true
        1 start
        1 state 1 follower "votedFor":-1!"#;
    assert_verdict(None, script);
    let delivered = format!("{script}\n2 recv 1 RequestVoteReply 1 \"voteGranted\":true");
    assert_verdict(Some(Rule::Persist), &delivered);
}

#[test]
fn higher_term_is_not_forgotten_when_the_candidate_raises_its_own() {
    let election = |term| {
        format!(
            "1 state {term} candidate\n1 recv 2 RequestVoteReply 9 \"voteGranted\":false\n\
             1 state {term} candidate\n"
        )
    };
    assert_verdict(None, &(election(2) + &election(3) + "1 state 9 follower"));
    let script = String::from_iter((2..5).map(election)).replacen("false", "false!", 1);
    assert_verdict(Some(Rule::AdoptTerm), &script);
}

#[test]
fn only_a_node_that_may_have_a_leader_can_ignore_the_term_of_a_candidate() {
    let script = |role| {
        let ignored = format!("1 recv 2 RequestVote 9!\n1 state 2 {role}\n");
        format!("1 state 2 {role}\n{}", ignored.repeat(3))
    };
    assert_verdict(Some(Rule::AdoptTerm), &script("candidate"));
    assert_verdict(None, &script("follower"));
}

#[test]
fn candidate_that_keeps_refusing_the_leader_of_its_term_has_not_yielded() {
    let refusal = r#"1 recv 2 AppendEntries 1 "prevLogIndex":0!
        1 state 1 candidate
        1 send 2 AppendEntriesReply 1 "success":false
        "#;
    let script = format!("1 state 1 candidate\n{}", refusal.repeat(3));
    assert_verdict(Some(Rule::YieldToLeader), &script);
}

#[test]
fn skipped_entry_is_found_by_its_command_or_because_another_node_applies_it() {
    let skip = r#"1 apply "index":1
        1 apply "index":3!"#;
    let state = |log| format!("1 state 1 follower \"commitIndex\":3,\"log\":{log}\n{skip}");
    assert_verdict(Some(Rule::Apply), &state(r#"[1,{"term":1,"command":"b"},1]"#));
    assert_verdict(None, &state("[1,1,1]"));
    assert_verdict(Some(Rule::Apply), &(state("[1,1,1]") + "\n2 apply \"index\":2"));
}

#[test]
fn no_op_is_not_skipped_because_another_node_applies_a_different_entry_in_its_place() {
    let script = r#"1 state 2 follower "commitIndex":3,"log":[1,2,{"term":2,"command":"b"}]
        1 apply "index":1
        1 apply "index":3,"command":"b"
        2 state 2 follower "commitIndex":2,"log":[1,{"term":1,"command":"a"}]!
        2 apply "index":1
        2 apply "index":2,"command":"a""#;
    assert_verdict(Some(Rule::StateMachineSafety), script);
}

#[test]
fn snapshot_moves_the_state_machine_forward_but_never_back() {
    let start = r#"2 state 1 follower "commitIndex":9
        2 apply "index":1
        2 apply "index":2
        1 state 1 follower "commitIndex":9
        1 apply "index":1
        1 apply-snapshot "index":5"#;
    assert_verdict(None, &format!("{start}\n1 apply \"index\":6"));
    assert_verdict(Some(Rule::Apply), &format!("{start}\n1 apply \"index\":2!"));
    assert_verdict(Some(Rule::Apply), &format!("{start}\n1 apply-snapshot \"index\":4!"));
}

#[test]
fn leader_may_count_what_its_follower_really_has_in_its_term() {
    let script = |term, log| {
        format!(
            r#"1 state 2 leader "log":[2,2],"matchIndex":[0,0]
            2 state 2 follower "log":{log}
            2 recv 1 AppendEntries {term} "prevLogIndex":1,"prevLogTerm":2
            2 state 2 follower
            1 recv 2 AppendEntriesReply 2 "success":true,"matchIndex":1
            1 state 2 leader "matchIndex":[0,2],"commitIndex":2!"#
        )
    };
    assert_verdict(None, &script(2, "[2,2]"));
    assert_verdict(Some(Rule::MatchIndex), &script(2, "[2]"));
    // The follower has not heard from this leader.
    assert_verdict(Some(Rule::MatchIndex), &script(1, "[2,2]"));
}

#[test]
fn follower_may_drop_old_entries_only_if_its_leader_lacks_them() {
    let script = |leaders, own| {
        format!(
            r#"1 state 2 leader "log":{leaders}
            2 state 2 follower "log":{own}
            2 recv 1 AppendEntries 2 "prevLogIndex":1,"prevLogTerm":1
            2 state 2 follower "log":[1]!"#
        )
    };
    assert_verdict(None, &script("[1]", "[1,1]"));
    assert_verdict(Some(Rule::Truncate), &script("[1,1]", "[1,1]"));
    assert_verdict(Some(Rule::Truncate), &script("[1]", "[1,2]"));
}

#[test]
fn entries_that_stay_after_a_conflict_are_not_blamed_on_their_old_request() {
    let script = |log| {
        format!(
            r#"1 state 1 follower "log":[]
            1 recv 2 AppendEntries 1 "prevLogIndex":0,"entries":[1,1,1]
            1 state 2 follower "log":[1,1,1]
            1 recv 3 AppendEntries 2 "prevLogIndex":1,"prevLogTerm":1,"entries":[2]
            1 state 2 follower "log":{log}"#
        )
    };
    assert_verdict(None, &script("[1,2]"));
    assert_verdict(Some(Rule::Truncate), &script("[1,2,1]!"));
}

#[test]
fn false_success_is_a_violation_unless_the_leader_is_seen_to_ignore_it() {
    let script = |before, after| {
        format!(
            r#"1 state 1 leader "log":[1]{before}
            2 state 1 follower "log":[]
            2 recv 1 AppendEntries 1 "prevLogIndex":1,"prevLogTerm":1
            2 send 1 AppendEntriesReply 1 "success":true,"matchIndex":1!
            1 recv 2 AppendEntriesReply 1 "success":true,"matchIndex":1
            1 state 1 leader "commitIndex":0{after}"#
        )
    };
    let [nothing, all] = [r#","matchIndex":[0,0]"#, r#","matchIndex":[0,1]"#];
    assert_verdict(None, &script(nothing, nothing));
    assert_verdict(Some(Rule::ConsistencyCheck), &script(nothing, all));
    assert_verdict(Some(Rule::ConsistencyCheck), &script("", ""));
}

#[test]
fn node_that_is_blocked_may_not_have_shown_its_commit_index() {
    let script = r#"1 state 1 follower "commitIndex":0
        1 apply "index":1!"#;
    assert_verdict(Some(Rule::Apply), script);
    assert_verdict(None, &format!("{script}\n1 blocked"));
}

#[test]
fn violation_is_placed_where_its_variable_was_written() {
    let suite = script::check(
        r#"1 state 2 follower "log":[]
        1 state 1 follower "at":"unlock","written":{"role":"stepDown","term":"restore"}"#,
    );
    let Run { trace, report } = &suite.runs[0];
    assert_eq!(trace.source(report.violations[0].step), Some("restore"));
}

#[test]
fn conflicting_snapshot_replaces_the_whole_log_unless_its_leader_is_stale() {
    let script = |term, log| {
        format!(
            r#"1 state {term} follower "log":[1,1,1]
            1 recv 2 InstallSnapshot 2 "lastIncludedIndex":2,"lastIncludedTerm":2
            1 state {term} follower "lastIncludedIndex":2,"lastIncludedTerm":2,"log":{log}!"#
        )
    };
    assert_verdict(None, &script(2, "[]"));
    assert_verdict(Some(Rule::Snapshot), &script(2, "[1]"));
    assert_verdict(Some(Rule::RejectStale), &script(3, "[]"));
}

#[test]
fn own_snapshot_ends_at_a_committed_entry_and_has_its_term() {
    let script = |index, term| {
        format!(
            r#"1 state 2 follower "log":[1,1],"commitIndex":1
            1 state 2 follower "lastIncludedIndex":{index},"lastIncludedTerm":{term},"log":[1]!"#
        )
    };
    assert_verdict(None, &script(1, 1));
    assert_verdict(Some(Rule::Snapshot), &script(1, 2));
    assert_verdict(Some(Rule::Snapshot), &script(2, 1));
}

#[test]
fn terms_never_fall_within_a_log() {
    assert_verdict(Some(Rule::LogMatching), r#"1 state 2 follower "log":[2,1]!"#);
}

#[test]
fn reply_arrives_as_it_was_sent() {
    let script = |sent, received| {
        format!(
            r#"2 state 1 follower
            2 send 1 RequestVoteReply 1 "voteGranted":false
            2 send 1 RequestVoteReply 1 {sent}
            1 recv 2 RequestVoteReply 1 {received}!"#
        )
    };
    let [granted, refused] = [r#""voteGranted":true"#, r#""voteGranted":false"#];
    assert_verdict(Some(Rule::ReadReply), &script(refused, granted));
    assert_verdict(None, &script(refused, refused));
    // The two ends print different optional fields.
    assert_verdict(None, &script(granted, r#""voteGranted":true,"requestTerm":1"#));
}

/// Threads can print a receive before the send that has caused it.
#[test]
fn reply_that_is_printed_before_its_send_has_not_changed() {
    let script = r#"2 state 1 follower
        2 send 1 RequestVoteReply 1 "voteGranted":false
        1 recv 2 RequestVoteReply 1 "voteGranted":true
        1 send 2 RequestVote 1
        2 recv 1 RequestVote 1
        2 send 1 RequestVoteReply 1 "voteGranted":true"#;
    assert_verdict(None, script);
}

#[test]
fn service_is_told_the_index_of_its_command() {
    let script = |index, command| {
        format!(
            r#"1 state 1 leader "log":[{{"term":1,"command":"a"}}]
            1 propose "index":{index},"term":1,"command":"{command}"!
            1 state 1 leader "firstIndex":2,"log":[{{"term":1,"command":"b"}}]"#
        )
    };
    assert_verdict(None, &script(2, "b"));
    assert_verdict(None, &script(3, "never stored"));
    assert_verdict(Some(Rule::StartIndex), &script(1, "b"));
    assert_verdict(Some(Rule::StartIndex), &script(3, "b"));
}

#[test]
fn later_save_keeps_the_snapshot() {
    let script = |first, between, second| {
        format!(
            r#"1 state 1 follower "log":[1],"commitIndex":1
            1 state 1 follower "lastIncludedIndex":1,"lastIncludedTerm":1,"log":[]
            1 state 1 follower "snapshotBytes":{first}
            {between}
            1 state 2 follower "snapshotBytes":{second}!"#
        )
    };
    assert_verdict(None, &script(9, "", 9));
    assert_verdict(None, &script(0, "", 9));
    assert_verdict(Some(Rule::KeepSnapshot), &script(9, "", 0));
    assert_verdict(Some(Rule::KeepSnapshot), &script(0, "1 start", 0));
}

#[test]
fn follower_is_not_blamed_for_a_second_leader_of_its_term() {
    let suite = script::check(
        r#"3 state 1 follower
        3 recv 1 AppendEntries 1
        3 send 1 AppendEntriesReply 1 "success":true
        3 recv 2 AppendEntries 1
        3 send 2 AppendEntriesReply 1 "success":true"#,
    );
    assert_eq!(suite.runs[0].report.violations, []);
}

#[test]
fn vote_that_survives_its_term_is_called_kept() {
    let suite = script::check(
        r#"1 recv 2 RequestVote 1
        1 state 1 follower "votedFor":2
        1 state 2 follower "votedFor":2"#,
    );
    assert!(suite.text().contains("kept its vote for node 2 from term 1"), "{}", suite.text());
}
