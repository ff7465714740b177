//! The HTTP API: keys, health probes, errors and graceful shutdown.

use crate::harness::{Cluster, WAIT_TIMEOUT, http, wait_until};
use rustix::process::{Signal, kill_process};
use serde_json::{Value, json};
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

/// Longer than a node's timeout for the first request on a connection.
const IDLE: Duration = Duration::from_secs(6);

/// Longer than a node waits for a client to close only its side.
const GIVE_UP_AFTER: Duration = Duration::from_millis(300);

/// Writes a whole request before it reads the response, and returns that without decoding it.
/// Tests that do not depend on this use [`call`].
pub(crate) fn http_request(address: &str, request: &str, body: &[u8]) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    write!(stream, "{request}\r\nContent-Length: {}\r\nConnection: close\r\n\r\n", body.len())
        .unwrap();
    stream.write_all(body).unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    response
}

/// Reads the head of the next response and returns its status line.
fn status(stream: &mut TcpStream) -> String {
    let (mut head, mut byte) = (Vec::new(), [0]);
    while !head.ends_with(b"\r\n\r\n") {
        stream.read_exact(&mut byte).unwrap();
        head.push(byte[0]);
    }
    String::from_utf8(head).unwrap().lines().next().unwrap().to_owned()
}

#[test]
fn put_get_delete_and_conditional_writes() {
    let cluster = Cluster::start();
    cluster.leader();
    let address = cluster.address(1);
    let http_request = |method: &str, path: &str, body: &str| {
        call(address, &format!("{method} /v1/kv/{path}"), "", body)
    };
    let revision = |response: (u16, String, String), existed: bool| {
        let body: Value = serde_json::from_str(&response.2).unwrap();
        assert_eq!((response.0, &body["existed"]), (200, &json!(existed)), "{response:?}");
        body["revision"].as_u64().unwrap()
    };
    let blue = revision(http_request("PUT", "color", "blue"), false);
    let (status, head, body) = http_request("GET", "color", "");
    assert_eq!((status, &*body), (200, "blue"));
    assert!(head.contains(&format!("\r\nraft-revision: {blue}")), "{head}");
    let if_blue = format!("color?if_revision={blue}");
    assert!(revision(http_request("PUT", &if_blue, "green"), true) > blue);
    assert_eq!(http_request("PUT", &if_blue, "red").0, 412);
    assert_eq!(http_request("PUT", "color?if_absent", "red").0, 412);
    assert_eq!(http_request("DELETE", "color?if_value=blue", "").0, 412);
    assert_eq!(http_request("GET", "color?consistency=local", "").2, "green");
    revision(http_request("DELETE", "color?if_value=green", ""), true);
    assert_eq!(http_request("GET", "color", "").0, 404);
}

#[test]
fn shutdown_finishes_in_flight_requests_and_accepts_no_new_connections() {
    let mut cluster = Cluster::start();
    // Use a follower, because a leader would transfer leadership first.
    let id = cluster.running().into_iter().find(|id| *id != cluster.leader()).unwrap();
    let address = cluster.address(id).to_owned();
    let mut stream = TcpStream::connect(&address).unwrap();
    write!(
        stream,
        "PUT /v1/kv/name HTTP/1.1\r\nHost: {address}\r\nContent-Length: 5\r\n\
         Expect: 100-continue\r\n\r\n"
    )
    .unwrap();
    assert_eq!(status(&mut stream), "HTTP/1.1 100 Continue");
    kill_process(cluster.node(id).pid(), Signal::TERM).unwrap();
    wait_until("the node stops listening", || TcpStream::connect(&address).is_err());
    stream.write_all(b"Alice").unwrap();
    assert_eq!(status(&mut stream), "HTTP/1.1 200 OK");
    assert_eq!(cluster.wait_for_exit(id).0, 0);
    assert_eq!(cluster.cli(["get", "name"]).stdout, "Alice\n");
}

