//! The checker detects wrong behaviour of the store that the bugs in tests/store-bugs do not cause.

use crate::simulation::checker::fixture::{Fixture, Node, entry, set, violated, written};
use raft_kv_consensus::{Entry, Payload};
use raft_kv_protocol::api::{
    Caller, Command, Condition, Op, Put, RangeResult, Read, Settings, Write,
};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{Index, LeaseId, NodeId, Revision, Ticket};
use raft_kv_protocol::request::{Consistency, Reply, Request};
use raft_kv_protocol::time::{ClusterTime, Instant};
use raft_kv_replica::Effects;
use raft_kv_sim::checker::{Check, Property};
use raft_kv_store::Store;

/// Commits a lease of 2 s, then one tick for each pair of a timestamp and a true time in ms.
fn tick(times: &[(u64, u64)]) -> Check {
    let mut cluster = Fixture::new();
    cluster.checker.set_clock_skew(Some(0));
    cluster.elect(1, 2, &[])?;
    let grant = (Write::Grant { id: Some(LeaseId(1)), ttl: 2 }, (0, 0));
    let mut entries = Vec::new();
    for (write, (stamp, now)) in
        [grant].into_iter().chain(times.iter().map(|it| (Write::Tick, *it)))
    {
        let payload = Payload::Command(Command::new(None, write).encode());
        entries.push(Entry { payload, time: ClusterTime(stamp * 1_000), ..entry(2) });
        cluster.checker.on_true_time(Instant(now * 1_000));
        (1..=3).for_each(|node| cluster.write(node, 2, 1, entries.clone()));
        let (commit, entries) = (entries.len() as u64, entries.clone());
        cluster.show(Node { leads: true, commit, entries, ..Node::new(1, 2, &[]) })?;
    }
    Ok(())
}

#[test]
fn a_lease_that_ends_early_or_late_in_true_time_is_detected() {
    tick(&[(1_000, 1_000), (2_000, 2_000)]).unwrap();
    assert_eq!(violated(tick(&[(1_000, 1_000), (2_000, 1_990)])), Property::Lease);
    assert_eq!(violated(tick(&[(1_000, 1_000), (1_000, 2_000), (1_500, 3_000)])), Property::Lease);
}

#[test]
fn stores_that_differ_only_in_their_settings_are_detected() {
    let mut cluster = Fixture::new();
    cluster.commit(1, 2, &[2]).unwrap();
    let mut store = Store::default();
    let write = Write::Configure(Settings { sessions_max: 1, ..Settings::default() });
    let _ = store.apply(Index(1), ClusterTime(0), &Command::new(None, write));
    let node = Node { commit: 1, applied: 1, store, ..Node::new(2, 2, &[2]) };
    assert_eq!(violated(cluster.show(node)), Property::SameState);
}

#[test]
fn a_follower_must_apply_a_write_before_it_acknowledges_it_and_then_read_it() {
    let write = Write::set("k".into(), "v".into(), Condition::Any);
    let mut cluster = Fixture::new();
    for ticket in [1, 2] {
        let request = Request::Write { session: None, write: write.clone(), count_replicas: false };
        cluster.checker.on_request(NodeId(2), Ticket(ticket), &Caller::Anonymous, &request);
    }
    cluster.commit_payloads(1, 2, &[set("k", "v")]).unwrap();
    let respond = |ticket, response| Effects {
        reply: vec![(Ticket(ticket), response)],
        ..Effects::default()
    };
    let written = written(None);
    let entries = vec![Entry { payload: set("k", "v"), ..entry(2) }];
    let mut node = Node { commit: 1, entries, ..Node::new(2, 2, &[]) };
    let early = cluster.step(node.clone(), &respond(1, Ok(written.clone())));
    assert_eq!(violated(early), Property::Model);

    let _ = node.store.apply(Index(1), ClusterTime(0), &Command::new(None, write));
    node.applied = 1;
    cluster.step(node.clone(), &respond(2, Ok(written))).unwrap();
    let read = Request::Read { read: Read::get("k".into()), consistency: Consistency::Local };
    cluster.checker.on_request(NodeId(2), Ticket(3), &Caller::Anonymous, &read);
    let empty = RangeResult { revision: Revision(1), items: Vec::new(), count: 0, more: false };
    assert_eq!(violated(cluster.step(node, &respond(3, Ok(Reply::Range(empty))))), Property::Model);
}

#[test]
fn a_wrong_verdict_on_validity_is_detected_in_both_directions() {
    let answer = |key: &'static str, error: Error| {
        let mut cluster = Fixture::new();
        let write = Write::Txn(Op::Put(Put::new(key.into(), "v".into())).into());
        let request = Request::Write { session: None, write, count_replicas: false };
        cluster.checker.on_request(NodeId(2), Ticket(1), &Caller::Anonymous, &request);
        let effects = Effects { reply: vec![(Ticket(1), Err(error))], ..Effects::default() };
        cluster.step(Node::new(2, 2, &[]), &effects)
    };
    let invalid = || Error::Invalid { reason: String::new() };
    answer("", invalid()).unwrap();
    answer("k", Error::OutcomeUnknown).unwrap();
    assert_eq!(violated(answer("k", invalid())), Property::Model);
    assert_eq!(violated(answer("", Error::OutcomeUnknown)), Property::Model);
    assert_eq!(violated(answer("", Error::DuplicateKey)), Property::Model);
}
