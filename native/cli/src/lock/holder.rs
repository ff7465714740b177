//! Tells a waiter who holds a lock.

use crate::output::escape;
use raft_kv_admin::escape::preview;
use raft_kv_client::{Author, Bytes, Client, RangeResult};
use raft_kv_net::clock::{format_time, wall_time};
use raft_kv_protocol::client::lock::Tenure;

/// How the value of a key of `raft-cli lock` starts.
const START: &str = "process ";

/// The value of this process's key, from now on.
pub(super) fn own_value() -> String {
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    format!("{START}{} on {host} since {}", std::process::id(), format_time(wall_time()))
}

/// Such as `process 7 on web1 since 2027-03-01T14:05:00.000Z`. For the key of another program, the
/// history tells when it has joined the queue.
pub(super) async fn describe(name: &Bytes, client: &Client) -> String {
    let found = client.call::<RangeResult>(Tenure::read(name)).await;
    let Some(holder) = found.ok().and_then(|mut found| found.items.pop()) else {
        return "another client".to_owned();
    };
    let value = holder.value.unwrap_or_default();
    if value.starts_with(START.as_bytes()) && holder.lease.is_some() {
        return preview(&value);
    }
    let mut text = format!("the key {}", escape(&holder.key));
    if !value.is_empty() {
        text += &format!(" with the value {}", preview(&value));
    }
    let versions = client.history(holder.key).await.unwrap_or_default();
    let first = versions.iter().find(|(item, _)| item.mod_revision == holder.create_revision);
    if let Some((_, stamp)) = first {
        text.extend(stamp.time.known().map(|time| format!(", created at {}", format_time(time))));
        if let Some(Author::User(user)) = stamp.author.as_deref() {
            text += &format!(" by {}", escape(user.as_bytes()));
        }
    }
    if holder.lease.is_none() {
        text += ", which has no lease and so never ends";
    }
    text
}
