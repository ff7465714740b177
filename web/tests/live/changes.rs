//! While a cluster changes its nodes show different moments of it. Nothing false is made of that.

use crate::forked;
use crate::raft;
use crate::sightings::{founded, healthy, ms, sighting, waits};
use crate::view;
use raft_core::id::{EntryId, Incarnation, Index, NodeId, Term};
use raft_core::raft::event::{Event, RoleName};
use raft_core::telemetry::StatusReport;
use raft_web::cluster::live::Live;
use raft_web::render::{panels, stage};
use raft_web::view::narration;
use raft_web::view::scene::inspector::Selection;
use raft_web::view::scene::logs::Cell;
use raft_web::view::scene::{EventKind, Role};

#[test]
fn follower_of_which_a_new_leader_knows_nothing_lacks_only_what_it_lacks() {
    let mut live = Live::default();
    let mut leader = sighting(2, 2, 5, 32_179);
    leader.status.followers[0].match_index = Index(0);
    live.take_in(ms(1), sighting(1, 3, 4, 32_178)).unwrap();
    live.take_in(ms(2), sighting(3, 2, 5, 32_179)).unwrap();
    live.take_in(ms(3), leader).unwrap();
    assert_eq!(live.sentence(), "Node 2 leads term 5. Node 1 lacks 1 committed entry.");
    let inside = live.inside(&view(Some(Selection::Node(NodeId(2))))).expect("it was seen");
    let first = inside.facts.iter().find(|fact| fact.name == "follower").expect("it leads");
    assert!(first.value.starts_with("1: not known what it has"), "{first:?}");
}

#[test]
fn election_that_was_over_when_its_winner_was_heard_again_counts_once() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    for (from_ms, term, elections) in [(2_000, 4, "no"), (4_000, 5, "1"), (6_000, 6, "2")] {
        (1..=3).for_each(|id| live.lose(ms(from_ms - 500), NodeId(id)));
        healthy(&mut live, from_ms, from_ms + 1_000, &[1, 2, 3], 2, term);
        let state = live.state();
        assert!(state[2].starts_with(&format!("{elections} election")), "{state:?}");
    }
}

#[test]
fn node_that_has_just_come_back_is_not_said_to_be_cut_off_from_its_leader() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    healthy(&mut live, 1_000, 3_000, &[2, 3], 2, 4);
    live.take_in(ms(3_000), sighting(1, 2, 4, 7)).unwrap();
    assert!(live.sentence().starts_with("Node 2 leads term 4."), "{}", live.sentence());
}

#[test]
fn node_is_not_said_to_be_out_of_reach_before_it_can_have_been_dialled() {
    // Its leader hears node 1 from 5 s on, and the page does not.
    let said_from_ms = |mut live: Live| {
        (5_000..9_000).step_by(250).find(|at| {
            [2, 3].iter().for_each(|id| live.take_in(ms(*at), sighting(*id, 2, 4, 7)).unwrap());
            live.sentence().ends_with("This page does not reach node 1.")
        })
    };
    assert_eq!(said_from_ms(Live::default()), Some(6_500), "never seen before");
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    healthy(&mut live, 1_000, 4_900, &[2, 3], 2, 4);
    assert_eq!(said_from_ms(live), Some(6_500), "come back");
}

#[test]
fn leader_that_was_elected_out_of_this_pages_reach_leads_as_others_say() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 1, 4);
    healthy(&mut live, 1_000, 5_000, &[3], 2, 5);
    assert!(live.quorum().holds);
    assert!(live.sentence().starts_with("Node 2 leads term 5, as others say."));
}

