//! What happens seldom and matters when it does: a leader is killed, a node comes back, and a large store
//! starts.

use crate::cluster::{Cluster, Programs, System};
use crate::measure::{Workload, fill, measure, under_load};
use crate::pauses;
use crate::report::Finding;
use crate::fsync_probe::Witness;
use raft_native::bench::Operation;
use std::path::Path;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::{Duration, Instant};

/// How many leaders are killed.
const KILLS: usize = 10;

/// How many entries a node has missed that comes back.
const MISSED: u64 = 100_000;

/// How many keys a large store has.
const MANY: u64 = 1_000_000;

/// How many clients write while a large store is looked at, and for how long etcd's is.
const FEW_CLIENTS: usize = 16;
const LOOK: Duration = Duration::from_secs(15);

/// How many writes are many, how many clients make them, to how many keys, and how long a rate is measured.
const WRITES: u64 = 10_000_000;
const MANY_CLIENTS: usize = 256;
const WRITTEN_KEYS: u64 = 100_000;
const RATE_OVER: Duration = Duration::from_secs(5);

/// How often the leader that is to be killed is asked to write, and how often a write is tried while nobody
/// may be leading: a light load.
const TRY_INTERVAL: Duration = Duration::from_millis(10);

/// How long a leader is under that load before it is killed.
const LOAD_BEFORE: Duration = Duration::from_millis(500);

/// How long to wait for what should take moments.
const PATIENCE: Duration = Duration::from_secs(60);

/// The names of the figures that have a target.
pub(crate) const FAILOVER: &str = "failover, median of 10 (ms)";
pub(crate) const LONGEST_FAILOVER: &str = "failover, longest of 10 (ms)";
pub(crate) const CATCHING_UP: &str = "catching up 100,000 entries (s)";
pub(crate) const MEMORY: &str = "1,000,000 keys: memory of a node (MiB)";
pub(crate) const DISK: &str = "1,000,000 keys: disk of a node at rest (MiB)";
pub(crate) const SNAPSHOT_PAUSE: &str =
    "1,000,000 keys: longest pause in a snapshot of the leader (ms)";
pub(crate) const COLD_START: &str = "1,000,000 keys: cold start (s)";
pub(crate) const RATE_KEPT: &str = "10,000,000 writes: the rate then, of a new cluster's (%)";

/// A trial, by its name in the table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Trial {
    /// From `kill -9` of the leader, under a light load, to the next write that is acknowledged.
    Failover,
    /// From the start of a node that missed entries until it has applied them.
    CatchingUp,
    /// Memory, disk, writes and a cold start with many keys.
    ManyKeys,
    /// What many writes leave behind. Of ours alone: the other takes ten minutes for them.
    ManyWrites,
}

impl Trial {
    /// All of them.
    pub(crate) const ALL: [Self; 4] =
        [Self::Failover, Self::CatchingUp, Self::ManyKeys, Self::ManyWrites];

    /// What `--only` is compared with.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Failover => "failover",
            Self::CatchingUp => "catching up",
            Self::ManyKeys => "many keys",
            Self::ManyWrites => "many writes",
        }
    }

    /// Runs it on fresh clusters of each, in turn. What moves with the machine's mood is measured `repetitions` times.
    pub(crate) async fn run(
        self,
        programs: &Programs,
        dir: &Path,
        value_bytes: usize,
        repetitions: u8,
    ) -> Result<Vec<Finding>, String> {
        let mut findings: Vec<Finding> = Vec::new();
        let both = [System::Ours, System::Etcd];
        let systems = match self {
            Self::Failover | Self::ManyKeys => both.to_vec(),
            Self::CatchingUp => both.repeat(repetitions.into()),
            Self::ManyWrites => vec![System::Ours],
        };
        for system in systems {
            let mut cluster = Cluster::start(system, programs, dir)?;
            let figures = match self {
                Self::Failover => failover(&mut cluster)?,
                Self::CatchingUp => catching_up(&mut cluster, system, value_bytes).await?,
                Self::ManyKeys => {
                    many_keys(&mut cluster, system, dir, value_bytes, repetitions).await?
                }
                Self::ManyWrites => {
                    many_writes(&cluster, programs, dir, value_bytes, repetitions).await?
                }
            };
            for (name, figure) in figures {
                println!("{:8}  {name}: {figure:.3}", system.name());
                match findings.iter_mut().find(|finding| finding.name == name) {
                    Some(finding) => finding.add(system, figure),
                    None => findings.push(Finding::new(name, system, figure)),
                }
            }
        }
        Ok(findings)
    }
}

