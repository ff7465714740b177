//! One page of the changes under a prefix, newest first, with their times and users.
//!
//! The store lists changes oldest first. They are therefore read in windows of revisions that move
//! backward, and that grow where changes are rare and shrink where they are dense.

use super::client::Client;
use raft_kv_admin::history::{Row, Rows};
use raft_kv_admin::kubernetes::{self, marks_namespace};
use raft_kv_admin::plan::Filter;
use raft_kv_protocol::api::{ChangePage, ChangeQuery, KeyRange, Moment, Read};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::id::Revision;
use raft_kv_protocol::request::{Request, Status, StoreStatus, UndoStatus};
use std::collections::BTreeSet;
use std::rc::Rc;

/// How many revisions a page has, and how many it may have so as not to end within a row.
const REVISIONS: usize = 50;
const REVISIONS_MAX: usize = 20_000;

/// By how much a window grows or shrinks, and the most reads for one of several revisions.
const WINDOW_FACTOR: u64 = 4;
const WINDOW_READS_MAX: usize = 16;

/// A load starts no further window after this many reads, of up to 1 MiB each.
const READS_MAX: usize = 128;

/// Which page of which changes.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Scope {
    pub prefix: Bytes,
    pub filter: Filter,
    /// The last revision. By default the page follows the current one.
    pub until: Option<Revision>,
}

/// Cloning it takes constant time.
#[derive(Clone, Default)]
pub(super) struct Recent {
    /// The newest first.
    pub rows: Rc<[Row]>,
    /// The same changes before they were folded: one row for each revision.
    revisions: Rc<[Row]>,
    /// The page has all changes after `since`, up to `until`.
    pub since: Revision,
    until: Revision,
    /// Whether the history is known to start at `since`.
    pub is_oldest: bool,
    /// How far back the node's undo history reaches, unless it has every change.
    pub undo: Option<UndoStatus>,
}

/// Parses words such as `user:ann is:delete namespace:shop pods -leases`. A plain word is a part of
/// a key, and `-` excludes it.
pub(super) fn parse_filter(text: &[u8]) -> Filter {
    let (mut filter, pattern) = (Filter::default(), |it: &str| Bytes::from(format!("*{it}*")));
    for word in String::from_utf8_lossy(text).split_whitespace() {
        match (word.split_once(':'), word.strip_prefix('-')) {
            (Some(("user", name)), _) => filter.user = Some(name.to_owned()),
            (Some(("namespace", name)), _) => {
                filter.namespace = Some(kubernetes::namespace(name.into()));
            }
            (Some(("is", "delete")), _) => filter.deletes_only = true,
            (_, Some(part)) => filter.excluded.push(pattern(part)),
            (_, None) => filter.patterns.push(pattern(word)),
        }
    }
    filter
}

/// Reads what has followed the `known` result.
pub(super) async fn load(client: Client, scope: Scope, known: Recent) -> Result<Recent, Error> {
    let Status { store: StoreStatus { revision, oldest_revision, .. }, undo, .. } =
        client.call(Request::Status).await?.try_into()?;
    let undo = undo.filter(|_| oldest_revision > Revision(1));
    let until = scope.until.unwrap_or(revision).min(revision);
    let known = if known.until <= until { known } else { Recent::default() };
    // `raft-cli ui` may reach further than the node, but that is slow, so it takes a click.
    let reach = if scope.until.is_some() { Revision(1) } else { oldest_revision };
    let mut floor = known.until.max(reach).max(Revision(1));
    let (mut revisions, mut since, mut start) = (Vec::new(), until, None);
    let (mut window, mut reads) = (REVISIONS as u64, 0);
    while since > floor && reads < READS_MAX && page_length(&revisions).is_none() {
        let stop = if since > oldest_revision { floor.max(oldest_revision) } else { floor };
        let from = Revision(since.0.saturating_sub(window)).max(stop);
        match read_window(&client, &scope, (from, since), &mut reads).await {
            Ok(Some(found)) => {
                revisions.extend(found.into_iter().rev());
                (since, window) = (from, window.saturating_mul(WINDOW_FACTOR));
            }
            Ok(None) => window = ((since.0 - from.0) / WINDOW_FACTOR).max(1),
            Err(Error::Compacted { compact_revision }) => {
                (floor, start) = (compact_revision, Some(compact_revision));
            }
            // An archive that cannot be read must not hide what the node has.
            Err(Error::Invalid { .. }) if since < until => break,
            Err(error) => return Err(error),
        }
    }
    if since == known.until {
        // The deletion of a namespace may have started before the known page.
        if revisions.iter().any(Row::removes_namespace) {
            return Box::pin(load(client, scope, Recent::default())).await;
        }
        revisions.extend_from_slice(&known.revisions);
        (since, start) = (known.since, known.is_oldest.then_some(known.since));
    }
    if let Some(length) = page_length(&revisions) {
        since = revisions[length].first;
        revisions.truncate(length);
    }
    let mut rows = Rows::default();
    revisions.iter().rev().for_each(|row| rows.push(row.clone()));
    let rows = rows.finish().into_iter().rev().collect();
    Ok(Recent {
        rows,
        revisions: revisions.into(),
        since,
        until,
        is_oldest: Some(since) <= start,
        undo,
    })
}

/// One row for each revision of a window, oldest first, or `None` if the window is too dense.
async fn read_window(
    client: &Client,
    Scope { prefix, filter, .. }: &Scope,
    (since, until): (Revision, Revision),
    reads: &mut usize,
) -> Result<Option<Vec<Row>>, Error> {
    let query = |keys, since, until| ChangeQuery {
        until: Some(until),
        ..ChangeQuery::new(keys, Some(Moment::Revision(since)))
    };
    let read = async |query| ChangePage::try_from(client.read(Read::Changes(query)).await?);
    let mut next = Some(query(KeyRange::Prefix(prefix.clone()), since, until));
    let (mut rows, reads_max) = (Vec::<Row>::new(), *reads + WINDOW_READS_MAX);
    while let Some(current) = next {
        if *reads >= reads_max && since.next() < until {
            return Ok(None);
        }
        *reads += 1;
        let page = read(current.clone()).await?;
        next = current.after(&page);
        for mut change in page.changes {
            if marks_namespace(&change.item) {
                let (key, at) = (KeyRange::Key(change.item.key.clone()), change.item.mod_revision);
                let again = ChangeQuery { previous: true, ..query(key, at.prev(), at) };
                change = read(again).await?.changes.pop().unwrap_or(change);
            }
            match (Row::of(&change, filter), rows.last_mut()) {
                (Some(row), Some(last)) if last.first == row.first => last.merge(&row),
                (row, _) => rows.extend(row),
            }
        }
    }
    Ok(Some(rows))
}

/// How many of these revisions, newest first, make a page, if there are more than that.
fn page_length(revisions: &[Row]) -> Option<usize> {
    let mut namespaces = BTreeSet::new();
    (1..revisions.len()).find(|&length| {
        let (last, next) = (&revisions[length - 1], &revisions[length]);
        if last.removes_namespace() {
            namespaces.insert(&last.name);
        } else if last.namespace.is_some() {
            namespaces.remove(&last.name);
        }
        let is_between_rows = namespaces.is_empty() && !next.continues_with(last);
        length >= if is_between_rows { REVISIONS } else { REVISIONS_MAX }
    })
}
