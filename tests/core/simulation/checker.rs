//! Tests that the invariant checker detects violations. Each test shows it valid states and then
//! one invalid state. This file covers elections, logs and disks.

mod bounds;
mod clients;
mod evidence;
mod fixture;
mod membership;
mod store;

use crate::simulation::checker::fixture::{Fixture, Node, entry, set, violated};
use raft_kv_consensus::{AppendResult, Body, Durable, HardState, Progress};
use raft_kv_protocol::api::{Command, Condition, Write as StoreWrite};
use raft_kv_protocol::id::{EntryId, Incarnation, Index, NodeId, Round, StreamId, Term};
use raft_kv_protocol::time::ClusterTime;
use raft_kv_sim::checker::Property;
use raft_kv_store::Store;

#[test]
fn two_leaders_in_one_term_are_detected() {
    let mut cluster = Fixture::new();
    cluster.elect(1, 5, &[1]).unwrap();
    assert_eq!(
        violated(cluster.show(Node { leads: true, ..Node::new(2, 5, &[1]) })),
        Property::ElectionSafety
    );
}

#[test]
fn a_leader_without_a_quorum_of_votes_is_detected() {
    let mut cluster = Fixture::new();
    cluster.sync(1, 5, &[1]);
    cluster.vote(2, 3, 5).unwrap();
    assert_eq!(
        violated(cluster.show(Node { leads: true, ..Node::new(1, 5, &[1]) })),
        Property::VoteRule
    );
}

#[test]
fn a_leader_truncating_its_log_is_detected() {
    let mut cluster = Fixture::new();
    cluster.elect(1, 5, &[1, 5]).unwrap();
    assert_eq!(
        violated(cluster.show(Node { leads: true, ..Node::new(1, 5, &[1]) })),
        Property::LeaderAppendOnly
    );
}

#[test]
fn different_entries_with_equal_index_and_term_are_detected() {
    let mut cluster = Fixture::new();
    cluster.show(Node::new(1, 1, &[1, 1])).unwrap();
    // Entry 1 differs, so the logs differ although entry 2 has the same index and term.
    let mut other = Node::new(2, 1, &[1, 1]);
    other.entries[0].payload = set("k", "other");
    assert_eq!(violated(cluster.show(other)), Property::LogMatching);
}

#[test]
fn a_leader_missing_a_committed_entry_is_detected() {
    let mut cluster = Fixture::new();
    cluster.commit(1, 2, &[2, 2]).unwrap();
    assert_eq!(violated(cluster.elect(3, 3, &[2])), Property::LeaderCompleteness);
}

#[test]
fn committing_an_old_entry_by_counting_replicas_is_detected() {
    let mut cluster = Fixture::new();
    assert_eq!(violated(cluster.commit(1, 4, &[2])), Property::CommitRule);
}

#[test]
fn two_entries_committed_at_one_index_are_detected() {
    let mut cluster = Fixture::new();
    cluster.commit(1, 2, &[2, 2]).unwrap();
    let other = Node { commit: 1, ..Node::new(3, 3, &[1]) };
    assert_eq!(violated(cluster.show(other)), Property::StateMachineSafety);
}

#[test]
fn a_diverging_store_is_detected() {
    let mut cluster = Fixture::new();
    // The check must also work for a node that lags far behind.
    cluster.commit(1, 2, &[2; 100]).unwrap();
    let applied = Node { commit: 1, applied: 1, ..Node::new(2, 2, &[2]) };
    cluster.show(applied.clone()).unwrap();
    let mut store = Store::default();
    let write = StoreWrite::set("k".into(), "v".into(), Condition::Any);
    let _ = store.apply(Index(1), ClusterTime(0), &Command::new(None, write));
    let other = Node { id: 3, vote: 3, store, ..applied };
    assert_eq!(violated(cluster.show(other)), Property::StateMachineSafety);
}

#[test]
fn a_commit_that_is_not_durable_on_a_quorum_is_detected() {
    let mut cluster = Fixture::new();
    cluster.elect(1, 2, &[2]).unwrap();
    // One disk of three has the entry.
    cluster.sync(1, 2, &[2]);
    let leader = Node { commit: 1, leads: true, ..Node::new(1, 2, &[2]) };
    assert_eq!(violated(cluster.show(leader)), Property::DurableQuorum);
}

#[test]
fn a_decreasing_term_is_detected() {
    let mut cluster = Fixture::new();
    cluster.show(Node::new(1, 5, &[])).unwrap();
    assert_eq!(violated(cluster.show(Node::new(1, 4, &[]))), Property::Monotonicity);
}

#[test]
fn applying_an_uncommitted_entry_is_detected() {
    let mut cluster = Fixture::new();
    assert_eq!(
        violated(cluster.show(Node { applied: 1, ..Node::new(1, 5, &[5]) })),
        Property::Order
    );
}

