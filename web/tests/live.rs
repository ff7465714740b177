//! A cluster that is watched: from sightings, as nodes show them, to what there is to see.

#[path = "live/changes.rs"]
mod changes;
#[path = "live/members.rs"]
mod members;
#[path = "live/operations.rs"]
mod operations;
#[path = "live/outages.rs"]
mod outages;
#[path = "live/sightings.rs"]
mod sightings;

use raft_core::id::{EntryId, Incarnation, Index, NodeId, Term};
use raft_core::raft::Raft;
use raft_core::raft::event::{Event, RoleName, StepDownReason};
use raft_core::raft::membership::{Goal, Member};
use raft_core::replica::Replica;
use raft_core::telemetry::{EVENTS_MAX, MessageKind, SentMessage, StatusReport};
use raft_core::time::Instant;
use raft_web::cluster::live::{Live, SILENCE_MAX};
use raft_web::render::{panels, stage, timeline};
use raft_web::sandbox::link::Link;
use raft_web::simulation::run::Run;
use raft_web::view::build::ViewOptions;
use raft_web::view::scene::inspector::Selection;
use raft_web::view::scene::logs::Cell;
use raft_web::view::scene::timeline::Window;
use raft_web::view::scene::{EventKind, Role, Scene};
use sightings::{founded, healthy, members, ms, sighting, waits};
use std::time::Duration;

fn view(picked: Option<Selection>) -> ViewOptions {
    let window = Window { from: Instant(0), length: Duration::from_secs(20) };
    ViewOptions { picked, ..ViewOptions::of(window) }
}

fn roles(scene: &Scene) -> Vec<(u64, Role, u64)> {
    scene.nodes.iter().map(|node| (node.id.0, node.role, node.term.0)).collect()
}

#[test]
fn cluster_is_shown_as_its_nodes_say_it_is() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    let scene = live.scene(&view(None));
    let follower = Role::Follower;
    assert_eq!(roles(&scene), [(1, follower, 4), (2, Role::Leader, 4), (3, follower, 4)]);
    assert_eq!(scene.leader().map(|leader| leader.commit), Some(Index(7)));
    let cell = &scene.logs.rows[0].cells[0];
    assert!(matches!(cell, Cell::Entry { term: Term(4), applied: true, .. }), "{cell:?}");
    let words = "Node 2 leads term 4. Its followers keep up.";
    assert_eq!(live.sentence(), words);
    // It may have led for long before it was heard here.
    assert_eq!(
        live.state()[..2],
        ["quorum: 3 of 3 heard from", "leader 2 of term 4, seen for 0 s"]
    );
    // It can be drawn by what draws runs.
    assert!(stage::svg_string(&scene).contains("data-role=\"leader\""));
    assert_eq!(panels::table(&scene).len(), 3);
}

#[test]
fn a_member_is_shown_before_it_is_heard_from_and_is_to_be_dialled() {
    let mut live = Live::default();
    live.take_in(ms(1), sighting(1, 1, 1, 2)).unwrap();
    assert_eq!(live.scene(&view(None)).nodes.len(), 3);
    assert_eq!(live.scene(&view(None)).nodes[2].role, Role::Unreachable);
    assert_eq!(live.members()[2], (NodeId(3), "localhost:8003".to_owned()));
}

#[test]
fn who_comes_back_to_a_cluster_is_told_of_no_failure() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.leave();
    assert_eq!(live.sentence(), "Nobody has watched for a while; the nodes are dialled again.");
    // Minutes later one answers before the others do.
    live.take_in(ms(300_000), sighting(1, 2, 4, 7)).unwrap();
    assert!(live.quorum().holds);
    healthy(&mut live, 300_050, 301_000, &[1, 2, 3], 2, 4);
    let words = "Node 2 leads term 4. Its followers keep up.";
    assert_eq!(live.sentence(), words);
    let story = live.scene(&view(None)).story;
    assert!(story.iter().all(|says| says.turn != EventKind::Fault), "{story:?}");
}

