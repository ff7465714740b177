//! Benchmarks of rare but important situations: failover, a follower catching up, a large store,
//! and a long-running cluster. Also runs those of [`coordination`].

use crate::cluster::{Cluster, Programs, System};
use crate::coordination;
use crate::fsync_probe::FsyncProbe;
use crate::measure::{Workload, fill, measure, under_load};
use crate::pauses;
use crate::results::{Metric, Samples};
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

/// Number of failovers to measure.
const KILLS: usize = 10;

/// Number of entries that the restarted follower has missed.
const MISSED_ENTRIES: u64 = 100_000;

/// Number of keys in the large store.
const LARGE_STORE_KEYS: u64 = 1_000_000;

/// Number of clients that write to the large store.
const LARGE_STORE_CLIENTS: usize = 16;

/// How long etcd's large store is measured. raft-kv's is measured over several snapshots instead.
const LARGE_STORE_DURATION: Duration = Duration::from_secs(15);

/// The long run: total writes, clients, distinct keys, and the duration of one throughput sample.
const LONG_RUN_WRITES: u64 = 10_000_000;
const LONG_RUN_CLIENTS: usize = 256;
const LONG_RUN_KEYS: u64 = 100_000;
const SAMPLE_DURATION: Duration = Duration::from_secs(5);

/// Interval between writes before and during a failover, which makes a light load.
const WRITE_INTERVAL: Duration = Duration::from_millis(10);

/// How long a leader is under load before it is killed.
const LOAD_BEFORE: Duration = Duration::from_millis(500);

/// Timeout for steps that normally take seconds at most.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The names of the metrics that have a target.
pub(crate) const FAILOVER: &str = "failover, median of 10 (ms)";
pub(crate) const LONGEST_FAILOVER: &str = "failover, longest of 10 (ms)";
pub(crate) const CATCHING_UP: &str = "catching up 100,000 entries (s)";
pub(crate) const MEMORY: &str = "1,000,000 keys: memory per node (MiB)";
pub(crate) const DISK: &str = "1,000,000 keys: disk per idle node (MiB)";
pub(crate) const SNAPSHOT_PAUSE: &str =
    "1,000,000 keys: longest pause during a leader snapshot (ms)";
pub(crate) const COLD_START: &str = "1,000,000 keys: cold start (s)";
pub(crate) const THROUGHPUT_RETAINED: &str =
    "10,000,000 writes: throughput relative to a new cluster (%)";

/// A benchmark scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scenario {
    /// Events per second to 1,000 watchers.
    Watchers,
    /// Time to read a range of 100,000 keys.
    Range,
    /// Renewals per second of 50,000 leases.
    Leases,
    /// Time from `kill -9` of a lightly loaded leader to the next acknowledged write.
    Failover,
    /// Time from restarting a lagging follower until it has applied the entries it missed.
    CatchingUp,
    /// Memory, disk usage, write pauses and cold start time with 1,000,000 keys.
    ManyKeys,
    /// Resource use and throughput after 10,000,000 writes. Skips etcd, which would need 10
    /// minutes.
    ManyWrites,
}

impl Scenario {
    /// All scenarios.
    pub(crate) const ALL: [Self; 7] = [
        Self::Watchers,
        Self::Range,
        Self::Leases,
        Self::Failover,
        Self::CatchingUp,
        Self::ManyKeys,
        Self::ManyWrites,
    ];

    /// Whether `--only aims` selects this scenario.
    pub(crate) fn is_aim(self) -> bool {
        matches!(self, Self::Watchers | Self::Range | Self::Leases)
    }