#[test]
fn node_that_is_no_member_says_nothing_of_the_quorum() {
    let mut removed = sighting(1, 2, 4, 7);
    (removed.status.leader, removed.status.configuration) = (None, founded(2..=4));
    let mut live = Live::default();
    live.take_in(ms(1), removed.clone()).unwrap();
    assert!(live.sentence().starts_with("This is the page of node 1, which is not a member"));
    assert!(live.state().is_empty());
    // On the page of a member it is no excuse.
    let (mut live, mut member) = (Live::default(), sighting(2, 2, 5, 9));
    member.status.configuration = founded(2..=4);
    live.take_in(ms(1), member).unwrap();
    waits(&mut live, 2_000);
    live.take_in(ms(2_000), removed).unwrap();
    assert!(live.sentence().starts_with("Quorum lost: only 0 of 3"), "{}", live.sentence());
}

#[test]
fn nodes_that_were_not_dialled_again_yet_were_not_lost() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.leave();
    live.take_in(ms(4_990), sighting(1, 2, 4, 7)).unwrap();
    healthy(&mut live, 5_000, 6_000, &[1, 2, 3], 2, 4);
    live.stay(ms(4_990));
    assert!(live.quorum().holds, "{}", live.sentence());
}

#[test]
fn node_that_has_just_gone_is_not_counted_by_its_leaders_older_word() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.lose(ms(1_000), NodeId(1));
    assert_eq!((live.quorum().heard, live.quorum().holds), (2, true));
}

#[test]
fn moment_that_is_looked_back_at_knows_nothing_of_later_ones() {
    let mut live = Live::default();
    for at in (0..9_000).step_by(250) {
        let mut leader = sighting(2, 2, 4, 7);
        leader.status.followers[0].last_contact_ms = Some(at);
        live.take_in(ms(at), leader).unwrap();
    }
    live.stay(ms(3_000));
    let inside = live.inside(&view(Some(Selection::Node(NodeId(2))))).expect("it was seen");
    let first = inside.facts.iter().find(|fact| fact.name == "follower").expect("it leads");
    assert_eq!(first.value, "1: has all; heard 3000 ms ago");
}

#[test]
fn time_in_which_nobody_watched_is_no_outage() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.leave();
    healthy(&mut live, 5_000, 6_000, &[1, 2, 3], 2, 4);
    live.stay(ms(3_000));
    assert_eq!((&*live.sentence(), live.state().len()), ("Nobody was watching then.", 0));
    assert!(!live.scene(&view(None)).tries.items.iter().any(|it| it.act == "fork" && it.enabled));
}

#[test]
fn node_that_was_removed_keeps_its_lane() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 3, 4);
    let mut leader = sighting(1, 1, 5, 9);
    leader.status.configuration = founded(1..=2);
    live.take_in(ms(3_000), leader).unwrap();
    let (scene, timeline) = (live.scene(&view(None)), live.timeline(&view(None)));
    assert_eq!((scene.nodes.len(), timeline.lanes.len()), (2, 3));
}

#[test]
fn logs_show_the_end_of_the_leaders_even_if_a_follower_was_seen_later() {
    let mut live = Live::default();
    live.take_in(ms(1), sighting(2, 2, 4, 40_178)).unwrap();
    live.take_in(ms(30), sighting(1, 2, 4, 40_402)).unwrap();
    let cells = &live.scene(&view(None)).logs.rows[1].cells;
    assert!(matches!(cells[0], Cell::Entry { committed: true, .. }), "{cells:?}");
}

#[test]
fn fork_of_a_cluster_that_has_lost_its_quorum_says_what_it_has() {
    for (lasts, words) in [
        ([37, 39], "node 1 is behind by 3, node 1 is down, node 3 is behind by 1, node 3 is down"),
        (
            [35, 37],
            "node 1 is behind by 3 and not 5, node 1 is down, node 3 is behind by 1 and not 3",
        ),
    ] {
        let mut live = Live::default();
        for (id, last) in [1, 3].into_iter().zip(lasts) {
            live.take_in(ms(1), sighting(id, 2, 4, last)).unwrap();
            live.lose(ms(1), NodeId(id));
        }
        let mut left = sighting(2, 9, 4, 40);
        (left.status.leader, left.status.role) = (None, RoleName::PreCandidate);
        live.take_in(ms(2), left).unwrap();
        let (run, says) = forked(&live);
        let there = raft(&run, 2).expect("it is up").log().last_index();
        assert!(says.contains(&format!("{there} of 40 entries are there, {words}")), "{says}");
        assert!(run.sim().now() < ms(30_000), "something was waited for in vain: {says}");
    }
}

