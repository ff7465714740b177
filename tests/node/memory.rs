//! Load shedding, and messages that are larger than a node's memory allows.

use crate::etcd::{connect, next, post, put};
use crate::harness::{Cluster, WAIT_TIMEOUT, wait_until};
use crate::http;
use crate::limits::start_with_memory;
use crate::load::block_on;
use crate::monitoring::metric;
use futures_util::stream;
use raft_kv_etcd_api::etcdserverpb as pb;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::watch_client::WatchClient;
use raft_kv_etcd_api::etcdserverpb::watch_request::RequestUnion;
use raft_kv_server::{Console, Hooks, MemoryGauge, MemoryReading, Node, NodeOptions};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use tonic::Streaming;
use tonic::transport::Channel;

/// Reports this percentage of 100 MiB.
#[derive(Debug, Default)]
struct Percent(AtomicU64);

impl MemoryGauge for Percent {
    fn read(&self) -> Option<MemoryReading> {
        Some(MemoryReading { held_bytes: self.0.load(Relaxed) << 20, limit_bytes: 100 << 20 })
    }
}

/// Creates a watch of all keys for each of the values of `fragment`, on one stream.
async fn watch(channel: &Channel, fragments: &'static [bool]) -> Streaming<pb::WatchResponse> {
    let create = |fragment| {
        let range_end = "\0".into();
        let create =
            pb::WatchCreateRequest { range_end, prev_kv: true, fragment, ..Default::default() };
        pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) }
    };
    let mut client = WatchClient::new(channel.clone()).max_decoding_message_size(usize::MAX);
    let requests = stream::iter(fragments.iter().copied().map(create));
    let mut responses = client.watch(requests).await.unwrap().into_inner();
    for _ in fragments {
        assert!(next(&mut responses).await.unwrap().created);
    }
    responses
}

#[test]
fn load_is_shed_in_steps_which_keeps_control_requests_and_ends_by_itself() {
    let (cluster, gauge) = (Cluster::with_size(1, 0), Arc::<Percent>::default());
    let address = cluster.address(1);
    let options = NodeOptions::initial_member(1, &[address], cluster.data_dir(1));
    let node =
        Node::spawn(options, Hooks { memory: Some(gauge.clone()), ..Hooks::default() }).unwrap();
    let status = |line| http::call(address, line, "", "").0;
    let reaches = |step, value| {
        let series = format!("raft_kv_load_shedding_active{{step=\"{step}\"}}");
        wait_until(&series, || metric(&cluster, 1, &series) == Some(value));
    };
    block_on(async {
        node.client(WAIT_TIMEOUT).set("small", "1").await.unwrap();
        assert_eq!(post(address, "lease/grant", r#"{"ID": 7, "TTL": 600}"#).0, 200);
        let (heavy, light) = (connect(&cluster, 1).await, connect(&cluster, 1).await);
        gauge.0.store(86, Relaxed);
        reaches("close_anonymous", 1.0);
        for key in ["a", "b", "c"] {
            put(&heavy, key, vec![0; 1 << 20]).await.unwrap();
        }
        let (mut heavy, mut light) = (watch(&heavy, &[false]).await, watch(&light, &[false]).await);

        gauge.0.store(89, Relaxed);
        reaches("refuse_work", 1.0);
        assert_eq!(["PUT /v1/kv/new", "GET /v1/kv/a", "GET /v1/watch/a"].map(status), [503; 3]);
        assert!(next(&mut heavy).await.is_err());
        assert_eq!(["GET /v1/status", "DELETE /v1/kv/small"].map(status), [200; 2]);
        assert!(post(address, "lease/keepalive", r#"{"ID": 7}"#).1.contains(r#""TTL":"600""#));
        assert_eq!(next(&mut light).await.unwrap().events.len(), 1);

        let delete = r#"{"success": [{"request_delete_range": {"key": "eg=="}}]}"#;
        assert_eq!(post(address, "kv/txn", delete).0, 200);
        assert_eq!(post(address, "lease/leases", "{}").0, 200);

        gauge.0.store(50, Relaxed);
        reaches("release", 0.0);
        assert_eq!(status("GET /v1/kv/a"), 200);
        node.shutdown().await.unwrap();
    });
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux enforces the limit on memory")]
fn revision_beyond_the_largest_charge_is_streamed_and_such_json_is_refused() {
    const KEYS: usize = 24;
    let mut cluster = Cluster::with_size(1, 0);
    // All values stay in memory, so that the compaction has something to return.
    cluster.add_flags(["--cache-size", "32MiB"]);
    start_with_memory(&mut cluster, 1, 256 << 10);
    cluster.wait_until_ready();
    block_on(async {
        let channel = connect(&cluster, 1).await;
        for number in 0..KEYS {
            put(&channel, &format!("k{number:02}"), vec![0; 1 << 20]).await.unwrap();
        }
        let six_keys = r#"{"key": "AA==", "range_end": "AA==", "limit": 6}"#;
        assert!(post(cluster.address(1), "kv/range", six_keys).1.contains("read in pages"));

        let mut responses = watch(&channel, &[false, true]).await;
        let delete =
            pb::DeleteRangeRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
        KvClient::new(channel.clone()).delete_range(delete).await.unwrap();
        for _ in 0..2 {
            let (mut whole, mut messages) = (next(&mut responses).await.unwrap(), 1);
            while whole.fragment {
                let fragment = next(&mut responses).await.unwrap();
                assert_eq!(fragment.watch_id, whole.watch_id);
                whole.events.extend(fragment.events);
                (whole.fragment, messages) = (fragment.fragment, messages + 1);
            }
            assert_eq!((whole.events.len(), messages > 1), (KEYS, whole.watch_id == 1));
        }
        let revision = put(&channel, "last", Vec::new()).await.unwrap();
        let held = || metric(&cluster, 1, "raft_kv_memory_held_bytes").unwrap() as usize >> 20;
        let (before, compact) = (held(), pb::CompactionRequest { revision, physical: false });
        KvClient::new(channel.clone()).compact(compact).await.unwrap();
        wait_until("the kernel no longer counts the values", || held() + KEYS / 2 < before);
    });
}

#[test]
fn nodes_without_free_memory_still_link() {
    let (cluster, (sender, lines)) = (Cluster::with_size(2, 0), std::sync::mpsc::channel());
    let nodes = [1, 2].map(|id| {
        let options = NodeOptions::initial_member(id, cluster.addresses(), cluster.data_dir(id));
        let sender = sender.clone();
        let console = Console::new(move |line| _ = sender.send(line));
        let memory = Some(Arc::new(Percent(100.into())) as _);
        Node::spawn(options, Hooks { console, memory, ..Hooks::default() }).unwrap()
    });
    let mut lines = std::iter::from_fn(|| lines.recv_timeout(WAIT_TIMEOUT).ok());
    let is_elected = lines.any(|line| line.contains("Elected"));
    // A node that has failed says why.
    nodes.into_iter().for_each(|node| block_on(node.shutdown()).unwrap());
    assert!(is_elected);
}
