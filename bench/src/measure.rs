//! Runs one workload on a cluster and measures throughput, latency and resource use.

use crate::cluster::{Cluster, System};
use crate::etcd::EtcdConnection;
use raft_native::bench::connection::NodeConnection;
use raft_native::bench::{CLIENTS_PER_CONNECTION, Load, Operation, Report};
use raft_native::net::websocket::Encoding;
use serde::Serialize;
use std::io::Read as _;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::Duration;
use tokio::runtime;
use tokio::sync::oneshot;

/// Duration of the load before the measurement starts.
const WARM_UP: Duration = Duration::from_secs(1);

/// Duration of a background load, which is cancelled long before this elapses.
const ENDLESS: Duration = Duration::from_secs(86_400);

/// A request type and a level of concurrency.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Workload {
    /// The type of request.
    pub(crate) operation: Operation,
    /// Number of concurrent clients.
    pub(crate) clients: usize,
    /// Use JSON frames instead of the binary encoding. Applies only to raft-kv.
    pub(crate) json: bool,
}

/// The result of running a workload once.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Measurement {
    /// Throughput in successful requests per second.
    pub(crate) ops_per_second: f64,
    /// Median latency in milliseconds.
    pub(crate) p50_ms: f64,
    /// 99th percentile latency in milliseconds.
    pub(crate) p99_ms: f64,
    /// Maximum latency in milliseconds.
    pub(crate) max_ms: f64,
    /// CPU seconds of all nodes per 1,000 requests.
    pub(crate) cpu_seconds_per_1000: f64,
    /// Fsyncs of all nodes per request, or `None` if `perf` is unavailable.
    pub(crate) fsyncs_per_op: Option<f64>,
    /// Largest resident memory of any node after the run, in MiB.
    pub(crate) resident_mib: f64,
    /// Number of failed requests.
    pub(crate) failed: u64,
}

impl Workload {
    /// The name in tables, such as "put, 64 clients".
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
            form: if self.json { Encoding::Text } else { Encoding::Binary },
            leader: None,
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
        System::RaftKv => load.fill::<NodeConnection>(&leader, |_| {}).await,
        System::Etcd => load.fill::<EtcdConnection>(&leader, |_| {}).await,
    };
    let filled = filled.map_err(|failure| failure.to_string())?;
    if filled.failed.is_empty() {
        Ok(())
    } else {
        Err(format!("{} rejected writes: {:?}", system.name(), filled.failed))
    }
}

/// Runs a workload against the leader and measures it.
pub(crate) async fn measure(
    cluster: &Cluster,
    system: System,
    workload: Workload,
    keys: u64,
    value_bytes: usize,
    duration: Duration,
) -> Result<Measurement, String> {
    let leader = leader_address(cluster)?;
    // Counting fsyncs slows down every system call, so count them during the warm-up.
    let fsyncs = FsyncCounter::start(&cluster.pids());
    let warm_up = run(system, &workload.load(keys, value_bytes, WARM_UP), &leader).await?;
    let fsyncs_per_op = fsyncs
        .and_then(FsyncCounter::stop)
        .map(|fsyncs| fsyncs as f64 / warm_up.latency_us.len() as f64);
    let before = cluster.cpu()?;
    let report = run(system, &workload.load(keys, value_bytes, duration), &leader).await?;
    let cpu = (cluster.cpu()? - before).as_secs_f64();
    let operations = report.latency_us.len() as f64;
    let ms = |quantile| report.latency_us.value_at_quantile(quantile) as f64 / 1_000.0;
    let resident = cluster.resident_bytes()?.into_iter().max().unwrap_or_default();
    Ok(Measurement {
        ops_per_second: report.throughput(),
        p50_ms: ms(0.5),
        p99_ms: ms(0.99),
        max_ms: ms(1.0),
        cpu_seconds_per_1000: cpu / operations * 1_000.0,
        fsyncs_per_op,
        resident_mib: resident as f64 / f64::from(1 << 20),
        failed: report.failed.values().sum(),
    })
}

/// Calls `action` while a workload runs against a raft-kv cluster in the background.
pub(crate) fn under_load<T>(
    cluster: &Cluster,
    workload: Workload,
    keys: u64,
    value_bytes: usize,
    action: impl FnOnce() -> Result<T, String>,
) -> Result<T, String> {
    let (leader, load) = (leader_address(cluster)?, workload.load(keys, value_bytes, ENDLESS));
    let (stop, stopped) = oneshot::channel::<()>();
    let busy = thread::spawn(move || {
        let runtime = runtime::Builder::new_current_thread().enable_all().build();
        runtime.map_err(|error| error.to_string())?.block_on(async {
            tokio::select! {
                ended = run(System::RaftKv, &load, &leader) => ended.map(drop),
                _ = stopped => Ok(()),
            }
        })
    });
    let result = action();
    drop(stop);
    busy.join().expect("load thread panicked").and(result)
}

async fn run(system: System, load: &Load, leader: &[String]) -> Result<Report, String> {
    let report = match system {
        System::RaftKv => load.run::<NodeConnection>(leader, |_| {}).await,
        System::Etcd => load.run::<EtcdConnection>(leader, |_| {}).await,
    };
    report.map_err(|failure| failure.to_string())
}

fn leader_address(cluster: &Cluster) -> Result<Vec<String>, String> {
    Ok(vec![cluster.addresses().swap_remove(cluster.leader()?)])
}

/// Counts fsync and fdatasync calls with `perf`, if it is installed and permitted.
struct FsyncCounter(Child);

impl FsyncCounter {
    fn start(pids: &[u32]) -> Option<Self> {
        let pids: Vec<String> = pids.iter().map(ToString::to_string).collect();
        let events = "syscalls:sys_enter_fsync,syscalls:sys_enter_fdatasync";
        let mut perf = Command::new("perf")
            .args(["stat", "--field-separator", ",", "--event", events, "--pid", &pids.join(",")])
            // `echo` signals that counting has started, and `cat` runs until we close its input.
            .args(["--", "sh", "-c", "echo; cat"])
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .ok()?;
        // Without permission, perf prints nothing here and exits with an error.
        let _ = perf.stdout.as_mut()?.read_exact(&mut [0]);
        Some(Self(perf))
    }

    fn stop(self) -> Option<u64> {
        let output = self.0.wait_with_output().ok().filter(|output| output.status.success())?;
        let text = String::from_utf8(output.stderr).ok()?;
        let counts = text.lines().filter_map(|line| line.split(',').next()?.parse::<u64>().ok());
        Some(counts.collect::<Vec<_>>()).filter(|counts| counts.len() == 2).map(|c| c.iter().sum())
    }
}
