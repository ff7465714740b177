//! Benchmarks raft-kv against etcd: `cargo xtask bench`. Both run on this machine with fresh
//! directories on a real disk, and take turns under the same load generator.

mod calls;
mod chart;
mod cluster;
mod coordination;
mod fixed_work;
mod fsync_probe;
mod grpc;
mod large;
mod matrix;
mod measure;
mod mix;
mod recovery;
mod report;
mod results;
mod scenarios;
mod steady;
mod targets;

use clap::Parser;
use cluster::{Layout, MeasuredCluster, Programs, System};
use measure::{Protocol, Row, Workload, fill, measure};
use raft_kv_bench_data::Values;
use raft_kv_cli::load::Operation;
use report::Machine;
use scenarios::Scenario;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Benchmarks raft-kv against etcd
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
struct Arguments {
    /// The raft-kv executable. `--matrix` runs the raft-cli beside it
    #[arg(long, value_name = "FILE", default_value = "target/release/raft-kv")]
    ours: PathBuf,
    /// The etcd executable
    #[arg(long, value_name = "FILE", default_value = "etcd", env = "ETCD")]
    etcd: PathBuf,
    /// The etcdctl executable [default: the one beside etcd]
    #[arg(long, value_name = "FILE")]
    etcdctl: Option<PathBuf>,
    /// The etcdutl executable [default: the one beside etcd]
    #[arg(long, value_name = "FILE")]
    etcdutl: Option<PathBuf>,
    /// Directory for data and results, on a real disk; earlier contents are overwritten
    #[arg(long, value_name = "DIR", default_value = "target/bench")]
    dir: PathBuf,
    /// Number of times to repeat each measurement [default: 3, or 1 with `--only`]
    #[arg(long, value_name = "N")]
    #[arg(value_parser = clap::value_parser!(u8).range(1..=20))]
    repetitions: Option<u8>,
    /// Duration of each measurement. The mix runs four times as long
    #[arg(long, value_name = "N", default_value_t = 5)]
    #[arg(value_parser = clap::value_parser!(u64).range(1..=600))]
    seconds: u64,
    /// Number of distinct keys. The fixed work has half as many
    #[arg(long, value_name = "N", default_value_t = 100_000)]
    #[arg(value_parser = clap::value_parser!(u64).range(1_000..=10_000_000))]
    keys: u64,
    /// Number of small keys that the fixed work stores first, and never changes
    #[arg(long, value_name = "N", default_value_t = 0)]
    idle_keys: usize,
    /// Value size in bytes, except in the mix and the fixed work
    #[arg(long, value_name = "N", default_value_t = 256)]
    value_bytes: usize,
    /// Run only benchmarks whose name contains this text, such as `mix`, `mix without TLS`,
    /// `fixed work`, `failover`, `watchers`, `leases`, `catching up`, `many keys`, `many writes`,
    /// `gRPC`, `put` or `256 clients`. `aims` selects the main comparisons. With `--matrix`, run
    /// only rows whose name contains each of its words, such as `lease/ gRPC`. May be repeated
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,
    /// Measure only raft-kv, for example to profile it
    #[arg(long)]
    no_etcd: bool,
    /// Instead, time each feature through each interface, at a small and a large size
    #[arg(long, conflicts_with_all = ["repetitions", "seconds", "keys", "steady", "large"])]
    matrix: bool,
    /// Instead, run the mix on raft-kv at a fixed rate for this long, and plot its resources
    #[arg(long, value_name = "MINUTES", conflicts_with_all = ["only", "repetitions", "seconds"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=10_000))]
    steady: Option<u32>,
    /// Updates per second with `--steady`
    #[arg(long, value_name = "N", default_value_t = 500, requires = "steady")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..))]
    rate: u32,
    /// The values with `--steady`
    #[arg(long, value_name = "KIND", default_value = "recorded", requires = "steady")]
    values: Values,
    /// Instead, store this much in pods on nodes of 2 GiB, and restart, resync, back up and restore
    /// them
    #[arg(long, value_name = "GIB", conflicts_with_all = ["only", "steady"])]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=64))]
    large: Option<u32>,
}

