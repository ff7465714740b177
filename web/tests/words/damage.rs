//! What is said counts those who can take part, and no others.

use super::*;
use raft_web::view::scene::EventKind;
use raft_web::view::scene::group::Group;

/// Three nodes, of which node 1 leads from the fifth second on, with these commands, at a moment.
fn three(commands: &str, at_ms: u64) -> Run {
    at(&format!("v1.seed=42.nodes=3.do={commands}"), at_ms * 1_000)
}

#[test]
fn next_thing_of_interest_is_also_the_answer_that_one_waits_for() {
    let mut run = three("6000000-get-x", 6_000);
    run.seek_next_key_event();
    assert_eq!(build::scene(&run, &VIEW).story[0].says, "answer: not found");

    let mut run = three("6000000-promote-2", 6_000);
    run.seek_next_key_event();
    assert_eq!(build::scene(&run, &VIEW).story[0].says, "answer: refused");
}

#[test]
fn answer_after_which_the_client_asks_again_is_of_no_interest() {
    let run = three("6000000-crash-1~6000000-crash-2~9000000-get-x", 40_000);
    let answers = run.record().events().iter().filter(|told| told.by == "client");
    let turns: Vec<EventKind> = answers.map(|told| told.turn).collect();
    assert!(!turns.is_empty() && turns.iter().all(|turn| !turn.is_of_interest()), "{turns:?}");
}

#[test]
fn leader_that_removes_itself_is_the_one_that_commits_it() {
    let run = three("6000000-remove-1", 10_000);
    let commits = run.record().events().iter().filter(|told| told.reaches.is_some());
    let commits: Vec<_> = commits.map(|told| (told.node, told.reaches)).collect();
    let by = |node, index| (Some(NodeId(node)), Some(Index(index)));
    assert_eq!(commits, [by(1, 1), by(1, 2), by(2, 3)]);
}

#[test]
fn follower_with_an_entry_that_will_be_discarded_may_lack_more_than_it_knows() {
    let run = three("6000000-ask-1~6000000-split-1~6000000-set-x-1~16000000-healall", 19_000);
    let told = run.record().events().iter().rfind(|told| told.says.contains("behind"));
    assert!(told.expect("node 1 is behind").says.ends_with("1 entry behind at least"), "{told:?}");
}

#[test]
fn frozen_node_is_not_said_to_ask_for_votes() {
    assert_begins(&three("6000000-fire-2~6000000-pause-2", 20_000), "Node 1 leads term 1.");
}

#[test]
fn vote_needs_a_disk() {
    let hung = "6000000-slowdisk-2-60000000~6000000-slowdisk-3-60000000";
    let run = three(&format!("{hung}~6100000-crash-1~7000000-restart-1"), 30_000);
    let chance = fact(&run, node(1), "without a leader").value;
    assert!(chance.starts_with("could not win: 1 of 3"), "{chance}");

    let run = three("6000000-slowdisk-1-60000000~6500000-set-x-1", 15_000);
    let mut votes = run.record().events().iter().filter(|told| told.turn == EventKind::Voted);
    let waits = |node| (node == Some(NodeId(1)), "; it is not sent before it is on disk");
    assert!(votes.clone().any(|told| told.node == Some(NodeId(1))));
    assert!(votes.all(|told| waits(told.node).0 == told.why.ends_with(waits(told.node).1)));
}

#[test]
fn group_is_said_to_be_enough_and_not_to_be_able() {
    let votes = |run: &Run, ids: [u64; 2]| {
        fact(run, Selection::Group(Group::of(ids.map(NodeId))), "votes").value
    };
    let run = three("6000000-crash-2", 7_000);
    assert_eq!(votes(&run, [1, 2]), "2 of 3: a majority, as it takes to elect and to commit");
    let mut run = three("6000000-restart-4~6500000-replace-1-4", 6_500);
    comes_to(&mut run, "both count now");
    assert_eq!(votes(&run, [2, 4]), "1 of 3 old, 2 of 3 new: no majority of both");
}

#[test]
fn leader_is_not_answered_through_a_node_that_hears_the_others() {
    assert_begins(
        &after(&[("cut-2-4~cut-3-4~cut-5-4~set-x-2", 1)]),
        "Node 4 still leads term 1 but hears from only 1 of",
    );
}

