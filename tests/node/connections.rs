//! Invalid and hostile traffic on a node's port. The node reports the error, closes the connection
//! and keeps serving.

use crate::harness::{Cluster, WAIT_TIMEOUT, is_committed};
use crate::load::block_on;
use futures_util::future::{Either, join_all};
use futures_util::{SinkExt, StreamExt};
use raft_kv_client::CLIENT_PATH;
use raft_kv_protocol::api::CLUSTER_VERSION_MAX;
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::REQUEST_BYTES_DEFAULT;
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, StartId};
use raft_kv_protocol::request::Request;
use raft_kv_protocol::wire::{
    BASE_VERSION, Frame, Hello, PeerId, VERSION, VERSION_MIN, client_frame_bytes_max,
};
use raft_kv_replica::link::{Lane, Packet, Part, PeerFrame, Prefix};
use raft_kv_server::testing::PEER_PATH;
use rustix::process::Signal;
use std::future::ready;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::client::IntoClientRequest;
use tokio_tungstenite::tungstenite::http::HeaderValue;
use tokio_tungstenite::tungstenite::{self, Message};
use tokio_tungstenite::{WebSocketStream, client_async};

pub(crate) type Socket = WebSocketStream<TcpStream>;

// Opcodes and the FIN bit in the first byte of a WebSocket fragment (RFC 6455 §5.2).
const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const FINAL: u8 = 0x80;

#[test]
fn malformed_or_unexpected_frames_close_the_connection_with_a_reason() {
    let cluster = Cluster::start();
    let address = cluster.address(1);
    let hello = |version, cluster, peer| Frame::Hello(Hello { version, cluster, peer }).encode();
    let mut newer = hello(VERSION, None, None);
    newer[0] = VERSION + 1;
    let mut trailing = hello(VERSION, None, None);
    trailing.push(0);
    let foreign_id = ClusterId(1);
    let peer = peer_id(2, 1);
    let first: [(&str, Vec<u8>, &str); 8] = [
        ("an empty frame", vec![], "invalid"),
        ("garbage", vec![VERSION, 0xff, 0xff, 0xff], "invalid"),
        ("trailing bytes", trailing, "invalid"),
        ("a newer version's frame", newer, "version_mismatch"),
        ("an older version's hello", hello(VERSION_MIN - 1, None, None), "version_mismatch"),
        ("another cluster's client", hello(VERSION, Some(foreign_id), None), "cluster_mismatch"),
        ("a peer on the client path", hello(VERSION, None, Some(peer)), "denied"),
        ("a request before the hello", request(1), "invalid"),
    ];
    block_on(async {
        for (what, bytes, code) in first {
            let mut socket = dial(address, CLIENT_PATH).await;
            socket.send(Message::Binary(bytes.into())).await.unwrap();
            assert_goodbye(&mut socket, what, code).await;
        }
        let second: [(&str, Vec<u8>, &str); 5] = [
            ("garbage", vec![VERSION, 0xff, 0xff, 0xff], "invalid"),
            ("an older version's frame", vec![BASE_VERSION - 1, 6], "invalid"),
            ("a second hello", hello(VERSION, None, None), "invalid"),
            ("a peer's message", PeerFrame::Packet(Packet::default()).encode(), "invalid"),
            (
                "an oversized frame",
                vec![0; client_frame_bytes_max(REQUEST_BYTES_DEFAULT) + 1],
                "too_large",
            ),
        ];
        for (what, bytes, code) in second {
            let mut socket = connect_client(address).await;
            // The node may close the connection before the send completes.
            let _ = socket.send(Message::Binary(bytes.into())).await;
            assert_goodbye(&mut socket, what, code).await;
        }
        let mut socket = dial(address, CLIENT_PATH).await;
        socket.send(Message::Text("{\"no\": \"frame\"}".into())).await.unwrap();
        assert_goodbye(&mut socket, "JSON that is not a frame", "invalid").await;
    });
    assert_still_serving(&cluster);
}