#[test]
fn connection_may_be_idle_between_requests() {
    let cluster = Cluster::start();
    let address = cluster.address(1);
    let mut stream = TcpStream::connect(address).unwrap();
    for pause in [Duration::ZERO, IDLE] {
        std::thread::sleep(pause);
        write!(stream, "HEAD /v1/status HTTP/1.1\r\nHost: {address}\r\n\r\n").unwrap();
        assert_eq!(status(&mut stream), "HTTP/1.1 200 OK");
    }
}

#[test]
fn health_probes_accept_any_host_header() {
    let cluster = Cluster::start();
    let address = cluster.address(1);
    let status = |line| call(address, line, "Host: db.example:8001", "").0;
    for line in ["GET /livez", "GET /readyz"] {
        wait_until(line, || status(line) == 200);
    }
    assert_eq!(status("GET /v1/status"), 403);
}

#[test]
fn client_can_read_the_error_for_an_oversized_body() {
    let cluster = Cluster::start();
    let address = cluster.address(1);
    let request = format!("PUT /v1/kv/name HTTP/1.1\r\nHost: {address}");
    let response = http_request(address, &request, &vec![0; 100 << 20]);
    assert!(response.starts_with("HTTP/1.1 413 Payload Too Large"), "{response}");
    assert!(response.contains("limit of 1572864"), "{response}");
}

#[test]
fn client_can_read_an_error_sent_before_its_body_is_consumed() {
    let cluster = Cluster::start();
    let address = cluster.address(1);
    for (path, host, expected) in [
        ("/v1/kv/name", address, "HTTP/1.1 413 Payload Too Large"),
        ("/v1/kv/name", "db.example:8001", "HTTP/1.1 403 Forbidden"),
    ] {
        let request = format!("PUT {path} HTTP/1.1\r\nHost: {host}");
        let response = http_request(address, &request, &vec![0; 20 << 20]);
        assert!(response.starts_with(expected), "{response}");
    }
}

/// Sends a request with further header lines. Returns the status, the lowercased head and the body.
pub(crate) fn call(
    address: &str,
    line: &str,
    headers: &str,
    body: impl AsRef<[u8]>,
) -> (u16, String, String) {
    let mut response = http::send(address, line, headers, body.as_ref(), WAIT_TIMEOUT).unwrap();
    let body = response.body_mut().with_config().read_to_string().unwrap();
    let headers = response.headers().iter();
    let head = headers.map(|(name, value)| format!("\r\n{name}: {}", value.to_str().unwrap()));
    (response.status().as_u16(), head.collect::<String>().to_ascii_lowercase(), body)
}

/// Sends a request that must succeed, and returns its JSON body.
pub(crate) fn call_json(address: &str, line: &str, body: &str) -> Value {
    http::json(address, line, body, WAIT_TIMEOUT).unwrap()
}

#[test]
fn entity_tags_make_requests_conditional() {
    let cluster = Cluster::start_with_size(1, 0);
    let address = cluster.address(1);
    // Each successful write adds a revision, starting at 2.
    for (method, header, expected) in [
        ("PUT", "If-Match: *", 412),
        ("PUT", "If-Match: \"0\"", 412),
        ("PUT", "If-None-Match: *", 200),
        ("PUT", "If-None-Match: *", 412),
        ("GET", "If-None-Match: \"2\"", 304),
        ("GET", "If-Match: \"1\"", 412),
        ("PUT", "If-Match: W/\"2\"", 412),
        ("PUT", "If-Match: 2", 400),
        ("PUT", "Content-Range: bytes 0-0/2", 400),
        ("PUT", "If-Match: \"2\"", 200),
        ("PUT", "If-Match: \"1\", \"2\"", 412),
        ("PUT", "If-None-Match: \"3\"", 412),
        ("PUT", "If-Match: \"2\", \"3\"", 200),
        ("DELETE", "If-Match: \"3\"", 412),
    ] {
        let (status, _, body) = call(address, &format!("{method} /v1/kv/lock"), header, "");
        assert_eq!(status, expected, "{method} {header}: {body}");
    }
    assert!(call(address, "GET /v1/kv/lock", "", "").1.contains("\r\netag: \"4\""));
    assert_eq!(call(address, "DELETE /v1/kv/lock", "If-Match: \"4\"", "").0, 200);
}