/// A browser that reaches one node alone, as through a forwarded port.
#[test]
fn who_was_never_heard_from_here_is_as_the_others_say() {
    for (leader, heard, words) in
        [(1, 3, "leads term 4. Its followers keep up."), (2, 1, "leads term 4, as others say.")]
    {
        let mut live = Live::default();
        (0..=2_000)
            .step_by(250)
            .for_each(|at| live.take_in(ms(at), sighting(1, leader, 4, 7)).unwrap());
        assert_eq!((live.quorum().heard, live.quorum().holds), (heard, true));
        let words = format!("Node {leader} {words} This page does not reach node 2 or node 3.");
        assert_eq!(live.sentence(), words);
        let (run, says) = forked(&live);
        assert!((1..=3).all(|id| raft(&run, id).is_some()), "{says}");
        assert_eq!(raft(&run, 3).and_then(Raft::leader), Some(NodeId(leader)), "{says}");
    }
    // Its leader does not hear them, or it knows of no leader: then they are gone.
    let mut deaf = sighting(1, 1, 4, 7);
    deaf.status.followers.iter_mut().for_each(|follower| follower.last_contact_ms = Some(5_000));
    let mut led_by_nobody = sighting(1, 2, 4, 7);
    led_by_nobody.status.leader = None;
    for sighting in [deaf, led_by_nobody] {
        let mut live = Live::default();
        live.take_in(ms(1), sighting).unwrap();
        assert!(live.sentence().starts_with("Quorum lost: only 1 of 3"), "{}", live.sentence());
    }
}

#[test]
fn a_node_that_falls_silent_is_shown_so_within_a_second() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    // Node 2 stands still: its connection stays, and it says nothing.
    healthy(&mut live, 1_000, 1_950, &[1, 3], 2, 4);
    let scene = live.scene(&view(None));
    assert_eq!(scene.nodes[1].role, Role::Unreachable);
    assert_eq!(live.quorum().heard, 2);
    let says = &scene.story[0];
    assert_eq!((says.node, says.turn), (Some(NodeId(2)), EventKind::Fault), "{says:?}");
    // And its end is on the timeline, where it can be gone to.
    let timeline = live.timeline(&view(None));
    assert_eq!(timeline.lanes[1].spells.last().map(|spell| spell.role), Some(Role::Unreachable));
    assert!(timeline.flags.iter().any(|flag| flag.node == Some(NodeId(2))));
    // Not one moment earlier than silence counts.
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.pass(ms(950) + SILENCE_MAX);
    assert!(live.quorum().heard == 3);
}

#[test]
fn a_connection_that_ends_shows_at_once_and_so_does_its_return() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.lose(ms(1_001), NodeId(2));
    assert_eq!(live.scene(&view(None)).nodes[1].role, Role::Unreachable);
    live.take_in(ms(1_500), sighting(2, 3, 5, 8)).unwrap();
    assert_eq!(live.scene(&view(None)).nodes[1].role, Role::Follower);
    let says = &live.scene(&view(None)).story[0].says;
    assert!(says.starts_with("is heard from"), "{says}");
}

#[test]
fn an_election_is_told_in_its_order_with_reasons() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.lose(ms(1_001), NodeId(2));
    let mut wins = sighting(3, 3, 5, 8);
    let to = EntryId { term: Term(5), index: Index(8) };
    wins.events = vec![
        Event::PreVoteStarted { election_term: Term(5) },
        Event::ElectionStarted { term: Term(5) },
        Event::BecameLeader { term: Term(5) },
        Event::Committed { to },
        Event::Committed { to },
    ];
    live.take_in(ms(1_400), wins).unwrap();
    let why = StepDownReason::LaterTerm { from: NodeId(3) };
    let mut follows = sighting(1, 3, 5, 8);
    follows.events = vec![
        Event::BecameFollower { term: Term(5), reason: why },
        Event::LeaderKnown { leader: NodeId(3), term: Term(5), behind: 0 },
        Event::Committed { to },
    ];
    live.take_in(ms(1_410), follows).unwrap();
    let story = live.scene(&view(None)).story;
    let turns: Vec<EventKind> = story.iter().rev().skip(3).map(|told| told.turn).collect();
    use EventKind::{Campaign, Committed, Detail, Elected, Fault};
    assert_eq!(turns, [Fault, Campaign, Campaign, Elected, Committed, Detail, Detail]);
    let because = story.iter().find(|told| told.why.contains("§5.1"));
    assert_eq!(because.map(|told| told.node), Some(Some(NodeId(1))), "{story:#?}");
    assert!(live.state().contains(&"1 election seen in 1 s".to_owned()), "{:?}", live.state());
}

