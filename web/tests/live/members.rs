//! Nodes come and go while a cluster is watched.

use crate::forked;
use crate::roles;
use crate::sightings::{founded, healthy, ms, sighting, waits};
use crate::view;
use raft_core::id::{Incarnation, Index, NodeId, Term};
use raft_core::raft::membership::Goal;
use raft_core::telemetry::StatusReport;
use raft_web::cluster::live::Live;
use raft_web::view::scene::Role;
use raft_web::view::scene::inspector::Selection;
use raft_web::view::scene::logs::Cell;

/// A node that knows these voters.
fn among(voters: &[u64], mut seen: StatusReport) -> StatusReport {
    seen.status.configuration = founded(voters.iter().copied());
    seen
}

/// Node 1 has served the page, and node 4 has taken its place.
fn page_of_a_replaced_node() -> Live {
    let mut live = Live::default();
    healthy(&mut live, 0, 1_000, &[1, 2, 3], 2, 4);
    for at in (1_000..5_000).step_by(250) {
        for id in [2, 3] {
            live.take_in(ms(at), among(&[2, 3, 4], sighting(id, 2, 4, 9))).unwrap();
        }
    }
    live
}

#[test]
fn page_of_a_node_that_was_removed_says_so_and_blames_no_member() {
    let way_out = "This is the page of node 1, which is not a member";
    let mut live = page_of_a_replaced_node();
    let says = live.sentence();
    assert!(says.starts_with("Node 2 leads") && says.contains(way_out), "{says}");
    // They are restarted, and do not let this page in again.
    waits(&mut live, 7_000);
    assert!(live.sentence().starts_with(way_out), "{}", live.sentence());
    assert!(live.state().is_empty());
    // It is started again, knows the members of before, and has been told of a later term.
    let mut removed = sighting(1, 2, 6, 7);
    removed.status.leader = None;
    live.take_in(ms(7_000), removed).unwrap();
    assert!(live.sentence().starts_with(way_out), "{}", live.sentence());
}

#[test]
fn inside_of_a_node_says_that_it_is_no_member() {
    let mut live = page_of_a_replaced_node();
    live.take_in(ms(5_000), sighting(1, 2, 4, 7)).unwrap();
    let inside = live.inside(&view(Some(Selection::Node(NodeId(1))))).expect("it was seen");
    assert_eq!(inside.facts[0].value, "follower in term 4, not a member");
}

#[test]
fn fork_says_which_node_has_which_number() {
    let (_, says) = forked(&page_of_a_replaced_node());
    assert!(says.contains("Your node 2 is 1 here. Your node 3 is 2 here."), "{says}");
}

#[test]
fn past_of_many_replaced_nodes_is_as_it_was_or_is_said_to_be_forgotten() {
    let mut live = Live::default();
    // In round 10 the voters are 1, 10 and 11, and so on.
    for round in 2..=14 {
        let voters = [1, round, round + 1];
        for at in (round * 2_000..round * 2_000 + 2_000).step_by(250) {
            for id in voters {
                let mut seen = among(&voters, sighting(id, 1, 4, round));
                if id == round + 1 && at == round * 2_000 {
                    // The new one catches up, from the first members on.
                    seen = among(&[1, 2, 3], sighting(id, 1, 4, 1));
                }
                live.take_in(ms(at), seen).unwrap();
            }
        }
    }
    for round in 2..=14 {
        live.stay(ms(round * 2_000 + 1_500));
        let (leader, follower) = (Role::Leader, Role::Follower);
        match &*roles(&live.scene(&view(None))) {
            [] => assert!(round < 8 && live.sentence().contains("is not kept"), "{round}"),
            all => {
                assert_eq!(all, [(1, leader, 4), (round, follower, 4), (round + 1, follower, 4)]);
            }
        }
    }
    let timeline = live.timeline(&view(None));
    let has_lane = |id| timeline.lanes.iter().any(|lane| lane.node == id);
    assert!(timeline.flags.iter().filter_map(|flag| flag.node).all(has_lane));
}

