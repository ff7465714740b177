//! Gives one node a fixed amount of work, and measures what that costs in CPU time, memory, disk
//! and restart time. The [`mix`] cannot compare those, because the faster system does more in it.
//!
//! The node stores the objects, and then gets rounds of the mix's updates. As the API server does,
//! the client compacts after each round to the revision at which that round began.

use crate::calls::{self, TIMEOUT, in_time, object_key};
use crate::cluster::{MIB, MeasuredCluster};
use crate::mix::{self, LIMIT, Object, STRIDE, WRITERS};
use crate::results::{Samples, ms};
use futures_util::future::try_join_all;
use raft_kv_bench_data::Values;
use raft_kv_etcd_api::etcdserverpb::kv_client::KvClient;
use raft_kv_etcd_api::etcdserverpb::{CompactionRequest, RangeRequest};
use std::ops::Range;
use std::slice;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;

/// The names of the metrics that are in the chart.
pub(crate) const CPU: &str = "CPU per update (µs)";
pub(crate) const HEAP: &str = "heap, at the end (MiB)";
pub(crate) const RESIDENT: &str = "resident memory, peak (MiB)";
pub(crate) const DISK: &str = "disk, at the end (MiB)";
pub(crate) const WRITTEN: &str = "written to the disk (MiB)";
pub(crate) const RESTART: &str = "restart, until the first read (ms)";

/// Each round updates half of the objects.
const ROUNDS: usize = 4;

/// Idle time after the last round, so that work which a node defers is counted too.
const REST: Duration = Duration::from_secs(5);

/// The interval between samples of the heap and the disk.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(100);

/// The interval between reads of a restarting node, and so the resolution of its restart time.
const PROBE_INTERVAL: Duration = Duration::from_millis(5);

/// The field of /proc/PID/status for resident memory without mapped files.
const HEAP_FIELD: &str = "RssAnon";

/// The length of an idle key's value. It is just long enough to go into a value file.
const IDLE_VALUE_BYTES: usize = 140;

/// Stores `count` keys that are not among the objects, like the events of a quiet namespace.
pub(crate) async fn store_idle_keys(cluster: &MeasuredCluster, count: usize) -> Result<(), String> {
    let puts = (0..count).map(|number| {
        let key = format!("/idle/events/namespace/deployment-7d9c5b6f-{number:08}");
        calls::put(key.into(), format!("{number:IDLE_VALUE_BYTES$}").into())
    });
    calls::write_all(&cluster.channel(0), puts).await.map(drop)
}

/// Stores `count` objects in a cluster of one node, makes twice as many updates, and restarts it.
pub(crate) async fn run(
    cluster: &mut MeasuredCluster,
    values: Values,
    count: usize,
) -> Result<Samples, String> {
    let channel = cluster.channel(0);
    let (mut objects, loaded) =
        mix::store(cluster, slice::from_ref(&channel), values, count).await?;
    let (cpu, mut heap_max, mut disk_max) = (cluster.cpu()?, 0.0_f64, 0.0_f64);
    let work = async {
        update_in_rounds(&channel, &mut objects).await?;
        sleep(REST).await;
        cluster.settle().await
    };
    let sample = async {
        loop {
            heap_max = heap_max.max(cluster.memory_mib(HEAP_FIELD)?);
            disk_max = disk_max.max(cluster.disk_mib()?);
            sleep(SAMPLE_INTERVAL).await;
        }
    };
    tokio::select! {
        done = work => done?,
        failed = sample => return failed,
    }
    let cpu = cluster.cpu()? - cpu;
    let updates = (calls::current_revision(&channel).await? - loaded) as f64;
    let put = (count as f64 + updates) * mix::object_bytes(values) / MIB;
    let (heap, disk) = (cluster.memory_mib(HEAP_FIELD)?, cluster.disk_mib()?);
    let mut samples = vec![
        ("keys and values put (MiB)", put.into()),
        (CPU, (cpu.as_secs_f64() * 1e6 / updates).into()),
        (HEAP, heap.into()),
        ("heap, peak (MiB)", heap_max.max(heap).into()),
        (RESIDENT, cluster.memory_mib("VmHWM")?.into()),
        (DISK, disk.into()),
        ("disk, peak (MiB)", disk_max.max(disk).into()),
        // The first counts every page that was dirtied, and the second may include replies.
        (WRITTEN, cluster.io_mib("write_bytes")?.into()),
        ("passed to write calls (MiB)", cluster.io_mib("wchar")?.into()),
    ];
    let latest = objects.iter().max_by_key(|object| object.revision).ok_or("no objects")?;
    samples.extend([
        (RESTART, ms(restart(cluster, latest).await?).into()),
        ("heap after the restart (MiB)", cluster.memory_mib(HEAP_FIELD)?.into()),
        ("list after the restart (ms)", calls::list(&cluster.channel(0), count, LIMIT).await),
    ]);
    Ok(samples)
}

async fn update_in_rounds(channel: &Channel, objects: &mut [Object]) -> Result<(), String> {
    let share = objects.len().div_ceil(WRITERS);
    for round in 0..ROUNDS {
        let revision = calls::current_revision(channel).await?;
        let writers = objects.chunks_mut(share).map(|own| {
            let steps = round * own.len() / 2..(round + 1) * own.len() / 2;
            write(channel, own, steps)
        });
        try_join_all(writers).await?;
        let request = CompactionRequest { revision, physical: true };
        in_time(KvClient::new(channel.clone()).compact(request)).await?;
    }
    Ok(())
}

/// Takes these `steps` of a writer's walk through its own objects.
async fn write(channel: &Channel, own: &mut [Object], steps: Range<usize>) -> Result<(), String> {
    let mut client = KvClient::new(channel.clone());
    for step in steps {
        own[step * STRIDE % own.len()].update_once(&mut client, Duration::ZERO).await?;
    }
    Ok(())
}

/// Kills the node, and returns the time from its start until it serves the `latest` update.
async fn restart(cluster: &mut MeasuredCluster, latest: &Object) -> Result<Duration, String> {
    cluster.kill(0);
    let start = Instant::now();
    cluster.start_node(0)?;
    let channel = cluster.channel(0);
    let request = RangeRequest { key: object_key(latest.number), ..Default::default() };
    let first_read = async {
        loop {
            match calls::read(&channel, request.clone()).await {
                Ok(response) => return response,
                Err(_) => sleep(PROBE_INTERVAL).await,
            }
        }
    };
    let response =
        timeout(TIMEOUT, first_read).await.map_err(|_| "timed out waiting for the restart")?;
    if response.kvs.first().map(|kv| kv.mod_revision) != Some(latest.revision) {
        return Err(format!("the restarted node lacks revision {}", latest.revision));
    }
    Ok(start.elapsed())
}
