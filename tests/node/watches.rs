//! Watches and large responses, over server-sent events and WebSocket.

use crate::connections::{Socket, connect_client, next_frame};
use crate::harness::{Cluster, WAIT_TIMEOUT, http, wait_until};
use crate::http::{call, call_json};
use crate::load::block_on;
use futures_util::SinkExt;
use raft_kv_protocol::api::{
    Delete, KeyRange, Op, Range, Read, Watch, WatchEvent, WatchRequest, Write,
};
use raft_kv_protocol::config::REQUEST_BYTES_DEFAULT;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Consistency, Request, Response};
use raft_kv_protocol::wire::{Frame, client_frame_bytes_max};
use serde_json::Value;
use std::io::{BufRead, BufReader, Lines};
use tokio_tungstenite::tungstenite::Message;

/// A stream of server-sent events.
struct Events(Lines<Box<dyn BufRead>>);

impl Events {
    fn open(address: &str, path: &str, headers: &str) -> Self {
        let line = format!("GET /v1/watch/{path}");
        let response = http::send(address, &line, headers, b"", WAIT_TIMEOUT).unwrap();
        assert_eq!(response.status(), 200);
        let body: Box<dyn BufRead> = Box::new(BufReader::new(response.into_body().into_reader()));
        let mut events = Self(body.lines());
        assert_eq!(events.block()[0], "event: progress");
        events
    }

    fn block(&mut self) -> Vec<String> {
        self.0.by_ref().map(Result::unwrap).take_while(|line| !line.is_empty()).collect()
    }

    /// The ID and the keys of the next event with changes.
    fn next(&mut self) -> (u64, Vec<String>) {
        let block = self.block();
        let Some(data) = block[0].strip_prefix("data: ") else { return self.next() };
        let data: Value = serde_json::from_str(data).unwrap();
        let key = |change: &Value| change["item"]["key"].as_str().unwrap().to_owned();
        let keys = data["changes"].as_array().unwrap().iter().map(key).collect();
        (block[1].strip_prefix("id: ").unwrap().parse().unwrap(), keys)
    }
}

async fn send(socket: &mut Socket, frame: Frame) {
    socket.send(Message::Binary(frame.encode().into())).await.unwrap();
}

async fn request(socket: &mut Socket, request: Request) -> Response {
    send(socket, Frame::Request { id: 2, request }).await;
    let Some(Frame::Response { response, .. }) = next_frame(socket).await else { panic!() };
    response
}

/// Writes `count` keys with values of 1 MiB.
fn fill(address: &str, count: usize) {
    for number in 0..count {
        call_json(address, &format!("PUT /v1/kv/{number:02}"), &"x".repeat(1 << 20));
    }
}

#[test]
fn event_stream_ends_with_the_reason_when_its_node_loses_the_quorum() {
    let mut cluster = Cluster::start();
    call_json(cluster.address(1), "PUT /v1/kv/key", "value");
    let mut events = Events::open(cluster.address(1), "key", "");
    cluster.kill(2);
    cluster.kill(3);
    wait_until("the last event", || events.block()[0] == "event: no_leader");
    assert!(events.0.next().is_none());
}

#[test]
fn event_stream_resumes_at_another_node_after_its_last_event() {
    let cluster = Cluster::start();
    let address = cluster.address(1);
    call_json(address, "GET /v1/kv/?prefix", "");
    let mut events = Events::open(address, "app/?prefix", "");
    for line in ["PUT /v1/kv/app/a", "PUT /v1/kv/other", "PUT /v1/kv/app/b"] {
        call_json(address, line, "");
    }
    call_json(cluster.address(2), "DELETE /v1/kv/app/?prefix", "");
    assert_eq!(events.next(), (2, vec!["app/a".to_owned()]));
    let mut resumed =
        Events::open(cluster.address(2), "app/?prefix&from_revision=1", "Last-Event-ID: 2\r\n");
    assert_eq!(resumed.next(), (4, vec!["app/b".to_owned()]));
    assert_eq!(resumed.next(), (5, vec!["app/a".to_owned(), "app/b".to_owned()]));
}

