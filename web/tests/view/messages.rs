//! The descriptions and positions of messages.

use crate::view::fixture::*;
use raft_kv_protocol::id::NodeId;
use raft_kv_sim::Endpoint;
use raft_web::simulation::run::Run;
use raft_web::simulation::selection::Selection;
use raft_web::view::builder::message::{details, tooltip};
use raft_web::view::builder::{self, ViewOptions};

/// Asserts that messages with these texts are sent, in this order.
#[track_caller]
fn assert_sent(mut run: Run, texts: &[&str]) {
    for text in texts {
        let is_sent = (0..200).any(|_| {
            run.step();
            run.sim().flights().any(|flight| tooltip(run.sim(), flight.id).unwrap().contains(text))
        });
        assert!(is_sent, "no message contains {text:?}");
    }
}

#[test]
fn election_and_write_are_paraphrased() {
    let texts = [
        "PreVote from node 4 to node 1: Would you vote for me in term 1? My log is empty.",
        "Yes, I would vote for you in term 1.",
        "RequestVote from node 4 to node 1: Will you vote for me in term 1?",
        "Yes, I vote for you in term 1.",
        "Append no-op at the start of the log.",
        "set x=1",
        "Append x=1 after entry 1 of term 1. My commit index is 1.",
        "I have stored your log up to entry 2.",
        "I am the leader. Your log should contain entry 2 of term 1. My commit index is 2.",
    ];
    assert_sent(open("seed=42.nodes=5.do=5283600-set-x-1", 0), &texts);
}

#[test]
fn rejections_give_their_reason() {
    let script = "crash-1 set-x-2 3 crash-4 restart-1";
    let texts = [
        "Will you vote for me in term 2? My log ends with entry 3 of term 1.",
        "voted for node 3",
        "I do not have your entry 3. Retry after entry 2 of term 1.",
        "Append x=2, no-op after entry 2 of term 1. My commit index is 3.",
    ];
    assert_sent(five(script), &texts);
    let behind = "No, my log is more up to date: it ends with entry 3 of term 1.";
    assert_sent(five(&format!("{script} fire-1")), &[behind]);
    assert_sent(three("fire-2"), &["No, I am the leader"]);
}

#[test]
fn long_value_is_abbreviated() {
    let text = format!("Append x={}... (100 bytes) after", "7".repeat(24));
    assert_sent(five(&format!("set-x-{}", "7".repeat(100))), &[&text]);
}

#[test]
fn client_responses_are_paraphrased() {
    for (script, text) in [
        ("set-y-2", "The write is committed as entry 3."),
        ("get-x", "x is 1, since revision 2."),
        ("get-y", "There is no such key."),
        ("create-x-2", "The condition failed."),
        ("ask-4 isolateleader set-x-2", "The write may or may not be committed."),
        ("ask-4 isolateleader get-x", "I am not the leader."),
    ] {
        assert_sent(five(script), &[text]);
    }
}

#[test]
fn arrival_is_not_predicted_for_an_unreachable_node() {
    for (script, arrival) in [
        ("crash-1", " ms"),
        ("split-4", "never, unless the link is healed first"),
        ("crash-4", "never, unless node 4 restarts first"),
    ] {
        let run = five(script);
        let flight = run.sim().flights().find(|flight| flight.to == Endpoint::Node(NodeId(4)));
        let selection = Selection::Message(flight.unwrap().id);
        assert_contains(&fact(&run, selection, "Arrives").value, arrival);
    }
}

#[test]
fn message_dropped_as_it_leaves_is_shown_as_lost() {
    let mut run = three("set-x-1");
    let id = run.sim().flights().map(|flight| flight.id).max().unwrap();
    press(&mut run, Selection::Message(id), "Drop");
    assert!(scene(&run).messages.iter().any(|message| message.id == id && message.lost));
}

#[test]
fn message_held_as_it_leaves_covers_no_node() {
    let scene = scene(&open("seed=42.nodes=3.do=4503613-set-x-1~4670052-hold-23", 10_000_000));
    let held = scene.messages.iter().find(|message| message.held).unwrap().position;
    assert!(
        scene.nodes.iter().all(|node| node.position.distance(held) > 1.5 * scene.layout.radius)
    );
}

#[test]
fn messages_on_one_link_do_not_overlap_with_reduced_motion() {
    let options = ViewOptions { reduced_motion: true, ..options(None) };
    let (mut run, mut pairs) = (five("set-x-2 set-y-3"), 0);
    for _ in 0..60 {
        run.step();
        let messages = builder::scene(&run, &options).messages;
        for (a, b) in messages.iter().flat_map(|a| messages.iter().map(move |b| (a, b))) {
            if a.heading == b.heading && (a.id + 1..a.id + 11).contains(&b.id) {
                assert_ne!(a.position, b.position);
                pairs += 1;
            }
        }
    }
    assert!(pairs > 0);
}

#[test]
fn fields_have_the_names_of_figure_2() {
    let mut run = open("seed=42.nodes=3.prevote=0.do=0-fire-1~0-ask-1~3000000-set-x-1", 0);
    let mut sent = Vec::new();
    while run.sim().now().0 < 4_000_000 && run.step() {
        for message in run.sim().flights().filter_map(|flight| details(run.sim(), flight.id)) {
            let fields = message.fields.iter().map(|(name, value)| format!(" {name}={value}"));
            sent.push(message.title + &fields.collect::<String>());
        }
    }
    for expected in [
        "RequestVote from node 1 to node 2 term=1 candidateId=1 lastLogIndex=0 lastLogTerm=0",
        "RequestVote reply from node 2 to node 1 term=1 voteGranted=true",
        "AppendEntries from node 1 to node 3 term=1 leaderId=1 prevLogIndex=1 prevLogTerm=1 \
         entries=[x=1 (term 1)] leaderCommit=1",
        "AppendEntries reply from node 3 to node 1 term=1 success=true matchIndex=2",
    ] {
        assert!(sent.iter().any(|message| message == expected), "{expected}");
    }
}
