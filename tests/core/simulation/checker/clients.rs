//! The checker detects wrong responses to clients.

use crate::simulation::checker::fixture::{
    Fixture, Node, configuration, set, violated, voters, written,
};
use raft_kv_protocol::api::{Condition, ReplicaCount};
use raft_kv_protocol::id::{Revision, Ticket};
use raft_kv_protocol::request::Reply;
use raft_kv_replica::Effects;
use raft_kv_sim::checker::Property;
use raft_kv_sim::linearizability::{Call, Operation, Outcome};

#[test]
fn a_response_before_its_entry_is_applied_is_detected() {
    let mut cluster = Fixture::new();
    cluster.commit(1, 2, &[2]).unwrap();
    let reply = written(None);
    let effects = Effects { reply: vec![(Ticket(1), Ok(reply))], ..Effects::default() };
    let leader = Node { commit: 1, leads: true, ..Node::new(1, 2, &[2]) };
    assert_eq!(violated(cluster.step(leader.clone(), &effects)), Property::DurablePromises);
    cluster.step(Node { applied: 1, ..leader }, &effects).unwrap();
}

#[test]
fn a_wrong_replica_count_is_detected() {
    let mut cluster = Fixture::new();
    cluster.elect(1, 2, &[2]).unwrap();
    [1, 2].into_iter().for_each(|id| cluster.sync(id, 2, &[2]));
    let reply_with = |durable, voters| {
        let replicas = Some(ReplicaCount { durable, voters });
        let reply = written(replicas);
        Effects { reply: vec![(Ticket(1), Ok(reply))], ..Effects::default() }
    };
    let leader = Node { commit: 1, applied: 1, leads: true, ..Node::new(1, 2, &[2]) };
    cluster.step(leader.clone(), &reply_with(2, 3)).unwrap();
    for (durable, voters) in [(3, 3), (2, 2)] {
        assert_eq!(
            violated(cluster.step(leader.clone(), &reply_with(durable, voters))),
            Property::DurablePromises
        );
    }
}

#[test]
fn a_replica_count_may_describe_a_configuration_since_the_write_but_no_other() {
    let mut cluster = Fixture::new();
    cluster.commit(1, 2, &[2]).unwrap();
    let mut leader = Node { commit: 1, applied: 1, leads: true, ..Node::new(1, 2, &[2]) };
    cluster.configuration = voters(&[1, 2]);
    leader.entries.push(configuration(2, &cluster.configuration));
    let mut reply_with = |voters| {
        let reply = written(Some(ReplicaCount { durable: 1, voters }));
        let effects = Effects { reply: vec![(Ticket(1), Ok(reply))], ..Effects::default() };
        cluster.step(leader.clone(), &effects)
    };
    reply_with(2).unwrap();
    reply_with(3).unwrap();
    assert_eq!(violated(reply_with(1)), Property::DurablePromises);
}

#[test]
fn a_stale_read_is_detected() {
    let mut cluster = Fixture::new();
    let log = [set("k", "old"), set("k", "new"), set("other", "x")];
    cluster.commit_payloads(1, 2, &log).unwrap();
    let read = |value: &'static str, revision| Operation {
        client: 1,
        key: "k".into(),
        call: Call::Get,
        invoked: 10,
        returned: Some(11),
        result: Some(Outcome::Value { value: value.into(), revision: Revision(revision) }),
    };
    cluster.checker.on_response(&read("new", 3), Revision(3)).unwrap();
    cluster.checker.on_response(&read("old", 2), Revision(2)).unwrap();
    let nothing = Operation { result: Some(Outcome::NotFound), ..read("", 0) };
    cluster.checker.on_response(&nothing, Revision(0)).unwrap();
    for (stale, newest) in
        [(read("old", 2), 3), (read("new", 2), 2), (read("old", 3), 3), (nothing, 2)]
    {
        assert_eq!(
            violated(cluster.checker.on_response(&stale, Revision(newest))),
            Property::FreshReads
        );
    }
}

#[test]
fn an_acknowledged_write_missing_from_the_log_is_detected() {
    let mut cluster = Fixture::new();
    cluster.commit_payloads(1, 2, &[set("k", "v")]).unwrap();
    let written = |value: &'static str, existed| Operation {
        client: 1,
        key: "k".into(),
        call: Call::Set { value: value.into(), condition: Condition::Any },
        invoked: 10,
        returned: Some(11),
        result: Some(Outcome::Written { revision: Revision(2), existed }),
    };
    cluster.checker.on_response(&written("v", false), Revision(0)).unwrap();
    for wrong in [written("v", true), written("w", false)] {
        assert_eq!(
            violated(cluster.checker.on_response(&wrong, Revision(0))),
            Property::ExactlyOnce
        );
    }
}

#[test]
fn committed_entries_missing_at_the_end_are_detected() {
    let mut cluster = Fixture::new();
    cluster.commit(1, 2, &[2, 2]).unwrap();
    let late = Node { commit: 1, applied: 1, ..Node::new(2, 2, &[2, 2]) };
    assert_eq!(violated(cluster.check_final(late, &[2, 2])), Property::NoLoss);
    let caught_up = Node { commit: 2, applied: 2, ..Node::new(2, 2, &[2, 2]) };
    cluster.check_final(caught_up, &[2, 2]).unwrap();
}

#[test]
fn a_read_served_before_earlier_commits_are_applied_is_detected() {
    let mut cluster = Fixture::new();
    cluster.commit(1, 2, &[2, 2]).unwrap();
    let response = |ticket| Effects {
        reply: vec![(Ticket(ticket), Ok(Reply::Done { revision: Revision(1) }))],
        ..Effects::default()
    };
    let follower = |applied| Node { commit: 2, applied, ..Node::new(2, 2, &[2, 2]) };
    cluster.checker.on_read_request(Ticket(7));
    cluster.checker.on_read_request(Ticket(8));
    assert_eq!(violated(cluster.step(follower(1), &response(7))), Property::FreshReads);
    cluster.step(follower(2), &response(8)).unwrap();
}