    /// The name that `--only` matches.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Watchers => "watchers",
            Self::Range => "range",
            Self::Leases => "leases",
            Self::Failover => "failover",
            Self::CatchingUp => "catching up",
            Self::ManyKeys => "many keys",
            Self::ManyWrites => "many writes",
        }
    }

    /// Runs the scenario on a fresh cluster of each system. Noisy metrics are measured
    /// `repetitions` times.
    pub(crate) async fn run(
        self,
        programs: &Programs,
        dir: &Path,
        value_bytes: usize,
        repetitions: u8,
    ) -> Result<Vec<Metric>, String> {
        let mut metrics: Vec<Metric> = Vec::new();
        let both = [System::RaftKv, System::Etcd];
        let systems = match self {
            Self::Watchers | Self::Range | Self::Leases | Self::Failover | Self::ManyKeys => {
                both.to_vec()
            }
            Self::CatchingUp => both.repeat(repetitions.into()),
            Self::ManyWrites => vec![System::RaftKv],
        };
        for system in systems {
            let mut cluster = Cluster::start(system, programs, dir)?;
            let values = match self {
                Self::Watchers => {
                    coordination::watchers(&cluster, value_bytes, repetitions).await?
                }
                Self::Range => coordination::range(&cluster, value_bytes, repetitions).await?,
                Self::Leases => coordination::leases(&cluster, repetitions).await?,
                Self::Failover => failover(&mut cluster)?,
                Self::CatchingUp => catching_up(&mut cluster, system, value_bytes).await?,
                Self::ManyKeys => {
                    many_keys(&mut cluster, system, dir, value_bytes, repetitions).await?
                }
                Self::ManyWrites => {
                    many_writes(&cluster, programs, dir, value_bytes, repetitions).await?
                }
            };
            for (name, value) in values {
                println!("{:8}  {name}: {value:.3}", system.name());
                match metrics.iter_mut().find(|metric| metric.name == name) {
                    Some(metric) => metric.add(system, value),
                    None => metrics.push(Metric::new(name, system, value)),
                }
            }
        }
        Ok(metrics)
    }
}

fn failover(cluster: &mut Cluster) -> Result<Samples, String> {
    let mut downtime_ms = Vec::with_capacity(KILLS);
    for _ in 0..KILLS {
        let leader = cluster.leader()?;
        let survivors = cluster.others(leader);
        load(cluster, leader);
        cluster.kill(leader);
        downtime_ms.push(ms(first_write(cluster, &survivors)?));
        cluster.start_node(leader)?;
        wait_until_caught_up(cluster, leader)?;
    }
    downtime_ms.sort_by(f64::total_cmp);
    let (median, worst) = (downtime_ms[KILLS / 2], downtime_ms[KILLS - 1]);
    Ok(vec![(FAILOVER, median), (LONGEST_FAILOVER, worst)])
}

/// Writes to a node for [`LOAD_BEFORE`], and returns with writes still in flight.
fn load(cluster: &Cluster, node: usize) {
    let start = Instant::now();
    while start.elapsed() < LOAD_BEFORE {
        thread::spawn(cluster.write_to(node));
        thread::sleep(WRITE_INTERVAL);
    }
}

/// Sends writes to `nodes` in turn and returns the time until the first is acknowledged.
fn first_write(cluster: &Cluster, nodes: &[usize]) -> Result<Duration, String> {
    let start = Instant::now();
    let (report, acknowledged) = channel();
    for node in nodes.iter().cycle() {
        // One thread per write, because a node may hold a write until a leader is elected.
        let (write, report) = (cluster.write_to(*node), report.clone());
        thread::spawn(move || write().then(|| report.send(start.elapsed())));
        match acknowledged.recv_timeout(WRITE_INTERVAL) {
            Ok(elapsed) => return Ok(elapsed),
            Err(RecvTimeoutError::Timeout) if start.elapsed() < TIMEOUT => {}
            Err(_) => break,
        }
    }
    Err("timed out waiting for an acknowledged write".to_owned())
}

async fn catching_up(
    cluster: &mut Cluster,
    system: System,
    value_bytes: usize,
) -> Result<Samples, String> {
    let follower = cluster.others(cluster.leader()?)[0];
    cluster.kill(follower);
    fill(cluster, system, MISSED_ENTRIES, value_bytes).await?;
    let start = Instant::now();
    cluster.start_node(follower)?;
    wait_until_caught_up(cluster, follower)?;
    Ok(vec![(CATCHING_UP, start.elapsed().as_secs_f64())])
}

/// Waits until a node's applied index has reached the leader's.
fn wait_until_caught_up(cluster: &Cluster, node: usize) -> Result<(), String> {
    let deadline = Instant::now() + TIMEOUT;
    while Instant::now() < deadline {
        let leader = cluster.leader()?;
        if let (Some(there), Some(here)) = (cluster.applied(leader), cluster.applied(node))
            && here >= there
        {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(2));
    }
    Err("timed out waiting for a restarted node to catch up".to_owned())
}