#[test]
fn prefix_is_listed_in_pages_at_one_revision_and_deleted_at_once() {
    let cluster = Cluster::start_with_size(1, 0);
    let address = cluster.address(1);
    for key in ["/a", "/b", "/c%ff", "0"] {
        call_json(address, &format!("PUT /v1/kv/{key}"), key);
    }
    let first = call_json(address, "GET /v1/kv//?prefix&limit=2", "");
    assert_eq!((&first["revision"], &first["next"]), (&json!(5), &json!("/b")));
    let deleted = call_json(address, "DELETE /v1/kv//?prefix", "");
    assert_eq!(deleted, json!({ "revision": 6, "deleted": 3 }));
    let second = call_json(address, "GET /v1/kv//?prefix&after=/b&revision=5", "");
    assert_eq!((&second["items"][0]["value"], &second["next"]), (&json!("/c%ff"), &Value::Null));
    assert_eq!(call(address, "GET /v1/kv//a?revision=5", "", "").2, "/a");
    assert!(call(address, "DELETE /v1/kv/?prefix", "", "").2.contains("add &all"));
    assert_eq!(call_json(address, "GET /v1/kv/?prefix", "")["items"][0]["key"], "0");
}

#[test]
fn ttl_grants_a_lease_that_expires_and_that_other_keys_can_share() {
    let cluster = Cluster::start_with_size(1, 0);
    let address = cluster.address(1);
    let lease = call_json(address, "PUT /v1/kv/long?ttl=600", "")["lease"].clone();
    let lease = lease.as_str().unwrap();
    call_json(address, &format!("PUT /v1/kv/attached?lease={lease}"), "");
    assert!(call(address, "GET /v1/kv/attached", "", "").1.contains(lease));
    assert_eq!(call(address, "PUT /v1/kv/long?ttl=600&if_absent", "", "").0, 412);
    assert_eq!(call_json(address, "GET /v1/status", "")["store"]["leases"], 1);
    let renewed = call_json(address, &format!("POST /v1/lease/{lease}"), "");
    assert_eq!([&renewed["lease"], &renewed["ttl"]], [&json!(lease), &json!(600)]);
    call_json(address, &format!("DELETE /v1/lease/{lease}"), "");
    let gone = ["GET /v1/kv/attached".to_owned(), format!("POST /v1/lease/{lease}")];
    assert_eq!(gone.map(|line| call(address, &line, "", "").0), [404; 2]);
    assert_eq!(call(address, "POST /v1/lease/none", "", "").0, 400);
    call_json(address, "PUT /v1/kv/short?ttl=2", "");
    wait_until("the key expires", || call(address, "GET /v1/kv/short", "", "").0 == 404);
}

#[test]
fn post_may_name_any_host_unless_it_comes_from_a_page() {
    let cluster = Cluster::start_with_size(1, 0);
    let is_denied =
        |headers: &str| call(cluster.address(1), "POST /v3/kv/put", headers, "{}").0 == 403;
    assert!(!is_denied("Host: etcd:2379"));
    assert!(is_denied("Host: evil.example\r\nOrigin: http://evil.example"));
    assert!(is_denied(&format!("Host: {}\r\nOrigin: http://evil.example", cluster.address(1))));
}

#[test]
fn page_from_an_allowed_origin_can_read_every_response() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--allow-host", "app.example:3000"]);
    cluster.start_node(1);
    cluster.wait_until_ready();
    call_json(
        cluster.address(1),
        "POST /v3/auth/user/add",
        r#"{"name": "root", "password": "pw"}"#,
    );
    assert_eq!(cluster.cli(["auth", "enable"]).all(), (0, "OK\n", ""));
    let from = |origin: &str, line: &str, headers: &str| {
        let headers = format!("Origin: http://{origin}:3000\r\n{headers}");
        let (status, head, _) = call(cluster.address(1), line, headers.trim(), "");
        (status, head.contains(&format!("access-control-allow-origin: http://{origin}")), head)
    };
    let preflight = "Access-Control-Request-Method: PUT\r\n\
                     Access-Control-Request-Headers: authorization";
    let (status, is_readable, head) = from("app.example", "OPTIONS /v1/kv/key", preflight);
    assert!(status == 200 && is_readable && head.contains("headers: authorization"), "{head}");
    let (status, is_readable, head) = from("app.example", "PUT /v1/kv/key", "");
    assert!(status == 401 && is_readable && head.contains("raft-revision"), "{head}");
    for line in ["OPTIONS /v1/kv/key", "PUT /v1/kv/key", "GET /readyz"] {
        assert!(!from("evil.example", line, preflight).1, "{line}");
    }
    // As from etcd 3.7 on, this call needs no log-in.
    assert_eq!(call_json(cluster.address(1), "POST /v3/auth/status", "{}")["enabled"], true);
}

