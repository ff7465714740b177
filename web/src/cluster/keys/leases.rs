//! A page of leases, and the locks and elections in which they contend.

use super::client::{Client, PERMISSION_DENIED, unexpected_reply};
use super::locks;
use raft_kv_admin::value::Value;
use raft_kv_protocol::api::{LeaseInfo, RangeResult, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::LeaseId;
use raft_kv_protocol::order::Order as _;
use raft_kv_protocol::request::Reply;

const PAGE_LEASES: usize = 50;

/// How many keys of each lease are kept in a list of leases, and for a single lease.
const LISTED_KEYS_MAX: usize = 3;
const SINGLE_KEYS_MAX: usize = 200;

pub(super) const LOCKS_MAX: usize = 100;

/// Which leases to show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LeaseFilter {
    /// The page with this index, in the order of IDs.
    Page(usize),
    Single(LeaseId),
}

#[derive(Default)]
pub(super) struct LeasePage {
    pub leases: Vec<Lease>,
    pub locks: Vec<Lock>,
    pub index: usize,
    pub pages: usize,
}

pub(super) struct Lease {
    /// Has only the first keys.
    pub info: LeaseInfo,
    /// `None` if the keys are too many for a response, or the user may not read them all.
    pub key_count: Option<usize>,
}

pub(super) struct Lock {
    pub prefix: Bytes,
    pub queue: RangeResult,
    /// The start of the holder's value, which names the leader of an election.
    pub holder_value: String,
}

pub(super) async fn load(client: Client, filter: LeaseFilter) -> Result<LeasePage, Error> {
    let mut page = LeasePage::default();
    let (ids, keys_max) = match filter {
        LeaseFilter::Single(id) => (vec![id], SINGLE_KEYS_MAX),
        LeaseFilter::Page(index) => {
            let reply = client.read(Read::Leases).await?;
            let Reply::Leases(mut list) = reply else { return Err(unexpected_reply()) };
            // In the order of expiry, every renewal would move a lease to another page.
            list.ids.order();
            page.pages = list.ids.len().div_ceil(PAGE_LEASES);
            page.index = index.min(page.pages.saturating_sub(1));
            let ids = list.ids.chunks(PAGE_LEASES).nth(page.index).unwrap_or_default();
            (ids.to_vec(), LISTED_KEYS_MAX)
        }
    };
    let mut prefixes = Vec::new();
    for id in ids {
        let mut lease = match read_lease(&client, id).await {
            Err(Error::LeaseNotFound) => continue,
            result => result?,
        };
        for prefix in lease.info.keys.iter().filter_map(|key| locks::queue_prefix(key, id)) {
            if let Err(index) = prefixes.binary_search(&prefix) {
                prefixes.insert(index, prefix);
                prefixes.truncate(LOCKS_MAX);
            }
        }
        lease.info.keys.truncate(keys_max);
        lease.info.keys.shrink_to_fit();
        page.leases.push(lease);
    }
    for prefix in prefixes {
        match read_lock(&client, prefix).await {
            Err(error) if error == PERMISSION_DENIED => {}
            result => page.locks.push(result?),
        }
    }
    Ok(page)
}

async fn read_lease(client: &Client, id: LeaseId) -> Result<Lease, Error> {
    let mut response = client.read(Read::Lease { id, keys: true }).await;
    let has_keys = !matches!(response, Err(Error::TooLarge { .. } | Error::Auth { .. }));
    if !has_keys {
        response = client.read(Read::Lease { id, keys: false }).await;
    }
    let Reply::Lease(info) = response? else { return Err(unexpected_reply()) };
    Ok(Lease { key_count: has_keys.then_some(info.keys.len()), info })
}

async fn read_lock(client: &Client, prefix: Bytes) -> Result<Lock, Error> {
    let queue = locks::read_queue(client, prefix.clone()).await?;
    let mut holder_value = String::new();
    if let Some(holder) = queue.items.first()
        && let Some(item) = client.get(holder.key.clone()).await?
    {
        holder_value = Value::of(&item).preview();
    }
    Ok(Lock { prefix, queue, holder_value })
}
