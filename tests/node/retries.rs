//! Retries in the client library, first against fake nodes and then against a real cluster.

use crate::fake::{Action, CLUSTER, COMMIT_INDEX, FakeNode, put_reply, reject, written};
use crate::harness::Cluster;
use crate::load::{block_on, get_request, set, set_request};
use raft_kv_client::{Client, ClientError};
use raft_kv_protocol::api::{Condition, Item, Session};
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::{ClientId, ClusterId, Index, NodeId, Revision, Sequence};
use raft_kv_protocol::request::{Reply, Request};
use std::net::TcpListener;
use std::time::{Duration, Instant};

const LONG_TIMEOUT: Duration = Duration::from_secs(20);
const SHORT_TIMEOUT: Duration = Duration::from_millis(1_500);

fn client_of(nodes: &[&FakeNode], timeout: Duration) -> Client {
    Client::new(nodes.iter().map(|node| node.address.clone()).collect(), timeout)
}

fn session_of(request: &Request) -> Session {
    match request {
        Request::Write { session: Some(session), .. } => *session,
        other => panic!("not a write with a session: {other:?}"),
    }
}

fn item(result: Result<Reply, ClientError>) -> Item {
    let Ok(Reply::Range(mut range)) = result else { panic!("not read: {result:?}") };
    range.items.pop().expect("the key is missing")
}

fn revision(result: &Result<Reply, ClientError>) -> Revision {
    match result {
        Ok(Reply::Txn(result)) if result.succeeded => result.revision,
        other => panic!("not written: {other:?}"),
    }
}

#[test]
fn unanswered_write_is_retried_on_the_next_node_with_the_same_sequence_number() {
    let (first, second) =
        (FakeNode::start(1, vec![Action::Close]), FakeNode::start(2, vec![written(5)]));
    let client = client_of(&[&first, &second], LONG_TIMEOUT);
    let result = block_on(set(&client, "name", "Alice"));
    assert_eq!(revision(&result), Revision(5));
    let (once, again) = (first.requests.recv().unwrap(), second.requests.recv().unwrap());
    assert_eq!(once, again);
    assert_eq!(session_of(&once).opened, COMMIT_INDEX);
}

#[test]
fn rejected_handshake_is_skipped_and_reported_only_if_all_nodes_reject() {
    let foreign = || Error::ClusterMismatch { have: ClusterId(1), want: CLUSTER };
    let (first, second) = (FakeNode::rejecting(foreign()), FakeNode::start(2, vec![written(5)]));
    let client = client_of(&[&first, &second], LONG_TIMEOUT);
    assert_eq!(revision(&block_on(set(&client, "name", "Alice"))), Revision(5));
    let client = client_of(&[&first, &FakeNode::rejecting(foreign())], LONG_TIMEOUT);
    let since = Instant::now();
    let result = block_on(set(&client, "name", "Alice"));
    assert_eq!(result, Err(ClientError::Api(foreign())));
    assert!(
        since.elapsed() < LONG_TIMEOUT,
        "the client should fail without waiting for the timeout"
    );
}

#[test]
fn at_most_once_request_is_not_sent_on_a_closed_connection() {
    let reply = put_reply(5);
    let transferred = Reply::Transferred { leader: NodeId(2) };
    let script = vec![Action::RespondAndClose(Ok(reply)), Action::Respond(Ok(transferred.clone()))];
    let node = FakeNode::start(1, script);
    let client = client_of(&[&node], LONG_TIMEOUT);
    block_on(async {
        set(&client, "name", "Alice").await.unwrap();
        // The fake node serves one connection at a time, so this proves that the first is closed.
        raft_kv_client::welcome(
            &node.address,
            &raft_kv_client::ConnectOptions::default(),
            LONG_TIMEOUT,
        )
        .await
        .unwrap();
        assert_eq!(client.request(Request::Transfer { to: None }).await, Ok(transferred));
    });
}

