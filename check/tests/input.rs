//! What the parser accepts, what it refuses, and hostile traces.

use raft_kv_check::{Cause, Event, Rule, Suite, Verdict};

const STATE: &str = r#"{"node":1,"event":"state","term":1,"role":"follower""#;

fn error(text: &str) -> String {
    Suite::check(&[("t", text)], &[]).expect_err("the text is no trace").to_string()
}

fn check(files: &[(&str, &str)]) -> Suite {
    Suite::check(files, &[]).expect("the files are a trace")
}

#[test]
fn other_output_and_other_spellings_are_accepted() {
    let text = r#"=== RUN TestBasicAgree
        15:04:05 [{0 1}] {"node":"n0","event":"state","current_term":1,"Role":"LEADER"} ok
        {"level":"info","node":0,"event":"listening"}
        {"node":"n0","event":"send","to":"n1","type":"append_entries","Term":1,"Entries":null}
        {"node":0,"event":"timeout","term":1}
        sending {'type': 'RequestVote', 'to': 1, 'term': 1}
        &{Term:1 Log:[{1 x}]}
        func main() {
        }"#;
    let suite = check(&[("t", text)]);
    let trace = &suite.runs[0].trace;
    assert_eq!(Vec::from_iter(trace.steps.iter().map(|step| step.line)), [2, 4]);
    assert_eq!(trace.nodes, [0, 1]);
    let report = suite.text();
    for part in ["OK", "\"listening\"", "ignored: 2, first at t:3", "no state has `log`"] {
        assert!(report.contains(part), "{report}");
    }
}

