//! Stores more pods than the nodes have memory, and then goes through what an operator may have to
//! do with such a cluster: a restart, a resync, a backup and a restore. Every value is compared
//! after each of them. It runs only on raft-kv, and with TLS, which `raft-cli restore` needs.

use crate::Arguments;
use crate::calls::{self, OBJECTS, PAGE_KEYS, below, in_time, object_key};
use crate::cluster::{Layout, MIB, MeasuredCluster, NODES, Programs, Settings, System};
use crate::mix;
use raft_kv_bench_data::Values;
use raft_kv_etcd_api::etcdserverpb::RangeRequest;
use std::fs;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The limit on each node's memory.
const MEMORY_KIB: u64 = 2 << 20;

/// The pause between the writes of a client that is at work during the resync.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// Runs all steps with this many `gibibytes` of keys and values, and prints a line for each.
pub(crate) async fn run(
    programs: &Programs,
    arguments: &Arguments,
    gibibytes: u32,
) -> Result<(), String> {
    let settings = Settings { memory_kib: Some(MEMORY_KIB), ..Settings::default() };
    let dir = &arguments.dir;
    let mut cluster =
        MeasuredCluster::start_with(System::RaftKv, programs, dir, Layout::Tls, settings).await?;
    let bytes = f64::from(gibibytes) * 1_024.0 * MIB;
    let pods = (bytes / mix::object_bytes(Values::Recorded)).ceil() as usize;
    println!("{pods} pods, {gibibytes} GiB, on {NODES} nodes of {} GiB", MEMORY_KIB >> 20);

    let start = Instant::now();
    let put = |number| calls::put(object_key(number), Values::Recorded.get(number, 0).into());
    calls::write_all(&cluster.channel(cluster.leader().await?), (0..pods).map(put)).await?;
    cluster.wait_until_caught_up().await?;
    report(&cluster, "store", start)?;

    let start = Instant::now();
    (0..NODES).for_each(|node| cluster.kill(node));
    (0..NODES).try_for_each(|node| cluster.start_node(node))?;
    cluster.wait_until_caught_up().await?;
    report(&cluster, "restart all nodes after kill -9", start)?;
    compare(&cluster, 0, pods).await?;

    let start = Instant::now();
    let leader = cluster.leader().await?;
    let follower = cluster.others(leader)[0];
    cluster.wipe(follower)?;
    cluster.start_node(follower)?;
    let slowest_write = write_until_caught_up(&cluster, leader, follower).await?;
    report(&cluster, "resync a wiped follower", start)?;
    println!("  the slowest write meanwhile took {} ms", slowest_write.as_millis());
    compare(&cluster, follower, pods).await?;

    let start = Instant::now();
    let backup = cluster.dir().join("backup").display().to_string();
    cluster.cli(&["backup", &backup])?;
    report(&cluster, "raft-cli backup", start)?;
    let backup_bytes = fs::metadata(&backup).map_err(|error| format!("{backup}: {error}"))?.len();
    println!("  the file has {:.0} MiB", backup_bytes as f64 / MIB);

    (0..NODES).try_for_each(|node| cluster.wipe(node))?;
    cluster.add_flag("--no-bootstrap");
    (0..NODES).try_for_each(|node| cluster.start_node(node))?;
    cluster.wait_until_listening().await?;
    let start = Instant::now();
    cluster.cli(&["restore", &backup])?;
    cluster.wait_until_caught_up().await?;
    report(&cluster, "raft-cli restore", start)?;
    for node in 0..NODES {
        compare(&cluster, node, pods).await?;
    }
    Ok(())
}

/// Prints the time since `start`, and what the largest node takes. Fails if a node has exited.
fn report(cluster: &MeasuredCluster, step: &str, start: Instant) -> Result<(), String> {
    let seconds = start.elapsed().as_secs_f64();
    let memory = cluster.memory_mib("VmHWM")?;
    let disk = cluster.disk_mib()?;
    println!("{step}: {seconds:.1} s; peak memory {memory:.0} MiB, disk {disk:.0} MiB");
    Ok(())
}

/// Writes a key that is no pod at `leader` until `follower` has applied one of these writes.
/// Returns the longest latency.
async fn write_until_caught_up(
    cluster: &MeasuredCluster,
    leader: usize,
    follower: usize,
) -> Result<Duration, String> {
    let channel = cluster.channel(leader);
    let first = cluster.applied(leader).await.ok_or("the leader does not respond")?;
    let mut slowest = Duration::ZERO;
    let write = async {
        loop {
            let start = Instant::now();
            let put = calls::put("/heartbeat".into(), "alive".into());
            calls::write_all(&channel, [put].into_iter()).await?;
            slowest = slowest.max(start.elapsed());
            sleep(WRITE_INTERVAL).await;
        }
    };
    let catch_up = async {
        while cluster.applied(follower).await <= Some(first) {
            // A node that has run out of memory would never catch up.
            cluster.memory_mib("VmHWM")?;
            sleep(10 * WRITE_INTERVAL).await;
        }
        Ok::<(), String>(())
    };
    tokio::select! {
        failed = write => failed,
        caught_up = catch_up => caught_up,
    }?;
    Ok(slowest)
}

/// Reads all `pods` from the files of `node`, and fails unless each is what was stored.
async fn compare(cluster: &MeasuredCluster, node: usize, pods: usize) -> Result<(), String> {
    let start = Instant::now();
    let channel = cluster.channel(node);
    let mut request = RangeRequest { limit: PAGE_KEYS as i64, ..below(OBJECTS) };
    for first in (0..pods).step_by(PAGE_KEYS) {
        request.key = object_key(first);
        let page = in_time(calls::read(&channel, request.clone())).await?;
        calls::check(&page, PAGE_KEYS.min(pods - first), pods - first)
            .map_err(|status| status.message().to_owned())?;
        for (number, pod) in (first..).zip(&page.kvs) {
            if pod.key != object_key(number) || pod.value != Values::Recorded.get(number, 0) {
                return Err(format!("node {} has a wrong value for pod {number}", node + 1));
            }
        }
    }
    let seconds = start.elapsed().as_secs_f64();
    println!("  node {} has every value, read in {seconds:.1} s", node + 1);
    Ok(())
}
