//! Short traces for what the example's runs do not show: rare mistakes, and permitted variations.

use raft_kv_check::{Rule, Trace, check};

/// Expands lines such as `1 state 2 leader "log":[1]` and `1 recv 2 RequestVote 3`, in which the
/// last plain number is the term. Expects `rule` at the line that ends in `!`, and no other.
#[track_caller]
fn assert_verdict(rule: Option<Rule>, script: &str) {
    let expand = |line: &str| {
        let line = line.trim().trim_end_matches('!');
        let (head, fields) = line.split_at(line.find('"').unwrap_or(line.len()));
        let head = Vec::from_iter(head.split_whitespace());
        let known = match head[1..] {
            ["state", term, role] => format!(r#","term":{term},"role":"{role}""#),
            ["send", to, kind, term] => format!(r#","to":{to},"type":"{kind}","term":{term}"#),
            ["recv", from, kind, term] => {
                format!(r#","from":{from},"type":"{kind}","term":{term}"#)
            }
            _ => String::new(),
        };
        let comma = if fields.is_empty() { "" } else { "," };
        format!("{{\"node\":{},\"event\":\"{}\"{known}{comma}{fields}}}\n", head[0], head[1])
    };
    let trace = Trace::parse(&[("t", &String::from_iter(script.lines().map(expand)))]).unwrap();
    let report = check(&trace);
    let found = report.violation.as_ref().map(|it| (it.rule, trace.steps[it.step].line));
    let marked = script.lines().position(|line| line.ends_with('!')).map(|index| index + 1);
    assert_eq!(found, rule.zip(marked), "{}", report.text(&trace));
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
    assert_verdict(Some(Rule::Apply), &format!("{start}\n1 apply \"index\":2!"));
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
