//! The headline is true, and its predictions come true.

use crate::view::fixture::*;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::time::Instant;
use raft_web::simulation::event::PauseWhen;
use raft_web::simulation::run::Run;
use raft_web::view::narration;
use raft_web::view::scene::{Node, Scene};

const STEADY: &str = "Its heartbeats prevent new elections.";

#[track_caller]
fn until_headline(run: &mut Run, part: &str) -> Scene {
    until(run, |scene| narration::headline(scene).contains(part))
}

/// Checks the headline after each script.
#[track_caller]
fn check(cluster: fn(&str) -> Run, cases: &[(&str, &str)]) {
    for (script, part) in cases {
        let headline = headline(&cluster(script));
        assert!(headline.contains(part), "after {script:?}: {headline}");
    }
}

/// The leader's ID and term after this many more seconds.
fn leader_after(run: &mut Run, seconds: u64) -> Option<(u64, u64)> {
    play(run, &seconds.to_string());
    scene(run).leader().map(|leader| (leader.id.0, leader.term.0))
}

#[test]
fn first_election_is_narrated() {
    let mut run = playground(42, 5);
    for part in
        ["no leader yet", "(PreVote)", "2 of the 3 votes", "won term 1", "committed", STEADY]
    {
        until_headline(&mut run, part);
    }
    assert_contains(&headline(&playground(42, 1)), "Node 1 will elect itself");
}

#[test]
fn only_usable_voters_count_towards_a_majority() {
    check(
        five,
        &[
            ("pause-1 split-4-5 20", "No side of the partition has a majority"),
            ("wipe-1 wipe-2 crash-4 restart-1 restart-2 30", "Only 2 of 5 nodes can vote"),
            ("pause-1 pause-2 pause-3 pause-4 pause-5 1", "All nodes are paused or down"),
            ("restart-6 crash-1 crash-2 crash-3", "Only 2 of 5 voters are up"),
            ("full-1 full-2 full-3 set-x-2 5", "Only 2 of 5 nodes can store"),
            ("full-1 full-2 split-3 set-x-2 5", "Only 2 of 5 nodes can store"),
            ("wipe-1 restart-1 split-2-3 1", "Leader 4 gets replies from only 1 follower"),
        ],
    );
    check(
        three,
        &[
            ("split-1 wipe-2 0.1 restart-2 14", "No side of the partition has a majority"),
            ("cut-3-2 crash-1 restart-4 9", "No side of the partition has a majority"),
        ],
    );
}

#[test]
fn faulty_followers_are_named_if_they_matter() {
    check(
        five,
        &[
            ("slowdisk-1-60000000 set-y-2 9", "Node 1 has a hung disk"),
            ("full-2 set-x-2 5", "Node 2 has a full disk"),
            ("wipe-2 restart-2 1", "Node 2 lost its data"),
            ("clock-2-100000", STEADY),
            ("fire-2 pause-2 14", STEADY),
        ],
    );
}

#[test]
fn faulty_links_of_the_leader_are_named() {
    check(
        five,
        &[
            ("deafenleader", "Leader 4 gets no replies."),
            ("cut-2-4 cut-3-4 cut-5-4 set-x-2 1", "Leader 4 gets replies from only 1 follower"),
            ("cut-4-1", "Node 1 gets no heartbeats from leader 4. It will time out"),
            ("cut-1-4 cut-4-1 8", "reject its PreVote"),
            ("split-1-2 8", "Its side cannot elect a leader: 2 of 5 is no majority"),
            ("split-1 8", "Its PreVote requests reach no voter"),
            ("lose-1000000 1", "loses 100 % of all messages"),
            ("lossy-4-1-100000 lossy-2-4-500000 lossy-4-5-200000", "from 2 to 4 loses 50 %"),
            ("lossy-4-1-100000", "from 4 to 1"),
            ("lossy-1-2-500000", STEADY),
        ],
    );
}

#[test]
fn timeout_is_not_predicted_for_a_node_without_a_timer() {
    let mut scene = scene(&five("cut-4-1"));
    scene.nodes[0].timer_us = None;
    assert_eq!(narration::headline(&scene), "Node 1 gets no heartbeats from leader 4.");
}

#[test]
fn election_forecast_accounts_for_the_network() {
    check(
        five,
        &[
            ("crash-4 1 lose-300000", "With 30 % message loss"),
            ("crash-4 1 slow-720000", "slow for these timeouts"),
            ("crash-4 1 slow-180000", "needs 3 votes"),
            ("crash-4 split-5 1", "On the majority side"),
        ],
    );
}

#[test]
fn election_forecast_accounts_for_heartbeats_in_flight_and_for_clocks() {
    for slow in [1, 2, 3, 5] {
        let mut run = five(&format!("clock-{slow}-100000"));
        until(&mut run, |scene| scene.is_in_flight(|_| true));
        play(&mut run, "crash-4");
        assert_contains(&headline(&run), "still in flight");
        until_headline(&mut run, "will time out first");
        assert!(!headline(&run).contains(&format!("Node {slow} ")), "{}", headline(&run));
    }
}