#[test]
fn hello_of_a_newer_version_is_welcomed_at_this_version() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let mut socket = dial(cluster.address(1), CLIENT_PATH).await;
        let hello = Frame::Hello(Hello { version: VERSION + 1, cluster: None, peer: None });
        socket.send(Message::Binary(hello.encode().into())).await.unwrap();
        let Some(Frame::Welcome(welcome)) = next_frame(&mut socket).await else { panic!() };
        assert_eq!(welcome.version, VERSION);
    });
}

#[test]
fn older_client_gets_no_frame_of_a_newer_version_even_through_a_relay() {
    let cluster = Cluster::start();
    // Version 9 is the last one that has added to a status.
    for (version, is_relayed) in [(8, false), (8, true), (9, true)] {
        block_on(async {
            let mut socket = dial(cluster.address(1), CLIENT_PATH).await;
            let hello = Frame::Hello(Hello { version, cluster: None, peer: None });
            let relay = is_relayed.then_some(Frame::Relay { to: NodeId(2) });
            let status = Frame::Request { id: 1, request: Request::Status };
            let mut newest = 0;
            for frame in [hello].into_iter().chain(relay).chain([status, Frame::Observe]) {
                socket.send(Message::Binary(frame.encode().into())).await.unwrap();
                newest = newest.max(next_frame(&mut socket).await.unwrap().version());
            }
            assert_eq!(newest, if version == 9 { 9 } else { BASE_VERSION });
        });
    }
}

#[test]
fn peer_of_an_unsupported_version_is_rejected() {
    let cluster = Cluster::start_with_size(1, 0);
    let ours = Some(ClusterId::of(cluster.addresses()));
    block_on(async {
        for capacity_bytes in [None, Some(1 << 30)] {
            let mut socket = dial(cluster.address(1), PEER_PATH).await;
            let peer = Some(PeerId { capacity_bytes, ..peer_id(2, 1) });
            let hello = Frame::Hello(Hello { version: VERSION_MIN - 1, cluster: ours, peer });
            socket.send(Message::Binary(hello.encode().into())).await.unwrap();
            assert_goodbye(&mut socket, "an older peer", "version_mismatch").await;
        }
    });
}

#[test]
fn invalid_peer_handshakes_are_rejected_with_a_reason() {
    let cluster = Cluster::start();
    let ours = Some(ClusterId::of(cluster.addresses()));
    let peer = |node, to| Some(peer_id(node, to));
    let no_address = PeerId { address: String::new(), ..peer_id(4, 1) };
    let hellos = [
        ("a client on the peer path", None, None, "denied"),
        ("a node without a cluster", None, peer(2, 1), "denied"),
        ("a node of another cluster", Some(ClusterId(1)), peer(2, 1), "cluster_mismatch"),
        ("a wrong destination ID", ours, peer(2, 3), "denied"),
        ("the receiver's own ID", ours, peer(1, 1), "denied"),
        ("a node without an address", ours, Some(no_address), "denied"),
        ("a duplicate of the running node 2", ours, peer(2, 1), "node_taken"),
    ];
    block_on(async {
        for (what, cluster_id, peer, code) in hellos {
            let mut socket = dial(cluster.address(1), PEER_PATH).await;
            let hello = Frame::Hello(Hello { version: VERSION, cluster: cluster_id, peer });
            socket.send(Message::Binary(hello.encode().into())).await.unwrap();
            assert_goodbye(&mut socket, what, code).await;
        }
    });
    assert_still_serving(&cluster);
}

