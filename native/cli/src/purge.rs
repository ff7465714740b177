//! `raft-cli purge`: erases the old values of some keys, or all history, and waits until
//! their bytes have left the nodes' files.

use super::confirmation::{not_confirmed, the_cluster};
use super::error::CliError;
use super::output::{Output, count_keys, escape, warn};
use super::question::ask;
use super::shared::EXIT_OTHER;
use super::survey::Survey;
use super::values::name;
use clap::{ArgGroup, Args};
use raft_kv_client::{Bytes, Client, ClientError};
use raft_kv_protocol::api::{ChangePage, ChangeQuery, KeyRange, Range, Read};
use raft_kv_protocol::id::NodeId;
use raft_kv_protocol::request::{Request, Status};
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

pub(super) const EXAMPLES: &str = "\
Examples:
  raft-cli set db/password --stdin < new && raft-cli purge db/password
  raft-cli delete leaked/ --prefix && raft-cli purge leaked/ --prefix
  raft-cli purge --all               # remove the whole history, of all keys
Delete or replace the secret first: current values stay. With KEY, the history still shows who
changed it and when, and other keys can still be read and undone. With --all, nothing that was
changed before can be. It fails if a node does not finish, or has kept an old copy of its data.
Backups and archives are not changed.";

#[derive(Args, Debug)]
#[command(group = ArgGroup::new("keys").args(["key", "all"]).required(true))]
pub(super) struct PurgeArgs {
    /// The key whose old values to erase
    #[arg(value_parser = name())]
    key: Option<Bytes>,
    /// Erase those of all keys that start with KEY
    #[arg(long, requires = "key")]
    prefix: bool,
    /// Remove the whole history, of all keys
    #[arg(long, conflicts_with = "prefix")]
    all: bool,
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

pub(super) async fn run(
    PurgeArgs { key, prefix, yes, .. }: PurgeArgs,
    mut survey: Survey,
    client: &Client,
    output: &Output,
) -> Result<(), CliError> {
    let keys = key.map(if prefix { KeyRange::Prefix } else { KeyRange::Key });
    if let Some(keys) = &keys
        && !has_history(keys, client).await.unwrap_or(true)
    {
        let advice = if prefix { "" } else { ", or add --prefix" };
        let key = escape(keys.start());
        warn(&format!("the history has no change of {key}; check its spelling{advice}"));
    }
    if !yes && !ask(&question(keys.as_ref(), &the_cluster(&client.addresses()))) {
        return Err(not_confirmed("removed"));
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

    let mut problems = Vec::new();
    if !unreached.is_empty() {
        problems.push(format!(
            "the old bytes may still be in the files of {} (a node finishes by itself once it \
             runs, has caught up and has disk space)",
            list(&unreached)
        ));
    }
    let members = Vec::from_iter(configuration.members.keys().copied());
    for id in members.iter().filter(|id| !unreached.contains(id)) {
        match old_copies_of(&mut survey, *id).await {
            Some(paths) if paths.is_empty() => {}
            Some(paths) => problems.push(format!(
                "node {id} has kept old copies of its data, which you must delete: {}",
                paths.join(", ")
            )),
            None => problems.push(format!(
                "node {id} cannot tell whether it has old copies of its data, so check its disk \
                 and its version"
            )),
        }
    }
    let has_archive = backups.continuous.is_some();
    if has_archive {
        warn(
            "the cluster's archive still has what was purged; start raft-cli backup --follow with \
             a new URL, and once that has its first backup, run raft-cli backup --erase with the \
             old one",
        );
    }
    if !problems.is_empty() {
        let problems = problems.join("; ");
        let message = format!(
            "the purge is committed, but {problems}; repeat the purge afterwards to confirm"
        );
        return Err(CliError::Other { code: "incomplete", message, exit_code: EXIT_OTHER });
    }
    output.info(&format!("Checked the data directories of {}.", list(&members)));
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

async fn old_copies_of(survey: &mut Survey, id: NodeId) -> Option<Vec<String>> {
    let node = survey.nodes.iter_mut().find(|node| node.id == id)?;
    node.result.as_mut().ok()?.monitor.old_copies().await.ok()?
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

fn question(keys: Option<&KeyRange>, cluster: &str) -> String {
    let Some(keys) = keys else {
        return format!(
            "This removes all history from {cluster} for good, so nothing can be undone. Purge?"
        );
    };
    let which = if let KeyRange::Key(_) = keys { "the key" } else { "all keys that start with" };
    let key = escape(keys.start());
    format!("This erases the old values of {which} {key} from {cluster} for good. Purge?")
}
