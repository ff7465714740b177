//! `raft-cli purge`: erases the old values of some keys, or all history, and waits until
//! their bytes have left the nodes' files.

use super::error::CliError;
use super::output::{Output, count_keys, escape, warn};
use super::question::ask;
use super::shared::EXIT_OTHER;
use super::survey::Survey;
use super::values::bytes;
use clap::Args;
use raft_kv_client::{Client, ClientError};
use raft_kv_protocol::api::{ChangePage, ChangeQuery, KeyRange, Range, Read};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::{Request, Status};
use serde_json::json;
use std::ffi::OsString;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli set db/password --stdin < new && raft-cli purge db/password
  raft-cli delete leaked/ --prefix && raft-cli purge leaked/ --prefix
  raft-cli purge                     # remove the whole history, of all keys
Delete or replace the secret first: current values stay. With KEY, the history still shows who
changed it and when, and other keys can still be read and undone. Without KEY, nothing that was
changed before can be. Backups and archives are not changed.";

#[derive(Args, Debug)]
pub(super) struct PurgeArgs {
    /// The key whose old values to erase
    key: Option<OsString>,
    /// Erase those of all keys that start with KEY
    #[arg(long, requires = "key")]
    prefix: bool,
    /// Do not ask first
    #[arg(long, short)]
    yes: bool,
}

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
    PurgeArgs { key, prefix, yes }: PurgeArgs,
    mut survey: Survey,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let keys = key.map(bytes).map(if prefix { KeyRange::Prefix } else { KeyRange::Key });
    if keys.as_ref().is_some_and(|keys| keys.start().is_empty()) {
        return Err(CliError::usage("the key is empty; to remove all history, give none"));
    }
    if let Some(keys) = &keys
        && !has_history(keys, client).await.unwrap_or(true)
    {
        let advice = if prefix { "" } else { ", or add --prefix" };
        let key = escape(keys.start());
        warn(&format!("the history has no change of {key}; check its spelling{advice}"));
    }
    if !yes && !ask(&question(keys.as_ref())) {
        let message = "not confirmed, so nothing was removed; answer y, or add --yes".to_owned();
        return Err(CliError::Other { code: "interrupted", message, exit_code: EXIT_OTHER });
    }
    let (revision, kept) = match keys {
        Some(keys) => {
            let revision = client.purge_keys(keys.clone()).await?;
            let current = client.range(Range { count_only: true, ..Range::new(keys) }).await?;
            (revision, Some(current.count))
        }
        None => (client.purge().await?, None),
    };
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
        "this cluster has an archive, which still holds what was purged, and may lack the last \
         second before that; start raft-cli backup --follow with a new URL, and delete the old \
         archive once the new one has its first backup. Other "
    } else {
        ""
    };
    output.info(&format!("Note: {archive}{UNREACHED}."));
    if !unreached.is_empty() {
        let message = format!(
            "the purge is committed, but the old bytes may still be in the files of {}; each \
             finishes by itself once it runs, has caught up and has disk space; repeat the purge \
             to confirm",
            list(&unreached)
        );
        return Err(CliError::Other { code: "incomplete", message, exit_code: EXIT_OTHER });
    }
    let (value, text) = match kept {
        Some(kept) => (
            json!({ "revision": revision, "current_keys": kept, "has_archive": has_archive }),
            format!(
                "OK (no node's files have the values from before revision {revision}; kept the \
                 current values of {})",
                count_keys(kept)
            ),
        ),
        None => (
            json!({ "compact_revision": revision, "has_archive": has_archive }),
            format!("OK (history starts at revision {revision}; no node's files have more)"),
        ),
    };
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

/// Whether the history has a change of `keys`. The files may have values that are older still.
async fn has_history(keys: &KeyRange, client: &Client) -> Result<bool, ClientError> {
    let mut next = Some(ChangeQuery::new(keys.clone(), None));
    while let Some(query) = next {
        let page: ChangePage = client.call(Read::Changes(query.clone())).await?;
        if !page.changes.is_empty() {
            return Ok(true);
        }
        next = query.after(&page);
    }
    Ok(false)
}

fn question(keys: Option<&KeyRange>) -> String {
    let Some(keys) = keys else {
        return "This removes all history for good, so nothing can be undone. Purge?".to_owned();
    };
    let which = if let KeyRange::Key(_) = keys { "the key" } else { "all keys that start with" };
    format!("This erases the old values of {which} {} for good. Purge?", escape(keys.start()))
}