#[test]
fn transaction_and_lease_need_no_base64() {
    let cluster = Cluster::start_with_size(1, 0);
    let address = cluster.address(1);
    let lease = call_json(address, "POST /v1/lease?ttl=600", "")["lease"].clone();
    let take = json!({
        "compare": [{ "keys": { "key": "owner" }, "target": { "version": 0 } }],
        "success": [{ "put": { "key": "owner", "value": "Ann", "lease": lease } }],
        "failure": [{ "range": { "keys": { "key": "owner" } } }],
    });
    let txn = |txn: &Value| call_json(address, "POST /v1/txn", &txn.to_string());
    assert_eq!(txn(&take)["succeeded"], true);
    let item = txn(&take)["results"][0]["range"]["items"][0].clone();
    assert_eq!((&item["value"], &item["lease"]), (&json!("Ann"), &lease));

    let put = |put: Value| json!({ "success": [{ "txn": { "success": [{ "put": put }] } }] });
    let delete_all = json!({ "failure": [{ "delete": { "keys": { "prefix": "" } } }] });
    for (refused, cause) in [
        (put(json!({ "key": "owner", "value": null })), "keep_value"),
        (put(json!({ "key": "owner" })), "keep_value"),
        (put(json!({ "key": "owner", "value": "Bob", "keep_value": true })), "both"),
        (delete_all.clone(), "?all"),
    ] {
        let (status, _, body) = call(address, "POST /v1/txn", "", refused.to_string());
        assert!(status == 400 && body.contains(cause), "{refused}: {body}");
    }
    assert_eq!(call(address, "POST /v1/txn?all=", "", delete_all.to_string()).0, 400);
    assert_eq!(call(address, "DELETE /v1/kv/?prefix&all=", "", "").0, 400);
    call_json(address, "POST /v1/txn?all", &delete_all.to_string());
    txn(&put(json!({ "key": "owner", "keep_value": true })));
    call_json(address, &format!("DELETE /v1/lease/{}", lease.as_str().unwrap()), "");
    assert_eq!(call(address, "GET /v1/kv/owner", "", "").2, "Ann");
    assert_eq!(call(address, "POST /v1/lease", "", "").0, 400);
}

#[test]
fn client_that_gives_up_cancels_its_write_and_one_that_closes_at_once_gets_its_response() {
    let mut cluster = Cluster::start_with_size(2, 0);
    let leader = cluster.leader();
    let address = cluster.address(leader).to_owned();
    let put = || {
        let mut stream = TcpStream::connect(&address).unwrap();
        let request = "PUT /v1/kv/key HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n";
        stream.write_all(request.as_bytes()).unwrap();
        stream
    };
    let mut impatient = put();
    impatient.shutdown(Shutdown::Write).unwrap();
    assert_eq!(status(&mut impatient), "HTTP/1.1 200 OK");

    // Without a quorum the node would try for seconds, and then respond with an error.
    cluster.kill(3 - leader);
    let mut stream = put();
    wait_until("the node has the write", || {
        call(&address, "GET /metrics", "", "").2.contains("etcd_server_proposals_pending 1")
    });
    stream.set_read_timeout(Some(GIVE_UP_AFTER)).unwrap();
    assert!(stream.read(&mut [0]).is_err());
    stream.shutdown(Shutdown::Write).unwrap();
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}
