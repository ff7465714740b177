//! The checker detects reads and commits that the delivered messages do not justify.

use crate::simulation::checker::fixture::{Fixture, Node, send_effects, violated};
use raft_kv_consensus::{AppendResult, Body, Durable, HardState};
use raft_kv_protocol::config::Timing;
use raft_kv_protocol::id::{
    EntryId, Incarnation, Index, NodeId, Revision, Round, StreamId, Term, Ticket,
};
use raft_kv_protocol::request::Reply;
use raft_kv_protocol::time::Instant;
use raft_kv_replica::{Effects, Envelope};
use raft_kv_sim::checker::{Check, Property, Stamp};
use std::time::Duration;

const TERM: u64 = 2;
const READ: Ticket = Ticket(1);

/// A cluster led by node 1. With `drift`, it has read leases based on a timeout of 300 ms.
fn cluster(drift: Option<u32>) -> Fixture {
    let mut cluster = Fixture::new();
    cluster.checker.require_read_confirmation(&Timing {
        election_timeout_min: Duration::from_millis(300),
        read_lease_drift_percent: drift,
        ..Timing::default()
    });
    cluster.elect(1, TERM, &[TERM]).unwrap();
    cluster
}

fn leader() -> Node {
    Node { leads: true, ..Node::new(1, TERM, &[TERM]) }
}

/// All messages have the same round, which the checker must not rely on.
fn heartbeat() -> Body {
    let (stream, round, prev) = (StreamId(1), Round(1), EntryId::default());
    Body::AppendEntries {
        stream,
        round,
        prev,
        commit: Index(0),
        needed_after: Index(0),
        entries: Vec::new(),
    }
}

fn reply(match_index: u64) -> Body {
    let result = AppendResult::Matched { match_index: Index(match_index) };
    Body::AppendEntriesReply { stream: StreamId(1), round: Round(1), result, lease_promise_ms: 0 }
}

fn send(cluster: &mut Fixture, from: u64, to: u64, term: u64, body: Body) -> (Envelope, Stamp) {
    let envelope = send_effects(from, to, term, body).send.remove(0);
    let stamp = cluster.checker.on_send(&envelope);
    (envelope, stamp)
}

fn deliver(cluster: &mut Fixture, (envelope, stamp): (Envelope, Stamp)) {
    cluster.checker.on_deliver(&envelope, stamp);
}

/// Sends a message and delivers it at once.
fn pass(cluster: &mut Fixture, from: u64, to: u64, term: u64, body: Body) {
    let message = send(cluster, from, to, term, body);
    deliver(cluster, message);
}

/// Node 2 receives and answers a heartbeat of `term`.
fn exchange(cluster: &mut Fixture, term: u64) {
    pass(cluster, 1, 2, term, heartbeat());
    pass(cluster, 2, 1, term, reply(0));
    cluster.show(leader()).unwrap();
}

fn serve(cluster: &mut Fixture, node: Node) -> Check {
    cluster.step(
        node,
        &Effects {
            reply: vec![(READ, Ok(Reply::Done { revision: Revision(1) }))],
            ..Effects::default()
        },
    )
}

#[test]
fn a_read_needs_a_reply_from_the_current_term() {
    let check = |term| {
        let mut cluster = cluster(None);
        cluster.checker.on_read_request(READ);
        exchange(&mut cluster, term);
        serve(&mut cluster, leader())
    };
    check(TERM).unwrap();
    assert_eq!(violated(check(TERM - 1)), Property::FreshReads);
}

#[test]
fn a_reply_to_a_heartbeat_sent_before_a_read_does_not_confirm_it() {
    let mut cluster = cluster(None);
    let early = send(&mut cluster, 1, 2, TERM, heartbeat());
    cluster.checker.on_read_request(READ);
    // A later heartbeat is sent too, but does not arrive.
    send(&mut cluster, 1, 2, TERM, heartbeat());
    deliver(&mut cluster, early);
    pass(&mut cluster, 2, 1, TERM, reply(0));
    assert_eq!(violated(serve(&mut cluster, leader())), Property::FreshReads);
}

#[test]
fn a_reply_from_a_node_that_is_not_a_voter_does_not_confirm_a_read() {
    let mut cluster = cluster(None);
    cluster.checker.on_read_request(READ);
    pass(&mut cluster, 1, 4, TERM, heartbeat());
    pass(&mut cluster, 4, 1, TERM, reply(0));
    assert_eq!(violated(serve(&mut cluster, leader())), Property::FreshReads);
}

#[test]
fn a_follower_needs_a_read_index_confirmed_after_its_read_arrived() {
    let check = |is_confirmed_again| {
        let mut cluster = cluster(None);
        exchange(&mut cluster, TERM);
        cluster.checker.on_read_request(READ);
        if is_confirmed_again {
            exchange(&mut cluster, TERM);
        }
        pass(&mut cluster, 1, 3, TERM, Body::ReadIndexReply { number: 1, index: Index(0) });
        serve(&mut cluster, Node::new(3, TERM, &[]))
    };
    check(true).unwrap();
    assert_eq!(violated(check(false)), Property::FreshReads);
}

#[test]
fn a_lease_covers_a_read_until_it_expires_or_leadership_is_transferred() {
    let check = |elapsed_ms: u64, is_transferred| {
        // The lease lasts 300 ms * 80 / 120.
        let mut cluster = cluster(Some(20));
        exchange(&mut cluster, TERM);
        if is_transferred {
            send(&mut cluster, 1, 3, TERM, Body::TimeoutNow);
        }
        cluster.checker.on_clock(NodeId(1), Instant(elapsed_ms * 1_000));
        cluster.checker.on_read_request(READ);
        serve(&mut cluster, leader())
    };
    check(199, false).unwrap();
    assert_eq!(violated(check(200, false)), Property::FreshReads);
    assert_eq!(violated(check(1, true)), Property::FreshReads);
}

#[test]
fn a_lost_disk_counts_only_for_what_it_acknowledged_to_this_leader() {
    let wipe: fn(&mut Fixture) = |cluster| cluster.checker.on_wipe(NodeId(2), Incarnation(9));
    let roll_back: fn(&mut Fixture) = |cluster| {
        let hard_state = HardState { term: Term(TERM), vote: Some(NodeId(1)) };
        cluster.checker.on_restore(NodeId(2), &Durable { hard_state, ..Durable::default() });
    };
    for lose in [wipe, roll_back] {
        let commit = |term, match_index, is_delivered| {
            let mut cluster = cluster(None);
            [1, 2].into_iter().for_each(|id| cluster.sync(id, TERM, &[TERM]));
            let acknowledgement = send(&mut cluster, 2, 1, term, reply(match_index));
            lose(&mut cluster);
            if is_delivered {
                deliver(&mut cluster, acknowledgement);
            }
            cluster.show(Node { commit: 1, ..leader() })
        };
        commit(TERM, 1, true).unwrap();
        for check in [commit(TERM, 1, false), commit(TERM, 0, true), commit(TERM - 1, 1, true)] {
            assert_eq!(violated(check), Property::DurableQuorum);
        }
    }
}
