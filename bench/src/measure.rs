//! One point of the comparison: a load on a cluster, and what it cost.

use crate::cluster::{Cluster, System};
use crate::etcd::ToEtcd;
use raft_native::bench::connection::NodeConnection;
use raft_native::bench::{CLIENTS_PER_CONNECTION, Load, Operation, Report};
use raft_native::net::websocket::Form;
use serde::Serialize;
use std::io::Read as _;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;
use tokio::runtime;
use tokio::sync::oneshot;

/// How long a load lasts before it is measured.
const WARM_UP: Duration = Duration::from_secs(1);

/// Longer than anything is waited for.
const ENDLESS: Duration = Duration::from_secs(86_400);

/// What is asked, and by how many.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Workload {
    /// What is asked.
    pub(crate) operation: Operation,
    /// Clients at a time.
    pub(crate) clients: usize,
    /// JSON instead of the binary form; etcd has none, and is asked in its own.
    pub(crate) json: bool,
}

/// What came of it.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Point {
    /// Requests carried out per second.
    pub(crate) ops_per_second: f64,
    /// Half of them took no longer, in milliseconds.
    pub(crate) p50_ms: f64,
    /// All but a hundredth took no longer, in milliseconds.
    pub(crate) p99_ms: f64,
    /// The longest that one of them took, in milliseconds.
    pub(crate) longest_ms: f64,
    /// Processor seconds of all nodes for a thousand of them.
    pub(crate) cpu_seconds_per_1000: f64,
    /// Syncs of all nodes for each; `None` where they cannot be counted.
    pub(crate) syncs_each: Option<f64>,
    /// Resident memory of the largest node afterwards, in MiB.
    pub(crate) resident_mib: f64,
    /// Requests that were not carried out.
    pub(crate) failed: u64,
}

impl Workload {
    /// What is asked, in words.
    pub(crate) fn name(&self) -> String {
        let form = if self.json { " (JSON)" } else { "" };
        format!("{}{form}, {} clients", self.operation.name(), self.clients)
    }

    fn load(&self, keys: u64, value_bytes: usize, duration: Duration) -> Load {
        Load {
            operation: self.operation,
            clients: self.clients,
            connections: self.clients.div_ceil(CLIENTS_PER_CONNECTION),
            keys,
            value_bytes,
            warm_up: Duration::ZERO,
            duration,
            form: if self.json { Form::Text } else { Form::Binary },
        }
    }
}

/// Writes every key once.
pub(crate) async fn fill(
    cluster: &Cluster,
    system: System,
    keys: u64,
    value_bytes: usize,
) -> Result<(), String> {
    let put = Workload { operation: Operation::Put, clients: 256, json: false };
    let load = put.load(keys, value_bytes, Duration::ZERO);
    let leader = leader_address(cluster)?;
    let filled = match system {
        System::Ours => load.fill::<NodeConnection>(&leader, |_| {}).await,
        System::Etcd => load.fill::<ToEtcd>(&leader, |_| {}).await,
    };
    let filled = filled.map_err(|failure| failure.to_string())?;
    if filled.failed.is_empty() {
        Ok(())
    } else {
        Err(format!("{} refused writes: {:?}", system.name(), filled.failed))
    }
}

/// Measures a workload, to the leader.
pub(crate) async fn measure(
    cluster: &Cluster,
    system: System,
    workload: Workload,
    keys: u64,
    value_bytes: usize,
    duration: Duration,
) -> Result<Point, String> {
    let leader = leader_address(cluster)?;
    // To count syncs makes every system call slower, so it is done before the time is taken.
    let syncs = Syncs::count(&cluster.pids());
    let warm_up = run(system, &workload.load(keys, value_bytes, WARM_UP), &leader).await?;
    let syncs_each =
        syncs.and_then(Syncs::end).map(|syncs| syncs as f64 / warm_up.latency_us.len() as f64);
    let before = cluster.cpu()?;
    let report = run(system, &workload.load(keys, value_bytes, duration), &leader).await?;
    let cpu = (cluster.cpu()? - before).as_secs_f64();
    let operations = report.latency_us.len() as f64;
    let ms = |quantile| report.latency_us.value_at_quantile(quantile) as f64 / 1_000.0;
    let resident = cluster.resident_bytes()?.into_iter().max().unwrap_or_default();
    Ok(Point {
        ops_per_second: report.throughput(),
        p50_ms: ms(0.5),
        p99_ms: ms(0.99),
        longest_ms: ms(1.0),
        cpu_seconds_per_1000: cpu / operations * 1_000.0,
        syncs_each,
        resident_mib: resident as f64 / f64::from(1 << 20),
        failed: report.failed.values().sum(),
    })
}

/// Does something while a workload keeps a cluster of ours busy.
pub(crate) fn under_load<T>(
    cluster: &Cluster,
    workload: Workload,
    keys: u64,
    value_bytes: usize,
    act: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    let (leader, load) = (leader_address(cluster)?, workload.load(keys, value_bytes, ENDLESS));
    let (stop, stopped) = oneshot::channel::<()>();
    let busy = thread::spawn(move || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(|error| error.to_string())?.block_on(async {
            tokio::select! {
                ended = run(System::Ours, &load, &leader) => ended.map(drop),
                _ = stopped => Ok(()),
            }
        })
    });
    let result = act();
    drop(stop);
    busy.join().expect("a load does not panic").and(result)
}

async fn run(system: System, load: &Load, leader: &[String]) -> Result<Report, String> {
    let report = match system {
        System::Ours => load.run::<NodeConnection>(leader, |_| {}).await,
        System::Etcd => load.run::<ToEtcd>(leader, |_| {}).await,
    };
    report.map_err(|failure| failure.to_string())
}

fn leader_address(cluster: &Cluster) -> Result<Vec<String>, String> {
    Ok(vec![cluster.addresses().swap_remove(cluster.leader()?)])
}

/// Counts system calls, where `perf` is installed and may.
struct Syncs(Child);

impl Syncs {
    fn count(pids: &[u32]) -> Option<Self> {
        let pids: Vec<String> = pids.iter().map(ToString::to_string).collect();
        let events = "syscalls:sys_enter_fsync,syscalls:sys_enter_fdatasync";
        let mut perf = Command::new("perf")
            .args(["stat", "--field-separator", ",", "--event", events, "--pid", &pids.join(",")])
            // It counts from before this says a word until its input is closed.
            .args(["--", "sh", "-c", "echo; cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .ok()?;
        // If it may not count it says nothing, and ends with an error.
        let _ = perf.stdout.as_mut()?.read_exact(&mut [0]);
        Some(Self(perf))
    }

    fn end(self) -> Option<u64> {
        let output = self.0.wait_with_output().ok().filter(|output| output.status.success())?;
        let text = String::from_utf8(output.stderr).ok()?;
        let counts = text.lines().filter_map(|line| line.split(',').next()?.parse::<u64>().ok());
        Some(counts.collect::<Vec<_>>()).filter(|counts| counts.len() == 2).map(|c| c.iter().sum())
    }
}