/// A vote, whose request is in line 2.
fn vote(request: &str) -> String {
    format!(
        "{STATE},\"votedFor\":null}}\n{request}\n{STATE},\"votedFor\":2}}\n{}\n",
        REQUEST.replace(r#""term":1"#, r#""term":0"#)
    )
}

const REQUEST: &str = r#"{"node":1,"event":"recv","from":2,"type":"RequestVote","term":1}"#;

#[test]
fn all_events_in_one_line_are_read() {
    let joined = format!(r#"{{"level":"info"}} {{"node":1,"event":"timer"}}12:00 {REQUEST}"#);
    let suite = check(&[("t", &vote(&joined))]);
    let lines = Vec::from_iter(suite.runs[0].trace.steps.iter().map(|step| step.line));
    assert_eq!((suite.verdict(), lines), (Verdict::Ok, vec![1, 2, 2, 3, 4]));
}

#[test]
fn unread_event_is_named_and_neither_passes_nor_accuses() {
    assert_eq!(check(&[("t", &vote(""))]).verdict(), Verdict::Broken);
    let mut damaged = vec![
        REQUEST.replace('"', "'"),
        REQUEST.replace('"', "\\\""),
        REQUEST.replace("recv", "receive"),
        REQUEST.replace(r#""event":"recv","#, ""),
        REQUEST.replace("event", "Event"),
        format!(r#"{{"message":{REQUEST}}}"#),
        r#"{"node":1,"event":"restart"}"#.to_owned(),
    ];
    // The line may lose its start or its end, also beside a whole event.
    for cut in 7..REQUEST.len() - 5 {
        let (start, end) = REQUEST.split_at(cut);
        let whole = r#"{"node":1,"event":"timer"}"#;
        damaged.extend([end.to_owned(), format!("{end}{whole}")]);
        damaged.extend(
            (cut > 7).then(|| [start.to_owned(), format!("{whole}{start}")]).into_iter().flatten(),
        );
    }
    for line in damaged {
        match Suite::check(&[("t", &vote(&line))], &[]) {
            Ok(suite) => {
                assert_eq!(suite.verdict(), Verdict::Incomplete, "{line}");
                assert!(suite.text().contains("t:2 looks like an event"), "{line}");
                assert_eq!(suite.json()["unread"][0]["line"], 2);
            }
            Err(error) => assert_eq!(error.place, Some(("t".to_owned(), 2)), "{line}"),
        }
    }
}

#[test]
fn violation_before_an_unread_line_stands_and_such_lines_can_be_allowed() {
    let unread = REQUEST.replace('"', "'");
    assert_eq!(check(&[("t", &(vote("") + &unread))]).verdict(), Verdict::Broken);
    let text = vote(REQUEST) + &unread;
    assert_eq!(Suite::check(&[("t", &text)], &["unread-line"]).unwrap().verdict(), Verdict::Ok);
    assert!(error(&unread).starts_with("t:1: expected an event, but it has single quotes"));
}

#[test]
fn unread_line_in_the_file_of_one_node_does_not_excuse_another() {
    let other = format!("{STATE}}}\n{STATE}");
    for (node, verdict) in [("\"node\":2", Verdict::Broken), ("\"node\":1", Verdict::Incomplete)] {
        let other = other.replace("\"node\":1", node);
        assert_eq!(check(&[("a", &other), ("b", &vote(""))]).verdict(), verdict);
    }
}

#[test]
fn cut_line_is_reported_with_one_line_number() {
    assert!(!error(&format!("{STATE}}}\n{STATE}\n{STATE}}}\n")).contains("at line"));
    let killed = check(&[("t", &format!("{STATE}}}\n{STATE}"))]);
    assert!(killed.text().contains("t:2 looks like an event, but the file ends"));
}

#[test]
fn malformed_line_is_named_with_the_expected_field() {
    for (line, expected) in [
        (r#"{"event":"crash"}"#, "the field `node`"),
        (r#"{"node":1,"event":"state","term":1,"role":2}"#, "\"leader\" in `role`, not 2"),
        (r#"{"node":1,"event":"send","type":"RequestVote"}"#, "the field `to`"),
        (r#"{"node":1,"event":"recv","from":2,"type":"RequestVoteReply"}"#, "`voteGranted`"),
        (r#"{"node":1,"event":"state",}"#, "a JSON object"),
        (&format!(r#"{STATE},"log":["a"]}}"#), "a list of terms"),
        (&format!(r#"{STATE},"log":[1],"firstIndex":3}}"#), "without a gap"),
    ] {
        let error = error(&format!("other output\n{line}\n"));
        assert!(error.starts_with("t:2: expected ") && error.contains(expected), "{error}");
    }
    assert!(error("no trace\n").starts_with("expected at least one line"));
}

#[test]
fn field_under_another_name_is_malformed_once_a_log_has_entries() {
    for (fields, expected) in [
        (r#""AppendEntries","prevLogIndex":0,"entries":[],"Other":0"#, "`leaderCommit`"),
        (r#""AppendEntries","prevLogIndex":0,"Other":[],"leaderCommit":0"#, "`entries`"),
        (r#""AppendEntries","Other":0,"prevLogTerm":0,"leaderCommit":0"#, "`prevLogIndex`"),
        (r#""RequestVote","Other":0"#, "`lastLogIndex`"),
    ] {
        let receipt = format!(r#"{{"node":1,"event":"recv","from":2,"term":1,"type":{fields}}}"#);
        check(&[("t", &format!("{receipt}\n{STATE},\"log\":[]}}\n"))]);
        let error = error(&format!("{receipt}\n{STATE},\"log\":[1]}}\n"));
        assert!(error.starts_with(&format!("t:1: expected the field {expected}")), "{error}");
        assert!(error.ends_with("unknown: `Other`"), "{error}");
    }
}

#[test]
fn log_with_the_wrong_first_index_is_malformed() {
    let states = |logs: [&str; 2]| {
        logs.map(|log| format!("{STATE},\"commitIndex\":2,\"firstIndex\":0,\"log\":{log}}}\n"))
    };
    assert!(error(&states(["[]", "[1]"]).concat()).contains("t:2: expected a dummy entry"));
    assert!(
        error(&states(["[0,1,1,1]", "[1,1]"]).concat()).contains("t:2: expected a dummy entry")
    );
    assert!(error(&states(["[0,1,1,1]", "[0,1]"]).concat()).contains("`lastIncludedIndex`"));
}

#[test]
fn receive_follows_its_send_in_another_file_and_a_cycle_is_reported() {
    let line = |node, event, key, peer| {
        format!("{{\"node\":{node},\"event\":\"{event}\",\"{key}\":{peer},\"type\":\"Ping\"}}\n")
    };
    let (first, second) = (line(1, "recv", "from", 2), format!("{STATE}}}\n"));
    let sender = "\n\n\n".to_owned() + &line(2, "send", "to", 1);
    let trace = check(&[("a", &(first.clone() + &second)), ("b", &sender)]).runs.remove(0).trace;
    assert!(matches!(trace.steps[1].event, Event::Receive { sent: Some(0), .. }));

    let cycle = [first, line(1, "send", "to", 2), line(2, "recv", "from", 1), sender, second];
    let trace = check(&[("a", &cycle.concat())]).runs.remove(0).trace;
    assert_eq!(trace.steps.len(), 5);
    assert!(trace.notes.iter().any(|note| note.contains("without an earlier send")));
}

#[test]
fn oversized_input_is_refused() {
    let nodes = (0..5_000).map(|node| format!("{{\"node\":{node},\"event\":\"start\"}}\n"));
    assert_eq!(error(&String::from_iter(nodes)), "t:33: expected a trace with at most 32 nodes");
    assert!(error(&format!("{STATE},\"log\":{}\n", "[".repeat(100_000))).contains("recursion"));
    assert!(error(&format!("{STATE},\"log\":[{}1]}}\n", "1,".repeat(3 << 20))).contains("4 MiB"));
    assert!(error(&format!("{STATE},\"commitIndex\":{}}}\n", u64::MAX)).contains("below 2^53"));
}

#[test]
fn control_characters_do_not_reach_a_terminal() {
    let text = format!(r#"{STATE}}}{}{{"node":1,"event":"send","to":2,"type":"\u001b[2J"}}"#, '\n');
    let suite = check(&[("\x1b", &format!("=== RUN \x1b\n{text}\npanic: \x1b\n"))]);
    let trace = &suite.runs[0].trace;
    assert!(
        !(suite.text() + &suite.runs[0].name() + &trace.describe(1) + &trace.place(1))
            .contains('\x1b')
    );
}

/// Would take 10^10 steps if each state cost time in proportion to its log.
#[test]
fn long_log_is_not_scanned_again_for_each_state() {
    let mut text = format!("{STATE},\"log\":[{}1]}}\n", "1,".repeat(500_000));
    for base in 1..=20_000_u64 {
        let (commit, term) = ((base % 2) << 53, 1 + base % 2);
        text += &format!("{STATE},\"commitIndex\":{commit},\"firstIndex\":500001,\"log\":[1],");
        text += &format!("\"lastIncludedIndex\":{base},\"lastIncludedTerm\":{term}}}\n");
    }
    let violations = check(&[("t", &text)]).runs.remove(0).report.violations;
    assert!(violations.iter().any(|violation| violation.rule == Rule::StateMachineSafety));
}

#[test]
fn random_lines_never_cause_a_panic() {
    let mut random = 1_u64;
    let mut pick = |choices: &'static str| {
        random = random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        choices.split(' ').cycle().nth((random >> 58) as usize).unwrap_or_default()
    };
    let numbers = "term commitIndex leaderCommit index prevLogIndex prevLogTerm lastLogIndex \
        lastLogTerm lastIncludedIndex lastIncludedTerm requestTerm time";
    let types = "RequestVote RequestVoteReply AppendEntries AppendEntriesReply InstallSnapshot";
    let mut broken = Vec::new();
    for _ in 0..1_000 {
        let mut text = format!("{STATE}}}\n");
        for _ in 0..12 {
            let event =
                pick("state state state send recv recv start crash apply apply-snapshot timer");
            text += &format!(r#"{{"event":"{event}","type":"{}""#, pick(types));
            let fields = [
                ("node from to votedFor", "1 2"),
                (numbers, "-1 0 1 1 2 2 3 9007199254740992"),
                ("log entries", "[] [1] [0,1,2] [2,2,1]"),
                ("success voteGranted", "true false"),
                ("role", r#""follower" "candidate" "leader""#),
            ];
            for (names, values) in fields {
                names.split(' ').for_each(|name| text += &format!(",\"{name}\":{}", pick(values)));
            }
            text += "}\n";
        }
        // Some of the logs look like slips in tracing.
        let Ok(suite) = Suite::check(&[("t", &(text + "FAIL\n"))], &[]) else { continue };
        drop((suite.text(), suite.json()));
        broken.extend(suite.runs[0].report.violations.iter().map(|violation| violation.rule));
    }
    assert!(Rule::ALL.iter().filter(|rule| broken.contains(rule)).count() >= 10);
}

#[test]
fn documentation_lists_every_rule_and_remark() {
    let text = include_str!("../../docs/learn/traces.md");
    let causes = Cause::ALL.iter().map(|cause| cause.id());
    for id in Rule::ALL.iter().map(|rule| rule.id()).chain(causes) {
        assert!(text.contains(&format!("`{id}`")), "{id}");
    }
}
