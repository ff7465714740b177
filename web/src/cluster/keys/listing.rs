//! One level of the prefix tree, a page at a time.
//!
//! A scan that meets a folder continues after the folder's last possible key (a skip scan). A page
//! therefore takes at most one short scan per row, however many keys the folders hold.

use super::access::{self, Readable};
use super::client::{Client, unexpected_reply};
use super::locks;
use super::query::Query;
use raft_kv_protocol::api::{Item, KeyRange, Range, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::config::Limits;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;

const PAGE_ROWS: usize = 50;

/// How many pages back the user can go. Before those comes the first page.
const CURSORS_MAX: usize = 1_000;

pub(super) enum Row {
    /// The common prefix of some keys, up to and including a `/`.
    Folder(Bytes),
    /// A key without its value.
    Key(Item),
}

#[derive(Default)]
pub(super) struct Page {
    pub rows: Vec<Row>,
    /// The first key of the next page, if any.
    pub next: Option<Bytes>,
    /// Whether the user may read only a part of the prefix.
    pub is_restricted: bool,
    /// The holder's key, if the rows include contenders for a lock.
    pub holder: Option<Bytes>,
}

/// The keys and folders that start with a prefix.
pub(super) struct Listing {
    pub prefix: Bytes,
    /// The revision that is listed, unless it is the current one.
    pub at: Option<Revision>,
    pub page: Query<Page>,
    /// Counts from 1.
    pub page_number: u64,
    /// The first keys of the pages up to the current one, apart from the first page.
    cursors: Vec<Bytes>,
}

impl Listing {
    pub(super) fn new(prefix: Bytes, at: Option<Revision>) -> Self {
        Self { prefix, at, page: Query::default(), page_number: 1, cursors: Vec::new() }
    }

    pub(super) fn next_page(&mut self) {
        let next = self.page.value().and_then(|page| page.next.as_ref());
        // The old page is shown until the new one has loaded, so a click can repeat.
        let Some(next) = next.filter(|_| !self.page.is_restarted()) else { return };
        if self.cursors.len() == CURSORS_MAX {
            self.cursors.remove(0);
        }
        self.cursors.push(next.clone());
        self.page_number += 1;
        self.page.restart();
    }

    pub(super) fn previous_page(&mut self) {
        self.cursors.pop();
        self.page_number = if self.cursors.is_empty() { 1 } else { self.page_number - 1 };
        self.page.restart();
    }

    /// Returns whether there is a new result.
    pub(super) fn poll(&mut self, client: &Client) -> bool {
        self.page.poll(|| {
            // No key is empty, so the lowest one is a single zero byte.
            let start = self.cursors.last().unwrap_or(&self.prefix).clone().max("\0".into());
            Box::pin(load(client.clone(), self.prefix.clone(), self.at, start))
        })
    }
}

async fn load(
    client: Client,
    prefix: Bytes,
    at: Option<Revision>,
    start: Bytes,
) -> Result<Page, Error> {
    let Readable { ranges, is_restricted } =
        access::readable(&client, KeyRange::Prefix(prefix.clone())).await?;
    let mut page = Page { is_restricted, ..scan(&client, &prefix, at, start, &ranges).await? };
    let queue = page.rows.iter().find_map(|row| match row {
        Row::Key(item) => locks::queue_prefix(&item.key, item.lease?),
        Row::Folder(_) => None,
    });
    if let Some(queue) = queue.filter(|_| at.is_none())
        && let Ok(queue) = locks::read_queue(&client, queue).await
    {
        page.holder = queue.items.first().map(|item| item.key.clone());
    }
    Ok(page)
}

/// Reads a page from `cursor` on.
async fn scan(
    client: &Client,
    prefix: &Bytes,
    revision: Option<Revision>,
    mut cursor: Bytes,
    ranges: &[KeyRange],
) -> Result<Page, Error> {
    let mut page = Page::default();
    for range in ranges {
        cursor = cursor.max(range.start().clone());
        let end = range.end();
        while end.as_ref().is_none_or(|end| cursor < *end) {
            let keys = KeyRange::new(cursor.clone(), end.clone());
            let limit = (PAGE_ROWS + 1 - page.rows.len()) as u64;
            let read = Read::Range(Range {
                revision,
                keys_only: true,
                ..Range::page(keys, limit, &Limits::default())
            });
            let result = client.read_range(read).await?;
            for item in result.items {
                if item.key < cursor {
                    continue;
                }
                if page.rows.len() == PAGE_ROWS {
                    return Ok(Page { next: Some(item.key), ..page });
                }
                let (row, covered) = row_of(item, prefix).ok_or_else(unexpected_reply)?;
                page.rows.push(row);
                cursor = covered.end().ok_or_else(unexpected_reply)?;
            }
            if !result.more {
                break;
            }
        }
    }
    Ok(page)
}

/// The row that shows `item`, and all keys that this row covers.
fn row_of(item: Item, prefix: &[u8]) -> Option<(Row, KeyRange)> {
    let key = item.key.clone();
    Some(match key.strip_prefix(prefix)?.iter().position(|byte| *byte == b'/') {
        Some(slash) => {
            let folder = key.slice(0..prefix.len() + slash + 1);
            (Row::Folder(folder.clone()), KeyRange::Prefix(folder))
        }
        None => (Row::Key(item), KeyRange::Key(key)),
    })
}
