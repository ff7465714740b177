//! The benchmarks that need a cluster of their own: their names, and how they are run.

use crate::cluster::{Layout, MeasuredCluster, Programs, System};
use crate::measure::{Workload, fill, measure};
use crate::results::{Outcome, Samples};
use crate::{Arguments, coordination, fixed_work, mix, recovery};
use raft_kv_bench_data::Values;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;

/// Number of keys in the large store.
const LARGE_STORE_KEYS: u64 = 1_000_000;

/// The long run: total writes, clients, distinct keys, and the duration of one throughput sample.
const LONG_RUN_WRITES: u64 = 10_000_000;
const LONG_RUN_CLIENTS: usize = 256;
const LONG_RUN_KEYS: u64 = 100_000;
const SAMPLE_DURATION: Duration = Duration::from_secs(5);

/// The names of the metrics that have a target.
pub(crate) const MEMORY: &str = "1,000,000 keys: memory per node (MiB)";
pub(crate) const COLD_START: &str = "1,000,000 keys: cold start (s)";
pub(crate) const THROUGHPUT_RETAINED: &str =
    "10,000,000 writes: throughput relative to a new cluster (%)";

/// A benchmark scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Scenario {
    /// Conditional updates, watches and a list at once; see [`mix`].
    Mix { tls: bool, values: Values },
    /// The resources that one node needs for a fixed number of updates; see [`fixed_work`].
    FixedWork { values: Values },
    /// Events per second to 1,000 watchers.
    Watchers,
    /// Renewals per second of 50,000 leases.
    Leases,
    /// Time from `kill -9` of a lightly loaded leader to the next acknowledged write.
    Failover,
    /// Time from restarting a lagging follower until it has applied the entries it missed.
    CatchingUp,
    /// Memory and cold start time with 1,000,000 keys.
    ManyKeys,
    /// Resource use and throughput after 10,000,000 writes. Skips etcd, which would need 10
    /// minutes.
    ManyWrites,
}

impl Scenario {
    /// All scenarios, in the order of the report.
    pub(crate) fn all() -> Vec<Self> {
        let mut all = Vec::new();
        for tls in [false, true] {
            all.extend(Values::ALL.map(|values| Self::Mix { tls, values }));
        }
        all.extend(Values::ALL.map(|values| Self::FixedWork { values }));
        all.extend([
            Self::Failover,
            Self::Watchers,
            Self::Leases,
            Self::CatchingUp,
            Self::ManyKeys,
            Self::ManyWrites,
        ]);
        all
    }

    /// Whether `--only aims` selects this scenario.
    pub(crate) fn is_aim(self) -> bool {
        matches!(
            self,
            Self::Mix { tls: false, .. }
                | Self::FixedWork { .. }
                | Self::Failover
                | Self::Watchers
                | Self::Leases
        )
    }

    /// The cluster on which it runs.
    pub(crate) fn layout(self) -> Layout {
        match self {
            Self::Mix { tls: true, .. } => Layout::Tls,
            Self::FixedWork { .. } => Layout::Single,
            _ => Layout::Plain,
        }
    }

    /// The name in the report, which `--only` matches.
    pub(crate) fn name(self) -> String {
        let name = match self {
            Self::Mix { tls: false, values } => &format!("the mix without TLS, {}", values.name()),
            Self::Mix { tls: true, values } => &format!("the mix with TLS, {}", values.name()),
            Self::FixedWork { values } => &format!("fixed work, {}", values.name()),
            Self::Watchers => "watchers",
            Self::Leases => "leases",
            Self::Failover => "failover",
            Self::CatchingUp => "catching up",
            Self::ManyKeys => "many keys",
            Self::ManyWrites => "many writes",
        };
        name.to_owned()
    }