#[test]
fn fork_names_the_leader_that_has_stepped_down_and_guesses_none() {
    for (heard_until_ms, words) in
        [(1_000, "node 1 led term 4"), (0, "the unknown leader of term 4")]
    {
        let mut live = Live::default();
        healthy(&mut live, 0, heard_until_ms, &[1, 2, 3], 1, 4);
        (2..=3).for_each(|id| live.lose(ms(1_001), NodeId(id)));
        let mut left = sighting(1, 9, 4, 7);
        (left.status.leader, left.status.role) = (None, RoleName::PreCandidate);
        live.take_in(ms(1_300), left).unwrap();
        let (_, says) = forked(&live);
        assert!(says.contains(words), "{says}");
    }
}

/// A node of the cluster of these nodes, which this life has founded.
fn of_cluster(founder: u64, nodes: u64, mut seen: StatusReport) -> StatusReport {
    seen.status.configuration = founded(1..=nodes);
    seen.status.configuration.cluster_incarnation = Incarnation(founder);
    seen
}

#[test]
fn new_cluster_at_the_same_addresses_is_not_taken_for_the_one_before() {
    let mut live = Live::default();
    (1..=5).for_each(|id| live.take_in(ms(1), of_cluster(11, 5, sighting(id, 1, 6, 40))).unwrap());
    // A stray one does not take the place of a cluster that is led.
    live.take_in(ms(2), of_cluster(22, 3, sighting(3, 3, 1, 2))).unwrap();
    assert_eq!(live.quorum().voters, 5);
    (1..=5).for_each(|id| live.lose(ms(100), NodeId(id)));
    (1..=2).for_each(|id| live.take_in(ms(900), of_cluster(33, 3, sighting(id, 1, 1, 2))).unwrap());
    assert!(live.quorum().holds, "{}", live.sentence());
    assert_eq!((live.quorum().voters, live.scene(&view(None)).nodes.len()), (3, 3));
    let story = live.scene(&view(None)).story;
    assert_eq!(story.iter().filter(|told| told.says.contains("new cluster")).count(), 1);
    live.stay(ms(50));
    assert_eq!(live.quorum().voters, 5);
}

#[test]
fn moment_that_is_kept_of_a_quiet_node_alone_is_not_shown() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    for write in 10..5_000 {
        (1..=2).for_each(|id| live.take_in(ms(write * 100), sighting(id, 2, 4, write)).unwrap());
    }
    live.stay(ms(900));
    assert!(live.sentence().contains("is not kept"), "{}", live.sentence());
    assert!(live.scene(&view(None)).nodes.is_empty());
    live.stay(ms(400_000));
    assert!(live.sentence().starts_with("Node 2 leads term 4"), "{}", live.sentence());
}

#[test]
fn page_that_slept_knows_nothing_of_that_time_and_blames_nobody() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    // What was under way comes first, then the nodes have hung up.
    healthy(&mut live, 60_000, 60_001, &[1, 2, 3], 2, 4);
    (1..=3).for_each(|id| live.lose(ms(60_010), NodeId(id)));
    healthy(&mut live, 60_300, 63_000, &[1, 2, 3], 2, 4);
    let story = live.scene(&view(None)).story;
    assert!(story.iter().all(|told| told.turn != EventKind::Fault), "{story:?}");
    live.stay(ms(30_000));
    assert_eq!(live.sentence(), "Nobody was watching then.");
    for at in (60_000..63_000).step_by(5) {
        live.stay(ms(at));
        let says = live.sentence();
        assert!(says.starts_with("Node 2 leads") || says.contains("dialled again"), "{at}: {says}");
    }
}