impl Arguments {
    fn programs(&self) -> Programs {
        let or_beside_etcd = |given: &Option<PathBuf>, name| {
            given.clone().unwrap_or_else(|| self.etcd.with_file_name(name))
        };
        Programs {
            ours: self.ours.clone(),
            etcd: self.etcd.clone(),
            etcdctl: or_beside_etcd(&self.etcdctl, "etcdctl"),
            etcdutl: or_beside_etcd(&self.etcdutl, "etcdutl"),
        }
    }

    fn systems(&self) -> &'static [System] {
        if self.no_etcd { &[System::RaftKv] } else { &[System::RaftKv, System::Etcd] }
    }

    fn selects(&self, name: &str, is_aim: bool) -> bool {
        let matches = |text: &String| if text == "aims" { is_aim } else { name.contains(text) };
        self.only.is_empty() || self.only.iter().any(matches)
    }
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    // One thread, like raft-cli, to leave as much CPU as possible to the nodes.
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let done = runtime
        .map_err(|error| error.to_string())
        .and_then(|runtime| runtime.block_on(run(&arguments)));
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}

async fn run(arguments: &Arguments) -> Result<(), String> {
    let programs = arguments.programs();
    let with_etcd = !arguments.no_etcd && arguments.steady.is_none() && arguments.large.is_none();
    let mut machine = Machine::detect(&programs, with_etcd)?;
    println!("{machine}\n");
    if arguments.matrix {
        return matrix::run(&programs, arguments, &machine).await;
    }
    if let Some(minutes) = arguments.steady {
        return steady::run(&programs, arguments, &machine, minutes).await;
    }
    if let Some(gibibytes) = arguments.large {
        return large::run(&programs, arguments, gibibytes).await;
    }
    let repetitions =
        arguments.repetitions.unwrap_or(if arguments.only.is_empty() { 3 } else { 1 });
    let mut metrics = Vec::new();
    for scenario in Scenario::all() {
        if arguments.selects(&scenario.name(), scenario.is_aim()) {
            metrics.extend(scenario.run(&programs, arguments, repetitions).await?);
        }
    }
    let mut rows: Vec<Row> = Workload::all().into_iter().map(Row::new).collect();
    rows.retain(|row| arguments.selects(&row.workload.name(), row.workload.is_aim()));
    let rounds = if rows.is_empty() { 0 } else { repetitions };
    for repetition in 1..=rounds {
        let mut clusters = Vec::new();
        for &system in arguments.systems() {
            let cluster =
                MeasuredCluster::start(system, &programs, &arguments.dir, Layout::Plain).await?;
            fill(&cluster, system, arguments.keys, arguments.value_bytes).await?;
            clusters.push((system, cluster));
        }
        // Measure both systems back to back, so that machine noise affects them alike. The cluster
        // that is not being measured is idle.
        for row in &mut rows {
            for &(system, ref cluster) in &clusters {
                if system == System::Etcd && row.workload.protocol == Protocol::WebSocketJson {
                    continue;
                }
                let duration = Duration::from_secs(arguments.seconds);
                let (keys, value_bytes) = (arguments.keys, arguments.value_bytes);
                // Single-client puts are bound by fsync latency, which drifts over time. Sample it
                // right before and after them, while the nodes are idle.
                let waits_for_disk =
                    row.workload.operation == Operation::Put && row.workload.clients == 1;
                if waits_for_disk {
                    machine.sample_fsync_latency(&arguments.dir)?;
                }
                let measurement =
                    measure(cluster, system, row.workload, keys, value_bytes, duration).await?;
                if waits_for_disk {
                    machine.sample_fsync_latency(&arguments.dir)?;
                }
                println!(
                    "{repetition}/{rounds}  {:8}  {:32}  {:>9.0} ops/s  p50 {:.2} ms  p99 {:.2} ms",
                    system.name(),
                    row.workload.name(),
                    measurement.ops_per_second,
                    measurement.p50_ms,
                    measurement.p99_ms
                );
                row.add(system, measurement);
            }
        }
    }
    report::write(&machine, &rows, &metrics, &arguments.dir)
}