#[test]
fn quiet_event_stream_ends_when_its_client_leaves_or_the_node_stops() {
    let mut cluster = Cluster::start_with_size(1, 0);
    let address = &cluster.address(1).to_owned();
    call_json(address, "GET /v1/kv/?prefix", "");
    let watches = || call_json(address, "GET /v1/status", "")["store"]["watches"].take();
    let (left, mut stays) = (Events::open(address, "a", ""), Events::open(address, "a", ""));
    assert_eq!(watches(), 2);
    drop(left);
    wait_until("the node closes the watch", || watches() == 1);
    assert_eq!(cluster.terminate(1).0, 0);
    assert!(stays.0.all(|line| line.is_ok()));
}

#[test]
fn history_beyond_the_retention_is_gone() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--history-retention", "1KiB"]);
    cluster.start_node(1);
    cluster.leader();
    let address = cluster.address(1);
    for _ in 0..4 {
        call_json(address, "PUT /v1/kv/a", &"x".repeat(1_000));
    }
    wait_until("compaction", || call(address, "GET /v1/kv/a?revision=2", "", "").0 == 410);
    assert_eq!(call(address, "GET /v1/watch/a", "Last-Event-ID: 1", "").0, 410);
}

#[test]
fn websocket_watcher_that_reads_late_gets_every_change_in_bounded_frames() {
    let cluster = Cluster::start_with_size(1, 0);
    let address = cluster.address(1);
    // A node accepts watches once it serves local reads.
    call_json(address, "GET /v1/kv/?prefix&consistency=local", "");
    block_on(async {
        let mut socket = connect_client(address).await;
        let watch = Watch { previous: true, ..Watch::new(KeyRange::Prefix("".into())) };
        send(&mut socket, Frame::Watch(WatchRequest::Create { id: 7, watch })).await;
        let mut next_event = async || {
            let frame = next_frame(&mut socket).await.unwrap();
            assert!(frame.encode().len() <= client_frame_bytes_max(REQUEST_BYTES_DEFAULT));
            let Frame::Watched(response) = frame else { panic!() };
            response.event
        };
        assert_eq!(next_event().await, WatchEvent::Created { id: 7 });
        fill(address, 12);
        call_json(address, "DELETE /v1/kv/?prefix&all", "");
        let (mut revisions, mut is_partial) = (Vec::new(), false);
        while revisions.len() < 24 || is_partial {
            let WatchEvent::Changes { changes, partial, .. } = next_event().await else { panic!() };
            revisions.extend(changes.iter().map(|change| change.item.mod_revision.0));
            assert!(partial || !(13..24).contains(&revisions.len()), "the delete is incomplete");
            is_partial = partial;
        }
        assert_eq!(revisions, (2..14).chain([14; 12]).collect::<Vec<_>>());
    });
}

#[test]
fn result_above_the_frame_limit_says_whether_anything_was_written() {
    let cluster = Cluster::start_with_size(1, 0);
    fill(cluster.address(1), 5);
    block_on(async {
        let mut socket = connect_client(cluster.address(1)).await;
        let keys = KeyRange::Prefix("".into());
        let read = |limit| Request::Read {
            read: Read::Range(Range { limit, ..Range::new(keys.clone()) }),
            consistency: Consistency::Linearizable,
        };
        let error = request(&mut socket, read(None)).await.err();
        assert!(matches!(error, Some(Error::TooLarge { actual, .. }) if actual > 5 << 20));
        assert!(request(&mut socket, read(Some(3))).await.is_ok());
        let write = Write::Txn(Op::Delete(Delete { keys, previous: true }).into());
        let delete = Request::Write { session: None, write, count_replicas: false };
        let omitted = Error::ResultOmitted { revision: Revision(7), succeeded: true };
        assert_eq!(request(&mut socket, delete).await.err(), Some(omitted));
    });
}
