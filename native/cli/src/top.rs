//! `raft-cli top`: the users and addresses that cause the load.

use super::error::CliError;
use super::output::{Output, escape, print_table, size};
use super::status::ClusterStatus;
use super::values::seconds;
use clap::Args;
use futures_util::future::join_all;
use raft_client::{ClientError, ConnectOptions};
use raft_core::id::NodeId;
use raft_core::telemetry::ClientUsage;
use serde::Serialize;
use serde_json::json;
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli top
  watch raft-cli top --interval 2
  raft-cli --json top | jq '.clients[] | select(.total.refusals > 0)'
Prints one line per node, user and address, the heaviest first. Rates are measured over the
interval. WORK counts the keys visited for reads and lagging watches, MEMORY is what the client
holds now, and REQUESTS and REFUSED are totals. Needs the role root, but no quorum.";

const COLUMNS: [&str; 11] = [
    "NODE", "USER", "ADDRESS", "REQ/S", "IN/S", "OUT/S", "WORK/S", "WATCHES", "MEMORY", "REQUESTS",
    "REFUSED",
];

/// How many of the columns are text, and aligned to the left.
const TEXT_COLUMNS: usize = 3;

#[derive(Args, Debug)]
pub(super) struct TopArgs {
    /// How long to measure, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = seconds)]
    interval: Duration,
    /// How many clients to show
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
}

#[derive(Serialize)]
struct Row {
    node: NodeId,
    total: ClientUsage,
    /// The same, with rates in place of the totals.
    per_second: ClientUsage,
}

impl Row {
    fn new(node: NodeId, total: ClientUsage, before: &[ClientUsage], elapsed: Duration) -> Self {
        let name = total.to_string();
        let before = before.iter().find(|client| client.to_string() == name);
        let rate = |field: fn(&ClientUsage) -> u64| {
            let added = field(&total).saturating_sub(before.map_or(0, field));
            (added as f64 / elapsed.as_secs_f64()).round() as u64
        };
        let per_second = ClientUsage {
            requests: rate(|it| it.requests),
            received_bytes: rate(|it| it.received_bytes),
            sent_bytes: rate(|it| it.sent_bytes),
            work: rate(|it| it.work),
            refusals: rate(|it| it.refusals),
            ..total.clone()
        };
        Self { node, total, per_second }
    }

    fn cells(&self) -> [String; COLUMNS.len()] {
        let Self { node, total, per_second } = self;
        let unnamed = if total.needs_login { "(no log-in)" } else { "-" };
        [
            node.to_string(),
            escape(total.user.as_deref().unwrap_or(unnamed).as_bytes()),
            escape(total.address.as_bytes()),
            per_second.requests.to_string(),
            size(per_second.received_bytes),
            size(per_second.sent_bytes),
            per_second.work.to_string(),
            total.watches.to_string(),
            size(total.memory_bytes),
            total.requests.to_string(),
            total.refusals.to_string(),
        ]
    }
}

pub(super) async fn run(
    args: &TopArgs,
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let cluster = ClusterStatus::fetch(addresses, options, timeout).await?;
    let measure = async |node, address: String| {
        let before = raft_client::clients(&address, options, timeout).await?;
        let start = Instant::now();
        sleep(args.interval).await;
        let (after, elapsed) =
            (raft_client::clients(&address, options, timeout).await?, start.elapsed());
        Ok::<Vec<_>, ClientError>(
            after.into_iter().map(|it| Row::new(node, it, &before, elapsed)).collect(),
        )
    };
    let mut results = join_all(cluster.reports().map(|it| measure(it.node, it.address))).await;
    if results.iter().all(Result::is_err) {
        results.retain(|result| matches!(result, Err(ClientError::Api(_))));
        results.pop().transpose()?;
        return cluster.fail();
    }
    let (mut rows, mut missing) = (Vec::new(), Vec::new());
    for (report, result) in cluster.reports().zip(results) {
        match result {
            Ok(measured) => rows.extend(measured),
            Err(error) => {
                output.info(&format!("Node {} is missing: {}", report.node, error.reason()));
                missing.push(report.node);
            }
        }
    }
    rows.sort_by_key(|row| Reverse((row.per_second.weight(), row.total.weight())));
    rows.truncate(args.limit);
    if output.json {
        return Ok(output.json(&json!({ "clients": rows, "missing": missing }))?);
    }
    Ok(print_table(COLUMNS, TEXT_COLUMNS, rows.iter().map(Row::cells))?)
}
