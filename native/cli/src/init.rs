//! `raft-cli init`: creates a cluster from empty nodes that wait.

use super::error::CliError;
use super::output::Output;
use futures_util::future::join_all;
use raft_kv_client::{ClientError, ConnectOptions, Monitor};
use raft_kv_protocol::id::Index;
use raft_kv_protocol::request::Status;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli --cluster db1:8001,db2:8001,db3:8001 --certs-dir certs --timeout 5m init
It needs the client certificate of root. It waits until the nodes in --cluster respond, and changes
nothing if any has data. They must be a majority of the initial members, or all of them if they run
with --no-bootstrap. Run it once for a new cluster, never from a start script: after the loss of all
data it would create an empty cluster; use restore then. On a node's own machine, raft-kv init gives
the same permission.";

/// Timeout per node and attempt.
pub(super) const NODE_TIMEOUT: Duration = Duration::from_secs(5);

/// The pause between two looks at the nodes.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) async fn run(
    addresses: &[String],
    options: &ConnectOptions,
    timeout: Duration,
    is_empty_wanted: bool,
    output: &Output,
) -> Result<(), CliError> {
    let deadline = Instant::now() + timeout;
    let (mut is_permitted, mut last_problem) = (false, String::new());
    loop {
        let contacts = join_all(addresses.iter().map(|at| contact(at, options))).await;
        let statuses = || contacts.iter().flatten().map(|(_, status)| status);
        let has_log = statuses().any(|status| status.last_index > Index(0));
        if has_log && !is_permitted {
            let text = "OK (the cluster exists already; nothing was changed)";
            return Ok(output.line(&json!({ "created": false }), text)?);
        } else if statuses().any(|status| status.commit_index > Index(0)) {
            return Ok(output.line(&json!({ "created": true }), "OK (created the cluster)")?);
        }
        let attempt = async {
            let mut contacts = contacts.into_iter().collect::<Result<Vec<_>, _>>()?;
            contacts.retain(|_| !has_log);
            let results =
                join_all(contacts.iter_mut().map(|(it, _)| it.permit_bootstrap(is_empty_wanted)))
                    .await;
            is_permitted |= results.iter().any(|result| !matches!(result, Ok(Err(_))));
            Ok(results.into_iter().collect::<Result<Vec<_>, _>>()?.into_iter().collect())
        };
        let problem = match attempt.await {
            Ok(Ok(())) => "the nodes have elected no leader".to_owned(),
            Ok(Err(reason)) => reason,
            Err(ClientError::Unreachable { address, reason }) => {
                format!("{address} does not respond ({reason})")
            }
            Err(refusal) => return Err(refusal.into()),
        };
        if Instant::now() >= deadline {
            let message = format!(
                "{problem}; check that all initial members run and are in --cluster, and run the \
                 command again"
            );
            let (code, exit_code) =
                if is_permitted { ("outcome_unknown", 6) } else { ("unreachable", 5) };
            return Err(CliError::Other { code, message, exit_code });
        }
        if !is_permitted && problem != last_problem {
            output.info(&format!("Waiting, because {problem}"));
            last_problem = problem;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Connects to a node, and asks for its status.
pub(super) async fn contact(
    address: &str,
    options: &ConnectOptions,
) -> Result<(Monitor, Status), ClientError> {
    let mut monitor = Monitor::open(address, None, options, NODE_TIMEOUT).await?;
    let status = monitor.status().await?;
    Ok((monitor, status))
}
