//! The scene's nodes, logs, membership and partitions.

use crate::view::fixture::*;
use raft_kv_protocol::id::{Index, NodeId, Term};
use raft_web::simulation::recipe::Recipe;
use raft_web::simulation::role::Role;
use raft_web::simulation::run::Run;
use raft_web::simulation::selection::Selection;
use raft_web::view::scene::logs::Cell;
use raft_web::view::scene::{BallotState, Node, Scene};
use std::collections::BTreeSet;

fn ids(scene: &Scene, predicate: fn(&Node) -> bool) -> Vec<u64> {
    scene.nodes.iter().filter(|node| predicate(node)).map(|node| node.id.0).collect()
}

fn is_campaigning(node: &Node) -> bool {
    matches!(node.role, Role::PreCandidate | Role::Candidate)
}

#[test]
fn new_cluster_has_followers_with_running_timers() {
    let scene = scene(&playground(1, 5));
    assert_eq!(scene.nodes.len(), 5);
    for node in &scene.nodes {
        assert_eq!((node.role, node.leader), (Role::Follower, None));
        assert!((0.5..=1.0).contains(&node.timer_fraction.unwrap()));
    }
    assert!(scene.messages.is_empty() && scene.sides.is_empty() && !scene.has_faults());
}

#[test]
fn shortest_timer_starts_the_election_on_time_even_with_a_fast_clock() {
    let runs = (1..20).map(|seed| playground(seed, 5));
    for mut run in runs.chain([three("clock-3-4000000 crash-1 0.4")]) {
        let start = scene(&run);
        let timers = start.nodes.iter().filter_map(|node| Some((node.timer_us?, node.id.0)));
        let (remaining_us, first) = timers.min().unwrap();
        let end = until(&mut run, |scene| scene.nodes.iter().any(is_campaigning));
        assert_eq!(ids(&end, is_campaigning), [first]);
        assert!(end.now.0.abs_diff(start.now.0 + remaining_us) < 1_000);
    }
}

#[test]
fn non_members_have_no_timer() {
    let scene = scene(&five("restart-6 remove-1 5"));
    assert_eq!(ids(&scene, |node| node.timer_fraction.is_none()), [1, 6]);
}

#[test]
fn default_seed_gives_two_uncontested_elections() {
    let mut run = Run::new(Recipe::default());
    for term in 1..=2 {
        let mut candidates = BTreeSet::new();
        let scene = until(&mut run, |scene| {
            candidates.extend(ids(scene, is_campaigning));
            scene.leader().is_some()
        });
        assert_eq!((candidates.len(), scene.leader().unwrap().term.0), (1, term));
        play(&mut run, "4");
        press(&mut run, None, "Crash");
    }
}

#[test]
fn candidate_has_a_ballot_for_each_voter() {
    let mut run = playground(42, 5);
    until(&mut run, |scene| scene.nodes[3].role == Role::Candidate);
    assert_eq!(scene(&run).nodes[3].ballots.len(), 5);
    for state in [BallotState::Pending, BallotState::InFlight, BallotState::Granted] {
        until(&mut run, |scene| {
            let mut ballots = scene.nodes[3].ballots.iter();
            ballots.any(|ballot| ballot.voter != NodeId(4) && ballot.state == state)
        });
    }
    assert_eq!(until(&mut run, has_converged).nodes[3].ballots, []);
}

#[test]
fn group_selects_its_nodes() {
    assert_eq!(ids(&scene_with(&five(""), group(&[2, 5])), |node| node.selected), [2, 5]);
}

#[test]
fn entry_is_appended_then_stored_then_committed() {
    let mut run = three("set-x-1");
    for (durable, committed) in [(false, false), (true, false), (true, true)] {
        let label = "x=1".to_owned();
        let cell = Cell::Entry { term: Term(1), label, durable, committed, applied: committed };
        until(&mut run, |scene| scene.logs.rows[0].cells[1] == cell);
    }
}

#[test]
fn crashed_node_shows_only_its_durable_state() {
    let Scene { nodes, logs, finished, .. } = scene(&three("crashall 5"));
    assert_eq!((nodes[0].role, nodes[0].term, nodes[0].timer_us), (Role::Down, Term(1), None));
    assert!(matches!(logs.rows[0].cells[0], Cell::Entry { durable: true, committed: false, .. }));
    assert!(!finished, "the user can still restart the nodes");
}

#[test]
fn log_that_ends_before_the_visible_range_shows_its_end() {
    let mut run = three(&format!("crash-3 {}", "set-x-1 ".repeat(12)));
    let logs = until(&mut run, |scene| scene.logs.indexes[0] > Index(1)).logs;
    assert_eq!(logs.rows[2].cells[..2], [Cell::Behind(Index(1)), Cell::Empty]);
    assert!(matches!(logs.rows[0].cells[0], Cell::Entry { .. }));
}

#[test]
fn selected_entry_is_scrolled_into_view() {
    let run = three(&format!("{} 40", "set-x-1 ".repeat(20)));
    let logs = |index| scene_with(&run, Selection::Entry(Index(index))).logs;
    assert_eq!((logs(8).indexes[0], logs(8).selected), (Index(4), Some(Index(8))));
    assert_eq!(logs(u64::MAX).indexes, scene(&run).logs.indexes);
}

#[test]
fn truncated_entries_are_marked_for_a_second() {
    let mut run = five("split-4 ask-4 set-x-2 5 healall");
    let marked = until(&mut run, |scene| scene.truncated(NodeId(4)) == (Index(3)..=Index(3)));
    assert!(!marked.truncated(NodeId(1)).contains(&Index(3)));
    play(&mut run, "1");
    assert!(!scene(&run).truncated(NodeId(4)).contains(&Index(3)));
}

#[test]
fn committed_membership_outlives_the_last_member() {
    let run = five("remove-1 4 remove-2 4 remove-3 4 remove-5 4 crash-4 1");
    assert!(scene(&run).voters().map(|node| node.id.0).eq([4]));
    assert_contains(&headline(&run), "All voters are down");
}

#[test]
fn change_known_only_to_a_former_leader_is_ignored() {
    let crashed = five("cut-4-1 cut-4-2 cut-4-3 cut-4-5 remove-1 1 crash-4");
    assert_eq!(scene(&crashed).voters().count(), 5);
    let link = "seed=89.nodes=3.do=6000000-split-2~6069191-remove-1~7524965-clock-3-100000";
    let scene = scene(&open(link, 10_858_994));
    assert!(scene.leader().is_none() && scene.nodes[1].last_index > scene.nodes[0].last_index);
    assert!(scene.voters().count() == 3 && !scene.is_in_minority(NodeId(1)));
}

#[test]
fn joint_consensus_has_no_single_majority() {
    let link = "seed=25.nodes=3.do=4500000-restart-4~5000000-replace-1-4~6734000-split-1-3";
    let scene = until(&mut open(link, 6_734_000), |scene| scene.nodes.iter().any(is_campaigning));
    assert!(scene.joint.is_some() && scene.no_side_has_quorum());
    // Nodes 2 and 4 lack the joint entry, so they still use the old configuration.
    assert!(scene.nodes.iter().map(|node| node.majority).eq([None, Some(2), None, Some(2)]));
}

#[test]
fn non_voter_is_on_the_leaders_side() {
    let bridged = scene(&five("restart-6 learn-6 3 split-1 heal-1-6 heal-6-1 1"));
    assert!(bridged.side_of(NodeId(6)).unwrap().has_quorum);
    assert_eq!(scene(&three("remove-1 9")).sides, []);
}
