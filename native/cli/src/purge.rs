//! `raft-cli purge`: removes all history, and waits until its bytes have left the nodes' files.

use super::error::CliError;
use super::output::Output;
use super::shared::EXIT_OTHER;
use super::survey::Survey;
use raft_kv_client::Client;
use raft_kv_core::id::NodeId;
use raft_kv_core::request::{Request, Status};
use serde_json::json;
use std::io::{self, Write as _};
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli delete leaked/key && raft-cli purge
Delete or replace the secret first: current values stay. Nothing that was changed before can be
read or undone afterwards, and watches that lag behind end as compacted. Backups and archives are
not changed.";

/// The pause between two looks at the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How often the nodes that are still at work are named.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// A node is given up once its files have not changed for this long.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// What no node can remove.
const UNREACHED: &str = "backups, archives, removed members, and copies of a data directory, \
    including its corrupt-* files and its folders before-restore-* and member/etcd, are not \
    changed, nor are earlier logs in a --wal-dir";

pub(super) async fn run(
    is_confirmed: bool,
    mut survey: Survey,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    if !is_confirmed {
        confirm()?;
    }
    let revision = client.purge().await?;
    // Unlike a status, this read is linearizable, so the index is at least that of the purge.
    let commit_index = client.log(None).await?.head.index;
    let Status { configuration, backups, .. } = client.call(Request::Status).await?;
    let mut waiting = Vec::from_iter(configuration.members.keys().copied());
    let (mut unreached, mut said_at) = (Vec::new(), Instant::now());
    let (mut seen, mut changed_at) = (Vec::new(), Instant::now());
    while !waiting.is_empty() && changed_at.elapsed() < STALL_TIMEOUT {
        let mut sizes = Vec::new();
        for id in std::mem::take(&mut waiting) {
            match status_of(&mut survey, id).await {
                None => unreached.push(id),
                Some(it) if it.applied_index >= commit_index && !it.store.values.is_purging => {}
                Some(it) => {
                    sizes
                        .push((it.applied_index.min(commit_index), it.store.values.unpurged_bytes));
                    waiting.push(id);
                }
            }
        }
        if std::mem::replace(&mut seen, sizes) != seen {
            changed_at = Instant::now();
        }
        if said_at.elapsed() >= PROGRESS_INTERVAL && !waiting.is_empty() {
            said_at = Instant::now();
            output.info(&format!("Waiting for {} to rewrite the files", list(&waiting)));
        }
        sleep(if waiting.is_empty() { Duration::ZERO } else { POLL_INTERVAL }).await;
    }
    unreached.append(&mut waiting);
    unreached.sort();

    let has_archive = backups.continuous.is_some();
    let archive = if has_archive {
        "this cluster has an archive, which still holds the history, and may lack the last second \
         before the purge; start a new one, and delete the old one. Other "
    } else {
        ""
    };
    output.info(&format!("Note: {archive}{UNREACHED}."));
    if !unreached.is_empty() {
        let message = format!(
            "the history is removed, but its bytes may still be in the files of {}; each finishes \
             by itself once it runs, has caught up and has disk space; repeat the purge to confirm",
            list(&unreached)
        );
        return Err(CliError::Other { code: "incomplete", message, exit_code: EXIT_OTHER });
    }
    let value = json!({ "compact_revision": revision, "has_archive": has_archive });
    let text = format!("OK (history starts at revision {revision}; no node's files have more)");
    Ok(output.line(&value, &text)?)
}

async fn status_of(survey: &mut Survey, id: NodeId) -> Option<Status> {
    let node = survey.nodes.iter_mut().find(|node| node.id == id)?;
    node.result.as_mut().ok()?.monitor.status().await.ok()
}

fn list(nodes: &[NodeId]) -> String {
    let ids = Vec::from_iter(nodes.iter().map(NodeId::to_string)).join(", ");
    format!("{} {ids}", if nodes.len() == 1 { "node" } else { "nodes" })
}

fn confirm() -> Result<(), CliError> {
    let question = "This removes all history for good, so nothing can be undone. Purge? [y/N] ";
    let (_, mut answer) = (write!(io::stderr(), "{question}"), String::new());
    if io::stdin().read_line(&mut answer).unwrap_or(0) == 0 {
        let _ = writeln!(io::stderr());
    }
    if ["y", "yes"].contains(&answer.trim().to_ascii_lowercase().as_str()) {
        return Ok(());
    }
    let message = "not confirmed, so nothing was removed; answer y, or add --yes".to_owned();
    Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER })
}
