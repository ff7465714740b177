//! HTTP/2 frames that tonic's client cannot send, and the warnings about refused clients.

use crate::harness::{Cluster, WAIT_TIMEOUT};
use crate::load::block_on;
use crate::tls;
use raft_kv_server::{Node, NodeOptions};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use tonic::codegen::Service as _;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const GOAWAY: u8 = 7;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

/// A gRPC message with a `RangeRequest` for the key `a`.
const RANGE: &[u8] = b"\0\0\0\0\x03\x0a\x01a";

struct Client<S>(S);

impl<S: AsyncRead + AsyncWrite + Unpin> Client<S> {
    async fn new(mut socket: S) -> Self {
        socket.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").await.unwrap();
        let mut client = Self(socket);
        client.send(SETTINGS, 0, 0, &[]).await;
        client
    }

    async fn send(&mut self, kind: u8, flags: u8, stream: u8, payload: &[u8]) {
        let head = [0, 0, payload.len().try_into().unwrap(), kind, flags, 0, 0, 0, stream];
        self.0.write_all(&[&head, payload].concat()).await.unwrap();
    }

    async fn start_call(&mut self, stream: u8, method: &str, header: [&str; 2]) {
        let mut block = Vec::new();
        for field in [
            [":method", "POST"],
            [":scheme", "http"],
            [":path", &format!("/etcdserverpb.{method}")],
            [":authority", "#initially=[a:1;b:2]"],
            ["content-type", "application/grpc"],
            header,
        ] {
            // An HPACK literal.
            block.push(0);
            for text in field {
                block.push(text.len() as u8);
                block.extend(text.bytes());
            }
        }
        self.send(HEADERS, END_HEADERS, stream, &block).await;
    }

    /// The type, the flags and the stream of the next frame.
    async fn frame(&mut self) -> [u8; 3] {
        let mut head = [0; 9];
        timeout(WAIT_TIMEOUT, self.0.read_exact(&mut head)).await.unwrap().unwrap();
        let [_, high, low, kind, flags, .., stream] = head;
        self.0.read_exact(&mut vec![0; u16::from_be_bytes([high, low]).into()]).await.unwrap();
        [kind, flags, stream]
    }

    /// The types of the frames up to the end of a stream. A reset of another stream counts too.
    async fn response(&mut self) -> Vec<u8> {
        let mut kinds = Vec::new();
        loop {
            let [kind, flags, stream] = self.frame().await;
            if stream != 0 {
                kinds.push(kind);
                if kind == RST_STREAM || flags & END_STREAM != 0 {
                    return kinds;
                }
            }
        }
    }

    async fn range(&mut self, stream: u8, header: [&str; 2]) -> Vec<u8> {
        self.start_call(stream, "KV/Range", header).await;
        self.send(DATA, END_STREAM, stream, RANGE).await;
        self.response().await
    }
}

fn wait_for_warning(cluster: &Cluster, what: &str, reason: &str) {
    let start = format!("refused {what} from 127.");
    cluster.diagnostics(1).wait_for(&start, |line| line.contains(&start) && line.contains(reason));
}

async fn check_calls(cluster: &Cluster, socket: impl AsyncRead + AsyncWrite + Unpin) {
    let mut client = Client::new(socket).await;
    assert_eq!(client.range(1, ["te", "trailers"]).await, [HEADERS, DATA, HEADERS]);
    assert_eq!(client.range(3, ["origin", "https://#initially=[a:1;b:2]"]).await, [HEADERS]);
    wait_for_warning(cluster, "a request", "");
    for stream in [5, 7] {
        client.start_call(stream, "KV/Range", [":path", "/again"]).await;
        assert_eq!(client.response().await, [RST_STREAM]);
    }
    wait_for_warning(cluster, "an HTTP/2 stream", "PROTOCOL_ERROR");
    client.send(DATA, 0, 0, &[]).await;
    wait_for_warning(cluster, "a connection", "PROTOCOL_ERROR");
    let lines = cluster.diagnostics(1).all();
    assert_eq!(lines.iter().filter(|line| line.contains("HTTP/2 stream")).count(), 1);
}