#[test]
fn a_leader_that_hands_over_is_not_doubted_and_one_that_knows_of_no_other_is() {
    let told = |last_words: u64| {
        let mut live = Live::default();
        healthy(&mut live, 0, 200, &[1, 2, 3], 1, 1);
        let event = Event::BecameLeader { term: Term(2) };
        let new = StatusReport { events: vec![event], ..sighting(2, 2, 2, 7) };
        live.take_in(ms(250), new).unwrap();
        // What node 1 shows next, it has known of the election or not.
        for at in [260, 300, 350] {
            live.take_in(ms(at), sighting(1, last_words, last_words, 7)).unwrap();
        }
        assert!(live.state().contains(&"1 election seen in 0 s".to_owned()), "{:?}", live.state());
        let scene = live.scene(&view(None));
        let doubts = scene.story.iter().filter(|told| told.says.contains("still believes"));
        doubts.count()
    };
    assert_eq!((told(2), told(1)), (0, 1));
}

#[test]
fn what_was_missed_is_said() {
    let mut live = Live::default();
    live.take_in(ms(1), sighting(1, 1, 1, 2)).unwrap();
    live.take_in(ms(60), StatusReport { missed: 12, omitted: 3, ..sighting(1, 1, 1, 2) }).unwrap();
    let gaps: Vec<EventKind> = live.scene(&view(None)).story.iter().map(|told| told.turn).collect();
    assert_eq!(gaps, [EventKind::Gap, EventKind::Started]);
    assert_eq!(live.state().last().map(String::as_str), Some("1 gap in what was seen"));
    live.stay(ms(30));
    assert!(live.state().iter().all(|words| !words.contains("gap")), "not before it");
    let events = vec![Event::BecameLeader { term: Term(1) }; EVENTS_MAX];
    live.take_in(ms(90), StatusReport { omitted: 500, ..sighting(1, 1, 1, 2) }).unwrap();
    live.take_in(ms(140), StatusReport { events, ..sighting(1, 1, 1, 2) }).unwrap();
    live.follow();
    assert_eq!(live.state().last().map(String::as_str), Some("2 gaps in what was seen"));
}

#[test]
fn looking_back_shows_what_was_and_goes_on_keeping_what_is() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.stay(ms(500));
    live.lose(ms(1_001), NodeId(2));
    healthy(&mut live, 1_050, 3_000, &[1, 3], 3, 5);
    let then = live.scene(&view(None));
    assert_eq!(
        (then.now, then.nodes[1].role, then.nodes[1].term),
        (ms(500), Role::Leader, Term(4))
    );
    assert!(then.story.iter().all(|told| told.at <= ms(500)));
    assert_eq!(live.quorum().heard, 3);
    assert_eq!(live.timeline(&view(None)).end, ms(2_950));
    // On to what happened next, and back to the present.
    live.go_on(true);
    assert_eq!(live.here(), ms(1_001));
    live.follow();
    assert_eq!(live.scene(&view(None)).nodes[1].role, Role::Unreachable);
}