#[test]
fn time_to_an_election_is_that_of_the_page_whatever_a_clock_shows() {
    let mut run = three("6000000-clock-3-4000000~6000000-crash-1", 6_400);
    let left_us = build::scene(&run, &VIEW).nodes[2].timer_us.expect("it will stand");
    run.seek_next_key_event();
    assert_eq!(build::scene(&run, &VIEW).story[0].node, Some(NodeId(3)));
    assert!(run.sim().now().0.abs_diff(6_400_000 + left_us) < 1_000, "{left_us}");
}

#[test]
fn leader_does_not_say_that_it_hears_from_itself() {
    let run = three("6000000-fire-2", 6_000);
    messages::messages_say(run, &["No, I lead (thesis §4.2.3)."]);
    let run = three("6000000-fire-2", 7_000);
    let reason = |id| {
        let mut told = run.record().events().iter();
        let told =
            told.find(|told| told.node == Some(NodeId(id)) && told.says.starts_with("refuses"));
        told.expect("it refuses").why.clone()
    };
    assert_eq!(
        [reason(1), reason(3)],
        ["I lead (thesis §4.2.3)", "I hear from leader 1 (thesis §4.2.3)"]
    );
}

#[test]
fn disk_of_a_learner_does_not_count_for_a_write() {
    let learner = "6000000-restart-4~6000000-learn-4";
    let run = three(&format!("{learner}~8000000-crash-2~8000000-crash-3~8100000-set-x-1"), 9_044);
    assert!(fact(&run, Selection::Entry(Index(3)), "on disk").value.ends_with("node 1, 4"));
    assert_eq!(build::scene(&run, &VIEW).requests[0].answer, "entry 3 is on 1 of 3 disks");
}

#[test]
fn link_is_explained_only_by_splits_that_part_its_ends() {
    let run = three("6000000-split-3~7000000-rejoin-3~7100000-split-1-2", 8_000);
    let reasons = |a, b| {
        let view = ViewOptions { picked: Some(Selection::Link(NodeId(a), NodeId(b))), ..VIEW };
        build::inspector::inside(&run, &view).expect("it is there").why.len()
    };
    assert_eq!([reasons(1, 2), reasons(1, 3)], [0, 3]);
}

#[test]
fn change_that_only_a_deposed_leader_knows_takes_nobodys_vote() {
    let link = "v1.seed=89.nodes=3.do=6000000-split-2~6069191-remove-1~7524965-clock-3-100000";
    let run = at(link, 10_858_994);
    let scene = build::scene(&run, &VIEW);
    assert!(scene.leader().is_none() && scene.nodes[1].last > scene.nodes[0].last);
    assert!(stage::svg_string(&scene).contains(">a majority: 2 of 3<"), "{}", sentence(&run));
}

#[test]
fn wiped_node_makes_no_majority_of_a_side() {
    let run = three("6000000-split-1~6000000-wipe-2~6100000-restart-2", 20_000);
    assert_begins(&run, "No side has a majority");
    let stage = stage::svg_string(&build::scene(&run, &VIEW));
    assert!(stage.contains(">no majority: 1 of 3<"), "{stage}");
    assert!(stage.contains(", has lost its vote, cut off from 1</title>"), "{stage}");

    assert_begins(
        &after(&[("wipe-1~restart-1~split-2-3", 1)]),
        "Node 4 still leads term 1 but hears from only 1 of",
    );
}

#[test]
fn leader_that_removes_itself_joins_those_that_only_it_reaches() {
    let mut run = three("6000000-cut-2-3~6000000-cut-3-2~6000000-remove-1", 6_000);
    comes_to(&mut run, "sends entry 2 (config)");
    let stage = stage::svg_string(&build::scene(&run, &VIEW));
    assert!(stage.contains("Node 1, not a member, term 1, leads</title>"), "{stage}");
}

#[test]
fn learner_that_reaches_both_sides_is_on_that_of_its_leader() {
    let run = after(&[("restart-6~learn-6", 3), ("split-1~heal-1-6~heal-6-1", 1)]);
    let sides = build::scene(&run, &VIEW).sides;
    let of_learner = sides.iter().find(|side| side.nodes.contains(&NodeId(6)));
    assert!(of_learner.is_some_and(|side| side.quorum), "{sides:?}");
}

