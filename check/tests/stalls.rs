//! Each cause of a stall, beside the nearest run that is nobody's fault.

use crate::script;
use raft_kv_check::{Cause, Verdict};

const FAIL: &str = "--- FAIL: TestAgreement (10.00s)\n";

/// Builds a script. Every line gets the current time, unless the clock is off.
struct Cluster {
    script: String,
    now_ms: Option<u64>,
}

impl Cluster {
    /// Three followers in term 1, each with one entry of that term.
    fn new(has_clock: bool) -> Self {
        let mut cluster = Self { script: String::new(), now_ms: has_clock.then_some(0) };
        for node in 1..=3 {
            cluster.add(&format!(r#"{node} state 1 follower "log":[1],"commitIndex":0"#));
        }
        cluster
    }

    /// Node 1 has won term 2.
    fn with_leader(has_clock: bool) -> Self {
        let mut cluster = Self::new(has_clock);
        cluster.add(r#"1 state 2 candidate "votedFor":1"#);
        for voter in [2, 3] {
            cluster.request_vote(1, voter, 2, true);
        }
        cluster.add("1 state 2 leader");
        cluster
    }

    fn add(&mut self, line: &str) {
        let separator = if line.contains('"') { "," } else { " " };
        let time = self.now_ms.map(|now_ms| format!("{separator}\"time\":{now_ms}"));
        self.script += &format!("{line}{}\n", time.unwrap_or_default());
    }

    fn wait(&mut self, duration_ms: u64) {
        self.now_ms = self.now_ms.map(|now_ms| now_ms + duration_ms);
    }

    fn deliver(&mut self, from: u16, to: u16, message: &str) {
        self.add(&format!("{from} send {to} {message}"));
        self.add(&format!("{to} recv {from} {message}"));
    }

    fn request_vote(&mut self, candidate: u16, voter: u16, term: u64, is_granted: bool) {
        let request = format!(r#"RequestVote {term} "lastLogIndex":1,"lastLogTerm":1"#);
        self.deliver(candidate, voter, &request);
        let vote = if is_granted { candidate.to_string() } else { "null".to_owned() };
        self.add(&format!(r#"{voter} state {term} follower "votedFor":{vote}"#));
        let reply = format!(r#"RequestVoteReply {term} "voteGranted":{is_granted}"#);
        self.deliver(voter, candidate, &reply);
    }

    /// Node 1 sends a request. The follower logs `state`, and acknowledges an index or refuses.
    fn append(&mut self, follower: u16, fields: &str, state: &str, acknowledged: Option<u64>) {
        self.deliver(1, follower, &format!("AppendEntries 2 {fields}"));
        self.add(&format!("{follower} state 2 follower {state}"));
        let result = match acknowledged {
            Some(index) => format!(r#""success":true,"matchIndex":{index}"#),
            None => r#""success":false"#.to_owned(),
        };
        self.deliver(follower, 1, &format!("AppendEntriesReply 2 {result}"));
        self.add("1 state 2 leader");
    }

    /// The remarks on a run whose result is unknown.
    fn causes(&self) -> Vec<Cause> {
        script::check(&self.script).runs[0].report.remarks.iter().map(|it| it.cause).collect()
    }

    /// Repeats something at the interval of heartbeats.
    fn repeat(&mut self, times: usize, round: impl Fn(&mut Self)) {
        for _ in 0..times {
            self.wait(100);
            round(self);
        }
    }

    fn heartbeat(&mut self, follower: u16) {
        self.append(follower, AFTER_1, "", Some(1));
    }

    /// Node 1 appends entry 2, and node 2 stores it.
    fn replicate(&mut self) {
        self.add(&format!("1 state 2 leader {TWO_ENTRIES}"));
        self.append(2, &format!(r#"{AFTER_1},"entries":[2]"#), TWO_ENTRIES, Some(2));
    }

    /// Node 2 times out, and deposes node 1.
    fn depose(&mut self) {
        self.add(r#"2 state 3 candidate "votedFor":2"#);
        self.request_vote(2, 1, 3, true);
    }

    #[track_caller]
    fn assert_cause(&self, ending: &str, expected: Option<Cause>) -> String {
        let suite = script::check(&format!("{}{ending}", self.script));
        let report = &suite.runs[0].report;
        let text = suite.text();
        assert_eq!(report.violations, [], "{text}");
        assert_eq!(report.remarks.first().map(|remark| remark.cause), expected, "{text}");
        text
    }
}

const AFTER_1: &str = r#""prevLogIndex":1,"prevLogTerm":1"#;
const AFTER_2: &str = r#""prevLogIndex":2,"prevLogTerm":2"#;
const TWO_ENTRIES: &str = r#""log":[1,{"term":2,"command":"x"}]"#;

/// Runs a test with `time` in the trace, and without.
fn with_and_without_clock(test: impl Fn(bool)) {
    [true, false].into_iter().for_each(test);
}

#[test]
fn refused_vote_is_remarked_on_unless_the_voter_has_a_reason() {
    let mut cluster = Cluster::new(false);
    for term in 2..5 {
        cluster.add(&format!(r#"1 state {term} candidate "votedFor":1"#));
        cluster.request_vote(1, 2, term, false);
    }
    let text = cluster.assert_cause("", Some(Cause::VoteRefused));
    assert!(text.contains("both logs end at entry 1 of term 1"), "{text}");
    assert!(text.contains("3 new terms and no leader in any"), "{text}");

    let longer_log = r#"2 state 1 follower "log":[1,1]"#;
    // One refusal is enough only if the test has failed.
    let once = String::from_iter(cluster.script.split_inclusive('\n').take(9));
    let once = Cluster { script: once, now_ms: None };
    once.assert_cause(FAIL, Some(Cause::VoteRefused));
    once.assert_cause("--- PASS: TestAgreement", None);

    cluster.script = cluster.script.replace(r#"2 state 1 follower "log":[1]"#, longer_log);
    cluster.assert_cause(FAIL, None);
}

/// Node 2 has adopted term 2. The states show its empty vote, or have no `votedFor` at all.
fn voter_in_term_2(shows_votes: bool) -> Cluster {
    let mut cluster = Cluster::new(false);
    for candidate in [1, 3] {
        let vote = shows_votes.then(|| format!(r#""votedFor":{candidate}"#));
        cluster.add(&format!("{candidate} state 2 candidate {}", vote.unwrap_or_default()));
    }
    cluster.deliver(3, 2, r#"RequestVote 2 "lastLogIndex":1,"lastLogTerm":1"#);
    cluster.add("2 state 2 follower");
    cluster
}

#[test]
fn refusal_is_excused_if_the_trace_may_not_show_an_earlier_vote() {
    for (shows_votes, expected) in [(true, Some(Cause::VoteRefused)), (false, None)] {
        let mut restarted = voter_in_term_2(shows_votes);
        for line in ["2 crash", "2 start", r#"2 state 2 follower "log":[1]"#] {
            restarted.add(line);
        }
        for mut cluster in [restarted, voter_in_term_2(shows_votes)] {
            cluster.deliver(1, 2, r#"RequestVote 2 "lastLogIndex":1,"lastLogTerm":1"#);
            cluster.deliver(2, 1, r#"RequestVoteReply 2 "voteGranted":false"#);
            cluster.assert_cause(FAIL, expected);
        }
    }
    // The second refusal has no such excuse.
    let mut cluster = voter_in_term_2(false);
    cluster.deliver(1, 2, r#"RequestVote 2 "lastLogIndex":1,"lastLogTerm":1"#);
    for candidate in [1, 3] {
        cluster.deliver(2, candidate, r#"RequestVoteReply 2 "voteGranted":false"#);
    }
    cluster.assert_cause(FAIL, Some(Cause::VoteRefused));
}

#[test]
fn voter_that_has_a_leader_may_refuse_without_adopting_the_term() {
    let mut cluster = Cluster::with_leader(false);
    for term in 3..9 {
        cluster.heartbeat(2);
        cluster.add(&format!("1 send 3 AppendEntries 2 {AFTER_1}"));
        cluster.add(&format!(r#"3 state {term} candidate "votedFor":3"#));
        let request = format!(r#"RequestVote {term} "lastLogIndex":1,"lastLogTerm":1"#);
        cluster.add(&format!("3 send 1 {request}"));
        cluster.deliver(3, 2, &request);
        cluster.add("2 state 2 follower");
        cluster.deliver(2, 3, r#"RequestVoteReply 2 "voteGranted":false"#);
    }
    cluster.assert_cause(FAIL, None);
}

#[test]
fn candidate_that_does_not_use_its_majority_or_asks_one_peer_at_a_time_is_named() {
    let mut uncounted = Cluster::new(false);
    let mut serial = Cluster::new(false);
    for term in 2..6 {
        let candidate = format!(r#"1 state {term} candidate "votedFor":1"#);
        let lost = format!(r#"1 send 3 RequestVote {term} "lastLogIndex":1,"lastLogTerm":1"#);
        for cluster in [&mut uncounted, &mut serial] {
            cluster.add(&candidate);
            cluster.add(&lost);
        }
        uncounted.request_vote(1, 2, term, true);
    }
    uncounted.assert_cause("", Some(Cause::VotesNotCounted));
    serial.assert_cause("", Some(Cause::WaitsForPeer));
}

#[test]
fn candidate_that_asks_itself_has_its_own_vote_only_once_that_arrives() {
    for (arrives, expected) in [(true, Some(Cause::VotesNotCounted)), (false, None)] {
        let mut cluster = Cluster::new(false);
        for term in 2..6 {
            cluster.add(&format!(r#"1 state {term} candidate "votedFor":1"#));
            cluster.request_vote(1, 2, term, true);
            let request = format!(r#"RequestVote {term} "lastLogIndex":1,"lastLogTerm":1"#);
            cluster.add(&format!("1 send 3 {request}"));
            cluster.deliver(1, 1, &request);
            let reply = format!(r#"RequestVoteReply {term} "voteGranted":true"#);
            cluster.add(&format!("1 send 1 {reply}"));
            if arrives {
                cluster.add(&format!("1 recv 1 {reply}"));
            }
        }
        cluster.assert_cause("", expected);
    }
}

#[test]
fn one_unused_majority_is_remarked_on_only_if_a_clock_rules_out_a_race_with_the_timer() {
    for (has_clock, expected) in [(true, Some(Cause::VotesNotCounted)), (false, None)] {
        let mut cluster = Cluster::new(has_clock);
        cluster.add(r#"1 state 2 candidate "votedFor":1"#);
        cluster.request_vote(1, 2, 2, true);
        cluster.wait(200);
        cluster.add(r#"1 state 3 candidate "votedFor":1"#);
        cluster.assert_cause(FAIL, expected);
    }
}

#[test]
fn split_votes_are_remarked_on_only_when_they_keep_happening() {
    for (terms, expected) in [(3, None), (7, Some(Cause::SplitVotes))] {
        let mut cluster = Cluster::new(false);
        for term in 2..2 + terms {
            let request = format!(r#"RequestVote {term} "lastLogIndex":1,"lastLogTerm":1"#);
            for node in [1, 2] {
                cluster.add(&format!(r#"{node} state {term} candidate "votedFor":{node}"#));
                cluster.add(&format!("{node} send 3 {request}"));
            }
            for (from, to) in [(1, 2), (2, 1)] {
                cluster.deliver(from, to, &request);
                cluster.deliver(
                    to,
                    from,
                    &format!(r#"RequestVoteReply {term} "voteGranted":false"#),
                );
            }
        }
        cluster.assert_cause(FAIL, expected);
    }
}

#[test]
fn refusal_of_a_matching_request_blames_the_follower_and_of_another_the_leader() {
    with_and_without_clock(|has_clock| {
        let mut cluster = Cluster::with_leader(has_clock);
        cluster.repeat(6, |cluster| cluster.append(2, AFTER_1, "", None));
        cluster.assert_cause("", Some(Cause::AppendRefused));

        let mut cluster = Cluster::with_leader(has_clock);
        cluster.add(&format!("1 state 2 leader {TWO_ENTRIES}"));
        cluster.repeat(6, |cluster| cluster.append(2, AFTER_2, "", None));
        cluster.assert_cause("", Some(Cause::NextIndexStuck));
    });
}

#[test]
fn leader_repeats_a_request_rightly_while_the_refusals_are_lost() {
    let mut cluster = Cluster::with_leader(true);
    cluster.add(&format!("1 state 2 leader {TWO_ENTRIES}"));
    cluster.repeat(50, |cluster| {
        cluster.deliver(1, 2, &format!("AppendEntries 2 {AFTER_2}"));
        cluster.add(r#"2 send 1 AppendEntriesReply 2 "success":false"#);
    });
    cluster.assert_cause(FAIL, None);
}

#[test]
fn leader_that_resends_acknowledged_entries_or_sends_none_is_named() {
    let mut cluster = Cluster::with_leader(false);
    let request = r#""prevLogIndex":0,"entries":[1]"#;
    cluster.repeat(6, |cluster| cluster.append(2, request, "", Some(1)));
    assert!(cluster.assert_cause("", Some(Cause::NextIndexStuck)).contains("has acknowledged"));

    let mut cluster = Cluster::with_leader(false);
    cluster.add(&format!("1 state 2 leader {TWO_ENTRIES}"));
    cluster.repeat(6, |cluster| cluster.heartbeat(2));
    assert!(cluster.assert_cause("", Some(Cause::NextIndexStuck)).contains("lacks entry 2"));
}

#[test]
fn leader_may_send_only_heartbeats_until_its_call_with_entries_has_failed() {
    let mut cluster = Cluster::with_leader(true);
    cluster.add(&format!("1 state 2 leader {TWO_ENTRIES}"));
    cluster.add(&format!(r#"1 send 2 AppendEntries 2 {AFTER_1},"entries":[2]"#));
    cluster.repeat(60, |cluster| cluster.heartbeat(2));
    cluster.assert_cause(FAIL, None);
    cluster.repeat(30, |cluster| cluster.heartbeat(2));
    cluster.assert_cause(FAIL, Some(Cause::NextIndexStuck));
}

#[test]
fn leader_that_is_cut_off_may_be_silent_until_its_calls_have_failed() {
    for (rounds, expected) in [(30, None), (90, Some(Cause::SilentNode))] {
        let mut cluster = Cluster::with_leader(true);
        for follower in [2, 3] {
            cluster.add(&format!("1 send {follower} AppendEntries 2 {AFTER_1}"));
        }
        cluster.repeat(rounds, |cluster| {
            cluster.add("2 timer");
            cluster.add("3 timer");
        });
        for node in 1..=3 {
            cluster.add(&format!("{node} crash"));
        }
        cluster.assert_cause(FAIL, expected);
    }
}

#[test]
fn entry_on_a_majority_must_be_committed_but_only_in_its_own_term() {
    with_and_without_clock(|has_clock| {
        let mut cluster = Cluster::with_leader(has_clock);
        cluster.repeat(6, |cluster| cluster.heartbeat(2));
        assert!(cluster.assert_cause(FAIL, None).contains("only together with a new one"));

        cluster.replicate();
        cluster.repeat(6, |cluster| cluster.append(2, AFTER_2, "", Some(2)));
        cluster.assert_cause("", Some(Cause::NotCommitted));
        cluster.assert_cause(r#"1 state 2 leader "commitIndex":2"#, None);
    });
}

#[test]
fn commit_index_must_reach_the_followers_and_then_their_state_machines() {
    let announcing = format!(r#"{AFTER_2},"leaderCommit":2"#);
    for (request, state, expected) in [
        (AFTER_2, "", Cause::CommitNotShared),
        (&announcing, "", Cause::CommitNotShared),
        (&announcing, r#""commitIndex":2"#, Cause::NotApplied),
    ] {
        let mut cluster = Cluster::with_leader(true);
        cluster.replicate();
        cluster.add(r#"1 state 2 leader "commitIndex":2"#);
        cluster.add(r#"1 apply "index":2,"command":"x""#);
        cluster.repeat(6, |cluster| cluster.append(2, request, state, Some(2)));
        cluster.assert_cause("", Some(expected));
        if expected == Cause::NotApplied {
            cluster.assert_cause(r#"2 apply "index":2,"command":"x""#, None);
        }
    }
}

#[test]
fn election_under_a_live_leader_is_put_down_to_the_network_the_leader_or_the_follower() {
    with_and_without_clock(|has_clock| {
        let steady = || {
            let mut cluster = Cluster::with_leader(has_clock);
            cluster.repeat(4, |cluster| [2, 3].into_iter().for_each(|to| cluster.heartbeat(to)));
            cluster
        };
        let mut lost = steady();
        lost.repeat(3, |cluster| cluster.add(&format!("1 send 2 AppendEntries 2 {AFTER_1}")));
        lost.depose();
        lost.assert_cause(FAIL, None);

        let mut killed = steady();
        killed.wait(400);
        killed.add(r#"2 state 3 candidate "votedFor":2"#);
        killed.assert_cause(FAIL, None);

        let mut impatient = steady();
        impatient.wait(20);
        impatient.depose();
        impatient.assert_cause(FAIL, Some(Cause::NeedlessElection));

        let mut waiting = steady();
        waiting.add(&format!("1 send 3 AppendEntries 2 {AFTER_1}"));
        waiting.wait(400);
        waiting.depose();
        waiting.assert_cause(FAIL, Some(Cause::WaitsForPeer));

        let mut idle = Cluster::with_leader(has_clock);
        [2, 3].into_iter().for_each(|to| idle.heartbeat(to));
        idle.wait(400);
        idle.depose();
        idle.assert_cause(FAIL, Some(Cause::NoHeartbeats));
    });
}

#[test]
fn leader_may_wait_for_a_peer_before_it_sends_that_peer_more() {
    let mut cluster = Cluster::with_leader(true);
    cluster.repeat(4, |cluster| cluster.heartbeat(3));
    cluster.add(&format!("1 send 2 AppendEntries 2 {AFTER_1}"));
    cluster.heartbeat(2);
    cluster.repeat(4, |cluster| cluster.heartbeat(3));
    let mut answered = Cluster { script: cluster.script.clone(), ..cluster };
    cluster.depose();
    cluster.assert_cause(FAIL, None);

    // The reply arrives just before the follower's timer fires.
    answered.add(r#"1 recv 2 AppendEntriesReply 2 "success":true,"matchIndex":1"#);
    answered.depose();
    answered.assert_cause(FAIL, None);
}

#[test]
fn timer_events_show_at_once_that_heartbeats_do_not_reset_the_timer() {
    for (is_reset, expected) in [(false, Some(Cause::NeedlessElection)), (true, None)] {
        let mut cluster = Cluster::with_leader(false);
        cluster.add("3 timer");
        cluster.repeat(4, |cluster| {
            if is_reset {
                cluster.add("2 timer");
            }
            cluster.heartbeat(2);
        });
        cluster.add("2 timer");
        cluster.depose();
        cluster.assert_cause("", expected);
        cluster.assert_cause(FAIL, expected.or(Some(Cause::NoHeartbeats)));
    }
}

#[test]
fn node_that_receives_but_never_answers_is_blamed_and_one_that_may_be_dead_is_only_named() {
    with_and_without_clock(|has_clock| {
        let request = format!("AppendEntries 2 {AFTER_1}");
        let mut cluster = Cluster::with_leader(has_clock);
        cluster.repeat(6, |cluster| cluster.deliver(1, 2, &request));
        cluster.assert_cause("", Some(Cause::SilentNode));

        let mut cluster = Cluster::with_leader(has_clock);
        cluster.repeat(30, |cluster| cluster.add(&format!("1 send 2 {request}")));
        assert!(cluster.assert_cause(FAIL, None).contains("Node 2 is silent after line 8"));
    });
}

#[test]
fn failed_test_without_a_cause_is_not_ok_and_leads_to_its_last_progress() {
    let mut cluster = Cluster::with_leader(true);
    cluster.replicate();
    cluster.add(r#"1 state 2 leader "commitIndex":2"#);
    let line = cluster.script.lines().count();
    cluster.repeat(2, |cluster| cluster.add(&format!("1 send 3 AppendEntries 2 {AFTER_1}")));
    let suite = script::check(&(cluster.script + FAIL));
    let run = &suite.runs[0];
    assert_eq!(suite.verdict(), Verdict::Failed);
    assert_eq!(run.report.lead().map(|step| run.trace.steps[step].line), Some(line));
}

#[test]
fn candidates_never_retry_unless_a_single_one_may_have_been_killed() {
    for (candidates, expected) in [(1..=2, Some(Cause::NoRetry)), (1..=1, None)] {
        let mut cluster = Cluster::new(true);
        for node in candidates {
            cluster.add(&format!(r#"{node} state 2 candidate "votedFor":{node}"#));
        }
        cluster.repeat(40, |cluster| cluster.add("3 state 1 follower"));
        cluster.assert_cause(FAIL, expected);
    }
}

#[test]
fn repeated_snapshot_is_blamed_only_if_a_reply_to_it_has_arrived() {
    let snapshot = r#""lastIncludedIndex":1,"lastIncludedTerm":1"#;
    let late = r#"AppendEntriesReply 2 "success":true,"matchIndex":0"#;
    for (reply, expected) in [("InstallSnapshotReply 2", Some(Cause::NextIndexStuck)), (late, None)]
    {
        let mut cluster = Cluster::with_leader(true);
        cluster.repeat(20, |cluster| {
            cluster.deliver(1, 3, &format!("InstallSnapshot 2 {snapshot}"));
            cluster.add(&format!(r#"3 state 2 follower {snapshot},"log":[]"#));
            cluster.deliver(3, 1, reply);
        });
        cluster.assert_cause(FAIL, expected);
    }
}

#[test]
fn slow_backtracking_is_suggested_only_if_the_index_falls_by_one() {
    for (stride, is_suggested) in [(1, true), (0, false), (2, false)] {
        let mut cluster = Cluster::with_leader(true);
        cluster.add(&format!(r#"1 state 2 leader "log":[1{}]"#, ",2".repeat(20)));
        for round in 0..6 {
            let prev = format!(r#""prevLogIndex":{},"prevLogTerm":2"#, 20 - round * stride);
            cluster.append(2, &prev, "", None);
        }
        let text = script::check(&(cluster.script + FAIL)).text();
        assert_eq!(text.contains("one entry at a time"), is_suggested, "{text}");
    }
}

#[test]
fn summary_says_when_every_node_has_applied_everything() {
    for (nodes, is_said) in [(1..=3, true), (1..=2, false)] {
        let mut cluster = Cluster::new(true);
        for node in nodes {
            cluster.add(&format!(r#"{node} state 1 follower "commitIndex":1"#));
            cluster.add(&format!(r#"{node} apply "index":1"#));
        }
        assert_eq!(cluster.assert_cause(FAIL, None).contains("applied the whole log"), is_said);
    }
}

#[test]
fn follower_that_only_refuses_must_time_out() {
    let causes = |term_step: u64, is_granted| {
        let mut cluster = Cluster::new(true);
        for round in 0..60 {
            cluster.wait(100);
            let term = 2 + round * term_step;
            cluster.add(&format!(r#"2 recv 3 RequestVote {term} "lastLogIndex":0"#));
            cluster.add(&format!("2 state {term} follower"));
            cluster.add(&format!(r#"2 send 3 RequestVoteReply {term} "voteGranted":{is_granted}"#));
        }
        cluster.causes()
    };
    assert_eq!(causes(0, false), [Cause::NoTimeout]);
    assert_eq!(causes(0, true), []);
    // As in etcd, each higher term may reset the timer.
    assert_eq!(causes(1, false), []);
}

#[test]
fn former_leader_whose_timer_is_stopped_is_named_where_it_stepped_down() {
    let mut cluster = Cluster::with_leader(true);
    cluster.add(r#"1 state 3 follower "at":"stepDown""#);
    cluster.wait(6_000);
    cluster.add("1 state 3 follower");
    // The whole machine may have paused.
    assert_eq!(cluster.causes(), []);
    let suite = script::check(&(cluster.script + FAIL));
    let (trace, remark) = (&suite.runs[0].trace, &suite.runs[0].report.remarks[0]);
    assert_eq!((remark.cause, trace.source(remark.step)), (Cause::NoTimeout, Some("stepDown")));
}

#[test]
fn former_leader_that_only_refuses_is_named_at_both_places() {
    let mut cluster = Cluster::with_leader(true);
    cluster.add(r#"1 state 3 follower "at":"stepDown""#);
    cluster.repeat(60, |cluster| {
        cluster.add(r#"1 recv 3 RequestVote 3 "lastLogIndex":0"#);
        cluster.add(r#"1 send 3 RequestVoteReply 3 "voteGranted":false,"at":"refuse""#);
    });
    let text = cluster.assert_cause("", Some(Cause::NoTimeout));
    assert!(text.contains("[stepDown]") && text.contains("[refuse]"), "{text}");
}

#[test]
fn next_index_is_at_most_one_past_the_log() {
    for (index, expected) in [(2, &[][..]), (3, &[Cause::NextIndexPastLog])] {
        let mut cluster = Cluster::with_leader(true);
        cluster.add(&format!(r#"1 state 2 leader "nextIndex":[9,{index},2]"#));
        assert_eq!(cluster.causes(), expected);
    }
}

#[test]
fn committed_match_index_must_be_of_an_entry_that_was_sent_or_is_stored() {
    for (index, expected) in [(2, &[][..]), (3, &[Cause::MatchTooHigh])] {
        let mut cluster = Cluster::with_leader(true);
        cluster.add(r#"1 state 2 leader "log":[1,2,2],"commitIndex":3,"matchIndex":[3,0,3]"#);
        cluster.add(r#"1 send 2 InstallSnapshot 2 "lastIncludedIndex":2,"lastIncludedTerm":2"#);
        cluster.add(&format!(r#"1 state 2 leader "matchIndex":[3,{index},3]"#));
        assert_eq!(cluster.causes(), expected);
    }
}

#[test]
fn request_that_has_become_late_in_a_queue_may_be_refused() {
    let mut cluster = Cluster::with_leader(true);
    cluster.add(&format!("1 state 2 leader {TWO_ENTRIES}"));
    let first = format!(r#"AppendEntries 2 {AFTER_1},"entries":[2],"leaderCommit":2"#);
    (0..4).for_each(|_| cluster.add(&format!("2 recv 1 {first}")));
    cluster.add(r#"2 recv 1 AppendEntries 2 "prevLogIndex":2,"prevLogTerm":2"#);
    cluster.add(&format!(r#"2 state 2 follower {TWO_ENTRIES},"commitIndex":2"#));
    cluster.add(r#"2 send 1 AppendEntriesReply 2 "success":true,"matchIndex":2"#);
    (0..3).for_each(|_| cluster.add(r#"2 send 1 AppendEntriesReply 2 "success":false"#));
    cluster.assert_cause("", None);
}
