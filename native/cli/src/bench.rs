//! `raft-cli bench`: measures a cluster's throughput and latency.

use super::error::{CliError, exit_code};
use super::output::{Output, print};
use super::values::seconds;
use crate::load::leader::Leader;
use crate::load::{self, CLIENTS_PER_CONNECTION, Load, NodeConnection, Operation, Report};
use clap::Args;
use raft_kv_client::{Client, ConnectOptions};
use raft_kv_net::websocket::Encoding;
use raft_kv_protocol::api::{self, Condition, Read};
use raft_kv_protocol::request::{Consistency, Request};
use serde_json::json;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli bench                           # puts, 64 clients, 10 seconds
  raft-cli bench get --clients 256         # linearizable reads
  raft-cli bench mixed --value-bytes 4096 --seconds 30
  raft-cli --json bench put | jq .ops_per_second
Writes keys named bench/0000000000, bench/0000000001, ... and does not delete them.
Each client sends its next request when the previous one completes (a closed loop).
Clients follow a new leader. The longest gap is the longest time without a successful request.
Fails if no request succeeded, or if requests still fail --timeout after the end of the run.";

#[derive(Args, Debug)]
pub(super) struct Bench {
    /// The type of request to send
    #[arg(value_enum, value_name = "WORKLOAD", default_value_t = Operation::Put)]
    operation: Operation,
    /// Number of concurrent clients
    #[arg(long, value_name = "N", default_value_t = 64, value_parser = one_to(16_384))]
    clients: u64,
    /// Number of connections that the clients share [default: one per 16 clients]
    #[arg(long, value_name = "N", value_parser = one_to(16_384))]
    connections: Option<u64>,
    /// Number of distinct keys
    #[arg(long, value_name = "N", default_value_t = 100_000, value_parser = one_to(1_000_000_000))]
    keys: u64,
    /// Value size in bytes
    #[arg(long, value_name = "N", default_value_t = 256)]
    #[arg(value_parser = value_bytes)]
    value_bytes: u64,
    /// Length of the measurement, after a one-second warm-up
    #[arg(long, value_name = "SECS", default_value = "10", value_parser = seconds)]
    seconds: Duration,
    /// Send requests to all nodes in --cluster, not only to the leader
    #[arg(long)]
    all_nodes: bool,
    /// Use JSON frames instead of the binary encoding
    #[arg(long)]
    json_frames: bool,
    /// Skip writing every key before a workload with reads
    #[arg(long)]
    no_fill: bool,
}

fn value_bytes(text: &str) -> Result<u64, String> {
    let bytes = Some(raft_kv_admin::typed::size(text)?).filter(|bytes| *bytes <= 1 << 20);
    bytes.ok_or("expected a size of at most 1MiB".to_owned())
}

fn one_to(max: u64) -> clap::builder::RangedU64ValueParser<u64> {
    clap::value_parser!(u64).range(1..=max)
}

pub(super) async fn run(
    bench: Bench,
    cluster: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let clients = bench.clients as usize;
    let connections =
        bench.connections.map_or(clients.div_ceil(CLIENTS_PER_CONNECTION), |n| n as usize);
    let leader = Leader::find(cluster, options, timeout).await?;
    let load = Load {
        operation: bench.operation,
        clients,
        connections: connections.min(clients),
        keys: bench.keys,
        value_bytes: bench.value_bytes as usize,
        warm_up: Duration::from_secs(1),
        duration: bench.seconds,
        form: if bench.json_frames { Encoding::Text } else { Encoding::Binary },
        options: options.clone(),
        leader: (!bench.all_nodes).then(|| leader.clone().follow(options.clone())),
    };
    let client = Client::new(leader.cluster, timeout).with_options(options.clone());
    let addresses = if bench.all_nodes { cluster.to_vec() } else { vec![leader.address] };
    let to = if bench.all_nodes { "all nodes".to_owned() } else { format!("leader {}", leader.id) };
    let Load { connections, keys, value_bytes, .. } = load;
    let workload = load.operation.name();
    output.info(&format!(
        "{workload}: {clients} clients, {connections} connections, to {to}; \
         {keys} keys, {value_bytes} B values"
    ));
    if load.operation != Operation::Put && !bench.no_fill {
        let mut filled = 0;
        let fill = load.fill::<NodeConnection>(&addresses, |more| {
            filled += more;
            show_progress(&format!("filling: {filled} of {keys} keys"));
        });
        let fill = fill.await?;
        require_success(&fill, Operation::Put, &load, &client).await?;
        if let missing @ 1.. = keys.saturating_sub(fill.latency_us.len()) {
            output.info(&format!("{missing} keys may be missing, because their writes failed"));
        }
    }
    let mut second = 0;
    let report = load.run::<NodeConnection>(&addresses, |operations| {
        second += 1;
        show_progress(&format!("{second} s: {operations} ops/s"));
    });
    let report = report.await?;
    show_progress("");
    print_report(&report, &load, output)?;
    require_success(&report, load.operation, &load, &client).await
}

