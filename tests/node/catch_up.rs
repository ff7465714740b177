//! Followers and archivers that lag behind are served from the log on disk.

use crate::files::{files, flip_a_bit};
use crate::harness::{Cluster, WAIT_TIMEOUT, wait_until};
use crate::limits::start_with_memory;
use crate::load::{block_on, set};
use crate::monitoring::metric;
use raft_kv_client::Client;
use raft_kv_protocol::api::Point;

/// With this little memory, a node writes a checkpoint after about 22 MiB of log.
const MEMORY_KIB: u64 = 256 << 10;

fn client(cluster: &Cluster) -> Client {
    Client::new(cluster.running_addresses(), WAIT_TIMEOUT)
}

/// Stops node 3, and writes until the others have retired segments that it needs. Also returns the
/// state at which it stopped.
fn cluster_with_a_lagging_node() -> (Cluster, Point) {
    let mut cluster = Cluster::prepare();
    (1..=3).for_each(|id| start_with_memory(&mut cluster, id, MEMORY_KIB));
    cluster.wait_until_ready();
    cluster.terminate(3);
    let client = client(&cluster);
    let stopped_at = block_on(async {
        let head = client.log(None).await.unwrap().head;
        for _ in 0..100 {
            set(&client, "key", &"x".repeat(512 << 10)).await.unwrap();
        }
        head
    });
    let has_retired = |id| !files(&cluster.data_dir(id), "retired-").is_empty();
    wait_until("segments are retired", || has_retired(1) && has_retired(2));
    (cluster, stopped_at)
}

/// Starts node 3, and returns how many snapshots it installs to catch up.
fn snapshots_to_catch_up(cluster: &mut Cluster) -> f64 {
    start_with_memory(cluster, 3, MEMORY_KIB);
    cluster.wait_until_ready();
    metric(cluster, 3, "raft_kv_snapshots_installed_total").unwrap()
}

#[test]
fn follower_gets_entries_after_its_peers_restart_and_their_space_then_returns() {
    let (mut cluster, _) = cluster_with_a_lagging_node();
    for id in [1, 2] {
        cluster.terminate(id);
        start_with_memory(&mut cluster, id, MEMORY_KIB);
    }
    assert_eq!(snapshots_to_catch_up(&mut cluster), 0.0);
    let is_freed = |id| files(&cluster.data_dir(id), "retired-").is_empty();
    wait_until("no segment is kept", || (1..=3).all(is_freed));
}

#[test]
fn corrupt_retired_segment_costs_a_snapshot() {
    let (mut cluster, _) = cluster_with_a_lagging_node();
    for id in [1, 2] {
        flip_a_bit(&files(&cluster.data_dir(id), "retired-")[0]);
    }
    assert_eq!(snapshots_to_catch_up(&mut cluster), 1.0);
    let has_no_copy = |id| files(&cluster.data_dir(id), "snapshot-0000000000000000").is_empty();
    wait_until("the snapshot's file is deleted", || (1..=2).all(has_no_copy));
}

#[test]
fn archiver_reads_entries_that_have_left_memory() {
    let (cluster, mut last) = cluster_with_a_lagging_node();
    let (client, first) = (client(&cluster), last);
    while last.revision.0 < first.revision.0 + 100 {
        let page = block_on(client.log(Some(last.index))).unwrap();
        assert_eq!(page.previous_mark.unwrap_or(last.mark), last.mark);
        let segment = page.segment.expect("the node has the entries");
        assert_eq!(segment.after(), last.index);
        last = segment.end;
    }
}
