//! `raft-cli doctor`: checks a cluster's health and setup, and says what to do about each problem.

mod checks;

use super::bundle::collect;
use super::error::CliError;
use super::output::{Output, print};
use super::status::ClusterStatus;
use checks::{Finding, Level};
use raft_client::ConnectOptions;
use raft_core::id::NodeId;
use raft_core::request::Status;
use raft_core::telemetry::bundle::NodeReport;
use raft_net::clock::wall_time;
use serde_json::json;
use std::io::Write as _;
use std::time::Duration;
use tokio::time::sleep;

/// How long a node may take to apply the entries that it knows to be committed.
const APPLY_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli doctor
  raft-cli --json doctor | jq '.checks[] | select(.level != \"ok\")'
Prints one line per check: OK, WARN or FAIL, what was found, and what to do. The checks change
nothing and need no quorum. Exits with 1 if a check fails, with 5 if no node responds, and with 0
if there are only warnings.";

pub(super) async fn run(
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    output: &Output,
) -> Result<(), CliError> {
    let cluster = ClusterStatus::fetch(addresses, options, timeout).await?;
    let Some(most_recent) = cluster.most_recent() else { return cluster.fail() };
    let (nodes, denial) = collect(&cluster, options, timeout).await;
    if let Some(denial) = denial {
        return Err(denial.into());
    }
    let (outage, divergence) = (cluster.outage(), cluster.divergence());
    let mut stalled = Vec::new();
    let statuses = || nodes.iter().filter_map(|report| report.status.as_ref());
    if statuses().any(|status| status.applied_index < status.commit_index) {
        sleep(APPLY_TIMEOUT).await;
        let later = ClusterStatus::fetch(addresses, options, timeout).await?;
        stalled.extend(later.reports().filter_map(|report| find_stalled(&report, statuses())));
    }
    let now = wall_time();
    let findings =
        checks::run(&checks::Cluster { most_recent, nodes, stalled, outage, divergence, now });
    let has_failed = findings.iter().any(|(_, finding)| finding.level == Level::Fail);
    if output.json {
        let checks = findings.iter().map(|(check, Finding { level, found, advice })| {
            json!({ "check": check, "level": level.name(), "found": found, "advice": advice })
        });
        output.json(&json!({ "ok": !has_failed, "checks": checks.collect::<Vec<_>>() }))?;
    } else {
        print(|out| {
            findings.iter().try_for_each(|(check, Finding { level, found, advice })| {
                let level = level.name().to_ascii_uppercase();
                let advice = advice.as_ref().map_or(String::new(), |advice| format!("; {advice}"));
                writeln!(out, "{level:<4}  {check:<12}  {found}{advice}")
            })
        })?;
    }
    if has_failed { Err(CliError::Exit(1)) } else { Ok(()) }
}

/// The node of `report`, if it has still not applied what it had committed `earlier`.
fn find_stalled<'a>(
    report: &NodeReport,
    mut earlier: impl Iterator<Item = &'a Status>,
) -> Option<NodeId> {
    let applied = report.status.as_ref()?.applied_index;
    earlier.any(|it| it.node == report.node && applied < it.commit_index).then_some(report.node)
}
