//! `--max-request-bytes` and `--max-txn-ops`, on nodes with different settings.

use crate::harness::{Cluster, WAIT_TIMEOUT, wait_until};
use crate::load::block_on;
use raft_kv_client::{Client, ClientError};
use raft_kv_log::wal::SEGMENT_BYTES;
use raft_kv_protocol::api::{KeyRange, Op, Put, Txn, Watch};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;

fn client(cluster: &Cluster, id: u64) -> Client {
    Client::new(vec![cluster.address(id).to_owned()], WAIT_TIMEOUT)
}

#[test]
fn nodes_with_default_limits_store_and_serve_what_another_has_admitted() {
    let mut cluster = Cluster::with_size(3, 0);
    for id in 1..=3 {
        let mut command = cluster.command(id);
        command.arg("--max-txn-ops=128");
        cluster.start_as(id, command);
    }
    let leader = cluster.leader();
    let follower = leader % 3 + 1;
    let mut command = cluster.command(follower);
    command.args(["--max-request-bytes=17MiB", "--max-txn-ops=10000"]);
    cluster.kill(follower);
    cluster.start_as(follower, command);
    cluster.wait_until_ready();

    let value = Bytes::from(vec![7; SEGMENT_BYTES as usize + 1]);
    let puts = (0..10_000).map(|n| Op::Put(Put::new(format!("small/{n}").into(), "v".into())));
    let txn = Txn { success: puts.collect(), ..Txn::default() };
    block_on(async {
        let (default, raised) = (client(&cluster, leader), client(&cluster, follower));
        let refusal = default.set("large", value.clone()).await;
        assert!(matches!(refusal, Err(ClientError::Api(Error::TooLarge { .. }))), "{refusal:?}");
        assert_eq!(default.txn(txn.clone()).await.err(), Some(Error::TooManyOperations.into()));
        let mut watcher = default.watch(Watch::new(KeyRange::Prefix("".into()))).await.unwrap();
        raised.set("large", value.clone()).await.unwrap();
        assert!(watcher.next().await.unwrap()[0].item.value == Some(value.clone()));
        raised.txn(txn).await.unwrap();
        assert_eq!(watcher.next().await.unwrap().len(), 10_000);
    });

    // The follower returns to the default limits.
    cluster.kill(follower);
    cluster.start_node(follower);
    let backup = cluster.cli(["backup", cluster.dir().join("backup").to_str().unwrap()]);
    assert_eq!(backup.code, 0, "{backup:?}");
    block_on(async {
        let client = client(&cluster, follower);
        assert!(client.get("large").await.unwrap().unwrap().value == Some(value));
        assert_eq!(client.delete(KeyRange::Prefix("".into())).await.unwrap().count, 10_001);
    });
}

#[test]
fn small_capacity_bounds_a_write_despite_a_raised_limit() {
    let mut cluster = Cluster::with_size(1, 0);
    cluster.add_flags(["--max-request-bytes=4MiB", "--test-capacity=16MiB"]);
    cluster.start_node(1);
    cluster.wait_until_ready();
    wait_until("the leader has committed the capacity", || {
        cluster.report()["nodes"][0]["status"]["txn_limits"]["bytes_max"] == 2 << 20
    });
    block_on(async {
        let client = client(&cluster, 1);
        client.set("k", vec![0; (2 << 20) - 1]).await.unwrap();
        let refusal = Error::TooLarge { limit: 2 << 20, actual: (2 << 20) + 1 };
        assert_eq!(client.set("k", vec![0; 2 << 20]).await, Err(refusal.into()));
    });
}