#[test]
fn unresponsive_node_leaves_time_to_try_the_next() {
    let (first, second) =
        (FakeNode::start(1, vec![Action::Ignore]), FakeNode::start(2, vec![written(5)]));
    let client = client_of(&[&first, &second], Duration::from_secs(3));
    let result = block_on(set(&client, "name", "Alice"));
    assert_eq!(revision(&result), Revision(5));
}

#[test]
fn stalled_handshake_does_not_use_up_the_request_timeout() {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let second = FakeNode::start(2, vec![written(5)]);
    let addresses = vec![silent.local_addr().unwrap().to_string(), second.address];
    let begin = Instant::now();
    let result = block_on(set(&Client::new(addresses, LONG_TIMEOUT), "name", "Alice"));
    assert_eq!(revision(&result), Revision(5));
    assert!(begin.elapsed() < LONG_TIMEOUT / 2, "{:?}", begin.elapsed());
}

#[test]
fn writes_use_consecutive_sequence_numbers_in_one_session() {
    let node = FakeNode::start(1, vec![written(5)]);
    let client = client_of(&[&node], LONG_TIMEOUT);
    block_on(async {
        for _ in 0..3 {
            set(&client, "name", "Alice").await.unwrap();
        }
    });
    let sessions: Vec<Session> = node.requests.try_iter().map(|r| session_of(&r)).collect();
    let sequences: Vec<u64> = sessions.iter().map(|session| session.sequence.0).collect();
    assert_eq!(sequences, [1, 2, 3]);
    assert!(sessions.iter().all(|session| session.client == sessions[0].client));
}

#[test]
fn write_rejected_on_every_attempt_is_reported_as_not_executed() {
    for error in [Error::NoQuorum, Error::Overloaded { retry_after_ms: 1 }] {
        let node = FakeNode::start(1, vec![reject(error.clone())]);
        let result = block_on(set(&client_of(&[&node], SHORT_TIMEOUT), "name", "Alice"));
        assert_eq!(result, Err(ClientError::Api(error)));
        assert!(node.requests.try_iter().count() > 1, "the write should have been retried");
    }
}

#[test]
fn unanswered_attempt_makes_the_outcome_unknown_despite_later_errors() {
    for later in [Error::NoQuorum, Error::DiskFull, Error::SessionExpired] {
        let node = FakeNode::start(1, vec![Action::Close, reject(later.clone())]);
        let result = block_on(set(&client_of(&[&node], SHORT_TIMEOUT), "name", "Alice"));
        assert_eq!(result, Err(ClientError::Api(Error::OutcomeUnknown)), "{later:?}");
    }
}

#[test]
fn unanswered_read_does_not_make_the_outcome_unknown() {
    let node = FakeNode::start(1, vec![Action::Close, reject(Error::NoQuorum)]);
    let result = block_on(client_of(&[&node], SHORT_TIMEOUT).request(get_request("name")));
    assert_eq!(result, Err(ClientError::Api(Error::NoQuorum)));
}

#[test]
fn expired_session_is_reopened_only_if_no_attempt_can_have_taken_effect() {
    let lost = FakeNode::start(1, vec![Action::Close, reject(Error::SessionExpired)]);
    let result = block_on(set(&client_of(&[&lost], LONG_TIMEOUT), "name", "Alice"));
    assert_eq!(result, Err(ClientError::Api(Error::OutcomeUnknown)));

    let node = FakeNode::start(1, vec![reject(Error::SessionExpired), written(5)]);
    let result = block_on(set(&client_of(&[&node], LONG_TIMEOUT), "name", "Alice"));
    assert_eq!(revision(&result), Revision(5));
    assert_eq!(node.hellos.try_iter().count(), 2, "the retry needs a recent commit index");
}

