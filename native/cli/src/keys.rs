//! `raft-cli set`, `get`, `list`, `delete` and `compact`.

use super::confirmation::name_cluster;
use super::error::CliError;
use super::output::{Output, count_keys, escape, warn};
use raft_kv_backup::Progress;
use raft_kv_client::{Client, ClientError, Deleted, Item, Scan, Written};
use raft_kv_protocol::api::{Condition, KeyRange, Put, Range, Write};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::client::Pages;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Consistency, Reply, Request};
use serde_json::json;

/// Sets or deletes one key, and reports how many nodes have the write.
pub(super) async fn write(client: &Client, write: Write, output: &Output) -> Result<(), CliError> {
    let is_delete = write.as_key_write().is_some_and(|it| it.value.is_none());
    match client.request(Request::Write { session: None, write, count_replicas: true }).await? {
        Reply::Txn(result) => {
            let Written { revision, existed } = result.written().map_err(ClientError::Api)?;
            let replicas = result.receipt.and_then(|receipt| receipt.replicas);
            Ok(output.written(revision, existed, replicas, is_delete)?)
        }
        reply => Err(CliError::unexpected_reply(&reply)),
    }
}

/// Sets a key with the lease of `put`, or with a new lease of `ttl` seconds.
pub(super) async fn set_with_lease(
    client: &Client,
    put: Put,
    ttl: Option<u64>,
    condition: Condition,
    output: &Output,
) -> Result<(), CliError> {
    let granted = match ttl {
        Some(ttl) => Some(client.grant(ttl).await?),
        None => None,
    };
    let lease = granted.as_ref().map(|granted| granted.id).or(put.lease).unwrap_or_default();
    let result = client.put(Put { lease: Some(lease), ..put }, condition).await;
    if granted.is_some() && matches!(&result, Err(ClientError::Api(error)) if error.is_refusal()) {
        // The unused lease expires by itself if this fails.
        let _ = client.revoke(lease).await;
    }
    let Written { revision, existed } = result?;
    let ttl = granted.map(|granted| granted.ttl);
    let expiry = ttl.map(|ttl| format!(", expires in {ttl} s")).unwrap_or_default();
    let value = json!({ "revision": revision, "existed": existed, "lease": lease, "ttl": ttl });
    Ok(output.line(&value, &format!("OK (committed with lease {lease}{expiry})"))?)
}

/// Warns if `key` looks like a folder, and other keys start with it.
pub(super) async fn suggest_prefix(
    client: &Client,
    key: &Bytes,
    consistency: Consistency,
    output: &Output,
) {
    if !key.ends_with(b"/") || output.json {
        return;
    }
    let mut scan = Scan::new(KeyRange::Prefix(key.clone()));
    (scan.limit, scan.keys_only, scan.consistency) = (2, true, consistency);
    if let Ok(Some(items)) = scan.next_page(client).await
        && items.iter().any(|item| item.key != *key)
    {
        let key = escape(key);
        warn(&format!("this means only the key {key} itself; for the keys under it, add --prefix"));
    }
}

pub(super) async fn list(client: &Client, mut scan: Scan, output: &Output) -> Result<(), CliError> {
    while let Some(items) = scan.next_page(client).await? {
        output.page(&items)?;
    }
    Ok(())
}

/// Reads all keys under `prefix` at one revision, and shows the progress.
pub(super) async fn list_all(
    client: &Client,
    prefix: &Bytes,
    revision: Option<Revision>,
    progress: &Progress,
) -> Result<(Vec<Item>, Revision), ClientError> {
    let range = Range { revision, ..Range::new(KeyRange::Prefix(prefix.clone())) };
    let mut pages = Pages::new(range, &Limits::default()).expect("it is in key order");
    let (mut items, mut current) = (Vec::new(), Revision(0));
    while let Some(read) = pages.next_read() {
        let page = pages.on_page(client.range(read).await?);
        current = page.revision;
        items.extend(page.items);
        progress.items("Reading keys", items.len() as u64, page.count);
    }
    Ok((items, revision.unwrap_or(current)))
}

pub(super) async fn get(
    client: &Client,
    key: Bytes,
    revision: Option<Revision>,
    consistency: Consistency,
    output: &Output,
) -> Result<(), CliError> {
    let mut scan = Scan::new(KeyRange::Key(key.clone()));
    (scan.revision, scan.consistency) = (revision, consistency);
    let item = scan.next_page(client).await?.and_then(|mut items| items.pop());
    let Some(item) = item else {
        suggest_prefix(client, &key, consistency, output).await;
        return Err(ClientError::Api(Error::NotFound).into());
    };
    Ok(output.item(&item, client.served_by())?)
}

pub(super) async fn delete(
    client: &Client,
    keys: KeyRange,
    dry_run: bool,
    output: &Output,
) -> Result<(), CliError> {
    if let KeyRange::Key(key) = &keys {
        suggest_prefix(client, key, Consistency::Local, output).await;
    }
    if dry_run {
        let found = client.range(Range { count_only: true, ..Range::new(keys) }).await?;
        let cluster = client.addresses();
        name_cluster(&cluster, output);
        let value =
            json!({ "cluster": cluster, "revision": found.revision, "would_delete": found.count });
        return Ok(output.line(&value, &format!("Would delete {}", count_keys(found.count)))?);
    }
    if let KeyRange::Key(key) = keys {
        return write(client, Write::delete(key, Condition::Any), output).await;
    }
    let Deleted { revision, count } = client.delete(keys).await?;
    let text = format!("OK (deleted {})", count_keys(count));
    Ok(output.line(&json!({ "revision": revision, "deleted": count }), &text)?)
}

pub(super) async fn compact(
    client: &Client,
    requested: Option<Revision>,
    output: &Output,
) -> Result<(), CliError> {
    let revision = match requested {
        Some(revision) => revision,
        None => client.revision().await?,
    };
    let revision = match client.compact(revision).await {
        // Repeating a compaction is not an error.
        Err(ClientError::Api(Error::Compacted { compact_revision }))
            if requested.is_none_or(|requested| requested == compact_revision) =>
        {
            compact_revision
        }
        result => result.map(|()| revision)?,
    };
    let text = format!("OK (history starts at revision {revision})");
    Ok(output.line(&json!({ "compact_revision": revision }), &text)?)
}