#[test]
fn follower_that_was_seen_later_than_its_leader_has_the_leaders_entries() {
    let first_cell = |term_of_entries| {
        let mut live = Live::default();
        live.take_in(ms(1), sighting(2, 2, 4, 40_178)).unwrap();
        let mut later = sighting(1, 2, 4, 40_402);
        later.tail.fill(Term(term_of_entries));
        live.take_in(ms(30), later).unwrap();
        live.scene(&view(None)).logs.rows[0].cells[0].clone()
    };
    assert!(matches!(first_cell(4), Cell::Entry { term: Term(4), .. }));
    assert_eq!(first_cell(3), Cell::Folded(None), "those of another leader may be any");
}

#[test]
fn follower_that_was_wiped_lacks_all_whatever_its_leader_believes() {
    let mut live = Live::default();
    let mut leader = sighting(2, 2, 4, 7);
    leader.status.configuration.cluster_incarnation = Incarnation(11);
    live.take_in(ms(1), leader).unwrap();
    live.take_in(ms(2), sighting(1, 2, 4, 0)).unwrap();
    assert_eq!(live.sentence(), "Node 2 leads term 4. Node 1 lacks 7 committed entries.");
}

#[test]
fn learner_that_is_gone_is_missed() {
    let mut live = Live::default();
    for at in (0..4_000_u64).step_by(250) {
        for id in (1..=3).filter(|id| *id != 3 || at < 1_000) {
            let mut seen = sighting(id, 2, 4, 7);
            seen.status.configuration.voters.remove(&NodeId(3));
            seen.status.configuration.learners.insert(NodeId(3), Goal::Stay);
            let learner = seen.status.followers.iter_mut().filter(|it| it.node == NodeId(3));
            learner.for_each(|learner| learner.last_contact_ms = Some(at.saturating_sub(750)));
            live.take_in(ms(at), seen).unwrap();
        }
        assert!(at >= 1_000 || !live.sentence().contains("Learner"));
    }
    assert!(live.sentence().ends_with("Learner 3 is not heard from."), "{}", live.sentence());
}

#[test]
fn follower_that_was_seen_earlier_than_its_leader_has_what_it_has_acknowledged() {
    let mut live = Live::default();
    live.take_in(ms(1), sighting(1, 2, 4, 40_178)).unwrap();
    let mut leader = sighting(2, 2, 4, 40_402);
    leader.status.followers[0].match_index.0 -= 1;
    live.take_in(ms(30), leader).unwrap();
    let cells = &live.scene(&view(None)).logs.rows[0].cells;
    assert!(matches!(cells[7], Cell::Entry { durable: true, committed: false, .. }), "{cells:?}");
    assert_eq!(cells[8], Cell::Empty);
}

#[test]
fn recording_of_many_replaced_nodes_opens_where_it_is_kept() {
    let round = |new: u64| {
        let times = (new * 2_000 - 4_000..new * 2_000 - 2_000).step_by(250);
        let seen = move |id| Some(among(&[1, new], sighting(id, 1, 4, new)));
        times.flat_map(move |at| [(ms(at), seen(1)), (ms(at), seen(new))])
    };
    let live = Live::of_recording((2..=14).flat_map(round).collect());
    assert!(live.sentence().starts_with("Node 1 leads"), "{}", live.sentence());
}

#[test]
fn entry_that_a_silent_node_has_acknowledged_is_on_its_disk() {
    let mut live = Live::default();
    let mut follower = sighting(1, 2, 4, 7);
    follower.status.durable_index = Index(6);
    live.take_in(ms(1), follower).unwrap();
    live.lose(ms(2), NodeId(1));
    live.take_in(ms(30), sighting(2, 2, 4, 8)).unwrap();
    let cells = &live.scene(&view(None)).logs.rows[0].cells;
    assert!(matches!(cells[6], Cell::Entry { durable: true, .. }), "{cells:?}");
    assert_eq!(cells[7], Cell::Empty, "it is shown as it was last seen");
}