#[test]
fn any_authority_is_served_and_refusals_are_logged() {
    let (plain, secure) = (Cluster::start_with_size(1, 0), tls::start(1));
    block_on(async {
        check_calls(&plain, TcpStream::connect(plain.address(1)).await.unwrap()).await;
        let uri = format!("http://{}", secure.address(1)).parse().unwrap();
        check_calls(&secure, tls::as_root(&secure).call(uri).await.unwrap().into_inner()).await;

        let mut socket = TcpStream::connect(secure.address(1)).await.unwrap();
        socket.write_all(b"\x16 is not followed by TLS").await.unwrap();
        wait_for_warning(&secure, "a TLS handshake", "corrupt message");
    });
}

#[test]
fn second_message_of_a_unary_call_is_not_decoded() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let mut client = Client::new(TcpStream::connect(cluster.address(1)).await.unwrap()).await;
        client.start_call(1, "KV/Range", ["te", "trailers"]).await;
        let malformed = b"\0\0\0\0\x01\xff";
        client.send(DATA, END_STREAM, 1, &[RANGE, malformed].concat()).await;
        assert_eq!(client.response().await, [HEADERS, DATA, HEADERS]);
    });
}

#[test]
fn early_error_follows_the_request_without_a_reset() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let mut client = Client::new(TcpStream::connect(cluster.address(1)).await.unwrap()).await;
        let (plain, foreign) = (["te", "trailers"], ["origin", "http://evil.example"]);
        for (stream, method, header) in [
            (1, "KV/Range", foreign),
            (3, "KV/Range", ["grpc-encoding", "gzip"]),
            (5, "KV/Unknown", plain),
            (7, "Unknown/Range", plain),
        ] {
            client.start_call(stream, method, header).await;
            // The body is late, as it is behind a proxy.
            sleep(Duration::from_millis(50)).await;
            client.send(DATA, END_STREAM, stream, RANGE).await;
            assert_eq!(client.response().await, [HEADERS], "{method}");
        }
        client.start_call(9, "Watch/Watch", foreign).await;
        assert_eq!(client.response().await, [HEADERS], "the request never ends");
    });
}

#[test]
fn connection_without_a_login_is_bounded_in_frames_and_lifetime() {
    let mut cluster = Cluster::start_with_size(1, 0);
    crate::auth::enable(&mut cluster);
    block_on(async {
        let connect =
            async || Client::new(TcpStream::connect(cluster.address(1)).await.unwrap()).await;
        let (mut quiet, mut flooding) = (connect().await, connect().await);
        // Frames of an unknown type, which HTTP/2 ignores.
        let _ = flooding.0.write_all(&[0, 0, 0, 0xee, 0, 0, 0, 0, 0].repeat(20_000)).await;
        let _ = timeout(WAIT_TIMEOUT, flooding.0.read_to_end(&mut Vec::new())).await.unwrap();
        assert_eq!(quiet.range(1, ["te", "trailers"]).await, [HEADERS], "the older one is open");
        let _ = timeout(WAIT_TIMEOUT, quiet.0.read_to_end(&mut Vec::new())).await.unwrap();
    });
}

/// On a busy worker, this failed puts during the chart's rolling restart.
#[test]
fn stopping_node_serves_a_call_that_was_sent_before_its_goaway_was_read() {
    // Longer than the node waits for a connection that only has streams. A longer wait is harmless.
    const TRANSIT: Duration = Duration::from_millis(400);
    // The node runs in this process, because no flag sets its drain timeout.
    let cluster = Cluster::with_size(1, 0);
    let mut options = NodeOptions::initial_member(1, cluster.addresses(), cluster.data_dir(1));
    options.drain_timeout = WAIT_TIMEOUT;
    block_on(async {
        let node = Node::start(options).await.unwrap();
        node.client(WAIT_TIMEOUT).set("a", "1").await.unwrap();
        let mut client = Client::new(TcpStream::connect(node.address()).await.unwrap()).await;
        assert_eq!(client.range(1, ["te", "trailers"]).await, [HEADERS, DATA, HEADERS]);
        let late_call = async move {
            while client.frame().await[0] != GOAWAY {}
            sleep(TRANSIT).await;
            client.range(3, ["te", "trailers"]).await
        };
        let (stopped, frames) = tokio::join!(node.shutdown(), late_call);
        assert_eq!(frames, [HEADERS, DATA, HEADERS]);
        stopped.unwrap();
    });
}
