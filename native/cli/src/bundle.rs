//! `raft-cli bundle`: writes what every node knows about itself into one JSON file.

use super::error::CliError;
use super::output::Output;
use super::survey::{Contact, Node, Survey};
use crate::output_file;
use futures_util::future::join_all;
use raft_kv_client::ClientError;
use raft_kv_net::clock::wall_time;
use raft_kv_protocol::telemetry::bundle::{BUNDLE_FORMAT, Bundle, NodeReport};
use serde_json::json;
use std::path::Path;
use std::time::Duration;

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli bundle bundle.json
  jq '.nodes[].history.events[]' bundle.json
The file has each node's status, settings, metrics, recent events and load. It has host names and
paths, but no keys, values, user names or secrets. A node that is down is listed with its error.";

pub(super) async fn run(
    file: &Path,
    survey: Survey,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    survey.require_response()?;
    let nodes = join_all(survey.nodes.into_iter().map(|node| report(node, timeout))).await;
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

/// Fetches as much as the node gives.
async fn report(Node { id, address, result }: Node, timeout: Duration) -> NodeReport {
    let mut report = NodeReport { node: id, address, ..NodeReport::default() };
    let fetching = async {
        let Contact { mut monitor, status, .. } = result?;
        (report.status, monitor.timeout) = (Some(status), timeout);
        let (diagnostics, clock) = monitor.diagnostics().await?;
        (report.diagnostics, report.clock) = (Some(diagnostics), Some(clock));
        report.history = Some(monitor.history(None).await?);
        report.metrics = Some(monitor.metrics().await?);
        Ok::<(), ClientError>(())
    };
    let error = fetching.await.err().as_ref().map(ClientError::reason);
    NodeReport { error, ..report }
}
