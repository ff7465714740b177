//! Runs one workload on a cluster and measures throughput, latency and resource use.

use crate::cluster::{MeasuredCluster, System};
use crate::grpc::GrpcConnection;
use raft_kv_cli::load::{CLIENTS_PER_CONNECTION, Load, NodeConnection, Operation, Report};
use raft_kv_client::ConnectOptions;
use raft_kv_net::websocket::Encoding;
use serde::Serialize;
use std::io::Read as _;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// Duration of the load before the measurement starts.
const WARM_UP: Duration = Duration::from_secs(1);

/// How the load generator talks to a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) enum Protocol {
    /// The etcd API.
    Grpc,
    /// raft-kv's own protocol, with binary frames.
    WebSocket,
    /// raft-kv's own protocol, with JSON frames.
    WebSocketJson,
}

/// A request type and a level of concurrency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Workload {
    /// The type of request.
    pub(crate) operation: Operation,
    /// Number of concurrent clients.
    pub(crate) clients: usize,
    /// The protocol for raft-kv. etcd always gets gRPC.
    pub(crate) protocol: Protocol,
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

impl Protocol {
    fn name(self) -> &'static str {
        match self {
            Self::Grpc => "gRPC",
            Self::WebSocket => "WebSocket",
            Self::WebSocketJson => "WebSocket JSON",
        }
    }

    /// This protocol if `system` speaks it, or else gRPC.
    fn spoken_by(self, system: System) -> Self {
        if system == System::Etcd { Self::Grpc } else { self }
    }
}

impl Workload {
    /// The workloads to compare.
    pub(crate) fn all() -> Vec<Self> {
        let groups: [(Protocol, Operation, &[usize]); 7] = [
            (Protocol::Grpc, Operation::Put, &[1, 256]),
            (Protocol::Grpc, Operation::Get, &[256]),
            (Protocol::WebSocket, Operation::Put, &[1, 16, 64, 256, 1_000, 4_000]),
            (Protocol::WebSocket, Operation::Get, &[1, 16, 64, 256]),
            (Protocol::WebSocket, Operation::LocalGet, &[64]),
            (Protocol::WebSocketJson, Operation::Put, &[256]),
            (Protocol::WebSocketJson, Operation::Get, &[256]),
        ];
        let mut all = Vec::new();
        for (protocol, operation, counts) in groups {
            all.extend(counts.iter().map(|&clients| Self { operation, clients, protocol }));
        }
        all
    }

    /// Puts through raft-kv's fastest protocol.
    pub(crate) fn puts(clients: usize) -> Self {
        Self { operation: Operation::Put, clients, protocol: Protocol::WebSocket }
    }

    /// Whether `--only aims` selects this workload.
    pub(crate) fn is_aim(&self) -> bool {
        self.protocol == Protocol::Grpc || *self == Self::puts(256)
    }

    /// The name in tables, such as "gRPC put, 256 clients".
    pub(crate) fn name(&self) -> String {
        let plural = if self.clients == 1 { "" } else { "s" };
        format!(
            "{} {}, {} client{plural}",
            self.protocol.name(),
            self.operation.name(),
            self.clients
        )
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
            form: match self.protocol {
                Protocol::WebSocketJson => Encoding::Text,
                Protocol::WebSocket | Protocol::Grpc => Encoding::Binary,
            },
            options: ConnectOptions::default(),
            leader: None,
        }
    }
}

/// Writes every key once, through the system's fastest protocol.
pub(crate) async fn fill(
    cluster: &MeasuredCluster,
    system: System,
    keys: u64,
    value_bytes: usize,
) -> Result<(), String> {
    fill_through(cluster, Protocol::WebSocket.spoken_by(system), keys, value_bytes).await
}

/// Writes every key once.
pub(crate) async fn fill_through(
    cluster: &MeasuredCluster,
    protocol: Protocol,
    keys: u64,
    value_bytes: usize,
) -> Result<(), String> {
    let load = Workload { protocol, ..Workload::puts(256) }.load(keys, value_bytes, Duration::ZERO);
    let leader = [leader_address(cluster).await?];
    let filled = if protocol == Protocol::Grpc {
        load.fill::<GrpcConnection>(&leader, |_| {}).await
    } else {
        load.fill::<NodeConnection>(&leader, |_| {}).await
    };
    let filled = filled.map_err(|failure| failure.to_string())?;
    if filled.failed.is_empty() {
        Ok(())
    } else {
        Err(format!("writes through {} failed: {:?}", protocol.name(), filled.failed))
    }
}

/// Runs a workload against the leader and measures it.
pub(crate) async fn measure(
    cluster: &MeasuredCluster,
    system: System,
    workload: Workload,
    keys: u64,
    value_bytes: usize,
    duration: Duration,
) -> Result<Measurement, String> {
    let (leader, protocol) = (leader_address(cluster).await?, workload.protocol.spoken_by(system));
    // Counting fsyncs slows down every system call, so count them during the warm-up.
    let fsyncs = FsyncCounter::start(&cluster.pids());
    let warm_up = run(protocol, &workload.load(keys, value_bytes, WARM_UP), &leader).await?;
    let fsyncs_per_op = fsyncs
        .and_then(FsyncCounter::stop)
        .map(|fsyncs| fsyncs as f64 / warm_up.latency_us.len() as f64);
    let before = cluster.cpu()?;
    let report = run(protocol, &workload.load(keys, value_bytes, duration), &leader).await?;
    let cpu = (cluster.cpu()? - before).as_secs_f64();
    let operations = report.latency_us.len() as f64;
    let ms = |quantile| report.latency_us.value_at_quantile(quantile) as f64 / 1_000.0;
    Ok(Measurement {
        ops_per_second: report.throughput(),
        p50_ms: ms(0.5),
        p99_ms: ms(0.99),
        max_ms: ms(1.0),
        cpu_seconds_per_1000: cpu / operations * 1_000.0,
        fsyncs_per_op,
        resident_mib: cluster.memory_mib("VmRSS")?,
        failed: report.failed.values().sum(),
    })
}

async fn run(protocol: Protocol, load: &Load, leader: &str) -> Result<Report, String> {
    let addresses = [leader.to_owned()];
    let report = if protocol == Protocol::Grpc {
        load.run::<GrpcConnection>(&addresses, |_| {}).await
    } else {
        load.run::<NodeConnection>(&addresses, |_| {}).await
    };
    report.map_err(|failure| failure.to_string())
}

/// Waits for a leader and returns its client address.
async fn leader_address(cluster: &MeasuredCluster) -> Result<String, String> {
    Ok(cluster.addresses().swap_remove(cluster.leader().await?))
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

/// A workload and its measurements, one per repetition.
#[derive(Clone, Debug, Serialize)]
pub(crate) struct Row {
    /// The workload.
    pub(crate) workload: Workload,
    pub(crate) ours: Vec<Measurement>,
    pub(crate) etcd: Vec<Measurement>,
}

impl Row {
    /// Creates a row without measurements.
    pub(crate) fn new(workload: Workload) -> Self {
        Self { workload, ours: Vec::new(), etcd: Vec::new() }
    }

    /// Adds the measurement of one repetition.
    pub(crate) fn add(&mut self, system: System, measurement: Measurement) {
        match system {
            System::RaftKv => self.ours.push(measurement),
            System::Etcd => self.etcd.push(measurement),
        }
    }
}
