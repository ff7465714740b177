//! Finds keys by a part of their name.
//!
//! The store has no index for this, so the page scans the names and keeps only the matches.

use super::access;
use super::client::{self, Client, Task};
use super::location::Location;
use raft_kv_protocol::api::{KeyRange, Range, Read, Usage};
use raft_kv_protocol::bytes::Bytes;
use raft_kv_protocol::error::Error;
use raft_kv_protocol::time::UnixTime;
use std::cell::{Ref, RefCell};
use std::ops::ControlFlow;
use std::rc::Rc;

/// A search ends at this many matches, or at this many bytes in their names.
const MATCHES_MAX: usize = 200;
const MATCH_BYTES_MAX: usize = 1 << 20;

/// What a search has found so far.
#[derive(Default)]
pub(super) struct Findings {
    pub matches: Vec<Bytes>,
    /// How many keys were examined, and how many there are.
    pub scanned: u64,
    pub total: u64,
}

/// Why a search has ended.
pub(super) enum End {
    Complete,
    TooManyMatches,
    Stopped,
    Failed(Error),
}

pub(super) struct Search {
    pub end: Option<End>,
    findings: Rc<RefCell<Findings>>,
    task: Option<Task<End>>,
}

impl Search {
    /// Starts to search the prefix of `location` at its moment, ignoring the case of letters.
    pub(super) fn new(client: &Client, location: &Location, text: Bytes) -> Self {
        let keys = KeyRange::Prefix(location.prefix.clone());
        let options = Range { revision: location.at, keys_only: true, ..Range::new(keys) };
        let findings = Rc::<RefCell<Findings>>::default();
        let task = Box::pin(scan(client.clone(), options, text, findings.clone()));
        Self { end: None, findings, task: Some(task) }
    }

    pub(super) fn findings(&self) -> Ref<'_, Findings> {
        self.findings.borrow()
    }

    pub(super) fn stop(&mut self) {
        if self.task.take().is_some() {
            self.end = Some(End::Stopped);
        }
    }

    pub(super) fn poll(&mut self) {
        if let Some(result) = client::poll(&mut self.task) {
            self.end = Some(result.unwrap_or_else(End::Failed));
        }
    }
}

async fn scan(
    client: Client,
    options: Range,
    text: Bytes,
    findings: Rc<RefCell<Findings>>,
) -> Result<End, Error> {
    let readable = access::readable(&client, options.keys.clone()).await?;
    for keys in readable.ranges.iter().cloned() {
        let read = Read::Range(Range { keys, count_only: true, ..options.clone() });
        let count = client.read_range(read).await?.count;
        findings.borrow_mut().total += count;
    }
    let (text, mut bytes) = (fold_case(&text), 0);
    let flow = readable.scan(&client, &options, |item| {
        let findings = &mut *findings.borrow_mut();
        if fold_case(&item.key).windows(text.len()).any(|part| part == text) {
            if findings.matches.len() == MATCHES_MAX || bytes > MATCH_BYTES_MAX {
                return ControlFlow::Break(());
            }
            bytes += item.key.len();
            findings.matches.push(item.key);
        }
        findings.scanned += 1;
        ControlFlow::Continue(())
    });
    Ok(if flow.await?.is_break() { End::TooManyMatches } else { End::Complete })
}

/// Gives the same result for any case of a text. Going through upper case also equates `ß` with
/// `ss`, and `ς` with `σ`.
fn fold_case(bytes: &[u8]) -> Vec<u8> {
    let mut folded = Vec::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        let lower = chunk.valid().chars().flat_map(char::to_lowercase);
        let upper = String::from_iter(lower.flat_map(char::to_uppercase));
        folded.extend_from_slice(upper.as_bytes());
        folded.extend_from_slice(chunk.invalid());
    }
    folded
}

/// Where typed text leads: to the keys that start with it, even if they are deleted, or else to a
/// search of all keys. A folder is always opened.
pub(super) async fn destination(
    client: Client,
    from: Location,
    text: Bytes,
) -> Result<Location, Error> {
    let is_folder = text.last().is_none_or(|last| *last == b'/');
    match if is_folder { Ok(true) } else { is_prefix(&client, &text).await } {
        Ok(true) => Ok(from.browse(text)),
        Err(error) if error != client::PERMISSION_DENIED => Err(error),
        _ => Ok(Location { search: Some(text), ..from.browse(Bytes::new()) }),
    }
}

/// Whether any readable key starts with `text`, now or in the retained history.
async fn is_prefix(client: &Client, text: &Bytes) -> Result<bool, Error> {
    let readable = access::readable(client, KeyRange::Prefix(text.clone())).await?;
    let options =
        Range { limit: Some(1), keys_only: true, ..Range::new(KeyRange::From(text.clone())) };
    if readable.scan(client, &options, |_| ControlFlow::Break(())).await?.is_break() {
        return Ok(true);
    }
    let read = Read::Usage { prefix: text.clone(), since: UnixTime(0) };
    Ok(readable.is_restricted || Usage::try_from(client.read(read).await?)?.total.writes > 0)
}