#[test]
fn messages_are_sampled_and_fly_for_a_moment() {
    let mut live = Live::default();
    let sent = |kind| SentMessage { to: NodeId(2), kind };
    for at in (0..10_000).step_by(50) {
        let heartbeats = vec![
            sent(MessageKind::Heartbeat),
            sent(MessageKind::Heartbeat),
            SentMessage { to: NodeId(99), ..sent(MessageKind::Vote) },
        ];
        live.take_in(ms(at), StatusReport { sent: heartbeats, ..sighting(1, 1, 1, 2) }).unwrap();
    }
    let arrows = live.timeline(&view(None)).arrows;
    assert!((20..=26).contains(&arrows.len()), "{} arrows", arrows.len());
    assert!(arrows.iter().all(|arrow| arrow.to == NodeId(2)), "only between nodes that are known");
    let flying = live.scene(&view(None)).messages;
    assert!((1..=2).contains(&flying.len()), "{} under way", flying.len());
    let frame = timeline::Frame { down: false, along: 1_000.0, across: 180.0 };
    assert!(!timeline::draw(&live.timeline(&view(None)), &frame, None).is_empty());
}

#[test]
fn history_is_bounded_however_long_and_busy() {
    let mut live = Live::default();
    let kinds = [
        MessageKind::PreVote,
        MessageKind::Vote,
        MessageKind::VoteGranted,
        MessageKind::VoteRejected,
        MessageKind::Heartbeat,
    ];
    let more = [
        MessageKind::Entries { count: 1 },
        MessageKind::AppendAccepted,
        MessageKind::AppendRejected,
        MessageKind::Snapshot,
    ];
    let sent = kinds.into_iter().chain(more).map(|kind| SentMessage { to: NodeId(1), kind });
    let sent: Vec<SentMessage> = sent.collect();
    for n in 0..60_000_u64 {
        let (node, term) = (1 + n % 2, Term(n));
        let mut seen = sighting(node, node, n, n);
        seen.events = vec![Event::BecameLeader { term }, Event::CaughtUp { leader: NodeId(node) }];
        seen.sent = sent.clone();
        live.take_in(ms(n * 40), seen).unwrap();
        // A node that names another each time adds nobody beyond whom there is room for.
        let mut liar = sighting(1, 1, 1, 1);
        liar.status.node = NodeId(10 + n);
        live.take_in(ms(n * 40), liar).unwrap();
    }
    // Moments and roles of two nodes, the story, messages; and little of the seven that are only
    // named.
    let most = 2 * (4_000 + 10_000) + 10_000 + 20_000;
    let kept = live.kept();
    // The oldest of each go a tenth at a time.
    assert!((most - most / 10..most + 100).contains(&kept), "{kept} things kept");
    assert_eq!(live.scene(&view(None)).nodes.len(), 9);
}

#[test]
fn inside_of_a_node_is_what_it_shows_and_why() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    let node = live.inside(&view(Some(Selection::Node(NodeId(2))))).expect("it was seen");
    let fact = |name: &str| node.facts.iter().find(|fact| fact.name == name).unwrap().value.clone();
    assert_eq!(fact("role"), "leader in term 4");
    assert_eq!(fact("follower"), "1: has all; answers");
    assert_eq!(fact("address"), "localhost:8002");
    assert!(!node.why.is_empty());
    let entry = live.inside(&view(Some(Selection::Entry(Index(7))))).expect("it was seen");
    assert!(entry.facts[0].value.contains("of term 4, on disk, applied"), "{entry:?}");
    assert!(live.inside(&view(None)).is_none());
}

/// The run that a fork begins with, at its moment.
fn forked(live: &Live) -> (Run, String) {
    let fork = live.fork();
    let mut run = Run::new(fork.link.session.clone());
    assert_eq!(Link::go(&fork.link.seen.expect("a moment"), &mut run), None);
    assert!(fork.says.contains("Keys and values are not copied"), "{}", fork.says);
    (run, fork.says)
}

fn raft(run: &Run, id: u64) -> Option<&Raft> {
    let node = run.sim().nodes().find(|node| node.id().0 == id)?;
    node.replica().map(Replica::raft)
}