#[test]
fn page_that_is_held_up_for_a_second_blames_nobody() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    healthy(&mut live, 2_300, 3_000, &[1, 2, 3], 2, 4);
    let story = live.scene(&view(None)).story;
    assert_eq!(story.len(), 3, "each is heard from, once: {story:?}");
}

#[test]
fn nodes_that_go_just_after_the_page_came_back_are_missed() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.leave();
    healthy(&mut live, 9_000, 9_400, &[1, 2, 3], 2, 4);
    live.lose(ms(9_400), NodeId(3));
    healthy(&mut live, 9_400, 10_400, &[1, 2], 2, 4);
    let newest = &live.scene(&view(None)).story[0];
    assert_eq!((newest.node, newest.turn), (Some(NodeId(3)), EventKind::Fault));
    // And all of them, while it is away again.
    live.leave();
    waits(&mut live, 13_000);
    assert!(live.sentence().starts_with("No node is heard from"), "{}", live.sentence());
}

#[test]
fn nodes_that_were_wiped_are_no_quorum() {
    let mut live = Live::default();
    (1..=3).for_each(|id| live.take_in(ms(1), of_cluster(11, 3, sighting(id, 2, 4, 7))).unwrap());
    for (id, founder, term, last) in [(1, 11, 4, 7), (2, 0, 0, 0), (3, 0, 0, 0)] {
        let mut seen = of_cluster(founder, 3, sighting(id, 0, term, last));
        seen.status.leader = None;
        live.take_in(ms(400), seen).unwrap();
    }
    assert_eq!((live.quorum().heard, live.quorum().holds), (1, false));
    assert_eq!(live.state()[0], "quorum: 1 of 3 can vote");
    let words = "node 2 answers without its data, and has no vote. So does node 3.";
    assert!(live.sentence().contains(words), "{}", live.sentence());

    let (mut run, says) = forked(&live);
    run.seek_time(run.sim().now() + std::time::Duration::from_secs(30));
    assert!(!raft_web::view::build::has_leader(&run));
    assert!(says.contains("node 3 is down") && says.contains("lost its data"), "{says}");
}

#[test]
fn what_a_silent_node_has_is_said_as_of_then() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    healthy(&mut live, 1_000, 4_000, &[1, 2], 2, 4);
    let facts = live.inside(&view(Some(Selection::Entry(Index(8))))).expect("an index").facts;
    assert_eq!(facts[1].value, "2 has no such entry");
    assert_eq!(facts[2].value, "3, as it was last seen, has no such entry");
}

#[test]
fn screen_reader_hears_nothing_again_when_commits_are_told_as_one() {
    let mut live = Live::default();
    healthy(&mut live, 0, 100, &[1, 2, 3], 2, 4);
    let mut said = 0;
    for last in [8, 9] {
        said = live.scene(&view(None)).story[0].id;
        let mut seen = sighting(2, 2, 4, last);
        seen.events.push(Event::Committed { to: EntryId { term: Term(4), index: Index(last) } });
        live.take_in(ms(100 + last), seen).unwrap();
    }
    assert_eq!(narration::news(&live.scene(&view(None)), said, true, false), "");
}

#[test]
fn recorded_leader_that_was_killed_does_not_lead_beside_its_successor() {
    let all = |at: u64| (1..=3).map(move |id| (ms(at), sighting(id, 1, 1, 2)));
    let rest = |at: u64| (2..=3).map(move |id| (ms(at), sighting(id, 2, 2, 3)));
    let moments =
        (0..=1_000).step_by(250).flat_map(all).chain((1_400..3_000).step_by(250).flat_map(rest));
    let mut live = Live::of_recording(moments.map(|(at, seen)| (at, Some(seen))).collect());
    for (at, leader) in [(1_000, 1), (1_400, 2), (2_900, 2)] {
        live.stay(ms(at));
        let nodes = live.scene(&view(None)).nodes;
        let leaders = nodes.iter().filter(|node| node.role == Role::Leader).map(|node| node.id.0);
        assert_eq!(leaders.collect::<Vec<u64>>(), [leader], "at {at} ms");
    }
}