#[test]
fn node_that_asks_now_is_named_before_one_that_was_refused() {
    let mut scene = build::scene(&three("6000000-fire-2~7000000-crash-1", 7_000), &VIEW);
    let asks = build::scene(&three("6000000-fire-3", 6_000), &VIEW).nodes[2].clone();
    let refused =
        build::scene(&three("6000000-cut-1-2~6000000-fire-2", 7_000), &VIEW).nodes[1].clone();
    // Whichever comes first.
    for nodes in [[&asks, &refused], [&refused, &asks]] {
        scene.nodes[1..].clone_from_slice(&nodes.map(Node::clone));
        assert!(narration::sentence(&scene).starts_with("The ring of node 3 ran out"));
    }
}

#[test]
fn ring_of_a_node_that_is_cut_off_may_run_out_before_the_one_that_is_named() {
    let mut run = after(&[("crash-4~split-5", 0)]);
    comes_to(&mut run, "In the majority, the ring of node");
}

#[test]
fn node_without_a_vote_joins_no_sides() {
    assert_begins(
        &three("6000000-cut-3-2~6000000-crash-1~6000000-restart-4", 15_000),
        "No side has a majority",
    );
    assert_eq!(build::scene(&three("6000000-remove-1", 15_000), &VIEW).sides, []);
}

#[test]
fn no_election_is_promised_by_a_change_that_only_a_deposed_leader_knows() {
    let link = "v1.seed=25.nodes=2.do=4446019-ask-1~4446019-split-1~4446019-remove-1";
    assert_begins(&at(link, 20_000_000), "No node reaches a majority that would vote for it");
}

#[test]
fn entry_that_contradicts_the_leader_is_told_until_it_is_discarded() {
    let mut run = three("6000000-ask-1~6000000-split-1~6000000-set-x-1~16000000-healall", 16_000);
    comes_to(&mut run, "Entry 2 of node 1 is not that of leader");
    let discarded = |run: &Run| build::scene(run, &VIEW).discarded(NodeId(1)).contains(&Index(2));
    while !discarded(&run) {
        assert_begins(&run, "Entry 2 of node 1");
        run.step();
    }
    assert!(!sentence(&run).starts_with("Entry 2 of node 1"));
}

#[test]
fn entries_that_a_dead_leader_has_sent_may_still_make_a_majority() {
    let removal = "seed=9508.nodes=2.do=6000000-set-x-1~6117631-remove-1~6343127-crash-1";
    let write = "seed=26550.nodes=4.do=6000000-set-x-1~6250517-set-x-2~6260090-set-x-3~6404205-crash-3\
                 ~6424844-cut-4-1";
    let frozen = "seed=27571.nodes=5.do=6000000-restart-6~6000000-add-6~15866216-pause-3~16035952-remove-2\
                  ~16232647-pause-2~16300000-crash-1";
    for (link, at_us) in [(removal, 6_423_909), (write, 6_463_496), (frozen, 16_300_000)] {
        let mut run = at(&format!("v1.{link}"), at_us);
        assert_begins(&run, "Nobody leads, and no node could win a majority now");
        run.advance(Instant(40_000_000), u64::MAX, None);
        assert!(build::scene(&run, &VIEW).leader().is_some(), "{link}");
    }
    let cut_off = at(&format!("v1.{removal}~6400000-cut-1-2"), 6_423_909);
    assert_begins(&cut_off, "Only 1 of 2 nodes is up");
}

#[test]
fn of_two_entries_at_one_index_the_committed_one_is_named() {
    let committed = |run: &Run| fact(run, Selection::Entry(Index(3)), "committed").value;
    let rivals = ("split-4~ask-4~set-y-2", 12);
    assert_eq!(committed(&after(&[rivals])), "only the entry of term 2");
    assert_eq!(committed(&after(&[rivals, ("crashall", 0)])), "only the entry of term 2");
    assert_eq!(committed(&after(&[rivals, ("healall", 5)])), "yes");
}

#[test]
fn story_tells_a_first_start_from_a_restart() {
    let run = after(&[("restart-6~crash-6", 1), ("restart-6", 0)]);
    let done = run.record().events().iter().filter(|told| told.says.contains("start node"));
    assert_eq!(
        done.map(|told| &*told.says).collect::<Vec<_>>(),
        ["start node 6", "restart node 6"]
    );
}

#[test]
fn refusal_of_a_pre_vote_says_whose_term_is_earlier() {
    let run = at("v1.seed=343332.nodes=3", 2_800_000);
    let mut refusals = run.record().events().iter().filter(|told| told.says.starts_with("refuses"));
    assert!(refusals.any(|told| told.why == "I am in a later term than you (§5.1)"));
}