fn print_report(report: &Report, load: &Load, output: &Output) -> io::Result<()> {
    let latency = &report.latency_us;
    let at = |quantile: f64| latency.value_at_quantile(quantile);
    let (rate, seconds) = (report.throughput(), report.elapsed.as_secs_f64());
    let failed: u64 = report.failed.values().sum();
    if output.json {
        return output.json(&json!({
            "workload": load.operation.name(),
            "clients": load.clients,
            "connections": load.connections,
            "keys": load.keys,
            "value_bytes": load.value_bytes,
            "seconds": seconds,
            "operations": latency.len(),
            "ops_per_second": rate,
            "latency_us": {
                "mean": latency.mean(),
                "p50": at(0.5),
                "p99": at(0.99),
                "p99_9": at(0.999),
                "max": latency.max(),
            },
            "failed": report.failed,
        "longest_gap_us": report.longest_gap.as_micros() as u64,
        }));
    }
    let ms = |us: u64| format!("{:.2} ms", us as f64 / 1_000.0);
    print(|out| {
        writeln!(out, "{rate:.0} ops/s  ({} operations in {seconds:.1} s)", latency.len())?;
        writeln!(
            out,
            "latency: p50 {}, p99 {}, p99.9 {}, max {}",
            ms(at(0.5)),
            ms(at(0.99)),
            ms(at(0.999)),
            ms(latency.max())
        )?;
        writeln!(out, "longest gap: {}", ms(report.longest_gap.as_micros() as u64))?;
        writeln!(out, "failed: {failed}")?;
        report.failed.iter().try_for_each(|(code, count)| writeln!(out, "  {code}: {count}"))
    })
}

/// Fails if nothing was measured, or if the cluster has not recovered from a failure. One more
/// request, with retries, decides the latter and reveals the cause.
async fn require_success(
    report: &Report,
    operation: Operation,
    load: &Load,
    client: &Client,
) -> Result<(), CliError> {
    let most_frequent = report.failed.iter().max_by_key(|(_, count)| **count);
    if most_frequent.is_some() {
        match client.request(probe(operation, load.value_bytes)).await {
            Ok(_) => {}
            Err(error) if report.latency_us.is_empty() => return Err(error.into()),
            Err(error) => {
                let message =
                    format!("the cluster failed during the run and has not recovered: {error}");
                return Err(CliError::Other {
                    code: error.code(),
                    message,
                    exit_code: exit_code(&error),
                });
            }
        }
    }
    if !report.latency_us.is_empty() {
        return Ok(());
    }
    let cause = most_frequent.map(|(code, _)| format!(" (most failed with {code})"));
    let message = format!(
        "no request succeeded during the measurement{}; use more --seconds or fewer --clients",
        cause.unwrap_or_default()
    );
    Err(CliError::Other { code: "nothing_measured", message, exit_code: 1 })
}

/// One request like those of the workload.
fn probe(operation: Operation, value_bytes: usize) -> Request {
    let key = load::key(0);
    match operation {
        Operation::Put | Operation::Mixed => {
            let value = vec![0; value_bytes].into();
            let write = api::Write::set(key, value, Condition::Any);
            Request::Write { session: None, write, count_replicas: false }
        }
        Operation::Get => {
            Request::Read { read: Read::get(key), consistency: Consistency::Linearizable }
        }
        Operation::LocalGet => {
            Request::Read { read: Read::get(key), consistency: Consistency::Local }
        }
    }
}

/// Overwrites the progress line on standard error, if that is a terminal.
fn show_progress(line: &str) {
    if io::stderr().is_terminal() {
        let _ = write!(io::stderr(), "\r\x1b[K{line}");
    }
}
