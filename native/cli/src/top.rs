//! `raft-cli top`: the users and addresses that cause the load.

use super::error::CliError;
use super::output::{Output, escape, print_table, size};
use super::survey::{Node, Survey};
use super::values::seconds;
use clap::Args;
use futures_util::future::join_all;
use raft_kv_client::ClientError;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::telemetry::ClientUsage;
use serde::Serialize;
use serde_json::json;
use std::cmp::Reverse;
use std::time::Duration;
use tokio::time::Instant;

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

pub(super) async fn run(args: &TopArgs, survey: Survey, output: &Output) -> Result<(), CliError> {
    survey.require_response()?;
    let ids: Vec<NodeId> = survey.nodes.iter().map(|node| node.id).collect();
    let measure = async |Node { id: node, result, .. }| {
        let mut monitor = result?.monitor;
        let before = monitor.clients().await?;
        let start = Instant::now();
        monitor.idle(args.interval).await;
        let (after, elapsed) = (monitor.clients().await?, start.elapsed());
        let row = |total: ClientUsage| Row {
            node,
            per_second: total.per_second(&before, elapsed),
            total,
        };
        Ok::<Vec<Row>, ClientError>(after.into_iter().map(row).collect())
    };
    let results = join_all(survey.nodes.into_iter().map(measure)).await;
    if results.iter().all(Result::is_err) {
        let errors = results.into_iter().filter_map(Result::err);
        let error = errors.max_by_key(|error| matches!(error, ClientError::Api(_)));
        return error.map_or(Ok(()), |error| Err(error.into()));
    }
    let (mut rows, mut missing) = (Vec::new(), Vec::new());
    for (id, result) in ids.into_iter().zip(results) {
        match result {
            Ok(measured) => rows.extend(measured),
            Err(error) => {
                output.info(&format!("Node {id} is missing: {}", error.reason()));
                missing.push(id);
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
