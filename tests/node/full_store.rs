//! A store at its limit fits into its node's memory, whatever happens to the cluster.

use crate::backup::maintenance;
use crate::harness::{Cluster, WAIT_TIMEOUT, binary, wait_until};
use crate::limits::start_with_memory;
use crate::load::block_on;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use raft_kv_client::{Client, ClientError};
use raft_kv_etcd_api::etcdserverpb::SnapshotRequest;
use raft_kv_protocol::api::{KeyRange, Op, Put, Txn};
use raft_kv_protocol::config::SMALL_BYTES_MAX;
use raft_kv_protocol::error::{Error, Limit};
use std::fs;
use std::io::Write as _;
use std::process::Command;
use std::sync::Arc;

const MEMORY_KIB: u64 = 1 << 20;

/// The keys of one transaction. Unlike a single put, it does not share its values with the log.
const GROUP_KEYS: u32 = 12;

/// The size of the values, and how many groups of them nearly fill the quota.
const VALUE_BYTES: usize = 30_000;
const GROUPS: u32 = 1_000;

fn connect(cluster: &Cluster) -> Client {
    Client::new(cluster.running_addresses(), WAIT_TIMEOUT)
}

async fn put_groups(
    client: &Client,
    groups: impl Iterator<Item = u32>,
    value_bytes: usize,
) -> Result<(), ClientError> {
    let put_group = async |group| {
        let put = |key| Put::new(format!("{group}/{key}").into(), vec![7; value_bytes].into());
        let success = (0..GROUP_KEYS).map(put).map(Op::Put).collect();
        client.txn(Txn { success, ..Txn::default() }).await.map(drop)
    };
    stream::iter(groups).map(put_group).buffered(4).try_collect().await
}

async fn fill(client: &Client, first_group: u32, value_bytes: usize) {
    let result = put_groups(client, first_group.., value_bytes).await;
    let Err(ClientError::Api(error)) = result else { panic!("{result:?}") };
    let limit = if value_bytes > SMALL_BYTES_MAX { Limit::Quota } else { Limit::Memory };
    assert_eq!(error, Error::QuotaExceeded { quota: 400 << 20, limit });
}

/// Starts nodes whose quota equals their limit on memory. Without one, values would fill the disk.
fn start(size: usize) -> Cluster {
    let mut cluster = Cluster::with_size(size, 0);
    cluster.add_flags(["--quota", "400MiB"]);
    start_all(&mut cluster);
    cluster
}

fn start_all(cluster: &mut Cluster) {
    (1..=cluster.addresses().len() as u64)
        .for_each(|id| start_with_memory(cluster, id, MEMORY_KIB));
    cluster.leader();
    cluster.wait_until_ready();
}

#[test]
#[ignore = "takes minutes; `cargo xtask verify full-store` runs it"]
fn survives_overwrites_a_slow_backup_resyncs_and_a_restart() {
    let mut cluster = start(3);
    let (client, backup) = (connect(&cluster), cluster.dir().join("backup"));
    block_on(async {
        fill(&client, 0, VALUE_BYTES).await;
        let mut download = client.backup().await.unwrap();
        let mut file = fs::File::create(&backup).unwrap();
        // All values are replaced before much of the backup has been read.
        for step in 0.. {
            let chunk = download.next().await.unwrap();
            file.write_all(&chunk.data).unwrap();
            if chunk.remaining_bytes == 0 {
                break;
            }
            put_groups(&client, step * 5..GROUPS.min(step * 5 + 5), VALUE_BYTES).await.unwrap();
        }
    });
    assert!(
        Command::new(binary("raft-kv")).arg("inspect").arg(&backup).status().unwrap().success()
    );

    for is_wiped in [false, true] {
        let follower = cluster.leader() % 3 + 1;
        cluster.kill(follower);
        if is_wiped {
            fs::remove_dir_all(cluster.data_dir(follower)).unwrap();
        }
        block_on(put_groups(&connect(&cluster), 0..GROUPS / 3, VALUE_BYTES)).unwrap();
        let (client, resyncing) = (connect(&cluster), Arc::new(()));
        let wanted = Arc::downgrade(&resyncing);
        // No write waits for a follower, so an endless writer could stay ahead of it for good.
        let groups = (0..GROUPS).take_while(move |_| wanted.strong_count() > 0);
        let writer = std::thread::spawn(move || block_on(put_groups(&client, groups, VALUE_BYTES)));
        start_with_memory(&mut cluster, follower, MEMORY_KIB);
        cluster.wait_until_ready();
        drop(resyncing);
        writer.join().unwrap().unwrap();
    }

    (1..=3).for_each(|id| cluster.kill(id));
    start_all(&mut cluster);
    wait_until("all nodes have the same state", || {
        let report = cluster.report();
        (0..3).all(|node| report["nodes"][node]["status"]["state_check"]["result"] == "verified")
    });
}

#[test]
#[ignore = "takes minutes; `cargo xtask verify full-store` runs it"]
fn survives_overwrites_during_a_slow_snapshot_for_etcd() {
    // The smallest keys take the most memory to sort.
    for value_bytes in [VALUE_BYTES, 1] {
        let cluster = start(1);
        let (client, snapshot) = (connect(&cluster), cluster.dir().join("snapshot"));
        block_on(async {
            fill(&client, 0, value_bytes).await;
            let response = maintenance(&cluster).await.snapshot(SnapshotRequest {}).await;
            let mut chunks = response.unwrap().into_inner();
            let (mut file, mut groups) = (fs::File::create(&snapshot).unwrap(), 0..GROUPS);
            while let Some(chunk) = chunks.message().await.unwrap() {
                file.write_all(&chunk.blob).unwrap();
                put_groups(&client, groups.by_ref().take(5), value_bytes).await.unwrap();
            }
        });
        let inspect = Command::new(binary("raft-kv")).arg("inspect").arg(&snapshot).status();
        assert!(inspect.unwrap().success());
    }
}

#[test]
#[ignore = "takes minutes; `cargo xtask verify full-store` runs it"]
fn reuses_the_memory_of_deleted_values_for_values_of_another_size() {
    let mut cluster = start(3);
    // The leader keeps a snapshot for this follower.
    cluster.kill(cluster.leader() % 3 + 1);
    let client = connect(&cluster);
    block_on(async {
        for (first, value_bytes) in [(0, 30_000), (10_000, 20_000), (20_000, 14_000)] {
            fill(&client, first, value_bytes).await;
            // One key of each group survives.
            for group in first..first + 3_000 {
                let (start, end) = (format!("{group}/1").into(), format!("{group}/z").into());
                client.delete(KeyRange::Between { start, end }).await.unwrap();
            }
        }
    });
}

#[test]
#[ignore = "takes minutes; `cargo xtask verify full-store` runs it"]
fn one_command_can_delete_all_of_the_smallest_keys() {
    let mut cluster = start(1);
    let client = connect(&cluster);
    block_on(async {
        fill(&client, 0, 1).await;
        assert!(client.delete(KeyRange::Prefix("".into())).await.unwrap().count > 900_000);
    });
    cluster.kill(1);
    start_all(&mut cluster);
}
