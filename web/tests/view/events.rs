//! The events that a scene lists.

use crate::view::fixture::*;
use raft_kv_protocol::id::{Index, NodeId};
use raft_kv_protocol::time::Instant;
use raft_web::simulation::describe::VOTER_IS_LEADER;
use raft_web::simulation::event::{EventKind, PauseWhen, RunEvent};
use raft_web::simulation::run::Run;
use raft_web::view::builder::events::key_events;

/// The events whose text contains `part`, oldest first.
fn events(run: &Run, part: &str) -> Vec<RunEvent> {
    let events = scene(run).events.into_iter().rev();
    events.filter(|event| event.text.contains(part)).map(|event| (*event).clone()).collect()
}

#[test]
fn elections_are_listed_but_heartbeats_are_not() {
    let run = three("");
    assert_eq!(events(&run, "becomes a candidate in term 1").len(), 1);
    assert_eq!(events(&run, "becomes leader of term 1").len(), 1);
    assert!(scene(&run).events.iter().any(|event| event.reason.contains('§')));
    assert_eq!(scene(&three("10")).events, scene(&run).events);
}

#[test]
fn only_a_final_response_is_a_key_event() {
    for (script, text) in [("get-x", "response: not found"), ("promote-2", "response: refused")] {
        let mut run = three(script);
        run.seek_next_key_event();
        assert_contains(&scene(&run).events[0].text, text);
    }
    let retried = events(&three("crash-1 crash-2 3 get-x 30"), "response");
    assert!(!retried.is_empty() && retried.iter().all(|event| !event.kind.is_key_event()));
}

#[test]
fn pausing_at_a_fault_skips_writes_and_repairs() {
    let mut run = open("seed=42.nodes=5.do=6000000-set-x-1~7000000-healall~8000000-crash-1", 0);
    assert!(run.advance(Instant(9_000_000), u64::MAX, Some(PauseWhen::Fault)));
    assert_eq!(run.sim().now(), Instant(8_000_000));
}

#[test]
fn lost_membership_change_is_listed() {
    assert_eq!(events(&five("restart-6 add-6 crash-4 1"), "never receives").len(), 1);
    assert_eq!(events(&five("restart-6 add-6 1"), "never receives"), []);
}

#[test]
fn leader_commits_its_own_removal() {
    let commits = events(&three("remove-1 4"), "commits");
    let commits: Vec<_> =
        commits.iter().filter_map(|event| event.node.zip(event.committed)).collect();
    assert_eq!(commits, [(1, 1), (1, 2), (2, 3)].map(|(id, index)| (NodeId(id), Index(index))));
}

#[test]
fn lag_of_a_conflicting_follower_is_a_lower_bound() {
    let run = three("ask-1 split-1 set-x-1 10 healall 3");
    assert_contains(&events(&run, "behind").last().unwrap().text, "at least");
}

#[test]
fn vote_mentions_a_slow_disk() {
    let mut votes = events(&three("slowdisk-1-60000000 0.5 set-x-1 8.5"), "");
    votes.retain(|event| event.kind == EventKind::Voted);
    assert!(votes.iter().any(|vote| vote.node == Some(NodeId(1))));
    for vote in votes {
        assert_eq!(vote.reason.ends_with("once it is on disk"), vote.node == Some(NodeId(1)));
    }
}

#[test]
fn denied_vote_gives_the_voters_reason() {
    let denials = events(&three("fire-2 1"), "denies");
    let reason = |id| &denials.iter().find(|event| event.node == Some(NodeId(id))).unwrap().reason;
    assert_eq!(reason(1), VOTER_IS_LEADER);
    assert_contains(reason(3), "leader 1");
    let denials = events(&open("seed=343332.nodes=3", 2_800_000), "denies");
    assert!(denials.iter().any(|event| event.reason.contains("§5.1")), "{denials:?}");
}

#[test]
fn first_start_is_distinguished_from_a_restart() {
    let starts = events(&five("restart-6 crash-6 1 restart-6"), "start node");
    assert!(starts.iter().map(|event| &event.text).eq(["start node 6", "restart node 6"]));
}

#[test]
fn repeated_pre_votes_share_one_line() {
    let listed = key_events(&five("split-1-2 30"), 30);
    assert_eq!(listed[2].text, "partition nodes 1 and 2 from the rest");
    assert!(listed[..2].iter().all(|it| it.reason.ends_with("times in a row")), "{listed:?}");
}

#[test]
fn election_is_not_called_undecided_after_its_winner_has_crashed() {
    let mut run = open("seed=42.nodes=3.prevote=0.do=0-cut-1-3~0-cut-3-2~0-fire-1~0-fire-3", 0);
    until(&mut run, |scene| scene.leader().is_some());
    play(&mut run, "crash-1 fire-3");
    assert_eq!(scene(&run).events[0].text, "becomes a candidate in term 2 (§5.2)");
    assert_eq!(scene(&run).events[0].kind, EventKind::Campaign);
}
