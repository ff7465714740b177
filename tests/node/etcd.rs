//! The etcd API, over gRPC and JSON.

use crate::harness::{Cluster, WAIT_TIMEOUT, wait_until};
use crate::http;
use crate::load::block_on;
use crate::monitoring::metric;
use futures_util::future::join_all;
use futures_util::stream;
use raft_kv_etcd_api::etcdserverpb::cluster_client::ClusterClient;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::lease_client::LeaseClient;
use raft_kv_etcd_api::etcdserverpb::maintenance_client::MaintenanceClient;
use raft_kv_etcd_api::etcdserverpb::watch_client::WatchClient;
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_kv_etcd_api::etcdserverpb::{self as pb, WatchResponse};
use raft_kv_etcd_api::mvccpb::event::EventType;
use raft_kv_etcd_api::v3lockpb::lock_client::LockClient;
use raft_kv_etcd_api::v3lockpb::{LockRequest, UnlockRequest};
use serde_json::{Value, json};
use std::cell::Cell;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use tokio::time::timeout;
use tonic::transport::Channel;
use tonic::{Code, Request, Status, Streaming};

pub(crate) async fn connect(cluster: &Cluster, id: u64) -> Channel {
    let endpoint = Channel::from_shared(format!("http://{}", cluster.address(id))).unwrap();
    endpoint.timeout(WAIT_TIMEOUT).connect().await.unwrap()
}

fn follower(cluster: &Cluster) -> u64 {
    cluster.leader() % 3 + 1
}

/// Returns the revision of the put.
pub(crate) async fn put(channel: &Channel, key: &str, value: Vec<u8>) -> Result<i64, Status> {
    let (key, value) = (key.to_owned().into(), value.into());
    let request = pb::PutRequest { key, value, ..Default::default() };
    Ok(KvClient::new(channel.clone()).put(request).await?.into_inner().header.unwrap().revision)
}

async fn grant(channel: &Channel, id: i64) {
    let request = pb::LeaseGrantRequest { id, ttl: 600 };
    LeaseClient::new(channel.clone()).lease_grant(request).await.unwrap();
}

/// Watches all keys on a half-closed stream, and returns it once the watch exists.
async fn watch(channel: &Channel, requires_leader: bool) -> Streaming<WatchResponse> {
    let range_end = "\0".into();
    let create = pb::WatchCreateRequest { range_end, prev_kv: true, ..Default::default() };
    let create = pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) };
    let mut request = Request::new(stream::iter([create]));
    request.metadata_mut().insert("hasleader", requires_leader.to_string().parse().unwrap());
    let mut client = WatchClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let mut responses = client.watch(request).await.unwrap().into_inner();
    assert!(next(&mut responses).await.unwrap().created);
    responses
}

pub(crate) async fn next<T>(responses: &mut Streaming<T>) -> Result<T, Status> {
    let message = timeout(WAIT_TIMEOUT, responses.message()).await.expect("a response arrives");
    Ok(message?.expect("the stream continues"))
}

#[track_caller]
fn assert_fails<T>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.err().expect("the call fails");
    assert_eq!((status.code(), status.message()), (code, text));
}

/// Posts to the gateway, and returns the HTTP status and the body.
pub(crate) fn post(address: &str, path: &str, body: &str) -> (u16, String) {
    let (status, _, body) = http::call(address, &format!("POST /v3/{path}"), "", body);
    (status, body)
}