#[test]
fn granting_a_vote_before_it_is_durable_is_detected() {
    let mut cluster = Fixture::new();
    let vote = Body::RequestVoteReply {
        election_term: Term(3),
        pre_vote: false,
        incarnation: Incarnation::UNKNOWN,
        rejection: None,
    };
    assert_eq!(violated(cluster.send(1, 3, vote.clone())), Property::DurablePromises);
    cluster.sync(1, 3, &[]);
    // Now the term is durable, but the durable vote is for another node.
    assert_eq!(violated(cluster.send(1, 3, vote)), Property::DurablePromises);
}

#[test]
fn acknowledging_an_entry_before_it_is_durable_is_detected() {
    let mut cluster = Fixture::new();
    cluster.sync(1, 3, &[3]);
    let matched = |match_index| Body::AppendEntriesReply {
        stream: StreamId(1),
        round: Round(1),
        result: AppendResult::Matched { match_index: Index(match_index) },
        lease_promise_ms: 0,
    };
    cluster.send(1, 3, matched(1)).unwrap();
    assert_eq!(violated(cluster.send(1, 3, matched(2))), Property::DurablePromises);
}

#[test]
fn losing_a_synced_entry_in_a_restart_is_detected() {
    let mut cluster = Fixture::new();
    cluster.sync(1, 3, &[3, 3]);
    let found = |entries: &[u64]| Durable {
        hard_state: HardState { term: Term(3), vote: Some(NodeId(1)) },
        entries: entries.iter().map(|term| entry(*term)).collect(),
        ..Durable::default()
    };
    let started = cluster.checker.on_start(NodeId(1), &found(&[3]));
    assert_eq!(violated(started.map(drop)), Property::Recovery);
}

#[test]
fn a_match_index_beyond_the_followers_disk_is_detected() {
    let mut cluster = Fixture::new();
    cluster.elect(1, 2, &[2, 2]).unwrap();
    cluster.sync(2, 2, &[2]);
    let mut progress = Progress::new(StreamId(1), Incarnation::UNKNOWN, Index(2));
    progress.on_matched(Index(1), Round(1));
    cluster.followers.insert(NodeId(2), progress.clone());
    let leader = Node { leads: true, ..Node::new(1, 2, &[2, 2]) };
    cluster.show(leader.clone()).unwrap();
    progress.on_matched(Index(2), Round(2));
    cluster.followers.insert(NodeId(2), progress);
    assert_eq!(violated(cluster.show(leader)), Property::HonestProgress);
}

#[test]
fn a_decreasing_commit_or_applied_index_is_detected() {
    let mut cluster = Fixture::new();
    cluster.commit(1, 2, &[2, 2]).unwrap();
    cluster.show(Node { commit: 2, applied: 2, ..Node::new(2, 2, &[2, 2]) }).unwrap();
    for decreased in [(1, 1), (2, 1)] {
        let (commit, applied) = decreased;
        let node = Node { commit, applied, ..Node::new(2, 2, &[2, 2]) };
        assert_eq!(violated(cluster.show(node)), Property::Monotonicity, "{decreased:?}");
    }
}

#[test]
fn a_changed_vote_is_detected() {
    let mut cluster = Fixture::new();
    cluster.vote(2, 3, 5).unwrap();
    assert_eq!(
        violated(cluster.show_exactly(Node { vote: 1, ..Node::new(2, 5, &[]) })),
        Property::Monotonicity
    );
}

#[test]
fn sending_in_a_term_that_is_not_durable_is_detected() {
    let mut cluster = Fixture::new();
    cluster.sync(1, 3, &[]);
    let request = Body::ReadIndex { number: 1 };
    cluster.send(1, 3, request.clone()).unwrap();
    assert_eq!(violated(cluster.send(1, 4, request)), Property::DurablePromises);
}

#[test]
fn requesting_votes_before_the_own_vote_is_durable_is_detected() {
    let mut cluster = Fixture::new();
    cluster.vote(1, 3, 5).unwrap();
    let last = EntryId::default();
    let request =
        Body::RequestVote { election_term: Term(5), pre_vote: false, transfer: false, last };
    // The term is durable, but the durable vote is for another node.
    assert_eq!(violated(cluster.send(1, 5, request)), Property::DurablePromises);
}

#[test]
fn a_durable_index_beyond_the_disk_is_detected() {
    let mut cluster = Fixture::new();
    cluster.sync(1, 3, &[3]);
    cluster.show(Node { durable: true, ..Node::new(1, 3, &[3]) }).unwrap();
    let more = Node { durable: true, ..Node::new(1, 3, &[3, 3]) };
    assert_eq!(violated(cluster.show(more)), Property::DurablePromises);
}

#[test]
fn a_next_index_not_above_the_match_index_is_detected() {
    let mut cluster = Fixture::new();
    cluster.elect(1, 2, &[2]).unwrap();
    cluster.sync(2, 2, &[2]);
    let mut progress = Progress::new(StreamId(1), Incarnation::UNKNOWN, Index(1));
    progress.on_matched(Index(1), Round(1));
    progress.next_index = Index(1);
    cluster.followers.insert(NodeId(2), progress);
    let leader = Node { leads: true, ..Node::new(1, 2, &[2]) };
    assert_eq!(violated(cluster.show(leader)), Property::HonestProgress);
}