#[test]
fn recording_tells_an_outage_from_a_recorder_that_was_held_up() {
    let all = |at: u64| (1..=3).map(move |id| (ms(at + id), Some(sighting(id, 1, 1, 2))));
    let healthy = |from: u64| (from..=from + 1_000).step_by(250).flat_map(all);
    let says = |moments: Vec<_>, at: u64| {
        let mut live = Live::of_recording(moments);
        assert!(!live.sentence().contains("not reach") && live.quorum().heard == 3);
        live.stay(ms(at));
        (live.sentence(), live.quorum().holds)
    };
    let (sentence, _) = says(healthy(0).chain(healthy(6_000)).collect(), 3_000);
    assert_eq!(sentence, "Nobody was watching then.");
    assert!(says(healthy(0).chain(healthy(2_500)).collect(), 2_400).1, "a short stop is no outage");
    let unheard = (1_350..6_000).step_by(350).map(|at| (ms(at), None));
    let (sentence, holds) = says(healthy(0).chain(unheard).collect(), 3_000);
    assert!(!holds && sentence.starts_with("No node is heard from"), "{sentence}");
}

#[test]
fn vote_is_told_in_the_term_that_it_is_for() {
    let mut live = Live::default();
    healthy(&mut live, 0, 100, &[1, 2, 3], 2, 4);
    let mut seen = sighting(1, 3, 5, 7);
    seen.events.push(Event::VoteGranted {
        candidate: NodeId(3),
        election_term: Term(5),
        pre_vote: false,
    });
    live.take_in(ms(200), seen).unwrap();
    assert_eq!(live.scene(&view(None)).story[0].term, Term(5));
}

#[test]
fn long_indexes_are_shortened_where_they_have_no_room() {
    let mut live = Live::default();
    live.take_in(ms(1), sighting(1, 1, 4, 123_456_007)).unwrap();
    let scene = live.scene(&view(None));
    assert!(stage::svg_string(&scene).contains(">committed …007<"));
    let logs = format!("{:?}", panels::logs(&scene));
    assert!(logs.contains("…006") && logs.contains("Entry 123456006"), "{logs}");
}

/// Its leader misses it most of a second later than the page does. Who steps back by events comes
/// to just this moment.
#[test]
fn follower_that_has_just_died_is_named_and_not_said_to_keep_up() {
    let mut live = Live::default();
    healthy(&mut live, 0, 3_000, &[1, 2, 3], 2, 4);
    live.lose(ms(3_000), NodeId(3));
    assert_eq!(live.sentence(), "Node 2 leads term 4. Node 3 has just fallen silent.");
    healthy(&mut live, 3_050, 6_000, &[1, 2], 2, 4);
    live.lose(ms(6_000), NodeId(1));
    let words = "Node 2 leads term 4. Not heard from: node 3. Node 1 has just fallen silent.";
    assert_eq!(live.sentence(), words);
}

#[test]
fn past_is_the_same_after_the_page_was_away() {
    let mut live = Live::default();
    healthy(&mut live, 0, 3_000, &[1, 2, 3], 2, 4);
    live.lose(ms(3_000), NodeId(3));
    healthy(&mut live, 3_050, 6_000, &[1, 2], 2, 4);
    live.lose(ms(6_000), NodeId(1));
    healthy(&mut live, 6_050, 7_000, &[2], 2, 4);
    let past = |live: &mut Live| {
        [3_000, 4_000, 6_000, 6_900].map(|at| {
            live.stay(ms(at));
            (live.sentence(), live.state())
        })
    };
    let before = past(&mut live);
    for back_ms in [9_000, 12_000] {
        live.leave();
        live.pass(ms(back_ms));
        assert_eq!(past(&mut live), before);
    }
}
