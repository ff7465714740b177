//! A leader is said to be at rest only if it is; and what is said to come, comes.

use super::*;

/// Who leads after so many more seconds, in which nobody does anything, and in which term.
fn leader_after(run: &mut Run, seconds: u64) -> Option<(u64, u64)> {
    run.seek_time(run.sim().now() + Duration::from_secs(seconds));
    build::scene(run, &VIEW).leader().map(|leader| (leader.id.0, leader.term.0))
}

#[test]
fn round_that_a_read_waits_for_is_told_until_it_is_answered() {
    let mut run = after(&[("get-x", 0)]);
    comes_to(&mut run, "Leader 4 has a read to answer");
    assert_eq!(build::scene(&run, &VIEW).requests[0].done, None);
    comes_to(&mut run, "nobody else stands");
    run.seek_time(run.sim().now() + Duration::from_millis(500));
    assert_eq!(build::scene(&run, &VIEW).requests[0].done, Some(true));
}

#[test]
fn hand_over_is_told_until_it_is_given_up() {
    let mut run = after(&[("pause-2~transfer-2", 2)]);
    assert_begins(&run, "Leader 4 hands over to node 2. It takes no writes");
    comes_to(&mut run, "did not take over in time");
    assert_eq!(leader_after(&mut run, 2), Some((4, 1)));
    assert!(sentence(&run).ends_with("nobody else stands."));
}

#[test]
fn leader_whose_disk_hangs_is_said_to_step_down_for_a_write() {
    let mut run = after(&[("slowdisk-4-60000000", 20)]);
    assert_begins(&run, "The disk of leader 4 hangs. Once a write");
    let mut written = after(&[("slowdisk-4-60000000~set-x-2", 3)]);
    assert_begins(&written, "The disk of leader 4 hangs");
    assert_eq!(leader_after(&mut run, 15), Some((4, 1)));
    assert!(leader_after(&mut written, 15).is_some_and(|(id, _)| id != 4));
}

#[test]
fn slow_clock_of_a_leader_is_told_before_it_costs_the_lead() {
    let mut run = after(&[("clock-4-100000", 0)]);
    assert_begins(&run, "Leader 4 has a slow clock");
    assert!(leader_after(&mut run, 30).is_some_and(|(_, term)| term > 1));
    assert!(sentence(&after(&[("clock-2-100000", 0)])).ends_with("nobody else stands."));
}

#[test]
fn loss_is_told_of_the_worst_link_of_the_leader() {
    let said = |commands| sentence(&after(&[(commands, 0)]));
    let worst = said("lossy-4-1-100000~lossy-2-4-500000~lossy-4-5-200000");
    assert!(worst.ends_with("50 % is lost from node 2 to 4."), "{worst}");
    assert!(said("lossy-4-1-100000").contains("from node 4 to 1"));
    assert!(said("lossy-1-2-500000").ends_with("nobody else stands."));
}

#[test]
fn frozen_leader_is_not_replaced_by_too_few() {
    let mut run = after(&[("crash-1~crash-2~pause-4", 0)]);
    for _ in 0..3 {
        assert_begins(&run, "Leader 4 is frozen and sends nothing. No other node can win");
        assert_eq!(leader_after(&mut run, 10), Some((4, 1)));
    }
    assert!(sentence(&after(&[("crash-1~pause-4", 0)])).ends_with("the others run out."));
}

#[test]
fn frozen_leader_whose_entries_are_under_way_is_not_said_to_be_replaced() {
    let mut run = at("v1.seed=7680.nodes=2.do=6120000-pause-1", 6_134_996);
    assert_begins(&run, "Leader 1 is frozen and sends nothing. Its last entries are on their way.");
    assert_eq!(leader_after(&mut run, 30), Some((1, 2)));
    assert!(sentence(&run).ends_with("so nobody is elected."));
}

#[test]
fn leader_of_an_earlier_term_is_not_at_rest_when_its_successor_is_gone() {
    let link = "v1.seed=8473.nodes=3.do=6000000-split-1~9584749-crash-2~9585512-healall~9585512-restartall";
    let mut run = at(link, 9_600_000);
    assert_begins(&run, "Node 1 still leads term 1. It steps down once it hears that node 2");
    assert_eq!(leader_after(&mut run, 1), None);
}

#[test]
fn wiped_node_is_said_to_be_filled_only_if_the_rest_has_a_majority() {
    let mut enough = after(&[("pause-1~wipe-2~restart-2", 1)]);
    assert_begins(&enough, "Node 2 has lost its disk, and with it its vote. Leader 4 will fill it");
    assert_eq!(leader_after(&mut enough, 30), Some((4, 1)));
    assert!(build::scene(&enough, &VIEW).nodes[1].takes_part());

    let mut too_few = after(&[("pause-1~pause-3~wipe-2~restart-2", 1)]);
    assert_begins(&too_few, "Only 2 of 5 voters can vote. Leader 4 can commit");
    assert_eq!(leader_after(&mut too_few, 30), None);
}

#[test]
fn learner_that_is_to_vote_is_told_until_it_does() {
    let mut run = after(&[("restart-6~add-6", 0)]);
    comes_to(&mut run, "Learner 6 gets its vote once");
    comes_to(&mut run, "nobody else stands");
    assert_eq!(build::scene(&run, &VIEW).voters().count(), 6);
}

#[test]
fn election_on_a_bad_network_is_not_promised() {
    let said = |commands| sentence(&after(&[("crash-4", 1), (commands, 0)]));
    assert!(said("lose-300000").starts_with("Nobody leads, and 30 % of all messages are lost."));
    assert!(said("slow-720000").starts_with("Nobody leads. With all messages 720 ms late"));
    assert!(said("slow-180000").ends_with("it will need 3 votes."));
}

#[test]
fn nobody_is_said_to_refuse_a_node_that_nobody_hears() {
    let said = sentence(&after(&[("split-1", 8)]));
    assert!(said.ends_with("It asks who would vote for it, and nobody hears that."), "{said}");
}

#[test]
fn entry_on_enough_disks_is_not_committed_before_the_leader_hears_of_it() {
    let mut run = after(&[("set-y-2", 0)]);
    comes_to(&mut run, "It is on 2 of 5 disks; 3 make it committed.");
    comes_to(&mut run, "It is on 3 of 5 disks, but the leader has to hear of it.");
    assert_eq!(fact(&run, Selection::Entry(Index(3)), "committed").value, "not yet");
}