async fn many_keys(
    cluster: &mut Cluster,
    system: System,
    dir: &Path,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Samples, String> {
    fill(cluster, system, LARGE_STORE_KEYS, value_bytes).await?;
    let (resident, disk_after_fill) = sizes_mib(cluster)?;
    if system == System::RaftKv {
        wait_for_snapshots(cluster)?;
    }
    let mut values = vec![
        (MEMORY, resident),
        (DISK, sizes_mib(cluster)?.1),
        ("1,000,000 keys: disk per node right after the last write (MiB)", disk_after_fill),
    ];
    let put = Workload::puts(LARGE_STORE_CLIENTS);
    let probe = FsyncProbe::start(dir).map_err(|error| error.to_string())?;
    let max_ms = match system {
        System::Etcd => {
            measure(cluster, system, put, LARGE_STORE_KEYS, value_bytes, LARGE_STORE_DURATION)
                .await?
                .max_ms
        }
        System::RaftKv => {
            let pauses = under_load(cluster, put, LARGE_STORE_KEYS, value_bytes, || {
                pauses::measure(cluster)
            })?;
            values.extend(pauses.in_snapshots.iter().map(|pause| (SNAPSHOT_PAUSE, ms(*pause))));
            values.push((
                "1,000,000 keys: longest pause between those snapshots (ms)",
                ms(pauses.between),
            ));
            ms(pauses.in_snapshots.into_iter().fold(pauses.between, Duration::max))
        }
    };
    let sync = probe.longest().map_err(|error| error.to_string())?;
    values.extend([
        ("1,000,000 keys: longest write latency at any time (ms)", max_ms),
        ("1,000,000 keys: longest fsync of a concurrent probe (ms)", ms(sync)),
    ]);
    for _ in 0..repetitions {
        values.push((COLD_START, cold_start(cluster)?.as_secs_f64()));
    }
    Ok(values)
}

/// Waits until no raft-kv node is writing a snapshot, during which it has two on disk.
fn wait_for_snapshots(cluster: &Cluster) -> Result<(), String> {
    let deadline = Instant::now() + TIMEOUT;
    let is_idle =
        |node| cluster.snapshot(node).is_some_and(|last| cluster.has_only_snapshot(node, last));
    while !cluster.all().into_iter().all(is_idle) {
        if Instant::now() > deadline {
            return Err("timed out waiting for a node to store its snapshot".to_owned());
        }
        thread::sleep(WRITE_INTERVAL);
    }
    Ok(())
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

/// Kills and restarts all nodes. Returns the time from the restart to the first acknowledged write.
fn cold_start(cluster: &mut Cluster) -> Result<Duration, String> {
    let all = cluster.all();
    all.iter().for_each(|node| cluster.kill(*node));
    let start = Instant::now();
    all.iter().try_for_each(|node| cluster.start_node(*node))?;
    first_write(cluster, &all)?;
    let elapsed = start.elapsed();
    all.iter().try_for_each(|node| wait_until_caught_up(cluster, *node))?;
    Ok(elapsed)
}

/// The largest memory and disk usage of any node, in MiB.
fn sizes_mib(cluster: &Cluster) -> Result<(f64, f64), String> {
    let max =
        |bytes: Vec<u64>| bytes.into_iter().max().unwrap_or_default() as f64 / f64::from(1 << 20);
    Ok((max(cluster.resident_bytes()?), max(cluster.stored_bytes()?)))
}

/// Ages a cluster with many writes, then measures it in alternation with new clusters. Comparing it
/// with its own first seconds would mostly measure how the machine drifted in the meantime.
async fn many_writes(
    old: &Cluster,
    programs: &Programs,
    dir: &Path,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Samples, String> {
    let put = Workload::puts(LONG_RUN_CLIENTS);
    let rate = async |cluster: &Cluster| {
        let measurement =
            measure(cluster, System::RaftKv, put, LONG_RUN_KEYS, value_bytes, SAMPLE_DURATION)
                .await;
        measurement.map(|measurement| measurement.ops_per_second)
    };
    while old.applied(old.leader()?) < Some(LONG_RUN_WRITES) {
        rate(old).await?;
    }
    let (resident, stored) = sizes_mib(old)?;
    let mut values = vec![
        ("10,000,000 writes: memory per node (MiB)", resident),
        ("10,000,000 writes: disk per node (MiB)", stored),
    ];
    for _ in 0..repetitions {
        let new = Cluster::start(System::RaftKv, programs, &dir.join("new"))?;
        let (last, first) = (rate(old).await?, rate(&new).await?);
        values.extend([
            ("10,000,000 writes: throughput (ops/s)", last),
            (THROUGHPUT_RETAINED, 100.0 * last / first),
        ]);
    }
    Ok(values)
}