    /// Runs the scenario on a fresh cluster of each system. Noisy metrics are measured
    /// `repetitions` times.
    pub(crate) async fn run(
        self,
        programs: &Programs,
        arguments: &Arguments,
        repetitions: u8,
    ) -> Result<Vec<Metric>, String> {
        let &Arguments { ref dir, keys, value_bytes, seconds, .. } = arguments;
        let duration = Duration::from_secs(seconds);
        let mut metrics: Vec<Metric> = Vec::new();
        let systems = match self {
            Self::Mix { .. } | Self::FixedWork { .. } | Self::CatchingUp => {
                arguments.systems().repeat(repetitions.into())
            }
            Self::ManyWrites => vec![System::RaftKv],
            _ => arguments.systems().to_vec(),
        };
        for system in systems {
            let mut cluster = MeasuredCluster::start(system, programs, dir, self.layout()).await?;
            println!("{}: {}, processes {:?}", system.name(), self.name(), cluster.pids());
            let values = match self {
                Self::Mix { values, .. } => {
                    mix::run(&cluster, values, keys as usize, 4 * duration).await?
                }
                Self::FixedWork { values } => {
                    fixed_work::store_idle_keys(&cluster, arguments.idle_keys).await?;
                    fixed_work::run(&mut cluster, values, keys as usize / 2).await?
                }
                Self::Watchers => {
                    coordination::watchers(&cluster, value_bytes, repetitions).await?
                }
                Self::Leases => coordination::leases(&cluster, repetitions).await?,
                Self::Failover => recovery::failover(&mut cluster).await?,
                Self::CatchingUp => {
                    recovery::catching_up(&mut cluster, system, value_bytes).await?
                }
                Self::ManyKeys => many_keys(&mut cluster, system, value_bytes, repetitions).await?,
                Self::ManyWrites => {
                    many_writes(&cluster, programs, dir, value_bytes, repetitions).await?
                }
            };
            for (name, value) in values {
                println!("    {name}: {value}");
                let known = metrics.iter().position(|metric| metric.name == name);
                let index = known.unwrap_or(metrics.len());
                if known.is_none() {
                    metrics.push(Metric { scenario: self, name, ours: vec![], etcd: vec![] });
                }
                metrics[index].add(system, value);
            }
        }
        Ok(metrics)
    }
}

async fn many_keys(
    cluster: &mut MeasuredCluster,
    system: System,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Samples, String> {
    fill(cluster, system, LARGE_STORE_KEYS, value_bytes).await?;
    let mut values = vec![(MEMORY, cluster.memory_mib("VmRSS")?.into())];
    for _ in 0..repetitions {
        values.push((COLD_START, recovery::cold_start(cluster).await?.as_secs_f64().into()));
    }
    Ok(values)
}

/// Ages a cluster with many writes, then measures it in alternation with new clusters. Comparing it
/// with its own first seconds would mostly measure how the machine drifted in the meantime.
async fn many_writes(
    old: &MeasuredCluster,
    programs: &Programs,
    dir: &Path,
    value_bytes: usize,
    repetitions: u8,
) -> Result<Samples, String> {
    let put = Workload::puts(LONG_RUN_CLIENTS);
    let rate = async |cluster: &MeasuredCluster| {
        let measurement =
            measure(cluster, System::RaftKv, put, LONG_RUN_KEYS, value_bytes, SAMPLE_DURATION)
                .await;
        measurement.map(|measurement| measurement.ops_per_second)
    };
    while old.applied(old.leader().await?).await < Some(LONG_RUN_WRITES) {
        rate(old).await?;
    }
    let mut values = vec![
        ("10,000,000 writes: memory per node (MiB)", old.memory_mib("VmRSS")?.into()),
        ("10,000,000 writes: disk per node (MiB)", old.disk_mib()?.into()),
    ];
    for _ in 0..repetitions {
        let new = MeasuredCluster::start(System::RaftKv, programs, &dir.join("new"), Layout::Plain)
            .await?;
        let (last, first) = (rate(old).await?, rate(&new).await?);
        values.extend([
            ("10,000,000 writes: throughput (ops/s)", last.into()),
            (THROUGHPUT_RETAINED, (100.0 * last / first).into()),
        ]);
    }
    Ok(values)
}

/// The samples of one scenario metric.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Metric {
    pub(crate) scenario: Scenario,
    /// The metric's name, including its unit.
    pub(crate) name: &'static str,
    pub(crate) ours: Vec<Outcome>,
    pub(crate) etcd: Vec<Outcome>,
}

impl Metric {
    /// Adds a sample.
    pub(crate) fn add(&mut self, system: System, value: Outcome) {
        match system {
            System::RaftKv => self.ours.push(value),
            System::Etcd => self.etcd.push(value),
        }
    }
}
