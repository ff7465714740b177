//! A node whose memory or connections have run out stays up, says so, and can be operated.

use crate::connections::connect_client;
use crate::harness::{Cluster, WAIT_TIMEOUT, is_committed, wait_until, with_memory};
use crate::http::call;
use crate::load::{block_on, set};
use futures_util::future::join_all;
use raft_kv_client::Client;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::{self as pb, request_op};
use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use tokio::io::AsyncWriteExt as _;
use tonic::transport::Channel;

/// The limit on the data segment in KiB, and the capacity that follows from it in bytes.
const MEMORY_KIB: u64 = 432 << 10;
const CAPACITY_BYTES: u64 = 121 << 20;

/// Sends a request to node 1, and returns the status code and the body of the response.
fn ask(cluster: &Cluster, request: &str, body: &[u8]) -> (u16, String) {
    let (status, _, body) = call(cluster.address(1), request, "", body);
    (status, body)
}

fn status(cluster: &Cluster) -> Value {
    serde_json::from_str(&ask(cluster, "GET /v1/status", b"").1).unwrap()
}

fn wait_for_log(cluster: &Cluster, text: &str) {
    cluster.diagnostics(1).wait_for(text, |line| line.contains(text));
}

fn start_with_flags<const N: usize>(flags: [&str; N]) -> Cluster {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(flags);
    cluster.start_node(1);
    cluster.leader();
    cluster
}

/// Starts a node with a limit on its data segment.
pub(crate) fn start_with_memory(cluster: &mut Cluster, id: u64, kibibytes: u64) {
    cluster.start_as(id, with_memory(&cluster.command(id), kibibytes));
}

fn start_with_little_memory(cluster: &mut Cluster) {
    start_with_memory(cluster, 1, MEMORY_KIB);
    cluster.leader();
    wait_until("the limit is set", || {
        status(cluster)["store"]["memory_limit_bytes"] == CAPACITY_BYTES
    });
}

/// Sends a GET on a connection that stays open, and returns it with the status code.
fn get_and_stay(cluster: &Cluster, path: &str) -> (TcpStream, u16) {
    let mut stream = TcpStream::connect(cluster.address(1)).unwrap();
    write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
    let mut start = [0; 12];
    stream.read_exact(&mut start).unwrap();
    (stream, str::from_utf8(&start[9..]).unwrap().parse().unwrap())
}

