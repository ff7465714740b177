//! Sends arbitrary HTTP and WebSocket traffic to a node's real listener. The node must respond or
//! close the connection, and must not panic.

use crate::edit::{edit, rest};
use crate::samples;
use crate::tape::Tape;
use raft_kv_consensus::Member;
use raft_kv_protocol::config::{Limits, Timing};
use raft_kv_protocol::id::{ClusterId, Incarnation, NodeId, StartId, Ticket};
use raft_kv_protocol::wire::{Frame, Hello, VERSION};
use raft_kv_replica::lifecycle::{Decision, Directory, Flags, Running};
use raft_kv_replica::{Config, Input};
use raft_kv_server::testing::{
    Api, Clock, Identity, Inbox, Inputs, Listener, Metrics, Origin, Responder, Server, Settings,
    Submitted, THREAD_NAME,
};
use raft_kv_server::{NodeOptions, Page, Port, Traffic};
use raft_kv_store::fair::Flow;
use raft_kv_testbed::Testbed;
use std::collections::HashMap;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::Duration;
use std::{panic, thread};
use tokio::time::timeout;

/// The node's advertised address, independent of the port it listens on.
const ADDRESS: &str = "localhost:8001";

/// The name of the node's thread.
const THREAD: &str = "fuzzed node";

/// Well above the node's 5-second timeouts for executing a request and for receiving one.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// The replica is recreated after this many requests, to bound its memory use.
const REQUESTS_MAX: u64 = 10_000;

/// The acceptable status codes. 500 is not among them. 507 follows a frame that raises an alarm.
const STATUSES: [&str; 16] = [
    "100", "101", "200", "400", "403", "404", "405", "409", "412", "413", "414", "426", "431",
    "503", "504", "507",
];

/// What a client sends first to speak HTTP/2.
pub(crate) const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// Set by the panic hook. Tokio catches a connection task's panic, which would otherwise go unseen.
static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

/// Sends one message over a new connection, and reads the response until the node closes it.
pub(crate) fn check(bytes: &[u8]) {
    let message = message(&mut Tape::new(bytes));
    let mut stream = TcpStream::connect(("127.0.0.1", port())).expect("the node listens");
    stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).expect("a timeout can be set");
    // The node may close the connection before reading everything.
    let _ = stream.write_all(&message).and_then(|()| stream.shutdown(Shutdown::Write));
    let mut response = Vec::new();
    let ended = stream.read_to_end(&mut response);
    let timed_out = ended.is_err_and(|error| error.kind() == std::io::ErrorKind::WouldBlock);
    assert!(!timed_out, "no response to {:?}", String::from_utf8_lossy(&message));
    assert!(!HAS_PANICKED.load(Ordering::SeqCst), "{:?}", String::from_utf8_lossy(&message));
    if let Some(line) = response.strip_prefix(b"HTTP/1.1 ").or(response.strip_prefix(b"HTTP/1.0 "))
    {
        let status = String::from_utf8_lossy(&line[..3]);
        assert!(
            STATUSES.contains(&&*status),
            "{status} to {:?}",
            String::from_utf8_lossy(&message)
        );
    } else if message.starts_with(&HTTP2_PREFACE[..3]) && !response.is_empty() {
        // The fourth byte of a frame is its type. A server's first is SETTINGS (RFC 9113 §3.4).
        assert_eq!(response.get(3), Some(&4), "{response:?}");
    } else {
        assert!(response.is_empty(), "{:?}", String::from_utf8_lossy(&response));
    }
}

fn message(tape: &mut Tape) -> Vec<u8> {
    let mode = tape.below(8);
    if mode == 0 {
        return rest(tape);
    }
    let mut message = Vec::new();
    if mode < 4 {
        for _ in 0..1 + tape.below(3) {
            message.extend_from_slice(request(tape).as_bytes());
        }
    } else {
        let path = *tape.pick(&["/v1/client", "/v1/client", "/v1/peer"]);
        message.extend_from_slice(upgrade(path).as_bytes());
        let hello = Hello { version: VERSION, cluster: None, peer: None };
        websocket(&Frame::Hello(hello), tape, &mut message);
        let samples = samples::frames();
        for _ in 0..tape.below(4) {
            let (_, frame) = tape.pick(&samples);
            websocket(frame, tape, &mut message);
        }
    }
    for _ in 0..tape.below(8).saturating_sub(3) {
        edit(&mut message, tape);
    }
    message
}

fn request(tape: &mut Tape) -> String {
    let method = *tape.pick(&["GET", "PUT", "DELETE", "HEAD", "POST", "OPTIONS"]);
    let path = *tape.pick(&[
        "/v1/kv/key",
        "/v1/kv/%00%ff",
        "/v1/kv/",
        "/v1/kv/%",
        "/v1/status",
        "/livez",
        "/readyz",
        "/",
        "/index.html",
        "/v1/client",
        "/../x",
        "http://localhost:8001/v1/kv/key",
    ]);
    let query = *tape.pick(&[
        "",
        "?consistency=local",
        "?if_absent",
        "?if_value=%41",
        "?if_revision=1",
        "?if_revision=x",
        "?a=1&b=2",
        "?%",
    ]);
    let host = *tape.pick(&["Host: localhost:8001\r\n", "Host: evil.example\r\n", ""]);
    let origin =
        *tape.pick(&["", "", "Origin: http://localhost:8001\r\n", "Origin: http://evil\r\n"]);
    let body = *tape.pick(&[
        "\r\n",
        "Content-Length: 5\r\n\r\nAlice",
        "Content-Length: 9\r\n\r\nAlice",
        "Content-Length: 99999999999\r\n\r\n",
        "Transfer-Encoding: chunked\r\n\r\n5\r\nAlice\r\n0\r\n\r\n",
        "Transfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\n",
        "Expect: 100-continue\r\nContent-Length: 1\r\n\r\n1",
        "Content-Length: 1\r\nContent-Length: 2\r\n\r\n1",
    ]);
    format!("{method} {path}{query} HTTP/1.1\r\n{host}{origin}{body}")
}