#[test]
fn etcds_metrics_count_calls_until_their_final_status() {
    let mut cluster = Cluster::start();
    let node = follower(&cluster);
    let others = [node % 3 + 1, (node + 1) % 3 + 1];
    let range = r#"grpc_method="Range",grpc_service="etcdserverpb.KV",grpc_type="unary""#;
    let stream = r#"grpc_method="Watch",grpc_service="etcdserverpb.Watch",grpc_type="bidi_stream""#;
    let handled = |code, rest| format!(r#"grpc_server_handled_total{{grpc_code="{code}",{rest}}}"#);
    let reaches = |cluster: &Cluster, series: &str, value: f64| {
        wait_until(series, || metric(cluster, node, series) == Some(value));
    };
    block_on(async {
        let channel = connect(&cluster, node).await;
        put(&channel, "a", vec![0; 100_000]).await.unwrap();
        for revision in [0, 99] {
            let range = pb::RangeRequest { key: "a".into(), revision, ..Default::default() };
            let mut request = Request::new(range);
            request.metadata_mut().insert("client-api-version", "invented".parse().unwrap());
            let _ = KvClient::new(channel.clone()).range(request).await;
            let json = json!({ "key": "Yg==", "revision": revision });
            post(cluster.address(node), "kv/range", &json.to_string());
        }
        reaches(&cluster, &handled("OK", range), 2.0);
        reaches(&cluster, &handled("OutOfRange", range), 2.0);
        let calls = r#"{client_api_version="unknown",type="unary"}"#;
        reaches(&cluster, &format!("etcd_server_client_requests_total{calls}"), 5.0);
        reaches(&cluster, "etcd_server_proposals_pending", 0.0);
        for (direction, label) in [("sent", "To"), ("received", "From")] {
            let bytes = |name: String| metric(&cluster, node, &name).unwrap_or(0.0);
            let clients = bytes(format!("etcd_network_client_grpc_{direction}_bytes_total"));
            assert!((100e3..101e3).contains(&clients), "{clients}");
            let peer =
                |id| format!("etcd_network_peer_{direction}_bytes_total{{{label}=\"{id}\"}}");
            wait_until("the put's bytes", || others.iter().any(|id| bytes(peer(id)) > 100e3));
        }

        let mut events = watch(&channel, true).await;
        reaches(&cluster, &format!("grpc_server_started_total{{{stream}}}"), 1.0);
        reaches(&cluster, &handled("OK", stream), 0.0);
        for id in others {
            cluster.kill(id);
        }
        next(&mut events).await.unwrap_err();
    });
    reaches(&cluster, &handled("Unavailable", stream), 1.0);
    reaches(&cluster, "etcd_server_has_leader", 0.0);
    reaches(&cluster, "etcd_server_proposals_failed_total", 0.0);
    wait_until("a failed write", || {
        cluster.cli(["--timeout", "1", "set", "a", "b"]);
        metric(&cluster, node, "etcd_server_proposals_failed_total") > Some(0.0)
    });
}

#[test]
fn writes_in_flight_at_a_follower_survive_the_leader_and_take_effect_once() {
    let mut cluster = Cluster::start();
    let leader = cluster.leader();
    block_on(async {
        let channel = connect(&cluster, leader % 3 + 1).await;
        let mut events = watch(&channel, false).await;
        let is_killed = Cell::new(false);
        let writers = join_all((0..16).map(async |writer| {
            let mut revisions = Vec::new();
            loop {
                let is_last = is_killed.get();
                revisions.push(put(&channel, &writer.to_string(), Vec::new()).await.unwrap());
                if is_last {
                    return revisions;
                }
            }
        }));
        let killer = async {
            while next(&mut events).await.unwrap().header.unwrap().revision < 100 {}
            cluster.kill(leader);
            is_killed.set(true);
        };
        let (revisions, ()) = tokio::join!(writers, killer);

        // A write that took effect twice would leave a revision that no client was told.
        let mut revisions = revisions.concat();
        revisions.push(put(&channel, "last", Vec::new()).await.unwrap());
        revisions.sort_unstable();
        assert_eq!(revisions, (2..).take(revisions.len()).collect::<Vec<i64>>());
    });
}

#[test]
fn a_large_revision_arrives_whole_and_bad_requests_get_the_errors_of_etcd() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let channel = connect(&cluster, 1).await;
        for key in ["a", "b", "c", "d", "e"] {
            put(&channel, key, vec![0; 1 << 20]).await.unwrap();
        }
        let mut events = watch(&channel, false).await;
        let mut kv = KvClient::new(channel.clone());
        let (key, range_end) = ("a".into(), "z".into());
        kv.delete_range(pb::DeleteRangeRequest { key, range_end, prev_kv: false }).await.unwrap();
        let deletes = next(&mut events).await.unwrap().events;
        let sizes = deletes.iter().map(|event| event.prev_kv.as_ref().unwrap().value.len());
        assert_eq!(sizes.collect::<Vec<_>>(), [1 << 20; 5]);

        let invalid = Code::InvalidArgument;
        let put_zeros = |key, size| put(&channel, key, vec![0; size]);
        assert_fails(put_zeros("", 0).await, invalid, "etcdserver: key is not provided");
        assert_fails(put_zeros("a", 1_600_000).await, invalid, "etcdserver: request is too large");
        assert_eq!(put_zeros("a", 2_200_000).await.unwrap_err().code(), Code::ResourceExhausted);
        let future = pb::RangeRequest { key: "a".into(), revision: 8, ..Default::default() };
        let text = "etcdserver: mvcc: required revision is a future revision";
        assert_fails(kv.range(future).await, Code::OutOfRange, text);
    });
}

