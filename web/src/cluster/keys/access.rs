//! Finds the part of a prefix that the user may read, and scans it.

use super::client::{Client, PERMISSION_DENIED, unexpected_reply};
use raft_kv_protocol::api::{Access, AuthInfo, AuthQuery, Item, KeyRange, Range, Read};
use raft_kv_protocol::client::Pages;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::request::Reply;
use std::ops::ControlFlow;

/// The readable part of some keys.
pub(super) struct Readable {
    /// Disjoint, in key order, and at least one.
    pub ranges: Vec<KeyRange>,
    /// Whether the ranges leave out any of the keys.
    pub is_restricted: bool,
}

/// Fails with [`PERMISSION_DENIED`] if the user may read none of `keys`.
pub(super) async fn readable(client: &Client, keys: KeyRange) -> Result<Readable, Error> {
    // This read costs the node nothing but the check of the permission.
    let probe = Range { count_only: true, skip_count: true, ..Range::new(keys.clone()) };
    match client.read(Read::Range(probe)).await {
        Err(error) if error == PERMISSION_DENIED => {}
        result => return result.map(|_| Readable { ranges: vec![keys], is_restricted: false }),
    }
    let (mut ranges, mut cursor) = (Vec::new(), Some(keys.start().clone()));
    for permitted in permitted_ranges(client).await? {
        let Some(start) = cursor.as_ref().map(|it| it.max(permitted.start()).clone()) else {
            break;
        };
        let range = KeyRange::new(start, permitted.end().into_iter().chain(keys.end()).min());
        if !range.is_empty() {
            cursor = range.end();
            ranges.push(range);
        }
    }
    if ranges.is_empty() {
        return Err(PERMISSION_DENIED);
    }
    Ok(Readable { ranges, is_restricted: true })
}

/// The ranges that the user's roles may read, ordered by their start.
async fn permitted_ranges(client: &Client) -> Result<Vec<KeyRange>, Error> {
    let reply = client.read(Read::Auth(AuthQuery::OwnPermissions)).await?;
    let Reply::Auth(AuthInfo::Permissions(permissions)) = reply else {
        return Err(unexpected_reply());
    };
    let mut ranges: Vec<KeyRange> = Vec::new();
    for permission in permissions.into_iter().filter(|it| it.access != Access::Write) {
        let index = ranges.partition_point(|range| range.start() < permission.keys.start());
        ranges.insert(index, permission.keys);
    }
    Ok(ranges)
}

impl Readable {
    /// Passes each item to `visit`, until that breaks. `options` applies to each of the ranges.
    /// Only one page is in flight, so a scan takes bounded memory and yields to other clients.
    pub(super) async fn scan(
        &self,
        client: &Client,
        options: &Range,
        mut visit: impl FnMut(Item) -> ControlFlow<()>,
    ) -> Result<ControlFlow<()>, Error> {
        for keys in &self.ranges {
            let range = Range { keys: keys.clone(), skip_count: true, ..options.clone() };
            let mut pages = Pages::new(range, &Limits::default()).expect("it is in key order");
            while let Some(read) = pages.next_read() {
                let page = pages.on_page(client.read_range(Read::Range(read)).await?);
                if page.items.into_iter().try_for_each(&mut visit).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}