#[test]
fn smallest_quota_applies_on_every_api_and_a_delete_clears_its_alarm() {
    let mut cluster = Cluster::prepare();
    for (id, quota) in [(1, "1GiB"), (2, "100KB"), (3, "1GiB")] {
        let mut command = cluster.command(id);
        command.args(["--quota", quota]);
        cluster.start_as(id, command);
    }
    cluster.leader();
    wait_until("the quota is set", || status(&cluster)["store"]["quota_bytes"] == 100_000);
    assert_eq!(ask(&cluster, "PUT /v1/kv/large", &[b'x'; 100_000]).0, 200);
    wait_for_log(&cluster, "alarm NOSPACE raised");

    let refused = cluster.cli(["set", "name", "Alice"]);
    assert!(refused.code == 8 && refused.stderr.contains("raise --quota"), "{refused:?}");
    assert_eq!(ask(&cluster, "PUT /v1/kv/name", b"Alice").0, 507);
    let (_, error) = ask(&cluster, "POST /v3/kv/put", br#"{"key": "YQ=="}"#);
    assert!(error.contains("etcdserver: mvcc: database space exceeded"), "{error}");
    let has_alarm = || ask(&cluster, "POST /v3/maintenance/alarm", b"{}").1.contains("NOSPACE");
    assert!(has_alarm());
    assert_eq!(ask(&cluster, "GET /v1/kv/large", b"").0, 200);

    assert_eq!(ask(&cluster, "DELETE /v1/kv/large", b"").0, 200);
    wait_for_log(&cluster, "alarm NOSPACE cleared");
    assert!(!has_alarm() && is_committed(&cluster.cli(["set", "name", "Alice"])));
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux enforces the limit on memory")]
fn capacity_keeps_a_node_within_its_memory_limit() {
    let mut cluster = Cluster::with_size(1, 0);
    start_with_little_memory(&mut cluster);
    // Unlike long values, long keys stay in memory.
    let client = Client::new(cluster.running_addresses(), WAIT_TIMEOUT);
    let key = |number: usize| format!("{number:04}").repeat(256 << 10);
    let mut count = 0;
    block_on(async {
        while count < 200 && set(&client, &key(count), "").await.is_ok() {
            count += 1;
        }
    });
    assert_eq!(count, 121);
    assert!(cluster.cli(["set", "name", "Alice"]).stderr.contains("more memory"));
    cluster.kill(1);
    start_with_little_memory(&mut cluster);
    assert_eq!(cluster.cli(["delete", "0000", "--prefix"]).code, 0);
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux enforces the limit on memory")]
fn unfinished_large_frames_do_not_exhaust_the_memory() {
    let mut cluster = Cluster::with_size(1, 0);
    start_with_little_memory(&mut cluster);
    let header = [&[0x82, 0xff][..], &(4_u64 << 20).to_be_bytes(), &[0; 4]].concat();
    block_on(async {
        let mut sockets = Vec::new();
        for _ in 0..150 {
            let mut socket = connect_client(cluster.address(1)).await;
            socket.get_mut().write_all(&header).await.unwrap();
            sockets.push(socket);
        }
        wait_for_log(&cluster, "the largest consumer is the client at 127.0.0.1");
        assert!(is_committed(&cluster.cli(["set", "name", "Alice"])));
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux enforces the limit on memory")]
fn large_replies_are_complete_and_do_not_exhaust_the_memory() {
    const KEYS: usize = 30_000;
    const RANGES: usize = 3;
    let mut cluster = Cluster::with_size(1, 0);
    start_with_little_memory(&mut cluster);
    let txn = |requests: Vec<_>| {
        let success = requests.into_iter().map(|it| pb::RequestOp { request: Some(it) }).collect();
        pb::TxnRequest { success, ..Default::default() }
    };
    block_on(async {
        let endpoint = Channel::from_shared(format!("http://{}", cluster.address(1))).unwrap();
        let channel = endpoint.connect().await.unwrap();
        let client = || KvClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
        let put = |number: usize| {
            let key = format!("a{number}").into();
            request_op::Request::RequestPut(pb::PutRequest { key, ..Default::default() })
        };
        for first in (0..KEYS).step_by(2_500) {
            let puts = |at| request_op::Request::RequestTxn(txn((at..at + 50).map(put).collect()));
            client()
                .txn(txn((first..first + 2_500).step_by(50).map(puts).collect()))
                .await
                .unwrap();
        }
        let all = pb::RangeRequest { key: "a".into(), range_end: "b".into(), ..Default::default() };
        let read = || async {
            let ranges = vec![request_op::Request::RequestRange(all.clone()); RANGES];
            let responses = client().txn(txn(ranges)).await.unwrap().into_inner().responses;
            let count = |it: pb::ResponseOp| match it.response {
                Some(pb::response_op::Response::ResponseRange(range)) => range.kvs.len(),
                _ => 0,
            };
            responses.into_iter().map(count).sum::<usize>()
        };
        assert_eq!(join_all((0..10).map(|_| read())).await, [RANGES * KEYS; 10]);
    });

    let range = r#"{"request_range": {"key": "YQ==", "range_end": "Yg==", "limit": 5000}}"#;
    let request = format!(r#"{{"success": [{range}, {range}]}}"#);
    let (_, body) = ask(&cluster, "POST /v3/kv/txn", request.as_bytes());
    let response: Value = serde_json::from_str(&body).unwrap();
    let range = &response["responses"][1]["response_range"];
    assert_eq!(response["succeeded"], true);
    assert_eq!(range["count"], KEYS.to_string());
    assert_eq!(range["kvs"].as_array().unwrap().len(), 5_000);
    assert_eq!(range["kvs"][0]["key"], "YTA=");
}

#[test]
fn idle_and_silent_connections_make_way() {
    let cluster = start_with_flags(["--max-connections", "4"]);
    let idle: Vec<_> = (0..10).map(|_| get_and_stay(&cluster, "/v1/kv/name")).collect();
    assert!(idle.iter().all(|(_, status)| *status == 404));
    let connect = |_| TcpStream::connect(cluster.address(1)).unwrap();
    let _silent: Vec<_> = (0..300).map(connect).collect();
    assert!(is_committed(&cluster.cli(["set", "name", "Alice"])));
    wait_until("a watch gets a slot", || get_and_stay(&cluster, "/v1/watch/name").1 == 200);
    wait_for_log(&cluster, "all 4 client connections are in use");
}

#[test]
fn watches_in_every_slot_do_not_lock_out_the_operator() {
    let cluster = start_with_flags(["--max-connections", "2"]);
    let mut watches = Vec::new();
    wait_until("two watches are open", || {
        watches.extend(Some(get_and_stay(&cluster, "/v1/watch/name")).filter(|it| it.1 == 200));
        watches.len() == 2
    });
    assert_eq!(get_and_stay(&cluster, "/v1/watch/name").1, 503);
    assert_eq!(status(&cluster)["resources"]["connections"], 2);
    assert_eq!(ask(&cluster, "GET /livez", b"").0, 200);
    assert_eq!(cluster.leader(), 1);
    assert!(is_committed(&cluster.cli(["set", "name", "Alice"])));
}

#[test]
fn other_host_names_can_be_allowed() {
    let cluster = start_with_flags(["--allow-host", "kv.example.test"]);
    let get = |headers| call(cluster.address(1), "GET /v1/status", headers, "");
    for headers in [
        "Host: localhost:9001",
        "Host: kv.example.test",
        "Host: localhost\r\nOrigin: https://kv.example.test",
    ] {
        assert_eq!(get(headers).0, 200, "{headers}");
    }
    assert_eq!(call(cluster.address(1), "GET /metrics", "Host: other.example.test", "").0, 403);
    let refusal = get("Host: other.example.test:8001").2;
    assert!(refusal.contains("--allow-host other.example.test"), "{refusal}");
}

/// The default of `--max-connections` assumes 48 KiB.
#[test]
fn idle_websocket_connections_take_little_memory() {
    const CONNECTIONS: u64 = 400;
    let cluster = Cluster::start_with_size(1, 0);
    let resident_kib = || -> u64 {
        let pid = cluster.node(1).pid().as_raw_nonzero();
        let status = std::fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
        line.trim().trim_end_matches(" kB").parse().unwrap()
    };
    let before = resident_kib();
    let each = block_on(async {
        let mut sockets = Vec::new();
        for _ in 0..CONNECTIONS {
            sockets.push(connect_client(cluster.address(1)).await);
        }
        resident_kib().saturating_sub(before) / CONNECTIONS
    });
    assert!(each < 96, "{each} KiB for each connection");
}