/// Ranges, puts and transactions take a shorter way through the server, unless they name an
/// encoding.
#[test]
fn direct_calls_are_answered_like_those_that_tonic_serves() {
    fn request<T>(message: T, is_direct: bool) -> Request<T> {
        let mut request = Request::new(message);
        if !is_direct {
            request.metadata_mut().insert("grpc-encoding", "identity".parse().unwrap());
        }
        request
    }

    fn describe<T: std::fmt::Debug>(answer: Result<tonic::Response<T>, Status>) -> String {
        match answer {
            Ok(response) => format!("{:?}", response.get_ref()),
            Err(status) => format!("{:?}: {}", status.code(), status.message()),
        }
    }

    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let channel = connect(&cluster, 1).await;
        put(&channel, "small", vec![1; 10]).await.unwrap();
        put(&channel, "large", vec![2; 40_000]).await.unwrap();
        let mut kv = KvClient::new(channel);
        for (key, revision) in [("small", 0), ("large", 0), ("absent", 0), ("", 0), ("small", 99)] {
            let range = pb::RangeRequest { key: key.into(), revision, ..Default::default() };
            let operation = pb::request_op::Request::RequestRange(range.clone());
            let success = vec![pb::RequestOp { request: Some(operation) }];
            let txn = pb::TxnRequest { success, ..Default::default() };
            // No such lease exists, so the put changes nothing.
            let put = pb::PutRequest { key: key.into(), lease: 7, ..Default::default() };
            let mut answers = Vec::new();
            for is_direct in [true, false] {
                answers.push([
                    describe(kv.range(request(range.clone(), is_direct)).await),
                    describe(kv.txn(request(txn.clone(), is_direct)).await),
                    describe(kv.put(request(put.clone(), is_direct)).await),
                ]);
            }
            assert_eq!(answers[0], answers[1], "key {key:?} at revision {revision}");
        }
    });
}

#[test]
fn watch_requests_that_arrive_together_are_answered_as_if_one_by_one() {
    let create = |watch_id, start_revision| {
        let request = pb::WatchCreateRequest { watch_id, start_revision, ..Default::default() };
        RequestUnion::CreateRequest(request)
    };
    let cancel = |watch_id| RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id });
    // Each request with its response's ID, and whether that says created and canceled.
    let steps = [
        (create(1, 0), Some((1, true, false))),
        (create(0, 0), Some((0, true, false))),
        (create(0, 0), Some((2, true, false))),
        (create(0, -1), Some((-1, true, true))),
        (create(2, 0), Some((-1, true, true))),
        (create(3, 0), Some((3, true, false))),
        (cancel(3), Some((3, false, true))),
        (cancel(3), None),
        (create(0, 0), Some((3, true, false))),
    ];
    let created = (4..500).map(|id| (create(0, 0), Some((id, true, false))));
    let canceled = (0..500).map(|id| (cancel(id), Some((id, false, true))));
    let (requests, expected): (Vec<_>, Vec<_>) =
        steps.into_iter().chain(created).chain(canceled).unzip();
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let requests = requests.into_iter().map(|it| pb::WatchRequest { request_union: Some(it) });
        let mut client = WatchClient::new(connect(&cluster, 1).await);
        let mut responses = client.watch(stream::iter(requests)).await.unwrap().into_inner();
        for expected in expected.into_iter().flatten() {
            let found = next(&mut responses).await.unwrap();
            assert_eq!((found.watch_id, found.created, found.canceled), expected);
        }
    });
}

