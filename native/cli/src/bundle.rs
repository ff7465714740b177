//! `raft-cli bundle`: writes what every node knows about itself into one JSON file.

use super::error::CliError;
use super::output::Output;
use super::status::ClusterStatus;
use crate::output_file;
use futures_util::future::join_all;
use raft_client::{ClientError, ConnectOptions};
use raft_core::telemetry::bundle::{BUNDLE_FORMAT, Bundle, NodeReport};
use raft_net::clock::wall_time;
use serde_json::json;
use std::path::Path;
use std::time::Duration;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli bundle bundle.json
  jq '.nodes[].history.events[]' bundle.json
The file has each node's status, settings, metrics, recent events and load. It has host names and
paths, but no keys, values, user names or secrets. A node that is down is listed with its error.
Nodes keep their history in memory, so make the bundle before you restart them.";

pub(super) async fn run(
    file: &Path,
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let cluster = ClusterStatus::fetch(addresses, options, timeout).await?;
    if cluster.most_recent().is_none() {
        return cluster.fail();
    }
    let (nodes, denial) = collect(&cluster, options, timeout).await;
    if let Some(denial) = denial {
        return Err(denial.into());
    }
    let version = env!("CARGO_PKG_VERSION").to_owned();
    let bundle = Bundle { format: BUNDLE_FORMAT, created_at: wall_time(), version, nodes };
    let mut text = serde_json::to_vec(&bundle).expect("a bundle always encodes");
    text.push(b'\n');
    output_file::write(file, &text).map_err(|error| CliError::Other {
        code: "io",
        message: format!("cannot write {} ({error}); choose another file", file.display()),
        exit_code: 1,
    })?;
    let mut incomplete = Vec::new();
    for NodeReport { node, error, .. } in &bundle.nodes {
        if let Some(error) = error {
            output.info(&format!("Node {node} is missing or incomplete: {error}"));
            incomplete.push(node);
        }
    }
    let (file, total) = (file.display().to_string(), bundle.nodes.len());
    let line = format!("Wrote {file} ({} of {total} nodes)", total - incomplete.len());
    Ok(output.line(&json!({ "file": file, "nodes": total, "incomplete": incomplete }), &line)?)
}

/// Adds the diagnostics and the history to the status of each node that is up. Also returns the
/// error if all of those rejected the request, which points to the caller's credentials.
pub(super) async fn collect(
    cluster: &ClusterStatus,
    options: &ConnectOptions,
    timeout: Duration,
) -> (Vec<NodeReport>, Option<ClientError>) {
    let complete = |mut report: NodeReport| async move {
        if report.status.is_none() {
            return (report, None);
        }
        let fetched = async {
            let (diagnostics, clock) =
                raft_client::diagnostics(&report.address, options, timeout).await?;
            (report.diagnostics, report.clock) = (Some(diagnostics), Some(clock));
            report.history =
                Some(raft_client::node_history(&report.address, options, None, timeout).await?);
            Ok::<(), ClientError>(())
        };
        let failure = fetched.await.err();
        report.error = failure.as_ref().map(ClientError::reason);
        (report, failure)
    };
    let (nodes, failures): (Vec<NodeReport>, Vec<Option<ClientError>>) =
        join_all(cluster.reports().map(complete)).await.into_iter().unzip();
    let rejection = failures.into_iter().flatten().find(|it| matches!(it, ClientError::Api(_)));
    let has_any = nodes.iter().any(|node| node.diagnostics.is_some());
    (nodes, rejection.filter(|_| !has_any))
}