#[test]
fn invalid_packet_closes_the_link() {
    let cluster = Cluster::start();
    let start = start_of(peer_id(4, 1));
    let piece = |remaining_bytes| {
        let parts = vec![
            start.clone(),
            Part::Piece { lane: Lane::Bulk, remaining_bytes, data: "junk".into() },
        ];
        PeerFrame::Packet(Packet { parts, ..Packet::default() })
    };
    let parts = vec![start.clone()];
    let acknowledgement =
        PeerFrame::Packet(Packet { acknowledged: u64::MAX, parts, ..Packet::default() });
    block_on(async {
        for (what, frame, code) in [
            ("a malformed message", piece(0), "invalid"),
            ("an oversized message", piece(u32::MAX), "too_large"),
            ("a false acknowledgement", acknowledgement, "invalid"),
            ("an unconfirmed hello", PeerFrame::Packet(Packet::default()), "invalid"),
            ("a client's frame", Frame::Observe.into(), "invalid"),
        ] {
            // Unknown peers are accepted: this could be a leader that is about to add the receiver.
            let mut socket = greet_as_peer(
                ClusterId::of(cluster.addresses()),
                cluster.address(1),
                peer_id(4, 1),
            )
            .await;
            socket.send(Message::Binary(frame.encode().into())).await.unwrap();
            assert_goodbye(&mut socket, what, code).await;
        }
    });
    assert_still_serving(&cluster);
}

#[test]
fn non_http_bytes_and_stalled_handshakes_are_disconnected() {
    let cluster = Cluster::start();
    block_on(async {
        let mut garbage = TcpStream::connect(cluster.address(1)).await.unwrap();
        garbage.write_all(&[0xff; 4_096]).await.unwrap();
        assert_closed(&mut garbage).await;
        let mut stalled = TcpStream::connect(cluster.address(1)).await.unwrap();
        stalled.write_all(b"GET / HTTP/1.1\r\nHost: ").await.unwrap();
        let mut silent_socket = dial(cluster.address(1), CLIENT_PATH).await;
        assert_closed(&mut stalled).await;
        assert_goodbye(&mut silent_socket, "no hello", "invalid").await;
    });
    assert_still_serving(&cluster);
}

/// A pending connection also closes when its handshake times out, so this test looks for the
/// warning that comes with an eviction. `net/limits.rs` tests the slots themselves, without timers.
#[test]
fn many_pending_handshakes_neither_block_nor_evict_connections() {
    let mut cluster = Cluster::start();
    block_on(async {
        for is_upgraded in [false, true] {
            let pending = (0..200).map(async |_| match is_upgraded {
                true => Either::Left(dial(cluster.address(1), PEER_PATH).await),
                false => Either::Right(TcpStream::connect(cluster.address(1)).await.unwrap()),
            });
            let _pending = join_all(pending).await;
            connect_client(cluster.address(1)).await;
        }
    });
    assert_still_serving(&cluster);
    cluster.node(1).signal(Signal::TERM);
    let (_, _, diagnostics) = cluster.wait_for_exit(1);
    for eviction in ["too many connections", "closing connections of"] {
        assert!(!diagnostics.concat().contains(eviction), "{diagnostics:#?}");
    }
}

#[test]
fn pong_flood_is_disconnected_before_and_after_the_handshake() {
    let cluster = Cluster::start();
    let pongs = async |socket: &mut Socket, count| {
        for _ in 0..count {
            socket.feed(Message::Pong(Vec::new().into())).await.unwrap();
        }
    };
    block_on(async {
        let mut socket = dial(cluster.address(1), CLIENT_PATH).await;
        pongs(&mut socket, 2_000).await;
        let hello = Frame::Hello(Hello { version: VERSION, cluster: None, peer: None });
        socket.send(Message::Binary(hello.encode().into())).await.unwrap();
        assert_goodbye(&mut socket, "before the hello", "invalid").await;
        let mut socket = connect_client(cluster.address(1)).await;
        pongs(&mut socket, 100).await;
        socket.send(Message::Binary(request(2).into())).await.unwrap();
        assert!(matches!(next_frame(&mut socket).await, Some(Frame::Response { id: 2, .. })));
        pongs(&mut socket, 2_000).await;
        socket.send(Message::Binary(request(3).into())).await.unwrap();
        assert_goodbye(&mut socket, "after the hello", "invalid").await;
    });
    assert_still_serving(&cluster);
}