#[test]
fn new_pre_candidate_is_named_instead_of_a_rejected_one() {
    let new = scene(&three("fire-3")).nodes.remove(2);
    let rejected = scene(&three("cut-1-2 fire-2 1")).nodes.remove(1);
    let mut scene = scene(&three("fire-2 1 crash-1"));
    for nodes in [[&new, &rejected], [&rejected, &new]] {
        scene.nodes[1..].clone_from_slice(&nodes.map(Node::clone));
        assert_contains(&narration::headline(&scene), "Node 3 timed out");
    }
}

#[test]
fn election_without_a_winner_is_reported() {
    let mut run = open("seed=42.nodes=3.do=13947000-cut-2-1~13947000-cut-3-1", 0);
    assert!(run.advance(Instant(60_000_000), u64::MAX, Some(PauseWhen::NoWinner)));
    assert_contains(&headline(&run), "The election had no winner");
}

#[test]
fn vote_is_split_once_every_node_has_voted() {
    let mut run = open("seed=42.nodes=3.prevote=0.do=0-fire-1~0-fire-2", 1);
    assert_contains(&headline(&run), "The vote may split");
    play(&mut run, "fire-3");
    assert_contains(&headline(&run), "The vote is split");
}

#[test]
fn change_known_only_to_a_deposed_leader_does_not_promise_an_election() {
    let run = open("seed=25.nodes=2.do=4446019-ask-1~4446019-split-1~4446019-remove-1", 20_000_000);
    assert_contains(&headline(&run), "No node can get a majority of votes");
}

#[test]
fn entries_in_flight_from_a_crashed_leader_may_enable_an_election() {
    let removal = "seed=9508.nodes=2.do=6000000-set-x-1~6117631-remove-1~6343127-crash-1";
    let write = "seed=26550.nodes=4.do=6000000-set-x-1~6250517-set-x-2~6260090-set-x-3\
                 ~6404205-crash-3~6424844-cut-4-1";
    let pause = "seed=27571.nodes=5.do=6000000-restart-6~6000000-add-6~15866216-pause-3\
                 ~16035952-remove-2~16232647-pause-2~16300000-crash-1";
    for (link, time_us) in [(removal, 6_423_909), (write, 6_463_496), (pause, 16_300_000)] {
        let mut run = open(link, time_us);
        assert_contains(&headline(&run), "No node can win an election yet");
        assert!(leader_after(&mut run, 30).is_some(), "{link}");
    }
    let cut = open(&format!("{removal}~6400000-cut-1-2"), 6_423_909);
    assert_contains(&headline(&cut), "Only 1 of 2 nodes is up");
}

#[test]
fn paused_leader_is_replaced_only_if_a_majority_remains() {
    check(five, &[("crash-1 pause-4", "its followers will time out")]);
    let mut run = five("crash-1 crash-2 pause-4");
    for _ in 0..3 {
        assert_contains(&headline(&run), "Leader 4 is paused. No other node can win");
        assert_eq!(leader_after(&mut run, 10), Some((4, 1)));
    }
    let mut run = open("seed=7680.nodes=2.do=6120000-pause-1", 6_134_996);
    assert_contains(&headline(&run), "Its last entries are still in flight");
    assert_eq!(leader_after(&mut run, 30), Some((1, 2)));
    assert_contains(&headline(&run), "No other node can win");
}

#[test]
fn stale_leader_is_reported_even_after_its_successor_has_crashed() {
    let mut run = open("seed=8473.nodes=3.do=6000000-split-1", 9_584_749);
    assert_contains(&headline(&run), "Nodes 1 and 2 both act as leader");
    play(&mut run, "crash-2 healall restartall 0.015");
    assert_contains(&headline(&run), "Leader 1 steps down when it sees that term");
    assert_eq!(leader_after(&mut run, 1), None);
}

#[test]
fn leader_with_a_hung_disk_steps_down_only_for_a_write() {
    for (script, stays) in [("20", true), ("set-x-2 3", false)] {
        let mut run = five(&format!("slowdisk-4-60000000 {script}"));
        assert_contains(&headline(&run), "Leader 4 has a hung disk");
        assert_eq!(leader_after(&mut run, 15).unwrap().0 == 4, stays);
    }
}

#[test]
fn slow_clock_is_reported_before_it_causes_an_election() {
    let mut run = five("clock-4-100000");
    assert_contains(&headline(&run), "Leader 4 has a slow clock");
    assert!(leader_after(&mut run, 30).is_some_and(|(_, term)| term > 1));
}

#[test]
fn wiped_node_recovers_only_if_the_others_have_a_majority() {
    let mut run = five("pause-1 wipe-2 restart-2 1");
    assert_contains(&headline(&run), "It can vote again once it has caught up");
    assert_eq!(leader_after(&mut run, 30), Some((4, 1)));
    assert!(scene(&run).nodes[1].can_vote());

    let mut run = five("pause-1 pause-3 wipe-2 restart-2 1");
    assert_contains(&headline(&run), "Only 2 of 5 voters can vote. Leader 4 will step down");
    assert_eq!(leader_after(&mut run, 30), None);
}

