//! `raft-cli top`: the clients and the prefixes that cause the load.

use super::error::CliError;
use super::output::{Output, escape, print, print_table, size};
use super::survey::{Node, Survey};
use super::values::seconds;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use futures_util::future::join_all;
use raft_kv_admin::load::{self, ClientRow, Measure, Measurement, PrefixRow};
use raft_kv_client::ClientError;
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::telemetry::{ClientLoad, Load, PrefixLoad};
use serde_json::{Value, json};
use std::io::Write as _;
use std::time::Duration;
use tokio::time::Instant;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli top
  watch raft-cli top --interval 2 --sort writes
  raft-cli --json top | jq '.clients[] | select(.total.refusals > 0)'
Prints one line per node, user and address, with the rates over the interval. WORK counts the keys
visited for reads and lagging watches, MEMORY is what the client holds now, and REQUESTS and REFUSED
are totals. The page and this command are marked as consoles, and come last.
Then it prints the busiest folders of the last 5 to 10 seconds, for all nodes together. A line
includes the subfolders that have none of their own. Needs the role root, but no quorum.";

const CLIENT_COLUMNS: [&str; 13] = [
    "NODE", "USER", "ADDRESS", "REQ/S", "READS/S", "WRITES/S", "IN/S", "OUT/S", "WORK/S",
    "WATCHES", "MEMORY", "REQUESTS", "REFUSED",
];

/// How many of those columns are text, and aligned to the left.
const TEXT_COLUMNS: usize = 3;

const PREFIX_COLUMNS: [&str; 5] = ["PREFIX", "READS/S", "WRITES/S", "IN/S", "OUT/S"];

#[derive(Args, Debug)]
pub(super) struct TopArgs {
    /// How long to measure the clients, in seconds
    #[arg(long, value_name = "SECONDS", default_value = "1", value_parser = seconds)]
    interval: Duration,
    /// How many clients to show, and how many prefixes
    #[arg(long, value_name = "N", default_value_t = 20)]
    limit: usize,
    /// What to rank by; load weighs requests, bytes and work
    #[arg(long, value_name = "BY", default_value = "load", value_parser = measure_parser())]
    sort: Measure,
}

fn measure_parser() -> impl TypedValueParser<Value = Measure> {
    let names = PossibleValuesParser::new(Measure::ALL.map(|(name, _)| name));
    names.map(|name| Measure::named(&name).unwrap_or_default())
}

pub(super) async fn run(args: &TopArgs, survey: Survey, output: &Output) -> Result<(), CliError> {
    survey.require_response()?;
    let ids: Vec<NodeId> = survey.nodes.iter().map(|node| node.id).collect();
    let measure = async |Node { result, .. }| {
        let mut monitor = result?.monitor;
        monitor.mark_as_console().await?;
        let before = monitor.load().await?;
        let start = Instant::now();
        monitor.idle(args.interval).await;
        Ok::<(Load, Load, Duration), ClientError>((before, monitor.load().await?, start.elapsed()))
    };
    let results = join_all(survey.nodes.into_iter().map(measure)).await;
    if results.iter().all(Result::is_err) {
        let errors = results.into_iter().filter_map(Result::err);
        let error = errors.max_by_key(|error| matches!(error, ClientError::Api(_)));
        return error.map_or(Ok(()), |error| Err(error.into()));
    }
    let (mut measurements, mut missing) = (Vec::new(), Vec::new());
    for (node, result) in ids.into_iter().zip(&results) {
        match result {
            Ok((before, after, elapsed)) => {
                measurements.push(Measurement { node, before, after, elapsed: *elapsed });
            }
            Err(error) => {
                output.info(&format!("Node {node} is missing: {}", error.reason()));
                missing.push(node);
            }
        }
    }
    let mut clients = load::clients(&measurements, args.sort);
    clients.truncate(args.limit);
    let prefixes = load::prefixes(&measurements, args.sort, args.limit);
    if output.json {
        return Ok(output.json(&json!({
            "clients": Vec::from_iter(clients.iter().map(client_json)),
            "prefixes": Vec::from_iter(prefixes.iter().map(prefix_json)),
            "missing": missing,
        }))?);
    }
    print_table(CLIENT_COLUMNS, TEXT_COLUMNS, clients.iter().map(client_cells))?;
    if !prefixes.is_empty() {
        print(|out| writeln!(out))?;
        print_table(PREFIX_COLUMNS, 1, prefixes.iter().map(prefix_cells))?;
    }
    Ok(())
}

fn client_cells(row: &ClientRow) -> [String; CLIENT_COLUMNS.len()] {
    let (total, per_second) = (&row.total.usage, &row.per_second.usage);
    let unnamed = if total.needs_login { "(no log-in)" } else { "-" };
    let mark = if row.total.is_console { " (console)" } else { "" };
    [
        row.node.to_string(),
        escape(total.user.as_deref().unwrap_or(unnamed).as_bytes()),
        escape(total.address.as_bytes()) + mark,
        per_second.requests.to_string(),
        row.per_second.reads.to_string(),
        row.per_second.writes.to_string(),
        size(per_second.received_bytes),
        size(per_second.sent_bytes),
        per_second.work.to_string(),
        total.watches.to_string(),
        size(total.memory_bytes),
        total.requests.to_string(),
        total.refusals.to_string(),
    ]
}

fn client_json(row: &ClientRow) -> Value {
    let figures = |client: &ClientLoad| {
        let mut figures = json!(client.usage);
        figures["reads"] = json!(client.reads);
        figures["writes"] = json!(client.writes);
        figures
    };
    json!({
        "node": row.node,
        "is_console": row.total.is_console,
        "total": figures(row.total),
        "per_second": figures(&row.per_second),
    })
}

fn prefix_cells(row: &PrefixRow) -> [String; PREFIX_COLUMNS.len()] {
    let count = |measure| format!("{:.1}", row.per_second(measure));
    let bytes = |measure| size(row.per_second(measure).round() as u64);
    [
        row.name(),
        count(Measure::Reads),
        count(Measure::Writes),
        bytes(Measure::In),
        bytes(Measure::Out),
    ]
}

fn prefix_json(row: &PrefixRow) -> Value {
    let rate = |measure| (100.0 * row.per_second(measure)).round() / 100.0;
    // The protocol knows how to write a prefix that is not UTF-8.
    let named = json!(PrefixLoad { prefix: row.prefix().clone(), ..PrefixLoad::default() });
    json!({
        "prefix": named["prefix"],
        "per_second": {
            "reads": rate(Measure::Reads),
            "writes": rate(Measure::Writes),
            "written_bytes": rate(Measure::In),
            "read_bytes": rate(Measure::Out),
        },
    })
}