#[test]
fn observer_cannot_send_further_frames() {
    let cluster = Cluster::start();
    block_on(async {
        for more in [request(2), Frame::Observe.encode()] {
            let mut socket = connect_client(cluster.address(1)).await;
            for frame in [Frame::Observe.encode(), more] {
                socket.feed(Message::Binary(frame.into())).await.unwrap();
            }
            socket.flush().await.unwrap();
            assert_goodbye(&mut socket, "a frame after Observe", "invalid").await;
        }
    });
}

#[test]
fn observer_that_sends_empty_fragments_is_disconnected() {
    let cluster = Cluster::start();
    block_on(async {
        let mut socket = connect_client(cluster.address(1)).await;
        socket.send(Message::Binary(Frame::Observe.encode().into())).await.unwrap();
        assert!(matches!(next_frame(&mut socket).await, Some(Frame::StatusReport(_))));
        socket.get_mut().write_all(&empty_fragments(3_000)).await.unwrap();
        let reports = socket.take(20).take_while(|message| ready(message.is_ok()));
        assert!(reports.count().await < 20, "the node still sends reports");
    });
    assert_still_serving(&cluster);
}

#[test]
fn empty_fragment_flood_is_disconnected_before_and_after_the_handshake() {
    let cluster = Cluster::start();
    let address = cluster.address(1);
    let hello = Frame::Hello(Hello { version: VERSION, cluster: None, peer: None }).encode();
    let gets_response = async |socket: &mut Socket, empty, frame: &[u8]| {
        // The node may close the connection before the write completes.
        let bytes = [empty_fragments(empty), fragment(FINAL, frame)].concat();
        let _ = socket.get_mut().write_all(&bytes).await;
        next_frame(socket).await.is_some()
    };
    block_on(async {
        for path in [CLIENT_PATH, PEER_PATH] {
            assert!(gets_response(&mut dial(address, path).await, 100, &hello).await, "{path}");
            assert!(!gets_response(&mut dial(address, path).await, 10_000, &hello).await, "{path}");
        }
        // Valid requests in between do not reset the read limit, which 10 of these rounds exceed.
        // The node renews the limit only when it sends a ping.
        let mut socket = connect_client(address).await;
        let round = [empty_fragments(100_000), fragment(FINAL, &request(2))].concat();
        let mut responses = 0;
        let mut responses_since_ping = 0;
        let _ = socket.get_mut().write_all(&round).await;
        while let Some(Ok(message)) = timeout(WAIT_TIMEOUT, socket.next()).await.unwrap() {
            if message.is_ping() {
                responses_since_ping = 0;
            } else if message.is_binary() {
                responses += 1;
                responses_since_ping += 1;
                assert!(responses_since_ping <= 10, "the connection is still served");
                let _ = socket.get_mut().write_all(&round).await;
            }
        }
        assert!(responses > 0);
    });
    assert_still_serving(&cluster);
}

#[test]
fn maximum_size_requests_in_small_fragments_are_served_repeatedly() {
    let cluster = Cluster::start();
    let mut json = br#"{"request": {"id": 2, "request": "status"}}"#.to_vec();
    json.resize(client_frame_bytes_max(REQUEST_BYTES_DEFAULT), b' ');
    let middle = json.chunks(125).flat_map(|part| fragment(CONTINUATION, part)).collect();
    let message = [fragment(TEXT, &[]), middle, fragment(FINAL, &[])].concat();
    block_on(async {
        let mut socket = connect_client(cluster.address(1)).await;
        // Together, the fragment headers alone exceed the slack in the read limit.
        for _ in 0..8 {
            socket.get_mut().write_all(&message).await.unwrap();
            assert!(matches!(next_frame(&mut socket).await, Some(Frame::Response { id: 2, .. })));
        }
    });
}