#[test]
fn fork_begins_as_the_cluster_is_and_says_what_it_has_not() {
    for (nodes, leader, term) in [(&[1, 2, 3][..], 2, 4), (&[1, 3], 3, 5), (&[1, 2, 3], 1, 300)] {
        let mut live = Live::default();
        healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
        if nodes.len() < 3 {
            live.lose(ms(1_001), NodeId(2));
        }
        healthy(&mut live, 1_050, 1_500, nodes, leader, term);
        let (run, says) = forked(&live);
        let leads = raft(&run, leader).expect("the leader is up");
        assert_eq!(leads.leader(), Some(NodeId(leader)), "{says}");
        assert_eq!(leads.term().0, if term > 32 { 32 } else { term }, "{says}");
        for id in 1..=3 {
            assert_eq!(raft(&run, id).is_some(), nodes.contains(&id), "node {id}: {says}");
        }
        assert_eq!(says.contains("and not 300"), term == 300, "{says}");
        assert!(leads.log().last_index().0 >= 7, "{}", leads.log().last_index());
    }
}

#[test]
fn fork_has_the_learners_and_who_is_behind_is_behind() {
    let mut members = members();
    let learner =
        Member { id: NodeId(4), address: "localhost:8004".into(), incarnation: Incarnation(4) };
    members.learners.insert(NodeId(4), Goal::Stay);
    members.members.insert(NodeId(4), learner);
    let mut live = Live::default();
    // Node 1 has all, node 3 misses two entries, the learner far more than are played, and node 2
    // leads.
    for (node, last) in [(1, 40), (2, 40), (3, 38), (4, 5)] {
        let mut seen = sighting(node, 2, 3, last);
        seen.status.configuration = members.clone();
        // A leader hears of what its followers have a little later than they themselves.
        seen.status.followers.iter_mut().for_each(|follower| follower.match_index = Index(4));
        live.take_in(ms(node), seen).unwrap();
    }
    let (mut run, says) = forked(&live);
    let last = |run: &Run, id| raft(run, id).expect("it is up").log().last_index().0;
    let leads = raft(&run, 2).expect("it leads");
    assert_eq!((leads.term(), leads.leader()), (Term(3), Some(NodeId(2))), "{says}");
    assert!(leads.configuration().learners.contains_key(&NodeId(4)), "{says}");
    assert_eq!(leads.configuration().voters.len(), 3);
    let behind = [1, 3, 4].map(|id| last(&run, 2) - last(&run, id));
    assert_eq!(behind, [0, 2, 12], "{says}");
    assert!(says.contains("node 3 is behind by 2, node 4 is behind by 12 and not 35"), "{says}");
    assert!(says.contains("3 voters, 1 learner, node 2 leads term 3"), "{says}");
    // All links are whole: as it goes on, they catch up.
    run.advance(run.sim().now() + Duration::from_secs(5), u64::MAX, None);
    assert_eq!([1, 3, 4].map(|id| last(&run, 2) - last(&run, id)), [0, 0, 0]);
}

#[test]
fn fork_of_a_cluster_without_a_leader_has_none_and_keeps_the_term() {
    // The leader is gone, and was the last to write.
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    live.lose(ms(1_001), NodeId(2));
    let (run, says) = forked(&live);
    assert!(
        says.contains("node 2 led term 4, 7 entries are there, node 2 is down, nobody leads"),
        "{says}"
    );
    assert!(raft(&run, 2).is_none() && raft(&run, 1).expect("it is up").term() == Term(4));
    // It stepped down, because it reaches nobody.
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    [1, 3].into_iter().for_each(|id| live.lose(ms(1_001), NodeId(id)));
    let mut alone = sighting(2, 9, 4, 7);
    alone.status.leader = None;
    live.take_in(ms(1_010), alone).unwrap();
    let (run, says) = forked(&live);
    assert!(says.contains("node 1 is down, node 3 is down, nobody leads"), "{says}");
    let left = raft(&run, 2).expect("it is up");
    assert_eq!((left.role_name(), left.term()), (RoleName::Follower, Term(4)), "{says}");
    // Of nobody nothing is known.
    assert!(forked(&Live::default()).1.contains("Keys and values"));
}