fn upgrade(path: &str) -> String {
    format!(
        "GET {path} HTTP/1.1\r\nHost: {ADDRESS}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\
         Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
    )
}

/// Appends `frame` as a client's binary or text WebSocket message.
fn websocket(frame: &Frame, tape: &mut Tape, message: &mut Vec<u8>) {
    let (opcode, payload) = match tape.below(2) {
        0 => (2, frame.encode()),
        _ => (1, serde_json::to_vec(frame).expect("frames encode")),
    };
    message.push(0x80 | opcode);
    message.push(0x80 | 126);
    message.extend_from_slice(&(payload.len() as u16).to_be_bytes());
    // Clients must send a masking key. Zeros leave the payload unchanged.
    message.extend_from_slice(&[0; 4]);
    message.extend_from_slice(&payload);
}

/// Starts a one-node cluster on first use, and returns its port.
fn port() -> u16 {
    static PORT: OnceLock<u16> = OnceLock::new();
    *PORT.get_or_init(|| {
        let previous_hook = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            if matches!(thread::current().name(), Some(THREAD | THREAD_NAME)) {
                HAS_PANICKED.store(true, Ordering::SeqCst);
            }
            previous_hook(info);
        }));
        let (sender, receiver) = mpsc::channel();
        let node = thread::Builder::new().name(THREAD.to_owned()).spawn(move || run(&sender));
        node.expect("a thread can be started");
        receiver.recv().expect("the node starts")
    })
}

fn run(started: &mpsc::Sender<u16>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    runtime.expect("a runtime can be built").block_on(async {
        let (inbox, mut inbound) = Inbox::new(Timing::default(), Limits::default());
        let identity = Identity {
            cluster: ClusterId(1),
            node: NodeId(1),
            incarnation: Incarnation(1),
            salt: 1,
            starts: 1,
            segment: 0,
            origin: Origin::Bootstrapped(vec![ADDRESS.to_owned()]),
        };
        let flags = Flags { node: identity.node, address: ADDRESS.to_owned(), ..Flags::default() };
        let directory = Directory { cluster: identity.cluster, ..Directory::default() };
        let settings = Settings {
            disk_bytes: 1 << 30,
            options: NodeOptions::initial_member(1, &[ADDRESS], "unused"),
            identity,
            start: StartId::new(1, 1),
            tls: Default::default(),
            capacity_bytes: 1 << 30,
            startup_members: Vec::new(),
            startup_addresses: vec![ADDRESS.to_owned()],
            awaits_init: false,
            has_quarantined_data: false,
            runs_as_etcd: false,
            running: Running::new(flags, directory, Decision::Resume),
            failure: None,
        };
        let (metrics, capacity) = (Metrics::new(Default::default()), Default::default());
        let api =
            Arc::new(Api::new(settings, inbox, metrics, capacity, Page::default(), Clock::start()));
        let free = TcpListener::bind("127.0.0.1:0").and_then(|free| free.local_addr());
        let port = free.expect("a port is free").port();
        let mut listening = Listener::bind(&[Port::new(format!("127.0.0.1:{port}"), Traffic::All)])
            .expect("it was free a moment ago");
        let _server = Server::start(&api, &mut listening).expect("the listener starts");
        started.send(port).expect("the test waits");
        loop {
            drive(&mut inbound).await;
        }
    });
}

/// Passes the requests to a new replica, whose writes are durable immediately.
async fn drive(inbound: &mut Inputs) {
    let id = NodeId(1);
    let member = Member { id, address: ADDRESS.to_owned(), incarnation: Incarnation(1) };
    let mut testbed = Testbed::<()>::default();
    testbed.add(Config::new(id, member.incarnation, vec![member], 1));
    let mut pending: HashMap<Ticket, Responder> = HashMap::new();
    for next in 1..REQUESTS_MAX {
        let node = testbed.nodes.get_mut(&id).expect("the node exists");
        testbed.now = testbed.now.max(node.running().deadline());
        node.running().step(testbed.now, Input::Wake);
        loop {
            let mut effects = node.running().effects();
            node.driver.accept(&mut effects);
            for (ticket, response) in effects.reply {
                if let Some(responder) = pending.remove(&ticket) {
                    responder.send(response, None);
                }
            }
            if !node.persist(testbed.now) {
                break;
            }
        }
        let batch = loop {
            match inbound.take_requests() {
                Some(batch) => break batch,
                // A batch may be due a moment after its first request.
                None => _ = timeout(Duration::from_millis(1), inbound.wait(&mut Vec::new())).await,
            }
        };
        for (number, Submitted { caller, request, responder }) in (0..).zip(batch.into_requests()) {
            let ticket = Ticket(next << 32 | number);
            pending.insert(ticket, responder);
            testbed.step(id, Input::Client { ticket, flow: Flow::default(), caller, request });
        }
    }
}