/// Figures by their names.
type Figures = Vec<(&'static str, f64)>;

fn failover(cluster: &mut Cluster) -> Result<Figures, String> {
    let mut silent_ms = Vec::with_capacity(KILLS);
    for _ in 0..KILLS {
        let leader = cluster.leader()?;
        let survivors = cluster.others(leader);
        load(cluster, leader);
        cluster.kill(leader);
        silent_ms.push(ms(first_write(cluster, &survivors)?));
        cluster.start_node(leader)?;
        has_applied_all(cluster, leader)?;
    }
    silent_ms.sort_by(f64::total_cmp);
    let (median, worst) = (silent_ms[KILLS / 2], silent_ms[KILLS - 1]);
    Ok(vec![(FAILOVER, median), (LONGEST_FAILOVER, worst)])
}

/// Writes to a node for a while, and ends with writes on their way.
fn load(cluster: &Cluster, node: usize) {
    let start = Instant::now();
    while start.elapsed() < LOAD_BEFORE {
        thread::spawn(cluster.write_to(node));
        thread::sleep(TRY_INTERVAL);
    }
}

/// How long it takes until a write is acknowledged that was sent from now on, to any of these nodes.
fn first_write(cluster: &Cluster, nodes: &[usize]) -> Result<Duration, String> {
    let start = Instant::now();
    let (report, acknowledged) = channel();
    for node in nodes.iter().cycle() {
        // Each in a thread of its own: some servers keep a write until they know a leader, some refuse it.
        let (write, report) = (cluster.write_to(*node), report.clone());
        thread::spawn(move || write().then(|| report.send(start.elapsed())));
        match acknowledged.recv_timeout(TRY_INTERVAL) {
            Ok(elapsed) => return Ok(elapsed),
            Err(RecvTimeoutError::Timeout) if start.elapsed() < PATIENCE => {}
            Err(_) => break,
        }
    }
    Err("no write is acknowledged any more".to_owned())
}

async fn catching_up(
    cluster: &mut Cluster,
    system: System,
    value_bytes: usize,
) -> Result<Figures, String> {
    let follower = cluster.others(cluster.leader()?)[0];
    cluster.kill(follower);
    fill(cluster, system, MISSED, value_bytes).await?;
    let start = Instant::now();
    cluster.start_node(follower)?;
    has_applied_all(cluster, follower)?;
    Ok(vec![(CATCHING_UP, start.elapsed().as_secs_f64())])
}

/// Waits until a node has applied what the leader has.
fn has_applied_all(cluster: &Cluster, node: usize) -> Result<(), String> {
    let deadline = Instant::now() + PATIENCE;
    while Instant::now() < deadline {
        let leader = cluster.leader()?;
        if let (Some(there), Some(here)) = (cluster.applied(leader), cluster.applied(node))
            && here >= there
        {
            return Ok(());
        }
        thread::sleep(Duration::from_millis(2));
    }
    Err("a node that came back does not catch up".to_owned())
}

async fn many_keys(
    cluster: &mut Cluster,
    system: System,
    dir: &Path,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Figures, String> {
    fill(cluster, system, MANY, value_bytes).await?;
    let (resident, at_once) = sizes_mib(cluster)?;
    if system == System::Ours {
        has_stored_snapshots(cluster)?;
    }
    let mut figures = vec![
        (MEMORY, resident),
        (DISK, sizes_mib(cluster)?.1),
        ("1,000,000 keys: disk of a node right after the last write (MiB)", at_once),
    ];
    let put = Workload { operation: Operation::Put, clients: FEW_CLIENTS, json: false };
    let witness = Witness::start(dir).map_err(|error| error.to_string())?;
    let longest_ms = match system {
        System::Etcd => measure(cluster, system, put, MANY, value_bytes, LOOK).await?.longest_ms,
        System::Ours => {
            let pauses = under_load(cluster, put, MANY, value_bytes, || pauses::watch(cluster))?;
            figures.extend(pauses.in_snapshots.iter().map(|pause| (SNAPSHOT_PAUSE, ms(*pause))));
            figures.push((
                "1,000,000 keys: longest pause between those snapshots (ms)",
                ms(pauses.between),
            ));
            ms(pauses.in_snapshots.into_iter().fold(pauses.between, Duration::max))
        }
    };
    let sync = witness.longest().map_err(|error| error.to_string())?;
    figures.extend([
        ("1,000,000 keys: longest wait for a write at any time (ms)", longest_ms),
        ("1,000,000 keys: longest sync of a program beside them (ms)", ms(sync)),
    ]);
    for _ in 0..repetitions {
        figures.push((COLD_START, cold_start(cluster)?.as_secs_f64()));
    }
    Ok(figures)
}

/// Waits until no node of ours is in the middle of a snapshot, in which it has two on its disk.
fn has_stored_snapshots(cluster: &Cluster) -> Result<(), String> {
    let deadline = Instant::now() + PATIENCE;
    let rests = |node| cluster.snapshot(node).is_some_and(|last| cluster.stores_only(node, last));
    while !cluster.all().into_iter().all(rests) {
        if Instant::now() > deadline {
            return Err("a node does not store its snapshot".to_owned());
        }
        thread::sleep(TRY_INTERVAL);
    }
    Ok(())
}

fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1_000.0
}

/// Kills all nodes. How long it takes from their start to the first write that is acknowledged.
fn cold_start(cluster: &mut Cluster) -> Result<Duration, String> {
    let all = cluster.all();
    all.iter().for_each(|node| cluster.kill(*node));
    let start = Instant::now();
    all.iter().try_for_each(|node| cluster.start_node(*node))?;
    first_write(cluster, &all)?;
    let elapsed = start.elapsed();
    all.iter().try_for_each(|node| has_applied_all(cluster, *node))?;
    Ok(elapsed)
}

/// The memory and the disk of the node that has most.
fn sizes_mib(cluster: &Cluster) -> Result<(f64, f64), String> {
    let most =
        |bytes: Vec<u64>| bytes.into_iter().max().unwrap_or_default() as f64 / f64::from(1 << 20);
    Ok((most(cluster.resident_bytes()?), most(cluster.stored_bytes()?)))
}

/// A cluster that has taken many writes is measured in turn with new ones: its own first seconds are minutes ago, in which
/// the machine has changed more than it has.
async fn many_writes(
    old: &Cluster,
    programs: &Programs,
    dir: &Path,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Figures, String> {
    let put = Workload { operation: Operation::Put, clients: MANY_CLIENTS, json: false };
    let rate = async |cluster: &Cluster| {
        let point = measure(cluster, System::Ours, put, WRITTEN_KEYS, value_bytes, RATE_OVER).await;
        point.map(|point| point.ops_per_second)
    };
    while old.applied(old.leader()?) < Some(WRITES) {
        rate(old).await?;
    }
    let (resident, stored) = sizes_mib(old)?;
    let mut figures = vec![
        ("10,000,000 writes: memory of a node (MiB)", resident),
        ("10,000,000 writes: disk of a node (MiB)", stored),
    ];
    for _ in 0..repetitions {
        let new = Cluster::start(System::Ours, programs, &dir.join("new"))?;
        let (last, first) = (rate(old).await?, rate(&new).await?);
        figures.extend([
            ("10,000,000 writes: the rate then (ops/s)", last),
            (RATE_KEPT, 100.0 * last / first),
        ]);
    }
    Ok(figures)
}