#[test]
fn each_renewal_on_a_stream_is_answered_once() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let channel = connect(&cluster, 1).await;
        grant(&channel, 7).await;
        grant(&channel, 8).await;
        let mut client = LeaseClient::new(channel);
        client.lease_grant(pb::LeaseGrantRequest { id: 9, ttl: 900 }).await.unwrap();
        // Batches with missing leases, with one TTL, and with two.
        let ids = (1..=2_000).chain([7, 8].repeat(200)).chain([7, 9].repeat(200));
        let requests = stream::iter(ids.clone().map(|id| pb::LeaseKeepAliveRequest { id }));
        let mut responses = client.lease_keep_alive(requests).await.unwrap().into_inner();
        // A late response does not hold back the others, so their order may differ.
        let mut unanswered: Vec<i64> = ids.collect();
        while !unanswered.is_empty() {
            let response = next(&mut responses).await.unwrap();
            let ttl = match response.id {
                7 | 8 => 600,
                9 => 900,
                _ => 0,
            };
            assert_eq!(response.ttl, ttl);
            unanswered.remove(unanswered.iter().position(|id| *id == response.id).unwrap());
        }
        assert_eq!(responses.message().await.unwrap(), None);
    });
}

#[test]
fn a_waiter_that_goes_away_leaves_the_queue_of_a_lock() {
    let cluster = Cluster::start_with_size(1, 0);
    block_on(async {
        let channel = connect(&cluster, 1).await;
        let mut events = watch(&channel, false).await;
        let mut expect = async |kind: EventType, key: &str| {
            let event = next(&mut events).await.unwrap().events.remove(0);
            assert_eq!((event.r#type(), &event.kv.unwrap().key[..]), (kind, key.as_bytes()));
        };
        let mut calls = Vec::new();
        for lease in 1..=3 {
            grant(&channel, lease).await;
            let mut client = LockClient::new(channel.clone());
            let request = LockRequest { name: "lock".into(), lease };
            calls.push(tokio::spawn(async move { client.lock(request).await.unwrap() }));
            expect(EventType::Put, &format!("lock/{lease}")).await;
        }
        let [holder, quitter, waiter] = calls.try_into().unwrap();
        quitter.abort();
        expect(EventType::Delete, "lock/2").await;

        let key = holder.await.unwrap().into_inner().key;
        let unlocked = LockClient::new(channel.clone()).unlock(UnlockRequest { key }).await;
        let locked = waiter.await.unwrap().into_inner();
        assert_eq!(locked.key, "lock/3");
        assert_eq!(locked.header, unlocked.unwrap().into_inner().header);
    });
}

#[test]
fn a_gateway_client_that_has_closed_its_connection_does_not_keep_the_lock() {
    let cluster = Cluster::start_with_size(1, 0);
    let address = cluster.address(1);
    block_on(async {
        let channel = connect(&cluster, 1).await;
        for lease in 1..=3 {
            grant(&channel, lease).await;
        }
        let mut client = LockClient::new(channel.clone());
        let lock = |lease| LockRequest { name: "key".into(), lease };
        let key = client.lock(lock(1)).await.unwrap().into_inner().key;
        let mut events = watch(&channel, false).await;
        let (mut quitter, body) =
            (TcpStream::connect(address).unwrap(), r#"{"name":"a2V5","lease":2}"#);
        let head = format!("POST /v3/lock/lock HTTP/1.1\r\nHost: {address}");
        write!(quitter, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        next(&mut events).await.unwrap();
        drop(quitter);
        client.unlock(UnlockRequest { key }).await.unwrap();
        client.lock(lock(3)).await.unwrap();
    });
}

#[test]
fn removed_node_refuses_etcd_clients_until_it_is_added_again() {
    let cluster = Cluster::start();
    let removed = follower(&cluster);
    let address = cluster.address(removed);
    let change = |arguments: [&str; 2]| {
        let output = cluster.cli([&["--timeout", "60", "member"], &arguments[..]].concat());
        assert_eq!(output.code, 0, "{output:?}");
    };
    let stale_read = || post(address, "kv/range", r#"{"key":"a2V5","serializable":true}"#).0;
    block_on(async {
        let channel = connect(&cluster, removed).await;
        put(&channel, "key", Vec::new()).await.unwrap();
        let mut responses = watch(&channel, false).await;
        change(["remove", &removed.to_string()]);
        assert!(next(&mut responses).await.is_err());
        assert!(put(&channel, "key", Vec::new()).await.is_err());
    });
    assert_eq!(stale_read(), 503);
    let mut http2 = TcpStream::connect(address).unwrap();
    http2.write_all(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n").unwrap();
    assert!(!http2.read(&mut [0]).is_ok_and(|length| length > 0), "the node sent its settings");

    change(["add", address]);
    wait_until("the node serves again", || stale_read() == 200);
}

#[test]
fn streams_end_without_a_leader_if_they_require_one_and_at_shutdown() {
    let mut cluster = Cluster::start();
    let survivor = follower(&cluster);
    block_on(async {
        let channel = connect(&cluster, survivor).await;
        // A linearizable request, after which the node has a leader and the cluster's state.
        put(&channel, "key", Vec::new()).await.unwrap();
        let (mut strict, mut patient) = (watch(&channel, true).await, watch(&channel, false).await);
        (1..=3).filter(|id| *id != survivor).for_each(|id| cluster.kill(id));
        assert_fails(next(&mut strict).await, Code::Unavailable, "etcdserver: no leader");

        let mut request = Request::new(pb::RangeRequest::default());
        request.metadata_mut().insert("hasleader", "true".parse().unwrap());
        let refused = KvClient::new(channel.clone()).range(request).await;
        assert_fails(refused, Code::Unavailable, "etcdserver: no leader");
        let request = pb::MemberListRequest { linearizable: true };
        let list = ClusterClient::new(channel).member_list(request).await.unwrap();
        assert_eq!(list.get_ref().members.len(), 3);

        let stopping = tokio::task::spawn_blocking(move || cluster.terminate(survivor).0);
        assert_fails(next(&mut patient).await, Code::Unavailable, "etcdserver: server stopped");
        assert_eq!(stopping.await.unwrap(), 0);
    });
}

#[test]
fn a_follower_adds_a_member_before_it_starts_and_moves_the_leader() {
    let mut cluster = Cluster::start_with_size(3, 1);
    let follower = follower(&cluster);
    let url = format!("http://{}", cluster.address(4));
    let add = json!({ "peerURLs": [url] }).to_string();
    let call = |cluster: &Cluster, path: &str, body: &str| -> Value {
        serde_json::from_str(&post(cluster.address(follower), path, body).1).unwrap()
    };
    let added = call(&cluster, "cluster/member/add", &add);
    assert_eq!(added["member"], json!({ "ID": "4", "peerURLs": [url] }));
    let again = call(&cluster, "cluster/member/add", &add);
    assert_eq!(again["message"], "etcdserver: Peer URLs already exists");

    cluster.start_node(4);
    let voter = json!({ "ID": "4", "name": "node-4", "peerURLs": [url], "clientURLs": [url] });
    cluster.wait_until_ready();
    wait_until("node 4 has started", || {
        call(&cluster, "cluster/member/list", "")["members"][3] == voter
    });
    block_on(async {
        let channel = connect(&cluster, follower).await;
        let mut maintenance = MaintenanceClient::new(channel);
        maintenance.move_leader(pb::MoveLeaderRequest { target_id: follower }).await.unwrap();
        let status = maintenance.status(pb::StatusRequest {}).await.unwrap();
        assert_eq!(status.get_ref().leader, follower);
    });
    let removed = call(&cluster, "cluster/member/remove", r#"{"ID":4}"#);
    assert_eq!(removed["members"].as_array().map(Vec::len), Some(3), "{removed}");
}

#[test]
fn the_gateway_speaks_the_json_of_etcd_and_shares_keys_with_the_other_apis() {
    let cluster = Cluster::start_with_size(1, 0);
    let address = cluster.address(1);
    let call = |path: &str, body: &str| {
        let (status, body) = post(address, path, body);
        (status, serde_json::from_str::<Value>(&body).unwrap())
    };
    assert_eq!(call("kv/put", r#"{"key":"YQ==","value":"Yg=="}"#).1["header"]["revision"], "2");
    assert_eq!(http::call(address, "GET /v1/kv/a", "", "").2, "b");
    assert_eq!(
        call("kv/range", r#"{"key":"YQ","keysOnly":true}"#).1["kvs"],
        json!([{ "key": "YQ==", "create_revision": "2", "mod_revision": "2", "version": "1" }])
    );
    let text = "etcdserver: requested lease not found";
    let not_found = json!({ "code": 5, "error": text, "message": text });
    assert_eq!(call("lease/revoke", r#"{"ID":5}"#), (404, not_found));
    assert_eq!(call("maintenance/downgrade", "{}").0, 501);

    // Each message of a stream is one chunk and one line. An unknown lease has no `TTL`.
    let request = format!("POST /v3/lease/keepalive HTTP/1.1\r\nHost: {address}");
    let chunks = http::http_request(address, &request, br#"{"ID":5} {"ID":"6"}"#);
    assert!(chunks.starts_with("HTTP/1.1 200"), "{chunks}");
    let messages = chunks.split("\r\n").filter(|chunk| chunk.ends_with("}\n"));
    let results = messages.map(|chunk| {
        let result = &serde_json::from_str::<Value>(chunk).unwrap()["result"];
        json!([result["ID"], result["TTL"]])
    });
    assert_eq!(results.collect::<Value>(), json!([["5", null], ["6", null]]));
}

#[test]
fn range_stream_adds_up_to_the_range_at_its_first_revision() {
    let cluster = Cluster::start();
    let id = follower(&cluster);
    block_on(async {
        let channel = connect(&cluster, id).await;
        for key in 10..40 {
            put(&channel, &key.to_string(), vec![key; 400 << 10]).await.unwrap();
        }
        let mut kv =
            KvClient::new(connect(&cluster, id).await).max_decoding_message_size(usize::MAX);
        let all = pb::RangeRequest { key: "0".into(), range_end: "z".into(), ..Default::default() };
        for (limit, count_only) in [(0, false), (5, false), (0, true)] {
            let request = pb::RangeRequest { limit, count_only, ..all.clone() };
            let expected = kv.range(request.clone()).await.unwrap().into_inner();
            let mut stream = kv.range_stream(request).await.unwrap().into_inner();
            let mut merged = pb::RangeResponse::default();
            while let Some(message) = stream.message().await.unwrap() {
                let page = message.range_response.unwrap();
                assert!(merged.header.is_none() && page.kvs.len() <= 3);
                merged = pb::RangeResponse { kvs: [merged.kvs, page.kvs].concat(), ..page };
                put(&channel, "39", Vec::new()).await.unwrap();
            }
            assert!(merged == expected, "limit {limit}, count_only {count_only}");
        }
        let sorted = kv.range_stream(pb::RangeRequest { sort_order: 2, ..all }).await;
        assert_eq!(sorted.unwrap_err().code(), Code::Unimplemented);
    });
}

#[test]
fn alarm_raised_at_a_follower_stops_writes_at_the_leader_until_it_is_disarmed() {
    let cluster = Cluster::start();
    let (leader, follower) =
        (cluster.address(cluster.leader()), cluster.address(follower(&cluster)));
    let alarm = |action: &str, kind: &str| {
        let body = json!({ "action": action, "memberID": 123, "alarm": kind }).to_string();
        post(follower, "maintenance/alarm", &body).1.contains(kind)
    };
    let statuses = || {
        ["kv/put", "kv/deleterange", "kv/range"].map(|it| post(leader, it, r#"{"key":"aw=="}"#).0)
    };
    assert!(alarm("ACTIVATE", "NOSPACE") && alarm("GET", "NOSPACE") && !alarm("GET", "CORRUPT"));
    assert_eq!(statuses(), [429, 200, 200]);
    assert!(alarm("ACTIVATE", "CORRUPT") && alarm("DEACTIVATE", "NOSPACE"));
    assert!(!alarm("DEACTIVATE", "NOSPACE"));
    assert_eq!(statuses(), [500, 500, 200]);
    assert!(http::call(leader, "GET /health", "", "").2.contains("ALARM CORRUPT"));
    assert!(http::call(leader, "GET /readyz", "", "").2.contains("CORRUPT"));
    assert!(
        !http::call(leader, "GET /readyz?exclude=data_corruption", "", "").2.contains("CORRUPT")
    );
    assert_eq!(cluster.cli(["alarm", "disarm"]).stdout, "OK (disarmed CORRUPT for node 123)\n");
    assert_eq!(statuses(), [200; 3]);
}

#[test]
fn status_and_version_report_the_flags() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--etcd-version=3.5.21", "--quota=1MB"]);
    cluster.start_node(1);
    cluster.wait_until_ready();
    let status = http::call_json(cluster.address(1), "POST /v3/maintenance/status", "");
    let fields =
        ["version", "storageVersion", "dbSizeQuota", "downgradeInfo"].map(|it| &status[it]);
    assert_eq!(json!(fields), json!(["3.5.21", "3.5.0", "1000000", {}]));
    let version = json!({ "etcdserver": "3.5.21", "etcdcluster": "3.5.0", "storage": "3.5.0" });
    assert_eq!(http::call_json(cluster.address(1), "GET /version", ""), version);
}