#[test]
fn observer_over_the_limit_is_rejected() {
    let cluster = Cluster::start();
    block_on(async {
        let mut observers = Vec::new();
        let rejection = loop {
            let mut socket = connect_client(cluster.address(1)).await;
            socket.send(Message::Binary(Frame::Observe.encode().into())).await.unwrap();
            match next_frame(&mut socket).await {
                Some(Frame::Goodbye(error)) => break error.to_string(),
                _ => observers.push(socket),
            }
        };
        assert!((16..64).contains(&observers.len()));
        assert!(rejection.contains("overloaded"), "{rejection}");
    });
}

#[test]
fn foreign_origin_or_host_is_rejected_before_the_upgrade() {
    let cluster = Cluster::start();
    let address = cluster.address(1);
    let upgrade = async |host: &str, origin: Option<&str>| {
        let mut request = format!("ws://{address}{CLIENT_PATH}").into_client_request().unwrap();
        request.headers_mut().insert("Host", HeaderValue::from_str(host).unwrap());
        if let Some(origin) = origin {
            request.headers_mut().insert("Origin", HeaderValue::from_str(origin).unwrap());
        }
        let stream = TcpStream::connect(address).await.unwrap();
        match client_async(request, stream).await {
            Ok(_) => 101,
            Err(tungstenite::Error::Http(response)) => {
                // A rejected connection must not hold a handshake slot that peers need.
                assert_eq!(response.headers()["connection"], "close");
                response.status().as_u16()
            }
            Err(error) => panic!("no HTTP response: {error}"),
        }
    };
    block_on(async {
        assert_eq!(upgrade(address, None).await, 101);
        assert_eq!(upgrade(address, Some(&format!("http://{address}"))).await, 101);
        let another = format!("http://{}", cluster.address(2));
        assert_eq!(upgrade(address, Some(&another)).await, 101, "the page of another node");
        for origin in ["http://evil.example", "null", "http://localhost:1", "https://localhost"] {
            assert_eq!(upgrade(address, Some(origin)).await, 403, "{origin}");
        }
        for host in ["evil.example", "localhost.evil.example:1"] {
            assert_eq!(upgrade(host, None).await, 403, "{host}");
        }
    });
    assert_still_serving(&cluster);
}

#[test]
fn close_frame_is_echoed_as_browsers_expect() {
    let cluster = Cluster::start();
    block_on(async {
        let mut socket = connect_client(cluster.address(1)).await;
        socket.close(None).await.unwrap();
        assert!(matches!(socket.next().await, Some(Ok(Message::Close(_)))));
        assert!(socket.next().await.is_none());
    });
}

/// A peer identity whose incarnation matches no running node.
pub(crate) fn peer_id(node: u64, to: u64) -> PeerId {
    PeerId {
        node: NodeId(node),
        to: NodeId(to),
        incarnation: Incarnation(1),
        start: StartId::new(1, 0),
        address: "localhost:1".to_owned(),
        requires_tls: false,
        cluster_version_max: CLUSTER_VERSION_MAX,
        capacity_bytes: None,
    }
}

/// Only a probe has no capacity.
fn with_capacity(peer: PeerId) -> PeerId {
    PeerId { capacity_bytes: Some(1 << 30), ..peer }
}

/// The part with which the first packet after [`greet_as_peer`] must begin.
pub(crate) fn start_of(peer: PeerId) -> Part {
    Part::start(&with_capacity(peer), Prefix::default())
}

/// Exchanges hellos with a node. The next packet makes the connection its link to `peer`.
pub(crate) async fn greet_as_peer(cluster: ClusterId, address: &str, peer: PeerId) -> Socket {
    let mut socket = dial(address, PEER_PATH).await;
    let peer = Some(with_capacity(peer));
    let hello = Frame::Hello(Hello { version: VERSION, cluster: Some(cluster), peer });
    socket.send(Message::Binary(hello.encode().into())).await.unwrap();
    assert!(matches!(next_frame(&mut socket).await, Some(Frame::Hello(_))));
    socket
}