#[test]
fn retry_requires_the_cluster_id_of_the_first_attempt() {
    let first = FakeNode::start(1, vec![reject(Error::NoQuorum)]);
    let second = FakeNode::start(2, vec![written(5)]);
    let result = block_on(set(&client_of(&[&first, &second], LONG_TIMEOUT), "name", "Alice"));
    assert_eq!(revision(&result), Revision(5));
    assert_eq!(first.hellos.recv().unwrap().cluster, None);
    assert_eq!(second.hellos.recv().unwrap().cluster, Some(CLUSTER));
}

#[test]
fn write_retried_on_the_next_leader_applies_once() {
    let mut cluster = Cluster::start();
    let session = Session { client: ClientId(1), opened: Index(0), sequence: Sequence(1) };
    let request = |session| match set_request("counter", "1", Condition::Absent) {
        Request::Write { write, count_replicas: count_copies, .. } => {
            Request::Write { session: Some(session), write, count_replicas: count_copies }
        }
        other => other,
    };
    let leader = cluster.leader();
    let first = request_at(&cluster, leader, request(session));
    // Another client's write, which applying the first write again would overwrite.
    let other = request_at(&cluster, leader, set_request("counter", "2", Condition::Any));
    cluster.kill(leader);
    let next = cluster.leader();
    assert_eq!(
        request_at(&cluster, next, request(session)),
        first,
        "the retry should return the first attempt's response"
    );
    // In a different session the same write is not a duplicate, so its condition fails.
    let fresh = Session { client: ClientId(2), ..session };
    let failed = Error::ConditionFailed { revision: Some(revision(&other)) };
    let Ok(Reply::Txn(result)) = request_at(&cluster, next, request(fresh)) else { panic!() };
    assert_eq!(result.written(), Err(failed));
    let Item { value, create_revision, mod_revision, .. } =
        item(request_at(&cluster, next, get_request("counter")));
    assert_eq!(value.as_deref(), Some(b"2".as_slice()));
    assert_eq!((create_revision, mod_revision), (revision(&first), revision(&other)));
}

#[test]
fn write_buffered_at_a_paused_leader_applies_once() {
    let cluster = Cluster::start();
    let leader = cluster.leader();
    let mut addresses = cluster.addresses().to_vec();
    addresses.rotate_left(leader as usize - 1);
    let client = Client::new(addresses, LONG_TIMEOUT);
    block_on(async {
        client.request(set_request("counter", "0", Condition::Any)).await.unwrap();
        // The next request waits in the paused leader's socket buffer.
        cluster.node(leader).pause();
        let moved = client.request(set_request("counter", "1", Condition::Any)).await;
        let last = client.request(set_request("counter", "2", Condition::Any)).await;
        cluster.node(leader).resume();
        assert!(revision(&moved) < revision(&last));
        // Once the old leader is a follower, it has read the buffered request.
        cluster.leader();
        let item = item(client.request(get_request("counter")).await);
        assert_eq!(
            (item.value.as_deref(), item.mod_revision),
            (Some(b"2".as_slice()), revision(&last))
        );
    });
}

/// Sends a request with a new client that knows only node `id`.
fn request_at(cluster: &Cluster, id: u64, request: Request) -> Result<Reply, ClientError> {
    let client = Client::new(vec![cluster.address(id).to_owned()], LONG_TIMEOUT);
    block_on(client.request(request))
}

#[test]
fn overloaded_node_is_not_retried_before_the_time_it_asks_for() {
    let error = Error::Overloaded { retry_after_ms: u64::MAX };
    let busy = FakeNode::start(1, vec![reject(error.clone())]);
    let result = block_on(set(&client_of(&[&busy], LONG_TIMEOUT), "name", "Alice"));
    assert_eq!((result, busy.requests.try_iter().count()), (Err(ClientError::Api(error)), 1));

    let other = FakeNode::start(2, vec![reject(Error::NoQuorum), written(5)]);
    let result = block_on(set(&client_of(&[&busy, &other], LONG_TIMEOUT), "name", "Alice"));
    assert_eq!((result.is_ok(), busy.requests.try_iter().count()), (true, 1));
}