#[test]
fn entry_on_a_majority_is_not_committed_until_it_is_acknowledged() {
    let mut run = five("set-y-2");
    until_headline(&mut run, "Stored on 2 of 5 nodes. Needs 3 to commit.");
    let scene = until_headline(&mut run, "Stored on 3 of 5 nodes. Waiting for acks.");
    assert_eq!(scene.leader().unwrap().commit, Index(2));
    until_headline(&mut run, "Entry 3 (y=2) is committed");
}

#[test]
fn lasting_fault_does_not_hide_replication() {
    until_headline(&mut five("cut-1-4 cut-4-1 8 set-y-2"), "replicates entry 3 (y=2)");
    until_headline(&mut three("cut-2-3 cut-3-2 remove-1"), "replicates entry 2 (config)");
    let mut run = five("pause-4 8 set-y-2");
    assert_contains(&headline(&run), "both act as leader");
    until_headline(&mut run, "replicates entry 4 (y=2)");
}

#[test]
fn conflicting_entry_does_not_count_as_a_replica() {
    let mut run = three("ask-1 split-1 set-x-1 0.5 crash-1 restart-1");
    let mut scene = until(&mut run, |scene| scene.leader().is_some());
    assert_eq!(scene.nodes[0].durable, scene.leader().unwrap().last_index);
    scene.requests.clear();
    assert_contains(&narration::headline(&scene), "Stored on 0 of 3");
}

#[test]
fn conflicting_entry_is_reported_until_it_is_truncated() {
    let (mut run, conflict) = (three("ask-1 split-1 set-x-1 10 healall"), "Entry 2 on node 1");
    until_headline(&mut run, conflict);
    until(&mut run, |scene| {
        let is_truncated = scene.truncated(NodeId(1)).contains(&Index(2));
        assert_ne!(narration::headline(scene).starts_with(conflict), is_truncated);
        is_truncated
    });
}

#[test]
fn snapshot_transfer_is_reported() {
    let mut run = five(&format!("crash-2 {} 9 snapshot-4 2 restart-2", "set-x-1 ".repeat(6)));
    until_headline(&mut run, "sends its snapshot");
    assert_eq!(until(&mut run, has_converged).logs.rows[1].snapshot, Index(8));
}

#[test]
fn read_is_reported_until_leadership_is_confirmed() {
    let mut run = five("get-x");
    assert_eq!(until_headline(&mut run, "has a read to serve").requests[0].succeeded, None);
    until_headline(&mut run, STEADY);
    play(&mut run, "0.5");
    assert_contains(&scene(&run).requests[0].status, "Returned 1");
}

#[test]
fn leadership_transfer_is_reported_until_it_is_abandoned() {
    until_headline(&mut five("transfer-1"), "TimeoutNow");
    let mut run = five("pause-2 transfer-2 2");
    assert_contains(&headline(&run), "Node 4 is transferring leadership to node 2");
    until_headline(&mut run, "Change rejected");
    assert_eq!(leader_after(&mut run, 2), Some((4, 1)));
    assert_contains(&headline(&run), STEADY);
}

#[test]
fn learner_is_reported_until_it_is_promoted() {
    let mut run = five("restart-6 add-6");
    until_headline(&mut run, "Node 6 is a learner");
    assert_eq!(until_headline(&mut run, STEADY).voters().count(), 6);
}

#[test]
fn joint_consensus_needs_both_majorities() {
    let mut run = five("restart-6 replace-1-6");
    until_headline(&mut run, "is in joint consensus");
    for (script, part) in [("crash-2 crash-3 crash-6", "new"), ("crash-1", "old")] {
        play(&mut run, script);
        assert_contains(&headline(&run), &format!("Too few of the {part} voters"));
    }
}

#[test]
fn rejection_is_shown_briefly_or_until_the_next_action() {
    let mut run = three("promote-2");
    until_headline(&mut run, "Change rejected");
    for (script, is_shown) in [("1", true), ("2", false), ("crash-3", false)] {
        let mut run = run.fork();
        play(&mut run, script);
        assert_eq!(headline(&run).starts_with("Change rejected"), is_shown, "{script}");
    }
}

#[test]
fn screen_reader_gets_each_new_event_once() {
    let last_id = scene(&five("")).events[0].id;
    let scene = scene_with(&five("crash-1 crash-2"), node(2));
    let announce = |id, is_playing| narration::announcement(&scene, id, is_playing, false);
    assert_eq!(announce(last_id, true), "you: crash node 1. you: crash node 2. ");
    assert_eq!([announce(last_id, false), announce(scene.events[0].id, true)], ["", ""]);
    assert_eq!(narration::selection(&scene), "Selected: Node 2. ");
}