fn request(id: u64) -> Vec<u8> {
    Frame::Request { id, request: Request::Status }.encode()
}

/// A masked WebSocket fragment. `bytes` must be at most 125 bytes long.
fn fragment(kind: u8, bytes: &[u8]) -> Vec<u8> {
    [&[kind, 0x80 | bytes.len() as u8, 0, 0, 0, 0], bytes].concat()
}

/// An unfinished message: an empty first fragment and `count` empty continuations.
fn empty_fragments(count: usize) -> Vec<u8> {
    [fragment(BINARY, &[]), fragment(CONTINUATION, &[]).repeat(count)].concat()
}

/// Opens a WebSocket without sending `Hello`.
async fn dial(address: &str, path: &str) -> Socket {
    let stream = TcpStream::connect(address).await.unwrap();
    client_async(format!("ws://{address}{path}"), stream).await.unwrap().0
}

/// Opens a client connection, completes the handshake and checks that it serves a request.
pub(crate) async fn connect_client(address: &str) -> Socket {
    let mut socket = dial(address, CLIENT_PATH).await;
    let hello = Frame::Hello(Hello { version: VERSION, cluster: None, peer: None });
    socket.send(Message::Binary(hello.encode().into())).await.unwrap();
    assert!(matches!(next_frame(&mut socket).await, Some(Frame::Welcome(_))));
    socket.send(Message::Binary(request(1).into())).await.unwrap();
    assert!(matches!(next_frame(&mut socket).await, Some(Frame::Response { id: 1, .. })));
    socket
}

/// The next message that is not a ping or a pong; `None` if the connection ended.
pub(crate) async fn next_message(socket: &mut Socket) -> Option<Message> {
    loop {
        match socket.next().await {
            Some(Ok(Message::Ping(_) | Message::Pong(_))) => {}
            Some(Ok(message)) => return Some(message),
            Some(Err(_)) | None => return None,
        }
    }
}

pub(crate) async fn next_frame(socket: &mut Socket) -> Option<Frame> {
    let message = next_message(socket).await?;
    Some(Frame::decode(&message.into_data()).unwrap())
}

async fn assert_goodbye(socket: &mut Socket, what: &str, code: &str) {
    let goodbye =
        next_message(socket).await.unwrap_or_else(|| panic!("{what}: closed without a goodbye"));
    let Ok(Frame::Goodbye(error)) = Frame::decode(&goodbye.into_data()) else {
        panic!("{what}: no goodbye");
    };
    assert_eq!(error.code(), code, "{what}: {error}");
    match next_message(socket).await {
        Some(Message::Close(Some(close))) => {
            assert!(error.to_string().starts_with(close.reason.as_str()), "{what}: {close}");
        }
        other => panic!("{what}: expected a close frame with a reason: {other:?}"),
    }
    assert_eq!(next_message(socket).await, None, "{what}: not closed");
}

async fn assert_closed(stream: &mut TcpStream) {
    let mut rest = Vec::new();
    let closed = stream.read_to_end(&mut rest);
    let in_time = timeout(Duration::from_secs(20), closed).await;
    assert!(in_time.is_ok(), "the connection is still open: {:?}", Bytes::from(rest));
}

/// Asserts that the cluster accepts a write and that every node serves it.
fn assert_still_serving(cluster: &Cluster) {
    let set = cluster.cli(["set", "name", "Alice"]);
    assert!(is_committed(&set), "{}", cluster.transcript());
    for id in 1..=3 {
        let get = cluster.cli(["--cluster", cluster.address(id), "get", "name"]);
        assert_eq!(get.all(), (0, "Alice\n", ""));
    }
}