#[test]
fn nothing_in_the_live_view_commands_a_cluster() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    let scene = live.scene(&view(Some(Selection::Node(NodeId(2)))));
    let items = scene.menu.items.iter().chain(&scene.tries.items);
    let acts: Vec<&str> = items.clone().map(|item| &*item.act).collect();
    assert_eq!(acts, ["play", "fork"]);
    assert!(items.into_iter().all(|item| item.commands.is_empty()));
}

#[test]
fn what_no_node_could_have_shown_is_not_taken_in() {
    let good = sighting(1, 1, 2, 7);
    let wrong = |change: fn(&mut StatusReport)| {
        let mut sighting = good.clone();
        change(&mut sighting);
        sighting
    };
    let wrong = [
        wrong(|sighting| sighting.status.last_index = Index(u64::MAX)),
        wrong(|sighting| sighting.status.commit_index = Index(1 << 60)),
        wrong(|sighting| (sighting.missed, sighting.omitted) = (u64::MAX, 1)),
        wrong(|sighting| {
            sighting.status.last_index = Index(20);
            sighting.tail = vec![Term(1); 13];
        }),
        wrong(|sighting| sighting.tail = vec![Term(1); 8]),
    ];
    for wrong in wrong {
        let mut live = Live::default();
        live.take_in(ms(1), wrong.clone()).expect_err(&format!("{wrong:?}"));
        assert!(live.members().is_empty(), "{wrong:?}");
        live.take_in(ms(2), good.clone()).unwrap();
        assert_eq!(live.members().len(), 3);
    }
}

/// A cut between two nodes is not seen by who hears both.
#[test]
fn who_is_not_heard_by_the_leader_does_not_count_for_the_quorum() {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    for silent_ms in [Some(5_000), None] {
        let mut leader = sighting(2, 2, 4, 7);
        let follower = leader.status.followers.iter_mut().find(|its| its.node == NodeId(3));
        follower.unwrap().last_contact_ms = silent_ms;
        live.take_in(ms(1_000), leader).unwrap();
        assert_eq!(live.state()[0], "quorum: 2 of 3 heard from");
        assert!(live.quorum().holds);
        assert!(live.sentence().starts_with("Node 3 answers here, but its leader does not hear"));
    }
}

#[test]
fn members_that_were_replaced_make_room_for_those_that_came() {
    let mut live = Live::default();
    for newest in 3..=15 {
        let members = newest - 2..=newest;
        waits(&mut live, newest * 1_000);
        for node in members.clone() {
            let mut seen = sighting(node, newest, newest, 2);
            seen.status.configuration = founded(members.clone());
            live.take_in(ms(newest * 1_000), seen).unwrap();
        }
    }
    let shown: Vec<u64> = live.scene(&view(None)).nodes.iter().map(|node| node.id.0).collect();
    assert_eq!(shown, [13, 14, 15]);
}

#[test]
fn of_a_larger_cluster_the_page_says_how_many_are_left_out() {
    let large = |node: u64, leader: u64| {
        let mut seen = sighting(node, leader, 1, 2);
        seen.status.configuration = founded(1..=20);
        seen
    };
    let mut live = Live::default();
    (1..=9).for_each(|node| live.take_in(ms(1), large(node, 1)).unwrap());
    assert_eq!(live.scene(&view(None)).nodes.len(), 9);
    let state = live.state();
    assert_eq!(state[0], "quorum: 9 of 20 heard from");
    assert_eq!(state[1], "11 more are not shown: there is room for 9");
    assert!(live.quorum().holds && live.sentence().starts_with("Node 1 leads term 1."));
    // Of who is not shown nothing is known, and so nothing bad.
    (1..=9).for_each(|node| live.take_in(ms(2), large(node, 12)).unwrap());
    assert_eq!(live.state()[2], "leader 12 of term 1");
    assert_eq!(live.sentence(), "Node 12 leads term 1, as others say.");
    [1, 2].into_iter().for_each(|id| live.lose(ms(3), NodeId(id)));
    assert!(live.quorum().holds);
}
